//! Decides which files of the blob store may be deleted.
//!
//! A *collector* (`crate::queue::cleanup`) lists the store, sends the names in `CollectBlobs`, and deletes what the reply permits.
//! It keeps no state, so any number of collectors may run, crash, or outlive the leadership of their node.
//!
//! Files are kept and deleted by [`Folder`]. A folder is *used* while a stored row, such as a job or an item, refers to a file in
//! it, while the lease of its attempt is live, or while it may contain a part of a checkpoint. The references are counted where
//! the rows are stored and removed, so one that moves between rows is never missed. Only unused folders have rows of their own.
//!
//! # Why no used file is deleted
//!
//! 1. A collector deletes only after a command has marked the folder as deleted, which requires that it is unused at that point
//!    of the log.
//! 2. The mark keeps it unused. Its lease never becomes live again, a checkpoint contains only files of the lease that saves it,
//!    and each command that would add a reference is rejected. Other new references are copies of stored ones.
//! 3. The mark lasts for [`MARK_MS`] of log time after the last permission. A collector uses a permission for ten minutes,
//!    counted from before it sent the command. This is the only assumption about time: a deletion is not delayed by almost a day,
//!    and the log time does not jump that far meanwhile. Even if this assumption fails, a used file is lost only if it
//!    received a new reference after its keep time had ended.
//!
//! The keep time starts when a command finds the folder unused, which is after its last reference has ended. Each new reference
//! removes that row, however soon it ends. A new upload that waits for its enqueue is therefore safe for the keep time. So are the
//! files of a backup, because they were used when it was taken.
//!
//! The only exception are the intermediate files of a pipeline with `free_intermediate_files` (see `intermediate`). Their folders
//! get a row whose keep time is waived, at a point of the log at which they are unused. The three steps above apply to them
//! unchanged, and a new reference removes this row like any other. No upload returns such a file, because it belongs to an attempt.
//! A backup from before the completion of the run can refer to it.
//!
//! A [`Folder`] omits the ID of the cluster. A reference to the files of another cluster, such as the one before a restore,
//! is counted but has no effect. The node accepts only names below its own ID in `CollectBlobs`.

use crate::machine::state::rows::Job;
use crate::machine::state::store::{Ctx, QueueStateMachine};
use crate::machine::types::{
    Blob, BlobSettings, BlobStoreView, BlobUsage, Command, FolderState, JobId, Reply, Settlement,
};
use percent_encoding::percent_decode_str;
use quorate_core::error::Error;
use quorate_core::planted::is_active;
use quorate_core::table::Table;
use quorate_core::types::LogTime;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

/// The time for which a deleted folder rejects references.
const MARK_MS: u64 = DAY_MS;

/// The time after its keep time at which the row of a folder is removed if no collector has sent its name again. Its files were
/// then probably deleted by hand. If not, their keep time starts again.
const ABANDONED_MS: u64 = 30 * DAY_MS;

/// The limit on rows. The keep time of further folders starts when there is room.
pub(in crate::machine) const ROWS_MAX: usize = 1_000_000;

/// The approximate memory of a row with its index.
const ROW_MEMORY: usize = 160;

/// The maximum number of expired rows that one command removes. It is more than the command can add.
const EXPIRED_AT_ONCE: usize = 4_000;

quorate_core::planted_bugs! {
    /// A planted bug that violates P26.
    {
        /// A new reference does not restart the keep time.
        KeepTimeContinues,
        /// A reference to a deleted folder is accepted.
        DeletedFileAccepted,
        /// The uploads of a live attempt count as unused.
        LiveAttemptIgnored,
        /// The files of a checkpoint count as unused.
        CheckpointIgnored,
    }
}

