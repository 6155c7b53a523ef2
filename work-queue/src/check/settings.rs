//! Checks the settings of a queue.

use super::field::{COUNT_MAX, positive, range};
use super::lease_ms;
use crate::machine::Settings;
use crate::machine::limits::{ATTEMPTS_MAX, DELAY_MS_MAX, LIMIT_MAX, RATE_MIN, RETENTION_MS};
use quorate_core::error::Error;

/// Also removes a `dead_retention_ms` that counts as unset.
pub(super) fn settings(settings: &mut Settings) -> Result<(), Error> {
    settings.dead_retention_ms = settings.own_dead_retention_ms();
    if let Some(ms) = settings.dead_retention_ms {
        range("dead_retention_ms", ms, RETENTION_MS)?;
    }
    let backoff = settings.backoff;
    lease_ms(settings.lease_ms)?;
    range("max_attempts", settings.max_attempts, 1..=ATTEMPTS_MAX)?;
    for (field, ms) in [
        ("stall_ms", settings.stall_ms),
        ("timeout_ms", settings.timeout_ms),
        ("ageing_ms", settings.ageing_ms),
        ("backoff.initial_ms", backoff.initial_ms),
        ("backoff.max_ms", backoff.max_ms),
    ] {
        range(field, ms, 0..=DELAY_MS_MAX)?;
    }
    range("backoff.initial_ms", backoff.initial_ms, 0..=backoff.max_ms)?;
    let retention = settings.retention_ms;
    for ms in [retention.completed, retention.dead, retention.cancelled] {
        range("retention_ms", ms, RETENTION_MS)?;
    }
    // The minimum is 1 and not 0. To stop a queue, pause it.
    range("max_jobs", settings.max_jobs, 1..=COUNT_MAX)?;
    range("max_bytes", settings.max_bytes, 1..=COUNT_MAX)?;
    positive("max_jobs_per_key", settings.max_jobs_per_key, COUNT_MAX)?;
    positive("max_bytes_per_key", settings.max_bytes_per_key, COUNT_MAX)?;
    let (concurrency, of_key) = (settings.concurrency, settings.rate.per_key);
    positive("concurrency.max", concurrency.max, LIMIT_MAX)?;
    positive("concurrency.per_key", concurrency.per_key, LIMIT_MAX)?;
    rate("rate", settings.rate.per_second, settings.rate.burst)?;
    rate("rate.per_key", of_key.per_second, of_key.burst)?;
    if let Some(rule) = settings.quarantine {
        range("quarantine.failures", rule.failures, 1..=ATTEMPTS_MAX)?;
        range("quarantine.duration_ms", rule.duration_ms, 1..=DELAY_MS_MAX)?;
    }
    if let Some(rule) = settings.speculation {
        range("speculation.quantile", rule.quantile, 0.0..=1.0)?;
        range("speculation.budget", rule.budget, 0.0..=1.0)?;
    }
    Ok(())
}

fn rate(field: &str, per_second: Option<f64>, burst: Option<u32>) -> Result<(), Error> {
    ensure!(
        per_second.is_some() || burst.is_none(),
        InvalidArgument,
        "{field}.per_second: the field is missing; set it, or leave out burst"
    );
    let rates = RATE_MIN..=LIMIT_MAX.into();
    let per_second = per_second.unwrap_or(1.0);
    range(&format!("{field}.per_second"), per_second, rates)?;
    positive(&format!("{field}.burst"), burst, LIMIT_MAX)?;
    let fill_ms = f64::from(burst.unwrap_or(1)) * 1_000.0 / per_second;
    ensure!(
        (..=DELAY_MS_MAX as f64).contains(&fill_ms),
        InvalidArgument,
        "{field}.burst: the bucket would need more than a year to fill; use a smaller burst"
    );
    Ok(())
}
