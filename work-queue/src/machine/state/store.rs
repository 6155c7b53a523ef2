//! The state of the queue, and the functions through which all jobs are added, changed and removed.
//!
//! Commands call [`QueueStateMachine::add`], [`QueueStateMachine::change`] or [`QueueStateMachine::remove`]. These
//! compare the row before and after the change, and update all derived data: index, counts, timers, and the batch of the
//! job. Snapshots are restored through the same `link` functions that add new rows.
//!
//! The work of a log entry is limited, and is counted in *steps*. A step handles about one row. A final job *retires* once no
//! batch or run needs it, and its retention then starts.

use super::index::{IndexedFields, QueueIndex};
use super::migration::Migration;
use super::rows::{Batch, Job, JobFlags, Queue, QueueId, QueueSweep, Session, count_mut};
use crate::machine::advance::Alarm;
use crate::machine::jobs::dedupe::Windows;
use crate::machine::jobs::dependency::{self, Resolution};
use crate::machine::jobs::schedule::ScheduleRow;
use crate::machine::pipelines::cache::Cache;
use crate::machine::pipelines::pipeline::Pipelines;
use crate::machine::planted::{self, Bug};
use crate::machine::queries::history::History;
use crate::machine::queries::statistics::Tally;
use crate::machine::queues::keys::{Keys, KeysCache};
use crate::machine::queues::lanes::Flow;
use crate::machine::queues::limit::{Bucket, BucketKey, Turn};
use crate::machine::queues::temporary::{self, Temporary};
use crate::machine::space::blobs::{self, BlobsHeader, Folders};
use crate::machine::space::memory::Footprint;
use crate::machine::space::shorten::Summaries;
use crate::machine::types::{
    BatchId, DependencyId, Event, JobId, LeaseId, NewJob, RunId, SessionId, State, limits,
};
use crate::machine::workers::worker::{Usage, Worker};
use quorate_core::error::{Code, Error};
use quorate_core::machine::ApplyContext;
use quorate_core::pressure::Shortage;
use quorate_core::table::{DenseTable, LookupMap, SortedSet, Table};
use quorate_core::types::{LogTime, Name, Slot};
use quorate_core::value::Values;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The context of a log entry.
pub(in crate::machine) type Ctx<'a> = ApplyContext<'a, Event>;

/// Maximum number of stored jobs to evict for each job that retires. With two, a queue above its limit shrinks even
/// while more jobs retire.
const EVICT_PER_RETIREMENT: usize = 2;

/// Retry hint for an operation that did not fit into its log entry.
const BUSY_RETRY_AFTER_MS: u64 = 50;

/// Limits of the state. They are constant for a machine level. Tests lower them.
#[derive(Clone, Copy, Debug)]
pub(in crate::machine) struct Capacity {
    pub(in crate::machine) queues: usize,
    pub(in crate::machine) sessions: usize,
    pub(in crate::machine) batches: usize,
    pub(in crate::machine) unused_folders: usize,
    pub(in crate::machine) cache_entries: usize,
    pub(in crate::machine) kept_jobs: u64,
    pub(in crate::machine) kept_bytes: u64,
    /// Maximum steps of each kind that [`QueueStateMachine::advance_steps`] takes in a log entry. At a few microseconds each, they
    /// take a few milliseconds.
    pub(in crate::machine) steps: usize,
    /// Total steps for those operations of a log entry that may touch many rows, such as grants and purges.
    pub(in crate::machine) operation_steps: usize,
}

impl Default for Capacity {
    fn default() -> Self {
        Self {
            queues: limits::QUEUES_MAX,
            sessions: limits::SESSIONS_MAX,
            batches: limits::BATCHES_MAX,
            unused_folders: blobs::ROWS_MAX,
            cache_entries: limits::CACHE_ENTRIES_MAX,
            kept_jobs: limits::KEPT_JOBS_MAX,
            kept_bytes: limits::KEPT_BYTES_MAX,
            steps: 1_000,
            operation_steps: 20_000,
        }
    }
}

