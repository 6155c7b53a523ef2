//! `quorate bench election --store`: measures elections on a store, and candidates that use client-go in the same way.
//!
//! A time ends when the successor itself reports that it leads. Writes are counted as the versions of the record in the store.

use super::handover::WithSidecar;
use super::{Election, POLL, within};
use crate::nodes::get;
use crate::output::{columns_with_aims, note, row};
use crate::{Latency, Server, Summary, clean_command, temp_dir};
use anyhow::{Context as _, Result, ensure};
use quorate_core::store::LeaseStore;
use quorate_core::types::Name;
use quorate_store_kubernetes::KubernetesStore;
use quorate_store_postgres::PostgresStore;
use serde::Serialize;
use serde_json::{Value, json};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The default duration of the Lease of kube-scheduler.
const CLIENT_GO_TTL: Duration = Duration::from_secs(15);
/// Pause between two reads of the record while writes are counted.
const SAMPLE: Duration = Duration::from_millis(20);
/// Time for a new follower to subscribe to the changes of the record.
const SETTLE: Duration = Duration::from_millis(300);

#[derive(Debug, Serialize)]
pub(super) struct Report {
    quorate: Results,
    client_go: Option<Results>,
}

#[derive(Debug, Serialize)]
struct Results {
    ttl_ms: u128,
    /// From the exit of the leading application until another one leads.
    application_exited: Summary,
    /// From the kill of the process that renews the lease until another one leads.
    leader_killed: Summary,
    /// Writes in one TTL while the leader is the only candidate.
    writes_alone: f64,
    /// The same with two followers.
    writes_with_followers: f64,
}

pub(super) async fn measure(options: &Election, url: &str) -> Result<Report> {
    let store: Box<dyn LeaseStore> = if url.starts_with("postgres") {
        let password = std::env::var_os("QUORATE_STORE_PASSWORD_FILE").map(PathBuf::from);
        Box::new(PostgresStore::open(url, password.as_deref())?)
    } else {
        Box::new(KubernetesStore::open(url)?)
    };
    let dir = temp_dir(options.data_dir.as_deref(), "quorate-bench-")?;
    let dir = dir.path();
    let schedulers = match &options.client_go {
        Some(program) => Some(Contest::of_schedulers(&*store, dir, url, program)?),
        None => None,
    };
    let sidecars = Contest::of_sidecars(&*store, dir, url, options.ttl_ms)?;
    Ok(Report {
        quorate: sidecars.run(options).await?,
        client_go: match schedulers {
            Some(contest) => Some(contest.run(options).await?),
            None => None,
        },
    })
}

/// Starts a candidate with this ID.
type Start<'a> = Box<dyn Fn(&str) -> Result<Process> + 'a>;

/// An election among candidates of one kind.
struct Contest<'a> {
    store: &'a dyn LeaseStore,
    election: Name,
    ttl: Duration,
    start: Start<'a>,
}

impl<'a> Contest<'a> {
    fn of_sidecars(
        store: &'a dyn LeaseStore,
        dir: &'a Path,
        url: &str,
        ttl_ms: u64,
    ) -> Result<Self> {
        const ELECTION: &str = "quorate-bench";
        // Credentials can depend on any variable, but the caller's other settings must not apply.
        let is_kept =
            |name: &str| !name.starts_with("QUORATE_") || name.starts_with("QUORATE_STORE_");
        let inherited = std::env::vars_os().filter(|(name, _)| is_kept(&name.to_string_lossy()));
        let mut variables: Vec<(OsString, OsString)> = inherited.collect();
        variables.push(("QUORATE_STORE".into(), url.into()));
        let ttl = Duration::from_millis(ttl_ms);
        let start = move |id: &str| {
            let pair = WithSidecar::start_with(dir, &variables, ttl, ELECTION, id)?;
            Ok(Process::Sidecar(pair))
        };
        Ok(Self {
            store,
            election: Name::new(ELECTION)?,
            ttl,
            start: Box::new(start),
        })
    }

