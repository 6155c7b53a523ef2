//! Keeps the directory of `--to` up to date, in edition 2.
//!
//! A hidden [`record`] has a *claim* for each file that the pipeline has written: its input and its hash. Only a file that matches a
//! claim is replaced or removed. An update adds the new claims to the old ones before it changes a file, and drops the old ones at
//! its end. After a kill at any point, the next update therefore recognizes each file, whatever its own results are.

mod disk;
mod names;
mod plan;
mod record;
mod root;
mod summary;
#[cfg(test)]
mod tests;

use super::{RunResults, WrittenFile};
use crate::error::{Error, Result};
use crate::event::Events;
use crate::hashes::stamp::sha256_in_background;
use crate::inputs::paths::common_dir;
use crate::results::download::{self, Content, Staging};
use names::{Origin, ResultFile};
use quorate_core::text::hex;
use quorate_work_queue::{Blobs, Item, ItemView, Name, RunState};
use record::{NO_INPUT, Record, Source};
use root::{Root, absolute};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The results of one pipeline in a directory.
pub(super) struct Directory<'a> {
    pub(super) path: &'a Path,
    pub(super) pipeline: &'a Name,
    pub(super) prunes: bool,
    /// The root that the arguments of the run imply, if they are known.
    pub(super) root: Option<&'a Path>,
    /// The absolute paths of the input files of the run, if they are known.
    pub(super) inputs: Option<&'a [PathBuf]>,
    pub(super) events: &'a Events,
}

/// The part of the directory that a run brings up to date.
struct Scope {
    root: Option<Root>,
    /// The inputs of the run.
    sources: BTreeSet<Source>,
    /// Whether the run has all its results.
    is_complete: bool,
}

