//! Finds the record of a pipeline. Two files called `pipeline.toml` give their pipelines the same name, but each has its own record.

use super::record::Record;
use super::root::moved;
use crate::agent::script_paths;
use crate::hashes::key;
use crate::hashes::stamp::sha256;
use quorate_work_queue::pipelines::{PipelineSpec, RunId};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// A larger script is a program, and counts only with its size.
const SCRIPT_BYTES_MAX: u64 = 1 << 20;

/// One of the records with the name of a pipeline.
pub(super) struct Chosen {
    pub(super) index: usize,
    /// Whether no other pipeline can have written it.
    pub(super) is_certain: bool,
}

impl Chosen {
    pub(super) fn certain(index: usize) -> Self {
        Self {
            index,
            is_certain: true,
        }
    }
}

/// The file of a pipeline at the last update. The other absolute paths show where it is after a project has moved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Owner {
    file: PathBuf,
    results: PathBuf,
    current: PathBuf,
    /// Hashes of the stages and of their scripts, by which a copy of the project is recognized.
    commands: String,
    scripts: String,
}

fn commands_hash(spec: &PipelineSpec) -> String {
    let stages = spec.stages.iter();
    let commands: Vec<_> = stages
        .map(|stage| (&stage.name, &stage.command, &stage.http, &stage.params))
        .collect();
    key(
        "commands",
        &[&serde_json::to_vec(&commands).unwrap_or_default()],
    )
}

fn scripts_hash(spec: &PipelineSpec, dir: &Path) -> String {
    let content = |path: PathBuf| match path.metadata().ok()?.len() {
        ..=SCRIPT_BYTES_MAX => sha256(&path).ok(),
        size => Some(size.to_string()),
    };
    let paths = spec
        .stages
        .iter()
        .flat_map(|stage| script_paths(stage, dir, &[]));
    key(
        "scripts",
        &[paths.filter_map(content).collect::<String>().as_bytes()],
    )
}

/// Chooses the record for a stored run, which does not know its file. `named` is the file that the user has named, if any.
pub(super) fn choose_by_run(
    records: &[Record],
    run: Option<RunId>,
    spec: &PipelineSpec,
    named: Option<&Owner>,
) -> Option<Chosen> {
    let commands = commands_hash(spec);
    let has_commands = |record: &Record| {
        record
            .owner
            .as_ref()
            .is_some_and(|owner| owner.commands == commands)
    };
    if let Some(index) = records.iter().position(|record| record.run == run) {
        return Some(Chosen::certain(index));
    }
    if let Some(index) = records.iter().position(has_commands) {
        let is_certain = records.iter().filter(|record| has_commands(record)).count() == 1;
        return Some(Chosen { index, is_certain });
    }
    // The file was edited between the run and the last update, or the run belongs to another one.
    let Some(named) = named else {
        let is_certain = records.first()?.owner.is_none();
        return Some(Chosen {
            index: 0,
            is_certain,
        });
    };
    let mut chosen = named.choose(records)?;
    chosen.is_certain &= named.commands == commands;
    Some(chosen)
}

impl Owner {
    /// `dir` is the directory of the file as the definition has it.
    pub(super) fn new(
        file: PathBuf,
        results: PathBuf,
        current: PathBuf,
        spec: &PipelineSpec,
        dir: &Path,
    ) -> Self {
        Self {
            file,
            results,
            current,
            commands: commands_hash(spec),
            scripts: scripts_hash(spec, dir),
        }
    }

    /// Returns where a recorded file is now, unless it is gone.
    fn locate(&self, recorded: &Self) -> Option<PathBuf> {
        let with_results = moved(&recorded.file, &recorded.results, &self.results);
        let with_current = moved(&recorded.file, &recorded.current, &self.current);
        let places = [with_results, Some(recorded.file.clone()), with_current];
        places.into_iter().flatten().find(|place| place.is_file())
    }

    fn is_at(&self, path: &Path) -> bool {
        path.canonicalize().ok() == self.file.canonicalize().ok()
    }

    /// Chooses the record that belongs to this file, or else one that no other file can claim.
    pub(super) fn choose(&self, records: &[Record]) -> Option<Chosen> {
        let kinship = |record: &Record| {
            let Some(recorded) = &record.owner else {
                return Some(Kinship::Unowned);
            };
            match self.locate(recorded) {
                _ if recorded.file == self.file => Some(Kinship::SameFile),
                Some(place) if self.is_at(&place) => Some(Kinship::SameFile),
                _ if (&recorded.commands, &recorded.scripts) == (&self.commands, &self.scripts) => {
                    Some(Kinship::Copy)
                }
                None => Some(Kinship::FileIsGone),
                Some(_) => None,
            }
        };
        let ranked = records
            .iter()
            .enumerate()
            .filter_map(|(index, record)| Some((kinship(record)?, index)));
        let (kinship, index) = ranked.min()?;
        let is_certain = kinship != Kinship::FileIsGone;
        Some(Chosen { index, is_certain })
    }
}

/// Why a record can belong to a file, from the best reason.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kinship {
    SameFile,
    Copy,
    /// The name alone has identified its pipeline, as in version 0.1.2.
    Unowned,
    /// Its file may have been renamed and edited.
    FileIsGone,
}
