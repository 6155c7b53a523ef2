//! Batches: child jobs, and one job that joins them.
//!
//! A batch is *open* while it accepts children. It is then *sealed* with their number. Once it is sealed and all children are
//! final, its join job is enqueued exactly once: `Batch::join_id` is set in the same step and never cleared. The batch is *closed*
//! when its children are no longer needed, for example because the join job is completed or the batch was cancelled. Only then
//! does the retention of its children start. A *sweep* visits the children for this purpose, a limited number in each log entry.

use super::dependency::Resolution;
use super::enqueue;
use crate::machine::levels;
use crate::machine::planted::{self, Bug};
use crate::machine::queues::keys::{Key, Keys};
use crate::machine::state::index::{IndexedFields, adjust};
use crate::machine::state::rows::{Batch, Job, JobFlags, QueueId, count_mut, new_job_memory};
use crate::machine::state::store::{Ctx, QueueStateMachine, Sweep};
use crate::machine::types::{
    BatchId, BatchState, Counts, JobId, NewJob, OnDead, Reply, Sharing, State,
};
use quorate_core::error::Error;
use quorate_core::text::count;
use quorate_core::types::Name;
use std::sync::Arc;

/// Maximum number of missing indexes in an error message.
const GAPS_NAMED_MAX: usize = 10;

impl QueueStateMachine {
    pub(in crate::machine) fn create_batch(
        &mut self,
        ctx: &mut Ctx<'_>,
        name: &Name,
        join: Option<(Name, NewJob)>,
        on_dead: OnDead,
        key: Option<Arc<str>>,
    ) -> Result<Reply, Error> {
        if let Some(found) = self.batch_by_key(name, key.as_ref()) {
            if levels::compares_jobs_of_batches(ctx.level) {
                self.check_repeated_join(found, join.as_ref())?;
            }
            return Ok(Reply::Batch(found, true));
        }
        let batches = self.batches.len();
        ensure!(
            batches < self.capacity.batches,
            OverQuota,
            "this cluster already contains {batches} batches, which is the limit; cancel batches that will never be sealed"
        );
        let queues = [Some(name), join.as_ref().map(|(name, _)| name)];
        for name in queues.iter().flatten() {
            self.check_not_temporary(name, "the jobs of a batch")?;
        }
        for queue in queues.iter().filter_map(|name| self.names.get((*name)?)) {
            self.quota(*queue).check_not_draining()?;
        }
        // The checks come first, so that a rejected batch creates no queue. A new queue has room for any one job.
        if let Some((join_name, job)) = &join {
            match self.names.get(join_name) {
                Some(queue) => self.check_join(join_name, *queue, job)?,
                None => self.check_new_queues([name, join_name])?,
            }
        }
        let queue = self.queue_or_new(name)?;
        let join = match join {
            None => None,
            Some((name, job)) => Some(Box::new((self.queue_or_new(&name)?, job))),
        };
        let id = BatchId(ctx.next_id(self.index(queue).slot));
        let batch = Batch {
            queue,
            queue_name: name.clone(),
            key,
            state: BatchState::Open,
            on_dead,
            expected: None,
            counts: Counts::default(),
            skipped: 0,
            join,
            join_id: None,
            created: ctx.time,
            finished: None,
            closed: false,
            sweep: None,
            due: None,
            expired: false,
        };
        assert!(self.link_batch(id, batch), "a new batch has a new ID: {id}");
        Ok(Reply::Batch(id, false))
    }

