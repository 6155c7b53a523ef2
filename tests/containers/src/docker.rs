//! Calls the Docker engine of this host through its command line, which is more stable than an API client.

use anyhow::{Context as _, bail};
use std::net::IpAddr;
use std::path::Path;
use std::process::{Command, Output};

/// Label of everything that a run creates. Its value is the name of the run.
const LABEL: &str = "dev.quorate.e2e";

/// Address ranges for networks.
const SUBNETS_MAX: u8 = 64;

/// A network of a run.
#[derive(Clone, Debug)]
pub(super) struct Network {
    pub(super) name: String,
    third: u8,
}

impl Network {
    /// Returns an address of the network. Addresses from 10 on are free.
    pub(super) fn address(&self, host: u8) -> IpAddr {
        IpAddr::from([10, 213, self.third, host])
    }
}

/// Returns the version of the engine.
///
/// # Errors
/// No engine is running. The error contains the output of `docker`.
pub fn engine() -> Result<String, String> {
    let asked = Command::new("docker")
        .args(["version", "--format", "{{.Server.Version}}"])
        .output();
    match asked {
        Err(error) => Err(format!("docker cannot be started: {error}")),
        Ok(output) if output.status.success() => {
            Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
        }
        Ok(output) => Err(String::from_utf8_lossy(&output.stderr).trim().to_owned()),
    }
}

/// Runs `docker` and returns its output.
///
/// # Errors
/// The command failed. The error contains its output.
pub(super) fn docker(arguments: &[&str]) -> anyhow::Result<String> {
    let output = run(arguments)?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }
    bail!(
        "docker {}: {}",
        arguments.join(" "),
        String::from_utf8_lossy(&output.stderr).trim()
    )
}

/// Runs `docker` and returns its result, even if it failed.
///
/// # Errors
/// `docker` cannot be started.
pub(super) fn run(arguments: &[&str]) -> anyhow::Result<Output> {
    output(Command::new("docker").args(arguments)).context("docker cannot be started")
}

/// Runs a command to its end. Other tasks of this thread, such as the connection of the load, continue on another
/// thread.
///
/// # Errors
/// The command cannot be started.
pub(super) fn output(command: &mut Command) -> std::io::Result<Output> {
    tokio::task::block_in_place(|| command.output())
}

/// The containers, networks and volumes of one run. Dropping it removes all of them, also after a failure.
#[derive(Debug)]
pub(super) struct Run {
    name: String,
}

impl Run {
    /// Creates a run with this name, which must be unique on the engine. Removes the remains of an earlier run with
    /// this name.
    pub(super) fn new(name: impl Into<String>) -> Self {
        let run = Self { name: name.into() };
        run.clean();
        run
    }

    /// Returns a name for an object of this run.
    pub(super) fn named(&self, what: &str) -> String {
        format!("{}-{what}", self.name)
    }

    /// Returns the label for `docker run`.
    pub(super) fn label(&self) -> String {
        format!("{LABEL}={}", self.name)
    }

    /// Creates a separate network without access to other networks. Its containers can have fixed addresses.
    ///
    /// # Errors
    /// No address range is free. See also [`docker`].
    pub(super) fn network(&self, what: &str) -> anyhow::Result<Network> {
        let name = self.named(what);
        let label = self.label();
        let mut refusal = None;
        // Other networks of this host may use a range. The engine then rejects it.
        for third in 0..SUBNETS_MAX {
            let subnet = format!("10.213.{third}.0/24");
            match docker(&[
                "network",
                "create",
                "--internal",
                "--subnet",
                &subnet,
                "--label",
                &label,
                &name,
            ]) {
                Ok(_) => return Ok(Network { name, third }),
                Err(error) => refusal = Some(error),
            }
        }
        Err(refusal.unwrap_or_else(|| anyhow::anyhow!("there is no address range")))
    }

    /// Creates a volume. With `bytes`, it is in memory, has this size, and belongs to the user of the images.
    ///
    /// # Errors
    /// See [`docker`].
    pub(super) fn volume(&self, what: &str, bytes: Option<u64>) -> anyhow::Result<String> {
        let name = self.named(what);
        let label = self.label();
        let options = bytes.map(|bytes| format!("o=size={bytes},uid=65532,gid=65532,mode=0700"));
        let mut arguments = vec!["volume", "create", "--label", &label];
        if let Some(options) = &options {
            arguments.extend([
                "--opt",
                "type=tmpfs",
                "--opt",
                "device=tmpfs",
                "--opt",
                options,
            ]);
        }
        arguments.push(&name);
        docker(&arguments)?;
        Ok(name)
    }

    fn clean(&self) {
        let filter = format!("label={}", self.label());
        for (list, remove) in [
            (
                ["ps", "--all", "--quiet", "--filter"].as_slice(),
                ["rm", "--force", "--volumes"].as_slice(),
            ),
            (
                &["network", "ls", "--quiet", "--filter"],
                &["network", "rm"],
            ),
            (
                &["volume", "ls", "--quiet", "--filter"],
                &["volume", "rm", "--force"],
            ),
        ] {
            let listed = docker(&[list, &[&filter]].concat()).unwrap_or_default();
            let found: Vec<&str> = listed.lines().collect();
            if !found.is_empty() {
                // If this fails, the next run removes it.
                let _ = run(&[remove, &found].concat());
            }
        }
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        self.clean();
    }
}

/// Returns one field of `docker inspect`.
///
/// # Errors
/// See [`docker`].
pub(super) fn inspect(what: &str, format: &str) -> anyhow::Result<String> {
    docker(&["inspect", "--format", format, what])
}

/// Returns the end of the output of a container.
pub(super) fn log_tail(container: &str) -> String {
    match run(&["logs", "--tail", "20", container]) {
        Ok(output) => format!(
            "{}{}",
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        ),
        Err(error) => error.to_string(),
    }
}

/// Returns the output of a container.
///
/// # Errors
/// See [`docker`].
pub(super) fn logs(container: &str) -> anyhow::Result<String> {
    let output = run(&["logs", container])?;
    Ok(format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    ))
}

/// Returns `HOST:CONTAINER:ro`, for `--volume`.
pub(super) fn mounted(host: &Path, inside: &str) -> String {
    format!("{}:{inside}:ro", host.display())
}
