//! One election: its candidates, its leader and its settings. One row contains all of its state, and its rules are
//! methods of that row.
//!
//! A rule changes the row and reports each change through [`Step::record`]. [`Election::reconcile`] runs after the rules of a
//! command. It elects a leader if there is none, begins a transfer to a better candidate, and revokes a leader that did not
//! *drain* (finish its work) in time.

use super::mirror::REMOTE;
use super::store::Step;
use super::types::{
    Campaign, Candidate, Cause, ChangeKind, Leadership, OperatorAction, Phase, SessionId, Settings,
};
use quorate_core::error::{Code, Error};
use quorate_core::types::{FencingToken, LogTime, Name};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::sync::Arc;

/// The state of one election. Its name is the key of this row in the table of elections.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Election {
    /// `None`: it was never configured, and the defaults apply.
    pub(super) settings: Option<Settings>,
    /// The revision of its last change, or 0 if the row is new and no change has been recorded yet.
    pub(super) changed: u64,
    /// The current leadership. It is in an `Arc`, because the stored changes of the election share it.
    pub(super) leader: Option<Arc<Leadership>>,
    /// The end of the *lock delay*, a configurable time during which no leader is elected. It follows only a leadership whose lease
    /// has expired. This includes a revoked lease whose holder has never confirmed that it has stopped.
    pub(super) locked_until: Option<LogTime>,
    /// The candidate that a transfer named. It is elected next, at once or after the lock delay, provided that it is still a
    /// candidate.
    successor: Option<Name>,
    /// The candidates, in the order in which they joined.
    pub(super) candidates: Vec<CandidateEntry>,
}

/// A candidate and its session. Responses never contain the session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CandidateEntry {
    pub(super) session: SessionId,
    pub(super) candidate: Candidate,
}

/// The values that an election contributes to the indexes and totals in `store::Index`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct IndexedFields {
    /// The next time at which the election changes without a command.
    pub(super) next_change_at: Option<LogTime>,
    /// The fencing token of the leadership, if it is being revoked.
    pub(super) revoking_token: Option<FencingToken>,
    pub(super) candidate_count: usize,
    /// The size of the metadata of all candidates in bytes.
    pub(super) metadata_bytes: usize,
}

impl Election {
    pub(super) fn find(&self, id: &Name) -> Option<&CandidateEntry> {
        let mut entries = self.candidates.iter();
        entries.find(|entry| entry.candidate.candidate == *id)
    }

    /// Returns the session of the leader.
    pub(super) fn holder(&self) -> Option<SessionId> {
        let leader = self.find(&self.leader.as_ref()?.candidate);
        leader.map(|leader| leader.session)
    }

    /// Returns the effective settings.
    pub(super) fn effective_settings(&self) -> Settings {
        self.settings.clone().unwrap_or_default()
    }

    /// Returns the sort key of a candidate. The lowest key wins: first the preferred candidate, then the others from the
    /// highest priority to the lowest. In a tie, the one that has joined earlier wins, because `candidates` is in that order.
    ///
    /// A candidate is *passed over* after it has resigned, or an operator has revoked or force-released its leadership. This lasts
    /// until it campaigns again or a leader is elected. This key only sorts such a candidate last. [`Self::best_candidate`] excludes
    /// it.
    pub(super) fn rank(&self, candidate: &Candidate) -> (bool, bool, Reverse<u32>) {
        let preferred = self.prefers(&candidate.candidate) && !candidate.passed_over;
        (
            !preferred,
            candidate.passed_over,
            Reverse(candidate.priority),
        )
    }

    fn prefers(&self, id: &Name) -> bool {
        let settings = self.settings.as_ref();
        settings.is_some_and(|settings| settings.preferred.as_ref() == Some(id))
    }

    /// Returns the candidate with the best rank. Never returns one that is passed over, even if it is the only candidate.
    fn best_candidate(&self) -> Option<&Candidate> {
        let candidates = self.candidates.iter().map(|entry| &entry.candidate);
        let best = candidates.min_by_key(|candidate| self.rank(candidate));
        best.filter(|best| !best.passed_over)
    }

