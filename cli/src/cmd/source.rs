//! `quorate source`: enqueues the items that an application lists.

use crate::connect;
use crate::errors::{Failure, Outcome};
use crate::parse;
use crate::runtime::{Readiness, until_signal};
use crate::source::{Application, BaseUrl, Poller};
use clap::Args;
use quorate_core::output::Destination;
use quorate_core::runtime::settings::WorkFlags;
use quorate_core::runtime::telemetry;
use quorate_core::types::Name;
use std::time::Duration;

/// Poll an application for items, and add one job for each
#[derive(Debug, Args)]
#[command(
    after_help = r#"Example:
  quorate source --queue thumbnails --url http://localhost:8080

The application serves two routes below the URL:
  GET /api/v1/items        {"kind":"ItemList","apiVersion":"v1","items":["item-1","item-2"]}
  GET /api/v1/items/NAME   {"kind":"Item","apiVersion":"v1","data":{"any":"JSON"}}

`data` becomes the payload of a job, and the name becomes its label `item`. The queue
remembers each name for --dedupe-window, so a source can restart, and several can run at once."#,
    // A source has no files, and stops at once.
    mut_arg("blobs", |arg| arg.hide(true)),
    mut_arg("shutdown_grace_ms", |arg| arg.hide(true)),
)]
pub(crate) struct Source {
    /// The queue
    #[arg(long)]
    queue: Name,
    /// The address of the application, without /api/v1/items
    #[arg(long)]
    url: String,
    /// Time between two requests for the list
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = parse::positive_time)]
    interval: Duration,
    /// Time limit for each response of the application
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse::positive_time)]
    timeout: Duration,
    /// Time for which the queue remembers an item; each needs about 200 bytes and its name on every replica
    #[arg(long, value_name = "TIME", default_value = "365days", value_parser = parse::positive_time)]
    dedupe_window: Duration,
    #[command(flatten)]
    flags: WorkFlags,
}

impl Source {
    pub(crate) fn run(self) -> Outcome {
        // An error of clap would quote the URL, which can contain a password.
        let url: BaseUrl = self
            .url
            .parse()
            .map_err(|why| Failure::usage(format!("--url is invalid; {why}")))?;
        // An interrupted enqueue is safe, because the next source repeats it with the same dedupe key.
        until_signal(async |shutdown| {
            let settings = connect::settings(&self.flags)?;
            telemetry::init(&settings, Destination::Stderr, "quorate-source")?;
            let cluster = connect::queue_of(&settings).map_err(Failure::config)?;
            let status = Readiness::new().serve("source", &settings, shutdown);
            tracing::info!(queue = %self.queue, %url, "polling for items");
            let span = tracing::warn_span!("source", queue = %self.queue);
            let poller = Poller {
                application: Application::new(url, self.timeout),
                cluster,
                queue: self.queue,
                interval: self.interval,
                dedupe_window: self.dedupe_window,
                status,
            };
            tracing::Instrument::instrument(poller.run(), span).await;
            Ok(())
        })
    }
}
