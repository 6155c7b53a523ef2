//! Examines and changes the files of the directory. It follows no link below it.

use super::names::ResultFile;
use super::plan::{FilesOnDisk, Found, Plan, parents};
use super::record::{Claim, Files, is_allowed};
use super::scope::{Fate, Fates};
use crate::error::{Error, ErrorKind as Kind, Result};
use crate::event::Events;
use crate::hashes::stamp::{Stamp, sha256_in_background};
use crate::results::download::{self, DOWNLOADS_MAX, Staging};
use futures::{StreamExt as _, stream};
use quorate_core::system::{sync_all, sync_dir};
use quorate_work_queue::files::Blobs;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::Duration;

/// A process waits for another one for ten minutes.
const LOCK_TRIES: usize = 6_000;
const LOCK_INTERVAL: Duration = Duration::from_millis(100);

/// Waits until no other process updates the directory. The lock ends when the file is closed.
pub(super) async fn lock(dir: &Path, events: &Events) -> Result<File> {
    let file = File::open(dir).map_err(|error| download::unusable(dir, error))?;
    let busy = format!("another process writes results to {}", dir.display());
    for tried in 0..LOCK_TRIES {
        // A network file system may have no locks.
        if !matches!(file.try_lock(), Err(TryLockError::WouldBlock)) {
            return Ok(file);
        }
        if tried == 0 {
            events.notice(format!("waiting, because {busy}"));
        }
        tokio::time::sleep(LOCK_INTERVAL).await;
    }
    Err(Error::temporary(format!(
        "{busy}; repeat the command when it has ended"
    )))
}

/// Finds what the directory has. It reads only files whose stamp is unknown, and that the run may change.
pub(super) async fn examine<'a>(
    dir: &Path,
    wanted: &'a [ResultFile<'a>],
    recorded: &'a Files,
    fates: &'a Fates<'a>,
) -> FilesOnDisk<'a> {
    let results: BTreeSet<&str> = wanted
        .iter()
        .map(|file| file.path.as_str())
        .filter(|path| is_allowed(path))
        .collect();
    let files = results
        .iter()
        .copied()
        .chain(recorded.keys().map(String::as_str));
    let paths: BTreeSet<&str> = files.flat_map(|path| parents(path).chain([path])).collect();
    let mut found = BTreeMap::<&str, Found>::new();
    // Each path follows its parent.
    for path in paths {
        let here = match parents(path)
            .next_back()
            .and_then(|parent| found.get(parent))
        {
            Some(Found::Missing | Found::File(..)) => Found::Missing,
            Some(Found::Unusable(reason)) => Found::Unusable(reason.clone()),
            _ => look(dir, path, results.contains(path), recorded, fates).await,
        };
        found.insert(path, here);
    }
    FilesOnDisk {
        wanted,
        recorded,
        fates,
        found,
    }
}

/// Finds what is at one path, whose parents are directories.
async fn look(
    dir: &Path,
    path: &str,
    is_result: bool,
    recorded: &Files,
    fates: &Fates<'_>,
) -> Found {
    let metadata = match dir.join(path).symlink_metadata() {
        Ok(metadata) => metadata,
        Err(error) if error.kind() == ErrorKind::NotFound => return Found::Missing,
        Err(error) => return Found::Unusable(format!("{path}: {error}")),
    };
    if metadata.is_dir() {
        if is_result && has_only_recorded(dir, path, recorded) {
            return Found::RecordedDir;
        }
        return Found::Dir;
    }
    if !metadata.is_file() {
        return Found::Unusable(format!("{path} is a link or a special file; move it away"));
    }

    let stamp = Stamp::of(&metadata);
    let claims = recorded.get(path).map_or(&[][..], Vec::as_slice);
    if let Some(claim) = claims.iter().find(|claim| claim.stamp == Some(stamp)) {
        return Found::File(stamp, Some(claim.sha256.clone()));
    }
    let may_change = is_result
        || claims
            .iter()
            .any(|claim| claim.stamp.is_none() || fates.of(claim) == Fate::Removed);
    if !may_change {
        return Found::File(stamp, None);
    }
    match sha256_in_background(&dir.join(path)).await {
        Ok(hash) => Found::File(stamp, Some(hash)),
        Err(error) => Found::Unusable(format!(
            "{path}: {error}; make it readable, or move it away"
        )),
    }
}

/// Whether a directory exists only for recorded files.
fn has_only_recorded(dir: &Path, path: &str, recorded: &Files) -> bool {
    let is_recorded = |entry: fs::DirEntry| {
        let path = format!("{path}/{}", entry.file_name().to_string_lossy());
        match entry.file_type().is_ok_and(|it| it.is_dir()) {
            true => has_only_recorded(dir, &path, recorded),
            false => recorded.contains_key(&path),
        }
    };
    recorded
        .range(format!("{path}/")..format!("{path}0"))
        .next()
        .is_some()
        && dir
            .join(path)
            .read_dir()
            .is_ok_and(|mut all| all.all(|it| it.is_ok_and(is_recorded)))
}

/// Executes a plan.
pub(super) struct Writer<'a> {
    pub(super) dir: &'a Path,
    pub(super) facts: &'a FilesOnDisk<'a>,
    pub(super) staging: &'a Staging,
    pub(super) store: Option<&'a Blobs>,
}

