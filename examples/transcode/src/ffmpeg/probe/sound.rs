//! Measures an audio track.
//!
//! Its end comes from the decoded samples. Matroska need not state the duration of a packet, and ffprobe may then guess that of a
//! full one. A packet of a lossless codec can last for a second.

use super::{AudioSpan, decode, field};
use crate::ffmpeg::packets::{self, Fingerprint, HashedPacket};
use crate::ffmpeg::streams::has_lfe;
use crate::ffmpeg::tool::{self, Errors, Failure, Tools};
use crate::film::tracks::Track;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::path::Path;

/// The smallest factor that counts as a change of the sample rate. 48 kHz is 1.09 times 44.1 kHz.
const RATE_CHANGE_MIN: f64 = 1.05;
/// The largest difference between the lengths of the same packets in two containers. Matroska rounds to milliseconds.
const LENGTH_TOLERANCE_S: f64 = 0.0015;

/// An audio track that has packets.
pub(super) struct Sound {
    pub(super) span: AudioSpan,
    /// The later end of the samples and the packets, in seconds. A container can announce either.
    pub(super) stored_end_s: f64,
    pub(super) packets: usize,
    /// Set if it was decoded without an error, and has one format.
    pub(super) decoded: Option<DecodedSound>,
}

/// Packets of sound that were decoded without an error, and have one format. Whoever finds them need not decode them again.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DecodedSound {
    pub(crate) packets: Fingerprint,
    sample_rate: Option<NonZeroU32>,
    /// From the first packet to the start of the last one that no edit list hides, in seconds.
    length_s: f64,
    /// From there to the end of the samples.
    tail_s: f64,
}

/// The packets of an audio track, from the lines of ffprobe.
#[derive(Debug, Default)]
pub(super) struct SoundPackets {
    times: Vec<Option<i64>>,
    hashes: Vec<u128>,
    configuration: String,
    first_s: Option<f64>,
    visible: Option<VisiblePackets>,
}

/// The times of the packets that no edit list hides, in seconds.
#[derive(Clone, Copy, Debug)]
struct VisiblePackets {
    start_s: f64,
    /// The start of the last one.
    last_s: f64,
    end_s: f64,
}

impl SoundPackets {
    pub(super) fn add(&mut self, line: &str) {
        if let Some(hash) = field(line, "extradata_hash") {
            packets::digits(hash).clone_into(&mut self.configuration);
        }
        let hash = field(line, "data_hash").map(packets::digits);
        let hash = hash.and_then(|digits| u128::from_str_radix(digits, 16).ok());
        self.hashes.extend(hash);
        let Some(flags) = field(line, "flags") else {
            return;
        };
        let time = field(line, "pts").and_then(|text| text.parse().ok());
        self.times.push(time);
        let number = |name| field(line, name).and_then(|text| text.parse::<f64>().ok());
        let time_s = number("pts_time");
        self.first_s = self.first_s.or(time_s);
        if let (Some(time_s), false) = (time_s, flags.contains('D')) {
            let end_s = time_s + number("duration_time").unwrap_or(0.0);
            let visible = self.visible.get_or_insert(VisiblePackets {
                start_s: time_s,
                last_s: time_s,
                end_s,
            });
            visible.start_s = visible.start_s.min(time_s);
            visible.last_s = visible.last_s.max(time_s);
            visible.end_s = visible.end_s.max(end_s);
        }
    }

    /// Returns `None` if a packet has no time.
    pub(super) fn fingerprint(&self) -> Option<Fingerprint> {
        let packets = self.times.iter().zip(&self.hashes);
        let packets = packets.map(|(pts, &hash)| Some(HashedPacket { pts: (*pts)?, hash }));
        let packets: Vec<HashedPacket> = packets.collect::<Option<_>>()?;
        let has_all_hashes = packets.len() == self.times.len();
        has_all_hashes.then(|| Fingerprint::new(&packets, &self.configuration))
    }

    /// Describes the packets, whose samples end at `end_s`.
    fn as_decoded(&self, track: &Track, end_s: f64) -> Option<DecodedSound> {
        let last_s = self.visible?.last_s;
        Some(DecodedSound {
            packets: self.fingerprint()?,
            sample_rate: track.sample_rate,
            length_s: last_s - self.first_s?,
            tail_s: end_s - last_s,
        })
    }

