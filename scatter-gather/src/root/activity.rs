//! The totals of a fan-out and its last requests without a complete answer, for operators.

use crate::gather::{Outcome, ShardOutcome, Verdict};
use quorate_core::clock;
use quorate_core::lock;
use serde::Serialize;
use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

/// The limits on the stored requests, and on the missing shards of each.
const INCOMPLETE_MAX: usize = 10;
const MISSING_MAX: usize = 5;

/// The requests and calls of a fan-out in this process since it was last defined.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct ActivityView {
    /// The number of requests with a complete answer.
    pub complete: u64,
    /// The number of requests with a partial answer.
    pub partial: u64,
    /// The number of requests for which too few shards have answered.
    pub failed: u64,
    /// The number of calls, including hedges, twins and retries.
    pub calls: u64,
    /// The number of hedges.
    pub hedges: u64,
    /// The last ten requests without a complete answer, newest first.
    pub incomplete: Vec<IncompleteRequest>,
}

/// A request without a complete answer.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct IncompleteRequest {
    /// The time since it has ended.
    pub age_ms: u64,
    /// The duration of the request.
    pub elapsed_us: u64,
    /// The number of shards that it has asked.
    pub planned: u64,
    /// The number of shards whose answers were merged.
    pub merged: u64,
    /// Up to five of the missing shards, each as `ID: reason`.
    pub missing: Vec<String>,
}

#[derive(Debug, Default)]
pub(super) struct Activity {
    verdicts: [AtomicU64; 3],
    calls: AtomicU64,
    hedges: AtomicU64,
    /// The requests with the wall clock at their end.
    incomplete: Mutex<VecDeque<(u64, IncompleteRequest)>>,
}

impl Activity {
    /// Counts a request. `shard_id` returns the ID of the shard at a position in the report.
    pub(super) fn count<'a>(
        &self,
        outcome: &Outcome,
        is_rejected: bool,
        shard_id: impl Fn(usize) -> &'a str,
    ) {
        let report = &outcome.report;
        self.calls
            .fetch_add(report.calls.sends.into(), Ordering::Relaxed);
        if report.calls.hedges > 0 {
            self.hedges
                .fetch_add(report.calls.hedges.into(), Ordering::Relaxed);
        }
        // The mistake of a client says nothing about the shards.
        if is_rejected {
            return;
        }
        let verdict = match outcome.verdict {
            Verdict::Complete => 0,
            Verdict::Partial => 1,
            Verdict::Failed(_) => 2,
        };
        self.verdicts[verdict].fetch_add(1, Ordering::Relaxed);
        let shards = report.shards.iter().enumerate();
        let missing = shards.filter(|(_, it)| {
            it.partial || !matches!(it.outcome, ShardOutcome::Merged | ShardOutcome::Unneeded)
        });
        // A request that lacks only unneeded shards is not listed, because a policy that needs only some shards makes every
        // answer partial. A request is also left out if the list is locked, so that it never waits.
        if verdict == 0 || missing.clone().next().is_none() {
            return;
        }
        let Ok(mut incomplete) = self.incomplete.try_lock() else {
            return;
        };
        let missing = missing.take(MISSING_MAX).map(|(at, shard)| {
            let reason = match shard.reason {
                Some(reason) => reason.as_str(),
                None if shard.partial => "partial",
                None => shard.outcome.as_str(),
            };
            format!("{}: {reason}", shard_id(at))
        });
        let request = IncompleteRequest {
            age_ms: 0,
            elapsed_us: u64::try_from(outcome.elapsed.as_micros()).unwrap_or(u64::MAX),
            planned: report.counts.planned,
            merged: report.counts.merged,
            missing: missing.collect(),
        };
        incomplete.truncate(INCOMPLETE_MAX - 1);
        incomplete.push_front((clock::wall_ms(), request));
    }

    pub(super) fn view(&self) -> ActivityView {
        let [complete, partial, failed] =
            (self.verdicts.each_ref()).map(|it| it.load(Ordering::Relaxed));
        let (now, incomplete) = (clock::wall_ms(), lock(&self.incomplete));
        let aged = |(end, request): &(u64, IncompleteRequest)| IncompleteRequest {
            age_ms: now.saturating_sub(*end),
            ..request.clone()
        };
        ActivityView {
            complete,
            partial,
            failed,
            calls: self.calls.load(Ordering::Relaxed),
            hedges: self.hedges.load(Ordering::Relaxed),
            incomplete: incomplete.iter().map(aged).collect(),
        }
    }
}
