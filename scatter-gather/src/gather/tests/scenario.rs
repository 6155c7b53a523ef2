//! Generates random requests.

use crate::gather::{Covered, HedgePolicy, MapId, Nested, Plan, Policy, Reason, ShardPlan, Share};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use quorate_core::types::MonoInstant;
use std::sync::Arc;
use std::time::Duration;

/// The behavior of a leaf in one call. Each call uses the next entry of the script.
#[derive(Clone, Debug)]
pub(crate) struct Act {
    pub(crate) after_us: u64,
    pub(crate) end: End,
    /// Whether the answer arrives even if the call was cancelled.
    pub(crate) stubborn: bool,
    /// Whether the merger rejects this answer.
    pub(crate) refused: bool,
    /// Additional bytes of the answer, for replays over sockets.
    pub(crate) drip: u64,
    /// Whether a gate reports that the call waits, and whether it then reports its start. Both happen before `after_us`.
    pub(crate) notices: (bool, bool),
}

#[derive(Clone, Debug)]
pub(crate) enum End {
    Whole,
    Partial,
    /// An inner node that covers these leaves of this version of a shared map.
    Nested {
        leaves: Vec<u8>,
        missing: u8,
        version: u64,
    },
    Failed(Reason),
    Hang,
}

#[derive(Clone, Debug)]
pub(crate) struct Scenario {
    pub(crate) plan: Plan,
    pub(crate) burst: u32,
    pub(crate) ratio: Share,
    /// The latency threshold that the balancer reports, by replica.
    pub(crate) late_after_us: Vec<Option<u64>>,
    pub(crate) p50_us: u64,
    pub(crate) script: Vec<Act>,
    /// When the client cancels the request, for replays over sockets.
    pub(crate) cancel_us: Option<u64>,
    /// The delay of timers.
    pub(crate) timer_lag_us: u64,
}

fn shard() -> impl Strategy<Value = ShardPlan> {
    (0..4_u8, 1..5_u32, prop::bool::weighted(0.1)).prop_map(|(replicas, weight, required)| {
        ShardPlan {
            replicas,
            weight,
            required,
        }
    })
}

fn policy(shards: u32) -> impl Strategy<Value = Policy> {
    (
        option::weighted(0.3, 1..=shards),
        option::weighted(0.3, (0..=1_000_000_u32).prop_map(Share::ppm)),
        option::weighted(0.3, 1..=shards),
        prop::bool::weighted(0.2),
    )
        .prop_map(|(quorum, coverage, first, until_deadline)| Policy {
            quorum,
            coverage,
            first,
            until_deadline,
        })
}

fn hedge() -> impl Strategy<Value = HedgePolicy> {
    (any::<bool>(), 1..20_000_u64, 1..=2_u8, 0..=1_u8).prop_map(
        |(quantile, delay_us, hedges_max, all)| HedgePolicy {
            hedges_max,
            late_together_max: Share::ppm(if all == 1 { 1_000_000 } else { 200_000 }),
            ..if quantile {
                HedgePolicy::quantile(Share::ppm(950_000))
            } else {
                HedgePolicy::delay(Duration::from_micros(delay_us))
            }
        },
    )
}

fn end() -> impl Strategy<Value = End> {
    let reason = prop::sample::select(vec![
        Reason::Connect,
        Reason::Reset,
        Reason::Truncated,
        Reason::Truncated,
        Reason::Status(404),
        Reason::Status(500),
        Reason::Pushback,
        Reason::ContentType,
    ]);
    prop_oneof![
        6 => Just(End::Whole),
        1 => Just(End::Partial),
        1 => (vec(0..6_u8, 0..3), 0..2_u8, prop::sample::select(vec![1_u64, 1, 1, 2]))
            .prop_map(|(leaves, missing, version)| End::Nested { leaves, missing, version }),
        3 => reason.prop_map(End::Failed),
        1 => Just(End::Hang),
    ]
}

