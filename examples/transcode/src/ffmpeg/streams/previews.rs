//! Tells the stills and previews that phones and drones add to a film from a second film, such as a dashcam's rear view.

use super::{Report, StreamReport};
use crate::ffmpeg::probe;
use crate::ffmpeg::tool::{Failure, Tools};
use crate::film::appearance::HIDE_COLORS;
use crate::film::property::Property;
use crate::film::sync::{self, Miniature};
use std::path::Path;

/// A track of stills has at most one picture for this many frames of the film.
const FRAMES_PER_STILL_MIN: usize = 10;
/// The seconds at the start in which a preview is compared with the film, once in each.
const COMPARED_S: usize = 10;
/// The largest difference, of 255, between the miniatures of a film and its preview, which has few bits.
const DIFFERENCE_MAX: u8 = 32;

/// A video stream of a file with several.
struct Candidate {
    index: usize,
    frames: usize,
    pixels: u64,
}

impl Report {
    /// Marks the video streams that add nothing to the main one.
    pub(super) fn mark_previews(&mut self, tools: &Tools, file: &Path) -> Result<(), Failure> {
        if self.of_type("video").count() < 2 {
            return Ok(());
        }
        let mut videos = Vec::new();
        for (index, stream) in self.of_type("video") {
            videos.push(Candidate {
                index,
                frames: count_frames(tools, file, index, stream)?,
                pixels: u64::from(stream.width) * u64::from(stream.height),
            });
        }
        let most_frames = videos.iter().map(|video| video.frames).max().unwrap_or(0);
        let is_still = |video: &Candidate| {
            video.frames < most_frames
                && video.frames <= (most_frames / FRAMES_PER_STILL_MIN).max(1)
        };
        // Of several with the same size, this is the first.
        let moving = videos.iter().rev().filter(|video| !is_still(video));
        let Some(main) = moving.max_by_key(|video| video.pixels) else {
            return Ok(());
        };
        for video in &videos {
            self.streams[video.index].is_preview = is_still(video)
                || video.pixels < main.pixels && show_the_same(tools, file, [main, video])?;
        }
        Ok(())
    }

    /// Returns the loss of each video stream after the first.
    pub(super) fn further_videos(&self) -> impl Iterator<Item = Property> {
        self.of_type("video").skip(1).map(|(_, stream)| {
            if stream.is_preview {
                Property::Previews
            } else {
                Property::OtherVideos
            }
        })
    }
}

fn count_frames(
    tools: &Tools,
    file: &Path,
    index: usize,
    stream: &StreamReport,
) -> Result<usize, Failure> {
    let stated = stream.nb_frames.as_ref().and_then(|text| text.parse().ok());
    match stated.filter(|frames| *frames > 0) {
        Some(frames) => Ok(frames),
        None => probe::count_packets_of(tools, file, &index.to_string()),
    }
}

/// Whether two streams start with the same pictures. Their sizes do not show that: a rear camera is smaller too.
fn show_the_same(tools: &Tools, file: &Path, videos: [&Candidate; 2]) -> Result<bool, Failure> {
    let [main, other] = videos.map(|video| samples(tools, file, video.index));
    let pairs: Vec<(Miniature, Miniature)> = main?.into_iter().zip(other?).collect();
    let is_similar = |(a, b): &(Miniature, Miniature)| sync::difference(a, b) <= DIFFERENCE_MAX;
    Ok(!pairs.is_empty() && pairs.iter().all(is_similar))
}

/// Returns the first picture of each second at the start of a stream, or none if it cannot be decoded.
fn samples(tools: &Tools, file: &Path, index: usize) -> Result<Vec<Miniature>, Failure> {
    let mut command = tools.ffmpeg();
    command
        .args(["-t", &COMPARED_S.to_string(), "-i"])
        .arg(file);
    command.args(["-map", &format!("0:{index}")]);
    match sync::reduce(
        command,
        &format!("select='gte(t,selected_n)',{HIDE_COLORS},"),
    ) {
        Err(Failure::Unreadable(_)) => Ok(Vec::new()),
        samples => samples,
    }
}
