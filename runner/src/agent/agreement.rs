//! Decides whether this host would give the results that a run asks for. It must have the scripts of the run, and its time zone.

use super::scripts::{ProjectScripts, project_scripts};
use super::{Config, Locale};
use quorate_core::error::Error;
use quorate_core::lock;
use quorate_core::system::host_name;
use quorate_work_queue::Queue;
use quorate_work_queue::internal::blocking;
use quorate_work_queue::machine::{RunEnvironment, RunId, Stage, StageInfo};
use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// Maximum number of runs whose environments a stage remembers.
const RUNS_MAX: usize = 64;

/// A run, and the hash of its environment, which changes if the run is resumed.
type EnvironmentId = (RunId, u64);

/// Compares one stage on this host with the environments of runs.
pub(super) struct Agreement {
    /// The stage in the file of this worker.
    pub(super) stage: Stage,
    dir: PathBuf,
    config: Config,
    scripts: Arc<ProjectScripts>,
    environments: tokio::sync::Mutex<VecDeque<(EnvironmentId, Arc<RunEnvironment>)>>,
    /// The last scripts of a run beyond which a search of this host has found none.
    searched: Mutex<BTreeMap<String, String>>,
}

impl Agreement {
    /// `dir` is the directory of the pipeline's file.
    pub(super) fn new(stage: &Stage, dir: &Path, config: &Config) -> Self {
        Self {
            stage: stage.clone(),
            dir: dir.to_owned(),
            config: config.clone(),
            scripts: ProjectScripts::new(dir),
            environments: tokio::sync::Mutex::default(),
            searched: Mutex::default(),
        }
    }

    /// Returns the environment of the run of a job, if it has one. This waits during an outage of the cluster.
    pub(super) async fn environment(
        &self,
        queue: &Queue,
        info: &StageInfo,
    ) -> Result<Option<Arc<RunEnvironment>>, Error> {
        if info.environment == 0 {
            return Ok(None);
        }
        let id = (info.run, info.environment);
        // The other slots wait here, instead of sending the same request.
        let mut known = self.environments.lock().await;
        if let Some((_, environment)) = known.iter().find(|(other, _)| *other == id) {
            return Ok(Some(Arc::clone(environment)));
        }
        let run = queue.open_run(info.pipeline.as_str(), info.run)?;
        let environment = run.view_through_outages().await?.environment.map(Arc::new);
        if let Some(environment) = &environment {
            known.push_front((id, Arc::clone(environment)));
            known.truncate(RUNS_MAX);
        }
        Ok(environment)
    }

    /// Returns the reason why this host cannot run the stage in such a run now.
    pub(super) async fn objection(&self, environment: &RunEnvironment) -> Option<String> {
        let uses_host = self.stage.image.is_none() && !self.stage.command.is_empty();
        if uses_host && let Some(zone) = Locale::missing_zone(environment, &self.config) {
            return Some(format!(
                "{} lacks the time zone {zone}; install tzdata there, or start the run with TZ=UTC",
                host_name()
            ));
        }
        let wanted = environment.scripts.get(self.stage.name.as_str())?;
        if let Some(path) = self.scripts.first_difference(&self.stage, wanted).await {
            let problem = if self.dir.join(&path).exists() {
                "differs from the script of the run"
            } else {
                "is missing"
            };
            return Some(self.describe(&path, problem));
        }
        let path = self.additional_script(wanted).await?;
        Some(self.describe(&path, "is not among the scripts of the run"))
    }

    /// Returns a script that the command would use only on this host, such as a module that its author has deleted.
    async fn additional_script(&self, wanted: &BTreeMap<String, String>) -> Option<String> {
        if *lock(&self.searched) == *wanted {
            return None;
        }
        let stage = self.stage.clone();
        let dir = self.dir.clone();
        let own = blocking(move || Ok(project_scripts(&stage, &dir))).await;
        let mut paths = own.ok()?.into_keys();
        let additional = paths.find(|path| !wanted.contains_key(path));
        if additional.is_none() {
            lock(&self.searched).clone_from(wanted);
        }
        additional
    }

    fn describe(&self, script: &str, problem: &str) -> String {
        let path = self.dir.join(script);
        let path = std::path::absolute(&path).unwrap_or(path);
        format!("{} on {} {problem}", path.display(), host_name())
    }
}