    /// Adds a candidate, or updates the one that has this ID. Returns the revision at which it has joined.
    pub(super) fn campaign(
        &mut self,
        step: &mut Step<'_, '_>,
        request: &Campaign,
        session: SessionId,
    ) -> u64 {
        let about = Some(&request.candidate);
        let mut candidates = self.candidates.iter_mut().map(|known| &mut known.candidate);
        let known = candidates.find(|known| known.candidate == request.candidate);
        let Some(known) = known else {
            let join_revision = step.record(self, ChangeKind::Joined, about, |_| {});
            let candidate = Candidate {
                candidate: request.candidate.clone(),
                priority: request.priority,
                metadata: Arc::clone(&request.metadata),
                since: step.now(),
                passed_over: false,
                number: join_revision,
                // This flag is set only in responses.
                own: false,
            };
            self.candidates.push(CandidateEntry { session, candidate });
            return join_revision;
        };
        let join_revision = known.number;
        if (known.priority, &known.metadata, known.passed_over)
            == (request.priority, &request.metadata, false)
        {
            return join_revision;
        }
        known.priority = request.priority;
        known.metadata = Arc::clone(&request.metadata);
        known.passed_over = false;
        let leader = self.leader.as_mut();
        if let Some(leader) = leader.filter(|leader| leader.candidate == request.candidate) {
            let leader = Arc::make_mut(leader);
            leader.priority = request.priority;
            leader.metadata = Arc::clone(&request.metadata);
        }
        step.record(self, ChangeKind::Updated, about, |_| {});
        join_revision
    }

    /// Removes a candidate, and ends its leadership first. Returns whether it led.
    pub(super) fn remove(&mut self, step: &mut Step<'_, '_>, id: &Name, cause: Cause) -> bool {
        let leader = self.leader.as_ref();
        let leads = leader.is_some_and(|leader| leader.candidate == *id);
        if leads {
            self.end(step, cause, None);
        }
        self.candidates
            .retain(|entry| entry.candidate.candidate != *id);
        step.record(self, ChangeKind::Left, Some(id), |change| {
            change.cause = Some(cause);
        });
        leads
    }

    /// Ends the leadership, and returns whether there was one. With [`Cause::Forced`], `operator` records who has forced the end,
    /// and why.
    pub(super) fn end(
        &mut self,
        step: &mut Step<'_, '_>,
        cause: Cause,
        operator: Option<OperatorAction>,
    ) -> bool {
        let holder = self.holder();
        let Some(leader) = self.leader.take() else {
            return false;
        };
        let (is_revoked_by_operator, successor) = match &leader.phase {
            Phase::Leading => (false, None),
            Phase::Draining { to, .. } => (false, Some(to.clone())),
            Phase::Revoking { operator, to } => (operator.is_some(), to.clone()),
        };
        step.count(|it| {
            it.losses[cause as usize] += 1;
            it.handovers += u64::from(successor.is_some());
        });
        self.successor = successor;
        let delay_ms = match cause {
            Cause::Expired | Cause::Revoked => self.effective_settings().lock_delay_ms,
            _ => 0,
        };
        self.locked_until = (delay_ms > 0).then(|| step.now().saturating_add_ms(delay_ms));
        if is_revoked_by_operator || matches!(cause, Cause::Resigned | Cause::Forced) {
            for CandidateEntry { candidate, .. } in &mut self.candidates {
                candidate.passed_over |= candidate.candidate == leader.candidate;
            }
        }
        let locked_until = self.locked_until;
        let revision = step.record(self, ChangeKind::Ended, Some(&leader.candidate), |change| {
            change.cause = Some(cause);
            change.operator = operator;
            change.ended = leader.fencing_token();
            change.locked_until = locked_until;
        });
        if !cause.is_voluntary() {
            step.record_loss(holder, revision);
        }
        true
    }

