//! Records what the applications see, and checks it against the promises.

use crate::Violation;
use quorate_work_queue::JobId;
use quorate_work_queue::machine::{JobView, State};
use std::collections::{BTreeMap, BTreeSet};

/// The thing for which a lease is exclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    Election,
    Job(JobId),
}

/// A lease on which a handler, a guard or the application of a sidecar acts.
pub(super) struct Belief {
    pub(super) process: usize,
    pub(super) holder: u64,
    pub(super) subject: Subject,
    pub(super) token: u64,
    pub(super) is_valid: Box<dyn Fn() -> bool + Send>,
}

#[derive(Default)]
pub(super) struct Ledger {
    pub(super) beliefs: BTreeMap<u64, Belief>,
    /// The holder of each lease that has been valid.
    holders: BTreeMap<Subject, BTreeMap<u64, u64>>,
    /// The processes that have held a valid lease since the end of the faults.
    pub(super) held_in_calm: BTreeSet<usize>,
    /// The job of each payload. A producer enqueues each payload once.
    pub(super) jobs: BTreeMap<u64, JobId>,
    /// The jobs whose cancellation was requested.
    pub(super) cancelled: BTreeSet<JobId>,
    /// The token of each acknowledged completion, which is also the result of the job.
    completions: BTreeMap<JobId, u64>,
    pub(super) is_audited: bool,
    pub(super) violation: Option<Violation>,
}

fn require(
    holds: bool,
    promise: &'static str,
    what: impl FnOnce() -> String,
) -> Result<(), Violation> {
    match holds {
        true => Ok(()),
        false => Err(Violation {
            promise,
            what: what(),
        }),
    }
}

impl Ledger {
    /// Checks that no valid lease of a process has a successor. This also finds a successor that has already ended.
    pub(super) fn check_beliefs(&mut self, process: usize, is_calm: bool) -> Result<(), Violation> {
        let own = self.beliefs.values().filter(|it| it.process == process);
        for &Belief {
            holder,
            subject,
            token,
            ..
        } in own.filter(|it| (it.is_valid)())
        {
            let holders = self.holders.entry(subject).or_default();
            require(
                *holders.entry(token).or_insert(holder) == holder,
                "P3",
                || {
                    format!(
                        "process {process} acts on {subject:?} with the token {token} of another holder"
                    )
                },
            )?;
            let latest = holders
                .last_key_value()
                .map_or(token, |(latest, _)| *latest);
            require(latest == token, "P4", || {
                format!(
                    "process {process} acts on {subject:?} with token {token}, after another holder did with {latest}"
                )
            })?;
            if is_calm {
                self.held_in_calm.insert(process);
            }
        }
        Ok(())
    }

    /// Returns the holder that has acted with a token.
    pub(super) fn holder(&self, subject: Subject, token: u64) -> Option<u64> {
        self.holders.get(&subject)?.get(&token).copied()
    }

    /// Records a job that a producer or a worker has seen.
    pub(super) fn job(&mut self, payload: u64, job: JobId) -> Result<(), Violation> {
        self.is_audited &= self.jobs.contains_key(&payload);
        let known = *self.jobs.entry(payload).or_insert(job);
        require(known == job, "P14", || {
            format!("one enqueue has added {known} and {job}")
        })
    }

    pub(super) fn completed(&mut self, job: JobId, token: u64) -> Result<(), Violation> {
        self.is_audited = false;
        let known = *self.completions.entry(job).or_insert(token);
        require(known == token, "P6", || {
            format!("{job} was completed with the tokens {known} and {token}")
        })
    }

    /// Checks a job that has ended.
    pub(super) fn audit(&self, job: &JobView) -> Result<(), Violation> {
        let result = job
            .result
            .as_deref()
            .and_then(|it| serde_json::from_slice(it).ok());
        let completion = self.completions.get(&job.id).copied();
        let is_right = match job.state {
            State::Completed => {
                result.is_some() && completion.is_none_or(|token| result == Some(token))
            }
            State::Cancelled => self.cancelled.contains(&job.id) && completion.is_none(),
            _ => false,
        };
        require(is_right, "P5", || {
            format!(
                "{} is {:?} with the result {result:?}; the acknowledged one is {completion:?}",
                job.id, job.state
            )
        })
    }

    pub(super) fn summary(&self) -> Vec<(&'static str, u64)> {
        let leases: usize = self.holders.values().map(BTreeMap::len).sum();
        let counts = [
            ("jobs", self.jobs.len()),
            ("completions", self.completions.len()),
            ("leases", leases),
        ];
        Vec::from(counts.map(|(what, count)| (what, count as u64)))
    }
}
