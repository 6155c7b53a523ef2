//! The options of the usual encoders of the four codecs. `encoder` has those of the others.
//!
//! A film stores the configuration of its decoder only once. The options therefore keep it the same in all chunks, even
//! in those that are encoded with a higher quality.

use super::appearance::Hdr;
use super::encoder::arguments::{Arguments, add_named};
use super::ladder::{Rendition, Rung};
use super::ratio::Ratio;
use super::recipe::Recipe;
use super::settings::Settings;
use serde::{Deserialize, Serialize};
use std::process::Command;

/// The speeds of all encoders, with the names of x264.
pub const PRESETS: [&str; 10] = [
    "ultrafast",
    "superfast",
    "veryfast",
    "faster",
    "fast",
    "medium",
    "slow",
    "slower",
    "veryslow",
    "placebo",
];
/// The `preset` of SVT-AV1 for each of [`PRESETS`].
const AV1_SPEEDS: [u32; 10] = [12, 11, 10, 9, 8, 7, 6, 5, 4, 2];
/// The `cpu-used` of libvpx for each of [`PRESETS`].
const VP9_SPEEDS: [u32; 10] = [5, 5, 4, 4, 3, 2, 1, 1, 0, 0];
/// The time between two key frames of a stream, at which a player can change the rendition.
const GROUP_S: f64 = 2.0;
/// The peak bit rate of two passes, as a multiple of the average.
pub(super) const PEAK: u32 = 2;

/// A video codec.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum Codec {
    /// H.264 with x264
    H264,
    /// HEVC with x265
    #[value(alias = "h265")]
    Hevc,
    /// AV1 with SVT-AV1
    Av1,
    /// VP9 with libvpx
    Vp9,
}

/// The rate control of one encode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rate {
    /// Constant quality with this CRF.
    Quality(u32),
    /// This average in kbit/s, with two passes if the encoder has them.
    Average(u32),
}

impl Codec {
    /// Returns its usual name.
    pub fn name(self) -> &'static str {
        match self {
            Self::H264 => "H.264",
            Self::Hevc => "HEVC",
            Self::Av1 => "AV1",
            Self::Vp9 => "VP9",
        }
    }

    pub(crate) fn name_in_ffmpeg(self) -> &'static str {
        match self {
            Self::H264 => "h264",
            Self::Hevc => "hevc",
            Self::Av1 => "av1",
            Self::Vp9 => "vp9",
        }
    }

    /// Returns the name of its encoder in ffmpeg.
    pub(crate) fn encoder(self) -> &'static str {
        match self {
            Self::H264 => "libx264",
            Self::Hevc => "libx265",
            Self::Av1 => "libsvtav1",
            Self::Vp9 => "libvpx-vp9",
        }
    }

    /// Returns the default CRF, and the highest one.
    pub fn crf(self) -> (u32, u32) {
        match self {
            Self::H264 => (22, 51),
            Self::Hevc => (26, 51),
            Self::Av1 | Self::Vp9 => (32, 63),
        }
    }

    /// Returns the least width and height that the encoder accepts.
    pub fn side_min(self) -> u32 {
        match self {
            Self::H264 | Self::Vp9 => 2,
            Self::Hevc => 16,
            Self::Av1 => 64,
        }
    }
}

/// Returns the rate control for a rendition. `boost` raises the quality in steps of the CRF of x264, six of which double
/// the bit rate.
pub fn rate(recipe: &Recipe, rendition: &Rendition, boost: u32) -> Rate {
    let is_constant = recipe.constant_rate.is_some();
    Rate::of(&recipe.settings, rendition.rung, is_constant, boost)
}

impl Rate {
    /// Like [`rate`], for a film whose frame rate `is_constant` or not.
    pub(super) fn of(settings: &Settings, rung: Rung, is_constant: bool, boost: u32) -> Self {
        let codec = settings.codec;
        // ffmpeg has no second pass for SVT-AV1. To the first pass of libvpx, it states one tick as the duration of a frame.
        let lacks_average = settings.encoder.is_usual(codec)
            && (codec == Codec::Av1 || codec == Codec::Vp9 && !is_constant);
        if let (Some(kbps), None, false) = (rung.kbps, settings.crf, lacks_average) {
            let factor = (f64::from(boost) / 6.0).exp2().min(PEAK.into());
            return Self::Average((f64::from(kbps) * factor) as u32);
        }
        let crf = settings.crf.unwrap_or(codec.crf().0);
        let (steps, least) = match codec {
            // At 0, x264 is lossless and uses another profile.
            Codec::H264 | Codec::Hevc => (boost, crf.min(1)),
            // At 0, ffmpeg uses the default of SVT-AV1.
            Codec::Av1 | Codec::Vp9 => (boost.saturating_mul(2), 1),
        };
        Self::Quality(crf.saturating_sub(steps).max(least))
    }
}

/// Adds the options of the encoder to one output. `pass` is 1 or 2, and only counts for [`Rate::Average`]. The first pass
/// writes its statistics to the current directory of the command.
pub fn configure(
    command: &mut Command,
    recipe: &Recipe,
    rendition: &Rendition,
    rate: Rate,
    pass: u32,
) {
    let encoding = Encoding {
        settings: &recipe.settings,
        rendition,
        fps: recipe.frame_rate(),
        hdr: &recipe.video.appearance.hdr,
        is_deep: recipe.is_deep(),
        rate,
        pass,
    };
    encoding.configure(command);
}

