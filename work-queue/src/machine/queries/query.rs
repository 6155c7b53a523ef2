//! Executes queries on the tables and, for progress, on the state of the leader.

use super::search::SCAN_MAX;
use crate::machine::leader_state::QueueLeaderState;
use crate::machine::state::execution::ExecutionState;
use crate::machine::state::rows::{Batch, Job, QueueId};
use crate::machine::state::store::QueueStateMachine;
use crate::machine::types::{
    Answer, BatchId, BatchState, BatchView, ChildView, JobId, JobView, NewJob, ObjectId, Query,
    QueueView, Settings, State, limits,
};
use quorate_core::error::Error;
use quorate_core::hash;
use quorate_core::types::{LogTime, Name};
use quorate_core::value::Values;
use std::ops::Bound;
use std::sync::Arc;

/// Maximum number of jobs ahead of a ready job that a query counts to report its position. The second limit applies to each job
/// of a list.
const AHEAD_MAX: usize = 10_000;
const AHEAD_IN_LIST_MAX: usize = 20;

/// Returns the range of the keys after `key`, or of all keys.
fn keys_after<K>(key: Option<K>) -> (Bound<K>, Bound<K>) {
    (
        key.map_or(Bound::Unbounded, Bound::Excluded),
        Bound::Unbounded,
    )
}

/// Returns the views of the first rows, each of which comes with its size. If more rows follow, it also returns the `key` of
/// the last view.
pub(in crate::machine) fn page<R, V, K>(
    rows: impl Iterator<Item = (R, u64)>,
    limit: u32,
    view: impl Fn(R) -> V,
    key: impl Fn(&V) -> K,
) -> (Vec<V>, Option<K>) {
    let (rows, next) = sized_page(rows, limit);
    let views = Vec::from_iter(rows.into_iter().map(view));
    let last = next.and(views.last()).map(key);
    (views, last)
}

/// Splits rows, each with its size, into a page and the first row of the next page.
pub(in crate::machine) fn sized_page<R>(
    rows: impl Iterator<Item = (R, u64)>,
    limit: u32,
) -> (Vec<R>, Option<R>) {
    let (mut page, mut bytes) = (Vec::new(), 0);
    for (row, size) in rows {
        if page.len() == limits::page_len(limit) as usize
            || bytes >= limits::ANSWER_BYTES_MAX as u64
        {
            return (page, Some(row));
        }
        bytes += size;
        page.push(row);
    }
    (page, None)
}

