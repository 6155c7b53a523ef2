//! The elections and sessions in responses, and the changes that observers receive.
//!
//! None of these types contains the session of another client, because any client that knows a session can act for its
//! holder.

use super::{SessionId, Settings};
use quorate_core::types::{FencingToken, LogTime, Name};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// One change of one election.
///
/// Revisions grow, and `previous` makes a gap visible. Compare revisions only within one election, and with those of the
/// sessions of its candidates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Change {
    /// The revision of this change.
    pub revision: u64,
    /// The revision of the previous change of the same election. 0 for its first change, and for the first one after it
    /// was removed.
    pub previous: u64,
    /// The log time at which it happened.
    pub time: LogTime,
    /// The election.
    pub election: Name,
    /// The kind of the change.
    pub what: ChangeKind,
    /// The candidate that the change concerns. `None` for `Elected`, `Draining` and `Revoking`, which concern `leader`, and for
    /// changes of the election as a whole.
    pub candidate: Option<Name>,
    /// The reason for which a candidate left or a leadership ended.
    pub cause: Option<Cause>,
    /// The operator who ended a leadership by force, and the reason.
    #[serde(rename = "order")]
    pub operator: Option<OperatorAction>,
    /// The token of the leadership that ended.
    pub ended: Option<FencingToken>,
    /// The end of the lock delay. After this change, no leader is elected before this log time.
    pub locked_until: Option<LogTime>,
    /// The leadership after the change.
    pub leader: Option<Arc<Leadership>>,
}

/// A leadership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Leadership {
    /// The fencing token. It is 0 if a program that does not use Quorate holds the Lease in Kubernetes.
    pub token: FencingToken,
    /// The candidate that leads.
    pub candidate: Name,
    /// The candidate's metadata.
    pub metadata: Arc<str>,
    /// The candidate's priority.
    pub priority: u32,
    /// The log time at which it began.
    pub since: LogTime,
    /// The phase of the leadership.
    pub phase: Phase,
}

impl Leadership {
    /// Returns the token, if the leader has one.
    pub(crate) fn fencing_token(&self) -> Option<FencingToken> {
        Some(self.token).filter(|token| token.0 != 0)
    }
}

/// The phase of a leadership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Phase {
    /// The leadership continues.
    Leading,
    /// The leader is asked to finish and to confirm with `Drained`. The lease is still renewed.
    Draining {
        /// The successor.
        to: Name,
        /// The log time at which the lease is revoked.
        until: LogTime,
    },
    /// The lease can no longer be renewed. The holder stops, and confirms if it can.
    Revoking {
        /// The operator who revoked it. `None` if the leader did not drain in time for a transfer.
        #[serde(rename = "order")]
        operator: Option<OperatorAction>,
        /// The successor, in a transfer.
        to: Option<Name>,
    },
}

/// The principal and the reason of an operator's command, for audit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OperatorAction {
    /// The principal that sent the command.
    pub by: Arc<str>,
    /// The reason.
    pub reason: Arc<str>,
}

macro_rules! named {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident $text:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[non_exhaustive]
        pub enum $name { $($(#[$variant_doc])* $variant,)* }

        impl $name {
            /// All values, in the order of their numbers in protobuf, which begin at 1.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// Returns the name in JSON and on the command line.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $text,)* }
            }
        }
    };
}

named! {
    /// The kind of a change.
    ChangeKind {
        /// A candidate joined.
        Joined "joined",
        /// A candidate changed its priority or metadata, or campaigned again after a resignation.
        Updated "updated",
        /// A candidate left.
        Left "left",
        /// A leader was elected.
        Elected "elected",
        /// The leadership ended. The next leader is elected at once, unless there is a lock delay or no eligible candidate.
        Ended "ended",
        /// The leader is asked to drain: [`Phase::Draining`].
        Draining "draining",
        /// A transfer was cancelled while the leader was draining. [`Change::candidate`] is the successor that it named.
        TransferCancelled "transfer_cancelled",
        /// The lease is revoked: [`Phase::Revoking`].
        Revoking "revoking",
        /// The settings changed.
        Configured "configured",
        /// The election was removed: it has neither candidates nor settings.
        Removed "removed",
    }
}

named! {
    /// The reason for which a candidate left or a leadership ended.
    Cause {
        /// The holder resigned.
        Resigned "resigned",
        /// The holder confirmed a transfer or a revocation.
        Drained "drained",
        /// The candidate left.
        Left "left",
        /// Its session was closed.
        Closed "closed",
        /// Its session expired.
        Expired "expired",
        /// The lease was revoked and has expired.
        Revoked "revoked",
        /// An operator ended it by force. Two processes may have led for a time.
        Forced "forced",
    }
}

impl Cause {
    /// Whether the holder ended the leadership. Its work has then stopped, so no lock delay follows.
    pub fn is_voluntary(self) -> bool {
        matches!(
            self,
            Self::Resigned | Self::Drained | Self::Left | Self::Closed
        )
    }
}

/// A candidate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Candidate {
    /// The ID of the candidate.
    pub candidate: Name,
    /// The priority of the candidate.
    pub priority: u32,
    /// The metadata of the candidate.
    pub metadata: Arc<str>,
    /// The log time at which it joined.
    pub since: LogTime,
    /// Whether the candidate resigned or was revoked. If so, it is passed over until another candidate has led or until
    /// it campaigns again.
    pub passed_over: bool,
    /// The number of the candidacy, which is the revision at which the candidate joined.
    pub number: u64,
    /// Whether the candidate belongs to a session that the request named. Only a renewal names sessions.
    pub own: bool,
}

