//! The interface between a replicated state machine and the replica that drives it.
//!
//! A [`StateMachine`] contains all logic of a pattern and is a pure function of the log. It uses no clock, randomness, I/O,
//! async code or hash-ordered iteration, so every replica that applies the same entries reaches the same state. [`LeaderState`]
//! is the state that only the leader has and may lose at any time, such as the expiry timers of leases. A timer must never end
//! a lease early. Losing the timers is safe, because a new leader restarts each of them with the full duration of its lease.
//!
//! A *group* is one Raft group: a replicated log and the replicas that apply it. Each group has one counter, from which all its
//! fencing tokens and IDs come. An *operation* is a command together with its origin, and one log entry can contain many
//! operations. A command *finds nothing* if it has nothing to return yet, like a lease request on an empty queue. Such a
//! command can wait on the leader as a long poll.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

use crate::error::Error;
use crate::pressure::{Pressure, Shortage};
use crate::types::{FencingToken, LogTime, MonoInstant, NUMBER_BITS, Name, Principal, Slot, Term};
use crate::value::{Field, Lack, Ranges, Slice, Values};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fmt::Debug;

/// Identifies a retry as the same operation, so that it is executed once.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum OpKey {
    /// An operation of a *client stream*, which is a sequence of numbered operations that a client opens with the logged
    /// request `OpenStream`. Operations of an unknown stream are rejected with `session_expired` and never executed.
    Stream {
        /// The ID of the stream, which the reply to `OpenStream` contains.
        stream: u64,
        /// The number of this operation. Numbers start at 1.
        seq: u64,
        /// The client no longer needs the responses to operations below this number.
        done_below: u64,
    },
    /// An `Idempotency-Key`, scoped by principal and route.
    Idempotency {
        /// The first 128 bits of the SHA-256 hash of principal, route and key.
        key: u128,
        /// The first 128 bits of the SHA-256 hash of the body. A different body with the same key is rejected with
        /// `idempotency_mismatch`.
        body: u128,
    },
}

/// The origin of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// A client.
    Client {
        /// The principal that sent the request.
        principal: Principal,
        /// The key that makes retries safe, if the request has one.
        key: Option<OpKey>,
    },
    /// The leader of this term, for example when a lease expires. The operation has no effect if it is applied in
    /// another term.
    Leader(Term),
}

/// One operation of an entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Op<C> {
    /// The origin of the operation.
    pub origin: Origin,
    /// The command to execute.
    pub command: C,
}

/// The input that a state machine receives with each entry, and the list to which it adds events.
#[derive(Debug)]
pub struct ApplyContext<'a, E> {
    /// The time of the entry.
    pub time: LogTime,
    /// The active machine level. Behavior, replies and error codes must depend on it, not on the newest level that the
    /// code supports.
    pub level: u16,
    /// The principal that requested the current operation.
    pub principal: &'a Principal,
    /// The last fencing token that the group has issued.
    pub token_last: &'a mut FencingToken,
    /// The events, in order. Followers use them only to inform observers.
    pub events: &'a mut Vec<E>,
}

impl<E> ApplyContext<'_, E> {
    /// Returns the next fencing token of the group. Tokens strictly increase, even across restarts and restores.
    pub fn next_token(&mut self) -> FencingToken {
        next_number(self.token_last)
    }

    /// Returns a new ID in this slot. Its number comes from the counter of fencing tokens.
    pub fn next_id(&mut self, slot: Slot) -> u64 {
        slot.id(self.next_token().0)
    }
}

/// Advances a group's counter.
pub(crate) fn next_number(last: &mut FencingToken) -> FencingToken {
    assert!(
        last.0 < (1 << NUMBER_BITS) - 1,
        "at 2^20 numbers per second, the counter lasts until the year 2105"
    );
    last.0 += 1;
    *last
}

/// The effect of a command on the size of the state. As memory runs low, the leader begins to reject these kinds of commands in
/// the order in which they are listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Growth {
    /// The command adds data, such as new jobs.
    Adds,
    /// The command starts or continues work on existing data, such as a lease.
    Continues,
    /// The command ends work, after which data can be removed. It may add a result.
    Completes,
    /// The command removes data or adds none. It is never rejected.
    Removes,
}

