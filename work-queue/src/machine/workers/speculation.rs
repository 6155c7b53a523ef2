//! Speculative copies. An idempotent job that runs for unusually long is a *straggler*. An idle worker runs a second attempt of
//! it, the *copy*.
//!
//! The first completion is the outcome of the job. The other lease is revoked, but counts toward the concurrency limits until it
//! has ended. A budget limits the number of copies: each ordinary attempt earns *credit*, and each copy spends it.

use super::requester::Requester;
use crate::machine::advance::Alarm;
use crate::machine::queues::limit::round_up;
use crate::machine::state::rows::{Job, QueueId};
use crate::machine::state::store::{Ctx, QueueStateMachine};
use crate::machine::types::{JobId, State};
use quorate_core::types::LogTime;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// The maximum number of durations that are stored, and the minimum number that is needed to compute a threshold.
const DURATIONS_MAX: usize = 100;
const DURATIONS_MIN: usize = 5;

/// The credit that a copy costs. A queue begins with the credit for one copy, and can save up for at most ten.
const COPY_COST: u64 = 1_000_000;
const CREDIT_MAX: u64 = 10 * COPY_COST;

/// Maximum number of stragglers that a request examines to find one that its worker can run.
const SEARCH_MAX: usize = 100;

/// The state from which a queue decides which attempts are stragglers, and whether it can afford a copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::machine) struct Stragglers {
    /// The durations of the last completed attempts of idempotent jobs.
    durations_ms: VecDeque<u64>,
    /// The configured quantile of these durations. An attempt that runs longer is a straggler.
    threshold_ms: Option<u64>,
    /// The attempts that began before this time are stragglers.
    before: LogTime,
    credit: u64,
}

impl Job {
    /// Returns the start of the running attempt if it may get a copy.
    pub(in crate::machine) fn copyable(&self) -> Option<LogTime> {
        let execution = self
            .execution
            .as_ref()
            .filter(|_| self.state == State::Leased)?;
        let may = self.sharing().idempotent
            && execution.copy_attempt == 0
            && execution.grant?.revoking.is_none();
        may.then_some(self.at)
    }
}

impl QueueStateMachine {
    /// Returns the oldest straggler that a worker may copy.
    pub(in crate::machine) fn next_straggler(
        &self,
        queue: QueueId,
        requester: &Requester<'_>,
    ) -> Option<JobId> {
        let (row, index, policy) = (self.queue(queue), self.index(queue), self.policy(queue));
        if row.stragglers.credit < COPY_COST || !requester.health.is_good() {
            return None;
        }
        let may_copy = |id: &JobId| {
            let (job, sharing) = (self.job(*id), self.job(*id).sharing());
            let key = job.keys().and_then(|keys| keys.concurrency);
            !self.is_cancelled(job)
                && job
                    .grants()
                    .all(|grant| *self.worker_of(grant.session) != *requester.name)
                && requester.fits(&sharing.requires)
                && key.is_none_or(|key| policy.allows(Some(key), index.lanes.live_leases(key)))
        };
        let stragglers = index.copyable.iter();
        stragglers
            .take_while(|(started, _)| *started < row.stragglers.before)
            .take(SEARCH_MAX)
            .map(|(_, id)| *id)
            .find(may_copy)
    }

    /// Subtracts the cost of a copy from the credit, or adds the credit that an ordinary attempt earns.
    pub(in crate::machine) fn count_attempt(&mut self, queue: QueueId, is_copy: bool) {
        if let Some(speculation) = self.queue(queue).settings.speculation {
            let credit = &mut self.queue_mut(queue).stragglers.credit;
            *credit = match is_copy {
                true => *credit - COPY_COST,
                false => CREDIT_MAX
                    .min(credit.saturating_add(round_up(speculation.budget * COPY_COST as f64))),
            };
        }
    }

    /// Records the duration of a completed attempt of an idempotent job.
    pub(super) fn record_duration(&mut self, queue: QueueId, duration_ms: u64) {
        if self.queue(queue).settings.speculation.is_some() {
            let durations = &mut self.queue_mut(queue).stragglers.durations_ms;
            if durations.len() == DURATIONS_MAX {
                durations.pop_front();
            }
            durations.push_back(duration_ms);
            self.update_threshold(queue);
        }
    }

    fn update_threshold(&mut self, queue: QueueId) {
        let row = self.queue_mut(queue);
        let mut durations = Vec::from(row.stragglers.durations_ms.clone());
        let speculation = row
            .settings
            .speculation
            .filter(|_| durations.len() >= DURATIONS_MIN);
        row.stragglers.threshold_ms = speculation.map(|speculation| {
            let rank = round_up(speculation.quantile * durations.len() as f64);
            let rank = usize::try_from(rank)
                .unwrap_or(usize::MAX)
                .clamp(1, durations.len());
            *durations.select_nth_unstable(rank - 1).1
        });
        self.update_straggler_alarm(queue);
    }

    /// Resets the durations and the credit after a change of the speculation settings.
    pub(in crate::machine) fn reset_stragglers(&mut self, queue: QueueId) {
        let row = self.queue_mut(queue);
        let has_budget = row.settings.speculation.is_some_and(|it| it.budget > 0.0);
        row.stragglers = Stragglers {
            credit: if has_budget { COPY_COST } else { 0 },
            ..Stragglers::default()
        };
        self.update_straggler_alarm(queue);
    }

    /// Sets the alarm to the time at which the next attempt becomes a straggler.
    pub(in crate::machine) fn update_straggler_alarm(&mut self, queue: QueueId) {
        let stragglers = &self.queue(queue).stragglers;
        let due = stragglers.threshold_ms.and_then(|ms| {
            let mut others = self
                .index(queue)
                .copyable
                .iter_from(&(stragglers.before, JobId(0)));
            Some(others.next()?.0.saturating_add_ms(ms.saturating_add(1)))
        });
        let old = std::mem::replace(&mut self.index_mut(queue).straggler_alarm, due);
        self.move_alarm(old, due, || Alarm::Stragglers(queue));
    }

    /// Handles the alarm: marks the attempts that have exceeded the threshold as stragglers, and wakes waiting workers.
    pub(in crate::machine) fn mark_stragglers(&mut self, ctx: &mut Ctx<'_>, queue: QueueId) {
        let stragglers = &mut self.queue_mut(queue).stragglers;
        stragglers.before = LogTime(
            ctx.time
                .0
                .saturating_sub(stragglers.threshold_ms.unwrap_or(0)),
        );
        self.update_straggler_alarm(queue);
        self.emit_ready(ctx, queue);
    }
}
