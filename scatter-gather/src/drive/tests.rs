//! The driver on a real clock. Every test waits for events. Long times only limit a failure.

use super::*;
use crate::gather::{
    Budget, CallKind, HedgePolicy, MapId, Policy, Reason, Replica, ReplicaChoice, ReplicaSet,
    ReplyCompleteness, ShardIndex, ShardOutcome, ShardPlan, Share, Verdict,
};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Adds the answers of the leaves, and offers the first untried replica.
#[derive(Default)]
struct Sum {
    replicas: u8,
    /// The answer of this step.
    reply: u64,
    sum: u64,
    cancelled: usize,
    rejected: Option<u64>,
}

impl GatherHandler for Sum {
    fn choose(
        &mut self,
        _: MonoInstant,
        _: ShardIndex,
        excluded: ReplicaSet,
        _: CallKind,
    ) -> Option<ReplicaChoice> {
        let replica = (0..self.replicas)
            .map(Replica)
            .find(|&r| !excluded.contains(r))?;
        Some(ReplicaChoice {
            replica,
            p50: Duration::ZERO,
            late_after: None,
        })
    }

    fn merge(&mut self, _: AttemptId, _: ShardIndex) -> Result<(), Reason> {
        if self.rejected == Some(self.reply) {
            return Err(Reason::Malformed);
        }
        self.sum += self.reply;
        Ok(())
    }
}

impl CallHandler for Sum {
    type Reply = Result<u64, Reason>;

    fn call_ended(&mut self, _: MonoInstant, attempt: AttemptId, reply: Self::Reply) -> Input {
        match reply {
            Ok(value) => {
                self.reply = value;
                let completeness = ReplyCompleteness::Whole;
                Input::Reply {
                    attempt,
                    completeness,
                }
            }
            Err(reason) => Input::Failed { attempt, reason },
        }
    }

    fn cancelled(&mut self, _: MonoInstant, _: AttemptId) {
        self.cancelled += 1;
    }
}

fn plan(shards: usize, replicas: u8) -> Plan {
    let map = MapId {
        name: Arc::from("test"),
        version: 1,
    };
    Plan {
        idempotent: true,
        ..Plan::new(
            map,
            vec![ShardPlan::new(replicas); shards],
            monotonic() + Duration::from_secs(60),
        )
    }
}

async fn gather<C>(
    plan: Plan,
    handler: &mut Sum,
    send: impl FnMut(&mut Sum, LeafCall) -> C,
) -> Outcome
where
    C: Future<Output = Result<u64, Reason>>,
{
    let (hedges, retries) = (Budget::hedges(), Budget::retries());
    let budgets = Budgets {
        hedges: &hedges,
        retries: &retries,
    };
    drive(plan, budgets, handler, send).await
}

/// Counts the calls whose futures exist.
struct Alive(Arc<AtomicUsize>);

impl Alive {
    fn new(count: &Arc<AtomicUsize>) -> Self {
        count.fetch_add(1, Ordering::SeqCst);
        Self(Arc::clone(count))
    }
}

