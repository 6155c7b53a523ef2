//! Tests of the machine, and the rig that they share: a machine with its time and its token counter.

#![allow(
    clippy::needless_pass_by_value,
    reason = "helpers of tests take what reads best at the call"
)]

mod aged;
mod batches;
mod blobs;
mod cache;
mod control;
mod differences;
mod edition;
mod emitted;
mod environment;
mod events;
mod golden;
mod handovers;
mod isolation;
mod leader_state;
mod leases;
mod model;
mod origin;
mod pipelines;
mod readiness;
mod replay;
mod restore;
mod rules;
mod schedules;
#[cfg(feature = "planted-bugs")]
mod seeds;
mod sharing;
mod shorten;
mod snapshots;
mod statistics;
mod temporary;
mod timeouts;

use super::*;
use bytes::Bytes;
use quorate_core::error::Code;
use quorate_core::machine::{ApplyContext, LeaderState};
use quorate_core::types::{FencingToken, LogTime, MonoInstant, Name, Principal, Slot};
use std::sync::Arc;

/// A machine and the context of its log entries.
pub(super) struct Rig {
    pub(super) machine: QueueStateMachine,
    pub(super) now: LogTime,
    pub(super) token: FencingToken,
    /// Events since they were last taken.
    pub(super) events: Vec<Event>,
    /// The time and the command of each entry, if they are recorded.
    pub(super) log: Option<Vec<(LogTime, Option<Command>)>>,
    /// The machine level at which entries are applied.
    pub(super) level: u16,
}

impl Rig {
    pub(super) fn new() -> Self {
        Self {
            machine: QueueStateMachine::new(),
            now: LogTime(1_000_000),
            token: FencingToken(100),
            events: Vec::new(),
            log: None,
            level: QueueStateMachine::LEVEL,
        }
    }

