//! What a [`Runner`] does apart from starting runs: `quorate pipeline apply`, `retry` and `results --to`.

use crate::choice::{self, ResumeOptions};
use crate::definition::{Definition, PipelineRef};
use crate::error::Result;
use crate::event::Events;
use crate::results::{Destination, WrittenFile};
use crate::run::warn_of_commands;
use crate::runner::Runner;
use quorate_work_queue::pipelines::{PipelineView, RunId};
use std::path::Path;

impl Runner {
    /// Stores the pipeline in a file, with its declared files, and returns the current version. An unchanged one is not stored again.
    ///
    /// # Errors
    /// The file is wrong, or the queue or its blob store cannot be used.
    pub async fn apply(&self, file: impl AsRef<Path>, events: &Events) -> Result<PipelineView> {
        let definition = Definition::from_file(file.as_ref())?;
        if let Some(spec) = &definition.spec {
            warn_of_commands(spec, &definition.dir, &[], events);
        }
        let definition = definition.with_files(Some(self), events).await?;
        definition.apply_to(self).await
    }

    /// Returns the dead jobs of a run to their queues, and does not wait for them. With one of the options, the run also moves to the
    /// current commands.
    ///
    /// # Errors
    /// The run is final, the pipeline now has other stages, or the queue cannot be used.
    pub async fn retry(
        &self,
        pipeline: impl Into<PipelineRef>,
        run: RunId,
        options: &ResumeOptions,
        events: &Events,
    ) -> Result<()> {
        let definition = Definition::load(&pipeline.into())?;
        let run = self.queue.open_run(definition.name.as_str(), run)?;
        Box::pin(choice::retry(self, definition, &run, options, events)).await
    }

    /// Writes the results that a run has so far, by the rules of [`RunBuilder::to`](crate::RunBuilder::to). Returns each file that
    /// the directory has for them.
    ///
    /// # Errors
    /// A result cannot be read, or another file is in its place. The other results are written.
    pub async fn copy_results(
        &self,
        pipeline: impl Into<PipelineRef>,
        run: RunId,
        to: &Destination,
        events: &Events,
    ) -> Result<Vec<WrittenFile>> {
        let definition = Definition::load(&pipeline.into())?;
        let run = self.queue.open_run(definition.name.as_str(), run)?;
        Box::pin(to.deliver(self, &definition, &run, events)).await
    }
}
