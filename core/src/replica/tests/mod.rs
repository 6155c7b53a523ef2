//! Tests replicas of a small state machine in a simulated cluster.

mod basics;
mod chaos;
mod cluster;
mod counter;
mod faults;
mod follower;
mod leases;
mod levels;
mod linearizable;
mod members;
mod memory;
mod peer_messages;
mod retries;
mod rounds;
mod snapshots;
mod time;
mod vote_restriction;
mod waits;

pub(super) use counter::Reply;
pub(crate) use counter::{Command, Counter};

use super::SnapshotMeta;
use super::replicated_state::ReplicatedState;
use crate::types::Name;

/// Returns the slices of a snapshot with this number of counters.
pub(crate) fn snapshot_of_counters(count: u64, slice_bytes: usize) -> (SnapshotMeta, Vec<Vec<u8>>) {
    let mut state = ReplicatedState::<Counter>::new();
    for number in 0..count {
        let name = Name::new(&format!("counter-{number}")).expect("a valid name");
        state.machine.values.insert(name, number);
    }
    let mut slices = vec![state.snapshot_begin()];
    slices.extend(std::iter::from_fn(|| state.snapshot_slice(slice_bytes)));
    (SnapshotMeta::default(), slices)
}
