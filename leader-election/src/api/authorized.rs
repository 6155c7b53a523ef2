//! The service behind REST and gRPC. It checks the roles of the caller, and writes to the audit log.
//!
//! A session belongs to no election, and its ID can be guessed. A client that has the role `candidate` only for some elections
//! may therefore use only the sessions that it has opened itself, as their *owner*. If it names a session that does not exist,
//! that session is not passed on to the service either, because another client may have opened it by the time the command is
//! applied.

use crate::check;
use crate::machine::{
    Answer, Campaigned, Command, ElectionPage, ElectionSummary, OpenedSession, Query, Renewal,
    Renewed, Reply, SessionId, limits,
};
use crate::service::{ClusterInfo, ElectionService, Executed, Observation, RequestContext};
use async_trait::async_trait;
use quorate_core::access::{Owners, Role, Scope, StreamOwners, visible_page};
use quorate_core::error::{Code, Error};
use quorate_core::trace::Span;
use quorate_core::types::{Name, Principal};
use std::sync::Arc;

pub(super) struct Authorized {
    service: Arc<dyn ElectionService>,
    /// A sidecar cannot look up sessions, and knows only those that it has returned itself.
    is_sidecar: bool,
    /// A cache of the owner of each session.
    owners: Owners<SessionId>,
    streams: StreamOwners,
}

/// Returns the name of a command, the role that it needs for its election, and the session that it uses.
#[deny(
    clippy::wildcard_enum_match_arm,
    reason = "each new command needs a decision"
)]
fn needs(command: &Command) -> (&'static str, Role, Option<SessionId>) {
    match command {
        Command::OpenSession { .. } => ("open_session", Role::Candidate, None),
        Command::CloseSession { session } => ("close_session", Role::Candidate, Some(*session)),
        Command::Campaign(campaign) => ("campaign", Role::Candidate, campaign.session),
        Command::Resign { session, .. } => ("resign", Role::Candidate, Some(*session)),
        Command::Leave { session, .. } => ("leave", Role::Candidate, Some(*session)),
        Command::Drained { session, .. } => ("drained", Role::Candidate, Some(*session)),
        Command::Transfer { .. } => ("transfer", Role::Operator, None),
        Command::Revoke { .. } => ("revoke", Role::Operator, None),
        Command::ForceRelease { .. } => ("force_release", Role::Operator, None),
        Command::Configure { .. } => ("configure", Role::Operator, None),
        Command::End { .. } => ("end", Role::Admin, None),
        #[cfg(feature = "next-level")]
        Command::Mark { .. } => ("mark", Role::Admin, None),
    }
}

/// The error for a session of another client. Its code is `session_expired`, which makes a candidate open another session. A
/// candidate therefore also recovers after its client was renamed in the roles file.
fn not_own(session: SessionId) -> Error {
    let detail = format!(
        "session {session} has ended or belongs to another client; stop acting as leader, open a new session and campaign again"
    );
    Error::new(Code::SessionExpired, detail)
}

impl Authorized {
    pub(super) fn new(service: Arc<dyn ElectionService>, is_sidecar: bool) -> Self {
        let (owners, streams) = Default::default();
        Self {
            service,
            is_sidecar,
            owners,
            streams,
        }
    }

    /// Returns the answer to a query for owners.
    async fn look_up(
        &self,
        caller: &RequestContext,
        query: Query,
    ) -> Result<Vec<Option<Principal>>, Error> {
        if self.is_sidecar {
            return Ok(Vec::new());
        }
        self.service.query(caller, query).await?.try_into()
    }

