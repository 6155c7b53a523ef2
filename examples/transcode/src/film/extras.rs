//! Takes the subtitles, attachments, cover pictures and tags for galleries out of the source. They are too small for jobs of their own.

use super::mp4::GalleryTags;
use super::plan::Plan;
use super::settings::Package;
use crate::ffmpeg::streams::Streams;
use crate::ffmpeg::{Failure, Tools, tool};
use crate::json::write_json;
use std::path::{Path, PathBuf};

/// The file with all subtitles, in the time of the film.
pub const SUBTITLES: &str = "subtitles.mkv";
/// The file with the attachments, such as fonts. Only Matroska has them.
pub const ATTACHMENTS: &str = "attachments.mkv";
/// The file with the tags that galleries read in MP4.
pub(super) const GALLERY_TAGS: &str = "gallery.json";
/// The option that sets the time base of Matroska early. Otherwise, the filter `setts` calculates with that of the input.
pub const MATROSKA_TIME: [&str; 2] = ["-time_base", "1/1000"];
/// The option with which a Matroska file gets no random IDs, so that each attempt of a split emits the same bytes.
pub(super) const SAME_BYTES: [&str; 2] = ["-fflags", "+bitexact"];

/// Whether all packages support cover pictures in this codec. The others are converted to PNG.
pub fn is_cover_codec(codec: &str) -> bool {
    ["mjpeg", "png"].contains(&codec)
}

/// Returns the file name and the media type of each cover picture.
pub fn covers(streams: &Streams) -> Vec<(String, &'static str)> {
    let covers = streams.covers.iter().enumerate().map(|(at, cover)| {
        let (extension, media_type) = match &*cover.codec {
            "mjpeg" => ("jpg", "image/jpeg"),
            _ => ("png", "image/png"),
        };
        match at {
            0 => (format!("cover.{extension}"), media_type),
            _ => (format!("cover-{at}.{extension}"), media_type),
        }
    });
    covers.collect()
}

/// Writes the files to `dir`, and returns them.
pub fn extract(
    tools: &Tools,
    source: &Path,
    plan: &Plan,
    package: Package,
    dir: &Path,
) -> Result<Vec<PathBuf>, Failure> {
    let streams = &plan.streams;
    let mut names = Vec::new();
    let mut command = tools.ffmpeg();
    command.current_dir(dir).args(["-copyts", "-i"]).arg(source);
    // Matroska does not support the subtitles of MP4, and ffmpeg loses cues if it converts and moves them in one step.
    let mut inputs = 0;
    let mut maps = Vec::new();
    let scratch = tool::scratch()?;
    for track in &streams.subtitles {
        let mut map = format!("0:{}", track.index);
        if track.codec == "mov_text" {
            let file = scratch.path().join(format!("{}.mkv", track.index));
            let mut convert = tools.ffmpeg();
            convert.args(["-copyts", "-i"]).arg(source);
            convert.args(["-map", &map, "-c:s", "ass"]).arg(&file);
            tool::run(convert)?;
            command.arg("-i").arg(file);
            inputs += 1;
            map = format!("{inputs}:s");
        }
        maps.extend(["-map".to_owned(), map]);
    }
    if !streams.subtitles.is_empty() {
        let origin_s = plan.origin_us as f64 / 1e6;
        // A cue before the first frame moves to it and keeps its end. It lasts at least 1 ms, because 0 means unknown.
        let start = format!("PTS-({origin_s:.6})/TB");
        command
            .args(maps)
            .args(MATROSKA_TIME)
            .args(["-c", "copy", "-map_chapters", "-1", "-bsf:s"])
            .arg(format!(
                r"setts=ts=max({start}\,0):duration=min(DURATION\,max({start}+DURATION\,1))"
            ))
            .args(SAME_BYTES)
            .arg(SUBTITLES);
        names.push(SUBTITLES.to_owned());
    }
    if !streams.attachments.is_empty() && package == Package::Mkv {
        // ffmpeg does not read a file without a track.
        command.args(["-map", "0:V:0", "-map", "0:t", "-c", "copy", "-c:v", "ffv1"]);
        command.args(["-filter:v", &streams.video.appearance.input_filter()]);
        command.args(["-s", "16x16", "-frames:v", "1", "-fps_mode", "passthrough"]);
        command.args(SAME_BYTES).arg(ATTACHMENTS);
        names.push(ATTACHMENTS.to_owned());
    }
    for (cover, (name, _)) in streams.covers.iter().zip(covers(streams)) {
        let is_supported = is_cover_codec(&cover.codec);
        command
            .args(["-map", &format!("0:{}", cover.index), "-frames:v", "1"])
            .args(["-c", if is_supported { "copy" } else { "png" }])
            .args(["-update", "1", &name]);
        names.push(name);
    }
    if !names.is_empty() {
        tool::run(command)?;
    }
    let gallery = GalleryTags::of_source(source, streams);
    if package == Package::Mp4 && !gallery.is_empty() {
        write_json(&dir.join(GALLERY_TAGS), &gallery)?;
        names.push(GALLERY_TAGS.to_owned());
    }
    Ok(names.iter().map(|name| dir.join(name)).collect())
}