    /// Changes the phase of the leadership.
    pub(super) fn set_phase(&mut self, step: &mut Step<'_, '_>, phase: Phase) {
        let Some(leader) = self.leader.as_mut().filter(|leader| leader.phase != phase) else {
            return;
        };
        let before = std::mem::replace(&mut Arc::make_mut(leader).phase, phase.clone());
        match (phase, before) {
            (Phase::Leading, Phase::Draining { to, .. }) => {
                step.record(self, ChangeKind::TransferCancelled, Some(&to), |_| {});
            }
            (Phase::Leading, _) => {}
            (Phase::Draining { .. }, _) => {
                step.record(self, ChangeKind::Draining, None, |_| {});
            }
            (Phase::Revoking { .. }, _) => {
                let revision = step.record(self, ChangeKind::Revoking, None, |_| {});
                step.record_loss(self.holder(), revision);
            }
        }
    }

    /// Asks the leader to drain, which means to finish its work, so that `to` can take over. If no time is left for that, the
    /// leadership is revoked at once.
    fn request_drain(&mut self, step: &mut Step<'_, '_>, to: Name, until: LogTime) {
        let phase = if until <= step.now() {
            revoking(None, Some(to))
        } else {
            Phase::Draining { to, until }
        };
        self.set_phase(step, phase);
    }

    /// Transfers leadership to `to`. A second transfer replaces the successor of the first one, and never extends the
    /// time to drain. A transfer to the leader itself cancels a transfer that is still draining. It cannot cancel a
    /// revocation, so a leader that is being revoked becomes its own successor.
    pub(super) fn transfer(&mut self, step: &mut Step<'_, '_>, to: &Name, drain_ms: u64) {
        let Some(leader) = self.leader.clone() else {
            return;
        };
        let until = step.now().saturating_add_ms(drain_ms);
        match &leader.phase {
            Phase::Leading | Phase::Draining { .. } if leader.candidate == *to => {
                self.set_phase(step, Phase::Leading);
            }
            Phase::Leading => self.request_drain(step, to.clone(), until),
            Phase::Draining { until: old, .. } => {
                self.request_drain(step, to.clone(), until.min(*old));
            }
            Phase::Revoking { operator, .. } => {
                let phase = revoking(operator.clone(), Some(to.clone()));
                self.set_phase(step, phase);
            }
        }
    }

    /// Stops the renewal of the leadership's lease. The leadership ends when its holder confirms that it has stopped, or when the
    /// Raft leader's expiry timer fires.
    pub(super) fn revoke(&mut self, step: &mut Step<'_, '_>, operator: OperatorAction) {
        let to = match self.leader.as_ref().map(|leader| &leader.phase) {
            Some(Phase::Leading) => None,
            Some(Phase::Draining { to, .. }) => Some(to.clone()),
            Some(Phase::Revoking { .. }) | None => return,
        };
        self.set_phase(step, revoking(Some(operator), to));
    }

    /// Replaces the settings. They may shorten the current lock delay, but not extend it.
    pub(super) fn configure(&mut self, step: &mut Step<'_, '_>, settings: Option<Settings>) {
        let is_new = self.changed == 0;
        if self.settings == settings && !is_new {
            return;
        }
        self.settings = settings;
        let lock = step
            .now()
            .saturating_add_ms(self.effective_settings().lock_delay_ms);
        self.locked_until = self.locked_until.map(|until| until.min(lock));
        step.record(self, ChangeKind::Configured, None, |_| {});
    }

    /// Applies what is due: revokes a leader that has not drained in time, elects a leader if there is none, and begins a
    /// transfer to a better candidate.
    pub(super) fn reconcile(&mut self, step: &mut Step<'_, '_>) {
        let now = step.now();
        let phase = self.leader.as_ref().map(|leader| leader.phase.clone());
        if let Some(Phase::Draining { to, until }) = phase {
            if self.find(&to).is_none() {
                self.set_phase(step, Phase::Leading);
            } else if until <= now {
                self.set_phase(step, revoking(None, Some(to)));
            }
        }
        let is_unlocked = self.locked_until.is_none_or(|until| until <= now);
        if step.elects && self.leader.is_none() && is_unlocked {
            self.locked_until = None;
            self.elect(step);
        }
        if let Some((to, due)) = self.preempting_candidate()
            && due <= now
        {
            let until = now.saturating_add_ms(self.effective_settings().drain_ms);
            self.request_drain(step, to, until);
        }
    }

