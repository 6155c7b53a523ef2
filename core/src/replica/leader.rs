//! The state that a replica has only while it leads: the machine's [`LeaderState`], the clock that produces the log time, and
//! the hashes by which `agreement` detects replicas that have diverged. Raft opens each term with an empty entry. The state is
//! created when that *opening entry* is applied, because all entries of earlier terms are then applied too. The state is
//! dropped as soon as the leadership ends.

use super::agreement::Hash;
use super::entry::{Header, LoggedOp};
use super::followers::CommitTimes;
use super::log_time::{self, TermClock};
use super::pending::ReplyTarget;
use super::reads::Read;
use super::replica::Replica;
use super::request::Response;
use crate::error::{Code, Error};
use crate::machine::{LeaderState, Op, Origin, StateMachine};
use crate::types::{ClockReading, LogIndex, LogTime, MonoInstant, NodeId, Term};
use quorate_proto::peer::RaftMessage;
use raft::eraftpb::MessageType;
use std::collections::BTreeMap;
use std::time::Duration;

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
    /// The state hashes that the other members have reported.
    pub(super) hashes: BTreeMap<NodeId, Hash>,
    /// The last state hash that a majority has in common.
    pub(super) agreed: Option<Hash>,
    pub(super) commit_times: CommitTimes,
}

impl<M: StateMachine> Replica<M> {
    /// Detects the start or the end of this replica's leadership. Must be called after everything that may change it.
    pub(super) fn update_leadership(&mut self, now: ClockReading) {
        let leads = self.is_leader().then(|| self.term());
        if self.elected.is_some_and(|(term, _)| leads != Some(term)) {
            self.end_leader_term(now);
        }
        if let (Some(term), None) = (leads, self.elected) {
            // When raft-rs becomes leader, it appends the opening entry, which is still the last one.
            self.elected = Some((term, self.raw.raft.raft_log.last_index()));
        }
    }

    /// Creates the leader state after the entry that opened this term is applied.
    pub(super) fn begin_leader_term(&mut self, now: ClockReading, term: u64) {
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
            hashes: BTreeMap::new(),
            agreed: None,
            commit_times: CommitTimes::default(),
        });
        self.activate_level(now);
    }

    fn end_leader_term(&mut self, now: ClockReading) {
        self.elected = None;
        self.leader_term = None;
        self.transfer = None;
        self.pending_level = 0;
        self.abandon_membership_change();
        let error = self.no_quorum();
        let until = now.mono + self.election_timeout.max() * 2;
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
    pub(super) fn fail_unresolved(&mut self, now: ClockReading, snapshot_index: u64) {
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

    /// Performs the work of a leader before the ready state of raft-rs is processed.
    pub(super) fn lead(&mut self, now: ClockReading) {
        self.serve_reads(now);
        self.expire_watches(now);
        if self.leader_term.is_some() {
            self.continue_membership_change(now);
        }
        let Some(mut leader_term) = self.leader_term.take() else {
            return;
        };
        self.expire_waiting(now);
        self.propose_woken_ops();
        self.propose_due_commands(&mut leader_term, now);
        self.activate_level(now);
        self.propose(&mut leader_term, now);
        self.leader_term = Some(leader_term);
        if let Some(context) = self.reads.begin(self.ticks) {
            self.raw.read_index(context);
        }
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

    /// Returns the time toward which the log time moves: the median of the voters' wall clocks, if those of a majority are known.
    fn target_log_time(&self, now: ClockReading) -> Option<LogTime> {
        log_time::target(&self.reports, self.config.node, &self.members, now)
    }

    /// Returns the current log time of this leader, which is not before that of the last applied entry.
    pub(super) fn log_time(&self, now: ClockReading) -> LogTime {
        let leader_term = self.leader_term.as_ref();
        leader_term.map_or(self.state.time, |term| self.log_time_in(term, now))
    }

    /// Like [`Self::log_time`], but also works while [`Self::lead`] has taken the state of the term out of `self`.
    fn log_time_in(&self, leader_term: &LeaderTerm<M>, now: ClockReading) -> LogTime {
        let time = leader_term
            .log_clock
            .peek(now.mono, self.target_log_time(now));
        time.max(self.state.time)
    }

    /// Proposes the next entry, unless the previous one is not committed yet, or too many entries are *in flight*, which means
    /// proposed but not applied. Operations that arrive in the meantime share the next entry.
    fn propose(&mut self, leader_term: &mut LeaderTerm<M>, now: ClockReading) {
        let raft = &self.raw.raft;
        let committed = raft.raft_log.committed;
        let in_flight = self.pending.newest_in_flight();
        let busy = in_flight.is_some_and(|(newest, unapplied)| {
            newest > committed || unapplied >= super::APPLY_LAG_MAX
        });
        // The level is 0 until a new cluster has activated its first one.
        let unready = self.level_for_new_entries() == 0 || raft.lead_transferee.is_some();
        if busy || unready || !self.is_leader() || raft.term != leader_term.term {
            return;
        }
        let target = self.target_log_time(now);
        let deadline = self.state.machine.next_deadline();
        let needs_empty_entry = self.pending.newest_in_flight().is_none()
            && (leader_term.needs_entry_to_free_responses
                || deadline.is_some_and(|at| at <= leader_term.log_clock.peek(now.mono, target)));
        let batch = match self.pending.take_batch() {
            Some(batch) => batch,
            None if needs_empty_entry => super::pending::Batch::default(),
            None => return,
        };
        leader_term.needs_entry_to_free_responses = false;
        let time = leader_term.log_clock.stamp(now.mono, target);
        let header = Header::new(
            self.level_for_new_entries(),
            time,
            self.next_state_hash(leader_term, now),
        );
        let payload = super::entry::assemble(&header, &batch.encoded);
        match self.raw.propose(Vec::new(), payload) {
            Ok(()) => {
                let raft = &self.raw.raft;
                let (index, term) = (raft.raft_log.last_index(), raft.term);
                self.pending.proposed(index, term, header, batch);
            }
            // Raft has too many uncommitted bytes or is transferring the leadership. The batch is proposed later.
            Err(_) if !batch.ops.is_empty() => self.pending.put_back(batch),
            Err(_) => {}
        }
    }

    /// Returns the state hash for the header of the next entry, if it is time to log one.
    fn next_state_hash(
        &self,
        leader_term: &mut LeaderTerm<M>,
        now: ClockReading,
    ) -> Option<(LogIndex, u64)> {
        let (index, hash) = self.state.hash();
        let due = index.0 > leader_term.last_hash.0
            && now.mono.saturating_duration_since(leader_term.last_hash.1) >= HASH_INTERVAL;
        due.then(|| {
            leader_term.last_hash = (index.0, now.mono);
            (index, hash)
        })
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

    /// Remembers the commit index carried by the first message from each term's leader. A follower reports itself as ready when
    /// it has applied the entries up to this index.
    pub(super) fn record_catch_up_target(&mut self, kind: MessageType, message: &RaftMessage) {
        let is_from_leader = matches!(kind, MessageType::MsgAppend | MessageType::MsgHeartbeat);
        if is_from_leader
            && message.term >= self.term()
            && self
                .catch_up_target
                .is_none_or(|(term, _)| term < message.term)
        {
            self.catch_up_target = Some((message.term, message.commit));
        }
    }
}
