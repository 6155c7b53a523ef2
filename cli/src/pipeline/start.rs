//! `quorate pipeline run`. It derives the key of a run from the definition and the input, so that the same command continues the
//! same run.

use super::choice::Wanted;
use super::copy::CopyOptions;
use super::definition::Definition;
use super::forecast::Report;
use super::items::ItemOptions;
use super::resume::{self, Resume};
use super::watch::{Mode, WatchOptions, release};
use super::workers::{LocalOptions, Workers};
use crate::connect::{Connection, Target};
use crate::errors::{Failure, Outcome};
use crate::output::Output;
use crate::{local, parse};
use clap::{ArgGroup, Args};
use futures::TryFutureExt as _;
use quorate_runner::agent::Forecast;
use quorate_runner::hashes::cache::Memo;
use quorate_runner::inputs::content::Content;
use quorate_runner::inputs::items::{self as input, Items};
use quorate_runner::inputs::upload::require_store;
use quorate_runner::inputs::{Item as Input, Source};
use quorate_runner::run::feed::Feeder;
use quorate_runner::run::keys::{script_stamps, work_key};
use quorate_runner::run::lost::until_lost;
use quorate_runner::run::stale;
use quorate_work_queue::{Blobs, PipelineSpec, Run, RunView};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;

/// The arguments of `quorate pipeline run`.
#[derive(Debug, Args)]
#[command(
    group(ArgGroup::new("waiting").args(["watch", "to", "local"]).multiple(true)),
    mut_arg("exit_when_held", |arg| arg.requires("waiting")),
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
    /// Show how many jobs of each stage would run, and why; starts and stores nothing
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

/// A command whose arguments are checked.
struct Checked<'a> {
    args: Start,
    target: &'a Target,
    output: Output,
    definition: Definition,
    params: BTreeMap<String, String>,
    /// The workers of a local run.
    workers: Option<Workers>,
    /// The digests of their images.
    images: BTreeMap<String, String>,
}

impl Start {
    pub(crate) async fn run(self, target: &Target, output: Output) -> Outcome {
        let (definition, items) = (Definition::of(&self.pipeline)?, self.items.parse()?);
        let stdin = self.lines.then_some(Source::Lines);
        let stdin = stdin.or(self.json_lines.then_some(Source::JsonLines));
        let inputs = input::read(&self.inputs, stdin).map_err(Failure::usage)?;
        let workers = target
            .local
            .then(|| self.workers.prepare(&self.pipeline, &definition));
        let (workers, name) = (workers.transpose()?, definition.name.clone());
        let spec = match definition.spec.clone() {
            Some(spec) => spec,
            None => {
                target
                    .queue()
                    .await?
                    .pipeline(name.as_str(), None)
                    .await?
                    .spec
            }
        };
        let params = self
            .param
            .iter()
            .map(|(name, value)| (name.to_string(), value.to_string()));
        let params = BTreeMap::from_iter(params);
        self.resume.check_stage(&spec)?;
        spec.check_run(&params, None)?;
        stale::warn_of_undeclared_files(&spec, &definition.dir, &self.workers.env());
        stale::warn_of_files_in_params(&spec, &params);
        let images = match &workers {
            Some(workers) => Box::pin(workers.images.digests(&spec, !self.dry_run)).await,
            None => Ok(BTreeMap::new()),
        };
        let command = Checked {
            args: self,
            target,
            output,
            definition,
            params,
            workers,
            images: images.map_err(|error| Failure::config(error.detail))?,
        };
        let (copy, is_dry) = (&command.args.copy, command.args.dry_run);
        if !spec.is_edition_2() {
            if is_dry {
                return Err(Failure::usage(
                    "--dry-run needs the cache of edition 2; write edition = 2 at the top of the file",
                ));
            }
            copy.check(&name, false, None, &[])?;
            let inputs = Vec::from_iter(inputs.into_iter().map(|(input, _)| input));
            return Box::pin(command.run_edition_1(inputs, &items)).await;
        }
        let content = Content::new(inputs, &items, copy.to.as_deref())?;
        copy.check(&name, true, content.root.as_deref(), &content.paths())?;
        match is_dry {
            true => Box::pin(command.forecast(content, &spec)).await,
            false => Box::pin(command.run_edition_2(content)).await,
        }
    }
}

