//! The configuration of an agent.

use super::{DisplayMode, Helper, OutputObserver, Secrets, User};
use crate::hashes::LocalFiles;
use quorate_work_queue::files::{BlobError, Blobs};
use quorate_work_queue::internal::StandIns;
use quorate_work_queue::service::ClusterInfo;
use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How the agent runs a job. `Debug` shows neither the arguments nor the URL, which can contain a password.
#[derive(Clone)]
pub enum JobExecutor {
    /// Runs this argument vector. With `sh -eu -c SCRIPT`, a failure within a pipe or a substitution also fails the job.
    Command(Vec<OsString>),
    /// Posts the payload to this endpoint: an `http` or `https` URL. 2xx completes the job with the body as the
    /// result. 429, 503 and statuses that say nothing about the job, such as 401 and 404, return it to the queue. Other 4xx make
    /// it dead, and everything else is a failed attempt.
    Http(String),
}

impl fmt::Debug for JobExecutor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Command(_) => formatter.write_str("Command(..)"),
            Self::Http(_) => formatter.write_str("Http(..)"),
        }
    }
}

/// How the agent calls endpoints.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EndpointOptions {
    /// The file with a bearer token for each request. A change takes effect with the next request.
    pub token_file: Option<PathBuf>,
    /// Whether the application shares [`Config::work_dir`], so that each attempt has the directory of a command.
    pub has_files: bool,
    /// Whether the endpoint reports bad jobs with statuses such as 401 and 404. They then make a job dead, and cause no delays.
    pub no_backoff: bool,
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

/// Configuration of an agent. `Debug` shows only the names of its variables.
#[derive(Clone)]
pub struct Config {
    /// Name of the queue.
    pub queue: String,
    /// Name of the worker in lists and attempts.
    pub worker: String,
    /// How jobs are run.
    pub task: JobExecutor,
    /// The options for [`JobExecutor::Http`].
    pub endpoint: EndpointOptions,
    /// Maximum number of concurrent jobs.
    pub slots: usize,
    /// The resources of the worker.
    pub provides: quorate_work_queue::workers::Resources,
    /// Duration of leases, instead of the queue's setting.
    pub lease: Option<Duration>,
    /// Parent of the directories of all attempts. It must belong to this user, and no other user may write to it. It is
    /// created if it does not exist.
    pub work_dir: PathBuf,
    /// Variables that the command receives in addition to `PATH`, `HOME`, `TMPDIR`, the locale and the time zone. The passwords
    /// in them are masked in logs.
    pub env: Vec<(OsString, OsString)>,
    /// Further variables, which are in no key, and are masked in logs.
    pub secrets: Secrets,
    /// The user as whom commands run, instead of the user of this process.
    pub user: Option<User>,
    /// URL of the blob store, as for [`Blobs::open`]. Without one, jobs can have neither inputs nor outputs.
    pub blobs: Option<String>,
    /// The files that stand in for those that the store of a local run lacks.
    pub local_files: Option<Arc<LocalFiles>>,
    /// Whether the command of a join job finds the children's files in `WORK_INPUT_DIR`, as `INDEX-NAME`.
    pub fetch_children: bool,
    /// How the standard output of commands is used.
    pub stdout: Option<StdoutUse>,
    /// Receives a copy of the output of commands. With [`StdoutUse::Log`], it replaces the standard output of the agent.
    pub output: Option<Arc<dyn OutputObserver>>,
    /// JSON pointer (RFC 6901) to the total number of frames in the payload, for the progress of ffmpeg.
    pub progress_total: Option<String>,
    /// The time limit of a shutdown. Running jobs get at least half of it to finish.
    pub drain: Duration,
    /// The time between SIGTERM and SIGKILL. During a shutdown, it is at most a quarter of `drain`.
    pub grace: Duration,
    /// How the agent displays its jobs.
    pub display: DisplayMode,
    /// Command that starts the supervisor. `None` starts `quorate-exec` or the current program, as [`init`](super::init)
    /// describes.
    pub helper: Option<Helper>,
    /// The channel on which the agent reports whether it is connected to its queue.
    pub status: watch::Sender<ClusterInfo>,
    /// Whether the file of the worker's stage says `cache = true`. Only then does a job without any result count as cached.
    pub asks_for_cache: bool,
}

impl fmt::Debug for Config {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&OsString> = self.env.iter().map(|(name, _)| name).collect();
        formatter
            .debug_struct("Config")
            .field("queue", &self.queue)
            .field("worker", &self.worker)
            .field("task", &self.task)
            .field("slots", &self.slots)
            .field("work_dir", &self.work_dir)
            .field("env", &names)
            .field("secrets", &self.secrets)
            .finish_non_exhaustive()
    }
}

impl Config {
    /// Returns the default configuration: one slot, the queue's lease duration, 30 s for a shutdown, and 5 s between
    /// SIGTERM and SIGKILL.
    pub fn new(queue: impl Into<String>, task: JobExecutor) -> Self {
        Self {
            queue: queue.into(),
            worker: quorate_work_queue::internal::default_name(),
            task,
            endpoint: EndpointOptions::default(),
            slots: 1,
            provides: quorate_work_queue::workers::Resources::new(),
            lease: None,
            work_dir: super::workdir::default_path(
                &std::env::temp_dir(),
                rustix::process::geteuid().as_raw(),
            ),
            env: Vec::new(),
            secrets: Secrets::default(),
            user: None,
            blobs: None,
            local_files: None,
            fetch_children: true,
            stdout: None,
            output: None,
            progress_total: None,
            drain: Duration::from_secs(30),
            grace: Duration::from_secs(5),
            display: DisplayMode::default(),
            helper: None,
            status: watch::Sender::default(),
            asks_for_cache: false,
        }
    }

    pub(super) fn open_blobs(&self) -> Result<Option<Blobs>, BlobError> {
        let Some(url) = &self.blobs else {
            return Ok(None);
        };
        let stand_ins = self
            .local_files
            .clone()
            .map(|files| files as Arc<dyn StandIns>);
        Ok(Some(Blobs::open(url)?.with_stand_ins(stand_ins)))
    }

    /// Sets the secrets, and removes their names from [`Config::env`], where their values would be in the keys.
    pub fn set_secrets(&mut self, secrets: Secrets) {
        self.env.retain(|(name, _)| !secrets.contains(name));
        self.secrets = secrets;
    }
}

/// The time that is reserved after SIGKILL for saving the last checkpoint.
pub(super) const STOP_MARGIN: Duration = Duration::from_secs(3);

/// How the time of a shutdown is divided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ShutdownTimes {
    /// Running jobs can finish within this time.
    pub(super) drain: Duration,
    /// The time between SIGTERM and SIGKILL for jobs that still run after `drain`.
    pub(super) grace: Duration,
}

impl ShutdownTimes {
    /// Reserves [`STOP_MARGIN`] for the last checkpoints, and the configured grace period, but at most a quarter of the time for
    /// each. Running jobs get the rest, which is at least half.
    pub(super) fn new(config: &Config) -> Self {
        let quarter = config.drain / 4;
        let grace = config.grace.min(quarter);
        let drain = config.drain - grace - STOP_MARGIN.min(quarter);
        Self { drain, grace }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_has_no_password() {
        let mut config = Config::new("q", JobExecutor::Http("http://app:hunter2@host".into()));
        config.env.push(("PGPASSWORD".into(), "hunter2".into()));
        let text = format!("{config:?}");
        assert!(text.contains("PGPASSWORD"), "{text}");
        assert!(!text.contains("hunter2"), "{text}");
    }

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
}
