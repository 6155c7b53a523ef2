//! A [`Queue`] with a replica in this process.

use super::Queue;
use crate::machine::Command;
#[cfg(feature = "node")]
use crate::{NodeConfig, machine::QueueStateMachine, service::Retrying};
use quorate_core::error::Error;
#[cfg(feature = "node")]
use quorate_core::node::StartError;
#[cfg(feature = "node")]
use quorate_core::{
    node::{Call, OpenWork},
    service::ClusterService,
};

#[cfg(feature = "node")]
impl Queue {
    /// Starts a replica in this process, either alone or as a member of a cluster of three or five. [`Queue::shutdown`] stops the
    /// replica. Dropping the last clone, or this future, stops it without a leadership transfer. Either way, the directory can be
    /// opened again at once.
    ///
    /// This does not wait for the other members, but the first calls do, unless [`Queue::timeout`] is set:
    ///
    /// - At the first start of a cluster, each call waits until all members have started.
    /// - After a restart, the calls that set up a service wait until a majority runs: [`configure`](Queue::configure),
    ///   [`update_settings`](Queue::update_settings), [`set_schedule`](Queue::set_schedule), [`put_schedule`](Queue::put_schedule),
    ///   [`put_pipeline`](Queue::put_pipeline) and [`configure_blobs`](Queue::configure_blobs). They also wait while a replica with
    ///   an empty directory has not been admitted.
    /// - Once the replica has been ready, each call ends within its timeout.
    pub async fn embedded(mut config: NodeConfig) -> Result<Self, StartError> {
        config.is_embedded = true;
        let node = crate::node::start(config).await?;
        Ok(Self {
            node: Some(node.clone()),
            ..Self::from_service(std::sync::Arc::new(Retrying::new(node)))
        })
    }

    /// Starts a single replica that keeps all data in memory, for tests and experiments.
    pub async fn in_memory() -> Result<Self, StartError> {
        Self::embedded(NodeConfig::in_memory()).await
    }

    /// Returns the administration interface of the embedded replica, which shows and changes the members of its cluster.
    /// A new replica waits to be admitted if its configuration is [`NodeConfig::joining`](crate::NodeConfig::joining).
    pub fn administration(&self) -> Option<&dyn ClusterService> {
        Some(self.node.as_ref()?)
    }

    /// Lets an embedded replica replace its log by a snapshot, so that its next start replays nothing.
    #[doc(hidden)]
    pub async fn compact_log(&self) -> Result<(), Error> {
        match &self.node {
            Some(node) => node.compact_log(self.timeout).await,
            None => Ok(()),
        }
    }

    pub(super) async fn stop_replica(&self) {
        if let Some(node) = &self.node {
            node.leave(open_work).await;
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
        let waited = self.stopped.run_until_cancelled(node.wait_for_start(call));
        waited.await.ok_or_else(Error::stopped)
    }
}

/// Without the feature, there is no replica to wait for.
#[cfg(not(feature = "node"))]
impl Queue {
    pub(super) fn wait_for_cluster(&self) -> std::future::Ready<Result<(), Error>> {
        std::future::ready(self.check_running())
    }

    pub(super) fn wait_for_replica(&self) -> std::future::Ready<Result<(), Error>> {
        self.wait_for_cluster()
    }
}

/// Whether programs send this command at each start.
pub(super) fn is_setup(command: &Command) -> bool {
    matches!(
        command,
        Command::Configure { .. }
            | Command::ConfigureBlobs { .. }
            | Command::PutPipeline { .. }
            | Command::PutSchedule { .. }
    )
}

#[cfg(feature = "node")]
fn open_work(machine: &QueueStateMachine) -> OpenWork {
    if machine.has_running_jobs() {
        OpenWork::Jobs
    } else if machine.has_sessions() {
        OpenWork::Sessions
    } else {
        OpenWork::Nothing
    }
}
