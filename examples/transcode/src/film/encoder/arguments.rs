//! Translates the settings into the options of an encoder that is not the usual one, and adds those of the user.
//!
//! The options for hardware follow `nvenc.c`, `qsvenc.c`, `amfenc_*.c` and `videotoolboxenc.c` in ffmpeg's libavcodec.

use super::family::Family;
use super::option::EncoderOption;
use crate::film::codec::{Codec, Encoding, PEAK, Rate};

// The speed of each family for each of `PRESETS`.
const NVENC_SPEEDS: [&str; 10] = ["p1", "p1", "p2", "p3", "p3", "p4", "p5", "p6", "p7", "p7"];
const QSV_SPEEDS: [u32; 10] = [7, 7, 7, 6, 5, 4, 3, 2, 1, 1];
const AOM_SPEEDS: [u32; 10] = [8, 8, 7, 6, 6, 5, 4, 3, 2, 1];
const RAV1E_SPEEDS: [u32; 10] = [10, 10, 9, 8, 7, 6, 5, 4, 3, 1];
/// The highest quantizer of AV1.
const AV1_QUANTIZER_MAX: u32 = 255;
/// The highest quality level that ffmpeg passes to Quick Sync, for all codecs.
const QSV_LEVEL_MAX: u32 = 51;
/// The most frames from one key frame to the next, as with x264. Several encoders would take the 12 of ffmpeg.
const GROUP_FRAMES: u32 = 250;

/// The options of ffmpeg for one encoder, and their values.
#[derive(Debug, Default)]
pub(crate) struct Arguments(Vec<(String, String)>);

impl Arguments {
    pub(crate) fn add(&mut self, name: &str, value: &dyn ToString) {
        self.0.push((name.to_owned(), value.to_string()));
    }

    /// Adds an option of the user. It replaces one with the same key, or continues its list of parameters.
    pub(crate) fn apply(&mut self, option: &EncoderOption) {
        let has_key =
            |name: &str| name.trim_start_matches('-').trim_end_matches(":v") == option.key;
        let position = self.0.iter().position(|(name, _)| has_key(name));
        let value = match position.map(|at| self.0.remove(at)) {
            Some((_, earlier)) if option.is_list() => format!("{earlier}:{}", option.value),
            _ => option.value.clone(),
        };
        self.add(&format!("-{}:v", option.key), &value);
    }

    pub(crate) fn into_words(self) -> impl Iterator<Item = String> {
        self.0.into_iter().flat_map(|(name, value)| [name, value])
    }
}

/// Adds the options of an encoder that is not the usual one. `limits` has refused the settings that it ignores.
pub(crate) fn add_named(arguments: &mut Arguments, encoding: &Encoding<'_>) {
    let settings = encoding.settings;
    let choice = &settings.encoder;
    let family = choice.family(settings.codec);
    arguments.add("-c:v", &choice.name(settings.codec));
    add_format(arguments, family, encoding);
    add_speed(arguments, family, encoding.speed());
    if !choice.options.iter().any(EncoderOption::sets_rate) {
        match encoding.rate {
            Rate::Quality(crf) => add_quality(arguments, family, encoding, crf),
            Rate::Average(kbps) => add_average(arguments, family, encoding, kbps),
        }
    }
    let is_stream = settings.package().is_stream();
    if !is_stream && (family.is_hardware() || family == Family::Other) {
        arguments.add("-g", &GROUP_FRAMES);
    }
    match family {
        // A segment, and a player that seeks, must be able to begin at each key frame.
        Family::Qsv => arguments.add("-flags:v", &"+cgop"),
        Family::Nvenc if is_stream => arguments.add("-no-scenecut", &1),
        // ffmpeg can fail when it adds closed captions to the packets of this encoder.
        Family::VideoToolbox if settings.codec == Codec::H264 => arguments.add("-a53cc", &0),
        _ => {}
    }
}

/// Names the format of the pixels, because ffmpeg then warns if it has to choose another.
fn add_format(arguments: &mut Arguments, family: Family, encoding: &Encoding<'_>) {
    let format = match family {
        // Some take only NV12, to which ffmpeg converts without a loss.
        Family::Other => return,
        _ if encoding.is_deep && family.is_hardware() => "p010le",
        _ if encoding.is_deep => "yuv420p10le",
        _ if family.is_hardware() => "nv12",
        _ => "yuv420p",
    };
    arguments.add("-pix_fmt", &format);
    if family == Family::VideoToolbox && encoding.is_deep {
        arguments.add("-profile:v", &"main10");
    }
}

fn add_speed(arguments: &mut Arguments, family: Family, speed: usize) {
    match family {
        Family::Nvenc => arguments.add("-preset", &NVENC_SPEEDS[speed]),
        Family::Qsv => arguments.add("-preset", &QSV_SPEEDS[speed]),
        Family::Amf => {
            let name = match speed {
                0..=3 => "speed",
                4..=5 => "balanced",
                _ => "quality",
            };
            arguments.add("-quality", &name);
        }
        Family::Aom => {
            arguments.add("-cpu-used", &AOM_SPEEDS[speed]);
            arguments.add("-row-mt", &1);
        }
        Family::Rav1e => arguments.add("-speed", &RAV1E_SPEEDS[speed]),
        Family::Usual | Family::VideoToolbox | Family::OpenH264 | Family::Other => {}
    }
}

