//! Decides whether a film needs work, and finds the failures that can be known without decoding it.

use super::earlier::{Former, Naming};
use super::file::{Content, File, short_hash, shown};
use super::output::{Place, Slot};
use super::record::{self, Files, Record};
use super::sameness::Sameness;
use super::tally::{Facts, Row, State};
use super::{Batch, renew, sameness};
use crate::ffmpeg::streams::{self, Streams};
use crate::film::cause::Cause;
use crate::film::copy::{Copied, Forecast};
use crate::film::segments::{MANIFEST, MASTER};
use crate::film::settings::Package;
use crate::film::{losses, recipe};
use crate::job::blocking;
use anyhow::{Context as _, bail, ensure};
use std::path::Path;

/// The number of films that are examined at the same time. More would make a hard disk seek.
pub(super) const AT_ONCE: usize = 4;
/// The length of the part of a key that identifies the name of the result.
pub(super) const PREFIX: usize = 16;
/// Estimates the work of a film whose header is unknown. This is about 1080p at 16 Mbit/s.
const PIXEL_SECONDS_PER_BYTE: u64 = 1;
/// The reasons for work that the decision itself looks at.
const NEW: &str = "new";
const TOO_LARGE: &str = "its result does not save a tenth";

/// A film that needs work.
pub(super) struct Task<'a> {
    /// The number of its row.
    pub(super) at: usize,
    pub(super) source: &'a File,
    /// The usual place of its result, and perhaps one for Matroska.
    pub(super) places: Vec<Place>,
    /// The place for a copy of its file. It can be one of those.
    pub(super) file_copy: Option<Slot>,
    /// Whether an earlier result has shown that encoding does not save enough for `--only-if-smaller`.
    pub(super) is_too_large: bool,
    /// Identifies this encoding of the film. It is the same for a command that continues it.
    pub(super) key: String,
    pub(super) extent: Option<Extent>,
    /// A result that only needs its tags.
    pub(super) to_renew: Option<Slot>,
}

/// The length of a film and the pixels of a frame, as its header states them.
#[derive(Clone, Copy)]
pub(super) struct Extent {
    pub(super) length_s: f64,
    pixels: f64,
}

impl Extent {
    fn pixel_seconds(self) -> f64 {
        self.length_s * self.pixels
    }
}

impl Task<'_> {
    /// Returns the length of the film times the pixels of a frame, which measures the work of its encoding.
    pub(super) fn pixel_seconds(&self) -> u64 {
        let bytes = self.source.size().unwrap_or(0);
        let estimate = bytes.saturating_mul(PIXEL_SECONDS_PER_BYTE);
        self.extent
            .map_or(estimate, |extent| extent.pixel_seconds() as u64)
    }

    /// Returns the space that the source takes on the client while the film is in progress.
    pub(super) fn download_bytes(&self) -> u64 {
        match self.source {
            File::Local(_) => 0,
            File::Object(..) => self.source.size().unwrap_or(0),
        }
    }

    /// Returns the place for a result in this form.
    pub(super) fn place(&self, package: Package) -> &Place {
        &self.places[self.position(package)]
    }

    /// Returns the place for a good result in this form, whose picture may be a copy.
    pub(super) fn slot(&self, package: Package, copied: Option<Copied>) -> &Slot {
        match (&self.file_copy, copied) {
            (Some(slot), Some(Copied::File)) => slot,
            _ => &self.place(package).good,
        }
    }

    /// Returns the place for a copy of its file, unless that is a usual place too.
    pub(super) fn further_slot(&self) -> Option<&Slot> {
        let is_further = |slot: &&Slot| self.places.iter().all(|place| place.good != **slot);
        self.file_copy.as_ref().filter(is_further)
    }

    /// A directory is the place for each form.
    fn position(&self, package: Package) -> usize {
        let position = self
            .places
            .iter()
            .position(|place| place.package == package);
        position.unwrap_or(0)
    }
}

