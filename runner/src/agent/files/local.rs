//! Lists and reads the files that a command has written.

use super::io_failure;
use quorate_work_queue::internal::{Dir, blocking};
use quorate_work_queue::machine::{Failure, limits};
use rustix::fs::FileType;
use std::fs::File;
use std::io::{self, Read as _};

/// Maximum number of directories to search for files. Each output may have its own.
const DIRECTORIES_MAX: usize = limits::FILES_MAX;
/// Maximum length of the relative path of a file, which becomes a part of its reference.
const PATH_BYTES_MAX: usize = limits::TEXT_BYTES_MAX - 128;

/// A file that a command has written.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LocalFile {
    /// The path relative to the folder.
    pub(crate) name: String,
    size: u64,
    /// Seconds and nanoseconds of the last change.
    modified: (i64, u64),
}

/// Returns all files in a folder of an attempt, sorted by name. Fails if there are more than `max`.
pub(crate) async fn list(dir: &Dir, folder: &str, max: usize) -> Result<Vec<LocalFile>, Failure> {
    let (dir, folder) = (dir.clone(), folder.to_owned());
    let listed = tokio::task::spawn_blocking(move || list_blocking(&dir, &folder, max)).await;
    listed.unwrap_or_else(|error| Err(Failure::new(error.to_string())))
}

fn list_blocking(dir: &Dir, folder: &str, max: usize) -> Result<Vec<LocalFile>, Failure> {
    let mut files = Vec::new();
    let mut dirs = vec![String::new()];
    let mut directories = 0;
    while let Some(prefix) = dirs.pop() {
        let here = format!("{folder}/{prefix}");
        let entries = dir.dir(&here);
        // This number of entries is enough to exceed either `max` or `DIRECTORIES_MAX`, so further ones need not be read.
        let entries = entries.and_then(|dir| dir.entries(max + DIRECTORIES_MAX + 1));
        for entry in entries.map_err(io_failure(&here))? {
            let name = String::from_utf8_lossy(&entry.name);
            let path = format!("{prefix}{name}");
            if name.as_bytes() != entry.name {
                return Err(not_utf8(&path));
            }
            if path.len() > PATH_BYTES_MAX {
                return Err(Failure::dead(format!(
                    "the path of the output {path:?} has more than {PATH_BYTES_MAX} bytes; choose a shorter one"
                )));
            }
            // Links are not followed, so that a command cannot publish files that it did not write.
            if entry.is(FileType::Directory) {
                directories += 1;
                if directories > DIRECTORIES_MAX {
                    return Err(too_many(folder, DIRECTORIES_MAX, "directories"));
                }
                dirs.push(format!("{path}/"));
            } else if entry.is(FileType::RegularFile) {
                files.push(LocalFile {
                    name: path,
                    size: u64::try_from(entry.stat.st_size).unwrap_or(0),
                    modified: quorate_work_queue::internal::modified(&entry.stat),
                });
            } else {
                return Err(special_file(&path));
            }
            if files.len() > max {
                return Err(too_many(folder, max, "files"));
            }
        }
    }
    files.sort();
    Ok(files)
}

/// Returns the failure for a name that no reference to a blob can have.
pub(crate) fn not_utf8(path: &str) -> Failure {
    Failure::dead(format!(
        "the name of the output {path:?} is not UTF-8; choose another name, or pack the file into an archive"
    ))
}

/// Returns the failure for an output that is a link, a pipe, a socket or a device.
pub(crate) fn special_file(path: &str) -> Failure {
    Failure::dead(format!(
        "the output {path:?} is neither a file nor a directory; copy the target of a link, as `cp -L` does, or pack the link into \
         an archive"
    ))
}

pub(super) fn too_many(folder: &str, max: usize, items: &str) -> Failure {
    let (folder, below) = folder.split_at(folder.find('/').unwrap_or(folder.len()));
    let folder = folder.to_uppercase();
    Failure::dead(format!(
        "WORK_{folder}_DIR{below} has more than {max} {items}; pack them into one file, or enqueue smaller jobs"
    ))
}

/// Opens a file that a command has written to a folder of its attempt. Also returns its size, which differs from the listed one
/// if the command has replaced the file since.
pub(crate) async fn open(dir: &Dir, folder: &str, name: &str) -> Result<(File, u64), Failure> {
    let (dir, path) = (dir.clone(), format!("{folder}/{name}"));
    let opened = blocking(move || {
        let file = dir.open_file(&path)?;
        let size = file.metadata()?.len();
        Ok((file, size))
    });
    opened.await.map_err(io_failure(name))
}

/// Creates a file without a name on the disk of an attempt. It is open for reading and writing.
pub(super) fn scratch_file(dir: &Dir) -> io::Result<File> {
    let name = format!(".scratch-{:016x}", rand::random::<u64>());
    let file = dir.create_file(&name)?;
    dir.remove_with_parents(&name)?;
    Ok(file)
}

/// Reads the first `size` bytes of a file.
pub(crate) async fn read(file: File, size: u64) -> io::Result<Vec<u8>> {
    blocking(move || {
        let mut bytes = Vec::new();
        file.take(size).read_to_end(&mut bytes)?;
        Ok(bytes)
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agent::workdir::OUTPUT;
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt as _;

    #[tokio::test]
    #[cfg_attr(target_os = "macos", ignore = "APFS has no such names")]
    async fn special_files_and_too_many_outputs_are_rejected_with_a_reason() {
        let parent = tempfile::tempdir().unwrap();
        let (dir, out) = (
            Dir::open(parent.path()).unwrap(),
            parent.path().join(OUTPUT),
        );
        let long = vec!["x".repeat(200); 5].join("/");
        for (unsupported, reason) in [
            (&b"\xff"[..], "not UTF-8"),
            (long.as_bytes(), "a shorter one"),
            (b"pipe", "neither a file"),
            (b"link", "neither a file"),
        ] {
            let path = out.join(OsStr::from_bytes(unsupported));
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            match unsupported {
                b"pipe" => quorate_harness::create_pipe(&path),
                b"link" => std::os::unix::fs::symlink("/etc/passwd", &path).unwrap(),
                _ => std::fs::write(&path, "").unwrap(),
            }
            let error = list(&dir, OUTPUT, 9).await.unwrap_err();
            assert!(error.error.contains(reason) && !error.retry, "{error:?}");
            std::fs::remove_dir_all(&out).unwrap();
        }
        std::fs::create_dir(&out).unwrap();
        for i in 0..4 {
            std::fs::write(out.join(i.to_string()), "").unwrap();
        }
        let many = list(&dir, OUTPUT, 3).await.unwrap_err();
        assert!(
            many.error.contains("WORK_OUTPUT_DIR has more than 3 files") && !many.retry,
            "{many:?}"
        );
        assert_eq!(list(&dir, OUTPUT, 4).await.unwrap().len(), 4);
    }
}
