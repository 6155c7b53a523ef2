//! A snapshot as a stream of slices that does not depend on the files of a node: the rows, the live addresses, and their values.
//! Both ends of the stream have only one slice in memory.

use super::reclaim::UNUSED_SHARE_IF_TIGHT;
use super::snapshot::{Unfinished, ranges_slices, record_bytes};
use super::view::Reader;
use super::{SHARED, ValueFiles};
use crate::codec::{self, CodecError};
use crate::log::{Disk, LogError, SnapshotReader};
use crate::planted;
use crate::replica::{LEVEL_FIRST, SnapshotMeta, Space};
use crate::value::slice::{LIVE, OMITTED, POINTER, VALUES};
use crate::value::{Block, Bug, Ranges, ValueSource as _};

/// The slices of a stored snapshot. It stays readable after a newer one has replaced it.
pub type Slices = Box<dyn Iterator<Item = Result<Vec<u8>, LogError>> + Send>;

fn ranges(content: &[u8]) -> Result<Ranges, LogError> {
    codec::decode(content).map_err(|error| LogError::undecodable("the snapshot", 0, error))
}

/// Returns the addresses to which a stored snapshot refers.
pub(super) fn live_addresses<D: Disk>(disk: &D, meta: &SnapshotMeta) -> Result<Ranges, LogError> {
    let mut live = Vec::new();
    if meta.level > LEVEL_FIRST {
        for slice in SnapshotReader::open_lazily(disk, meta)? {
            if let Some((&LIVE, content)) = slice?.split_first() {
                live.extend_from_slice(ranges(content)?.as_slice());
            }
        }
    }
    Ok(Ranges::from_iter(live))
}

/// Returns the rows that a slice of a snapshot file contains or points to.
fn rows_of<D: Disk>(slice: Vec<u8>, reader: &mut Reader<D>) -> Result<Option<Vec<u8>>, LogError> {
    match slice.split_first() {
        Some((&LIVE, _)) => Ok(None),
        Some((&POINTER, content)) => {
            let mut rows = Vec::new();
            reader.read_into(ranges(content)?.span(), &mut rows)?;
            Ok(Some(rows))
        }
        _ => Ok(Some(slice)),
    }
}

impl<D: Disk> ValueFiles<D> {
    /// Returns the rows of the snapshot from which this node starts.
    ///
    /// # Errors
    /// The snapshot is missing or corrupt.
    pub fn rows(&self, meta: &SnapshotMeta) -> Result<Slices, LogError> {
        let file = SnapshotReader::open_lazily(self.disk(), meta);
        let file = file.inspect_err(|error| self.report_snapshot(meta.index.0, error))?;
        Ok(self.resolve(meta, file, self.view().scanner()))
    }

    fn resolve(
        &self,
        meta: &SnapshotMeta,
        file: SnapshotReader<D>,
        mut reader: Reader<D>,
    ) -> Slices {
        let (store, index) = (self.clone(), meta.index.0);
        let file = file.map(move |it| it.inspect_err(|error| store.report_snapshot(index, error)));
        Box::new(file.filter_map(move |it| it.and_then(|it| rows_of(it, &mut reader)).transpose()))
    }

    /// Returns the addresses among `lacking` to which a stored snapshot refers.
    pub(crate) fn needed_by(&self, meta: &SnapshotMeta, lacking: &Ranges) -> Ranges {
        let state = self.state();
        lacking.common(&state.later.get(&meta.index.0).unwrap_or(&state.base).live)
    }

    /// Returns a snapshot for a peer or a backup, without the values below the address `from`. It lists the addresses among
    /// [`lacking`](ValueFiles::lacking) as omitted.
    ///
    /// # Errors
    /// [`LogError::NoSnapshot`] if a newer snapshot has replaced it. Another error if its file is corrupt.
    pub fn export(
        &self,
        meta: &SnapshotMeta,
        from: u64,
        lacking: &Ranges,
    ) -> Result<Slices, LogError> {
        // The view comes first. It has all values of the snapshot unless the base has passed it.
        let view = self.view();
        if self.state().base.index > meta.index.0 {
            return Err(LogError::NoSnapshot { index: meta.index });
        }
        let report = |error: &LogError| self.report_snapshot(meta.index.0, error);
        let live = live_addresses(self.disk(), meta)
            .inspect_err(report)?
            .within(SHARED);
        let file = SnapshotReader::open(self.disk(), meta).inspect_err(report)?;
        let rows = self.resolve(meta, file, view.scanner());
        let wanted = live.within(from..SHARED.end);
        let (omitted, wanted) = (lacking.common(&wanted), wanted.without(lacking));
        let blocks = Block::read_all(view.scanner(), &wanted, self.0.sizes.block_bytes);
        let values = blocks.map(|block| {
            let mut slice = vec![VALUES];
            block?.encode_into(&mut slice);
            Ok(slice)
        });
        let lists = ranges_slices(LIVE, &live).chain(ranges_slices(OMITTED, &omitted));
        let lists = Vec::from_iter(lists.map(Ok));
        Ok(Box::new(rows.chain(lists).chain(values)))
    }

    /// Begins to store a snapshot that a peer has exported from the address `from` on.
    ///
    /// # Errors
    /// The disk is full or fails.
    pub fn import(&self, meta: SnapshotMeta, from: u64) -> Result<Import<D>, LogError> {
        Ok(Import {
            files: Unfinished::begin(self, meta)?,
            received: Received::from_address(from),
            is_space_checked: false,
        })
    }
}

