//! Shared helpers for the tests: a formatted disk and short functions that create writes.

use bytes::Bytes;
use quorate_core::log::sim::SimDisk;
use quorate_core::log::{Disk, Identity, Log, LogError, Recovered, SnapshotWriter};
use quorate_core::replica::{HardState, LogEntry, LogWrite, Member, Members, SnapshotMeta};
use quorate_core::types::{ClusterId, DiskId, LogIndex, NodeId, Term};

pub(crate) const NODE: NodeId = NodeId(1);
pub(crate) const DISK: DiskId = DiskId(0x0001_0203_0405_0607_0809_0a0b_0c0d_0e0f);
pub(crate) const CLUSTER: ClusterId = ClusterId(0x00ff);

/// The size of segments that are full after a few writes.
pub(crate) const SMALL: u64 = 400;

pub(crate) fn formatted() -> SimDisk {
    let disk = SimDisk::new();
    Identity::format(&disk, NODE, DISK).unwrap();
    disk
}

pub(crate) fn try_open(disk: &SimDisk) -> Result<(Log<SimDisk>, Recovered), LogError> {
    let identity = Identity::load(disk, NODE)?.expect("the disk is formatted");
    Log::open(disk.clone(), &identity, SMALL)
}

pub(crate) fn open(disk: &SimDisk) -> (Log<SimDisk>, Recovered) {
    try_open(disk).unwrap()
}

pub(crate) fn members() -> Members {
    [Member::voter(NODE, DISK)].into_iter().collect()
}

pub(crate) fn entry(index: u64, term: u64, data: &[u8]) -> LogEntry {
    LogEntry {
        index: LogIndex(index),
        term: Term(term),
        kind: 0,
        data: Bytes::copy_from_slice(data),
    }
}

pub(crate) fn hard(term: u64, vote: u64, commit: u64) -> HardState {
    HardState {
        term: Term(term),
        vote: NodeId(vote),
        commit: LogIndex(commit),
    }
}

/// Returns a write with the entries `from..=to` of `term` and a hard state.
pub(crate) fn write(from: u64, to: u64, term: u64, commit: u64) -> LogWrite {
    LogWrite {
        hard_state: Some(hard(term, 1, commit)),
        entries: (from..=to)
            .map(|index| {
                entry(
                    index,
                    term,
                    format!("entry {index} of term {term}").as_bytes(),
                )
            })
            .collect(),
        ..LogWrite::default()
    }
}

pub(crate) fn meta(index: u64, term: u64) -> SnapshotMeta {
    SnapshotMeta {
        index: LogIndex(index),
        term: Term(term),
        cluster: CLUSTER,
        members: members(),
        ..SnapshotMeta::default()
    }
}

/// Stores a snapshot file of three slices.
pub(crate) fn store_snapshot(disk: &SimDisk, meta: &SnapshotMeta) {
    let mut writer = SnapshotWriter::begin(disk.clone(), meta.clone()).unwrap();
    for slice in [&b"first"[..], b"second slice", b"3"] {
        writer.slice(slice).unwrap();
    }
    writer.finish().unwrap();
}

/// Returns the write that bases the log on a stored snapshot.
pub(crate) fn rebase(meta: &SnapshotMeta, restart: bool) -> LogWrite {
    LogWrite {
        snapshot: Some(meta.clone()),
        restart,
        ..LogWrite::default()
    }
}

pub(crate) fn indexes(recovered: &Recovered) -> Vec<u64> {
    recovered
        .boot
        .entries
        .iter()
        .map(|entry| entry.index.0)
        .collect()
}

/// Returns the names of the complete files with this prefix.
pub(crate) fn names(disk: &impl Disk, prefix: &str) -> Vec<String> {
    let mut names = disk.list().unwrap();
    names.retain(|name| name.starts_with(prefix));
    names
}

pub(crate) fn segments(disk: &impl Disk) -> usize {
    let names = names(disk, "segment-");
    names.iter().filter(|name| !name.ends_with(".tmp")).count()
}
