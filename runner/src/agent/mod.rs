//! The worker agent. It runs a command, or calls an HTTP endpoint, for each job, so that any program can be a
//! worker. `quorate work QUEUE -- COMMAND…` starts it.
//!
//! # The contract with the command
//!
//! The command is an argument vector from the agent's configuration, never a shell command and never part of the
//! payload. It runs in a separate directory, which is removed afterwards. Of the agent's environment, it receives only
//! `PATH`, `HOME`, `TMPDIR`, `LANG`, `LC_*` and `TZ`, and the variables in [`Config::env`] and [`Config::secrets`]. In a pipeline, the
//! run decides the locale and the time zone. The job adds these:
//!
//! | Variable | Content |
//! |---|---|
//! | `WORK_ITEM_FILE` | file with the payload |
//! | `WORK_INPUT_DIR` | the input files, each named by the last segment of its name in the blob store (`INDEX-NAME` for a name that occurs again) |
//! | `WORK_OUTPUT_DIR` | directory for output files, which are stored as blobs if the command exits with 0; `result.json` (up to 512 KiB if there is no blob store) becomes the result, without white space between its tokens |
//! | `WORK_PROGRESS_FILE` | file for progress: lines `done/total unit message`, JSON objects, or the output of ffmpeg's `-progress` |
//! | `WORK_CHECKPOINT_DIR` | directory for checkpoint files, which are saved while the command runs and when it fails or is stopped; the next attempt finds them there |
//! | `WORK_MANIFEST_FILE` | for a join job: file with one JSON line for each child, by index |
//! | `WORK_FENCING_TOKEN` | fencing token, which is higher than that of every earlier attempt of the job |
//! | `WORK_JOB_ID`, `WORK_ATTEMPT`, `WORK_QUEUE`, `WORK_BATCH_ID`, `WORK_BATCH_INDEX` | IDs and numbers of the job; the last two only for jobs of batches |
//! | `WORK_SCHEDULE`, `WORK_TICK` | for a job of a schedule: the name of the schedule and the time of the tick |
//! | `WORK_RUN`, `WORK_STAGE`, `WORK_SHARD`, `WORK_EMIT_FILE`, `WORK_ROUTE_FILE` | for a job of a pipeline: see docs/pipelines.md |
//! | `WORK_INPUT`, `WORK_INPUT_STEM`, `WORK_ORIGIN_STEM`, `WORK_PARAM_NAME`, `WORK_FILES_DIR` | for a job of a pipeline: see docs/pipelines.md |
//! | `TRACEPARENT` | W3C trace context of the attempt or of the enqueuer, if any |
//!
//! Exit code 0 completes the job, 75 means that it cannot run now, and 65 that no attempt can succeed. Any other exit is a
//! failed attempt. The exit code, the signal and the last 4 KiB of output are reported. The error ends with the last line
//! of standard error, apart from a stack trace.
//!
//! If the command is `sh -eu -c SCRIPT` or `bash -euo pipefail -c SCRIPT`, as for `shell` and `bash` of a stage, a failure within
//! a pipe or a substitution counts too, with the exit code of the failed command.
//!
//! After exit code 75, the job returns to the queue with a growing delay. The attempt does not count towards `max_attempts`. It
//! counts as a release, and a job is dead after 1,000 releases. The same happens if the agent cannot start the command, for
//! example because it cannot read the blob store.
//!
//! When the command must stop (the lease was lost, the job was cancelled, the agent shuts down), its process group receives
//! SIGTERM, and SIGKILL after a grace period or at the end of the lease. All processes that the command leaves behind are killed,
//! including daemons. They are also killed if the agent is killed, or if their lease expires while the agent is paused; see
//! [`supervisor`].
//!
//! If SIGTERM, SIGINT or SIGHUP is sent to all processes of the agent, as systemd does, the job returns to the queue whatever the
//! exit code is.

mod agreement;
mod attempt;
mod cache;
mod capture;
mod cause;
mod checkpoint;
mod checks;
mod command;
mod config;
mod declared;
mod display;
mod emit;
mod error;
mod files;
mod forecast;
mod handler;
mod helper;
mod http;
mod image;
mod intake;
mod locale;
mod manifest;
mod mixed;
mod output;
mod pipeline;
pub mod planted;
mod process;
mod progress;
mod quarantine;
mod scripts;
mod secrets;
mod setup;
mod shell;
mod stage;
mod streams;
mod user;
mod workdir;
mod workspace;

