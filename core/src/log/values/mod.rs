//! The files that contain the [values](crate::value) of a node, and the slices of rows that several snapshots share.
//!
//! A file never changes. It is written for the snapshot with the index in its name, and contains **every address in its span that
//! is live in that snapshot**. Addresses that are live in a later snapshot were live then too, or did not exist. A file is
//! therefore described by its span, and the memory needs no entry for each value. Spans can overlap, in which case the files
//! have the same bytes, and the newer one is used.
//!
//! The *base* is the snapshot that the log has recorded durably, from which the node would start. It lists its live addresses,
//! and only that list decides what is reclaimed. Files for a later snapshot are not touched until the base reaches it, and a
//! start removes them.
//!
//! - `file`: the format; `access`: the errors of its reads; `opening`: finds the files at a start; `output`: writes them; `view`: reads them
//! - `adoption`: turns a segment of the log into a file; `locate`: finds its values; `map`: the format of their places
//! - `snapshot`: stores a snapshot; `transfer`: reads one, for a start, a peer or a backup, and receives one
//! - `reclaim`: frees space; `parts`: copies a snapshot to and from a database
//! - `scrub`: finds damage; `damage`: records it; `repair`, `salvage`: replace damaged files

mod access;
mod adoption;
mod damage;
mod file;
mod locate;
mod map;
mod opening;
mod output;
mod parts;
mod reclaim;
mod repair;
mod salvage;
mod scrub;
mod snapshot;
#[cfg(test)]
mod tests;
mod transfer;
mod view;

pub use adoption::LARGE_BYTES_MIN;
pub use damage::DamageCounts;
pub(crate) use damage::describe;
pub use parts::StoredSnapshot;
pub(crate) use repair::COPY_BYTES_MAX;
pub use repair::{Fetch, Found, InMemory, Unrepaired};
pub use scrub::Check;
pub use snapshot::SnapshotFiles;
pub(crate) use transfer::Received;
pub use transfer::{Import, Slices};
pub use view::{Reader, View};

use super::Disk;
use crate::lock;
use crate::planted;
use crate::replica::SnapshotMeta;
use crate::types::LogIndex;
use crate::value::{Bug, Ranges};
use damage::Damage;
use file::ValueFile;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use view::{Cache, FileSet};

/// The addresses of values, which are the same on all replicas.
const SHARED: Range<u64> = 0..1 << 63;

/// The addresses at which this node stores slices of rows. No file has addresses of both kinds.
const LOCAL: Range<u64> = SHARED.end..u64::MAX;

/// The sizes of the store in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Sizes {
    /// A read fetches and checks a whole block.
    pub block_bytes: usize,
    /// Only whole files are removed or rewritten.
    pub file_bytes: u64,
    /// The limit on the blocks in memory.
    pub cache_bytes: usize,
    /// The percentage of a segment that must be live, large values for a snapshot to adopt it.
    pub adopted_percent: u64,
}

impl Sizes {
    /// Returns the sizes for a node with this memory.
    pub fn for_memory(bytes: u64) -> Self {
        Self {
            block_bytes: 128 << 10,
            file_bytes: 32 << 20,
            cache_bytes: (bytes / 64).min(16 << 20) as usize,
            // With less, the unused space would be enough to start a compaction.
            adopted_percent: 67,
        }
    }

    /// Returns the approximate size of the files for this many addresses.
    fn in_files(self, value_bytes: u64) -> u64 {
        /// The header of the frame of a block, its addresses, and its place in the list.
        const BLOCK_OVERHEAD_BYTES: u64 = 64;
        value_bytes + value_bytes.div_ceil(self.block_bytes as u64) * BLOCK_OVERHEAD_BYTES
    }
}

/// The values in a data directory. Clones share them.
pub struct ValueFiles<D>(Arc<Shared<D>>);

struct Shared<D> {
    disk: D,
    sizes: Sizes,
    state: Mutex<State>,
    cache: Mutex<Cache>,
}

/// A snapshot and the addresses to which it refers.
#[derive(Clone, Debug, Default)]
struct Root {
    index: u64,
    live: Arc<Ranges>,
    /// `None` before the first snapshot.
    meta: Option<Arc<SnapshotMeta>>,
    /// Whether it came from a peer, and this node has not also taken it.
    is_received: bool,
}

