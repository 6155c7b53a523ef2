//! Linearizable queries and renewals, and the responses to them.

use super::{Cause, Change, ElectionSummary, ElectionView, SessionId, SessionView};
use quorate_core::lease::LeaseParams;
use quorate_core::types::{FencingToken, LogTime, Name, Principal};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query {
    /// The state of one election. An election that does not exist is vacant.
    Election {
        /// The name of the election.
        election: Name,
    },
    /// A page of elections, sorted by name.
    Elections {
        /// Only names after this one.
        page_token: Option<Name>,
        /// Only names with this prefix.
        prefix: Arc<str>,
        /// The length of the page, at most `limits::PAGE_MAX`. 0 means the default.
        page_size: u32,
    },
    /// Whether this is the token of the current leadership, which may be draining or being revoked.
    Check {
        /// The election.
        election: Name,
        /// The token.
        token: FencingToken,
    },
    /// A session and a page of its candidacies. Fails with `session_expired` if the session is unknown or has ended. A holder
    /// uses it to find out which of its leaderships were lost (see [`super::RenewedSession::last_loss_revision`]).
    Session {
        /// The session.
        session: SessionId,
        /// Only elections after this name.
        page_token: Option<Name>,
        /// The length of the page, at most `limits::PAGE_MAX`. 0 means the default.
        page_size: u32,
    },
    /// The changes of an election after a revision, which only the nodes of a cluster query. Clients use
    /// [`crate::service::ElectionService::observe`].
    History {
        /// The election.
        election: Name,
        /// Only changes after this revision. `None` returns only the present state.
        after: Option<u64>,
        /// Whether the present state follows the changes.
        state: bool,
        /// The length of the page, at most `limits::HISTORY_PAGE_MAX`. 0 means the default.
        max: u32,
    },
    /// The clients that have opened sessions. Only nodes send it, to check roles.
    Owners {
        /// The sessions, at most `limits::SESSIONS_PER_RENEWAL_MAX`.
        sessions: Vec<SessionId>,
    },
    /// The same for the session that leads with this token.
    LeaderOwner {
        /// The election.
        election: Name,
        /// The token.
        token: FencingToken,
    },
    /// The recent leaderships in the history of changes. Only nodes send it, for operators.
    Leaderships {
        /// Only those of this election. Its current leadership is always included.
        election: Option<Name>,
        /// Only those that have begun within this time.
        within_ms: u64,
    },
}

/// Recent leaderships.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leaderships {
    /// The newest first: at most `limits::PAGE_DEFAULT` of one election, or `limits::HISTORY_PAGE_MAX` of all.
    pub items: Vec<Tenure>,
    /// The lease of the current leader, if the query names an election.
    pub lease: Option<LeaseLeft>,
    /// The log time of the answer.
    pub as_of: LogTime,
}

/// A past or current leadership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tenure {
    /// The election.
    pub election: Name,
    /// The leader.
    pub candidate: Name,
    /// The fencing token.
    pub token: FencingToken,
    /// The log time at which it began.
    pub since: LogTime,
    /// The log time and the cause of its end.
    pub ended: Option<(LogTime, Cause)>,
}

/// The lease of a leader as the cluster sees it. It is no permission to act, because the holder must stop earlier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
pub struct LeaseLeft {
    /// The length of the leader's session.
    pub ttl_ms: u64,
    /// The time after which the cluster ends the leadership, unless it is renewed.
    pub expires_in_ms: u64,
}

/// The changes of an election after a revision, and then its present state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// The changes, in order.
    pub changes: Vec<Arc<Change>>,
    /// The revision up to which the response is complete.
    pub through: u64,
    /// Whether there are more changes. Continue after `through`.
    pub more: bool,
    /// The present state, if the query requested it. It also replaces the changes if they are no longer stored, or if
    /// the revision belongs to another cluster.
    pub state: Option<ElectionView>,
}

/// A page of elections, sorted by name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ElectionPage {
    /// The elections.
    pub items: Vec<ElectionSummary>,
    /// The `page_token` of the next page. `None` on the last one.
    pub next: Option<Name>,
}

/// The response to a query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// The response to `Election`.
    Election(ElectionView),
    /// The response to `Elections`.
    Elections(ElectionPage),
    /// The response to `Check`: whether the token is current.
    Current(bool),
    /// The response to `Session`.
    Session(SessionView),
    /// The response to `History`.
    History(History),
    /// The response to `Owners` and `LeaderOwner`. `None` if the session does not exist, or no client in the roles file opened it.
    Owners(Vec<Option<Principal>>),
    /// The response to `Leaderships`.
    Leaderships(Leaderships),
}

/// A renewal of sessions. It is never logged. The holder reads its clock **before** it sends one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renewal {
    /// The sessions, at most `limits::SESSIONS_PER_RENEWAL_MAX`.
    pub sessions: Vec<SessionId>,
    /// Elections whose state the acknowledgement contains, as of the same instant. At most
    /// `limits::ELECTIONS_PER_RENEWAL_MAX`.
    pub elections: Vec<Name>,
}

/// The acknowledgement of a renewal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renewed {
    /// Sessions that are renewed.
    pub live: Vec<RenewedSession>,
    /// Sessions that have ended, or whose end is proposed. None of their leaderships is valid.
    pub ended: Vec<SessionId>,
    /// The requested elections, except those that do not exist.
    pub elections: Vec<ElectionView>,
}

/// A session that is renewed.
///
/// The acknowledgement extends the session, counted from before the renewal was sent. It extends a leadership of the session
/// only if the holder knows that the leadership was not lost. There are two ways to know this.
///
/// First, [`Renewed::elections`] may show the leadership with its token, with a candidate that is marked as `own`, and in a
/// phase other than `Revoking`.
///
/// Second, the holder may have confirmed the leadership at a revision of at least [`RenewedSession::last_loss_revision`]. A
/// leadership is confirmed at the revision of its `Elected` change, and at the `revision` of each [`SessionView`] or
/// [`ElectionView`] that shows it in a phase other than `Revoking`.
///
/// If neither applies, the acknowledgement does not extend the leadership. Send `Query::Session` to find out which leaderships
/// are left, and renew again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RenewedSession {
    /// The session.
    pub session: SessionId,
    /// The length of the session and the limit of clock drift.
    pub terms: LeaseParams,
    /// The revision at which a leadership of this session last began to be revoked, or ended without a request of its holder. 0
    /// if this never happened.
    pub last_loss_revision: u64,
    /// The revision of this acknowledgement. It does not cover a leadership that began later.
    pub revision: u64,
}
