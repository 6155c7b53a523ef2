//! Snapshot files, which contain the replicated state at one index. The state is divided into parts, called *slices*.
//!
//! The first frame contains the [`SnapshotMeta`], each further frame contains a slice, and an empty frame ends the
//! file. The file has a temporary name until it is complete.

use super::error::LogError;
use super::frame::{self, HEADER_BYTES, Header, Place};
use super::names::{self, Kind};
use super::record::GROUP;
use super::{Disk, DiskFile, files};
use crate::codec;
use crate::replica::SnapshotMeta;
use std::io;

/// The limit on the size of a slice in bytes. The slices of state machines are much smaller.
pub const SLICE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The number of bytes between syncs of an incomplete file. A single sync of a large file would block the writes of the
/// log.
pub(super) const SYNC_AFTER_BYTES: u64 = 4 * 1024 * 1024;

fn file_name(meta: &SnapshotMeta) -> String {
    names::snapshot(GROUP.0, meta.index.0, meta.term.0)
}

/// Returns the place of a frame. It does not depend on the disk, so that the file can be copied.
fn place(meta: &SnapshotMeta, number: u64) -> Place {
    Place {
        key: frame::PLAIN,
        file: meta.index.0,
        number,
    }
}

/// Writes a snapshot file. Several can be written at the same time, even of the same snapshot. Dropping the writer
/// removes an incomplete file.
#[derive(Debug)]
pub struct SnapshotWriter<D: Disk> {
    disk: D,
    file: D::File,
    temporary: String,
    finished: bool,
    meta: SnapshotMeta,
    /// The number of written frames.
    frames: u64,
    /// The number of bytes since the last sync.
    unsynced: u64,
}

impl<D: Disk> SnapshotWriter<D> {
    /// Creates the file of a snapshot.
    ///
    /// # Errors
    /// The disk is full or fails.
    pub fn begin(disk: D, meta: SnapshotMeta) -> Result<Self, LogError> {
        let (file, temporary) = files::create(&disk, &file_name(&meta))?;
        let encoded = codec::encode(&meta);
        let mut writer = Self {
            disk,
            file,
            temporary,
            finished: false,
            meta,
            frames: 0,
            unsynced: 0,
        };
        writer.append(&encoded)?;
        Ok(writer)
    }

    /// Appends a slice of 1 to [`SLICE_BYTES_MAX`] bytes.
    ///
    /// # Errors
    /// The slice has a wrong size, or the disk is full or fails. The file is then unusable.
    pub fn slice(&mut self, bytes: &[u8]) -> Result<(), LogError> {
        if bytes.is_empty() || bytes.len() > SLICE_BYTES_MAX {
            return Err(LogError::Invalid {
                what: format!(
                    "a slice of {} bytes; 1 to {SLICE_BYTES_MAX} are allowed",
                    bytes.len()
                ),
            });
        }
        self.append(bytes)
    }

    /// Syncs the file and gives it its final name durably.
    ///
    /// # Errors
    /// The disk is full or fails.
    pub fn finish(self) -> Result<SnapshotMeta, LogError> {
        self.finish_after(|| Ok(()))
    }

    /// Like [`Self::finish`]. `before_name` runs when the file is complete and synced, so that it needs no more space.
    pub(super) fn finish_after(
        mut self,
        before_name: impl FnOnce() -> Result<(), LogError>,
    ) -> Result<SnapshotMeta, LogError> {
        self.append(&[])?;
        let name = file_name(&self.meta);
        let failed = |error| LogError::io(format!("cannot finish {name}"), error);
        self.file.sync().map_err(failed)?;
        before_name()?;
        self.disk.rename(&self.temporary, &name).map_err(failed)?;
        self.finished = true;
        files::sync_dir(&self.disk)?;
        Ok(self.meta.clone())
    }

    fn append(&mut self, body: &[u8]) -> Result<(), LogError> {
        let failed = |error| LogError::io("cannot write a snapshot", error);
        self.frames += 1;
        let mut frame = frame::begin();
        frame.reserve(body.len() + 1);
        frame.extend_from_slice(body);
        frame::seal(&mut frame, place(&self.meta, self.frames));
        self.file.append(&frame).map_err(failed)?;
        self.unsynced += frame.len() as u64;
        if self.unsynced >= SYNC_AFTER_BYTES {
            self.file.sync().map_err(failed)?;
            self.unsynced = 0;
        }
        Ok(())
    }
}

impl<D: Disk> Drop for SnapshotWriter<D> {
    fn drop(&mut self) {
        if !self.finished {
            // If this fails, the next start removes the file.
            let _ = self.disk.remove(&self.temporary);
        }
    }
}

/// An iterator over the slices of a snapshot file. The open file stays readable after a newer snapshot has replaced it.
#[derive(Debug)]
pub struct SnapshotReader<D: Disk> {
    file: D::File,
    name: String,
    meta: SnapshotMeta,
    /// The offset of the next frame.
    at: u64,
    /// The number of frames before it.
    frames: u64,
}

