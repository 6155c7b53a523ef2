//! Chooses the run that serves a request, so that the same request continues the same run and never keeps a stale result.
//!
//! `key` derives a key from all work. `decide` compares it with the earlier runs, and returns steps. This module gathers the
//! facts for that decision, and executes the steps.

mod decide;
pub(crate) mod environment;
pub(crate) mod key;
pub(crate) mod known;
mod lost;
mod repeated;
mod resume;
#[cfg(test)]
mod tests;

pub(crate) use decide::{Key, is_cheap_to_repeat};
pub use known::is_stuck;
pub(crate) use lost::{files_of, has_lost_files, until_lost};
pub use resume::ResumeOptions;
pub(crate) use resume::retry;

use crate::agent::Outlook;
use crate::error::{Error, Result};
use crate::event::Events;
use decide::{Choice, Inspection, Step};
use environment::changed_scripts;
use known::KnownRun;
use quorate_core::fixed_words::has_other_items;
use quorate_work_queue::errors::Code;
use quorate_work_queue::files::{Blob, Blobs};
use quorate_work_queue::pipelines::{
    NewRun, PipelineSpec, PipelineView, Run, RunEnvironment, RunId, RunView,
};
use quorate_work_queue::queues::Name;
use quorate_work_queue::{Error as QueueError, Queue};
use std::collections::BTreeMap;

/// Acts on the runs of a stored pipeline for one request.
pub(crate) struct Chooser<'a> {
    pub(crate) queue: &'a Queue,
    /// The current version.
    pub(crate) stored: &'a PipelineView,
    pub(crate) options: &'a ResumeOptions,
    /// What this host decides for the workers.
    pub(crate) environment: &'a RunEnvironment,
    pub(crate) is_local: bool,
    pub(crate) events: &'a Events,
}

/// What the run for a request must have.
pub(crate) struct RunCriteria<'a> {
    pub(crate) key: Key<'a>,
    /// The hash of the items and the parameters.
    pub(crate) fingerprint: u64,
    pub(crate) params: &'a BTreeMap<String, String>,
    /// See [`NewRun::absent_files`].
    pub(crate) absent_files: Option<Blob>,
    /// The store as the workers see it, and as the client does. They differ in their stand-ins.
    pub(crate) store: Option<&'a Blobs>,
    pub(crate) own_store: Option<&'a Blobs>,
}

