//! What all attempts with a directory share, whether they run a command or call an endpoint.

use super::declared::DeclaredFiles;
use super::secrets::Mask;
use super::workdir::AgentDir;
use super::{Config, StartError, User};
use quorate_core::system::Renames;
use quorate_work_queue::files::Blobs;
use std::sync::Once;

/// The directory of an agent, and what its attempts need to fill and store theirs.
#[derive(Debug)]
pub(super) struct Workspace {
    pub(super) config: Config,
    pub(super) mask: Mask,
    pub(super) dir: AgentDir,
    pub(super) blobs: Option<Blobs>,
    pub(super) renames: Renames,
    pub(super) declared: DeclaredFiles,
    /// The warning that a pipeline without an edition flattens directories.
    pub(super) flattened: Once,
}

impl Workspace {
    pub(super) fn new(config: &Config) -> Result<Self, StartError> {
        if config.user.is_some() && !User::is_permitted() {
            return Err(StartError::User);
        }
        Ok(Self {
            mask: config.secrets.mask(),
            dir: AgentDir::create(&config.work_dir, config.user.as_ref())?,
            blobs: config.open_blobs()?,
            renames: Renames::default(),
            declared: DeclaredFiles::default(),
            flattened: Once::new(),
            config: config.clone(),
        })
    }

    /// Returns the total number of frames from the payload.
    pub(super) fn total_frames(&self, payload: &[u8]) -> Option<f64> {
        let pointer = self.config.progress_total.as_deref()?;
        let payload: serde_json::Value = serde_json::from_slice(payload).ok()?;
        payload.pointer(pointer)?.as_f64()
    }
}
