//! Decides whether a film needs work, and finds the failures that can be known without decoding it.

use super::file::{File, short_hash, shown};
use super::output::Slot;
use super::record::{self, Files, Record};
use super::scan::Source;
use super::tally::{Row, State};
use super::{Batch, names};
use crate::ffmpeg::streams;
use crate::film::recipe;
use crate::film::segments::{MANIFEST, MASTER};
use crate::job::blocking;
use anyhow::{Context as _, bail, ensure};
use std::path::Path;

/// The number of films that are examined at the same time. More would make a hard disk seek.
pub(super) const AT_ONCE: usize = 4;
/// The length of the part of a key that identifies the name of the result.
pub(super) const PREFIX: usize = 16;

/// A film that needs work.
pub(super) struct Task<'a> {
    /// The number of its row.
    pub(super) at: usize,
    pub(super) source: &'a File,
    pub(super) good: Slot,
    pub(super) failed: Slot,
    /// Identifies this encoding of the film. It is the same for a command that continues it.
    pub(super) key: String,
    pub(super) extent: Option<Extent>,
}

/// The length of a film and the pixels of a frame, as its header states them.
#[derive(Clone, Copy)]
pub(super) struct Extent {
    pub(super) length_s: f64,
    pixels: f64,
}

impl Batch<'_> {
    pub(super) async fn decide<'a>(
        &self,
        at: usize,
        source: &'a Source,
    ) -> (Row, Option<Task<'a>>) {
        let [good, failed] = self
            .output
            .slots(&names::result(&source.name, &self.settings));
        let result = shown(&self.output.root().join(&good.name));
        let mut task = Task {
            at,
            source: &source.file,
            good,
            failed,
            key: self.key_prefix(source),
            extent: None,
        };
        let state = match &source.problem {
            Some(problem) => State::Failed(problem.clone()),
            None => (self.examine(&mut task).await).unwrap_or_else(|it| State::failed(&it)),
        };
        let pixel_seconds = task.extent.map(|it| it.length_s * it.pixels);
        let task = matches!(state, State::Waiting(_)).then_some(task);
        let row = Row {
            source: shown(&source.file.location()),
            result,
            bytes: source.file.size().unwrap_or(0),
            pixel_seconds,
            state,
        };
        (row, task)
    }

    /// Returns the start of each [`Task::key`] of a film.
    pub(super) fn key_prefix(&self, source: &Source) -> String {
        let name = names::result(&source.name, &self.settings);
        short_hash(name.as_os_str().as_encoded_bytes())[..PREFIX].to_owned()
    }

    /// Completes the task, and returns the state of its film.
    async fn examine(&self, task: &mut Task<'_>) -> anyhow::Result<State> {
        ensure!(task.source.size()? > 0, "the file is empty");
        let good = self.output.load(&task.good).await?;
        let state = self.compare(task, good.as_ref()).await?;
        if let State::Unchanged(_) = state {
            return Ok(state);
        }
        let (mut failed, again) = (
            self.output.load(&task.failed).await?,
            self.options.one.again,
        );
        if let Some(failed) = failed.as_mut().filter(|it| it.holds_for(&self.settings))
            && let (Err(reason), false) = (&failed.outcome, again || self.options.retry)
            && task.source.has(&mut failed.content).await?
        {
            bail!("{reason}\nAn earlier run found this; --retry encodes the film again.");
        }
        task.key += &short_hash(&serde_json::to_vec(&(
            record::essence(&self.settings),
            [good, failed].map(|it| it.map_or(0, |it| it.generation)),
        ))?);
        if let File::Local(path) = task.source {
            std::fs::File::open(path).context("cannot read it")?;
            task.extent = self.probe(path).await?;
        }
        Ok(state)
    }

    /// Compares the source, the settings and the result with their record.
    async fn compare(&self, task: &Task<'_>, stored: Option<&Record>) -> anyhow::Result<State> {
        let existing = self.output.existing(&task.good.name).await?;
        let Some(mut record) = stored.cloned() else {
            record::check_replaceable(None, &Files::new(), &existing, is_usual)?;
            return Ok(State::Waiting("new"));
        };
        let own = record.own(&existing).await?;
        record::check_replaceable(stored, &own, &existing, |it| record.files.contains_key(it))?;
        let location = task.source.location().to_string_lossy().into_owned();
        if own.is_empty() {
            return Ok(State::Waiting("the result is missing"));
        }
        if !task.source.has(&mut record.content).await? {
            // Each card of a camera has the same names.
            ensure!(
                record.source == location,
                "{} is the result of another film, {}; move or delete it, or use another --output",
                shown(&self.output.root().join(&task.good.name)),
                shown(record.source.as_ref())
            );
            return Ok(State::Waiting("the source has changed"));
        }
        record.source = location;
        if Some(&record) != stored && !self.options.dry_run {
            // The new versions only spare the next command from reading the files again.
            let _best_effort = self.output.store(&task.good, &record).await;
        }
        Ok(match &record.outcome {
            _ if self.options.one.again => State::Waiting("--again"),
            _ if !record.holds_for(&self.settings) => State::Waiting("the options have changed"),
            Ok(facts) if record.is_whole(&own) => State::Unchanged(facts.clone()),
            _ => State::Waiting("the result is incomplete"),
        })
    }

    /// Fails if the header of a film shows that it cannot be transcoded.
    pub(super) async fn probe(&self, film: &Path) -> anyhow::Result<Option<Extent>> {
        let (tools, film, settings) = (self.tools.clone(), film.to_owned(), self.settings.clone());
        blocking(move || {
            let (streams, length_s) = streams::with_duration_s(&tools, &film, &settings.tracks)?;
            let pixels = f64::from(streams.video.width) * f64::from(streams.video.height);
            recipe::check(&streams, &settings)
                .map(|()| length_s.map(|length_s| Extent { length_s, pixels }))
        })
        .await
    }
}

/// Whether a result will probably have a file with this name. The delivery checks all names.
fn is_usual(name: &str) -> bool {
    let rendition = name.strip_suffix("p.mp4").or(name.strip_suffix("p.mkv"));
    ["", MASTER, MANIFEST].contains(&name) || rendition.is_some_and(|it| it.parse::<u32>().is_ok())
}
