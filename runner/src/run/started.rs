//! Takes a chosen run to its end. The caller watches it, because the command line and the library show it differently.

use super::ValidatedRun;
use super::feed::Feeder;
use super::plan::{Plan, Trust};
use super::stale::{self, Stamps};
use crate::choice::known::KnownRun;
use crate::choice::{is_cheap_to_repeat, until_lost};
use crate::error::{Error, Result};
use crate::inputs::content::Content;
use crate::results::WrittenFile;
use crate::runner::Runner;
use quorate_work_queue::files::{Blob, Blobs};
use quorate_work_queue::pipelines::{PipelineSpec, Run, RunEnvironment, RunView};
use quorate_work_queue::workers::CancellationToken;

/// The run that serves a request.
pub struct StartedRun<'a> {
    /// Its handle in the queue.
    pub run: Run,
    /// The state of the run before this process has added any input.
    pub first: RunView,
    pub(super) validated: &'a ValidatedRun,
    pub(super) runner: &'a Runner,
    /// The stored definition.
    pub(super) spec: PipelineSpec,
    pub(super) store: Option<Blobs>,
    /// The items, with their hashed files.
    pub(super) content: Content,
    /// The state of the files of the commands at the start.
    pub(super) stamps: Stamps,
    /// What this host has asked of the workers. A run with a key of the user can have another locale.
    pub(super) environment: RunEnvironment,
    pub(super) plan: Option<Plan>,
    pub(super) trust: Trust,
    /// The number of earlier runs of the same request.
    pub(super) predecessors: u32,
}

/// How the wait for a run has ended. `E` is the error type of its watcher.
pub enum Ending<E> {
    /// The run is completed, and the directory of the results has these files.
    Completed(Vec<WrittenFile>),
    /// The watcher has given up, because only dead jobs are left, or no worker can run a stage.
    Held {
        /// What the watcher has reported.
        error: E,
        /// Why the results so far could not be written.
        delivery: Option<Error>,
    },
    /// The results of the run are outdated, or a job needs a file that its plan has left out. [`StartedRun::successor`] replaces it.
    Replaced,
    /// The caller has stopped waiting. The run is not cancelled.
    Interrupted,
}

impl<'a> StartedRun<'a> {
    /// Uploads the files, and adds the items that the run does not have yet.
    pub(super) async fn feed(&self) -> Result<()> {
        let request = &self.validated.request;
        let hashes = &self.validated.hashes;
        let feeder = Feeder {
            queue: &self.runner.queue,
            store: self.store.as_ref(),
            is_local: self.runner.is_local(),
            run: &self.run,
            view: &self.first,
            events: &request.events,
        };
        let content = self.content.clone();
        let fed = if let Some(pace) = self.pace(&content) {
            let is_read = |input: &Blob| self.plan.as_ref().is_none_or(|plan| plan.needs(input));
            feeder.in_portions(content, pace, is_read).await
        } else {
            let plan = self.plan.as_ref().filter(|_| self.relies_on_plan());
            let needs_copy = |input: &Blob| plan.is_none_or(|plan| plan.needs(input));
            feeder.content(content, hashes, needs_copy).await
        };
        // The run can take days, and a kill would lose the names of the uploaded copies.
        hashes.save();
        fed
    }

    /// Feeds the run and executes its local jobs until `watching` ends or `stop` is cancelled, and then delivers the results.
    /// `watching` returns `None` once the run is completed, and an error within `Some` if it gives up.
    pub async fn follow<E: From<Error>>(
        &self,
        watching: impl Future<Output = Result<Option<E>, E>>,
        stop: &CancellationToken,
    ) -> Result<Ending<E>, E> {
        let request = &self.validated.request;
        let waiting = Box::pin(self.wait_and_deliver(watching));
        let ended = match request.workers.as_ref().zip(self.runner.host.as_ref()) {
            Some((workers, host)) => workers.work_until(host, &self.first, waiting, stop).await?,
            None => stop.run_until_cancelled(waiting).await,
        };
        ended.unwrap_or(Ok(Ending::Interrupted))
    }