    /// Returns those of these sessions that the caller may not use.
    async fn foreign(
        &self,
        caller: &RequestContext,
        operation: &str,
        sessions: &[SessionId],
    ) -> Result<Vec<SessionId>, Error> {
        if caller.may(Role::Candidate, Scope::All) {
            return Ok(Vec::new());
        }
        let is_missing = |session: &SessionId| self.owners.get(*session).is_none();
        let missing = Vec::from_iter(sessions.iter().copied().filter(is_missing));
        if !missing.is_empty() {
            let query = Query::Owners {
                sessions: missing.clone(),
            };
            for (session, owner) in missing.into_iter().zip(self.look_up(caller, query).await?) {
                if let Some(Principal(owner)) = owner {
                    self.owners.insert(session, owner);
                }
            }
        }
        let is_foreign = |session: &SessionId| match self.owners.get(*session) {
            Some(owner) if owner == caller.principal.0 => false,
            Some(_) => {
                caller.deny(
                    operation,
                    format_args!("session {session}"),
                    not_own(*session),
                );
                true
            }
            None => true,
        };
        Ok(sessions.iter().copied().filter(is_foreign).collect())
    }

    async fn check_session(
        &self,
        caller: &RequestContext,
        operation: &str,
        session: SessionId,
    ) -> Result<(), Error> {
        let foreign = self.foreign(caller, operation, &[session]).await?;
        foreign.first().map_or(Ok(()), |it| Err(not_own(*it)))
    }

    /// Whether a candidate revokes its own leadership, as a sidecar does when its application fails the health check.
    async fn revokes_itself(
        &self,
        caller: &RequestContext,
        command: &Command,
    ) -> Result<bool, Error> {
        let Command::Revoke {
            election,
            token: Some(token),
            ..
        } = command
        else {
            return Ok(false);
        };
        if !caller.may(Role::Candidate, election.into()) {
            return Ok(false);
        }
        let (election, token) = (election.clone(), *token);
        let owners = self
            .look_up(caller, Query::LeaderOwner { election, token })
            .await?;
        Ok(owners == [Some(caller.principal.clone())])
    }

    async fn checked_execute(
        &self,
        caller: &RequestContext,
        command: Command,
    ) -> Result<Executed, Error> {
        let (operation, role, session) = needs(&command);
        let scope = match command.election() {
            Some(election) => election.into(),
            None if role == Role::Candidate => Scope::Any,
            None => Scope::All,
        };
        if !caller.may(role, scope) && !self.revokes_itself(caller, &command).await? {
            return Err(caller.forbid(operation, role, scope));
        }
        if let Some(session) = session {
            self.check_session(caller, operation, session).await?;
        }
        if self.is_sidecar {
            self.streams.check(caller)?;
        }
        let object = match &command {
            Command::CloseSession { session } => format!("session {session}"),
            Command::Transfer { election, to, .. } => format!("{election}, {to}"),
            _ => scope.to_string(),
        };
        let execute = self.service.execute(caller, command);
        let executed = caller.audited(operation, role, object, execute).await?;
        if let Reply::Session(OpenedSession { session, .. })
        | Reply::Campaigned(Campaigned {
            session,
            opened: true,
            ..
        }) = executed.reply
            && caller.permissions.is_some()
        {
            self.owners.insert(session, Arc::clone(&caller.principal.0));
        }
        Ok(executed)
    }

