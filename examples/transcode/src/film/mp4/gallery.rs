//! The tags in which galleries find the place, the time and the camera of a clip.
//!
//! Immich, PhotoPrism and others read them with exiftool, which looks only where cameras put them: in the keys of QuickTime, in
//! the user data, and in the boxes of the makers. ffmpeg writes almost none of these, so they are copied from the source.

use super::metadata::{self, ARTWORK, tag_name, text};
use super::{Kind, XMP_UUID, at, boxed, children, content, find, movie, parse, rewrite, top_level};
use crate::ffmpeg::Failure;
use crate::ffmpeg::streams::Streams;
use crate::film::tags::{self, Tags};
use serde::{Deserialize, Serialize};
use std::path::Path;

/// The kinds of user data with a place, a time or a camera. Those from `CNTH` on belong to Canon, Nikon, Panasonic, Leica,
/// Olympus, Pentax, Fujifilm, Casio, Kodak, Ricoh, Samsung, GoPro and dashcams.
const USER_DATA: &str = "©xyz loci ©day date ©mak ©mod ©mdl ©csn manu modl auth XMP_ CNTH CNMN CNCV CNFV NCDT PANA LEIC OLYM \
                         TAGS MVTG FFMV QVMI DcMD RMKN INFO smta @sec @day @mak @mod @xyz GPMF FIRM LENS CAME PENT PXMN cmnm slno SNum";
/// The types of the boxes in which the MP4 files of Canon and of Sony describe the camera.
const MAKER_UUIDS: [u128; 2] = [
    0x85c0_b687_820f_11e0_8111_f4ce_462b_6a48,
    0x5553_4d54_21d2_4fce_bb88_695c_fac9_c740,
];
/// Parts of the names of those keys of a track that describe the recording, and not its encoding.
const TRACK_KEYS: [&str; 6] = [
    ".camera.",
    ".location.",
    ".make",
    ".model",
    ".creationdate",
    ".content.identifier",
];
/// The starts of the keys that describe the old encoding or a second view.
const REPLACED_KEYS: [&str; 3] = [
    ARTWORK,
    "com.android.video.temporal_layers_count",
    "com.apple.quicktime.spatial.",
];
const APPLE: &str = "com.apple.quicktime.";
/// The largest box that is copied. Those of the makers can contain a preview.
const BOX_BYTES_MAX: usize = 8 << 20;
/// The seconds from 1904, when the times of MP4 start, to 1970.
const EPOCH_S: i64 = 2_082_844_800;
/// The code of an undetermined language.
const NO_LANGUAGE: [u8; 2] = [0x55, 0xc4];

/// The box that contains a tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Parent {
    File,
    Movie,
    UserData,
    /// The track of the picture.
    Picture,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Tag {
    parent: Parent,
    kind: Kind,
    content: Vec<u8>,
}

/// The tags of one film.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GalleryTags {
    tags: Vec<Tag>,
    /// When the movie was created and modified, in seconds since 1904.
    times: Option<[u32; 2]>,
}

