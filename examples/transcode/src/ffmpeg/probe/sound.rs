//! Measures an audio track.
//!
//! Its end comes from the decoded samples. Matroska need not state the duration of a packet, and ffprobe may then guess that of a
//! full one. A packet of a lossless codec can last for a second.

use super::{AudioSpan, decode, field};
use crate::ffmpeg::streams::has_lfe;
use crate::ffmpeg::tool::{self, Errors, Failure, Tools};
use crate::film::tracks::Track;
use std::collections::BTreeSet;
use std::path::Path;

/// The smallest factor that counts as a change of the sample rate. 48 kHz is 1.09 times 44.1 kHz.
const RATE_CHANGE_MIN: f64 = 1.05;

/// An audio track that has packets.
pub(super) struct Sound {
    pub(super) span: AudioSpan,
    /// The later end of the samples and the packets, in seconds. A container can announce either.
    pub(super) stored_end_s: f64,
    pub(super) packets: usize,
}

/// Decodes an audio track, and sets [`Track::changes_format`].
pub(super) fn read(
    tools: &Tools,
    file: &Path,
    track: &mut Track,
) -> Result<(Option<Sound>, Errors), Failure> {
    // ffmpeg 6 renamed pkt_duration_time to duration_time.
    let entries = "packet=pts_time,duration_time,flags:frame=best_effort_timestamp_time,\
                   channels,channel_layout,nb_samples,pkt_duration_time,duration_time";
    let mut command = decode(tools, &track.index.to_string(), entries);
    command.arg(file);
    let mut layouts: BTreeSet<(u32, String)> = BTreeSet::new();
    // ffprobe does not print the sample rate of a frame.
    let mut rates: Vec<f64> = Vec::new();
    let rate = track.sample_rate.map(|rate| f64::from(rate.get()));
    let (mut start_s, mut packets_end_s) = (f64::INFINITY, f64::NEG_INFINITY);
    let (mut frame_end_s, mut samples_end_s) = (None::<f64>, f64::NEG_INFINITY);
    let mut packets = 0;
    let errors = tool::lines(command, |line| {
        packets += usize::from(field(line, "flags").is_some());
        let discarded = field(line, "flags").is_some_and(|flags| flags.contains('D'));
        let number = |name| field(line, name).and_then(|v| v.parse::<f64>().ok());
        if let (false, Some(pts)) = (discarded, number("pts_time")) {
            start_s = start_s.min(pts);
            packets_end_s = packets_end_s.max(pts + number("duration_time").unwrap_or(0.0));
        }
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
    // After a change, the sample rate of the track no longer gives the duration of a frame.
    let end_s = match changes_rate || samples_end_s < start_s {
        true => packets_end_s,
        false => samples_end_s,
    };
    let sound = (end_s >= start_s).then_some(Sound {
        span: AudioSpan { start_s, end_s },
        stored_end_s: end_s.max(packets_end_s),
        packets,
    });
    Ok((sound, errors))
}
