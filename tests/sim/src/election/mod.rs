//! The simulation of leader election. Processes campaign, lead, transfer leadership and write to a fenced register. An
//! operator orders transfers and looks for stale responses. The ledger checks what they saw.
//!
//! Clock drift is up to twice what the lease rule allows. Within the limit, no two processes may consider themselves
//! the leader at the same true time (P4). Beyond it, only the promises about tokens and the register must hold (P3).

mod candidate;
mod ledger;
mod operator;
pub mod planted;

use super::actors::{Marked, Marker};
use super::faults::{Faults, TargetedFault};
use super::ledger::SimTime;
use super::node::Clock;
use super::workload::{Effects, Fill, Record as _, Signal, Workload};
use candidate::Candidate;
use ledger::Ledger;
use operator::Operator;
use quorate_core::machine::{LeaderState, StateMachine};
use quorate_core::next_level::Added;
use quorate_core::types::{LogTime, MonoInstant, Name, NodeId};
use quorate_harness::Rng;
use quorate_leader_election::machine::{
    Answer, Command, Done, ElectionLeaderState, ElectionStateMachine, Event, Phase, Query, Reply,
    Settings,
};

#[derive(Debug, Default)]
pub(crate) struct Elections;

/// A simulated client.
pub(crate) enum Actor {
    /// A process that campaigns in every election.
    Candidate(Candidate),
    /// An operator that orders transfers, changes settings, and reads.
    Operator(Operator),
    /// A client that uses the next machine level.
    Marker(Marker<Elections>),
}

/// Duration of a session in ms, which is the minimum.
const TTL_MS: u64 = 500;

/// Number of processes. Each campaigns in every election.
const CANDIDATES: u64 = 4;

/// Returns the names of the elections.
fn elections() -> [Name; 2] {
    ["planner", "writer"].map(|name| Name::new(name).expect("a valid literal"))
}

fn candidate(number: u64) -> Name {
    Name::new(&format!("app-{number}")).expect("a valid literal")
}

impl Workload for Elections {
    type Machine = ElectionStateMachine;
    type Actor = Actor;
    type Ledger = Ledger;

    const STICKY_CLIENTS: bool = true;
    const REPLAY: &'static str = "--pattern election ";

    fn adjust(faults: &mut Faults, rng: &mut Rng) {
        let index = usize::try_from(rng.below(5)).unwrap_or(0);
        faults.drift_permille = [0, 5, 10, 10, 20].get(index).copied().unwrap_or(0);
        // Some messages are delayed for longer than a Raft election takes.
        if rng.chance(200) {
            faults.delay_ms_max = 400;
        }
        if faults.pause_every_ms == 0 && rng.chance(500) {
            faults.pause_every_ms = 1_200;
        }
        let targeted_faults = [
            None,
            Some(TargetedFault::PauseLeader),
            Some(TargetedFault::DelayRequests),
            Some(TargetedFault::AlternateLeaders),
        ];
        let index = usize::try_from(rng.below(targeted_faults.len() as u64)).unwrap_or(0);
        faults.targeted = targeted_faults.get(index).copied().flatten();
        // In most runs, random faults must not interfere with a targeted one.
        if faults.targeted.is_some() && rng.chance(700) {
            *faults = Faults {
                drift_permille: faults.drift_permille,
                worker_crash_every_ms: faults.worker_crash_every_ms,
                targeted: faults.targeted,
                delay_ms_max: 3,
                ..Faults::NONE
            };
        }
        if faults.targeted == Some(TargetedFault::DelayRequests) {
            faults.sync_ms_max = 60;
            faults.sync_slow_permille = 800;
        }
    }

    fn ledger(faults: &Faults) -> Ledger {
        // Restless clients would interfere with targeted faults, see `adjust`.
        let is_restless = faults.targeted.is_none() || faults.pause_every_ms > 0;
        Ledger::new(faults.drift_permille <= 10, is_restless)
    }

    fn actors(_: u64) -> Vec<Actor> {
        let mut actors: Vec<Actor> = (1..=CANDIDATES)
            .map(|number| Actor::Candidate(Candidate::new(number)))
            .collect();
        actors.push(Actor::Operator(Operator::default()));
        actors
    }

    fn actors_of_upgrades() -> Vec<Actor> {
        vec![Actor::Marker(Marker::default())]
    }

    fn signal(
        actor: &mut Actor,
        signal: Signal<ElectionStateMachine>,
        effects: &mut Effects<'_, Self>,
    ) {
        match actor {
            Actor::Candidate(candidate) => candidate.signal(signal, effects),
            Actor::Operator(operator) => operator.signal(signal, effects),
            Actor::Marker(marker) => marker.signal(signal, effects),
        }
    }

    fn may_crash(actor: &Actor) -> bool {
        matches!(actor, Actor::Candidate(_))
    }

    fn may_pause(actor: &Actor) -> bool {
        matches!(actor, Actor::Candidate(_))
    }

    fn holds(actor: &Actor) -> bool {
        matches!(actor, Actor::Candidate(candidate) if candidate.leads())
    }

    fn crash(actor: &mut Actor, at: SimTime, _: &Clock, ledger: &mut Ledger) {
        if let Actor::Candidate(candidate) = actor {
            candidate.crash(at, ledger);
        }
    }

    fn finish(_: &mut Actor, _: SimTime, _: &Clock, _: &mut Ledger) {}

    fn on_event(ledger: &mut Ledger, node: NodeId, event: &Event) {
        if let Event::Change(change) = event {
            ledger.on_event(node, change);
        }
    }

    fn on_event_gap(ledger: &mut Ledger, node: NodeId) {
        ledger.on_event_gap(node);
    }

    /// Returns whether every election has a leader that is not being replaced.
    fn is_settled(machine: &ElectionStateMachine) -> bool {
        let leader_state = ElectionLeaderState::new(machine, MonoInstant(0));
        elections().into_iter().all(|election| {
            let query = Query::Election { election };
            match machine.query(&leader_state, LogTime(0), 1, query) {
                Ok(Answer::Election(view)) => view
                    .leader
                    .is_some_and(|leader| leader.phase == Phase::Leading),
                _ => false,
            }
        })
    }

    fn check_final_state(
        ledger: &mut Ledger,
        machine: &ElectionStateMachine,
        _: Fill<'_, ElectionStateMachine>,
    ) {
        if !Self::is_settled(machine) {
            ledger.report_violation(
                "P11",
                "an election has no leader although all faults have ended".to_owned(),
            );
        }
        ledger.check_final_state();
    }
}

impl Marked for Elections {
    fn mark(mark: Added) -> Command {
        Command::Mark { mark }
    }

    fn configure(marked: Name, added: Added) -> Command {
        let mut settings = Settings::default();
        settings.added = added;
        Command::Configure {
            election: marked,
            settings: Some(settings),
        }
    }

    fn shared() -> Name {
        let [first, _] = elections();
        first
    }

    fn look(name: Name) -> Query {
        Query::Election { election: name }
    }

    fn previous_mark(reply: &Reply) -> Option<u64> {
        match reply {
            Reply::Done(Done { revision, .. }) => Some(*revision),
            _ => None,
        }
    }

    fn setting(answer: &Answer) -> Option<Added> {
        match answer {
            Answer::Election(view) => Some(view.settings.added),
            _ => None,
        }
    }
}
