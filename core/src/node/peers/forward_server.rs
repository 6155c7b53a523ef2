//! Responds to the requests that one peer forwards. Each response is sent as soon as it is ready, together with all others
//! that are ready at that time.
//!
//! A node that stops responds to all requests that it has read, and then sends [`FAREWELL`]. The peer thus knows that its
//! requests without a response were not executed.

use super::link::{Link, Reader};
use crate::codec::{self, CodecError};
use crate::error::{Code, Error};
use crate::machine::StateMachine;
use crate::node::Node;
use crate::types::GroupId;
use bytes::Bytes;
use futures::future::{AbortHandle, Abortable, BoxFuture};
use futures::stream::{self, FuturesUnordered};
use futures::{FutureExt as _, StreamExt as _};
use quorate_proto::peer::forward_answer::Outcome;
use quorate_proto::peer::{ForwardAnswer, ForwardError, ForwardRequest};
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;
use tonic::Status;

/// The limit on the timeout of a forwarded request.
const TIMEOUT_MAX: Duration = Duration::from_secs(120);

/// The limit on the requests of one peer in flight. Further ones wait in the connection.
const IN_FLIGHT_MAX: usize = 65_536;

/// The time that a stopping node has to send its last responses.
const STOP_MAX: Duration = Duration::from_secs(1);

/// The number in the last message of a node that stops. No request has it.
pub(super) const FAREWELL: u64 = 0;

/// Responds to requests until the connection ends or the node stops.
pub(super) async fn serve<M: StateMachine>(node: &Node<M>, link: &mut Link) {
    let state = State {
        node,
        requests: &mut link.reader,
        in_flight: FuturesUnordered::new(),
        aborts: HashMap::new(),
    };
    let answers = stream::unfold(Some(state), |state| async move {
        let mut state = state?;
        let answer = state.next().await?;
        let rest = (answer.number != FAREWELL).then_some(state);
        Some((answer, rest))
    });
    let stopped = async {
        node.shared.stopping.cancelled().await;
        tokio::time::sleep(STOP_MAX).await;
    };
    tokio::select! {
        _ = link.writer.send_all(answers.boxed()) => {}
        () = stopped => {}
    }
}

struct State<'a, M: StateMachine> {
    node: &'a Node<M>,
    requests: &'a mut Reader,
    /// Each future returns `None` if the peer has cancelled its request.
    in_flight: FuturesUnordered<BoxFuture<'a, Option<ForwardAnswer>>>,
    aborts: HashMap<u64, AbortHandle>,
}

impl<M: StateMachine> State<'_, M> {
    async fn next(&mut self) -> Option<ForwardAnswer> {
        let stopping = &self.node.shared.stopping;
        loop {
            let is_idle = self.in_flight.is_empty();
            let has_room = self.in_flight.len() < IN_FLIGHT_MAX;
            tokio::select! {
                biased;
                Some(answer) = self.in_flight.next(), if !is_idle => if let Some(answer) = answer {
                    self.aborts.remove(&answer.number);
                    return Some(answer);
                },
                // A node that stops still reads the requests that have arrived, and rejects them before its farewell.
                request = self.requests.next(), if has_room => self.accept(request.ok()?),
                () = stopping.cancelled(), if is_idle => return Some(ForwardAnswer { number: FAREWELL, outcome: None }),
            }
        }
    }

    fn accept(&mut self, request: ForwardRequest) {
        if !request.cancel {
            let (abort, registration) = AbortHandle::new_pair();
            self.aborts.insert(request.number, abort);
            let response = Abortable::new(respond(self.node, request), registration);
            self.in_flight.push(response.map(Result::ok).boxed());
        } else if let Some(abort) = self.aborts.remove(&request.number) {
            abort.abort();
        }
    }
}

async fn respond<M: StateMachine>(node: &Node<M>, forwarded: ForwardRequest) -> ForwardAnswer {
    let timeout = Duration::from_millis(forwarded.timeout_ms).min(TIMEOUT_MAX);
    let wait = Duration::from_millis(forwarded.wait_ms).min(timeout);
    let deadline = Instant::now() + timeout;
    let result = match codec::decode(&forwarded.request) {
        _ if forwarded.group != GroupId(0).0 => Err(Error::no_quorum(format!(
            "this version does not know group {}",
            forwarded.group
        ))),
        Ok(request) => node.request_local(request, wait, deadline).await,
        Err(error) => Err(undecodable(node, &error)),
    };
    let outcome = match result {
        Ok(response) => Outcome::Response(codec::encode(&response).into()),
        Err(error) => {
            let detail = error.detail.clone();
            let status = Bytes::copy_from_slice(Status::from(error).details());
            Outcome::Error(ForwardError { detail, status })
        }
    };
    ForwardAnswer {
        number: forwarded.number,
        outcome: Some(outcome),
    }
}

/// Returns the error for a request that cannot be decoded. If only a newer version knows its format, the request needs a newer
/// machine level. That level cannot be active, because this node is a member and does not support it.
fn undecodable<M: StateMachine>(node: &Node<M>, error: &CodecError) -> Error {
    let code = match error {
        CodecError::Newer(_) | CodecError::UnknownFormat(_) => Code::LevelNotActive,
        _ => Code::NoQuorum,
    };
    let leader = node.shared.node();
    Error::new(
        code,
        format!("the leader, node {leader}, cannot decode the request: {error}"),
    )
}
