//! The report of a request: the outcome of every planned shard, and the number of calls.
//!
//! The *cutoff* is the time at which a request stops waiting for answers.

use super::ids::Replica;
use super::nested::Covered;
use super::plan::MapId;
use super::reason::Reason;
use serde::{Deserialize, Serialize};
use std::ops::AddAssign;
use std::time::Duration;

/// The outcome of a planned shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum ShardOutcome {
    /// Its answer is in the result.
    Merged,
    /// Every call failed.
    Failed,
    /// There was no answer at the cutoff, or the last call exceeded its timeout.
    TimedOut,
    /// It was never called, because there was not enough time.
    Skipped,
    /// The policy was met without it, or could no longer be met.
    Unneeded,
}

impl ShardOutcome {
    /// Returns the name in answers and metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Merged => "merged",
            Self::Failed => "failed",
            Self::TimedOut => "timed_out",
            Self::Skipped => "skipped",
            Self::Unneeded => "unneeded",
        }
    }
}

/// The number of shards by outcome. `planned` is the sum of the others.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Counts {
    /// All planned shards.
    pub planned: u64,
    /// Shards in the result.
    pub merged: u64,
    /// Shards for which every call failed.
    pub failed: u64,
    /// Shards without an answer in time.
    pub timed_out: u64,
    /// Shards that were never called, because there was not enough time.
    pub skipped: u64,
    /// Shards that were not needed.
    pub unneeded: u64,
}

impl Counts {
    /// Counts one shard.
    pub fn add(&mut self, outcome: ShardOutcome) {
        self.planned += 1;
        match outcome {
            ShardOutcome::Merged => self.merged += 1,
            ShardOutcome::Failed => self.failed += 1,
            ShardOutcome::TimedOut => self.timed_out += 1,
            ShardOutcome::Skipped => self.skipped += 1,
            ShardOutcome::Unneeded => self.unneeded += 1,
        }
    }

    /// Returns whether `planned` is the sum of the others. If not, the answer of an inner node is malformed.
    pub fn adds_up(&self) -> bool {
        [self.failed, self.timed_out, self.skipped, self.unneeded]
            .iter()
            .try_fold(self.merged, |sum, &n| sum.checked_add(n))
            == Some(self.planned)
    }
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.planned = self.planned.saturating_add(other.planned);
        self.merged = self.merged.saturating_add(other.merged);
        self.failed = self.failed.saturating_add(other.failed);
        self.timed_out = self.timed_out.saturating_add(other.timed_out);
        self.skipped = self.skipped.saturating_add(other.skipped);
        self.unneeded = self.unneeded.saturating_add(other.unneeded);
    }
}

/// The report of one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShardReport {
    /// The outcome.
    pub outcome: ShardOutcome,
    /// The reason, unless the shard was merged.
    pub reason: Option<Reason>,
    /// Whether it was merged although its own answer is partial.
    pub partial: bool,
    /// The number of calls, including hedges, twins and retries.
    pub attempts: u8,
    /// The number of hedges.
    pub hedges: u8,
    /// The number of calls that failed with [`Reason::Connect`].
    pub(super) connect_failures: u8,
    /// The replica that sent the merged answer, or was called last.
    pub replica: Option<Replica>,
    /// The time from the start of the request to this outcome.
    pub elapsed: Duration,
}

impl ShardReport {
    /// Returns whether a leaf of the shard may have received the request.
    pub fn reached(&self) -> bool {
        self.attempts > self.connect_failures
    }
}

/// Statistics of the calls of a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CallStats {
    /// The number of all calls.
    pub sends: u32,
    /// The number of hedges.
    pub hedges: u32,
    /// The number of retries.
    pub retries: u32,
    /// The number of calls that were tied to one that waited at a gate.
    pub twins: u32,
    /// The number of hedges whose answer was merged.
    pub hedges_won: u32,
    /// The number of hedges and retries that the budget did not allow.
    pub denied: u32,
    /// Whether hedging stopped because many shards were slow at the same time.
    pub late_together: bool,
    /// Whether hedging stopped because a leaf asked for less load.
    pub pushback: bool,
}

/// The report of all planned shards, in the order of the plan.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GatherReport {
    /// The map of the plan.
    pub map: MapId,
    /// The outcomes of the direct shards.
    pub counts: Counts,
    /// The leaves of the whole tree. A shard that does not report its leaves counts as one.
    pub leaves: Counts,
    /// The leaves below the merged inner nodes, by map.
    pub covered: Vec<Covered>,
    /// The reports of the direct shards.
    pub shards: Vec<ShardReport>,
    /// Statistics of the calls.
    pub calls: CallStats,
}

/// The reason why there is no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// Too few shards answered, or a required one did not.
    InsufficientShards,
    /// Too few shards had answered at the cutoff.
    DeadlineExceeded,
}

/// The result of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Every planned shard was merged whole.
    Complete,
    /// The policy is met, but parts are missing.
    Partial,
    /// There is no answer.
    Failed(Failure),
}

/// The end of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The result.
    pub verdict: Verdict,
    /// The report.
    pub report: GatherReport,
    /// The time from the start to the end.
    pub elapsed: Duration,
}

impl Outcome {
    /// Returns whether every planned shard was merged completely.
    pub fn complete(&self) -> bool {
        self.verdict == Verdict::Complete
    }
}
