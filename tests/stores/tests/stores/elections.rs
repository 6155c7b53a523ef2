//! Proves that the Rust library elects one leader on each store. The checks share a server, and each has its own election.

use crate::contract::{bounded, name};
use async_trait::async_trait;
use futures::StreamExt as _;
use quorate_core::store::{LeaseStore, Record, Stored, Versions};
use quorate_core::{clock, lock};
use quorate_leader_election::machine::Command;
use quorate_leader_election::service::RequestContext;
use quorate_leader_election::{
    ChangeKind, Code, Election, Error, FencingToken, Guard, LogTime, LostReason, Name, Observed,
};
use quorate_store_tests::Server;
use quorate_store_tests::kubernetes::Kubernetes;
use quorate_store_tests::postgres::Postgres;
use std::future::{IntoFuture as _, pending};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// A busy host must not cost a lease.
const TTL: Duration = Duration::from_secs(6);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn postgres_elects_one_leader() {
    let server = Postgres::new().await;
    check(&server).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs kube-apiserver"]
async fn kubernetes_elects_one_leader() {
    let server = Kubernetes::new().await;
    check(&server).await;
}

async fn check(server: &dyn Server) {
    tokio::join!(
        bounded(a_release_hands_over_and_only_the_leader_writes(server)),
        bounded(a_leader_without_its_store_stops_before_the_next_one_begins(
            server
        )),
        bounded(another_process_revokes(server)),
        bounded(a_restarted_process_waits_for_its_earlier_run(server)),
        bounded(a_deletion_ends_the_leadership_and_tokens_still_increase(
            server
        )),
        bounded(one_session_leads_several_elections(server)),
    );
}

/// The connection of one process, which counts its writes and can be cut.
struct Link {
    store: Arc<dyn LeaseStore>,
    is_cut: AtomicBool,
    writes: Mutex<Vec<Instant>>,
}

impl Link {
    async fn pass(&self) {
        if self.is_cut.load(Ordering::SeqCst) {
            pending::<()>().await;
        }
    }

    fn writes_since(&self, time: Instant) -> usize {
        lock(&self.writes).iter().filter(|it| **it > time).count()
    }
}

#[async_trait]
impl LeaseStore for Link {
    fn poll_interval(&self) -> Duration {
        self.store.poll_interval()
    }

    async fn ping(&self) -> Result<(), Error> {
        self.pass().await;
        self.store.ping().await
    }

    async fn get(&self, election: &Name) -> Result<Option<Stored>, Error> {
        self.pass().await;
        self.store.get(election).await
    }

    async fn swap(
        &self,
        election: &Name,
        expected: Option<&Stored>,
        record: &Record,
    ) -> Result<Option<Stored>, Error> {
        self.pass().await;
        let written = self.store.swap(election, expected, record).await?;
        lock(&self.writes).push(Instant::now());
        Ok(written)
    }

    async fn watch(&self, election: &Name) -> Result<Versions, Error> {
        self.store.watch(election).await
    }

    async fn list(
        &self,
        prefix: &str,
        after: Option<&Name>,
        max: usize,
    ) -> Result<Vec<(Name, Record)>, Error> {
        self.store.list(prefix, after, max).await
    }
}

fn process(server: &dyn Server, id: &str) -> (Election, Arc<Link>) {
    let link = Arc::new(Link {
        store: server.store(server.port()),
        is_cut: AtomicBool::new(false),
        writes: Mutex::default(),
    });
    let election = Election::from_store(link.clone()).ttl(TTL);
    (election.candidate(id).unwrap(), link)
}

/// Campaigns, and checks that the earlier leader has stopped and had a lower token.
async fn succeed(process: &Election, earlier: &Guard) -> Guard {
    let guard = process.campaign(earlier.election().as_str()).await.unwrap();
    assert!(!earlier.is_leader() && guard.token() > earlier.token());
    guard
}

async fn a_release_hands_over_and_only_the_leader_writes(server: &dyn Server) {
    let ((a, leader), (b, follower)) = (process(server, "a"), process(server, "b"));
    let mut events = b.observe("release").await.unwrap();
    let (begin, floor) = (Instant::now(), FencingToken::at(LogTime(clock::wall_ms())));
    let first = a.campaign("release").metadata("10.0.0.1").await.unwrap();
    assert!(begin.elapsed() >= TTL, "a missing record is waited for");
    assert!(first.token() > floor, "the scale is that of a cluster");
    let token = first.token();

    let second = tokio::spawn(b.campaign("release").into_future());
    let begin = Instant::now();
    tokio::time::sleep(TTL + TTL / 6).await;
    let thirds = begin.elapsed().div_duration_f64(TTL / 3).ceil() as usize;
    assert!(first.is_leader() && !second.is_finished());
    assert!((1..=thirds).contains(&leader.writes_since(begin)));
    assert_eq!(follower.writes_since(begin), 0);
    let shown = b.get("release").await.unwrap().leader.unwrap();
    assert_eq!((shown.token, &*shown.metadata), (token, "10.0.0.1"));
    assert!(b.check("release", token).await.unwrap());
    let listed = b.list("release", None).await.unwrap().items;
    assert_eq!(listed[0].leader.as_ref().unwrap().candidate, name("a"));

    first.resign().await.unwrap();
    let released = server.store(server.port()).get(&name("release")).await;
    let released = format!("{:?}", released.unwrap().unwrap().record);
    assert!(!released.contains("10.0.0.1"), "{released}");
    let second = second.await.unwrap().unwrap();
    assert!(second.token() > token && !a.check("release", token).await.unwrap());

    let mut seen = Vec::new();
    while seen.len() < 3 {
        match events.next().await.unwrap().unwrap() {
            Observed::Change(it) if it.what == ChangeKind::Ended => seen.push((it.ended, false)),
            Observed::Change(it) if it.what == ChangeKind::Elected => {
                seen.push((it.leader.as_ref().map(|it| it.token), true));
            }
            _ => {}
        }
    }
    let (token, next) = (Some(token), Some(second.token()));
    assert_eq!(seen, [(token, true), (token, false), (next, true)]);
}

async fn a_leader_without_its_store_stops_before_the_next_one_begins(server: &dyn Server) {
    let ((a, link), (b, _)) = (process(server, "a"), process(server, "b"));
    let first = a.campaign("cut").await.unwrap();
    let mut events = a.observe("cut").await.unwrap();
    link.is_cut.store(true, Ordering::SeqCst);
    // The challenger waits for the TTL of the holder, and not for its own.
    let b = b.ttl(TTL / 2);
    let (lost, second) = tokio::join!(first.run(|_| pending::<()>()), succeed(&b, &first));
    assert_eq!(lost.unwrap_err().reason, LostReason::Expired);
    while events.next().await.unwrap().unwrap() != Observed::Unknown {}
    let error = a.clone().timeout(TTL / 6).get("cut").await.unwrap_err();
    assert_eq!(error.code, Code::NoQuorum);

    link.is_cut.store(false, Ordering::SeqCst);
    let state = loop {
        if let Observed::State(state) = events.next().await.unwrap().unwrap() {
            break state;
        }
    };
    assert!(state.leader.is_none_or(|it| it.token >= second.token()));
}

async fn another_process_revokes(server: &dyn Server) {
    let ((a, _), (b, _)) = (process(server, "a"), process(server, "b"));
    let first = a.campaign("revoke").await.unwrap();
    let operator = process(server, "operator").0.service();
    let revoke = async |token| {
        let command = Command::Revoke {
            election: name("revoke"),
            token: Some(token),
            reason: "maintenance".into(),
        };
        operator.execute(&RequestContext::default(), command).await
    };
    let stale = revoke(FencingToken(1)).await.unwrap_err();
    assert_eq!(stale.code, Code::StaleFencingToken);
    revoke(first.token()).await.unwrap();
    let (lost, _) = tokio::join!(first.run(|_| pending::<()>()), succeed(&b, &first));
    assert_eq!(lost.unwrap_err().reason, LostReason::Revoked);
}

async fn a_restarted_process_waits_for_its_earlier_run(server: &dyn Server) {
    let ((earlier, link), (later, _)) = (process(server, "pod-0"), process(server, "pod-0"));
    let first = earlier.campaign("restart").await.unwrap();
    let refused = later.campaign("restart").timeout(TTL / 2).await;
    assert_eq!(refused.unwrap_err().code, Code::DeadlineExceeded);
    assert!(first.is_leader());
    link.is_cut.store(true, Ordering::SeqCst);
    drop(succeed(&later, &first).await);
}

async fn a_deletion_ends_the_leadership_and_tokens_still_increase(server: &dyn Server) {
    let ((a, link), (b, _)) = (process(server, "a"), process(server, "b"));
    let first = a.campaign("delete").await.unwrap();
    // The holder does not learn of the deletion, and the challenger has never seen its token.
    link.is_cut.store(true, Ordering::SeqCst);
    server.delete("delete").await;
    let second = succeed(&b, &first).await;
    server.delete("delete").await;
    second.lost().await;
}

async fn one_session_leads_several_elections(server: &dyn Server) {
    let (a, _) = process(server, "a");
    let campaigns = (0..8).map(|shard| a.campaign(&format!("shard-{shard}")).into_future());
    let mut guards = futures::future::try_join_all(campaigns).await.unwrap();
    // Another candidate of the same process takes over one of them.
    let b = a.clone().candidate("b").unwrap();
    let next = tokio::spawn(b.campaign("shard-7").into_future());
    let token = guards.pop().unwrap().token();
    assert!(next.await.unwrap().unwrap().token() > token);
    assert!(guards.iter().all(Guard::is_leader));

    let unsupported = [
        a.campaign("other").priority(1).await.map(drop),
        a.transfer("shard-0", "b", TTL).await.map(drop),
        a.configure("shard-0", None).await,
    ];
    for result in unsupported {
        assert_eq!(result.unwrap_err().code, Code::Unimplemented);
    }
    a.shutdown().await;
    let page = process(server, "c").0.list("shard-", None).await.unwrap();
    let leaders = page.items.iter().map(|item| item.leader.is_some());
    assert_eq!(Vec::from_iter(leaders), [false; 8]);
}
