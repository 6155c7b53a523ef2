//! Leaves for measurements: small servers on loopback. They run on a separate thread, so that their processor time does
//! not count as the root's.

use crate::simulated::Latency;
use crate::timer::sleep;
use anyhow::Result;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use quorate_scatter_gather::sim::rng::Rng;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::mpsc;
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, oneshot};

/// Size of a short response.
pub(super) const RESPONSE_BYTES: usize = 128;

/// The behavior of leaves. Requests have the path `/{shard}/{replica}`.
#[derive(Clone, Debug)]
pub(super) enum Behavior {
    /// Respond at once.
    Immediate,
    /// Respond after a time that follows from the seed, the number of the request (its body), the shard and the
    /// replica. The first `hung` servers never respond.
    Delayed {
        latency: Latency,
        seed: u64,
        hung: usize,
    },
    /// Process `workers` requests at a time on each server, in the order of their arrival, for `time` each. A cancelled
    /// request is not processed.
    Working { workers: usize, time: Duration },
    /// Respond at once for shard 0, and never for other shards.
    OnlyTheFirst,
    /// Respond with a page of hits of about this size.
    Hits { bytes: usize },
    /// Respond with this number of short hits, the best first.
    Ranked { count: usize },
}

/// Servers for HTTP/1.1 and HTTP/2 without TLS. They stop on drop.
#[derive(Debug)]
pub(super) struct Leaves {
    pub(super) urls: Vec<String>,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Leaves {
    /// Starts `servers` servers.
    pub(super) fn start(servers: usize, behavior: Behavior) -> Result<Self> {
        let (stop, stopped) = oneshot::channel::<()>();
        let (started, urls) = mpsc::channel();
        let thread = std::thread::Builder::new()
            .name("leaves".to_owned())
            .spawn(move || {
                let runtime = tokio::runtime::Builder::new_current_thread()
                    .enable_all()
                    .build();
                let runtime = match runtime {
                    Ok(runtime) => runtime,
                    Err(error) => return drop(started.send(Err(error.into()))),
                };
                runtime.block_on(async {
                    // The receiver waits for this message.
                    let _ = started.send(serve(servers, &behavior).await);
                    // Completes when the sender is dropped.
                    let _ = stopped.await;
                });
            })?;
        Ok(Self {
            urls: urls.recv()??,
            stop: Some(stop),
            thread: Some(thread),
        })
    }
}

impl Drop for Leaves {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            // A panic of the thread has been printed already.
            let _ = thread.join();
        }
    }
}

async fn serve(servers: usize, behavior: &Behavior) -> Result<Vec<String>> {
    let mut urls = Vec::with_capacity(servers);
    for server in 0..servers {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        urls.push(format!("http://{}", listener.local_addr()?));
        let server = Server::new(server, behavior);
        tokio::spawn(accept(listener, Arc::new(server)));
    }
    Ok(urls)
}

async fn accept(listener: TcpListener, server: Arc<Server>) {
    while let Ok((stream, _)) = listener.accept().await {
        // Without this option the connection is only slower.
        let _ = stream.set_nodelay(true);
        let server = Arc::clone(&server);
        tokio::spawn(async move {
            let respond = service_fn(move |request| {
                let server = Arc::clone(&server);
                async move {
                    let body = server.respond(request).await;
                    Ok::<_, Infallible>(Response::new(Full::new(body)))
                }
            });
            let mut server = auto::Builder::new(TokioExecutor::new());
            server.http2().max_concurrent_streams(4_096);
            let connection = server.serve_connection(TokioIo::new(stream), respond);
            // The client closes the connection.
            let _ = connection.await;
        });
    }
}

struct Server {
    index: usize,
    behavior: Behavior,
    workers: Semaphore,
    hits: Bytes,
}

impl Server {
    fn new(index: usize, behavior: &Behavior) -> Self {
        let (workers, bytes) = match behavior {
            Behavior::Working { workers, .. } => (*workers, 0),
            Behavior::Hits { bytes } => (1, *bytes),
            _ => (1, 0),
        };
        Self {
            index,
            behavior: behavior.clone(),
            workers: Semaphore::new(workers),
            hits: match behavior {
                Behavior::Ranked { count } => ranked(index, *count),
                _ => hits(index, bytes),
            },
        }
    }

    async fn respond(&self, request: Request<Incoming>) -> Bytes {
        static SHORT: [u8; RESPONSE_BYTES] = [b'x'; RESPONSE_BYTES];
        let (shard, replica) = shard_and_replica(request.uri().path());
        match &self.behavior {
            Behavior::Immediate => {}
            Behavior::Delayed { hung, .. } if self.index < *hung => std::future::pending().await,
            Behavior::Delayed { latency, seed, .. } => {
                let body = request.into_body().collect().await;
                let number = body
                    .ok()
                    .and_then(|body| body.to_bytes().as_ref().try_into().ok());
                let number = number.map_or(0, u64::from_le_bytes);
                let mut rng = Rng::of(&[*seed, number, shard, replica]);
                sleep(latency.draw(&mut rng)).await;
            }
            Behavior::Working { time, .. } => {
                // The semaphore is never closed.
                let _worker = self.workers.acquire().await;
                sleep(*time).await;
            }
            Behavior::OnlyTheFirst if shard == 0 => {}
            Behavior::OnlyTheFirst => std::future::pending().await,
            Behavior::Hits { .. } => return self.hits.clone(),
            Behavior::Ranked { .. } => {
                // An unread body would reset the stream.
                let _ = request.into_body().collect().await;
                return self.hits.clone();
            }
        }
        Bytes::from_static(&SHORT)
    }
}

fn shard_and_replica(path: &str) -> (u64, u64) {
    let mut parts = path.trim_start_matches('/').split('/');
    let mut next = || parts.next().and_then(|part| part.parse().ok()).unwrap_or(0);
    (next(), next())
}

/// Returns `count` hits with descending scores.
fn ranked(server: usize, count: usize) -> Bytes {
    let mut rng = Rng::new(server as u64);
    let mut scores: Vec<u64> = (0..count).map(|_| rng.below(1_000_000)).collect();
    scores.sort_unstable();
    let hit = |score: u64| serde_json::json!({"score": score, "text": "x".repeat(100)});
    let hits: Vec<_> = scores.into_iter().rev().map(hit).collect();
    serde_json::json!({ "hits": hits }).to_string().into()
}

/// Returns `{"hits":[{"id":…,"score":…,"text":…},…]}` with about `bytes` bytes.
fn hits(server: usize, bytes: usize) -> Bytes {
    let text = "x".repeat(900);
    let mut rng = Rng::new(server as u64);
    let mut hits = Vec::new();
    while hits.len() * text.len() < bytes {
        let (id, score) = (hits.len(), rng.below(1_000_000));
        hits.push(
            serde_json::json!({"id": format!("{server}-{id}"), "score": score, "text": text}),
        );
    }
    serde_json::json!({ "hits": hits }).to_string().into()
}
