//! Computes the ticks of a schedule. The result depends on the time zone data of the build, so replicas must not use it when they
//! apply the log. The leader computes each tick and writes it to the log instead.

use crate::machine::types::Schedule;
use quorate_core::error::Error;
use quorate_core::types::LogTime;

/// A cron expression in a time zone.
#[cfg(feature = "node")]
pub(crate) struct Calendar(croner::Cron, jiff::tz::TimeZone);

#[cfg(feature = "node")]
impl Calendar {
    /// Parses the expression and the time zone of a schedule.
    pub(crate) fn of(schedule: &Schedule) -> Result<Self, Error> {
        use croner::parser::{CronParser, FixedTimeRule, Year};
        // As in Vixie cron, a fixed time such as `30 2,14 * * *` is neither skipped nor repeated when the clocks change.
        let parser = CronParser::builder().fixed_time_rule(FixedTimeRule::NoWildcard);
        let cron = parser.year(Year::Disallowed).build().parse(&schedule.cron).map_err(|error| {
            Error::invalid(format!(
                "cron: the expression is not valid ({}); write minute, hour, day, month and weekday, as in \"*/5 * * * *\"",
                error.to_string().trim_end_matches('.')
            ))
        })?;
        let zone = jiff::tz::TimeZoneDatabase::bundled()
            .get(&schedule.timezone)
            .ok();
        let Some(zone) = zone.filter(|zone| !zone.is_unknown()) else {
            bail!(
                InvalidArgument,
                "timezone: the name is unknown; use UTC or a name of the IANA database, such as Europe/Berlin"
            );
        };
        Ok(Self(cron, zone))
    }

    /// Returns the first tick after this time.
    pub(crate) fn after(&self, time: LogTime) -> Option<LogTime> {
        let tick = self
            .0
            .find_next_occurrence(&self.second(time.0)?, false)
            .ok()?;
        Self::log_time(&tick)
    }

    /// Returns the last tick before this time.
    pub(crate) fn before(&self, time: LogTime) -> Option<LogTime> {
        let tick = self
            .0
            .find_previous_occurrence(&self.second(time.0.checked_sub(1)?)?, true)
            .ok()?;
        Self::log_time(&tick)
    }

    fn log_time(tick: &jiff::ZonedDateTime) -> Option<LogTime> {
        let ms = tick.timestamp().as_millisecond();
        ms.try_into().ok().map(LogTime)
    }

    fn second(&self, ms: u64) -> Option<jiff::ZonedDateTime> {
        let time = jiff::Timestamp::from_second((ms / 1_000).try_into().ok()?).ok()?;
        Some(time.to_zoned_datetime(self.1.clone()))
    }
}

/// A stub for builds without the feature `node`, which run no replica and have no time zone data.
#[cfg(not(feature = "node"))]
pub(crate) enum Calendar {}

#[cfg(not(feature = "node"))]
impl Calendar {
    pub(crate) fn of(_: &Schedule) -> Result<Self, Error> {
        Err(Error::unimplemented(
            "a schedule without the feature `node`",
        ))
    }

    pub(crate) fn after(&self, _: LogTime) -> Option<LogTime> {
        match *self {}
    }

    pub(crate) fn before(&self, _: LogTime) -> Option<LogTime> {
        match *self {}
    }
}
