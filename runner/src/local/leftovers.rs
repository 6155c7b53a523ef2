//! Removes the files that a killed process has left in the local state. The caller holds the lock of that state, so none is in use.
//! A failure costs only space, and is ignored.

use std::fs::{self, DirEntry, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

/// Cleans the directory of the workers and the blob store.
pub(super) fn remove(work: &Path, blobs: &Path) {
    entries(blobs).for_each(|entry| remove_temporary(&entry));
    let is_of_worker =
        |it: &DirEntry| is_dir(it) && it.file_name().to_string_lossy().starts_with("agent-");
    let workers = Vec::from_iter(entries(work).filter(is_of_worker));
    // Only a killed worker leaves its directory. Its uploads can be in folders that the cleanup keeps for their other files.
    if !workers.is_empty() {
        walk(blobs, remove_temporary);
    }
    for worker in workers {
        // A command can make its directories read-only.
        walk(&worker.path(), |entry| {
            if is_dir(entry) {
                let _ = fs::set_permissions(entry.path(), Permissions::from_mode(0o700));
            }
        });
        let _ = fs::remove_dir_all(worker.path());
    }
}

fn remove_temporary(entry: &DirEntry) {
    let name = entry.file_name();
    let random = name.to_str().and_then(|it| it.strip_prefix(".quorate-"));
    if random.is_some_and(|it| it.len() == 16 && u64::from_str_radix(it, 16).is_ok()) {
        let _ = fs::remove_file(entry.path());
    }
}

/// Visits all entries below a directory, each directory before its content. It follows no link.
fn walk(dir: &Path, visit: impl Fn(&DirEntry)) {
    let mut dirs = vec![dir.to_owned()];
    while let Some(dir) = dirs.pop() {
        for entry in entries(&dir) {
            visit(&entry);
            dirs.extend(is_dir(&entry).then(|| entry.path()));
        }
    }
}

fn entries(dir: &Path) -> impl Iterator<Item = DirEntry> {
    dir.read_dir().into_iter().flatten().map_while(Result::ok)
}

fn is_dir(entry: &DirEntry) -> bool {
    entry.file_type().is_ok_and(|it| it.is_dir())
}
