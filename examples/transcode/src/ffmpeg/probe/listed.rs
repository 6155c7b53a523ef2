//! Takes the frames of a film from its packets, so that its split needs no full decode.
//!
//! That is right if each packet becomes one frame, and if the decoders of the chunks together return the same frames and
//! errors as one decoder for the whole film. An IDR picture resets the decoder. After a CRA picture of HEVC, only the
//! pictures that are displayed before it can refer to earlier ones, and the previous chunk decodes these.

use super::frames::{VideoFrames, read_video};
use super::{Packet, REFERENCES_MAX};
use crate::ffmpeg::streams::Report;
use crate::ffmpeg::tool::{self, Errors, Tools};
use crate::ffmpeg::{frame_log, packets};
use std::path::Path;

/// The options of a decoder whose pictures nobody looks at. It reads the same data, and finds the same errors.
const UNFILTERED: [&str; 2] = ["-skip_loop_filter", "all"];

/// The column of the size in the format `framecrc`.
const SIZE: usize = 4;
/// Up to this number, decoding all key frames takes no longer than decoding the start of the film.
const DECODED_KEYS_MAX: usize = REFERENCES_MAX;

/// The NAL units of a film, by the kinds in its [`Rules`].
#[derive(Default)]
struct Units {
    /// The display times of the packets with a key unit.
    keys: Vec<i64>,
    others: Vec<i64>,
    /// The display time of each packet with describing units, and the size and the checksum of these units.
    descriptions: Vec<(i64, String)>,
}

/// What the packets of a codec must look like.
struct Rules {
    /// The types of NAL units of which each key packet has one, and no other packet.
    key_units: &'static str,
    /// The types of which each other packet has one, and no key packet.
    other_units: &'static str,
    /// The types that describe pictures, such as parameter sets and messages.
    describing_units: &'static str,
    /// Whether pictures can be stored after a key frame and displayed before it.
    allows_open_groups: bool,
    /// The field of a parameter set that lets a picture state that it is not displayed.
    hiding_flag: Option<&'static str>,
}

/// The slices of IDR pictures and of other pictures (table 7-1 of H.264).
const H264: Rules = Rules {
    key_units: "5",
    other_units: "1",
    describing_units: "6-8|13-15",
    allows_open_groups: false,
    hiding_flag: None,
};
/// The slices of IDR and CRA pictures, and of trailing and leading pictures (table 7-1 of H.265). A decoder drops pictures
/// at a broken link (16 to 18), which neither list has, and at the end of a sequence (36 and 37), which both have.
const HEVC: Rules = Rules {
    key_units: "19-21|36|37",
    other_units: "0-9|36|37",
    describing_units: "32-34|39-63",
    allows_open_groups: true,
    hiding_flag: Some(" output_flag_present_flag "),
};

/// Takes the frames of an H.264 or HEVC stream from its packets, and decodes at most its key frames. Returns `None` if the
/// packets may differ from the frames, or if a tool fails, because the full decode then finds the reason.
pub(super) fn list_video(tools: &Tools, file: &Path, report: &Report) -> Option<VideoFrames> {
    let delay = report.delay()?;
    let rules = match report.codec()? {
        "h264" => H264,
        "hevc" => HEVC,
        _ => return None,
    };
    let units = packets_with(tools, file, &rules)?;
    let uniform = read_uniform(tools, file, &units);
    let is_uniform = uniform.is_some();
    let mut video = uniform.or_else(|| read_key_frames(tools, file))?;
    let keys = times(&video, |_, packet| packet.key)?;
    let others = times(&video, |_, packet| !packet.key)?;
    if units.keys != keys || units.others != others {
        return None;
    }
    video.frames = times(&video, |_, _| true)?;
    video.frames.sort_unstable();
    if !has_plain_order(&video, &rules, delay) {
        return None;
    }
    remove_hidden(&mut video)?;
    let starts_late = video.frames.first().copied() != video.packets.first()?.pts;
    if is_uniform || starts_late {
        confirm_start(tools, file, &mut video)?;
    }
    // Each field can have its own packet.
    (video.interlaced == 0).then_some(video)
}

/// Lists the packets of a film without decoding any, if no later one describes the pictures differently from the first. The
/// later key frames then have nothing to add, and decoding them would be most of the time before the first chunk.
fn read_uniform(tools: &Tools, file: &Path, units: &Units) -> Option<VideoFrames> {
    let first_key = units.keys.first()?;
    let first = units
        .descriptions
        .first()
        .filter(|(time, _)| time == first_key);
    let is_repeated =
        |(_, description): &(i64, String)| first.is_some_and(|(_, first)| first == description);
    if units.keys.len() <= DECODED_KEYS_MAX || !units.descriptions.iter().all(is_repeated) {
        return None;
    }
    let video = read_without_errors(tools, file, ["-skip_frame", "all"])?;
    (!video.changes_header).then_some(video)
}

/// Lists the packets, if the decoder returns each visible key frame.
fn read_key_frames(tools: &Tools, file: &Path) -> Option<VideoFrames> {
    let video = read_without_errors(tools, file, ["-skip_frame", "nokey"])?;
    let is_visible_key = |at, packet: &Packet| packet.key && !video.hidden.contains(&at);
    (video.frames == times(&video, is_visible_key)?).then_some(video)
}

