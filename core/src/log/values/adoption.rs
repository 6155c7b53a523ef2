//! Lets a snapshot *adopt* a segment of the log, instead of writing its values a second time.
//!
//! At the start of a snapshot, the log seals its segment. At the end, each sealed segment that consists mostly of live, large values
//! gets a second name as a file of values, and a map of their places. The log later removes only its own name. Whatever prevents
//! an adoption, the snapshot copies the values from the memory as usual.

use super::ValueFiles;
use super::locate::Locator;
use super::map::{Extent, MapBlock};
use super::reclaim::SMALL_SHARE;
use crate::log::segment::{Frames, SealedSegment};
use crate::log::{Disk, Log, LogError, LogFiles, names};
use crate::value::{Block, Ranges, Recent, Unwritten, ValueRef};
use std::io::{self, ErrorKind};
use std::ops::Range;

/// The length from which a value is *large*. Each one costs a system call when it is read from a segment.
pub const LARGE_BYTES_MIN: usize = 4 << 10;

/// A segment, and the blocks of its map.
pub(super) struct Adoption {
    pub(super) segment: SealedSegment,
    /// The map has all live addresses in this range.
    pub(super) span: Range<u64>,
    pub(super) blocks: Vec<MapBlock>,
}

impl<D: Disk> ValueFiles<D> {
    /// Seals the segment of the log if the snapshot that begins may adopt it, and returns the segments that it may adopt.
    /// `large_bytes` is the size of its new, large values.
    ///
    /// # Errors
    /// The disk fails.
    pub fn seal(&self, log: &mut Log<D>, large_bytes: u64) -> Result<Vec<SealedSegment>, LogError> {
        if self.state().lacks_links {
            return Ok(Vec::new());
        }
        if self.is_worth_adopting(large_bytes, log.open_segment_bytes()) {
            log.seal()?;
        }
        let adopted = self.adopted_segments();
        let mut sealed = log.sealed_segments();
        sealed.retain(|segment| !adopted.contains(segment));
        Ok(sealed)
    }

    /// Returns the size of all files and of the log in bytes. An adopted segment that is still in the log counts once.
    pub fn bytes_with_log(&self, log: &LogFiles) -> u64 {
        let adopted = self.adopted_segments();
        let segments = log.segments().into_iter();
        let own = segments.filter(|&(id, bytes)| !adopted.contains(&SealedSegment { id, bytes }));
        self.bytes() + own.map(|(_, bytes)| bytes).sum::<u64>()
    }

    /// Records why a segment has not got its second name.
    pub(super) fn report_failed_link(&self, error: &io::Error) {
        match error.kind() {
            // A received snapshot has replaced the log.
            ErrorKind::NotFound => {}
            ErrorKind::Unsupported | ErrorKind::PermissionDenied => {
                tracing::info!(%error, "the data directory has no hard links, so large payloads are written twice");
                self.state().lacks_links = true;
            }
            _ => tracing::warn!(%error, "cannot link a segment of the log; copying its values"),
        }
    }

    fn adopted_segments(&self) -> Vec<SealedSegment> {
        let state = self.state();
        let files = state.files.iter().chain(&state.retired);
        files.filter_map(|file| file.segment).collect()
    }

    /// Whether values of this size fill enough of a segment. A small file would soon be merged with its neighbors.
    fn is_worth_adopting(&self, value_bytes: u64, segment_bytes: u64) -> bool {
        let sizes = self.0.sizes;
        value_bytes >= sizes.file_bytes / SMALL_SHARE
            && value_bytes * 100 >= segment_bytes * sizes.adopted_percent
    }

    /// Returns the segments that a snapshot should adopt, by their addresses. It must store the addresses `wanted` of `new`.
    pub(super) fn plan_adoptions(
        &self,
        sealed: &[SealedSegment],
        new: &Unwritten,
        wanted: &Ranges,
    ) -> Result<Vec<Adoption>, LogError> {
        let block_bytes = self.0.sizes.block_bytes;
        // The reserves of a disk allow for the copy of one file. A segment exceeds that size by its last frame. It can stand for far
        // more if an earlier version has written it, or if its entries are broadcasts.
        let covered_bytes_max = self.0.sizes.file_bytes / 4 * 5;
        let mut locator = Locator::new(new, block_bytes);
        let large: Ranges = new.large.iter().map(ValueRef::range).collect();
        let mut left = large.common(wanted);
        let mut adoptions = Vec::new();
        for &segment in sealed {
            if !self.is_worth_adopting(left.bytes(), segment.bytes) {
                continue;
            }
            // The scan of the log reports a segment that cannot be read.
            let Ok(mut extents) = self.locate_in(segment, &mut locator) else {
                continue;
            };
            extents.retain(|extent| left.overlaps(&extent.addresses()));
            extents.sort_by_key(|extent| extent.address);
            let found: Ranges = extents.iter().map(Extent::addresses).collect();
            let span = found.span();
            let covered = wanted.within(span.clone());
            if self.is_worth_adopting(found.bytes(), segment.bytes)
                && covered.bytes() <= covered_bytes_max
            {
                left = left.within(span.end..u64::MAX);
                adoptions.push(Adoption {
                    segment,
                    span,
                    blocks: map_blocks(extents, &covered, &new.source, block_bytes)?,
                });
            }
        }
        Ok(adoptions)
    }

    fn locate_in(
        &self,
        segment: SealedSegment,
        locator: &mut Locator<'_>,
    ) -> Result<Vec<Extent>, LogError> {
        let mut frames = Frames::open(self.disk(), names::segment(segment.id), segment.bytes)?;
        let mut extents = Vec::new();
        while let Some(frame) = frames.read()? {
            locator.search(&frame, &mut extents);
        }
        Ok(extents)
    }
}

/// Returns the blocks of a map with the addresses `covered`. Those between the extents are copied from `source`.
fn map_blocks(
    extents: Vec<Extent>,
    covered: &Ranges,
    source: &Recent,
    block_bytes: usize,
) -> Result<Vec<MapBlock>, LogError> {
    let mut blocks = Vec::new();
    let mut last = MapBlock::default();
    let mut make_room = |last: &mut MapBlock, len: usize| {
        if last.len() + len > block_bytes {
            blocks.push(std::mem::take(last));
        }
    };
    let mut end = 0;
    for extent in extents {
        for between in Block::read_all(source, &covered.within(end..extent.address), block_bytes) {
            let between = between?;
            make_room(&mut last, between.len());
            for (address, bytes) in between.pieces() {
                last.copied.push(address, bytes);
            }
        }
        make_room(&mut last, extent.len as usize);
        end = extent.addresses().end;
        last.extents.push(extent);
    }
    blocks.push(last);
    Ok(blocks)
}
