//! `ShortenHistories`: removes the attempts of jobs because memory runs low (P11).
//!
//! A job with five failed attempts needs about seventeen times the memory of a waiting one. A *shortened* job keeps its counts, its
//! checkpoint, its result and a [`Summary`] of its last attempt. The jobs of an outage are alike in all of these, so they share one
//! execution state, and need no more memory than before their first attempt.
//!
//! The leader chooses the jobs and the error that each keeps. Only the effect of its command is replicated behavior.

use crate::machine::queries::cause;
use crate::machine::state::execution::{EXECUTION_MEMORY, ExecutionState};
use crate::machine::state::rows::Job;
use crate::machine::state::store::{Ctx, QueueStateMachine};
use crate::machine::types::{AttemptOutcome, Command, LeaseId, Reply, State};
use quorate_core::types::LogTime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of jobs in one command, which takes a few milliseconds.
const JOBS_MAX: usize = 2_000;

/// The size of the errors after which a command names no further job. Each may have to be reduced to its cause.
const ERROR_BYTES_MAX: usize = 512 << 10;

/// The approximate memory of an entry of [`Summaries`], in addition to its text or state.
const ENTRY_MEMORY: usize = 192;

/// Replaces the error of a job if there is no room even for its cause.
const ERROR_REMOVED: &str = "the error was removed, because memory was low";

/// What remains of the removed attempts of a job.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::machine) struct Summary {
    /// The last error that a worker has reported. It may be reduced to its cause.
    pub(in crate::machine) error: Arc<str>,
    /// The outcome of the attempt that has determined the state of the job.
    pub(in crate::machine) outcome: AttemptOutcome,
    /// Whether its worker has reported that no attempt can succeed.
    pub(in crate::machine) is_permanent: bool,
}

/// All that can differ between shared execution states: the summary, the counts, and whether the job is completed.
type StateKey = (Arc<Summary>, [u32; 5], bool);

impl ExecutionState {
    /// Whether the state can be shared once it has no attempts.
    pub(in crate::machine) fn has_no_own_data(&self) -> bool {
        self.checkpoint.is_none() && self.outcome.as_ref().is_none_or(|done| done.is_empty())
    }

    /// Whether the state is shared with all equal ones.
    pub(in crate::machine) fn is_shared(&self) -> bool {
        self.summary.is_some() && self.recent_attempts.is_empty() && self.has_no_own_data()
    }

    fn key(&self, summary: Arc<Summary>) -> StateKey {
        let counts = [
            self.attempt_count,
            self.failures,
            self.losses,
            self.releases,
            self.copy_attempt,
        ];
        (summary, counts, self.outcome.is_some())
    }
}

/// The summaries and the shared execution states of all jobs, each with the number of its jobs. A restore rebuilds them.
#[derive(Debug, Default)]
pub(in crate::machine) struct Summaries {
    summaries: BTreeMap<Arc<Summary>, u64>,
    states: BTreeMap<StateKey, (Arc<ExecutionState>, u64)>,
    /// Their approximate memory in bytes.
    pub(in crate::machine) memory: u64,
}

impl Summaries {
    /// Counts a job that is stored, and makes it use the shared allocations.
    pub(in crate::machine) fn add(&mut self, job: &mut Job) {
        let Some(execution) = &mut job.execution else {
            return;
        };
        let Some(own) = execution.summary.clone() else {
            return;
        };
        let entry = self.summaries.entry(own.clone());
        let summary = entry.key().clone();
        let jobs = entry.or_default();
        if *jobs == 0 {
            self.memory += (ENTRY_MEMORY + summary.error.len()) as u64;
        }
        *jobs += 1;
        if !Arc::ptr_eq(&own, &summary) {
            Arc::make_mut(execution).summary = Some(summary.clone());
        }
        if execution.is_shared() {
            let entry = self.states.entry(execution.key(summary));
            let (shared, jobs) = entry.or_insert_with(|| (execution.clone(), 0));
            if *jobs == 0 {
                self.memory += (ENTRY_MEMORY + EXECUTION_MEMORY) as u64;
            }
            *jobs += 1;
            *execution = shared.clone();
        }
    }

    /// Stops counting a job that is about to change, or that is removed.
    pub(in crate::machine) fn remove(&mut self, job: &Job) {
        let Some(execution) = &job.execution else {
            return;
        };
        let Some(summary) = &execution.summary else {
            return;
        };
        if execution.is_shared() {
            let key = execution.key(summary.clone());
            let (_, jobs) = self.states.get_mut(&key).expect("the job was added");
            *jobs -= 1;
            if *jobs == 0 {
                self.states.remove(&key);
                self.memory -= (ENTRY_MEMORY + EXECUTION_MEMORY) as u64;
            }
        }
        let jobs = self.summaries.get_mut(summary).expect("the job was added");
        *jobs -= 1;
        if *jobs == 0 {
            self.summaries.remove(summary);
            self.memory -= (ENTRY_MEMORY + summary.error.len()) as u64;
        }
    }

