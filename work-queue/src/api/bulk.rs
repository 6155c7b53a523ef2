//! Cancels the jobs of a queue that match a filter, for REST and the dashboard.

use super::Api;
use crate::machine::{Command, JobId, Query, State, limits};
use crate::service::RequestContext;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_core::access::Role;
use quorate_core::error::{Code, Error};
use quorate_core::types::Name;
use std::sync::Arc;

/// The limit on the pages of jobs that one request reads. A page has up to 1,000 jobs, and examines up to 5,000 for a label.
const PAGES_MAX: usize = 10;

/// The number of cancellations in flight, which share log entries.
const IN_FLIGHT_MAX: usize = 200;

/// The key and the value of a label.
pub(super) type Label = (Arc<str>, Arc<str>);

/// Selects the jobs to cancel.
pub(super) struct Selection {
    pub(super) state: State,
    pub(super) label: Option<Label>,
    /// Only jobs after this one.
    pub(super) after: Option<JobId>,
    /// Only this job and earlier ones.
    pub(super) through: Option<JobId>,
    pub(super) dry_run: bool,
}

/// The outcome of a bulk cancellation.
#[derive(Default)]
pub(super) struct Cancelled {
    pub(super) count: u64,
    /// Whether a selected job belongs to a run, which is cancelled with it.
    pub(super) has_runs: bool,
    /// The last selected job.
    pub(super) last: Option<JobId>,
    /// The job after which another request continues, if not all jobs were examined.
    pub(super) next: Option<JobId>,
}

impl Api {
    /// Cancels the selected jobs, each with its own command. Like a purge, it needs the role operator.
    pub(super) async fn cancel_jobs(
        &self,
        caller: &RequestContext,
        queue: &Name,
        selection: Selection,
    ) -> Result<Cancelled, Error> {
        caller.require("cancel_jobs", Role::Operator, queue.into())?;
        ensure!(
            caller.key.is_none() || selection.dry_run || selection.through.is_some(),
            InvalidArgument,
            "Idempotency-Key: the response is not stored, so a repeated request would cancel later jobs; set through to the last_job_id of a dry run, or omit the key"
        );
        let dry_run = if selection.dry_run { ", dry run" } else { "" };
        let object = format!("{queue}, {}{dry_run}", selection.state);
        // The audit log has one line for all jobs. A key would store one response for each job.
        let per_job = RequestContext {
            is_interactive: false,
            key: None,
            ..caller.clone()
        };
        let cancel = self.cancel_selected(&per_job, queue, selection);
        caller
            .audited("cancel_jobs", Role::Operator, object, cancel)
            .await
    }

    async fn cancel_selected(
        &self,
        caller: &RequestContext,
        queue: &Name,
        selection: Selection,
    ) -> Result<Cancelled, Error> {
        let (state, mut after, through) = (selection.state, selection.after, selection.through);
        ensure!(
            !matches!(state, State::Completed | State::Cancelled),
            InvalidArgument,
            "state: {state} jobs cannot be cancelled; select another state"
        );
        let is_in_range = |job: &JobId| through.is_none_or(|through| *job <= through);
        let (mut jobs, mut has_runs) = (Vec::new(), false);
        for _ in 0..PAGES_MAX {
            let query = Query::Jobs {
                queue: queue.clone(),
                state: Some(state),
                label: selection.label.clone(),
                after,
                limit: limits::PAGE_MAX,
            };
            let (page, next) = self.query(caller, query).await?.jobs()?;
            for job in page.iter().filter(|job| is_in_range(&job.id)) {
                jobs.push(job.id);
                has_runs |= job.stage.is_some();
            }
            after = next.filter(is_in_range);
            if after.is_none() {
                break;
            }
        }
        let mut cancelled = Cancelled {
            count: jobs.len() as u64,
            has_runs,
            last: jobs.last().copied(),
            next: after,
        };
        if !selection.dry_run {
            let cancel = |job| async move {
                match self
                    .service
                    .execute(caller, Command::CancelJob { job })
                    .await
                {
                    Ok(_) => Ok(1),
                    // The job has been completed in the meantime.
                    Err(error) if matches!(error.code, Code::AlreadySettled | Code::NotFound) => {
                        Ok(0)
                    }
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
}
