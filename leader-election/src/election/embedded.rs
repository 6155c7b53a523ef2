//! An [`Election`] with a replica in this process.

use super::Election;
#[cfg(feature = "node")]
use crate::{NodeConfig, StartError, machine::ElectionStateMachine, node::ElectionNode};
use quorate_core::error::Error;
#[cfg(feature = "node")]
use quorate_core::{
    node::{Call, OpenWork},
    service::ClusterService,
};

#[cfg(feature = "node")]
impl Election {
    /// Starts a replica in this process, alone or as one of three or five that form a cluster. [`Election::shutdown`] stops it, and
    /// so does dropping this future or the last handle. Either way, the directory can be opened again at once.
    ///
    /// This does not wait for the other replicas, but campaigns do. So do the first requests, unless [`Election::timeout`] is set:
    ///
    /// - At the first start of a cluster, each request waits until all members have started.
    /// - After a restart, [`configure`](Election::configure) waits until a majority runs. It also waits while a replica with an
    ///   empty directory has not been admitted.
    /// - Once the replica has been ready, each request ends within its timeout.
    ///
    /// # Errors
    /// The replica does not start.
    pub async fn embedded(mut config: NodeConfig) -> Result<Self, StartError> {
        config.is_embedded = true;
        let node = ElectionNode::embedded(crate::node::start(config).await?);
        Ok(Self {
            node: Some(node.clone()),
            ..Self::from_service(std::sync::Arc::new(node))
        })
    }

    /// Starts a separate replica that keeps everything in memory. If the future is dropped, the replica stops.
    ///
    /// # Errors
    /// The replica does not start.
    pub async fn in_memory() -> Result<Self, StartError> {
        Self::embedded(NodeConfig::in_memory()).await
    }

    /// Returns the administration interface of the embedded replica, which shows and changes the members of its cluster.
    /// A new replica waits to be admitted if its configuration is [`NodeConfig::joining`](crate::NodeConfig::joining).
    pub fn administration(&self) -> Option<&dyn ClusterService> {
        Some(self.node.as_ref()?.replica())
    }

    pub(super) async fn stop_replica(&self) {
        if let Some(node) = &self.node {
            node.replica().leave(open_work).await;
        }
    }

    /// Waits for the first start of the cluster.
    pub(super) async fn wait_for_cluster(&self) -> Result<(), Error> {
        self.wait_for_start(Call::Ordinary).await
    }

    /// Waits until the replica has been ready once.
    pub(super) async fn wait_for_replica(&self) -> Result<(), Error> {
        self.wait_for_start(Call::Setup).await
    }

    async fn wait_for_start(&self, call: Call) -> Result<(), Error> {
        let Some(node) = self.node.as_ref().filter(|_| !self.has_own_timeout) else {
            return Ok(());
        };
        let started = node.replica().wait_for_start(call);
        let waited = self.sessions.stopped.run_until_cancelled(started);
        waited.await.ok_or_else(Error::stopped)
    }
}

/// Without the feature, there is no replica to wait for.
#[cfg(not(feature = "node"))]
impl Election {
    pub(super) fn wait_for_cluster(&self) -> std::future::Ready<Result<(), Error>> {
        std::future::ready(Ok(()))
    }

    pub(super) fn wait_for_replica(&self) -> std::future::Ready<Result<(), Error>> {
        self.wait_for_cluster()
    }
}

#[cfg(feature = "node")]
fn open_work(machine: &ElectionStateMachine) -> OpenWork {
    if machine.has_sessions() {
        OpenWork::Sessions
    } else {
        OpenWork::Nothing
    }
}
