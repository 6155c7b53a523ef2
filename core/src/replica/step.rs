//! Accepts inputs. `step` updates the replica's state, and the next call of `turn` returns the outputs.

use super::entry::{Command, Control, LoggedOp};
use super::input::Input;
use super::levels::LEVEL_FIRST;
use super::members::Role;
use super::pending::ReplyTarget;
use super::reads::Read;
use super::replica::Replica;
use super::request::{Request, RequestId, Response};
use super::vote_restriction::VoteRestriction;
use super::wait_queues::WaitingOp;
use super::wire::{self, Refusal, View};
use crate::error::{Code, Error};
use crate::machine::{Growth, LeaderState, Op, Origin, StateMachine};
use crate::types::{ClockReading, LogIndex, MonoInstant, NodeId, Term};
use quorate_proto::peer::RaftMessage;
use raft::SnapshotStatus;
use raft::eraftpb::MessageType;

/// The number of consecutive heartbeats that must show that this replica has lost entries, or that its state has diverged,
/// before the replica stops. A single damaged message must not stop a follower, whereas a real problem shows again in the next
/// heartbeat.
pub(super) const HEARTBEATS_BEFORE_HALT: u32 = 3;

/// The delay before a rejected caller should retry, which is about the time that one entry takes to commit under load.
const RETRY_AFTER_MS: u64 = 50;

/// The limit on queries and renewals that wait for a majority to confirm the leadership (see `reads.rs`). Further ones are
/// rejected.
const READS_MAX: usize = 65_536;

impl<M: StateMachine> Replica<M> {
    /// Accepts an input. `now` must not go back.
    pub fn step(&mut self, now: ClockReading, input: Input<M>) {
        if self.halted {
            return;
        }
        self.advance_loop_clock(now);
        match input {
            Input::Tick => self.tick(now),
            Input::Message { from, message } => self.message(from, message),
            Input::Request {
                id,
                request,
                wait_until,
            } => self.request(now, id, request, wait_until),
            Input::Peer { node, report } => {
                if node != self.config.node && self.newest_members.get(node).is_some() {
                    self.reports.insert(node, (now.mono, report));
                }
            }
            Input::CallerGone(id) => {
                self.wait_queues.forget(id);
                self.watches.take(id);
            }
            Input::Members(members) => self.learn_members(members),
            Input::Persisted { ticket } => self.persisted(ticket),
            Input::SnapshotSliceWritten => self.snapshots.slice_written(),
            Input::SnapshotStored(meta) => self.snapshot_stored(now, meta),
            Input::SnapshotFailed => self.snapshot_failed(now.mono),
            Input::SnapshotReceived {
                from,
                message,
                restored,
            } => self.snapshot_received(from, message, *restored),
            Input::SnapshotSent { to, ok } => {
                let status = if ok {
                    SnapshotStatus::Finish
                } else {
                    SnapshotStatus::Failure
                };
                self.raw.report_snapshot(to.0, status);
            }
            Input::Unreachable(peer) => self.raw.report_unreachable(peer.0),
            Input::DiskNearlyFull(is_nearly_full) => self.disk_nearly_full = is_nearly_full,
            Input::Transfer => {
                if self.is_leader() {
                    self.transfer.get_or_insert_default();
                    self.transfer_leadership(now);
                }
            }
        }
        self.update_leadership(now);
    }

    /// Advances the loop's clock and checks whether a write takes too long.
    pub(super) fn advance_loop_clock(&mut self, now: ClockReading) {
        self.loop_clock.advance(now.mono);
        if self.pending_writes.is_empty() {
            self.disk_stuck = false;
        } else if self.pending_writes.age(self.loop_clock.reading())
            > self.election_timeout.max() * 2
        {
            self.disk_stuck = true;
            if self.is_leader() {
                // The disk of another node may work. The followers no longer receive heartbeats and elect a new leader.
                self.step_down(now);
            }
        }
    }

