//! Tests a container from the first connection to the exit.

use crate::runtime::harness::*;
use quorate_core::runtime::{
    ClusterInfo, ContainerSpec, Exit, Failure, Pattern, ProcessRole, Shutdown, StartContext,
    StartedService, run,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

#[tokio::test]
async fn returns_503_until_ready_and_never_refuses_a_connection() {
    // The listeners are bound first. Until the service is ready, the API and /readyz return 503 with the reason, and
    // the API also sends Retry-After. The paths for info and wait are served all the time.
    let waiting = ClusterInfo {
        reason: "replaying the log".into(),
        ..ClusterInfo::default()
    };
    let mut running = launch(settings(&[]), waiting);
    let early = ask(running.api, "POST", "/echo", JSON, br#"{"priority":1}"#).await;
    assert_eq!(early.status, 503);
    early.problem("no_quorum");
    assert_eq!(early.header("retry-after"), Some("1"));
    assert_eq!(get_from(running.ops, "/startupz").await.status, 503);
    assert_eq!(get_from(running.ops, "/livez").await.status, 200);
    assert_eq!(
        get_from(running.api, "/v1/info").await.json()["pattern"],
        "work-queue"
    );
    let late = get_from(running.api, "/v1/wait?timeout_ms=10").await;
    assert!(late.problem("deadline_exceeded").contains("starting"));

    running.start.take().unwrap().send(()).unwrap();
    let waiter = tokio::spawn(get_from_owned(running.api, "/v1/wait"));
    while get_from(running.ops, "/startupz").await.status != 200 {
        tokio::task::yield_now().await;
    }
    let probe = get_from(running.ops, "/readyz").await;
    assert_eq!(
        (probe.status, probe.json()["reason"].as_str()),
        (503, Some("replaying the log"))
    );
    assert!(
        get_from(running.api, "/whoami")
            .await
            .problem("no_quorum")
            .contains("replaying the log")
    );

    running.status.send_replace(ready());
    assert_eq!(waiter.await.unwrap().json()["ready"], true);
    assert_eq!(get_from(running.api, "/whoami").await.body, "anonymous");
    assert_eq!(get_from(running.ops, "/readyz").await.status, 200);
    let info = get_from(running.api, "/v1/info").await.json();
    assert_eq!(info["leader"]["node_id"], 2);
    assert_eq!(info["node_id"], 1);
    assert_eq!(info["version"], "1.2.3");
    assert!(info["cluster_id"].is_null());
    assert_eq!(running.end().await, Exit::Ok);
}

async fn get_from_owned(address: std::net::SocketAddr, path: &'static str) -> Answer {
    get_from(address, path).await
}

#[tokio::test]
async fn a_shutdown_finishes_requests_in_flight_and_then_stops_the_service() {
    // After the shutdown signal, the container is not ready and rejects new connections. The request in flight receives
    // its response, the service stops last, and the exit code is 0.
    let running = launch_ready(settings(&[])).await;
    let (api, ops) = (running.api, running.ops);
    let held = tokio::spawn(get_from_owned(api, "/hold"));
    running.hold.entered.notified().await;
    running.shutdown.trigger();
    while get_from(ops, "/readyz").await.status == 200 {
        tokio::task::yield_now().await;
    }
    assert!(get_from(ops, "/readyz").await.body.contains("draining"));
    while TcpStream::connect(api).await.is_ok() {
        tokio::task::yield_now().await;
    }
    assert!(
        !*running.stopped.borrow(),
        "the service must not stop under a request"
    );
    running.hold.release.notify_one();
    let answer = held.await.unwrap();
    assert_eq!((answer.status, answer.body.as_str()), (200, "done"));
    let stopped = running.stopped.clone();
    assert_eq!(running.end().await, Exit::Ok);
    assert!(*stopped.borrow());
}

#[tokio::test]
async fn idle_connections_and_long_polls_do_not_delay_a_shutdown() {
    // A graceful shutdown immediately ends idle connections, connections without a request and `/v1/wait`.
    let long = settings(&[("QUORATE_SHUTDOWN_GRACE_MS", "60000")]);
    let mut running = launch(long, ClusterInfo::default());
    running.start.take().unwrap().send(()).unwrap();
    let silent = TcpStream::connect(running.api).await.unwrap();
    let mut kept = TcpStream::connect(running.api).await.unwrap();
    kept.write_all(b"GET /v1/info HTTP/1.1\r\nHost: localhost\r\n\r\n")
        .await
        .unwrap();
    let mut byte = [0];
    kept.read_exact(&mut byte).await.unwrap();
    let mut waiter = TcpStream::connect(running.api).await.unwrap();
    waiter
        .write_all(b"GET /v1/wait?timeout_ms=60000 HTTP/1.1\r\nHost: localhost\r\n\r\n")
        .await
        .unwrap();
    while get_from(running.ops, "/startupz").await.status != 200 {
        tokio::task::yield_now().await;
    }
    // The request for `/v1/wait` is waiting when this later one receives its response.
    assert_eq!(get_from(running.api, "/v1/info").await.status, 200);
    running.shutdown.trigger();
    assert_eq!(read(waiter).await.status, 503);
    assert_eq!(running.end().await, Exit::Ok);
    drop((silent, kept));
}

#[tokio::test]
async fn a_request_that_never_ends_is_aborted_after_the_grace_period() {
    // The grace period limits the graceful shutdown. The service is still stopped properly.
    let running = launch_ready(settings(&[("QUORATE_SHUTDOWN_GRACE_MS", "200")])).await;
    let held = tokio::spawn(get_from_owned(running.api, "/hold"));
    running.hold.entered.notified().await;
    let stopped = running.stopped.clone();
    assert_eq!(running.end().await, Exit::Ok);
    assert!(*stopped.borrow());
    assert_eq!(held.await.unwrap().status, 0, "the connection was cut");
}

#[tokio::test]
async fn a_service_that_dies_or_does_not_start_ends_the_container() {
    // The container exits with 69 instead of returning 503 forever, and closes its listeners.
    let mut running = launch(settings(&[]), ready());
    running.start.take().unwrap().send(()).unwrap();
    drop(running.status);
    assert_eq!(running.ended.await.unwrap(), Exit::Unavailable);

    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let api = listener.local_addr().unwrap();
    let spec = ContainerSpec {
        api: Some(listener),
        ops: Some(std::net::TcpListener::bind("127.0.0.1:0").unwrap()),
        ..ContainerSpec::new(Pattern::WorkQueue, ProcessRole::Serve, "1")
    };
    let start = async |_: StartContext| {
        Err::<StartedService, _>(Failure::config("the data directory is foreign"))
    };
    assert_eq!(
        run(spec, settings(&[]), Shutdown::manual(), start).await,
        Exit::Config
    );
    let closed = async {
        while TcpStream::connect(api).await.is_ok() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(HANG, closed).await.unwrap();
}

#[tokio::test]
async fn an_unprotected_listener_or_a_port_in_use_prevents_the_start() {
    // The exit code is 78 for an API on a non-loopback address without a token, and 69 for a port that is in use. The
    // service is not started.
    let start = async |_: StartContext| -> Result<StartedService, Failure> {
        panic!("must not be started")
    };
    let begin = |variables: &[(&str, &str)]| {
        let spec = ContainerSpec::new(Pattern::WorkQueue, ProcessRole::Serve, "1");
        run(spec, settings(variables), Shutdown::manual(), start)
    };
    let ops = ("QUORATE_OPS_LISTEN", "127.0.0.1:0");
    assert_eq!(
        begin(&[("QUORATE_LISTEN", "0.0.0.0:0"), ops]).await,
        Exit::Config
    );
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    assert_eq!(
        begin(&[("QUORATE_LISTEN", &address), ops]).await,
        Exit::Unavailable
    );
    let both = [
        ("QUORATE_LISTEN", "127.0.0.1:0"),
        ("QUORATE_OPS_LISTEN", address.as_str()),
    ];
    assert_eq!(begin(&both).await, Exit::Unavailable);
    let token = [
        ("QUORATE_LISTEN", "127.0.0.1:0"),
        ops,
        ("QUORATE_TOKEN_FILE", "/nowhere/token"),
    ];
    assert_eq!(begin(&token).await, Exit::Config);
}

#[tokio::test]
async fn metrics_count_by_route_and_the_status_page_escapes_markup() {
    // Labels contain routes instead of paths, metrics of the process exist, and the status page escapes text.
    let running = launch_ready(settings(&[])).await;
    for name in ["alpha-path", "beta-path"] {
        assert_eq!(
            get_from(running.api, &format!("/queues/{name}"))
                .await
                .status,
            200
        );
    }
    get_from(running.api, "/no/such/gamma-path").await;
    let grpc = "Content-Type: application/grpc\r\n";
    ask(running.api, "POST", "/queues/delta-path", grpc, b"").await;
    ask(
        running.api,
        "POST",
        "/quorate.test.v1.Test/Settle",
        grpc,
        b"",
    )
    .await;
    let text = get_from(running.ops, "/metrics").await.body;
    for line in [
        r#"quorate_http_requests_total{method="GET",route="/queues/{name}",status="200"}"#,
        r#"quorate_http_requests_total{method="GET",route="none",status="404"}"#,
        r#"quorate_http_requests_total{method="POST",route="/quorate.test.v1.Test/Settle",status="grpc 9"}"#,
        "process_resident_memory_bytes",
        "process_open_fds",
        "process_start_time_seconds",
        "quorate_http_request_seconds_bucket",
        r#"quorate_build_info{version="1.2.3",pattern="work-queue",role="serve"} 1"#,
    ] {
        assert!(text.contains(line), "{line} is missing in\n{text}");
    }
    for path in ["alpha-path", "gamma-path", "delta-path"] {
        assert!(!text.contains(path), "{path}");
    }
    running
        .status
        .send_modify(|status| status.reason = "<script>".into());
    let page = loop {
        let page = get_from(running.ops, "/").await.body;
        if page.contains("script") {
            break page;
        }
        tokio::task::yield_now().await;
    };
    assert!(page.contains("&#60;script&#62;") && !page.contains("<script>"));
    assert_eq!(running.end().await, Exit::Ok);
}

#[tokio::test]
async fn the_health_check_of_grpc_follows_readiness() {
    // grpc.health.v1 is served from the start over HTTP/2 without TLS, for the container and for each service by name.
    let mut running = launch(settings(&[]), ClusterInfo::default());
    let channel = tonic::transport::Endpoint::from_shared(format!("http://{}", running.api))
        .unwrap()
        .connect()
        .await
        .unwrap();
    let mut client = HealthClient::new(channel);
    let mut check = async |service: &str| {
        let request = HealthCheckRequest {
            service: service.into(),
        };
        client
            .check(request)
            .await
            .map(|answer| answer.into_inner().status())
    };
    assert_eq!(check("").await.unwrap(), ServingStatus::NotServing);
    running.start.take().unwrap().send(()).unwrap();
    running.status.send_replace(ready());
    while check("").await.unwrap() != ServingStatus::Serving {
        tokio::task::yield_now().await;
    }
    while check("quorate.test.v1.Test").await.ok() != Some(ServingStatus::Serving) {
        tokio::task::yield_now().await;
    }
    assert_eq!(
        check("quorate.other.v1.Other").await.unwrap_err().code(),
        tonic::Code::NotFound
    );
    running.status.send_modify(|status| status.ready = false);
    while check("").await.unwrap() != ServingStatus::NotServing {
        tokio::task::yield_now().await;
    }
    drop(client);
    assert_eq!(running.end().await, Exit::Ok);
}

#[tokio::test]
async fn responses_of_a_replica_name_its_leader() {
    let running = launch_ready(settings(&[])).await;
    let hint = async || {
        let answer = get_from(running.api, "/v1/info").await;
        let hint = answer.header("quorate-leader").map(str::to_owned);
        (answer.json()["node_id"].as_u64(), hint)
    };
    assert_eq!(hint().await.1.unwrap(), "leader=2, node=1");
    // A sidecar is no node.
    running.status.send_modify(|status| status.node_id = 0);
    while hint().await.0.is_some() {}
    assert_eq!(hint().await.1, None);
}
