//! Reads the packets and the frames of the picture.

use super::{Packet, REFERENCES_MAX, TIME_MAX, decode, field};
use crate::ffmpeg::streams::STEREO_3D;
use crate::ffmpeg::tool::{self, Errors, Failure, Tools};
use crate::film::appearance::FieldOrder;
use crate::film::cause::Cause;
use crate::film::property::Property;
use crate::film::ratio::Ratio;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

/// The largest factor by which the aspect ratio can change within a film. Sizes and shapes of pixels are often rounded.
const ASPECT_CHANGE_MAX: f64 = 1.1;
/// The name of the side data with the closed captions of a frame (CEA-608 and CEA-708).
const CAPTIONS: &str = "ATSC A53 Part 4 Closed Captions";
/// The name of the side data that Matroska stores next to a frame.
const ADDITIONS: &str = "Matroska BlockAdditional";
/// The names of the side data with which a packet replaces a part of the header of its decoder.
const NEW_HEADERS: [&str; 3] = ["New Extradata", "Param Change", "Palette"];
/// The number of frames whose timecodes are read. The first complete picture is among them.
const TIMECODES_MAX: usize = 1000;

/// The entries of ffprobe for the packets of the picture.
pub(super) const PACKET_ENTRIES: &str =
    "packet=pts,dts,duration,flags,pos:packet_side_data=side_data_type";

/// The number of frames between two reports of progress.
const REPORT_FRAMES: usize = 250;

/// The decoded video stream.
#[derive(Default)]
pub(super) struct VideoFrames {
    pub(super) frames: Vec<i64>,
    pub(super) last_duration: i64,
    pub(super) interlaced: usize,
    pub(super) top_first: usize,
    /// Whether a frame is marked as 3D. H.264 and HEVC can state this without the container.
    pub(super) is_3d: bool,
    /// Whether H.264 itself states that a frame has two views.
    pub(super) packs_views: bool,
    /// Whether a frame has closed captions.
    pub(super) has_captions: bool,
    /// Whether Matroska stores further data next to a frame.
    pub(super) has_additions: bool,
    /// The timecode in each of the first frames that has one, by its display time.
    pub(super) timecodes: BTreeMap<i64, String>,
    /// The properties that the side data of the frames describes.
    pub(super) properties: BTreeSet<Property>,
    /// The displayed width of the first frame, divided by its height.
    pub(super) aspect: Option<f64>,
    /// Whether a later frame has another aspect ratio.
    pub(super) changes_aspect: bool,
    pub(super) packets: Vec<Packet>,
    /// The earliest display time of a packet that no edit list hides.
    pub(super) start: Option<i64>,
    /// The numbers of the packets that an edit list hides.
    pub(super) hidden: BTreeSet<usize>,
    /// Whether a packet after the first has a new header for the decoder.
    pub(super) changes_header: bool,
    /// Whether a packet is to be displayed before it is decoded, as in some trimmed clips of iPhones. ffmpeg changes the times
    /// of such packets when it copies them.
    pub(super) has_early_display: bool,
    /// Whether there are frames, and none has a time.
    pub(super) has_no_times: bool,
    /// The frames without a time before the first one that has one.
    pub(super) lead_in: usize,
    /// The display time and the duration of the packet that is displayed last.
    pub(super) last_packet: Option<(i64, i64)>,
    /// The same among the packets that no edit list hides.
    pub(super) last_visible_packet: Option<(i64, i64)>,
    /// The position of the first packet in the file.
    pub(super) position: u64,
}

impl VideoFrames {
    /// The order of the fields if most frames are interlaced.
    pub(super) fn fields(&self) -> Option<FieldOrder> {
        (self.interlaced * 2 > self.frames.len()).then_some(
            match self.top_first * 2 > self.interlaced {
                true => FieldOrder::TopFirst,
                false => FieldOrder::BottomFirst,
            },
        )
    }

    fn add_aspect(&mut self, aspect: f64) {
        let first = *self.aspect.get_or_insert(aspect);
        self.changes_aspect |= aspect.max(first) > aspect.min(first) * ASPECT_CHANGE_MAX;
    }

    /// Adds the properties of the frames that another decode of the same stream has returned.
    pub(super) fn add_properties(&mut self, mut other: Self) {
        self.interlaced += other.interlaced;
        self.top_first += other.top_first;
        self.is_3d |= other.is_3d;
        self.packs_views |= other.packs_views;
        self.has_captions |= other.has_captions;
        self.changes_aspect |= other.changes_aspect;
        self.timecodes.append(&mut other.timecodes);
        self.properties.append(&mut other.properties);
        if let Some(aspect) = other.aspect {
            self.add_aspect(aspect);
        }
    }

