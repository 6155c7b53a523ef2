//! Checks the limits of requests.
//!
//! [`crate::node`] checks each request before it enters the log, so that REST, gRPC and embedded callers get the same errors. The
//! state machine checks each settlement itself, because a rejected one must not affect the others in its request. Human-readable
//! texts (errors, log tails) that are too long are truncated and not rejected, because the report of a failure must not be lost.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod pipeline;

use crate::machine::{
    Blob, Command, Dedupe, Handover, JobRules, LeaseRequest, NewJob, Progress, Query, Redrive,
    Renewal, Resource, Resources, Schedule, Settings, Settlement, Sharing, State, limits,
};
use quorate_core::error::Error;
use quorate_core::types::Name;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// Maximum value of `max_jobs` and `max_bytes`. JSON can represent it exactly.
const COUNT_MAX: u64 = 1 << 53;
/// Maximum size of the jobs of one enqueue, in bytes. A larger list does not fit into a log entry.
const ENQUEUE_BYTES_MAX: usize = 1020 << 10;

/// Prefixes an error message with the location of the error.
pub(crate) fn within(place: impl Display, mut error: Error) -> Error {
    // An index, such as `[3]`, follows the name of its list without a colon.
    let colon = if error.detail.starts_with('[') {
        ""
    } else {
        ": "
    };
    error.detail = format!("{place}{colon}{}", error.detail);
    error
}

