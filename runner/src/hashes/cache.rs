//! Remembers the hashes of local files, and their copies in the blob store, so that only changed files are read and uploaded.

use super::KnownFile;
use super::cache_file::{self, Entries, Entry};
use super::stamp::{SCRIPT_AGE_MIN, Stamp, hashes};
use crate::error::{Error, Result};
use crate::event::{Event, Events};
use futures::{StreamExt as _, stream};
use quorate_core::lock;
use quorate_work_queue::files::Blob;
use quorate_work_queue::internal::Checksum;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, UNIX_EPOCH};

/// The number of files that are read at the same time. More would make a hard disk seek.
const READS_MAX: usize = 4;
/// The time between two saves while files are hashed, which limits the work that an interruption loses.
const SAVE_EVERY: Duration = Duration::from_secs(5);

/// The hashes of files by their paths. The default is only in memory. Dropping any other saves it.
#[derive(Default)]
pub(crate) struct HashCache {
    /// `None` if it is not saved.
    file: Option<PathBuf>,
    /// The files below this directory have relative names, so that it can be renamed.
    base: PathBuf,
    entries: Mutex<Entries>,
    is_changed: AtomicBool,
}

impl HashCache {
    /// Loads the cache of a local state with this absolute path, or else that of the current directory for runs on clusters.
    pub(crate) fn load(local_dir: Option<&Path>) -> Self {
        if let Some(dir) = local_dir {
            return Self::in_state(dir, "hashes");
        }
        let current = std::env::current_dir().unwrap_or_default();
        Self::at(cache_file::in_user_cache(&current), PathBuf::new())
    }

    /// Loads the file with this name in a local state.
    pub(super) fn in_state(dir: &Path, name: &str) -> Self {
        let project = dir.parent().unwrap_or(dir);
        Self::at(Some(dir.join(name)), project.to_owned())
    }

    fn at(file: Option<PathBuf>, base: PathBuf) -> Self {
        let entries = file.as_deref().and_then(cache_file::read);
        Self {
            file,
            base,
            entries: Mutex::new(entries.unwrap_or_default()),
            is_changed: AtomicBool::new(false),
        }
    }

    pub(crate) fn read_only(mut self) -> Self {
        self.file = None;
        self
    }

    /// Returns the hash of a script with this stamp, and may block the thread. The caller finds out whether the file changes meanwhile.
    pub(crate) fn hash_script(&self, path: &Path, stamp: Stamp) -> io::Result<Arc<str>> {
        if let Some(hash) = self.known(path, stamp) {
            return Ok(hash);
        }
        // If the clock of the file system is ahead, only the time for which this process has seen the stamp shows its age.
        let seen = self.first_seen(path, stamp);
        let is_settled = stamp.is_settled() || seen.elapsed() > SCRIPT_AGE_MIN;
        let mut entry = read(path, is_settled.then_some(stamp))?;
        entry.seen = Some((stamp, seen));
        Ok(self.insert(path, entry))
    }

    /// Returns the size and the hash of the file at each absolute path, with the name of the file in place of a URI.
    pub(crate) async fn hash(&self, paths: &[PathBuf], events: &Events) -> Result<Vec<Blob>> {
        let mut blobs = Vec::new();
        let mut unknown = Vec::new();
        for (index, path) in paths.iter().enumerate() {
            let stamp = stamp_of(path)?;
            let known = self.known(path, stamp);
            if known.is_none() {
                unknown.push((index, path.clone(), stamp));
            }
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            blobs.push(Blob {
                uri: name.into(),
                sha256: known.unwrap_or_default(),
                size: stamp.size,
            });
        }

        let total = unknown.len();
        let reads = stream::iter(unknown).map(|(index, path, stamp)| {
            tokio::task::spawn_blocking(move || (index, read_unchanged(&path, stamp)))
        });
        let mut reads = reads.buffer_unordered(READS_MAX);
        let mut done = 0;
        let mut next_save = Instant::now() + SAVE_EVERY;
        while done < total {
            if let Ok(Some(ended)) = tokio::time::timeout_at(next_save.into(), reads.next()).await {
                let (index, entry) = ended.map_err(Error::temporary)?;
                blobs[index].sha256 = self.insert(&paths[index], entry?);
                done += 1;
            }
            if Instant::now() >= next_save {
                self.save();
                next_save = Instant::now() + SAVE_EVERY;
                let text = format!("hashing new and changed files: {done} of {total}");
                events.send(Event::progress(text));
            }
        }
        self.save();
        Ok(blobs)
    }

