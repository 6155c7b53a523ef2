//! Finds flashes and beeps, and measures the time between them.

use super::appearance::{Appearance, Crop};
use super::tracks::Selection;
use super::{test_film, tone_map};
use crate::ffmpeg::probe::{self, Contents};
use crate::ffmpeg::streams::Streams;
use crate::ffmpeg::tool::{self, Errors};
use crate::ffmpeg::{Failure, Tools, frame_log};
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

/// Maximum time between flash and beep. Viewers begin to notice larger differences.
pub const TOLERANCE_S: f64 = 0.040;

/// Width and height of the miniature a frame is reduced to.
pub const MINIATURE: (usize, usize) = (16, 9);
/// Bytes of a miniature: green, blue and red of all pixels.
pub const MINIATURE_BYTES: usize = MINIATURE.0 * MINIATURE.1 * 3;
/// A frame, reduced to a few pixels.
pub type Miniature = [u8; MINIATURE_BYTES];

/// The filter that precedes the tone mapping for a miniature. The mapping is not linear, so it needs far more pixels than that.
const BEFORE_TONE_MAPPING: &str =
    "scale='min(iw,640)':'min(ih,640)':flags=area+accurate_rnd+full_chroma_int";

/// The time base of frames whose times are their numbers.
const NUMBERED_TIME_BASE: &str = "1/1000";

/// Mean value of a frame from which on it counts as a flash.
const FLASH_BRIGHTNESS: u32 = 215;
/// Samples a second that beeps are looked for in.
const SAMPLE_RATE: u32 = 16_000;
/// Samples looked at together: a millisecond.
const WINDOW: usize = 16;
/// Loudness, of 32768, from which on a window is part of a beep: 0.5 is full scale in the test film.
const BEEP_LEVEL: u16 = 6_000;
/// Windows of silence that separate two beeps.
const SILENT_WINDOWS: usize = 200;

/// A flash and the beep nearest to it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Beat {
    /// When the flash begins, in seconds.
    pub flash_s: f64,
    /// When the beep begins.
    pub beep_s: f64,
}

impl Beat {
    /// How much later than the flash the beep begins, in milliseconds.
    pub fn offset_ms(&self) -> f64 {
        (self.beep_s - self.flash_s) * 1e3
    }
}

/// Whether the title of a file is that of a test film.
pub fn is_test_film(streams: &Streams) -> bool {
    streams.title() == Some(test_film::TITLE)
}

/// A file whose frames are all decoded.
#[derive(Clone, Debug)]
pub struct Decoded {
    /// The result of [`probe::read_tracks`].
    pub contents: Contents,
    /// The result of [`miniatures`].
    pub miniatures: Vec<Miniature>,
    /// Whether both come from the same decode.
    pub is_decoded_once: bool,
}

/// Reads the contents and the miniatures of a file, with one decode if its frames are plain. The miniatures are those for
/// `appearance`, or else for that of the file.
pub fn decode(
    tools: &Tools,
    file: &Path,
    tracks: &Selection,
    appearance: Option<&Appearance>,
) -> Result<Decoded, Failure> {
    let mut made = None;
    let (contents, is_decoded_once) = probe::read_with_decoder(tools, file, tracks, |video| {
        let appearance = appearance.unwrap_or(&video.appearance);
        let (mut command, scratch) = (tools.ffmpeg(), tools.scratch()?);
        let log = scratch.path().join("frames.log");
        frame_log::request(&mut command, &log);
        let filters = add_input(&mut command, file, appearance);
        // Otherwise, ffmpeg rounds the times of a variable rate, and reports an error if two become equal.
        command.args(["-enc_time_base", &video.time_base.to_string()]);
        let (all, errors) = match shrink(command, &format!("{},{filters}", frame_log::FILTER)) {
            // ffprobe finds the reason.
            Err(Failure::Unreadable(_)) => return Ok(None),
            result => result?,
        };
        let frames = frame_log::plain_frames(&log);
        let frames = frames.filter(|it| errors.count == 0 && it.len() == all.len());
        made = Some((appearance.fields.is_some(), all));
        Ok(frames)
    })?;
    let appearance = appearance.unwrap_or(&contents.streams.video.appearance);
    let miniatures = match made {
        // The frames can contradict the header about their fields.
        Some((has_fields, all)) if has_fields == appearance.fields.is_some() => all,
        _ => miniatures(tools, file, appearance)?,
    };
    Ok(Decoded {
        contents,
        miniatures,
        is_decoded_once,
    })
}

/// Reduces every frame of a file with this appearance to a miniature, in the order of display. If it has fields, interlaced
/// frames are deinterlaced first, so that a film which keeps its fields and one which does not both resemble the source.
pub fn miniatures(
    tools: &Tools,
    file: &Path,
    appearance: &Appearance,
) -> Result<Vec<Miniature>, Failure> {
    let mut command = tools.ffmpeg();
    let filters = add_input(&mut command, file, appearance);
    reduce(command, &filters)
}