fn act() -> impl Strategy<Value = Act> {
    (
        prop_oneof![4 => 1..10_000_u64, 1 => 1..80_000_u64],
        end(),
        any::<bool>(),
        prop::bool::weighted(0.1),
        prop_oneof![9 => 0..1_000_u64, 1 => 0..5_000_u64],
        (any::<bool>(), prop::bool::weighted(0.8)),
    )
        .prop_map(|(after_us, end, stubborn, refused, drip, notices)| Act {
            notices,
            after_us,
            end,
            stubborn,
            refused,
            drip,
        })
}

pub(crate) fn scenario() -> impl Strategy<Value = Scenario> {
    vec(shard(), 1..12)
        .prop_flat_map(|shards| {
            let count = u32::try_from(shards.len()).unwrap();
            (Just(shards), policy(count))
        })
        .prop_flat_map(|(shards, policy)| {
            let plan = (
                1..60_000_u64,
                0..5_000_u64,
                option::weighted(0.7, hedge()),
                prop::bool::weighted(0.8),
                1..=Plan::ATTEMPTS_MAX,
                option::weighted(0.2, 1..20_000_u64),
                prop_oneof![Just(16_u32), 1..8_u32],
                any::<bool>(),
            )
                .prop_map(
                    move |(
                        deadline,
                        reserve,
                        hedge,
                        idempotent,
                        attempts,
                        timeout,
                        calls,
                        tied,
                    )| Plan {
                        tied,
                        policy,
                        reserve: Duration::from_micros(reserve),
                        hedge,
                        idempotent,
                        attempts_max: attempts,
                        attempt_timeout: timeout.map(Duration::from_micros),
                        calls_max: calls,
                        covered_max: 8,
                        ..Plan::new(
                            map("top", 7),
                            shards.clone(),
                            MonoInstant((START_US + deadline) * 1_000),
                        )
                    },
                );
            (
                plan,
                0..4_u32,
                (0..200_000_u32).prop_map(Share::ppm),
                vec(option::weighted(0.8, 1..20_000_u64), 4),
                0..5_000_u64,
                vec(act(), 1..40),
                option::weighted(0.1, 0..60_000_u64),
                prop_oneof![2 => Just(0_u64), 1 => 0..2_000_u64],
                any::<bool>(),
            )
        })
        .prop_map(
            |(
                plan,
                burst,
                ratio,
                late_after_us,
                p50_us,
                script,
                cancel_us,
                timer_lag_us,
                awaits_rejection,
            )| {
                Scenario {
                    plan: Plan {
                        awaits_rejection,
                        ..plan
                    },
                    burst,
                    ratio,
                    late_after_us,
                    p50_us,
                    script,
                    cancel_us,
                    timer_lag_us,
                }
            },
        )
}

/// Returns requests whose calls are mostly rejected with the same status, which is rare in [`scenario`].
pub(super) fn mostly_rejected() -> impl Strategy<Value = Scenario> {
    let status = prop::sample::select(vec![400_u16, 404, 408]);
    let rejects = vec(prop::bool::weighted(0.9), 40);
    (scenario(), status, rejects).prop_map(|(mut scenario, status, rejects)| {
        for shard in Arc::make_mut(&mut scenario.plan.shards) {
            shard.replicas = shard.replicas.max(1);
        }
        for (act, rejects) in scenario.script.iter_mut().zip(rejects) {
            if rejects {
                act.end = End::Failed(Reason::Status(status));
            }
        }
        scenario
    })
}

/// The start time of random requests.
pub(crate) const START_US: u64 = 1_000_000;

pub(super) fn map(name: &str, version: u64) -> MapId {
    MapId {
        name: Arc::from(name),
        version,
    }
}

/// Returns the report of an inner node with these leaves.
pub(super) fn nested(leaves: &[u8], missing: u8, version: u64) -> Nested {
    let mut report = Nested {
        covered: vec![Covered {
            map: Arc::from("inner"),
            version,
            shards: leaves.iter().map(|l| Arc::from(l.to_string())).collect(),
        }],
        ..Nested::default()
    };
    report.leaves.merged = leaves.len() as u64;
    report.leaves.failed = u64::from(missing);
    report.leaves.planned = report.leaves.merged + report.leaves.failed;
    report
}