impl Directory<'_> {
    /// Fails if the record is damaged, or does not fit the inputs.
    pub(super) fn check(&self) -> Result<()> {
        self.find_root(&Record::read(self.path, self.pipeline)?, &[])
            .map(drop)
    }

    /// Writes the results, and returns each file that they have.
    pub(super) async fn update(&self, run: &RunResults) -> Result<Vec<WrittenFile>> {
        download::create_dir(self.path)?;
        let _lock = disk::lock(self.path, self.events).await?;
        let record = Record::read(self.path, self.pipeline)?;
        let (scope, origins) = self.scope(&record, run)?;
        let wanted = names::wanted(&run.items, &run.files, &origins);
        if record.files.is_empty() {
            // The pipeline may have written here before it had an edition.
            let own = BTreeSet::from_iter(wanted.iter().map(|it| Path::new(&it.path)));
            crate::results::warnings::of_other_runs(self.path, &own, false, self.events);
        }
        self.write(&record, &scope, wanted, run.store.as_ref())
            .await
    }

    /// Returns the recorded root, or else that of the run, unless it has no input files.
    fn find_root(&self, record: &Record, items: &[ItemView]) -> Result<Option<Root>> {
        let current =
            std::env::current_dir().map_err(|error| Error::file(Path::new("."), error))?;
        let current = absolute(&current, Path::new(""));
        let results = absolute(&current, self.path);
        let labels = |key: &'static str| {
            items
                .iter()
                .filter_map(move |it| it.item.label(key))
                .map(Path::new)
        };
        let inputs = match self.inputs {
            Some(inputs) if !inputs.is_empty() => {
                Vec::from_iter(inputs.iter().map(PathBuf::as_path))
            }
            _ => Vec::from_iter(labels(Item::INPUT)),
        };
        let root = match record.root.as_ref().filter(|_| !record.files.is_empty()) {
            Some(root) if self.inputs.is_some() => root.locate(&results, &current, &inputs)?,
            Some(root) => root.locate_labels(&results, &current, &inputs)?,
            None if inputs.is_empty() => return Ok(None),
            None => {
                let inputs = match self.root.or_else(|| labels(Item::INPUT_ROOT).next()) {
                    Some(root) => absolute(&current, root),
                    None => common_dir(inputs.iter().map(|it| absolute(&current, it))),
                };
                Root {
                    inputs,
                    results,
                    current,
                }
            }
        };
        if self.prunes {
            root.check_prunable(&inputs)?;
        }
        Ok(Some(root))
    }

    /// Also returns the origin of each result.
    fn scope(&self, record: &Record, run: &RunResults) -> Result<(Scope, Vec<Origin>)> {
        let root = self.find_root(record, &run.items)?;
        let (mut sources, mut origins) = (BTreeSet::new(), Vec::new());
        if let (Some(root), Some(inputs)) = (&root, self.inputs) {
            for input in inputs {
                sources.insert(Source::File(root.name_of(input)?));
            }
        }
        let combined = names::combined_stages(&run.spec);
        for result in &run.items {
            origins.push(match (&root, result.item.label(Item::INPUT)) {
                _ if combined.contains(&result.stage) => Origin::All,
                (Some(root), Some(label)) => {
                    let name = root.name_of(Path::new(label))?;
                    sources.insert(Source::File(name.clone()));
                    Origin::File(name)
                }
                _ => Origin::Payload,
            });
        }
        let view = &run.view;
        if sources.is_empty() || origins.contains(&Origin::Payload) {
            sources.insert(Source::Run(view.fingerprint.unwrap_or_default()));
        }
        let is_complete =
            view.state == RunState::Completed && view.stages.iter().all(|it| it.skipped == 0);
        Ok((
            Scope {
                root,
                sources,
                is_complete,
            },
            origins,
        ))
    }

    async fn write(
        &self,
        old: &Record,
        scope: &Scope,
        mut wanted: Vec<ResultFile<'_>>,
        store: Option<&Blobs>,
    ) -> Result<Vec<WrittenFile>> {
        let (dir, staging) = (self.path, &Staging::create(self.path)?);
        for file in &mut wanted {
            file.sha256 = hash(file.content, staging, store).await?;
        }
        let claimed = BTreeSet::from_iter(old.files.values().flatten().map(|it| it.input.as_str()));
        let covered = |prunes: bool| {
            BTreeSet::from_iter(
                claimed
                    .iter()
                    .copied()
                    .filter(|it| scope.covers(old, it, prunes)),
            )
        };
        let released = match scope.is_complete {
            true => covered(self.prunes),
            false => BTreeSet::new(),
        };
        let facts = disk::examine(dir, &wanted, &old.files, &released).await;
        let plan = facts.plan();
        let mut new = Record::new(scope.root.clone(), old.files.clone(), old.sources.clone());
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
            new.write(dir, self.pipeline, staging).await?;
        }
        let writer = disk::Writer {
            dir,
            facts: &facts,
            staging,
            store,
        };
        new.files = writer.apply(&plan).await?;
        if plan.blocked.is_empty() && !plan.kept.contains(&NO_INPUT) {
            new.sources
                .retain(|it| adds_sources && scope.sources.contains(it));
        }
        if !plan.write.is_empty() || new != *old {
            new.write(dir, self.pipeline, staging).await?;
        }
        // The results of an incomplete run do not reveal all its inputs.
        let is_unknown =
            |input: &str| !scope.is_complete && (self.inputs.is_none() || input == NO_INPUT);
        let own = covered(false);
        summary::report(dir, &facts, &plan, self.events, |it| {
            is_unknown(it) || own.contains(it)
        })?;
        let written = wanted.iter().map(|file| WrittenFile {
            path: dir.join(&file.path),
            index: file.index,
        });
        Ok(written.collect())
    }
}

impl Scope {
    /// Whether the run supersedes the recorded results of an input. For those of a whole run, it must cover all inputs of that run.
    fn covers(&self, record: &Record, input: &str, prunes: bool) -> bool {
        let is_absent = |source: &Source| match source {
            Source::File(name) => self.root.as_ref().is_some_and(|it| it.is_absent(name)),
            Source::Run(_) => true,
        };
        let covers =
            |source: &Source| self.sources.contains(source) || (prunes && is_absent(source));
        match input {
            NO_INPUT => record.sources.iter().all(covers),
            name => covers(&Source::File(name.to_owned())),
        }
    }
}

async fn hash(content: Content<'_>, staging: &Staging, store: Option<&Blobs>) -> Result<String> {
    match content {
        Content::Result(bytes) => Ok(hex(&Sha256::digest(bytes))),
        Content::File(file) if !file.sha256.is_empty() => Ok(file.sha256.to_string()),
        // A reference from a user may lack the hash.
        Content::File(_) => {
            let path = staging.fetch(content, store).await?;
            let hash = sha256_in_background(&path).await;
            let hash = hash.and_then(|hash| std::fs::remove_file(&path).map(|()| hash));
            hash.map_err(|error| Error::file(&path, error))
        }
    }
}
