//! Completes a stored run of edition 1, which version 0.1.3 or an earlier one has started.
//!
//! The cache has none of its results, so a new run would repeat them all. A request with the same input therefore continues that
//! run, in its own version of the pipeline. If the work may have changed, only the user can decide to keep or lose its results.

use super::plan::Trust;
use super::stale::Stamps;
use super::{StartedRun, ValidatedRun};
use crate::agent::script_paths;
use crate::choice::key::{env_hash, env_of_old_key, resumed_key};
use crate::choice::known::cancel_hint;
use crate::choice::{has_lost_files, retry, visible_runs};
use crate::definition::without_edition;
use crate::error::{Error, Result};
use crate::event::Event;
use crate::hashes::{key, short_hash};
use crate::runner::Runner;
use quorate_core::error::Hint;
use quorate_work_queue::Queue;
use quorate_work_queue::files::Blobs;
use quorate_work_queue::pipelines::{PipelineSpec, RunEnvironment, RunState, RunView, Stage};
use sha2::{Digest as _, Sha256};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::UNIX_EPOCH;

impl ValidatedRun {
    /// Returns the run of edition 1 that serves the request, if there is one.
    pub(super) async fn continue_old_run<'a>(
        &'a self,
        runner: &'a Runner,
        store: Option<&Blobs>,
    ) -> Result<Option<StartedRun<'a>>> {
        let request = &self.request;
        let queue = &runner.queue;
        let Some((view, spec)) = self.find_old_run(queue).await? else {
            return Ok(None);
        };
        let content = self
            .hashed(
                request.content(request.inputs.in_byte_order(), &spec)?,
                Some(runner),
            )
            .await?;
        let run = queue.open_run(view.pipeline.as_str(), view.id)?;
        let id = view.id;

        if view.state.is_final() {
            let text = format!("run {id} has the same key and is completed");
            request.events.notice(text);
        } else {
            let cancel = cancel_hint(
                runner.is_local(),
                "to repeat all jobs, first end it with",
                &view.pipeline,
                id,
                "",
            );
            if let Some(store) = store
                && has_lost_files(queue, (store, store), &run, &view).await
            {
                let problem = format!("files of run {id} are no longer in the blob store");
                return Err(Error::refused(problem).with_hint(cancel));
            }
            if !request.resume.resume
                && let Some(change) = self.change_since(&view, &spec)
            {
                let problem = format!("run {id} has this input and no cache, but {change}");
                let keep = Hint::new("add --resume to keep its completed jobs");
                return Err(Error::refused(problem).with_hint(keep).with_hint(cancel));
            }
            if request.resume.is_requested() {
                let definition = request.definition.clone();
                retry(runner, definition, &run, &request.resume, &request.events).await?;
            } else {
                if view.state == RunState::Held {
                    run.retry().await?;
                }
                let text =
                    format!("run {id} continues with the rules of the version that has started it");
                request.events.send(Event::notice(text).with_hint(cancel));
            }
        }
        Ok(Some(StartedRun {
            validated: self,
            runner,
            first: run.view().await?,
            run,
            stamps: Stamps::take(&spec, request),
            environment: RunEnvironment::default(),
            spec,
            store: store.cloned(),
            content,
            plan: None,
            trust: Trust::Nothing,
            predecessors: 0,
        }))
    }

    /// Refuses a dry run if the request would continue such a run, because a forecast counts only what the cache has.
    pub(super) async fn check_no_old_run(&self, queue: &Queue) -> Result<()> {
        let Some((run, _)) = self.find_old_run(queue).await? else {
            return Ok(());
        };
        let problem = format!(
            "run {} has this input and no cache, so a dry run cannot count its jobs",
            run.id
        );
        let complete = Hint::new("omit --dry-run to complete that run");
        Err(Error::refused(problem).with_hint(complete))
    }

    /// Returns the newest such run with the input of the request, and its definition. With a key, a completed one counts too.
    async fn find_old_run(&self, queue: &Queue) -> Result<Option<(RunView, PipelineSpec)>> {
        let request = &self.request;
        let name = &request.definition.name;
        let mut runs = visible_runs(queue, name).await?;
        runs.retain(|run| {
            let key = run.key.as_deref().unwrap_or_default();
            let counts_as_done = run.state == RunState::Completed && request.resume.from.is_none();
            match &request.key {
                Some(own) => key == own && (!run.state.is_final() || counts_as_done),
                None => {
                    !run.state.is_final()
                        && (env_of_old_key(key).is_some() || key == resumed_key(run.id))
                }
            }
        });
        // Edition 1 could neither leave out an input, nor have parameters.
        let has_all_inputs = self.content.items.len() == request.inputs.all.len();
        if runs.is_empty() || !has_all_inputs || !request.params.is_empty() {
            return Ok(None);
        }
        let fingerprint = Some(self.old_fingerprint()?);
        let Some(run) = runs.into_iter().rfind(|run| run.fingerprint == fingerprint) else {
            return Ok(None);
        };
        let spec = queue.pipeline(name.as_str(), Some(run.version)).await?.spec;
        Ok((!spec.is_edition_2()).then_some((run, spec)))
    }

    /// Returns the hash that edition 1 has stored for the items. A file counts with its absolute path, size and modification time.
    fn old_fingerprint(&self) -> Result<u64> {
        let mut hash = Sha256::new();
        for (input, _) in &self.request.inputs.in_byte_order().all {
            let item = self.request.items.make(input)?;
            let mut parts = vec![&item.payload[..]];
            for (name, value) in &item.labels {
                parts.extend([name.as_bytes(), value.as_bytes()]);
            }
            let file = input.file.as_ref().map(|file| {
                let modified = file
                    .path
                    .metadata()
                    .and_then(|metadata| metadata.modified());
                let modified = modified.unwrap_or(UNIX_EPOCH).duration_since(UNIX_EPOCH);
                let nanos = modified.unwrap_or_default().as_nanos();
                format!("{} {} {nanos}", input.text, file.size)
            });
            parts.extend(file.as_ref().map(String::as_bytes));
            hash.update(key("", &parts));
        }
        Ok(short_hash(hash))
    }

    /// Returns why the completed jobs of a run with the definition `old` may be outdated. The stages that `--from` repeats do not count.
    fn change_since(&self, run: &RunView, old: &PipelineSpec) -> Option<String> {
        let request = &self.request;
        let Some(present) = without_edition(&self.spec).filter(|present| present.has_graph_of(old))
        else {
            return Some("other stages".to_owned());
        };
        let is_repeated = old.stages_from(request.resume.from.as_ref());
        let stages = old.stages.iter().zip(is_repeated);
        let kept: Vec<&Stage> = stages
            .filter_map(|(stage, is_repeated)| (!is_repeated).then_some(stage))
            .collect();
        if let Some(stage) = kept.iter().find(|stage| !present.stages.contains(stage)) {
            return Some(format!("stage {} has changed", stage.name));
        }
        // As for any run, the user who passes a key answers for the scripts and variables.
        if request.key.is_some() || kept.is_empty() {
            return None;
        }
        let Some(old_env) = run.key.as_deref().and_then(env_of_old_key) else {
            return Some("it was resumed, and may have results of old commands".to_owned());
        };
        let env = self.keyed_env();
        // No key of version 0.1.1 has the variables, so a key without them proves nothing.
        if !old_env.is_empty() && old_env != env_hash(&env) {
            return Some("other variables or images".to_owned());
        }
        // The key lacks the programs in `PATH`, but the time of a change covers them too.
        let dir = &request.definition.dir;
        let mut scripts = kept.iter().flat_map(|stage| script_paths(stage, dir, &env));
        if let Some(script) = scripts.find(|script| has_changed_since(script, run.created.0)) {
            return Some(format!(
                "{} may have changed since its start",
                script.display()
            ));
        }
        if old_env.is_empty() && !env.is_empty() {
            request.events.warn(format_args!(
                "run {} has not recorded its variables; if they have changed, repeat the command when it has ended",
                run.id
            ));
        }
        None
    }
}

/// Whether a file, or the link to it, has changed after a time in milliseconds since 1970.
fn has_changed_since(path: &Path, time_ms: u64) -> bool {
    let mut found = path.metadata().into_iter().chain(path.symlink_metadata());
    found.any(|metadata| {
        let changed_ms = metadata.ctime() * 1_000 + metadata.ctime_nsec() / 1_000_000;
        changed_ms > time_ms.cast_signed()
    })
}