impl Root {
    fn new(meta: &SnapshotMeta, live: Ranges) -> Self {
        Self {
            index: meta.index.0,
            live: Arc::new(live),
            meta: Some(Arc::new(meta.clone())),
            is_received: false,
        }
    }
}

#[derive(Default)]
struct State {
    files: Arc<FileSet>,
    base: Root,
    /// The stored snapshots that the log has not recorded, by their index.
    later: BTreeMap<u64, Root>,
    /// The files that are no longer needed, and are removed when no view has them.
    retired: Vec<Arc<ValueFile>>,
    /// The last number of a file.
    last_number: u64,
    /// The next address in [`LOCAL`].
    next_local: u64,
    /// The values that were in no file at the start, or that a received snapshot has omitted. Some may be repaired since.
    gaps: Ranges,
    /// The damage that is not repaired, by the name of its file.
    damaged: BTreeMap<String, Damage>,
    /// The number of blocks that were ever added to `damaged`.
    damaged_count: u64,
    /// Whether the file system has refused a hard link, so that no segment can be adopted.
    lacks_links: bool,
    /// Whether the disk was tight when [`ValueFiles::reclaim`] last found nothing to do, unless something has changed since.
    settled: Option<bool>,
}

impl<D> Clone for ValueFiles<D> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<D> std::fmt::Debug for ValueFiles<D> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ValueFiles")
    }
}

impl<D: Disk> ValueFiles<D> {
    /// Returns the directory.
    pub fn disk(&self) -> &D {
        &self.0.disk
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.0.state)
    }

    /// Returns the size of all files in bytes.
    pub fn bytes(&self) -> u64 {
        let state = self.state();
        state
            .files
            .iter()
            .chain(&state.retired)
            .map(|file| file.disk_bytes())
            .sum()
    }

    /// Whether the disk has space for a copy of this size, next to the space that the log may need meanwhile.
    fn has_space_for(&self, bytes: u64) -> bool {
        let space = self.disk().space();
        space.is_none_or(|it| it.free_bytes >= bytes + it.unit())
    }

    /// Returns the address from which a newer snapshot can have values that this node lacks.
    pub fn wanted_from(&self) -> u64 {
        let live = Arc::clone(&self.state().base.live);
        let ranges = live.as_slice();
        let shared = &ranges[..ranges.partition_point(|range| range.start < SHARED.end)];
        shared.last().map_or(0, |last| last.end)
    }

    /// Makes a stored snapshot the base, after the log has synced the write that records it.
    pub fn recorded(&self, index: LogIndex) {
        let mut state = self.state();
        let mut later = state.later.split_off(&index.0);
        if let Some(root) = later.remove(&index.0) {
            state.base = root;
            state.record_gaps();
            state.settled = None;
        }
        state.later = later;
    }

    /// Registers a snapshot whose file is durable.
    fn stored(&self, mut root: Root) {
        let (mut state, index) = (self.state(), root.index);
        if index <= state.base.index {
            return;
        }
        // The leader can send the snapshot that this node takes itself. Either file may be the one that remains.
        if let Some(other) = state.later.get(&index) {
            root.live = Arc::new(Ranges::union([&*root.live, &*other.live]));
            root.is_received &= other.is_received;
        }
        state.later.insert(index, root);
        drop(state);
        if planted::is_active(Bug::ReclaimedBeforeRecorded) {
            self.recorded(LogIndex(index));
        }
    }

    /// Makes durable files readable.
    fn add(&self, new: Vec<Arc<ValueFile>>) {
        let mut state = self.state();
        state.files = Arc::new(FileSet::new(
            state.files.iter().cloned().chain(new).collect(),
        ));
        state.settled = None;
    }
}

/// Returns an empty store for tests.
#[cfg(test)]
pub(crate) fn in_memory() -> ValueFiles<super::MemDisk> {
    ValueFiles::open(super::MemDisk::default(), None, Sizes::for_memory(1 << 30))
        .expect("it is empty")
}