/// Checks that a stream has exactly the values to which its snapshot refers.
#[derive(Debug, Default)]
pub(crate) struct Received {
    from: u64,
    live: Ranges,
    arrived: Ranges,
    /// The live addresses that the sender lacks.
    pub(crate) omitted: Ranges,
}

impl Received {
    fn from_address(from: u64) -> Self {
        Self {
            from,
            ..Self::default()
        }
    }

    /// Accepts a slice without rows. Returns its values, if it has any.
    pub(crate) fn slice(&mut self, slice: &[u8]) -> Result<Option<Block>, CodecError> {
        let append = |all: &mut Ranges, new: &Ranges| {
            if new.span().start < all.span().end || new.span().end > SHARED.end {
                return Err(CodecError::Malformed(
                    "its values are out of order".to_owned(),
                ));
            }
            new.as_slice()
                .iter()
                .for_each(|range| all.push(range.clone()));
            Ok(())
        };
        match slice.split_first() {
            Some((&VALUES, content)) => {
                let block = Block::decode(content)?;
                append(&mut self.arrived, block.ranges())?;
                Ok(Some(block))
            }
            Some((&LIVE, content)) => {
                append(&mut self.live, &codec::decode(content)?).map(|()| None)
            }
            Some((&OMITTED, content)) if self.arrived.is_empty() => {
                append(&mut self.omitted, &codec::decode(content)?).map(|()| None)
            }
            _ => Err(CodecError::Malformed(
                "it has rows after its values".to_owned(),
            )),
        }
    }

    /// Returns the live addresses.
    pub(crate) fn finish(self) -> Result<Ranges, CodecError> {
        let is_complete = self
            .live
            .within(self.from..SHARED.end)
            .without(&self.omitted)
            == self.arrived;
        if is_complete || planted::is_active(Bug::InstalledWithoutValues) {
            return Ok(self.live);
        }
        Err(CodecError::Malformed(
            "some of its values are missing".to_owned(),
        ))
    }
}

/// Stores the snapshot of a peer. Dropping it removes its files.
pub struct Import<D: Disk> {
    files: Unfinished<D>,
    received: Received,
    is_space_checked: bool,
}

impl<D: Disk> std::fmt::Debug for Import<D> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.received.fmt(f)
    }
}

fn malformed(error: CodecError) -> LogError {
    LogError::undecodable("the received snapshot", 0, error)
}

impl<D: Disk> Import<D> {
    /// Stores the next slice. If it [has rows](crate::value::slice::has_rows), the caller must restore it too.
    ///
    /// # Errors
    /// The slice is malformed, or the disk is full or fails.
    pub fn slice(&mut self, slice: &[u8]) -> Result<(), LogError> {
        if crate::value::slice::has_rows(slice) {
            return self.files.file.slice(slice);
        }
        match self.received.slice(slice).map_err(malformed)? {
            Some(_) if planted::is_active(Bug::InstalledWithoutValues) => Ok(()),
            Some(block) => {
                self.check_space()?;
                self.files
                    .values
                    .put_with_gaps(&block, &self.received.omitted)
            }
            None => Ok(()),
        }
    }

    /// Fails after the rows if not all values fit. Each attempt would otherwise fill the disk.
    fn check_space(&mut self) -> Result<(), LogError> {
        if std::mem::replace(&mut self.is_space_checked, true) {
            return Ok(());
        }
        let Some(space) = self.files.store.disk().space() else {
            return Ok(());
        };
        let wanted = self.received.live.within(self.received.from..SHARED.end);
        let needed = self.files.store.0.sizes.in_files(wanted.bytes());
        let free = space.free_bytes.saturating_sub(self.reserve(space));
        if needed <= free {
            return Ok(());
        }
        let what = format!(
            "this node lacks {} MiB of data and has space for {} MiB; it frees its old data only afterwards, so remove jobs, enlarge its volume, or replace it",
            needed.div_ceil(1 << 20),
            free >> 20
        );
        Err(LogError::Full { what })
    }

    /// Returns the space that must remain free while the old data is still there. When that is freed, the node needs space for further
    /// entries and for its next snapshot.
    fn reserve(&self, space: Space) -> u64 {
        let store = &self.files.store;
        let kept = self.received.live.within(0..self.received.from);
        // Even on a tight disk, the reclamation leaves some unused space between the values that stay.
        let staying = kept.bytes() + kept.bytes() / UNUSED_SHARE_IF_TIGHT;
        let freed = store
            .bytes()
            .saturating_sub(store.0.sizes.in_files(staying));
        // A compaction needs space itself, so the log can only count on the files that are removed whole.
        let files = store.view().files;
        let unneeded = files.iter().filter(|file| !kept.overlaps(&file.span()));
        let removed: u64 = unneeded.map(|file| file.disk_bytes()).sum();
        record_bytes(space)
            .max(space.unit().saturating_sub(removed))
            .max(space.reserve_of_results().saturating_sub(freed))
    }

    /// Makes the snapshot and its values durable. Only then may the replica install it.
    ///
    /// # Errors
    /// Values are missing, or the disk is full or fails.
    pub fn finish(self) -> Result<SnapshotMeta, LogError> {
        self.files.store.allow_gaps(&self.received.omitted);
        self.files
            .finish(self.received.finish().map_err(malformed)?, true)
    }
}
