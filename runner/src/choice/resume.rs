//! Moves an unfinished run to corrected commands, and says which of its jobs it keeps.

use super::key::{env_of_old_key, is_work_key, resumed_key};
use super::{Chooser, environment};
use crate::definition::{Definition, without_edition};
use crate::error::{Error, Result};
use crate::event::{Event, Events};
use crate::runner::{Runner, command_hint};
use quorate_core::error::Hint;
use quorate_core::text::count;
use quorate_work_queue::pipelines::{PipelineSpec, PipelineView, Run, RunView, StageView};
use quorate_work_queue::queues::Name;

/// The options that continue a run with the current commands.
#[derive(Clone, Debug, Default)]
pub struct ResumeOptions {
    /// Keeps the completed jobs of an unfinished run, and retries its dead ones.
    pub resume: bool,
    /// The first stage that runs again.
    pub from: Option<Name>,
}

impl ResumeOptions {
    pub(crate) fn is_requested(&self) -> bool {
        self.resume || self.from.is_some()
    }

    pub(crate) fn check_stage(&self, spec: &PipelineSpec) -> Result<()> {
        let names: Vec<&str> = spec
            .stages
            .iter()
            .map(|stage| stage.name.as_str())
            .collect();
        match &self.from {
            Some(from) if !names.contains(&from.as_str()) => Err(Error::usage(format!(
                "--from: there is no stage {from}; choose from {}",
                names.join(", ")
            ))),
            _ => Ok(()),
        }
    }
}

/// Runs the dead jobs of a run again, with the current commands if the options ask for that.
pub(crate) async fn retry(
    runner: &Runner,
    mut definition: Definition,
    run: &Run,
    options: &ResumeOptions,
    events: &Events,
) -> Result<()> {
    let view = run.view().await?;
    // A run cannot move to another edition.
    let own = runner
        .queue
        .pipeline(view.pipeline.as_str(), Some(view.version))
        .await;
    if own.is_ok_and(|own| !own.spec.is_edition_2())
        && let Some(plain) = definition.spec.as_ref().and_then(without_edition)
    {
        definition.spec = Some(plain);
    }
    if !options.is_requested() {
        check_scripts(&view, &definition)?;
        run.retry().await?;
        let current = runner.queue.pipeline(definition.name.as_str(), None).await;
        if current.is_ok_and(|current| is_outdated(&view, current, &definition)) {
            events.notice(
                "the run keeps its old commands; --resume continues it with the current ones",
            );
        }
        return Ok(());
    }

    let definition = definition.with_files(Some(runner), events).await?;
    let stored = definition.store_for_run(runner, events).await?;
    options.check_stage(&stored.spec)?;
    let old_key = view.key.as_deref().unwrap_or_default();
    let is_derived = is_work_key(old_key) || env_of_old_key(old_key).is_some();
    let key = is_derived.then(|| resumed_key(view.id));
    let chooser = Chooser {
        queue: &runner.queue,
        stored: &stored,
        options,
        environment: &environment::of(&definition),
        is_local: runner.is_local(),
        events,
    };
    chooser.resume(&view, key.as_deref()).await?;
    if is_derived {
        let after = "now continues this run only with --resume";
        let hint = command_hint(runner.is_local(), "", &["pipeline", "run"], after);
        events.send(Event::notice("the run may have results of old commands").with_hint(hint));
    }
    Ok(())
}

/// Refuses a retry that would need the old version of a script, which workers that are up to date no longer have.
fn check_scripts(run: &RunView, definition: &Definition) -> Result<()> {
    let mut own = environment::of(definition);
    let carried = run.environment.as_ref();
    own.scripts
        .retain(|stage, _| carried.is_some_and(|run| run.scripts.contains_key(stage)));
    let Some((stage, path)) = environment::changed_scripts(&own, carried).pop_first() else {
        return Ok(());
    };
    let problem = format!(
        "stage {stage}: the script {path} has changed since run {} began",
        run.id
    );
    let keep = Hint::new("add --resume to keep the jobs that the old script has completed");
    let repeat = Hint::new("to repeat them, repeat the command that has started the run");
    Err(Error::refused(problem).with_hint(keep).with_hint(repeat))
}

/// Whether the stored pipeline or the file is newer than a run.
fn is_outdated(run: &RunView, mut current: PipelineView, definition: &Definition) -> bool {
    // The declared files of the definition are not hashed, so they cannot be compared.
    for stage in &mut current.spec.stages {
        stage.stored_files.clear();
    }
    let has_other_file = definition
        .spec
        .as_ref()
        .is_some_and(|own| *own != current.spec);
    current.version != run.version || has_other_file
}

impl Chooser<'_> {
    /// Moves a run to the stored version and to the scripts of this host, and gives it a new key if there is one.
    pub(super) async fn resume(&self, before: &RunView, key: Option<&str>) -> Result<Run> {
        let old = self.spec_of(before).await?;
        let run = self.open(before.id)?;
        let mut environment = self.environment.clone();
        let changed = environment::changed_scripts(&environment, before.environment.as_ref());
        // The remaining jobs get the locale of the completed ones.
        if let Some(carried) = &before.environment {
            environment.variables.clone_from(&carried.variables);
        }
        let from = self.options.from.as_ref().map(Name::as_str);
        run.resume_in(from, key, old.is_edition_2().then_some(environment))
            .await?;

        let pairs = self.stored.spec.stages.iter().zip(&old.stages);
        let is_changed: Vec<bool> = pairs
            .map(|(new, old)| !new.has_work_of(old) || changed.contains_key(new.name.as_str()))
            .collect();
        let after = run.view().await?;
        self.events.notice(summary(before, &after, &is_changed));
        Ok(run)
    }
}

/// Says which jobs a resumed run has kept.
fn summary(before: &RunView, after: &RunView, is_changed: &[bool]) -> String {
    let mut text = format!("run {} continues with version {}", after.id, after.version);
    for ((old, new), is_changed) in before.stages.iter().zip(&after.stages).zip(is_changed) {
        let mut parts = Vec::new();
        if old.counts.completed > 0 {
            parts.push(fate_of_completed(old, new, *is_changed));
        }
        let dead = old.counts.dead - old.skipped;
        if dead > 0 {
            parts.push(format!("retries {}", count(dead, "dead job")));
        }
        if !parts.is_empty() {
            text += &format!("\n  stage {} {}", old.name, parts.join(", and "));
        }
    }
    text
}

fn fate_of_completed(old: &StageView, new: &StageView, is_changed: bool) -> String {
    let name = &old.name;
    let jobs = count(old.counts.completed, "completed job");
    if new.counts.completed < old.counts.completed {
        return format!("repeats {jobs}");
    }
    if is_changed {
        return format!("keeps {jobs} from the old command, which `--from {name}` would repeat");
    }
    format!("keeps {jobs}")
}
