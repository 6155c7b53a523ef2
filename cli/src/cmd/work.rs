//! `quorate work`: runs the worker agent.

use super::queue::note_if_queue_is_new;
use crate::adapter::{Adapters, Logs};
use crate::connect;
use crate::endpoint::EndpointFlags;
use crate::errors::{Failure, Outcome};
use crate::output::Output;
use crate::pipeline::stage_options::StageOptions;
use crate::runtime::cannot_start;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};
use quorate_core::output::Destination;
use quorate_core::runtime::settings::WorkFlags;
use quorate_core::runtime::{
    ContainerSpec, Pattern, ProcessRole, Settings, Shutdown, ops, telemetry,
};
use quorate_core::types::Name;
use quorate_runner::agent::{
    self, DisplayMode, Images, JobExecutor, Secrets, StartError, StdoutUse, User, supervisor,
};
use quorate_work_queue::Queue;
use quorate_work_queue::server::VERSION;
use quorate_work_queue::workers::{CancellationToken, WorkerReport};
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The time that the last lines of commands may add to a shutdown.
const LAST_LINES_MAX: Duration = Duration::from_millis(500);

macro_rules! examples {
    () => {
        "Examples:
  quorate work resize -- \\
    sh -c 'convert \"$WORK_INPUT_DIR\"/* -resize 50% \"$WORK_OUTPUT_DIR/small.png\"'
  quorate work transcode --slots 2 --blobs file:///srv/blobs -- ./transcode.sh
  quorate work hello --stdout result -- sh -c 'cat \"$WORK_ITEM_FILE\"'
  quorate work mail --http http://localhost:8080/jobs
  quorate work resize --http http://localhost:8080/resize --http-files"
    };
}

/// The contract between a worker and its command. docs/workers.md has more details.
macro_rules! contract {
    () => {
        "The command has no shell unless it names one. It runs in a new directory that is
removed afterwards, so paths in its arguments must be absolute. Of the worker's
own variables, it receives PATH, HOME, LANG and TMPDIR, and those that --env
and --secret name. The job adds these:

  WORK_ITEM_FILE       the payload
  WORK_INPUT_DIR       the input files
  WORK_OUTPUT_DIR      files in this directory are stored if the command
                       succeeds; result.json becomes the result
  WORK_PROGRESS_FILE   the command can append its progress here, or replace the
                       content
  WORK_CHECKPOINT_DIR  files in this directory are kept for the next attempt if
                       this one does not succeed
  WORK_MANIFEST_FILE   for the join of a batch: the results of its jobs, whose
                       files are in WORK_INPUT_DIR
  WORK_FENCING_TOKEN   a number that is higher than in every earlier attempt
  WORK_JOB_ID, WORK_ATTEMPT, WORK_QUEUE, WORK_BATCH_ID, WORK_BATCH_INDEX

Exit codes:
  0      completes the job
  65     makes the job a dead letter, because no attempt can succeed
  75     returns the job to the queue without a failed attempt, because it
         cannot run now; up to 1000 times, with a growing delay
  other  records a failed attempt, as does a signal;
         `quorate queue set --max-attempts` limits them

The last line of the progress file counts. It has one of these forms:
  3/10 files copying a.txt     what is done, the total, the unit, and a message;
                               all but the first are optional
  {\"done\":3,\"total\":10,\"unit\":\"files\",\"message\":\"copying a.txt\"}
  the output of ffmpeg -progress

The manifest has one line of JSON for each job, by index:
  {\"index\":0,\"job_id\":\"j1…\",\"state\":\"completed\",\"attempts\":1,\"result\":{\"n\":7},
   \"outputs\":[{\"path\":\"/…/000000-a.txt\",\"uri\":\"…\",\"sha256\":\"…\",\"size\":9}]}
A result that is not JSON is in result_base64.

With --http, the body of a POST request is the payload, and the variables are
headers: Work-Job-Id for WORK_JOB_ID. Those with paths need --http-files.
A closed connection means that the job must stop. The status decides:
  2xx        completes the job, with the body as its result
  429, 503   return the job to the queue, as a closed port does
  401, 404   do so too, like all that concern the URL or the login, not the job
  other 4xx  make the job a dead letter; use 400 or 422
  other      record a failed attempt"
    };
}

/// Be a worker: run a command for each job of a queue
///
/// With --http, the worker calls an HTTP endpoint instead. `quorate workers` shows the workers that are connected.
#[derive(Debug, Args)]
#[command(
    after_help = concat!(examples!(), "\n\n`quorate work --help` describes the files, variables and exit codes of the command."),
    after_long_help = concat!(examples!(), "\n\n", contract!()),
)]
pub(crate) struct Work {
    /// The queue
    queue: Name,
    /// The command and its arguments
    #[arg(
        last = true,
        value_name = "COMMAND",
        required_unless_present = "http",
        conflicts_with_all = ["http", "http_files", "http_token_file", "http_no_backoff"]
    )]
    command: Vec<OsString>,
    /// Post each payload to this http or https URL instead
    #[arg(long, value_name = "URL", conflicts_with_all = ["env", "secret", "stdout", "image"])]
    http: Option<String>,
    /// Run each attempt in a container of this image, with Docker or Podman
    #[arg(long, value_name = "IMAGE")]
    image: Option<String>,
    #[command(flatten)]
    options: WorkerOptions,
}

