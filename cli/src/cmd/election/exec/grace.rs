//! The times between SIGTERM and SIGKILL.

use crate::errors::{Failure, Outcome};
use std::time::Duration;

/// The supervisor kills the command this long before the lease ends.
pub(super) const SLACK: Duration = Duration::from_millis(100);
/// This process does so earlier, so that the supervisor has to act only if this process is paused.
pub(super) const KILL_MARGIN: Duration = SLACK.saturating_mul(2);

/// The default of `--kill-grace`, if the lease is long enough for it.
const KILL_GRACE: Duration = Duration::from_secs(2);
/// The default of `--stop-grace`. Kubernetes kills a pod after 30 s.
const STOP_GRACE: Duration = Duration::from_secs(25);

/// A time between SIGTERM and SIGKILL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Limit {
    pub(super) time: Duration,
    /// The option that changes it.
    pub(super) option: &'static str,
}

/// The limits for each reason to stop the command.
#[derive(Clone, Copy, Debug)]
pub(super) struct Grace {
    loss: Duration,
    /// The limit that the user has given for stops during which the lease is renewed.
    planned: Option<Limit>,
}

impl Grace {
    /// Fails if `kill_grace` does not fit into the lease.
    pub(super) fn new(
        ttl: Duration,
        kill_grace: Option<Duration>,
        stop_grace: Option<Duration>,
    ) -> Outcome<Self> {
        let loss = match kill_grace {
            Some(given) => check(given, ttl).map(|()| given)?,
            None if check(KILL_GRACE, ttl).is_ok() => KILL_GRACE,
            None => ttl / 5,
        };
        let limit = |time: Option<Duration>, option| time.map(|time| Limit { time, option });
        let planned = limit(stop_grace, "--stop-grace");
        let planned = planned.or(limit(kill_grace, "--stop-grace or --kill-grace"));
        Ok(Self { loss, planned })
    }

    /// Returns the rest of the lease at which the command is asked to stop.
    pub(super) fn margin(self) -> Duration {
        self.loss + KILL_MARGIN
    }

    /// Returns the limit if the lease is not renewed.
    pub(super) fn of_loss(self) -> Limit {
        Limit {
            time: self.loss,
            option: "--kill-grace, which must be less than a third of --ttl,",
        }
    }

    /// Returns the limit if this process is stopped.
    pub(super) fn of_stop(self) -> Limit {
        self.planned.unwrap_or(Limit {
            time: STOP_GRACE,
            option: "--stop-grace",
        })
    }

    /// Returns the limit of a transfer that has this time left.
    pub(super) fn of_transfer(self, drain: Duration) -> Limit {
        let planned = self.planned.filter(|planned| planned.time <= drain);
        planned.unwrap_or(Limit {
            time: drain,
            option: "the --drain of `quorate election transfer`",
        })
    }
}

fn check(kill_grace: Duration, ttl: Duration) -> Outcome {
    if kill_grace * 3 >= ttl {
        return Err(Failure::usage(
            "--kill-grace must be less than a third of --ttl, so that the command ends before the lease; \
             --stop-grace gives it more time in a planned stop",
        ));
    }
    // A renewal is due when two thirds of the lease remain, and its response needs time to arrive before the margin begins.
    if (kill_grace + KILL_MARGIN) * 5 > ttl * 3 {
        return Err(Failure::usage(
            "--kill-grace plus 200ms must be at most 60% of --ttl, or the command would be stopped before each renewal",
        ));
    }
    Ok(())
}

/// Returns a time for a message, in whole seconds if it is long.
pub(super) fn text(time: Duration) -> String {
    let unit_ms = if time.as_secs() < 3 { 10 } else { 1_000 };
    let ms = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let rounded = Duration::from_millis(ms.saturating_add(unit_ms / 2) / unit_ms * unit_ms);
    humantime::format_duration(rounded).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn the_default_fits_each_lease() {
        for ttl_ms in (500..20_000).step_by(50).chain([3_600_000]) {
            let grace = Grace::new(ms(ttl_ms), None, None).unwrap();
            assert!(check(grace.loss, ms(ttl_ms)).is_ok(), "{ttl_ms}");
        }
    }

    #[test]
    fn each_reason_to_stop_has_its_limit() {
        // The lease, --kill-grace and --stop-grace; the limits of a loss, a stop, and a transfer with 30 s.
        for (ttl, kill, stop, expected) in [
            (10_000, None, None, [2_000, 25_000, 30_000]),
            (5_000, None, None, [1_000, 25_000, 30_000]),
            (10_000, Some(3_000), None, [3_000, 3_000, 3_000]),
            (10_000, None, Some(60_000), [2_000, 60_000, 30_000]),
            (10_000, Some(500), Some(8_000), [500, 8_000, 8_000]),
        ] {
            let grace = Grace::new(ms(ttl), kill.map(ms), stop.map(ms)).unwrap();
            let transfer = grace.of_transfer(ms(30_000));
            let limits = [grace.of_loss(), grace.of_stop(), transfer];
            assert_eq!(limits.map(|limit| limit.time), expected.map(ms));
        }
    }
}
