//! Reads the contents of a file with ffprobe.
//!
//! A film has *frames* and *packets*. The frames, as a decoder returns them in the order of display, are the reference
//! for the chunks and the finished film. The packets, in the order of the file, determine where it can be cut. The two
//! differ: a packet may contain half a frame, or a frame that an edit list hides. Only [`read_for_plan`] takes the frames
//! from the packets, for films in which the two agree.

mod damage;
mod frames;
mod listed;
mod sound;
mod stored;
mod times;
mod undecoded;

pub(crate) use damage::decoding_errors;
pub use sound::{DecodedSound, decode_sound};
pub(crate) use stored::{StoredFile, StoredHeader};

use super::streams::{Report, Streams, Video, add_hdr};
use super::tool::{self, Errors, Failure, Tools};
use crate::film::property::Property;
use crate::film::tracks::{Selection, Track};
use damage::Signs;
use frames::{VideoFrames, read_video, with_packets};
use listed::list_video;
use sound::Sound;
use std::path::Path;
use std::process::Command;

/// Errors of the decoders that are reported. The first ones contain the cause.
pub(crate) const ERRORS_MAX: usize = 3;
/// The number of packets after the first frame that can refer to packets before it. H.264 and HEVC keep at most 16
/// pictures.
const REFERENCES_MAX: usize = 16;
/// The largest time that is not taken as damage. Differences of such times cannot overflow.
const TIME_MAX: i64 = 1 << 53;
/// The longest overlap of two cues that is ignored. Subtitle files often round their times to frames.
const OVERLAP_TOLERANCE_S: f64 = 0.1;
/// A compressed packet of the video stream, in the order of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Packet {
    /// Display time in the time base of the stream. Absent in damaged files.
    pub pts: Option<i64>,
    /// Decoding may start here.
    pub key: bool,
}

/// The sound in the file's own time, in seconds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct AudioSpan {
    /// Start of the first sample.
    pub start_s: f64,
    /// End of the last sample.
    pub end_s: f64,
}

/// Everything that was read from a file.
#[derive(Clone, Debug, PartialEq)]
pub struct Contents {
    /// The streams.
    pub streams: Streams,
    /// The display time of each frame in the time base of the video stream, in the order of display.
    pub frames: Vec<i64>,
    /// The number of pictures before the first frame that a decoder returns, but without the pictures to which they refer or
    /// without a time.
    pub incomplete: usize,
    /// The time at which the display of the last frame ends, in the same unit.
    pub end: i64,
    /// The packets of the video stream.
    pub packets: Vec<Packet>,
    /// Whether the display times of the packets are missing, as in some AVI files, or cannot be copied. `packets` are then
    /// those of a copy that stores each frame as a key frame.
    pub untimed: bool,
    /// Those of the `incomplete` pictures that have no time. Matroska has them before time 0 if it was cut without encoding.
    pub lead_in: usize,
    /// Whether no frame has a time in the file, as in a raw stream. They follow each other from time 0 on.
    pub has_no_times: bool,
    /// Whether frames share a time in the file, as in the recordings of browsers. Each further one has the next tick here.
    pub has_equal_times: bool,
    /// Whether only the key frames were decoded. `frames` are then the times of the packets, and the errors and closed
    /// captions of the other frames are unknown.
    pub from_packets: bool,
    /// The span of each audio track in `streams`.
    pub audio: Vec<AudioSpan>,
    /// Those of these tracks that were decoded without an error.
    pub decoded_sounds: Vec<DecodedSound>,
    /// The start of each cue of each subtitle track, in seconds.
    pub cues: Vec<Vec<f64>>,
    /// The part before the first frame, in seconds: sound, and pictures that refer to others before the start of a
    /// recording.
    pub skipped_s: f64,
    /// Signs that a part of the file is missing or damaged.
    pub damage: Vec<String>,
    /// Whether it is a recording that was interrupted within its last packet, and has no other damage.
    pub ends_abruptly: bool,
}

impl Contents {
    /// The display time of each frame, in seconds of the file's own time.
    pub fn frame_times_s(&self) -> Vec<f64> {
        let base = self.streams.video.time_base;
        self.frames.iter().map(|pts| base.seconds(*pts)).collect()
    }

    /// From the first frame to the end of the last, in seconds.
    pub fn length_s(&self) -> f64 {
        let first = self.frames.first().copied().unwrap_or(self.end);
        self.streams.video.time_base.seconds(self.end - first)
    }
}

/// Reads and decodes the whole file with all its tracks. See [`read_tracks`].
pub fn read(tools: &Tools, file: &Path) -> Result<Contents, Failure> {
    read_tracks(tools, file, &Selection::default())
}