    /// Returns the name of the last copy of a hashed file. It may be deleted, or belong to another cluster.
    pub(crate) fn copy_of(&self, path: &Path) -> Option<Arc<str>> {
        lock(&self.entries).get(&self.name(path))?.copy.clone()
    }

    /// Returns the checksum of a file that this process has hashed.
    pub(crate) fn checksum_of(&self, path: &Path) -> Option<Checksum> {
        lock(&self.entries).get(&self.name(path))?.checksum
    }

    /// Returns each such checksum with the path of its file.
    pub(super) fn checksums(&self) -> Vec<(PathBuf, Checksum)> {
        let entries = lock(&self.entries);
        let checksums = entries.iter().filter_map(|(name, entry)| {
            let checksum = entry.checksum?;
            Some((self.base.join(name), checksum))
        });
        checksums.collect()
    }

    pub(crate) fn set_copy(&self, path: &Path, copy: &Blob) {
        if let Some(entry) = lock(&self.entries).get_mut(&self.name(path))
            && entry.copy.as_ref() != Some(&copy.uri)
        {
            entry.copy = Some(copy.uri.clone());
            self.is_changed.store(true, Ordering::Relaxed);
        }
    }

    /// Returns all files that have a hash.
    pub(crate) fn files(&self) -> Vec<KnownFile> {
        let entries = lock(&self.entries);
        let files = entries.iter().map(|(name, entry)| KnownFile {
            path: self.base.join(name),
            stamp: entry.stamp,
            sha256: Arc::clone(&entry.sha256),
        });
        files.collect()
    }

    /// Adds a hash that is known without reading the file.
    pub(super) fn remember(&self, file: &KnownFile) {
        let known = file.stamp.and_then(|stamp| self.known(&file.path, stamp));
        if known.as_ref() != Some(&file.sha256) {
            self.insert(&file.path, new_entry(file.stamp, Arc::clone(&file.sha256)));
        }
    }

    pub(crate) fn forget(&self, path: &Path) {
        if lock(&self.entries).remove(&self.name(path)).is_some() {
            self.is_changed.store(true, Ordering::Relaxed);
        }
    }

    pub(crate) fn save(&self) {
        if self.is_changed.swap(false, Ordering::Relaxed)
            && let Some(file) = &self.file
        {
            let _best_effort = cache_file::write(file, &lock(&self.entries));
        }
    }

    fn name(&self, path: &Path) -> String {
        let name = path.strip_prefix(&self.base).unwrap_or(path);
        name.to_string_lossy().into_owned()
    }

    fn known(&self, path: &Path, stamp: Stamp) -> Option<Arc<str>> {
        let mut entries = lock(&self.entries);
        let entry = entries.get_mut(&self.name(path))?;
        entry.is_used = true;
        (entry.stamp == Some(stamp)).then(|| entry.sha256.clone())
    }

    /// Returns when this process first saw that the file has this stamp.
    fn first_seen(&self, path: &Path, stamp: Stamp) -> Instant {
        let entries = lock(&self.entries);
        match entries.get(&self.name(path)).and_then(|entry| entry.seen) {
            Some((seen, at)) if seen == stamp => at,
            _ => Instant::now(),
        }
    }

    /// Returns the hash of the entry. The copy of a file stays known as long as its content is the same.
    fn insert(&self, path: &Path, mut entry: Entry) -> Arc<str> {
        let name = self.name(path);
        let hash = entry.sha256.clone();
        let mut entries = lock(&self.entries);
        let old = entries.remove(&name).filter(|old| old.sha256 == hash);
        entry.copy = old.and_then(|old| old.copy);
        entries.insert(name, entry);
        self.is_changed.store(true, Ordering::Relaxed);
        hash
    }
}

impl Drop for HashCache {
    fn drop(&mut self) {
        self.save();
    }
}

