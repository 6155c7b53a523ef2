//! Keeps the state small if a command without changes needs a new run each time, as it does for a dead job or a stage without a cache.

use super::LocalHost;
use super::cleanup::finish_sweeps;
use crate::error::Result;
use quorate_work_queue::pipelines::{RunState, RunView};

impl LocalHost {
    /// Removes the cached work of the run that a completed one has repeated, also from the log.
    pub(crate) async fn forget_repeated(&self, run: &RunView) -> Result<()> {
        let queue = self.queue();
        let runs = queue.runs(run.pipeline.as_str(), usize::MAX).await?;
        // A run loses its key to the one that repeats it.
        let is_repeated = |old: &&RunView| {
            old.state == RunState::Completed
                && old.key.is_none()
                && old.fingerprint == run.fingerprint
                && old.version == run.version
        };
        let has_cached_jobs = |old: &&RunView| old.stages.iter().any(|stage| stage.cached > 0);
        let Some(old) = runs.iter().rfind(is_repeated).filter(has_cached_jobs) else {
            return Ok(());
        };
        queue.clean_run(&old.pipeline, old.id).await?;
        finish_sweeps(&queue).await?;
        #[cfg(feature = "local")]
        queue.compact_log().await?;
        Ok(())
    }
}