    fn of_schedulers(
        store: &'a dyn LeaseStore,
        dir: &'a Path,
        url: &str,
        program: &'a Path,
    ) -> Result<Self> {
        const ELECTION: &str = "quorate-bench-client-go";
        let (Some(namespace), Ok(kubeconfig)) = (
            url.strip_prefix("kubernetes://"),
            std::env::var("KUBECONFIG"),
        ) else {
            crate::usage_error(
                "--client-go needs --store kubernetes://NAMESPACE, and one file in KUBECONFIG",
            );
        };
        let config = json!({
            "apiVersion": "kubescheduler.config.k8s.io/v1",
            "kind": "KubeSchedulerConfiguration",
            "clientConnection": { "kubeconfig": kubeconfig },
            "leaderElection": { "resourceNamespace": namespace, "resourceName": ELECTION },
            // No pod asks for a scheduler with this name, so it schedules none.
            "profiles": [{ "schedulerName": ELECTION }],
        });
        let file = dir.join("scheduler.json");
        std::fs::write(&file, config.to_string())?;
        let start = move |id: &str| {
            let mut command = clean_command(program);
            command.args(["--secure-port", "0", "--config"]).arg(&file);
            let log = dir.join(format!("scheduler-{id}.log"));
            Ok(Process::Scheduler(Server::start(id, command, log)?))
        };
        Ok(Self {
            store,
            election: Name::new(ELECTION)?,
            ttl: CLIENT_GO_TTL,
            start: Box::new(start),
        })
    }

    async fn run(&self, options: &Election) -> Result<Results> {
        self.store.get(&self.election).await?;
        note(format!("{}: writes of a leader", self.election));
        let mut leader = self.candidate(Role::Leader).await?;
        let writes_alone = self.writes_per_ttl().await?;
        let followers = [
            self.candidate(Role::Follower).await?,
            self.candidate(Role::Follower).await?,
        ];
        let writes_with_followers = self.writes_per_ttl().await?;
        drop(followers);
        note(format!("{}: leaders exit, and are killed", self.election));
        let exits = self.replace(&mut leader, options.exits, Process::exit);
        let application_exited = exits.await?;
        let deaths = self.replace(&mut leader, options.deaths, Process::kill);
        Ok(Results {
            ttl_ms: self.ttl.as_millis(),
            application_exited,
            leader_killed: deaths.await?,
            writes_alone,
            writes_with_followers,
        })
    }

    /// Starts a candidate, and waits until it has this role.
    async fn candidate(&self, role: Role) -> Result<Process> {
        let mut process = (self.start)(&format!("c{:08x}", rand::random::<u32>()))?;
        process.becomes(role).await?;
        Ok(process)
    }

    /// Returns the rate of writes from one write to the first one that is two TTLs later.
    async fn writes_per_ttl(&self) -> Result<f64> {
        let mut version = None;
        let mut next_write = async || loop {
            let stored = self.store.get(&self.election).await?;
            let seen = stored.context("the record was deleted")?.version;
            if version.replace(seen.clone()).is_some_and(|it| it != seen) {
                return anyhow::Ok(Instant::now());
            }
            sleep(SAMPLE).await;
        };
        let first = within("a renewal", next_write()).await??;
        let (mut writes, mut time) = (0_u32, Duration::ZERO);
        while time < 2 * self.ttl {
            time = within("a renewal", next_write()).await?? - first;
            writes += 1;
        }
        Ok(f64::from(writes) / time.div_duration_f64(self.ttl))
    }