impl Drop for Alive {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

/// A thousand leaves in one task: each is in the sum once.
#[tokio::test]
async fn a_thousand_leaves_are_summed() {
    let mut sum = Sum {
        replicas: 1,
        ..Sum::default()
    };
    let outcome = gather(plan(1_000, 1), &mut sum, |_, call| async move {
        tokio::task::yield_now().await;
        Ok(u64::from(call.shard.0) + 1)
    })
    .await;
    assert!(outcome.complete());
    assert_eq!(sum.sum, 500_500);
}

/// Many replies at once do not keep other tasks from running, and no call is polled in vain.
#[tokio::test]
async fn many_replies_share_the_thread() {
    let mut sum = Sum {
        replicas: 1,
        ..Sum::default()
    };
    let other = tokio::spawn(async {});
    let polls = &AtomicUsize::new(0);
    let outcome = gather(plan(1_000, 1), &mut sum, |_, _| {
        std::future::poll_fn(move |context| {
            polls.fetch_add(1, Ordering::SeqCst);
            // The channels of a connection use the budget in the same way.
            std::task::ready!(tokio::task::coop::poll_proceed(context)).made_progress();
            std::task::Poll::Ready(Ok(1))
        })
    })
    .await;
    assert!(outcome.complete() && other.is_finished());
    assert_eq!(polls.load(Ordering::SeqCst), 1_000);
}

/// A replica that hangs is hedged. When the hedge has succeeded, the future of the slower call is dropped before the end.
#[tokio::test]
async fn calls_that_are_no_longer_needed_are_dropped() {
    let alive = Arc::new(AtomicUsize::new(0));
    let hung_gone = Arc::new(tokio::sync::Notify::new());
    let mut plan = plan(2, 2);
    plan.hedge = Some(HedgePolicy {
        // Both shards are late together, which this test allows.
        late_together_max: Share::ONE,
        ..HedgePolicy::delay(Duration::from_millis(2))
    });
    let mut sum = Sum {
        replicas: 2,
        ..Sum::default()
    };
    let outcome = gather(plan, &mut sum, |_, call| {
        let (alive, gone) = (Alive::new(&alive), Arc::clone(&hung_gone));
        let count = Arc::clone(&alive.0);
        async move {
            let _alive = alive;
            match (call.shard.0, call.replica.0) {
                (0, 0) => {
                    // Hangs, and notifies the test when it is dropped.
                    struct NotifyOnDrop(Arc<tokio::sync::Notify>);
                    impl Drop for NotifyOnDrop {
                        fn drop(&mut self) {
                            self.0.notify_one();
                        }
                    }
                    let _notify = NotifyOnDrop(gone);
                    std::future::pending::<()>().await;
                }
                // The other shard ends only after the slower call was dropped.
                (1, _) => {
                    gone.notified().await;
                    assert!(count.load(Ordering::SeqCst) <= 2);
                }
                _ => {}
            }
            Ok(1 << call.shard.0)
        }
    })
    .await;
    assert_eq!((outcome.verdict, sum.sum), (Verdict::Complete, 3));
    assert_eq!(sum.cancelled, outcome.report.calls.sends as usize - 2);
    assert_eq!(alive.load(Ordering::SeqCst), 0);
}

/// The cutoff ends a request whose leaves hang, and a request that is dropped drops its calls.
#[tokio::test]
async fn hung_leaves_end_with_the_request() {
    let alive = Arc::new(AtomicUsize::new(0));
    let hang = |_: &mut Sum, _: LeafCall| {
        let alive = Alive::new(&alive);
        async move {
            let _alive = alive;
            std::future::pending::<Result<u64, Reason>>().await
        }
    };
    let mut short = plan(3, 1);
    short.deadline = monotonic() + Duration::from_millis(20);
    let mut sum = Sum {
        replicas: 1,
        ..Sum::default()
    };
    let outcome = gather(short, &mut sum, hang).await;
    assert!(
        outcome
            .report
            .shards
            .iter()
            .all(|shard| shard.outcome == ShardOutcome::TimedOut)
    );
    assert_eq!(alive.load(Ordering::SeqCst), 0);

    let mut sum = Sum {
        replicas: 1,
        ..Sum::default()
    };
    tokio::select! {
        biased;
        _ = gather(plan(3, 1), &mut sum, hang) => unreachable!("no leaf answers"),
        () = tokio::task::yield_now() => {}
    }
    assert_eq!(alive.load(Ordering::SeqCst), 0);
}

/// Failures are retried elsewhere; an answer that the merger rejects is not in the sum.
#[tokio::test]
async fn failures_and_rejected_answers() {
    let mut plan = plan(3, 2);
    plan.policy = Policy::quorum(2);
    let mut sum = Sum {
        replicas: 2,
        rejected: Some(4),
        ..Sum::default()
    };
    let outcome = gather(plan, &mut sum, |_, call| async move {
        tokio::task::yield_now().await;
        if call.shard.0 == 0 && call.replica.0 == 0 {
            return Err(Reason::Reset);
        }
        Ok(1 << call.shard.0)
    })
    .await;
    assert_eq!(outcome.report.counts.merged, 2);
    assert_eq!(sum.sum, 3);
    assert!(outcome.report.calls.retries >= 1);
}
