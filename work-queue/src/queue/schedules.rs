//! Schedules.

use super::Queue;
use crate::machine::{Answer, Command, Query, Schedule, ScheduleView};
use quorate_core::error::{Code, Error};
use quorate_core::types::Name;

impl Queue {
    /// Like [`Queue::put_schedule`], but a paused schedule stays paused. A program can call this at each start without ending the
    /// pause of an operator. It reads the schedule first, so it misses a pause or a resumption that happens during the call.
    pub async fn set_schedule(&self, name: &str, mut schedule: Schedule) -> Result<(), Error> {
        self.wait_for_replica().await?;
        // The upload can take long, so it precedes the query.
        self.store_payload(&mut schedule.job).await?;
        match self.schedule(name).await {
            Err(error) if error.code == Code::NotFound => {}
            stored => schedule.paused |= stored?.schedule.paused,
        }
        self.put_schedule(name, schedule).await
    }

    /// Creates a schedule or replaces it, including [`Schedule::paused`], so this also pauses and resumes it. Storing the same
    /// schedule again neither drops nor repeats a tick.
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
