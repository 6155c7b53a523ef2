//! Checks new jobs, and schedules, which contain one.

use super::field::{at_most, blobs, bytes, optional, positive, range, text, within};
use super::resources::resources;
use crate::machine::{Dedupe, JobRules, NewJob, Schedule, Sharing, limits};
use quorate_core::error::Error;
use std::sync::Arc;

/// Checks a job, and sorts its labels.
pub(crate) fn new_job(job: &mut NewJob) -> Result<(), Error> {
    bytes("payload", job.payload.len())?;
    blobs("inputs", &job.inputs)?;
    range("priority", job.priority, 0..=NewJob::PRIORITY_MAX)?;
    positive("max_attempts", job.max_attempts, limits::ATTEMPTS_MAX)?;
    if let Some((_, index)) = job.batch {
        range("index", index, 0..=limits::BATCH_JOBS_MAX - 1)?;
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

/// Checks the job of a broadcast.
pub(super) fn broadcast(job: &mut NewJob) -> Result<(), Error> {
    ensure!(
        job.batch.is_none() && job.dedupe_key.is_none() && job.rules().depends_on.is_empty(),
        InvalidArgument,
        "batch, dedupe_key, depends_on: leave them out of a broadcast; an idempotency key makes its retries safe"
    );
    new_job(job)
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
    timeout_ms(rules.timeout_ms)?;
    let all = &rules.depends_on;
    at_most("depends_on", all.len(), limits::DEPENDENCIES_MAX)?;
    for (index, dependency) in all.iter().enumerate() {
        ensure!(
            all[..index].iter().all(|other| other.id != dependency.id),
            InvalidArgument,
            "depends_on: {} occurs more than once; name it once",
            dependency.id
        );
    }
    Ok(())
}

pub(super) fn timeout_ms(ms: Option<u64>) -> Result<(), Error> {
    range("timeout_ms", ms.unwrap_or(0), 0..=limits::DELAY_MS_MAX)
}

pub(super) fn sharing(sharing: &Sharing) -> Result<(), Error> {
    optional("concurrency_key", sharing.concurrency_key.as_ref())?;
    optional("fairness_key", sharing.fairness_key.as_ref())?;
    positive("weight", sharing.weight, limits::WEIGHT_MAX)?;
    resources("requires", &sharing.requires)
}

pub(super) fn labels(labels: &mut [(Arc<str>, Arc<str>)]) -> Result<(), Error> {
    // Each input file has this label, which leaves users their own.
    let counted = labels
        .iter()
        .filter(|(key, _)| &**key != crate::machine::Item::INPUT_TIME);
    at_most("labels", counted.count(), limits::LABELS_MAX)?;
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

pub(super) fn schedule(schedule: &mut Schedule) -> Result<(), Error> {
    text("cron", &schedule.cron)?;
    if let Some(cron) = super::cron::with_closed_ranges(&schedule.cron) {
        text("cron", &cron)?;
        schedule.cron = cron.into();
    }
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
            && job.rules == job.rules().for_copies(),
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
