//! Chooses the run of a command in edition 2.
//!
//! An unfinished run continues only if its results will equal those of a new run. In any doubt a new run starts, which costs
//! little, because the cache has the finished work. Only `--resume` and `--key` keep a run whose work may be outdated.

use super::definition::Definition;
use super::resume::{Resume, local_flag, refuse_beside_unfinished, runs_of, say};
use super::watch::is_stuck;
use crate::errors::{Failure, Outcome};
use quorate_runner::run::keys::{FROM, is_work_key, resumed_key, work_of};
use quorate_runner::run::lost::has_lost_files;
use quorate_work_queue::{
    Blobs, Code, Error, Name, NewRun, PipelineSpec, PipelineView, Queue, Run, RunState, RunView,
};
use std::collections::BTreeMap;

/// The run that a command asks for.
pub(super) struct Wanted<'a> {
    pub(super) queue: &'a Queue,
    pub(super) store: Option<&'a Blobs>,
    pub(super) definition: &'a Definition,
    pub(super) stored: &'a PipelineView,
    pub(super) options: &'a Resume,
    pub(super) params: &'a BTreeMap<String, String>,
    /// The hash of the items and the parameters.
    pub(super) fingerprint: u64,
    pub(super) is_local: bool,
}

const OTHER_WORK: &str =
    "it has other inputs, parameters, commands, images, scripts, files or variables";

