//! `quorate pipeline results`: prints the items that have left a run, or copies them to a directory.

use super::options::CopyOptions;
use crate::connect::Connection;
use crate::errors::{Failure, Outcome};
use crate::output::Output;
use crate::values::{self, Values};
use crate::view::List;
use clap::Args;
use futures::TryStreamExt as _;
use quorate_runner::{PipelineRef, WrittenFile};
use quorate_work_queue::pipelines::{ItemView, Run, RunState};
use serde_json::json;
use std::pin::pin;

// `group(skip)` avoids a clash with the argument group `Results` that clap derives for the subcommand.
#[derive(Debug, Args)]
#[group(skip)]
pub(crate) struct Results {
    /// Print only the payloads, one per line
    #[arg(long, conflicts_with = "to")]
    lines: bool,
    #[command(flatten)]
    copy: CopyOptions,
}

impl Results {
    /// Whether the command writes to a directory, which a run may be writing too.
    pub(crate) fn is_copy(&self) -> bool {
        self.copy.destination().is_some()
    }

    /// Prints or copies the results so far, and then fails unless the run was completed.
    pub(crate) async fn run(
        &self,
        to: &Connection,
        pipeline: PipelineRef,
        run: &Run,
        output: Output,
    ) -> Outcome {
        let state = run.view().await?.state;
        if let Some(destination) = self.copy.destination() {
            let files = to
                .runner()
                .copy_results(pipeline, run.id(), &destination, &output.events())
                .await?;
            let document = |file: &WrittenFile| json!({"path": file.path.to_string_lossy(), "index": file.index});
            let files: Vec<_> = files.iter().map(document).collect();
            output.print_document(&json!({"files": files}))?;
        } else if self.lines {
            let mut results = pin!(run.results());
            while let Some(result) = results.try_next().await? {
                values::print_line(to, &result.item).await?;
            }
        } else {
            let mut results: Vec<ItemView> = run.results().try_collect().await?;
            let mut values = Values::new(to);
            for result in &mut results {
                values.load_item(&mut result.item).await?;
            }
            output.print(&List(results))?;
        }
        if state != RunState::Completed {
            let text = format!("run {} is {state}, so results may be missing", run.id());
            return Err(Failure::refused(text));
        }
        Ok(())
    }
}
