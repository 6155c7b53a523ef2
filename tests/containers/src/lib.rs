//! Tests the images from `make images` in real containers on the Docker engine of this host.
//!
//! Each scenario is one row of [`SCENARIOS`]. It removes everything that it created, even if it fails.
#![allow(clippy::print_stderr, reason = "tests")]

mod attacks;
mod cluster;
mod compose;
mod docker;
mod election;
mod faults;
mod image;
mod init;
mod limits;
mod operations;
mod refusals;
mod rolling;

use futures::future::BoxFuture;
use quorate_core::runtime::Pattern;
use std::time::{Duration, Instant};

pub use docker::engine;

/// The time after which a scenario counts as hanging. It is long, because the host may be busy.
const LIMIT: Duration = Duration::from_secs(900);

/// One test.
pub struct Scenario {
    /// Name, for `--only`.
    pub name: &'static str,
    /// Description of what it proves.
    pub proves: &'static str,
    run: fn(Images) -> BoxFuture<'static, anyhow::Result<String>>,
}

impl std::fmt::Debug for Scenario {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Scenario")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

/// The images under test.
#[derive(Clone, Debug)]
pub struct Images {
    /// Tag.
    pub tag: String,
}

impl Images {
    fn work_queue(&self) -> (Pattern, String) {
        self.of(Pattern::WorkQueue)
    }

    fn leader_election(&self) -> (Pattern, String) {
        self.of(Pattern::LeaderElection)
    }

    fn of(&self, pattern: Pattern) -> (Pattern, String) {
        (pattern, format!("quorate/{pattern}:{}", self.tag))
    }
}

macro_rules! scenario {
    ($name:literal, $run:path, $proves:literal) => {
        Scenario {
            name: $name,
            proves: $proves,
            run: |images| Box::pin($run(images)),
        }
    };
}

/// All scenarios, in the order in which they run.
pub static SCENARIOS: &[Scenario] = &[
    scenario!(
        "image",
        image::from_outside,
        "the image runs as user 65532 with a read-only root file system and no capabilities, becomes healthy, and exits with 0 after docker stop; with a wrong setting, it exits with 78"
    ),
    scenario!(
        "process-one",
        init::process_one,
        "as process 1 in the container of an application, the binary reaps orphans, forwards SIGTERM, and returns the exit code of the application"
    ),
    scenario!(
        "faults",
        faults::each_in_turn,
        "under load, each node is killed, paused and disconnected in turn, and no acknowledged job is lost or completed twice"
    ),
    scenario!(
        "election",
        election::one_at_a_time,
        "each node is killed, paused and disconnected in turn; no two candidates lead at the same time, tokens increase, and a candidate is elected again"
    ),
    scenario!(
        "rolling-restart",
        rolling::restart,
        "all nodes are restarted one after the other under load, and no operation fails at the client"
    ),
    scenario!(
        "operations",
        operations::as_documented,
        "under load, the commands in docs/kustomize.md replace a lost volume, grow a cluster to five members, shrink it, and update it with a rollback; then they restore a backup"
    ),
    scenario!(
        "full-disk",
        limits::full_disk,
        "nearly full volumes reject new jobs while reads continue; a full data volume of one node has no effect on clients; full volumes of all nodes stop acknowledgements until there is free space, and no process ends"
    ),
    scenario!(
        "disk-limit",
        limits::disk,
        "volumes that fill with jobs reject new ones with storage_full, while a worker finishes the others; then they accept jobs again"
    ),
    scenario!(
        "memory-limit",
        limits::memory,
        "nodes with little memory reject new jobs before the kernel ends them, and start again with a full state"
    ),
    scenario!(
        "attacks",
        attacks::on_memory,
        "nodes with little memory survive idle connections, unfinished requests and unread responses, and continue to serve others"
    ),
    scenario!(
        "peer-refusals",
        refusals::intruders,
        "a node with a certificate of another authority or cluster, or without one, is rejected, and the cluster continues"
    ),
    scenario!(
        "compose-queue",
        compose::work_queue,
        "the Compose file of the queue starts with one command, and its workers complete all jobs"
    ),
    scenario!(
        "compose-beside",
        compose::beside,
        "an unmodified application processes jobs through the worker agent next to it, also after a crash of either"
    ),
    scenario!(
        "compose-pipeline",
        compose::pipeline,
        "workers that share no directory run a pipeline over S3, and its result is correct"
    ),
    scenario!(
        "compose-election",
        compose::election,
        "the Compose file of leader election starts with one command, and both instances of the application lead in turn, also after a crash of one or of its sidecar"
    ),
    scenario!(
        "compose-nginx",
        compose::nginx,
        "an unmodified nginx has a health check, metrics and a log in JSON through its adapters, after a crash"
    ),
    scenario!(
        "compose-transcode",
        compose::transcode,
        "the transcoding pipeline starts with one command, and the film passes every check after a crash of the client and of its sidecar"
    ),
    scenario!(
        "compose-search",
        compose::search,
        "the search with a root and six leaves behind gates starts with one command, and the client receives a complete response, also after a crash of a gate, a leaf and the root"
    ),
];

/// The result of a scenario.
#[derive(Debug)]
pub struct ScenarioResult {
    /// The measured values, or the reason of the failure.
    pub result: Result<String, String>,
    /// Duration.
    pub took: Duration,
}

impl Scenario {
    /// Runs the scenario to its end or its timeout.
    pub async fn run(&self, images: &Images) -> ScenarioResult {
        let begin = Instant::now();
        // A separate task, so that a failed assertion fails only this scenario and everything it created is removed.
        let task = tokio::spawn((self.run)(images.clone()));
        let abort = task.abort_handle();
        let result = match tokio::time::timeout(LIMIT, task).await {
            Ok(Ok(Ok(found))) => Ok(found),
            Ok(Ok(Err(error))) => Err(format!("{error:#}")),
            Ok(Err(panic)) => Err(panic.to_string()),
            Err(_) => {
                abort.abort();
                Err(format!("not finished after {LIMIT:?}"))
            }
        };
        ScenarioResult {
            result,
            took: begin.elapsed(),
        }
    }
}
