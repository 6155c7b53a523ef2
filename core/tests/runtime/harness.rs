//! A container with a small service, and a client that can send malformed requests.

use axum::Router;
use axum::routing::{get, post, put};
use quorate_core::Error;
use quorate_core::runtime::extract::{Json, Path, Query, Raw};
use quorate_core::runtime::settings::FlagValues;
use quorate_core::runtime::{
    ClusterInfo, ContainerSpec, Exit, Failure, Pattern, ProcessRole, Settings, Shutdown,
    StartContext, StartedService, run,
};
use quorate_core::types::{Name, Principal};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{Notify, oneshot, watch};
use tokio::task::JoinHandle;

/// A timeout that expires only if a test hangs.
pub(crate) const HANG: Duration = Duration::from_secs(20);

pub(crate) fn settings(variables: &[(&str, &str)]) -> Settings {
    Settings::load_from(Pattern::WorkQueue, &FlagValues::new(), variables).unwrap()
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Echo {
    priority: u8,
    #[serde(default)]
    note: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Page {
    #[serde(default)]
    limit: u32,
}

/// Returns a gRPC service that rejects every request. The health service cannot be used, because the container already
/// has one.
fn grpc() -> Router {
    let refuse = async || {
        let status = tonic::Status::from(Error::new(quorate_core::Code::LeaseExpired, "too late"));
        status.into_http::<axum::body::Body>()
    };
    Router::new().route("/quorate.test.v1.Test/{*rest}", post(refuse))
}

/// Allows a test to keep a request in flight.
#[derive(Debug, Default)]
pub(crate) struct Hold {
    pub(crate) entered: Notify,
    pub(crate) release: Notify,
}

/// Returns a service with every kind of handler.
fn service(hold: Arc<Hold>) -> Router {
    Router::new()
        .route(
            "/echo",
            post(async |Json(echo): Json<Echo>| axum::Json(echo)),
        )
        .route("/raw", put(async |Raw(bytes): Raw| bytes.len().to_string()))
        .route(
            "/list",
            get(async |Query(page): Query<Page>| page.limit.to_string()),
        )
        .route(
            "/whoami",
            get(async |axum::Extension(who): axum::Extension<Principal>| who.0.to_string()),
        )
        .route(
            "/hold",
            get(async move || {
                hold.entered.notify_one();
                hold.release.notified().await;
                "done"
            }),
        )
        .route(
            "/queues/{name}",
            get(async |Path(name): Path<Name>| name.to_string()),
        )
        .merge(grpc())
        .route(
            "/panic",
            get(async || -> &'static str { panic!("on purpose") }),
        )
        .route(
            "/refuse",
            get(async || -> Error {
                Error::new(quorate_core::Code::OverQuota, "wait a little").retry_after_ms(1200)
            }),
        )
}

pub(crate) struct Running {
    pub(crate) api: SocketAddr,
    pub(crate) ops: SocketAddr,
    pub(crate) shutdown: Shutdown,
    pub(crate) status: watch::Sender<ClusterInfo>,
    pub(crate) ended: JoinHandle<Exit>,
    /// Starts the service when a message is sent or the sender is dropped.
    pub(crate) start: Option<oneshot::Sender<()>>,
    /// Controls the requests for `/hold`.
    pub(crate) hold: Arc<Hold>,
    /// Whether the `stop` future of the service has run.
    pub(crate) stopped: watch::Receiver<bool>,
}

pub(crate) fn ready() -> ClusterInfo {
    ClusterInfo {
        ready: true,
        node_id: 1,
        leader: Some(2),
        ..ClusterInfo::default()
    }
}

/// Starts a container. Its service starts later, in the state `first`.
pub(crate) fn launch(settings: Settings, first: ClusterInfo) -> Running {
    let local = || std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let (api, ops) = (local(), local());
    let addresses = (api.local_addr().unwrap(), ops.local_addr().unwrap());
    let spec = ContainerSpec {
        api: Some(api),
        ops: Some(ops),
        ..ContainerSpec::new(Pattern::WorkQueue, ProcessRole::Serve, "1.2.3")
    };
    let shutdown = Shutdown::manual();
    let (status, watching) = watch::channel(first);
    let (start, may_start) = oneshot::channel();
    let (stop, stopped) = watch::channel(false);
    let hold = Arc::new(Hold::default());
    let held = Arc::clone(&hold);
    let service = async move |_: StartContext| {
        let _ = may_start.await;
        Ok::<_, Failure>(StartedService {
            dashboard: None,
            api: service(held),
            grpc_services: vec!["quorate.test.v1.Test".into()],
            status: watching,
            stop: Box::pin(async move {
                stop.send_replace(true);
            }),
        })
    };
    let ended = tokio::spawn(run(spec, settings, shutdown.clone(), service));
    Running {
        api: addresses.0,
        ops: addresses.1,
        shutdown,
        status,
        ended,
        start: Some(start),
        hold,
        stopped,
    }
}

/// Starts a container and waits until it is ready.
pub(crate) async fn launch_ready(settings: Settings) -> Running {
    let token = settings
        .token_file
        .clone()
        .map(|path| std::fs::read_to_string(path).unwrap());
    let mut running = launch(settings, ready());
    running.start.take().unwrap().send(()).unwrap();
    let auth = token.map_or(String::new(), |token| {
        format!("Authorization: Bearer {token}\r\n")
    });
    let wait =
        format!("GET /v1/wait HTTP/1.1\r\nHost: localhost\r\n{auth}Connection: close\r\n\r\n");
    assert_eq!(send(running.api, wait.as_bytes()).await.status, 200);
    running
}

impl Running {
    /// Stops the container and returns its exit code.
    pub(crate) async fn end(self) -> Exit {
        self.shutdown.trigger();
        tokio::time::timeout(HANG, self.ended)
            .await
            .unwrap()
            .unwrap()
    }
}

#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) head: String,
    pub(crate) body: String,
}

impl Answer {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| {
            let (key, value) = line.split_once(':')?;
            key.eq_ignore_ascii_case(name).then(|| value.trim())
        })
    }

    pub(crate) fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.body).unwrap_or_else(|_| panic!("not JSON: {self:?}"))
    }

    /// Checks that the response is a problem with this code, and returns its detail.
    pub(crate) fn problem(&self, code: &str) -> String {
        assert_eq!(
            self.header("content-type"),
            Some("application/problem+json"),
            "{self:?}"
        );
        let problem = self.json();
        assert_eq!(problem["code"], code, "{self:?}");
        assert_eq!(problem["status"], self.status, "{self:?}");
        problem["detail"].as_str().unwrap().to_owned()
    }
}

