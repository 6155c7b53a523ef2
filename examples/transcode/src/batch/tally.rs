//! The outcome of each film, and the lines that describe a batch.

use crate::film::summary::Summary;
use crate::film::verify::{self, Check};
use crate::say::{duration, size};
use quorate_core::text::{count, on_one_line, printable};
use serde::{Deserialize, Serialize};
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
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) enum State {
    /// It needs work for this reason, and has not ended.
    Waiting(&'static str),
    Done(Facts),
    Unchanged(Facts),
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
    pub(crate) source: String,
    pub(crate) result: String,
    /// The size of the source.
    pub(crate) bytes: u64,
    /// The pixels of a frame times the length of the film, which predicts the work better than its size.
    pub(super) pixel_seconds: Option<f64>,
    pub(crate) state: State,
}

impl Row {
    pub(crate) fn has_failed(&self) -> bool {
        matches!(self.state, State::Failed(_))
    }

    pub(crate) fn facts(&self) -> Option<&Facts> {
        match &self.state {
            State::Done(facts) | State::Unchanged(facts) => Some(facts),
            _ => None,
        }
    }

    /// Returns the lines for a film that has just ended.
    pub(super) fn ending(&self) -> Option<String> {
        let (source, result) = (&self.source, &self.result);
        let text = match &self.state {
            State::Done(facts) => {
                let notes = String::from_iter(
                    facts
                        .notes
                        .iter()
                        .map(|it| format!("\n{}", on_one_line(it))),
                );
                format!(
                    "done    {source} → {result} ({} → {}){notes}",
                    size(self.bytes),
                    size(facts.bytes)
                )
            }
            State::Failed(reason) => format!("failed  {source}\n{reason}"),
            _ => return None,
        };
        Some(text.replace('\n', "\n        "))
    }

    /// Returns the line of a dry run.
    pub(super) fn forecast(&self) -> String {
        let (source, result) = (&self.source, &self.result);
        match &self.state {
            State::Waiting(reason) => format!("transcode  {source} → {result} ({reason})"),
            State::Failed(reason) => format!("fails      {source}: {}", on_one_line(reason)),
            _ => format!("unchanged  {source}"),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Totals {
    pub(crate) waiting: usize,
    pub(crate) done: usize,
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
        match self.result_bytes <= self.source_bytes {
            true => format!("{difference} saved"),
            false => format!("nothing saved, {difference} more"),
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
    /// Returns the failed films, and a line with the totals.
    pub(super) fn summary(&self) -> String {
        let mut text = String::new();
        for row in &self.rows {
            if let State::Failed(reason) = &row.state {
                text += &format!("  {}: {}\n", row.source, reason.replace('\n', "\n    "));
            }
        }
        let heading = if text.is_empty() { "" } else { "\nFailed:\n" };
        let (saved, took) = (
            Totals::of(&self.rows).saved(),
            duration(self.took.as_secs_f64()),
        );
        format!(
            "{heading}{text}\n{}; {saved} in all; took {took}",
            self.counts()
        )
    }

    pub(crate) fn counts(&self) -> String {
        let Totals {
            waiting,
            done,
            unchanged,
            failed,
            ..
        } = Totals::of(&self.rows);
        let waiting = String::from_iter((waiting > 0).then(|| format!(", {waiting} unfinished")));
        format!(
            "{done} transcoded, {unchanged} unchanged, {failed} failed{waiting}{}",
            self.left_alone()
        )
    }

    /// Returns the totals of a dry run.
    pub(super) fn forecast(&self) -> String {
        let Totals {
            waiting,
            unchanged,
            failed,
            ..
        } = Totals::of(&self.rows);
        format!(
            "\n{waiting} to transcode, {unchanged} unchanged, {failed} would fail{}",
            self.left_alone()
        )
    }

    fn left_alone(&self) -> String {
        String::from_iter(
            (self.others > 0).then(|| format!(", {} left alone", count(self.others, "other file"))),
        )
    }
}
