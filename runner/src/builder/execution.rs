//! Takes a run to its end. The work happens in a task, so it does not depend on anyone reading its events.

use super::RunBuilder;
use crate::error::{Error, Result};
use crate::event::{Event, EventKind, Events};
use crate::failures::check_no_dead_jobs;
use crate::local::LocalHost;
use crate::run::{Ending, StartedRun, ValidatedRun};
use crate::runner::Runner;
use crate::watch::{WatchOptions, watch};
use quorate_core::error::Reason;
use quorate_work_queue::Error as QueueError;
use quorate_work_queue::pipelines::{RunId, RunView};
use quorate_work_queue::workers::CancellationToken;
use std::path::PathBuf;
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinError, JoinHandle};
use tokio_util::sync::DropGuard;

/// The number of unread events that are kept. Progress may fill only half of them, so that it cannot displace a warning.
const EVENTS_MAX: usize = 1_024;

/// A run in progress. Dropping it stops the local commands, but does not cancel the run: the same call continues it.
#[derive(Debug)]
#[must_use = "a local run stops when this is dropped; call `finish`"]
pub struct Run {
    id: RunId,
    events: mpsc::Receiver<Event>,
    task: JoinHandle<Result<Summary>>,
    _stop: DropGuard,
}

/// What a completed run has done.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Summary {
    /// The number of jobs whose command has run.
    pub executed: u64,
    /// The number of jobs that took their result from the cache.
    pub cached: u64,
    /// The results in the directory of [`RunBuilder::to`], including those that were up to date already.
    pub files: Vec<PathBuf>,
    /// The final state of the run and of its stages. A new run can follow the first one, if a script was edited meanwhile, or to check
    /// the results of a continued run against the present workers. This is then the state of the last run.
    pub view: RunView,
}

impl RunBuilder {
    /// Hashes the inputs, and starts a run or continues the one that the same call has started. A local runner executes one run at a
    /// time, so this waits for its earlier ones.
    ///
    /// # Errors
    /// The file or an argument is wrong, the queue cannot be used, or a local run has no [supervisor](crate::init).
    pub async fn start(self) -> Result<Run> {
        let (sender, receiver) = mpsc::channel(EVENTS_MAX);
        let events = Events::new(move |event| {
            if event.kind() != EventKind::Progress || sender.capacity() > EVENTS_MAX / 2 {
                let _unless_full = sender.try_send(event);
            }
        });
        let (chosen, on_chosen) = oneshot::channel();
        let stop = CancellationToken::new();
        let task = tokio::spawn(self.execute(events, chosen, stop.clone()));
        let guard = stop.drop_guard();
        let Ok(id) = on_chosen.await else {
            return Err(joined(task.await).expect_err("a task that has chosen no run has failed"));
        };
        Ok(Run {
            id,
            events: receiver,
            task,
            _stop: guard,
        })
    }

    async fn execute(
        self,
        events: Events,
        chosen: oneshot::Sender<RunId>,
        stop: CancellationToken,
    ) -> Result<Summary> {
        let place = self.place.clone();
        let _turn = match place
            .shared_runner()
            .and_then(|runner| runner.host.as_ref())
        {
            Some(host) => Some(host.turn.lock().await),
            None => None,
        };
        let options = WatchOptions {
            file: self.pipeline.to_string(),
            keeps_going: self.keeps_going,
        };
        let validated = until_stopped(&stop, self.validate(&events)).await?;
        let runner = until_stopped(&stop, place.open()).await?;
        let ended = Box::pin(complete(
            &runner, &validated, &options, &events, chosen, &stop,
        ))
        .await;
        place.close(&runner).await;
        ended.map_err(with_advice_for_programs)
    }
}

impl Run {
    /// Returns the ID of the run that was started or continued.
    pub fn id(&self) -> RunId {
        self.id
    }

    /// Waits for the next event, or returns `None` when the run has ended. Cancelling the call loses no event.
    pub async fn next(&mut self) -> Option<Event> {
        self.events.recv().await
    }

