//! Writes an encoded chunk again with other times or other key frames. ffmpeg has no filter for packets that does either.

use super::{
    Kind, at, boxed, children, find, movie, movie_timescale, sample_table, unexpected_header,
};
use crate::ffmpeg::{Failure, tool};
use crate::film::ratio::Ratio;
use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// The boxes on the way from the movie to the tables of its samples, and to its edit list.
const PARENTS: [&Kind; 5] = [b"trak", b"edts", b"mdia", b"minf", b"stbl"];
/// The version and the flags of a box whose times have 64 bits.
const VERSION_1: [u8; 4] = [1, 0, 0, 0];
/// The language `und`, and a reserved field.
const NO_LANGUAGE: [u8; 4] = [0x55, 0xc4, 0, 0];
/// The speed 1.0 of an edit.
const NORMAL_SPEED: [u8; 4] = [0, 1, 0, 0];
/// The header of a data box whose size has 64 bits.
const DATA_HEADER_BYTES: u64 = 16;

/// The samples of the only track of a file from ffmpeg, in the order of their decoding.
pub(crate) struct Samples {
    /// The content of the movie box.
    movie: Vec<u8>,
    /// The offset of the first sample. The others follow without a gap.
    start: u64,
    sizes: Vec<u32>,
    /// The numbers of the key frames, from 1. Without them, each sample is one.
    key_frames: Option<Vec<u32>>,
    /// The boxes that replace those of the same type.
    changes: Vec<(Kind, Vec<u8>)>,
}

impl Samples {
    pub(crate) fn read(path: &Path) -> Result<Self, Failure> {
        let (_, movie) = movie(path)?;
        Self::parse(movie).ok_or_else(unexpected_header)
    }

    fn parse(movie: Vec<u8>) -> Option<Self> {
        let table = sample_table(&movie)?;
        let sizes = match *numbers(find(table, b"stsz")?).get(1..)? {
            [0, _, ref sizes @ ..] => sizes.to_vec(),
            [size, count] => vec![size; count as usize],
            _ => return None,
        };
        let start = match find(table, b"stco") {
            Some(offsets) => u32::from_be_bytes(at(offsets, 8)?).into(),
            None => u64::from_be_bytes(at(find(table, b"co64")?, 8)?),
        };
        let key_frames = find(table, b"stss").map(entries);
        Some(Self {
            movie,
            start,
            sizes,
            key_frames,
            changes: Vec::new(),
        })
    }

    pub(crate) fn count(&self) -> usize {
        self.sizes.len()
    }

    /// Displays the frames at these rising times, of which the first is 0. There must be one for each frame.
    pub(crate) fn set_times(&mut self, times: &[i64], time_base: Ratio) -> Result<(), Failure> {
        let boxes = self
            .time_boxes(times, time_base)
            .ok_or_else(unexpected_header)?;
        self.changes.extend(boxes);
        Ok(())
    }

    fn time_boxes(&self, times: &[i64], time_base: Ratio) -> Option<[(Kind, Vec<u8>); 4]> {
        let (tick, timescale) = time_base.parts();
        let times: Vec<i64> = times.iter().map(|time| time * i64::from(tick)).collect();
        let timing = Timing::new(&self.display_positions()?, &times)?;
        let edit_timescale = u64::from(movie_timescale(&self.movie)?);
        let edit = (timing.length * edit_timescale).div_ceil(timescale.into());
        let media_header: [&[u8]; 5] = [
            &VERSION_1,
            // The times of its creation and its last change.
            &[0; 16],
            &timescale.to_be_bytes(),
            &timing.length.to_be_bytes(),
            &NO_LANGUAGE,
        ];
        let edits: [&[u8]; 5] = [
            &VERSION_1,
            &1_u32.to_be_bytes(),
            &edit.to_be_bytes(),
            &timing.delay.to_be_bytes(),
            &NORMAL_SPEED,
        ];
        Some([
            (*b"mdhd", media_header.concat()),
            (*b"elst", edits.concat()),
            (*b"stts", single_runs(&timing.durations)),
            (*b"ctts", single_runs(&timing.offsets)),
        ])
    }

    /// Returns the position of each sample in the order of the display.
    fn display_positions(&self) -> Option<Vec<usize>> {
        let table = sample_table(&self.movie)?;
        let durations = expand_runs(find(table, b"stts")?);
        let offsets = find(table, b"ctts").map(expand_runs).unwrap_or_default();
        let mut decoded_at = 0;
        let mut shown = Vec::new();
        for (sample, duration) in durations.into_iter().enumerate() {
            let offset = offsets.get(sample).copied().unwrap_or(0).cast_signed();
            shown.push((decoded_at + i64::from(offset), sample));
            decoded_at += i64::from(duration);
        }
        shown.sort_unstable();
        let mut positions = vec![0; shown.len()];
        for (position, (_, sample)) in shown.into_iter().enumerate() {
            positions[sample] = position;
        }
        Some(positions)
    }

    /// Copies the file `from`, which these samples were read from, and passes each key frame through `change_key_frame`.
    pub(crate) fn write(
        self,
        from: &Path,
        to: &Path,
        change_key_frame: impl Fn(&mut Vec<u8>),
    ) -> Result<(), Failure> {
        let source = File::open(from).map_err(tool::cannot("read", from))?;
        self.copy(&source, to, change_key_frame)
            .map_err(tool::cannot("write", to))
    }

