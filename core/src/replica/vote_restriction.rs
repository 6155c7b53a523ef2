//! Restricts the votes of a replica that may have lost synced entries at the end of its log, until the replica has caught up.
//! Such a replica has a *suspect log tail*.
//!
//! A vote asserts that the candidate's log contains every entry that the voter has acknowledged. A replica that may have lost
//! entries can assert this only after every other voter has requested a vote, and has thereby reported the end of its log. The
//! replica considers only the requests that it has received since it restarted. The candidate's log must be at least as up to date
//! as all of these logs and as this replica's own. If the replica has acknowledged and lost a committed entry, another voter still
//! has that entry, and therefore so does such a candidate. The replica votes only for such a candidate. This also applies to its
//! vote for itself.
//!
//! The lost write may also have held a later term and a vote. The replica therefore starts in a term above any that it can have
//! lost (`SUSPECT_TERM_STEP` in `log/writer.rs`). It then cannot vote twice in one term. It also rejects all leaders of earlier
//! terms, such as one that its lost vote has deposed, or one that still counts the lost entries as stored here.
//!
//! The restriction ends when the replica has applied an entry of the term in which it started, or a later one. The leader of that
//! term has committed all earlier entries, and this log matches the leader's up to there. (Alagappan et al.,
//! "Protocol-Aware Recovery for Consensus-Based Storage", 2018, describe this problem.)

use crate::types::{LogIndex, NodeId, Term};
use std::collections::BTreeMap;

/// The end of a log, by which Raft compares logs (Ongaro and Ousterhout 2014, section 5.4.1).
pub(super) type LogEnd = (Term, LogIndex);

/// The vote restriction of a replica with a suspect log tail.
#[derive(Debug)]
pub(super) struct VoteRestriction {
    /// The term in which the replica started. An applied entry of this term or a later one ends the restriction.
    since: Term,
    /// The ends of the logs of other voters, as their requests for votes reported them.
    log_ends: BTreeMap<NodeId, LogEnd>,
}

impl VoteRestriction {
    /// Creates the restriction of a replica that starts in term `since`.
    pub(super) fn new(since: Term) -> Self {
        Self {
            since,
            log_ends: BTreeMap::new(),
        }
    }

    /// Records the end of a voter's log from its request for a vote.
    pub(super) fn record_log_end(&mut self, from: NodeId, end: LogEnd) {
        self.log_ends.insert(from, end);
    }

    /// Whether this replica may vote for a candidate whose log ends at `candidate`. `own` is the end of this replica's
    /// log, and `others` are the other voters.
    pub(super) fn allows(
        &self,
        candidate: LogEnd,
        own: LogEnd,
        mut others: impl Iterator<Item = NodeId>,
    ) -> bool {
        candidate >= own
            && others.all(|other| {
                self.log_ends
                    .get(&other)
                    .is_some_and(|end| candidate >= *end)
            })
    }

    /// Whether the restriction has ended, given the term of the last applied entry.
    pub(super) fn is_over(&self, applied: Term) -> bool {
        applied >= self.since
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vote_requires_the_log_ends_of_all_voters_and_a_candidate_that_is_not_behind() {
        let end = |term, index| (Term(term), LogIndex(index));
        let others = || [NodeId(2), NodeId(3)].into_iter();
        let own = end(3, 7);
        let mut restriction = VoteRestriction::new(Term(4));
        assert!(
            !restriction.allows(end(3, 9), own, others()),
            "no log end is known"
        );
        restriction.record_log_end(NodeId(2), end(3, 9));
        assert!(
            !restriction.allows(end(3, 9), own, others()),
            "one log end is not known"
        );
        restriction.record_log_end(NodeId(3), end(2, 20));
        assert!(restriction.allows(end(3, 9), own, others()));
        assert!(restriction.allows(end(4, 1), own, others()));
        assert!(
            !restriction.allows(end(3, 8), own, others()),
            "behind node 2"
        );
        assert!(!restriction.allows(own, own, others()), "itself is behind");
        assert!(
            !restriction.is_over(Term(3))
                && restriction.is_over(Term(4))
                && restriction.is_over(Term(5))
        );
    }
}
