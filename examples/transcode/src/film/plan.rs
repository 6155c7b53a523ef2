//! Decides where a film is cut. This module is pure: it turns the output of ffprobe into a plan.
//!
//! A chunk is a range of frames in the order of display that starts with a key frame or at a scene cut. A decoder
//! needs the packets from the last key frame on. With *closed* groups of pictures, they end before the key frame of the
//! next chunk. With *open* groups (usual in MPEG-2 and HEVC), the last frames of a chunk are stored after the next key
//! frame and refer to it, so the file of the chunk must contain a part of the next group. Such files overlap. The
//! encoder counts frames and stops after its own.

use super::ratio::Ratio;
use super::tags::{self, Tags};
use crate::ffmpeg::probe::{Contents, DecodedSound, Packet};
use crate::ffmpeg::streams::{Chapter, Streams};
use serde::{Deserialize, Serialize};

/// Fewest chunks that the default chunk length aims at: enough to keep many workers busy.
const CHUNKS_AIM: f64 = 30.0;
/// Limits of the default chunk length in seconds. Shorter chunks reduce the quality, and longer ones repeat more
/// work if a worker fails.
pub(crate) const CHUNK_SECONDS: std::ops::RangeInclusive<f64> = 1.0..=10.0;
/// Maximum number of chunks. Longer films have longer chunks. The list must fit into one argument of ffmpeg.
const CHUNKS_MAX: f64 = 10_000.0;

/// Maximum error of the end of a film with a constant rate. Containers round or estimate it.
const END_ROUNDING_US: i64 = 50_000;

/// The most by which a constant rate moves a frame. iPhones count in 1/600 s, and such a step is their real jitter.
const ROUNDING_MAX_S: f64 = 0.001;

/// The part of the film for one job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chunk {
    /// Number of frames in the result.
    pub frames: u32,
    /// Its first frame, counted from the film's first.
    pub first_frame: u32,
    /// Display time of its first frame, counted from the first frame of the film, in microseconds.
    pub start_us: i64,
    /// From its first frame to the next chunk's, in microseconds.
    pub length_us: i64,
    /// Its first frame's time minus its first packet's, in microseconds: 0 unless it begins in
    /// the middle of a group of pictures.
    pub lead_us: i64,
    /// The time of the first packet in its file, in microseconds. The split sets it, because containers move times.
    pub file_us: i64,
    /// Half the gap to the frame before, or of a frame at the film's start: where it is safe to cut.
    pub guard_us: i64,
    /// First packet of its file, counted from the file's first.
    pub first_packet: u32,
    /// One past the last packet of its file. Absent means the end of the film.
    pub end_packet: Option<u32>,
}

impl Chunk {
    /// Returns the time of its first frame in its file.
    pub fn first_s(&self) -> f64 {
        (self.file_us as f64 + self.lead_us as f64) / 1e6
    }
}

/// The cuts of a film, and the expected result.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// The streams of the film.
    pub streams: Streams,
    /// Frames of the whole film.
    pub frames: u32,
    /// Time of the first frame in the source's own time, in microseconds.
    pub origin_us: i64,
    /// From the first frame to the end of the last, in microseconds.
    pub length_us: i64,
    /// Unit of the timestamps of what is encoded.
    pub time_base: Ratio,
    /// Set if the frame rate is constant. The time base is then its inverse, which corrects the rounding of containers
    /// that count in milliseconds.
    pub constant_rate: Option<Ratio>,
    /// Duration of the last frame, in microseconds. It is often displayed for longer than the others.
    pub last_frame_us: i64,
    /// Whether the packets of the film have no usable display times, so that it is decoded before it is split.
    pub untimed: bool,
    /// The frames at the start of the source that are left out because they have no time.
    #[serde(default)]
    pub lead_in: usize,
    /// See [`Contents::has_no_times`].
    #[serde(default)]
    pub has_no_times: bool,
    /// See [`Contents::has_equal_times`].
    #[serde(default)]
    pub has_equal_times: bool,
    /// Whether the frames were counted without decoding them, so that the encoders must detect damage.
    #[serde(default)]
    pub from_packets: bool,
    /// Not a part of the plan: what its decode of the sound has found, for the checks.
    #[serde(default)]
    pub decoded_sounds: Vec<DecodedSound>,
    /// The cuts.
    pub chunks: Vec<Chunk>,
}

impl Plan {
    /// Returns the chapters in the time of the film, without those that are outside of it.
    pub fn chapters(&self) -> impl Iterator<Item = Chapter> {
        let film_us = |us: i64| (us.saturating_sub(self.origin_us)).clamp(0, self.length_us.max(0));
        let chapters = self.streams.chapters.iter().map(move |chapter| Chapter {
            start_us: film_us(chapter.start_us),
            end_us: film_us(chapter.end_us),
            ..chapter.clone()
        });
        chapters.filter(|chapter| chapter.start_us < chapter.end_us)
    }

