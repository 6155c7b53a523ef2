//! Forwards the requests of all callers to one peer over one connection. A request counts as sent when it was passed to the
//! connection. If the connection then breaks, its outcome is unknown, unless the peer has shut down gracefully.

use super::Peers;
use super::forward_server::FAREWELL;
use super::hello::Dialer;
use super::link::Link;
use crate::codec;
use crate::error::{Code, Error};
use crate::lock;
use crate::machine::StateMachine;
use crate::node::requests::no_response;
use crate::replica::Response;
use crate::types::{GroupId, NodeId};
use futures::stream;
use quorate_proto::peer::forward_answer::Outcome;
use quorate_proto::peer::{ForwardAnswer, ForwardError, ForwardRequest, Purpose};
use scopeguard::ScopeGuard;
use std::collections::HashMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tonic::Status;

/// The limit on requests that wait to be sent. Further ones fail and are retried.
const QUEUE_MAX: usize = 16_384;

type AnswerSender = oneshot::Sender<Result<ForwardAnswer, Error>>;

/// A request that waits to be sent.
#[derive(Debug)]
struct PendingForward {
    request: ForwardRequest,
    to: AnswerSender,
}

/// Accepts the requests of all callers.
#[derive(Debug)]
pub(super) struct ForwardClient {
    peer: NodeId,
    last_number: AtomicU64,
    pending: mpsc::Sender<PendingForward>,
    /// The numbers of requests whose callers are gone. The channel is unbounded, but the requests in flight on this node limit
    /// its length.
    cancelled: mpsc::UnboundedSender<u64>,
}

/// Sends the requests to the peer.
#[derive(Debug)]
pub(super) struct ForwardTask {
    pending: mpsc::Receiver<PendingForward>,
    cancelled: mpsc::UnboundedReceiver<u64>,
}

pub(super) fn new(peer: NodeId) -> (ForwardClient, ForwardTask) {
    let (pending, pending_receiver) = mpsc::channel(QUEUE_MAX);
    let (cancelled, cancelled_receiver) = mpsc::unbounded_channel();
    let client = ForwardClient {
        peer,
        last_number: AtomicU64::new(0),
        pending,
        cancelled,
    };
    let task = ForwardTask {
        pending: pending_receiver,
        cancelled: cancelled_receiver,
    };
    (client, task)
}

/// Returns the error for a request that was not executed.
fn not_executed(detail: String) -> Error {
    Error::no_quorum(detail).retry_after_ms(500)
}

impl Peers {
    /// Sends an encoded request to the leader and returns the response.
    pub(in crate::node) async fn request<M: StateMachine>(
        &self,
        leader: NodeId,
        request: Vec<u8>,
        wait: Duration,
        deadline: Instant,
    ) -> Result<Response<M>, Error> {
        let peer = self.peer(leader);
        let peer = peer.ok_or_else(|| {
            not_executed(format!(
                "the address of the leader, node {leader}, is not known yet"
            ))
        })?;
        let client = &peer.forward;
        let answer = client.request(request, wait, deadline).await?;
        let undecodable = |reason: &str| {
            let detail =
                format!("cannot decode the response of the leader, node {leader}: {reason}");
            Error::internal(detail)
        };
        match answer.outcome {
            Some(Outcome::Response(bytes)) => {
                codec::decode(&bytes).map_err(|error| undecodable(&error.to_string()))
            }
            Some(Outcome::Error(ForwardError { detail, status })) => {
                let status = Status::with_details(tonic::Code::Unknown, detail, status);
                Err(Error::from_status(&status))
            }
            None => Err(undecodable("unknown type")),
        }
    }
}

impl ForwardClient {
    /// Sends a request and returns the response.
    pub(super) async fn request(
        &self,
        request: Vec<u8>,
        wait: Duration,
        deadline: Instant,
    ) -> Result<ForwardAnswer, Error> {
        let number = self.last_number.fetch_add(1, Ordering::Relaxed) + 1;
        let request = ForwardRequest {
            number,
            group: GroupId(0).0,
            timeout_ms: millis(deadline.saturating_duration_since(Instant::now())),
            wait_ms: millis(wait),
            request: request.into(),
            cancel: false,
        };
        let (to, answer) = oneshot::channel();
        let pending = PendingForward { request, to };
        self.pending.try_send(pending).map_err(|_| {
            not_executed(format!(
                "too many requests wait to be sent to the leader, node {}",
                self.peer
            ))
        })?;
        let cancel = scopeguard::guard((), |()| {
            // Fails only if the node is shutting down.
            let _ = self.cancelled.send(number);
        });
        match tokio::time::timeout_at(deadline, answer).await {
            Ok(answer) => {
                ScopeGuard::into_inner(cancel);
                // The task drops the sender if this node stops with the request in flight.
                answer.unwrap_or_else(|_| Err(no_response()))
            }
            Err(_) => Err(no_response()),
        }
    }
}

