//! Reads and changes the boxes (ISO/IEC 14496-12) of MP4 files. Starting ffprobe for each chunk would take longer than
//! encoding a short one, and ffmpeg cannot read or write all tags.

use super::appearance::Crop;
use super::tags::{self, Tags, Value};
use crate::ffmpeg::{Failure, tool};
use std::collections::BTreeMap;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// Maximum size of a box that is read. The tables of a chunk need about 20 bytes for each frame.
const TABLE_BYTES_MAX: u64 = 256 << 20;
/// The bytes of a visual sample entry before its boxes.
const VISUAL_ENTRY_BYTES: usize = 78;
/// The bytes of a tag before its text: two headers of boxes, the type of the value, and its locale.
const TAG_HEADER_BYTES: usize = 24;
/// The kinds of tags, each followed by the name that ffprobe or this program gives it. Another tag has its kind as its name.
const TAG_NAMES: &str = "\
    @PRM premiere_version @PRQ quicktime_version XMP_ xmp aART album_artist akID account_type albm album apID account_id \
    auth author catg category cpil compilation cprt copyright desc description dscp comment egid episode_uid hdvd hd_video \
    keyw keywords ldes synopsis pcst podcast perf artist pgap gapless_playback purd purchase_date rtng rating \
    soaa sort_album_artist soal sort_album soar sort_artist soco sort_composer sonm sort_name sosn sort_show stik media_type \
    titl title tven episode_id tves episode_sort tvnn network tvsh show tvsn season_number ©ART artist ©PRD producer \
    ©alb album ©aut artist ©chp chapter ©cmt comment ©com composer ©cpy copyright ©day date ©des comment ©dir director \
    ©dis disclaimer ©ed1 edit_date ©enc encoder ©fmt original_format ©gen genre ©grp grouping ©hst host_computer \
    ©inf comment ©key keywords ©lyr lyrics ©mak make ©mod model ©nam title ©ope original_artist ©prd producer \
    ©prf performers ©req playback_requirements ©src original_source ©st3 subtitle ©swr encoder ©too encoder ©trk track \
    ©url URL ©wrn warning ©wrt composer ©xyz location";
/// The place of the values of free-form tags.
const FREE_FORM: usize = u32::from_be_bytes(*b"----") as usize;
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
            let mut path = [b"trak", b"mdia", b"minf", b"stbl"].into_iter();
            let table = path.try_fold(&movie[..], find)?;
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

/// The properties of a track that ffprobe 5.1 does not report.
#[derive(Debug)]
pub struct Track {
    /// The number that ffprobe shows as `id`.
    pub id: u32,
    /// The name in the menu of a player.
    pub name: Option<String>,
    /// The visible part of its pictures.
    pub crop: Option<Crop>,
}

/// Returns the tags that ffprobe leaves out or of which it reports only one value, and the tracks. The file can be from any
/// program.
pub fn unreported(path: &Path, reported: &Tags) -> (Tags, Vec<Track>) {
    let track = |(_, track): (Kind, &[u8])| {
        let header = find(track, b"tkhd")?;
        // Version 1 has longer times before the ID.
        let id = at(header, if header.first() == Some(&1) { 20 } else { 12 })?;
        let name = find(track, b"udta").and_then(|it| find(it, b"name"));
        Some(Track {
            id: u32::from_be_bytes(id),
            name: name.and_then(text),
            crop: clean_aperture(track),
        })
    };
    let (_, movie) = movie(path).unwrap_or_default();
    let mut tags = unreported_tags(find(&movie, b"udta").unwrap_or_default(), reported);
    let xmp = parse(path, |file, bytes| {
        let boxes = top_level(file, bytes).filter(|(kind, _)| kind == b"uuid");
        (boxes.filter_map(|(_, place)| content(file, &place)))
            .find_map(|it| text(it.strip_prefix(&XMP_UUID.to_be_bytes())?))
    });
    tags.extend(xmp.ok().map(|it| ("xmp".to_owned(), it)));
    let tracks = children(&movie).filter(|(kind, _)| kind == b"trak");
    (tags, tracks.filter_map(track).collect())
}

