//! Finds out whether files of an unfinished run were deleted from the blob store. No retry could complete such a run.

use crate::errors::Failure;
use futures::{Stream, StreamExt as _, stream};
use quorate_work_queue::{
    Blob, BlobError, Blobs, Error, ItemView, JobFilter, Queue, Run, RunView, State,
};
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
pub(super) async fn has_lost_files(
    queue: &Queue,
    store: &Blobs,
    run: &Run,
    view: &RunView,
) -> bool {
    let mut files = files_of(run.results()).await;
    files.extend(inputs_of_jobs(queue, view, 0).await);
    lacks_any(store, &files).await
}

/// Waits until a worker has returned a job whose input is missing. Workers would keep returning it for hours, because another one
/// may have the file.
pub(super) async fn until_lost(queue: &Queue, store: Option<Blobs>, run: &Run) -> Failure {
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        if let Some(store) = &store
            && let Ok(view) = run.view().await
            && lacks_any(store, &inputs_of_jobs(queue, &view, 1).await).await
        {
            return Failure::temporary(format!(
                "files of run {} are no longer in the blob store; repeat the command to make them again",
                view.id
            ));
        }
    }
}

/// Returns the files of the unfinished and dead jobs that were returned to their queue at least `releases` times.
async fn inputs_of_jobs(queue: &Queue, view: &RunView, releases: u32) -> Vec<Blob> {
    let (mut files, mut jobs) = (Vec::new(), Vec::new());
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
    for job in jobs.iter().filter(|job| job.releases >= releases) {
        if let Some(stage) = job.stage.as_ref().filter(|it| it.run == view.id) {
            files.extend_from_slice(&job.job.inputs);
            if stage.kind.combines() {
                files.extend(files_of(queue.job_items(job.id)).await);
            }
        }
    }
    files
}

async fn lacks_any(store: &Blobs, files: &[Blob]) -> bool {
    let files = match store.expand(files).await {
        Ok(files) => files,
        Err(error) => return matches!(error, BlobError::Missing { .. }),
    };
    let checks = stream::iter(&files).map(|file| store.contains(file));
    let mut checks = checks.buffer_unordered(CHECKS_MAX);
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
pub(super) async fn files_of(items: impl Stream<Item = Result<ItemView, Error>>) -> Vec<Blob> {
    let (mut items, mut files) = (Box::pin(items.take(ITEMS_MAX)), Vec::new());
    while let Some(Ok(view)) = items.next().await {
        files.extend(view.item.inputs);
    }
    files
}
