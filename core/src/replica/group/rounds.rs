//! Tests a step in the safety proof of leases that random tests seldom reach: a renewal is confirmed only by a quorum
//! round that started after the renewal was received (C1 in `docs/leases.md`).

use super::reads::{Read, Reads};
use crate::replica::RequestId;
use crate::replica::tests::Counter;
use crate::types::{FencingToken, MonoInstant, NodeId};

fn renewal(id: u64) -> Read<Counter> {
    Read::Renew {
        id: RequestId(id),
        renewal: FencingToken(1),
        receipt: MonoInstant(id),
    }
}

/// Returns the number of reads that can be answered after a quorum has confirmed the round with this context.
fn confirm(reads: &mut Reads<Counter>, context: &[u8]) -> usize {
    reads.confirm(context, 5);
    reads.take_answerable(5).map_or(0, |reads| reads.len())
}

/// Returns how many renewals the first and the second round confirm. One renewal arrives before the first round starts,
/// and one during that round.
fn answered() -> [usize; 2] {
    let mut reads = Reads::new(NodeId(1), 7);
    reads.push(renewal(1));
    let first = reads.begin(0).expect("a renewal waits");
    reads.push(renewal(2));
    let by_first = confirm(&mut reads, &first);
    let second = reads.begin(0);
    // Repeated responses to the first round do not confirm the second one.
    assert_eq!(confirm(&mut reads, &first), 0);
    let by_second = second.map_or(0, |second| confirm(&mut reads, &second));
    [by_first, by_second]
}

#[test]
fn a_renewal_waits_for_a_round_that_starts_after_it() {
    assert_eq!(answered(), [1, 1]);
}

#[cfg(feature = "planted-bugs")]
#[test]
fn a_renewal_that_joins_the_current_round_is_detected() {
    use crate::planted::{self, Bug};
    let joined = planted::with(&Bug::AckByOlderRound, answered);
    assert_eq!(joined, [2, 0]);
}
