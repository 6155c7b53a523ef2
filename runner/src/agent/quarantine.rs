//! Logs when the queue quarantines this agent. Otherwise, a quarantine would look like an empty queue.

use quorate_work_queue::Queue;
use quorate_work_queue::machine::WorkerState;
use std::convert::Infallible;
use std::time::Duration;

/// The time between two queries. Each costs the cluster about as much as a heartbeat.
const INTERVAL: Duration = Duration::from_secs(5);

/// Logs each change of the state of a worker in a queue.
pub(super) async fn log_changes(client: &Queue, queue: &str, worker: &str) -> Infallible {
    let mut logged = (WorkerState::Active, String::new());
    loop {
        // Errors are ignored. The engine logs connection failures, and a new worker is unknown until it has opened its session.
        let records = client.worker(worker).await.map(|view| view.queues);
        let mut records = records.into_iter().flatten();
        if let Some(record) = records.find(|record| record.queue.as_str() == queue)
            && (record.state, &record.reason) != (logged.0, &logged.1)
        {
            match record.state {
                WorkerState::Quarantined => tracing::warn!(
                    queue,
                    worker,
                    reason = record.reason,
                    "this worker is quarantined and receives no jobs; `quorate workers release` ends the quarantine"
                ),
                WorkerState::Probation => tracing::info!(
                    queue,
                    worker,
                    "this worker is on probation and receives one job at a time"
                ),
                _ => tracing::info!(queue, worker, "this worker is active again"),
            }
            logged = (record.state, record.reason);
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
