//! Snapshots. A replica creates a snapshot of its own state in *slices*, which are parts of limited size, while the state
//! continues to change. It restores a state from slices that it reads from a file or receives from the leader.
//!
//! The first slice contains the *head*, which has the scalar values of the state, such as its index and its time. The responses
//! that are stored for retries follow, and then the slices of the state machine. The head contains the digest of the state
//! machine, so that a restored state can be compared with the original.
//!
//! While the [values](crate::value) are active, the shell adds them to the snapshot, and keeps the unchanged slices of the
//! previous one.

use super::Group;
use super::replicated_state::ReplicatedState;
use super::requests::busy;
use crate::codec::{self, CodecError};
use crate::error::{Code, Error};
use crate::machine::StateMachine;
use crate::replica::output::{Output, SnapshotJob, SnapshotMeta};
use crate::replica::request::{RequestId, Response};
use crate::standalone::MEMORY_BYTES;
use crate::types::{ClockReading, FencingToken, LogIndex, LogTime, MonoInstant, Term};
use crate::value::slice::{DEDUPE, HEAD, MACHINE, Mode};
use crate::value::{Slice, Values};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// The delay before a snapshot that could not be written is retried, unless it may fit earlier.
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// The limit on slices that are not written yet. A slow disk therefore delays the snapshot instead of filling the memory. The
/// limit is higher than one, so that the disk need not wait for the driver.
pub(in crate::replica) const SLICES_UNWRITTEN_MAX: usize = 4;

/// The first slice of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Head {
    level: u16,
    time: LogTime,
    index: LogIndex,
    term: Term,
    token_last: FencingToken,
    hash: u64,
    machine_digest: u64,
    /// The next address, if the values are active.
    values_end: Option<u64>,
    #[cfg(feature = "next-level")]
    added: crate::next_level::Added,
}

/// The snapshots of a group.
#[derive(Default)]
pub(super) struct Snapshots {
    /// The newest snapshot that is stored on this node.
    pub(super) stored: Option<SnapshotMeta>,
    /// The size of the entries that were applied since the last snapshot started, in bytes.
    pub(super) applied_bytes: u64,
    /// The memory that these entries need in the log, in bytes. For small entries, it is several times their size.
    pub(super) applied_memory_bytes: u64,
    /// The size of the last snapshot in bytes, or zero before the first one.
    last_bytes: u64,
    taking: Option<Taking>,
    /// Whether the shell has stored the last snapshot that began, with tracked slices.
    has_slices: bool,
    /// The number of slices that are not reported as written, including those of abandoned snapshots.
    unwritten: usize,
    /// The time at which a failed snapshot is retried, independent of the number of applied entries.
    retry_at: Option<MonoInstant>,
    /// The request that waits for a snapshot, and the index that the snapshot must include.
    wanted: Option<(RequestId, LogIndex)>,
}

#[derive(Debug)]
struct Taking {
    meta: SnapshotMeta,
    /// The time of the last slice.
    last_slice: MonoInstant,
    /// The size of all slices in bytes.
    bytes: u64,
    /// Whether all slices are created and the file is being completed.
    storing: bool,
    mode: Mode,
    /// The next address of the values at its start.
    values_end: u64,
}

impl Snapshots {
    pub(super) fn new(stored: Option<SnapshotMeta>) -> Self {
        Self {
            stored,
            ..Self::default()
        }
    }

    /// Whether a snapshot is being written, after which the log is shorter.
    pub(super) fn in_progress(&self) -> bool {
        self.taking.is_some()
    }

    /// Returns the machine level of the snapshot that is being written.
    pub(super) fn level_in_progress(&self) -> Option<u16> {
        self.taking.as_ref().map(|taking| taking.meta.level)
    }
}

impl<M: StateMachine> Group<M> {
    /// Records that a slice was written, or dropped together with its file.
    pub(in crate::replica) fn slice_written(&mut self) {
        self.snapshots.unwritten = self.snapshots.unwritten.saturating_sub(1);
    }

    pub(in crate::replica) fn is_taking_snapshot(&self) -> bool {
        self.snapshots.in_progress()
    }

    /// Records that the file could not be written.
    pub(in crate::replica) fn snapshot_failed(&mut self, now: MonoInstant) {
        self.snapshots.taking = None;
        self.snapshots.retry_at = Some(now + RETRY_AFTER);
        if let Some((id, _)) = self.snapshots.wanted.take() {
            self.respond(id, Err(no_space()));
        }
    }

    /// Accepts a request for a snapshot that includes this index. An earlier request that still waits fails.
    pub(super) fn request_snapshot(&mut self, id: RequestId, index: LogIndex) {
        if let Some((earlier, _)) = self.snapshots.wanted.replace((id, index)) {
            self.respond(earlier, Err(busy("another backup has begun")));
        }
    }

