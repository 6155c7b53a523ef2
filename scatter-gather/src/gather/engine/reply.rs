//! Handles answers and failures of calls.

use super::{Gather, Step};
use crate::gather::planted::{self, Bug};
use crate::gather::{AttemptId, CallKind, Reason, ReplyCompleteness, ShardIndex, ShardOutcome};

impl Gather {
    pub(super) fn reply(
        &mut self,
        step: &mut Step<'_>,
        attempt: AttemptId,
        completeness: ReplyCompleteness,
    ) {
        let record = self.attempts[attempt.index()];
        let (shard, index) = (record.shard, record.shard as usize);
        let merged = self.shards[index].report.outcome == ShardOutcome::Merged;
        let twice = merged && planted::is_active(Bug::DoubleMerge);
        if !record.in_flight && !twice {
            return;
        }
        if let ReplyCompleteness::Nested(nested) = &completeness {
            let covered = self.plan.covered_max;
            let added = self.covered_leaves.add(nested, &self.plan.map, covered);
            if let Err(reason) = added
                && !planted::is_active(Bug::OverlapMerged)
            {
                step.handler.discard(attempt, reason);
                return self.failed(step, attempt, reason);
            }
        }
        if let Err(reason) = step.handler.merge(attempt, ShardIndex(shard))
            && !planted::is_active(Bug::RefusedCounted)
        {
            if let ReplyCompleteness::Nested(nested) = &completeness {
                self.covered_leaves.remove(nested);
            }
            return self.failed(step, attempt, reason);
        }
        self.ended(attempt);
        let report = &mut self.shards[index].report;
        report.replica = Some(record.replica);
        report.partial = match completeness {
            ReplyCompleteness::Whole => false,
            ReplyCompleteness::Partial => true,
            ReplyCompleteness::Nested(nested) => {
                let partial = nested.is_partial();
                self.inner_reports.insert(shard, nested);
                partial
            }
        } && !planted::is_active(Bug::PartialIsWhole);
        self.calls.hedges_won += u32::from(record.kind == CallKind::Hedge);
        if !planted::is_active(Bug::LoserNotCancelled) {
            self.cancel(shard, step.out);
        }
        self.settle(step.now, shard, ShardOutcome::Merged, None);
    }

    /// Handles the failure of a call. Other calls of the shard continue. If there are none, the shard is retried if another
    /// replica may succeed and the limits allow it.
    pub(super) fn failed(&mut self, step: &mut Step<'_>, attempt: AttemptId, reason: Reason) {
        if !self.is_in_flight(attempt) {
            return;
        }
        if planted::is_active(Bug::TruncatedMerged) && reason == Reason::Truncated {
            return self.reply(step, attempt, ReplyCompleteness::Whole);
        }
        if reason == Reason::Pushback {
            self.calls.pushback = true;
            self.pushed_back(attempt);
        }
        let shard = self.attempts[attempt.index()].shard;
        self.ended(attempt);
        let report = &mut self.shards[shard as usize].report;
        report.reason = Some(reason);
        report.connect_failures += u8::from(reason == Reason::Connect);
        if planted::is_active(Bug::FirstErrorWins) {
            self.cancel(shard, step.out);
        }
        if self.shards[shard as usize].in_flight > 0 {
            return;
        }
        if reason.retryable() && self.may_call_again(shard) {
            self.call(step, shard, CallKind::Retry);
        } else {
            self.fail_shard(step.now, shard);
        }
    }
}