    /// Whether a summary has this error.
    fn knows(&self, error: &Arc<str>) -> bool {
        let lowest = Summary {
            error: error.clone(),
            outcome: AttemptOutcome::Completed,
            is_permanent: false,
        };
        let next = self.summaries.range::<Summary, _>(&lowest..).next();
        next.is_some_and(|(summary, _)| summary.error == *error)
    }
}

/// The jobs of a command that is being built, by the error that they keep.
struct Selection<'a> {
    known: &'a Summaries,
    jobs: BTreeMap<Arc<str>, Vec<LeaseId>>,
    /// The memory of all summaries after the command.
    memory: u64,
    /// Errors are kept whole while the summaries need less memory than this, and their causes up to twice as much.
    budget_bytes: u64,
}

impl Selection<'_> {
    /// Returns the most exact form of an error that is already stored or has room.
    fn affordable(&self, error: Arc<str>) -> Arc<str> {
        if self.memory < self.budget_bytes || self.has(&error) {
            return error;
        }
        let cause = cause::text_of(&error).into();
        if self.memory < 2 * self.budget_bytes || self.has(&cause) {
            return cause;
        }
        ERROR_REMOVED.into()
    }

    fn has(&self, error: &Arc<str>) -> bool {
        error.is_empty() || self.jobs.contains_key(error) || self.known.knows(error)
    }

    fn add(&mut self, lease: LeaseId, error: Arc<str>) {
        let error = self.affordable(error);
        if !self.has(&error) {
            self.memory += (2 * ENTRY_MEMORY + EXECUTION_MEMORY + error.len()) as u64;
        }
        self.jobs.entry(error).or_default().push(lease);
    }
}

impl QueueStateMachine {
    /// Returns the command that shortens the oldest jobs of the queue whose histories are the largest. It names only jobs whose last
    /// attempt has ended by `ended_by`. The errors of all shortened jobs get about twice `budget_bytes`.
    pub(in crate::machine) fn next_shortening(
        &self,
        ended_by: LogTime,
        budget_bytes: u64,
    ) -> Option<Command> {
        let is_old = |(ended, _): &(LogTime, _)| *ended <= ended_by;
        let index = self
            .index
            .values()
            .max_by_key(|index| index.history_bytes)?;
        let mut selection = Selection {
            known: &self.summaries,
            jobs: BTreeMap::new(),
            memory: self.summaries.memory,
            budget_bytes,
        };
        let mut error_bytes = 0;
        for (_, id) in index
            .histories
            .iter()
            .take(JOBS_MAX)
            .take_while(|entry| is_old(entry))
        {
            let job = self.job(*id);
            let last = job.stored_attempts().last()?;
            let error = job.own_error().filter(|_| job.state != State::Completed);
            let error = error.cloned().unwrap_or_default();
            error_bytes += error.len();
            selection.add(last.lease, error);
            if error_bytes >= ERROR_BYTES_MAX {
                break;
            }
        }
        let jobs: Vec<_> = selection.jobs.into_iter().collect();
        (!jobs.is_empty()).then_some(Command::ShortenHistories { jobs })
    }

    pub(in crate::machine) fn shorten_histories(
        &mut self,
        ctx: &mut Ctx<'_>,
        jobs: &[(Arc<str>, Vec<LeaseId>)],
    ) -> Reply {
        let mut shortened = 0;
        for (error, leases) in jobs {
            for lease in leases {
                shortened += u64::from(self.shorten(ctx, *lease, error).is_some());
            }
        }
        Reply::Count(shortened)
    }

    /// Shortens the job whose last lease is this one. Returns `None` if there is no such job, or if it has a live lease.
    fn shorten(&mut self, ctx: &mut Ctx<'_>, lease: LeaseId, error: &Arc<str>) -> Option<()> {
        let id = *self.leases.get(&lease)?;
        let job = self.job(id);
        if job.stored_attempts().last()?.lease != lease || job.grants().next().is_some() {
            return None;
        }
        let last = job.last_end()?;
        let summary = Arc::new(Summary {
            error: error.clone(),
            outcome: last.outcome,
            is_permanent: last.is_permanent,
        });
        let leases: Vec<_> = job
            .stored_attempts()
            .iter()
            .map(|attempt| attempt.lease)
            .collect();
        for lease in leases {
            self.leases.remove(&lease);
        }
        self.change(ctx, id, |job| {
            let execution = job.execution_mut();
            execution.recent_attempts = Default::default();
            execution.summary = Some(summary);
        });
        Some(())
    }
}
