//! The commands of leader election, and the responses to them.
//!
//! The *holder* is the process that owns a session and its leaderships. A leader *drains* when it finishes its work before a
//! transfer. A *stored response* is the response to an earlier request, which the cluster returns to a retry. A *lock delay* is a
//! configurable time without a leader after the lease of a leadership has expired, whether or not it was revoked before.

use super::SessionId;
use quorate_core::lease::LeaseParams;
use quorate_core::machine::Growth;
use quorate_core::types::{FencingToken, Name, integer};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A request to become a candidate, or to change the priority and metadata of one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Campaign {
    /// The election. Its first candidate creates it.
    pub election: Name,
    /// The ID of the candidate, unique within the election.
    pub candidate: Name,
    /// The open session that the candidacy depends on. `None` opens a new one.
    pub session: Option<SessionId>,
    /// The length of a new session, in milliseconds. An open session keeps its length.
    pub ttl_ms: u64,
    /// The highest priority is elected first, and among equals the first candidate that joined. At most
    /// `limits::PRIORITY_MAX`.
    pub priority: u32,
    /// Text that is shown with the candidate, for example an address. At most `limits::METADATA_BYTES_MAX`.
    pub metadata: Arc<str>,
}

/// A command of leader election.
///
/// A leadership ends **at once** by a command of its holder (`Resign`, `Leave`, `Drained`, `CloseSession`), when its
/// session expires, or by `ForceRelease`. In all other cases, it is revoked first. A holder must stop relying on its
/// leadership **before it sends** a command that ends it, whatever the response is.
///
/// A duplicate of any command may arrive at any later time. The commands of a holder name what they end, so their duplicates have
/// no effect. A duplicate of `OpenSession` at worst opens a session that expires unused. The other commands have a sequence
/// number or an idempotency key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Opens a session, on which any number of candidacies can depend. Response: [`super::Reply::Session`]. The session's
    /// validity counts from before the request was sent. A stored response gives it no validity.
    OpenSession {
        /// The length of the session in milliseconds, within `limits::TTL_MS`. It never changes.
        ttl_ms: u64,
        /// The election for which it is opened. The ID of the session contains the `Slot` of this election. Candidacies in
        /// other elections may depend on it too.
        election: Option<Name>,
    },
    /// Ends a session. Its candidacies end, and other candidates take over its leaderships at once, without a lock delay. Fails
    /// with `session_expired` if the session is unknown or has ended.
    CloseSession {
        /// The session.
        session: SessionId,
    },
    /// Adds a candidate. If the candidate exists in the same session, this changes its priority and metadata, and cancels the
    /// effect of an earlier resignation. The response [`super::Reply::Campaigned`] is returned at once. To wait for leadership,
    /// observe the election after the revision of the response ([`crate::service::ElectionService::observe`]). Fails with
    /// `candidate_taken` if the ID belongs to another open session, and with `not_a_candidate` if the session has left this
    /// election for good.
    Campaign(Campaign),
    /// Gives the leadership up. The candidate stays, but it is passed over until another one has led or until it
    /// campaigns again. During a transfer, the designated successor follows. A token that is not current is a no-op.
    Resign {
        /// The election.
        election: Name,
        /// The holder's session.
        session: SessionId,
        /// The token of the leadership to end.
        token: FencingToken,
        /// The candidate that leads with this token. The command fails with `not_a_candidate` if another candidate does. `None`
        /// skips this check.
        candidate: Option<Name>,
    },
    /// Ends a candidacy, and its leadership at once. The election is removed with its last candidate unless it was configured.
    /// Fails with `candidate_taken` if the candidate belongs to another session.
    Leave {
        /// The election.
        election: Name,
        /// The candidate.
        candidate: Name,
        /// The session of the candidate.
        session: SessionId,
        /// The number of the candidacy to end, from [`super::Campaigned::candidacy`]. No other candidacy is affected, so a late
        /// copy of the command cannot end a later one. Without a number, the session leaves for good: it can never campaign
        /// here with this candidate ID again, and an unknown candidate is `not_found`.
        candidacy: Option<u64>,
    },
    /// Transfers leadership. The leader is asked to drain ([`super::Phase::Draining`]), and its lease is still renewed. When it
    /// confirms with `Drained`, `to` is elected in the same step. If it does not confirm within `drain_ms` of log time, its
    /// lease is revoked, and `to` is elected when the lease has ended. A second transfer replaces the successor of the first
    /// one, and never extends the time to drain. A transfer to the leader itself cancels a transfer that is still draining. If
    /// `to` leaves while the leader drains, the transfer is cancelled. If `to` leaves later, the best candidate is elected
    /// instead. Fails with `not_a_candidate` if `to` is not a candidate.
    Transfer {
        /// The election.
        election: Name,
        /// The candidate that takes over.
        to: Name,
        /// The time for which the leader may drain, in milliseconds, at most `limits::DELAY_MS_MAX`. 0 revokes its
        /// lease at once.
        drain_ms: u64,
        /// The token that must be current, or the command fails with `stale_fencing_token`. `None` skips this check.
        token: Option<FencingToken>,
    },
    /// Confirms that the holder has drained, or that it has stopped after a revocation. Its leadership ends, and the
    /// successor is elected. The candidate stays, and is not passed over unless an operator requested the revocation. A
    /// token that is not current is a no-op.
    Drained {
        /// The election.
        election: Name,
        /// The holder's session.
        session: SessionId,
        /// The token.
        token: FencingToken,
    },
    /// Revokes a lease, for example because the application hangs. The lease can no longer be renewed. It ends when its holder
    /// confirms, or when it expires. The candidate stays and is passed over, as after a resignation.
    Revoke {
        /// The election.
        election: Name,
        /// The token that must be current, or the command fails with `stale_fencing_token`. `None` skips this check.
        token: Option<FencingToken>,
        /// The reason, for audit.
        reason: Arc<str>,
    },
    /// Ends a leadership now, although its holder may still rely on it. **Two processes may lead for a time**, but never with
    /// the same token. No lock delay follows.
    ForceRelease {
        /// The election.
        election: Name,
        /// The token that must be current, or the command fails with `stale_fencing_token`. `None` skips this check.
        token: Option<FencingToken>,
        /// The reason, for audit.
        reason: Arc<str>,
        /// Must be true. The caller accepts that two processes may lead.
        i_accept_two_leaders: bool,
    },
    /// Configures an election. `None` removes the settings. An election with settings exists even without candidates.
    Configure {
        /// The election.
        election: Name,
        /// The new settings, which replace all previous ones.
        settings: Option<Settings>,
    },
    /// Ends sessions and revoked leaderships whose expiry timers have fired. Only the Raft leader proposes this command, and it
    /// takes effect only if its log entry belongs to that leader's term.
    End {
        /// Session IDs and fencing tokens, which are never equal. Those that have already ended are skipped.
        numbers: Vec<u64>,
    },
    /// Stores a number, and returns the previous one in the field `revision`. It exists only for tests of mixed versions.
    #[cfg(feature = "next-level")]
    Mark {
        /// The number.
        mark: quorate_core::next_level::Added,
    },
}

