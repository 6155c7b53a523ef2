//! Reads and changes the boxes (ISO/IEC 14496-12) of MP4 files. Starting ffprobe for each chunk would take longer than
//! encoding a short one, and ffmpeg cannot read or write all tags.

mod aperture;
mod edit;
mod free_form;
mod gallery;
mod metadata;
mod rewrite;
mod samples;

pub(super) use aperture::set_crop;
pub(super) use edit::end_first_track;
pub use free_form::FreeFormTags;
pub(crate) use gallery::GalleryTags;
pub(super) use samples::Samples;

use super::appearance::Crop;
use super::tags::{self, Tags};
use crate::ffmpeg::{Failure, tool};
use metadata::text;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// Maximum size of a box that is read. The tables of a chunk need about 20 bytes for each frame.
const TABLE_BYTES_MAX: u64 = 256 << 20;
/// The bytes of a visual sample entry before its boxes.
const VISUAL_ENTRY_BYTES: usize = 78;
/// The bytes of the configuration of HEVC before its arrays of parameter sets (ISO/IEC 14496-15).
pub(super) const HEVC_FIELDS_BYTES: usize = 23;
/// The type of the box in which MP4 stores XMP.
const XMP_UUID: u128 = 0xbe7a_cfcb_97a9_42e8_9c71_9994_91e3_afac;

type Kind = [u8; 4];

/// The description of a video track.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// The size of the file.
    pub bytes: u64,
    /// The number of frames outside of fragments.
    pub samples: u32,
    /// The type and the content of the box that configures the decoder.
    pub configuration: (Kind, Vec<u8>),
}

/// A fragment, which starts with a key frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fragment {
    /// Its place in the file.
    pub bytes: Range<u64>,
    /// The ticks of its times in one second.
    pub timescale: u32,
    /// The display time of its first frame.
    pub start: u64,
    /// The duration, in units of the timescale.
    pub duration: u64,
}

impl Header {
    /// Reads the header of a file with one track.
    pub fn read(path: &Path) -> Result<Self, Failure> {
        parse(path, |file, bytes| {
            let (_, movie) = top_level(file, bytes).find(|(kind, _)| kind == b"moov")?;
            let movie = content(file, &movie)?;
            let table = sample_table(&movie)?;
            let (_, entry) = children(find(table, b"stsd")?.get(8..)?).next()?;
            let (kind, configuration) = children(entry.get(VISUAL_ENTRY_BYTES..)?)
                .find(|(kind, _)| [b"avcC", b"hvcC", b"av1C", b"vpcC"].contains(&kind))?;
            Some(Self {
                bytes,
                samples: u32::from_be_bytes(at(find(table, b"stsz")?, 8)?),
                configuration: (kind, configuration.to_vec()),
            })
        })
    }

    /// Returns the configuration without the marks that it has all parameter sets of HEVC. Newer versions of ffmpeg set
    /// them when they copy a track for the devices of Apple.
    pub(crate) fn unmarked_configuration(&self) -> Option<Vec<u8>> {
        let (kind, bytes) = &self.configuration;
        let mut bytes = bytes.clone();
        if kind != b"hvcC" {
            return Some(bytes);
        }
        let length =
            |bytes: &[u8], offset| Some(usize::from(u16::from_be_bytes(at(bytes, offset)?)));
        let mut offset = HEVC_FIELDS_BYTES;
        while offset < bytes.len() {
            // An array has the mark and its type, the number of its units, and then each unit after its length.
            bytes[offset] &= 0x7f;
            let units = length(&bytes, offset + 1)?;
            offset += 3;
            for _ in 0..units {
                offset += 2 + length(&bytes, offset)?;
            }
        }
        Some(bytes)
    }

