//! Snapshots. They are written in slices while the state continues to change.
//!
//! A slice is a sequence of records. A record consists of its [`Kind`] and its content. The header comes first, and then
//! the rows, sorted by table and key. Derived data is not stored but rebuilt.

use super::election::{CandidateEntry, IndexedFields};
use super::store::ElectionStateMachine;
use quorate_core::codec::{self, CodecError};
use quorate_core::table::Table;
use serde::{Deserialize, Serialize};

/// The kinds of records, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Kind {
    /// The header, and the digest of the state, which must equal that of the restored state.
    Header,
    Election,
    Session,
    Change,
}

impl ElectionStateMachine {
    pub(super) fn begin(&mut self) {
        self.elections.snapshot_begin();
        self.sessions.snapshot_begin();
        self.history.snapshot_begin();
        self.snapshot = Some((self.header, self.state_digest()));
    }

    pub(super) fn slice(&mut self, bytes_max: usize) -> Option<Vec<u8>> {
        let mut out = Vec::with_capacity(bytes_max.min(1 << 20));
        if let Some(header) = self.snapshot.take() {
            record(&mut out, Kind::Header, &header);
        }
        let _is_complete = rows(&mut self.elections, Kind::Election, bytes_max, &mut out)
            && rows(&mut self.sessions, Kind::Session, bytes_max, &mut out)
            && rows(&mut self.history, Kind::Change, bytes_max, &mut out);
        (!out.is_empty()).then_some(out)
    }

    pub(super) fn restore(&mut self, mut slice: &[u8]) -> Result<(), CodecError> {
        while !slice.is_empty() {
            let (kind, rest): (Kind, _) = codec::decode_prefix(slice)?;
            let (is_new, rest) = match kind {
                Kind::Header => {
                    let (header, rest) = codec::decode_prefix(rest)?;
                    (self.snapshot.replace(header).is_none(), rest)
                }
                Kind::Election => restore_row(&mut self.elections, rest)?,
                Kind::Session => restore_row(&mut self.sessions, rest)?,
                Kind::Change => restore_row(&mut self.history, rest)?,
            };
            if !is_new {
                return Err(malformed("the same record twice"));
            }
            slice = rest;
        }
        Ok(())
    }

    /// Rebuilds the derived data, and checks that the tables are complete and consistent.
    pub(super) fn rebuild(&mut self) -> Result<(), CodecError> {
        let header = self.snapshot.take();
        let (header, digest) = header.ok_or_else(|| malformed("the snapshot has no header"))?;
        self.header = header;
        self.left = self.sessions.iter().map(|(_, row)| row.left.len()).sum();
        for (name, row) in self.elections.iter() {
            for CandidateEntry { session, candidate } in &row.candidates {
                if !self.sessions.contains_key(session) {
                    return Err(malformed("a candidate without a session"));
                }
                let candidacies = self.candidacies.entry(*session).or_default();
                candidacies.insert((name.clone(), candidate.candidate.clone()));
            }
            if row.leader.is_some() && row.holder().is_none() {
                return Err(malformed("a leader that is not a candidate"));
            }
            self.index
                .update(name, IndexedFields::default(), row.indexed_fields());
        }
        let last = self.history.iter().next_back();
        if last.map_or(self.header.start, |(revision, _)| *revision) != self.header.revision {
            return Err(malformed("a history without the last change"));
        }
        if self.state_digest() == digest {
            Ok(())
        } else {
            Err(malformed("the restored state has another digest"))
        }
    }
}

fn record<T: Serialize>(out: &mut Vec<u8>, kind: Kind, content: &T) {
    codec::encode_into(&kind, out);
    codec::encode_into(content, out);
}

/// Writes rows of a table until the slice is full. Returns whether all are written.
fn rows<K, V>(table: &mut Table<K, V>, kind: Kind, bytes_max: usize, out: &mut Vec<u8>) -> bool
where
    K: Ord + Clone + Serialize,
    V: Clone + Serialize,
{
    table.snapshot_rows(|key, row| {
        record(out, kind, &(key, row));
        out.len() < bytes_max
    })
}

/// Restores a row. Returns whether it is new, and the bytes that follow.
fn restore_row<'a, K, V>(
    table: &mut Table<K, V>,
    bytes: &'a [u8],
) -> Result<(bool, &'a [u8]), CodecError>
where
    K: Ord + Clone + serde::de::DeserializeOwned,
    V: Clone + serde::de::DeserializeOwned,
{
    let ((key, row), rest) = codec::decode_prefix::<(K, V)>(bytes)?;
    Ok((table.insert(key, row).is_none(), rest))
}

fn malformed(what: &str) -> CodecError {
    CodecError::Malformed(what.to_owned())
}
