//! Records what the simulated clients saw, and checks the promises of the queue.
//!
//! The ledger does not depend on the state machine. It records requests, responses, and when each worker considered its
//! lease valid, in true time. It reports which promise of docs/promises.md was broken.

use super::contents::Contents;
use super::workload::Record;
use quorate_core::types::{LogTime, Name};
use quorate_harness::Rng;
use quorate_work_queue::machine::{BatchId, JobId, LeaseId, RunId, State};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// True time in nanoseconds since the start of the run.
pub(crate) type SimTime = u64;

/// The limit on reported violations. A few examples are sufficient, and the report remains readable.
const EXAMPLES_MAX: usize = 20;

/// A broken promise.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Violation {
    /// The name of the promise in docs/promises.md.
    pub promise: &'static str,
    /// Description of the violation.
    pub what: String,
}

/// A period of true time in which a worker considered its lease valid.
#[derive(Clone, Copy, Debug)]
struct Belief {
    lease: LeaseId,
    from: SimTime,
    until: SimTime,
}

#[derive(Debug, Default)]
struct JobRecord {
    queue: Option<Name>,
    acked: bool,
    beliefs: Vec<Belief>,
    grants: Vec<LeaseId>,
    completions_sent: BTreeMap<LeaseId, Vec<u8>>,
    completion_acked: Option<(SimTime, LeaseId)>,
    failures_acked: u32,
    /// The acknowledged checkpoints: the lease and the number.
    checkpoints: BTreeSet<(LeaseId, u64)>,
}

#[derive(Debug, Default)]
struct BatchRecord {
    expected: Option<u32>,
    children: BTreeSet<JobId>,
    joins: BTreeSet<JobId>,
}

/// A job in its final state, according to the cluster.
#[derive(Clone, Debug)]
pub(crate) struct FinalJob {
    pub(crate) id: JobId,
    pub(crate) state: State,
    /// The recorded result.
    pub(crate) result: Option<Vec<u8>>,
}

/// The record of one run.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    jobs: BTreeMap<JobId, JobRecord>,
    unique: BTreeMap<u64, JobId>,
    batches: BTreeMap<BatchId, BatchRecord>,
    tokens: BTreeMap<LeaseId, JobId>,
    /// The acknowledged jobs of the planner whose deadline had passed before their enqueue.
    pub(crate) overdue: Vec<JobId>,
    /// The quarantines that the tenant has seen: the worker, the beginning and the end.
    pub(crate) quarantines: BTreeSet<(Arc<str>, LogTime, LogTime)>,
    /// The jobs of the tenant whose cancellation was acknowledged.
    pub(crate) cancelled: BTreeSet<JobId>,
    /// Number of attempts that were copies.
    pub(crate) copies: u64,
    /// Number of attempts that reached their time limit.
    pub(crate) timeouts: u64,
    /// Number of acknowledged deletions of a queue.
    pub(crate) deletions: u64,
    /// The acknowledged runs of the pipeline, by their keys.
    pub(crate) runs: BTreeMap<u64, RunId>,
    /// The bytes that the clients have sent and received.
    pub(crate) contents: Contents,
    violations: BTreeSet<Violation>,
    /// The promises that are checked, unless all are.
    only: Option<&'static [&'static str]>,
    /// Number of acknowledged enqueue requests.
    enqueued: u64,
    /// Number of grants that reached a worker.
    granted: u64,
    /// Number of acknowledged completions.
    completed: u64,
}

impl Record for Ledger {
    fn report_violation(&mut self, promise: &'static str, what: String) {
        if self.violations.len() < EXAMPLES_MAX
            && self.only.is_none_or(|only| only.contains(&promise))
        {
            self.violations.insert(Violation { promise, what });
        }
    }

    fn check_only(&mut self, promises: &'static [&'static str]) {
        self.only = Some(promises);
    }

    fn violations(&self) -> Vec<Violation> {
        let wrong = self
            .contents
            .wrong
            .iter()
            .take(EXAMPLES_MAX)
            .map(|what| Violation {
                promise: "P1",
                what: what.clone(),
            });
        self.violations.iter().cloned().chain(wrong).collect()
    }

    fn summary(&self) -> Vec<(&'static str, u64)> {
        vec![
            ("quarantines", self.quarantines.len() as u64),
            ("copies", self.copies),
            ("timeouts", self.timeouts),
            ("deletions", self.deletions),
            ("runs", self.runs.len() as u64),
            ("enqueued", self.enqueued),
            ("granted", self.granted),
            ("completed", self.completed),
        ]
    }
}

