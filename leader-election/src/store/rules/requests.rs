//! When a request is answered. The mirror computes each response, but some must wait for the store first:
//!
//! - A query and a campaign wait for a read that begins after they have arrived.
//! - A renewal waits for such a write in each election that its sessions lead.
//! - After a command, the response waits until the record shows its effect.

use super::contender::Contender;
use super::planted::{self, Bug};
use super::{Elections, FOLLOWED_FOR, Output};
use crate::machine::{
    Answer, Campaign, Command, Done, ElectionView, Phase, Query, Renewal, Renewed, Reply,
};
use crate::service::Executed;
use quorate_core::error::{Code, Error, Reason};
use quorate_core::lease::record::{Claim, Revocation};
use quorate_core::machine::OpKey;
use quorate_core::types::{FencingToken, MonoInstant, Name, Principal};
use std::sync::Arc;
use std::time::Duration;

/// The longest pause that a campaign is asked to make while another process leads with its ID.
const ID_RETRY_MS_MAX: u64 = 1_000;

/// A request of the application.
#[derive(Clone, Debug)]
pub enum Request {
    /// A command, with its principal and the key that identifies a repetition.
    Execute(Principal, Option<OpKey>, Command),
    /// A query. The list of elections comes from the store itself.
    Query(Query),
    /// A renewal.
    Renew(Renewal),
}

/// The response to a [`Request`] of the same kind.
#[derive(Clone, Debug)]
pub enum Response {
    /// The reply to a command.
    Executed(Executed),
    /// The answer to a query.
    Answered(Answer),
    /// The acknowledgement of a renewal.
    Renewed(Renewed),
}

/// A request without a response.
#[derive(Debug)]
pub(super) struct Waiter {
    id: u64,
    number: u64,
    received: MonoInstant,
    pub(super) deadline: MonoInstant,
    stage: Stage,
}

#[derive(Clone, Debug)]
enum Stage {
    /// The request waits for a read of this election, if it names one.
    Reading(Option<Name>, Request),
    /// The command is executed, and waits until these elections are settled.
    Settling(Vec<Name>, Executed),
    Renewing(Renewal),
}

impl Waiter {
    pub(super) fn concerns(&self, election: &Name) -> bool {
        match &self.stage {
            Stage::Reading(name, _) => name.as_ref() == Some(election),
            Stage::Settling(names, _) => names.contains(election),
            Stage::Renewing(_) => false,
        }
    }

    pub(super) fn needs_read(&self, election: &Name, contender: &Contender) -> bool {
        matches!(self.stage, Stage::Reading(..))
            && self.concerns(election)
            && contender.read_by < self.number
    }
}

fn unsupported(what: &str, remedy: &str) -> Error {
    let detail = format!("a store does not support {what}; {remedy}, or run a cluster");
    Error::new(Code::Unimplemented, detail)
}

/// Rejects what needs all candidates, settings or the history, which no store has.
fn check_support(request: &Request) -> Result<(), Error> {
    let revoke = "revoke the leadership instead";
    Err(match request {
        Request::Execute(_, _, command) => match command {
            Command::Campaign(Campaign { priority: 1.., .. }) => {
                unsupported("priorities", "leave the priority out")
            }
            Command::Transfer { .. } => unsupported("transfers", revoke),
            Command::ForceRelease { .. } => unsupported("a release by force", revoke),
            Command::Configure { .. } => unsupported("the settings of elections", "leave them out"),
            _ => return Ok(()),
        },
        Request::Query(Query::Leaderships {
            election: Some(_), ..
        }) => unsupported("the list of past leaderships", "observe the election"),
        Request::Query(_) | Request::Renew(_) => return Ok(()),
    })
}

impl Elections {
    pub(super) fn receive(&mut self, id: u64, request: Request, timeout: Duration) {
        let (number, received) = (self.next_number(), self.now.mono);
        match self.first_stage(request) {
            Ok(stage) => self.waiters.push(Waiter {
                id,
                number,
                received,
                deadline: received + timeout,
                stage,
            }),
            Err(error) => self.out.push(Output::Respond(id, Err(error))),
        }
    }