/// Checks a command of a caller, and sorts the labels of its jobs.
///
/// # Errors
/// Fails if the command exceeds a limit, or if only the leader may propose it.
#[deny(
    clippy::wildcard_enum_match_arm,
    reason = "each new command needs a decision"
)]
pub fn command(command: &mut Command) -> Result<(), Error> {
    match command {
        Command::Configure { settings, .. } => self::settings(settings),
        Command::Redrive { queue, redrive, .. } => self::redrive(queue, redrive),
        Command::PutSchedule { schedule, .. } => self::schedule(schedule),
        Command::PutPipeline { pipeline, spec } => spec.check(pipeline),
        Command::StartRun { run, .. } => pipeline::new_run(run),
        Command::FeedRun { items, .. } | Command::Emit { items, .. } => pipeline::items(items),
        Command::ConfigureBlobs { settings } => {
            // JSON cannot represent larger numbers.
            range("keep_ms", settings.keep_ms, 0..=1 << 53)?;
            range("interval_ms", settings.interval_ms, 0..=1 << 53)?;
            range("quota_bytes", settings.quota_bytes, 0..=1 << 53)
        }
        Command::CollectBlobs {
            cluster_id, names, ..
        } => text("cluster_id", cluster_id).and_then(|()| blob_names(names)),
        Command::Enqueue { jobs, .. } => {
            ensure!(
                !jobs.is_empty(),
                InvalidArgument,
                "jobs: the list is empty; pass at least one job"
            );
            at_most("jobs", jobs.len(), limits::JOBS_PER_ENQUEUE_MAX)?;
            each("jobs", jobs.iter_mut(), new_job)?;
            let len: usize = jobs.iter().map(NewJob::bytes).sum();
            ensure!(
                len <= ENQUEUE_BYTES_MAX,
                TooLarge,
                "jobs: the list has {len} bytes, but the limit is {ENQUEUE_BYTES_MAX}; split it into several requests"
            );
            Ok(())
        }
        Command::Settle { settle, then } => {
            at_most("settle", settle.len(), limits::LEASES_PER_REQUEST_MAX)?;
            let then = then.as_ref().map_or(Ok(()), lease_request);
            if settle.is_empty() {
                return then;
            }
            then.map_err(|e| within("then", e))
        }
        Command::Extend { lease_ms, .. } => range("lease_ms", *lease_ms, limits::LEASE_MS),
        Command::Checkpoint { data, .. } => bytes("data", data.len(), limits::RESULT_BYTES_MAX),
        Command::OpenSession {
            worker, provides, ..
        } => text("worker", worker).and_then(|()| resources("provides", provides)),
        Command::QuarantineWorker { worker, reason, .. } => {
            truncate(reason, limits::TEXT_BYTES_MAX);
            text("worker", worker)
        }
        Command::ReleaseWorker { worker, .. } => text("worker", worker),
        Command::CreateBatch { join, key, .. } => {
            if let Some((_, job)) = join {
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
            optional("key", key.as_ref())
        }
        Command::SealBatch { expected, .. } => {
            range("expected", *expected, 0..=limits::BATCH_JOBS_MAX.into())
        }
        Command::ExpireLeases { .. }
        | Command::RevokeLeases { .. }
        | Command::ForgetSessions { .. }
        | Command::Tick { .. }
        | Command::Evict { .. } => bail!(
            Forbidden,
            "only the leader proposes this command; settle the lease, cancel the job or close the session"
        ),
        Command::Drain { .. }
        | Command::DeleteSchedule { .. }
        | Command::DeletePipeline { .. }
        | Command::CancelRun { .. }
        | Command::RetryRun { .. }
        | Command::DeleteQueue { .. }
        | Command::Pause { .. }
        | Command::Resume { .. }
        | Command::Purge { .. }
        | Command::CloseSession { .. }
        | Command::CancelJob { .. }
        | Command::RetryJob { .. }
        | Command::CancelBatch { .. }
        | Command::SkipChild { .. } => Ok(()),
        #[cfg(feature = "next-level")]
        Command::Mark { .. } => Ok(()),
    }
}

/// Checks a query.
///
/// # Errors
/// Fails if the page is too large or the wait too long.
pub fn query(query: &Query) -> Result<(), Error> {
    match query {
        Query::Worker { worker } => text("worker", worker)?,
        Query::BlobStore { names } => blob_names(names)?,
        Query::Owners { ids } => at_most("ids", ids.len(), limits::PAGE_MAX as usize)?,
        _ => {}
    }
    let page_size = query.page_size().unwrap_or(0);
    range("page_size", page_size, 0..=limits::PAGE_MAX.into())?;
    wait_ms(u64::try_from(query.wait().as_millis()).unwrap_or(u64::MAX))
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
            bytes("result", done.result.len(), limits::RESULT_BYTES_MAX)?;
            blobs("outputs", &done.outputs)?;
            done.handover.take_if(|it| **it == Handover::default());
            if let Some(Handover { routes, .. }) = done.handover.as_deref() {
                at_most("routes", routes.len(), limits::STAGES_MAX)?;
                routes.iter().try_for_each(|route| text("routes", route))?;
            }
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

fn settings(settings: &Settings) -> Result<(), Error> {
    let backoff = settings.backoff;
    lease_ms(settings.lease_ms)?;
    attempts(settings.max_attempts)?;
    for (field, ms) in [
        ("stall_ms", settings.stall_ms),
        ("ageing_ms", settings.ageing_ms),
        ("backoff.initial_ms", backoff.initial_ms),
        ("backoff.max_ms", backoff.max_ms),
    ] {
        range(field, ms, 0..=limits::DELAY_MS_MAX)?;
    }
    range("backoff.initial_ms", backoff.initial_ms, 0..=backoff.max_ms)?;
    let retention = settings.retention_ms;
    for ms in [retention.completed, retention.dead, retention.cancelled] {
        range("retention_ms", ms, limits::RETENTION_MS)?;
    }
    // The minimum is 1 and not 0. To stop a queue, pause it.
    range("max_jobs", settings.max_jobs, 1..=COUNT_MAX)?;
    range("max_bytes", settings.max_bytes, 1..=COUNT_MAX)?;
    range(
        "max_jobs_per_key",
        settings.max_jobs_per_key.unwrap_or(1),
        1..=COUNT_MAX,
    )?;
    range(
        "max_bytes_per_key",
        settings.max_bytes_per_key.unwrap_or(1),
        1..=COUNT_MAX,
    )?;
    let (concurrency, of_key) = (settings.concurrency, settings.rate.per_key);
    limit("concurrency.max", concurrency.max)?;
    limit("concurrency.per_key", concurrency.per_key)?;
    rate("rate", settings.rate.per_second, settings.rate.burst)?;
    rate("rate.per_key", of_key.per_second, of_key.burst)?;
    if let Some(rule) = settings.quarantine {
        range(
            "quarantine.failures",
            rule.failures,
            1..=limits::ATTEMPTS_MAX.into(),
        )?;
        range(
            "quarantine.duration_ms",
            rule.duration_ms,
            1..=limits::DELAY_MS_MAX,
        )?;
    }
    if let Some(rule) = settings.speculation {
        fraction("speculation.quantile", rule.quantile, 0.0..=1.0)?;
        fraction("speculation.budget", rule.budget, 0.0..=1.0)?;
    }
    Ok(())
}

fn limit(field: &str, value: Option<u32>) -> Result<(), Error> {
    range(field, value.unwrap_or(1), 1..=limits::LIMIT_MAX.into())
}

fn rate(field: &str, per_second: Option<f64>, burst: Option<u32>) -> Result<(), Error> {
    ensure!(
        per_second.is_some() || burst.is_none(),
        InvalidArgument,
        "{field}.per_second: the field is missing; set it, or leave out burst"
    );
    let range = limits::RATE_MIN..=limits::LIMIT_MAX.into();
    let per_second = per_second.unwrap_or(1.0);
    fraction(&format!("{field}.per_second"), per_second, range)?;
    limit(&format!("{field}.burst"), burst)?;
    let fill_ms = f64::from(burst.unwrap_or(1)) * 1_000.0 / per_second;
    ensure!(
        (..=limits::DELAY_MS_MAX as f64).contains(&fill_ms),
        InvalidArgument,
        "{field}.burst: the bucket would need more than a year to fill; use a smaller burst"
    );
    Ok(())
}

fn fraction(field: &str, value: f64, range: RangeInclusive<f64>) -> Result<(), Error> {
    let (first, last) = (range.start(), range.end());
    ensure!(
        range.contains(&value),
        InvalidArgument,
        "{field}: {value:?} is out of range; use {first} to {last}"
    );
    Ok(())
}

fn sharing(sharing: &Sharing) -> Result<(), Error> {
    optional("concurrency_key", sharing.concurrency_key.as_ref())?;
    optional("fairness_key", sharing.fairness_key.as_ref())?;
    range(
        "weight",
        sharing.weight.unwrap_or(1),
        1..=limits::WEIGHT_MAX.into(),
    )?;
    resources("requires", &sharing.requires)
}

/// Checks the resources of a job or worker. Names and labels may contain only a few special characters, so that later versions
/// can use the others as operators.
pub(crate) fn resources(field: &str, resources: &Resources) -> Result<(), Error> {
    at_most(field, resources.iter().len(), limits::RESOURCES_MAX)?;
    let max = limits::RESOURCE_NAME_BYTES_MAX;
    let word = |word: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-/:+".contains(&byte);
        ensure!(
            (1..=max).contains(&word.len()) && word.bytes().all(is_allowed),
            InvalidArgument,
            "{field}: {:?} is neither a name nor a label; use 1 to {max} letters, digits and ._-/:+",
            word.chars().take(max).collect::<String>()
        );
        Ok(())
    };
    for (name, resource) in resources.iter() {
        word(name)?;
        match resource {
            Resource::Quantity(amount) => {
                range(name, *amount, 0..=COUNT_MAX).map_err(|e| within(field, e))?;
            }
            Resource::Labels(labels) => {
                ensure!(
                    !labels.is_empty(),
                    InvalidArgument,
                    "{field}: {name} has no value; give it a quantity or labels"
                );
                at_most(name, labels.len(), limits::RESOURCE_LABELS_MAX)
                    .map_err(|e| within(field, e))?;
                labels.iter().try_for_each(|label| word(label))?;
            }
        }
    }
    Ok(())
}

/// Checks a job, and sorts its labels.
pub(crate) fn new_job(job: &mut NewJob) -> Result<(), Error> {
    bytes("payload", job.payload.len(), limits::PAYLOAD_BYTES_MAX)?;
    blobs("inputs", &job.inputs)?;
    range("priority", job.priority, 0..=NewJob::PRIORITY_MAX.into())?;
    job.max_attempts.map_or(Ok(()), attempts)?;
    if let Some((_, index)) = job.batch {
        range("index", index, 0..=u64::from(limits::BATCH_JOBS_MAX) - 1)?;
        ensure!(
            job.dedupe_key.is_none(),
            InvalidArgument,
            "dedupe_key: leave it out; a job of a batch is unique by its index"
        );
    }
    optional("dedupe_key", job.dedupe_key.as_ref())?;
    optional("traceparent", job.traceparent.as_ref())?;
    job.rules.take_if(|rules| **rules == *JobRules::NONE);
    rules(job)?;
    job.sharing.take_if(|sharing| **sharing == *Sharing::NONE);
    job.sharing.as_deref().map_or(Ok(()), sharing)?;
    labels(&mut job.labels)
}

fn rules(job: &NewJob) -> Result<(), Error> {
    let Some(rules) = &job.rules else {
        return Ok(());
    };
    ensure!(
        rules.deadline.is_none() || rules.deadline > job.not_before,
        InvalidArgument,
        "deadline: the time is not after not_before, so that the job could never begin; choose a later one"
    );
    ensure!(
        rules.dedupe.is_none() || job.dedupe_key.is_some(),
        InvalidArgument,
        "dedupe: the job has no dedupe_key; add one, or leave the field out"
    );
    if let Some(Dedupe::WindowMs(ms)) = rules.dedupe {
        range("dedupe.window_ms", ms, 1..=limits::DELAY_MS_MAX)?;
    }
    let all = &rules.depends_on;
    at_most("depends_on", all.len(), limits::DEPENDENCIES_MAX)?;
    for (place, dependency) in all.iter().enumerate() {
        ensure!(
            all[..place].iter().all(|other| other.id != dependency.id),
            InvalidArgument,
            "depends_on: {} occurs more than once; name it once",
            dependency.id
        );
    }
    Ok(())
}

/// Checks the options of a redrive of this queue.
pub(crate) fn redrive(queue: &Name, redrive: &Redrive) -> Result<(), Error> {
    for (field, value) in [("max", redrive.max), ("rate", redrive.rate)] {
        range(field, value.unwrap_or(1), 1..=i32::MAX as u64)?;
    }
    optional("error_contains", redrive.error_contains.as_ref())?;
    if let Some((key, _)) = &redrive.label {
        text("label", key)?;
    }
    ensure!(
        redrive.to.as_ref() != Some(queue),
        InvalidArgument,
        "to: the jobs are already in queue {queue}; leave the field out to run its dead jobs again, or name another queue"
    );
    match (redrive.state.unwrap_or(State::Dead), &redrive.to) {
        (State::Dead, _) | (State::Ready | State::Delayed, Some(_)) => Ok(()),
        (state @ (State::Ready | State::Delayed), None) => {
            bail!(
                InvalidArgument,
                "to: the field is missing; name the queue to which the {state} jobs move"
            )
        }
        (state, _) => bail!(
            InvalidArgument,
            "state: {state} jobs cannot be redriven; use dead, ready or delayed"
        ),
    }
}

fn schedule(schedule: &mut Schedule) -> Result<(), Error> {
    text("cron", &schedule.cron)?;
    if schedule.timezone.is_empty() {
        schedule.timezone = "UTC".into();
    }
    text("timezone", &schedule.timezone)?;
    let job = &mut schedule.job;
    new_job(job).map_err(|e| within("job", e))?;
    ensure!(
        job.batch.is_none()
            && job.dedupe_key.is_none()
            && job.not_before.is_none()
            && job.rules.is_none(),
        InvalidArgument,
        "job: leave out batch, dedupe_key, not_before, deadline and depends_on, because all ticks would have the same"
    );
    let own = Schedule::LABELS;
    at_most(
        "job.labels",
        job.labels.len(),
        limits::LABELS_MAX - own.len(),
    )?;
    ensure!(
        job.labels.iter().all(|(key, _)| !own.contains(&&**key)),
        InvalidArgument,
        "job.labels: each tick sets the labels schedule and tick; use other keys"
    );
    // A client has no time zone data, and leaves this check to the server.
    if cfg!(feature = "node") {
        // The calendar is periodic, so an expression that has one tick has infinitely many.
        let first = crate::machine::calendar::Calendar::of(schedule)?.after(Default::default());
        ensure!(
            first.is_some(),
            InvalidArgument,
            "cron: no date matches the expression; check its day and month"
        );
    }
    Ok(())
}

fn labels(labels: &mut [(Arc<str>, Arc<str>)]) -> Result<(), Error> {
    at_most("labels", labels.len(), limits::LABELS_MAX)?;
    for (key, value) in &*labels {
        text("labels", key)?;
        if !value.is_empty() {
            text("labels", value)?;
        }
    }
    labels.sort();
    if let Some(pair) = labels.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        bail!(
            InvalidArgument,
            "labels: the key {:?} occurs more than once; use each key once",
            pair[1].0
        );
    }
    Ok(())
}

