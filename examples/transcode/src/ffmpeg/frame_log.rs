//! Reads what the filter `showinfo` logs about each frame, so that a film that ffmpeg decodes needs no decode by ffprobe.
//!
//! The log is not a stable format, so it only confirms that the frames are *plain*: progressive, of one size, shape and range of
//! colors, without a repair, and
//! without side data that matters. It goes to a file of its own, because the threads of ffmpeg write into each other's
//! lines, which could hide an error of the decoder.

use std::ffi::OsString;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::ops::RangeInclusive;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::Path;
use std::process::Command;

/// The filters that log the frames. Newer decoders attach the settings of x265 to each frame, and logging them is slow.
pub(crate) const FILTER: &str = "sidedata=mode=delete:type=SEI_UNREGISTERED,showinfo=checksum=0";
/// The versions of libavcodec in ffmpeg 5.1 to 9. A later one could announce side data in other words.
const KNOWN_VERSIONS: RangeInclusive<u32> = 59..=63;
/// The starts of the names of side data that [`super::probe`] ignores or reads separately, in lowercase.
const PLAIN_SIDE_DATA: [&str; 5] = [
    "mastering display",
    "content light level",
    "ambient viewing environment",
    "displaymatrix",
    "3x3 displaymatrix",
];
/// The same for dynamic HDR metadata. ffmpeg 5.1 has no name for the raw data of Dolby Vision.
const DYNAMIC_HDR: [&str; 4] = [
    "dolby vision",
    "unknown side data type 23 ",
    "hdr10+",
    "hdr dynamic metadata",
];
/// The messages below the level of an error with which a decoder invents a part of a picture.
const REPAIRS: [&str; 3] = ["] concealing ", "corrupt decoded frame", "undecodable nalu"];

/// Frames that are plain, apart from dynamic HDR metadata.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LoggedFrames {
    /// Their display times.
    pub(crate) times: Vec<i64>,
    pub(crate) has_dynamic_hdr: bool,
}

/// Makes an ffmpeg command write its log to a file, with the times of its input.
pub(crate) fn request(command: &mut Command, log: &Path) {
    let mut setting = b"level=32:file=".to_vec();
    for byte in log.as_os_str().as_bytes() {
        setting.extend([if *byte == b'%' { b'%' } else { b'\\' }, *byte]);
    }
    command.env("FFREPORT", OsString::from_vec(setting));
    command.args(["-nostats", "-copyts"]);
}

/// Returns the display times in the log of an ffmpeg that wrote raw video, if it is complete and all frames are plain.
pub(crate) fn plain_frames(log: &Path) -> Option<Vec<i64>> {
    let frames = read(log)?;
    (!frames.has_dynamic_hdr).then_some(frames.times)
}

/// Like [`plain_frames`], but also for the HDR films of phones.
pub(crate) fn read(log: &Path) -> Option<LoggedFrames> {
    parse(BufReader::new(File::open(log).ok()?))
}

fn parse(log: impl BufRead) -> Option<LoggedFrames> {
    let (mut times, mut first_shape) = (Vec::new(), None);
    let (mut is_known, mut is_complete) = (false, false);
    let mut has_dynamic_hdr = false;
    let mut first_range = None;
    for line in log.split(b'\n') {
        let line = String::from_utf8_lossy(&line.ok()?).to_ascii_lowercase();
        if let Some((_, name)) = line.split_once("side data - ") {
            // The prefix of the line is repeated if another thread has logged at any level.
            let name = match name.starts_with("[parsed_showinfo") {
                true => name.split_once("] ")?.1,
                false => name,
            };
            let is_named = |start: &&str| name.starts_with(start);
            if DYNAMIC_HDR.iter().any(is_named) {
                has_dynamic_hdr = true;
            } else if !PLAIN_SIDE_DATA.iter().any(is_named) {
                return None;
            }
        } else if let Some((_, frame)) = line.split_once(" pts:") {
            let value = |name: &str| frame.split_once(name)?.1.split(' ').next();
            let shape = [value(" s:")?, value(" sar:")?].map(str::to_owned);
            if value(" i:")? != "p" || *first_shape.get_or_insert_with(|| shape.clone()) != shape {
                return None;
            }
            times.push(frame.split_whitespace().next()?.parse().ok()?);
            is_complete = false;
        }
        if let Some((_, rest)) = line.split_once("color_range:") {
            let is_full = rest.starts_with("pc");
            if *first_range.get_or_insert(is_full) != is_full {
                return None;
            }
        }
        if REPAIRS.iter().any(|words| line.contains(words)) {
            return None;
        }
        if let Some((_, encoder)) = line.split_once("lavc")
            && encoder.contains(" rawvideo")
        {
            is_known = KNOWN_VERSIONS.contains(&encoder.split('.').next()?.parse().ok()?);
        }
        is_complete |= line.contains("muxing overhead");
    }
    (is_known && is_complete).then_some(LoggedFrames {
        times,
        has_dynamic_hdr,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_log_of_plain_frames_in_a_known_format_counts() {
        let log = "n:   0 pts:      0 pts_time:0 sar:1/1 s:96x160 i:P iskey:1\n\
                   [Parsed_showinfo_0 @ 0x1] color_range:tv color_space:bt709\n\
                   side data - [Parsed_showinfo_0 @ 0x1] Mastering display metadata:\n\
                   encoder : Lavc59.37.100 rawvideo\n\
                   n:   1 pts:12345678 pts_time:1 sar:1/1 s:96x160 i:P iskey:0\n\
                   [Parsed_showinfo_0 @ 0x1] color_range:unknown\n\
                   muxing overhead: 0%\n";
        let frames = parse(log.as_bytes()).unwrap();
        assert_eq!(frames.times, [0, 12_345_678]);
        assert!(!frames.has_dynamic_hdr);
        let dolby = log.replace("Mastering display metadata", "Dolby Vision Metadata");
        assert!(parse(dolby.as_bytes()).unwrap().has_dynamic_hdr);
        for (plain, other) in [
            ("12345678", "NOPTS"),
            ("sar:1/1", "sar:4/3"),
            ("s:96x160", "s:96x96"),
            ("i:P", "i:T"),
            ("range:tv", "range:pc"),
            ("color_space:bt709", "[h264 @ 0x2] concealing 40 DC"),
            ("Mastering display metadata", "A/53 closed captions"),
            ("Lavc59", "Lavc99"),
            ("muxing overhead", ""),
        ] {
            let log = log.replacen(plain, other, 1);
            assert_eq!(parse(log.as_bytes()), None, "{other}");
        }
    }
}