impl Batch<'_> {
    /// Completes the row of a film, and returns its task if it needs work.
    pub(super) async fn decide<'a>(
        &self,
        at: usize,
        source: &'a File,
        naming: &Naming,
        row: &mut Row,
    ) -> Option<Task<'a>> {
        let stem = match &naming.stem {
            Ok(stem) => stem,
            Err(reason) => {
                row.state = State::Failed(reason.clone());
                return None;
            }
        };
        let mut task = Task {
            at,
            source,
            places: self.output.places(stem),
            file_copy: self.output.file_copy(stem, &source.location()),
            is_too_large: false,
            key: self.key_prefix(stem),
            extent: None,
            to_renew: None,
        };
        let state = self.examine(&mut task, naming.former.as_ref(), row).await;
        row.state = state.unwrap_or_else(|error| State::failed(&error));
        row.pixel_seconds = task.extent.map(Extent::pixel_seconds);
        matches!(row.state, State::Waiting(_)).then_some(task)
    }

    /// Returns the start of each [`Task::key`] of a film.
    pub(super) fn key_prefix(&self, stem: &Path) -> String {
        let name = &self.output.places(stem)[0].good.name;
        short_hash(name.as_os_str().as_encoded_bytes())[..PREFIX].to_owned()
    }

    /// Completes the task, and returns the state of its film.
    async fn examine(
        &self,
        task: &mut Task<'_>,
        former: Option<&Former>,
        row: &mut Row,
    ) -> anyhow::Result<State> {
        ensure!(
            task.source.size()? > 0,
            Cause::Unreadable.refusal("it is empty")
        );
        let mut moved = None;
        if let Some(former) = former
            && self.follow(task, former).await?
        {
            row.moved_from = Some(shown(&self.output.as_named(&former.slot)));
            moved = Some(former).filter(|_| self.options.dry_run);
        }
        let usual_slots = task.places.iter().map(|place| &place.good);
        let slots: Vec<Slot> = usual_slots.chain(task.further_slot()).cloned().collect();
        let mut results = Vec::new();
        for (at, slot) in slots.iter().enumerate() {
            // A dry run has left the result where it was.
            let is_target = |former: &&Former| {
                task.slot(former.record.package(), former.record.copied()) == slot
            };
            let current = moved.filter(is_target).map_or(slot, |former| &former.slot);
            let record = self.output.load(current).await?;
            let is_file_copy = record.as_ref().and_then(Record::copied) == Some(Copied::File);
            if at >= task.places.len() && !is_file_copy {
                continue;
            }
            match self.compare(task.source, current, record.as_ref()).await {
                Ok(State::Unchanged(facts)) => {
                    self.name_result(row, slot);
                    row.missing_tracks = Some(facts.missing_tracks.clone());
                    return self.finished(task, slot, facts).await;
                }
                state => results.push((record, state)),
            }
        }
        // The header does not show the overlapping cues for which an earlier command has chosen Matroska.
        let was_chosen =
            |record: &Record| record.settings.package.is_none() && record.copied().is_none();
        let had_matroska = results[..task.places.len()]
            .get(1)
            .is_some_and(|(record, _)| record.as_ref().is_some_and(was_chosen));
        let mut package = if had_matroska {
            Package::Mkv
        } else {
            self.settings.package()
        };
        self.name_result(row, &task.place(package).good);
        let failures = self.check_earlier_failures(task, row).await?;
        let generations = results.iter().flat_map(|(record, _)| record);
        let generation = generations.fold(0, |all, record| all ^ record.generation);
        let identity = (record::essence(&self.settings), [generation, failures]);
        task.key += &short_hash(&serde_json::to_vec(&identity)?);
        if let File::Local(path) = task.source {
            std::fs::File::open(path).context("cannot read it")?;
            let (streams, extent) = self.read_header(path).await?;
            task.extent = extent;
            row.missing_tracks = Some(streams.missing_tracks.clone());
            recipe::check_request(&streams, &self.settings)?;
            row.forecast = Forecast::new(&streams, &self.settings);
            if !had_matroska || streams.subtitles.is_empty() {
                package = losses::package(&streams, &self.settings);
            }
        }
        self.name_result(row, &task.place(package).good);
        let states = results.into_iter().map(|(_, state)| state);
        let state = choose_state(states.collect(), task.position(package))?;
        task.is_too_large = matches!(state, State::Waiting(TOO_LARGE));
        if task.is_too_large {
            row.forecast = Forecast {
                is_copy: true,
                reasons: Vec::new(),
            };
        }
        Ok(state)
    }

    /// Returns the state of a film that has a good result.
    async fn finished(
        &self,
        task: &mut Task<'_>,
        slot: &Slot,
        facts: Facts,
    ) -> anyhow::Result<State> {
        if self.options.renew && facts.lacks_tags {
            task.to_renew = Some(slot.clone());
            return Ok(State::Waiting("only the tags"));
        }
        if self.options.renew {
            self.renew_time(task.source, slot).await?;
        }
        Ok(State::Unchanged(facts))
    }

    pub(super) fn name_result(&self, row: &mut Row, slot: &Slot) {
        row.result = shown(&self.output.as_named(slot));
        row.result_name.clone_from(&slot.name);
    }

    /// Moves the result that a renamed source had before, if it is unedited and its new name is free. Returns whether it moves.
    async fn follow(&self, task: &Task<'_>, former: &Former) -> anyhow::Result<bool> {
        let target = task.slot(former.record.package(), former.record.copied());
        let mut record = former.record.clone();
        let own = record
            .own(&self.output.existing(&former.slot.name).await?)
            .await?;
        let taken = self.output.existing(&target.name).await?;
        if !record.is_whole(&own) || taken.keys().any(|name| own.contains_key(name)) {
            return Ok(false);
        }
        if !self.options.dry_run {
            record.source = task.source.location().to_string_lossy().into_owned();
            self.output.rename(&former.slot, target, &record).await?;
        }
        Ok(true)
    }

    /// Fails with the reason of an earlier failure that would repeat. Otherwise returns the generation of the failures.
    async fn check_earlier_failures(&self, task: &Task<'_>, row: &mut Row) -> anyhow::Result<u32> {
        let may_skip = !self.options.one.again && !self.options.retry;
        let mut generation = 0;
        for place in &task.places {
            let Some(failed) = self.output.load(&place.failed).await? else {
                continue;
            };
            if let Some(reason) = failed.failure_with(&self.settings).filter(|_| may_skip)
                && task.source.has(&mut failed.content.clone()).await?
            {
                row.failed_result =
                    (!failed.files.is_empty()).then(|| self.output.as_named(&place.failed));
                bail!("{reason}");
            }
            generation ^= failed.generation;
        }
        Ok(generation)
    }

    /// Compares the source, the settings and the result with their record.
    async fn compare(
        &self,
        source: &File,
        slot: &Slot,
        stored: Option<&Record>,
    ) -> anyhow::Result<State> {
        let existing = self.output.existing(&slot.name).await?;
        let Some(mut record) = stored.cloned() else {
            record::check_replaceable(None, &Files::new(), &existing, is_usual)?;
            return Ok(State::Waiting(NEW));
        };
        let own = record.own(&existing).await?;
        record::check_replaceable(stored, &own, &existing, |it| record.files.contains_key(it))?;
        let location = source.location().to_string_lossy().into_owned();
        if own.is_empty() {
            return Ok(State::Waiting("the result is missing"));
        }
        if !source.has(&mut record.content).await? {
            // Each card of a camera has the same names.
            ensure!(
                record.source == location,
                Cause::NameTaken.refusal(format_args!(
                    "{} is the result of another film, {}",
                    shown(&self.output.as_named(slot)),
                    shown(record.source.as_ref())
                ))
            );
            return Ok(State::Waiting("the source has changed"));
        }
        record.source = location;
        let state = self
            .compare_request(source, &mut record, &own, &existing)
            .await?;
        if Some(&record) != stored && !self.options.dry_run {
            // The changes only spare the next command from reading the files again.
            let _best_effort = self.output.store(slot, &record).await;
        }
        Ok(state)
    }

    /// Returns the state of a film whose source is that of its record.
    async fn compare_request(
        &self,
        source: &File,
        record: &mut Record,
        own: &Files<Content>,
        existing: &Files<File>,
    ) -> anyhow::Result<State> {
        if self.options.one.again {
            return Ok(State::Waiting("--again"));
        }
        if !record.is_whole(own) {
            return Ok(State::Waiting("the result is incomplete"));
        }
        renew::upgrade(self.tools, record, source, existing).await?;
        let is_remote = matches!(source, File::Object(..)) && !self.options.dry_run;
        let scratch = is_remote.then(|| self.output.scratch()).transpose()?;
        let scratch = scratch.as_ref().map(tempfile::TempDir::path);
        let sameness =
            sameness::compare(self.tools, record, source, &self.settings, scratch).await?;
        Ok(match (&record.outcome, sameness) {
            (Ok(facts), Sameness::Same) => State::Unchanged(facts.clone()),
            (_, Sameness::TooLarge) => State::Waiting(TOO_LARGE),
            _ => State::Waiting("the options have changed"),
        })
    }

    pub(super) async fn read_header(
        &self,
        film: &Path,
    ) -> anyhow::Result<(Streams, Option<Extent>)> {
        let tools = self.tools.clone();
        let film = film.to_owned();
        let tracks = self.settings.tracks.clone();
        let (streams, length_s) =
            blocking(move || streams::with_duration_s(&tools, &film, &tracks)).await?;
        let pixels = f64::from(streams.video.width) * f64::from(streams.video.height);
        Ok((
            streams,
            length_s.map(|length_s| Extent { length_s, pixels }),
        ))
    }
}

/// Returns the state at the position of the next result. A film is not new if it has an earlier result at another one.
fn choose_state(mut states: Vec<anyhow::Result<State>>, position: usize) -> anyhow::Result<State> {
    let state = states.swap_remove(position)?;
    let mut others = states.into_iter().flatten();
    Ok(match state {
        State::Waiting(NEW) => others
            .find(|other| !matches!(other, State::Waiting(NEW)))
            .unwrap_or(state),
        state => state,
    })
}

/// Whether a result will probably have a file with this name. The delivery checks all names.
fn is_usual(name: &str) -> bool {
    let rendition = name.strip_suffix("p.mp4").or(name.strip_suffix("p.mkv"));
    ["", MASTER, MANIFEST].contains(&name) || rendition.is_some_and(|it| it.parse::<u32>().is_ok())
}
