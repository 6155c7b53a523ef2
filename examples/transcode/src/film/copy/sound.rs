//! Prepares the audio tracks of a film: a copy of each that can be copied, and a file for the encoder of each other one.

use super::comparison::{self, Files};
use crate::ffmpeg::{Failure, Tools, probe, timed_packets, tool};
use crate::film::extras::SAME_BYTES;
use crate::film::plan::Plan;
use crate::film::recipe::Recipe;
use crate::film::settings::Package;
use crate::film::split;
use crate::film::tracks::Track;
use std::path::{Path, PathBuf};

/// The sound before the first frame that a copy keeps, because a decoder needs it. The edit list of MP4 hides it.
const MP4_LEAD_S: f64 = 1.0;
/// Matroska cannot hide it.
const MATROSKA_LEAD_S: f64 = 0.05;
/// The option without which older versions of ffmpeg write neither FLAC nor the header of Dolby Vision to MP4.
pub(in crate::film) const ALL_CODECS: [&str; 2] = ["-strict", "experimental"];

/// An audio track in the time of the film.
pub(crate) struct SoundFile {
    pub(crate) path: PathBuf,
    /// Whether it is ready for the join. Otherwise, it is to be encoded.
    pub(crate) is_copy: bool,
}

/// Writes a file for each audio track to `dir`. Both paths must be absolute.
pub(crate) fn extract(
    tools: &Tools,
    source: &Path,
    plan: &Plan,
    recipe: &Recipe,
    dir: &Path,
) -> Result<Vec<SoundFile>, Failure> {
    let package = recipe.settings.package();
    let mut copies = Vec::new();
    let mut rest = plan.clone();
    rest.streams.audio.clear();
    for track in &plan.streams.audio {
        let path = dir.join(format!("audio-{}.{}", track.index, package.extension()));
        let is_wanted =
            super::is_sound_copied(&recipe.settings, package, track) && !track.changes_format;
        let is_copied = match is_wanted.then(|| copy(tools, source, plan, track, package, &path)) {
            None | Some(Err(Failure::Unreadable(_))) => false,
            Some(outcome) => outcome?,
        };
        if !is_copied {
            rest.streams.audio.push(track.clone());
        }
        copies.push(is_copied.then_some(path));
    }
    let mut decoded = split::audio(tools, source, &rest, dir)?.into_iter();
    let files = copies.into_iter().filter_map(|copy| {
        let is_copy = copy.is_some();
        let path = copy.or_else(|| decoded.next())?;
        Some(SoundFile { path, is_copy })
    });
    Ok(files.collect())
}

/// Returns the positions of the copies.
pub(crate) fn copied_positions(files: &[SoundFile]) -> Vec<usize> {
    (0..files.len()).filter(|at| files[*at].is_copy).collect()
}

/// Copies a track into the container of the result. Returns whether the copy is exact, in step, and free of errors.
fn copy(
    tools: &Tools,
    source: &Path,
    plan: &Plan,
    track: &Track,
    package: Package,
    output: &Path,
) -> Result<bool, Failure> {
    let origin_s = plan.origin_us as f64 / 1e6;
    let lead_s = if package == Package::Mkv {
        MATROSKA_LEAD_S
    } else {
        MP4_LEAD_S
    };
    let packets = timed_packets::list(tools, source, &track.index.to_string(), None)?;
    let early_packets = comparison::count_before(&packets, origin_s - lead_s);
    let mut command = tools.ffmpeg();
    command.args(["-copyts", "-itsoffset", &format!("{:.6}", -origin_s), "-i"]);
    command.arg(source);
    command.args([
        "-map",
        &format!("0:{}", track.index),
        "-c",
        "copy",
        "-copyinkf",
    ]);
    if early_packets > 0 {
        command.args([
            "-bsf",
            &format!(r"noise=amount=0:drop=lt(n\,{early_packets})"),
        ]);
    }
    command.args(["-map_metadata", "-1", "-map_chapters", "-1"]);
    command.args(["-avoid_negative_ts", "disabled"]);
    if package == Package::Mkv {
        command.args(SAME_BYTES);
    }
    command.args(ALL_CODECS).arg(output);
    tool::run(command)?;

    let files = Files {
        source,
        origin_s,
        result: output,
    };
    if files.compare_sound(tools, track, 0)?.passed != Some(true) {
        return Ok(false);
    }
    let has_no_errors = plan.decoded_sounds.len() == plan.streams.audio.len();
    Ok(has_no_errors || probe::decode_sound(tools, output)?.is_some())
}
