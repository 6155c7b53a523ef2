//! Proves that observers receive `Unknown` when the last known state may be stale, over every API of a sidecar and in
//! the Rust library. After that, they receive the missed changes first, and then the state.

use super::{App, LONG_MS, PATIENCE, first, is_vacant, leads, second, until, until_second_leads};
use crate::container::Container;
use crate::container::events::Events;
use crate::container::link::Link;
use futures::{FutureExt as _, StreamExt as _};
use pb::observed::What as Told;
use pb::watch_response::What as Said;
use quorate_core::types::Name;
use quorate_leader_election::Election;
use quorate_leader_election::client::{Client, Config};
use quorate_leader_election::machine::{Cause, ChangeKind};
use quorate_leader_election::service::{
    ElectionService as _, Observation, Observed, RequestContext,
};
use quorate_leader_election::testing::Cluster;
use quorate_proto::election as pb;
use serde_json::{Value, json};
use std::future::IntoFuture as _;
use std::time::Duration;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

/// While the link is cut, no event follows `Unknown` within this time. Before that, a pause of the process may cause an
/// `Unknown` that ends at once.
const QUIET: Duration = Duration::from_millis(100);

fn long_ttl() -> Duration {
    Duration::from_millis(LONG_MS.parse().unwrap())
}

/// A server, and a sidecar that campaigns for `app-1` with leases of one second and can be disconnected. A pause of the process
/// can end such a lease at any time, so the tests do not assume that `app-1` still leads.
struct Standing {
    server: Container,
    link: Link,
    sidecar: Container,
    _app: App,
}

impl Standing {
    async fn start() -> Self {
        let server = Container::start().await;
        let link = Link::to(server.address).await;
        let app = App::start();
        let pid = app.pid();
        let options = [
            ("QUORATE_APP_PID", pid.as_str()),
            ("QUORATE_SESSION_TTL_MS", "1000"),
        ];
        let sidecar = first(link.address, &options).await;
        until("it leads", || leads(&sidecar)).await;
        Self {
            server,
            link,
            sidecar,
            _app: app,
        }
    }

