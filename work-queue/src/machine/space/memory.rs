//! The memory of the jobs, and the order in which the leader frees it (P11).
//!
//! | What grows after a job was accepted | Its bound |
//! | --- | --- |
//! | Attempts, with their errors and log tails | `shorten` removes them |
//! | Completed and cancelled jobs | `evict` removes them |
//! | Running attempts, with their progress | The leader grants fewer leases |
//! | The results of the jobs of batches and runs | Room for them is reserved when the job is accepted |
//! | Checkpoints | The first one of a job is rejected, and the job continues |
//! | Dead letters, which need more memory than their originals | Dead jobs stay in their queue |
//! | Dead jobs beyond their first day | `aged` removes them |
//! | Events | Their ring has a fixed size |
//!
//! Nothing here is replicated behavior.

use crate::machine::planted::{self, Bug};
use crate::machine::state::execution::{EXECUTION_MEMORY, ExecutionState};
use crate::machine::state::rows::{Job, JobFlags};
use crate::machine::state::store::QueueStateMachine;
use crate::machine::types::{Command, State};
use quorate_core::pressure::Pressure;
use quorate_core::types::LogTime;

/// Histories stay while they are smaller than the limit divided by this number, so that a large backlog keeps the details of a few
/// failures. The errors of shortened jobs get the same room.
const HISTORY_SHARE: u64 = 64;

/// The time for which a history stays unless new jobs are about to be rejected, so that a worker whose response was lost can repeat
/// its settlement.
const HISTORY_AGE_MIN_MS: u64 = 10_000;

/// The memory that a shortened job of a batch or run needs for a result.
const RESULT_MEMORY: u64 = EXECUTION_MEMORY as u64 + 96;

/// The sizes of a job or of all jobs by which the leader decides, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::machine) struct Footprint {
    /// The memory that goes away without an operator.
    pub(in crate::machine) transient: u64,
    /// The memory and disk space that `shorten` can free now.
    pub(in crate::machine) history: u64,
    /// The memory that is not used yet, but is needed for the completion.
    pub(in crate::machine) reserved: u64,
}

impl Footprint {
    /// Returns the footprint of a job that needs this much memory in total.
    pub(in crate::machine) fn of(job: &Job, memory: u64, is_evictable: bool) -> Self {
        let keeps_result = job.batch().is_some() || job.stage().is_some();
        // A dead job keeps its room while it can be retried. New jobs would otherwise take it.
        let can_be_retried = job.state == State::Dead && !job.flags.has(JobFlags::RETIRED);
        let reserved = if keeps_result && (!job.state.is_final() || can_be_retried) {
            RESULT_MEMORY
        } else {
            0
        };
        // This is the common end of a job, so it needs no examination of the attempts.
        if is_evictable && job.moved_to().is_none() {
            return Self {
                transient: memory,
                ..Self::default()
            };
        }
        let execution = job.execution.as_deref();
        let (in_memory, on_disk) = execution.map_or((0, 0), ExecutionState::history_bytes);
        let is_running = job.grants().next().is_some();
        Self {
            transient: if is_evictable { memory } else { in_memory },
            history: if is_running { 0 } else { in_memory + on_disk },
            reserved,
        }
    }

    /// Replaces one part of a total.
    pub(in crate::machine) fn replace(&mut self, old: Self, new: Self) {
        self.transient = self.transient + new.transient - old.transient;
        self.history = self.history + new.history - old.history;
        self.reserved = self.reserved + new.reserved - old.reserved;
    }
}

impl QueueStateMachine {
    /// Implements `StateMachine::relieve`.
    pub(in crate::machine) fn next_relief(
        &self,
        time: LogTime,
        pressure: Pressure,
    ) -> Option<Command> {
        let hold = pressure.stays_low();
        if hold != self.header.holds_dead_letters {
            return Some(Command::HoldDeadLetters { hold });
        }
        // Aged jobs keep their files from the cleanup.
        if self.header.blobs.is_full()
            && let Some(eviction) = self.next_aged_eviction(true)
        {
            return Some(eviction);
        }
        if !pressure.is_low() {
            return None;
        }
        let shortening = || self.affordable_shortening(time, pressure);
        // A storm of failures must not displace the results of other queues.
        let is_storm = 2 * self.footprint.history >= self.footprint.transient;
        let transient = if is_storm {
            shortening().or_else(|| self.next_eviction(time))
        } else {
            self.next_eviction(time).or_else(shortening)
        };
        if transient.is_some() {
            return transient;
        }
        // The rest cannot be had again, or only by new work. It stays if the transient part will soon make room.
        let would_reject = pressure.stays_high() || pressure.is_disk_full;
        let aged = would_reject
            .then(|| self.next_aged_eviction(false))
            .flatten();
        aged.or_else(|| (hold || would_reject).then(|| self.cache.next_eviction())?)
    }

    fn affordable_shortening(&self, time: LogTime, pressure: Pressure) -> Option<Command> {
        let budget_bytes = pressure.limit_bytes / HISTORY_SHARE;
        if self.footprint.history <= budget_bytes || planted::is_active(Bug::HistoriesKept) {
            return None;
        }
        let age_ms = if pressure.is_high() {
            0
        } else {
            HISTORY_AGE_MIN_MS
        };
        self.next_shortening(LogTime(time.0.saturating_sub(age_ms)), budget_bytes)
    }

    /// Implements `StateMachine::advances_work`.
    pub(in crate::machine) fn adds_only_transient_data(&self, command: &Command) -> bool {
        match command {
            Command::Settle { .. } | Command::OpenSession { .. } => true,
            // Each job replaces a dead letter of the same size, which can then be evicted.
            Command::RedriveListed { redrive, .. } => redrive.returns_to_origin(),
            // It replaces another one.
            Command::Checkpoint { lease, .. } => {
                let execution = self.live_job(*lease).and_then(|job| job.execution.as_ref());
                execution.is_some_and(|execution| execution.checkpoint.is_some())
            }
            _ => false,
        }
    }
}