    /// Returns the name by which a player decides whether it supports the track (RFC 6381).
    pub fn codec(&self) -> Option<String> {
        let (kind, bytes) = &self.configuration;
        Some(match kind {
            b"avcC" => {
                let [profile, constraints, level] = at(bytes, 1)?;
                format!("avc1.{profile:02x}{constraints:02x}{level:02x}")
            }
            b"hvcC" => {
                let ([first], [constraints], [level]) =
                    (at(bytes, 1)?, at(bytes, 6)?, at(bytes, 12)?);
                let compatible = u32::from_be_bytes(at(bytes, 2)?).reverse_bits();
                let (profile, tier) = (first & 31, if first & 32 == 0 { 'L' } else { 'H' });
                format!("hvc1.{profile}.{compatible:X}.{tier}{level}.{constraints:X}")
            }
            b"av1C" => {
                let [first, flags] = at(bytes, 1)?;
                let tier = if flags & 128 == 0 { 'M' } else { 'H' };
                let bits = if flags & 64 == 0 { 8 } else { 10 };
                format!("av01.{}.{:02}{tier}.{bits:02}", first >> 5, first & 31)
            }
            _ => {
                let [profile, level, format] = at(bytes, 4)?;
                format!("vp09.{profile:02}.{level:02}.{:02}", format >> 4)
            }
        })
    }
}

/// Returns the fragments of a file in which each one begins with a segment index. There is at least one, and the bytes
/// before it initialize the decoder.
pub fn fragments(path: &Path) -> Result<Vec<Fragment>, Failure> {
    parse(path, |file, bytes| {
        let mut fragments: Vec<Fragment> = Vec::new();
        for (_, place) in top_level(file, bytes).filter(|(kind, _)| kind == b"sidx") {
            // Only version 1 has these offsets.
            let index = content(file, &place).filter(|it| it.first() == Some(&1))?;
            let start = u64::from_be_bytes(at(&index, 12)?);
            if let Some(previous) = fragments.last_mut() {
                previous.bytes.end = place.start;
                previous.duration = start.checked_sub(previous.start)?;
            }
            fragments.push(Fragment {
                bytes: place.start..bytes,
                timescale: u32::from_be_bytes(at(&index, 8)?).max(1),
                start,
                duration: u32::from_be_bytes(at(&index, 36)?).into(),
            });
        }
        Some(fragments).filter(|it| !it.is_empty())
    })
}

/// Whether the first fragment of a file can display a frame before the time of its decoding. ffmpeg 7 writes this instead
/// of an edit, and players that are based on ffmpeg then delay the pictures.
pub fn has_negative_offsets(path: &Path) -> Result<bool, Failure> {
    parse(path, |file, bytes| {
        let (_, place) = top_level(file, bytes).find(|(kind, _)| kind == b"moof")?;
        let fragment = content(file, &place)?;
        Some(find(find(&fragment, b"traf")?, b"trun")?.first() == Some(&1))
    })
}

/// Whether a file consists of fragments and does not state their length, like the recordings of browsers and of OBS.
pub(crate) fn is_open_ended(path: &Path) -> bool {
    let (_, movie) = movie(path).unwrap_or_default();
    let has_no_length = find(&movie, b"mvex").is_some_and(|boxes| find(boxes, b"mehd").is_none());
    let lacks_index =
        |file: &File, bytes| Some(top_level(file, bytes).all(|(kind, _)| &kind != b"sidx"));
    has_no_length && parse(path, lacks_index).unwrap_or(false)
}

/// The properties of a track that ffprobe 5.1 does not report.
#[derive(Debug)]
pub struct Track {
    /// The number that ffprobe shows as `id`.
    pub id: u32,
    /// Its tags, with its name as `title`.
    pub tags: Tags,
    /// The visible part of its pictures.
    pub crop: Option<Crop>,
    /// Whether it is HEVC with a layer for the second eye, which most players ignore.
    pub has_second_view: bool,
    /// The time at which its edit list ends.
    pub end_s: Option<f64>,
}

/// Returns the tags and the tracks of a file from any program. An empty tag replaces one that ffprobe reports by mistake.
pub fn describe(path: &Path) -> (Tags, Vec<Track>) {
    let (_, movie) = movie(path).unwrap_or_default();
    let mut values = metadata::values(&movie);
    let mut xmp = None;
    // A file that ends early has the tags before its end.
    let _complete = parse(path, |file, bytes| {
        let boxes = top_level(file, bytes).filter(|(kind, _)| kind == b"uuid" || kind == b"meta");
        for (kind, place) in boxes {
            let content = content(file, &place)?;
            match content.strip_prefix(&XMP_UUID.to_be_bytes()) {
                Some(packet) => xmp = text(packet),
                None => values.extend(metadata::values(&boxed(&kind, &[&content]))),
            }
        }
        Some(())
    });
    let mut tags = tags::flatten(&values);
    tags.extend(xmp.map(|it| ("xmp".to_owned(), it)));
    let tracks = children(&movie).filter(|(kind, _)| kind == b"trak");
    (
        tags,
        tracks
            .filter_map(|(_, it)| Track::read(it, &movie))
            .collect(),
    )
}