    /// Cuts the link until the lease has expired and another candidate leads. The tests read their events only afterwards, so that
    /// none from before the cut is still in flight.
    async fn disconnect(&self) {
        self.link.cut(true);
        until("its lease has expired", || async {
            !leads(&self.sidecar).await
        })
        .await;
        second(&self.server).await;
        until_second_leads(&self.server, "e").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn events_emit_unknown_after_the_deadline_and_later_the_state() {
    // Proves: an application that only observes does not rely on the last known leader forever when its sidecar is
    // disconnected, and it receives `unknown` only when the state may be stale.
    let standing = Standing::start().await;
    let mut stream = Events::open(standing.sidecar.address, "e", None).await;
    let (mut id, mut kind, mut state) = stream.next().await;
    while kind == "unknown" {
        (id, kind, state) = stream.next().await;
    }
    assert_eq!((kind.as_str(), id.is_some()), ("state", true));
    standing.disconnect().await;
    let mut previous = state["revision"].as_u64().unwrap();
    let (mut id, mut kind, mut unknown) = stream.next().await;
    loop {
        let next = if kind == "unknown" {
            tokio::time::timeout(QUIET, stream.next()).await
        } else {
            previous = unknown["revision"].as_u64().unwrap();
            Ok(stream.next().await)
        };
        let Ok(next) = next else { break };
        (id, kind, unknown) = next;
    }
    assert_eq!((id, kind.as_str()), (None, "unknown"));
    assert_eq!(unknown["state"], "unknown");
    assert_eq!(
        (&unknown["leader"], &unknown["self"]),
        (&Value::Null, &json!("unknown"))
    );
    standing.link.cut(false);
    // The missed changes come first, without gaps.
    let mut whats = Vec::new();
    loop {
        let (id, kind, told) = stream.next().await;
        let revision = told["revision"].as_u64().unwrap();
        assert_eq!(id, Some(revision.to_string()));
        if kind == "state" {
            assert_eq!(told["leader"]["id"], "two", "{told}");
            assert!(revision >= previous, "it goes back: {told}");
            break;
        }
        assert_eq!(kind, "change", "{told}");
        assert!(
            told["previous"].as_u64().unwrap() <= previous && revision > previous,
            "a gap: {told}"
        );
        previous = revision;
        whats.push(told["what"].as_str().unwrap().to_owned());
    }
    assert!(whats.contains(&"elected".to_owned()), "{whats:?}");
}

/// A stream of Observe, or of one watch.
enum Door {
    Observe(Streaming<pb::Observed>),
    Watch(Streaming<pb::WatchResponse>),
}

#[derive(Debug)]
enum Word {
    Unknown,
    State(pb::Election),
    Change(pb::Change),
}

impl Door {
    async fn next(&mut self) -> Word {
        tokio::time::timeout(PATIENCE, self.word()).await.unwrap()
    }

    /// Returns the first event that is not `Unknown`.
    async fn known(&mut self) -> Word {
        loop {
            match self.next().await {
                Word::Unknown => {}
                word => return word,
            }
        }
    }

    /// Waits for the `Unknown` that lasts while the link is cut. Returns the last revision before it.
    async fn doubt(&mut self, mut last: u64) -> u64 {
        let mut word = self.next().await;
        loop {
            let next = match &word {
                Word::Unknown => tokio::time::timeout(QUIET, self.word()).await,
                Word::State(pb::Election { revision, .. })
                | Word::Change(pb::Change { revision, .. }) => {
                    last = *revision;
                    Ok(self.next().await)
                }
            };
            let Ok(next) = next else { return last };
            word = next;
        }
    }

    async fn word(&mut self) -> Word {
        let told = match self {
            Self::Observe(stream) => stream.message().await.unwrap().unwrap(),
            Self::Watch(stream) => match stream.message().await.unwrap().unwrap().what {
                Some(Said::Told(observed)) => {
                    // Older versions reject an `Observed` with an unknown field, so a watch sends `Unknown` separately.
                    assert!(!matches!(observed.what, Some(Told::Unknown(_))));
                    observed
                }
                Some(Said::Unknown(pb::Unknown {})) => return Word::Unknown,
                said => panic!("{said:?}"),
            },
        };
        match told.what.unwrap() {
            Told::State(state) => Word::State(state),
            Told::Change(change) => Word::Change(change),
            Told::Unknown(pb::Unknown {}) => Word::Unknown,
        }
    }
}

fn id(leader: Option<&pb::Leadership>) -> Option<&str> {
    leader.map(|leader| leader.candidate.as_str())
}

#[tokio::test(flavor = "multi_thread")]
async fn observe_and_watch_emit_unknown_after_the_deadline_and_later_the_state() {
    let standing = Standing::start().await;
    let mut grpc = standing.sidecar.grpc();
    let request = || pb::ObserveRequest {
        election: "e".to_owned(),
        after: None,
        state: false,
    };
    let observed = grpc.observe(request()).await.unwrap().into_inner();
    let (up, requests) = tokio::sync::mpsc::channel(1);
    let begin = pb::WatchRequest {
        watch: 7,
        what: Some(pb::watch_request::What::Begin(request())),
    };
    up.send(begin).await.unwrap();
    let watched = grpc.watch(ReceiverStream::new(requests)).await.unwrap();
    let mut watched = watched.into_inner();
    let begun = watched.message().await.unwrap().unwrap();
    assert!(matches!(begun.what, Some(Said::Begun(_))), "{begun:?}");
    let mut doors = [Door::Observe(observed), Door::Watch(watched)];
    let mut known = Vec::new();
    for door in &mut doors {
        let Word::State(state) = door.known().await else {
            panic!("the state comes first");
        };
        known.push(state.revision);
    }
    standing.disconnect().await;
    for (door, last) in doors.iter_mut().zip(&mut known) {
        *last = door.doubt(*last).await;
    }
    standing.link.cut(false);
    for (door, mut last) in doors.iter_mut().zip(known) {
        let mut elected = None;
        loop {
            match door.next().await {
                Word::Change(change) => {
                    assert!(
                        change.previous <= last && last < change.revision,
                        "{change:?}"
                    );
                    last = change.revision;
                    elected = id(change.leader.as_ref()).map(ToOwned::to_owned);
                }
                Word::State(state) => {
                    assert_eq!(id(state.leader.as_ref()), Some("two"));
                    assert!(state.changed <= last && last <= state.revision, "{state:?}");
                    break;
                }
                Word::Unknown => panic!("it was said before"),
            }
        }
        assert_eq!(elected.as_deref(), Some("two"), "what happened meanwhile");
    }
}

async fn next(observation: &mut Observation) -> Observed {
    let observed = tokio::time::timeout(PATIENCE, observation.next()).await;
    observed.unwrap().unwrap().unwrap()
}

/// Returns the first event that is not `Unknown`.
async fn known(observation: &mut Observation) -> Observed {
    loop {
        match next(observation).await {
            Observed::Unknown => {}
            observed => return observed,
        }
    }
}

/// Waits for the `Unknown` that lasts while the link is cut.
async fn doubt(observation: &mut Observation) {
    let mut observed = next(observation).await;
    loop {
        let after = if observed == Observed::Unknown {
            tokio::time::timeout(QUIET, observation.next()).await
        } else {
            Ok(Some(Ok(next(observation).await)))
        };
        let Ok(after) = after else { return };
        observed = after.unwrap().unwrap();
    }
}

/// Waits for the state. Returns the changes before it, and the leader.
async fn known_again(
    observation: &mut Observation,
) -> (Vec<(ChangeKind, Option<Cause>)>, Option<String>) {
    let mut whats = Vec::new();
    let mut last = 0;
    loop {
        let observed = next(observation).await;
        let revision = observed.revision().expect("`Unknown` was received before");
        assert!(revision >= last, "it goes back: {observed:?}");
        last = revision;
        match observed {
            Observed::State(state) => {
                let leader = state.leader.map(|leader| leader.candidate.to_string());
                return (whats, leader);
            }
            Observed::Change(change) => whats.push((change.what, change.cause)),
            Observed::Unknown => unreachable!("it has a revision"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_library_emits_unknown_when_it_or_its_sidecar_is_disconnected() {
    // Proves: a process receives `Unknown` with each kind of connection to the cluster, and the state becomes known
    // again even if the election was removed in the meantime.
    let server = Container::start().await;
    let link = Link::to(server.address).await;
    let sidecar = Container::sidecar_of(link.address, &[]).await;
    let one = Election::connect(&server.address.to_string())
        .unwrap()
        .candidate("one")
        .unwrap()
        .ttl(long_ttl());
    let guard = one.campaign("e").await.unwrap();
    let direct = Election::connect(&link.address.to_string()).unwrap();
    let behind = Election::connect(&sidecar.address.to_string()).unwrap();
    let mut observations = [
        direct.observe("e").await.unwrap(),
        behind.observe("e").await.unwrap(),
    ];
    for observation in &mut observations {
        let observed = known(observation).await;
        assert_eq!(observed.leader().unwrap().candidate.as_str(), "one");
    }
    link.cut(true);
    for observation in &mut observations {
        doubt(observation).await;
    }
    let two = Election::connect(&server.address.to_string())
        .unwrap()
        .candidate("two")
        .unwrap()
        .ttl(long_ttl());
    let (resigned, led) = tokio::join!(guard.resign(), two.campaign("e").into_future());
    resigned.unwrap();
    let led = led.unwrap();
    link.cut(false);
    for observation in &mut observations {
        let (whats, leader) = known_again(observation).await;
        assert_eq!(leader.as_deref(), Some("two"));
        let ended = |(what, cause): &(ChangeKind, Option<Cause>)| {
            *what == ChangeKind::Ended && matches!(cause, Some(Cause::Resigned | Cause::Left))
        };
        assert!(whats.iter().any(ended), "{whats:?}");
    }
    // The next time, the election has no candidates left.
    link.cut(true);
    for observation in &mut observations {
        doubt(observation).await;
    }
    led.resign().await.unwrap();
    one.shutdown().await;
    two.shutdown().await;
    until("the election is gone", || async {
        is_vacant(&server).await
    })
    .await;
    link.cut(false);
    for observation in &mut observations {
        let (whats, leader) = known_again(observation).await;
        assert_eq!(
            (whats.last(), leader),
            (Some(&(ChangeKind::Removed, None)), None)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_state_of_an_own_leadership_is_valid_as_long_as_its_lease() {
    // Proves: the state is valid as long as the process's own lease: no shorter if the cluster is briefly disconnected,
    // and no longer if the lease is short.
    let cluster = Cluster::start().await;
    let long = cluster.process("long").ttl(long_ttl());
    let short = cluster.process("short").ttl(Duration::from_millis(500));
    let led = long.campaign("long").await.unwrap();
    let soon_over = short.campaign("short").await.unwrap();
    let mut of_long = long.observe("long").await.unwrap();
    let mut of_short = short.observe("short").await.unwrap();
    // The same handles also observe the election that the other one leads.
    let mut beside = [
        long.observe("short").await.unwrap(),
        short.observe("long").await.unwrap(),
    ];
    for observation in beside.iter_mut().chain([&mut of_long, &mut of_short]) {
        assert!(matches!(known(observation).await, Observed::State(_)));
    }
    cluster.disconnect("long");
    cluster.disconnect("short");
    let [first, second] = &mut beside;
    tokio::select! {
        biased;
        () = doubt(&mut of_short) => {}
        observed = next(first) => panic!("the lease expired before the state became unknown: {observed:?}"),
        observed = next(second) => panic!("the lease expired before the state became unknown: {observed:?}"),
    }
    until("its lease has expired", || async { !soon_over.is_leader() }).await;
    for observation in &mut beside {
        doubt(observation).await;
    }
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert!(of_long.next().now_or_never().is_none(), "its lease stands");
    assert!(led.is_leader());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_receives_the_state_elsewhere_when_a_sidecar_stops_while_unknown() {
    // Proves: a client that received `Unknown` from one sidecar receives the state from another one, which never sent
    // `Unknown`.
    let standing = Standing::start().await;
    let way = Link::to(standing.sidecar.address).await;
    let other = standing.server.sidecar(&[]).await;
    // The client must not move to the other sidecar early, even if a response is slow.
    let spare = Link::to(other.address).await;
    spare.cut(true);
    let servers = format!("{},{}", way.address, spare.address);
    let client = Client::new(&Config::servers(&servers)).unwrap();
    let caller = RequestContext::default();
    let election = Name::new("e").unwrap();
    let mut observation = client
        .observe(&caller, election, None, false)
        .await
        .unwrap();
    assert!(matches!(known(&mut observation).await, Observed::State(_)));
    standing.disconnect().await;
    doubt(&mut observation).await;
    spare.cut(false);
    way.cut(true);
    let (changes, leader) = known_again(&mut observation).await;
    assert!(!changes.is_empty(), "what happened meanwhile");
    assert_eq!(leader.as_deref(), Some("two"));
}
