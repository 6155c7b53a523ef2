//! The renditions of a film: the sizes and bit rates that the user requests, and those that fit the source.

use super::appearance::FieldOrder;
use super::codec::Codec;
use super::ratio::Ratio;
use super::settings::Settings;
use crate::ffmpeg::streams::Video;
use serde::{Deserialize, Serialize};
use std::str::FromStr;

/// Maximum number of renditions. Each one is a file of the job of a chunk.
pub const RUNGS_MAX: usize = 8;

/// A requested rendition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rung {
    /// The short side of a 16:9 frame into which the picture fits.
    pub lines: u32,
    /// The bit rate in kbit/s.
    pub kbps: Option<u32>,
}

impl FromStr for Rung {
    type Err = &'static str;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (size, rate) = text.split_once(':').unzip();
        let lines = size.unwrap_or(text).strip_suffix('p');
        let lines = lines.and_then(|lines| lines.parse().ok());
        let kbps = |rate: &str| {
            let (number, factor) = match rate.strip_suffix('M') {
                Some(number) => (number, 1e3),
                None => (rate.strip_suffix(['k', 'K'])?, 1.0),
            };
            let kbps = number.parse::<f64>().ok()? * factor;
            (10.0..=500e3).contains(&kbps).then_some(kbps as u32)
        };
        Ok(Self {
            lines: (lines.filter(|lines| (16..=8640).contains(lines)))
                .ok_or("write a size from 16p to 8640p, as in 720p or 720p:3M")?,
            kbps: rate
                .map(|rate| kbps(rate).ok_or("write a bit rate from 10k to 500M, as in 720p:3M"))
                .transpose()?,
        })
    }
}

/// One version of the picture.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rendition {
    /// Its name and bit rate.
    pub rung: Rung,
    /// Width in pixels.
    pub width: u32,
    /// Height in pixels.
    pub height: u32,
    /// The order of the fields, if it is interlaced.
    pub fields: Option<FieldOrder>,
}

impl Rendition {
    /// Returns its name, such as `720p`.
    pub fn name(&self) -> String {
        format!("{}p", self.rung.lines)
    }
}

/// Returns the renditions of a source, the largest first. Of the rungs that are larger than the source, the lowest one
/// gets the size of the source, and the others are left out.
pub fn renditions(video: &Video, settings: &Settings) -> Vec<Rendition> {
    let appearance = &video.appearance;
    let (width, height) = appearance.size(video.width, video.height);
    let shown = f64::from(width) * appearance.shape().map_or(1.0, Ratio::value);
    let (short, long) = (shown.min(height.into()), shown.max(height.into()));
    let factor = |rung: &Rung| {
        let lines = f64::from(rung.lines);
        (lines / short).min(((lines * 8.0 / 9.0).ceil() * 2.0) / long)
    };
    let mut rungs = settings.ladder.clone();
    rungs.sort_by_key(|rung| std::cmp::Reverse(rung.lines));
    let (larger, fitting) = rungs.split_at(rungs.partition_point(|rung| factor(rung) > 1.0));
    let lines = short.round() as u32;
    let is_covered = (fitting.first()).is_some_and(|it| factor(it) > 0.95 || it.lines >= lines);
    let original = (rungs.is_empty() || !larger.is_empty() && !is_covered).then(|| {
        let kbps = larger.last().and_then(|rung| rung.kbps);
        (Rung { lines, kbps }, 1.0)
    });
    // Browsers do not deinterlace, and only x264 encodes fields.
    let is_x264 = settings.codec == Codec::H264 && settings.encoder.is_usual(settings.codec);
    let has_fields = is_x264 && !settings.package().is_stream();
    let scaled = fitting.iter().map(|rung| (*rung, factor(rung)));
    let rendition = |(rung, factor): (Rung, f64)| {
        let even = |side: u32| ((f64::from(side) * factor / 2.0).round() as u32).max(1) * 2;
        let is_original = (even(width), even(height)) == (width, height);
        Rendition {
            rung,
            width: even(width),
            height: even(height),
            fields: (appearance.kept_fields(height)).filter(|_| has_fields && is_original),
        }
    };
    original.into_iter().chain(scaled).map(rendition).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::film::appearance::Appearance;

    fn sizes(width: u32, height: u32, shape: &str, ladder: &str) -> String {
        let video = Video {
            width,
            height,
            time_base: "1/25".parse().unwrap(),
            frame_rate: "25/1".parse().unwrap(),
            appearance: Appearance {
                pixel_shape: shape.parse().ok(),
                ..Appearance::default()
            },
        };
        let settings = Settings {
            ladder: ladder.split(',').flat_map(str::parse).collect(),
            ..Settings::default()
        };
        let shown = |it: &Rendition| {
            let kbps = it.rung.kbps.unwrap_or(0);
            format!("{} {}x{} {kbps}; ", it.name(), it.width, it.height)
        };
        renditions(&video, &settings).iter().map(shown).collect()
    }

    #[test]
    fn a_picture_fits_into_each_rung_and_is_never_enlarged() {
        let ladder = "480p:1M,1080p:5M,720p:2.5M";
        let all = "1080p 1920x1080 5000; 720p 1280x720 2500; 480p 854x480 1000; ";
        assert_eq!(sizes(1920, 1080, "", ladder), all);
        let wide = "1080p 1920x800 5000; 720p 1280x534 2500; 480p 854x356 1000; ";
        assert_eq!(sizes(1920, 800, "", ladder), wide);
        let upright = "720p 720x1280 2500; 480p 480x854 1000; ";
        assert_eq!(sizes(720, 1280, "", ladder), upright);
        let anamorphic = "576p 720x576 2500; 480p 600x480 1000; ";
        assert_eq!(sizes(720, 576, "64/45", ladder), anamorphic);
        assert_eq!(sizes(320, 180, "", ladder), "180p 320x180 1000; ");
        assert_eq!(sizes(161, 97, "", ""), "98p 162x98 0; ");
    }

    #[test]
    fn a_rung_needs_its_units() {
        for bad in ["720", "p", "0p", "720p:", "720p:3", "720p:-1M", "720p:NaNk"] {
            assert!(bad.parse::<Rung>().is_err(), "{bad}");
        }
    }
}