/// Returns the miniatures of the key frames by their display times, if these frames are plain and have no error.
pub(super) fn key_frames(
    tools: &Tools,
    file: &Path,
    streams: &Streams,
    appearance: &Appearance,
) -> Result<Option<BTreeMap<i64, Miniature>>, Failure> {
    let scratch = tools.scratch()?;
    let log = scratch.path().join("frames.log");
    let mut command = tools.ffmpeg();
    frame_log::request(&mut command, &log);
    // The other packets of H.264 and HEVC can configure the decoder. The decoders of the other codecs may skip no packet.
    match &*streams.codec {
        "h264" | "hevc" => command.args(["-skip_frame", "nokey"]),
        _ => command.args(["-discard", "nokey"]),
    };
    let filters = add_input(&mut command, file, appearance);
    command.args(["-enc_time_base", NUMBERED_TIME_BASE]);
    let (all, errors) = shrink(command, &logged(&filters))?;
    let frames = frame_log::read(&log);
    let frames = frames.filter(|frames| errors.count == 0 && frames.times.len() == all.len());
    Ok(frames.map(|frames| frames.times.into_iter().zip(all).collect()))
}

/// Returns the filters that display a chunk like its source, whose container may have stated this appearance.
pub(super) fn chunk_filters(appearance: &Appearance) -> String {
    let mut filters = vec![appearance.input_filter()];
    let range = appearance.range.as_ref().filter(|_| !appearance.rgb);
    filters.extend(range.map(|range| format!("setparams=range={range}")));
    filters.extend(appearance.crop.map(Crop::filter));
    filters.extend(appearance.orientation.filters());
    filters.extend(tone_mapping(appearance));
    filters.join(",")
}

fn tone_mapping(appearance: &Appearance) -> Option<String> {
    (appearance.is_tone_mapped).then(|| tone_map::filters(appearance, BEFORE_TONE_MAPPING))
}

/// Completes an output that writes the miniatures to a file, and [logs](frame_log) the frames before these filters.
pub(super) fn write_logged(command: &mut Command, filters: &str, file: &Path) {
    command.args(["-enc_time_base", NUMBERED_TIME_BASE]);
    add_output(command, &logged(&format!("{filters},")));
    command.arg(file);
}

/// Logs the frames, and then numbers them, because ffmpeg reports an error if it rounds two times to the same one.
fn logged(filters: &str) -> String {
    let log = frame_log::FILTER;
    format!("{log},settb={NUMBERED_TIME_BASE},setpts=N,{filters}")
}

/// Selects the picture of a file with this appearance, and returns the filters for [`reduce`].
fn add_input(command: &mut Command, file: &Path, appearance: &Appearance) -> String {
    let orientation = appearance.orientation;
    let mut filters = vec![appearance.input_filter()];
    if appearance.fields.is_some() && !orientation.transposed && !orientation.flipped {
        filters.push("bwdif=send_frame:deint=interlaced".to_owned());
    }
    // Where it can, ffmpeg rotates by itself, so that the checks do not depend on the filters of the encoder.
    if appearance.crop.is_some() || appearance.is_orientation_unreported {
        command.arg("-noautorotate");
        filters.extend(appearance.crop.map(Crop::filter));
        filters.extend(orientation.filters());
    }
    filters.extend(tone_mapping(appearance));
    filters.push(String::new());
    command.arg("-i").arg(file).args(["-map", "0:V:0"]);
    filters.join(",")
}

/// Returns the miniatures of the stream that an ffmpeg command selects. `filters` is empty or ends with a comma.
pub fn reduce(command: Command, filters: &str) -> Result<Vec<Miniature>, Failure> {
    Ok(shrink(command, filters)?.0)
}

/// Adds the options of an output of miniatures. `filters` is empty or ends with a comma.
fn add_output(command: &mut Command, filters: &str) {
    command
        .args(["-fps_mode", "passthrough", "-vf"])
        .arg(format!(
            // Planar, because ffmpeg halves the resolution of the colors for packed formats.
            "{filters}scale={}:{}:flags=area+full_chroma_int,format=gbrp",
            MINIATURE.0, MINIATURE.1
        ))
        .args(["-f", "rawvideo"]);
}

/// Runs like [`reduce`], and also returns the errors that ffmpeg printed.
fn shrink(mut command: Command, filters: &str) -> Result<(Vec<Miniature>, Errors), Failure> {
    add_output(&mut command, filters);
    command.arg("-");
    let mut all = Vec::new();
    let errors = tool::blocks_and_errors(command, MINIATURE_BYTES, |block| {
        let mut miniature = [0; MINIATURE_BYTES];
        miniature.copy_from_slice(block);
        all.push(miniature);
    })?;
    Ok((all, errors))
}

