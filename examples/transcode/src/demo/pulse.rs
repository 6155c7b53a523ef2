//! Measures how long the queue is unavailable. It sends small operations in quick succession. The queue must sync each
//! of them on a majority before it responds.

use quorate_work_queue::Queue;
use quorate_work_queue::queues::Settings;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// The queue of the operations.
const NAME: &str = "pulse";
/// Between two operations.
const INTERVAL: Duration = Duration::from_millis(20);
/// Timeout of one operation. The next one does not wait for it.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The measured values.
#[derive(Clone, Copy, Debug)]
struct Seen {
    answered: u64,
    last: Instant,
    longest: Duration,
}

/// A running measurement. Dropping it stops the measurement.
pub struct Pulse {
    seen: Arc<Mutex<Seen>>,
    beat: JoinHandle<()>,
}

impl Pulse {
    /// Starts the measurement with a separate queue.
    pub async fn start(queue: &Queue) -> anyhow::Result<Self> {
        queue.configure(NAME, Settings::default()).await?;
        let seen = Arc::new(Mutex::new(Seen {
            answered: 0,
            last: Instant::now(),
            longest: Duration::ZERO,
        }));
        let beat = tokio::spawn(beat(queue.clone().timeout(TIMEOUT), Arc::clone(&seen)));
        Ok(Self { seen, beat })
    }

    /// Resets the longest gap.
    pub fn mark(&self) {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        seen.longest = Duration::ZERO;
    }

    /// Returns the longest time between two responses since the reset, and the total number of responses.
    pub fn longest_gap(&self) -> (Duration, u64) {
        let seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        (seen.longest.max(seen.last.elapsed()), seen.answered)
    }
}

impl Drop for Pulse {
    fn drop(&mut self) {
        self.beat.abort();
    }
}

async fn beat(queue: Queue, seen: Arc<Mutex<Seen>>) {
    let mut ticks = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut under_way = tokio::task::JoinSet::new();
    loop {
        ticks.tick().await;
        while under_way.try_join_next().is_some() {}
        let (queue, seen) = (queue.clone(), Arc::clone(&seen));
        under_way.spawn(async move {
            // This operation is logged and synced but changes nothing. The timeout limits the operations in flight.
            let done = tokio::time::timeout(TIMEOUT, queue.resume(NAME)).await;
            if matches!(done, Ok(Ok(()))) {
                let now = Instant::now();
                let mut seen = seen.lock().unwrap_or_else(PoisonError::into_inner);
                let gap = now.saturating_duration_since(seen.last);
                seen.longest = seen.longest.max(gap);
                seen.last = now;
                seen.answered += 1;
            }
        });
    }
}
