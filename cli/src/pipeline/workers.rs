//! Prepares the process of `quorate pipeline run --local`, in which the workers run.

use crate::errors::Outcome;
use crate::runtime::cannot_start;
use quorate_core::output::Destination;
use quorate_core::runtime::settings::LogFormat;
use quorate_core::runtime::{Settings, Shutdown, telemetry};
use quorate_core::supervisor;
use quorate_work_queue::workers::CancellationToken;

/// Runs a command that has the workers of a local run.
pub(crate) fn block_on(command: impl Future<Output = Outcome>) -> Outcome {
    supervisor::adopt_orphans().map_err(cannot_start)?;
    let runtime = tokio::runtime::Runtime::new().map_err(cannot_start)?;
    let ended = runtime.block_on(command);
    // The shutdown does not wait for threads, because one may be blocked on a file system that does not respond.
    runtime.shutdown_background();
    ended
}

/// Logs the problems of the replica and the workers, and returns the token that a signal cancels.
pub(super) fn prepare(mut settings: Settings) -> Outcome<CancellationToken> {
    // Their other lines would hide the progress.
    if !settings.is_set("log") {
        "warn".clone_into(&mut settings.log);
    }
    settings.log_format.get_or_insert(LogFormat::Text);
    telemetry::init(&settings, Destination::Stderr, "quorate")?;
    Ok(Shutdown::on_signals().map_err(cannot_start)?.token())
}
