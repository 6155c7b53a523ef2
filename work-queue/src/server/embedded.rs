//! The API of a replica inside an application.

use super::{PROGRAM, replica};
use crate::queue::Queue;
use futures::future::BoxFuture;
use quorate_core::node::StartError;
use quorate_core::runtime::{ApiAddresses, ApiConfig, embedded};

impl Queue {
    /// Serves the API of the embedded replica in the background, as a server does: REST, gRPC, the administration of the cluster,
    /// the dashboard at `/ui`, and `/readyz`. Returns when it listens. The API ends with [`Queue::shutdown`], or when the last
    /// clone is dropped.
    ///
    /// Each replica forwards requests to the leader, so one that serves its API is enough to reach the cluster. The API has the
    /// store of [`Queue::blobs`], if this handle has one.
    ///
    /// ```no_run
    /// # use quorate_work_queue::{Queue, cluster::ApiConfig};
    /// # async fn example(queue: Queue) -> anyhow::Result<()> {
    /// // For this host:
    /// queue.serve_api("127.0.0.1:7072").await?;
    /// // For others:
    /// queue.serve_api(ApiConfig::new("0.0.0.0:8072").with_token_file("/run/secrets/token")).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The address is not on loopback and needs no credentials, the address or a file cannot be used, or this handle has no
    /// running replica.
    pub async fn serve_api(
        &self,
        config: impl Into<ApiConfig>,
    ) -> Result<ApiAddresses, StartError> {
        serve(self, config.into()).await
    }
}

/// This is compiled in this crate, and not again in each program that calls it.
#[inline(never)]
fn serve(queue: &Queue, config: ApiConfig) -> BoxFuture<'_, Result<ApiAddresses, StartError>> {
    Box::pin(async {
        let problem = "only a queue from Queue::embedded or Queue::in_memory has an API to serve; use the API of its servers";
        let node = queue.node.as_ref();
        let node = node.ok_or_else(|| StartError::Config(problem.to_owned()))?;
        let blobs = queue.files.as_ref().map(|files| files.blobs.clone());
        embedded::serve(&PROGRAM, node, config, |node, starting| {
            replica::serve(node, starting, blobs)
        })
        .await
    })
}
