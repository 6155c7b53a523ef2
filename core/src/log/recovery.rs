//! Reads and checks every frame of every segment.
//!
//! Only the last frame of a log can be unsynced. An invalid frame can therefore be an interrupted write only if no later frame
//! or segment follows it, and if the sync watermark, which records the last synced frame, does not include it. Such a frame is
//! removed. All other damage is corruption.
//!
//! An interrupted write is incomplete. Disks write sectors atomically, so each sector of the write is either present, beyond
//! the end of the file, or all zeros. No sector of a complete frame is all zeros. If the last frame is complete but has a wrong
//! checksum, it was damaged, perhaps after it was synced. It is removed as well, but the tail of the log is then *suspect*,
//! which means that acknowledged entries may be missing.

use super::contents::Replay;
use super::error::LogError;
use super::frame::{self, Broken, Place};
use super::names::{self, Kind};
use super::record::{self, Base};
use super::sync_watermark::SyncWatermark;
use super::{Disk, files};
use crate::codec;
use crate::types::{DiskId, LogIndex};

/// A segment that was read.
#[derive(Debug, Default)]
pub(super) struct SegmentInfo {
    pub(super) id: u64,
    /// The offset after its last valid frame.
    pub(super) len: u64,
    /// The number of bytes after the last valid frame, which must be removed.
    pub(super) torn_bytes: u64,
    /// Whether these bytes are a complete frame that was damaged, and not an interrupted write.
    pub(super) damaged: bool,
    /// The highest index of an entry in the segment, or zero if it has no entries.
    pub(super) highest: LogIndex,
}

#[derive(Debug, Default)]
pub(super) struct Scan {
    /// All segments, starting with the oldest. There is at least one.
    pub(super) segments: Vec<SegmentInfo>,
    /// The number of the last frame.
    pub(super) seq: u64,
    /// The replayed records.
    pub(super) replay: Replay,
}

/// Reads and checks all segments without changing them.
pub(super) fn scan<D: Disk>(
    disk: &D,
    key: DiskId,
    mark: Option<SyncWatermark>,
) -> Result<Scan, LogError> {
    let ids: Vec<u64> = files::list(disk)?
        .iter()
        .filter_map(|name| match names::kind(name) {
            Kind::Segment(id) => Some(id),
            _ => None,
        })
        .collect();
    if ids.is_empty() {
        return Err(LogError::corrupt(
            &names::segment(1),
            0,
            "all segments of the log are missing",
        ));
    }
    let mut scan = Scan::default();
    for &id in &ids {
        if let Some(before) = scan.segments.last()
            && before.id + 1 != id
        {
            let gone = names::segment(before.id + 1);
            return Err(LogError::corrupt(&gone, 0, "the file is missing"));
        }
        let file = names::segment(id);
        let bytes = disk
            .read(&file)
            .map_err(|error| LogError::io(format!("cannot read {file}"), error))?;
        let reader = SegmentReader {
            file,
            key,
            id,
            synced_seq: mark.map_or(0, |mark| mark.seq),
        };
        let info = reader.read(bytes, &mut scan)?;
        scan.segments.push(info);
    }
    check_watermark(&scan, mark)?;
    Ok(scan)
}

/// Checks that the log contains the frame of the sync watermark.
fn check_watermark(scan: &Scan, mark: Option<SyncWatermark>) -> Result<(), LogError> {
    match (mark, scan.segments.last()) {
        (Some(mark), Some(last)) if mark.seq > scan.seq => Err(LogError::corrupt(
            &names::segment(mark.segment),
            if mark.segment == last.id { last.len } else { 0 },
            format!(
                "the log ends with frame {}, but frame {} had been synced",
                scan.seq, mark.seq
            ),
        )),
        _ => Ok(()),
    }
}

struct SegmentReader {
    file: String,
    key: DiskId,
    id: u64,
    /// The number of the frame in the sync watermark.
    synced_seq: u64,
}

