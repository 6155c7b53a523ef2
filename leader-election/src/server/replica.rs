//! The role `serve`: a voting replica with the API.

use super::{metrics, name, started};
use crate::api::Api;
use crate::node::ElectionNode;
use quorate_core::node::Node;
use quorate_core::runtime::{Failure, StartContext, StartedService};
use std::path::PathBuf;
use std::sync::Arc;

/// Starts a replica that stores its log in the data directory of the settings, which is required.
///
/// # Errors
/// The settings contradict each other, the data directory cannot be used, or a port is in use.
pub async fn replica(starting: StartContext) -> Result<StartedService, Failure> {
    let settings = &starting.settings;
    if settings.election.is_some() || settings.compat_4040 {
        return Err(Failure::config(
            "election and compat_4040 are settings of a sidecar; remove QUORATE_ELECTION (--election) and QUORATE_COMPAT_4040 (--compat-4040), or start `sidecar` beside the application",
        ));
    }
    let data_dir = starting.require_data_dir()?;
    start(starting, "serve", Some(data_dir)).await
}

/// Starts a replica for `quorate dev`. Without a data directory, it keeps everything in memory.
///
/// # Errors
/// Those of [`replica`].
pub async fn dev_replica(starting: StartContext) -> Result<StartedService, Failure> {
    let data_dir = starting.settings.data_dir.clone();
    start(starting, "dev", data_dir).await
}

async fn start(
    starting: StartContext,
    role: &'static str,
    data_dir: Option<PathBuf>,
) -> Result<StartedService, Failure> {
    let candidate = name("candidate_id", starting.settings.candidate_id.as_ref())?;
    let node = Node::start(starting.replica(data_dir)?).await?;
    let measured = node.clone();
    starting
        .metrics
        .collect_with(move |max| metrics::collect(measured.clone(), max));
    let status = quorate_core::runtime::replica::status(node.status());
    let stop = {
        let node = node.clone();
        Box::pin(async move { node.shutdown().await })
    };
    let elections = Arc::new(ElectionNode::new(node.clone()));
    let api = Api::new(elections, role, candidate, starting.drain);
    Ok(started(&api, api.router()?, status, stop).with_cluster(node))
}
