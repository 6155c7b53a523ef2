//! EndpointSlices, which list the pods of a Service.

use super::{ApiError, Kubernetes};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The identity of an object or a list.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Metadata {
    /// The name of the object.
    pub name: String,
    /// The position from which a watch continues.
    pub resource_version: String,
}

/// The slices of a Service.
#[derive(Debug, Default, Deserialize)]
pub struct SliceList {
    /// The identity of the list.
    pub metadata: Metadata,
    /// The slices.
    pub items: Vec<Slice>,
}

/// A part of the pods of a Service.
#[derive(Clone, Debug, Deserialize)]
pub struct Slice {
    /// The identity of the slice.
    pub metadata: Metadata,
    /// The pods.
    pub endpoints: Option<Vec<Endpoint>>,
}

/// A pod.
#[derive(Clone, Debug, Deserialize)]
pub struct Endpoint {
    addresses: Vec<String>,
    #[serde(rename = "targetRef")]
    target: Option<Metadata>,
    /// The state of the pod.
    #[serde(default)]
    pub conditions: Conditions,
    /// Its name, if it belongs to a StatefulSet with this Service.
    pub hostname: Option<String>,
}

/// The state of a pod. Each field is absent if it is unknown.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
pub struct Conditions {
    /// Whether the Service sends requests to it.
    pub ready: Option<bool>,
    /// Whether its readiness probe passes.
    pub serving: Option<bool>,
    /// Whether it is being deleted.
    pub terminating: Option<bool>,
}

impl Endpoint {
    /// Returns the name by which the slices of both address families list it.
    pub fn name(&self) -> Option<&str> {
        let pod = self.target.as_ref().map(|it| it.name.as_str());
        pod.or(self.hostname.as_deref())
    }

    /// Returns its address.
    pub fn address(&self) -> Option<IpAddr> {
        self.addresses.first()?.parse().ok()
    }
}

/// Returns the path and the query of the slices of a Service.
pub fn slices_path(namespace: &str, service: &str) -> String {
    format!(
        "/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices?labelSelector=kubernetes.io%2Fservice-name%3D{service}"
    )
}

impl Kubernetes {
    /// Returns the address of each pod of a Service in this namespace by its name `POD.SERVICE`, whether it is ready or not.
    ///
    /// # Errors
    /// The server does not respond, or rejects the request.
    pub async fn addresses_of(&self, service: &str) -> Result<BTreeMap<String, IpAddr>, ApiError> {
        let path = slices_path(self.namespace(), service);
        let list: SliceList = self.get(&path).await?.unwrap_or_default();
        let mut pods = Vec::from_iter(
            list.items
                .iter()
                .flat_map(|it| it.endpoints.iter().flatten()),
        );
        // The last one of a name stays: the successor of a deleted pod, and its address in IPv4.
        pods.sort_by_key(|pod| {
            (
                pod.conditions.terminating != Some(true),
                pod.address().is_some_and(|it| it.is_ipv4()),
            )
        });
        let named = |pod: &Endpoint| {
            Some((
                format!("{}.{service}", pod.hostname.as_ref()?),
                pod.address()?,
            ))
        };
        Ok(pods.into_iter().filter_map(named).collect())
    }
}
