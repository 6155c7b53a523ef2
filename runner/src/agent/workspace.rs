//! What all attempts with a directory share, whether they run a command or call an endpoint.

use super::declared::DeclaredFiles;
use super::secrets::Mask;
use super::workdir::AgentDir;
use super::{Config, StartError, User};
use quorate_core::error::{Error, Kind};
use quorate_core::lock;
use quorate_core::retry::Backoff;
use quorate_core::system::Renames;
use quorate_core::types::Name;
use quorate_work_queue::Queue;
use quorate_work_queue::files::Blobs;
use quorate_work_queue::machine::{RunId, StageInfo};
use std::collections::VecDeque;
use std::sync::Mutex;

/// Maximum number of stages of which a worker remembers whether they emit.
const STAGES_MAX: usize = 256;

/// A run, the version of its pipeline, and the name of a stage.
type StageId = (RunId, u64, Name);

/// The directory of an agent, and what its attempts need to fill and store theirs.
#[derive(Debug)]
pub(super) struct Workspace {
    pub(super) config: Config,
    pub(super) mask: Mask,
    pub(super) dir: AgentDir,
    pub(super) blobs: Option<Blobs>,
    pub(super) renames: Renames,
    pub(super) declared: DeclaredFiles,
    emitting: Mutex<VecDeque<(StageId, bool)>>,
}

impl Workspace {
    pub(super) fn new(config: &Config) -> Result<Self, StartError> {
        if config.user.is_some() && !User::is_permitted() {
            return Err(StartError::User);
        }
        Ok(Self {
            mask: config.secrets.mask(&config.env),
            dir: AgentDir::create(&config.work_dir, config.user.as_ref())?,
            blobs: config.open_blobs()?,
            renames: Renames::default(),
            declared: DeclaredFiles::default(),
            emitting: Mutex::default(),
            config: config.clone(),
        })
    }

    /// Whether a stage has `emits`, which a lease does not say. This waits during an outage of the cluster.
    pub(super) async fn has_emits(&self, queue: &Queue, info: &StageInfo) -> Result<bool, Error> {
        let id = (info.run, info.version, info.name.clone());
        if let Some((_, emits)) = lock(&self.emitting).iter().find(|(known, _)| *known == id) {
            return Ok(*emits);
        }
        let mut backoff = Backoff::default();
        let stored = loop {
            match queue
                .pipeline(info.pipeline.as_str(), Some(info.version))
                .await
            {
                Err(error) if error.outcome != Kind::Rejected => {
                    tokio::time::sleep(backoff.failed(&error, "cannot read a pipeline")).await;
                }
                stored => break stored?,
            }
        };
        let mut stages = stored.spec.stages.iter();
        let emits = stages.any(|stage| stage.name == info.name && stage.emits);
        let mut known = lock(&self.emitting);
        known.push_front((id, emits));
        known.truncate(STAGES_MAX);
        Ok(emits)
    }

    /// Returns the total number of frames from the payload.
    pub(super) fn total_frames(&self, payload: &[u8]) -> Option<f64> {
        let pointer = self.config.progress_total.as_deref()?;
        let payload: serde_json::Value = serde_json::from_slice(payload).ok()?;
        payload.pointer(pointer)?.as_f64()
    }
}
