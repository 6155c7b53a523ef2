//! Copies tracks instead of encoding them: `--copy-same-codec`, `--only-if-smaller` and `--audio-codec copy`.
//!
//! A worker copies the sound of a film that is encoded. The client copies a film whose picture is not: it has the source, and
//! sending that to a worker and back would take longer than the copy. This file has the decisions, which are pure.

pub(super) mod comparison;
pub(crate) mod film;
mod forecast;
pub(crate) mod sound;

pub(crate) use forecast::Forecast;

use super::ladder;
use super::losses;
use super::property::Property;
use super::settings::{AudioCodec, Package, Settings};
use super::tracks::Track;
use crate::ffmpeg::streams::Streams;
use serde::{Deserialize, Serialize};

/// The audio codecs that both MP4 and Matroska hold, as ffprobe names them.
const MP4_AUDIO: [&str; 8] = ["aac", "ac3", "alac", "dts", "eac3", "flac", "mp3", "opus"];
/// Those that only Matroska holds.
const MATROSKA_AUDIO: &str = "mlp mp1 mp2 truehd tta vorbis wavpack pcm_f32le pcm_f64le pcm_s16be pcm_s16le pcm_s24be pcm_s24le \
                              pcm_s32be pcm_s32le pcm_u8";
/// The video codecs that players expect in MP4.
const MP4_VIDEO: [&str; 5] = ["av1", "h264", "hevc", "mpeg4", "vp9"];
/// The pixel formats that an encoded result has too, apart from their range.
const PIXEL_FORMATS: [&str; 3] = ["yuv420p", "yuvj420p", "yuv420p10le"];

/// Why and how the picture of a result is a copy. It is a part of the record of a film.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Copied {
    /// It has the wanted codec.
    SameCodec,
    /// Encoding does not save enough, so the result has the tracks of the source.
    Tracks,
    /// For the same reason, the result is the file of the source.
    File,
}

impl Copied {
    pub(crate) fn note(self) -> &'static str {
        match self {
            Self::SameCodec => "The video is copied, because it has the wanted codec.",
            Self::Tracks => "The tracks are copied, because encoding does not save a tenth.",
            Self::File => "The file is copied, because a conversion does not save a tenth.",
        }
    }
}

/// A result whose picture is a copy.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CopySummary {
    pub(crate) kind: Copied,
    /// The properties of the source that the result lacks.
    pub(crate) left_out: Vec<Property>,
}

/// Whether a result saves the tenth that `--only-if-smaller` demands.
pub(crate) fn saves_enough(result_bytes: u64, source_bytes: u64) -> bool {
    u128::from(result_bytes) * 10 <= u128::from(source_bytes) * 9
}

/// Returns the request that a copy of the picture would undo, whatever its codec is.
pub(crate) fn undone_request(streams: &Streams, settings: &Settings) -> Option<&'static str> {
    let video = &streams.video;
    let appearance = &video.appearance;
    let size = appearance.size(video.width, video.height);
    let renditions = ladder::renditions(video, settings);
    if settings.package().is_stream() {
        Some("it becomes segments")
    } else if settings.is_directory() {
        Some("--ladder has several sizes")
    } else if (renditions.iter()).any(|rendition| (rendition.width, rendition.height) != size) {
        Some("--ladder changes its size")
    } else if settings.has_bit_rates() {
        Some("--ladder has a bit rate")
    } else if appearance.is_tone_mapped && settings.tracks.sdr {
        Some("--sdr changes its colors")
    } else if appearance.deep && !settings.for_copy().keeps_depth(appearance) {
        Some("it has more than 8 bits")
    } else {
        None
    }
}

/// Returns why the picture of a film is not yet the wanted one.
pub(crate) fn reason_to_encode(streams: &Streams, settings: &Settings) -> Option<String> {
    let renditions = ladder::renditions(&streams.video, settings);
    let is_progressive = (renditions.iter()).all(|rendition| rendition.fields.is_none());
    if streams.codec != settings.codec.name_in_ffmpeg() {
        Some(format!("its codec is {}", streams.codec))
    } else if let Some(request) = undone_request(streams, settings) {
        Some(request.to_owned())
    } else if !PIXEL_FORMATS.contains(&&*streams.pixel_format) {
        Some(format!("its pixels are {}", streams.pixel_format))
    } else if streams.video.appearance.fields.is_some() && is_progressive {
        Some("it is interlaced".to_owned())
    } else {
        None
    }
}

/// Whether `--copy-same-codec` applies to a film.
pub(crate) fn is_picture_copied(streams: &Streams, settings: &Settings) -> bool {
    settings.copy_same_codec && reason_to_encode(streams, settings).is_none()
}

