//! An application with one session. It follows the protocol of a holder (see [`RenewedSession`]) and does no more than that: it acts
//! until its validity ends even if it knows of a loss, and stops early only before a command that ends its leadership.

use super::faults::{Faults, Rate};
use super::ledger::Actor;
use super::process::Message;
use super::{Event, MS, Phase, Rng, Time, World, name};
use quorate_core::lease::record::Claim;
use quorate_core::machine::OpKey;
use quorate_core::types::{FencingToken, Name, Principal};
use quorate_leader_election::machine::{
    self, Answer, Campaign, ChangeKind, Command, ElectionView, History, Query, Renewal,
    RenewedSession, Reply, SessionId,
};
use quorate_leader_election::store::rules::{Request, Response};
use std::time::Duration;

/// The application that has sent a request, and its state at that time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Caller {
    application: usize,
    /// The time before the request was sent.
    sent: Time,
    /// The revision after which it asks for the changes of the first election.
    after: Option<u64>,
}

/// The state of an application in one election, in its present session.
#[derive(Clone, Default)]
struct Candidacy {
    /// Whether it takes part in this election.
    is_wanted: bool,
    /// Whether it is a candidate that is not passed over.
    is_eligible: bool,
    /// The highest number of its candidacies, and the highest one that it has left.
    number: u64,
    left: u64,
    /// Its leadership, and the revision at which that was confirmed.
    confirmed: Option<(FencingToken, u64)>,
    given_up: Vec<FencingToken>,
}

pub(super) struct Application {
    pub(super) process: usize,
    pub(super) id: Name,
    pub(super) paused_until: Time,
    rate: Rate,
    ttl_ms: u64,
    session: Option<SessionId>,
    candidacies: Vec<Candidacy>,
    /// How far it has observed the first election, and the revision of the last change.
    observed: Option<(u64, u64)>,
}

impl Application {
    pub(super) fn new(rng: &mut Rng, faults: &Faults, index: usize) -> Self {
        let id = if rng.chance(faults.same_id_permille) {
            0
        } else {
            index
        };
        let candidacy = |_| Candidacy {
            is_wanted: index == 0 || rng.chance(800),
            ..Candidacy::default()
        };
        Self {
            candidacies: (0..faults.elections).map(candidacy).collect(),
            process: index % faults.processes,
            id: name(&format!("c{id}")),
            paused_until: 0,
            rate: Rate::draw(rng),
            ttl_ms: rng.pick(faults.ttls_ms),
            session: None,
            observed: None,
        }
    }

    fn begin_session(&mut self, session: Option<SessionId>) {
        self.session = session;
        for it in &mut self.candidacies {
            *it = Candidacy {
                is_wanted: it.is_wanted,
                ..Candidacy::default()
            };
        }
    }
}

impl World {
    pub(super) fn wake(&mut self, index: usize) {
        let application = &self.applications[index];
        let (session, ttl) = (application.session, application.ttl_ms * MS);
        let is_paused = self.now < application.paused_until;
        let pause = self.rng.range(ttl / 4, ttl / 3);
        self.schedule(pause, Event::Wake(index));
        if is_paused {
            return;
        }
        self.campaign(index);
        self.renew(index);
        if let Some(session) = session
            && self.occurs("commands", self.faults.command_permille)
        {
            self.disrupt(index, session);
        }
        if self.rng.chance(200) {
            let query = Query::History {
                election: self.elections[0].clone(),
                after: self.applications[index]
                    .observed
                    .map(|(through, _)| through),
                state: false,
                max: self.rng.pick(&[0, 2]),
            };
            self.request(index, Request::Query(query));
        }
    }

    /// Opens a session, or campaigns wherever the application is not eligible.
    fn campaign(&mut self, index: usize) {
        let Application {
            session, ttl_ms, ..
        } = self.applications[index];
        if session.is_none() && self.rng.chance(700) {
            let election = None;
            return self.command(index, Command::OpenSession { ttl_ms, election });
        }
        for election in 0..self.elections.len() {
            let application = &self.applications[index];
            let candidacy = &application.candidacies[election];
            if candidacy.is_wanted && !candidacy.is_eligible {
                self.command(index, self.campaign_of(index, election));
                if session.is_none() {
                    return;
                }
            }
        }
    }