/// Sends bytes on a new connection and reads the response until the connection closes.
pub(crate) async fn send(address: SocketAddr, bytes: &[u8]) -> Answer {
    let mut stream = TcpStream::connect(address).await.unwrap();
    // The server may respond and close the connection before it has received everything.
    let _ = stream.write_all(bytes).await;
    read(stream).await
}

/// Reads the response until the connection closes.
pub(crate) async fn read(mut stream: TcpStream) -> Answer {
    let mut bytes = Vec::new();
    let _ = tokio::time::timeout(HANG, stream.read_to_end(&mut bytes))
        .await
        .expect("the server hangs");
    let text = String::from_utf8_lossy(&bytes).into_owned();
    let (head, body) = text.split_once("\r\n\r\n").unwrap_or((&text, ""));
    let status = head
        .strip_prefix("HTTP/1.1 ")
        .and_then(|rest| rest.get(..3))
        .and_then(|code| code.parse().ok())
        .unwrap_or(0);
    Answer {
        status,
        head: head.to_owned(),
        body: body.to_owned(),
    }
}

pub(crate) async fn get_from(address: SocketAddr, path: &str) -> Answer {
    ask(address, "GET", path, "", b"").await
}

/// Sends a request with `headers`, each of which ends with CRLF.
pub(crate) async fn ask(
    address: SocketAddr,
    method: &str,
    path: &str,
    headers: &str,
    body: &[u8],
) -> Answer {
    let length = if body.is_empty() {
        String::new()
    } else {
        format!("Content-Length: {}\r\n", body.len())
    };
    let host = if headers.to_ascii_lowercase().contains("host:") {
        ""
    } else {
        "Host: localhost\r\n"
    };
    let mut bytes =
        format!("{method} {path} HTTP/1.1\r\n{host}{headers}{length}Connection: close\r\n\r\n")
            .into_bytes();
    bytes.extend_from_slice(body);
    send(address, &bytes).await
}

pub(crate) const JSON: &str = "Content-Type: application/json\r\n";
