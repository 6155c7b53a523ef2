//! Starts one run for each file in a directory or below a prefix of a bucket, once the file no longer changes.
//!
//! The watcher stores nothing. The cluster decides whether a file is new, by a key that it remembers for a *window*, even after
//! the run is removed. Files that are older than the window are ignored, so that an untouched file starts no second run when its
//! key has expired.

mod omitted;
mod problems;
mod results;
mod scripts;
mod selection;

use crate::definition::Definition;
use crate::error::{Error, Result};
use crate::hashes::key;
use crate::inputs::paths::{Here, item_of};
use crate::inputs::pattern::PathFilter;
use crate::inputs::source::File;
use crate::inputs::{Item as Input, Items};
use crate::runner::Runner;
use futures::TryStreamExt as _;
use problems::Problems;
use quorate_work_queue::errors::Code;
use quorate_work_queue::files::{Blob, BlobEntry, Blobs};
use quorate_work_queue::internal::blocking;
use quorate_work_queue::machine::limits;
use quorate_work_queue::pipelines::{Item, NewRun, PipelineSpec, Run, RunState};
use quorate_work_queue::{Error as QueueError, Queue};
use results::PendingResults;
use scripts::OutdatedRuns;
use selection::Selection;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use tokio::time::Instant;

/// Maximum number of files, whose names the watcher keeps in memory.
const FILES_MAX: usize = 1_000_000;
/// How long a final run is stored, if its pipeline has the default retention. Nobody waits for such a run, and its file starts no
/// other. The cache keeps the files of the results for the same time.
const RETENTION_MS: u64 = limits::CACHE_RETENTION_MS;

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
    /// Its declared files are hashed.
    pub definition: Definition,
    pub items: Items,
    pub interval: Duration,
    /// The time for which a file must be unchanged before its run starts.
    pub settle: Duration,
    pub window: Duration,
    /// The directory for the results.
    pub to: Option<PathBuf>,
}

/// What a watcher remembers between its scans, to avoid requests.
struct Memory {
    selection: Selection,
    /// The cluster that knows the files.
    cluster_id: Option<Arc<str>>,
    files: BTreeMap<String, Version>,
    results: Option<PendingResults>,
    outdated: OutdatedRuns,
}

/// A version of a file.
struct Version {
    entry: BlobEntry,
    /// When the watcher first saw this version. The clock of the store may differ.
    since: Instant,
    /// The run, while it waits for the upload of the file.
    open: Option<Run>,
    is_done: bool,
}

/// The run of a file.
struct FoundRun {
    run: Run,
    /// Whether it still waits for the file.
    is_open: bool,
}

/// The path of a file, and its labels.
struct Place {
    /// An absolute path, or a URL.
    path: PathBuf,
    shown: PathBuf,
    shown_root: PathBuf,
}

impl Watcher {
    /// Scans until the future is dropped. A problem is logged when it begins. `report` receives the problem of each scan, if it
    /// has one.
    ///
    /// # Errors
    /// The directory for the results cannot be used.
    pub async fn run(self, report: impl Fn(Option<String>)) -> Result<()> {
        let mut memory = self.new_memory()?;
        let mut last_failure = None;
        let mut problems = Problems::default();
        loop {
            let failure = match Box::pin(self.scan(&mut memory)).await {
                Ok(found) => {
                    found.log_new(&problems);
                    problems = found;
                    None
                }
                Err(error) => Some(error.to_string()),
            };
            match &failure {
                _ if failure == last_failure => {}
                None => tracing::info!("the watcher works again"),
                Some(error) => tracing::warn!(error, "cannot start runs; retrying"),
            }
            report(failure.clone().or_else(|| problems.summary()));
            last_failure = failure;
            tokio::time::sleep(self.interval).await;
        }
    }

    fn new_memory(&self) -> Result<Memory> {
        let mut selection = Selection {
            watched: self.watched.clone(),
            store: self.store.clone(),
            pattern: self.pattern.clone(),
            results: None,
        };
        if let Some(dir) = &self.to {
            selection.results = results::prepare_dir(dir, self.watched.root())?;
        }
        let runner = Runner::cluster(self.queue.clone());
        Ok(Memory {
            selection,
            cluster_id: None,
            outdated: OutdatedRuns::default(),
            files: BTreeMap::new(),
            results: self.to.clone().map(|dir| PendingResults::new(dir, runner)),
        })
    }

