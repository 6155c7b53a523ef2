//! The report of a run. `quorate bench work-queue -o json` and the comparisons with other queues print it.

use super::latency::{Latency, Summary};
use serde::{Deserialize, Serialize};
use std::time::{Instant, UNIX_EPOCH};

/// The load of a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Load {
    /// Number of client connections.
    pub connections: u32,
    /// Jobs in flight on each connection.
    pub inflight: u32,
    /// Size of a payload.
    pub payload_bytes: u32,
    /// Jobs that waited in the queue before the measurement.
    pub backlog: u64,
}

/// One phase of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Phase {
    /// Number of jobs.
    pub jobs: u64,
    /// The start of the phase, by which a profile finds its samples.
    pub start_unix_seconds: f64,
    /// Time from the first request to the last acknowledgement.
    pub seconds: f64,
    /// Jobs per second.
    pub per_second: f64,
    /// Time from a request to its acknowledgement.
    pub latency: Summary,
}

impl Phase {
    /// Creates the report of a phase in which `jobs` jobs took `seconds` from `start` on.
    pub(crate) fn new(jobs: u64, start: Instant, seconds: f64, latency: &Latency) -> Self {
        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        Self {
            jobs,
            start_unix_seconds: now.saturating_sub(start.elapsed()).as_secs_f64(),
            seconds,
            per_second: if seconds > 0.0 {
                jobs as f64 / seconds
            } else {
                0.0
            },
            latency: latency.summary(),
        }
    }
}

/// The resources that one server used during the run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeReport {
    /// Name of the server.
    pub name: String,
    /// User and system time, in seconds.
    pub cpu_seconds: f64,
    /// Resident memory at the end.
    pub rss_bytes: u64,
    /// Disk syncs, if the server counts them.
    pub syncs: Option<u64>,
    /// Log entries that the server wrote.
    pub entries: Option<u64>,
    /// Client operations in these entries.
    pub operations: Option<u64>,
}

impl NodeReport {
    /// Returns a report with the resources that a server uses.
    pub(crate) fn of(server: &quorate_harness::Server) -> Self {
        let usage = server.usage();
        Self {
            name: server.name().to_owned(),
            cpu_seconds: usage.cpu_seconds,
            rss_bytes: usage.rss_bytes,
            ..Self::default()
        }
    }
}

/// What the servers wrote to the disk while jobs were enqueued.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DiskUse {
    /// Bytes that a server wrote for each byte of a payload, on average.
    pub written_per_byte: f64,
    /// The rate of all servers together.
    pub bytes_per_second: f64,
    /// The rate of the disk itself, with a file for each server that is synced after each MiB.
    pub synced_bytes_per_second: f64,
}

impl DiskUse {
    /// Returns the share of the disk's own rate that the servers reached.
    pub(crate) fn percent(&self) -> f64 {
        100.0 * self.bytes_per_second / self.synced_bytes_per_second
    }
}

/// Whether every acknowledged job was completed exactly once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accounting {
    /// Jobs whose enqueue was acknowledged.
    pub acknowledged: u64,
    /// Jobs whose completion was acknowledged.
    pub completed: u64,
    /// Jobs that were acknowledged but never leased or completed.
    pub lost: u64,
    /// Jobs that were leased after their completion was acknowledged, or completed twice.
    pub doubled: u64,
    /// Jobs that were leased more than once before completion, as at-least-once execution allows.
    pub redelivered: u64,
    /// Enqueue requests with an unknown outcome. Their jobs may or may not be in the queue.
    pub unknown: u64,
}

/// Outages of the service while its leader was killed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Outage {
    /// Number of kills.
    pub kills: u32,
    /// The longest time without an acknowledgement after each kill.
    pub gap: Summary,
    /// The same for each kill, in order.
    pub gaps_ms: Vec<f64>,
}

/// The report of a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Report {
    /// The measured system: `quorate`, `rabbitmq` or `nats`.
    pub system: String,
    /// The client that generated the load.
    pub transport: String,
    /// Number of servers.
    pub nodes: u32,
    /// Size of the load.
    pub load: Load,
    /// Enqueueing jobs.
    pub enqueue: Phase,
    /// Leasing and completing jobs. The latency is that of the completion.
    pub cycle: Phase,
    /// Latency of enqueueing with a single job in flight.
    pub one_in_flight: Summary,
    /// Resources that each server used.
    pub servers: Vec<NodeReport>,
    /// Present if the system has counted the writes of the servers.
    pub disk: Option<DiskUse>,
    /// Processor time of the load generator.
    pub driver_cpu_seconds: f64,
    /// The jobs that were acknowledged, completed and lost.
    pub accounting: Accounting,
    /// Present if the leader was killed during the run.
    pub outage: Option<Outage>,
}
