//! Checks that a request outlasts its policy exactly as long as all shards may still reject it.

use super::outcome::enough;
use super::{Check, START_US, World};
use crate::gather::{Failure, Outcome, Reason, ShardOutcome, ShardReport, Verdict};
use quorate_core::types::MonoInstant;
use std::time::Duration;

impl World<'_> {
    pub(super) fn judge_rejection(&self, outcome: &Outcome) -> Check {
        let (plan, shards) = (&self.scenario.plan, &outcome.report.shards);
        let is_lost_before = |time: Duration| {
            !enough(plan, |shard| {
                let shard = &shards[shard as usize];
                shard.outcome == ShardOutcome::Merged || shard.elapsed >= time
            })
        };
        if is_lost_before(outcome.elapsed) {
            let earlier = shards.iter().filter(|it| it.elapsed < outcome.elapsed);
            must!(
                plan.awaits_rejection && reject_alike(earlier),
                "the request continued although it could neither succeed nor be rejected"
            );
            must!(
                outcome.verdict == Verdict::Failed(Failure::InsufficientShards),
                "the wait changed the verdict to {:?}",
                outcome.verdict
            );
        }
        let start = MonoInstant(START_US * 1_000);
        for attempt in self.attempts.values() {
            must!(
                plan.idempotent || !is_lost_before(attempt.sent.saturating_duration_since(start)),
                "a call that is not idempotent was made for a request that had failed"
            );
        }
        let may_wait = plan.idempotent || shards.iter().all(|it| it.attempts > 0);
        let is_abandoned = |shard: &ShardReport| shard.outcome == ShardOutcome::Unneeded;
        if plan.awaits_rejection && may_wait && shards.iter().any(is_abandoned) {
            let is_possible = reject_alike(shards.iter().filter(|it| !is_abandoned(it)));
            must!(
                !is_possible,
                "the request ended although all shards could still reject it"
            );
        }
        Ok(())
    }
}

fn reject_alike<'a>(mut shards: impl Iterator<Item = &'a ShardReport>) -> bool {
    let first = shards.next().and_then(|it| it.reason);
    matches!(first, Some(Reason::Status(400..=499))) && shards.all(|it| it.reason == first)
}
