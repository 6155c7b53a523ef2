//! Planted bugs, which the simulator and the model tests must detect. See [`quorate_core::planted`].
//!
//! P1 to P32 refer to the table of promises in docs/promises.md.

pub(super) use quorate_core::planted::is_active;

quorate_core::planted_bugs! {
    /// A planted bug. Each violates a guarantee of the queue.
    {
        /// P6: a settlement under a superseded or expired lease is recorded.
        StaleTokenAccepted,
        /// P8: a batch enqueues its join job again after the first one is completed.
        JoinFiredTwice,
        /// P4: an expiry that was proposed before an extension ends the extended lease.
        ExpiryIgnoresExtension,
        /// P4: the leader expires leases after half of their duration.
        ExpiryTooEarly,
        /// Dedupe keys are not stored.
        DedupeLost,
        /// P4: a leased job is leased to a second worker if no other job is ready.
        LeasedToTwo,
        /// A failed attempt is not counted.
        AttemptUncharged,
        /// P8: the retention of final children starts while their batch still needs them.
        UnjoinedChildrenRemoved,
        /// P5: a release after the completion makes the job ready again.
        ReleaseRevivesCompleted,
        /// P8: a batch with gaps can be sealed, and joins without the missing jobs.
        SealIgnoresGaps,
        /// P5: an enqueue of several jobs acknowledges the last one without storing it.
        LastJobDropped,
        /// P5: a delayed copy of an old checkpoint replaces a newer one.
        CheckpointGoesBack,
        /// P7: priorities are strict although the queue has `ageing_ms`.
        AgeingIgnored,
        /// P15: a job can begin after its deadline.
        DeadlineIgnored,
        /// P15: a dependency counts as completed when it is leased.
        DependencyMetEarly,
        /// P16: the first tick that a leader computes is the last one of its predecessor.
        TickRepeatedByNewLeader,
        /// P16: a new leader ignores the ticks that are due.
        TickLostByNewLeader,
        /// P16: a tick does not wait for the previous job.
        OverlapIgnored,
        /// P17: a dead job arrives twice in the dead-letter queue.
        DeadLetterTwice,
        /// P18: the end of a delay causes no event.
        EventLost,
        /// P14: a dedupe key is free before its window has ended.
        WindowTooShort,
        /// A draining queue accepts jobs.
        DrainAcceptsJobs,
        /// A drain continues after the last job has ended.
        DrainNeverEnds,
        /// P7: jobs are leased in the order of their arrival although the queue is ordered by deadline.
        DeadlineOrderIgnored,
        /// P14: a dedupe key that lasts until its job is final is free when the job has begun.
        KeyFreedEarly,
        /// P16: a missed tick runs although its policy skips it.
        MissedTickRuns,
        /// P15: a job may depend on its own batch.
        CycleAccepted,
        /// Dead jobs have the retention of cancelled ones.
        RetentionOfOtherState,
        /// A redrive ignores its label.
        FilterIgnored,
        /// A dry run of a redrive changes jobs.
        DryRunMoves,
        /// P19: a limit on concurrency allows one more lease.
        LimitExceeded,
        /// P19: a lease stops counting toward concurrency limits when it is revoked, instead of when it ends.
        SlotFreedEarly,
        /// P19: the token bucket of a rate limit holds one token too many.
        BurstTooLarge,
        /// P19: running jobs do not use up the resources of their worker.
        ResourcesNotUsedUp,
        /// P19: a fairness key can exceed its quota.
        QuotaIgnored,
        /// P20: each turn of a fairness key has one job too many.
        TurnTooLong,
        /// P21: a quarantined worker receives jobs.
        QuarantinedWorkerServed,
        /// P6: the slower of two concurrent attempts is not cancelled, and can complete the job again.
        BothCopiesRecorded,
        /// A paused queue grants leases.
        PauseIgnored,
        /// The cancellation of a running job has no effect.
        CancellationLost,
        /// P22: no reason is reported for a ready job that only waits for a worker.
        ReasonMissing,
        /// P22: the pause of a queue is reported as a reason only for ready jobs.
        PauseOmitted,
        /// P22: a dependency that is already completed is reported as a reason.
        MetDependencyNamed,
        /// P23: the cancellation of a sealed batch has no effect.
        BatchCancellationLost,
        /// P23: a job can be retried after its batch has ended.
        RetryAfterBatchEnded,
        /// P23: a skipped job still holds back the join job of its batch.
        SkipLost,
        /// P23: the deletion of a queue has no effect.
        DeletionLost,
        /// P23: a query does not wait for a change of its batch.
        BatchWaitEndsEarly,
        /// P24: a job that is completed by a later attempt hands over no item.
        ItemLostAfterRetry,
        /// P24: a splitter sends each item on all routes.
        RouteIgnored,
        /// P24: a later attempt emits the items of an earlier one again.
        EmittedAgain,
        /// P25: a stage ends although it has a dead job, so a join starts without its item.
        DeadJobLeftBehind,
        /// P25: a join stage runs a second job.
        RunJoinedTwice,
        /// P25: an item that the first round of a reduce stage leaves over moves to the front.
        ReduceOutOfOrder,
        /// P25: a join by input starts although a job of its input is dead.
        InputJoinedEarly,
        /// P27: an attempt has no time limit.
        TimeoutIgnored,
        /// P4: a job is ready again at its time limit, although the holder may still trust its lease.
        TimeoutEndsLease,
        /// P11: the attempts of failed jobs fill the memory, and no job is leased again.
        HistoriesKept,
        /// P32: a job that crashes its worker takes the other jobs of that worker with it.
        LastAttemptShared,
    }
}
