//! `quorate dev`: all patterns in one process, for development.

use super::container::{Pattern, outcome_of};
use crate::errors::Outcome;
use clap::{Args, ValueEnum as _};
use futures::future::join_all;
use quorate_core::output::Destination;
use quorate_core::runtime::BindPolicy;
use quorate_core::runtime::ProcessRole;
use quorate_core::runtime::settings::ServeFlags;
use quorate_core::runtime::{
    ContainerSpec, Exit, Failure, Program, Settings, Shutdown, StartContext, block_on,
    run_and_notify, telemetry,
};
use tokio_util::sync::CancellationToken;

/// Start a server on this host for trying things, in memory
///
/// One process serves the work queue at --listen, leader election, and a root of scatter/gather. With --data-dir, queues,
/// elections and fan-outs survive a restart. Listeners without authentication cause warnings instead of errors, so do not
/// use this command where others can reach it.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quorate dev
  quorate dev --data-dir data --blobs file:///tmp/blobs")]
pub(crate) struct Dev {
    /// Address of the leader election API; 127.0.0.1:7071, or any free port if --listen is given
    #[arg(long, value_name = "HOST:PORT")]
    election_listen: Option<String>,
    /// Address of the scatter/gather API; 127.0.0.1:7073, or any free port if --listen is given
    #[arg(long, value_name = "HOST:PORT")]
    scatter_listen: Option<String>,
    #[command(flatten)]
    flags: ServeFlags,
}

impl Dev {
    pub(crate) fn run(self) -> Outcome {
        outcome_of(block_on(async |shutdown| {
            let queue = self.settings(Pattern::WorkQueue)?;
            // The work queue starts first, so that no other container takes its port as a free one.
            let mut containers = vec![container(
                Pattern::WorkQueue,
                queue.clone(),
                shutdown.clone(),
            )];
            for &pattern in Pattern::value_variants() {
                if pattern != Pattern::WorkQueue {
                    containers.push(container(
                        pattern,
                        self.settings(pattern)?,
                        shutdown.clone(),
                    ));
                }
            }
            telemetry::init(&queue, Destination::Stdout, "quorate-dev")?;
            let exits = join_all(containers).await;
            let failed = exits.into_iter().find(|exit| *exit != Exit::Ok);
            Ok(failed.unwrap_or(Exit::Ok))
        })?)
    }

    /// Returns the settings of one container. The addresses in the flags are those of the work queue. The other containers use
    /// their default ports, or free ports if --listen is given.
    fn settings(&self, pattern: Pattern) -> Result<Settings, Failure> {
        let served = pattern.program().pattern;
        let mut flags = self.flags.values.clone();
        if pattern != Pattern::WorkQueue {
            let (api_port, ops_port) = match flags.get("listen") {
                None => (served.api_port(), served.ops_port()),
                Some(_) => (0, 0),
            };
            flags.insert("listen", format!("127.0.0.1:{api_port}"));
            flags.insert("ops_listen", format!("127.0.0.1:{ops_port}"));
        }
        if let (Pattern::LeaderElection, Some(listen)) = (pattern, &self.election_listen) {
            flags.insert("listen", listen.clone());
        }
        if let (Pattern::ScatterGather, Some(listen)) = (pattern, &self.scatter_listen) {
            flags.insert("listen", listen.clone());
        }
        let mut settings = Settings::load_without_context(served, &flags)?;
        if let Some(dir) = &mut settings.data_dir {
            // Versions before 0.1.0 stored the work queue in the directory itself.
            quorate_core::log::reject_prerelease(dir).map_err(Failure::config)?;
            dir.push(served.as_str());
        }
        Ok(settings)
    }
}

/// Runs one container. When it stops, the others stop, too.
async fn container(pattern: Pattern, settings: Settings, shutdown: Shutdown) -> Exit {
    let program = pattern.program();
    let spec = ContainerSpec {
        bind_policy: BindPolicy::Warn,
        ..program.spec(ProcessRole::Dev)
    };
    let serving = CancellationToken::new();
    let exit = run_and_notify(
        spec,
        settings,
        shutdown.clone(),
        serving.clone(),
        |starting| {
            tokio::spawn(greet(program, starting.clone(), serving));
            (program.serve.start)(starting)
        },
    );
    let exit = exit.await;
    shutdown.trigger();
    exit
}

/// Prints how to use a container as soon as it is ready.
async fn greet(program: Program, starting: StartContext, serving: CancellationToken) {
    serving.cancelled().await;
    let text = (program.greeting)(&starting);
    Destination::Stderr.line(format_args!("\nquorate dev: {text}\n"));
}
