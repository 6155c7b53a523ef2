//! The service that a sidecar offers to its application.
//!
//! The sidecar renews the sessions that the application opens through it, as long as there is proof that the application is
//! alive. Its responses state how long the application may act as leader, and the application may rely on that. So the sidecar
//! ends no session before that time has passed, unless the application has exited or has confirmed that it has stopped.

use super::app_monitor::{AppLiveness, AppMonitor};
use crate::election::SessionManager;
use crate::machine::{Answer, Campaigned, Command, OpenedSession, Query, Renewal, Renewed, Reply};
use crate::service::{
    ClusterInfo, ElectionService, Executed, Observation, RequestContext, with_timeout,
};
use async_trait::async_trait;
use futures::StreamExt as _;
use quorate_core::clock;
use quorate_core::error::{Error, Kind};
use quorate_core::types::Name;
use std::sync::Arc;
use std::time::Duration;

/// Time between two checks for sessions or leaderships that must end.
const CHECK_EVERY: Duration = Duration::from_secs(1);
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// Timeout of a request that ends a leadership.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct SidecarService {
    pub(super) sessions: Arc<SessionManager>,
    pub(super) app: Arc<AppMonitor>,
}

impl SidecarService {
    /// Ends the application's sessions when it exits, and revokes its leaderships when its health check fails.
    pub(super) async fn run(self: Arc<Self>) {
        let mut liveness = self.app.liveness();
        loop {
            let now = *liveness.borrow_and_update();
            let is_done = match now {
                AppLiveness::Gone => self.close_all().await,
                AppLiveness::Failing => self.revoke_all().await,
                AppLiveness::Proven | AppLiveness::Unproven | AppLiveness::Stopping => true,
            };
            // The check is repeated even after a success, because requests in flight may open more sessions.
            let pause = if is_done { CHECK_EVERY } else { RETRY_AFTER };
            // `changed` cannot fail, because the sender lives as long as `self`.
            let _ = tokio::time::timeout(pause, liveness.changed()).await;
        }
    }

    /// Closes all sessions, and returns whether this has succeeded.
    async fn close_all(&self) -> bool {
        let mut is_done = true;
        for session in self.sessions.all() {
            is_done &= self.sessions.close(&session).await.is_ok();
        }
        is_done
    }

    /// Revokes all leaderships, and returns whether this has succeeded. They end when their leases expire.
    async fn revoke_all(&self) -> bool {
        let mut is_done = true;
        let sessions = self.sessions.all();
        let leases = sessions.iter().flat_map(|session| session.leases());
        for lease in leases.filter(|lease| !lease.is_over()) {
            let command = Command::Revoke {
                election: lease.election.clone(),
                token: Some(lease.token),
                reason: "its health check failed".into(),
            };
            match self.end_leadership(command).await {
                Err(error) if error.outcome != Kind::Rejected => {
                    tracing::warn!(%error, election = %lease.election, "a leadership was not revoked; retrying");
                    is_done = false;
                }
                // The leadership is revoked, or it has already ended.
                _ => lease.revoke(),
            }
        }
        is_done
    }

    async fn end_leadership(&self, command: Command) -> Result<Executed, Error> {
        let service = &self.sessions.service;
        service
            .execute(&with_timeout(REQUEST_TIMEOUT), command)
            .await
    }

    /// Asks the application to drain, and ends each session when the application no longer relies on it.
    pub(super) async fn stop(&self) {
        self.app.begin_stop().await;
        let mut ends = Vec::new();
        for session in self.sessions.all() {
            for lease in session.leases() {
                let was_over = lease.is_over();
                lease.revoke();
                // Renewals of the session do not extend a leadership that has ended.
                let until = if was_over {
                    lease.relied_on_until()
                } else {
                    session.lease_relied_on_until(&lease)
                };
                let left = until.saturating_duration_since(clock::boottime());
                if left.is_zero() || !self.app.drain(&lease.election, lease.token, left).await {
                    continue;
                }
                session.release(lease.token);
                // Resigning lets a successor be elected before the session ends.
                let command = Command::Resign {
                    election: lease.election.clone(),
                    session: session.id,
                    token: lease.token,
                    candidate: None,
                };
                if let Err(error) = self.end_leadership(command).await {
                    tracing::debug!(%error, election = %lease.election, "a leadership was not released; it ends with its session");
                }
            }
            ends.push((session.relied_on_until(), session));
        }
        // A session that ends soon does not wait for the others.
        ends.sort_by_key(|(until, _)| *until);
        for (until, session) in ends {
            self.app.gone_or(until).await;
            // If this fails, the session expires.
            let _ = self.sessions.close(&session).await;
        }
        self.sessions.flush().await;
    }

