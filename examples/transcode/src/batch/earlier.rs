//! Relates the sources to the results of earlier commands: which names they keep, and which results follow a renamed source.

use super::file::{File, shown};
use super::names::{self, Claim};
use super::output::Slot;
use super::record::Record;
use super::scan::{Found, Source};
use super::{Batch, decide};
use crate::film::cause::Cause;
use futures::{StreamExt as _, stream};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Where the result of a film belongs.
pub(super) struct Naming {
    /// See [`names`]. The error is the reason why the film has none.
    pub(super) stem: Result<PathBuf, String>,
    /// Its result from the time when the source had another name.
    pub(super) former: Option<Former>,
}

/// A result whose source has vanished.
pub(super) struct Former {
    pub(super) slot: Slot,
    pub(super) record: Record,
}

impl Batch<'_> {
    /// Returns the naming of each source.
    pub(super) async fn name_all(&self, found: &Found) -> anyhow::Result<Vec<Naming>> {
        let records = self.output.records().await?;
        let stems = self.stems(found, &records).await;
        let slots = |(source, stem): (&Source, &Result<PathBuf, String>)| match stem {
            Ok(stem) => self.output.good_slots(stem, &source.name),
            Err(_) => Vec::new(),
        };
        let slots: Vec<Vec<Slot>> = found.sources.iter().zip(&stems).map(slots).collect();
        let used: BTreeSet<String> = slots
            .iter()
            .flatten()
            .map(|slot| slot.record.clone())
            .collect();
        let is_new = |slots: &Vec<Slot>| {
            !slots.is_empty() && slots.iter().all(|slot| !records.contains(&slot.record))
        };
        let mut orphans = Vec::new();
        if slots.iter().any(is_new) {
            orphans = self.orphans(found, records.difference(&used)).await;
        }
        let mut namings = Vec::new();
        for ((source, stem), slots) in found.sources.iter().zip(stems).zip(&slots) {
            let mut former = None;
            if is_new(slots) {
                former = take_match(&mut orphans, &source.file).await;
            }
            namings.push(Naming { stem, former });
        }
        Ok(namings)
    }

    async fn stems(
        &self,
        found: &Found,
        records: &BTreeSet<String>,
    ) -> Vec<Result<PathBuf, String>> {
        let films: Vec<&Source> = found
            .sources
            .iter()
            .filter(|source| source.problem.is_none())
            .collect();
        let claims = stream::iter(&films)
            .map(async |film| (film.name.as_path(), self.claim(film, records).await));
        let claims: Vec<(&Path, Claim)> = claims.buffered(decide::AT_ONCE).collect().await;
        let mut stems =
            names::assign(&claims, &self.settings, self.output.ignores_case()).into_iter();
        let stem = |source: &Source| {
            if let Some(problem) = &source.problem {
                return Err(problem.clone());
            }
            let stem = stems
                .next()
                .expect("each source without a problem has a claim");
            stem.map_err(|rival| {
                Cause::SameName.reason(format_args!(
                    "the other is {}",
                    shown(&found.as_named(films[rival]))
                ))
            })
        };
        found.sources.iter().map(stem).collect()
    }

    async fn claim(&self, film: &Source, records: &BTreeSet<String>) -> Claim {
        let short = names::short_stem(&film.name);
        let has_same_name =
            |record: &Record| Path::new(&record.source).ends_with(&*film.name.to_string_lossy());
        if short != film.name
            && self
                .records_of(&film.name, film, records)
                .await
                .iter()
                .any(has_same_name)
        {
            return Claim::Long;
        }
        let mut of_short = self.records_of(&short, film, records).await;
        let location = film.file.location();
        if of_short
            .iter()
            .any(|record| record.source == location.to_string_lossy())
        {
            return Claim::Short;
        }
        if of_short.iter().any(has_same_name) {
            return Claim::ShortAfterMove;
        }
        // A film with another extension has the name, unless it is this one.
        for record in &mut of_short {
            if !film.file.has(&mut record.content).await.unwrap_or(true) {
                return Claim::Long;
            }
        }
        Claim::New
    }

    /// Returns the records of the results with this stem. The examination of the film reports one that cannot be read.
    async fn records_of(
        &self,
        stem: &Path,
        film: &Source,
        records: &BTreeSet<String>,
    ) -> Vec<Record> {
        let mut found = Vec::new();
        for slot in self.output.good_slots(stem, &film.name) {
            if records.contains(&slot.record) {
                found.extend(self.output.load(&slot).await.unwrap_or_default());
            }
        }
        found
    }

    /// Returns those of these records whose source is gone from a directory that this command has read.
    async fn orphans(&self, found: &Found, unused: impl Iterator<Item = &String>) -> Vec<Former> {
        let orphan = async |name: &String| {
            let record = self.output.load_record(name).await.ok()??;
            let former_names = found.names_of_vanished(Path::new(&record.source));
            let stems = former_names
                .into_iter()
                .flat_map(|name| [names::short_stem(name), name.to_owned()]);
            let mut slots =
                stems.flat_map(|stem| self.output.good_slots(&stem, Path::new(&record.source)));
            let slot = slots.find(|slot| slot.record == *name)?;
            drop(slots);
            Some(Former { slot, record })
        };
        let orphans = stream::iter(unused).map(orphan).buffered(decide::AT_ONCE);
        orphans.filter_map(std::future::ready).collect().await
    }
}

/// Removes and returns the orphan whose source had the content of this one.
async fn take_match(orphans: &mut Vec<Former>, source: &File) -> Option<Former> {
    let size = source.size().ok()?;
    if orphans
        .iter()
        .all(|orphan| orphan.record.content.size != size)
    {
        return None;
    }
    let content = source.content().await.ok()?;
    let at = (orphans.iter()).position(|orphan| orphan.record.content.sha256 == content.sha256)?;
    let mut former = orphans.swap_remove(at);
    former.record.content = content;
    Some(former)
}