impl Track {
    fn read(track: &[u8], movie: &[u8]) -> Option<Self> {
        let mut tags = tags::flatten(&metadata::values(track));
        let header = find(track, b"tkhd")?;
        // Version 1 has longer times before the ID.
        let id = at(header, if header.first() == Some(&1) { 20 } else { 12 })?;
        let language = find(track, b"mdia").and_then(|it| text(find(it, b"elng")?.get(4..)?));
        // A code without a region or a script says no more than that in the header.
        let language = language.filter(|it| it.contains('-'));
        tags.extend(language.map(|it| (tags::EXACT_LANGUAGE.to_owned(), it)));
        Some(Self {
            id: u32::from_be_bytes(id),
            tags,
            crop: clean_aperture(track),
            end_s: find(track, b"edts").and_then(|_| end_s(header, movie)),
            has_second_view: has_second_view(track).unwrap_or(false),
        })
    }
}

/// Returns the duration in the header of a track. Version 1 of a header has longer times.
fn end_s(header: &[u8], movie: &[u8]) -> Option<f64> {
    let ticks = match header.first()? {
        1 => u64::from_be_bytes(at(header, 28)?),
        _ => u32::from_be_bytes(at(header, 20)?).into(),
    };
    let timescale = movie_timescale(movie)?;
    // All bits are set if the duration is unknown.
    let is_known = ticks != u64::MAX && ticks != u64::from(u32::MAX) && timescale > 0;
    is_known.then(|| ticks as f64 / f64::from(timescale))
}

/// Returns the ticks in a second for the durations of a movie and of its edits. Version 1 of its header has longer times.
fn movie_timescale(movie: &[u8]) -> Option<u32> {
    let header = find(movie, b"mvhd")?;
    let offset = if header.first() == Some(&1) { 20 } else { 12 };
    Some(u32::from_be_bytes(at(header, offset)?))
}

/// Returns the box with the tables of the samples of the first track.
fn sample_table(movie: &[u8]) -> Option<&[u8]> {
    let path = [b"trak", b"mdia", b"minf", b"stbl"];
    path.into_iter().try_fold(movie, find)
}

fn unexpected_header() -> Failure {
    Failure::machine("ffmpeg wrote an unexpected header")
}

/// Returns the box that describes the first samples of a track.
fn sample_entry(track: &[u8]) -> Option<&[u8]> {
    let mut path = [b"mdia", b"minf", b"stbl", b"stsd"].into_iter();
    Some(children(path.try_fold(track, find)?.get(8..)?).next()?.1)
}

fn has_second_view(track: &[u8]) -> Option<bool> {
    let boxes = sample_entry(track)?.get(VISUAL_ENTRY_BYTES..)?;
    Some(find(boxes, b"lhvC").is_some())
}

fn clean_aperture(track: &[u8]) -> Option<Crop> {
    let entry = sample_entry(track)?;
    let aperture = find(entry.get(VISUAL_ENTRY_BYTES..)?, b"clap")?;
    let number = |at_byte| at(aperture, at_byte).map(|it| f64::from(i32::from_be_bytes(it)));
    let fraction = |at| Some(number(at * 8)? / number(at * 8 + 4)?).filter(|it| it.is_finite());
    // The box has the visible width and height, and then the offsets of the center.
    let side = |axis: usize| {
        let stored = u32::from(u16::from_be_bytes(at(entry, 24 + 2 * axis)?));
        let hidden = stored.saturating_sub(fraction(axis)?.round() as u32);
        let before = ((f64::from(hidden) / 2.0 + fraction(axis + 2)?) as u32).min(hidden);
        Some((stored, before, hidden - before))
    };
    let ((width, left, right), (height, top, bottom)) = (side(0)?, side(1)?);
    Crop::new([width, height], [left, top, right, bottom])
}

