//! The rows of the tables, as they are stored in memory and in snapshots.
//!
//! Most jobs in a backlog are waiting. [`Job`] therefore contains only what a waiting job needs, in 72 bytes, and boxes the rest:
//! [`JobOptions`] for options that few jobs have, and [`ExecutionState`] for jobs that were leased.
//!
//! Snapshots contain these rows in the encoding of `quorate_core::codec`: new fields and variants are added only at the
//! end.

use super::execution::{AttemptRow, ExecutionState, Grant};
use super::outcome::CompletionRow;
use crate::machine::jobs::death::Death;
use crate::machine::pipelines::pipeline::StageLink;
use crate::machine::planted::{self, Bug};
use crate::machine::queues::keys::Keys;
use crate::machine::queues::temporary::Temporary;
use crate::machine::types::{
    BatchId, BatchState, Counts, Dedupe, DedupeUntil, DependencyId, JobId, JobRules, LeaseId,
    NewJob, OnDead, Origin, RevokeCause, Settings, Sharing, State,
};
use crate::machine::workers::speculation::Stragglers;
use quorate_core::types::{LogTime, Name};
use quorate_core::value::Value;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The approximate memory of a row with everything that is derived from it, in addition to its texts. Measured, and rounded
/// up.
pub(in crate::machine) const QUEUE_MEMORY: usize = 6 * 1024;
pub(in crate::machine) const SESSION_MEMORY: usize = 256;
pub(super) const BATCH_MEMORY: usize = 512;
const JOB_MEMORY: usize = 256;
/// The same for a job with a stored payload, without its place in the table: when it is ready, and when it has a timer too.
const READY_JOB_MEMORY: usize = 24;
const TIMED_JOB_MEMORY: usize = 48;
const OPTIONS_MEMORY: usize = 384;
const LINKS_MEMORY: usize = 192;
const SHARING_MEMORY: usize = 896;

/// The approximate memory of a label, a dependency or a reference to a file, in addition to its texts.
pub(in crate::machine) const PAIR_MEMORY: usize = 128;

/// Number of a queue. A job row contains it instead of the queue's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::machine) struct QueueId(pub(in crate::machine) u32);

/// A queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) struct Queue {
    pub(in crate::machine) name: Name,
    pub(in crate::machine) settings: Settings,
    pub(in crate::machine) paused: bool,
    /// Flips with every purge. The purge cancels the waiting jobs whose flag `EPOCH` has the other value.
    pub(in crate::machine) epoch: bool,
    /// The purge or deletion that is in progress.
    pub(in crate::machine) sweep: Option<QueueSweep>,
    /// When a worker last requested work.
    pub(in crate::machine) last_request: Option<LogTime>,
    /// The time in microseconds at which the next job of the last rate-limited redrive becomes ready.
    pub(in crate::machine) paced_us: u64,
    /// When the queue was last paused.
    pub(in crate::machine) paused_at: LogTime,
    pub(in crate::machine) draining: bool,
    /// The revision (see `history`) at which the queue was created or restored from a backup. An event stream cannot continue
    /// from an earlier position.
    pub(in crate::machine) first_revision: u64,
    pub(in crate::machine) stragglers: Stragglers,
    /// Present from the creation of the queue on, or never.
    pub(in crate::machine) temporary: Option<Temporary>,
    /// The cluster to which the queue has moved. Set only while it is paused.
    pub(in crate::machine) moved_to: Option<Arc<str>>,
    /// The number of its workers that are on probation or suspect (see `quarantine`). A restore counts them again.
    #[serde(skip)]
    pub(in crate::machine) restricted_workers: u64,
}

impl Queue {
    /// Whether a worker may be waiting because it is on probation or suspect. Both outlast the setting `quarantine`.
    pub(in crate::machine) fn may_restrict_workers(&self) -> bool {
        self.settings.quarantine.is_some() || self.restricted_workers > 0
    }
}

/// Work on all jobs of a queue that is spread over many log entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) enum QueueSweep {
    /// Cancels waiting jobs of the other epoch, starting at this key of the index.
    Purge { from: u64 },
    /// Removes all jobs, then the queue. The queue's name is already free.
    Delete,
}

/// A session, which lasts from the start of a worker to its end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) struct Session {
    pub(in crate::machine) worker: Arc<str>,
    /// When it last requested work.
    pub(in crate::machine) used: LogTime,
}