    /// Responds to the request for a snapshot if possible. Returns whether a new snapshot would serve it.
    fn serve_snapshot_request(&mut self) -> bool {
        let Some((id, index)) = self.snapshots.wanted else {
            return false;
        };
        let result = match self.snapshots.stored.as_ref() {
            Some(meta) if meta.index >= index => Ok(Response::Snapshot(meta.clone())),
            _ if self.disk_nearly_full => Err(no_space()),
            _ => return self.state.index >= index,
        };
        self.snapshots.wanted = None;
        self.respond(id, result);
        false
    }

    /// Starts a snapshot if it is requested or enough entries were applied since the last one, and continues the one in progress.
    /// The log can forbid the start, or need a snapshot for reasons of its own. Returns whether one has begun.
    pub(in crate::replica) fn snapshot_work(
        &mut self,
        now: ClockReading,
        may_begin: bool,
        is_needed: bool,
    ) -> bool {
        let is_wanted = self.serve_snapshot_request();
        let begins = self.snapshots.taking.is_none();
        if begins {
            let due = match self.snapshots.retry_at {
                Some(at) => now.mono >= at || self.may_snapshot_fit_now(),
                None => {
                    is_wanted
                        || self.snapshots.applied_bytes >= self.snapshot_after()
                        || self.log_needs_room()
                        || is_needed
                        || self.values_need_snapshot(now.mono)
                }
            };
            // A new member knows its configuration before it has applied the entry of that configuration. It takes no snapshot
            // until then, because the members would be newer than the state.
            if self.state.index < self.members.index {
                return false;
            }
            // The shell tells the values of two snapshots apart by their indexes.
            let stored = self
                .snapshots
                .stored
                .as_ref()
                .filter(|_| self.values().is_some());
            let is_stored = stored.is_some_and(|meta| meta.index >= self.state.index);
            if !due || is_stored || !may_begin {
                return false;
            }
            self.begin_snapshot(now);
        }
        self.continue_snapshot(now);
        begins
    }

    fn continue_snapshot(&mut self, now: ClockReading) {
        if self.next_slice().is_none_or(|at| now.mono < at) {
            return;
        }
        let Some(taking) = &mut self.snapshots.taking else {
            return;
        };
        taking.last_slice = now.mono;
        match self
            .state
            .next_slice(taking.mode, self.config.snapshot_slice_bytes)
        {
            Some(slice) => {
                taking.bytes += slice.len() as u64;
                self.snapshots.unwritten += 1;
                self.out.push(Output::Snapshot(SnapshotJob::Slice(slice)));
            }
            None => {
                taking.storing = true;
                self.snapshots.last_bytes = taking.bytes;
                self.out.push(Output::Snapshot(SnapshotJob::End));
            }
        }
    }

    /// Whether the log should remove the applied entries although no snapshot includes them. A new member takes no snapshot before
    /// the entry of its configuration, and the leader may have more entries before that one than fit into the log. A snapshot
    /// stays due. If this node leads later, it sends that snapshot in their place.
    pub(in crate::replica) fn must_drop_applied(&self) -> bool {
        !self.snapshots.in_progress()
            && self.state.index < self.members.index
            && self.log_needs_room()
    }

    /// Returns how many bytes of entries are applied before the next snapshot starts. This is at least the size of the
    /// last snapshot, so that small changes do not cause a large state to be written again.
    fn snapshot_after(&self) -> u64 {
        let least = self.config.snapshot_after_bytes;
        self.snapshots.last_bytes.max(least)
    }

    /// Whether the entries that were applied since the last snapshot need so much memory that they must be removed. The limit
    /// leaves enough room in the log for the entries that arrive while a snapshot is created.
    fn log_needs_room(&self) -> bool {
        let most = (self.config.log_bytes_max / 4).max(self.config.snapshot_after_bytes);
        self.snapshots.applied_memory_bytes >= most
    }

    /// Returns the time at which the next slice may be created, or `None` if there is none or if earlier ones must be
    /// written first. There is no pause between slices if the log is more than half full, because the leader rejects
    /// operations when it is full.
    pub(super) fn next_slice(&self) -> Option<MonoInstant> {
        if self.snapshots.unwritten >= SLICES_UNWRITTEN_MAX {
            return None;
        }
        let taking = self.snapshots.taking.as_ref();
        let taking = taking.filter(|taking| !taking.storing)?;
        let hurry = self.log_bytes > self.config.log_bytes_max / 2;
        let pause = if hurry {
            Duration::ZERO
        } else {
            self.config.snapshot_pace
        };
        Some(taking.last_slice + pause)
    }

