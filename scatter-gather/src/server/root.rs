//! The role `serve`: a root or an inner node.

use super::fanouts_file::load;
use crate::api::Api;
use crate::api::grpc::SERVICE;
use crate::root::Root;
use crate::server::watch::watch;
use crate::server::{metrics, upstream};
use quorate_core::runtime::{ClusterInfo, Failure, StartContext, StartedService};
use std::future::ready;
use std::sync::Arc;

/// Returns a root that serves the fan-outs in `QUORATE_FANOUTS_FILE` and those that clients define over its API. It reloads the
/// file when it changes.
///
/// # Errors
/// A file that cannot be used.
pub async fn root(starting: StartContext) -> Result<StartedService, Failure> {
    let settings = &starting.settings;
    let token = settings.servers_token()?;
    let hosts = upstream::hosts(settings, None)?;
    let root = Root::with_hosts(hosts, token);
    let measured = Arc::clone(&root);
    starting
        .metrics
        .collect_with(move |max| ready(metrics::of_root(&measured, max)));
    let (status, seen) = tokio::sync::watch::channel(ClusterInfo {
        ready: true,
        ..ClusterInfo::default()
    });
    // The container stops when the sender is dropped, so the task that watches the file holds it, or else `stop` does.
    let mut status = Some(status);
    if let Some(path) = settings.fanouts_file.clone() {
        let reading = path.clone();
        let loaded = tokio::task::spawn_blocking(move || load(&reading)).await;
        let loaded = loaded.map_err(|error| Failure::unavailable(error.to_string()))?;
        let loaded = loaded.map_err(|error| Failure::config(format!("fanouts_file {error}")))?;
        root.put_file(&loaded.fanouts)
            .map_err(|why| Failure::config(format!("fanouts_file {}: {why}", path.display())))?;
        tracing::info!(file = %path.display(), fanouts = loaded.fanouts.len(), "applied the definitions");
        if let Some(status) = status.take() {
            tokio::spawn(watch(Arc::clone(&root), path, loaded.text, status));
        }
    }
    let definable = settings.fanouts_api || starting.api.ip().is_loopback();
    let api = Api::new(root, definable);
    Ok(StartedService {
        api: api.router()?,
        dashboard: Some(api.dashboard()),
        grpc_services: vec![SERVICE.to_owned()],
        status: seen,
        stop: Box::pin(async move { drop(status) }),
    })
}