/// A job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) struct Job {
    pub(in crate::machine) payload: Value,
    pub(in crate::machine) enqueued: LogTime,
    /// For a delayed job: when it becomes ready. Otherwise: when it entered its state. The retention of a final job counts from
    /// this time, which is therefore set again when its batch or run no longer needs it.
    pub(in crate::machine) at: LogTime,
    /// The options that few jobs have. Jobs with equal options can share one allocation.
    pub(in crate::machine) options: Option<Arc<JobOptions>>,
    /// Present from its first lease on. Shortened jobs can share one allocation.
    pub(in crate::machine) execution: Option<Arc<ExecutionState>>,
    pub(in crate::machine) queue: QueueId,
    pub(in crate::machine) state: State,
    pub(in crate::machine) priority: u8,
    pub(in crate::machine) flags: JobFlags,
    /// How often the state has changed, up to 255. It shows whether a client has missed events of the job.
    pub(in crate::machine) changes: u8,
}

/// Several booleans in a byte.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) struct JobFlags(u8);

impl JobFlags {
    /// The payload is a JSON text.
    pub(in crate::machine) const JSON: u8 = 1;
    /// The queue's epoch when the job began to wait.
    pub(super) const EPOCH: u8 = 2;
    /// The job is final, no batch or run needs it, and its retention has started.
    pub(in crate::machine) const RETIRED: u8 = 4;
    /// The job is dead and was skipped, so its batch or run no longer waits for it.
    pub(in crate::machine) const SKIPPED: u8 = 8;
    /// The dedupe key no longer applies.
    pub(in crate::machine) const KEY_FREED: u8 = 16;
    /// The job was retried after its deadline, which no longer applies.
    pub(in crate::machine) const DEADLINE_WAIVED: u8 = 32;
    /// The job has been dead for more than a day, see `aged`.
    pub(in crate::machine) const AGED: u8 = 64;
    /// The job shares its worker with no other job, see `isolation`.
    pub(in crate::machine) const ISOLATED: u8 = 128;

    pub(in crate::machine) fn has(self, flag: u8) -> bool {
        self.0 & flag != 0
    }

    pub(in crate::machine) fn set(&mut self, flag: u8, on: bool) {
        if on {
            self.0 |= flag;
        } else {
            self.0 &= !flag;
        }
    }
}

/// Data that few jobs have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) struct JobOptions {
    /// The job as it was enqueued, without the payload, content type and priority, which are in `Job`.
    pub(in crate::machine) new_job: NewJob,
    /// For a join job: its batch.
    pub(in crate::machine) joins: Option<BatchId>,
    pub(in crate::machine) links: Option<Box<JobLinks>>,
    /// The sharing options with the digests of their keys. They are computed when the job is stored.
    #[serde(skip)]
    pub(in crate::machine) keys: Option<Arc<Keys>>,
}

/// The relations of a job to other jobs, to its schedule and to its run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) struct JobLinks {
    /// One bit for each dependency that the job waits for, or would wait for after a retry.
    pub(in crate::machine) unmet: u64,
    /// The dependency that caused the death of the job.
    pub(in crate::machine) failed: Option<DependencyId>,
    pub(in crate::machine) origin: Option<Origin>,
    pub(in crate::machine) moved_to: Option<JobId>,
    pub(in crate::machine) schedule: Option<Name>,
    /// The cause of death before the job moved here. Set only if `origin` contains no error from a worker, and shown instead of
    /// that error.
    pub(in crate::machine) origin_death: Option<Death>,
    pub(in crate::machine) stage: Option<Box<StageLink>>,
}

/// A batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) struct Batch {
    pub(in crate::machine) queue: QueueId,
    /// Name of the queue. The batch may outlive the queue.
    pub(in crate::machine) queue_name: Name,
    pub(in crate::machine) key: Option<Arc<str>>,
    pub(in crate::machine) state: BatchState,
    pub(in crate::machine) on_dead: OnDead,
    pub(in crate::machine) expected: Option<u32>,
    pub(in crate::machine) counts: Counts,
    pub(in crate::machine) skipped: u64,
    /// The join job and its queue, until it is enqueued.
    pub(in crate::machine) join: Option<Box<(QueueId, NewJob)>>,
    /// The enqueued join job. Set only once.
    pub(in crate::machine) join_id: Option<JobId>,
    pub(in crate::machine) created: LogTime,
    pub(in crate::machine) finished: Option<LogTime>,
    /// Whether the batch has ended permanently. Its children are then no longer needed, and their retention starts.
    pub(in crate::machine) closed: bool,
    /// The index of the next child that the sweep of a closed batch visits (see `sweep_batch`).
    pub(in crate::machine) sweep: Option<u32>,
    /// End of the batch's retention. Set when the batch is closed.
    pub(in crate::machine) due: Option<LogTime>,
    /// Whether the retention has ended. The batch is then removed with its last child.
    pub(in crate::machine) expired: bool,
}

