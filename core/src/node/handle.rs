//! [`Node`], the handle of a running replica. Every node serves every request, and forwards it if another node leads.

use super::backup::Backups;
use super::driver::{Applied, DriverInput};
use super::embedded::Embedding;
use super::examine::Examiner;
use super::mailbox::{Mailbox, Refused};
use super::outdated::is_outdated;
use super::peers::Peers;
use super::requests::Delivery;
use super::status::NodeStatus;
use crate::clock;
use crate::codec;
use crate::error::{Code, Error};
use crate::machine::{Op, Origin, StateMachine};
use crate::replica::{Control, Input, Request, RequestId, Response};
use crate::retry::TIMEOUT_MAX;
use crate::types::{Name, NodeId, Principal};
use scopeguard::ScopeGuard;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Semaphore, broadcast, oneshot, watch};
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

/// The limit on requests in flight, including long polls. At the limit, they need a few tens of MiB.
pub(super) const REQUESTS_MAX: usize = 65_536;

/// The pause before a retry if a leader is known but does not accept requests.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// A running replica of a state machine. Clones share it. It stops when [`Node::shutdown`] is called, or without a graceful
/// shutdown when the last clone is dropped.
pub struct Node<M: StateMachine> {
    pub(super) shared: Arc<Shared<M>>,
    /// `None` in the tasks of the node, which must not keep it running.
    pub(super) owner: Option<Arc<StopOnDrop<M>>>,
}

pub(super) struct StopOnDrop<M: StateMachine>(pub(super) Arc<Shared<M>>);

impl<M: StateMachine> Drop for StopOnDrop<M> {
    fn drop(&mut self) {
        self.0.stop();
    }
}

/// The state that the handles and the tasks of a node share.
pub(super) struct Shared<M: StateMachine> {
    pub(super) mailbox: Arc<Mailbox<DriverInput<M>>>,
    pub(super) peers: Arc<Peers>,
    pub(super) status: watch::Sender<NodeStatus>,
    pub(super) events: broadcast::Sender<Arc<Applied<M::Event>>>,
    pub(super) backups: Backups,
    pub(super) examiner: Examiner,
    pub(super) embedding: Embedding,
    /// The name of the store that has the log, if there is one.
    pub(super) store: Option<String>,
    /// One permit for each request in flight to the replica of this node.
    pub(super) permits: Semaphore,
    pub(super) last_request: AtomicU64,
    /// The requests of this node's clients that it has passed to its own replica, and to another one.
    pub(super) local: AtomicU64,
    pub(super) forwarded: AtomicU64,
    pub(super) stopping: tokio_util::sync::CancellationToken,
    pub(super) threads: std::sync::Mutex<Vec<std::thread::JoinHandle<()>>>,
    /// The tasks that use the data directory or the peer port. They end after `stopping` is cancelled.
    pub(super) tasks: TaskTracker,
}

impl<M: StateMachine> Shared<M> {
    /// Returns the ID of this node, which can change when it is admitted.
    pub(super) fn node(&self) -> NodeId {
        self.status.borrow().node
    }

    /// Passes an input to the replica, or drops it if the mailbox is full.
    pub(super) fn offer(&self, input: Input<M>) {
        let _ = self.mailbox.offer(DriverInput::Input(input));
    }

    /// Ends the tasks and, through the driver, the threads.
    pub(super) fn stop(&self) {
        self.stopping.cancel();
        self.embedding.leaving.cancel();
        self.mailbox.close();
        self.backups.close();
    }

    /// Runs a task until the node stops. A shutdown waits for its end.
    pub(super) fn spawn<F>(&self, task: F)
    where
        F: Future + Send + 'static,
        F::Output: Send,
    {
        let task = self.stopping.clone().run_until_cancelled_owned(task);
        self.tasks.spawn(task);
    }

    /// Runs blocking work on the files. Its result keeps the data directory locked, so a shutdown waits until that is dropped too.
    /// Returns `None` if the work was interrupted.
    pub(super) async fn read_files<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let running = self.tasks.token();
        let reading = tokio::task::spawn_blocking(move || (read(), running));
        Some(reading.await.ok()?.0)
    }
}

