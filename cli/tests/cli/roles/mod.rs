//! Roles and the audit log, with real servers and sidecars that share one roles file.
//!
//! For each role, the file has the clients `a-ROLE` and `b-ROLE` for the names `a-*` and `b-*`, and `all-ROLE` for all names. The
//! client `none` has no role.

mod dashboard;
mod dashboard_causes;
mod dashboard_jobs;
mod file;
mod pipelines;
mod table;
mod teams;
mod temporary;

use crate::support::{TIMEOUT, command, free_address, quorate, until};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::encoding::{self, encode_varint};
use prost_types::FileDescriptorSet;
use prost_types::field_descriptor_proto::Type;
use quorate_core::access::Role;
use quorate_core::runtime::healthcheck;
use quorate_core::runtime::roles::token_hash;
use quorate_harness::{Server, clean_command, free_ports, temp_dir};
use serde_json::{Value, json};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

static DESCRIPTORS: LazyLock<FileDescriptorSet> =
    LazyLock::new(|| prost::Message::decode(quorate_proto::DESCRIPTORS).unwrap());

fn token(client: &str) -> String {
    format!("secret-{client}-0123456789abcdef0123456789abcdef")
}

/// Returns the lines of a client in the roles file.
fn entry(client: &str, roles: &str) -> String {
    let hash = token_hash(token(client).as_bytes());
    format!("[{client}]\ntokens = ['{hash}']\n{roles}\n")
}

fn roles_file() -> String {
    let mut text = entry("none", "");
    for role in Role::ALL.map(Role::as_str) {
        for (team, names) in [("a", "a-*"), ("b", "b-*"), ("all", "*")] {
            text += &entry(&format!("{team}-{role}"), &format!("{role} = ['{names}']"));
        }
    }
    text
}

/// A server or sidecar with the roles file.
struct Api {
    process: Server,
    address: SocketAddr,
    ops: SocketAddr,
    dir: tempfile::TempDir,
}

/// A response. Of a stream, it contains only the beginning.
#[derive(Debug)]
struct Response {
    status: u16,
    /// The message of the gRPC status, and the body.
    text: String,
}

impl Response {
    /// Whether the caller lacks a role. Streams and settlements report this in their bodies.
    fn is_denied(&self) -> bool {
        self.text.contains("lacks the role") || self.text.contains("has no role")
    }

    #[track_caller]
    fn json(&self) -> Value {
        assert!(self.status < 300, "{self:?}");
        serde_json::from_str(&self.text).unwrap_or_default()
    }

    /// Returns the string at a JSON pointer.
    #[track_caller]
    fn get(&self, pointer: &str) -> String {
        let value = self.json().pointer(pointer).cloned().unwrap_or_default();
        value
            .as_str()
            .unwrap_or_else(|| panic!("{pointer}: {self:?}"))
            .to_owned()
    }
}

impl Api {
    fn server(pattern: &str) -> Self {
        Self::start(&["serve", pattern])
    }

    /// Starts a sidecar that has the roles of `client` at this server.
    fn sidecar(&self, pattern: &str, client: &str, args: &[&str]) -> Self {
        let (servers, token) = (self.address.to_string(), self.token_file(client));
        let own = [
            "sidecar",
            pattern,
            "--servers",
            &servers,
            "--servers-token-file",
            &token,
        ];
        Self::start(&[&own, args].concat())
    }

    /// Starts three nodes.
    fn cluster(pattern: &str) -> [Self; 3] {
        let ports = free_ports(3).unwrap();
        let peers = [0, 1, 2]
            .map(|n| format!("{}=127.0.0.1:{}", n + 1, ports[n]))
            .join(",");
        let mut nodes = ["1", "2", "3"]
            .map(|node| Self::spawn(&["serve", pattern, "--node-id", node, "--peers", &peers]));
        nodes.iter_mut().for_each(Self::wait_until_ready);
        nodes
    }

    fn start(args: &[&str]) -> Self {
        let mut api = Self::spawn(args);
        api.wait_until_ready();
        api
    }

