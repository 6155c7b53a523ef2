//! Creates jobs and enqueues them.

use super::Queue;
use crate::machine::{
    Blob, Dedupe, Dependency, DependencyId, JobId, NewJob, OnDeadDependency, Resources, limits,
    unexpected_reply,
};
use bytes::Bytes;
use quorate_core::clock;
use quorate_core::error::Error;
use quorate_core::types::LogTime;
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;

/// An enqueued job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Enqueued {
    /// Job ID.
    pub id: JobId,
    /// Whether the job existed before, with the same dedupe key or at the same index of its batch.
    pub duplicate: bool,
}

/// Returns a job with this payload as JSON.
pub(super) fn encode<T: Serialize + ?Sized>(payload: &T) -> Result<NewJob, Error> {
    let payload = serde_json::to_vec(payload)
        .map_err(|error| Error::invalid(format!("the payload does not encode to JSON: {error}")))?;
    Ok(NewJob {
        payload: Bytes::from(payload),
        payload_is_json: true,
        ..NewJob::default()
    })
}

fn from_now(time: Duration) -> LogTime {
    LogTime(clock::wall_ms()).saturating_add_ms(crate::millis(time))
}

/// Splits jobs into requests that the cluster accepts. Each is atomic.
pub fn requests(jobs: impl IntoIterator<Item = NewJob>) -> impl Iterator<Item = Vec<NewJob>> {
    split(jobs, NewJob::bytes)
}

/// Splits items into requests. `bytes` returns the size of the job of an item.
pub(crate) fn split<T>(
    items: impl IntoIterator<Item = T>,
    bytes: fn(&T) -> usize,
) -> impl Iterator<Item = Vec<T>> {
    let mut items = items.into_iter().peekable();
    std::iter::from_fn(move || {
        let mut request = vec![items.next()?];
        let mut size = bytes(&request[0]);
        while request.len() < limits::JOBS_PER_ENQUEUE_MAX
            && let Some(item) = items.next_if(|item| size + bytes(item) <= limits::REQUEST_BYTES)
        {
            size += bytes(&item);
            request.push(item);
        }
        Some(request)
    })
}

/// A job and its options. [`JobBuilder::enqueue`] adds it to the queue.
#[derive(Clone, Debug)]
#[must_use = "the job is in the queue only after enqueue()"]
pub struct JobBuilder {
    queue: Queue,
    queue_name: String,
    job: Result<NewJob, Error>,
}

impl JobBuilder {
    pub(super) fn new(queue: Queue, name: &str, job: Result<NewJob, Error>) -> Self {
        Self {
            queue,
            queue_name: name.to_owned(),
            job,
        }
    }

    fn with(mut self, change: impl FnOnce(&mut NewJob)) -> Self {
        if let Ok(job) = &mut self.job {
            change(job);
        }
        self
    }

    /// Sets the priority, from 0 (highest) to 15. Default 8.
    pub fn priority(self, priority: u8) -> Self {
        self.with(|job| job.priority = priority)
    }

    /// Delays the job by this time, measured by the wall clock of this host.
    pub fn delay(self, delay: Duration) -> Self {
        self.with(|job| job.not_before = Some(from_now(delay)))
    }

    /// Makes the job dead unless its first attempt begins within this time, measured by the wall clock of this host.
    pub fn deadline(self, within: Duration) -> Self {
        self.with(|job| job.rules.get_or_insert_default().deadline = Some(from_now(within)))
    }

    /// Blocks the job until another job or a batch is completed. `on_dead` applies if that one is dead or cancelled instead.
    pub fn depends_on(self, id: impl Into<DependencyId>, on_dead: OnDeadDependency) -> Self {
        let dependency = Dependency {
            id: id.into(),
            on_dead,
        };
        self.with(|job| {
            job.rules
                .get_or_insert_default()
                .depends_on
                .push(dependency);
        })
    }

    /// Sets how long the dedupe key applies. By default, it applies while the job is stored.
    pub fn dedupe(self, dedupe: Dedupe) -> Self {
        self.with(|job| job.rules.get_or_insert_default().dedupe = Some(dedupe))
    }

    /// Sets the dedupe key. Enqueuing another job with the same key returns this one.
    pub fn dedupe_key(self, key: &str) -> Self {
        self.with(|job| job.dedupe_key = Some(Arc::from(key)))
    }

    /// Limits the time of each attempt, instead of the queue's `timeout_ms`. At the limit, the handler is asked to stop, and the
    /// attempt fails with the error `timeout`. Zero means no limit.
    pub fn timeout(self, limit: Duration) -> Self {
        // A fraction of a millisecond must not turn the limit off.
        let ms = crate::millis(limit).max(u64::from(!limit.is_zero()));
        self.with(|job| job.rules.get_or_insert_default().timeout_ms = Some(ms))
    }

