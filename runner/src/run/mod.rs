//! One request for a run, from its arguments to its results. The command line and [`RunBuilder`](crate::RunBuilder) share it.
//!
//! [`RunRequest::validate`] finds the mistakes that need no queue, and changes nothing. [`ValidatedRun::start`] hashes the inputs
//! and chooses the run. [`StartedRun::follow`] adds the inputs, runs the local workers, and delivers the results.

pub(crate) mod feed;
pub mod stale;
mod started;
mod workers;

pub use started::{Ending, StartedRun};
pub use workers::{LocalWorkers, WorkerOptions};

use crate::agent::{Forecast, StageForecast};
use crate::choice::key::{Env, script_stamps, work_key};
use crate::choice::{Chooser, Key, ResumeOptions};
use crate::definition::Definition;
use crate::edition1;
use crate::error::{Error, Result};
use crate::event::Events;
use crate::hashes::HashCache;
use crate::inputs::content::Content;
use crate::inputs::upload::require_store;
use crate::inputs::{Item as Input, Items};
use crate::local;
use crate::results::{Destination, InputFiles};
use crate::runner::Runner;
use quorate_core::error::Hint;
use quorate_work_queue::{Blobs, PipelineSpec};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

/// What a user asks for.
pub struct RunRequest {
    pub definition: Definition,
    pub items: Items,
    /// The key of the run, instead of the derived one.
    pub key: Option<String>,
    /// The parameters that the run overrides.
    pub params: BTreeMap<String, String>,
    pub resume: ResumeOptions,
    pub destination: Option<Destination>,
    /// The workers of a local run. On a cluster, there are none.
    pub workers: Option<LocalWorkers>,
    /// Whether the request is only for a [forecast](ValidatedRun::forecast), which stores nothing.
    pub is_dry: bool,
    pub events: Events,
}

/// A request whose arguments are checked.
pub struct ValidatedRun {
    request: RunRequest,
    /// The definition in the file, or the stored one if there is no file.
    spec: PipelineSpec,
    input: RunInput,
    /// The digests of the images of local workers.
    images: BTreeMap<String, String>,
    hashes: HashCache,
}

/// The items of a run.
#[derive(Clone)]
enum RunInput {
    Edition1 {
        inputs: Vec<Input>,
        fingerprint: u64,
    },
    Edition2(Content),
}

impl RunRequest {
    /// Checks the request against the definition `spec`. Each input comes with the root of its argument.
    pub async fn validate(
        self,
        spec: PipelineSpec,
        inputs: Vec<(Input, PathBuf)>,
    ) -> Result<ValidatedRun> {
        self.resume.check_stage(&spec)?;
        spec.check_run(&self.params, None)?;
        stale::warn_of_undeclared_files(&spec, &self.definition.dir, self.env(), &self.events);
        stale::warn_of_files_in_params(&spec, &self.params, &self.events);
        let images = match &self.workers {
            Some(workers) => workers.image_digests(!self.is_dry).await?,
            None => BTreeMap::new(),
        };

        let local_dir = self.workers.as_ref().map(LocalWorkers::state_dir);
        let input = if spec.is_edition_2() {
            let state = local_dir.unwrap_or(Path::new(local::DIR));
            let results = self.destination.as_ref().map(|to| to.dir.as_path());
            RunInput::Edition2(Content::new(inputs, &self.items, state, results)?)
        } else if self.is_dry {
            return Err(Error::usage(
                "--dry-run needs the cache of edition 2; write edition = 2 at the top of the file",
            ));
        } else {
            let inputs: Vec<Input> = inputs.into_iter().map(|(input, _)| input).collect();
            // This fills in the templates, whose mistakes must be found before the definition is stored.
            let fingerprint = edition1::fingerprint(&inputs, &self.items)?;
            RunInput::Edition1 {
                inputs,
                fingerprint,
            }
        };
        if let Some(destination) = &self.destination {
            destination.check(&self.definition.name, input.files().as_ref())?;
        }

        let hashes = match input {
            RunInput::Edition1 { .. } => HashCache::default(),
            RunInput::Edition2(_) if self.is_dry => HashCache::load(local_dir).read_only(),
            RunInput::Edition2(_) => HashCache::load(local_dir),
        };
        Ok(ValidatedRun {
            request: self,
            spec,
            input,
            images,
            hashes,
        })
    }

    /// Returns the variables of the local workers.
    fn env(&self) -> &Env {
        self.workers.as_ref().map_or(&[], LocalWorkers::env)
    }
}

