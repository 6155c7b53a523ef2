//! The expiry timers of the Raft leader: one for each session, and one for each leadership that is being revoked. A new
//! Raft leader starts all of them at the beginning of its term.
//!
//! They implement the lease rule (`docs/leases.md`, `quorate_core::lease`). The timer of a session restarts at the
//! receipt of each renewal that is acknowledged. The timer of a revoked leadership starts when `Revoking` is applied,
//! and no renewal affects it.

use super::planted::{self, Bug};
use super::statistics::Margin;
use super::store::ElectionStateMachine;
use super::types::{
    ChangeKind, Command, Event, Renewal, Renewed, RenewedSession, SessionId, limits,
};
use quorate_core::error::Error;
use quorate_core::lease::{LeaseParams, LeaseTimers};
use quorate_core::machine::LeaderState;
use quorate_core::types::{LogTime, MonoInstant, Name};
use std::collections::{BTreeMap, BTreeSet};

/// Limit of sessions and revoked leaderships that one proposal ends.
const ENDS_MAX: usize = 1_000;

/// The maximum number of candidacies that one proposal ends. The last session that is added to the proposal may exceed it.
/// Applying an entry that ends this many takes about ten milliseconds, which is well below the election timeout of Raft.
const CANDIDACIES_DUE_MAX: usize = 10_000;

/// The expiry timers of the Raft leader. The IDs of sessions never equal fencing tokens, so one set of timers contains both.
#[derive(Debug, Default)]
pub struct ElectionLeaderState {
    /// The time of the query that is being answered.
    queried: MonoInstant,
    timers: LeaseTimers<u64>,
    /// For each session that has been renewed in this term, the validity that it had left at its renewals. Only metrics use it.
    pub(super) margins: BTreeMap<SessionId, Margin>,
}

impl ElectionLeaderState {
    fn start_session(&mut self, session: SessionId, mut terms: LeaseParams, now: MonoInstant) {
        if planted::is_active(Bug::CountTooShort) {
            terms.lease_ms /= 2;
        }
        self.timers.start(session.0, terms, now);
    }

    /// Returns the time until the first of these timers ends, in milliseconds.
    pub(super) fn left_ms(&self, timers: [u64; 2]) -> Option<u64> {
        let end = timers
            .into_iter()
            .filter_map(|it| self.timers.end_of(it))
            .min()?;
        u64::try_from(end.saturating_duration_since(self.queried).as_millis()).ok()
    }

    fn start_revoked(&mut self, machine: &ElectionStateMachine, election: &Name, now: MonoInstant) {
        // The leadership or the election may have ended later in the same entry.
        if let Some(row) = machine.elections.get(election)
            && let Some(token) = row.indexed_fields().revoking_token
            && self.timers.end_of(token.0).is_none()
            && let Some(session) = row.holder().and_then(|id| machine.sessions.get(&id))
        {
            let mut terms = session.terms;
            if planted::is_active(Bug::RevokedEndsAtOnce) {
                terms.lease_ms = 0;
            }
            self.timers.start(token.0, terms, now);
        }
    }
}

/// Returns the sessions that a renewal names, without duplicates.
fn distinct_sessions(renewal: &Renewal) -> BTreeSet<SessionId> {
    let sessions = renewal.sessions.iter();
    sessions
        .take(limits::SESSIONS_PER_RENEWAL_MAX)
        .copied()
        .collect()
}

impl LeaderState<ElectionStateMachine> for ElectionLeaderState {
    fn new(machine: &ElectionStateMachine, now: MonoInstant) -> Self {
        let mut leader_state = Self::default();
        for (session, row) in machine.sessions.iter() {
            let mut from = now;
            if planted::is_active(Bug::NewLeaderKeepsOldCount) {
                from.0 = now.0.saturating_sub(row.terms.lease_ms * 1_000_000);
            }
            leader_state.start_session(*session, row.terms, from);
        }
        for election in machine.index.revoking.values() {
            leader_state.start_revoked(machine, election, now);
        }
        leader_state
    }

    fn renewal_received(
        &mut self,
        machine: &ElectionStateMachine,
        renewal: &Renewal,
        _: MonoInstant,
    ) {
        for session in distinct_sessions(renewal) {
            // A fencing token that is passed as a session ID must not affect a timer.
            if machine.sessions.contains_key(&session) {
                self.timers.renewal_received(session.0);
            }
        }
    }

    fn renewal_confirmed(
        &mut self,
        machine: &ElectionStateMachine,
        renewal: Renewal,
        receipt: MonoInstant,
    ) -> Result<Renewed, Error> {
        let mut renewed = Renewed::default();
        for session in distinct_sessions(&renewal) {
            let row = machine.sessions.get(&session);
            let end = self.timers.end_of(session.0).unwrap_or(receipt);
            let Some(row) = row.filter(|_| self.timers.renewal_confirmed(session.0, receipt))
            else {
                renewed.ended.push(session);
                continue;
            };
            // The holder stops trusting its lease before the timer ends, so that difference does not count as validity.
            let unused = row.terms.expiry_timeout() - row.terms.holder_validity();
            let left = end
                .saturating_duration_since(receipt)
                .saturating_sub(unused);
            let margin = self.margins.entry(session);
            margin
                .or_insert(Margin::new(left, receipt))
                .record(left, receipt);
            let reports_loss = !planted::is_active(Bug::LossUntold);
            renewed.live.push(RenewedSession {
                session,
                terms: row.terms,
                last_loss_revision: if reports_loss {
                    row.last_loss_revision
                } else {
                    0
                },
                revision: machine.header.revision,
            });
        }
        // A renewal has no log time. The time of the last change is used instead, because the state has not changed since then.
        let last = machine.history.iter().next_back();
        let as_of = last.map_or(LogTime::default(), |(_, change)| change.time);
        renewed.elections = renewal
            .elections
            .iter()
            .take(limits::ELECTIONS_PER_RENEWAL_MAX)
            .filter_map(|election| machine.view(election, as_of, &renewal.sessions))
            .collect();
        Ok(renewed)
    }

    fn event_applied(&mut self, machine: &ElectionStateMachine, event: &Event, now: MonoInstant) {
        match event {
            Event::SessionOpened { session, terms } => {
                // The session may have ended later in the same entry.
                if machine.sessions.contains_key(session) {
                    self.start_session(*session, *terms, now);
                }
            }
            Event::SessionEnded { session } => {
                self.timers.stop(session.0);
                self.margins.remove(session);
            }
            Event::Change(change) => match (change.what, change.ended) {
                (ChangeKind::Revoking, _) => self.start_revoked(machine, &change.election, now),
                (_, Some(token)) => self.timers.stop(token.0),
                _ => {}
            },
        }
    }

    fn take_due_commands(
        &mut self,
        machine: &ElectionStateMachine,
        now: MonoInstant,
        out: &mut Vec<Command>,
    ) {
        let mut numbers = Vec::new();
        let mut candidacies = 0;
        while numbers.len() < ENDS_MAX
            && candidacies < CANDIDACIES_DUE_MAX
            && let Some(number) = self.timers.due(now, 1).pop()
        {
            candidacies += machine.candidacies(SessionId(number));
            numbers.push(number);
        }
        if !numbers.is_empty() {
            out.push(Command::End { numbers });
        }
    }

    fn next_due(&self) -> Option<MonoInstant> {
        self.timers.next_due()
    }

    fn query_received(&mut self, now: MonoInstant) {
        self.queried = now;
    }
}
