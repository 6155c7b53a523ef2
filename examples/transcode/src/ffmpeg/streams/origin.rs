//! Reads when, where and with which camera a film was recorded, from the places in which galleries look and ffprobe does not.
//!
//! The names of the tags are those of Matroska: `creation_time` in UTC, `date_recorded` with the local offset, `make`, `model`
//! and `location`.

use super::Report;
use crate::film::matroska;
use crate::film::tags::{self, Tags};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;
use std::collections::BTreeMap;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::Path;

/// The bytes at the start or the end of a file that are searched.
const HEAD_BYTES: u64 = 256 << 10;
/// The ID of the object with the properties of an ASF file (section 3.2 of its specification).
const ASF_PROPERTIES: &[u8] = b"\xa1\xdc\xab\x8c\x47\xa9\xcf\x11\x8e\xe4\0\xc0\x0c\x20\x53\x65";
/// The seconds from 1601, when the times of ASF start, to 1970.
const ASF_EPOCH_S: i64 = 11_644_473_600;
/// The seconds from 1970 to 2001, when the times of Matroska start.
const MATROSKA_EPOCH_S: i64 = 978_307_200;
/// The end of the ID of the message in which an AVCHD camcorder describes a picture.
const CAMCORDER_MESSAGE: &[u8] = b"\x20\x0c\x9a\x66MDPM";
/// The size and the first byte of a transport packet.
const PACKET_BYTES: usize = 188;
const PACKET_START: u8 = 0x47;
/// The forms in which cameras write their time, with a space for each separator.
const CLOCK_FORMATS: [&str; 4] = [
    "%b %d %H %M %S %Y",
    "%Y %m %d %H %M %S",
    "%Y %m %d %I %M%p",
    "%Y %m %d %H %M",
];
const CAMCORDER_MAKERS: [(u16, &str); 4] = [
    (0x0103, "Panasonic"),
    (0x0108, "Sony"),
    (0x1011, "Canon"),
    (0x1104, "JVC"),
];

/// The entries of a camcorder's message by their numbers.
type Entries = BTreeMap<u8, [u8; 4]>;

impl Report {
    /// Returns the tags for [`super::Streams::origin`]. A part that cannot be read is absent.
    pub(super) fn read_origin(&self, file: &Path) -> Tags {
        let created =
            |time: Option<Timestamp>| vec![("creation_time", time.map(|time| time.to_string()))];
        let video = self.of_type("video").next().map(|(_, stream)| stream);
        let tags = match (self.container(), video) {
            ("asf", _) => created(asf_time(&head(file))),
            ("flv", _) => created(
                self.format
                    .tags
                    .get("creationdate")
                    .and_then(|text| clock_time(text)),
            ),
            ("avi", Some(video)) => {
                let of_exif = || clock_time(video.tags.get("DateTimeOriginal")?);
                created(avi_time(&head(file)).or_else(of_exif))
            }
            ("mpegts", Some(video)) => {
                camcorder_tags(&camcorder_entries(&head(file), &video.id).unwrap_or_default())
            }
            _ => Vec::new(),
        };
        // Adobe's programs state the time in XMP, at the start of FLV and at the end of AVI.
        let has_xmp = ["flv", "avi"].contains(&self.container());
        let of_xmp = has_xmp.then(|| xmp_time(&head(file)).or_else(|| xmp_time(&tail(file))));
        let all = zoned_tags(of_xmp.flatten()).into_iter().chain(tags);
        all.filter_map(|(name, text)| Some((name.to_owned(), text?)))
            .collect()
    }
}

/// Returns the time of a Matroska file that also has one as a tag, which is all that ffprobe then reports.
pub(super) fn of_matroska(header: &matroska::Header) -> Tags {
    let seconds = header
        .created_ns
        .map(|time| time.cast_signed() / 1_000_000_000 + MATROSKA_EPOCH_S);
    let created = seconds.and_then(|seconds| Timestamp::from_second(seconds).ok());
    match (
        created,
        tags::take(&mut header.tags.clone(), "creation_time"),
    ) {
        (Some(created), Some(other)) => Tags::from([
            ("creation_time".to_owned(), created.to_string()),
            ("other_creation_time".to_owned(), other),
        ]),
        _ => Tags::new(),
    }
}

fn head(file: &Path) -> Vec<u8> {
    part(file, SeekFrom::Start(0))
}

/// It is empty for a file that is no longer than its head.
fn tail(file: &Path) -> Vec<u8> {
    part(file, SeekFrom::End(-HEAD_BYTES.cast_signed()))
}

fn part(file: &Path, start: SeekFrom) -> Vec<u8> {
    let mut bytes = Vec::new();
    // ffprobe has just read the file, and the next step reports an error.
    let _unreadable = std::fs::File::open(file).and_then(|mut file| {
        file.seek(start)?;
        file.take(HEAD_BYTES).read_to_end(&mut bytes)
    });
    bytes
}

