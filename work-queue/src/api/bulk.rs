//! Checks and logs the cancellation of the jobs that match a filter, for REST, gRPC and the dashboard.

use super::Api;
use crate::queue::bulk::{CancelledJobs, JobSelection, cancel_selected};
use crate::service::{QueueService as _, RequestContext};
use quorate_core::access::Role;
use quorate_core::error::Error;
use quorate_core::types::Name;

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
        let object = format!("{queue}, {}{dry_run}", selection.state);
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
}
