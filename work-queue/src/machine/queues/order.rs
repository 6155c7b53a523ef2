//! The choice of the job that a worker receives: limits, priorities, ageing, fairness and deadlines.
//!
//! A *plain* job has no concurrency key, no fairness key and no requirements. All others are *keyed*, and `lanes` orders them.
//! An *urgent* job is one that has a deadline. The highest priority is 0.

use super::lanes::{Candidate, NEVER, by_priority};
use crate::machine::planted::{self, Bug};
use crate::machine::state::rows::{Job, QueueId};
use crate::machine::state::store::{Ctx, QueueStateMachine};
use crate::machine::types::{JobId, NewJob, Order, State};
use crate::machine::workers::requester::Requester;

/// Returns the value by which the first jobs of different priorities are compared: the time of the enqueue plus
/// `priority * ageing_ms`. If `ageing_ms` is 0, only the priority counts. The lowest value comes first. It does not change with
/// time, because all jobs age equally.
fn precedence(job: &Job, ageing_ms: u64) -> (u64, u8) {
    if ageing_ms == 0 || planted::is_active(Bug::AgeingIgnored) {
        return (0, job.priority);
    }
    let handicap = ageing_ms.saturating_mul(job.priority.into());
    (job.enqueued.0.saturating_add(handicap), job.priority)
}

impl QueueStateMachine {
    /// Returns the job that a worker receives next. It is a ready job or, if the worker can run none, a slow running job of
    /// which it gets a speculative copy.
    pub(in crate::machine) fn next_job(
        &self,
        queue: QueueId,
        requester: &Requester<'_>,
    ) -> Option<JobId> {
        let is_open = self
            .policy(queue)
            .allows(None, self.index(queue).live_leases);
        let is_paused = self.queue(queue).paused && !planted::is_active(Bug::PauseIgnored);
        if is_paused || !is_open || !requester.may_start() {
            return None;
        }
        let next = match self.next_ready(queue, requester) {
            Some(id) if requester.health.is_good() => Some(id),
            Some(id) => (!self.must_leave_to_others(self.job(id), requester)).then_some(id),
            None => self.next_straggler(queue, requester),
        };
        next.filter(|id| self.may_add(self.load(requester.name, queue), *id))
    }

    fn next_ready(&self, queue: QueueId, requester: &Requester<'_>) -> Option<JobId> {
        let (index, policy) = (self.index(queue), self.policy(queue));
        let plain = |from: u8| {
            let (priority, oldest) = index.first_plain(from)?;
            let urgent = policy
                .is_by_deadline()
                .then(|| index.urgent(priority).next());
            let urgent = urgent
                .flatten()
                .and_then(|id| Some((self.job(id).deadline()?, id)));
            Some((
                priority,
                policy.turn(&(priority, None)),
                urgent.unwrap_or((NEVER, oldest)),
            ))
        };
        let ageing_ms = self.queue(queue).settings.ageing_ms;
        // Passes candidates to `take`: the next job of each priority, for the plain jobs and for each set of requirements that the
        // worker meets. If `take` returns false, the lower priorities of that group are skipped.
        let visit = |take: &mut dyn FnMut(Candidate) -> bool| {
            by_priority(plain).all(&mut *take);
            index
                .lanes
                .firsts(|requires| requester.fits(requires), take);
        };
        let keep_lower = |first: &mut Option<Candidate>, other: Candidate| {
            *first = Some(other.min(first.unwrap_or(other)));
        };
        if ageing_ms == 0 {
            // Without ageing, only the highest priority of each group can win.
            let mut first = None;
            visit(&mut |candidate| {
                keep_lower(&mut first, candidate);
                false
            });
            return first.map(|(_, _, (_, id))| id);
        }
        // Priorities are compared by the age of their next job, and not of their oldest one. Otherwise, an old job that the order by
        // deadline always passes over would make its priority win every time.
        let mut firsts = [None; NewJob::PRIORITY_MAX as usize + 1];
        visit(&mut |candidate| {
            keep_lower(&mut firsts[usize::from(candidate.0)], candidate);
            true
        });
        let firsts = firsts.into_iter().flatten().map(|(_, _, (_, id))| id);
        firsts.min_by_key(|id| precedence(self.job(*id), ageing_ms))
    }

    /// Returns the number of jobs that come before a ready job, or `max` if there are more. With both ageing and the order by
    /// deadline, it is an estimate. For a plain job, only plain jobs count. For a keyed job, only those of its lane count.
    pub(in crate::machine) fn jobs_ahead(&self, id: JobId, job: &Job, max: usize) -> usize {
        let (index, settings) = (self.index(job.queue), &self.queue(job.queue).settings);
        if let Some(keys) = job.keys().filter(|keys| keys.sharing.is_keyed()) {
            let rank = (job.deadline().unwrap_or(NEVER), id);
            let policy = self.policy(job.queue);
            return index.lanes.ahead(keys, job.priority, rank, &policy, max);
        }
        let ready = |priority| index.in_state(State::Ready, priority);
        let precedence = |job| precedence(job, settings.ageing_ms);
        let is_before = |other: &JobId| precedence(self.job(*other)) < precedence(job);
        let others = (0..=NewJob::PRIORITY_MAX).filter(|priority| *priority != job.priority);
        let others = others.flat_map(|priority| ready(priority).take_while(is_before));

        let by_deadline = settings.order == Order::Deadline;
        let is_urgent = |job: &Job| by_deadline && job.deadline().is_some();
        let urgent = index
            .urgent(job.priority)
            .take_while(|other| by_deadline && *other != id);
        let older = ready(job.priority).take_while(|other| !is_urgent(job) && *other != id);
        // This scan is bounded: it skips only urgent jobs, and `take(max)` reaches it only if there are fewer than `max` of them.
        let older = older.filter(|other| !is_urgent(self.job(*other)));
        others.chain(urgent).chain(older).take(max).count()
    }

    /// Makes a job dead if it has not begun by its deadline. Returns whether it did.
    pub(in crate::machine) fn expire_if_overdue(&mut self, ctx: &mut Ctx<'_>, id: JobId) -> bool {
        let now = ctx.time;
        let is_overdue = self.job(id).is_overdue(now) && !planted::is_active(Bug::DeadlineIgnored);
        if is_overdue {
            self.change(ctx, id, |job| (job.state, job.at) = (State::Dead, now));
        }
        is_overdue
    }
}