/// Reads and decodes the picture and the chosen tracks of a file.
///
/// The end of the last frame is the end that the container announces, because most containers do not store the duration
/// of a frame. If reading stops before the announced end and there is a sign of damage, the file is incomplete instead.
pub fn read_tracks(tools: &Tools, file: &Path, tracks: &Selection) -> Result<Contents, Failure> {
    let report = Report::read(tools, file)?;
    examine(tools, file, &report, tracks, Decoding::ALL)
}

/// Reads a file like [`read_tracks`], but decodes only the key frames if the packets show all frames. The caller must then
/// confirm that each packet is decoded to a frame without an error. See [`Contents::from_packets`].
pub fn read_for_plan(tools: &Tools, file: &Path, tracks: &Selection) -> Result<Contents, Failure> {
    let report = Report::read(tools, file)?;
    let decoding = Decoding {
        try_packets: true,
        ..Decoding::ALL
    };
    examine(tools, file, &report, tracks, decoding)
}

/// Returns the same as [`read_tracks`] to a caller that decodes the picture anyway. For a common format, it calls
/// `plain_frames`, which returns the times of all frames if they are [plain](super::frame_log) and had no error. The flag is
/// set if this has replaced the decode by ffprobe.
pub(crate) fn read_with_decoder(
    tools: &Tools,
    file: &Path,
    tracks: &Selection,
    plain_frames: impl FnOnce(&Video) -> Result<Option<Vec<i64>>, Failure>,
) -> Result<(Contents, bool), Failure> {
    let report = Report::read(tools, file)?;
    let frames = match report.is_common_format() {
        true => plain_frames(&report.streams(file, tracks)?.video)?,
        false => None,
    };
    let decoded = frames.and_then(|frames| with_packets(tools, file, frames));
    let is_plain = decoded.is_some();
    let decoding = Decoding {
        video: decoded,
        ..Decoding::ALL
    };
    let contents = examine(tools, file, &report, tracks, decoding)?;
    let is_replaced = is_plain && !contents.untimed;
    Ok((contents, is_replaced))
}

/// What [`examine`] need not decode.
struct Decoding<'a> {
    /// Whether the frames may be taken from the packets.
    try_packets: bool,
    /// The frames, if they are known.
    video: Option<VideoFrames>,
    /// Returns an audio track if it is known.
    known_sound: &'a (dyn Fn(&Track) -> Option<Sound> + Sync),
}

impl Decoding<'_> {
    const ALL: Self = Self {
        try_packets: false,
        video: None,
        known_sound: &|_| None,
    };
}

