//! Compares a pipeline with its workers in a release of the Helm chart, and names the commands that correct them.

use crate::pipeline::definition::Definition;
use crate::pipeline::resume::say;
use crate::tunnel::{self, Kubectl};
use quorate_core::files;
use quorate_core::text::{hex, on_one_line, with_line_feeds};
use quorate_work_queue::{Name, PipelineSpec, agent};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

/// The time for which a run waits for a request that only improves a message.
const LOOKUP_MAX: Duration = Duration::from_secs(5);
/// The limit of Kubernetes on the size of a ConfigMap.
const SCRIPT_BYTES_MAX: u64 = 1 << 20;
/// The words with which a server refuses a run whose workers have other commands.
const UNKNOWN_COMMAND: &str = "do not know its command";

/// The files of the pipeline that this process runs.
static SOURCE: OnceLock<Source> = OnceLock::new();

struct Source {
    pipeline: Name,
    file: String,
    /// Its key in the values of the release, which can differ from its name.
    key: OnceLock<String>,
    /// The paths of the scripts on this host, by their paths from the directory of the file.
    scripts: BTreeMap<String, PathBuf>,
}

/// Warns once if the cluster is a release that lacks the pipeline in `file`, or has other scripts. It is silent if the release cannot be
/// read. With any cluster, later advice names this file. Call it after connecting, and after the declared files are hashed.
pub(crate) async fn warn_of_differences(file: &str, definition: &Definition) {
    let Some(spec) = definition.spec.as_ref().filter(|_| SOURCE.get().is_none()) else {
        return;
    };
    let name = &definition.name;
    let source = SOURCE.get_or_init(|| Source {
        pipeline: name.clone(),
        file: file.to_owned(),
        key: OnceLock::new(),
        scripts: scripts(spec, &definition.dir),
    });
    let Some(kubectl) = tunnel::kubectl() else {
        return;
    };
    let Some(maps) = list(kubectl, "configmaps", &labels(kubectl, name)).await else {
        return;
    };
    let problem = match maps.iter().find(|it| it["data"]["pipeline"].is_string()) {
        None if spec.stages.iter().all(|it| it.command.is_empty()) => return,
        None => format!("has no workers for the pipeline {name}; unless they run elsewhere,"),
        Some(map) => {
            if let Some(key) = map["data"]["key"].as_str() {
                source.key.get_or_init(|| key.to_owned());
            }
            let changed = source
                .scripts
                .iter()
                .filter(|(name, path)| differs(map, name, path));
            let changed = Vec::from_iter(changed.map(|(name, _)| name.as_str())).join(", ");
            if changed.is_empty() {
                return;
            }
            format!("lacks your version of {changed}, so results may be outdated;")
        }
    };
    let (release, upgrade) = (&kubectl.release.name, upgrade(kubectl, name));
    say(on_one_line(&format!(
        "warning: the release {release} {problem} run `{upgrade}`"
    )));
}

/// Returns the scripts that workers take from `dir`: those that commands name by relative paths, and declared modules.
fn scripts(spec: &PipelineSpec, dir: &Path) -> BTreeMap<String, PathBuf> {
    let (dir, mut found) = (dir.strip_prefix(".").unwrap_or(dir), BTreeMap::new());
    for stage in &spec.stages {
        for path in agent::script_paths(stage, dir, &[]) {
            let relative = path.strip_prefix(dir).ok().filter(|it| it.is_relative());
            // A program from PATH can be below `dir` too.
            if let Some(name) = relative.and_then(Path::to_str)
                && (stage.command.iter().any(|word| word.contains(name))
                    || stage.stored_files.contains_key(name))
            {
                found.insert(name.to_owned(), path.clone());
            }
        }
    }
    found
}

/// Whether the ConfigMap of a pipeline lacks this script, or has another text for it.
fn differs(map: &Value, name: &str, path: &Path) -> bool {
    let key = format!("script-{}", hex(&Sha256::digest(name)[..8]));
    let stored = map["data"][key].as_str().map(with_line_feeds);
    files::read(path, SCRIPT_BYTES_MAX).is_ok_and(|text| Some(text) != stored)
}