fn clean_aperture(track: &[u8]) -> Option<Crop> {
    let mut path = [b"mdia", b"minf", b"stbl", b"stsd"].into_iter();
    let (_, entry) = children(path.try_fold(track, find)?.get(8..)?).next()?;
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

/// Returns the tags in a box of user data that are not among the `reported` ones, or that have several values.
fn unreported_tags(data: &[u8], reported: &Tags) -> Tags {
    let mut by_name: BTreeMap<String, Vec<Value>> = BTreeMap::new();
    for value in user_data(data)
        .into_iter()
        .filter(|it| it.name != "encoder")
    {
        let list = by_name.entry(value.name.to_lowercase()).or_default();
        list.push(value);
    }
    let mut unreported = Tags::new();
    for (name, mut list) in by_name {
        // A result has the exact text in a free-form tag, and ffmpeg's conversion of it in another.
        if list.iter().any(|it| it.place == FREE_FORM) {
            list.retain(|it| it.place == FREE_FORM);
        }
        let is_reported = reported.keys().any(|it| it.eq_ignore_ascii_case(&name));
        if !is_reported || list.iter().any(|it| it.text != list[0].text) {
            unreported.append(&mut tags::flatten(&list));
        }
    }
    unreported
}

/// Returns the values of the tags of iTunes, and then those of QuickTime and 3GPP.
fn user_data(data: &[u8]) -> Vec<Value> {
    let mut values = Vec::new();
    let mut add = |place, name: String, language: Option<[u8; 2]>, text: Option<String>| {
        // Each letter has five bits. Lower numbers are the languages of old Macs.
        let code = language.map(u16::from_be_bytes).filter(|it| *it >= 0x400);
        let letters = |code: u16| [10, 5, 0].map(|at| char::from(0x60 | (code >> at & 31) as u8));
        let language = code.map(|it| String::from_iter(letters(it)));
        values.extend(text.map(|text| Value {
            name,
            language: language.filter(|it| it != "und"),
            place,
            text,
        }));
    };
    let place = |kind: Kind| u32::from_be_bytes(kind) as usize;
    let list = find(data, b"meta").and_then(|it| find(it.get(4..)?, b"ilst"));
    // A kind that starts with 0 is a number in a list of names, which ffprobe reads.
    for (kind, item) in children(list.unwrap_or_default()).filter(|(kind, _)| kind[0] != 0) {
        let name = find(item, b"name").and_then(|it| text(it.get(4..)?));
        let name = name.unwrap_or_else(|| tag_name(kind));
        for (_, data) in children(item).filter(|(kind, _)| kind == b"data") {
            let value = data.split_at_checked(8).and_then(|(head, value)| {
                let number = (value.iter()).fold(0, |sum, it| sum << 8 | u64::from(*it));
                match head[3] {
                    1 => text(value),
                    21 | 22 => Some(number.to_string()),
                    _ => None,
                }
            });
            add(place(kind), name.clone(), at(data, 6), value);
        }
    }
    for (kind, content) in children(data) {
        let length = at(content, 0).map_or(0, u16::from_be_bytes);
        let (language, value) = match &kind {
            b"XMP_" => (None, Some(content)),
            // QuickTime has a length and a language before the text, and 3GPP a version and a language.
            [0xa9, ..] => (at(content, 2), content.get(4..4 + usize::from(length))),
            b"titl" | b"auth" | b"perf" | b"dscp" | b"albm" => (None, content.get(6..)),
            _ => continue,
        };
        add(!place(kind), tag_name(kind), language, value.and_then(text));
    }
    values
}

fn tag_name(kind: Kind) -> String {
    let code = tool::text(&kind);
    let mut words = TAG_NAMES.split(' ');
    let mut pairs = std::iter::from_fn(|| words.next().zip(words.next()));
    let known = pairs.find(|(it, _)| *it == code);
    known.map_or(&*code, |(_, name)| name).to_owned()
}

/// Returns the text before the first zero, unless it is empty or binary data.
fn text(bytes: &[u8]) -> Option<String> {
    let text = tool::text(bytes.split(|it| *it == 0).next()?);
    let is_binary = text.contains(|it: char| it.is_ascii_control() && !it.is_whitespace());
    (!text.is_empty() && !is_binary).then(|| text.into_owned())
}

/// Tags with any name, in the form that iTunes introduced and that ffprobe and most tag editors read.
///
/// ffmpeg cannot write them. Its own form for other names replaces the usual tags and the cover pictures. It therefore
/// writes a placeholder of the same size, which is then overwritten, so that no offset in the file changes.
#[derive(Debug)]
pub struct FreeFormTags(Vec<u8>);

impl FreeFormTags {
    /// Encodes the tags.
    pub fn new(tags: &Tags) -> Self {
        let encode = |(name, value): (&String, &String)| {
            let namespace = boxed(b"mean", &[&[0; 4], b"com.apple.iTunes"]);
            let name = boxed(b"name", &[&[0; 4], name.as_bytes()]);
            // Type 1 is UTF-8.
            let value = boxed(b"data", &[&[0, 0, 0, 1], &[0; 4], value.as_bytes()]);
            boxed(b"----", &[&namespace, &name, &value])
        };
        Self(tags.iter().flat_map(encode).collect())
    }

    /// Returns the name and the value of the tag that ffmpeg must write, unless there are no tags.
    pub fn placeholder(&self) -> Option<(String, String)> {
        let length = self.0.len().checked_sub(TAG_HEADER_BYTES)?;
        Some(("encoding_tool".to_owned(), "-".repeat(length)))
    }

    /// Replaces the placeholder in a file with the tags.
    pub fn write(&self, path: &Path) -> Result<(), Failure> {
        if self.0.is_empty() {
            return Ok(());
        }
        overwrite(path, |movie| {
            let old = find(find(find(movie, b"udta")?, b"meta")?.get(4..)?, b"ilst")?;
            // Of two tags with the same name, readers take the last, which is then not the converted one.
            let kept = children(old).filter(|(kind, _)| kind != b"\xa9too");
            let kept = kept.flat_map(|(kind, content)| boxed(&kind, &[content]));
            Some((old, kept.chain(self.0.iter().copied()).collect()))
        })
    }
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
        .ok_or_else(|| Failure::machine("ffmpeg wrote an unexpected header"))?;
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