impl Checked<'_> {
    /// Returns what the key of a run covers of its local workers: the variables of `--env`, and the images in the same form.
    fn keyed_env(&self) -> Vec<(OsString, OsString)> {
        let mut env = self.args.workers.env();
        let images = self.images.iter();
        env.extend(images.map(|(name, digest)| (format!("image={name}").into(), digest.into())));
        env
    }

    async fn run_edition_1(self, inputs: Vec<Input>, items: &Items) -> Outcome {
        let (args, is_local) = (&self.args, self.target.local);
        let (to, store) = self
            .connect(inputs.iter().any(|it| it.file.is_some()))
            .await?;
        Box::pin(release::compare(&self.args.pipeline, &self.definition)).await?;
        let (fingerprint, env) = (input::fingerprint(&inputs, items)?, self.keyed_env());
        let input = (args.key.as_deref(), fingerprint);
        let opening = args
            .resume
            .open(&to, &self.definition, input, &env, is_local);
        let (run, view) = Box::pin(opening).await?;
        let feeder = Feeder {
            queue: &to.queue,
            store: store.as_ref(),
            run: &run,
            view: &view,
        };
        let feeding = Box::pin(feeder.inputs(inputs, items).err_into());
        self.follow(&to, (&run, &view), feeding, None, async {})
            .await
    }

    async fn run_edition_2(mut self, content: Content) -> Outcome {
        if Box::pin(self.run_once(content.clone())).await? {
            resume::say(
                "the workers may have changed during that run, so a new one checks its results against the cache",
            );
            Box::pin(self.run_once(content)).await?;
        }
        Ok(())
    }

    /// Returns whether the command has completed an earlier run on a cluster, which a second run can check without repeating valid work.
    async fn run_once(&mut self, mut content: Content) -> Outcome<bool> {
        let (to, store) = self.connect(!content.files.is_empty()).await?;
        let store = match store {
            None => readable_store(&to).await,
            store => store,
        };
        let (queue, store, is_local) = (&to.queue, store.as_ref(), self.target.local);
        let mut memo = Memo::load(is_local);
        self.definition.hash_files(&mut memo).await?;
        Box::pin(release::compare(&self.args.pipeline, &self.definition)).await?;
        content.hash(&mut memo).await?;

        let (args, definition) = (&self.args, &self.definition);
        let stored = resume::store(&to, definition, is_local).await?;
        let (fingerprint, env) = (content.fingerprint(&self.params), self.keyed_env());
        let stamps = script_stamps(&stored.spec, &definition.dir, &env);
        let wanted = Wanted {
            queue,
            store,
            definition,
            stored: &stored,
            options: &args.resume,
            params: &self.params,
            fingerprint,
            is_local,
        };
        let run = match &args.key {
            Some(key) => Box::pin(wanted.by_own_key(key)).await?,
            None => {
                let key = work_key(
                    &stored.spec,
                    fingerprint,
                    &stamps,
                    is_local.then_some(&env[..]),
                );
                Box::pin(wanted.by_work(&key)).await?
            }
        };

        let (view, paths) = (run.view().await?, content.paths());
        let feeder = Feeder {
            queue,
            store,
            run: &run,
            view: &view,
        };
        let feeding = Box::pin(feeder.content(content, memo).err_into());
        let review = Box::pin(async {
            if let Ok(view) = run.view().await {
                let now = script_stamps(&stored.spec, &definition.dir, &env);
                stale::warn_of_changed_work(
                    &view,
                    (&stamps[..], &now[..]),
                    args.resume.resume,
                    args.key.is_some(),
                );
                stale::warn_of_small_cache(&stored.spec, &run, store).await;
            }
        });
        self.follow(&to, (&run, &view), feeding, Some(&paths[..]), review)
            .await?;
        let is_chosen = args.key.is_some() || args.resume.resume || args.resume.from.is_some();
        let is_watched = args.watch || args.copy.to.is_some();
        if is_local || is_chosen || !is_watched || !run.is_existing() {
            return Ok(false);
        }
        Ok(super::choice::is_cheap_to_repeat(
            &stored.spec,
            &run.view().await?,
        ))
    }

    /// Prints what a run would do. `spec` is used if the pipeline has no file.
    async fn forecast(mut self, mut content: Content, spec: &PipelineSpec) -> Outcome {
        let (is_local, mut queue) = (self.target.local, None);
        if !is_local || local::path("log")?.is_dir() {
            let to = self.target.connect().await?;
            let store = readable_store(&to).await;
            queue = Some(match store {
                Some(store) => to.queue.blobs(store),
                None => to.queue,
            });
        }
        let mut memo = Memo::load(is_local).read_only();
        self.definition.hash_files(&mut memo).await?;
        content.hash(&mut memo).await?;
        Box::pin(release::compare(&self.args.pipeline, &self.definition)).await?;
        let env = self.args.workers.env();
        let forecast = Forecast {
            queue: queue.as_ref(),
            pipeline: &self.definition.name,
            spec: self.definition.spec.as_ref().unwrap_or(spec),
            dir: &self.definition.dir,
            env: is_local.then_some(&env[..]),
            images: is_local.then_some(&self.images),
            params: &self.params,
            from: self.args.resume.from.as_ref(),
        };
        let (pipeline, items) = (self.definition.name.clone(), content.items.len());
        let stages = Box::pin(forecast.run(content.items)).await?;
        self.output.print(&Report {
            pipeline,
            items,
            stages,
        })
    }

    /// Creates the local state if it is needed, and connects. Opens the blob store if the input has files.
    async fn connect(&self, has_files: bool) -> Outcome<(Connection, Option<Blobs>)> {
        if self.target.local {
            local::create()?;
        }
        let to = self.target.connect().await?;
        if !has_files {
            return Ok((to, None));
        }
        let store = require_store(to.blobs().await?).map_err(|failure| {
            Failure::config(format!("{failure}. With --local, a run needs no store"))
        })?;
        Ok((to, Some(store)))
    }

    /// Adds the input. If the command waits, this also watches the run, delivers its results, and then awaits `review`. `paths` are
    /// the input files in edition 2, in which a held run delivers too.
    async fn follow(
        &self,
        to: &Connection,
        (run, view): (&Run, &RunView),
        feeding: impl Future<Output = Outcome>,
        paths: Option<&[PathBuf]>,
        review: impl Future<Output = ()>,
    ) -> Outcome {
        let (args, output) = (&self.args, self.output);
        if !args.watch && !self.target.local && args.copy.to.is_none() {
            feeding.await?;
            return output.print(&run.view().await?);
        }
        let mode = match self.target.local {
            true => Mode::Local,
            false => Mode::Cluster("the same command continues it"),
        };
        let deliver = || Box::pin(args.copy.deliver(to, run, paths, output));
        let when_stuck = || async {
            let dir = paths.and(args.copy.to.as_ref())?;
            Some(match deliver().await {
                Ok(_) => format!("the results so far are in {}\n", dir.display()),
                Err(failure) => format!("cannot write the results so far: {failure}\n"),
            })
        };
        let watching =
            Box::pin(
                args.watching
                    .follow(&to.queue, (run, view), mode, output, when_stuck),
            );
        let waiting = Box::pin(async {
            let store = match paths {
                Some(_) => readable_store(to).await,
                None => None,
            };
            let ((), held) = tokio::select! {
                ended = futures::future::try_join(feeding, watching) => ended?,
                failure = Box::pin(until_lost(&to.queue, store, run)) => return Err(failure.into()),
            };
            let delivered = match held.is_none() || paths.is_some() {
                true => deliver().await.map(drop),
                false => Ok(()),
            };
            review.await;
            match (held, delivered) {
                (Some(held), Err(failure)) => Err(Failure::refused(format!("{failure}\n{held}"))),
                (Some(held), Ok(())) => Err(held),
                (None, delivered) => delivered,
            }
        });
        match &self.workers {
            Some(workers) => Box::pin(workers.run_during(to, view, waiting)).await,
            None => waiting.await,
        }
    }
}

/// Returns the blob store if this client can open it. A run without input files does not depend on that.
async fn readable_store(to: &Connection) -> Option<Blobs> {
    to.existing_blobs().await.ok().flatten()
}
