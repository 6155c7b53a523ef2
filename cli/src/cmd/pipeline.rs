//! `quorate pipeline`: pipelines, their workers, and their runs.

use super::work::WorkerOptions;
use crate::confirm::{cluster_name, confirm};
use crate::connect::{Connection, Target};
use crate::errors::{Failure, Outcome};
use crate::local;
use crate::output::Output;
use crate::pipeline::clean::Clean;
use crate::pipeline::options::Resume;
use crate::pipeline::results::Results;
use crate::pipeline::shell::Shell;
use crate::pipeline::start::Start;
use crate::pipeline::watch::{Mode, WatchOptions};
use crate::pipeline::{graph, image_env, workers};
use crate::runtime::block_on;
use crate::view::{List, Page, RunReport, nodes};
use clap::{Args, Subcommand};
use quorate_runner::agent::{self, Images, JobExecutor, OwnImage};
use quorate_runner::definition::{self, Definition};
use quorate_runner::{PipelineRef, warn_of_commands};
use quorate_work_queue::Error;
use quorate_work_queue::pipelines::{Run, RunId, Stage};
use quorate_work_queue::queues::Name;
use std::path::{Path, PathBuf};

/// Run a pipeline over files, on this host or on a cluster
///
/// A pipeline is a file in TOML or YAML with stages, each of which runs a command for every item. With --local, it needs no
/// server. On a cluster, `quorate pipeline work` runs the commands.
#[derive(Debug, Args)]
#[command(after_help = r#"Example:
  quorate pipeline run shout.toml *.txt --local --to out
With this shout.toml:
  [[stages]]
  name = "shout"
  shell = 'tr a-z A-Z < "$WORK_INPUT" > "$WORK_OUTPUT_DIR/$WORK_INPUT_STEM.txt"'

`quorate pipeline work --help` lists the variables that a stage receives."#)]
pub(crate) struct Pipeline {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a worker for the stages of a pipeline
    #[command(after_help = "Examples:
  quorate pipeline work words.toml --slots 4
  quorate pipeline work film.toml --stage encode --provides gpu=2

A stage is a command as for `quorate work`, whose result.json and output files are the next item.
It also receives these variables:
  WORK_RUN, WORK_STAGE    the run and the stage
  WORK_EMIT_FILE          each line that the command appends becomes an item
  WORK_OUTPUT_DIR/items/  each entry becomes an item, at once if it is renamed into place
  WORK_ROUTE_FILE         a splitter writes the routes of its item here, one per line
  WORK_MANIFEST_FILE      for a join or reduce stage: its items, whose payloads are the lines of
                          WORK_ITEM_FILE, and whose files are in WORK_INPUT_DIR
  WORK_INPUT              the file of the item, if it has exactly one
  WORK_INPUT_STEM         the name of that file, without its extension
  WORK_ORIGIN_STEM        the same for the input of the run from which the item comes
  WORK_PARAM_NAME         the value of each parameter
  WORK_FILES_DIR          the declared files
A filter keeps its item with exit code 0, and drops it with its drop_exit_code.")]
    Work(Box<Work>),
    /// Run a pipeline, or continue the run that the same command has started
    #[command(after_help = "Examples:
  quorate pipeline run words.toml books/*.txt --local --to out
  quorate pipeline run words.toml books/*.txt --watch
  quorate pipeline run films.toml 'in/**/*.mkv' --local --param crf=28 --dry-run
  quorate pipeline run greet '{\"to\":\"ada\"}' --key monday
  seq 1000 | quorate pipeline run numbers.toml --json-lines")]
    Run(WithClient<Box<Start>>),
    /// Check a pipeline, and draw its stages
    #[command(
        after_help = "Examples:\n  quorate pipeline show words.toml\n  quorate pipeline show words --svg > words.svg"
    )]
    Show(WithClient<Show>),
    /// Store the file of a pipeline in the cluster; later runs use it
    #[command(after_help = "Example:\n  quorate pipeline apply words.toml")]
    Apply(WithClient<Apply>),
    /// List the stored pipelines
    #[command(after_help = "Example:\n  quorate pipeline list")]
    List(Target),
    /// Delete a pipeline whose runs are all final; on a cluster, its queues remain
    #[command(after_help = "Example:\n  quorate pipeline delete words")]
    Delete(WithClient<Delete>),
    /// Free the space of the cache and of the final runs; unfinished runs and copied results stay
    #[command(
        after_help = "Examples:\n  quorate pipeline clean --local\n  quorate pipeline clean words"
    )]
    Clean(WithClient<Clean>),
    /// List the runs of a pipeline, oldest first
    #[command(after_help = "Example:\n  quorate pipeline runs words")]
    Runs(WithClient<Runs>),
    /// Show a run: the state, counts and rate of each stage, and the time left
    #[command(after_help = "Example:\n  quorate pipeline get words r10000000000000003")]
    Get(WithClient<RunArgs>),
    /// Watch a run until it ends or cannot progress; exits 0 only if it was completed
    #[command(after_help = "Example:\n  quorate pipeline watch words && echo done")]
    Watch {
        #[command(flatten)]
        run: WithClient<RunArgs>,
        #[command(flatten)]
        options: WatchOptions,
    },
    /// Show or copy the items that have left the last stages of a run; exits 0 only if it was completed
    #[command(
        after_help = "Examples:\n  quorate pipeline results words --lines\n  quorate pipeline results film r10000000000000003 --to out"
    )]
    Results {
        #[command(flatten)]
        run: WithClient<RunArgs>,
        #[command(flatten)]
        results: Results,
    },
    /// Open a shell with the files, variables and image of a job, to try its command
    #[command(after_help = r#"Examples:
  quorate pipeline shell photos.toml j10000000000000007 --local
  echo 'eval "$WORK_COMMAND"' | quorate pipeline shell photos.toml j10000000000000007

