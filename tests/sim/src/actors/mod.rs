//! The simulated clients of the queue: producers that retry with a key, workers with leases and heartbeats, a client
//! that builds batches, a planner with schedules and dependencies, a tenant of queues with limits, an administrator
//! who repairs and cancels batches, a client that runs a pipeline, and a reader that looks for stale responses.
//!
//! Each is a small state machine that receives a signal and returns [`Effects`]. It sees only its own clock. The faults
//! of the run can crash it or lose its responses.

pub(crate) mod admin;
mod batcher;
mod janitor;
mod marker;
pub(crate) mod pipeliner;
pub(crate) mod planner;
mod producer;
mod reader;
pub(crate) mod tenant;
mod worker;

pub(crate) use admin::Admin;
pub(crate) use batcher::Batcher;
pub(crate) use janitor::Janitor;
pub(crate) use marker::{Marked, Marker};
pub(crate) use pipeliner::Pipeliner;
pub(crate) use planner::Planner;
pub(crate) use producer::Producer;
pub(crate) use reader::Reader;
pub(crate) use tenant::Tenant;
pub(crate) use worker::Worker;

use crate::ledger::{Ledger, SimTime};
use crate::node::Clock;
use crate::queue::Queue;
use crate::workload::{self, Record as _, Workload};
use quorate_core::error::{Code, Error};
use quorate_core::lease::{ClientLease, LeaseParams};
use quorate_core::machine::OpKey;
use quorate_core::types::{MonoInstant, Name};
use quorate_work_queue::machine::{
    Answer, BatchId, Command, Lease, LeaseId, LeaseRequest, NewJob, OnDead, Query,
    QueueStateMachine, Renewal, Renewed, Reply, SessionId, Settings, Settle, Settlement, State,
};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A request of an actor.
pub(crate) type Call = crate::workload::Call<QueueStateMachine>;
/// The response to a [`Call`].
pub(crate) type CallResult = crate::workload::CallResult<QueueStateMachine>;
/// An input of an actor.
pub(crate) type Signal = crate::workload::Signal<QueueStateMachine>;
/// The requests and timers of an actor.
pub(crate) type Effects<'a> = crate::workload::Effects<'a, Queue>;

/// Time in ms after which an actor repeats a call without a response.
const CALL_MS: u64 = 700;

/// Duration of a lease in ms.
const LEASE_MS: u64 = 600;

/// Returns the name of the queue for single jobs.
pub(crate) fn queue() -> Name {
    Name::new("work").expect("a valid literal")
}

/// Returns the name of the queue for batches. It stores finished jobs only for [`BATCH_RETENTION_MS`].
pub(crate) fn batch_queue() -> Name {
    Name::new("batches").expect("a valid literal")
}

/// Retention in the queue for batches, in ms.
const BATCH_RETENTION_MS: u64 = 400;

/// The payload of a job that always fails, and the maximum number of its attempts.
const POISON: &[u8] = b"poison";
const POISON_ATTEMPTS: u32 = 2;

/// A simulated client.
pub(crate) enum Actor {
    Producer(Producer),
    Worker(Worker),
    Batcher(Batcher),
    Reader(Reader),
    Marker(Marker<Queue>),
    Janitor(Janitor),
    Planner(Box<Planner>),
    Tenant(Tenant),
    Admin(Box<Admin>),
    Pipeliner(Pipeliner),
}

impl Actor {
    /// Handles a signal.
    pub(crate) fn signal(&mut self, signal: Signal, effects: &mut Effects<'_>) {
        match self {
            Self::Producer(producer) => producer.signal(signal, effects),
            Self::Worker(worker) => worker.signal(signal, effects),
            Self::Batcher(batcher) => batcher.signal(signal, effects),
            Self::Reader(reader) => reader.signal(signal, effects),
            Self::Marker(marker) => marker.signal(signal, effects),
            Self::Janitor(janitor) => janitor.signal(&signal, effects),
            Self::Planner(planner) => planner.signal(signal, effects),
            Self::Tenant(tenant) => tenant.signal(signal, effects),
            Self::Admin(admin) => admin.signal(signal, effects),
            Self::Pipeliner(pipeliner) => pipeliner.signal(signal, effects),
        }
    }
}

/// A request that is repeated until its outcome is known. All repetitions have the same key, so they are one operation.
#[derive(Debug)]
pub(super) struct RetriedCall<P: Workload = Queue> {
    pub(super) call: workload::Call<P::Machine>,
    /// The number of the call.
    pub(super) number: u64,
    /// The time of the next repetition. Earlier timers are ignored, because each would start another series of repetitions.
    due: Cell<SimTime>,
}

impl<P: Workload> RetriedCall<P> {
    pub(super) fn start(
        call: workload::Call<P::Machine>,
        number: u64,
        effects: &mut workload::Effects<'_, P>,
    ) -> Self {
        let insisting = Self {
            call,
            number,
            due: Cell::new(0),
        };
        insisting.send(effects);
        insisting
    }

    pub(super) fn send(&self, effects: &mut workload::Effects<'_, P>) {
        if effects.at >= self.due.get() {
            effects.calls.push((self.number, self.call.clone()));
            self.repeat_after(CALL_MS, effects);
        }
    }

    fn repeat_after(&self, ms: u64, effects: &mut workload::Effects<'_, P>) {
        self.due.set(effects.at + ms * 1_000_000);
        effects.timers.push((ms, self.number));
    }

    /// Returns whether the outcome is known. If not, schedules a repetition.
    pub(super) fn settled(
        &self,
        result: &workload::CallResult<P::Machine>,
        effects: &mut workload::Effects<'_, P>,
    ) -> bool {
        let again = matches!(
            result,
            workload::CallResult::Executed(Err(Error {
                code: Code::NoQuorum | Code::OutcomeUnknown | Code::OverQuota,
                ..
            }))
        );
        if again {
            self.repeat_after(20 + effects.rng.below(60), effects);
        }
        !again
    }
}

pub(super) fn key(actor: u64, number: u64) -> OpKey {
    OpKey::Idempotency {
        key: (u128::from(actor) << 64) | u128::from(number),
        body: u128::from(number),
    }
}

/// Returns whether a job in this state is finished.
pub(crate) fn is_final(state: State) -> bool {
    matches!(state, State::Completed | State::Dead | State::Cancelled)
}
