//! Jobs, their input files, and the settings of a queue.

use super::ids::BatchId;
use super::retention::Retention;
use super::rules::JobRules;
use super::sharing::{Concurrency, Fairness, Quarantine, Rate, Sharing, Speculation};
use bytes::Bytes;
use quorate_core::types::{LogTime, Name, integer};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The number of bytes that a dependency adds to the size of its job. It exceeds the size of an encoded dependency.
const DEPENDENCY_BYTES: usize = 16;

/// A reference to a file in the blob store, for data that exceeds the limit of a payload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Blob {
    /// Name in the blob store, as the upload returned it, or a URL within the store. A name has at most 1,024
    /// bytes.
    #[cfg_attr(feature = "server", schema(value_type = String, min_length = 1))]
    pub uri: Arc<str>,
    /// Lower-case hexadecimal SHA-256 of the content; empty when unknown.
    #[serde(default)]
    #[cfg_attr(feature = "server", schema(value_type = String, pattern = "^([0-9a-f]{64})?$"))]
    pub sha256: Arc<str>,
    /// Size in bytes.
    #[serde(default, deserialize_with = "integer")]
    pub size: u64,
}

/// A job to enqueue. [`JobBuilder::build`](crate::jobs::JobBuilder::build) creates one with a JSON payload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NewJob {
    /// Opaque bytes. The worker receives them unchanged.
    pub payload: Bytes,
    /// Whether the payload is JSON text. REST then returns it as JSON.
    pub payload_is_json: bool,
    /// Input files.
    pub inputs: Vec<Blob>,
    /// From 0 (highest) to 15. Default 8. By default, jobs of equal priority are leased in FIFO order.
    pub priority: u8,
    /// Earliest time at which the job can be leased.
    pub not_before: Option<LogTime>,
    /// Enqueuing another job with the same key in the same queue returns the ID of this one, see [`JobRules::dedupe`].
    pub dedupe_key: Option<Arc<str>>,
    /// Number of failed attempts after which the job is dead. Defaults to the queue's setting.
    pub max_attempts: Option<u32>,
    /// The batch and the job's index in it. Enqueuing another job at the same index returns the first one.
    pub batch: Option<(BatchId, u32)>,
    /// Labels to filter lists by, sorted by key.
    pub labels: Vec<(Arc<str>, Arc<str>)>,
    /// W3C trace context of the enqueuer.
    pub traceparent: Option<Arc<str>>,
    /// The deadline, the duration of the dedupe key, the dependencies, and the time limit.
    pub rules: Option<Box<JobRules>>,
    /// The keys for limits and fairness, and the required resources.
    #[serde(default, deserialize_with = "super::sharing::decode")]
    pub sharing: Option<Arc<Sharing>>,
}

impl NewJob {
    /// Default priority.
    pub const PRIORITY_DEFAULT: u8 = 8;
    /// Lowest priority.
    pub const PRIORITY_MAX: u8 = 15;

    /// Returns the rules of the job, which may be empty.
    pub fn rules(&self) -> &JobRules {
        self.rules.as_deref().unwrap_or(JobRules::NONE)
    }

    /// Returns how the job shares its queue, which may be the default.
    pub fn sharing(&self) -> &Sharing {
        self.sharing.as_deref().unwrap_or(Sharing::NONE)
    }

    /// Returns the sharing options for modification.
    pub fn sharing_mut(&mut self) -> &mut Sharing {
        Arc::make_mut(self.sharing.get_or_insert_default())
    }

    /// Returns the size of the payload and of all texts, which counts towards `max_bytes` of the queue.
    pub fn bytes(&self) -> usize {
        self.bytes_without_sharing() + self.sharing.as_deref().map_or(0, Sharing::bytes)
    }

    /// Whether the job has nothing but a payload, a priority, and perhaps a `Sharing`.
    pub(crate) fn is_bare(&self) -> bool {
        matches!(
            self,
            Self {
                payload: _,
                payload_is_json: _,
                inputs,
                priority: _,
                not_before: None,
                dedupe_key: None,
                max_attempts: None,
                batch: None,
                labels,
                traceparent: None,
                rules: None,
                sharing: _,
            } if inputs.is_empty() && labels.is_empty()
        )
    }

    pub(crate) fn bytes_without_sharing(&self) -> usize {
        let text = |text: &Option<Arc<str>>| text.as_ref().map_or(0, |text| text.len());
        self.payload.len()
            + blobs_bytes(&self.inputs)
            + labels_bytes(&self.labels)
            + text(&self.dedupe_key)
            + text(&self.traceparent)
            + self.rules().depends_on.len() * DEPENDENCY_BYTES
    }
}