impl<M: StateMachine> Clone for Node<M> {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            owner: self.owner.clone(),
        }
    }
}

impl<M: StateMachine> std::fmt::Debug for Node<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Node")
            .field("node", &self.shared.node())
            .finish_non_exhaustive()
    }
}

impl<M: StateMachine> Node<M> {
    /// Returns a handle for a task of the node, which does not keep it running.
    pub(super) fn internal(shared: &Arc<Shared<M>>) -> Self {
        Self {
            shared: Arc::clone(shared),
            owner: None,
        }
    }

    /// Executes a command and returns its reply when a majority has stored and synced it. The flag is true if the reply is
    /// the stored one of an earlier execution.
    ///
    /// A command that finds nothing to return waits for up to `wait`. The response may take another `timeout` after that. Until
    /// then, the node retries commands that were not executed. It retries commands with an unknown outcome only if their origin
    /// has an idempotency key or a sequence number.
    ///
    /// # Errors
    /// The error of the state machine, `no_quorum` (not executed), `outcome_unknown` or `over_quota`.
    pub async fn execute(
        &self,
        origin: Origin,
        command: M::Command,
        wait: Duration,
        timeout: Duration,
    ) -> Result<(M::Reply, bool), Error> {
        let request = Request::Execute(Op { origin, command });
        match self.request(request, wait, timeout).await? {
            Response::Executed(reply, is_stored) => Ok((reply, is_stored)),
            _ => Err(unexpected_response()),
        }
    }

    /// Queries the current state (linearizable).
    ///
    /// # Errors
    /// The error of the state machine, `no_quorum`, `deadline_exceeded` or `over_quota`.
    pub async fn query(&self, query: M::Query, timeout: Duration) -> Result<M::Answer, Error> {
        self.watch(query, Duration::ZERO, timeout).await
    }

    /// Like [`Node::query`], but a query that [waits for a change](StateMachine::watch_key) does so for up to `wait`. The
    /// response may take another `timeout` after that.
    ///
    /// # Errors
    /// The errors of [`Node::query`].
    pub async fn watch(
        &self,
        query: M::Query,
        wait: Duration,
        timeout: Duration,
    ) -> Result<M::Answer, Error> {
        match self.request(Request::Query(query), wait, timeout).await? {
            Response::Answered(answer) => Ok(answer),
            _ => Err(unexpected_response()),
        }
    }

    /// Renews leases without writing to the log. The holder must read its clock before the call, and measure the renewed lease
    /// from that time.
    ///
    /// # Errors
    /// The error of the state machine, `no_quorum`, `deadline_exceeded` or `over_quota`.
    pub async fn renew(&self, renewal: M::Renewal, timeout: Duration) -> Result<M::Renewed, Error> {
        let request = Request::Renew(renewal);
        match self.request(request, Duration::ZERO, timeout).await? {
            Response::Renewed(renewed) => Ok(renewed),
            _ => Err(unexpected_response()),
        }
    }

    /// Opens a client stream for a queue or election and returns its ID. Commands with a sequence number of the stream are
    /// executed only once.
    ///
    /// # Errors
    /// The errors of [`Node::control`].
    pub async fn open_stream(
        &self,
        principal: &Principal,
        home: Option<Name>,
        timeout: Duration,
    ) -> Result<u64, Error> {
        let control = Control::OpenStream { home };
        self.control(principal, control, timeout).await
    }

    /// Executes a request that concerns the cluster instead of its state machine. See [`Control`]. A second execution is
    /// harmless, so the request is retried until there is a response.
    ///
    /// # Errors
    /// `level_not_active` for a machine level that a member does not know, `no_quorum`, `deadline_exceeded` or
    /// `over_quota`.
    pub async fn control(
        &self,
        principal: &Principal,
        control: Control,
        timeout: Duration,
    ) -> Result<u64, Error> {
        let principal = principal.clone();
        let request = Request::Control { principal, control };
        match self.request(request, Duration::ZERO, timeout).await? {
            Response::Controlled(reply) => Ok(reply),
            _ => Err(unexpected_response()),
        }
    }