    fn entry<R>(
        &mut self,
        run: impl FnOnce(&mut QueueStateMachine, &mut ApplyContext<'_, Event>) -> R,
    ) -> R {
        let principal = Principal::anonymous();
        let mut ctx = ApplyContext {
            time: self.now,
            level: self.level,
            principal: &principal,
            token_last: &mut self.token,
            events: &mut self.events,
        };
        run(&mut self.machine, &mut ctx)
    }

    /// Applies a log entry with this command.
    pub(super) fn run(&mut self, command: Command) -> Result<Reply, Error> {
        if let Some(log) = &mut self.log {
            log.push((self.now, Some(command.clone())));
        }
        self.entry(|machine, ctx| {
            machine.advance(ctx);
            machine.apply(ctx, command)
        })
    }

    /// Applies a log entry without a command, `ms` later.
    pub(super) fn pass(&mut self, ms: u64) {
        self.now = self.now.saturating_add_ms(ms);
        if let Some(log) = &mut self.log {
            log.push((self.now, None));
        }
        self.entry(|machine, ctx| {
            machine.advance(ctx);
        });
    }

    /// Applies log entries without a command until nothing is due.
    pub(super) fn drain(&mut self) {
        while self
            .machine
            .next_deadline()
            .is_some_and(|at| at <= self.now)
        {
            self.pass(0);
        }
    }

    pub(super) fn enqueue(&mut self, jobs: Vec<NewJob>) -> Vec<JobId> {
        let queue = name("q");
        match self.run(Command::Enqueue { queue, jobs }) {
            Ok(Reply::Enqueued(ids)) => ids.into_iter().map(|(id, _)| id).collect(),
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn lease(
        &mut self,
        session: Option<SessionId>,
        max: u32,
    ) -> (SessionId, Vec<Lease>) {
        let reply = self.run(Command::lease(request(session, max)));
        reply.unwrap().leased().unwrap()
    }

    /// Leases the next job.
    pub(super) fn lease_one(&mut self) -> Lease {
        let mut leases = self.lease(None, 1).1;
        assert_eq!(leases.len(), 1, "a job is ready");
        leases.remove(0)
    }

    pub(super) fn settle(&mut self, lease: LeaseId, settlement: Settlement) -> Settled {
        let settle = vec![Settle {
            lease,
            session: None,
            settlement,
        }];
        match self.run(Command::Settle { settle, then: None }) {
            Ok(Reply::Settled { mut outcomes, .. }) => outcomes.remove(0),
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn expire(&mut self, lease: LeaseId, cause: ExpireCause) -> u64 {
        let leases = vec![(lease, 0)];
        match self.run(Command::ExpireLeases { leases, cause }) {
            Ok(Reply::Count(n)) => n,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn view(&self, job: JobId) -> JobView {
        match self.ask(Query::Job { job }) {
            Ok(Answer::Job(view)) => *view,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn batch(&self, batch: BatchId) -> BatchView {
        match self.ask(Query::Batch { batch }) {
            Ok(Answer::Batch(view)) => *view,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn queue(&self) -> QueueView {
        match self.ask(Query::Queue { queue: name("q") }) {
            Ok(Answer::Queue(view)) => *view,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn ask(&self, query: Query) -> Result<Answer, Error> {
        let leader = QueueLeaderState::new(&self.machine, MonoInstant(0));
        self.machine.query(&leader, self.now, self.level, query)
    }

    /// Applies the ticks that a new leader proposes, until none is due.
    pub(super) fn tick(&mut self) {
        self.drain();
        let mut leader = QueueLeaderState::new(&self.machine, MonoInstant(0));
        loop {
            let mut due = Vec::new();
            leader.take_due_commands(&self.machine, MonoInstant(0), &mut due);
            if due.is_empty() {
                return;
            }
            self.events.clear();
            for command in due {
                self.run(command).unwrap();
            }
            self.drain();
            for event in &self.events {
                leader.event_applied(&self.machine, event, MonoInstant(0));
            }
        }
    }

    /// Returns a second machine, restored from a snapshot of this one.
    pub(super) fn restored(&mut self, slice_bytes: usize) -> QueueStateMachine {
        self.machine.snapshot_begin();
        let mut slices = Vec::new();
        while let Some(slice) = self.machine.snapshot_slice(slice_bytes) {
            slices.push(slice);
        }
        from_slices(&slices, self.machine.capacity)
    }
}

pub(super) fn from_slices(
    slices: &[Vec<u8>],
    capacity: state::store::Capacity,
) -> QueueStateMachine {
    let mut machine = QueueStateMachine::new();
    machine.capacity = capacity;
    for slice in slices {
        machine.restore_slice(slice).unwrap();
    }
    machine.finish_restore().unwrap();
    machine
}

pub(super) fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

pub(super) fn text(text: &str) -> Arc<str> {
    Arc::from(text)
}

pub(super) fn request(session: Option<SessionId>, max: u32) -> LeaseRequest {
    LeaseRequest {
        queue: name("q"),
        worker: text("w"),
        session,
        max,
        lease_ms: None,
        heartbeat: 0,
        provides: Default::default(),
        temporary_ms: None,
    }
}

pub(super) fn job(payload: &str) -> NewJob {
    NewJob {
        payload: Bytes::copy_from_slice(payload.as_bytes()),
        ..NewJob::default()
    }
}

pub(super) fn complete(result: &str) -> Settlement {
    Settlement::Complete(Completion {
        result: Bytes::copy_from_slice(result.as_bytes()),
        result_is_json: false,
        outputs: Vec::new(),
        log: None,
        handover: None,
        cache: None,
    })
}

pub(super) fn fail(error: &str) -> Settlement {
    Settlement::Fail(Failure {
        error: text(error),
        retry: true,
        delay_ms: Some(0),
        exit_code: Some(1),
        signal: None,
        log_tail: text("log"),
        uncounted: false,
        log: None,
    })
}

pub(super) fn code<T: std::fmt::Debug>(result: Result<T, Error>) -> Code {
    result.unwrap_err().code
}

pub(super) fn redrive(redrive: Redrive, after: Option<JobId>) -> Command {
    Command::Redrive {
        queue: name("q"),
        redrive,
        after,
    }
}

pub(super) fn details(waiting: &[Waiting]) -> Vec<&str> {
    waiting.iter().map(|waiting| &*waiting.detail).collect()
}
