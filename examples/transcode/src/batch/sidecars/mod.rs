//! `--sidecars`: copies the files that belong to a film by their `names` next to its result, and keeps them up to date.
//!
//! Each `copy` has a `record` of its own, so the record of the result, and whether the film is encoded, do not depend on it. The
//! copies of the unchanged films are updated before any work, and those of another film when it is delivered. `outdated` finds the
//! copies to remove, and `plan` has the decisions.

mod copy;
mod names;
mod outdated;
mod plan;
mod record;

use super::file::{self, File, shown};
use super::output::Output;
use super::scan::Found;
use super::tally::{Row, State};
use super::{Batch, decide};
use crate::say::progress_log;
use futures::{StreamExt as _, stream};
use names::{Owners, Suffix};
use quorate_core::text::on_one_line;
use record::{Name, Owner, Record};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

pub(super) struct Sidecars {
    /// Those of each source.
    of_films: Vec<Vec<Sidecar>>,
    /// The output as the user has named it.
    output: PathBuf,
    /// The records that this command has not dealt with, by the paths of their copies. Each has the path of its result as a line.
    records: RefCell<BTreeMap<PathBuf, (Record, String)>>,
    /// The paths of the copies that a sidecar has asked for.
    requested: RefCell<BTreeSet<PathBuf>>,
    counts: Cell<Counts>,
}

struct Sidecar {
    file: File,
    /// Its path as the user has named it.
    path: PathBuf,
    suffix: Suffix,
    /// If so, it is not copied, and an earlier copy stays.
    is_excluded: bool,
}

/// A film that has a result, or would get one after a dry run.
struct Film {
    at: usize,
    row: Row,
    owner: Owner,
}

/// A sidecar and the place of its copy.
struct Request<'a> {
    sidecar: &'a Sidecar,
    /// The path of the copy below the output.
    name: PathBuf,
    owner: Owner,
}

#[derive(Clone, Copy)]
enum Outcome {
    Copied,
    Unchanged,
    Removed,
    /// A file with another content stays, for this reason.
    Kept(&'static str),
}

#[derive(Clone, Copy, Default)]
pub(super) struct Counts {
    copied: usize,
    unchanged: usize,
    removed: usize,
    kept: usize,
    pub(super) failed: usize,
}

impl Counts {
    pub(super) fn text(self, is_dry_run: bool) -> String {
        let [copied, removed, failed] = if is_dry_run {
            ["to copy", "to remove", "would fail"]
        } else {
            ["copied", "removed", "failed"]
        };
        let mut text = format!(
            "Sidecars: {} {copied}, {} unchanged",
            self.copied, self.unchanged
        );
        for (number, what) in [
            (self.removed, removed),
            (self.kept, "kept"),
            (self.failed, failed),
        ] {
            if number > 0 {
                text += &format!(", {number} {what}");
            }
        }
        text
    }
}

impl Sidecars {
    /// Finds the sidecars, which then no longer count as left alone, and reads the records. `named` is the argument of `--output`.
    pub(super) async fn open(
        found: &mut Found,
        output: &Output,
        named: &Path,
    ) -> anyhow::Result<Self> {
        let named = file::as_named(named)?;
        let with_result = |(name, record): (PathBuf, Record)| {
            let result = shown(&named.join(record.owner.result.path()));
            (name, (record, result))
        };
        let records = Record::load_all(output).await?.into_iter().map(with_result);
        Ok(Self {
            of_films: assign(found),
            records: RefCell::new(records.collect()),
            output: named,
            requested: RefCell::default(),
            counts: Cell::default(),
        })
    }

    pub(super) fn counts(&self) -> Counts {
        self.counts.get()
    }

    fn take_record(&self, name: &Path) -> Option<Record> {
        let taken = self.records.borrow_mut().remove(name);
        taken.map(|(record, _)| record)
    }

    fn requests<'a>(&'a self, film: &Film) -> impl Iterator<Item = Request<'a>> {
        self.of_films[film.at].iter().map(|sidecar| Request {
            sidecar,
            name: sidecar
                .suffix
                .after(&film.row.result_name, film.owner.is_directory),
            owner: film.owner.clone(),
        })
    }

    fn count(&self, outcome: &anyhow::Result<Outcome>) {
        let mut counts = self.counts.get();
        *match outcome {
            Ok(Outcome::Copied) => &mut counts.copied,
            Ok(Outcome::Unchanged) => &mut counts.unchanged,
            Ok(Outcome::Removed) => &mut counts.removed,
            Ok(Outcome::Kept(_)) => &mut counts.kept,
            Err(_) => &mut counts.failed,
        } += 1;
        self.counts.set(counts);
    }
}

