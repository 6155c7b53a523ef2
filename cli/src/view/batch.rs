//! The tables and documents of batches and of their jobs, which are called *children*.

use super::text::{age, duration, excerpt, file_name, instant, word};
use super::{Item, rest};
use crate::output::{Document, Render};
use crate::table::Table;
use quorate_work_queue::api::rest as api;
use quorate_work_queue::machine::{BatchState, BatchView, ChildView};
use serde::Serialize;

/// Returns the number of jobs in a batch.
pub(crate) fn total(batch: &BatchView) -> u64 {
    let counts = batch.counts;
    let all = counts.unfinished() + counts.completed + counts.dead + counts.cancelled;
    batch.expected.map_or(all, u64::from)
}

/// Returns the state of a batch for its progress bar, which already shows how many jobs are final.
pub(crate) fn bar_line(batch: &BatchView) -> String {
    let is_running = batch.state == BatchState::Running;
    let mut parts: Vec<String> = Vec::new();
    parts.extend((!is_running).then(|| word(batch.state)));
    for (count, word) in [
        (batch.counts.leased, "running"),
        (batch.counts.dead, "dead"),
        (batch.counts.cancelled, "cancelled"),
    ] {
        parts.extend((count > 0).then(|| format!("{count} {word}")));
    }
    let eta = batch.eta_ms.filter(|_| is_running);
    parts.extend(eta.map(|eta| format!("{} left", duration(eta))));
    parts.join(", ")
}

impl Document for BatchView {
    fn document(&self) -> impl Serialize {
        rest::<api::Batch, _>(self)
    }
}

impl Render for BatchView {
    fn table(&self) -> Table {
        let counts = self.counts;
        let dead = format!(
            "{} ({} skipped; on dead: {})",
            counts.dead,
            self.skipped,
            word(self.on_dead)
        );
        let mut table = Table::fields();
        table
            .field("batch", &self.id)
            .field_if("key", self.key.as_ref())
            .field("queue", &self.queue)
            .field("state", &word(self.state))
            .field(
                "completed",
                &format!("{} of {}", counts.completed, total(self)),
            )
            .field("ready", &counts.ready)
            .field("delayed", &counts.delayed)
            .field("blocked", &counts.blocked)
            .field("leased", &counts.leased)
            .field("dead", &dead)
            .field("cancelled", &counts.cancelled)
            .field_if("join job", self.join)
            .field("created", &instant(self.created))
            .field_if("finished", self.finished.map(instant))
            .field_if("time left", self.eta_ms.map(duration));
        table
    }
}

impl Item for BatchView {
    const HEADS: &'static [&'static str] = &[
        "BATCH", "QUEUE", "STATE", ">DONE", ">OF", ">DEAD", ">AGE", "KEY",
    ];

    fn row(&self, table: &mut Table) {
        table.row([
            &self.id,
            &self.queue,
            &word(self.state),
            &self.counts.completed,
            &total(self),
            &self.counts.dead,
            &age(self.created),
            &self.key.as_deref().unwrap_or("-"),
        ]);
    }
}

impl Document for ChildView {
    fn document(&self) -> impl Serialize {
        rest::<api::BatchResult, _>(self)
    }
}

impl Item for ChildView {
    const HEADS: &'static [&'static str] =
        &["JOB", ">INDEX", "STATE", ">TRIES", "RESULT", "OUTPUTS"];

    fn row(&self, table: &mut Table) {
        let outputs: Vec<&str> = self.outputs.iter().map(file_name).collect();
        table.row([
            &self.job,
            &self.index,
            &word(self.state),
            &self.attempts,
            &self.result.as_deref().map(excerpt).unwrap_or_default(),
            &outputs.join(" "),
        ]);
    }
}
