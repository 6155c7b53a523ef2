//! One request for a run, from the options of a [`RunBuilder`](crate::RunBuilder) to its results.
//!
//! [`RunRequest::validate`] finds the mistakes that need no queue, and changes nothing. [`ValidatedRun::start`] hashes the inputs,
//! makes a `plan`, and chooses the run. [`StartedRun::follow`] adds the inputs, runs the local workers, and delivers the results.

mod feed;
mod old_order;
mod old_run;
mod outdated;
mod plan;
mod spill;
mod stale;
mod started;
mod workers;

pub use stale::warn_of_commands;
pub use started::{Ending, StartedRun};
pub(crate) use workers::{LocalWorkers, WorkerOptions};

use crate::agent::{KnownRecipes, StageForecast};
use crate::choice::key::{Env, env_hash, work_key};
use crate::choice::{Chooser, Key, ResumeOptions, RunCriteria, environment};
use crate::definition::Definition;
use crate::error::Result;
use crate::event::Events;
use crate::hashes::{HashCache, LocalFiles};
use crate::inputs::content::Content;
use crate::inputs::upload::require_store;
use crate::inputs::{Inputs, Items};
use crate::local;
use crate::results::{Delivery, Destination, InputFiles, Removals};
use crate::runner::Runner;
use plan::{Plan, Planner, Trust};
use quorate_core::error::Hint;
use quorate_work_queue::Queue;
use quorate_work_queue::errors::Code;
use quorate_work_queue::files::Blobs;
use quorate_work_queue::pipelines::{PipelineSpec, Run, RunView};
use quorate_work_queue::queues::Name;
use stale::Stamps;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

/// The number of items from which the client of a cluster learns what has changed, if it needs no plan for all of them.
const SAMPLE_ITEMS: usize = 100;

/// What a user asks for.
pub(crate) struct RunRequest {
    pub(crate) definition: Definition,
    pub(crate) inputs: Inputs,
    pub(crate) items: Items,
    /// The key of the run, instead of the derived one.
    pub(crate) key: Option<String>,
    /// The parameters that the run overrides.
    pub(crate) params: BTreeMap<String, String>,
    pub(crate) resume: ResumeOptions,
    pub(crate) destination: Option<Destination>,
    /// The workers of a local run. On a cluster, there are none.
    pub(crate) workers: Option<LocalWorkers>,
    /// Whether the request is only for a [forecast](ValidatedRun::forecast), which stores nothing.
    pub(crate) is_dry: bool,
    pub(crate) events: Events,
}

/// A request whose arguments are checked.
pub struct ValidatedRun {
    request: RunRequest,
    /// The definition in the file, or the stored one if there is no file.
    spec: PipelineSpec,
    /// The items, whose files are not hashed yet.
    content: Content,
    /// The digests of the images of local workers.
    images: BTreeMap<String, String>,
    hashes: HashCache,
    delivery: Option<Delivery>,
}

/// What a dry run predicts.
#[derive(Debug)]
#[non_exhaustive]
pub struct DryRun {
    /// The name of the pipeline.
    pub pipeline: Name,
    /// The definition that the run would have.
    pub spec: PipelineSpec,
    /// The number of items in the input.
    pub items: usize,
    /// The stages that have jobs.
    pub stages: Vec<StageForecast>,
    /// What the run would remove from the directory of its results.
    pub removals: Removals,
}

impl RunRequest {
    /// Checks the request against the definition `spec`.
    pub(crate) async fn validate(self, spec: PipelineSpec) -> Result<ValidatedRun> {
        self.resume.check_stage(&spec)?;
        spec.check_run(&self.params, None)?;
        stale::warn_of_commands(&spec, &self.definition.dir, self.env(), &self.events);
        let images = match &self.workers {
            Some(workers) => workers.image_digests(!self.is_dry).await?,
            None => BTreeMap::new(),
        };

        let content = self.content(self.inputs.clone(), &spec)?;
        let mut delivery = None;
        if let Some(destination) = &self.destination {
            let variables = self.workers.as_ref().map(|workers| env_hash(workers.env()));
            let files = InputFiles::new(&content, variables.as_deref());
            delivery = Some(Delivery::prepare(destination, &self.definition, files)?);
        }
        let mut hashes = HashCache::load(self.state_dir());
        if self.is_dry {
            hashes = hashes.read_only();
        }
        Ok(ValidatedRun {
            request: self,
            spec,
            content,
            images,
            hashes,
            delivery,
        })
    }

