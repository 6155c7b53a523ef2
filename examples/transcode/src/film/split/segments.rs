//! Copies the packets of the chunks into files, and returns each file as soon as it is complete.
//!
//! ffmpeg's segment muxer receives the cuts as packet numbers, so that rounded times cannot move them. If chunks overlap (see
//! [`crate::film::plan`]), several segment muxers run at the same time, each for chunks that do not.

use crate::ffmpeg::tool::{self, cannot};
use crate::ffmpeg::{Failure, Tools};
use crate::film::extras::SAME_BYTES;
use crate::film::plan::{Chunk, Plan};
use crate::film::ratio::Ratio;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{self, Receiver};

/// The fewest ticks in a second with which NUT keeps a time base.
const NUT_TICKS_MIN: u32 = 48_000;

/// A format for the files of chunks.
#[derive(Clone, Copy)]
pub(super) struct Container {
    muxer: &'static str,
    pub(super) extension: &'static str,
}

/// It stores time bases exactly.
pub(super) const NUT: Container = Container {
    muxer: "nut",
    extension: "nut",
};
/// It rounds to milliseconds, but supports some codecs that NUT does not.
pub(super) const MATROSKA: Container = Container {
    muxer: "matroska",
    extension: "mkv",
};

/// Cuts the chunks from number `first` on out of `source`, and calls `consume` meanwhile. The files are below `dir`. Those
/// that `consume` does not move are deleted.
pub(super) fn cut<T, E: From<Failure>>(
    tools: &Tools,
    source: &Path,
    plan: &Plan,
    first: usize,
    container: Container,
    dir: &Path,
    consume: impl FnOnce(Segments<'_>) -> Result<T, E>,
) -> Result<T, E> {
    let scratch = tempfile::tempdir_in(dir).map_err(cannot("write to", dir))?;
    let (lanes, places) = lanes(&plan.chunks[first..]);
    let mut command = command(tools, source, plan, &lanes, container);
    // ffmpeg would replace a % in the name of the directory too.
    command.current_dir(scratch.path());
    // The number of segments bounds this channel.
    let (sender, events) = mpsc::channel();
    let run = move || {
        // A send fails only if `consume` has returned early.
        let result = tool::lines(command, |name| {
            let _unused = lane_of(name).map(|lane| sender.send(Event::Listed { lane }));
        });
        let _unused = sender.send(Event::Ended(result.map(drop)));
    };
    let segments = Segments {
        dir: scratch.path(),
        container,
        first,
        lanes,
        places,
        events,
        result: None,
    };
    tool::both(run, || consume(segments)).1
}

/// The files of a running ffmpeg.
pub(super) struct Segments<'a> {
    dir: &'a Path,
    container: Container,
    first: usize,
    lanes: Vec<Lane>,
    /// The place of each chunk from `first` on.
    places: Vec<Place>,
    events: Receiver<Event>,
    /// It is set when ffmpeg has ended.
    result: Option<Result<(), Failure>>,
}

enum Event {
    /// A muxer has listed its next segment.
    Listed {
        lane: usize,
    },
    Ended(Result<(), Failure>),
}

impl Segments<'_> {
    /// Waits until the file of the chunk with this number is complete, and returns it.
    pub(super) fn file(&mut self, number: usize) -> Result<PathBuf, Failure> {
        let Place { lane, segment } = self.places[number - self.first];
        // The muxer lists a segment before it closes the file, and also lists one that an error has cut short.
        while self.lanes[lane].listed <= segment + 1 {
            if self.result.is_some() {
                self.finish()?;
                break;
            }
            self.receive();
        }
        let extension = self.container.extension;
        Ok(self
            .dir
            .join(format!("lane{lane}-{segment:05}.{extension}")))
    }

    /// Waits until ffmpeg has ended. Fails unless it has made all cuts.
    pub(super) fn finish(&mut self) -> Result<(), Failure> {
        while self.result.is_none() {
            self.receive();
        }
        self.result.clone().transpose()?;
        if self
            .lanes
            .iter()
            .any(|lane| lane.listed != lane.starts.len())
        {
            return Err(Failure::unreadable(
                "ffmpeg made other segments than planned: its parser sees other key frames than ffprobe",
            ));
        }
        Ok(())
    }

    fn receive(&mut self) {
        match self.events.recv() {
            Ok(Event::Listed { lane }) => {
                if let Some(lane) = self.lanes.get_mut(lane) {
                    lane.listed += 1;
                }
            }
            Ok(Event::Ended(result)) => self.result = Some(result),
            Err(_) => {
                let failure = Failure::machine("the cutting has ended without a result");
                self.result = Some(Err(failure));
            }
        }
    }
}

