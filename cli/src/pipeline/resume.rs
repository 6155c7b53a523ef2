//! Chooses the run that a command continues in edition 1, and moves a run of any edition to corrected commands.

use super::definition::Definition;
use crate::connect::Connection;
use crate::errors::{Failure, Outcome};
use clap::Args;
use quorate_core::output::Destination;
use quorate_core::text::count;
use quorate_runner::agent::pinned_digest;
use quorate_runner::run::keys::{Env, RunKey, is_work_key, resumed_key, scripts};
use quorate_work_queue::{
    Code, Name, NewRun, PipelineSpec, PipelineView, Queue, Run, RunState, RunView, Stage,
};

/// The options that continue a run with the current commands.
#[derive(Debug, Args)]
#[group(skip)]
pub(crate) struct Resume {
    /// Continue an unfinished run with the current commands, and retry its dead jobs; completed jobs are kept
    #[arg(long)]
    pub(super) resume: bool,
    /// Like --resume, but also repeat this stage and the later ones
    #[arg(long, value_name = "STAGE")]
    pub(super) from: Option<Name>,
}

pub(super) fn say(text: impl std::fmt::Display) {
    // This is printed even without a terminal, because a script may expect a new run.
    Destination::Stderr.line(text);
}

pub(super) fn local_flag(is_local: bool) -> &'static str {
    if is_local { " --local" } else { "" }
}

impl Resume {
    fn is_requested(&self) -> bool {
        self.resume || self.from.is_some()
    }

    pub(super) fn check_stage(&self, spec: &PipelineSpec) -> Outcome {
        let names = Vec::from_iter(spec.stages.iter().map(|it| it.name.as_str()));
        match &self.from {
            Some(from) if !names.contains(&from.as_str()) => Err(Failure::usage(format!(
                "--from: there is no stage {from}; choose from {}",
                names.join(", ")
            ))),
            _ => Ok(()),
        }
    }

    /// Stores the definition, and returns the run for an input. That is a new one, unless a run has the same key or can be resumed.
    /// A local run is resumed without a request, and has no workers that its user must restart.
    pub(super) async fn open(
        &self,
        to: &Connection,
        definition: &Definition,
        (own_key, fingerprint): (Option<&str>, u64),
        env: &Env,
        is_local: bool,
    ) -> Outcome<(Run, RunView)> {
        let (queue, stored) = (&to.queue, store(to, definition, is_local).await?);
        let derived = RunKey::new(&stored.spec, &definition.dir, fingerprint).with_env(env);
        let runs = runs_of(queue, &stored.name).await?;
        let find = |matches: &dyn Fn(&RunView, &str) -> bool| {
            let mut runs = runs.iter().filter(|it| it.state != RunState::Cancelled);
            runs.rfind(|run| run.key.as_ref().is_some_and(|key| matches(run, key)))
        };
        let same = find(&|_, key| own_key.map_or(derived.matches(key), |own| own == key));
        let similar = find(&|run, key| {
            let has_input = RunKey::is_derived(key) && run.fingerprint == Some(fingerprint);
            own_key.is_none()
                && !run.state.is_final()
                && (has_input || derived.has_commands_of(key))
        });
        let key_of = |run: &RunView| run.key.as_deref().map(str::to_owned);
        let mut key = (own_key.map(str::to_owned).or(same.and_then(key_of)))
            .unwrap_or_else(|| derived.text());
        let mut is_resumed = false;
        let unfinished = same.or(similar).filter(|run| {
            !run.state.is_final() && run.fingerprint.is_none_or(|it| it == fingerprint)
        });
        if let Some(run) = unfinished {
            let is_corrected = same.is_none() || run.version != stored.version;
            if self.is_requested() || is_local || (run.state == RunState::Held && is_corrected) {
                let resumed = self.resume(queue, (definition, &stored), run, Some(&key), is_local);
                is_resumed = resumed.await?;
            }
            // A script can be corrected during a run.
            let own = key_of(run).filter(|it| derived.has_commands_of(it));
            key = own.filter(|_| !is_resumed).unwrap_or(key);
        }
        let mut images = stored
            .spec
            .stages
            .iter()
            .filter_map(|it| it.image.as_deref());
        let unpinned =
            images.find(|it| !is_local && own_key.is_none() && pinned_digest(it).is_none());
        let again = (self.from.is_some() || unpinned.is_some())
            && same.is_some_and(|run| run.state.is_final());
        if is_local && !is_resumed && (again || find(&|_, other| other == key).is_none()) {
            refuse_beside_unfinished(&runs)?;
        }
        let mut new = NewRun::default();
        (new.key, new.again) = (Some(key.into()), again);
        (new.open, new.fingerprint) = (true, Some(fingerprint));
        let starting = queue.start_run(stored.name.as_str(), new);
        let run = match starting.await {
            Err(error) if again && error.code == Code::LevelNotActive => {
                return Err(cannot_repeat());
            }
            // Version 0.1.1 ignores the field.
            Ok(run) if again && same.is_some_and(|old| old.id == run.id()) => {
                return Err(cannot_repeat());
            }
            run => run?,
        };
        let view = run.view().await?;
        let held = find(&|it, key| it.state == RunState::Held && RunKey::is_derived(key));
        if run.is_existing() && !is_resumed {
            let remedy = match view.state {
                RunState::Held => "--resume retries its dead jobs; ",
                _ => "",
            };
            say(format_args!(
                "run {} has the same key and is {}; {remedy}to start another run, pass another --key",
                view.id, view.state
            ));
        } else if let (Some(image), true) = (unpinned, again) {
            say(format_args!(
                "a new run has started, because {image} may have been rebuilt; pin it by its digest, or write edition = 2"
            ));
        } else if again {
            say(
                "the run with this key is completed, so a new one has started, which repeats all stages",
            );
        } else if let (Some(held), None) = (held, unfinished) {
            let (name, id, flag) = (&stored.name, held.id, local_flag(is_local));
            say(format_args!(
                "a new run has started, because the held run {id} has another input; a changed file counts as another one, and \
                 `quorate pipeline cancel {name} {id}{flag}` ends that run"
            ));
        } else if self.is_requested() && !is_resumed {
            say("no unfinished run has this input, so a new one has started");
        }
        Ok((run, view))
    }