fn examine(
    tools: &Tools,
    file: &Path,
    report: &Report,
    tracks: &Selection,
    decoding: Decoding<'_>,
) -> Result<Contents, Failure> {
    let Decoding {
        try_packets,
        video: decoded,
        known_sound,
    } = decoding;
    let mut streams = report.streams(file, tracks)?;
    let base = streams.video.time_base;
    let delay = report.h264_delay();
    let read_all = |calculated_times| {
        let (video, errors) = read_video(tools, file, calculated_times, &[])?;
        // After an error in the last packets, ffprobe discards the frames that its other threads hold. A damaged film is
        // refused without them if `try_packets` is set, unless it may be an interrupted recording.
        let needs_all = !try_packets || !report.states_length();
        match errors.count > 0 && needs_all && video.lacks_last_frame() {
            true => read_video(tools, file, calculated_times, &["-threads", "1"]),
            false => Ok((video, errors)),
        }
    };
    let read_sound = |track: &mut Track| match known_sound(track) {
        Some(sound) => Ok((Some(sound), Errors::default())),
        None => sound::read(tools, file, track),
    };
    let (sounds, pictures) = tool::both(
        || Vec::from_iter(streams.audio.iter_mut().map(read_sound)),
        || {
            if let Some(video) = decoded {
                return Ok(((video, Errors::default()), false));
            }
            match try_packets
                .then(|| list_video(tools, file, report))
                .flatten()
            {
                Some(video) => Ok(((video, Errors::default()), true)),
                None => read_all(true).map(|read| (read, false)),
            }
        },
    );
    let ((mut video, mut video_errors), from_packets) = pictures?;
    let video_packets = video.packets.len();
    let mut has_equal_times = times::separate_with_packets(&mut video, base);
    let has_no_times = video.has_no_times;
    let untimed = !video.is_in_order()
        || has_no_times
        || video.lead_in > 0
        || video.has_early_display
        || times::repeat_in_packets(&video)
        || delay.is_some_and(|delay| video.exceeds(delay));
    if untimed {
        (video, video_errors) = read_all(false)?;
        has_equal_times = times::separate(&mut video.frames, base);
        let copy = video.frames.iter().map(|pts| Packet {
            pts: Some(*pts),
            key: true,
        });
        video.packets = copy.collect();
    }
    let incomplete = video.lead_in + video.remove_incomplete();
    let appearance = &mut streams.video.appearance;
    let key = video.packets.iter().position(|packet| packet.key);
    add_hdr(tools, file, key.unwrap_or(0) + 1, appearance)?;
    appearance.is_3d_or_360 |= video.packs_views || video.is_3d && !report.states_views();
    appearance.changes_aspect = video.changes_aspect && !has_one_coded_aspect(tools, file)?;
    if video.interlaced > 0 {
        appearance.fields = video.fields();
    }
    streams.has_captions = video.has_captions && tracks.subtitles == "all";
    streams.properties.append(&mut video.properties);
    undecoded::add(tools, file, report, &video, &mut streams)?;
    let start = video.start_packets();
    let mut signs = Signs::new(tools, file, report);
    let mut audio = Vec::new();
    let mut decoded_sounds = Vec::new();
    let mut sound_end_s = f64::NEG_INFINITY;
    for (track, sound) in std::mem::take(&mut streams.audio).into_iter().zip(sounds) {
        let (sound, errors) = sound?;
        let packets = sound.as_ref().map_or(0, |sound| sound.packets);
        signs.add_sound(track.index, errors, start.min(REFERENCES_MAX), packets)?;
        // Broadcasts announce tracks that they do not send.
        let Some(sound) = sound else { continue };
        signs.compare_end("sound", report.end_s(track.index), sound.stored_end_s);
        sound_end_s = sound_end_s.max(sound.stored_end_s);
        audio.push(sound.span);
        decoded_sounds.extend(sound.decoded);
        streams.audio.push(track);
    }
    if streams.audio.is_empty() && streams.properties.remove(&Property::UnusableAudio) {
        streams.properties.insert(Property::Sound);
    }
    signs.add_picture(&video, video_errors, video_packets)?;

    let first = video.frames.first().copied().unwrap_or(0);
    let first_s = base.seconds(first);
    let lead_in_s = video.lead_in as f64 / streams.video.frame_rate.value();
    let start_s = base.seconds(video.start.unwrap_or(first)) - lead_in_s;
    let skipped_s = first_s - audio.iter().map(|it| it.start_s).fold(start_s, f64::min);
    signs.check_start(skipped_s);
    let last = video.frames.last().copied().unwrap_or(0);
    let mut end = last + video.last_duration.max(1);
    let announced_s = report.video_end_s();
    let stated_ends = [announced_s, report.display_end_s()].into_iter().flatten();
    let stated_ends = stated_ends.map(|end_s| (end_s / base.value()).round() as i64);
    match stated_ends
        .filter(|end| (last + 1..=TIME_MAX).contains(end))
        .max()
    {
        Some(announced) if signs.is_empty() => end = announced,
        _ => signs.compare_end("picture", announced_s, base.seconds(end)),
    }
    signs.compare_end(
        "film",
        report.file_end_s(),
        sound_end_s.max(base.seconds(end)),
    );
    let (damage, ends_abruptly) = signs.judge(&video)?;
    let cues = streams.subtitles.iter_mut().map(|it| cues(tools, file, it));
    let cues = cues.collect::<Result<_, _>>()?;
    Ok(Contents {
        cues,
        streams,
        frames: video.frames,
        incomplete,
        end,
        packets: video.packets,
        untimed,
        lead_in: video.lead_in,
        has_no_times,
        has_equal_times,
        from_packets,
        audio,
        decoded_sounds,
        skipped_s,
        damage,
        ends_abruptly,
    })
}

/// Whether the key frames themselves state one aspect ratio. That of the container is only true for the first size of the
/// picture.
fn has_one_coded_aspect(tools: &Tools, file: &Path) -> Result<bool, Failure> {
    let key_frames = ["-bsf:v", "noise=amount=0:drop=not(key)"];
    // The decoder of MPEG-2 would drop a delayed frame when the size changes.
    let read = |copy: &Path| read_video(tools, copy, false, &["-flags", "low_delay"]);
    let video = without_container_shape(tools, file, key_frames, read)?;
    Ok(video.is_some_and(|(video, _)| video.frames.len() > 1 && !video.changes_aspect))
}

