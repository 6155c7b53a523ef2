//! Finds the jobs of a run that may have failed. A queue has no index of them, so each look reads a few short pages.

use quorate_work_queue::jobs::{JobFilter, JobView, State};
use quorate_work_queue::machine::{Answer, Query};
use quorate_work_queue::pipelines::{RunId, StageView};
use quorate_work_queue::queues::Name;
use quorate_work_queue::service::RequestContext;
use quorate_work_queue::{Error, JobId, Queue};
use std::collections::{BTreeMap, BTreeSet};

/// The size of a page of delayed or dead jobs.
pub(super) const PAGE: u32 = 100;
/// How many of the oldest ready and leased jobs are read. A job is among them if its backoff has ended between two looks.
const OLDEST_MAX: u32 = 10;
/// The number of dead jobs of a stage after which no more are searched.
const DEAD_MAX: usize = 10_000;

/// How far the search has come in each stage.
#[derive(Default)]
pub(super) struct Search(BTreeMap<Name, StageSearch>);

#[derive(Default)]
struct StageSearch {
    /// The job after which the next page of each state begins. After the last page, the search starts again.
    after: BTreeMap<State, Option<JobId>>,
    /// The dead jobs that were returned already.
    dead: BTreeSet<JobId>,
}

impl Search {
    /// Returns the next jobs of a stage, oldest first. Errors are ignored, because the caller learns of an outage from its view of the run.
    pub(super) async fn next(
        &mut self,
        queue: &Queue,
        run: RunId,
        stage: &StageView,
    ) -> Vec<JobView> {
        let search = self.0.entry(stage.name.clone()).or_default();
        let counts = stage.counts;
        let mut jobs = Vec::new();

        // The queue can have many dead jobs of other runs, so those that the view names come first.
        for id in &stage.dead_jobs {
            if search.dead.len() < DEAD_MAX
                && !search.dead.contains(id)
                && let Ok(job) = queue.get(*id).await
            {
                search.dead.insert(*id);
                jobs.push(job);
            }
        }
        let has_unknown_dead = (search.dead.len() as u64) < counts.dead.min(DEAD_MAX as u64);

        for (state, is_needed) in [
            (State::Delayed, counts.delayed > 0),
            (State::Dead, has_unknown_dead),
        ] {
            let after = search.after.entry(state).or_default();
            if is_needed
                && let Ok((found, next)) = page(queue, run, stage, state, *after, PAGE).await
            {
                *after = next;
                jobs.extend(found);
            }
        }
        for (state, count) in [(State::Leased, counts.leased), (State::Ready, counts.ready)] {
            if count > 0
                && let Ok((found, _)) = page(queue, run, stage, state, None, OLDEST_MAX).await
            {
                jobs.extend(found);
            }
        }

        let dead = jobs.iter().filter(|job| job.state == State::Dead);
        search.dead.extend(dead.map(|job| job.id));
        jobs.sort_by_key(|job| job.id);
        jobs
    }
}

/// Reads up to `limit` jobs of the queue of a stage. Returns those of this stage and run, and the `after` of the next page.
pub(super) async fn page(
    queue: &Queue,
    run: RunId,
    stage: &StageView,
    state: State,
    after: Option<JobId>,
    limit: u32,
) -> Result<(Vec<JobView>, Option<JobId>), Error> {
    let Some(name) = stage.queue.clone() else {
        return Ok((Vec::new(), None));
    };
    let mut filter = JobFilter::default();
    filter.state = Some(state);
    let query = Query::jobs(name, filter, after, limit);
    let caller = RequestContext::default();
    let answer = queue.service().query(&caller, query).await;
    let (mut jobs, next) = answer.and_then(Answer::jobs)?;
    jobs.retain(|job| {
        let info = job.stage.as_ref();
        info.is_some_and(|info| info.run == run && info.name == stage.name)
    });
    Ok((jobs, next))
}