fn blobs(field: &str, blobs: &[Blob]) -> Result<(), Error> {
    at_most(field, blobs.len(), limits::INPUTS_MAX)?;
    each(field, blobs, blob)
}

fn blob_names(names: &[Arc<str>]) -> Result<(), Error> {
    at_most("names", names.len(), limits::BLOB_NAMES_MAX)?;
    names.iter().try_for_each(|name| text("names", name))
}

fn blob(blob: &Blob) -> Result<(), Error> {
    text("uri", &blob.uri)?;
    let is_hex = |b: u8| matches!(b, b'0'..=b'9' | b'a'..=b'f');
    let is_hash = blob.sha256.len() == 64 && blob.sha256.bytes().all(is_hex);
    ensure!(
        blob.sha256.is_empty() || is_hash,
        InvalidArgument,
        "sha256: the value does not have 64 lower-case hexadecimal digits; leave it out if it is unknown"
    );
    Ok(())
}

fn lease_request(request: &LeaseRequest) -> Result<(), Error> {
    text("worker", &request.worker)?;
    resources("provides", &request.provides)?;
    let max = limits::LEASES_PER_REQUEST_MAX as u64;
    range("max", request.max, 1..=max)?;
    request.lease_ms.map_or(Ok(()), lease_ms)
}