    /// Whether the packet that is displayed last has no frame.
    pub(super) fn lacks_last_frame(&self) -> bool {
        (self.last_packet).is_none_or(|(pts, _)| self.frames.last() != Some(&pts))
    }

    /// Whether each frame is displayed after the one before it.
    pub(super) fn is_in_order(&self) -> bool {
        self.frames.windows(2).all(|pair| pair[0] < pair[1])
    }

    /// Whether a frame is stored more than `delay` packets after its place in the order of display. ffmpeg changes the
    /// times of such packets when it copies them from Matroska.
    pub(super) fn exceeds(&self, delay: usize) -> bool {
        let mut pairs = self.packets.iter().skip(delay).zip(&self.frames);
        self.packets.len() == self.frames.len()
            && pairs.any(|(packet, due)| packet.pts.is_some_and(|pts| pts < *due))
    }

    /// Removes the pictures before the first key frame, and returns their number. A recording of a broadcast can start with
    /// pictures that refer to others before its start.
    pub(super) fn remove_incomplete(&mut self) -> usize {
        let key = self.packets.iter().find(|packet| packet.key);
        let Some(start) = key.and_then(|key| key.pts) else {
            return 0;
        };
        let later = self.frames.partition_point(|pts| *pts < start);
        let starts_with_key = self.packets.first().is_some_and(|packet| packet.key);
        let incomplete = if starts_with_key { 0 } else { later };
        self.frames.drain(..incomplete);
        incomplete
    }

    /// The number of packets at the start whose errors do not mean damage, because the file starts within a group of
    /// pictures.
    pub(super) fn start_packets(&self) -> usize {
        let first = self.frames.first().copied();
        let at = self.packets.iter().position(|packet| packet.pts == first);
        let is_within_group = match at {
            // The pictures of an open group that are displayed before its key frame are missing.
            Some(0) => self.start < first,
            _ => self.packets.first().is_some_and(|packet| !packet.key),
        };
        match at {
            Some(at) if is_within_group => at + 1 + REFERENCES_MAX,
            _ => 0,
        }
    }
}

/// Adds the packets to the times of plain frames. Returns `None` unless each packet has become one frame with its time.
pub(super) fn with_packets(tools: &Tools, file: &Path, frames: Vec<i64>) -> Option<VideoFrames> {
    let command = decode(tools, "V:0", PACKET_ENTRIES);
    let (mut video, errors) = collect_video(tools, command, file, true).ok()?;
    let times: Option<Vec<i64>> = video.packets.iter().map(|packet| packet.pts).collect();
    let mut times = times?;
    times.sort_unstable();
    video.frames = frames;
    video.last_duration = video.last_packet?.1;
    let agrees = (errors.count, errors.incomplete_packets) == (0, 0) && video.frames == times;
    agrees.then_some(video)
}

/// Decodes the video stream with these `options` of the decoder. If the container does not store all display times,
/// ffprobe calculates them with `calculated_times`, but not always correctly.
pub(super) fn read_video(
    tools: &Tools,
    file: &Path,
    calculated_times: bool,
    options: &[&str],
) -> Result<(VideoFrames, Errors), Failure> {
    // ffmpeg 6 renamed pkt_duration to duration.
    let entries = "frame=best_effort_timestamp,pkt_duration,duration,\
                   key_frame,pict_type,width,height,sample_aspect_ratio,interlaced_frame,top_field_first:\
                   frame_side_data=side_data_type,active_format:frame_tags=timecode,stereo_mode";
    let mut command = decode(tools, "V:0", &format!("{PACKET_ENTRIES}:{entries}"));
    command.args(options);
    collect_video(tools, command, file, calculated_times)
}