#[deny(
    clippy::wildcard_enum_match_arm,
    reason = "each new command needs a decision"
)]
impl Command {
    /// Returns the effect of the command on the size of the state.
    pub(crate) fn growth(&self) -> Growth {
        match self {
            Self::OpenSession { .. }
            | Self::Campaign(_)
            | Self::Configure {
                settings: Some(_), ..
            } => Growth::Adds,
            // The session remembers the election that it has left for good.
            Self::Leave {
                candidacy: None, ..
            } => Growth::Continues,
            Self::Leave {
                candidacy: Some(_), ..
            }
            | Self::Configure { settings: None, .. }
            | Self::CloseSession { .. }
            | Self::Resign { .. }
            | Self::Transfer { .. }
            | Self::Drained { .. }
            | Self::Revoke { .. }
            | Self::ForceRelease { .. }
            | Self::End { .. } => Growth::Removes,
            #[cfg(feature = "next-level")]
            Self::Mark { .. } => Growth::Removes,
        }
    }

    /// Returns the election that the command names. The other commands name sessions.
    pub fn election(&self) -> Option<&Name> {
        match self {
            Self::OpenSession { election, .. } => election.as_ref(),
            Self::Campaign(Campaign { election, .. })
            | Self::Resign { election, .. }
            | Self::Leave { election, .. }
            | Self::Transfer { election, .. }
            | Self::Drained { election, .. }
            | Self::Revoke { election, .. }
            | Self::ForceRelease { election, .. }
            | Self::Configure { election, .. } => Some(election),
            Self::CloseSession { .. } | Self::End { .. } => None,
            #[cfg(feature = "next-level")]
            Self::Mark { .. } => None,
        }
    }
}

