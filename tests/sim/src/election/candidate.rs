//! A process that is a candidate in every election with one session, and works while it leads.
//!
//! It follows the lease rule as an application would. It reads the clock before it sends a renewal, and extends a
//! leadership only by an acknowledgement that covers it. It stops acting as leader before it sends a command that ends
//! the leadership, and no late response reverts this.
//!
//! About half of the processes number their commands and candidacies, as the Rust library does. The others send only
//! their session, as a REST client does. Copies of all commands arrive late.

use super::ledger::Ledger;
use super::planted::{self, Bug};
use super::{Elections, TTL_MS, candidate, elections};
use crate::actors::key;
use crate::ledger::SimTime;
use crate::workload::{Call, CallResult, Effects, Signal};
use quorate_core::error::{Code, Error};
use quorate_core::lease::{ClientLease, LeaseParams};
use quorate_core::types::{FencingToken, MonoInstant, Name};
use quorate_leader_election::machine::{
    Answer, Campaign, Command, ElectionStateMachine, ElectionView, Leadership, Phase, Query,
    Renewal, Renewed, Reply, SessionId, SessionView,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

type World<'a> = Effects<'a, Elections>;

/// Maximum number of stored calls. The oldest is removed first, because its response may be lost.
const REMEMBERED_MAX: usize = 256;

/// The kind of a call.
#[derive(Clone, Debug)]
enum CallKind {
    Open,
    Campaign(Name),
    Renew,
    Session,
    Other,
}

/// The first key of these actors.
const KEYS: u64 = 100;

/// The purpose of a timer.
#[derive(Clone, Debug)]
enum Due {
    Heartbeat,
    Act,
    /// Send a delayed command, or a copy of a command. The process handles a response only if the number is not 0.
    Send(u64, Call<ElectionStateMachine>),
    /// A request arrives at the register.
    Register(Name, FencingToken, Touch),
}

/// A request to the register.
#[derive(Clone, Copy, Debug)]
enum Touch {
    Seal,
    Write { based_on: u64 },
}

/// A session in the view of its owner.
#[derive(Clone, Copy, Debug)]
struct Session {
    id: SessionId,
    terms: LeaseParams,
    /// When the last acknowledged renewal was sent.
    sent: MonoInstant,
    /// The highest revision at which the session lost a leadership, as far as the process knows.
    lost: u64,
}

/// A leadership in the view of its holder.
#[derive(Clone, Debug)]
struct Lead {
    token: FencingToken,
    /// The latest revision at which the leadership is known to be valid.
    confirmed: u64,
    holder: ClientLease,
    /// The version that the register returned. It is `None` until the token is sealed.
    version: Option<u64>,
    busy: bool,
}

/// A simulated process.
#[derive(Debug)]
pub(crate) struct Candidate {
    number: u64,
    /// Whether it numbers its commands and candidacies. This is drawn at each start, because some processes lead more
    /// often than others.
    numbers: bool,
    next: u64,
    calls: BTreeMap<u64, (MonoInstant, CallKind)>,
    due: BTreeMap<u64, Due>,
    opening: bool,
    session: Option<Session>,
    /// The number of the candidacy in each election.
    candidacies: BTreeMap<Name, u64>,
    /// The last candidacy that the process withdrew in each election. Late responses do not restore it.
    left: BTreeMap<Name, u64>,
    leads: BTreeMap<Name, Lead>,
    /// Tokens of ended leaderships. Late responses about them are ignored.
    over: BTreeSet<FencingToken>,
}

impl Candidate {
    pub(super) fn new(number: u64) -> Self {
        Self {
            number,
            numbers: false,
            next: 0,
            calls: BTreeMap::new(),
            due: BTreeMap::new(),
            opening: false,
            session: None,
            candidacies: BTreeMap::new(),
            left: BTreeMap::new(),
            leads: BTreeMap::new(),
            over: BTreeSet::new(),
        }
    }

    /// Returns whether the process led at its last check.
    pub(super) fn leads(&self) -> bool {
        !self.leads.is_empty()
    }

    pub(super) fn crash(&mut self, at: SimTime, ledger: &mut Ledger) {
        for election in elections() {
            ledger.end_belief(self.number, &election, at);
        }
        *self = Self {
            next: self.next,
            ..Self::new(self.number)
        };
    }

    pub(super) fn signal(&mut self, signal: Signal<ElectionStateMachine>, world: &mut World<'_>) {
        match signal {
            Signal::Start => {
                self.numbers = world.rng.chance(500);
                self.send_heartbeat(world);
                self.act(world);
            }
            Signal::Timer(number) => match self.due.remove(&number) {
                Some(Due::Heartbeat) => self.send_heartbeat(world),
                Some(Due::Act) => self.act(world),
                Some(Due::Send(number, call)) => world.calls.push((number, call)),
                Some(Due::Register(election, token, touch)) => {
                    self.touch(&election, token, touch, world);
                }
                None => {}
            },
            Signal::Answer(number, result) => {
                if let Some((sent, kind)) = self.calls.remove(&number) {
                    self.answered(sent, kind, result, world);
                }
            }
        }
    }

    fn call(&mut self, kind: CallKind, call: Call<ElectionStateMachine>, world: &mut World<'_>) {
        self.next += 1;
        self.calls.insert(self.next, (world.mono, kind));
        if self.calls.len() > REMEMBERED_MAX {
            self.calls.pop_first();
        }
        let number = self.next;
        let late_permille = match &call {
            // A copy does harm only if its sender leads again when it arrives. This is rare, so most of these commands
            // are delayed or copied.
            Call::Execute {
                command: Command::Leave { .. },
                ..
            } => 600,
            Call::Execute { .. } => 80,
            Call::Query(_) | Call::Wait(..) | Call::Renew(_) => 0,
        };
        if is_restless(world) && world.rng.chance(late_permille) {
            let most = if world.rng.chance(500) { 30 } else { 1_500 };
            let delay_ms = world.rng.range(1, most);
            if world.rng.chance(300) {
                return self.timer(delay_ms, Due::Send(number, call), world);
            }
            // The response to a copy is ignored.
            self.timer(delay_ms, Due::Send(0, call.clone()), world);
        }
        world.calls.push((number, call));
    }

    fn execute(&mut self, kind: CallKind, command: Command, world: &mut World<'_>) {
        let numbered = self.numbers && matches!(command, Command::Campaign(_));
        let call = Call::Execute {
            command,
            key: numbered.then(|| key(KEYS + self.number, self.next + 1)),
            wait_ms: 0,
        };
        self.call(kind, call, world);
    }

    fn timer(&mut self, delay_ms: u64, due: Due, world: &mut World<'_>) {
        self.next += 1;
        self.due.insert(self.next, due);
        world.timers.push((delay_ms, self.next));
    }

    /// Renews the session, or opens one.
    fn send_heartbeat(&mut self, world: &mut World<'_>) {
        self.timer(80 + world.rng.below(100), Due::Heartbeat, world);
        match self.session {
            Some(session) => {
                // Half of the processes learn from the acknowledgement what they lead. The others query it.
                let positive = self.number.is_multiple_of(2);
                let renewal = Renewal {
                    sessions: vec![session.id],
                    elections: if positive {
                        elections().to_vec()
                    } else {
                        Vec::new()
                    },
                };
                self.call(CallKind::Renew, Call::Renew(renewal), world);
                if !positive && world.rng.chance(500) {
                    self.ask_session(world);
                }
            }
            None if !self.opening || world.rng.chance(200) => {
                self.opening = true;
                if is_restless(world) && world.rng.chance(300) {
                    let [first, _] = elections();
                    let campaign = self.campaign(first, None);
                    return self.execute(CallKind::Open, campaign, world);
                }
                self.execute(
                    CallKind::Open,
                    Command::OpenSession {
                        ttl_ms: TTL_MS,
                        election: None,
                    },
                    world,
                );
            }
            None => {}
        }
    }

    fn ask_session(&mut self, world: &mut World<'_>) {
        if let Some(session) = self.session {
            let query = Query::Session {
                session: session.id,
                page_token: None,
                page_size: 100,
            };
            self.call(CallKind::Session, Call::Query(query), world);
        }
    }

    fn campaign(&self, election: Name, session: Option<SessionId>) -> Command {
        Command::Campaign(Campaign {
            election,
            candidate: candidate(self.number),
            session,
            ttl_ms: TTL_MS,
            priority: u32::try_from(self.number % 3).unwrap_or(0),
            metadata: Arc::from(format!("{:>400}", self.next).as_str()),
        })
    }

    fn leave(&mut self, election: &Name, candidacy: u64, world: &mut World<'_>) {
        let Some(session) = self.session else {
            return;
        };
        self.stop_leading(election, world);
        self.candidacies.remove(election);
        self.left.insert(election.clone(), candidacy);
        let leave = Command::Leave {
            election: election.clone(),
            candidate: candidate(self.number),
            session: session.id,
            candidacy: self.numbers.then_some(candidacy),
        };
        self.execute(CallKind::Other, leave, world);
    }

    /// Campaigns where the process is not a candidate, writes where it leads, and sometimes resigns.
    fn act(&mut self, world: &mut World<'_>) {
        self.timer(20 + world.rng.below(80), Due::Act, world);
        let Some(session) = self.session else {
            return;
        };
        for election in elections() {
            let again = !world.winding_down && world.rng.chance(15);
            if again || !self.candidacies.contains_key(&election) && world.rng.chance(500) {
                let campaign = self.campaign(election.clone(), Some(session.id));
                self.execute(CallKind::Campaign(election.clone()), campaign, world);
            }
            if let Some(candidacy) = self.candidacies.get(&election).copied()
                && is_restless(world)
                && world.rng.chance(10)
            {
                self.leave(&election, candidacy, world);
            }
            let Some(lead) = self.leads.get(&election).cloned() else {
                continue;
            };
            if !lead.holder.is_valid(world.mono) {
                continue;
            }
            if !world.winding_down && world.rng.chance(20) {
                if !planted::is_active(Bug::ResignKeepsTrust) {
                    self.stop_leading(&election, world);
                }
                let resign = Command::Resign {
                    election: election.clone(),
                    session: session.id,
                    token: lead.token,
                    candidate: None,
                };
                self.candidacies.remove(&election);
                self.execute(CallKind::Other, resign, world);
            } else if !lead.busy {
                self.begin_touch(&election, &lead, world);
            }
        }
        if !world.winding_down && world.rng.chance(4) {
            self.close(world);
        }
    }

    fn close(&mut self, world: &mut World<'_>) {
        if let Some(session) = self.session {
            self.end_session(world);
            let session = session.id;
            self.execute(CallKind::Other, Command::CloseSession { session }, world);
        }
    }

    /// Sends a request to the register. Most of them arrive soon.
    fn begin_touch(&mut self, election: &Name, lead: &Lead, world: &mut World<'_>) {
        let touch = match lead.version {
            None => Touch::Seal,
            Some(based_on) => Touch::Write { based_on },
        };
        if let Some(lead) = self.leads.get_mut(election) {
            lead.busy = true;
        }
        let late = world.rng.chance(100);
        let delay_ms = world.rng.range(1, if late { 1_500 } else { 20 });
        self.timer(
            delay_ms,
            Due::Register(election.clone(), lead.token, touch),
            world,
        );
    }

    /// Handles the arrival of a request at the register, even if the process no longer leads.
    fn touch(&mut self, election: &Name, token: FencingToken, touch: Touch, world: &mut World<'_>) {
        let version = match touch {
            Touch::Seal if planted::is_active(Bug::NoSeal) => Some(world.ledger.peek(election)),
            Touch::Seal => world.ledger.seal(election, token),
            Touch::Write { based_on } => world.ledger.write(election, token, based_on),
        };
        let Some(lead) = self
            .leads
            .get_mut(election)
            .filter(|lead| lead.token == token)
        else {
            return;
        };
        lead.busy = false;
        match version {
            Some(version) => lead.version = Some(version),
            // The register has seen a newer token.
            None => self.stop_leading(election, world),
        }
    }

    /// Stops acting as leader, permanently for this token.
    fn stop_leading(&mut self, election: &Name, world: &mut World<'_>) {
        if let Some(mut lead) = self.leads.remove(election) {
            lead.holder.release();
            self.over.insert(lead.token);
        }
        world.ledger.end_belief(self.number, election, world.at);
    }

    fn end_session(&mut self, world: &mut World<'_>) {
        for election in elections() {
            self.stop_leading(&election, world);
        }
        self.session = None;
        self.candidacies.clear();
        self.left.clear();
        self.opening = false;
    }

    fn answered(
        &mut self,
        sent: MonoInstant,
        kind: CallKind,
        result: CallResult<ElectionStateMachine>,
        world: &mut World<'_>,
    ) {
        match (kind, result) {
            (CallKind::Open, CallResult::Executed(Ok((reply, replayed)))) => {
                self.opening = false;
                let (id, terms) = match reply {
                    Reply::Session(opened) => (opened.session, opened.terms),
                    Reply::Campaigned(campaigned) => (campaigned.session, campaigned.terms),
                    _ => return,
                };
                if self.session.is_none() && !replayed {
                    self.session = Some(Session {
                        id,
                        terms,
                        sent,
                        lost: 0,
                    });
                }
            }
            (CallKind::Open, _) => self.opening = false,
            (CallKind::Campaign(election), CallResult::Executed(Ok((reply, _)))) => {
                let Reply::Campaigned(campaigned) = reply else {
                    return;
                };
                world.ledger.saw(campaigned.revision);
                if self
                    .session
                    .is_some_and(|session| session.id == campaigned.session)
                {
                    let left = self.left.get(&election);
                    if left.is_some_and(|left| campaigned.candidacy <= *left) {
                        // The cluster has not ended this candidacy yet.
                        return self.leave(&election, campaigned.candidacy, world);
                    }
                    self.candidacies
                        .insert(election.clone(), campaigned.candidacy);
                    if let Some(token) = campaigned.token {
                        self.learn(&election, token, campaigned.revision, world);
                    }
                }
            }
            (CallKind::Renew, CallResult::Renewed(Ok(renewed))) => {
                self.renewed(sent, &renewed, world);
            }
            (CallKind::Session, CallResult::Answered(Ok(Answer::Session(view)))) => {
                self.looked_up(&view, world);
            }
            (
                CallKind::Campaign(_) | CallKind::Session,
                CallResult::Executed(Err(error)) | CallResult::Answered(Err(error)),
            ) => self.failed(&error, world),
            _ => {}
        }
    }

    fn failed(&mut self, error: &Error, world: &mut World<'_>) {
        match error.code {
            Code::SessionExpired => self.end_session(world),
            // The session has left the election permanently.
            Code::NotACandidate => self.close(world),
            _ => {}
        }
    }

    fn renewed(&mut self, sent: MonoInstant, renewed: &Renewed, world: &mut World<'_>) {
        let Some(session) = &mut self.session else {
            return;
        };
        if renewed.ended.contains(&session.id) {
            return self.end_session(world);
        }
        let Some(kept) = renewed
            .live
            .iter()
            .find(|kept| kept.session == session.id)
            .copied()
        else {
            return;
        };
        let sent = if planted::is_active(Bug::TimeReadAfterAck) {
            world.mono
        } else {
            sent
        };
        world.ledger.saw(kept.revision);
        session.sent = session.sent.max(sent);
        session.lost = session.lost.max(kept.last_loss_revision);
        let mut doubtful = false;
        for lead in self.leads.values_mut() {
            if kept.last_loss_revision <= lead.confirmed || planted::is_active(Bug::LossIgnored) {
                lead.holder.renewed(sent);
            } else {
                doubtful = true;
            }
        }
        for view in &renewed.elections {
            self.shown(view, sent, world);
        }
        self.record(world);
        if doubtful && !planted::is_active(Bug::LossIgnored) {
            self.ask_session(world);
        }
    }

    /// Applies the state of an election at the time of an acknowledgement.
    fn shown(&mut self, view: &ElectionView, sent: MonoInstant, world: &mut World<'_>) {
        if self.session.is_none() {
            return;
        }
        let own = view.own_leadership();
        self.consider(&view.election, own, view.revision, world);
        if let Some(lead) = self.leads.get_mut(&view.election)
            && own.is_some_and(|own| {
                own.token == lead.token && !matches!(own.phase, Phase::Revoking { .. })
            })
        {
            lead.holder.renewed(sent);
        }
    }

    /// Applies the state of the session at some revision.
    fn looked_up(&mut self, view: &SessionView, world: &mut World<'_>) {
        world.ledger.saw(view.revision);
        if self
            .session
            .is_none_or(|session| session.id != view.session)
        {
            return;
        }
        for election in elections() {
            let own = view
                .items
                .iter()
                .find(|item| item.election == election)
                .and_then(|item| item.leader.as_deref());
            self.consider(&election, own, view.revision, world);
        }
        self.record(world);
    }

    /// Applies the state of our leadership of an election at `revision`.
    fn consider(
        &mut self,
        election: &Name,
        own: Option<&Leadership>,
        revision: u64,
        world: &mut World<'_>,
    ) {
        let known = self
            .leads
            .get(election)
            .map(|lead| (lead.token, lead.confirmed));
        match own {
            Some(own)
                if matches!(own.phase, Phase::Revoking { .. })
                    && known.is_none_or(|(token, _)| token <= own.token) =>
            {
                self.hand_over(election, own.token, world);
            }
            Some(own) if matches!(own.phase, Phase::Revoking { .. }) => {}
            Some(own) => {
                self.learn(election, own.token, revision, world);
                if matches!(own.phase, Phase::Draining { .. }) && world.rng.chance(700) {
                    self.hand_over(election, own.token, world);
                }
            }
            // An older state must not end a leadership that was won later.
            None if known.is_some_and(|(_, confirmed)| confirmed < revision)
                && !planted::is_active(Bug::LossIgnored) =>
            {
                self.stop_leading(election, world);
            }
            None => {}
        }
    }

    /// Stops acting as leader, and usually confirms the transfer or revocation.
    fn hand_over(&mut self, election: &Name, token: FencingToken, world: &mut World<'_>) {
        if planted::is_active(Bug::LossIgnored) {
            return;
        }
        self.stop_leading(election, world);
        self.over.insert(token);
        if let Some(session) = self.session
            && world.rng.chance(600)
        {
            let drained = Command::Drained {
                election: election.clone(),
                session: session.id,
                token,
            };
            self.execute(CallKind::Other, drained, world);
        }
    }

    /// Records that our leadership was valid at `revision`.
    fn learn(
        &mut self,
        election: &Name,
        token: FencingToken,
        revision: u64,
        world: &mut World<'_>,
    ) {
        let Some(session) = self.session else {
            return;
        };
        // A state from before the current candidacy belongs to an earlier one.
        let began = self.candidacies.get(election);
        if self.over.contains(&token) || began.is_none_or(|began| revision < *began) {
            return;
        }
        match self.leads.get_mut(election) {
            Some(lead) if lead.token == token => {
                lead.confirmed = lead.confirmed.max(revision);
            }
            Some(lead) if lead.token > token => {}
            _ => {
                self.stop_leading(election, world);
                // The last acknowledgement of the session covers this leadership if the session lost none afterwards.
                let holder = if session.lost <= revision || planted::is_active(Bug::LossIgnored) {
                    ClientLease::granted(session.terms, session.sent)
                } else {
                    ClientLease::replayed(session.terms)
                };
                let lead = Lead {
                    token,
                    confirmed: revision,
                    holder,
                    version: None,
                    busy: false,
                };
                self.leads.insert(election.clone(), lead);
            }
        }
        self.record(world);
    }

    /// Records the current leaderships in the ledger.
    fn record(&self, world: &mut World<'_>) {
        for (election, lead) in &self.leads {
            if let Some(until) = lead
                .holder
                .trusted_until()
                .filter(|until| *until > world.mono)
            {
                let stretch = (world.at, world.clock.true_at(until));
                world
                    .ledger
                    .record_belief(self.number, election, lead.token, stretch);
            }
        }
    }
}

/// Returns whether clients leave elections and copies of their commands arrive late in this run.
fn is_restless(world: &World<'_>) -> bool {
    world.ledger.is_restless && !world.winding_down
}
