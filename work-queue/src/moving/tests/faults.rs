//! Proves P29 and P30: each request of a move fails, before and after its effect, while workers run in both clusters.

use super::*;
use crate::machine::{Answer, Dedupe, DedupeUntil, Query, Renewal, Renewed, Reply};
use crate::service::{ClusterInfo, QueueService};
use async_trait::async_trait;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

/// A service whose requests fail after a number of them.
#[derive(Clone)]
struct Faulty {
    inner: Arc<dyn QueueService>,
    /// Each request takes one before its effect, and a command another one after it.
    credit: Arc<AtomicI64>,
    cancels: bool,
    id: Option<&'static str>,
}

impl Faulty {
    fn around(cluster: &Cluster, change: impl FnOnce(&mut Self)) -> Cluster {
        let mut service = Self {
            inner: cluster.client.service(),
            credit: Arc::new(i64::MAX.into()),
            cancels: true,
            id: None,
        };
        change(&mut service);
        Cluster {
            client: Queue::from_service(Arc::new(service)),
            ..cluster.clone()
        }
    }

    fn spend(&self) -> Result<(), Error> {
        let has_credit = self.credit.fetch_sub(1, Relaxed) > 0;
        ensure!(has_credit, OutcomeUnknown, "a fault");
        Ok(())
    }
}

#[async_trait]
impl QueueService for Faulty {
    async fn execute(&self, caller: &RequestContext, command: Command) -> Result<Reply, Error> {
        let is_list = matches!(command, Command::CancelListed { .. });
        let is_allowed = self.cancels || !(is_list || matches!(command, Command::CancelJob { .. }));
        ensure!(is_allowed, OutcomeUnknown, "a fault");
        self.spend()?;
        let reply = self.inner.execute(caller, command).await;
        self.spend().and(reply)
    }

    async fn query(&self, caller: &RequestContext, query: Query) -> Result<Answer, Error> {
        self.spend()?;
        let mut answer = self.inner.query(caller, query).await?;
        if let (Answer::BlobStore(view), Some(id)) = (&mut answer, self.id) {
            view.cluster_id = id.into();
        }
        Ok(answer)
    }

    async fn renew(&self, caller: &RequestContext, renewal: Renewal) -> Result<Renewed, Error> {
        self.inner.renew(caller, renewal).await
    }

    async fn open_stream(&self, caller: &RequestContext, at: Option<Name>) -> Result<u64, Error> {
        self.inner.open_stream(caller, at).await
    }

    async fn cluster(&self) -> Result<ClusterInfo, Error> {
        self.inner.cluster().await
    }
}

/// Enqueues the numbers from 0 to 4, each with other options.
async fn fill(cluster: &Cluster, queue: &str) {
    let file = cluster.store().put("in/a", "a".into()).await.unwrap();
    let job = |number: u32| cluster.client.job(queue, &number);
    let key = Dedupe::Until(DedupeUntil::Begun);
    for job in [
        job(0),
        job(1),
        job(2).dedupe_key("k").dedupe(key),
        job(3).delay(HOUR),
        job(4).input(file),
    ] {
        job.enqueue().await.unwrap();
    }
}

/// Returns the violation, if a job is not in exactly one cluster with its file.
async fn check(clusters: [&Cluster; 2], queue: &str, expected: &[u32]) -> Result<(), String> {
    let mut numbers = Vec::new();
    for cluster in clusters {
        numbers.extend(cluster.numbers(queue).await);
        for job in cluster.live(queue).await {
            for file in &job.job.inputs {
                cluster
                    .store()
                    .get(file, 9)
                    .await
                    .map_err(|it| it.to_string())?;
            }
        }
    }
    numbers.sort_unstable();
    (numbers == expected)
        .then_some(())
        .ok_or(format!("{queue}: {numbers:?}"))
}

/// After the fault, the same move continues, or a new one starts as after a crash.
async fn fail_each_request(has_crashed: bool) -> Result<(), String> {
    let (east, west, _dir) = clusters().await;
    let credit = Arc::new(AtomicI64::new(i64::MAX));
    let change = |faulty: &mut Faulty| faulty.credit = credit.clone();
    let [from, to] = [&east, &west].map(|it| Faulty::around(it, change));
    for requests in 0.. {
        let queue = &format!("q{requests}");
        fill(&east, queue).await;
        let running = east.lease(queue, 1).await;
        let planned = plan(queue, &from, &to).await.unwrap();
        credit.store(requests, Relaxed);
        let mut moving = Box::pin(planned.start()).await;
        let has_failed = match &mut moving {
            Ok(moving) => finish(moving).await.is_err(),
            Err(_) => true,
        };
        credit.store(i64::MAX, Relaxed);
        east.settle(&running[0], Settlement::Release).await;
        west.work(queue).await;
        east.work(queue).await;
        if has_crashed || moving.is_err() {
            moving = start(queue, &from, &to).await;
        }
        assert_eq!(finish(&mut moving.unwrap()).await, Ok(Step::Done));
        check([&east, &west], queue, &[0, 1, 2, 3, 4]).await?;
        assert_eq!(
            east.client
                .inspect(queue)
                .await
                .unwrap()
                .counts
                .unfinished(),
            0
        );
        if !has_failed {
            assert!(requests > 20, "{requests}");
            break;
        }
    }
    Ok(())
}

