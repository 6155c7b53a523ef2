//! Writes the results of a run to a directory. `directory` has the rules of edition 2, and `edition1::copy` those of
//! edition 1.

mod directory;
pub mod download;
mod staging;
pub(crate) mod warnings;

use crate::edition1;
use crate::error::{Error, Result};
use crate::event::Events;
use crate::runner::Runner;
use directory::Directory;
use futures::TryStreamExt as _;
use quorate_work_queue::{Blob, Blobs, ItemView, Name, PipelineSpec, Run, RunView};
use std::path::PathBuf;

/// The directory for the results of a run.
#[derive(Clone, Debug, Default)]
pub struct Destination {
    pub dir: PathBuf,
    /// Whether edition 1 puts each result into the directory of its input, and omits its index. Edition 2 always does.
    pub keeps_paths: bool,
    /// Whether edition 2 also removes the results of other inputs that no longer exist.
    pub prunes: bool,
}

/// The input files of a run in edition 2. The results alone do not reveal them, because a stage can drop items.
pub struct InputFiles {
    /// The directory to which the paths of the results are relative.
    pub(crate) root: Option<PathBuf>,
    /// The absolute paths.
    pub(crate) paths: Vec<PathBuf>,
}

/// A file that the directory has for a result.
#[derive(Clone, Debug)]
pub struct WrittenFile {
    /// It begins with the directory.
    pub path: PathBuf,
    /// The index of the result.
    pub index: u32,
}

/// The results that a run has.
pub(crate) struct RunResults {
    view: RunView,
    spec: PipelineSpec,
    pub(crate) items: Vec<ItemView>,
    /// The files of each item.
    pub(crate) files: Vec<Vec<Blob>>,
    pub(crate) store: Option<Blobs>,
}

impl Destination {
    /// Fails if the directory cannot take the results of a run. It leaves nothing behind. Only edition 2 passes `inputs`.
    pub(crate) fn check(&self, pipeline: &Name, inputs: Option<&InputFiles>) -> Result<()> {
        self.check_edition(inputs.is_some())?;
        download::check_dir(&self.dir)?;
        if inputs.is_some() {
            self.directory(pipeline, inputs, &Events::ignored())
                .check()?;
        }
        Ok(())
    }

    /// Writes the results that a run has. `inputs` are unknown to a command that has not started the run.
    pub async fn deliver(
        &self,
        runner: &Runner,
        run: &Run,
        inputs: Option<&InputFiles>,
        events: &Events,
    ) -> Result<Vec<WrittenFile>> {
        let results = read_results(runner, run).await?;
        self.check_edition(results.spec.is_edition_2())?;
        warnings::of_results(&results.items, &results.files, events);
        if results.spec.is_edition_2() {
            let directory = self.directory(&results.view.pipeline, inputs, events);
            directory.update(&results).await
        } else {
            edition1::copy::copy(self, &results, events).await
        }
    }

    fn check_edition(&self, is_edition_2: bool) -> Result<()> {
        if self.prunes && !is_edition_2 {
            return Err(Error::usage(
                "--prune needs the record of the written files; set edition = 2 in the pipeline, or omit --prune",
            ));
        }
        Ok(())
    }

    fn directory<'a>(
        &'a self,
        pipeline: &'a Name,
        inputs: Option<&'a InputFiles>,
        events: &'a Events,
    ) -> Directory<'a> {
        Directory {
            path: &self.dir,
            pipeline,
            prunes: self.prunes,
            root: inputs.and_then(|inputs| inputs.root.as_deref()),
            inputs: inputs.map(|inputs| inputs.paths.as_slice()),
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
    let items: Vec<ItemView> = run.results().try_collect().await?;
    let mut store = None;
    if items.iter().any(|result| !result.item.inputs.is_empty()) {
        store = runner.store.existing().await?;
    }
    let mut files = Vec::new();
    for ItemView { item, .. } in &items {
        files.push(download::expand(&item.inputs, download::require_store(store.as_ref())).await?);
    }
    Ok(RunResults {
        view,
        spec: stored.spec,
        items,
        files,
        store,
    })
}