/// The settings of an election. An election that was never configured has the default settings.
///
/// A *better* candidate than the leader is the preferred one, and with `preempt` also one of higher priority. It takes
/// over by a transfer once it has been a candidate, and the leader has led, for `stable_ms`. So a candidate that often
/// joins and leaves changes nothing, and leadership changes for this reason at most once in `stable_ms`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema), schema(as = ElectionSettings))]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Settings {
    /// The time in milliseconds for which no leader is elected after a leadership expired or was revoked. During this time,
    /// requests of the old leader that are in flight reach resources that do not check tokens. Measured in log time.
    #[serde(deserialize_with = "integer")]
    #[cfg_attr(feature = "server", schema(maximum = 3_600_000))]
    pub lock_delay_ms: u64,
    /// The candidate that leads whenever it is present. It need not exist yet.
    pub preferred: Option<Name>,
    /// Whether a candidate of higher priority takes over from a leader of lower priority. Otherwise, priorities only
    /// determine the next leader.
    pub preempt: bool,
    /// The time in milliseconds for which a better candidate must be present, and the leader must have led, before the
    /// candidate takes over. Measured in log time.
    #[serde(deserialize_with = "integer")]
    #[cfg_attr(feature = "server", schema(maximum = 3_600_000))]
    pub stable_ms: u64,
    /// The time in milliseconds for which a leader may drain in a transfer to a better candidate, before its lease is
    /// revoked.
    #[serde(deserialize_with = "integer")]
    #[cfg_attr(feature = "server", schema(maximum = 3_600_000))]
    pub drain_ms: u64,
    /// A setting that exists only at the next machine level.
    #[cfg(feature = "next-level")]
    #[cfg_attr(feature = "server", schema(value_type = f64, read_only))]
    pub added: quorate_core::next_level::Added,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            lock_delay_ms: 0,
            preferred: None,
            preempt: false,
            stable_ms: 10_000,
            drain_ms: 10_000,
            #[cfg(feature = "next-level")]
            added: Default::default(),
        }
    }
}

/// The response to a command that may end a leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
pub struct Done {
    /// Whether the command ended a leadership. False if the token or candidacy was not current, or if the candidate did
    /// not lead.
    pub ended: bool,
    /// The last revision of the election.
    pub revision: u64,
}

/// A session that was opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenedSession {
    /// The session.
    pub session: SessionId,
    /// The length of the session and the limit of clock drift. The session is valid for [`LeaseParams::holder_validity`] from
    /// before the request was sent, and not at all if this is a stored response.
    pub terms: LeaseParams,
}

/// A candidacy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Campaigned {
    /// The session that it depends on, which the client must renew.
    pub session: SessionId,
    /// The length of the session and the limit of clock drift.
    pub terms: LeaseParams,
    /// Whether the command opened the session. If so, the response renews it: the session is valid for
    /// [`LeaseParams::holder_validity`] from before the request was sent, unless this is a stored response. A campaign
    /// with an open session renews nothing.
    pub opened: bool,
    /// The number of the candidacy, for `Leave`. It stays the same until the candidate leaves. It is the revision at
    /// which the candidate joined, so events with an earlier revision do not concern this candidacy.
    pub candidacy: u64,
    /// The token of the candidate's leadership. `None` if it does not lead or its lease is being revoked.
    pub token: Option<FencingToken>,
    /// Observe the election after this revision to receive all later changes.
    pub revision: u64,
}

/// A transfer of leadership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema), schema(as = Transferring))]
#[non_exhaustive]
pub struct TransferStarted {
    /// The token of the leadership that ends. If `to` leads already, it is that of `to`.
    #[serde(rename = "fencing_token")]
    #[cfg_attr(feature = "server", schema(value_type = u64))]
    pub token: FencingToken,
    /// The present leader.
    pub from: Name,
    /// The successor.
    pub to: Name,
    /// Whether `to` already leads.
    pub done: bool,
    /// Observe the election after this revision to see the end of the transfer.
    pub revision: u64,
}

/// The response to a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The response to every command that has no variant below.
    Done(Done),
    /// The response to `OpenSession`.
    Session(OpenedSession),
    /// The response to `Campaign`.
    Campaigned(Campaigned),
    /// The response to `Transfer`.
    TransferStarted(TransferStarted),
}
