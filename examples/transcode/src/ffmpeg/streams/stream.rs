//! One stream, as ffprobe prints it in JSON.

use super::{STEREO_3D, Video, has_lfe};
use crate::film::appearance::{Appearance, Crop, FieldOrder, Hdr, Orientation};
use crate::film::ratio::Ratio;
use crate::film::tags::{self, Tags};
use crate::film::tracks::Track;
use serde::Deserialize;
use std::collections::BTreeMap;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct StreamReport {
    pub(super) id: String,
    pub(super) codec_type: String,
    pub(super) codec_name: String,
    pub(super) codec_tag_string: String,
    pub(super) channels: u32,
    pub(super) channel_layout: Option<String>,
    pub(super) sample_rate: String,
    pub(super) sample_fmt: Option<String>,
    pub(super) width: u32,
    pub(super) height: u32,
    pub(super) has_b_frames: usize,
    pub(super) time_base: String,
    pub(super) avg_frame_rate: String,
    pub(super) r_frame_rate: String,
    pub(super) start_time: Option<String>,
    pub(super) duration: Option<String>,
    pub(super) nb_frames: Option<String>,
    pub(super) pix_fmt: Option<String>,
    pub(super) color_range: Option<String>,
    pub(super) color_space: Option<String>,
    pub(super) color_transfer: Option<String>,
    pub(super) color_primaries: Option<String>,
    pub(super) sample_aspect_ratio: Option<String>,
    pub(super) field_order: Option<String>,
    pub(super) disposition: BTreeMap<String, u32>,
    pub(super) side_data_list: Vec<SideData>,
    pub(super) tags: Tags,
    #[serde(skip)]
    pub(super) crop: Option<Crop>,
    /// The orientation in a Matroska file, which ffmpeg knows since version 6.1.
    #[serde(skip)]
    pub(super) orientation: Option<Orientation>,
    /// The end of the edit list in MP4.
    #[serde(skip)]
    pub(super) display_end_s: Option<f64>,
    /// Whether it is video with a layer for the second eye.
    #[serde(skip)]
    pub(super) has_second_view: bool,
    /// Whether it is audio for which ffmpeg has no decoder.
    #[serde(skip)]
    pub(super) is_undecodable: bool,
    /// Whether it is video that only has stills or a smaller copy of another stream.
    #[serde(skip)]
    pub(super) is_preview: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct SideData {
    pub(super) side_data_type: String,
    r#type: serde_json::Value,
    projection: String,
    displaymatrix: Option<String>,
    max_content: Option<u32>,
    max_average: Option<u32>,
    dv_profile: Option<u32>,
    /// The properties of the display on which the film was graded, as fractions.
    #[serde(flatten)]
    display: BTreeMap<String, serde_json::Value>,
}

impl SideData {
    fn display(&self) -> Option<[[f64; 2]; 5]> {
        let value = |name: &str| {
            let (number, unit) = self.display.get(name)?.as_str()?.split_once('/')?;
            let value = number.parse::<f64>().ok()? / unit.parse::<f64>().ok()?;
            value.is_finite().then_some(value)
        };
        let point = |name: &str| Some([value(&format!("{name}_x"))?, value(&format!("{name}_y"))?]);
        Some([
            point("green")?,
            point("blue")?,
            point("red")?,
            point("white_point")?,
            [value("max_luminance")?, value("min_luminance")?],
        ])
    }

    /// Newer versions of ffprobe also describe flat pictures: a spatial video of an iPhone has an unspecified layout, because
    /// its second view is a layer of its own.
    fn is_3d_or_360(&self) -> bool {
        match &*self.side_data_type {
            STEREO_3D => self.r#type != "2D" && self.r#type != "unspecified",
            "Spherical Mapping" => self.projection != "rectilinear",
            _ => false,
        }
    }

    /// Adds its metadata where `hdr` has none yet.
    pub(super) fn add_to(&self, hdr: &mut Hdr) {
        hdr.display = hdr.display.or_else(|| self.display());
        hdr.light = hdr.light.or(self.max_content.zip(self.max_average));
        hdr.needs_dolby_vision |= self.dv_profile == Some(5);
    }
}

impl StreamReport {
    pub(super) fn track(&self, index: usize) -> Track {
        let set = self.disposition.iter().filter(|(_, value)| **value == 1);
        let layout = self.channel_layout.as_deref().unwrap_or("unknown");
        Track {
            index,
            codec: self.codec_name.clone(),
            channels: self.channels,
            changes_format: false,
            sample_rate: self.sample_rate.parse().ok(),
            has_lfe: has_lfe(self.channels, layout),
            overlap_us: None,
            tags: tags::kept_for_track(&self.tags, &self.codec_name),
            dispositions: set.map(|(name, _)| name.clone()).collect(),
        }
    }

    /// The length that an AVI file announces as a number of frames or samples. If the file is incomplete, ffprobe
    /// calculates another duration.
    pub(super) fn avi_length_s(&self) -> Option<f64> {
        /// The number that ffmpeg writes into a pipe, because it does not know the real one.
        const UNKNOWN: u32 = 1 << 30;
        let count = self.nb_frames.as_ref()?.parse::<u32>().ok()?;
        let time_base: Ratio = self.time_base.parse().ok()?;
        (count < UNKNOWN).then(|| time_base.seconds(count.into()))
    }

    pub(super) fn video(&self) -> Result<Video, &'static str> {
        let ratio = |text: &str| text.parse::<Ratio>().ok();
        let known = |value: &Option<String>| {
            let value = value.as_deref()?;
            (!["unknown", "reserved"].contains(&value)).then(|| value.to_owned())
        };
        let matrix = self
            .side_data_list
            .iter()
            .find_map(|data| data.displaymatrix.as_deref());
        let mut hdr = Hdr::default();
        for data in &self.side_data_list {
            data.add_to(&mut hdr);
        }
        let crop = self
            .crop
            .filter(|it| it.is_part_of([self.width, self.height]));
        let (width, height) = crop.map_or((self.width, self.height), |it| (it.width, it.height));
        Ok(Video {
            width: Some(width).filter(|w| *w > 0).ok_or("width")?,
            height: Some(height).filter(|h| *h > 0).ok_or("height")?,
            time_base: ratio(&self.time_base).ok_or("time base")?,
            frame_rate: ratio(&self.avg_frame_rate)
                .or_else(|| ratio(&self.r_frame_rate))
                .ok_or("frame rate")?,
            appearance: Appearance {
                rgb: self.pix_fmt.as_deref().is_some_and(is_rgb),
                deep: self.pix_fmt.as_deref().is_some_and(is_deep),
                range: known(&self.color_range),
                matrix: known(&self.color_space),
                transfer: known(&self.color_transfer),
                primaries: known(&self.color_primaries),
                pixel_shape: self.sample_aspect_ratio.as_deref().and_then(ratio),
                crop,
                orientation: (matrix.and_then(Orientation::from_matrix))
                    .or(self.orientation)
                    .unwrap_or_default(),
                is_orientation_unreported: matrix.is_none() && self.orientation.is_some(),
                // "tb" and "bt" name the order in which interleaved fields are stored.
                fields: match self.field_order.as_deref() {
                    Some("tt" | "tb") => Some(FieldOrder::TopFirst),
                    Some("bb" | "bt") => Some(FieldOrder::BottomFirst),
                    _ => None,
                },
                hdr,
                is_3d_or_360: self.side_data_list.iter().any(SideData::is_3d_or_360),
                changes_aspect: false,
                is_tone_mapped: false,
            },
        })
    }
}

