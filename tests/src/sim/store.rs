//! The storage of a simulated node: the production log and snapshot files on a simulated disk.

use super::node::{DiskWork, RunningNode};
use crate::disk::SimDisk;
use quorate_core::codec::CodecError;
use quorate_core::log::{Identity, Log, SnapshotReader, SnapshotWriter};
use quorate_core::machine::StateMachine;
use quorate_core::replica::{
    Boot, Input, Member, Members, RestoredState, SnapshotMeta, SnapshotRestore,
};
use quorate_core::types::{ClusterId, NodeId};

/// Small enough that a run creates many segments.
const SEGMENT_BYTES: u64 = 16 * 1024;

/// The result of [`Store::open`].
pub(crate) type Opened<M> = (Store, Boot, Option<RestoredState<M>>);

/// The open log of a running node.
pub(crate) struct Store {
    disk: SimDisk,
    log: Log<SimDisk>,
    writing: Vec<DiskWork>,
}

impl Store {
    /// Creates the data directory of an existing cluster.
    pub(crate) fn format(disk: &SimDisk, me: &Member, cluster: ClusterId, members: &Members) {
        let mut identity = Identity::format(disk, me.raft_id, me.disk)
            .expect("a fresh simulated disk can be formatted");
        let (mut log, _) = Log::open(disk.clone(), &identity, SEGMENT_BYTES)
            .expect("a formatted simulated disk can be opened");
        log.join(&mut identity, cluster, members.clone())
            .expect("a formatted simulated disk takes its cluster");
    }

    /// Opens the data after a crash, and restores the snapshot.
    ///
    /// # Errors
    /// The log cannot be opened.
    pub(crate) fn open<M: StateMachine>(disk: &SimDisk, node: NodeId) -> Result<Opened<M>, String> {
        let open = || {
            let identity = Identity::load(disk, node)?.expect("it was formatted at the beginning");
            let (log, recovered) = Log::open(disk.clone(), &identity, SEGMENT_BYTES)?;
            Ok::<_, quorate_core::log::LogError>((
                Self {
                    disk: disk.clone(),
                    log,
                    writing: Vec::new(),
                },
                recovered.boot,
                recovered.snapshot,
            ))
        };
        let (store, boot, meta) = open().map_err(|error| error.to_string())?;
        let restored = match &meta {
            Some(meta) => Some(restore(meta, &store.read_snapshot(meta)?)?),
            None => None,
        };
        Ok((store, boot, restored))
    }

    /// Returns the slices of a stored snapshot.
    ///
    /// # Errors
    /// The snapshot is missing or incomplete.
    pub(crate) fn read_snapshot(&self, meta: &SnapshotMeta) -> Result<Vec<Vec<u8>>, String> {
        slices(&self.disk, meta).map_err(|error| error.to_string())
    }

    /// Stores and syncs a snapshot with its final name.
    ///
    /// # Errors
    /// The disk failed.
    pub(crate) fn store_snapshot(
        &self,
        meta: &SnapshotMeta,
        slices: &[Vec<u8>],
    ) -> Result<(), String> {
        let store = || {
            let mut writer = SnapshotWriter::begin(self.disk.clone(), meta.clone())?;
            for slice in slices {
                writer.slice(slice)?;
            }
            writer.finish().map(|_| ())
        };
        store().map_err(|error: quorate_core::log::LogError| error.to_string())
    }
}

/// Restores the state of a snapshot.
///
/// # Errors
/// The snapshot is malformed.
pub(crate) fn restore<M: StateMachine>(
    meta: &SnapshotMeta,
    slices: &[Vec<u8>],
) -> Result<RestoredState<M>, String> {
    let restored = || {
        let mut restore = SnapshotRestore::new(meta.clone());
        for slice in slices {
            restore.slice(slice)?;
        }
        restore.finish()
    };
    restored().map_err(|error: CodecError| error.to_string())
}

/// Returns the slices of a stored snapshot.
///
/// # Errors
/// The snapshot is missing or incomplete.
pub(crate) fn slices(
    disk: &SimDisk,
    meta: &SnapshotMeta,
) -> Result<Vec<Vec<u8>>, quorate_core::log::LogError> {
    SnapshotReader::open(disk, meta)?.collect()
}

impl<M: StateMachine> RunningNode<M> {
    /// Starts all queued operations of the disk. They are complete when [`RunningNode::end_writes`] is called.
    pub(crate) fn begin_writes(&mut self) {
        self.store.writing.extend(self.disk_queue.drain(..));
    }

    /// Completes the operations of the disk, syncs them, and returns the resulting inputs.
    ///
    /// # Errors
    /// The log failed.
    pub(crate) fn end_writes(&mut self) -> Result<Vec<Input<M>>, String> {
        let mut inputs = Vec::new();
        let mut last = None;
        for work in std::mem::take(&mut self.store.writing) {
            match work {
                DiskWork::Write(ticket, write) => {
                    self.store
                        .log
                        .append(&write)
                        .map_err(|error| error.to_string())?;
                    last = Some(ticket);
                }
                DiskWork::SnapshotEnd(meta) => {
                    if let Some((begun, slices)) =
                        self.snapshot.take_if(|(begun, _)| *begun == meta)
                    {
                        self.store.store_snapshot(&begun, &slices)?;
                        inputs.push(Input::SnapshotStored(begun));
                    }
                }
            }
        }
        if let Some(ticket) = last {
            self.store.log.sync().map_err(|error| error.to_string())?;
            inputs.push(Input::Persisted { ticket });
        }
        Ok(inputs)
    }
}
