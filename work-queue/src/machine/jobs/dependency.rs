//! Dependencies. A job is blocked until the jobs and batches that it depends on are completed.
//!
//! Any number of jobs, the *dependents*, can wait for one job or batch. When that job or batch ends, the outcome is therefore
//! recorded as a *resolution*, which the next log entries apply to the dependents in bounded steps. A resolution outlives its
//! job, which may be removed in the meantime. A dead job remains a dependent, so that a retry does not let it run before its
//! dependencies are completed.

use crate::machine::planted::{self, Bug};
use crate::machine::state::index::IndexedFields;
use crate::machine::state::rows::Job;
use crate::machine::state::store::{Ctx, QueueStateMachine};
use crate::machine::types::{
    BatchState, Dependency, DependencyId, JobId, NewJob, OnDeadDependency, State,
};
use quorate_core::error::Error;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// Maximum number of dependencies that the search for cycles follows in one request. This takes a few milliseconds.
const SEARCH_MAX: usize = 20_000;

/// How a dependency has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) enum Resolution {
    Completed,
    /// The dependency is dead and may be retried.
    Dead,
    /// The dependency can never be completed, because it was cancelled, moved or removed.
    Abandoned,
}

/// Returns the dependencies whose bits are set in `mask`, each with its bit. Bit `i` belongs to `all[i]`.
pub(in crate::machine) fn masked(
    all: &[Dependency],
    mask: u64,
) -> impl Iterator<Item = (u64, &Dependency)> {
    let bits = (0..u64::BITS).map(|place| 1 << place).zip(all);
    bits.filter(move |(bit, _)| mask & bit != 0)
}

/// Updates the index of dependents after the bit mask of a job's unmet dependencies has changed from `before` to `after`.
pub(in crate::machine) fn relink(
    dependents: &mut BTreeSet<(DependencyId, JobId)>,
    id: JobId,
    job: &Job,
    before: u64,
    after: u64,
) {
    if before == after {
        return;
    }
    for (bit, dependency) in masked(&job.rules().depends_on, before ^ after) {
        if after & bit == 0 {
            dependents.remove(&(dependency.id, id));
        } else {
            dependents.insert((dependency.id, id));
        }
    }
}

fn is_met(dependency: &Dependency, resolution: Resolution) -> bool {
    resolution == Resolution::Completed || dependency.on_dead == OnDeadDependency::Run
}

impl QueueStateMachine {
    /// Returns how a dependency has ended, if it has. Fails if it does not exist.
    pub(in crate::machine) fn resolution(
        &self,
        id: DependencyId,
    ) -> Result<Option<Resolution>, Error> {
        let batch = match id {
            DependencyId::Job(job) => {
                return Ok(IndexedFields::of(job, self.existing_job(job)?).resolution());
            }
            DependencyId::Batch(batch) => self.batch(batch)?,
        };
        Ok(match batch.state {
            BatchState::Completed => Some(Resolution::Completed),
            _ if batch.closed => Some(Resolution::Abandoned),
            BatchState::Dead => Some(Resolution::Dead),
            _ => None,
        })
    }

    /// Returns the bit mask of the dependencies that a new job waits for. Adds those that are dead or abandoned to `dead`.
    pub(in crate::machine) fn unmet(
        &self,
        id: JobId,
        job: &NewJob,
        dead: &mut Vec<(JobId, DependencyId, Resolution)>,
    ) -> u64 {
        let mut unmet = 0;
        for (bit, dependency) in masked(&job.rules().depends_on, u64::MAX) {
            let resolution = self
                .resolution(dependency.id)
                .unwrap_or(Some(Resolution::Abandoned));
            if resolution.is_none_or(|resolution| !is_met(dependency, resolution)) {
                unmet |= bit;
                dead.extend(resolution.map(|resolution| (id, dependency.id, resolution)));
            }
        }
        unmet
    }

    /// Records that a job or batch has ended. `None` means that it was retried, and removes its resolution.
    pub(in crate::machine) fn resolve(&mut self, id: DependencyId, resolution: Option<Resolution>) {
        match resolution.filter(|_| self.dependents_of(id, JobId(0)).next().is_some()) {
            Some(resolution) => self.resolutions.insert(id, (resolution, JobId(0))),
            None => self.resolutions.remove(&id),
        };
    }

    fn dependents_of(&self, id: DependencyId, after: JobId) -> impl Iterator<Item = JobId> {
        let range = (
            Bound::Excluded((id, after)),
            Bound::Included((id, JobId(u64::MAX))),
        );
        self.dependents.range(range).map(|(_, job)| *job)
    }