    /// Returns all tags of the film in one list.
    pub fn tags(&self) -> Tags {
        tags::all(&self.streams, self.chapters())
    }

    /// Changes the packet numbers to those of a copy of the film that stores each frame in its own packet and as a key
    /// frame.
    pub fn use_intra_copy(&mut self) {
        for chunk in &mut self.chunks {
            chunk.first_packet = chunk.first_frame;
            chunk.end_packet =
                Some(chunk.first_frame + chunk.frames).filter(|end| *end < self.frames);
            chunk.lead_us = 0;
        }
    }
}

/// The reason why a film cannot be planned.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// Nothing to encode.
    #[error("the film contains no frame that can be decoded")]
    Empty,
    /// The timestamps do not increase.
    #[error(
        "frame {0} is not shown after the one before it; repair the film first: ffmpeg -i IN -c copy -fflags +genpts OUT.mkv"
    )]
    Time(usize),
    /// The film is too long.
    #[error("the film has more than 2^32 frames or packets; cut it into parts first")]
    TooLong,
}

/// Cuts a film, where possible at the ascending frames in `scenes`.
pub fn plan(
    film: &Contents,
    chunk_seconds: Option<u32>,
    scenes: &[usize],
) -> Result<Plan, PlanError> {
    let (frames, packets) = (&film.frames, &film.packets);
    let (Some(&origin), Some(&last)) = (frames.first(), frames.last()) else {
        return Err(PlanError::Empty);
    };
    if let Some(at) = frames.windows(2).position(|pair| pair[0] >= pair[1]) {
        return Err(PlanError::Time(at + 1));
    }
    let count = u32::try_from(frames.len()).map_err(|_| PlanError::TooLong)?;
    u32::try_from(packets.len()).map_err(|_| PlanError::TooLong)?;
    let video = &film.streams.video;
    let constant_rate = constant_rate(frames, video.time_base, video.frame_rate);
    let clock = Clock {
        frames,
        origin,
        source: video.time_base,
        constant: constant_rate,
    };
    let last_us = clock.micros(frames.len() - 1);
    let frame_us = match frames.len() {
        1 => (1e6 / video.frame_rate.value()) as i64,
        n => last_us / (n as i64 - 1),
    };
    let mut last_frame_us = video.time_base.micros(film.end - last);
    if let Some(rate) = constant_rate {
        let regular_us = rate.inverse().micros(i64::from(count)) - last_us;
        if (last_frame_us - regular_us).abs() <= END_ROUNDING_US {
            last_frame_us = regular_us;
        }
    }
    let length_us = last_us + last_frame_us;
    let wanted_us = |start_us| wanted_chunk_us(length_us, start_us, chunk_seconds);
    let cuts = choose_cuts(&keys(frames, packets), scenes, &clock, wanted_us);
    Ok(Plan {
        streams: film.streams.clone(),
        frames: count,
        origin_us: video.time_base.micros(origin),
        length_us,
        time_base: constant_rate.map_or(video.time_base, Ratio::inverse),
        constant_rate,
        last_frame_us,
        untimed: film.untimed,
        lead_in: film.lead_in,
        has_no_times: film.has_no_times,
        has_equal_times: film.has_equal_times,
        from_packets: film.from_packets,
        decoded_sounds: film.decoded_sounds.clone(),
        chunks: chunks(&cuts, packets, &clock, length_us, frame_us),
    })
}

/// Times of frames from the film's first, exact for a constant rate.
struct Clock<'a> {
    frames: &'a [i64],
    origin: i64,
    source: Ratio,
    constant: Option<Ratio>,
}

impl Clock<'_> {
    fn micros(&self, frame: usize) -> i64 {
        match self.constant {
            Some(rate) => rate.inverse().micros(frame as i64),
            None => self.source.micros(self.frames[frame] - self.origin),
        }
    }
}

/// The stated rate, if no frame is further from it than the rounding of the time base explains.
fn constant_rate(frames: &[i64], time_base: Ratio, rate: Ratio) -> Option<Ratio> {
    let origin = *frames.first()?;
    let frame_s = 1.0 / rate.value();
    let tolerance = (time_base.value().min(ROUNDING_MAX_S) * 1.01).min(frame_s / 4.0);
    let constant = frames
        .iter()
        .enumerate()
        .all(|(n, pts)| (time_base.seconds(pts - origin) - n as f64 * frame_s).abs() <= tolerance);
    constant.then_some(rate)
}

/// Returns the least length of the chunk that starts at `start_us`. By default, a chunk takes at most a quarter of the rest
/// of the film, so that the workers finish at about the same time even if that chunk is harder to encode than the later ones.
fn wanted_chunk_us(length_us: i64, start_us: i64, chunk_seconds: Option<u32>) -> i64 {
    let length_s = length_us as f64 / 1e6;
    let rest_s = length_s - start_us as f64 / 1e6;
    let wanted = match chunk_seconds {
        Some(seconds) => f64::from(seconds),
        None => (length_s / CHUNKS_AIM)
            .min(rest_s / 4.0)
            .clamp(*CHUNK_SECONDS.start(), *CHUNK_SECONDS.end()),
    };
    // A little less, so that key frames just before the full length count.
    (wanted.max(length_s / CHUNKS_MAX) * 0.98e6) as i64
}

