//! Writes the results of a run to a directory.

mod collisions;
mod directory;
pub mod download;
mod input_files;
mod staging;
mod warnings;

pub(crate) use input_files::InputFiles;

use crate::agent::{Outlook, ResultItem};
use crate::definition::Definition;
use crate::error::Result;
use crate::event::Events;
use crate::hashes::{KnownFile, LocalFiles};
use crate::runner::Runner;
use directory::{Directory, History};
use futures::TryStreamExt as _;
use quorate_work_queue::files::{Blob, Blobs};
use quorate_work_queue::internal::is_list;
use quorate_work_queue::pipelines::{ItemView, PipelineSpec, Run, RunId, RunState};
use quorate_work_queue::queues::Name;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

/// The directory for the results of a run.
#[derive(Clone, Debug, Default)]
pub struct Destination {
    /// It is created if it does not exist.
    pub dir: PathBuf,
    /// Whether old results are removed.
    pub prune: Prune,
}

/// Whether all old results are removed: those of deleted inputs, of other parameters and of former stages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Prune {
    /// They stay.
    #[default]
    No,
    /// They are removed, unless a disk with inputs seems to be missing.
    Checked,
    /// They are removed in any case.
    Forced,
}

/// The files that a run would remove from its directory.
#[derive(Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Removals {
    /// These are removed in any case.
    pub removed: Vec<PathBuf>,
    /// These stay only if a job that has yet to run writes the same path.
    pub replaced_or_removed: Vec<PathBuf>,
    /// Why other results cannot be written.
    pub blocked: BTreeSet<String>,
}

/// A file that the directory has for a result.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct WrittenFile {
    /// It begins with the directory.
    pub path: PathBuf,
    /// The index of the result.
    pub index: u32,
}

/// Whether a run has all its results.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Completeness {
    #[default]
    Unfinished,
    /// It is completed without some of its jobs.
    Skipped,
    Complete,
}

/// The results that a run has, or is predicted to have.
pub(crate) struct RunResults {
    id: Option<RunId>,
    spec: PipelineSpec,
    /// The parameters that the run overrides.
    params: BTreeMap<String, String>,
    fingerprint: u64,
    /// When the run was started or last asked for.
    requested_ms: u64,
    completeness: Completeness,
    items: Vec<ResultItem>,
    /// The files of each item.
    files: Vec<Vec<Blob>>,
    store: Option<Blobs>,
}

/// Brings the results of one command to its directory.
pub(crate) struct Delivery {
    destination: Destination,
    definition: Definition,
    /// Unknown to a command that has not started the run.
    inputs: Option<InputFiles>,
    history: History,
}

impl Destination {
    /// Writes the results that a run has, whichever run has written to the directory last.
    pub(crate) async fn deliver(
        &self,
        runner: &Runner,
        definition: &Definition,
        run: &Run,
        events: &Events,
    ) -> Result<Vec<WrittenFile>> {
        let delivery = Delivery {
            destination: self.clone(),
            definition: definition.clone(),
            inputs: None,
            history: History::default(),
        };
        delivery.deliver(runner, run, events).await
    }
}

impl Delivery {
    /// Fails if the directory cannot take the results of a run. It leaves nothing behind.
    pub(crate) fn prepare(
        destination: &Destination,
        definition: &Definition,
        inputs: InputFiles,
    ) -> Result<Self> {
        download::check_dir(&destination.dir)?;
        let mut delivery = Self {
            destination: destination.clone(),
            definition: definition.clone(),
            inputs: Some(inputs),
            history: History::default(),
        };
        delivery.history = delivery.directory(&Events::ignored()).check()?;
        Ok(delivery)
    }

    /// Writes the results that a run has.
    pub(crate) async fn deliver(
        &self,
        runner: &Runner,
        run: &Run,
        events: &Events,
    ) -> Result<Vec<WrittenFile>> {
        let mut results = read_results(runner, run).await?;
        warnings::of_results(&results, events);
        // The store may lack a result that the directory has under another path.
        let stand_ins = self.stand_ins(runner)?;
        results.store = results
            .store
            .map(|store| store.with_stand_ins(Some(stand_ins)));
        self.directory(events).update(&results).await
    }

