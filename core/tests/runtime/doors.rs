//! Tests the authorization of requests and the resource limits of listeners.

use crate::runtime::harness::*;
use quorate_core::runtime::{ClusterInfo, Exit, healthcheck};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

#[tokio::test]
async fn foreign_hosts_and_web_pages_are_rejected_on_loopback() {
    // On loopback, a foreign Host header and any Origin header are rejected with 403 on the API and the ops listener.
    // No response allows another origin. Requests to localhost need no token.
    let running = launch_ready(settings(&[])).await;
    for address in [running.api, running.ops] {
        for headers in [
            "Host: evil.example\r\n",
            "Host: localhost\r\nOrigin: http://evil.example\r\n",
        ] {
            let path = if address == running.api {
                "/whoami"
            } else {
                "/metrics"
            };
            let answer = ask(address, "GET", path, headers, b"").await;
            assert_eq!(answer.status, 403, "{headers}");
            answer.problem("forbidden");
        }
    }
    let preflight =
        "Host: localhost\r\nOrigin: http://evil.example\r\nAccess-Control-Request-Method: POST\r\n";
    let answer = ask(running.api, "OPTIONS", "/echo", preflight, b"").await;
    assert_eq!(answer.status, 403);
    assert_eq!(answer.header("access-control-allow-origin"), None);
    let form = "Content-Type: application/x-www-form-urlencoded\r\n";
    ask(running.api, "POST", "/echo", form, b"priority=1")
        .await
        .problem("unsupported_media_type");
    assert_eq!(get_from(running.api, "/whoami").await.body, "anonymous");
    assert_eq!(running.end().await, Exit::Ok);
}

