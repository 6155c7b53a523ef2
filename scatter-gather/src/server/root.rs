//! The role `serve`: a root or an inner node.

use super::fanouts_file::load;
use crate::api::Api;
use crate::api::grpc::SERVICE;
use crate::api::stored::StoredFanouts;
use crate::root::Root;
use crate::server::watch::watch;
use crate::server::{metrics, upstream};
use quorate_core::lock;
use quorate_core::runtime::{ClusterInfo, Failure, StartContext, StartedService};
use std::future::ready;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use tokio::sync::watch::{Receiver, channel};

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
    let status = match settings.fanouts_file.clone() {
        Some(path) => Some(apply_and_watch(&root, path).await?),
        None => None,
    };
    let api = api(root, &starting).await?;
    let mut service = StartedService::new(api.router()?, &[SERVICE], Some(api.dashboard()));
    if let Some(status) = status {
        service.status = status;
    }
    Ok(service)
}

/// Applies the file of definitions now and after each change. Returns the status that reports a rejected change.
async fn apply_and_watch(
    root: &Arc<Root>,
    path: PathBuf,
) -> Result<Receiver<ClusterInfo>, Failure> {
    let reading = path.clone();
    let loaded = blocking(move || load(&reading)).await?;
    let loaded = loaded.map_err(|error| Failure::config(format!("fanouts_file {error}")))?;
    root.put_file(&loaded.fanouts)
        .map_err(|why| Failure::config(format!("fanouts_file {}: {why}", path.display())))?;
    tracing::info!(file = %path.display(), fanouts = loaded.fanouts.len(), "applied the definitions");
    let (sender, status) = channel(ClusterInfo::ready());
    tokio::spawn(watch(Arc::clone(root), path, loaded.text, sender));
    Ok(status)
}

/// Returns the API. For `quorate dev` with a data directory, it also defines the fan-outs that are stored there.
///
/// Other roots store nothing. They are interchangeable, and often inherit the data directory of another server from an image or
/// from shared settings. That directory may be read-only, or may have to be empty.
async fn api(root: Arc<Root>, starting: &StartContext) -> Result<Api, Failure> {
    let settings = &starting.settings;
    let definable = settings.fanouts_api || starting.api.ip().is_loopback();
    let api = Api::new(Arc::clone(&root), definable);
    let Some(dir) = settings.data_dir.clone() else {
        return Ok(api);
    };
    if starting.is_dev() {
        let stored = blocking(move || StoredFanouts::load(&dir, &root)).await?;
        return Ok(api.storing(stored.map_err(Failure::config)?));
    }
    if definable {
        tracing::warn!(
            "a root does not use data_dir, so fan-outs that are defined with PUT are lost at a restart; \
             define them in the file of --fanouts-file"
        );
    }
    Ok(api)
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Failure> {
    let result = tokio::task::spawn_blocking(work).await;
    result.map_err(|error| Failure::unavailable(error.to_string()))
}