    fn tick(&mut self, now: ClockReading) {
        self.ticks += 1;
        self.update_room(now);
        self.fail_unresolved(now, 0);
        if self.is_leader() {
            // A damaged heartbeat may have set `suspected_loss`. A leader receives no later heartbeat that could clear it.
            self.suspected_loss = None;
            self.record_commit_time(now);
        } else if self.must_not_campaign() {
            return;
        } else if self.raw.raft.election_elapsed >= self.election_timeout.ticks_max() {
            // A learner starts no election, and would otherwise never notice that its leader is gone.
            self.step_down(now);
        }
        let timeout = self.election_timeout.draw(
            self.config.seed,
            self.config.node,
            Term(self.term()),
            self.campaigns,
        );
        self.raw.raft.set_randomized_election_timeout(timeout);
        let led = self.is_leader();
        if self.raw.tick() && !led {
            self.campaigns += 1;
        }
        self.transfer_leadership(now);
        self.release_memory(now);
    }

    /// Whether this node must not start an election. A node with a blocked disk must not lead. In addition, raft-rs
    /// asserts that the winner of an election has persisted its log, and that a snapshot is applied before an election
    /// starts.
    fn must_not_campaign(&self) -> bool {
        let raft = &self.raw.raft;
        let unsynced = raft.raft_log.persisted != raft.raft_log.last_index();
        let alone = raft.prs().is_singleton() && unsynced;
        self.disk_stuck || self.pending_writes.installing() || self.raw.snap().is_some() || alone
    }

    fn message(&mut self, from: NodeId, mut message: RaftMessage) {
        if message.snapshot.is_some() {
            // Snapshots arrive with their slices as SnapshotReceived.
            return;
        }
        if self.check_message(from, &message) {
            if self.raw.store().bytes() > self.config.follower_log_bytes_max() {
                // The log in memory is full, so new entries are dropped, and the leader sends them again until there is room.
                // Entries that the log already contains stay in the message, because the leader waits for their
                // acknowledgement.
                let last = self.raw.raft.raft_log.last_index();
                message.entries.retain(|entry| entry.index <= last);
            }
            self.step_raft(message);
        }
    }

    /// Whether the message may be passed to raft. Also processes the parts of the message that this module uses.
    pub(super) fn check_message(&mut self, from: NodeId, message: &RaftMessage) -> bool {
        let view = View {
            node: self.config.node,
            group: self.config.group,
            cluster: self.config.cluster,
            members: &self.newest_members,
            term: self.term(),
            last: self.raw.raft.raft_log.last_index(),
        };
        let kind = match wire::check(&view, from, message) {
            Ok(kind) => kind,
            Err(Refusal::Drop(reason)) => {
                tracing::warn!(peer = %from, kind = message.kind, reason, "dropped a peer's message");
                return false;
            }
            Err(Refusal::Fatal(reason)) => {
                let first = (0, VoteRestriction::new(Term(self.term())));
                let (count, _) = self.suspected_loss.get_or_insert(first);
                *count += 1;
                if *count >= HEARTBEATS_BEFORE_HALT {
                    self.halt(reason);
                }
                return false;
            }
        };
        // The heartbeat of an earlier leader does not show that the replica has the entries of the current one.
        if kind == MessageType::MsgHeartbeat && message.term >= self.term() {
            self.suspected_loss = None;
        }
        self.compare_hash(from, kind, message);
        if self.halted {
            return false;
        }
        self.record_catch_up_target(kind, message);
        if !self.may_elect(from, kind, message) {
            return false;
        }
        self.plant_old_quorum(from, kind, message);
        match kind {
            MessageType::MsgRequestVoteResponse | MessageType::MsgRequestPreVoteResponse => {
                // A candidate requests votes only when its log is synced, so a vote that arrives while the log is not synced
                // belongs to an earlier candidacy. It is dropped, because raft-rs asserts that the winner of an election has
                // persisted all entries.
                let log = &self.raw.raft.raft_log;
                log.persisted == log.last_index()
            }
            // The leader is transferring its leadership to this node, and asks it to start an election.
            MessageType::MsgTimeoutNow => !self.must_not_campaign(),
            _ => true,
        }
    }

