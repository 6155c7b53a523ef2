//! Writes the results of each completed run to the directory of `--to`.
//!
//! Each file has a directory of its own there. The runs know nothing of each other, so their results can have the same names, and
//! those of joins always do.

use super::problems::Problems;
use crate::definition::Definition;
use crate::error::{Error, Result};
use crate::event::{EventKind, Events};
use crate::results::{Delivery, Destination, InputFiles, download};
use crate::runner::Runner;
use quorate_work_queue::errors::Code;
use quorate_work_queue::pipelines::{Run, RunState};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::path::{Path, PathBuf};

/// Maximum number of runs that one scan examines, so that a backlog delays no new file and does not load the cluster.
const EXAMINED_MAX: usize = 100;

/// The runs whose results are still to be written.
pub(super) struct PendingResults {
    dir: PathBuf,
    runner: Runner,
    /// By the name of the file. A later version of a file replaces the run of the earlier one.
    runs: BTreeMap<String, PendingRun>,
    /// The name after which the next scan continues.
    last_examined: String,
}

struct PendingRun {
    run: Run,
    /// The path of its file.
    input: PathBuf,
    problem: Option<String>,
}

/// Creates the directory of the results. Returns its path below the watched directory, if it is there.
pub(super) fn prepare_dir(dir: &Path, watched: Option<&Path>) -> Result<Option<PathBuf>> {
    download::check_dir(dir)?;
    download::create_dir(dir)?;
    let Some(watched) = watched else {
        return Ok(None);
    };
    let real = |path: &Path| {
        path.canonicalize()
            .map_err(|error| Error::file(path, error))
    };
    let results = real(dir)?;
    let watched = real(watched)?;
    if watched.starts_with(&results) {
        return Err(Error::usage(format!(
            "--to {}: results in this directory could start runs; name a directory next to the watched one, or below it",
            dir.display()
        )));
    }
    Ok(results.strip_prefix(watched).ok().map(Path::to_owned))
}

impl PendingResults {
    pub(super) fn new(dir: PathBuf, runner: Runner) -> Self {
        Self {
            dir,
            runner,
            runs: BTreeMap::new(),
            last_examined: String::new(),
        }
    }

    pub(super) fn add(&mut self, name: &str, input: PathBuf, run: Run) {
        let pending = PendingRun {
            run,
            input,
            problem: None,
        };
        self.runs.insert(name.to_owned(), pending);
    }

    pub(super) fn clear(&mut self) {
        self.runs.clear();
    }

    /// Examines the next runs in turn, and writes the results of those that are completed.
    pub(super) async fn write(&mut self, definition: &Definition, problems: &mut Problems) {
        let last = self.last_examined.as_str();
        let later = (Bound::Excluded(last), Bound::Unbounded);
        let earlier = (Bound::Unbounded, Bound::Included(last));
        let names: Vec<String> = self
            .runs
            .range::<str, _>(later)
            .chain(self.runs.range::<str, _>(earlier))
            .map(|(name, _)| name.clone())
            .take(EXAMINED_MAX)
            .collect();
        for name in names {
            let Some(mut pending) = self.runs.remove(&name) else {
                continue;
            };
            let outcome = Box::pin(self.write_if_completed(&name, &pending, definition)).await;
            if !matches!(outcome, Ok(true)) {
                pending.problem = outcome.err().map(|error| format!("{name}: {error}"));
                self.runs.insert(name.clone(), pending);
            }
            self.last_examined = name;
        }
        for pending in self.runs.values() {
            if let Some(problem) = &pending.problem {
                problems.add(problem.clone());
            }
        }
    }

    /// Returns whether the run needs nothing more.
    async fn write_if_completed(
        &self,
        file: &str,
        pending: &PendingRun,
        definition: &Definition,
    ) -> Result<bool> {
        let run = &pending.run;
        let view = match run.view().await {
            Err(error) if error.code == Code::NotFound => {
                tracing::error!(file, run = %run.id(), "the run was removed before its results were written; touch the file to start another run");
                return Ok(true);
            }
            view => view?,
        };
        match view.state {
            RunState::Completed => {}
            RunState::Held => {
                return Err(Error::refused(format!(
                    "a dead job holds its run; see `quorate why {}`",
                    run.id()
                )));
            }
            state => return Ok(state.is_final()),
        }
        let destination = Destination {
            dir: self.dir.join(file),
            ..Destination::default()
        };
        let inputs = InputFiles::of_watched(&pending.input);
        let events = Events::new(|event| {
            if event.kind() == EventKind::Warning {
                tracing::warn!("{}", event.message());
            }
        });
        let delivery = Delivery::prepare(&destination, definition, inputs)?;
        delivery.deliver(&self.runner, run, &events).await?;
        tracing::info!(file, run = %run.id(), dir = %destination.dir.display(), "wrote the results");
        Ok(true)
    }
}
