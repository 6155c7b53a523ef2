//! The state that a group has only while it leads: the machine's [`LeaderState`], and the clock that produces the log time. The log
//! opens each term with an entry without operations. The state is created when that *opening entry* is applied, because all entries
//! of earlier terms are then applied too. The state is dropped as soon as the leadership ends.

use super::Group;
use super::entry::{self, Header, LoggedOp};
use super::log_time::{self, TermClock};
use super::pending::{Batch, ReplyTarget};
use super::reads::Read;
use crate::error::{Code, Error};
use crate::machine::{LeaderState, Op, Origin, StateMachine};
use crate::planted::{self, Bug};
use crate::replica::request::Response;
use crate::types::{ClockReading, FencingToken, LogIndex, LogTime, MonoInstant, Term};
use std::time::Duration;

/// The limit on entries of the leader that are committed but not applied. At the limit, the leader proposes no more,
/// because its own disk is slower than those of the majority.
const APPLY_LAG_MAX: usize = 8;

/// The minimum time between two calls of [`LeaderState::take_due_commands`], so that leases that expire close together share an
/// entry.
const DUE_CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// The minimum time between two state hashes in the log. It gives all members time to report their own hashes.
const HASH_INTERVAL: Duration = Duration::from_secs(1);

/// The state of a leader in its term.
pub(super) struct LeaderTerm<M: StateMachine> {
    pub(super) term: u64,
    pub(super) leader_state: M::LeaderState,
    /// The clock that produces the log time of new entries.
    log_clock: TermClock,
    last_due_check: MonoInstant,
    /// The index and the time of the last state hash that was logged.
    last_hash: (u64, MonoInstant),
    /// The log index of the last *eviction*, a command that removes data when memory is low. The leader proposes the next one
    /// only after this index is applied.
    pub(super) last_eviction_index: LogIndex,
    /// Set when memory is low and some of the responses that are stored for retries have expired. Only applying an entry
    /// removes them, so the leader proposes one even if it has no operations.
    pub(super) needs_entry_to_free_responses: bool,
}

impl<M: StateMachine> LeaderTerm<M> {
    /// Returns the state hash for the header of the next entry, if it is time to log one.
    fn next_state_hash(
        &mut self,
        (index, hash): (LogIndex, u64),
        now: ClockReading,
    ) -> Option<(LogIndex, u64)> {
        let due = index.0 > self.last_hash.0
            && now.mono.saturating_duration_since(self.last_hash.1) >= HASH_INTERVAL;
        due.then(|| {
            self.last_hash = (index.0, now.mono);
            (index, hash)
        })
    }
}

/// An entry that the log is about to accept or refuse.
pub(in crate::replica) struct NextEntry<C> {
    header: Header,
    batch: Batch<C>,
}

impl<C> NextEntry<C> {
    pub(in crate::replica) fn payload(&self) -> Vec<u8> {
        entry::assemble(&self.header, &self.batch.encoded)
    }

    /// Returns the positions and the IDs of the operations that come from an inbox.
    pub(in crate::replica) fn rows(&self) -> Vec<(usize, u64)> {
        let row = |(at, waiter): (usize, &ReplyTarget)| match waiter {
            ReplyTarget::Row(id) => Some((at, *id)),
            _ => None,
        };
        self.batch
            .waiters
            .iter()
            .enumerate()
            .filter_map(row)
            .collect()
    }
}

impl<M: StateMachine> Group<M> {
    /// Creates the leader state after the entry that opened this term is applied.
    pub(in crate::replica) fn begin_leader_term(&mut self, now: ClockReading, term: u64) {
        let mut leader_state = M::LeaderState::new(&self.state.machine, self.loop_clock.reading());
        // Renewals may have arrived since the election, when there was no leader state to record them.
        for read in self.reads.waiting() {
            if let Read::Renew {
                renewal, receipt, ..
            } = read
            {
                leader_state.renewal_received(&self.state.machine, renewal, *receipt);
            }
        }
        self.leader_term = Some(LeaderTerm {
            term,
            leader_state,
            log_clock: TermClock::new(self.state.time, now.mono),
            last_due_check: now.mono,
            last_hash: (self.state.index.0, now.mono),
            last_eviction_index: LogIndex::default(),
            needs_entry_to_free_responses: false,
        });
        self.activate_level(now, term);
    }

    /// Fails the requests that are not proposed. The others wait for the outcome of their entry until `until`.
    pub(in crate::replica) fn end_leader_term(&mut self, until: MonoInstant) {
        self.leader_term = None;
        self.pending_level = 0;
        let error = self.no_quorum();
        for waiter in self.pending.end_leader_term(until) {
            self.fail(&waiter, &error);
        }
        for id in [self.wait_queues.take_all(), self.watches.take_all()].concat() {
            self.respond(id, Err(error.clone()));
        }
        for read in self.reads.take_all() {
            self.respond(read.id(), Err(error.clone()));
        }
    }