impl Ledger {
    /// Records an acknowledged enqueue request. `number` identifies the job at its client.
    pub(crate) fn enqueue_acked(&mut self, number: u64, queue: &Name, job: JobId) {
        self.enqueued += 1;
        if let Some(first) = self.unique.insert(number, job)
            && first != job
        {
            self.report_violation(
                "P14",
                format!("a retry of enqueue request {number} with its key created {job} in addition to {first}"),
            );
        }
        let record = self.jobs.entry(job).or_default();
        record.acked = true;
        record.queue = Some(queue.clone());
    }

    /// Records an acknowledged child of a batch.
    pub(crate) fn child_acked(&mut self, batch: BatchId, job: JobId) {
        self.batches.entry(batch).or_default().children.insert(job);
    }

    /// Records an acknowledged seal.
    pub(crate) fn seal_acked(&mut self, batch: BatchId, expected: u32) {
        self.batches.entry(batch).or_default().expected = Some(expected);
    }

    /// Records a grant that reached a worker.
    pub(crate) fn granted(
        &mut self,
        at: SimTime,
        job: JobId,
        lease: LeaseId,
        joins: Option<BatchId>,
    ) {
        self.granted += 1;
        if let Some(other) = self.tokens.insert(lease, job)
            && other != job
        {
            self.report_violation(
                "P3",
                format!("token {lease} was granted for {job} and for {other}"),
            );
        }
        let record = self.jobs.entry(job).or_default();
        let after = record.completion_acked;
        let last = record.grants.last().copied();
        if last != Some(lease) {
            record.grants.push(lease);
        }
        if let Some((acked, by)) = after
            && lease > by
            && acked < at
        {
            self.report_violation(
                "P5",
                format!(
                    "{job} was granted as {lease} after its completion under {by} was acknowledged"
                ),
            );
        }
        if let Some(batch) = joins {
            let batch_record = self.batches.entry(batch).or_default();
            batch_record.joins.insert(job);
            if batch_record.joins.len() > 1 {
                self.report_violation(
                    "P8",
                    format!(
                        "the join of {batch} was fired as {:?}",
                        self.batches[&batch].joins
                    ),
                );
            }
            let unfinished: Vec<JobId> = self.batches[&batch]
                .children
                .iter()
                .copied()
                .filter(|child| {
                    self.jobs
                        .get(child)
                        .is_none_or(|record| record.completions_sent.is_empty())
                })
                .collect();
            if !unfinished.is_empty() {
                self.report_violation(
                    "P8",
                    format!("the join of {batch} runs although {unfinished:?} was never completed"),
                );
            }
        }
    }

    /// Returns the content of a checkpoint. Later ones are greater.
    pub(crate) fn checkpoint_data(lease: LeaseId, number: u64) -> Vec<u8> {
        [lease.0, number].map(u64::to_be_bytes).concat()
    }

    /// Records an acknowledged checkpoint, which the next attempts must receive.
    pub(crate) fn checkpoint_acked(&mut self, job: JobId, lease: LeaseId, number: u64) {
        let record = self.jobs.entry(job).or_default();
        record.checkpoints.insert((lease, number));
    }

    /// Checks the checkpoint that a worker received with a lease.
    pub(crate) fn resumed(&mut self, job: JobId, lease: LeaseId, found: Option<&[u8]>) {
        let record = self.jobs.entry(job).or_default();
        let expected = record.checkpoints.range(..(lease, 0)).next_back();
        let expected = expected.map(|(lease, number)| Self::checkpoint_data(*lease, *number));
        if found < expected.as_deref() {
            let what = format!("{job} was granted with checkpoint {found:?}, not {expected:?}");
            self.report_violation("P5", what);
        }
    }

