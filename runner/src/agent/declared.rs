//! The declared files of a stage, which its commands find in `WORK_FILES_DIR`. All attempts share one read-only copy. Root and the
//! owner can still change it, so it is examined before and after each attempt.

use super::files::{fetch, io_failure};
use super::workdir::AgentDir;
use crate::hashes::stamp::Stamp;
use futures::future::try_join_all;
use quorate_work_queue::files::{BlobError, Blobs};
use quorate_work_queue::internal::{Dir, TRANSFERS_MAX, blocking};
use quorate_work_queue::machine::{Blob, Failure};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

pub(super) const VARIABLE: &str = "WORK_FILES_DIR";
/// Maximum number of copies that are kept for later attempts. The runs of an old and a new version can alternate.
const COPIES_MAX: usize = 2;
/// The modification time of the files, the start of the year 2000. A write changes it even within the tick of the download.
const MODIFIED: Duration = Duration::from_secs(946_684_800);
/// Python creates this directory next to each module that it imports, without an effect on results.
const IGNORED: &str = "__pycache__";

/// The copies of an agent, from the one that was used last.
#[derive(Debug, Default)]
pub(super) struct DeclaredFiles(tokio::sync::Mutex<VecDeque<Arc<FileSet>>>);

impl DeclaredFiles {
    /// Returns an unchanged copy of these files, and fetches it if there is none.
    pub(super) async fn get(
        &self,
        files: &BTreeMap<String, Blob>,
        agent: &AgentDir,
        blobs: Option<&Blobs>,
    ) -> Result<Arc<FileSet>, Failure> {
        let hashes = BTreeMap::from_iter(
            files
                .iter()
                .map(|(path, file)| (path.clone(), Arc::clone(&file.sha256))),
        );
        let mut copies = self.0.lock().await;
        let mut known = copies.iter().find(|it| it.hashes == hashes).cloned();
        if let Some(copy) = &known
            && !copy.is_unchanged().await
        {
            known = None;
        }
        copies.retain(|it| it.hashes != hashes);
        copies.truncate(COPIES_MAX - 1);
        let copy = match known {
            Some(copy) => copy,
            None => {
                let empty = FileSet::create(agent, hashes).map_err(io_failure(VARIABLE))?;
                let blobs = blobs.ok_or(BlobError::NoStore)?;
                Arc::new(empty.fill(files, blobs).await?)
            }
        };
        copies.push_front(Arc::clone(&copy));
        Ok(copy)
    }
}

/// One copy of the declared files. Dropping it removes its directory.
#[derive(Debug)]
pub(super) struct FileSet {
    pub(super) path: PathBuf,
    parent: Dir,
    name: String,
    dir: Dir,
    hashes: BTreeMap<String, Arc<str>>,
    fetched: State,
}

/// The stamp of each file, and the number of entries in all directories.
type State = (Vec<Stamp>, usize);

impl FileSet {
    fn create(agent: &AgentDir, hashes: BTreeMap<String, Arc<str>>) -> io::Result<Self> {
        // Other users cannot list the directory of the agent, so they need this name to read the files.
        let name = format!("files-{:032x}", rand::random::<u128>());
        Ok(Self {
            path: agent.path().join(&name),
            parent: agent.dir.clone(),
            dir: agent.dir.create_dir(&name)?,
            name,
            hashes,
            fetched: State::default(),
        })
    }

    async fn fill(self, files: &BTreeMap<String, Blob>, blobs: &Blobs) -> Result<Self, Failure> {
        let files = Vec::from_iter(files);
        for group in files.chunks(TRANSFERS_MAX) {
            let mut downloads = Vec::new();
            for (path, file) in group {
                if path.split('/').any(|part| matches!(part, "" | "." | "..")) {
                    return Err(Failure::dead(format!(
                        "{path:?} is not a relative path; store the pipeline again"
                    )));
                }
                downloads.push(fetch(blobs, file, &self.dir, path));
            }
            try_join_all(downloads).await?;
        }
        blocking(move || self.seal())
            .await
            .map_err(io_failure(VARIABLE))
    }

    fn seal(mut self) -> io::Result<Self> {
        for path in self.hashes.keys() {
            let file = self.dir.open_file(path)?;
            file.set_modified(UNIX_EPOCH + MODIFIED)?;
            file.set_permissions(Permissions::from_mode(0o444))?;
        }
        for dir in self.directories() {
            std::fs::set_permissions(dir, Permissions::from_mode(0o755))?;
        }
        self.fetched = self.state()?;
        Ok(self)
    }

    fn directories(&self) -> BTreeSet<PathBuf> {
        let parents = self
            .hashes
            .keys()
            .flat_map(|path| Path::new(path).ancestors().skip(1));
        parents.map(|dir| self.path.join(dir)).collect()
    }

    fn state(&self) -> io::Result<State> {
        let (mut stamps, mut entries) = (Vec::new(), 0);
        for path in self.hashes.keys() {
            stamps.push(Stamp::of(&self.path.join(path).symlink_metadata()?));
        }
        for dir in self.directories() {
            let listed = dir
                .read_dir()?
                .map_while(Result::ok)
                .filter(|it| it.file_name() != IGNORED);
            entries += listed.take(self.hashes.len() + 1).count();
        }
        Ok((stamps, entries))
    }

    /// Whether no file was changed, added or removed since the download.
    pub(super) async fn is_unchanged(self: &Arc<Self>) -> bool {
        let this = Arc::clone(self);
        let state = blocking(move || this.state()).await;
        state.is_ok_and(|state| state == self.fetched)
    }
}

impl Drop for FileSet {
    fn drop(&mut self) {
        // What remains is removed with the directory of the agent.
        let _ = self.parent.remove_dir(&self.name, "");
    }
}
