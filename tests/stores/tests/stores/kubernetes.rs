//! Proves the behavior that only the store of Kubernetes has: permissions, and Leases that are shared with client-go.

use quorate_core::store::{Claim, Holder, LeaseStore, Record};
use quorate_core::types::{FencingToken, LogTime, Name};
use quorate_core::{Code, Error, clock};
use quorate_leader_election::{Election, Guard};
use quorate_store_kubernetes::KubernetesStore;
use quorate_store_tests::Server as _;
use quorate_store_tests::kubernetes::{ADMIN, Daemon, GUESTS, Kubernetes, NAMESPACE};
use rustix::process::{Pid, Signal, kill_process};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// Ends a test that hangs.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The duration of the leases of both kinds of candidates.
const TTL: Duration = Duration::from_secs(5);

/// A holder that keeps its Lease for this time has renewed it, and its rivals have noticed that.
const LONGER_THAN_TTL: Duration = Duration::from_secs(8);

fn store_of(server: &Kubernetes, user: &str, url: &str) -> KubernetesStore {
    let kubeconfig = server.kubeconfig(user, server.port());
    KubernetesStore::open(url)
        .unwrap()
        .with_kubeconfig(kubeconfig)
}

/// Makes each request of a candidate, and returns the first error.
async fn use_lease(store: &KubernetesStore, name: &str) -> Result<(), Error> {
    let name = Name::new(name).unwrap();
    let record = Record {
        claim: Claim::Unknown { ttl_ms: 1000 },
        ..Record::default()
    };
    store.ping().await?;
    assert_eq!(store.get(&name).await?, None);
    let created = store.swap(&name, None, &record).await?.unwrap();
    assert_eq!(store.swap(&name, None, &record).await?, None);
    let renewed = store.swap(&name, Some(&created), &record).await?.unwrap();
    assert_ne!(renewed.version, created.version);
    store.watch(&name).await.map(drop)
}