    /// Records that a worker considered its lease valid from `from` to `until`.
    pub(crate) fn record_belief(
        &mut self,
        job: JobId,
        lease: LeaseId,
        from: SimTime,
        until: SimTime,
    ) {
        if from < until {
            self.jobs
                .entry(job)
                .or_default()
                .beliefs
                .push(Belief { lease, from, until });
        }
    }

    /// Records that a worker sent a completion.
    pub(crate) fn completion_sent(&mut self, job: JobId, lease: LeaseId, result: &[u8]) {
        self.jobs
            .entry(job)
            .or_default()
            .completions_sent
            .insert(lease, result.to_vec());
    }

    /// Records an acknowledged completion.
    pub(crate) fn completion_acked(&mut self, at: SimTime, job: JobId, lease: LeaseId) {
        let record = self.jobs.entry(job).or_default();
        match record.completion_acked {
            None => {
                record.completion_acked = Some((at, lease));
                self.completed += 1;
            }
            Some((_, first)) if first != lease => {
                let what = format!("{job} was completed under {first} and under {lease}");
                self.report_violation("P6", what);
            }
            Some(_) => {}
        }
    }

    /// Records an acknowledged failure of a job that may fail at most `most` times.
    pub(crate) fn failure_acked(&mut self, job: JobId, most: u32) {
        let record = self.jobs.entry(job).or_default();
        record.failures_acked += 1;
        let failures = record.failures_acked;
        // Other jobs use the default of the queue, which is five.
        if failures > most.max(5) {
            self.report_violation("bounded attempts", format!("{job} failed {failures} times"));
        }
    }

    /// Returns an acknowledged job for a reader. It is usually one of the newest, whose state is about to change.
    pub(crate) fn some_job(&self, rng: &mut Rng) -> Option<JobId> {
        let known = self.jobs.iter().rev().filter(|(_, record)| record.acked);
        let newest = if rng.chance(300) {
            self.unique.len()
        } else {
            self.unique.len().min(8)
        };
        let back = usize::try_from(rng.below(newest as u64)).unwrap_or(0);
        known.map(|(id, _)| *id).nth(back)
    }

    /// Checks a read that was sent at `sent`. `state` is `None` if the job was not found.
    pub(crate) fn read(&mut self, sent: SimTime, job: JobId, state: Option<State>) {
        let Some(record) = self.jobs.get(&job) else {
            return;
        };
        if record.acked && state.is_none() {
            self.report_violation(
                "P2",
                format!("a read sent after the enqueue of {job} was acknowledged does not see it"),
            );
            return;
        }
        if let Some((acked, _)) = record.completion_acked
            && acked < sent
            && state != Some(State::Completed)
        {
            self.report_violation(
                "P2",
                format!(
                    "a read sent after the completion of {job} was acknowledged sees {state:?}"
                ),
            );
        }
    }

    /// Makes the checks that need the complete record. `jobs` is the final state of the cluster.
    pub(crate) fn settle(&mut self, jobs: &[FinalJob], joined: &BTreeMap<BatchId, bool>) {
        let found: BTreeMap<JobId, &FinalJob> = jobs.iter().map(|job| (job.id, job)).collect();
        let records: Vec<JobId> = self.jobs.keys().copied().collect();
        for id in records {
            self.check_beliefs(id);
            let Some(record) = self.jobs.get(&id) else {
                continue;
            };
            let (acked, completion) = (record.acked, record.completion_acked);
            let sent =
                completion.and_then(|(_, lease)| record.completions_sent.get(&lease).cloned());
            let Some(job) = found.get(&id) else {
                if acked {
                    self.report_violation(
                        "P1",
                        format!("{id} was acknowledged but no longer exists"),
                    );
                }
                continue;
            };
            if acked && !matches!(job.state, State::Completed | State::Dead | State::Cancelled) {
                self.report_violation(
                    "P11",
                    format!("{id} is still {:?} after all faults ended", job.state),
                );
            }
            if completion.is_some() {
                if job.state != State::Completed {
                    self.report_violation(
                        "P5",
                        format!("{id} was acknowledged as completed and is {:?}", job.state),
                    );
                } else if job.result != sent {
                    self.report_violation(
                        "P6",
                        format!(
                            "{id} was acknowledged with {sent:?} and has {:?}",
                            job.result
                        ),
                    );
                }
            }
        }
        let sealed: Vec<BatchId> = self
            .batches
            .iter()
            .filter(|(_, batch)| batch.expected.is_some())
            .map(|(id, _)| *id)
            .collect();
        for batch in sealed {
            // A missing batch was complete, and its retention has ended. The job that joined it must have run.
            let seen = self
                .batches
                .get(&batch)
                .is_some_and(|record| !record.joins.is_empty());
            match joined.get(&batch) {
                Some(true) => {}
                None if seen => {}
                _ => self.report_violation(
                    "P8",
                    format!("{batch} is sealed, but it is not complete at the end of the run"),
                ),
            }
        }
    }

