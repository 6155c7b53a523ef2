//! Examines a move before anything changes. It is also the dry run.

use super::delivery::Delivery;
use super::files::FileCopier;
use super::job::JobCopy;
use super::page::{Page, has_begun, is_pause};
use super::pause::{self, PausedBy};
use super::settings::{self, TargetQueue};
use super::{Bug, Cluster, LATE, Move, Totals, dead, obstacles};
use crate::machine::{JobView, NewJob, QueueView, limits};
use quorate_core::clock;
use quorate_core::error::{Code, Error};
use quorate_core::planted::is_active;
use quorate_core::text::count;
use quorate_core::types::{LogTime, Name};
use std::collections::HashMap;
use std::sync::Arc;
use tokio::time::Instant;

/// The approximate memory of a copy and its mark in the target, in addition to its texts. `make bench-move` shows the sum.
const COPY_MEMORY: u64 = 990;
/// The number of fairness keys whose jobs are counted, which bounds the memory. The jobs of a further key wait for room instead.
const KEYS_MAX: usize = 100_000;

/// A move that nothing prevents.
#[derive(Debug)]
pub struct Plan {
    /// What the move would do.
    pub totals: Totals,
    /// The number of jobs that run in the source.
    pub running: u64,
    /// What the operator must know or do.
    pub warnings: Vec<String>,
    source: Cluster,
    target: Cluster,
    source_id: String,
    queue: QueueView,
    paused_by: PausedBy,
    /// The queue in the target, and then its dead-letter queues.
    chain: Vec<TargetQueue>,
    files: FileCopier,
    first_with_files: Option<JobView>,
}

/// What the waiting jobs have in total.
#[derive(Default)]
struct Survey {
    /// The size of their copies.
    bytes: u64,
    /// The number of those that have had an attempt.
    begun: u64,
    /// The number of those that came from another queue, such as dead letters.
    with_origin: u64,
    /// The memory that their copies need, in bytes.
    memory: u64,
    /// Whether one may have a copy that the target no longer recognizes.
    is_late: bool,
    /// The number and the size of the copies for each fairness key.
    keys: HashMap<Arc<str>, [u64; 2]>,
}

impl Survey {
    fn count_key(&mut self, job: &NewJob) {
        if let Some(key) = job.sharing.as_ref().and_then(|it| it.fairness_key.as_ref())
            && (self.keys.len() < KEYS_MAX || self.keys.contains_key(key))
        {
            let [jobs, bytes] = self.keys.entry(Arc::clone(key)).or_default();
            (*jobs, *bytes) = (*jobs + 1, *bytes + job.bytes() as u64);
        }
    }

    /// Returns the most jobs, and the most bytes, that any fairness key has.
    fn largest_key(&self) -> [u64; 2] {
        [0, 1].map(|at| self.keys.values().map(|it| it[at]).max().unwrap_or(0))
    }
}

async fn id_of(cluster: &Cluster) -> Result<String, Error> {
    let view = cluster.named(cluster.client.blob_store().await)?;
    Ok(view.cluster_id.to_string())
}

/// Whether a job has waited in a paused queue for so long that the target may have forgotten its copy.
pub(super) fn is_late(job: &JobView, now: LogTime) -> bool {
    let mut pauses = job.waiting.iter().filter(|reason| is_pause(reason.rule));
    pauses.any(|it| now.saturating_ms_since(it.since.max(job.enqueued)) >= crate::millis(LATE))
}