/// The start of a chunk.
#[derive(Clone, Copy)]
struct Cut {
    /// Its first frame.
    frame: usize,
    /// The key packet at which its decoder starts.
    packet: usize,
    /// The first key packet that is not displayed before `frame`. The previous chunk ends there.
    next_key: Option<usize>,
}

/// Returns the key frames at which a decoder can start, and the start of the film.
fn keys(frames: &[i64], packets: &[Packet]) -> Vec<Cut> {
    let key_at = |frame, packet| Cut {
        frame,
        packet,
        next_key: Some(packet),
    };
    // The latest display time of all earlier packets. A frame that is displayed later but stored earlier would be on
    // the wrong side of this cut.
    let mut latest = i64::MIN;
    let mut keys = vec![key_at(0, 0)];
    for (packet, Packet { pts, key }) in packets.iter().enumerate() {
        let Some(pts) = *pts else { continue };
        if *key
            && packet > 0
            && pts > latest
            && let Ok(frame @ 1..) = frames.binary_search(&pts)
        {
            keys.push(key_at(frame, packet));
        }
        latest = latest.max(pts);
    }
    keys
}

/// Each chunk ends at the first scene cut after the time that `wanted_us` returns for its start. If there is none within twice
/// that time, it ends at the first key frame after that time.
fn choose_cuts(
    keys: &[Cut],
    scenes: &[usize],
    clock: &Clock<'_>,
    wanted_us: impl Fn(i64) -> i64,
) -> Vec<Cut> {
    let scene = |frame: &usize| {
        let key = keys[keys.partition_point(|key| key.frame <= *frame) - 1];
        let next = keys.get(keys.partition_point(|key| key.frame < *frame));
        // The frames since the key frame are stored and decoded twice.
        let lead_us = clock.micros(*frame) - clock.micros(key.frame);
        (lead_us / 2 <= wanted_us(0)).then_some(Cut {
            frame: *frame,
            packet: key.packet,
            next_key: next.map(|key| key.packet),
        })
    };
    let scenes = scenes.iter().filter(|frame| **frame < clock.frames.len());
    let scenes: Vec<Cut> = scenes.filter_map(scene).collect();
    let next = |previous: &Cut| {
        let wanted_us = wanted_us(clock.micros(previous.frame));
        let length_us = |cut: &Cut| clock.micros(cut.frame) - clock.micros(previous.frame);
        let first = |cuts: &[Cut]| {
            let at = cuts.partition_point(|cut| length_us(cut) < wanted_us.max(1));
            cuts.get(at).copied()
        };
        let scene = first(&scenes).filter(|cut| length_us(cut) / 2 <= wanted_us);
        scene.or_else(|| first(keys))
    };
    std::iter::successors(keys.first().copied(), next).collect()
}

fn chunks(
    cuts: &[Cut],
    packets: &[Packet],
    clock: &Clock<'_>,
    length_us: i64,
    frame_us: i64,
) -> Vec<Chunk> {
    let ends = cuts.iter().skip(1).map(Some).chain([None]);
    cuts.iter()
        .zip(ends)
        .map(|(cut, next)| {
            let end_frame = next.map_or(clock.frames.len(), |next| next.frame);
            let start_us = clock.micros(cut.frame);
            let end_us = next.map_or(length_us, |next| clock.micros(next.frame));
            let first_pts = clock.frames[cut.frame];
            let packet_pts = packets.get(cut.packet).and_then(|p| p.pts);
            let gap_us = match cut.frame {
                0 => frame_us,
                frame => clock.source.micros(first_pts - clock.frames[frame - 1]),
            };
            Chunk {
                frames: (end_frame - cut.frame) as u32,
                first_frame: cut.frame as u32,
                start_us,
                length_us: end_us - start_us,
                lead_us: clock
                    .source
                    .micros(first_pts - packet_pts.unwrap_or(first_pts)),
                file_us: 0,
                guard_us: gap_us / 2,
                first_packet: cut.packet as u32,
                end_packet: next.and_then(|next| end_packet(packets, next.next_key?)),
            }
        })
        .collect()
}

/// One past the last packet that the chunk before the key packet `next` needs.
fn end_packet(packets: &[Packet], next: usize) -> Option<u32> {
    let shown = packets[next].pts;
    let following_key = packets
        .iter()
        .enumerate()
        .skip(next + 1)
        .find_map(|(at, packet)| packet.key.then_some(at));
    let group = &packets[next..following_key.unwrap_or(packets.len())];
    let open = group.iter().any(|packet| packet.pts < shown);
    match open {
        false => Some(next as u32),
        true => following_key.map(|at| at as u32),
    }
}

#[cfg(test)]
mod tests;
