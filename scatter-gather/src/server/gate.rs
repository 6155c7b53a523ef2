//! The role `sidecar`: a gate in front of the leaf at `QUORATE_UPSTREAM`.

use crate::api::gate_router;
use crate::gate::{AdaptiveLimit, Gate};
use crate::pool::LeafUrl;
use crate::server::{metrics, upstream};
use quorate_core::runtime::{Failure, StartContext, StartedService};
use std::future::ready;
use std::sync::Arc;

/// Returns a gate in front of the leaf that the setting `upstream` names. The gate is ready even if the leaf is not.
///
/// # Errors
/// The setting is missing, its URL must not be called, or `upstream_calls` is out of range.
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
    let limit = match &settings.upstream_calls {
        None => AdaptiveLimit::default(),
        Some(calls) => calls.parse().ok().and_then(AdaptiveLimit::fixed).ok_or_else(|| {
            Failure::config("upstream_calls: set QUORATE_UPSTREAM_CALLS (--upstream-calls) to a number from 1 to 4096, or remove it")
        })?,
    };
    let gate = Arc::new(Gate::with_hosts(&hosts, url).with_limit(limit));
    let measured = Arc::clone(&gate);
    starting
        .metrics
        .collect_with(move |_| ready(metrics::of_gate(&measured)));
    let api = gate_router(gate, settings.requires_credentials(), token)?;
    // There is no dashboard, because all paths belong to the leaf.
    Ok(StartedService::new(api, &[], None))
}