    /// Returns the state of the node and its changes.
    pub fn status(&self) -> watch::Receiver<NodeStatus> {
        self.shared.status.subscribe()
    }

    /// Returns the machine level that this node has applied, or zero. The cluster may already be at a higher one.
    pub fn applied_level(&self) -> u16 {
        self.shared.status.borrow().replica.level
    }

    /// Returns the events that this node applies from now on. A receiver that is too slow misses events.
    pub fn events(&self) -> broadcast::Receiver<Arc<Applied<M::Event>>> {
        self.shared.events.subscribe()
    }

    /// Waits until the node is ready for requests.
    ///
    /// # Errors
    /// `no_quorum` with the reason if the node has failed or is not ready within `timeout`.
    pub async fn ready(&self, timeout: Duration) -> Result<(), Error> {
        let mut status = self.status();
        let settled = status.wait_for(|status| status.replica.ready || status.has_ended());
        match tokio::time::timeout(timeout, settled).await {
            Ok(Ok(status)) if status.replica.ready => Ok(()),
            _ => Err(self.no_leader()),
        }
    }

    pub(super) fn no_leader(&self) -> Error {
        let status = self.shared.status.borrow();
        let reason = if status.reason.is_empty() {
            "there is no leader at the moment"
        } else {
            &status.reason
        };
        Error::no_quorum(reason).retry_after_ms(500)
    }

