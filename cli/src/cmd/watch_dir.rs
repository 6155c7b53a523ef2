//! `quorate watch-dir`: starts a run of a pipeline for each new file.

use crate::connect;
use crate::errors::{Failure, Outcome};
use crate::local;
use crate::parse;
use crate::pipeline::options::ItemOptions;
use crate::runtime::{Readiness, until_signal};
use clap::Args;
use quorate_core::output::Destination;
use quorate_core::retry::Backoff;
use quorate_core::runtime::settings::WorkFlags;
use quorate_core::runtime::{Settings, Shutdown, telemetry};
use quorate_runner::Events;
use quorate_runner::definition::Definition;
use quorate_runner::inputs::pattern::PathFilter;
use quorate_runner::inputs::upload::require_store;
use quorate_runner::watch_dir::Watcher;
use quorate_work_queue::Queue;
use quorate_work_queue::errors::Kind;
use quorate_work_queue::files::Blobs;
use std::path::PathBuf;
use std::time::Duration;

/// Run a pipeline for each new file in a directory or bucket
///
/// A run starts when its file no longer changes.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:
  quorate watch-dir inbox --pipeline words --glob '*.txt' --to out
  quorate watch-dir s3://films/new --pipeline transcode --blobs s3://films

Subdirectories are included, and names that begin with a dot are not. The cluster remembers
each file by its name, size and time, so a watcher can restart, and several can run at once.
A file that changes starts another run.",
    // A watcher stops at once.
    mut_arg("shutdown_grace_ms", |arg| arg.hide(true)),
)]
pub(crate) struct WatchDir {
    /// A directory, or s3://, gs:// or az://BUCKET/PREFIX
    #[arg(value_name = "DIR")]
    dir: String,
    /// The name of a stored pipeline, or a file, which is stored in the cluster
    #[arg(long, value_name = "FILE|NAME")]
    pipeline: String,
    /// Only the files whose path below DIR matches this pattern; * also matches slashes
    #[arg(long, value_name = "PATTERN", value_parser = PathFilter::parse)]
    glob: Option<PathFilter>,
    /// Write the results of each file to this directory, in a subdirectory with the path of the file
    #[arg(long, value_name = "DIR")]
    to: Option<PathBuf>,
    /// Time between two listings; a bucket charges for each
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = parse::positive_time)]
    interval: Duration,
    /// Time for which a file must be unchanged
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = parse::time)]
    settle: Duration,
    /// Time for which the cluster remembers a file, up to 365 days; older files are ignored
    #[arg(long, value_name = "TIME", default_value = "365days", value_parser = parse::positive_time)]
    dedupe_window: Duration,
    #[command(flatten)]
    items: ItemOptions,
    #[command(flatten)]
    flags: WorkFlags,
}

impl WatchDir {
    pub(crate) fn run(self) -> Outcome {
        // It is safe to interrupt the start of a run, because the next watcher finds the run by its key and continues it.
        until_signal(async |shutdown| self.watch(shutdown).await)
    }

    async fn watch(self, shutdown: &Shutdown) -> Outcome {
        let settings = connect::settings(&self.flags)?;
        telemetry::init(&settings, Destination::Stderr, "quorate-watch-dir")?;
        let (definition, items) = (Definition::of(&self.pipeline)?, self.items.parse()?);
        let (own, queue) = (connect::blobs(&settings)?, connect::queue_of(&settings)?);
        let url = match std::path::absolute(&self.dir) {
            Ok(path) if !self.dir.contains("://") => local::file_url(&path),
            _ => self.dir.clone(),
        };
        // A URL that is invalid can contain a secret.
        let shown = match self.dir.split_once("://") {
            Some((_, rest)) if rest.contains(['@', '?']) => "this URL",
            _ => &self.dir,
        };
        let watched = Blobs::open_existing(&url)
            .map_err(|error| Failure::config(format!("cannot watch {shown}: {error}")))?;
        let status = Readiness::new().serve("watch-dir", &settings, shutdown);
        let store = match own {
            Some(store) => store,
            None => Box::pin(wait_for_store(&queue, &settings)).await?,
        };
        let queue = queue.blobs(store.clone());
        let definition = definition.with_files(None, &Events::ignored()).await?;
        let mut backoff = Backoff::default();
        while let Err(error) = definition.apply(&queue, Some(&store)).await {
            if error.outcome == Kind::Rejected {
                return Err(Failure::config(error.detail));
            }
            tokio::time::sleep(backoff.failed(&error, "cannot read the pipeline")).await;
        }
        tracing::info!(dir = self.dir, pipeline = %definition.name, "watching for files");
        let watcher = Watcher {
            watched,
            dir: self.dir,
            pattern: self.glob,
            queue,
            store,
            definition,
            items,
            interval: self.interval,
            settle: self.settle,
            window: self.dedupe_window,
            to: self.to,
        };
        Ok(watcher.run(|problem| status.set(problem)).await?)
    }
}

/// Returns the blob store of the servers, which may start later than the watcher.
async fn wait_for_store(queue: &Queue, settings: &Settings) -> Outcome<Blobs> {
    let (config, mut backoff) = (settings.cluster()?, Backoff::default());
    loop {
        let error = match connect::served_blobs(queue, &config).await {
            Ok(store) => return Ok(require_store(store)?),
            Err(error) => error,
        };
        if error.outcome == Kind::Rejected {
            return Err(Failure::config(error.detail));
        }
        tokio::time::sleep(backoff.failed(&error, "cannot find the blob store")).await;
    }
}
