//! Reads when, where and with which camera a film was recorded, from the places in which galleries look and ffprobe does not.
//!
//! The names of the tags are those of Matroska: `creation_time` in UTC, `date_recorded` with the local offset, `make`, `model`
//! and `location`.

use super::Report;
use crate::film::matroska;
use crate::film::tags::{self, Tags};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::Path;

/// The bytes at the start of a file that are searched.
const HEAD_BYTES: u64 = 256 << 10;
/// The ID of the object with the properties of an ASF file (section 3.2 of its specification).
const ASF_PROPERTIES: &[u8] = b"\xa1\xdc\xab\x8c\x47\xa9\xcf\x11\x8e\xe4\0\xc0\x0c\x20\x53\x65";
/// The seconds from 1601, when the times of ASF start, to 1970.
const ASF_EPOCH_S: i64 = 11_644_473_600;
/// The seconds from 1970 to 2001, when the times of Matroska start.
const MATROSKA_EPOCH_S: i64 = 978_307_200;
/// The end of the ID of the message in which an AVCHD camcorder describes a picture.
const CAMCORDER_MESSAGE: &[u8] = b"\x20\x0c\x9a\x66MDPM";
/// The number of the video stream in AVCHD.
const CAMCORDER_VIDEO: u16 = 0x1011;
/// A transport packet of AVCHD, with the four bytes of its time.
const CAMCORDER_PACKET_BYTES: usize = 192;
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
        let tags = match self.container() {
            "asf" => created(asf_time(&head(file))),
            "flv" => created(
                self.format
                    .tags
                    .get("creationdate")
                    .and_then(|text| flash_time(text)),
            ),
            "mpegts" => camcorder_tags(&camcorder_entries(&head(file)).unwrap_or_default()),
            _ => Vec::new(),
        };
        let known = tags
            .into_iter()
            .filter(|(name, _)| !self.format.tags.contains_key(*name));
        let known = known.filter_map(|(name, text)| Some((name.to_owned(), text?)));
        known.collect()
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
    let mut bytes = Vec::new();
    // ffprobe has just read the file, and the next step reports an error.
    let _unreadable =
        std::fs::File::open(file).and_then(|file| file.take(HEAD_BYTES).read_to_end(&mut bytes));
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
    // The size of the object, and the ID and the size of the file precede the time, which counts in 100 ns.
    let ticks = i64::from_le_bytes(*after(head, ASF_PROPERTIES)?.get(32..)?.first_chunk()?);
    let seconds = ticks / 10_000_000 - ASF_EPOCH_S;
    Timestamp::from_second(seconds).ok().filter(|_| seconds > 0)
}

/// Parses a time such as `Sat Jul  8 12:00:00 2006`. It has no zone, so it is stored as if it were in UTC, like that of AVI.
fn flash_time(text: &str) -> Option<Timestamp> {
    let words: Vec<&str> = text.split_whitespace().skip(1).collect();
    let time = DateTime::strptime("%b %d %H:%M:%S %Y", words.join(" ")).ok()?;
    Offset::UTC.to_timestamp(time).ok()
}

fn camcorder_entries(head: &[u8]) -> Option<Entries> {
    let mut video = Vec::new();
    for packet in head.as_chunks::<CAMCORDER_PACKET_BYTES>().0 {
        let stream = u16::from_be_bytes([packet[5] & 0x1f, packet[6]]);
        let has_adaptation = packet[7] & 0x20 != 0;
        let start = if has_adaptation {
            9 + usize::from(packet[8])
        } else {
            8
        };
        if packet[4] == 0x47 && stream == CAMCORDER_VIDEO {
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
    let time = camcorder_time(entries);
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
    vec![
        ("creation_time", time.map(|(time, _)| time.to_string())),
        (
            "date_recorded",
            time.map(|(time, offset)| time.display_with_offset(offset).to_string()),
        ),
        ("make", maker.map(|(_, name)| (*name).to_owned())),
        ("model", has_model.then_some(model)),
        ("location", camcorder_place(entries)),
    ]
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

    proptest! {
        #[test]
        fn a_damaged_message_causes_no_panic(
            entries in prop::collection::btree_map(prop_oneof![0x18..=0x19_u8, 0xb1..=0xb8_u8], any::<[u8; 4]>(), 0..10),
            packet in prop::collection::vec(any::<u8>(), 185),
        ) {
            camcorder_tags(&entries);
            camcorder_entries(&[&[0, 0, 0, 0, 0x47, 0x10, 0x11][..], &packet].concat());
            asf_time(&[ASF_PROPERTIES, &packet].concat());
        }
    }
}
