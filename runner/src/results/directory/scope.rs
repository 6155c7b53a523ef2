//! Decides what a run means for the results that the directory has already.

use super::names::ResultFile;
use super::plan::parents;
use super::record::{Claim, Maker, NO_INPUT, Record, Source};
use super::root::Root;
use crate::results::Completeness;
use quorate_work_queue::queues::Name;
use std::collections::BTreeSet;

/// The part of the directory that a run brings up to date.
#[derive(Default)]
pub(super) struct Scope {
    pub(super) root: Option<Root>,
    /// The inputs of the run.
    pub(super) sources: BTreeSet<Source>,
    /// The files and directories that `--exclude` leaves out. They count as deleted.
    pub(super) excluded: BTreeSet<String>,
    pub(super) completeness: Completeness,
    pub(super) prunes: bool,
    /// See [`Maker`](super::record::Maker).
    pub(super) params: String,
    pub(super) options: Option<String>,
    pub(super) inputs: String,
    pub(super) run_ms: u64,
    /// The runs that the record had when the command began, or `None` if the command replaces the results of any run. A run that
    /// has arrived since is newer if it has a later time. The times alone would protect a result of a wrong clock forever.
    pub(super) earlier_runs: Option<BTreeSet<u64>>,
    /// The work whose result has a file, or may get one.
    pub(super) renewed: BTreeSet<Work>,
}

/// What one stage does for one input, or for all inputs together.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Work {
    input: String,
    payload: Option<String>,
    inputs: Option<String>,
    stage: Name,
}

impl Work {
    pub(super) fn of(input: &str, maker: &Maker) -> Self {
        Self {
            input: input.to_owned(),
            payload: maker
                .payload
                .as_ref()
                .and_then(|payload| payload.hash.clone()),
            inputs: maker.inputs.clone(),
            stage: maker.stage.clone(),
        }
    }
}

/// What may happen to a recorded file that the run does not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// It is a result of another input, or of a newer run, or the run is incomplete.
    Stays,
    /// It is an old result, which stays unless a new one of its input needs its path.
    Old,
    Removed,
}

/// The fates of the claims of one record.
pub(super) struct Fates<'a> {
    scope: &'a Scope,
    /// The recorded inputs that the run has, and those that no longer exist.
    own: BTreeSet<&'a str>,
    deleted: BTreeSet<&'a str>,
    /// The inputs whose results with these parameters a newer run has written.
    overtaken: BTreeSet<&'a str>,
}

impl Scope {
    pub(super) fn input_files(&self) -> BTreeSet<&str> {
        let names = self.sources.iter().filter_map(|source| match source {
            Source::File(name) => Some(name.as_str()),
            Source::Run(_) => None,
        });
        names.collect()
    }

    pub(super) fn fates<'a>(&'a self, record: &'a Record) -> Fates<'a> {
        let inputs: BTreeSet<&str> = record.claims().map(|claim| claim.input.as_str()).collect();
        let (own, mut deleted): (BTreeSet<&str>, BTreeSet<&str>) = inputs
            .into_iter()
            .partition(|input| self.covers(record, input, false));
        deleted.retain(|input| self.covers(record, input, true));
        let newer = record
            .claims()
            .filter(|claim| self.is_newer(claim) && self.has_params_of(claim));
        Fates {
            scope: self,
            own,
            deleted,
            overtaken: newer.map(|claim| claim.input.as_str()).collect(),
        }
    }

    /// Whether the run has an input. For the results of a whole run, it must have all inputs of that run.
    fn covers(&self, record: &Record, input: &str, or_deleted: bool) -> bool {
        let is_absent = |source: &Source| match source {
            Source::File(name) if self.excludes(name) => true,
            Source::File(name) => self.root.as_ref().is_some_and(|root| root.is_absent(name)),
            Source::Run(_) => true,
        };
        let covers =
            |source: &Source| self.sources.contains(source) || (or_deleted && is_absent(source));
        match input {
            NO_INPUT => record.sources.iter().all(covers),
            name => covers(&Source::File(name.to_owned())),
        }
    }

    fn excludes(&self, input: &str) -> bool {
        let mut paths = parents(input).chain([input]);
        paths.any(|path| self.excluded.contains(path))
    }

    fn has_params_of(&self, claim: &Claim) -> bool {
        let maker = claim.maker.as_ref();
        maker.is_some_and(|maker| maker.params == self.params && maker.options == self.options)
    }

    fn is_newer(&self, claim: &Claim) -> bool {
        let known = claim.maker.as_ref().zip(self.earlier_runs.as_ref());
        known.is_some_and(|(maker, earlier)| {
            maker.run_ms > self.run_ms && !earlier.contains(&maker.run_ms)
        })
    }

    /// Whether the stage of a claim has written other files for its input, and its parameters and options are known to be the same.
    fn supersedes(&self, claim: &Claim) -> bool {
        let is_renewed = |maker: &Maker| self.renewed.contains(&Work::of(&claim.input, maker));
        self.options.is_some()
            && self.has_params_of(claim)
            && claim.maker.as_ref().is_some_and(is_renewed)
    }
}

impl Fates<'_> {
    pub(super) fn of(&self, claim: &Claim) -> Fate {
        let scope = self.scope;
        if !self.is_prunable(claim) {
            Fate::Stays
        } else if scope.prunes {
            Fate::Removed
        } else if claim.payload().is_none() && !self.own.contains(claim.input.as_str()) {
            Fate::Stays
        } else if scope.supersedes(claim) {
            Fate::Removed
        } else {
            Fate::Old
        }
    }

    /// Whether `--prune` removes a file that the run does not have.
    pub(super) fn is_prunable(&self, claim: &Claim) -> bool {
        let input = claim.input.as_str();
        let is_old = match self.scope.completeness {
            Completeness::Unfinished => false,
            // The run may lack any file of its own inputs only because of a skipped job.
            Completeness::Skipped => input != NO_INPUT && self.deleted.contains(input),
            Completeness::Complete => self.own.contains(input) || self.deleted.contains(input),
        };
        is_old && !self.overtaken.contains(input) && !self.scope.is_newer(claim)
    }

    pub(super) fn is_of_run(&self, input: &str) -> bool {
        self.own.contains(input)
    }

    /// Whether a newer run has made this result obsolete, or has written its path.
    pub(super) fn is_overtaken(&self, file: &ResultFile<'_>, record: &Record) -> bool {
        let mut claims = record.files.get(&file.path).into_iter().flatten();
        self.overtaken.contains(file.input) || claims.any(|claim| self.scope.is_newer(claim))
    }
}