    /// Whether the vote restriction, if there is one, allows this message. It affects only messages that belong to an election.
    /// A restriction also applies after a heartbeat has shown that this replica has lost entries, until a later heartbeat shows
    /// that the replica has them.
    fn may_elect(&mut self, from: NodeId, kind: MessageType, message: &RaftMessage) -> bool {
        let asks_for_vote = matches!(
            kind,
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote
        );
        let reported = self
            .suspected_loss
            .as_mut()
            .map(|(_, restriction)| restriction);
        let Some(restriction) = reported.or(self.vote_restriction.as_mut()) else {
            return true;
        };
        let log = &self.raw.raft.raft_log;
        let own = (Term(log.last_term()), LogIndex(log.last_index()));
        let candidate = match kind {
            _ if asks_for_vote => {
                let end = (Term(message.log_term), LogIndex(message.index));
                // A sender with a newer configuration is not recorded. It may know voters that this replica does not know, and
                // those could be the only ones that have the missing entries.
                if message.members_index <= self.newest_members.index.0 {
                    restriction.record_log_end(from, end);
                }
                end
            }
            // This replica is the candidate, and the restriction also applies to its vote for itself.
            MessageType::MsgRequestVoteResponse | MessageType::MsgRequestPreVoteResponse => own,
            kind => return kind != MessageType::MsgTimeoutNow,
        };
        let voters = self.newest_members.nodes(Role::votes);
        restriction.allows(
            candidate,
            own,
            voters.filter(|node| *node != self.config.node),
        )
    }

    /// Passes a checked message to raft.
    pub(super) fn step_raft(&mut self, message: RaftMessage) {
        if let Err(error) = self.raw.step(wire::to_raft(message)) {
            tracing::debug!(%error, "raft rejected a message");
        }
    }

    fn request(
        &mut self,
        now: ClockReading,
        id: RequestId,
        mut request: Request<M>,
        wait_until: Option<MonoInstant>,
    ) {
        if let Err(error) = self.check_request(&mut request) {
            return self.respond(id, Err(error));
        }
        match request {
            Request::Execute(op) => self.execute(id, op, wait_until),
            Request::Query(query) => self.reads.push(Read::Query {
                id,
                query,
                wait_until,
            }),
            Request::Renew(renewal) => {
                let receipt = self.loop_clock.reading();
                if let Some(leader_term) = &mut self.leader_term {
                    let machine = &self.state.machine;
                    leader_term
                        .leader_state
                        .renewal_received(machine, &renewal, receipt);
                }
                self.reads.push(Read::Renew {
                    id,
                    renewal,
                    receipt,
                });
            }
            Request::Control { principal, control } => {
                let (key, target) = (None, ReplyTarget::Caller(id));
                let is_activation = matches!(control, Control::Activate { .. });
                let op = LoggedOp {
                    origin: Origin::Client { principal, key },
                    command: Command::Control(control),
                };
                if is_activation {
                    self.pending.push_first(op, target);
                } else {
                    self.enqueue(op, target);
                }
            }
            Request::Change(change) => {
                if let Err(error) = self.change_members(now, id, &change) {
                    self.respond(id, Err(error));
                }
            }
            Request::Transfer(to) => {
                let result = self.transfer_to(now, to);
                self.respond(id, result.map(Response::Transferring));
            }
            Request::Progress => self.respond(id, Ok(Response::Progress(self.progress(now)))),
            Request::ReadIndex => self.reads.push(Read::Index { id }),
            Request::Snapshot(index) => self.request_snapshot(id, index),
        }
    }

