//! Election timeouts. raft-rs draws them from a random number generator. This module uses a hash instead, so that equal inputs
//! lead to equal runs. The hash differs between nodes and attempts, so that split votes do not repeat.

use crate::hash;
use crate::types::{NodeId, Term};
use std::time::Duration;

/// The interval of [`super::Input::Tick`]. Leaders send a heartbeat with each tick.
pub const TICK: Duration = Duration::from_millis(TICK_MS);
const TICK_MS: u64 = 50;

/// The minimum number of ticks without a message from the leader before an election starts.
pub(super) const TICKS_MIN: usize = 3;
/// The exclusive upper bound of the election timeout, in ticks.
pub(super) const TICKS_MAX: usize = 6;
/// The longest time without a message from the leader before an election starts.
pub(super) const ELECTION_TIMEOUT_MAX: Duration = Duration::from_millis(TICK_MS * TICKS_MAX as u64);

/// Returns the number of ticks without a leader after which this node starts its next election.
pub(super) fn timeout_ticks(seed: u64, node: NodeId, term: Term, campaigns: u64) -> usize {
    let hash = [node.0, term.0, campaigns]
        .into_iter()
        .fold(hash::mix(seed), hash::fold);
    let span = (TICKS_MAX - TICKS_MIN) as u64;
    TICKS_MIN + usize::try_from(hash % span).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stays_in_range_reaches_all_of_it_and_differs_between_nodes() {
        let draw = |node, campaigns| timeout_ticks(7, NodeId(node), Term(3), campaigns);
        let mut seen = [0_u32; TICKS_MAX];
        let mut equal = 0;
        for campaigns in 0..300 {
            let (one, two) = (draw(1, campaigns), draw(2, campaigns));
            assert!((TICKS_MIN..TICKS_MAX).contains(&one));
            seen[one] += 1;
            equal += u32::from(one == two);
        }
        assert!(seen[TICKS_MIN..].iter().all(|n| *n > 60), "{seen:?}");
        assert!(
            equal < 150,
            "two nodes drew the same timeout {equal} times of 300"
        );
    }
}
