//! The tables and documents of queues and of redrives.

use super::text::{duration, size, word};
use super::{Item, rest};
use crate::output::{Document, Render};
use crate::table::Table;
use quorate_core::text::count;
use quorate_work_queue::api::rest as api;
use quorate_work_queue::machine::{QueueView, Redrive};
use serde::Serialize;

/// Returns the age of the oldest ready job.
fn oldest(queue: &QueueView) -> String {
    match queue.counts.ready {
        0 => "-".to_owned(),
        _ => duration(queue.oldest_age_ms),
    }
}

fn rate(per_second: Option<f64>, burst: Option<u32>) -> Option<String> {
    let burst = burst.map(|burst| format!(", burst {burst}"));
    Some(format!("{}/s{}", per_second?, burst.unwrap_or_default()))
}

impl Document for QueueView {
    fn document(&self) -> impl Serialize {
        rest::<api::Queue, _>(self)
    }
}

impl Render for QueueView {
    fn table(&self) -> Table {
        let (counts, settings) = (self.counts, &self.settings);
        let or_off = |ms| match ms {
            0 => "off".to_owned(),
            ms => duration(ms),
        };
        let kept = settings.retention_ms;
        let [completed, dead, cancelled] =
            [kept.completed, kept.dead, kept.cancelled].map(duration);
        let retention = match kept == kept.completed.into() {
            true => completed,
            false => format!("completed {completed}, dead {dead}, cancelled {cancelled}"),
        };
        let payloads = format!("{} of {}", size(self.bytes), size(settings.max_bytes));
        let backoff = format!(
            "{} to {}",
            duration(settings.backoff.initial_ms),
            duration(settings.backoff.max_ms)
        );
        let mut table = Table::fields();
        table
            .field("queue", &self.name)
            .field("paused", &self.paused)
            .field_if("draining", self.draining.then_some(true));
        for waiting in &self.waiting {
            table.field("waiting", &waiting.detail);
        }
        table
            .field("ready", &counts.ready)
            .field("delayed", &counts.delayed)
            .field("blocked", &counts.blocked)
            .field("leased", &counts.leased)
            .field("completed", &counts.completed)
            .field("dead", &counts.dead)
            .field("cancelled", &counts.cancelled)
            .field("payloads", &payloads)
            .field("oldest ready", &oldest(self))
            .field("lease", &duration(settings.lease_ms))
            .field("stall", &or_off(settings.stall_ms))
            .field("attempts", &settings.max_attempts)
            .field("backoff", &backoff)
            .field("job limit", &settings.max_jobs)
            .field("retention", &retention)
            .field("order", &word(settings.order))
            .field("ageing", &or_off(settings.ageing_ms))
            .field_if("dead letters", settings.dead_letter.as_ref())
            .field("fairness", &word(settings.fairness))
            .field_if("concurrency", settings.concurrency.max)
            .field_if("concurrency per key", settings.concurrency.per_key)
            .field_if("rate", rate(settings.rate.per_second, settings.rate.burst))
            .field_if(
                "rate per key",
                rate(
                    settings.rate.per_key.per_second,
                    settings.rate.per_key.burst,
                ),
            )
            .field_if("jobs per key", settings.max_jobs_per_key)
            .field_if("payloads per key", settings.max_bytes_per_key.map(size));
        if let Some(rule) = settings.quarantine {
            let text = format!(
                "for {} after {}",
                duration(rule.duration_ms),
                count(rule.failures, "failure")
            );
            table.field("quarantine", &text);
        }
        if let Some(rule) = settings.speculation {
            table.field(
                "speculation",
                &format!("quantile {}, budget {}", rule.quantile, rule.budget),
            );
        }
        table
    }
}

impl Item for QueueView {
    const HEADS: &'static [&'static str] = &[
        "QUEUE",
        ">READY",
        ">LEASED",
        ">DEAD",
        ">DELAYED",
        ">BLOCKED",
        ">COMPLETED",
        ">OLDEST",
        "STATE",
    ];

    fn row(&self, table: &mut Table) {
        let counts = self.counts;
        table.row([
            &self.name,
            &counts.ready,
            &counts.leased,
            &counts.dead,
            &counts.delayed,
            &counts.blocked,
            &counts.completed,
            &oldest(self),
            &match (self.paused, self.draining) {
                (true, _) => "paused",
                (false, true) => "draining",
                (false, false) => "running",
            },
        ]);
    }
}

/// The outcome of cancelling the jobs that match a filter.
pub(crate) struct Cancelled {
    pub(crate) count: u64,
    pub(crate) dry_run: bool,
}

impl Document for Cancelled {
    fn document(&self) -> impl Serialize {
        serde_json::json!({ "count": self.count })
    }
}

impl Render for Cancelled {
    fn table(&self) -> Table {
        let action = match self.dry_run {
            true => "would be cancelled",
            false => "cancelled",
        };
        let mut table = Table::fields();
        table.row([&format!("{} {action}", count(self.count, "job"))]);
        table
    }
}

/// The outcome of a redrive.
pub(crate) struct Redriven {
    pub(crate) count: u64,
    pub(crate) redrive: Redrive,
}

impl Document for Redriven {
    fn document(&self) -> impl Serialize {
        serde_json::json!({ "count": self.count })
    }
}

impl Render for Redriven {
    fn table(&self) -> Table {
        let action = match (&self.redrive.to, self.redrive.dry_run) {
            (Some(to), true) => format!("would move to {to}"),
            (Some(to), false) => format!("moved to {to}"),
            (None, true) => "would run again".to_owned(),
            (None, false) => "will run again".to_owned(),
        };
        let mut table = Table::fields();
        table.row([&format!("{} {action}", count(self.count, "job"))]);
        table
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_narrow_list_shows_dead_jobs() {
        let mut table = Table::new(QueueView::HEADS);
        table.row([&"thumbnails-of-all-photos"]);
        assert!(table.to_text(false, Some(50)).contains("DEAD"));
    }
}