// The options of `quorate work` and `quorate pipeline work`.
#[derive(Debug, Args)]
pub(super) struct WorkerOptions {
    /// Jobs to execute concurrently
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    slots: u32,
    /// A resource of this worker, such as gpu=1 or codec=av1,h264; can be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = NonEmptyStringValueParser::new())]
    provides: Vec<String>,
    /// Duration of leases instead of the queue's setting; a shorter one detects a dead worker earlier
    #[arg(long, value_name = "TIME", value_parser = crate::parse::time)]
    lease: Option<Duration>,
    /// Name of this worker, to which its resources and a quarantine belong; by default the host name and the process ID
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Pass this variable to the command, with the worker's value or this one; can be repeated
    #[arg(long, value_name = "NAME[=VALUE]", value_parser = crate::parse::env())]
    env: Vec<(OsString, OsString)>,
    /// Pass this variable to the command, but keep it out of the cache key and mask it in logs; can be repeated
    #[arg(long, value_name = "NAME")]
    secret: Vec<OsString>,
    /// Run the command as this user, or give it the directories of --http-files; this requires root
    #[arg(long, visible_alias = "uid", value_name = "NAME|UID[:GID]")]
    user: Option<User>,
    /// Parent of the directory of each attempt, which only this user may write to; by default in the system's directory for
    /// temporary files
    #[arg(long, value_name = "DIR")]
    work_dir: Option<PathBuf>,
    /// The container engine for images; by default the first of docker and podman that works
    #[arg(long, value_name = "PROGRAM")]
    pub(super) engine: Option<OsString>,
    /// Time between SIGTERM and SIGKILL for a command that must stop
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = crate::parse::time)]
    kill_grace: Duration,
    /// Use what the command writes to stdout
    #[arg(long, value_name = "USE", value_enum)]
    stdout: Option<StdoutArg>,
    /// JSON pointer to the number of frames in the payload, for the progress that ffmpeg writes
    #[arg(long, value_name = "POINTER")]
    progress_total: Option<String>,
    /// Do not fetch the files of a batch's jobs for its join; the manifest still contains their names
    #[arg(long)]
    no_fetch_children: bool,
    #[command(flatten)]
    endpoint: EndpointFlags,
    #[command(flatten)]
    flags: WorkFlags,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum StdoutArg {
    /// As the result of the job, unless it writes result.json: JSON or text, up to 512 KiB
    Result,
    /// As the stdout of this worker, which is in the log of its container
    Log,
}

impl Work {
    pub(crate) fn run(self, output: Output) -> Outcome {
        let task = match self.http {
            Some(url) => JobExecutor::Http(url),
            None => JobExecutor::Command(self.command),
        };
        let images = Images::with_program(self.options.engine.clone());
        self.options.run(
            self.queue.as_str(),
            task,
            output,
            async |queue, config, shutdown| {
                // The note is printed only on a terminal. Elsewhere, stderr contains nothing but the log.
                if output.interactive()
                    && let Some(note) = note_if_queue_is_new(queue, &config.queue).await
                {
                    output.status(note);
                }
                agent::run_in((&images, self.image.as_deref()), queue, config, shutdown).await
            },
        )
    }
}

