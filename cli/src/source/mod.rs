//! Polls an application for its items, and enqueues each of them once.
//!
//! The queue decides whether an item is new. Its job has a dedupe key with a window, which is replicated and outlasts the job. A
//! key without a window would end with the retention of the job, or earlier if the queue evicts the job. The source itself stores
//! nothing, and remembers names only to avoid requests. It forgets them when the queue or its cluster is new.

mod application;

pub(crate) use application::{Application, BaseUrl};

use crate::runtime::Readiness;
use quorate_work_queue::errors::Code;
use quorate_work_queue::jobs::Dedupe;
use quorate_work_queue::queues::Name;
use quorate_work_queue::{Error, Queue};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Maximum length of a name in the log.
const LOGGED_NAME_CHARS_MAX: usize = 200;

/// A running source.
pub(crate) struct Poller {
    pub(crate) application: Application,
    pub(crate) cluster: Queue,
    pub(crate) queue: Name,
    pub(crate) interval: Duration,
    pub(crate) dedupe_window: Duration,
    /// Reports whether the queue responds. Readiness does not depend on the application.
    pub(crate) status: Readiness,
}

/// The outcome of the last attempt to enqueue an item.
#[derive(Clone, Copy)]
enum ItemState {
    Enqueued,
    FailedAt(Instant),
}

/// The items of the last list that the source has tried to enqueue.
type Items = HashMap<Vec<u8>, ItemState>;

/// Identifies the queue that remembers the items. A cluster that was restored from a backup has a new ID too.
struct QueueIdentity {
    cluster_id: Arc<str>,
    /// `None` if the queue does not exist, and 0 if the cluster does not know the ID.
    queue_id: Option<u64>,
}

impl QueueIdentity {
    /// Whether this queue may lack the items that were enqueued while it had the earlier identity.
    fn replaces(&self, earlier: &Self) -> bool {
        let has_other_queue = match (earlier.queue_id, self.queue_id) {
            (_, None) => true,
            (Some(old @ 1..), Some(new @ 1..)) => old != new,
            _ => false,
        };
        has_other_queue || self.cluster_id != earlier.cluster_id
    }
}

impl Poller {
    /// Polls until the future is dropped. A problem is logged when it begins and when it ends.
    pub(crate) async fn run(self) {
        let mut items = Items::new();
        let mut identity = None;
        let mut last = Ok(());
        loop {
            let next_poll = Instant::now() + self.interval;
            let outcome = self.poll(&mut items, &mut identity, next_poll).await;
            match &outcome {
                _ if outcome == last => {}
                Ok(()) => tracing::info!("the source works again"),
                Err(error) => tracing::warn!(error, "cannot enqueue items; retrying"),
            }
            last = outcome;
            sleep_until(next_poll).await;
        }
    }

    /// Enqueues the new items in the order of the list, and then retries those that have failed.
    async fn poll(
        &self,
        items: &mut Items,
        known: &mut Option<QueueIdentity>,
        next_poll: Instant,
    ) -> Result<(), String> {
        let identity = self.check_queue().await.map_err(count_error("queue"))?;
        if known.as_ref().is_some_and(|known| identity.replaces(known)) {
            items.retain(|_, state| matches!(state, ItemState::FailedAt(_)));
        }
        *known = Some(identity);
        let names = self.application.list().await.map_err(count_error("list"))?;
        let listed: HashSet<_> = names.iter().collect();
        items.retain(|name, _| listed.contains(name));
        let failed = items.iter().filter_map(|(name, state)| match state {
            ItemState::FailedAt(at) => Some((*at, name.clone())),
            ItemState::Enqueued => None,
        });
        let mut failed: Vec<_> = failed.collect();
        failed.sort_unstable();
        for name in &names {
            if !items.contains_key(name) {
                self.enqueue(items, name).await?;
            }
        }
        // The oldest failure is retried first. Retries stop at the next poll, so they delay new items by at most one timeout.
        for (_, name) in failed {
            self.enqueue(items, &name).await?;
            if Instant::now() >= next_poll {
                break;
            }
        }
        Ok(())
    }

    /// Sets the readiness, and returns the identity of the queue.
    async fn check_queue(&self) -> Result<QueueIdentity, String> {
        let identity = self.identity().await.map_err(|error| error.to_string());
        self.status.set(identity.as_ref().err().cloned());
        identity
    }

    async fn identity(&self) -> Result<QueueIdentity, Error> {
        let queue_id = match self.cluster.inspect(self.queue.as_str()).await {
            Err(error) if error.code == Code::NotFound => None,
            view => Some(view?.id),
        };
        let cluster_id = self.cluster.blob_store().await?.cluster_id;
        Ok(QueueIdentity {
            cluster_id,
            queue_id,
        })
    }

    /// Fetches and enqueues an item, and records the outcome. Fails only if the error would affect all other items too.
    async fn enqueue(&self, items: &mut Items, name: &[u8]) -> Result<(), String> {
        let text = String::from_utf8_lossy(name);
        let item = format!("{text:.LOGGED_NAME_CHARS_MAX$}");
        let window_ms = u64::try_from(self.dedupe_window.as_millis()).unwrap_or(u64::MAX);
        let enqueued = match self.application.data(name).await {
            Ok(data) => {
                let job = self.cluster.job(self.queue.as_str(), &data);
                let job = job.label("item", &text).dedupe_key(&format!("item:{text}"));
                match job.dedupe(Dedupe::WindowMs(window_ms)).enqueue().await {
                    Err(error) if !matches!(error.code, Code::TooLarge | Code::InvalidArgument) => {
                        return Err(error.to_string()).map_err(count_error("queue"));
                    }
                    enqueued => enqueued.map_err(|error| error.to_string()),
                }
            }
            Err(error) => Err(error),
        };
        let state = match enqueued.map_err(count_error("item")) {
            Ok(job) => {
                if !job.duplicate {
                    tracing::info!(target: "quorate::jobs", item, job = %job.id, "enqueued an item");
                }
                ItemState::Enqueued
            }
            Err(error) => {
                if !items.contains_key(name) {
                    tracing::warn!(item, error, "cannot enqueue this item; retrying");
                }
                ItemState::FailedAt(Instant::now())
            }
        };
        items.insert(name.to_owned(), state);
        Ok(())
    }
}

/// Returns a function that counts an error of this kind, and passes it on.
fn count_error(kind: &'static str) -> impl Fn(String) -> String {
    move |error| {
        metrics::counter!("quorate_source_errors_total", "kind" => kind).increment(1);
        error
    }
}
