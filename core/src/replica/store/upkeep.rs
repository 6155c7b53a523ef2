//! Decides when the owner copies one of its local snapshots into the store, after which the log there is trimmed.
//!
//! Each process takes snapshots for itself, which move values out of its memory. An upload contains all rows, but only the new
//! values. It waits until the changes since the last one are as large as those rows, so that uploads at most double the writes.
//! The changes count from the last entry of that snapshot. They are unknown if another process has uploaded it, and the owner then does not wait.

use super::{Mark, Position, Reply, StoreReplica, Task, Ticket};
use crate::error::Error;
use crate::machine::StateMachine;
use crate::replica::{LogWrite, Output, SnapshotMeta};
use crate::types::{ClockReading, MonoInstant};

/// The number of timeouts of an owner between two trims without an upload, and before an upload is repeated.
const TRIM_TIMEOUTS: u32 = 15;
const RETRY_TIMEOUTS: u32 = 5;

/// The task to upload a snapshot, if there is one, and to remove what no process needs from the store.
///
/// The reply is whether that has succeeded. The result is an error only if the store may still commit the snapshot. The owner then
/// steps down, so that the next trim cannot remove the parts of that snapshot before it arrives.
#[derive(Clone, Debug)]
pub struct Upkeep {
    /// The mark of the owner.
    pub mark: Mark,
    /// The local snapshot, and its last entry.
    pub snapshot: Option<(SnapshotMeta, Position)>,
}

/// The moment at which a local snapshot began.
#[derive(Clone, Copy, Debug, Default)]
struct SnapshotStart {
    /// Its last entry.
    position: Position,
    /// The size of all applied entries, and that of the values, in bytes.
    applied_bytes: u64,
    values_bytes: u64,
}

#[derive(Debug, Default)]
pub(super) struct Uploads {
    /// The size of all entries that this replica has applied, in bytes.
    applied_bytes: u64,
    /// The local snapshot that began last.
    begun: SnapshotStart,
    /// The newest local snapshot, until it is uploaded.
    candidate: Option<(SnapshotMeta, SnapshotStart)>,
    /// The last snapshot that this replica has uploaded.
    uploaded: SnapshotStart,
    /// The task in progress, with its mark and its snapshot.
    task: Option<(Ticket, Mark, Option<SnapshotStart>)>,
    next_trim: MonoInstant,
    next_upload: MonoInstant,
}

impl Uploads {
    pub(super) fn is_waiting_for(&self, ticket: Ticket) -> bool {
        self.task.is_some_and(|(own, ..)| own == ticket)
    }
}

impl<M: StateMachine> StoreReplica<M> {
    pub(super) fn count_entry(&mut self, bytes: u64) {
        self.uploads.applied_bytes += bytes;
        self.group.log_bytes += bytes;
    }

    pub(super) fn snapshot_work(&mut self, now: ClockReading) {
        let values_bytes = self.group.machine().stored_bytes();
        if self.group.snapshot_work(now, true, false) {
            self.uploads.begun = SnapshotStart {
                position: self.position(),
                applied_bytes: self.uploads.applied_bytes,
                values_bytes,
            };
        }
        let uploads = &self.uploads;
        let mark = self
            .me
            .mark
            .filter(|_| self.group.serves() && !self.is_leaving);
        let (Some(mark), None) = (mark, uploads.task) else {
            return;
        };
        let last = uploads.uploaded;
        let freed = last.values_bytes.saturating_sub(values_bytes);
        let has_changed = last.position.index < self.head.snapshot
            || uploads.applied_bytes - last.applied_bytes + freed >= self.head.snapshot_bytes;
        let is_due = has_changed && now.mono >= uploads.next_upload;
        let due = uploads.candidate.as_ref();
        let due = due.filter(|(meta, _)| is_due && meta.index > self.head.snapshot);
        if due.is_some() || now.mono >= uploads.next_trim {
            let snapshot = due.map(|(meta, begun)| (meta.clone(), begun.position));
            let begun = due.map(|(_, begun)| *begun);
            let ticket = self.begin(Task::Upkeep(Upkeep { mark, snapshot }));
            self.uploads.task = Some((ticket, mark, begun));
        }
    }

    /// Lets the shell remove the files of earlier local snapshots, as it does when the log of Raft records one.
    pub(super) fn snapshot_stored(&mut self, meta: SnapshotMeta) {
        if !self.group.snapshot_stored(&meta) {
            return;
        }
        let begun = self.uploads.begun;
        self.group.log_bytes = self.uploads.applied_bytes - begun.applied_bytes;
        self.uploads.candidate = Some((meta.clone(), begun));
        let write = LogWrite {
            snapshot: Some(meta),
            ..LogWrite::default()
        };
        self.group.out.push(Output::Persist { ticket: 0, write });
    }

    pub(super) fn upkeep_finished(&mut self, now: ClockReading, result: &Result<Reply, Error>) {
        let uploads = &mut self.uploads;
        let Some((_, mark, begun)) = uploads.task.take() else {
            return;
        };
        uploads.next_trim = now.mono + self.timeout * TRIM_TIMEOUTS;
        if let Ok(Reply::Accepted(true)) = result {
            if let Some(begun) = begun {
                uploads.uploaded = begun;
                let candidate = &mut uploads.candidate;
                candidate.take_if(|(meta, _)| meta.index == begun.position.index);
            }
            return;
        }
        uploads.next_upload = now.mono + self.timeout * RETRY_TIMEOUTS;
        if let Some(ownership) = &mut self.ownership {
            ownership.is_over |= result.is_err() && self.me.mark == Some(mark);
        }
    }
}
