//! The gather engine: a pure state machine for one request.
//!
//! A driver passes an [`Input`] to [`Gather::step`] and executes the [`Output`]s in their order. The engine has no clock, no
//! randomness and no I/O, and it never sees the body of an answer. It calls the balancer and the merger through
//! [`GatherHandler`]. Equal inputs and equal results of these calls give equal outputs.
//!
//! ```text
//! Start ──▶ choose a replica ──▶ Call
//! Reply ──▶ merge the answer ──▶ Cancel the other calls of the shard
//! Failed ─▶ choose another replica ──▶ Call
//! Queued ─▶ choose another replica ──▶ Call, which is tied to the waiting one
//! Started ▶ Cancel the tied call
//! Timer ──▶ a hedge (Call), a timeout (Cancel), or the end (Finish)
//! ```
//!
//! The engine decides *that* a shard is called, and it excludes the replicas that this request has tried. The balancer decides
//! *which* of the others is called and returns its latency. The engine omits a hedge or a retry if less time is left than the
//! median latency of that replica, or if the budget for such calls is empty.
//!
//! **Invariants**, whatever the order of the inputs (see `gather/tests`):
//!
//! - A shard is merged at most once, and never after [`Output::Finish`].
//! - planned = merged + failed + timed_out + skipped + unneeded.
//! - An answer is complete only if every planned shard was merged whole. An answer without merged shards is an error.
//! - [`Output::Finish`] comes exactly once, at the latest with the first input at or after the cutoff, which is the
//!   deadline minus the reserve for the merge.
//! - An input for an attempt that has ended is ignored.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod budget;
mod engine;
mod hedge;
mod ids;
mod io;
mod latency_histogram;
mod nested;
mod plan;
pub mod planted;
mod policy;
mod reason;
mod report;

pub use budget::{Budget, Budgets};
pub use engine::Gather;
pub use hedge::{HedgePolicy, Trigger};
pub use ids::{AttemptId, Replica, ReplicaSet, ShardIndex};
pub use io::{CallKind, GatherHandler, Input, LeafCall, Output, ReplicaChoice, ReplyCompleteness};
pub use latency_histogram::LatencyHistogram;
pub use nested::{Covered, Nested};
pub use plan::{MapId, Plan, ShardPlan};
pub use policy::{Policy, Share};
pub use reason::Reason;
pub use report::{
    CallStats, Counts, Failure, GatherReport, Outcome, ShardOutcome, ShardReport, Verdict,
};

#[cfg(test)]
pub(crate) mod tests;
