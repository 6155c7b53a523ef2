//! Proves how each proof that the application is alive affects its leadership, and that a sidecar transfers leadership
//! only after the application has drained.
#![allow(clippy::unwrap_used, reason = "a test")]

mod shutdown;
mod unknown;

use crate::container::Container;
use quorate_proto::election as pb;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::process::{Child, Command};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

/// Long enough that no lease expires during a test.
const LONG_MS: &str = "3600000";
const PATIENCE: Duration = Duration::from_secs(60);

async fn until<F: Future<Output = bool>>(what: &str, mut holds: impl FnMut() -> F) {
    let end = tokio::time::Instant::now() + PATIENCE;
    while !holds().await {
        assert!(tokio::time::Instant::now() < end, "never: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// An application that does nothing.
struct App(Child);

impl App {
    fn start() -> Self {
        Self(Command::new("sleep").arg("1000").spawn().unwrap())
    }

    fn pid(&self) -> String {
        self.0.id().to_string()
    }

    fn kill(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

impl Drop for App {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The HTTP endpoints of an application: a health URL and a drain hook.
#[derive(Clone, Default)]
struct Hooks {
    well: Arc<AtomicBool>,
    drained: Arc<AtomicU32>,
    last: Arc<Mutex<Option<Value>>>,
    /// The application does not confirm that it has drained for this election.
    hung: Option<&'static str>,
}

impl Hooks {
    async fn serve(&self) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let hooks = self.clone();
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let hooks = hooks.clone();
                tokio::spawn(async move { drop(hooks.answer(stream).await) });
            }
        });
        format!("http://{address}")
    }

    async fn answer(&self, mut stream: TcpStream) -> std::io::Result<()> {
        let mut text = String::new();
        let mut buffer = [0; 4096];
        loop {
            let read = stream.read(&mut buffer).await?;
            text.push_str(&String::from_utf8_lossy(&buffer[..read]));
            let whole = match text.split_once("\r\n\r\n") {
                Some((_, body)) => text.starts_with("GET") || body.ends_with('}'),
                None => false,
            };
            if whole || read == 0 {
                break;
            }
        }
        let status = if text.starts_with("POST") {
            let (_, body) = text.split_once("\r\n\r\n").unwrap();
            let asked: Value = serde_json::from_str(body).unwrap();
            let stops = self.hung.is_none_or(|hung| asked["election"] != hung);
            *self.last.lock().unwrap() = Some(asked);
            self.drained.fetch_add(1, Ordering::SeqCst);
            if stops { "200 OK" } else { "503 Busy" }
        } else if self.well.load(Ordering::SeqCst) {
            "200 OK"
        } else {
            "500 Not Well"
        };
        let answer = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
        stream.write_all(answer.as_bytes()).await
    }
}

/// Starts a sidecar that campaigns in the election `e` as `app-1`.
async fn first(server: SocketAddr, options: &[(&str, &str)]) -> Container {
    let campaign = [("QUORATE_ELECTION", "e"), ("QUORATE_CANDIDATE_ID", "app-1")];
    Container::sidecar_of(server, &[&campaign[..], options].concat()).await
}

async fn own(sidecar: &Container) -> Value {
    let answer = sidecar.http().get("/v1/elections/e").await;
    if answer.status == 200 {
        answer.json()
    } else {
        Value::Null
    }
}

async fn leads(sidecar: &Container) -> bool {
    let answer = own(sidecar).await;
    answer["self"] == "leader" && answer["valid_for_ms"].as_u64().unwrap_or(0) > 0
}

/// Adds another candidate directly at the server.
async fn second(server: &Container) -> Value {
    let body = json!({"ttl_ms": 3_600_000});
    server
        .http()
        .put("/v1/elections/e/candidates/two", &body)
        .await
        .ok()
}

async fn leader(server: &Container, election: &str) -> Value {
    let path = format!("/v1/elections/{election}");
    server.http().get(&path).await.ok()["leader"]["id"].clone()
}

/// Waits until the candidate of [`second`] leads.
async fn until_second_leads(server: &Container, election: &str) {
    until("the second candidate leads", || async {
        leader(server, election).await == "two"
    })
    .await;
}

async fn is_vacant(server: &Container) -> bool {
    let seen = server.http().get("/v1/elections/e").await.ok();
    seen["candidates"].as_array().unwrap().is_empty()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_application_that_exits_is_followed_at_once() {
    let server = Container::start().await;
    let mut app = App::start();
    let pid = app.pid();
    let sidecar = first(
        server.address,
        &[
            ("QUORATE_APP_PID", &pid),
            ("QUORATE_SESSION_TTL_MS", LONG_MS),
        ],
    )
    .await;
    until("it leads", || leads(&sidecar)).await;
    let named = sidecar.http().get("/").await.ok();
    assert_eq!(named["name"], "app-1", "{named}");
    assert!(named["valid_for_ms"].as_u64().unwrap() > 0, "{named}");
    second(&server).await;
    assert_eq!(leader(&server, "e").await, "app-1");
    app.kill();
    until_second_leads(&server, "e").await;
    assert!(!leads(&sidecar).await);
    until("its own name is no longer returned", || async {
        sidecar.http().get("/").await.ok()["name"] == "two"
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_name_the_missing_setting_until_a_stream_is_the_proof() {
    let server = Container::start().await;
    let sidecar = first(server.address, &[]).await;
    let warning = async |path| sidecar.http().get(path).await.ok()["warning"].clone();
    for path in ["/", "/v1/elections/e"] {
        let text = warning(path).await.to_string();
        assert!(text.contains("QUORATE_APP_HEALTH_URL"), "{path}: {text}");
    }
    assert!(warning("/v1/elections/other").await.is_null());

    let mut events = TcpStream::connect(sidecar.address).await.unwrap();
    let request = b"GET /v1/elections/e/events HTTP/1.1\r\nHost: localhost\r\n\r\n";
    events.write_all(request).await.unwrap();
    until("it leads", || leads(&sidecar)).await;
    for path in ["/", "/v1/elections/e"] {
        assert!(warning(path).await.is_null(), "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_health_check_revokes_and_a_successful_one_campaigns_again() {
    let server = Container::start().await;
    let hooks = Hooks::default();
    let url = hooks.serve().await;
    hooks.well.store(true, Ordering::SeqCst);
    let sidecar = first(
        server.address,
        &[
            ("QUORATE_APP_HEALTH_URL", &url),
            ("QUORATE_SESSION_TTL_MS", "2000"),
        ],
    )
    .await;
    until("it leads", || leads(&sidecar)).await;
    let token = own(&sidecar).await["fencing_token"].as_u64().unwrap();
    hooks.well.store(false, Ordering::SeqCst);
    until("it leads no more", || async {
        let led = own(&sidecar).await;
        led["fencing_token"].as_u64() != Some(token) || led["phase"] == "revoking"
    })
    .await;
    assert!(!leads(&sidecar).await);
    hooks.well.store(true, Ordering::SeqCst);
    until("it leads again", || leads(&sidecar)).await;
    assert!(own(&sidecar).await["fencing_token"].as_u64().unwrap() > token);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_application_drains_before_a_transfer_and_before_the_container_ends() {
    let server = Container::start().await;
    let app = App::start();
    let hooks = Hooks::default();
    let (pid, url) = (app.pid(), hooks.serve().await);
    let sidecar = first(
        server.address,
        &[
            ("QUORATE_APP_PID", &pid),
            ("QUORATE_APP_DRAIN_URL", &url),
            ("QUORATE_SESSION_TTL_MS", LONG_MS),
        ],
    )
    .await;
    until("it leads", || leads(&sidecar)).await;
    let token = own(&sidecar).await["fencing_token"].clone();
    let two = second(&server).await;
    let transfer = json!({"to": "two", "drain_ms": 3_600_000});
    let http = server.http();
    http.post("/v1/elections/e/transfer", &transfer).await.ok();
    until_second_leads(&server, "e").await;
    assert_eq!(hooks.drained.load(Ordering::SeqCst), 1);
    let said = hooks.last.lock().unwrap().clone().unwrap();
    assert_eq!(
        (&said["election"], &said["fencing_token"]),
        (&json!("e"), &token)
    );
    // The application leads again, and then the container shuts down. The application confirms that it has drained.
    let back = json!({"to": "app-1", "drain_ms": 0});
    http.post("/v1/elections/e/transfer", &back).await.ok();
    let view = http.get("/v1/elections/e").await.ok();
    let resign = json!({"session": two["session"], "fencing_token": view["fencing_token"]});
    http.post("/v1/elections/e/candidates/two/resign", &resign)
        .await
        .ok();
    until("it leads again", || leads(&sidecar)).await;
    sidecar.shutdown.trigger();
    until_second_leads(&server, "e").await;
    assert_eq!(hooks.drained.load(Ordering::SeqCst), 2);
    tokio::time::timeout(PATIENCE, sidecar.ended)
        .await
        .unwrap()
        .unwrap();
}

/// Proves that the application still leads while it drains, and that its confirmation does not cut short a validity that
/// the sidecar has reported in that time.
#[tokio::test(flavor = "multi_thread")]
async fn validity_reported_during_a_drain_expires_before_the_successor_leads() {
    let server = Container::start().await;
    let app = App::start();
    let hook = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (pid, url) = (app.pid(), format!("http://{}", hook.local_addr().unwrap()));
    let sidecar = first(
        server.address,
        &[
            ("QUORATE_APP_PID", &pid),
            ("QUORATE_APP_DRAIN_URL", &url),
            ("QUORATE_SESSION_TTL_MS", "6000"),
        ],
    )
    .await;
    until("it leads", || leads(&sidecar)).await;
    second(&server).await;
    let transfer = json!({"to": "two", "drain_ms": 3_600_000});
    let http = server.http();
    http.post("/v1/elections/e/transfer", &transfer).await.ok();
    let called = tokio::time::timeout(PATIENCE, hook.accept()).await;
    let (drain, _) = called.unwrap().unwrap();
    let relied_on_until = shutdown::believed_until(true, &sidecar, "/v1/elections/e").await;
    Hooks::default().answer(drain).await.unwrap();
    shutdown::second_leads_after(relied_on_until, &server, "e").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_stream_proves_that_the_application_is_alive() {
    // Proves: without a process or a health URL, the sidecar campaigns while a stream is open. After the stream is
    // closed, the lease expires and is not given up.
    let server = Container::start().await;
    let sidecar = first(server.address, &[("QUORATE_SESSION_TTL_MS", "1000")]).await;
    assert_eq!(sidecar.http().get("/").await.ok()["name"], "");
    assert!(!leads(&sidecar).await);
    let mut stream = TcpStream::connect(sidecar.address).await.unwrap();
    let request = format!(
        "GET /v1/elections/e/events HTTP/1.1\r\nhost: {}\r\n\r\n",
        sidecar.address
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    until("it leads", || leads(&sidecar)).await;
    drop(stream);
    until("it leads no more", || async { !leads(&sidecar).await }).await;
    until("its session is gone", || async { is_vacant(&server).await }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_opened_by_the_application_is_closed_when_it_exits() {
    let server = Container::start().await;
    let mut app = App::start();
    let pid = app.pid();
    let sidecar = server.sidecar(&[("QUORATE_APP_PID", &pid)]).await;
    let body = json!({"ttl_ms": 3_600_000, "wait_ms": 9_000});
    let led = sidecar
        .http()
        .put("/v1/elections/e/candidates/app", &body)
        .await
        .ok();
    assert_eq!(led["self"], "leader");
    app.kill();
    until("its session is closed", || async {
        is_vacant(&server).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sidecar_is_not_a_node_of_the_cluster() {
    // Proves: a sidecar is not listed as a node of the cluster.
    let server = Container::start().await;
    let sidecar = server.sidecar(&[]).await;
    for (container, node, role) in [(&server, 1, "dev"), (&sidecar, 0, "sidecar")] {
        let info = container.grpc().get_info(pb::GetInfoRequest {}).await;
        let info = info.unwrap().into_inner();
        assert_eq!((info.node_id, info.role.as_str()), (node, role));
        assert_eq!(info.leader, Some(1));
    }
}
