//! The outcome of each film, its lines, and the totals of a batch.

use super::file::shown;
use super::summary;
use crate::film::cause::Cause;
use crate::film::copy::{Copied, Forecast};
use crate::film::property::Property;
use crate::film::summary::Summary;
use crate::film::verify::{self, Check};
use crate::say::size;
use quorate_core::text::{count, on_one_line, printable};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::time::Duration;

/// The figures of a good result. They are a part of its record.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Facts {
    pub(crate) bytes: u64,
    pub(crate) length_s: f64,
    /// The sizes of the pictures.
    pub(crate) renditions: String,
    /// The mean of the first rendition, if it was measured.
    pub(crate) ssim: Option<f64>,
    /// The number of checks that it has passed.
    pub(crate) checks: usize,
    /// How it differs from the source or from the request.
    pub(crate) notes: Vec<String>,
    /// The properties of the source that it lacks.
    #[serde(default)]
    pub(crate) left_out: Vec<Property>,
    /// See [`crate::ffmpeg::streams::Streams::missing_tracks`].
    #[serde(default)]
    pub(super) missing_tracks: Vec<String>,
    /// Whether it is a result of version 0.1.2 without the tags that galleries read in its source.
    #[serde(default)]
    pub(crate) lacks_tags: bool,
    /// Set if its picture is a copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) copied: Option<Copied>,
}

