//! Stores the snapshots that a replica takes, with their values.
//!
//! A slice that the next snapshot may keep goes into a file of values, at a local address, and the snapshot file contains a
//! pointer to it. The snapshot file ends with the live addresses, and gets its name after all values are durable.

use super::output::Output;
use super::{Root, ValueFiles};
use crate::codec;
use crate::log::{Disk, LogError, SealedSegment, SnapshotWriter};
use crate::planted;
use crate::replica::{SnapshotMeta, Space};
use crate::value::slice::{LIVE, POINTER, SliceId, TRACKED, Tracking};
use crate::value::{Block, Bug, Ranges, Unwritten};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// The limit on the ranges in one slice.
const RANGES_PER_SLICE: usize = 32 << 10;

/// Returns the space that a snapshot leaves to the log, which must record it.
pub(super) fn record_bytes(space: Space) -> u64 {
    (space.unit() / 4).min(64 << 10)
}

/// The addresses of the slices that the next snapshot may keep, and the values to which they refer.
type Shareable = BTreeMap<SliceId, (Range<u64>, Ranges)>;

/// Returns a slice of this kind that contains ranges.
fn ranges_slice(kind: u8, ranges: &[Range<u64>]) -> Vec<u8> {
    let mut slice = vec![kind];
    codec::encode_into(&Ranges::from_iter(ranges.iter().cloned()), &mut slice);
    slice
}

/// Returns the slices of this kind that list a set of addresses.
pub(super) fn ranges_slices(kind: u8, all: &Ranges) -> impl Iterator<Item = Vec<u8>> {
    let parts = all.as_slice().chunks(RANGES_PER_SLICE);
    parts.map(move |ranges| ranges_slice(kind, ranges))
}

/// The files of a snapshot that is being written. Dropping it removes them.
pub(super) struct Unfinished<D: Disk> {
    pub(super) store: ValueFiles<D>,
    meta: SnapshotMeta,
    pub(super) file: SnapshotWriter<D>,
    pub(super) values: Output<D>,
    rows: Output<D>,
}

impl<D: Disk> Unfinished<D> {
    pub(super) fn begin(store: &ValueFiles<D>, meta: SnapshotMeta) -> Result<Self, LogError> {
        let (index, syncs) = (meta.index.0, !planted::is_active(Bug::ValuesNotSynced));
        Ok(Self {
            store: store.clone(),
            meta: meta.clone(),
            file: SnapshotWriter::begin(store.disk().clone(), meta)?,
            values: Output::new(store, index, syncs),
            rows: Output::new(store, index, true),
        })
    }

    /// Makes the values durable, and then the snapshot.
    pub(super) fn finish(
        mut self,
        live: Ranges,
        is_received: bool,
    ) -> Result<SnapshotMeta, LogError> {
        ranges_slices(LIVE, &live).try_for_each(|slice| self.file.slice(&slice))?;
        let root = Root {
            is_received,
            ..Root::new(&self.meta, live)
        };
        // Published files stay until a later snapshot is recorded. On a full disk, they would use the space that it needs.
        self.values.complete()?;
        self.rows.complete()?;
        let meta = self.file.finish_after(|| {
            // Only the record in the log frees the previous snapshot. Without space for it, the node would keep both for good.
            let space = self.store.disk().space();
            if space.is_some_and(|space| space.free_bytes < record_bytes(space)) {
                let what = "the log would have no space to record the snapshot".to_owned();
                return Err(LogError::Full { what });
            }
            self.values.publish()?;
            self.rows.publish()?;
            let state = self.store.state();
            let (files, is_overtaken) = (Arc::clone(&state.files), state.base.index > root.index);
            let gaps = state.gaps.clone();
            drop(state);
            if is_overtaken || planted::is_active(Bug::InstalledWithoutValues) {
                return Ok(());
            }
            files.check_has(&root, &gaps)
        })?;
        self.store.stored(root);
        Ok(meta)
    }
}

/// Executes the [`SnapshotJob`](crate::replica::SnapshotJob)s of a replica. After an error, it ignores the rest of the snapshot.
pub struct SnapshotFiles<D: Disk> {
    store: ValueFiles<D>,
    /// The slices of the last complete snapshot.
    previous: Shareable,
    current: Option<Current<D>>,
}

struct Current<D: Disk> {
    files: Unfinished<D>,
    slices: Shareable,
    /// The addresses to which the snapshot refers so far, in any order.
    live: Vec<Range<u64>>,
    /// The segments that the snapshot may adopt.
    sealed: Vec<SealedSegment>,
}

impl<D: Disk> std::fmt::Debug for SnapshotFiles<D> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SnapshotFiles")
    }
}

