//! Lets the tests of the replica reach into a group.

use super::Group;
use super::replicated_state::ReplicatedState;
use crate::machine::StateMachine;
use crate::replica::SnapshotMeta;
use crate::types::LogTime;

/// Returns the slices of a snapshot of this machine.
pub(in crate::replica) fn slices_of<M: StateMachine>(
    machine: M,
    meta: &SnapshotMeta,
    slice_bytes: usize,
) -> Vec<Vec<u8>> {
    let mut state = ReplicatedState::new();
    (state.machine, state.index, state.term) = (machine, meta.index, meta.term);
    let mut slices = vec![state.snapshot_begin()];
    slices.extend(std::iter::from_fn(|| state.snapshot_slice(slice_bytes)));
    slices
}

impl<M: StateMachine> Group<M> {
    pub(in crate::replica) fn machine_mut(&mut self) -> &mut M {
        &mut self.state.machine
    }

    pub(in crate::replica) fn applied_time(&self) -> LogTime {
        self.state.time
    }
}