impl Plan {
    /// Reads all waiting jobs of a queue, and changes nothing. `progress` receives the number of those that were read, and of all.
    pub async fn new(
        queue: &Name,
        source: Cluster,
        target: Cluster,
        progress: impl FnMut(u64, u64),
    ) -> Result<Self, Error> {
        let source_id = id_of(&source).await?;
        ensure!(
            source_id != id_of(&target).await?,
            NotEmpty,
            "{} and {} are the same cluster, with the ID {source_id}; name another one, or use `quorate queue redrive --to`",
            source.name,
            target.name
        );
        let queue = source.named(source.client.inspect(queue.as_str()).await)?;
        obstacles::of_queue(&queue)?;
        obstacles::search(&source, &queue.name).await?;
        let mut warnings = Vec::new();
        let chain = settings::choose(&source, &target, &queue, &mut warnings).await?;
        let paused_by = PausedBy::of(&queue);
        warnings.extend(paused_by.warning(&source.name, &target.name, &chain[0]));
        if queue.held_dead > 0 {
            let causes = source.named(source.client.causes(queue.name.as_str()).await)?;
            warnings.extend(dead::warnings(&queue, &causes, &source.name));
        }
        let mut plan = Self {
            chain,
            paused_by,
            files: FileCopier::new(source.clone(), target.clone()),
            first_with_files: None,
            totals: Totals::default(),
            running: queue.counts.leased,
            warnings,
            source,
            target,
            source_id,
            queue,
        };
        let survey = Box::pin(plan.survey(progress)).await?;
        plan.check_target(&survey)?;
        plan.check_memory(survey.memory)?;
        plan.warn_of_jobs(&survey);
        plan.warn_of_source().await?;
        Ok(plan)
    }

    /// Configures the target, and pauses the source. The target is paused too if an operator has paused the source.
    pub async fn start(mut self) -> Result<Move, Error> {
        let (source, target, queue) = (self.source, self.target, self.queue.name);
        // These two steps also show that the caller may write to the target, before the work in the source stops.
        Box::pin(self.files.copy_next(self.first_with_files.as_slice())).await?;
        for it in self.chain.iter().rev() {
            if it.name == queue || !it.has_settings() {
                let configured = target
                    .client
                    .configure(it.name.as_str(), it.settings.clone());
                target.named(configured.await)?;
            }
        }
        if self.paused_by == PausedBy::Operator {
            target.named(target.client.pause(queue.as_str()).await)?;
        }
        if !is_active(Bug::SourceNotPaused) {
            pause::stop_source(&source, &queue, &target.name).await?;
        }
        Ok(Move {
            delivery: Delivery {
                target,
                queue: queue.clone(),
                is_new: self.chain[0].existing.is_none(),
            },
            queue,
            source,
            source_id: self.source_id,
            files: self.files,
            arrived: Vec::new(),
            page_len: limits::PAGE_MAX,
            next_search: Instant::now(),
            dead: self.queue.counts.dead,
            totals: Totals {
                waiting: self.totals.jobs,
                ..Totals::default()
            },
        })
    }

    async fn survey(&mut self, mut progress: impl FnMut(u64, u64)) -> Result<Survey, Error> {
        let (mut survey, mut after) = (Survey::default(), None);
        let (now, all) = (LogTime(clock::wall_ms()), self.queue.counts.unfinished());
        loop {
            let page = Page::read(&self.source, &self.queue.name, after, limits::PAGE_MAX).await?;
            for view in &page.jobs {
                obstacles::of_job(view)?;
                let copy = JobCopy::new(&self.source_id, view, view.job.inputs.clone(), now);
                self.totals.jobs += 1;
                self.totals.jobs_with_files += u64::from(!view.job.inputs.is_empty());
                survey.bytes += copy.job.bytes() as u64;
                survey.count_key(&copy.job);
                survey.begun += u64::from(has_begun(view));
                survey.with_origin += u64::from(view.origin.is_some());
                survey.memory += COPY_MEMORY + (copy.job.bytes() - copy.job.payload.len()) as u64;
                if self.first_with_files.is_none() && !view.job.inputs.is_empty() {
                    self.first_with_files = Some(view.clone());
                }
                survey.is_late |= is_late(view, now);
            }
            self.files.check(&page.jobs).await?;
            progress(self.totals.jobs, all);
            after = page.next;
            // Producers may add jobs faster than they are read.
            if after.is_none() || self.totals.jobs > all {
                return Ok(survey);
            }
        }
    }