    #[deny(
        clippy::wildcard_enum_match_arm,
        reason = "each new query needs a decision"
    )]
    async fn checked_query(&self, caller: &RequestContext, query: Query) -> Result<Answer, Error> {
        let (operation, role, scope) = match &query {
            Query::Election { election } => ("get", Role::Reader, election.into()),
            Query::Check { election, .. } => ("check", Role::Reader, election.into()),
            Query::History { election, .. } => ("observe", Role::Reader, election.into()),
            Query::Leaderships { election, .. } => (
                "list_leaderships",
                Role::Reader,
                election.as_ref().map_or(Scope::All, Scope::from),
            ),
            Query::Elections { .. } => ("list", Role::Reader, Scope::Any),
            Query::Session { .. } => ("get_session", Role::Candidate, Scope::Any),
            Query::Owners { .. } | Query::LeaderOwner { .. } => ("owners", Role::Admin, Scope::All),
        };
        let answer = self.visible(caller, query.clone());
        caller.authorized(operation, role, scope, answer).await
    }

    /// Executes a query, and returns the part of its answer that the caller may read.
    async fn visible(&self, caller: &RequestContext, query: Query) -> Result<Answer, Error> {
        check::query(&query)?;
        match query {
            Query::Session { session, .. } => {
                self.check_session(caller, "get_session", session).await?;
            }
            Query::Elections {
                page_token,
                prefix,
                page_size,
            } if !caller.may(Role::Reader, Scope::All) => {
                let len = if page_size == 0 {
                    limits::PAGE_DEFAULT
                } else {
                    page_size
                };
                let fetch = |page_token: Option<Name>| {
                    // Observers probe the cluster by listing one election (`ClusterProbe`). That query must keep its page size,
                    // because a node lets only such a page bypass its limit on large queries.
                    let is_probe = len == 1 && page_token.is_none();
                    let query = Query::Elections {
                        page_token,
                        prefix: Arc::clone(&prefix),
                        page_size: if is_probe { 1 } else { limits::PAGE_MAX },
                    };
                    async move {
                        let page =
                            ElectionPage::try_from(self.service.query(caller, query).await?)?;
                        Ok((page.items, page.next))
                    }
                };
                let show =
                    |item: &mut ElectionSummary| caller.may(Role::Reader, (&item.election).into());
                let key = |item: &ElectionSummary| item.election.clone();
                let (items, next) = visible_page((page_token, len), fetch, show, key).await?;
                return Ok(ElectionPage { items, next }.into());
            }
            _ => {}
        }
        self.service.query(caller, query).await
    }

    async fn checked_renew(
        &self,
        caller: &RequestContext,
        mut renewal: Renewal,
    ) -> Result<Renewed, Error> {
        caller.require("renew", Role::Candidate, Scope::Any)?;
        check::renewal(&renewal)?;
        for election in &renewal.elections {
            caller.require("renew", Role::Reader, election.into())?;
        }
        let foreign = self.foreign(caller, "renew", &renewal.sessions).await?;
        renewal
            .sessions
            .retain(|session| !foreign.contains(session));
        let mut renewed = match renewal.sessions.is_empty() {
            true => Renewed::default(),
            false => self.service.renew(caller, renewal).await?,
        };
        renewed.ended.extend(foreign);
        Ok(renewed)
    }
}

// The checks are boxed, so that the futures of callers without roles stay small.
#[async_trait]
impl ElectionService for Authorized {
    async fn execute(&self, caller: &RequestContext, command: Command) -> Result<Executed, Error> {
        if let Some(election) = command.election() {
            Span::current().set("quorate.election", || election.to_string());
        }
        if caller.permissions.is_none() && !caller.is_audited(needs(&command).1) {
            return self.service.execute(caller, command).await;
        }
        Box::pin(self.checked_execute(caller, command)).await
    }

    async fn query(&self, caller: &RequestContext, query: Query) -> Result<Answer, Error> {
        if caller.permissions.is_none() && !caller.is_audited(Role::Reader) {
            return self.service.query(caller, query).await;
        }
        Box::pin(self.checked_query(caller, query)).await
    }

    async fn renew(&self, caller: &RequestContext, renewal: Renewal) -> Result<Renewed, Error> {
        if caller.may(Role::Candidate, Scope::All) {
            return self.service.renew(caller, renewal).await;
        }
        Box::pin(self.checked_renew(caller, renewal)).await
    }

    async fn observe(
        &self,
        caller: &RequestContext,
        election: Name,
        after: Option<u64>,
        state: bool,
    ) -> Result<Observation, Error> {
        let observe = self.service.observe(caller, election.clone(), after, state);
        caller
            .authorized("observe", Role::Reader, (&election).into(), observe)
            .await
    }

    async fn open_stream(
        &self,
        caller: &RequestContext,
        election: Option<Name>,
    ) -> Result<u64, Error> {
        caller.require_writer("open_stream")?;
        let stream = self.service.open_stream(caller, election).await?;
        if self.is_sidecar {
            self.streams.insert(stream, caller);
        }
        Ok(stream)
    }

    async fn cluster(&self) -> Result<ClusterInfo, Error> {
        self.service.cluster().await
    }
}
