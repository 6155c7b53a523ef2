//! Finds the copies whose sidecar is gone, or whose result has another name now.

use super::copy::has_bytes;
use super::plan::{self, Relation};
use super::record::Record;
use super::{Film, Request, Sidecars};
use crate::batch::Batch;
use crate::batch::file::File;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// What identifies the copies of some films.
struct Traces<'a> {
    /// The paths of their results now and before a move, as lines.
    results: BTreeSet<&'a str>,
    sources: BTreeSet<String>,
    sidecars_by_size: BTreeMap<u64, Vec<&'a File>>,
}

impl<'a> Traces<'a> {
    fn new(films: &'a [Film], requests: &'a [Request<'a>]) -> Self {
        let rows = films.iter().map(|film| &film.row);
        let results = rows.flat_map(|row| [Some(row.result.as_str()), row.moved_from.as_deref()]);
        let mut sidecars_by_size: BTreeMap<u64, Vec<&File>> = BTreeMap::new();
        for file in requests.iter().map(|request| &request.sidecar.file) {
            if let Ok(size) = file.size() {
                sidecars_by_size.entry(size).or_default().push(file);
            }
        }
        Self {
            results: results.flatten().collect(),
            sources: films.iter().map(|film| film.owner.film.clone()).collect(),
            sidecars_by_size,
        }
    }

    /// `result` is that of the record, as a line.
    async fn relation(&self, record: &Record, result: &str) -> Relation {
        if self.results.contains(result) {
            return Relation::SameResult;
        }
        if self.sources.contains(&record.owner.film) {
            return Relation::Superseded;
        }
        for file in self
            .sidecars_by_size
            .get(&record.source.size)
            .into_iter()
            .flatten()
        {
            if has_bytes(file, &record.source).await {
                return Relation::Superseded;
            }
        }
        Relation::Unrelated
    }

    /// Whether the record can have a relation, which reads no file.
    fn may_relate(&self, record: &Record, result: &str) -> bool {
        self.results.contains(result)
            || self.sources.contains(&record.owner.film)
            || self.sidecars_by_size.contains_key(&record.source.size)
    }
}

impl Batch<'_> {
    /// Takes the records of the outdated copies of these films. Those for the `requests` must have been taken before.
    pub(super) async fn take_outdated(
        &self,
        sidecars: &Sidecars,
        films: &[Film],
        requests: &[Request<'_>],
    ) -> Vec<Record> {
        let traces = Traces::new(films, requests);
        let is_directory = self.settings.is_directory();
        let candidates: Vec<(PathBuf, Record, String)> = (sidecars.records.borrow().iter())
            // The results of the other form belong to another command.
            .filter(|(_, (record, _))| record.owner.is_directory == is_directory)
            .filter(|(_, (record, result))| traces.may_relate(record, result))
            .map(|(name, (record, result))| (name.clone(), record.clone(), result.clone()))
            .collect();
        let mut outdated = Vec::new();
        for (name, record, result) in candidates {
            let files = self.output.existing(&record.owner.result.path()).await;
            let has_result = !files.is_ok_and(|files| files.is_empty());
            // Only a copy without its result is worth reading sidecars for.
            if has_result && !traces.results.contains(result.as_str()) {
                continue;
            }
            if plan::is_outdated(traces.relation(&record, &result).await, has_result) {
                outdated.extend(sidecars.take_record(&name));
            }
        }
        outdated
    }
}
