//! The records of the engine: one for each shard, each attempt, and each timer.

use crate::gather::{AttemptId, CallKind, Replica, ReplicaSet, ShardOutcome, ShardReport};
use quorate_core::types::MonoInstant;
use std::time::Duration;

/// The state of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ShardState {
    /// It waits for its first call.
    Idle,
    /// It was called and has no outcome.
    Open,
    /// It has an outcome.
    Final,
}

/// One planned shard.
#[derive(Clone, Copy, Debug)]
pub(super) struct ShardRecord {
    pub(super) state: ShardState,
    /// The replicas that were called, except those of the calls in `untied`.
    pub(super) tried: ReplicaSet,
    /// The number of calls in flight.
    pub(super) in_flight: u8,
    /// The number of tied calls that have ended without reaching their leaf.
    pub(super) untied: u8,
    /// Whether one of its calls was late.
    pub(super) late: bool,
    /// The newest attempt. Each attempt refers to the previous one.
    pub(super) newest: Option<AttemptId>,
    pub(super) report: ShardReport,
}

impl ShardRecord {
    pub(super) const IDLE: Self = Self {
        state: ShardState::Idle,
        tried: ReplicaSet::EMPTY,
        in_flight: 0,
        untied: 0,
        late: false,
        newest: None,
        report: ShardReport {
            outcome: ShardOutcome::Unneeded,
            reason: None,
            partial: false,
            attempts: 0,
            hedges: 0,
            connect_failures: 0,
            replica: None,
            elapsed: Duration::ZERO,
        },
    };
}

/// One call.
#[derive(Clone, Copy, Debug)]
pub(super) struct AttemptRecord {
    pub(super) shard: u32,
    pub(super) kind: CallKind,
    pub(super) in_flight: bool,
    /// Whether it has been late.
    pub(super) late: bool,
    pub(super) replica: Replica,
    /// The previous attempt for the same shard.
    pub(super) previous: Option<AttemptId>,
    /// The attempt to cancel when this one starts.
    pub(super) tied: Option<AttemptId>,
    pub(super) sent: MonoInstant,
}

/// A timer for an attempt, ordered by time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct EngineTimer {
    pub(super) at: MonoInstant,
    pub(super) kind: TimerKind,
    pub(super) attempt: AttemptId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TimerKind {
    /// The attempt is late.
    Late,
    /// The attempt has exceeded its timeout.
    Expired,
}
