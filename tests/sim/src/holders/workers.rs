//! The programs that run jobs. The result of a job is the fencing token of its attempt.

use super::NAME;
use super::host::Host;
use super::ledger::Subject;
use anyhow::{Context as _, ensure};
use async_trait::async_trait;
use axum::Router;
use quorate_core::types::MonoInstant;
use quorate_core::{clock, lock};
use quorate_work_queue::Handler;
use quorate_work_queue::machine::{Completion, Failure, Lease, LeaseId, Settlement};
use quorate_work_queue::{Context, JobId, Queue, Worker};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, sleep};

impl Host {
    /// Returns the duration of an attempt. Some last longer than a lease.
    fn work_time(&self) -> Duration {
        let max = if self.chance(600) {
            Duration::from_millis(200)
        } else {
            self.lease() * 2
        };
        self.up_to(max)
    }

    fn has_completed(&self, job: JobId, token: u64) {
        let mut shared = self.shared();
        let checked = shared.ledger.completed(job, token);
        shared.report(checked);
    }
}

struct Work {
    host: Host,
    /// The jobs whose handlers have returned a completion.
    completing: Mutex<BTreeMap<LeaseId, JobId>>,
}

#[async_trait]
impl Handler for Work {
    async fn handle(&self, lease: Lease, context: Context) -> Settlement {
        let (host, token) = (&self.host, context.fencing_token().0);
        let payload = serde_json::from_slice(&lease.payload);
        host.has_seen(payload.expect("each payload is a number"), lease.job);
        let probe = context.clone();
        let (holder, held) = (host.number(), (Subject::Job(lease.job), token));
        let _believing = host.believe(holder, held, move || probe.is_valid());
        let (end, is_obedient, reports) = (
            Instant::now() + host.work_time(),
            host.chance(700),
            host.chance(300),
        );
        while Instant::now() < end {
            if is_obedient && context.is_cancelled() {
                return Settlement::Release;
            }
            // The handler never asks whether its lease is valid, so the worker must drop it in time.
            drop(host.believe(holder, held, || true));
            if reports {
                context.progress(1.0, 2.0, "steps", "");
            }
            host.pause(200).await;
        }
        if host.chance(100) {
            return Settlement::Fail(Failure::new("planned"));
        }
        lock(&self.completing).insert(lease.id, lease.job);
        Settlement::Complete(Completion {
            result: token.to_string().into(),
            ..Completion::default()
        })
    }

    fn recorded(&self, lease: LeaseId) {
        if let Some(job) = lock(&self.completing).remove(&lease) {
            self.host.has_completed(job, lease.token().0);
        }
    }
}

/// Runs a `Worker`.
pub(super) async fn library(host: Host) -> anyhow::Result<()> {
    let worker = Worker::new(&Queue::from_service(host.queue()), NAME)
        .name(host.name())
        .slots(if host.chance(200) { 1 } else { 4 })
        .drain(host.up_to(host.lease()))
        .grace(host.up_to(host.lease()))
        .shutdown(host.stop.clone());
    let completing = Mutex::default();
    worker
        .run_handler(Arc::new(Work { host, completing }))
        .await?;
    Ok(())
}

/// Runs the worker of docs/plain-http.md with a sidecar.
pub(super) async fn sidecar(host: Host) -> anyhow::Result<()> {
    let worker = HttpWorker {
        sidecar: host.queue_sidecar()?,
        host,
    };
    let mut session = Value::Null;
    while !worker.host.stop.is_cancelled() {
        let request = json!({"worker": worker.host.name(), "session": session, "wait_ms": 1_000});
        match worker
            .post(&format!("queues/{NAME}/leases"), &request)
            .await?
        {
            Ok(leased) => {
                session = leased["session"].clone();
                for lease in leased["leases"].as_array().context("no leases")? {
                    worker.attempt(&session, lease).await?;
                }
            }
            Err(problem) if problem["code"] == "session_expired" => session = Value::Null,
            Err(problem) => ensure!(problem["outcome"] != "rejected", "{problem}"),
        }
    }
    Ok(())
}

struct HttpWorker {
    host: Host,
    sidecar: Router,
}

impl HttpWorker {
    async fn post(&self, path: &str, body: &Value) -> anyhow::Result<Result<Value, Value>> {
        let request = http::Request::post(format!("/v1/{path}"));
        let response = self.host.request(&self.sidecar, request, body).await?;
        if response.is_err() {
            self.host.pause(200).await;
        }
        Ok(response)
    }

    async fn attempt(&self, session: &Value, lease: &Value) -> anyhow::Result<()> {
        let host = &self.host;
        let number = |field: &str| {
            lease[field]
                .as_u64()
                .with_context(|| format!("no {field}: {lease}"))
        };
        let id = lease["lease_id"].as_str().context("no lease")?;
        let job: JobId = lease["job_id"].as_str().context("no job")?.parse()?;
        let (token, length) = (
            number("fencing_token")?,
            Duration::from_millis(number("deadline_ms")?),
        );
        host.has_seen(number("payload")?, job);
        let (holder, end) = (host.number(), Instant::now() + host.work_time());
        let (mut valid_until, mut believing) = (MonoInstant(0), None);
        let (route, body) = loop {
            let (sent, path) = (
                clock::boottime(),
                format!("workers/{}/heartbeat", host.name()),
            );
            match self
                .post(&path, &json!({"session": session, "leases": [id]}))
                .await?
            {
                Ok(renewed) if renewed["live"][0] == id => {
                    valid_until = sent + length.mul_f64(0.99);
                    let is_valid = move || clock::boottime() < valid_until;
                    believing = Some(host.believe(holder, (Subject::Job(job), token), is_valid));
                }
                Err(_) if clock::boottime() < valid_until => continue,
                _ => break ("release", json!({})),
            }
            sleep(
                end.saturating_duration_since(Instant::now())
                    .min(length / 4),
            )
            .await;
            if Instant::now() >= end {
                break ("complete", json!({"result": token}));
            }
        };
        drop(believing);
        loop {
            match self.post(&format!("leases/{id}/{route}"), &body).await? {
                Ok(_) if route == "complete" => {
                    host.shared().count("completions over HTTP");
                    host.has_completed(job, token);
                }
                Err(problem) if problem["outcome"] != "rejected" => continue,
                _ => {}
            }
            return Ok(());
        }
    }
}
