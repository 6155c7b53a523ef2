//! Takes one picture of a film as a player shows it: rotated, and with square pixels.

use crate::destination::has_extension;
use crate::ffmpeg::{Tools, tool};
use crate::film::appearance::HIDE_COLORS;
use std::path::Path;

/// The formats without an index, in which ffmpeg cannot seek to the key frame before a moment.
const WITHOUT_INDEX: &[&str] = &[
    "m2t", "m2ts", "mod", "mpeg", "mpg", "mts", "tod", "ts", "vob",
];
/// The time that is decoded before the moment in such a film. It is longer than most distances of key frames.
const LEAD_S: f64 = 10.0;

struct Still {
    jpeg: Vec<u8>,
    has_errors: bool,
}

/// Returns a JPEG file whose longer side has `side` pixels, or nothing if the film has no picture that ffmpeg can read.
pub(super) fn jpeg(tools: &Tools, film: &Path, moment_s: f64, side: u32) -> Vec<u8> {
    if !has_extension(film, WITHOUT_INDEX)
        && let Some(still) = attempt(tools, film, moment_s, 0.0, side)
        // An index can name frames as key frames that are none.
        && !still.has_errors
    {
        return still.jpeg;
    }
    let lead_s = LEAD_S.min(moment_s);
    attempt(tools, film, moment_s - lead_s, lead_s, side)
        // The last frame of a slide show can begin before the moment.
        .or_else(|| attempt(tools, film, 0.0, 0.0, side))
        .map(|still| still.jpeg)
        .unwrap_or_default()
}

/// Seeks to `seek_s`, and decodes for a further `skip_s`.
fn attempt(tools: &Tools, film: &Path, seek_s: f64, skip_s: f64, side: u32) -> Option<Still> {
    let mut command = tools.ffmpeg();
    if seek_s > 0.0 {
        command.args(["-ss", &format!("{seek_s:.3}")]);
    }
    command.arg("-i").arg(film);
    // A browser takes the colors of each JPEG file for BT.601 with the full range.
    let filters = format!(
        "trim=start={skip_s:.3},{HIDE_COLORS},\
         scale='max(2,{side}*min(1,dar))':'max(2,{side}/max(1,dar))':out_color_matrix=bt601:out_range=pc,\
         setsar=1,format=yuvj420p"
    );
    command.args(["-map", "0:V:0", "-vf", &filters]);
    command.args(["-frames:v", "1", "-q:v", "5", "-f", "mjpeg", "-"]);
    let mut jpeg = Vec::new();
    let errors = tool::blocks_and_errors(command, 1, |byte| jpeg.extend(byte)).ok()?;
    let has_errors = errors.count > 0;
    (!jpeg.is_empty()).then_some(Still { jpeg, has_errors })
}
