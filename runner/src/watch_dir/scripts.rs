//! Moves the unfinished runs of watchers to the scripts of this one.
//!
//! A run carries the hashes of its scripts, and workers with newer ones decline its jobs. Nobody waits for the run of a file, and
//! the file starts no other, so each deployment would otherwise leave the backlog unprocessed.

use super::problems::Problems;
use crate::choice::environment::{self, changed_scripts};
use crate::definition::Definition;
use crate::error::{Error, Result};
use crate::hashes::is_hash;
use quorate_work_queue::Queue;
use quorate_work_queue::errors::Code;
use quorate_work_queue::internal::blocking;
use quorate_work_queue::pipelines::{
    PipelineView, RunEnvironment, RunId, RunView, StageState, StageView,
};
use quorate_work_queue::queues::Name;
use std::collections::VecDeque;

/// Maximum number of runs that one scan moves, so that a backlog delays no new file.
const MOVED_MAX: usize = 100;

/// The runs that still need other scripts than those of this host.
#[derive(Default)]
pub(super) struct OutdatedRuns {
    /// The environment of this host when the runs were last listed.
    listed_for: Option<RunEnvironment>,
    /// Each run, with the reason why the last try has not moved it.
    runs: VecDeque<(RunId, Option<String>)>,
}

impl OutdatedRuns {
    /// Moves the next runs. It lists the runs of the pipeline only in the first scan, and after an edit.
    pub(super) async fn update(
        &mut self,
        queue: &Queue,
        definition: &Definition,
        problems: &mut Problems,
    ) -> Result<()> {
        let name = definition.name.as_str();
        let definition = definition.clone();
        let hashing = blocking(move || Ok(environment::of(&definition)));
        let own = hashing.await.map_err(Error::config)?;
        if !own.scripts.is_empty() && self.listed_for.as_ref() != Some(&own) {
            let mut runs = queue.runs(name, usize::MAX).await?;
            runs.retain(|run| is_of_watcher(run) && !changed_stages(run, &own).is_empty());
            self.runs = runs.iter().map(|run| (run.id, None)).collect();
            self.listed_for = Some(own.clone());
        }
        if self.runs.is_empty() {
            return Ok(());
        }

        let stored = queue.pipeline(name, None).await?;
        let count = self.runs.len().min(MOVED_MAX);
        let next: Vec<_> = self.runs.drain(..count).collect();
        for (id, _) in next {
            if let Err(error) = Box::pin(move_run(queue, &stored, id, &own)).await {
                let problem = format!(
                    "run {id} needs an earlier version of a script, and cannot move to the present one: {error}; cancel the run, \
                     and touch its file"
                );
                self.runs.push_back((id, Some(problem)));
            }
        }
        for problem in self.runs.iter().filter_map(|(_, problem)| problem.clone()) {
            problems.add(problem);
        }
        Ok(())
    }
}

fn is_of_watcher(run: &RunView) -> bool {
    let hash = run.key.as_ref().and_then(|key| key.strip_prefix("file-"));
    hash.is_some_and(is_hash)
}

/// Returns the stages of a run whose scripts differ from `own`, or none if the run has completed all of them.
fn changed_stages<'a>(run: &'a RunView, own: &RunEnvironment) -> Vec<&'a StageView> {
    let Some(carried) = &run.environment else {
        return Vec::new();
    };
    let changed = changed_scripts(own, Some(carried));
    let mut stages: Vec<&StageView> = run.stages.iter().collect();
    stages.retain(|stage| {
        let name = stage.name.as_str();
        changed.contains_key(name) && carried.scripts.contains_key(name)
    });
    if stages
        .iter()
        .all(|stage| stage.state == StageState::Completed)
    {
        stages.clear();
    }
    stages
}

/// Gives a run the scripts in `own`, and repeats the stages that may have used the old ones.
async fn move_run(
    queue: &Queue,
    stored: &PipelineView,
    id: RunId,
    own: &RunEnvironment,
) -> Result<()> {
    let run = queue.open_run(stored.name.as_str(), id)?;
    let view = match run.view().await {
        Err(error) if error.code == Code::NotFound => return Ok(()),
        view => view?,
    };
    let changed = changed_stages(&view, own);
    let Some(carried) = view.environment.as_ref().filter(|_| !changed.is_empty()) else {
        return Ok(());
    };

    // The request also moves the run to the current version, which can have other work.
    let old = queue.pipeline(stored.name.as_str(), Some(view.version));
    let old = old.await?.spec;
    let mut repeated: Vec<&Name> = Vec::new();
    for ((new, old), stage) in stored.spec.stages.iter().zip(&old.stages).zip(&view.stages) {
        let has_other_scripts = changed.iter().any(|other| other.name == stage.name);
        if stage.items_in > 0 && (has_other_scripts || !new.has_work_of(old)) {
            repeated.push(&stage.name);
        }
    }
    let from = repeated.first().copied();
    let mut stages = old.stages.iter().zip(old.stages_from(from));
    if stages.any(|(stage, follows)| !follows && repeated.contains(&&stage.name)) {
        return Err(Error::refused("several branches have changed"));
    }

    let environment = RunEnvironment {
        scripts: own.scripts.clone(),
        variables: carried.variables.clone(),
    };
    run.resume_in(from.map(Name::as_str), None, Some(environment))
        .await?;
    tracing::info!(run = %id, "moved a run to the present scripts");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hashes::key;
    use quorate_work_queue::pipelines::{Item, NewRun};

    /// Proves that an edit of a script strands no run of a watcher, and changes no other run.
    #[tokio::test]
    async fn the_unfinished_runs_of_files_follow_an_edit_of_a_script() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
        write(
            "p.toml",
            "name = 'p'\n[[stages]]\nname = 'a'\ncommand = ['sh', './a.sh']",
        );
        write("a.sh", "echo old");
        let definition = Definition::from_file(&dir.path().join("p.toml")).unwrap();
        let queue = Queue::in_memory().await.unwrap();
        definition.apply(&queue, None).await.unwrap();
        let old = environment::of(&definition);
        let start = async |key: String| {
            let mut new = NewRun::new(vec![Item::default()]);
            new.key = Some(key.into());
            new.environment = Some(old.clone());
            queue.start_run("p", new).await.unwrap()
        };
        let of_file = start(key("file", &[])).await;
        let of_user = start("mine".to_owned()).await;
        let mut outdated = OutdatedRuns::default();
        let mut problems = Problems::default();
        outdated
            .update(&queue, &definition, &mut problems)
            .await
            .unwrap();

        write("a.sh", "echo newer");
        outdated
            .update(&queue, &definition, &mut problems)
            .await
            .unwrap();
        let new = environment::of(&definition);
        assert_ne!(new, old);
        assert_eq!(problems.summary(), None);
        assert_eq!(of_file.view().await.unwrap().environment, Some(new));
        assert_eq!(of_user.view().await.unwrap().environment, Some(old));
    }
}
