//! Warns if results may be outdated, or will not stay in the cache.

use super::RunRequest;
use crate::agent;
use crate::choice::files_of;
use crate::event::Events;
use crate::hashes::stamp::Stamp;
use quorate_core::text::on_one_line;
use quorate_work_queue::files::Blobs;
use quorate_work_queue::pipelines::{PipelineSpec, Run, RunView, Stage};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

/// Maximum number of modules that one warning names.
const NAMED_MODULES_MAX: usize = 10;

/// Warns of the commands whose wrong or outdated results would go unnoticed. `dir` is that of the pipeline's file.
pub fn warn_of_commands(
    spec: &PipelineSpec,
    dir: &Path,
    env: &[(OsString, OsString)],
    events: &Events,
) {
    for stage in &spec.stages {
        let name = &stage.name;
        if agent::has_unchecked_pipe(stage) {
            events.warn(format_args!(
                "stage {name} has a pipe, and shell ignores the failure of each command before a |; write bash instead of shell"
            ));
        }
        for path in agent::undeclared_files(stage, dir, env) {
            events.warn(on_one_line(&format!(
                "stage {name} names {}, whose changes repeat no job; if the command reads it, declare it in files, \
                 and read it from $WORK_FILES_DIR",
                path.display()
            )));
        }
        // Without the cache, each run loads the present modules.
        if stage.cache == Some(true) {
            warn_of_modules(stage, &agent::undeclared_modules(stage, dir, env), events);
        }
    }
}

/// Warns of undeclared modules. Their paths are absolute if they are outside of the directory of the pipeline.
fn warn_of_modules(stage: &Stage, modules: &[PathBuf], events: &Events) {
    let (outside, inside): (Vec<&PathBuf>, _) = modules.iter().partition(|path| path.is_absolute());
    for (modules, remedy) in [
        (inside, "add to the files of the stage"),
        (
            outside,
            "make links next to the pipeline file, and add those to the files of the stage, for",
        ),
    ] {
        let named = modules.iter().take(NAMED_MODULES_MAX);
        let named: Vec<String> = named.map(|path| format!("{path:?}")).collect();
        let others = match modules.len() - named.len() {
            0 => String::new(),
            more => format!(" and {more} more, or their directories"),
        };
        if !named.is_empty() {
            events.warn(format_args!(
                "stage {} loads undeclared modules, which a job lacks or whose changes repeat no job; {remedy}: {}{others}",
                stage.name,
                named.join(", ")
            ));
        }
    }
}

/// Warns of the parameters whose value is the path of a file. The key of a job covers only that text.
pub(super) fn warn_of_files_in_params(
    spec: &PipelineSpec,
    overrides: &BTreeMap<String, String>,
    events: &Events,
) {
    for stage in &spec.stages {
        for (name, default) in &stage.params {
            let path = Path::new(overrides.get(name).unwrap_or(default));
            if path.is_absolute() && path.is_file() {
                events.warn(on_one_line(&format!("stage {}: the parameter {name} names {}, whose changes repeat no job; declare it in files",
                    stage.name,
                    path.display()
                )));
            }
        }
    }
}

/// Warns of the stages whose work has changed during a run. The stamps are those of the scripts of each stage.
pub(super) fn warn_of_changed_work(
    view: &RunView,
    before: &[Vec<Stamp>],
    after: &[Vec<Stamp>],
    request: &RunRequest,
) {
    let events = &request.events;
    let is_resumed = request.resume.resume;
    let without = if request.key.is_some() {
        " with another --key"
    } else if is_resumed {
        " without --resume"
    } else {
        ""
    };
    for (stage, (before, after)) in view.stages.iter().zip(before.iter().zip(after)) {
        if stage.unpinned {
            events.notice(format_args!(
                "stage {} is not cached, because the digest of its image is unknown, and its workers may have an earlier build of the tag; \
                 pin the image, as in NAME@sha256:DIGEST",
                stage.name
            ));
        }
        let (problem, condition) = if before != after {
            ("a script has changed during the run", "")
        } else if stage.mixed && !is_resumed {
            (
                "its jobs ran with different images, scripts or variables",
                " once all workers have the same ones",
            )
        } else {
            continue;
        };
        events.warn(format_args!("stage {}: {problem}, so results may be outdated; the same command{without} corrects them{condition}",
            stage.name
        ));
    }
}

/// Warns if the results of a run alone exceed the size of the cache.
pub(super) async fn warn_of_small_cache(
    spec: &PipelineSpec,
    run: &Run,
    store: Option<&Blobs>,
    events: &Events,
) {
    let is_cached = spec.stages.iter().any(|stage| stage.cache == Some(true));
    let Some(max) = spec.cache_max_bytes.filter(|_| is_cached) else {
        return;
    };
    let mut files = files_of(run.results()).await;
    if let Some(store) = store {
        let expanded = store.expand(&files).await;
        files = expanded.unwrap_or(files);
    }
    let bytes = files
        .iter()
        .map(|file| file.size)
        .fold(0, u64::saturating_add);
    if bytes > max {
        events.warn(format_args!("the results have {bytes} bytes, but cache_max_bytes is {max}, so the next run repeats jobs; raise it in the \
             file of the pipeline, or write the results to a directory with --to"
        ));
    }
}
