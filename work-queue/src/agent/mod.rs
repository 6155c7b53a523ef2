//! The worker agent. It runs a command, or calls an endpoint of this host, for each job, so that any program can be a
//! worker. `quorate work QUEUE -- COMMAND…` starts it.
//!
//! # The contract with the command
//!
//! The command is an argument vector from the agent's configuration, never a shell command and never part of the
//! payload. It runs in a separate directory, which is removed afterwards. Of the agent's environment, it receives only
//! `PATH`, `HOME`, `LANG` and `TMPDIR`, and the variables in [`Config::env`]. The job adds these:
//!
//! | Variable | Content |
//! |---|---|
//! | `WORK_ITEM_FILE` | file with the payload |
//! | `WORK_INPUT_DIR` | the input files, with their names in the blob store (`INDEX-NAME` for a name that occurs again) |
//! | `WORK_OUTPUT_DIR` | directory for output files, which are stored as blobs if the command exits with 0; `result.json` (up to 64 KiB) becomes the result, without white space between its tokens |
//! | `WORK_PROGRESS_FILE` | file for progress: lines `done/total unit message`, JSON objects, or the output of ffmpeg's `-progress` |
//! | `WORK_CHECKPOINT_DIR` | directory for checkpoint files, which are saved while the command runs and when it fails or is stopped; the next attempt finds them there |
//! | `WORK_MANIFEST_FILE` | for a join job: file with one JSON line for each child, by index |
//! | `WORK_FENCING_TOKEN` | fencing token, which is higher than that of every earlier attempt of the job |
//! | `WORK_JOB_ID`, `WORK_ATTEMPT`, `WORK_QUEUE`, `WORK_BATCH_ID`, `WORK_BATCH_INDEX` | IDs and numbers of the job; the last two only for jobs of batches |
//! | `WORK_SCHEDULE`, `WORK_TICK` | for a job of a schedule: the name of the schedule and the time of the tick |
//! | `WORK_RUN`, `WORK_STAGE`, `WORK_SHARD`, `WORK_EMIT_FILE`, `WORK_ROUTE_FILE` | for a job of a pipeline: see docs/pipelines.md |
//! | `TRACEPARENT` | W3C trace context of the enqueuer, if any |
//!
//! Exit code 0 completes the job, 75 means that it cannot run now, and 65 that no attempt can succeed. Any other exit is a
//! failed attempt. The exit code, the signal and the last 4 KiB of output are reported.
//!
//! After exit code 75, the job returns to the queue with a growing delay. The attempt does not count towards `max_attempts`. It
//! counts as a release, and a job is dead after 1,000 releases. The same happens if the agent cannot start the command, for
//! example because it cannot read the blob store.
//!
//! When the command must stop (the lease was lost, the job was cancelled, the agent shuts down), its process group receives
//! SIGTERM, and SIGKILL after a grace period or at the end of the lease. All processes that the command leaves behind are killed,
//! including daemons. They are also killed if the agent is killed, or if their lease expires while the agent is paused; see
//! [`supervisor`].

mod attempt;
mod checkpoint;
mod display;
mod emit;
mod files;
mod http;
mod pipeline;
mod process;
mod progress;
mod quarantine;
mod renames;
mod stage;
mod user;
mod workdir;

#[doc(hidden)]
pub use checkpoint::restore_in as restore_checkpoint;
pub use display::DisplayMode;
pub use files::output_names;
pub use pipeline::run_stages;
// For the fuzzer.
#[doc(hidden)]
pub use progress::parse::Parser as ProgressParser;
pub use quorate_core::supervisor::{self, Helper};
pub use user::User;

use crate::blobs::{BlobError, Blobs};
use crate::machine::{Failure, Lease, Settlement};
use crate::queue::Queue;
use crate::service::ClusterInfo;
use crate::worker::{Context, Handler, Worker, WorkerReport};
use async_trait::async_trait;
use attempt::Attempt;
use display::ProgressDisplay;
use http::Endpoint;
use quorate_core::error::Error;
use quorate_core::supervisor::Isolation;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use workdir::AgentDir;

/// How the agent runs a job.
#[derive(Clone, Debug)]
pub enum JobExecutor {
    /// Runs this argument vector.
    Command(Vec<OsString>),
    /// Posts the payload to this endpoint: `http://localhost:PORT/PATH`. 2xx completes the job with the body as the
    /// result, 429 and 503 return it to the queue, other 4xx make it dead, and everything else is a failed attempt.
    Http(String),
}