    /// Applies resolutions to a limited number of dependents.
    pub(in crate::machine) fn advance_dependents(&mut self, ctx: &mut Ctx<'_>) {
        for _ in 0..self.capacity.steps {
            let Some((&id, &(resolution, after))) = self.resolutions.iter().next() else {
                return;
            };
            let Some(job) = self.dependents_of(id, after).next() else {
                self.resolutions.remove(&id);
                continue;
            };
            self.resolutions.insert(id, (resolution, job));
            self.update_dependent(ctx, job, id, resolution);
        }
    }

    /// Updates a job after one of its dependencies has ended.
    pub(in crate::machine) fn update_dependent(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: JobId,
        ended: DependencyId,
        resolution: Resolution,
    ) {
        let Some(job) = self.jobs.get(&id) else {
            return;
        };
        if self.has_pending_cancel(job) {
            return self.cancel(ctx, id);
        }
        let found = masked(&job.rules().depends_on, job.unmet())
            .find(|(_, dependency)| dependency.id == ended);
        let Some((bit, &dependency)) = found else {
            return;
        };
        let is_met = is_met(&dependency, resolution);
        let may_complete = !is_met && resolution == Resolution::Dead;
        if may_complete && dependency.on_dead == OnDeadDependency::Wait {
            return;
        }
        let now = ctx.time;
        self.change(ctx, id, |job| {
            // A dead dependency can still be retried. It stays unmet, so that this job waits for it again if it is retried too.
            if !may_complete {
                job.links_mut().unmet &= !bit;
            }
            if job.state == State::Blocked && !is_met {
                (job.state, job.at) = (State::Dead, now);
                job.links_mut().failed = Some(ended);
            } else if job.state == State::Blocked && job.unmet() == 0 {
                job.start_waiting(now, job.option(|options| options.not_before));
            }
        });
    }

    /// Rejects new jobs whose dependencies do not exist or would form a cycle. A job can depend only on jobs and batches that
    /// already exist. Every cycle therefore contains a batch, because only a batch can wait for jobs that are added later.
    pub(in crate::machine) fn check_dependencies(&mut self, jobs: &[&NewJob]) -> Result<(), Error> {
        // Maps each dependency of the new jobs to their batches, which will then wait for it too.
        let mut added = BTreeMap::<DependencyId, BTreeSet<DependencyId>>::new();
        for job in jobs {
            for dependency in &job.rules().depends_on {
                self.resolution(dependency.id)
                    .map_err(|error| crate::check::within("depends_on", error))?;
                if let Some((batch, _)) = job.batch {
                    added.entry(dependency.id).or_default().insert(batch.into());
                }
            }
        }
        if added.is_empty() || planted::is_active(Bug::CycleAccepted) {
            return Ok(());
        }
        self.check_steps_left()?;
        let mut left = SEARCH_MAX;
        let batches: BTreeSet<DependencyId> = added.values().flatten().copied().collect();
        let checked = batches
            .into_iter()
            .try_for_each(|batch| self.check_cycle(batch, &added, &mut left));
        self.claim_steps(SEARCH_MAX - left)?;
        checked
    }

    /// Visits all jobs and batches that wait for `batch`, directly or indirectly. Fails if `batch` itself is among them. `left`
    /// is the number of edges that the search may still follow.
    fn check_cycle(
        &self,
        batch: DependencyId,
        added: &BTreeMap<DependencyId, BTreeSet<DependencyId>>,
        left: &mut usize,
    ) -> Result<(), Error> {
        let (mut seen, mut open) = (BTreeSet::new(), vec![batch]);
        while let Some(id) = open.pop() {
            let parent = match id {
                DependencyId::Job(job) => self.job(job).batch().map(|(parent, _)| parent.into()),
                DependencyId::Batch(_) => None,
            };
            let dependents = self.dependents_of(id, JobId(0)).map(DependencyId::Job);
            let new = added.get(&id).into_iter().flatten().copied();
            for waiting in dependents.chain(parent).chain(new) {
                ensure!(
                    waiting != batch,
                    InvalidArgument,
                    "depends_on: a job of batch {batch} would depend on {id}, which is not completed before the batch is; remove this cycle"
                );
                ensure!(
                    *left > 0,
                    TooLarge,
                    "depends_on: too many jobs wait for batch {batch} to check for cycles; add the jobs of a batch before those that wait for it"
                );
                *left -= 1;
                if seen.insert(waiting) {
                    open.push(waiting);
                }
            }
        }
        Ok(())
    }
}
