//! Definitions of fan-outs: their shards, their policy, and their merger.
//!
//! A definition comes from a file or over the API as a [`FanoutSpec`]. An unknown field causes an error that names it.
//! [`FanoutSpec::check`] rejects a definition that cannot work or would lead to wrong results, such as one whose key ranges
//! have a gap or overlap.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod check;
mod duplicates;
mod forwarding;
mod keys;
mod numbered;
mod page;
mod policy;
mod replica_source;
mod template;
mod warnings;

#[cfg(test)]
mod tests;

#[doc(inline)]
pub use crate::pool::{AdmissionCaps, Protocol};
pub(crate) use check::FANOUTS_MAX;
pub use check::{ATTEMPTS_MAX, SHARDS_MAX, TIMEOUT_MS_MAX};
pub(crate) use duplicates::Duplicate;
pub use keys::rendezvous;
pub(crate) use keys::{KeyError, Keys};
pub use page::{
    ConstantParameter, CountParameter, DerivedMember, PageSpec, RefusedParameter, SortParameter,
};
pub(crate) use page::{Paged, parameter_names};
pub use policy::{PolicyOptions, PolicySpec};
#[cfg(feature = "kubernetes")]
pub(crate) use replica_source::EndpointName;
pub(crate) use replica_source::{Discovery, ReplicaSource};
pub(crate) use template::{Template, Values};

use crate::gather::{Budget, HedgePolicy, Plan};
use crate::merge::MergeSpec;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The definition of a fan-out.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct FanoutSpec {
    /// The version of the map of shards. Absent: this process increments it with each change of the definition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    /// The name of the map, unique in a tree of fan-outs. Absent: the name of the fan-out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub map: Option<String>,
    /// The shards, in the order of their results. An input can also have an object with `count` and `replicas`, in which
    /// `${shard}` stands for the numbers from 0.
    #[serde(deserialize_with = "numbered::shards")]
    pub shards: Vec<ShardSpec>,
    /// When an answer is good enough.
    #[serde(default)]
    #[cfg_attr(feature = "server", schema(value_type = crate::api::schema::Policy))]
    pub policy: PolicySpec,
    /// The longest duration of a request in milliseconds, including the response. A caller can only shorten it.
    #[serde(default = "timeout_ms")]
    pub timeout_ms: u64,
    /// The part of it that is reserved for merging and responding, up to half. Absent: a twentieth, at most 50 ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reserve_ms: Option<u64>,
    /// The time after which a call has failed, so that another replica can be tried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempt_timeout_ms: Option<u64>,
    /// When a second replica is called although the first has not failed. Absent: never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hedge: Option<HedgeSpec>,
    /// Whether a call that waits at the gate of a replica is also sent to another replica. The first of the two that reaches its
    /// leaf cancels the other.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tied: bool,
    /// What happens after a failed call.
    #[serde(default, skip_serializing_if = "is_default")]
    pub retry: RetrySpec,
    /// Whether a call may be made twice. Absent: yes for `/query`. For a route, yes if the client's method is safe, such as
    /// `GET`, even if `request.method` differs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idempotent: Option<bool>,
    /// The merger, which combines the answers of the shards into one result.
    #[cfg_attr(feature = "server", schema(value_type = crate::api::schema::Merge))]
    pub merge: MergeSpec,
    /// Where a request has its page and its order. Absent: the leaves receive such parameters unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page: Option<PageSpec>,
    /// What the leaves receive, if it differs from the request.
    #[serde(default, skip_serializing_if = "is_default")]
    pub request: RequestSpec,
    /// The paths of this container that are scattered by this fan-out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<RouteSpec>,
    /// The version of HTTP that the leaves speak.
    #[serde(default, skip_serializing_if = "is_default")]
    pub protocol: Protocol,
    /// The kind of the leaves.
    #[serde(default, skip_serializing_if = "is_default")]
    pub leaves: LeafKind,
    /// The HTTP status of a partial answer: 200, 206 or 504.
    #[serde(default = "partial_status")]
    pub partial_status: u16,
    /// The limits of one request.
    #[serde(default, skip_serializing_if = "is_default")]
    pub limits: LimitsSpec,
}

/// The default of [`FanoutSpec::timeout_ms`].
pub(crate) const fn timeout_ms() -> u64 {
    1_000
}

const fn partial_status() -> u16 {
    200
}

impl FanoutSpec {
    /// Returns a definition with these shards, this merger, and the defaults.
    pub fn new(shards: Vec<ShardSpec>, merge: MergeSpec) -> Self {
        Self {
            version: None,
            map: None,
            shards,
            policy: PolicySpec::default(),
            timeout_ms: timeout_ms(),
            reserve_ms: None,
            attempt_timeout_ms: None,
            hedge: None,
            tied: false,
            retry: RetrySpec::default(),
            idempotent: None,
            merge,
            page: None,
            request: RequestSpec::default(),
            routes: Vec::new(),
            protocol: Protocol::default(),
            leaves: LeafKind::default(),
            partial_status: partial_status(),
            limits: LimitsSpec::default(),
        }
    }
}