    /// Starts the run that must follow this one, if any. It takes all valid work from the cache.
    ///
    /// A replaced run has a successor. So does an earlier run on a cluster that this request has completed, because the workers may
    /// have changed meanwhile, unless that would repeat valid work.
    pub async fn successor<E>(&self, ending: &Ending<E>) -> Result<Option<Self>> {
        let request = &self.validated.request;
        if matches!(ending, Ending::Replaced) {
            let mut started =
                Box::pin(self.validated.start_with(self.runner, Trust::Nothing)).await?;
            started.predecessors = self.predecessors + 1;
            return Ok(Some(started));
        }
        let is_chosen_by_user = request.key.is_some() || request.resume.is_requested();
        if self.runner.is_local()
            || is_chosen_by_user
            || !self.run.is_existing()
            || self.predecessors > 0
        {
            return Ok(None);
        }
        if !is_cheap_to_repeat(&self.spec, &KnownRun::of(&self.run.view().await?)) {
            return Ok(None);
        }
        request.events.notice(
            "the workers may have changed during that run, so a new one checks its results against the cache",
        );
        let mut started = Box::pin(self.validated.start(self.runner)).await?;
        started.predecessors = 1;
        Ok(Some(started))
    }

    /// Whether the run lacks files that a job would need if the forecast is wrong.
    fn relies_on_plan(&self) -> bool {
        self.trust == Trust::Forecast && self.first.absent_files.is_some()
    }

    async fn wait_and_deliver<E: From<Error>>(
        &self,
        watching: impl Future<Output = Result<Option<E>, E>>,
    ) -> Result<Ending<E>, E> {
        let feeding = async { Ok(self.feed().await?) };
        let ((), held) = tokio::select! {
            ended = futures::future::try_join(feeding, watching) => ended?,
            error = until_lost(&self.runner.queue, self.store.clone(), &self.run) => return Ok(self.replace(error).await?),
            error = Box::pin(self.until_unserved()) => return Err(error.into()),
            never = Box::pin(self.spill_continuously()) => match never {},
        };
        match held {
            Some(error) => Ok(Box::pin(self.end_early(error)).await?),
            None => Ok(Box::pin(self.complete()).await?),
        }
    }

    /// Waits until a local run has only jobs left for which this host lacks the resources.
    async fn until_unserved(&self) -> Error {
        match &self.validated.request.workers {
            Some(workers) => workers.until_unserved(&self.run).await,
            None => std::future::pending().await,
        }
    }

    /// Delivers the results so far of a run whose watcher has given up, unless a new run can go further.
    async fn end_early<E>(&self, error: E) -> Result<Ending<E>> {
        let view = self.run.view_through_outages().await?;
        if let Some(edit) = self.declined_edit(&view).await? {
            return self.repeat(&view, edit);
        }
        let delivery = self.deliver().await.err();
        Ok(Ending::Held { error, delivery })
    }

    /// Delivers the results of a completed run, unless they are outdated.
    async fn complete<E>(&self) -> Result<Ending<E>> {
        let request = &self.validated.request;
        let view = self.run.view_through_outages().await?;
        let stamps = Stamps::take(&self.spec, request);
        if let Some(outdated) = self.outdated(&view, &stamps) {
            return self.repeat(&view, outdated);
        }
        let written = self.deliver().await;
        self.forget_repeated().await;
        self.stamps.report_uncached(&stamps, &view, &request.events);
        self.warn_of_unknown_differences(&view);
        if request.destination.is_none() {
            stale::warn_of_small_cache(&self.spec, &self.run, self.store.as_ref(), &request.events)
                .await;
        }
        written.map(Ending::Completed)
    }

    /// Cancels a run that lacks a file because of its plan. Returns the error if the file is lost for another reason.
    async fn replace<E>(&self, lost: Error) -> Result<Ending<E>> {
        if !self.relies_on_plan() {
            return Err(lost);
        }
        self.run.cancel().await?;
        self.validated.request.events.notice(format_args!(
            "run {} is replaced, because a job that was expected to be cached has to run, and needs its files",
            self.first.id
        ));
        Ok(Ending::Replaced)
    }

    async fn deliver(&self) -> Result<Vec<WrittenFile>> {
        let events = &self.validated.request.events;
        let Some(delivery) = &self.validated.delivery else {
            return Ok(Vec::new());
        };
        let written = Box::pin(delivery.deliver(self.runner, &self.run, events)).await;
        if let Err(error) = Box::pin(self.trim()).await
            && written.is_ok()
        {
            events.warn(format_args!("cannot shrink the cache: {error}"));
        }
        written
    }

    async fn forget_repeated(&self) {
        let request = &self.validated.request;
        let is_chosen_by_user = request.key.is_some() || request.resume.is_requested();
        let may_repeat = !is_chosen_by_user && !self.run.is_existing();
        if let Some(host) = self.runner.host.as_ref().filter(|_| may_repeat)
            && let Err(error) = Box::pin(host.forget_repeated(&self.first)).await
        {
            request
                .events
                .warn(format_args!("cannot remove a repeated run: {error}"));
        }
    }
}
