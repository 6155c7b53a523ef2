//! Moves the results of a large local run to its directory while it runs, so that the state needs no room for all of them.

use super::StartedRun;
use crate::choice::files_of;
use crate::error::Result;
use std::convert::Infallible;
use std::time::Duration;

/// Results are written each time that the run has stored this part of `cache_max_bytes`. The store exceeds that size by no more.
const STEPS: u64 = 8;
/// The smallest such part. Each step reads all results and their record.
const STEP_BYTES_MIN: u64 = 8 << 20;
/// The time between two looks at the stored bytes.
const CHECK_EVERY: Duration = Duration::from_millis(20);

impl StartedRun<'_> {
    pub(super) async fn spill_continuously(&self) -> Infallible {
        let delivery = self.validated.delivery.as_ref();
        let (Some(host), Some(delivery), Some(max)) =
            (&self.runner.host, delivery, self.spec.cache_max_bytes)
        else {
            return std::future::pending().await;
        };
        let step = STEP_BYTES_MIN.max(max / STEPS);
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

    /// Deletes the copies of delivered results that a local state has no room for.
    pub(super) async fn trim(&self) -> Result<()> {
        let (Some(host), Some(delivery)) = (&self.runner.host, &self.validated.delivery) else {
            return Ok(());
        };
        delivery.stand_ins(self.runner)?;
        host.trim(&self.spec, files_of(self.run.results()).await)
            .await
    }
}
