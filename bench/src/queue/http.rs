//! Plain HTTP/1.1 with JSON, one job per request, as a program in any language would use it.
//!
//! HTTP/1.1 has one request in flight on a connection, so each lane has a kept-alive connection. The client writes and parses
//! its messages itself, because a general one needs as much processor time as the server, with which it shares the host.

use super::ledger::Ledger;
use super::transport::{Failed, LEASE_WAIT_MS, Lane, Transport};
use super::{QUEUE, WorkQueue, body};
use crate::Latency;
use anyhow::{Context as _, Result, bail};
use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use http::StatusCode;
use serde::Deserialize;
use serde_json::value::RawValue;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Duration of a lease. This client sends no heartbeats, so a lease whose response was lost with a killed node expires
/// after this time.
const LEASE_MS: u64 = 10_000;
const RETRY_DELAY: Duration = Duration::from_millis(5);
/// Attempts before the outcome of a request counts as unknown.
const ATTEMPTS_MAX: usize = 2_000;
/// Like our clients, this one retries after `over_quota` only if the response asks for a shorter delay, in milliseconds.
const PEAK_MS_MAX: u64 = 1_000;
/// The minimum room for a read.
const READ_BYTES: usize = 2 << 10;

/// All connections of a load. They are spread over the nodes until a response names the leader.
pub(super) struct Http {
    /// The addresses of the nodes 1, 2, and so on.
    addresses: Vec<SocketAddr>,
    /// The leader that the last response named, or 0.
    leader: AtomicUsize,
    connections: Vec<Mutex<Option<Connection>>>,
    options: WorkQueue,
}

struct Connection {
    address: SocketAddr,
    socket: TcpStream,
    received: BytesMut,
}

struct Response {
    status: StatusCode,
    leader: usize,
    body: Bytes,
}

impl Connection {
    async fn open(address: SocketAddr) -> Result<Self> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        Ok(Self {
            address,
            socket,
            received: BytesMut::new(),
        })
    }

    async fn exchange(&mut self, request: &[u8]) -> Result<Response> {
        self.socket.write_all(request).await?;
        loop {
            self.received.reserve(READ_BYTES);
            if self.socket.read_buf(&mut self.received).await? == 0 {
                bail!("the node closed the connection");
            }
            if let Some(response) = self.take_response()? {
                return Ok(response);
            }
        }
    }

    /// Returns the response if it is complete.
    fn take_response(&mut self) -> Result<Option<Response>> {
        let mut headers = [httparse::EMPTY_HEADER; 16];
        let mut head = httparse::Response::new(&mut headers);
        let httparse::Status::Complete(start) = head.parse(&self.received)? else {
            return Ok(None);
        };
        let header = |name: &str| {
            let header = head.headers.iter().find(|header| header.name == name)?;
            std::str::from_utf8(header.value).ok()
        };
        let length = header("content-length").context("the response has no length")?;
        let end = start + length.parse::<usize>()?;
        let mut hint = header("quorate-leader").unwrap_or_default().split(", ");
        let leader = hint.find_map(|pair| pair.strip_prefix("leader=")?.parse().ok());
        let status = StatusCode::from_u16(head.code.unwrap_or_default())?;
        Ok((self.received.len() >= end).then(|| Response {
            status,
            leader: leader.unwrap_or(0),
            body: self.received.split_to(end).freeze().slice(start..),
        }))
    }
}

#[derive(Deserialize)]
struct Leased<'a> {
    #[serde(borrow)]
    session: &'a RawValue,
    leases: Vec<Lease<'a>>,
    #[serde(default)]
    settled: Vec<Settled>,
}

#[derive(Deserialize)]
struct Settled {
    settled: bool,
}

#[derive(Deserialize)]
struct Lease<'a> {
    lease_id: &'a str,
    #[serde(alias = "payload_base64")]
    payload: &'a RawValue,
}

impl Http {
    pub(super) fn new(addresses: Vec<SocketAddr>, options: &WorkQueue) -> Self {
        let lanes = options.connections * options.inflight;
        Self {
            addresses,
            leader: AtomicUsize::new(0),
            connections: (0..lanes).map(|_| Mutex::default()).collect(),
            options: options.clone(),
        }
    }