/// Returns the largest difference between two values at the same place.
pub fn difference(a: &Miniature, b: &Miniature) -> u8 {
    let differences = a.iter().zip(b).map(|(a, b)| a.abs_diff(*b));
    differences.fold(0, u8::max)
}

pub(super) fn is_flash(frame: &Miniature) -> bool {
    let sum: u32 = frame.iter().map(|value| u32::from(*value)).sum();
    sum / MINIATURE_BYTES as u32 >= FLASH_BRIGHTNESS
}

/// The frames with which a flash begins.
pub fn flashes(frames: &[Miniature]) -> Vec<usize> {
    let mut before = false;
    let mut starts = Vec::new();
    for (at, frame) in frames.iter().enumerate() {
        let now = is_flash(frame);
        if now && !before {
            starts.push(at);
        }
        before = now;
    }
    starts
}

/// When each beep begins, in seconds of the file's own time.
pub fn beeps(tools: &Tools, file: &Path) -> Result<Vec<f64>, Failure> {
    let mut command = tools.ffmpeg();
    command
        .args(["-copyts", "-i"])
        .arg(file)
        .args(["-map", "0:a:0", "-af", "aresample=async=1:first_pts=0"])
        .args(["-ac", "1", "-ar", &SAMPLE_RATE.to_string()])
        .args(["-f", "s16le", "-"]);
    let mut finder = BeepFinder::default();
    tool::blocks(command, WINDOW * 2, |block| finder.window(block))?;
    Ok(finder.starts)
}

#[derive(Default)]
struct BeepFinder {
    windows: usize,
    loud_before: Option<usize>,
    starts: Vec<f64>,
}

impl BeepFinder {
    fn window(&mut self, block: &[u8]) {
        let loudest = block
            .as_chunks::<2>()
            .0
            .iter()
            .map(|sample| i16::from_le_bytes(*sample).unsigned_abs())
            .max()
            .unwrap_or(0);
        if loudest >= BEEP_LEVEL {
            if self
                .loud_before
                .is_none_or(|at| self.windows - at > SILENT_WINDOWS)
            {
                self.starts
                    .push((self.windows * WINDOW) as f64 / f64::from(SAMPLE_RATE));
            }
            self.loud_before = Some(self.windows);
        }
        self.windows += 1;
    }
}

/// Pairs each flash with the beep nearest to it. `flash_s` and `beep_s` are ascending.
pub fn pair(flash_s: &[f64], beep_s: &[f64]) -> Vec<Beat> {
    flash_s
        .iter()
        .filter_map(|flash| {
            let beep = beep_s
                .iter()
                .min_by(|a, b| (*a - flash).abs().total_cmp(&(*b - flash).abs()))?;
            Some(Beat {
                flash_s: *flash,
                beep_s: *beep,
            })
        })
        .collect()
}

/// The flashes and beeps of a file whose miniatures and frame times are known.
pub fn beats(
    tools: &Tools,
    file: &Path,
    miniatures: &[Miniature],
    times: &[f64],
) -> Result<Vec<Beat>, Failure> {
    beats_at(tools, file, &flashes(miniatures), times)
}

/// Like [`beats`], for the frames with which the flashes begin.
pub(super) fn beats_at(
    tools: &Tools,
    file: &Path,
    flashes: &[usize],
    times: &[f64],
) -> Result<Vec<Beat>, Failure> {
    let flash_s = flashes.iter().filter_map(|at| times.get(*at).copied());
    let flash_s: Vec<f64> = flash_s.collect();
    Ok(pair(&flash_s, &beeps(tools, file)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flash_begins_where_a_bright_frame_follows_a_dark_one() {
        let dark = [90; MINIATURE_BYTES];
        let bright = [235; MINIATURE_BYTES];
        assert_eq!(flashes(&[dark, bright, bright, dark, bright]), [1, 4]);
        assert_eq!(flashes(&[bright, dark]), [0]);
        assert!(flashes(&[dark; 3]).is_empty());
    }

    #[test]
    fn beeps_are_told_apart_by_silence_and_not_by_their_own_wave() {
        let mut finder = BeepFinder::default();
        let loud: Vec<u8> = [20_000_i16; WINDOW]
            .iter()
            .flat_map(|s| s.to_le_bytes())
            .collect();
        let quiet = vec![0; WINDOW * 2];
        for window in 0..3_000 {
            let on = (500..600).contains(&window) && window % 7 != 0;
            let on = on || (1_500..1_600).contains(&window);
            finder.window(if on { &loud } else { &quiet });
        }
        assert_eq!(finder.starts, [0.5, 1.5]);
    }

    #[test]
    fn a_late_beep_shows_as_a_positive_offset() {
        let beats = pair(&[0.5, 1.5], &[0.51, 1.45]);
        assert!((beats[0].offset_ms() - 10.0).abs() < 1e-6);
        assert!((beats[1].offset_ms() + 50.0).abs() < 1e-6);
    }
}
