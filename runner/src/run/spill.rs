//! Looks at the results of a run in progress. It reports those that need the same path, and bounds the state of a large local run:
//! its results move to their directory while it runs, and its inputs enter in portions.

use super::StartedRun;
use super::feed::Pace;
use crate::error::Result;
use crate::inputs::content::Content;
use std::convert::Infallible;
use std::time::Duration;

/// Results are written each time that the run has stored this part of `cache_max_bytes`. The store exceeds that size by no more.
const STEPS: u64 = 8;
/// The smallest such part. Each step reads all results and their record.
const STEP_BYTES_MIN: u64 = 8 << 20;
/// The time between two looks at the stored bytes.
const CHECK_EVERY: Duration = Duration::from_millis(20);

fn step_bytes(cache_max_bytes: u64) -> u64 {
    STEP_BYTES_MIN.max(cache_max_bytes / STEPS)
}

impl StartedRun<'_> {
    /// Returns the pace for a local run whose first stage could otherwise fill the state with files for a slower one.
    pub(super) fn pace(&self, content: &Content) -> Option<Pace> {
        let workers = self.validated.request.workers.as_ref()?;
        let max = self
            .spec
            .cache_max_bytes
            .filter(|_| self.validated.delivery.is_some())?;
        let bytes: u64 = content.files.values().map(|file| file.size).sum();
        let has_later_jobs = self
            .spec
            .stages
            .iter()
            .any(|stage| stage.has_jobs() && !stage.from.is_empty());
        (has_later_jobs && bytes > max).then(|| Pace {
            bytes: step_bytes(max),
            ready_max: workers.slots() as u64,
        })
    }

    pub(super) async fn spill_continuously(&self) -> Infallible {
        futures::future::join(self.spill(), self.report_collisions())
            .await
            .0
    }

    async fn report_collisions(&self) {
        if let Some(delivery) = &self.validated.delivery {
            let events = &self.validated.request.events;
            Box::pin(delivery.report_collision(self.runner, &self.run, events)).await;
        }
    }

    async fn spill(&self) -> Infallible {
        let delivery = self.validated.delivery.as_ref();
        let (Some(host), Some(delivery), Some(max)) =
            (&self.runner.host, delivery, self.spec.cache_max_bytes)
        else {
            return std::future::pending().await;
        };
        let step = step_bytes(max);
        let mut spilled = host.files.stored_bytes();
        loop {
            while host.files.stored_bytes() - spilled < step {
                tokio::time::sleep(CHECK_EVERY).await;
            }
            spilled = host.files.stored_bytes();
            // A job counts its files just before the run has its result.
            tokio::time::sleep(CHECK_EVERY).await;
            // The last delivery reports each problem that remains.
            let _written = delivery.deliver_early(self.runner, &self.run).await;
            let _trimmed = self.trim().await;
        }
    }

    /// Deletes the files that a local state has no room for.
    pub(super) async fn trim(&self) -> Result<()> {
        let (Some(host), Some(delivery)) = (&self.runner.host, &self.validated.delivery) else {
            return Ok(());
        };
        delivery.stand_ins(self.runner)?;
        host.trim(&self.spec, &self.run).await
    }
}