impl GalleryTags {
    /// Returns the tags that the result of a source needs. The source can have any container.
    pub(crate) fn of_source(source: &Path, streams: &Streams) -> Self {
        let mut this = Self::read(source);
        this.add_stated_elsewhere(streams);
        this
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether an MP4 file has all these tags. A converter may have changed its times.
    pub(crate) fn are_in(&self, result: &Path) -> bool {
        let found = Self::read(result);
        let has_times = self.times.is_none() || found.times.is_some();
        has_times && self.tags.iter().all(|tag| found.tags.contains(tag))
    }

    /// Removes from the `tags` of a result the places that these state too. A user who removes the place with an editor would
    /// otherwise leave a copy.
    pub(crate) fn remove_places_from(&self, tags: &mut Tags) {
        let is_place = |name: &str| tags::is_named(name, "location") || name.contains(".location.");
        let movie = self.added_to(&[]).unwrap_or_default();
        let stated = tags::flatten(&metadata::values(&movie));
        tags.retain(|name, text| !is_place(name) || stated.get(name) != Some(text));
    }

    /// Adds the tags to the draft of a result, unless it has them.
    pub(crate) fn write(&self, result: &Path) -> Result<(), Failure> {
        let found = Self::read(result);
        if self.are_in(result) && (self.times.is_none() || self.times == found.times) {
            return Ok(());
        }
        let missing = self
            .below(Parent::File)
            .filter(|tag| !found.tags.contains(tag));
        let trailer: Vec<u8> = missing.flat_map(Tag::boxed).collect();
        rewrite::replace_movie(result, |movie| self.added_to(movie), &trailer)
    }

    /// Reads the tags of an MP4 or QuickTime file. Another file has none.
    fn read(path: &Path) -> Self {
        let mut this = Self::default();
        let Ok((_, movie)) = movie(path) else {
            return this;
        };
        let user_data = children(&movie).filter(|(kind, _)| kind == b"udta");
        let user_data: Vec<_> = user_data.flat_map(|(_, boxes)| children(boxes)).collect();
        // ffmpeg puts its keys into the user data.
        let keys = children(&movie)
            .chain(user_data.iter().copied())
            .flat_map(read_keys);
        this.add_keys(Parent::Movie, &keys.collect::<Vec<_>>());
        let picture = children(&movie).find(|(kind, track)| kind == b"trak" && is_picture(track));
        let picture = picture.map_or(&[][..], |(_, track)| track);
        let media_header = find(picture, b"mdia").and_then(|media| find(media, b"mdhd"));
        this.times = [find(&movie, b"mvhd"), media_header]
            .into_iter()
            .flatten()
            .find_map(read_times);
        let keys = children(picture).flat_map(read_keys);
        let camera: Vec<_> = keys
            .filter(|key| TRACK_KEYS.iter().any(|part| key.name.contains(part)))
            .collect();
        this.add_keys(Parent::Picture, &camera);
        for (kind, content) in user_data {
            if USER_DATA
                .split(' ')
                .any(|name| name.chars().eq(kind.map(char::from)))
            {
                this.add(Parent::UserData, kind, content);
            }
        }
        for (kind, content) in children(&movie) {
            if &kind == b"uuid"
                && MAKER_UUIDS
                    .iter()
                    .any(|id| content.starts_with(&id.to_be_bytes()))
            {
                this.add(Parent::Movie, kind, content);
            }
        }
        this.add_top_level(path);
        this
    }

    /// Adds XMP, the XML in which Sony's cameras describe a clip, and the time of some dashcams.
    fn add_top_level(&mut self, path: &Path) {
        // A file that ends early has the tags before its end.
        let _complete = parse(path, |file, bytes| {
            for (kind, place) in top_level(file, bytes) {
                if ![b"uuid", b"meta", b"IDIT"].contains(&&kind) {
                    continue;
                }
                let content = content(file, &place)?;
                let is_xmp = content.starts_with(&XMP_UUID.to_be_bytes());
                if is_xmp
                    || &kind == b"IDIT"
                    || &kind == b"meta" && find(content.get(4..)?, b"xml ").is_some()
                {
                    self.add(Parent::File, kind, &content);
                }
            }
            Some(())
        });
    }

    /// Adds what a source states only in places in which galleries do not look, or that an MP4 file does not have.
    fn add_stated_elsewhere(&mut self, streams: &Streams) {
        let stated = streams.tags.iter().map(|(name, value)| (name, value));
        let stated = stated.chain(&streams.video_tags).chain(&streams.origin);
        let value = |wanted: &str| {
            let found = stated
                .clone()
                .find(|(name, _)| name.eq_ignore_ascii_case(wanted));
            found.map(|(_, value)| value.as_str())
        };
        // Of two values, such as a place and its correction by an editor, only the preferred one stays where galleries look.
        let has_two_values = |kind| value(&format!("other_{}", tag_name(kind))).is_some();
        self.tags
            .retain(|tag| tag.parent != Parent::UserData || !has_two_values(tag.kind));
        if !self.has(Parent::Movie, b"meta") {
            // A year or a day would replace a better time.
            let local_time = value("date_recorded").filter(|time| time.contains(':'));
            let local_time = local_time
                .map(|time| Key::new(&format!("{APPLE}creationdate"), &time.replacen(' ', "T", 1)));
            let of_apple = streams
                .tags
                .iter()
                .filter_map(|(name, value)| Key::of_apple(name, value));
            self.add_keys(
                Parent::Movie,
                &of_apple.chain(local_time).collect::<Vec<_>>(),
            );
        }
        // ffmpeg would round the place, and write the others nowhere.
        let place = value("location").filter(|text| text.starts_with(['+', '-']));
        for (kind, text) in [
            (
                b"\xa9xyz",
                place.filter(|_| !self.has(Parent::UserData, b"loci")),
            ),
            (b"\xa9mak", value("make").or_else(|| value("maker"))),
            (b"\xa9mod", value("model")),
        ] {
            if let Some(text) = text
                && let Ok(length) = u16::try_from(text.len())
                && !self.has(Parent::UserData, kind)
            {
                let content = [&length.to_be_bytes(), &NO_LANGUAGE, text.as_bytes()].concat();
                self.add(Parent::UserData, *kind, &content);
            }
        }
        if let Some(time) = streams.origin.get("creation_time")
            && let Ok(time) = time.parse::<jiff::Timestamp>()
        {
            let seconds = u32::try_from(time.as_second() + EPOCH_S).ok();
            self.times = seconds.map(|seconds| [seconds; 2]);
        }
    }

    fn add(&mut self, parent: Parent, kind: Kind, content: &[u8]) {
        if content.len() <= BOX_BYTES_MAX {
            let content = content.to_vec();
            self.tags.push(Tag {
                parent,
                kind,
                content,
            });
        }
    }

    /// Adds a list of keys in the form of QuickTime, which Android uses in MP4 too.
    fn add_keys(&mut self, parent: Parent, keys: &[Key]) {
        if keys.is_empty() {
            return;
        }
        let handler = boxed(b"hdlr", &[&[0; 8], b"mdta", &[0; 13]]);
        let names: Vec<u8> = keys
            .iter()
            .flat_map(|key| boxed(b"mdta", &[key.name.as_bytes()]))
            .collect();
        let names = boxed(
            b"keys",
            &[&[0; 4], &(keys.len() as u32).to_be_bytes(), &names],
        );
        let numbered = keys.iter().zip(1_u32..);
        let items: Vec<u8> = numbered
            .flat_map(|(key, number)| boxed(&number.to_be_bytes(), &[&key.item]))
            .collect();
        self.add(
            parent,
            *b"meta",
            &[handler, names, boxed(b"ilst", &[&items])].concat(),
        );
    }

    fn below(&self, parent: Parent) -> impl Iterator<Item = &Tag> {
        self.tags.iter().filter(move |tag| tag.parent == parent)
    }

    fn has(&self, parent: Parent, kind: &Kind) -> bool {
        self.below(parent).any(|tag| &tag.kind == kind)
    }

    /// Returns the content of a result's movie with these tags.
    fn added_to(&self, movie: &[u8]) -> Option<Vec<u8>> {
        let mut changed = Vec::new();
        for (kind, content) in children(movie).filter(|(kind, _)| kind != b"udta") {
            let content = match (&kind, self.times) {
                (b"mvhd", Some(times)) => with_times(content, times)?,
                (b"trak", _) if is_picture(content) => self.merged(Parent::Picture, content),
                _ => content.to_vec(),
            };
            changed.extend(boxed(&kind, &[&content]));
        }
        // ffmpeg misreads the tags of iTunes if they follow a list of keys.
        let user_data = self.merged(Parent::UserData, find(movie, b"udta").unwrap_or_default());
        changed.extend(boxed(b"udta", &[&user_data]));
        Some(self.merged(Parent::Movie, &changed))
    }

    /// Returns the boxes of a parent, followed by its tags, which replace the boxes of their kinds.
    fn merged(&self, parent: Parent, boxes: &[u8]) -> Vec<u8> {
        // ffmpeg writes a rounded place as `loci`.
        let is_replaced =
            |kind: &Kind| self.has(parent, kind) || kind == b"loci" && self.has(parent, b"\xa9xyz");
        let kept = children(boxes).filter(|(kind, _)| !is_replaced(kind));
        let kept = kept.flat_map(|(kind, content)| boxed(&kind, &[content]));
        kept.chain(self.below(parent).flat_map(Tag::boxed))
            .collect()
    }
}

impl Tag {
    fn boxed(&self) -> Vec<u8> {
        boxed(&self.kind, &[&self.content])
    }
}

/// A key of QuickTime.
struct Key {
    name: String,
    /// The boxes with its values.
    item: Vec<u8>,
}

impl Key {
    fn new(name: &str, text: &str) -> Self {
        Self {
            name: name.to_owned(),
            // Type 1 is UTF-8.
            item: boxed(b"data", &[&[0, 0, 0, 1], &[0; 4], text.as_bytes()]),
        }
    }

