//! The inputs and the delivered results on this host, which stand in for files that the blob store lacks.

use super::HashCache;
use super::stamp::{Stamp, sha256};
use quorate_core::lock;
use quorate_work_queue::files::{Blob, BlobError};
use quorate_work_queue::internal::{Checksum, MemberName, OWN, StandIns, file_name};
use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Once};

/// The file of a local state that lists the delivered results.
const RESULTS: &str = "results";
/// Takes the place of the random folder in the name of an upload, so that the cleanup does not track the name.
const UNSTORED: &str = "unstored";

/// Returns the name by which an item refers to an input that is not copied to the store. `folder` is that of the cluster.
pub(crate) fn unstored_name(folder: &str, input: &Blob) -> Arc<str> {
    let name = file_name(&input.uri);
    format!("{folder}/submitted/{}/{UNSTORED}/{name}", input.sha256).into()
}

/// Whether a file is an input that may have no copy. It has an [`unstored_name`], or belongs to a directory.
pub(crate) fn is_unstored(file: &Blob) -> bool {
    let own = file.uri.strip_prefix(OWN).unwrap_or_default();
    let parts: Vec<&str> = own.split('/').collect();
    matches!(parts[..], [_, "submitted", _, UNSTORED, _]) || MemberName::parse(&file.uri).is_some()
}

/// A file that had this hash when it had this stamp.
#[derive(Clone, Debug)]
pub(crate) struct KnownFile {
    pub(crate) path: PathBuf,
    pub(crate) stamp: Option<Stamp>,
    pub(crate) sha256: Arc<str>,
}

impl KnownFile {
    pub(crate) fn is_unchanged(&self) -> bool {
        let metadata = self.path.metadata();
        metadata.is_ok_and(|metadata| self.stamp == Some(Stamp::of(&metadata)))
    }
}

/// The paths that once had a content. Each has its stamp at the last check, and whether it still had the content then.
type Paths = BTreeMap<PathBuf, (Option<Stamp>, bool)>;

/// Files by their hashes.
#[derive(Debug, Default)]
struct Index(Mutex<HashMap<Arc<str>, Paths>>);

impl Index {
    fn add(&self, files: Vec<KnownFile>) {
        let mut index = lock(&self.0);
        for file in files {
            let paths = index.entry(file.sha256).or_default();
            paths.insert(file.path, (file.stamp, true));
        }
    }

    /// Returns a file that has the content of a blob now. A file is read only if it has another stamp than at its last check.
    fn find(&self, blob: &Blob) -> Option<PathBuf> {
        // Thousands of files can have the same content, so they are not copied.
        let next_after = |last: Option<&Path>| {
            let index = lock(&self.0);
            let mut paths = index.get(&blob.sha256)?.iter();
            let (path, checked) = paths.find(|(path, _)| Some(path.as_path()) > last)?;
            Some((path.clone(), *checked))
        };
        let mut next = next_after(None);
        while let Some((path, checked)) = next {
            if self.has_content(&path, checked, blob) {
                return Some(path);
            }
            next = next_after(Some(&path));
        }
        None
    }

    fn has_content(&self, path: &Path, checked: (Option<Stamp>, bool), blob: &Blob) -> bool {
        let Some(metadata) = path.metadata().ok().filter(std::fs::Metadata::is_file) else {
            return false;
        };
        let stamp = Stamp::of(&metadata);
        if checked.0 == Some(stamp) {
            return checked.1;
        }
        let is_same =
            stamp.size == blob.size && sha256(path).is_ok_and(|hash| hash == *blob.sha256);
        if let Some(paths) = lock(&self.0).get_mut(&blob.sha256) {
            paths.insert(path.to_owned(), (Some(stamp), is_same));
        }
        is_same
    }

    /// Returns the path at which a blob was last seen.
    fn former_path(&self, blob: &Blob) -> Option<PathBuf> {
        let index = lock(&self.0);
        let paths = index.get(&blob.sha256)?;
        let name = file_name(&blob.uri);
        let named = paths.keys().find(|path| path.ends_with(&name));
        named.or(paths.keys().next()).cloned()
    }
}

