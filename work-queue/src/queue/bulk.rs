//! Cancels the jobs of a queue that match a filter, for the Rust library and the API.

use super::Queue;
use crate::check::within;
use crate::machine::{Answer, Command, JobId, Query, Reply, State, limits};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_core::error::{Code, Error};
use quorate_core::text;
use quorate_core::types::Name;
use std::sync::Arc;

/// The limit on the pages of jobs that one request reads. A page has up to 1,000 jobs, and examines up to 5,000 for a label.
const PAGES_MAX: usize = 10;

/// The number of cancellations in flight, which share log entries.
const IN_FLIGHT_MAX: usize = 200;

/// Selects jobs for [`Queue::cancel_jobs`], which must match all filters. The default selects all ready jobs.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct JobSelection {
    /// The state of the jobs: ready, delayed, blocked, leased or dead.
    pub state: State,
    /// Only jobs with this label: key and value.
    pub label: Option<(Arc<str>, Arc<str>)>,
    /// Only jobs after this one.
    pub(crate) after: Option<JobId>,
    /// Only this job and earlier ones. With the [`last`](CancelledJobs::last) job of a dry run, later jobs are not cancelled.
    pub through: Option<JobId>,
    /// Whether the jobs are only counted, and not changed.
    pub dry_run: bool,
}

impl Default for JobSelection {
    fn default() -> Self {
        Self {
            state: State::Ready,
            label: None,
            after: None,
            through: None,
            dry_run: false,
        }
    }
}

/// The outcome of [`Queue::cancel_jobs`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct CancelledJobs {
    /// The number of jobs that were cancelled, or that a dry run has selected.
    pub count: u64,
    /// Whether a selected job belongs to a run, which is cancelled with it.
    pub has_runs: bool,
    /// The last selected job.
    pub last: Option<JobId>,
    /// The job after which another request continues, if not all jobs were examined.
    pub(crate) next: Option<JobId>,
}

impl Queue {
    /// Cancels the selected jobs of a queue. A job that changes its state meanwhile is cancelled too, unless it is completed. This
    /// sends one request for each job, so an error or a dropped future may leave some of them as they are.
    pub async fn cancel_jobs(
        &self,
        queue: &str,
        mut selection: JobSelection,
    ) -> Result<CancelledJobs, Error> {
        let (queue, mut total) = (Name::new(queue)?, CancelledJobs::default());
        loop {
            let query = |query| self.query(query);
            let execute = |command| self.execute(command);
            let part = match cancel_selected(&queue, &selection, query, execute).await {
                Err(error) if total.count > 0 && !selection.dry_run => {
                    let count = text::count(total.count, "job");
                    return Err(within(format!("after cancelling {count}"), error));
                }
                part => part?,
            };
            total.count += part.count;
            total.has_runs |= part.has_runs;
            total.last = part.last.or(total.last);
            selection.after = part.next;
            if part.next.is_none() {
                return Ok(total);
            }
        }
    }
}

/// Cancels the selected jobs of at most [`PAGES_MAX`] pages, each with its own command.
pub(crate) async fn cancel_selected<Q, E>(
    queue: &Name,
    selection: &JobSelection,
    query: impl Fn(Query) -> Q,
    execute: impl Fn(Command) -> E,
) -> Result<CancelledJobs, Error>
where
    Q: Future<Output = Result<Answer, Error>>,
    E: Future<Output = Result<Reply, Error>>,
{
    let (state, mut after, through) = (selection.state, selection.after, selection.through);
    ensure!(
        !matches!(state, State::Completed | State::Cancelled),
        InvalidArgument,
        "state: {state} jobs cannot be cancelled; select another state"
    );
    let is_in_range = |job: &JobId| through.is_none_or(|through| *job <= through);
    let (mut jobs, mut has_runs) = (Vec::new(), false);
    for _ in 0..PAGES_MAX {
        let page = Query::Jobs {
            queue: queue.clone(),
            state: Some(state),
            label: selection.label.clone(),
            after,
            limit: limits::PAGE_MAX,
        };
        let (page, next) = query(page).await?.jobs()?;
        for job in page.iter().filter(|job| is_in_range(&job.id)) {
            jobs.push(job.id);
            has_runs |= job.stage.is_some();
        }
        after = next.filter(is_in_range);
        if after.is_none() {
            break;
        }
    }
    let mut cancelled = CancelledJobs {
        count: jobs.len() as u64,
        has_runs,
        last: jobs.last().copied(),
        next: after,
    };
    if !selection.dry_run {
        let execute = &execute;
        let cancel = |job| async move {
            match execute(Command::CancelJob { job }).await {
                Ok(_) => Ok(1),
                // The job has been completed or has moved in the meantime.
                Err(error) if matches!(error.code, Code::AlreadySettled | Code::NotFound) => Ok(0),
                Err(error) => {
                    let detail = format!(
                        "only some of the jobs may have been cancelled; repeat the request: {}",
                        error.detail
                    );
                    Err(Error::new(Code::OutcomeUnknown, detail))
                }
            }
        };
        let counts = stream::iter(jobs)
            .map(cancel)
            .buffer_unordered(IN_FLIGHT_MAX);
        cancelled.count = counts.try_collect::<Vec<u64>>().await?.iter().sum();
    }
    Ok(cancelled)
}
