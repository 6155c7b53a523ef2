//! The roles that each command, query and blob needs. Those of a command follow from [`Command::target`] and
//! [`Command::other_targets`].
#![deny(
    clippy::wildcard_enum_match_arm,
    reason = "each new query needs a decision"
)]

use crate::blobs::{OWN, is_url};
use crate::file_list::has_links;
use crate::machine::{
    Blob, Command, DependencyId, NewJob, ObjectId, Query, SessionId, Settle, Subject, Target,
};
use quorate_core::access::{Role, Scope};
use quorate_core::types::Name;
use std::fmt;

/// The thing for which a role is needed.
#[derive(Clone, Copy, Debug)]
pub(super) enum Object<'a> {
    Names(Scope<'a>),
    /// For a job, batch or lease, the role is needed for its queue. A session must belong to the caller.
    Id(ObjectId),
}

/// A role, and the object for which a request needs it.
pub(super) type Need<'a> = (Role, Object<'a>);

/// A role is needed for all names (`ALL`), or for at least one name, no matter which (`ANY`).
pub(super) const ALL: Object<'_> = Object::Names(Scope::All);
pub(super) const ANY: Object<'_> = Object::Names(Scope::Any);

fn named(name: &Name) -> Object<'_> {
    Object::Names(name.into())
}

impl fmt::Display for Object<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Names(names) => names.fmt(f),
            Self::Id(ObjectId::Job(job)) => write!(f, "job {job}"),
            Self::Id(ObjectId::Batch(batch)) => write!(f, "batch {batch}"),
            Self::Id(ObjectId::Join(batch)) => write!(f, "the join job of batch {batch}"),
            Self::Id(ObjectId::Lease(lease)) => write!(f, "lease {lease}"),
            Self::Id(ObjectId::Session(session)) => write!(f, "session {session}"),
        }
    }
}

fn of_target((role, target): (Role, Target<'_>)) -> Need<'_> {
    let object = match target {
        Target::Queue(name) | Target::Named(name) | Target::Run(name, _) => named(name),
        Target::Id(id) => Object::Id(id),
        // The lease of each settlement is checked separately.
        Target::Settlements(_) | Target::AnyQueue => ANY,
        Target::Cluster => ALL,
    };
    (role, object)
}

/// Returns the role that a command needs for its main object.
pub(super) fn of_command(command: &Command) -> Need<'_> {
    of_target(command.target())
}

/// Returns the roles that a command needs for the other objects that it names, except in its settlements.
pub(super) fn of_parts(command: &Command) -> Vec<Need<'_>> {
    let jobs = command.new_jobs().iter().flat_map(of_job);
    let inputs = command.new_items().iter().flat_map(|item| &item.inputs);
    let others = command.other_targets().into_iter().map(of_target);
    let files = command.declared_files().chain(command.absent_files());
    jobs.chain(of_inputs(inputs.chain(files)))
        .chain(others)
        .collect()
}

pub(super) fn of_session(session: SessionId) -> Option<Need<'static>> {
    (session != SessionId::NONE).then_some((Role::Worker, Object::Id(ObjectId::Session(session))))
}

/// Returns the roles that a settlement needs: worker for its lease, and reader for its outputs and its log, see `of_references`.
pub(super) fn of_settlement(settle: &Settle) -> impl Iterator<Item = Need<'_>> {
    let lease = (Role::Worker, Object::Id(ObjectId::Lease(settle.lease)));
    std::iter::once(lease).chain(of_references(settle.settlement.blobs()))
}

fn of_job(job: &NewJob) -> impl Iterator<Item = Need<'_>> {
    let batch = job
        .batch
        .map(|(batch, _)| (Role::Producer, Object::Id(ObjectId::Batch(batch))));
    let dependencies = job
        .rules()
        .depends_on
        .iter()
        .map(|dependency| match dependency.id {
            DependencyId::Job(job) => ObjectId::Job(job),
            DependencyId::Batch(batch) => ObjectId::Batch(batch),
        });
    let dependencies = dependencies.map(|id| (Role::Reader, Object::Id(id)));
    dependencies.chain(batch).chain(of_inputs(&job.inputs))
}

