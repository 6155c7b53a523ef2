//! Adds the static metadata of HDR10 to key frames.
//!
//! Only the usual encoders take it as an option. Some others copy it from the frames with a newer ffmpeg, and a key frame then
//! has the same values twice, which the standards allow.

use super::units::{H264, HEVC, Syntax};
use crate::film::appearance::Hdr;
use crate::film::codec::Codec;
use std::ops::RangeInclusive;

/// The types of the SEI messages of H.264 and HEVC (annex D of both).
const SEI_DISPLAY: u8 = 137;
const SEI_LIGHT: u8 = 144;
/// The headers of the NAL units for SEI messages before a picture.
const H264_SEI: &[u8] = &[6];
const HEVC_SEI: &[u8] = &[39 << 1, 1];
/// The types of the NAL units with a part of a picture.
const H264_SLICES: RangeInclusive<u8> = 1..=5;
const HEVC_SLICES: RangeInclusive<u8> = 0..=31;
/// The header of a metadata unit of AV1 with its size, and the types of its content (section 6.7.1).
const AV1_METADATA: u8 = 5 << 3 | AV1_HAS_SIZE;
const AV1_LIGHT: u8 = 1;
const AV1_DISPLAY: u8 = 2;
/// The flags in the header of a unit of AV1.
const AV1_HAS_SIZE: u8 = 2;
const AV1_HAS_EXTENSION: u8 = 4;
/// The types of the units of AV1 that begin a picture.
const AV1_PICTURES: [u8; 2] = [3, 6];
/// Ends the content of a unit in all three codecs.
const STOP_BIT: u8 = 0x80;

/// The metadata as a part of a sample of MP4.
pub(super) struct HdrUnits {
    codec: Codec,
    bytes: Vec<u8>,
}

impl HdrUnits {
    /// Returns `None` if there is no metadata, or if the codec has no place for it.
    pub(super) fn new(hdr: &Hdr, codec: Codec) -> Option<Self> {
        let bytes = match codec {
            Codec::H264 => sei_units(hdr, H264_SEI),
            Codec::Hevc => sei_units(hdr, HEVC_SEI),
            Codec::Av1 => av1_units(hdr),
            Codec::Vp9 => Vec::new(),
        };
        (!bytes.is_empty()).then_some(Self { codec, bytes })
    }

    /// Inserts the units directly before the picture, because delimiters and parameter sets must stay first.
    pub(super) fn insert(&self, sample: &mut Vec<u8>) {
        let start = match self.codec {
            Codec::H264 => first_slice(sample, &H264, &H264_SLICES),
            Codec::Hevc => first_slice(sample, &HEVC, &HEVC_SLICES),
            Codec::Av1 | Codec::Vp9 => first_av1_picture(sample),
        };
        // The checks report a sample without a picture.
        if let Some(start) = start {
            sample.splice(start..start, self.bytes.iter().copied());
        }
    }
}

fn sei_units(hdr: &Hdr, header: &[u8]) -> Vec<u8> {
    let display = hdr.display.map(|pairs| {
        let content = display_content(pairs, 50_000.0, [10_000.0; 2]);
        (SEI_DISPLAY, content)
    });
    let light = hdr.light.map(|light| (SEI_LIGHT, light_content(light)));
    let mut units = Vec::new();
    for (kind, content) in display.into_iter().chain(light) {
        let message = [&[kind, content.len() as u8], &content[..], &[STOP_BIT]].concat();
        let unit = [header, &escaped(&message)].concat();
        units.extend((unit.len() as u32).to_be_bytes());
        units.extend(unit);
    }
    units
}

fn av1_units(hdr: &Hdr) -> Vec<u8> {
    let display = hdr.display.map(|[green, blue, red, white, luminance]| {
        let pairs = [red, green, blue, white, luminance];
        let content = display_content(pairs, 65_536.0, [256.0, 16_384.0]);
        (AV1_DISPLAY, content)
    });
    let light = hdr.light.map(|light| (AV1_LIGHT, light_content(light)));
    let mut units = Vec::new();
    for (kind, content) in display.into_iter().chain(light) {
        // The size includes the type and the stop bit.
        units.extend([AV1_METADATA, content.len() as u8 + 2, kind]);
        units.extend(content);
        units.push(STOP_BIT);
    }
    units
}

