//! The plan of one request.

use super::hedge::HedgePolicy;
use super::policy::Policy;
use quorate_core::types::MonoInstant;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// A version of a map of shards. Answers of different versions are not merged.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema), schema(as = MapLine))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapId {
    /// The name of the map, which is unique in the tree.
    #[cfg_attr(feature = "server", schema(value_type = String))]
    pub name: Arc<str>,
    /// The version.
    pub version: u64,
}

/// One shard of a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardPlan {
    /// The number of replicas, at most [`super::ReplicaSet::REPLICAS_MAX`].
    pub replicas: u8,
    /// The shard's relative amount of data, which the policy `coverage` uses. The minimum is 1.
    pub weight: u32,
    /// Whether the request fails without this shard.
    pub required: bool,
}

impl ShardPlan {
    /// Returns a shard with the weight 1 that is not required.
    pub const fn new(replicas: u8) -> Self {
        Self {
            replicas,
            weight: 1,
            required: false,
        }
    }
}

/// The plan of one request. [`crate::definition::FanoutSpec::check`] checks its values.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The map of the shards.
    pub map: MapId,
    /// The shards in the order of the map.
    pub shards: Arc<[ShardPlan]>,
    /// The policy, which determines when the request ends.
    pub policy: Policy,
    /// When the client must have the answer.
    pub deadline: MonoInstant,
    /// The time before the deadline that is reserved for merging and responding.
    pub reserve: Duration,
    /// The hedging policy, if calls are hedged. In a tree, only the level above the leaves hedges.
    pub hedge: Option<HedgePolicy>,
    /// Whether a call that waits at a gate gets a twin.
    pub tied: bool,
    /// Whether a call may be repeated. Otherwise, there are no hedges, twins and retries.
    pub idempotent: bool,
    /// The maximum number of calls for one shard, from 1 to [`Plan::ATTEMPTS_MAX`]. A call that is cancelled for its tie does not count.
    pub attempts_max: u8,
    /// The timeout of a call.
    pub attempt_timeout: Option<Duration>,
    /// The maximum number of calls in flight, at least 1. Other shards wait until a call has ended, so that large
    /// answers fit into memory. Hedges and retries do not wait. They are omitted if the limit is reached.
    pub calls_max: u32,
    /// The maximum number of leaves that nested answers may list.
    pub covered_max: u32,
    /// Whether a request that can no longer meet its policy continues while all shards may still reject it with the same
    /// 4xx status other than 429.
    pub awaits_rejection: bool,
}

impl Plan {
    /// The maximum of `attempts_max`, as in gRPC's retry design (A6).
    pub const ATTEMPTS_MAX: u8 = 5;
    /// The default of `attempts_max`: the first call, a hedge and a retry.
    pub const ATTEMPTS_DEFAULT: u8 = 3;

    /// Creates a plan that waits for all shards, without hedges and retries.
    pub fn new(map: MapId, shards: impl Into<Arc<[ShardPlan]>>, deadline: MonoInstant) -> Self {
        Self {
            map,
            shards: shards.into(),
            policy: Policy::ALL,
            deadline,
            reserve: Duration::ZERO,
            hedge: None,
            tied: false,
            idempotent: false,
            attempts_max: Self::ATTEMPTS_DEFAULT,
            attempt_timeout: None,
            calls_max: 4_096,
            covered_max: 100_000,
            awaits_rejection: false,
        }
    }

    /// Returns the time at which waiting ends: the deadline minus the reserve.
    pub fn cutoff(&self) -> MonoInstant {
        let reserve = u64::try_from(self.reserve.as_nanos()).unwrap_or(u64::MAX);
        MonoInstant(self.deadline.0.saturating_sub(reserve))
    }
}
