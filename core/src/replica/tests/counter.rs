//! A small state machine that uses every part of the interface: counters whose changes a caller can wait for, timers
//! and leases.

use super::cluster::WALL_MS;
use crate::codec::CodecError;
use crate::error::{Code, Error};
use crate::lease::{LeaseParams, LeaseTimers};
use crate::machine::{ApplyContext, Growth, LeaderState, StateMachine, WaitKey};
use crate::table::Table;
use crate::types::{FencingToken, LogTime, MonoInstant, Name};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A renewal of this lease requires machine level 2.
pub(crate) const NEWER_LEASE: FencingToken = FencingToken(u64::MAX);

/// The counter that is removed when memory runs low.
pub(crate) const DISPENSABLE: &str = "dispensable";

/// The counter to which a postponed command of the leader adds its log time, in milliseconds after [`WALL_MS`].
pub(crate) const POSTPONED: &str = "postponed";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Command {
    /// Adds to a counter and returns the new value.
    Add(Name, u64),
    /// Subtracts one from a counter. Waits while it is zero.
    Take(Name),
    /// Adds one after this number of milliseconds.
    Later(Name, u64),
    /// Is always rejected.
    Refuse,
    /// Succeeds with a reply that contains an error.
    RefuseOne,
    /// Fails with a retryable error.
    Busy,
    /// Grants a lease with this duration in milliseconds.
    Grant(u64),
    /// Ends a lease. The leader proposes this command.
    Expire(FencingToken),
    /// Adds this data to the log.
    Pad(Vec<u8>),
    /// Returns the active machine level.
    Level,
    /// Requires machine level 2.
    Newer,
    /// Removes a counter.
    Remove(Name),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Reply {
    Value(u64),
    Nothing,
    Token(FencingToken),
    Done,
    Refused(Error),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    Ready(Name),
    Granted(FencingToken, u64),
    Ended(FencingToken),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Counter {
    pub(crate) values: Table<Name, u64>,
    pub(crate) leases: Table<FencingToken, u64>,
    timers: Table<(LogTime, u64), Name>,
    made: u64,
    pub(crate) applied: u64,
    /// The text of the error for [`Command::Refuse`] in this version.
    pub(crate) wording: &'static str,
    /// The content of the last row of the snapshot in progress.
    tail: Option<(u64, u64)>,
}

#[derive(Serialize, Deserialize)]
enum Row {
    Value(Name, u64),
    Lease(FencingToken, u64),
    Timer((LogTime, u64), Name),
    Tail { made: u64, applied: u64 },
}

impl Counter {
    fn add(&mut self, name: &Name, by: u64, events: &mut Vec<Event>) -> u64 {
        let value = self.values.get(name).copied().unwrap_or(0) + by;
        self.values.insert(name.clone(), value);
        events.push(Event::Ready(name.clone()));
        value
    }
}

impl StateMachine for Counter {
    type Command = Command;
    type Reply = Reply;
    type Query = Name;
    type Answer = u64;
    type Renewal = FencingToken;
    /// Whether the lease is live.
    type Renewed = bool;
    type Event = Event;
    type LeaderState = Leases;

    const NAME: &'static str = "counter";
    const LEVEL: u16 = 2;

    fn command_level(command: &Command) -> u16 {
        if *command == Command::Newer { 2 } else { 1 }
    }

    fn renewal_level(renewal: &FencingToken) -> u16 {
        if *renewal == NEWER_LEASE { 2 } else { 1 }
    }

    fn growth(command: &Command) -> Growth {
        match command {
            Command::Add(..) => Growth::Adds,
            Command::Take(_) => Growth::Completes,
            Command::Remove(_) => Growth::Removes,
            _ => Growth::Continues,
        }
    }

    /// Returns the sum of all counters.
    fn memory_bytes(&self) -> u64 {
        let values = self.values.iter().map(|(_, value)| *value);
        values.fold(0, u64::saturating_add)
    }

    fn release_memory(&self, _: LogTime) -> Option<Command> {
        let name = Name::new(DISPENSABLE).expect("a valid name");
        self.values
            .contains_key(&name)
            .then_some(Command::Remove(name))
    }

    fn postpone(command: &mut Command, time: LogTime) {
        let name = Name::new(POSTPONED).expect("a valid name");
        *command = Command::Add(name, time.0.saturating_sub(WALL_MS));
    }

    /// A query can wait until its counter exists.
    fn watch_key(&self, name: &Name) -> Option<u64> {
        (!self.values.contains_key(name)).then_some(0)
    }

    fn changed_keys(&self) -> impl Iterator<Item = u64> {
        std::iter::once(0)
    }

    fn new() -> Self {
        Self::default()
    }

    fn advance(&mut self, ctx: &mut ApplyContext<'_, Event>) {
        loop {
            let first = self
                .timers
                .iter()
                .next()
                .map(|(at, name)| (*at, name.clone()));
            let Some((at, name)) = first.filter(|(at, _)| at.0 <= ctx.time) else {
                break;
            };
            self.timers.remove(&at);
            self.add(&name, 1, ctx.events);
        }
    }

    fn apply(
        &mut self,
        ctx: &mut ApplyContext<'_, Event>,
        command: Command,
    ) -> Result<Reply, Error> {
        self.applied += 1;
        match command {
            Command::Add(name, by) => Ok(Reply::Value(self.add(&name, by, ctx.events))),
            Command::Take(name) => match self.values.get(&name).copied() {
                None | Some(0) => Ok(Reply::Nothing),
                Some(value) => {
                    self.values.insert(name, value - 1);
                    Ok(Reply::Value(value))
                }
            },
            Command::Later(name, ms) => {
                self.made += 1;
                self.timers
                    .insert((ctx.time.saturating_add_ms(ms), self.made), name);
                Ok(Reply::Done)
            }
            Command::Refuse => Err(Error::not_found(self.wording)),
            Command::RefuseOne => Ok(Reply::Refused(Error::not_found(self.wording))),
            Command::Busy => Err(Error::new(Code::OverQuota, "try again")),
            Command::Grant(ms) => {
                let token = ctx.next_token();
                self.leases.insert(token, ms);
                ctx.events.push(Event::Granted(token, ms));
                Ok(Reply::Token(token))
            }
            Command::Expire(token) => {
                if self.leases.remove(&token).is_some() {
                    ctx.events.push(Event::Ended(token));
                }
                Ok(Reply::Done)
            }
            Command::Pad(_) | Command::Newer => Ok(Reply::Done),
            Command::Remove(name) => {
                self.values.remove(&name);
                Ok(Reply::Done)
            }
            Command::Level => Ok(Reply::Value(u64::from(ctx.level))),
        }
    }

    fn next_deadline(&self) -> Option<LogTime> {
        self.timers.iter().next().map(|((at, _), _)| *at)
    }

    fn query(&self, _: &Leases, _: LogTime, _: u16, name: Name) -> Result<u64, Error> {
        Ok(self.values.get(&name).copied().unwrap_or(0))
    }

    fn wait_key(&self, command: &Command) -> Option<WaitKey> {
        match command {
            Command::Take(name) if self.values.get(name).copied().unwrap_or(0) == 0 => {
                Some(name.clone().into())
            }
            _ => None,
        }
    }

    fn signaled_object(event: &Event) -> Option<Name> {
        match event {
            Event::Ready(name) => Some(name.clone()),
            _ => None,
        }
    }

    fn wait_timeout_reply(_command: &Command) -> Reply {
        Reply::Nothing
    }

    fn snapshot_begin(&mut self) {
        self.values.snapshot_begin();
        self.leases.snapshot_begin();
        self.timers.snapshot_begin();
        self.tail = Some((self.made, self.applied));
    }

    fn snapshot_slice(&mut self, bytes_max: usize) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        let mut put = |row: Row| {
            crate::codec::encode_into(&row, &mut out);
            out.len() < bytes_max
        };
        let complete = self
            .values
            .snapshot_rows(|name, value| put(Row::Value(name.clone(), *value)))
            && self
                .leases
                .snapshot_rows(|token, ms| put(Row::Lease(*token, *ms)))
            && self
                .timers
                .snapshot_rows(|at, name| put(Row::Timer(*at, name.clone())));
        if complete && let Some((made, applied)) = self.tail.take() {
            put(Row::Tail { made, applied });
        }
        (!out.is_empty()).then_some(out)
    }

    fn restore_slice(&mut self, mut slice: &[u8]) -> Result<(), CodecError> {
        while !slice.is_empty() {
            let (row, rest) = crate::codec::decode_prefix(slice)?;
            slice = rest;
            match row {
                Row::Value(name, value) => drop(self.values.insert(name, value)),
                Row::Lease(token, ms) => drop(self.leases.insert(token, ms)),
                Row::Timer(at, name) => drop(self.timers.insert(at, name)),
                Row::Tail { made, applied } => (self.made, self.applied) = (made, applied),
            }
        }
        Ok(())
    }

    fn finish_restore(&mut self) -> Result<(), CodecError> {
        Ok(())
    }

    fn end_sessions(&mut self, _: &mut ApplyContext<'_, Event>) -> u64 {
        let leases = std::mem::take(&mut self.leases);
        leases.iter().map(|(_, ms)| *ms).max().unwrap_or(0)
    }

    fn digest(&self, _level: u16) -> u64 {
        self.applied
            ^ (self.values.len() as u64) << 32
            ^ (self.leases.len() as u64) << 48
            ^ self.made << 16
    }
}

/// The expiry timers of leases, and the requests for them.
#[derive(Debug, Default)]
pub(crate) struct Leases {
    expiry: LeaseTimers<FencingToken>,
    proposed: BTreeSet<FencingToken>,
    /// The renewals that were received but are not confirmed.
    arrived: Vec<FencingToken>,
}

impl LeaderState<Counter> for Leases {
    fn new(machine: &Counter, now: MonoInstant) -> Self {
        let mut leases = Self::default();
        for (token, ms) in machine.leases.iter() {
            leases.expiry.start(*token, LeaseParams::new(*ms), now);
        }
        leases
    }

    fn renewal_received(
        &mut self,
        _machine: &Counter,
        renewal: &FencingToken,
        _receipt: MonoInstant,
    ) {
        self.arrived.push(*renewal);
        self.expiry.renewal_received(*renewal);
    }

    fn renewal_confirmed(
        &mut self,
        _machine: &Counter,
        renewal: FencingToken,
        receipt: MonoInstant,
    ) -> Result<bool, Error> {
        let place = self.arrived.iter().position(|token| *token == renewal);
        self.arrived
            .swap_remove(place.expect("what is confirmed has arrived before"));
        Ok(self.expiry.renewal_confirmed(renewal, receipt))
    }

    fn event_applied(&mut self, _machine: &Counter, event: &Event, now: MonoInstant) {
        match event {
            Event::Granted(token, ms) => self.expiry.start(*token, LeaseParams::new(*ms), now),
            Event::Ended(token) => self.expiry.stop(*token),
            Event::Ready(_) => {}
        }
    }

    fn take_due_commands(&mut self, _machine: &Counter, now: MonoInstant, out: &mut Vec<Command>) {
        for token in self.expiry.due(now, 16) {
            assert!(self.proposed.insert(token), "each end is proposed once");
            out.push(Command::Expire(token));
        }
    }

    fn next_due(&self) -> Option<MonoInstant> {
        self.expiry.next_due()
    }
}