/// How the agent uses the standard output of a command. By default, it is combined with standard error in the log of the attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StdoutUse {
    /// The output becomes the result of the job, unless the command writes `result.json`. Text that is not JSON becomes a JSON
    /// string.
    Result,
    /// The output goes to the standard output of the agent, and therefore to the log of its container.
    Log,
}

/// Configuration of an agent.
#[derive(Clone, Debug)]
pub struct Config {
    /// Name of the queue.
    pub queue: String,
    /// Name of the worker in lists and attempts.
    pub worker: String,
    /// How jobs are run.
    pub task: JobExecutor,
    /// Maximum number of concurrent jobs.
    pub slots: usize,
    /// The resources of the worker.
    pub provides: crate::Resources,
    /// Duration of leases, instead of the queue's setting.
    pub lease: Option<Duration>,
    /// Parent of the directories of all attempts. It must belong to this user, and no other user may write to it. It is
    /// created if it does not exist.
    pub work_dir: PathBuf,
    /// Variables that the command receives in addition to `PATH`, `HOME`, `LANG` and `TMPDIR`.
    pub env: Vec<(OsString, OsString)>,
    /// The user as whom commands run, instead of the user of this process.
    pub user: Option<User>,
    /// URL of the blob store, `file:///path` or `s3://bucket/prefix`. Without one, jobs can have neither inputs nor outputs.
    pub blobs: Option<String>,
    /// Whether the command of a join job finds the children's files in `WORK_INPUT_DIR`, as `INDEX-NAME`.
    pub fetch_children: bool,
    /// How the standard output of commands is used.
    pub stdout: Option<StdoutUse>,
    /// JSON pointer (RFC 6901) to the total number of frames in the payload, for the progress of ffmpeg.
    pub progress_total: Option<String>,
    /// The time limit of a shutdown. Running jobs get at least half of it to finish.
    pub drain: Duration,
    /// The time between SIGTERM and SIGKILL. During a shutdown, it is at most a quarter of `drain`.
    pub grace: Duration,
    /// How the agent displays its jobs.
    pub display: DisplayMode,
    /// Command that starts the supervisor. `None` starts the current program.
    pub helper: Option<Helper>,
    /// The channel on which the agent reports whether it is connected to its queue.
    pub status: watch::Sender<ClusterInfo>,
}

impl Config {
    /// Returns the default configuration: one slot, the queue's lease duration, 30 s for a shutdown, and 5 s between
    /// SIGTERM and SIGKILL.
    pub fn new(queue: impl Into<String>, task: JobExecutor) -> Self {
        Self {
            queue: queue.into(),
            worker: crate::worker::default_name(),
            task,
            slots: 1,
            provides: crate::Resources::new(),
            lease: None,
            work_dir: std::env::temp_dir().join("quorate-work"),
            env: Vec::new(),
            user: None,
            blobs: None,
            fetch_children: true,
            stdout: None,
            progress_total: None,
            drain: Duration::from_secs(30),
            grace: Duration::from_secs(5),
            display: DisplayMode::default(),
            helper: None,
            status: watch::Sender::default(),
        }
    }
}

/// An error at the start of an agent. It is always caused by the configuration, and no job was leased.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The command does not exist.
    #[error("the command {0:?} was not found; give its path, or check PATH")]
    NoCommand(OsString),
    /// The command is not executable.
    #[error(
        "the command {0} cannot be executed; make it executable (chmod +x), or name its interpreter first"
    )]
    NotExecutable(PathBuf),
    /// The argument vector is empty.
    #[error("no command was given; put it after --")]
    EmptyCommand,
    /// The endpoint cannot be used.
    #[error("the endpoint {url:?} cannot be used: {why}; use http://localhost:PORT/PATH")]
    Endpoint {
        /// The endpoint as configured.
        url: String,
        /// Reason for the rejection.
        why: String,
    },
    /// The work directory cannot be used.
    #[error(
        "the work directory {path}: {error}; use --work-dir with one that does not exist yet, or one that belongs to this \
         user and that no other user can write to"
    )]
    WorkDir {
        /// The directory.
        path: PathBuf,
        /// The error of the system.
        error: io::Error,
    },
    /// The blob store cannot be used.
    #[error(transparent)]
    Blobs(#[from] BlobError),
    /// The supervisor cannot be started.
    #[error(
        "cannot start the supervisor of commands, because the path of this program is unknown: {0}"
    )]
    Helper(io::Error),
    /// Commands cannot run as the configured user.
    #[error(
        "this process cannot run commands as another user; start it as root, with the capabilities CHOWN, DAC_OVERRIDE, \
         KILL, SETGID and SETUID"
    )]
    User,
    /// Another setting is wrong.
    #[error("{}", .0.detail)]
    Setting(#[from] Error),
}

