//! Reads the StatefulSet of a replica from Kubernetes.

use super::exit::Failure;
use super::settings::Settings;
use crate::node::{Pods, StatefulSet};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::sync::watch;

/// The part of the grace period that remains for the shutdown after a replica has waited for the others.
const STOP_RESERVE: Duration = Duration::from_secs(3);

type Receivers = (
    watch::Receiver<Pods>,
    watch::Receiver<BTreeMap<String, IpAddr>>,
);

/// Returns the StatefulSet in the settings, whose pods stay current. All of them listen for peers on the port of `peer_listen`.
pub(super) fn of(
    settings: &Settings,
    peer_listen: Option<SocketAddr>,
) -> Result<Option<StatefulSet>, Failure> {
    let changes_members = settings.change_members_automatically;
    if changes_members
        && (settings.stateful_set.is_none()
            || settings.join.is_none()
            || settings.peer_tls().is_none())
    {
        return Err(Failure::config(
            "change_members_automatically admits a node by its pod and its certificate; also set QUORATE_STATEFUL_SET, \
             QUORATE_JOIN and QUORATE_PEER_TLS_CERT",
        ));
    }
    let Some(name) = &settings.stateful_set else {
        return Ok(None);
    };
    let grace = settings.shutdown_grace_ms.duration();
    let (pods, hosts) = poll(name, peer_listen.map_or(0, |address| address.port()))?;
    Ok(Some(StatefulSet {
        pods,
        hosts,
        changes_members,
        stop_wait: grace.saturating_sub(STOP_RESERVE),
    }))
}

#[cfg(not(feature = "kubernetes-base"))]
fn poll(_: &str, _: u16) -> Result<Receivers, Failure> {
    Err(Failure::config(
        "stateful_set: this build cannot read it; use the image, or build with the feature kubernetes",
    ))
}

#[cfg(feature = "kubernetes-base")]
fn poll(name: &str, port: u16) -> Result<Receivers, Failure> {
    /// It is much shorter than the pause before a pod receives SIGTERM, so all replicas know a new pod before the next one stops.
    const INTERVAL: Duration = Duration::from_secs(1);
    let api = crate::kubernetes::Kubernetes::of_pod();
    let api = api.map_err(|error| Failure::config(format!("stateful_set: {error}")))?;
    let ((sender, receiver), name) = (watch::channel(Pods::Unknown), name.to_owned());
    let (running, hosts) = watch::channel(BTreeMap::new());
    tokio::spawn(async move {
        let mut logged = None;
        while !sender.is_closed() {
            // An old size is not kept, because a new leader would remove the members that were added since then.
            let mut addresses = BTreeMap::new();
            let (pods, problem) = match api.pods_of(&name).await {
                Ok(Some(hosts)) => {
                    let service = hosts.first().and_then(|host| host.split_once('.'));
                    let found = match service {
                        Some((_, service)) => api.addresses_of(service).await,
                        None => Ok(BTreeMap::new()),
                    };
                    let problem = found.map(|it| addresses = it).err();
                    let peers = hosts.iter().map(|host| format!("{host}:{port}"));
                    (Pods::At(peers.collect()), problem.map(|it| it.to_string()))
                }
                Ok(None) => (Pods::Gone, Some("it does not exist".to_owned())),
                Err(error) if matches!(error.status, Some(401 | 403)) => {
                    (Pods::Gone, Some(error.to_string()))
                }
                Err(error) => (Pods::Unknown, Some(error.to_string())),
            };
            if problem.is_some() && problem != logged {
                tracing::warn!(name, problem, "cannot read the StatefulSet; retrying");
            }
            let replicas = match &pods {
                Pods::At(addresses) => addresses.len(),
                Pods::Unknown | Pods::Gone => 0,
            };
            metrics::gauge!("quorate_stateful_set_replicas").set(replicas as f64);
            running.send_replace(addresses);
            sender.send_replace(pods);
            logged = problem;
            tokio::time::sleep(INTERVAL).await;
        }
    });
    Ok((receiver, hosts))
}