    /// Waits until the run is completed and its results are written. Unread events are dropped, including warnings.
    ///
    /// # Errors
    /// If only dead jobs are left, the reason is [`Reason::DeadJobs`], and [`Error::dead_jobs`] has their inputs. The
    /// results of the other inputs are written, and the same call retries the dead jobs. It also fails if no connected worker has the
    /// scripts of the run, or if the results are outdated and a new run cannot correct them.
    pub async fn finish(self) -> Result<Summary> {
        joined(self.task.await)
    }
}

/// Starts the run of a request, sends its ID to `chosen`, and follows it and its successors.
async fn complete(
    runner: &Runner,
    validated: &ValidatedRun,
    options: &WatchOptions,
    events: &Events,
    chosen: oneshot::Sender<RunId>,
    stop: &CancellationToken,
) -> Result<Summary> {
    let _queries = runner.host.as_ref().and_then(LocalHost::serve_queries);
    let mut started = until_stopped(stop, validated.start(runner)).await?;
    let _unless_dropped = chosen.send(started.run.id());

    let mut executed = 0;
    loop {
        let ending = follow(runner, &started, options, events, stop).await?;
        let next = until_stopped(stop, started.successor(&ending)).await?;
        let view = started.run.view().await?;
        let completed: u64 = view.stages.iter().map(|stage| stage.counts.completed).sum();
        executed += completed.saturating_sub(view.stages.iter().map(|stage| stage.cached).sum());
        if let Some(next) = next {
            started = next;
            continue;
        }
        let Ending::Completed(files) = ending else {
            unreachable!("a replaced run has a successor, and the other endings are errors");
        };
        // A later run takes the results of an earlier one from the cache, but their commands have run for this call.
        return Ok(Summary {
            executed,
            cached: completed.saturating_sub(executed),
            files: files.into_iter().map(|file| file.path).collect(),
            view,
        });
    }
}

/// Waits until a run is completed or replaced.
async fn follow(
    runner: &Runner,
    started: &StartedRun<'_>,
    options: &WatchOptions,
    events: &Events,
    stop: &CancellationToken,
) -> Result<Ending<Error>> {
    let watching = Box::pin(watch(runner, &started.run, options, events));
    let ended = started.follow(watching, stop).await;
    if let Some(host) = &runner.host
        && !stop.is_cancelled()
        && let Err(error) = host.collect_blobs().await
    {
        events.warn(format_args!("cannot delete the unused files: {error}"));
    }
    match ended? {
        Ending::Interrupted => Err(QueueError::stopped().into()),
        Ending::Held { error, delivery } => {
            if let Some(problem) = delivery {
                events.warn(format_args!("cannot write the results so far: {problem}"));
            }
            Err(error)
        }
        ending @ Ending::Completed(_) if options.keeps_going => {
            check_no_dead_jobs(runner, &started.run).await?;
            Ok(ending)
        }
        ending => Ok(ending),
    }
}

async fn until_stopped<T>(
    stop: &CancellationToken,
    step: impl Future<Output = Result<T>>,
) -> Result<T> {
    let ended = stop.run_until_cancelled(Box::pin(step)).await;
    ended.unwrap_or_else(|| Err(QueueError::stopped().into()))
}

/// Returns the result of a task, and continues its panic.
pub(super) fn joined<T>(ended: Result<Result<T>, JoinError>) -> Result<T> {
    match ended.map_err(JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        Err(Err(_cancelled)) => Err(QueueError::stopped().into()),
    }
}

/// Replaces the advice that names the settings of the command line.
pub(super) fn with_advice_for_programs(error: Error) -> Error {
    if error.reason() != Some(Reason::NoBlobStore) {
        return error;
    }
    let advice = "the run has files, but its queue has no blob store; pass that of the workers to Queue::blobs";
    Error::config(advice).with_reason(Reason::NoBlobStore)
}
