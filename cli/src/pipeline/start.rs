//! `quorate pipeline run`: passes its flags to the runner, which chooses the run, and shows that run.

use super::forecast::Report;
use super::options::{CopyOptions, ItemOptions, LocalOptions, Resume};
use super::watch::{Mode, WatchOptions, release};
use super::workers;
use crate::connect::{Connection, Target};
use crate::errors::{Failure, Outcome};
use crate::output::Output;
use crate::{local, parse};
use clap::{ArgGroup, Args};
use quorate_runner::LocalHost;
use quorate_runner::definition::Definition;
use quorate_runner::inputs::{self, Source};
use quorate_runner::results::Prune;
use quorate_runner::run::{Ending, LocalWorkers, RunRequest, StartedRun, ValidatedRun};
use quorate_work_queue::pipelines::PipelineSpec;
use quorate_work_queue::workers::CancellationToken;
use std::path::Path;
use std::sync::Arc;

/// The arguments of `quorate pipeline run`.
#[derive(Debug, Args)]
#[command(
    group(ArgGroup::new("waiting").args(["watch", "to", "local"]).multiple(true)),
    mut_arg("exit_when_held", |arg| arg.requires("waiting")),
    mut_arg("keep_going", |arg| arg.requires("waiting")),
    mut_arg("to", |arg| arg.help("Watch the run, and write its results to this directory")),
    mut_arg("from", |arg| arg.help("Run this stage and the later ones again, even if their results are stored")),
)]
pub(crate) struct Start {
    /// The file of the pipeline, which is stored in the cluster, or the name of a stored pipeline
    #[arg(value_name = "FILE|NAME")]
    pipeline: String,
    /// The items: files, patterns for files, or JSON payloads
    #[arg(value_name = "INPUT", group = "source", required_unless_present_any = ["lines", "json_lines"])]
    inputs: Vec<String>,
    /// Leave out the files and directories with this name or path, which can have wildcards; can be repeated
    #[arg(long, value_name = "PATTERN", conflicts_with_all = ["lines", "json_lines"])]
    exclude: Vec<String>,
    /// One item for each line of stdin
    #[arg(long, group = "source")]
    lines: bool,
    /// One item for each line of stdin, which are JSON documents
    #[arg(long, group = "source")]
    json_lines: bool,
    #[command(flatten)]
    items: ItemOptions,
    /// If a run with this key exists, continue it; by default a hash of the pipeline and the input
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    /// Override a parameter, in each stage that declares it; can be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse::label)]
    param: Vec<(Arc<str>, Arc<str>)>,
    /// Show how many jobs of each stage would run and why, and what --to would remove; starts and stores nothing
    #[arg(long, conflicts_with_all = ["key", "resume"])]
    dry_run: bool,
    #[command(flatten)]
    resume: Resume,
    /// Show the stages until the run is final; exits 0 only if it was completed
    #[arg(long)]
    watch: bool,
    #[command(flatten)]
    watching: WatchOptions,
    #[command(flatten)]
    copy: CopyOptions,
    #[command(flatten)]
    workers: LocalOptions,
}

impl Start {
    pub(crate) async fn run(self, target: &Target, output: Output) -> Outcome {
        let request = self.validate(target, output).await?;
        if self.dry_run {
            return self.forecast(&request, target, output).await;
        }
        let to = target.connect_or_create().await?;
        let _queries = to.host.as_ref().and_then(LocalHost::serve_queries);
        release::compare(&self.pipeline, &request.hashed_definition().await?, output).await?;
        let runner = to.runner();
        let mut started = request.start(&runner).await?;
        if !self.watch && !target.local && self.copy.destination().is_none() {
            started.feed().await?;
            return output.print(&started.run.view().await?);
        }
        loop {
            let ending = self.follow(&started, &to, output).await?;
            match started.successor(&ending).await? {
                Some(next) => started = next,
                None => return Ok(()),
            }
        }
    }