    /// Fails the operations that this replica has proposed in an earlier term and whose outcome it will not learn: they have waited
    /// too long, or an installed snapshot covers their entry. `snapshot_index` is 0 without a snapshot.
    pub(in crate::replica) fn fail_unresolved(&mut self, now: ClockReading, snapshot_index: u64) {
        let unresolved = self.pending.take_unresolved(now.mono, snapshot_index);
        if unresolved.is_empty() {
            return;
        }
        let error = Error::new(
            Code::OutcomeUnknown,
            "the leader changed before the operation was confirmed, so its outcome is unknown; retry it only with the same idempotency key",
        );
        for waiter in unresolved {
            self.fail(&waiter, &error);
        }
    }

    /// Fails all proposed operations, after the end of their term.
    pub(in crate::replica) fn fail_proposed(&mut self, now: ClockReading, error: &Error) {
        for waiter in self.pending.take_unresolved(now.mono, u64::MAX) {
            self.fail(&waiter, error);
        }
    }

    /// Returns the time of the store, and the highest number that any leader can have issued until then.
    pub(in crate::replica) fn counter_at(&self, now: ClockReading) -> (LogTime, FencingToken) {
        let time = self.target_log_time(now).unwrap_or(self.state.time);
        (time, self.state.counter_at(self.state.time, time))
    }

    /// Answers the reads that are confirmed, and the watches whose wait has ended.
    pub(in crate::replica) fn answer_reads(&mut self, now: ClockReading) {
        self.serve_reads(now);
        self.expire_watches(now);
    }

    /// Adds the operations to the next entry that time or earlier entries have made due.
    pub(in crate::replica) fn collect_due_ops(&mut self, now: ClockReading) {
        let Some(mut leader_term) = self.leader_term.take() else {
            return;
        };
        self.expire_waiting(now);
        self.propose_woken_ops();
        self.propose_due_commands(&mut leader_term, now);
        self.activate_level(now, leader_term.term);
        self.leader_term = Some(leader_term);
    }

    /// Starts a round for the waiting reads at this tick if necessary, and returns its context (see `reads.rs`).
    pub(in crate::replica) fn next_round(&mut self, tick: u64) -> Option<Vec<u8>> {
        if self.is_outdated() && !planted::is_active(Bug::OutdatedStateRead) {
            return None;
        }
        self.reads.begin(tick)
    }

    /// Records that the log has confirmed the leadership for a round, when the entries up to `index` were committed.
    pub(in crate::replica) fn confirm_round(&mut self, context: &[u8], index: u64) {
        self.reads.confirm(context, index);
    }

    fn propose_due_commands(&mut self, leader_term: &mut LeaderTerm<M>, now: ClockReading) {
        let reading = self.loop_clock.reading();
        let due = leader_term
            .leader_state
            .next_due()
            .is_some_and(|due| due <= reading);
        if !due
            || now
                .mono
                .saturating_duration_since(leader_term.last_due_check)
                < DUE_CHECK_INTERVAL
        {
            return;
        }
        leader_term.last_due_check = now.mono;
        let mut commands = Vec::new();
        leader_term
            .leader_state
            .take_due_commands(&self.state.machine, reading, &mut commands);
        for mut command in commands {
            if self.check_capacity(&mut command).is_err() {
                // There is no memory for the command's work, so the leader logs a form of it that only schedules a retry.
                M::postpone(&mut command, self.log_time_in(leader_term, now));
            }
            self.enqueue_own(leader_term.term, command);
        }
    }

    /// Adds a command of the leader itself to the next entry. If a member does not support the command, drops it and returns
    /// `false`, because that member could not apply the entry.
    pub(super) fn enqueue_own(&mut self, term: u64, command: M::Command) -> bool {
        let is_supported = M::command_level(&command) <= self.level_for_new_entries();
        if is_supported {
            let op = Op {
                origin: Origin::Leader(Term(term)),
                command,
            };
            self.enqueue(LoggedOp::new(op, false), ReplyTarget::Own);
        }
        is_supported
    }

    /// Returns the time toward which the log time moves: the clock of the store, or the median of the voters' wall clocks, if those
    /// of a majority are known.
    pub(super) fn target_log_time(&self, now: ClockReading) -> Option<LogTime> {
        if let Some((at, time_ms)) = self.store_clock {
            let age_ms = now.mono.saturating_duration_since(at).as_millis() as u64;
            return Some(LogTime(time_ms.saturating_add(age_ms)));
        }
        log_time::target(&self.reports, self.config.node, &self.members, now)
    }

    /// Returns the current log time of this leader, which is not before that of the last applied entry.
    pub(super) fn log_time(&self, now: ClockReading) -> LogTime {
        let leader_term = self.leader_term.as_ref();
        leader_term.map_or(self.state.time, |term| self.log_time_in(term, now))
    }

