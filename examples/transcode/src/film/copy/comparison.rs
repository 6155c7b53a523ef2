//! Compares a copied track with its source by their packets.

use crate::ffmpeg::timed_packets::{self, TimedPacket};
use crate::ffmpeg::{Failure, Tools, tool};
use crate::film::tracks::Track;
use crate::film::verify::Check;
use std::path::Path;

/// The most by which a copied packet moves against the first frame. Each time that ffmpeg 5.1 writes Opus to Matroska, it
/// becomes 6.5 ms earlier. Viewers begin to notice 40 ms.
const SHIFT_MAX_S: f64 = 0.02;

/// A source and its result.
pub(in crate::film) struct Files<'a> {
    pub(in crate::film) source: &'a Path,
    /// The time of the first frame in the source.
    pub(in crate::film) origin_s: f64,
    pub(in crate::film) result: &'a Path,
}

impl Files<'_> {
    /// Compares a track of the source with the audio track at this position of the result.
    pub(in crate::film) fn compare_sound(
        &self,
        tools: &Tools,
        track: &Track,
        at: usize,
    ) -> Result<Check, Failure> {
        let streams = [track.index.to_string(), format!("a:{at}")];
        self.compare(tools, "copied sound", &streams, &track.codec)
    }

    pub(in crate::film) fn compare_picture(
        &self,
        tools: &Tools,
        codec: &str,
    ) -> Result<Check, Failure> {
        let streams = ["V:0", "V:0"].map(str::to_owned);
        self.compare(tools, "copied video", &streams, codec)
    }

    fn compare(
        &self,
        tools: &Tools,
        name: &'static str,
        [in_source, in_result]: &[String; 2],
        codec: &str,
    ) -> Result<Check, Failure> {
        let compare_after = |filter| {
            let (source, result) = tool::both(
                || timed_packets::list(tools, self.source, in_source, filter),
                || timed_packets::list(tools, self.result, in_result, filter),
            );
            match source.and_then(|source| Ok((source, result?))) {
                Ok((source, result)) => Ok(compare_packets(&source, self.origin_s, &result)),
                Err(Failure::Unreadable(reason)) => Ok(Err(reason)),
                Err(failure) => Err(failure),
            }
        };
        let mut outcome = compare_after(None)?;
        if let (Err(_), Some(filter)) = (&outcome, without_framing(codec)) {
            outcome = compare_after(Some(filter))?;
        }
        Ok(match outcome {
            Ok(text) => Check::new(name, true, text),
            Err(text) => Check::new(name, false, text),
        })
    }
}

/// Returns the filter that leaves only the coded content of a packet. A transport stream frames it in another way than MP4.
fn without_framing(codec: &str) -> Option<&'static str> {
    match codec {
        "aac" => Some("aac_adtstoasc"),
        // The slices.
        "h264" => Some("h264_mp4toannexb,filter_units=pass_types=1-5"),
        "hevc" => Some("hevc_mp4toannexb,filter_units=pass_types=0-31"),
        // All but the temporal delimiters.
        "av1" => Some("filter_units=remove_types=2"),
        _ => None,
    }
}

/// Succeeds if the result has the packets of the source at their times. It may lack some that end before the first frame.
fn compare_packets(
    source: &[TimedPacket],
    origin_s: f64,
    result: &[TimedPacket],
) -> Result<String, String> {
    let counts = format!("{} of {} packets", result.len(), source.len());
    let skipped = source.len().checked_sub(result.len());
    let skipped =
        skipped.filter(|skipped| *skipped == 0 || *skipped <= count_before(source, origin_s));
    let Some(skipped) = skipped else {
        return Err(format!("it has {counts}"));
    };
    let mut worst_s = 0_f64;
    for (number, (original, copy)) in source[skipped..].iter().zip(result).enumerate() {
        if original.hash != copy.hash {
            return Err(format!("packet {number} differs from the source's"));
        }
        worst_s = worst_s.max((original.time_s - origin_s - copy.time_s).abs());
    }
    let worst_ms = worst_s * 1e3;
    if worst_s > SHIFT_MAX_S {
        return Err(format!("a packet is {worst_ms:.0} ms early or late"));
    }
    Ok(format!(
        "{counts} are identical, and move by at most {worst_ms:.1} ms"
    ))
}

/// Returns the number of packets at the start that end before this time.
pub(super) fn count_before(packets: &[TimedPacket], time_s: f64) -> usize {
    let next_packets = packets.iter().skip(1);
    next_packets
        .take_while(|next| next.time_s <= time_s)
        .count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packets(list: &[(f64, u128)]) -> Vec<TimedPacket> {
        let packet = |&(time_s, hash): &(f64, u128)| TimedPacket {
            time_s,
            bytes: 1,
            hash,
        };
        list.iter().map(packet).collect()
    }

    #[test]
    fn a_copy_may_lack_only_what_precedes_the_first_frame() {
        let source = packets(&[(4.0, 1), (4.5, 2), (5.5, 3)]);
        let cases: [(&[(f64, u128)], bool); 8] = [
            (&[(-1.0, 1), (-0.5, 2), (0.5, 3)], true),
            (&[(-0.51, 2), (0.49, 3)], true),
            (&[(0.5, 3)], false),
            (&[(-1.0, 1), (-0.5, 2)], false),
            (&[(-0.5, 2), (0.5, 4)], false),
            (&[(-0.5, 2), (0.53, 3)], false),
            (&[(-2.0, 0), (-1.0, 1), (-0.5, 2), (0.5, 3)], false),
            (&[], false),
        ];
        for (result, expected) in cases {
            let outcome = compare_packets(&source, 5.0, &packets(result));
            assert_eq!(outcome.is_ok(), expected, "{result:?}: {outcome:?}");
        }
    }
}
