//! Runs the state machine of elections for one process, with the timers of its sessions, and keeps its leaders equal to those in the
//! store.

use crate::machine::{
    Answer, Cause, Change, Command, ElectionLeaderState, ElectionStateMachine, Event, Leadership,
    OperatorAction, Phase, Query, Renewal, Renewed, Reply, limits,
};
use quorate_core::error::Error;
use quorate_core::lease::LeaseParams;
use quorate_core::lease::record::{Claim, Holder, Record};
use quorate_core::machine::{ApplyContext, LeaderState as _, StateMachine as _};
use quorate_core::types::{ClockReading, FencingToken, LogTime, MonoInstant, Name, Principal};
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct Mirror {
    pub(super) machine: ElectionStateMachine,
    timers: ElectionLeaderState,
    now: MonoInstant,
    time: LogTime,
    /// The counter of revisions and sessions.
    counter: FencingToken,
    changes: Vec<Arc<Change>>,
}

/// Returns the leadership that a record shows. That of another program has the token 0.
pub(crate) fn leadership(record: &Record) -> Option<Leadership> {
    let (token, candidate, metadata, since, revoked) = match &record.claim {
        Claim::Vacant | Claim::Unknown { .. } => return None,
        Claim::Held(it) => {
            let (candidate, metadata) = (it.candidate.clone(), Arc::clone(&it.metadata));
            let revoked = it.revoked.clone();
            (record.token, candidate, metadata, it.since, revoked)
        }
        Claim::Foreign {
            identity, since, ..
        } => {
            let metadata: String = identity.chars().take(limits::TEXT_BYTES_MAX).collect();
            let candidate = foreign_id(identity);
            (FencingToken(0), candidate, metadata.into(), *since, None)
        }
    };
    let phase = revoked.map_or(Phase::Leading, |it| Phase::Revoking {
        operator: Some(OperatorAction {
            by: it.by,
            reason: it.reason,
        }),
        to: None,
    });
    Some(Leadership {
        token,
        candidate,
        metadata,
        priority: 0,
        since,
        phase,
    })
}

/// Returns the valid name that is most similar to the identity of another program.
fn foreign_id(identity: &str) -> Name {
    let valid = |letter: char| match letter {
        '.' | '_' => letter,
        _ if letter.is_ascii_alphanumeric() => letter.to_ascii_lowercase(),
        _ => '-',
    };
    let letters = identity
        .chars()
        .skip_while(|it| !it.is_ascii_alphanumeric());
    let id: String = letters.map(valid).take(Name::BYTES_MAX).collect();
    Name::new(if id.is_empty() { "unnamed" } else { &id })
        .expect("it begins with a letter or digit, contains only valid characters and is short")
}

impl Mirror {
    pub(super) fn new(now: ClockReading) -> Self {
        let (machine, time) = (ElectionStateMachine::mirror(), LogTime(now.wall_ms));
        Self {
            timers: ElectionLeaderState::new(&machine, now.mono),
            machine,
            now: now.mono,
            time,
            // The numbers differ from those of an earlier run. They stay below all tokens, with which sessions share their timers.
            counter: FencingToken(FencingToken::at(time).0 / 2),
            changes: Vec::new(),
        }
    }

    /// Sets the time, and ends the sessions and the revoked leaderships that have expired.
    pub(super) fn advance(&mut self, now: ClockReading) {
        (self.now, self.time) = (now.mono, self.time.max(LogTime(now.wall_ms)));
        while self.next_due().is_some_and(|due| due <= now.mono) {
            let mut commands = Vec::new();
            self.timers
                .take_due_commands(&self.machine, now.mono, &mut commands);
            for command in commands {
                self.execute(&Principal::anonymous(), command)
                    .expect("the end of leases is never rejected");
            }
        }
    }

    pub(super) fn next_due(&self) -> Option<MonoInstant> {
        self.timers.next_due()
    }

    pub(super) fn take_changes(&mut self) -> impl Iterator<Item = Arc<Change>> {
        self.changes.drain(..)
    }

