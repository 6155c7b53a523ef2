//! Finds out whether what the jobs of a run depend on has changed during that run, and says which stages stay out of the cache.

use super::RunRequest;
use crate::agent::{self, Dependencies, DependencyKind, Subject};
use crate::choice::files_of;
use crate::event::Events;
use crate::hashes::stamp::Stamp;
use quorate_core::text::{on_one_line, shell_word};
use quorate_work_queue::files::Blobs;
use quorate_work_queue::pipelines::{PipelineSpec, Run, RunView, Stage};
use std::ffi::OsString;
use std::path::{Path, PathBuf};

/// Warns of the files that a command seems to read, and that its jobs cannot find. `dir` is that of the pipeline's file.
pub fn warn_of_commands(
    spec: &PipelineSpec,
    dir: &Path,
    env: &[(OsString, OsString)],
    events: &Events,
) {
    for stage in &spec.stages {
        for path in agent::undeclared_files(stage, dir, env) {
            events.warn(on_one_line(&format!(
                "stage {} names {}, which is not in the directory of a job; if the command reads it, declare it in files, \
                 and read it from $WORK_FILES_DIR",
                stage.name,
                path.display()
            )));
        }
    }
}

/// The files on which each stage depends, at one time. The client of a cluster knows only the scripts and their modules.
pub(crate) struct Stamps(Vec<StageStamps>);

struct StageStamps {
    scripts: Vec<(PathBuf, Stamp)>,
    dependencies: Dependencies,
}

impl Stamps {
    pub(crate) fn take(spec: &PipelineSpec, request: &RunRequest) -> Self {
        let stages = spec.stages.iter();
        Self(
            stages
                .map(|stage| StageStamps::take(spec, stage, request))
                .collect(),
        )
    }

    /// Returns what the key of a run has of them.
    pub(crate) fn for_key(&self) -> Vec<Vec<Stamp>> {
        let of_stage = |stage: &StageStamps| {
            let scripts = stage.scripts.iter().map(|(_, stamp)| stamp);
            let list = stage.dependencies.list.iter();
            let others = list.flat_map(|dependency| &dependency.stamps);
            scripts.chain(others).copied().collect()
        };
        self.0.iter().map(of_stage).collect()
    }

    /// Returns why the results of a run are outdated, if they are. `after` is from its end.
    ///
    /// Data can also change because the command writes it. The workers tell the two cases apart, and only an edit mixes the stage.
    pub(crate) fn outdated(&self, after: &Self, view: &RunView) -> Option<String> {
        let mut stages = view.stages.iter().zip(self.0.iter().zip(&after.0));
        stages.find_map(|(stage, (before, after))| {
            let changes = before.dependencies.differences(&after.dependencies);
            let mut edits = changes
                .into_iter()
                .filter(|changed| stage.mixed || changed.kind != DependencyKind::Data);
            let name = before
                .changed_script(after)
                .or_else(|| Some(edits.next()?.name.clone()))?;
            let text = format!("stage {}: {name} has changed during the run", stage.name);
            Some(on_one_line(&text))
        })
    }

    /// Says why a stage of a run that is not outdated has stayed out of the cache.
    pub(crate) fn report_uncached(&self, after: &Self, view: &RunView, events: &Events) {
        for (stage, (before, after)) in view.stages.iter().zip(self.0.iter().zip(&after.0)) {
            let changes = before.dependencies.differences(&after.dependencies);
            let data = changes
                .iter()
                .find(|changed| changed.kind == DependencyKind::Data);
            let reason = if stage.unpinned {
                "the digest of its image is unknown, and its workers may have an earlier build of the tag; pin the image, as in \
                 NAME@sha256:DIGEST"
                    .to_owned()
            } else if let Some(gap) = &after.dependencies.gap {
                gap.clone()
            } else if let Some(changed) = data {
                let path = changed.named.to_string_lossy();
                let program = if changed.named.is_dir() {
                    "mkdir -p"
                } else {
                    "touch"
                };
                format!(
                    "{} has changed while its jobs ran; if the command writes to {path}, begin the command with `{program} {}`",
                    changed.name,
                    shell_word(&path)
                )
            } else {
                continue;
            };
            let text = format!("stage {} is not cached, because {reason}", stage.name);
            events.notice(on_one_line(&text));
        }
    }
}

impl StageStamps {
    fn take(spec: &PipelineSpec, stage: &Stage, request: &RunRequest) -> Self {
        let definition = &request.definition;
        let paths = agent::script_paths(stage, &definition.dir, request.env()).into_iter();
        let scripts = paths.filter_map(|path| {
            let stamp = Stamp::of(&path.metadata().ok()?);
            Some((path, stamp))
        });
        let host = (definition.dir.as_path(), request.env());
        let mut subject = Subject::new((&definition.name, spec), stage, host, &request.params);
        if request.workers.is_none() {
            subject = subject.only_modules();
        }
        Self {
            scripts: scripts.collect(),
            dependencies: Dependencies::find(&subject),
        }
    }

    fn changed_script(&self, after: &Self) -> Option<String> {
        let mut all = self.scripts.iter().chain(&after.scripts);
        let (path, _) =
            all.find(|script| !self.scripts.contains(script) || !after.scripts.contains(script))?;
        Some(format!("the script {}", path.display()))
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
