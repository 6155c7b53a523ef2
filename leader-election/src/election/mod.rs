//! [`Election`], the Rust library. It works the same with a cluster, with a store, with a replica in this process, and in memory.

mod campaign;
mod candidacy;
mod embedded;
mod guard;
mod lease;
mod runtimes;
mod session;
mod session_manager;
mod spans;

pub use campaign::Campaign;
pub use guard::{Guard, Lost, LostReason};
#[cfg(feature = "server")]
pub(crate) use session::renewal_interval;
pub(crate) use session_manager::SessionManager;

use crate::machine::{
    Answer, Command, Done, ElectionPage, ElectionView, Query, Reply, Settings, TransferStarted,
    limits,
};
#[cfg(feature = "node")]
use crate::node::ElectionNode;
use crate::service::{ElectionService, Observation, RequestContext, with_timeout};
use crate::store;
#[cfg(feature = "client")]
use crate::{ClientConfig, client::Client};
use futures::{StreamExt as _, stream};
use quorate_core::background::BLOCKED_MAX;
use quorate_core::error::{Error, Kind};
use quorate_core::store::LeaseStore;
use quorate_core::types::{FencingToken, Name};
use session_manager::OwnSession;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The default length of a session. If a process dies, another candidate leads after about this time.
const TTL: Duration = Duration::from_secs(2);

/// A handle on leader election. Clones are cheap and share one session, so that one renewal covers all their candidacies.
///
/// Each request is retried within the [timeout](Election::timeout). After that time, it fails with `no_quorum`,
/// `deadline_exceeded` or `outcome_unknown`, and [`Error::outcome`](Error#structfield.outcome) shows whether it may have been
/// executed. An invalid name is an `invalid_argument`. After [`Election::shutdown`], each request fails with `stopped`.
#[derive(Clone)]
pub struct Election {
    timeout: Duration,
    candidate: Name,
    sessions: Arc<SessionManager>,
    own: Arc<OwnSession>,
    /// Whether the application has set the timeout, which then also limits the wait for the start of an embedded replica.
    #[cfg_attr(
        not(feature = "node"),
        allow(dead_code, reason = "only a replica waits")
    )]
    has_own_timeout: bool,
    #[cfg(feature = "node")]
    pub(crate) node: Option<ElectionNode>,
}

impl std::fmt::Debug for Election {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Election").finish_non_exhaustive()
    }
}

impl Election {
    /// Uses the cluster with these API addresses, which are separated by commas. Connects with the first call. Must be called
    /// within a tokio runtime.
    ///
    /// # Errors
    /// `invalid_argument` if there is no address, or if one is malformed.
    #[cfg(feature = "client")]
    pub fn connect(servers: &str) -> Result<Self, Error> {
        Self::connect_with(&ClientConfig::servers(servers))
    }

    /// Works like [`Election::connect`], with a token or certificates.
    ///
    /// # Errors
    /// `invalid_argument` if an address or a certificate cannot be used.
    #[cfg(feature = "client")]
    pub fn connect_with(config: &ClientConfig) -> Result<Self, Error> {
        Ok(Self::from_service(Arc::new(Client::new(config)?)))
    }

    /// Uses a store instead of a cluster. `url` is `kubernetes`, `kubernetes://NAMESPACE` or `postgres://USER@HOST/DATABASE`, and
    /// needs the feature of the same name. Connects with the first call. The default [TTL](Election::ttl) is 10 s.
    ///
    /// A store supports no priorities, transfers or settings. These fail with `unimplemented`.
    ///
    /// # Errors
    /// `invalid_argument` if the URL is not valid, or if its feature is missing.
    #[cfg(any(feature = "kubernetes", feature = "postgres"))]
    pub fn with_store(url: &str) -> Result<Self, Error> {
        Ok(Self::from_store(store::open(url, None)?))
    }

    /// Works like [`Election::with_store`], with the password in a file. Each new connection reads the file again.
    ///
    /// # Errors
    /// Those of [`Election::with_store`]; `invalid_argument` if the file cannot be read.
    #[cfg(feature = "postgres")]
    pub fn with_store_password(url: &str, file: &std::path::Path) -> Result<Self, Error> {
        Ok(Self::from_store(store::open(url, Some(file))?))
    }

    /// Uses any store.
    #[doc(hidden)]
    pub fn from_store(store: Arc<dyn LeaseStore>) -> Self {
        Self::from_service(Arc::new(store::StoreService::new(store))).ttl(store::TTL)
    }