impl QueueStateMachine {
    pub(in crate::machine) fn answer(
        &self,
        leader: &QueueLeaderState,
        now: LogTime,
        query: Query,
    ) -> Result<Answer, Error> {
        Ok(match query {
            Query::BlobStore { names } => {
                Answer::BlobStore(Box::new(self.blob_store_view(&names, now)))
            }
            Query::Queue { queue } => {
                let id = self.queue_id(&queue)?;
                Answer::Queue(Box::new(self.queue_view(id, now)))
            }
            Query::Queues { after, limit } => {
                let ids = self.names.range(keys_after(after)).map(|(_, id)| (*id, 0));
                let view = |id| self.queue_view(id, now);
                let (views, last) = page(ids, limit, view, |it| it.name.clone());
                Answer::Queues(views, last)
            }
            Query::Job { job } | Query::WaitJob { job, .. } => {
                let row = self.existing_job(job)?;
                Answer::Job(Box::new(self.job_view(leader, job, row, now, AHEAD_MAX)))
            }
            Query::Jobs {
                queue,
                state,
                label,
                after,
                limit,
            } => {
                let id = self.queue_id(&queue)?;
                let after = after.unwrap_or_default();
                let view = |id, job: &Job| self.job_view(leader, id, job, now, AHEAD_IN_LIST_MAX);
                self.jobs_page(id, state, label.as_ref(), after, limit, view)
            }
            Query::FindJobs { .. } => bail!(
                Internal,
                "only a node can search payloads; send the query to one"
            ),
            Query::Scan {
                queue,
                filter,
                only_failed,
                after,
            } => self.scan(self.queue_id(&queue)?, &filter, only_failed, after),
            Query::Listed { queue, jobs } => {
                let queue = self.queue_id(&queue)?;
                let rows = jobs.into_iter().filter_map(|id| {
                    let job = self.jobs.get(&id).filter(|job| job.queue == queue)?;
                    Some(((id, job), view_bytes(job)))
                });
                let view = |(id, job)| self.job_view(leader, id, job, now, AHEAD_IN_LIST_MAX);
                let (views, last) = page(rows, limits::PAGE_MAX, view, |view| view.id);
                Answer::Jobs(views, last)
            }
            Query::Causes { queue, after } => self.causes(self.queue_id(&queue)?, after, now),
            Query::Batch { batch } | Query::WaitBatch { batch, .. } => {
                Answer::Batch(Box::new(self.batch_view(batch, self.batch(batch)?, now)))
            }
            Query::Batches { after, limit } => {
                let view = |(id, batch): (&BatchId, &Batch)| self.batch_view(*id, batch, now);
                let rows = self.batches.range(keys_after(after)).map(|row| (row, 0));
                let (views, last) = page(rows, limit, view, |it| it.id);
                Answer::Batches(views, last)
            }
            Query::BatchResults { batch, from, limit } => self.results_page(batch, from, limit)?,
            Query::Events { subject, after, .. } => {
                let (events, next) = self.events(&subject, after)?;
                Answer::Events(events, next)
            }
            Query::Schedule { name } => {
                let row = self.schedule(&name)?;
                Answer::Schedule(Box::new(self.schedule_view(&name, row, now)))
            }
            Query::Schedules { after, limit } => {
                let rows = self.schedules.range(keys_after(after));
                let rows = rows.map(|row| (row, row.1.memory()));
                let view = |(name, row)| self.schedule_view(name, row, now);
                let (views, last) = page(rows, limit, view, |it| it.name.clone());
                Answer::Schedules(views, last)
            }
            Query::Worker { worker } => {
                Answer::Worker(Box::new(self.worker_view(&worker, self.worker(&worker)?)))
            }
            Query::Workers {
                after,
                limit,
                queue,
            } => self.workers_page(after, limit, queue.as_ref()),
            Query::Pipeline { pipeline, version } => self.pipeline_view(&pipeline, version)?,
            Query::Pipelines { after, limit } => self.pipelines_page(after, limit),
            Query::Run { pipeline, run, .. } => {
                let row = self.existing_run(&pipeline, run)?;
                Answer::Run(Box::new(self.run_view(run, row, now)))
            }
            Query::Runs {
                pipeline,
                after,
                limit,
            } => self.runs_page(&pipeline, after, limit, now)?,
            Query::RunResults {
                pipeline,
                run,
                from,
                limit,
            } => self.run_results((&pipeline, run), from, limit)?,
            Query::JobItems { job, from, limit } => self.job_items(job, from, limit)?,
            Query::CacheEntry {
                pipeline,
                queue,
                key,
            } => self.cache_entry(pipeline, queue, key),
            Query::WaitForWork {
                queues,
                worker,
                session,
                provides,
                ..
            } => Answer::ReadyQueues(self.ready_queues(queues, &worker, session, &provides)),
            Query::Owners { ids } => Answer::Owners(ids.iter().map(|id| self.owner(*id)).collect()),
        })
    }

    fn owner(&self, id: ObjectId) -> Option<Arc<str>> {
        let queue_of = |job| Some(&self.queue(self.existing_job(job).ok()?.queue).name);
        let queue = match id {
            ObjectId::Job(job) => queue_of(job).or_else(|| self.cache.writers.get(&job))?,
            ObjectId::Batch(batch) => &self.batches.get(&batch)?.queue_name,
            ObjectId::Join(batch) => {
                let batch = self.batches.get(&batch)?;
                self.join_queue(batch).unwrap_or(&batch.queue_name)
            }
            ObjectId::Lease(lease) => queue_of(*self.leases.get(&lease)?)?,
            ObjectId::Session(session) => return Some(self.sessions.get(&session)?.worker.clone()),
        };
        Some(queue.as_str().into())
    }

