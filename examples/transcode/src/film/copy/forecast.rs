//! Predicts from the header of a film what is copied, and why.

use super::{holds, is_picture_copied, reason_to_encode, undone_request};
use crate::ffmpeg::streams::Streams;
use crate::film::losses;
use crate::film::settings::{AudioCodec, Settings};

/// What a dry run says about the picture of a film.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Forecast {
    pub(crate) is_copy: bool,
    /// Why, if an option lets it depend on the film.
    pub(crate) reasons: Vec<String>,
}

impl Forecast {
    pub(crate) fn new(streams: &Streams, settings: &Settings) -> Self {
        let is_copy = is_picture_copied(streams, settings);
        let mut reasons = Vec::new();
        if is_copy {
            reasons.push(format!("it is {} already", settings.codec.name()));
            if settings.only_if_smaller {
                reasons.push("as a file if that is smaller".to_owned());
            }
        } else if settings.copy_same_codec {
            reasons.extend(reason_to_encode(streams, settings));
        } else if streams.video.appearance.is_tone_mapped {
            reasons.push("its colors become SDR".to_owned());
        }
        if settings.only_if_smaller && !is_copy && undone_request(streams, settings).is_none() {
            reasons.push("copied if encoding does not save a tenth".to_owned());
        }
        if settings.audio_codec == AudioCodec::Copy {
            let package = losses::package(streams, settings);
            let tracks = streams.audio.iter().zip(1..);
            for (track, number) in tracks.filter(|(track, _)| !holds(package, track)) {
                reasons.push(format!(
                    "audio track {number} ({}) becomes AAC",
                    track.codec
                ));
            }
        }
        Self { is_copy, reasons }
    }

    /// Returns the line of a dry run. `occasion` is the reason why the film needs work at all.
    pub(crate) fn line(&self, source: &str, result: &str, occasion: Option<&str>) -> String {
        let action = if self.is_copy { "copy" } else { "transcode" };
        let reasons = self.reasons.iter().map(String::as_str);
        let reasons: Vec<&str> = occasion.into_iter().chain(reasons).collect();
        let line = format!("{action:10} {source} → {result}");
        if reasons.is_empty() {
            return line;
        }
        format!("{line} ({})", reasons.join("; "))
    }
}