/// Returns the duration in milliseconds, rounded up. A short wait must not be rounded down to zero.
fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros().div_ceil(1_000)).unwrap_or(u64::MAX)
}

impl ForwardTask {
    /// Forwards requests until the client is dropped.
    pub(super) async fn run(mut self, dialer: Dialer) {
        while let Some(first) = self.pending.recv().await {
            match dialer.connect(Purpose::Forward).await {
                Ok((link, _)) => self.forward(link, Some(first)).await,
                Err(reason) => {
                    let error = not_executed(format!("the leader, node {}, {reason}", dialer.peer));
                    for pending in
                        std::iter::successors(Some(first), |_| self.pending.try_recv().ok())
                    {
                        let _ = pending.to.send(Err(error.clone()));
                    }
                    while self.cancelled.try_recv().is_ok() {}
                }
            }
        }
    }

    /// Forwards requests and responses until the connection breaks.
    async fn forward(&mut self, mut link: Link, mut first: Option<PendingForward>) {
        let in_flight = Mutex::new(HashMap::new());
        let in_flight = || lock(&in_flight);
        let requests =
            stream::poll_fn(|context| self.poll_next(context, &mut first, &mut in_flight()));
        let mut has_stopped = false;
        let receive = |answer: ForwardAnswer| {
            has_stopped |= answer.number == FAREWELL;
            if let Some(to) = in_flight().remove(&answer.number) {
                // Fails if the caller is gone.
                let _ = to.send(Ok(answer));
            }
        };
        let reason = link.exchange(requests, receive).await;
        let detail = format!("the connection to the leader broke: {reason}");
        let error = match has_stopped {
            true => not_executed("the leader is shutting down".to_owned()),
            false => Error::new(Code::OutcomeUnknown, detail.as_str()),
        };
        for (_, to) in in_flight().drain() {
            let _ = to.send(Err(error.clone()));
        }
        if let Some(unsent) = first {
            let _ = unsent.to.send(Err(not_executed(detail)));
        }
    }

    /// Returns the next message. Cancellations come first, so that a cancelled request does not lease a job that a new request
    /// could get.
    fn poll_next(
        &mut self,
        context: &mut Context<'_>,
        first: &mut Option<PendingForward>,
        in_flight: &mut HashMap<u64, AnswerSender>,
    ) -> Poll<Option<ForwardRequest>> {
        while let Poll::Ready(Some(number)) = self.cancelled.poll_recv(context) {
            if in_flight.remove(&number).is_some() {
                return Poll::Ready(Some(ForwardRequest {
                    number,
                    cancel: true,
                    ..ForwardRequest::default()
                }));
            }
        }
        loop {
            let next = match first.take() {
                None => ready!(self.pending.poll_recv(context)),
                first => first,
            };
            let Some(PendingForward { request, to }) = next else {
                return Poll::Ready(None);
            };
            if !to.is_closed() {
                in_flight.insert(request.number, to);
                return Poll::Ready(Some(request));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::peers::forward_server;
    use crate::node::{Config, Node};
    use crate::replica::tests::Counter;
    use tokio::io::{AsyncReadExt as _, duplex, join};

    /// The request is sent, but does not reach the leader before the connection ends.
    #[tokio::test]
    async fn a_request_on_its_way_is_not_executed_if_the_leader_stops_and_unknown_if_it_crashes() {
        let leader: Node<Counter> = Node::start(Config::in_memory()).await.unwrap();
        leader.shutdown().await;
        for (stops, expected) in [(true, Code::NoQuorum), (false, Code::OutcomeUnknown)] {
            let [
                (sent, mut network),
                (_silent, received),
                (answers, answered),
            ] = [1 << 10; 3].map(duplex);
            let (client, mut task) = new(NodeId(1));
            let deadline = Instant::now() + Duration::from_secs(60);
            let end = async {
                network.read_u8().await.unwrap();
                let mut link = Link::new(join(received, answers));
                if stops {
                    forward_server::serve(&leader, &mut link).await;
                }
            };
            let (response, (), ()) = tokio::join!(
                client.request(Vec::new(), Duration::ZERO, deadline),
                task.forward(Link::new(join(answered, sent)), None),
                end,
            );
            assert_eq!(response.unwrap_err().code, expected);
        }
    }
}
