//! Proves the guarantees of the Rust library, with a replica in this process and with the API of a cluster.
#![allow(clippy::unwrap_used, reason = "a test")]

use async_trait::async_trait;
use axum::body::Body;
use futures::StreamExt as _;
use http::Request;
use http_body_util::BodyExt as _;
use quorate_core::error::{Code, Error};
use quorate_core::node::Node;
use quorate_core::runtime::ProcessRole;
use quorate_core::types::Name;
use quorate_leader_election::api::Api;
use quorate_leader_election::machine::{Answer, ChangeKind, Command, Query, Renewal, Renewed};
use quorate_leader_election::node::ElectionNode;
use quorate_leader_election::service::{
    ClusterInfo, ElectionService, Executed, Observation, Observed, RequestContext,
};
use quorate_leader_election::{Election, Guard, LostReason, NodeConfig};
use serde_json::Value;
use std::future::IntoFuture as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;
use tower::ServiceExt as _;

/// Long enough for a slow host.
const PATIENCE: Duration = Duration::from_secs(60);

async fn soon<T>(what: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, what)
        .await
        .expect("it happens in time")
}

/// Returns a handle with its own session and candidate, like another process.
fn other(election: &Election, id: &str) -> Election {
    Election::from_service(election.service())
        .candidate(id)
        .unwrap()
        .ttl(Duration::from_secs(20))
}

async fn first() -> Election {
    let election = Election::in_memory().await.unwrap();
    election
        .candidate("first")
        .unwrap()
        .ttl(Duration::from_secs(20))
}