impl Job {
    /// Returns an option of the job.
    pub(in crate::machine) fn option<T>(
        &self,
        option: impl FnOnce(&NewJob) -> Option<T>,
    ) -> Option<T> {
        option(&self.options.as_ref()?.new_job)
    }

    pub(in crate::machine) fn rules(&self) -> &JobRules {
        self.options
            .as_ref()
            .map_or(JobRules::NONE, |options| options.new_job.rules())
    }

    /// Returns the sharing options of a stored job with the digests of their keys, or `None` if the job has the default options.
    pub(in crate::machine) fn keys(&self) -> Option<&Arc<Keys>> {
        self.options.as_ref()?.keys.as_ref()
    }

    pub(in crate::machine) fn sharing(&self) -> &Sharing {
        self.options
            .as_ref()
            .map_or(Sharing::NONE, |options| options.new_job.sharing())
    }

    /// Returns the size of the job as it was enqueued.
    #[inline]
    pub(super) fn enqueued_bytes(&self) -> u64 {
        let options = self.options.as_ref().map_or(0, |options| {
            let keys = options.keys.as_ref().map_or(0, |keys| keys.bytes);
            options.new_job.bytes_without_sharing() + keys
        });
        (self.payload.len() + options) as u64
    }

    pub(in crate::machine) fn links(&self) -> Option<&JobLinks> {
        self.options.as_ref()?.links.as_deref()
    }

    pub(in crate::machine) fn links_mut(&mut self) -> &mut JobLinks {
        Arc::make_mut(self.options.get_or_insert_default())
            .links
            .get_or_insert_default()
    }

    /// Returns the place of the job in its run.
    pub(in crate::machine) fn stage(&self) -> Option<&StageLink> {
        self.links()?.stage.as_deref()
    }

    pub(in crate::machine) fn moved_to(&self) -> Option<JobId> {
        self.links()?.moved_to
    }

    /// Returns one bit for each dependency that holds the job back.
    pub(in crate::machine) fn unmet(&self) -> u64 {
        let can_run = !matches!(self.state, State::Completed | State::Cancelled);
        let links = self
            .links()
            .filter(|links| can_run && links.moved_to.is_none());
        links.map_or(0, |links| links.unmet)
    }

    /// Returns the deadline of a waiting job. After the first attempt, the deadline affects only the order of the job.
    pub(in crate::machine) fn deadline(&self) -> Option<LogTime> {
        let applies = |_: &LogTime| self.is_waiting() && !self.flags.has(JobFlags::DEADLINE_WAIVED);
        self.rules().deadline.filter(applies)
    }

    /// Whether the job waits for its first attempt although its deadline has passed.
    pub(in crate::machine) fn is_overdue(&self, now: LogTime) -> bool {
        self.deadline()
            .is_some_and(|deadline| deadline <= now && self.execution.is_none())
    }

    pub(in crate::machine) fn has_label(&self, label: &(Arc<str>, Arc<str>)) -> bool {
        self.options
            .as_ref()
            .is_some_and(|options| options.new_job.labels.contains(label))
    }

    /// Returns the last error that a worker has reported in this queue.
    pub(in crate::machine) fn own_error(&self) -> Option<&Arc<str>> {
        let mut attempts = self.stored_attempts().iter().rev();
        let stored = attempts.find_map(|attempt| Some(&attempt.failure.as_ref()?.error));
        let summary = || Some(&self.execution.as_ref()?.summary.as_ref()?.error);
        stored.or_else(|| summary().filter(|error| !error.is_empty()))
    }

    /// Returns the last error that a worker has reported, in this queue or before the job moved.
    pub(in crate::machine) fn last_error(&self) -> Option<&Arc<str>> {
        self.own_error()
            .or_else(|| Some(&self.links()?.origin.as_ref()?.error))
    }

    /// Returns the dedupe key, unless it was freed. Keys with a time window are not returned, because `dedupe` stores them.
    pub(in crate::machine) fn held_key(&self) -> Option<&Arc<str>> {
        let key = self.options.as_ref()?.new_job.dedupe_key.as_ref()?;
        let has_window = matches!(self.rules().dedupe, Some(Dedupe::WindowMs(_)));
        (!has_window && !self.flags.has(JobFlags::KEY_FREED)).then_some(key)
    }