/// Returns the bytes after the first `marker`.
fn after<'a>(bytes: &'a [u8], marker: &[u8]) -> Option<&'a [u8]> {
    let start = bytes
        .windows(marker.len())
        .position(|part| part == marker)?;
    Some(&bytes[start + marker.len()..])
}

fn asf_time(head: &[u8]) -> Option<Timestamp> {
    // The size of the object, and the ID and the size of the file precede the time, which counts in 100 ns. exiftool rounds it.
    let ticks = i64::from_le_bytes(*after(head, ASF_PROPERTIES)?.get(32..)?.first_chunk()?);
    let seconds = (ticks / 5_000_000 + 1) / 2 - ASF_EPOCH_S;
    Timestamp::from_second(seconds).ok().filter(|_| seconds > 0)
}

/// Reads the time of creation, which is an attribute or an element.
fn xmp_time(bytes: &[u8]) -> Option<(Timestamp, Offset)> {
    let mut parts = after(bytes, b"xmp:CreateDate")?.split(|byte| b"\"'<>".contains(byte));
    let text = str::from_utf8(parts.nth(1)?).ok()?;
    let offset = Pieces::parse(text).ok()?.to_numeric_offset()?;
    Some((text.parse().ok()?, offset))
}

/// Returns the tags for a time whose zone is known.
fn zoned_tags(time: Option<(Timestamp, Offset)>) -> Vec<(&'static str, Option<String>)> {
    let local = |(time, offset): (Timestamp, Offset)| time.display_with_offset(offset).to_string();
    vec![
        ("creation_time", time.map(|(time, _)| time.to_string())),
        ("date_recorded", time.map(local)),
    ]
}

fn avi_time(head: &[u8]) -> Option<Timestamp> {
    let (length, rest) = after(head, b"IDIT")?.split_first_chunk()?;
    clock_time(str::from_utf8(rest.get(..u32::from_le_bytes(*length) as usize)?).ok()?)
}

/// Parses the time of a camera's clock. It has no zone, so it is stored as if it were in UTC, as such cameras do in MP4.
fn clock_time(text: &str) -> Option<Timestamp> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric());
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    let text = words.join(" ");
    // The name of the day can be wrong.
    let texts = [&*text, text.split_once(' ')?.1];
    let parse = |text| {
        CLOCK_FORMATS
            .iter()
            .find_map(|format| DateTime::strptime(format, text).ok())
    };
    Offset::UTC
        .to_timestamp(texts.into_iter().find_map(parse)?)
        .ok()
}

/// Reads the first message in the stream with this ID, as ffprobe prints it.
fn camcorder_entries(head: &[u8], id: &str) -> Option<Entries> {
    let id = u16::from_str_radix(id.strip_prefix("0x")?, 16).ok()?;
    // In AVCHD, four bytes with its time precede each packet.
    let prefix = if head.get(4) == Some(&PACKET_START)
        && head.get(PACKET_BYTES + 8) == Some(&PACKET_START)
    {
        4
    } else {
        0
    };
    let mut video = Vec::new();
    for packet in head
        .chunks_exact(prefix + PACKET_BYTES)
        .map(|bytes| &bytes[prefix..])
    {
        let has_adaptation = packet[3] & 0x20 != 0;
        let start = if has_adaptation {
            5 + usize::from(packet[4])
        } else {
            4
        };
        if packet[0] == PACKET_START && u16::from_be_bytes([packet[1] & 0x1f, packet[2]]) == id {
            video.extend_from_slice(packet.get(start..)?);
        }
    }
    // H.264 inserts a 3 after two zeros.
    let mut message = Vec::new();
    let mut zeros = 0;
    for &byte in after(&video, CAMCORDER_MESSAGE)? {
        if zeros < 2 || byte != 3 {
            message.push(byte);
        }
        zeros = if byte == 0 { zeros + 1 } else { 0 };
    }
    let (count, list) = message.split_first()?;
    let entries = list.as_chunks::<5>().0.iter().take(usize::from(*count));
    Some(
        entries
            .map(|[number, value @ ..]| (*number, *value))
            .collect(),
    )
}

fn camcorder_tags(entries: &Entries) -> Vec<(&'static str, Option<String>)> {
    let maker = entries.get(&0xe0).and_then(|[high, low, ..]| {
        let code = u16::from_be_bytes([*high, *low]);
        CAMCORDER_MAKERS.iter().find(|(known, _)| *known == code)
    });
    let letters = entries.range(0xe4..=0xe6).flat_map(|(_, value)| *value);
    let model: String = letters
        .take_while(|byte| (b' '..=b'~').contains(byte))
        .map(char::from)
        .collect();
    // Other makers store other data in these entries.
    let has_model = maker.is_some_and(|(_, name)| *name == "Sony") && !model.is_empty();
    let mut tags = zoned_tags(camcorder_time(entries));
    tags.extend([
        ("make", maker.map(|(_, name)| (*name).to_owned())),
        ("model", has_model.then_some(model)),
        ("location", camcorder_place(entries)),
    ]);
    tags
}