    /// Sends a request to the leader until there is a final response.
    pub(super) async fn request(
        &self,
        request: Request<M>,
        wait: Duration,
        timeout: Duration,
    ) -> Result<Response<M>, Error> {
        let wait_end = Instant::now() + wait.min(TIMEOUT_MAX);
        let deadline = wait_end + timeout.min(TIMEOUT_MAX);
        let is_for_machine = matches!(
            request,
            Request::Execute(_) | Request::Query(_) | Request::Renew(_)
        );
        let mut unknown = None;
        loop {
            let wait = wait_end.saturating_duration_since(Instant::now());
            let (node, leader, is_outdated) = {
                let status = self.shared.status.borrow();
                (
                    status.node,
                    status.replica.leader,
                    is_outdated::<M>(&status),
                )
            };
            let result = match leader {
                Some(leader) if leader == node => {
                    self.shared.local.fetch_add(1, Ordering::Relaxed);
                    self.request_local(request.clone(), wait, deadline).await
                }
                // A leader of an earlier version would serve the request at the old level.
                Some(_) if is_outdated && is_for_machine => Err(self.no_leader()),
                Some(leader) => {
                    self.shared.forwarded.fetch_add(1, Ordering::Relaxed);
                    let (peers, request) = (&self.shared.peers, codec::encode(&request));
                    peers.request(leader, request, wait, deadline).await
                }
                None => Err(self.no_leader()),
            };
            let error = match result {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            let can_retry = error.code == Code::NoQuorum
                || (error.code == Code::OutcomeUnknown && request.is_idempotent());
            let error = match request {
                Request::Execute(_) => error.after(&mut unknown),
                // Forwarding reports a missing response as the unknown outcome of a command. Other requests get their own
                // timeout error instead.
                _ if error.code == Code::OutcomeUnknown => request.timeout_error(),
                _ => error,
            };
            if !can_retry {
                return Err(error);
            }
            self.wait_before_retry(deadline, error).await?;
        }
    }

    /// Waits until a retry makes sense. Returns `error` if there is no time left.
    async fn wait_before_retry(&self, deadline: Instant, error: Error) -> Result<(), Error> {
        let left = deadline.saturating_duration_since(Instant::now());
        let mut status = self.status();
        if left <= RETRY_PAUSE || status.borrow().has_ended() {
            return Err(error);
        }
        if status.borrow().replica.leader.is_some() {
            // The known leader rejected the request or is unreachable, so the leader may have just changed.
            tokio::time::sleep(RETRY_PAUSE).await;
        } else {
            let changed =
                status.wait_for(|status| status.replica.leader.is_some() || status.has_ended());
            let _ = tokio::time::timeout(left, changed).await;
        }
        Ok(())
    }

    /// Waits until this node has a snapshot of all entries that it has applied.
    ///
    /// # Errors
    /// `storage_full`, or the timeout has ended.
    pub async fn compact_log(&self, timeout: Duration) -> Result<(), Error> {
        let request = Request::Snapshot(self.shared.status.borrow().replica.applied);
        let deadline = Instant::now() + timeout;
        self.request_local(request, Duration::ZERO, deadline)
            .await?;
        Ok(())
    }

    /// Sends a request to the replica of this node.
    pub(super) async fn request_local(
        &self,
        request: Request<M>,
        wait: Duration,
        deadline: Instant,
    ) -> Result<Response<M>, Error> {
        let overload = |detail: &str| Error::new(Code::OverQuota, detail).retry_after_ms(100);
        let _permit = self.shared.permits.try_acquire().map_err(|_| {
            overload(
                "too many requests in flight on this node; slow down or spread requests across nodes",
            )
        })?;
        let timeout_error = request.timeout_error();
        let id = RequestId(self.shared.last_request.fetch_add(1, Ordering::Relaxed) + 1);
        let (to, response) = oneshot::channel();
        // While the previous entry is uncommitted, a command cannot be proposed and need not wake the driver. The commit wakes
        // the driver anyway.
        let send = match request {
            Request::Execute(_) => Mailbox::collect,
            _ => Mailbox::offer,
        };
        let input = Input::Request {
            id,
            request,
            wait_until: (!wait.is_zero()).then(|| clock::monotonic() + wait),
        };
        let request = DriverInput::Request { id, to, input };
        send(&self.shared.mailbox, request).map_err(|refused| match refused {
            Refused::Full => overload("this node is overloaded; slow down"),
            Refused::Closed => Error::no_quorum(format!(
                "node {} is shutting down; use another one",
                self.shared.node()
            )),
        })?;
        // If this future is dropped or times out, the replica is notified, so that a long poll does not lease a job for a caller
        // that is gone.
        let caller_gone = scopeguard::guard((), |()| {
            let gone = DriverInput::Input(Input::CallerGone(id));
            self.shared.mailbox.push(gone);
        });
        match tokio::time::timeout_at(deadline, response).await {
            Ok(delivery) => {
                ScopeGuard::into_inner(caller_gone);
                match delivery {
                    Ok(Delivery::Complete(result)) => result,
                    Ok(Delivery::Unloaded(load)) => {
                        let loading = Box::pin(tokio::time::timeout_at(
                            deadline,
                            load.finish(&self.shared, deadline),
                        ));
                        loading.await.ok().flatten().unwrap_or(Err(timeout_error))
                    }
                    // The driver drops the sender if the node stops with the request in flight.
                    Err(_) => Err(timeout_error),
                }
            }
            Err(_) => Err(timeout_error),
        }
    }
}

pub(super) fn unexpected_response() -> Error {
    Error::internal("unexpected response type; please report this bug")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::Config;
    use crate::replica::Member;
    use crate::replica::tests::Counter;
    use crate::types::DiskId;

    /// A query can always be repeated, so that its outcome is never unknown.
    #[tokio::test]
    async fn a_forwarded_query_without_a_response_is_reported_as_not_done() {
        // The kernel accepts connections, but nothing responds.
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = silent.local_addr().unwrap().to_string();
        let config = Config {
            peers: (1..=3).map(|n| (NodeId(n), address.clone())).collect(),
            peer_listen: Some(([127, 0, 0, 1], 0).into()),
            ..Config::in_memory()
        };
        let node: Node<Counter> = Node::start(config).await.unwrap();
        let members = (1..=3)
            .map(|n| Member::voter(NodeId(n), DiskId(0)))
            .collect();
        node.shared
            .peers
            .membership()
            .send_modify(|it| it.members = members);
        crate::node::peers::follow_members(&node.shared, crate::log::values::in_memory());
        let lead = |status: &mut NodeStatus| status.replica.leader = Some(NodeId(2));
        node.shared.status.send_modify(lead);
        let query = node.query(Name::new("a").unwrap(), Duration::from_millis(50));
        assert_eq!(query.await.unwrap_err().code, Code::DeadlineExceeded);
    }
}
