//! A shell in place of the command of a job, for `quorate pipeline shell`. It gets the directory, the variables and the image that
//! an attempt would get. The job is not leased, so nothing is recorded, and the outputs are discarded.

use super::cache::{item_variables, key};
use super::files::{self, InputTimes, io_failure};
use super::image::Containers;
use super::process::Variables;
use super::scripts::Scripts;
use super::setup::Setup;
use super::workdir::AttemptDir;
use super::{Config, Images, Locale, declared, manifest, stage};
use crate::error::{Error, Result};
use futures::StreamExt as _;
use quorate_core::text::shell_word;
use quorate_work_queue::Queue;
use quorate_work_queue::errors::Code;
use quorate_work_queue::files::Blobs;
use quorate_work_queue::internal::is_value;
use quorate_work_queue::jobs::JobView;
use quorate_work_queue::machine::{Failure, Lease};
use quorate_work_queue::pipelines::{Stage, StageInfo};
use quorate_work_queue::workers::LeaseId;
use rustix::process::{Pid, Signal, kill_process};
use std::ffi::OsString;
use std::io::{self, IsTerminal as _};
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};

/// Starts bash if it exists. It reads no startup file, which could change the variables of the job.
const START: &str = "if command -v bash >/dev/null 2>&1; then exec bash --norc; else exec sh; fi";
/// The directory of the declared files, next to that of the attempt.
const DECLARED: &str = "files";
/// The time between SIGHUP and SIGKILL for a shell that must end.
const HANGUP_MAX: Duration = Duration::from_secs(2);

/// A job, and the present definition of its stage.
pub struct ShellRequest<'a> {
    pub queue: &'a Queue,
    /// All files of the job are read through this handle.
    pub blobs: Option<Blobs>,
    pub job: &'a JobView,
    pub info: &'a StageInfo,
    /// The stage in the file of the pipeline, whose declared files are listed.
    pub stage: &'a Stage,
    /// The directory of that file.
    pub dir: &'a Path,
    pub images: &'a Images,
    /// The variables and the work directory.
    pub config: Config,
}

/// A prepared shell, which no longer needs the queue. Dropping it removes its directory.
pub struct JobShell {
    /// It is within the directory of `setup`, and so is dropped first.
    dir: AttemptDir,
    setup: Setup,
    locale: Locale,
    /// The variables of the job.
    env: Vec<(OsString, OsString)>,
}

