//! The state that all processes share, and the handle with which a program uses it.

use super::faults::Faults;
use super::ledger::{Belief, Ledger, Subject};
use super::network::Network;
use crate::{Rng, Violation};
use axum::Router;
use axum::body::Body;
use http_body_util::BodyExt as _;
use quorate_core::store::Stored;
use quorate_core::{hash, lock};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt as _;

pub(super) struct Shared {
    /// The true time at the end of the current step, in milliseconds.
    pub(super) now: u64,
    pub(super) rng: Rng,
    pub(super) faults: Faults,
    /// Whether the faults have ended.
    pub(super) is_calm: bool,
    pub(super) leader_changes_at: Option<u64>,
    pub(super) network: Network,
    /// The record of the election, if this seed uses a store.
    pub(super) stored: Option<Stored>,
    pub(super) ledger: Ledger,
    pub(super) counts: BTreeMap<&'static str, u64>,
    pub(super) trace: u64,
    last_number: u64,
}

impl Shared {
    pub(super) fn new(rng: Rng, faults: Faults, stored: Option<Stored>) -> Self {
        Self {
            now: 0,
            rng,
            faults,
            is_calm: false,
            leader_changes_at: None,
            network: Network::default(),
            stored,
            ledger: Ledger::default(),
            counts: BTreeMap::new(),
            trace: 0,
            last_number: 0,
        }
    }

    pub(super) fn count(&mut self, fault: &'static str) {
        *self.counts.entry(fault).or_default() += 1;
    }

    /// Returns a number that is unique in this run.
    pub(super) fn number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    pub(super) fn record(&mut self, event: [u64; 2]) {
        self.trace = event
            .into_iter()
            .fold(hash::fold(self.trace, self.now), hash::fold);
    }

    pub(super) fn violate(&mut self, promise: &'static str, what: String) {
        self.report(Err(Violation { promise, what }));
    }

    /// Keeps the first violation, with its time.
    pub(super) fn report(&mut self, checked: Result<(), Violation>) {
        if let Err(mut violation) = checked {
            violation.what += &format!(", at {} ms", self.now);
            self.ledger.violation.get_or_insert(violation);
        }
    }

    /// Checks the leases that a process considers valid. The thread must read the clock of that process.
    pub(super) fn check_beliefs(&mut self, process: usize) {
        let checked = self.ledger.check_beliefs(process, self.is_calm);
        self.report(checked);
    }
}

/// The environment of a program, from one start to its end.
#[derive(Clone)]
pub(super) struct Host {
    pub(super) process: usize,
    /// Cancelled when the program is asked to stop.
    pub(super) stop: CancellationToken,
    shared: Arc<Mutex<Shared>>,
}

/// The ledger checks a belief until this value is dropped.
pub(super) struct Believing(Host, u64);

impl Drop for Believing {
    fn drop(&mut self) {
        let _dropped_without_the_lock = self.0.shared().ledger.beliefs.remove(&self.1);
    }
}

impl Host {
    pub(super) fn new(process: usize, shared: &Arc<Mutex<Shared>>) -> Self {
        Self {
            process,
            stop: CancellationToken::new(),
            shared: Arc::clone(shared),
        }
    }

    pub(super) fn shared(&self) -> MutexGuard<'_, Shared> {
        lock(&self.shared)
    }

    /// Returns the name of the worker or of the candidate.
    pub(super) fn name(&self) -> String {
        format!("p{}", self.process)
    }

    /// Returns the duration of the leases of this run.
    pub(super) fn lease(&self) -> Duration {
        Duration::from_millis(self.shared().faults.lease_ms)
    }

    pub(super) fn number(&self) -> u64 {
        self.shared().number()
    }

    pub(super) fn chance(&self, permille: u64) -> bool {
        self.shared().rng.chance(permille)
    }

    /// Returns a random duration of up to `max`.
    pub(super) fn up_to(&self, max: Duration) -> Duration {
        max.mul_f64(self.shared().rng.below(1_001) as f64 / 1_000.0)
    }

    /// Sleeps for a random time, from a millisecond to `max_ms`.
    pub(super) async fn pause(&self, max_ms: u64) {
        let ms = self.shared().rng.range(1, max_ms);
        tokio::time::sleep(Duration::from_millis(ms)).await;
    }

    /// Records that `holder` acts on a lease whenever `is_valid` returns true.
    pub(super) fn believe(
        &self,
        holder: u64,
        (subject, token): (Subject, u64),
        is_valid: impl Fn() -> bool + Send + 'static,
    ) -> Believing {
        let belief = Belief {
            process: self.process,
            holder,
            subject,
            token,
            is_valid: Box::new(is_valid),
        };
        let mut shared = self.shared();
        let number = shared.number();
        shared.record([holder, token]);
        shared.ledger.beliefs.insert(number, belief);
        shared.check_beliefs(self.process);
        Believing(self.clone(), number)
    }

    /// Sends a request to the sidecar of this process. Returns the body of the response, which is a problem after a failure.
    pub(super) async fn request(
        &self,
        sidecar: &Router,
        request: http::request::Builder,
        body: &Value,
    ) -> anyhow::Result<Result<Value, Value>> {
        let request = request.header("content-type", "application/json");
        let request = request.body(Body::from(body.to_string()))?;
        self.pause(5).await;
        let (head, body) = sidecar.clone().oneshot(request).await?.into_parts();
        let body = serde_json::from_slice(&body.collect().await?.to_bytes())?;
        self.pause(5).await;
        Ok(if head.status.is_success() {
            Ok(body)
        } else {
            Err(body)
        })
    }
}
