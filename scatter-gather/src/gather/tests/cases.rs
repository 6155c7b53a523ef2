//! Examples of each policy. Times are in milliseconds.

use super::scenario::{map, nested};
use crate::gather::{
    AttemptId, Budget, Budgets, CallKind, Failure, GatherHandler, GatherReport, HedgePolicy,
    LeafCall, Outcome, Plan, Policy, Reason, Replica, ReplicaChoice, ReplicaSet, ReplyCompleteness,
    ShardIndex, ShardOutcome, ShardPlan, Share, Verdict,
};
use crate::sim::{Leaves, drive};
use quorate_core::types::MonoInstant;
use std::time::Duration;

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

type Answer = Result<ReplyCompleteness, Reason>;

/// Leaves that answer according to a table, by shard and replica: `(delay in ms, answer)`.
struct Table {
    rows: Vec<Vec<Option<(u64, Answer)>>>,
    late_after: Option<Duration>,
    p50: Duration,
    calls: Vec<(u32, u8, u64)>,
    refuse: Vec<u32>,
}

impl Table {
    fn new(rows: Vec<Vec<Option<(u64, Answer)>>>) -> Self {
        Self {
            rows,
            late_after: None,
            p50: Duration::ZERO,
            calls: Vec::new(),
            refuse: Vec::new(),
        }
    }

    /// Creates shards with one replica each, which answers after this number of milliseconds.
    fn plain(after: &[u64]) -> Self {
        Self::new(after.iter().map(|&ms| vec![ok(ms)]).collect())
    }

    fn plan(&self, policy: Policy) -> Plan {
        let shards: Vec<_> = self
            .rows
            .iter()
            .map(|replicas| ShardPlan::new(u8::try_from(replicas.len()).unwrap()))
            .collect();
        Plan {
            policy,
            idempotent: true,
            ..Plan::new(map("top", 1), shards, MonoInstant(1_000_000_000))
        }
    }

    fn run(&mut self, plan: Plan) -> Outcome {
        let (hedges, retries) = (Budget::hedges(), Budget::retries());
        let budgets = Budgets {
            hedges: &hedges,
            retries: &retries,
        };
        drive(plan, MonoInstant(0), self, budgets)
    }
}

impl GatherHandler for Table {
    fn choose(
        &mut self,
        _: MonoInstant,
        shard: ShardIndex,
        excluded: ReplicaSet,
        _: CallKind,
    ) -> Option<ReplicaChoice> {
        let replicas = u8::try_from(self.rows[shard.index()].len()).unwrap();
        let mut all = (0..replicas).map(Replica);
        Some(ReplicaChoice {
            replica: all.find(|&r| !excluded.contains(r))?,
            p50: self.p50,
            late_after: self.late_after,
        })
    }

    fn merge(&mut self, _: AttemptId, shard: ShardIndex) -> Result<(), Reason> {
        if self.refuse.contains(&shard.0) {
            return Err(Reason::Malformed);
        }
        Ok(())
    }
}

impl Leaves for Table {
    fn call(&mut self, call: &LeafCall) -> Option<(Duration, Answer)> {
        self.calls
            .push((call.shard.0, call.replica.0, call.sent.0 / 1_000_000));
        let (after, answer) = self.rows[call.shard.index()][usize::from(call.replica.0)].clone()?;
        Some((ms(after), answer))
    }
}

#[allow(clippy::unnecessary_wraps, reason = "a row of the table")]
fn ok(after: u64) -> Option<(u64, Answer)> {
    Some((after, Ok(ReplyCompleteness::Whole)))
}

#[allow(clippy::unnecessary_wraps, reason = "a row of the table")]
fn fails(after: u64, reason: Reason) -> Option<(u64, Answer)> {
    Some((after, Err(reason)))
}

const HANGS: Option<(u64, Answer)> = None;

fn end_ms(run: &Outcome) -> u64 {
    u64::try_from(run.elapsed.as_millis()).unwrap()
}

fn outcomes(report: &GatherReport) -> Vec<ShardOutcome> {
    report.shards.iter().map(|line| line.outcome).collect()
}

/// `all` waits for the slowest shard, and one failure ends the request.
#[test]
fn all_needs_every_shard() {
    let mut leaves = Table::plain(&[10, 30, 20]);
    let run = leaves.run(leaves.plan(Policy::ALL));
    assert!(run.complete());
    assert_eq!(end_ms(&run), 30);

    let mut leaves = Table::new(vec![
        vec![ok(10)],
        vec![fails(5, Reason::Status(500))],
        vec![ok(20)],
    ]);
    let run = leaves.run(leaves.plan(Policy::ALL));
    assert_eq!(run.verdict, Verdict::Failed(Failure::InsufficientShards));
    assert_eq!(end_ms(&run), 5, "there is nothing to wait for");
    assert_eq!(
        outcomes(&run.report),
        [
            ShardOutcome::Unneeded,
            ShardOutcome::Failed,
            ShardOutcome::Unneeded
        ]
    );
}

