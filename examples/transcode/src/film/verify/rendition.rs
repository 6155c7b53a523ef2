//! Compares the frames, the sound and the subtitles of one file of a result with those of the source.

use super::{Check, END_TOLERANCE_S, Resemblance, holds_captions};
use crate::ffmpeg::probe::{AudioSpan, Contents};
use crate::ffmpeg::{Failure, Tools};
use crate::film::appearance::Appearance;
use crate::film::sync::{self, Beat, Miniature};
use crate::film::tone_map::BT709;
use crate::film::tracks::Selection;
use std::num::NonZeroU32;
use std::path::Path;

/// Maximum difference between the display time of a frame and its time in the source. Containers that count in
/// milliseconds round, and a constant rate corrects this.
const FRAME_TIME_TOLERANCE_S: f64 = 0.0015;
/// The samples in a block of AAC. At a low sample rate, a block is longer than [`END_TOLERANCE_S`].
const BLOCK_SAMPLES: f64 = 1024.0;

/// One file of a result, and how its frames resemble those of the source.
pub(super) struct MeasuredRendition {
    pub(super) contents: Contents,
    pub(super) resemblance: Resemblance,
    /// The frames with which a flash begins.
    pub(super) flashes: Vec<usize>,
}

/// Decodes one file of a result, and compares its frames with the `originals` of the source.
pub(super) fn decode(
    tools: &Tools,
    expected: &Contents,
    originals: &[Miniature],
    film: &Path,
) -> Result<MeasuredRendition, Failure> {
    let appearance = expected.streams.video.appearance.of_result();
    let decoded = sync::decode(tools, film, &Selection::default(), Some(&appearance))?;
    let mut pictures = decoded.miniatures;
    // A damaged or interrupted source can end within a packet, and each decoder invents another rest of its picture.
    let may_end_early = expected.ends_abruptly || !expected.damage.is_empty();
    let last = expected.packets.last().filter(|_| may_end_early);
    if let Some(at) = last.and_then(|it| expected.frames.binary_search(&it.pts?).ok())
        && let Some((picture, original)) = pictures.get_mut(at).zip(originals.get(at))
    {
        *picture = *original;
    }
    let video = &decoded.contents.streams.video;
    Ok(MeasuredRendition {
        resemblance: Resemblance::measure(&pictures, originals, (video.width, video.height)),
        flashes: sync::flashes(&pictures),
        contents: decoded.contents,
    })
}

/// Adds the checks of one file.
pub(super) fn compare(
    tools: &Tools,
    expected: &Contents,
    measured: &MeasuredRendition,
    film: &Path,
    tracks: &Selection,
    checks: &mut Vec<Check>,
) -> Result<(), Failure> {
    let seen = &measured.contents;
    checks.push(Check::new(
        "decodes",
        seen.damage.is_empty(),
        match seen.damage.is_empty() {
            true => "without an error".to_owned(),
            false => seen.damage.join("; "),
        },
    ));
    checks.push(Check::new(
        "frames",
        seen.frames.len() == expected.frames.len(),
        format!("{} of {}", seen.frames.len(), expected.frames.len()),
    ));
    let times = seen.frame_times_s();
    let origin_s = expected.frame_times_s().first().copied().unwrap_or(0.0);
    checks.push(frame_times(&times, &expected.frame_times_s()));
    let (length_s, expected_s) = (seen.length_s(), expected.length_s());
    checks.push(Check::new(
        "duration",
        (length_s - expected_s).abs() <= END_TOLERANCE_S,
        format!("{length_s:.3} s of {expected_s:.3} s"),
    ));
    for at in 0..seen.audio.len().max(expected.audio.len()).max(1) {
        let rate = seen.streams.audio.get(at).and_then(|it| it.sample_rate);
        let [seen, expected] = [seen, expected].map(|it| it.audio.get(at).copied());
        checks.push(sound(seen, expected, origin_s, rate));
    }
    for at in 0..seen.cues.len().max(expected.cues.len()) {
        let [seen, expected] = [seen, expected].map(|it| it.cues.get(at));
        checks.push(subtitles(seen, expected, origin_s));
    }
    if expected.streams.has_captions && holds_captions(&seen.streams, tracks) {
        let text = match seen.streams.has_captions {
            true => "kept",
            false => "lost",
        };
        checks.push(Check::new(
            "captions",
            seen.streams.has_captions,
            text.to_owned(),
        ));
    }
    checks.push(measured.resemblance.same_pictures());
    checks.push(measured.resemblance.same_colors());
    if expected.streams.video.appearance.is_tone_mapped {
        checks.push(is_sdr(&seen.streams.video.appearance));
    }
    if sync::is_test_film(&expected.streams) && !seen.audio.is_empty() {
        let beats = sync::beats_at(tools, film, &measured.flashes, &times)?;
        checks.push(flash_and_beep(length_s, &beats));
    }
    Ok(())
}

/// The miniatures do not show which colors the header of a tone-mapped result states.
fn is_sdr(result: &Appearance) -> Check {
    let stated = [&result.transfer, &result.primaries, &result.matrix];
    if !result.deep && stated.iter().all(|name| name.as_deref() == Some(BT709)) {
        Check::new("SDR", true, "BT.709 with 8 bits".to_owned())
    } else {
        Check::new("SDR", false, "it is not BT.709 with 8 bits".to_owned())
    }
}

