//! What the choice of a run knows about the earlier runs of a pipeline.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

use crate::error::Error;
use crate::runner::command_hint;
use quorate_core::error::Hint;
use quorate_work_queue::pipelines::{RunId, RunState, RunView, StageView};
use quorate_work_queue::queues::Name;

/// The parts of a [`RunView`] on which the choice depends.
#[derive(Clone, Debug)]
pub(crate) struct KnownRun {
    pub(crate) id: RunId,
    /// Empty if the run has no key.
    pub(crate) key: String,
    pub(crate) state: RunState,
    /// The version of the pipeline.
    pub(crate) version: u64,
    /// The hash of the items and the parameters.
    pub(crate) fingerprint: Option<u64>,
    /// Whether only dead jobs are left.
    pub(crate) is_stuck: bool,
    pub(crate) has_unfinished_jobs: bool,
    /// Whether a job was skipped, or ran in an image without a digest. The cache has no result for such a job.
    pub(crate) has_uncached_jobs: bool,
    /// For each stage, whether its jobs ran with different images, scripts or variables.
    pub(crate) mixed: Vec<bool>,
}

impl KnownRun {
    pub(crate) fn of(view: &RunView) -> Self {
        let is_uncached = |stage: &StageView| stage.skipped > 0 || stage.unpinned;
        Self {
            id: view.id,
            key: view.key.as_deref().unwrap_or_default().to_owned(),
            state: view.state,
            version: view.version,
            fingerprint: view.fingerprint,
            is_stuck: is_stuck(view),
            has_unfinished_jobs: has_unfinished_jobs(view),
            has_uncached_jobs: view.stages.iter().any(is_uncached),
            mixed: view.stages.iter().map(|stage| stage.mixed).collect(),
        }
    }
}

/// Whether only dead jobs are left.
pub fn is_stuck(view: &RunView) -> bool {
    view.state == RunState::Held && !view.open && !has_unfinished_jobs(view)
}

fn has_unfinished_jobs(view: &RunView) -> bool {
    view.stages
        .iter()
        .any(|stage| stage.counts.unfinished() > 0)
}

/// Refuses a new local run if another one has waiting jobs. The runs share their queues, so those jobs would come first.
pub(super) fn check_alone<'a>(
    pipeline: &Name,
    others: impl IntoIterator<Item = &'a KnownRun>,
) -> Result<(), Error> {
    let mut unfinished = others.into_iter().filter(|run| !run.state.is_final());
    let Some(run) = unfinished.find(|run| run.has_unfinished_jobs) else {
        return Ok(());
    };
    let problem = format!(
        "run {} has another input or other stages, and is unfinished",
        run.id
    );
    let before = "repeat its command to continue it, or end it with";
    Err(Error::refused(problem).with_hint(cancel_hint(true, before, pipeline, run.id, "")))
}

/// Returns the advice to cancel a run. `before` and `after` are the words around the command.
pub(crate) fn cancel_hint(
    is_local: bool,
    before: &str,
    pipeline: &Name,
    run: RunId,
    after: &str,
) -> Hint {
    let cancel = ["pipeline", "cancel", pipeline.as_str(), &run.to_string()];
    command_hint(is_local, before, &cancel, after)
}