    fn spawn(args: &[&str]) -> Self {
        let dir = temp_dir(None, "quorate-roles-").unwrap();
        let path = |name| dir.path().join(name);
        let (address, ops) = (free_address(), free_address());
        std::fs::write(path("roles.toml"), roles_file()).unwrap();
        std::fs::set_permissions(path("roles.toml"), std::fs::Permissions::from_mode(0o644))
            .unwrap();
        std::fs::write(path("token"), token("unlisted")).unwrap();
        let mut fanout = fanout();
        fanout["routes"] = json!([{"path": "/route"}]);
        std::fs::write(path("fanouts.json"), json!({"a-1": fanout}).to_string()).unwrap();
        let mut command = clean_command(&quorate());
        command
            .args(args)
            .env("QUORATE_LISTEN", address.to_string())
            .env("QUORATE_OPS_LISTEN", ops.to_string())
            .env("QUORATE_DATA_DIR", path("data"))
            .env("QUORATE_ROLES_FILE", path("roles.toml"))
            .env("QUORATE_TOKEN_FILE", path("token"))
            .env("QUORATE_FANOUTS_FILE", path("fanouts.json"))
            .env(
                "QUORATE_BLOBS",
                format!("file://{}", path("blobs").display()),
            );
        let process = Server::start(args[0], command, path("log")).unwrap();
        Self {
            process,
            address,
            ops,
            dir,
        }
    }

    /// The ops listener needs no credentials.
    fn wait_until_ready(&mut self) {
        until("ready", || {
            self.process.check().unwrap();
            matches!(healthcheck::get(self.ops, "/readyz", TIMEOUT), Ok((200, _)))
        });
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.path("log")).unwrap()
    }

    fn token_file(&self, client: &str) -> String {
        let path = self.path(&format!("{client}.token"));
        std::fs::write(&path, token(client)).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
        path.to_str().unwrap().to_owned()
    }

    /// Returns a command of this client.
    fn command(&self, client: &str, args: &[&str]) -> Command {
        let mut command = command(args);
        command
            .env("QUORATE_SERVERS", self.address.to_string())
            .env("QUORATE_SERVERS_TOKEN_FILE", self.token_file(client));
        command
    }

    /// Sends a request such as `GET /v1/info`, without a token if `client` is empty. With `is_open`, its body does not end.
    async fn open(
        &self,
        client: &str,
        request: &str,
        headers: &[(&str, &str)],
        (body, is_open): (Vec<u8>, bool),
    ) -> http::Response<Incoming> {
        let socket = tokio::net::TcpStream::connect(self.address).await.unwrap();
        socket.set_nodelay(true).unwrap();
        let handshake =
            hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(socket));
        let (mut sender, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        let (method, path) = request.split_once(' ').unwrap();
        let mut request = http::Request::builder()
            .method(method)
            .uri(format!("http://{}{path}", self.address));
        if !client.is_empty() {
            request = request.header("authorization", format!("Bearer {}", token(client)));
        }
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let data = stream::iter([Ok::<_, Infallible>(Frame::data(Bytes::from(body)))]);
        let body = StreamBody::new(data.chain(stream::pending().take(is_open.into())));
        let response = sender.send_request(request.body(body).unwrap());
        tokio::time::timeout(TIMEOUT, response)
            .await
            .unwrap()
            .unwrap()
    }

    async fn rest(&self, client: &str, request: &str, body: Value) -> Response {
        self.rest_with(client, request, &[], body).await
    }

    async fn rest_with(
        &self,
        client: &str,
        request: &str,
        headers: &[(&str, &str)],
        body: Value,
    ) -> Response {
        let headers = [headers, &[("content-type", "application/json")]].concat();
        let body = if body.is_null() {
            Vec::new()
        } else {
            body.to_string().into()
        };
        let response = self.open(client, request, &headers, (body, false)).await;
        read(response, request.ends_with("/events")).await
    }

    async fn get(&self, client: &str, path: &str) -> Response {
        self.rest(client, &format!("GET {path}"), Value::Null).await
    }

    /// Calls a gRPC method such as `quorate.queue.v1.Queues/Enqueue` with those of `fields` that its request has.
    async fn grpc(
        &self,
        client: &str,
        name: &str,
        headers: &[(&str, &str)],
        fields: &Value,
    ) -> Response {
        let (_, method) = methods().find(|(other, _)| other == name).unwrap();
        let message = encode(method.input_type(), fields);
        let length = u32::try_from(message.len()).unwrap().to_be_bytes();
        let body = (
            [&[0][..], &length, &message].concat(),
            method.client_streaming(),
        );
        let headers = [headers, &[("content-type", "application/grpc")]].concat();
        read(
            self.open(client, &format!("POST /{name}"), &headers, body)
                .await,
            true,
        )
        .await
    }
}

async fn read(response: http::Response<Incoming>, is_stream: bool) -> Response {
    let message = |headers: &http::HeaderMap| {
        let message = headers.get("grpc-message").map(|it| it.to_str().unwrap());
        message.unwrap_or_default().replace("%20", " ")
    };
    let (status, mut text) = (response.status().as_u16(), message(response.headers()));
    let mut body = response.into_body();
    while let Some(Ok(frame)) = tokio::time::timeout(TIMEOUT, body.frame()).await.unwrap() {
        text.extend(frame.trailers_ref().map(message));
        text.extend(frame.data_ref().map(|data| String::from_utf8_lossy(data)));
        if is_stream && !text.is_empty() {
            break;
        }
    }
    Response { status, text }
}

