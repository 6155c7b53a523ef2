//! The REST and gRPC API for operators of a cluster. It is the same for all replicated patterns.

mod hints;
mod page;

pub use hints::usage_hints;

use super::StartedService;
use super::api::{MutationWithoutBody, QueryCaller, caller};
use super::dashboard::Instant as _;
use super::extract::{self, OptionalJson, Path, Query};
use super::info::Leader;
use super::monitor::Sampler;
use crate::access::{Role, Scope};
use crate::error::Error;
use crate::service::{BackupStream, ClusterService, RequestContext};
use crate::types::{LogTime, integer};
use axum::body::Body;
use axum::extract::State;
use axum::response::IntoResponse;
use axum::routing::{delete, get, post};
use axum::{Json, Router};
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use http::header::CONTENT_TYPE;
use quorate_proto::cluster as pb;
use quorate_proto::cluster::cluster_server::{self, ClusterServer};
use serde::{Deserialize, Serialize};
use std::fmt::Display;
use std::num::NonZeroU64;
use std::sync::Arc;
use tonic::{Request, Response, Status};
use utoipa::{IntoParams, ToSchema};

/// The full name of the gRPC service, for `grpc.health.v1` and reflection.
pub const SERVICE: &str = "quorate.cluster.v1.Cluster";

/// The OpenAPI description of these calls, which each pattern merges into its own.
#[derive(Debug, utoipa::OpenApi)]
#[openapi(paths(describe, add, remove, replace, promote, transfer, upgrade, snapshot))]
pub struct ApiDoc;

/// The cluster behind both protocols. It checks the roles of callers, and writes their changes to the audit log.
#[derive(Clone)]
struct Cluster(Arc<dyn ClusterService>);

impl Cluster {
    /// Needs no role, because `quorate cluster status` helps every client to find the cause of a failure.
    async fn describe(&self) -> Result<pb::GetResponse, Error> {
        self.0.describe().await
    }

    async fn change(
        &self,
        caller: &RequestContext,
        request: pb::ChangeRequest,
    ) -> Result<pb::GetResponse, Error> {
        let operation = if request.dry_run {
            "check_members"
        } else {
            "change_members"
        };
        let add = request.add.iter().map(|new| match new.replaces {
            0 => format!("add {}", new.peer),
            old => format!("replace node {old} by {}", new.peer),
        });
        let remove = request
            .remove
            .iter()
            .map(|node| format!("remove node {node}"));
        let promote = request
            .promote
            .iter()
            .map(|node| format!("promote node {node}"));
        let object = Vec::from_iter(add.chain(remove).chain(promote)).join(", ");
        let change = self.0.change(&caller.principal, request);
        authorized(caller, operation, Role::Admin, object, change).await
    }

    async fn transfer(&self, caller: &RequestContext, to: u64) -> Result<pb::GetResponse, Error> {
        let transfer = self.0.transfer(&caller.principal, to);
        let object = match to {
            0 => "any voter".to_owned(),
            to => format!("node {to}"),
        };
        authorized(caller, "transfer_cluster", Role::Operator, object, transfer).await
    }

    async fn upgrade(&self, caller: &RequestContext, level: u16) -> Result<u16, Error> {
        let upgrade = self.0.upgrade(&caller.principal, level);
        let object = match level {
            0 => "the newest level".to_owned(),
            level => format!("level {level}"),
        };
        authorized(caller, "upgrade_cluster", Role::Admin, object, upgrade).await
    }

    async fn backup(&self, caller: &RequestContext) -> Result<BackupStream, Error> {
        let backup = self.0.backup(&caller.principal);
        authorized(caller, "snapshot_cluster", Role::Admin, Scope::All, backup).await
    }

    async fn facts(&self, caller: &RequestContext) -> Result<pb::ExamineResponse, Error> {
        let facts = self.0.facts();
        authorized(caller, "examine_cluster", Role::Operator, Scope::All, facts).await
    }
}

/// Executes an operation if the caller has its role for all names, and writes it to the audit log with its object.
async fn authorized<T>(
    caller: &RequestContext,
    operation: &str,
    role: Role,
    object: impl Display,
    execute: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    if !caller.may(role, Scope::All) {
        return Err(caller.forbid_object(operation, role, Scope::All, object));
    }
    caller.audited(operation, role, object, execute).await
}