WORK_COMMAND has the command of the stage. The queue records nothing, and the files are deleted when the shell ends.
The exit code is that of the shell."#)]
    Shell(WithClient<Shell>),
    /// Run the dead jobs of a run again
    #[command(
        after_help = "Examples:\n  quorate pipeline retry words r10000000000000003\n  quorate pipeline retry words.toml --resume"
    )]
    Retry {
        #[command(flatten)]
        run: WithClient<RunArgs>,
        #[command(flatten)]
        resume: Resume,
    },
    /// Cancel a run and its jobs
    #[command(
        after_help = "Example:\n  quorate pipeline cancel words r10000000000000003",
        mut_arg("run", |arg| arg.required(true).help("The run")),
    )]
    Cancel(WithClient<RunArgs>),
}

/// Arguments with the settings of a client. A worker has other settings, so these cannot belong to the parent command.
#[derive(Debug, Args)]
#[group(skip)]
struct WithClient<T: Args> {
    #[command(flatten)]
    args: T,
    #[command(flatten)]
    client: Target,
}

#[derive(Debug, Args)]
struct Work {
    /// The file of the pipeline; the worker runs only its commands
    file: PathBuf,
    /// Run only these stages, and those that share their queues
    #[arg(long, value_name = "STAGE", num_args = 1.., value_delimiter = ',')]
    stage: Vec<Name>,
    /// Serve only these shards, from 0
    #[arg(long, value_name = "N", num_args = 1.., value_delimiter = ',')]
    shard: Vec<u32>,
    /// This worker already runs in this image, and starts no containers; results are cached only if it has a digest
    #[arg(long, value_name = "IMAGE", conflicts_with = "engine")]
    in_image: Option<String>,
    /// The variables of that image for the commands, as `env -0` prints them
    #[arg(long, value_name = "FILE")]
    image_env: Option<PathBuf>,
    #[command(flatten)]
    options: WorkerOptions,
}

#[derive(Debug, Args)]
struct Show {
    /// The file of the pipeline, or the name of a stored one
    #[arg(value_name = "FILE|NAME")]
    pipeline: String,
    /// Print a picture in SVG
    #[arg(long)]
    svg: bool,
}