    /// Returns the problems of single files. Fails if a problem affects all files.
    async fn scan(&self, memory: &mut Memory) -> Result<Problems> {
        self.forget_if_cluster_is_new(memory).await?;
        let began = Instant::now();
        let listed = self.list(&memory.selection).await?;
        update_versions(&mut memory.files, listed).await;
        let mut problems = self.omitted_inputs(&memory.selection).await?;
        let started = self.start_runs(memory, began, &mut problems).await;
        if let Some(results) = &mut memory.results {
            results.write(&self.definition, &mut problems).await;
        }
        let outdated = &mut memory.outdated;
        Box::pin(outdated.update(&self.queue, &self.definition, &mut problems)).await?;
        started.map(|()| problems)
    }

    /// A cluster that has lost its state, or was restored from a backup, has a new ID. It may lack the pipeline, and any run.
    async fn forget_if_cluster_is_new(&self, memory: &mut Memory) -> Result<()> {
        let id = self.queue.blob_store().await?.cluster_id;
        if memory.cluster_id.as_ref().is_some_and(|known| *known != id) {
            let name = self.definition.name.as_str();
            if self.queue.pipeline(name, None).await.is_err() {
                self.definition
                    .apply(&self.queue, Some(&self.store))
                    .await?;
            }
            tracing::info!("the cluster is new; offering all files again");
            memory.files.clear();
            if let Some(results) = &mut memory.results {
                results.clear();
            }
        }
        memory.cluster_id = Some(id);
        Ok(())
    }

    async fn list(&self, selection: &Selection) -> Result<BTreeMap<String, BlobEntry>> {
        let mut listing = self.watched.list("");
        let mut listed = BTreeMap::new();
        while let Some(entry) = listing.try_next().await.map_err(Error::config)? {
            if selection.has_file(&entry.name) {
                listed.insert(entry.name.clone(), entry);
            }
            if listed.len() > FILES_MAX {
                return Err(Error::refused(format!(
                    "there are more than {FILES_MAX} files; remove old ones"
                )));
            }
        }
        Ok(listed)
    }

    async fn omitted_inputs(&self, selection: &Selection) -> Result<Problems> {
        let mut problems = Problems::default();
        let Some(root) = self.watched.root().map(Path::to_owned) else {
            return Ok(problems);
        };
        let selection = selection.clone();
        let finding = blocking(move || {
            omitted::find(&root, &selection, |problem| problems.add(problem));
            Ok(problems)
        });
        finding.await.map_err(Error::config)
    }

    /// Starts a run for each file that had settled when the scan began.
    async fn start_runs(
        &self,
        memory: &mut Memory,
        began: Instant,
        problems: &mut Problems,
    ) -> Result<()> {
        // A version that is new in this scan has `since` after `began`, and waits for the next scan even if `settle` is 0.
        let is_due = |file: &Version| {
            let quiet = began.checked_duration_since(file.since);
            !file.is_done && quiet.is_some_and(|quiet| quiet >= self.settle)
        };
        if !memory.files.values().any(is_due) {
            return Ok(());
        }
        let template = self.new_run().await?;
        for (name, file) in memory.files.iter_mut().filter(|(_, file)| is_due(file)) {
            let found = match file.open.clone() {
                Some(run) => with_view(run, name).await?,
                None => self.start(&file.entry, template.clone()).await?,
            };
            file.open = None;
            if let Some(FoundRun { run, is_open }) = found {
                if is_open {
                    if let Err(error) = self.feed(&run, &file.entry).await {
                        problems.add(format!("{name} cannot be added to its run: {error}"));
                        file.open = Some(run);
                        continue;
                    }
                    tracing::info!(file = name, run = %run.id(), "started a run");
                }
                if let Some(results) = &mut memory.results {
                    results.add(name, self.place(name)?.path, run);
                }
            }
            file.is_done = true;
        }
        Ok(())
    }

    /// Returns what the runs of all files have in common.
    async fn new_run(&self) -> Result<NewRun> {
        let name = self.definition.name.as_str();
        let spec = self.queue.pipeline(name, None).await?.spec;
        let mut new = NewRun::default();
        new.open = true;
        new.environment = Some(crate::choice::environment::of(&self.definition));
        new.key_window_ms = Some(self.window.as_millis().try_into().unwrap_or(u64::MAX));
        if spec.retention_ms == Some(limits::RUN_RETENTION_MS) {
            new.retention_ms = Some(RETENTION_MS);
        }
        Ok(new)
    }

