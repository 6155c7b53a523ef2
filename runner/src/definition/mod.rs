//! Reads the file of a pipeline, and stores it in the cluster.

mod declared;

use crate::error::{Error, Result};
use crate::event::Events;
use crate::hashes::HashCache;
use crate::runner::Runner;
use quorate_core::files;
use quorate_work_queue::errors::Code;
use quorate_work_queue::files::Blobs;
use quorate_work_queue::pipelines::{PipelineSpec, PipelineView, Stage};
use quorate_work_queue::queues::Name;
use quorate_work_queue::{Error as QueueError, Queue};
use std::fmt;
use std::path::{Path, PathBuf};

/// The limit on the size of a file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// A file of a pipeline, or the name of a stored one. Each path or string converts into a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PipelineRef {
    /// A file in TOML or YAML. Without the field `name`, the pipeline has the name of the file.
    File(PathBuf),
    /// The name of a pipeline that a cluster stores.
    Stored(String),
}

impl PipelineRef {
    /// Reads the argument `FILE|NAME` of a command line. It is a file if it contains a slash, or has the extension of a pipeline file.
    pub fn of_argument(argument: &str) -> Self {
        let extensions = [".toml", ".yaml", ".yml", ".json"];
        let lowercase = argument.to_ascii_lowercase();
        let has_extension = extensions.iter().any(|end| lowercase.ends_with(end));
        if has_extension || argument.contains('/') {
            Self::File(argument.into())
        } else {
            Self::Stored(argument.to_owned())
        }
    }
}

impl<P: Into<PathBuf>> From<P> for PipelineRef {
    fn from(file: P) -> Self {
        Self::File(file.into())
    }
}

impl fmt::Display for PipelineRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(file) => write!(f, "{}", file.display()),
            Self::Stored(name) => f.write_str(name),
        }
    }
}

/// A [`PipelineRef`] whose file has been read.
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
    /// Reads the argument `FILE|NAME` of a command line.
    pub fn of(argument: &str) -> Result<Self> {
        Self::load(&PipelineRef::of_argument(argument))
    }

    pub(crate) fn load(pipeline: &PipelineRef) -> Result<Self> {
        match pipeline {
            PipelineRef::File(path) => Self::from_file(path),
            PipelineRef::Stored(name) => Ok(Self {
                name: Name::new(name).map_err(QueueError::from)?,
                spec: None,
                dir: PathBuf::new(),
                naming_file: None,
            }),
        }
    }

    pub fn from_file(path: &Path) -> Result<Self> {
        let (name, spec) = read(path)?;
        let has_name_of_file = path.file_stem().is_some_and(|stem| stem == name.as_str());
        Ok(Self {
            naming_file: has_name_of_file.then(|| path.to_owned()),
            name,
            spec: Some(spec),
            dir: path.parent().unwrap_or(path).to_owned(),
        })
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
    pub(crate) async fn apply_to(&self, runner: &Runner) -> Result<PipelineView> {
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
        let Some(mut spec) = self.spec.as_ref().map(PipelineSpec::without_logins) else {
            return stored;
        };
        let stored = match stored {
            Err(error) if error.code == Code::NotFound => None,
            stored => Some(stored?),
        };
        let old = stored.as_ref().map(|stored| &stored.spec);
        declared::upload((queue, store), (&mut spec, self.dir.as_path()), old).await?;
        if let Some(stored) = stored.filter(|stored| stored.spec == spec) {
            return Ok(stored);
        }
        queue.put_pipeline(name, spec.clone()).await?;
        let stored = queue.pipeline(name, None).await?;
        if stored.spec != spec {
            let detail = "another client has replaced the pipeline meanwhile; repeat the command";
            return Err(QueueError::new(Code::ChangeInProgress, detail));
        }
        Ok(stored)
    }
}

/// Returns a checked definition in the form that has no edition, unless it uses a field that needs one.
pub(crate) fn without_edition(spec: &PipelineSpec) -> Option<PipelineSpec> {
    let mut plain = spec.clone();
    plain.edition = None;
    plain.cache_retention_ms = None;
    plain.cache_max_bytes = None;
    for stage in &mut plain.stages {
        stage.cache = None;
    }
    plain.check(spec.name.as_ref()?).ok()?;
    Some(plain)
}

/// Whether the workers of the old version may be unable to serve the new one. They read parameters and declared files from the cluster.
fn needs_restart(old: &PipelineView, new: &PipelineView) -> bool {
    let has_same_worker = |(old, new): (&Stage, &Stage)| {
        old.name == new.name
            && old.kind == new.kind
            && old.queue == new.queue
            && old.command == new.command
            && old.without_login().http == new.without_login().http
            && old.image == new.image
            && old.resources == new.resources
            && old.keep_times == new.keep_times
    };
    let mut pairs = old.spec.stages.iter().zip(&new.spec.stages);
    old.spec.edition != new.spec.edition
        || old.spec.stages.len() != new.spec.stages.len()
        || !pairs.all(has_same_worker)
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
