//! Moves the waiting jobs of a queue to another cluster, for `quorate queue move`.
//!
//! The source is paused, and marked as moved. Each step lists its oldest waiting jobs, enqueues their copies in the target, and then cancels exactly
//! those jobs. A move stores nothing of its own: after a crash, the next one lists the same jobs, and the target recognizes their
//! copies for an hour.

mod dead;
mod delivery;
mod files;
mod job;
mod obstacles;
mod page;
mod pause;
mod plan;
mod settings;
#[cfg(test)]
mod tests;

pub use dead::dead_jobs_advice;
pub use plan::Plan;

use crate::blobs::Blobs;
use crate::check::within;
use crate::machine::{Command, Concurrency, JobId, JobView, QueueView, limits};
use crate::queue::Queue;
use delivery::{Arrival, Delivery};
use files::FileCopier;
use job::JobCopy;
use page::Page;
use quorate_core::error::{Code, Error};
use quorate_core::planted::is_active;
use quorate_core::types::{LogTime, Name};
use std::time::Duration;
use tokio::time::Instant;

/// The time for which the target recognizes a copy. It is that of an idempotency key.
const RECOGNIZED: Duration = Duration::from_secs(3_600);
/// The interruption after which a move warns of repeated jobs. The margin covers the time until its first page.
pub const LATE: Duration = RECOGNIZED.saturating_sub(Duration::from_secs(300));
/// The number of jobs with their own dedupe key in one step. Each takes a round trip.
const KEYED_MAX: usize = 100;
/// A search for obstacles is repeated after this multiple of its duration, because a large cluster has much to search.
const SEARCH_PAUSES: u32 = 4;

quorate_core::planted_bugs! {
    /// A planted bug of a move.
    {
        /// P29: the jobs are cancelled before the target has their copies.
        CancelledBeforeCopied,
        /// P29: all ready jobs up to the last copied one are cancelled.
        CancelledByRange,
        /// P29: the copies refer to the files of the source.
        FilesNotCopied,
        /// P29: the keys of the copies omit the ID of the source.
        KeyWithoutCluster,
        /// P29: any job with the same dedupe key counts as the copy.
        AnyDuplicateAccepted,
        /// P30: the target cannot recognize a repeated copy.
        CopyWithoutKey,
        /// P30: the workers of the source still get jobs.
        SourceNotPaused,
    }
}

/// The source or the target of a move.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// The name of its context, for messages.
    pub name: String,
    /// The client.
    pub client: Queue,
    /// The blob store, if there is one. Its error matters only for a job with files.
    pub blobs: Result<Option<Blobs>, Error>,
    /// The store of its servers, if `blobs` is a direct access, which may lead somewhere else.
    pub served: Option<Blobs>,
    /// The memory that its state uses and may use, in bytes, if that is known.
    pub memory: Option<(u64, u64)>,
}

impl Cluster {
    /// Adds the name of the cluster to an error.
    fn named<T>(&self, result: Result<T, Error>) -> Result<T, Error> {
        result.map_err(|error| within(&self.name, error).in_context(&self.name))
    }

    async fn queue(&self, name: &Name) -> Result<Option<QueueView>, Error> {
        self.named(found(self.client.inspect(name.as_str()).await))
    }

    async fn job(&self, id: JobId) -> Result<Option<JobView>, Error> {
        self.named(found(self.client.get(id).await))
    }
}

fn found<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.code == Code::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// What a move has done.
#[derive(Clone, Copy, Debug, Default)]
pub struct Totals {
    /// The jobs that are in the target, and cancelled in the source.
    pub jobs: u64,
    /// Those of them that have files.
    pub jobs_with_files: u64,
    /// Those for which the target already had a job with the same dedupe key and content.
    pub merged: u64,
    /// Those that have lost their dedupe key, because another job of the target has it.
    pub without_key: u64,
    /// Those whose earlier copy has ended in an unknown way, because it is no longer stored.
    pub removed: u64,
    /// Those that were added again, because their earlier copy was cancelled.
    pub revived: u64,
    /// The jobs that have died in the source during the move.
    pub died: u64,
    /// The jobs that still waited in the source at the last step.
    pub waiting: u64,
}

/// The outcome of [`Move::step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Further jobs wait.
    More,
    /// This number of jobs runs in the source, and each can return to the queue.
    Running(u64),
    /// All jobs that were unfinished at the start of the step have moved.
    Done,
}

/// A move in progress. [`Plan::start`] creates it.
#[derive(Debug)]
pub struct Move {
    queue: Name,
    source: Cluster,
    source_id: String,
    delivery: Delivery,
    files: FileCopier,
    /// The jobs that have arrived in the target, and are not cancelled yet.
    arrived: Vec<Arrival>,
    /// The size of the next page. It shrinks while the target is full.
    page_len: u32,
    next_search: Instant,
    /// The last number of dead jobs in the source.
    dead: u64,
    totals: Totals,
}

impl Move {
    /// Returns what the steps have done so far.
    pub fn totals(&self) -> Totals {
        self.totals
    }

