//! Reads a source when a request needs it, so that no response contains an old value.

use super::convert::config::Source;
use super::convert::page::{self, Check, Metric};
use super::convert::series::Skipped;
use super::fetch::{fetch, timeout_error};
use quorate_core::lock;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The time for which requests share a result. The ops port has no authentication, and must not let clients overload the
/// application.
const SHARE_FOR: Duration = Duration::from_millis(500);

/// The purpose for which a page is read.
#[derive(Debug)]
pub(super) enum Purpose {
    Health(Option<Check>),
    Metrics(Vec<Metric>),
}

/// The metrics of a page in the format of Prometheus, or the reason why the source is down.
pub(super) type Reading = Result<Arc<str>, String>;

/// A source with its last result.
#[derive(Debug)]
pub(super) struct Probe {
    pub(super) name: String,
    source: Source,
    purpose: Purpose,
    /// Locked while the source is read, so that there is at most one connection, process or thread for it.
    last: Arc<tokio::sync::Mutex<Option<(Instant, Reading)>>>,
    skipped: Mutex<Skipped>,
}

impl Probe {
    pub(super) fn new(name: String, source: Source, purpose: Purpose) -> Arc<Self> {
        Arc::new(Self {
            name,
            source,
            purpose,
            last: Arc::default(),
            skipped: Mutex::default(),
        })
    }

    /// Returns the current result within the timeout of the source.
    pub(super) async fn read(self: &Arc<Self>) -> Reading {
        let read = async {
            let mut last = Arc::clone(&self.last).lock_owned().await;
            if let Some((at, reading)) = &*last
                && at.elapsed() < SHARE_FOR
            {
                return Some(reading.clone());
            }
            // The task keeps the lock even if the client disconnects.
            let probe = Arc::clone(self);
            let task = tokio::spawn(async move {
                let reading = Arc::clone(&probe).read_now().await;
                probe.log_change(last.as_ref().map(|(_, last)| last), &reading);
                *last = Some((Instant::now(), reading.clone()));
                reading
            });
            task.await.ok()
        };
        let reading = tokio::time::timeout(self.source.timeout, read).await;
        let reading = reading.ok().flatten();
        reading.unwrap_or_else(|| Err(timeout_error(&self.source)))
    }

    async fn read_now(self: Arc<Self>) -> Reading {
        let needs_page = !matches!(self.purpose, Purpose::Health(None));
        let page = fetch(&self.source, needs_page).await?;
        // A large page must not delay `/livez`, which is served by the same thread.
        let converted = tokio::task::spawn_blocking(move || self.convert(&page)).await;
        converted.map_err(|error| error.to_string())?
    }

    fn convert(&self, page: &str) -> Reading {
        match &self.purpose {
            Purpose::Health(None) => Ok("".into()),
            Purpose::Health(Some(check)) => check.apply(page).map(|()| "".into()),
            Purpose::Metrics(metrics) => {
                let mut skipped = self.skipped();
                let text = page::convert(metrics, page, &mut skipped)?;
                *lock(&self.skipped) = skipped;
                Ok(text.into())
            }
        }
    }

    fn log_change(&self, last: Option<&Reading>, reading: &Reading) {
        let source = &self.name;
        match (last, reading) {
            (None | Some(Ok(_)), Err(reason)) => {
                tracing::warn!(source, reason, "a source of the application is down");
            }
            (Some(Err(_)), Ok(_)) => tracing::info!(source, "a source of the application is up"),
            _ => {}
        }
    }

    pub(super) fn skipped(&self) -> Skipped {
        *lock(&self.skipped)
    }
}
