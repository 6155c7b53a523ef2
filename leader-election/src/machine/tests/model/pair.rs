//! Runs the state machine and the model with the same commands.

use super::naive::{self, Naive};
use super::*;
use proptest::prelude::*;
use std::collections::BTreeMap;

const ELECTIONS: u8 = 3;
const CANDIDATES: u8 = 4;
const SESSIONS: u8 = 5;

/// A step of a random history. The numbers select elections, candidates and sessions.
#[derive(Clone, Debug)]
pub(super) enum Step {
    Campaign(u8, u8, u8, u32),
    /// The holder resigns with the current token. `ResignOdd` uses another session or token.
    Resign(u8),
    ResignOdd(u8, u8, bool),
    Drained(u8),
    /// The flag selects whether the request names the current candidacy or leaves for good.
    Leave(u8, u8, u8, bool),
    /// A late copy of an earlier command of a holder.
    Late(usize),
    Transfer(u8, u8, u64),
    Revoke(u8),
    EndRevoked(u8),
    ForceRelease(u8),
    Configure(u8, Option<naive::Settings>),
    Close(u8),
    /// The sessions to expire, as a bit set.
    Expire(u8),
    Pass(u64),
    Restore(usize),
    Backup,
    /// Creates a new cluster from the last backup.
    Recover,
}

pub(super) fn step() -> impl Strategy<Value = Step> {
    let e = || 0..ELECTIONS;
    let c = || 0..CANDIDATES;
    let s = || 0..SESSIONS;
    let settings = (
        prop::sample::select(vec![0_u64, 30, 70]),
        prop::option::of(c()),
        any::<bool>(),
        prop::sample::select(vec![0_u64, 20, 60]),
        prop::sample::select(vec![0_u64, 10, 40]),
    );
    prop_oneof![
        8 => (e(), c(), s(), 0..4_u32).prop_map(|(e, c, s, p)| Step::Campaign(e, c, s, p)),
        3 => e().prop_map(Step::Resign),
        1 => (e(), s(), any::<bool>()).prop_map(|(e, s, current)| Step::ResignOdd(e, s, current)),
        2 => e().prop_map(Step::Drained),
        4 => (e(), c(), s(), any::<bool>()).prop_map(|(e, c, s, numbered)| Step::Leave(e, c, s, numbered)),
        4 => any::<usize>().prop_map(Step::Late),
        4 => (e(), c(), prop::sample::select(vec![0_u64, 15, 50])).prop_map(|(e, c, ms)| Step::Transfer(e, c, ms)),
        2 => e().prop_map(Step::Revoke),
        3 => e().prop_map(Step::EndRevoked),
        1 => e().prop_map(Step::ForceRelease),
        2 => (e(), prop::option::of(settings)).prop_map(|(e, settings)| Step::Configure(e, settings)),
        1 => s().prop_map(Step::Close),
        1 => (0..32_u8).prop_map(Step::Expire),
        5 => (0..80_u64).prop_map(Step::Pass),
        1 => (1..300_usize).prop_map(Step::Restore),
        1 => Just(Step::Backup),
        1 => Just(Step::Recover),
    ]
}

pub(super) struct Pair {
    rig: Rig,
    model: Naive,
    /// For each session of the model, the latest session of the state machine.
    sessions: Vec<SessionId>,
    /// The commands of holders that ended something, in order.
    done: Vec<Command>,
    token_last: u64,
    revision_last: Option<u64>,
    /// The leadership of each election, according to an observer of all changes.
    reported: BTreeMap<Name, Option<Arc<Leadership>>>,
    last_of: BTreeMap<Name, u64>,
    backup: Option<(ElectionStateMachine, Naive, LogTime)>,
}

fn election(number: u8) -> Name {
    name(&format!("e{number}"))
}

fn candidate(number: u8) -> Name {
    name(&format!("c{number}"))
}

fn settings(settings: naive::Settings) -> Settings {
    Settings {
        lock_delay_ms: settings.0,
        preferred: settings.1.map(candidate),
        preempt: settings.2,
        stable_ms: settings.3,
        drain_ms: settings.4,
        #[cfg(feature = "next-level")]
        added: Default::default(),
    }
}

