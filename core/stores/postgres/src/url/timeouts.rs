//! The limits for a silent server. Unlike in libpq, each has a default of seconds.

use super::parameters::Parameters;
use quorate_core::Error;
use std::time::Duration;
use tokio_postgres::Config;

const DEFAULT_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Replaces an unlimited wait. By default, the server ends a login after this time as well.
const LONG_CONNECT_TIMEOUT: Duration = Duration::from_secs(60);
/// The kernel probes a silent connection at this interval.
const DEFAULT_KEEPALIVE_SECONDS: u32 = 5;
/// The kernel closes a connection whose data or probes are not acknowledged for this time.
const DEFAULT_UNACKNOWLEDGED_MS: u32 = 15_000;

// Linux rejects higher values.
const KEEPALIVE_SECONDS_MAX: u32 = 32_767;
const KEEPALIVE_COUNT_MAX: u32 = 127;
const UNACKNOWLEDGED_MS_MAX: u32 = i32::MAX.unsigned_abs();

pub(super) fn read_connect(
    parameters: &mut Parameters,
    host_count: usize,
) -> Result<Duration, Error> {
    Ok(match parameters.number("connect_timeout")? {
        // In libpq, 0 means no limit, and a silent host then hides all others.
        Some(0) if host_count == 1 => LONG_CONNECT_TIMEOUT,
        Some(0) | None => DEFAULT_CONNECT_TIMEOUT,
        Some(seconds) => Duration::from_secs(seconds.into()),
    })
}

pub(super) fn read_tcp(parameters: &mut Parameters, config: &mut Config) -> Result<(), Error> {
    config.keepalives(parameters.number("keepalives")? != Some(0));
    let mut positive = |key: &str, max: u32| -> Result<Option<u32>, Error> {
        Ok(parameters
            .number(key)?
            .filter(|it| *it > 0)
            .map(|it| it.min(max)))
    };
    let idle =
        positive("keepalives_idle", KEEPALIVE_SECONDS_MAX)?.unwrap_or(DEFAULT_KEEPALIVE_SECONDS);
    let interval = positive("keepalives_interval", KEEPALIVE_SECONDS_MAX)?
        .unwrap_or(DEFAULT_KEEPALIVE_SECONDS);
    let mut default_ms = DEFAULT_UNACKNOWLEDGED_MS;
    if let Some(count) = positive("keepalives_count", KEEPALIVE_COUNT_MAX)? {
        config.keepalives_retries(count);
        // On Linux, the timeout overrides the count, so it must leave the time for all probes.
        default_ms = (idle + count * interval)
            .saturating_mul(1000)
            .min(UNACKNOWLEDGED_MS_MAX);
    }
    let timeout_ms = positive("tcp_user_timeout", UNACKNOWLEDGED_MS_MAX)?.unwrap_or(default_ms);
    config
        .keepalives_idle(Duration::from_secs(idle.into()))
        .keepalives_interval(Duration::from_secs(interval.into()))
        .tcp_user_timeout(Duration::from_millis(timeout_ms.into()));
    Ok(())
}