/// State that all attempts of a command share.
#[derive(Debug)]
struct Setup {
    config: Config,
    argv: Vec<OsString>,
    /// The environment of the command, without the variables of the job.
    env: Vec<(OsString, OsString)>,
    helper: Helper,
    dir: AgentDir,
    blobs: Option<Blobs>,
    shutdown: ShutdownTimes,
    renames: renames::Renames,
}

impl Setup {
    fn isolation(&self) -> Isolation {
        match self.config.user {
            Some(User { uid, gid, .. }) => Isolation::User { uid, gid },
            None => Isolation::Isolated,
        }
    }

    /// Returns the total number of frames from the payload.
    fn total_of(&self, payload: &[u8]) -> Option<f64> {
        let pointer = self.config.progress_total.as_deref()?;
        let payload: serde_json::Value = serde_json::from_slice(payload).ok()?;
        payload.pointer(pointer)?.as_f64()
    }
}

/// Runs an agent until `shutdown` is cancelled and the drain has ended. The configuration is checked before any job is
/// leased. Dropping the future kills the commands and returns their jobs to the queue.
pub async fn run(
    queue: &Queue,
    config: Config,
    shutdown: CancellationToken,
) -> Result<WorkerReport, StartError> {
    let board = Arc::new(ProgressDisplay::new(config.display));
    let handler = JobHandler::new(queue, &config, board, &shutdown).await?;
    serve(&handler.queue.clone(), config, Arc::new(handler), shutdown).await
}

/// Passes the jobs of the configured queue to a handler.
async fn serve(
    queue: &Queue,
    config: Config,
    handler: Arc<dyn Handler>,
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
        report = worker.run_handler(handler) => Ok(report?),
        never = quarantine::log_changes(queue, &config.queue, &config.worker) => match never {},
    }
}

/// The time that is reserved after SIGKILL for saving the last checkpoint.
const STOP_MARGIN: Duration = Duration::from_secs(3);

/// How the time of a shutdown is divided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ShutdownTimes {
    /// Running jobs can finish within this time.
    drain: Duration,
    /// The time between SIGTERM and SIGKILL for jobs that still run after `drain`.
    grace: Duration,
}

impl ShutdownTimes {
    /// Reserves [`STOP_MARGIN`] for the last checkpoints, and the configured grace period, but at most a quarter of the time for
    /// each. Running jobs get the rest, which is at least half.
    fn new(config: &Config) -> Self {
        let quarter = config.drain / 4;
        let grace = config.grace.min(quarter);
        let drain = config.drain - grace - STOP_MARGIN.min(quarter);
        Self { drain, grace }
    }
}

fn setup(config: &Config, argv: &[OsString]) -> Result<Setup, StartError> {
    let (command, args) = argv.split_first().ok_or(StartError::EmptyCommand)?;
    let mut full = vec![find(command)?.into_os_string()];
    full.extend_from_slice(args);
    let helper = match &config.helper {
        Some(helper) => helper.clone(),
        None => Helper::own().map_err(StartError::Helper)?,
    };
    if config.user.is_some() && !User::is_permitted() {
        return Err(StartError::User);
    }
    Ok(Setup {
        argv: full,
        env: environment(config),
        helper,
        dir: AgentDir::create(&config.work_dir, config.user.as_ref())?,
        blobs: config.blobs.as_deref().map(Blobs::open).transpose()?,
        shutdown: ShutdownTimes::new(config),
        renames: renames::Renames::default(),
        config: config.clone(),
    })
}

/// Returns the environment of the command, without the variables of the job. The command inherits only a few variables, because
/// the others may reveal the agent's secrets.
fn environment(config: &Config) -> Vec<(OsString, OsString)> {
    let inherited = |name: &str| Some((name.into(), std::env::var_os(name)?));
    let home = match &config.user {
        Some(user) => user.home.as_ref().map(|home| ("HOME".into(), home.into())),
        None => inherited("HOME"),
    };
    let inherited = ["PATH", "LANG", "TMPDIR"].into_iter().filter_map(inherited);
    // A later value replaces an earlier one.
    inherited
        .chain(home)
        .chain(config.env.iter().cloned())
        .collect()
}