impl Chooser<'_> {
    /// Returns the completed local run that has this key and meets the outlook, if there is one.
    pub(crate) async fn repeated(
        &self,
        key: &str,
        outlook: &Outlook,
        store: &Blobs,
    ) -> Result<Option<Run>> {
        let views = self.runs().await?;
        let is_same = |view: &&RunView| {
            view.key.as_deref() == Some(key) && view.version == self.stored.version
        };
        let Some(view) = views.iter().rfind(is_same) else {
            return Ok(None);
        };
        // The usual choice cancels unfinished runs, or inherits their `--from`.
        let is_alone = views.iter().all(|view| view.state.is_final());
        let run = (&self.open(view.id)?, view);
        if !is_alone || !repeated::is_repeated(run, outlook, &self.stored.spec, store).await {
            return Ok(None);
        }
        let mut new = open_run(key, view.fingerprint.unwrap_or_default(), false);
        new.params.clone_from(&view.params);
        self.start(new).await.map(Some)
    }

    /// Returns the run for a request, and cancels the runs that it replaces.
    pub(crate) async fn choose(&self, criteria: &RunCriteria<'_>) -> Result<Run> {
        let fingerprint = criteria.fingerprint;
        let views = self.runs().await?;
        let runs: Vec<KnownRun> = views.iter().map(KnownRun::of).collect();
        let choice = Choice {
            pipeline: &self.stored.name,
            spec: &self.stored.spec,
            version: self.stored.version,
            runs: &runs,
            key: criteria.key,
            fingerprint,
            options: self.options,
            is_local: self.is_local,
        };
        let inspection = match choice.candidate() {
            Some(run) => Some(self.inspect(view_of(&views, run.id), criteria).await?),
            None => None,
        };

        let mut chosen = None;
        for step in choice.decide(inspection.as_ref())? {
            match step {
                Step::Notice(text) => self.events.notice(text),
                Step::Cancel { run, reason } => self.cancel(run, reason).await?,
                Step::Continue {
                    run,
                    retries_dead_jobs,
                    changes_version,
                } => {
                    self.continue_run(run, retries_dead_jobs, changes_version)
                        .await?;
                }
                Step::Resume { run, key } => {
                    chosen = Some(self.resume(view_of(&views, run), key.as_deref()).await?);
                }
                Step::Start { key, from, again } => {
                    let mut new = open_run(&key, fingerprint, again);
                    new.params = criteria.params.clone();
                    new.absent_files.clone_from(&criteria.absent_files);
                    new.from = from;
                    chosen = Some(self.start(new).await?);
                }
            }
        }
        Ok(chosen.expect("each decision starts or resumes a run"))
    }

    async fn runs(&self) -> Result<Vec<RunView>> {
        visible_runs(self.queue, &self.stored.name).await
    }

    /// Returns the definition in the version of a run.
    async fn spec_of(&self, run: &RunView) -> Result<PipelineSpec> {
        let name = self.stored.name.as_str();
        Ok(self.queue.pipeline(name, Some(run.version)).await?.spec)
    }

    fn open(&self, run: RunId) -> Result<Run> {
        Ok(self.queue.open_run(self.stored.name.as_str(), run)?)
    }

    async fn inspect(&self, view: &RunView, criteria: &RunCriteria<'_>) -> Result<Inspection> {
        let spec = self.spec_of(view).await?;
        let has_lost_files = match criteria.store.zip(criteria.own_store) {
            Some(stores) => has_lost_files(self.queue, stores, &self.open(view.id)?, view).await,
            None => false,
        };
        let carried = view.environment.as_ref();
        Ok(Inspection {
            spec,
            has_lost_files,
            changed_scripts: changed_scripts(self.environment, carried),
            has_other_locale: carried
                .is_some_and(|run| run.variables != self.environment.variables),
            has_dead_emitter: self.has_dead_emitter(view).await,
        })
    }

    /// If a new run would repeat valid work, such a job counts only once its retry has emitted other items.
    async fn has_dead_emitter(&self, view: &RunView) -> bool {
        let is_cheap = is_cheap_to_repeat(&self.stored.spec, &KnownRun::of(view));
        for id in view.stages.iter().flat_map(|stage| &stage.dead_jobs) {
            if let Ok(job) = self.queue.get(*id).await
                && job.stage.is_some_and(|info| info.emitted > 0)
                && (is_cheap || has_other_items(&job.dead_reason))
            {
                return true;
            }
        }
        false
    }

    async fn start(&self, mut new: NewRun) -> Result<Run> {
        new.environment = Some(self.environment.clone());
        let run = self.queue.start_run(self.stored.name.as_str(), new).await?;
        if !run.is_existing() && run.view().await?.version != self.stored.version {
            run.cancel().await?;
            return Err(Error::temporary(
                "another client has replaced the pipeline meanwhile; repeat the command",
            ));
        }
        Ok(run)
    }

    async fn continue_run(
        &self,
        run: RunId,
        retries_dead_jobs: bool,
        changes_version: bool,
    ) -> Result<()> {
        if retries_dead_jobs || changes_version {
            was_unfinished(self.open(run)?.resume(None, None).await)?;
        }
        let mut text = format!("run {run} continues");
        if retries_dead_jobs {
            text += ", and retries its dead jobs";
        }
        self.events.notice(text);
        Ok(())
    }

    async fn cancel(&self, run: RunId, reason: &str) -> Result<()> {
        if was_unfinished(self.open(run)?.cancel().await)? {
            self.events.notice(format_args!(
                "run {run} is cancelled and replaced, because {reason}; its cached results stay"
            ));
        }
        Ok(())
    }
}

/// Returns the runs of a pipeline, oldest first, or none if this client may not list them.
pub(crate) async fn visible_runs(queue: &Queue, pipeline: &Name) -> Result<Vec<RunView>> {
    match queue.runs(pipeline.as_str(), usize::MAX).await {
        Err(error) if error.code == Code::Forbidden => Ok(Vec::new()),
        runs => Ok(runs?),
    }
}

/// Returns the request for a run that receives its items later. With `again`, a completed run with this key does not count.
fn open_run(key: &str, fingerprint: u64, again: bool) -> NewRun {
    let mut new = NewRun::default();
    new.key = Some(key.into());
    new.again = again;
    new.open = true;
    new.fingerprint = Some(fingerprint);
    new
}

fn view_of(views: &[RunView], run: RunId) -> &RunView {
    let view = views.iter().find(|view| view.id == run);
    view.expect("a decision names only the runs that it has received")
}

/// Returns false if a request has failed only because its run has ended meanwhile.
fn was_unfinished(result: Result<(), QueueError>) -> Result<bool, QueueError> {
    match result {
        Err(error) if error.code == Code::AlreadySettled => Ok(false),
        result => result.map(|()| true),
    }
}
