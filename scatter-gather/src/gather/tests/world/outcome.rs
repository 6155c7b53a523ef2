//! Checks each merged answer, and the result.

use super::{Check, START_US, World, value};
use crate::gather::{Outcome, Plan, Reason, ReplyCompleteness, ShardOutcome, Verdict};
use quorate_core::types::MonoInstant;
use std::time::Duration;

impl World<'_> {
    /// Merges an answer. Returns false to reject it.
    pub(super) fn merged(&mut self, attempt: u32, shard: u32) -> Result<bool, String> {
        let completeness = self
            .staged
            .remove(&attempt)
            .ok_or("merged without an answer")?;
        must!(self.outcome.is_none(), "merged after the answer");
        must!(
            !self.merged.contains_key(&shard),
            "shard {shard} was merged twice"
        );
        if self.attempts[&attempt].act.refused {
            return Ok(false);
        }
        let mut partial = completeness == ReplyCompleteness::Partial;
        if let ReplyCompleteness::Nested(nested) = completeness {
            partial = nested.partial || nested.leaves.planned != nested.leaves.merged;
            let version = nested.covered[0].version;
            if !nested.covered[0].shards.is_empty() {
                let before = *self.inner_version.get_or_insert(version);
                must!(before == version, "two versions of one map were added");
            }
            for leaf in &nested.covered[0].shards {
                must!(
                    self.inner.insert(leaf.parse().unwrap()),
                    "leaf {leaf} counts twice"
                );
            }
        }
        self.merged.insert(shard, (partial, value(shard)));
        self.sum += value(shard);
        Ok(true)
    }

    pub(super) fn finished(&mut self, outcome: Outcome) -> Check {
        must!(self.outcome.is_none(), "a second answer");
        for (number, attempt) in &self.attempts {
            must!(!attempt.live, "attempt {number} continues after the answer");
        }
        self.unjustified.clear();
        self.outcome = Some((outcome, self.now));
        Ok(())
    }

    pub(super) fn check_outcome(&self, outcome: &Outcome, end: MonoInstant) -> Check {
        let plan = &self.scenario.plan;
        let report = &outcome.report;
        let late = end.saturating_duration_since(plan.cutoff());
        let lag = Duration::from_micros(self.scenario.timer_lag_us + 1);
        let early = plan.cutoff() > MonoInstant(START_US * 1_000);
        must!(
            !early || late <= lag,
            "the answer came {late:?} after the cutoff"
        );
        must!(report.counts.adds_up(), "the report does not add up");
        must!(
            report.shards.len() == plan.shards.len(),
            "a shard is missing in the report"
        );
        let mut sum = 0;
        for (shard, line) in (0_u32..).zip(&report.shards) {
            let here = self.merged.get(&shard);
            must!(
                (line.outcome == ShardOutcome::Merged) == here.is_some(),
                "shard {shard}: {line:?}, merger: {here:?}"
            );
            must!(
                line.reason.is_none() == here.is_some(),
                "shard {shard} without a reason"
            );
            must!(
                here.is_none_or(|h| h.0 == line.partial),
                "shard {shard}: whose part is missing?"
            );
            let sends = self
                .attempts
                .values()
                .filter(|it| it.shard == shard)
                .count();
            must!(
                usize::from(line.attempts) == sends,
                "shard {shard} had {sends} calls, not {}",
                line.attempts
            );
            must!(
                line.outcome != ShardOutcome::Skipped || sends == 0,
                "shard {shard} was called but is reported as skipped"
            );
            must!(
                line.outcome != ShardOutcome::Skipped || line.reason == Some(Reason::Deadline),
                "shard {shard} was not needed but is reported as skipped: {line:?}"
            );
            if line.outcome == ShardOutcome::Merged {
                sum += value(shard);
            }
        }
        must!(
            sum == self.sum,
            "the sum is {} and should be {sum}",
            self.sum
        );
        let whole = self.merged.len() == plan.shards.len() && self.merged.values().all(|m| !m.0);
        must!(
            outcome.complete() <= whole,
            "a complete answer with a missing shard"
        );
        must!(
            !self.merged.is_empty() || matches!(outcome.verdict, Verdict::Failed(_)),
            "an answer without merged shards"
        );
        self.judge_rejection(outcome)?;
        self.judge_policy(plan, outcome)
    }

    fn judge_policy(&self, plan: &Plan, outcome: &Outcome) -> Check {
        let enough = enough(plan, |shard| self.merged.contains_key(&shard));
        match outcome.verdict {
            Verdict::Complete | Verdict::Partial => must!(enough, "the policy is not met"),
            Verdict::Failed(_) => must!(!enough, "an error although the policy is met"),
        }
        Ok(())
    }
}

/// Returns whether the shards for which `has` is true meet the policy.
pub(super) fn enough(plan: &Plan, has: impl Fn(u32) -> bool) -> bool {
    let shards = plan.shards.iter().zip(0_u32..);
    let weight = |all: bool| -> u64 {
        let counted = shards.clone().filter(|(_, i)| all || has(*i));
        counted.map(|(s, _)| u64::from(s.weight)).sum()
    };
    let required = shards.clone().all(|(s, i)| !s.required || has(i));
    let merged = shards.clone().filter(|(_, i)| has(*i)).count();
    let policy = plan.policy;
    let floor = if policy == crate::gather::Policy::ALL {
        plan.shards.len()
    } else if let Some(quorum) = policy.quorum {
        quorum as usize
    } else if policy.coverage.is_none() && !policy.until_deadline {
        policy.first.map_or(1, |first| first as usize)
    } else {
        1
    };
    let min = policy.coverage.unwrap_or_default();
    required && merged >= floor && weight(false) >= min.part_up(weight(true))
}
