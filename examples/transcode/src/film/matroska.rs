//! Reads the parts of a Matroska file (RFC 9559) that ffprobe does not report, or reports only in newer versions.
//!
//! ffprobe has already accepted the file, so a part that cannot be read counts as absent.

use super::appearance::{Crop, Orientation};
use super::ratio::Ratio;
use super::tags::{self, Tags, Value};
use crate::ffmpeg::tool;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::rc::Rc;

/// Maximum size of all elements that are read.
const BYTES_MAX: u64 = 64 << 20;
/// Maximum number of elements that are visited in the search for them.
const ELEMENTS_MAX: usize = 1024;
/// Maximum length of the name of a tag with those of its parents, as in ffmpeg.
const NAME_BYTES_MAX: usize = 1024;
/// The names of the levels to which a tag of the file can apply. A tag of the film itself has the level 50.
const LEVELS: [(u64, &str); 6] = [
    (70, "COLLECTION"),
    (60, "SEASON"),
    (40, "PART"),
    (30, "CHAPTER"),
    (20, "SCENE"),
    (10, "SHOT"),
];

/// The IDs of elements, with their names in the standard.
mod id {
    pub(super) const SEGMENT: u64 = 0x1853_8067;
    pub(super) const CLUSTER: u64 = 0x1f43_b675;
    pub(super) const SEEK_HEAD: u64 = 0x114d_9b74;
    pub(super) const SEEK_ID: u64 = 0x53ab;
    pub(super) const SEEK_POSITION: u64 = 0x53ac;
    pub(super) const INFO: u64 = 0x1549_a966;
    pub(super) const TITLE: u64 = 0x7ba9;
    pub(super) const DATE_UTC: u64 = 0x4461;

    pub(super) const TRACKS: u64 = 0x1654_ae6b;
    pub(super) const TRACK_UID: u64 = 0x73c5;
    pub(super) const TRACK_TYPE: u64 = 0x83;
    pub(super) const NAME: u64 = 0x536e;
    pub(super) const LANGUAGE: u64 = 0x22_b59c;
    pub(super) const LANGUAGE_BCP47: u64 = 0x22_b59d;
    pub(super) const VIDEO: u64 = 0xe0;
    /// Width and height.
    pub(super) const PIXEL_SIZE: [u64; 2] = [0xb0, 0xba];
    pub(super) const DISPLAY_SIZE: [u64; 2] = [0x54b0, 0x54ba];
    /// Left, top, right and bottom.
    pub(super) const PIXEL_CROP: [u64; 4] = [0x54cc, 0x54bb, 0x54dd, 0x54aa];
    pub(super) const PROJECTION: u64 = 0x7670;
    /// Yaw, pitch and roll.
    pub(super) const PROJECTION_POSE: [u64; 3] = [0x7673, 0x7674, 0x7675];

    pub(super) const CHAPTERS: u64 = 0x1043_a770;
    pub(super) const EDITION_ENTRY: u64 = 0x45b9;
    pub(super) const EDITION_FLAG_ORDERED: u64 = 0x45dd;
    pub(super) const EDITION_FLAG_DEFAULT: u64 = 0x45db;
    pub(super) const CHAPTER_ATOM: u64 = 0xb6;
    pub(super) const CHAPTER_UID: u64 = 0x73c4;
    /// Start and end.
    pub(super) const CHAPTER_TIMES: [u64; 2] = [0x91, 0x92];
    pub(super) const CHAPTER_FLAG_HIDDEN: u64 = 0x98;
    pub(super) const CHAPTER_FLAG_ENABLED: u64 = 0x4598;
    pub(super) const CHAPTER_DISPLAY: u64 = 0x80;
    pub(super) const CHAP_STRING: u64 = 0x85;
    pub(super) const CHAP_LANGUAGE_BCP47: u64 = 0x437d;
    pub(super) const CHAP_LANGUAGE: u64 = 0x437c;

