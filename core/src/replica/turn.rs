//! One *turn* of a replica, which processes raft's ready states and performs the work of a leader. A *ready state*
//! (`raft::Ready`) is a batch of work from raft: entries to write, messages to send, and committed entries to apply.

use super::output::{HardState, LogWrite, Output};
use super::pending_writes::AfterPersist;
use super::replica::Replica;
use super::wire;
use crate::machine::StateMachine;
use crate::types::{ClockReading, LogIndex, NodeId, Term};
use raft::Ready;
use raft::eraftpb::{Message, MessageType};

/// The limit on raft's ready states in one turn, so that inputs are accepted even while a log is replayed.
const READIES_PER_TURN: usize = 8;

impl<M: StateMachine> Replica<M> {
    /// Does the work that follows from the inputs, and appends the outputs to `out`. The caller must execute them in order.
    pub fn turn(&mut self, now: ClockReading, out: &mut Vec<Output<M>>) {
        if !self.group.halted {
            self.advance_loop_clock(now);
            self.has_work_left = self.work(now);
        }
        if !self.group.halted {
            self.report_status();
        }
        out.append(&mut self.group.out);
    }

    /// Does the work of a turn. Returns whether work remains.
    fn work(&mut self, now: ClockReading) -> bool {
        // A turn that starts with unapplied entries must not end early. Otherwise, every turn could end early under load, and
        // the work on snapshots would never be reached.
        let may_end_early = self.unapplied.is_empty();
        for _ in 0..READIES_PER_TURN {
            let committed = std::mem::take(&mut self.unapplied);
            self.apply(now, committed);
            self.check_vote_restriction();
            self.update_leadership(now);
            if self.group.halted {
                return false;
            }
            self.lead(now);
            if !self.raw.has_ready() {
                self.snapshot_work(now);
                return false;
            }
            self.handle_ready(now);
            if self.group.halted {
                return false;
            }
            // The turn ends here, so that its writes and messages start before the committed entries are applied.
            if may_end_early && !self.unapplied.is_empty() && !self.group.out.is_empty() {
                break;
            }
        }
        true
    }

    fn handle_ready(&mut self, now: ClockReading) {
        let mut ready = self.raw.ready();
        let number = ready.number();
        for state in ready.take_read_states() {
            self.group.confirm_round(&state.request_ctx, state.index);
        }
        let mut immediate = ready.take_messages();
        let (heartbeat_responses, messages) =
            self.split_heartbeat_responses(ready.take_persisted_messages());
        immediate.extend(heartbeat_responses);
        let mut after_persist = AfterPersist {
            ready: Some(number),
            messages,
            installed: None,
        };
        let mut write = LogWrite::default();
        if !ready.snapshot().is_empty() {
            let index = ready.snapshot().get_metadata().index;
            match self.install(now, index) {
                Ok(meta) => {
                    write.snapshot = Some(meta);
                    write.restart = true;
                    after_persist.installed = Some(index);
                }
                Err(reason) => return self.group.halt(reason),
            }
        }
        let entries = ready.take_entries();
        write.entries = entries.iter().map(wire::log_entry).collect();
        self.raw.mut_store().append(entries);
        self.measure_log();
        let without_write = self.persist(&ready, write, after_persist);
        for message in immediate {
            self.send(message);
        }
        self.unapplied = ready.take_committed_entries();
        self.raw.advance_append_async(ready);
        if let Some(after_persist) = without_write {
            self.run_after_persist(after_persist);
        }
    }

    /// Separates responses to heartbeats from all other messages. Such a response confirms the term but no log entry, so it
    /// need not wait for any write once the term is durable. A follower with a slow disk therefore stays in contact, and reads
    /// are confirmed at the speed of the network.
    fn split_heartbeat_responses(&self, messages: Vec<Message>) -> (Vec<Message>, Vec<Message>) {
        let current = self.hard_state();
        let durable = (current.term, current.vote) == (self.written.term, self.written.vote)
            && self.pending_writes.is_done(self.term_vote_ticket);
        messages.into_iter().partition(|message| {
            durable && message.get_msg_type() == MessageType::MsgHeartbeatResponse
        })
    }

    /// Outputs the write of a ready state. Returns `after_persist` if its actions need not wait for any write. A changed
    /// commit index alone causes no write, because losing it does no harm. The next write includes the new index.
    fn persist(
        &mut self,
        ready: &Ready,
        mut write: LogWrite,
        after_persist: AfterPersist,
    ) -> Option<AfterPersist> {
        let current = self.hard_state();
        let is_new_term_or_vote =
            (current.term, current.vote) != (self.written.term, self.written.vote);
        write.clears_suspect_tail = std::mem::take(&mut self.clears_suspect_tail);
        if !is_new_term_or_vote
            && !write.clears_suspect_tail
            && write.entries.is_empty()
            && write.snapshot.is_none()
        {
            assert!(
                !ready.must_sync(),
                "raft asks for a sync of terms, votes, entries and snapshots only"
            );
            return self.pending_writes.defer_behind_writes(after_persist);
        }
        write.hard_state = Some(current);
        self.written = current;
        let ticket = self
            .pending_writes
            .write(self.group.loop_clock.reading(), after_persist);
        if is_new_term_or_vote {
            self.term_vote_ticket = ticket;
        }
        self.group.out.push(Output::Persist { ticket, write });
        None
    }

    /// Performs the actions that waited for a durable write.
    pub(super) fn run_after_persist(&mut self, after_persist: AfterPersist) {
        if let Some(ready) = after_persist.ready {
            self.raw.on_persist_ready(ready);
        }
        if let Some(index) = after_persist.installed {
            // This must not happen earlier, because raft asserts that applied entries are persisted.
            self.raw.advance_apply_to(index);
        }
        for message in after_persist.messages {
            self.send(message);
        }
    }

    fn send(&mut self, message: Message) {
        let to = NodeId(message.to);
        let snapshot = wire::snapshot_index(&message);
        let meta = match snapshot {
            None => None,
            Some(index) => match self
                .raw
                .store()
                .stored()
                .filter(|meta| meta.index.0 == index)
            {
                Some(meta) => Some(meta.clone()),
                None => {
                    // A newer snapshot has replaced the one that raft wants to send.
                    return self
                        .raw
                        .report_snapshot(to.0, raft::SnapshotStatus::Failure);
                }
            },
        };
        let state_hash = self.reported_hash(message.get_msg_type());
        let mut message =
            wire::from_raft(message, self.group.config.group, state_hash, meta.as_ref());
        message.members_index = self.newest_members.index.0;
        self.group.out.push(match meta {
            Some(meta) => Output::SendSnapshot { to, message, meta },
            None => Output::Send { to, message },
        });
    }

    pub(super) fn hard_state(&self) -> HardState {
        let state = self.raw.raft.hard_state();
        HardState {
            term: Term(state.term),
            vote: NodeId(state.vote),
            commit: LogIndex(state.commit),
        }
    }
}