    /// Frees and returns the dedupe key if the job has reached the state in which the key ends. A retry does not restore the key.
    pub(super) fn free_key(&mut self) -> Option<Arc<str>> {
        let has_ended = match self.rules().dedupe? {
            Dedupe::Until(DedupeUntil::Begun) => !self.is_waiting(),
            Dedupe::Until(_) if planted::is_active(Bug::KeyFreedEarly) => !self.is_waiting(),
            Dedupe::Until(DedupeUntil::Final) => self.state.is_final(),
            Dedupe::WindowMs(_) => false,
        };
        let key = self.held_key().filter(|_| has_ended)?.clone();
        self.flags.set(JobFlags::KEY_FREED, true);
        Some(key)
    }

    /// Makes the job blocked if it has unmet dependencies, and otherwise ready at the time `from`.
    pub(in crate::machine) fn start_waiting(&mut self, now: LogTime, from: Option<LogTime>) {
        (self.state, self.at) = match from {
            _ if self.unmet() != 0 => (State::Blocked, now),
            Some(from) if from > now => (State::Delayed, from),
            _ => (State::Ready, now),
        };
    }

    /// Returns the end of the last attempt of a delayed job, or the time of its enqueue.
    pub(in crate::machine) fn delayed_since(&self) -> LogTime {
        let ended = self.decisive_attempt().and_then(|attempt| attempt.ended);
        ended.map_or(self.enqueued, |(at, _)| at)
    }

    /// Returns the number of leases granted so far.
    pub(in crate::machine) fn attempts(&self) -> u32 {
        self.execution
            .as_ref()
            .map_or(0, |execution| execution.attempt_count)
    }

    /// Returns the job as it was enqueued, without its payload.
    pub(in crate::machine) fn as_enqueued(&self) -> NewJob {
        let new_job = self.option(|new_job| Some(new_job.clone()));
        NewJob {
            payload_is_json: self.flags.has(JobFlags::JSON),
            priority: self.priority,
            ..new_job.unwrap_or_default()
        }
    }

    pub(in crate::machine) fn batch(&self) -> Option<(BatchId, u32)> {
        self.option(|options| options.batch)
    }

    pub(in crate::machine) fn joins(&self) -> Option<BatchId> {
        self.options.as_ref()?.joins
    }

    /// Returns the live leases.
    pub(in crate::machine) fn grants(&self) -> impl Iterator<Item = &Grant> {
        let execution = self.execution.as_deref();
        let both = execution.map_or([None; 2], |execution| {
            [execution.grant.as_ref(), execution.copy.as_deref()]
        });
        both.into_iter().flatten()
    }

    /// Returns a lease if it is live.
    pub(in crate::machine) fn grant(&self, lease: LeaseId) -> Option<&Grant> {
        self.grants().find(|grant| grant.lease == lease)
    }

    /// Whether a live lease was revoked because the job was cancelled, or because a concurrent attempt completed it.
    pub(in crate::machine) fn cancel_requested(&self) -> bool {
        self.grants()
            .any(|grant| grant.revoking == Some(RevokeCause::Cancelled))
    }

    /// Returns the execution state of a job that was leased.
    pub(in crate::machine) fn execution_mut(&mut self) -> &mut ExecutionState {
        let execution = self.execution.as_mut().map(Arc::make_mut);
        execution.expect("a leased job has an execution state")
    }

    /// Returns the result and the outputs of a completed job.
    pub(in crate::machine) fn completion(&self) -> Option<&CompletionRow> {
        self.execution.as_ref()?.outcome.as_deref()
    }

    /// Returns the most recent attempts, oldest first.
    pub(in crate::machine) fn stored_attempts(&self) -> &[AttemptRow] {
        match &self.execution {
            Some(execution) => execution.recent_attempts.as_slice(),
            None => &[],
        }
    }

    /// See [`ExecutionState::decisive`].
    pub(in crate::machine) fn decisive_attempt(&self) -> Option<&AttemptRow> {
        self.execution.as_ref()?.decisive()
    }

    /// Returns the attempt of a lease, unless it is too old to be stored.
    pub(in crate::machine) fn attempt(&self, lease: LeaseId) -> Option<&AttemptRow> {
        let mut attempts = self.stored_attempts().iter();
        attempts.rfind(|attempt| attempt.lease == lease)
    }

