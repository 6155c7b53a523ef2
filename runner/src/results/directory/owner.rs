//! Finds the record of a pipeline. Two files called `pipeline.toml` give their pipelines the same name, but each has its own record.

use super::record::Record;
use super::root::moved;
use crate::hashes::key;
use quorate_work_queue::PipelineSpec;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// The file of a pipeline at the last update. The other absolute paths show where it is after a project has moved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Owner {
    file: PathBuf,
    results: PathBuf,
    current: PathBuf,
    /// A hash of the names and commands of the stages, by which a copy of the file is recognized.
    commands: String,
}

impl Owner {
    pub(super) fn new(
        file: PathBuf,
        results: PathBuf,
        current: PathBuf,
        spec: &PipelineSpec,
    ) -> Self {
        let stages = spec.stages.iter();
        let commands: Vec<_> = stages
            .map(|stage| (&stage.name, &stage.command, &stage.http))
            .collect();
        let json = serde_json::to_vec(&commands).unwrap_or_default();
        Self {
            file,
            results,
            current,
            commands: key("commands", &[&json]),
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

    /// Returns the index of the record that belongs to this file, or that no other file can claim.
    pub(super) fn choose(&self, records: &[Record]) -> Option<usize> {
        let rank = |record: &Record| {
            let Some(recorded) = &record.owner else {
                return Some(2);
            };
            match self.locate(recorded) {
                _ if recorded.file == self.file => Some(0),
                Some(place) if self.is_at(&place) => Some(0),
                _ if recorded.commands == self.commands => Some(1),
                // The file was renamed.
                None => Some(3),
                Some(_) => None,
            }
        };
        let ranked = records
            .iter()
            .enumerate()
            .filter_map(|(index, record)| Some((rank(record)?, index)));
        ranked.min().map(|(_, index)| index)
    }
}