/// Returns the size of the texts in these references, in bytes.
pub fn blobs_bytes(blobs: &[Blob]) -> usize {
    let bytes = blobs.iter().map(|blob| blob.uri.len() + blob.sha256.len());
    bytes.sum()
}

/// Returns the size of these labels, in bytes.
pub fn labels_bytes(labels: &[(Arc<str>, Arc<str>)]) -> usize {
    let bytes = labels.iter().map(|(key, value)| key.len() + value.len());
    bytes.sum()
}

impl Default for NewJob {
    /// An empty payload at the default priority.
    fn default() -> Self {
        Self {
            payload: Bytes::new(),
            payload_is_json: false,
            inputs: Vec::new(),
            priority: Self::PRIORITY_DEFAULT,
            not_before: None,
            dedupe_key: None,
            max_attempts: None,
            batch: None,
            labels: Vec::new(),
            traceparent: None,
            rules: None,
            sharing: None,
        }
    }
}

/// Retry backoff. The delay doubles with each failed attempt and has ±10 % deterministic jitter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct BackoffSettings {
    /// The first delay. Default 1000.
    #[serde(deserialize_with = "integer")]
    #[cfg_attr(feature = "server", schema(maximum = 31_622_400_000_u64))]
    pub initial_ms: u64,
    /// The longest delay. Default 300000.
    #[serde(deserialize_with = "integer")]
    #[cfg_attr(feature = "server", schema(maximum = 31_622_400_000_u64))]
    pub max_ms: u64,
}

impl Default for BackoffSettings {
    fn default() -> Self {
        Self {
            initial_ms: 1_000,
            max_ms: 300_000,
        }
    }
}

/// Settings of a queue. Absent fields get their default values.
#[derive(Clone, Debug, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema), schema(as = QueueSettings))]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Settings {
    /// Duration of a lease if the request names none. Default 30000.
    #[serde(deserialize_with = "integer")]
    #[cfg_attr(feature = "server", schema(minimum = 500, maximum = 86_400_000))]
    pub lease_ms: u64,
    /// A lease whose progress does not change for this long is revoked; 0, the default, disables the check.
    #[serde(deserialize_with = "integer")]
    #[cfg_attr(feature = "server", schema(maximum = 31_622_400_000_u64))]
    pub stall_ms: u64,
    /// Number of failed attempts after which a job is dead. Lost leases are counted separately, with the same limit.
    /// Default 5.
    #[serde(deserialize_with = "integer")]
    #[cfg_attr(feature = "server", schema(minimum = 1, maximum = 1000))]
    pub max_attempts: u32,
    /// Delay after a failed attempt.
    pub backoff: BackoffSettings,
    /// Maximum number of stored jobs. Completed and cancelled jobs do not count unless they belong to a batch.
    #[serde(deserialize_with = "integer")]
    #[cfg_attr(
        feature = "server",
        schema(minimum = 1, maximum = 9_007_199_254_740_992_u64)
    )]
    pub max_jobs: u64,
    /// Maximum size of the jobs that count towards `max_jobs`, in bytes. The default is 2^53, so that only the disks limit the
    /// queue.
    #[serde(deserialize_with = "integer")]
    #[cfg_attr(
        feature = "server",
        schema(minimum = 1, maximum = 9_007_199_254_740_992_u64)
    )]
    pub max_bytes: u64,
    /// How long final jobs are kept, at least 10000. Default one day, with which `dead_retention_ms` applies to dead jobs.
    #[cfg_attr(feature = "server", schema(value_type = super::retention::RetentionSchema))]
    pub retention_ms: Retention,
    /// The order of the jobs within a priority.
    pub order: Order,
    /// A job gains one priority for each such period since it was enqueued; 0, the default, makes priorities strict.
    #[serde(deserialize_with = "integer")]
    #[cfg_attr(feature = "server", schema(maximum = 31_622_400_000_u64))]
    pub ageing_ms: u64,
    /// The queue to which dead jobs move. Jobs of batches and runs stay.
    pub dead_letter: Option<Name>,
    pub concurrency: Concurrency,
    pub rate: Rate,
    pub fairness: Fairness,
    /// Maximum number of waiting and running jobs with the same `fairness_key`.
    #[serde(deserialize_with = "integer")]
    #[cfg_attr(
        feature = "server",
        schema(minimum = 1, maximum = 9_007_199_254_740_992_u64)
    )]
    pub max_jobs_per_key: Option<u64>,
    /// Maximum size of these jobs as they were enqueued, in bytes.
    #[serde(deserialize_with = "integer")]
    #[cfg_attr(
        feature = "server",
        schema(minimum = 1, maximum = 9_007_199_254_740_992_u64)
    )]
    pub max_bytes_per_key: Option<u64>,
    /// If absent, only operators quarantine workers.
    pub quarantine: Option<Quarantine>,
    /// If absent, no job gets a copy.
    pub speculation: Option<Speculation>,
    /// An attempt that takes this long fails with the error `timeout`, unless its job or stage has another limit; 0, the default,
    /// means no limit.
    #[serde(deserialize_with = "integer")]
    #[cfg_attr(feature = "server", schema(maximum = 31_622_400_000_u64))]
    pub timeout_ms: u64,
    /// How long dead jobs are kept, instead of their `retention_ms`. The default of 14 days counts as unset: it applies only while
    /// `retention_ms` is one day, and responses otherwise have null.
    #[serde(deserialize_with = "integer")]
    #[cfg_attr(
        feature = "server",
        schema(minimum = 10_000, maximum = 31_622_400_000_u64)
    )]
    pub dead_retention_ms: Option<u64>,
    /// A setting that exists only at the next machine level.
    #[cfg(feature = "next-level")]
    #[cfg_attr(feature = "server", schema(ignore))]
    pub added: quorate_core::next_level::Added,
}

