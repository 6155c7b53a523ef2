//! Finds the recent leaderships in the history of changes, for operators.

use super::leader_state::ElectionLeaderState;
use super::store::ElectionStateMachine;
use super::types::{ChangeKind, Leadership, Leaderships, LeaseLeft, Tenure, limits};
use quorate_core::types::{LogTime, Name};
use std::collections::BTreeMap;

impl ElectionStateMachine {
    /// Returns the leaderships of one election, or of all, that have begun within `within_ms`. It examines at most
    /// `limits::HISTORY_MAX` changes.
    pub(super) fn leaderships(
        &self,
        leader_state: &ElectionLeaderState,
        now: LogTime,
        election: Option<&Name>,
        within_ms: u64,
    ) -> Leaderships {
        let max = election.map_or(limits::HISTORY_PAGE_MAX, |_| limits::PAGE_DEFAULT) as usize;
        let changes = self.history.iter().rev().map(|(_, change)| change);
        let changes = changes.take_while(|it| now.saturating_ms_since(it.time) <= within_ms);
        let (mut ends, mut items) = (BTreeMap::new(), Vec::new());
        let tenure = |election: &Name, leader: &Leadership, ended| Tenure {
            election: election.clone(),
            candidate: leader.candidate.clone(),
            token: leader.token,
            since: leader.since,
            ended,
        };
        for change in changes.filter(|it| election.is_none_or(|name| *name == it.election)) {
            match (change.what, &change.leader, change.ended.zip(change.cause)) {
                _ if items.len() == max => break,
                (ChangeKind::Ended, _, Some((token, cause))) => {
                    ends.insert(token, (change.time, cause));
                }
                (ChangeKind::Elected, Some(leader), _) => {
                    items.push(tenure(&change.election, leader, ends.remove(&leader.token)));
                }
                _ => {}
            }
        }
        let mut lease = None;
        if let Some(election) = election
            && let Some(row) = self.elections.get(election)
            && let Some(leader) = &row.leader
        {
            // The leadership can be older than the history.
            if items.is_empty() {
                items.push(tenure(election, leader, None));
            }
            lease = row.holder().and_then(|session| {
                Some(LeaseLeft {
                    ttl_ms: self.sessions.get(&session)?.terms.lease_ms,
                    expires_in_ms: leader_state.left_ms([session.0, leader.token.0])?,
                })
            });
        }
        Leaderships {
            items,
            lease,
            as_of: now,
        }
    }
}
