//! Gives each frame a time of its own. Browsers and screen recorders give frames that arrive together the same one, which no
//! result can state. The split applies the same rule with ffmpeg: a frame is at least one tick after the one before it.

use super::VideoFrames;
use crate::film::ratio::Ratio;

/// The most by which a frame is delayed. Nobody sees that, and a larger step back is a fault of the file.
const DELAY_MAX_S: f64 = 0.1;

/// Delays the frames that are not after their predecessors. Returns whether it has changed any.
pub(super) fn separate(frames: &mut Vec<i64>, time_base: Ratio) -> bool {
    let mut separated: Vec<i64> = Vec::with_capacity(frames.len());
    for &time in frames.iter() {
        let delayed = separated
            .last()
            .map_or(time, |previous| time.max(previous + 1));
        if time_base.seconds(delayed - time) > DELAY_MAX_S {
            return false;
        }
        separated.push(delayed);
    }
    std::mem::replace(frames, separated) != *frames
}

/// Like [`separate`], if each packet is the frame at its position. Such packets can be copied with their new times.
pub(super) fn separate_with_packets(video: &mut VideoFrames, time_base: Ratio) -> bool {
    let of_packets = video.packets.iter().map(|packet| packet.pts);
    let is_plain =
        of_packets.eq(video.frames.iter().copied().map(Some)) && video.frames.is_sorted();
    if !is_plain || !separate(&mut video.frames, time_base) {
        return false;
    }
    for (packet, time) in video.packets.iter_mut().zip(&video.frames) {
        packet.pts = Some(*time);
    }
    true
}

/// Whether two frames have packets with the same time. The decoder may tell them apart by their times of decoding, which a copy
/// does not keep. The two fields of one frame can share a time too, but then there are twice as many packets.
pub(super) fn repeat_in_packets(video: &VideoFrames) -> bool {
    let (Some(first), Some(last)) = (video.frames.first(), video.frames.last()) else {
        return false;
    };
    let times = video.packets.iter().filter_map(|packet| packet.pts);
    let mut times: Vec<i64> = times
        .filter(|time| (first..=last).contains(&time))
        .collect();
    times.sort_unstable();
    times.len() == video.frames.len() && times.windows(2).any(|pair| pair[0] == pair[1])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ffmpeg::probe::Packet;

    #[test]
    fn a_repeated_time_counts_unless_it_is_that_of_two_fields() {
        let repeats = |packets: &[i64], frames: &[i64]| {
            let packet = |time: &i64| Packet {
                pts: Some(*time),
                key: false,
            };
            repeat_in_packets(&VideoFrames {
                packets: packets.iter().map(packet).collect(),
                frames: frames.to_vec(),
                ..VideoFrames::default()
            })
        };
        assert!(repeats(&[-10, 0, 0, 10, 5], &[0, 1, 5, 10]));
        assert!(!repeats(&[-10, 0, 10, 5], &[0, 5, 10]));
        assert!(!repeats(&[0, 0, 5, 5], &[0, 5]));
    }

    #[test]
    fn only_a_small_step_back_is_repaired() {
        for (times, expected) in [
            ([0, 0, 0, 1, 40], [0, 1, 2, 3, 40]),
            ([0, 40, 30, 80, 120], [0, 40, 41, 80, 120]),
            ([0, 40, 80, 120, 160], [0, 40, 80, 120, 160]),
            ([0, 0, 5000, 40, 80], [0, 0, 5000, 40, 80]),
        ] {
            let mut frames = times.to_vec();
            let has_changed = separate(&mut frames, "1/1000".parse().unwrap());
            assert_eq!(
                (&frames[..], has_changed),
                (&expected[..], times != expected)
            );
        }
    }
}
