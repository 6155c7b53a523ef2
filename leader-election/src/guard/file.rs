//! A file that several processes share, for example on a disk that two hosts mount, and that rejects writes of an old leader.
//!
//! For a file `plan.json`, the file `plan.json.token` contains the highest token in decimal, and every seal and write takes an
//! exclusive `flock` on `plan.json.lock`. A write raises and syncs the token first, and then replaces the file. To replace
//! either file, it writes and syncs a temporary file, renames it, and syncs the directory. So after a power failure, the file
//! is either the old or the new one, and the token is never older than the content.
//!
//! This has two requirements. Every writer must use this guard, because the file system itself rejects nothing. The file system
//! must also keep an `flock` as long as the process that holds it is alive. Local file systems do so. Some network file systems
//! take the lock away from an unreachable client, and still let that client write afterwards. Put such resources behind a
//! server that checks the token.

use super::{Stale, admit};
use quorate_core::draft;
use quorate_core::types::FencingToken;
use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

/// An error of a [`SharedFile`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FileError {
    /// The file has seen a newer token. Nothing was changed.
    #[error(transparent)]
    Stale(#[from] Stale),
    /// The token file contains no token. Nothing is written, because the token of the writer may be stale.
    #[error(
        "{path} contains no fencing token but {found:?}; find out which process wrote it, and then write the highest token that was ever used"
    )]
    Damaged {
        /// The token file.
        path: PathBuf,
        /// The first characters of its content.
        found: String,
    },
    /// The file system returned an error.
    #[error("{what}: {source}")]
    Io {
        /// The operation, with the path.
        what: String,
        /// The error.
        source: io::Error,
    },
}

/// A file that is protected by a fencing token. Every method blocks while another process uses the file. Call it from
/// `spawn_blocking` in async code.
#[derive(Clone, Debug)]
pub struct SharedFile {
    path: PathBuf,
}

impl SharedFile {
    /// Returns the file at this path, which need not exist. The files of the token and the lock are in the same directory.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into() }
    }

    /// Raises the highest token, and then reads. No older leader can change what this returns. `None` if the file does not exist.
    ///
    /// # Errors
    /// The file has seen a newer token, the file system failed, or the token file is damaged.
    pub fn seal(&self, token: FencingToken) -> Result<Option<Vec<u8>>, FileError> {
        let _locked = self.lock()?;
        self.raise(token)?;
        self.read()
    }

    /// Replaces the whole content. It is synced to disk when this returns.
    ///
    /// # Errors
    /// Those of [`SharedFile::seal`]. If the token is stale or the token file is damaged, nothing was written.
    pub fn write(&self, token: FencingToken, content: &[u8]) -> Result<(), FileError> {
        let _locked = self.lock()?;
        self.raise(token)?;
        replace(&self.path, content)
    }

    /// Returns the content for processes that do not lead, or `None` if the file does not exist. A leader uses
    /// [`SharedFile::seal`].
    ///
    /// # Errors
    /// The file system failed.
    pub fn read(&self) -> Result<Option<Vec<u8>>, FileError> {
        read_if_present(&self.path)
    }

    /// Returns the highest token that the file has seen, or 0.
    ///
    /// # Errors
    /// The file system failed, or the token file is damaged.
    pub fn highest(&self) -> Result<FencingToken, FileError> {
        let path = with_suffix(&self.path, ".token");
        let Some(text) = read_if_present(&path)? else {
            return Ok(FencingToken(0));
        };
        let text = String::from_utf8_lossy(&text);
        text.trim()
            .parse()
            .map(FencingToken)
            .map_err(|_| FileError::Damaged {
                path,
                found: text.chars().take(40).collect(),
            })
    }

    /// Raises the highest token without reading the file.
    #[cfg(feature = "guard-http")]
    pub(super) fn raise_only(&self, token: FencingToken) -> Result<(), FileError> {
        let _locked = self.lock()?;
        self.raise(token)
    }

    fn raise(&self, token: FencingToken) -> Result<(), FileError> {
        let highest = self.highest()?;
        if admit(highest, token)? > highest {
            replace(
                &with_suffix(&self.path, ".token"),
                format!("{token}\n").as_bytes(),
            )?;
        }
        Ok(())
    }

    /// Locks the files for one operation. The kernel releases the lock when the descriptor is closed, and when the process
    /// dies.
    fn lock(&self) -> Result<File, FileError> {
        let path = with_suffix(&self.path, ".lock");
        let file = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .open(&path)
            .map_err(failed("open", &path))?;
        loop {
            match file.lock() {
                Ok(()) => return Ok(file),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(failed("lock", &path)(error)),
            }
        }
    }
}

/// Replaces or creates a file with synced content. Only the holder of the lock may call this.
fn replace(path: &Path, content: &[u8]) -> Result<(), FileError> {
    draft::replace(path, content, draft::ORDINARY).map_err(failed("write", path))
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(suffix);
    name.into()
}

fn read_if_present(path: &Path) -> Result<Option<Vec<u8>>, FileError> {
    match fs::read(path) {
        Ok(content) => Ok(Some(content)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(failed("read", path)(error)),
    }
}

fn failed(what: &str, path: &Path) -> impl FnOnce(io::Error) -> FileError {
    let what = format!("cannot {what} {}", path.display());
    move |source| FileError::Io { what, source }
}
