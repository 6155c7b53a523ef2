//! Tests of the state machine. They share a rig, which simulates log time and the counter of fencing tokens.

#![allow(
    clippy::needless_pass_by_value,
    reason = "helpers of tests take what reads best at the call"
)]

mod candidates;
mod golden;
mod handover;
mod history;
mod late;
mod leader_state;
mod limits;
mod model;
#[cfg(unix)]
mod scale;
mod sessions;
mod snapshots;

use super::*;
use quorate_core::error::Code;
use quorate_core::machine::{ApplyContext, LeaderState};
use quorate_core::types::{FencingToken, LogTime, MonoInstant, Name, Principal};
use std::sync::Arc;

/// A state machine, and the context in which log entries are applied.
pub(super) struct Rig {
    pub(super) machine: ElectionStateMachine,
    pub(super) now: LogTime,
    pub(super) token: FencingToken,
    /// The events that no test has taken yet.
    pub(super) events: Vec<Event>,
}

impl Rig {
    pub(super) fn new() -> Self {
        Self {
            machine: ElectionStateMachine::new(),
            now: LogTime(1_000_000),
            token: FencingToken(100),
            events: Vec::new(),
        }
    }

    fn entry<R>(
        &mut self,
        run: impl FnOnce(&mut ElectionStateMachine, &mut ApplyContext<'_, Event>) -> R,
    ) -> R {
        let principal = Principal(Arc::from("ann"));
        let mut ctx = ApplyContext {
            time: self.now,
            level: ElectionStateMachine::LEVEL,
            principal: &principal,
            token_last: &mut self.token,
            events: &mut self.events,
        };
        run(&mut self.machine, &mut ctx)
    }

    /// Applies an entry with this command.
    pub(super) fn run(&mut self, command: Command) -> Result<Reply, Error> {
        self.entry(|machine, ctx| {
            machine.advance(ctx);
            machine.apply(ctx, command)
        })
    }

    /// Applies an entry without a command after `ms`.
    pub(super) fn pass(&mut self, ms: u64) {
        self.now = self.now.saturating_add_ms(ms);
        self.entry(quorate_core::machine::StateMachine::advance);
    }

    pub(super) fn open(&mut self, ttl_ms: u64) -> SessionId {
        match self.run(Command::OpenSession {
            ttl_ms,
            election: None,
        }) {
            Ok(Reply::Session(opened)) => opened.session,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn campaign(
        &mut self,
        election: &str,
        candidate: &str,
        session: SessionId,
        priority: u32,
    ) -> Campaigned {
        match self.run(campaign(election, candidate, session, priority)) {
            Ok(Reply::Campaigned(campaigned)) => campaigned,
            other => panic!("{other:?}"),
        }
    }

    /// Adds a candidate with its own session.
    pub(super) fn add_candidate(
        &mut self,
        election: &str,
        candidate: &str,
        priority: u32,
    ) -> SessionId {
        let session = self.open(2_000);
        self.campaign(election, candidate, session, priority);
        session
    }

    pub(super) fn view(&self, election: &str) -> ElectionView {
        self.machine
            .view(&name(election), self.now, &[])
            .unwrap_or_else(|| panic!("{election} exists"))
    }

    pub(super) fn leader(&self, election: &str) -> Option<Leadership> {
        self.view(election).leader.map(|leader| (*leader).clone())
    }

    pub(super) fn leads(&self, election: &str) -> Option<(String, u64)> {
        self.leader(election)
            .map(|leader| (leader.candidate.to_string(), leader.token.0))
    }

    pub(super) fn token_of(&self, election: &str) -> FencingToken {
        self.leader(election).expect("there is a leader").token
    }

    pub(super) fn changes(&mut self) -> Vec<Arc<Change>> {
        std::mem::take(&mut self.events)
            .into_iter()
            .filter_map(|event| match event {
                Event::Change(change) => Some(change),
                _ => None,
            })
            .collect()
    }

    pub(super) fn expire(&mut self, sessions: &[SessionId]) {
        let numbers = sessions.iter().map(|session| session.0).collect();
        self.run(Command::End { numbers }).unwrap();
    }

    pub(super) fn resign(
        &mut self,
        election: &str,
        session: SessionId,
        token: FencingToken,
    ) -> bool {
        ended(self.run(Command::Resign {
            election: name(election),
            session,
            token,
            candidate: None,
        }))
    }

    pub(super) fn drained(
        &mut self,
        election: &str,
        session: SessionId,
        token: FencingToken,
    ) -> bool {
        ended(self.run(Command::Drained {
            election: name(election),
            session,
            token,
        }))
    }

    pub(super) fn transfer(&mut self, election: &str, to: &str, drain_ms: u64) -> TransferStarted {
        match self.run(transfer(election, to, drain_ms)) {
            Ok(Reply::TransferStarted(transferring)) => transferring,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn configure(&mut self, election: &str, settings: Settings) {
        self.run(Command::Configure {
            election: name(election),
            settings: Some(settings),
        })
        .unwrap();
    }

    pub(super) fn end_revoked(&mut self, token: FencingToken) {
        let numbers = vec![token.0];
        self.run(Command::End { numbers }).unwrap();
    }
}

pub(super) fn ended(reply: Result<Reply, Error>) -> bool {
    match reply {
        Ok(Reply::Done(Done { ended, .. })) => ended,
        other => panic!("{other:?}"),
    }
}

pub(super) fn name(name: &str) -> Name {
    Name::new(name).unwrap()
}

pub(super) fn text(text: &str) -> Arc<str> {
    Arc::from(text)
}

pub(super) fn campaign(
    election: &str,
    candidate: &str,
    session: SessionId,
    priority: u32,
) -> Command {
    Command::Campaign(Campaign {
        election: name(election),
        candidate: name(candidate),
        session: Some(session),
        ttl_ms: 0,
        priority,
        metadata: text(""),
    })
}

pub(super) fn transfer(election: &str, to: &str, drain_ms: u64) -> Command {
    Command::Transfer {
        election: name(election),
        to: name(to),
        drain_ms,
        token: None,
    }
}

pub(super) fn code(reply: Result<Reply, Error>) -> Code {
    reply.expect_err("it must be refused").code
}

/// Returns the state machine that a snapshot restores.
pub(super) fn restored(
    machine: &mut ElectionStateMachine,
    bytes_max: usize,
) -> ElectionStateMachine {
    machine.snapshot_begin();
    let mut copy = ElectionStateMachine::new();
    while let Some(slice) = machine.snapshot_slice(bytes_max) {
        copy.restore_slice(&slice).unwrap();
    }
    copy.finish_restore().unwrap();
    copy
}
