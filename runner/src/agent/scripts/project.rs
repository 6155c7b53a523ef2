//! The scripts and modules below the directory of a pipeline, of which all hosts of a run must have the same version.

use super::modules::{Reach, Search};
use super::{Lookup, Scripts, copy, packages};
use crate::hashes::HashCache;
use crate::hashes::stamp::{Stamp, sha256};
use quorate_work_queue::internal::blocking;
use quorate_work_queue::machine::Stage;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Returns the SHA-256 of each script and module of a stage below `dir`, by its relative path. This blocks the thread.
///
/// Native programs and environments are left out, because each host builds its own. So is a declared file that no script loads.
pub(crate) fn project_scripts(stage: &Stage, dir: &Path) -> BTreeMap<String, String> {
    let mut command = Scripts::new(&stage.command, dir, &[]);
    if stage.image.is_some() {
        command = command.in_image(false);
    }
    let mut scripts = command.find();
    scripts.retain(|script| script.lookup != Lookup::Environment);
    let search = Search::run(&command, &scripts, &BTreeMap::new());
    let shared = search.files.iter().filter(|(path, reach)| {
        **reach != Reach::Host && packages::environment_of(path).is_none() && !copy::is_native(path)
    });
    let hashed = shared.filter_map(|(path, _)| {
        let name = path.strip_prefix(&search.project).ok()?.to_str()?;
        Some((name.to_owned(), sha256(path).ok()?))
    });
    hashed.collect()
}

/// The copies that a worker has of those files.
pub(in crate::agent) struct ProjectScripts {
    dir: PathBuf,
    /// The files of the worker bound its size.
    hashes: HashCache,
}

impl ProjectScripts {
    pub(in crate::agent) fn new(dir: &Path) -> Arc<Self> {
        Arc::new(Self {
            dir: dir.to_owned(),
            hashes: HashCache::default(),
        })
    }

    /// Returns the first of the [`project_scripts`] of a run that this worker lacks, or has with another content.
    pub(in crate::agent) async fn first_difference(
        self: &Arc<Self>,
        stage: &Stage,
        wanted: &BTreeMap<String, String>,
    ) -> Option<String> {
        if wanted.is_empty() {
            return None;
        }
        let this = Arc::clone(self);
        let stage = stage.clone();
        let wanted = wanted.clone();
        let found = blocking(move || {
            let Some(name) = this.difference_in(&this.dir, &stage, &wanted) else {
                return Ok(None);
            };
            // A command with absolute paths finds its scripts there, wherever the worker has the file of the pipeline.
            let scripts = Scripts::new(&stage.command, &this.dir, &[]).find();
            let absolute = scripts.iter().filter(|script| script.word.starts_with('/'));
            let mut dirs = absolute.flat_map(|script| {
                let dirs = wanted
                    .keys()
                    .filter_map(|name| script.word.strip_suffix(name.as_str()));
                dirs.filter(|dir| dir.ends_with('/'))
            });
            Ok(match dirs.next() {
                Some(dir) => this.difference_in(Path::new(dir), &stage, &wanted),
                None => Some(name),
            })
        });
        found.await.ok().flatten()
    }

    fn difference_in(
        &self,
        dir: &Path,
        stage: &Stage,
        wanted: &BTreeMap<String, String>,
    ) -> Option<String> {
        let differs = |(name, hash): &(&String, &String)| {
            let path = dir.join(name);
            let Ok(metadata) = path.metadata() else {
                // A job finds a declared file in `WORK_FILES_DIR`.
                return !stage
                    .files
                    .iter()
                    .any(|declared| Path::new(name).starts_with(declared));
            };
            let found = self.hashes.hash_script(&path, Stamp::of(&metadata));
            !found.is_ok_and(|found| *found == ***hash)
        };
        wanted.iter().find(differs).map(|(name, _)| name.clone())
    }
}