    fn first_stage(&mut self, mut request: Request) -> Result<Stage, Error> {
        check_support(&request)?;
        let now = self.now.mono;
        let read = match &mut request {
            Request::Renew(renewal) => return Ok(Stage::Renewing(renewal.clone())),
            Request::Execute(_, _, command) => match command {
                Command::Campaign(Campaign { election, .. }) => Some(election.clone()),
                // A process stops its own leader without the store.
                Command::Revoke { election, .. } => {
                    let own = self.mirror.own_leadership(election);
                    own.is_none().then(|| election.clone())
                }
                Command::Resign {
                    election, session, ..
                } => (!self.mirror.machine.is_open(*session)).then(|| election.clone()),
                _ => None,
            },
            Request::Query(Query::Election { election } | Query::Check { election, .. }) => {
                Some(election.clone())
            }
            Request::Query(Query::History {
                election,
                after,
                state,
                ..
            }) => {
                let contender = self.touch(election)?;
                contender.followed_until = now + FOLLOWED_FOR;
                after.take_if(|after| *after < contender.first_revision);
                // The changes of the own candidates must reach them while the store does not respond.
                let is_known = !*state
                    && contender.rejection(0).is_none()
                    && after.is_some_and(|after| self.mirror.machine.has_history_after(after));
                (!is_known).then(|| election.clone())
            }
            Request::Query(_) => None,
        };
        if let Some(election) = &read {
            self.touch(election)?;
        }
        Ok(Stage::Reading(read, request))
    }

    pub(super) fn answer_waiters(&mut self) {
        // The waiter stays in the list while it is examined, because it is part of the wishes of this process.
        let mut index = 0;
        while index < self.waiters.len() {
            match self.advance(index).transpose() {
                Some(result) => {
                    let waiter = self.waiters.remove(index);
                    self.out.push(Output::Respond(waiter.id, result));
                }
                None => index += 1,
            }
        }
    }

    /// Takes a waiter through all stages that it can pass now. Returns its response after the last one.
    fn advance(&mut self, index: usize) -> Result<Option<Response>, Error> {
        loop {
            let waiter = &self.waiters[index];
            if let Some((election, contender)) = self.blocker(waiter) {
                return self.give_up(waiter, election, contender);
            }
            let received = waiter.received;
            self.waiters[index].stage = match waiter.stage.clone() {
                Stage::Reading(_, Request::Execute(principal, key, command)) => {
                    self.execute(&principal, key.as_ref(), command)?
                }
                Stage::Reading(_, Request::Query(query)) => {
                    return Ok(Some(Response::Answered(self.query(query)?)));
                }
                Stage::Reading(_, Request::Renew(renewal)) | Stage::Renewing(renewal) => {
                    let renewed = self.mirror.renew(renewal, received)?;
                    return Ok(Some(Response::Renewed(renewed)));
                }
                Stage::Settling(_, executed) => return Ok(Some(Response::Executed(executed))),
            };
        }
    }

    /// Returns an election for which a request still waits.
    fn blocker(&self, waiter: &Waiter) -> Option<(&Name, &Contender)> {
        let (now, all) = (self.now.mono, &self.contenders);
        match &waiter.stage {
            Stage::Reading(election, _) => {
                let named = all.get_key_value(election.as_ref()?);
                named.filter(|(_, it)| it.read_by < waiter.number)
            }
            Stage::Settling(elections, _) => {
                let mut named = elections.iter().filter_map(|it| all.get_key_value(it));
                named.find(|(name, it)| !it.is_settled(now, &self.wishes(name, it)))
            }
            Stage::Renewing(renewal) => {
                let sessions = renewal.sessions.iter();
                let own = sessions.flat_map(|it| self.mirror.machine.elections_of(*it));
                let own = Vec::from_iter(own.filter_map(|name| all.get_key_value(name)));
                let is_stale = |(_, it): &&(&Name, &Contender)| !it.is_fresh(now, self.poll);
                let unwritten = own.iter().find(|it| self.needs_write(waiter, it.0));
                // An acknowledgement also tells its receiver that the store responds, and that its states are recent.
                let shown = || own.iter().filter(|it| renewal.elections.contains(it.0));
                let silent = own.first().filter(|_| own.iter().all(|it| is_stale(&it)));
                unwritten.or(shown().find(is_stale)).or(silent).copied()
            }
        }
    }

    /// Whether a request is a renewal that would extend the leadership of this election, which was not written after its arrival.
    pub(super) fn needs_write(&self, waiter: &Waiter, election: &Name) -> bool {
        let Stage::Renewing(renewal) = &waiter.stage else {
            return false;
        };
        let Some((leader, _)) = self.mirror.own_leadership(election) else {
            return false;
        };
        let mut written_by = self.contenders.get(election).map_or(0, |it| it.written_by);
        if planted::is_active(Bug::AckByOlderWrite) {
            written_by += 2;
        }
        let holder = self.mirror.machine.holder(election);
        written_by < waiter.number
            && !matches!(leader.phase, Phase::Revoking { .. })
            && holder.is_some_and(|it| renewal.sessions.contains(&it))
    }