    /// Uses any implementation of the service.
    #[doc(hidden)]
    pub fn from_service(service: Arc<dyn ElectionService>) -> Self {
        let (_, is_active) = watch::channel(true);
        let sessions = SessionManager::new(service, is_active);
        Self::with_sessions(Arc::new(sessions), default_candidate_id())
    }

    /// Returns a handle that shares these sessions.
    pub(crate) fn with_sessions(sessions: Arc<SessionManager>, candidate: Name) -> Self {
        Self {
            sessions,
            own: OwnSession::new(TTL, BLOCKED_MAX),
            timeout: RequestContext::default().timeout,
            has_own_timeout: false,
            candidate,
            #[cfg(feature = "node")]
            node: None,
        }
    }

    /// Sets the length of the session, from 500 ms to one hour. If this process dies, another candidate leads after this time.
    /// Default: 2 s, or 10 s with a store. The new handle and its clones share a separate session.
    #[must_use]
    pub fn ttl(self, ttl: Duration) -> Self {
        Self {
            own: OwnSession::new(ttl, self.own.blocked_max),
            ..self
        }
    }

    /// Sets the time for which the tokio runtime of a campaign or guard may be blocked. After this time, the session is no longer
    /// renewed, so that a hung process loses its leaderships. Default: 5 minutes. The new handle and its clones share a separate
    /// session.
    #[must_use]
    pub fn blocked_max(self, blocked_max: Duration) -> Self {
        Self {
            own: OwnSession::new(self.own.ttl, blocked_max),
            ..self
        }
    }

    /// Sets the ID of this process as a candidate, which is unique within an election. Default: the host name, the process ID
    /// and a random number.
    ///
    /// # Errors
    /// It is not a valid name.
    pub fn candidate(self, id: &str) -> Result<Self, Error> {
        Ok(Self {
            candidate: Name::new(id)?,
            ..self
        })
    }