    /// Returns the key for a tag that has come from an iPhone. Matroska writes its name in capitals.
    fn of_apple(name: &str, text: &str) -> Option<Self> {
        let name = name.to_lowercase().replace("iso6709", "ISO6709");
        (name.starts_with(APPLE) && is_kept(&name)).then(|| Self::new(&name, text))
    }
}

/// Returns the keys in a box that are also true for the result.
fn read_keys((kind, meta): (Kind, &[u8])) -> Vec<Key> {
    // Only MP4 has a version before the boxes.
    let meta = meta.strip_prefix(&[0; 4]).unwrap_or(meta);
    let names = find(meta, b"keys").and_then(|list| list.get(8..));
    let Some(names) = names.filter(|_| &kind == b"meta") else {
        return Vec::new();
    };
    let names: Vec<&[u8]> = children(names).map(|(_, name)| name).collect();
    let key = |(number, item): (Kind, &[u8])| {
        let at = (u32::from_be_bytes(number) as usize).checked_sub(1)?;
        let name = text(names.get(at)?).filter(|name| is_kept(name))?;
        let item = item.to_vec();
        Some(Key { name, item })
    };
    children(find(meta, b"ilst").unwrap_or_default())
        .filter_map(key)
        .collect()
}

fn is_kept(key: &str) -> bool {
    tags::is_kept_for_file(key) && !REPLACED_KEYS.iter().any(|start| key.starts_with(start))
}

fn is_picture(track: &[u8]) -> bool {
    let handler = find(track, b"mdia").and_then(|media| find(media, b"hdlr"));
    handler.and_then(|handler| at(handler, 8)) == Some(*b"vide")
}

/// Returns the offsets of the lower 32 bits of the two times in the header of a movie. Version 1 has longer times.
fn time_offsets(header: &[u8]) -> [usize; 2] {
    if header.first() == Some(&1) {
        [8, 16]
    } else {
        [4, 8]
    }
}

fn read_times(header: &[u8]) -> Option<[u32; 2]> {
    let [created, modified] =
        time_offsets(header).map(|offset| at(header, offset).map(u32::from_be_bytes));
    Some([created.filter(|time| *time > 0)?, modified?])
}

fn with_times(header: &[u8], times: [u32; 2]) -> Option<Vec<u8>> {
    let mut changed = header.to_vec();
    for (offset, time) in time_offsets(header).into_iter().zip(times) {
        changed
            .get_mut(offset..offset + 4)?
            .copy_from_slice(&time.to_be_bytes());
    }
    Some(changed)
}
