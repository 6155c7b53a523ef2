//! The outcomes of the attempts of a worker in a queue, and its quarantine there.
//!
//! A failure alone does not show whether the job or the worker is at fault. It becomes a *strike* against the worker when another
//! worker completes the job, unless the failing worker has completed any job in the meantime. Enough strikes quarantine the
//! worker, which then receives no jobs of that queue. When the quarantine expires, the worker is on *probation*: it receives one
//! job at a time until it completes one.
//!
//! A worker with a long series of failures is *suspect* even before it has strikes. It receives no speculative copies. If it has
//! just failed a job, it leaves the retry to other workers.

use crate::machine::state::rows::{Job, QueueId};
use crate::machine::state::store::{Ctx, QueueStateMachine};
use crate::machine::types::{AttemptOutcome, JobId, Reply, WorkerQueue, WorkerState};
use quorate_core::error::Error;
use quorate_core::text::count;
use quorate_core::types::{LogTime, Name};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The approximate memory of a record, in addition to its texts.
const RECORD_MEMORY: usize = 256;

/// The record of a worker in one queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) struct WorkerRecord {
    pub(in crate::machine) state: WorkerState,
    pub(in crate::machine) since: LogTime,
    pub(in crate::machine) until: Option<LogTime>,
    cause: Option<Cause>,
    completed: u64,
    failed: u64,
    lost: u64,
    /// The number of attempts since `cleared` that failed, stalled (reported no progress) or were lost (their lease expired).
    /// `strikes` counts those that became strikes.
    streak: u32,
    strikes: u32,
    /// When the worker last completed a job or was released from quarantine.
    cleared: LogTime,
    /// The time until which the worker is suspect. It is set when `streak` reaches `failures` in the queue's quarantine
    /// settings, and again at each further failure.
    pub(in crate::machine) suspect_until: Option<LogTime>,
}

/// The reason for a quarantine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Cause {
    /// The job of the last strike.
    Strikes(JobId),
    /// The job that failed during the probation.
    Probation(JobId),
    /// The reason that an operator gave.
    Operator(Arc<str>),
}

impl WorkerRecord {
    pub(in crate::machine) fn new(now: LogTime) -> Self {
        Self {
            since: now,
            ..Self::default()
        }
    }

    /// Whether the worker is on probation or suspect.
    pub(super) fn is_restricted(&self) -> bool {
        self.state == WorkerState::Probation || self.suspect_until.is_some()
    }

    /// Returns its approximate memory in bytes.
    pub(in crate::machine) fn memory(&self) -> usize {
        match &self.cause {
            Some(Cause::Operator(reason)) => RECORD_MEMORY + reason.len(),
            _ => RECORD_MEMORY,
        }
    }

    /// Returns the record as queries show it. `running` is the number of the worker's live leases in the queue.
    pub(in crate::machine) fn view(&self, queue: Name, running: u32) -> WorkerQueue {
        WorkerQueue {
            queue,
            state: self.state,
            reason: self.reason(),
            since: self.since,
            until: self.until,
            running,
            completed: self.completed,
            failed: self.failed,
            lost: self.lost,
        }
    }

    /// Ends a quarantine that has expired.
    pub(super) fn start_probation(&mut self, now: LogTime) {
        (self.state, self.since, self.until) = (WorkerState::Probation, now, None);
    }

    fn quarantine(&mut self, now: LogTime, until: Option<LogTime>, cause: Cause) {
        (self.state, self.since) = (WorkerState::Quarantined, now);
        (self.until, self.cause) = (until, Some(cause));
    }

    /// Ends a quarantine, a probation or a suspicion.
    fn release(&mut self, now: LogTime) {
        (self.state, self.since, self.until, self.cause) = (WorkerState::Active, now, None, None);
        self.clear(now);
    }

    fn clear(&mut self, now: LogTime) {
        (self.streak, self.strikes, self.cleared) = (0, 0, now);
        self.suspect_until = None;
    }

    /// Returns the reason for the quarantine or the probation.
    pub(in crate::machine) fn reason(&self) -> String {
        match &self.cause {
            None => String::new(),
            Some(Cause::Strikes(job)) => format!(
                "other workers completed {} that it had failed, the last of which is {job}",
                count(self.strikes, "job")
            ),
            Some(Cause::Probation(job)) => format!("it failed {job} during its probation"),
            Some(Cause::Operator(reason)) if reason.is_empty() => {
                "an operator quarantined it".to_owned()
            }
            Some(Cause::Operator(reason)) => format!("an operator quarantined it: {reason}"),
        }
    }
}