    async fn validate(&self, target: &Target, output: Output) -> Outcome<ValidatedRun> {
        let events = output.events();
        let definition = Definition::of(&self.pipeline)?;
        let items = self.items.parse()?;
        let inputs = inputs::read(&self.inputs, &self.exclude, self.stdin(), &events)?;
        let mut workers = None;
        if target.local {
            let options = self.workers.options()?;
            workers = Some(LocalWorkers::new(
                &definition,
                Path::new(local::DIR),
                options,
            )?);
        }
        let spec = spec_of(&definition, target).await?;
        let params = self
            .param
            .iter()
            .map(|(name, value)| (name.to_string(), value.to_string()));
        let request = RunRequest {
            definition,
            items,
            key: self.key.clone(),
            params: params.collect(),
            resume: self.resume.options(),
            destination: self.copy.destination(),
            workers,
            is_dry: self.dry_run,
            events,
        };
        Ok(request.validate(spec, inputs).await?)
    }

    fn stdin(&self) -> Option<Source> {
        if self.lines {
            Some(Source::Lines)
        } else if self.json_lines {
            Some(Source::JsonLines)
        } else {
            None
        }
    }

    /// Prints what a run would do.
    async fn forecast(&self, request: &ValidatedRun, target: &Target, output: Output) -> Outcome {
        // Before the first local run, nothing is cached, and a dry run creates no state.
        let mut runner = None;
        if !target.local || local::exists() {
            runner = Some(target.connect().await?.runner());
        }
        let definition = request.hashed_definition().await?;
        release::compare(&self.pipeline, &definition, output).await?;
        let dry = request.forecast(runner.as_ref()).await?;
        output.print(&Report {
            pipeline: definition.name,
            items: dry.items,
            stages: dry.stages,
            removals: dry.removals,
            prunes: self
                .copy
                .destination()
                .is_some_and(|to| to.prune != Prune::No),
        })
    }

    /// Shows a run until its results are delivered, or until it is replaced.
    async fn follow(
        &self,
        started: &StartedRun<'_>,
        to: &Connection,
        output: Output,
    ) -> Outcome<Ending<Failure>> {
        let mut mode = Mode::Cluster("the same command continues it");
        let mut stop = CancellationToken::new();
        if to.host.is_some() {
            mode = Mode::Local;
            stop = workers::prepare(to.settings.clone())?;
        }
        let when_stuck = || async {
            Some(match started.deliver_so_far().await? {
                Ok(dir) => format!("the results so far are in {}\n", dir.display()),
                Err(error) => format!("cannot write the results so far: {error}\n"),
            })
        };
        let run = (&started.run, &started.first);
        let watching = Box::pin(self.watching.follow(to, run, mode, output, when_stuck));
        let ended = started.follow(watching, &stop).await;
        if let Some(host) = &to.host
            && !stop.is_cancelled()
            && let Err(error) = host.clean_up().await
        {
            output.warn(format_args!("cannot delete the unused files: {error}"));
        }
        match ended? {
            ending @ Ending::Completed(_) => {
                self.watching
                    .check_completed(to, &started.run, output)
                    .await?;
                Ok(ending)
            }
            Ending::Replaced => Ok(Ending::Replaced),
            Ending::Interrupted => Err(mode.interrupted(&started.first)),
            Ending::Held {
                error,
                delivery: None,
            } => Err(error),
            Ending::Held {
                error,
                delivery: Some(problem),
            } => Err(Failure {
                message: format!("{problem}\n{}", error.message),
                ..error
            }),
        }
    }
}

/// Returns the content of the file of a pipeline, or else its stored definition.
pub(crate) async fn spec_of(definition: &Definition, target: &Target) -> Outcome<PipelineSpec> {
    if let Some(spec) = &definition.spec {
        return Ok(spec.clone());
    }
    let queue = target.queue().await?;
    Ok(queue.pipeline(definition.name.as_str(), None).await?.spec)
}