impl ShellRequest<'_> {
    /// Fetches the image and the files.
    pub async fn prepare(self) -> Result<JobShell> {
        let mut queue = self.queue.clone();
        if let Some(blobs) = &self.blobs {
            queue = queue.blobs(blobs.clone());
        }
        self.check_items().await?;
        let setup = self.setup().await?;
        let mut lease = self.lease();
        let loaded = queue.load_payload(&mut lease, is_value).await;
        loaded.map_err(|failure| self.cannot_fetch(&failure))?;

        let scripts = Scripts::of_stage(self.stage, self.dir, &self.config.env);
        let places_all = stage::is_edition_2(&lease) || setup.place.has_image();
        let scripts = scripts.to_place(places_all).await;
        let dir = AttemptDir::create(&setup.workspace.dir, &lease, &scripts)
            .map_err(|error| Error::file(setup.workspace.dir.path(), error))?;
        let fetched = Box::pin(self.fetch(&queue, &lease, &dir)).await;
        let input = fetched.map_err(|failure| self.cannot_fetch(&failure))?;

        let of_attempt = dir.env(&lease).into_iter();
        let mut env: Vec<_> = of_attempt
            .map(|(name, value)| (name.into(), value))
            .collect();
        let run = queue.open_run(self.info.pipeline.as_str(), self.info.run)?;
        let view = run.view().await?;
        let params = key::params(self.stage, &view.params);
        let locale = Locale::of_run(view.environment.as_ref(), &self.config).await;
        let input = input.map(|path| dir.path().join(path));
        let mut variables = item_variables(&params, &lease, input);
        let copied = self.copy_declared_files(&setup);
        variables.extend(copied.map_err(|failure| Error::config(failure.error))?);
        env.extend(
            variables
                .into_iter()
                .map(|(name, value)| (name.into(), value)),
        );
        env.push(("PS1".into(), format!("{}$ ", self.stage.name).into()));
        Ok(JobShell {
            dir,
            setup,
            locale,
            env,
        })
    }

    /// Fails if the job combines items that the run has released.
    async fn check_items(&self) -> Result<()> {
        if !self.info.kind.combines() {
            return Ok(());
        }
        match self.queue.job_items(self.job.id).boxed().next().await {
            Some(Err(error)) if error.code == Code::AlreadySettled => Err(Error::refused(format!(
                "the items of {} are no longer stored, because it is completed, skipped or cancelled; to get a dead job of stage {}, \
                 repeat the run without --keep-going, and let a command that succeeds exit with 65",
                self.job.id, self.stage.name
            ))),
            _ => Ok(()),
        }
    }

    async fn setup(&self) -> Result<Setup> {
        let stage = self.stage;
        let place = self
            .images
            .place(stage.image.as_deref(), stage.resources.as_ref());
        let place = Arc::new(Box::pin(place).await.map_err(Error::of_setup)?);
        let argv: Vec<OsString> = stage.command.iter().map(OsString::from).collect();
        let setup = Setup::new(&self.config, &argv, self.dir, place).map_err(Error::config)?;
        if let Some(containers) = setup.place.containers() {
            let prepared = Box::pin(containers.prepare(&setup)).await;
            prepared.map_err(Error::of_setup)?;
        }
        Ok(setup)
    }

    /// Returns the job as its last attempt has received it, but without a checkpoint.
    fn lease(&self) -> Lease {
        let new = &self.job.job;
        let last = self.job.attempts.last();
        Lease {
            id: last.map_or(LeaseId::from(0), |attempt| attempt.lease),
            job: self.job.id,
            queue: self.job.queue.clone(),
            attempt: last.map_or(1, |attempt| attempt.number),
            lease_ms: 0,
            payload: new.payload.clone(),
            payload_is_json: new.payload_is_json,
            inputs: new.inputs.clone(),
            labels: new.labels.clone(),
            checkpoint: None,
            traceparent: None,
            joins: None,
            batch: None,
            stage: Some(Box::new(self.info.clone())),
            timeout_ms: None,
            last_attempt: false,
        }
    }

    /// Fetches the inputs and the items. Returns the path of the only input in `dir`.
    async fn fetch(
        &self,
        queue: &Queue,
        lease: &Lease,
        dir: &AttemptDir,
    ) -> Result<Option<String>, Failure> {
        let blobs = self.blobs.as_ref();
        let times = InputTimes::of(self.stage);
        let input = files::fetch_inputs(blobs, lease, times, &dir.dir).await?;
        if self.info.kind.combines() {
            manifest::fetch_items(queue, lease, times, dir, blobs).await?;
        }
        times.set_for_directories(&dir.dir).await?;
        Ok(input)
    }

    /// Copies the declared files as they are now, because they can be the scripts that the user corrects. Returns their variable.
    fn copy_declared_files(&self, setup: &Setup) -> Result<Variables, Failure> {
        if self.stage.stored_files.is_empty() {
            return Ok(Vec::new());
        }
        let root = setup.workspace.dir.path().join(DECLARED);
        for name in self.stage.stored_files.keys() {
            let to = root.join(name);
            std::fs::create_dir_all(to.parent().unwrap_or(&root))
                .and_then(|()| std::fs::copy(self.dir.join(name), &to))
                .map_err(io_failure(name))?;
        }
        Ok(vec![(declared::VARIABLE.into(), root.into())])
    }

    fn cannot_fetch(&self, failure: &Failure) -> Error {
        Error::config(format!(
            "cannot fetch the files of {}: {}",
            self.job.id, failure.error
        ))
    }
}

