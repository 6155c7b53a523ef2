//! The contents of the log's frames.
//!
//! The first frame of a segment contains a [`Base`]. Each later frame contains writes that were synced together, and that are
//! recovered together or not at all. A write consists of a [`Head`] and the data of its entries.

use super::contents::Group;
use crate::codec::{self, CodecError};
use crate::replica::{HardState, LogEntry, LogWrite, Members, SnapshotMeta};
use crate::types::{DiskId, GroupId, LogIndex, Term};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The ID of the Raft group. At present, a log contains only one group.
pub(super) const GROUP: GroupId = GroupId(0);

/// The state of the log at the start of a segment.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Base {
    /// The disk to which the segment was written.
    pub(super) disk: DiskId,
    /// All groups of the log.
    pub(super) groups: Vec<Group>,
}

/// A [`LogWrite`] without the data of its entries.
#[derive(Serialize, Deserialize)]
struct Head {
    group: GroupId,
    hard_state: Option<HardState>,
    members: Option<Members>,
    snapshot: Option<SnapshotMeta>,
    restart: bool,
    entries: Vec<EntryHead>,
    #[cfg(feature = "next-level")]
    added: crate::next_level::Added,
}

#[derive(Serialize, Deserialize)]
struct EntryHead {
    index: LogIndex,
    term: Term,
    kind: u8,
    /// The length of the data.
    bytes: u64,
}

/// Appends a write to a frame.
pub(super) fn encode(write: &LogWrite, out: &mut Vec<u8>) {
    let head = Head {
        group: GROUP,
        hard_state: write.hard_state,
        members: write.members.clone(),
        snapshot: write.snapshot.clone(),
        restart: write.restart,
        entries: write
            .entries
            .iter()
            .map(|entry| EntryHead {
                index: entry.index,
                term: entry.term,
                kind: entry.kind,
                bytes: entry.data.len() as u64,
            })
            .collect(),
        #[cfg(feature = "next-level")]
        added: crate::next_level::Added::at(write.snapshot.as_ref().map_or(0, |meta| meta.level)),
    };
    codec::encode_into(&head, out);
    // Without room for the byte that ends a frame, sealing it would copy all its entries again.
    let data: usize = write.entries.iter().map(|entry| entry.data.len()).sum();
    out.reserve(data + 1);
    for entry in &write.entries {
        out.extend_from_slice(&entry.data);
    }
}

pub(super) fn decode(mut body: &[u8]) -> Result<Vec<LogWrite>, CodecError> {
    let mut writes = Vec::with_capacity(1);
    while !body.is_empty() {
        let (head, data) = codec::decode_prefix::<Head>(body)?;
        body = data;
        if head.group != GROUP {
            let what = format!("group {} is not known to this version", head.group);
            return Err(CodecError::Malformed(what));
        }
        let entries = head.entries.into_iter().map(|entry| {
            let len = usize::try_from(entry.bytes).unwrap_or(usize::MAX);
            let (data, rest) = body.split_at_checked(len).ok_or_else(|| {
                CodecError::Malformed(format!("the data of entry {} is cut off", entry.index))
            })?;
            body = rest;
            Ok(LogEntry {
                index: entry.index,
                term: entry.term,
                kind: entry.kind,
                data: Bytes::copy_from_slice(data),
            })
        });
        writes.push(LogWrite {
            entries: entries.collect::<Result<_, _>>()?,
            hard_state: head.hard_state,
            members: head.members,
            snapshot: head.snapshot,
            restart: head.restart,
            clears_suspect_tail: false,
        });
    }
    Ok(writes)
}
