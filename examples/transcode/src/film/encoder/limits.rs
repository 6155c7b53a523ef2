//! Refuses the settings that an encoder would ignore, and knows what it cannot keep of a film.

use super::family::{self, Family};
use super::option::EncoderOption;
use crate::ffmpeg::Failure;
use crate::film::appearance::Appearance;
use crate::film::cause::Cause;
use crate::film::codec::Codec;
use crate::film::property::Property;
use crate::film::settings::Settings;
use serde::{Deserialize, Serialize};

/// The default of `--preset`, which an encoder without speeds accepts.
const NEUTRAL_PRESET: &str = "medium";

/// Fails with advice if the encoder cannot follow the other settings.
pub(crate) fn check_settings(settings: &Settings) -> Result<(), Failure> {
    check_codec(settings)
        .and_then(|()| check_rate(settings))
        .and_then(|()| check_constant_quality(settings))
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
    let has_bit_rate = settings.has_bit_rates();
    if let Some(option) = choice.options.iter().find(|option| option.sets_rate()) {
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

/// Fails for an option with which the encoder would silently replace a constant quality by its default rate.
fn check_constant_quality(settings: &Settings) -> Result<(), String> {
    let options = &settings.encoder.options;
    let family = settings.encoder.family(settings.codec);
    let has_average = settings.crf.is_none() && settings.has_bit_rates()
        || options.iter().any(|option| option.key == "b");
    if has_average {
        return Ok(());
    }
    let has_own_rate = options.iter().any(EncoderOption::sets_rate);
    for option in options {
        let is_translated_mode = matches!(
            (family, &*option.value),
            (Family::Nvenc, "vbr") | (Family::Amf, "cqp") | (Family::OpenH264, "quality")
        );
        let advice = if option.sets_mode() && !is_translated_mode && !has_own_rate {
            "a value for that mode, such as --encoder-option b=5M or qp=24"
        } else if family == Family::Qsv && option.key == "maxrate" {
            "an average, such as --encoder-option b=5M"
        } else {
            continue;
        };
        return Err(format!(
            "--encoder-option {option} turns off the constant quality of --crf; add {advice}"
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

/// What an encoder cannot keep although the usual one of its codec does. The result and its checks then do without.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Shortcomings {
    /// The result gets 8 bits and the colors of `--sdr`.
    pub(crate) needs_sdr: bool,
    /// The result has no closed captions, even in H.264.
    pub(crate) loses_captions: bool,
}

impl Shortcomings {
    pub(crate) fn of(settings: &Settings) -> Self {
        let family = settings.encoder.family(settings.codec);
        let passes_captions = matches!(family, Family::Usual | Family::Nvenc | Family::Qsv);
        // A list in --drop accepts no further loss.
        let may_convert = settings.tracks.may_drop(Property::Default);
        Self {
            needs_sdr: !writes_ten_bits(settings) && !settings.eight_bit && may_convert,
            loses_captions: settings.codec == Codec::H264 && !passes_captions,
        }
    }
}

/// Hardware for H.264 rarely has 10 bits, and nothing is known about the encoders without a family.
fn writes_ten_bits(settings: &Settings) -> bool {
    match settings.encoder.family(settings.codec) {
        Family::Usual => true,
        Family::Other => false,
        _ => settings.codec != Codec::H264,
    }
}

/// Fails with advice if the encoder would lose the depth of this film, and no option accepts that.
pub(crate) fn check_film(appearance: &Appearance, settings: &Settings) -> Result<(), Failure> {
    if settings.keeps_depth(appearance) && !writes_ten_bits(settings) {
        return Err(Cause::NeedsCodec.refusal(format_args!(
            "{} is not known to write the 10 bits of the film; add --sdr, or leave out --encoder",
            settings.encoder.name(settings.codec)
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::film::settings::parsed as settings;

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
            ("--encoder h264_nvenc --encoder-option rc=vbr --crf 20", ""),
            ("--encoder h264_nvenc --encoder-option rc=cbr", "a value"),
            (
                "--encoder h264_nvenc --encoder-option rc=cbr --ladder 720p:1M",
                "",
            ),
            (
                "--encoder h264_nvenc --encoder-option rc=constqp --encoder-option qp=20",
                "",
            ),
            (
                "--encoder h264_qsv --encoder-option maxrate=5M",
                "an average",
            ),
            (
                "--encoder h264_qsv --encoder-option maxrate=5M --encoder-option b=3M",
                "",
            ),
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
    fn ten_bits_become_sdr_if_the_encoder_lacks_them_and_no_option_objects() {
        let deep = Appearance {
            deep: true,
            ..Appearance::default()
        };
        for (options, needs_sdr, refusal) in [
            ("", false, ""),
            ("--encoder hevc_nvenc --codec hevc", false, ""),
            ("--encoder h264_nvenc", true, ""),
            ("--encoder libkvazaar --codec hevc", true, ""),
            ("--encoder h264_nvenc --drop default,sound", true, ""),
            ("--encoder h264_nvenc --eight-bit", false, ""),
            ("--encoder h264_nvenc --drop none", false, "add --sdr"),
            ("--encoder h264_nvenc --drop data --sdr", false, ""),
        ] {
            let settings = settings(options).within_encoder();
            let found = settings.tracks.shortcomings.needs_sdr;
            assert_eq!(found, needs_sdr, "{options}");
            let found = check_film(&deep, &settings).err();
            assert_refusal(found.map(|failure| failure.to_string()), refusal, options);
        }
    }
}
