//! Heartbeats. They renew leases and are never written to the log.

use super::ids::{LeaseId, SessionId};
use super::view::Progress;
use serde::{Deserialize, Serialize};

/// A heartbeat.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Renewal {
    /// The session. In a progress report for one lease, [`SessionId::NONE`] selects the session that holds the lease.
    pub session: SessionId,
    /// Number of this heartbeat within the session, increasing from 1. 0 if the sender does not number its heartbeats.
    pub number: u64,
    /// All leases of the session, including those with a settlement in flight. A lease that is missing from two consecutive
    /// numbered heartbeats is released without counting an attempt. A worker that has sent two heartbeats between its request for
    /// work and the response therefore cannot trust the leases in that response.
    pub leases: Vec<LeaseId>,
    /// Progress of some of these leases.
    pub progress: Vec<(LeaseId, Progress)>,
    /// Whether this is only a report of progress, whose list of leases is incomplete.
    pub progress_only: bool,
}

/// The response to a heartbeat: whether each listed lease is live.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renewed {
    /// Live leases. Each is valid for its full duration, counted from before the heartbeat was sent.
    pub live: Vec<LeaseId>,
    /// Leases that have ended or are being revoked. The worker must stop their jobs.
    pub ended: Vec<LeaseId>,
    /// The leases in `ended` whose jobs were cancelled.
    pub cancelled: Vec<LeaseId>,
}
