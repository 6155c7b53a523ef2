//! The data directory of a replica: its identity, the segments of its log and its snapshots.
//!
//! The log is stored in a sequence of files, its *segments*. All files consist of checksummed records, called *frames*. The
//! tail of the log is *torn* if a crash has interrupted the write of its last frame.
//!
//! [`Log`] uses a small [`Disk`] interface. [`RealDisk`] is a directory of the file system, and [`MemDisk`] is a
//! directory in memory. The tests and the simulator use a simulated disk that loses, tears, reorders and corrupts
//! unsynced writes, fills up and fails (`core/src/log/sim`), so that they run the same log code as production.
//!
//! - `disk`, `real`, `memory`: the file system and its implementations
//! - `frame`: the format of all files; `record`: the contents of the log's frames
//! - `identity`, `sync_watermark`, `segment`, `snapshot`: the files; `files`: their creation
//! - `values`: the files of payloads and other bulky data
//! - `backup`: the format of backups
//! - `prerelease`: recognizes the format before 0.1.0
//! - `contents`: the state of a log, without I/O
//! - `recovery`: reads a log and distinguishes a torn tail from corruption
//! - `writer`: the open log

mod backup;
mod closer;
mod contents;
mod disk;
mod error;
mod files;
mod frame;
mod identity;
mod memory;
mod names;
mod prerelease;
mod real;
mod record;
mod recovery;
mod segment;
#[cfg(any(test, feature = "simulation"))]
pub mod sim;
mod snapshot;
mod sync_watermark;
pub mod values;
mod writer;

pub use backup::BackupHeader;
pub(crate) use backup::{BackupCheck, BackupReader, undecodable};
pub use disk::{Disk, DiskFile};
pub use error::LogError;
pub use error::THIS_PROCESS;
pub use identity::Identity;
pub use memory::{MemDisk, MemFile};
pub(crate) use names::snapshot_index;
pub use prerelease::reject_prerelease;
pub(crate) use real::is_shared;
pub use real::{RealDisk, RealFile};
pub use segment::SealedSegment;
pub use snapshot::{SLICE_BYTES_MAX, SnapshotReader, SnapshotWriter};
pub use writer::LogFiles;
pub use writer::{Log, LogTail, Recovered, SEGMENT_BYTES, WRITE_BYTES_MAX};