/// Returns the sidecars of each source.
fn assign(found: &mut Found) -> Vec<Vec<Sidecar>> {
    // A film that this command leaves out still owns its files.
    let excluded = found.excluded.iter().map(|(source, _)| source);
    let films = found
        .sources
        .iter()
        .chain(excluded)
        .map(|source| found.as_named(source));
    let owners = Owners::new(films.chain(found.neighbors.iter().cloned()));
    let mut of_films: Vec<Vec<Sidecar>> = found.sources.iter().map(|_| Vec::new()).collect();
    for (path, other) in &mut found.others {
        for (film, suffix) in owners.of(path) {
            let Some(sidecars) = of_films.get_mut(film) else {
                continue;
            };
            if !other.is_excluded {
                other.kind = None;
            }
            sidecars.push(Sidecar {
                file: other.file.clone(),
                path: path.clone(),
                suffix,
                is_excluded: other.is_excluded,
            });
        }
    }
    of_films
}

impl Batch<'_> {
    /// Updates the copies for those of these rows that have a result. A failure is shown and counted, and stops nothing else.
    pub(super) async fn update_sidecars(&self, rows: Range<usize>) {
        if let Some(sidecars) = &self.sidecars {
            let films: Vec<Film> = rows.filter_map(|at| self.with_result(at)).collect();
            Box::pin(self.update_copies(sidecars, &films)).await;
        }
    }

    fn with_result(&self, at: usize) -> Option<Film> {
        let row = self.screen.row(at);
        let is_planned = self.options.dry_run && matches!(row.state, State::Waiting(_));
        let owner = Owner {
            film: row.path.to_string_lossy().into_owned(),
            result: Name::new(&row.result_name),
            is_directory: self.settings.is_directory(),
        };
        (is_planned || row.facts().is_some()).then_some(Film { at, row, owner })
    }

    async fn update_copies(&self, sidecars: &Sidecars, films: &[Film]) {
        let requests: Vec<Request<'_>> = films
            .iter()
            .flat_map(|film| sidecars.requests(film))
            .collect();
        let mut updates = Vec::new();
        for request in requests
            .iter()
            .filter(|request| !request.sidecar.is_excluded)
        {
            let is_first = sidecars.requested.borrow_mut().insert(request.name.clone());
            updates.push((request, is_first, sidecars.take_record(&request.name)));
        }
        for request in requests
            .iter()
            .filter(|request| request.sidecar.is_excluded)
        {
            let _stays = sidecars.take_record(&request.name);
        }
        // An output that ignores case can take an outdated name and a new one for the same.
        for record in self.take_outdated(sidecars, films, &requests).await {
            let name = record.name.path();
            if let Some(outcome) = self.remove_copy(record).await.transpose() {
                self.show_copy(sidecars, None, &name, &outcome);
            }
        }
        let total = updates.len();
        let outcomes = stream::iter(updates).map(async |(request, is_first, record)| {
            if !is_first {
                return (
                    request,
                    Ok(Outcome::Kept("is the place of another sidecar")),
                );
            }
            (request, self.update_copy(request, record).await)
        });
        let mut outcomes = outcomes.buffered(decide::AT_ONCE).enumerate();
        while let Some((done, (request, outcome))) = outcomes.next().await {
            self.show_copy(
                sidecars,
                Some(&request.sidecar.path),
                &request.name,
                &outcome,
            );
            // While films are in progress, the screen has more to say.
            if films.len() > 1 {
                progress_log::set(format!("updating the sidecars, {} of {total}", done + 1));
            }
        }
    }

    /// Counts an outcome, and prints its line. A copy that is outdated has no `source`.
    fn show_copy(
        &self,
        sidecars: &Sidecars,
        source: Option<&Path>,
        name: &Path,
        outcome: &anyhow::Result<Outcome>,
    ) {
        sidecars.count(outcome);
        let copy = shown(&sidecars.output.join(name));
        let both = match source {
            Some(source) => format!("{} → {copy}", shown(source)),
            None => copy,
        };
        let (planned, done, text) = match outcome {
            Ok(Outcome::Unchanged) => return,
            Ok(Outcome::Copied) => ("sidecar", "sidecar", both),
            Ok(Outcome::Removed) => ("remove", "removed", both),
            Ok(Outcome::Kept(reason)) => ("keep", "kept", format!("{both}, which {reason}")),
            Err(error) => (
                "fails",
                "failed",
                format!("{both}: {}", on_one_line(&format!("{error:#}"))),
            ),
        };
        if self.options.dry_run {
            self.screen.line(format_args!("{planned:10} {text}"));
        } else {
            self.screen.line(format_args!("{done:7} {text}"));
        }
    }
}
