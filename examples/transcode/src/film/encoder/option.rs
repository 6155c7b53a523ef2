//! One `--encoder-option`, and whether a worker accepts it.
//!
//! Whoever starts a film chooses its options, but they run with the rights of the worker. A key can be any option of ffmpeg,
//! and several options of the encoders read or write a file or load a library. A worker therefore accepts only listed keys
//! with plain values, unless its operator allows more.

use super::family::is_word;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// The variable with the further keys that the operator of a worker allows.
pub const ALLOW_VARIABLE: &str = "TRANSCODE_ALLOW_ENCODER_OPTIONS";
/// The value that allows every key.
pub const ALLOW_ALL: &str = "all";

/// The options that select the quality or the bit rate. They are harmless.
const RATE_KEYS: &str = "b cq crf global_quality q qp qp_b qp_i qp_p qvbr_quality_level";
/// The options that select how the encoder uses that value. They are harmless too.
const MODE_KEYS: &str = "rc rc_mode";
/// The other options of ffmpeg's encoders that take only a number or a name from a fixed list.
const HARMLESS_KEYS: &str = "\
    adaptive_b adaptive_i allow_sw aq-mode aq-strength aq_mode arnr-max-frames arnr-maxframes arnr-strength async_depth aud \
    auto-alt-ref b-pyramid b_adapt b_ref_mode b_strategy bf bufsize cavlc coder cpu-used deadline deblock denoise-noise-level \
    enable-cdef enable-restoration enable-tpl extbrc g gpu keyint_min lag-in-frames level look_ahead look_ahead_depth \
    lookahead_level loopfilter low_power maxrate mbbrc mbtree minrate multipass no-scenecut power_efficient preanalysis \
    preencode preset prio_speed profile psy psy-rd qcomp qmax qmin quality rc-lookahead rdo realtime refs require_sw row-mt \
    sc_threshold scenario sharpness slices spatial-aq spatial_aq speed strict_gop temporal-aq temporal_aq tier tile-columns \
    tile-rows tile_cols tile_rows tiles tune tune-content usage vbaq weighted_pred weightb weightp";
/// The options whose value is a list of parameters for a library, in the form `a=1:b=2`.
const KNOWN_LISTS: &str = "aom-params rav1e-params svtav1-params x264-params x265-params";
/// The parameters in these lists that take only numbers or a name from a fixed list.
const HARMLESS_PARAMETERS: &str = "\
    8x8dct ac-bias amp aq-mode aq-strength arnr-strength b-adapt b-intra b-pyramid bframes cabac cbqpoffs chroma-qp-offset \
    crqpoffs ctu cutree dct-decimate deblock deltaq-mode direct early-skip enable-cdef enable-chroma-deltaq enable-dlf \
    enable-overlays enable-qm enable-restoration enable-tf enable-variance-boost fast-decode fast-pskip film-grain \
    film-grain-denoise high-tier ipratio keyint level level-idc limit-modes limit-refs limit-sao limit-tu lookahead low_latency \
    max-merge mbtree me merange min-keyint mixed-refs nr partitions pbratio psy psy-rd psy-rdoq qcomp qg-size qm-max qm-min \
    qpmax qpmin rc-lookahead rd rdo_lookahead_frames rdoq-level rect ref rskip sao scd scenecut scm selective-sao sharpness \
    strong-intra-smoothing subme tile-columns tile-rows trellis tu-inter-depth tu-intra-depth tune variance-boost-strength \
    variance-octile vbv-bufsize vbv-maxrate weightb weightp";

/// An option of the encoder. It is stored as `KEY=VALUE`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct EncoderOption {
    pub(super) key: String,
    pub(super) value: String,
}

impl EncoderOption {
    /// Whether it selects the quality or the bit rate.
    pub(super) fn sets_rate(&self) -> bool {
        let is_rate = |parameter: &str| {
            let name = parameter.split('=').next().unwrap_or_default();
            is_listed("bitrate crf qp", name)
        };
        is_listed(RATE_KEYS, &self.key) || self.is_list() && self.value.split(':').any(is_rate)
    }

    /// Whether it selects the kind of rate control.
    pub(super) fn sets_mode(&self) -> bool {
        is_listed(MODE_KEYS, &self.key)
    }

