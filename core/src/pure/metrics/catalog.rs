//! The catalog of all metrics, from which `docs/metrics.md` and the descriptions in `/metrics` are generated.
//!
//! A new metric needs one line in [`AREAS`]. `tests/tidy/metrics.rs` fails if the source code names a metric that is not
//! listed here, or uses it with another type or other labels.

use Kind::{Counter, Gauge, Histogram};

/// The type of a metric.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Kind {
    /// A number that only increases, until the process restarts.
    Counter,
    /// A current value.
    Gauge,
    /// Observations in buckets with these upper bounds.
    Histogram(&'static [f64]),
}

impl Kind {
    /// Returns the name in the text formats.
    pub const fn as_str(self) -> &'static str {
        match self {
            Counter => "counter",
            Gauge => "gauge",
            Histogram(_) => "histogram",
        }
    }
}

/// The values that a label can have.
#[derive(Clone, Copy, Debug)]
pub enum Values {
    /// These values.
    Listed(&'static [&'static str]),
    /// Names that users choose. The setting `metrics_objects_max` limits their number.
    Objects,
    /// A small set, which this text describes.
    Bounded(&'static str),
}

/// A label of a metric.
#[derive(Clone, Copy, Debug)]
pub struct Label {
    /// The name of the label.
    pub name: &'static str,
    /// The bound on its values.
    pub values: Values,
}

/// The definition of a metric.
#[derive(Debug)]
pub struct Metric {
    /// The name of the metric. It ends with the [unit](unit()), and that of a counter then with `_total`.
    pub name: &'static str,
    /// The type of the metric.
    pub kind: Kind,
    /// The labels, in the order in which they are written.
    pub labels: &'static [Label],
    /// The meaning of the metric.
    pub help: &'static str,
    /// The remedy for a high value, or for the value that the text names.
    pub action: &'static str,
}

/// The metrics of one part of Quorate.
#[derive(Debug)]
pub struct Area {
    /// The heading in the documentation.
    pub title: &'static str,
    /// The processes that have these metrics from their start, as `ROLE` or `PATTERN ROLE`.
    pub processes: &'static [&'static str],
    /// The metrics of the area.
    pub metrics: &'static [Metric],
}

/// Returns the metric with this name.
pub fn find(name: &str) -> Option<&'static Metric> {
    let mut metrics = AREAS.iter().flat_map(|area| area.metrics);
    metrics.find(|metric| metric.name == name)
}

/// Returns the unit with which the name of a metric ends. A plain number has none.
pub fn unit(name: &str) -> Option<&str> {
    let (_, last) = name.trim_end_matches("_total").rsplit_once('_')?;
    matches!(last, "seconds" | "bytes" | "ratio").then_some(last)
}

/// The buckets of requests in seconds, from a write to the page cache to the timeouts of clients.
pub const REQUEST_SECONDS: &[f64] = &[
    0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0,
    10.0, 30.0,
];
/// The buckets of jobs in seconds, up to six hours.
pub const JOB_SECONDS: &[f64] = &[
    0.005, 0.025, 0.1, 0.25, 1.0, 2.5, 10.0, 30.0, 60.0, 300.0, 900.0, 3600.0, 21600.0,
];
/// The buckets of log entries in bytes.
pub const ENTRY_BYTES: &[f64] = &[
    256.0,
    1024.0,
    4096.0,
    16384.0,
    65536.0,
    262_144.0,
    1_048_576.0,
    4_194_304.0,
];
/// The buckets of the operations in a log entry.
pub const ENTRY_OPERATIONS: &[f64] = &[1.0, 2.0, 4.0, 8.0, 16.0, 64.0, 256.0, 1024.0, 4096.0];

