//! Ties an API to the life of an embedded node. `runtime/embedded.rs` serves it.

use crate::background;
use crate::machine::StateMachine;
use crate::node::Node;
use crate::tls::CertFiles;
use tokio_util::sync::CancellationToken;

impl<M: StateMachine> Node<M> {
    /// Runs the task of an API, with a handle that does not keep the node running. A shutdown waits for its end, and so does the
    /// next start in the same directory.
    pub(crate) fn spawn_api<F>(&self, serve: impl FnOnce(Self) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let shared = &self.shared;
        let task = Box::pin(serve(Self::internal(shared)));
        let task = shared.embedding.apis.track_future(task);
        background::spawn(shared.tasks.track_future(task));
    }

    /// Returns the token at which an API accepts no more requests.
    pub(crate) fn leaving(&self) -> CancellationToken {
        self.shared.embedding.leaving.clone()
    }

    /// Returns the token at which an API gives up its requests, because the node can no longer serve them.
    pub(crate) fn stopping(&self) -> CancellationToken {
        self.shared.stopping.clone()
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.shared.peers.membership().borrow().memory_bytes
    }

    pub(crate) fn peer_tls(&self) -> Option<CertFiles> {
        self.shared.examiner.peer_tls.clone()
    }

    /// Adds the certificates and the connections of an API to the facts for `quorate doctor`.
    pub(crate) async fn report_api(&self, tls: Option<CertFiles>, connections_max: u32) {
        let mut host = self.shared.examiner.host.lock().await;
        host.certificates.extend(tls);
        host.connections_max = host.connections_max.saturating_add(connections_max);
    }
}
