//! Finds replicas in the EndpointSlices of Kubernetes, with one watch for each Service.

use crate::definition::EndpointName;
use futures::TryStreamExt as _;
use quorate_core::kubernetes::{ApiError, Event, Kubernetes, Slice, SliceList, slices_path};
use quorate_core::lock;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// The time after which a watch ends and the slices are listed again. It limits the delay of a connection that died silently.
const WATCH_FOR: Duration = Duration::from_secs(60);
/// The pause before the slices are listed again.
const PAUSE: Duration = Duration::from_secs(1);
/// The watch of a Service ends if no fan-out has asked for it for this long.
const UNUSED_MAX: Duration = Duration::from_secs(120);

/// The slices of a Service by their names.
type Slices = BTreeMap<String, Slice>;

/// The last known slices, or the reason why none were ever read. It is `None` until the first response.
type Known = Option<Result<Slices, ApiError>>;

/// A Service and its namespace, if that is not the one of this pod.
type Service = (String, Option<String>);

/// The watches of this process.
#[derive(Debug, Default)]
pub(super) struct Endpoints {
    /// Each has the time of its last use.
    watches: Mutex<BTreeMap<Service, (watch::Receiver<Known>, Instant)>>,
    changed: Arc<watch::Sender<()>>,
}

impl Endpoints {
    pub(super) fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Returns the addresses of the pods that a name stands for.
    pub(super) async fn addresses(&self, name: &str) -> io::Result<Vec<IpAddr>> {
        let name = EndpointName::parse(name).ok_or_else(|| io::Error::other("invalid name"))?;
        let mut known = self.watch((name.service.to_owned(), name.namespace.map(str::to_owned)));
        let known = known
            .wait_for(Option::is_some)
            .await
            .map_err(io::Error::other)?;
        match &*known {
            Some(Err(error)) => Err(io::Error::other(error.clone())),
            known => Ok(choose(
                known.iter().flatten().flat_map(Slices::values),
                name.pod,
                has_route,
            )),
        }
    }

    fn watch(&self, service: Service) -> watch::Receiver<Known> {
        let mut watches = lock(&self.watches);
        // A channel is closed if the runtime of its task has ended.
        watches
            .retain(|_, (known, used)| used.elapsed() < UNUSED_MAX && known.has_changed().is_ok());
        let (known, used) = watches.entry(service).or_insert_with_key(|service| {
            let (sender, known) = watch::channel(None);
            tokio::spawn(keep_current(
                service.clone(),
                sender,
                Arc::clone(&self.changed),
            ));
            (known, Instant::now())
        });
        *used = Instant::now();
        known.clone()
    }
}

/// Returns the addresses of the ready pods. Pods that are shutting down count only if there are no others.
fn choose<'a>(
    slices: impl Iterator<Item = &'a Slice>,
    pod: Option<&str>,
    has_route: fn(IpAddr) -> bool,
) -> Vec<IpAddr> {
    let (mut ready, mut terminating) = (Vec::new(), Vec::new());
    for endpoint in slices.flat_map(|slice| slice.endpoints.iter().flatten()) {
        let conditions = endpoint.conditions;
        // `ready` is always true in a Service with publishNotReadyAddresses.
        let is_serving = conditions.serving.or(conditions.ready).unwrap_or(true);
        if is_serving && (pod.is_none() || endpoint.hostname.as_deref() == pod) {
            let address = endpoint.address().map(|it| (endpoint.name(), it));
            match conditions.terminating {
                Some(true) => terminating.extend(address),
                _ => ready.extend(address),
            }
        }
    }
    let pods = if ready.is_empty() { terminating } else { ready };
    one_family_each(&pods, has_route)
}

/// Returns the addresses of named pods. A dual-stack Service lists a pod in both families, and a hedge must not go to the same pod.
/// IPv4 is preferred, because many leaves listen only on `0.0.0.0`.
fn one_family_each(pods: &[(Option<&str>, IpAddr)], has_route: fn(IpAddr) -> bool) -> Vec<IpAddr> {
    let listed = BTreeSet::from_iter(pods.iter().map(|(name, it)| (*name, it.is_ipv4())));
    let (dual, mut chosen): (Vec<_>, Vec<_>) = pods
        .iter()
        .copied()
        .partition(|(name, it)| name.is_some() && listed.contains(&(*name, !it.is_ipv4())));
    let uses_ipv4 = dual.iter().any(|(_, it)| it.is_ipv4() && has_route(*it));
    chosen.extend(dual.into_iter().filter(|(_, it)| it.is_ipv4() == uses_ipv4));
    chosen.into_iter().map(|(_, address)| address).collect()
}

