//! The requests that take many commands: cancelling the jobs that match a filter, and cleaning a pipeline.

use super::Api;
use crate::machine::{Command, Reply};
use crate::queue::bulk::{CancelledJobs, JobSelection, cancel_selected};
use crate::service::{QueueService as _, RequestContext};
use quorate_core::access::Role;
use quorate_core::error::{Code, Error};
use quorate_core::retry::Backoff;
use quorate_core::types::Name;
use std::time::Duration;
use tokio::time::Instant;

/// The time for which one request cleans a pipeline. Running jobs can keep adding to its cache.
const CLEAN_TIME_MAX: Duration = Duration::from_secs(60);

impl Api {
    /// Cancels the selected jobs, each with its own command. Like a purge, it needs the role operator.
    pub(super) async fn cancel_jobs(
        &self,
        caller: &RequestContext,
        queue: &Name,
        selection: JobSelection,
    ) -> Result<CancelledJobs, Error> {
        caller.require("cancel_jobs", Role::Operator, queue.into())?;
        ensure!(
            caller.key.is_none() || selection.dry_run || selection.through.is_some(),
            InvalidArgument,
            "Idempotency-Key: the response is not stored, so a repeated request would cancel later jobs; set through to the last_job_id of a dry run, or omit the key"
        );
        let dry_run = if selection.dry_run { ", dry run" } else { "" };
        let state = selection.filter().state;
        let state = state.map_or_else(|| "any state".to_owned(), |state| state.to_string());
        let object = format!("{queue}, {state}{dry_run}");
        // The audit log has one line for all jobs. A key would store one response for each job.
        let per_job = RequestContext {
            is_interactive: false,
            key: None,
            ..caller.clone()
        };
        let query = |query| self.query(&per_job, query);
        let execute = |command| self.service.execute(&per_job, command);
        let cancel = cancel_selected(queue, &selection, query, execute);
        caller
            .audited("cancel_jobs", Role::Operator, object, cancel)
            .await
    }

    /// Cleans a pipeline in steps, until nothing is left to remove.
    pub(super) async fn clean_pipeline(
        &self,
        caller: &RequestContext,
        pipeline: Name,
    ) -> Result<(), Error> {
        // With a key, each step would return the stored response of the first.
        let per_step = RequestContext {
            key: None,
            ..caller.clone()
        };
        let clean = Command::CleanPipeline { pipeline };
        let (end, mut backoff, mut has_begun) =
            (Instant::now() + CLEAN_TIME_MAX, Backoff::default(), false);
        loop {
            let reply = self.service.execute(&per_step, clean.clone()).await;
            match reply.and_then(Reply::count) {
                Ok(0) => return Ok(()),
                Ok(_) => {
                    has_begun = true;
                    backoff.reset();
                }
                // A deleted pipeline disappears with its last run.
                Err(error) if error.code == Code::NotFound && has_begun => return Ok(()),
                Err(error) if error.code == Code::OverQuota && has_begun => {
                    tokio::time::sleep(backoff.next(error.retry_after_ms)).await;
                }
                Err(error) => return Err(error),
            }
            ensure!(
                Instant::now() < end && !self.drain.is_cancelled(),
                OutcomeUnknown,
                "the pipeline was cleaned only in part; repeat the request"
            );
        }
    }
}
