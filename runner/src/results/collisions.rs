//! Finds two results that need the same path while their run is in progress. The names are known only when both jobs have ended.

use super::{Delivery, read_results};
use crate::event::Events;
use crate::runner::Runner;
use quorate_work_queue::pipelines::Run;
use std::time::Duration;
use tokio::time::Instant;

/// The time before the first check. It doubles up to the maximum.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// A check reads all results. A pause lasts at least this many times as long, so that a large run is not slowed down.
const PAUSE_PER_CHECK: u32 = 50;

impl Delivery {
    /// Waits for the first collision, and reports it. The delivery at the end of the run fails for it.
    pub(crate) async fn report_collision(&self, runner: &Runner, run: &Run, events: &Events) {
        let mut pause = PAUSE_MIN;
        loop {
            tokio::time::sleep(pause).await;
            let began = Instant::now();
            if let Ok(results) = read_results(runner, run).await
                && let Ok(Some(collision)) = self.directory(events).collision(&results)
            {
                events.warn(format_args!(
                    "this command will fail at its end, because {collision}"
                ));
                return;
            }
            pause = PAUSE_MAX
                .min(pause * 2)
                .max(began.elapsed() * PAUSE_PER_CHECK);
        }
    }
}