    pub(super) const ATTACHMENTS: u64 = 0x1941_a469;
    pub(super) const FILE_DESCRIPTION: u64 = 0x467e;
    pub(super) const FILE_UID: u64 = 0x46ae;
    pub(super) const FILE_DATA: u64 = 0x465c;
    /// The name, the media type and the data, without which ffprobe skips a file.
    pub(super) const FILE_PARTS: [u64; 3] = [0x466e, 0x4660, FILE_DATA];

    pub(super) const TAGS: u64 = 0x1254_c367;
    pub(super) const TARGETS: u64 = 0x63c0;
    pub(super) const TARGET_TYPE_VALUE: u64 = 0x68ca;
    pub(super) const TARGET_TYPE: u64 = 0x63ca;
    pub(super) const TAG_TRACK_UID: u64 = 0x63c5;
    pub(super) const TAG_CHAPTER_UID: u64 = 0x63c4;
    pub(super) const TAG_ATTACHMENT_UID: u64 = 0x63c6;
    pub(super) const SIMPLE_TAG: u64 = 0x67c8;
    pub(super) const TAG_NAME: u64 = 0x45a3;
    pub(super) const TAG_LANGUAGE: u64 = 0x447a;
    pub(super) const TAG_LANGUAGE_BCP47: u64 = 0x447b;
    pub(super) const TAG_STRING: u64 = 0x4487;
    pub(super) const TAG_BINARY: u64 = 0x4485;
}

/// The description of a file. An empty tag replaces one that ffprobe reports under a wrong name.
#[derive(Debug)]
pub struct Header {
    /// The tags of the file.
    pub tags: Tags,
    /// The tracks, in the order of ffprobe's streams.
    pub tracks: Vec<Track>,
    /// The tags of each attached file, with its description as `title`.
    pub attachments: Vec<Tags>,
    /// The visible chapters of the default edition that are not within another, in the order of their starts.
    pub chapters: Vec<Chapter>,
    /// Whether there are other chapters, or whether they determine the order of playback.
    pub has_chapter_structure: bool,
    /// When the file was created, in nanoseconds since 2001.
    pub created_ns: Option<u64>,
}

/// The description of a chapter.
#[derive(Debug)]
pub struct Chapter {
    /// Its start, and its end or 0.
    pub times_s: [f64; 2],
    /// Its tags, with its title.
    pub tags: Tags,
}

/// The description of a track.
#[derive(Debug)]
pub struct Track {
    /// Its tags, with its name as `title`.
    pub tags: Tags,
    /// The visible part of its pictures, and the aspect ratio of the display if the file states it.
    pub crop: Option<(Crop, Option<Ratio>)>,
    /// The rotation and mirroring of its pictures.
    pub orientation: Option<Orientation>,
}

impl Header {
    /// Reads the header of a file from any program.
    pub fn read(path: &Path) -> Option<Self> {
        let parts = top_level(&File::open(path).ok()?)?;
        let part = |id| Element(parts.get(&id).map_or(&[], Vec::as_slice));
        let mut owners = Owners::read(part(id::TAGS));
        // ffprobe has a stream for each track with pictures, sound, subtitles or metadata.
        let has_stream =
            |it: &Element<'_>| matches!(it.number(id::TRACK_TYPE), Some(1 | 2 | 17 | 33));
        let tracks = part(id::TRACKS).children().map(|(_, it)| it);
        let tracks = tracks.filter(has_stream).map(|it| track(it, &mut owners));
        let tracks = tracks.collect();
        let files = part(id::ATTACHMENTS).children().map(|(_, it)| it);
        let files = files.filter(|it| id::FILE_PARTS.iter().all(|id| it.first(*id).is_some()));
        let attachments = Vec::from_iter(files.map(|it| {
            let uid = it.number(id::FILE_UID).unwrap_or(0);
            owners.take((id::TAG_ATTACHMENT_UID, uid), it.text(id::FILE_DESCRIPTION))
        }));
        let editions = Vec::from_iter(part(id::CHAPTERS).all(id::EDITION_ENTRY));
        let default = (editions.iter()).find(|it| it.number(id::EDITION_FLAG_DEFAULT) == Some(1));
        let edition = default.or(editions.first()).copied().unwrap_or_default();
        let is_visible = |atom: &Element<'_>| {
            atom.number(id::CHAPTER_FLAG_HIDDEN) != Some(1)
                && atom.number(id::CHAPTER_FLAG_ENABLED) != Some(0)
        };
        let is_plain = |it: Element<'_>| is_visible(&it) && it.first(id::CHAPTER_ATOM).is_none();
        let atoms = edition.all(id::CHAPTER_ATOM).filter(is_visible);
        let mut chapters = Vec::from_iter(atoms.map(|it| chapter(it, &mut owners)));
        chapters.sort_by(|a, b| a.times_s[0].total_cmp(&b.times_s[0]));
        Some(Self {
            tags: owners.take((id::SEGMENT, 0), part(id::INFO).text(id::TITLE)),
            created_ns: part(id::INFO).number(id::DATE_UTC),
            tracks,
            attachments,
            has_chapter_structure: editions.len() > 1
                || edition.number(id::EDITION_FLAG_ORDERED) == Some(1)
                || !edition.all(id::CHAPTER_ATOM).all(is_plain)
                || (chapters.windows(2)).any(|it| it[0].times_s[0] >= it[1].times_s[0]),
            chapters,
        })
    }
}

