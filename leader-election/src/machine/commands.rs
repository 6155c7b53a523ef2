//! Executes commands. Each function checks a command against the current state, and then calls a method of `Election`, the
//! table row that contains the state of one election.
//!
//! A duplicate of a command can arrive long after the command was acknowledged. A command of the *holder*, the process that
//! owns a session, names the leadership, candidacy or session that it ends, so its duplicate has no effect. See
//! `docs/leases.md`.

use super::election::Election;
use super::planted::{self, Bug};
use super::store::{Ctx, ElectionStateMachine, Step};
use super::types::{
    Campaign, Campaigned, Cause, Command, Done, OperatorAction, Phase, Reply, SessionId,
    TransferStarted,
};
use quorate_core::error::{Code, Error};
use quorate_core::types::{FencingToken, Name, Slot};
use std::sync::Arc;

impl ElectionStateMachine {
    pub(super) fn execute(&mut self, ctx: &mut Ctx<'_>, command: Command) -> Result<Reply, Error> {
        match command {
            Command::OpenSession { ttl_ms, election } => {
                let slot = election.as_ref().map(Slot::of).unwrap_or_default();
                self.open(ctx, slot, ttl_ms).map(Reply::Session)
            }
            Command::CloseSession { session } => {
                self.session(session)?;
                Ok(self.end(ctx, &[session.0], Cause::Closed))
            }
            Command::Campaign(campaign) => self.campaign(ctx, &campaign),
            Command::Resign {
                election,
                session,
                token,
                candidate,
            } => {
                let holder = (session, candidate.as_ref());
                self.release_leadership(ctx, &election, token, holder, Cause::Resigned)
            }
            Command::Drained {
                election,
                session,
                token,
            } => self.release_leadership(ctx, &election, token, (session, None), Cause::Drained),
            Command::Leave {
                election,
                candidate,
                session,
                candidacy,
            } => self.leave(ctx, &election, &candidate, session, candidacy),
            Command::Transfer {
                election,
                to,
                drain_ms,
                token,
            } => self.transfer(ctx, &election, to, drain_ms, token),
            Command::Revoke {
                election,
                token,
                reason,
            } => {
                self.existing_election(&election)?
                    .check_token(&election, token)?;
                let operator = operator_action(ctx, reason);
                Ok(self.change(ctx, &election, |row, step| {
                    row.revoke(step, operator);
                    false
                }))
            }
            Command::ForceRelease {
                election,
                token,
                reason,
                ..
            } => {
                self.existing_election(&election)?
                    .check_token(&election, token)?;
                let operator = operator_action(ctx, reason);
                Ok(self.change(ctx, &election, |row, step| {
                    row.end(step, Cause::Forced, Some(operator))
                }))
            }
            Command::Configure { election, settings } => {
                match settings {
                    Some(_) => self.check_room_for_election(&election)?,
                    None => {
                        self.existing_election(&election)?;
                    }
                }
                Ok(self.change(ctx, &election, |row, step| {
                    row.configure(step, settings);
                    false
                }))
            }
            Command::End { numbers } => Ok(self.end(ctx, &numbers, Cause::Expired)),
            #[cfg(feature = "next-level")]
            Command::Mark { mark } => Ok(Reply::Done(Done {
                ended: false,
                revision: self.header.next_level.mark(mark),
            })),
        }
    }

    /// Applies `change` to an election, and then whatever has become due, such as the election of a new leader. `change`
    /// returns whether it ended a leadership.
    fn change(
        &mut self,
        ctx: &mut Ctx<'_>,
        election: &Name,
        change: impl FnOnce(&mut Election, &mut Step<'_, '_>) -> bool,
    ) -> Reply {
        let ended = self.update_election(ctx, election, |row, step| {
            let ended = change(row, step);
            row.reconcile(step);
            ended
        });
        self.done(election, ended)
    }

    fn done(&self, election: &Name, ended: bool) -> Reply {
        // The election may have been removed by the command.
        let row = self.elections.get(election);
        let revision = row.map_or(self.header.revision, |row| row.changed);
        Reply::Done(Done { ended, revision })
    }

