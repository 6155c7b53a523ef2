//! Numbered jobs that must come back whole and in order.

use anyhow::{bail, ensure};
use bytes::Bytes;
use quorate_core::types::Name;
use quorate_work_queue::Queue;
use quorate_work_queue::machine::{
    Command, Completion, Lease, LeaseRequest, NewJob, SessionId, Settle, Settlement,
};
use quorate_work_queue::queues::Settings;
use quorate_work_queue::service::RequestContext;
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

/// The payloads in one request, in bytes. Larger ones cause elections on a busy host, if the nodes are not optimized.
const REQUEST_BYTES: u64 = 128 << 10;

/// The time limit for a request, and the duration of a lease. It includes elections on a busy host.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The pause after a request that has found no ready job.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The shortest time for which a queue can keep completed jobs.
const RETENTION_MS: u64 = 10_000;

/// A queue with one producer and one worker. Each part of a payload contains the number of its job.
#[derive(Debug)]
pub struct Backlog {
    queue: Queue,
    name: Name,
    payload_bytes: u64,
}

impl Backlog {
    /// Creates a queue that only the nodes limit. `payload_bytes` is a multiple of 16, and at most 64 KiB.
    ///
    /// # Errors
    /// The cluster does not create it.
    pub async fn create(queue: Queue, name: &str, payload_bytes: u64) -> anyhow::Result<Self> {
        let (queue, mut settings) = (queue.timeout(TIMEOUT), Settings::default());
        settings.max_bytes = 1 << 50;
        settings.lease_ms = TIMEOUT.as_secs() * 1_000;
        settings.retention_ms = RETENTION_MS.into();
        queue.configure(name, settings).await?;
        Ok(Self {
            queue,
            name: Name::new(name)?,
            payload_bytes,
        })
    }

    fn payload(&self, number: u64) -> Bytes {
        let part = format!("{number:15}\n");
        part.repeat(self.payload_bytes as usize / part.len()).into()
    }

    /// Returns the number of jobs that are enqueued together.
    pub fn jobs_per_request(&self) -> u64 {
        REQUEST_BYTES / self.payload_bytes
    }

    /// Enqueues the jobs with these numbers.
    ///
    /// # Errors
    /// The error of the first request that fails.
    pub async fn fill(&self, numbers: Range<u64>) -> Result<(), quorate_core::error::Error> {
        let job = |number: &u64| {
            let mut job = NewJob::default();
            job.payload = self.payload(*number);
            job
        };
        for numbers in Vec::from_iter(numbers).chunks(self.jobs_per_request() as usize) {
            let jobs = numbers.iter().map(job).collect();
            self.queue.add(self.name.as_str(), jobs).await?;
        }
        Ok(())
    }

    /// Leases and completes the jobs with these numbers, which must be all jobs of the queue.
    ///
    /// # Errors
    /// A request fails, or a job is missing, damaged, out of order or unexpected.
    pub async fn drain(&self, mut numbers: Range<u64>) -> anyhow::Result<()> {
        let mut session = None;
        loop {
            let leases = self.complete_next(&mut session).await?;
            if leases.is_empty() {
                ensure!(numbers.is_empty(), "the jobs {numbers:?} are missing");
                return Ok(());
            }
            for lease in &leases {
                let expected = numbers.next();
                ensure!(
                    expected.is_some_and(|number| lease.payload == self.payload(number)),
                    "the next number is {expected:?}, but {}",
                    describe(lease)
                );
            }
        }
    }

    /// Like [`Backlog::drain`], but in any order, and waits for the jobs. A leader delays a job whose repair is slow.
    ///
    /// # Errors
    /// A request fails, or a job is missing, damaged or unexpected.
    pub async fn drain_during_repair(&self, numbers: Range<u64>) -> anyhow::Result<()> {
        let mut missing = BTreeSet::from_iter(numbers);
        let mut session = None;
        let mut last_job = Instant::now();
        while !missing.is_empty() {
            let leases = self.complete_next(&mut session).await?;
            if leases.is_empty() {
                ensure!(
                    last_job.elapsed() < TIMEOUT,
                    "the jobs {missing:?} are missing"
                );
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            for lease in &leases {
                let is_its_number = |number: &u64| lease.payload == self.payload(*number);
                let Some(number) = missing.iter().copied().find(is_its_number) else {
                    bail!("{}", describe(lease));
                };
                missing.remove(&number);
                last_job = Instant::now();
            }
        }
        // No other job may be left.
        self.drain(0..0).await
    }

    /// Leases the next jobs, completes them, and returns their leases. The first call opens the session.
    async fn complete_next(&self, session: &mut Option<SessionId>) -> anyhow::Result<Vec<Lease>> {
        let caller = RequestContext {
            timeout: TIMEOUT,
            ..RequestContext::default()
        };
        let service = self.queue.service();
        let request = Command::lease(LeaseRequest {
            queue: self.name.clone(),
            worker: "worker".into(),
            session: *session,
            max: self.jobs_per_request() as u32,
            lease_ms: None,
            heartbeat: 0,
            provides: Default::default(),
            temporary_ms: None,
        });
        let (opened, leases) = service.execute(&caller, request).await?.leased()?;
        *session = Some(opened);
        if leases.is_empty() {
            return Ok(leases);
        }
        let settle = leases.iter().map(|lease| Settle {
            lease: lease.id,
            session: None,
            settlement: Settlement::Complete(Completion::default()),
        });
        let settle = settle.collect();
        let reply = service.execute(&caller, Command::Settle { settle, then: None });
        let (outcomes, _) = reply.await?.settled()?;
        outcomes.into_iter().collect::<Result<(), _>>()?;
        Ok(leases)
    }
}

/// Describes a lease whose payload is not expected.
fn describe(lease: &Lease) -> String {
    let start = lease.payload.slice(..lease.payload.len().min(16));
    format!(
        "job {} has an unexpected payload, which begins with {start:?}",
        lease.job
    )
}