    /// Runs the dead jobs of a run again, with the current commands if that is requested.
    pub(crate) async fn retry(
        &self,
        to: &Connection,
        definition: Definition,
        run: &Run,
        is_local: bool,
    ) -> Outcome {
        let (queue, view) = (&to.queue, run.view().await?);
        if !self.is_requested() {
            run.retry().await?;
            let current = queue.pipeline(definition.name.as_str(), None).await;
            let is_outdated = |it: &PipelineView| {
                let mut stored = it.spec.clone();
                for stage in &mut stored.stages {
                    stage.stored_files.clear();
                }
                it.version != view.version || definition.spec.iter().any(|own| *own != stored)
            };
            if current.is_ok_and(|it| is_outdated(&it)) {
                say("the run keeps its old commands; --resume continues it with the current ones");
            }
            return Ok(());
        }
        let definition = &definition.with_files(is_local).await?;
        let stored = store(to, definition, is_local).await?;
        self.check_stage(&stored.spec)?;
        let old = view.key.as_deref().unwrap_or_default();
        let key = view.fingerprint.filter(|_| RunKey::is_derived(old));
        let key = key.map(|it| {
            RunKey::new(&stored.spec, &definition.dir, it)
                .with_env_of(old)
                .text()
        });
        let key = key.or_else(|| is_work_key(old).then(|| resumed_key(view.id)));
        self.resume(
            queue,
            (definition, &stored),
            &view,
            key.as_deref(),
            is_local,
        )
        .await?;
        if is_work_key(old) {
            say(
                "`quorate pipeline run` now continues this run only with --resume, and otherwise replaces it",
            );
        }
        Ok(())
    }

    /// Moves a run to the stored version. Returns false if that is impossible and was not requested.
    pub(super) async fn resume(
        &self,
        queue: &Queue,
        (definition, stored): (&Definition, &PipelineView),
        before: &RunView,
        key: Option<&str>,
        is_local: bool,
    ) -> Outcome<bool> {
        let (name, id) = (stored.name.as_str(), before.id);
        let old = queue.pipeline(name, Some(before.version)).await?.spec;
        if !self.is_requested() && !stored.spec.has_graph_of(&old) {
            let flag = local_flag(is_local);
            say(format_args!(
                "run {id} has other stages, so it is not continued; `quorate pipeline cancel {name} {id}{flag}` ends it"
            ));
            return Ok(false);
        }
        let run = queue.open_run(name, id)?;
        match run.resume(self.from.as_ref().map(Name::as_str), key).await {
            Err(error)
                if matches!(error.code, Code::LevelNotActive | Code::Unimplemented)
                    && !self.is_requested() =>
            {
                say(format_args!("run {id} is not resumed: {}", error.detail));
                return Ok(false);
            }
            // It has ended meanwhile, with the old commands.
            Err(error) if error.code == Code::AlreadySettled && !self.is_requested() => {
                return Ok(false);
            }
            resumed => resumed?,
        }
        let has_new_scripts = key.is_some()
            && before
                .fingerprint
                .zip(before.key.as_deref())
                .is_some_and(|(input, key)| {
                    RunKey::is_derived(key)
                        && !RunKey::new(&old, &definition.dir, input)
                            .with_env_of(key)
                            .matches(key)
                });
        let keys = before.key.as_deref().zip(key);
        let has_new_env = keys.is_some_and(|(old, new)| RunKey::has_other_env(old, new));
        let stages = stored.spec.stages.iter().zip(&old.stages);
        let changes = stages.map(|(new, old)| match new.has_work_of(old) {
            false => Change::Command,
            true if has_new_env => Change::Variables,
            true if has_new_scripts && !scripts(new, &definition.dir).is_empty() => Change::Script,
            true => Change::None,
        });
        let after = run.view().await?;
        say(summary(before, &after, &Vec::from_iter(changes)));
        Ok(true)
    }
}

