//! A job of edition 2 between the computation of its key and its completion.

use super::StoredStage;
use super::entry::Recorder;
use super::key::Part;
use crate::agent::Locale;
use crate::agent::declared::{self, FileSet};
use crate::agent::files::InputTimes;
use crate::agent::image::Image;
use crate::agent::process::Variables;
use crate::agent::scripts::{Dependencies, DependencyKind, Freshness, Script, Snapshot};
use crate::agent::workspace::Workspace;
use quorate_work_queue::Queue;
use quorate_work_queue::internal::MemberName;
use quorate_work_queue::machine::{
    Blob, CacheAction, CacheKey, CacheNote, Failure, Item, JobId, Lease, Stage,
};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

/// A job that has to run, with the state from which its key was computed.
pub(in crate::agent) struct KeyedJob {
    pub(super) stage: Arc<StoredStage>,
    pub(super) key: CacheKey,
    pub(super) scripts: Snapshot,
    pub(super) dependencies: Arc<Dependencies>,
    pub(in crate::agent) image: Image,
    pub(super) files: OnceLock<Arc<FileSet>>,
    /// `None` if the job bypasses the cache.
    pub(in crate::agent) recorder: Option<Recorder>,
}

impl KeyedJob {
    /// Returns the scripts and the modules that the directory of its attempt needs.
    pub(in crate::agent) async fn scripts_to_place(&self) -> Vec<Script> {
        let mut scripts = self.stage.hashes.scripts.named_to_place(true).await;
        scripts.extend_from_slice(&self.dependencies.to_place);
        scripts
    }

    /// Returns the locale and the time zone that its key has.
    pub(in crate::agent) fn locale(&self) -> &Locale {
        &self.stage.locale
    }

    /// Whether its stage has `emits = true`.
    pub(in crate::agent) fn emits(&self) -> bool {
        self.stage.stored.emits
    }

    /// Returns the rule for the modification times of its inputs.
    pub(in crate::agent) fn input_times(&self) -> InputTimes {
        self.stage.item_rules.times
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
        let declared = &self.stage.stored.stored_files;
        if !declared.is_empty() {
            let files = workspace
                .declared
                .get(declared, &workspace.dir, workspace.blobs.as_ref())
                .await?;
            let files = self.files.get_or_init(|| files);
            env.push((declared::VARIABLE.into(), files.path.clone().into()));
        }
        env.extend(item_variables(&self.stage.params, lease, input));
        Ok(env)
    }

    /// Fails if the key may no longer describe what the command has read.
    pub(in crate::agent) async fn check_unchanged(&self) -> Result<(), String> {
        let (scripts, dependencies) = self.present(Freshness::Verified).await;
        self.compare(&scripts, &dependencies).await
    }

    /// Returns the scripts and the dependencies as they are now.
    async fn present(&self, freshness: Freshness) -> (Snapshot, Arc<Dependencies>) {
        let scripts = self.stage.hashes.snapshot(None).await;
        let dependencies = self.stage.dependencies.get(freshness).await;
        (
            scripts.unwrap_or_default(),
            dependencies.unwrap_or_default(),
        )
    }

    async fn compare(&self, scripts: &Snapshot, dependencies: &Dependencies) -> Result<(), String> {
        if *scripts != self.scripts {
            return Err("a script has changed while the job ran".to_owned());
        }
        if let Some(changed) = self.dependencies.differences(dependencies).first() {
            return Err(format!("{} has changed while the job ran", changed.name));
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

    /// Returns the recipe that the job reports if something has changed while it ran. It may have read either version, so it shares
    /// that part with no other job, and its stage counts as mixed.
    ///
    /// Data that changes during every job is what the command writes. All those jobs report the data of the first one.
    fn recipe_after(
        &self,
        scripts: &Snapshot,
        dependencies: &Dependencies,
        job: JobId,
    ) -> Arc<str> {
        let stage = &self.stage;
        let recipe_with = |scripts, found| stage.recipe.with(scripts, found, &self.image.content);
        let mut recipe = recipe_with(&self.scripts, &self.dependencies);
        let present = recipe_with(scripts, dependencies);
        let mark = format!("changed-during-{job}");
        for part in [Part::Scripts, Part::Programs] {
            if recipe.hash_of(part) != present.hash_of(part) {
                recipe.set(part, &mark);
            }
        }
        for changed in self.dependencies.differences(dependencies) {
            if changed.kind == DependencyKind::Data && !stage.keeps_data.load(Ordering::Relaxed) {
                let first = stage.first_data.get().map_or("", String::as_str);
                recipe.set(Part::Data, first);
            } else {
                recipe.set(Part::of(changed.kind), &mark);
            }
        }
        recipe.text()
    }

    /// Returns the note for the completion of the job.
    pub(in crate::agent) async fn note(
        &self,
        queue: &Queue,
        lease: &Lease,
        outputs: &[Blob],
    ) -> CacheNote {
        let mut key = self.key.clone();
        let keeps_data = &self.stage.keeps_data;
        // Only a search finds each change in a large directory.
        let freshness = if keeps_data.load(Ordering::Relaxed) {
            Freshness::Verified
        } else {
            Freshness::Searched
        };
        let (scripts, dependencies) = self.present(freshness).await;
        let unchanged = self.compare(&scripts, &dependencies).await;
        if unchanged.is_ok() {
            keeps_data.store(true, Ordering::Relaxed);
        } else {
            key.recipe = self.recipe_after(&scripts, &dependencies, lease.job);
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
        let action = if self.stage.is_cached() && self.image.is_unpinned {
            CacheAction::Unpinned
        } else {
            CacheAction::Bypass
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
    // A command cannot start with NUL in a variable.
    let mut labels = lease.labels.iter();
    let origin = labels.find(|(key, path)| **key == *Item::INPUT && !path.contains('\0'));
    let origin_stem = origin.and_then(|(_, path)| match path.strip_suffix('/') {
        Some(directory) => Path::new(directory).file_name(),
        None => Path::new(&**path).file_stem(),
    });
    if let Some(input) = input {
        let is_directory = lease
            .inputs
            .iter()
            .any(|file| MemberName::parse(&file.uri).is_some());
        let stem = if is_directory {
            origin_stem
        } else {
            input.file_stem()
        };
        env.push((
            "WORK_INPUT_STEM".into(),
            stem.unwrap_or_default().to_owned(),
        ));
        env.push(("WORK_INPUT".into(), input.into()));
    }
    env.extend(origin_stem.map(|stem| ("WORK_ORIGIN_STEM".into(), stem.to_owned())));
    env
}
