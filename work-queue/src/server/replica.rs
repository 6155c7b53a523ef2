//! The `serve` role: a voting replica with its API.

use super::hints::{self, Observed};
use super::{cleanup, compose, metrics, open_blobs};
use crate::machine::{Query, limits};
use crate::node::QueueNode;
use crate::service::{QueueService, RequestContext};
use quorate_core::error::Error;
use quorate_core::runtime::monitor::Sampler;
use quorate_core::runtime::{Failure, StartContext, StartedService};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

/// Starts a replica that stores its log in the data directory, which must be set.
///
/// # Errors
/// Fails if the settings contradict each other, the data directory is rejected, or a port is in use.
pub async fn replica(starting: StartContext) -> Result<StartedService, Failure> {
    let data_dir = starting.require_data_dir()?;
    start(starting, "serve", Some(data_dir)).await
}

/// Starts a replica for `quorate dev`. Without a data directory, it keeps all data in memory.
///
/// # Errors
/// See [`replica`].
pub async fn dev_replica(starting: StartContext) -> Result<StartedService, Failure> {
    let data_dir = starting.settings.data_dir.clone();
    start(starting, "dev", data_dir).await
}

async fn start(
    starting: StartContext,
    role: &'static str,
    data_dir: Option<PathBuf>,
) -> Result<StartedService, Failure> {
    let node = QueueNode::start(starting.replica(data_dir)?).await?;
    let measured = node.clone();
    starting
        .metrics
        .collect_with(move |max| metrics::collect(measured.clone(), max));
    let status = quorate_core::runtime::replica::status(node.status());
    let stop = {
        let node = node.clone();
        Box::pin(async move { node.shutdown().await })
    };
    let mut service = compose(Arc::new(node.clone()), role, &starting, status, stop)?;
    if let Some(blobs) = open_blobs(&starting)? {
        let cleanup = cleanup::run(node.clone(), blobs);
        tokio::spawn(starting.drain.clone().run_until_cancelled_owned(cleanup));
    }
    let sampled = node.clone();
    let mut unserved = BTreeMap::new();
    let sampler = Sampler::new(
        hints::KINDS,
        move || sample(sampled.clone()),
        move |observed: &Observed, history| hints::examine(observed, history, &mut unserved),
    );
    service.dashboard = service.dashboard.map(|it| it.with_sampler(sampler));
    Ok(service.with_cluster(node))
}

/// Takes a sample for the history. It reads one page of queues and one of workers.
async fn sample(node: QueueNode) -> Result<Observed, Error> {
    let (caller, limit) = (RequestContext::default(), limits::PAGE_MAX);
    let query = |query| QueueService::query(&node, &caller, query);
    let (queues, _) = query(Query::Queues { after: None, limit })
        .await?
        .queues()?;
    let (workers, _) = query(Query::Workers {
        after: None,
        limit,
        queue: None,
    })
    .await?
    .workers()?;
    let flows = node.inspect(move |replica, _| replica.machine().flows(limit as usize));
    let flows = flows.await.unwrap_or_default();
    Ok(Observed {
        queues,
        workers,
        flows,
    })
}
