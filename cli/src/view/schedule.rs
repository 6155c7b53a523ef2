//! The tables and documents of schedules.

use super::text::{excerpt, word};
use super::{Item, rest};
use crate::output::{Document, Render};
use crate::table::Table;
use quorate_work_queue::api::rest as api;
use quorate_work_queue::{LogTime, ScheduleView};
use serde::Serialize;

fn tick(at: LogTime) -> String {
    humantime::format_rfc3339_seconds(at.to_system_time()).to_string()
}

impl Document for ScheduleView {
    fn document(&self) -> impl Serialize {
        rest::<api::Schedule, _>(self)
    }
}

impl Render for ScheduleView {
    fn table(&self) -> Table {
        let schedule = &self.schedule;
        let mut table = Table::fields();
        table
            .field("schedule", &self.name)
            .field("cron", &schedule.cron)
            .field("time zone", &schedule.timezone)
            .field("queue", &schedule.queue)
            .field("payload", &excerpt(&schedule.job.payload))
            .field("missed", &word(schedule.missed))
            .field("overlap", &word(schedule.overlap));
        for waiting in &self.waiting {
            table.field("waiting", &waiting.detail);
        }
        for last in &self.last {
            let job = last
                .job
                .map_or_else(|| "skipped".to_owned(), |job| job.to_string());
            table.field("last", &format!("{} {job}", tick(last.at)));
        }
        for next in &self.next {
            table.field("next", &tick(*next));
        }
        table
    }
}

impl Item for ScheduleView {
    const HEADS: &'static [&'static str] = &["SCHEDULE", "QUEUE", "CRON", "NEXT", "ZONE", "LAST"];

    fn row(&self, table: &mut Table) {
        let schedule = &self.schedule;
        let next = match (self.waiting.first(), self.next.first()) {
            (Some(waiting), _) => waiting.rule.to_string(),
            (None, next) => next.map_or_else(|| "-".to_owned(), |next| tick(*next)),
        };
        let last = self
            .last
            .last()
            .map_or_else(|| "-".to_owned(), |last| tick(last.at));
        table.row([
            &self.name,
            &schedule.queue,
            &schedule.cron,
            &next,
            &schedule.timezone,
            &last,
        ]);
    }
}