#[derive(Debug, Args)]
struct Apply {
    /// The file of the pipeline, in TOML or YAML
    file: PathBuf,
}

#[derive(Debug, Args)]
struct Delete {
    /// The pipeline
    #[arg(value_name = "FILE|NAME")]
    pipeline: String,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

#[derive(Debug, Args)]
struct Runs {
    /// The pipeline
    #[arg(value_name = "FILE|NAME")]
    pipeline: String,
    /// Maximum number of runs
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    limit: u32,
}

#[derive(Debug, Args)]
struct RunArgs {
    /// The pipeline
    #[arg(value_name = "FILE|NAME")]
    pipeline: String,
    /// The run; by default the one that was last started or asked for
    run: Option<RunId>,
}

impl WithClient<RunArgs> {
    async fn open(&self) -> Outcome<(Connection, Run)> {
        self.open_with(Target::connect).await
    }

    async fn open_to_read(&self) -> Outcome<(Connection, Run)> {
        self.open_with(Target::connect_to_read).await
    }

    async fn open_with(
        &self,
        connect: impl AsyncFnOnce(&Target) -> Outcome<Connection>,
    ) -> Outcome<(Connection, Run)> {
        let has_local_state = !self.client.local && Path::new(local::DIR).is_dir();
        self.find(connect)
            .await
            .map_err(|failure| match has_local_state {
                true => Failure::new(
                    failure.exit,
                    format!("{failure}\nFor a run in {}/, add --local.", local::DIR),
                ),
                false => failure,
            })
    }

