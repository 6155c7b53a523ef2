//! A directory with the scripts of a pipeline, a replica in memory, and workers for each run.

use super::Bench;
use futures::TryStreamExt as _;
use quorate_runner::agent::{self, Forecast, Images, KnownRecipes, StageForecast};
use quorate_work_queue::Queue;
use quorate_work_queue::files::{Blob, Blobs};
use quorate_work_queue::pipelines::{Item, ItemView, NewRun, PipelineSpec, RunState};
use quorate_work_queue::queues::Name;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

pub(super) struct Project {
    pub(super) bench: Bench,
    pub(super) queue: Queue,
    pub(super) blobs: Blobs,
    pub(super) images: Images,
    /// Whether the stored pipeline keeps the edition of its file.
    pub(super) has_edition: bool,
}

/// A completed run.
pub(super) struct Ran {
    /// Each payload that is not empty, and `PATH=CONTENT` for each file.
    pub(super) results: Vec<String>,
    pub(super) files: Vec<Blob>,
    /// The number of cached jobs in each stage that has jobs.
    pub(super) cached: Vec<u64>,
    /// The forecast before the run.
    pub(super) forecast: Vec<StageForecast>,
}

impl Project {
    pub(super) async fn new() -> Self {
        let bench = Bench::new(30_000, "");
        let blobs = Blobs::open(bench.config.blobs.as_ref().unwrap()).unwrap();
        let queue = Queue::in_memory().await.unwrap().blobs(blobs.clone());
        Self {
            bench,
            queue,
            blobs,
            images: Images::default(),
            has_edition: true,
        }
    }

    pub(super) fn write(&self, name: &str, text: &str) {
        let path = self.bench.path(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }

    /// Returns an item with one file.
    pub(super) async fn input(&self, name: &str, text: &str) -> Item {
        self.write(name, text);
        let mut item = Item::default();
        item.inputs = vec![self.queue.upload(&self.bench.path(name)).await.unwrap()];
        item.labels = vec![(Item::INPUT.into(), name.into())];
        item
    }

    /// Runs a pipeline, and retries its dead jobs. `@` in its file stands for the directory of the project.
    pub(super) async fn run(&self, name: &str, file: &str, new: NewRun) -> Ran {
        let running = Box::pin(self.run_unbounded(name, file, new));
        tokio::time::timeout(Duration::from_secs(60), running)
            .await
            .expect("the run completes")
    }

    async fn run_unbounded(&self, name: &str, file: &str, new: NewRun) -> Ran {
        let (pipeline, dir) = (Name::new(name).unwrap(), self.bench.dir.path());
        let mut spec = PipelineSpec::from_toml(&file.replace('@', dir.to_str().unwrap())).unwrap();
        spec.edition.take_if(|_| !self.has_edition);
        for stage in &mut spec.stages {
            stage.job.max_attempts = stage.has_jobs().then_some(1);
            for path in &stage.files {
                let stored = self.queue.upload(&dir.join(path)).await.unwrap();
                stage.stored_files.insert(path.clone(), stored);
            }
        }
        spec.check(&pipeline).unwrap();
        let (config, stop) = (self.bench.config.clone(), CancellationToken::new());
        let forecast = Forecast {
            queue: Some(&self.queue),
            pipeline: &pipeline,
            spec: &spec,
            spec_of_workers: &spec,
            dir,
            // With variables, this is a forecast for workers on other hosts.
            env: config.env.is_empty().then_some(&config.env[..]),
            has_http_files: config.endpoint.has_files,
            images: None,
            params: &new.params,
            from: new.from.as_ref(),
            remade: None,
            recipes: &KnownRecipes::default(),
        };
        let forecast = forecast.run(&new.items).await.unwrap().stages;
        self.queue.put_pipeline(name, spec.clone()).await.unwrap();
        let run = self.queue.start_run(name, new).await.unwrap();
        let working = Box::pin(agent::run_stages_in(
            &self.images,
            &self.queue,
            (&pipeline, &spec, dir),
            &[],
            config,
            stop.clone(),
        ));
        let waiting = async {
            let (mut view, mut deaths) = (run.view().await.unwrap(), BTreeMap::new());
            while view.state != RunState::Completed {
                for job in view.stages.iter().flat_map(|stage| &stage.dead_jobs) {
                    let first = deaths.insert(*job, self.queue.get(*job).await.unwrap());
                    assert!(first.is_none(), "{first:?}");
                    self.queue.retry(*job).await.unwrap();
                }
                view = run
                    .next_change(&view, Duration::from_secs(1))
                    .await
                    .unwrap();
            }
            stop.cancel();
            Ok(view)
        };
        let (_, view) = futures::future::try_join(working, waiting).await.unwrap();
        let with_jobs = view.stages.iter().filter(|stage| stage.queue.is_some());
        let cached = with_jobs.map(|stage| stage.cached).collect();
        let (mut results, mut files) = (Vec::new(), Vec::new());
        let items: Vec<ItemView> = run.results().try_collect().await.unwrap();
        for ItemView { item, .. } in items {
            if !item.payload.is_empty() {
                results.push(String::from_utf8_lossy(&item.payload).into_owned());
            }
            let own = self.blobs.expand(&item.inputs).await.unwrap();
            for (file, path) in own.iter().zip(agent::output_paths(&own, None)) {
                let content = self.blobs.get(file, u64::MAX).await.unwrap();
                results.push(format!(
                    "{path}={}",
                    String::from_utf8_lossy(&content).trim_end()
                ));
            }
            files.extend(own);
        }
        Ran {
            results,
            files,
            cached,
            forecast,
        }
    }
}
