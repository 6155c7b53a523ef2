//! Proves that each Compose file starts with one command, and that its example completes.

use super::Images;
use super::docker::{docker, inspect, log_tail, logs, output};
use anyhow::{Context as _, bail, ensure};
use quorate_core::runtime::healthcheck;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// Maximum time from the first container to the end of an example.
const FINISHED_MAX: Duration = Duration::from_secs(600);

/// One way to start a file.
struct Example {
    /// Name of the Compose project. It differs from the default, so that other projects are not affected.
    project: &'static str,
    /// Files in `deploy/compose`. Later ones change earlier ones.
    files: &'static [&'static str],
    /// The services that exit with 0 when the example is completed.
    finishes: &'static [&'static str],
}

pub(super) async fn work_queue(_: Images) -> anyhow::Result<String> {
    finishes(&Example {
        project: "quorate-e2e-queue",
        files: &["work-queue/docker-compose.yml"],
        finishes: &["producer"],
    })
    .await
}

pub(super) async fn beside(_: Images) -> anyhow::Result<String> {
    finishes(&Example {
        project: "quorate-e2e-beside",
        files: &["work-queue/docker-compose.yml", "work-queue/beside.yml"],
        finishes: &["producer"],
    })
    .await
}

pub(super) async fn pipeline(_: Images) -> anyhow::Result<String> {
    finishes(&Example {
        project: "quorate-e2e-pipeline",
        files: &["work-queue/docker-compose.yml", "pipeline/pipeline.yml"],
        finishes: &["producer"],
    })
    .await
}

pub(super) async fn election(_: Images) -> anyhow::Result<String> {
    finishes(&Example {
        project: "quorate-e2e-elected",
        files: &["election/docker-compose.yml"],
        finishes: &["app-a", "app-b"],
    })
    .await
}

pub(super) async fn transcode(_: Images) -> anyhow::Result<String> {
    finishes(&Example {
        project: "quorate-e2e-transcode",
        files: &["transcode/docker-compose.yml"],
        finishes: &["film"],
    })
    .await
}

pub(super) async fn search(_: Images) -> anyhow::Result<String> {
    finishes(&Example {
        project: "quorate-e2e-search",
        files: &["search/docker-compose.yml"],
        finishes: &["client"],
    })
    .await
}

pub(super) async fn nginx(_: Images) -> anyhow::Result<String> {
    let up = Up::start(&Example {
        project: "quorate-e2e-nginx",
        files: &["nginx/docker-compose.yml"],
        finishes: &[],
    })?;
    let container = up.compose(&["ps", "--quiet", "nginx"])?;
    while inspect(&container, "{{.State.Health.Status}}")? == "starting" {
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    let health = inspect(&container, "{{.State.Health.Status}}")?;
    ensure!(health == "healthy", "{health}:\n{}", log_tail(&container));
    let get = |port, path| -> anyhow::Result<String> {
        let address = up.compose(&["port", "nginx", port])?.parse()?;
        Ok(healthcheck::get(address, path, Duration::from_secs(30))?.1)
    };
    get("8080", "/example")?;
    let metrics = get("7174", "/app/metrics")?;
    ensure!(
        metrics.contains("\nnginx_http_requests_total "),
        "{metrics}"
    );
    up.compose(&["stop"])?;
    let code = inspect(&container, "{{.State.ExitCode}}")?;
    ensure!(code == "0", "nginx exited with {code}");
    let log = logs(&container)?;
    ensure!(log.contains("GET /example"), "{log}");
    for line in log.lines() {
        serde_json::from_str::<serde_json::Value>(line).context(line.to_owned())?;
    }
    Ok(format!("{} lines of JSON", log.lines().count()))
}

/// A started project. Dropping it removes the project with its volumes.
struct Up<'a> {
    example: &'a Example,
    dir: PathBuf,
}

impl<'a> Up<'a> {
    /// Returns when the services that others depend on are healthy.
    fn start(example: &'a Example) -> anyhow::Result<Self> {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/compose");
        let up = Self { example, dir };
        up.down()?;
        up.compose(&["up", "--detach"])
            .inspect_err(|_| tell_logs(&up))?;
        Ok(up)
    }

    fn compose(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let mut command = Command::new("docker-compose");
        command.args(["--project-name", self.example.project]);
        for file in self.example.files {
            command.arg("--file").arg(self.dir.join(file));
        }
        let output = output(command.args(arguments))
            .context("docker-compose cannot be started: apt-get install docker-compose")?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
        }
        bail!(
            "docker-compose {}: {}",
            arguments.join(" "),
            String::from_utf8_lossy(&output.stderr).trim()
        )
    }

    fn down(&self) -> anyhow::Result<()> {
        self.compose(&["down", "--volumes", "--remove-orphans", "--timeout", "10"])
            .map(|_| ())
    }
}

impl Drop for Up<'_> {
    fn drop(&mut self) {
        // The next start removes the remains.
        let _ = self.down();
    }
}

async fn finishes(example: &Example) -> anyhow::Result<String> {
    let begin = Instant::now();
    let up = Up::start(example)?;
    let started = begin.elapsed();
    for service in example.finishes {
        let container = up.compose(&["ps", "--quiet", service])?;
        ensure!(!container.is_empty(), "{service} was not started");
        let end = begin + FINISHED_MAX;
        loop {
            let state = inspect(&container, "{{.State.Status}} {{.State.ExitCode}}")?;
            match state.as_str() {
                "exited 0" => break,
                state if state.starts_with("exited") => {
                    tell_logs(&up);
                    bail!("{service} {state}:\n{}", log_tail(&container))
                }
                _ if Instant::now() > end => {
                    tell_logs(&up);
                    bail!("{service} is still {state}:\n{}", log_tail(&container))
                }
                _ => tokio::time::sleep(Duration::from_millis(200)).await,
            }
        }
    }
    let took = begin.elapsed();
    // The servers must still run after the example is completed.
    let running = docker(&[
        "ps",
        "--quiet",
        "--filter",
        &format!("label=com.docker.compose.project={}", example.project),
    ])?;
    ensure!(
        running.lines().count() >= 3,
        "only {} containers are running",
        running.lines().count()
    );
    Ok(format!(
        "up after {:.1} s, finished after {:.1} s",
        started.as_secs_f64(),
        took.as_secs_f64()
    ))
}

/// Returns the output of all services, for the analysis of a failure.
fn tell_logs(up: &Up<'_>) {
    if let Ok(logs) = up.compose(&["logs", "--no-color", "--tail", "15"]) {
        eprintln!("{logs}");
    }
}