impl<D: Disk> SnapshotFiles<D> {
    /// Creates the writer of one run of a replica.
    pub fn new(store: ValueFiles<D>) -> Self {
        Self {
            store,
            previous: Shareable::new(),
            current: None,
        }
    }

    /// Begins a snapshot, and discards an unfinished one.
    ///
    /// # Errors
    /// The disk is full or fails.
    pub fn begin(&mut self, meta: SnapshotMeta) -> Result<(), LogError> {
        self.current = None;
        self.store.remove_uninstalled(meta.index.0)?;
        self.current = Some(Current {
            files: Unfinished::begin(&self.store, meta)?,
            slices: Shareable::new(),
            live: Vec::new(),
            sealed: Vec::new(),
        });
        Ok(())
    }

    /// Writes the next slice.
    ///
    /// # Errors
    /// The disk is full or fails.
    pub fn slice(&mut self, slice: &[u8]) -> Result<(), LogError> {
        if let Some(mut current) = self.current.take() {
            match slice.split_first() {
                Some((&TRACKED, content)) => current.add_tracked(content, &mut self.previous)?,
                _ => current.files.file.slice(slice)?,
            }
            self.current = Some(current);
        }
        Ok(())
    }

    /// Adds the values of a backup, in the order of their addresses. It lacks the `omitted` ones.
    pub(crate) fn add_values(&mut self, block: &Block, omitted: &Ranges) -> Result<(), LogError> {
        let current = self.current.as_mut();
        current.map_or(Ok(()), |it| it.files.values.put_with_gaps(block, omitted))
    }

    /// Lets the current snapshot adopt the segments that [`ValueFiles::seal`] has returned.
    pub fn offer(&mut self, sealed: Vec<SealedSegment>) {
        if let Some(current) = &mut self.current {
            current.sealed = sealed;
        }
    }

    /// Stores the new values that are live, and completes the snapshot durably. Returns `None` if it has failed earlier.
    ///
    /// # Errors
    /// The disk is full or fails.
    pub fn end(&mut self, new: &Unwritten) -> Result<Option<SnapshotMeta>, LogError> {
        let Some(Current {
            mut files,
            slices,
            live,
            sealed,
        }) = self.current.take()
        else {
            return Ok(None);
        };
        let live = Ranges::from_iter(live);
        let wanted = live.within(new.from..super::SHARED.end);
        let copy = |output: &mut Output<D>, span: Range<u64>| {
            let block_bytes = self.store.0.sizes.block_bytes;
            Block::read_all(&new.source, &wanted.within(span), block_bytes)
                .try_for_each(|block| output.put_block(&block?))
        };
        let mut stored_end = 0;
        let mut adopted_bytes = 0;
        for adoption in self.store.plan_adoptions(&sealed, new, &wanted)? {
            copy(&mut files.values, stored_end..adoption.span.start)?;
            stored_end = adoption.span.start;
            if files.values.adopt(&adoption)? {
                stored_end = adoption.span.end;
                adopted_bytes += adoption.segment.bytes;
            }
        }
        copy(&mut files.values, stored_end..super::SHARED.end)?;
        let meta = files.finish(live, false)?;
        metrics::counter!("quorate_values_adopted_bytes_total").increment(adopted_bytes);
        self.previous = slices;
        Ok(Some(meta))
    }
}

impl<D: Disk> Current<D> {
    fn add_tracked(&mut self, content: &[u8], previous: &mut Shareable) -> Result<(), LogError> {
        let invalid = |what: String| LogError::Invalid { what };
        let (tracking, rows) = Tracking::split(content).map_err(|it| invalid(it.to_string()))?;
        for id in tracking.kept {
            let kept = previous.remove(&id);
            let (at, mut values) =
                kept.ok_or_else(|| invalid(format!("slice {id:?} is unknown")))?;
            if planted::is_active(Bug::KeptRowsForgotten) {
                values = Ranges::default();
            }
            self.add_pointer(id, at, values)?;
        }
        if let Some(id) = tracking.id {
            let mut state = self.files.store.state();
            let at = state.next_local..state.next_local + rows.len() as u64;
            state.next_local = at.end;
            drop(state);
            self.files.rows.put(at.start, rows)?;
            self.add_pointer(id, at, tracking.values)?;
        } else if !rows.is_empty() {
            self.live.extend_from_slice(tracking.values.as_slice());
            self.files.file.slice(rows)?;
        }
        Ok(())
    }

    fn add_pointer(&mut self, id: SliceId, at: Range<u64>, values: Ranges) -> Result<(), LogError> {
        self.files
            .file
            .slice(&ranges_slice(POINTER, std::slice::from_ref(&at)))?;
        self.live.extend_from_slice(values.as_slice());
        self.live.push(at.clone());
        self.slices.insert(id, (at, values));
        Ok(())
    }
}