    /// Ends the leader `count` times. Returns the times until its follower leads.
    async fn replace(
        &self,
        leader: &mut Process,
        count: u32,
        end: fn(&mut Process) -> Result<()>,
    ) -> Result<Summary> {
        let mut latency = Latency::default();
        for _ in 0..count {
            let mut follower = self.candidate(Role::Follower).await?;
            // The end falls anywhere between two renewals, and between two polls.
            sleep(SETTLE + (self.ttl / 3).mul_f64(rand::random())).await;
            ensure!(
                leader.role().await == Some(Role::Leader),
                "the leader has lost its lease by itself"
            );
            let ended = Instant::now();
            end(leader)?;
            follower.becomes(Role::Leader).await?;
            latency.record(ended.elapsed());
            *leader = follower;
        }
        Ok(latency.summary())
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Role {
    Follower,
    Leader,
}

/// A candidate.
enum Process {
    Sidecar(WithSidecar),
    Scheduler(Server),
}

impl Process {
    fn server(&mut self) -> &mut Server {
        match self {
            Self::Sidecar(pair) => &mut pair.sidecar,
            Self::Scheduler(server) => server,
        }
    }

    /// Ends the application, so that its lease is released.
    fn exit(&mut self) -> Result<()> {
        match self {
            Self::Sidecar(pair) => Ok(pair.application.kill()?),
            Self::Scheduler(server) => Ok(server.terminate()?),
        }
    }

    fn kill(&mut self) -> Result<()> {
        Ok(self.server().kill()?)
    }

    async fn role(&self) -> Option<Role> {
        match self {
            Self::Sidecar(pair) => {
                let (_, body) = get(pair.api, "/").await.ok()?;
                let answer: Value = serde_json::from_str(&body).ok()?;
                match answer["name"].as_str()? {
                    "" => None,
                    name if name == pair.sidecar.name() => Some(Role::Leader),
                    _ => Some(Role::Follower),
                }
            }
            Self::Scheduler(server) => {
                let log = server.log().to_lowercase();
                let leads = log
                    .contains("successfully acquired lease")
                    .then_some(Role::Leader);
                leads.or(log
                    .contains("attempting to acquire")
                    .then_some(Role::Follower))
            }
        }
    }

    async fn becomes(&mut self, role: Role) -> Result<()> {
        let waited = within("a change of a candidate's role", async {
            while self.role().await != Some(role) {
                self.server().check()?;
                sleep(POLL).await;
            }
            Ok(())
        });
        let waited = waited.await;
        waited.with_context(|| {
            format!(
                "the log of a candidate ends with:\n{}",
                self.server().log_tail()
            )
        })?
    }
}

pub(super) fn table(report: &Report, aims: bool) -> String {
    let mut times = vec![row![
        "MEASURED",
        "COUNT",
        "P50 MS",
        "P99 MS",
        "MAX MS",
        "MAX / TTL",
        "AIM"
    ]];
    let mut writes = vec![row![
        "WRITES PER TTL",
        "TTL MS",
        "LEADER ALONE",
        "WITH 2 FOLLOWERS",
        "AIM"
    ]];
    for (name, results) in [
        ("Quorate", Some(&report.quorate)),
        ("client-go", report.client_go.as_ref()),
    ] {
        let Some(it) = results else { continue };
        let aim = |text| if name == "Quorate" { text } else { "-" };
        for (event, summary, aim) in [
            ("application exits", it.application_exited, aim("100 ms")),
            ("leader killed", it.leader_killed, aim("1.10 TTL")),
        ] {
            let [p50, p99, max] = summary.cells(1);
            let share = format!("{:.2}", summary.max_ms / it.ttl_ms as f64);
            times.push(row![
                format!("{name}: {event}"),
                summary.count,
                p50,
                p99,
                max,
                share,
                aim
            ]);
        }
        let [alone, followed] =
            [it.writes_alone, it.writes_with_followers].map(|it| format!("{it:.1}"));
        writes.push(row![name, it.ttl_ms, alone, followed, aim("3")]);
    }
    [times, writes]
        .map(|rows| columns_with_aims(aims, &rows))
        .join("\n")
}
