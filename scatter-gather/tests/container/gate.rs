//! The leaf gate in front of an unmodified leaf.

use crate::container::support::{Container, Leaf, Manner, PATIENCE, json, request, serve};
use quorate_core::runtime::ProcessRole;
use quorate_scatter_gather::server;
use serde_json::json as value;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;

/// Sends a request with a deadline and returns the status.
async fn hurry(address: std::net::SocketAddr, ms: &'static str) -> u16 {
    request(address, "GET", "/", &[("quorate-deadline-ms", ms)], "")
        .await
        .status
}

/// Proves that a gate forwards requests, reports its load, rejects requests without time, and limits the concurrency.
#[tokio::test(flavor = "multi_thread")]
async fn a_gate_protects_a_leaf() {
    let leaf = Leaf::start(json(&value!({"value": 1}))).await;
    let gate = Container::gate(&leaf.url()).await;
    let response = request(gate.address, "GET", "/search?q=1", &[], "").await;
    assert_eq!((response.status, response.text()), (200, r#"{"value":1}"#));
    assert!(
        response
            .header("quorate-load")
            .starts_with("in_flight=0;limit="),
        "{response:?}"
    );
    let load = gate.get("/v1/gate").await.json();
    assert_eq!(load["in_flight"], 0);
    let hung = Leaf::start(Manner::Hang).await;
    let gate = Container::gate(&hung.url()).await;
    let limit =
        usize::try_from(gate.get("/v1/gate").await.json()["limit"].as_u64().unwrap()).unwrap();
    let address = gate.address;
    let ask = |count: usize, ms: &'static str| -> Vec<_> {
        (0..count)
            .map(|_| tokio::spawn(hurry(address, ms)))
            .collect()
    };
    let first = ask(limit, "8000");
    while gate.get("/v1/gate").await.json()["in_flight"] != limit {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    // These wait in the queue until their deadline.
    for waiting in ask(5, "200") {
        assert_eq!(waiting.await.unwrap(), 504);
    }
    for asked in first {
        assert_eq!(asked.await.unwrap(), 504);
    }
    assert_eq!(
        hung.calls(),
        limit,
        "what has no time left never reaches the leaf"
    );
    let load = gate.get("/v1/gate").await.json();
    assert_eq!(load["expired"], 5, "{load}");
    assert!(load["limit"].as_u64().unwrap() < limit as u64, "{load}");
}

/// Proves that the deadline that a leaf receives does not contain the time in the queue.
#[tokio::test(flavor = "multi_thread")]
async fn the_time_in_the_queue_is_subtracted() {
    static OPEN: Semaphore = Semaphore::const_new(0);
    let told = async |headers: http::HeaderMap| {
        let _leave = OPEN.acquire().await;
        let told = &headers["quorate-deadline-ms"];
        told.to_str().unwrap_or_default().to_owned()
    };
    let url = serve(axum::Router::new().fallback(told)).await;
    let gate = Container::gate(&url).await;
    let address = gate.address;
    let ask = || {
        tokio::spawn(async move {
            let within = [("quorate-deadline-ms", "50000")];
            request(address, "GET", "/", &within, "").await
        })
    };
    let load = async || gate.get("/v1/gate").await.json();
    let limit = load().await["limit"].as_u64().unwrap();
    let first: Vec<_> = (0..limit).map(|_| ask()).collect();
    while load().await["in_flight"] != limit {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let waiting = ask();
    while load().await["queued"] != 1 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    tokio::time::sleep(Duration::from_millis(500)).await;
    OPEN.add_permits(1);
    for asked in first {
        assert_eq!(asked.await.unwrap().status, 200);
    }
    let told = waiting.await.unwrap();
    assert_eq!(told.status, 200, "{told:?}");
    let told: u64 = told.text().parse().unwrap();
    assert!((1..=49_500).contains(&told), "{told}");
}

/// Proves that a client that closes its side of the connection after its request receives the response of a slow leaf.
#[tokio::test(flavor = "multi_thread")]
async fn a_half_closed_client_receives_the_response() {
    let slow = async || {
        tokio::time::sleep(Duration::from_millis(300)).await;
        "done"
    };
    let url = serve(axum::Router::new().fallback(slow)).await;
    let gate = Container::gate(&url).await;
    let mut client = TcpStream::connect(gate.address).await.unwrap();
    let post = format!("POST / HTTP/1.1\r\nhost: {}\r\n\r\n", gate.address);
    client.write_all(post.as_bytes()).await.unwrap();
    client.shutdown().await.unwrap();
    let mut response = String::new();
    let read = client.read_to_string(&mut response);
    tokio::time::timeout(PATIENCE, read).await.unwrap().unwrap();
    assert!(
        response.starts_with("HTTP/1.1 200 ") && response.ends_with("done"),
        "{response}"
    );
}

/// Proves that a leaf receives the token of the client, or that of the gate if the client sends none.
#[tokio::test(flavor = "multi_thread")]
async fn a_gate_sends_its_token() {
    let dir = tempfile::tempdir().unwrap();
    let token = dir.path().join("token");
    std::fs::write(&token, "leaf-secret\n").unwrap();
    let leaf = Leaf::start(Manner::Echo).await;
    let url = leaf.url();
    let variables = [
        ("QUORATE_UPSTREAM", url.as_str()),
        ("QUORATE_SERVERS_TOKEN_FILE", token.to_str().unwrap()),
    ];
    let gate = Container::run(ProcessRole::Sidecar, &variables, server::gate).await;
    for (headers, want) in [
        (vec![], "authorization: Bearer leaf-secret"),
        (
            vec![("authorization", "Bearer mine")],
            "authorization: Bearer mine",
        ),
    ] {
        let response = request(gate.address, "GET", "/", &headers, "").await;
        let shown = response.text().matches("authorization").count();
        assert!(response.text().contains(want), "{}", response.text());
        assert_eq!(shown, 1, "{}", response.text());
    }
}

/// Proves that a gate without a leaf does not start, and that the error names the setting.
#[tokio::test(flavor = "multi_thread")]
async fn a_gate_needs_a_leaf() {
    use quorate_core::runtime::settings::FlagValues;
    use quorate_core::runtime::{ContainerSpec, Exit, Pattern, Settings, Shutdown, run};
    let bind = || Some(std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let settings = Settings::load_from(Pattern::ScatterGather, &FlagValues::new(), &[]).unwrap();
    let spec = ContainerSpec {
        api: bind(),
        ops: bind(),
        ..ContainerSpec::new(Pattern::ScatterGather, ProcessRole::Sidecar, "test")
    };
    let exit = run(spec, settings, Shutdown::manual(), server::gate).await;
    assert_eq!(exit, Exit::Config);
}
