//! The held runs, the dead jobs and the dead letters on the overview.
//!
//! They come from the present state, so that they disappear with the action that resolves them, and not with the next sample. The
//! pages therefore leave out the hints about the same jobs.

use super::causes::{dead_letters, deletion};
use super::{ROWS, Visitor};
use crate::machine::{Answer, Query, QueueView, RunState, RunView, State};
use quorate_core::access::Role;
use quorate_core::clock;
use quorate_core::error::{Code, Error};
use quorate_core::runtime::dashboard::Number as _;
use quorate_core::runtime::monitor::Hint;
use quorate_core::types::{LogTime, Name};
use std::collections::{BTreeMap, BTreeSet};

/// The limits on the queues of stages whose first dead jobs are read, and on their runs. Each needs a query. The dead jobs of other
/// runs count like those outside a run.
const QUEUES_MAX: usize = 10;
const RUNS_MAX: usize = 10;

/// The kinds of the hints about dead jobs and dead letters.
pub(crate) const DEAD_JOBS: &str = "dead_jobs";
pub(crate) const DEAD_LETTERS: &str = "dead_letters";

/// The number of dead jobs in each queue.
type Dead = BTreeMap<Name, u64>;

/// Whether a hint is about dead jobs or dead letters, which the pages show from the present state instead.
pub(super) fn replaces(hint: &Hint) -> bool {
    hint.kind == DEAD_JOBS || hint.kind == DEAD_LETTERS
}

/// Returns an entry for each held run, one for all other dead jobs, and one for the dead letters.
pub(super) async fn load(visit: &Visitor, queues: &[QueueView]) -> Result<Vec<Hint>, Error> {
    let mut dead = dead_in(queues);
    let letters = letters_in(queues);
    if dead.is_empty() {
        return Ok(letters.into_iter().collect());
    }
    let runs = runs_of(visit, &dead).await?;
    // The dead jobs of a run appear with that run, or need no attention because it no longer waits for them.
    for stage in runs.iter().flat_map(|run| &run.stages) {
        if let Some(count) = stage.queue.as_ref().and_then(|queue| dead.get_mut(queue)) {
            *count = count.saturating_sub(stage.counts.dead);
        }
    }
    dead.retain(|_, count| *count > 0);
    let held = runs.iter().filter(|run| run.state == RunState::Held);
    let entries = held.map(held_run).chain(dead_jobs(&dead, queues));
    Ok(entries.chain(letters).collect())
}

/// Counts the dead jobs, except those of temporary queues and those that have moved to a dead-letter queue.
fn dead_in(queues: &[QueueView]) -> Dead {
    let queues = queues
        .iter()
        .filter(|queue| queue.held_dead > 0 && queue.temporary_ms.is_none());
    queues.map(|it| (it.name.clone(), it.held_dead)).collect()
}

/// Returns the runs of the first dead jobs. The list of a pipeline's runs would begin with all its completed ones.
async fn runs_of(visit: &Visitor, dead: &Dead) -> Result<Vec<RunView>, Error> {
    let (after, limit) = (None, ROWS);
    let (pipelines, _) = visit
        .query(Query::Pipelines { after, limit })
        .await?
        .pipelines()?;
    let stages = pipelines.iter().flat_map(|it| &it.spec.stages);
    let mut queues = BTreeSet::from_iter(stages.filter_map(|stage| stage.queue.clone()));
    queues.retain(|queue| dead.contains_key(queue));
    let mut ids = BTreeMap::new();
    for queue in queues.into_iter().take(QUEUES_MAX) {
        let query = Query::Jobs {
            queue,
            state: Some(State::Dead),
            label: None,
            after: None,
            limit: ROWS / 2,
        };
        for job in visit.query(query).await?.jobs()?.0 {
            let is_awaited = super::rows::is_awaited(&job);
            if let Some(stage) = job.stage
                && visit.may(Role::Reader, stage.pipeline.as_str())
            {
                *ids.entry((stage.pipeline, stage.run)).or_insert(false) |= is_awaited;
            }
        }
    }
    let mut ids = Vec::from_iter(ids);
    ids.sort_by_key(|(_, is_held)| !is_held);
    let mut runs = Vec::new();
    for ((pipeline, run), _) in ids.into_iter().take(RUNS_MAX) {
        match visit
            .query(Query::run(pipeline, run))
            .await
            .and_then(Answer::run)
        {
            Ok(run) => runs.push(run),
            // The run was removed after its job was read.
            Err(error) if error.code == Code::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(runs)
}

fn held_run(run: &RunView) -> Hint {
    let stages = run.stages.iter().filter(|it| !it.dead_jobs.is_empty());
    let stages = Vec::from_iter(stages.map(|it| it.name.as_str()));
    Hint {
        kind: "held_run",
        subject: format!("run {} of {}", run.id, run.pipeline),
        problem: format!("is held by {}", super::pipelines::dead(run).of("dead job")),
        detail: format!("Stages with dead jobs: {}.", stages.join(", ")),
        remedy: "retry or skip its dead jobs, or cancel it",
        page: format!("/ui/pipelines/{}/runs/{}", run.pipeline, run.id),
        ..Hint::default()
    }
}

/// Returns the entry for the jobs that wait in dead-letter queues.
fn letters_in(queues: &[QueueView]) -> Option<Hint> {
    let holding: Vec<_> = queues
        .iter()
        .filter(|queue| dead_letters(queue) > 0)
        .collect();
    let place = match holding[..] {
        [] => return None,
        [only] => format!("the queue {}", only.name),
        _ => holding.len().of("queue"),
    };
    let total: u64 = holding.into_iter().map(dead_letters).sum();
    Some(Hint {
        kind: DEAD_LETTERS,
        subject: total.of("dead letter"),
        problem: format!("in {place}"),
        remedy: "a dead letter stays until it is retried or cancelled",
        page: "/ui/dead".to_owned(),
        ..Hint::default()
    })
}

fn dead_jobs(dead: &Dead, queues: &[QueueView]) -> Option<Hint> {
    let (queue, most) = dead.iter().max_by_key(|(_, count)| **count)?;
    let total: u64 = dead.values().sum();
    let (place, most) = match dead.len() {
        1 => (format!("the queue {queue}"), String::new()),
        count => (
            count.of("queue"),
            format!("The queue {queue} has {} of them. ", most.number()),
        ),
    };
    let holding = queues.iter().filter(|queue| dead.contains_key(&queue.name));
    let first = holding.min_by_key(|queue| queue.dead_removed_at.unwrap_or(LogTime(u64::MAX)))?;
    let detail = most + &deletion(first, LogTime(clock::wall_ms()));
    Some(Hint {
        kind: DEAD_JOBS,
        subject: total.of("dead job"),
        problem: format!("in {place}"),
        detail,
        remedy: "open their causes to retry or cancel them",
        page: "/ui/dead".to_owned(),
        ..Hint::default()
    })
}
