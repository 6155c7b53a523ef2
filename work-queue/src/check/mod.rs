//! Checks the limits of requests.
//!
//! [`crate::node`] checks each request before it enters the log, so that REST, gRPC and embedded callers get the same errors. The
//! state machine checks each settlement itself, because a rejected one must not affect the others in its request. Human-readable
//! texts (errors, log tails) that are too long are truncated and not rejected, because the report of a failure must not be lost.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

pub(crate) mod cron;
mod edition;
mod environment;
mod field;
mod filter;
#[doc(hidden)]
pub mod image;
mod job;
mod pipeline;
#[cfg(feature = "pipeline-files")]
mod pipeline_file;
mod resources;
mod settings;

pub use field::within;
pub(crate) use field::{blob, is_sha256, range, text};
pub(crate) use filter::redrive;
pub(crate) use job::new_job;
pub(crate) use pipeline::items;
pub use resources::resources;

use crate::machine::{
    Blob, BlobSettings, Command, Handover, LeaseRequest, NewJob, Progress, Query, Renewal,
    Settlement, limits,
};
use crate::methods::methods;
use field::{COUNT_MAX, at_most, blobs, bytes, each, optional, positive, truncate, truncate_start};
use quorate_core::error::Error;
use std::sync::Arc;

/// Maximum size of the jobs or items of one request, in bytes. A larger list does not fit into a log entry.
const ENQUEUE_BYTES_MAX: usize = 1020 << 10;

macro_rules! check_command {
    (
        commands { $($method:ident $request:ident $response:ident = $variant:ident { $($field:ident $(= $as:ident)?),* }
            [check: $check:expr, apply: $($apply:tt)*];)* }
        queries $queries:tt
    ) => {
        /// Checks a command of a caller, and sorts the labels of its jobs.
        ///
        /// # Errors
        /// Fails if the command exceeds a limit, or if only the leader may propose it.
        #[allow(unused_variables, reason = "most fields have no limit")]
        pub fn command(command: &mut Command) -> Result<(), Error> {
            match command {
                $(Command::$variant { $($field),* } => $check,)*
                Command::Settle { settle, then } => {
                    at_most("settle", settle.len(), limits::LEASES_PER_REQUEST_MAX)?;
                    let then = then.as_ref().map_or(Ok(()), lease_request);
                    if settle.is_empty() {
                        return then;
                    }
                    then.map_err(|e| within("then", e))
                }
                Command::CleanRun { .. } => Ok(()),
                Command::ExpireLeases { .. }
                | Command::RevokeLeases { .. }
                | Command::ForgetSessions { .. }
                | Command::Tick { .. }
                | Command::ExpireQueues { .. }
                | Command::EvictCache { .. }
                | Command::ShortenHistories { .. }
                | Command::EvictAged { .. }
                | Command::HoldDeadLetters { .. }
                | Command::RedriveListed { .. }
                | Command::Evict { .. } => bail!(
                    Forbidden,
                    "only the leader proposes this command; settle the lease, cancel the job or close the session"
                ),
                #[cfg(feature = "next-level")]
                Command::Mark { .. } => Ok(()),
            }
        }
    };
}

methods!(check_command);

fn new_jobs(jobs: &mut [NewJob]) -> Result<(), Error> {
    ensure!(
        !jobs.is_empty(),
        InvalidArgument,
        "jobs: the list is empty; pass at least one job"
    );
    at_most("jobs", jobs.len(), limits::JOBS_PER_ENQUEUE_MAX)?;
    each("jobs", jobs.iter_mut(), new_job)?;
    list_bytes("jobs", jobs.iter().map(NewJob::bytes).sum())
}

/// Checks the total size of the jobs or items of one request.
fn list_bytes(field: &str, len: usize) -> Result<(), Error> {
    ensure!(
        len <= ENQUEUE_BYTES_MAX,
        TooLarge,
        "{field}: the list has {len} bytes, but the limit is {ENQUEUE_BYTES_MAX}; split it into several requests"
    );
    Ok(())
}

fn new_batch(join: Option<&mut NewJob>, key: Option<&Arc<str>>) -> Result<(), Error> {
    if let Some(job) = join {
        ensure!(
            job.batch.is_none() && job.dedupe_key.is_none(),
            InvalidArgument,
            "join.batch, join.dedupe_key: leave them out; a batch enqueues its join once"
        );
        ensure!(
            job.rules().depends_on.is_empty(),
            InvalidArgument,
            "join.depends_on: leave it out; let a job of the batch have these dependencies"
        );
        new_job(job).map_err(|e| within("join", e))?;
    }
    optional("key", key)
}

