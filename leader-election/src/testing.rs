//! Elections for unit tests: a real replica in memory, and faults that a test injects.
//!
//! With `#[tokio::test(start_paused = true)]`, leases follow the paused clock, so a test does not wait for them to expire. The
//! [crate documentation](crate#test-your-code) has an example.

use crate::machine::{Answer, Command, Query, Renewal, Renewed};
use crate::service::{ClusterInfo, ElectionService, Executed, RequestContext};
use crate::{Code, Election, Error, Name, Observation};
use async_trait::async_trait;
use futures::StreamExt as _;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::watch;

/// A cluster in memory. Its methods panic if a name is invalid.
#[derive(Debug)]
pub struct Cluster {
    replica: Election,
    faults: watch::Sender<Faults>,
}

/// The candidates that each fault affects.
#[derive(Debug, Default)]
struct Faults {
    disconnected: BTreeSet<Name>,
    loses_response: BTreeSet<Name>,
}

fn name(text: &str) -> Name {
    Name::new(text).unwrap_or_else(|error| panic!("{error}"))
}

impl Cluster {
    /// Starts a cluster. If the future is dropped, the cluster stops.
    pub async fn start() -> Self {
        let replica = Election::in_memory().await;
        Self {
            replica: replica.expect("a replica in memory needs no file and no port"),
            faults: watch::Sender::default(),
        }
    }

    /// Returns the handle of a separate process with this candidate ID.
    pub fn process(&self, candidate: &str) -> Election {
        let link = Link {
            service: self.replica.service(),
            candidate: name(candidate),
            faults: self.faults.clone(),
        };
        let election = Election::from_service(Arc::new(link)).candidate(candidate);
        election.expect("the name was checked above")
    }

    /// Revokes the leadership of an election, as an operator can. The leader loses it with
    /// [`LostReason::Revoked`](crate::LostReason::Revoked). If the future is dropped, this may still happen.
    ///
    /// # Errors
    /// `not_found` if the election does not exist.
    pub async fn revoke(&self, election: &str) -> Result<(), Error> {
        let command = Command::Revoke {
            election: name(election),
            token: None,
            reason: "a test".into(),
        };
        let (service, caller) = (self.replica.service(), RequestContext::default());
        service.execute(&caller, command).await.map(drop)
    }

    /// Disconnects a process. Its requests time out, and it loses its leaderships with
    /// [`LostReason::Expired`](crate::LostReason::Expired).
    pub fn disconnect(&self, candidate: &str) {
        self.faults
            .send_if_modified(|faults| faults.disconnected.insert(name(candidate)));
    }

    /// Connects a process again.
    pub fn reconnect(&self, candidate: &str) {
        self.faults
            .send_if_modified(|faults| faults.disconnected.remove(&name(candidate)));
    }

    /// Drops the response to the next command of a process. The command is executed, but [`Election::transfer`] and
    /// [`Election::configure`] fail with `outcome_unknown`. Campaigns and resignations are retried.
    pub fn lose_next_response(&self, candidate: &str) {
        self.faults
            .send_if_modified(|faults| faults.loses_response.insert(name(candidate)));
    }
}

/// The connection of one process.
#[derive(Clone)]
struct Link {
    service: Arc<dyn ElectionService>,
    candidate: Name,
    faults: watch::Sender<Faults>,
}

impl Link {
    async fn until(&self, is_connected: bool) {
        let holds = |faults: &Faults| faults.disconnected.contains(&self.candidate) != is_connected;
        // The channel cannot close, because `self` holds a sender.
        let _ = self.faults.subscribe().wait_for(holds).await;
    }

    async fn connect(&self, caller: &RequestContext) -> Result<&dyn ElectionService, Error> {
        match tokio::time::timeout(caller.timeout, self.until(true)).await {
            Ok(()) => Ok(&*self.service),
            Err(_) => Err(Error::new(
                Code::NoQuorum,
                "the test has disconnected this process",
            )),
        }
    }
}

#[async_trait]
impl ElectionService for Link {
    async fn execute(&self, caller: &RequestContext, command: Command) -> Result<Executed, Error> {
        let executed = self.connect(caller).await?.execute(caller, command).await?;
        let is_lost = |faults: &mut Faults| faults.loses_response.remove(&self.candidate);
        if self.faults.send_if_modified(is_lost) {
            return Err(Error::new(
                Code::OutcomeUnknown,
                "the test has lost the response",
            ));
        }
        Ok(executed)
    }

    async fn query(&self, caller: &RequestContext, query: Query) -> Result<Answer, Error> {
        self.connect(caller).await?.query(caller, query).await
    }

    async fn renew(&self, caller: &RequestContext, renewal: Renewal) -> Result<Renewed, Error> {
        self.connect(caller).await?.renew(caller, renewal).await
    }

    async fn observe(
        &self,
        caller: &RequestContext,
        election: Name,
        after: Option<u64>,
        state: bool,
    ) -> Result<Observation, Error> {
        let (service, link) = (self.connect(caller).await?, self.clone());
        let observation = service.observe(caller, election, after, state).await?;
        let disconnected = async move { link.until(false).await };
        Ok(observation.take_until(disconnected).boxed())
    }

    async fn open_stream(
        &self,
        caller: &RequestContext,
        election: Option<Name>,
    ) -> Result<u64, Error> {
        self.service.open_stream(caller, election).await
    }

    async fn cluster(&self) -> Result<ClusterInfo, Error> {
        self.service.cluster().await
    }
}