/// Everything that decides the options of the encoder for one output.
pub(crate) struct Encoding<'a> {
    pub(super) settings: &'a Settings,
    pub(super) rendition: &'a Rendition,
    pub(super) fps: Ratio,
    pub(super) hdr: &'a Hdr,
    pub(super) is_deep: bool,
    pub(super) rate: Rate,
    pub(super) pass: u32,
}

impl Encoding<'_> {
    /// See [`configure`].
    pub(super) fn configure(&self, command: &mut Command) {
        command.args(self.arguments().into_words());
        if self.settings.codec == Codec::Av1 {
            // Only errors.
            command.env("SVT_LOG", "1");
        }
    }

    pub(super) fn arguments(&self) -> Arguments {
        let settings = self.settings;
        let mut arguments = Arguments::default();
        arguments.add("-threads", &settings.threads);
        if settings.package().is_stream() {
            // Key frames are at the same times in all renditions.
            let group = (self.fps.value() * GROUP_S).ceil();
            arguments.add("-g", &group);
            arguments.add("-keyint_min", &group);
        }
        if settings.encoder.is_usual(settings.codec) {
            add_usual(&mut arguments, self);
        } else {
            add_named(&mut arguments, self);
        }
        for option in &settings.encoder.options {
            arguments.apply(option);
        }
        arguments
    }

    /// Returns the position of the preset in [`PRESETS`].
    pub(super) fn speed(&self) -> usize {
        let position = PRESETS
            .iter()
            .position(|name| *name == self.settings.preset);
        position.unwrap_or_default()
    }
}

/// Adds the options of the usual encoder of the codec.
fn add_usual(arguments: &mut Arguments, encoding: &Encoding<'_>) {
    let Encoding {
        settings,
        rendition,
        fps,
        hdr,
        rate,
        pass,
        ..
    } = *encoding;
    let codec = settings.codec;
    let threads = settings.threads;
    let name = rendition.name();
    let speed = encoding.speed();
    let is_stream = settings.package().is_stream();
    let mut option = |name: &str, value: &dyn ToString| arguments.add(name, value);
    // The parameters that ffmpeg passes on to the library.
    let mut own = Vec::new();
    let mut limit = rendition.rung.kbps.map(u64::from);
    match rate {
        Rate::Quality(crf) => option("-crf", &crf),
        Rate::Average(kbps) => {
            limit = limit.map(|kbps| kbps * u64::from(PEAK));
            option("-b:v", &format!("{kbps}k"));
            if codec == Codec::Hevc {
                own.push(format!("pass={pass}:stats={name}.log:slow-firstpass=0"));
            } else {
                option("-pass", &pass);
                option("-passlogfile", &name);
            }
        }
    }
    if let Codec::H264 | Codec::Hevc = codec {
        option("-preset", &PRESETS[speed]);
        own.push(format!("fps={fps}"));
        own.extend(is_stream.then(|| "scenecut=0".to_owned()));
        own.extend(limit.map(|kbps| format!("vbv-maxrate={kbps}:vbv-bufsize={}", 2 * kbps)));
    }
    option("-c:v", &codec.encoder());
    match codec {
        Codec::H264 => {
            own.push("stitchable=1".to_owned());
            own.extend(rendition.fields.map(|order| format!("{}=1", order.name())));
            own.extend(hdr_parameters(hdr, ["mastering-display", "cll"], true));
            option("-x264-params", &own.join(":"));
        }
        Codec::Hevc => {
            // The information contains the options, and is a part of the configuration.
            own.push("info=0:open-gop=0:log-level=error".to_owned());
            own.extend((threads > 0).then(|| format!("pools={threads}")));
            own.extend(hdr_parameters(hdr, ["master-display", "max-cll"], true));
            option("-x265-params", &own.join(":"));
        }
        Codec::Av1 => {
            let (num, den) = fps.parts();
            own.push(format!("lp={threads}:fps-num={num}:fps-denom={den}"));
            own.extend(limit.map(|kbps| format!("mbr={kbps}")));
            let names = ["mastering-display", "content-light"];
            own.extend(hdr_parameters(hdr, names, false));
            option("-preset", &AV1_SPEEDS[speed]);
            option("-svtav1-params", &own.join(":"));
        }
        Codec::Vp9 => {
            match (rate, limit) {
                (Rate::Average(_), Some(kbps)) => option("-maxrate", &format!("{kbps}k")),
                _ => option("-b:v", &format!("{}k", limit.unwrap_or(0))),
            }
            option("-cpu-used", &VP9_SPEEDS[speed]);
            option("-row-mt", &1);
        }
    }
}

/// Returns the parameters with these names for the display and the brightness. With `whole`, colors count in units of
/// 1/50000 and luminance in units of 1/10000.
fn hdr_parameters(hdr: &Hdr, names: [&str; 2], whole: bool) -> impl Iterator<Item = String> {
    let display = hdr.display.map(|pairs| {
        let mut text = format!("{}=", names[0]);
        for (name, pair) in ["G", "B", "R", "WP", "L"].into_iter().zip(pairs) {
            let units = if name == "L" { 10_000.0 } else { 50_000.0 };
            let [a, b] = pair.map(|it| if whole { (it * units).round() } else { it });
            text.push_str(&format!("{name}({a},{b})"));
        }
        text
    });
    let light = (hdr.light).map(|(content, average)| format!("{}={content},{average}", names[1]));
    display.into_iter().chain(light)
}
