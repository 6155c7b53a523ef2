//! The metrics of a fan-out. They are looked up once, because a lookup costs as much as a call.

use crate::gather::{CallKind, Outcome, ShardOutcome, Verdict};
use metrics::{Counter, Histogram};

pub(super) struct FanoutMetrics {
    complete: Counter,
    partial: Counter,
    failed: Counter,
    rejected: Counter,
    seconds: Histogram,
    calls: [Counter; 6],
    shards: [Counter; 5],
}

impl FanoutMetrics {
    pub(super) fn new(fanout: &str) -> Self {
        let name = fanout.to_owned();
        let requests = |verdict: &'static str| metrics::counter!("quorate_scatter_requests_total", "fanout" => name.clone(), "verdict" => verdict);
        let calls = |kind: &'static str| metrics::counter!("quorate_scatter_calls_total", "fanout" => name.clone(), "kind" => kind);
        let shards = |outcome: ShardOutcome| metrics::counter!("quorate_scatter_shards_total", "fanout" => name.clone(), "outcome" => outcome.as_str());
        Self {
            complete: requests("complete"),
            partial: requests("partial"),
            failed: requests("failed"),
            rejected: requests("rejected"),
            seconds: metrics::histogram!("quorate_scatter_request_seconds", "fanout" => name.clone()),
            calls: [
                CallKind::Primary.as_str(),
                CallKind::Hedge.as_str(),
                CallKind::Retry.as_str(),
                CallKind::Twin.as_str(),
                "hedge_won",
                "denied",
            ]
            .map(calls),
            shards: [
                ShardOutcome::Merged,
                ShardOutcome::Failed,
                ShardOutcome::TimedOut,
                ShardOutcome::Skipped,
                ShardOutcome::Unneeded,
            ]
            .map(shards),
        }
    }

    /// Counts a request. The shards of a rejected one have not failed, so they are left out.
    pub(super) fn count(&self, outcome: &Outcome, is_rejected: bool) {
        match outcome.verdict {
            Verdict::Complete => self.complete.increment(1),
            Verdict::Partial => self.partial.increment(1),
            Verdict::Failed(_) if is_rejected => self.rejected.increment(1),
            Verdict::Failed(_) => self.failed.increment(1),
        }
        self.seconds.record(outcome.elapsed.as_secs_f64());
        let (calls, counts) = (&outcome.report.calls, &outcome.report.counts);
        let primaries = calls.sends - calls.hedges - calls.retries - calls.twins;
        let calls = [
            primaries,
            calls.hedges,
            calls.retries,
            calls.twins,
            calls.hedges_won,
            calls.denied,
        ];
        let shards = [
            counts.merged,
            counts.failed,
            counts.timed_out,
            counts.skipped,
            counts.unneeded,
        ];
        let calls = self.calls.iter().zip(calls.map(u64::from));
        let shards = self.shards.iter().zip(shards).filter(|_| !is_rejected);
        for (counter, number) in calls.chain(shards) {
            if number > 0 {
                counter.increment(number);
            }
        }
    }
}
