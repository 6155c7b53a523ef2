//! Tied requests through two gates, each in front of a leaf that gets one call at a time.

use crate::container::support::{Container, PATIENCE, request, serve};
use http::{HeaderMap, StatusCode, Uri};
use quorate_core::runtime::ProcessRole;
use quorate_scatter_gather::server;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;

/// A gate, and a leaf that responds only when the test lets it.
struct Replica {
    gate: Container,
    /// Each permit ends one request of another client, or one call of the root.
    others: Arc<Semaphore>,
    answers: Arc<Semaphore>,
    calls: Arc<AtomicUsize>,
}

impl Replica {
    /// Starts a replica that responds with this status, and lets another client occupy it.
    async fn busy(status: StatusCode) -> Self {
        let (others, answers) = (Arc::new(Semaphore::new(0)), Arc::new(Semaphore::new(0)));
        let calls = Arc::new(AtomicUsize::new(0));
        let state = (
            Arc::clone(&others),
            Arc::clone(&answers),
            Arc::clone(&calls),
        );
        let leaf = async move |uri: Uri, headers: HeaderMap| {
            let (others, answers, calls) = state;
            let is_call = uri.path() != "/other";
            calls.fetch_add(is_call.into(), Ordering::SeqCst);
            if is_call { answers } else { others }
                .acquire()
                .await
                .unwrap()
                .forget();
            let value = json!({"value": if headers.contains_key("quorate-tied") { 0 } else { 7 }});
            (status, [("quorate-complete", "false")], axum::Json(value))
        };
        let url = serve(axum::Router::new().fallback(leaf)).await;
        let variables = [("QUORATE_UPSTREAM", &*url), ("QUORATE_UPSTREAM_CALLS", "1")];
        let gate = Container::run(ProcessRole::Sidecar, &variables, server::gate).await;
        tokio::spawn(request(gate.address, "GET", "/other", &[], ""));
        let replica = Self {
            gate,
            others,
            answers,
            calls,
        };
        replica.has(1, 0).await;
        replica
    }

