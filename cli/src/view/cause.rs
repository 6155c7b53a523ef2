//! The causes of the failed jobs of a queue, each with the commands that act on its jobs.

use super::queue::dead_removal;
use super::text::{age, instant};
use crate::advice::Adviser;
use crate::output::{Document, Render};
use crate::table::Table;
use quorate_core::text::count;
use quorate_work_queue::api::rest as api;
use quorate_work_queue::jobs::{Cause, Causes};
use quorate_work_queue::queues::QueueView;
use serde::Serialize;

/// The causes with the most jobs.
#[derive(Serialize)]
pub(crate) struct CauseReport {
    queue: QueueView,
    causes: Causes,
    /// The number of causes that the server has listed, but `--limit` leaves out.
    hidden: usize,
}

impl CauseReport {
    /// Keeps the first `limit` causes, and counts the jobs of the others.
    pub(crate) fn new(queue: QueueView, mut causes: Causes, limit: usize) -> Self {
        let hidden = causes.items.split_off(limit.min(causes.items.len()));
        causes.other_jobs += hidden.iter().map(Cause::jobs).sum::<u64>();
        Self {
            queue,
            causes,
            hidden: hidden.len(),
        }
    }

    fn cause(&self, cause: &Cause, adviser: &Adviser) -> Table {
        let kinds = [
            (cause.dead, "dead job"),
            (cause.retrying, "retrying job"),
            (cause.dead_letters, "dead letter"),
        ];
        let kinds = kinds.into_iter().filter(|(jobs, _)| *jobs > 0);
        let jobs: Vec<String> = kinds.map(|(jobs, kind)| count(jobs, kind)).collect();
        let time = |time| format!("{} ({} ago)", instant(time), age(time));
        let mut jobs_of_cause = vec![self.queue.name.as_str(), "--cause", &cause.id];
        if let Some(origin) = &cause.origin {
            jobs_of_cause.extend(["--origin", origin.as_str()]);
        }
        let command =
            |words: [&str; 2]| adviser.command_line([&words[..], &jobs_of_cause].concat());
        let mut example = cause.example.to_string();
        if cause.example_error != cause.text {
            example += &format!("  {}", cause.example_error);
        }
        Table::fields()
            .field("error", &cause.text)
            .field("jobs", jobs.join(", "))
            .field_if("origin", cause.origin.as_ref())
            .field("first", time(cause.first))
            .field("last", time(cause.last))
            .field("example", example)
            .field("list", command(["jobs", "list"]))
            .field("retry", command(["queue", "retry"]))
            .field("cancel", command(["queue", "cancel"]))
    }

    /// Returns the lines below the causes.
    fn remarks(&self, adviser: &Adviser) -> Vec<String> {
        let mut lines = Vec::new();
        if self.causes.other_jobs > 0 {
            let jobs = count(self.causes.other_jobs, "job");
            let remedy = match self.hidden {
                0 => "They appear when the listed ones are retried or cancelled".to_owned(),
                hidden => format!("--limit {} lists more", self.causes.items.len() + hidden),
            };
            lines.push(format!("Not listed: {jobs} with other causes. {remedy}."));
        }
        if !self.causes.items.is_empty() {
            lines.push("With --dry-run, retry and cancel only count the jobs.".to_owned());
        }
        if let Some(removal) = dead_removal(&self.queue) {
            lines.push(format!("The first dead job is deleted {removal}."));
        }
        if let Some(letters) = &self.queue.settings.dead_letter {
            let causes = adviser.command(["queue", "causes", letters.as_str()]);
            lines.push(format!(
                "Dead jobs move to {letters}; {causes} shows their causes."
            ));
        }
        lines
    }
}

impl Document for CauseReport {
    fn document(&self) -> impl Serialize {
        let items = self.causes.items.iter().cloned().map(api::Cause::from);
        let items: Vec<_> = items.collect();
        serde_json::json!({"items": items, "other_jobs": self.causes.other_jobs})
    }
}

impl Render for CauseReport {
    fn table(&self, adviser: &Adviser) -> Table {
        let causes = &self.causes.items;
        let jobs = causes.iter().map(Cause::jobs).sum::<u64>() + self.causes.other_jobs;
        let heading = format!("{} has {}.", self.queue.name, count(jobs, "failed job"));
        let mut table = Table::fields().below(&heading);
        for cause in causes {
            table = table.then(self.cause(cause, adviser));
        }
        let remarks = self.remarks(adviser);
        if remarks.is_empty() {
            return table;
        }
        table.below(&format!("\n{}", remarks.join("\n")))
    }
}
