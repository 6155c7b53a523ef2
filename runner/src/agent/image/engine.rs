//! The command line of Docker or Podman.

use super::{Image, pinned_digest};
use crate::agent::setup::find;
use quorate_core::error::Error;
use quorate_core::output::Destination;
use quorate_core::text::hex;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The time limit of a call that needs no network.
pub(super) const CALL_MAX: Duration = Duration::from_secs(120);
/// The time limit of a pull. An image can have tens of gigabytes.
pub(super) const PULL_MAX: Duration = Duration::from_secs(6 * 3600);
/// The part of an engine's message that an error shows.
const MESSAGE_CHARS_MAX: usize = 600;

/// The command line that an engine understands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Docker,
    Podman,
    /// Podman before version 4, which cannot remove the variables that it adds.
    OldPodman,
}

/// An engine that has responded.
#[derive(Debug)]
pub(super) struct Engine {
    pub(super) program: PathBuf,
    pub(super) kind: Kind,
    /// Whether root in a container is the user of this process.
    pub(super) is_rootless: bool,
    /// The user and the group of a rootless Podman that has further IDs for its containers.
    pub(super) kept_ids: Option<(u64, u64)>,
    /// The size of its host, which can be a virtual machine.
    pub(super) millicpus: u64,
    pub(super) memory_bytes: u64,
    /// The indexes of the devices that the attempts of this worker use.
    pub(super) gpus: Mutex<BTreeSet<u32>>,
    /// The images and limits with which a container has started.
    pub(super) probed: Mutex<BTreeSet<(String, Vec<String>)>>,
}

impl Engine {
    pub(super) async fn find(program: Option<&OsStr>) -> Result<Self, Error> {
        let defaults = ["docker", "podman"].map(OsStr::new);
        let mut problems = Vec::new();
        for name in program.map_or(defaults.to_vec(), |it| vec![it]) {
            match Self::open(name).await {
                Ok(engine) => return Ok(engine),
                Err(problem) => problems.push(format!("{}: {problem}", name.to_string_lossy())),
            }
        }
        Err(Error::invalid(format!(
            "no container engine can run the image; install and start Docker or Podman, or name one with --engine ({})",
            problems.join("; ")
        )))
    }

    async fn open(name: &OsStr) -> Result<Self, String> {
        let program = find(name).map_err(|_| "not found")?;
        let info = call(&program, &["info", "--format={{json .}}"], CALL_MAX).await?;
        let info: Value = serde_json::from_str(&info).unwrap_or_default();
        // With a format, some versions of Docker succeed without a daemon.
        if let Some(error) = info["ServerErrors"][0].as_str() {
            return Err(error.to_owned());
        }
        // Podman can have the name `docker`.
        let host = &info["host"];
        let number = |docker, podman| info.get(docker).or(host.get(podman))?.as_u64();
        let size = number("NCPU", "cpus").zip(number("MemTotal", "memTotal"));
        let (cpus, memory_bytes) = size.ok_or("it is neither Docker nor Podman")?;
        let mut options = info["SecurityOptions"].as_array().into_iter().flatten();
        // Docker Desktop for Linux shows the files of the user as those of root. In WSL, it has another kernel.
        let is_desktop = cfg!(target_os = "linux")
            && info["KernelVersion"]
                .as_str()
                .is_some_and(|it| it.contains("linuxkit"));
        Ok(Self {
            program,
            kind: kind(&info),
            kept_ids: kept_ids(host),
            is_rootless: is_desktop
                || host["security"]["rootless"] == true
                || options.any(|it| it == "name=rootless"),
            millicpus: cpus.saturating_mul(1_000),
            memory_bytes,
            gpus: Mutex::default(),
            probed: Mutex::default(),
        })
    }

    pub(super) fn is_podman(&self) -> bool {
        self.kind != Kind::Docker
    }

    /// Returns the output of a call, or the reason for its failure.
    pub(super) async fn call(&self, args: &[&str]) -> Result<String, String> {
        call(&self.program, args, CALL_MAX).await
    }