#[tokio::test]
async fn one_leads_and_the_next_follows_when_it_gives_up() {
    // Proves: leadership is exclusive, tokens increase, and another candidate leads after a guard has resigned or was
    // dropped.
    let one = first().await;
    let two = other(&one, "second");
    let guard = soon(one.campaign("planner").metadata("here").into_future())
        .await
        .unwrap();
    assert!(guard.is_leader() && !guard.valid_for().is_zero());
    let view = one.get("planner").await.unwrap();
    assert_eq!(view.leader.unwrap().metadata.as_ref(), "here");
    let waiting = tokio::spawn(async move {
        let guard = two.campaign("planner").await.unwrap();
        (two, guard)
    });
    soon(async {
        while one.get("planner").await.unwrap().candidates.len() < 2 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    assert!(guard.is_leader() && !waiting.is_finished());
    let old = guard.token();
    guard.resign().await.unwrap();
    let (two, guard) = soon(waiting).await.unwrap();
    assert!(guard.token() > old && guard.is_leader());
    assert!(!one.check("planner", old).await.unwrap());
    assert!(one.check("planner", guard.token()).await.unwrap());
    // A campaign that is dropped before it leads, and a guard that is dropped and followed by a new campaign, leave
    // nothing behind.
    let given_up = tokio::time::timeout(
        Duration::from_millis(50),
        one.campaign("planner").into_future(),
    );
    assert!(given_up.await.is_err());
    drop(guard);
    let guard = soon(one.campaign("planner").into_future()).await.unwrap();
    assert!(guard.is_leader());
    drop(guard);
    let guard = soon(two.campaign("planner").into_future()).await.unwrap();
    assert!(guard.is_leader());
    one.shutdown().await;
}

/// A cluster that loses responses.
struct Lossy {
    service: Arc<dyn ElectionService>,
    /// The number of queries and renewals that fail, as after the loss of a majority.
    failing_reads: AtomicU32,
    /// The error with which requests to leave fail, for example during the rotation of a credential.
    rejects_leave: Option<Code>,
}

impl Lossy {
    fn check_read(&self) -> Result<(), Error> {
        let left = &self.failing_reads;
        match left.fetch_update(Ordering::SeqCst, Ordering::SeqCst, |n| n.checked_sub(1)) {
            Ok(_) => Err(Error::new(Code::NoQuorum, "there is no majority")),
            Err(_) => Ok(()),
        }
    }
}

#[async_trait]
impl ElectionService for Lossy {
    async fn execute(&self, caller: &RequestContext, command: Command) -> Result<Executed, Error> {
        if let (Some(code), Command::Leave { .. }) = (self.rejects_leave, &command) {
            return Err(Error::new(code, "the test has rejected the request"));
        }
        self.service.execute(caller, command).await
    }

    async fn query(&self, caller: &RequestContext, query: Query) -> Result<Answer, Error> {
        self.check_read()?;
        self.service.query(caller, query).await
    }

    async fn renew(&self, caller: &RequestContext, renewal: Renewal) -> Result<Renewed, Error> {
        self.check_read()?;
        self.service.renew(caller, renewal).await
    }

    async fn observe(
        &self,
        caller: &RequestContext,
        election: Name,
        after: Option<u64>,
        state: bool,
    ) -> Result<Observation, Error> {
        self.service.observe(caller, election, after, state).await
    }

    async fn open_stream(
        &self,
        caller: &RequestContext,
        election: Option<Name>,
    ) -> Result<u64, Error> {
        self.service.open_stream(caller, election).await
    }

    async fn cluster(&self) -> Result<ClusterInfo, Error> {
        self.service.cluster().await
    }
}

#[tokio::test(start_paused = true)]
async fn a_rejected_resignation_does_not_pass_its_token_to_the_next_guard() {
    for code in [Code::Unauthenticated, Code::Forbidden] {
        let cluster = Election::in_memory().await.unwrap();
        let election = Election::from_service(Arc::new(Lossy {
            service: cluster.service(),
            failing_reads: AtomicU32::new(0),
            rejects_leave: Some(code),
        }));
        let campaign = election.campaign("e").timeout(PATIENCE);
        let guard = campaign.clone().await.unwrap();
        let token = guard.token();
        drop(guard);
        assert!(campaign.await.unwrap().token() > token);
    }
}

#[tokio::test(start_paused = true)]
async fn a_rejected_resignation_fails_unless_the_leadership_has_ended() {
    for (code, expected) in [
        (Code::Unauthenticated, Err(Code::Unauthenticated)),
        (Code::Forbidden, Err(Code::Forbidden)),
        (Code::SessionExpired, Ok(())),
    ] {
        let cluster = Election::in_memory().await.unwrap();
        let election = Election::from_service(Arc::new(Lossy {
            service: cluster.service(),
            failing_reads: AtomicU32::new(0),
            rejects_leave: Some(code),
        }));
        let guard = election.campaign("e").timeout(PATIENCE).await.unwrap();
        assert_eq!(guard.resign().await.map_err(|error| error.code), expected);
    }
}

#[tokio::test]
async fn an_executed_request_without_a_result_has_an_unknown_outcome() {
    // Proves: REST does not report a request as not executed if only the state after it cannot be read. A client would
    // repeat a release by force, and end the next leadership. A campaign returns its session even then. If it waits, it
    // renews again soon, because its candidate may lead already.
    let cluster = first().await;
    let service = Arc::new(Lossy {
        service: cluster.service(),
        failing_reads: AtomicU32::new(3),
        rejects_leave: None,
    });
    let api = Api::new(service, ProcessRole::Serve, None, CancellationToken::new());
    let put = async |path: &str, body: &'static str| -> Value {
        let request = Request::put(path).header("content-type", "application/json");
        let request = request.body(Body::from(body)).unwrap();
        let response = api.router().unwrap().oneshot(request).await.unwrap();
        let body = response.into_body().collect().await.unwrap();
        serde_json::from_slice(&body.to_bytes()).unwrap()
    };
    assert_eq!(put("/v1/elections/e", "{}").await["outcome"], "unknown");
    let campaigning = put("/v1/elections/e/candidates/a", "{}").await;
    assert_eq!(campaigning["state"], "unknown");
    assert!(campaigning["session"].is_string());
    let begun = Instant::now();
    let body = r#"{"ttl_ms":3600000,"wait_ms":60000}"#;
    let campaigning = put("/v1/elections/f/candidates/a", body).await;
    assert_eq!(campaigning["self"], "leader");
    assert!(begun.elapsed() < Duration::from_secs(30));
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_transfer_stops_the_work_before_the_successor_leads() {
    let one = first().await;
    let two = other(&one, "second");
    let guard = soon(one.campaign("e").into_future()).await.unwrap();
    let working = Arc::new(AtomicBool::new(false));
    struct Standstill(Arc<AtomicBool>);
    impl Drop for Standstill {
        fn drop(&mut self) {
            self.0.store(false, Ordering::SeqCst);
        }
    }
    let work = {
        let working = Arc::clone(&working);
        async move {
            let lost = guard
                .run(|_| async {
                    working.store(true, Ordering::SeqCst);
                    let _standstill = Standstill(Arc::clone(&working));
                    std::future::pending::<()>().await;
                })
                .await
                .unwrap_err();
            (guard, lost)
        }
    };
    let work = tokio::spawn(work);
    let successor = {
        let (two, working) = (two.clone(), Arc::clone(&working));
        tokio::spawn(async move {
            let guard = two.campaign("e").await.unwrap();
            assert!(!working.load(Ordering::SeqCst), "both were at work");
            guard
        })
    };
    soon(async {
        loop {
            match one.transfer("e", "second", Duration::from_secs(30)).await {
                Ok(_) => return,
                Err(error) => assert_eq!(error.code.as_str(), "not_a_candidate", "{error}"),
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
    let (guard, lost) = soon(work).await.unwrap();
    assert_eq!(lost.reason, LostReason::HandedOver);
    assert!(!guard.is_leader());
    let successor: Guard = soon(successor).await.unwrap();
    assert!(successor.is_leader() && successor.token() > guard.token());
    one.shutdown().await;
}

#[tokio::test]
async fn work_that_drains_ends_in_its_own_time() {
    // Proves: `run_draining` signals the work, waits for it, and confirms the transfer when it has ended.
    let one = first().await;
    let two = other(&one, "second");
    let guard = soon(one.campaign("e").into_future()).await.unwrap();
    let (go, gone) = tokio::sync::oneshot::channel::<()>();
    let work = tokio::spawn(async move {
        let done = guard
            .run_draining(|token, drain| async move {
                drain.cancelled().await;
                gone.await.unwrap();
                token
            })
            .await;
        (guard, done)
    });
    let successor = tokio::spawn(async move { two.campaign("e").await.unwrap() });
    soon(async {
        while one.transfer("e", "second", PATIENCE).await.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
    let draining = one.get("e").await.unwrap().leader.unwrap();
    assert_eq!(
        draining.candidate.as_str(),
        "first",
        "it leads while it drains"
    );
    go.send(()).unwrap();
    let (guard, done) = soon(work).await.unwrap();
    assert_eq!(done.unwrap(), guard.token());
    assert!(!guard.is_leader());
    assert!(soon(successor).await.unwrap().is_leader());
    one.shutdown().await;
}

#[tokio::test]
async fn a_guard_detects_the_loss_of_its_leadership() {
    // Proves: a revocation, a release by force and the loss of the session each end the guard's leadership and its
    // work. The loss of one leadership does not affect the others.
    let one = first().await;
    let mut guards = Vec::new();
    for name in ["a", "b", "c", "d"] {
        guards.push(soon(one.campaign(name).into_future()).await.unwrap());
    }
    let service = one.service();
    let name = |text| quorate_core::types::Name::new(text).unwrap();
    let revoke = Command::Revoke {
        election: name("a"),
        token: None,
        reason: "because".into(),
    };
    service
        .execute(&RequestContext::default(), revoke)
        .await
        .unwrap();
    let run = guards[0].run(|_| std::future::pending::<()>());
    assert_eq!(soon(run).await.unwrap_err().reason, LostReason::Revoked);
    let force = Command::ForceRelease {
        election: name("b"),
        token: None,
        reason: "because".into(),
        i_accept_two_leaders: true,
    };
    service
        .execute(&RequestContext::default(), force)
        .await
        .unwrap();
    let run = guards[1].run(|_| std::future::pending::<()>());
    assert_eq!(soon(run).await.unwrap_err().reason, LostReason::Ended);
    assert!(guards[2].is_leader() && guards[3].is_leader());
    one.shutdown().await;
    assert!(!guards[2].is_leader() && !guards[3].is_leader());
    assert!(
        soon(guards[2].run(|_| std::future::pending::<()>()))
            .await
            .is_err()
    );
}

#[tokio::test(start_paused = true)]
async fn observers_miss_nothing() {
    let one = first().await;
    let two = other(&one, "second");
    // The revisions of a cluster begin with its first change.
    soon(one.campaign("warm").into_future())
        .await
        .unwrap()
        .resign()
        .await
        .unwrap();
    let mut told = one.observe("e").await.unwrap();
    let Observed::State(state) = soon(told.next()).await.unwrap().unwrap() else {
        panic!("the state comes first");
    };
    assert!(state.leader.is_none() && state.changed == 0);
    let mut tokens = Vec::new();
    for handle in [&one, &two, &one, &two] {
        let guard = soon(handle.campaign("e").into_future()).await.unwrap();
        tokens.push(guard.token());
        guard.resign().await.unwrap();
    }
    let (mut elected, mut previous) = (Vec::new(), 0);
    while elected.len() < tokens.len() {
        let Observed::Change(change) = soon(told.next()).await.unwrap().unwrap() else {
            panic!("a reset within a few changes");
        };
        assert!(
            previous == 0 || change.previous == previous,
            "a gap before {change:?}"
        );
        // Without a candidate, the election is removed. The next candidate creates a new one.
        previous = match change.what {
            ChangeKind::Removed => 0,
            _ => change.revision,
        };
        if change.what == ChangeKind::Elected {
            elected.push(change.leader.as_ref().unwrap().token);
        }
    }
    assert_eq!(elected, tokens);
    one.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn work_stops_before_the_lease_does_when_the_cluster_is_gone() {
    // Proves: without renewals, the work is dropped before the lease expires, by the margin.
    let node = Node::start(NodeConfig::in_memory()).await.unwrap();
    let node = ElectionNode::new(node);
    let one = Election::from_service(Arc::new(node.clone())).ttl(Duration::from_secs(8));
    let guard = soon(
        one.campaign("e")
            .margin(Duration::from_millis(3_500))
            .into_future(),
    )
    .await
    .unwrap();
    struct LeftAtDrop<'a>(&'a Guard, Arc<AtomicBool>);
    impl Drop for LeftAtDrop<'_> {
        fn drop(&mut self) {
            self.1.store(self.0.is_leader(), Ordering::SeqCst);
        }
    }
    let led = Arc::new(AtomicBool::new(false));
    let shutdown = async {
        // The cluster stops without a notification to the guard.
        node.replica().shutdown().await;
    };
    let work = guard.run(|_| {
        let left = LeftAtDrop(&guard, Arc::clone(&led));
        async move {
            let _left = left;
            std::future::pending::<()>().await;
        }
    });
    let (lost, ()) = soon(async { tokio::join!(work, shutdown) }).await;
    assert_eq!(lost.unwrap_err().reason, LostReason::Expired);
    assert!(
        led.load(Ordering::SeqCst),
        "it was stopped while it still led"
    );
    assert!(!guard.is_leader());
}

#[tokio::test(start_paused = true)]
async fn a_late_copy_of_an_embedded_command_has_no_effect() {
    let election = first().await;
    let (service, mut caller) = (election.service(), RequestContext::default());
    let name = Name::new("e").unwrap();
    let before = service.open_stream(&caller, Some(name.clone())).await;
    let settings = Some(Default::default());
    election.configure("e", settings.clone()).await.unwrap();
    // The library has opened the next stream, and has used its first number.
    caller.key = Some(quorate_core::machine::OpKey::Stream {
        stream: before.unwrap() + 1,
        seq: 1,
        done_below: 1,
    });
    let copy = Command::Configure {
        election: name,
        settings,
    };
    assert!(service.execute(&caller, copy).await.unwrap().replayed);
}