/// Files that are deleted together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Folder {
    /// `jobs/JOB/TOKEN/` and `jobs/JOB/TOKEN.SUFFIX/`: the outputs, items, file lists and log of an attempt.
    Attempt(JobId, u64),
    /// `jobs/JOB/TOKEN.checkpoint/`. The state machine cannot read the references inside a checkpoint, so all these folders of a
    /// job count as used while the job has a checkpoint.
    Checkpoints(JobId, u64),
    /// `submitted/HASH/RANDOM/` or `values/HASH/RANDOM/`, by the two halves of its random number.
    Shared(u64, u64),
}

impl Folder {
    /// Returns the folder of a name that begins with `quorate/CLUSTER_ID/`.
    pub(crate) fn of(name: &str) -> Option<Self> {
        let mut parts = name.strip_prefix("quorate/")?.split('/').skip(1);
        let (kind, owner, folder, _file) =
            (parts.next()?, parts.next()?, parts.next()?, parts.next()?);
        match kind {
            "jobs" => {
                let (token, suffix) = folder.split_once('.').unwrap_or((folder, ""));
                let (job, token) = (owner.parse().ok()?, token.parse().ok()?);
                Some(match suffix {
                    "checkpoint" => Self::Checkpoints(job, token),
                    _ => Self::Attempt(job, token),
                })
            }
            "submitted" | "values" if owner.len() == 64 && folder.len() == 32 => {
                let random = u128::from_str_radix(folder, 16).ok()?;
                Some(Self::Shared((random >> 64) as u64, random as u64))
            }
            _ => None,
        }
    }

    /// Visits each folder to which a reference can point. The state machine does not know where the store begins within a URL.
    pub(crate) fn of_reference(uri: &str, visit: impl FnMut(Self)) {
        let path = match uri.strip_prefix("file://") {
            Some(path) => percent_decode_str(path).decode_utf8_lossy(),
            None => uri.into(),
        };
        let starts = path.match_indices("quorate/");
        starts
            .filter_map(|(start, _)| Self::of(&path[start..]))
            .for_each(visit);
    }
}

/// An unused folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) struct FolderRow {
    /// The start of its keep time, or `None` if it is marked as deleted.
    unused_since: Option<LogTime>,
    /// When the row is removed.
    expires: LogTime,
    /// Whether it may be deleted without a keep time.
    is_freed: bool,
}

/// The part of the header that concerns files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) struct BlobsHeader {
    pub(in crate::machine) settings: BlobSettings,
    usage: BlobUsage,
    measured: Option<LogTime>,
}

impl BlobsHeader {
    /// Whether the files have reached their quota.
    pub(in crate::machine) fn is_full(&self) -> bool {
        (1..=self.usage.bytes).contains(&self.settings.quota_bytes)
    }
}

#[derive(Debug, Default)]
pub(in crate::machine) struct Folders {
    pub(in crate::machine) rows: Table<Folder, FolderRow>,

    /// The number of references to each folder that has any.
    pub(in crate::machine) references: BTreeMap<Folder, u64>,
    expiry: BTreeSet<(LogTime, Folder)>,
}