fn track(entry: Element<'_>, owners: &mut Owners) -> Track {
    let uid = entry.number(id::TRACK_UID).unwrap_or(0);
    let mut tags = owners.take((id::TAG_TRACK_UID, uid), entry.text(id::NAME));
    if let Some(exact) = entry.text(id::LANGUAGE_BCP47) {
        let language = (entry.text(id::LANGUAGE)).unwrap_or_else(|| tags::mp4_language(&exact));
        // A code with two letters says no more than that with three.
        if exact.len() > 2 && exact != language {
            tags.insert(tags::EXACT_LANGUAGE.to_owned(), exact);
        }
        tags.insert("language".to_owned(), language);
    }
    let video = entry.first(id::VIDEO).unwrap_or_default();
    let orientation = video.first(id::PROJECTION).map(|projection| {
        let degrees = |id| projection.float(id).unwrap_or(0.0);
        let [yaw, pitch, roll] = id::PROJECTION_POSE.map(degrees);
        Orientation::from_pose(yaw, pitch, roll)
    });
    Track {
        tags,
        crop: crop(video),
        orientation,
    }
}

fn crop(video: Element<'_>) -> Option<(Crop, Option<Ratio>)> {
    let pixels = |id| u32::try_from(video.number(id).unwrap_or(0)).unwrap_or(u32::MAX);
    let crop = Crop::new(id::PIXEL_SIZE.map(pixels), id::PIXEL_CROP.map(pixels))?;
    let [width, height] = id::DISPLAY_SIZE.map(pixels);
    Some((crop, Ratio::new(width, height)))
}

/// Reads a chapter. Its further titles have names such as `title_ger`, because ffmpeg would take `title-ger` for its title.
fn chapter(atom: Element<'_>, owners: &mut Owners) -> Chapter {
    let uid = atom.number(id::CHAPTER_UID).unwrap_or(0);
    let mut titles = atom.all(id::CHAPTER_DISPLAY).filter_map(|display| {
        let language = display.language(id::CHAP_LANGUAGE, id::CHAP_LANGUAGE_BCP47);
        Some(Value {
            name: format!("title_{}", language.as_deref().unwrap_or("eng")),
            language: None,
            place: 0,
            text: display.text(id::CHAP_STRING)?,
        })
    });
    let first = titles.next().map(|it| it.text);
    let mut tags = owners.take((id::TAG_CHAPTER_UID, uid), first);
    tags.append(&mut tags::flatten(&Vec::from_iter(titles)));
    let language = atom
        .first(id::CHAPTER_DISPLAY)
        .and_then(|it| it.language(id::CHAP_LANGUAGE, id::CHAP_LANGUAGE_BCP47));
    // English is the default, which most files state without meaning it.
    let language = language.filter(|it| it != "eng" && it != "und");
    tags.extend(language.map(|it| ("title_language".to_owned(), it)));
    let seconds = |id| atom.number(id).unwrap_or(0) as f64 / 1e9;
    Chapter {
        times_s: id::CHAPTER_TIMES.map(seconds),
        tags,
    }
}

