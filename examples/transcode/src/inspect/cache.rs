//! A directory of JSON files that is limited in size. The least recently used files are deleted first.
//!
//! Several processes can share it without locks: a key always has the same value, and an incomplete file is not valid JSON,
//! so it counts as absent.

use anyhow::Context as _;
use serde::Serialize;
use serde::de::DeserializeOwned;
use sha2::{Digest as _, Sha256};
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::time::SystemTime;

/// The extension of entries. Other files are never deleted. Raise the number when the measurements change.
const EXTENSION: &str = "inspect2";

/// The smallest size with which an entry counts. It limits the number of files.
const ENTRY_BYTES_MIN: u64 = 16 << 10;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(super) struct Options {
    /// The directory of the cache [default: ~/.cache/quorate/inspect]
    #[arg(long, value_name = "DIR")]
    cache: Option<PathBuf>,
    /// The largest size of the cache in MiB
    #[arg(long, default_value_t = 256, value_name = "MIB")]
    cache_mib: u32,
}

#[derive(Clone, Debug)]
pub(super) struct Cache {
    dir: PathBuf,
    bytes_max: u64,
}

impl Cache {
    pub(super) fn open(options: &Options) -> anyhow::Result<Self> {
        let base = std::env::var_os("XDG_CACHE_HOME").filter(|dir| !dir.is_empty());
        let home = || Some(std::env::home_dir()?.join(".cache"));
        let base = base.map(PathBuf::from).or_else(home);
        let default = base.map(|base| base.join("quorate/inspect"));
        let dir = options.cache.clone().or(default);
        let dir = dir.context("there is no home directory; set --cache")?;
        // The entries contain pictures of the films.
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&dir);
        created.with_context(|| format!("cannot create {}; set --cache", dir.display()))?;
        let bytes_max = u64::from(options.cache_mib) << 20;
        Ok(Self { dir, bytes_max })
    }

    pub(super) async fn get<T: DeserializeOwned>(&self, key: &str) -> Option<T> {
        let file = self.file(key);
        let read = tokio::task::spawn_blocking(move || {
            let _best_effort = File::open(&file).ok()?.set_modified(SystemTime::now());
            fs::read(file).ok()
        });
        serde_json::from_slice(&read.await.ok()??).ok()
    }

    /// Stores a value. A failure is only printed, because the leaf can work without its cache.
    #[allow(clippy::print_stderr, reason = "a warning of a command")]
    pub(super) async fn put(&self, key: &str, value: &impl Serialize) {
        let (cache, file, json) = (self.clone(), self.file(key), serde_json::to_vec(value));
        let written = tokio::task::spawn_blocking(move || -> io::Result<()> {
            let written = fs::write(file, json?);
            cache.evict().and(written)
        });
        if let Ok(Err(error)) = written.await {
            eprintln!("cannot write to the cache {}: {error}", self.dir.display());
        }
    }

    fn file(&self, key: &str) -> PathBuf {
        self.dir.join(hash(key)).with_extension(EXTENSION)
    }

    fn evict(&self) -> io::Result<()> {
        let entry = |entry: io::Result<fs::DirEntry>| {
            let file = entry.ok()?.path();
            file.extension().filter(|found| *found == EXTENSION)?;
            let data = file.metadata().ok()?;
            Some((data.modified().ok()?, data.len().max(ENTRY_BYTES_MIN), file))
        };
        let mut entries: Vec<_> = fs::read_dir(&self.dir)?.filter_map(entry).collect();
        entries.sort();
        let mut total = 0;
        for (_, bytes, file) in entries.into_iter().rev() {
            total += bytes;
            if total > self.bytes_max {
                // Another process may have deleted it already.
                let _gone = fs::remove_file(file);
            }
        }
        Ok(())
    }
}

/// Returns the SHA-256 hash in hexadecimal digits.
pub(super) fn hash(text: &str) -> String {
    quorate_core::text::hex(&Sha256::digest(text.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_full_cache_deletes_only_its_least_recently_used_entry() {
        let dir = tempfile::tempdir().unwrap();
        let film = dir.path().join("film.mp4");
        fs::write(&film, vec![0; 1 << 20]).unwrap();
        let cache = Cache {
            dir: dir.path().to_owned(),
            bytes_max: 2 * ENTRY_BYTES_MIN,
        };
        for (seconds, key) in [(1, "a"), (2, "b")] {
            cache.put(key, &seconds).await;
            let used = SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(seconds);
            let file = File::open(cache.file(key)).unwrap();
            file.set_modified(used).unwrap();
        }
        assert_eq!(cache.get::<u8>("a").await, Some(1));
        cache.put("c", &3).await;
        assert_eq!(cache.get::<u8>("a").await, Some(1));
        assert_eq!(cache.get::<u8>("b").await, None);
        assert_eq!(cache.get::<u8>("c").await, Some(3));
        assert!(film.exists());
    }
}
