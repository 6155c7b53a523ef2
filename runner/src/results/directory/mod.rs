//! Keeps the directory of `--to` up to date.
//!
//! A hidden [`record`] has a *claim* for each file that the pipeline has written: its input and its hash. Only a file that matches a
//! claim is replaced or removed. An update adds the new claims to the old ones before it changes a file, and drops the old ones at
//! its end. After a kill at any point, the next update therefore recognizes each file, whatever its own results are.

mod disk;
mod locate;
mod mounts;
mod names;
mod owner;
mod plan;
mod record;
mod root;
mod scope;
mod summary;
#[cfg(test)]
mod tests;

use super::{Completeness, InputFiles, Prune, Removals, RunResults, WrittenFile, warnings};
use crate::definition::Definition;
use crate::error::{Error, Result};
use crate::event::Events;
use crate::hashes::KnownFile;
use crate::hashes::stamp::sha256_in_background;
use crate::results::download::{self, Content, Staging};
use names::ResultFile;
use quorate_core::lock;
use quorate_core::text::hex;
use quorate_work_queue::files::Blobs;
use quorate_work_queue::queues::Name;
use record::{NO_INPUT, Record};
use scope::Scope;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Mutex;
use summary::Summary;

/// The results of one pipeline in a directory.
pub(crate) struct Directory<'a> {
    pub(super) path: &'a Path,
    pub(super) definition: &'a Definition,
    pub(super) prune: Prune,
    /// The input files of the run, if they are known.
    pub(super) inputs: Option<&'a InputFiles>,
    pub(super) history: &'a History,
    pub(super) events: &'a Events,
}

/// What a command remembers between its updates of the directory.
#[derive(Default)]
pub(crate) struct History {
    /// See [`Scope::earlier_runs`].
    earlier_runs: Option<BTreeSet<u64>>,
    /// The paths that [`Directory::write_early`] has written.
    written_early: Mutex<BTreeSet<String>>,
}

