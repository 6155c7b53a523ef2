//! Starts one run for each file in a directory or below a prefix of a bucket, once the file no longer changes.
//!
//! The watcher stores nothing. The cluster decides whether a file is new, by a key that it remembers for a *window*, even after
//! the run is removed. Files that are older than the window are ignored, so that an untouched file starts no second run when its
//! key has expired.

use crate::error::{Error, Result};
use crate::hashes::key;
use crate::input_time;
use crate::inputs::paths::{Here, item_of};
use crate::inputs::pattern::PathFilter;
use crate::inputs::source::File;
use crate::inputs::{Item as Input, Items};
use futures::TryStreamExt as _;
use quorate_work_queue::errors::Code;
use quorate_work_queue::files::{Blob, BlobEntry, Blobs};
use quorate_work_queue::pipelines::{Item, NewRun, PipelineSpec, Run, RunState};
use quorate_work_queue::queues::Name;
use quorate_work_queue::{Error as QueueError, Queue};
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};
use tokio::time::Instant;

/// Maximum number of files, whose names the watcher keeps in memory.
const FILES_MAX: usize = 1_000_000;

/// A running watcher.
pub struct Watcher {
    /// The directory or prefix that is scanned.
    pub watched: Blobs,
    /// Its name on the command line.
    pub dir: String,
    pub pattern: Option<PathFilter>,
    pub queue: Queue,
    /// The blob store from which workers fetch files.
    pub store: Blobs,
    pub pipeline: Name,
    pub items: Items,
    pub interval: Duration,
    /// The time for which a file must be unchanged before its run starts.
    pub settle: Duration,
    pub window: Duration,
}

/// A version of a file.
struct Version {
    entry: BlobEntry,
    /// When the watcher first saw this version. The clock of the store may differ.
    since: Instant,
    /// The run, while it waits for the upload of the file.
    open: Option<Run>,
    is_done: bool,
    /// Whether a failure to add the file to its run was logged.
    is_logged: bool,
}

impl Watcher {
    /// Scans until the future is dropped. A problem is logged when it begins and when it ends. `report` receives the problem
    /// of each scan, if it has one.
    pub async fn run(self, report: impl Fn(Option<String>)) {
        let (mut files, mut last) = (BTreeMap::new(), None);
        loop {
            let problem = self.scan(&mut files).await.err();
            match &problem {
                _ if problem == last => {}
                None => tracing::info!("the watcher works again"),
                Some(error) => tracing::warn!(error, "cannot start runs; retrying"),
            }
            report(problem.clone());
            last = problem;
            tokio::time::sleep(self.interval).await;
        }
    }

    async fn scan(&self, files: &mut BTreeMap<String, Version>) -> Result<(), String> {
        let (began, mut listing, mut listed) =
            (Instant::now(), self.watched.list(""), BTreeMap::new());
        while let Some(entry) = listing
            .try_next()
            .await
            .map_err(|error| error.to_string())?
        {
            if self.selects(&entry.name) {
                listed.insert(entry.name.clone(), entry);
            }
            if listed.len() > FILES_MAX {
                return Err(format!(
                    "there are more than {FILES_MAX} files; remove old ones"
                ));
            }
        }
        let (now, mut earlier) = (Instant::now(), std::mem::take(files));
        for (name, entry) in listed {
            let is_same = earlier.get(&name).is_some_and(|file| file.entry == entry);
            let same = is_same.then(|| earlier.remove(&name)).flatten();
            let new = Version {
                entry,
                since: now,
                open: None,
                is_done: false,
                is_logged: false,
            };
            files.insert(name, same.unwrap_or(new));
        }
        // These files have changed or disappeared before their upload.
        for run in earlier.into_values().filter_map(|file| file.open) {
            if let Err(error) = cancel_if_empty(&run).await {
                tracing::warn!(run = %run.id(), %error, "this run may have no file; cancel it if it stays open");
            }
        }
        for (name, file) in files.iter_mut().filter(|(_, file)| !file.is_done) {
            // A version that is new in this scan has `since` after `began`, and waits for the next scan even if `settle` is 0.
            if began
                .checked_duration_since(file.since)
                .is_none_or(|quiet| quiet < self.settle)
            {
                continue;
            }
            let open = match file.open.clone() {
                Some(run) => if_open(run, name).await,
                None => self.start(&file.entry).await,
            };
            file.open = open.map_err(|error| error.detail)?;
            if let Some(run) = &file.open {
                if let Err(error) = self.feed(run, &file.entry).await {
                    if !std::mem::replace(&mut file.is_logged, true) {
                        tracing::warn!(file = name, %error, "cannot add this file to its run; retrying");
                    }
                    continue;
                }
                tracing::info!(file = name, run = %run.id(), "started a run");
            }
            (file.open, file.is_done) = (None, true);
        }
        Ok(())
    }

