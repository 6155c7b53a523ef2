//! An operator that transfers, revokes and forces leaderships, changes settings, and reads. Copies of its commands
//! arrive late.

use super::{CANDIDATES, Elections, candidate, elections};
use crate::actors::key;
use crate::workload::{Call, CallResult, Effects, Signal};
use quorate_core::types::Name;
use quorate_harness::Rng;
use quorate_leader_election::machine::{Answer, Command, ElectionStateMachine, Query, Settings};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of stored queries. The oldest is removed first, because its response may be lost.
const ASKED_MAX: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct Operator {
    next: u64,
    /// The highest revision that any client had received when each query was sent.
    asked: BTreeMap<u64, u64>,
    /// Copies of commands that have not arrived yet.
    copies: BTreeMap<u64, Call<ElectionStateMachine>>,
}

/// The first key of this actor.
const KEYS: u64 = 200;

impl Operator {
    pub(super) fn signal(
        &mut self,
        signal: Signal<ElectionStateMachine>,
        effects: &mut Effects<'_, Elections>,
    ) {
        match signal {
            Signal::Timer(copy) if copy != 0 => {
                let call = self.copies.remove(&copy);
                effects.calls.extend(call.map(|call| (0, call)));
            }
            Signal::Start | Signal::Timer(_) => {
                effects.timers.push((effects.rng.range(10, 60), 0));
                self.next += 1;
                let call = if effects.winding_down || effects.rng.chance(850) {
                    self.asked.insert(self.next, effects.ledger.revision_seen());
                    if self.asked.len() > ASKED_MAX {
                        self.asked.pop_first();
                    }
                    Call::Query(random_query(effects.rng))
                } else {
                    let order = Call::Execute {
                        command: order(effects.rng, self.next),
                        key: Some(key(KEYS, self.next)),
                        wait_ms: 0,
                    };
                    if effects.ledger.is_restless && effects.rng.chance(300) {
                        self.copies.insert(self.next, order.clone());
                        effects
                            .timers
                            .push((effects.rng.range(1, 2_000), self.next));
                    }
                    order
                };
                effects.calls.push((self.next, call));
            }
            Signal::Answer(number, CallResult::Answered(Ok(answer))) => {
                let revision = match answer {
                    Answer::Election(view) => {
                        effects.ledger.looked(&view);
                        view.revision
                    }
                    Answer::History(history) => history.through,
                    _ => return,
                };
                if let Some(known) = self.asked.remove(&number) {
                    effects.ledger.read(known, revision);
                }
            }
            Signal::Answer(..) => {}
        }
    }
}

fn one_of(rng: &mut Rng) -> Name {
    let [first, second] = elections();
    if rng.chance(500) { first } else { second }
}

fn random_query(rng: &mut Rng) -> Query {
    if rng.chance(500) {
        Query::Election {
            election: one_of(rng),
        }
    } else {
        Query::History {
            election: one_of(rng),
            after: None,
            state: true,
            max: 1,
        }
    }
}

/// Returns the next command. Settings contain its number, so that the ledger detects whether they take effect twice.
fn order(rng: &mut Rng, number: u64) -> Command {
    let election = one_of(rng);
    let someone = candidate(rng.range(1, CANDIDATES));
    match rng.below(20) {
        0..12 => Command::Transfer {
            election,
            to: someone,
            drain_ms: [0, 100, 400]
                .get(usize::try_from(rng.below(3)).unwrap_or(0))
                .copied()
                .unwrap_or(0),
            token: None,
        },
        12..15 => Command::Revoke {
            election,
            token: None,
            reason: Arc::from("try"),
        },
        15 => Command::ForceRelease {
            election,
            token: None,
            reason: Arc::from("try"),
            i_accept_two_leaders: true,
        },
        _ => {
            let mut settings = Settings::default();
            settings.lock_delay_ms = rng.below(2) * 150;
            settings.preferred = rng.chance(500).then_some(someone);
            settings.preempt = rng.chance(500);
            settings.stable_ms = 300 + number;
            settings.drain_ms = rng.below(2) * 200;
            Command::Configure {
                election,
                settings: Some(settings),
            }
        }
    }
}