/// A quorum ends the request when it is met. The other shards are unneeded, and the answer is not complete.
#[test]
fn quorum_and_first_stop_early() {
    for policy in [Policy::quorum(2), Policy::first(2)] {
        let mut leaves = Table::new(vec![vec![ok(10)], vec![HANGS], vec![ok(20)]]);
        let run = leaves.run(leaves.plan(policy));
        assert_eq!(run.verdict, Verdict::Partial);
        assert_eq!(end_ms(&run), 20);
        assert_eq!(run.report.shards[1].reason, Some(Reason::PolicyMet));
    }
}

/// With a quorum and a higher `first`, the request waits for `first` but accepts the quorum at the deadline.
#[test]
fn first_continues_to_wait_after_the_quorum_is_met() {
    let both = Policy {
        first: Some(3),
        ..Policy::quorum(1)
    };
    let mut leaves = Table::plain(&[10, 20, 30, 40]);
    let run = leaves.run(leaves.plan(both));
    assert_eq!((end_ms(&run), run.report.counts.merged), (30, 3));

    let mut leaves = Table::new(vec![vec![ok(10)], vec![HANGS], vec![HANGS], vec![HANGS]]);
    let run = leaves.run(leaves.plan(both));
    assert_eq!((end_ms(&run), run.verdict), (1000, Verdict::Partial));
}

/// With a coverage, the wait for the rest decreases with the merged weight.
#[test]
fn the_wait_for_the_rest_depends_on_the_missing_weight() {
    // Four of eight shards are sufficient, and have answered after 100 ms. The other four are missing, so the request
    // waits for all of the remaining 900 ms.
    let mut leaves = Table::new(vec![
        vec![ok(100)],
        vec![ok(100)],
        vec![ok(100)],
        vec![ok(100)],
        vec![HANGS],
        vec![HANGS],
        vec![HANGS],
        vec![HANGS],
    ]);
    let half = Share::ppm(500_000);
    let run = leaves.run(leaves.plan(Policy::coverage(half)));
    assert_eq!((end_ms(&run), run.verdict), (1000, Verdict::Partial));
    // Only one shard is missing, so the request waits for a quarter of the remaining time.
    for shard in 4..7 {
        leaves.rows[shard] = vec![ok(100)];
    }
    let run = leaves.run(leaves.plan(Policy::coverage(half)));
    assert_eq!(end_ms(&run), 100 + 225);
}

/// The coverage counts weight, not shards.
#[test]
fn coverage_is_by_weight() {
    let mut leaves = Table::new(vec![
        vec![ok(10)],
        vec![fails(5, Reason::Reset)],
        vec![fails(5, Reason::Reset)],
    ]);
    let mut plan = leaves.plan(Policy::coverage(Share::ppm(800_000)));
    let mut shards = plan.shards.to_vec();
    shards[0].weight = 8;
    plan.shards = shards.into();
    assert_eq!(leaves.run(plan).verdict, Verdict::Partial);
    let plan = leaves.plan(Policy::coverage(Share::ppm(800_000)));
    assert!(matches!(leaves.run(plan).verdict, Verdict::Failed(_)));
}

/// The failure of a required shard ends the request, even if the quorum is met.
#[test]
fn required_shards_are_required() {
    let mut leaves = Table::new(vec![
        vec![ok(10)],
        vec![fails(50, Reason::Status(500))],
        vec![ok(20)],
    ]);
    let mut plan = leaves.plan(Policy::quorum(2));
    let mut shards = plan.shards.to_vec();
    shards[1].required = true;
    plan.shards = shards.into();
    let run = leaves.run(plan);
    assert_eq!(run.verdict, Verdict::Failed(Failure::InsufficientShards));
    assert_eq!(end_ms(&run), 50);
}

/// The cutoff is the deadline minus the reserve. Shards without an answer have timed out.
#[test]
fn the_reserve_is_kept() {
    let mut leaves = Table::new(vec![vec![ok(10)], vec![HANGS]]);
    let mut plan = leaves.plan(Policy::DEADLINE);
    plan.reserve = ms(40);
    let run = leaves.run(plan);
    assert_eq!((end_ms(&run), run.verdict), (960, Verdict::Partial));
    assert_eq!(
        outcomes(&run.report),
        [ShardOutcome::Merged, ShardOutcome::TimedOut]
    );

    let mut nothing = Table::new(vec![vec![HANGS]]);
    let run = nothing.run(nothing.plan(Policy::DEADLINE));
    assert_eq!(run.verdict, Verdict::Failed(Failure::DeadlineExceeded));
}