impl Pair {
    pub(super) fn new() -> Self {
        let mut pair = Self {
            rig: Rig::new(),
            model: Naive::new(usize::from(ELECTIONS)),
            sessions: Vec::new(),
            done: Vec::new(),
            token_last: 0,
            revision_last: None,
            reported: BTreeMap::new(),
            last_of: BTreeMap::new(),
            backup: None,
        };
        for _ in 0..SESSIONS {
            pair.sessions.push(pair.rig.open(2_000));
            pair.model.sessions.push(true);
        }
        pair
    }

    fn token(&self, at: u8) -> FencingToken {
        let leader = self.rig.machine.view(&election(at), self.rig.now, &[]);
        leader
            .and_then(|view| view.leader)
            .map_or(FencingToken(0), |leader| leader.token)
    }

    fn holder(&self, at: u8) -> u8 {
        self.model.elections[usize::from(at)]
            .as_ref()
            .and_then(|election| election.leader.as_ref())
            .map_or(0, |leader| u8::try_from(leader.session).unwrap())
    }

    pub(super) fn take(&mut self, step: &Step) -> Result<(), String> {
        match step.clone() {
            Step::Campaign(e, c, s, priority) => {
                let session = self.sessions[usize::from(s)];
                let is = self.rig.run(Command::Campaign(Campaign {
                    election: election(e),
                    candidate: candidate(c),
                    session: Some(session),
                    ttl_ms: 0,
                    priority,
                    metadata: text(""),
                }));
                let should = self
                    .model
                    .campaign(usize::from(e), c, usize::from(s), priority);
                same(is.map(drop), should)?;
            }
            Step::Resign(e) => self.give_up(e, self.holder(e), true, true)?,
            Step::ResignOdd(e, s, current) => self.give_up(e, s, current, true)?,
            Step::Drained(e) => self.give_up(e, self.holder(e), true, false)?,
            Step::Leave(e, c, s, numbered) => {
                let candidacy = numbered.then(|| self.candidacy(e, c));
                let is = self.by_holder(Command::Leave {
                    election: election(e),
                    candidate: candidate(c),
                    session: self.sessions[usize::from(s)],
                    candidacy,
                });
                let (e, s) = (usize::from(e), usize::from(s));
                let should = self.model.leave(e, c, s, !numbered);
                same(is.map(|reply| ended(Ok(reply))), should)?;
            }
            Step::Late(which) => self.late(which)?,
            Step::Transfer(e, c, drain_ms) => {
                let is = self.rig.run(Command::Transfer {
                    election: election(e),
                    to: candidate(c),
                    drain_ms,
                    token: None,
                });
                let should = self.model.transfer(usize::from(e), c, drain_ms);
                let done = |reply| {
                    matches!(
                        reply,
                        Reply::TransferStarted(TransferStarted { done: true, .. })
                    )
                };
                same(is.map(done), should)?;
            }
            Step::Revoke(e) => {
                let is = self.rig.run(Command::Revoke {
                    election: election(e),
                    token: None,
                    reason: text("r"),
                });
                same(is.map(drop), self.model.revoke(usize::from(e)))?;
            }
            Step::EndRevoked(e) => {
                let token = self.token(e);
                self.rig.end_revoked(token);
                self.model.end_revoked(usize::from(e));
            }
            Step::ForceRelease(e) => {
                let is = self.rig.run(Command::ForceRelease {
                    election: election(e),
                    token: None,
                    reason: text("r"),
                    i_accept_two_leaders: true,
                });
                let should = self.model.force_release(usize::from(e));
                same(is.map(|reply| ended(Ok(reply))), should)?;
            }
            Step::Configure(e, new) => {
                let is = self.rig.run(Command::Configure {
                    election: election(e),
                    settings: new.map(settings),
                });
                same(is.map(drop), self.model.configure(usize::from(e), new))?;
            }
            Step::Close(s) => {
                let session = self.sessions[usize::from(s)];
                let open = self.model.sessions[usize::from(s)];
                let is = self.by_holder(Command::CloseSession { session });
                same(
                    is.map(drop),
                    if open {
                        Ok(())
                    } else {
                        Err(Code::SessionExpired)
                    },
                )?;
                if open {
                    self.model.end_sessions(&[usize::from(s)], false);
                }
            }
            Step::Expire(bits) => self.expire(bits),
            Step::Pass(ms) => {
                self.model.pass(ms);
                // The state machine acts only at the times of its entries, so each millisecond gets one.
                for _ in 0..ms {
                    self.rig.pass(1);
                }
            }
            Step::Restore(bytes_max) => {
                self.rig.machine = restored(&mut self.rig.machine, bytes_max);
            }
            Step::Backup => {
                let machine = restored(&mut self.rig.machine, 1_000);
                self.backup = Some((machine, self.model.clone(), self.rig.now));
            }
            Step::Recover => self.recover()?,
        }
        self.compare()
    }

