//! The tables and documents of workers.

use super::text::{age, instant, word};
use super::{Item, rest};
use crate::output::{Document, Render};
use crate::table::Table;
use quorate_work_queue::api::rest as api;
use quorate_work_queue::{Resources, WorkerQueue, WorkerState, WorkerView};
use serde::Serialize;

/// Returns the text of resources, if there are any.
pub(super) fn resources(resources: &Resources) -> Option<String> {
    (!resources.is_empty()).then(|| resources.to_string())
}

impl Document for WorkerView {
    fn document(&self) -> impl Serialize {
        rest::<api::Worker, _>(self)
    }
}

impl Render for WorkerView {
    fn table(&self) -> Table {
        let mut table = Table::fields();
        table
            .field("worker", &self.name)
            .field("sessions", &self.sessions)
            .field("started", &instant(self.started))
            .field("last seen", &instant(self.seen))
            .field_if("provides", resources(&self.provides))
            .field_if("in use", resources(&self.used));
        for job in &self.jobs {
            table.field(
                "job",
                &format!("{} in {}, for {}", job.job, job.queue, age(job.started)),
            );
        }
        let mut queues = Table::new(&[
            "QUEUE",
            "STATE",
            ">RUNNING",
            ">COMPLETED",
            ">FAILED",
            ">LOST",
        ]);
        for one in &self.queues {
            if one.state != WorkerState::Active {
                let until = one.until.map(|until| format!(" until {}", instant(until)));
                table.field(
                    &word(one.state),
                    &format!(
                        "in {}{}: {}",
                        one.queue,
                        until.unwrap_or_default(),
                        one.reason
                    ),
                );
            }
            queues.row([
                &one.queue,
                &word(one.state),
                &one.running,
                &one.completed,
                &one.failed,
                &one.lost,
            ]);
        }
        table.then(&queues);
        table
    }
}

impl Item for WorkerView {
    const HEADS: &'static [&'static str] = &[
        "WORKER",
        "STATE",
        ">RUNNING",
        ">COMPLETED",
        ">FAILED",
        ">SEEN",
        "QUEUES",
        "PROVIDES",
    ];

    fn row(&self, table: &mut Table) {
        let sum = |count: fn(&WorkerQueue) -> u64| self.queues.iter().map(count).sum::<u64>();
        let mut states = self.queues.iter().map(|one| one.state);
        let state = match states.find(|state| *state != WorkerState::Active) {
            None if self.sessions == 0 => "stopped".to_owned(),
            state => word(state.unwrap_or_default()),
        };
        let queues = Vec::from_iter(self.queues.iter().map(|one| one.queue.as_str()));
        table.row([
            &self.name,
            &state,
            &sum(|one| one.running.into()),
            &sum(|one| one.completed),
            &sum(|one| one.failed + one.lost),
            &age(self.seen),
            &queues.join(","),
            &resources(&self.provides).unwrap_or_else(|| "-".to_owned()),
        ]);
    }
}