#[tokio::test]
async fn a_token_is_required_and_can_be_rotated_without_a_restart() {
    // With a token file, every REST and gRPC route requires a token. The principal identifies the token without
    // revealing it. A changed file takes effect without a restart. The ops listener requires no token.
    let file = tempfile::NamedTempFile::new().unwrap();
    let (old, new) = ("a".repeat(40), "b".repeat(40));
    std::fs::write(file.path(), &old).unwrap();
    let running = launch_ready(settings(&[(
        "QUORATE_TOKEN_FILE",
        file.path().to_str().unwrap(),
    )]))
    .await;
    for path in ["/whoami", "/v1/info", "/v1/wait", "/no/such", "/healthz"] {
        let answer = get_from(running.api, path).await;
        assert_eq!(answer.status, 401, "{path}");
        assert_eq!(answer.header("www-authenticate"), Some("Bearer"));
        answer.problem("unauthenticated");
    }
    let grpc = "Content-Type: application/grpc\r\n";
    let refused = ask(running.api, "POST", "/quorate.test.v1.Test/Any", grpc, b"").await;
    assert_eq!(
        (refused.status, refused.header("grpc-status")),
        (200, Some("16"))
    );
    assert_eq!(get_from(running.ops, "/readyz").await.status, 200);

    let whoami = async |token: &str| {
        let headers = format!("Authorization: Bearer {token}\r\n");
        ask(running.api, "GET", "/whoami", &headers, b"").await
    };
    let who = whoami(&old).await.body;
    assert!(
        who.starts_with("token:") && !who.contains("aaaaaaaa"),
        "{who}"
    );
    assert_eq!(whoami(&new).await.status, 401);
    std::fs::write(file.path(), &new).unwrap();
    while whoami(&new).await.status != 200 {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(whoami(&old).await.status, 401);
    assert_eq!(running.end().await, Exit::Ok);
}

#[tokio::test]
async fn requests_in_progress_end_when_their_token_is_removed() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let (old, new) = ("a".repeat(40), "b".repeat(40));
    std::fs::write(file.path(), &old).unwrap();
    let path = file.path().to_str().unwrap();
    let running = launch_ready(settings(&[("QUORATE_TOKEN_FILE", path)])).await;
    std::fs::write(file.path(), format!("{old}\n{new}\n")).unwrap();
    let mut requests = Vec::new();
    for token in [&old, &new] {
        let headers = format!("Host: localhost\r\nAuthorization: Bearer {token}\r\n");
        while ask(running.api, "GET", "/whoami", &headers, b"")
            .await
            .status
            != 200
        {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let request = format!("GET /hold HTTP/1.1\r\n{headers}Connection: close\r\n\r\n");
        requests.push(open(running.api, &request).await);
        running.hold.entered.notified().await;
    }
    let [removed, valid] = requests.try_into().unwrap();
    std::fs::write(file.path(), &new).unwrap();
    assert_eq!(read(removed).await.head, "", "closed without a response");
    running.hold.release.notify_waiters();
    assert_eq!(read(valid).await.body, "done");
    assert_eq!(running.end().await, Exit::Ok);
}

#[tokio::test]
async fn a_body_over_the_limit_is_rejected_with_or_without_its_length() {
    // A body that is too large is rejected with 413, whether its length is announced or not, and the client receives
    // the problem. A body of exactly the maximum size is accepted.
    let running = launch_ready(settings(&[])).await;
    let bound = 4 << 20;
    assert_eq!(
        ask(running.api, "PUT", "/raw", "", &vec![b'x'; bound])
            .await
            .body,
        bound.to_string()
    );
    let announced = ask(running.api, "PUT", "/raw", "", &vec![b'x'; bound + 1]).await;
    assert_eq!(announced.status, 413);
    announced.problem("too_large");

    let mut chunked = b"PUT /raw HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\n".to_vec();
    for _ in 0..=64 {
        chunked.extend_from_slice(b"10000\r\n");
        chunked.extend_from_slice(&[b'x'; 0x10000]);
        chunked.extend_from_slice(b"\r\n");
    }
    chunked.extend_from_slice(b"0\r\n\r\n");
    send(running.api, &chunked).await.problem("too_large");

    let polite = format!(
        "Expect: 100-continue\r\nContent-Length: {}\r\n",
        1_u64 << 40
    );
    let polite =
        format!("PUT /raw HTTP/1.1\r\nHost: localhost\r\n{polite}Connection: close\r\n\r\n");
    send(running.api, polite.as_bytes())
        .await
        .problem("too_large");
    assert_eq!(running.end().await, Exit::Ok);
}

/// The start of an HTTP/2 connection: the preface and an empty settings frame.
const HTTP2: &str = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

async fn open(address: SocketAddr, bytes: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(bytes.as_bytes()).await.unwrap();
    stream
}

#[tokio::test]
async fn connections_without_an_accepted_request_are_closed() {
    // A connection that sends nothing, a part of a header, only the preface of HTTP/2, or a request without the token is
    // closed after the time limit. It does not delay other connections.
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "a".repeat(40)).unwrap();
    let path = file.path().to_str().unwrap();
    let running = launch_ready(settings(&[("QUORATE_TOKEN_FILE", path)])).await;
    let beginnings = [
        ("", false),
        ("P", false),
        ("PRI * HTTP/2.0", false),
        ("GET /whoami HTTP/1.1\r\nHost: local", false),
        (HTTP2, true),
        ("GET /whoami HTTP/1.1\r\nHost: localhost\r\n\r\n", true),
    ];
    let mut connections = Vec::new();
    for (beginning, answered) in beginnings {
        connections.push((beginning, answered, open(running.api, beginning).await));
    }
    let token = format!("Authorization: Bearer {}\r\n", "a".repeat(40));
    let served = ask(running.api, "GET", "/whoami", &token, b"").await;
    assert_eq!(served.status, 200);
    for (beginning, answered, mut stream) in connections {
        let mut rest = Vec::new();
        let closed = tokio::time::timeout(HANG, stream.read_to_end(&mut rest)).await;
        assert!(closed.is_ok(), "{beginning:?} was not closed");
        assert_eq!(!rest.is_empty(), answered, "{beginning:?}");
    }
    assert_eq!(running.end().await, Exit::Ok);
}

#[tokio::test]
async fn idle_connections_do_not_keep_others_out() {
    // If all connections are open, new ones replace idle ones, but never one with a request in progress.
    let running = launch_ready(settings(&[("QUORATE_MAX_CONNECTIONS", "2")])).await;
    let get = |path| format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n");
    let mut busy = open(running.api, &get("/hold")).await;
    running.hold.entered.notified().await;
    let mut idle = open(running.api, &get("/whoami")).await;
    idle.read_exact(&mut [0]).await.unwrap();
    for _ in 0..2 {
        assert_eq!(get_from(running.api, "/whoami").await.status, 200);
    }
    running.hold.release.notify_one();
    let mut status = [0; 12];
    busy.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");

    // Probes have their own listener, which is never full either.
    let mut silent = Vec::new();
    for _ in 0..200 {
        silent.push(open(running.ops, HTTP2).await);
    }
    let ops = running.ops;
    let probe = move || healthcheck::get(ops, "/livez", HANG);
    let probed = tokio::task::spawn_blocking(probe).await.unwrap();
    assert_eq!(probed.unwrap().0, 200);
    assert_eq!(running.end().await, Exit::Ok);
}

