//! Schedules. A schedule enqueues a job at each *tick*, which is a time that matches its cron expression.

use super::ids::JobId;
use super::job::NewJob;
use super::view::Waiting;
use quorate_core::types::{LogTime, Name};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The definition of a schedule. `Queue::put_schedule` stores one, and [`Queue::schedule`](crate::Queue::schedule) returns it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Schedule {
    /// Five fields, or six with the seconds first, or a name such as `@daily`.
    pub cron: Arc<str>,
    /// A time zone name from the IANA database, such as `Europe/Berlin`.
    pub timezone: Arc<str>,
    pub queue: Name,
    /// Each tick enqueues this job with the labels `schedule` and `tick`.
    pub job: NewJob,
    pub missed: Missed,
    pub overlap: Overlap,
    /// There are no ticks while the schedule is paused.
    pub paused: bool,
}

impl Schedule {
    /// The keys of the two labels that each tick adds to its job. Their values are the name of the schedule and the time of the
    /// tick in RFC 3339.
    pub const LABELS: [&str; 2] = ["schedule", "tick"];

    /// Returns a schedule in UTC with the default policies.
    pub fn new(cron: &str, queue: Name, job: NewJob) -> Self {
        Self {
            cron: cron.into(),
            timezone: "UTC".into(),
            queue,
            job,
            missed: Missed::default(),
            overlap: Overlap::default(),
            paused: false,
        }
    }
}

/// Which ticks run if they are more than a minute late.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Missed {
    /// Only the last of them.
    #[default]
    One,
    /// None of them.
    Skip,
    /// All of them, in order.
    All,
}

/// The action of a tick while the previous job of its schedule is not final.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Overlap {
    /// Enqueues its job.
    #[default]
    Allow,
    /// Waits until that job is final.
    Hold,
    /// Enqueues no job.
    Skip,
}

/// A past tick of a schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Tick {
    pub at: LogTime,
    /// `None` if the tick was skipped.
    pub job: Option<JobId>,
}

/// A schedule with its ticks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ScheduleView {
    pub name: Name,
    pub schedule: Schedule,
    /// The times of the next ticks. The first one is in the past if a due tick has not been handled yet.
    pub next: Vec<LogTime>,
    /// The last ticks, oldest first.
    pub last: Vec<Tick>,
    /// The reasons why a tick that is due has no job yet.
    pub waiting: Vec<Waiting>,
}