    /// Ignores hidden files, and those that Quorate has written, which would otherwise start runs in an endless loop.
    fn selects(&self, name: &str) -> bool {
        let in_store = self.store.name_of(&self.watched.url(name));
        !name.split('/').any(|part| part.starts_with('.'))
            && !in_store.is_some_and(|name| name.starts_with("quorate/"))
            && self
                .pattern
                .as_ref()
                .is_none_or(|pattern| pattern.matches(name))
    }

    /// Starts the run for this file, or finds it by its key. Returns it if it still waits for the file. This comes before the
    /// upload, so that a watcher that restarts does not upload the files of earlier runs again.
    async fn start(&self, entry: &BlobEntry) -> Result<Option<Run>, QueueError> {
        // A local file keeps its modification time when it is moved into the directory, but not its status change time.
        // `chmod` also sets the latter, and cannot be distinguished from a move. The key omits it, so that `chmod` starts no
        // run within the window.
        let local = self
            .watched
            .root()
            .and_then(|root| root.join(&entry.name).metadata().ok());
        let moved = local.map(|it| UNIX_EPOCH + Duration::from_secs(it.ctime().unsigned_abs()));
        if moved
            .unwrap_or(entry.modified)
            .elapsed()
            .is_ok_and(|age| age >= self.window)
        {
            tracing::info!(
                file = entry.name,
                "this file is older than --dedupe-window and is ignored"
            );
            return Ok(None);
        }
        // For a local file, the key uses the modification time. `entry.version` contains the inode number, which can change
        // when a network file system is mounted again.
        let modified = entry
            .modified
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_nanos()
            .to_string();
        let version = if self.watched.root().is_some() {
            &modified
        } else {
            &entry.version
        };
        let parts = [
            entry.name.as_bytes(),
            &entry.size.to_le_bytes(),
            version.as_bytes(),
        ];
        let mut new = NewRun::default();
        new.key = Some(key("file", &parts).into());
        new.key_window_ms = Some(self.window.as_millis().try_into().unwrap_or(u64::MAX));
        new.open = true;
        let run = self.queue.start_run(self.pipeline.as_str(), new).await?;
        if !run.is_existing() {
            return Ok(Some(run));
        }
        if_open(run, &entry.name).await
    }

    /// Returns the item of a file, without its blob. Its root is the watched directory.
    fn item(&self, spec: &PipelineSpec, entry: &BlobEntry) -> Result<Item> {
        let (path, shown, root) = match self.watched.root() {
            Some(real) => {
                let named = if self.dir.contains("://") {
                    real
                } else {
                    Path::new(&self.dir)
                };
                let here = Here::new()?;
                let dir = here.resolve(named);
                let path = dir.join(&entry.name);
                let shown = here.spell(&path, named.is_relative());
                (path, shown, here.spell(&dir, named.is_relative()))
            }
            None => {
                let url = PathBuf::from(self.watched.url("").trim_end_matches('/'));
                (url.join(&entry.name), url.join(&entry.name), url)
            }
        };
        let file = File {
            path,
            size: entry.size,
            blob: None,
        };
        let mut item = item_of(&self.items, spec, Input::of_file(0, file), (&shown, &root))?;
        if spec.keeps_times() {
            input_time::add(&mut item, entry.modified)?;
        }
        Ok(item)
    }

    async fn feed(&self, run: &Run, entry: &BlobEntry) -> Result<()> {
        let (url, root) = (self.watched.url(&entry.name), self.watched.root());
        let path = root.map_or_else(|| url.clone().into(), |root| root.join(&entry.name));
        let view = run.view().await?;
        let stored = self
            .queue
            .pipeline(self.pipeline.as_str(), Some(view.version));
        let spec = stored.await?.spec;
        let mut item = self.item(&spec, entry)?;
        let blob = match (self.store.name_of(&url), root) {
            // The cache needs the hash.
            (Some(name), _) => {
                let nowhere = std::fs::File::options().write(true).open("/dev/null");
                let read = self
                    .watched
                    .copy_entry(entry, nowhere.map_err(Error::config)?);
                Blob {
                    uri: name.into(),
                    ..read.await?
                }
            }
            // The writer of the directory may have replaced the file with a link since the scan.
            (None, Some(root)) => self.queue.upload_below(root, &entry.name).await?,
            (None, None) => {
                let dir = tempfile::tempdir().map_err(Error::config)?;
                let copy = dir.path().join(path.file_name().unwrap_or_default());
                let file = std::fs::File::create(&copy).map_err(Error::config)?;
                self.watched.copy_entry(entry, file).await?;
                self.queue.upload(&copy).await?
            }
        };
        if root.is_some() {
            let now = path
                .symlink_metadata()
                .and_then(|it| Ok((it.len(), it.modified()?)));
            if now.ok() != Some((entry.size, entry.modified)) {
                return Err(Error::config("it has changed during the upload"));
            }
        }
        item.inputs = vec![blob];
        Ok(run.feed(0, vec![item], true).await?)
    }
}

