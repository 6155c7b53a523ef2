//! The slices of a snapshot that contain values and their addresses, which come from a peer or a backup.

use super::targets::{numbered, outcome, select};
use quorate_core::codec;
use quorate_core::log::MemDisk;
use quorate_core::log::values::ValueFiles;
use quorate_core::replica::SnapshotMeta;
use quorate_core::types::LogIndex;
use quorate_core::value::Block;
use quorate_core::value::slice::{LIVE, VALUES};
use quorate_sim::store::SIZES;

fn slices() -> [Vec<u8>; 2] {
    let mut block = Block::default();
    block.push(3, b"first");
    block.push(300, b"second");
    let mut slices = [vec![LIVE], vec![VALUES]];
    codec::encode_into(block.ranges(), &mut slices[0]);
    block.encode_into(&mut slices[1]);
    slices
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    numbered(&slices())
}

/// Imports a snapshot in which the input replaces one slice.
pub(super) fn import(input: &[u8]) -> String {
    let mut slices = slices();
    let (at, data) = select(input, slices.len());
    slices[at] = data.to_vec();
    let meta = SnapshotMeta {
        index: LogIndex(1),
        ..SnapshotMeta::default()
    };
    outcome(
        ValueFiles::open(MemDisk::default(), None, SIZES).and_then(|files| {
            let mut import = files.import(meta, 0)?;
            slices.iter().try_for_each(|slice| import.slice(slice))?;
            import.finish()
        }),
    )
}
