//! The interface of the engine. An *attempt* is one call to a leaf. The *cutoff* is the time at which the engine stops waiting
//! for answers.

use super::ids::{AttemptId, Replica, ReplicaSet, ShardIndex};
use super::nested::Nested;
use super::reason::Reason;
use super::report::Outcome;
use quorate_core::types::MonoInstant;
use std::time::Duration;

/// The completeness of an answer, according to the leaf.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ReplyCompleteness {
    /// The answer is complete. This is assumed if a service reports nothing.
    #[default]
    Whole,
    /// Parts are missing.
    Partial,
    /// The report of an inner node about the leaves below it.
    Nested(Box<Nested>),
}

/// An event for the engine. An input for an attempt that has ended is ignored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// The request starts. This is the first input.
    Start,
    /// A successful answer has arrived completely. The engine merges it during this step, or never.
    Reply {
        /// The attempt.
        attempt: AttemptId,
        /// The reported completeness.
        completeness: ReplyCompleteness,
    },
    /// A call has failed.
    Failed {
        /// The attempt.
        attempt: AttemptId,
        /// The reason. [`Reason::Pushback`] stops hedging.
        reason: Reason,
    },
    /// A call waits in the queue of a gate.
    Queued(AttemptId),
    /// A gate has passed a call to its leaf.
    Started(AttemptId),
    /// The time of the last [`Output::SetTimer`] has come. Additional timers are harmless.
    Timer,
}

/// An instruction for the driver.
#[derive(Debug)]
pub enum Output {
    /// Call a leaf. The call ends with [`Input::Reply`] or [`Input::Failed`], unless it is cancelled.
    Call(LeafCall),
    /// Cancel this call. The engine expects no input for it.
    Cancel(AttemptId),
    /// Send [`Input::Timer`] at this time or later. This replaces the time of an earlier output.
    SetTimer {
        /// The time.
        at: MonoInstant,
    },
    /// Finish the merge and respond. This is the last output.
    Finish(Box<Outcome>),
}

/// The kind of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallKind {
    /// The first call for its shard.
    Primary,
    /// A call that replaces a failed one.
    Retry,
    /// An additional call while the previous one is late. The leaf receives the hedge with a low priority.
    Hedge,
    /// An additional call while the previous one waits at a gate. The two are *tied*: when one starts, the other is cancelled.
    Twin,
}

impl CallKind {
    /// Returns the name in answers and metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Primary => "primary",
            Self::Retry => "retry",
            Self::Hedge => "hedge",
            Self::Twin => "twin",
        }
    }
}

/// A call to a leaf.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeafCall {
    /// The number of the call within the request.
    pub attempt: AttemptId,
    /// The shard.
    pub shard: ShardIndex,
    /// The replica.
    pub replica: Replica,
    /// The kind of the call.
    pub kind: CallKind,
    /// When the call is made.
    pub sent: MonoInstant,
    /// The time until the cutoff, which the leaf receives as its deadline.
    pub remaining: Duration,
}

/// A replica that a balancer offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaChoice {
    /// The replica.
    pub replica: Replica,
    /// Its median latency, or zero if unknown. A retry or hedge is not sent if less time is left.
    pub p50: Duration,
    /// The latency after which a call is late, if known.
    pub late_after: Option<Duration>,
}

/// The balancer and the merger of a request.
pub trait GatherHandler {
    /// Returns a replica of a shard that is not `excluded`, if there is one. A replica that was ejected for its failures is
    /// offered only if there is no other.
    fn choose(
        &mut self,
        now: MonoInstant,
        shard: ShardIndex,
        excluded: ReplicaSet,
        kind: CallKind,
    ) -> Option<ReplicaChoice>;

    /// Merges the answer of the [`Input::Reply`] of this step.
    ///
    /// # Errors
    /// The reason why the merger rejected the answer. The state of the merger must then be unchanged.
    fn merge(&mut self, attempt: AttemptId, shard: ShardIndex) -> Result<(), Reason>;

    /// Discards the answer of the [`Input::Reply`] of this step, which the engine has rejected for the leaves that it lists.
    fn discard(&mut self, _attempt: AttemptId, _reason: Reason) {}
}