    fn jobs_page(
        &self,
        queue: QueueId,
        state: Option<State>,
        label: Option<&(Arc<str>, Arc<str>)>,
        after: JobId,
        limit: u32,
        view: impl Fn(JobId, &Job) -> JobView,
    ) -> Answer {
        let limit = limits::page_len(limit) as usize;
        let scan = if label.is_some() { SCAN_MAX } else { limit };
        let ids = self.index(queue).page(state, after, scan + 1);
        let mut page = Vec::new();
        let mut bytes = 0;
        for (n, id) in ids.iter().enumerate() {
            if n == scan || page.len() == limit || bytes >= limits::ANSWER_BYTES_MAX {
                let last = ids[..n].last().copied();
                return Answer::Jobs(page, last);
            }
            let job = self.job(*id);
            if label.is_none_or(|label| job.has_label(label)) {
                bytes += usize::try_from(view_bytes(job)).unwrap_or(usize::MAX);
                page.push(view(*id, job));
            }
        }
        Answer::Jobs(page, None)
    }

    fn results_page(&self, id: BatchId, from: Option<u32>, limit: u32) -> Result<Answer, Error> {
        self.batch(id)?;
        let children = self
            .children
            .range((id, from.unwrap_or(0))..=(id, u32::MAX));
        let views = children.map(|((_, index), job)| {
            let row = self.job(*job);
            (child_view(*index, *job, row, &self.values), row.bytes())
        });
        let (views, next) = sized_page(views, limit);
        Ok(Answer::BatchResults(views, next.map(|view| view.index)))
    }

    fn workers_page(&self, after: Option<Arc<str>>, limit: u32, queue: Option<&Name>) -> Answer {
        let from = keys_after(after);
        let names: Box<dyn Iterator<Item = &Arc<str>> + '_> =
            match queue.map(|it| self.names.get(it)) {
                None => Box::new(self.workers.range(from).map(|(name, _)| name)),
                Some(Some(id)) => Box::new(self.index(*id).workers.range::<Arc<str>, _>(from)),
                Some(None) => Box::new(std::iter::empty()),
            };
        let views = names.filter_map(|name| {
            let view = self.worker_view(name, self.workers.get(name)?);
            let bytes = quorate_core::codec::encode(&view).len() as u64;
            Some((view, bytes))
        });
        let (views, last) = page(views, limit, |view| view, |it| it.name.clone());
        Answer::Workers(views, last)
    }

    fn queue_view(&self, id: QueueId, now: LogTime) -> QueueView {
        let (row, index) = (self.queue(id), self.index(id));
        let oldest = index.ready_heads().map(|id| self.job(id).enqueued).min();
        let default_ms = row
            .settings
            .ages_dead_jobs()
            .then_some(limits::DEAD_RETENTION_MS);
        QueueView {
            name: row.name.clone(),
            settings: Settings {
                dead_retention_ms: row.settings.own_dead_retention_ms().or(default_ms),
                ..row.settings.clone()
            },
            paused: row.paused,
            counts: index.counts,
            bytes: index.held_bytes,
            oldest_age_ms: oldest.map_or(0, |at| now.saturating_ms_since(at)),
            waiting: self.queue_waiting(id, now),
            draining: row.draining,
            held_dead: index.held_dead(),
            temporary_ms: row.temporary.map(|it| it.idle_ms),
            dead_removed_at: self.dead_removal_time(id),
            is_dead_letter_queue: self.is_dead_letter_queue(id),
            moved_to: row.moved_to.clone(),
            id: 0,
        }
    }

    /// Returns [`QueueView::id`] for the queue with this name.
    pub(in crate::machine) fn id_of_queue(&self, name: &Name) -> u64 {
        let id = |queue: &QueueId| hash::fold(queue.0.into(), self.queue(*queue).first_revision);
        self.names.get(name).map_or(0, id)
    }