/// Runs an ffprobe command for a file, and collects the packets and frames that it prints.
pub(super) fn collect_video(
    tools: &Tools,
    mut command: Command,
    file: &Path,
    calculated_times: bool,
) -> Result<(VideoFrames, Errors), Failure> {
    if calculated_times {
        command.args(["-fflags", "+genpts"]);
    }
    command.arg(file);
    let mut video = VideoFrames::default();
    let mut without_time = 0_u64;
    let mut predicted = BTreeSet::new();
    let errors = tool::lines(command, |line| {
        let number = |name| {
            let value = field(line, name)?.parse::<i64>().ok()?;
            (-TIME_MAX..=TIME_MAX).contains(&value).then_some(value)
        };
        if let Some(flags) = field(line, "flags") {
            let pts = number("pts");
            if let (Some(pts), false) = (pts, flags.contains('D')) {
                video.start = Some(video.start.map_or(pts, |start| start.min(pts)));
            }
            video.has_early_display |= pts.zip(number("dts")).is_some_and(|(pts, dts)| pts < dts);
            let shown = pts.map(|pts| (pts, number("duration").unwrap_or(0)));
            video.last_packet = video.last_packet.max(shown);
            if flags.contains('D') {
                video.hidden.insert(video.packets.len());
            } else {
                video.last_visible_packet = video.last_visible_packet.max(shown);
            }
            if video.packets.is_empty() {
                video.position = number("pos").map_or(0, i64::unsigned_abs);
            }
            let key = flags.starts_with('K');
            video.packets.push(Packet { pts, key });
        }
        video.changes_header |=
            video.packets.len() > 1 && NEW_HEADERS.iter().any(|name| line.contains(name));
        video.is_3d |= line.contains(STEREO_3D);
        video.packs_views |= field(line, "stereo_mode").is_some_and(|mode| mode != "mono");
        video.has_captions |= line.contains(CAPTIONS);
        video.has_additions |= line.contains(ADDITIONS);
        video.properties.extend(Property::of_side_data(line));
        if field(line, "best_effort_timestamp").is_some() {
            // The last frames of AVI files with B-frames have no time either.
            let next = (video.frames.last()).map(|last| last + video.last_duration.max(1));
            let next = next.filter(|_| !calculated_times);
            match number("best_effort_timestamp").or(next) {
                Some(pts) => video.frames.push(pts),
                None if video.frames.is_empty() => video.lead_in += 1,
                None => without_time += 1,
            }
            if number("key_frame") == Some(0) && field(line, "pict_type") != Some("I") {
                predicted.extend(number("best_effort_timestamp"));
            }
            let timecode = field(line, "timecode").filter(|_| video.frames.len() < TIMECODES_MAX);
            let timecode = video.frames.last().zip(timecode);
            (video.timecodes).extend(timecode.map(|(pts, it)| (*pts, it.to_owned())));
            let read = video.lead_in + video.frames.len();
            if read.is_multiple_of(REPORT_FRAMES) {
                tools.report(read, "frames read");
            }
            video.last_duration = number("duration")
                .or_else(|| number("pkt_duration"))
                .unwrap_or(0);
            if let (Some(width), Some(height)) = (number("width"), number("height")) {
                let pixel =
                    field(line, "sample_aspect_ratio").and_then(|it| it.parse::<Ratio>().ok());
                let aspect = width as f64 / height as f64 * pixel.map_or(1.0, Ratio::value);
                video.add_aspect(aspect);
            }
            if number("interlaced_frame") == Some(1) {
                video.interlaced += 1;
                video.top_first += usize::from(number("top_field_first") == Some(1));
            }
        }
        let format = number("active_format").zip(video.aspect);
        if format.is_some_and(|(format, aspect)| marks_a_part(format, aspect)) {
            video.properties.insert(Property::Afd);
        }
    })?;
    if video.frames.is_empty() && video.lead_in > 0 {
        let numbers = 0..std::mem::take(&mut video.lead_in) as i64;
        video.frames = numbers
            .map(|number| {
                number
                    .saturating_mul(video.last_duration.max(1))
                    .min(TIME_MAX)
            })
            .collect();
        video.has_no_times = true;
    }
    if without_time > 0 {
        return Err(Cause::NeedsRepair.refusal(format_args!(
            "{without_time} frames have no display time; decode it into a container first: \
             ffmpeg -i IN -c:v ffv1 OUT.mkv"
        )));
    }
    // Some old phones mark each packet as a key frame.
    if video.packets.iter().all(|packet| packet.key) {
        for packet in video.packets.iter_mut().skip(1) {
            packet.key = packet.pts.is_none_or(|pts| !predicted.contains(&pts));
        }
    }
    Ok((video, errors))
}

/// Whether an active format description (table B.2 of ETSI TS 101 154) says more than that the whole picture is active.
fn marks_a_part(active_format: i64, aspect: f64) -> bool {
    let differs = |active: f64| aspect.max(active) > aspect.min(active) * ASPECT_CHANGE_MAX;
    match active_format {
        0 | 8 => false,
        9 | 13 => differs(4.0 / 3.0),
        2 | 10 | 14 | 15 => differs(16.0 / 9.0),
        _ => true,
    }
}