    /// Inserts a batch with everything that is derived from it. Returns false if it contradicts another row.
    pub(in crate::machine) fn link_batch(&mut self, id: BatchId, batch: Batch) -> bool {
        let (mut counts, mut skipped) = (Counts::default(), 0);
        for (_, job) in self.children.range((id, 0)..=(id, u32::MAX)) {
            let job = self.job(*job);
            *count_mut(&mut counts, job.state) += 1;
            skipped += u64::from(job.flags.has(JobFlags::SKIPPED));
        }
        // Batches are inserted in the order of their IDs, so a reused key ends up naming the newest batch.
        if let Some(key) = &batch.key {
            self.batch_keys.insert((batch.queue, key.clone()), id);
        }
        if let Some(due) = batch.due.filter(|_| !batch.expired) {
            self.batch_due.insert((due, id));
        }
        if batch.sweep.is_some() {
            self.sweeps.insert(Sweep::Batch(id));
        }
        let join = batch.join.as_deref();
        let join = join.map(|(queue, job)| (*queue, job.bytes() as u64));
        let open = (!batch.closed).then_some((batch.queue, 0));
        for (queue, bytes) in open.into_iter().chain(join) {
            let Some(index) = self.index.get_mut(&queue) else {
                return false;
            };
            index.users += 1;
            index.held_bytes += bytes;
        }
        if let Some((queue, job)) = batch.join.as_deref() {
            self.count_join(*queue, job, true);
        }
        self.memory += batch.memory();
        (counts, skipped) == (batch.counts, batch.skipped)
            && self.batches.insert(id, batch).is_none()
    }

    /// Returns the batch with this key, unless it was cancelled. The key of a cancelled batch can be used for a new one.
    fn batch_by_key(&self, name: &Name, key: Option<&Arc<str>>) -> Option<BatchId> {
        let queue = *self.names.get(name)?;
        let id = *self.batch_keys.get(&(queue, key?.clone()))?;
        let batch = self.batches.get(&id)?;
        (batch.state != BatchState::Cancelled).then_some(id)
    }

    /// Fails if a request for an existing batch has another join job than the batch. That job would never run.
    fn check_repeated_join(&self, id: BatchId, join: Option<&(Name, NewJob)>) -> Result<(), Error> {
        let Some((name, job)) = join else {
            return Ok(());
        };
        let batch = self.batch(id)?;
        let stored = match (batch.join.as_deref(), batch.join_id) {
            (Some((queue, first)), _) => Some((*queue, first.content_hash())),
            (None, Some(first)) => match self.jobs.get(&first) {
                Some(first) => Some((first.queue, first.content_hash())),
                // The job was removed after its retention.
                None => return Ok(()),
            },
            (None, None) => None,
        };
        let requested = self
            .names
            .get(name)
            .map(|queue| (*queue, job.content_hash()));
        ensure!(
            stored.is_some() && stored == requested,
            IdempotencyMismatch,
            "key: batch {id} has the same key, but not this join job; use another key"
        );
        Ok(())
    }

    /// Checks that the join job fits into its queue, which reserves room for it until it is enqueued.
    fn check_join(&self, name: &Name, queue: QueueId, job: &NewJob) -> Result<(), Error> {
        let (bytes, max) = (job.bytes() as u64, self.queue(queue).settings.max_bytes);
        let advice = match bytes > max {
            true => crate::machine::queues::quota::shrink_advice(1),
            false => "wait for its workers",
        };
        ensure!(
            self.counted(queue).1 + bytes <= max,
            OverQuota,
            "queue {name} has no space for the join job, because its limit is {max} bytes; raise max_bytes, or {advice}"
        );
        // Only the requirements are checked. The quota of the fairness key may have room again when the join job is enqueued.
        let sharing = Sharing {
            requires: job.sharing().requires.clone(),
            ..Sharing::default()
        };
        self.quota(queue)
            .check_keys([(&*Keys::new(&sharing.into()), 0)])
    }

    /// Frees the room that was reserved in its queue for a join job, because the job is now enqueued or never will be.
    fn release_join(&mut self, queue: QueueId, job: &NewJob) {
        self.memory -= new_job_memory(job);
        let index = self.index_mut(queue);
        adjust(&mut index.held_bytes, job.bytes() as u64, false);
        adjust(&mut index.users, 1, false);
        self.count_join(queue, job, false);
    }

    /// Counts the files and the requirements of a join job that is not enqueued yet (`add`), or stops counting them.
    fn count_join(&mut self, queue: QueueId, job: &NewJob, add: bool) {
        self.folders.count(&job.inputs, add);
        let requires = &job.sharing().requires;
        self.index_mut(queue)
            .lanes
            .count(Key::of_requirements(requires), requires, add);
    }