/// Returns the coordinates of four colors, and the highest and the lowest luminance, each multiplied by its scale.
fn display_content(pairs: [[f64; 2]; 5], color_scale: f64, luminance_scales: [f64; 2]) -> Vec<u8> {
    let [colors @ .., luminance] = pairs;
    let mut content = Vec::new();
    for value in colors.as_flattened() {
        content.extend(((value * color_scale).round() as u16).to_be_bytes());
    }
    for (value, scale) in luminance.into_iter().zip(luminance_scales) {
        content.extend(((value * scale).round() as u32).to_be_bytes());
    }
    content
}

fn light_content((pixel, frame): (u32, u32)) -> Vec<u8> {
    let bytes = |value: u32| u16::try_from(value).unwrap_or(u16::MAX).to_be_bytes();
    [bytes(pixel), bytes(frame)].concat()
}

/// Inserts the bytes that keep a NAL unit from containing a start code.
fn escaped(message: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for byte in message {
        if *byte <= 3 && bytes.ends_with(&[0, 0]) {
            bytes.push(3);
        }
        bytes.push(*byte);
    }
    bytes
}

/// Returns the offset of the first NAL unit whose type is among `slices`. ffmpeg writes lengths of four bytes.
fn first_slice(sample: &[u8], syntax: &Syntax, slices: &RangeInclusive<u8>) -> Option<usize> {
    let mut start = 0;
    loop {
        let (length, unit) = sample.get(start..)?.split_first_chunk()?;
        if slices.contains(&(syntax.unit_type)(*unit.first()?)) {
            return Some(start);
        }
        start += length.len() + u32::from_be_bytes(*length) as usize;
    }
}

/// Returns the offset of the first unit of a picture. Only the last unit of a sample can lack its size.
fn first_av1_picture(sample: &[u8]) -> Option<usize> {
    let mut start = 0;
    loop {
        let header = *sample.get(start)?;
        if AV1_PICTURES.contains(&(header >> 3 & 15)) {
            return Some(start);
        }
        start += 1 + usize::from(header & AV1_HAS_EXTENSION != 0);
        // The size has seven bits in each byte, the lowest first. The eighth says that another byte follows.
        let rest = sample.get(start..)?;
        let digits = &rest[..=rest.iter().take(8).position(|byte| byte & 0x80 == 0)?];
        let add_digit = |size: usize, byte: &u8| size << 7 | usize::from(byte & 0x7f);
        start += digits.len() + digits.iter().rev().fold(0, add_digit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_light(codec: Codec, light: (u32, u32), sample: &[u8]) -> Vec<u8> {
        let hdr = Hdr {
            light: Some(light),
            ..Hdr::default()
        };
        let mut sample = sample.to_vec();
        HdrUnits::new(&hdr, codec).unwrap().insert(&mut sample);
        sample
    }

    #[test]
    fn the_metadata_follows_the_delimiter_and_contains_no_start_code() {
        let delimiter = [0, 0, 0, 3, 35 << 1, 1, 0x10];
        let slice = [0, 0, 0, 2, 19 << 1, 1];
        let sei = [0, 0, 0, 10, 78, 1, 144, 4, 0, 0, 3, 0, 1, 0x80];
        assert_eq!(
            with_light(Codec::Hevc, (0, 1), &[&delimiter[..], &slice].concat()),
            [&delimiter[..], &sei, &slice].concat()
        );
    }

    #[test]
    fn the_metadata_follows_a_long_unit_of_av1() {
        let sequence_header = [&[1 << 3 | 2, 0x82, 1][..], &[6 << 3; 130]].concat();
        let frame = [6 << 3, 7];
        let metadata = [0x2a, 6, 1, 3, 0xe8, 1, 0x90, 0x80];
        let sample = [&sequence_header[..], &frame].concat();
        assert_eq!(
            with_light(Codec::Av1, (1000, 400), &sample),
            [&sequence_header[..], &metadata, &frame].concat()
        );
    }
}
