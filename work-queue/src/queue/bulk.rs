//! Cancels the jobs of a queue that match a filter, for the Rust library and the API.

use super::Queue;
use crate::check::within;
use crate::machine::{Answer, Command, JobFilter, JobId, JobView, Query, Reply, State, limits};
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
    /// See [`JobFilter::error_contains`].
    pub error_contains: Option<Arc<str>>,
    /// See [`JobFilter::cause`].
    pub cause: Option<Arc<str>>,
    /// See [`JobFilter::payload_contains`].
    pub payload_contains: Option<Arc<str>>,
    /// See [`JobFilter::origin`].
    pub origin: Option<Name>,
    /// Whether `state` is ignored.
    pub(crate) has_any_state: bool,
}

impl JobSelection {
    /// Selects the jobs of a filter. If that has no state, it selects all states that can be cancelled, and the member `state` has no
    /// effect.
    pub fn matching(filter: JobFilter) -> Self {
        Self {
            state: filter.state.unwrap_or(State::Ready),
            has_any_state: filter.state.is_none(),
            label: filter.label,
            error_contains: filter.error_contains,
            cause: filter.cause,
            payload_contains: filter.payload_contains,
            origin: filter.origin,
            ..Self::default()
        }
    }

    /// Selects the jobs of a request to the API, in which the default state is ready unless the filter needs a search.
    #[cfg(feature = "server")]
    pub(crate) fn of_request(mut filter: JobFilter) -> Self {
        if !filter.needs_search() {
            filter.state.get_or_insert(State::Ready);
        }
        Self::matching(filter)
    }

    /// Returns its filter.
    pub(crate) fn filter(&self) -> JobFilter {
        JobFilter {
            state: (!self.has_any_state).then_some(self.state),
            label: self.label.clone(),
            error_contains: self.error_contains.clone(),
            cause: self.cause.clone(),
            payload_contains: self.payload_contains.clone(),
            origin: self.origin.clone(),
        }
    }
}

impl Default for JobSelection {
    fn default() -> Self {
        Self {
            state: State::Ready,
            label: None,
            after: None,
            through: None,
            dry_run: false,
            error_contains: None,
            cause: None,
            payload_contains: None,
            origin: None,
            has_any_state: false,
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
    let can_cancel = |job: &&JobView| {
        let has_ended =
            matches!(job.state, State::Completed | State::Cancelled) || job.moved_to.is_some();
        is_in_range(&job.id) && !has_ended
    };
    for _ in 0..PAGES_MAX {
        let page = Query::jobs(queue.clone(), selection.filter(), after, limits::PAGE_MAX);
        let is_search = page.is_search();
        let (page, next) = query(page).await?.jobs()?;
        for job in page.iter().filter(can_cancel) {
            jobs.push(job.id);
            has_runs |= job.stage.is_some();
        }
        after = next.filter(is_in_range);
        // A search whose page is not full has used up the time of the request.
        if after.is_none() || (is_search && page.len() < limits::PAGE_MAX as usize) {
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
