//! The handle of running workers.

use super::engine::EngineTask;
use super::{Readiness, WorkerReport};
use quorate_core::error::Error;
use std::panic::AssertUnwindSafe;

/// The workers that [`Worker::spawn`](super::Worker::spawn) or [`Workers::spawn`](crate::Workers::spawn) has started. If this
/// handle is dropped, they run until the runtime ends, and then return their jobs to the queue.
#[derive(Debug)]
pub struct WorkerHandle {
    engines: Vec<EngineTask>,
    /// The handle is released as unwind safe, and only ever clones this.
    readiness: AssertUnwindSafe<Readiness>,
}

impl WorkerHandle {
    pub(super) fn new(engines: Vec<EngineTask>, readiness: Readiness) -> Self {
        let readiness = AssertUnwindSafe(readiness);
        Self { engines, readiness }
    }

    /// Returns what a readiness probe checks.
    pub fn readiness(&self) -> Readiness {
        self.readiness.clone()
    }

    /// Shuts the workers down, lets running jobs finish within the drain time, and returns their report. Dropping
    /// the future while it waits has the same effect as dropping [`Worker::run`](super::Worker::run).
    pub async fn stop(self) -> Result<WorkerReport, Error> {
        self.run_until(std::future::ready(())).await
    }

    /// Waits until the workers have ended, and shuts them down when `signal` completes.
    pub(crate) async fn run_until(self, signal: impl Future) -> Result<WorkerReport, Error> {
        let engines = self.engines.iter();
        let shutdowns: Vec<_> = engines.map(|engine| engine.shutdown.clone()).collect();
        let mut report = std::pin::pin!(self.join());
        tokio::select! {
            biased;
            _ = signal => {}
            report = &mut report => return report,
        }
        for shutdown in shutdowns {
            shutdown.cancel();
        }
        report.await
    }

    /// Ends the workers without drain time and grace period.
    pub(crate) fn abort(&self) {
        for engine in &self.engines {
            engine.abort.cancel();
        }
    }

    /// Waits until the workers have ended. Dropping the future aborts them.
    pub(super) async fn join(self) -> Result<WorkerReport, Error> {
        let mut handle = scopeguard::guard(self, |handle| handle.abort());
        let engines = handle.engines.iter_mut();
        let ends = engines.map(|engine| async { (&mut engine.task).await.flatten() });
        match futures::future::try_join_all(ends).await {
            Ok(reports) => reports.into_iter().sum(),
            Err(error) => bail!(Internal, "the worker's task ended early: {error}"),
        }
    }
}
