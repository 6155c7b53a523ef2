//! The encoder that the user names instead of the usual one of the codec, and its options.
//!
//! The client's ffmpeg may lack the encoder of the workers, so all decisions use only its name. `family` reads the name,
//! `arguments` translates the settings, and `limits` refuses those without a translation. `option` decides which options a
//! worker accepts, and `trial` finds out whether a host can use the encoder.

pub(super) mod arguments;
mod family;
mod limits;
mod option;
mod trial;

pub use family::codec_of;
pub use limits::Shortcomings;
pub(crate) use limits::{check_film, check_settings};
pub use option::{ALLOW_ALL, ALLOW_VARIABLE, EncoderOption};
pub(crate) use trial::{Obstacle, check_local, try_out, try_small};

use super::codec::Codec;
use super::settings::is_default;
use family::Family;
use serde::{Deserialize, Serialize};

/// The values of `--encoder` and `--encoder-option`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::Args)]
#[serde(default)]
pub struct EncoderChoice {
    /// Another encoder of the workers' ffmpeg, such as h264_nvenc, hevc_qsv or hevc_videotoolbox; it implies --codec
    #[allow(clippy::doc_markdown, reason = "the text of the help")]
    #[arg(id = "encoder", long, value_name = "NAME", value_parser = parse_name, help_heading = "Picture")]
    #[serde(rename = "encoder", skip_serializing_if = "is_default")]
    pub name: Option<String>,
    /// An option of the encoder as ffmpeg names it, such as tune=film; repeat it for several
    #[arg(
        id = "encoder_option",
        long = "encoder-option",
        value_name = "KEY=VALUE",
        help_heading = "Picture"
    )]
    #[serde(rename = "encoder_options", skip_serializing_if = "is_default")]
    pub options: Vec<EncoderOption>,
}

impl EncoderChoice {
    /// Returns the same choice, without a name if that is the usual encoder of the codec.
    pub(crate) fn normalized(&self, codec: Codec) -> Self {
        Self {
            name: self.name.clone().filter(|_| !self.is_usual(codec)),
            options: self.options.clone(),
        }
    }

    /// Returns the name of the encoder in ffmpeg.
    pub(crate) fn name(&self, codec: Codec) -> &str {
        self.name.as_deref().unwrap_or(codec.encoder())
    }

    /// Whether the encoder is the one that the codec has without `--encoder`.
    pub(crate) fn is_usual(&self, codec: Codec) -> bool {
        self.name(codec) == codec.encoder()
    }

    /// Whether the choice changes nothing for this codec.
    pub(crate) fn is_plain(&self, codec: Codec) -> bool {
        is_default(&self.normalized(codec))
    }

    /// Whether the encoder reaches a bit rate with two passes. Those in hardware have only one.
    pub(crate) fn has_two_passes(&self, codec: Codec) -> bool {
        self.family(codec).has_two_passes()
    }

    fn family(&self, codec: Codec) -> Family {
        Family::of(self.name(codec), codec)
    }
}

fn parse_name(name: &str) -> Result<String, String> {
    codec_of(name).map(|_| name.to_owned())
}

#[cfg(test)]
mod tests {
    use crate::film::settings::{Settings, parsed as settings};

    #[test]
    fn only_a_choice_is_stored() {
        let json = |options| serde_json::to_string(&settings(options)).unwrap();
        assert!(!json("").contains("encoder"));
        let options = "--encoder h264_qsv --encoder-option bf=0";
        let stored = r#""encoder":"h264_qsv","encoder_options":["bf=0"]"#;
        assert!(json(options).contains(stored));
        let read: Settings = serde_json::from_str(&json(options)).unwrap();
        assert_eq!(read, settings(options));
    }

    #[test]
    fn the_name_of_the_usual_encoder_is_no_choice() {
        for (options, is_plain) in [
            ("--encoder libx264", true),
            ("--codec hevc --encoder libx265", true),
            ("--encoder libx264 --encoder-option tune=film", false),
            ("--encoder libopenh264", false),
        ] {
            let settings = settings(options);
            let found = settings.encoder.is_plain(settings.codec);
            assert_eq!(found, is_plain, "{options}");
        }
    }
}