impl Folders {
    /// Counts the references of a row that is stored (`add`) or removed.
    #[inline]
    pub(in crate::machine) fn count<'a>(
        &mut self,
        blobs: impl IntoIterator<Item = &'a Blob>,
        add: bool,
    ) {
        blobs.into_iter().for_each(|blob| self.count_one(blob, add));
    }

    /// Counts all references of a job. This runs twice for each change of a job, and is faster than one chain of iterators.
    pub(in crate::machine) fn count_job(&mut self, job: &Job, add: bool) {
        if let Some(options) = &job.options {
            self.count(&options.new_job.inputs, add);
        }
        let Some(execution) = &job.execution else {
            return;
        };
        if let Some(done) = &execution.outcome {
            self.count(&done.outputs, add);
            self.count(done.log.as_deref(), add);
        }
        for failure in execution
            .recent_attempts
            .iter()
            .filter_map(|it| it.failure.as_ref())
        {
            self.count(failure.log.as_deref(), add);
        }
    }

    fn count_one(&mut self, blob: &Blob, add: bool) {
        Folder::of_reference(&blob.uri, |folder| {
            let count = self.references.entry(folder).or_default();
            let new = count.checked_add_signed(if add { 1 } else { -1 });
            *count = new.expect("a reference is counted before it is removed");
            if *count == 0 {
                self.references.remove(&folder);
            } else if !is_active(Bug::KeepTimeContinues) {
                self.unlink(folder);
            }
        });
    }

    /// Fails if a new reference points to a deleted folder.
    pub(in crate::machine) fn check<'a>(
        &self,
        blobs: impl IntoIterator<Item = &'a Blob>,
    ) -> Result<(), Error> {
        if self.rows.is_empty() || is_active(Bug::DeletedFileAccepted) {
            return Ok(());
        }
        blobs.into_iter().try_for_each(|blob| {
            let mut is_deleted = false;
            Folder::of_reference(&blob.uri, |folder| {
                is_deleted |= self.rows.get(&folder).is_some_and(|row| row.unused_since.is_none());
            });
            ensure!(
                !is_deleted,
                NotFound,
                "the cleanup has deleted {:?}, because nothing referred to it for the keep time; upload the file again",
                blob.uri
            );
            Ok(())
        })
    }

    /// Inserts a row. Returns false if the folder has a row or a reference.
    pub(in crate::machine) fn link(&mut self, folder: Folder, row: FolderRow) -> bool {
        self.expiry.insert((row.expires, folder));
        self.rows.insert(folder, row).is_none() && !self.references.contains_key(&folder)
    }

    fn unlink(&mut self, folder: Folder) {
        if let Some(row) = self.rows.remove(&folder) {
            self.expiry.remove(&(row.expires, folder));
        }
    }

    /// Returns the approximate memory of the rows in bytes. The memory of `references` is not included, because it is charged to
    /// the jobs and other rows that contain the references.
    pub(in crate::machine) fn memory(&self) -> u64 {
        (self.rows.len() * ROW_MEMORY) as u64
    }
}

impl Settlement {
    /// Returns the references to outputs, to the log, and to the files for the cache.
    pub(crate) fn blobs(&self) -> impl Iterator<Item = &Blob> {
        let (outputs, log, note): (&[Blob], _, _) = match self {
            Self::Complete(done) => (&done.outputs, done.log.as_deref(), done.cache.as_deref()),
            Self::Fail(failure) => (&[], failure.log.as_deref(), None),
            Self::Release => (&[], None, None),
        };
        outputs
            .iter()
            .chain(log)
            .chain(note.map_or(&[][..], |it| &it.files))
    }
}

impl Command {
    /// Returns the references that the command adds, except for those in settlements, which are rejected one by one.
    pub(in crate::machine) fn new_blobs(&self) -> impl Iterator<Item = &Blob> {
        let jobs = self.new_jobs().iter().flat_map(|job| &job.inputs);
        let items = self.new_items().iter().flat_map(|item| &item.inputs);
        let others = self.declared_files().chain(self.absent_files());
        jobs.chain(items).chain(others)
    }
}

impl QueueStateMachine {
    fn is_used(&self, folder: Folder) -> bool {
        let is_live = |job: &Job, token| {
            job.grants().any(|grant| grant.lease.token().0 == token)
                && !is_active(Bug::LiveAttemptIgnored)
        };
        let has_checkpoint = |job: &Job| {
            job.execution
                .as_ref()
                .is_some_and(|execution| execution.checkpoint.is_some())
                && !is_active(Bug::CheckpointIgnored)
        };
        self.folders.references.contains_key(&folder)
            || match folder {
                Folder::Attempt(job, token) => {
                    self.jobs.get(&job).is_some_and(|job| is_live(job, token))
                }
                Folder::Checkpoints(job, token) => self
                    .jobs
                    .get(&job)
                    .is_some_and(|job| is_live(job, token) || has_checkpoint(job)),
                Folder::Shared(..) => false,
            }
    }