/// Marks the track at this position as one that players do not select by default. ffmpeg enables the first track of each
/// kind if no other is the default.
pub fn disable_track(path: &Path, position: usize) -> Result<(), Failure> {
    overwrite(path, |movie| {
        let (_, track) = children(movie)
            .filter(|(kind, _)| kind == b"trak")
            .nth(position)?;
        let flags = find(track, b"tkhd")?.get(3..4)?;
        Some((flags, vec![flags[0] & !1]))
    })
}

/// Removes the rotation and mirroring of the first track.
pub fn set_upright(path: &Path) -> Result<(), Failure> {
    const IDENTITY: [u32; 9] = [1 << 16, 0, 0, 0, 1 << 16, 0, 0, 0, 1 << 30];
    overwrite(path, |movie| {
        // Only the width and the height follow the matrix.
        let (header, _) = find(find(movie, b"trak")?, b"tkhd")?.split_last_chunk::<8>()?;
        let matrix = header.last_chunk::<36>()?;
        Some((matrix, IDENTITY.map(u32::to_be_bytes).concat()))
    })
}

/// Changes the movie box of a file. `change` receives its content, and returns a part of it and as many new bytes.
fn overwrite(
    path: &Path,
    change: impl FnOnce(&[u8]) -> Option<(&[u8], Vec<u8>)>,
) -> Result<(), Failure> {
    let (start, movie) = movie(path)?;
    let (old, new) = (change(&movie).filter(|(old, new)| old.len() == new.len()))
        .ok_or_else(unexpected_header)?;
    let offset = start + (old.as_ptr().addr() - movie.as_ptr().addr()) as u64;
    (File::options().write(true).open(path))
        .and_then(|file| file.write_all_at(&new, offset))
        .map_err(tool::cannot("write", path))
}

/// Returns the offset and the content of the movie box of a file.
fn movie(path: &Path) -> Result<(u64, Vec<u8>), Failure> {
    parse(path, |file, bytes| {
        let (_, place) = top_level(file, bytes).find(|(kind, _)| kind == b"moov")?;
        Some((place.start + 8, content(file, &place)?))
    })
}

fn boxed(kind: &Kind, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let size = 8 + content.len() as u32;
    [&size.to_be_bytes(), kind, &content[..]].concat()
}

fn parse<T>(path: &Path, read: impl FnOnce(&File, u64) -> Option<T>) -> Result<T, Failure> {
    let file = File::open(path).map_err(tool::cannot("read", path))?;
    let data = file.metadata().map_err(tool::cannot("read", path))?;
    read(&file, data.len()).ok_or_else(|| {
        let name = path.file_name().unwrap_or_default().display();
        Failure::unreadable(format!("{name} contains no frames: its data is damaged"))
    })
}

/// Returns the type and the place of each box of a file with this length.
fn top_level(file: &File, bytes: u64) -> impl Iterator<Item = (Kind, Range<u64>)> {
    let mut start = 0_u64;
    std::iter::from_fn(move || {
        let mut head = [0; 16];
        file.read_at(&mut head, start).ok()?;
        let size = match u32::from_be_bytes(at(&head, 0)?) {
            1 => u64::from_be_bytes(at(&head, 8)?),
            size => size.into(),
        };
        let end = (start.checked_add(size)).filter(|end| size >= 8 && *end <= bytes)?;
        Some((at(&head, 4)?, std::mem::replace(&mut start, end)..end))
    })
}

fn content(file: &File, place: &Range<u64>) -> Option<Vec<u8>> {
    let size = Some(place.end - place.start - 8).filter(|size| *size <= TABLE_BYTES_MAX)?;
    let mut content = vec![0; size as usize];
    file.read_exact_at(&mut content, place.start + 8).ok()?;
    Some(content)
}

fn children(mut bytes: &[u8]) -> impl Iterator<Item = (Kind, &[u8])> {
    std::iter::from_fn(move || {
        let (child, rest) = bytes.split_at_checked(u32::from_be_bytes(at(bytes, 0)?) as usize)?;
        bytes = rest;
        Some((at(child, 4)?, child.get(8..)?))
    })
}

fn find<'a>(bytes: &'a [u8], kind: &Kind) -> Option<&'a [u8]> {
    children(bytes).find_map(|(found, content)| (found == *kind).then_some(content))
}

fn at<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}
