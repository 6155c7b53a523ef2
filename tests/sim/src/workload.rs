//! Defines what each pattern adds to the simulation: its state machine, its simulated clients ("actors"), and the
//! ledger that checks what they saw.
//!
//! An actor is a small state machine that receives a [`Signal`] and returns [`Effects`]. It sees only its own clock.
//! The faults of the run can crash it or lose its responses.

use super::faults::Faults;
use super::ledger::{SimTime, Violation};
use super::node::Clock;
use quorate_core::error::Error;
use quorate_core::machine::{InboxRow, Op, OpKey, Origin, StateMachine};
use quorate_core::replica::{Request, Response};
use quorate_core::types::{MonoInstant, NodeId, Principal};
use quorate_harness::Rng;
use std::collections::BTreeMap;
use std::fmt::Debug;

/// The simulation of a pattern.
pub(crate) trait Workload: Sized + Debug {
    /// The replicated state machine.
    type Machine: StateMachine + Debug;
    /// A simulated client.
    type Actor;
    /// The record of what the actors saw.
    type Ledger: Record;

    /// Arguments of `simulate`, besides the seed, that replay a run.
    const REPLAY: &'static str;

    /// Whether half of the actors use the same node while it considers itself the leader, like clients that keep their
    /// connection. They may be on the minority side of a partition.
    const STICKY_CLIENTS: bool = false;

    /// Whether the disks are small, and one of them damages files of each kind.
    const HAS_BAD_DISKS: bool = false;

    /// Returns the memory of the nodes, if it is small enough to fill up.
    fn small_memory(_seed: u64) -> Option<SmallMemory> {
        None
    }

    /// Describes what a seed determines besides the faults.
    fn describe(_seed: u64) -> Option<String> {
        None
    }

    /// Changes the mixture of faults to those that matter for this pattern.
    fn adjust(_faults: &mut Faults, _rng: &mut Rng) {}

    /// Creates the record of a run with these faults.
    fn ledger(_faults: &Faults) -> Self::Ledger {
        Self::Ledger::default()
    }

    /// Returns the actors at the start.
    fn actors(seed: u64) -> Vec<Self::Actor>;

    /// Returns additional actors for runs with an upgrade of the nodes.
    fn actors_of_upgrades() -> Vec<Self::Actor> {
        Vec::new()
    }

    /// Returns additional actors for the recording of the corpus.
    fn actors_of_the_corpus() -> Vec<Self::Actor> {
        Vec::new()
    }

    /// Passes a signal to an actor.
    fn signal(
        actor: &mut Self::Actor,
        signal: Signal<Self::Machine>,
        effects: &mut Effects<'_, Self>,
    );

    /// Returns whether this actor crashes sometimes.
    fn may_crash(actor: &Self::Actor) -> bool;

    /// Returns whether this actor is paused sometimes. Its timers and responses are then late.
    fn may_pause(_actor: &Self::Actor) -> bool {
        false
    }

    /// Returns whether this actor considers itself a lease holder, and is therefore a useful target of a fault.
    fn holds(_actor: &Self::Actor) -> bool {
        false
    }

    /// Crashes an actor.
    fn crash(actor: &mut Self::Actor, at: SimTime, clock: &Clock, ledger: &mut Self::Ledger);

    /// Handles the end of the run.
    fn finish(actor: &mut Self::Actor, at: SimTime, clock: &Clock, ledger: &mut Self::Ledger);

    /// Records a call that has reached a node.
    fn on_call(_ledger: &mut Self::Ledger, _call: &Call<Self::Machine>) {}

    /// Checks a response that leaves a node.
    fn on_result(_ledger: &mut Self::Ledger, _result: &CallResult<Self::Machine>) {}

    /// Handles an event of an entry that a node applied.
    fn on_event(
        _ledger: &mut Self::Ledger,
        _node: NodeId,
        _event: &<Self::Machine as StateMachine>::Event,
    ) {
    }

    /// Records that a node restarted or installed a snapshot, and may have missed events.
    fn on_event_gap(_ledger: &mut Self::Ledger, _node: NodeId) {}

    /// Returns the row with this ID that an application inserts, in a run with a database.
    fn row(_id: u64) -> Option<InboxRow> {
        None
    }

    /// Records a row that is committed.
    fn on_row(_ledger: &mut Self::Ledger, _row: &InboxRow) {}

    /// Compares the committed rows with the final state. Those that are still in the inbox come with their reasons.
    fn check_rows(
        _ledger: &mut Self::Ledger,
        _rows: &[(InboxRow, Option<String>)],
        _machine: &Self::Machine,
        _fill: Fill<'_, Self::Machine>,
    ) {
    }

    /// Returns whether every started operation is complete in this state.
    fn is_settled(machine: &Self::Machine) -> bool;

    /// Compares the record with the final state.
    fn check_final_state(
        ledger: &mut Self::Ledger,
        machine: &Self::Machine,
        fill: Fill<'_, Self::Machine>,
    );
}

/// The nodes of a run that fills their memory.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SmallMemory {
    /// The memory of each node.
    pub(crate) node_bytes: u64,
    /// An earlier machine level at which the cluster begins, and the time in milliseconds at which it is upgraded.
    pub(crate) upgrade: Option<(u16, u64)>,
}

