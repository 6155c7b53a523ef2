//! Reads the file of a pipeline, and stores it in the cluster.

mod declared;

use crate::error::{Error, Result};
use crate::event::Events;
use crate::hashes::HashCache;
use crate::runner::Runner;
use quorate_core::error::Hint;
use quorate_core::files;
use quorate_work_queue::errors::Code;
use quorate_work_queue::files::Blobs;
use quorate_work_queue::machine::CacheKey;
use quorate_work_queue::pipelines::{PipelineSpec, PipelineView, Stage};
use quorate_work_queue::queues::Name;
use quorate_work_queue::{Error as QueueError, Queue};
use std::path::{Path, PathBuf};

/// The limit on the size of a file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// A pipeline on the command line: a file, or the name of a stored one.
#[derive(Clone, Debug)]
pub struct Definition {
    pub name: Name,
    /// The checked content of the file.
    pub spec: Option<PipelineSpec>,
    /// The directory of the file, or the current one.
    pub dir: PathBuf,
    /// The file, if the pipeline has its name. Other files can have that name too.
    pub naming_file: Option<PathBuf>,
}

impl Definition {
    /// Reads a file if the argument contains a slash, or has the extension of a pipeline file. Any other argument is a name.
    pub fn of(argument: &str) -> Result<Self> {
        let extensions = [".toml", ".yaml", ".yml", ".json"];
        let lowercase = argument.to_ascii_lowercase();
        if argument.contains('/')
            || extensions
                .iter()
                .any(|extension| lowercase.ends_with(extension))
        {
            return Self::from_file(Path::new(argument));
        }
        let name = Name::new(argument).map_err(QueueError::from)?;
        Ok(Self {
            name,
            spec: None,
            dir: PathBuf::new(),
            naming_file: None,
        })
    }

    pub fn from_file(path: &Path) -> Result<Self> {
        let (name, spec) = read(path)?;
        Ok(Self::of_file(path, name, spec))
    }

    pub(crate) fn of_file(path: &Path, name: Name, spec: PipelineSpec) -> Self {
        let has_name_of_file = path.file_stem().is_some_and(|stem| stem == name.as_str());
        Self {
            naming_file: has_name_of_file.then(|| path.to_owned()),
            name,
            spec: Some(spec),
            dir: path.parent().unwrap_or(path).to_owned(),
        }
    }

    fn has_files(&self) -> bool {
        let mut stages = self.spec.iter().flat_map(|spec| &spec.stages);
        stages.any(|stage| !stage.files.is_empty())
    }

    /// Hashes the declared files. This must precede [`Self::apply`].
    pub(crate) async fn hash_files(&mut self, hashes: &HashCache, events: &Events) -> Result<()> {
        match &mut self.spec {
            Some(spec) => declared::hash(spec, &self.dir, hashes, events).await,
            None => Ok(()),
        }
    }

    /// Hashes the declared files, for a command that hashes no others. Without a runner, it is for a cluster.
    pub async fn with_files(mut self, runner: Option<&Runner>, events: &Events) -> Result<Self> {
        if self.has_files() {
            let hashes = HashCache::load(runner.and_then(Runner::local_dir));
            self.hash_files(&hashes, events).await?;
        }
        Ok(self)
    }

    /// Calls [`Self::apply`] with the blob store of a runner.
    pub async fn apply_to(&self, runner: &Runner) -> Result<PipelineView> {
        let mut store = None;
        if self.has_files() {
            store = runner.store.writable().await?;
        }
        Ok(self.apply(&runner.queue, store.as_ref()).await?)
    }

    /// Like [`Self::apply_to`], but also says if the workers of a cluster need the new file.
    pub(crate) async fn store_for_run(
        &self,
        runner: &Runner,
        events: &Events,
    ) -> Result<PipelineView> {
        let before = match runner.queue.pipeline(self.name.as_str(), None).await {
            Err(error) if error.code == Code::NotFound => None,
            before => Some(before?),
        };
        let stored = self.apply_to(runner).await?;
        if !runner.is_local() && before.is_some_and(|before| needs_restart(&before, &stored)) {
            events.notice(format_args!(
                "the pipeline is now version {}; restart the workers of the stages whose commands have changed, unless they have this file",
                stored.version
            ));
        }
        Ok(stored)
    }

