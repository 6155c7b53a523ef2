//! Examples of a shard with two replicas, whose tie must not cost it a hedge or a retry.

use super::scenario::map;
use crate::gather::{
    AttemptId, Budget, Budgets, CallKind, Gather, GatherHandler, HedgePolicy, Input, Output, Plan,
    Reason, Replica, ReplicaChoice, ReplicaSet, ShardIndex, ShardPlan,
};
use quorate_core::types::MonoInstant;
use std::time::Duration;

struct TwoReplicas;

impl GatherHandler for TwoReplicas {
    fn choose(
        &mut self,
        _: MonoInstant,
        _: ShardIndex,
        excluded: ReplicaSet,
        _: CallKind,
    ) -> Option<ReplicaChoice> {
        Some(ReplicaChoice {
            replica: (0..2).map(Replica).find(|it| !excluded.contains(*it))?,
            p50: Duration::ZERO,
            late_after: None,
        })
    }

    fn merge(&mut self, _: AttemptId, _: ShardIndex) -> Result<(), Reason> {
        Ok(())
    }
}

/// Ties two calls, passes these inputs at their milliseconds, and returns the kind, the replica and the time of each further call.
fn calls_after(inputs: &[(u64, Input)]) -> Vec<(CallKind, u8, u64)> {
    let mut gather = Gather::new(Plan {
        tied: true,
        idempotent: true,
        hedge: Some(HedgePolicy::delay(Duration::from_millis(10))),
        attempts_max: 2,
        ..Plan::new(map("top", 1), [ShardPlan::new(2)], MonoInstant(u64::MAX))
    });
    let (budget, mut out) = (Budget::retries(), Vec::new());
    let budgets = Budgets {
        hedges: &budget,
        retries: &budget,
    };
    for (ms, input) in [(0, Input::Start), (1, Input::Queued(AttemptId(0)))]
        .iter()
        .chain(inputs)
    {
        gather.step(
            MonoInstant(ms * 1_000_000),
            input.clone(),
            budgets,
            &mut TwoReplicas,
            &mut out,
        );
    }
    let calls = out.iter().filter_map(|output| match output {
        Output::Call(call) => Some((call.kind, call.replica.0, call.sent.0 / 1_000_000)),
        _ => None,
    });
    let mut calls = Vec::from_iter(calls);
    let further = calls.split_off(2);
    assert_eq!(calls, [(CallKind::Primary, 0, 0), (CallKind::Twin, 1, 1)]);
    further
}

#[test]
fn a_call_that_became_late_in_the_queue_is_hedged_after_its_start() {
    let started = Input::Started(AttemptId(0));
    let inputs = [
        (20, Input::Timer),
        (30, started),
        (59, Input::Timer),
        (60, Input::Timer),
    ];
    assert_eq!(calls_after(&inputs), [(CallKind::Hedge, 1, 60)]);
}

#[test]
fn a_rejected_twin_leaves_its_replica_for_the_retry() {
    let failed = |attempt, reason| Input::Failed {
        attempt: AttemptId(attempt),
        reason,
    };
    let inputs = [
        (2, failed(1, Reason::Pushback)),
        (5, failed(0, Reason::Reset)),
    ];
    assert_eq!(calls_after(&inputs), [(CallKind::Retry, 1, 5)]);
}
