//! The effect of snapshots on the log of raft: one of this replica shortens it, and one of the leader replaces it.

use super::group::RestoredState;
use super::output::{LogWrite, Output, SnapshotJob, SnapshotMeta};
use super::pending_writes::AfterPersist;
use super::replica::Replica;
use super::window::Keep;
use super::wire;
use crate::machine::StateMachine;
use crate::types::{ClockReading, NodeId};
use quorate_proto::peer::RaftMessage;

impl<M: StateMachine> Replica<M> {
    /// Lets the group begin or continue a snapshot.
    pub(super) fn snapshot_work(&mut self, now: ClockReading) {
        let may_begin = !self.pending_writes.installing();
        self.group
            .snapshot_work(now, may_begin, self.snapshot_lacks_member());
        if self.group.must_drop_applied() {
            self.raw.mut_store().remove_applied(self.group.applied().0);
            self.measure_log();
        }
    }

    /// Whether a member was added after the last snapshot. That member may need a snapshot, and accepts only one that lists it
    /// as a member.
    fn snapshot_lacks_member(&self) -> bool {
        let stored = self.raw.store().stored().filter(|_| self.is_leader());
        stored.is_some_and(|meta| {
            self.group
                .members
                .nodes(|_| true)
                .any(|node| meta.members.get(node).is_none())
        })
    }

    /// Removes old entries from the log, because the file of this snapshot is stored.
    pub(super) fn snapshot_stored(&mut self, now: ClockReading, meta: SnapshotMeta) {
        if !self.group.snapshot_stored(&meta) {
            return;
        }
        let keep = Keep {
            slack_bytes: self.group.config.log_slack_bytes,
            needed_after: self.needed_after(now),
            needed_bytes_max: self.group.config.catch_up_bytes_max(),
        };
        self.raw.mut_store().compact(meta.clone(), keep);
        self.measure_log();
        // The commit index of this write is raised only as far as the snapshot. Raft's newest commit index is unsuitable,
        // because it may include entries whose write has not started yet.
        self.written.commit = self.written.commit.max(meta.index);
        let write = LogWrite {
            hard_state: Some(self.written),
            snapshot: Some(meta),
            ..LogWrite::default()
        };
        let ticket = self
            .pending_writes
            .write(self.group.loop_clock.reading(), AfterPersist::default());
        self.group.out.push(Output::Persist { ticket, write });
    }

    /// Passes a snapshot from the leader to raft. Its file is already stored.
    pub(super) fn snapshot_received(
        &mut self,
        from: NodeId,
        message: RaftMessage,
        restored: RestoredState<M>,
    ) {
        let announced = message.snapshot.as_ref().and_then(wire::meta_of);
        if announced.as_ref() != Some(restored.meta()) || !self.check_message(from, &message) {
            let discard = SnapshotJob::Discard(Box::new(restored));
            return self.group.out.push(Output::Snapshot(discard));
        }
        let level = restored.level();
        if level > self.group.level_known() {
            return self.group.halt(format!(
                "the leader's snapshot is at machine level {level} and this version knows {}; run a newer version on this node",
                self.group.level_known()
            ));
        }
        self.step_raft(message);
        let accepted = self
            .raw
            .snap()
            .is_some_and(|snap| snap.get_metadata().index == restored.meta().index.0);
        if accepted {
            self.incoming = Some(restored);
        } else {
            self.group
                .out
                .push(Output::Snapshot(SnapshotJob::Discard(Box::new(restored))));
        }
    }

    /// Replaces the state with the leader's snapshot at this index, after which raft restarts its log.
    pub(super) fn install(
        &mut self,
        now: ClockReading,
        index: u64,
    ) -> Result<SnapshotMeta, String> {
        let incoming = self.incoming.take();
        let Some(restored) = incoming.filter(|restored| restored.meta().index.0 == index) else {
            return Err(format!(
                "raft accepted a snapshot at {index} that was never received; this is a bug"
            ));
        };
        let meta = self.group.install(restored);
        self.learn_members(meta.members.clone());
        self.raw.mut_store().restart(meta.clone());
        self.group.fail_unresolved(now, index);
        Ok(meta)
    }
}
