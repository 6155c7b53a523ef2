//! Keeps a run whose work has changed meanwhile from delivering its results. A new run replaces it, and repeats only the outdated
//! jobs. Where that is impossible, the request fails.

use super::stale::Stamps;
use super::{Ending, StartedRun};
use crate::agent::disagreement;
use crate::choice::known::KnownRun;
use crate::choice::{environment, is_cheap_to_repeat};
use crate::error::{Error, Result};
use quorate_core::error::Hint;
use quorate_work_queue::pipelines::RunView;

/// The number of earlier runs of a request from which an edit fails it. A command may change its own script.
const PREDECESSORS_MAX: u32 = 3;

/// Why the results of a run would not be those of a new one.
pub(super) enum Outdated {
    /// A file of this host has changed.
    Edited(String),
    /// The workers differ from each other, or were replaced during the run.
    Mixed(String),
}

impl StartedRun<'_> {
    /// Returns why the results of a completed run are outdated. `stamps` are the present ones.
    pub(super) fn outdated(&self, view: &RunView, stamps: &Stamps) -> Option<Outdated> {
        let carried = self.first.environment.as_ref();
        // The workers of a cluster have verified their scripts, and need not see the files of this host.
        let is_verified = !self.runner.is_local()
            && carried.is_some()
            && view.stages.iter().all(|stage| !stage.mixed);
        if !is_verified && let Some(edit) = self.stamps.outdated(stamps, view) {
            return Some(Outdated::Edited(edit));
        }
        let own = self.first.state.is_final().then_some(&self.environment);
        disagreement(view, carried.or(own)).map(Outdated::Mixed)
    }

    /// Returns the edit of this host because of which the workers decline a stage. They may share its directory.
    pub(super) async fn declined_edit(&self, view: &RunView) -> Result<Option<Outdated>> {
        let mut declined = view.stages.iter().filter(|stage| stage.is_declined);
        if declined.clone().next().is_none() {
            return Ok(None);
        }
        let present = environment::of(&self.validated.hashed_definition().await?);
        let changed = environment::changed_scripts(&present, Some(&self.environment));
        Ok(declined.find_map(|stage| {
            let name = &stage.name;
            let path = changed.get(name.as_str())?;
            let edit = format!("stage {name}: the script {path} has changed during the run");
            Some(Outdated::Edited(edit))
        }))
    }

    /// Returns the ending after which a new run follows, or fails if none may.
    pub(super) fn repeat<E>(&self, view: &RunView, outdated: Outdated) -> Result<Ending<E>> {
        let request = &self.validated.request;
        let (cause, predecessors_max) = match outdated {
            Outdated::Edited(cause) => (cause, PREDECESSORS_MAX),
            // If the workers still differ in a second run, they would in each.
            Outdated::Mixed(cause) => (cause, 1),
        };
        let advice = if request.key.is_some() {
            "repeat the command with another --key"
        } else if request.resume.is_requested() {
            "repeat the command without --resume and --from"
        } else if self.predecessors >= predecessors_max {
            "repeat the command once that no longer happens"
        } else if !is_cheap_to_repeat(&self.spec, &KnownRun::of(view)) {
            "repeat the command, which also repeats the jobs that are not cached"
        } else {
            let text = format!("{cause}\na new run repeats the outdated jobs");
            request.events.notice(text);
            return Ok(Ending::Replaced);
        };
        let problem = format!("the results of run {} are outdated: {cause}", view.id);
        Err(Error::refused(problem).with_hint(Hint::new(advice)))
    }

    /// Warns of the mixed stages in a cluster below machine level 5, which does not record how their jobs differ.
    pub(super) fn warn_of_unknown_differences(&self, view: &RunView) {
        let request = &self.validated.request;
        if self.first.environment.is_some() || request.resume.resume {
            return;
        }
        let stages = view.stages.iter();
        for stage in stages.filter(|stage| stage.mixed && stage.mixed_parts == 0) {
            request.events.warn(format_args!(
                "stage {}: its jobs ran with different images, scripts or variables, so results may be outdated; a new run \
                 corrects them once all workers have the same ones",
                stage.name
            ));
        }
    }
}