const fn listed(name: &'static str, values: &'static [&'static str]) -> Label {
    let values = Values::Listed(values);
    Label { name, values }
}

const fn objects(name: &'static str) -> Label {
    let values = Values::Objects;
    Label { name, values }
}

const fn bounded(name: &'static str, bound: &'static str) -> Label {
    let values = Values::Bounded(bound);
    Label { name, values }
}

const QUEUE: Label = objects("queue");
const ELECTION: Label = objects("election");
const FANOUT: Label = objects("fanout");
const SHARD: Label = objects("shard");
const REPLICA: Label = objects("replica");
const PATTERN: Label = bounded("pattern", "one value");
const SOURCE: Label = bounded("source", "the sources in the adapters file");
const PEER: Label = bounded("peer", "the other members");
const LISTENER: Label = bounded("listener", "the listeners of the process");
const METHOD: Label = bounded("method", "8 values");
const ROUTE: Label = bounded("route", "the routes and gRPC methods");
const OPERATION: Label = bounded("operation", "the methods of the API");

macro_rules! areas {
    ($($title:literal $processes:tt { $($kind:expr, $name:literal $labels:tt $help:literal $action:literal;)* })*) => {
        /// All metrics, in the order of the documentation.
        pub static AREAS: &[Area] = &[$(Area {
            title: $title,
            processes: &$processes,
            metrics: &[$(Metric { name: $name, kind: $kind, labels: &$labels, help: $help, action: $action },)*],
        },)*];
    };
}

areas! {
    "Work queue" ["work-queue serve"] {
        Gauge, "quorate_queue_jobs" [QUEUE, listed("state", &["ready", "delayed", "blocked", "leased", "completed", "dead", "cancelled"])] "Stored jobs by state." "Many ready jobs: add workers. Dead jobs: run `quorate queue causes`, then `quorate queue redrive`.";
        Gauge, "quorate_queue_depth" [QUEUE] "Jobs that run or could start now, for autoscalers. Ready jobs do not count while the queue is paused, or beyond its concurrency limit." "Add workers.";
        Gauge, "quorate_queue_oldest_job_age_seconds" [QUEUE, listed("state", &["ready", "delayed", "blocked", "leased", "dead"])] "Time since the oldest job in a state was enqueued." "Look at `quorate_queue_waiting`, or run `quorate why QUEUE`.";
        Gauge, "quorate_queue_waiting" [QUEUE, listed("reason", &["no_worker", "paused", "concurrency", "rate", "resources", "quarantine", "dependency", "delayed", "memory", "disk", "moved", "dead_letters", "isolation"])] "1 while this rule holds jobs of the queue back, as in `quorate why`. `no_worker` is also 1 for a healthy queue whose workers are all busy. A moved queue is also `paused`. The sum `*` has only `moved` and `dead_letters`, while they are 1." "`quorate why QUEUE` names the remedy.";
        Gauge, "quorate_queue_size_bytes" [QUEUE] "Size of the jobs that count toward `max_bytes`." "Add workers, or move large payloads to the blob store.";
        Gauge, "quorate_queue_limit_used_ratio" [QUEUE, listed("limit", &["max_jobs", "max_bytes", "concurrency"])] "Used share of a limit of the queue, or 0 if the limit is not set." "At 1, jobs are rejected or wait. Add workers, or raise the limit.";
        Gauge, "quorate_queue_workers" [QUEUE, listed("state", &["active", "probation", "quarantined"])] "Workers that have requested work from the queue and have a session. The session of a crashed worker lasts five more minutes." "Quarantined workers: run `quorate workers`.";
        Counter, "quorate_queue_enqueued_total" [QUEUE] "New jobs, without duplicates." "If more jobs arrive than finish, add workers.";
        Counter, "quorate_queue_leases_total" [QUEUE] "Granted leases, each of which begins an attempt." "If it exceeds the enqueued jobs, look at the outcomes of the attempts.";
        Counter, "quorate_queue_attempts_total" [QUEUE, listed("outcome", &["completed", "failed", "lost", "released", "unclaimed", "stalled", "cancelled"])] "Ended attempts. `lost` means that the lease has expired." "Failed: read the errors of the jobs. Lost: workers crash, or are too busy to send heartbeats.";
        Counter, "quorate_queue_finished_total" [QUEUE, listed("state", &["completed", "dead", "cancelled"])] "Jobs that have reached a final state." "Dead jobs: run `quorate queue causes`, then `quorate queue redrive`.";
        Histogram(JOB_SECONDS), "quorate_queue_wait_seconds" [QUEUE] "Time for which a job was ready before it was leased." "Add workers.";
        Histogram(JOB_SECONDS), "quorate_queue_lease_seconds" [QUEUE] "Time from the grant of a lease to its end, with any outcome." "If it exceeds the run time, attempts hang or are lost. Set `stall_ms`, or lower `lease_ms`.";
        Histogram(JOB_SECONDS), "quorate_queue_run_seconds" [QUEUE] "Duration of the attempts that completed their jobs." "Profile the workers, or split the jobs.";
        Gauge, "quorate_queue_aggregated_queues" [listed("state", &["active", "idle"])] "Queues that have no series of their own, and are part of the sum `*`. Active ones have unfinished jobs, or events since the last scrape." "Active: raise `QUORATE_METRICS_OBJECTS_MAX`.";
        Gauge, "quorate_queue_sessions" [] "Open sessions of workers." "Let HTTP workers reuse their sessions.";
        Gauge, "quorate_queue_capacity_used_ratio" [listed("limit", &["queues", "sessions", "batches", "schedules", "pipelines", "runs", "unused_folders"])] "Used share of a fixed limit of the cluster." "Delete what is no longer used, or start another cluster. Unused folders: shorten the keep time of files, because their deletion is delayed at 1.";
        Gauge, "quorate_blobs_files" [listed("state", &["used", "unused"])] "Files of this cluster in the blob store, as the last cleanup has counted them. Unused ones wait for the end of the keep time." "Used: shorten the retention of jobs. Unused: shorten the keep time with `quorate blobs configure`.";
        Gauge, "quorate_blobs_size_bytes" [listed("state", &["used", "unused"])] "Size of these files. The sum counts toward the quota." "At the quota, uploads fail and workers return their jobs. Raise the quota, or shorten the retention or the keep time.";
        Gauge, "quorate_blobs_quota_bytes" [] "Quota of these files, or 0 if there is none." "None.";
        Gauge, "quorate_blobs_deleted_files" [] "Files that the last cleanup has deleted." "None.";
        Gauge, "quorate_blobs_deleted_bytes" [] "Size of the files that the last cleanup has deleted." "None.";
        Gauge, "quorate_blobs_cleanup_timestamp_seconds" [] "Unix time at which the last cleanup of files ended, or 0." "If the highest value of all nodes is old, set `QUORATE_BLOBS` on the servers, and read the log of the leader.";
        Gauge, "quorate_store_is_copy" [] "1 if the queue in PostgreSQL was copied or moved, and therefore deletes no blobs and no backups." "Run `quorate store declare`.";
        Gauge, "quorate_store_rejected_rows" [] "Rows of `enqueue()` in PostgreSQL that the queue has rejected, up to 10,000." "Read the view `rejected` in the schema of the queue.";
        Counter, "quorate_store_reloads_total" [listed("cause", &["behind", "lost_commits", "damaged_cache"])] "Times that this process has discarded its state and loaded it from PostgreSQL again." "Lost commits: acknowledged writes may be gone. Give the database a synchronous standby.";
    }
    "Leader election" ["leader-election serve"] {
        Gauge, "quorate_election_holders" [ELECTION] "1 if the election has a leader." "At 0 with candidates, a lock delay runs or all candidates have resigned. Run `quorate election get`.";
        Gauge, "quorate_election_candidates" [ELECTION] "Candidates, including the leader." "At 1, no candidate can take over. Start another one.";
        Gauge, "quorate_election_term_age_seconds" [ELECTION] "Time since the leader was elected." "None. If it stays low, look at the losses.";
        Gauge, "quorate_election_renewal_margin_min_seconds" [ELECTION] "Smallest validity that was left when a renewal of the leader's session arrived, in the last 30 to 60 s. Absent before its first renewal." "Near 0, the leader is about to lose its lease. Raise `ttl_ms`, or find what pauses its process or network.";
        Counter, "quorate_election_terms_total" [ELECTION] "Leaderships that have begun." "Look at the causes of the losses.";
        Counter, "quorate_election_handovers_total" [ELECTION] "Leaderships that ended in a planned transfer or a preemption." "Raise `stable_ms` of the election.";
        Counter, "quorate_election_losses_total" [ELECTION, listed("cause", &["resigned", "drained", "left", "closed", "expired", "revoked", "forced"])] "Leaderships that have ended." "Expired: leaders crash or renew too late. Left or closed: they restart.";
        Gauge, "quorate_election_sessions" [] "Open sessions of candidates." "Use one session for all elections of a process.";
        Gauge, "quorate_election_capacity_used_ratio" [listed("limit", &["elections", "sessions", "candidacies"])] "Used share of a fixed limit of the cluster." "Leave elections that are no longer used, or start another cluster.";
    }
    "Replication" ["work-queue serve", "leader-election serve"] {
        Gauge, "quorate_raft_term" [] "Current Raft term." "If it keeps rising, check the network, the disks and the CPU limits with `quorate doctor`.";
        Gauge, "quorate_raft_role" [listed("role", &["leader", "follower", "candidate", "learner"])] "1 for the current role of this replica." "Without a leader, start a majority of the members, and let them reach each other.";
        Gauge, "quorate_raft_voters" [] "Voters of the cluster, as this replica knows them." "None. Compare it with the ready replicas.";
        Gauge, "quorate_stateful_set_replicas" [] "Replicas of the StatefulSet in `QUORATE_STATEFUL_SET`, or 0 if they are unknown." "If they differ from the voters, run `quorate cluster status`.";
        Gauge, "quorate_raft_commit_index" [] "Last log entry that this replica knows to be committed." "None.";
        Gauge, "quorate_raft_applied_index" [] "Last log entry that this replica has applied." "If it stays behind the commit index, give the replica more CPU or a faster disk.";
        Gauge, "quorate_raft_peer_lag_entries" [PEER] "Committed entries that a member has not stored. Only the leader reports it. A new leader omits a member that does not respond." "Check that the member runs, and check its disk and network.";
        Gauge, "quorate_raft_peer_lag_seconds" [PEER] "Time since the commit of the oldest entry that a member has not stored. Only the leader reports it." "Check that the member runs, and check its disk and network.";
        Gauge, "quorate_raft_learner_silence_seconds" [PEER] "Time since the last message of a learner, such as a standby. Only the leader reports it." "Check that the learner runs, and check the network between the sites.";
        Histogram(ENTRY_BYTES), "quorate_raft_entry_bytes" [] "Size of the applied log entries." "Move large payloads to the blob store.";
        Histogram(ENTRY_OPERATIONS), "quorate_raft_entry_operations" [] "Operations in each applied log entry, which is the size of a batch." "None. Batches grow with the load and the sync latency.";
        Counter, "quorate_raft_requests_total" [listed("path", &["local", "forwarded"])] "Requests that this node executed as the leader, or forwarded to the leader. Retries count again." "If most are forwarded, give the clients the addresses of all replicas, which saves one hop.";
        Counter, "quorate_operations_total" [] "Commands of clients that this node executed as the leader." "None.";
        Gauge, "quorate_log_time_offset_seconds" [] "Log time minus the wall clock. The value of the leader counts, because a follower knows only the time of its last entry." "Delays, deadlines and schedules are wrong for twice this time. Run `quorate doctor`, also if it is far below 0.";
        Counter, "quorate_log_writes_total" [] "Writes to the log on disk." "None.";
        Counter, "quorate_log_entries_total" [] "Entries in these writes." "None.";
        Counter, "quorate_log_syncs_total" [] "Syncs of the log." "None.";
        Histogram(REQUEST_SECONDS), "quorate_log_sync_seconds" [] "Time to write and sync the log. Each command waits for a sync on a majority." "Use a faster disk, or one that nothing else uses.";
        Gauge, "quorate_log_size_bytes" [] "Size of the log segments on disk, without snapshots." "Check that snapshots succeed, because they shorten the log.";
        Counter, "quorate_log_full_total" [] "Increases while the disk is full or nearly full." "Free space in the data directory.";
        Histogram(JOB_SECONDS), "quorate_snapshot_seconds" [] "Time from the start of a snapshot until it is stored." "Shorten the retention of jobs, or use a faster disk.";
        Gauge, "quorate_snapshot_size_bytes" [] "Size of the rows that the last snapshot of this process has written." "Shorten the retention of jobs.";
        Counter, "quorate_snapshot_failures_total" [] "Snapshots that could not be stored." "Free space in the data directory. The log has the reason.";
        Gauge, "quorate_state_bytes" [] "Approximate memory of the replicated state." "Let the backlog shrink, shorten the retention, or give all replicas more memory.";
        Gauge, "quorate_state_bytes_max" [] "Value of `quorate_state_bytes` from which the leader rejects new data." "None.";
        Gauge, "quorate_values_bytes" [] "Size of the payloads, results, checkpoints and log tails that are stored outside the memory." "Let the backlog shrink, or shorten the retention.";
        Gauge, "quorate_values_room_bytes" [] "Further bytes of them that the disks accept, or infinity if no disk limits them. The value of the leader counts, because only it knows all members." "At 0, new jobs are rejected. Let the backlog shrink, or enlarge the volumes.";
        Gauge, "quorate_values_node_room_bytes" [] "Further bytes of them that the disk of this node accepts, or infinity if that is unknown." "At 0, a learner soon falls behind, because it does not limit new jobs. Enlarge its volume.";
        Gauge, "quorate_values_disk_bytes" [] "Size of their files on this node, including space that is not reclaimed yet." "If it stays above twice `quorate_values_bytes`, check that snapshots succeed.";
        Counter, "quorate_values_reads_total" [] "Responses that waited for the disk, because their data was not in memory." "None.";
        Counter, "quorate_values_copied_bytes_total" [] "Bytes that were copied to reclaim the space around them." "None.";
        Counter, "quorate_values_adopted_bytes_total" [] "Size of the segments of the log that became files of values, so that their values were not written again." "If it stays 0 with a backlog of large payloads, check that the file system has hard links.";
        Counter, "quorate_values_damaged_total" [] "Blocks of any file in the data directory that failed their checksum or could not be read, also on election servers." "Check the disk. The log names the file.";
        Counter, "quorate_values_repaired_total" [] "Damaged blocks that were replaced, or are no longer needed." "None.";
        Gauge, "quorate_values_lost_bytes" [] "Size of the payloads and results that this node needs and that no member has." "Submit the affected jobs again. The log and a new backup name them.";
        Counter, "quorate_peer_refused_total" [] "Connections to the peer port that were rejected." "The log has the reason: a certificate, another cluster, a new disk or a version.";
        Counter, "quorate_backup_failures_total" [] "Scheduled backups that have failed." "The log has the reason.";
        Gauge, "quorate_backup_last_timestamp_seconds" [] "Unix time of the newest scheduled backup that this node has seen as the leader, or 0." "If the highest value of all nodes is old, look at the failures.";
    }
    "Scatter/gather" ["scatter-gather serve"] {
        Counter, "quorate_scatter_requests_total" [FANOUT, listed("verdict", &["complete", "partial", "failed", "rejected"])] "Finished requests. All shards have responded to a `rejected` one with the same 4xx status, which its client has received." "Partial or failed: look at the latency and the health of the replicas.";
        Histogram(REQUEST_SECONDS), "quorate_scatter_request_seconds" [FANOUT] "Duration of requests." "Find the slowest shard with `quorate_scatter_replica_latency_seconds`.";
        Counter, "quorate_scatter_calls_total" [FANOUT, listed("kind", &["primary", "hedge", "retry", "twin", "hedge_won", "denied"])] "Calls to leaves. A `twin` is tied to a call that waits at a gate. `hedge_won` is a part of `hedge`, and a budget has prevented those that are `denied`." "Denied: too many calls are slow or fail. Repair or add leaves.";
        Counter, "quorate_scatter_shards_total" [FANOUT, listed("outcome", &["merged", "failed", "timed_out", "skipped", "unneeded"])] "Outcomes of the shards of finished requests." "Failed or timed out: look at the health of the replicas.";
        Gauge, "quorate_scatter_map_version" [FANOUT] "Version of the map of shards." "If the roots differ, give them the same definitions.";
        Gauge, "quorate_scatter_budget_tokens" [FANOUT, listed("budget", &["hedge", "retry"])] "Hedges or retries that can be sent at once." "At 0, too many calls are slow or fail. Repair or add leaves.";
        Gauge, "quorate_scatter_budget_ratio" [FANOUT, listed("budget", &["hedge", "retry"])] "Configured hedges or retries for each call." "None.";
        Gauge, "quorate_scatter_replica_health" [FANOUT, SHARD, REPLICA, listed("health", &["healthy", "failing", "ejected"])] "1 for the current health of a replica." "Failing or ejected: read the log of that leaf.";
        Gauge, "quorate_scatter_replica_latency_seconds" [FANOUT, SHARD, REPLICA, listed("statistic", &["average", "p50", "p95", "p99", "late_after"])] "Recent latency of a replica. The average includes penalties for failures, and falls toward zero without calls. A call is hedged after `late_after`. Percentiles are absent until there are enough calls." "One replica: check its host. All replicas of a shard: split the shard, or add replicas.";
        Gauge, "quorate_scatter_replica_calls_in_flight" [FANOUT, SHARD, REPLICA] "Calls in flight to a replica." "Add replicas to the shard.";
        Gauge, "quorate_scatter_replica_connections" [FANOUT, SHARD, REPLICA] "Open connections to the host of a replica." "Use HTTP/2 or gRPC for the leaves.";
        Gauge, "quorate_scatter_replica_consecutive_failures" [FANOUT, SHARD, REPLICA] "Failures of a replica since its last success." "Read the log of that leaf.";
        Counter, "quorate_scatter_replica_calls_total" [FANOUT, SHARD, REPLICA] "Calls to a replica that have ended and were not cancelled. Absent from the sum `*`." "If one shard gets most calls, check the keys of the requests.";
        Counter, "quorate_scatter_replica_failures_total" [FANOUT, SHARD, REPLICA] "Failed calls to a replica. Absent from the sum `*`." "Read the log of that leaf.";
        Counter, "quorate_scatter_replica_ejections_total" [FANOUT, SHARD, REPLICA] "Ejections of a replica. Absent from the sum `*`." "Read the log of that leaf.";
        Counter, "quorate_scatter_ejections_total" [] "Ejections of all replicas." "The log names the replica.";
        Gauge, "quorate_scatter_calls_in_flight" [] "Calls in flight of all fan-outs." "Add roots, or lower `timeout_ms`.";
        Gauge, "quorate_scatter_in_flight_bytes" [] "Answers of leaves in the memory of this root." "Let the leaves return less, or add roots.";
        Counter, "quorate_scatter_connections_retired_total" [] "HTTP/2 connections to leaves that were replaced because many of their calls had been cancelled." "Hedge later, or raise `timeout_ms`.";
        Counter, "quorate_scatter_definitions_refused_total" [] "Changes of the file with the fan-outs that were rejected." "Correct the file. The log has the reason.";
    }
    "Gate" ["scatter-gather sidecar"] {
        Gauge, "quorate_gate_limit" [] "Requests that the leaf may process at the same time. Unless it is fixed, the limit adapts to its latency." "If it falls, the leaf is overloaded. Add replicas.";
        Gauge, "quorate_gate_in_flight" [] "Requests that the leaf processes." "At the limit, add replicas.";
        Gauge, "quorate_gate_queued" [] "Requests that wait for the leaf." "Add replicas.";
        Counter, "quorate_gate_rejected_total" [listed("reason", &["busy", "expired"])] "Requests that were rejected because the leaf was busy, or because too little of their time was left." "Add replicas.";
    }
    "Worker" ["work"] {
        Counter, "quorate_worker_jobs_total" [QUEUE, listed("outcome", &["completed", "failed", "released", "lost"])] "Attempts that have ended in this process. The outcome is `lost` if the cluster has not recorded it." "If one worker fails more than the others, check its host.";
        Gauge, "quorate_worker_jobs_running" [QUEUE] "Jobs that run in this process." "If all slots are always used, add workers.";
        Histogram(JOB_SECONDS), "quorate_worker_job_seconds" [QUEUE] "Duration of the attempts in this process." "If one worker is slower than the others, check its host.";
    }
    "Producer and source" ["source"] {
        Counter, "quorate_queue_client_requests_total" [OPERATION, bounded("code", "`ok` and the error codes")] "Finished requests of `Queue`." "Errors: docs/api.md explains each code.";
        Histogram(REQUEST_SECONDS), "quorate_queue_client_request_seconds" [OPERATION] "Duration of these requests, including retries." "Check the sync latency of the cluster, and the network.";
        Counter, "quorate_queue_client_jobs_total" [QUEUE] "Jobs that this process has enqueued, without duplicates." "None.";
        Counter, "quorate_source_errors_total" [listed("kind", &["list", "item", "queue"])] "Failures of `quorate source` to list the items, to enqueue one, or to use the queue." "The log has the reason.";
    }
    "Candidate" ["leader-election sidecar"] {
        Gauge, "quorate_election_leading" [ELECTION] "1 while this process has a valid lease." "If the sum of all processes stays above 1, check their clocks, and whether `force-release` was used.";
        Counter, "quorate_election_elected_total" [ELECTION] "Leaderships that this process has won." "Look at `quorate_election_losses_total` of the cluster.";
        Counter, "quorate_election_lost_total" [ELECTION, listed("reason", &["expired", "transferred", "revoked", "ended"])] "Leaderships that ended during `Guard::run` of the Rust library." "Expired: look at the renewal margin.";
        Histogram(JOB_SECONDS), "quorate_election_renewal_margin_seconds" [] "Validity that was left when a lease of this process was renewed." "Near 0, raise `ttl_ms`, or find what pauses the process or its network.";
        Counter, "quorate_election_renewals_failed_total" [] "Renewals that have failed and are retried." "Check the cluster and the network.";
    }
    "Adapters" ["/app/metrics"] {
        Gauge, "quorate_adapter_up" [SOURCE] "1 if the page of a source was read, if `health` is good, or if `statsd` has received a valid line within `max_age_ms`." "At 0, check the application. The log has the reason for a page or `health`.";
        Counter, "quorate_adapter_skipped_total" [listed("reason", &["missing", "invalid", "limit"]), SOURCE] "Values of the application that are missing in its page, invalid, or above a limit." "Compare the adapters file with the page, or use fewer labels.";
    }
    "Client of a cluster" ["work-queue sidecar", "leader-election sidecar", "work", "source"] {
        Counter, "quorate_client_failovers_total" [] "Switches to another server after a failure." "Check the servers in `QUORATE_SERVERS`, and the network.";
    }
    "API" ["serve", "sidecar"] {
        Gauge, "quorate_start_seconds" [] "Time that the service needed to start." "Shorten the retention of jobs, because a replica reads its whole state.";
        Counter, "quorate_requests_denied_total" [] "Requests that lacked credentials or a role." "Read the audit log.";
    }
    "Hints" ["serve"] {
        Gauge, "quorate_hints" [PATTERN, bounded("kind", "the rules in docs/dashboard.md")] "Anomalies that this process has found in its last sample." "`quorate doctor` and the dashboard show their evidence.";
    }
    "Every process" ["serve", "sidecar", "work", "source", "run", "adapt"] {
        Gauge, "quorate_ready" [PATTERN] "1 while the process is ready." "At 0, `/readyz` has the reason.";
        Gauge, "quorate_build_info" [bounded("version", "one value"), PATTERN, bounded("role", "one value")] "Always 1. The labels describe the process." "None.";
        Counter, "quorate_http_requests_total" [METHOD, ROUTE, bounded("status", "the HTTP and gRPC statuses")] "Finished HTTP and gRPC requests." "Status 503 or `grpc 14`: check the leader. Status 429 or `grpc 8`: check the limits.";
        Histogram(REQUEST_SECONDS), "quorate_http_request_seconds" [METHOD, ROUTE] "Time until the response begins, including the wait of a long poll." "Check the sync latency and the CPU.";
        Counter, "quorate_http_refused_total" [listed("code", &["tls", "unauthenticated", "forbidden"])] "TLS handshakes and requests that were rejected before routing." "Check the certificates, tokens and host names of the clients.";
        Gauge, "quorate_http_connections" [LISTENER] "Open connections." "Raise `QUORATE_MAX_CONNECTIONS`, or use sidecars.";
        Counter, "quorate_http_connections_accepted_total" [LISTENER] "Accepted connections." "Let the clients keep their connections open.";
        Counter, "quorate_http_connections_closed_total" [LISTENER, listed("limit", &["connections", "memory"])] "Connections that were closed in favor of others." "Raise `QUORATE_MAX_CONNECTIONS`, or give the process more memory.";
        Gauge, "quorate_certificate_expiry_timestamp_seconds" [bounded("file", "the files in the settings")] "Unix time at which a certificate or authority expires." "Replace the file before that time, which needs no restart.";
        Gauge, "quorate_reload_rejected" [bounded("files", "the files in the settings")] "1 while the newest version of a certificate, token file or roles file is rejected." "Correct the file. The log has the reason.";
        Counter, "quorate_log_lines_dropped_total" [] "Log lines that were dropped because their reader was too slow." "Check the log collector, or lower the log level.";
        Counter, "quorate_log_lines_suppressed_total" [] "Log lines that were left out because the same message was repeated too often." "Find the lines with the field `suppressed`, and remove their cause.";
        Counter, "quorate_spans_exported_total" [] "Spans that the collector has acknowledged." "Sample less.";
        Counter, "quorate_spans_dropped_total" [listed("reason", &["queue_full", "export_failed"])] "Spans that were not exported." "Check the collector, or sample less.";
        Counter, "quorate_traces_skipped_total" [] "Traces that the default sampler did not begin, because the process was above its limits." "None. To sample more, set `OTEL_TRACES_SAMPLER`.";
        Gauge, "quorate_metrics_aggregated" [] "1 if some objects have no series of their own, because there are more than `QUORATE_METRICS_OBJECTS_MAX`." "Raise that setting, or delete objects.";
        Gauge, "quorate_metrics_incomplete" [] "1 if this scrape lacks the values of the replica, because it did not respond in time." "Give the process more CPU.";
        Counter, "process_cpu_seconds_total" [] "Processor time of the process." "Raise its CPU limit.";
        Gauge, "process_resident_memory_bytes" [] "Memory of the process." "Compare it with `quorate_state_bytes` and the limit of the container.";
        Gauge, "process_threads" [] "Threads of the process." "None.";
        Gauge, "process_open_fds" [] "Open file descriptors." "Raise the hard limit on open files.";
        Gauge, "process_max_fds" [] "Limit on open file descriptors." "None.";
        Gauge, "process_start_time_seconds" [] "Unix time at which the process started." "If it changes often, read the log of the previous run.";
    }
}