impl JobShell {
    /// Returns the command of the stage, as a shell needs it.
    pub fn command(&self) -> String {
        command_line(&self.setup.argv)
    }

    /// Runs the shell with the standard streams of this process, removes its files, and returns its exit code.
    pub async fn run(mut self) -> Result<i32> {
        let command = match &self.setup.script {
            Some(script) => command_line(&script.standalone()),
            None => self.command(),
        };
        self.env.push(("WORK_COMMAND".into(), command.into()));
        let is_interactive = io::stdin().is_terminal();
        if is_interactive {
            self.env
                .extend(std::env::var_os("TERM").map(|term| ("TERM".into(), term)));
        }
        let argv = ["sh", "-c", START].map(OsString::from);
        let mut command = match self.setup.place.containers() {
            Some(containers) => self.in_container(containers, &argv, is_interactive).await?,
            None => {
                // The variables of the job can include a PATH without a shell.
                let mut command = Command::new("/bin/sh");
                command.args(&argv[1..]).env_clear();
                command.envs(self.setup.env_in(&self.locale));
                command
                    .envs(self.setup.workspace.config.secrets.variables())
                    .envs(self.env.clone());
                command
            }
        };
        let ended = run_to_end(command.current_dir(self.dir.path())).await;

        self.dir.remove().await;
        if let Some(containers) = self.setup.place.containers() {
            // This removes the containers without a directory. If it fails, the next shell does that.
            containers.note_failure();
            let _ = Box::pin(containers.recover(&self.setup)).await;
        }
        ended.map_err(|error| Error::config(format!("cannot run the shell: {error}")))
    }

    async fn in_container(
        &self,
        containers: &Containers,
        argv: &[OsString],
        is_interactive: bool,
    ) -> Result<Command> {
        let image = containers.image(None).await.map_err(Error::of_setup)?;
        let env = self.env.clone();
        let client = containers.client(&self.setup, self.dir.path(), (&image, argv), env);
        // The options follow the program and `run`.
        let mut command = Command::new(&client.argv[0]);
        command.arg(&client.argv[1]).arg("--interactive");
        command.args(is_interactive.then_some("--tty"));
        command.args(&client.argv[2..]).env_clear().envs(client.env);
        Ok(command)
    }
}

fn command_line(argv: &[OsString]) -> String {
    let words = argv.iter().map(|word| shell_word(&word.to_string_lossy()));
    words.collect::<Vec<_>>().join(" ")
}

/// Runs a shell, and returns its exit code. No usual signal ends this process meanwhile, because it has files to remove.
async fn run_to_end(command: &mut Command) -> io::Result<i32> {
    // The terminal sends Ctrl-C to the shell too, which decides what it means.
    let _interrupts = signal(SignalKind::interrupt())?;
    let mut terminations = signal(SignalKind::terminate())?;
    let mut hangups = signal(SignalKind::hangup())?;
    let mut shell = command.kill_on_drop(true).spawn()?;
    let status = tokio::select! {
        status = shell.wait() => Some(status?),
        _ = terminations.recv() => None,
        _ = hangups.recv() => None,
    };
    let status = match status {
        Some(status) => status,
        None => hang_up(&mut shell).await?,
    };
    Ok(status.code().unwrap_or(128 + status.signal().unwrap_or(0)))
}

/// Ends a shell as the closing of its terminal does. An interactive one ignores SIGTERM.
async fn hang_up(shell: &mut Child) -> io::Result<std::process::ExitStatus> {
    if let Some(pid) = shell.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
        let _ = kill_process(pid, Signal::HUP);
    }
    if tokio::time::timeout(HANGUP_MAX, shell.wait())
        .await
        .is_err()
    {
        shell.kill().await?;
    }
    shell.wait().await
}