    /// Sets the number of failed attempts after which the job is dead. Defaults to the queue's setting.
    pub fn max_attempts(self, attempts: u32) -> Self {
        self.with(|job| job.max_attempts = Some(attempts))
    }

    /// Sets the concurrency key. Jobs with the same key share the queue's `per_key` limits on concurrency and rate.
    pub fn concurrency_key(self, key: &str) -> Self {
        self.with(|job| job.sharing_mut().concurrency_key = Some(key.into()))
    }

    /// Sets the owner of the job, such as a customer, for weighted fairness and for the queue's quotas per key.
    pub fn fairness_key(self, key: &str) -> Self {
        self.with(|job| job.sharing_mut().fairness_key = Some(key.into()))
    }

    /// Sets the number of jobs that the owner starts in each turn, from 1 to 1,000. Default 1.
    pub fn weight(self, weight: u32) -> Self {
        self.with(|job| job.sharing_mut().weight = Some(weight))
    }

    /// Lets only a worker that [provides](crate::Worker::provides) these resources receive the job.
    pub fn requires(self, resources: Resources) -> Self {
        self.with(|job| job.sharing_mut().requires = resources)
    }

    /// Allows a second attempt while a slow one still runs, if the queue has [`Speculation`](crate::queues::Speculation).
    pub fn idempotent(self) -> Self {
        self.with(|job| job.sharing_mut().idempotent = true)
    }

    /// Adds an input file from [`Blobs`](crate::files::Blobs).
    pub fn input(self, blob: Blob) -> Self {
        self.with(|job| job.inputs.push(blob))
    }

    /// Adds a label to filter lists by.
    pub fn label(self, key: &str, value: &str) -> Self {
        self.with(|job| job.labels.push((Arc::from(key), Arc::from(value))))
    }

    /// Sets the W3C trace context of the caller, which the handler receives. An empty or malformed text is ignored, so that
    /// the header of a request can be passed unchecked.
    pub fn traceparent(self, traceparent: &str) -> Self {
        let is_valid = (1..=limits::TEXT_BYTES_MAX).contains(&traceparent.len())
            && traceparent
                .bytes()
                .all(|b| b.is_ascii_hexdigit() || b == b'-');
        if !is_valid {
            return self;
        }
        self.with(|job| job.traceparent = Some(Arc::from(traceparent)))
    }

    /// Returns the job without enqueuing it, for [`Queue::add`], a [`Batch`](super::Batch) or a
    /// [`Producer`](super::Producer), which determine its queue.
    pub fn build(self) -> Result<NewJob, Error> {
        self.job
    }

    /// Enqueues the job. When this returns, a majority of replicas has synced it to disk. If the future is dropped, the job
    /// may or may not be enqueued.
    pub async fn enqueue(self) -> Result<Enqueued, Error> {
        let added = self.queue.add(&self.queue_name, vec![self.job?]).await?;
        added.first().copied().ok_or_else(unexpected_reply)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::Command;
    use quorate_core::types::Name;

    /// The log rejects a request of 1 MiB or more.
    #[test]
    fn each_request_fits_into_the_log_whatever_its_jobs_contain() {
        let blob = |bytes: usize| Blob {
            uri: "u".repeat(bytes).into(),
            sha256: "".into(),
            size: u64::MAX,
        };
        let label = |n: usize, bytes: usize| {
            let text: Arc<str> = format!("{n:02}{}", "l".repeat(bytes)).into();
            (text.clone(), text)
        };
        for (payload, text) in [
            (0, 1),
            (0, limits::TEXT_BYTES_MAX - 2),
            (limits::PAYLOAD_BYTES_MAX, 1),
            (limits::INLINE_BYTES_MAX, limits::TEXT_BYTES_MAX - 2),
        ] {
            let job = NewJob {
                payload: vec![b'0'; payload].into(),
                inputs: vec![blob(text); limits::INPUTS_MAX],
                labels: (0..limits::LABELS_MAX).map(|n| label(n, text)).collect(),
                not_before: Some(LogTime(u64::MAX)),
                ..NewJob::default()
            };
            let (mut jobs, count) = (0, 2_000.min((16 << 20) / job.bytes()));
            for jobs_of_one in requests(vec![job; count]) {
                jobs += jobs_of_one.len();
                let command = Command::Enqueue {
                    queue: Name::new("q").unwrap(),
                    jobs: jobs_of_one,
                };
                let bytes = quorate_core::codec::encode(&command).len();
                assert!(bytes < (1 << 20) - 8192, "{bytes}");
            }
            assert_eq!(jobs, count);
        }
    }
}
