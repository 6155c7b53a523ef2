//! Lets the first calls of an application wait for its other processes, which may start minutes later.
//!
//! A call that fails at the start ends the process, and the next process then finds no majority either. But a call that waits
//! without a limit blocks a request handler. So no call waits here once the node has been ready, and before that it depends on
//! the [`Call`].

use crate::lock;
use crate::machine::StateMachine;
use crate::node::Node;
use crate::node::handle::Shared;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// A shorter wait is normal, and is not logged.
const LOG_AFTER: Duration = Duration::from_secs(2);

/// The time between two log lines, however many calls wait.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// The kinds of calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Call {
    /// A call that programs make at each start, such as one that configures a queue. It waits until the node is ready, also after
    /// a restart, and while the node waits to be admitted.
    Setup,
    /// Any other call. It waits only while no cluster is known to exist.
    Ordinary,
}

/// Ends when the node is ready for the first time.
pub(in crate::node) async fn record_first_readiness<M: StateMachine>(shared: Arc<Shared<M>>) {
    let mut status = shared.status.subscribe();
    if status.wait_for(|status| status.replica.ready).await.is_ok() {
        shared.embedding.was_ready.store(true, Ordering::Relaxed);
    }
}

impl<M: StateMachine> Node<M> {
    /// Waits until the timeout of a call should begin.
    pub async fn wait_for_start(&self, call: Call) {
        while self.is_starting(call) {
            let started = async {
                let mut status = self.status();
                while self.is_starting(call) && status.changed().await.is_ok() {}
            };
            if Box::pin(timeout(LOG_AFTER, started)).await.is_err() {
                self.log_waiting_calls();
            }
        }
    }

    fn is_starting(&self, call: Call) -> bool {
        if self.shared.embedding.was_ready.load(Ordering::Relaxed) {
            return false;
        }
        let awaits_admission = self.shared.peers.membership().borrow().joins.is_some();
        let status = self.shared.status.borrow();
        let has_cluster = awaits_admission || status.cluster.is_some();
        !status.replica.ready && !status.has_ended() && (call == Call::Setup || !has_cluster)
    }

    fn log_waiting_calls(&self) {
        let mut logged = lock(&self.shared.embedding.logged);
        if logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            *logged = Some(Instant::now());
            let reason = self.shared.status.borrow().reason.clone();
            tracing::warn!(
                pattern = M::NAME,
                reason,
                "calls wait until this replica is ready"
            );
        }
    }
}