    fn begin_snapshot(&mut self, now: ClockReading) {
        let meta = SnapshotMeta {
            index: self.state.index,
            term: self.state.term,
            cluster: self.config.cluster,
            members: self.members.clone(),
            level: self.state.level,
            #[cfg(feature = "next-level")]
            added: crate::next_level::Added::at(self.state.level),
        };
        let head = self.state.snapshot_begin();
        self.snapshots.applied_bytes = 0;
        self.snapshots.applied_memory_bytes = 0;
        self.snapshots.retry_at = None;
        self.note_snapshot_start(now.mono);
        let has_slices = std::mem::take(&mut self.snapshots.has_slices);
        let mode = match std::mem::take(&mut self.storage.wants_snapshot) {
            false if has_slices => Mode::Incremental,
            _ => self.state.full_mode(),
        };
        self.snapshots.taking = Some(Taking {
            meta: meta.clone(),
            last_slice: now.mono,
            bytes: head.len() as u64,
            storing: false,
            mode,
            values_end: self.values().map_or(0, Values::end),
        });
        self.snapshots.unwritten += 1;
        self.out.push(Output::Snapshot(SnapshotJob::Begin(meta)));
        self.out.push(Output::Snapshot(SnapshotJob::Slice(head)));
    }

    /// Records that the file of a snapshot is stored. Returns whether the log may remove the entries that it includes.
    pub(in crate::replica) fn snapshot_stored(&mut self, meta: &SnapshotMeta) -> bool {
        let expected = self
            .snapshots
            .taking
            .take_if(|taking| taking.storing && taking.meta == *meta);
        let Some(taken) = expected else {
            // A snapshot from the leader was installed in the meantime.
            return false;
        };
        self.snapshots.has_slices = taken.mode != Mode::Plain;
        if let Some(values) = self.state.machine.values_mut() {
            values.written(taken.values_end, self.config.log_slack_bytes);
        }
        self.snapshots.stored = Some(meta.clone());
        true
    }

    /// Replaces the state with that of a snapshot whose file is stored, and returns its metadata.
    pub(in crate::replica) fn install(&mut self, restored: RestoredState<M>) -> SnapshotMeta {
        let RestoredState { meta, state } = restored;
        let replaced = std::mem::replace(&mut self.state, state);
        self.out
            .push(Output::Snapshot(SnapshotJob::Discard(Box::new(replaced))));
        self.snapshots = Snapshots {
            unwritten: self.snapshots.unwritten,
            retry_at: self.snapshots.retry_at,
            wanted: self.snapshots.wanted,
            ..Snapshots::new(Some(meta.clone()))
        };
        if let Some(medium) = self.storage.medium {
            self.store_values(medium);
        }
        if let Some(bytes_min) = self.storage.large_bytes_min {
            self.list_large_values(bytes_min);
        }
        self.members.clone_from(&meta.members);
        meta
    }
}

fn no_space() -> Error {
    Error::new(
        Code::StorageFull,
        "this node has no space for a snapshot; use another node, or free space in its data directory",
    )
}

impl<M: StateMachine> ReplicatedState<M> {
    /// Starts a snapshot of the current state and returns its first slice.
    pub(super) fn snapshot_begin(&mut self) -> Vec<u8> {
        let head = Head {
            level: self.level,
            time: self.time,
            index: self.index,
            term: self.term,
            token_last: self.token_last,
            hash: self.hash,
            machine_digest: self.machine.digest(self.level),
            values_end: self.values().map(Values::end),
            #[cfg(feature = "next-level")]
            added: crate::next_level::Added::at(self.level),
        };
        self.dedupe.snapshot_begin();
        self.machine.snapshot_begin();
        let mut slice = vec![HEAD];
        codec::encode_into(&head, &mut slice);
        slice
    }

    /// Returns the mode of a snapshot that keeps no slice.
    fn full_mode(&self) -> Mode {
        self.values().map_or(Mode::Plain, |_| Mode::Full)
    }

    /// Returns the next slice of a snapshot that keeps none, or `None` when it is complete.
    pub(super) fn snapshot_slice(&mut self, bytes_max: usize) -> Option<Vec<u8>> {
        self.next_slice(self.full_mode(), bytes_max)
    }

    fn next_slice(&mut self, mode: Mode, bytes_max: usize) -> Option<Vec<u8>> {
        let mut slice = Slice::new(mode, bytes_max);
        self.dedupe.snapshot_fill(&mut slice);
        if !slice.is_empty() {
            return Some(slice.finish(DEDUPE));
        }
        if mode == Mode::Plain {
            return Some([vec![MACHINE], self.machine.snapshot_slice(bytes_max)?].concat());
        }
        self.machine.snapshot_fill(&mut slice);
        (!slice.is_empty()).then(|| slice.finish(MACHINE))
    }
}

