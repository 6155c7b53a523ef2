//! A job of edition 2 between the computation of its key and its completion.

use super::StoredStage;
use super::entry::Recorder;
use crate::agent::declared::{self, FileSet};
use crate::agent::files::InputTimes;
use crate::agent::image::Image;
use crate::agent::process::Variables;
use crate::agent::scripts::{Script, Snapshot};
use crate::agent::workspace::Workspace;
use quorate_work_queue::Queue;
use quorate_work_queue::machine::{
    Blob, CacheAction, CacheKey, CacheNote, Failure, Item, Lease, Stage,
};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

/// A job that has to run, with the state from which its key was computed.
pub(in crate::agent) struct KeyedJob {
    pub(super) stage: Arc<StoredStage>,
    pub(super) key: CacheKey,
    pub(super) scripts: Snapshot,
    pub(in crate::agent) image: Image,
    pub(super) files: OnceLock<Arc<FileSet>>,
    /// `None` if the job bypasses the cache.
    pub(in crate::agent) recorder: Option<Recorder>,
}

impl KeyedJob {
    /// Returns the scripts that the directory of its attempt needs.
    pub(in crate::agent) async fn scripts_to_place(&self) -> Vec<Script> {
        self.stage.hashes.scripts.to_place(true).await
    }

    /// Returns the rule for the modification times of its inputs.
    pub(in crate::agent) fn input_times(&self) -> InputTimes {
        self.stage.times
    }

    /// Returns the text that marks the checkpoints which this job may use.
    pub(in crate::agent) fn checkpoint_key(&self) -> String {
        format!("{}.{}", self.key.item, self.key.recipe)
    }

    /// Fetches the declared files if necessary, and returns the variables of the stage. `input` is the only file of the job.
    pub(in crate::agent) async fn prepare(
        &self,
        workspace: &Workspace,
        lease: &Lease,
        input: Option<PathBuf>,
    ) -> Result<Variables, Failure> {
        let mut env: Variables = Vec::new();
        if !self.stage.files.is_empty() {
            let files = workspace
                .declared
                .get(&self.stage.files, &workspace.dir, workspace.blobs.as_ref())
                .await?;
            let files = self.files.get_or_init(|| files);
            env.push((declared::VARIABLE.into(), files.path.clone().into()));
        }
        env.extend(item_variables(&self.stage.params, lease, input));
        Ok(env)
    }

    /// Fails if the key may no longer describe what the command has read.
    pub(in crate::agent) async fn check_unchanged(&self) -> Result<(), String> {
        let scripts = self.stage.hashes.snapshot(None).await.ok();
        if scripts.as_ref() != Some(&self.scripts) {
            return Err("a script has changed while the job ran".to_owned());
        }
        if let Some(files) = self.files.get()
            && !files.is_unchanged().await
        {
            return Err(
                "a command has changed WORK_FILES_DIR; let it change a copy of the files"
                    .to_owned(),
            );
        }
        Ok(())
    }

    /// Returns the note for the completion of the job.
    pub(in crate::agent) async fn note(
        &self,
        queue: &Queue,
        lease: &Lease,
        outputs: &[Blob],
    ) -> CacheNote {
        let mut key = self.key.clone();
        let unchanged = self.check_unchanged().await;
        if unchanged.is_err() {
            let scripts = self.stage.hashes.snapshot(None).await.unwrap_or_default();
            if self.stage.recipe.with(&scripts, &self.image.content).text() != key.recipe {
                // The job may have run either script, so it shares its recipe with no other job.
                key.recipe = format!("changed-during-{}", lease.job).into();
            }
        }
        if let Some(recorder) = &self.recorder {
            let note = match unchanged {
                Ok(()) => recorder.note(queue, outputs).await,
                Err(reason) => Err(reason),
            };
            match note {
                Ok(note) => {
                    return CacheNote {
                        key,
                        action: CacheAction::Store,
                        ..note
                    };
                }
                Err(reason) => {
                    tracing::warn!(queue = %lease.queue, job = %lease.job, %reason, "the result is not cached");
                }
            }
        }
        let action = match self.stage.is_cached && self.image.is_unpinned {
            true => CacheAction::Unpinned,
            false => CacheAction::Bypass,
        };
        CacheNote {
            key,
            action,
            ..CacheNote::default()
        }
    }
}

/// Returns the variables for the parameters and the input of a job.
pub(in crate::agent) fn item_variables(
    params: &BTreeMap<String, String>,
    lease: &Lease,
    input: Option<PathBuf>,
) -> Variables {
    let mut env: Variables = Vec::new();
    for (name, value) in params {
        env.push((Stage::param_variable(name), value.into()));
    }
    let stem = |path: &Path| path.file_stem().unwrap_or_default().to_owned();
    if let Some(input) = input {
        env.push(("WORK_INPUT_STEM".into(), stem(&input)));
        env.push(("WORK_INPUT".into(), input.into()));
    }
    // A command cannot start with NUL in a variable.
    if let Some((_, origin)) = lease
        .labels
        .iter()
        .find(|it| *it.0 == *Item::INPUT && !it.1.contains('\0'))
    {
        env.push(("WORK_ORIGIN_STEM".into(), stem(Path::new(&**origin))));
    }
    env
}
