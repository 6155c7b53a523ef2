//! The tables and documents of workers.

use super::Item;
use super::text::{age, instant, joined, or_dash, word};
use crate::advice::Adviser;
use crate::output::Render;
use crate::table::Table;
use quorate_work_queue::workers::{Resources, WorkerQueue, WorkerState, WorkerView};

/// Returns the text of resources, if there are any.
pub(super) fn resources(resources: &Resources) -> Option<String> {
    (!resources.is_empty()).then(|| resources.to_string())
}

impl Render for WorkerView {
    fn table(&self, _: &Adviser) -> Table {
        let jobs = self.jobs.iter();
        let jobs =
            jobs.map(|job| format!("{} in {}, for {}", job.job, job.queue, age(job.started)));
        let mut table = Table::fields()
            .field("worker", &self.name)
            .field("sessions", self.sessions)
            .field("started", instant(self.started))
            .field("last seen", instant(self.seen))
            .field_if("provides", resources(&self.provides))
            .field_if("in use", resources(&self.used))
            .field_each("job", jobs);
        for one in &self.queues {
            if one.state != WorkerState::Active {
                let until = one.until.map(|until| format!(" until {}", instant(until)));
                let until = until.unwrap_or_default();
                let text = format!("in {}{until}: {}", one.queue, one.reason);
                table = table.field(&word(one.state), text);
            }
        }
        let queues = Table::of(&self.queues)
            .column("QUEUE", |one| &one.queue)
            .column("STATE", |one| word(one.state))
            .column(">RUNNING", |one| one.running)
            .column(">COMPLETED", |one| one.completed)
            .column(">FAILED", |one| one.failed)
            .column(">LOST", |one| one.lost)
            .build();
        table.then(queues)
    }
}

impl Item for WorkerView {
    fn list(workers: &[Self]) -> Table {
        let sum = |worker: &Self, count: fn(&WorkerQueue) -> u64| {
            worker.queues.iter().map(count).sum::<u64>()
        };
        let state = |worker: &Self| {
            let mut states = worker.queues.iter().map(|one| one.state);
            match states.find(|state| *state != WorkerState::Active) {
                None if worker.sessions == 0 => "stopped".to_owned(),
                state => word(state.unwrap_or_default()),
            }
        };
        let queues = |worker: &Self| joined(worker.queues.iter().map(|one| &one.queue), ",");
        Table::of(workers)
            .column("WORKER", |worker| &worker.name)
            .column("STATE", state)
            .column(">RUNNING", |worker| sum(worker, |one| one.running.into()))
            .column(">COMPLETED", |worker| sum(worker, |one| one.completed))
            .column(">FAILED", |worker| sum(worker, |one| one.failed + one.lost))
            .column(">SEEN", |worker| age(worker.seen))
            .column("QUEUES", queues)
            .column("PROVIDES", |worker| or_dash(resources(&worker.provides)))
            .build()
    }
}
