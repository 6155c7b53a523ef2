//! Compares each rendition of the finished film with its source. Each check reports the measured values.
//!
//! Both files are measured again and in the same way. Nothing here comes from the plan, because a fault in the plan is
//! also in the film.

mod pictures;

use super::appearance::Appearance;
use super::labels::Labels;
use super::losses;
use super::property::{self, Property};
use super::segments::{MANIFEST, MASTER, Stream};
use super::settings::Package;
use super::sync::{self, Beat, Miniature};
use super::tracks::Selection;
use crate::ffmpeg::probe::{AudioSpan, Contents};
use crate::ffmpeg::streams::Streams;
use crate::ffmpeg::{Failure, Tools, tool};
use pictures::{same_colors, same_pictures};
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::time::Instant;

/// Maximum difference between the display time of a frame and its time in the source. Containers that count in
/// milliseconds round, and a constant rate corrects this.
const FRAME_TIME_TOLERANCE_S: f64 = 0.0015;
/// Maximum difference for the end of picture and sound. Containers estimate the duration of the last frame. Encoders of
/// sound work in blocks of 1024 samples, with one block of priming before and some of padding after it.
pub(super) const END_TOLERANCE_S: f64 = 0.1;
/// The samples in a block of AAC. At a low sample rate, a block is longer than [`END_TOLERANCE_S`].
const BLOCK_SAMPLES: f64 = 1024.0;
/// Largest difference, of 255, between a pixel of a frame's miniature and its source's. Each stands for an area of the
/// picture over which the noise of encoding averages out.
pub(super) const MINIATURE_DIFFERENCE_MAX: u8 = 24;
/// The check of the source, and its text if no part is left out.
const COMPLETE: &str = "source is complete";
const INTACT: &str = "no sign of damage";
const ACCEPTED: &str = "accepted: ";

/// The outcome of one check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    /// The rendition that was checked. It is empty if the check concerns the whole film.
    pub rendition: String,
    /// Name of the check.
    pub name: &'static str,
    /// Whether it passed. Absent if it does not apply to this film.
    pub passed: Option<bool>,
    /// The measured values.
    pub seen: String,
}

impl Check {
    /// Returns the outcome of a check of the whole film.
    pub fn new(name: &'static str, passed: bool, seen: String) -> Self {
        Self {
            rendition: String::new(),
            name,
            passed: Some(passed),
            seen,
        }
    }

    pub(super) fn not_applicable(name: &'static str, why: &str) -> Self {
        Self {
            passed: None,
            ..Self::new(name, true, why.to_owned())
        }
    }
}

/// Returns whether no check failed.
pub fn all_passed(checks: &[Check]) -> bool {
    checks.iter().all(|check| check.passed != Some(false))
}

/// Whether the checks have passed only because damage is accepted.
pub(crate) fn accepts_damage(checks: &[Check]) -> bool {
    checks
        .iter()
        .any(|it| it.name == COMPLETE && it.passed.is_none())
}

/// Returns a sentence if the result lacks a part of the source.
pub(crate) fn source_note(checks: &[Check]) -> Option<String> {
    let check = checks
        .iter()
        .find(|it| it.name == COMPLETE && it.seen != INTACT)?;
    Some(format!(
        "The source is not complete: {}.",
        check.seen.trim_start_matches(ACCEPTED)
    ))
}

/// The checks of a film, and the time for which they decoded.
#[derive(Clone, Debug)]
pub struct Verified {
    /// The checks.
    pub checks: Vec<Check>,
    /// The seconds for the source.
    pub source_s: f64,
    /// The seconds for all renditions.
    pub film_s: f64,
}

