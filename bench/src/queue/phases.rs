//! The phases of a run: they enqueue jobs, and lease and complete them.

use super::gaps::Gaps;
use super::ledger::Ledger;
use super::refusals::Refusals;
use super::transport::{Failed, Lane, Transport};
use crate::{Latency, Phase, timer};
use anyhow::{Result, bail};
use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Time limit for a phase with a fixed number of jobs.
const PHASE_TIMEOUT: Duration = Duration::from_secs(600);
/// Pause between two checks for the end of a phase.
const POLL: Duration = Duration::from_millis(1);

/// The tasks of a worker on each lane.
pub(super) type Workers = JoinSet<Result<Latency, Failed>>;

/// The clients and the ledger of a run.
#[derive(Clone)]
pub(super) struct Load {
    pub(super) transport: Arc<dyn Transport>,
    pub(super) ledger: Arc<Ledger>,
    pub(super) connections: u32,
    /// Jobs in flight on each connection.
    pub(super) inflight: u32,
    /// Gaps between the acknowledgements of [`Load::enqueue`] and [`Load::work`].
    pub(super) gaps: Arc<Gaps>,
    /// Without it, a refused job ends the run.
    pub(super) refusals: Option<Arc<Refusals>>,
}

/// The condition that ends an enqueue phase.
#[derive(Clone, Debug)]
pub(super) enum Until {
    /// This number of jobs was enqueued.
    Jobs(u64),
    /// This time has passed.
    Time(Duration),
    /// This number of jobs was enqueued at this rate per second.
    Paced(u64, u32),
    /// The token was cancelled. The second value limits the jobs per second.
    Cancelled(CancellationToken, Option<u32>),
}

impl Load {
    fn lanes(&self) -> impl Iterator<Item = Lane> + use<> {
        let (connections, inflight) = (self.connections, self.inflight);
        (0..connections)
            .flat_map(move |connection| (0..inflight).map(move |slot| Lane { connection, slot }))
    }

    /// Enqueues jobs with a single one in flight.
    pub(super) async fn singles(&self, count: u64) -> Result<Phase> {
        let single = Self {
            connections: 1,
            inflight: 1,
            ..self.clone()
        };
        single.enqueue(Until::Jobs(count)).await
    }

    /// Enqueues jobs from every lane.
    pub(super) async fn enqueue(&self, until: Until) -> Result<Phase> {
        let start = Instant::now();
        self.gaps.resume(start);
        let pace = Arc::new(Pace::new(until, start));
        let before = self.ledger.acknowledged_count();
        let mut tasks = JoinSet::new();
        for lane in self.lanes() {
            tasks.spawn(produce(self.clone(), lane, Arc::clone(&pace)));
        }
        let latency = merged(&mut tasks).await?;
        let jobs = self.ledger.acknowledged_count() - before;
        let seconds = start.elapsed().as_secs_f64();
        Ok(Phase::new(jobs, start, seconds, &latency))
    }

    /// Starts a worker on every lane. The workers run until `stop` is cancelled.
    pub(super) fn start_workers(&self, stop: &CancellationToken) -> Workers {
        let mut tasks = JoinSet::new();
        for lane in self.lanes() {
            let (load, stop) = (self.clone(), stop.clone());
            tasks.spawn(async move { load.transport.work(lane, &load.ledger, &stop).await });
        }
        tasks
    }

    /// Leases and completes all jobs, and measures the first `jobs` of them.
    pub(super) async fn drain(&self, jobs: u64) -> Result<Phase> {
        self.work(jobs, Ledger::settled).await
    }

    /// Enqueues jobs, then completes them, and checks that none was lost or completed twice. Returns both phases.
    pub(super) async fn fill_and_drain(&self, until: Until) -> Result<(Phase, Phase)> {
        let enqueue = self.enqueue(until).await?;
        let cycle = self.drain(enqueue.jobs).await?;
        super::check_accounting(self.ledger.accounting())?;
        Ok((enqueue, cycle))
    }

    /// Leases and completes `jobs` jobs, and continues without measuring the rate until `done` is true.
    pub(super) async fn work(&self, jobs: u64, done: impl Fn(&Ledger) -> bool) -> Result<Phase> {
        let stop = CancellationToken::new();
        let mut workers = self.start_workers(&stop);
        let start = Instant::now();
        self.gaps.resume(start);
        let seen = Cell::new(self.ledger.completed_count());
        let target = seen.get() + jobs;
        let has_reached_target = move |ledger: &Ledger| {
            let completed = ledger.completed_count();
            if seen.replace(completed) < completed {
                self.gaps.acknowledged(Instant::now());
            }
            completed >= target
        };
        self.wait(&mut workers, has_reached_target).await?;
        let seconds = start.elapsed().as_secs_f64();
        self.wait(&mut workers, done).await?;
        stop.cancel();
        let latency = merged(&mut workers).await?;
        Ok(Phase::new(jobs, start, seconds, &latency))
    }