/// A late call is hedged at its threshold, and the report contains the hedge.
#[test]
fn a_late_shard_is_hedged() {
    let slow = vec![Some((500, Ok(ReplyCompleteness::Whole))), ok(5)];
    let mut leaves = Table::new(vec![slow, vec![ok(3), ok(3)], vec![ok(4), ok(4)]]);
    leaves.late_after = Some(ms(20));
    let mut plan = leaves.plan(Policy::ALL);
    plan.hedge = Some(HedgePolicy::default());
    let run = leaves.run(plan);
    assert_eq!((end_ms(&run), run.complete()), (25, true));
    let line = run.report.shards[0];
    assert_eq!(
        (line.attempts, line.hedges, line.replica),
        (2, 1, Some(Replica(1)))
    );
    let calls = run.report.calls;
    assert_eq!((calls.sends, calls.hedges, calls.hedges_won), (4, 1, 1));
}

/// A late call is hedged if the limit on calls allows it at that time, even if the limit was reached at the start.
#[test]
fn a_late_shard_is_hedged_when_there_is_room() {
    let slow = vec![Some((500, Ok(ReplyCompleteness::Whole))), ok(5)];
    let mut leaves = Table::new(vec![slow, vec![ok(3), ok(3)], vec![ok(4), ok(4)]]);
    leaves.late_after = Some(ms(20));
    let mut plan = leaves.plan(Policy::ALL);
    plan.hedge = Some(HedgePolicy::default());
    plan.calls_max = 3;
    let run = leaves.run(plan);
    assert_eq!((end_ms(&run), run.complete()), (25, true));
}

/// The first *success* wins. A hedge that fails does not end the shard, and it is not retried while the first call is
/// in flight.
#[test]
fn an_error_never_beats_a_success() {
    let mut leaves = Table::new(vec![vec![ok(50), fails(1, Reason::Status(500)), ok(1)]]);
    leaves.late_after = Some(ms(20));
    let mut plan = leaves.plan(Policy::ALL);
    plan.hedge = Some(HedgePolicy::default());
    let run = leaves.run(plan);
    assert_eq!((end_ms(&run), run.complete()), (50, true));
}

/// If all shards are late together, a replica is not the cause, and there are no hedges.
#[test]
fn common_slowness_is_not_hedged() {
    let slow = || vec![ok(100), ok(100)];
    let mut leaves = Table::new((0..10).map(|_| slow()).collect());
    leaves.late_after = Some(ms(10));
    let mut plan = leaves.plan(Policy::ALL);
    plan.hedge = Some(HedgePolicy::default());
    let run = leaves.run(plan);
    let calls = run.report.calls;
    assert_eq!((calls.hedges, calls.late_together), (0, true));
    assert_eq!(end_ms(&run), 100);
}

/// A leaf that asks for less load stops the hedging of its request.
#[test]
fn pushback_stops_hedges() {
    let push = Some((5, Err(Reason::Pushback)));
    let mut leaves = Table::new(vec![
        vec![push, ok(1)],
        vec![ok(100), ok(1)],
        vec![ok(1)],
        vec![ok(1)],
    ]);
    leaves.late_after = Some(ms(10));
    let mut plan = leaves.plan(Policy::ALL);
    plan.hedge = Some(HedgePolicy::default());
    let run = leaves.run(plan);
    let calls = run.report.calls;
    assert_eq!((calls.hedges, calls.retries, calls.pushback), (0, 1, true));
    assert!(run.complete());
}

/// A failure is retried on another replica, unless the remaining time is shorter than its median latency, the call is
/// not idempotent, or the request caused the failure.
#[test]
fn pointless_retries_are_not_sent() {
    let rows = |reason| vec![vec![fails(900, reason), ok(5)]];
    let mut leaves = Table::new(rows(Reason::Reset));
    let run = leaves.run(leaves.plan(Policy::ALL));
    assert_eq!((end_ms(&run), run.complete()), (905, true));

    leaves.p50 = ms(200);
    let run = leaves.run(leaves.plan(Policy::ALL));
    assert_eq!((end_ms(&run), run.complete()), (900, false));
    assert_eq!(run.report.shards[0].reason, Some(Reason::Reset));

    leaves.p50 = Duration::ZERO;
    let mut plan = leaves.plan(Policy::ALL);
    plan.idempotent = false;
    assert_eq!(end_ms(&leaves.run(plan)), 900);

    let mut leaves = Table::new(rows(Reason::Status(404)));
    assert_eq!(end_ms(&leaves.run(leaves.plan(Policy::ALL))), 900);
}

