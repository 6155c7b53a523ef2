//! Collects the signs that a file is damaged, and tells damage from the abrupt end of a recording.
//!
//! A recorder that is interrupted leaves a file that states no length and stops within its last packet. Nobody could get a
//! better copy of it. A download that has broken off states a length, and damage has errors before the last packet.

use super::{ERRORS_MAX, REFERENCES_MAX, VideoFrames, decode};
use crate::ffmpeg::streams::Report;
use crate::ffmpeg::tool::{self, Errors, Failure, Tools};
use std::path::Path;

/// The largest difference between the announced and the read end of a stream. Containers estimate the end of the sound.
const ANNOUNCED_TOLERANCE_S: f64 = 0.5;
/// The longest part without a picture at the start of a recording. Groups of pictures are rarely longer than 10 s.
const SKIPPED_MAX_S: f64 = 15.0;

/// The signs of damage in one file.
pub(super) struct Signs<'a> {
    tools: &'a Tools,
    file: &'a Path,
    report: &'a Report,
    /// The signs that an abrupt end does not explain.
    certain: Vec<String>,
    /// The signs that it can explain.
    doubtful: Vec<String>,
    /// The streams whose decoding has printed errors.
    faulty: Vec<Stream>,
    /// The packets of the picture of which a part did not arrive.
    incomplete_packets: usize,
    video_packets: usize,
}

struct Stream {
    /// Its specifier for ffprobe.
    name: String,
    /// The packets at its start whose errors are expected.
    start_packets: usize,
    packets: usize,
}

/// Returns the sign for the errors of a decoder. Their texts only help experts, so they are in parentheses.
pub(crate) fn decoding_errors(what: &str, errors: &[String]) -> String {
    let first = &errors[..errors.len().min(ERRORS_MAX)];
    format!("the {what} has errors (ffmpeg: {})", first.join(", "))
}

impl<'a> Signs<'a> {
    pub(super) fn new(tools: &'a Tools, file: &'a Path, report: &'a Report) -> Self {
        Self {
            tools,
            file,
            report,
            certain: Vec::new(),
            doubtful: Vec::new(),
            faulty: Vec::new(),
            incomplete_packets: 0,
            video_packets: 0,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.certain.is_empty() && self.doubtful.is_empty()
    }

    /// Adds the errors of the audio stream with this index, without those that its first `start_packets` cause.
    pub(super) fn add_sound(
        &mut self,
        index: usize,
        errors: Errors,
        start_packets: usize,
        packets: usize,
    ) -> Result<(), Failure> {
        let stream = Stream {
            name: index.to_string(),
            start_packets,
            packets,
        };
        self.add_errors("sound", stream, errors)
    }

    /// Adds the errors of the picture, which has this number of packets in the file.
    pub(super) fn add_picture(
        &mut self,
        video: &VideoFrames,
        errors: Errors,
        packets: usize,
    ) -> Result<(), Failure> {
        self.incomplete_packets = errors.incomplete_packets;
        self.video_packets = packets;
        if self.report.ends_within_a_packet(video.position) {
            self.doubtful
                .push("the file ends within a packet".to_owned());
        }
        let stream = Stream {
            name: "V:0".to_owned(),
            start_packets: video.start_packets(),
            packets,
        };
        self.add_errors("picture", stream, errors)
    }

    fn add_errors(&mut self, what: &str, stream: Stream, errors: Errors) -> Result<(), Failure> {
        if errors.count == 0 {
            return Ok(());
        }
        let mut texts = errors.first;
        if stream.start_packets > 0 {
            let expected = self.errors_in(&stream.name, stream.start_packets, &[])?;
            if errors.count <= expected.count {
                return Ok(());
            }
            texts.retain(|text| !expected.first.contains(text));
            let count = errors.count - expected.count;
            texts.insert(0, format!("{count} errors after the first frame"));
        }
        self.doubtful.push(decoding_errors(what, &texts));
        self.faulty.push(stream);
        Ok(())
    }

    /// Adds a sign if too long a part precedes the first picture.
    pub(super) fn check_start(&mut self, skipped_s: f64) {
        if skipped_s > SKIPPED_MAX_S {
            (self.certain).push(format!("the first {skipped_s:.1} s have no picture"));
        }
    }

    /// Adds a sign if the sound, the picture or the film ends before its announced end.
    pub(super) fn compare_end(&mut self, what: &str, announced_s: Option<f64>, end_s: f64) {
        let Some(announced_s) = announced_s.filter(|time_s| time_s - end_s > ANNOUNCED_TOLERANCE_S)
        else {
            return;
        };
        let sign = format!(
            "the file announces {announced_s:.1} s of {what}, but only {end_s:.1} s can be read"
        );
        // Each fragment of MP4 announces its own frames before they are written.
        if self.report.container() == "mov" && !self.report.states_length() {
            self.doubtful.push(sign);
        } else {
            self.certain.push(sign);
        }
    }

    /// Returns the signs of damage, and whether the file is instead a recording that ends abruptly.
    pub(super) fn judge(mut self, video: &VideoFrames) -> Result<(Vec<String>, bool), Failure> {
        if self.incomplete_packets > 0 && has_gap(&video.frames) {
            self.doubtful.push(format!(
                "pictures are missing, and {} packets are incomplete",
                self.incomplete_packets
            ));
        }
        let may_be_recording = !self.report.states_length() && self.certain.is_empty();
        if may_be_recording && !self.doubtful.is_empty() && self.is_whole_before_end(video)? {
            return Ok((Vec::new(), true));
        }
        // A missing part explains the errors of the decoders, and says more to a viewer.
        let signs = if self.certain.is_empty() {
            self.doubtful
        } else {
            self.certain
        };
        Ok((signs, false))
    }

    /// Decodes the faulty streams again without their last packets.
    fn is_whole_before_end(&self, video: &VideoFrames) -> Result<bool, Failure> {
        // To describe the streams, ffprobe reads a short file to its end. These formats need no such description.
        let options: &[&str] = match self.report.container() {
            "matroska" | "mov" => &["-nofind_stream_info"],
            _ => &[],
        };
        // ffprobe parses one more packet than it decodes.
        let before_end = |name: &str, packets: usize| {
            self.errors_in(name, packets.saturating_sub(2).max(1), options)
        };
        for stream in &self.faulty {
            let expected = self.errors_in(&stream.name, stream.start_packets.max(1), options)?;
            if before_end(&stream.name, stream.packets)?.count > expected.count {
                return Ok(false);
            }
        }
        // The pictures that would follow the last packet can be displayed before it.
        let settled = &video.frames[..video.frames.len().saturating_sub(REFERENCES_MAX)];
        let may_lack_pictures = self.incomplete_packets > 0 && has_gap(settled);
        Ok(!may_lack_pictures || before_end("V:0", self.video_packets)?.incomplete_packets == 0)
    }

    /// Returns the errors that the first packets of a stream cause.
    fn errors_in(&self, stream: &str, packets: usize, options: &[&str]) -> Result<Errors, Failure> {
        let mut command = decode(self.tools, stream, "frame=pts");
        command.args(["-read_intervals", &format!("%+#{packets}")]);
        command.args(options).arg(self.file);
        tool::lines(command, |_| {})
    }
}

/// Whether a picture is displayed for much longer than the others.
fn has_gap(frames: &[i64]) -> bool {
    let mut times: Vec<i64> = frames.windows(2).map(|pair| pair[1] - pair[0]).collect();
    times.sort_unstable();
    let usual = times.get(times.len() / 2).copied().unwrap_or(0);
    times.last().is_some_and(|longest| longest * 4 > usual * 7)
}