fn quarantine(worker: &str, reason: &mut Arc<str>) -> Result<(), Error> {
    truncate(reason, limits::TEXT_BYTES_MAX);
    text("worker", worker)
}

fn blob_settings(settings: &BlobSettings) -> Result<(), Error> {
    range("keep_ms", settings.keep_ms, 0..=COUNT_MAX)?;
    range("interval_ms", settings.interval_ms, 0..=COUNT_MAX)?;
    range("quota_bytes", settings.quota_bytes, 0..=COUNT_MAX)
}

/// Checks a query.
///
/// # Errors
/// Fails if the page is too large or the wait too long.
pub fn query(query: &Query) -> Result<(), Error> {
    match query {
        Query::Worker { worker } => text("worker", worker)?,
        Query::WaitForWork {
            queues,
            worker,
            provides,
            ..
        } => {
            ensure!(
                !queues.is_empty(),
                InvalidArgument,
                "queues: the list is empty; pass at least one name"
            );
            at_most("queues", queues.len(), limits::QUEUES_PER_WAIT_MAX)?;
            text("worker", worker)?;
            resources("provides", provides)?;
        }
        Query::FindJobs { filter, .. } => filter::filter(filter)?,
        Query::CacheEntry { key, .. } => edition::cache_key(key)?,
        Query::BlobStore { names } => blob_names(names)?,
        Query::Owners { ids } => at_most("ids", ids.len(), limits::PAGE_MAX as usize)?,
        _ => {}
    }
    let page_size = query.page_size().unwrap_or(0);
    range("page_size", page_size, 0..=limits::PAGE_MAX)?;
    wait_ms(crate::millis(query.wait()))
}

/// Checks a heartbeat, and truncates the texts in its progress reports.
///
/// # Errors
/// Fails if there are too many leases, or if a progress report contains an invalid number.
pub fn renewal(renewal: &mut Renewal) -> Result<(), Error> {
    let Renewal {
        leases, progress, ..
    } = renewal;
    at_most("leases", leases.len(), limits::LEASES_PER_RENEWAL_MAX)?;
    at_most("progress", progress.len(), limits::LEASES_PER_RENEWAL_MAX)?;
    each("progress", progress.iter_mut(), |(_, progress)| {
        self::progress(progress)
    })
}

/// Checks the time that a caller waits for work or for a change.
pub(crate) fn wait_ms(wait_ms: u64) -> Result<(), Error> {
    range("wait_ms", wait_ms, 0..=limits::WAIT_MS_MAX)
}

/// Checks the duration of a lease.
pub(crate) fn lease_ms(lease_ms: u64) -> Result<(), Error> {
    range("lease_ms", lease_ms, limits::LEASE_MS)
}

/// Checks a settlement, and truncates its texts.
pub(crate) fn settlement(settlement: &mut Settlement) -> Result<(), Error> {
    match settlement {
        Settlement::Complete(done) => {
            field::bytes("result", done.result.len())?;
            blobs("outputs", &done.outputs)?;
            done.handover.take_if(|it| **it == Handover::default());
            if let Some(Handover { routes, .. }) = done.handover.as_deref() {
                at_most("routes", routes.len(), limits::STAGES_MAX)?;
                routes.iter().try_for_each(|route| text("routes", route))?;
            }
            done.cache.as_deref().map_or(Ok(()), edition::cache_note)?;
            log(done.log.as_deref())
        }
        Settlement::Fail(failure) => {
            truncate(&mut failure.error, limits::ERROR_BYTES_MAX);
            truncate_start(&mut failure.log_tail, limits::LOG_TAIL_BYTES_MAX);
            log(failure.log.as_deref())?;
            let delay_ms = failure.delay_ms.unwrap_or(0);
            range("delay_ms", delay_ms, 0..=limits::DELAY_MS_MAX)
        }
        Settlement::Release => Ok(()),
    }
}

fn log(log: Option<&Blob>) -> Result<(), Error> {
    log.map_or(Ok(()), blob).map_err(|e| within("log", e))
}

fn progress(progress: &mut Progress) -> Result<(), Error> {
    for (field, value) in [("done", progress.done), ("total", progress.total)] {
        ensure!(
            value.is_finite() && value >= 0.0,
            InvalidArgument,
            "{field}: the value is not a number of 0 or more; use 0 if it is unknown"
        );
    }
    truncate(&mut progress.unit, limits::PROGRESS_UNIT_BYTES_MAX);
    truncate(&mut progress.message, limits::PROGRESS_MESSAGE_BYTES_MAX);
    Ok(())
}

