//! The role `sidecar`: a gate in front of the leaf at `QUORATE_UPSTREAM`.

use crate::api::gate_router;
use crate::gate::Gate;
use crate::pool::LeafUrl;
use crate::server::{metrics, upstream};
use quorate_core::runtime::{Failure, StartContext, StartedService};
use std::future::ready;
use std::sync::Arc;

/// Returns a gate in front of the leaf that the setting `upstream` names. The gate is ready even if the leaf is not.
///
/// # Errors
/// The setting is missing, or its URL must not be called.
pub async fn gate(starting: StartContext) -> Result<StartedService, Failure> {
    let settings = &starting.settings;
    let Some(upstream) = &settings.upstream else {
        return Err(Failure::config(
            "upstream is required: set QUORATE_UPSTREAM (--upstream) to the leaf's http://host:port",
        ));
    };
    let url = LeafUrl::parse(&upstream.0)
        .map_err(|error| Failure::config(format!("upstream: {error}")))?;
    let hosts = upstream::hosts(settings, Some(("upstream", &url)))?;
    let token = settings.servers_token()?;
    let gate = Arc::new(Gate::with_hosts(&hosts, url));
    let measured = Arc::clone(&gate);
    starting
        .metrics
        .collect_with(move |_| ready(metrics::of_gate(&measured)));
    let api = gate_router(gate, settings.requires_credentials(), token)?;
    // There is no dashboard, because all paths belong to the leaf.
    Ok(StartedService::new(api, &[], None))
}
