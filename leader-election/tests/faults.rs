//! Proves how the Rust library handles competing campaigns, outages, blocked runtimes, and its shutdown.

use crate::container::Container;
use crate::container::link::Link;
use futures::{FutureExt as _, StreamExt as _};
use metrics_exporter_prometheus::PrometheusBuilder;
use quorate_leader_election::machine::{Command, limits};
use quorate_leader_election::service::RequestContext;
use quorate_leader_election::testing::Cluster;
use quorate_leader_election::{Code, Election, Error, Guard, Kind, LostReason, Settings};
use std::future::pending;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

const SECOND: Duration = Duration::from_secs(1);

/// Begins a campaign that ends even if the test fails.
fn campaign(election: &Election) -> JoinHandle<Result<Guard, Error>> {
    tokio::spawn(election.campaign("e").timeout(60 * SECOND).into_future())
}

async fn lead(election: &Election) -> Guard {
    campaign(election).await.unwrap().unwrap()
}

async fn lose(guard: &Guard) -> LostReason {
    guard.run(|_| sleep(60 * SECOND)).await.unwrap_err().reason
}

/// Returns a remote and an embedded handle.
async fn both_kinds(server: &Container) -> [Election; 2] {
    let remote = Election::connect(&server.address.to_string()).unwrap();
    [remote, Election::in_memory().await.unwrap()]
}

#[tokio::test(start_paused = true)]
async fn a_second_campaign_with_the_same_id_waits_and_receives_a_higher_token() {
    let cluster = Cluster::start().await;
    let a = cluster.process("a");
    for other in [a.clone(), a.clone().ttl(SECOND), cluster.process("a")] {
        let first = lead(&a).await;
        let (dropped, second) = (campaign(&other), campaign(&other));
        sleep(SECOND).await;
        dropped.abort();
        sleep(15 * SECOND).await;
        assert!(first.is_leader() && !second.is_finished());
        let token = first.token();
        drop(first);
        let second = second.await.unwrap().unwrap();
        sleep(3 * SECOND).await;
        assert!(second.is_leader() && second.token() > token);
    }
}

#[tokio::test(start_paused = true)]
async fn a_guard_that_has_lost_is_no_candidate_and_runs_nothing() {
    let cluster = Cluster::start().await;
    let a = cluster.process("a");
    let revoked = lead(&a).await;
    cluster.revoke("e").await.unwrap();
    assert_eq!(lose(&revoked).await, LostReason::Revoked);
    let work = |_| -> std::future::Ready<()> { panic!("it does not lead") };
    assert!(revoked.run(work).await.is_err());

    // The session survives this outage, but the work does not. It has the margin to end.
    let again = a.campaign("e").margin(SECOND / 2).timeout(SECOND);
    let expired = again.await.unwrap();
    cluster.disconnect("a");
    assert_eq!(lose(&expired).await, LostReason::Expired);
    cluster.reconnect("a");
    let stopped = Instant::now();
    assert!(lead(&cluster.process("b")).await.token() > expired.token());
    assert!(stopped.elapsed() > SECOND / 3);
}

/// Proves that a campaign continues if its leadership is revoked before its first renewal, although the candidate is then passed
/// over.
#[tokio::test(start_paused = true)]
async fn a_campaign_outlasts_a_leadership_that_was_never_valid() {
    let cluster = Cluster::start().await;
    let first = lead(&cluster.process("a")).await;
    let waiting = campaign(&cluster.process("b").ttl(10 * SECOND));
    sleep(SECOND).await;
    cluster.disconnect("b");
    first.resign().await.unwrap();
    cluster.revoke("e").await.unwrap();
    cluster.reconnect("b");
    assert!(waiting.await.unwrap().unwrap().is_leader());
}

/// Proves the same if the history has already dropped both the beginning and the end of that leadership.
#[tokio::test(start_paused = true)]
async fn a_campaign_outlasts_a_leadership_that_it_has_never_observed() {
    let cluster = Cluster::start().await;
    let a = cluster.process("a");
    let first = lead(&a).await;
    let waiting = campaign(&cluster.process("b").ttl(600 * SECOND));
    sleep(SECOND).await;
    cluster.disconnect("b");
    first.resign().await.unwrap();
    let release = Command::ForceRelease {
        election: "e".parse().unwrap(),
        token: None,
        reason: "a test".into(),
        i_accept_two_leaders: true,
    };
    let caller = RequestContext::default();
    a.service().execute(&caller, release).await.unwrap();
    let change = async |number| {
        let mut settings = Settings::default();
        settings.stable_ms = number;
        a.configure("other", Some(settings)).await.unwrap();
    };
    let numbers = futures::stream::iter(0..limits::HISTORY_MAX as u64);
    numbers.for_each_concurrent(64, change).await;
    assert!(!waiting.is_finished());
    cluster.reconnect("b");
    assert!(waiting.await.unwrap().unwrap().is_leader());
}

