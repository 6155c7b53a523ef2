//! Applies committed entries to the state and sends the outcomes to the callers.
//!
//! The outcome of a long poll can be that it *found nothing*, like a lease request on an empty queue. The operation then waits
//! in a queue of `wait_queues.rs`.

use super::Group;
use super::entry::{self, LoggedOp};
use super::pending::{KnownEntry, ReplyTarget};
use super::replicated_state::Outcome;
use super::requests::busy;
use super::wait_queues::{QueuePosition, WaitingOp};
use crate::error::{Code, Error};
use crate::machine::{LeaderState, Op, StateMachine};
use crate::replica::output::Output;
use crate::replica::request::{RequestId, Response};
use crate::types::{ClockReading, FencingToken, LogIndex, LogTime, MonoInstant, Term};

impl<M: StateMachine> Group<M> {
    /// Counts a committed entry toward the next snapshot. `memory_bytes` is what the log needs for it.
    pub(in crate::replica) fn count_entry(&mut self, bytes: u64, memory_bytes: u64) {
        self.snapshots.applied_bytes += bytes;
        self.snapshots.applied_memory_bytes += memory_bytes;
    }

    /// Returns what this replica knows about the entry that is applied next, and fails the operations that it has replaced.
    fn applying(&mut self, index: LogIndex, term: Term) -> KnownEntry<M::Command> {
        let known = self.pending.applying(index.0, term.0);
        if !known.superseded.is_empty() {
            let error = Error::new(
                Code::NoQuorum,
                "a newer leader replaced the log entry of this operation, which was not executed; retry it",
            );
            for waiter in &known.superseded {
                self.fail(waiter, &error);
            }
        }
        known
    }

    /// Applies an entry that only concerns the log.
    pub(in crate::replica) fn apply_empty(&mut self, index: LogIndex, term: Term) {
        self.applying(index, term);
        self.state.apply_empty(index, term);
    }

    /// Applies the entry with which the owner of a store opens its epoch. It moves the time and the counter forward.
    pub(in crate::replica) fn apply_opening(
        &mut self,
        index: LogIndex,
        term: Term,
        time: LogTime,
        counter: FencingToken,
    ) {
        self.state.time = self.state.time.max(time);
        self.state.token_last = self.state.token_last.max(counter);
        self.apply_empty(index, term);
    }

    /// Applies an entry with operations. `rows` has the positions and the IDs of those that come from an inbox. Returns the rows
    /// that were rejected. An error is fatal.
    pub(in crate::replica) fn apply(
        &mut self,
        now: ClockReading,
        index: LogIndex,
        term: Term,
        payload: &[u8],
        rows: &[(usize, u64)],
    ) -> Result<Vec<(u64, Error)>, String> {
        let known = self.applying(index, term);
        self.state.machine.set_counting(known.entry.is_some());
        let decoded = match known.entry {
            Some(entry) => entry,
            None => entry::decode(payload)
                .map_err(|error| format!("entry {index} of term {term} cannot be read: {error}"))?,
        };
        self.check_entry_level(index, decoded.header.level)?;
        self.entry_bytes.record(payload.len() as f64);
        self.entry_operations.record(decoded.ops.len() as f64);
        let mut events = Vec::new();
        let mut outcomes = std::mem::take(&mut self.outcomes);
        self.state
            .apply(index, term, decoded, &mut events, &mut outcomes);
        let rejection = |(at, row): &(usize, u64)| match outcomes.get(*at)? {
            Outcome::Response(Err(error)) => Some((*row, error.clone())),
            _ => None,
        };
        let rejected = rows.iter().filter_map(rejection).collect();
        // Outcomes come first, so that an operation that found nothing is back in its wait queue when a later event of the same
        // entry wakes that queue.
        for (waiter, outcome) in known.waiters.into_iter().zip(outcomes.drain(..)) {
            self.deliver_outcome(now, waiter, outcome);
        }
        for event in &events {
            self.handle_event(event);
        }
        self.wake_watches(now, &events);
        if !events.is_empty() {
            self.out.push(Output::Events(events));
        }
        self.outcomes = outcomes;
        self.outcomes.clear();
        Ok(rejected)
    }