impl Directory<'_> {
    /// Fails if the record is damaged, or does not fit the inputs. Otherwise, it begins the history of a command that starts a run.
    pub(super) fn check(&self) -> Result<History> {
        let mut record = self.read_record(None)?;
        self.scope_of_inputs(&mut record, &[])?;
        let runs = record
            .claims()
            .filter_map(|claim| Some(claim.maker.as_ref()?.run_ms));
        Ok(History {
            earlier_runs: Some(runs.collect()),
            written_early: Mutex::default(),
        })
    }

    /// Returns each recorded file with its stage, if that is known. The files may have changed since.
    pub(crate) fn recorded_files(&self) -> Result<Vec<(KnownFile, Option<Name>)>> {
        let dir = std::path::absolute(self.path).map_err(|error| Error::file(self.path, error))?;
        let mut files = Vec::new();
        for (path, claims) in self.read_record(None)?.files {
            for claim in claims {
                let file = KnownFile {
                    path: dir.join(&path),
                    stamp: claim.stamp,
                    sha256: claim.sha256.into(),
                };
                files.push((file, claim.maker.map(|maker| maker.stage)));
            }
        }
        Ok(files)
    }

    /// Writes the results, and returns each file that they have.
    pub(super) async fn update(&self, run: &RunResults) -> Result<Vec<WrittenFile>> {
        download::create_dir(self.path)?;
        let _lock = disk::lock(self.path, self.events).await?;
        let mut record = self.read_record(Some(run))?;
        let (scope, origins) = self.scope(&mut record, run)?;
        let wanted = names::wanted(run, &origins, &scope);
        if record.files.is_empty() {
            let own = wanted.iter().map(|file| file.path.as_str()).collect();
            warnings::of_unrecorded(self.path, &own, self.events);
        }
        if self.inputs.is_some() || record.owner.is_none() {
            record.owner = self.owner()?.or(record.owner);
        }
        record.run = run.id;
        self.write(&record, &scope, wanted, run.store.as_ref())
            .await
    }

    /// Writes the files of a run in progress whose paths do not depend on later results. It removes nothing.
    pub(super) async fn write_early(&self, run: &RunResults) -> Result<()> {
        download::create_dir(self.path)?;
        let _lock = disk::lock(self.path, self.events).await?;
        let mut record = self.read_record(Some(run))?;
        let (mut scope, origins) = self.scope(&mut record, run)?;
        scope.completeness = Completeness::Unfinished;
        let mut wanted = names::wanted(run, &origins, &scope);
        wanted.retain(|file| file.input != NO_INPUT && !file.content.is_value());
        for file in &wanted {
            let mut claims = record.files.get(&file.path).into_iter().flatten();
            if !claims
                .any(|claim| known_hash(file.content).is_some_and(|hash| hash == claim.sha256))
            {
                lock(&self.history.written_early).insert(file.path.clone());
            }
        }
        record.owner = self.owner()?.or(record.owner);
        self.write(&record, &scope, wanted, run.store.as_ref())
            .await
            .map(drop)
    }

    /// Returns why two results of a run in progress cannot both be written, if there are such.
    pub(super) fn collision(&self, run: &RunResults) -> Result<Option<String>> {
        let mut record = self.read_record(Some(run))?;
        let (scope, origins) = self.scope(&mut record, run)?;
        let mut wanted = names::wanted(run, &origins, &scope);
        // The name of a payload depends on later results.
        wanted.retain(|file| !file.content.is_value());
        for file in &mut wanted {
            file.sha256 = known_hash(file.content).unwrap_or_default();
        }
        let first = plan::collisions(&wanted).into_iter().next();
        Ok(first.map(|(_, reason)| reason))
    }

    /// Returns the files that an update with these predicted results would remove. It changes nothing.
    pub(super) async fn removals(&self, run: &RunResults) -> Result<Removals> {
        let mut record = self.read_record(None)?;
        let (scope, origins) = self.scope(&mut record, run)?;
        let mut wanted = names::wanted(run, &origins, &scope);
        for file in &mut wanted {
            file.sha256 = known_hash(file.content).unwrap_or_default();
        }
        let fates = scope.fates(&record);
        let facts = disk::examine(self.path, &wanted, &record.files, &fates).await;
        let plan = facts.plan();

        let unknown = run
            .items
            .iter()
            .zip(&origins)
            .filter(|(result, _)| !result.is_known);
        let unknown: BTreeSet<&str> = unknown.map(|(_, origin)| origin.input()).collect();
        let mut removals = Removals {
            blocked: plan.blocked.values().cloned().collect(),
            ..Removals::default()
        };
        for path in plan
            .clear
            .iter()
            .chain(&plan.remove)
            .filter(|path| facts.stamp(path).is_some())
        {
            if facts
                .claims(path)
                .iter()
                .any(|claim| unknown.contains(claim.input.as_str()))
            {
                removals.replaced_or_removed.push(self.path.join(path));
            } else {
                removals.removed.push(self.path.join(path));
            }
        }
        Ok(removals)
    }

    async fn write(
        &self,
        old: &Record,
        scope: &Scope,
        mut wanted: Vec<ResultFile<'_>>,
        store: Option<&Blobs>,
    ) -> Result<Vec<WrittenFile>> {
        let dir = self.path;
        let staging = &Staging::create(dir)?;
        let fates = scope.fates(old);
        let results = wanted.len();
        wanted.retain(|file| !fates.is_overtaken(file, old));
        for file in &mut wanted {
            file.sha256 = hash(file.content, staging, store).await?;
        }
        let facts = disk::examine(dir, &wanted, &old.files, &fates).await;
        let plan = facts.plan();

        let mut new = old.clone();
        new.root.clone_from(&scope.root);
        let adds_sources = wanted.iter().any(|it| it.input == NO_INPUT);
        if adds_sources {
            new.sources.extend(scope.sources.iter().cloned());
        }
        if !plan.write.is_empty() {
            for file in &plan.write {
                let mut claims = facts.valid_claims(&file.path);
                claims.push(file.claim(None));
                new.files.insert(file.path.clone(), claims);
            }
            new.write(dir, staging).await?;
        }
        let writer = disk::Writer {
            dir,
            facts: &facts,
            staging,
            store,
        };
        let mut applied = writer.apply(&plan).await?;
        new.files = std::mem::take(&mut applied.files);
        let keeps_whole = plan.kept.iter().any(|(_, claim)| claim.input == NO_INPUT);
        if plan.blocked.is_empty() && applied.failures.is_empty() && !keeps_whole {
            new.sources
                .retain(|it| adds_sources && scope.sources.contains(it));
        }
        new.write(dir, staging).await?;

        let early = lock(&self.history.written_early);
        let summary = Summary {
            dir,
            plan: &plan,
            applied: &applied,
            fates: &fates,
            written_early: plan
                .unchanged
                .iter()
                .filter(|file| early.contains(&file.path))
                .count(),
            overtaken: results - wanted.len(),
        };
        // The results of an incomplete run do not reveal all its inputs.
        summary.report(self.events, |input| {
            scope.completeness != Completeness::Complete
                && (self.inputs.is_none() || input == NO_INPUT)
        })?;
        let written = wanted.iter().map(|file| WrittenFile {
            path: dir.join(&file.path),
            index: file.index,
        });
        Ok(written.collect())
    }
}

/// Returns `None` for a reference from a user that lacks its hash.
fn known_hash(content: Content<'_>) -> Option<String> {
    match content {
        Content::Result(bytes) => Some(hex(&Sha256::digest(bytes))),
        Content::File(file) => (!file.sha256.is_empty()).then(|| file.sha256.to_string()),
    }
}

async fn hash(content: Content<'_>, staging: &Staging, store: Option<&Blobs>) -> Result<String> {
    if let Some(hash) = known_hash(content) {
        return Ok(hash);
    }
    let path = staging.fetch(content, store).await?;
    let hash = sha256_in_background(&path).await;
    let hash = hash.and_then(|hash| std::fs::remove_file(&path).map(|()| hash));
    hash.map_err(|error| Error::file(&path, error))
}
