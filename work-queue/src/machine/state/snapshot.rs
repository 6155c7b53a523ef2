//! Snapshots. The state is written in slices while it continues to change.
//!
//! A slice is a sequence of [`Record`]s in the encoding of `quorate_core::codec`. The slices contain the rows of each table in
//! the order of their keys. Derived data is rebuilt by the restore.
//!
//! **Format rule**: new records, fields and enum variants are added only at the end. To change a row in any other way, add a new
//! record, and keep the old one readable.

use super::rows::{Batch, Job, Queue, QueueId, Session};
use super::store::{Header, QueueStateMachine};
use crate::machine::jobs::dedupe::WindowKey;
use crate::machine::jobs::dependency::Resolution;
use crate::machine::jobs::schedule::ScheduleRow;
use crate::machine::pipelines::cache::{Entry, EntryKey};
use crate::machine::pipelines::item::ItemRow;
use crate::machine::pipelines::pipeline::{ItemKey, RunRow, Version};
use crate::machine::queries::history::History;
use crate::machine::queues::lanes::Flow;
use crate::machine::queues::limit::{Bucket, BucketKey, Turn};
use crate::machine::space::blobs::{Folder, FolderRow};
use crate::machine::types::{BatchId, DependencyId, JobId, RunId, SessionId};
use crate::machine::workers::worker::Worker;
use quorate_core::codec::{self, CodecError};
use quorate_core::hash;
use quorate_core::types::{LogTime, Name};
use quorate_core::value::Slice;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::sync::Arc;