    fn campaign(&mut self, ctx: &mut Ctx<'_>, request: &Campaign) -> Result<Reply, Error> {
        let key = (request.election.clone(), request.candidate.clone());
        if let Some(session) = request.session
            && self.session(session)?.left.contains(&key)
            && !planted::is_active(Bug::LeftForGoodForgotten)
        {
            let detail = format!(
                "{} has left the election {} with this session; open a new session to campaign again",
                request.candidate, request.election
            );
            return Err(Error::new(Code::NotACandidate, detail));
        }
        let row = self.elections.get(&request.election);
        let known = row.and_then(|row| row.find(&request.candidate));
        let holder = known.map(|known| known.session);
        if let Some(holder) = holder.filter(|holder| Some(*holder) != request.session) {
            return Err(self.candidate_taken_error(&request.election, &request.candidate, holder));
        }
        if holder.is_none() {
            self.check_room(row, request)?;
        }
        let opened = request.session.is_none();
        let session = match request.session {
            Some(session) => session,
            None => {
                let slot = Slot::of(&request.election);
                self.open(ctx, slot, request.ttl_ms)?.session
            }
        };
        self.candidacies.entry(session).or_default().insert(key);
        let terms = self.session(session)?.terms;
        Ok(self.update_election(ctx, &request.election, |row, step| {
            let candidacy = row.campaign(step, request, session);
            row.reconcile(step);
            let leader = row.leader.as_ref();
            let own = leader.filter(|leader| {
                leader.candidate == request.candidate
                    && !matches!(leader.phase, Phase::Revoking { .. })
            });
            Reply::Campaigned(Campaigned {
                session,
                terms,
                opened,
                candidacy,
                token: own.map(|leader| leader.token),
                revision: row.changed,
            })
        }))
    }

    /// Checks whether there is room for another candidate, before anything changes.
    fn check_room(&self, row: Option<&Election>, request: &Campaign) -> Result<(), Error> {
        let all = self.index.candidates + self.left;
        let in_election = row.map_or(0, |row| row.candidates.len());
        let used = request.session.map_or(0, |session| {
            let left = self.sessions.get(&session).map_or(0, |row| row.left.len());
            self.candidacies(session) + left
        });
        self.check_room_for_election(&request.election)?;
        let reason = if all >= self.bounds.candidacies {
            format!(
                "there are {all} candidacies, which is the limit; leave elections that are no longer used"
            )
        } else if in_election >= self.bounds.per_election {
            format!(
                "the election has {in_election} candidates, which is the limit; observe it without being a candidate"
            )
        } else if used >= self.bounds.per_session {
            format!(
                "the session is a candidate in {used} elections or has left them, which is the limit; open another session"
            )
        } else {
            return Ok(());
        };
        Err(Error::new(Code::OverQuota, reason))
    }

    /// Executes `Resign` and `Drained`. A token that is not current is a no-op. Otherwise, the leadership must belong to
    /// `session`, and to `candidate` if one is given.
    fn release_leadership(
        &mut self,
        ctx: &mut Ctx<'_>,
        election: &Name,
        token: FencingToken,
        (session, candidate): (SessionId, Option<&Name>),
        cause: Cause,
    ) -> Result<Reply, Error> {
        let row = self.elections.get(election);
        let leader = row.and_then(|row| row.leader.as_ref());
        let Some(leader) = leader.filter(|leader| leader.token == token) else {
            return Ok(self.done(election, false));
        };
        if let Some(candidate) = candidate.filter(|candidate| **candidate != leader.candidate) {
            let detail = format!(
                "{candidate} does not lead {election} under the token {token}, but {} does; name the candidate that has this token",
                leader.candidate
            );
            return Err(Error::new(Code::NotACandidate, detail));
        }
        if row.and_then(Election::holder) != Some(session) {
            let detail = format!(
                "the leadership of {election} under token {token} belongs to another session; only its holder can resign; transfer or revoke it instead"
            );
            return Err(Error::new(Code::Forbidden, detail));
        }
        Ok(self.change(ctx, election, |row, step| row.end(step, cause, None)))
    }

