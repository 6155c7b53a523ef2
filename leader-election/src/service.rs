//! Leader election as an async service, which REST, gRPC, the Rust API and the sidecar use.

use crate::machine::{
    Answer, Change, Command, ElectionView, Leadership, Query, Renewal, Renewed, Reply,
};
use async_trait::async_trait;
use futures::stream::BoxStream;
use quorate_core::error::Error;
pub use quorate_core::service::{ClusterInfo, RequestContext};
use quorate_core::types::Name;
use std::sync::Arc;
use std::time::Duration;

/// Returns the default context of a request, with this timeout.
pub(crate) fn with_timeout(timeout: Duration) -> RequestContext {
    RequestContext {
        timeout,
        ..RequestContext::default()
    }
}

/// The outcome of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Executed {
    /// The response.
    pub reply: Reply,
    /// Whether this is the stored response to an earlier request with the same key. A leadership or session in it has **no
    /// validity until it is renewed**.
    pub replayed: bool,
}

/// An event of an *observation*, the stream of the changes of one election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Observed {
    /// The full state. It is the first event if no revision was given, if the history does not reach back to that revision, or
    /// if the revision belongs to another cluster. It is also sent after `Unknown`. An election that does not exist is vacant,
    /// and its `changed` is 0. To resume later, observe after the `revision` of this state.
    State(ElectionView),
    /// The next change. Its `previous` is the revision of the preceding change of the same election.
    Change(Arc<Change>),
    /// The last known state may be stale. Either the reporting process held the leader's lease and that lease expired,
    /// or the process has had no contact with the cluster for 1.5 s. The changes that were missed follow, and then the
    /// `State`. Only sidecars and the Rust library send it.
    Unknown,
}

impl Observed {
    /// Returns the revision up to which the observer has received all changes.
    pub fn revision(&self) -> Option<u64> {
        match self {
            Self::State(view) => Some(view.revision),
            Self::Change(change) => Some(change.revision),
            Self::Unknown => None,
        }
    }

    /// Returns its approximate memory in bytes.
    #[cfg(feature = "client")]
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::State(view) => view.bytes(),
            Self::Change(change) => change.bytes(),
            Self::Unknown => 0,
        }
    }

    /// Returns the leadership as of this revision.
    pub fn leader(&self) -> Option<&Leadership> {
        match self {
            Self::State(view) => view.leader.as_deref(),
            Self::Change(change) => change.leader.as_deref(),
            Self::Unknown => None,
        }
    }
}

/// The changes of one election, without gaps. Read them with `futures::StreamExt::next`. The stream ends after an error.
pub type Observation = BoxStream<'static, Result<Observed, Error>>;

/// The service of leader election. A replica in this process implements it, and so does the client of a cluster.
#[async_trait]
pub trait ElectionService: Send + Sync + 'static {
    /// Logs a command, and returns when it is synced on a majority and applied. [`RequestContext::wait`] is not used, because
    /// no command waits (see [`Command::Campaign`]). Rejects `Command::End`, which only the Raft leader may propose.
    async fn execute(&self, caller: &RequestContext, command: Command) -> Result<Executed, Error>;

    /// Executes a query. The result is linearizable.
    async fn query(&self, caller: &RequestContext, query: Query) -> Result<Answer, Error>;

    /// Renews sessions. The acknowledgement is valid from before the caller sent the renewal.
    async fn renew(&self, caller: &RequestContext, renewal: Renewal) -> Result<Renewed, Error>;

    /// Returns the changes of an election after a revision, or the present state and the changes after it. With `state`, the
    /// present state also follows the changes that were missed since the revision. The caller need not be a candidate, and
    /// the election need not exist.
    async fn observe(
        &self,
        caller: &RequestContext,
        election: Name,
        after: Option<u64>,
        state: bool,
    ) -> Result<Observation, Error>;

    /// Opens a client stream, within which commands have sequence numbers. The returned ID goes into `OpKey::Stream` with every
    /// command that must be executed at most once. `election` is the election that the first command names.
    async fn open_stream(
        &self,
        caller: &RequestContext,
        election: Option<Name>,
    ) -> Result<u64, Error>;

    /// Returns the state of this server in its cluster.
    async fn cluster(&self) -> Result<ClusterInfo, Error>;

    /// Whether each renewal of a leader is a write to a store, so that holders must not send more of them than they need.
    fn writes_renewals(&self) -> bool {
        false
    }

    /// Waits until the end of each leadership that has ended here is durable, so that the process can exit. The caller limits the
    /// wait. A cluster has nothing to wait for, because it reports only what it has committed.
    #[doc(hidden)]
    async fn flush(&self) {}
}
