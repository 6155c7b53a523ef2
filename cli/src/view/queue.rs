//! The tables and documents of queues and of redrives.

use super::Item;
use super::text::{duration, instant, or_off, size, word};
use crate::advice::Adviser;
use crate::output::{Document, Render};
use crate::table::{Columns, Table};
use quorate_core::clock;
use quorate_core::error::Hint;
use quorate_core::text::count;
use quorate_core::types::LogTime;
use quorate_work_queue::machine::QueueView;
use serde::Serialize;

/// Returns the age of the oldest ready job.
fn oldest(queue: &QueueView) -> String {
    match queue.counts.ready {
        0 => "-".to_owned(),
        _ => duration(queue.oldest_age_ms),
    }
}

/// Returns when the next dead job of a queue is deleted, such as "in 2h05m (TIME)".
pub(super) fn dead_removal(queue: &QueueView) -> Option<String> {
    let time = queue.dead_removed_at?;
    let left = duration(time.saturating_ms_since(LogTime(clock::wall_ms())));
    Some(format!("in {left} ({})", instant(time)))
}

/// Whether a queue has dead jobs that have not moved, or dead letters.
fn has_failed_jobs(queue: &QueueView) -> bool {
    queue.held_dead > 0 || (queue.is_dead_letter_queue && queue.counts.ready > 0)
}

/// Returns the remark on the dead jobs of a queue: when they are deleted, and the command that shows their causes.
pub(super) fn dead_remark(queue: &QueueView, adviser: &Adviser) -> Option<String> {
    if queue.held_dead == 0 {
        return None;
    }
    let removal = dead_removal(queue).map(|time| format!("the first is deleted {time}"));
    let hint = Hint::command(
        "",
        ["queue", "causes", queue.name.as_str()],
        "shows why they failed",
    );
    match removal {
        Some(removal) => Some(adviser.remark(&removal, &hint)),
        None => adviser.hint(&hint),
    }
}

/// Returns the note below a list of queues, if any has failed jobs.
pub(crate) fn failed_note(queues: &[QueueView], adviser: &Adviser) -> Option<String> {
    let failed = queues.iter().filter(|queue| has_failed_jobs(queue));
    // The deletion of dead jobs is the most urgent.
    let urgency = |queue: &&QueueView| (queue.dead_removed_at.is_none(), queue.dead_removed_at);
    let queue = failed.min_by_key(urgency)?;
    let name = &queue.name;
    Some(match dead_remark(queue, adviser) {
        Some(remark) => format!(
            "{name} has {}; {remark}.",
            count(queue.held_dead, "dead job")
        ),
        None => format!(
            "{} shows why its dead letters failed.",
            adviser.command(["queue", "causes", name.as_str()])
        ),
    })
}

fn rate(per_second: Option<f64>, burst: Option<u32>) -> Option<String> {
    let burst = burst.map(|burst| format!(", burst {burst}"));
    Some(format!("{}/s{}", per_second?, burst.unwrap_or_default()))
}

