//! Measures changes of leadership: transfers, applications with sidecars that exit, and killed processes.

use super::{POLL, TIMEOUT, within};
use crate::nodes::quorate;
use crate::{Latency, Server, Summary, clean_command, free_ports, temp_dir};
use anyhow::{Context as _, Result};
use futures::StreamExt as _;
use quorate_core::error::Error;
use quorate_core::types::FencingToken;
use quorate_leader_election::Election;
use quorate_leader_election::machine::Leadership;
use quorate_leader_election::service::{Observation, Observed};
use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

/// Duration of the leases of applications with sidecars. It is long, so that no measured time is an expiry.
const SIDECAR_TTL: Duration = Duration::from_secs(30);
/// A transfer takes some milliseconds. If no leader is elected within this time, it was cancelled.
const CANCELLED_AFTER: Duration = Duration::from_secs(2);
/// The candidates of each election.
const CANDIDATES: [&str; 2] = ["a", "b"];

/// Transfers leadership between two candidates. Returns the times until the next leader has a valid lease.
pub(super) async fn transfers(servers: &str, count: u32) -> Result<Summary> {
    const ELECTION: &str = "bench-transfer";
    let mut latency = Latency::default();
    if count == 0 {
        return Ok(latency.summary());
    }
    let (elected, mut leaders) = mpsc::unbounded_channel();
    let mut candidates = Vec::new();
    for id in CANDIDATES {
        let candidate = Election::connect(servers)?
            .ttl(Duration::from_secs(30))
            .candidate(id)?;
        let elected = elected.clone();
        candidates.push(AbortOnDropHandle::new(tokio::spawn(async move {
            loop {
                let Ok(guard) = candidate.campaign(ELECTION).await else {
                    continue;
                };
                if elected.send((id, Instant::now())).is_err() {
                    return;
                }
                let _ = guard.run(|_| std::future::pending::<()>()).await;
            }
        })));
    }
    let operator = Election::connect(servers)?;
    let ended = "all candidates have ended";
    let (mut leader, _) = within("a first leader", leaders.recv())
        .await?
        .context(ended)?;
    for _ in 0..count {
        let next = if leader == "a" { "b" } else { "a" };
        let (requested, elected) = within("a transfer", async {
            loop {
                let requested = Instant::now();
                // The previous leader leaves and campaigns again. Until then the transfer is rejected, and if it leaves
                // during the transfer, the transfer is cancelled.
                let wait = match operator.transfer(ELECTION, next, TIMEOUT).await {
                    Ok(_) => CANCELLED_AFTER,
                    Err(_) => POLL,
                };
                // A request with an unknown outcome may have been executed, too.
                if let Ok(elected) = tokio::time::timeout(wait, leaders.recv()).await {
                    return (requested, elected);
                }
            }
        })
        .await?;
        let (new, at) = elected.context(ended)?;
        if new == next {
            latency.record(at.saturating_duration_since(requested));
        }
        leader = new;
    }
    Ok(latency.summary())
}

/// Kills leading processes whose leases have this duration. Returns the times until another leader is elected.
pub(super) async fn deaths(servers: &str, options: &super::Election, ttl: &str) -> Result<Summary> {
    let election = &format!("bench-death-{ttl}");
    let program = quorate()?;
    let dir = temp_dir(options.data_dir.as_deref(), "quorate-bench-")?;
    let start = |id: &str| {
        let mut command = clean_command(&program);
        command
            .args(["election", "exec", election, "--candidate", id])
            .args(["--ttl", ttl, "--kill-grace", "50ms", "--", "sleep", "3600"])
            .env("QUORATE_SERVERS", servers);
        Ok(Server::start(id, command, dir.path().join(id))?)
    };
    kill_leaders(servers, election, options.deaths, start, Server::kill).await
}

/// Kills leading applications, whose sidecars then resign for them. Returns the times until another leader is elected.
pub(super) async fn exits(servers: &str, options: &super::Election) -> Result<Summary> {
    const ELECTION: &str = "bench-exit";
    let dir = temp_dir(options.data_dir.as_deref(), "quorate-bench-")?;
    let start = |id: &str| WithSidecar::start(dir.path(), servers, ELECTION, id);
    let kill = |pair: &mut WithSidecar| pair.application.kill();
    kill_leaders(servers, ELECTION, options.exits, start, kill).await
}