    /// Starts the run for this file, or finds it by its key. Returns it unless it was removed. This comes before the
    /// upload, so that a watcher that restarts does not upload the files of earlier runs again.
    async fn start(
        &self,
        entry: &BlobEntry,
        mut new: NewRun,
    ) -> Result<Option<FoundRun>, QueueError> {
        // A local file keeps its modification time when it is moved into the directory, but not its status change time.
        // `chmod` also sets the latter, and cannot be distinguished from a move. The key omits it, so that `chmod` starts no
        // run within the window.
        let local = self
            .watched
            .root()
            .and_then(|root| root.join(&entry.name).metadata().ok());
        let moved =
            local.map(|status| UNIX_EPOCH + Duration::from_secs(status.ctime().unsigned_abs()));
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
        new.key = Some(key("file", &parts).into());
        let name = self.definition.name.as_str();
        let run = self.queue.start_run(name, new).await?;
        if !run.is_existing() {
            return Ok(Some(FoundRun { run, is_open: true }));
        }
        with_view(run, &entry.name).await
    }

    fn place(&self, name: &str) -> Result<Place> {
        let Some(real) = self.watched.root() else {
            let url = PathBuf::from(self.watched.url("").trim_end_matches('/'));
            return Ok(Place {
                path: url.join(name),
                shown: url.join(name),
                shown_root: url,
            });
        };
        let named = if self.dir.contains("://") {
            real
        } else {
            Path::new(&self.dir)
        };
        let here = Here::new()?;
        let dir = here.resolve(named);
        let path = dir.join(name);
        Ok(Place {
            shown: here.spell(&path, named.is_relative()),
            shown_root: here.spell(&dir, named.is_relative()),
            path,
        })
    }

    /// Returns the item of a file, without its blob. Its root is the watched directory.
    fn item(&self, spec: &PipelineSpec, entry: &BlobEntry) -> Result<Item> {
        let place = self.place(&entry.name)?;
        let file = File {
            path: place.path,
            size: entry.size,
            modified: Some(entry.modified),
            ..File::default()
        };
        let input = Input::of_file(0, file);
        item_of(&self.items, spec, input, (&place.shown, &place.shown_root))
    }

    async fn feed(&self, run: &Run, entry: &BlobEntry) -> Result<()> {
        let url = self.watched.url(&entry.name);
        let root = self.watched.root();
        let path = root.map_or_else(|| url.clone().into(), |root| root.join(&entry.name));
        let view = run.view().await?;
        let stored = self
            .queue
            .pipeline(self.definition.name.as_str(), Some(view.version));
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
                .and_then(|status| Ok((status.len(), status.modified()?)));
            if now.ok() != Some((entry.size, entry.modified)) {
                return Err(Error::config("it has changed during the upload"));
            }
        }
        item.inputs = vec![blob];
        Ok(run.feed(0, vec![item], true).await?)
    }
}

/// Replaces the known files with those of a listing. An unchanged file keeps its state.
async fn update_versions(
    files: &mut BTreeMap<String, Version>,
    listed: BTreeMap<String, BlobEntry>,
) {
    let now = Instant::now();
    let mut earlier = std::mem::take(files);
    for (name, entry) in listed {
        let is_same = earlier.get(&name).is_some_and(|file| file.entry == entry);
        let same = is_same.then(|| earlier.remove(&name)).flatten();
        let new = Version {
            entry,
            since: now,
            open: None,
            is_done: false,
        };
        files.insert(name, same.unwrap_or(new));
    }
    // These files have changed or disappeared before their upload.
    for run in earlier.into_values().filter_map(|file| file.open) {
        if let Err(error) = cancel_if_empty(&run).await {
            tracing::warn!(run = %run.id(), %error, "this run may have no file; cancel it if it stays open");
        }
    }
}

/// Reads the state of a run. Returns `None` if it was removed.
async fn with_view(run: Run, file: &str) -> Result<Option<FoundRun>, QueueError> {
    let view = match run.view().await {
        Err(error) if error.code == Code::NotFound => return Ok(None),
        view => view?,
    };
    if view.items == 0 && view.state == RunState::Cancelled {
        tracing::warn!(file, run = %run.id(), "the run was cancelled before it received this file; change the file or restart the watcher to start another run");
    }
    let is_open = view.open;
    Ok(Some(FoundRun { run, is_open }))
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
mod tests;
