//! Tests that nodes with little memory survive attacks on their connections and memory, and continue to serve others.

use super::Images;
use super::cluster::{Cluster, Options};
use super::docker::{inspect, log_tail};
use super::limits::MEMORY_BYTES;
use anyhow::{Context as _, ensure};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http_body_util::StreamBody;
use hyper::body::Frame;
use hyper_util::rt::{TokioExecutor, TokioIo};
use quorate_core::client::BearerToken;
use quorate_core::tls::upstream::Connector;
use quorate_core::types::Name;
use quorate_processes::load::Load;
use quorate_work_queue::machine::{Dependency, NewJob};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio_util::task::AbortOnDropHandle;

/// Duration of the attacks. The server closes silent connections after 5 s.
const ATTACK: Duration = Duration::from_secs(8);

/// The longest time without a response to the other clients. The attacks and the nodes share the processors of this
/// host.
const GAP_MAX: Duration = Duration::from_secs(5);

/// Requests in progress on a connection, which is also the limit of the server.
const STREAMS: usize = 100;

/// The size of an unfinished body, just below the limit of the server.
const BODY_BYTES: usize = 4_000_000;

const CHUNK: Bytes = Bytes::from_static(&[b' '; 16 << 10]);

/// Attacks all nodes at once, with and without a token, while a client enqueues, leases and completes jobs.
pub(super) async fn on_memory(images: Images) -> anyhow::Result<String> {
    let options = Options {
        memory_bytes: Some(MEMORY_BYTES),
        ..Options::default()
    };
    let cluster = Cluster::start("quorate-e2e-attacks", images.work_queue(), options).await?;
    let queue = cluster.queue()?;
    // A page of these jobs has 2 MB.
    let name = Name::new("large").map_err(|error| anyhow::anyhow!(error))?;
    let mut large = NewJob::default();
    large.payload = vec![b'x'; 50_000].into();
    // These jobs are small, but a page has a text for each of their dependencies.
    let mut blocked = NewJob::default();
    for _ in 0..4 {
        for job in queue.add(name.as_str(), vec![large.clone(); 10]).await? {
            let (id, on_dead) = (job.id.into(), Default::default());
            blocked
                .rules
                .get_or_insert_default()
                .depends_on
                .push(Dependency { id, on_dead });
        }
    }
    for _ in 0..10 {
        queue.add("blocked", vec![blocked.clone(); 100]).await?;
    }
    let load = Load::start(queue, 5)?;
    let end = Instant::now() + ATTACK;
    let mut attackers = tokio::task::JoinSet::new();
    for id in Cluster::ids() {
        let target = Target {
            api: cluster.api(id),
            tls: Connector::open(&cluster.cert_files())?,
            token: cluster.token()?,
        };
        for queue in ["large", "blocked"] {
            attackers.spawn(repeat(end, target.clone(), Attack::UnfinishedBodies));
            attackers.spawn(repeat(end, target.clone(), Attack::UnreadResponses(queue)));
        }
        for _ in 0..20 {
            attackers.spawn(repeat(end, target.clone(), Attack::UnreadEvents));
        }
        // More than the listeners accept.
        attackers.spawn(hold_silent(cluster.api(id), 1_100, end));
        attackers.spawn(hold_silent(cluster.ops(id), 100, end));
    }
    while Instant::now() < end {
        for id in Cluster::ids() {
            // Readiness is not required at each moment, because the attacks can take the processor time of a leader. The
            // longest gap of the load limits the time without one.
            let probe = cluster.probe(id, "/livez").await;
            if probe.is_err() {
                check_running(&cluster, id)?;
            }
            let log = || log_tail(&cluster.container(id));
            probe.with_context(|| {
                format!("node {id} fails its probe during the attacks:\n{}", log())
            })?;
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    let mut sent = 0;
    while let Some(attacker) = attackers.join_next().await {
        sent += attacker?;
    }
    let outcome = load.finish(Duration::from_secs(60), 0).await?;
    ensure!(outcome.is_good(), "{outcome}");
    ensure!(outcome.longest_gap < GAP_MAX, "{outcome}");
    for id in Cluster::ids() {
        check_running(&cluster, id)?;
    }
    Ok(format!("{sent} connections of attackers; {outcome}"))
}

fn check_running(cluster: &Cluster, id: u64) -> anyhow::Result<()> {
    let state = inspect(
        &cluster.container(id),
        "running: {{.State.Running}}, out of memory: {{.State.OOMKilled}}",
    )?;
    ensure!(
        state == "running: true, out of memory: false",
        "node {id}: {state}"
    );
    Ok(())
}

/// Opens silent connections without a token, and keeps them open until `end`. Returns their number.
async fn hold_silent(address: SocketAddr, connections: usize, end: Instant) -> usize {
    let mut open = Vec::new();
    while open.len() < connections {
        // The backlog of the listener is full for a moment.
        let connecting = TcpStream::connect(address);
        if let Ok(Ok(stream)) = tokio::time::timeout(Duration::from_secs(1), connecting).await {
            open.push(stream);
        } else if Instant::now() > end {
            break;
        }
    }
    tokio::time::sleep_until(end.into()).await;
    open.len()
}

#[derive(Clone, Copy)]
enum Attack {
    /// Sends bodies without their last byte.
    UnfinishedBodies,
    /// Requests large pages of this queue and reads none of them.
    UnreadResponses(&'static str),
    /// Subscribes to the events of the load and reads none of them.
    UnreadEvents,
}

/// Repeats an attack, because the server closes its connection. Returns the number of connections.
async fn repeat(end: Instant, target: Target, attack: Attack) -> usize {
    let mut connections = 0;
    while tokio::time::timeout_at(end.into(), target.hold(attack))
        .await
        .is_ok()
    {
        connections += 1;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    connections
}

/// A node, and the token of the attacker.
#[derive(Clone)]
struct Target {
    api: SocketAddr,
    tls: Connector,
    token: BearerToken,
}

type Body = StreamBody<stream::BoxStream<'static, Result<Frame<Bytes>, Infallible>>>;

impl Attack {
    fn method(self) -> http::Method {
        match self {
            Self::UnfinishedBodies => http::Method::POST,
            Self::UnreadResponses(_) | Self::UnreadEvents => http::Method::GET,
        }
    }

    fn body(self) -> Body {
        let chunks = match self {
            Self::UnfinishedBodies => BODY_BYTES / CHUNK.len(),
            _ => return StreamBody::new(stream::empty().boxed()),
        };
        let chunks = std::iter::repeat_n(CHUNK, chunks).map(|chunk| Ok(Frame::data(chunk)));
        StreamBody::new(stream::iter(chunks).chain(stream::pending()).boxed())
    }
}

impl Target {
    /// Uses one connection until the server closes it.
    async fn hold(&self, attack: Attack) -> Option<()> {
        let path = match attack {
            Attack::UnfinishedBodies => "large/jobs".to_owned(),
            Attack::UnreadResponses(queue) => format!("{queue}/jobs?page_size=1000"),
            Attack::UnreadEvents => "chaos/events".to_owned(),
        };
        let uri = format!("https://{}/v1/queues/{path}", self.api);
        let uri: http::Uri = uri.parse().ok()?;
        let stream = TcpStream::connect(self.api).await.ok()?;
        let host = self.api.ip().to_string();
        let stream = self.tls.secure(&host, stream, &[b"h2"]).await.ok()?;
        let (mut sender, connection) =
            hyper::client::conn::http2::Builder::new(TokioExecutor::new())
                .initial_stream_window_size(0)
                .handshake(TokioIo::new(stream))
                .await
                .ok()?;
        let mut requests = Vec::new();
        for _ in 0..STREAMS {
            let request = http::Request::builder()
                .method(attack.method())
                .uri(&uri)
                .header("authorization", self.token.authorization())
                .header("content-type", "application/json")
                .body(attack.body())
                .ok()?;
            requests.push(sender.send_request(request));
        }
        // Keeps the responses, but does not read their bodies.
        let connection = AbortOnDropHandle::new(tokio::spawn(connection));
        let _responses = futures::future::join_all(requests).await;
        connection.await.ok().map(drop)
    }
}