impl ValidatedRun {
    /// Returns the definition with the present hashes of its declared files.
    pub async fn hashed_definition(&self) -> Result<Definition> {
        let mut definition = self.request.definition.clone();
        definition
            .hash_files(&self.hashes, &self.request.events)
            .await?;
        Ok(definition)
    }

    /// Stores the definition, and chooses the run. A new one has no items yet.
    pub async fn start<'a>(&'a self, runner: &'a Runner) -> Result<StartedRun<'a>> {
        let request = &self.request;
        let store = self.open_store(runner).await?;
        let definition = self.hashed_definition().await?;
        let mut input = self.input.clone();
        if let RunInput::Edition2(content) = &mut input {
            content.hash(&self.hashes, &request.events).await?;
        }

        let stored = definition.store_for_run(runner, &request.events).await?;
        let chooser = Chooser {
            queue: &runner.queue,
            definition: &definition,
            stored: &stored,
            options: &request.resume,
            is_local: runner.is_local(),
            events: &request.events,
        };
        let env = self.keyed_env();
        let mut stamps = Vec::new();
        let run = match &input {
            RunInput::Edition1 { fingerprint, .. } => {
                edition1::choose(&chooser, request.key.as_deref(), *fingerprint, &env).await?
            }
            RunInput::Edition2(content) => {
                stamps = script_stamps(&stored.spec, &definition.dir, &env);
                let fingerprint = content.fingerprint(&request.params);
                let local_env = runner.is_local().then_some(env.as_slice());
                let derived = work_key(&stored.spec, fingerprint, &stamps, local_env);
                let key = request
                    .key
                    .as_deref()
                    .map_or(Key::Derived(&derived), Key::Own);
                chooser
                    .choose(key, fingerprint, &request.params, store.as_ref())
                    .await?
            }
        };
        Ok(StartedRun {
            validated: self,
            runner,
            first: run.view().await?,
            run,
            spec: stored.spec,
            store,
            input,
            stamps,
        })
    }

    /// Returns the number of items, and predicts the jobs of each stage. Without a runner, nothing is cached.
    pub async fn forecast(&self, runner: Option<&Runner>) -> Result<(usize, Vec<StageForecast>)> {
        let request = &self.request;
        let RunInput::Edition2(mut content) = self.input.clone() else {
            unreachable!("a dry run of edition 1 is not validated");
        };
        let definition = self.hashed_definition().await?;
        content.hash(&self.hashes, &request.events).await?;
        let mut queue = None;
        if let Some(runner) = runner {
            queue = Some(match runner.readable_store().await {
                Some(store) => runner.queue.clone().blobs(store),
                None => runner.queue.clone(),
            });
        }
        let is_local = request.workers.is_some();
        let forecast = Forecast {
            queue: queue.as_ref(),
            pipeline: &definition.name,
            spec: definition.spec.as_ref().unwrap_or(&self.spec),
            dir: &definition.dir,
            env: is_local.then_some(request.env()),
            images: is_local.then_some(&self.images),
            params: &request.params,
            from: request.resume.from.as_ref(),
        };
        Ok((content.items.len(), forecast.run(content.items).await?))
    }

    /// Opens the blob store. Only a run with input files needs one, and edition 2 uses any other to find lost files.
    async fn open_store(&self, runner: &Runner) -> Result<Option<Blobs>> {
        let has_files = match &self.input {
            RunInput::Edition1 { inputs, .. } => inputs.iter().any(|input| input.file.is_some()),
            RunInput::Edition2(content) => !content.files.is_empty(),
        };
        if has_files {
            let store = require_store(runner.store.writable().await?);
            let hint = Hint::new("with --local, a run needs no store");
            return store.map(Some).map_err(|error| error.with_hint(hint));
        }
        match self.input {
            RunInput::Edition1 { .. } => Ok(None),
            RunInput::Edition2(_) => Ok(runner.readable_store().await),
        }
    }

    /// Returns what the key of a run covers of its local workers: their variables, and their images in the same form.
    fn keyed_env(&self) -> Vec<(OsString, OsString)> {
        let mut env = self.request.env().to_vec();
        for (name, digest) in &self.images {
            env.push((format!("image={name}").into(), digest.into()));
        }
        env
    }
}

impl RunInput {
    /// Returns the input files in edition 2, whose directory of results keeps a record of them.
    fn files(&self) -> Option<InputFiles> {
        match self {
            Self::Edition1 { .. } => None,
            Self::Edition2(content) => Some(InputFiles {
                root: content.root.clone(),
                paths: content.paths(),
            }),
        }
    }
}
