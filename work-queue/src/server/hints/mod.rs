//! The rules that detect anomalies in queues, jobs and workers.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod backlog;
mod dead;
mod outliers;
#[cfg(test)]
mod tests;

use crate::api::{DEAD_JOBS, DEAD_LETTERS};
use crate::machine::{Flow, QueueView, WorkerView};
use backlog::Unserved;
use quorate_core::runtime::monitor::{Hint, History, Sample, SeriesKey};
use quorate_core::types::Name;
use std::collections::BTreeMap;

pub(super) const KINDS: &[&str] = &[
    "stuck_queue",
    "growing_queue",
    "moved_queue",
    "refused_leases",
    DEAD_JOBS,
    DEAD_LETTERS,
    "slow_job",
    "failing_worker",
    "slow_worker",
];

/// The ordinary queues, the active workers, and the events that this replica has applied.
#[derive(Default)]
pub(super) struct Observed {
    pub(super) queues: Vec<QueueView>,
    pub(super) workers: Vec<WorkerView>,
    pub(super) flows: BTreeMap<Name, Flow>,
    /// The further bytes of payloads that the disks accept, if they limit them.
    pub(super) room_bytes: Option<u64>,
}

/// Records the queues and workers, and returns the hints about them. `unserved` is kept from one sample to the next.
pub(super) fn examine(
    observed: &Observed,
    history: &mut History,
    unserved: &mut BTreeMap<Name, Unserved>,
) -> Vec<Hint> {
    let previous = std::mem::take(unserved);
    let (mut workers, mut oldest) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::new());
    for worker in &observed.workers {
        // Workers that have stopped must not use up the limit on series.
        for record in worker
            .queues
            .iter()
            .filter(|it| worker.sessions > 0 || it.running > 0)
        {
            let sample = [
                ("completed", Sample::Total(record.completed)),
                ("failed", Sample::Total(record.failed + record.lost)),
                ("busy_ms", Sample::Busy(record.running.into())),
            ];
            let key = SeriesKey::new("worker", record.queue.as_str(), &worker.name);
            workers
                .entry(&record.queue)
                .or_default()
                .extend(history.record(key, &sample));
        }
        for job in &worker.jobs {
            let known = oldest.entry(&job.queue).or_insert((job, &*worker.name));
            if job.started < known.0.started {
                *known = (job, &*worker.name);
            }
        }
    }
    let (now, mut hints) = (history.now(), Vec::new());
    for queue in &observed.queues {
        let (name, counts) = (&queue.name, queue.counts);
        let Some(flow) = observed.flows.get(name) else {
            continue;
        };
        let sample = [
            ("ready", Sample::Level(counts.ready)),
            ("delayed", Sample::Level(counts.delayed)),
            ("blocked", Sample::Level(counts.blocked)),
            ("leased", Sample::Level(counts.leased)),
            ("dead", Sample::Level(counts.dead)),
            ("enqueued", Sample::Total(flow.enqueued)),
            ("completed", Sample::Total(flow.completed)),
            ("failed", Sample::Total(flow.failed)),
            ("run_ms", Sample::Total(flow.run_ms)),
        ];
        // The history has room for fewer queues than a cluster. Only some rules need it.
        let series = history.record(SeriesKey::new("queue", name.as_str(), ""), &sample);
        // Workers would not help in these cases, so the rules that ask for them do not apply.
        let held = backlog::moved(queue)
            .or_else(|| dead::letters(queue))
            .or_else(|| backlog::refused(queue));
        let period = Unserved::of(queue, flow, previous.get(name)).filter(|_| held.is_none());
        let stuck = period
            .as_ref()
            .and_then(|period| backlog::stuck(period, now));
        unserved.extend(period.map(|period| (name.clone(), period)));
        let growing = series.as_ref().filter(|_| held.is_none());
        let growing =
            growing.and_then(|series| backlog::growing(queue, series, observed.room_bytes));
        let of_queue = [held, stuck, growing, dead::jobs(queue, now)];
        let of_queue = of_queue.into_iter().flatten().map(|hint| Hint {
            subject: format!("queue {name}"),
            page: format!("/ui/queues/{name}"),
            ..hint
        });
        let of_job = oldest
            .get(name)
            .and_then(|(job, worker)| outliers::slow_job(job, worker, series.as_ref()?, now));
        let of_workers = outliers::unusual_workers(workers.get(name).map_or(&[], Vec::as_slice));
        let all = of_queue.chain(of_job).chain(of_workers);
        hints.extend(all.map(|hint| Hint {
            name: name.to_string(),
            ..hint
        }));
    }
    hints
}