/// State outside of the tables.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) struct Header {
    /// The last number that was assigned to a queue.
    pub(in crate::machine) queue_last: u32,
    /// The number of the last change of a job, see `history`.
    pub(in crate::machine) revision: u64,
    pub(in crate::machine) blobs: BlobsHeader,
    pub(in crate::machine) migration: Migration,
    /// Whether dead jobs stay in their queues, because memory is low.
    pub(in crate::machine) holds_dead_letters: bool,
    #[cfg(feature = "next-level")]
    pub(in crate::machine) next_level: quorate_core::next_level::Row,
}

/// Work on all jobs of a queue, batch or run that is spread over many log entries, such as a purge or the end of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::machine) enum Sweep {
    Queue(QueueId),
    Batch(BatchId),
    Run(RunId),
}

/// The replicated queue. See `docs/promises.md` for its invariants and the tests that guard them.
#[derive(Debug, Default)]
pub struct QueueStateMachine {
    pub(in crate::machine) capacity: Capacity,

    // Contents of a snapshot.
    pub(in crate::machine) header: Header,
    pub(in crate::machine) queues: Table<QueueId, Queue>,
    pub(in crate::machine) sessions: Table<SessionId, Session>,
    pub(in crate::machine) jobs: DenseTable<JobId, Job>,
    pub(in crate::machine) batches: Table<BatchId, Batch>,
    pub(in crate::machine) windows: Windows,
    /// The jobs and batches that have ended and whose dependents are being updated, each with the last dependent updated so far.
    pub(in crate::machine) resolutions: Table<DependencyId, (Resolution, JobId)>,
    pub(in crate::machine) schedules: Table<Name, ScheduleRow>,
    pub(in crate::machine) buckets: Table<BucketKey, Bucket>,
    pub(in crate::machine) turns: Table<(QueueId, Flow), Turn>,
    pub(in crate::machine) workers: Table<Arc<str>, Worker>,
    pub(in crate::machine) pipelines: Pipelines,
    pub(in crate::machine) cache: Cache,
    pub(in crate::machine) folders: Folders,
    /// The payloads, results, checkpoints and log tails. The replica adds them to snapshots.
    pub(in crate::machine) values: Values,

    // Data derived from the above.
    pub(in crate::machine) names: BTreeMap<Name, QueueId>,
    /// The temporary queues among them, by the part of their name before its last dot.
    pub(in crate::machine) temporaries: BTreeSet<(String, QueueId)>,
    pub(in crate::machine) index: BTreeMap<QueueId, QueueIndex>,
    /// Leases of all stored attempts, live or ended.
    pub(in crate::machine) leases: DenseTable<LeaseId, JobId>,
    /// Live leases of each session that has any.
    pub(in crate::machine) holds: BTreeMap<SessionId, SortedSet<LeaseId>>,
    /// Sessions without leases, by their last use.
    pub(in crate::machine) idle: BTreeSet<(LogTime, SessionId)>,
    pub(in crate::machine) children: BTreeMap<(BatchId, u32), JobId>,
    /// Ranges of child indexes without a gap. Each maps the index of its first child to the index after its last one. They show
    /// which children of a batch are missing, without a scan.
    pub(in crate::machine) child_ranges: BTreeMap<(BatchId, u32), u32>,
    pub(in crate::machine) batch_keys: BTreeMap<(QueueId, Arc<str>), BatchId>,
    /// Closed batches by the end of their retention.
    pub(in crate::machine) batch_due: BTreeSet<(LogTime, BatchId)>,
    /// Queues by the time at which their next job is due.
    pub(in crate::machine) timers: BTreeSet<(LogTime, QueueId)>,
    pub(in crate::machine) sweeps: BTreeSet<Sweep>,
    /// Pairs of an unmet dependency and a job that waits for it.
    pub(in crate::machine) dependents: BTreeSet<(DependencyId, JobId)>,
    /// Schedules by the time of their next tick.
    pub(in crate::machine) schedule_timers: BTreeSet<(LogTime, Name)>,
    pub(in crate::machine) alarms: BTreeSet<(LogTime, Alarm)>,
    /// The live leases and occupied resources of each worker that has live leases.
    pub(in crate::machine) usage: LookupMap<Arc<str>, Usage>,
    /// Remaining [`Capacity::operation_steps`] of the log entry that is being applied.
    pub(in crate::machine) steps_left: usize,
    /// The queue of the last lease that has ended in this log entry, and its worker if the end has freed resources. The requests
    /// that wait for either are already woken, so further leases with the same pair need not wake them again.
    pub(in crate::machine) woken: Option<(QueueId, Option<Arc<str>>)>,
    /// The XOR of the digests of all jobs, and of the items and cached results of pipelines.
    pub(in crate::machine) rows_digest: u64,
    /// Approximate memory of the jobs, batches, schedules, pipelines, buckets and workers, and of the texts of the sessions, in bytes.
    pub(in crate::machine) memory: u64,
    /// The size of the values of all jobs and items, in bytes.
    pub(in crate::machine) stored_bytes: u64,
    /// The sum of the footprints of all jobs.
    pub(in crate::machine) footprint: Footprint,
    pub(in crate::machine) summaries: Summaries,
    /// The number of isolated jobs that are ready or running.
    pub(in crate::machine) isolated_jobs: u64,
    /// For each dead-letter queue, the number of queues that name it.
    pub(in crate::machine) dead_letter_queues: BTreeMap<Name, u64>,

