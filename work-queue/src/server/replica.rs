//! The `serve` role: a voting replica with its API.

use super::hints::{self, Observed};
use super::{cleanup, compose_with, metrics, open_blobs};
use crate::blobs::Blobs;
use crate::machine::{Query, limits};
use crate::node::QueueNode;
use crate::service::{QueueService, RequestContext};
use quorate_core::error::Error;
use quorate_core::runtime::monitor::{SERIES_MAX, Sampler};
use quorate_core::runtime::{Failure, StartContext, StartedService};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Starts a replica that stores its log in a database or in the data directory. Only `quorate dev` needs neither.
///
/// # Errors
/// Fails if the settings contradict each other, the data directory is rejected, or a port is in use.
pub async fn replica(starting: StartContext) -> Result<StartedService, Failure> {
    #[cfg(feature = "s3")]
    crate::BackupBucket::enable();
    let node = crate::node::start(starting.replica_or_store()?).await?;
    let service = serve(node.clone(), &starting, open_blobs(&starting)?)?;
    if let Some(blobs) = open_blobs(&starting)? {
        let cleanup = cleanup::run(node, blobs);
        tokio::spawn(starting.drain.clone().run_until_cancelled_owned(cleanup));
    }
    Ok(service)
}

/// Builds the routes, the pages, the hints and the metrics of a replica.
pub(super) fn serve(
    node: QueueNode,
    starting: &StartContext,
    blobs: Option<Blobs>,
) -> Result<StartedService, Failure> {
    starting.measure(&node, metrics::collect);
    let mut service = compose_with(Arc::new(node.clone()), starting, blobs)?;
    let sampled = node.clone();
    let mut unserved = BTreeMap::new();
    let sampler = Sampler::new(
        hints::KINDS,
        move || sample(sampled.clone()),
        move |observed: &Observed, history| hints::examine(observed, history, &mut unserved),
    );
    service.dashboard = service.dashboard.map(|it| it.with_sampler(sampler));
    Ok(service.with_node(node))
}

/// Takes a sample for the history and the hints. It reads all ordinary queues, and as many active workers as the history holds.
async fn sample(node: QueueNode) -> Result<Observed, Error> {
    let caller = RequestContext::default();
    let limit = limits::PAGE_MAX;
    let query = |query| QueueService::query(&node, &caller, query);
    let mut queues = Vec::new();
    let mut temporary = BTreeSet::new();
    let mut after = None;
    loop {
        let (page, next) = query(Query::Queues { after, limit }).await?.queues()?;
        for queue in page {
            match queue.temporary_ms {
                Some(_) => drop(temporary.insert(queue.name)),
                None => queues.push(queue),
            }
        }
        after = next;
        if after.is_none() {
            break;
        }
    }
    let mut workers = Vec::new();
    let mut after = None;
    loop {
        let queue = None;
        let (page, next) = query(Query::Workers {
            after,
            limit,
            queue,
        })
        .await?
        .workers()?;
        for mut worker in page {
            worker
                .queues
                .retain(|record| !temporary.contains(&record.queue));
            let is_active = worker.sessions > 0 || !worker.jobs.is_empty();
            if is_active && !worker.queues.is_empty() {
                workers.push(worker);
            }
        }
        after = next;
        if after.is_none() || workers.len() >= SERIES_MAX {
            break;
        }
    }
    let own = node.observe(|replica, _| {
        let flows = replica.machine().flows(limits::QUEUES_MAX);
        (flows, replica.room_bytes())
    });
    let (flows, room_bytes) = own.await.unwrap_or_default();
    Ok(Observed {
        queues,
        workers,
        flows,
        room_bytes,
    })
}