    pub(in crate::machine) fn seal_batch(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: BatchId,
        expected: u32,
    ) -> Result<Reply, Error> {
        let batch = self.batch(id)?;
        if let Some(sealed) = batch.expected {
            ensure!(
                sealed == expected,
                BatchSealed,
                "batch {id} was sealed with {}, not {expected}; create a batch with another key for other jobs",
                count(sealed, "job")
            );
            return Ok(Reply::Done);
        }
        ensure!(
            batch.state != BatchState::Cancelled,
            BatchSealed,
            "batch {id} was cancelled; create another one"
        );
        self.check_gaps(id, expected)?;
        self.batch_mut(id).expected = Some(expected);
        self.update_batch(ctx, id);
        Ok(Reply::Done)
    }

    /// Fails unless the indexes of the children are exactly 0..expected.
    fn check_gaps(&self, id: BatchId, expected: u32) -> Result<(), Error> {
        let ranges = || self.child_ranges.range((id, 0)..=(id, u32::MAX));
        let end = ranges().next_back().map_or(0, |(_, end)| *end);
        ensure!(
            end <= expected,
            InvalidArgument,
            "batch {id} has a job at index {}, so it has more than the {expected} expected; seal it with the right number",
            end - 1
        );
        // All indexes are unique and below `expected`, so there is no gap if there are `expected` children.
        let present = self.batch(id)?.children();
        if present == u64::from(expected) || planted::is_active(Bug::SealIgnoresGaps) {
            return Ok(());
        }
        let mut missing = Vec::new();
        let mut next = 0;
        for (start, end) in ranges()
            .map(|((_, start), end)| (*start, *end))
            .chain([(expected, expected)])
        {
            let room = GAPS_NAMED_MAX - missing.len();
            missing.extend((next..start).take(room).map(|index| index.to_string()));
            if missing.len() == GAPS_NAMED_MAX {
                break;
            }
            next = end;
        }
        if u64::from(expected) - present > missing.len() as u64 {
            missing.push("…".to_owned());
        }
        bail!(
            InvalidArgument,
            "batch {id} has {present} of {expected} jobs; enqueue the missing ones first, at {}",
            missing.join(", ")
        );
    }

    pub(in crate::machine) fn cancel_batch(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: BatchId,
    ) -> Result<Reply, Error> {
        let batch = self.batch(id)?;
        if batch.state == BatchState::Cancelled {
            return Ok(Reply::Done);
        }
        ensure!(
            !batch.closed,
            AlreadySettled,
            "batch {id} is final; there is nothing to cancel"
        );
        if planted::is_active(Bug::BatchCancellationLost) && batch.expected.is_some() {
            return Ok(Reply::Done);
        }
        let join_id = batch.join_id;
        self.close(ctx, id, BatchState::Cancelled);
        if let Some(join) = join_id
            && self.jobs.contains_key(&join)
        {
            self.cancel(ctx, join);
        }
        Ok(Reply::Done)
    }

    pub(in crate::machine) fn skip_child(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: JobId,
    ) -> Result<Reply, Error> {
        let job = self.existing_job(id)?;
        ensure!(
            job.batch().is_some() || job.stage().is_some(),
            InvalidArgument,
            "job {id} belongs to no batch or run; only a dead job of a batch or run can be skipped"
        );
        ensure!(
            job.state == State::Dead,
            InvalidArgument,
            "job {id} is {}; only a dead job can be skipped",
            job.state
        );
        let skips = !planted::is_active(Bug::SkipLost);
        // A run no longer needs a skipped job, whose retention therefore starts now.
        let at = job.run_key(id).map_or(job.at, |_| ctx.time);
        self.change(ctx, id, |job| {
            job.flags.set(JobFlags::SKIPPED, skips);
            job.at = at;
        });
        Ok(Reply::Done)
    }

    /// Returns a batch by an ID that a user gave. Fails if it does not exist.
    pub(in crate::machine) fn batch(&self, id: BatchId) -> Result<&Batch, Error> {
        self.batches.get(&id).ok_or_else(|| {
            Error::not_found(format!(
                "there is no batch {id}; it was never created, or removed after its retention or with its queue"
            ))
        })
    }

    pub(super) fn batch_mut(&mut self, id: BatchId) -> &mut Batch {
        self.history.changed(id.0);
        self.batches
            .get_mut(&id)
            .expect("a batch is looked up before it is changed, and outlives its children")
    }

