//! Determines the outcome of each shard, applies the policy, and ends the request.

use super::records::ShardState;
use super::{Gather, Step};
use crate::gather::planted::{self, Bug};
use crate::gather::{
    Counts, Failure, GatherReport, Outcome, Output, Policy, Reason, ShardOutcome, Verdict,
};
use quorate_core::types::MonoInstant;

impl Gather {
    /// Records the outcome of a shard.
    pub(super) fn settle(
        &mut self,
        now: MonoInstant,
        shard: u32,
        outcome: ShardOutcome,
        reason: Option<Reason>,
    ) {
        let record = &mut self.shards[shard as usize];
        match record.state {
            ShardState::Idle => self.tally.idle -= 1,
            ShardState::Open => self.tally.open -= 1,
            ShardState::Final => return,
        }
        record.state = ShardState::Final;
        record.report.outcome = outcome;
        record.report.reason = reason;
        record.report.elapsed = now.saturating_duration_since(self.started);
        let plan = &self.plan.shards[shard as usize];
        let weight = u64::from(plan.weight);
        if outcome == ShardOutcome::Merged {
            self.tally.merged += 1;
            self.tally.merged_weight += weight;
            self.tally.merged_partial += u32::from(record.report.partial);
            self.tally.required_missing -= u32::from(plan.required);
        } else {
            let is_common = self.tally.lost == 0 || self.tally.common_reason == reason;
            self.tally.common_reason = reason.filter(|_| is_common);
            self.tally.lost += 1;
            self.tally.lost_weight += weight;
            self.tally.required_lost += u32::from(plan.required);
        }
    }

    /// Ends the request if all shards have an outcome, or if the policy is met or can no longer be met.
    pub(super) fn end_if_decided(&mut self, step: &mut Step<'_>) {
        let t = &self.tally;
        if self.finished {
        } else if t.merged + t.lost == t.shards
            || !(self.minimum_reachable() || self.awaits_rejection())
        {
            self.finish(step, Reason::OutOfReach);
        } else if self.minimum_met() && self.may_stop(step.now) {
            self.finish(step, Reason::PolicyMet);
        }
    }

    /// Returns whether the request continues, even without a chance of an answer, because all shards may reject it alike.
    fn awaits_rejection(&self) -> bool {
        let t = &self.tally;
        self.plan.awaits_rejection
            && t.merged == 0
            && t.common_reason.is_some_and(Reason::is_rejection)
            // A better error does not justify the side effects of more calls.
            && (self.plan.idempotent || t.idle == 0)
    }

    /// Returns whether this number of shards with this weight is sufficient for an answer.
    fn suffices(&self, merged: u32, weight: u64) -> bool {
        let policy = &self.plan.policy;
        if merged == 0 {
            return false;
        }
        if *policy == Policy::ALL {
            return merged == self.tally.shards;
        }
        let minimum = match (policy.quorum, policy.coverage, policy.first) {
            (None, None, Some(first)) if !policy.until_deadline => first,
            (quorum, _, _) => quorum.unwrap_or(1),
        };
        let covered = policy
            .coverage
            .is_none_or(|coverage| weight >= coverage.part_up(self.tally.total_weight));
        merged >= minimum && covered
    }

    fn minimum_met(&self) -> bool {
        self.tally.required_missing == 0
            && self.suffices(self.tally.merged, self.tally.merged_weight)
    }

    fn minimum_reachable(&self) -> bool {
        let t = &self.tally;
        t.required_lost == 0 && self.suffices(t.shards - t.lost, t.total_weight - t.lost_weight)
    }

    /// Returns whether to stop waiting for missing shards. The caller has checked that all minimums of the policy are met.
    fn may_stop(&mut self, now: MonoInstant) -> bool {
        let policy = self.plan.policy;
        let met = *self.policy_met_at.get_or_insert(now);
        if policy.first.is_some_and(|first| self.tally.merged >= first) {
            return true;
        }
        if policy.until_deadline {
            return false;
        }
        let Some(coverage) = policy.coverage else {
            return policy.quorum.is_some() && policy.first.is_none();
        };
        let t = &self.tally;
        // The request waits for a part of the time that was left when the minimum was met. This part is the weight that may
        // still arrive, divided by the weight that the policy allows to be missing.
        let missing = t.total_weight - t.merged_weight - t.lost_weight;
        let missable = t.total_weight - coverage.part_up(t.total_weight);
        let left = u128::from(self.cutoff.0.saturating_sub(met.0));
        let wait = left * u128::from(missing.min(missable)) / u128::from(missable.max(1));
        let until = MonoInstant(met.0 + u64::try_from(wait).unwrap_or(u64::MAX));
        self.wait_until = Some(until);
        now >= until
    }

    /// Ends the request. `reason` applies to the shards without an outcome.
    pub(super) fn finish(&mut self, step: &mut Step<'_>, reason: Reason) {
        self.finished = true;
        // More time would not have helped a request that only waited for a rejection.
        let had_failed = self.awaits_rejection() && !self.minimum_reachable();
        for shard in 0..self.tally.shards {
            let outcome = match (reason, self.shards[shard as usize].state) {
                (_, ShardState::Final) => continue,
                (Reason::Deadline, ShardState::Idle) => ShardOutcome::Skipped,
                (Reason::Deadline, ShardState::Open) => ShardOutcome::TimedOut,
                _ => ShardOutcome::Unneeded,
            };
            self.cancel(shard, step.out);
            self.settle(step.now, shard, outcome, Some(reason));
        }
        let whole = self.tally.merged == self.tally.shards && self.tally.merged_partial == 0;
        let verdict = if !self.minimum_met() {
            Verdict::Failed(match reason {
                Reason::Deadline if !had_failed => Failure::DeadlineExceeded,
                _ => Failure::InsufficientShards,
            })
        } else if whole || planted::is_active(Bug::HoleIsComplete) {
            Verdict::Complete
        } else {
            Verdict::Partial
        };
        step.out.push(Output::Finish(Box::new(Outcome {
            verdict,
            report: self.report(),
            elapsed: step.now.saturating_duration_since(self.started),
        })));
    }

    fn report(&mut self) -> GatherReport {
        let mut counts = Counts::default();
        let mut leaves = Counts::default();
        for (shard, record) in (0..).zip(&self.shards) {
            counts.add(record.report.outcome);
            match self.inner_reports.get(&shard) {
                Some(nested) => leaves += nested.leaves,
                None => leaves.add(record.report.outcome),
            }
        }
        assert!(
            counts.adds_up() && counts.planned == self.plan.shards.len() as u64,
            "the report of a request adds up: {counts:?}"
        );
        GatherReport {
            map: self.plan.map.clone(),
            counts,
            leaves,
            covered: std::mem::take(&mut self.covered_leaves).into_covered(),
            shards: self.shards.iter().map(|record| record.report).collect(),
            calls: self.calls,
        }
    }
}