    /// Waits until the gate has these numbers of requests.
    async fn has(&self, in_flight: u64, queued: u64) {
        let waiting = async {
            loop {
                let load = self.gate.get("/v1/gate").await.json();
                if load["in_flight"] == in_flight && load["queued"] == queued {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(PATIENCE, waiting).await.unwrap();
    }

    fn calls(&self) -> usize {
        self.calls.load(Ordering::SeqCst)
    }
}

async fn root(replicas: &[Replica; 2], protocol: &str) -> Container {
    let root = Container::root().await;
    let urls = replicas.each_ref().map(|it| it.gate.url(""));
    let definition = json!({
        "shards": [{"id": "a", "replicas": urls}], "tied": true, "protocol": protocol,
        "timeout_ms": 25_000, "merge": {"sum": {"pointer": "/value"}},
    });
    root.define("f", &definition).await;
    root
}

/// Returns the kinds of the calls, and their outcomes in alphabetical order.
fn calls(answer: &Value) -> [Vec<&str>; 2] {
    let attempts = answer["explain"]["attempts"]
        .as_array()
        .unwrap_or_else(|| panic!("{answer}"));
    let field = |name| Vec::from_iter(attempts.iter().map(|it| it[name].as_str().unwrap()));
    let mut outcomes = field("outcome");
    outcomes.sort_unstable();
    [field("kind"), outcomes]
}

/// Lets the call wait at both gates, and then starts it at the first.
async fn start_at_first([first, second]: &[Replica; 2]) {
    first.has(1, 1).await;
    second.has(1, 1).await;
    // A call that is cancelled at a leaf after this time counts as a failure.
    tokio::time::sleep(Duration::from_millis(150)).await;
    first.others.add_permits(1);
    // This happens before the first leaf responds.
    second.has(1, 0).await;
    first.answers.add_permits(1);
}

/// Proves that a call waits at both gates, leaves the second when the first starts it, and is executed once.
#[tokio::test(flavor = "multi_thread")]
async fn the_call_that_starts_cancels_the_other() {
    for protocol in ["http1", "http2"] {
        let replicas = [
            Replica::busy(StatusCode::OK).await,
            Replica::busy(StatusCode::OK).await,
        ];
        let root = root(&replicas, protocol).await;
        let (answer, ()) = tokio::join!(root.account("f"), start_at_first(&replicas));
        assert_eq!(
            calls(&answer),
            [["primary", "twin"], ["cancelled", "merged"]]
        );
        // The body and the headers of the leaf have arrived.
        assert_eq!(
            (&answer["result"]["value"], &answer["complete"]),
            (&json!(7), &json!(false))
        );
        assert_eq!(replicas.each_ref().map(Replica::calls), [1, 0]);
        let targets = root.get("/v1/fanouts/f/targets").await.json();
        assert_eq!(targets["shards"][0]["replicas"][1]["failures_in_a_row"], 0);

        replicas[1].others.add_permits(1);
        for replica in &replicas {
            replica.has(0, 0).await;
            replica.answers.add_permits(1);
        }
        let answer = root.account("f").await;
        assert_eq!(
            calls(&answer),
            [["primary"], ["merged"]],
            "a call that does not wait has no twin"
        );
    }
}

/// Proves that the replica of the cancelled call gets the retry if the started call fails.
#[tokio::test(flavor = "multi_thread")]
async fn a_failure_after_the_start_is_retried_at_the_other_replica() {
    let replicas = [
        Replica::busy(StatusCode::INTERNAL_SERVER_ERROR).await,
        Replica::busy(StatusCode::OK).await,
    ];
    let root = root(&replicas, "http2").await;
    let leaves = async {
        start_at_first(&replicas).await;
        replicas[1].others.add_permits(1);
        replicas[1].answers.add_permits(1);
    };
    let (answer, ()) = tokio::join!(root.account("f"), leaves);
    assert_eq!(
        calls(&answer),
        [
            ["primary", "twin", "retry"],
            ["cancelled", "merged", "status"]
        ]
    );
    assert_eq!(replicas.each_ref().map(Replica::calls), [1, 1]);
}

/// Proves that a gate reports a call that expires in its queue as not started, with the error.
#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_expires_in_the_queue_has_not_started() {
    let replica = Replica::busy(StatusCode::OK).await;
    let headers = [("quorate-tied", "first"), ("quorate-deadline-ms", "500")];
    let response = request(replica.gate.address, "GET", "/", &headers, "").await;
    assert_eq!(
        response.header("content-type"),
        "application/vnd.quorate.tied"
    );
    let text = response.text();
    assert!(
        text.starts_with("1\r\n-\r\n") && text.contains("deadline_exceeded"),
        "{text}"
    );
    assert_eq!(replica.calls(), 0);
}

/// Proves that a connection survives the cancellations that a root can send during a pause of the gate.
#[tokio::test(flavor = "multi_thread")]
async fn a_gate_tolerates_many_cancellations_at_once() {
    const HEADERS: u8 = 1;
    const RST_STREAM: u8 = 3;
    const SETTINGS: u8 = 4;
    const GOAWAY: u8 = 7;
    const LAST: u32 = 1_025;
    let frame = |kind: u8, flags: u8, stream: u32, data: &[u8]| {
        [
            &[0, 0, data.len() as u8, kind, flags][..],
            &stream.to_be_bytes(),
            data,
        ]
        .concat()
    };
    // GET http://localhost/v1/gate, with the flags END_STREAM and END_HEADERS.
    let get = |stream| {
        frame(
            HEADERS,
            5,
            stream,
            b"\x82\x86\x04\x08/v1/gate\x01\x09localhost",
        )
    };
    let mut sent = [
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        &frame(SETTINGS, 0, 0, b"")[..],
    ]
    .concat();
    for stream in (1..LAST).step_by(2) {
        sent.extend([get(stream), frame(RST_STREAM, 0, stream, &[0, 0, 0, 8])].concat());
    }
    let gate = Container::gate(&serve(axum::Router::new()).await).await;
    let mut socket = TcpStream::connect(gate.address).await.unwrap();
    socket.write_all(&[sent, get(LAST)].concat()).await.unwrap();
    let mut head = [0; 9];
    // The last request gets a response, or a refusal while the others still occupy their streams.
    while head[5..] != LAST.to_be_bytes() {
        tokio::time::timeout(PATIENCE, socket.read_exact(&mut head))
            .await
            .unwrap()
            .unwrap();
        assert_ne!(head[3], GOAWAY);
        let mut data = vec![0; u16::from_be_bytes([head[1], head[2]]).into()];
        socket.read_exact(&mut data).await.unwrap();
    }
}