    /// Continues from the backup as `quorate cluster restore` does. Tokens and revisions are still compared with those of the old
    /// cluster.
    fn recover(&mut self) -> Result<(), String> {
        let Some(backup) = self.backup.take() else {
            return Ok(());
        };
        (self.rig.machine, self.model, self.rig.now) = backup;
        // Core raises the counter above all numbers of the old cluster.
        self.rig.token.0 += 1 << 20;
        self.rig.entry(ElectionStateMachine::end_sessions);
        self.rig.events.clear();
        (self.reported, self.last_of) = Default::default();
        for election in (0..ELECTIONS).map(election) {
            let read = |after| {
                let query = Query::History {
                    election: election.clone(),
                    after: Some(after),
                    state: false,
                    max: 0,
                };
                match self
                    .rig
                    .machine
                    .answer(&Default::default(), self.rig.now, query)
                {
                    Ok(Answer::History(history)) => history,
                    other => panic!("{other:?}"),
                }
            };
            let old = self.revision_last.unwrap_or(0);
            let state = read(old).state.ok_or("an old observer gets no state")?;
            check(state.revision > old, "revisions increase")?;
            check(read(state.revision).state.is_none(), "a new one continues")?;
            if self.rig.machine.elections.contains_key(&election) {
                check(state.changed > old, "the revision of an election increases")?;
                self.last_of.insert(election, state.changed);
            }
        }
        self.expire(u8::MAX);
        Ok(())
    }

    /// Returns the number of a candidacy, or an unused number if there is none.
    fn candidacy(&self, e: u8, c: u8) -> u64 {
        let view = self.rig.machine.view(&election(e), self.rig.now, &[]);
        let candidates = view.map(|view| view.candidates).unwrap_or_default();
        let present = candidates
            .iter()
            .find(|known| known.candidate == candidate(c));
        present.map_or(u64::MAX, |known| known.number)
    }

    fn by_holder(&mut self, command: Command) -> Result<Reply, Error> {
        let result = self.rig.run(command.clone());
        if result.is_ok() {
            self.done.push(command);
        }
        result
    }

    /// Executes a copy of an earlier command, which must have no effect.
    fn late(&mut self, which: usize) -> Result<(), String> {
        let Some(at) = which.checked_rem(self.done.len()) else {
            return Ok(());
        };
        let copy = self.done[at].clone();
        let (events, digest) = (self.rig.events.len(), self.rig.machine.state_digest());
        let _ = self.rig.run(copy.clone());
        check(
            self.rig.events.len() == events && self.rig.machine.state_digest() == digest,
            &format!("a late copy had an effect: {copy:?}"),
        )
    }

    fn expire(&mut self, bits: u8) {
        let gone: Vec<usize> = (0..usize::from(SESSIONS))
            .filter(|s| bits & 1 << s != 0)
            .collect();
        let sessions: Vec<_> = gone.iter().map(|s| self.sessions[*s]).collect();
        self.rig.expire(&sessions);
        let open: Vec<usize> = gone
            .iter()
            .copied()
            .filter(|s| self.model.sessions[*s])
            .collect();
        self.model.end_sessions(&open, true);
        // New sessions replace the expired ones, so that later steps still have an effect.
        for s in gone {
            self.sessions[s] = self.rig.open(2_000);
            self.model.sessions[s] = true;
        }
    }

