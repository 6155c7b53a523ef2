//! Kills a worker with a running job and the leader while the film is transcoded, and starts both again.

use super::cluster::Cluster;
use super::pulse::Pulse;
use crate::job::history;
use crate::job::start::Film;
use crate::job::watch::FilmProgress;
use crate::say::Teller;
use anyhow::{Context as _, bail};
use quorate_work_queue::JobId;
use quorate_work_queue::jobs::{AttemptOutcome, State};
use std::time::{Duration, Instant};

/// The share of completed jobs at which the worker is killed.
const WORKER_AT: f64 = 0.30;
/// The share at which the leader is killed.
const LEADER_AT: f64 = 0.45;
/// Both must be killed before this share.
const UNTIL: f64 = 0.70;
/// Films with fewer jobs are too short for these shares. Then the work must only have started.
const FEW_JOBS: u64 = 6;
/// The time until a killed process is started again.
const AWAY: Duration = Duration::from_secs(1);
/// How often to try to kill a worker before its job is completed.
const TRIES: usize = 10;
/// Number of acknowledged operations after which the service counts as available.
const BACK_AFTER: u64 = 10;
/// Maximum time without service.
const SERVICE_PATIENCE: Duration = Duration::from_secs(30);
/// Between two checks.
const INTERVAL: Duration = Duration::from_millis(20);

/// The crashes and their effects.
#[derive(Clone, Debug)]
pub struct Crashes {
    /// The job whose worker was killed.
    pub robbed: JobId,
    /// Longest time without an acknowledged operation after the leader was killed.
    pub outage: Duration,
    /// The shares at which worker and leader were killed.
    pub shares: [f64; 2],
}

impl Crashes {
    /// Whether both crashes happened within the intended range.
    pub fn in_window(&self) -> bool {
        self.shares
            .iter()
            .all(|share| (WORKER_AT..=UNTIL).contains(share))
    }
}

/// Causes the crashes, and returns when all processes run again.
pub async fn make(
    film: &Film,
    cluster: &mut Cluster,
    pulse: &Pulse,
    teller: &Teller,
) -> anyhow::Result<Crashes> {
    let at_worker = film.wait_for(WORKER_AT).await?;
    let (index, robbed) = kill_worker(film, cluster, teller).await?;
    tokio::time::sleep(AWAY).await;
    let worker = &mut cluster.workers[index];
    worker.restart()?;
    let back = format!(
        "{} is running again as process {}",
        worker.name(),
        worker.id()
    );
    teller.fact(back);
    let at_leader = film.wait_for(LEADER_AT).await?;
    let outage = kill_leader(cluster, pulse, at_leader, teller).await?;
    Ok(Crashes {
        robbed,
        outage,
        shares: [at_worker.share(), at_leader.share()],
    })
}

impl Film {
    async fn wait_for(&self, share: f64) -> anyhow::Result<FilmProgress> {
        loop {
            let progress = self.progress().await?;
            let begun = (1..FEW_JOBS).contains(&progress.jobs) && progress.running > 0;
            if progress.share() >= share || begun {
                return Ok(progress);
            }
            if progress.is_completed {
                bail!("the film was finished before a process could be killed; use a longer one");
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

/// Kills the worker with the newest job, because that job is the least likely to complete first.
async fn kill_worker(
    film: &Film,
    cluster: &mut Cluster,
    teller: &Teller,
) -> anyhow::Result<(usize, JobId)> {
    for _ in 0..TRIES {
        let leased = film.jobs(Some(State::Leased)).await?;
        let newest = leased
            .iter()
            .filter_map(|job| Some((job, job.attempts.last()?)))
            .max_by_key(|(_, attempt)| attempt.started);
        let Some((job, attempt)) = newest else {
            tokio::time::sleep(INTERVAL).await;
            continue;
        };
        let index = cluster
            .workers
            .iter()
            .position(|worker| worker.name() == &*attempt.worker)
            .with_context(|| format!("{} does not belong to this demo", attempt.worker))?;
        let worker = &mut cluster.workers[index];
        let pid = worker.id();
        worker.kill().await?;
        let after = film.queue.get(job.id).await?;
        if history::outcomes(&after, AttemptOutcome::Completed) > 0 {
            // The job completed just before the crash, so this crash does not count.
            worker.restart()?;
            continue;
        }
        teller.fact(format_args!(
            "kill -9 {pid}: {} while it had {} (attempt {}, {})",
            worker.name(),
            history::name(job),
            attempt.number,
            job.id
        ));
        return Ok((index, job.id));
    }
    bail!("no worker could be killed before its job was completed; use a slower --preset")
}

async fn kill_leader(
    cluster: &mut Cluster,
    pulse: &Pulse,
    at: FilmProgress,
    teller: &Teller,
) -> anyhow::Result<Duration> {
    let role = cluster.leader_role();
    let leader = cluster.leader().await?;
    pulse.mark();
    let pid = leader.process.id();
    leader.process.kill().await?;
    let before = pulse.longest_gap().1;
    teller.fact(format_args!(
        "kill -9 {pid}: {}, {role}, with {} of {} jobs done",
        leader.process.name(),
        at.done,
        at.jobs
    ));
    let killed = Instant::now();
    let outage = loop {
        let (gap, answered) = pulse.longest_gap();
        if answered >= before + BACK_AFTER && killed.elapsed() > AWAY {
            break gap;
        }
        if killed.elapsed() > SERVICE_PATIENCE {
            bail!("the queue did not respond for {SERVICE_PATIENCE:?} after its leader was killed");
        }
        tokio::time::sleep(INTERVAL).await;
    };
    teller.fact(format_args!(
        "the service was unavailable for {} ms (longest time without an acknowledged operation)",
        outage.as_millis()
    ));
    leader.process.restart()?;
    leader.wait_ready().await?;
    teller.fact(format_args!(
        "{} is running again as process {} and has caught up",
        leader.process.name(),
        leader.process.id()
    ));
    Ok(outage)
}