    async fn find(
        &self,
        connect: impl AsyncFnOnce(&Target) -> Outcome<Connection>,
    ) -> Outcome<(Connection, Run)> {
        let name = Definition::of(&self.args.pipeline)?.name;
        let to = connect(&self.client).await?;
        let queue = &to.queue;
        let id = match self.args.run {
            Some(id) => Some(id),
            None => queue
                .runs(name.as_str(), usize::MAX)
                .await?
                .into_iter()
                .max_by_key(|run| run.requested.unwrap_or(run.created))
                .map(|run| run.id),
        };
        let none = format!("pipeline {name} has no run; start one with `quorate pipeline run`");
        let run = queue.open_run(name.as_str(), id.ok_or(Failure::refused(none))?)?;
        Ok((to, run))
    }
}

impl Pipeline {
    pub(crate) fn run(self, output: Output) -> Outcome {
        match self.command {
            Command::Work(work) => work.run(output),
            Command::Run(WithClient { args, client }) => {
                let run = Box::pin(args.run(&client, output));
                if client.local {
                    workers::block_on(run)
                } else {
                    block_on(run)
                }
            }
            Command::Show(WithClient { args, client }) => block_on(async {
                let definition = Definition::of(&args.pipeline)?;
                if let Some(flag) = client.flag().filter(|_| definition.spec.is_some()) {
                    return Err(Failure::usage(format!(
                        "{flag} has no effect on a file; remove {flag}, or pass the name {} to show the stored pipeline",
                        definition.name
                    )));
                }
                let spec = match definition.spec {
                    Some(spec) => spec,
                    None => {
                        client
                            .queue()
                            .await?
                            .pipeline(definition.name.as_str(), None)
                            .await?
                            .spec
                    }
                };
                if !args.svg {
                    return output.print(&spec);
                }
                let svg = graph::svg(definition.name.as_str(), &nodes(&spec));
                output.print_text(&svg, &serde_json::json!({"svg": svg}))
            }),
            Command::Apply(WithClient { args, client }) => block_on(async {
                let runner = client.connect().await?.runner();
                output.print(&runner.apply(&args.file, &output.events()).await?)
            }),
            Command::List(client) => {
                block_on(async { output.print(&List(client.queue().await?.pipelines().await?)) })
            }
            Command::Delete(WithClient { args, client }) => block_on(async {
                let name = Definition::of(&args.pipeline)?.name;
                let to = client.connect().await?;
                let cluster = if client.local {
                    format!("The state in {}/", local::DIR)
                } else {
                    cluster_name(&to.settings)
                };
                let question = format!(
                    "{cluster} loses the definition and the cached results of {name}, but no job. Delete the pipeline {name}?"
                );
                confirm(output, args.yes, &question)?;
                to.queue.delete_pipeline(name.as_str()).await?;
                if let Some(host) = &to.host
                    && let Err(failure) = host.clean_up().await
                {
                    output.warn(format!("cannot delete the unused files: {failure}"));
                }
                output.deleted(name.as_str())
            }),
            Command::Clean(WithClient { args, client }) => {
                block_on(Box::pin(args.run(&client, output)))
            }
            Command::Runs(WithClient { args, client }) => block_on(async {
                let name = Definition::of(&args.pipeline)?.name;
                let queue = client.queue().await?;
                let runs = async |limit| queue.runs(name.as_str(), limit).await;
                Page::read(args.limit, runs)
                    .await?
                    .print(output, "raise --limit")
            }),
            Command::Get(run) => block_on(async {
                let (to, run) = run.open_to_read().await?;
                output.print(&RunReport::read(&to.queue, run.view().await?, None).await)
            }),
            Command::Watch { run, options } => block_on(async {
                run.client.check_watchable()?;
                let (to, run) = run.open().await?;
                let view = run.view().await?;
                let mode = Mode::Cluster("`quorate pipeline watch` shows it again");
                options.watch(&to, (&run, &view), mode, output).await
            }),
            Command::Results { run, results } => block_on(async {
                let pipeline = PipelineRef::of_argument(&run.args.pipeline);
                let (to, run) = if results.is_copy() {
                    run.open().await?
                } else {
                    run.open_to_read().await?
                };
                results.run(&to, pipeline, &run, output).await
            }),
            Command::Shell(WithClient { args, client }) => {
                block_on(Box::pin(args.run(&client, output)))
            }
            Command::Retry { run, resume } => block_on(async {
                let pipeline = PipelineRef::of_argument(&run.args.pipeline);
                let (to, run) = run.open().await?;
                to.runner()
                    .retry(pipeline, run.id(), &resume.options(), &output.events())
                    .await?;
                output.print(&run.view().await.map_err(Error::after_execution)?)
            }),
            Command::Cancel(run) => block_on(async {
                let (_, run) = run.open().await?;
                run.cancel().await?;
                output.print(&run.view().await.map_err(Error::after_execution)?)
            }),
        }
    }
}

impl Work {
    fn run(self, output: Output) -> Outcome {
        let (name, spec) = definition::read(&self.file)?;
        self.options.stage_options().check(&spec)?;
        let shards = spec
            .stages
            .iter()
            .filter_map(|stage| stage.shards)
            .max()
            .unwrap_or(0);
        if let Some(shard) = self.shard.iter().find(|shard| **shard >= shards) {
            let text =
                format!("--shard {shard}: the pipeline has {shards} shards, numbered from 0");
            return Err(Failure::usage(text));
        }
        let dir = self.file.parent().unwrap_or(&self.file);
        let mut images = Images::with_program(self.options.engine.clone());
        let env = self
            .image_env
            .as_deref()
            .map_or(Ok(Vec::new()), image_env::read)?;
        images.own = self.in_image.map(|reference| OwnImage { reference, env });
        // The agent replaces it for each stage. Only its kind matters here.
        let has_command = spec.stages.iter().any(|stage| !stage.command.is_empty());
        let task = if has_command {
            JobExecutor::Command(Vec::new())
        } else {
            JobExecutor::Http(String::new())
        };
        self.options.run(
            name.as_str(),
            task,
            output,
            async |queue, mut config, shutdown| {
                warn_of_commands(&spec, dir, &config.env, &output.events());
                if !self.shard.is_empty() {
                    let shards = Vec::from_iter(self.shard.iter().map(u32::to_string));
                    config.provides = config
                        .provides
                        .labels(Stage::SHARD, shards.iter().map(String::as_str));
                }
                agent::run_stages_in(
                    &images,
                    queue,
                    (&name, &spec, dir),
                    &self.stage,
                    config,
                    shutdown,
                )
                .await
            },
        )
    }
}