/// Whether a result in this form can hold an audio track as it is. Segments are for browsers, which all play only AAC-LC.
fn holds(package: Package, track: &Track) -> bool {
    let codec = &*track.codec;
    match package {
        Package::Mp4 => MP4_AUDIO.contains(&codec),
        Package::Mkv => {
            MP4_AUDIO.contains(&codec) || MATROSKA_AUDIO.split(' ').any(|name| name == codec)
        }
        Package::Hls | Package::Dash => false,
    }
}

/// Whether `--audio-codec copy` applies to a track in a result of this form.
pub(crate) fn is_sound_copied(settings: &Settings, package: Package, track: &Track) -> bool {
    settings.audio_codec == AudioCodec::Copy && holds(package, track)
}

/// Whether `--audio-codec copy` makes a film Matroska for this track. The PCM of a camera does not, because galleries read MP4.
pub(super) fn needs_matroska(settings: &Settings, track: &Track) -> bool {
    let is_of_camera = track.codec.starts_with("pcm_") && track.channels <= 2;
    is_sound_copied(settings, Package::Mkv, track) && !holds(Package::Mp4, track) && !is_of_camera
}

/// Returns the note for the audio track with this number, which was to be copied and is not.
pub(super) fn note_on_encoded_sound(number: usize, track: &Track, package: Package) -> String {
    let reason = if package.is_stream() {
        "all browsers play that in segments"
    } else if holds(package, track) {
        "it has errors, changes its format, or would not stay in step"
    } else if holds(Package::Mkv, track) {
        "MP4 cannot hold it; --package mkv keeps it"
    } else {
        "the container cannot hold it"
    };
    format!(
        "Audio track {number} ({}) became AAC, because {reason}.",
        track.codec
    )
}

/// Returns the form for a copy of all tracks: the requested one, or else MP4 if that holds them.
fn package_for_tracks(streams: &Streams, settings: &Settings) -> Package {
    let fits_mp4 = MP4_VIDEO.contains(&&*streams.codec)
        && streams.audio.iter().all(|track| holds(Package::Mp4, track));
    if fits_mp4 || settings.package.is_some() {
        losses::package(streams, settings)
    } else {
        Package::Mkv
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::film::appearance::FieldOrder;
    use crate::film::settings::parsed as settings;

    fn hevc_720p() -> Streams {
        let video = serde_json::json!({
            "width": 1280, "height": 720, "time_base": "1/25".parse::<crate::film::ratio::Ratio>().unwrap(),
            "frame_rate": "25/1".parse::<crate::film::ratio::Ratio>().unwrap(),
            "appearance": crate::film::appearance::Appearance::default(),
        });
        let streams = serde_json::json!({
            "video": video, "pictures": 1, "audio": [], "subtitles": [], "covers": [], "attachments": [], "tags": [],
            "chapters": [], "codec": "hevc", "pixel_format": "yuv420p",
        });
        serde_json::from_value(streams).unwrap()
    }

    #[test]
    fn a_picture_is_copied_only_if_no_option_changes_it() {
        type Change = fn(&mut Streams);
        let plain: Change = |_| {};
        let deep: Change = |film| film.video.appearance.deep = true;
        let cases: [(Change, &str, Option<&str>); 12] = [
            (plain, "--crf 40 --sdr --eight-bit", None),
            (plain, "--ladder 1080p", None),
            (deep, "", None),
            (
                |film| film.codec = "vp9".into(),
                "",
                Some("its codec is vp9"),
            ),
            (plain, "--ladder 480p", Some("--ladder changes its size")),
            (plain, "--ladder 720p:1M", Some("--ladder has a bit rate")),
            (
                plain,
                "--ladder 2160p,1080p",
                Some("--ladder has several sizes"),
            ),
            (plain, "--package hls", Some("it becomes segments")),
            (deep, "--sdr", Some("it has more than 8 bits")),
            (
                |film| film.video.appearance.is_tone_mapped = true,
                "--sdr",
                Some("--sdr changes its colors"),
            ),
            (
                |film| film.pixel_format = "yuv444p".into(),
                "",
                Some("its pixels are yuv444p"),
            ),
            (
                |film| film.video.appearance.fields = Some(FieldOrder::TopFirst),
                "",
                Some("it is interlaced"),
            ),
        ];
        for (change, options, expected) in cases {
            let mut film = hevc_720p();
            change(&mut film);
            let reason = reason_to_encode(&film, &settings(&format!("--codec hevc {options}")));
            assert_eq!(reason.as_deref(), expected, "{options}");
        }
    }

    #[test]
    fn exactly_a_tenth_is_enough() {
        assert!(saves_enough(900, 1000) && !saves_enough(901, 1000));
    }

    #[test]
    fn unused_options_leave_the_stored_settings_as_they_were() {
        let json = serde_json::to_string(&settings("")).unwrap();
        for name in [
            "copy_same_codec",
            "only_if_smaller",
            "audio_codec",
            "sdr",
            "encoder",
        ] {
            assert!(!json.contains(name), "{json}");
        }
    }
}