/// The state of one election.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ElectionView {
    /// The name of the election.
    pub election: Name,
    /// The revision of its last change. 0 if it does not exist.
    pub changed: u64,
    /// The revision of this state. Observe the election after it to miss nothing.
    pub revision: u64,
    /// The log time at which this state was read. In the acknowledgement of a renewal, it is the time of the last change of any
    /// election.
    pub as_of: LogTime,
    /// The leadership. `None` if it is vacant.
    pub leader: Option<Arc<Leadership>>,
    /// No leader is elected before this log time.
    pub locked_until: Option<LogTime>,
    /// Its settings. If it was never configured, the defaults.
    pub settings: Settings,
    /// Whether the election is configured, and so exists even without candidates.
    pub configured: bool,
    /// The candidates, including the leader, in the order in which they would be elected.
    pub candidates: Vec<Candidate>,
}

/// The approximate memory of a change or a candidate in addition to its metadata, with the longest names.
#[cfg(any(feature = "client", feature = "node"))]
const ITEM_BYTES: usize = 256;

impl ElectionView {
    /// Returns its approximate memory in bytes.
    #[cfg(any(feature = "client", feature = "node"))]
    pub(crate) fn bytes(&self) -> usize {
        let candidates = self.candidates.iter();
        candidates.fold(ITEM_BYTES, |sum, it| sum + ITEM_BYTES + it.metadata.len())
    }
}

impl Change {
    /// Returns its approximate memory in bytes.
    #[cfg(any(feature = "client", feature = "node"))]
    pub(crate) fn bytes(&self) -> usize {
        let metadata = self.leader.as_ref().map_or(0, |it| it.metadata.len());
        2 * ITEM_BYTES + metadata + self.operator.as_ref().map_or(0, |it| it.reason.len())
    }
}

/// An election in a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ElectionSummary {
    /// The name of the election.
    pub election: Name,
    /// The revision of its last change.
    pub changed: u64,
    /// The leadership. `None` if it is vacant.
    pub leader: Option<Arc<Leadership>>,
    /// Number of candidates.
    pub candidates: u32,
}

/// A candidacy of a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Candidacy {
    /// The election.
    pub election: Name,
    /// The candidate.
    pub candidate: Name,
    /// The leadership, if the candidate leads.
    pub leader: Option<Arc<Leadership>>,
}

/// A session, and a page of its candidacies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionView {
    /// The session.
    pub session: SessionId,
    /// The revision of this state. The leaderships in `items` were held at this revision.
    pub revision: u64,
    /// The candidacies on this page, sorted by election.
    pub items: Vec<Candidacy>,
    /// The `page_token` of the next page. `None` on the last one.
    pub next: Option<Name>,
}

impl ElectionView {
    /// Returns the view of an election that does not exist.
    pub fn absent(election: &Name, revision: u64, as_of: LogTime) -> Self {
        Self {
            election: election.clone(),
            changed: 0,
            revision,
            as_of,
            leader: None,
            locked_until: None,
            settings: Settings::default(),
            configured: false,
            candidates: Vec::new(),
        }
    }

    /// Returns the leadership if its candidate is [`Candidate::own`].
    pub fn own_leadership(&self) -> Option<&Leadership> {
        let leader = self.leader.as_deref()?;
        let mut own = self.candidates.iter().filter(|candidate| candidate.own);
        own.any(|own| own.candidate == leader.candidate)
            .then_some(leader)
    }
}
