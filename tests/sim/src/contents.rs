//! Checks that each payload, result, checkpoint, log tail and item in a response has the bytes that a client has sent.

use bytes::Bytes;
use quorate_work_queue::machine::{
    Answer, AttemptOutcome, Command, Item, JobId, JobView, LeaseId, Reply, Settlement,
};
use std::collections::{BTreeMap, BTreeSet};

/// The payload that the queue gives to the jobs that combine items.
const COMBINING: &[u8] = b"null";

/// The data that a worker sends about a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Result,
    Checkpoint,
    LogTail(LeaseId),
}

/// The bytes in the requests of a run.
#[derive(Debug, Default)]
pub(crate) struct Contents {
    /// All that can become the payload of a job or an item. A job can be delivered before its producer knows its ID.
    payloads: BTreeSet<Bytes>,
    /// The payload of each job, from its producer or from its first delivery.
    of_jobs: BTreeMap<JobId, Bytes>,
    leases: BTreeMap<LeaseId, JobId>,
    of_workers: BTreeSet<(JobId, Kind, Bytes)>,
    /// The descriptions of the values that differed.
    pub(crate) wrong: BTreeSet<String>,
}

impl Contents {
    /// Records the bytes of a command.
    pub(crate) fn sent(&mut self, command: &Command) {
        let of_item = |item: &Item| item.payload.clone();
        let payloads = &mut self.payloads;
        match command {
            Command::Enqueue { jobs, .. } => {
                payloads.extend(jobs.iter().map(|job| job.payload.clone()));
            }
            Command::CreateBatch { join, .. } => {
                payloads.extend(join.iter().map(|(_, job)| job.payload.clone()));
            }
            Command::PutSchedule { schedule, .. } => {
                payloads.extend([schedule.job.payload.clone()]);
            }
            Command::StartRun { run, .. } => payloads.extend(run.items.iter().map(of_item)),
            Command::FeedRun { items, .. } | Command::Emit { items, .. } => {
                payloads.extend(items.iter().map(of_item));
            }
            Command::Checkpoint { lease, data, .. } => {
                self.worker_sent(*lease, Kind::Checkpoint, data);
            }
            Command::Settle { settle, .. } => {
                for it in settle {
                    self.settlement_sent(it.lease, &it.settlement);
                }
            }
            _ => {}
        }
    }

    fn settlement_sent(&mut self, lease: LeaseId, settlement: &Settlement) {
        if let Settlement::Complete(done) = settlement {
            // In a pipeline, the result is the next item.
            self.payloads.insert(done.result.clone());
            self.worker_sent(lease, Kind::Result, &done.result);
        } else if let Settlement::Fail(failure) = settlement {
            self.worker_sent(lease, Kind::LogTail(lease), failure.log_tail.as_bytes());
        }
    }

    fn worker_sent(&mut self, lease: LeaseId, kind: Kind, bytes: &[u8]) {
        let entry = |job: &JobId| (*job, kind, Bytes::copy_from_slice(bytes));
        self.of_workers.extend(self.leases.get(&lease).map(entry));
    }

    /// Checks the bytes of a reply.
    pub(crate) fn replied(&mut self, reply: &Reply) {
        let Reply::Settled { leased, .. } = reply else {
            return;
        };
        for lease in leased.iter().flat_map(|(_, leases)| leases) {
            self.leases.insert(lease.id, lease.job);
            self.payload(lease.job, &lease.payload);
            self.check(lease.job, Kind::Checkpoint, lease.checkpoint.as_deref());
        }
    }

    /// Checks the bytes of an answer.
    pub(crate) fn answered(&mut self, answer: &Answer) {
        match answer {
            Answer::Job(job) => self.job(job),
            Answer::Jobs(jobs, _) => jobs.iter().for_each(|job| self.job(job)),
            Answer::BatchResults(children, _) => {
                for child in children {
                    self.check(child.job, Kind::Result, child.result.as_deref());
                }
            }
            Answer::Items(items, _) => {
                let payloads = items.iter().map(|view| &view.item.payload);
                let unknown = payloads.filter(|payload| !self.payloads.contains(*payload));
                self.wrong
                    .extend(unknown.map(|it| format!("no client has sent the item {it:?}")));
            }
            _ => {}
        }
    }

    /// Checks the bytes of a job.
    pub(crate) fn job(&mut self, view: &JobView) {
        self.payload(view.id, &view.job.payload);
        self.check(view.id, Kind::Result, view.result.as_deref());
        for attempt in &view.attempts {
            // An attempt fails at its time limit even if its worker reports no failure.
            let has_failed =
                attempt.outcome == Some(AttemptOutcome::Failed) && &*attempt.error != "timeout";
            let tail = Some(attempt.log_tail.as_bytes()).filter(|it| has_failed || !it.is_empty());
            self.check(view.id, Kind::LogTail(attempt.lease), tail);
        }
    }

    /// Checks a payload that a job had in an acknowledged request or in a response.
    pub(crate) fn payload(&mut self, job: JobId, payload: &Bytes) {
        let first = self.of_jobs.entry(job).or_insert_with(|| payload.clone());
        if first != payload {
            let what = format!("{job} has the payloads {first:?} and {payload:?}");
            self.wrong.insert(what);
        } else if !self.payloads.contains(payload) && payload != COMBINING {
            let what = format!("no client has sent the payload {payload:?} of {job}");
            self.wrong.insert(what);
        }
    }

    fn check(&mut self, job: JobId, kind: Kind, bytes: Option<&[u8]>) {
        if let Some(bytes) = bytes.map(Bytes::copy_from_slice)
            && !self.of_workers.contains(&(job, kind, bytes.clone()))
        {
            let what = format!("no worker has sent {bytes:?} as the {kind:?} of {job}");
            self.wrong.insert(what);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_another_job_or_kind_are_reported() {
        let (one, other) = (Bytes::from("one"), Bytes::from("other"));
        let mut contents = Contents::default();
        contents.payloads.extend([one.clone(), other.clone()]);
        contents.leases.insert(LeaseId(1), JobId(1));
        contents.worker_sent(LeaseId(1), Kind::Result, &one);
        contents.payload(JobId(1), &one);
        contents.check(JobId(1), Kind::Result, Some(&one));
        assert_eq!(contents.wrong.len(), 0);

        contents.payload(JobId(1), &other);
        contents.payload(JobId(2), &Bytes::from("unknown"));
        contents.check(JobId(1), Kind::Result, Some(&other));
        contents.check(JobId(1), Kind::Checkpoint, Some(&one));
        contents.check(JobId(2), Kind::Result, Some(&one));
        assert_eq!(contents.wrong.len(), 5);
    }
}