    /// Sends a request until a node executes or rejects it. Each retry goes to the next node. `headers` are complete lines.
    async fn post(
        &self,
        lane: Lane,
        path: &str,
        headers: &str,
        body: &[u8],
    ) -> Result<Bytes, Failed> {
        let head = format!(
            "POST {path} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\ncontent-length: {}\r\n{headers}\r\n",
            body.len()
        );
        let request = [head.as_bytes(), body].concat();
        let lane = (lane.connection * self.options.inflight + lane.slot) as usize;
        let mut connection = self.connections[lane].lock().await;
        let first = self.leader.load(Ordering::Relaxed).checked_sub(1);
        let first = first.filter(|_| !self.options.any_node).unwrap_or(lane);
        let mut last = String::new();
        for attempt in 0..ATTEMPTS_MAX {
            let address = self.addresses[(first + attempt) % self.addresses.len()];
            let exchange = async {
                let mut open = match connection.take() {
                    Some(open) if open.address == address => open,
                    _ => Connection::open(address).await?,
                };
                let response = open.exchange(&request).await?;
                *connection = Some(open);
                self.leader.store(response.leader, Ordering::Relaxed);
                anyhow::Ok(response)
            };
            last = match tokio::time::timeout(RESPONSE_TIMEOUT, exchange).await {
                Ok(Ok(response)) if response.status.is_success() => return Ok(response.body),
                Ok(Ok(Response { status, body, .. })) => {
                    let text = String::from_utf8_lossy(&body).into_owned();
                    match status {
                        StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT => text,
                        StatusCode::TOO_MANY_REQUESTS if is_peak(&body) => text,
                        StatusCode::TOO_MANY_REQUESTS | StatusCode::INSUFFICIENT_STORAGE => {
                            return Err(Failed::Refused(text));
                        }
                        StatusCode::GONE | StatusCode::CONFLICT => {
                            return Err(Failed::LeaseLost(text));
                        }
                        _ => return Err(Failed::Rejected(format!("{path}: {status}: {text}"))),
                    }
                }
                Ok(Err(error)) => error.to_string(),
                Err(_) => format!("no response within {RESPONSE_TIMEOUT:?}"),
            };
            tokio::time::sleep(RETRY_DELAY).await;
        }
        Err(Failed::Unknown(last))
    }
}

/// Whether a problem document reports a short peak of load.
fn is_peak(problem: &[u8]) -> bool {
    let problem: serde_json::Value = serde_json::from_slice(problem).unwrap_or_default();
    let delay_ms = problem["retry_after_ms"].as_u64();
    delay_ms.is_some_and(|ms| ms < PEAK_MS_MAX)
}

#[async_trait]
impl Transport for Http {
    async fn enqueue(&self, lane: Lane, number: u64) -> Result<(), Failed> {
        let payload = body::make(number, self.options.payload as usize);
        let body = if payload.is_empty() {
            br#"{"payload_base64":""}"#.to_vec()
        } else {
            [b"{\"payload\":", &payload[..], b"}"].concat()
        };
        let path = format!("/v1/queues/{QUEUE}/jobs");
        let key = match self.options.key_ttl {
            Some(ttl) => {
                format!("idempotency-key: bench-{number}\r\nidempotency-key-ttl: {ttl}\r\n")
            }
            // While leaders are killed, retries need a key.
            None if self.options.keys || self.options.kill_leader > 0 => {
                format!("idempotency-key: bench-{number}\r\n")
            }
            None => String::new(),
        };
        self.post(lane, &path, &key, &body).await.map(drop)
    }

    async fn work(
        &self,
        lane: Lane,
        ledger: &Arc<Ledger>,
        stop: &CancellationToken,
    ) -> Result<Latency, Failed> {
        let mut latency = Latency::default();
        let mut session = "null".to_owned();
        let worker = format!("bench-{}-{}", lane.connection, lane.slot);
        let path = format!("/v1/queues/{QUEUE}/leases");
        // With --combined: the lease that the next request completes, and the number of its job.
        let mut finished: Option<(String, u64)> = None;
        while !stop.is_cancelled() || finished.is_some() {
            // A request that waits for work would delay the confirmation of its completion.
            let rest = match &finished {
                Some((lease, _)) => format!(r#""complete":[{{"lease_id":"{lease}"}}]"#),
                None => format!(r#""wait_ms":{LEASE_WAIT_MS}"#),
            };
            let request = format!(
                r#"{{"worker":"{worker}","session":{session},"max":1,"lease_ms":{LEASE_MS},{rest}}}"#
            );
            let start = Instant::now();
            let response = match self.post(lane, &path, "", request.as_bytes()).await {
                Ok(response) => response,
                // The session has expired. The next request opens another one.
                Err(Failed::LeaseLost(_)) => {
                    "null".clone_into(&mut session);
                    continue;
                }
                Err(error) => return Err(error),
            };
            let leased: Leased<'_> = serde_json::from_slice(&response)
                .map_err(|error| Failed::Rejected(format!("unexpected response: {error}")))?;
            leased.session.get().clone_into(&mut session);
            if let Some((_, number)) = finished.take()
                && leased.settled.iter().any(|outcome| outcome.settled)
            {
                latency.record(start.elapsed());
                ledger.completed(number);
            }
            for lease in leased.leases {
                let number = body::number(lease.payload.get().as_bytes()).unwrap_or(u64::MAX);
                ledger.leased(number);
                if self.options.combined && !stop.is_cancelled() {
                    finished = Some((lease.lease_id.to_owned(), number));
                    continue;
                }
                let start = Instant::now();
                let path = format!("/v1/leases/{}/complete", lease.lease_id);
                // A repeated settlement returns the original response, so it is safe to retry.
                match self.post(lane, &path, "", b"{}").await {
                    Ok(_) => {
                        latency.record(start.elapsed());
                        ledger.completed(number);
                    }
                    // The queue returns the job to another worker.
                    Err(Failed::LeaseLost(_)) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(latency)
    }
}