/// Whether an outcome can count against the worker.
pub(in crate::machine) fn is_fault(outcome: AttemptOutcome) -> bool {
    use AttemptOutcome::{Failed, Lost, Stalled};
    matches!(outcome, Failed | Stalled | Lost)
}

impl QueueStateMachine {
    /// Adds the outcome of an attempt that has just ended to the record of its worker. A completion also gives strikes to the
    /// workers in `faults`, which have failed this job before, each with the time of its last failure.
    pub(super) fn update_worker_record(
        &mut self,
        now: LogTime,
        (queue, id): (QueueId, JobId),
        (name, outcome): (&Arc<str>, AttemptOutcome),
        faults: BTreeMap<Arc<str>, LogTime>,
    ) {
        let rule = self.queue(queue).settings.quarantine;
        let until = rule.map(|rule| now.saturating_add_ms(rule.duration_ms));
        let Some(record) = self.record_mut(name, queue) else {
            return;
        };
        let is_on_probation = record.state == WorkerState::Probation;
        match outcome {
            AttemptOutcome::Completed => record.completed += 1,
            AttemptOutcome::Failed | AttemptOutcome::Stalled => record.failed += 1,
            AttemptOutcome::Lost => record.lost += 1,
            _ => return,
        }
        if is_fault(outcome) {
            record.streak = record.streak.saturating_add(1);
            if rule.is_some_and(|rule| record.streak >= rule.failures) {
                self.change_record(name, queue, now, |record| record.suspect_until = until);
            }
            if is_on_probation && rule.is_some() {
                let cause = Cause::Probation(id);
                self.change_record(name, queue, now, |it| it.quarantine(now, until, cause));
            }
            return;
        }
        if is_on_probation
            || (record.state == WorkerState::Active && record.suspect_until.is_some())
        {
            self.change_record(name, queue, now, |it| it.release(now));
        } else if record.state == WorkerState::Active {
            record.clear(now);
        }
        for (other, failed) in faults.into_iter().filter(|(other, _)| other != name) {
            if let (Some(rule), Some(record)) = (rule, self.record_mut(&other, queue))
                && record.state == WorkerState::Active
                && failed > record.cleared
            {
                record.strikes += 1;
                if record.strikes >= rule.failures {
                    let cause = Cause::Strikes(id);
                    self.change_record(&other, queue, now, |it| it.quarantine(now, until, cause));
                }
            }
        }
    }

    /// Returns the workers that have failed a job, each with the time of its last failure. The result is empty unless the queue
    /// has quarantine settings.
    pub(super) fn faults(&self, job: &Job) -> BTreeMap<Arc<str>, LogTime> {
        if self.queue(job.queue).settings.quarantine.is_none() {
            return BTreeMap::new();
        }
        let faults = job.stored_attempts().iter().filter_map(|attempt| {
            let (at, outcome) = attempt.ended?;
            is_fault(outcome).then(|| (attempt.worker.clone(), at))
        });
        faults.collect()
    }

    /// Returns a worker's record. The caller must not change its memory size, `is_restricted`, or the worker's next timeout
    /// (`Worker::alarm`). Such changes need `change_record`.
    fn record_mut(&mut self, name: &Arc<str>, queue: QueueId) -> Option<&mut WorkerRecord> {
        self.workers.get_mut(name)?.queues.get_mut(&queue)
    }

    fn change_record(
        &mut self,
        name: &Arc<str>,
        queue: QueueId,
        now: LogTime,
        edit: impl FnOnce(&mut WorkerRecord),
    ) {
        self.change_worker(name, now, |row| edit(row.queues.entry(queue).or_default()));
    }

    /// Quarantines a worker with this reason, or releases it if `reason` is `None`.
    pub(in crate::machine) fn quarantine(
        &mut self,
        ctx: &mut Ctx<'_>,
        queue: &Name,
        name: &Arc<str>,
        reason: Option<Arc<str>>,
    ) -> Result<Reply, Error> {
        let queue = self.queue_id(queue)?;
        self.worker(name)?;
        self.change_record(name, queue, ctx.time, |record| match reason {
            Some(reason) => record.quarantine(ctx.time, None, Cause::Operator(reason)),
            None => record.release(ctx.time),
        });
        self.emit_ready(ctx, queue);
        Ok(Reply::Done)
    }
}
