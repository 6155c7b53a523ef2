//! Finds out whether this host can use an encoder, by encoding one picture.
//!
//! The list of ffmpeg does not show that: distributions build it with encoders for hardware that the host may lack. ffmpeg
//! also continues after an option or a format of pixels that the encoder does not know, and only warns.

use crate::ffmpeg::{self, Failure, Tools, Unavailable, tool};
use crate::film::appearance::Hdr;
use crate::film::codec::{Encoding, Rate};
use crate::film::ladder::{Rendition, Rung};
use crate::film::settings::Settings;

/// The width and the height of the picture if no film is known yet. Hardware refuses much smaller ones.
const SIDE: u32 = 256;
const FRAME_RATE: &str = "25/1";
/// The words with which ffmpeg warns that it ignores a part of the command.
const IGNORED: [&str; 5] = [
    "has not been used for any stream",
    "Error parsing option",
    "Unknown option",
    "Invalid value for",
    "Incompatible pixel format",
];

/// The words with which VideoToolbox refuses a constant quality. Only Apple silicon has one.
const LACKS_QUALITY: &str = "qscale not available";

/// The words with which ffmpeg begins a general text after the cause of a warning or an error.
const GENERAL: [&str; 3] = [
    ". The most likely reason",
    "; Error initializing output stream",
    "; [vost#",
];

/// The reason why a host cannot encode with some settings.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Obstacle {
    #[error(
        "it does not know --encoder-option {option} as harmless; if it is spelled right, its operator can allow that with \
         `transcode item --allow-encoder-option {key}`"
    )]
    NotAllowed { key: String, option: String },
    #[error("its ffmpeg lacks the encoder {name}")]
    Missing { name: String },
    #[error("its ffmpeg cannot open the encoder {name}: {said}")]
    Unusable { name: String, said: String },
    #[error(
        "its encoder {name} has no constant quality; give it a bit rate, as in --encoder-option b=5M"
    )]
    NeedsBitRate { name: String },
    #[error("its encoder {name} has no option {key}; {advice}")]
    UnknownOption {
        name: String,
        key: String,
        advice: String,
    },
    #[error("its encoder {name} would ignore a setting: {said}")]
    Ignored { name: String, said: String },
}

/// Encodes a picture in each rendition, because hardware has a least and a largest size, and with 10 bits if it `is_deep`.
/// `allowed` are the keys of options that are accepted besides the harmless ones.
pub(crate) fn try_out(
    tools: &Tools,
    settings: &Settings,
    renditions: &[Rendition],
    is_deep: bool,
    allowed: &[String],
) -> Result<(), Obstacle> {
    let options = &settings.encoder.options;
    if let Some(option) = options.iter().find(|option| !option.is_accepted(allowed)) {
        return Err(Obstacle::NotAllowed {
            key: option.key.clone(),
            option: option.to_string(),
        });
    }
    let name = settings.encoder.name(settings.codec).to_owned();
    match encode_picture(tools, settings, renditions, is_deep) {
        Ok(warnings) => {
            let is_ignored = |line: &&String| IGNORED.iter().any(|words| line.contains(words));
            let Some(line) = warnings.iter().find(is_ignored) else {
                return Ok(());
            };
            let said = cause_in(line);
            Err(unknown_option(settings, line).unwrap_or(Obstacle::Ignored { name, said }))
        }
        // The error can instead be about an option of the missing encoder.
        Err(_) if ffmpeg::has_encoder(tools, &name) == Ok(false) => Err(Obstacle::Missing { name }),
        Err(failure) if failure.to_string().contains(LACKS_QUALITY) => {
            Err(Obstacle::NeedsBitRate { name })
        }
        Err(failure) => {
            let said = cause_in(&failure.to_string());
            Err(unknown_option(settings, &said).unwrap_or(Obstacle::Unusable { name, said }))
        }
    }
}

/// Like [`try_out`], with a picture that every encoder takes.
pub(crate) fn try_small(
    tools: &Tools,
    settings: &Settings,
    allowed: &[String],
) -> Result<(), Obstacle> {
    try_out(tools, settings, &[small(settings)], false, allowed)
}

/// Finds the option in an error that no encoder has it, or in a warning that only other encoders do.
fn unknown_option(settings: &Settings, said: &str) -> Option<Obstacle> {
    let option = settings.encoder.options.iter().find(|option| {
        let key = &option.key;
        said.contains(&format!("Unrecognized option '{key}:v'"))
            || said.contains(&format!("AVOption {key} "))
    })?;
    let name = settings.encoder.name(settings.codec).to_owned();
    let mut advice = format!("`ffmpeg -h encoder={name}` lists its options");
    if let Some(library @ ("x264" | "x265" | "svtav1")) = name.strip_prefix("lib") {
        advice += &format!(", and others are written as {library}-params={option}");
    }
    Some(Obstacle::UnknownOption {
        name,
        key: option.key.clone(),
        advice,
    })
}

/// Returns the words of ffmpeg without the general ones that follow the cause.
fn cause_in(said: &str) -> String {
    let starts = GENERAL.iter().filter_map(|words| said.find(words));
    said[..starts.min().unwrap_or(said.len())].to_owned()
}

/// Fails if the settings contradict the encoder, and with [`Unavailable`] if the worker of `--local` could not use it.
pub(crate) fn check_local(tools: &Tools, settings: &Settings) -> anyhow::Result<()> {
    if settings.encoder.is_plain(settings.codec) {
        return ffmpeg::check_encoder(tools, settings.codec.encoder());
    }
    super::check_settings(settings)?;
    let allowed = [super::ALLOW_ALL.to_owned()];
    try_small(tools, settings, &allowed).map_err(|obstacle| {
        Unavailable::new(format!(
            "this host cannot encode with these options: {obstacle}"
        ))
        .into()
    })
}

/// Returns the warnings of ffmpeg.
fn encode_picture(
    tools: &Tools,
    settings: &Settings,
    renditions: &[Rendition],
    is_deep: bool,
) -> Result<Vec<String>, Failure> {
    let scratch = tool::scratch()?;
    let bits = if is_deep { "10" } else { "" };
    let mut command = tools.ffmpeg();
    command.current_dir(scratch.path());
    command.args(["-v", "warning", "-f", "lavfi", "-i"]);
    command.arg(format!("color=r={FRAME_RATE},format=yuv420p{bits}"));
    for rendition in renditions {
        let scale = format!("scale={}:{},setsar=1", rendition.width, rendition.height);
        command.args(["-frames:v", "1", "-vf", &scale]);
        with_encoding(settings, rendition, is_deep, |encoding| {
            encoding.configure(&mut command);
        });
        command.args(["-f", "null", "-"]);
    }
    Ok(tool::lines(command, |_| {})?.first)
}

/// Returns a rendition of these settings that all encoders take.
pub(super) fn small(settings: &Settings) -> Rendition {
    let rung = Rung {
        lines: SIDE,
        kbps: settings.ladder.first().and_then(|rung| rung.kbps),
    };
    Rendition {
        rung,
        width: SIDE,
        height: SIDE,
        fields: None,
    }
}

/// Calls a function with the encoding of the picture.
pub(super) fn with_encoding<T>(
    settings: &Settings,
    rendition: &Rendition,
    is_deep: bool,
    function: impl FnOnce(&Encoding<'_>) -> T,
) -> T {
    function(&Encoding {
        settings,
        rendition,
        fps: FRAME_RATE.parse().expect("it is a ratio"),
        hdr: &Hdr::default(),
        is_deep,
        rate: Rate::of(settings, rendition.rung, true, 0),
        // The second pass would need the statistics of the first.
        pass: 1,
    })
}