impl SegmentReader {
    fn read(&self, mut bytes: Vec<u8>, scan: &mut Scan) -> Result<SegmentInfo, LogError> {
        let (place, body, mut at) =
            frame::read(&mut bytes, frame::PLAIN).map_err(|broken| self.broken(0, broken))?;
        self.begin(place, body, scan)?;
        let mut info = SegmentInfo {
            id: self.id,
            ..SegmentInfo::default()
        };
        while at < bytes.len() {
            match frame::read(&mut bytes[at..], self.key) {
                Ok((place, body, len)) => {
                    self.replay_frame(at, place, body, scan, &mut info)?;
                    at += len;
                }
                Err(Broken::Damaged(what)) => {
                    self.check_torn(&bytes, at, what, scan.seq + 1)?;
                    info.torn_bytes = (bytes.len() - at) as u64;
                    info.damaged = !frame::is_incomplete(&bytes[at..], at, self.key);
                    break;
                }
                Err(newer) => return Err(self.broken(at, newer)),
            }
        }
        info.len = at as u64;
        Ok(info)
    }

    /// Checks the first frame, which contains the state of the log.
    fn begin(&self, place: Place, body: &[u8], scan: &mut Scan) -> Result<(), LogError> {
        let base: Base =
            codec::decode(body).map_err(|error| LogError::undecodable(&self.file, 0, error))?;
        if base.disk != self.key {
            let what = "the segment was copied from another data directory";
            return Err(self.corrupt(0, what.into()));
        }
        if place.file != self.id {
            return Err(self.corrupt(
                0,
                format!("its header has the segment number {}", place.file),
            ));
        }
        match scan.segments.last() {
            Some(before) if place.number > scan.seq + 1 => {
                return Err(LogError::corrupt(
                    &names::segment(before.id),
                    before.len,
                    format!(
                        "it ends with frame {}, but {} begins with frame {}",
                        scan.seq, self.file, place.number
                    ),
                ));
            }
            Some(_) if place.number <= scan.seq => {
                return Err(self.corrupt(
                    0,
                    format!(
                        "it begins with frame {}, not {}",
                        place.number,
                        scan.seq + 1
                    ),
                ));
            }
            _ => scan.seq = place.number,
        }
        let mut groups = base.groups.into_iter();
        match (groups.next(), groups.next()) {
            (Some(group), None) => scan.replay.begin(group),
            _ => Err("it does not contain a single group".into()),
        }
        .map_err(|what| self.corrupt(0, what))
    }

    /// Replays the writes in any frame after the first one.
    fn replay_frame(
        &self,
        at: usize,
        place: Place,
        body: &[u8],
        scan: &mut Scan,
        info: &mut SegmentInfo,
    ) -> Result<(), LogError> {
        let expected = scan.seq + 1;
        if (place.file, place.number) != (self.id, expected) {
            return Err(self.corrupt(
                at,
                format!(
                    "frame {} of segment {} is where frame {expected} was expected",
                    place.number, place.file
                ),
            ));
        }
        let writes = record::decode(body)
            .map_err(|error| LogError::undecodable(&self.file, at as u64, error))?;
        for write in writes {
            let highest = scan
                .replay
                .write(write)
                .map_err(|what| self.corrupt(at, format!("frame {expected}: {what}")))?;
            info.highest = info.highest.max(highest);
        }
        scan.seq = expected;
        Ok(())
    }

    /// Checks that the invalid frame `seq` at the offset `at` can be an interrupted write. If it is not in the last
    /// segment, the check of the next segment fails.
    fn check_torn(&self, bytes: &[u8], at: usize, what: &str, seq: u64) -> Result<(), LogError> {
        let place = Place {
            key: self.key,
            file: self.id,
            number: seq,
        };
        let proof = if self.synced_seq >= seq {
            "the sync watermark includes it".to_owned()
        } else if let Some(later) = frame::find(&bytes[at + 1..], place) {
            format!("a later frame follows at byte {}", at + 1 + later)
        } else {
            return Ok(());
        };
        Err(self.corrupt(at, format!("frame {seq}: {what}; {proof}")))
    }

    fn broken(&self, at: usize, broken: Broken) -> LogError {
        LogError::broken(&self.file, at as u64, broken)
    }

    fn corrupt(&self, at: usize, what: String) -> LogError {
        LogError::corrupt(&self.file, at as u64, what)
    }
}
