//! The settings of a film. Every chunk uses the same, and so does the run without a queue that the result is compared
//! with.

use super::appearance::Appearance;
use super::codec::{Codec, PRESETS};
use super::encoder::{EncoderChoice, Shortcomings};
use super::ladder::Rung;
use super::quality::Target;
use super::tracks::Selection;
use clap::{Args as _, FromArgMatches as _};
use serde::{Deserialize, Serialize};
use std::ffi::OsStr;

/// Settings of an encode. They are part of the identity of a run: other settings are another film.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, clap::Args)]
#[serde(default)]
pub struct Settings {
    /// The renditions, such as 1080p:5M,720p:3M or 720p,480p; by default one in the size of the source
    ///
    /// With bit rates, each chunk is encoded in two passes. With --crf and with AV1, it is encoded with constant
    /// quality, which the encoder lowers to stay near the bit rate. Pictures are never enlarged.
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "LINESp[:RATE]",
        help_heading = "Picture"
    )]
    pub ladder: Vec<Rung>,
    /// The video codec
    #[arg(long, value_enum, default_value = "h264", help_heading = "Picture")]
    pub codec: Codec,
    /// Another encoder than the usual one
    #[command(flatten)]
    #[serde(flatten)]
    pub encoder: EncoderChoice,
    /// Copy video that already has the wanted codec, size and colors, instead of encoding it
    #[arg(long, help_heading = "Picture")]
    #[serde(skip_serializing_if = "is_default")]
    pub copy_same_codec: bool,
    /// If encoding does not save a tenth, copy the tracks or the file of the source instead
    #[arg(long, help_heading = "Picture")]
    #[serde(skip_serializing_if = "is_default")]
    pub only_if_smaller: bool,
    /// The form of the result; by default that of the output's extension, or else mp4, and mkv for a film whose subtitles or
    /// fonts MP4 cannot hold
    #[arg(long, value_enum)]
    pub package: Option<Package>,
    /// The least quality of each chunk, such as ssim=0.98 or psnr=42; a chunk below it is encoded again
    #[arg(long, value_name = "METRIC=VALUE", help_heading = "Picture")]
    pub quality: Option<Target>,
    /// The tracks to keep
    #[command(flatten)]
    #[serde(flatten)]
    pub tracks: Selection,
    /// The speed of the encoder: slower is smaller
    #[arg(long, default_value = "medium", value_parser = PRESETS, help_heading = "Picture")]
    pub preset: String,
    /// Constant quality: lower is better; by default 22 for h264, 26 for hevc, and 32 for av1 and vp9
    #[arg(long, value_parser = clap::value_parser!(u32).range(0..=63), help_heading = "Picture")]
    pub crf: Option<u32>,
    /// Write 8 bits even if the source has more; few devices play H.264 with 10 bits
    #[arg(long, help_heading = "Picture")]
    pub eight_bit: bool,
    /// Encode the sound, or copy each track that the container can hold
    #[arg(long, value_enum, default_value = "aac", help_heading = "Tracks")]
    #[serde(skip_serializing_if = "is_default")]
    pub audio_codec: AudioCodec,
    /// Bit rate of the sound for each pair of channels, in kbit/s
    #[arg(long, default_value_t = 160, value_parser = clap::value_parser!(u32).range(16..=1024), help_heading = "Tracks")]
    pub audio_kbps: u32,
    /// Threads of one chunk's encoder; 0 lets the encoder take all cores
    #[arg(long, default_value_t = 1, help_heading = "Chunks")]
    pub threads: u32,
    /// Least length of a chunk in seconds; by default between 1 and 10: a 30th of the film and less at its end, or in a
    /// local batch the share of one core
    #[arg(long, help_heading = "Chunks")]
    pub chunk_seconds: Option<u32>,
    /// Start chunks at scene cuts where possible, and not only at key frames; this decodes the source before the split
    #[arg(long, help_heading = "Chunks")]
    pub scene_cuts: bool,
    /// Transcode a damaged or incomplete film as far as it can be read
    #[arg(long)]
    pub accept_damage: bool,
    /// Whether the quality of the chunks is measured even without a target.
    #[arg(skip)]
    pub measure: bool,
    /// Whether nobody checks the result. Only the benchmark sets this.
    #[arg(skip)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skips_checks: bool,
}

/// A setting that version 0.1.2 lacks is stored only if it is used, so that the keys and records of other films stay the same.
pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The values of `--audio-codec`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "the help of the option describes them")]
pub enum AudioCodec {
    #[default]
    Aac,
    Copy,
}

/// The form of the result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum Package {
    /// An MP4 file for each rendition
    Mp4,
    /// A Matroska file for each rendition
    Mkv,
    /// A directory of CMAF segments; players open master.m3u8
    Hls,
    /// The same directory; players open manifest.mpd
    Dash,
}

impl Package {
    /// Whether the result consists of segments.
    pub fn is_stream(self) -> bool {
        matches!(self, Self::Hls | Self::Dash)
    }

    /// Returns the form of a file with this extension, if a result can have it.
    pub(crate) fn of_extension(extension: &OsStr) -> Option<Self> {
        let mut forms = [Self::Mp4, Self::Mkv].into_iter();
        forms.find(|form| extension.eq_ignore_ascii_case(form.extension()))
    }

    /// Returns the extension of a file that contains a rendition.
    pub fn extension(self) -> &'static str {
        match self {
            Self::Mkv => "mkv",
            _ => "mp4",
        }
    }
}

impl Settings {
    /// Returns the form of the result, unless the film needs Matroska. The settings of a recipe have the final form.
    pub fn package(&self) -> Package {
        self.package.unwrap_or(Package::Mp4)
    }

    /// Returns the same settings for a result in this form.
    pub(crate) fn with_package(&self, package: Package) -> Self {
        Self {
            package: Some(package),
            ..self.clone()
        }
    }

    /// Returns the settings of a user for an encoded result, which does without what its encoder cannot keep.
    #[must_use]
    pub fn within_encoder(mut self) -> Self {
        self.tracks.shortcomings = Shortcomings::of(&self);
        self
    }

    /// Returns the same settings for a result whose picture is a copy, and needs no encoder.
    pub(crate) fn for_copy(&self) -> Self {
        let mut settings = self.clone();
        settings.tracks.shortcomings = Shortcomings::default();
        settings
    }

    /// Whether an encoded result of pictures with this appearance has 10 bits.
    pub(crate) fn keeps_depth(&self, appearance: &Appearance) -> bool {
        appearance.deep && !self.eight_bit && !self.tracks.becomes_sdr()
    }

    /// Whether `--ladder` has bit rates.
    pub(crate) fn has_bit_rates(&self) -> bool {
        self.ladder.iter().any(|rung| rung.kbps.is_some())
    }

    /// Whether the result is a directory and not a file.
    pub fn is_directory(&self) -> bool {
        self.package().is_stream() || self.ladder.len() > 1
    }
}

impl Default for Settings {
    fn default() -> Self {
        let matches = Self::augment_args(clap::Command::new("")).get_matches_from([""]);
        Self::from_arg_matches(&matches).expect("no option is required")
    }
}

/// Returns the settings for these options of a command line.
#[cfg(test)]
pub(super) fn parsed(options: &str) -> Settings {
    let command = Settings::augment_args(clap::Command::new("run").no_binary_name(true));
    let matches = command.try_get_matches_from(options.split_whitespace());
    Settings::from_arg_matches(&matches.unwrap()).unwrap()
}
