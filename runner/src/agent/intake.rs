//! Keeps a worker away from the jobs that it has declined.
//!
//! A worker cannot choose among the jobs of its queue. If it kept leasing and returning those of a run with other scripts, it would
//! delay them for the workers that can run them. After it has declined one, it therefore requests no more, and examines the
//! unfinished runs instead. It continues once it agrees with them, or once another run has jobs.

use super::agreement::Agreement;
use super::http::Throttled;
use async_trait::async_trait;
use quorate_core::lock;
use quorate_core::types::Name;
use quorate_work_queue::machine::{Failure, Lease, LeaseId, RunView, Settlement, StageView};
use quorate_work_queue::{Context, Handler, Queue};
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The time between two examinations of the runs.
const EXAMINE_EVERY: Duration = Duration::from_millis(500);
/// A pause lasts at least this many times as long as the last examination, because a pipeline can have many runs.
const PAUSE_FACTOR: u32 = 10;
/// The attempts after which a declined job always waits for its backoff, so that it does not use up its releases.
const PROMPT_ATTEMPTS_MAX: u32 = 100;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    /// The worker objects to no unfinished run.
    #[default]
    Open,
    /// It requests no jobs.
    Closed,
    /// It objects to one run, and requests jobs for another one. The backoff moves the declined jobs out of its way.
    Selective,
}

/// Whether a worker requests the jobs of one queue.
#[derive(Default)]
pub(super) struct Intake {
    state: Mutex<State>,
    declined: Notify,
}

/// What an [`Intake`] examines.
pub(super) struct Subject<'a> {
    pub(super) queue: &'a Queue,
    pub(super) pipeline: &'a Name,
    pub(super) worker: &'a str,
    /// The stages of the queue.
    pub(super) stages: &'a [Arc<Agreement>],
}

impl Intake {
    /// Returns a job to its queue without counting an attempt. The run shows the reason.
    pub(super) fn decline(&self, attempt: u32, reason: &str) -> Settlement {
        let mut failure = Failure::declined(reason);
        let mut state = lock(&self.state);
        if *state == State::Open {
            tracing::warn!(reason, "this worker takes no jobs of a run");
            *state = State::Closed;
        }
        if *state == State::Closed && attempt <= PROMPT_ATTEMPTS_MAX {
            failure.delay_ms = Some(0);
        }
        self.declined.notify_one();
        Settlement::Fail(failure)
    }

    /// Examines the runs for as long as the worker objects to one.
    pub(super) async fn supervise(&self, subject: Subject<'_>) -> Infallible {
        loop {
            self.declined.notified().await;
            let mut pause = EXAMINE_EVERY;
            while *lock(&self.state) != State::Open {
                tokio::time::sleep(pause).await;
                let began = Instant::now();
                let state = subject.examine().await;
                *lock(&self.state) = state;
                pause = EXAMINE_EVERY.max(began.elapsed() * PAUSE_FACTOR);
            }
        }
    }
}

impl Subject<'_> {
    async fn examine(&self) -> State {
        let Ok(runs) = self.queue.runs(self.pipeline.as_str(), usize::MAX).await else {
            return State::Selective;
        };
        let mut objects = false;
        let mut has_other_jobs = false;
        for run in runs.iter().filter(|run| !run.state.is_final()) {
            for stage in &run.stages {
                let mut own = self.stages.iter();
                let Some(agreement) = own.find(|own| own.stage.name == stage.name) else {
                    continue;
                };
                if self.still_declines(agreement, run, stage).await {
                    objects = true;
                } else {
                    has_other_jobs |= stage.counts.ready > 0;
                }
            }
        }
        match (objects, has_other_jobs) {
            (false, _) => State::Open,
            (true, false) => State::Closed,
            (true, true) => State::Selective,
        }
    }

    /// A run learns of an objection only from a declined job, so one that it does not show yet does not count.
    async fn still_declines(
        &self,
        agreement: &Agreement,
        run: &RunView,
        stage: &StageView,
    ) -> bool {
        let Some(environment) = &run.environment else {
            return false;
        };
        stage.declined.contains_key(self.worker) && agreement.objection(environment).await.is_some()
    }
}

/// The handler of a queue, which has no slots while its intake is closed.
pub(super) struct Gated {
    pub(super) handler: Throttled,
    pub(super) intake: Arc<Intake>,
}

#[async_trait]
impl Handler for Gated {
    async fn handle(&self, lease: Lease, context: Context) -> Settlement {
        self.handler.handle(lease, context).await
    }

    fn recorded(&self, lease: LeaseId) {
        self.handler.recorded(lease);
    }

    fn usable_slots(&self, slots: usize) -> usize {
        if *lock(&self.intake.state) == State::Closed {
            return 0;
        }
        self.handler.usable_slots(slots)
    }
}