impl Render for QueueView {
    fn table(&self, adviser: &Adviser) -> Table {
        let (counts, settings) = (self.counts, &self.settings);
        let mut kept = settings.retention_ms;
        kept.dead = settings.kept_dead_ms();
        let [completed, dead, cancelled] =
            [kept.completed, kept.dead, kept.cancelled].map(duration);
        let retention = match kept == kept.completed.into() {
            true => completed,
            false => format!("completed {completed}, dead {dead}, cancelled {cancelled}"),
        };
        let payloads = match settings.byte_quota() {
            Some(max) => format!("{} of {}", size(self.bytes), size(max)),
            None => format!("{}, limited by the disks", size(self.bytes)),
        };
        let backoff = format!(
            "{} to {}",
            duration(settings.backoff.initial_ms),
            duration(settings.backoff.max_ms)
        );
        let quarantine = settings.quarantine.map(|rule| {
            let failures = count(rule.failures, "failure");
            format!("for {} after {failures}", duration(rule.duration_ms))
        });
        let speculation = settings
            .speculation
            .map(|rule| format!("quantile {}, budget {}", rule.quantile, rule.budget));
        let temporary = self
            .temporary_ms
            .map(|ms| format!("removed after {} without use", duration(ms)));
        let per_key = &settings.rate.per_key;
        Table::fields()
            .field("queue", &self.name)
            .field_if("temporary", temporary)
            .field("paused", self.paused)
            .field_if("moved to", self.moved_to.as_ref())
            .field_if("draining", self.draining.then_some(true))
            .field_each(
                "waiting",
                self.waiting
                    .iter()
                    .map(|reason| adviser.foreign(&reason.detail)),
            )
            .field("ready", counts.ready)
            .field("delayed", counts.delayed)
            .field("blocked", counts.blocked)
            .field("leased", counts.leased)
            .field("completed", counts.completed)
            .field("dead", counts.dead)
            .field("cancelled", counts.cancelled)
            .field_if("dead jobs", dead_remark(self, adviser))
            .field("payloads", payloads)
            .field("oldest ready", oldest(self))
            .field("lease", duration(settings.lease_ms))
            .field("stall", or_off(settings.stall_ms, duration))
            .field("timeout", or_off(settings.timeout_ms, duration))
            .field("attempts", settings.max_attempts)
            .field("backoff", backoff)
            .field("job limit", settings.max_jobs)
            .field("retention", retention)
            .field("order", word(settings.order))
            .field("ageing", or_off(settings.ageing_ms, duration))
            .field_if("dead letters", settings.dead_letter.as_ref())
            .field("fairness", word(settings.fairness))
            .field_if("concurrency", settings.concurrency.max)
            .field_if("concurrency per key", settings.concurrency.per_key)
            .field_if("rate", rate(settings.rate.per_second, settings.rate.burst))
            .field_if("rate per key", rate(per_key.per_second, per_key.burst))
            .field_if("jobs per key", settings.max_jobs_per_key)
            .field_if("payloads per key", settings.max_bytes_per_key.map(size))
            .field_if("quarantine", quarantine)
            .field_if("speculation", speculation)
    }
}

impl Item for QueueView {
    fn list(queues: &[Self]) -> Table {
        columns(Table::of(queues), |queue| queue).build()
    }
}

/// Adds the columns of a list of queues.
pub(super) fn columns<T>(table: Columns<'_, T>, queue: fn(&T) -> &QueueView) -> Columns<'_, T> {
    table
        .column("QUEUE", |it| &queue(it).name)
        .column(">READY", |it| queue(it).counts.ready)
        .column(">LEASED", |it| queue(it).counts.leased)
        .column(">DEAD", |it| queue(it).counts.dead)
        .column(">DELAYED", |it| queue(it).counts.delayed)
        .column(">BLOCKED", |it| queue(it).counts.blocked)
        .column(">COMPLETED", |it| queue(it).counts.completed)
        .column(">OLDEST", |it| oldest(queue(it)))
        .column("STATE", |it| match queue(it) {
            queue if queue.moved_to.is_some() => "moved",
            queue if queue.paused => "paused",
            queue if queue.draining => "draining",
            queue if queue.temporary_ms.is_some() => "temporary",
            _ => "running",
        })
}

/// The outcome of cancelling or redriving the jobs that match a filter.
#[derive(Serialize)]
pub(crate) struct AffectedJobs {
    count: u64,
    /// The effect on these jobs, such as "would be cancelled".
    #[serde(skip)]
    action: String,
}

impl AffectedJobs {
    pub(crate) fn new(count: u64, action: String) -> Self {
        Self { count, action }
    }
}

impl Document for AffectedJobs {}

impl Render for AffectedJobs {
    fn table(&self, _: &Adviser) -> Table {
        Table::fields().below(&format!("{} {}", count(self.count, "job"), self.action))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_narrow_list_shows_dead_jobs() {
        let mut table = QueueView::list(&[]);
        table.row([&"thumbnails-of-all-photos"]);
        assert!(table.to_text(false, Some(50)).contains("DEAD"));
    }
}