impl<D: Disk> SnapshotReader<D> {
    /// Opens a snapshot, checks the whole file and returns to its first slice.
    ///
    /// # Errors
    /// [`LogError::NoSnapshot`] if the file does not exist, usually because a newer snapshot has replaced it. Another
    /// error if it is corrupt.
    pub fn open(disk: &D, meta: &SnapshotMeta) -> Result<Self, LogError> {
        let mut snapshot = Self::open_lazily(disk, meta)?;
        let start = (snapshot.at, snapshot.frames);
        for slice in &mut snapshot {
            slice?;
        }
        (snapshot.at, snapshot.frames) = start;
        Ok(snapshot)
    }

    /// Like [`Self::open`], but checks each slice only when it is read. This saves a pass over the file for a caller that
    /// discards all slices if one is corrupt.
    pub(crate) fn open_lazily(disk: &D, meta: &SnapshotMeta) -> Result<Self, LogError> {
        let name = file_name(meta);
        let file = disk.open(&name).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => LogError::NoSnapshot { index: meta.index },
            _ => LogError::io(format!("cannot open {name}"), error),
        })?;
        let mut snapshot = Self {
            file,
            name,
            meta: meta.clone(),
            at: 0,
            frames: 0,
        };
        let found: SnapshotMeta = codec::decode(&snapshot.frame()?)
            .map_err(|error| LogError::undecodable(&snapshot.name, 0, error))?;
        if found != *meta {
            let what = "its header does not match the log";
            return Err(LogError::corrupt(&snapshot.name, 0, what));
        }
        Ok(snapshot)
    }

    /// Returns the next slice, or `None` at the end of the file.
    fn next_slice(&mut self) -> Result<Option<Vec<u8>>, LogError> {
        let at = self.at;
        let slice = self.frame()?;
        if !slice.is_empty() {
            return Ok(Some(slice));
        }
        if self.at != self.file.size() {
            return Err(self.corrupt("there is data after its end"));
        }
        // The next call finds the end again.
        self.at = at;
        self.frames -= 1;
        Ok(None)
    }

    /// Returns the body of the next frame.
    fn frame(&mut self) -> Result<Vec<u8>, LogError> {
        let broken = |broken| LogError::broken(&self.name, self.at, broken);
        let head = self.read(self.at, HEADER_BYTES)?;
        let header = Header::decode(&head, frame::PLAIN).map_err(broken)?;
        if header.place != place(&self.meta, self.frames + 1) {
            return Err(self.corrupt("a frame is in the wrong place"));
        }
        let mut body = self.read(self.at + HEADER_BYTES as u64, header.rest_len())?;
        let len = header.open(&mut body).map_err(broken)?.len();
        self.at += (HEADER_BYTES + body.len()) as u64;
        self.frames += 1;
        body.truncate(len);
        Ok(body)
    }

    fn read(&self, at: u64, len: usize) -> Result<Vec<u8>, LogError> {
        if self.file.size().saturating_sub(at) < len as u64 {
            return Err(self.corrupt("the file ends too early"));
        }
        let mut bytes = vec![0; len];
        self.file
            .read_exact_at(at, &mut bytes)
            .map_err(|error| LogError::io(format!("cannot read {}", self.name), error))?;
        Ok(bytes)
    }

    fn corrupt(&self, what: &str) -> LogError {
        LogError::corrupt(&self.name, self.at, what)
    }
}

impl<D: Disk> Iterator for SnapshotReader<D> {
    type Item = Result<Vec<u8>, LogError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_slice().transpose()
    }
}

/// Checks the file of the snapshot on which a log is based.
pub(super) fn verify<D: Disk>(disk: &D, meta: &SnapshotMeta) -> Result<(), LogError> {
    match SnapshotReader::open(disk, meta) {
        Ok(_) => Ok(()),
        Err(LogError::NoSnapshot { .. }) => Err(LogError::corrupt(
            &file_name(meta),
            0,
            "the file is missing",
        )),
        Err(error) => Err(error),
    }
}

/// Whether a snapshot has a complete file.
pub(super) fn exists<D: Disk>(disk: &D, meta: &SnapshotMeta) -> Result<bool, LogError> {
    Ok(files::list(disk)?.contains(&file_name(meta)))
}

/// Removes all snapshots except those for which `is_needed` returns true. Its parameters are the index and the term.
pub(super) fn remove_unless<D: Disk>(
    disk: &D,
    is_needed: impl Fn(u64, u64) -> bool,
) -> Result<(), LogError> {
    let mut removed = false;
    for name in files::list(disk)? {
        if let Kind::Snapshot { index, term } = names::kind(&name)
            && !is_needed(index, term)
        {
            files::remove(disk, &name)?;
            removed = true;
        }
    }
    if removed {
        files::sync_dir(disk)
    } else {
        Ok(())
    }
}