#[track_caller]
fn assert_error<T: std::fmt::Debug>(result: Result<T, Error>, code: Code, parts: &[&str]) {
    let error = result.unwrap_err();
    assert_eq!(error.code, code, "{error}");
    assert!(parts.iter().all(|it| error.detail.contains(it)), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs kube-apiserver"]
async fn the_minimal_role_is_enough_and_errors_name_what_is_missing() {
    let mut server = Kubernetes::new().await;
    let verbs = ["get", "watch", "create", "update"];
    let [minimal, others @ ..] = GUESTS;
    server.grant(minimal, &verbs.join(","), Some("mine")).await;
    let store = store_of(&server, minimal, "kubernetes");
    use_lease(&store, "mine").await.unwrap();
    assert_error(
        use_lease(&store, "yours").await,
        Code::Forbidden,
        &["`get`", "yours"],
    );
    assert_error(store.list("", None, 10).await, Code::Forbidden, &["`list`"]);
    assert_error(
        use_lease(&store, "a_b").await,
        Code::InvalidArgument,
        &["a_b", "rename"],
    );

    for (user, missing) in others.into_iter().zip(verbs) {
        let granted: Vec<_> = verbs.into_iter().filter(|it| *it != missing).collect();
        server.grant(user, &granted.join(","), Some(user)).await;
        let result = use_lease(&store_of(&server, user, "kubernetes"), user).await;
        let parts = [
            &format!("`{missing}`"),
            "leases.coordination.k8s.io",
            user,
            "namespace default",
            "Role",
        ];
        assert_error(result, Code::Forbidden, &parts);
    }

    let stranger = store_of(&server, "stranger", "kubernetes");
    assert_error(stranger.ping().await, Code::Unauthenticated, &["token"]);
    let elsewhere = store_of(&server, ADMIN, "kubernetes://absent");
    assert_error(
        use_lease(&elsewhere, "a").await,
        Code::InvalidArgument,
        &["create the namespace absent"],
    );
    let unconfigured = KubernetesStore::open("kubernetes")
        .unwrap()
        .with_kubeconfig("/nonexistent");
    assert_error(
        unconfigured.ping().await,
        Code::InvalidArgument,
        &["kubeconfig"],
    );

    // Right after an outage, a rejection may come from a server that is still starting.
    server.kill().await;
    let starting = async {
        // Each failure restarts the time of grace, however long the start takes.
        loop {
            let error = use_lease(&store, "yours").await.unwrap_err();
            assert_eq!(error.code, Code::NoQuorum, "{error}");
            if error.detail.contains("`get`") {
                break;
            }
            sleep(Duration::from_millis(100)).await;
        }
    };
    assert_error(store.ping().await, Code::NoQuorum, &["API server"]);
    tokio::join!(server.start(), starting);
}

async fn until(event: &str, mut has_happened: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !has_happened().await {
        assert!(Instant::now() < deadline, "timeout: {event}");
        sleep(Duration::from_millis(20)).await;
    }
}

/// Starts kube-scheduler, which uses client-go, and waits until it campaigns.
async fn scheduler(server: &Kubernetes, lease: &str) -> Daemon {
    let arguments = format!(
        "--kubeconfig {} --secure-port 0 --leader-elect-resource-namespace {NAMESPACE} --leader-elect-resource-name {lease} \
         --leader-elect-lease-duration {TTL:?} --leader-elect-renew-deadline 4s --leader-elect-retry-period 100ms",
        server.kubeconfig(ADMIN, server.port()).display()
    );
    let daemon = server.spawn("kube-scheduler", &arguments).unwrap();
    logs(server, "attempting to acquire").await;
    daemon
}

async fn logs(server: &Kubernetes, text: &str) {
    until(text, async || {
        server.log("kube-scheduler").to_lowercase().contains(text)
    })
    .await;
}

fn candidate(store: Arc<dyn LeaseStore>, id: &str) -> Election {
    Election::from_store(store).ttl(TTL).candidate(id).unwrap()
}

async fn lead(candidate: Election, election: &str) -> Guard {
    candidate.campaign(election).timeout(TIMEOUT).await.unwrap()
}

/// Returns the number of requests that have tried to write a Lease.
async fn writes(server: &Kubernetes) -> u32 {
    let metrics = server.kubectl("get --raw /metrics").await.unwrap();
    let parts = [
        "apiserver_request_total{",
        r#"resource="leases""#,
        r#"verb="P"#,
    ];
    let lines = metrics
        .lines()
        .filter(|line| parts.iter().all(|it| line.contains(it)));
    lines
        .map(|it| it.rsplit(' ').next().unwrap().parse::<u32>().unwrap())
        .sum()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs kube-apiserver"]
async fn a_lease_is_shared_with_client_go_in_both_directions() {
    let server = Kubernetes::new().await;
    let ours = |id| candidate(server.store(server.port()), id);
    let holder = async || {
        server
            .kubectl("get lease shared -o jsonpath={.spec.holderIdentity}")
            .await
            .unwrap()
    };

    // client-go waits for our holder, and takes over after its release.
    let a = ours("a");
    let first = lead(a.clone(), "shared").await;
    let rival = scheduler(&server, "shared").await;
    sleep(LONGER_THAN_TTL).await;
    assert!(first.is_leader());
    assert_eq!(holder().await, "a");
    a.shutdown().await;
    logs(&server, "successfully acquired").await;

    // We wait for client-go, show it without a token, and take over after its release.
    let b = ours("b");
    let second = tokio::spawn(lead(b.clone(), "shared"));
    sleep(LONGER_THAN_TTL).await;
    assert!(!second.is_finished());
    let shown = b.get("shared").await.unwrap().leader.unwrap();
    assert_eq!(shown.candidate.as_str(), holder().await.to_lowercase());
    assert_eq!(shown.token, FencingToken(0));
    assert!(!b.check("shared", first.token()).await.unwrap());
    let terminated = Instant::now();
    kill_process(Pid::from_child(&rival.0), Signal::TERM).unwrap();
    let second = second.await.unwrap();
    assert!(terminated.elapsed() < TTL - Duration::from_secs(1));
    assert!(second.token() > first.token());

    // After its death, we wait for its duration.
    let rival = scheduler(&server, "shared").await;
    b.shutdown().await;
    logs(&server, "successfully acquired").await;
    let acquired = Instant::now();
    drop(rival);
    let third = lead(ours("c"), "shared").await;
    assert!(acquired.elapsed() >= TTL);
    assert!(third.token() > second.token());
    assert_eq!(holder().await, "c");
    let transitions = server.kubectl("get lease shared -o jsonpath={.spec.leaseTransitions}");
    assert_eq!(transitions.await.unwrap(), "5");
}

/// client-go compares times in whole seconds, so it could miss a renewal in the same second as the previous one.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs kube-apiserver"]
async fn client_go_waits_for_a_short_ttl_after_the_last_renewal() {
    let server = Kubernetes::new().await;
    let store = server.store(server.port());
    // Both have a duration of 2 s in the Lease, which leaves no slack for the second one.
    for ttl_ms in [1000, 1980] {
        let name = Name::new(&format!("ttl-{ttl_ms}")).unwrap();
        let held = |ttl_ms| Record {
            token: FencingToken(1),
            claim: Claim::Held(Holder {
                candidate: name.clone(),
                process: 1,
                ttl_ms,
                metadata: "".into(),
                since: LogTime(0),
                revoked: None,
            }),
        };
        let mut stored = store
            .swap(&name, None, &held(600_000))
            .await
            .unwrap()
            .unwrap();
        let _rival = scheduler(&server, name.as_str()).await;
        let begin = Instant::now();
        let mut renewed = begin;
        // The last renewal is late in its second.
        while begin.elapsed() < Duration::from_secs(3) || clock::wall_ms() % 1000 < 700 {
            sleep(Duration::from_millis(200)).await;
            let sent = Instant::now();
            match store
                .swap(&name, Some(&stored), &held(ttl_ms))
                .await
                .unwrap()
            {
                Some(next) => (stored, renewed) = (next, sent),
                // On a busy machine, the lease may expire.
                None => break,
            }
        }
        logs(&server, "successfully acquired").await;
        let waited = renewed.elapsed();
        assert!(waited >= Duration::from_millis(ttl_ms), "{waited:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs kube-apiserver"]
async fn only_the_leader_writes_and_a_follower_needs_no_watch() {
    let server = Kubernetes::new().await;
    server
        .grant(GUESTS[0], "get,create,update", Some("polled"))
        .await;
    let leader = candidate(server.store(server.port()), "a");
    let first = lead(leader.clone(), "polled").await;
    let polling = candidate(Arc::new(store_of(&server, GUESTS[0], "kubernetes")), "b");
    let mut second = tokio::spawn(lead(polling, "polled"));

    let begin = Instant::now();
    let before = writes(&server).await;
    assert!(timeout(LONGER_THAN_TTL, &mut second).await.is_err());
    let count = writes(&server).await - before;
    let allowed = begin.elapsed().div_duration_f64(TTL / 3) + 1.0;
    assert!(count > 0 && f64::from(count) <= allowed, "{count} writes");

    leader.shutdown().await;
    assert!(second.await.unwrap().token() > first.token());

    // The benchmark measures the same. `cargo build -p quorate-bench` builds it.
    let program = std::env::current_exe()
        .unwrap()
        .with_file_name("../quorate-bench");
    let mut bench = quorate_harness::clean_command(&program);
    bench.args("election --json --store kubernetes --ttl-ms 3000 --exits 1 --deaths 1".split(' '));
    bench.envs(server.variables(server.port()));
    let output = tokio::process::Command::from(bench).output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["quorate"]["leader_killed"]["count"], 1, "{report}");
    assert!(
        report["quorate"]["writes_alone"].as_f64() > Some(1.0),
        "{report}"
    );
}