    /// Returns an image that the engine has.
    pub(super) async fn inspect(&self, name: &str) -> Option<Image> {
        let found = self.call(&["image", "inspect", name]).await.ok()?;
        let image = &serde_json::from_str::<Value>(&found).ok()?[0];
        // Podman omits the algorithm.
        let id = format!(
            "sha256:{}",
            image["Id"].as_str()?.trim_start_matches("sha256:")
        );
        // The ID also covers the time of the build, so it can change although nothing has that a command sees.
        let parts = json!([
            image["RootFS"]["Layers"],
            image["Config"]["Env"],
            image["Architecture"]
        ]);
        let content = match (pinned_digest(name), parts[0][0].is_string()) {
            (Some(digest), _) => digest.to_owned(),
            (None, true) => hex(&Sha256::digest(parts.to_string())),
            (None, false) => id.clone(),
        };
        let entries = image["Config"]["Env"].as_array().into_iter().flatten();
        let env = entries
            .filter_map(|entry| entry.as_str()?.split_once('='))
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        Some(Image {
            env: Arc::new(env.collect()),
            id,
            content,
            is_unpinned: false,
        })
    }

    /// Returns an image, and pulls it only if the engine lacks it, as `docker run` does.
    pub(super) async fn fetch(&self, name: &str) -> Result<Image, Error> {
        if let Some(image) = self.inspect(name).await {
            return Ok(image);
        }
        // A pull after a short outage would replace an image that was built here.
        self.call(&["ps", "--quiet"])
            .await
            .map_err(|it| failed(&it))?;
        if let Some(image) = self.inspect(name).await {
            return Ok(image);
        }
        if tracing::enabled!(tracing::Level::INFO) {
            tracing::info!(image = name, "pulling the image");
        } else {
            Destination::Stderr.line(format_args!("pulling the image {name}"));
        }
        if let Err(problem) = call(&self.program, &["pull", "--quiet", name], PULL_MAX).await {
            return Err(Error::invalid(format!(
                "cannot pull the image {name}; build it, correct its name, or log in to its registry ({problem})"
            )));
        }
        self.inspect(name)
            .await
            .ok_or_else(|| failed("the pulled image is missing"))
    }
}

fn kind(info: &Value) -> Kind {
    if !info["host"].is_object() {
        return Kind::Docker;
    }
    let version = info["version"]["Version"].as_str().unwrap_or_default();
    match version.split_once('.') {
        Some(("1" | "2" | "3", _)) => Kind::OldPodman,
        _ => Kind::Podman,
    }
}

/// Returns [`Engine::kept_ids`]. Without further IDs, Podman refuses `keep-id`, and no file can get another owner.
fn kept_ids(host: &Value) -> Option<(u64, u64)> {
    let own = |map: &str| {
        let ranges = host["idMappings"][map].as_array()?;
        let root = ranges.iter().find(|range| range["container_id"] == 0)?;
        root["host_id"].as_u64().filter(|_| ranges.len() > 1)
    };
    let ids = own("uidmap").zip(own("gidmap"));
    ids.filter(|_| host["security"]["rootless"] == true)
}

pub(super) fn failed(reason: &str) -> Error {
    Error::invalid(format!("the container engine failed: {reason}"))
}

/// Returns the end of an engine's output on one line.
pub(super) fn message(output: &str) -> String {
    let lines = output.lines().map(str::trim);
    let text =
        Vec::from_iter(lines.filter(|it| !it.is_empty() && !it.contains(" --help'"))).join(" ");
    let excess = text.chars().count().saturating_sub(MESSAGE_CHARS_MAX);
    text.chars().skip(excess).collect()
}

async fn call(program: &Path, args: &[&str], time_max: Duration) -> Result<String, String> {
    let mut command = tokio::process::Command::new(program);
    command.args(args).stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(time_max, command.output()).await;
    let output = output.map_err(|_| format!("no response within {time_max:?}"))?;
    let output = output.map_err(|error| error.to_string())?;
    match (output.status.success(), output.stderr.is_empty()) {
        (true, _) => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        (false, true) => Err(output.status.to_string()),
        (false, false) => Err(message(&String::from_utf8_lossy(&output.stderr))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_rootless_podman_with_further_ids_keeps_those_of_its_user() {
        let own = json!({"container_id": 0, "host_id": 1000, "size": 1});
        let further = json!({"container_id": 1, "host_id": 100_000, "size": 65_536});
        for (is_rootless, map, expected) in [
            (true, json!([own, further]), Some((1000, 1000))),
            (true, json!([own]), None),
            (false, json!([own, further]), None),
            (false, Value::Null, None),
        ] {
            let maps = json!({"uidmap": map, "gidmap": map});
            let host = json!({"security": {"rootless": is_rootless}, "idMappings": maps});
            assert_eq!(kept_ids(&host), expected, "{host}");
        }
    }
}