/// Returns what to do about the stages of a queue from which no worker requests jobs.
pub(super) async fn remedy(kubectl: &Kubectl, pipeline: &Name, stages: &[&str]) -> String {
    let (stage, quote) = match stages {
        [stage] => (format!("={stage}"), ""),
        _ => (format!(" in ({})", stages.join(",")), "'"),
    };
    let labels = format!("{},quorate.dev/stage{stage}", labels(kubectl, pipeline));
    let command = |verb: &str| {
        format!(
            "`kubectl -n {} {verb} -l {quote}{labels}{quote}`",
            kubectl.release.namespace
        )
    };
    let upgrade = upgrade(kubectl, pipeline);
    let pods = list(kubectl, "pods", &labels).await.unwrap_or_default();
    if pods.iter().any(tunnel::is_ready) {
        return format!(
            "its pods run, but take no jobs; see {}, and if the file has changed, run `{upgrade}`",
            command("logs")
        );
    }
    if !pods.is_empty() {
        return format!(
            "its pods are not ready; {} shows why",
            command("describe pods")
        );
    }
    match list(kubectl, "deployments", &labels).await {
        Some(found) if !found.is_empty() => format!(
            "its Deployment has no pods; unless an autoscaler starts them, see {}",
            command("describe deployments,replicasets")
        ),
        _ => format!("if the stage has an image, `{upgrade}` starts them"),
    }
}

/// Returns a line to append to the failure of a command, if the workers of a release have caused it.
pub(crate) fn advice(failure: &str) -> Option<String> {
    let source = SOURCE.get().filter(|_| failure.contains(UNKNOWN_COMMAND))?;
    let upgrade = upgrade(tunnel::kubectl()?, &source.pipeline);
    Some(format!(
        "\nFor the workers of the release, run `{upgrade}`."
    ))
}

/// Returns the file of the pipeline, or a placeholder.
pub(super) fn file() -> &'static str {
    SOURCE.get().map_or("FILE", |source| source.file.as_str())
}

/// Returns the command that gives a release the file and the scripts of a pipeline. A release does not record where its chart is.
pub(super) fn upgrade(kubectl: &Kubectl, pipeline: &Name) -> String {
    let key = |name: &str| name.replace('.', "\\.");
    let entry = SOURCE
        .get()
        .and_then(|it| it.key.get())
        .map_or(pipeline.as_str(), String::as_str);
    let set = |field: &str, path: &str| {
        let value = format!("pipelines.{}.{field}={path}", key(entry));
        format!(" --set-file {}", quoted(&value.replace(',', "\\,")))
    };
    let mut values = set("file", file());
    for (name, path) in SOURCE.get().into_iter().flat_map(|it| &it.scripts) {
        values += &set(&format!("scripts.{}", key(name)), &path.to_string_lossy());
    }
    let (namespace, release) = (&kubectl.release.namespace, &kubectl.release.name);
    format!("helm upgrade {release} CHART -n {namespace} --reuse-values --wait{values}")
}

/// Returns a word as a shell needs it.
pub(super) fn quoted(word: &str) -> String {
    match word
        .chars()
        .all(|it| it.is_ascii_alphanumeric() || "-_./=".contains(it))
    {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', "'\\''")),
    }
}

fn labels(kubectl: &Kubectl, pipeline: &Name) -> String {
    let release = &kubectl.release.name;
    format!("app.kubernetes.io/instance={release},quorate.dev/pipeline={pipeline}")
}

async fn list(kubectl: &Kubectl, resource: &str, labels: &str) -> Option<Vec<Value>> {
    let listing = Box::pin(kubectl.list(resource, labels));
    tokio::time::timeout(LOOKUP_MAX, listing).await.ok()?.ok()
}