/// Returns the definition of a fan-out whose leaf does not exist.
fn fanout() -> Value {
    json!({"shards": [{"id": "0", "replicas": ["http://127.0.0.1:1"]}], "timeout_ms": 50, "merge": "first"})
}

/// Returns all gRPC methods with their full names.
fn methods() -> impl Iterator<Item = (String, &'static prost_types::MethodDescriptorProto)> {
    DESCRIPTORS.file.iter().flat_map(|file| {
        file.service.iter().flat_map(move |service| {
            let name = format!("{}.{}", file.package(), service.name());
            service
                .method
                .iter()
                .map(move |method| (format!("{name}/{}", method.name()), method))
        })
    })
}

/// Encodes a message. It and the messages in it take their fields from the same object. Optional numbers are left out,
/// except for the keep time of files, which a request must state.
fn encode(name: &str, fields: &Value) -> Vec<u8> {
    const NESTED: &str =
        "begin hello job jobs key redrive release schedule settings settle spec stages subject";
    let (package, name) = name[1..].rsplit_once('.').unwrap();
    let file = DESCRIPTORS
        .file
        .iter()
        .find(|file| file.package() == package)
        .unwrap();
    let message = file
        .message_type
        .iter()
        .find(|message| message.name() == name)
        .unwrap();
    let mut bytes = Vec::new();
    for field in &message.field {
        let tag = field.number().unsigned_abs();
        match (field.r#type(), &fields[field.name()]) {
            (Type::Message, _) if NESTED.split(' ').any(|name| name == field.name()) => {
                encoding::bytes::encode(tag, &encode(field.type_name(), fields), &mut bytes);
            }
            (Type::Uint64, _) if field.name() == "keep_ms" => {
                encoding::uint64::encode(tag, &172_800_000, &mut bytes);
            }
            _ if field.proto3_optional() => {}
            (Type::String, Value::String(text)) => encoding::string::encode(tag, text, &mut bytes),
            (Type::Fixed64, Value::String(id)) => {
                encoding::fixed64::encode(
                    tag,
                    &u64::from_str_radix(&id[2..], 16).unwrap(),
                    &mut bytes,
                );
            }
            (Type::Uint64 | Type::Uint32, Value::Number(number)) => {
                encoding::encode_key(tag, encoding::WireType::Varint, &mut bytes);
                encode_varint(number.as_u64().unwrap(), &mut bytes);
            }
            _ => {}
        }
    }
    bytes
}

/// Creates a job, a batch, a lease, a session and a worker in the queue `TEAM-1`, and returns their names.
async fn queue_objects(api: &Api, team: &str) -> Value {
    let (queue, producer) = (format!("{team}-1"), format!("{team}-producer"));
    let enqueue = format!("POST /v1/queues/{queue}/jobs");
    api.rest(&producer, &enqueue, json!({"payload": "secret-payload"}))
        .await
        .json();
    let batch = api
        .rest(&producer, "POST /v1/batches", json!({"queue": queue}))
        .await;
    let (worker, lease) = (
        format!("{team}-worker"),
        format!("POST /v1/queues/{queue}/leases"),
    );
    let leased = api
        .rest(
            &worker,
            &lease,
            json!({"worker": "host", "lease_ms": 600_000}),
        )
        .await;
    json!({
        "queue": queue, "batch": batch.get("/id"), "job": leased.get("/leases/0/job_id"), "lease": leased.get("/leases/0/lease_id"),
        "session": leased.get("/session"), "worker": format!("host@{worker}"),
    })
}

/// Makes the candidate `host` the leader of the election `TEAM-1`, and returns its session and fencing token.
async fn leader(api: &Api, team: &str) -> (String, Value) {
    let campaign = format!("PUT /v1/elections/{team}-1/candidates/host");
    let leads = api
        .rest(
            &format!("{team}-candidate"),
            &campaign,
            json!({"ttl_ms": 600_000}),
        )
        .await;
    assert_eq!(leads.get("/self"), "leader");
    (leads.get("/session"), leads.json()["fencing_token"].clone())
}

/// Replaces each `{name}` in a text by the string of that name.
fn fill(text: &str, names: &Value) -> String {
    let names = names.as_object().unwrap().iter();
    names.fold(text.to_owned(), |text, (name, value)| {
        text.replace(&format!("{{{name}}}"), value.as_str().unwrap_or_default())
    })
}
