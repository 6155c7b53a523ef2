//! Answers queries: the state of an election, the list of elections, the candidacies of a session, and the history of changes.

use super::leader_state::ElectionLeaderState;
use super::store::ElectionStateMachine;
use super::types::{
    Answer, Candidacy, Candidate, ElectionPage, ElectionSummary, ElectionView, History, Query,
    SessionId, SessionView, limits,
};
use quorate_core::error::Error;
use quorate_core::types::{LogTime, Name, Principal};
use std::ops::Bound;
use std::sync::Arc;

impl ElectionStateMachine {
    pub(super) fn answer(
        &self,
        leader_state: &ElectionLeaderState,
        now: LogTime,
        query: Query,
    ) -> Result<Answer, Error> {
        Ok(match query {
            Query::Election { election } => Answer::Election(self.state(&election, now)),
            Query::Elections {
                page_token,
                prefix,
                page_size,
            } => {
                let max = page(page_size, limits::PAGE_DEFAULT);
                Answer::Elections(self.list(page_token.as_ref(), &prefix, max))
            }
            Query::Check { election, token } => {
                // If the election was removed, none of its tokens is current.
                let row = self.elections.get(&election);
                let leader = row.and_then(|row| row.leader.as_deref());
                Answer::Current(leader.is_some_and(|leader| leader.token == token))
            }
            Query::Session {
                session,
                page_token,
                page_size,
            } => {
                let max = page(page_size, limits::PAGE_DEFAULT);
                Answer::Session(self.session_view(session, page_token.as_ref(), max)?)
            }
            Query::History {
                election,
                after,
                state,
                max,
            } => {
                let max = page(max, limits::HISTORY_PAGE_MAX);
                Answer::History(self.history_page(&election, after, state, max, now))
            }
            Query::Leaderships {
                election,
                within_ms,
            } => Answer::Leaderships(self.leaderships(
                leader_state,
                now,
                election.as_ref(),
                within_ms,
            )),
            Query::Owners { sessions } => {
                Answer::Owners(sessions.iter().map(|id| self.owner(*id)).collect())
            }
            Query::LeaderOwner { election, token } => {
                let row = self.elections.get(&election);
                let row = row.filter(|row| row.leader.as_ref().is_some_and(|it| it.token == token));
                Answer::Owners(vec![row.and_then(|row| self.owner(row.holder()?))])
            }
        })
    }

    fn owner(&self, session: SessionId) -> Option<Principal> {
        self.sessions.get(&session)?.owner.clone()
    }

    /// Returns the state of an election. An election that does not exist is vacant, whether it existed before or not.
    fn state(&self, election: &Name, now: LogTime) -> ElectionView {
        self.view(election, now, &[])
            .unwrap_or_else(|| ElectionView::absent(election, self.header.revision, now))
    }

    /// Returns the state of an election, if it exists. `own` contains the sessions that the request names.
    pub(super) fn view(
        &self,
        election: &Name,
        now: LogTime,
        own: &[SessionId],
    ) -> Option<ElectionView> {
        let row = self.elections.get(election)?;
        let entries = row.candidates.iter().map(|entry| Candidate {
            own: own.contains(&entry.session),
            ..entry.candidate.clone()
        });
        let mut candidates: Vec<_> = entries.collect();
        candidates.sort_by_key(|candidate| row.rank(candidate));
        Some(ElectionView {
            election: election.clone(),
            changed: row.changed,
            revision: self.header.revision,
            as_of: now,
            leader: row.leader.clone(),
            locked_until: row.locked_until,
            settings: row.effective_settings(),
            configured: row.settings.is_some(),
            candidates,
        })
    }

    fn list(&self, after: Option<&Name>, prefix: &str, max: usize) -> ElectionPage {
        let from = after.map_or(Bound::Unbounded, |after| Bound::Excluded(after.clone()));
        // Nearly every prefix is itself a valid name, and the range can then begin there.
        let from = match Name::new(prefix) {
            Ok(prefix) if after.is_none_or(|after| *after < prefix) => Bound::Included(prefix),
            _ => from,
        };
        let mut rows = self
            .elections
            .range((from, Bound::Unbounded))
            .skip_while(|(name, _)| name.as_str() < prefix)
            .take_while(|(name, _)| name.as_str().starts_with(prefix));
        let page = rows.by_ref().take(max).map(|(name, row)| ElectionSummary {
            election: name.clone(),
            changed: row.changed,
            leader: row.leader.clone(),
            candidates: u32::try_from(row.candidates.len()).unwrap_or(u32::MAX),
        });
        let items: Vec<_> = page.collect();
        let last = items.last().filter(|_| rows.next().is_some());
        ElectionPage {
            next: last.map(|last| last.election.clone()),
            items,
        }
    }

    fn session_view(
        &self,
        id: SessionId,
        after: Option<&Name>,
        max: usize,
    ) -> Result<SessionView, Error> {
        self.session(id)?;
        let mut rest = self
            .candidacies
            .get(&id)
            .into_iter()
            .flatten()
            .filter(|(election, _)| after.is_none_or(|after| election > after))
            .peekable();
        let mut items: Vec<Candidacy> = Vec::new();
        // A page never splits the candidacies in one election, so the name of the election is enough as the page token.
        while let Some((election, candidate)) = rest.next_if(|(election, _)| {
            items.len() < max || items.last().is_some_and(|last| last.election == *election)
        }) {
            let row = self.elections.get(election);
            let leader = row.and_then(|row| row.leader.clone());
            items.push(Candidacy {
                election: election.clone(),
                candidate: candidate.clone(),
                leader: leader.filter(|leader| leader.candidate == *candidate),
            });
        }
        let last = items.last().filter(|_| rest.peek().is_some());
        Ok(SessionView {
            session: id,
            revision: self.header.revision,
            next: last.map(|last| last.election.clone()),
            items,
        })
    }

    /// Whether all changes after a revision are stored. If the history does not contain it, it is too old, belongs to another
    /// cluster, or was undone by a restore. The exception is `header.start`, which precedes the first change. It counts as known
    /// until the history is full and may have dropped that change.
    pub(crate) fn has_history_after(&self, revision: u64) -> bool {
        match revision == self.header.start {
            true => self.history.len() < self.bounds.history,
            false => self.history.get(&revision).is_some(),
        }
    }

    fn history_page(
        &self,
        election: &Name,
        after: Option<u64>,
        with_state: bool,
        max: usize,
        now: LogTime,
    ) -> History {
        let last = self.header.revision;
        let Some(after) = after.filter(|after| self.has_history_after(*after)) else {
            return History {
                changes: Vec::new(),
                through: last,
                more: false,
                state: Some(self.state(election, now)),
            };
        };
        let row = self.elections.get(election);
        let is_unchanged = row.is_some_and(|row| row.changed <= after);
        let mut through = if is_unchanged { last } else { after };
        let mut changes = Vec::new();
        let range = (Bound::Excluded(through), Bound::Unbounded);
        for (revision, change) in self.history.range(range) {
            if changes.len() == max {
                break;
            }
            through = *revision;
            if change.election == *election {
                changes.push(Arc::clone(change));
            }
        }
        let more = through < last;
        History {
            changes,
            through,
            more,
            state: (with_state && !more).then(|| self.state(election, now)),
        }
    }
}

/// Returns the length of a page. 0 means the default.
fn page(size: u32, default: u32) -> usize {
    let size = if size == 0 { default } else { size };
    usize::try_from(size).unwrap_or(usize::MAX)
}
