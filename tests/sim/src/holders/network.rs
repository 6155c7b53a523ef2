//! The network between the processes and the node. It delays, reorders, copies and loses messages.

use super::STEP_MS;
use super::host::{Host, Shared};
use super::server::Leader;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use quorate_core::error::{Code, Error};
use quorate_core::service::RequestContext;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// The time after which a client gives up on a server, and tries another one.
const ATTEMPT_MAX: Duration = Duration::from_secs(2);

/// Executes a call at the leader, if there is one.
pub(super) type Request = Box<dyn FnOnce(Option<Leader>) -> BoxFuture<'static, ()> + Send>;

pub(super) enum Packet {
    Request(Request),
    Response(Box<dyn FnOnce() + Send>),
}

/// The faults of the path between one process and the node, each with the true time of its end.
#[derive(Clone, Copy, Default)]
pub(super) struct Route {
    pub(super) cut_until: u64,
    pub(super) slow_until: u64,
    /// Responses wait until then, and requests until the next leader is elected.
    pub(super) stalled_until: u64,
}

#[derive(Default)]
pub(super) struct Network {
    /// The messages by their time of arrival and their number.
    packets: BTreeMap<(u64, u64), Packet>,
    stalled: Vec<(u64, Packet)>,
    pub(super) routes: BTreeMap<usize, Route>,
}

impl Network {
    pub(super) fn take_arrived(&mut self, now: u64) -> Vec<Packet> {
        let later = self.packets.split_off(&(now + 1, 0));
        Vec::from_iter(std::mem::replace(&mut self.packets, later).into_values())
    }

    pub(super) fn release_stalled(&mut self, now: u64) {
        let stalled = self.stalled.drain(..);
        self.packets
            .extend(stalled.map(|(number, packet)| ((now + STEP_MS, number), packet)));
    }

    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }
}

impl Shared {
    /// Sends a message from or to a process. Returns the time of its arrival, or `None` if it is lost.
    pub(super) fn send(&mut self, process: usize, packet: Packet, not_before: u64) -> Option<u64> {
        let route = *self.network.routes.entry(process).or_default();
        let number = self.number();
        self.record([process as u64, number]);
        if self.now < route.cut_until || self.happens(self.faults.loss_permille, "lost messages") {
            return None;
        }
        let is_slow = self.now < route.slow_until
            || self.happens(self.faults.delay_permille, "slow messages");
        let delay_max = if is_slow {
            self.faults.lease_ms
        } else {
            STEP_MS
        };
        let at = (self.now + self.rng.below(delay_max))
            .max(not_before)
            .max(route.stalled_until);
        match packet {
            Packet::Request(_) if self.now < route.stalled_until => {
                self.network.stalled.push((number, packet));
            }
            _ => drop(self.network.packets.insert((at, number), packet)),
        }
        Some(at)
    }
}

/// The kinds of calls.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Call {
    Command,
    Read,
    /// A read of which no copy arrives: the beginning of a stream, or a heartbeat that nodes and clients never repeat.
    Once,
}

impl Call {
    fn no_response(self) -> Error {
        let code = match self {
            Self::Command => Code::OutcomeUnknown,
            Self::Read | Self::Once => Code::DeadlineExceeded,
        };
        Error::new(code, "no response")
    }
}

impl Host {
    /// Makes one attempt of a call. The request can arrive after the attempt has failed, or after this process has ended.
    pub(super) async fn call<T, F>(
        &self,
        call: Call,
        caller: &RequestContext,
        execute: impl Fn(Leader, RequestContext) -> F + Send + Sync + 'static,
    ) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let mut caller = caller.clone();
        caller.timeout = caller.timeout.min(ATTEMPT_MAX);
        let execute = Arc::new(execute);
        let request = |to: oneshot::Sender<Result<T, Error>>| {
            let (host, caller, execute) = (self.clone(), caller.clone(), Arc::clone(&execute));
            let serve = async move |leader: Option<Leader>| {
                let result = match leader {
                    Some(leader) => {
                        let ended = leader.ended.clone();
                        let result = ended.run_until_cancelled(execute(leader, caller)).await;
                        result.unwrap_or_else(|| Err(call.no_response()))
                    }
                    None => Err(Error::no_quorum("there is no leader")),
                };
                let deliver = Box::new(move || drop(to.send(result)));
                host.shared()
                    .send(host.process, Packet::Response(deliver), 0);
            };
            Packet::Request(Box::new(move |leader| serve(leader).boxed()))
        };
        let (to, response) = oneshot::channel();
        let mut patience = caller.timeout + caller.wait;
        {
            let mut shared = self.shared();
            let Shared { faults, now, .. } = *shared;
            shared.send(self.process, request(to), 0);
            if call != Call::Once && shared.happens(faults.copy_permille, "copies") {
                let at = now + shared.rng.below(3 * faults.lease_ms);
                shared.send(self.process, request(oneshot::channel().0), at);
            }
            if shared.happens(faults.loss_permille, "broken connections") {
                patience = patience.min(Duration::from_millis(shared.rng.below(3 * STEP_MS)));
            }
        }
        // The caller does not notice a lost message.
        let response = async {
            match response.await {
                Ok(result) => result,
                Err(_) => std::future::pending().await,
            }
        };
        let response = tokio::time::timeout(patience, response).await;
        response.unwrap_or_else(|_| Err(call.no_response()))
    }
}
