//! Kills, pauses and disconnects the processes of election sidecars and servers, and continuously asks each sidecar
//! whether it leads. No two sidecars may report leadership for overlapping periods.

use super::cluster::{Cluster, get, signal};
use super::link::Link;
use anyhow::{Context as _, bail};
use quorate_core::clock;
use quorate_core::lock;
use quorate_core::types::MonoInstant;
use quorate_harness::Rng;
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// Number of sidecars.
const SIDECARS: usize = 3;
/// The election of all sidecars.
const ELECTION: &str = "chaos";
/// Duration of their sessions.
const TTL_MS: u64 = 1_000;
/// Time between two requests to one sidecar.
const ASK_EVERY: Duration = Duration::from_millis(3);
/// Maximum time until a leader is elected after the last fault.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The faults of a run.
#[derive(Clone, Copy, Debug)]
pub struct ElectionChaos {
    /// Seed for the affected nodes and the times.
    pub seed: u64,
    /// Number of faults.
    pub faults: u32,
}

/// A period for which a sidecar reported leadership, from the response to the end of its validity, by the clock of this
/// host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Belief {
    /// The sidecar.
    pub who: usize,
    /// The token.
    pub token: u64,
    /// Time of the response.
    pub from: MonoInstant,
    /// Time before the request plus the reported validity.
    pub until: MonoInstant,
}

/// The result of a run.
#[derive(Clone, Debug, Default)]
pub struct ElectionReport {
    /// Number of responses that reported leadership.
    pub answers: u64,
    /// Reported leaderships, by their tokens.
    pub leaderships: usize,
    /// Overlapping periods of different sidecars. Must be empty.
    pub overlaps: Vec<(Belief, Belief)>,
}

impl ElectionReport {
    /// Returns whether leadership changed, and no two periods overlap.
    pub fn is_good(&self) -> bool {
        self.overlaps.is_empty() && self.leaderships > 2
    }
}

impl fmt::Display for ElectionReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} responses reported leadership, {} leaderships, {} overlaps",
            self.answers,
            self.leaderships,
            self.overlaps.len()
        )?;
        for (one, other) in &self.overlaps {
            write!(f, "\n  {one:?} and {other:?}")?;
        }
        Ok(())
    }
}

impl ElectionChaos {
    /// Runs the faults, then waits for a leader.
    ///
    /// # Errors
    /// A process does not start, or there is no leader within 30 s after the last fault.
    pub async fn run(&self) -> anyhow::Result<ElectionReport> {
        let mut cluster = Cluster::start("leader-election", 3).await?;
        let mut sidecars = Vec::new();
        for number in 0..SIDECARS {
            sidecars.push(Sidecar::start(&cluster, number).await?);
        }
        let record = Arc::new(Mutex::new(Record::default()));
        let asking: Vec<_> = sidecars
            .iter()
            .map(|sidecar| ask(sidecar.number, sidecar.api, Arc::clone(&record)))
            .map(|asking| AbortOnDrop(tokio::spawn(asking)))
            .collect();
        led_after(&record, clock::boottime()).await?;
        let mut rng = Rng::new(self.seed);
        for fault in 0..self.faults {
            inject_fault(fault, &mut cluster, &mut sidecars, &record, &mut rng).await?;
            tokio::time::sleep(Duration::from_millis(rng.range(200, 900))).await;
        }
        led_after(&record, clock::boottime()).await?;
        drop(asking);
        let record = lock(&record);
        Ok(ElectionReport {
            answers: record.answers,
            leaderships: record.tokens().len(),
            overlaps: overlaps(&record.beliefs),
        })
    }
}