impl WorkerOptions {
    pub(super) fn stage_options(&self) -> StageOptions {
        StageOptions {
            env: !self.env.is_empty(),
            secret: !self.secret.is_empty(),
            stdout: self.stdout.is_some(),
            engine: self.engine.is_some(),
            endpoint: self.endpoint.options(),
        }
    }

    /// Prepares the process, and calls `agent` with the configuration for this queue and task.
    pub(super) fn run(
        self,
        name: &str,
        task: JobExecutor,
        output: Output,
        agent: impl AsyncFnOnce(
            &Queue,
            agent::Config,
            CancellationToken,
        ) -> Result<WorkerReport, StartError>,
    ) -> Outcome {
        let settings = &connect::settings(&self.flags)?;
        let secrets = Secrets::from_environment(&self.secret).map_err(Failure::config)?;
        telemetry::init(settings, Destination::Stderr, "quorate-worker")?;
        supervisor::adopt_orphans().map_err(cannot_start)?;
        let runtime = tokio::runtime::Runtime::new().map_err(cannot_start)?;
        let ended = runtime.block_on(async {
            let shutdown = Shutdown::on_signals().map_err(cannot_start)?;
            let queue = connect::queue_of(settings)?;
            let provides = self.provides.join(" ").parse()?;
            let mut config = self.config(agent::Config::new(name, task), settings);
            config.provides = provides;
            config.set_secrets(secrets);
            let logs = Logs::new(config.slots);
            let adapters = start_adapters(settings, &mut config, &logs).await?;
            let spec = adapters.attach(ContainerSpec::new(
                Pattern::WorkQueue,
                ProcessRole::Other("work"),
                VERSION,
            ));
            ops::serve_worker(spec, settings, config.status.subscribe(), shutdown.token());
            let report = agent(&queue, config, shutdown.token())
                .await
                .map_err(Failure::config)?;
            logs.finish(LAST_LINES_MAX).await;
            output.status(format!(
                "{} completed, {} failed, {} returned to the queue, {} not recorded",
                report.completed, report.failed, report.released, report.lost
            ));
            Ok(())
        });
        // The shutdown does not wait for threads, because one may be blocked on a file system that does not respond.
        runtime.shutdown_background();
        ended
    }

    fn config(self, mut config: agent::Config, settings: &Settings) -> agent::Config {
        config.slots = self.slots as usize;
        config.lease = self.lease;
        config.endpoint = self.endpoint.options();
        config.grace = self.kill_grace;
        config.drain = settings.shutdown_grace_ms.duration();
        config.blobs = settings.blobs.as_ref().map(|url| url.0.clone());
        config.fetch_children = !self.no_fetch_children;
        config.progress_total = self.progress_total;
        config.stdout = self.stdout.map(|to| match to {
            StdoutArg::Result => StdoutUse::Result,
            StdoutArg::Log => StdoutUse::Log,
        });
        config.display = match config.stdout {
            // Progress bars and the command's output would overwrite each other.
            Some(StdoutUse::Log) => DisplayMode::Lines,
            _ => DisplayMode::Auto,
        };
        if let Some(name) = self.name {
            config.worker = name;
        }
        config.env = self.env;
        config.user = self.user;
        if let Some(dir) = self.work_dir {
            config.work_dir = dir;
        }
        config
    }
}

/// Starts the adapters, and passes the output of commands to `logs` if the adapters file asks for it.
async fn start_adapters(
    settings: &Settings,
    config: &mut agent::Config,
    logs: &Logs,
) -> Outcome<Arc<Adapters>> {
    let adapters = Adapters::start(settings).await?;
    if adapters.has_routes() && !settings.is_set("ops_listen") {
        return Err(Failure::config(
            "the adapters for metrics and health need a port; set QUORATE_OPS_LISTEN (--ops-listen)",
        ));
    }
    if adapters.has_logs && matches!(config.task, JobExecutor::Http(_)) {
        tracing::warn!("logs = true has no effect; start the application with `quorate run`");
    } else if adapters.has_logs {
        config.output = Some(Arc::new(logs.clone()));
        config.display = DisplayMode::Lines;
    }
    Ok(adapters)
}