/// Starts two candidates, and kills and replaces the leader `count` times.
async fn kill_leaders<T>(
    servers: &str,
    election: &str,
    count: u32,
    start: impl Fn(&str) -> Result<T>,
    kill: impl Fn(&mut T) -> std::io::Result<()>,
) -> Result<Summary> {
    let mut latency = Latency::default();
    if count == 0 {
        return Ok(latency.summary());
    }
    let mut candidates = [start(CANDIDATES[0])?, start(CANDIDATES[1])?];
    let observer = Election::connect(servers)?;
    for _ in 0..count {
        let leader = leader_with_follower(&observer, election).await?;
        let mut observation = observer.observe(election).await?;
        let index = usize::from(leader.candidate.as_str() == CANDIDATES[1]);
        // Without this pause, each kill would directly follow an election or a renewal.
        tokio::time::sleep(Duration::from_millis(300)).await;
        let killed = Instant::now();
        kill(&mut candidates[index])?;
        next_leader(&mut observation, leader.token).await?;
        latency.record(killed.elapsed());
        candidates[index] = start(CANDIDATES[index])?;
    }
    Ok(latency.summary())
}

/// Waits until one of two candidates leads.
async fn leader_with_follower(observer: &Election, election: &str) -> Result<Leadership> {
    within("the election of one of two candidates", async {
        loop {
            if let Ok(view) = observer.get(election).await
                && view.candidates.len() == 2
                && let Some(leader) = view.leader
            {
                return (*leader).clone();
            }
            tokio::time::sleep(POLL).await;
        }
    })
    .await
}

/// Waits for a leader with a higher fencing token.
async fn next_leader(observation: &mut Observation, token: FencingToken) -> Result<()> {
    within("the next election", async {
        while let Some(observed) = observation.next().await {
            if let Observed::Change(change) = observed?
                && let Some(leader) = &change.leader
                && leader.token > token
            {
                break;
            }
        }
        Ok::<_, Error>(())
    })
    .await??;
    Ok(())
}

/// An idle application, and the sidecar that watches it.
pub(super) struct WithSidecar {
    pub(super) application: Child,
    pub(super) sidecar: Server,
    /// The address of the sidecar's API.
    pub(super) api: SocketAddr,
}

impl WithSidecar {
    pub(super) fn start(dir: &Path, servers: &str, election: &str, id: &str) -> Result<Self> {
        let variables = [("QUORATE_SERVERS".into(), servers.into())];
        Self::start_with(dir, &variables, SIDECAR_TTL, election, id)
    }

    /// Does the same with the variables that name a cluster or a store.
    pub(super) fn start_with(
        dir: &Path,
        variables: &[(OsString, OsString)],
        ttl: Duration,
        election: &str,
        id: &str,
    ) -> Result<Self> {
        let application = Command::new("sleep")
            .arg("3600")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .context("cannot start an application")?;
        let ports = free_ports(2)?;
        let local = |port: u16| format!("127.0.0.1:{port}");
        // The image of the pattern contains the smaller program.
        let thin = quorate()?.with_file_name("quorate-leader-election");
        let (program, args) = match thin.is_file() {
            true => (thin, &["sidecar"][..]),
            false => (quorate()?, &["sidecar", "leader-election"][..]),
        };
        let mut command = clean_command(&program);
        command
            .args(args)
            .envs(variables.iter().cloned())
            .env("QUORATE_LISTEN", local(ports[0]))
            .env("QUORATE_OPS_LISTEN", local(ports[1]))
            .env("QUORATE_ELECTION", election)
            .env("QUORATE_CANDIDATE_ID", id)
            .env("QUORATE_APP_PID", application.id().to_string())
            .env("QUORATE_SESSION_TTL_MS", ttl.as_millis().to_string())
            .env("RUST_LOG", "warn");
        let log = dir.join(format!("sidecar-{id}.log"));
        Ok(Self {
            application,
            sidecar: Server::start(id, command, log)?,
            api: (Ipv4Addr::LOCALHOST, ports[0]).into(),
        })
    }
}

impl Drop for WithSidecar {
    fn drop(&mut self) {
        // The measurement may have killed it already.
        let _ = self.application.kill();
        let _ = self.application.wait();
    }
}
