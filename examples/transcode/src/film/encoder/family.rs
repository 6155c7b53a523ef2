//! What the name of an encoder says about it.

use crate::film::codec::Codec;

/// The parts of the names of encoders, and their codecs.
const CODECS: [(&str, Codec); 6] = [
    ("264", Codec::H264),
    ("265", Codec::Hevc),
    ("hevc", Codec::Hevc),
    ("kvazaar", Codec::Hevc),
    ("av1", Codec::Av1),
    ("vp9", Codec::Vp9),
];
/// The ends of the names of encoders that take only frames in the memory of a GPU.
const GPU_FRAMES: [&str; 3] = ["_vaapi", "_vulkan", "_d3d12va"];
/// The starts of the names in HandBrake, and the ends of those in ffmpeg.
const HANDBRAKE_NAMES: [(&str, &str); 4] = [
    ("nvenc_", "nvenc"),
    ("qsv_", "qsv"),
    ("vce_", "amf"),
    ("vt_", "videotoolbox"),
];

/// Encoders that have the same options.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Family {
    /// The encoder that the codec has without `--encoder`.
    Usual,
    Nvenc,
    Qsv,
    Amf,
    VideoToolbox,
    Aom,
    Rav1e,
    OpenH264,
    /// Only the options that ffmpeg has for all encoders are known.
    Other,
}

impl Family {
    pub(super) fn of(name: &str, codec: Codec) -> Self {
        match name.rsplit('_').next().unwrap_or_default() {
            _ if name == codec.encoder() => Self::Usual,
            "nvenc" => Self::Nvenc,
            "qsv" => Self::Qsv,
            "amf" => Self::Amf,
            "videotoolbox" => Self::VideoToolbox,
            "libaom-av1" => Self::Aom,
            "librav1e" => Self::Rav1e,
            "libopenh264" => Self::OpenH264,
            _ => Self::Other,
        }
    }

    pub(super) fn is_hardware(self) -> bool {
        matches!(
            self,
            Self::Nvenc | Self::Qsv | Self::Amf | Self::VideoToolbox
        )
    }

    pub(super) fn has_two_passes(self) -> bool {
        matches!(self, Self::Usual | Self::Aom | Self::Rav1e)
    }
}

/// Returns the codec that an encoder writes. Fails with advice if the transcoder cannot use the encoder.
pub fn codec_of(name: &str) -> Result<Codec, String> {
    let codec = CODECS.iter().find(|(part, _)| name.contains(part));
    let Some((_, codec)) = codec.filter(|_| is_word(name)) else {
        return Err(format!(
            "{name} is not an encoder for H.264, HEVC, AV1 or VP9; `ffmpeg -encoders` lists the names"
        ));
    };
    if ["h264", "h265", "x264", "x265", "hevc", "av1", "vp9"].contains(&name) {
        let usual = codec.encoder();
        return Err(format!(
            "ffmpeg has no encoder with the name {name}; the usual one for {} is {usual}",
            codec.name()
        ));
    }
    if let Some(own) = name_in_ffmpeg(name, *codec) {
        return Err(format!(
            "ffmpeg has no encoder with the name {name}; use {own}"
        ));
    }
    if GPU_FRAMES.iter().any(|end| name.ends_with(end)) {
        return Err(format!(
            "{name} takes only frames that are on a GPU; use an encoder that takes them from memory, \
             such as one that ends with _qsv, _nvenc or _amf"
        ));
    }
    if name.ends_with("rgb") {
        return Err(format!(
            "{name} writes RGB, but results are in YUV 4:2:0; use {}",
            codec.encoder()
        ));
    }
    Ok(*codec)
}

/// Returns the right name for one of HandBrake, or for one that begins with `h265_`.
fn name_in_ffmpeg(name: &str, codec: Codec) -> Option<String> {
    let mut names = HANDBRAKE_NAMES.iter();
    let of_handbrake = names.find_map(|(start, end)| name.starts_with(start).then_some(*end));
    let end = of_handbrake.or(name.strip_prefix("h265_"))?;
    Some(format!("{}_{end}", codec.name_in_ffmpeg()))
}

/// Whether ffmpeg reads the text as one plain name.
pub(super) fn is_word(text: &str) -> bool {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "_-".contains(letter);
    text.starts_with(|first: char| first.is_ascii_alphanumeric()) && text.chars().all(is_plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_shows_the_codec_and_the_family() {
        for (name, codec, family) in [
            ("libx264", Codec::H264, Family::Usual),
            ("libvpx-vp9", Codec::Vp9, Family::Usual),
            ("av1_nvenc", Codec::Av1, Family::Nvenc),
            ("hevc_qsv", Codec::Hevc, Family::Qsv),
            ("h264_amf", Codec::H264, Family::Amf),
            ("hevc_videotoolbox", Codec::Hevc, Family::VideoToolbox),
            ("libaom-av1", Codec::Av1, Family::Aom),
            ("librav1e", Codec::Av1, Family::Rav1e),
            ("libopenh264", Codec::H264, Family::OpenH264),
            ("libkvazaar", Codec::Hevc, Family::Other),
            ("h264_v4l2m2m", Codec::H264, Family::Other),
        ] {
            assert_eq!(codec_of(name), Ok(codec), "{name}");
            assert_eq!(Family::of(name, codec), family, "{name}");
        }
    }

    #[test]
    fn an_unusable_encoder_is_refused_with_the_reason() {
        for (name, reason) in [
            ("mpeg4", "not an encoder for"),
            ("copy", "not an encoder for"),
            ("-h264", "not an encoder for"),
            ("x265", "is libx265"),
            ("nvenc_h265", "use hevc_nvenc"),
            ("h265_qsv", "use hevc_qsv"),
            ("vt_h264", "use h264_videotoolbox"),
            ("h264_vaapi", "on a GPU"),
            ("av1_vulkan", "on a GPU"),
            ("libx264rgb", "RGB"),
        ] {
            assert!(codec_of(name).unwrap_err().contains(reason), "{name}");
        }
    }
}
