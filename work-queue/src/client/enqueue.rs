//! The gRPC enqueue stream, which all producers of a client share. A message on it costs a fifth as much as a unary call.
//!
//! If the stream breaks, all requests in flight fail. Their sequence numbers make it safe to retry them.

use super::{Grpc, Queues, Servers};
use crate::machine::Reply;
use crate::wire::Wire as _;
use quorate_core::client::Duplex;
use quorate_core::error::{Code, Error};
use quorate_proto::queue as pb;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

/// Maximum number of requests that wait for the connection.
const WAITING_MAX: usize = 64;
/// The client switches servers if the current one does not open the stream or respond to requests within this time.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

type Responder = oneshot::Sender<Result<Reply, Error>>;
type Request = (pb::EnqueueStreamRequest, Responder);
type Stream = Duplex<Queues, pb::EnqueueStreamRequest, pb::EnqueueStreamResponse>;
/// Requests without a response, by their deduplication key: the ID of a client stream (see `QueueService::open_stream`) and a
/// sequence number. A key can have several callers, because a retry can overlap with the original request.
type InFlight = HashMap<(u64, u64), Vec<Responder>>;

/// A handle to the stream. Its task ends when the last handle is dropped.
#[derive(Clone, Debug)]
pub(super) struct EnqueueStream(mpsc::Sender<Request>);

impl EnqueueStream {
    pub(super) fn new(servers: &Arc<Servers>) -> Self {
        let (sender, mut requests) = mpsc::channel::<Request>(WAITING_MAX);
        let servers = Arc::clone(servers);
        quorate_core::background::spawn(async move {
            while let Some((first, responder)) = requests.recv().await {
                let mut in_flight = InFlight::new();
                in_flight.insert((first.stream, first.number), vec![responder]);
                let call = |mut grpc: Grpc, up| async move { grpc.enqueue_stream(up).await };
                let opened = servers
                    .stream(servers.current(), RESPONSE_TIMEOUT, call)
                    .await;
                let error = match opened {
                    Ok(stream) => exchange(stream, first, &mut requests, &mut in_flight).await,
                    Err(error) => error,
                };
                for responder in in_flight.into_values().flatten() {
                    // The caller may have stopped waiting.
                    let _ = responder.send(Err(error.clone()));
                }
            }
        });
        Self(sender)
    }

    /// Sends a request once, without retries, and waits for its response.
    pub(super) async fn enqueue(&self, request: pb::EnqueueStreamRequest) -> Result<Reply, Error> {
        let (responder, response) = oneshot::channel();
        self.0
            .send((request, responder))
            .await
            .map_err(|_| closed())?;
        response.await.map_err(|_| closed())?
    }
}

fn closed() -> Error {
    let detail = "the client was closed; the job may or may not have been enqueued";
    Error::new(Code::OutcomeUnknown, detail)
}

/// Sends requests and dispatches responses until the stream breaks or the client switches to another server, such as the leader.
/// Returns the reason.
async fn exchange(
    mut stream: Stream,
    first: pb::EnqueueStreamRequest,
    requests: &mut mpsc::Receiver<Request>,
    in_flight: &mut InFlight,
) -> Error {
    let up = stream.up.clone();
    let mut next = Some(first);
    let mut last_response = Instant::now();
    let error = loop {
        if let Some(request) = next.take() {
            let sent = tokio::time::timeout(RESPONSE_TIMEOUT, up.send(request)).await;
            if !matches!(sent, Ok(Ok(()))) {
                break Error::new(Code::OutcomeUnknown, "the stream to the server broke");
            }
        }
        let is_at_follower = stream.is_at_follower();
        if is_at_follower && in_flight.is_empty() {
            return Error::new(Code::NoQuorum, "the client switched to the leader");
        }
        tokio::select! {
            request = requests.recv(), if !is_at_follower => match request {
                Some((request, responder)) => {
                    if in_flight.is_empty() {
                        last_response = Instant::now();
                    }
                    let key = (request.stream, request.number);
                    in_flight.entry(key).or_default().push(responder);
                    next = Some(request);
                }
                None => return closed(),
            },
            response = stream.next() => match response {
                Ok(response) => {
                    last_response = Instant::now();
                    let mut has_switched = false;
                    for ack in response.acks {
                        // An error can make the client switch servers. For example, if this server knows no leader, another one
                        // may.
                        let result = acknowledge(ack, in_flight);
                        has_switched |= result.is_err_and(|error| stream.failed(&error));
                    }
                    if has_switched {
                        break Error::new(Code::OutcomeUnknown, "the client switched to another server");
                    }
                }
                Err(error) => break error,
            },
            () = tokio::time::sleep_until(last_response + RESPONSE_TIMEOUT), if !in_flight.is_empty() => {
                break Error::new(Code::OutcomeUnknown, "the server does not respond");
            }
        }
    };
    stream.failed(&error);
    error
}

fn acknowledge(ack: pb::EnqueueAck, in_flight: &mut InFlight) -> Result<Reply, Error> {
    let result = match ack.result {
        Some(pb::enqueue_ack::Result::Enqueued(response)) => response.try_into(),
        Some(pb::enqueue_ack::Result::Error(error)) => Error::from_pb(error).and_then(Err),
        None => Err(Error::new(
            Code::Internal,
            "the server sent an empty acknowledgement; use matching versions of client and server",
        )),
    };
    let waiting = in_flight.remove(&(ack.stream, ack.number));
    for responder in waiting.into_iter().flatten() {
        // The caller may have stopped waiting.
        let _ = responder.send(result.clone());
    }
    result
}