/// Returns the routes of both protocols.
fn router(cluster: Cluster) -> Router {
    let grpc = ClusterServer::new(Grpc(cluster.clone()));
    Router::new()
        .route("/v1/cluster", get(describe))
        .route("/v1/cluster/members", post(add))
        .route("/v1/cluster/members/{id}", delete(remove))
        .route("/v1/cluster/members/{id}/replace", post(replace))
        .route("/v1/cluster/members/{id}/promote", post(promote))
        .route("/v1/cluster/transfer", post(transfer))
        .route("/v1/cluster/upgrade", post(upgrade))
        .route("/v1/cluster/snapshot", post(snapshot))
        .with_state(cluster)
        .route_service(&format!("/{SERVICE}/{{*rest}}"), grpc)
}

impl StartedService {
    /// Adds the routes of the cluster behind this service, and its page and hints.
    #[must_use]
    pub fn with_cluster(mut self, cluster: impl ClusterService + 'static) -> Self {
        let cluster = Cluster(Arc::new(cluster));
        self.api = self.api.merge(router(cluster.clone()));
        self.dashboard = self.dashboard.map(|mut dashboard| {
            dashboard.routes = dashboard.routes.merge(page::routes(cluster.clone()));
            dashboard.sections.push(("Cluster", "/ui/cluster"));
            dashboard.cluster = Some(Arc::clone(&cluster.0));
            let sample = move || {
                let cluster = cluster.clone();
                async move { cluster.describe().await }
            };
            dashboard.with_sampler(Sampler::new(hints::KINDS, sample, hints::examine))
        });
        self.grpc_services.push(SERVICE.to_owned());
        self
    }
}

/// The cluster.
#[derive(Serialize, ToSchema)]
struct ClusterView {
    cluster_id: String,
    /// The replicated group; always 0.
    group: u32,
    term: u64,
    /// The replica that leads; null if none is known.
    leader: Option<Leader>,
    /// The active machine level.
    level: u32,
    config: ClusterConfig,
    members: Vec<ClusterMember>,
    /// The size of the data and its limits; null while the replica starts.
    usage: Option<ClusterUsage>,
    /// The database that has the log; null with Raft. The members are then the running processes, and the leader owns the log.
    store: Option<String>,
}

/// The size of the data and its limits, as measured within the last seconds.
#[derive(Serialize, ToSchema)]
struct ClusterUsage {
    /// The memory of the replicated state.
    state_bytes: u64,
    /// The value of `state_bytes` from which the leader rejects new data.
    state_bytes_max: u64,
    /// The payloads, results, checkpoints and log tails outside the memory; null for elections.
    values_bytes: Option<u64>,
    /// Further bytes of them that the disks accept; null if no disk limits them, or if the leader does not respond.
    room_bytes: Option<u64>,
}

/// The configuration of a cluster.
#[derive(Serialize, ToSchema)]
struct ClusterConfig {
    /// Whether a change of the members is in progress.
    changing: bool,
    /// Whether decisions need a majority of both the old and the new voters, which is a step of such a change.
    joint: bool,
}

/// The role of a member. A learner receives the log without voting.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum MemberRole {
    Voter,
    Learner,
}

/// One replica.
#[derive(Serialize, ToSchema)]
struct ClusterMember {
    node_id: u64,
    role: MemberRole,
    /// `joining` or `leaving` if the change in progress concerns the replica; otherwise null.
    change: Option<&'static str>,
    /// The address at which the other nodes reach the replica.
    peer: String,
    disk_id: String,
    /// The version that the replica runs; null if it does not respond.
    version: Option<String>,
    /// The machine levels that this version supports; null if it does not respond.
    levels: Option<MachineLevels>,
    /// `ready`, or the reason why it is not; null if it does not respond.
    state: Option<String>,
    /// The number of committed entries that the replica has not executed; null if it does not respond.
    lag_entries: Option<u64>,
    /// A problem of a replica that is ready, such as a slow disk; null if it has none.
    problem: Option<String>,
    /// The last entry that the replica has executed; null if it does not respond.
    applied: Option<u64>,
    /// The last entry that the replica has stored; null without a leader.
    matched: Option<u64>,
    /// The time since the commit of the oldest entry that the replica has not stored; null without a leader.
    lag_ms: Option<u64>,
    /// The time since the leader last received a message from the replica; null if it has received none.
    last_contact_ms: Option<u64>,
    /// The median duration of its last writes to the log, including the sync; null if it is unknown.
    write_us: Option<u64>,
    /// The volume of its data directory; null if it has none or does not respond.
    disk: Option<MemberDisk>,
    /// Its newest snapshot; null if it has none or does not respond.
    snapshot: Option<MemberSnapshot>,
}

