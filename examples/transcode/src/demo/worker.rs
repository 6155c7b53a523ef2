//! The worker of the demo: the agent of `quorate work`, so that the demo need not compile the whole command line.

use quorate_core::output::{self, Destination};
use quorate_core::runtime::settings::FlagValues;
use quorate_core::runtime::{Pattern, Settings, Shutdown, telemetry};
use quorate_runner::agent::{self, JobExecutor, supervisor};
use quorate_work_queue::Queue;
use std::ffi::OsString;
use std::path::PathBuf;

/// The arguments of `quorate work` that the demo uses.
#[derive(Debug, clap::Args)]
pub struct Options {
    queue: String,
    #[arg(long)]
    name: String,
    #[arg(long)]
    work_dir: PathBuf,
    #[arg(long)]
    progress_total: String,
    #[arg(last = true)]
    command: Vec<OsString>,
}

impl Options {
    /// Runs one job at a time, until a signal arrives.
    pub fn run(self) -> anyhow::Result<()> {
        quorate_core::standalone::mark_as_quorate_program();
        let settings = Settings::load(Pattern::WorkQueue, &FlagValues::new())?;
        telemetry::init(&settings, Destination::Stderr, "quorate-worker")?;
        supervisor::adopt_orphans()?;
        let mut config = agent::Config::new(self.queue, JobExecutor::Command(self.command));
        config.worker = self.name;
        config.work_dir = self.work_dir;
        config.progress_total = Some(self.progress_total);
        config.blobs = settings.blobs.as_ref().map(|url| url.0.clone());
        let ended = tokio::runtime::Runtime::new()?.block_on(async {
            let shutdown = Shutdown::on_signals()?;
            let queue = Queue::connect_with(&settings.cluster()?)?;
            agent::run(&queue, config, shutdown.token()).await?;
            Ok(())
        });
        output::flush();
        ended
    }
}