    fn campaign_of(&self, index: usize, election: usize) -> Command {
        let application = &self.applications[index];
        Command::Campaign(Campaign {
            election: self.elections[election].clone(),
            candidate: application.id.clone(),
            session: application.session,
            ttl_ms: application.ttl_ms,
            priority: 0,
            metadata: (self.now / (5_000 * MS)).to_string().into(),
        })
    }

    /// Renews the session. A leader often relies on the revision of its last loss, and does not ask for the state.
    pub(super) fn renew(&mut self, index: usize) {
        let application = &self.applications[index];
        let Some(session) = application.session else {
            return;
        };
        let elections = self.elections.iter().zip(&application.candidacies);
        let asked = elections.filter(|(_, it)| it.confirmed.is_none() || self.rng.chance(500));
        let renewal = Renewal {
            sessions: vec![session],
            elections: asked.map(|(election, _)| election.clone()).collect(),
        };
        self.request(index, Request::Renew(renewal));
    }

    /// Sends a command that may end a leadership.
    fn disrupt(&mut self, index: usize, session: SessionId) {
        let which = self.rng.below(self.elections.len() as u64) as usize;
        let (election, application) =
            (self.elections[which].clone(), &mut self.applications[index]);
        let candidacy = &mut application.candidacies[which];
        let command = match (self.rng.below(8), candidacy.confirmed) {
            (0, _) => {
                application.begin_session(None);
                application.ttl_ms = self.rng.pick(self.faults.ttls_ms);
                for election in 0..self.elections.len() {
                    self.ledger
                        .stop(self.now, election, Actor::Application(index));
                }
                return self.command(index, Command::CloseSession { session });
            }
            (1, _) => {
                let (token, reason) = (None, "it hangs".into());
                return self.command(
                    index,
                    Command::Revoke {
                        election,
                        token,
                        reason,
                    },
                );
            }
            (2, _) if candidacy.is_wanted => {
                return self.command(index, self.campaign_of(index, which));
            }
            (3, _) => {
                candidacy.left = candidacy.number;
                let (candidate, candidacy) = (application.id.clone(), Some(candidacy.number));
                Command::Leave {
                    election,
                    candidate,
                    session,
                    candidacy,
                }
            }
            (4, Some((token, _))) => Command::Drained {
                election,
                session,
                token,
            },
            (_, Some((token, _))) => Command::Resign {
                election,
                session,
                token,
                candidate: None,
            },
            (_, None) => return,
        };
        let candidacy = &mut application.candidacies[which];
        candidacy
            .given_up
            .extend(candidacy.confirmed.take().map(|(token, _)| token));
        self.ledger.stop(self.now, which, Actor::Application(index));
        self.command(index, command);
    }

    /// Sends a command, and sometimes a copy of it.
    fn command(&mut self, index: usize, command: Command) {
        let (key, body) = (self.next_number().into(), 0);
        let key = self
            .rng
            .chance(500)
            .then_some(OpKey::Idempotency { key, body });
        let request = Request::Execute(Principal::anonymous(), key, command);
        if self.occurs("duplicates", 50) {
            self.request(index, request.clone());
        }
        self.request(index, request);
    }

    fn request(&mut self, index: usize, request: Request) {
        let application = &self.applications[index];
        let caller = Caller {
            application: index,
            sent: self.now,
            after: application.observed.map(|(through, _)| through),
        };
        let timeout = Duration::from_millis(self.rng.pick(&[application.ttl_ms / 3, 5_000]));
        let event = Event::Message(
            application.process,
            Message::Request(caller, request, timeout),
        );
        let delay = self.draw_delay();
        self.schedule(delay, event);
    }

