//! The remote cluster behind a container: how to connect to it, and its state.

use super::exit::Failure;
use super::settings::Settings;
use crate::error::Error;
use crate::retry::Backoff;
use crate::service::ClusterInfo;
use crate::token::BearerToken;
use futures::future::BoxFuture;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The interval of requests for the state of the cluster.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The interval of these requests during the graceful shutdown.
const POLL_INTERVAL_DRAINING: Duration = Duration::from_secs(2);

impl Settings {
    /// Returns how to connect to the cluster in the settings.
    ///
    /// # Errors
    /// The token file cannot be used, or the servers are a release to which no tunnel is open.
    #[cfg(feature = "client")]
    pub fn cluster(&self) -> Result<crate::client::Config, Failure> {
        if let Some(name) = self.context.as_ref().filter(|_| !self.is_set("servers")) {
            return Err(Failure::config(format!(
                "the context {name} has only a store, which serves `quorate election`; add servers to it"
            )));
        }
        if let Some(release) = self.release() {
            return Err(Failure::config(format!(
                "servers: {release} {}; use the address of the Service, https://host:port",
                crate::client::NEEDS_TUNNEL
            )));
        }
        Ok(crate::client::Config {
            servers: self.servers.0.clone(),
            token: self.servers_token()?,
            tls: self.servers_tls(),
            tunnel: self.tunnel.as_ref().map(|it| it.release.to_string()),
        })
    }

    /// Returns the token for servers, if there is one.
    ///
    /// # Errors
    /// The file cannot be read or contains no valid token.
    pub fn servers_token(&self) -> Result<Option<BearerToken>, Failure> {
        if let Some(header) = self.tunnel.as_ref().and_then(|it| it.authorization.clone()) {
            return Ok(Some(BearerToken::fixed(header)));
        }
        let token = self.servers_token_file.as_deref().map(BearerToken::open);
        token
            .transpose()
            .map_err(|error| Failure::config(format!("servers_token_file: {}", error.detail)))
    }
}

/// Polls the state of the cluster behind a container for as long as the container runs. The readiness of a sidecar is that
/// of its cluster and does not depend on the application.
pub fn status<C: Send + 'static>(
    client: C,
    cluster: fn(&C) -> BoxFuture<'_, Result<ClusterInfo, Error>>,
    drain: CancellationToken,
) -> watch::Receiver<ClusterInfo> {
    let (container, status) = watch::channel(ClusterInfo::unready("connecting to the servers"));
    // The task continues during the graceful shutdown, because the container treats a closed channel as a failure.
    tokio::spawn(async move {
        let mut backoff = Backoff::default();
        while !container.is_closed() {
            container.send_replace(match cluster(&client).await {
                Ok(info) => {
                    backoff.succeeded("connected to the servers again");
                    // The container itself is not a node of the cluster.
                    ClusterInfo { node_id: 0, ..info }
                }
                Err(error) => {
                    backoff.failed(&error, "not ready, because the servers cannot be used");
                    ClusterInfo::unready(error.detail)
                }
            });
            tokio::time::sleep(if drain.is_cancelled() {
                POLL_INTERVAL_DRAINING
            } else {
                POLL_INTERVAL
            })
            .await;
        }
    });
    status
}