    fn elect(&mut self, step: &mut Step<'_, '_>) {
        let successor = self.successor.as_ref().and_then(|id| self.find(id));
        let successor = successor.map(|entry| &entry.candidate);
        let Some(next) = successor.or_else(|| self.best_candidate()).cloned() else {
            return;
        };
        let leader = Leadership {
            token: step.next_token(),
            candidate: next.candidate,
            metadata: next.metadata,
            priority: next.priority,
            since: step.now(),
            phase: Phase::Leading,
        };
        self.install(step, leader);
    }

    /// Begins a leadership.
    pub(super) fn install(&mut self, step: &mut Step<'_, '_>, leader: Leadership) {
        self.leader = Some(Arc::new(leader));
        self.successor = None;
        for entry in &mut self.candidates {
            entry.candidate.passed_over = false;
        }
        step.count(|it| it.leaderships += 1);
        step.record(self, ChangeKind::Elected, None, |_| {});
    }

    /// Returns the better candidate that takes over from a leader that is neither draining nor revoked, and the time at
    /// which it does. That time is `stable_ms` after the candidate has joined or the leader was elected, whichever is later, so
    /// that the leadership does not flap.
    fn preempting_candidate(&self) -> Option<(Name, LogTime)> {
        let (settings, leader) = (self.settings.as_ref()?, self.leader.as_ref()?);
        let best = self.best_candidate()?;
        let is_better =
            self.prefers(&best.candidate) || settings.preempt && best.priority > leader.priority;
        (leader.phase == Phase::Leading && !self.prefers(&leader.candidate) && is_better).then(
            || {
                let since = best.since.max(leader.since);
                (
                    best.candidate.clone(),
                    since.saturating_add_ms(settings.stable_ms),
                )
            },
        )
    }

    pub(super) fn indexed_fields(&self) -> IndexedFields {
        let phase = self
            .leader
            .as_ref()
            .map(|leader| (&leader.phase, leader.token));
        let (next_change_at, revoking_token) = match phase {
            None => (self.locked_until, None),
            Some((Phase::Leading, _)) => (self.preempting_candidate().map(|(_, due)| due), None),
            Some((Phase::Draining { until, .. }, _)) => (Some(*until), None),
            // The lease of another process ends in its store.
            Some(_) if self.holder() == Some(REMOTE) => (None, None),
            Some((Phase::Revoking { .. }, token)) => (None, Some(token)),
        };
        let metadata = self
            .candidates
            .iter()
            .map(|entry| entry.candidate.metadata.len());
        IndexedFields {
            next_change_at,
            revoking_token,
            candidate_count: self.candidates.len(),
            metadata_bytes: metadata.sum(),
        }
    }

    /// Whether the election has no candidates, no settings and no lock delay, so that it can be removed.
    pub(super) fn is_idle(&self) -> bool {
        self.candidates.is_empty() && self.settings.is_none() && self.locked_until.is_none()
    }

    /// Fails if `token` differs from that of the current leader. Succeeds if no token is given or there is no leader.
    pub(super) fn check_token(
        &self,
        name: &Name,
        token: Option<FencingToken>,
    ) -> Result<(), Error> {
        let current = self.leader.as_ref().map(|leader| leader.token);
        match (token, current) {
            (Some(token), Some(current)) if token != current => Err(Error::new(
                Code::StaleFencingToken,
                format!(
                    "the token {token} is not current in {name}; check who leads now and decide again"
                ),
            )),
            _ => Ok(()),
        }
    }
}

fn revoking(operator: Option<OperatorAction>, to: Option<Name>) -> Phase {
    Phase::Revoking { operator, to }
}