    fn folder_state(&self, name: &str, now: LogTime) -> FolderState {
        let Some(folder) = Folder::of(name).filter(|folder| !self.is_used(*folder)) else {
            return FolderState::Used;
        };
        let keep_ms = self.header.blobs.settings.keep_ms;
        let row = self.folders.rows.get(&folder);
        match row.map(|row| row.unused_since.filter(|_| !row.is_freed)) {
            None if keep_ms > 0 => FolderState::Unused,
            Some(Some(since)) if now.saturating_ms_since(since) < keep_ms => FolderState::Kept,
            _ => FolderState::Due,
        }
    }

    pub(crate) fn blob_store_view(&self, names: &[Arc<str>], now: LogTime) -> BlobStoreView {
        let states = names.iter().map(|name| self.folder_state(name, now));
        BlobStoreView {
            cluster_id: "".into(),
            settings: self.header.blobs.settings,
            usage: self.header.blobs.usage,
            measured: self.header.blobs.measured,
            states: states.collect(),
        }
    }

    pub(in crate::machine) fn configure_blobs(
        &mut self,
        _: &Ctx<'_>,
        settings: BlobSettings,
    ) -> Result<Reply, Error> {
        self.header.blobs.settings = settings;
        Ok(Reply::Done)
    }

    /// Starts the keep time of unused folders, and marks those as deleted whose keep time has ended.
    pub(in crate::machine) fn collect_blobs(
        &mut self,
        ctx: &Ctx<'_>,
        names: &[Arc<str>],
        usage: Option<BlobUsage>,
    ) -> Result<Reply, Error> {
        self.claim_steps(names.len() + EXPIRED_AT_ONCE)?;
        let now = ctx.time;
        let states = Vec::from_iter(names.iter().map(|name| self.collect_folder(name, now)));
        for _ in 0..EXPIRED_AT_ONCE {
            match self.folders.expiry.first() {
                Some(&(expires, folder)) if expires <= now => self.folders.unlink(folder),
                _ => break,
            }
        }
        if let Some(usage) = usage {
            (self.header.blobs.usage, self.header.blobs.measured) = (usage, Some(now));
        }
        Ok(Reply::Folders(states))
    }

    /// Lets the next cleanup delete a folder, if it is unused. Without room for its row, the folder gets the usual keep time.
    pub(in crate::machine) fn waive_keep_time(&mut self, folder: Folder, now: LogTime) {
        let rows = &self.folders.rows;
        if self.is_used(folder)
            || rows.contains_key(&folder)
            || rows.len() >= self.capacity.unused_folders
        {
            return;
        }
        let row = FolderRow {
            unused_since: Some(now),
            expires: now.saturating_add_ms(ABANDONED_MS),
            is_freed: true,
        };
        assert!(self.folders.link(folder, row), "{folder:?} is unused");
    }

    /// Starts the keep time of the folder of a file, or marks it as deleted, if its state allows that. Returns its new state.
    fn collect_folder(&mut self, name: &str, now: LogTime) -> FolderState {
        let keep_ms = self.header.blobs.settings.keep_ms;
        let abandoned_ms = keep_ms.saturating_add(ABANDONED_MS);
        let (state, unused_since, expires_ms) = match self.folder_state(name, now) {
            FolderState::Unused => (FolderState::Kept, Some(now), abandoned_ms),
            FolderState::Due => (FolderState::Due, None, MARK_MS),
            state => return state,
        };
        let folder = Folder::of(name).expect("a file outside of folders counts as used");
        self.folders.unlink(folder);
        if self.folders.rows.len() >= self.capacity.unused_folders {
            return FolderState::Unused;
        }
        let row = FolderRow {
            unused_since,
            expires: now.saturating_add_ms(expires_ms),
            is_freed: false,
        };
        assert!(self.folders.link(folder, row), "{name} is unused");
        state
    }
}