    fn apply<T>(
        &mut self,
        principal: &Principal,
        change: impl FnOnce(&mut ElectionStateMachine, &mut ApplyContext<'_, Event>) -> T,
    ) -> T {
        let (result, events) = self.apply_without_timers(principal, change);
        for event in &events {
            self.timers.event_applied(&self.machine, event, self.now);
        }
        result
    }

    fn apply_without_timers<T>(
        &mut self,
        principal: &Principal,
        change: impl FnOnce(&mut ElectionStateMachine, &mut ApplyContext<'_, Event>) -> T,
    ) -> (T, Vec<Event>) {
        let mut events = Vec::new();
        let mut ctx = ApplyContext {
            time: self.time,
            level: ElectionStateMachine::LEVEL,
            principal,
            token_last: &mut self.counter,
            events: &mut events,
        };
        let result = change(&mut self.machine, &mut ctx);
        for event in &events {
            if let Event::Change(change) = event {
                self.changes.push(Arc::clone(change));
            }
        }
        (result, events)
    }

    pub(super) fn execute(&mut self, by: &Principal, command: Command) -> Result<Reply, Error> {
        self.apply(by, |machine, ctx| machine.apply(ctx, command))
    }

    pub(super) fn query(&self, query: Query) -> Result<Answer, Error> {
        let level = ElectionStateMachine::LEVEL;
        self.machine.query(&self.timers, self.time, level, query)
    }

    /// Acknowledges a renewal that has arrived at `receipt`.
    pub(super) fn renew(&mut self, renewal: Renewal, at: MonoInstant) -> Result<Renewed, Error> {
        self.timers.renewal_received(&self.machine, &renewal, at);
        self.timers.renewal_confirmed(&self.machine, renewal, at)
    }

    /// Returns the leadership of an election if it belongs to this process, and the terms of its session.
    pub(super) fn own_leadership(&self, election: &Name) -> Option<(&Leadership, LeaseParams)> {
        let (leader, terms) = self.machine.leadership(election)?;
        Some((leader, terms?))
    }

    /// Ends the candidacies of this process that do not lead.
    pub(super) fn remove_followers(&mut self, election: &Name) {
        let own = self.own_leadership(election);
        let leader = own.map(|(leader, _)| leader.candidate.clone());
        self.apply(&Principal::anonymous(), |machine, ctx| {
            machine.remove_own(ctx, election, |id| Some(id) != leader.as_ref());
        });
    }

    /// Begins the leadership that this process has just acquired, unless its candidate has left meanwhile.
    pub(super) fn begin_own(&mut self, election: &Name, record: &Record, holder: &Holder) {
        let next = self.machine.next_candidate(election);
        // A candidate with the same ID may have joined with a longer session than the record protects.
        let next = next.filter(|(next, terms)| {
            (&next.candidate, terms.lease_ms) == (&holder.candidate, holder.ttl_ms)
        });
        if let (Some((next, _)), Some(mut leader)) = (next, leadership(record)) {
            leader.metadata = Arc::clone(&next.metadata);
            self.apply(&Principal::anonymous(), |machine, ctx| {
                machine.begin_own(ctx, election, leader);
            });
        }
    }

    /// Enters the leader that the store has shown. A leadership of this process can only continue or end here.
    pub(super) fn reflect(&mut self, election: &Name, record: &Record, process: u64) {
        let is_own = matches!(&record.claim, Claim::Held(holder) if holder.process == process);
        let shown = leadership(record);
        let known = self.machine.leadership(election);
        let known = known.map(|(leader, terms)| (leader.clone(), terms.is_some()));
        let anonymous = Principal::anonymous();
        if let Some((known, was_own)) = known {
            let same = shown.as_ref().filter(|it| {
                (is_own, it.token, &it.candidate) == (was_own, known.token, &known.candidate)
            });
            match same {
                Some(shown) if is_own => return self.revoke_own(election, shown),
                Some(shown) => {
                    return self.apply(&anonymous, |machine, ctx| {
                        machine.update_remote(ctx, election, shown.clone());
                    });
                }
                None => {}
            }
            let cause = match (&known.phase, &record.claim) {
                (Phase::Revoking { .. }, _) => Cause::Revoked,
                (_, Claim::Vacant) if !was_own => Cause::Left,
                _ => Cause::Expired,
            };
            let end = |machine: &mut ElectionStateMachine, ctx: &mut ApplyContext<'_, Event>| {
                machine.end_leadership(ctx, election, cause);
            };
            match was_own {
                true => self.apply(&anonymous, end),
                // Its token may equal that of an own leadership in another election, whose timer must not stop.
                false => drop(self.apply_without_timers(&anonymous, end)),
            }
        }
        if let Some(leader) = shown.filter(|_| !is_own) {
            self.apply(&anonymous, |machine, ctx| {
                machine.begin_remote(ctx, election, leader);
            });
        }
    }

    /// Revokes the leadership of this process if an operator has requested that through another one.
    fn revoke_own(&mut self, election: &Name, shown: &Leadership) {
        if let Phase::Revoking {
            operator: Some(operator),
            ..
        } = &shown.phase
        {
            let revoke = Command::Revoke {
                election: election.clone(),
                token: Some(shown.token),
                reason: Arc::clone(&operator.reason),
            };
            self.execute(&Principal(Arc::clone(&operator.by)), revoke)
                .expect("the election exists, and the token is current");
        }
    }
}
