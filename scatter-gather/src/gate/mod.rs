//! The leaf gate, which protects an unmodified leaf from overload.
//!
//! The gate forwards as many requests as the leaf can process without a queue of its own ([`AdaptiveLimit`]). A few
//! more requests wait, and the gate rejects the rest at once, so that the root can use another replica in time. A
//! request whose deadline passes in the queue never reaches the leaf.

mod limit;
mod queue;
mod service_rate;

pub use limit::AdaptiveLimit;
pub use queue::{GateLoad, GatePermit, GateQueue, GateRejection, Place};

use crate::clock::monotonic;
use crate::forward;
use crate::gather::Reason;
use crate::pool::{
    Admission, AdmissionCaps, Call, CallError, Host, Hosts, LeafUrl, Protocol, Reply,
    is_grpc_pushback,
};
use quorate_core::error::{Code, Error, Kind};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The timeout of a request without a deadline.
pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
/// The largest number of waiting requests.
pub const QUEUE_MAX: usize = 256;
/// The largest response of a leaf in bytes.
pub const REPLY_BYTES_MAX: u64 = 64 << 20;
/// The delay after which a rejected client may retry.
const RETRY_AFTER_MS: u64 = 50;

/// A gate in front of one leaf.
#[derive(Debug)]
pub struct Gate {
    /// Identifies this gate in the header `Quorate-Via`, which detects loops.
    hop_id: String,
    url: LeafUrl,
    host: Arc<Host>,
    /// The same leaf for gRPC, which needs HTTP/2.
    grpc: Arc<Host>,
    queue: Arc<GateQueue>,
}

impl Gate {
    /// Returns a gate in front of the leaf at this URL.
    pub fn new(url: LeafUrl) -> Self {
        Self::with_hosts(&Hosts::new(Admission::new(AdmissionCaps::default())), url)
    }

    /// Returns a gate that uses these connections.
    pub fn with_hosts(hosts: &Arc<Hosts>, url: LeafUrl) -> Self {
        Self {
            hop_id: forward::hop_id(),
            host: hosts.host(&url, Protocol::Auto),
            grpc: hosts.host(&url, Protocol::Http2),
            url,
            queue: Arc::new(GateQueue::new(QUEUE_MAX)),
        }
    }

    /// Replaces the limit on the calls that the leaf gets at once.
    #[must_use]
    pub fn with_limit(mut self, limit: AdaptiveLimit) -> Self {
        self.queue = Arc::new(GateQueue::with_limit(QUEUE_MAX, limit));
        self
    }

    /// Returns the URL of the leaf.
    pub fn url(&self) -> &LeafUrl {
        &self.url
    }

    pub(crate) fn hop_id(&self) -> &str {
        &self.hop_id
    }

    /// Returns the load.
    pub fn load(&self) -> GateLoad {
        self.queue.load()
    }

    /// Returns the place of a new call. A hedge does not wait in the queue.
    pub(crate) fn enter(&self, call: &Call, deadline: Instant) -> Result<Place, Error> {
        let place = self.queue.enter(deadline, call.low_priority);
        place.map_err(rejected)
    }

    /// Waits until a call can go to the leaf. A call whose client has closed its side of the connection does not wait, because
    /// that client may be gone.
    pub(crate) async fn wait(
        place: Place,
        client_closed: &CancellationToken,
    ) -> Result<GatePermit, Error> {
        tokio::select! {
            biased;
            permit = place.permit() => permit.map_err(rejected),
            () = client_closed.cancelled() => {
                let detail = "the client closed the connection; the leaf has not received the request";
                Err(Error::new(Code::DeadlineExceeded, detail))
            }
        }
    }

    /// Forwards a call. The leaf receives the time that is left after the queue.
    pub(crate) async fn call(
        &self,
        permit: GatePermit,
        call: Call,
        grpc: bool,
        deadline: Instant,
    ) -> Result<Reply, Error> {
        let start = monotonic();
        let only_reads = call.method.is_safe();
        let call = call.within(deadline.saturating_duration_since(Instant::now()));
        let host = if grpc { &self.grpc } else { &self.host };
        match tokio::time::timeout_at(deadline, host.call(&call)).await {
            Err(_) => {
                permit.overloaded();
                let timeout = CallError::new(Reason::Timeout, "the leaf did not respond in time");
                Err(failed(&timeout, only_reads))
            }
            Ok(Err(error)) => Err(failed(&error, only_reads)),
            Ok(Ok(reply)) => {
                let rejected = Reason::of_status(reply.status.as_u16()) == Reason::Pushback
                    || (grpc && is_grpc_pushback(&reply));
                // The latency of a rejection does not show how long the leaf needs for a request.
                if rejected {
                    permit.overloaded();
                } else {
                    permit.record_latency(monotonic().saturating_duration_since(start));
                }
                Ok(reply)
            }
        }
    }
}

fn rejected(rejection: GateRejection) -> Error {
    match rejection {
        GateRejection::Full => {
            let detail =
                "the leaf is overloaded and has not received the request; use another replica";
            Error::new(Code::OverQuota, detail).retry_after_ms(RETRY_AFTER_MS)
        }
        GateRejection::Expired => Error::new(
            Code::DeadlineExceeded,
            "too little time is left for the leaf, which has not received the request",
        ),
    }
}

/// Returns the error of a forwarded call. Unless it `only_reads`, a leaf that has received it may have executed it.
fn failed(error: &CallError, only_reads: bool) -> Error {
    let code = match error.reason {
        Reason::TooLarge => Code::TooLarge,
        Reason::ProcessBytes => Code::OverQuota,
        Reason::Timeout => Code::DeadlineExceeded,
        _ => Code::InsufficientShards,
    };
    let failed = Error::new(code, format!("the leaf failed: {error}"));
    if only_reads || error.reason == Reason::Connect {
        failed
    } else {
        failed.outcome(Kind::Unknown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An overloaded leaf does not receive the requests of clients that have given up.
    #[tokio::test]
    async fn a_call_of_a_closed_client_does_not_wait() {
        let queue = Arc::new(GateQueue::with_limit(1, AdaptiveLimit::fixed(1).unwrap()));
        let deadline = Instant::now() + Duration::from_secs(60);
        let client_closed = CancellationToken::new();
        client_closed.cancel();
        let wait = || Gate::wait(queue.enter(deadline, false).unwrap(), &client_closed);
        let _permit = wait().await.expect("the leaf is free");
        let error = wait().await.unwrap_err();
        assert!(error.detail.contains("has not received"), "{error}");
    }
}