    /// Makes the items for a definition.
    fn content(&self, inputs: Inputs, spec: &PipelineSpec) -> Result<Content> {
        let state = self.state_dir().unwrap_or(Path::new(local::DIR));
        let results = self.destination.as_ref().map(|to| to.dir.as_path());
        Content::new(inputs, &self.items, spec, state, results)
    }

    fn state_dir(&self) -> Option<&Path> {
        self.workers.as_ref().map(LocalWorkers::state_dir)
    }

    /// Returns the variables of the local workers.
    fn env(&self) -> &Env {
        self.workers.as_ref().map_or(&[], LocalWorkers::env)
    }

    /// Whether the local workers give files to an endpoint.
    fn has_http_files(&self) -> bool {
        self.workers
            .as_ref()
            .is_some_and(LocalWorkers::has_http_files)
    }
}

impl ValidatedRun {
    /// Returns the definition with the present hashes of its declared files.
    pub async fn hashed_spec(&self) -> Result<PipelineSpec> {
        let of_file = self.hashed_definition().await?.spec;
        Ok(of_file.unwrap_or_else(|| self.spec.clone()))
    }

    async fn hashed_definition(&self) -> Result<Definition> {
        let mut definition = self.request.definition.clone();
        definition
            .hash_files(&self.hashes, &self.request.events)
            .await?;
        Ok(definition)
    }

    /// Starts the run on a cluster and adds its input, without waiting for its jobs.
    pub async fn submit(&self, runner: &Runner) -> Result<RunView> {
        let started = self.start(runner).await?;
        started.feed().await?;
        Ok(started.run.view().await?)
    }

    /// Stores the definition, and chooses the run. A new one has no items yet.
    pub async fn start<'a>(&'a self, runner: &'a Runner) -> Result<StartedRun<'a>> {
        // Such a run cannot be replaced if its plan turns out to be wrong.
        if self.request.key.is_some() || self.request.resume.resume {
            return self.start_with(runner, Trust::Nothing).await;
        }
        self.start_with(runner, Trust::Forecast).await
    }

    async fn start_with<'a>(&'a self, runner: &'a Runner, trust: Trust) -> Result<StartedRun<'a>> {
        let request = &self.request;
        let store = self.open_store(runner).await?;
        let definition = self.hashed_definition().await?;
        let known = runner.queue.pipeline(definition.name.as_str(), None).await;
        let had_no_cache = known.as_ref().is_ok_and(|known| !known.spec.is_edition_2());
        let is_new = known.is_err_and(|error| error.code == Code::NotFound);
        if !is_new
            && let Some(started) = Box::pin(self.continue_old_run(runner, store.as_ref())).await?
        {
            return Ok(started);
        }
        if had_no_cache && self.spec.is_edition_2() {
            let name = &definition.name;
            let text = format!("pipeline {name} has had no cache so far, so all jobs run");
            request.events.notice(text);
        }

        let content = Box::pin(self.hashed_in_order(runner, is_new)).await?;
        let stored = definition.store_for_run(runner, &request.events).await?;
        let env = self.keyed_env();
        let stamps = Stamps::take(&stored.spec, request);
        let environment = environment::of(&definition);
        let queue = with_store(runner, store.clone());
        let cache = (!is_new).then_some(&queue);
        let plan = Box::pin(self.plan(runner, cache, &stored.spec, &content, trust)).await;

        let local_env = runner.is_local().then_some(env.as_slice());
        let fingerprint = content.fingerprint(&request.params);
        let derived = work_key(&stored.spec, fingerprint, &stamps.for_key(), local_env);
        let chooser = Chooser {
            queue: &runner.queue,
            stored: &stored,
            options: &request.resume,
            environment: &environment,
            is_local: runner.is_local(),
            events: &request.events,
        };
        let run =
            Box::pin(self.choose(&chooser, &queue, (&derived, &content), plan.as_ref())).await?;
        Ok(StartedRun {
            validated: self,
            runner,
            first: run.view().await?,
            run,
            spec: stored.spec,
            store,
            content,
            stamps,
            environment,
            plan,
            trust,
            predecessors: 0,
        })
    }

    /// Hashes the input files, which then stand in for their copies in the store of the runner.
    async fn hashed(&self, mut content: Content, runner: Option<&Runner>) -> Result<Content> {
        content.hash(&self.hashes, &self.request.events).await?;
        if let Some(runner) = runner {
            runner.local_files().add_inputs(&self.hashes);
        }
        Ok(content)
    }