    /// Stores the definition from the file with its hashed files, and returns the current version. An unchanged definition is not
    /// stored again, so that a client that may start runs but not define pipelines can also pass the file.
    pub async fn apply(
        &self,
        queue: &Queue,
        store: Option<&Blobs>,
    ) -> Result<PipelineView, QueueError> {
        let name = self.name.as_str();
        let stored = queue.pipeline(name, None).await;
        let Some(mut spec) = self.spec.clone() else {
            return stored;
        };
        let stored = match stored {
            Err(error) if error.code == Code::NotFound => None,
            stored => Some(stored?),
        };
        if spec.is_edition_2()
            || spec
                .stages
                .iter()
                .any(|stage| stage.publish || stage.by.is_some() || stage.image.is_some())
        {
            // An older server or sidecar would store the definition without the fields that it does not know.
            let key = CacheKey {
                item: "probe".into(),
                recipe: "probe".into(),
            };
            match queue.cache_entry(&self.name, &self.name, key).await {
                Err(error) if error.code == Code::LevelNotActive => return Err(error),
                _ => {}
            }
        }
        let old = stored.as_ref().map(|stored| &stored.spec);
        declared::upload((queue, store), (&mut spec, self.dir.as_path()), old).await?;
        if let Some(stored) = stored.filter(|stored| stored.spec == spec) {
            return Ok(stored);
        }
        queue.put_pipeline(name, spec.clone()).await?;
        let stored = queue.pipeline(name, None).await?;
        // An older version ignores the fields that it does not know.
        if stored.spec != spec {
            let detail = "the stored pipeline differs from the file, because another client has replaced it, or an older server \
                or sidecar has dropped a field";
            let hint = Hint::command("update all of them, and run", ["cluster", "upgrade"], "");
            return Err(QueueError::new(Code::LevelNotActive, detail).with_hint(hint));
        }
        Ok(stored)
    }
}

/// Whether the workers of the old version cannot serve the new one. In edition 2, they read parameters and declared files from the
/// cluster.
fn needs_restart(old: &PipelineView, new: &PipelineView) -> bool {
    if !old.spec.is_edition_2() || !new.spec.is_edition_2() {
        return old.version != new.version;
    }
    let has_same_worker = |(old, new): (&Stage, &Stage)| {
        old.name == new.name
            && old.kind == new.kind
            && old.queue == new.queue
            && old.command == new.command
            && old.http == new.http
            && old.image == new.image
            && old.resources == new.resources
            && old.keep_times == new.keep_times
    };
    let mut pairs = old.spec.stages.iter().zip(&new.spec.stages);
    old.spec.stages.len() != new.spec.stages.len() || !pairs.all(has_same_worker)
}

/// Reads and checks a file. Without the field `name`, the pipeline has the name of the file.
pub fn read(path: &Path) -> Result<(Name, PipelineSpec)> {
    let text = files::read(path, FILE_BYTES_MAX).map_err(Error::config)?;
    let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
    let read = || -> Result<_, Box<dyn std::error::Error>> {
        let detail = |error: QueueError| error.detail;
        let mut spec = match extension.to_str() {
            Some("yaml" | "yml" | "json") => PipelineSpec::from_yaml(&text).map_err(detail)?,
            _ => PipelineSpec::from_toml(&text).map_err(detail)?,
        };
        let name = match spec.name.clone() {
            Some(name) => name,
            None => Name::new(&path.file_stem().unwrap_or_default().to_string_lossy())
                .map_err(|error| format!("{error}; rename the file, or set the field name"))?,
        };
        // The check fills in the default queues, so this comes first.
        let unserved = spec.stages.iter().find(|stage| {
            stage.has_jobs()
                && stage.command.is_empty()
                && stage.shell.is_none()
                && stage.bash.is_none()
                && stage.http.is_none()
                && stage.queue.is_none()
        });
        let unserved = unserved.map(|stage| stage.name.clone());
        spec.check(&name).map_err(detail)?;
        match unserved {
            None => Ok((name, spec)),
            Some(stage) => Err(format!(
                "stage {stage}: no worker would know how to run it; set shell, bash, command or http, or name the queue of its workers"
            )
            .into()),
        }
    };
    read().map_err(|error| Error::file(path, error))
}
