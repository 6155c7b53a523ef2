//! `Enqueue`: adds all jobs of a request, or none.

use crate::machine::levels;
use crate::machine::planted::{self, Bug};
use crate::machine::state::rows::{Job, JobFlags, JobLinks, JobOptions, QueueId};
use crate::machine::state::store::{Ctx, QueueStateMachine};
use crate::machine::types::{BatchId, BatchState, Dedupe, Item, JobId, NewJob, Reply, State};
use bytes::Bytes;
use quorate_core::error::Error;
use quorate_core::hash;
use quorate_core::types::{LogTime, Name};
use quorate_core::value::Value;
use std::collections::BTreeSet;
use std::sync::Arc;

impl QueueStateMachine {
    pub(in crate::machine) fn enqueue(
        &mut self,
        ctx: &mut Ctx<'_>,
        name: &Name,
        jobs: Vec<NewJob>,
    ) -> Result<Reply, Error> {
        // `commons` has the cached options, with the digests of their keys, of each job that has a `Sharing`, in the order of
        // `jobs`. Other jobs have no entry, so that a request without such jobs needs no allocation.
        let sharings = jobs.iter().filter_map(|job| job.sharing.as_ref());
        let commons = Vec::from_iter(sharings.map(|sharing| self.keys_cache.get(sharing)));
        if levels::compares_jobs_of_batches(ctx.level) {
            self.check_repeated_children(&jobs, ctx.time)?;
        }
        self.check_enqueue(name, &jobs, &commons, ctx.time)?;
        let queue = self.queue_or_new(name)?;
        let slot = self.index(queue).slot;
        let last = jobs.len().saturating_sub(1);
        let mut enqueued: Vec<(JobId, bool)> = Vec::with_capacity(jobs.len());
        let mut any_ready = false;
        let mut dead_dependencies = Vec::new();
        let mut commons = commons.into_iter();
        for (place, job) in jobs.into_iter().enumerate() {
            let common = job.sharing.as_ref().and_then(|_| commons.next());
            if let Some(id) = self.duplicate_of(Some(queue), &job, ctx.time) {
                enqueued.push((id, true));
                continue;
            }
            let id = JobId(ctx.next_id(slot));
            let mut links = None;
            if job.rules.is_some() {
                self.open_window(queue, id, &job, ctx.time);
                let unmet = self.unmet(id, &job, &mut dead_dependencies);
                links = (unmet != 0).then(|| JobLinks {
                    unmet,
                    ..JobLinks::default()
                });
            }
            let row = new_row(queue, (job, common), ctx, None, links);
            any_ready |= row.state == State::Ready;
            if !(planted::is_active(Bug::LastJobDropped) && last > 0 && place == last) {
                self.add(ctx, id, row);
            }
            enqueued.push((id, false));
        }
        if any_ready {
            self.emit_ready(ctx, queue);
        }
        for (job, dependency, resolution) in dead_dependencies {
            self.update_dependent(ctx, job, dependency, resolution);
        }
        Ok(Reply::Enqueued(enqueued))
    }

    /// Adds a job that the queue itself creates, and returns its ID. `payload` replaces that of `job`.
    pub(in crate::machine) fn enqueue_internal(
        &mut self,
        ctx: &mut Ctx<'_>,
        queue: QueueId,
        (job, payload): (NewJob, Value),
        links: JobLinks,
    ) -> JobId {
        let id = JobId(ctx.next_id(self.index(queue).slot));
        let row = Job {
            payload,
            ..new_row(queue, (job, None), ctx, None, Some(links))
        };
        if row.state == State::Ready {
            self.emit_ready(ctx, queue);
        }
        self.add(ctx, id, row);
        id
    }

    fn open_window(&mut self, queue: QueueId, id: JobId, job: &NewJob, now: LogTime) {
        if let (Some(key), Some(Dedupe::WindowMs(ms))) = (&job.dedupe_key, job.rules().dedupe) {
            let is_short = planted::is_active(Bug::WindowTooShort);
            let end = now.saturating_add_ms(if is_short { ms / 8 } else { ms });
            self.windows.insert((queue, key.clone()), (id, end));
        }
    }

    /// Returns the job with the same place in a batch or the same dedupe key.
    fn duplicate_of(&self, queue: Option<QueueId>, job: &NewJob, now: LogTime) -> Option<JobId> {
        match (&job.batch, &job.dedupe_key) {
            // Most children are added in order to the newest batch, and need no search.
            (Some(place), _) if self.children.last_key_value()?.0 < place => None,
            (Some(place), _) => self.children.get(place).copied(),
            (None, Some(key)) => {
                let queue = queue?;
                let held = self.index(queue).dedupe.get(key).copied();
                held.or_else(|| self.windows.get(&(queue, key.clone()), now))
            }
            (None, None) => None,
        }
    }