/// A state that is being restored from a snapshot. It accepts one slice at a time, so that the slices need not be in
/// memory together.
pub struct SnapshotRestore<M: StateMachine> {
    meta: SnapshotMeta,
    head: Option<Head>,
    state: ReplicatedState<M>,
}

impl<M: StateMachine> SnapshotRestore<M> {
    /// Creates an empty state for the snapshot `meta`.
    pub fn new(meta: SnapshotMeta) -> Self {
        Self {
            meta,
            head: None,
            state: ReplicatedState::new(),
        }
    }

    /// Creates an empty state for a backup of this index.
    pub(crate) fn of_backup(index: LogIndex, term: Term) -> Self {
        Self::new(SnapshotMeta {
            index,
            term,
            ..SnapshotMeta::default()
        })
    }

    /// Restores the next slice.
    ///
    /// # Errors
    /// The slice is malformed, in the wrong order or from another snapshot.
    pub fn slice(&mut self, slice: &[u8]) -> Result<(), CodecError> {
        let (part, rest) = slice
            .split_first()
            .ok_or_else(|| self.malformed("a slice is empty"))?;
        let state = &mut self.state;
        match (*part, &self.head) {
            (HEAD, None) => {
                let head: Head = codec::decode(rest)?;
                if (head.index, head.term) != (self.meta.index, self.meta.term) {
                    return Err(self.malformed("its head belongs to another snapshot"));
                }
                if let (Some(end), Some(values)) = (head.values_end, state.machine.values_mut()) {
                    *values = Values::after(end);
                    state.dedupe.compact.get_or_insert_default();
                }
                self.head = Some(head);
            }
            (_, None) => return Err(self.malformed("its head is missing")),
            (DEDUPE, _) => state.dedupe.restore(rest)?,
            (MACHINE, _) => state.machine.restore_slice(rest)?,
            (other, _) => {
                return Err(
                    self.malformed(&format!("unknown part {other}; a newer version wrote it"))
                );
            }
        }
        Ok(())
    }

    /// Fails if the state needs more than half of the memory of this node. The kernel would otherwise kill the process for lack
    /// of memory, and kill it again after each restart.
    pub fn check_memory(&self, node_bytes: u64) -> Result<(), String> {
        let bytes = self.state.memory_bytes();
        if bytes <= node_bytes / 2 {
            return Ok(());
        }
        Err(format!(
            "the data of the cluster needs more than {} MiB of memory, and this node has {} MiB in total; raise its memory limit, or set {MEMORY_BYTES}",
            bytes >> 20,
            node_bytes >> 20
        ))
    }

    /// Completes the state after the last slice.
    ///
    /// # Errors
    /// Slices are missing, or the state differs from the original.
    pub fn finish(mut self) -> Result<RestoredState<M>, CodecError> {
        let Some(head) = self.head.take() else {
            return Err(self.malformed("its head is missing"));
        };
        self.state.machine.finish_restore()?;
        if self.state.machine.digest(head.level) != head.machine_digest {
            return Err(self.malformed("the restored state is not the one that was saved"));
        }
        let Head {
            level,
            time,
            index,
            term,
            token_last,
            hash,
            ..
        } = head;
        let Self {
            meta, mut state, ..
        } = self;
        (state.level, state.time, state.index, state.term) = (level, time, index, term);
        (state.token_last, state.hash) = (token_last, hash);
        state.record_hash();
        Ok(RestoredState { meta, state })
    }

    fn malformed(&self, what: &str) -> CodecError {
        CodecError::Malformed(format!("snapshot at {}: {what}", self.meta.index))
    }
}

impl<M: StateMachine> fmt::Debug for SnapshotRestore<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotRestore")
            .field("meta", &self.meta)
            .finish_non_exhaustive()
    }
}

/// The restored state of a snapshot, from which a replica can start or which it can install.
pub struct RestoredState<M: StateMachine> {
    pub(super) meta: SnapshotMeta,
    pub(super) state: ReplicatedState<M>,
}

impl<M: StateMachine> RestoredState<M> {
    pub(crate) fn meta(&self) -> &SnapshotMeta {
        &self.meta
    }

    pub(in crate::replica) fn level(&self) -> u16 {
        self.state.level
    }
}

impl<M: StateMachine> fmt::Debug for RestoredState<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RestoredState")
            .field("meta", &self.meta)
            .field("hash", &self.state.hash())
            .finish_non_exhaustive()
    }
}
