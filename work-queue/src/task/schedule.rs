//! Schedules of tasks.

use super::Task;
use crate::machine::{Missed, Overlap, Schedule};
use crate::queue::Queue;
use futures::future::BoxFuture;
use quorate_core::error::Error;
use quorate_core::types::Name;

impl Queue {
    /// Pushes `task` at each time that matches `cron`, which has five fields, or six with the seconds first, or is a name such as
    /// `@daily`. Await the returned value to store the schedule.
    ///
    /// Each instance of a service can call this at its start: as with [`Queue::set_schedule`], there is one schedule with this
    /// `name`, and one job for each tick. The schedule exists until [`Queue::delete_schedule`].
    ///
    /// The jobs have the [options of the task](Task::options), except those that concern a single job: its dedupe key, its delay,
    /// its deadline and its dependencies.
    pub fn schedule_task<T: Task>(&self, name: &str, cron: &str, task: &T) -> TaskSchedule {
        TaskSchedule {
            queue: self.clone(),
            name: name.to_owned(),
            schedule: self.schedule_of(cron, task),
        }
    }

    fn schedule_of<T: Task>(&self, cron: &str, task: &T) -> Result<Schedule, Error> {
        let mut job = self.job_of(task)?.build()?;
        job.dedupe_key = None;
        job.not_before = None;
        job.rules = job.rules().for_copies();
        Ok(Schedule::new(cron, Name::new(T::QUEUE)?, job))
    }
}

/// The options of [`Queue::schedule_task`].
#[derive(Clone, Debug)]
#[must_use = "the schedule exists only after .await"]
pub struct TaskSchedule {
    queue: Queue,
    name: String,
    schedule: Result<Schedule, Error>,
}

impl TaskSchedule {
    fn with(mut self, change: impl FnOnce(&mut Schedule)) -> Self {
        if let Ok(schedule) = &mut self.schedule {
            change(schedule);
        }
        self
    }

    /// Sets the time zone, by its name in the IANA database, such as `Europe/Berlin`. Default UTC.
    pub fn timezone(self, timezone: &str) -> Self {
        self.with(|schedule| schedule.timezone = timezone.into())
    }

    /// Sets what a tick does while the previous job is not final. By default, it enqueues another job.
    pub fn overlap(self, overlap: Overlap) -> Self {
        self.with(|schedule| schedule.overlap = overlap)
    }

    /// Sets which ticks run after an outage. By default, only the last one does.
    pub fn missed(self, missed: Missed) -> Self {
        self.with(|schedule| schedule.missed = missed)
    }
}

impl IntoFuture for TaskSchedule {
    type Output = Result<(), Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.queue.set_schedule(&self.name, self.schedule?).await })
    }
}