pub(crate) use cache::absent::AbsentFiles;
pub use cache::changes::KnownRecipes;
pub use cause::visible_lines;
pub use checkpoint::restore_checkpoint;
pub use config::{Config, EndpointOptions, JobExecutor, StdoutUse};
pub use display::DisplayMode;
pub use error::StartError;
pub use files::{output_names, output_paths};
pub use forecast::{Forecast, Outlook, ResultItem, StageForecast};
pub(crate) use helper::check_supervisor;
pub use helper::init;
#[doc(hidden)]
pub use image::{Images, OwnImage, pinned_digest};
pub(crate) use locale::Locale;
pub use mixed::disagreement;
pub use output::OutputObserver;
pub use pipeline::{run_stages, run_stages_in};
// For the fuzzer.
#[doc(hidden)]
pub use progress::parse::Parser as ProgressParser;
pub use quorate_core::supervisor::{self, Helper};
pub(crate) use scripts::{Dependencies, DependencyKind, Subject, project_scripts};
pub use scripts::{script_paths, undeclared_files};
pub use secrets::{SecretError, Secrets};
pub use shell::{JobShell, ShellRequest};
pub use user::User;

use config::{STOP_MARGIN, ShutdownTimes};
use display::ProgressDisplay;
use handler::JobHandler;
use http::Throttled;
use quorate_work_queue::jobs::Bytes;
use quorate_work_queue::pipelines::Item;
use quorate_work_queue::workers::WorkerReport;
use quorate_work_queue::{Handler, Queue, Worker};
use std::path::Path;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Runs an agent until `shutdown` is cancelled and the drain has ended. The configuration is checked before any job is
/// leased. Dropping the future kills the commands and returns their jobs to the queue.
pub async fn run(
    queue: &Queue,
    config: Config,
    shutdown: CancellationToken,
) -> Result<WorkerReport, StartError> {
    run_in((&Images::default(), None), queue, config, shutdown).await
}

/// Like [`run`], but the command runs in this image, if there is one.
#[doc(hidden)]
pub async fn run_in(
    (images, image): (&Images, Option<&str>),
    queue: &Queue,
    config: Config,
    shutdown: CancellationToken,
) -> Result<WorkerReport, StartError> {
    let place = Box::pin(images.place(image, None)).await?;
    let display = Arc::new(ProgressDisplay::new(config.display));
    let handler =
        JobHandler::new(queue, &config, (Path::new(""), place), display, &shutdown).await?;
    let queue = handler.queue.clone();
    let endpoints: Vec<_> = handler.endpoint().into_iter().collect();
    let handler = Throttled {
        handler: Arc::new(handler),
        endpoints: endpoints.clone(),
    };
    let worker = |status| {
        serve(
            &queue,
            Config {
                status,
                ..config.clone()
            },
            handler,
            shutdown,
        )
    };
    Box::pin(http::monitor(&endpoints, config.status.clone(), worker)).await
}

/// Passes the jobs of the configured queue to a handler.
async fn serve(
    queue: &Queue,
    config: Config,
    handler: impl Handler,
    shutdown: CancellationToken,
) -> Result<WorkerReport, StartError> {
    let drain = ShutdownTimes::new(&config).drain;
    let mut worker = Worker::new(queue, &config.queue)
        .name(&config.worker)
        .slots(config.slots)
        .provides(config.provides)
        .drain(drain)
        // The engine drops a handler after its grace period. The margin lets the handler kill the command and save a checkpoint
        // first.
        .grace(config.grace + STOP_MARGIN)
        .status(config.status)
        .shutdown(shutdown);
    if let Some(lease) = config.lease {
        worker = worker.lease(lease);
    }
    tokio::select! {
        report = worker.run_handler(Arc::new(handler)) => Ok(report?),
        never = quarantine::log_changes(queue, &config.queue, &config.worker) => match never {},
    }
}

/// Returns an item without files and labels.
pub(crate) fn new_item(payload: Bytes, is_json: bool) -> Item {
    let mut item = Item::default();
    item.payload = payload;
    item.payload_is_json = is_json;
    item
}
