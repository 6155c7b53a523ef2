//! The `serve` role: a voting replica with its API.

use super::{cleanup, compose, open_blobs};
use crate::node::QueueNode;
use quorate_core::runtime::{Failure, StartContext, StartedService};
use std::path::PathBuf;
use std::sync::Arc;

/// Starts a replica that stores its log in the data directory, which must be set.
///
/// # Errors
/// Fails if the settings contradict each other, the data directory is rejected, or a port is in use.
pub async fn replica(starting: StartContext) -> Result<StartedService, Failure> {
    let data_dir = starting.require_data_dir()?;
    start(starting, "serve", Some(data_dir)).await
}

/// Starts a replica for `quorate dev`. Without a data directory, it keeps all data in memory.
///
/// # Errors
/// See [`replica`].
pub async fn dev_replica(starting: StartContext) -> Result<StartedService, Failure> {
    let data_dir = starting.settings.data_dir.clone();
    start(starting, "dev", data_dir).await
}

async fn start(
    starting: StartContext,
    role: &'static str,
    data_dir: Option<PathBuf>,
) -> Result<StartedService, Failure> {
    let node = QueueNode::start(starting.replica(data_dir)?).await?;
    let status = quorate_core::runtime::replica::status(node.status());
    let stop = {
        let node = node.clone();
        Box::pin(async move { node.shutdown().await })
    };
    let service = compose(Arc::new(node.clone()), role, &starting, status, stop)?;
    if let Some(blobs) = open_blobs(&starting)? {
        let cleanup = cleanup::run(node.clone(), blobs);
        tokio::spawn(starting.drain.clone().run_until_cancelled_owned(cleanup));
    }
    Ok(service.with_cluster(node))
}