    /// The reason why this replica, if it leads, grants no leases.
    pub(in crate::machine) shortage: Option<Shortage>,
    /// The last changes of jobs. Snapshots do not contain them.
    pub(in crate::machine) history: History,
    pub(in crate::machine) keys_cache: KeysCache,
    pub(in crate::machine) tally: Tally,
    /// The header and the digest of a snapshot that is being written or restored.
    pub(in crate::machine) snapshot: Option<(Header, u64)>,
}

impl QueueStateMachine {
    /// Takes `steps` from the budget that the operations of a log entry share. Fails only if the budget is already used
    /// up, so that even an operation that exceeds it can run eventually.
    pub(in crate::machine) fn claim_steps(&mut self, steps: usize) -> Result<(), Error> {
        self.check_steps_left()?;
        self.steps_left = self.steps_left.saturating_sub(steps);
        Ok(())
    }

    /// Fails if the budget of the log entry is used up.
    pub(in crate::machine) fn check_steps_left(&self) -> Result<(), Error> {
        if self.steps_left == 0 {
            let error = Error::new(
                Code::OverQuota,
                "too many large operations arrived together; retry the request",
            );
            return Err(error.retry_after_ms(BUSY_RETRY_AFTER_MS));
        }
        Ok(())
    }

    /// Returns the queue with this name.
    pub(in crate::machine) fn queue_id(&self, name: &Name) -> Result<QueueId, Error> {
        self.names.get(name).copied().ok_or_else(|| {
            Error::not_found(format!(
                "there is no queue {name}; it is created by its first job or when it is configured"
            ))
        })
    }

    /// Returns the number of queues that are not temporary.
    pub(in crate::machine) fn ordinary_queue_count(&self) -> usize {
        self.names.len() - self.temporaries.len()
    }

