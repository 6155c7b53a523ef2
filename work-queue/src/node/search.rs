//! Searches the jobs of a queue, and groups them by cause. Both take many short queries, between which the leader serves others.

use super::QueueNode;
use super::payload::PayloadText;
use crate::machine::{Answer, Causes, Command, JobFilter, JobId, Query, Redrive, limits};
use quorate_core::error::Error;
use quorate_core::types::Name;
use std::time::Duration;
use tokio::time::Instant;

/// The time after which a request returns what it has found, and the place where the next one continues.
const TIME_MAX: Duration = Duration::from_secs(3);

/// Whether a search selects the jobs of a redrive. Unlike the command, it also finds a text in the reason why a job is dead.
pub(super) fn is_needed(redrive: &Redrive) -> bool {
    redrive.needs_search() || redrive.error_contains.is_some()
}

/// The queries of one request.
pub(super) struct Search<'a> {
    node: &'a QueueNode,
    queue: &'a Name,
    /// No further jobs are examined after this time.
    pause_at: Instant,
    timeout_at: Instant,
}

impl<'a> Search<'a> {
    /// Begins a search that leaves half of the timeout of its request for what follows it.
    pub(super) fn new(node: &'a QueueNode, queue: &'a Name, timeout: Duration) -> Self {
        let now = Instant::now();
        let timeout = timeout.min(quorate_core::retry::TIMEOUT_MAX);
        Self {
            node,
            queue,
            pause_at: now + TIME_MAX.min(timeout / 2),
            timeout_at: now + timeout,
        }
    }

    /// Answers [`Query::FindJobs`].
    pub(super) async fn jobs(
        self,
        filter: &JobFilter,
        after: Option<JobId>,
        limit: u32,
    ) -> Result<Answer, Error> {
        let (jobs, next) = self
            .find(filter, false, after, limits::page_len(limit))
            .await?;
        let queue = self.queue.clone();
        let (mut views, last) = self.ask(Query::Listed { queue, jobs }).await?.jobs()?;
        views.retain(|view| filter.state.is_none_or(|state| view.state == state));
        Ok(Answer::Jobs(views, last.or(next)))
    }

    /// Returns the command that executes the next part of a redrive.
    pub(super) async fn redrive(
        self,
        redrive: &Redrive,
        after: Option<JobId>,
    ) -> Result<Command, Error> {
        let filter = redrive.filter();
        let only_failed = filter.state.is_none();
        let max = redrive.max.unwrap_or(u32::MAX).min(limits::REDRIVE_MAX);
        let (jobs, next) = self.find(&filter, only_failed, after, max).await?;
        Ok(Command::RedriveListed {
            queue: self.queue.clone(),
            redrive: redrive.clone(),
            after,
            jobs,
            next,
        })
    }

    /// Answers [`Query::Causes`].
    pub(super) async fn causes(self, mut after: Option<JobId>) -> Result<Answer, Error> {
        let mut all = Causes::default();
        loop {
            let queue = self.queue.clone();
            let (causes, next) = self.ask(Query::Causes { queue, after }).await?.causes()?;
            all.merge(causes);
            after = next;
            if after.is_none() || Instant::now() >= self.pause_at {
                return Ok(Answer::Causes(all, after));
            }
        }
    }

    /// Returns up to `max` jobs that match a filter, and the job after which the search continues if it has not ended.
    async fn find(
        &self,
        filter: &JobFilter,
        only_failed: bool,
        mut after: Option<JobId>,
        max: u32,
    ) -> Result<(Vec<JobId>, Option<JobId>), Error> {
        let max = max as usize;
        let text = filter.payload_contains.as_deref().map(PayloadText::new);
        let mut found = Vec::new();
        loop {
            let scan = Query::Scan {
                queue: self.queue.clone(),
                filter: filter.clone(),
                only_failed,
                after,
            };
            let (mut jobs, next) = self.ask(scan).await?.scanned()?;
            jobs.retain(|(_, payload)| text.as_ref().is_none_or(|text| text.is_in(payload)));
            found.extend(jobs.into_iter().map(|(id, _)| id));
            if found.len() > max {
                found.truncate(max);
                let last = found.last().copied();
                return Ok((found, last));
            }
            after = next;
            if after.is_none() || found.len() == max || Instant::now() >= self.pause_at {
                return Ok((found, after));
            }
        }
    }

    async fn ask(&self, query: Query) -> Result<Answer, Error> {
        let timeout = self.timeout_at.saturating_duration_since(Instant::now());
        self.node.watch(query, Duration::ZERO, timeout).await
    }
}