fn add_quality(arguments: &mut Arguments, family: Family, encoding: &Encoding<'_>, crf: u32) {
    let codec = encoding.settings.codec;
    let limit_kbps = encoding.rendition.rung.kbps;
    // Most encoders read 0 as the absence of the option.
    let crf = crf.max(1);
    let scaled = |highest: u32| (crf.saturating_mul(highest) / codec.crf().1).max(1);
    let quantizer = if codec == Codec::Av1 {
        scaled(AV1_QUANTIZER_MAX)
    } else {
        crf
    };
    match family {
        Family::Nvenc => {
            arguments.add("-rc", &"vbr");
            arguments.add("-cq", &crf);
            arguments.add("-b:v", &0);
            if let Some(kbps) = limit_kbps {
                arguments.add("-maxrate", &format!("{kbps}k"));
            }
        }
        Family::Qsv => arguments.add("-global_quality:v", &scaled(QSV_LEVEL_MAX)),
        Family::Amf => {
            arguments.add("-rc", &"cqp");
            arguments.add("-qp_i", &quantizer);
            arguments.add("-qp_p", &quantizer);
            if codec == Codec::H264 {
                arguments.add("-qp_b", &quantizer);
            }
        }
        // Its scale is from 1 to 100, and higher is better.
        Family::VideoToolbox => arguments.add("-q:v", &101_u32.saturating_sub(scaled(100))),
        Family::Aom => {
            arguments.add("-crf", &crf);
            arguments.add("-b:v", &format!("{}k", limit_kbps.unwrap_or(0)));
        }
        Family::Rav1e => arguments.add("-qp", &quantizer),
        Family::OpenH264 => {
            arguments.add("-qmin", &quantizer);
            arguments.add("-qmax", &quantizer);
        }
        Family::Usual | Family::Other => {}
    }
}

fn add_average(arguments: &mut Arguments, family: Family, encoding: &Encoding<'_>, kbps: u32) {
    arguments.add("-b:v", &format!("{kbps}k"));
    if family.has_two_passes() {
        arguments.add("-pass", &encoding.pass);
        arguments.add("-passlogfile", &encoding.rendition.name());
        return;
    }
    // A peak above the average selects a variable bit rate in all families.
    let peak_kbps = u64::from(kbps) * u64::from(PEAK);
    arguments.add("-maxrate", &format!("{peak_kbps}k"));
    arguments.add("-bufsize", &format!("{}k", 2 * peak_kbps));
}

#[cfg(test)]
mod tests {
    use super::super::trial::{small, with_encoding};
    use crate::film::settings::parsed as settings;

    fn words(options: &str, is_deep: bool) -> String {
        let settings = settings(options);
        with_encoding(&settings, &small(&settings), is_deep, |encoding| {
            let words: Vec<String> = encoding.arguments().into_words().collect();
            words.join(" ").replace("-threads 1 ", "")
        })
    }

    #[test]
    fn each_family_gets_its_own_options() {
        for (options, expected) in [
            (
                "--encoder h264_nvenc",
                "-c:v h264_nvenc -pix_fmt nv12 -preset p4 -rc vbr -cq 22 -b:v 0 -g 250",
            ),
            (
                "--encoder h264_nvenc --crf 0 --ladder 720p:3M --preset slow --package hls",
                "-g 50 -keyint_min 50 -c:v h264_nvenc -pix_fmt nv12 -preset p5 -rc vbr -cq 1 -b:v 0 -maxrate 3000k -no-scenecut 1",
            ),
            (
                "--encoder av1_qsv --codec av1 --crf 63",
                "-c:v av1_qsv -pix_fmt nv12 -preset 4 -global_quality:v 51 -g 250 -flags:v +cgop",
            ),
            (
                "--encoder av1_qsv --codec av1 --ladder 720p:3M",
                "-c:v av1_qsv -pix_fmt nv12 -preset 4 -b:v 3000k -maxrate 6000k -bufsize 12000k -g 250 -flags:v +cgop",
            ),
            (
                "--encoder h264_amf --preset veryslow",
                "-c:v h264_amf -pix_fmt nv12 -quality quality -rc cqp -qp_i 22 -qp_p 22 -qp_b 22 -g 250",
            ),
            (
                "--encoder h264_videotoolbox",
                "-c:v h264_videotoolbox -pix_fmt nv12 -q:v 58 -g 250 -a53cc 0",
            ),
            (
                "--encoder librav1e --codec av1",
                "-c:v librav1e -pix_fmt yuv420p -speed 6 -qp 129",
            ),
            (
                "--encoder h264_omx --ladder 720p:1M",
                "-c:v h264_omx -b:v 1000k -maxrate 2000k -bufsize 4000k -g 250",
            ),
        ] {
            assert_eq!(words(options, false), expected);
        }
        assert_eq!(
            words("--encoder hevc_videotoolbox --codec hevc", true),
            "-c:v hevc_videotoolbox -pix_fmt p010le -profile:v main10 -q:v 51 -g 250"
        );
    }

    #[test]
    fn an_option_replaces_a_value_or_continues_a_list() {
        for (options, expected) in [
            (
                "--encoder libx264",
                "-crf 22 -preset medium -c:v libx264 -x264-params fps=25/1:stitchable=1",
            ),
            (
                "--encoder-option x264-params=ref=1 --encoder-option preset=fast --encoder-option x264-params=me=dia",
                "-crf 22 -c:v libx264 -preset:v fast -x264-params:v fps=25/1:stitchable=1:ref=1:me=dia",
            ),
            (
                "--encoder h264_nvenc --encoder-option b=2M",
                "-c:v h264_nvenc -pix_fmt nv12 -preset p4 -g 250 -b:v 2M",
            ),
            (
                "--encoder h264_nvenc --encoder-option rc=vbr --encoder-option g=60",
                "-c:v h264_nvenc -pix_fmt nv12 -preset p4 -cq 22 -b:v 0 -rc:v vbr -g:v 60",
            ),
        ] {
            assert_eq!(words(options, false), expected);
        }
    }
}
