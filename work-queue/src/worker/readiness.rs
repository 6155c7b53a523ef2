//! Whether workers can receive jobs, for the readiness probe of an application.

use crate::queue::Queue;
use quorate_core::error::{Code, Error};
use quorate_core::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The time for the response of the cluster. A probe of Kubernetes waits for one second.
const CHECK_MAX: Duration = Duration::from_millis(800);

/// Reports whether workers can receive jobs. Cheap to clone, so it can be a part of the state of a web server.
#[derive(Clone, Debug)]
pub struct Readiness {
    queue: Queue,
    /// The state of each worker that was started, by its queue.
    workers: Arc<Mutex<BTreeMap<String, Result<(), Error>>>>,
}

impl Readiness {
    pub(crate) fn new(queue: &Queue) -> Self {
        Self {
            queue: queue.clone(),
            workers: Arc::default(),
        }
    }

    pub(super) fn set(&self, queue: &str, state: Result<(), (Code, &str)>) {
        let state = state.map_err(|(code, problem)| {
            Error::new(
                code,
                format!("the worker of queue {queue} is not ready: {problem}"),
            )
        });
        lock(&self.workers).insert(queue.to_owned(), state);
    }

    /// Succeeds if each worker is connected and does not shut down, and the cluster can serve requests. Workers without a free
    /// slot are ready. This takes less than a second.
    ///
    /// # Errors
    /// The error has the reason, and a code whose HTTP status is 503.
    pub async fn check(&self) -> Result<(), Error> {
        self.queue.check_running()?;
        self.check_workers()?;
        // The stream of an idle worker survives the loss of the majority for a long time.
        let service = self.queue.service();
        let problem = match tokio::time::timeout(CHECK_MAX, service.cluster()).await {
            Ok(Ok(cluster)) if cluster.ready => return Ok(()),
            Ok(Ok(cluster)) => cluster.reason,
            Ok(Err(error)) => error.detail,
            Err(_) => "it does not respond".to_owned(),
        };
        bail!(NoQuorum, "the cluster is not ready: {problem}");
    }

    fn check_workers(&self) -> Result<(), Error> {
        let workers = lock(&self.workers);
        ensure!(!workers.is_empty(), Stopped, "the workers have not started");
        workers.values().try_for_each(Clone::clone)
    }
}