/// The object for which an operation waits. Operations for the same object are served in order of arrival.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitKey {
    /// The object, for example a queue.
    pub object: Name,
    /// Operations have the same class if they would accept the same things, like lease requests that match the same jobs. An
    /// operation that finds nothing holds back only the later operations of its own class.
    pub class: u64,
}

impl From<Name> for WaitKey {
    /// Returns the key for an object whose operations are all alike.
    fn from(object: Name) -> Self {
        Self { object, class: 0 }
    }
}

/// A request that an application has inserted into the database of the log, in its own transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InboxRow {
    /// The ID of the row.
    pub id: u64,
    /// The role of the database that has inserted it.
    pub role: String,
    /// The name of the queue, which is not checked yet.
    pub queue: String,
    /// The payload and the options in JSON. The store omits them if they exceed [`InboxRow::BYTES_MAX`].
    pub payload: Option<String>,
    /// See `payload`.
    pub options: Option<String>,
    /// The size of both in bytes.
    pub bytes: u64,
}

impl InboxRow {
    /// No operation is as large as this.
    pub const BYTES_MAX: u64 = 1 << 20;
}

/// A deterministic replicated state machine.
pub trait StateMachine: Sized + Send + 'static {
    /// A command that is executed through the log. [`crate::codec`] encodes it, so it must not have untagged, flattened
    /// or skipped fields.
    type Command: Serialize + DeserializeOwned + Clone + Debug + PartialEq + Send + 'static;
    /// The reply to a command. It must be small, because it is stored for retries.
    type Reply: Serialize + DeserializeOwned + Clone + Debug + PartialEq + Send + 'static;
    /// A query of the state. The leader answers it after a majority has confirmed its leadership (Raft's ReadIndex).
    type Query: Serialize + DeserializeOwned + Clone + Debug + Send + 'static;
    /// The answer to a query. Its size is limited by paging.
    type Answer: Serialize + DeserializeOwned + Clone + Debug + Send + 'static;
    /// A heartbeat that renews leases. It is not written to the log.
    type Renewal: Serialize + DeserializeOwned + Clone + Debug + Send + 'static;
    /// The acknowledgement of a renewal.
    type Renewed: Serialize + DeserializeOwned + Clone + Debug + Send + 'static;
    /// An event that an applied entry caused.
    type Event: Clone + Debug + Send + Sync + 'static;
    /// The state that only the leader has.
    type LeaderState: LeaderState<Self>;

    /// The name of the pattern, which never changes. A node rejects data directories and peers with another name.
    const NAME: &'static str;

    /// The newest machine level that this build supports. The behavior depends on the active level, so that builds N
    /// and N-1 apply every entry in the same way.
    const LEVEL: u16;

    /// The oldest machine level at which this build serves requests. It still applies the entries of older levels, but a leader
    /// activates this one first, and a node refuses peers that do not support it. Versions that must run together, or to which a
    /// cluster must be able to return, have to support it.
    const LEVEL_MIN: u16 = 1;

    /// The machine level from which the replica activates the [`Values`] of the state, if its shell can store them. From that
    /// level on, it also stores idempotency keys in their compact form.
    const VALUES_LEVEL: Option<u16> = None;

    /// The machine level from which a snapshot may leave large values in the segments of the log. Versions without that level
    /// cannot read them there.
    const ADOPTION_LEVEL: Option<u16> = None;

    /// Returns the machine level that a command requires. While a lower level is active, the command is rejected before
    /// it is logged.
    fn command_level(_: &Self::Command) -> u16 {
        1
    }

    /// Whether a node may send this renewal to the leader again if it does not know whether the first copy has arrived.
    fn is_repeatable(_: &Self::Renewal) -> bool {
        true
    }

    /// Returns the machine level that a query requires.
    fn query_level(_: &Self::Query) -> u16 {
        1
    }

    /// Returns the machine level that a renewal requires.
    fn renewal_level(_: &Self::Renewal) -> u16 {
        1
    }

    /// Returns the effect of a command on the size of the state.
    fn growth(_: &Self::Command) -> Growth {
        Growth::Continues
    }

    /// Returns approximately how much memory the state needs, in bytes. Only the leader uses it, to reject commands before they
    /// are logged. It is therefore not part of the replicated behavior, and different versions may return different estimates.
    fn memory_bytes(&self) -> u64 {
        0
    }

    /// Changes a command that both completes work and starts new work, so that it only completes work. An example is a command
    /// that completes a job and leases the next one. When memory runs low, the leader calls this before it logs the command.
    fn strip_new_work(_: &mut Self::Command) {}

    /// Changes a command that the leader itself has created, so that its work is retried later. The leader calls this with the
    /// current log time if there is not enough memory for the command.
    fn postpone(_: &mut Self::Command, _: LogTime) {}

    /// Returns a command that removes some of the data that is stored only for inspection, such as finished jobs. The leader
    /// proposes it when memory runs low.
    fn release_memory(&self, _: LogTime) -> Option<Self::Command> {
        None
    }

    /// Returns the command, if any, with which the leader responds to the use of its memory and disks. It may also remove other
    /// data than [`StateMachine::release_memory`] does.
    fn relieve(&self, time: LogTime, pressure: Pressure) -> Option<Self::Command> {
        pressure.is_low().then(|| self.release_memory(time))?
    }

    /// Returns the part of [`StateMachine::memory_bytes`] that goes away without an operator.
    fn transient_bytes(&self) -> u64 {
        0
    }

    /// Returns the memory that accepted work needs to end, in addition to [`StateMachine::memory_bytes`]. New data cannot use it.
    fn reserved_bytes(&self) -> u64 {
        0
    }

    /// Whether a command of the kind [`Growth::Continues`] adds only transient data, and brings accepted work closer to its end.
    fn advances_work(&self, _: &Self::Command) -> bool {
        false
    }

    /// Sets the reason why this replica, if it leads, starts no work. Only queries and metrics may depend on it.
    fn set_shortage(&mut self, _: Option<Shortage>) {}

    /// Returns the empty state.
    fn new() -> Self;

    /// Sets whether the events of the next entry count toward the metrics of this replica. Only the leader that has proposed an
    /// entry counts them, so that the sum over all replicas contains no event twice, not even after a restart. This must not
    /// affect the replicated state.
    fn set_counting(&mut self, _: bool) {}

    /// Advances the time to `ctx.time` before the operations of the entry are applied. Does a limited amount of work. If work
    /// remains, [`StateMachine::next_deadline`] is not in the future.
    fn advance(&mut self, ctx: &mut ApplyContext<'_, Self::Event>);

    /// Applies one operation. Must not panic on any input.
    fn apply(
        &mut self,
        ctx: &mut ApplyContext<'_, Self::Event>,
        command: Self::Command,
    ) -> Result<Self::Reply, Error>;

    /// Returns the time at which [`StateMachine::advance`] next has work. At that time, the leader proposes an entry, even if
    /// it has no operations for it.
    fn next_deadline(&self) -> Option<LogTime>;

    /// Answers a query. Only the leader calls this, with its `leader_state`. Another node may have to decode the answer,
    /// so it must contain only values that exist at machine level `level`.
    fn query(
        &self,
        leader_state: &Self::LeaderState,
        now: LogTime,
        level: u16,
        query: Self::Query,
    ) -> Result<Self::Answer, Error>;

    /// Returns the key to wait for if this command would find nothing now, for example a lease request on an empty
    /// queue. A waiting command is not logged. By default, no command waits.
    ///
    /// Whether there is a key is replicated behavior, because every replica checks it again before it applies a command that
    /// may wait. Only the leader uses the value of the key.
    fn wait_key(&self, _: &Self::Command) -> Option<WaitKey> {
        None
    }

    /// Returns the object, if any, whose waiting commands may find something after this event.
    fn signaled_object(_: &Self::Event) -> Option<Name> {
        None
    }

    /// Returns the [`WaitKey::class`], if any, whose waiting commands may find something after this event, whatever their objects.
    fn signaled_class(_: &Self::Event) -> Option<u64> {
        None
    }

    /// Returns the reply to a command whose wait has timed out.
    fn wait_timeout_reply(_: &Self::Command) -> Self::Reply {
        unreachable!("a command waits only if it has a key to wait for")
    }

    /// Returns the key of the object whose change this query waits for, or `None` if it can be answered now. Different objects
    /// may have the same key. By default, no query waits.
    fn watch_key(&self, _: &Self::Query) -> Option<u64> {
        None
    }

    /// Like [`StateMachine::watch_key`], for a query that waits for a change of any of several objects. The list is empty if the
    /// query can be answered now.
    fn watch_keys(&self, query: &Self::Query) -> Vec<u64> {
        Vec::from_iter(self.watch_key(query))
    }

    /// Returns the key, if any, whose waiting queries this event wakes, in addition to [`StateMachine::changed_keys`].
    fn signaled_key(_: &Self::Event) -> Option<u64> {
        None
    }

    /// Whether a query that waits for the key of this event may have an answer now. If not, its other objects are not examined. Of
    /// the events of an entry that have the same key, only one is passed.
    fn may_end_watch(&self, _: &Self::Query, _: &Self::Event) -> bool {
        true
    }

    /// Returns the keys of the objects that the last entry has changed. It is called only while queries wait.
    fn changed_keys(&self) -> impl Iterator<Item = u64> {
        std::iter::empty()
    }

    /// Starts a snapshot of the current state, which is then read in parts, called *slices*. Later changes do not affect its
    /// slices, because overwritten values are copied first. Only one snapshot is in progress at a time, and another call starts
    /// a new one.
    ///
    /// Every version that supports the active machine level must be able to restore the snapshot. This is the case if
    /// the state contains only data that commands of that level have added.
    fn snapshot_begin(&mut self);

    /// Returns the next slice of the snapshot, or `None` when it is complete. A slice has about `bytes_max` bytes and
    /// at least one record.
    fn snapshot_slice(&mut self, bytes_max: usize) -> Option<Vec<u8>>;

    /// Restores one slice into a state that [`StateMachine::new`] has created. The slices must be restored in order.
    fn restore_slice(&mut self, slice: &[u8]) -> Result<(), crate::codec::CodecError>;

    /// Completes the state after the last slice: rebuilds derived data such as indexes, and checks the invariants.
    fn finish_restore(&mut self) -> Result<(), crate::codec::CodecError>;

    /// Ends all sessions and leases, because this state was restored for a new cluster. The counter in `ctx` is already raised.
    /// Returns the duration of the longest of these leases in milliseconds. Only the process that performs the restore calls
    /// this, before any replica has the state. The method therefore need not limit its work, and is not part of the replicated
    /// behavior.
    fn end_sessions(&mut self, ctx: &mut ApplyContext<'_, Self::Event>) -> u64;

    /// Returns a cheap digest of the state (counters, next IDs), which is part of the hash that replicas compare. Every
    /// version that supports this machine level must return the same number for the same state, so the digest must not
    /// include generated texts.
    fn digest(&self, level: u16) -> u64;

    /// Returns the values of a state machine that has a [`StateMachine::VALUES_LEVEL`].
    fn values(&self) -> Option<&Values> {
        None
    }

    /// Like [`StateMachine::values`], for a change.
    fn values_mut(&mut self) -> Option<&mut Values> {
        None
    }

    /// Returns the size of the stored values to which the rows refer, in bytes. Like [`StateMachine::memory_bytes`], it is an
    /// estimate.
    fn stored_bytes(&self) -> u64 {
        0
    }

    /// Visits exactly the fields of a reply that [`Values::show`] has produced, always in the same order.
    fn reply_fields(_: &mut Self::Reply, _visit: &mut impl FnMut(Field<'_>)) {}

    /// Like [`StateMachine::reply_fields`], for an answer.
    fn answer_fields(_: &mut Self::Answer, _visit: &mut impl FnMut(Field<'_>)) {}

    /// Removes the leases that lack a value from a reply, and returns the command that would end them. `lacks` has an element for
    /// each of the [`StateMachine::reply_fields`].
    fn withhold(_: &mut Self::Reply, _lacks: &[Option<Lack>]) -> Option<Self::Command> {
        None
    }

    /// Makes an answer show its lost values, whose fields are empty, or returns the error that replaces it. `is_lost` has an
    /// element for each of the [`StateMachine::answer_fields`].
    fn mark_lost(_: &mut Self::Answer, _is_lost: &[bool]) -> Result<(), Error> {
        Ok(())
    }

    /// Names the objects that have a value among these addresses, for operators. It reads all rows.
    fn owners_of(&self, _: &Ranges) -> Vec<String> {
        Vec::new()
    }

    /// Whether the reply to a command can permit the deletion of files that belong to the ID of the cluster. A copy of a store
    /// rejects such a command before it is logged.
    fn deletes_files(_: &Self::Command) -> bool {
        false
    }

    /// Returns the checked command of a row. Only the leader calls this.
    fn command_of_row(_: &InboxRow) -> Result<Self::Command, Error> {
        Err(Error::unimplemented("a request through the database"))
    }

    /// Replaces [`StateMachine::snapshot_slice`] while the values are active. The slice stays empty if the snapshot is complete.
    fn snapshot_fill(&mut self, slice: &mut Slice) {
        slice.rows = self.snapshot_slice(slice.bytes_max).unwrap_or_default();
    }
}

/// The volatile state of a leader. Its times are readings of the leader's [`LoopClock`](crate::lease::LoopClock), which
/// pauses while the leader's loop is stalled.
pub trait LeaderState<M: StateMachine>: Send + 'static {
    /// Creates the state at the start of a leader term. The expiry timer of every live lease must start at `now`, never
    /// earlier.
    fn new(machine: &M, now: MonoInstant) -> Self;

    /// Records that a renewal was received. It delays the expiry of its leases until
    /// [`LeaderState::renewal_confirmed`] is called.
    fn renewal_received(&mut self, machine: &M, renewal: &M::Renewal, receipt: MonoInstant);

    /// Acknowledges the leases that are live in `machine` and whose end is not proposed, and restarts their timers from
    /// `receipt`. Called after a quorum has confirmed a ReadIndex that started after the renewal was received, and
    /// `machine` has applied that index. Another node may have to decode the acknowledgement, so it must contain only
    /// values that exist at the active machine level.
    fn renewal_confirmed(
        &mut self,
        machine: &M,
        renewal: M::Renewal,
        receipt: MonoInstant,
    ) -> Result<M::Renewed, Error>;

    /// Updates the timers after an entry with this event was applied. A grant starts a timer, and the end of a lease
    /// stops it.
    fn event_applied(&mut self, machine: &M, event: &M::Event, now: MonoInstant);

    /// Appends the commands that must be proposed now, such as expiries and the ends of revoked leases. Each call
    /// returns a limited number, and each command is returned only once until it is applied.
    fn take_due_commands(&mut self, machine: &M, now: MonoInstant, out: &mut Vec<M::Command>);

    /// Returns the time at which [`LeaderState::take_due_commands`] next has commands.
    fn next_due(&self) -> Option<MonoInstant>;

    /// Receives the current time. It is called before each query, for answers that contain the time left on a timer.
    fn query_received(&mut self, _now: MonoInstant) {}

    /// Records that a retry receives another copy of a reply, and removes the leases from it that were withdrawn.
    fn reply_repeated(&mut self, _machine: &M, _reply: &mut M::Reply) {}

    /// Receives the command of [`StateMachine::withhold`] for one copy of a reply in this term. Returns the part of it for the
    /// leases that no other copy can deliver, which are then *withdrawn*.
    fn withdraw(&mut self, _machine: &M, _command: M::Command) -> Option<M::Command> {
        None
    }
}