    /// Writes the files that a run has so far, without a report.
    pub(crate) async fn deliver_early(&self, runner: &Runner, run: &Run) -> Result<()> {
        let results = read_results(runner, run).await?;
        let events = Events::ignored();
        let mut directory = self.directory(&events);
        directory.prune = Prune::No;
        directory.write_early(&results).await
    }

    /// Returns what a run with this outlook would remove.
    pub(crate) async fn removals(
        &self,
        outlook: &Outlook,
        (spec, params, fingerprint): (&PipelineSpec, &BTreeMap<String, String>, u64),
        store: Option<Blobs>,
    ) -> Result<Removals> {
        let results = RunResults {
            id: None,
            spec: spec.clone(),
            params: params.clone(),
            fingerprint,
            requested_ms: u64::MAX,
            completeness: Completeness::Complete,
            files: files_of(&outlook.results, store.as_ref()).await?,
            items: outlook.results.clone(),
            store,
        };
        self.directory(&Events::ignored()).removals(&results).await
    }

    /// Returns each file that the directory should have from earlier runs, with its stage if that is known.
    pub(crate) fn recorded_files(&self) -> Result<Vec<(KnownFile, Option<Name>)>> {
        self.directory(&Events::ignored()).recorded_files()
    }

    /// Returns the stand-ins of a runner, after it has added the files that the directory has now.
    pub(crate) fn stand_ins(&self, runner: &Runner) -> Result<Arc<LocalFiles>> {
        let stand_ins = runner.local_files();
        stand_ins.add_results(
            self.recorded_files()?
                .into_iter()
                .map(|(file, _)| file)
                .collect(),
        );
        Ok(stand_ins)
    }

    fn directory<'a>(&'a self, events: &'a Events) -> Directory<'a> {
        Directory {
            path: &self.destination.dir,
            definition: &self.definition,
            prune: self.destination.prune,
            inputs: self.inputs.as_ref(),
            history: &self.history,
            events,
        }
    }
}

async fn read_results(runner: &Runner, run: &Run) -> Result<RunResults> {
    // The view comes first, so that a run that ends meanwhile does not count as complete.
    let view = run.view().await?;
    let stored = runner
        .queue
        .pipeline(view.pipeline.as_str(), Some(view.version))
        .await?;
    let result = |view: ItemView| ResultItem {
        stage: view.stage,
        input: view.path.first().copied(),
        item: view.item,
        is_known: true,
    };
    let items: Vec<ResultItem> = run.results().map_ok(result).try_collect().await?;
    let mut store = None;
    if items.iter().any(|result| !result.item.inputs.is_empty()) {
        store = runner.store.existing().await?;
        download::require_store(store.as_ref())?;
    }
    let completeness = match view.state {
        RunState::Completed if view.stages.iter().all(|stage| stage.skipped == 0) => {
            Completeness::Complete
        }
        RunState::Completed => Completeness::Skipped,
        _ => Completeness::Unfinished,
    };
    Ok(RunResults {
        id: Some(view.id),
        spec: stored.spec,
        fingerprint: view.fingerprint.unwrap_or_default(),
        requested_ms: view.requested.unwrap_or(view.created).0,
        completeness,
        params: view.params,
        files: files_of(&items, store.as_ref()).await?,
        items,
        store,
    })
}

async fn files_of(items: &[ResultItem], store: Option<&Blobs>) -> Result<Vec<Vec<Blob>>> {
    let mut files = Vec::new();
    for ResultItem { item, .. } in items {
        files.push(if item.inputs.iter().any(|file| is_list(&file.uri)) {
            download::expand(&item.inputs, download::require_store(store)).await?
        } else {
            item.inputs.clone()
        });
    }
    Ok(files)
}
