//! Ends the display of a copied picture where its source does.
//!
//! A clip that was trimmed on a phone keeps the frames to which its last ones refer, and its edit list hides them. ffmpeg copies
//! these frames, and writes an edit that shows them.

use super::{at, children, find, movie, movie_timescale, overwrite};
use crate::ffmpeg::Failure;
use std::path::Path;

/// The place of a duration in a box, for versions 0 and 1 of the box. Its length is 4 and 8 bytes.
type Offsets = [usize; 2];

const IN_MOVIE_HEADER: Offsets = [16, 24];
const IN_TRACK_HEADER: Offsets = [20, 28];
const IN_FIRST_EDIT: Offsets = [8, 8];

/// Shortens the first track of a file from ffmpeg to this length, if it has one edit and is longer.
pub(crate) fn end_first_track(path: &Path, length_us: i64) -> Result<(), Failure> {
    let (_, boxes) = movie(path)?;
    let Some(ticks) = shorter_duration(&boxes, length_us) else {
        return Ok(());
    };
    overwrite(path, |movie| {
        replace(edit_list(movie)?, IN_FIRST_EDIT, ticks)
    })?;
    overwrite(path, |movie| {
        replace(
            find(find(movie, b"trak")?, b"tkhd")?,
            IN_TRACK_HEADER,
            ticks,
        )
    })?;
    overwrite(path, |movie| {
        let tracks = children(movie).filter(|(kind, _)| kind == b"trak");
        let durations =
            tracks.filter_map(|(_, track)| read(find(track, b"tkhd")?, IN_TRACK_HEADER));
        replace(find(movie, b"mvhd")?, IN_MOVIE_HEADER, durations.max()?)
    })
}

/// Returns the length in the ticks of the movie, if the only edit of the first track exceeds it by more than its rounding.
fn shorter_duration(movie: &[u8], length_us: i64) -> Option<u64> {
    let timescale = movie_timescale(movie)?;
    let ticks = u64::try_from(i128::from(length_us) * i128::from(timescale) / 1_000_000).ok()?;
    let edits = edit_list(movie)?;
    let has_one_edit = u32::from_be_bytes(at(edits, 4)?) == 1;
    (has_one_edit && read(edits, IN_FIRST_EDIT)? > ticks + 1).then_some(ticks)
}

fn edit_list(movie: &[u8]) -> Option<&[u8]> {
    [b"trak", b"edts", b"elst"]
        .into_iter()
        .try_fold(movie, find)
}

fn field(content: &[u8], [short, long]: Offsets) -> Option<&[u8]> {
    match content.first()? {
        0 => content.get(short..short + 4),
        _ => content.get(long..long + 8),
    }
}

fn read(content: &[u8], offsets: Offsets) -> Option<u64> {
    let bytes = field(content, offsets)?.iter();
    Some(bytes.fold(0, |number, byte| number << 8 | u64::from(*byte)))
}

/// Returns a duration and its new bytes. A duration only gets shorter, so it fits.
fn replace(content: &[u8], offsets: Offsets, ticks: u64) -> Option<(&[u8], Vec<u8>)> {
    let old = field(content, offsets)?;
    Some((old, ticks.to_be_bytes()[8 - old.len()..].to_vec()))
}