/// Compares `film`, a file, a directory of renditions or segments, or its playlist, with the chosen tracks of `source`.
/// Fails only if a tool cannot be run or if the source cannot be read. A wrong film results in failed checks. A damaged
/// source is one too, unless `accept_damage` is set.
pub fn verify(
    tools: &Tools,
    source: &Path,
    film: &Path,
    tracks: &Selection,
    accept_damage: bool,
) -> Result<Verified, Failure> {
    let began = Instant::now();
    let is_entry = [MASTER, MANIFEST].iter().any(|name| film.ends_with(name));
    let film = film.parent().filter(|_| is_entry).unwrap_or(film);
    let decoded = sync::decode(tools, source, tracks, None)?;
    let (mut expected, originals) = (decoded.contents, decoded.miniatures);
    losses::leave_out_subtitles(&mut expected, package_of(film));
    let originals = originals.get(expected.incomplete..).unwrap_or_default();
    let labels = Labels::of_file(tools, source, &expected)?;
    let source_s = began.elapsed().as_secs_f64();
    let mut checks = vec![complete(&expected, accept_damage)];
    match compare_all(
        tools,
        &expected,
        originals,
        &labels,
        tracks,
        film,
        &mut checks,
    ) {
        // A film that cannot be read has failed.
        Err(Failure::Unreadable(reason)) => checks.push(Check::new("readable", false, reason)),
        other => other?,
    }
    Ok(Verified {
        checks,
        source_s,
        film_s: began.elapsed().as_secs_f64() - source_s,
    })
}

/// Returns the form of a result.
fn package_of(film: &Path) -> Package {
    if film.join(MASTER).exists() {
        return Package::Hls;
    }
    let renditions = files(film).unwrap_or_default();
    let file = renditions.first().map_or(film, |(_, file)| file);
    if file
        .extension()
        .is_some_and(|text| text.eq_ignore_ascii_case("mkv"))
    {
        Package::Mkv
    } else {
        Package::Mp4
    }
}

fn compare_all(
    tools: &Tools,
    expected: &Contents,
    originals: &[Miniature],
    labels: &Labels,
    tracks: &Selection,
    film: &Path,
    checks: &mut Vec<Check>,
) -> Result<(), Failure> {
    let scratch = tools.scratch()?;
    let package = package_of(film);
    let is_stream = package.is_stream();
    let stream = is_stream.then(|| Stream::read(film, scratch.path()));
    let stream = stream.transpose()?;
    let renditions = match &stream {
        Some(stream) => stream.renditions.clone(),
        None if film.is_dir() => files(film)?,
        None => vec![(String::new(), film.to_owned())],
    };
    if renditions.is_empty() {
        return Err(Failure::unreadable("the directory contains no rendition"));
    }
    for (name, mut file) in renditions {
        if let Some(stream) = &stream {
            let combined = scratch.path().join("film.mp4");
            stream.combine(tools, &file, &combined)?;
            file = combined;
        }
        let first = checks.len();
        let seen = compare(tools, expected, originals, &file, checks)?;
        if !is_stream {
            let is_mp4 = package_of(&file) == Package::Mp4;
            checks.extend(Labels::of_file(tools, &file, &seen)?.compare(labels, is_mp4));
            checks.extend(labels.check_gallery_tags(&file).filter(|_| is_mp4));
        }
        checks.extend(properties(
            &expected.streams,
            &seen.streams,
            package,
            tracks,
        ));
        for check in &mut checks[first..] {
            check.rendition.clone_from(&name);
        }
    }
    if is_stream {
        checks.extend(Labels::of_segments(tools, film, &expected.streams)?.compare(labels, false));
    }
    Ok(())
}

/// Returns the name and the file of each rendition in a directory, the largest first.
pub(crate) fn files(dir: &Path) -> Result<Vec<(String, PathBuf)>, Failure> {
    let mut files = Vec::new();
    for entry in dir.read_dir().map_err(tool::cannot("read", dir))? {
        let path = entry.map_err(tool::cannot("read", dir))?.path();
        let name = path.file_stem().and_then(|stem| stem.to_str());
        let lines = name.and_then(|name| name.strip_suffix('p')?.parse::<u32>().ok());
        files.extend(lines.map(|lines| (lines, path)));
    }
    files.sort_by(|a, b| b.cmp(a));
    let named = |(lines, path)| (format!("{lines}p"), path);
    Ok(files.into_iter().map(named).collect())
}

