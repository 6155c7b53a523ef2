//! Schedules.

use super::Queue;
use crate::machine::{Answer, Command, Query, Schedule, ScheduleView};
use quorate_core::error::Error;
use quorate_core::types::Name;

impl Queue {
    /// Creates a schedule or replaces it. A program can call this at each start, because storing the same schedule again neither
    /// drops nor repeats a tick.
    pub async fn put_schedule(&self, name: &str, mut schedule: Schedule) -> Result<(), Error> {
        let name = Name::new(name)?;
        self.store_payload(&mut schedule.job).await?;
        self.done(Command::PutSchedule {
            name,
            schedule: Box::new(schedule),
        })
        .await
    }

    /// Returns a schedule with its next and last ticks.
    pub async fn schedule(&self, name: &str) -> Result<ScheduleView, Error> {
        let name = Name::new(name)?;
        self.query(Query::Schedule { name }).await?.schedule()
    }

    /// Returns all schedules by name.
    pub async fn schedules(&self) -> Result<Vec<ScheduleView>, Error> {
        let query = |after, limit| Query::Schedules { after, limit };
        self.list(usize::MAX, query, Answer::schedules).await
    }

    /// Deletes a schedule. Its jobs are not affected.
    pub async fn delete_schedule(&self, name: &str) -> Result<(), Error> {
        let name = Name::new(name)?;
        self.done(Command::DeleteSchedule { name }).await
    }
}