/// A task that is aborted with its handle.
struct AbortOnDrop(tokio::task::JoinHandle<()>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Causes one fault of the leading sidecar or of the Raft leader, and ends it.
async fn inject_fault(
    fault: u32,
    cluster: &mut Cluster,
    sidecars: &mut [Sidecar],
    record: &Mutex<Record>,
    rng: &mut Rng,
) -> anyhow::Result<()> {
    let leader = lock(record).leader();
    let away = Duration::from_millis(rng.range(200, 2_500));
    let coordinator = cluster.leader().await.unwrap_or(1);
    match fault % 7 {
        0 => {
            sidecars[leader].cut(None, true);
            tokio::time::sleep(away).await;
            sidecars[leader].cut(None, false);
        }
        1 => {
            sidecars[leader].pause(true);
            tokio::time::sleep(away).await;
            sidecars[leader].pause(false);
        }
        2 => {
            cluster.cut(coordinator, true);
            tokio::time::sleep(away).await;
            cluster.cut(coordinator, false);
        }
        3 => {
            sidecars[leader].kill();
            tokio::time::sleep(away).await;
            sidecars[leader].spawn(cluster)?;
        }
        4 => {
            cluster.pause(coordinator, true);
            tokio::time::sleep(away).await;
            cluster.pause(coordinator, false);
        }
        5 => {
            // The sidecar reaches only a Raft leader that is disconnected from its peers.
            for other in cluster.ids().into_iter().filter(|id| *id != coordinator) {
                sidecars[leader].cut(Some(other), true);
            }
            cluster.cut(coordinator, true);
            tokio::time::sleep(away).await;
            sidecars[leader].cut(None, false);
            cluster.cut(coordinator, false);
        }
        _ => {
            cluster.kill(coordinator);
            tokio::time::sleep(away).await;
            cluster.start_node(coordinator)?;
        }
    }
    Ok(())
}

/// A sidecar and its links to the servers.
struct Sidecar {
    number: usize,
    api: SocketAddr,
    ops: SocketAddr,
    links: Vec<(u64, Link)>,
    process: Option<Child>,
}

impl Sidecar {
    async fn start(cluster: &Cluster, number: usize) -> anyhow::Result<Self> {
        let mut links = Vec::new();
        for (id, address) in cluster.apis() {
            links.push((id, Link::new(address).await?));
        }
        let mut sidecar = Self {
            number,
            api: super::cluster::free_address()?,
            ops: super::cluster::free_address()?,
            links,
            process: None,
        };
        sidecar.spawn(cluster)?;
        Ok(sidecar)
    }

    /// Starts the process. This test is its application.
    fn spawn(&mut self, cluster: &Cluster) -> anyhow::Result<()> {
        let servers: Vec<String> = self
            .links
            .iter()
            .map(|(_, link)| link.address().to_string())
            .collect();
        let log = cluster.log(&format!("sidecar-{}", self.number))?;
        let child = Command::new(cluster.binary())
            .args(["sidecar", "leader-election"])
            .env("QUORATE_SERVERS", servers.join(","))
            .env("QUORATE_LISTEN", self.api.to_string())
            .env("QUORATE_OPS_LISTEN", self.ops.to_string())
            .env("QUORATE_ELECTION", ELECTION)
            .env("QUORATE_CANDIDATE_ID", format!("app-{}", self.number))
            .env("QUORATE_APP_PID", std::process::id().to_string())
            .env("QUORATE_SESSION_TTL_MS", TTL_MS.to_string())
            .env("QUORATE_LOG_FORMAT", "text")
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .context("cannot start a sidecar")?;
        self.process = Some(child);
        Ok(())
    }

    /// Disconnects the sidecar from one or all servers, or connects it again.
    fn cut(&self, server: Option<u64>, cut: bool) {
        for (id, link) in &self.links {
            if server.is_none_or(|server| server == *id) {
                link.cut(cut);
            }
        }
    }

    fn pause(&self, paused: bool) {
        if let Some(process) = &self.process {
            signal(process, if paused { Signal::STOP } else { Signal::CONT });
        }
    }

    fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

impl Drop for Sidecar {
    fn drop(&mut self) {
        self.kill();
    }
}

/// The responses of the sidecars.
#[derive(Debug, Default)]
struct Record {
    answers: u64,
    beliefs: Vec<Belief>,
}

impl Record {
    fn add(&mut self, belief: Belief) {
        self.answers += 1;
        let last = self
            .beliefs
            .iter_mut()
            .rev()
            .find(|last| last.who == belief.who);
        match last {
            Some(last) if last.token == belief.token && belief.from <= last.until => {
                last.until = last.until.max(belief.until);
            }
            _ => self.beliefs.push(belief),
        }
    }

    /// Returns the sidecar that last reported leadership.
    fn leader(&self) -> usize {
        self.beliefs
            .iter()
            .max_by_key(|belief| belief.until)
            .map_or(0, |belief| belief.who)
    }

    fn tokens(&self) -> BTreeSet<u64> {
        self.beliefs.iter().map(|belief| belief.token).collect()
    }
}

/// Continuously asks a sidecar whether it leads.
async fn ask(who: usize, api: SocketAddr, record: Arc<Mutex<Record>>) {
    loop {
        let sent = clock::boottime();
        if let Ok((200, body)) = get(api, &format!("/v1/elections/{ELECTION}")).await
            && let Ok(answer) = serde_json::from_slice::<serde_json::Value>(&body)
            && answer["self"] == "leader"
            && let (Some(valid_for_ms), Some(token)) = (
                answer["valid_for_ms"].as_u64(),
                answer["fencing_token"].as_u64(),
            )
        {
            let belief = Belief {
                who,
                token,
                from: clock::boottime(),
                until: sent + Duration::from_millis(valid_for_ms),
            };
            if belief.from < belief.until {
                let mut record = lock(&record);
                record.add(belief);
            }
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}

/// Waits until a sidecar reports leadership after this time.
async fn led_after(record: &Mutex<Record>, instant: MonoInstant) -> anyhow::Result<()> {
    let end = Instant::now() + TIMEOUT;
    loop {
        let led = {
            let record = lock(record);
            // A validity is at most as long as a session, so this response came later.
            let latest = instant + Duration::from_millis(TTL_MS);
            record.beliefs.iter().any(|belief| belief.until > latest)
        };
        if led {
            return Ok(());
        }
        if Instant::now() > end {
            bail!("there is no leader within {TIMEOUT:?}");
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

fn overlaps(beliefs: &[Belief]) -> Vec<(Belief, Belief)> {
    let mut found = Vec::new();
    for (number, one) in beliefs.iter().enumerate() {
        for other in beliefs.iter().skip(number + 1) {
            let overlap = one.from < other.until && other.from < one.until;
            if one.who != other.who && overlap {
                found.push((*one, *other));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_leases_are_detected_and_adjacent_ones_are_not() {
        let belief = |who, from, until| Belief {
            who,
            token: 1,
            from: MonoInstant(from),
            until: MonoInstant(until),
        };
        let mut record = Record::default();
        record.add(belief(0, 0, 100));
        record.add(belief(0, 50, 200));
        record.add(belief(1, 200, 300));
        assert_eq!(overlaps(&record.beliefs), []);
        record.add(belief(2, 299, 301));
        assert_eq!(overlaps(&record.beliefs).len(), 1);
    }
}
