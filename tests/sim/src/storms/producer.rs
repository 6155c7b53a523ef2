//! The client that creates the queues, and then adds to the backlog for as long as the faults last.

use super::ledger::Phase;
use super::plan::{DeadJobs, FRAGILE, HEALTHY, LETTERS, Plan, STORM, Task};
use super::{Effects, Next, count};
use crate::actors::planner::name;
use quorate_core::error::{Code, Error};
use quorate_work_queue::machine::{BatchId, Command, NewJob, OnDead, Reply};
use std::collections::VecDeque;

const HEALTHY_JOBS: u32 = 10;
const BYSTANDERS: u32 = 5;

pub(super) struct Producer {
    plan: Plan,
    /// The commands that precede the backlog.
    preparations: VecDeque<Command>,
    /// The number of successful requests. A refused one is repeated with the same key, because a copy of it may have succeeded.
    done: u64,
    /// The number of jobs in the backlog that were acknowledged.
    enqueued: u32,
    open_batch: Option<BatchId>,
    /// Whether the batch is assumed to contain the jobs of a request that was refused.
    seals_refused_jobs: bool,
}

fn enqueue(queue: &str, jobs: impl Iterator<Item = NewJob>) -> Command {
    Command::Enqueue {
        queue: name(queue),
        jobs: jobs.collect(),
    }
}

impl Producer {
    pub(super) fn new(plan: Plan) -> Self {
        let mut preparations = VecDeque::new();
        if plan.dead_jobs != DeadJobs::Stay {
            preparations.push_back(plan.configure(LETTERS));
        }
        preparations.extend([plan.configure(STORM), plan.configure(HEALTHY)]);
        if plan.fragile_attempts.is_some() {
            let tasks = (0..BYSTANDERS).map(Task::Bystander).chain([Task::Poison]);
            let jobs = enqueue(FRAGILE, tasks.map(Task::job));
            preparations.extend([plan.configure(FRAGILE), jobs]);
        }
        let healthy = (0..HEALTHY_JOBS).map(|number| Task::Healthy(number).job());
        preparations.push_back(enqueue(HEALTHY, healthy));
        if plan.batch_jobs_max > 0 {
            preparations.push_back(Command::CreateBatch {
                queue: name(STORM),
                join: Some((name(STORM), Task::Join.job())),
                on_dead: OnDead::Hold,
                key: None,
            });
        }
        Self {
            plan,
            preparations,
            done: 0,
            enqueued: 0,
            open_batch: None,
            seals_refused_jobs: false,
        }
    }

    pub(super) fn next(&mut self, effects: &mut Effects<'_>) -> Next {
        if let Some(command) = self.preparations.front() {
            return Next::Keyed(command.clone(), self.done);
        }
        let chunk = self.plan.jobs_per_request();
        let is_complete = effects.winding_down || self.enqueued >= self.plan.jobs_max;
        if is_complete {
            effects.ledger.phase = effects.ledger.phase.max(Phase::Failing);
        }
        if let Some(batch) = self.open_batch
            && (is_complete || self.enqueued >= self.plan.batch_jobs_max)
        {
            let expected = self.enqueued + if self.seals_refused_jobs { chunk } else { 0 };
            return Next::Send(Command::SealBatch { batch, expected });
        }
        if is_complete {
            return Next::Stop;
        }
        let jobs = (self.enqueued..self.enqueued + chunk).map(|number| {
            let mut job = self.plan.backlog_job(Task::Backlog(number));
            job.batch = self.open_batch.map(|batch| (batch, number));
            job
        });
        Next::Keyed(enqueue(STORM, jobs), self.done)
    }

    /// Returns the pause before the next request, in milliseconds.
    pub(super) fn answered(
        &mut self,
        command: &Command,
        result: Result<Reply, Error>,
        effects: &mut Effects<'_>,
    ) -> u64 {
        match (command, result) {
            (Command::SealBatch { .. }, Ok(_)) => {
                effects.ledger.accepted.insert(Task::Join);
                self.open_batch = None;
            }
            (Command::SealBatch { .. }, Err(error)) => {
                self.seals_refused_jobs ^= error.code == Code::InvalidArgument;
                return 300;
            }
            (_, Ok(Reply::Batch(batch, _))) => {
                self.open_batch = Some(batch);
                self.succeeded(0);
            }
            (_, Ok(_)) => {
                let jobs = command.new_jobs();
                let tasks = jobs.iter().filter_map(|job| Task::of(&job.payload));
                effects.ledger.accepted.extend(tasks);
                self.succeeded(jobs.len() as u32);
            }
            (_, Err(error)) => {
                if error.code == Code::OverQuota {
                    count(effects, "refused jobs");
                    effects.ledger.phase = effects.ledger.phase.max(Phase::Failing);
                }
                return 1_500;
            }
        }
        1
    }

    fn succeeded(&mut self, jobs: u32) {
        self.done += 1;
        if self.preparations.pop_front().is_none() {
            self.enqueued += jobs;
        }
    }
}