/// Copies the pictures that an option of ffmpeg selects into a transport stream, and reads it. Unlike MP4 and Matroska, it
/// states no shape of the pixels, so ffprobe reports that of the pictures. Returns `None` if it does not support the codec.
pub(super) fn without_container_shape<T>(
    tools: &Tools,
    file: &Path,
    selection: [&str; 2],
    read: impl FnOnce(&Path) -> Result<T, Failure>,
) -> Result<Option<T>, Failure> {
    let dir = tool::scratch()?;
    let copy = dir.path().join("pictures.ts");
    let mut command = tools.ffmpeg();
    command.arg("-i").arg(file);
    command.args(["-map", "0:V:0", "-c", "copy"]);
    command.args(selection).arg(&copy);
    match tool::run(command).and_then(|()| read(&copy)) {
        Err(Failure::Unreadable(_)) => Ok(None),
        result => result.map(Some),
    }
}

/// Returns a command that decodes a stream and prints these entries. The file is its last argument.
fn decode(tools: &Tools, stream: &str, entries: &str) -> Command {
    let mut command = tools.ffprobe();
    command
        .args(["-threads", "0"])
        .args(["-select_streams", stream, "-show_entries", entries]);
    command
}

/// Sets [`Track::overlap_us`] in these subtitles, without decoding the film.
pub(crate) fn find_overlaps(
    tools: &Tools,
    file: &Path,
    tracks: &mut [Track],
) -> Result<(), Failure> {
    for track in tracks {
        cues(tools, file, track)?;
    }
    Ok(())
}

/// Returns the start of each cue of a subtitle track, in seconds, and sets [`Track::overlap_us`].
fn cues(tools: &Tools, file: &Path, track: &mut Track) -> Result<Vec<f64>, Failure> {
    let entries = "packet=pts_time,duration_time,size";
    let mut command = decode(tools, &track.index.to_string(), entries);
    command.arg(file);
    let mut spans: Vec<(f64, f64)> = Vec::new();
    tool::lines(command, |line| {
        let number = |name| field(line, name).and_then(|it| it.parse::<f64>().ok());
        // MP4 fills the gaps with empty cues.
        let is_gap = track.codec == "mov_text" && field(line, "size") == Some("2");
        if let (false, Some(start_s)) = (is_gap, number("pts_time")) {
            spans.push((start_s, start_s + number("duration_time").unwrap_or(0.0)));
        }
    })?;
    spans.sort_by(|a, b| a.0.total_cmp(&b.0));
    let overlap = (spans.windows(2)).find(|pair| pair[0].1 - pair[1].0 > OVERLAP_TOLERANCE_S);
    track.overlap_us = overlap.map(|pair| (pair[1].0 * 1e6).round() as i64);
    Ok(spans.iter().map(|(start_s, _)| *start_s).collect())
}

/// Counts the packets of the video stream.
pub fn count_packets(tools: &Tools, file: &Path) -> Result<usize, Failure> {
    count_packets_of(tools, file, "V:0")
}

/// Counts the packets of the stream with this specifier.
pub(super) fn count_packets_of(tools: &Tools, file: &Path, stream: &str) -> Result<usize, Failure> {
    let mut command = tools.ffprobe();
    command
        .args(["-select_streams", stream, "-show_entries", "packet=flags"])
        .arg(file);
    let mut packets = 0;
    tool::lines(command, |line| {
        packets += usize::from(field(line, "flags").is_some());
    })?;
    Ok(packets)
}

/// Returns the number of channels of the first audio track.
pub fn channels(tools: &Tools, file: &Path) -> Result<u32, Failure> {
    let mut command = tools.ffprobe();
    command
        .args(["-select_streams", "a:0", "-show_entries", "stream=channels"])
        .arg(file);
    let mut channels: Option<u32> = None;
    tool::lines(command, |line| {
        channels = channels.or(field(line, "channels").and_then(|it| it.parse().ok()));
    })?;
    channels.ok_or_else(|| Failure::unreadable("an encoded audio track has no channels"))
}

/// Returns the size of the data that configures the decoder of the picture.
pub(crate) fn configuration_bytes(tools: &Tools, file: &Path) -> Result<usize, Failure> {
    let mut command = tools.ffprobe();
    command.args(["-select_streams", "V:0"]);
    command
        .args(["-show_entries", "stream=extradata_size"])
        .arg(file);
    let mut bytes = None;
    tool::lines(command, |line| {
        bytes = bytes.or(field(line, "extradata_size").and_then(|size| size.parse().ok()));
    })?;
    Ok(bytes.unwrap_or(0))
}

/// The value of `name` in a line of `key=value|section:key=value`.
fn field<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.split('|')
        .filter_map(|pair| pair.split_once('='))
        .find_map(|(key, value)| (key.rsplit(':').next() == Some(name)).then_some(value))
}
