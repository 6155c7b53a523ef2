//! The directory with the local files of a replica whose log is in a store. It is never used again after the replica has ended.

use crate::log::{LogError, RealDisk};
use crate::standalone::STORE;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

const PREFIX: &str = "quorate-cache-";

/// A new, locked directory. Dropping it removes the directory.
#[derive(Debug)]
pub(in crate::node) struct Cache {
    pub(in crate::node) disk: RealDisk,
    pub(in crate::node) dir: PathBuf,
}

impl Cache {
    /// Creates a cache in the data directory, or among the temporary files. Several processes can share that place. This also removes
    /// the caches there whose processes were killed.
    pub(in crate::node) fn create(data_dir: Option<&Path>) -> Result<Self, LogError> {
        let root = data_dir.map_or_else(std::env::temp_dir, Path::to_owned);
        for entry in fs::read_dir(&root).into_iter().flatten().flatten() {
            let (name, dir) = (entry.file_name(), entry.path());
            if name.to_string_lossy().starts_with(PREFIX)
                && entry
                    .metadata()
                    .is_ok_and(|it| it.is_dir() && it.uid() == rustix::process::geteuid().as_raw())
                && RealDisk::was_locked(&dir)
                && let Ok(disk) = RealDisk::open(&dir)
            {
                drop(Self { disk, dir });
            }
        }
        let dir = root.join(format!("{PREFIX}{:016x}", rand::random::<u64>()));
        Ok(Self {
            disk: RealDisk::open(&dir)?,
            dir,
        })
    }
}

/// Fails if the data directory of a Raft node has a cache, because the node would start without the jobs of that store.
pub(in crate::node) fn reject_caches(dir: &Path) -> Result<(), String> {
    let mut entries = fs::read_dir(dir).into_iter().flatten().flatten();
    match entries.find(|it| it.file_name().to_string_lossy().starts_with(PREFIX)) {
        None => Ok(()),
        Some(cache) => Err(format!(
            "{} is the cache of a queue in a database; set {STORE} to use that queue, or remove the cache to start without it",
            cache.path().display()
        )),
    }
}

impl Drop for Cache {
    fn drop(&mut self) {
        // If this fails, the next start removes the rest.
        let _ = fs::remove_dir_all(&self.dir);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_cache_removes_only_the_caches_of_ended_processes() {
        let root = tempfile::tempdir().unwrap();
        let (killed, other) = (
            root.path().join(format!("{PREFIX}1")),
            root.path().join("other"),
        );
        drop((
            RealDisk::open(&killed).unwrap(),
            RealDisk::open(&other).unwrap(),
        ));
        let first = Cache::create(Some(root.path())).unwrap();
        let second = Cache::create(Some(root.path())).unwrap();
        assert!(!killed.exists() && other.exists() && first.dir.exists());
        assert!(
            reject_caches(root.path())
                .unwrap_err()
                .contains("NodeConfig::store")
        );
        drop((first, second));
        assert_eq!(reject_caches(root.path()), Ok(()));
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 1);
    }
}