    fn check_beliefs(&mut self, job: JobId) {
        let record = self.jobs.entry(job).or_default();
        let mut beliefs = std::mem::take(&mut record.beliefs);
        beliefs.sort_by_key(|belief| (belief.from, belief.until));
        let mut longest: Option<Belief> = None;
        let mut overlaps = Vec::new();
        for belief in beliefs {
            if let Some(before) = longest
                && before.lease != belief.lease
                && belief.from < before.until
            {
                overlaps.push(format!(
                    "workers considered two leases of {job} valid at the same time: {} until {} ms, and {} from {} ms",
                    before.lease,
                    before.until / 1_000_000,
                    belief.lease,
                    belief.from / 1_000_000
                ));
            }
            if longest.is_none_or(|before| belief.until > before.until) {
                longest = Some(belief);
            }
        }
        for overlap in overlaps {
            self.report_violation("P4", overlap);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn final_job(id: u64, state: State, result: Option<&[u8]>) -> FinalJob {
        FinalJob {
            id: JobId(id),
            state,
            result: result.map(<[u8]>::to_vec),
        }
    }

    fn broken(ledger: &Ledger) -> Vec<&'static str> {
        ledger
            .violations()
            .iter()
            .map(|violation| violation.promise)
            .collect()
    }

    /// Proves that the checks can fail: each broken promise is reported.
    #[test]
    fn each_broken_promise_is_named() {
        let queue = Name::new("q").unwrap();
        let mut lost = Ledger::default();
        lost.enqueue_acked(1, &queue, JobId(1));
        lost.settle(&[], &BTreeMap::new());
        assert_eq!(broken(&lost), ["P1"]);

        let mut twice = Ledger::default();
        twice.completion_sent(JobId(1), LeaseId(1), b"a");
        twice.completion_acked(1, JobId(1), LeaseId(1));
        twice.completion_acked(2, JobId(1), LeaseId(2));
        assert_eq!(broken(&twice), ["P6"]);

        let mut other = Ledger::default();
        other.completion_sent(JobId(1), LeaseId(1), b"a");
        other.completion_acked(1, JobId(1), LeaseId(1));
        other.settle(
            &[final_job(1, State::Completed, Some(b"b"))],
            &BTreeMap::new(),
        );
        assert_eq!(broken(&other), ["P6"]);

        let mut overlap = Ledger::default();
        overlap.record_belief(JobId(1), LeaseId(1), 0, 10);
        overlap.record_belief(JobId(1), LeaseId(2), 9, 12);
        overlap.settle(&[final_job(1, State::Completed, None)], &BTreeMap::new());
        assert_eq!(broken(&overlap), ["P4"]);

        let mut again = Ledger::default();
        again.completion_acked(5, JobId(1), LeaseId(1));
        again.granted(6, JobId(1), LeaseId(2), None);
        assert_eq!(broken(&again), ["P5"]);

        let mut joins = Ledger::default();
        joins.granted(6, JobId(1), LeaseId(2), Some(BatchId(1)));
        joins.granted(6, JobId(2), LeaseId(3), Some(BatchId(1)));
        assert_eq!(broken(&joins), ["P8"]);

        let mut doubled = Ledger::default();
        doubled.enqueue_acked(1, &queue, JobId(1));
        doubled.enqueue_acked(1, &queue, JobId(2));
        assert_eq!(broken(&doubled), ["P14"]);
    }
}