    /// Fails if a job differs from the one that has its place in a batch. It would never run, and the batch would look completed.
    fn check_repeated_children(&self, jobs: &[NewJob], now: LogTime) -> Result<(), Error> {
        for job in jobs {
            if let Some((batch, index)) = job.batch
                && let Some(first) = self.duplicate_of(None, job, now)
            {
                ensure!(
                    self.job(first).content_hash() == job.content_hash(),
                    IdempotencyMismatch,
                    "batch {batch} has job {first} at index {index}, with another payload or other files; create a batch with another key for these jobs"
                );
            }
        }
        Ok(())
    }

    /// Rejects jobs whose batch is not open, whose dependencies are invalid, or that do not fit into the queue.
    fn check_enqueue(
        &mut self,
        name: &Name,
        jobs: &[NewJob],
        commons: &[Arc<JobOptions>],
        now: LogTime,
    ) -> Result<(), Error> {
        let queue = self.names.get(name).copied();
        let mut seen = BTreeSet::new();
        let (mut new_jobs, mut new_bytes) = (0, 0);
        let (mut dependent, mut keyed) = (Vec::new(), Vec::new());
        let mut commons = commons.iter();
        for job in jobs {
            let common = job.sharing.as_ref().and_then(|_| commons.next());
            let is_unique = job.batch.is_some() || job.dedupe_key.is_some();
            let is_repeated = is_unique && !seen.insert((job.batch, &job.dedupe_key));
            if is_repeated || self.duplicate_of(queue, job, now).is_some() {
                continue;
            }
            if let Some((batch, index)) = job.batch {
                self.check_not_temporary(name, "the jobs of a batch")?;
                self.check_open(batch, index)?;
            }
            if !job.rules().depends_on.is_empty() {
                dependent.push(job);
            }
            new_jobs += 1;
            let keys = common.and_then(|common| common.keys.as_deref());
            let bytes = (job.bytes_without_sharing() + keys.map_or(0, |keys| keys.bytes)) as u64;
            new_bytes += bytes;
            keyed.extend(keys.map(|keys| (keys, bytes)));
        }
        self.check_dependencies(&dependent)?;
        if new_jobs == 0 {
            return Ok(());
        }
        let quota = queue.map_or_else(|| self.quota_of_new_queue(name), |queue| self.quota(queue));
        quota.check_not_draining()?;
        quota.check_totals(new_jobs, new_bytes)?;
        quota.check_keys(keyed)
    }

    fn check_open(&self, id: BatchId, index: u32) -> Result<(), Error> {
        let batch = self.batch(id)?;
        let (reason, other) = match (batch.expected, &batch.key) {
            (None, _) => ("was cancelled", "another batch"),
            (Some(_), None) => ("is sealed", "another batch"),
            (Some(_), Some(_)) => ("is sealed", "a batch with another key"),
        };
        ensure!(
            batch.state == BatchState::Open,
            BatchSealed,
            "batch {id} {reason} and accepts no job at index {index}; create {other}"
        );
        Ok(())
    }
}

impl NewJob {
    /// Returns a hash of the payload and the files.
    pub(super) fn content_hash(&self) -> u64 {
        Item::hash_with_files(hash::fold_bytes(0, &self.payload), &self.inputs)
    }
}

impl Job {
    /// See [`NewJob::content_hash`].
    pub(super) fn content_hash(&self) -> u64 {
        let files = self
            .options
            .as_ref()
            .map(|options| &options.new_job.inputs[..]);
        Item::hash_with_files(self.payload.hash(), files.unwrap_or_default())
    }
}

/// Returns the row of a new job. `common` is what `KeysCache::get` returns for the `Sharing` of the job. Without it, the lookup
/// happens when the row is inserted.
pub(in crate::machine) fn new_row(
    queue: QueueId,
    (job, common): (NewJob, Option<Arc<JobOptions>>),
    ctx: &Ctx<'_>,
    joins: Option<BatchId>,
    links: Option<JobLinks>,
) -> Job {
    let not_before = job.not_before;
    let mut flags = JobFlags::default();
    flags.set(JobFlags::JSON, job.payload_is_json);
    let (payload, priority) = (job.payload, job.priority.min(NewJob::PRIORITY_MAX));
    let new_job = NewJob {
        payload: Bytes::new(),
        payload_is_json: false,
        priority: NewJob::PRIORITY_DEFAULT,
        ..job
    };
    let options = JobOptions {
        new_job,
        joins,
        links: links.map(Box::new),
        keys: None,
    };
    let options = match common {
        Some(common) => Some(options.stored_with(common)),
        None if options.is_bare() && options.new_job.sharing.is_none() => None,
        None => Some(Arc::new(options)),
    };
    let mut row = Job {
        payload: payload.into(),
        enqueued: ctx.time,
        at: ctx.time,
        options,
        execution: None,
        queue,
        state: State::Ready,
        priority,
        flags,
        changes: 0,
    };
    row.start_waiting(ctx.time, not_before);
    row
}
