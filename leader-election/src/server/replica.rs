//! The role `serve`: a voting replica with the API.

use super::{metrics, name};
use crate::api::{Api, grpc};
use crate::machine::ElectionStateMachine;
use crate::node::ElectionNode;
use quorate_core::node::Node;
use quorate_core::runtime::{Failure, StartContext, StartedService};
use quorate_core::types::Name;
use std::sync::Arc;

/// Starts a replica that stores its log in the data directory of the settings, which only `quorate dev` may omit.
///
/// # Errors
/// The settings contradict each other, the data directory cannot be used, or a port is in use.
pub async fn replica(starting: StartContext) -> Result<StartedService, Failure> {
    let settings = &starting.settings;
    if !starting.is_dev() && (settings.election.is_some() || settings.compat_4040) {
        return Err(Failure::config(
            "election and compat_4040 are settings of a sidecar; remove QUORATE_ELECTION (--election) and QUORATE_COMPAT_4040 (--compat-4040), or start `sidecar` beside the application",
        ));
    }
    let candidate = name("candidate_id", settings.candidate_id.as_ref())?;
    let node = starting.start_node(metrics::collect).await?;
    serve(node, &starting, candidate)
}

/// Builds the routes and the pages of a replica. `candidate` is the default for requests that name none.
pub(super) fn serve(
    node: Node<ElectionStateMachine>,
    starting: &StartContext,
    candidate: Option<Name>,
) -> Result<StartedService, Failure> {
    let elections = Arc::new(ElectionNode::new(node.clone()));
    let api = Api::new(elections, starting.role, candidate, starting.drain.clone());
    Ok(StartedService::new(api.router()?, &[grpc::SERVICE], Some(api.dashboard())).with_node(node))
}