/// Adds the checks of one file, and returns its contents.
fn compare(
    tools: &Tools,
    expected: &Contents,
    originals: &[Miniature],
    film: &Path,
    checks: &mut Vec<Check>,
) -> Result<Contents, Failure> {
    let original = &expected.streams.video.appearance;
    let appearance = Appearance {
        crop: None,
        is_orientation_unreported: false,
        // The result must state its own matrix.
        matrix: original
            .matrix
            .clone()
            .filter(|_| original.has_unscalable_matrix()),
        ..original.clone()
    };
    let decoded = sync::decode(tools, film, &Selection::default(), Some(&appearance))?;
    let (seen, mut pictures) = (decoded.contents, decoded.miniatures);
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
        let [seen, expected] = [&seen, expected].map(|it| it.audio.get(at).copied());
        checks.push(sound(seen, expected, origin_s, rate));
    }
    for at in 0..seen.cues.len().max(expected.cues.len()) {
        let [seen, expected] = [&seen, expected].map(|it| it.cues.get(at));
        checks.push(subtitles(seen, expected, origin_s));
    }
    if expected.streams.has_captions && holds_captions(&seen.streams) {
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
    let size = (seen.streams.video.width, seen.streams.video.height);
    // A damaged or interrupted source can end within a packet, and each decoder invents another rest of its picture.
    let may_end_early = expected.ends_abruptly || !expected.damage.is_empty();
    let last = expected.packets.last().filter(|_| may_end_early);
    if let Some(at) = last.and_then(|it| expected.frames.binary_search(&it.pts?).ok())
        && let Some((picture, original)) = pictures.get_mut(at).zip(originals.get(at))
    {
        *picture = *original;
    }
    checks.push(same_pictures(&pictures, originals, size));
    checks.push(same_colors(&pictures, originals, size));
    if sync::is_test_film(&expected.streams) && !seen.audio.is_empty() {
        let beats = sync::beats(tools, film, &pictures, &times)?;
        checks.push(flash_and_beep(length_s, &beats));
    }
    Ok(seen)
}

fn complete(source: &Contents, accept_damage: bool) -> Check {
    if !source.damage.is_empty() {
        let damage = source.damage.join("; ");
        return if accept_damage {
            Check::not_applicable(COMPLETE, &format!("{ACCEPTED}{damage}"))
        } else {
            Check::new(COMPLETE, false, damage)
        };
    }
    let mut remarks = Vec::new();
    if source.skipped_s > END_TOLERANCE_S {
        let why = if source.lead_in > 0 {
            "lie before its start"
        } else {
            "contain no complete picture"
        };
        remarks.push(format!(
            "its first {:.2} s are left out, because they {why}",
            source.skipped_s
        ));
    }
    if source.ends_abruptly {
        remarks.push("the recording ends abruptly, within its last frame".to_owned());
    }
    if remarks.is_empty() {
        remarks.push(INTACT.to_owned());
    }
    Check::new(COMPLETE, true, remarks.join("; "))
}

fn holds_captions(result: &Streams) -> bool {
    result.has_captions || result.codec == "h264"
}

/// Names the properties that a rendition has lost, if there are any. It fails unless `--drop` accepts them.
fn properties(
    source: &Streams,
    result: &Streams,
    package: Package,
    tracks: &Selection,
) -> Option<Check> {
    const NAME: &str = "properties";
    let expected = losses::in_form(source, package, holds_captions(result));
    let lost: Vec<Property> = (&(&source.properties | &expected) - &result.properties)
        .into_iter()
        .collect();
    if lost.is_empty() {
        return None;
    }
    let text = property::describe(&lost);
    // The default accepts only a loss that the form of the result explains.
    let is_accepted =
        |lost: &Property| tracks.lists(*lost) || expected.contains(lost) && tracks.may_drop(*lost);
    if lost.iter().all(is_accepted) {
        return Some(Check::new(NAME, true, format!("left out: {text}")));
    }
    let advice = format!("lost: {text}; {} accepts this", property::option(&lost));
    Some(Check::new(NAME, false, advice))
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
            Check::new(
                name,
                (seen.end_s - expected_s).abs() <= tolerance_s && seen.start_s.abs() <= tolerance_s,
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
