//! Recognizes inputs that only seem to be deleted, because their disk is not mounted. `--prune` would remove their results.

use super::plan::parents;
use super::record::Record;
use super::root::Root;
use crate::error::{Error, Result};
use quorate_core::text::{count, on_one_line};
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// The number of missing inputs from which an empty directory looks like a mount point. Users often delete the last file of one.
const EMPTIED_MIN: usize = 2;
/// The number of missing inputs from which it is suspicious that they outnumber the present ones.
const OUTNUMBERING_MIN: usize = 10;

fn is_mount_point(dir: &Path) -> bool {
    let device = |dir: &Path| dir.metadata().map(|found| found.dev()).ok();
    device(dir).is_some() && device(dir) != dir.parent().and_then(device)
}

/// Whether a directory is missing, or has only hidden entries such as `.DS_Store`.
fn is_empty(dir: &Path) -> bool {
    let mut entries = dir.read_dir().into_iter().flatten().flatten();
    entries.all(|entry| entry.file_name().as_encoded_bytes().starts_with(b"."))
}

/// Returns the mount points below the root after a run with these inputs.
pub(super) fn updated(
    recorded: &BTreeSet<String>,
    root: &Root,
    inputs: &BTreeSet<&str>,
) -> BTreeSet<String> {
    let dirs: BTreeSet<&str> = inputs.iter().flat_map(|input| parents(input)).collect();
    let unseen = recorded
        .iter()
        .map(String::as_str)
        .filter(|dir| !dirs.contains(dir));
    let seen = dirs
        .iter()
        .copied()
        .filter(|dir| is_mount_point(&root.inputs.join(dir)));
    unseen.chain(seen).map(str::to_owned).collect()
}

/// Fails if a disk seems to be missing. `inputs` are the paths of the run below the root.
pub(super) fn check(record: &Record, root: &Root, inputs: &BTreeSet<&str>) -> Result<()> {
    match suspicion(record, root, inputs) {
        None => Ok(()),
        Some(problem) => Err(Error::refused(format!(
            "{}, as if a disk were not mounted; mount it, or omit --prune, or pass --force-prune if the inputs are deleted",
            on_one_line(&problem)
        ))),
    }
}

fn suspicion(record: &Record, root: &Root, inputs: &BTreeSet<&str>) -> Option<String> {
    let exists = |name: &&str| root.inputs.join(name).exists();
    let has_inputs = inputs.is_empty() || inputs.iter().any(exists);
    if !has_inputs
        || root
            .inputs
            .read_dir()
            .ok()
            .and_then(|mut all| all.next())
            .is_none()
    {
        return Some(format!(
            "{} is missing or has no input of this run",
            root.inputs.display()
        ));
    }

    let others = record
        .inputs()
        .into_iter()
        .filter(|name| !inputs.contains(name));
    let (absent, present): (Vec<&str>, Vec<&str>) = others.partition(|name| root.is_absent(name));
    let mut by_dir = BTreeMap::<&str, usize>::new();
    for dir in absent.iter().flat_map(|name| parents(name)) {
        *by_dir.entry(dir).or_default() += 1;
    }
    for (name, missing) in by_dir {
        let dir = root.inputs.join(name);
        let state = if record.mounts.contains(name) && !is_mount_point(&dir) {
            "is no longer a mount point"
        } else if missing >= EMPTIED_MIN && dir.is_dir() && is_empty(&dir) {
            "is empty"
        } else {
            continue;
        };
        return Some(format!(
            "{} had {} and {state}",
            dir.display(),
            count(missing as u64, "input")
        ));
    }

    let remaining = present.len() + inputs.len();
    (absent.len() >= OUTNUMBERING_MIN && absent.len() > remaining).then(|| {
        format!(
            "{} inputs below {} are gone, and only {remaining} remain",
            absent.len(),
            root.inputs.display()
        )
    })
}
