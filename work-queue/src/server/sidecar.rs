//! The `sidecar` role: the API on localhost, backed by a remote cluster. The application sees a single server. The
//! sidecar finds the leader, keeps connections open and retries requests.

use super::compose;
use crate::client::Client;
use crate::service::QueueService as _;
use quorate_core::client::Cluster;
use quorate_core::runtime::{Failure, StartContext, StartedService, remote};
use std::sync::Arc;

/// Starts a sidecar that forwards requests to the servers in the settings.
///
/// # Errors
/// Fails if there is no valid server address, or if the token file cannot be read.
pub async fn sidecar(starting: StartContext) -> Result<StartedService, Failure> {
    let config = starting.settings.cluster()?;
    let client = Client::new(&config).map_err(|error| Failure::config(error.detail))?;
    let nodes = Cluster::new(&config).map_err(|error| Failure::config(error.detail))?;
    let mut service = compose(Arc::new(client.clone()), &starting)?;
    service.status = remote::status(client, |client| client.cluster(), starting.drain);
    Ok(service.with_cluster(nodes))
}
