//! Finds the large values of a snapshot in the frames of a segment.
//!
//! The search goes by content, and compares each find with the memory. It therefore does not matter which entry a value came from,
//! or whether another leader has replaced that entry.

use super::map::Extent;
use crate::log::frame;
use crate::log::segment::Frame;
use crate::value::{AdoptionBug, Recent, Unwritten, Value, ValueRef};
use crate::{codec, hash, planted};
use std::collections::{BTreeMap, VecDeque};

/// The search hashes at most this many times the length of a frame. Payloads can contain any number of bytes that look like the
/// length of a value.
const HASHED_FACTOR_MAX: usize = 4;

/// The addresses of some values in their order, by their length and their checksum.
pub(super) type ByContent = BTreeMap<usize, BTreeMap<u64, VecDeque<u64>>>;

pub(super) fn by_content(references: &[ValueRef]) -> ByContent {
    let mut index = ByContent::new();
    for reference in references {
        let value = Value::Stored(*reference);
        let alike = index.entry(value.len()).or_default().entry(value.hash());
        alike.or_default().push_back(reference.range().start);
    }
    index
}

/// The large values that are not found yet.
pub(super) struct Locator<'a> {
    source: &'a Recent,
    wanted: ByContent,
    /// The limit on the length of an extent.
    extent_bytes_max: usize,
}

impl<'a> Locator<'a> {
    pub(super) fn new(new: &'a Unwritten, extent_bytes_max: usize) -> Self {
        Self {
            source: &new.source,
            wanted: by_content(&new.large),
            extent_bytes_max,
        }
    }

    /// Adds the values in a frame to `found`. Each occurrence of equal bytes gets the next of their addresses.
    pub(super) fn search(&mut self, frame: &Frame<'_>, found: &mut Vec<Extent>) {
        let len_min = self.wanted.keys().next().copied().unwrap_or(usize::MAX);
        let mut budget = HASHED_FACTOR_MAX * frame.body.len();
        let mut at = 0;
        while let Some((prefix, string)) = codec::next_possible_string(frame.body, at, len_min) {
            at = prefix + 1;
            if !self.wanted.contains_key(&string.len()) {
                continue;
            }
            let Some(left) = budget.checked_sub(string.len()) else {
                return;
            };
            budget = left;
            if let Some(address) = self.take_address(&frame.body[string.clone()]) {
                let starts = string.clone().step_by(self.extent_bytes_max);
                found.extend(starts.map(|start| {
                    let end = string.end.min(start + self.extent_bytes_max);
                    Extent {
                        address: address + (start - string.start) as u64,
                        len: (end - start) as u32,
                        offset: frame.offset + start as u64,
                        pattern: frame::pattern(frame.place, start),
                        crc: crc32fast::hash(&frame.body[start..end]),
                    }
                }));
                at = string.end;
            }
        }
    }

    /// Returns the lowest address of a value with these bytes, and no longer looks for it.
    fn take_address(&mut self, bytes: &[u8]) -> Option<u64> {
        let same_len = self.wanted.get_mut(&bytes.len())?;
        if planted::is_active(AdoptionBug::FoundByLength) {
            return same_len.values_mut().find_map(VecDeque::pop_front);
        }
        let addresses = same_len.get_mut(&hash::fold_bytes(0, bytes))?;
        // A client can choose two payloads with the same checksum.
        if !has_bytes(self.source, *addresses.front()?, bytes) {
            return None;
        }
        addresses.pop_front()
    }
}

/// Whether the memory has these bytes from this address on.
fn has_bytes(source: &Recent, mut address: u64, mut bytes: &[u8]) -> bool {
    while !bytes.is_empty() {
        let Some(chunk) = source.get(address) else {
            return false;
        };
        let len = chunk.len().min(bytes.len());
        if chunk[..len] != bytes[..len] {
            return false;
        }
        address += len as u64;
        bytes = &bytes[len..];
    }
    true
}
