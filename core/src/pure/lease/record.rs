//! The record of one election in a *store*, such as Kubernetes or PostgreSQL. No cluster of Quorate is involved: the candidates
//! change the record with compare-and-swap.

use crate::types::{FencingToken, LogTime, Name};
use std::sync::Arc;

/// The state of an election.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// The latest fencing token, or 0 if none is known. It stays when its leadership ends.
    pub token: FencingToken,
    /// The claim to the leadership.
    pub claim: Claim,
}

/// The claim to the leadership of an election.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Claim {
    /// There is no leader. A candidate can take over at once.
    #[default]
    Vacant,
    /// The record is new. The holder of a deleted record may still act, so candidates wait for this time.
    Unknown {
        /// The session length of the candidate that has created the record.
        ttl_ms: u64,
    },
    /// A candidate of Quorate, with [`Record::token`].
    Held(Holder),
    /// Another program, such as one that uses client-go. It has no token, and Quorate never writes this claim.
    Foreign {
        /// The name that it has given itself.
        identity: Arc<str>,
        /// The duration of its lease.
        ttl_ms: u64,
        /// When it took over, by its wall clock.
        since: LogTime,
    },
}

/// A candidate that holds the lease of an election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// The ID of the candidate.
    pub candidate: Name,
    /// A random number by which a process recognizes its own writes. Candidate IDs may repeat after a restart.
    pub process: u64,
    /// The duration of the lease.
    pub ttl_ms: u64,
    /// The metadata of the candidate.
    pub metadata: Arc<str>,
    /// When it took over, by its wall clock. This is only shown.
    pub since: LogTime,
    /// The request of an operator, after which the holder does not renew the lease.
    pub revoked: Option<Revocation>,
}

/// The revocation of a lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Revocation {
    /// The principal that has requested it.
    pub by: Arc<str>,
    /// The reason.
    pub reason: Arc<str>,
}

/// A record as a store has returned it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    /// The record.
    pub record: Record,
    /// Changes with each write, even if the record stays the same, and is not used again after a deletion. Versions have no order.
    pub version: Arc<str>,
    /// Other data that the store needs to replace the record, such as the labels of a Lease.
    pub context: Arc<str>,
}
