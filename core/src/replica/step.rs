//! Accepts inputs. `step` updates the replica's state, and the next call of `turn` returns the outputs.

use super::group::ForLog;
use super::input::Input;
use super::members::Role;
use super::replica::Replica;
use super::request::{Request, RequestId, Response};
use super::vote_restriction::VoteRestriction;
use super::wire::{self, Refusal, View};
use crate::machine::StateMachine;
use crate::types::{ClockReading, LogIndex, MonoInstant, NodeId, Term};
use quorate_proto::peer::RaftMessage;
use raft::SnapshotStatus;
use raft::eraftpb::MessageType;
use std::time::Duration;

/// The number of consecutive heartbeats that must show that this replica has lost entries, or that its state has diverged,
/// before the replica stops. A single damaged message must not stop a follower, whereas a real problem shows again in the next
/// heartbeat.
pub(super) const HEARTBEATS_BEFORE_HALT: u32 = 3;
/// The limit on the time that a slow write gains for the next one. The only voter gives each write this time.
const SLOW_WRITE_TIMEOUT_MAX: Duration = Duration::from_secs(5);

impl<M: StateMachine> Replica<M> {
    /// Accepts an input. `now` must not go back.
    pub fn step(&mut self, now: ClockReading, input: Input<M>) {
        if self.group.halted {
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
                if node != self.group.config.node && self.newest_members.get(node).is_some() {
                    self.group.reports.insert(node, (now.mono, report));
                }
            }
            Input::CallerGone(id) => self.group.caller_gone(id),
            Input::Members(members) => self.learn_members(members),
            Input::Persisted { ticket } => self.persisted(ticket),
            Input::SnapshotSliceWritten => self.group.slice_written(),
            Input::SnapshotStored(meta) => self.snapshot_stored(now, meta),
            Input::SnapshotFailed => self.group.snapshot_failed(now.mono),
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
            Input::DiskNearlyFull(is_nearly_full) => self.group.disk_nearly_full = is_nearly_full,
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
        self.group.loop_clock.advance(now.mono);
        if self.pending_writes.is_empty() {
            self.disk_stuck = false;
        } else if self.is_write_overdue(now) {
            self.disk_stuck = true;
            if self.is_leader() {
                // The disk of another node may work. The followers no longer receive heartbeats and elect a new leader.
                self.step_down(now);
            }
        }
    }

    /// Whether the oldest write counts as stuck. A disk that has just been slow gets more time, unless a faster one can take over the
    /// leadership. Otherwise, no leader would last for one write while all disks are slow. No node can replace the only voter, so it
    /// steps down only to report a disk that hangs.
    fn is_write_overdue(&self, now: ClockReading) -> bool {
        let age = self.pending_writes.age(self.group.loop_clock.reading());
        let last = self.pending_writes.last_write_time();
        let patience = if self.raw.raft.prs().is_singleton() {
            SLOW_WRITE_TIMEOUT_MAX
        } else {
            (last * 3).min(SLOW_WRITE_TIMEOUT_MAX)
        };
        age > self.election_timeout.max() * 2
            && (age > patience || (self.is_leader() && self.has_slowest_disk(last, now)))
    }

    fn tick(&mut self, now: ClockReading) {
        self.ticks += 1;
        let has_leader = self.raw.raft.leader_id != raft::INVALID_ID;
        self.backoff.observe(self.term(), has_leader);
        self.group.update_room(now);
        self.group.fail_unresolved(now, 0);
        if self.is_leader() {
            // A damaged heartbeat may have set `suspected_loss`. A leader receives no later heartbeat that could clear it.
            self.suspected_loss = None;
            self.record_commit_time(now);
            self.skip_log_of_starved();
        } else if self.must_not_campaign() {
            return;
        } else if self.raw.raft.election_elapsed >= self.election_timeout.ticks_max() {
            // A learner starts no election, and would otherwise never notice that its leader is gone.
            self.step_down(now);
        }
        let timeout = self.election_timeout.draw(
            self.group.config.seed,
            self.group.config.node,
            Term(self.term()),
            self.campaigns,
        );
        self.raw.raft.set_randomized_election_timeout(timeout);
        let led = self.is_leader();
        let factor = self.backoff.factor(self.election_timeout);
        if self.ticks.is_multiple_of(factor) && self.raw.tick() && !led {
            self.campaigns += 1;
        }
        self.transfer_leadership(now);
        let last = self.raw.raft.raft_log.last_index();
        self.group.release_memory(now, last);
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
            if self.raw.store().bytes() > self.group.config.follower_log_bytes_max() {
                // The log in memory is full, so new entries are dropped, and the leader sends them again until there is room.
                // Entries that the log already contains stay in the message, because the leader waits for their
                // acknowledgement.
                let last = self.raw.raft.raft_log.last_index();
                message.entries.retain(|entry| entry.index <= last);
            }
            self.drop_entries_without_space(&mut message);
            self.step_raft(message);
        }
    }

    /// Whether the message may be passed to raft. Also processes the parts of the message that this module uses.
    pub(super) fn check_message(&mut self, from: NodeId, message: &RaftMessage) -> bool {
        let view = View {
            node: self.group.config.node,
            group: self.group.config.group,
            cluster: self.group.config.cluster,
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
                    self.group.halt(reason);
                }
                return false;
            }
        };
        // The heartbeat of an earlier leader does not show that the replica has the entries of the current one.
        if kind == MessageType::MsgHeartbeat && message.term >= self.term() {
            self.suspected_loss = None;
        }
        self.compare_hash(from, kind, message);
        if self.group.halted {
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
            voters.filter(|node| *node != self.group.config.node),
        )
    }

    /// Passes a checked message to raft.
    pub(super) fn step_raft(&mut self, message: RaftMessage) {
        if let Err(error) = self.raw.step(wire::to_raft(message)) {
            tracing::debug!(%error, "raft rejected a message");
        }
    }

    /// Passes a request to the group, and serves those that concern Raft.
    fn request(
        &mut self,
        now: ClockReading,
        id: RequestId,
        request: Request<M>,
        wait_until: Option<MonoInstant>,
    ) {
        let result = match self.group.request(id, request, wait_until) {
            None => return,
            Some(ForLog::Change(change)) => match self.change_members(now, id, &change) {
                Ok(()) => return,
                Err(error) => Err(error),
            },
            Some(ForLog::Transfer(to)) => self.transfer_to(now, to).map(Response::Transferring),
            Some(ForLog::Progress) => Ok(Response::Progress(self.progress(now))),
        };
        self.group.respond(id, result);
    }

    fn persisted(&mut self, ticket: u64) {
        self.pending_writes
            .record_write_time(self.group.loop_clock.reading());
        for after_persist in self.pending_writes.done(ticket) {
            self.run_after_persist(after_persist);
        }
    }
}