    /// Returns what [`read`] would, if these packets are among the `known` ones.
    pub(super) fn recognize(&self, track: &Track, known: &[DecodedSound]) -> Option<Sound> {
        let own = self.as_decoded(track, 0.0)?;
        let same = known.iter().find(|sound| {
            sound.packets == own.packets
                && sound.sample_rate == own.sample_rate
                && (sound.length_s - own.length_s).abs() <= LENGTH_TOLERANCE_S
        })?;
        self.sound(self.visible?.last_s + same.tail_s, Some(same.clone()))
    }

    fn sound(&self, end_s: f64, decoded: Option<DecodedSound>) -> Option<Sound> {
        let visible = self.visible?;
        let start_s = visible.start_s;
        (end_s >= start_s).then_some(Sound {
            span: AudioSpan { start_s, end_s },
            stored_end_s: end_s.max(visible.end_s),
            packets: self.times.len(),
            decoded,
        })
    }
}

/// Decodes a file with one audio track. Returns `None` if it has an error.
pub fn decode_sound(tools: &Tools, file: &Path) -> Result<Option<DecodedSound>, Failure> {
    let mut command = decode(tools, "0", "stream=sample_rate");
    command.arg(file);
    let mut track = Track::default();
    tool::lines(command, |line| {
        let rate = field(line, "sample_rate").and_then(|text| text.parse().ok());
        track.sample_rate = track.sample_rate.or(rate);
    })?;
    let (sound, _) = read(tools, file, &mut track)?;
    Ok(sound.and_then(|sound| sound.decoded))
}

/// Decodes an audio track, and sets [`Track::changes_format`].
pub(super) fn read(
    tools: &Tools,
    file: &Path,
    track: &mut Track,
) -> Result<(Option<Sound>, Errors), Failure> {
    // ffmpeg 6 renamed pkt_duration_time to duration_time.
    let entries = "packet=pts,pts_time,duration_time,flags,data_hash:stream=extradata_hash:\
                   frame=best_effort_timestamp_time,channels,channel_layout,nb_samples,pkt_duration_time,duration_time";
    let mut command = decode(tools, &track.index.to_string(), entries);
    command.args(["-show_data_hash", packets::HASH]).arg(file);
    let mut layouts: BTreeSet<(u32, String)> = BTreeSet::new();
    // ffprobe does not print the sample rate of a frame.
    let mut rates: Vec<f64> = Vec::new();
    let rate = track.sample_rate.map(|rate| f64::from(rate.get()));
    let (mut frame_end_s, mut samples_end_s) = (None::<f64>, f64::NEG_INFINITY);
    let mut packets = SoundPackets::default();
    let errors = tool::lines(command, |line| {
        packets.add(line);
        let number = |name| field(line, name).and_then(|v| v.parse::<f64>().ok());
        if let Some((samples, rate)) = number("nb_samples").zip(rate) {
            // Of several frames in one packet, only the first has a time.
            let frame_s = number("best_effort_timestamp_time").or(frame_end_s);
            frame_end_s = frame_s.map(|frame_s| frame_s + samples / rate);
            samples_end_s = samples_end_s.max(frame_end_s.unwrap_or(samples_end_s));
        }
        if let Some(channels) = field(line, "channels").and_then(|it| it.parse().ok()) {
            let layout = field(line, "channel_layout").unwrap_or("unknown");
            layouts.insert((channels, layout.to_owned()));
            let length_s = number("duration_time").or_else(|| number("pkt_duration_time"));
            let frame = number("nb_samples").zip(length_s.filter(|it| *it > 0.0));
            rates.extend(frame.map(|(samples, length_s)| samples / length_s));
        }
    })?;
    // Containers shorten the first and the last frame.
    let rates = rates.get(1..rates.len().saturating_sub(1)).unwrap_or(&[]);
    let differ = |pair: &[f64]| pair[0].max(pair[1]) > pair[0].min(pair[1]) * RATE_CHANGE_MIN;
    let changes_rate = rates.windows(2).any(differ);
    track.changes_format = layouts.len() > 1 || changes_rate;
    if layouts.len() > 1 {
        track.channels = layouts.last().map_or(track.channels, |(most, _)| *most);
        track.has_lfe = (layouts.iter()).any(|(channels, layout)| has_lfe(*channels, layout));
    }
    let Some(visible) = packets.visible else {
        return Ok((None, errors));
    };
    // After a change, the sample rate of the track no longer gives the duration of a frame.
    let end_s = if changes_rate || samples_end_s < visible.start_s {
        visible.end_s
    } else {
        samples_end_s
    };
    let is_plain = errors.count == 0 && !track.changes_format;
    let decoded = packets.as_decoded(track, end_s).filter(|_| is_plain);
    let sound = packets.sound(end_s, decoded);
    Ok((sound, errors))
}
