//! The tables and documents of schedules.

use super::Item;
use super::text::{duration, excerpt, or_dash, or_off, word};
use crate::advice::Adviser;
use crate::output::Render;
use crate::table::Table;
use quorate_work_queue::queues::LogTime;
use quorate_work_queue::schedules::ScheduleView;

fn tick(at: LogTime) -> String {
    humantime::format_rfc3339_seconds(at.to_system_time()).to_string()
}

impl Render for ScheduleView {
    fn table(&self, adviser: &Adviser) -> Table {
        let schedule = &self.schedule;
        let timeout_ms = schedule.job.rules().timeout_ms;
        let last = self.last.iter().map(|last| match last.job {
            Some(job) => format!("{} {job}", tick(last.at)),
            None => format!("{} skipped", tick(last.at)),
        });
        Table::fields()
            .field("schedule", &self.name)
            .field("cron", &schedule.cron)
            .field("time zone", &schedule.timezone)
            .field("queue", &schedule.queue)
            .field("payload", excerpt(&schedule.job.payload))
            .field_if("timeout", timeout_ms.map(|ms| or_off(ms, duration)))
            .field("missed", word(schedule.missed))
            .field("overlap", word(schedule.overlap))
            .field_each(
                "waiting",
                self.waiting
                    .iter()
                    .map(|reason| adviser.foreign(&reason.detail)),
            )
            .field_each("last", last)
            .field_each("next", self.next.iter().copied().map(tick))
    }
}

impl Item for ScheduleView {
    fn list(schedules: &[Self]) -> Table {
        Table::of(schedules)
            .column("SCHEDULE", |view| &view.name)
            .column("QUEUE", |view| &view.schedule.queue)
            .column("CRON", |view| &view.schedule.cron)
            .column("NEXT", |view| match view.waiting.first() {
                Some(waiting) => waiting.rule.to_string(),
                None => or_dash(view.next.first().copied().map(tick)),
            })
            .column("ZONE", |view| &view.schedule.timezone)
            .column("LAST", |view| {
                or_dash(view.last.last().map(|last| tick(last.at)))
            })
            .build()
    }
}
