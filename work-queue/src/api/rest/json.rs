//! The JSON of queues, jobs, leases and batches, for REST and the command line. Each field is declared with its source.

use crate::json::data::{Base64, JsonOrBase64, to_fields};
use crate::json::instant::Instant;
use crate::json::job::JobIn;
use crate::machine::{
    AttemptOutcome, BatchId, BatchState, BatchView, Blob, BlobSettings, BlobStoreView, BlobUsage,
    ChildView, Counts, EventKind, ItemView, JobId, JobView, LeaseId, Missed, OnDead, Overlap,
    PipelineView, Position, Progress, QueueEvent, QueueView, ResourcesIn, Rule, RunEnvironment,
    RunId, RunState, RunView, ScheduleView, Settings, Stage, StageInfo, StageView, State,
    WorkerState, WorkerView,
};
use quorate_core::types::Name;
use serde::Serialize;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::ToSchema;

/// Declares the JSON of a domain type: each field with its type and source, which defaults to the field of the same name.
macro_rules! shows {
    (@ $from:ident $field:ident) => { $from.$field };
    (@ $from:ident $field:ident $value:expr) => { $value };
    ($($(#[$doc:meta])* $visibility:vis $name:ident of $domain:ty: |$from:ident| {
        $($(#[$about:meta])* $field:ident: $type:ty $(= $value:expr)?,)*
    })*) => {$(
        $(#[$doc])*
        #[derive(Serialize, ToSchema)]
        $visibility struct $name {
            $($(#[$about])* $field: $type,)*
        }

        impl From<$domain> for $name {
            fn from($from: $domain) -> Self {
                Self { $($field: shows!(@ $from $field $($value)?),)* }
            }
        }
    )*};
}

shows! {
    /// The settings and the usage of the files that Quorate stores for this cluster.
    pub BlobStatus of BlobStoreView: |view| {
        /// The folder of these files in the blob store.
        folder: String = format!("quorate/{}/", view.cluster_id),
        settings: BlobSettings,
        /// Whether the usage has reached the quota.
        full: bool = view.is_full(),
        /// The result of the last complete cleanup.
        usage: Option<BlobUsage> = view.measured.map(|_| view.usage),
        /// The end of that cleanup.
        measured: Option<Instant> = view.measured.map(Instant),
    }

    /// A queue with its settings and counts.
    pub Queue of QueueView: |queue| {
        name: Name,
        paused: bool,
        /// Whether the queue rejects new jobs until it is empty.
        draining: bool,
        /// Only for a temporary queue: the time without a request for work after which it is removed.
        #[serde(skip_serializing_if = "Option::is_none")] temporary_ms: Option<u64>,
        #[serde(flatten)] settings: Settings,
        counts: Counts,
        /// Dead jobs that count towards `max_jobs`. `counts.dead` also includes those that have moved to another queue.
        held_dead: u64,
        /// Size of the jobs that count towards `max_bytes`.
        bytes: u64,
        /// Age of the oldest ready job; 0 if there is none.
        oldest_age_ms: u64,
        /// The rules that hold the ready jobs back or, if none is ready, the delayed and blocked jobs.
        waiting: Vec<Waiting> = all(queue.waiting),
        /// When the next dead job is removed at the latest.
        dead_removed_at: Option<Instant> = queue.dead_removed_at.map(Instant),
        /// Whether a queue names this one as its `dead_letter`.
        is_dead_letter_queue: bool,
        /// The cluster to which the queue has moved, until it is resumed here.
        #[schema(value_type = Option<String>)] moved_to: Option<Arc<str>>,
    }

    /// The failed jobs of a queue whose errors differ only in numbers and IDs.
    pub Cause of crate::machine::types::Cause: |cause| {
        /// Selects these jobs as the `cause` of a list, a redrive or a cancellation.
        #[schema(value_type = String)] id: Arc<str>,
        /// The error, with `#` in place of numbers and IDs.
        #[schema(value_type = String)] text: Arc<str>,
        /// For dead letters: the queue in which they have died.
        origin: Option<Name>,
        /// Number of dead jobs.
        dead: u64,
        /// Number of jobs that wait for another attempt.
        retrying: u64,
        /// Number of jobs that wait in this dead-letter queue.
        dead_letters: u64,
        /// The job that has failed last.
        example_job_id: JobId = cause.example,
        /// The whole error of that job.
        #[schema(value_type = String)] example_error: Arc<str>,
        /// The earliest time at which one of the jobs had its last failure.
        first_at: Instant = Instant(cause.first),
        /// The latest such time.
        last_at: Instant = Instant(cause.last),
    }

    /// The causes of the failed jobs of a queue.
    pub Causes of (crate::machine::types::Causes, Option<JobId>): |causes| {
        /// At most 500 causes. The one with the most jobs comes first.
        items: Vec<Cause> = all(causes.0.items),
        /// Number of failed jobs that `items` does not count, because there are too many causes.
        other_jobs: u64 = causes.0.other_jobs,
        /// Null unless the queue is too large for one request. The next response has the causes of further jobs, which add to these.
        next_page_token: Option<String> = causes.1.map(|next| next.to_string()),
    }

    /// A rule that holds back a job, a queue or a schedule. Later versions add rules.
    pub Waiting of crate::machine::Waiting: |waiting| {
        rule: Rule,
        /// Human-readable explanation.
        detail: String,
        since: Instant = Instant(waiting.since),
        /// Among the reasons of a queue: the rule holds back at least this number of jobs. Otherwise 0.
        jobs: u64,
    }

    /// A job before it moved to another queue.
    Origin of crate::machine::Origin: |origin| {
        job_id: JobId = origin.job,
        queue: Name,
        /// The last error that a worker reported, or else the reason why the job died; empty if there is neither.
        #[schema(value_type = String)] error: Arc<str>,
    }

    /// An event of a queue or a job.
    pub Event of QueueEvent: |event| {
        /// `start`, `reset` or `job`.
        event: &'static str = super::events::name(event.kind),
        /// An opaque string from which a stream can continue.
        id: Position = event.position,
        /// For an event `job`.
        #[serde(skip_serializing_if = "Option::is_none")]
        job: Option<JobChange> = match event.kind {
            EventKind::Job(change) => Some(change.into()),
            EventKind::Start | EventKind::Reset => None,
        },
    }

    /// The new state of a job.
    JobChange of crate::machine::JobChange: |change| {
        id: JobId = change.job,
        state: State,
        /// The number of attempts that have begun.
        attempts: u32,
        at: Instant = Instant(change.at),
    }

    /// A schedule with its ticks.
    pub Schedule of ScheduleView: |view| {
        name: Name,
        #[schema(value_type = String)] cron: Arc<str> = view.schedule.cron,
        #[schema(value_type = String)] timezone: Arc<str> = view.schedule.timezone,
        queue: Name = view.schedule.queue,
        job: JobIn = view.schedule.job.into(),
        missed: Missed = view.schedule.missed,
        overlap: Overlap = view.schedule.overlap,
        paused: bool = view.schedule.paused,
        /// The next ticks. They begin in the past if a tick waits.
        next: Vec<Instant> = view.next.into_iter().map(Instant).collect(),
        /// The last ticks, oldest first.
        last: Vec<Tick> = all(view.last),
        /// The reasons why a tick that is due has no job yet.
        waiting: Vec<Waiting> = all(view.waiting),
    }

    /// A past tick of a schedule.
    Tick of crate::machine::Tick: |tick| {
        at: Instant = Instant(tick.at),
        /// Null if the tick was skipped.
        job_id: Option<JobId> = tick.job,
    }

    /// The outcome of a redrive.
    pub(super) Redriven of (u64, Option<JobId>): |redriven| {
        /// Number of affected jobs.
        count: u64 = redriven.0,
        /// An opaque string, which is the `page_token` of the request that continues; null if all jobs were examined.
        next_page_token: Option<String> = redriven.1.map(|next| next.to_string()),
    }

    /// The outcome of cancelling the jobs that match a filter.
    pub(super) CancelledJobs of crate::queue::CancelledJobs: |cancelled| {
        /// Number of affected jobs.
        count: u64,
        /// The last job that has matched.
        last_job_id: Option<JobId> = cancelled.last,
        /// An opaque string, which is the `page_token` of the request that continues; null if all jobs were examined.
        next_page_token: Option<String> = cancelled.next.map(|next| next.to_string()),
    }

    /// A job.
    pub Job of JobView: |view| {
        id: JobId,
        queue: Name,
        state: State,
        #[schema(value_type = Option<String>)] traceparent: Option<Arc<str>> = view.job.traceparent.clone(),
        #[serde(flatten)] job: JobIn = view.job.into(),
        enqueued_at: Instant = Instant(view.enqueued),
        finished_at: Option<Instant> = view.finished.map(Instant),
        /// When a delayed job becomes ready.
        ready_at: Option<Instant> = view.ready_at.map(Instant),
        /// Number of failed attempts.
        failures: u32,
        /// Number of lost leases.
        losses: u32,
        /// Number of times that it was returned to the queue.
        releases: u32,
        /// Number of attempts that have begun.
        attempt_count: u32,
        /// Why the job has failed last; empty if it has not, or is completed.
        #[schema(value_type = String)] last_error: Arc<str>,
        /// When a final job is removed at the latest, once no batch or run needs it.
        removed_at: Option<Instant> = view.removed_at.map(Instant),
        /// The last attempts, oldest first. The leader removes them when memory runs low.
        attempts: Vec<Attempt> = all(view.attempts),
        progress: Option<Progress>,
        #[serde(flatten)] result: JobResult = result_fields(view.result, view.result_is_json).into(),
        /// The output files. If this container has a blob store, each `uri` is a URL.
        outputs: Vec<Blob>,
        /// Each rule that holds the job back. Empty if it is running or final.
        waiting: Vec<Waiting> = all(view.waiting),
        #[schema(value_type = String)] dead_reason: Arc<str>,
        /// Whether the job was cancelled while its lease has not ended.
        cancel_requested: bool,
        /// Set if the job came from another queue.
        origin: Option<Origin> = view.origin.map(Origin::from),
        /// The ID of the job in the queue to which it has moved.
        moved_to: Option<JobId>,
        /// For a job of a run that is still stored: its stage.
        #[serde(skip_serializing_if = "Option::is_none")] stage: Option<Box<StageInfo>>,
        /// Those of `payload`, `result` and `log_tail` that are empty here, because they are damaged and no member has a copy.
        #[serde(skip_serializing_if = "Vec::is_empty")] #[schema(value_type = Vec<String>, required = false)] lost_values: Vec<Arc<str>>,
    }

    /// An attempt of a job.
    pub Attempt of crate::machine::Attempt: |attempt| {
        /// Number of the attempt, starting at 1.
        number: u32,
        lease_id: LeaseId = attempt.lease,
        fencing_token: u64 = attempt.lease.token().0,
        #[schema(value_type = String)] worker: Arc<str>,
        started_at: Instant = Instant(attempt.started),
        ended_at: Option<Instant> = attempt.ended.map(Instant),
        /// Outcome of the attempt; null while it runs.
        outcome: Option<AttemptOutcome>,
        #[schema(value_type = String)] error: Arc<str>,
        exit_code: Option<i32>,
        signal: Option<i32>,
        #[schema(value_type = String)] log_tail: Arc<str>,
        /// The output of the process, in the blob store.
        log: Option<Blob>,
        /// Whether the attempt is a copy, which began while the previous one was still running.
        speculative: bool,
    }

    /// All sessions with the same name.
    pub Worker of WorkerView: |worker| {
        #[schema(value_type = String)] name: Arc<str>,
        provides: ResourcesIn = worker.provides.into(),
        /// The amounts that its jobs use.
        used: ResourcesIn = worker.used.into(),
        /// The number of open sessions. Without one, the worker has stopped.
        sessions: u32,
        /// When its first session was opened.
        started_at: Instant = Instant(worker.started),
        /// When it last opened or closed a session, or received a job.
        seen_at: Instant = Instant(worker.seen),
        /// Up to 100 of its live leases.
        jobs: Vec<WorkerJob> = all(worker.jobs),
        queues: Vec<WorkerQueue> = all(worker.queues),
    }

    /// A job that a worker runs.
    WorkerJob of crate::machine::WorkerJob: |job| {
        job_id: JobId = job.job,
        lease_id: LeaseId = job.lease,
        queue: Name,
        started_at: Instant = Instant(job.started),
    }

    /// The outcomes and the state of a worker in one queue.
    WorkerQueue of crate::machine::WorkerQueue: |record| {
        queue: Name,
        state: WorkerState,
        /// Human-readable reason for the quarantine or the probation.
        reason: String,
        /// When the worker entered its state.
        since: Instant = Instant(record.since),
        /// When the probation begins. A quarantine by an operator has no end.
        until: Option<Instant> = record.until.map(Instant),
        /// Number of live leases.
        running: u32,
        completed: u64,
        /// Number of attempts that failed or stalled.
        failed: u64,
        /// Number of leases that expired.
        lost: u64,
    }

    /// A leased job.
    pub(super) Lease of crate::machine::Lease: |lease| {
        lease_id: LeaseId = lease.id,
        job_id: JobId = lease.job,
        queue: Name,
        /// Number of the attempt, starting at 1.
        attempt: u32,
        /// Higher than the token of every earlier lease of the job. A protected resource rejects every token below the
        /// highest that it has seen.
        fencing_token: u64 = lease.id.token().0,
        #[serde(flatten)] payload: Payload = to_fields(Some(lease.payload), lease.payload_is_json).into(),
        inputs: Vec<Blob>,
        /// How long the lease is valid unless it is renewed, counted from before the request was sent. This includes the
        /// wait for a job, so after a long wait, send a heartbeat first and count from before that. 0 in a stored
        /// response to a retry with the same key: the lease may have expired, and a heartbeat returns its state.
        deadline_ms: u64 = lease.lease_ms,
        /// The time limit of this attempt, counted from the grant. The lease is then revoked, and the attempt fails.
        #[serde(skip_serializing_if = "Option::is_none")] timeout_ms: Option<u64>,
        /// True if the job is dead when this attempt fails, and otherwise absent.
        #[serde(skip_serializing_if = "std::ops::Not::not")] #[schema(required = false)] last_attempt: bool,
        #[schema(value_type = BTreeMap<String, String>)] labels: BTreeMap<Arc<str>, Arc<str>> = lease.labels.into_iter().collect(),
        #[serde(flatten)] checkpoint: LastCheckpoint = to_fields(lease.checkpoint, true).into(),
        #[schema(value_type = Option<String>)] traceparent: Option<Arc<str>>,
        /// For a child of a batch: the batch.
        #[serde(skip_serializing_if = "Option::is_none")]
        batch: Option<BatchId> = lease.batch.map(|(batch, _)| batch),
        /// For a child of a batch: its index.
        #[serde(skip_serializing_if = "Option::is_none")] index: Option<u32> = lease.batch.map(|(_, index)| index),
        /// For a join job: the batch whose results it joins.
        #[serde(skip_serializing_if = "Option::is_none")] joins: Option<BatchId>,
        /// For a job of a run: its stage.
        #[serde(skip_serializing_if = "Option::is_none")] stage: Option<Box<StageInfo>>,
    }

    /// The payload of a job.
    Payload of JsonOrBase64: |fields| {
        /// The payload, if it is JSON.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(value_type = Option<Value>)] payload: Option<Box<RawValue>> = fields.0,
        /// The payload, if it is not JSON.
        #[serde(skip_serializing_if = "Option::is_none")] payload_base64: Option<Base64> = fields.1,
    }

    /// The result of a job.
    JobResult of JsonOrBase64: |fields| {
        /// The result, if it is JSON.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[schema(value_type = Option<Value>)] result: Option<Box<RawValue>> = fields.0,
        /// The bytes of the result, unless its worker has marked it as JSON and `result` has exactly these bytes.
        #[serde(skip_serializing_if = "Option::is_none")] result_base64: Option<Base64> = fields.1,
    }

    /// The last checkpoint of an earlier attempt.
    LastCheckpoint of JsonOrBase64: |fields| {
        /// The checkpoint, if it is JSON; null when there is none.
        #[schema(value_type = Option<Value>)] checkpoint: Option<Box<RawValue>> = fields.0,
        /// The checkpoint, if it is not JSON.
        #[serde(skip_serializing_if = "Option::is_none")] checkpoint_base64: Option<Base64> = fields.1,
    }

    /// A batch.
    pub Batch of BatchView: |batch| {
        id: BatchId,
        #[schema(value_type = Option<String>)] key: Option<Arc<str>>,
        queue: Name,
        state: BatchState,
        on_dead: OnDead,
        /// Number of jobs, once the batch is sealed.
        expected: Option<u32>,
        /// Number of jobs in each state.
        counts: Counts,
        /// Number of dead jobs that were skipped.
        skipped: u64,
        /// The join job, once it is enqueued.
        join_job_id: Option<JobId> = batch.join,
        /// The queue of the join job, while that job is planned or stored.
        join_queue: Option<Name>,
        created_at: Instant = Instant(batch.created),
        finished_at: Option<Instant> = batch.finished.map(Instant),
        /// Estimated time until all jobs are final, at the rate so far.
        eta_ms: Option<u64>,
    }

    /// A job of a batch and its result.
    pub BatchResult of ChildView: |child| {
        index: u32,
        job_id: JobId = child.job,
        state: State,
        /// Number of attempts so far.
        attempts: u32,
        #[serde(flatten)] result: JobResult = result_fields(child.result, child.result_is_json).into(),
        /// The output files. If this container has a blob store, each `uri` is a URL.
        outputs: Vec<Blob>,
    }

    /// A version of a pipeline.
    pub Pipeline of PipelineView: |view| {
        name: Name,
        /// Starts at 1.
        version: u64,
        /// With all defaults filled in, and each stage after its sources.
        stages: Vec<Stage> = view.spec.stages,
        /// How long a final run and its results are stored.
        retention_ms: Option<u64> = view.spec.retention_ms,
        /// Whether a completed run frees the files that only passed from one stage to another.
        free_intermediate_files: bool = view.spec.free_intermediate_files,
        /// Selects the defaults. Edition 2 caches results and keeps directories.
        edition: u32 = view.spec.edition.unwrap_or(1),
        /// In edition 2: how long a cached result is stored after its last use.
        cache_retention_ms: Option<u64> = view.spec.cache_retention_ms,
        /// In edition 2: the size to which the cache shrinks after each run.
        cache_max_bytes: Option<u64> = view.spec.cache_max_bytes,
        /// When this version was stored.
        created_at: Instant = Instant(view.created),
    }

    /// A run of a pipeline.
    pub Run of RunView: |run| {
        id: RunId,
        pipeline: Name,
        /// The version of the pipeline that was current when the run started or was last resumed.
        version: u64,
        #[schema(value_type = Option<String>)] key: Option<Arc<str>>,
        state: RunState,
        /// The number of items in the input.
        items: u32,
        /// Whether more items can follow.
        open: bool,
        /// The parameters that it overrides.
        params: BTreeMap<String, String>,
        /// The scripts that its workers must have, and the locale of their commands. A final run has none.
        #[serde(skip_serializing_if = "Option::is_none")] environment: Option<RunEnvironment>,
        stages: Vec<StageView>,
        created_at: Instant = Instant(run.created),
        finished_at: Option<Instant> = run.finished.map(Instant),
        /// The largest estimate of its stages.
        eta_ms: Option<u64>,
    }

    /// An item that a run stores: a result, or the input of a join or reduce job.
    pub RunItem of ItemView: |view| {
        /// The stage that has produced this result, or that combines this item.
        stage: Name,
        /// Identifies the item within the stage. Items are ordered by their paths.
        path: Vec<u32>,
        #[serde(flatten)] payload: Payload = to_fields(Some(view.item.payload), view.item.payload_is_json).into(),
        /// The files. If this container has a blob store, each `uri` is a URL.
        inputs: Vec<Blob> = view.item.inputs,
        #[schema(value_type = BTreeMap<String, String>)] labels: BTreeMap<Arc<str>, Arc<str>> = view.item.labels.into_iter().collect(),
    }

    /// The items of a job.
    pub(super) Emitted of u64: |items| {
        /// The number of items that the attempts of the job have emitted.
        emitted: u64 = items,
    }

    /// The queues in which the worker would get a job.
    pub(super) ReadyQueues of Vec<Name>: |names| {
        /// In the order of the request. Empty if there was no work in time.
        queues: Vec<Name> = names,
    }

    /// Number of affected jobs.
    pub(super) Count of u64: |jobs| {
        count: u64 = jobs,
    }

    /// The enqueued jobs.
    pub(super) Enqueued of Vec<(JobId, bool)>: |enqueued| {
        /// The jobs in the order of the request.
        jobs: Vec<EnqueuedJob> = all(enqueued),
    }

    /// An enqueued job.
    EnqueuedJob of (JobId, bool): |job| {
        id: JobId = job.0,
        /// Whether the job existed before, with the same dedupe key or at the same index of its batch.
        duplicate: bool = job.1,
    }

    /// The state of a lease for its holder.
    pub(super) Kept of (bool, Option<u64>): |kept| {
        /// Whether the holder should stop. Always false after a settlement.
        cancel_requested: bool = kept.0,
        /// How long the lease is valid, counted from before the request was sent. 0 in a stored response to a retry with
        /// the same key: the lease may have expired, and a heartbeat returns its state.
        #[serde(skip_serializing_if = "Option::is_none")] deadline_ms: Option<u64> = kept.1,
    }

    /// The state of the listed leases.
    pub(super) Renewed of crate::machine::Renewed: |renewed| {
        /// Live leases. Each is valid for its duration, counted from before the heartbeat was sent.
        live: Vec<LeaseId>,
        /// Leases that have ended or are being revoked. The worker must stop their jobs.
        ended: Vec<LeaseId>,
        /// The leases in `ended` whose jobs were cancelled.
        cancelled: Vec<LeaseId>,
    }

    /// Metrics for an autoscaler.
    #[derive(Default)]
    pub(super) Scaling of (QueueView, u64): |queue| {
        ready: u64 = queue.0.counts.ready,
        leased: u64 = queue.0.counts.leased,
        delayed: u64 = queue.0.counts.delayed,
        /// Age of the oldest ready job; 0 if there is none.
        oldest_age_ms: u64 = queue.0.oldest_age_ms,
        /// Number of workers that would be busy now: ready and leased jobs divided by slots, rounded up. The ready jobs
        /// of a paused queue do not count, because they are not leased. Neither do those beyond `concurrency.max`.
        desired_workers: u64 = queue.0.counts.depth(queue.0.paused, &queue.0.settings).div_ceil(queue.1),
    }
}

fn all<V, T: From<V>>(items: Vec<V>) -> Vec<T> {
    items.into_iter().map(T::from).collect()
}

/// A page of a list.
#[derive(Serialize, ToSchema)]
pub(super) struct Page<T> {
    /// The items. A page may be short although more pages follow.
    items: Vec<T>,
    /// An opaque string, which is the `page_token` of the next request; null on the last page.
    next_page_token: Option<String>,
}

impl<T: From<V>, V, N: ToString> From<(Vec<V>, Option<N>)> for Page<T> {
    fn from((items, next): (Vec<V>, Option<N>)) -> Self {
        Self {
            items: all(items),
            next_page_token: next.map(|next| next.to_string()),
        }
    }
}

/// Like [`to_fields`], but a result in base64 is also JSON if its bytes are. Endpoints in Go and Node often do not mark their JSON.
fn result_fields(bytes: Option<bytes::Bytes>, is_json: bool) -> JsonOrBase64 {
    match to_fields(bytes, is_json) {
        (None, Some(base64)) => (serde_json::from_slice(&base64.0).ok(), Some(base64)),
        fields => fields,
    }
}