fn camcorder_time(entries: &Entries) -> Option<(Timestamp, Offset)> {
    let [zone, date @ ..] = *entries.get(&0x18)?;
    // Each half of a byte is a decimal digit.
    let digits = quorate_core::text::hex(&[&date[..], entries.get(&0x19)?].concat());
    let time = DateTime::strptime("%Y%m%d%H%M%S", digits).ok()?;
    let half_hours = i32::from(zone & 0x1f);
    let sign = if zone & 0x20 == 0 { 1 } else { -1 };
    let offset = Offset::from_seconds(sign * half_hours * 1800).ok()?;
    Some((offset.to_timestamp(time).ok()?, offset))
}

/// Returns the place in the form of ISO 6709.
fn camcorder_place(entries: &Entries) -> Option<String> {
    // The hemisphere precedes the degrees, minutes and seconds, which are fractions.
    let angle = |first: u8| {
        let mut degrees = 0.0;
        for (number, parts) in (first + 1..).zip([1.0, 60.0, 3600.0]) {
            let [a, b, c, d] = *entries.get(&number)?;
            degrees += f64::from(u16::from_be_bytes([a, b]))
                / f64::from(u16::from_be_bytes([c, d]))
                / parts;
        }
        let sign = if b"SW".contains(&entries.get(&first)?[0]) {
            -1.0
        } else {
            1.0
        };
        degrees.is_finite().then_some(sign * degrees)
    };
    Some(format!("{:+010.6}{:+011.6}/", angle(0xb1)?, angle(0xb5)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_camcorder_states_its_local_time_and_its_place() {
        let entries = Entries::from([
            (0x18, [0x2b, 0x20, 0x11, 0x07]),
            (0x19, [0x24, 0x23, 0x30, 0x09]),
            (0xb1, *b"S\0\0\0"),
            (0xb2, [0, 33, 0, 1]),
            (0xb3, [0, 30, 0, 1]),
            (0xb4, [0, 0, 0, 1]),
            (0xb5, *b"E\0\0\0"),
            (0xb6, [0, 18, 0, 1]),
            (0xb7, [0, 0, 0, 1]),
            (0xb8, [0, 72, 0, 2]),
            (0xe0, [1, 8, 0, 0]),
            (0xe4, *b"HDR-"),
            (0xe5, *b"X1\0\0"),
        ]);
        let tags = camcorder_tags(&entries).into_iter();
        let texts: Vec<String> = tags.filter_map(|(_, text)| text).collect();
        let expected = [
            "2011-07-25T05:00:09Z",
            "2011-07-24T23:30:09-05:30",
            "Sony",
            "HDR-X1",
            "-33.500000+018.010000/",
        ];
        assert_eq!(texts, expected);
    }

    #[test]
    fn each_camera_writes_its_time_in_another_way() {
        for (text, expected) in [
            ("WED JAN 02 03:04:05 2019\n\0", Some("2019-01-02T03:04:05Z")),
            ("Mon Jul  8 12:00:00 2006", Some("2006-07-08T12:00:00Z")),
            ("2019:01:02 03:04:05", Some("2019-01-02T03:04:05Z")),
            ("2002-12-16  15:35:01", Some("2002-12-16T15:35:01Z")),
            ("2001/ 1/27  1:42PM", Some("2001-01-27T13:42:00Z")),
            ("2005/11/28/ 09:19", Some("2005-11-28T09:19:00Z")),
            ("0000:00:00 00:00:00", None),
            ("2019", None),
        ] {
            let time = clock_time(text).map(|time| time.to_string());
            assert_eq!(time.as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn xmp_has_the_time_in_an_attribute_or_an_element() {
        for xml in [
            r#"<a xmp:CreateDate="2013-10-09T02:09:47+04:00"/>"#,
            "<xmp:CreateDate>2013-10-09T02:09:47+04:00</xmp:CreateDate>",
        ] {
            let tags = zoned_tags(xmp_time(xml.as_bytes())).into_iter();
            let texts: Vec<String> = tags.filter_map(|(_, text)| text).collect();
            assert_eq!(texts, ["2013-10-08T22:09:47Z", "2013-10-09T02:09:47+04:00"]);
        }
    }

    proptest! {
        #[test]
        fn a_damaged_message_causes_no_panic(
            entries in prop::collection::btree_map(prop_oneof![0x18..=0x19_u8, 0xb1..=0xb8_u8], any::<[u8; 4]>(), 0..10),
            packet in prop::collection::vec(any::<u8>(), 185),
        ) {
            camcorder_tags(&entries);
            camcorder_entries(&[&[0x47, 0x10, 0x11][..], &packet].concat(), "0x1011");
            avi_time(&[b"IDIT", &packet[..]].concat());
            asf_time(&[ASF_PROPERTIES, &packet].concat());
        }
    }
}
