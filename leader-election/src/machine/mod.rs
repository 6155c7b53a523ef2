//! The replicated state machine of leader election, a pure function of the log.
//!
//! [`ElectionStateMachine`] contains all logic of leader election. An election is one row of a table (module `election`), and
//! its rules are methods of that row. `store` contains the tables and the one function that changes a row. The commands are in
//! `commands` and `session`, and queries in `query`. [`ElectionLeaderState`] contains the expiry timers, which only the Raft
//! leader has. `snapshot` serializes the state while it continues to change.
//!
//! Invariants: a leadership belongs to a candidate, and a candidacy to an open session. Tokens, revisions, and the numbers
//! of sessions and candidacies come from one counter, so they only grow and are never used again. A leadership ends only
//! by a command of its holder, when its session or its revoked lease expires, or by force.
//!
//! The values in a command are checked before it is logged ([`crate::check`]), so a later version can change those limits.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod commands;
mod election;
mod leader_state;
mod leaderships;
mod mirror;
#[cfg(feature = "next-level")]
mod next_level;
pub mod planted;
mod query;
mod session;
mod snapshot;
mod statistics;
mod store;
#[cfg(test)]
mod tests;
pub mod types;

pub use leader_state::ElectionLeaderState;
pub use statistics::{Activity, ElectionStatistics, Occupancy, Statistics};
pub use store::ElectionStateMachine;
pub use types::*;

use quorate_core::codec::CodecError;
use quorate_core::error::Error;
use quorate_core::machine::{ApplyContext, Growth, StateMachine};
use quorate_core::types::LogTime;

impl StateMachine for ElectionStateMachine {
    type Command = Command;
    type Reply = Reply;
    type Query = Query;
    type Answer = Answer;
    type Renewal = Renewal;
    type Renewed = Renewed;
    type Event = Event;
    type LeaderState = ElectionLeaderState;

    const NAME: &'static str = "leader-election";
    const LEVEL: u16 = 1;

    #[cfg(feature = "next-level")]
    fn command_level(command: &Command) -> u16 {
        next_level::command_level(command)
    }

    fn growth(command: &Command) -> Growth {
        command.growth()
    }

    fn memory_bytes(&self) -> u64 {
        self.memory() as u64
    }

    fn new() -> Self {
        Self::default()
    }

    fn set_counting(&mut self, is_counting: bool) {
        self.tally.is_counting = is_counting;
    }

    fn advance(&mut self, ctx: &mut ApplyContext<'_, Event>) {
        self.tally
            .prune(ctx.time, |name| self.elections.contains_key(name));
        self.advance_timers(ctx);
    }

    fn apply(
        &mut self,
        ctx: &mut ApplyContext<'_, Event>,
        command: Command,
    ) -> Result<Reply, Error> {
        #[cfg(feature = "next-level")]
        self.header.next_level.count(ctx.level);
        self.execute(ctx, command)
    }

    fn next_deadline(&self) -> Option<LogTime> {
        self.index.timers.first().map(|(due, _)| *due)
    }

    fn query(
        &self,
        leader_state: &ElectionLeaderState,
        now: LogTime,
        _level: u16,
        query: Query,
    ) -> Result<Answer, Error> {
        let answer = self.answer(leader_state, now, query);
        #[cfg(feature = "next-level")]
        let answer = answer.map(|mut answer| {
            next_level::complete(&mut answer, _level);
            answer
        });
        answer
    }

    fn snapshot_begin(&mut self) {
        self.begin();
    }

    fn snapshot_slice(&mut self, bytes_max: usize) -> Option<Vec<u8>> {
        self.slice(bytes_max)
    }

    fn restore_slice(&mut self, slice: &[u8]) -> Result<(), CodecError> {
        self.restore(slice)
    }

    fn finish_restore(&mut self) -> Result<(), CodecError> {
        self.rebuild()
    }

    fn end_sessions(&mut self, ctx: &mut ApplyContext<'_, Event>) -> u64 {
        let longest_ms = self
            .sessions
            .iter()
            .map(|(_, row)| row.terms.lease_ms)
            .max();
        let sessions = Vec::from_iter(self.sessions.iter().map(|(session, _)| session.0));
        self.end(ctx, &sessions, Cause::Expired);
        self.restart_history(ctx);
        longest_ms.unwrap_or(0)
    }

    fn digest(&self, _level: u16) -> u64 {
        let digest = self.state_digest();
        #[cfg(feature = "next-level")]
        let digest = self.header.next_level.digest(digest);
        digest
    }
}