    /// Passes an event to the leader state, and wakes the operations that wait for it. Does nothing on a follower.
    fn handle_event(&mut self, event: &M::Event) {
        if let Some(leader_term) = &mut self.leader_term {
            let now = self.loop_clock.reading();
            leader_term
                .leader_state
                .event_applied(&self.state.machine, event, now);
            if let Some(object) = M::signaled_object(event) {
                self.wait_queues.wake(object);
            }
            if let Some(class) = M::signaled_class(event) {
                self.wait_queues.wake_class(class);
            }
        }
    }

    /// Sends the outcome of an operation to its caller.
    fn deliver_outcome(&mut self, now: ClockReading, waiter: ReplyTarget, outcome: Outcome<M>) {
        match (waiter, outcome) {
            (ReplyTarget::Own | ReplyTarget::Row(_), _) => {}
            (ReplyTarget::Caller(id), Outcome::Response(result)) => self.respond(id, result),
            (ReplyTarget::Waiting { id, position, .. }, Outcome::Response(result)) => {
                self.wait_queues.found(id, position.as_ref());
                self.respond(id, result);
            }
            (ReplyTarget::Caller(id), Outcome::Placeholders(it)) => {
                self.respond_with_values(id, it);
            }
            (ReplyTarget::Waiting { id, position, .. }, Outcome::Placeholders(response)) => {
                self.wait_queues.found(id, position.as_ref());
                self.respond_with_values(id, response);
            }
            (
                ReplyTarget::Waiting {
                    id,
                    until,
                    position,
                },
                Outcome::Waits(op),
            ) => {
                self.return_to_queue(now, id, op, until, position);
            }
            (ReplyTarget::Caller(id) | ReplyTarget::Waiting { id, .. }, _) => {
                unreachable!(
                    "request {id:?} was logged as another kind of operation than it waits for"
                )
            }
        }
    }

    /// Returns an operation that found nothing to its old position in its wait queue, if it may wait longer.
    fn return_to_queue(
        &mut self,
        now: ClockReading,
        id: RequestId,
        op: Op<M::Command>,
        until: MonoInstant,
        position: Option<QueuePosition>,
    ) {
        let wanted = self.wait_queues.found_nothing(id, position.as_ref());
        if self.leader_term.is_none() {
            let error = self.no_quorum();
            return self.respond(id, Err(error));
        }
        if !wanted || until <= now.mono {
            return self.respond(id, Ok(found_nothing(&op)));
        }
        match self.state.machine.wait_key(&op.command) {
            Some(_) if position.is_none() && self.wait_queues.is_full() => {
                self.respond(id, Err(busy("too many callers are waiting for work")));
            }
            Some(key) => self
                .wait_queues
                .add(key, WaitingOp { id, op, until }, position),
            None => self.enqueue(
                LoggedOp::new(op, true),
                ReplyTarget::Waiting {
                    id,
                    until,
                    position,
                },
            ),
        }
    }

    /// Proposes the waiting operations that may now find something.
    pub(super) fn propose_woken_ops(&mut self) {
        let mut wait_queues = std::mem::take(&mut self.wait_queues);
        let (machine, pending, config) = (&self.state.machine, &mut self.pending, &self.config);
        let mut refused = Vec::new();
        wait_queues.take_woken(
            |command| machine.wait_key(command),
            |WaitingOp { id, op, until }, position| {
                let waiter = ReplyTarget::Waiting {
                    id,
                    until,
                    position: Some(position),
                };
                refused.extend(pending.push(config, LoggedOp::new(op, true), waiter).err());
            },
        );
        self.wait_queues = wait_queues;
        refused
            .iter()
            .for_each(|waiter| self.reject_too_large(waiter));
    }

    /// Replies to the operations whose wait has timed out.
    pub(super) fn expire_waiting(&mut self, now: ClockReading) {
        for WaitingOp { id, op, .. } in self.wait_queues.take_expired(now.mono) {
            self.respond(id, Ok(found_nothing(&op)));
        }
    }
}

/// Returns the response to a command whose wait has timed out.
fn found_nothing<M: StateMachine>(op: &Op<M::Command>) -> Response<M> {
    Response::Executed(M::wait_timeout_reply(&op.command), false)
}