    /// Whether the job is ready, delayed or blocked.
    pub(in crate::machine) fn is_waiting(&self) -> bool {
        self.state.is_waiting()
    }

    /// Returns the size of the payload and texts, which counts towards the limits of the queue. All of them come from
    /// enqueuers and workers. Texts that the queue generates must not count, because they may differ between versions.
    #[inline]
    pub(in crate::machine) fn bytes(&self) -> u64 {
        let origin = self.links().and_then(|links| links.origin.as_ref());
        let execution = self
            .execution
            .as_ref()
            .map_or(0, |execution| execution.bytes());
        self.enqueued_bytes() + (origin.map_or(0, |origin| origin.error.len()) + execution) as u64
    }

    /// Returns the part of [`Job::bytes`] that is outside the row.
    #[inline]
    pub(in crate::machine) fn stored_bytes(&self) -> u64 {
        let values = self
            .execution
            .iter()
            .flat_map(|execution| execution.values());
        (self.payload.stored_len() + values.map(Value::stored_len).sum::<usize>()) as u64
    }

    /// Returns the approximate memory of the job in addition to its [`Job::bytes`], in bytes.
    pub(in crate::machine) fn overhead(&self) -> u64 {
        let options = self.option(|options| {
            let keys = self.keys().map_or(0, |keys| keys.overhead);
            let links = self.links().map_or(0, |_| LINKS_MEMORY);
            Some(
                options_overhead(options)
                    + keys
                    + links
                    + self.stage().map_or(0, StageLink::memory),
            )
        });
        let execution = self
            .execution
            .as_ref()
            .map_or(0, |execution| execution.overhead());
        let row = match self.state {
            _ if self.payload.is_inline() => JOB_MEMORY,
            State::Ready => READY_JOB_MEMORY,
            _ => TIMED_JOB_MEMORY,
        };
        (row + options.unwrap_or(0) + execution) as u64
    }
}

/// Returns the approximate memory of a job's options in addition to their texts, in bytes, except for those for sharing.
fn options_overhead(options: &NewJob) -> usize {
    // The 2 accounts for a deadline, which has entries in two indexes.
    let rules = options
        .rules
        .as_ref()
        .map_or(0, |rules| 2 + rules.depends_on.len());
    OPTIONS_MEMORY + PAIR_MEMORY * (options.labels.len() + options.inputs.len() + rules)
}

pub(in crate::machine) fn sharing_overhead(sharing: &Sharing) -> usize {
    SHARING_MEMORY + PAIR_MEMORY * sharing.requires.elements()
}

/// Returns the approximate memory of a job that is not enqueued yet, such as a join job, in bytes.
pub(in crate::machine) fn new_job_memory(job: &NewJob) -> u64 {
    let sharing = job.sharing.as_deref().map_or(0, sharing_overhead);
    (job.bytes() + options_overhead(job) + sharing) as u64
}

impl Batch {
    /// Returns the approximate memory of the batch in bytes, without its children.
    pub(in crate::machine) fn memory(&self) -> u64 {
        let join = self.join.as_ref().map_or(0, |join| new_job_memory(&join.1));
        (BATCH_MEMORY + self.key.as_ref().map_or(0, |key| key.len())) as u64 + join
    }

    /// Returns the number of children that the join job no longer waits for. A dead child counts only if it was skipped or
    /// `on_dead` is `Join`.
    pub(in crate::machine) fn final_children(&self) -> u64 {
        let dead = match self.on_dead {
            OnDead::Join => self.counts.dead,
            OnDead::Hold | OnDead::Cancel => self.skipped,
        };
        self.counts.completed + self.counts.cancelled + dead
    }

    /// Returns the number of children.
    pub(in crate::machine) fn children(&self) -> u64 {
        let c = &self.counts;
        c.unfinished() + c.completed + c.dead + c.cancelled
    }
}

/// Returns the counter of this state.
pub(in crate::machine) fn count_mut(counts: &mut Counts, state: State) -> &mut u64 {
    match state {
        State::Ready => &mut counts.ready,
        State::Delayed => &mut counts.delayed,
        State::Leased => &mut counts.leased,
        State::Completed => &mut counts.completed,
        State::Dead => &mut counts.dead,
        State::Cancelled => &mut counts.cancelled,
        State::Blocked => &mut counts.blocked,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_that_waits_is_small() {
        assert_eq!(size_of::<Job>(), 72);
    }
}
