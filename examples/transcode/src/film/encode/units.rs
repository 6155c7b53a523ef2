//! Finds out what the decoder of a chunk of H.264 or HEVC needs from the packets before it.
//!
//! A key frame can refer to earlier pictures, and any packet can replace a parameter set of the header for the rest of the film.
//! In both cases, the decoder of a later chunk may return other pictures without an error.

use crate::film::verdict::ParameterSets;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;
use std::io::{BufRead, Read as _};
use std::ops::RangeInclusive;

/// The most different parameter sets in a verdict, whose size is limited. A film usually has up to three.
const PARAMETER_SETS_MAX: usize = 16;

/// The types of the NAL units of a codec (table 7-1 of H.264 and of H.265).
pub(super) struct Syntax {
    /// Returns the type from the first byte of a unit.
    pub(super) unit_type: fn(u8) -> u8,
    /// The pictures from which on all that are displayed later need no earlier one.
    resets: RangeInclusive<u8>,
    parameter_sets: RangeInclusive<u8>,
}

/// Only an IDR picture resets the decoder.
pub(super) const H264: Syntax = Syntax {
    unit_type: |byte| byte & 0x1f,
    resets: 5..=5,
    parameter_sets: 7..=8,
};
/// Each random access point does, which includes the start of an open group.
pub(super) const HEVC: Syntax = Syntax {
    unit_type: |byte| byte >> 1 & 0x3f,
    resets: 16..=21,
    parameter_sets: 32..=34,
};

/// What a sequence of packets contains.
#[derive(Default)]
struct Units {
    has_reset: bool,
    /// The checksums of the parameter sets that the header does not have.
    new_sets: BTreeSet<String>,
}

impl Syntax {
    /// Returns the parameter sets of a chunk with this header, if its first packet resets the decoder. `all` are its packets.
    pub(super) fn examine(
        &self,
        header: &[u8],
        first_packet: &[u8],
        all: impl BufRead,
    ) -> Option<ParameterSets> {
        let first = self.read(header, first_packet)?;
        first.has_reset.then_some(ParameterSets {
            at_start: first.new_sets,
            all: self.read(header, all)?.new_sets,
        })
    }

    /// Returns `None` unless each unit has a length of four bytes before it, as usual in MP4 and Matroska.
    fn read(&self, header: &[u8], mut packets: impl BufRead) -> Option<Units> {
        let mut units = Units::default();
        let mut unit = Vec::new();
        while !packets.fill_buf().ok()?.is_empty() {
            let mut length = [0; 4];
            packets.read_exact(&mut length).ok()?;
            let length = u32::from_be_bytes(length);
            unit.clear();
            (&mut packets)
                .take(length.into())
                .read_to_end(&mut unit)
                .ok()?;
            if unit.len() != length as usize || units.new_sets.len() > PARAMETER_SETS_MAX {
                return None;
            }
            let Some(kind) = unit.first().copied().map(self.unit_type) else {
                continue;
            };
            units.has_reset |= self.resets.contains(&kind);
            if self.parameter_sets.contains(&kind) && !is_in_header(header, &unit) {
                let checksum = quorate_core::text::hex(&Sha256::digest(&unit));
                units.new_sets.insert(checksum);
            }
        }
        Some(units)
    }
}

/// The header has each parameter set after a length of two bytes.
fn is_in_header(header: &[u8], unit: &[u8]) -> bool {
    u16::try_from(unit.len()).is_ok_and(|length| {
        let stored = [&length.to_be_bytes(), unit].concat();
        header.windows(stored.len()).any(|bytes| bytes == stored)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: [u8; 5] = [1, 0, 2, 0x68, 7];

    fn packet(units: &[[u8; 2]]) -> Vec<u8> {
        let with_length = |unit: &[u8; 2]| [0, 0, 0, 2, unit[0], unit[1]];
        units.iter().flat_map(with_length).collect()
    }

    #[test]
    fn only_a_picture_without_earlier_references_resets_the_decoder() {
        let resets = |syntax: Syntax, packet: &[u8]| syntax.examine(&[], packet, packet).is_some();
        assert!(resets(H264, &packet(&[[6, 0], [0x65, 0]])));
        assert!(!resets(H264, &packet(&[[6, 0], [0x61, 0]])));
        assert!(!resets(H264, &packet(&[[0x65, 0]])[..5]));
        assert!(resets(HEVC, &packet(&[[21 << 1, 0]])));
        assert!(!resets(HEVC, &packet(&[[1 << 1, 0]])));
    }

    #[test]
    fn a_parameter_set_is_new_unless_the_header_has_it() {
        let first = packet(&[[0x68, 7], [0x67, 1], [0x65, 0]]);
        let all = [first.clone(), packet(&[[0x68, 8], [0x61, 0]])].concat();
        let sets = H264.examine(&HEADER, &first, &all[..]).unwrap();
        assert_eq!((sets.at_start.len(), sets.all.len()), (1, 2));
    }
}