/// Returns the absolute path of a command, because it runs in another directory than the agent.
fn find(command: &OsStr) -> Result<PathBuf, StartError> {
    let path = Path::new(command);
    let is_path = path.components().count() > 1;
    let candidates: Vec<PathBuf> = if is_path {
        vec![path.to_owned()]
    } else {
        let dirs = std::env::var_os("PATH").unwrap_or_default();
        std::env::split_paths(&dirs)
            .map(|dir| dir.join(path))
            .collect()
    };
    let mut found = None;
    for candidate in candidates {
        let Ok(meta) = candidate.metadata() else {
            continue;
        };
        if meta.is_file() && meta.permissions().mode() & 0o111 != 0 {
            return std::path::absolute(&candidate)
                .map_err(|_| StartError::NoCommand(command.to_owned()));
        }
        found = found.or(Some(candidate));
    }
    Err(match found {
        Some(path) => StartError::NotExecutable(path),
        None => StartError::NoCommand(command.to_owned()),
    })
}

/// Runs the jobs of an agent.
struct JobHandler {
    queue: Queue,
    task: Runner,
    board: Arc<ProgressDisplay>,
}

impl JobHandler {
    async fn new(
        queue: &Queue,
        config: &Config,
        board: Arc<ProgressDisplay>,
        shutdown: &CancellationToken,
    ) -> Result<Self, StartError> {
        let task = match &config.task {
            JobExecutor::Http(url) => Runner::Http(Box::new(Endpoint::new(url)?)),
            JobExecutor::Command(argv) => Runner::Command(Box::new(setup(config, argv)?)),
        };
        let blobs = match &task {
            Runner::Command(setup) => setup.blobs.clone(),
            Runner::Http(_) => config.blobs.as_deref().map(Blobs::open).transpose()?,
        };
        if let Some(blobs) = &blobs {
            match shutdown.run_until_cancelled(blobs.check()).await {
                // The worker starts, and requests jobs once the store is back.
                None | Some(Err(BlobError::Unavailable { .. })) => {}
                Some(checked) => checked?,
            }
        }
        let queue = blobs.map_or_else(|| queue.clone(), |blobs| queue.clone().blobs(blobs));
        Ok(Self { queue, task, board })
    }
}

enum Runner {
    Command(Box<Setup>),
    Http(Box<Endpoint>),
}

#[async_trait]
impl Handler for JobHandler {
    async fn handle(&self, mut lease: Lease, context: Context) -> Settlement {
        let loaded = self.queue.load_payload(&mut lease).await;
        let entry = self.board.begin(context.slot(), &lease);
        let result = match (loaded, &self.task) {
            (Err(failure), _) => Err(Failure {
                error: format!("{} (QUORATE_BLOBS)", failure.error).into(),
                ..failure
            }),
            (Ok(()), Runner::Command(setup)) => {
                let attempt = Attempt {
                    setup,
                    queue: &self.queue,
                    entry: &entry,
                    lease: &lease,
                    context: &context,
                };
                Box::pin(attempt.run()).await
            }
            (Ok(()), Runner::Http(endpoint)) => endpoint.call(&self.queue, &lease, &context).await,
        };
        let settlement = result.unwrap_or_else(Settlement::Fail);
        entry.end(&lease, &settlement, &context);
        if matches!(&settlement, Settlement::Fail(failure) if failure.is_release()) {
            context.pause_before_return().await;
        }
        settlement
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn running_jobs_can_finish_within_at_least_half_of_the_time_of_a_shutdown() {
        let seconds = Duration::from_secs;
        for (total, grace, drain, kill) in
            [(8, 5, 4, 2), (30, 5, 22, 5), (8, 60, 4, 2), (0, 5, 0, 0)]
        {
            let config = Config {
                drain: seconds(total),
                grace: seconds(grace),
                ..Config::new("q", JobExecutor::Command(Vec::new()))
            };
            let times = ShutdownTimes::new(&config);
            assert_eq!(
                times,
                ShutdownTimes {
                    drain: seconds(drain),
                    grace: seconds(kill)
                }
            );
        }
    }

    #[test]
    fn a_command_is_found_before_anything_is_leased_or_the_start_fails() {
        assert!(find(OsStr::new("sh")).unwrap().is_absolute());
        assert!(find(OsStr::new("/bin/sh")).unwrap().is_absolute());
        let gone = find(OsStr::new("no-such-command-anywhere")).unwrap_err();
        assert!(matches!(gone, StartError::NoCommand(_)), "{gone}");
        let gone = find(OsStr::new("/no/such/command")).unwrap_err();
        assert!(matches!(gone, StartError::NoCommand(_)), "{gone}");
        let plain = find(OsStr::new("/etc/passwd")).unwrap_err();
        assert!(matches!(plain, StartError::NotExecutable(_)), "{plain}");
    }
}
