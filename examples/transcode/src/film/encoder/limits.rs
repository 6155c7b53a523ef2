//! Refuses the settings and the films for which an encoder would ignore or lose something.

use super::family::{self, Family};
use crate::ffmpeg::Failure;
use crate::ffmpeg::streams::Streams;
use crate::film::cause::Cause;
use crate::film::codec::Codec;
use crate::film::settings::Settings;

/// The default of `--preset`, which an encoder without speeds accepts.
const NEUTRAL_PRESET: &str = "medium";

/// Fails with advice if the encoder cannot follow the other settings.
pub(crate) fn check_settings(settings: &Settings) -> Result<(), Failure> {
    check_codec(settings)
        .and_then(|()| check_rate(settings))
        .and_then(|()| check_features(settings))
        .map_err(Failure::Unreadable)
}

fn check_codec(settings: &Settings) -> Result<(), String> {
    let name = settings.encoder.name(settings.codec);
    let codec = family::codec_of(name)?;
    if codec != settings.codec {
        return Err(format!(
            "{name} writes {}, but --codec asks for {}; leave out one of the two options",
            codec.name(),
            settings.codec.name()
        ));
    }
    Ok(())
}

fn check_rate(settings: &Settings) -> Result<(), String> {
    let choice = &settings.encoder;
    let name = choice.name(settings.codec);
    let family = choice.family(settings.codec);
    let has_bit_rate = settings.ladder.iter().any(|rung| rung.kbps.is_some());
    if let Some(option) = choice.options.iter().find(|option| option.sets_rate()) {
        let option = String::from(option.clone());
        if family == Family::Usual {
            return Err(format!(
                "use --crf or a bit rate in --ladder instead of --encoder-option {option}"
            ));
        }
        if has_bit_rate || settings.crf.is_some() || settings.quality.is_some() {
            return Err(format!(
                "--encoder-option {option} replaces --crf, --quality and the bit rates of --ladder; use only one of them"
            ));
        }
        return Ok(());
    }
    // ffmpeg limits the level of Quick Sync to 51, which is not known to cover the range of VP9.
    let has_crf = family != Family::Other && name != "vp9_qsv";
    if !has_crf && (settings.crf.is_some() || !has_bit_rate) {
        return Err(format!(
            "--crf and its default have no translation for {name}; give it only a bit rate, as in --ladder 1080p:5M or \
             --encoder-option b=5M"
        ));
    }
    let can_limit = matches!(family, Family::Usual | Family::Nvenc | Family::Aom);
    if has_bit_rate && settings.crf.is_some() && !can_limit {
        return Err(format!(
            "{name} takes either --crf or the bit rates of --ladder; leave out one of them"
        ));
    }
    Ok(())
}

fn check_features(settings: &Settings) -> Result<(), String> {
    let name = settings.encoder.name(settings.codec);
    let family = settings.encoder.family(settings.codec);
    let lacks_speeds = matches!(
        family,
        Family::VideoToolbox | Family::OpenH264 | Family::Other
    );
    if lacks_speeds && settings.preset != NEUTRAL_PRESET {
        return Err(format!(
            "--preset has no translation for {name}; leave it out, or use --encoder-option"
        ));
    }
    // These may write their quality into the configuration of the decoder, which a film has only once.
    if settings.quality.is_some() && (family.is_hardware() || family == Family::Other) {
        return Err(format!(
            "--quality encodes some chunks with another quality, and those of {name} may then not fit together; leave it out"
        ));
    }
    if family == Family::OpenH264 && settings.package().is_stream() && settings.ladder.len() > 1 {
        return Err(format!(
            "{name} adds key frames at scene cuts, so the segments of several renditions would not match; use another encoder"
        ));
    }
    Ok(())
}

/// Fails with advice if the encoder would lose a property of this film that the usual encoder keeps.
pub(crate) fn check_film(streams: &Streams, settings: &Settings) -> Result<(), Failure> {
    let appearance = &streams.video.appearance;
    let needs = Needs {
        ten_bits: settings.keeps_depth(appearance),
        hdr_metadata: appearance.keeps_hdr_metadata(),
        captions: streams.has_captions,
    };
    match needs.unmet(settings) {
        Some(reason) => Err(Cause::NeedsCodec.refusal(reason)),
        None => Ok(()),
    }
}

/// Fails with advice if the encoder would miss a bit rate, because the frame rate of the film is not constant. Only the usual
/// encoders take the average as an option. The others get a guess of ffmpeg, with which libaom wrote a tenth of the bits.
pub(crate) fn check_frame_rate(is_constant: bool, settings: &Settings) -> Result<(), Failure> {
    let choice = &settings.encoder;
    let has_bit_rate = settings.ladder.iter().any(|rung| rung.kbps.is_some())
        || choice.options.iter().any(|option| option.key == "b");
    if is_constant || !has_bit_rate || choice.is_usual(settings.codec) {
        return Ok(());
    }
    Err(Cause::NeedsCodec.refusal(format_args!(
        "{} would miss the bit rate, because the frame rate of the film varies; leave out the bit rate or --encoder",
        choice.name(settings.codec)
    )))
}