    /// Fails if the cluster has no room for those of these queues that do not exist yet.
    pub(in crate::machine) fn check_new_queues<'a>(
        &self,
        names: impl IntoIterator<Item = &'a Name>,
    ) -> Result<(), Error> {
        let names = names.into_iter();
        let new = BTreeSet::from_iter(names.filter(|name| !self.names.contains_key(*name)));
        let (needed, max) = (
            self.ordinary_queue_count() + new.len(),
            self.capacity.queues,
        );
        ensure!(
            new.is_empty() || needed <= max,
            OverQuota,
            "this cluster would contain {needed} queues, but the limit is {max}; delete queues that are no longer used"
        );
        Ok(())
    }

    /// Returns the queue with this name. Creates it with default settings if it does not exist. A rejected command must
    /// change nothing, so a command calls this after its last check, and calls [`Self::check_new_queues`] if it needs several.
    pub(in crate::machine) fn queue_or_new(&mut self, name: &Name) -> Result<QueueId, Error> {
        if let Some(id) = self.names.get(name) {
            return Ok(*id);
        }
        self.check_new_queues([name])?;
        Ok(self.create_queue(name, None))
    }

    /// Creates a queue with default settings. The caller has checked that there is room.
    pub(in crate::machine) fn create_queue(
        &mut self,
        name: &Name,
        temporary: Option<Temporary>,
    ) -> QueueId {
        self.header.queue_last = self
            .header
            .queue_last
            .checked_add(1)
            .expect("a cluster never creates four billion queues");
        let id = QueueId(self.header.queue_last);
        self.header.revision += 1;
        let queue = Queue {
            name: name.clone(),
            settings: self.default_settings().clone(),
            paused: false,
            epoch: false,
            sweep: None,
            last_request: None,
            paced_us: 0,
            paused_at: LogTime(0),
            draining: false,
            first_revision: self.header.revision,
            stragglers: Default::default(),
            temporary,
            moved_to: None,
            restricted_workers: 0,
        };
        let is_new = self.link_queue(id, queue);
        assert!(is_new, "a new queue has a new name: {name}");
        id
    }

    /// Inserts a queue with everything that is derived from it. Returns false if it contradicts another one.
    pub(super) fn link_queue(&mut self, id: QueueId, queue: Queue) -> bool {
        if queue.sweep.is_some() {
            self.sweeps.insert(Sweep::Queue(id));
        }
        let index = QueueIndex::new(Slot::of(&queue.name));
        let is_deleted = queue.sweep == Some(QueueSweep::Delete);
        if queue.temporary.is_some() && !is_deleted {
            self.temporaries.insert(temporary::entry(&queue.name, id));
        }
        if !is_deleted {
            self.count_dead_letter_queue(queue.settings.dead_letter.clone(), true);
        }
        (is_deleted || self.names.insert(queue.name.clone(), id).is_none())
            && self.index.insert(id, index).is_none()
            && self.queues.insert(id, queue).is_none()
    }

    /// Returns the row of an existing queue.
    pub(in crate::machine) fn queue(&self, id: QueueId) -> &Queue {
        self.queues
            .get(&id)
            .expect("jobs and names refer to queues that exist")
    }

    /// Returns the mutable row of an existing queue.
    pub(in crate::machine) fn queue_mut(&mut self, id: QueueId) -> &mut Queue {
        self.queues
            .get_mut(&id)
            .expect("jobs and names refer to queues that exist")
    }

    /// Returns the index of an existing queue.
    pub(in crate::machine) fn index(&self, id: QueueId) -> &QueueIndex {
        self.index.get(&id).expect("every queue has an index")
    }

    /// Returns the mutable index of an existing queue.
    pub(in crate::machine) fn index_mut(&mut self, id: QueueId) -> &mut QueueIndex {
        self.index.get_mut(&id).expect("every queue has an index")
    }

    /// Returns the row of an existing job.
    pub(in crate::machine) fn job(&self, id: JobId) -> &Job {
        self.jobs
            .get(&id)
            .expect("indexes refer to jobs that exist")
    }

    /// Adds a new job. The caller emits `Ready`, once for all jobs that it adds.
    pub(in crate::machine) fn add(&mut self, ctx: &mut Ctx<'_>, id: JobId, mut job: Job) {
        job.flags.set(JobFlags::EPOCH, self.queue(job.queue).epoch);
        job.payload = self.values.store(std::mem::take(&mut job.payload));
        let batch = job.batch();
        let queue = job.queue;
        self.history
            .record(&mut self.header.revision, ctx.time, id, &job);
        self.tally.of(job.queue).enqueued += 1;
        assert!(self.link(id, job), "a new job has a new ID: {id}");
        // The job may displace an aged one.
        if !self.index(queue).aged.is_empty() {
            self.update_timer(queue);
        }
        if let Some((batch, _)) = batch {
            let fields = IndexedFields::of(id, self.job(id));
            self.child_changed(ctx, batch, None, Some(fields));
        }
    }

    /// Inserts a job with everything that is derived from it, except for the counts of its batch. Returns false if it
    /// contradicts another row.
    pub(in crate::machine) fn link(&mut self, id: JobId, mut job: Job) -> bool {
        if let Some(options) = &mut job.options {
            self.keys_cache.complete(options);
        }
        let index = self.index.get_mut(&job.queue);
        let Some(index) = index.filter(|index| index.slot == Slot::of_id(id.0)) else {
            return false;
        };
        let is_held = job
            .grants()
            .all(|grant| self.sessions.contains_key(&grant.session));
        let is_leased = job.state == State::Leased;
        if self.jobs.contains_key(&id)
            || !is_held
            || (is_leased != job.grants().next().is_some() && job.state != State::Completed)
            || job.priority > NewJob::PRIORITY_MAX
            || (job.flags.has(JobFlags::RETIRED) && !job.state.is_final())
            || job
                .run_key(id)
                .is_some_and(|key| !self.pipelines.link_job(key, &job))
        {
            return false;
        }
        if let Some(key) = job.held_key()
            && !planted::is_active(Bug::DedupeLost)
        {
            index.dedupe.insert(key.clone(), id);
        }
        dependency::relink(&mut self.dependents, id, &job, 0, job.unmet());
        self.summaries.add(&mut job);
        let fields = IndexedFields::of(id, &job);
        self.reindex(job.queue, keyed(&job), None, Some(&fields));
        for grant in job.grants() {
            self.link_lease(grant, job.queue, &job.sharing().requires);
        }
        for attempt in job.stored_attempts() {
            self.leases.insert(attempt.lease, id);
        }
        self.folders.count_job(&job, true);
        if let Some(run) = job.run_with_files() {
            self.pipelines.jobs_with_files.insert((run, id));
        }
        let place = job.batch();
        self.jobs.insert(id, job);
        place.is_none_or(|place| self.add_child(place, id).is_none())
    }

    /// Changes an existing job.
    pub(in crate::machine) fn change(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: JobId,
        edit: impl FnOnce(&mut Job),
    ) {
        let job = self
            .jobs
            .get_mut(&id)
            .expect("a job is looked up before it is changed");
        let (before, in_run) = (IndexedFields::of(id, job), job.run_key(id));
        self.folders.count_job(job, false);
        if let Some(run) = job.run_with_files() {
            self.pipelines.jobs_with_files.remove(&(run, id));
        }
        self.summaries.remove(job);
        edit(job);
        self.summaries.add(job);
        self.folders.count_job(job, true);
        if let Some(run) = job.run_with_files() {
            self.pipelines.jobs_with_files.insert((run, id));
        }
        let queue = job.queue;
        if job.is_waiting() && !before.state.is_waiting() {
            let epoch = self.queues.get(&queue).is_some_and(|queue| queue.epoch);
            job.flags.set(JobFlags::EPOCH, epoch);
        }
        let needed = job
            .batch()
            .is_some_and(|(batch, _)| self.batches.get(&batch).is_some_and(|batch| !batch.closed))
            && !planted::is_active(Bug::UnjoinedChildrenRemoved);
        let has_ended = job.state.is_final() && job.grants().next().is_none();
        job.flags.set(
            JobFlags::RETIRED,
            has_ended && !needed && job.run_key(id).is_none(),
        );
        if job.state != State::Dead {
            job.flags.set(JobFlags::SKIPPED | JobFlags::AGED, false);
        }
        if job.state.is_final() {
            job.flags.set(JobFlags::ISOLATED, false);
        }
        let after = IndexedFields::of(id, job);
        let (batch, joins, keys) = (job.batch(), job.joins(), keyed(job));
        let is_new_state = before.state != after.state;
        if is_new_state {
            job.changes = job.changes.saturating_add(1);
            if !(planted::is_active(Bug::EventLost) && before.state == State::Delayed) {
                self.history
                    .record(&mut self.header.revision, ctx.time, id, job);
            }
        }
        dependency::relink(&mut self.dependents, id, job, before.unmet, after.unmet);
        if let Some(key) = job.free_key() {
            self.index_mut(queue).dedupe.remove(&key);
        }
        self.reindex(queue, keys, Some(&before), Some(&after));
        let has_dependencies = !(self.dependents.is_empty() && self.resolutions.is_empty());
        if has_dependencies && before.resolution() != after.resolution() {
            self.resolve(id.into(), after.resolution());
        }
        // A suspect worker receives nothing while a job that it has just failed is first in line (`must_leave_to_others`). If
        // that was this job, the worker can now take the next one. The same holds for busy workers and an isolated job.
        let may_unblock = before.state == State::Ready
            && (before.isolated_until.is_some() || self.queue(queue).may_restrict_workers());
        if is_new_state && (after.state == State::Ready || may_unblock) {
            self.emit_ready(ctx, queue);
        }
        if let Some((batch, _)) = batch
            && (before.state, before.skipped) != (after.state, after.skipped)
        {
            self.child_changed(ctx, batch, Some(before), Some(after));
        }
        if let Some(key) = in_run
            && (before.state, before.skipped) != (after.state, after.skipped)
        {
            self.run_job_changed(ctx, key, before.state);
        }
        if let Some(batch) = joins
            && is_new_state
        {
            self.join_changed(ctx, batch, after.state);
        }
        if is_new_state && after.state.is_final() {
            *count_mut(&mut self.tally.of(queue).finished, after.state) += 1;
            self.wake_schedule(ctx, id);
            if after.state == State::Dead {
                self.move_dead_letter(ctx, id);
            }
            self.end_drain(queue);
        }
        self.evict(ctx, queue);
    }

    /// Moves the values of an existing job out of its row, which changes nothing else.
    pub(super) fn move_values(&mut self, id: JobId) {
        let job = self
            .jobs
            .get_mut(&id)
            .expect("a job is looked up before it is changed");
        let (queue, before) = (job.queue, IndexedFields::of(id, job));
        self.summaries.remove(job);
        job.store_values(&mut self.values);
        self.summaries.add(job);
        let after = IndexedFields::of(id, job);
        self.reindex(queue, None, Some(&before), Some(&after));
    }

    /// Removes an existing job that has no live lease.
    pub(in crate::machine) fn remove(&mut self, ctx: &mut Ctx<'_>, id: JobId) {
        let job = self
            .jobs
            .remove(&id)
            .expect("a job is looked up before it is removed");
        assert!(
            job.grants().next().is_none(),
            "a leased job is not removed: {id}"
        );
        self.folders.count_job(&job, false);
        self.summaries.remove(&job);
        if let Some(run) = job.run_with_files() {
            self.pipelines.jobs_with_files.remove(&(run, id));
        }
        let fields = IndexedFields::of(id, &job);
        self.reindex(job.queue, keyed(&job), Some(&fields), None);
        for attempt in job.stored_attempts() {
            self.leases.remove(&attempt.lease);
        }
        if let Some(key) = job.held_key() {
            self.index_mut(job.queue).dedupe.remove(key);
        }
        dependency::relink(&mut self.dependents, id, &job, fields.unmet, 0);
        if fields.resolution() == Some(Resolution::Dead) {
            self.resolve(id.into(), Some(Resolution::Abandoned));
        }
        if let Some(place) = job.batch() {
            self.children.remove(&place);
            self.child_ranges.remove(&place);
            self.child_changed(ctx, place.0, Some(fields), None);
        }
        if let Some(batch) = job.joins() {
            self.join_removed(ctx, batch);
        }
    }

    /// Emits [`Event::Ready`] for a queue, unless it is paused.
    pub(in crate::machine) fn emit_ready(&self, ctx: &mut Ctx<'_>, queue: QueueId) {
        let queue = self.queue(queue);
        if !queue.paused {
            ctx.events.push(Event::Ready {
                queue: queue.name.clone(),
            });
        }
    }

    /// Whether a sweep in progress will cancel this waiting job.
    pub(in crate::machine) fn has_pending_cancel(&self, job: &Job) -> bool {
        if !job.is_waiting() {
            return false;
        }
        let queue = self.queue(job.queue);
        (queue.sweep.is_some() && job.flags.has(JobFlags::EPOCH) != queue.epoch)
            || (queue.temporary.is_some() && queue.sweep == Some(QueueSweep::Delete))
            || self.is_batch_cancelled(job)
            || self.is_run_cancelled(job)
    }

    /// Whether the job, its batch or its run was cancelled, even if the sweep has not reached the job yet. This is also true
    /// while an attempt is being revoked because a concurrent one has completed the job.
    pub(in crate::machine) fn is_cancelled(&self, job: &Job) -> bool {
        job.cancel_requested() || self.is_batch_cancelled(job) || self.is_run_cancelled(job)
    }

    /// Returns the next job of a queue that is due, and when.
    pub(in crate::machine) fn next_due(&self, queue: QueueId) -> Option<(LogTime, JobId)> {
        let retention = self.queue(queue).settings.retention();
        let next = self.index(queue).next_due(retention);
        next.into_iter().chain(self.next_aged(queue)).min()
    }

    /// Updates the timer of a queue.
    pub(in crate::machine) fn update_timer(&mut self, queue: QueueId) {
        let due = self.next_due(queue).map(|(due, _)| due);
        let old = std::mem::replace(&mut self.index_mut(queue).timer, due);
        if old != due {
            if let Some(old) = old {
                self.timers.remove(&(old, queue));
            }
            self.timers.extend(due.map(|due| (due, queue)));
        }
    }

    fn reindex(
        &mut self,
        queue: QueueId,
        keys: Option<(Arc<Keys>, u64)>,
        before: Option<&IndexedFields>,
        after: Option<&IndexedFields>,
    ) {
        if before == after {
            return;
        }
        self.index_mut(queue).replace(before, after);
        if let Some((keys, bytes)) = keys {
            if keys.sharing.is_keyed() {
                self.reindex_keyed(queue, (&keys, bytes), (before, after));
            }
            if keys.sharing.idempotent {
                self.update_straggler_alarm(queue);
            }
        }
        self.rows_digest ^= before.map_or(0, IndexedFields::digest);
        self.rows_digest ^= after.map_or(0, IndexedFields::digest);
        self.memory += after.map_or(0, |fields| fields.memory);
        self.memory -= before.map_or(0, |fields| fields.memory);
        self.stored_bytes += after.map_or(0, |fields| fields.stored);
        self.stored_bytes -= before.map_or(0, |fields| fields.stored);
        let footprint = |fields: Option<&IndexedFields>| {
            fields.map(|fields| fields.footprint).unwrap_or_default()
        };
        self.footprint.replace(footprint(before), footprint(after));
        self.reindex_isolation(before, after);
        if before.is_some_and(IndexedFields::is_timed) || after.is_some_and(IndexedFields::is_timed)
        {
            self.update_timer(queue);
        }
    }

    fn evict(&mut self, ctx: &mut Ctx<'_>, queue: QueueId) {
        for _ in 0..EVICT_PER_RETIREMENT {
            let index = self.index(queue);
            if index.evictable_jobs() <= self.capacity.kept_jobs
                && index.evictable_bytes <= self.capacity.kept_bytes
            {
                break;
            }
            // The timers can lag behind. A job whose retention has already ended is evicted first, so that it displaces no other
            // job.
            let expired = index.expired(ctx.time, self.queue(queue).settings.retention());
            match expired.or_else(|| index.oldest_evictable(ctx.time, 0)) {
                Some(oldest) => self.remove(ctx, oldest),
                None => break,
            }
        }
    }
}

/// Returns the keys of a job, if it has any, and the size with which the job was enqueued.
fn keyed(job: &Job) -> Option<(Arc<Keys>, u64)> {
    Some((job.keys()?.clone(), job.enqueued_bytes()))
}
