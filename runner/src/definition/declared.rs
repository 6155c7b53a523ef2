//! The files that stages declare. They are hashed first, and uploaded only if the stored pipeline lacks their content.

use crate::error::{Error, Result};
use crate::event::Events;
use crate::hashes::{HashCache, changed};
use crate::inputs::upload::require_store;
use quorate_work_queue::files::{Blob, Blobs};
use quorate_work_queue::pipelines::PipelineSpec;
use quorate_work_queue::{Error as QueueError, Queue, limits};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Maximum number of entries that are examined for one declared directory. Its empty directories count toward no other limit.
const ENTRIES_MAX: usize = 10_000;

/// Fills in the `stored_files` of each stage from the files below `dir`. Their URIs are not valid before [`upload`].
pub(crate) async fn hash(
    spec: &mut PipelineSpec,
    dir: &Path,
    hashes: &HashCache,
    events: &Events,
) -> Result<()> {
    let mut lists = Vec::new();
    let mut room = limits::DECLARED_FILES_MAX;
    for stage in &spec.stages {
        let mut names = BTreeSet::new();
        for declared in &stage.files {
            list(dir, declared, &mut names, room)
                .map_err(|error| Error::config(format!("stage {}: files: {error}", stage.name)))?;
        }
        room -= names.len();
        lists.push(names);
    }
    for (stage, names) in spec.stages.iter_mut().zip(lists) {
        let paths = names.iter().map(|name| std::path::absolute(dir.join(name)));
        let paths = paths.collect::<Result<Vec<_>, _>>();
        let blobs = hashes.hash(&paths.map_err(Error::config)?, events).await?;
        stage.stored_files = names.into_iter().zip(blobs).collect();
    }
    Ok(())
}

/// Adds a declared file, or the files below a declared directory, to at most `room` names. It follows links.
fn list(
    dir: &Path,
    declared: &str,
    names: &mut BTreeSet<String>,
    room: usize,
) -> Result<(), String> {
    let mut pending = vec![declared.to_owned()];
    let mut entries = 0;
    let mut is_empty = true;
    while let Some(name) = pending.pop() {
        let path = dir.join(&name);
        let shown = path.display();
        let failed = |error: std::io::Error| {
            format!("{shown}: {error}; name a readable file, relative to the file of the pipeline")
        };
        let metadata = path.metadata().map_err(failed)?;
        if metadata.is_file() {
            names.insert(name);
            is_empty = false;
        } else if metadata.is_dir() {
            for entry in path.read_dir().map_err(failed)?.take(ENTRIES_MAX + 1) {
                let Ok(child) = entry.map_err(failed)?.file_name().into_string() else {
                    return Err(format!("a name in {shown} is not UTF-8; rename it"));
                };
                // Python writes this directory whenever it imports a module.
                if child != "__pycache__" {
                    pending.push(format!("{name}/{child}"));
                }
                entries += 1;
            }
        } else {
            return Err(format!(
                "{shown} is a special file; declare only regular files and directories"
            ));
        }
        if names.len() > room || entries > ENTRIES_MAX {
            return Err(format!(
                "{declared} exceeds the limit of {} files in all stages; declare fewer, or an archive of them",
                limits::DECLARED_FILES_MAX
            ));
        }
    }
    if is_empty {
        return Err(format!(
            "the directory {declared} contains no file; fill it, or do not declare it"
        ));
    }
    Ok(())
}

/// Gives each hashed file its copy in the `stored` definition, or a new one. So unchanged files make no new version.
pub(crate) async fn upload(
    (queue, store): (&Queue, Option<&Blobs>),
    (spec, dir): (&mut PipelineSpec, &Path),
    stored: Option<&PipelineSpec>,
) -> Result<(), QueueError> {
    let old_stages = stored.map_or(&[][..], |stored| &stored.stages[..]);
    let mut copies = BTreeMap::<String, Blob>::new();
    let invalid = Error::into_invalid_request;
    for stage in &mut spec.stages {
        let old = old_stages.iter().find(|old| old.name == stage.name);
        for (name, file) in &mut stage.stored_files {
            let is_same = |copy: &&Blob| copy.sha256 == file.sha256;
            let known = old
                .and_then(|old| old.stored_files.get(name))
                .filter(is_same);
            let known = known.or(copies.get(name).filter(is_same)).cloned();
            *file = match known {
                Some(copy) if !is_missing(store, &copy).await => copy,
                _ => {
                    let store = require_store(store).map_err(invalid)?;
                    let queue = queue.clone().blobs(store.clone());
                    let path = dir.join(name);
                    let copy = queue.upload_hashed(&path, file, None).await?;
                    copy.ok_or_else(|| invalid(changed(&path)))?
                }
            };
            copies.insert(name.clone(), file.clone());
        }
    }
    Ok(())
}

/// Whether a copy is known to be missing. A client that only starts runs may have no access to the store.
async fn is_missing(store: Option<&Blobs>, copy: &Blob) -> bool {
    match store {
        Some(store) => matches!(store.contains(copy).await, Ok(false)),
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn a_directory_is_expanded_through_links_and_within_the_limit() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        for name in ["fonts/bold", "empty/sub", "loop"] {
            std::fs::create_dir_all(path(name)).unwrap();
        }
        std::fs::write(path("fonts/bold/a"), "").unwrap();
        symlink("bold", path("fonts/link")).unwrap();
        symlink(".", path("loop/again")).unwrap();
        let listed = |declared: &str, room: usize| {
            let mut names = BTreeSet::new();
            let ended = list(dir.path(), declared, &mut names, room);
            ended.map(|()| Vec::from_iter(names))
        };
        assert_eq!(
            listed("fonts", 2).unwrap(),
            ["fonts/bold/a", "fonts/link/a"]
        );
        for (declared, reason) in [
            ("fonts", "exceeds the limit"),
            ("empty", "contains no file"),
            ("missing", "relative to"),
            ("loop", "loop/again"),
        ] {
            let error = listed(declared, 1).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
    }
}
