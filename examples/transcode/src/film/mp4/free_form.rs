//! The free-form tags in which an MP4 result keeps the exact text of the tags that ffmpeg converts or drops.

use super::{boxed, children, find, overwrite};
use crate::ffmpeg::Failure;
use crate::film::tags::{Tags, Value};
use std::path::Path;

/// The bytes of a tag before its text: two headers of boxes, the type of the value, and its locale.
const TAG_HEADER_BYTES: usize = 24;
/// The length of the longest integer in a text, with its sign.
const NUMBER_BYTES_MAX: usize = 20;
/// The largest difference between a coordinate and its form in a `loci` box, in degrees or meters.
const COORDINATE_TOLERANCE: f64 = 0.0002;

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

/// Whether ffmpeg writes `value` for the text of `exact`. It rounds coordinates, and keeps only the digits at the start of
/// other numbers, in as little as one byte.
pub(super) fn is_conversion(value: &Value, exact: &Value) -> bool {
    if !value.name.eq_ignore_ascii_case(&exact.name) {
        return false;
    }
    if value.name == "location" {
        let [numbers, expected] = [value, exact].map(|it| {
            let text = it
                .text
                .split('/')
                .next()
                .unwrap_or_default()
                .replace('-', " -");
            let words = text.split(|it: char| !it.is_ascii_digit() && !".-".contains(it));
            Vec::from_iter(words.filter_map(|it| it.parse::<f64>().ok()))
        });
        let is_near = |(a, b): (&f64, &f64)| (a - b).abs() <= COORDINATE_TOLERANCE;
        let place = value.text.split_once('/').map_or("", |(_, it)| it);
        return numbers.len() <= expected.len()
            && numbers.iter().zip(&expected).all(is_near)
            && exact.text.ends_with(place);
    }
    let start = |text: &str| {
        let text = text.trim_start();
        let longest = |end| text.get(..end)?.parse::<i64>().ok();
        (1..=NUMBER_BYTES_MAX).rev().find_map(longest).unwrap_or(0)
    };
    let mut parts = exact.text.split('/');
    value.text.split('/').all(|it| {
        let expected = parts.next().map_or(0, start);
        it.parse::<i64>().is_ok_and(|it| it as u8 == expected as u8)
    })
}