impl Facts {
    pub(super) fn new(summary: &Summary, checks: &[Check], bytes: u64) -> Self {
        let sizes =
            (summary.recipe.renditions.iter()).map(|it| format!("{}×{}", it.width, it.height));
        let ssim = (summary.encoded.first()).and_then(|it| summary.quality(it, |it| it.ssim));
        Self {
            bytes,
            length_s: summary.length_s(),
            renditions: Vec::from_iter(sizes).join(", "),
            ssim: ssim.map(|(mean, _)| mean),
            checks: checks.iter().filter(|it| it.passed == Some(true)).count(),
            notes: Vec::from_iter(
                verify::source_note(checks)
                    .into_iter()
                    .chain(summary.notes()),
            ),
            left_out: summary.left_out(),
            missing_tracks: summary.plan.streams.missing_tracks.clone(),
            lacks_tags: false,
            copied: summary.copied(),
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) enum State {
    /// It needs work for this reason, and has not ended.
    Waiting(&'static str),
    Done(Facts),
    /// An earlier result has got its tags.
    Renewed(Facts),
    Unchanged(Facts),
    /// The text is one that [`Cause::read`] understands.
    Failed(String),
}

impl State {
    pub(super) fn failed(error: &anyhow::Error) -> Self {
        Self::Failed(printable(&format!("{error:#}")))
    }
}

/// A film.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    /// The path or the URL of the source, as the user has named it.
    pub(super) path: PathBuf,
    /// That path, and the one of the result, as lines.
    pub(crate) source: String,
    pub(crate) result: String,
    /// The path of the result below the output.
    pub(super) result_name: PathBuf,
    /// The size of the source.
    pub(crate) bytes: u64,
    /// The pixels of a frame times the length of the film, which predicts the work better than its size.
    pub(super) pixel_seconds: Option<f64>,
    /// The requested tracks that the film lacks, if its header was read.
    pub(super) missing_tracks: Option<Vec<String>>,
    /// The name that the result had before its source was renamed.
    pub(super) moved_from: Option<String>,
    /// The place of a result that has failed a check.
    pub(crate) failed_result: Option<PathBuf>,
    /// What becomes of its picture, if it is waiting and its header was read.
    pub(super) forecast: Forecast,
    pub(crate) state: State,
}

impl Row {
    pub(super) fn new(path: PathBuf, bytes: u64) -> Self {
        Self {
            source: shown(&path),
            path,
            result: String::new(),
            result_name: PathBuf::new(),
            bytes,
            pixel_seconds: None,
            missing_tracks: None,
            moved_from: None,
            failed_result: None,
            forecast: Forecast::default(),
            state: State::Waiting("new"),
        }
    }

    pub(crate) fn has_failed(&self) -> bool {
        matches!(self.state, State::Failed(_))
    }

    pub(crate) fn facts(&self) -> Option<&Facts> {
        match &self.state {
            State::Done(facts) | State::Renewed(facts) | State::Unchanged(facts) => Some(facts),
            _ => None,
        }
    }

    /// Returns the cause of a failure, and what is known about this film.
    pub(crate) fn failure(&self) -> Option<(Cause, String)> {
        let State::Failed(reason) = &self.state else {
            return None;
        };
        let (cause, detail) = Cause::read(reason);
        let kept = self.failed_result.as_ref();
        let kept = kept.map(|path| format!("\nThe result is kept as {}.", shown(path)));
        Some((cause, format!("{detail}{}", kept.unwrap_or_default())))
    }

    /// Returns the lines for a film that has just ended. The summary has the details of a failure.
    pub(super) fn ending(&self) -> Option<String> {
        let (source, result) = (&self.source, &self.result);
        let text = match (&self.state, &self.moved_from) {
            (State::Done(facts), _) => {
                let notes = facts
                    .notes
                    .iter()
                    .map(|note| format!("\n{}", on_one_line(note)));
                format!(
                    "done    {source} → {result} ({} → {}){}",
                    size(self.bytes),
                    size(facts.bytes),
                    notes.collect::<String>()
                )
            }
            (State::Renewed(_), _) => format!("renewed {result}"),
            (State::Failed(reason), _) => {
                format!(
                    "failed  {source}\nIt {}.",
                    summary::verdict(Cause::read(reason).0, 1)
                )
            }
            (_, Some(former)) => format!("moved   {former} → {result}"),
            _ => return None,
        };
        Some(text.replace('\n', "\n        "))
    }

    /// Returns the line of a dry run.
    pub(super) fn forecast(&self) -> String {
        let (source, result) = (&self.source, &self.result);
        match (&self.state, &self.moved_from) {
            (State::Waiting(reason), _) => self.forecast.line(source, result, Some(reason)),
            (State::Failed(reason), _) => format!("fails      {source}: {}", on_one_line(reason)),
            (_, Some(former)) => format!("move       {former} → {result}"),
            _ => match self.facts().and_then(|facts| facts.copied) {
                Some(Copied::SameCodec) => format!("unchanged  {source} (copied for its codec)"),
                Some(_) => {
                    format!("unchanged  {source} (copied, because encoding does not save a tenth)")
                }
                None => format!("unchanged  {source}"),
            },
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Totals {
    pub(crate) waiting: usize,
    pub(crate) done: usize,
    pub(crate) renewed: usize,
    pub(crate) unchanged: usize,
    pub(crate) failed: usize,
    /// The size of the sources that have a good result, and that of these results.
    pub(crate) source_bytes: u64,
    pub(crate) result_bytes: u64,
}

impl Totals {
    pub(crate) fn of(rows: &[Row]) -> Self {
        let mut all = Self::default();
        for row in rows {
            *match row.state {
                State::Waiting(_) => &mut all.waiting,
                State::Done(_) => &mut all.done,
                State::Renewed(_) => &mut all.renewed,
                State::Unchanged(_) => &mut all.unchanged,
                State::Failed(_) => &mut all.failed,
            } += 1;
            if let Some(facts) = row.facts() {
                all.source_bytes += row.bytes;
                all.result_bytes += facts.bytes;
            }
        }
        all
    }

    pub(super) fn saved(&self) -> String {
        let difference = size(self.source_bytes.abs_diff(self.result_bytes));
        if self.result_bytes <= self.source_bytes {
            format!("{difference} saved")
        } else {
            format!("{difference} larger than the sources")
        }
    }
}

/// A batch that has ended.
pub(crate) struct Tally {
    pub(crate) rows: Vec<Row>,
    /// The number of files that are no films.
    pub(super) others: u64,
    pub(crate) took: Duration,
}

impl Tally {
    pub(crate) fn counts(&self) -> String {
        let all = Totals::of(&self.rows);
        let mut text = format!(
            "{} transcoded, {} unchanged, {} failed",
            all.done, all.unchanged, all.failed
        );
        for (number, what) in [(all.renewed, "renewed"), (all.waiting, "unfinished")] {
            if number > 0 {
                text += &format!(", {number} {what}");
            }
        }
        let is_new_copy =
            |row: &&Row| matches!(&row.state, State::Done(facts) if facts.copied.is_some());
        let copies = self.rows.iter().filter(is_new_copy).count();
        if copies > 0 {
            text += &format!("; {copies} of the new results copied instead of encoded");
        }
        text + &self.left_alone()
    }

    /// Returns the totals of a dry run.
    pub(super) fn forecast(&self) -> String {
        let Totals {
            waiting,
            unchanged,
            failed,
            ..
        } = Totals::of(&self.rows);
        let is_copy = |row: &&Row| matches!(row.state, State::Waiting(_)) && row.forecast.is_copy;
        let copies = self.rows.iter().filter(is_copy).count();
        let to_copy = (copies > 0).then(|| format!(", {copies} to copy"));
        format!(
            "\n{} to transcode{}, {unchanged} unchanged, {failed} would fail{}",
            waiting - copies,
            to_copy.unwrap_or_default(),
            self.left_alone()
        )
    }

    fn left_alone(&self) -> String {
        String::from_iter(
            (self.others > 0).then(|| format!(", {} left alone", count(self.others, "other file"))),
        )
    }
}
