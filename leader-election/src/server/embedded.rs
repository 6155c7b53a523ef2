//! The API of a replica inside an application.

use super::{PROGRAM, metrics, replica};
use crate::election::Election;
use futures::future::BoxFuture;
use quorate_core::node::StartError;
use quorate_core::runtime::{ApiAddresses, ApiConfig, embedded};

impl Election {
    /// Serves the API of the embedded replica in the background, as a server does: REST, gRPC, the administration of the cluster,
    /// the dashboard at `/ui`, and `/readyz`. Returns when it listens. The API ends with [`Election::shutdown`], or when the last
    /// handle is dropped.
    ///
    /// Each replica forwards requests to the Raft leader, so one that serves its API is enough to reach the cluster.
    ///
    /// ```no_run
    /// # use quorate_leader_election::{ApiConfig, Election, StartError};
    /// # async fn example(election: Election) -> Result<(), StartError> {
    /// // For this host:
    /// election.serve_api("127.0.0.1:7071").await?;
    /// // For others:
    /// election.serve_api(ApiConfig::new("0.0.0.0:8071").with_token_file("/run/secrets/token")).await?;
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
fn serve(
    election: &Election,
    config: ApiConfig,
) -> BoxFuture<'_, Result<ApiAddresses, StartError>> {
    Box::pin(async {
        let problem = "only an election from Election::embedded or Election::in_memory has an API to serve; use the API of its servers or a sidecar";
        let node = election.node.as_ref();
        let node = node.ok_or_else(|| StartError::Config(problem.to_owned()))?;
        embedded::serve(&PROGRAM, node.replica(), config, |node, starting| {
            starting.measure(&node, metrics::collect);
            replica::serve(node, starting, None)
        })
        .await
    })
}