/// What a result needs from its encoder.
#[derive(Clone, Copy, Debug)]
struct Needs {
    ten_bits: bool,
    hdr_metadata: bool,
    captions: bool,
}

impl Needs {
    fn unmet(self, settings: &Settings) -> Option<String> {
        let name = settings.encoder.name(settings.codec);
        let family = settings.encoder.family(settings.codec);
        let is_h264 = settings.codec == Codec::H264;
        let passes_captions = matches!(family, Family::Nvenc | Family::Qsv | Family::VideoToolbox);
        if family == Family::Usual {
            None
        } else if self.hdr_metadata {
            // Only the usual encoders take it as an option. For some others, newer versions of ffmpeg copy it from the frames.
            Some(format!(
                "{name} is not known to keep the HDR metadata of the film; add --sdr, or leave out --encoder"
            ))
        } else if self.ten_bits && (is_h264 || family == Family::Other) {
            Some(format!(
                "{name} is not known to write the 10 bits of the film; add --eight-bit, or --sdr for HDR"
            ))
        } else if self.captions && is_h264 && !passes_captions {
            // The checks expect them in every result in H.264.
            Some(format!(
                "{name} is not known to keep the closed captions of the film; leave out --encoder"
            ))
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::settings;
    use super::*;

    fn assert_refusal(found: Option<String>, expected: &str, options: &str) {
        let found = found.unwrap_or_default();
        assert_eq!(found.is_empty(), expected.is_empty(), "{options}: {found}");
        assert!(found.contains(expected), "{options}: {found}");
    }

    #[test]
    fn a_setting_without_a_translation_is_refused() {
        for (options, expected) in [
            ("--crf 20 --ladder 720p:1M --quality psnr=40", ""),
            ("--encoder hevc_qsv --codec av1", "writes HEVC"),
            ("--encoder-option crf=20", "use --crf"),
            ("--encoder-option x264-params=ref=1:qp=3", "use --crf"),
            ("--encoder h264_nvenc --encoder-option cq=20", ""),
            (
                "--encoder h264_nvenc --encoder-option cq=20 --crf 20",
                "only one",
            ),
            ("--encoder h264_nvenc --crf 20 --ladder 720p:1M", ""),
            ("--encoder h264_qsv --crf 20 --ladder 720p:1M", "either"),
            ("--encoder h264_omx", "only a bit rate"),
            ("--encoder h264_omx --ladder 720p:1M", ""),
            ("--encoder h264_omx --encoder-option b=1M", ""),
            ("--encoder vp9_qsv --codec vp9", "only a bit rate"),
            ("--encoder h264_videotoolbox --preset slow", "--preset"),
            ("--encoder h264_amf --quality psnr=40", "--quality"),
            ("--encoder libopenh264 --quality psnr=40", ""),
            (
                "--encoder libopenh264 --ladder 720p,480p --package hls",
                "key frames",
            ),
        ] {
            let found = check_settings(&settings(options)).err();
            assert_refusal(found.map(|failure| failure.to_string()), expected, options);
        }
    }

    #[test]
    fn another_encoder_needs_a_constant_frame_rate_for_a_bit_rate() {
        for (options, is_constant, is_accepted) in [
            ("--ladder 720p:1M", false, true),
            ("--encoder h264_qsv", false, true),
            ("--encoder h264_qsv --ladder 720p:1M", true, true),
            ("--encoder h264_qsv --ladder 720p:1M", false, false),
            ("--encoder h264_qsv --encoder-option b=1M", false, false),
        ] {
            let found = check_frame_rate(is_constant, &settings(options));
            assert_eq!(found.is_ok(), is_accepted, "{options}");
        }
    }

    #[test]
    fn a_film_that_would_lose_something_is_refused() {
        for (options, film, expected) in [
            ("", "deep hdr captions", ""),
            ("--encoder hevc_nvenc --codec hevc", "deep", ""),
            (
                "--encoder hevc_nvenc --codec hevc",
                "deep hdr",
                "HDR metadata",
            ),
            ("--encoder h264_nvenc", "deep", "10 bits"),
            ("--encoder libkvazaar --codec hevc", "deep", "10 bits"),
            ("--encoder h264_nvenc", "captions", ""),
            ("--encoder libopenh264", "captions", "captions"),
        ] {
            let needs = Needs {
                ten_bits: film.contains("deep"),
                hdr_metadata: film.contains("hdr"),
                captions: film.contains("captions"),
            };
            assert_refusal(needs.unmet(&settings(options)), expected, options);
        }
    }
}
