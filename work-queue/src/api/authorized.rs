//! The service behind REST and gRPC. It checks the roles of the caller, and writes to the audit log.
//!
//! A caller whose role is limited to some names needs more than a check of the names in its request:
//!
//! - **IDs** can be guessed, so their queues are looked up. An ID that does not exist is never passed on, because it may exist
//!   when the command is applied.
//! - **Sessions and workers** belong to no queue. The name of the client is appended to that of its worker, as in `host@client`.
//!   Clients can then not use each other's sessions or resources.
//! - **Lists** contain only what the caller may read.

use super::needs::{self, ALL, Need, Object};
use crate::check;
use crate::machine::{
    Answer, Command, LeaseId, NewJob, ObjectId, Query, Renewal, Renewed, Reply, SessionId, Settle,
    WorkerView, limits,
};
use crate::messaging::{self, Side};
use crate::service::{ClusterInfo, QueueService, RequestContext};
use async_trait::async_trait;
use quorate_core::access::{Owners, Role, Scope, StreamOwners, visible_page};
use quorate_core::error::{Code, Error};
use quorate_core::types::{NUMBER_BITS, Name};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// Replaces the lease of a settlement that is denied, so that the outcomes of the others keep their indexes. It is a valid ID,
/// but no lease has the number 0.
const NO_LEASE: LeaseId = LeaseId(1 << NUMBER_BITS);

pub(super) struct Authorized {
    service: Arc<dyn QueueService>,
    /// The queues of jobs, batches and leases, and the clients of sessions.
    owners: Owners<ObjectId>,
    /// The owners of the client streams (see `QueueService::open_stream`) that this process has opened. `None` unless it is a
    /// sidecar.
    streams: Option<StreamOwners>,
}

/// Checks the needs of one request.
struct Checker<'a> {
    caller: &'a RequestContext,
    operation: &'static str,
    /// The owners of the IDs in the request. IDs that do not exist are absent.
    owners: HashMap<ObjectId, Arc<str>>,
    /// The blob that the request reads or stores, for the audit log.
    blob: Option<&'a str>,
}

impl Checker<'_> {
    fn check(&self, (role, object): Need<'_>) -> Result<(), Error> {
        let (caller, operation) = (self.caller, self.operation);
        let forbid = || match self.blob {
            Some(blob) => caller.forbid_object(operation, role, object, blob),
            None => caller.forbid(operation, role, object),
        };
        let id = match object {
            Object::Names(names) if caller.may(role, names) => return Ok(()),
            Object::Names(_) => return Err(forbid()),
            Object::Id(_) if caller.may(role, Scope::All) => return Ok(()),
            Object::Id(_) if !caller.may(role, Scope::Any) => return Err(forbid()),
            Object::Id(id) => id,
        };
        match (id, self.owners.get(&id)) {
            (ObjectId::Session(_), Some(client)) if **client == *client_name(caller) => Ok(()),
            (ObjectId::Session(_), owner) => {
                // A worker that gets this code opens another session, also after the name of its client has changed.
                let detail = format!(
                    "{object} has expired or belongs to another client; request work without a session and use the new one"
                );
                let error = Error::new(Code::SessionExpired, detail);
                Err(match owner {
                    Some(_) => caller.deny(operation, object, error),
                    None => error,
                })
            }
            (_, Some(queue)) if caller.may(role, Scope::Name(queue)) => Ok(()),
            (_, Some(_)) => Err(forbid()),
            (_, None) => Err(Error::not_found(format!(
                "there is no {object}; it never existed, or was removed after its retention"
            ))),
        }
    }

    /// Checks that a job of this queue enters only a batch of the same queue. The roles for the queue of a batch suffice to read
    /// the results of its jobs and to cancel them. A producer for all names may mix queues, and passes because the queue of the
    /// batch was not looked up for it.
    fn check_child(&self, queue: &Name, job: &NewJob) -> Result<(), Error> {
        if let Some((batch, _)) = job.batch
            && let Some(owner) = self.owners.get(&ObjectId::Batch(batch))
            && **owner != *queue.as_str()
        {
            let detail = format!(
                "batch {batch} belongs to another queue than {queue}, and {} lacks the role producer for all names; enqueue the job in the queue of its batch",
                self.caller.principal.0
            );
            let (object, error) = (
                format!("{queue}, batch {batch}"),
                Error::new(Code::Forbidden, detail),
            );
            return Err(self.caller.deny(self.operation, object, error));
        }
        Ok(())
    }
}

fn client_name(caller: &RequestContext) -> &str {
    caller.principal.client_name().unwrap_or_default()
}

