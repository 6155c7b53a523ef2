//! Connects the endpoints of an agent with its readiness and with the number of jobs that it leases.

use super::Endpoint;
use crate::agent::StartError;
use async_trait::async_trait;
use futures::future::join_all;
use quorate_core::lock;
use quorate_work_queue::machine::{Lease, LeaseId, Settlement};
use quorate_work_queue::service::ClusterInfo;
use quorate_work_queue::{Context, Handler};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// Interval at which the state of an endpoint is examined.
const CHECK_EVERY: Duration = Duration::from_millis(250);

/// The handler of a queue, with the endpoints that its jobs can call.
pub(in crate::agent) struct Throttled {
    pub(in crate::agent) handler: Arc<dyn Handler>,
    pub(in crate::agent) endpoints: Vec<Arc<Endpoint>>,
}

#[async_trait]
impl Handler for Throttled {
    async fn handle(&self, lease: Lease, context: Context) -> Settlement {
        self.handler.handle(lease, context).await
    }

    fn recorded(&self, lease: LeaseId) {
        self.handler.recorded(lease);
    }

    fn usable_slots(&self, slots: usize) -> usize {
        // The worker cannot choose among the stages that share its queue.
        self.endpoints.iter().fold(slots, |usable, endpoint| {
            usable.min(lock(&endpoint.throttle).usable_slots(slots, Instant::now()))
        })
    }
}

/// Runs workers, and meanwhile probes their endpoints. The workers get a channel for their state. `status` receives that state
/// while all endpoints accept connections, and otherwise the reason why one does not. The workers of a local run end with an
/// error if an endpoint stays unusable, and their jobs return to the queue.
pub(in crate::agent) async fn monitor<T, F: Future<Output = Result<T, StartError>>>(
    endpoints: &[Arc<Endpoint>],
    status: watch::Sender<ClusterInfo>,
    workers: impl FnOnce(watch::Sender<ClusterInfo>) -> F,
) -> F::Output {
    if endpoints.is_empty() {
        return workers(status).await;
    }
    let of_workers = watch::Sender::default();
    let probing = join_all(endpoints.iter().map(|endpoint| probe(endpoint, &status)));
    let reporting = report(endpoints, of_workers.subscribe(), &status);
    tokio::select! {
        output = workers(of_workers.clone()) => output,
        _ = futures::future::join(probing, reporting) => unreachable!("the loops never end"),
        error = lasting_problem(endpoints) => Err(error),
    }
}

/// Waits until an endpoint of a local run has been unusable for too long.
async fn lasting_problem(endpoints: &[Arc<Endpoint>]) -> StartError {
    loop {
        for endpoint in endpoints {
            if endpoint.is_of_local_run()
                && let Some(problem) = lock(&endpoint.throttle).lasting_problem(Instant::now())
            {
                return StartError::EndpointUnusable {
                    url: endpoint.address.to_string(),
                    problem: problem.to_owned(),
                };
            }
        }
        sleep(CHECK_EVERY).await;
    }
}

async fn probe(endpoint: &Endpoint, status: &watch::Sender<ClusterInfo>) {
    loop {
        endpoint.connections.close_old();
        let is_watched = status.receiver_count() > 0;
        if lock(&endpoint.throttle).needs_probe(is_watched, Instant::now()) {
            let error = endpoint.connections.probe().await.err();
            endpoint.note_connection(error.map(|error| endpoint.describe_unreachable(&error)));
        }
        sleep(CHECK_EVERY).await;
    }
}

async fn report(
    endpoints: &[Arc<Endpoint>],
    mut of_workers: watch::Receiver<ClusterInfo>,
    status: &watch::Sender<ClusterInfo>,
) {
    loop {
        let mut problems = endpoints
            .iter()
            .filter_map(|endpoint| lock(&endpoint.throttle).problem().map(ClusterInfo::unready));
        let own = of_workers.borrow_and_update().clone();
        let current = problems.next().filter(|_| own.ready).unwrap_or(own);
        status.send_if_modified(|last| std::mem::replace(last, current.clone()) != current);
        let _ = timeout(CHECK_EVERY, of_workers.changed()).await;
    }
}