/// The tags of each owner, which is the ID of its kind and its own ID. A group of tags can name many owners, which share it.
struct Owners(BTreeMap<(u64, u64), Vec<Rc<[Value]>>>);

impl Owners {
    fn read(all: Element<'_>) -> Self {
        let mut found: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (_, group) in all.children() {
            let targets = group.first(id::TARGETS).unwrap_or_default();
            let kinds = [
                id::TAG_ATTACHMENT_UID,
                id::TAG_CHAPTER_UID,
                id::TAG_TRACK_UID,
            ];
            let owners = kinds.into_iter().find_map(|kind| {
                let uids = targets.all(kind).map(Element::value).filter(|it| *it != 0);
                Some(BTreeSet::from_iter(uids.map(|uid| (kind, uid)))).filter(|it| !it.is_empty())
            });
            let mut list = Vec::new();
            simple_tags(group, [""; 2], &mut list);
            if owners.is_none() {
                list = at_level(targets, list);
            }
            let list: Rc<[Value]> = list.into();
            for owner in owners.unwrap_or_else(|| [(id::SEGMENT, 0)].into()) {
                found.entry(owner).or_default().push(Rc::clone(&list));
            }
        }
        Self(found)
    }

    /// Returns the tags of an owner that has this title outside of them.
    fn take(&mut self, owner: (u64, u64), title: Option<String>) -> Tags {
        let title = title.map(|text| Value {
            name: "title".to_owned(),
            language: None,
            place: 1,
            text,
        });
        let mut list = Vec::from_iter(title);
        for group in self.0.remove(&owner).unwrap_or_default() {
            list.extend_from_slice(&group);
        }
        for value in &mut list {
            match &*value.name {
                "PART_NUMBER" => "track".clone_into(&mut value.name),
                "LEAD_PERFORMER" => "performer".clone_into(&mut value.name),
                _ => {}
            }
        }
        tags::flatten(&list)
    }
}

/// Adds the tags within `parent` to `list`. A nested one has a name such as `ACTOR/CHARACTER`. If several tags have the name
/// of its parent, its text begins with that of the parent.
fn simple_tags(parent: Element<'_>, [prefix, label]: [&str; 2], list: &mut Vec<Value>) {
    let mut counts: BTreeMap<Option<String>, usize> = BTreeMap::new();
    for tag in parent.all(id::SIMPLE_TAG) {
        *counts.entry(tag.text(id::TAG_NAME)).or_default() += 1;
    }
    for tag in parent.all(id::SIMPLE_TAG) {
        let own = tag.text(id::TAG_NAME);
        let name = own.as_ref().map(|it| format!("{prefix}{it}"));
        let Some(name) = name.filter(|it| it.len() < NAME_BYTES_MAX) else {
            continue;
        };
        let binary = || Some(BASE64_STANDARD.encode(tag.first(id::TAG_BINARY)?.0));
        let text = tag.text(id::TAG_STRING).or_else(binary);
        let text = text.map_or_else(String::new, |it| format!("{label}{it}"));
        let inner = match counts[&own] > 1 && (1..NAME_BYTES_MAX).contains(&text.len()) {
            true => &format!("{text}: "),
            false => label,
        };
        let language = tag.language(id::TAG_LANGUAGE, id::TAG_LANGUAGE_BCP47);
        list.push(Value {
            name: name.clone(),
            language: language.filter(|it| it != "und"),
            place: 0,
            text,
        });
        simple_tags(tag, [&format!("{name}/"), inner], list);
    }
}