    /// Executes `Leave`. If `candidacy` is the number of another candidacy than the current one, nothing changes. If it is
    /// `None`, the session also leaves for good: it can never campaign here again with this candidate ID.
    pub(super) fn leave(
        &mut self,
        ctx: &mut Ctx<'_>,
        election: &Name,
        candidate: &Name,
        session: SessionId,
        candidacy: Option<u64>,
    ) -> Result<Reply, Error> {
        let row = self.elections.get(election);
        let present = row.and_then(|row| row.find(candidate));
        let is_other =
            candidacy.is_some() && candidacy != present.map(|present| present.candidate.number);
        if is_other && !planted::is_active(Bug::CandidacyIgnored) {
            return Ok(self.done(election, false));
        }
        let key = (election.clone(), candidate.clone());
        let holder = present.map(|present| present.session);
        if candidacy.is_none() {
            // The session leaves for good even if the command is rejected below. Otherwise, it could campaign again, and a late
            // duplicate of this command would end that candidacy.
            self.leave_for_good(session, &key, holder == Some(session))?;
        }
        self.existing_election(election)?;
        let Some(holder) = holder else {
            return Err(Error::not_found(format!(
                "{candidate} is not a candidate in {election}; it left, or its session has ended"
            )));
        };
        if holder != session {
            return Err(self.candidate_taken_error(election, candidate, holder));
        }
        if let Some(candidacies) = self.candidacies.get_mut(&session) {
            candidacies.remove(&key);
            if candidacies.is_empty() {
                self.candidacies.remove(&session);
            }
        }
        Ok(self.change(ctx, election, |row, step| {
            row.remove(step, candidate, Cause::Left)
        }))
    }

    /// Excludes a candidate of this session from an election until the session ends. The exclusion counts toward the limits
    /// like a candidacy. If it replaces an existing candidacy, it needs no additional room.
    fn leave_for_good(
        &mut self,
        session: SessionId,
        key: &(Name, Name),
        is_candidate: bool,
    ) -> Result<(), Error> {
        let used = self.candidacies(session);
        let all = self.index.candidates + self.left;
        let Some(row) = self.sessions.get_mut(&session) else {
            return Ok(());
        };
        if row.left.contains(key) {
            return Ok(());
        }
        let is_full =
            all >= self.bounds.candidacies || used + row.left.len() >= self.bounds.per_session;
        if is_full && !is_candidate {
            let detail =
                "the session is a candidate in too many elections or has left them; close it";
            return Err(Error::new(Code::OverQuota, detail));
        }
        row.left.insert(key.clone());
        self.left += 1;
        Ok(())
    }

    fn transfer(
        &mut self,
        ctx: &mut Ctx<'_>,
        election: &Name,
        to: Name,
        drain_ms: u64,
        token: Option<FencingToken>,
    ) -> Result<Reply, Error> {
        let row = self.existing_election(election)?;
        if row.find(&to).is_none() {
            let detail = format!(
                "{to} is not a candidate in {election}; let it campaign first, or choose another candidate"
            );
            return Err(Error::new(Code::NotACandidate, detail));
        }
        let Some(leader) = row.leader.clone() else {
            return Err(Error::not_found(format!(
                "{election} has no leader at the moment, so there is nothing to transfer; give {to} a higher priority or make it the preferred candidate"
            )));
        };
        row.check_token(election, token)?;
        let revision = self.update_election(ctx, election, |row, step| {
            row.transfer(step, &to, drain_ms);
            row.reconcile(step);
            row.changed
        });
        Ok(Reply::TransferStarted(TransferStarted {
            token: leader.token,
            from: leader.candidate.clone(),
            done: leader.candidate == to && !matches!(leader.phase, Phase::Revoking { .. }),
            to,
            revision,
        }))
    }

    fn candidate_taken_error(&self, election: &Name, candidate: &Name, holder: SessionId) -> Error {
        let session = self.sessions.get(&holder);
        let ttl_ms = session.map_or(0, |session| session.terms.lease_ms);
        let detail = format!(
            "the candidate {candidate} in {election} belongs to another open session; pass that session if it is yours, choose another ID, or wait: a session without renewals expires after about {ttl_ms} ms"
        );
        Error::new(Code::CandidateTaken, detail).retry_after_ms(ttl_ms)
    }
}

fn operator_action(ctx: &Ctx<'_>, reason: Arc<str>) -> OperatorAction {
    OperatorAction {
        by: Arc::clone(&ctx.principal.0),
        reason,
    }
}