/// The volume of a data directory, as measured within the last seconds.
#[derive(Serialize, ToSchema)]
struct MemberDisk {
    free_bytes: u64,
    total_bytes: u64,
    /// The size of the files of payloads, including space that is not reclaimed yet.
    values_bytes: u64,
    /// Whether the volume has no room for new payloads.
    full: bool,
    /// The damaged blocks that the replica has found in its files since its start.
    damaged_blocks: u64,
    /// The number of them that are not repaired.
    unrepaired_blocks: u64,
    /// The size of the payloads and results that the replica needs and that no member has.
    lost_bytes: u64,
}

/// A snapshot in a data directory.
#[derive(Serialize, ToSchema)]
struct MemberSnapshot {
    /// The last entry that it contains.
    index: u64,
    /// The size of its file, without the parts of the state that are in the files of payloads.
    bytes: u64,
    #[serde(rename = "written_at", serialize_with = "rfc3339")]
    #[schema(value_type = String)]
    written: LogTime,
}

fn rfc3339<S: serde::Serializer>(time: &LogTime, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(&time.rfc3339())
}

/// The machine levels that a version supports.
#[derive(Serialize, ToSchema)]
struct MachineLevels {
    min: u32,
    max: u32,
}

impl From<pb::GetResponse> for ClusterView {
    fn from(cluster: pb::GetResponse) -> Self {
        let states = cluster.members.iter().filter_map(|it| it.state.as_ref());
        let commit = states.map(|state| state.commit).max().unwrap_or(0);
        let members = cluster.members.into_iter().map(|member| {
            let state = member.state.as_ref();
            ClusterMember {
                node_id: member.node_id,
                role: if member.learner {
                    MemberRole::Learner
                } else {
                    MemberRole::Voter
                },
                change: member
                    .joining
                    .then_some("joining")
                    .or(member.leaving.then_some("leaving")),
                problem: state
                    .filter(|it| it.ready && !it.reason.is_empty())
                    .map(|it| it.reason.clone()),
                applied: state.map(|it| it.applied),
                matched: member.progress.map(|it| it.matched),
                lag_ms: member.progress.map(|it| it.lag_ms),
                last_contact_ms: member.progress.and_then(|it| it.last_contact_ms),
                write_us: state.map(|it| it.write_us).filter(|us| *us > 0),
                disk: state.filter(|it| it.total_bytes > 0).map(|it| MemberDisk {
                    free_bytes: it.free_bytes,
                    total_bytes: it.total_bytes,
                    values_bytes: it.values_disk_bytes,
                    full: it.is_disk_full,
                    damaged_blocks: it.damaged_blocks,
                    unrepaired_blocks: it.unrepaired_blocks,
                    lost_bytes: it.lost_bytes,
                }),
                snapshot: state
                    .filter(|it| it.snapshot_index > 0)
                    .map(|it| MemberSnapshot {
                        index: it.snapshot_index,
                        bytes: it.snapshot_bytes,
                        written: LogTime(it.snapshot_time_ms),
                    }),
                peer: member.peer,
                disk_id: member.disk_id,
                version: Some(member.version).filter(|version| !version.is_empty()),
                levels: member.levels.map(|levels| MachineLevels {
                    min: levels.min,
                    max: levels.max,
                }),
                lag_entries: state.map(|it| commit.saturating_sub(it.applied)),
                state: member.state.map(|it| match it.ready {
                    true => "ready".to_owned(),
                    false => it.reason,
                }),
            }
        });
        Self {
            cluster_id: cluster.cluster_id,
            group: cluster.group,
            term: cluster.term,
            leader: (cluster.leader != 0).then_some(Leader {
                node_id: cluster.leader,
            }),
            level: cluster.level,
            config: ClusterConfig {
                changing: cluster.changing,
                joint: cluster.joint,
            },
            members: members.collect(),
            store: Some(cluster.store).filter(|store| !store.is_empty()),
            usage: cluster.usage.map(|usage| ClusterUsage {
                state_bytes: usage.state_bytes,
                state_bytes_max: usage.state_bytes_max,
                values_bytes: usage.values_bytes,
                room_bytes: usage.room_bytes,
            }),
        }
    }
}