/// Gives tags of the file names such as `SEASON/TITLE`. ffprobe does so only if the file names the level.
fn at_level(targets: Element<'_>, mut list: Vec<Value>) -> Vec<Value> {
    let number = targets.number(id::TARGET_TYPE_VALUE);
    let level = LEVELS.iter().find(|(it, _)| Some(*it) == number);
    let level = (targets.text(id::TARGET_TYPE)).or(level.map(|(_, name)| (*name).to_owned()));
    let Some(level) = level else { return list };
    let moved = Vec::from_iter(list.iter_mut().map(|value| Value {
        name: format!("{level}/{}", value.name),
        text: std::mem::take(&mut value.text),
        ..value.clone()
    }));
    [list, moved].concat()
}

/// Returns the content of the elements that describe the film. They are before its frames, or in the index of the file.
fn top_level(file: &File) -> Option<BTreeMap<u64, Vec<u8>>> {
    const WANTED: [u64; 6] = [
        id::SEEK_HEAD,
        id::INFO,
        id::TRACKS,
        id::ATTACHMENTS,
        id::CHAPTERS,
        id::TAGS,
    ];
    let (mut pending, mut visited) = (BTreeSet::from([0]), BTreeSet::new());
    let (mut parts, mut segment, mut budget) = (BTreeMap::<_, Vec<_>>::new(), None, BYTES_MAX);
    while let Some(position) = pending.pop_first() {
        let is_new = visited.len() < ELEMENTS_MAX && visited.insert(position);
        let Some((id, place)) = place_at(file, position).filter(|_| is_new) else {
            continue;
        };
        match id {
            id::CLUSTER => continue,
            id::SEGMENT => pending.insert(*segment.get_or_insert(place.start)),
            _ => pending.insert(place.end),
        };
        let content = match id {
            id::ATTACHMENTS => without_data(file, place, &mut budget),
            _ if WANTED.contains(&id) => read(file, place, &mut budget),
            _ => None,
        };
        let Some(mut content) = content else { continue };
        for (_, seek) in Element(&content).children().filter(|_| id == id::SEEK_HEAD) {
            if (seek.number(id::SEEK_ID)).is_some_and(|it| WANTED.contains(&it)) {
                let offset = seek.number(id::SEEK_POSITION).unwrap_or(0);
                pending.insert(segment?.saturating_add(offset));
            }
        }
        parts.entry(id).or_default().append(&mut content);
    }
    Some(parts)
}

/// Returns the content of the element with the attached files, but with empty data, because fonts can be large.
fn without_data(file: &File, all: Range<u64>, budget: &mut u64) -> Option<Vec<u8>> {
    let mut files = Vec::new();
    for (id, attached) in places(file, all) {
        let mut content = Vec::new();
        for (id, place) in places(file, attached) {
            match id {
                id::FILE_DATA if place.is_empty() => {}
                id::FILE_DATA => content.extend(encode(id, &[])),
                _ => content.extend(encode(id, &read(file, place, budget)?)),
            }
        }
        files.extend(encode(id, &content));
    }
    Some(files)
}

fn encode(id: u64, content: &[u8]) -> Vec<u8> {
    let size = (1 << 56 | content.len() as u64).to_be_bytes();
    [
        &id.to_be_bytes()[id.leading_zeros() as usize / 8..],
        &size,
        content,
    ]
    .concat()
}

/// Returns the ID and the place of the content of each element within `parent`.
fn places(file: &File, parent: Range<u64>) -> impl Iterator<Item = (u64, Range<u64>)> {
    let next = |(_, place): &(u64, Range<u64>)| place_at(file, place.end);
    let all = std::iter::successors(place_at(file, parent.start), next);
    all.take(ELEMENTS_MAX)
        .take_while(move |(_, it)| it.end <= parent.end)
}

fn place_at(file: &File, position: u64) -> Option<(u64, Range<u64>)> {
    let mut bytes = [0; 12];
    file.read_at(&mut bytes, position).ok()?;
    let (id, size, head_bytes) = head(&bytes)?;
    let start = position + head_bytes as u64;
    Some((id, start..start.saturating_add(size)))
}

fn read(file: &File, place: Range<u64>, budget: &mut u64) -> Option<Vec<u8>> {
    *budget = budget.checked_sub(place.end - place.start)?;
    let mut content = vec![0; (place.end - place.start) as usize];
    file.read_exact_at(&mut content, place.start).ok()?;
    Some(content)
}

