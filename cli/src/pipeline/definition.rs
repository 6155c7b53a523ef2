//! Reads the file of a pipeline, and stores it in the cluster.

use crate::connect::Connection;
use crate::errors::{Failure, Outcome};
use quorate_core::files;
use quorate_runner::definition::declared;
use quorate_runner::hashes::cache::Memo;
use quorate_work_queue::machine::CacheKey;
use quorate_work_queue::{Blobs, Code, Error, Name, PipelineSpec, PipelineView, Queue};
use std::path::{Path, PathBuf};

/// The limit on the size of a file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// A pipeline on the command line: a file, or the name of a stored one.
#[derive(Clone, Debug)]
pub(crate) struct Definition {
    pub(crate) name: Name,
    /// The checked content of the file.
    pub(crate) spec: Option<PipelineSpec>,
    /// The directory of the file, or the current one.
    pub(crate) dir: PathBuf,
}

impl Definition {
    /// Reads a file if the argument contains a slash, or has the extension of a pipeline file. Any other argument is a name.
    pub(crate) fn of(argument: &str) -> Outcome<Self> {
        let extensions = [".toml", ".yaml", ".yml", ".json"];
        let lowercase = argument.to_ascii_lowercase();
        if argument.contains('/') || extensions.iter().any(|it| lowercase.ends_with(it)) {
            return Self::from_file(Path::new(argument));
        }
        let name = Name::new(argument).map_err(Error::from)?;
        let (spec, dir) = Default::default();
        Ok(Self { name, spec, dir })
    }

    pub(crate) fn from_file(path: &Path) -> Outcome<Self> {
        let (name, spec) = read(path)?;
        let (spec, dir) = (Some(spec), path.parent().unwrap_or(path).to_owned());
        Ok(Self { name, spec, dir })
    }

    fn has_files(&self) -> bool {
        let mut stages = self.spec.iter().flat_map(|spec| &spec.stages);
        stages.any(|stage| !stage.files.is_empty())
    }

    /// Hashes the declared files. This must precede [`Self::apply`].
    pub(super) async fn hash_files(&mut self, memo: &mut Memo) -> Outcome {
        match &mut self.spec {
            Some(spec) => Ok(declared::hash(spec, &self.dir, memo).await?),
            None => Ok(()),
        }
    }

    /// Hashes the declared files, for a command that hashes no others.
    pub(crate) async fn with_files(mut self, is_local: bool) -> Outcome<Self> {
        if self.has_files() {
            self.hash_files(&mut Memo::load(is_local)).await?;
        }
        Ok(self)
    }

    /// Calls [`Self::apply`] with the blob store of a connection.
    pub(crate) async fn apply_to(&self, to: &Connection) -> Outcome<PipelineView> {
        let store = match self.has_files() {
            true => to.blobs().await?,
            false => None,
        };
        Ok(Box::pin(self.apply(&to.queue, store.as_ref())).await?)
    }

    /// Stores the definition from the file with its hashed files, and returns the current version. An unchanged definition is not
    /// stored again, so that a client that may start runs but not define pipelines can also pass the file.
    pub(crate) async fn apply(
        &self,
        queue: &Queue,
        store: Option<&Blobs>,
    ) -> Result<PipelineView, Error> {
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
                .any(|it| it.publish || it.by.is_some() || it.image.is_some())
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
        let old = stored.as_ref().map(|it| &it.spec);
        Box::pin(declared::upload(
            (queue, store),
            (&mut spec, self.dir.as_path()),
            old,
        ))
        .await?;
        if let Some(stored) = stored.filter(|it| it.spec == spec) {
            return Ok(stored);
        }
        queue.put_pipeline(name, spec.clone()).await?;
        let stored = queue.pipeline(name, None).await?;
        // An older version ignores the fields that it does not know.
        if stored.spec != spec {
            let detail = "the stored pipeline differs from the file, because another client has replaced it, or an older server \
                or sidecar has dropped a field; update all of them, and run `quorate cluster upgrade`";
            return Err(Error::new(Code::LevelNotActive, detail));
        }
        Ok(stored)
    }
}

/// Reads and checks a file. Without the field `name`, the pipeline has the name of the file.
pub(crate) fn read(path: &Path) -> Outcome<(Name, PipelineSpec)> {
    let text = files::read_strictly(path, FILE_BYTES_MAX).map_err(Failure::config)?;
    let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
    let read = || -> Result<_, Box<dyn std::error::Error>> {
        let detail = |error: Error| error.detail;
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
                && stage.http.is_none()
                && stage.queue.is_none()
        });
        let unserved = unserved.map(|stage| stage.name.clone());
        spec.check(&name).map_err(detail)?;
        match unserved {
            None => Ok((name, spec)),
            Some(stage) => Err(format!(
                "stage {stage}: no worker would know how to run it; set shell, command or http, or name the queue of its workers"
            )
            .into()),
        }
    };
    read().map_err(|error| Failure::file(path, error))
}
