//! `quorate pipeline run`: passes its flags to the builder of the runner, which chooses the run, and shows that run.

use super::forecast::Report;
use super::options::{CopyOptions, ItemOptions, LocalOptions, Resume};
use super::watch::{Mode, WatchOptions, release};
use super::workers;
use crate::connect::{Connection, Target};
use crate::errors::{Failure, Outcome};
use crate::output::Output;
use crate::{local, parse};
use clap::Args;
use quorate_core::text::count;
use quorate_runner::definition::Definition;
use quorate_runner::{Ending, LocalHost, PipelineRef, Prune, RunBuilder, StartedRun};
use quorate_work_queue::workers::CancellationToken;
use std::sync::Arc;

/// The arguments of `quorate pipeline run`.
#[derive(Debug, Args)]
#[command(
    mut_arg("to", |arg| arg.help("Watch the run, and write its results to this directory")),
    mut_arg("from", |arg| arg.help("Run this stage and the later ones again, even if their results are stored")),
)]
pub(crate) struct Start {
    /// The file of the pipeline, which is stored in the cluster, or the name of a stored pipeline
    #[arg(value_name = "FILE|NAME")]
    pipeline: String,
    /// The items: files, directories, patterns for them, or JSON payloads; a directory is one item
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
    /// Show the stages until the run ends or cannot progress; exits 0 only if it was completed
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
        let pipeline = PipelineRef::of_argument(&self.pipeline);
        // A local state is opened only for a valid request, so that a mistake leaves nothing behind.
        let (builder, cluster) = if target.local {
            (RunBuilder::local(local::DIR, pipeline.clone()), None)
        } else {
            let cluster = target.connect().await?;
            (cluster.runner().run(pipeline.clone()), Some(cluster))
        };
        if target.local
            && let Some(spec) = Definition::of(&self.pipeline)?.spec
        {
            self.workers.stage_options().check(&spec)?;
        }
        let builder = self.add_to(builder)?;
        if self.dry_run {
            return self.forecast(builder, &pipeline, output).await;
        }

        let request = builder.validate(&output.events()).await?;
        let to = match cluster {
            Some(cluster) => cluster,
            None => target.connect_or_create().await?,
        };
        let _queries = to.host.as_ref().and_then(LocalHost::serve_queries);
        release::compare(&pipeline, &request.hashed_spec().await?, output).await?;
        let runner = to.runner();
        if !self.watch && !target.local && self.copy.destination().is_none() {
            return output.print(&request.submit(&runner).await?);
        }
        let mut started = request.start(&runner).await?;
        loop {
            let ending = self.follow(&started, &to, output).await?;
            match started.successor(&ending).await? {
                Some(next) => started = next,
                None => return Ok(()),
            }
        }
    }

    /// Passes the flags to the builder.
    fn add_to(&self, mut run: RunBuilder) -> Outcome<RunBuilder> {
        run = self.inputs.iter().fold(run, RunBuilder::inputs);
        run = self.exclude.iter().fold(run, RunBuilder::exclude);
        if self.lines {
            run = run.lines();
        }
        if self.json_lines {
            run = run.json_lines();
        }
        if let Some(key) = &self.key {
            run = run.key(key);
        }
        for (name, value) in &self.param {
            run = run.param(name, value);
        }
        if let Some(to) = self.copy.destination() {
            run = run.to(to.dir).prune(to.prune);
        }
        run = self.items.add_to(run);
        run = self.resume.add_to(run);
        self.workers.add_to(run)
    }

    /// Prints what a run would do.
    async fn forecast(&self, run: RunBuilder, pipeline: &PipelineRef, output: Output) -> Outcome {
        let dry = run.dry_run(&output.events()).await?;
        release::compare(pipeline, &dry.spec, output).await?;
        let blocked = dry.removals.blocked.len() as u64;
        output.print(&Report {
            pipeline: dry.pipeline,
            items: dry.items,
            stages: dry.stages,
            removals: dry.removals,
            prunes: self
                .copy
                .destination()
                .is_some_and(|to| to.prune != Prune::No),
        })?;
        if blocked > 0 {
            let results = count(blocked, "result");
            return Err(Failure::refused(format!(
                "the run would fail to write {results}"
            )));
        }
        Ok(())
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
        let run = (&started.run, &started.first);
        let watching = Box::pin(self.watching.follow(to, run, mode, output));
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
