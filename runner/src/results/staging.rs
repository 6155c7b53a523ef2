//! The hidden directory in which a download keeps its files until they are complete.
//!
//! Each process has its own, and holds a lock in it. The next download into the same place removes those that are not locked.

use super::download::{Content, require_store, unusable};
use crate::error::{Error, Result};
use quorate_work_queue::files::Blobs;
use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

const PREFIX: &str = ".quorate-partial-";
const LOCK: &str = "lock";

/// The number of tries to create a directory, which another process can remove before it is locked.
const CREATE_TRIES: usize = 100;

/// Dropping it removes the directory.
pub(crate) struct Staging {
    path: PathBuf,
    lock: Option<File>,
}

impl Staging {
    /// Creates the directory in `dir`, and removes those of killed processes.
    pub(crate) fn create(dir: &Path) -> Result<Self> {
        for _ in 0..CREATE_TRIES {
            let path = dir.join(format!("{PREFIX}{:016x}", rand::random::<u64>()));
            fs::create_dir(&path).map_err(|error| unusable(dir, error))?;
            let mut staging = Self { path, lock: None };
            let lock = match File::create(staging.path.join(LOCK)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                lock => lock.map_err(|error| unusable(dir, error))?,
            };
            // A network file system may have no locks.
            let is_taken = matches!(lock.try_lock(), Err(TryLockError::WouldBlock));
            if !is_taken && staging.path.join(LOCK).exists() {
                staging.lock = Some(lock);
                let _best_effort = staging.remove_abandoned(dir);
                return Ok(staging);
            }
        }
        Err(unusable(dir, "another process removes its new files"))
    }

    fn remove_abandoned(&self, dir: &Path) -> io::Result<()> {
        let user = self.path.metadata()?.uid();
        for entry in dir.read_dir()?.flatten() {
            let path = entry.path();
            if entry.file_name().to_string_lossy().starts_with(PREFIX)
                && path != self.path
                && entry
                    .metadata()
                    .is_ok_and(|it| it.is_dir() && it.uid() == user)
                && let Ok(lock) = File::options()
                    .append(true)
                    .create(true)
                    .open(path.join(LOCK))
                && lock.try_lock().is_ok()
            {
                drop(Self {
                    path,
                    lock: Some(lock),
                });
            }
        }
        Ok(())
    }

    /// Writes a new file, and returns its path.
    pub(crate) async fn fetch(
        &self,
        content: Content<'_>,
        store: Option<&Blobs>,
    ) -> Result<PathBuf> {
        let path = self.path.join(format!("{:016x}", rand::random::<u64>()));
        match content {
            Content::Result(bytes) => {
                fs::write(&path, bytes).map_err(|error| Error::file(&path, error))?;
            }
            Content::File(file) => {
                require_store(store)?.fetch(file, &path).await?;
            }
        }
        Ok(path)
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.path);
        // On NFS, an open file keeps its directory from being removed.
        drop(self.lock.take());
        let _ = fs::remove_dir(&self.path);
    }
}

/// Moves a complete file to `to` in one step, and creates the directories for it.
pub(crate) fn place(file: &Path, to: &Path) -> Result<()> {
    let (dir, failed) = (to.parent().unwrap_or(to), |error: io::Error| {
        Error::file(to, error)
    });
    fs::create_dir_all(dir).map_err(failed)?;
    match fs::rename(file, to) {
        // Another file system is mounted below the directory of the download.
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
            let staging = Staging::create(dir)?;
            let copy = staging.path.join("copy");
            fs::copy(file, &copy)
                .and_then(|_| quorate_core::system::sync_all(&File::open(&copy)?))
                .and_then(|()| fs::rename(&copy, to))
                .and_then(|()| fs::remove_file(file))
                .map_err(failed)
        }
        renamed => renamed.map_err(failed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_files_of_ended_downloads_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let live = Staging::create(dir.path()).unwrap();
        let killed = dir.path().join(format!("{PREFIX}0"));
        fs::create_dir(&killed).unwrap();
        fs::write(killed.join("half"), "").unwrap();
        drop(Staging::create(dir.path()).unwrap());
        assert!(live.path.exists() && !killed.exists());
        drop(live);
        assert_eq!(dir.path().read_dir().unwrap().count(), 0);
    }
}
