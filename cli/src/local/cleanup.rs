//! Deletes the unused files of the local state, which has no server that would do so later.

use crate::connect::{self, Connection};
use crate::errors::Outcome;
use quorate_runner::local::finish_sweeps;
use quorate_work_queue::{BlobUsage, Code, Error, JobFilter, Name, Queue};
use std::collections::BTreeSet;

/// Deletes the files that nothing needs any more.
pub(crate) async fn collect(to: &Connection) -> Outcome<BlobUsage> {
    let Some(store) = connect::existing_blobs(&to.settings)? else {
        return Ok(BlobUsage::default());
    };
    let queue = to.queue.clone().blobs(store);
    finish_sweeps(&queue).await?;
    // Completed jobs would keep their files for a day after their run has gone.
    for name in former_queues(&queue).await? {
        if pipelines_in(&queue, &name, 1).await?.is_empty()
            && pipelines_in(&queue, &name, usize::MAX).await?.is_empty()
        {
            match queue.delete(name.as_str()).await {
                Ok(()) => finish_sweeps(&queue).await?,
                // An unfinished run has not reached this stage yet.
                Err(error) if error.code == Code::NotEmpty => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(queue.collect_blobs(false).await?)
}

/// Returns the stored pipelines, and the deleted ones that still have runs with jobs.
pub(crate) async fn pipelines(queue: &Queue) -> Outcome<BTreeSet<Name>> {
    let mut names = BTreeSet::from_iter(queue.pipelines().await?.into_iter().map(|it| it.name));
    for name in former_queues(queue).await? {
        names.extend(pipelines_in(queue, &name, usize::MAX).await?);
    }
    Ok(names)
}

/// Returns the queues that no stage of a stored pipeline uses.
async fn former_queues(queue: &Queue) -> Result<Vec<Name>, Error> {
    let stages = queue
        .pipelines()
        .await?
        .into_iter()
        .flat_map(|it| it.spec.stages);
    let used = BTreeSet::from_iter(stages.filter_map(|it| it.queue));
    let names = queue.queues().await?.into_iter().map(|it| it.name);
    Ok(names.filter(|name| !used.contains(name)).collect())
}

/// Returns the pipelines of those among the first `limit` jobs of a queue whose run is still stored.
async fn pipelines_in(queue: &Queue, name: &Name, limit: usize) -> Result<BTreeSet<Name>, Error> {
    let jobs = queue
        .jobs(name.as_str(), JobFilter::default(), limit)
        .await?;
    Ok(jobs
        .into_iter()
        .filter_map(|job| Some(job.stage?.pipeline))
        .collect())
}
