//! Effects of applied entries.

use super::ids::{LeaseId, SessionId};
use quorate_core::types::Name;
use std::sync::Arc;

/// An effect of an applied log entry. It wakes waiting requests or updates the volatile state of the leader. The events that
/// users follow are [`QueueEvent`](super::QueueEvent)s.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A worker of the queue may now find a job.
    Ready { queue: Name },
    /// Resources of this worker have become free, so it may now find a job in any queue.
    ResourcesFreed(Arc<str>),
    /// The lease was granted, extended, revoked or ended.
    Lease(LeaseId),
    /// The session was opened or closed.
    Session(SessionId),
    /// The leader must compute the next tick of the schedule.
    Schedule(Name),
    /// The temporary queue with this number was used or deleted.
    Temporary(u32),
}

/// How long a session without leases may send no heartbeat before it is forgotten.
pub const SESSION_IDLE_MS: u64 = 300_000;
