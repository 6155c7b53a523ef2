//! Limits of the queue, and the reasons for them. A cluster is one Raft group today, so a limit for a group of replicas applies
//! to the whole cluster.

/// Maximum size of a payload, a result or a checkpoint. A job of this size fits into a log entry with all
/// its options. Larger data belongs in a blob.
pub const INLINE_BYTES_MAX: usize = 512 * 1024;
/// Size above which a client with a blob store moves a payload there.
pub const PAYLOAD_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of jobs in one atomic enqueue.
pub const JOBS_PER_ENQUEUE_MAX: usize = 1_000;
/// Maximum number of leases in a response and of settlements in a request.
pub const LEASES_PER_REQUEST_MAX: usize = 1_000;
/// Size of payloads, results and texts, in bytes, at which clients start another request. Even with the overhead of the maximum
/// number of jobs or settlements, a request stays below the limit of a log entry, which is just under 1 MiB. A larger job or
/// settlement gets its own request.
pub const REQUEST_BYTES: usize = 512 << 10;
/// Maximum size of the payloads in a response to a lease request, and of the views in a page, in bytes. Only the last
/// item may exceed it. That is at most a job with two values of [`INLINE_BYTES_MAX`] and its texts, which keeps the response below
/// the 4 MiB limit of a gRPC message.
pub const ANSWER_BYTES_MAX: usize = 2 << 20;
/// Maximum number of references in the inputs, and in the outputs, of a job. Workers replace more by one reference to a list.
pub const INPUTS_MAX: usize = 16;
/// Maximum number of files in such a list, which is in the blob store. Its readers keep it in memory.
pub const FILES_MAX: usize = 100_000;
/// Maximum number of labels of a job.
pub const LABELS_MAX: usize = 16;
/// Maximum length of a label key or value, worker name, dedupe key or URI.
pub const TEXT_BYTES_MAX: usize = 1024;
/// Like [`PAYLOAD_BYTES_MAX`], for a result or checkpoint.
pub const RESULT_BYTES_MAX: usize = 64 * 1024;
/// Maximum size of the stored tail of a worker's output.
pub const LOG_TAIL_BYTES_MAX: usize = 4 * 1024;
/// Maximum length of a stored error text.
pub const ERROR_BYTES_MAX: usize = 2 * 1024;
/// Maximum length of the stored unit of a progress report.
pub const PROGRESS_UNIT_BYTES_MAX: usize = 32;
/// Maximum length of the stored message of a progress report.
pub const PROGRESS_MESSAGE_BYTES_MAX: usize = 256;
/// Maximum number of attempts stored with a job. Older attempts are only counted.
pub const ATTEMPTS_KEPT_MAX: usize = 20;
/// Maximum number of jobs in a batch.
pub const BATCH_JOBS_MAX: u32 = 1_000_000;
/// Maximum number of queues in one group of replicas. Temporary queues count separately, with the same limit.
pub const QUEUES_MAX: usize = 10_000;
/// Maximum time for which a temporary queue outlives its last use.
pub const TEMPORARY_MS_MAX: u64 = 86_400_000;
/// Maximum size of all copies of a broadcast. The leader checks its memory and disk only before it logs the request.
pub const BROADCAST_BYTES_MAX: u64 = 64 << 20;
/// Maximum number of queues in one wait for work. The leader examines all of them when one changes.
pub const QUEUES_PER_WAIT_MAX: usize = 1_000;
/// Maximum number of worker sessions in one group of replicas.
pub const SESSIONS_MAX: usize = 100_000;
/// Minimum and maximum duration of a lease.
pub const LEASE_MS: std::ops::RangeInclusive<u64> = 500..=86_400_000;
/// Maximum wait of a long poll.
pub const WAIT_MS_MAX: u64 = 60_000;
/// Maximum number of items in a page.
pub const PAGE_MAX: u32 = 1_000;
/// Size of a page if the query sets no limit.
pub const PAGE_DEFAULT: u32 = 100;
/// Maximum number of leases in a heartbeat.
pub const LEASES_PER_RENEWAL_MAX: usize = 10_000;
/// Number of times that a job may be released, or granted to a worker that never receives the grant, before it is dead.
/// Without this limit, a job that every worker declines would circulate forever.
pub const RELEASES_MAX: u32 = 1_000;
/// Maximum delay of a retry.
pub const DELAY_MS_MAX: u64 = 366 * 86_400_000;
/// Minimum and maximum time for which a final job is stored. The minimum leaves time to return a cancelled job in the response to
/// its cancellation. It also lets a worker whose response was lost repeat its settlement.
pub const RETENTION_MS: std::ops::RangeInclusive<u64> = 10_000..=DELAY_MS_MAX;
/// Maximum value of `max_attempts` of a queue or job.
pub const ATTEMPTS_MAX: u32 = 1_000;
/// Maximum number of batches in one group of replicas.
pub const BATCHES_MAX: usize = 100_000;
/// Maximum number of completed and cancelled jobs that a queue keeps for inspection. Above it, the oldest are removed
/// before their retention ends. Jobs of a batch are exempt; they count towards `max_jobs` instead.
pub const KEPT_JOBS_MAX: u64 = 100_000;
/// Maximum size of the jobs that [`KEPT_JOBS_MAX`] limits, in bytes.
pub const KEPT_BYTES_MAX: u64 = 256 << 20;
/// Maximum number of jobs that one request of a redrive examines.
pub const REDRIVE_MAX: u32 = 10_000;
/// Maximum number of causes that a queue reports. With their examples, they stay below [`ANSWER_BYTES_MAX`].
pub const CAUSES_MAX: usize = 500;
/// How long a dead job is stored in a queue that sets no retention. It outlasts a holiday.
pub const DEAD_RETENTION_MS: u64 = 14 * 86_400_000;
/// Maximum number of dependencies of a job. To wait for more jobs, depend on a batch, which counts as one dependency.
pub const DEPENDENCIES_MAX: usize = 64;
/// Maximum number of schedules in one group of replicas.
pub const SCHEDULES_MAX: usize = 10_000;
/// The delay after which the tick of a schedule counts as missed. A change of leader or a restart takes less time.
pub const TICK_LATE_MS: u64 = 60_000;
/// Number of events that a replica stores for all queues together, in 1.25 MiB.
pub const EVENTS_KEPT_MAX: usize = 32_768;
/// Maximum number of resources of a job or worker. The next two constants limit the number of labels of a resource, and the
/// length of a name or label.
pub const RESOURCES_MAX: usize = 16;
pub const RESOURCE_LABELS_MAX: usize = 32;
/// The jobs and items that the repetition of stages replaces. One log entry does all of that work.
pub const REPEATED_MAX: usize = 20_000;
pub const RESOURCE_NAME_BYTES_MAX: usize = 128;
/// Maximum number of resources and labels in all distinct sets of requirements in a queue. Jobs that wait, run or are dead count.
/// The limit exists because the choice of each job compares all of these sets with the resources of the worker.
pub const REQUIREMENTS_MAX: usize = 4_000;
/// Maximum weight of a fairness key. The weight is the number of jobs in the key's turn, during which the other keys wait.
pub const WEIGHT_MAX: u32 = 1_000;
/// Maximum value of a limit on concurrency, a rate, or a burst.
pub const LIMIT_MAX: u32 = 1_000_000;
/// Minimum rate limit in jobs per second. It is less than one job a day.
pub const RATE_MIN: f64 = 0.000_01;
/// Maximum number of versions of pipelines, and of runs, in one group of replicas.
pub const PIPELINES_MAX: usize = 10_000;
pub const RUNS_MAX: usize = 100_000;
/// Maximum size of the encoded definition of a pipeline.
pub const PIPELINE_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of stages of a pipeline, and of links between them. Each handover of an item examines all of them.
pub const STAGES_MAX: usize = 64;
pub const STAGE_LINKS_MAX: usize = 128;
/// Maximum number of stages that an item enters in one handover. It bounds the work of the log entry that completes a job.
pub const FAN_OUT_MAX: usize = 64;
/// Maximum number of shards of a sharder. Each is a distinct set of requirements, see [`REQUIREMENTS_MAX`].
pub const SHARDS_MAX: u32 = 256;
/// Maximum number of items that a reduce job combines. They are moved within one log entry.
pub const GROUP_MAX: u32 = 1_000;
/// How long a final run is stored if its pipeline does not set `retention_ms`.
pub const RUN_RETENTION_MS: u64 = 86_400_000;
/// Maximum number of parameters of a stage, and of those that a run overrides.
pub const PARAMS_MAX: usize = 64;
/// Maximum size of the environment of a run, which is enough for about 2,500 scripts. It shares a log entry with the first items.
pub const ENVIRONMENT_BYTES_MAX: usize = 256 << 10;
/// Maximum number of declared files in all stages. Their references are a part of the definition.
pub const DECLARED_FILES_MAX: usize = 128;
/// How long a cached result is stored after its last use, if its pipeline does not set `cache_retention_ms`.
pub const CACHE_RETENTION_MS: u64 = 30 * 86_400_000;
/// The size of the cache of a pipeline that does not set `cache_max_bytes`.
pub const CACHE_BYTES: u64 = 100 << 30;
/// Maximum number of entries in the caches of all pipelines. Each is a row in the memory of every replica.
pub const CACHE_ENTRIES_MAX: usize = 1_000_000;

/// Maximum number of names in one request of a cleanup. Even the longest ones then fit into a log entry.
pub const BLOB_NAMES_MAX: usize = 500;

/// Returns the maximum number of items in the page of a query with this `limit`.
pub(crate) fn page_len(limit: u32) -> u32 {
    if limit == 0 { PAGE_DEFAULT } else { limit }
}