    /// Returns the outcome of a request that cannot wait for an election any longer, or `None` if it can.
    fn give_up(
        &self,
        waiter: &Waiter,
        election: &Name,
        contender: &Contender,
    ) -> Result<Option<Response>, Error> {
        if let Some(error) = contender.rejection(waiter.number) {
            return Err(error.clone());
        }
        if self.now.mono < waiter.deadline {
            return Ok(None);
        }
        let (detail, reason) = match &contender.failure {
            Some((_, error)) => (error.detail.clone(), error.reason()),
            None => (
                format!("{} in time for the election {election}", super::SILENT),
                Some(Reason::StoreSilent),
            ),
        };
        let failure = |code| match reason {
            Some(reason) => Error::new(code, &detail).with_reason(reason),
            None => Error::new(code, &detail),
        };
        match &waiter.stage {
            // The candidate exists, and is elected when the store allows it.
            Stage::Settling(_, executed) if matches!(executed.reply, Reply::Campaigned(_)) => {
                Ok(Some(Response::Executed(executed.clone())))
            }
            Stage::Settling(..) => Err(failure(Code::OutcomeUnknown)),
            Stage::Reading(..) | Stage::Renewing(_) => Err(failure(Code::NoQuorum)),
        }
    }

    fn query(&self, query: Query) -> Result<Answer, Error> {
        match query {
            // This is the token with which the mirror shows the holder from another program.
            Query::Check {
                token: FencingToken(0),
                ..
            } => Ok(Answer::Current(false)),
            query => self.mirror.query(query),
        }
    }

    /// Executes a command, unless it is a repetition.
    fn execute(
        &mut self,
        principal: &Principal,
        key: Option<&OpKey>,
        command: Command,
    ) -> Result<Stage, Error> {
        let elections = match &command {
            Command::OpenSession { .. } => Vec::new(),
            Command::CloseSession { session } => {
                // The process may exit after the response, so this also waits for the releases of candidates that have just left.
                let own = self.mirror.machine.elections_of(*session);
                Vec::from_iter(own.chain(self.unreleased()).cloned())
            }
            command => Vec::from_iter(command.election().cloned()),
        };
        let stored = key.map(|key| self.replies.get(principal, key));
        let (reply, replayed) = match stored.transpose()?.flatten() {
            Some(reply) => (reply, true),
            None => (self.apply(principal, command)?, false),
        };
        if let (Some(key), false) = (key, replayed) {
            self.replies.insert(principal, key, reply.clone());
        }
        for election in &elections {
            if let Some(contender) = self.contenders.get_mut(election) {
                contender.followed_until = self.now.mono + FOLLOWED_FOR;
            }
        }
        Ok(Stage::Settling(elections, Executed { reply, replayed }))
    }

    fn apply(&mut self, principal: &Principal, command: Command) -> Result<Reply, Error> {
        let leader = command
            .election()
            .and_then(|it| self.mirror.machine.leadership(it));
        let remote = leader.and_then(|(leader, terms)| terms.is_none().then(|| leader.clone()));
        match (command, remote) {
            (Command::Campaign(campaign), Some(remote))
                if campaign.candidate == remote.candidate =>
            {
                Err(self.wait_for_id(&campaign)?)
            }
            (
                Command::Revoke {
                    election,
                    token,
                    reason,
                },
                Some(remote),
            ) if token.is_none_or(|token| token == remote.token) => {
                let by = Arc::clone(&principal.0);
                self.revoke_remote(election, Revocation { by, reason })
            }
            (command, _) => self.mirror.execute(principal, command),
        }
    }

    /// Returns the error for a campaign with the ID of the leader from another process, such as an earlier run of this one.
    fn wait_for_id(&mut self, campaign: &Campaign) -> Result<Error, Error> {
        let (election, candidate, now) = (&campaign.election, &campaign.candidate, self.now.mono);
        let contender = self.touch(election)?;
        contender.followed_until = now + FOLLOWED_FOR;
        contender.id_wanted_until = contender.followed_until;
        let left_ms = crate::millis(contender.free_at(0).saturating_duration_since(now));
        let detail = format!(
            "another process leads {election} as the candidate {candidate}; choose another ID, or wait: without renewals, its lease expires in {left_ms} ms"
        );
        Ok(Error::new(Code::CandidateTaken, detail).retry_after_ms(left_ms.min(ID_RETRY_MS_MAX)))
    }

    /// Marks the record of the leader from another process, which then cannot renew its lease.
    fn revoke_remote(&mut self, election: Name, revocation: Revocation) -> Result<Reply, Error> {
        let contender = self.touch(&election)?;
        let held = contender.record();
        let held = held.filter(|record| matches!(record.claim, Claim::Held(_)));
        let token = held.map(|record| record.token).ok_or_else(|| {
            let detail = format!("the leader of {election} does not use Quorate; stop it instead");
            Error::new(Code::Unimplemented, detail)
        })?;
        contender.revocation = Some((token, revocation));
        let view = ElectionView::try_from(self.mirror.query(Query::Election { election })?)?;
        Ok(Reply::Done(Done {
            ended: false,
            revision: view.changed,
        }))
    }
}