impl Settings {
    /// The default `max_bytes`, which is the largest valid one.
    const NO_QUOTA: u64 = 1 << 53;

    /// Returns `max_bytes`, unless only the disks limit the queue.
    pub fn byte_quota(&self) -> Option<u64> {
        Some(self.max_bytes).filter(|bytes| *bytes < Self::NO_QUOTA)
    }
}

/// A `dead_retention_ms` that counts as unset equals `None`, so that a queue reports settings that equal those that it was given.
impl PartialEq for Settings {
    fn eq(&self, other: &Self) -> bool {
        let Self {
            lease_ms,
            stall_ms,
            max_attempts,
            backoff,
            max_jobs,
            max_bytes,
            retention_ms,
            order,
            ageing_ms,
            dead_letter,
            concurrency,
            rate,
            fairness,
            max_jobs_per_key,
            max_bytes_per_key,
            quarantine,
            speculation,
            timeout_ms,
            dead_retention_ms: _,
            #[cfg(feature = "next-level")]
            added,
        } = self;
        #[cfg(feature = "next-level")]
        if *added != other.added {
            return false;
        }
        *lease_ms == other.lease_ms
            && *stall_ms == other.stall_ms
            && *max_attempts == other.max_attempts
            && *backoff == other.backoff
            && *max_jobs == other.max_jobs
            && *max_bytes == other.max_bytes
            && *retention_ms == other.retention_ms
            && *order == other.order
            && *ageing_ms == other.ageing_ms
            && *dead_letter == other.dead_letter
            && *concurrency == other.concurrency
            && *rate == other.rate
            && *fairness == other.fairness
            && *max_jobs_per_key == other.max_jobs_per_key
            && *max_bytes_per_key == other.max_bytes_per_key
            && *quarantine == other.quarantine
            && *speculation == other.speculation
            && *timeout_ms == other.timeout_ms
            && self.own_dead_retention_ms() == other.own_dead_retention_ms()
    }
}

impl Default for Settings {
    /// Returns the settings of a queue that its first job creates.
    fn default() -> Self {
        Self {
            lease_ms: 30_000,
            stall_ms: 0,
            max_attempts: 5,
            backoff: BackoffSettings::default(),
            max_jobs: 10_000_000,
            max_bytes: Self::NO_QUOTA,
            retention_ms: Retention::default(),
            order: Order::Fifo,
            ageing_ms: 0,
            dead_letter: None,
            concurrency: Concurrency::default(),
            rate: Rate::default(),
            fairness: Fairness::None,
            max_jobs_per_key: None,
            max_bytes_per_key: None,
            quarantine: None,
            speculation: None,
            timeout_ms: 0,
            dead_retention_ms: None,
            #[cfg(feature = "next-level")]
            added: Default::default(),
        }
    }
}

/// The order of the jobs within a priority.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Order {
    /// The order in which they were enqueued.
    #[default]
    Fifo,
    /// The earliest deadline first, then the jobs without one.
    Deadline,
}

/// How a batch handles a dead child.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum OnDead {
    /// Holds the join until the child is retried or skipped.
    #[default]
    Hold,
    /// Counts the child as final.
    Join,
    /// Cancels the batch.
    Cancel,
}
