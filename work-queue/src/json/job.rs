//! The fields of a new job, and the requests of REST that add their own fields to them.

use super::data::{Base64, is_unset, present, read_bytes, to_fields};
use super::instant::{self, Instant};
use crate::check::within;
use crate::machine::{
    BatchId, Blob, Dedupe, DedupeUntil, Dependency, JobRules, NewJob, OnDeadDependency,
    ResourcesIn, Sharing,
};
#[cfg(feature = "server")]
use bytes::Bytes;
use quorate_core::error::Error;
#[cfg(feature = "server")]
use quorate_core::types::Name;
use quorate_core::types::integer;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A job or batch that must be completed first.
#[derive(Deserialize, Serialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[serde(
    untagged,
    deny_unknown_fields,
    expecting = r#"write a dependency as an ID, or as {"id":ID,"on_dead":"wait|fail|run"}"#
)]
#[cfg_attr(feature = "server", schema(as = Dependency))]
enum DependencyIn {
    /// The ID of the job or batch.
    Id(String),
    /// The ID, and what happens if the dependency is dead or cancelled. Default `wait`.
    WithPolicy {
        id: String,
        #[serde(default)]
        on_dead: OnDeadDependency,
    },
}

impl DependencyIn {
    fn read(self) -> Result<Dependency, Error> {
        let (id, on_dead) = match self {
            Self::Id(id) => (id, OnDeadDependency::default()),
            Self::WithPolicy { id, on_dead } => (id, on_dead),
        };
        let id = id.parse().map_err(|e| within("depends_on", e))?;
        Ok(Dependency { id, on_dead })
    }
}

/// Deserializes `dedupe` as a struct, because clients have one with both fields, and send the unused field as `null`.
fn dedupe<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Dedupe>, D::Error> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Fields {
        until: Option<DedupeUntil>,
        #[serde(default, deserialize_with = "integer")]
        window_ms: Option<u64>,
    }
    let Some(fields) = Option::<Fields>::deserialize(deserializer)? else {
        return Ok(None);
    };
    match (fields.until, fields.window_ms) {
        (Some(until), None) => Ok(Some(Dedupe::Until(until))),
        (None, Some(window_ms)) => Ok(Some(Dedupe::WindowMs(window_ms))),
        (None, None) => Ok(None),
        (Some(_), Some(_)) => Err(D::Error::custom("send only one of `until`, `window_ms`")),
    }
}

