//! `quorate pipeline shell`: opens a shell in place of the command of a job.

use crate::connect::{Connection, Target};
use crate::errors::{Failure, Outcome};
use crate::output::Output;
use crate::{local, parse};
use clap::Args;
use quorate_core::text::printable;
use quorate_runner::agent::{Config, Images, JobExecutor, JobShell, Secrets, ShellRequest};
use quorate_runner::definition::Definition;
use quorate_runner::failures::job_name;
use quorate_work_queue::JobId;
use quorate_work_queue::jobs::JobView;
use quorate_work_queue::pipelines::{Stage, StageInfo};
use std::ffi::OsString;
use std::io::Write as _;
use std::path::{Path, PathBuf};

/// The parent of the directories of shells in a local state. A run would remove them from that of its own jobs.
const LOCAL_DIR: &str = "shell";

#[derive(Debug, Args)]
#[group(skip)]
pub(crate) struct Shell {
    /// The file of the pipeline; its current command and scripts are used
    file: PathBuf,
    /// The job, as a run and `jobs list` print it
    job: JobId,
    /// Pass this variable, as to the run or the worker; can be repeated
    #[arg(long, value_name = "NAME[=VALUE]", value_parser = parse::env())]
    env: Vec<(OsString, OsString)>,
    /// Pass this secret variable; the shell does not mask it; can be repeated
    #[arg(long, value_name = "NAME")]
    secret: Vec<OsString>,
    /// The container engine for an image; by default the first of docker and podman that works
    #[arg(long, value_name = "PROGRAM")]
    engine: Option<OsString>,
    /// Parent of the directory of the shell; by default in .quorate/ with --local, and otherwise as for a worker
    #[arg(long, value_name = "DIR")]
    work_dir: Option<PathBuf>,
}

impl Shell {
    /// Ends the process with the exit code of the shell, unless that is 0.
    pub(crate) async fn run(&self, target: &Target, output: Output) -> Outcome {
        let definition = Definition::from_file(&self.file)?;
        let definition = definition.with_files(None, &output.events()).await?;
        let to = target.connect_to_read().await?;
        let job = to.queue.get(self.job).await?;
        let shell = Box::pin(self.prepare(&to, &definition, &job)).await?;
        // The user can start a corrected run while the shell is open.
        to.close().await;

        let text = format!(
            "This shell has the files of {}. They are copies, which are deleted at its end.\n\
             `eval \"$WORK_COMMAND\"` runs its command:\n{}",
            job_name(&job),
            shell.command()
        );
        // A closed terminal is no reason to fail.
        let _ = writeln!(std::io::stderr(), "{}", printable(&text));
        match Box::pin(shell.run()).await? {
            0 => Ok(()),
            code => quorate_core::output::exit(code),
        }
    }

    async fn prepare(
        &self,
        to: &Connection,
        definition: &Definition,
        job: &JobView,
    ) -> Outcome<JobShell> {
        let (info, stage) = self.stage_of(definition, job)?;
        let mut config = Config::new(job.queue.as_str(), JobExecutor::Command(Vec::new()));
        config.env.clone_from(&self.env);
        config.set_secrets(Secrets::from_environment(&self.secret).map_err(Failure::config)?);
        if let Some(dir) = &self.work_dir {
            config.work_dir.clone_from(dir);
        } else if to.host.is_some() {
            config.work_dir = Path::new(local::DIR).join(LOCAL_DIR);
        }
        let has_files = !job.job.inputs.is_empty() || info.kind.combines();
        let blobs = if has_files {
            to.existing_blobs().await?
        } else {
            None
        };
        let request = ShellRequest {
            queue: &to.queue,
            blobs,
            job,
            info,
            stage,
            dir: &definition.dir,
            images: &Images::with_program(self.engine.clone()),
            config,
        };
        Ok(request.prepare().await?)
    }

    /// Returns the place of a job in its run, and its stage in the file. The stored command is never used, as in a worker.
    fn stage_of<'a>(
        &self,
        definition: &'a Definition,
        job: &'a JobView,
    ) -> Outcome<(&'a StageInfo, &'a Stage)> {
        let file = self.file.display();
        let Some(info) = job.stage.as_deref() else {
            return Err(Failure::refused(format!(
                "{} belongs to no pipeline, or its run is no longer stored; name a job of a recent run",
                job.id
            )));
        };
        if info.pipeline != definition.name {
            return Err(Failure::usage(format!(
                "{} belongs to the pipeline {}, but {file} defines {}; pass the file of that pipeline",
                job.id, info.pipeline, definition.name
            )));
        }
        let mut stages = definition.spec.iter().flat_map(|spec| &spec.stages);
        match stages.find(|stage| stage.name == info.name && !stage.command.is_empty()) {
            Some(stage) => Ok((info, stage)),
            None => Err(Failure::usage(format!(
                "{file} has no stage {} with a command, so a shell cannot replace it; `jobs get` shows the job",
                info.name
            ))),
        }
    }
}