/// One record of a slice. Rows are borrowed to write them, and owned after they were read.
#[derive(Serialize, Deserialize)]
enum Record<'a> {
    /// The header, and the digest of the state, which must equal that of the restored state.
    Header(Header, u64),
    Queue(QueueId, Cow<'a, Queue>),
    Session(SessionId, Cow<'a, Session>),
    Job(JobId, Cow<'a, Job>),
    Batch(BatchId, Cow<'a, Batch>),
    Window(WindowKey, Cow<'a, (JobId, LogTime)>),
    Resolution(DependencyId, Cow<'a, (Resolution, JobId)>),
    Schedule(Name, Cow<'a, ScheduleRow>),
    Bucket(BucketKey, Cow<'a, Bucket>),
    Turn((QueueId, Flow), Cow<'a, Turn>),
    Worker(Arc<str>, Cow<'a, Worker>),
    Version((Name, u64), Cow<'a, Version>),
    Run(RunId, Cow<'a, RunRow>),
    Item(ItemKey, Cow<'a, ItemRow>),
    Folder(Folder, Cow<'a, FolderRow>),
    Cached(EntryKey, Cow<'a, Entry>),
}

impl QueueStateMachine {
    pub(in crate::machine) fn begin_snapshot(&mut self) {
        self.queues.snapshot_begin();
        self.sessions.snapshot_begin();
        self.jobs.snapshot_begin();
        self.batches.snapshot_begin();
        self.windows.rows.snapshot_begin();
        self.resolutions.snapshot_begin();
        self.schedules.snapshot_begin();
        self.buckets.snapshot_begin();
        self.turns.snapshot_begin();
        self.workers.snapshot_begin();
        self.pipelines.versions.snapshot_begin();
        self.pipelines.runs.snapshot_begin();
        self.pipelines.items.snapshot_begin();
        self.cache.rows.snapshot_begin();
        self.folders.rows.snapshot_begin();
        self.snapshot = Some((self.header.clone(), self.state_digest()));
    }

    pub(in crate::machine) fn fill_slice(&mut self, slice: &mut Slice) {
        if let Some((header, digest)) = self.snapshot.take() {
            slice.put(&Record::Header(header, digest));
        }
        // Writes rows of a table until the slice is full. Returns whether all are written.
        macro_rules! rows {
            ($($table:ident).+, $record:ident) => {
                self.$($table).+.snapshot_rows(|id, row| slice.put(&Record::$record(Clone::clone(id), Cow::Borrowed(row))))
            };
        }
        let _is_complete = rows!(queues, Queue)
            && rows!(sessions, Session)
            && rows!(workers, Worker)
            // Restoring a job adds it to the index in `lanes`, which needs the token buckets and the fairness turns.
            && rows!(buckets, Bucket)
            && rows!(turns, Turn)
            && rows!(pipelines.versions, Version)
            && rows!(pipelines.runs, Run)
            && rows!(pipelines.items, Item)
            && self.jobs.snapshot_fill(0, slice, |slice, id, row| slice.put(&Record::Job(id, Cow::Borrowed(row))))
            && rows!(batches, Batch)
            && rows!(windows.rows, Window)
            && rows!(resolutions, Resolution)
            && rows!(schedules, Schedule)
            && rows!(cache.rows, Cached)
            && rows!(folders.rows, Folder);
    }

    pub(in crate::machine) fn restore_records(
        &mut self,
        mut slice: &[u8],
    ) -> Result<(), CodecError> {
        while !slice.is_empty() {
            let (record, rest) = codec::decode_prefix(slice)?;
            slice = rest;
            let is_valid = match record {
                Record::Header(header, digest) => self.snapshot.replace((header, digest)).is_none(),
                Record::Queue(id, row) => self.link_queue(id, row.into_owned()),
                Record::Session(id, row) => self.link_session(id, row.into_owned()),
                Record::Job(id, row) => self.link(id, row.into_owned()),
                Record::Batch(id, row) => self.link_batch(id, row.into_owned()),
                Record::Window(key, row) => self.windows.insert(key, *row),
                Record::Resolution(id, row) => self.resolutions.insert(id, *row).is_none(),
                Record::Schedule(name, row) => self.link_schedule(name, row.into_owned()),
                Record::Bucket(key, row) => self.link_bucket(key, *row),
                Record::Turn(flow, mut row) => {
                    // The ready jobs are counted again when their rows are restored.
                    row.to_mut().ready = 0;
                    self.turns.insert(flow, *row).is_none()
                }
                Record::Worker(name, row) => self.link_worker(name, row.into_owned()),
                Record::Version(key, row) => self.link_version(key, row.into_owned()),
                Record::Run(id, row) => self.link_run(id, row.into_owned()),
                Record::Item(key, row) => self.link_item(key, row.into_owned()),
                Record::Cached(key, row) => self.link_entry(key, row.into_owned()),
                Record::Folder(folder, row) => self.folders.link(folder, *row),
            };
            if !is_valid {
                return Err(malformed("a row contradicts the rows before it"));
            }
        }
        Ok(())
    }

    /// Completes a restore. Fails if the snapshot is not complete.
    pub(in crate::machine) fn complete_restore(&mut self) -> Result<(), CodecError> {
        let header = self.snapshot.take();
        let (header, digest) = header.ok_or_else(|| malformed("the snapshot has no header"))?;
        self.history = History::after(header.revision);
        self.header = header;
        let children = self.batches.iter().map(|(_, batch)| batch.children());
        if self.state_digest() != digest || children.sum::<u64>() != self.children.len() as u64 {
            return Err(malformed("the snapshot is not complete"));
        }
        Ok(())
    }

    /// Returns a digest of the state.
    pub(in crate::machine) fn state_digest(&self) -> u64 {
        [
            self.queues.len() as u64,
            self.sessions.len() as u64,
            self.jobs.len() as u64,
            self.batches.len() as u64,
            self.rows_digest,
            u64::from(self.header.queue_last),
            self.leases.len() as u64,
            self.holds.len() as u64,
            self.children.len() as u64,
            self.windows.rows.len() as u64,
            self.resolutions.len() as u64,
            self.schedules.len() as u64,
            self.header.revision,
            self.buckets.len() as u64,
            self.turns.len() as u64,
            self.workers.len() as u64,
            self.alarms.len() as u64,
            self.folders.rows.len() as u64,
            self.folders.references.len() as u64,
            self.pipelines.versions.len() as u64,
            self.pipelines.runs.len() as u64,
            self.pipelines.items.len() as u64,
        ]
        .into_iter()
        .fold(0, hash::fold)
    }
}

fn malformed(what: &str) -> CodecError {
    CodecError::Malformed(what.to_owned())
}
