//! Finds out whether files of an unfinished run were deleted from the blob store. No retry could complete such a run.

use crate::agent::AbsentFiles;
use crate::error::Error;
use crate::hashes::is_unstored;
use futures::{Stream, StreamExt as _, stream};
use quorate_work_queue::files::{Blob, BlobError, Blobs};
use quorate_work_queue::jobs::{JobFilter, JobView, State};
use quorate_work_queue::pipelines::{ItemView, Run, RunView};
use quorate_work_queue::{Error as QueueError, Queue};
use std::time::Duration;

/// Maximum number of jobs that are examined in each state of a stage. A job without its file stays among the oldest ones.
const JOBS_MAX: usize = 100;
/// Maximum number of results, and of the items of a job, that are examined.
const ITEMS_MAX: usize = 100_000;
/// The number of files that are checked at the same time, which hides the latency of a bucket.
const CHECKS_MAX: usize = 32;
/// The time between two examinations of a watched run.
const CHECK_EVERY: Duration = Duration::from_secs(5);

/// Whether a result, or the input of a job that is not completed, is known to be missing. What cannot be read counts as present.
/// The workers read the first store, and the client reads the results from the second.
pub(crate) async fn has_lost_files(
    queue: &Queue,
    (store, own_store): (&Blobs, &Blobs),
    run: &Run,
    view: &RunView,
) -> bool {
    let jobs = open_jobs(queue, view).await;
    let (tried, untried): (Vec<_>, Vec<_>) =
        jobs.into_iter().partition(|job| !job.attempts.is_empty());
    let mut files = inputs_of(queue, &untried).await;
    if let Some(list) = &view.absent_files {
        // A job that is cached does not need these files.
        let absent = AbsentFiles::load(store, list)
            .await
            .ok()
            .flatten()
            .unwrap_or_default();
        files = store.expand(&files).await.unwrap_or(files);
        files.retain(|file| !is_unstored(file) && !absent.hashes.contains(&file.sha256));
    }
    files.extend(inputs_of(queue, &tried).await);
    lacks_any(store, &files).await || lacks_any(own_store, &files_of(run.results()).await).await
}

/// Waits until a worker has returned a job whose input is missing. Workers would keep returning it for hours, because another one
/// may have the file.
pub(crate) async fn until_lost(queue: &Queue, store: Option<Blobs>, run: &Run) -> Error {
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        if let Some(store) = &store
            && let Ok(view) = run.view().await
            && lacks_any(store, &needed_files(queue, &view).await).await
        {
            return Error::temporary(format!(
                "files of run {} are no longer in the blob store; repeat the command to make them again",
                view.id
            ));
        }
    }
}

/// Returns the inputs of the jobs that workers have returned, and then also the declared files.
async fn needed_files(queue: &Queue, view: &RunView) -> Vec<Blob> {
    let mut jobs = open_jobs(queue, view).await;
    jobs.retain(|job| job.releases > 0);
    let mut files = inputs_of(queue, &jobs).await;
    if !jobs.is_empty()
        && let Ok(stored) = queue
            .pipeline(view.pipeline.as_str(), Some(view.version))
            .await
    {
        files.extend(
            stored
                .spec
                .stages
                .into_iter()
                .flat_map(|it| it.stored_files.into_values()),
        );
    }
    files
}

/// Returns some of the unfinished and dead jobs of a run.
async fn open_jobs(queue: &Queue, view: &RunView) -> Vec<JobView> {
    let mut jobs = Vec::new();
    for stage in &view.stages {
        let Some(name) = &stage.queue else { continue };
        let counts = stage.counts;
        let states = [
            (State::Ready, counts.ready),
            (State::Delayed, counts.delayed),
            (State::Leased, counts.leased),
        ];
        for (state, _) in states.into_iter().filter(|(_, jobs)| *jobs > 0) {
            let mut filter = JobFilter::default();
            filter.state = Some(state);
            let mut found = queue
                .jobs(name.as_str(), filter, JOBS_MAX)
                .await
                .unwrap_or_default();
            jobs.append(&mut found);
        }
        for id in &stage.dead_jobs {
            jobs.extend(queue.get(*id).await);
        }
    }
    jobs.retain(|job| job.stage.as_ref().is_some_and(|it| it.run == view.id));
    jobs
}

async fn inputs_of(queue: &Queue, jobs: &[JobView]) -> Vec<Blob> {
    let mut files = Vec::new();
    for job in jobs {
        files.extend_from_slice(&job.job.inputs);
        if job.stage.as_ref().is_some_and(|it| it.kind.combines()) {
            files.extend(files_of(queue.job_items(job.id)).await);
        }
    }
    files
}

pub(super) async fn lacks_any(store: &Blobs, files: &[Blob]) -> bool {
    let files = match store.expand(files).await {
        Ok(files) => files,
        Err(error) => return matches!(error, BlobError::Missing { .. }),
    };
    let checks: Vec<_> = files.iter().map(|file| store.contains(file)).collect();
    let mut checks = stream::iter(checks).buffer_unordered(CHECKS_MAX);
    while let Some(found) = checks.next().await {
        match found {
            Ok(false) => return true,
            Err(BlobError::Unavailable { .. }) => break,
            _ => {}
        }
    }
    false
}

/// Returns the files of the items that can be read.
pub(crate) async fn files_of(items: impl Stream<Item = Result<ItemView, QueueError>>) -> Vec<Blob> {
    let (mut items, mut files) = (Box::pin(items.take(ITEMS_MAX)), Vec::new());
    while let Some(Ok(view)) = items.next().await {
        files.extend(view.item.inputs);
    }
    files
}
