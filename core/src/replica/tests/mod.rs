//! Tests replicas of a small state machine in a simulated cluster.

mod basics;
mod chaos;
mod cluster;
mod counter;
mod faults;
mod leases;
mod levels;
mod linearizable;
mod members;
mod memory;
mod peer_messages;
mod retries;
mod snapshots;
mod store;
mod time;
mod vote_restriction;
mod waits;

pub(super) use counter::Reply;
pub(crate) use counter::{Command, Counter};

use super::SnapshotMeta;
use super::group::fixtures::slices_of;
use crate::machine::StateMachine as _;
use crate::types::Name;

/// Returns the slices of a snapshot with this number of counters.
pub(crate) fn snapshot_of_counters(count: u64, slice_bytes: usize) -> (SnapshotMeta, Vec<Vec<u8>>) {
    let mut machine = Counter::new();
    for number in 0..count {
        let name = Name::new(&format!("counter-{number}")).expect("a valid name");
        machine.values.insert(name, number);
    }
    let meta = SnapshotMeta::default();
    let slices = slices_of(machine, &meta, slice_bytes);
    (meta, slices)
}