/// Returns the error for a file that has changed during this command.
pub(crate) fn changed(path: &Path) -> Error {
    Error::temporary(format!(
        "{} has changed while it was read; repeat the command once nothing writes to it",
        path.display()
    ))
}

fn stamp_of(path: &Path) -> Result<Stamp> {
    let metadata = path.metadata().map_err(|error| Error::file(path, error))?;
    Ok(Stamp::of(&metadata))
}

/// Hashes a file. `stamp` is given if each later change gives the file another one.
fn read(path: &Path, stamp: Option<Stamp>) -> io::Result<Entry> {
    let file = File::open(path)?;
    let hashes = hashes(&file)?;
    Ok(Entry {
        checksum: Checksum::of(&file, &hashes),
        ..new_entry(stamp, hashes.sha256)
    })
}

fn new_entry(stamp: Option<Stamp>, sha256: Arc<str>) -> Entry {
    Entry {
        stamp,
        sha256,
        copy: None,
        read_s: UNIX_EPOCH.elapsed().unwrap_or_default().as_secs(),
        checksum: None,
        seen: None,
        is_used: true,
    }
}

/// Hashes a file with this stamp, and fails if it changes meanwhile.
fn read_unchanged(path: &Path, stamp: Stamp) -> Result<Entry> {
    let settled = stamp.settle().then_some(stamp);
    let entry = read(path, settled).map_err(|error| Error::file(path, error))?;
    if stamp_of(path)? != stamp {
        return Err(changed(path));
    }
    Ok(entry)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hashes::stamp::sha256;

    async fn hash(project: &Path) -> String {
        let cache = HashCache::load(Some(&project.join("state")));
        let blobs = cache.hash(&[project.join("a")], &Events::ignored()).await;
        blobs.unwrap()[0].sha256.to_string()
    }

    #[tokio::test]
    async fn a_file_is_read_again_only_after_a_change_or_if_the_cache_is_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let old = dir.path().join("old");
        std::fs::create_dir(&old).unwrap();
        std::fs::write(old.join("a"), "one").unwrap();
        hash(&old).await;
        let mut entries = cache_file::read(&old.join("state/hashes")).unwrap();
        entries.get_mut("a").unwrap().sha256 = "planted".into();
        cache_file::write(&old.join("state/hashes"), &entries).unwrap();

        let new = dir.path().join("new");
        std::fs::rename(&old, &new).unwrap();
        assert_eq!(hash(&new).await, "planted");

        let saved = new.join("state/hashes");
        let input = new.join("a");
        let text = std::fs::read_to_string(&saved).unwrap();
        std::fs::write(&saved, text.replace("planted", "damaged")).unwrap();
        assert_eq!(hash(&new).await, sha256(&input).unwrap());

        let modified = input.metadata().unwrap().modified().unwrap();
        std::fs::write(&input, "two").unwrap();
        let written = std::fs::File::open(&input).unwrap();
        written.set_modified(modified).unwrap();
        assert_eq!(hash(&new).await, sha256(&input).unwrap());
    }

    /// A write through a memory map, or on a file server whose clock lags, can leave the stamp as it is.
    #[test]
    fn a_script_is_read_each_time_until_its_stamp_is_old() {
        let script = tempfile::NamedTempFile::new().unwrap();
        let path = script.path();
        let sees_edit = |cache: &HashCache, stamp| {
            let before = cache.hash_script(path, stamp).unwrap();
            std::fs::write(path, &*before).unwrap();
            cache.hash_script(path, stamp).unwrap() != before
        };
        let shifted = |seconds: i64| {
            let mut stamp = stamp_of(path).unwrap();
            stamp.changed.0 += seconds;
            stamp
        };
        assert!(sees_edit(&HashCache::default(), shifted(0)));
        assert!(!sees_edit(&HashCache::default(), shifted(-60)));

        // The clock of this file system is ahead.
        let cache = HashCache::default();
        let future = shifted(3_600);
        assert!(sees_edit(&cache, future));
        for entry in lock(&cache.entries).values_mut() {
            entry.seen = Some((future, Instant::now() - 2 * SCRIPT_AGE_MIN));
        }
        assert!(!sees_edit(&cache, future));
    }
}
