//! Finds the paths of a local directory that its listing leaves out, so that the watcher can report them.
//!
//! The watcher follows no link, because whoever can write to the directory could make it upload any file that it can read.

use super::selection::Selection;
use quorate_core::text::on_one_line;
use std::fs::{self, DirEntry};
use std::io::{self, ErrorKind};
use std::path::Path;

/// The length of the shortest path of a directory that a listing does not enter.
const PATH_BYTES_MAX: usize = 1_024;

/// Calls `report` with the path, the cause and the remedy for each input that starts no run. It reads no attributes of regular files.
pub(super) fn find(root: &Path, selection: &Selection, mut report: impl FnMut(String)) {
    let mut dirs = vec![String::new()];
    while let Some(dir) = dirs.pop() {
        let mut examine_all = || -> io::Result<()> {
            // With the dot, this needs the permission to search the directory, as its files do.
            for entry in fs::read_dir(root.join(&dir).join("."))? {
                let entry = entry?;
                let name = format!("{dir}{}", entry.file_name().to_string_lossy());
                match examine(&entry, &name, selection)? {
                    Finding::Nothing => {}
                    Finding::Directory => dirs.push(name + "/"),
                    Finding::Omitted(why) => report(format!("{} {why}", on_one_line(&name))),
                }
            }
            Ok(())
        };
        match examine_all() {
            Ok(()) => {}
            // It was removed meanwhile.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            // The root of a volume has this directory, which only the system can read.
            Err(_) if dir == "lost+found/" => {}
            Err(error) => report(format!(
                "{} cannot be read: {error}; change its permissions",
                on_one_line(&dir)
            )),
        }
    }
}

enum Finding {
    Nothing,
    Directory,
    Omitted(&'static str),
}

fn examine(entry: &DirEntry, name: &str, selection: &Selection) -> io::Result<Finding> {
    let kind = entry.file_type()?;
    let has_valid_name = entry.file_name().to_str().is_some();
    if has_valid_name && !kind.is_dir() && !kind.is_symlink() {
        return Ok(Finding::Nothing);
    }
    let is_selected = if entry.path().is_dir() {
        selection.may_have_files_in(name)
    } else {
        selection.has_file(name)
    };
    Ok(if !is_selected {
        Finding::Nothing
    } else if kind.is_symlink() {
        Finding::Omitted("is a symbolic link; move or copy its target into the directory instead")
    } else if !has_valid_name {
        Finding::Omitted("has a name that is not UTF-8; rename it")
    } else if name.len() >= PATH_BYTES_MAX {
        Finding::Omitted("has too long a path; shorten it")
    } else {
        Finding::Directory
    })
}