    fn give_up(&mut self, e: u8, s: u8, current: bool, steps_back: bool) -> Result<(), String> {
        let session = self.sessions[usize::from(s)];
        let token = if current {
            self.token(e)
        } else {
            FencingToken(1)
        };
        let command = if steps_back {
            Command::Resign {
                election: election(e),
                session,
                token,
                candidate: None,
            }
        } else {
            Command::Drained {
                election: election(e),
                session,
                token,
            }
        };
        let is = self.by_holder(command).map(|reply| ended(Ok(reply)));
        let should = self
            .model
            .give_up(usize::from(e), usize::from(s), current, steps_back);
        same(is, should)
    }

    fn compare(&mut self) -> Result<(), String> {
        self.observe()?;
        let before = self.token_last;
        for number in 0..ELECTIONS {
            let view = self.rig.machine.view(&election(number), self.rig.now, &[]);
            let reported = self.reported.get(&election(number)).cloned().flatten();
            check(
                view.as_ref().and_then(|view| view.leader.clone()) == reported,
                "the leadership that observers received",
            )?;
            let model = &mut self.model.elections[usize::from(number)];
            let (view, model) = match (view, model) {
                (None, None) => continue,
                (Some(view), Some(model)) => (view, model),
                (is, _) => return Err(format!("e{number} exists: {}", is.is_some())),
            };
            check(
                view.locked_until == model.locked_until.map(LogTime),
                "the lock",
            )?;
            check(view.configured == model.settings.is_some(), "configured")?;
            let line: Vec<_> = view
                .candidates
                .iter()
                .map(|c| (c.candidate.clone(), c.priority, c.passed_over, c.since.0))
                .collect();
            let should: Vec<_> = model
                .line()
                .into_iter()
                .map(|c| (candidate(c.who), c.priority, c.passed_over, c.since))
                .collect();
            if line != should {
                return Err(format!(
                    "the order of candidates in e{number} is {line:?}, should be {should:?}"
                ));
            }
            match (view.leader.as_deref(), &mut model.leader) {
                (None, None) => {}
                (Some(is), Some(should)) => {
                    let first = should.token.is_none();
                    let token = *should.token.get_or_insert(is.token.0);
                    check(is.token.0 == token, "one leadership has one token")?;
                    check(!first || token > before, "tokens increase")?;
                    self.token_last = self.token_last.max(token);
                    check(is.candidate == candidate(should.who), "who leads")?;
                    let holder = self
                        .rig
                        .machine
                        .elections
                        .get(&view.election)
                        .unwrap()
                        .holder();
                    let session = self.sessions[should.session];
                    check(holder == Some(session), "whose session")?;
                    check(is.since.0 == should.since, "since when")?;
                    check(is.phase == phase(&should.phase), "the phase")?;
                }
                (is, should) => return Err(format!("e{number}: {is:?}, should be {should:?}")),
            }
        }
        Ok(())
    }

    /// Checks the new changes, and applies them as an observer does.
    fn observe(&mut self) -> Result<(), String> {
        for change in self.rig.changes() {
            check(
                self.revision_last < Some(change.revision),
                "revisions increase",
            )?;
            self.revision_last = Some(change.revision);
            let previous = match change.what {
                ChangeKind::Removed => self.last_of.remove(&change.election),
                _ => self
                    .last_of
                    .insert(change.election.clone(), change.revision),
            };
            check(
                change.previous == previous.unwrap_or(0),
                "the previous revision",
            )?;
            self.reported
                .insert(change.election.clone(), change.leader.clone());
        }
        Ok(())
    }
}

fn phase(naive: &naive::Phase) -> Phase {
    match naive {
        naive::Phase::Leading => Phase::Leading,
        naive::Phase::Draining { to, until } => Phase::Draining {
            to: candidate(*to),
            until: LogTime(*until),
        },
        naive::Phase::Revoking { asked, to } => Phase::Revoking {
            operator: asked.then(|| OperatorAction {
                by: text("ann"),
                reason: text("r"),
            }),
            to: to.map(candidate),
        },
    }
}

fn same<T: PartialEq + std::fmt::Debug>(
    is: Result<T, Error>,
    should: Result<T, Code>,
) -> Result<(), String> {
    let is = is.map_err(|error| error.code);
    if is == should {
        Ok(())
    } else {
        Err(format!("answered {is:?}, should be {should:?}"))
    }
}

fn check(holds: bool, what: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(what.to_owned()) }
}