    /// Like [`Self::log_time`], but also works while its caller has taken the state of the term out of `self`.
    fn log_time_in(&self, leader_term: &LeaderTerm<M>, now: ClockReading) -> LogTime {
        let time = leader_term
            .log_clock
            .peek(now.mono, self.target_log_time(now));
        time.max(self.state.time)
    }

    /// Returns the next entry, unless the previous one is after `committed`, or too many entries are *in flight*, which means
    /// proposed but not applied. Operations that arrive in the meantime share the next entry. The caller passes the entry to
    /// [`Self::proposed`] or to [`Self::refused`]. If an entry `is_needed`, it may have no operations.
    pub(in crate::replica) fn next_entry(
        &mut self,
        now: ClockReading,
        committed: u64,
        is_needed: bool,
    ) -> Option<NextEntry<M::Command>> {
        let in_flight = self.pending.newest_in_flight();
        let busy = in_flight
            .is_some_and(|(newest, unapplied)| newest > committed || unapplied >= APPLY_LAG_MAX);
        // The level is 0 until a new cluster has activated its first one.
        let level = self.level_for_new_entries();
        if busy || level == 0 {
            return None;
        }
        let (target, deadline) = (
            self.target_log_time(now),
            self.state.machine.next_deadline(),
        );
        let leader_term = self.leader_term.as_mut()?;
        let needs_empty_entry = in_flight.is_none()
            && (is_needed
                || leader_term.needs_entry_to_free_responses
                || deadline.is_some_and(|at| at <= leader_term.log_clock.peek(now.mono, target)));
        let batch = self.pending.take_batch();
        let batch = batch.or_else(|| needs_empty_entry.then(Batch::default))?;
        leader_term.needs_entry_to_free_responses = false;
        let time = leader_term.log_clock.stamp(now.mono, target);
        let check = leader_term.next_state_hash(self.state.hash(), now);
        let header = Header::new(level, time, check);
        Some(NextEntry { header, batch })
    }

    /// Records that the log has accepted an entry at this index.
    pub(in crate::replica) fn proposed(
        &mut self,
        entry: NextEntry<M::Command>,
        index: u64,
        term: u64,
    ) {
        self.pending
            .proposed(index, term, entry.header, entry.batch);
    }

    /// Takes back an entry that the log has not accepted. Its operations are proposed later.
    pub(in crate::replica) fn refused(&mut self, entry: NextEntry<M::Command>) {
        if !entry.batch.ops.is_empty() {
            self.pending.put_back(entry.batch);
        }
    }

    /// Returns the index of the newest entry in flight.
    pub(in crate::replica) fn newest_in_flight(&self) -> Option<u64> {
        self.pending.newest_in_flight().map(|(index, _)| index)
    }

    /// Answers the reads for which a majority has confirmed the leadership, and whose read index is applied.
    fn serve_reads(&mut self, now: ClockReading) {
        while let Some(reads) = self.reads.take_answerable(self.state.index.0) {
            for read in reads {
                let Some(leader_term) = &mut self.leader_term else {
                    let error = self.no_quorum();
                    self.respond(read.id(), Err(error));
                    continue;
                };
                let machine = &self.state.machine;
                let (id, result) = match read {
                    Read::Query {
                        id,
                        query,
                        wait_until,
                    } => {
                        self.serve_query(now, id, query, wait_until);
                        continue;
                    }
                    Read::Renew {
                        id,
                        renewal,
                        receipt,
                    } => {
                        let renewed = leader_term
                            .leader_state
                            .renewal_confirmed(machine, renewal, receipt);
                        (id, renewed.map(Response::Renewed))
                    }
                    Read::Index { id } => (id, Ok(Response::ReadIndex(self.state.index))),
                };
                self.respond(id, result);
            }
        }
    }

    /// Returns the time at which the leader next has work without a new input.
    pub(super) fn next_leader_wake(
        &self,
        leader_term: &LeaderTerm<M>,
        now: ClockReading,
    ) -> Option<MonoInstant> {
        // The timers of the leader, such as those of leases, use the loop clock.
        let timer = leader_term.leader_state.next_due().map(|due| {
            self.loop_clock
                .mono_at(due)
                .max(leader_term.last_due_check + DUE_CHECK_INTERVAL)
        });
        let timer = timer.filter(|due| *due > now.mono);
        // A deadline of the state machine is a log time. It needs a new entry, and therefore waits until all proposed entries
        // are applied.
        let idle = self.pending.newest_in_flight().is_none();
        let deadline = self
            .state
            .machine
            .next_deadline()
            .filter(|_| idle)
            .map(|deadline| {
                let left = deadline.saturating_ms_since(
                    leader_term
                        .log_clock
                        .peek(now.mono, self.target_log_time(now)),
                );
                now.mono + Duration::from_millis(left.max(1))
            });
        [timer, deadline].into_iter().flatten().min()
    }
}
