//! Names the workers that decline the jobs of a run, and finds out when no worker is left for a stage.

use crate::error::Error;
use quorate_core::error::Hint;
use quorate_core::text::on_one_line;
use quorate_work_queue::pipelines::{RunView, StageView};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// The time for which all workers decline a stage before a watcher gives up. One may have just received the right script.
const GIVE_UP_AFTER: Duration = Duration::from_secs(3);
/// The number of workers that are named for a stage.
const NAMED_MAX: usize = 10;

/// Returns a line for each worker that declines the jobs of a stage.
pub fn declines(view: &RunView) -> Vec<String> {
    view.stages.iter().flat_map(lines_of).collect()
}

fn lines_of(stage: &StageView) -> impl Iterator<Item = String> {
    let workers = stage.declined.iter().take(NAMED_MAX);
    workers.map(|(worker, reason)| {
        let name = &stage.name;
        on_one_line(&format!(
            "stage {name}: worker {worker} takes no jobs, because {reason}"
        ))
    })
}

/// Follows the declined stages of one run.
pub struct DeclineWatcher {
    is_local: bool,
    /// The file of the pipeline, for the command in a hint.
    file: String,
    reported: BTreeSet<String>,
    /// Since when a stage has had no worker that agrees.
    since: Option<Instant>,
}

impl DeclineWatcher {
    pub fn new(is_local: bool, file: &str) -> Self {
        Self {
            is_local,
            file: file.to_owned(),
            reported: BTreeSet::new(),
            since: None,
        }
    }

    /// Returns the lines that the last view did not have.
    pub fn new_lines(&mut self, view: &RunView) -> Vec<String> {
        let known = std::mem::replace(&mut self.reported, declines(view).into_iter().collect());
        self.reported.difference(&known).cloned().collect()
    }

    /// Returns the error with which the watch ends, once no connected worker can run a stage.
    pub fn failure(&mut self, view: &RunView) -> Option<Error> {
        // A local run would kill its other jobs, although a new run needs their results too.
        let is_busy = |stage: &StageView| !stage.is_declined && stage.counts.leased > 0;
        let waits = self.is_local && view.stages.iter().any(is_busy);
        let mut stages = view.stages.iter();
        let Some(stage) = stages.find(|stage| stage.is_declined && !waits) else {
            self.since = None;
            return None;
        };
        if self.since.get_or_insert_with(Instant::now).elapsed() < GIVE_UP_AFTER {
            return None;
        }

        let id = view.id.to_string();
        let lines: Vec<String> = lines_of(stage).collect();
        let problem = format!("no worker can continue run {id}\n{}", lines.join("\n"));
        let error = Error::refused(problem);
        if self.is_local {
            return Some(error.with_hint(Hint::new("repeat the command")));
        }
        let correct =
            Hint::new("correct that host, and repeat the command; its worker needs no restart");
        let resume = ["pipeline", "retry", &self.file, &id, "--resume"];
        let resume = Hint::command(
            "if its script is the newer one,",
            resume,
            "moves the run to yours",
        );
        Some(error.with_hint(correct).with_hint(resume))
    }
}
