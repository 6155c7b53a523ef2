//! Finds the place of a run in the directory: its record, its root and its scope.

use super::names::{self, Origin};
use super::owner::{Chosen, Owner, choose_by_run};
use super::record::{Payload, Record, Source};
use super::root::{Root, absolute};
use super::scope::{Scope, Work};
use super::{Directory, mounts};
use crate::agent::ResultItem;
use crate::error::{Error, Result};
use crate::hashes::key;
use crate::inputs::paths::common_dir;
use crate::results::{Prune, RunResults};
use quorate_work_queue::pipelines::{Item, PipelineSpec};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

impl Directory<'_> {
    /// Returns the absolute paths of the current directory, and of this one.
    fn places(&self) -> Result<(PathBuf, PathBuf)> {
        let current =
            std::env::current_dir().map_err(|error| Error::file(Path::new("."), error))?;
        let current = absolute(&current, Path::new(""));
        let results = absolute(&current, self.path);
        Ok((current, results))
    }

    /// Returns `None` if the name alone identifies the pipeline.
    pub(super) fn owner(&self) -> Result<Option<Owner>> {
        let definition = self.definition;
        let Some((file, spec)) = definition
            .naming_file
            .as_ref()
            .zip(definition.spec.as_ref())
        else {
            return Ok(None);
        };
        let (current, results) = self.places()?;
        Ok(Some(Owner::new(
            absolute(&current, file),
            results,
            current,
            spec,
            &definition.dir,
        )))
    }

    /// Returns the record of the pipeline, which is empty if it has not written here yet.
    pub(super) fn read_record(&self, run: Option<&RunResults>) -> Result<Record> {
        let name = &self.definition.name;
        let mut records = Record::read_all(self.path, name)?;
        // A command that has not started its run can have found that of another file with the same name.
        let found = run.filter(|_| self.inputs.is_none());
        let chosen = match (found, self.owner()?) {
            (Some(run), owner) => choose_by_run(&records, run.id, &run.spec, owner.as_ref()),
            (None, Some(owner)) => owner.choose(&records),
            (None, None) => records.first().map(|_| Chosen::certain(0)),
        };
        let Some(Chosen { index, is_certain }) = chosen else {
            return Ok(Record::new(self.path, name, &records));
        };
        let mut record = records.swap_remove(index);
        if !is_certain {
            // Only `--prune` then removes the files.
            for claim in record.files.values_mut().flatten() {
                claim.maker = None;
            }
        }
        Ok(record)
    }

    /// Returns the recorded root, or else that of the run, unless it has no input files. If the root has to change, so does the record.
    pub(super) fn find_root(
        &self,
        record: &mut Record,
        items: &[ResultItem],
    ) -> Result<Option<Root>> {
        let (current, results) = self.places()?;
        let labels = |key: &'static str| {
            let values = items
                .iter()
                .filter_map(move |result| result.item.label(key));
            values.map(Path::new)
        };
        let inputs: Vec<&Path> = match self.inputs {
            Some(inputs) if !inputs.paths.is_empty() => {
                inputs.paths.iter().map(PathBuf::as_path).collect()
            }
            _ => labels(Item::INPUT).collect(),
        };
        let named = self.inputs.and_then(|inputs| inputs.root.as_deref());
        let own = Root {
            inputs: match named.or_else(|| labels(Item::INPUT_ROOT).next()) {
                Some(root) => absolute(&current, root),
                None => common_dir(inputs.iter().map(|input| absolute(&current, input))),
            },
            results: results.clone(),
            current: current.clone(),
        };
        let Some(recorded) = record.root.clone().filter(|_| !record.files.is_empty()) else {
            return Ok((!inputs.is_empty()).then_some(own));
        };

        let located = match self.inputs {
            Some(_) => recorded.locate(&results, &current, &inputs),
            None => recorded.locate_labels(&results, &current, &inputs),
        };
        let Err(failure) = located else {
            return located.map(Some);
        };
        if let Some(old_root) = recorded.path_below(&own, &record.inputs(), &inputs) {
            record.raise_root(&old_root);
        } else if record
            .files
            .keys()
            .any(|path| self.path.join(path).exists())
        {
            return Err(failure);
        } else {
            // The user has deleted all results.
            record.files.clear();
            record.sources.clear();
            record.mounts.clear();
        }
        Ok(Some(own))
    }

    /// Returns a scope with the root and the input files. Fails if `--prune` cannot tell which inputs are deleted.
    pub(super) fn scope_of_inputs(
        &self,
        record: &mut Record,
        items: &[ResultItem],
    ) -> Result<Scope> {
        let mut scope = Scope {
            root: self.find_root(record, items)?,
            prunes: self.prune != Prune::No,
            earlier_runs: self.history.earlier_runs.clone(),
            ..Scope::default()
        };
        let Some(root) = &scope.root else {
            return Ok(scope);
        };
        let paths = self
            .inputs
            .iter()
            .flat_map(|inputs| &inputs.paths)
            .map(AsRef::as_ref);
        let labels = items
            .iter()
            .filter_map(|result| result.item.label(Item::INPUT));
        for input in paths.chain(labels.map(Path::new)) {
            scope.sources.insert(Source::File(root.name_of(input)?));
        }
        let excluded = self.inputs.iter().flat_map(|inputs| &inputs.excluded);
        scope.excluded = excluded
            .filter_map(|input| root.name_of(input).ok())
            .collect();
        if self.prune == Prune::Checked {
            mounts::check(record, root, &scope.input_files())?;
        }
        record.mounts = mounts::updated(&record.mounts, root, &scope.input_files());
        Ok(scope)
    }

    /// Also returns the origin of each result.
    pub(super) fn scope(
        &self,
        record: &mut Record,
        run: &RunResults,
    ) -> Result<(Scope, Vec<Origin>)> {
        let mut scope = self.scope_of_inputs(record, &run.items)?;
        scope.completeness = run.completeness;
        scope.params = params_hash(&run.spec, &run.params);
        scope.options = self.inputs.and_then(|inputs| inputs.options.clone());
        scope.run_ms = run.requested_ms;
        let names: Vec<&[u8]> = scope.input_files().into_iter().map(str::as_bytes).collect();
        scope.inputs = key("inputs", &names);
        let combined = names::combined_stages(&run.spec);
        let mut origins = Vec::new();
        for (result, files) in run.items.iter().zip(&run.files) {
            let origin = if combined.contains(&result.stage) {
                Origin::All
            } else {
                self.origin(result, scope.root.as_ref(), run.fingerprint)?
            };
            if !result.is_known || !files.is_empty() || !result.item.payload.is_empty() {
                let maker = origin.maker(&result.stage, &scope);
                scope.renewed.insert(Work::of(origin.input(), &maker));
            }
            origins.push(origin);
        }
        let is_payload = |origin: &Origin| matches!(origin, Origin::Payload(_));
        if scope.sources.is_empty() || origins.iter().any(is_payload) {
            scope.sources.insert(Source::Run(run.fingerprint));
        }
        Ok((scope, origins))
    }

    /// Returns the input of a result that comes from one, in the run with this fingerprint.
    fn origin(&self, result: &ResultItem, root: Option<&Root>, run: u64) -> Result<Origin> {
        let Some((root, label)) = root.zip(result.item.label(Item::INPUT)) else {
            let known = self.inputs.zip(result.input);
            let hash = known.and_then(|(inputs, index)| inputs.payloads.get(&index).cloned());
            return Ok(Origin::Payload(Payload { hash, run }));
        };
        let name = root.name_of(Path::new(label))?;
        if label.ends_with('/') {
            Ok(Origin::Directory(name))
        } else {
            Ok(Origin::File(name))
        }
    }
}

/// Returns a hash of the values of all parameters in a run with these overrides. The names of the stages do not count.
fn params_hash(spec: &PipelineSpec, overrides: &BTreeMap<String, String>) -> String {
    let declared = spec.stages.iter().flat_map(|stage| &stage.params);
    let values: BTreeSet<[&[u8]; 2]> = declared
        .map(|(name, default)| {
            [
                name.as_bytes(),
                overrides.get(name).unwrap_or(default).as_bytes(),
            ]
        })
        .collect();
    let parts: Vec<&[u8]> = values.into_iter().flatten().collect();
    key("params", &parts)
}
