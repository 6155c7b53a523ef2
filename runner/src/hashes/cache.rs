//! Remembers the hashes of local files, and their copies in the blob store, so that a command reads only the files that have changed.
//!
//! The memo only saves time. If it is missing, damaged or cannot be written, the files are read again.

use crate::error::{Error, Result};
use crate::hashes::stamp::{Stamp, sha256};
use crate::inputs::items::key;
use crate::local;
use futures::{StreamExt as _, stream};
use quorate_core::output::Destination;
use quorate_work_queue::Blob;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use tokio::time::{Instant, timeout_at};

/// Maximum number of files that the memo keeps in addition to those of this command. Each command reads all of them.
const OTHERS_MAX: usize = 50_000;
/// The limit on the size of the memo, which is enough for about a million files.
const BYTES_MAX: usize = 512 << 20;
/// The number of files that are read at the same time. More would make a hard disk seek.
const READS_MAX: usize = 4;
/// The time between two saves while files are hashed, which limits the work that an interruption loses.
const SAVE_EVERY: Duration = Duration::from_secs(5);

/// The memo of the current directory. Dropping it saves it.
pub struct Memo {
    /// `None` if it is not saved.
    file: Option<PathBuf>,
    /// The files below this directory have relative names, so that it can be renamed.
    base: PathBuf,
    entries: BTreeMap<String, Entry>,
    is_changed: bool,
}

#[derive(Serialize, Deserialize)]
struct Entry {
    /// `None` if a later change could have the same stamp.
    stamp: Option<Stamp>,
    sha256: Arc<str>,
    /// The name of the last copy of this content.
    copy: Option<Arc<str>>,
    /// When the file was read, in seconds since 1970.
    read_s: u64,
    #[serde(skip)]
    is_used: bool,
}

impl Memo {
    pub fn load(is_local: bool) -> Self {
        let current = std::env::current_dir().unwrap_or_default();
        match is_local {
            true => Self::at(
                std::path::absolute(Path::new(local::DIR).join("hashes")).ok(),
                current,
            ),
            false => Self::at(in_user_cache(&current), PathBuf::new()),
        }
    }

    fn at(file: Option<PathBuf>, base: PathBuf) -> Self {
        Self {
            entries: file.as_deref().and_then(read).unwrap_or_default(),
            file,
            base,
            is_changed: false,
        }
    }

    pub fn read_only(mut self) -> Self {
        self.file = None;
        self
    }

    fn name(&self, path: &Path) -> String {
        let name = path.strip_prefix(&self.base).unwrap_or(path);
        name.to_string_lossy().into_owned()
    }

    /// Returns the size and the hash of the file at each absolute path, with the name of the file in place of a URI.
    pub async fn hash(&mut self, paths: &[PathBuf]) -> Result<Vec<Blob>> {
        let (mut blobs, mut unknown) = (Vec::new(), Vec::new());
        for (index, path) in paths.iter().enumerate() {
            let stamp = Stamp::of(&path.metadata().map_err(|it| Error::file(path, it))?);
            let name = self.name(path);
            let sha256 = match self.entries.get_mut(&name) {
                Some(entry) if entry.stamp == Some(stamp) => {
                    entry.is_used = true;
                    entry.sha256.clone()
                }
                _ => {
                    unknown.push((index, stamp));
                    Arc::default()
                }
            };
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let (uri, size) = (name.into(), stamp.size);
            blobs.push(Blob { uri, sha256, size });
        }
        let (total, mut done, mut due) = (unknown.len(), 0, Instant::now() + SAVE_EVERY);
        let reads = stream::iter(unknown).map(|(index, stamp)| {
            let path = paths[index].clone();
            tokio::task::spawn_blocking(move || (index, examine(&path, stamp)))
        });
        let mut reads = reads.buffer_unordered(READS_MAX);
        while done < total {
            if let Ok(Some(ended)) = timeout_at(due, reads.next()).await {
                let (index, entry) = ended.map_err(Error::temporary)?;
                let entry = entry?;
                blobs[index].sha256 = Arc::clone(&entry.sha256);
                self.insert(&paths[index], entry);
                done += 1;
            }
            if Instant::now() >= due {
                self.save();
                due = Instant::now() + SAVE_EVERY;
                if io::stderr().is_terminal() {
                    Destination::Stderr.line(format_args!(
                        "hashing new and changed files: {done} of {total}"
                    ));
                }
            }
        }
        self.save();
        Ok(blobs)
    }

    fn insert(&mut self, path: &Path, mut entry: Entry) {
        let name = self.name(path);
        let old = self.entries.remove(&name);
        let same = old.filter(|old| old.sha256 == entry.sha256);
        entry.copy = same.and_then(|old| old.copy);
        self.entries.insert(name, entry);
        self.is_changed = true;
    }

    /// Returns the name of the last copy of a hashed file. It may be deleted, or belong to another cluster.
    pub fn copy_of(&self, path: &Path) -> Option<Arc<str>> {
        self.entries.get(&self.name(path))?.copy.clone()
    }

