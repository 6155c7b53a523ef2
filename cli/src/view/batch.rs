//! The tables and documents of batches and of their jobs, which are called *children*.

use super::Item;
use super::text::{age, duration, excerpt, file_names, instant, or_dash, word};
use crate::advice::Adviser;
use crate::output::Render;
use crate::table::Table;
use quorate_work_queue::machine::{BatchState, BatchView, ChildView};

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

impl Render for BatchView {
    fn table(&self, _: &Adviser) -> Table {
        let counts = self.counts;
        let dead = format!(
            "{} ({} skipped; on dead: {})",
            counts.dead,
            self.skipped,
            word(self.on_dead)
        );
        Table::fields()
            .field("batch", self.id)
            .field_if("key", self.key.as_ref())
            .field("queue", &self.queue)
            .field("state", word(self.state))
            .field(
                "completed",
                format!("{} of {}", counts.completed, total(self)),
            )
            .field("ready", counts.ready)
            .field("delayed", counts.delayed)
            .field("blocked", counts.blocked)
            .field("leased", counts.leased)
            .field("dead", dead)
            .field("cancelled", counts.cancelled)
            .field_if("join job", self.join)
            .field("created", instant(self.created))
            .field_if("finished", self.finished.map(instant))
            .field_if("time left", self.eta_ms.map(duration))
    }
}

impl Item for BatchView {
    fn list(batches: &[Self]) -> Table {
        Table::of(batches)
            .column("BATCH", |batch| batch.id)
            .column("QUEUE", |batch| &batch.queue)
            .column("STATE", |batch| word(batch.state))
            .column(">DONE", |batch| batch.counts.completed)
            .column(">OF", total)
            .column(">DEAD", |batch| batch.counts.dead)
            .column(">AGE", |batch| age(batch.created))
            .column("KEY", |batch| or_dash(batch.key.as_ref()))
            .build()
    }
}

impl Item for ChildView {
    fn list(children: &[Self]) -> Table {
        Table::of(children)
            .column("JOB", |child| child.job)
            .column(">INDEX", |child| child.index)
            .column("STATE", |child| word(child.state))
            .column(">TRIES", |child| child.attempts)
            .column("RESULT", |child| {
                excerpt(child.result.as_deref().unwrap_or_default())
            })
            .column("OUTPUTS", |child| file_names(&child.outputs))
            .build()
    }
}
