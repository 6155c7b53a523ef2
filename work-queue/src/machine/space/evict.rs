//! `Evict`: removes evictable jobs (see `index`) before their retention ends, because memory runs low.

use crate::machine::state::store::{Ctx, QueueStateMachine};
use crate::machine::types::{Command, Reply};
use quorate_core::types::{LogTime, Name};

/// Maximum number of jobs to remove with one command, which takes a few milliseconds.
const JOBS_MAX: u64 = 1_000;

/// Size of the jobs to remove with one command, in bytes. It is more than one log entry can add.
const BYTES: u64 = 4 << 20;

/// Minimum time for which a final job is safe from `Evict`, so that a worker whose response was lost can repeat its settlement.
/// Unlike the limits of requests, this value is part of the replicated behavior.
const AGE_MIN_MS: u64 = 10_000;

#[cfg(feature = "next-level")]
thread_local! {
    static SIMULATED_AGE_MIN_MS: std::cell::Cell<Option<u64>> = const { std::cell::Cell::new(None) };
}

/// Replaces the minimum age of an evicted job on this thread. In the little memory of a simulation, only a few jobs could otherwise
/// be completed in that time.
#[cfg(feature = "next-level")]
#[doc(hidden)]
pub fn simulate_eviction_age(ms: Option<u64>) {
    SIMULATED_AGE_MIN_MS.set(ms);
}

fn age_min_ms() -> u64 {
    #[cfg(feature = "next-level")]
    if let Some(ms) = SIMULATED_AGE_MIN_MS.get() {
        return ms;
    }
    AGE_MIN_MS
}

impl QueueStateMachine {
    /// Returns the command that evicts jobs from the queue whose evictable jobs take the most bytes.
    pub(in crate::machine) fn next_eviction(&self, time: LogTime) -> Option<Command> {
        let size = |id| {
            let index = self.index(id);
            (index.evictable_bytes, index.evictable_jobs())
        };
        let queues = self.names.iter();
        let queues = queues.filter(|(_, id)| {
            self.index(**id)
                .oldest_evictable(time, age_min_ms())
                .is_some()
        });
        let queues = queues.map(|(name, id)| (size(*id), name));
        let ((bytes, jobs), queue) = queues.max()?;
        // Converts `BYTES` to a number of jobs by their average size.
        let max = (BYTES * jobs / bytes.max(1)).clamp(1, JOBS_MAX);
        Some(Command::Evict {
            queue: queue.clone(),
            max,
        })
    }

    pub(in crate::machine) fn evict_jobs(
        &mut self,
        ctx: &mut Ctx<'_>,
        queue: &Name,
        max: u64,
    ) -> Reply {
        let mut evicted = 0;
        while evicted < max
            && let Some(id) = self.names.get(queue)
            && let Some(oldest) = self.index(*id).oldest_evictable(ctx.time, age_min_ms())
        {
            self.remove(ctx, oldest);
            evicted += 1;
        }
        Reply::Count(evicted)
    }
}