    pub fn set_copy(&mut self, path: &Path, copy: &Blob) {
        let name = self.name(path);
        if let Some(entry) = self.entries.get_mut(&name) {
            let copy = Some(copy.uri.clone());
            self.is_changed |= entry.copy != copy;
            entry.copy = copy;
        }
    }

    pub fn forget(&mut self, path: &Path) {
        let name = self.name(path);
        self.is_changed |= self.entries.remove(&name).is_some();
    }

    fn save(&mut self) {
        if std::mem::take(&mut self.is_changed)
            && let Some(file) = &self.file
        {
            let _best_effort = write(file, &self.entries);
        }
    }
}

impl Drop for Memo {
    fn drop(&mut self) {
        self.save();
    }
}

/// Returns the memo of a directory for commands on a cluster. Directories share 256 files, which limits their total size.
fn in_user_cache(dir: &Path) -> Option<PathBuf> {
    let variable = |name: &str| {
        let path = std::env::var_os(name).map(PathBuf::from);
        path.filter(|it| it.is_absolute())
    };
    let cache = variable("XDG_CACHE_HOME").or_else(|| Some(variable("HOME")?.join(".cache")))?;
    let number: u8 = Sha256::digest(dir.as_os_str().as_encoded_bytes())[0];
    Some(cache.join(format!("quorate/hashes-{number:02x}")))
}

/// Returns the first line of the memo, which has the version of its format and a checksum of the rest.
fn header(json: &str) -> String {
    key("hashes1", &[json.as_bytes()])
}

fn read(file: &Path) -> Option<BTreeMap<String, Entry>> {
    let metadata = file.metadata().ok()?;
    if !metadata.is_file() || metadata.len() > BYTES_MAX as u64 {
        return None;
    }
    let text = std::fs::read_to_string(file).ok()?;
    let parts = text.split_once('\n');
    let (_, json) = parts.filter(|(first, json)| *first == header(json))?;
    serde_json::from_str(json).ok()
}

fn write(file: &Path, entries: &BTreeMap<String, Entry>) -> io::Result<()> {
    let mut kept = Vec::from_iter(entries);
    kept.sort_by_key(|(_, it)| Reverse((it.is_used, it.read_s)));
    kept.truncate(entries.values().filter(|it| it.is_used).count() + OTHERS_MAX);
    let json = serde_json::to_string(&BTreeMap::from_iter(kept))?;
    let text = format!("{}\n{json}", header(&json));
    if text.len() > BYTES_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    let mut dir = std::fs::DirBuilder::new();
    dir.recursive(true).mode(0o700);
    dir.create(file.with_file_name(""))?;
    // The name is fixed, so that interrupted commands leave only one such file. The checksum reveals concurrent writers.
    let part = file.with_extension("part");
    std::fs::write(&part, text)?;
    std::fs::rename(part, file)
}

/// Returns the failure for a file that has changed during this command.
pub fn changed(path: &Path) -> Error {
    Error::temporary(format!(
        "{} has changed while it was read; repeat the command once nothing writes to it",
        path.display()
    ))
}

/// Hashes a file that had this stamp.
fn examine(path: &Path, stamp: Stamp) -> Result<Entry> {
    let is_settled = stamp.settle();
    let failed = |error: io::Error| Error::file(path, error);
    let hash = sha256(path).map_err(failed)?;
    if Stamp::of(&path.metadata().map_err(failed)?) != stamp {
        return Err(changed(path));
    }
    Ok(Entry {
        stamp: is_settled.then_some(stamp),
        sha256: hash.into(),
        copy: None,
        read_s: UNIX_EPOCH.elapsed().unwrap_or_default().as_secs(),
        is_used: true,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_is_read_again_only_after_a_change_or_if_the_memo_is_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let (old, new) = (dir.path().join("old"), dir.path().join("new"));
        let load = |dir: &Path| Memo::at(Some(dir.join("hashes")), dir.to_owned());
        std::fs::create_dir(&old).unwrap();
        std::fs::write(old.join("a"), "one").unwrap();
        let mut memo = load(&old);
        memo.hash(&[old.join("a")]).await.unwrap();
        memo.entries.get_mut("a").unwrap().sha256 = "planted".into();
        write(&old.join("hashes"), &memo.entries).unwrap();

        std::fs::rename(&old, &new).unwrap();
        let (paths, file) = ([new.join("a")], new.join("hashes"));
        let hash = async || load(&new).hash(&paths).await.unwrap()[0].sha256.to_string();
        assert_eq!(hash().await, "planted");

        let text = std::fs::read_to_string(&file).unwrap();
        std::fs::write(&file, text.replace("planted", "damaged")).unwrap();
        assert_eq!(hash().await, sha256(&paths[0]).unwrap());

        let modified = paths[0].metadata().unwrap().modified().unwrap();
        std::fs::write(&paths[0], "two").unwrap();
        let written = std::fs::File::open(&paths[0]).unwrap();
        written.set_modified(modified).unwrap();
        assert_eq!(hash().await, sha256(&paths[0]).unwrap());
    }
}