    pub(in crate::machine) fn is_batch_cancelled(&self, job: &Job) -> bool {
        job.batch()
            .and_then(|(batch, _)| self.batches.get(&batch))
            .is_some_and(|batch| batch.state == BatchState::Cancelled)
    }

    /// Inserts a child, and merges its index with the adjacent ranges of indexes. Returns the job that was at this index before, if
    /// any.
    pub(in crate::machine) fn add_child(
        &mut self,
        place: (BatchId, u32),
        id: JobId,
    ) -> Option<JobId> {
        let (batch, index) = place;
        let next = index.saturating_add(1);
        let end = self.child_ranges.remove(&(batch, next)).unwrap_or(next);
        match self.child_ranges.range_mut((batch, 0)..place).next_back() {
            Some((_, before)) if *before == index => *before = end,
            _ => {
                self.child_ranges.insert(place, end);
            }
        }
        self.children.insert(place, id)
    }

    /// Updates a batch after a child was added, changed or removed.
    pub(in crate::machine) fn child_changed(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: BatchId,
        before: Option<IndexedFields>,
        after: Option<IndexedFields>,
    ) {
        let batch = self.batch_mut(id);
        for (fields, add) in [(before, false), (after, true)] {
            if let Some(fields) = fields {
                adjust(count_mut(&mut batch.counts, fields.state), 1, add);
                adjust(&mut batch.skipped, u64::from(fields.skipped), add);
            }
        }
        if batch.closed {
            self.remove_if_done(id);
        } else {
            self.update_batch(ctx, id);
        }
    }

    /// Updates the state of a batch that is not closed. Enqueues the join job once all children are final.
    fn update_batch(&mut self, ctx: &mut Ctx<'_>, id: BatchId) {
        let batch = self.batch_mut(id);
        if batch.closed || batch.join_id.is_some() {
            return;
        }
        let dead = batch.counts.dead - batch.skipped;
        if dead > 0 && batch.on_dead == OnDead::Cancel {
            self.close(ctx, id, BatchState::Cancelled);
            return;
        }
        let Some(expected) = batch.expected else {
            return;
        };
        let ignores_gaps =
            planted::is_active(Bug::SealIgnoresGaps) && batch.final_children() == batch.children();
        if batch.final_children() == u64::from(expected) || ignores_gaps {
            self.enqueue_join(ctx, id);
        } else if dead > 0 && batch.on_dead == OnDead::Hold {
            self.batch_mut(id).state = BatchState::Held;
        } else {
            self.batch_mut(id).state = BatchState::Running;
        }
    }

    /// Enqueues the join job, or completes a batch that has none.
    fn enqueue_join(&mut self, ctx: &mut Ctx<'_>, id: BatchId) {
        let batch = self.batch_mut(id);
        assert!(batch.join_id.is_none(), "a join job is enqueued once: {id}");
        let Some(join) = batch.join.take() else {
            self.close(ctx, id, BatchState::Completed);
            return;
        };
        let (queue, job) = *join;
        let join = JobId(ctx.next_id(self.index(queue).slot));
        self.batch_mut(id).join_id = Some(join);
        self.release_join(queue, &job);
        let row = enqueue::new_row(queue, (job, None), ctx, Some(id), None);
        let ready = row.state == State::Ready;
        self.batch_mut(id).state = BatchState::Joining;
        self.add(ctx, join, row);
        if ready {
            self.emit_ready(ctx, queue);
        }
    }

    /// Updates a batch after the state of its join job changed.
    pub(in crate::machine) fn join_changed(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: BatchId,
        state: State,
    ) {
        let now = ctx.time;
        let Some(batch) = self.batches.get(&id) else {
            return;
        };
        if batch.closed {
            return;
        }
        match state {
            State::Completed => self.close(ctx, id, BatchState::Completed),
            State::Cancelled => self.close(ctx, id, BatchState::Cancelled),
            State::Dead => {
                self.batch_mut(id).finished = Some(now);
                self.batch_mut(id).state = BatchState::Dead;
                self.resolve(id.into(), Some(Resolution::Dead));
            }
            State::Ready | State::Delayed | State::Blocked | State::Leased => {
                if batch.state == BatchState::Dead {
                    self.batch_mut(id).finished = None;
                    self.batch_mut(id).state = BatchState::Joining;
                    self.resolve(id.into(), None);
                }
            }
        }
    }