/// Returns the client in the name of a worker.
fn client_of(worker: &str) -> &str {
    let client = worker.rsplit_once('@').map(|(_, client)| client);
    client
        .filter(|client| client.len() <= Name::BYTES_MAX)
        .unwrap_or_default()
}

/// Returns the name that a worker of this caller has in the cluster.
fn qualified(caller: &RequestContext, worker: &Arc<str>) -> Arc<str> {
    // An empty name stays invalid.
    if caller.may(Role::Worker, Scope::All)
        || worker.is_empty()
        || client_of(worker) == client_name(caller)
    {
        return Arc::clone(worker);
    }
    format!("{worker}@{}", client_name(caller)).into()
}

/// Removes what the caller may not read from a worker. Returns whether it may see the rest.
fn redact(caller: &RequestContext, worker: &mut WorkerView) -> bool {
    let may_read = |queue: &Name| caller.may(Role::Reader, queue.into());
    worker.jobs.retain(|job| may_read(&job.queue));
    worker.queues.retain(|record| may_read(&record.queue));
    !worker.queues.is_empty() || client_of(&worker.name) == client_name(caller)
}

/// Returns the name of a command in the audit log.
fn operation(command: &Command) -> &'static str {
    match command {
        Command::Settle { settle, .. } if settle.is_empty() => "lease",
        Command::Settle { .. } => "settle",
        command => command.operation(),
    }
}

/// Returns the objects of a command for the audit log.
fn objects(command: &Command) -> String {
    let other = match command {
        Command::Configure { settings, .. } => settings.dead_letter.as_ref().map(Name::as_str),
        Command::Redrive { redrive, .. } if redrive.dry_run => Some("dry run"),
        Command::Redrive { redrive, .. } if redrive.returns_to_origin() => {
            Some(redrive.origin.as_ref().map_or("each origin", Name::as_str))
        }
        Command::Redrive { redrive, .. } => redrive.to.as_ref().map(Name::as_str),
        Command::PutSchedule { schedule, .. } => Some(schedule.queue.as_str()),
        Command::QuarantineWorker { worker, .. } | Command::ReleaseWorker { worker, .. } => {
            Some(&**worker)
        }
        Command::FeedRun { pipeline, run, .. }
        | Command::ResumeRun { pipeline, run, .. }
        | Command::CancelRun { pipeline, run }
        | Command::RetryRun { pipeline, run } => return format!("{pipeline}, run {run}"),
        Command::Settle { settle, .. } if !settle.is_empty() => {
            return Vec::from_iter(settle.iter().map(|it| it.lease.to_string())).join(", ");
        }
        _ => None,
    };
    let (_, main) = needs::of_command(command);
    other.map_or_else(|| main.to_string(), |other| format!("{main}, {other}"))
}

impl Authorized {
    pub(super) fn new(service: Arc<dyn QueueService>) -> Self {
        Self {
            owners: Owners::default(),
            streams: service.client().map(|_| StreamOwners::default()),
            service,
        }
    }

    /// Checks that the caller may read a blob.
    pub(super) async fn check_download(
        &self,
        caller: &RequestContext,
        name: &str,
    ) -> Result<(), Error> {
        let need = (Role::Reader, needs::of_blob(name));
        self.check_blob(caller, "get_blob", name, need).await
    }

    /// Checks that the caller may store a blob, as a producer or as a worker.
    pub(super) async fn check_upload(
        &self,
        caller: &RequestContext,
        name: &str,
    ) -> Result<(), Error> {
        let need = match needs::of_blob(name) {
            // These files are stored under a hash and shared by all clients, so only a producer for all names may write them.
            Object::Names(Scope::Any) => (Role::Producer, ALL),
            object @ Object::Names(names) if !caller.may(Role::Worker, names) => {
                (Role::Producer, object)
            }
            object => (Role::Worker, object),
        };
        self.check_blob(caller, "put_blob", name, need).await
    }

    /// Checks a settlement before its outputs are replaced by a list, which hides them from the check of its command.
    pub(super) async fn check_settlement(
        &self,
        caller: &RequestContext,
        settle: &Settle,
    ) -> Result<(), Error> {
        let needs = Vec::from_iter(needs::of_settlement(settle));
        let checker = self.checker(caller, "settle", &needs).await?;
        needs.iter().try_for_each(|need| checker.check(*need))
    }

    async fn check_blob(
        &self,
        caller: &RequestContext,
        operation: &'static str,
        name: &str,
        need: Need<'_>,
    ) -> Result<(), Error> {
        let mut checker = self.checker(caller, operation, &[need]).await?;
        checker.blob = Some(name);
        checker.check(need)
    }