/// Whether a pixel format of ffmpeg stores red, green and blue, or a palette of them.
fn is_rgb(format: &str) -> bool {
    ["rgb", "bgr", "gbr", "pal8", "xyz"]
        .iter()
        .any(|name| format.contains(name))
}

/// Whether a pixel format of ffmpeg has more than 8 bits for each value. Only these and the packed formats with 16 bits
/// for each pixel have a byte order.
fn is_deep(format: &str) -> bool {
    let is_packed = is_rgb(format) && ["565", "555", "444"].iter().any(|it| format.contains(it));
    (format.ends_with("le") || format.ends_with("be")) && !is_packed
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stream(json: &str) -> StreamReport {
        serde_json::from_str(json).unwrap()
    }

    #[test]
    fn refuses_a_stream_without_size_or_time() {
        let text = r#"{"width":0,"height":1080,"time_base":"1/600","avg_frame_rate":"30/1"}"#;
        assert_eq!(stream(text).video(), Err("width"));
        let text = r#"{"width":10,"height":10,"time_base":"1/600","avg_frame_rate":"0/0"}"#;
        assert_eq!(stream(text).video(), Err("frame rate"));
    }

    #[test]
    fn recognizes_deep_formats_and_dolby_vision_without_a_base_layer() {
        assert!(
            ["yuv444p10le", "rgb48be", "gray12le"]
                .into_iter()
                .all(is_deep)
        );
        assert!(!["yuv444p", "rgb565le", "pal8"].into_iter().any(is_deep));
        for (profile, needed) in [(5, true), (8, false)] {
            let text = format!(
                r#"{{"width":2,"height":2,"time_base":"1/1","r_frame_rate":"1/1","side_data_list":[{{"dv_profile":{profile}}}]}}"#
            );
            let hdr = stream(&text).video().unwrap().appearance.hdr;
            assert_eq!(hdr.needs_dolby_vision, needed);
        }
    }

    #[test]
    fn only_a_packed_or_projected_picture_is_3d_or_360() {
        for (data, expected) in [
            (r#""Stereo 3D","type":"side by side""#, true),
            (r#""Stereo 3D","type":"2D""#, false),
            (r#""Stereo 3D","type":"unspecified""#, false),
            (
                r#""Spherical Mapping","projection":"equirectangular""#,
                true,
            ),
            (r#""Spherical Mapping","projection":"rectilinear""#, false),
        ] {
            let side_data: SideData =
                serde_json::from_str(&format!(r#"{{"side_data_type":{data}}}"#)).unwrap();
            assert_eq!(side_data.is_3d_or_360(), expected, "{data}");
        }
    }
}