fn read_without_errors(tools: &Tools, file: &Path, selection: [&str; 2]) -> Option<VideoFrames> {
    let (video, errors) = read_video(tools, file, true, &[selection, UNFILTERED].concat()).ok()?;
    let Errors {
        count,
        incomplete_packets,
        ..
    } = errors;
    (count == 0 && incomplete_packets == 0).then_some(video)
}

/// Returns the display times of the packets that `is_chosen` accepts with their numbers, unless one has none.
fn times(video: &VideoFrames, is_chosen: impl Fn(usize, &Packet) -> bool) -> Option<Vec<i64>> {
    let packets = video.packets.iter().enumerate();
    let chosen = packets.filter(|(at, packet)| is_chosen(*at, packet));
    chosen.map(|(_, packet)| packet.pts).collect()
}

/// Whether the times of the packets, which are sorted in `frames`, can be those of the display, and survive a copy.
fn has_plain_order(video: &VideoFrames, rules: &Rules, delay: usize) -> bool {
    let pairs = video.packets.iter().zip(&video.frames);
    let moved = pairs.filter(|(packet, pts)| packet.pts != Some(**pts));
    let moved: Vec<&Packet> = moved.map(|(packet, _)| packet).collect();
    video.packets.first().is_some_and(|packet| packet.key)
        && (rules.allows_open_groups || moved.iter().all(|packet| !packet.key))
        // Some files state the times of decoding as those of the display.
        && (delay == 0 || !moved.is_empty())
        && !video.exceeds(delay)
        && video.is_in_order()
        && !video.has_early_display
}

/// Removes the frames that an edit list hides. Returns `None` unless they are all before or after the visible ones, because
/// the encoder of a chunk receives them without their marks.
fn remove_hidden(video: &mut VideoFrames) -> Option<()> {
    let first = video.start?;
    let (last, last_duration) = video.last_visible_packet?;
    video.frames.retain(|pts| (first..=last).contains(pts));
    video.last_duration = last_duration;
    (video.frames.len() + video.hidden.len() == video.packets.len()).then_some(())
}

/// Decodes the start of a film, and adds the properties of these frames. Returns
/// `None` unless the decoder returns the first frame, which can refer to pictures that the file does not have.
fn confirm_start(tools: &Tools, file: &Path, video: &mut VideoFrames) -> Option<()> {
    let first = video.frames.first().copied();
    let at = video
        .packets
        .iter()
        .position(|packet| packet.pts == first)?;
    let interval = format!("%+#{}", at + 1 + REFERENCES_MAX);
    let start = read_without_errors(tools, file, ["-read_intervals", &interval])?;
    let mut visible = times(&start, |at, _| !start.hidden.contains(&at))?;
    visible.sort_unstable();
    let is_confirmed = start.frames == visible && visible.first().copied() == first;
    video.add_properties(start);
    is_confirmed.then_some(())
}

/// Lists the units of the video packets. Returns `None` if the first parameter sets allow hidden pictures, whose packets look like all others.
fn packets_with(tools: &Tools, file: &Path, rules: &Rules) -> Option<Units> {
    let scratch = tool::scratch().ok()?;
    let log = scratch.path().join("headers.log");
    let mut command = tools.ffmpeg();
    command.args(["-copyts", "-i"]).arg(file);
    if rules.hiding_flag.is_some() {
        frame_log::request(&mut command, &log);
        command.args(packets::COPY_PICTURE);
        command.args([
            "-bsf:v",
            "trace_headers",
            "-frames:v",
            "1",
            "-f",
            "null",
            "-",
        ]);
    }
    let units = [rules.key_units, rules.other_units, rules.describing_units];
    for (at, unit) in units.iter().enumerate() {
        command.args(["-map", "0:V:0", &format!("-bsf:v:{at}")]);
        command.arg(format!("filter_units=pass_types={unit}"));
    }
    command.args(["-c", "copy", "-copytb", "1", "-f", "framecrc", "-"]);
    let mut found = Units::default();
    let listed = tool::lines(command, |line| {
        let column = |at| tool::column(line, at).unwrap_or_default();
        let Ok(time) = column(tool::TIME).parse() else {
            return;
        };
        match column(0) {
            "0" => found.keys.push(time),
            "1" => found.others.push(time),
            _ => {
                let description = [column(SIZE), column(tool::CHECKSUM)].join(" ");
                found.descriptions.push((time, description));
            }
        }
    });
    listed.ok()?;
    if let Some(flag) = rules.hiding_flag {
        let headers = std::fs::read(log).ok()?;
        is_cleared(&String::from_utf8_lossy(&headers), flag).then_some(())?;
    }
    Some(found)
}

/// Whether the log of the filter `trace_headers` has this flag, and only with the value 0.
fn is_cleared(headers: &str, flag: &str) -> bool {
    let mut lines = headers
        .lines()
        .filter(|line| line.contains(flag))
        .peekable();
    lines.peek().is_some() && lines.all(|line| line.ends_with("= 0"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_must_be_cleared_in_each_parameter_set() {
        let line =
            |value| format!("[trace_headers] 19  output_flag_present_flag   {value} = {value}\n");
        let flag = HEVC.hiding_flag.unwrap();
        assert!(is_cleared(&line(0).repeat(2), flag));
        assert!(!is_cleared(&(line(0) + &line(1)), flag));
        assert!(!is_cleared("", flag));
    }
}