    /// Returns an error for a request that this replica cannot accept now. May change the request (see `prepare_activation` and
    /// `check_memory`).
    fn check_request(&mut self, request: &mut Request<M>) -> Result<(), Error> {
        if !self.is_leader() && !matches!(request, Request::Snapshot(_)) {
            return Err(self.no_quorum());
        }
        let level = match request {
            Request::Execute(op) if matches!(op.origin, Origin::Leader(_)) => {
                return Err(Error::new(
                    Code::Forbidden,
                    "only the leader creates commands with its own origin",
                ));
            }
            Request::Execute(op) => M::command_level(&op.command),
            Request::Query(query) => M::query_level(query),
            Request::Renew(renewal) => M::renewal_level(renewal),
            Request::ReadIndex | Request::Snapshot(_) => LEVEL_FIRST,
            Request::Control { control, .. } => {
                if let Control::Activate { level } = control {
                    return self.prepare_activation(level);
                }
                control.level()
            }
            // These requests need the applied configuration and the leader state. They must also work when the disk is nearly
            // full.
            Request::Change(_) | Request::Transfer(_) | Request::Progress => {
                return self
                    .leader_term
                    .as_ref()
                    .map(drop)
                    .ok_or_else(|| self.no_quorum());
            }
        };
        self.check_level(level)?;
        match request {
            Request::Query(_) | Request::Renew(_) | Request::ReadIndex
                if self.reads.len() >= READS_MAX =>
            {
                Err(busy(
                    "queries arrive faster than a majority can confirm them",
                ))
            }
            Request::Execute(op) => {
                self.check_log_space(M::growth(&op.command))?;
                let key = match &op.origin {
                    Origin::Client { key, principal } => key.as_ref().map(|key| (key, principal)),
                    _ => None,
                };
                // A retry adds nothing, because it receives the stored response.
                if key.is_some_and(|(key, _)| !self.state.dedupe.is_new(key)) {
                    return Ok(());
                }
                if let Some((key, principal)) = key {
                    self.check_memory_for_retries()?;
                    self.check_key_quota(principal, key)?;
                }
                self.check_capacity(&mut op.command)
            }
            // Of the memory limits, only the one for retries applies, because a client must open a stream before it can remove
            // data.
            Request::Control { .. } => {
                self.check_log_space(Growth::Removes)?;
                self.check_memory_for_retries()
            }
            _ => Ok(()),
        }
    }

    fn check_log_space(&self, growth: Growth) -> Result<(), Error> {
        if !self.pending.has_room(&self.config) {
            return Err(busy("operations arrive faster than they can be logged"));
        }
        if self.disk_nearly_full && !self.may_free_space(growth) {
            return Err(Error::new(
                Code::StorageFull,
                "the disk of the leader is nearly full; free space on the volume of its data directory",
            ));
        }
        if self.raw.store().bytes() > self.config.log_bytes_max {
            if self.snapshots.in_progress() {
                return Err(busy(
                    "operations arrive faster than a snapshot can be written",
                ));
            }
            return Err(Error::new(
                Code::StorageFull,
                "the log cannot be shortened because snapshots fail; check the disk space of the nodes",
            ));
        }
        Ok(())
    }

    fn execute(&mut self, id: RequestId, op: Op<M::Command>, wait_until: Option<MonoInstant>) {
        let Some(until) = wait_until else {
            return self.enqueue(LoggedOp::new(op, false), ReplyTarget::Caller(id));
        };
        // A retry is logged instead of waiting, because it must receive the stored response to its earlier attempt. Whether
        // that response exists is decided when the entry is applied.
        let is_new = match &op.origin {
            Origin::Client { key: Some(key), .. } => self.state.dedupe.is_new(key),
            _ => true,
        };
        if is_new
            && self.leader_term.is_some()
            && let Some(key) = self.state.machine.wait_key(&op.command)
        {
            if self.wait_queues.is_full() {
                return self.respond(id, Err(busy("too many callers are waiting for work")));
            }
            return self.wait_queues.add(key, WaitingOp { id, op, until }, None);
        }
        let position = None;
        let waiter = ReplyTarget::Waiting {
            id,
            until,
            position,
        };
        self.enqueue(LoggedOp::new(op, true), waiter);
    }

    fn persisted(&mut self, ticket: u64) {
        self.pending_writes
            .record_write_time(self.loop_clock.reading());
        for after_persist in self.pending_writes.done(ticket) {
            self.run_after_persist(after_persist);
        }
    }
}

pub(super) fn busy(detail: &str) -> Error {
    Error::new(Code::OverQuota, detail).retry_after_ms(RETRY_AFTER_MS)
}
