//! Planted bugs of the worker, which the simulation of holders must detect. See [`quorate_core::planted`].

pub(super) use quorate_core::planted::is_active;

quorate_core::planted_bugs! {
    /// A planted bug.
    {
        /// P4: a job starts although two heartbeats that omit its lease may still reach a new leader, which then ends the lease.
        DelayedHeartbeatsIgnored,
        /// P4: a handler that ignores its cancellation is not dropped when its lease expires.
        HandlerOutlivesLease,
    }
}
