//! Deletes the unused files of a local state, which has no server that would do so later.

use super::LocalHost;
use crate::error::Result;
use quorate_work_queue::Queue;
use quorate_work_queue::errors::Code;
use quorate_work_queue::files::BlobUsage;
use quorate_work_queue::jobs::JobFilter;
use quorate_work_queue::queues::Name;
use std::collections::BTreeSet;
use std::time::Duration;

/// The limit on the rounds of [`finish_sweeps`]. Each removes thousands of rows.
const ROUNDS_MAX: usize = 1_000;
/// The time in which the replica proposes its next entry, if it has work left.
const PAUSE: Duration = Duration::from_millis(3);

impl LocalHost {
    /// Deletes the files to which no job, run or cache refers, at once. That includes a file that was just uploaded, so call it only
    /// while no upload waits for its job or run.
    ///
    /// # Errors
    /// The queue or the blob store cannot be used.
    pub async fn collect_blobs(&self) -> Result<BlobUsage> {
        let queue = self.queue();
        finish_sweeps(&queue).await?;
        Ok(queue.collect_blobs(false).await?)
    }

    /// Like [`Self::collect_blobs`], for a state that has only pipelines. It first deletes the queues of former stages, whose
    /// completed jobs would keep their files for a day after their run has gone.
    #[doc(hidden)]
    pub async fn clean_up(&self) -> Result<BlobUsage> {
        let queue = self.queue();
        finish_sweeps(&queue).await?;
        for name in former_queues(&queue).await? {
            // The first job answers the question in most cases, and costs less than all of them.
            let is_needed = !pipelines_in(&queue, &name, 1).await?.is_empty()
                || !pipelines_in(&queue, &name, usize::MAX).await?.is_empty();
            if is_needed {
                continue;
            }
            match queue.delete(name.as_str()).await {
                Ok(()) => finish_sweeps(&queue).await?,
                // An unfinished run has not reached this stage yet.
                Err(error) if error.code == Code::NotEmpty => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(queue.collect_blobs(false).await?)
    }

    /// Returns the stored pipelines, and the deleted ones that still have runs with jobs.
    #[doc(hidden)]
    pub async fn pipelines(&self) -> Result<BTreeSet<Name>> {
        let stored = self.queue.pipelines().await?.into_iter();
        let mut names: BTreeSet<Name> = stored.map(|pipeline| pipeline.name).collect();
        for name in former_queues(&self.queue).await? {
            names.extend(pipelines_in(&self.queue, &name, usize::MAX).await?);
        }
        Ok(names)
    }
}

/// Turns off the keep time, and waits until the expired and deleted rows are removed. Each log entry removes only some, and the
/// replica adds entries of its own until none is left. It is therefore done if it adds none between two commands.
pub(super) async fn finish_sweeps(queue: &Queue) -> Result<()> {
    let service = queue.service();
    let mut settings = queue.blob_store().await?.settings;
    // The keep time protects backups and the uploads of other processes, and a local state has neither.
    settings.keep_ms = 0;
    for _ in 0..ROUNDS_MAX {
        let before = service.cluster().await?.applied;
        for _ in 0..2 {
            queue.configure_blobs(settings).await?;
            tokio::time::sleep(PAUSE).await;
        }
        if service.cluster().await?.applied <= before + 2 {
            break;
        }
    }
    Ok(())
}

/// Returns the queues that no stage of a stored pipeline uses.
async fn former_queues(queue: &Queue) -> Result<Vec<Name>> {
    let pipelines = queue.pipelines().await?.into_iter();
    let stages = pipelines.flat_map(|pipeline| pipeline.spec.stages);
    let used: BTreeSet<Name> = stages.filter_map(|stage| stage.queue).collect();
    let names = queue.queues().await?.into_iter().map(|view| view.name);
    Ok(names.filter(|name| !used.contains(name)).collect())
}

/// Returns the pipelines of those among the first `limit` jobs of a queue whose run is still stored.
async fn pipelines_in(queue: &Queue, name: &Name, limit: usize) -> Result<BTreeSet<Name>> {
    let jobs = queue
        .jobs(name.as_str(), JobFilter::default(), limit)
        .await?;
    let pipelines = jobs.into_iter().filter_map(|job| Some(job.stage?.pipeline));
    Ok(pipelines.collect())
}
