//! Compares a pipeline with its workers in a release of the Helm chart, and names the commands that correct them.

use crate::errors::{Failure, Outcome};
use crate::output::Output;
use crate::tunnel::{self, Kubectl};
use quorate_core::error::{Hint, Reason};
use quorate_core::files;
use quorate_core::text::{hex, on_one_line, shell_word, with_line_feeds};
use quorate_runner::{PipelineRef, agent};
use quorate_work_queue::pipelines::PipelineSpec;
use quorate_work_queue::queues::Name;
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
/// The label with which the chart records its version, on the ConfigMap of the work queue.
const VERSION_LABEL: &str = "quorate.dev/chart-version";

/// The files of the pipeline that this process runs.
static SOURCE: OnceLock<Source> = OnceLock::new();
/// The version of the chart of the release, if it is known.
static CHART_VERSION: OnceLock<String> = OnceLock::new();

struct Source {
    pipeline: Name,
    file: String,
    /// Its key in the values of the release, which can differ from its name.
    key: OnceLock<String>,
    /// The paths of the scripts on this host, by their paths from the directory of the file.
    scripts: BTreeMap<String, PathBuf>,
}

/// If the cluster is a release, warns once if it lacks the pipeline in a file, and fails if it has other scripts. With any cluster,
/// later advice names this file. Call it after connecting, and after the declared files are hashed.
pub(crate) async fn compare(
    pipeline: &PipelineRef,
    spec: &PipelineSpec,
    output: Output,
) -> Outcome {
    let (PipelineRef::File(file), Some(name)) = (pipeline, &spec.name) else {
        return Ok(());
    };
    let source = SOURCE.get_or_init(|| Source {
        pipeline: name.clone(),
        file: pipeline.to_string(),
        key: OnceLock::new(),
        scripts: scripts(spec, file.parent().unwrap_or(file)),
    });
    let has_image = spec.stages.iter().any(|it| it.image.is_some());
    let Some(kubectl) = tunnel::kubectl().filter(|_| has_image) else {
        return Ok(());
    };
    let release = &kubectl.release.name;
    let labels = labels(kubectl, name);
    let (maps, ()) = tokio::join!(list(kubectl, "configmaps", &labels), look_up_chart(kubectl));
    let Some(maps) = maps else {
        if !source.scripts.is_empty() {
            output.warn(format_args!(
                "cannot list configmaps, so the release {release} may have other scripts than you"
            ));
        }
        return Ok(());
    };
    let Some(map) = maps.iter().find(|it| it["data"]["pipeline"].is_string()) else {
        output.warn(on_one_line(&format!(
            "the release {release} has no workers for the pipeline {name}; unless they run elsewhere, run `{}`",
            upgrade(kubectl, name)
        )));
        return Ok(());
    };
    if let Some(key) = map["data"]["key"].as_str() {
        source.key.get_or_init(|| key.to_owned());
    }
    let changed = source
        .scripts
        .iter()
        .filter(|(name, path)| differs(map, name, path));
    let changed = Vec::from_iter(changed.map(|(name, _)| name.as_str())).join(", ");
    if changed.is_empty() {
        return Ok(());
    }
    Err(Failure::config(on_one_line(&format!(
        "the release {release} lacks your version of {changed}, so the results would be outdated; run `{}`",
        upgrade(kubectl, name)
    ))))
}

/// Returns the scripts that workers take from `dir`: those that commands name by relative paths, and declared modules.
fn scripts(spec: &PipelineSpec, dir: &Path) -> BTreeMap<String, PathBuf> {
    let (dir, mut found) = (dir.strip_prefix(".").unwrap_or(dir), BTreeMap::new());
    for stage in spec.stages.iter().filter(|it| it.image.is_some()) {
        for path in agent::script_paths(stage, dir, &[]) {
            let relative = path.strip_prefix(dir).ok().filter(|it| it.is_relative());
            if let Some(name) = relative.and_then(Path::to_str) {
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
            "`kubectl {} {verb} -l {quote}{labels}{quote}`",
            kubectl.options("--context")
        )
    };
    look_up_chart(kubectl).await;
    let upgrade = upgrade(kubectl, pipeline);
    let pods = list(kubectl, "pods", &labels).await.unwrap_or_default();
    if pods.iter().any(tunnel::is_ready) {
        return format!(
            "its pods run, but take no jobs; see {}, and if the file has changed, run `{upgrade}`",
            command("logs")
        );
    }
    if !pods.is_empty() {
        let reason = pods
            .iter()
            .find_map(obstacle)
            .map(|it| format!(" ({it})"))
            .unwrap_or_default();
        return format!(
            "its pods are not ready{reason}; {} shows why",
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

/// Returns a word such as `Unschedulable` or `ImagePullBackOff`.
fn obstacle(pod: &Value) -> Option<&str> {
    let list = |name| pod["status"][name].as_array().into_iter().flatten();
    let containers = list("initContainerStatuses").chain(list("containerStatuses"));
    let waiting = containers.map(|it| &it["state"]["waiting"]);
    let scheduling = list("conditions").filter(|it| it["type"] == "PodScheduled");
    scheduling
        .chain(waiting)
        .find_map(|it| it["reason"].as_str())
}

/// Adds the command that updates the workers of a release, if they have caused the failure.
pub(crate) fn with_advice(failure: Failure) -> Failure {
    if failure.reason == Some(Reason::UnknownCommand)
        && let Some(source) = SOURCE.get()
        && let Some(kubectl) = tunnel::kubectl()
    {
        let upgrade = upgrade(kubectl, &source.pipeline);
        let text = format!("after a change of a command, an image or resources, run `{upgrade}`");
        return failure.with_hint(Hint::new(text));
    }
    failure
}

/// Returns the file of the pipeline, or a placeholder.
pub(super) fn file() -> &'static str {
    SOURCE.get().map_or("FILE", |source| source.file.as_str())
}

/// Finds the version of the installed chart for [`upgrade`].
pub(super) async fn look_up_chart(kubectl: &Kubectl) {
    if CHART_VERSION.get().is_some() {
        return;
    }
    let release = &kubectl.release.name;
    let labels = format!("app.kubernetes.io/instance={release},{VERSION_LABEL}");
    let maps = list(kubectl, "configmaps", &labels).await;
    for map in maps.iter().flatten() {
        if let Some(version) = map["metadata"]["labels"][VERSION_LABEL].as_str() {
            CHART_VERSION.get_or_init(|| shell_word(version));
        }
    }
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
        format!(" --set-file {}", shell_word(&value.replace(',', "\\,")))
    };
    let mut values = set("file", file());
    for (name, path) in SOURCE.get().into_iter().flat_map(|it| &it.scripts) {
        values += &set(&format!("scripts.{}", key(name)), &path.to_string_lossy());
    }
    let (options, release) = (kubectl.options("--kube-context"), &kubectl.release.name);
    // Without a version, Helm takes the newest chart of a registry, which would upgrade the servers too.
    let version = CHART_VERSION.get().map_or("VERSION", String::as_str);
    format!(
        "helm upgrade {release} CHART --version {version} {options} --reuse-values --wait{values}"
    )
}

fn labels(kubectl: &Kubectl, pipeline: &Name) -> String {
    let release = &kubectl.release.name;
    format!("app.kubernetes.io/instance={release},quorate.dev/pipeline={pipeline}")
}

async fn list(kubectl: &Kubectl, resource: &str, labels: &str) -> Option<Vec<Value>> {
    let listing = Box::pin(kubectl.list(resource, labels));
    tokio::time::timeout(LOOKUP_MAX, listing).await.ok()?.ok()
}