/// Returns the run if it still waits for its file.
async fn if_open(run: Run, file: &str) -> Result<Option<Run>, QueueError> {
    let view = match run.view().await {
        Err(error) if error.code == Code::NotFound => return Ok(None),
        view => view?,
    };
    if view.items == 0 && view.state == RunState::Cancelled {
        tracing::warn!(file, run = %run.id(), "the run was cancelled before it received this file; change the file or restart the watcher to start another run");
    }
    Ok(view.open.then_some(run))
}

/// Cancels a run unless it has received its file, from another watcher or from a request whose response was lost.
///
/// The file can still arrive between the two requests, because the cluster has no conditional cancellation. Closing the run at
/// index 0 would be atomic, but the run would then complete without its file, and keep its key.
async fn cancel_if_empty(run: &Run) -> Result<(), QueueError> {
    match run.view().await {
        Ok(view) if view.open && view.items == 0 => run.cancel().await,
        Err(error) if error.code != Code::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_work_queue::pipelines::{Stage, StageKind};

    /// Returns a watcher and its files, each of which has an open run, as after a failed attempt to add the file.
    async fn with_open_runs(dir: &Path, names: &[&str]) -> (Watcher, BTreeMap<String, Version>) {
        let store = Blobs::open(&format!("file://{}", dir.display())).unwrap();
        let queue = Queue::in_memory().await.unwrap().blobs(store.clone());
        let pipeline = Name::new("p").unwrap();
        let stage = Stage::new(Name::new("read").unwrap(), StageKind::Map);
        let mut spec = PipelineSpec::new(vec![stage]);
        spec.check(&pipeline).unwrap();
        queue.put_pipeline("p", spec).await.unwrap();
        let watcher = Watcher {
            watched: store.clone(),
            dir: dir.display().to_string(),
            pattern: None,
            queue,
            store,
            pipeline,
            items: Items::default(),
            interval: Duration::ZERO,
            settle: Duration::ZERO,
            window: Duration::from_secs(3_600),
        };
        for name in names {
            std::fs::write(dir.join(name), name).unwrap();
        }
        let mut files = BTreeMap::new();
        watcher.scan(&mut files).await.unwrap();
        for file in files.values_mut() {
            file.open = watcher.start(&file.entry).await.unwrap();
        }
        (watcher, files)
    }

    /// Proves that the removal of a file cancels its run only if the run has not received the file.
    #[tokio::test]
    async fn a_run_that_has_its_file_continues_when_the_file_is_removed() {
        let (dir, names) = (tempfile::tempdir().unwrap(), ["fed", "empty"]);
        let (watcher, mut files) = with_open_runs(dir.path(), &names).await;
        let [fed, empty] = names.map(|name| files[name].open.clone().unwrap());
        watcher.feed(&fed, &files["fed"].entry).await.unwrap();
        for name in names {
            std::fs::remove_file(dir.path().join(name)).unwrap();
        }
        watcher.scan(&mut files).await.unwrap();
        assert_eq!(fed.view().await.unwrap().state, RunState::Running);
        assert_eq!(empty.view().await.unwrap().state, RunState::Cancelled);
    }

    /// Proves that a watcher stops adding a file to a run that was cancelled, and starts no other run for it.
    #[tokio::test]
    async fn a_file_is_not_retried_after_its_run_is_cancelled() {
        let dir = tempfile::tempdir().unwrap();
        let (watcher, mut files) = with_open_runs(dir.path(), &["a"]).await;
        files["a"].open.as_ref().unwrap().cancel().await.unwrap();
        watcher.scan(&mut files).await.unwrap();
        assert!(files["a"].is_done);
        assert_eq!(watcher.queue.runs("p", 10).await.unwrap().len(), 1);
    }

    /// Proves that a watcher does not upload the target of a symbolic link that has replaced a file or its directory since the scan.
    #[tokio::test]
    async fn a_link_that_replaces_a_listed_file_is_not_followed() {
        for replaced in ["sub/a", "sub"] {
            let [dir, private, store] = [(); 3].map(|()| tempfile::tempdir().unwrap());
            let (dir, private) = (dir.path(), private.path());
            std::fs::create_dir(dir.join("sub")).unwrap();
            std::fs::create_dir(private.join("sub")).unwrap();
            let (mut watcher, files) = with_open_runs(dir, &["sub/a"]).await;
            watcher.store = Blobs::open(&format!("file://{}", store.path().display())).unwrap();
            watcher.queue = watcher.queue.clone().blobs(watcher.store.clone());
            // The target has the size and the modification time that were listed.
            std::fs::rename(dir.join(replaced), private.join(replaced)).unwrap();
            std::os::unix::fs::symlink(private.join(replaced), dir.join(replaced)).unwrap();
            let Version { open, entry, .. } = &files["sub/a"];
            assert!(watcher.feed(open.as_ref().unwrap(), entry).await.is_err());
            assert_eq!(watcher.store.list("").try_next().await.unwrap(), None);
        }
    }
}