/// A leaf may have received the request unless every call failed to connect.
#[test]
fn a_shard_is_reached_if_any_call_connected() {
    for (first, retry, reached) in [
        (Reason::Reset, Reason::Connect, true),
        (Reason::Connect, Reason::Reset, true),
        (Reason::Connect, Reason::Connect, false),
    ] {
        let mut leaves = Table::new(vec![vec![fails(5, first), fails(5, retry)]]);
        let shard = leaves.run(leaves.plan(Policy::ALL)).report.shards[0];
        assert_eq!(
            (shard.attempts, shard.reached()),
            (2, reached),
            "{first}, {retry}"
        );
    }
}

/// After the timeout of a call, another replica replaces one that hangs.
#[test]
fn a_hung_replica_is_replaced() {
    let mut leaves = Table::new(vec![vec![HANGS, ok(5)]]);
    let mut plan = leaves.plan(Policy::ALL);
    plan.attempt_timeout = Some(ms(100));
    let run = leaves.run(plan);
    assert_eq!((end_ms(&run), run.complete()), (105, true));
}

/// A rejected answer is not merged.
#[test]
fn a_rejected_answer_is_not_merged() {
    let mut leaves = Table::plain(&[10, 20]);
    leaves.refuse = vec![0];
    let run = leaves.run(leaves.plan(Policy::quorum(1)));
    assert_eq!(run.verdict, Verdict::Partial);
    assert_eq!(run.report.shards[0].reason, Some(Reason::Malformed));
}

/// Inner answers that share a leaf, or belong to different versions of a map, are not merged.
#[test]
fn nested_answers_do_not_overlap() {
    let inner = |after, leaves: &[u8], version| {
        let report = ReplyCompleteness::Nested(Box::new(nested(leaves, 0, version)));
        vec![Some((after, Ok(report)))]
    };
    let mut leaves = Table::new(vec![
        inner(1, &[0, 1, 2], 5),
        inner(2, &[2, 3], 5),
        inner(3, &[4], 6),
        inner(4, &[5], 5),
    ]);
    let run = leaves.run(leaves.plan(Policy::DEADLINE));
    let report = &run.report;
    assert_eq!(
        report
            .shards
            .iter()
            .map(|line| line.reason)
            .collect::<Vec<_>>(),
        [None, Some(Reason::Overlap), Some(Reason::MapVersion), None]
    );
    assert_eq!((report.leaves.merged, report.leaves.planned), (4, 6));
    assert_eq!(report.covered[0].shards.len(), 4);
    assert_eq!(run.verdict, Verdict::Partial);
}

/// A partial inner answer makes its parent partial.
#[test]
fn a_partial_shard_is_not_complete() {
    let report = ReplyCompleteness::Nested(Box::new(nested(&[1], 1, 1)));
    let mut leaves = Table::new(vec![vec![Some((1, Ok(report)))], vec![ok(1)]]);
    let run = leaves.run(leaves.plan(Policy::ALL));
    assert_eq!(run.verdict, Verdict::Partial);
    assert!(run.report.shards[0].partial);
}

/// If there are more shards than allowed calls in flight, they are called in waves. When the request ends, the others
/// are skipped at the deadline, or unneeded if the policy is met. In both cases, the answer is not complete.
#[test]
fn shards_wait_for_room() {
    let mut leaves = Table::plain(&[10; 10]);
    let mut plan = leaves.plan(Policy::ALL);
    plan.calls_max = 4;
    let run = leaves.run(plan);
    assert!(run.complete());
    assert_eq!(end_ms(&run), 30);
    let sent: Vec<_> = leaves
        .calls
        .iter()
        .map(|(shard, _, at)| (*shard, *at))
        .collect();
    let waves = [0, 0, 0, 0, 10, 10, 10, 10, 20, 20];
    assert_eq!(sent, (0..).zip(waves).collect::<Vec<_>>());

    for (policy, end, outcome, reason) in [
        (
            Policy::DEADLINE,
            15,
            ShardOutcome::Skipped,
            Reason::Deadline,
        ),
        (
            Policy::DEADLINE,
            25,
            ShardOutcome::TimedOut,
            Reason::Deadline,
        ),
        (
            Policy::quorum(5),
            25,
            ShardOutcome::Unneeded,
            Reason::PolicyMet,
        ),
        (
            Policy::first(5),
            25,
            ShardOutcome::Unneeded,
            Reason::PolicyMet,
        ),
    ] {
        let mut leaves = Table::plain(&[10; 10]);
        let mut plan = leaves.plan(policy);
        plan.calls_max = 4;
        plan.deadline = MonoInstant(end * 1_000_000);
        let run = leaves.run(plan);
        assert_eq!(run.verdict, Verdict::Partial);
        let last = run.report.shards[9];
        assert_eq!((last.outcome, last.reason), (outcome, Some(reason)));
        let asked = outcome == ShardOutcome::TimedOut;
        assert_eq!(last.attempts > 0, asked, "{policy:?}");
    }
}
