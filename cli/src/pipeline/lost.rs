//! Finds out whether files of an unfinished run were deleted from the blob store. No retry could complete such a run.

use futures::{Stream, StreamExt as _, stream};
use quorate_work_queue::{
    Blob, BlobError, Blobs, Error, ItemView, JobFilter, Queue, Run, RunView, State,
};

/// Maximum number of ready jobs that are examined in each stage. Any other job without its file dies, and is then found.
const JOBS_MAX: usize = 100;
/// Maximum number of results, and of the items of a job, that are examined.
const ITEMS_MAX: usize = 100_000;
/// The number of files that are checked at the same time, which hides the latency of a bucket.
const CHECKS_MAX: usize = 32;

/// Whether a result, or the input of a dead or ready job, is known to be missing. What cannot be read counts as present.
pub(super) async fn has_lost_files(
    queue: &Queue,
    store: &Blobs,
    run: &Run,
    view: &RunView,
) -> bool {
    let (mut files, mut jobs) = (files_of(run.results()).await, Vec::new());
    for stage in &view.stages {
        if let Some(name) = stage.queue.as_ref().filter(|_| stage.counts.ready > 0) {
            let mut filter = JobFilter::default();
            filter.state = Some(State::Ready);
            let mut ready = queue
                .jobs(name.as_str(), filter, JOBS_MAX)
                .await
                .unwrap_or_default();
            jobs.append(&mut ready);
        }
        for id in &stage.dead_jobs {
            jobs.extend(queue.get(*id).await);
        }
    }
    for job in &jobs {
        if let Some(stage) = job.stage.as_ref().filter(|it| it.run == view.id) {
            files.extend_from_slice(&job.job.inputs);
            if stage.kind.combines() {
                files.extend(files_of(queue.job_items(job.id)).await);
            }
        }
    }
    let files = match store.expand(&files).await {
        Ok(files) => files,
        Err(error) => return matches!(error, BlobError::Missing { .. }),
    };
    let checks = stream::iter(&files).map(|file| store.contains(file));
    let mut checks = checks.buffer_unordered(CHECKS_MAX);
    while let Some(Ok(exists)) = checks.next().await {
        if !exists {
            return true;
        }
    }
    false
}

/// Returns the files of the items that can be read.
pub(super) async fn files_of(items: impl Stream<Item = Result<ItemView, Error>>) -> Vec<Blob> {
    let (mut items, mut files) = (Box::pin(items.take(ITEMS_MAX)), Vec::new());
    while let Some(Ok(view)) = items.next().await {
        files.extend(view.item.inputs);
    }
    files
}
