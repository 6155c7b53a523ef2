//! Fails a job whose command has succeeded, but has written files that no reader would receive.

use super::inputs::{input_files, output_paths};
use super::io_failure;
use crate::agent::scripts::{Script, normalized};
use crate::agent::workdir::{INPUT, ITEMS, OUTPUT, RESERVED};
use quorate_work_queue::files::Blobs;
use quorate_work_queue::internal::{Dir, blocking};
use quorate_work_queue::machine::{Failure, Lease, StageKind, limits};
use rustix::fs::FileType;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

/// Maximum number of entries that are searched in one directory and below it. It exceeds the number of expected files.
const SEARCHED_MAX: usize = 2 * limits::FILES_MAX;

/// Returns the path of an output that is not in the items directory.
pub(in crate::agent) async fn file_next_to_items(dir: &Dir) -> Result<Option<String>, Failure> {
    let found = first_file(dir, format!("{OUTPUT}/"), |path| path == ITEMS).await;
    found.map_err(io_failure(OUTPUT))
}

/// Fails if a job that emits items has other outputs.
pub(in crate::agent) async fn check_next_to_items(dir: &Dir) -> Result<(), Failure> {
    let Some(path) = file_next_to_items(dir).await? else {
        return Ok(());
    };
    Err(Failure::dead(format!(
        "WORK_OUTPUT_DIR/{path} would be lost, because a job that emits passes on only its items; write the file to \
         WORK_OUTPUT_DIR/items/, or to the working directory if it is temporary"
    )))
}

/// Fails if the job of a filter or a splitter has outputs.
pub(in crate::agent) async fn check_no_outputs(dir: &Dir, kind: StageKind) -> Result<(), Failure> {
    let found = first_file(dir, format!("{OUTPUT}/"), |_| false).await;
    let Some(path) = found.map_err(io_failure(OUTPUT))? else {
        return Ok(());
    };
    Err(Failure::dead(format!(
        "WORK_OUTPUT_DIR/{path} would be lost, because a {kind} passes on its item unchanged; write the file in a stage of \
         kind `map`, or to the working directory if it is temporary"
    )))
}

/// Fails if a command that has passed nothing on has left a new file in its working directory, or next to the files of its item.
pub(in crate::agent) async fn check_working_dir(
    dir: &Dir,
    lease: &Lease,
    scripts: &[Script],
    blobs: Option<&Blobs>,
) -> Result<(), Failure> {
    let scripts: BTreeSet<PathBuf> = scripts
        .iter()
        .map(|script| normalized(&script.word))
        .collect();
    let is_expected = move |path: &str| {
        RESERVED.contains(&path) || is_of_tool(path) || scripts.contains(Path::new(path))
    };
    // A command may have removed or closed any directory, which then has no result either.
    if let Ok(Some(path)) = first_file(dir, String::new(), is_expected).await {
        return Err(misplaced(&path, "its working directory"));
    }
    if lease
        .stage
        .as_ref()
        .is_some_and(|stage| stage.kind.combines())
    {
        return Ok(());
    }
    let files = input_files(blobs, lease).await?;
    let paths = output_paths(&files, None).into_iter();
    let inputs: BTreeSet<String> = paths.map(|path| format!("{INPUT}/{path}")).collect();
    let is_expected = move |path: &str| is_of_tool(path) || inputs.contains(path);
    if let Ok(Some(path)) = first_file(dir, format!("{INPUT}/"), is_expected).await {
        return Err(misplaced(&path, "WORK_INPUT_DIR"));
    }
    Ok(())
}

/// Whether a path is one that programs create for themselves, such as a cache.
fn is_of_tool(path: &str) -> bool {
    path.split('/')
        .any(|name| name.starts_with('.') || name == "__pycache__")
}

fn misplaced(path: &str, place: &str) -> Failure {
    Failure::dead(format!(
        "the command has no result, but has left {path} in {place}, which is deleted; write the file to WORK_OUTPUT_DIR, or \
         remove it if it is temporary"
    ))
}

/// Returns the path below `folder` of a regular file that is not expected. `folder` is empty or ends with a slash, and `is_expected`
/// receives paths that begin with it.
async fn first_file(
    dir: &Dir,
    folder: String,
    is_expected: impl Fn(&str) -> bool + Send + 'static,
) -> io::Result<Option<String>> {
    let dir = dir.clone();
    blocking(move || {
        for entry in dir.dir(&folder)?.entries(SEARCHED_MAX)? {
            let path = format!("{folder}{}", String::from_utf8_lossy(&entry.name));
            if is_expected(&path) {
                continue;
            }
            if entry.is(FileType::RegularFile) {
                return Ok(Some(path[folder.len()..].to_owned()));
            }
            if !entry.is(FileType::Directory) {
                continue;
            }
            for found in dir.walk(&format!("{path}/"), false)?.take(SEARCHED_MAX) {
                let (path, _) = found?;
                if !path.ends_with('/') && !is_expected(&path) {
                    return Ok(Some(path[folder.len()..].to_owned()));
                }
            }
        }
        Ok(None)
    })
    .await
}