    fn job_view(
        &self,
        leader: &QueueLeaderState,
        id: JobId,
        job: &Job,
        now: LogTime,
        ahead_max: usize,
    ) -> JobView {
        let none = ExecutionState::default();
        let execution = job.execution.as_deref().unwrap_or(&none);
        let outcome = execution.outcome.as_deref();
        JobView {
            id,
            queue: self.queue(job.queue).name.clone(),
            state: job.state,
            job: NewJob {
                payload: self.values.show(&job.payload),
                ..job.as_enqueued()
            },
            enqueued: job.enqueued,
            finished: finished(job, execution),
            ready_at: (job.state == State::Delayed).then_some(job.at),
            failures: execution.failures,
            losses: execution.losses,
            releases: execution.releases,
            attempts: execution
                .recent_attempts
                .iter()
                .map(|attempt| attempt.view(execution, &self.values))
                .collect(),
            progress: execution
                .grant
                .filter(|_| job.state == State::Leased)
                .and_then(|grant| leader.progress(grant.lease).cloned()),
            result: outcome.map(|outcome| self.values.show(&outcome.result)),
            result_is_json: outcome.is_some_and(|outcome| outcome.result_is_json),
            outputs: outcome.map_or_else(Vec::new, |outcome| outcome.outputs.clone()),
            waiting: self.job_waiting(id, job, now, ahead_max),
            dead_reason: job.dead_reason().into(),
            cancel_requested: job.state == State::Leased && self.is_cancelled(job),
            origin: job.origin(),
            moved_to: job.moved_to(),
            stage: self.stage_info(job),
            lost_values: Vec::new(),
            last_error: job.error().unwrap_or_default(),
            attempt_count: execution.attempt_count,
            removed_at: self.removal_time(job),
        }
    }
}

/// Returns the approximate size of the view of a job. The overhead counts too, because the view has a text for each dependency. The
/// view also repeats the last error twice.
fn view_bytes(job: &Job) -> u64 {
    let error_bytes = job.last_error().map_or(0, |error| error.len());
    job.bytes() + job.overhead() + 2 * error_bytes as u64
}

fn finished(job: &Job, execution: &ExecutionState) -> Option<LogTime> {
    let last = execution.decisive().and_then(|attempt| attempt.ended);
    match job.state {
        State::Completed | State::Dead => Some(last.map_or(job.at, |(at, _)| at)),
        State::Cancelled => Some(job.at),
        State::Ready | State::Delayed | State::Blocked | State::Leased => None,
    }
}

fn child_view(index: u32, id: JobId, job: &Job, values: &Values) -> ChildView {
    let outcome = job.completion();
    ChildView {
        index,
        job: id,
        state: job.state,
        attempts: job.attempts(),
        result: outcome.map(|outcome| values.show(&outcome.result)),
        result_is_json: outcome.is_some_and(|outcome| outcome.result_is_json),
        outputs: outcome.map_or_else(Vec::new, |outcome| outcome.outputs.clone()),
    }
}

impl QueueStateMachine {
    /// Returns the queue of the join job of a batch, while that job is planned or stored.
    fn join_queue(&self, batch: &Batch) -> Option<&Name> {
        let queue = match batch.join.as_deref() {
            Some((queue, _)) => *queue,
            None => self.existing_job(batch.join_id?).ok()?.queue,
        };
        Some(&self.queue(queue).name)
    }

    fn batch_view(&self, id: BatchId, batch: &Batch, now: LogTime) -> BatchView {
        BatchView {
            id,
            key: batch.key.clone(),
            queue: batch.queue_name.clone(),
            state: batch.state,
            on_dead: batch.on_dead,
            expected: batch.expected,
            counts: batch.counts,
            skipped: batch.skipped,
            join: batch.join_id,
            join_queue: self.join_queue(batch).cloned(),
            created: batch.created,
            finished: batch.finished,
            eta_ms: eta_ms(batch, now),
        }
    }
}

/// Estimates the time until all children are final, at the rate so far. Returns `None` before the first child is final, and
/// while the batch is held.
fn eta_ms(batch: &Batch, now: LogTime) -> Option<u64> {
    let done = batch.final_children();
    let total = batch.expected.map_or(batch.children(), u64::from);
    let is_held = batch.state == BatchState::Held;
    if batch.finished.is_some() || is_held || done == 0 || done >= total {
        return None;
    }
    let elapsed = u128::from(now.saturating_ms_since(batch.created));
    u64::try_from(elapsed * u128::from(total - done) / u128::from(done)).ok()
}