/// The stand-ins of a local state, or of the client of a cluster. An input never stands in for an output, nor the reverse.
#[derive(Debug)]
pub struct LocalFiles {
    /// The local state, in which earlier commands have listed their files.
    state: Option<PathBuf>,
    loaded: Once,
    inputs: Index,
    results: Index,
    /// The checksums of the inputs that this process has hashed.
    checksums: Mutex<HashMap<PathBuf, Checksum>>,
    /// The size of the outputs that the workers in this process have stored.
    stored_bytes: AtomicU64,
}

impl LocalFiles {
    /// Without a local state, it knows only the files that are added.
    pub(crate) fn new(state: Option<PathBuf>) -> Arc<Self> {
        Arc::new(Self {
            state,
            loaded: Once::new(),
            inputs: Index::default(),
            results: Index::default(),
            checksums: Mutex::default(),
            stored_bytes: AtomicU64::new(0),
        })
    }

    pub(crate) fn add_inputs(&self, hashes: &HashCache) {
        self.inputs.add(hashes.files());
        lock(&self.checksums).extend(hashes.checksums());
    }

    /// Adds the files of a directory of results. A local state saves them for later commands.
    pub(crate) fn add_results(&self, files: Vec<KnownFile>) {
        if let Some(state) = &self.state {
            let saved = HashCache::in_state(state, RESULTS);
            files.iter().for_each(|file| saved.remember(file));
        }
        self.results.add(files);
    }

    pub(crate) fn count_stored(&self, bytes: u64) {
        self.stored_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn stored_bytes(&self) -> u64 {
        self.stored_bytes.load(Ordering::Relaxed)
    }

    fn load(&self) {
        if let Some(state) = &self.state {
            self.loaded.call_once(|| {
                self.add_inputs(&HashCache::load(Some(state)));
                self.results
                    .add(HashCache::in_state(state, RESULTS).files());
            });
        }
    }
}

impl StandIns for LocalFiles {
    fn find(&self, blob: &Blob) -> Result<Option<PathBuf>, BlobError> {
        let is_input = is_unstored(blob);
        let index = if is_input {
            &self.inputs
        } else {
            &self.results
        };
        let found = index.find(blob).or_else(|| {
            self.load();
            index.find(blob)
        });
        if found.is_none()
            && is_input
            && let Some(path) = index.former_path(blob)
        {
            return Err(BlobError::Changed(path));
        }
        Ok(found)
    }

    fn checksum(&self, path: &Path) -> Option<Checksum> {
        lock(&self.checksums).get(path).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::Events;
    use quorate_work_queue::files::Blobs;

    #[tokio::test]
    async fn an_input_stands_in_only_while_it_has_its_content() {
        let dir = tempfile::tempdir().unwrap();
        let (state, input) = (dir.path().join("state"), dir.path().join("a"));
        std::fs::write(&input, "old").unwrap();
        let hashes = HashCache::load(Some(&state));
        let hashed = hashes
            .hash(std::slice::from_ref(&input), &Events::ignored())
            .await;
        let mut blob = hashed.unwrap().remove(0);
        let store = Blobs::open(&crate::local::file_url(&state.join("blobs"))).unwrap();
        let store = store.with_stand_ins(Some(LocalFiles::new(Some(state))));
        assert!(!store.contains(&blob).await.unwrap(), "it is no output");

        blob.uri = unstored_name("quorate/c", &blob);
        let copy = dir.path().join("copy");
        for (text, is_found) in [
            ("old", true),
            ("new", false),
            ("older", false),
            ("old", true),
        ] {
            std::fs::write(&input, text).unwrap();
            // The next write must get another stamp.
            Stamp::of(&input.metadata().unwrap()).settle();
            match store.fetch(&blob, &copy).await {
                Ok(_) => assert!(is_found && std::fs::read(&copy).unwrap() == b"old"),
                Err(error) => assert!(!is_found && matches!(error, BlobError::Changed(_))),
            }
        }
    }
}
