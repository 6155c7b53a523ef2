//! Proves that each Compose file starts with one command, and that its example completes, also after a crash of a container.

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
    let up = Up::start(&Example {
        project: "quorate-e2e-beside",
        files: &["work-queue/docker-compose.yml", "work-queue/beside.yml"],
        finishes: &["producer"],
    })?;
    up.finish_undisturbed().await?;
    for service in ["application", "agent"] {
        up.crash(service).await?;
        up.repeat()?;
        up.finish().await?;
    }
    Ok(up.summary())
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
    let up = Up::start(&Example {
        project: "quorate-e2e-elected",
        files: &["election/docker-compose.yml"],
        finishes: &["app-a", "app-b"],
    })?;
    up.finish_undisturbed().await?;
    for service in ["sidecar-a", "app-a"] {
        // While its sidecar is paused, the application cannot finish before the crash.
        let sidecar = up.container("sidecar-a")?;
        signal(&sidecar, "STOP")?;
        up.repeat()?;
        up.crash(service).await?;
        signal(&sidecar, "CONT")?;
        up.finish().await?;
    }
    Ok(up.summary())
}

pub(super) async fn transcode(_: Images) -> anyhow::Result<String> {
    let up = Up::start(&Example {
        project: "quorate-e2e-transcode",
        files: &["transcode/docker-compose.yml"],
        finishes: &["film"],
    })?;
    up.crash("film").await?;
    up.crash("sidecar").await?;
    up.finish().await?;
    Ok(up.summary())
}

pub(super) async fn search(_: Images) -> anyhow::Result<String> {
    let up = Up::start(&Example {
        project: "quorate-e2e-search",
        files: &["search/docker-compose.yml"],
        finishes: &["client"],
    })?;
    up.finish().await?;
    // Without the other replica, a complete response needs each of the containers that crash.
    up.compose(&["kill", "leaf-0-b"])?;
    for service in ["gate-0-a", "leaf-0-a", "root"] {
        up.crash(service).await?;
    }
    up.repeat()?;
    up.finish().await?;
    Ok(up.summary())
}

pub(super) async fn nginx(_: Images) -> anyhow::Result<String> {
    let up = Up::start(&Example {
        project: "quorate-e2e-nginx",
        files: &["nginx/docker-compose.yml"],
        finishes: &[],
    })?;
    let container = up.container("nginx")?;
    up.crash("nginx").await?;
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
    begin: Instant,
}

impl<'a> Up<'a> {
    /// Returns when the services that others depend on are healthy.
    fn start(example: &'a Example) -> anyhow::Result<Self> {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/compose");
        let up = Self {
            example,
            dir,
            begin: Instant::now(),
        };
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

    /// Returns the name of the container of a service, even if it has exited.
    fn container(&self, service: &str) -> anyhow::Result<String> {
        let project = self.example.project;
        let container = docker(&[
            "ps",
            "--all",
            "--format={{.Names}}",
            &format!("--filter=label=com.docker.compose.project={project}"),
            &format!("--filter=label=com.docker.compose.service={service}"),
        ])?;
        ensure!(!container.is_empty(), "{service} was not started");
        Ok(container)
    }

    /// Kills the process of a service, and returns when Docker has restarted it.
    async fn crash(&self, service: &str) -> anyhow::Result<()> {
        let container = self.container(service)?;
        let started = inspect(&container, "{{.State.StartedAt}}")?;
        signal(&container, "KILL")?;
        while inspect(&container, "{{.State.StartedAt}}")? == started {
            self.wait(&container).await?;
        }
        Ok(())
    }

    /// Starts the services again that have finished.
    fn repeat(&self) -> anyhow::Result<()> {
        for service in self.example.finishes {
            docker(&["start", &self.container(service)?])?;
        }
        Ok(())
    }

    /// Returns when the example is completed, and checks that its servers still run.
    async fn finish(&self) -> anyhow::Result<()> {
        for service in self.example.finishes {
            let container = self.container(service)?;
            while inspect(&container, "{{.State.Status}} {{.State.ExitCode}}")? != "exited 0" {
                self.wait(&container).await?;
            }
        }
        let project = format!("label=com.docker.compose.project={}", self.example.project);
        let running = docker(&["ps", "--quiet", "--filter", &project])?;
        let running = running.lines().count();
        ensure!(running >= 3, "only {running} containers are running");
        Ok(())
    }

    /// Like `finish`, but a restart must not hide a failure.
    async fn finish_undisturbed(&self) -> anyhow::Result<()> {
        self.finish().await?;
        for service in self.example.finishes {
            let container = self.container(service)?;
            let restarts = inspect(&container, "{{.RestartCount}}")?;
            ensure!(
                restarts == "0",
                "{service} has failed:\n{}",
                log_tail(&container)
            );
        }
        Ok(())
    }

    /// Waits for a moment. Fails if the container has failed for good, or if the time of the example is over.
    async fn wait(&self, container: &str) -> anyhow::Result<()> {
        let state = inspect(container, "{{.State.Status}} {{.State.ExitCode}}")?;
        let has_failed = state.starts_with("exited") && state != "exited 0";
        if has_failed || self.begin.elapsed() > FINISHED_MAX {
            tell_logs(self);
            bail!("{container} is {state}:\n{}", log_tail(container));
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
        Ok(())
    }

    fn summary(&self) -> String {
        format!("finished after {:.1} s", self.begin.elapsed().as_secs_f64())
    }
}

impl Drop for Up<'_> {
    fn drop(&mut self) {
        // The next start removes the remains.
        let _ = self.down();
    }
}

async fn finishes(example: &Example) -> anyhow::Result<String> {
    let up = Up::start(example)?;
    up.finish().await?;
    Ok(up.summary())
}

/// Sends a signal to the process of a container. After `docker kill`, Docker would not restart it.
fn signal(container: &str, name: &str) -> anyhow::Result<()> {
    let pid = inspect(container, "{{.State.Pid}}")?;
    ensure!(pid != "0", "{container} is not running");
    let sent = output(Command::new("sh").args(["-c", &format!("kill -s {name} {pid}")]))?;
    ensure!(
        sent.status.success(),
        "this test must reach the processes of the engine: run it on the same host, as root"
    );
    Ok(())
}

/// Returns the output of all services, for the analysis of a failure.
fn tell_logs(up: &Up<'_>) {
    if let Ok(logs) = up.compose(&["logs", "--no-color", "--tail", "15"]) {
        eprintln!("{logs}");
    }
}