fn attempts(max: u32) -> Result<(), Error> {
    range("max_attempts", max, 1..=limits::ATTEMPTS_MAX.into())
}

/// Checks each item of a list. An error contains the index of the item.
fn each<T>(
    field: &str,
    items: impl IntoIterator<Item = T>,
    check: impl Fn(T) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut items = items.into_iter().enumerate();
    items.try_for_each(|(i, item)| check(item).map_err(|e| within(format_args!("{field}[{i}]"), e)))
}

/// Checks a number.
pub(crate) fn range(
    field: &str,
    value: impl Into<u64>,
    range: RangeInclusive<u64>,
) -> Result<(), Error> {
    let (value, first, last) = (value.into(), range.start(), range.end());
    ensure!(
        range.contains(&value),
        InvalidArgument,
        "{field}: {value} is out of range; use {first} to {last}"
    );
    Ok(())
}

fn at_most(field: &str, len: usize, max: usize) -> Result<(), Error> {
    ensure!(
        len <= max,
        InvalidArgument,
        "{field}: {len} items are too many; pass at most {max}"
    );
    Ok(())
}

/// Checks a name or key.
pub(crate) fn text(field: &str, text: &str) -> Result<(), Error> {
    let (len, max) = (text.len(), limits::TEXT_BYTES_MAX);
    ensure!(
        len > 0,
        InvalidArgument,
        "{field}: the text is empty; pass at least one character"
    );
    ensure!(
        len <= max,
        InvalidArgument,
        "{field}: the text has {len} bytes, but the limit is {max}; shorten it"
    );
    Ok(())
}