    fn copy(
        mut self,
        source: &File,
        to: &Path,
        change_key_frame: impl Fn(&mut Vec<u8>),
    ) -> io::Result<()> {
        let file_type = boxed(b"ftyp", &[b"isom", &[0; 4], b"isom"]);
        let data_start = file_type.len() as u64 + DATA_HEADER_BYTES;
        let mut file = BufWriter::new(File::create(to)?);
        file.write_all(&file_type)?;
        file.write_all(&[0; DATA_HEADER_BYTES as usize])?;

        let mut offset = self.start;
        let mut sample = Vec::new();
        for (size, number) in self.sizes.iter_mut().zip(1_u32..) {
            sample.resize(*size as usize, 0);
            source.read_exact_at(&mut sample, offset)?;
            offset += u64::from(*size);
            let is_listed = |numbers: &Vec<u32>| numbers.binary_search(&number).is_ok();
            if self.key_frames.as_ref().is_none_or(is_listed) {
                change_key_frame(&mut sample);
            }
            file.write_all(&sample)?;
            *size = sample.len() as u32;
        }

        // All samples are in one block of the data.
        let count = self.sizes.len() as u32;
        self.changes.extend([
            (*b"stsz", table(&[&[0, count], &self.sizes[..]].concat())),
            (*b"stsc", table(&[1, 1, count, 1])),
            (*b"stco", table(&[1, data_start as u32])),
        ]);
        file.write_all(&boxed(b"moov", &[&replaced(&self.movie, &self.changes)]))?;
        let data_bytes: u64 = self.sizes.iter().copied().map(u64::from).sum();
        let size = (DATA_HEADER_BYTES + data_bytes).to_be_bytes();
        let data_header = [&1_u32.to_be_bytes(), b"mdat", &size[..]].concat();
        let file = file.into_inner()?;
        file.write_all_at(&data_header, file_type.len() as u64)
    }
}

/// The times of the samples, in the form of MP4 and in the ticks of their track.
#[derive(Debug, PartialEq, Eq)]
struct Timing {
    /// The time from the decoding of each sample to that of the next.
    durations: Vec<u32>,
    /// The time from the decoding of each sample to its display.
    offsets: Vec<u32>,
    /// The time by which the decoding starts before the display.
    delay: u64,
    /// The time for which the frames are displayed. The last one gets a tick, because the join sets its duration.
    length: u64,
}

impl Timing {
    /// Gives the sample at each of the `positions` of the display the time at that position. As x264 does, it is decoded at the
    /// time of an earlier frame.
    fn new(positions: &[usize], times: &[i64]) -> Option<Self> {
        let lags = positions.iter().enumerate();
        let lag = lags.map(|(at, shown)| at.saturating_sub(*shown)).max()?;
        let delay = *times.get(lag)?;
        let early = times[..lag].iter().map(|time| time - delay);
        let decoded: Vec<i64> = early.chain(times.iter().copied()).collect();
        let end = times.last()? + 1;
        let mut timing = Self {
            durations: Vec::new(),
            offsets: Vec::new(),
            delay: delay.try_into().ok()?,
            length: end.try_into().ok()?,
        };
        for (at, shown) in positions.iter().enumerate() {
            let next = decoded.get(at + 1).unwrap_or(&end);
            let decoded_at = decoded.get(at)?;
            timing.durations.push((next - decoded_at).try_into().ok()?);
            let offset = times.get(*shown)? - decoded_at;
            timing.offsets.push(offset.try_into().ok()?);
        }
        Some(timing)
    }
}

/// Returns the boxes with the content of `changes` for each type that these have.
fn replaced(boxes: &[u8], changes: &[(Kind, Vec<u8>)]) -> Vec<u8> {
    let mut all = Vec::new();
    for (kind, content) in children(boxes) {
        // The one offset of the copy is small.
        let kind = if &kind == b"co64" { *b"stco" } else { kind };
        all.extend(match changes.iter().find(|(changed, _)| *changed == kind) {
            Some((_, new)) => boxed(&kind, &[new]),
            None if PARENTS.contains(&&kind) => boxed(&kind, &[&replaced(content, changes)]),
            None => boxed(&kind, &[content]),
        });
    }
    all
}

fn numbers(content: &[u8]) -> Vec<u32> {
    let words = content.as_chunks().0.iter();
    words.copied().map(u32::from_be_bytes).collect()
}

/// Returns the numbers of a table after its version and its length.
fn entries(content: &[u8]) -> Vec<u32> {
    numbers(content.get(8..).unwrap_or_default())
}

/// Returns the content of a box of version 0 with these numbers.
fn table(numbers: &[u32]) -> Vec<u8> {
    let all = std::iter::once(&0).chain(numbers);
    all.flat_map(|number| number.to_be_bytes()).collect()
}

/// Returns the value of each sample from a table of counts and values.
fn expand_runs(content: &[u8]) -> Vec<u32> {
    let entries = entries(content);
    let runs = entries.as_chunks().0.iter();
    runs.flat_map(|[count, value]| std::iter::repeat_n(*value, *count as usize))
        .collect()
}

/// Returns such a table with a run for each value.
fn single_runs(values: &[u32]) -> Vec<u8> {
    let mut numbers = vec![values.len() as u32];
    numbers.extend(values.iter().flat_map(|value| [1, *value]));
    table(&numbers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_frame_is_decoded_before_it_is_displayed_at_its_time() {
        let times = [0, 10, 50, 51, 90];
        let in_order = Timing {
            durations: vec![10, 40, 1, 39, 1],
            offsets: vec![0; 5],
            delay: 0,
            length: 91,
        };
        assert_eq!(Timing::new(&[0, 1, 2, 3, 4], &times), Some(in_order));
        // The times of the decoding are -50, -40, 0, 10 and 50.
        let pyramid = Timing {
            durations: vec![10, 40, 10, 40, 1],
            offsets: vec![50, 130, 50, 0, 1],
            delay: 50,
            length: 91,
        };
        assert_eq!(Timing::new(&[0, 4, 2, 1, 3], &times), Some(pyramid));
    }
}