#[tokio::test]
async fn each_request_of_a_burst_gets_its_response() {
    // Like `Promise.all` in Node, the client opens more connections than the limit before it writes to any.
    let running = launch_ready(settings(&[("QUORATE_MAX_CONNECTIONS", "8")])).await;
    let mut burst = Vec::new();
    for _ in 0..40 {
        burst.push(open(running.api, "").await);
    }
    // The listener gets time to accept them.
    assert_eq!(get_from(running.ops, "/livez").await.status, 200);
    let request = b"GET /whoami HTTP/1.1\r\nHost: localhost\r\n\r\n";
    for stream in &mut burst {
        stream.write_all(request).await.unwrap();
    }
    for stream in &mut burst {
        let mut status = [0; 12];
        stream.read_exact(&mut status).await.unwrap();
        assert_eq!(&status, b"HTTP/1.1 200");
    }
    assert_eq!(running.end().await, Exit::Ok);
}

#[tokio::test]
async fn a_busy_client_gives_up_its_connection_while_another_one_waits() {
    let running = launch_ready(settings(&[("QUORATE_MAX_CONNECTIONS", "1")])).await;
    let request = "GET /whoami HTTP/1.1\r\nHost: localhost\r\n\r\n";
    let mut busy = open(running.api, "").await;
    let mut is_kept_alive = async || {
        busy.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        while !response.contains("anonymous") {
            response.push(busy.read_u8().await.unwrap().into());
        }
        !response.contains("connection: close")
    };
    assert!(is_kept_alive().await);
    let mut waiting = open(running.api, request).await;
    let closed = async { while is_kept_alive().await {} };
    tokio::time::timeout(HANG, closed).await.unwrap();
    let mut status = [0; 12];
    waiting.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");
    assert_eq!(running.end().await, Exit::Ok);
}

#[tokio::test]
async fn a_client_that_closes_its_side_gets_its_response() {
    // The client has sent its request and then closes its side of the connection. A request that waits returns at once.
    let mut running = launch(settings(&[]), ClusterInfo::default());
    let half_closed = async |request: &str| {
        let mut stream = open(running.api, request).await;
        stream.shutdown().await.unwrap();
        tokio::time::timeout(Duration::from_secs(10), read(stream)).await
    };
    let wait = "GET /v1/wait?timeout_ms=60000 HTTP/1.1\r\nHost: localhost\r\n\r\n";
    assert_eq!(half_closed(wait).await.unwrap().status, 504);
    running.start.take().unwrap().send(()).unwrap();
    running.status.send_replace(ready());
    assert_eq!(get_from(running.api, "/v1/wait").await.status, 200);
    let post = "POST /echo HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: 14\r\n\r\n\
        {\"priority\":1}";
    for _ in 0..20 {
        assert_eq!(half_closed(post).await.unwrap().status, 200);
    }
    assert_eq!(running.end().await, Exit::Ok);
}

#[tokio::test]
async fn http2_uses_the_same_port_with_a_limit_on_streams() {
    // HTTP/2 without TLS works with prior knowledge, and the settings frame allows at most 100 streams.
    let running = launch_ready(settings(&[])).await;
    let mut stream = open(running.api, HTTP2).await;
    let mut head = [0; 9];
    stream.read_exact(&mut head).await.unwrap();
    assert_eq!(head[3], 4, "the first frame is SETTINGS");
    let length = usize::from(head[1]) << 8 | usize::from(head[2]);
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await.unwrap();
    let streams = body
        .chunks(6)
        .find(|setting| setting[..2] == [0, 3])
        .expect("MAX_CONCURRENT_STREAMS");
    assert_eq!(u32::from_be_bytes(streams[2..].try_into().unwrap()), 100);
    drop(stream);
    assert_eq!(running.end().await, Exit::Ok);
}