fn blob_names(names: &[Arc<str>]) -> Result<(), Error> {
    at_most("names", names.len(), limits::BLOB_NAMES_MAX)?;
    names.iter().try_for_each(|name| text("names", name))
}

fn lease_request(request: &LeaseRequest) -> Result<(), Error> {
    text("worker", &request.worker)?;
    resources("provides", &request.provides)?;
    let max = limits::LEASES_PER_REQUEST_MAX as u32;
    let min = u32::from(request.temporary_ms.is_none());
    range("max", request.max, min..=max)?;
    positive(
        "temporary_ms",
        request.temporary_ms,
        limits::TEMPORARY_MS_MAX,
    )?;
    request.lease_ms.map_or(Ok(()), lease_ms)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::{BackoffSettings, BatchId, SessionId, Settings};
    use quorate_core::error::Code;
    use quorate_core::types::Name;

    fn code(mut command: Command) -> Option<Code> {
        self::command(&mut command).err().map(|error| error.code)
    }

    fn job() -> NewJob {
        NewJob::default()
    }

    fn enqueue(jobs: Vec<NewJob>) -> Option<Code> {
        let queue = Name::new("q").unwrap();
        code(Command::Enqueue { queue, jobs })
    }

    #[test]
    fn jobs_that_exceed_a_limit_are_rejected() {
        let payload = |len| NewJob {
            payload: vec![0; len].into(),
            ..job()
        };
        let label = |key: &str| (Arc::from(key), Arc::from("v"));
        let labels = |keys: [&str; 2]| NewJob {
            labels: keys.map(label).to_vec(),
            ..job()
        };
        let key = |key: &str| NewJob {
            dedupe_key: Some(key.into()),
            ..job()
        };
        let input = |sha256: &str| NewJob {
            inputs: vec![Blob {
                uri: "a".into(),
                sha256: sha256.into(),
                size: 1,
            }],
            ..job()
        };
        let max = limits::INLINE_BYTES_MAX;
        assert_eq!(
            enqueue(vec![payload(max), labels(["b", "a"]), key("k"), input("")]),
            None
        );
        assert_eq!(enqueue(vec![job(), payload(max + 1)]), Some(Code::TooLarge));
        let invalid = [
            vec![],
            vec![job(); limits::JOBS_PER_ENQUEUE_MAX + 1],
            vec![
                job(),
                NewJob {
                    priority: 16,
                    ..job()
                },
            ],
            vec![NewJob {
                max_attempts: Some(0),
                ..job()
            }],
            vec![key("")],
            vec![NewJob {
                batch: Some((BatchId(1), 0)),
                ..key("k")
            }],
            vec![NewJob {
                batch: Some((BatchId(1), limits::BATCH_JOBS_MAX)),
                ..job()
            }],
            vec![labels(["a", "a"])],
            vec![input("ABC")],
        ];
        for jobs in invalid {
            assert_eq!(
                enqueue(jobs.clone()),
                Some(Code::InvalidArgument),
                "{jobs:?}"
            );
        }
    }

    #[test]
    fn settings_out_of_range_are_rejected() {
        let good = Settings::default;
        let backoff = BackoffSettings {
            initial_ms: 10,
            max_ms: 9,
        };
        let configure = |settings: Settings| {
            let queue = Name::new("q").unwrap();
            code(Command::Configure {
                queue,
                settings: settings.into(),
            })
        };
        assert_eq!(configure(good()), None);
        for settings in [
            Settings {
                lease_ms: 499,
                ..good()
            },
            Settings {
                max_attempts: 0,
                ..good()
            },
            Settings { backoff, ..good() },
            Settings {
                retention_ms: 9_999.into(),
                ..good()
            },
            Settings {
                retention_ms: (limits::DELAY_MS_MAX + 1).into(),
                ..good()
            },
            Settings {
                stall_ms: u64::MAX,
                ..good()
            },
        ] {
            assert_eq!(
                configure(settings.clone()),
                Some(Code::InvalidArgument),
                "{settings:?}"
            );
        }
    }

    #[test]
    fn only_the_leader_ends_leases_and_sessions() {
        let sessions = vec![SessionId(1)];
        assert_eq!(
            code(Command::ForgetSessions { sessions }),
            Some(Code::Forbidden)
        );
    }
}