    /// If a command of the application ends a session, a candidacy or a leadership, ends the affected leases locally. This must
    /// happen before the command is sent. The application has stopped acting on these leases before it sent the command.
    fn end_affected_leases(&self, command: &Command) {
        let session = match command {
            Command::CloseSession { session }
            | Command::Resign { session, .. }
            | Command::Drained { session, .. }
            | Command::Leave { session, .. } => self.sessions.get(*session),
            _ => None,
        };
        let Some(session) = session else { return };
        match command {
            Command::CloseSession { .. } => session.stopped(),
            Command::Resign { token, .. } | Command::Drained { token, .. } => {
                session.release(*token);
            }
            Command::Leave {
                election,
                candidate,
                candidacy,
                ..
            } => session.leave((election.clone(), candidate.clone()), *candidacy),
            _ => {}
        }
    }
}

#[async_trait]
impl ElectionService for SidecarService {
    async fn execute(&self, caller: &RequestContext, command: Command) -> Result<Executed, Error> {
        self.end_affected_leases(&command);
        let sent = clock::boottime();
        let service = &self.sessions.service;
        let executed = service.execute(caller, command.clone()).await?;
        let (id, terms, opened) = match &executed.reply {
            Reply::Session(OpenedSession { session, terms }) => (*session, *terms, true),
            Reply::Campaigned(reply) => (reply.session, reply.terms, reply.opened),
            _ => return Ok(executed),
        };
        let session = self.sessions.adopt(id, terms);
        if opened && !executed.replayed {
            // The response that opens a session also counts as its first renewal.
            session.rely_on(sent + terms.holder_validity());
        }
        if let (Reply::Campaigned(campaigned), Command::Campaign(campaign)) =
            (&executed.reply, command)
        {
            // A stored response may contain a leadership that has ended.
            let campaigned = Campaigned {
                token: campaigned.token.filter(|_| !executed.replayed),
                ..*campaigned
            };
            let key = (campaign.election, campaign.candidate);
            session.follow(&key, &campaigned, None);
        }
        Ok(executed)
    }

    async fn query(&self, caller: &RequestContext, query: Query) -> Result<Answer, Error> {
        self.sessions.service.query(caller, query).await
    }

    /// Renews sessions for the application, which may rely on the acknowledgement.
    async fn renew(&self, caller: &RequestContext, renewal: Renewal) -> Result<Renewed, Error> {
        let sent = clock::boottime();
        let renewed = self.sessions.service.renew(caller, renewal).await?;
        self.sessions.probe.record_contact(sent);
        for live in &renewed.live {
            if let Some(session) = self.sessions.get(live.session) {
                session.renewed_by_app(sent + live.terms.holder_validity());
                if session.apply_acknowledgement(sent, live, &renewed.elections) {
                    session.nudge();
                }
            }
        }
        for ended in &renewed.ended {
            self.sessions.forget(*ended);
        }
        Ok(renewed)
    }

    async fn observe(
        &self,
        caller: &RequestContext,
        election: Name,
        after: Option<u64>,
        state: bool,
    ) -> Result<Observation, Error> {
        let observation = self.sessions.observe(caller, election, after, state);
        let observation = observation.await?;
        let stream = self.app.stream();
        Ok(observation
            .inspect(move |_| {
                let _stream = &stream;
            })
            .boxed())
    }

    async fn open_stream(
        &self,
        caller: &RequestContext,
        election: Option<Name>,
    ) -> Result<u64, Error> {
        self.sessions.service.open_stream(caller, election).await
    }

    async fn cluster(&self) -> Result<ClusterInfo, Error> {
        self.sessions.service.cluster().await
    }
}