/// Returns the members, the leader and the active machine level.
#[utoipa::path(get, path = "/v1/cluster", tag = "cluster", responses((status = 200, body = ClusterView)))]
async fn describe(State(cluster): State<Cluster>) -> Result<Json<ClusterView>, Error> {
    Ok(Json(cluster.describe().await?.into()))
}

/// The parameters of a change of the members.
#[derive(Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct DryRun {
    /// Checks the change and returns the members that would result, without changing anything.
    #[serde(default)]
    dry_run: bool,
}

impl DryRun {
    /// Returns a request that changes nothing yet.
    fn request(self) -> pb::ChangeRequest {
        pb::ChangeRequest {
            dry_run: self.dry_run,
            ..Default::default()
        }
    }
}

/// A running node with an empty data directory that waits to be admitted.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewMember {
    /// The `host:port` at which the other nodes reach it.
    peer: String,
    /// An ID that no member ever had; by default the cluster chooses one.
    #[serde(default, deserialize_with = "integer")]
    node_id: Option<u64>,
    /// The role of an additional member; by default `voter`. A replacement receives the role of the old member.
    role: Option<MemberRole>,
}

impl NewMember {
    fn replacing(self, replaces: u64) -> pb::NewMember {
        pb::NewMember {
            peer: self.peer,
            node_id: self.node_id.unwrap_or(0),
            learner: self.role == Some(MemberRole::Learner),
            replaces,
        }
    }
}

/// Adds a member. It becomes a voter when it has caught up. If that takes more than five seconds, the response has
/// `config.changing`, and the change continues.
#[utoipa::path(post, path = "/v1/cluster/members", tag = "cluster", params(DryRun), request_body = NewMember,
    responses((status = 200, body = ClusterView)))]
async fn add(
    State(cluster): State<Cluster>,
    QueryCaller(caller): QueryCaller,
    Query(query): Query<DryRun>,
    extract::Json(new): extract::Json<NewMember>,
) -> Result<Json<ClusterView>, Error> {
    let mut change = query.request();
    change.add.push(new.replacing(0));
    Ok(Json(cluster.change(&caller, change).await?.into()))
}

/// Removes a member. Removing one that is still joining cancels its change.
#[utoipa::path(delete, path = "/v1/cluster/members/{id}", tag = "cluster", params(("id" = u64, Path), DryRun),
    responses((status = 200, body = ClusterView)))]
async fn remove(
    State(cluster): State<Cluster>,
    QueryCaller(caller): QueryCaller,
    Path(id): Path<u64>,
    Query(query): Query<DryRun>,
) -> Result<Json<ClusterView>, Error> {
    let mut change = query.request();
    change.remove.push(id);
    Ok(Json(cluster.change(&caller, change).await?.into()))
}

/// Adds a member, and removes the old one when the new one has caught up.
#[utoipa::path(post, path = "/v1/cluster/members/{id}/replace", tag = "cluster", params(("id" = u64, Path), DryRun),
    request_body = NewMember, responses((status = 200, body = ClusterView)))]
async fn replace(
    State(cluster): State<Cluster>,
    QueryCaller(caller): QueryCaller,
    Path(id): Path<NonZeroU64>,
    Query(query): Query<DryRun>,
    extract::Json(new): extract::Json<NewMember>,
) -> Result<Json<ClusterView>, Error> {
    if new.role.is_some() {
        return Err(Error::invalid(
            "role: a replacement receives the role of the old member; omit this field",
        ));
    }
    let mut change = query.request();
    change.add.push(new.replacing(id.get()));
    Ok(Json(cluster.change(&caller, change).await?.into()))
}

/// Makes a learner that has caught up a voter.
#[utoipa::path(post, path = "/v1/cluster/members/{id}/promote", tag = "cluster", params(("id" = u64, Path), DryRun),
    responses((status = 200, body = ClusterView)))]
async fn promote(
    State(cluster): State<Cluster>,
    QueryCaller(caller): QueryCaller,
    Path(id): Path<u64>,
    Query(query): Query<DryRun>,
) -> Result<Json<ClusterView>, Error> {
    let mut change = query.request();
    change.promote.push(id);
    Ok(Json(cluster.change(&caller, change).await?.into()))
}

/// The next leader.
#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NextLeader {
    /// Its ID; by default the voter with the longest log.
    #[serde(default, deserialize_with = "integer")]
    to: Option<u64>,
}