/// Copies the first page, and cancels none of its jobs.
pub(super) async fn interrupt(from: &Cluster, to: &Cluster, id: Option<&'static str>) {
    let from = Faulty::around(from, |it| (it.cancels, it.id) = (false, id));
    finish(&mut start("q", &from, to).await.unwrap())
        .await
        .unwrap_err();
}

async fn two_sources_with_equal_job_ids() -> Result<(), String> {
    let (east, west, _dir) = clusters().await;
    east.client.enqueue("q", &7).await.unwrap();
    interrupt(&east, &west, Some("north")).await;
    move_all(&east, &west).await;
    check([&east, &west], "q", &[7, 7]).await
}

async fn target_emptied_between_tries() -> Result<(), String> {
    for deletes in [false, true] {
        let (east, west, _dir) = clusters().await;
        fill(&east, "q").await;
        for _ in 0..2 {
            interrupt(&east, &west, None).await;
            west.client.purge("q").await.unwrap();
        }
        if deletes {
            west.client.delete("q").await.unwrap();
        }
        move_all(&east, &west).await;
        check([&east, &west], "q", &[0, 1, 2, 3, 4]).await?;
    }
    Ok(())
}

fn all_scenarios() -> Result<(), String> {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().build().unwrap().block_on(async {
        Box::pin(two_sources_with_equal_job_ids()).await?;
        Box::pin(target_emptied_between_tries()).await?;
        for has_crashed in [true, false] {
            Box::pin(fail_each_request(has_crashed)).await?;
        }
        Ok(())
    })
}

#[test]
fn no_fault_loses_or_repeats_a_job() {
    assert_eq!(all_scenarios(), Ok(()));
}

#[cfg(feature = "planted-bugs")]
#[test]
fn each_planted_bug_is_found() {
    for bug in Bug::ALL {
        let verdict = quorate_core::planted::with(bug, all_scenarios);
        assert!(verdict.is_err(), "{bug:?}");
    }
}

#[tokio::test]
async fn two_moves_at_once_add_each_job_once() {
    let (east, west, _dir) = clusters().await;
    fill(&east, "q").await;
    tokio::join!(move_all(&east, &west), move_all(&east, &west));
    assert_eq!(west.numbers("q").await, [0, 1, 2, 3, 4]);
}

#[tokio::test]
async fn a_cancelled_copy_that_is_added_again_is_counted() {
    let (east, west, _dir) = clusters().await;
    fill(&east, "q").await;
    interrupt(&east, &west, None).await;
    let copies = west.live("q").await;
    for copy in [&copies[0], &copies[2]] {
        west.client.cancel(copy.id).await.unwrap();
    }
    assert_eq!(move_all(&east, &west).await.revived, 2);
    assert_eq!(move_all(&west, &east).await.revived, 0);
}

#[tokio::test]
async fn moves_in_opposite_directions_do_not_cancel_both_jobs() {
    let (east, west, _dir) = clusters().await;
    let job = east.client.job("q", &1).dedupe_key("k").enqueue().await;
    interrupt(&east, &west, None).await;
    move_all(&west, &east).await;
    east.client.cancel(job.unwrap().id).await.unwrap();
    assert_eq!(east.numbers("q").await, [1]);
}

#[tokio::test]
async fn a_repetition_is_late_an_hour_after_the_pause() {
    let (east, west, _dir) = clusters().await;
    let id = east.client.enqueue("q", &1).await.unwrap();
    let is_late_after = async |minutes: u64| {
        let job = east.client.get(id).await.unwrap();
        plan::is_late(&job, job.enqueued.saturating_add_ms(minutes * 60_000))
    };
    assert!(!is_late_after(600).await);
    interrupt(&east, &west, None).await;
    assert_eq!(
        (is_late_after(50).await, is_late_after(60).await),
        (false, true)
    );
}