/// Returns the command that writes the segments to its directory, and prints their names.
fn command(
    tools: &Tools,
    source: &Path,
    plan: &Plan,
    lanes: &[Lane],
    container: Container,
) -> Command {
    let mut command = tools.ffmpeg();
    command
        // Like ffprobe, ignore the empty packets of AVI files.
        .args(["-fflags", "+genpts", "-copyts", "-discard", "default", "-i"])
        .arg(source);
    for (number, lane) in lanes.iter().enumerate() {
        let cuts: Vec<String> = lane.starts[1..].iter().map(u32::to_string).collect();
        command
            .args(["-map", "0:V:0", "-c", "copy", "-copytb", "1", "-copyinkf:v"])
            .args(["-f", "segment", "-segment_format", container.muxer])
            .args(["-segment_list", "pipe:1", "-segment_list_type", "flat"]);
        if container.muxer == MATROSKA.muxer {
            command.args(SAME_BYTES);
        }
        if plan.has_equal_times {
            separate_times(&mut command, plan.streams.video.time_base);
        }
        if cuts.is_empty() {
            // Without a list the muxer would cut every two seconds.
            command.args(["-segment_time", "1000000000"]);
        } else {
            command.args(["-segment_frames", &cuts.join(",")]);
        }
        command.arg(format!("lane{number}-%05d.{}", container.extension));
    }
    command
}

/// Returns the number of the lane in the name of a segment.
fn lane_of(name: &str) -> Option<usize> {
    let (lane, _) = name.strip_prefix("lane")?.split_once('-')?;
    lane.parse().ok()
}

/// Adds the options with which each copied packet is at least one tick of the source after the one before it.
fn separate_times(command: &mut Command, time_base: Ratio) {
    // The filter calculates with a wrong time base if the container changes it.
    let (numerator, denominator) = time_base.parts();
    let factor = u64::from(NUT_TICKS_MIN.div_ceil(denominator));
    command
        .arg("-time_base")
        .arg(format!("1/{}", u64::from(denominator) * factor));
    let tick = u64::from(numerator) * factor;
    command
        .arg("-bsf:v")
        .arg(format!(r"setts=ts=max(PTS\,PREV_OUTPTS+{tick})"));
}

/// One segment muxer. Its segments are chunks that do not overlap, and the packets between them.
struct Lane {
    /// The ascending packet numbers at which its segments begin. The first is 0.
    starts: Vec<u32>,
    /// Whether its last segment is a chunk, which lasts until the end of the film.
    is_full: bool,
    /// The number of segments that the muxer has listed.
    listed: usize,
}

impl Lane {
    fn has_room_for(&self, chunk: &Chunk) -> bool {
        !self.is_full && self.starts.last() <= Some(&chunk.first_packet)
    }

    /// Adds a chunk, and returns the number of its segment.
    fn add(&mut self, chunk: &Chunk) -> usize {
        if self.starts.last() != Some(&chunk.first_packet) {
            self.starts.push(chunk.first_packet);
        }
        let segment = self.starts.len() - 1;
        self.starts.extend(chunk.end_packet);
        self.is_full = chunk.end_packet.is_none();
        segment
    }
}

/// The segment that is the file of a chunk.
#[derive(Clone, Copy)]
struct Place {
    lane: usize,
    segment: usize,
}

/// Puts each chunk into the first lane that has room for it.
fn lanes(chunks: &[Chunk]) -> (Vec<Lane>, Vec<Place>) {
    let mut lanes: Vec<Lane> = Vec::new();
    let mut places = Vec::with_capacity(chunks.len());
    for chunk in chunks {
        let free = lanes.iter().position(|lane| lane.has_room_for(chunk));
        let lane = free.unwrap_or(lanes.len());
        if free.is_none() {
            lanes.push(Lane {
                starts: vec![0],
                is_full: false,
                listed: 0,
            });
        }
        let segment = lanes[lane].add(chunk);
        places.push(Place { lane, segment });
    }
    (lanes, places)
}
