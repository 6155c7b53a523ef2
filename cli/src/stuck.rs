//! Finds out whether watched work can no longer progress, because all that is left waits for the retry of a dead job.
//!
//! A failed request counts as progress. The watch then continues, and reports an outage itself.

use quorate_work_queue::Queue;
use quorate_work_queue::machine::{
    BatchState, BatchView, Counts, Dependency, DependencyId, JobFilter, JobView, OnDeadDependency,
    QueueView, State,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The minimum time between two searches. Most blocked jobs only wait for their turn, and a search needs many requests.
const INTERVAL: Duration = Duration::from_secs(3);
/// The limit on the dependencies that one search reads.
const DEPENDENCIES_MAX: usize = 256;
/// The numbers of blocked jobs that a search lists. The first list mostly has a job that can progress, which ends the search.
const LIST_LENGTHS: [usize; 2] = [100, 10_000];

/// Whether only dead jobs are left of a batch that waits for them.
pub(crate) fn is_held_for_good(batch: &BatchView) -> bool {
    batch.state == BatchState::Held && batch.counts.unfinished() == 0
}

/// Searches for the dead job or batch behind blocked jobs. Each method returns one, if nothing else is left to wait for.
pub(crate) struct Search<'a> {
    client: &'a Queue,
    last: Option<Instant>,
    known: BTreeMap<DependencyId, Standing>,
}

/// What a dependency means for the jobs that wait for it.
#[derive(Clone)]
enum Standing {
    /// It is final, or will be without help.
    Progresses,
    Dead,
    /// It is a batch of which only dead jobs are left.
    Held,
    Blocked(Vec<Dependency>),
}

impl<'a> Search<'a> {
    pub(crate) fn new(client: &'a Queue) -> Self {
        Self {
            client,
            last: None,
            known: BTreeMap::new(),
        }
    }

    pub(crate) async fn of_job(&mut self, job: &JobView) -> Option<DependencyId> {
        if job.state != State::Blocked {
            return None;
        }
        self.begin()?;
        self.behind(job).await
    }

    pub(crate) async fn of_queue(&mut self, queue: &QueueView) -> Option<DependencyId> {
        self.behind_all(queue.name.as_str(), queue.counts, |_| true)
            .await
    }

    pub(crate) async fn of_batch(&mut self, batch: &BatchView) -> Option<DependencyId> {
        // An open batch can get further jobs.
        batch.expected?;
        let is_child = |job: &JobView| job.job.batch.is_some_and(|(id, _)| id == batch.id);
        self.behind_all(batch.queue.as_str(), batch.counts, is_child)
            .await
    }

    /// Begins a search, or returns `None` if the last one is too recent.
    fn begin(&mut self) -> Option<()> {
        if self.last.is_some_and(|last| last.elapsed() < INTERVAL) {
            return None;
        }
        self.last = Some(Instant::now());
        self.known.clear();
        Some(())
    }

    /// `counts` are those of the jobs of the queue that `is_watched` selects.
    async fn behind_all(
        &mut self,
        queue: &str,
        counts: Counts,
        is_watched: impl Fn(&JobView) -> bool,
    ) -> Option<DependencyId> {
        if counts.blocked == 0 || counts.blocked < counts.unfinished() {
            return None;
        }
        self.begin()?;
        let mut filter = JobFilter::default();
        filter.state = Some(State::Blocked);
        for length in LIST_LENGTHS {
            let mut jobs = self.client.jobs(queue, filter.clone(), length).await.ok()?;
            jobs.retain(&is_watched);
            let mut dead = None;
            for job in &jobs {
                dead = Some(self.behind(job).await?);
            }
            if jobs.len() as u64 >= counts.blocked {
                return dead;
            }
        }
        None
    }

    /// Follows the dependencies of a job through other blocked jobs.
    async fn behind(&mut self, job: &JobView) -> Option<DependencyId> {
        let mut pending = job.job.rules().depends_on.clone();
        let mut followed = BTreeSet::new();
        while let Some(Dependency { id, on_dead }) = pending.pop() {
            match self.standing(id).await {
                Standing::Dead if on_dead == OnDeadDependency::Wait => return Some(id),
                Standing::Held => return Some(id),
                Standing::Blocked(further) if followed.insert(id) => pending.extend(further),
                _ => {}
            }
        }
        None
    }

    async fn standing(&mut self, id: DependencyId) -> Standing {
        if !self.known.contains_key(&id) && self.known.len() < DEPENDENCIES_MAX {
            let standing = self.read(id).await.unwrap_or(Standing::Progresses);
            self.known.insert(id, standing);
        }
        self.known.get(&id).cloned().unwrap_or(Standing::Progresses)
    }

    async fn read(&self, id: DependencyId) -> Option<Standing> {
        match id {
            DependencyId::Job(id) => {
                let job = self.client.get(id).await.ok()?;
                match job.state {
                    State::Dead => Some(Standing::Dead),
                    State::Blocked => Some(Standing::Blocked(job.job.rules().depends_on.clone())),
                    _ => None,
                }
            }
            DependencyId::Batch(id) => {
                let batch = self.client.open_batch(id).view().await.ok()?;
                if batch.state == BatchState::Dead {
                    return Some(Standing::Dead);
                }
                is_held_for_good(&batch).then_some(Standing::Held)
            }
            _ => None,
        }
    }
}