/// What has become of a plan.
#[derive(Default)]
pub(super) struct Applied<'a> {
    /// The new claims.
    pub(super) files: Files,
    pub(super) written: usize,
    pub(super) removed: Vec<&'a str>,
    /// The paths that could not be written or removed.
    pub(super) failures: Vec<Error>,
}

impl Writer<'_> {
    /// Changes each path that it can, and returns once all changes are durable. Only an outage of the store ends it early.
    pub(super) async fn apply<'p>(&self, plan: &Plan<'p>) -> Result<Applied<'p>> {
        let mut applied = Applied {
            files: plan.files.clone(),
            ..Applied::default()
        };
        plan.clear
            .iter()
            .for_each(|path| self.remove(path, &mut applied));

        let writes: Vec<_> = plan.write.iter().map(|file| self.write(file)).collect();
        let mut writes = stream::iter(writes)
            .buffered(DOWNLOADS_MAX)
            .zip(stream::iter(&plan.write));
        let mut waiting = BTreeSet::new();
        while let Some((written, file)) = writes.next().await {
            let claims = match written? {
                Ok(stamp) => {
                    applied.written += 1;
                    vec![file.claim(Some(stamp))]
                }
                Err(error) => {
                    applied.failures.push(error);
                    waiting.insert(file.input);
                    // The path can have the old file or the new one.
                    [self.facts.valid_claims(&file.path), vec![file.claim(None)]].concat()
                }
            };
            applied.files.insert(file.path.clone(), claims);
        }
        // This includes the files that a killed process has renamed.
        let is_changed = |(path, claims): &(&String, &Vec<Claim>)| {
            let stamps =
                |claims: &[Claim]| claims.iter().map(|claim| claim.stamp).collect::<Vec<_>>();
            claims.iter().all(|claim| claim.stamp.is_some())
                && stamps(self.facts.claims(path)) != stamps(claims)
        };
        self.sync(
            applied
                .files
                .iter()
                .filter(is_changed)
                .map(|(path, _)| path.as_str()),
        )?;

        for path in &plan.remove {
            let claims = self.facts.claims(path);
            // An input keeps its old results until it has all new ones.
            if claims
                .iter()
                .any(|claim| waiting.contains(claim.input.as_str()))
            {
                applied.files.insert((*path).to_owned(), claims.to_vec());
            } else {
                self.remove(path, &mut applied);
            }
        }
        self.sync(applied.removed.iter().copied())?;
        Ok(applied)
    }

    /// The inner error concerns only this file.
    async fn write(&self, file: &ResultFile<'_>) -> Result<Result<Stamp>> {
        match self.staging.fetch(file.content, self.store).await {
            Ok(new) => Ok(self.place(&new, file).await.inspect_err(|_| {
                let _best_effort = fs::remove_file(&new);
            })),
            Err(error) if error.kind() == Kind::Temporary || error.reason().is_some() => Err(error),
            Err(error) => Ok(Err(Error::file(&self.dir.join(&file.path), error))),
        }
    }

    async fn place(&self, new: &Path, file: &ResultFile<'_>) -> Result<Stamp> {
        let to = self.dir.join(&file.path);
        let failed = |error: io::Error| Error::file(&to, error);
        let handle = File::open(new).map_err(failed)?;
        let synced = tokio::task::spawn_blocking(move || sync_all(&handle)).await;
        synced.map_err(Error::temporary)?.map_err(failed)?;
        self.check_unchanged(&file.path)?;
        download::place(new, &to)?;
        Ok(Stamp::of(&to.symlink_metadata().map_err(failed)?))
    }

    /// Removes a file if there was one, and then its parents as far as they are empty. A file that stays keeps its claims.
    fn remove<'p>(&self, path: &'p str, applied: &mut Applied<'p>) {
        if self.facts.stamp(path).is_some() {
            let file = self.dir.join(path);
            let remove = || {
                fs::remove_file(&file)
                    .map_err(|error| Error::file(&file, format!("cannot remove it: {error}")))
            };
            if let Err(error) = self.check_unchanged(path).and_then(|()| remove()) {
                applied.failures.push(error);
                applied
                    .files
                    .insert(path.to_owned(), self.facts.claims(path).to_vec());
                return;
            }
            applied.removed.push(path);
        }
        for parent in parents(path).rev() {
            let _if_empty = fs::remove_dir(self.dir.join(parent));
        }
    }

    /// Fails if a path has changed since the plan was made. The downloads can take hours.
    fn check_unchanged(&self, path: &str) -> Result<()> {
        let file = self.dir.join(path);
        let stamp = file.symlink_metadata().ok().map(|it| Stamp::of(&it));
        if stamp == self.facts.stamp(path)
            && !parents(path).any(|it| self.dir.join(it).is_symlink())
        {
            return Ok(());
        }
        Err(Error::temporary(format!(
            "{} has changed while the results were written; repeat the command",
            file.display()
        )))
    }

    /// Syncs the remaining directories of these paths.
    fn sync<'p>(&self, paths: impl Iterator<Item = &'p str>) -> Result<()> {
        let dirs = BTreeSet::from_iter(paths.flat_map(|path| parents(path).chain([""])));
        let mut dirs = dirs
            .into_iter()
            .map(|it| self.dir.join(it))
            .filter(|it| it.is_dir());
        dirs.try_for_each(|dir| sync_dir(&dir).map_err(|error| Error::file(&dir, error)))
    }
}