    fn check_target(&self, survey: &Survey) -> Result<(), Error> {
        let TargetQueue {
            name,
            settings,
            existing,
        } = &self.chain[0];
        let to = &self.target.name;
        ensure!(
            existing.as_ref().is_none_or(|it| !it.draining),
            NotEmpty,
            "queue {name} is draining in {to}; end that with `quorate queue resume {name} --context {to}`"
        );
        let owner = if self.chain[0].has_settings() {
            to
        } else {
            &self.source.name
        };
        // After an interruption, some jobs are in both clusters, and would count twice.
        let held = existing.as_ref().filter(|_| !self.queue.paused);
        let jobs = self.totals.jobs + held.map_or(0, |it| it.counts.unfinished() + it.held_dead);
        let bytes = survey.bytes + held.map_or(0, |it| it.bytes);
        let [key_jobs, key_bytes] = survey.largest_key();
        for (what, option, needed, max) in [
            ("jobs", "jobs", jobs, Some(settings.max_jobs)),
            ("bytes", "bytes", bytes, Some(settings.max_bytes)),
            (
                "jobs of one fairness key",
                "jobs-per-key",
                key_jobs,
                settings.max_jobs_per_key,
            ),
            (
                "bytes of one fairness key",
                "bytes-per-key",
                key_bytes,
                settings.max_bytes_per_key,
            ),
        ] {
            let max = max.unwrap_or(u64::MAX);
            ensure!(
                needed <= max,
                NotEmpty,
                "queue {name} would contain {needed} {what} in {to}, but its limit is {max}; raise it with \
                 `quorate queue set {name} --max-{option} N --context {owner}`"
            );
        }
        Ok(())
    }

    fn check_memory(&mut self, needed: u64) -> Result<(), Error> {
        let (to, (used, max)) = (
            &self.target.name,
            self.target.memory.unwrap_or((0, u64::MAX)),
        );
        let need = format!(
            "the jobs need about {} MiB of memory in {to}",
            needed.div_ceil(1 << 20)
        );
        ensure!(
            needed <= max,
            NotEmpty,
            "{need}, whose state may use {} MiB; give its nodes more memory, or drain the queue first",
            max >> 20
        );
        // The target can free the memory of its finished jobs.
        if used + needed > max {
            self.warnings.push(format!(
                "{need}, which has {} MiB left; it may reject new jobs of all queues until it has room",
                max.saturating_sub(used) >> 20
            ));
        }
        Ok(())
    }

    fn warn_of_jobs(&mut self, survey: &Survey) {
        let (name, from, to) = (&self.queue.name, &self.source.name, &self.target.name);
        let existing = self.chain[0].existing.as_ref();
        let mut warn = |applies: bool, text: String| self.warnings.extend(applies.then_some(text));
        warn(
            survey.is_late && existing.is_some(),
            format!(
                "queue {name} has been paused in {from} for about an hour or more; if a move was interrupted then, its last page \
                 of up to {} jobs can run twice",
                limits::PAGE_MAX
            ),
        );
        warn(
            survey.begun > 0,
            format!(
                "the attempts and checkpoints of {} stay in {from}, so the work starts from the beginning",
                count(survey.begun, "job")
            ),
        );
        warn(
            survey.with_origin > 0,
            format!(
                "the origin and the last error of {} from other queues stay in {from}",
                count(survey.with_origin, "job")
            ),
        );
        warn(
            survey.with_origin > 0 && self.queue.is_dead_letter_queue,
            format!(
                "{to} cannot group moved dead letters by cause, or return them to their queues; to return them first, run \
                 `quorate queue redrive {name} --to-origin --context {from}`"
            ),
        );
        if let Some(uri) = &self.files.outside {
            self.warnings.push(format!(
                "files outside the blob store, such as {uri}, are not copied; the workers of {to} need access to them"
            ));
        }
    }

    async fn warn_of_source(&mut self) -> Result<(), Error> {
        let (source, from, to) = (&self.source, &self.source.name, &self.target.name);
        for view in source.named(source.client.schedules().await)? {
            if view.schedule.queue == self.queue.name && !view.schedule.paused {
                self.warnings.push(format!(
                    "schedule {} still enqueues jobs in {from}; delete it there, and set it in {to}",
                    view.name
                ));
            }
        }
        // Lists omit what the caller may not read. Only a role for all names covers one that nobody uses.
        let unused = source.client.inspect("0.any-queue").await;
        if unused.is_err_and(|error| error.code == Code::Forbidden) {
            self.warnings.push(format!(
                "you may not read all queues of {from}, so jobs of others that depend on a moved job are not found, and would die; \
                 check with the role reader for *"
            ));
        }
        Ok(())
    }
}