    /// Sets the timeout of a request, including retries. Default: 10 s, which with an embedded replica begin only after its
    /// wait for the start of the others. A timeout that is set here includes that wait. A campaign has [its own](Campaign::timeout).
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self.has_own_timeout = true;
        self
    }

    /// Returns the service, for operations that have no method here.
    #[doc(hidden)]
    pub fn service(&self) -> Arc<dyn ElectionService> {
        Arc::clone(&self.sessions.service)
    }

    /// Returns the ID of this process as a candidate, as a [`Leadership`](crate::Leadership) names it.
    pub fn candidate_id(&self) -> &Name {
        &self.candidate
    }

    /// Returns a campaign for an election. Awaiting it waits until this process leads, also during an outage.
    pub fn campaign(&self, election: &str) -> Campaign {
        Campaign::new(self.clone(), election)
    }

    /// Observes an election. The stream returns its state and then every change, without gaps, even if connections or
    /// servers fail. This process need not be a candidate, and the election need not exist.
    ///
    /// It returns [`Observed::Unknown`](crate::Observed::Unknown) when the last known state may be stale: the
    /// cluster has not responded for 1.5 s, or the lease that this handle held in the election has expired. Rely on nothing
    /// until the next `State`. Dropping the future or the stream ends the observation.
    ///
    /// # Errors
    /// Those of [each request](Election).
    pub async fn observe(&self, election: &str) -> Result<Observation, Error> {
        let election = Name::new(election)?;
        self.wait_for_cluster().await?;
        let caller = self.caller();
        let begin = self.sessions.observe(&caller, election, None, false);
        let observation = self.until_stopped(Kind::Rejected, begin).await?;
        let next = |(handle, mut observation): (Self, Observation)| async move {
            let event = async { observation.next().await.transpose() };
            let event = handle.until_stopped(Kind::Rejected, event).await?;
            Ok(event.map(|event| (event, (handle, observation))))
        };
        Ok(stream::try_unfold((self.clone(), observation), next).boxed())
    }

    /// Returns the state of an election. An election that does not exist is vacant. The read is linearizable. Dropping the
    /// future has no effect.
    ///
    /// # Errors
    /// Those of [each request](Election).
    pub async fn get(&self, election: &str) -> Result<ElectionView, Error> {
        let election = Name::new(election)?;
        self.query(Query::Election { election }).await
    }

    /// Returns a page of the elections whose names begin with `prefix`. `page_token` is the `next` of the previous page.
    /// Dropping the future has no effect.
    ///
    /// # Errors
    /// Those of [each request](Election).
    pub async fn list(
        &self,
        prefix: &str,
        page_token: Option<Name>,
    ) -> Result<ElectionPage, Error> {
        self.query(Query::Elections {
            page_token,
            prefix: prefix.into(),
            page_size: limits::PAGE_MAX,
        })
        .await
    }

    /// Returns whether a token belongs to the current leadership. The read is linearizable. Dropping the future has no effect.
    ///
    /// # Errors
    /// Those of [each request](Election).
    pub async fn check(&self, election: &str, token: FencingToken) -> Result<bool, Error> {
        let election = Name::new(election)?;
        self.query(Query::Check { election, token }).await
    }

    /// Requests a transfer of leadership. The leader has the time `drain` to finish and to confirm, and then `to` leads. To see
    /// the end, observe the election after the returned revision. If the future is dropped, the transfer may still begin.
    ///
    /// # Errors
    /// `not_a_candidate` or `not_found`; those of [each request](Election).
    pub async fn transfer(
        &self,
        election: &str,
        to: &str,
        drain: Duration,
    ) -> Result<TransferStarted, Error> {
        let command = Command::Transfer {
            election: Name::new(election)?,
            to: Name::new(to)?,
            drain_ms: crate::millis(drain),
            token: None,
        };
        self.execute(command).await
    }

    /// Configures an election, or replaces its settings. `None` removes them. Begin with `Settings::default()`, and set its
    /// fields. If the future is dropped, the settings may still change.
    ///
    /// # Errors
    /// Those of [each request](Election).
    pub async fn configure(&self, election: &str, settings: Option<Settings>) -> Result<(), Error> {
        let election = Name::new(election)?;
        self.wait_for_replica().await?;
        let configure = Command::Configure { election, settings };
        self.execute::<Done>(configure).await.map(drop)
    }

    /// Stops this handle, all handles that share its connection, and the replica of [`Election::embedded`]. Their guards no longer
    /// lead, and other candidates can lead at once. Campaigns, observations and requests fail with `stopped`, now and later.
    ///
    /// If the future is dropped, other candidates may have to wait until the session expires, and the replica may run until the
    /// last handle is dropped.
    pub async fn shutdown(&self) {
        self.sessions.shutdown().await;
        #[cfg(feature = "node")]
        self.stop_replica().await;
    }

    /// Runs a call, unless the handle is shut down first. `interrupted` is the outcome that the error reports if the shutdown
    /// interrupts the call.
    async fn until_stopped<T>(
        &self,
        interrupted: Kind,
        call: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let stopped = &self.sessions.stopped;
        if stopped.is_cancelled() {
            return Err(Error::stopped());
        }
        tokio::select! {
            biased;
            () = stopped.cancelled() => Err(Error::stopped().outcome(interrupted)),
            result = call => result,
        }
    }

    async fn execute<T>(&self, command: Command) -> Result<T, Error>
    where
        T: TryFrom<Reply, Error = Error>,
    {
        self.wait_for_cluster().await?;
        let caller = self.caller();
        let call = self.sessions.service.execute(&caller, command);
        let executed = self.until_stopped(Kind::Unknown, call).await?;
        executed.reply.try_into()
    }

    async fn query<T>(&self, query: Query) -> Result<T, Error>
    where
        T: TryFrom<Answer, Error = Error>,
    {
        self.wait_for_cluster().await?;
        let caller = self.caller();
        let call = self.sessions.service.query(&caller, query);
        self.until_stopped(Kind::Rejected, call).await?.try_into()
    }

    fn caller(&self) -> RequestContext {
        with_timeout(self.timeout)
    }
}

/// Returns the default ID of a candidate. It contains a random number, because containers may share a host name and the process
/// ID 1.
fn default_candidate_id() -> Name {
    let host = quorate_core::system::host_name().to_ascii_lowercase();
    let is_valid = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-');
    let host = host.chars().map(|c| if is_valid(c) { c } else { '-' });
    let host: String = host
        .skip_while(|c| matches!(c, '.' | '-'))
        .take(64)
        .collect();
    let host = if host.is_empty() { "host" } else { &host };
    let (pid, random) = (std::process::id(), rand::random::<u32>());
    Name::new(&format!("{host}-{pid}-{random:08x}"))
        .expect("it begins with a letter or digit, contains only valid characters and is short")
}