/// Like `of_references`. The files of a list are not known here, so one that can name any file needs the role for all names.
fn of_inputs<'a>(blobs: impl IntoIterator<Item = &'a Blob>) -> impl Iterator<Item = Need<'a>> {
    blobs.into_iter().flat_map(|blob| {
        of_references([blob]).chain(has_links(&blob.uri).then_some((Role::Reader, ALL)))
    })
}

/// Returns the roles for the files that a request names. The caller must be allowed to read them, because a worker may later
/// fetch them on its behalf. URLs of other kinds of stores are the concern of the application.
fn of_references<'a>(blobs: impl IntoIterator<Item = &'a Blob>) -> impl Iterator<Item = Need<'a>> {
    let uris = blobs.into_iter().map(|blob| &*blob.uri);
    let stored = uris.filter(|uri| is_url(uri) || !uri.contains("://"));
    stored.map(|uri| (Role::Reader, of_blob(uri)))
}

/// Returns the object to which a blob belongs.
pub(super) fn of_blob(name: &str) -> Object<'_> {
    // The owner of such a name is unknown, so it needs the role for all names. This includes each URL, because of its `//`.
    if name.split('/').any(|part| matches!(part, "" | "." | "..")) {
        return ALL;
    }
    let own = name.strip_prefix(OWN).and_then(|rest| rest.split_once('/'));
    let name = own.map_or(name, |(_cluster, rest)| rest);
    let (first, rest) = name.split_once('/').unwrap_or((name, ""));
    let second = rest.split('/').next().unwrap_or_default();
    let is_hash = second.len() == 64 && second.bytes().all(|byte| byte.is_ascii_hexdigit());
    match first {
        "jobs" => second
            .parse()
            .map_or(ALL, |job| Object::Id(ObjectId::Job(job))),
        // The Rust library and `quorate submit` store files under the hash of their content. Such a name belongs to no queue, but
        // a caller learns it only from a job that refers to the file.
        "values" | "submitted" if is_hash => ANY,
        "values" | "submitted" | "quorate" => ALL,
        _ if own.is_none() && Name::new(first).is_ok() => Object::Names(Scope::Name(first)),
        _ => ALL,
    }
}

/// Returns the role that a query needs. The answers about lists and workers are filtered.
pub(super) fn of_query(query: &Query) -> Need<'_> {
    let object = match query {
        Query::Queue { queue: name }
        | Query::Jobs { queue: name, .. }
        | Query::FindJobs { queue: name, .. }
        | Query::Scan { queue: name, .. }
        | Query::Listed { queue: name, .. }
        | Query::Causes { queue: name, .. }
        | Query::CacheEntry { queue: name, .. }
        | Query::Schedule { name }
        | Query::Pipeline { pipeline: name, .. }
        | Query::Run { pipeline: name, .. }
        | Query::Runs { pipeline: name, .. }
        | Query::RunResults { pipeline: name, .. }
        | Query::Workers {
            queue: Some(name), ..
        }
        | Query::Events {
            subject: Subject::Queue(name),
            ..
        } => named(name),
        Query::Job { job }
        | Query::WaitJob { job, .. }
        | Query::JobItems { job, .. }
        | Query::Events {
            subject: Subject::Job(job),
            ..
        } => Object::Id(ObjectId::Job(*job)),
        Query::Batch { batch }
        | Query::WaitBatch { batch, .. }
        | Query::BatchResults { batch, .. } => Object::Id(ObjectId::Batch(*batch)),
        Query::Owners { .. } => ALL,
        // Each of its queues is checked separately.
        Query::WaitForWork { .. } => ANY,
        // Each client that stores a file needs the quota.
        Query::BlobStore { .. } => ANY,
        Query::Queues { .. }
        | Query::Batches { .. }
        | Query::Schedules { .. }
        | Query::Pipelines { .. }
        | Query::Workers { queue: None, .. }
        | Query::Worker { .. } => ANY,
    };
    (Role::Reader, object)
}
