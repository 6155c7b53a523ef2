//! The programs that enqueue and cancel jobs, and the one that checks all jobs at the end. A payload is a unique number.

use super::NAME;
use super::host::Host;
use anyhow::{Context as _, ensure};
use axum::Router;
use futures::future::try_join_all;
use quorate_core::error::{Code, Error, Kind};
use quorate_core::runtime::ProcessRole;
use quorate_work_queue::api::Api;
use quorate_work_queue::jobs::Receipt;
use quorate_work_queue::{JobId, Queue};
use serde_json::json;
use tokio::task::JoinSet;

/// The longest time between two enqueues of a producer, in milliseconds.
const INTERVAL_MAX_MS: u64 = 1_500;

impl Host {
    /// Starts the sidecar of the work queue.
    pub(super) fn queue_sidecar(&self) -> Result<Router, Error> {
        Api::new(self.queue(), ProcessRole::Sidecar, "", self.stop.clone()).router()
    }

    pub(super) fn has_seen(&self, payload: u64, job: JobId) {
        let mut shared = self.shared();
        let checked = shared.ledger.job(payload, job);
        shared.report(checked);
    }
}

/// Enqueues with `Producer`, and cancels some jobs.
pub(super) async fn library(host: Host) -> anyhow::Result<()> {
    let queue = Queue::from_service(host.queue());
    let producer = queue.producer(NAME)?;
    let mut receipts = JoinSet::new();
    while !host.stop.is_cancelled() {
        let payload = host.number();
        let receipt = producer.send(&payload).await?;
        receipts.spawn(follow(host.clone(), queue.clone(), payload, receipt));
        if host.chance(700) {
            host.pause(INTERVAL_MAX_MS).await;
        }
    }
    receipts.join_all().await.into_iter().collect()
}

/// Waits for the receipt of a job, and may cancel it.
async fn follow(host: Host, queue: Queue, payload: u64, receipt: Receipt) -> anyhow::Result<()> {
    let job = match receipt.await {
        Ok(enqueued) => enqueued.id,
        Err(error) if error.outcome == Kind::Rejected => return Err(error.into()),
        Err(_) => return Ok(()),
    };
    host.has_seen(payload, job);
    host.pause(INTERVAL_MAX_MS).await;
    if host.shared().happens(150, "cancellations") {
        host.shared().ledger.cancelled.insert(job);
        // The job may have ended already.
        let _ = queue.cancel(job).await;
    }
    Ok(())
}

/// Enqueues through a sidecar, and repeats each request with its key until it succeeds.
pub(super) async fn sidecar(host: Host) -> anyhow::Result<()> {
    let sidecar = host.queue_sidecar()?;
    while !host.stop.is_cancelled() {
        let payload = host.number();
        let enqueued = loop {
            let request = http::Request::post(format!("/v1/queues/{NAME}/jobs"))
                .header("idempotency-key", payload);
            match host
                .request(&sidecar, request, &json!({"payload": payload}))
                .await?
            {
                Ok(enqueued) => break enqueued,
                Err(problem) => ensure!(problem["outcome"] != "rejected", "{problem}"),
            }
            host.pause(200).await;
        };
        host.has_seen(
            payload,
            enqueued["jobs"][0]["id"]
                .as_str()
                .context("no ID")?
                .parse()?,
        );
        host.pause(INTERVAL_MAX_MS).await;
    }
    Ok(())
}

/// Waits until all jobs have ended, and compares them with what the applications have seen.
pub(super) async fn audit(host: Host) -> anyhow::Result<()> {
    let queue = Queue::from_service(host.queue());
    loop {
        host.pause(500).await;
        let known = host.shared().ledger.jobs.clone();
        let read = async {
            let counts = queue.inspect(NAME).await?.counts;
            if counts.ready + counts.delayed + counts.leased > 0 {
                return Ok(None);
            }
            try_join_all(known.values().map(|job| queue.get(*job)))
                .await
                .map(Some)
        };
        match read.await {
            Ok(Some(jobs)) => {
                let mut shared = host.shared();
                let checked = jobs.iter().try_for_each(|job| shared.ledger.audit(job));
                shared.report(checked);
                shared.ledger.is_audited = known == shared.ledger.jobs;
            }
            Err(error) if error.code == Code::NotFound => host.shared().violate("P5", error.detail),
            Ok(None) | Err(_) => {}
        }
    }
}