    /// Waits until the ledger satisfies a condition. Fails if a worker fails or the time limit is reached.
    pub(super) async fn wait(
        &self,
        workers: &mut Workers,
        done: impl Fn(&Ledger) -> bool,
    ) -> Result<()> {
        let deadline = Instant::now() + PHASE_TIMEOUT;
        while !done(&self.ledger) {
            if let Some(ended) = workers.try_join_next() {
                ended??;
            }
            if Instant::now() > deadline {
                bail!(
                    "only {} of {} acknowledged jobs are completed after {PHASE_TIMEOUT:?}",
                    self.ledger.completed_count(),
                    self.ledger.acknowledged_count()
                );
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }
}

/// Waits for the end of all tasks and merges their latencies.
pub(super) async fn merged(tasks: &mut Workers) -> Result<Latency> {
    let mut all = Latency::default();
    while let Some(ended) = tasks.join_next().await {
        all.merge(&ended??);
    }
    Ok(all)
}

async fn produce(load: Load, lane: Lane, pace: Arc<Pace>) -> Result<Latency, Failed> {
    let mut latency = Latency::default();
    while let Some(sent) = pace.next().await {
        let Some(number) = load.ledger.draw() else {
            break;
        };
        if pace.per_second.is_some() {
            load.ledger.due(number, sent);
        }
        match load.transport.enqueue(lane, number).await {
            Ok(()) => {
                let now = Instant::now();
                latency.record(now.duration_since(sent));
                load.gaps.acknowledged(now);
                load.ledger.acknowledged(number);
            }
            Err(Failed::Unknown(_) | Failed::LeaseLost(_)) => load.ledger.unknown(number),
            Err(Failed::Refused(reason)) => {
                let accepted = load.ledger.acknowledged_count();
                let Some(refusals) = &load.refusals else {
                    return Err(Failed::Refused(format!("after {accepted} jobs: {reason}")));
                };
                refusals.record(accepted, reason);
                load.ledger.refused(number);
            }
            Err(rejected @ Failed::Rejected(_)) => return Err(rejected),
        }
    }
    Ok(latency)
}

/// Limits the rate and the number of jobs of a phase. All producers share one value.
struct Pace {
    start: Instant,
    started: AtomicU64,
    jobs: u64,
    end: Option<Instant>,
    stop: CancellationToken,
    per_second: Option<u32>,
}

impl Pace {
    fn new(until: Until, start: Instant) -> Self {
        let mut pace = Self {
            start,
            started: AtomicU64::new(0),
            jobs: u64::MAX,
            end: None,
            stop: CancellationToken::new(),
            per_second: None,
        };
        match until {
            Until::Jobs(jobs) => pace.jobs = jobs,
            Until::Time(time) => pace.end = Some(start + time),
            Until::Paced(jobs, per_second) => {
                pace.jobs = jobs;
                pace.per_second = Some(per_second);
            }
            Until::Cancelled(stop, per_second) => {
                pace.stop = stop;
                pace.per_second = per_second;
            }
        }
        pace
    }

    /// Waits until the next job is due. Returns the instant from which its latency counts, or `None` at the end of the
    /// phase.
    ///
    /// At a fixed rate, this is when the job should be sent, even if all lanes were busy then. Otherwise, a pause of
    /// the queue would delay the very requests that could measure it (coordinated omission).
    async fn next(&self) -> Option<Instant> {
        let job = self.started.fetch_add(1, Ordering::Relaxed);
        let mut due = Instant::now();
        if job >= self.jobs || self.end.is_some_and(|end| due >= end) {
            return None;
        }
        if let Some(per_second) = self.per_second {
            // After an outage, producers catch up only as fast as their requests are acknowledged.
            let nanos = job.saturating_mul(1_000_000_000 / u64::from(per_second.max(1)));
            due = self.start + Duration::from_nanos(nanos);
            if let Some(time) = due.checked_duration_since(Instant::now()) {
                self.stop.run_until_cancelled(timer::sleep(time)).await;
            }
        }
        (!self.stop.is_cancelled()).then_some(due)
    }
}