#[tokio::test(start_paused = true)]
async fn a_campaign_waits_during_an_outage_until_its_timeout() {
    let cluster = Cluster::start().await;
    let a = cluster.process("a");
    let guard = lead(&a).await;
    cluster.disconnect("a");
    assert_eq!(lose(&guard).await, LostReason::Expired);
    let unlimited = tokio::spawn(a.campaign("e").into_future());

    let begun = Instant::now();
    let error = a.campaign("f").timeout(10 * SECOND).await.unwrap_err();
    assert_eq!(begun.elapsed().as_secs(), 10);
    assert_eq!(error.code, Code::DeadlineExceeded);
    assert!(error.detail.contains("disconnected"), "{error}");

    sleep(100 * SECOND).await;
    cluster.reconnect("a");
    assert!(unlimited.await.unwrap().unwrap().token() > guard.token());
}

#[tokio::test]
async fn a_remote_campaign_outlasts_the_timeout_of_its_requests() {
    let server = Container::start().await;
    let link = Link::to(server.address).await;
    link.cut(true);
    let election = Election::connect(&link.address.to_string()).unwrap();
    let waiting = campaign(&election.clone().timeout(SECOND / 2));
    let error = election
        .campaign("f")
        .timeout(2 * SECOND)
        .await
        .unwrap_err();
    assert_eq!(error.code, Code::DeadlineExceeded);
    link.cut(false);
    assert!(waiting.await.unwrap().is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_lost_response_is_an_unknown_outcome_and_leaves_no_candidate_behind() {
    let cluster = Cluster::start().await;
    let (a, b) = (cluster.process("a").ttl(60 * SECOND), cluster.process("b"));
    cluster.lose_next_response("a");
    let configured = a.configure("e", Some(Settings::default())).await;
    assert_eq!(configured.unwrap_err().outcome, Kind::Unknown);
    assert!(a.get("e").await.unwrap().configured);
    cluster.lose_next_response("a");
    lead(&a).await.resign().await.unwrap();

    // The first attempt is executed, the second one is not, and then the campaign is dropped.
    cluster.lose_next_response("a");
    let waiting = campaign(&a);
    while b.get("e").await.unwrap().candidates.is_empty() {}
    cluster.disconnect("a");
    // The timeout of the second attempt has passed, and the third one has not begun.
    sleep(10 * SECOND + Duration::from_millis(60)).await;
    waiting.abort();
    assert!(waiting.await.is_err());
    cluster.reconnect("a");
    sleep(3 * SECOND).await;
    assert_eq!(b.get("e").await.unwrap().candidates, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocked_runtime_leads_until_it_counts_as_hung() {
    // Virtual time cannot be used, because it has no background runtime. A pause of the process can end the leases of one
    // attempt, but without renewals they end in all attempts.
    for _ in 0..5 {
        if leads_after_blocking().await {
            return;
        }
    }
    panic!("a blocked runtime loses its leaderships");
}

/// Blocks a runtime, and checks that it loses the leaderships for which it counts as hung. Returns whether it keeps the others.
async fn leads_after_blocking() -> bool {
    let server = Container::start().await;
    let application = async move {
        let (mut blocked, mut hung) = (Vec::new(), Vec::new());
        for election in both_kinds(&server).await {
            blocked.push(
                election
                    .clone()
                    .ttl(3 * SECOND)
                    .campaign("f")
                    .await
                    .unwrap(),
            );
            let limited = election.clone().blocked_max(SECOND / 2);
            hung.push((lead(&limited).await, election.candidate("b").unwrap()));
        }
        // This thread is the only one of its runtime.
        std::thread::sleep(4 * SECOND);
        for (guard, other) in &hung {
            let successor = other.campaign("e").timeout(60 * SECOND).into_future();
            let successor = std::thread::spawn(|| block_on(successor)).join();
            assert!(successor.unwrap().is_ok() && !guard.is_leader());
        }
        let leads = blocked.iter().all(Guard::is_leader);
        for (guard, _) in &hung {
            assert_eq!(lose(guard).await, LostReason::Expired);
        }
        leads
    };
    tokio::task::spawn_blocking(|| block_on(application))
        .await
        .unwrap()
}

/// Tests share a handle in a static, and each has its own runtime. A guard can move to another runtime too.
#[test]
fn handles_and_guards_outlive_the_runtime_of_their_first_use() {
    let ttl = 2 * SECOND;
    let (shared, moved) = block_on(async {
        let shared = Election::in_memory().await.unwrap().ttl(ttl);
        drop(lead(&shared).await);
        let moved = shared.clone().ttl(ttl).campaign("moved").await.unwrap();
        (shared, moved)
    });
    block_on(async {
        let later = async {
            let guard = shared.campaign("later").await.unwrap();
            guard.run(|_| sleep(ttl + SECOND)).await
        };
        let outcomes = tokio::join!(moved.run(|_| sleep(ttl + SECOND)), later);
        assert_eq!(outcomes, (Ok(()), Ok(())));
    });
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().build().unwrap().block_on(future)
}

#[tokio::test]
async fn after_a_shutdown_each_call_returns_stopped_at_once() {
    fn assert_stopped<T>(call: impl IntoFuture<Output = Result<T, Error>>) {
        let result = call.into_future().now_or_never().expect("it does not wait");
        assert_eq!(result.err().unwrap().code, Code::Stopped);
    }
    let server = Container::start().await;
    for election in both_kinds(&server).await {
        let other = election.clone().ttl(600 * SECOND);
        let guard = lead(&other).await;
        let mut observation = other.observe("e").await.unwrap();
        let mut waiting = election.campaign("e").into_future();
        assert!((&mut waiting).now_or_never().is_none());
        election.shutdown().await;
        assert!(!guard.is_leader());
        assert_eq!(lose(&guard).await, LostReason::Ended);
        assert_stopped(waiting);
        assert_stopped(observation.next().map(Option::unwrap));
        assert!(observation.next().await.is_none());
        assert_stopped(other.campaign("e"));
        assert_stopped(other.observe("e"));
        assert_stopped(other.get("e"));
        assert_stopped(other.list("", None));
        assert_stopped(other.check("e", guard.token()));
        assert_stopped(other.transfer("e", "b", SECOND));
        assert_stopped(other.configure("e", None));
    }
    let [remote, _] = both_kinds(&server).await;
    assert_eq!(remote.get("e").await.unwrap().leader, None);
}

#[tokio::test]
async fn embedded_and_remote_handles_return_the_same_errors() {
    let server = Container::start().await;
    let huge = "x".repeat(20 << 20);
    let mut errors = Vec::new();
    for election in both_kinds(&server).await {
        let campaign = election.campaign("e").timeout(60 * SECOND);
        errors.push([
            campaign.clone().metadata(&huge).await.unwrap_err(),
            campaign.priority(1_001).await.unwrap_err(),
            election.transfer("e", "b", SECOND).await.unwrap_err(),
            election.configure("e", None).await.unwrap_err(),
            election
                .ttl(Duration::ZERO)
                .campaign("e")
                .await
                .unwrap_err(),
        ]);
    }
    assert_eq!(errors[0], errors[1]);
    assert!(
        errors[0]
            .iter()
            .all(|error| error.outcome == Kind::Rejected)
    );
}

#[tokio::test(start_paused = true)]
async fn a_leader_has_a_span_and_reports_the_documented_metrics() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt()
        .with_ansi(false)
        .with_writer(log.reopen().unwrap());
    // With only one subscriber, tracing disables a span for all threads if another test reaches it first.
    let _second = tracing::Dispatch::new(tracing_subscriber::registry());
    let _logging = tracing::subscriber::set_default(subscriber.finish());
    let recorder = PrometheusBuilder::new().build_recorder();
    let _recording = metrics::set_default_local_recorder(&recorder);
    let assert_reported = |line: &str| {
        let (text, line) = (
            recorder.handle().render(),
            format!("quorate_election_{line}"),
        );
        assert!(text.contains(&line), "{line} is not in {text}");
        assert!(include_str!("../README.md").contains(line.split('{').next().unwrap()));
    };

    let cluster = Cluster::start().await;
    let guard = lead(&cluster.process("a")).await;
    let work = guard.run(|_| async {
        sleep(5 * SECOND).await;
        tracing::info!("working");
        assert_reported(r#"leading{election="e"} 1"#);
        cluster.disconnect("a");
        pending::<()>().await;
    });
    let token = work.await.unwrap_err().token;
    sleep(SECOND).await;
    assert_reported(r#"leading{election="e"} 0"#);
    assert_reported(r#"elected_total{election="e"} 1"#);
    assert_reported(r#"lost_total{election="e",reason="expired"} 1"#);
    assert_reported("renewals_failed_total");
    let log = std::fs::read_to_string(log.path()).unwrap();
    assert!(
        log.contains(&format!("leader{{election=e candidate=a token={token}}}")),
        "{log}"
    );
}
