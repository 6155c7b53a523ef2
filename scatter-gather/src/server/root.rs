//! The role `serve`: a root or an inner node.

use super::fanouts_file::load;
use crate::api::Api;
use crate::api::grpc::SERVICE;
use crate::root::Root;
use crate::server::watch::watch;
use crate::server::{metrics, upstream};
use quorate_core::lock;
use quorate_core::runtime::{ClusterInfo, Failure, StartContext, StartedService};
use std::future::ready;
use std::sync::{Arc, Mutex};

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
    let roster = Mutex::default();
    starting
        .metrics
        .collect_with(move |max| ready(metrics::of_root(&measured, &mut lock(&roster), max)));
    let definable = settings.fanouts_api || starting.api.ip().is_loopback();
    let api = Api::new(Arc::clone(&root), definable);
    let mut service = StartedService::new(api.router()?, &[SERVICE], Some(api.dashboard()));
    if let Some(path) = settings.fanouts_file.clone() {
        let reading = path.clone();
        let loaded = tokio::task::spawn_blocking(move || load(&reading)).await;
        let loaded = loaded.map_err(|error| Failure::unavailable(error.to_string()))?;
        let loaded = loaded.map_err(|error| Failure::config(format!("fanouts_file {error}")))?;
        root.put_file(&loaded.fanouts)
            .map_err(|why| Failure::config(format!("fanouts_file {}: {why}", path.display())))?;
        tracing::info!(file = %path.display(), fanouts = loaded.fanouts.len(), "applied the definitions");
        let status = tokio::sync::watch::Sender::new(ClusterInfo::ready());
        service.status = status.subscribe();
        tokio::spawn(watch(root, path, loaded.text, status));
    }
    Ok(service)
}