fn frame_times(times: &[f64], expected: &[f64]) -> Check {
    let first = |list: &[f64]| list.first().copied().unwrap_or(0.0);
    let (start, origin) = (first(times), first(expected));
    let worst = times
        .iter()
        .zip(expected)
        .map(|(is, should)| ((is - start) - (should - origin)).abs())
        .fold(0.0, f64::max);
    let [worst_ms, start_ms, tolerance_ms] =
        [worst, start, FRAME_TIME_TOLERANCE_S].map(|time_s| time_s * 1e3);
    let (passed, text) = if worst > FRAME_TIME_TOLERANCE_S {
        (
            false,
            format!("a frame is {worst_ms:.2} ms early or late, and {tolerance_ms} ms are allowed"),
        )
    } else if start.abs() > FRAME_TIME_TOLERANCE_S {
        (
            false,
            format!("the first frame is at {start_ms:.2} ms instead of 0"),
        )
    } else {
        (true, format!("at most {worst_ms:.2} ms from the source's"))
    };
    Check::new("frame times", passed, text)
}

/// Compares the start and the end of an audio track that has this sample rate in the result.
fn sound(
    seen: Option<AudioSpan>,
    expected: Option<AudioSpan>,
    origin_s: f64,
    rate: Option<NonZeroU32>,
) -> Check {
    let name = "sound";
    let block_s = rate.map_or(0.0, |rate| BLOCK_SAMPLES / f64::from(rate.get()));
    // Matroska rounds the times of the blocks like those of the frames.
    let tolerance_s = END_TOLERANCE_S.max(block_s + FRAME_TIME_TOLERANCE_S);
    match (seen, expected) {
        (None, None) => Check::not_applicable(name, "the source has none"),
        (Some(_), None) => Check::new(name, false, "there is some, but not in the source".into()),
        (None, Some(_)) => Check::new(name, false, "lost".to_owned()),
        (Some(seen), Some(expected)) => {
            let expected_s = expected.end_s - origin_s;
            // An encoded track starts with the first frame, and a copied one as in the source.
            let start_s = expected.start_s - origin_s;
            let starts = start_s.min(0.0) - tolerance_s..=start_s.max(0.0) + tolerance_s;
            Check::new(
                name,
                (seen.end_s - expected_s).abs() <= tolerance_s && starts.contains(&seen.start_s),
                format!(
                    "from {:.3} s to {:.3} s, in the source to {expected_s:.3} s",
                    seen.start_s, seen.end_s
                ),
            )
        }
    }
}

/// Compares the starts of the last cues. Their numbers can differ, because cues that only draw have no text in MP4.
fn subtitles(seen: Option<&Vec<f64>>, expected: Option<&Vec<f64>>, origin_s: f64) -> Check {
    let (Some(seen), Some(expected)) = (seen, expected) else {
        return Check::new("subtitles", false, "the tracks differ".to_owned());
    };
    let last_s = |cues: &[f64], zero_s| cues.iter().map(|it| it - zero_s).fold(0.0, f64::max);
    let (seen_s, expected_s) = (last_s(seen, 0.0), last_s(expected, origin_s));
    Check::new(
        "subtitles",
        (seen_s - expected_s).abs() <= END_TOLERANCE_S && seen.is_empty() == expected.is_empty(),
        format!(
            "{} of {} cues, the last at {seen_s:.3} s, in the source at {expected_s:.3} s",
            seen.len(),
            expected.len()
        ),
    )
}

fn flash_and_beep(length_s: f64, beats: &[Beat]) -> Check {
    let name = "flash and beep";
    let expected = length_s.round() as usize;
    let (Some(first), Some(middle), Some(last)) =
        (beats.first(), beats.get(beats.len() / 2), beats.last())
    else {
        return Check::new(name, false, "no flash was found".to_owned());
    };
    let apart = |beat: &Beat| format!("{:+.0} ms at {:.1} s", beat.offset_ms(), beat.flash_s);
    let together = beats
        .iter()
        .all(|beat| beat.offset_ms().abs() <= sync::TOLERANCE_S * 1e3);
    Check::new(
        name,
        together && beats.len() == expected,
        format!(
            "{}, {}, {}; {} of {expected} flashes",
            apart(first),
            apart(middle),
            apart(last),
            beats.len()
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_at_another_time_or_a_late_start_fails() {
        assert_eq!(frame_times(&[0.0, 0.04], &[1.0, 1.04]).passed, Some(true));
        assert_eq!(frame_times(&[0.0, 0.05], &[1.0, 1.04]).passed, Some(false));
        assert_eq!(frame_times(&[0.5, 0.54], &[1.0, 1.04]).passed, Some(false));
    }

    #[test]
    fn only_sound_with_a_low_sample_rate_has_a_larger_tolerance() {
        let span = |start_s, end_s| Some(AudioSpan { start_s, end_s });
        let passes = |seen, rate| sound(seen, span(0.0, 1.03), 0.0, NonZeroU32::new(rate)).passed;
        assert_eq!(passes(span(-0.128, 1.152), 8000), Some(true));
        assert_eq!(passes(span(-0.128, 1.28), 8000), Some(false));
        assert_eq!(passes(span(0.0, 1.152), 16_000), Some(false));
    }

    #[test]
    fn lost_or_moved_cues_fail() {
        let passes = |seen: Option<&Vec<f64>>| subtitles(seen, Some(&vec![8.0, 9.0]), 7.0).passed;
        assert_eq!(passes(Some(&vec![1.0, 2.0])), Some(true));
        for wrong in [Some(&vec![1.0]), Some(&vec![0.0, 1.0]), None] {
            assert_eq!(passes(wrong), Some(false));
        }
    }
}