/// Transfers the leadership to another voter, and returns the cluster when that voter leads.
#[utoipa::path(post, path = "/v1/cluster/transfer", tag = "cluster", request_body = Option<NextLeader>,
    responses((status = 200, body = ClusterView)))]
async fn transfer(
    State(cluster): State<Cluster>,
    QueryCaller(caller): QueryCaller,
    OptionalJson(next): OptionalJson<NextLeader>,
) -> Result<Json<ClusterView>, Error> {
    let to = next.to.unwrap_or(0);
    Ok(Json(cluster.transfer(&caller, to).await?.into()))
}

/// The machine level to activate.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Upgrade {
    /// The level, which all members must support. By default, the newest that they all support.
    #[serde(default, deserialize_with = "integer")]
    #[schema(maximum = 65_535)]
    level: Option<u16>,
}

/// The active machine level.
#[derive(Serialize, ToSchema)]
struct Upgraded {
    level: u16,
}

/// Activates a machine level that all members support. This cannot be undone: nodes that do not support the level can no
/// longer take part.
#[utoipa::path(post, path = "/v1/cluster/upgrade", tag = "cluster", request_body = Upgrade,
    responses((status = 200, body = Upgraded)))]
async fn upgrade(
    State(cluster): State<Cluster>,
    QueryCaller(caller): QueryCaller,
    extract::Json(request): extract::Json<Upgrade>,
) -> Result<Json<Upgraded>, Error> {
    let level = request.level.unwrap_or(0);
    let level = cluster.upgrade(&caller, level).await?;
    Ok(Json(Upgraded { level }))
}

/// Returns a backup that contains all writes that were acknowledged before the request. `quorate cluster verify` checks it.
#[utoipa::path(post, path = "/v1/cluster/snapshot", tag = "cluster",
    responses((status = 200, body = serde_json::Value, content_type = "application/octet-stream")))]
async fn snapshot(
    State(cluster): State<Cluster>,
    MutationWithoutBody(caller): MutationWithoutBody,
) -> Result<impl IntoResponse, Error> {
    let mut chunks = cluster.backup(&caller).await?;
    // Once the HTTP status is sent, an error can only close the connection. Most errors occur before the first chunk, so the
    // response waits for that chunk.
    let first = chunks.try_next().await?;
    let body = Body::from_stream(stream::iter(first.map(Ok)).chain(chunks));
    Ok(([(CONTENT_TYPE, "application/octet-stream")], body))
}

struct Grpc(Cluster);

#[tonic::async_trait]
impl cluster_server::Cluster for Grpc {
    async fn get(&self, _: Request<pb::GetRequest>) -> Result<Response<pb::GetResponse>, Status> {
        Ok(Response::new(self.0.describe().await?))
    }

    async fn change(
        &self,
        request: Request<pb::ChangeRequest>,
    ) -> Result<Response<pb::GetResponse>, Status> {
        let caller = caller(request.extensions());
        Ok(Response::new(
            self.0.change(&caller, request.into_inner()).await?,
        ))
    }

    async fn transfer(
        &self,
        request: Request<pb::TransferRequest>,
    ) -> Result<Response<pb::GetResponse>, Status> {
        let caller = caller(request.extensions());
        Ok(Response::new(
            self.0.transfer(&caller, request.get_ref().to).await?,
        ))
    }

    async fn upgrade(
        &self,
        request: Request<pb::UpgradeRequest>,
    ) -> Result<Response<pb::UpgradeResponse>, Status> {
        let caller = caller(request.extensions());
        let level = u16::try_from(request.into_inner().level)
            .map_err(|_| Error::invalid("level: there is no such machine level"))?;
        let level = self.0.upgrade(&caller, level).await?.into();
        Ok(Response::new(pb::UpgradeResponse { level }))
    }

    async fn examine(
        &self,
        request: Request<pb::ExamineRequest>,
    ) -> Result<Response<pb::ExamineResponse>, Status> {
        let caller = caller(request.extensions());
        Ok(Response::new(self.0.facts(&caller).await?))
    }

    type SnapshotStream = BoxStream<'static, Result<pb::SnapshotResponse, Status>>;

    async fn snapshot(
        &self,
        request: Request<pb::SnapshotRequest>,
    ) -> Result<Response<Self::SnapshotStream>, Status> {
        let caller = caller(request.extensions());
        let chunks = self.0.backup(&caller).await?;
        let chunks = chunks.map_ok(|data| pb::SnapshotResponse { data });
        Ok(Response::new(chunks.map_err(Status::from).boxed()))
    }
}