/// Whether this host has a route to an address in IPv4. Connecting a UDP socket sends nothing and does not block.
fn has_route(address: IpAddr) -> bool {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0));
    // A lack of file descriptors must not change the family.
    socket
        .ok()
        .is_none_or(|it| it.connect((address, 1)).is_ok())
}

/// Publishes the slices of a Service while anybody reads them. The last ones stay while Kubernetes does not respond.
async fn keep_current(
    service: Service,
    known: watch::Sender<Known>,
    changed: Arc<watch::Sender<()>>,
) {
    let publish = |slices: &Slices| {
        known.send_replace(Some(Ok(slices.clone())));
        changed.send_replace(());
    };
    let mut logged = None;
    while !known.is_closed() {
        let error = timeout(WATCH_FOR, follow(&service, publish)).await;
        // The status 410 only means that the watch has fallen behind.
        let error = error
            .ok()
            .and_then(Result::err)
            .filter(|it| it.status != Some(410));
        if let Some(error) = error.as_ref().filter(|it| logged.as_ref() != Some(*it)) {
            tracing::warn!(service = service.0, %error, "cannot watch the endpoints of a Service; retrying");
            if !matches!(*known.borrow(), Some(Ok(_))) {
                known.send_replace(Some(Err(error.clone())));
            }
        }
        if error.is_some() {
            sleep(PAUSE).await;
        }
        logged = error;
    }
}

/// Lists the slices, and follows their changes until the server ends the watch.
async fn follow((name, namespace): &Service, publish: impl Fn(&Slices)) -> Result<(), ApiError> {
    let api = Kubernetes::of_pod()?;
    let namespace = namespace.as_deref().unwrap_or(api.namespace());
    let path = slices_path(namespace, name);
    let list: SliceList = api.get(&path).await?.unwrap_or_default();
    let mut slices = Slices::from_iter(
        list.items
            .into_iter()
            .map(|it| (it.metadata.name.clone(), it)),
    );
    publish(&slices);
    let version = list.metadata.resource_version;
    let path = format!("{path}&watch=true&resourceVersion={version}");
    let mut events = Box::pin(api.watch::<Slice>(&path).await?);
    while let Some(event) = events.try_next().await? {
        match event {
            Event::Changed(slice) => slices.insert(slice.metadata.name.clone(), slice),
            Event::Deleted(slice) => slices.remove(&slice.metadata.name),
        };
        publish(&slices);
    }
    sleep(PAUSE).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn ready_pods_are_chosen_before_those_that_shut_down() {
        let endpoint = |n: u8, serving: bool, terminating: bool| {
            let conditions = json!({"ready": true, "serving": serving, "terminating": terminating});
            json!({"addresses": [format!("10.0.0.{n}")], "hostname": format!("leaf-{n}"), "conditions": conditions})
        };
        let endpoints = [
            endpoint(1, true, false),
            endpoint(2, true, true),
            endpoint(3, false, false),
        ];
        let slices =
            json!([{"metadata": {}, "endpoints": endpoints}, {"metadata": {}, "endpoints": null}]);
        let slices: Vec<Slice> = serde_json::from_value(slices).unwrap();
        let chosen = |pod| {
            Vec::from_iter(
                choose(slices.iter(), pod, |_| true)
                    .iter()
                    .map(IpAddr::to_string),
            )
        };
        assert_eq!(chosen(None), ["10.0.0.1"]);
        assert_eq!(chosen(Some("leaf-2")), ["10.0.0.2"]);
        assert!(chosen(Some("leaf-3")).is_empty() && chosen(Some("leaf-4")).is_empty());
    }

    #[test]
    fn a_pod_of_a_dual_stack_service_is_one_replica_in_a_family_with_a_route() {
        let pod = |name: &str, ip: &str| json!({"addresses": [ip], "targetRef": {"kind": "Pod", "name": name}});
        let slices = json!([
            {"metadata": {}, "endpoints": [pod("a", "fd00::1"), pod("b", "fd00::2")]},
            {"metadata": {}, "endpoints": [pod("b", "10.0.0.2")]},
        ]);
        let slices: Vec<Slice> = serde_json::from_value(slices).unwrap();
        let chosen = |route: fn(IpAddr) -> bool| {
            Vec::from_iter(
                choose(slices.iter(), None, route)
                    .iter()
                    .map(IpAddr::to_string),
            )
        };
        assert_eq!(chosen(|_| true), ["fd00::1", "10.0.0.2"]);
        assert_eq!(chosen(|_| false), ["fd00::1", "fd00::2"]);
        assert!(has_route(Ipv4Addr::LOCALHOST.into()));
    }
}