fn optional(field: &str, value: Option<&Arc<str>>) -> Result<(), Error> {
    value.map_or(Ok(()), |value| text(field, value))
}

fn bytes(field: &str, len: usize, max: usize) -> Result<(), Error> {
    ensure!(
        len <= max,
        TooLarge,
        "{field}: the value has {len} bytes, but the limit is {max}; store it as a blob"
    );
    Ok(())
}

/// Truncates a text to its first `max` bytes, at a character boundary.
fn truncate(text: &mut Arc<str>, max: usize) {
    if text.len() > max {
        let end = (0..=max).rev().find(|at| text.is_char_boundary(*at));
        *text = Arc::from(&text[..end.unwrap_or(0)]);
    }
}

/// Truncates a text to its last `max` bytes, at a character boundary.
fn truncate_start(text: &mut Arc<str>, max: usize) {
    let len = text.len();
    if len > max {
        let start = (len - max..=len).find(|at| text.is_char_boundary(*at));
        *text = Arc::from(&text[start.unwrap_or(len)..]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::{BackoffSettings, BatchId, SessionId};
    use quorate_core::error::Code;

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
        let max = limits::PAYLOAD_BYTES_MAX;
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

    #[test]
    fn texts_are_truncated_at_whole_characters() {
        for (input, start, end) in [
            ("äöü", "ä", "ü"),
            ("abcdef", "abc", "def"),
            ("abc", "abc", "abc"),
        ] {
            let (mut a, mut b) = (Arc::from(input), Arc::from(input));
            truncate(&mut a, 3);
            truncate_start(&mut b, 3);
            assert_eq!((&*a, &*b), (start, end));
        }
    }
}