    /// Updates a batch after its join job was removed. If the join job was dead and not retried within its retention, this closes
    /// the batch.
    pub(in crate::machine) fn join_removed(&mut self, ctx: &mut Ctx<'_>, id: BatchId) {
        if let Some(batch) = self.batches.get(&id)
            && !batch.closed
        {
            self.close(ctx, id, BatchState::Dead);
        }
    }

    /// Ends a batch permanently, and starts its retention.
    fn close(&mut self, ctx: &mut Ctx<'_>, id: BatchId, state: BatchState) {
        let now = ctx.time;
        let batch = self.batch_mut(id);
        batch.closed = true;
        batch.finished.get_or_insert(now);
        batch.sweep = Some(0);
        let (queue, join, join_id) = (batch.queue, batch.join.take(), batch.join_id);
        if let Some(join) = join {
            self.release_join(join.0, &join.1);
        }
        if planted::is_active(Bug::JoinFiredTwice)
            && state == BatchState::Completed
            && let Some(first) = join_id
        {
            let mut again = self.job(first).clone();
            again.state = State::Ready;
            again.execution = None;
            again.flags.set(JobFlags::RETIRED, false);
            let id = JobId(ctx.next_id(self.index(again.queue).slot));
            self.add(ctx, id, again);
        }
        adjust(&mut self.index_mut(queue).users, 1, false);
        let retention = self.queue(queue).settings.retention();
        let (retention_ms, resolution) = match state {
            BatchState::Completed => (retention.completed, Resolution::Completed),
            BatchState::Dead => (retention.dead, Resolution::Abandoned),
            _ => (retention.cancelled, Resolution::Abandoned),
        };
        self.resolve(id.into(), Some(resolution));
        let due = now.saturating_add_ms(retention_ms);
        self.batch_mut(id).due = Some(due);
        self.batch_due.insert((due, id));
        self.sweeps.insert(Sweep::Batch(id));
        self.batch_mut(id).state = state;
    }

    /// Continues the sweep of a closed batch: cancels the children that are not final, and starts the retention of the
    /// others. Takes at most `steps` steps and returns their number.
    pub(in crate::machine) fn sweep_batch(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: BatchId,
        steps: usize,
    ) -> usize {
        let now = ctx.time;
        let Some(from) = self.batches.get(&id).and_then(|batch| batch.sweep) else {
            self.sweeps.remove(&Sweep::Batch(id));
            return 0;
        };
        let part: Vec<(u32, JobId)> = self
            .children
            .range((id, from)..=(id, u32::MAX))
            .take(steps)
            .map(|((_, index), job)| (*index, *job))
            .collect();
        for (_, job) in &part {
            let row = self.job(*job);
            if row.state == State::Leased || row.is_waiting() {
                self.cancel(ctx, *job);
            } else if !row.flags.has(JobFlags::RETIRED) {
                self.change(ctx, *job, |job| job.at = now);
            }
        }
        let next = match part.last() {
            Some((last, _)) if part.len() == steps => Some(last + 1),
            _ => None,
        };
        self.batch_mut(id).sweep = next;
        if next.is_none() {
            self.sweeps.remove(&Sweep::Batch(id));
            self.remove_if_done(id);
        }
        part.len()
    }

    /// Ends the retention of a closed batch, and removes it once all children are removed.
    pub(in crate::machine) fn expire_batch(&mut self, id: BatchId) {
        let batch = self.batch_mut(id);
        batch.expired = true;
        if let Some(due) = batch.due {
            self.batch_due.remove(&(due, id));
        }
        self.remove_if_done(id);
    }

    /// Removes a closed batch after its retention, once all children are removed.
    fn remove_if_done(&mut self, id: BatchId) {
        let Some(batch) = self.batches.get(&id) else {
            return;
        };
        if batch.expired && batch.sweep.is_none() && batch.children() == 0 {
            let key = batch.key.clone().map(|key| (batch.queue, key));
            self.memory -= batch.memory();
            self.batches.remove(&id);
            if let Some(key) = key
                && self.batch_keys.get(&key) == Some(&id)
            {
                self.batch_keys.remove(&key);
            }
        }
    }
}