/// Declares a struct with the fields of a job and additional ones. Serde cannot combine `flatten` with
/// `deny_unknown_fields`.
macro_rules! jobs {
    ($($(#[$doc:meta])* $name:ident as $schema:ident { $($(#[$own_doc:meta])* $own:ident: $own_type:ty,)* })*) => {$(
        #[derive(Deserialize)]
        #[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
        #[serde(deny_unknown_fields)]
        #[cfg_attr(feature = "server", schema(as = $schema))]
        $(#[$doc])*
        pub(crate) struct $name {
            $($(#[$own_doc])* $own: $own_type,)*
            /// Any JSON value, up to 512 KiB. Workers receive it byte for byte. A job with `inputs` needs none.
            #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
            #[cfg_attr(feature = "server", schema(value_type = Option<Value>))]
            payload: Option<Box<RawValue>>,
            /// Any bytes, instead of `payload`.
            #[serde(skip_serializing_if = "Option::is_none")] payload_base64: Option<Base64>,
            /// Input files.
            #[serde(default)]
            #[cfg_attr(feature = "server", schema(max_items = 16))]
            inputs: Vec<Blob>,
            /// From 0 (highest) to 15. Jobs of equal priority are leased in FIFO order. Default 8.
            #[serde(default, deserialize_with = "integer")]
            #[cfg_attr(feature = "server", schema(maximum = 15))]
            priority: Option<u8>,
            /// Earliest time at which the job can be leased.
            #[serde(default, deserialize_with = "instant::optional")]
            not_before: Option<Instant>,
            /// The job is dead unless its first attempt begins before this time.
            #[serde(default, deserialize_with = "instant::optional")]
            deadline: Option<Instant>,
            /// The job is blocked until all of these jobs and batches are completed.
            #[serde(default)]
            #[cfg_attr(feature = "server", schema(max_items = 64))]
            depends_on: Vec<DependencyIn>,
            /// How long `dedupe_key` applies. By default, it applies while the job is stored.
            #[serde(default, deserialize_with = "dedupe")]
            #[cfg_attr(feature = "server", schema(value_type = Dedupe, required = false))]
            dedupe: Option<Dedupe>,
            /// Enqueuing another job with this key returns the ID of the first.
            #[cfg_attr(feature = "server", schema(value_type = Option<String>, min_length = 1, max_length = 1024))]
            dedupe_key: Option<Arc<str>>,
            /// Number of failed attempts after which the job is dead. Defaults to the queue's setting.
            #[serde(default, deserialize_with = "integer")]
            #[cfg_attr(feature = "server", schema(minimum = 1, maximum = 1000))]
            max_attempts: Option<u32>,
            /// An attempt that takes this long fails with the error `timeout`; 0 means no limit. Defaults to the queue's setting.
            #[serde(default, deserialize_with = "integer")]
            #[cfg_attr(feature = "server", schema(maximum = 31_622_400_000_u64))]
            timeout_ms: Option<u64>,
            /// The batch of the job. Requires `index`.
            batch: Option<BatchId>,
            /// Index in the batch, from 0. Enqueuing the same payload and files at this index again returns the first job.
            #[serde(default, deserialize_with = "integer")]
            #[cfg_attr(feature = "server", schema(maximum = 999_999))]
            index: Option<u32>,
            /// Labels to filter lists by.
            #[serde(default)]
            #[cfg_attr(feature = "server", schema(value_type = BTreeMap<String, String>))]
            labels: BTreeMap<Arc<str>, Arc<str>>,
            /// The limits `per_key` of the queue apply to the jobs with the same key together.
            #[cfg_attr(feature = "server", schema(value_type = Option<String>, min_length = 1, max_length = 1024))]
            concurrency_key: Option<Arc<str>>,
            /// The owner of the job. With weighted fairness, owners take turns.
            #[cfg_attr(feature = "server", schema(value_type = Option<String>, min_length = 1, max_length = 1024))]
            fairness_key: Option<Arc<str>>,
            /// The number of jobs that the owner starts in a turn. Default 1.
            #[serde(default, deserialize_with = "integer")]
            #[cfg_attr(feature = "server", schema(minimum = 1, maximum = 1000))]
            weight: Option<u32>,
            /// Only a worker that provides these resources receives the job.
            #[serde(default)] requires: ResourcesIn,
            /// Whether the job may get a second attempt while a slow one still runs.
            #[serde(default)] idempotent: bool,
        }

        impl $name {
            pub(crate) fn into_job(self) -> Result<NewJob, Error> {
                let batch = match (self.batch, self.index) {
                    (Some(_), None) => bail!(InvalidArgument, "index: the field is missing; set it to the position of the job in the batch, starting with 0"),
                    (None, Some(_)) => bail!(InvalidArgument, "batch: the field is missing; set it to the ID of the batch, or leave out index"),
                    (batch, index) => batch.zip(index),
                };
                let (payload, payload_is_json) = match (self.payload, self.payload_base64) {
                    (None, None) if !self.inputs.is_empty() => Default::default(),
                    (json, base64) => read_bytes("payload", json, base64)?,
                };
                let rules = JobRules {
                    deadline: self.deadline.map(|instant| instant.0),
                    dedupe: self.dedupe,
                    timeout_ms: self.timeout_ms,
                    depends_on: self.depends_on.into_iter().map(DependencyIn::read).collect::<Result<_, _>>()?,
                };
                Ok(NewJob {
                    payload,
                    payload_is_json,
                    inputs: self.inputs,
                    priority: self.priority.unwrap_or(NewJob::PRIORITY_DEFAULT),
                    not_before: self.not_before.map(|instant| instant.0),
                    dedupe_key: self.dedupe_key,
                    max_attempts: self.max_attempts,
                    batch,
                    labels: self.labels.into_iter().collect(),
                    traceparent: None,
                    rules: rules.boxed(),
                    sharing: Sharing {
                        concurrency_key: self.concurrency_key,
                        fairness_key: self.fairness_key,
                        weight: self.weight,
                        requires: self.requires.into(),
                        idempotent: self.idempotent,
                    }
                    .shared(),
                })
            }
        }
    )*};
}

jobs! {
    /// A job as it is enqueued.
    #[derive(Serialize)]
    JobIn as JobSpec {}
}

#[cfg(feature = "server")]
jobs! {
    /// One job, or several jobs that are enqueued atomically.
    Enqueue as EnqueueRequest {
        /// Several jobs. Excludes all other fields.
        #[schema(nullable = false, min_items = 1, max_items = 1000)]
        jobs: Option<Vec<JobIn>>,
    }

    /// The job to run once all jobs of a batch are final. It needs no payload.
    JoinIn as JoinJob {
        /// Queue of the join job. Defaults to the queue of the batch.
        queue: Option<Name>,
    }
}

/// Responses show a job with the same fields with which it is enqueued.
impl From<NewJob> for JobIn {
    fn from(job: NewJob) -> Self {
        let (payload, payload_base64) = to_fields(Some(job.payload), job.payload_is_json);
        let (batch, index) = job.batch.unzip();
        let rules = *job.rules.unwrap_or_default();
        let sharing = job.sharing.map(Arc::unwrap_or_clone).unwrap_or_default();
        let show = |Dependency { id, on_dead }| DependencyIn::WithPolicy {
            id: id.to_string(),
            on_dead,
        };
        Self {
            deadline: rules.deadline.map(Instant),
            depends_on: rules.depends_on.into_iter().map(show).collect(),
            dedupe: rules.dedupe,
            timeout_ms: rules.timeout_ms,
            payload,
            payload_base64,
            inputs: job.inputs,
            priority: Some(job.priority),
            not_before: job.not_before.map(Instant),
            dedupe_key: job.dedupe_key,
            max_attempts: job.max_attempts,
            batch,
            index,
            labels: job.labels.into_iter().collect(),
            concurrency_key: sharing.concurrency_key,
            fairness_key: sharing.fairness_key,
            weight: sharing.weight,
            requires: sharing.requires.into(),
            idempotent: sharing.idempotent,
        }
    }
}

impl JobIn {
    /// Returns the job with these fields and a payload that is given separately.
    pub(super) fn with_payload(mut self, payload: Option<Box<RawValue>>) -> Result<NewJob, Error> {
        ensure!(
            is_unset(self.payload.as_deref()),
            InvalidArgument,
            "options.payload: leave it out; the payload is the second argument"
        );
        self.payload = payload;
        self.into_job()
    }
}

#[cfg(feature = "server")]
impl Enqueue {
    pub(crate) fn into_jobs(mut self) -> Result<Vec<NewJob>, Error> {
        let has_payload = !is_unset(self.payload.as_deref()) || self.payload_base64.is_some();
        // A generated Java client sends an empty list next to the fields of a single job.
        if has_payload || !self.inputs.is_empty() {
            self.jobs.take_if(|jobs| jobs.is_empty());
        }
        let Some(jobs) = self.jobs.take() else {
            return Ok(vec![self.into_job()?]);
        };
        // No other field may be set next to `jobs`. With an empty payload as a placeholder, the request must equal the default
        // job.
        self.payload_base64 = Some(Base64(Bytes::new()));
        ensure!(
            !has_payload && self.into_job()? == NewJob::default(),
            InvalidArgument,
            "jobs: the request also contains fields of a single job; move them into the jobs"
        );
        let jobs = jobs.into_iter().enumerate();
        jobs.map(|(i, job)| {
            job.into_job()
                .map_err(|e| within(format_args!("jobs[{i}]"), e))
        })
        .collect()
    }
}

#[cfg(feature = "server")]
impl JoinIn {
    /// Returns the job and its queue.
    pub(crate) fn into_join(mut self, batch_queue: &Name) -> Result<(Name, NewJob), Error> {
        let queue = self.queue.take().unwrap_or_else(|| batch_queue.clone());
        if self.payload.is_none() {
            self.payload_base64.get_or_insert(Base64(Bytes::new()));
        }
        Ok((queue, self.into_job().map_err(|e| within("join", e))?))
    }
}