fn cannot_repeat() -> Failure {
    Failure::refused(
        "--from: the run with this key is completed, and repeating it needs machine level 3; pass another --key, or update all \
         nodes and run `quorate cluster upgrade`",
    )
}

/// Returns the runs of a pipeline, oldest first, or none if this client may not list them.
pub(super) async fn runs_of(queue: &Queue, pipeline: &Name) -> Outcome<Vec<RunView>> {
    match queue.runs(pipeline.as_str(), usize::MAX).await {
        Err(error) if error.code == Code::Forbidden => Ok(Vec::new()),
        runs => Ok(runs?),
    }
}

/// Refuses a new local run if another one has waiting jobs. The runs share their queues, so those jobs would come first.
pub(super) fn refuse_beside_unfinished(runs: &[RunView]) -> Outcome {
    let mut unfinished = runs.iter().filter(|it| !it.state.is_final());
    match unfinished.find(|it| it.stages.iter().any(|it| it.counts.unfinished() > 0)) {
        None => Ok(()),
        Some(RunView { id, pipeline, .. }) => Err(Failure::refused(format!(
            "run {id} has another input or other stages, and is unfinished; repeat its command to continue it, or end it with \
             `quorate pipeline cancel {pipeline} {id} --local`"
        ))),
    }
}

/// Stores the definition, and returns the current version.
pub(super) async fn store(
    to: &Connection,
    definition: &Definition,
    is_local: bool,
) -> Outcome<PipelineView> {
    let before = match to.queue.pipeline(definition.name.as_str(), None).await {
        Err(error) if error.code == Code::NotFound => None,
        before => Some(before?),
    };
    let stored = definition.apply_to(to).await?;
    // Workers read parameters and declared files from the cluster.
    let served = |it: &Stage| {
        (
            it.name.clone(),
            it.kind,
            it.queue.clone(),
            it.command.clone(),
            it.http.clone(),
            (it.image.clone(), it.resources.clone()),
        )
    };
    let needs_restart = before.is_some_and(|before| {
        let (old, new) = (&before.spec, &stored.spec);
        match old.is_edition_2() && new.is_edition_2() {
            true => old
                .stages
                .iter()
                .map(served)
                .ne(new.stages.iter().map(served)),
            false => before.version != stored.version,
        }
    });
    if needs_restart && !is_local {
        say(format_args!(
            "the pipeline is now version {}; restart the workers of the stages whose commands have changed, unless they have this file",
            stored.version
        ));
    }
    Ok(stored)
}

/// The correction of a stage.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    None,
    /// It has a script, and any of the scripts of the pipeline has changed.
    Script,
    /// The values of `--env` have changed, or the old ones are unknown.
    Variables,
    Command,
}

/// Says which jobs a resumed run has kept.
fn summary(before: &RunView, after: &RunView, changes: &[Change]) -> String {
    let mut text = format!("run {} continues with version {}", after.id, after.version);
    for ((old, new), change) in before.stages.iter().zip(&after.stages).zip(changes) {
        let (name, completed) = (&old.name, old.counts.completed);
        let kept = count(completed, "completed job");
        let mut parts = Vec::new();
        if new.counts.completed < completed {
            parts.push(format!("repeats {kept}"));
        } else if completed > 0 && *change == Change::Script {
            parts.push(format!("keeps {kept}, even if its script has changed"));
        } else if completed > 0 && *change == Change::Variables {
            parts.push(format!(
                "keeps {kept} that may have had other values of --env or another image, which `--from {name}` would repeat"
            ));
        } else if completed > 0 && *change == Change::Command {
            parts.push(format!(
                "keeps {kept} from the old command, which `--from {name}` would repeat"
            ));
        } else if completed > 0 {
            parts.push(format!("keeps {kept}"));
        }
        let dead = old.counts.dead - old.skipped;
        parts.extend((dead > 0).then(|| format!("retries {}", count(dead, "dead job"))));
        if !parts.is_empty() {
            text += &format!("\n  stage {name} {}", parts.join(", and "));
        }
    }
    text
}
