//! Planted bugs, which prove that the tests detect them. See [`quorate_core::planted`].

pub(super) use quorate_core::planted::is_active;

quorate_core::planted_bugs! {
    /// A bug that breaks a promise of the engine.
    {
        /// Both answers of a hedged pair are merged.
        DoubleMerge,
        /// An answer is merged after the end of the request.
        LateMerged,
        /// An answer is reported as complete although a shard failed.
        HoleIsComplete,
        /// The first failure of a call also cancels the other calls of its shard.
        FirstErrorWins,
        /// Hedges and retries are sent although the budget is empty.
        BudgetIgnored,
        /// A truncated answer is merged.
        TruncatedMerged,
        /// The partial answer of an inner node counts as complete.
        PartialIsWhole,
        /// The request ignores the deadline while calls are in flight.
        DeadlineSlips,
        /// Answers that cover the same leaf are merged.
        OverlapMerged,
        /// Hedging continues although many shards are late together.
        GuardIgnored,
        /// A hedge goes to the same replica as the late call.
        SameReplica,
        /// Calls are repeated although they are not idempotent.
        NotIdempotent,
        /// The slower call of a hedged pair is not cancelled.
        LoserNotCancelled,
        /// An answer that the merger rejected counts as merged.
        RefusedCounted,
        /// The start of a call that was already cancelled for its tie cancels the other call too.
        TiedBothCancelled,
        /// The start of a call does not cancel the call that is tied to it.
        TiedNotCancelled,
        /// The replica of a call that was cancelled for its tie is not available for a retry.
        TiedReplicaSpent,
    }
}