impl Wanted<'_> {
    /// Returns the run for a derived key, and cancels the runs that it replaces.
    pub(super) async fn by_work(&self, key: &str) -> Outcome<Run> {
        let runs = runs_of(self.queue, &self.stored.name).await?;
        let (own, others): (Vec<_>, Vec<_>) = runs
            .into_iter()
            .partition(|run| is_replaceable(run) && (self.is_local || self.has_input_of(run)));
        let from = self
            .options
            .from
            .as_ref()
            .or_else(|| self.pending_from(&own, key));
        let key = &*from.map_or_else(|| key.to_owned(), |from| format!("{key}{FROM}{from}"));
        let same = own.iter().find(|run| run.key.as_deref() == Some(key));
        let similar = same.or_else(|| own.iter().rfind(|run| self.has_input_of(run)));
        let run = match (same, similar) {
            (_, Some(old)) if self.options.resume => {
                // On a cluster, the scripts of the workers may have changed even if the key has not.
                let is_unchanged = self.is_local && same.is_some();
                let key = (!is_unchanged).then(|| resumed_key(old.id));
                self.resume(old, key.as_deref()).await?
            }
            (Some(old), _) => {
                match self.obstacle(old).await? {
                    None => self.continue_run(old).await?,
                    // The new run needs the key of the old one, so that one ends first.
                    Some(reason) => {
                        self.check_alone(&others)?;
                        self.cancel(old, reason).await?;
                    }
                }
                self.start(key, from, true).await?
            }
            (None, _) => {
                self.check_alone(&others)?;
                let run = self.start(key, from, true).await?;
                if self.options.resume {
                    say(
                        "no unfinished run has this input and these parameters, so a new one has started",
                    );
                }
                run
            }
        };
        for old in &own {
            if old.id != run.id() && old.key.as_deref() != Some(key) {
                let reason = match old.key.as_deref() == Some(resumed_key(old.id).as_str()) {
                    true => "it was resumed, and may have results of old commands",
                    false if self.options.from.is_some() => "--from starts a new run",
                    false => OTHER_WORK,
                };
                self.cancel(old, reason).await?;
            }
        }
        Ok(run)
    }

    /// Returns the run for the key of `--key`.
    pub(super) async fn by_own_key(&self, key: &str) -> Outcome<Run> {
        let runs = runs_of(self.queue, &self.stored.name).await?;
        let has_key = |it: &RunView| it.key.as_deref() == Some(key);
        let (replaced, others): (Vec<_>, Vec<_>) = runs
            .into_iter()
            .partition(|run| self.is_local && is_replaceable(run) && !has_key(run));
        let again = self.options.from.is_some();
        let counts =
            |it: &RunView| !it.state.is_final() || (it.state == RunState::Completed && !again);
        let run = match others.iter().rfind(|it| has_key(it) && counts(it)) {
            None => {
                self.check_alone(&others)?;
                self.start(key, self.options.from.as_ref(), again).await?
            }
            Some(old) if !self.has_input_of(old) => {
                return Err(self.refusal(old, "has another input or other parameters"));
            }
            Some(old) if old.state.is_final() => {
                say(format_args!(
                    "run {} has the same key and is completed; for results of the current commands, omit --key or pass another one",
                    old.id
                ));
                return self.start(key, None, false).await;
            }
            Some(old) if self.options.resume => self.resume(old, None).await?,
            Some(old) => {
                self.check_unchanged(old).await?;
                say(
                    "with --key, a run keeps its completed jobs even if scripts or variables have changed",
                );
                if again {
                    self.resume(old, None).await?
                } else {
                    self.continue_run(old).await?;
                    self.start(key, None, false).await?
                }
            }
        };
        for old in &replaced {
            self.cancel(old, "it has another key").await?;
        }
        Ok(run)
    }

    /// Returns the stage that an unfinished run still forces. Without it, the jobs that it has not reached would take the results that
    /// the user wanted to replace.
    fn pending_from(&self, runs: &[RunView], key: &str) -> Option<&Name> {
        runs.iter().rev().find_map(|run| {
            let (work, from) = run.key.as_deref()?.split_once(FROM)?;
            let stage = self
                .stored
                .spec
                .stages
                .iter()
                .find(|it| it.name.as_str() == from)?;
            (work == key || !is_stuck(run)).then(|| {
                say(format_args!(
                    "--from {from} still applies, because run {} is unfinished",
                    run.id
                ));
                &stage.name
            })
        })
    }

    fn has_input_of(&self, run: &RunView) -> bool {
        run.fingerprint == Some(self.fingerprint)
    }

    fn check_alone(&self, others: &[RunView]) -> Outcome {
        match self.is_local {
            true => refuse_beside_unfinished(others),
            false => Ok(()),
        }
    }

    /// Returns the reason why an unfinished run with the same derived key does not continue.
    async fn obstacle(&self, run: &RunView) -> Outcome<Option<&'static str>> {
        let (old, stages) = (self.spec_of(run).await?, &self.stored.spec.stages);
        let is_cheap = is_cheap_to_repeat(&self.stored.spec, run);
        let mut pairs = stages.iter().zip(&old.stages);
        Ok(if self.options.from.is_some() && is_stuck(run) {
            Some("--from starts a new run")
        } else if run.stages.iter().any(|it| it.mixed) {
            Some("its jobs ran with different images, scripts or variables")
        } else if !stages
            .iter()
            .map(work_of)
            .eq(old.stages.iter().map(work_of))
        {
            // Another client has moved it to another version.
            Some(OTHER_WORK)
        } else if pairs.any(|(new, old)| new.job.requires != old.job.requires) {
            Some("its jobs require other resources")
        } else if !self.is_local && is_stuck(run) && is_cheap {
            Some("only dead jobs are left, and the scripts of the workers may have changed")
        } else if self.has_lost_files(run).await? {
            Some("some of its files are no longer in the blob store")
        } else {
            None
        })
    }

    /// Fails if a run with the key of `--key` would keep outdated work, or cannot be completed.
    async fn check_unchanged(&self, run: &RunView) -> Outcome {
        let (old, new) = (self.spec_of(run).await?, &self.stored.spec);
        if !new.has_graph_of(&old) {
            return Err(self.refusal(run, "has other stages"));
        }
        let repeated = new.stages_from(self.options.from.as_ref());
        let stages = new.stages.iter().zip(&old.stages).zip(&run.stages);
        for (((new, old), view), is_repeated) in stages.zip(repeated) {
            if !is_repeated && (view.mixed || work_of(new) != work_of(old)) {
                return Err(Failure::refused(format!(
                    "run {} has the same key, but the work of stage {name} has changed; add `--from {name}` to repeat that stage, \
                     or --resume to keep its completed jobs",
                    run.id,
                    name = new.name
                )));
            }
        }
        if self.options.from.is_none() && self.has_lost_files(run).await? {
            return Err(self.refusal(run, "some of its files are no longer in the blob store"));
        }
        Ok(())
    }

    fn refusal(&self, run: &RunView, problem: &str) -> Failure {
        let (id, name, flag) = (run.id, &run.pipeline, local_flag(self.is_local));
        let remedy = match run.state.is_final() {
            true => "pass another --key".to_owned(),
            false => format!("end it with `quorate pipeline cancel {name} {id}{flag}`"),
        };
        Failure::refused(format!(
            "run {id} has the same key, but {problem}; {remedy}"
        ))
    }

    async fn spec_of(&self, run: &RunView) -> Outcome<PipelineSpec> {
        let stored = self
            .queue
            .pipeline(run.pipeline.as_str(), Some(run.version));
        Ok(stored.await?.spec)
    }

    fn open(&self, run: &RunView) -> Outcome<Run> {
        Ok(self.queue.open_run(run.pipeline.as_str(), run.id)?)
    }

    async fn has_lost_files(&self, view: &RunView) -> Outcome<bool> {
        let Some(store) = self.store else {
            return Ok(false);
        };
        let run = self.open(view)?;
        Ok(Box::pin(has_lost_files(self.queue, store, &run, view)).await)
    }

    /// Starts a run, or returns the one with this key. With `again`, a completed one does not count.
    async fn start(&self, key: &str, from: Option<&Name>, again: bool) -> Outcome<Run> {
        let mut new = NewRun::default();
        (new.key, new.again) = (Some(key.into()), again);
        (new.open, new.fingerprint) = (true, Some(self.fingerprint));
        (new.params, new.from) = (self.params.clone(), from.cloned());
        let starting = self.queue.start_run(self.stored.name.as_str(), new);
        let run = starting.await?;
        if !run.is_existing() && run.view().await?.version != self.stored.version {
            run.cancel().await?;
            return Err(Failure::temporary(
                "another client has replaced the pipeline meanwhile; repeat the command",
            ));
        }
        Ok(run)
    }

    /// Moves a run to the stored version, which has the same work, and retries its dead jobs.
    async fn continue_run(&self, run: &RunView) -> Outcome {
        let is_held = run.state == RunState::Held;
        if is_held || run.version != self.stored.version {
            was_unfinished(self.open(run)?.resume(None, None).await)?;
        }
        let retries = if is_held {
            ", and retries its dead jobs"
        } else {
            ""
        };
        say(format_args!("run {} continues{retries}", run.id));
        Ok(())
    }

    async fn resume(&self, run: &RunView, key: Option<&str>) -> Outcome<Run> {
        let pipeline = (self.definition, self.stored);
        let resumed = self
            .options
            .resume(self.queue, pipeline, run, key, self.is_local);
        Box::pin(resumed).await?;
        self.open(run)
    }

    async fn cancel(&self, run: &RunView, reason: &str) -> Outcome {
        if was_unfinished(self.open(run)?.cancel().await)? {
            say(format_args!(
                "run {} is cancelled and replaced, because {reason}; its cached results stay",
                run.id
            ));
        }
        Ok(())
    }
}

/// Whether a new run would take all valid work of this one from the cache, and would not try a skipped job again.
pub(super) fn is_cheap_to_repeat(spec: &PipelineSpec, run: &RunView) -> bool {
    spec.stages.iter().all(|it| it.cache != Some(false))
        && run.stages.iter().all(|it| it.skipped == 0 && !it.unpinned)
}

fn is_replaceable(run: &RunView) -> bool {
    !run.state.is_final() && run.key.as_deref().is_some_and(is_work_key)
}

/// Returns false if a request has failed only because its run has ended meanwhile.
fn was_unfinished(result: Result<(), Error>) -> Result<bool, Error> {
    match result {
        Err(error) if error.code == Code::AlreadySettled => Ok(false),
        result => result.map(|()| true),
    }
}