    /// Moves the next page of jobs, or copies their files. It is safe to call this again after any error.
    pub async fn step(&mut self) -> Result<Step, Error> {
        self.cancel_arrived().await?;
        let queue = self.paused_source().await?;
        let running = queue.counts.leased;
        // The target does not count the jobs that run in the source, and would exceed the limit.
        if running > 0 && queue.settings.concurrency != Concurrency::default() {
            return Ok(Step::Running(running));
        }
        let page = Page::read(&self.source, &self.queue, None, self.page_len).await?;
        self.check(&queue, &page).await?;
        let copies = self.copies(&page, page.time(&queue));
        if copies.is_empty() && !page.jobs.is_empty() {
            // This can take long, so the next step lists the jobs again, without those that were cancelled meanwhile.
            Box::pin(self.files.copy_next(&page.jobs)).await?;
            return Ok(Step::More);
        }
        let is_last = page.next.is_none() && copies.len() == page.jobs.len();
        let is_complete = self.transfer(&copies).await?;
        if !(is_last && is_complete) {
            return Ok(Step::More);
        }
        self.paused_source().await?;
        Ok(match running {
            0 => Step::Done,
            running => Step::Running(running),
        })
    }

    /// Reads the queue in the source, and records its counts.
    async fn paused_source(&mut self) -> Result<QueueView, Error> {
        let queue = self.source.client.inspect(self.queue.as_str()).await;
        let queue = self.source.named(queue)?;
        ensure!(
            queue.paused || is_active(Bug::SourceNotPaused),
            NotEmpty,
            "queue {} was resumed in {}, so the last moved jobs may run in both clusters; repeat the move to pause it again",
            self.queue,
            self.source.name
        );
        self.totals.waiting = queue.counts.waiting();
        self.totals.died += queue.counts.dead.saturating_sub(self.dead);
        self.dead = queue.counts.dead;
        Ok(queue)
    }

    /// Fails if producers have added something that cannot move.
    async fn check(&mut self, queue: &QueueView, page: &Page) -> Result<(), Error> {
        obstacles::of_queue(queue)?;
        page.jobs.iter().try_for_each(obstacles::of_job)?;
        let begin = Instant::now();
        if !page.jobs.is_empty() && begin >= self.next_search {
            obstacles::search(&self.source, &self.queue).await?;
            self.next_search = Instant::now() + begin.elapsed() * SEARCH_PAUSES;
        }
        Ok(())
    }

    /// Returns the copies of the first jobs of a page, as far as their files are in the target.
    fn copies(&self, page: &Page, now: LogTime) -> Vec<JobCopy> {
        let mut keyed = 0;
        let copies = page.jobs.iter().map_while(|view| {
            let copy = JobCopy::new(&self.source_id, view, self.files.inputs(view)?, now);
            keyed += usize::from(copy.has_own_key);
            (keyed <= KEYED_MAX).then_some(copy)
        });
        copies.collect()
    }

    /// Enqueues copies, and cancels their jobs. Returns false if the target needs a smaller page.
    async fn transfer(&mut self, copies: &[JobCopy]) -> Result<bool, Error> {
        if is_active(Bug::CancelledBeforeCopied) {
            self.arrived.extend(copies.iter().map(Arrival::of));
            self.cancel_arrived().await?;
        }
        let delivered = self.delivery.deliver(copies, &mut self.arrived).await;
        self.delivery.is_new &= delivered.is_ok();
        self.cancel_arrived().await?;
        match delivered {
            Ok(()) => self.page_len = limits::PAGE_MAX.min(self.page_len * 2),
            Err(error)
                if matches!(error.code, Code::OverQuota | Code::TooLarge) && copies.len() > 1 =>
            {
                self.page_len = (copies.len() / 2) as u32;
                return Ok(false);
            }
            Err(error) => return Err(error),
        }
        Ok(true)
    }

    async fn cancel_arrived(&mut self) -> Result<(), Error> {
        let client = &self.source.client;
        if is_active(Bug::CancelledByRange)
            && let Some(last) = self.arrived.iter().map(|it| it.id).max()
        {
            let range = crate::queue::JobSelection {
                through: Some(last),
                ..Default::default()
            };
            client.cancel_jobs(self.queue.as_str(), range).await?;
        }
        if !self.arrived.is_empty() {
            // Jobs that have ended in another way, such as by their deadline, stay as they are.
            let cancel = Command::CancelListed {
                queue: self.queue.clone(),
                jobs: self.arrived.iter().map(|job| job.id).collect(),
            };
            self.source.named(client.execute(cancel).await)?;
        }
        for job in self.arrived.drain(..) {
            self.totals.jobs += 1;
            self.totals.jobs_with_files += u64::from(job.has_files);
            self.totals.removed += u64::from(job.is_removed);
            self.totals.revived += u64::from(job.is_revived);
            self.totals.merged += u64::from(job.is_merged);
            self.totals.without_key += u64::from(job.has_lost_key);
            self.totals.waiting = self.totals.waiting.saturating_sub(1);
        }
        Ok(())
    }
}
