//! The state machine as the *mirror* of a store. It then contains the sessions and candidates of one process, and elects no leader
//! itself. `store/rules` enters the leaders that the store has decided on, so that commands, queries and events are the same as
//! in a cluster.
//!
//! The leader from another process is a candidate of the session [`REMOTE`] for as long as it leads.

use super::election::CandidateEntry;
use super::store::{Ctx, ElectionStateMachine};
use super::types::{Campaign, Candidate, Cause, Leadership, SessionId};
use quorate_core::lease::LeaseParams;
use quorate_core::types::Name;
use std::sync::Arc;

/// The session of all other processes. It is never open.
pub(super) const REMOTE: SessionId = SessionId(0);

impl ElectionStateMachine {
    pub(crate) fn mirror() -> Self {
        Self {
            is_mirror: true,
            ..Self::default()
        }
    }

    /// Returns the leadership of an election, and the terms of its session if it belongs to this process.
    pub(crate) fn leadership(&self, election: &Name) -> Option<(&Leadership, Option<LeaseParams>)> {
        let row = self.elections.get(election)?;
        let session = self.sessions.get(&row.holder()?);
        Some((row.leader.as_deref()?, session.map(|it| it.terms)))
    }

    /// Returns the candidate of this process that leads next, and the terms of its session.
    pub(crate) fn next_candidate(&self, election: &Name) -> Option<(&Candidate, LeaseParams)> {
        let mut own = self.own_candidates(election);
        let next = own.find(|entry| !entry.candidate.passed_over)?;
        Some((&next.candidate, self.sessions.get(&next.session)?.terms))
    }

    pub(crate) fn has_own_candidates(&self, election: &Name) -> bool {
        self.own_candidates(election).next().is_some()
    }

    fn own_candidates(&self, election: &Name) -> impl Iterator<Item = &CandidateEntry> {
        let row = self.elections.get(election);
        let entries = row.into_iter().flat_map(|row| &row.candidates);
        entries.filter(|entry| entry.session != REMOTE)
    }

    /// Returns the elections in which a session has candidates.
    pub(crate) fn elections_of(&self, session: SessionId) -> impl Iterator<Item = &Name> {
        let candidacies = self.candidacies.get(&session).into_iter().flatten();
        candidacies.map(|(election, _)| election)
    }

    /// Returns the session of the leader.
    pub(crate) fn holder(&self, election: &Name) -> Option<SessionId> {
        self.elections.get(election)?.holder()
    }

    /// Returns the revision of the last change of any election.
    pub(crate) fn revision(&self) -> u64 {
        self.header.revision
    }

    pub(crate) fn is_open(&self, session: SessionId) -> bool {
        self.sessions.contains_key(&session)
    }

    /// Begins the leadership of a candidate of this process. The election has no leader.
    pub(crate) fn begin_own(&mut self, ctx: &mut Ctx<'_>, election: &Name, leader: Leadership) {
        self.update_election(ctx, election, |row, step| row.install(step, leader));
    }

    /// Begins the leadership of another process. The election has no leader. If a candidate of this process has the same ID, it
    /// leaves first, because its application would take the leadership for its own.
    pub(crate) fn begin_remote(&mut self, ctx: &mut Ctx<'_>, election: &Name, leader: Leadership) {
        self.remove_own(ctx, election, |id| *id == leader.candidate);
        let campaign = campaign_of(election, &leader);
        self.update_election(ctx, election, |row, step| {
            row.campaign(step, &campaign, REMOTE);
            if let Some(joined) = row.candidates.last_mut() {
                joined.candidate.since = leader.since;
            }
            row.install(step, leader);
        });
    }

    /// Enters the phase and the metadata of the leadership of another process.
    pub(crate) fn update_remote(&mut self, ctx: &mut Ctx<'_>, election: &Name, leader: Leadership) {
        let campaign = campaign_of(election, &leader);
        self.update_election(ctx, election, |row, step| {
            row.campaign(step, &campaign, REMOTE);
            row.set_phase(step, leader.phase);
        });
    }

    /// Ends the leadership of an election that has one.
    pub(crate) fn end_leadership(&mut self, ctx: &mut Ctx<'_>, election: &Name, cause: Cause) {
        self.update_election(ctx, election, |row, step| {
            match row.leader.clone().filter(|_| row.holder() == Some(REMOTE)) {
                Some(remote) => row.remove(step, &remote.candidate, cause),
                None => row.end(step, cause, None),
            }
        });
    }

    /// Ends those candidacies of this process that `matches` selects by their IDs.
    pub(crate) fn remove_own(
        &mut self,
        ctx: &mut Ctx<'_>,
        election: &Name,
        matches: impl Fn(&Name) -> bool,
    ) {
        let own = self.own_candidates(election);
        let selected = Vec::from_iter(own.filter(|it| matches(&it.candidate.candidate)).cloned());
        for CandidateEntry { session, candidate } in selected {
            let number = Some(candidate.number);
            self.leave(ctx, election, &candidate.candidate, session, number)
                .expect("the candidacy exists, and belongs to this session");
        }
    }
}

/// Returns the campaign with which the leader from another process is a candidate here.
fn campaign_of(election: &Name, leader: &Leadership) -> Campaign {
    Campaign {
        election: election.clone(),
        candidate: leader.candidate.clone(),
        session: None,
        ttl_ms: 0,
        priority: 0,
        metadata: Arc::clone(&leader.metadata),
    }
}
