//! Lists the jobs of the source in the order in which they were enqueued.

use super::Cluster;
use crate::machine::{Answer, JobId, JobView, Query, QueueView, Rule, State};
use quorate_core::clock;
use quorate_core::error::Error;
use quorate_core::types::{LogTime, Name};

/// Jobs by their ID.
pub(super) struct Page {
    pub(super) jobs: Vec<JobView>,
    /// The job after which the next page begins, if there is one.
    pub(super) next: Option<JobId>,
}

/// Whether a job is cancelled, or a purge is about to cancel it.
pub(super) fn is_cancelled(job: &JobView) -> bool {
    job.state == State::Cancelled || job.cancel_requested || waits_for(job, Rule::Cancelling)
}

/// Whether a job has had an attempt, even if its history is shortened.
pub(super) fn has_begun(job: &JobView) -> bool {
    job.attempt_count > 0
}

/// Whether a rule is a pause, by an operator or by a move.
pub(super) fn is_pause(rule: Rule) -> bool {
    matches!(rule, Rule::Paused | Rule::Moved)
}

fn waits_for(job: &JobView, rule: Rule) -> bool {
    job.waiting.iter().any(|it| it.rule == rule)
}

impl Page {
    /// Returns up to `limit` ready and delayed jobs.
    pub(super) async fn read(
        cluster: &Cluster,
        queue: &Name,
        after: Option<JobId>,
        limit: u32,
    ) -> Result<Self, Error> {
        // A job whose delay ends between the two requests is in both lists. In the other order, it would be in neither.
        let delayed = Self::in_state(cluster, queue, State::Delayed, after, limit).await?;
        let Self { mut jobs, next } =
            Self::in_state(cluster, queue, State::Ready, after, limit).await?;
        let mut next = next.into_iter().chain(delayed.next).min();
        jobs.extend(delayed.jobs);
        jobs.retain(|job| next.is_none_or(|last| job.id <= last));
        jobs.sort_by_key(|job| job.id);
        jobs.dedup_by_key(|job| job.id);
        if jobs.len() > limit as usize {
            jobs.truncate(limit as usize);
            next = jobs.last().map(|job| job.id);
        }
        Ok(Self { jobs, next })
    }

    /// Returns the time of the source at which `queue` was read, just before this first page. The clock of this host may be ahead.
    pub(super) fn time(&self, queue: &QueueView) -> LogTime {
        let oldest = self.jobs.iter().find(|job| job.state == State::Ready);
        let time = oldest.map(|job| job.enqueued.saturating_add_ms(queue.oldest_age_ms));
        let own = LogTime(clock::wall_ms());
        time.map_or(own, |time| time.min(own))
    }

    /// Returns up to `limit` jobs in one state.
    pub(super) async fn in_state(
        cluster: &Cluster,
        queue: &Name,
        state: State,
        after: Option<JobId>,
        limit: u32,
    ) -> Result<Self, Error> {
        let query = Query::Jobs {
            queue: queue.clone(),
            state: Some(state),
            label: None,
            after,
            limit,
        };
        let answer = cluster.client.query(query).await.and_then(Answer::jobs);
        let (mut jobs, next) = cluster.named(answer)?;
        jobs.retain(|job| !is_cancelled(job));
        Ok(Self { jobs, next })
    }
}