    pub(super) fn receive(&mut self, caller: &Caller, response: Response) {
        let application = &mut self.applications[caller.application];
        match response {
            Response::Executed(executed) if application.session.is_none() => {
                let session = match executed.reply {
                    Reply::Session(opened) => opened.session,
                    Reply::Campaigned(campaigned) if campaigned.opened => campaigned.session,
                    _ => return,
                };
                // A stored response may name a session that the application has closed meanwhile.
                if !executed.replayed {
                    application.begin_session(Some(session));
                    self.campaign(caller.application);
                }
            }
            Response::Renewed(renewed) => match renewed.live.first() {
                Some(live) if application.session == Some(live.session) => {
                    for election in 0..self.elections.len() {
                        let mut views = renewed.elections.iter();
                        let view = views.find(|it| it.election == self.elections[election]);
                        self.extend(caller, election, live, view);
                    }
                }
                None if application.session == renewed.ended.first().copied() => {
                    application.begin_session(None);
                }
                _ => {}
            },
            Response::Answered(Answer::History(page)) => self.observe(caller, page),
            Response::Executed(_) | Response::Answered(_) => {}
        }
    }

    /// Acts as the leader of an election if the acknowledgement of a renewal allows it.
    fn extend(
        &mut self,
        caller: &Caller,
        election: usize,
        live: &RenewedSession,
        view: Option<&ElectionView>,
    ) {
        if let Some(view) = view {
            self.check_steady(election, view);
        }
        let application = &mut self.applications[caller.application];
        let candidacy = &mut application.candidacies[election];
        let own = view.and_then(|view| view.candidates.iter().find(|it| it.own));
        candidacy.number = candidacy.number.max(own.map_or(0, |it| it.number));
        if let Some(view) = view {
            let leader = view.own_leadership().filter(|it| {
                it.phase == machine::Phase::Leading && !candidacy.given_up.contains(&it.token)
            });
            let is_present = own.is_some_and(|it| it.number > candidacy.left);
            candidacy.confirmed = leader
                .filter(|_| is_present)
                .map(|it| (it.token, view.revision));
        }
        candidacy
            .confirmed
            .take_if(|(_, revision)| *revision < live.last_loss_revision);
        candidacy.is_eligible =
            candidacy.confirmed.is_some() || own.is_some_and(|it| !it.passed_over);
        let until = caller.sent
            + application
                .rate
                .span(live.terms.holder_validity().as_nanos());
        if let Some((token, revision)) = candidacy.confirmed
            && revision <= live.revision
            && self.now < until
        {
            let actor = Actor::Application(caller.application);
            self.ledger.act(self.now, election, actor, until);
            if self
                .ledger
                .use_token((caller.sent, self.now), election, actor, token)
            {
                self.restore_for_held_back(election);
            }
        }
    }

    /// Checks that a candidate knows the leader that the record names, once that no longer changes.
    fn check_steady(&mut self, election: usize, view: &ElectionView) {
        let token = self.store.get(election).map(|it| match it.record.claim {
            Claim::Foreign { .. } => FencingToken(0),
            _ => it.record.token,
        });
        let is_candidate = view.candidates.iter().any(|it| it.own);
        if self.phase == Phase::Steady
            && is_candidate
            && view.leader.as_ref().map(|it| it.token) != token
        {
            self.violate(
                "P11",
                &format!("{view:?} does not show the token {token:?}"),
            );
        }
    }

    /// Checks that a page of changes continues those that the application has received.
    fn observe(&mut self, caller: &Caller, page: History) {
        let observed = &mut self.applications[caller.application].observed;
        if observed.map(|(through, _)| through) != caller.after {
            return;
        }
        let (mut changed, mut has_gap) = (observed.map_or(0, |(_, changed)| changed), false);
        for change in &page.changes {
            has_gap |= change.previous != changed;
            changed = if change.what == ChangeKind::Removed {
                0
            } else {
                change.revision
            };
        }
        *observed = Some((page.through, page.state.map_or(changed, |it| it.changed)));
        if has_gap {
            self.violate("P2", "an observer has missed a change");
        }
    }
}
