//! Tied requests (Dean and Barroso, "The Tail at Scale", CACM 2/2013). A call that waits at a gate gets a *twin* at another replica.
//! The first of the two that reaches its leaf cancels the other.
//!
//! The engine decides this, and not the gates, so that one of the two calls continues even if both start at the same time.

use super::{Gather, Step};
use crate::gather::planted::{self, Bug};
use crate::gather::{AttemptId, CallKind, Output};

impl Gather {
    /// Sends the twin of a waiting call, unless the shard has other calls in flight or a leaf has asked for less load.
    pub(super) fn queued(&mut self, step: &mut Step<'_>, attempt: AttemptId) {
        let record = self.attempts[attempt.index()];
        if self.plan.tied
            && record.in_flight
            && matches!(record.kind, CallKind::Primary | CallKind::Retry)
            && self.shards[record.shard as usize].in_flight == 1
            && !self.calls.pushback
            && self.may_call_again(record.shard)
        {
            self.call(step, record.shard, CallKind::Twin);
            let newest = self.newest_in_flight(record.shard);
            if let Some(twin) = newest.filter(|newest| *newest != attempt) {
                self.attempts[attempt.index()].tied = Some(twin);
                self.attempts[twin.index()].tied = Some(attempt);
            }
        }
    }

    /// Cancels the call that is tied to a started one.
    pub(super) fn started(&mut self, step: &mut Step<'_>, attempt: AttemptId) {
        let record = self.attempts[attempt.index()];
        let counts = record.in_flight || planted::is_active(Bug::TiedBothCancelled);
        let Some(other) = record.tied.filter(|other| self.is_in_flight(*other)) else {
            return;
        };
        if !counts || planted::is_active(Bug::TiedNotCancelled) {
            return;
        }
        step.out.push(Output::Cancel(other));
        self.ended(other);
        self.untie(other);
        // The tie may have left no replica for a hedge when this call became late.
        if record.late {
            self.postpone_hedge(step.now, attempt);
        }
    }

    /// Handles a call that has ended because its replica is busy. If that call was a twin, it has only tried to shorten a wait.
    pub(super) fn pushed_back(&mut self, attempt: AttemptId) {
        let record = self.attempts[attempt.index()];
        if record.kind == CallKind::Twin && record.tied.is_some_and(|it| self.is_in_flight(it)) {
            self.untie(attempt);
        }
    }

    /// Lets a retry or a hedge use the attempt and the replica of a tied call that has ended without reaching its leaf.
    fn untie(&mut self, attempt: AttemptId) {
        let record = self.attempts[attempt.index()];
        let shard = &mut self.shards[record.shard as usize];
        shard.untied += 1;
        if !planted::is_active(Bug::TiedReplicaSpent) {
            shard.tried = shard.tried.without(record.replica);
        }
    }
}