/// A shard.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ShardSpec {
    /// Its unique ID in answers.
    pub id: String,
    /// Its replicas: `http://host:port/base`, `dns+http://name:port/base` for all addresses of a name,
    /// `srv+http://_leaf._tcp.name/base` for all its services, or `k8s+http://service:port/base` for the ready pods of a
    /// Service in Kubernetes.
    pub replicas: Vec<String>,
    /// Its keys, from the first text up to but without the second. `""` is the start or the end of all keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub range: Option<(String, String)>,
    /// Its share of the data, for the coverage.
    #[serde(default = "one", skip_serializing_if = "is_one")]
    pub weight: u32,
}

const fn one() -> u32 {
    1
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde requires it")]
fn is_one(weight: &u32) -> bool {
    *weight == 1
}

/// When a second replica is called although the first has not failed.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct HedgeSpec {
    /// The quantile of the latency of a replica after which a call is late.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quantile: Option<f64>,
    /// The fixed time after which a call is late.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay_ms: Option<u64>,
    /// The number of hedges for each call, over all requests.
    pub budget: f64,
    /// The largest number of hedges that the unused budget allows at once.
    pub burst: u32,
    /// The number of hedges for one shard of one request.
    pub hedges_max: u8,
    /// The share of late shards above which a request is not hedged.
    pub late_together_max: f64,
}

impl Default for HedgeSpec {
    fn default() -> Self {
        let policy = HedgePolicy::default();
        Self {
            quantile: None,
            delay_ms: None,
            budget: Budget::HEDGE_RATIO.fraction(),
            burst: Budget::BURST_DEFAULT,
            hedges_max: policy.hedges_max,
            late_together_max: policy.late_together_max.fraction(),
        }
    }
}

impl HedgeSpec {
    /// Hedges calls that are slower than this quantile of the latency of their replica, for example 0.95.
    pub fn quantile(quantile: f64) -> Self {
        Self {
            quantile: Some(quantile),
            ..Self::default()
        }
    }

    /// Hedges calls after this time.
    pub fn delay_ms(ms: u64) -> Self {
        Self {
            delay_ms: Some(ms),
            ..Self::default()
        }
    }
}

/// What happens after a failed call.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct RetrySpec {
    /// The number of calls for one shard of one request, including hedges.
    pub attempts_max: u8,
    /// The number of retries for each call, over all requests.
    pub budget: f64,
    /// The largest number of retries that the unused budget allows at once.
    pub burst: u32,
}

impl Default for RetrySpec {
    fn default() -> Self {
        Self {
            attempts_max: Plan::ATTEMPTS_DEFAULT,
            budget: Budget::RETRY_RATIO.fraction(),
            burst: Budget::BURST_DEFAULT,
        }
    }
}

/// The request that the leaves receive. A text may contain `${shard}`, `${from}` and `${to}` (the key range of the
/// shard), `${body}` and `${query}` (of the request), and `$$` for a dollar.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct RequestSpec {
    /// The method.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub method: Option<String>,
    /// The path and query after the URL of the replica. The leaves receive the query string of the request only where
    /// `${query}` stands. Absent: the query string of the request, and for routes also its path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// Additional headers.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    /// The body.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub body: Option<String>,
    /// Headers with credentials that are forwarded: `authorization`, `cookie`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub forward_headers: Vec<String>,
}

/// A path that is scattered.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RouteSpec {
    /// The path, or `/prefix/*` for everything below.
    pub path: String,
    /// The methods. Absent: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub methods: Vec<String>,
}

/// The kind of the leaves.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum LeafKind {
    /// Any HTTP service.
    #[default]
    Http,
    /// Roots like this one. The URL is that of a fan-out's query.
    Nodes,
    /// gRPC services: `quorate.scatter.v1.Leaf`.
    Grpc,
}

/// The limits of one request.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct LimitsSpec {
    /// The body of the request in bytes.
    pub body_bytes: u64,
    /// The answer of one leaf in bytes.
    pub reply_bytes: u64,
    /// All answers that arrive at the same time in bytes.
    pub request_bytes: u64,
    /// The state of the merger in bytes.
    pub merge_bytes: u64,
    /// The number of calls at the same time. Further shards wait.
    pub calls: u32,
}

impl Default for LimitsSpec {
    fn default() -> Self {
        Self {
            body_bytes: 4 << 20,
            reply_bytes: 16 << 20,
            request_bytes: 256 << 20,
            merge_bytes: 64 << 20,
            calls: 4_096,
        }
    }
}

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Returns the error for invalid JSON without its line and column, which serde_json offers only as part of its text.
#[cfg(feature = "server")]
pub(crate) fn without_position(error: &str) -> &str {
    error
        .split_once(" at line ")
        .map_or(error, |(problem, _)| problem)
}