    /// Returns a checker for these needs. Looks up the owner of each ID whose check depends on it.
    async fn checker<'a>(
        &self,
        caller: &'a RequestContext,
        operation: &'static str,
        needs: &[Need<'_>],
    ) -> Result<Checker<'a>, Error> {
        let (mut owners, mut missing) = (HashMap::new(), HashSet::new());
        for &(role, object) in needs {
            if let Object::Id(id) = object
                && caller.may(role, Scope::Any)
                && !caller.may(role, Scope::All)
            {
                match self.owners.get(id) {
                    Some(owner) => drop(owners.insert(id, owner)),
                    None => drop(missing.insert(id)),
                }
            }
        }
        let look_up = async {
            for ids in Vec::from_iter(missing).chunks(limits::PAGE_MAX as usize) {
                for (id, owner) in ids.iter().zip(self.look_up(caller, ids).await?) {
                    let owner = match (id, owner) {
                        (_, None) => continue,
                        (ObjectId::Session(_), Some(worker)) => client_of(&worker).into(),
                        (_, Some(queue)) => queue,
                    };
                    self.owners.insert(*id, Arc::clone(&owner));
                    owners.insert(*id, owner);
                }
            }
            Ok::<_, Error>(())
        };
        tokio::time::timeout(caller.timeout, look_up).await.map_err(|_| {
            let detail = "the IDs of the request were not looked up in time, and it was not executed; retry it";
            Error::new(Code::DeadlineExceeded, detail)
        })??;
        Ok(Checker {
            caller,
            operation,
            owners,
            blob: None,
        })
    }

    /// Returns the answer to [`Query::Owners`]. gRPC has no such query, so a sidecar queries each job and batch separately. It
    /// cannot look up leases and sessions, and knows only those that `remember` has stored.
    async fn look_up(
        &self,
        caller: &RequestContext,
        ids: &[ObjectId],
    ) -> Result<Vec<Option<Arc<str>>>, Error> {
        let ask = |query| self.service.query(caller, query);
        if self.service.client().is_none() {
            return ask(Query::Owners { ids: ids.to_vec() }).await?.owners();
        }
        let mut owners = Vec::new();
        for &id in ids {
            let answer = match id {
                ObjectId::Job(job) => ask(Query::Job { job }).await,
                ObjectId::Batch(batch) | ObjectId::Join(batch) => ask(Query::Batch { batch }).await,
                ObjectId::Lease(_) | ObjectId::Session(_) => Err(Error::not_found("")),
            };
            owners.push(match answer {
                Ok(Answer::Job(job)) => Some(job.queue.as_str().into()),
                Ok(Answer::Batch(batch)) => {
                    let join = batch.join_queue.filter(|_| matches!(id, ObjectId::Join(_)));
                    Some(join.unwrap_or(batch.queue).as_str().into())
                }
                Err(error) if error.code != Code::NotFound => return Err(error),
                _ => None,
            });
        }
        Ok(owners)
    }

    /// Checks a command. A denied settlement does not fail the command, and is returned with its index.
    async fn check_command(
        &self,
        caller: &RequestContext,
        command: &Command,
    ) -> Result<Vec<(usize, Error)>, Error> {
        let settle = match command {
            Command::Settle { settle, .. } => &settle[..],
            _ => &[],
        };
        let mut needs = vec![needs::of_command(command)];
        needs.extend(needs::of_parts(command));
        let whole = needs.len();
        needs.extend(settle.iter().flat_map(needs::of_settlement));
        let checker = self.checker(caller, operation(command), &needs).await?;
        needs[..whole]
            .iter()
            .try_for_each(|need| checker.check(*need))?;
        if let Command::Enqueue { queue, jobs, .. } = command {
            jobs.iter()
                .try_for_each(|job| checker.check_child(queue, job))?;
        }
        let denied = settle.iter().enumerate().filter_map(|(index, settle)| {
            let checked = needs::of_settlement(settle).try_for_each(|need| checker.check(need));
            Some((index, checked.err()?))
        });
        Ok(denied.collect())
    }

    async fn checked_execute(
        &self,
        caller: &RequestContext,
        mut command: Command,
    ) -> Result<Reply, Error> {
        if let Command::PutPipeline { pipeline, spec } = &mut command {
            // This fills in the default queues, for which the caller needs a role too.
            caller.require("put_pipeline", Role::Operator, (&*pipeline).into())?;
            spec.check(pipeline)?;
        }
        let denied = self.check_command(caller, &command).await?;
        self.streams.iter().try_for_each(|it| it.check(caller))?;
        match &mut command {
            Command::Settle { settle, then } => {
                for (index, _) in &denied {
                    settle[*index].lease = NO_LEASE;
                }
                if let Some(request) = then {
                    request.worker = qualified(caller, &request.worker);
                }
            }
            Command::OpenSession { worker, .. } => *worker = qualified(caller, worker),
            // The caller must already be able to see the worker. Otherwise, quarantining another team's worker in the caller's
            // queue would make that worker visible.
            Command::QuarantineWorker { worker, .. } | Command::ReleaseWorker { worker, .. }
                if !caller.may(Role::Reader, Scope::All) =>
            {
                *worker = self.visible_worker(caller, worker).await?.name;
            }
            _ => {}
        }
        let (role, operation) = (needs::of_command(&command).0, operation(&command));
        let objects = caller.is_audited(role).then(|| objects(&command));
        let execute = messaging::execute(Side::Api, &*self.service, caller, command);
        let mut reply = caller
            .audited(operation, role, objects.unwrap_or_default(), execute)
            .await?;
        if let Reply::Settled { outcomes, .. } = &mut reply {
            for (index, error) in denied {
                if let Some(outcome) = outcomes.get_mut(index) {
                    *outcome = Err(error);
                }
            }
        }
        if !caller.may(Role::Worker, Scope::All) {
            self.remember(caller, &reply);
        }
        Ok(reply)
    }

    /// Stores the owners of the session and the leases in a reply.
    fn remember(&self, caller: &RequestContext, reply: &Reply) {
        let (session, leases) = match reply {
            Reply::Session(session) => (*session, &[][..]),
            Reply::Settled {
                leased: Some((session, leases)),
                ..
            } => (*session, &leases[..]),
            _ => return,
        };
        if session != SessionId::NONE {
            self.owners
                .insert(ObjectId::Session(session), client_name(caller).into());
        }
        for lease in leases {
            self.owners
                .insert(ObjectId::Lease(lease.id), lease.queue.as_str().into());
        }
    }

    /// Checks the queues of a wait for work, and gives it the worker that a request for work would have.
    async fn check_wait(&self, caller: &RequestContext, query: &mut Query) -> Result<(), Error> {
        let operation = query.operation();
        let Query::WaitForWork {
            queues,
            worker,
            session,
            ..
        } = query
        else {
            return Ok(());
        };
        for queue in &*queues {
            caller.require(operation, Role::Reader, queue.into())?;
        }
        *worker = qualified(caller, worker);
        if !caller.may(Role::Worker, Scope::All) {
            // The session of another client is ignored, like one that has expired.
            let need = session.and_then(needs::of_session);
            let owners = self
                .checker(caller, operation, need.as_slice())
                .await?
                .owners;
            let owner = |id| owners.get(&ObjectId::Session(id)).map(|it| &**it);
            session.take_if(|id| owner(*id) != Some(client_name(caller)));
        }
        Ok(())
    }

    async fn checked_query(
        &self,
        caller: &RequestContext,
        mut query: Query,
    ) -> Result<Answer, Error> {
        self.check_wait(caller, &mut query).await?;
        let (need @ (role, object), operation) = (needs::of_query(&query), query.operation());
        self.checker(caller, operation, &[need])
            .await?
            .check(need)?;
        let object = object.to_string();
        caller
            .audited(operation, role, object, self.visible(caller, query))
            .await
    }

    /// Executes a query, and returns the part of its answer that the caller may read.
    async fn visible(&self, caller: &RequestContext, query: Query) -> Result<Answer, Error> {
        if caller.may(Role::Reader, Scope::All) {
            return self.service.query(caller, query).await;
        }
        check::query(&query)?;
        let may_read = |name: &Name| caller.may(Role::Reader, name.into());
        macro_rules! page {
            ($list:ident $content:ident $key:ident, $after:expr, $limit:expr, $show:expr $(, $field:ident: $value:expr)?) => {{
                let len = limits::page_len($limit);
                let fetch = |after| async move {
                    let query = Query::$list {
                        after,
                        limit: limits::PAGE_MAX,
                        $($field: $value,)?
                    };
                    self.service.query(caller, query).await?.$content()
                };
                let page = visible_page(($after, len), fetch, $show, |it| it.$key.to_owned());
                let (items, next) = page.await?;
                Answer::$list(items, next)
            }};
        }
        Ok(match query {
            Query::Queues { after, limit } => {
                page!(Queues queues name, after, limit, |it| may_read(&it.name))
            }
            Query::Batches { after, limit } => {
                page!(Batches batches id, after, limit, |it| may_read(&it.queue))
            }
            Query::Schedules { after, limit } => {
                page!(Schedules schedules name, after, limit, |it| may_read(&it.name))
            }
            Query::Pipelines { after, limit } => {
                page!(Pipelines pipelines name, after, limit, |it| may_read(&it.name))
            }
            Query::Workers {
                after,
                limit,
                queue: None,
            } => {
                page!(Workers workers name, after, limit, |it| redact(caller, it), queue: None)
            }
            // The caller may read the queue, and therefore see each of its workers.
            query @ Query::Workers { .. } => {
                let (mut workers, next) = self.service.query(caller, query).await?.workers()?;
                workers.retain_mut(|it| redact(caller, it));
                Answer::Workers(workers, next)
            }
            Query::Worker { worker } => {
                Answer::Worker(Box::new(self.visible_worker(caller, &worker).await?))
            }
            query => self.service.query(caller, query).await?,
        })
    }

    /// Returns a worker that the caller may see. A client can name its own workers without the suffix `@client`.
    async fn visible_worker(
        &self,
        caller: &RequestContext,
        name: &Arc<str>,
    ) -> Result<WorkerView, Error> {
        let mut names = vec![qualified(caller, name), Arc::clone(name)];
        names.dedup();
        for worker in names {
            match self.service.query(caller, Query::Worker { worker }).await {
                Ok(answer) => {
                    let mut view = answer.worker()?;
                    if redact(caller, &mut view) {
                        return Ok(view);
                    }
                }
                Err(error) if error.code == Code::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        bail!(
            NotFound,
            "there is no worker {name:?} in the queues that {} may read; use a name from the list of workers",
            caller.principal.0
        )
    }

    async fn checked_renew(
        &self,
        caller: &RequestContext,
        mut renewal: Renewal,
    ) -> Result<Renewed, Error> {
        caller.require("heartbeat", Role::Worker, Scope::Any)?;
        check::renewal(&mut renewal)?;
        let need = |lease: &LeaseId| (Role::Worker, Object::Id(ObjectId::Lease(*lease)));
        let session = needs::of_session(renewal.session);
        let needs = Vec::from_iter(renewal.leases.iter().map(need).chain(session));
        let checker = self.checker(caller, "heartbeat", &needs).await?;
        session.map_or(Ok(()), |session| checker.check(session))?;
        let (leases, ended): (Vec<_>, Vec<_>) = renewal
            .leases
            .iter()
            .partition(|lease| checker.check(need(lease)).is_ok());
        renewal.leases = leases;
        if renewal.session == SessionId::NONE {
            // Without a session, the leader accepts progress for all leases of the session that holds the listed lease. The
            // caller was checked only for the listed one.
            let listed = renewal.leases.first();
            renewal.progress.retain(|(lease, _)| Some(lease) == listed);
        }
        let mut renewed = self.service.renew(caller, renewal).await?;
        renewed.ended.extend(ended);
        Ok(renewed)
    }
}

// The checks are boxed, so that the futures of callers without roles stay small.
#[async_trait]
impl QueueService for Authorized {
    // An `async fn` would allocate a second future for each command, even without a roles file.
    fn execute<'service, 'caller, 'future>(
        &'service self,
        caller: &'caller RequestContext,
        command: Command,
    ) -> futures::future::BoxFuture<'future, Result<Reply, Error>>
    where
        'service: 'future,
        'caller: 'future,
        Self: 'future,
    {
        if caller.permissions.is_none() && !caller.is_audited(needs::of_command(&command).0) {
            return messaging::execute(Side::Api, &*self.service, caller, command);
        }
        Box::pin(self.checked_execute(caller, command))
    }

    async fn query(&self, caller: &RequestContext, query: Query) -> Result<Answer, Error> {
        if caller.permissions.is_none() && !caller.is_audited(Role::Reader) {
            return self.service.query(caller, query).await;
        }
        Box::pin(self.checked_query(caller, query)).await
    }

    async fn renew(&self, caller: &RequestContext, renewal: Renewal) -> Result<Renewed, Error> {
        if caller.may(Role::Worker, Scope::All) {
            return self.service.renew(caller, renewal).await;
        }
        Box::pin(self.checked_renew(caller, renewal)).await
    }

    async fn open_stream(
        &self,
        caller: &RequestContext,
        queue: Option<Name>,
    ) -> Result<u64, Error> {
        caller.require_writer("open_stream")?;
        let stream = self.service.open_stream(caller, queue).await?;
        self.streams.iter().for_each(|it| it.insert(stream, caller));
        Ok(stream)
    }

    async fn cluster(&self) -> Result<ClusterInfo, Error> {
        self.service.cluster().await
    }

    fn known_level(&self) -> u16 {
        self.service.known_level()
    }
}
