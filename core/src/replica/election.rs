//! Election timeouts. raft-rs draws them from a random number generator. This module uses a hash instead, so that equal inputs
//! lead to equal runs. The hash differs between nodes and attempts, so that split votes do not repeat.

use crate::hash;
use crate::types::{NodeId, Term};
use std::time::Duration;

/// The interval of [`super::Input::Tick`]. Leaders send a heartbeat with each tick.
pub const TICK: Duration = Duration::from_millis(TICK_MS);
const TICK_MS: u64 = 50;

/// The shortest time without a message from the leader before an election starts, unless a replica is given a longer one.
pub(crate) const ELECTION_TIMEOUT: Duration = Duration::from_millis(3 * TICK_MS);

/// The range of the time without a message from the leader before an election starts.
#[derive(Clone, Copy, Debug)]
pub(super) struct ElectionTimeout {
    pub(super) ticks_min: usize,
}

impl ElectionTimeout {
    /// Returns the range from `min` to twice that time.
    pub(super) fn new(min: Duration) -> Self {
        let ticks = min
            .max(ELECTION_TIMEOUT)
            .as_millis()
            .div_ceil(TICK_MS.into());
        Self {
            ticks_min: u16::try_from(ticks).unwrap_or(u16::MAX).into(),
        }
    }

    /// Returns the exclusive upper bound, in ticks.
    pub(super) fn ticks_max(self) -> usize {
        2 * self.ticks_min
    }

    pub(super) fn max(self) -> Duration {
        Duration::from_millis(TICK_MS * self.ticks_max() as u64)
    }

    /// Returns the number of ticks without a leader after which this node starts its next election.
    pub(super) fn draw(self, seed: u64, node: NodeId, term: Term, campaigns: u64) -> usize {
        let hash = [node.0, term.0, campaigns]
            .into_iter()
            .fold(hash::mix(seed), hash::fold);
        self.ticks_min + usize::try_from(hash % self.ticks_min as u64).unwrap_or(0)
    }
}

/// Lengthens the timeout while elections fail. An election needs two writes in a row, so with a fixed timeout, slow disks would
/// never elect a leader. A node without a majority stays in its term because of pre-vote, and does not back off.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    term: u64,
    terms_without_leader: u32,
}

impl Backoff {
    /// The number of elections that keep the normal timeout, so that a split vote does not delay a failover.
    const NORMAL_TERMS: u32 = 2;
    /// The limit on the lower end of a lengthened timeout, which is 2.4 s.
    const TICKS_MAX: usize = 48;

    pub(super) fn observe(&mut self, term: u64, has_leader: bool) {
        if has_leader {
            self.terms_without_leader = 0;
        } else if term != self.term {
            self.terms_without_leader = self.terms_without_leader.saturating_add(1);
        }
        self.term = term;
    }

    /// Returns the factor by which `timeout` is lengthened.
    pub(super) fn factor(&self, timeout: ElectionTimeout) -> u64 {
        let doublings = self.terms_without_leader.saturating_sub(Self::NORMAL_TERMS);
        let factor_max = (Self::TICKS_MAX / timeout.ticks_min).max(1);
        2_u64.saturating_pow(doublings).min(factor_max as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stays_in_range_reaches_all_of_it_and_differs_between_nodes() {
        const TICKS_MIN: usize = 3;
        const TICKS_MAX: usize = 6;
        let timeout = ElectionTimeout::new(ELECTION_TIMEOUT);
        let draw = |node, campaigns| timeout.draw(7, NodeId(node), Term(3), campaigns);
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
