//! The operator, who retries dead jobs, removes nothing, and does nothing for jobs that have attempts left.

use super::ledger::Phase;
use super::plan::{DeadJobs, LETTERS, Plan, STORM};
use super::{Effects, Next, count};
use crate::actors::planner::name;
use quorate_core::error::Error;
use quorate_work_queue::machine::{Answer, Command, JobFilter, JobId, Query, Redrive, Reply};

pub(super) struct Operator {
    plan: Plan,
    /// Whether the last request has concerned the dead-letter queue.
    is_at_letters: bool,
    /// The dead letters that the last search has found.
    letters: Vec<JobId>,
}

impl Operator {
    pub(super) fn new(plan: Plan) -> Self {
        Self {
            plan,
            is_at_letters: false,
            letters: Vec::new(),
        }
    }

    /// Retries the dead jobs and returns the dead letters in turn. For the letters, it sends what a node would send.
    pub(super) fn next(&mut self, effects: &Effects<'_>) -> Next {
        let phase = effects.ledger.phase;
        if phase == Phase::Filling || (phase < Phase::Recovered && !self.plan.retries_early) {
            return Next::Wait(200);
        }
        let mut redrive = Redrive::default();
        if !self.letters.is_empty() {
            redrive.to_origin = true;
            return Next::Send(Command::RedriveListed {
                queue: name(LETTERS),
                redrive,
                after: None,
                jobs: std::mem::take(&mut self.letters),
                next: None,
            });
        }
        self.is_at_letters ^= self.plan.dead_jobs == DeadJobs::Return;
        if self.is_at_letters {
            return Next::Ask(Query::Scan {
                queue: name(LETTERS),
                filter: JobFilter::default(),
                only_failed: true,
                after: None,
            });
        }
        Next::Send(Command::Redrive {
            queue: name(STORM),
            redrive,
            after: None,
        })
    }

    /// Handles the answer to a search. Returns the pause before the next request, in milliseconds.
    pub(super) fn found(&mut self, result: Result<Answer, Error>) -> u64 {
        if let Ok(Answer::Scanned(letters, _)) = result {
            let page = letters.into_iter().take(self.plan.slots(true));
            self.letters = page.map(|(id, _)| id).collect();
        }
        1
    }

    /// Returns the pause before the next request, in milliseconds.
    pub(super) fn answered(
        &mut self,
        result: Result<Reply, Error>,
        effects: &mut Effects<'_>,
    ) -> u64 {
        if let Ok((1.., _)) = result.and_then(Reply::redriven) {
            if self.is_at_letters {
                count(effects, "returned dead letters");
                // The next page follows at once.
                self.is_at_letters = false;
                return 100;
            }
            count(effects, "retries of dead jobs");
        }
        if effects.ledger.phase == Phase::Recovered {
            500
        } else {
            2_000
        }
    }
}
