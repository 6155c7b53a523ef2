//! Commands in container images. A worker starts a container for each attempt, or runs inside the image itself, as in a pod.

mod container;
mod engine;
mod memory;
mod variables;

pub(super) use container::{Containers, Gpus};
pub(super) use memory::MemoryWatch;

use engine::Engine;
use quorate_core::error::Error;
use quorate_work_queue::machine::{Failure, PipelineSpec, RunId, StageResources};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::sync::Arc;
use tokio::sync::OnceCell;

/// How a worker runs the commands that have an image. Clones share one engine.
#[derive(Clone, Debug, Default)]
pub struct Images {
    /// The program of the engine, instead of the first of `docker` and `podman` that works.
    pub program: Option<OsString>,
    /// The image in which the worker runs. It then starts no containers.
    pub own: Option<OwnImage>,
    /// Whether a queue has fewer slots if the engine's host cannot give their resources to all of them.
    pub fits_slots: bool,
    engine: Arc<OnceCell<Arc<Engine>>>,
}

/// The image in which a worker runs.
#[derive(Clone)]
pub struct OwnImage {
    /// Its name, with a digest if that is known.
    pub reference: String,
    /// Its variables.
    pub env: Vec<(OsString, OsString)>,
}

/// Leaves out the variables, which can contain passwords.
impl std::fmt::Debug for OwnImage {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("OwnImage")
            .field("reference", &self.reference)
            .finish_non_exhaustive()
    }
}

/// Returns the digest by which a reference pins its image.
pub fn pinned_digest(reference: &str) -> Option<&str> {
    let (_, digest) = reference.split_once('@')?;
    digest.contains(':').then_some(digest)
}

/// Returns the failure of an attempt whose engine does not work.
pub(super) fn engine_failure(error: Error) -> Failure {
    tracing::warn!("{}", error.detail);
    Failure::new(error.detail).uncounted()
}

/// The image of one job.
#[derive(Clone, Debug, Default)]
pub(super) struct Image {
    /// What the engine is asked to run.
    pub(super) id: String,
    /// What the key in the cache has.
    pub(super) content: String,
    /// Whether other images can have the same `content`.
    pub(super) is_unpinned: bool,
    /// Its `ENV`, if an engine runs it.
    env: Arc<BTreeMap<String, String>>,
}

impl Images {
    /// Returns the default with this `program`.
    pub fn with_program(program: Option<OsString>) -> Self {
        Self {
            program,
            ..Self::default()
        }
    }

    async fn engine(&self) -> Result<Arc<Engine>, Error> {
        let find = || async { Engine::find(self.program.as_deref()).await.map(Arc::new) };
        self.engine.get_or_try_init(find).await.cloned()
    }

    /// Returns a digest for each image of a pipeline. An image that this host lacks is pulled, or else left out.
    ///
    /// # Errors
    /// Fails if a stage has an image and no engine works, or if a pull fails.
    pub async fn digests(
        &self,
        spec: &PipelineSpec,
        pulls: bool,
    ) -> Result<BTreeMap<String, String>, Error> {
        let mut digests = BTreeMap::new();
        for stage in &spec.stages {
            let Some(name) = stage.image.as_ref().filter(|it| !digests.contains_key(*it)) else {
                continue;
            };
            let within = |error| {
                quorate_work_queue::check::within(format_args!("stage {}", stage.name), error)
            };
            let engine = self.engine().await.map_err(within)?;
            let image = match pulls {
                true => Some(engine.fetch(name).await.map_err(within)?),
                false => engine.inspect(name).await,
            };
            digests.extend(image.map(|it| (name.clone(), it.content)));
        }
        Ok(digests)
    }

    /// Returns the place for a command.
    pub(super) async fn place(
        &self,
        image: Option<&str>,
        resources: Option<&StageResources>,
    ) -> Result<Place, Error> {
        let resources = resources.cloned().unwrap_or_default();
        Ok(match (&self.own, image) {
            (Some(own), _) => Place::Inside {
                own: own.clone(),
                resources,
            },
            (None, None) => Place::Host,
            (None, Some(image)) => {
                quorate_work_queue::check::image::reference(image)?;
                Place::Containers(Box::new(Containers::new(
                    self.engine().await?,
                    image,
                    resources,
                )))
            }
        })
    }
}

/// Where the attempts of a command run.
#[derive(Debug)]
pub(super) enum Place {
    Host,
    Containers(Box<Containers>),
    /// In the container of the worker.
    Inside {
        own: OwnImage,
        resources: StageResources,
    },
}

impl Place {
    pub(super) fn containers(&self) -> Option<&Containers> {
        match self {
            Self::Containers(containers) => Some(containers),
            _ => None,
        }
    }

    pub(super) fn has_image(&self) -> bool {
        !matches!(self, Self::Host)
    }

    /// Returns the limit on memory as it is written.
    pub(super) fn memory(&self) -> Option<&str> {
        match self {
            Self::Host => None,
            Self::Containers(containers) => containers.resources.memory.as_deref(),
            Self::Inside { resources, .. } => resources.memory.as_deref(),
        }
    }

    /// Returns the image for a job of this run.
    pub(super) async fn image(&self, run: RunId) -> Result<Image, Error> {
        match self {
            Self::Host => Ok(Image::default()),
            Self::Containers(containers) => containers.image(Some(run)).await,
            Self::Inside { own, .. } => {
                let digest = pinned_digest(&own.reference);
                Ok(Image {
                    content: digest.unwrap_or(&own.reference).to_owned(),
                    is_unpinned: digest.is_none(),
                    ..Image::default()
                })
            }
        }
    }
}