    /// Whether its value is a list of parameters.
    pub(super) fn is_list(&self) -> bool {
        self.key.ends_with("-params")
    }

    /// Whether a worker accepts it, whose operator has allowed these further keys.
    pub(super) fn is_accepted(&self, allowed: &[String]) -> bool {
        let is_allowed = |key: &String| key == ALLOW_ALL || *key == self.key;
        self.is_harmless() || allowed.iter().any(is_allowed)
    }

    fn is_harmless(&self) -> bool {
        if is_listed(KNOWN_LISTS, &self.key) {
            return self.value.split(':').all(is_harmless_parameter);
        }
        let lists = [RATE_KEYS, MODE_KEYS, HARMLESS_KEYS];
        lists.iter().any(|list| is_listed(list, &self.key)) && is_plain(&self.value)
    }
}

fn is_harmless_parameter(parameter: &str) -> bool {
    parameter.split_once('=').is_some_and(|(name, value)| {
        // x264 and x265 have this form for each switch.
        let name = name.strip_prefix("no-").unwrap_or(name);
        is_listed(HARMLESS_PARAMETERS, name) && is_plain(value)
    })
}

/// Whether a value has no separator, quote or escape, with which it could contain a further parameter.
fn is_plain(value: &str) -> bool {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "_-+.,".contains(letter);
    value.chars().all(is_plain)
}

fn is_listed(list: &str, word: &str) -> bool {
    list.split(' ').any(|listed| listed == word)
}

impl FromStr for EncoderOption {
    type Err = &'static str;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (key, value) = text.split_once('=').unwrap_or_default();
        if !is_word(key) || value.is_empty() || value.contains(char::is_control) {
            return Err(
                "write KEY=VALUE without a dash before the key or :v after it, as in tune=film",
            );
        }
        let option = Self {
            key: key.to_owned(),
            value: value.to_owned(),
        };
        // ffmpeg would join a name without a value with the next one.
        if is_listed(KNOWN_LISTS, key) && !value.split(':').all(|part| part.contains('=')) {
            return Err("give each parameter a value, as in x265-params=no-sao=1:deblock=-1,-1");
        }
        Ok(option)
    }
}

impl TryFrom<String> for EncoderOption {
    type Error = &'static str;
    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<EncoderOption> for String {
    fn from(option: EncoderOption) -> Self {
        option.to_string()
    }
}

impl fmt::Display for EncoderOption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.key, self.value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_accepts_what_is_harmless_or_allowed() {
        for (text, allowed, is_accepted) in [
            ("tune=film", "", true),
            ("b=2.5M", "", true),
            ("x265-params=no-sao=1:deblock=-1,-1", "", true),
            ("svtav1-params=film-grain=8", "", true),
            ("tune=a/b", "", false),
            ("passlogfile=log", "", false),
            ("vf=hflip", "", false),
            ("omx_libname=lib.so", "", false),
            ("x264opts=ref=1", "", false),
            ("x264-params=ref=1:dump-yuv=file", "", false),
            ("x265-params=csv=file", "", false),
            ("x265-params=ref='1':rd=2", "", false),
            (r"x265-params=ref=1\:rd=2", "", false),
            ("svtav1-params=fgs-table=file", "", false),
            ("aom-params=film-grain-table=file", "", false),
            ("x265-params=csv=file", "x264-params", false),
            ("x265-params=csv=file", "x265-params", true),
            ("passlogfile=log", ALLOW_ALL, true),
        ] {
            let option: EncoderOption = text.parse().unwrap();
            let found = option.is_accepted(&[allowed.to_owned()]);
            assert_eq!(found, is_accepted, "{text}");
        }
    }

    #[test]
    fn a_malformed_option_is_refused_in_a_payload_too() {
        for text in [
            "tune",
            "tune=",
            "=1",
            "-g=1",
            "/tune=file",
            "b:v=1M",
            "x265-params=no-sao",
        ] {
            assert!(text.parse::<EncoderOption>().is_err(), "{text}");
            let read = serde_json::from_value::<EncoderOption>(text.into());
            assert!(read.is_err(), "{text}");
        }
    }
}
