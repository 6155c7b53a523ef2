//! Checks P3 and P4 in true time, from what the applications do.

use super::faults::Faults;
use super::{MS, Time};
use crate::Violation;
use quorate_core::types::FencingToken;
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Actor {
    Application(usize),
    Foreign,
}

#[derive(Clone, Default)]
struct Election {
    /// The time until which each actor acts as the leader.
    acting: BTreeMap<Actor, Time>,
    /// The holder of each token, and when it first acted with it.
    tokens: BTreeMap<FencingToken, (Actor, Time)>,
}

pub(super) struct Ledger {
    checks_tokens: bool,
    checks_one_leader: bool,
    elections: Vec<Election>,
    /// The first broken promise, which ends the run.
    pub(super) violation: Option<Violation>,
}

impl Ledger {
    pub(super) fn new(faults: &Faults) -> Self {
        Self {
            checks_tokens: faults.promise_tokens(),
            checks_one_leader: faults.promise_one_leader(),
            elections: vec![Election::default(); faults.elections],
            violation: None,
        }
    }

    pub(super) fn violate(&mut self, now: Time, promise: &'static str, what: &str) {
        let what = format!("at {} ms, {what}", now / MS);
        self.violation.get_or_insert(Violation { promise, what });
    }

    /// Records that an actor acts as the leader from now on.
    pub(super) fn act(&mut self, now: Time, election: usize, actor: Actor, until: Time) {
        let acting = &mut self.elections[election].acting;
        let known = acting.entry(actor).or_default();
        *known = until.max(*known);
        let other = acting.iter().find(|it| *it.0 != actor && now < *it.1);
        if let Some((other, end)) = other.filter(|_| self.checks_one_leader) {
            let left_us = (end - now) / 1_000;
            let what =
                format!("{actor:?} leads e{election}, and so does {other:?} for {left_us} µs");
            self.violate(now, "P4", &what);
        }
    }

    pub(super) fn stop(&mut self, now: Time, election: usize, actor: Actor) {
        self.elections[election].acting.insert(actor, now);
    }

    /// Records that an actor uses a token because of a renewal that it has sent at `sent`. Returns whether the token is new.
    pub(super) fn use_token(
        &mut self,
        (sent, now): (Time, Time),
        election: usize,
        actor: Actor,
        token: FencingToken,
    ) -> bool {
        let tokens = &mut self.elections[election].tokens;
        let is_new = !tokens.contains_key(&token);
        tokens.entry(token).or_insert((actor, now));
        let conflict =
            tokens
                .range(token..)
                .find(|(other, (holder, since))| match **other == token {
                    true => *holder != actor,
                    false => *since < sent,
                });
        if let Some((other, (holder, _))) = conflict.filter(|_| self.checks_tokens) {
            let what =
                format!("{actor:?} leads e{election} with {token} after {holder:?} with {other}");
            self.violate(now, "P3", &what);
        }
        is_new
    }

    pub(super) fn check_leaders(&mut self, now: Time) {
        let is_vacant = |it: &Election| it.acting.values().all(|until| *until <= now);
        if let Some(election) = self.elections.iter().position(is_vacant) {
            let what = format!("e{election} has no leader although the faults have ended");
            self.violate(now, "P11", &what);
        }
    }

    pub(super) fn summary(&self) -> Vec<(&'static str, u64)> {
        let leaderships = self.elections.iter().map(|it| it.tokens.len() as u64);
        vec![("leaderships", leaderships.sum())]
    }
}