/// Returns the ID of the element at the start of `bytes`, the size of its content, and the bytes that both take.
fn head(bytes: &[u8]) -> Option<(u64, u64, usize)> {
    // The leading zeros of a number are the count of its further bytes.
    let number = |at: usize| {
        let length = 1 + bytes.get(at).filter(|it| **it != 0)?.leading_zeros() as usize;
        Some((Element(bytes.get(at..at + length)?).value(), length))
    };
    let (id, id_bytes) = number(0)?;
    let (size, size_bytes) = number(id_bytes)?;
    Some((id, size ^ (1 << (7 * size_bytes)), id_bytes + size_bytes))
}

/// The content of an element.
#[derive(Clone, Copy, Default)]
struct Element<'a>(&'a [u8]);

impl Element<'_> {
    fn children(mut self) -> impl Iterator<Item = (u64, Self)> {
        std::iter::from_fn(move || {
            let (id, size, start) = head(self.0)?;
            let (content, rest) = self.0[start..].split_at_checked(size.try_into().ok()?)?;
            self.0 = rest;
            Some((id, Self(content)))
        })
    }

    fn all(self, id: u64) -> impl Iterator<Item = Self> {
        (self.children()).filter_map(move |(found, it)| (found == id).then_some(it))
    }

    fn first(self, id: u64) -> Option<Self> {
        self.all(id).next()
    }

    fn value(self) -> u64 {
        (self.0.iter()).fold(0, |sum, byte| sum << 8 | u64::from(*byte))
    }

    fn number(self, id: u64) -> Option<u64> {
        self.first(id).map(Self::value)
    }

    fn float(self, id: u64) -> Option<f64> {
        let bytes = self.first(id)?.0;
        let short = bytes.try_into().map(|it| f32::from_be_bytes(it).into());
        short.or(bytes.try_into().map(f64::from_be_bytes)).ok()
    }

    /// Returns a language in its `exact` form if this has a region or a script.
    fn language(self, plain: u64, exact: u64) -> Option<String> {
        (self.text(exact).filter(|it| it.contains('-'))).or_else(|| self.text(plain))
    }

    fn text(self, id: u64) -> Option<String> {
        let bytes = self.first(id)?.0.split(|it| *it == 0).next()?;
        (!bytes.is_empty()).then(|| tool::text(bytes).into_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Returns elements that are nested to any depth, and whose IDs and values are often those that the reader uses.
    fn elements() -> impl Strategy<Value = Vec<u8>> {
        let ids = [
            &[
                id::SEEK_HEAD,
                id::SEEK_ID,
                id::SEEK_POSITION,
                id::SEGMENT,
                id::TRACKS,
                id::TRACK_TYPE,
                id::VIDEO,
            ][..],
            &[
                id::CHAPTERS,
                id::EDITION_ENTRY,
                id::CHAPTER_ATOM,
                id::CHAPTER_DISPLAY,
                id::ATTACHMENTS,
            ],
            &[
                id::TAGS,
                id::TARGETS,
                id::SIMPLE_TAG,
                id::TAG_NAME,
                id::TAG_BINARY,
            ],
            &id::PIXEL_SIZE,
            &id::PIXEL_CROP,
            &id::FILE_PARTS,
        ];
        let value = prop_oneof![Just(vec![1]), Just(vec![0xff; 8]), any::<Vec<u8>>()];
        value.prop_recursive(6, 256, 8, move |content| {
            let child =
                (prop::sample::select(ids.concat()), content).prop_map(|(id, it)| encode(id, &it));
            prop::collection::vec(child, 1..8).prop_map(|it| it.concat())
        })
    }

    proptest! {
        #[test]
        fn a_damaged_header_causes_no_panic(content in elements(), at: prop::sample::Index, byte: u8) {
            let mut bytes = encode(id::SEGMENT, &content);
            *at.get_mut(&mut bytes) = byte;
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, bytes).unwrap();
            Header::read(file.path());
        }
    }
}
