//! The job that the target gets for a job of the source.

use super::{Bug, RECOGNIZED, page};
use crate::machine::{Blob, Dedupe, DedupeUntil, JobId, JobRules, JobView, NewJob};
use quorate_core::planted::is_active;
use quorate_core::types::LogTime;
use std::sync::Arc;

/// The start of each mark.
const PREFIX: &str = "moved/";

#[derive(Clone, Debug)]
pub(super) struct JobCopy {
    /// The ID in the source.
    pub(super) id: JobId,
    pub(super) job: NewJob,
    /// `moved/CLUSTER/JOB`, by which the target recognizes a repetition.
    pub(super) mark: Arc<str>,
    /// Whether the job was enqueued with a dedupe key. The mark is then its idempotency key, and otherwise its dedupe key. This
    /// does not depend on the time, so that a repetition sends the mark in the same way.
    pub(super) has_own_key: bool,
}

impl JobCopy {
    pub(super) fn new(cluster: &str, view: &JobView, inputs: Vec<Blob>, now: LogTime) -> Self {
        let mark = match view.id {
            id if is_active(Bug::KeyWithoutCluster) => format!("{PREFIX}{id}"),
            _ if is_active(Bug::CopyWithoutKey) => rand::random::<u64>().to_string(),
            id => format!("{PREFIX}{cluster}/{id}"),
        };
        let mut copy = Self {
            id: view.id,
            job: remainder(view, now),
            mark: mark.into(),
            has_own_key: view.job.dedupe_key.is_some() && !is_copy(&view.job),
        };
        copy.job.inputs = inputs;
        if !copy.has_own_key {
            copy.set_key(Arc::clone(&copy.mark));
        }
        copy
    }

    /// Returns a copy for a target in which `other`, which will not do the work, has the key of this one.
    pub(super) fn beside(&self, other: JobId) -> Self {
        let mut copy = self.clone();
        copy.set_key(format!("{}/{other}", self.mark).into());
        copy
    }

    fn set_key(&mut self, key: Arc<str>) {
        self.job.dedupe_key = Some(key);
        self.job.rules.get_or_insert_default().dedupe = Some(window());
        self.has_own_key = false;
    }
}

fn window() -> Dedupe {
    Dedupe::WindowMs(crate::millis(RECOGNIZED))
}

/// Whether the dedupe key of a job is the mark of an earlier move.
fn is_copy(job: &NewJob) -> bool {
    let rest = job
        .dedupe_key
        .as_ref()
        .and_then(|it| it.strip_prefix(PREFIX));
    let id = rest.and_then(|rest| rest.split('/').nth(1)?.parse::<JobId>().ok());
    id.is_some() && job.rules().dedupe == Some(window())
}

/// Returns a waiting job with those of its options that still apply.
fn remainder(view: &JobView, now: LogTime) -> NewJob {
    let (mut job, old) = (view.job.clone(), view.job.rules());
    let has_begun = page::has_begun(view);
    let age_ms = now.saturating_ms_since(view.enqueued);
    let (has_key, dedupe) = match old.dedupe {
        Some(Dedupe::WindowMs(ms)) if ms > age_ms => (true, Some(Dedupe::WindowMs(ms - age_ms))),
        Some(Dedupe::WindowMs(_)) => (false, None),
        Some(Dedupe::Until(DedupeUntil::Begun)) if has_begun => (false, None),
        dedupe => (true, dedupe),
    };
    // A job that waits beyond its deadline was retried by an operator, which waives the deadline.
    let start = view.ready_at.unwrap_or(now);
    let rules = JobRules {
        deadline: old.deadline.filter(|at| !has_begun && *at > start),
        dedupe,
        depends_on: Vec::new(),
        timeout_ms: old.timeout_ms,
    };
    job.dedupe_key.take_if(|_| !has_key);
    (job.not_before, job.rules) = (view.ready_at, rules.boxed());
    job
}