/// Replaces the placeholders in an answer with their values.
pub(crate) type Fill<'a, M> = &'a dyn Fn(&mut <M as StateMachine>::Answer);

/// The record of what the actors of a run saw.
pub(crate) trait Record: Default {
    /// Records a broken promise.
    fn report_violation(&mut self, promise: &'static str, what: String);

    /// Ignores all other promises from now on.
    fn check_only(&mut self, _promises: &'static [&'static str]) {}

    /// Returns the broken promises.
    fn violations(&self) -> Vec<Violation>;

    /// Returns numbers that show the activity of the run. The last one counts the most important operation.
    fn summary(&self) -> Vec<(&'static str, u64)>;
}

/// A request of an actor. It gets one response, or none if the request or its response is lost.
#[allow(clippy::large_enum_variant, reason = "a call lives for one event")]
#[derive(Debug)]
pub(crate) enum Call<M: StateMachine> {
    /// A command, with an optional idempotency key. It may wait for up to `wait_ms` milliseconds, for example for a
    /// job.
    Execute {
        command: M::Command,
        key: Option<OpKey>,
        wait_ms: u64,
    },
    /// A query.
    Query(M::Query),
    /// A query that waits for a change for up to this number of milliseconds.
    Wait(M::Query, u64),
    /// A heartbeat.
    Renew(M::Renewal),
}

impl<M: StateMachine> Clone for Call<M> {
    fn clone(&self) -> Self {
        match self {
            Self::Execute {
                command,
                key,
                wait_ms,
            } => Self::Execute {
                command: command.clone(),
                key: key.clone(),
                wait_ms: *wait_ms,
            },
            Self::Query(query) => Self::Query(query.clone()),
            Self::Wait(query, wait_ms) => Self::Wait(query.clone(), *wait_ms),
            Self::Renew(renewal) => Self::Renew(renewal.clone()),
        }
    }
}

/// The response to a [`Call`].
#[derive(Debug)]
pub(crate) enum CallResult<M: StateMachine> {
    /// To a command. The flag is whether the response is a stored one.
    Executed(Result<(M::Reply, bool), Error>),
    /// To a query.
    Answered(Result<M::Answer, Error>),
    /// To a heartbeat.
    Renewed(Result<M::Renewed, Error>),
}

/// The kind of a [`Call`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    Execute,
    Query,
    Renew,
}

impl<M: StateMachine> Call<M> {
    /// Returns the request to a node, its kind, and the time for which it may wait, in milliseconds.
    pub(crate) fn into_request(self) -> (Request<M>, Kind, u64) {
        match self {
            Self::Execute {
                command,
                key,
                wait_ms,
            } => {
                let principal = Principal::anonymous();
                let origin = Origin::Client { principal, key };
                let op = Op { origin, command };
                (Request::Execute(op), Kind::Execute, wait_ms)
            }
            Self::Query(query) => (Request::Query(query), Kind::Query, 0),
            Self::Wait(query, wait_ms) => (Request::Query(query), Kind::Query, wait_ms),
            Self::Renew(renewal) => (Request::Renew(renewal), Kind::Renew, 0),
        }
    }
}

impl<M: StateMachine> CallResult<M> {
    /// Converts the response of a node to a call of this kind.
    pub(crate) fn new(kind: Kind, result: Result<Response<M>, Error>) -> Self {
        match (kind, result) {
            (Kind::Execute, Ok(Response::Executed(reply, replayed))) => {
                Self::Executed(Ok((reply, replayed)))
            }
            (Kind::Query, Ok(Response::Answered(answer))) => Self::Answered(Ok(answer)),
            (Kind::Renew, Ok(Response::Renewed(renewed))) => Self::Renewed(Ok(renewed)),
            (Kind::Execute, Err(error)) => Self::Executed(Err(error)),
            (Kind::Query, Err(error)) => Self::Answered(Err(error)),
            (Kind::Renew, Err(error)) => Self::Renewed(Err(error)),
            (_, Ok(_)) => unreachable!("the response belongs to another kind of request"),
        }
    }
}

/// An input of an actor.
#[derive(Debug)]
pub(crate) enum Signal<M: StateMachine> {
    /// The actor starts, or starts again after a crash.
    Start,
    /// The timer with this number is due.
    Timer(u64),
    /// The response to the call with this number.
    Answer(u64, CallResult<M>),
}

/// The state of the simulation that an actor sees, and the requests and timers that it adds.
pub(crate) struct Effects<'a, P: Workload> {
    /// True time, only for the ledger.
    pub(crate) at: SimTime,
    /// The reading of the actor's clock.
    pub(crate) mono: MonoInstant,
    /// The actor's clock.
    pub(crate) clock: Clock,
    pub(crate) rng: &'a mut Rng,
    pub(crate) ledger: &'a mut P::Ledger,
    /// The numbers of events of the run by kind.
    pub(crate) counts: &'a mut BTreeMap<&'static str, u64>,
    /// Whether the run is about to end, so that the actor must not start new work.
    pub(crate) winding_down: bool,
    /// Calls to send, with their numbers.
    pub(crate) calls: Vec<(u64, Call<P::Machine>)>,
    /// Timers to set: the delay in milliseconds, and the number.
    pub(crate) timers: Vec<(u64, u64)>,
}
