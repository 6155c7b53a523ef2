//! Compares each rendition of the finished film with its source. Each check reports the measured values.
//!
//! Both files are measured again and in the same way. Nothing here comes from the plan, because a fault in the plan is
//! also in the film. `shared` runs the same checks if the workers have decoded the frames.

mod copied;
mod pictures;
mod proof;
mod rendition;
mod shared;
mod survey;

pub(crate) use copied::{copied_picture, copied_sounds};
pub(crate) use pictures::Resemblance;
pub(crate) use shared::has_used_verdicts;
pub use shared::verify_with_verdicts;
pub use survey::Survey;

use super::labels::Labels;
use super::losses;
use super::property::{self, Property};
use super::segments::{MANIFEST, MASTER, Stream};
use super::settings::Package;
use super::sync;
use super::tracks::Selection;
use crate::ffmpeg::probe::Contents;
use crate::ffmpeg::streams::Streams;
use crate::ffmpeg::{Failure, Tools, tool};
use rendition::MeasuredRendition;
use std::path::{Path, PathBuf};
use std::time::Instant;

/// Maximum difference for the end of picture and sound. Containers estimate the duration of the last frame. Encoders of
/// sound work in blocks of 1024 samples, with one block of priming before and some of padding after it.
pub(super) const END_TOLERANCE_S: f64 = 0.1;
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
    let film = film_root(film);
    let decoded = sync::decode(tools, source, tracks, None)?;
    let source = Source::new(tools, source, decoded.contents, film)?;
    let originals = decoded.miniatures.get(source.contents.incomplete..);
    let originals = originals.unwrap_or_default();
    let source_s = began.elapsed().as_secs_f64();
    let mut checks = vec![complete(&source.contents, accept_damage)];
    let measure =
        |_: &str, file: &Path| rendition::decode(tools, &source.contents, originals, file);
    match source.compare_all(tools, tracks, film, &mut checks, measure) {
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

/// Returns the file or the directory of a result, which may be named by its playlist.
fn film_root(film: &Path) -> &Path {
    let is_entry = [MASTER, MANIFEST].iter().any(|name| film.ends_with(name));
    film.parent().filter(|_| is_entry).unwrap_or(film)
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

/// What a result must have.
struct Source {
    contents: Contents,
    labels: Labels,
}

impl Source {
    /// Describes the source `file` with these contents, as far as the form of `film` can hold it.
    fn new(
        tools: &Tools,
        file: &Path,
        mut contents: Contents,
        film: &Path,
    ) -> Result<Self, Failure> {
        losses::leave_out_subtitles(&mut contents, package_of(film));
        let labels = Labels::of_file(tools, file, &contents)?;
        Ok(Self { contents, labels })
    }

    /// Adds the checks of each rendition. `measure` receives its name and its file.
    fn compare_all<E: From<Failure>>(
        &self,
        tools: &Tools,
        tracks: &Selection,
        film: &Path,
        checks: &mut Vec<Check>,
        measure: impl Fn(&str, &Path) -> Result<MeasuredRendition, E>,
    ) -> Result<(), E> {
        let Self {
            contents: expected,
            labels,
        } = self;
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
            return Err(Failure::unreadable("the directory contains no rendition").into());
        }
        for (name, mut file) in renditions {
            if let Some(stream) = &stream {
                let combined = scratch.path().join("film.mp4");
                stream.combine(tools, &file, &combined)?;
                file = combined;
            }
            let first = checks.len();
            let measured = measure(&name, &file)?;
            rendition::compare(tools, expected, &measured, &file, tracks, checks)?;
            let seen = &measured.contents;
            if !is_stream {
                let is_mp4 = package_of(&file) == Package::Mp4;
                checks.extend(Labels::of_file(tools, &file, seen)?.compare(labels, is_mp4));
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
            checks.extend(
                Labels::of_segments(tools, film, &expected.streams)?.compare(labels, false),
            );
        }
        Ok(())
    }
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

pub(super) fn complete(source: &Contents, accept_damage: bool) -> Check {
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

fn holds_captions(result: &Streams, tracks: &Selection) -> bool {
    result.has_captions || result.codec == "h264" && !tracks.shortcomings.loses_captions
}

/// Names the properties that a rendition has lost, if there are any. It fails unless `--drop` accepts them.
fn properties(
    source: &Streams,
    result: &Streams,
    package: Package,
    tracks: &Selection,
) -> Option<Check> {
    const NAME: &str = "properties";
    let expected = losses::in_form(source, package, holds_captions(result, tracks));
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