    /// Returns the plan for all items, and says what has changed. Without a plan, the run needs all its files in the store.
    async fn plan(
        &self,
        runner: &Runner,
        queue: Option<&Queue>,
        spec: &PipelineSpec,
        content: &Content,
        trust: Trust,
    ) -> Option<Plan> {
        let is_needed = queue.is_some() && (runner.is_local() || self.delivery.is_some());
        let mut items = content.items.as_slice();
        if !is_needed {
            items = &items[..items.len().min(SAMPLE_ITEMS)];
        }
        let recipes = KnownRecipes::load(runner.local_dir());
        let planner = Planner {
            validated: self,
            queue,
            spec,
            recipes: &recipes,
            delivered: runner.local_files(),
            trust,
        };
        let planned = planner.plan(items).await;
        let plan = planned
            .inspect_err(|error| tracing::debug!(%error, "the run has no plan"))
            .ok()?;
        let _best_effort = recipes.save();
        if trust == Trust::Forecast {
            plan.report_changes(&self.request.events);
        }
        is_needed.then_some(plan)
    }

    /// Chooses the run for the hashed input with its derived key. `queue` has the blob store, if there is one.
    async fn choose(
        &self,
        chooser: &Chooser<'_>,
        queue: &Queue,
        (derived, content): (&str, &Content),
        plan: Option<&Plan>,
    ) -> Result<Run> {
        let request = &self.request;
        let store = queue.required_blobs().ok();
        let mut absent_files = None;
        let mut own_store = store.cloned();
        if let Some((plan, store)) = plan.zip(store) {
            if chooser.is_local
                && request.key.is_none()
                && !request.resume.is_requested()
                && let Some(run) = chooser.repeated(derived, &plan.outlook, store).await?
            {
                return Ok(run);
            }
            absent_files = plan
                .store_list(queue, chooser.is_local, content, &request.events)
                .await?;
            own_store = Some(store.clone().with_stand_ins(Some(plan.delivered.clone())));
        }
        let criteria = RunCriteria {
            key: request
                .key
                .as_deref()
                .map_or(Key::Derived(derived), Key::Own),
            fingerprint: content.fingerprint(&request.params),
            params: &request.params,
            absent_files,
            store,
            own_store: own_store.as_ref(),
        };
        chooser.choose(&criteria).await
    }

    /// Predicts the jobs of each stage, and the files that the run removes. Without a runner, nothing is cached.
    pub(crate) async fn forecast(&self, runner: Option<&Runner>) -> Result<DryRun> {
        let request = &self.request;
        let name = request.definition.name.as_str();
        if let Some(runner) = runner
            && runner.queue.pipeline(name, None).await.is_ok()
        {
            self.check_no_old_run(&runner.queue).await?;
        }
        let spec = self.hashed_spec().await?;
        let content = self.hashed(self.content.clone(), runner).await?;
        let store = match runner {
            Some(runner) => runner.readable_store().await,
            None => None,
        };
        let queue = runner.map(|runner| with_store(runner, store.clone()));
        let planner = Planner {
            validated: self,
            queue: queue.as_ref(),
            spec: &spec,
            recipes: &KnownRecipes::load(request.state_dir()),
            delivered: LocalFiles::new(None),
            trust: Trust::Forecast,
        };
        let outlook = Box::pin(planner.plan(&content.items)).await?.outlook;
        let mut removals = Removals::default();
        if let Some(delivery) = &self.delivery {
            let run = (&spec, &request.params, content.fingerprint(&request.params));
            removals = Box::pin(delivery.removals(&outlook, run, store)).await?;
        }
        Ok(DryRun {
            pipeline: request.definition.name.clone(),
            spec,
            items: content.items.len(),
            stages: outlook.stages,
            removals,
        })
    }

    /// Opens the blob store. Only a run with input files needs one. Any other uses it to find lost files.
    async fn open_store(&self, runner: &Runner) -> Result<Option<Blobs>> {
        if self.content.files.is_empty() {
            return Ok(runner.readable_store().await);
        }
        let store = require_store(runner.store.writable().await?);
        let hint = Hint::new("with --local, a run needs no store");
        store.map(Some).map_err(|error| error.with_hint(hint))
    }

    /// Returns what the key of a run covers of its local workers: their variables, and their images and options in the same form.
    fn keyed_env(&self) -> Vec<(OsString, OsString)> {
        let mut env = self.request.env().to_vec();
        for (name, digest) in &self.images {
            env.push((format!("image={name}").into(), digest.into()));
        }
        if self.request.has_http_files() {
            env.push(("option=http-files".into(), OsString::new()));
        }
        env
    }
}

fn with_store(runner: &Runner, store: Option<Blobs>) -> Queue {
    let queue = runner.queue.clone();
    match store {
        Some(store) => queue.blobs(store),
        None => queue,
    }
}
