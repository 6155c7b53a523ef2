//! Makes primary calls (the first call for each shard), retries, hedges and twins.

use super::records::{AttemptRecord, EngineTimer, ShardState, TimerKind};
use super::{Gather, Step};
use crate::gather::planted::{self, Bug};
use crate::gather::{
    AttemptId, Budgets, CallKind, LeafCall, Output, Reason, ReplicaSet, ShardIndex, ShardOutcome,
};
use quorate_core::types::MonoInstant;
use std::cmp::Reverse;

impl Gather {
    /// Calls the waiting shards, up to the limit `calls_max`.
    pub(super) fn call_idle(&mut self, step: &mut Step<'_>) {
        while self.tally.idle > 0 && self.in_flight < self.plan.calls_max {
            self.call(step, self.first_idle, CallKind::Primary);
            self.first_idle += 1;
        }
    }

    /// Calls a replica of a shard, if one is available and time and budget are sufficient.
    pub(super) fn call(&mut self, step: &mut Step<'_>, shard: u32, kind: CallKind) {
        let record = &mut self.shards[shard as usize];
        if record.state == ShardState::Idle {
            record.state = ShardState::Open;
            self.tally.idle -= 1;
            self.tally.open += 1;
        }
        let tried = record.tried;
        let excluded = if planted::is_active(Bug::SameReplica) {
            ReplicaSet::EMPTY
        } else {
            tried
        };
        let again = kind != CallKind::Primary;
        let remaining = self.cutoff.saturating_duration_since(step.now);
        let choice = step
            .handler
            .choose(step.now, ShardIndex(shard), excluded, kind);
        let Some(choice) = choice.filter(|choice| !again || remaining >= choice.p50) else {
            return self.fail_shard(step.now, shard);
        };
        if again && !self.take_budget_token(step, kind) {
            self.calls.denied += 1;
            return self.handle_denial(step.now, shard);
        }
        let attempt = AttemptId(u32::try_from(self.attempts.len()).unwrap_or(u32::MAX));
        let record = &mut self.shards[shard as usize];
        self.attempts.push(AttemptRecord {
            shard,
            kind,
            in_flight: true,
            late: false,
            replica: choice.replica,
            previous: record.newest.replace(attempt),
            tied: None,
            sent: step.now,
        });
        record.in_flight += 1;
        record.tried = tried.with(choice.replica);
        record.report.replica = Some(choice.replica);
        record.report.attempts += 1;
        self.in_flight += 1;
        self.calls.sends += 1;
        match kind {
            CallKind::Primary => self.uncredited_calls += 1,
            CallKind::Retry => self.calls.retries += 1,
            CallKind::Twin => self.calls.twins += 1,
            CallKind::Hedge => {
                self.calls.hedges += 1;
                record.report.hedges += 1;
            }
        }
        step.out.push(Output::Call(LeafCall {
            attempt,
            shard: ShardIndex(shard),
            replica: choice.replica,
            kind,
            sent: step.now,
            remaining,
        }));
        if let Some(timeout) = self.plan.attempt_timeout {
            self.set_timer(step.now + timeout, TimerKind::Expired, attempt);
        }
        if let Some(hedge) = self.plan.hedge
            && let Some(late) = hedge.late_after(choice.late_after)
            // A twin that starts makes the other replica available again.
            && (kind == CallKind::Twin || self.has_more_attempts(shard))
        {
            self.set_timer(step.now + late, TimerKind::Late, attempt);
        }
    }

    fn set_timer(&mut self, at: MonoInstant, kind: TimerKind, attempt: AttemptId) {
        if at < self.cutoff {
            self.timers.push(Reverse(EngineTimer { at, kind, attempt }));
        }
    }

    /// Takes a token from the budget for this kind of call. Returns false if the budget does not allow the call.
    fn take_budget_token(&mut self, step: &Step<'_>, kind: CallKind) -> bool {
        self.deposit(step.budgets);
        let budget = match kind {
            CallKind::Hedge => step.budgets.hedges,
            CallKind::Primary | CallKind::Retry => step.budgets.retries,
            // A twin adds a place in a queue, but no work for the leaves.
            CallKind::Twin => return true,
        };
        budget.withdraw(step.now) || planted::is_active(Bug::BudgetIgnored)
    }

    /// Adds the tokens that the primary calls have earned to the budgets. It adds them in batches, because all threads contend
    /// for the budgets.
    pub(super) fn deposit(&mut self, budgets: Budgets<'_>) {
        if self.uncredited_calls > 0 {
            budgets.hedges.deposit(self.uncredited_calls);
            budgets.retries.deposit(self.uncredited_calls);
            self.uncredited_calls = 0;
        }
    }

    /// Handles a call that the budget does not allow. A hedge is considered again when the late call has taken twice as
    /// long. A retry is not sent.
    fn handle_denial(&mut self, now: MonoInstant, shard: u32) {
        match self.newest_in_flight(shard) {
            Some(late) => self.postpone_hedge(now, late),
            None => self.fail_shard(now, shard),
        }
    }

    /// Considers a hedge again when a late call has taken twice as long.
    pub(super) fn postpone_hedge(&mut self, now: MonoInstant, late: AttemptId) {
        let taken = now.saturating_duration_since(self.attempts[late.index()].sent);
        self.set_timer(now + taken, TimerKind::Late, late);
    }

    /// Records that a shard has failed, with the reason of its last failed call. Does nothing while the shard has calls in
    /// flight.
    pub(super) fn fail_shard(&mut self, now: MonoInstant, shard: u32) {
        let record = &self.shards[shard as usize];
        if record.in_flight > 0 || record.state != ShardState::Open {
            return;
        }
        let reason = record.report.reason.unwrap_or(Reason::NoReplica);
        let outcome = match reason {
            Reason::Timeout => ShardOutcome::TimedOut,
            _ => ShardOutcome::Failed,
        };
        self.settle(now, shard, outcome, Some(reason));
    }

    /// Returns whether a shard can be called again now.
    pub(super) fn may_call_again(&self, shard: u32) -> bool {
        self.in_flight < self.plan.calls_max && self.has_more_attempts(shard)
    }

    /// Returns whether a shard can be called again, regardless of the number of calls in flight.
    fn has_more_attempts(&self, shard: u32) -> bool {
        let record = &self.shards[shard as usize];
        let replicas = u32::from(self.plan.shards[shard as usize].replicas);
        (self.plan.idempotent || planted::is_active(Bug::NotIdempotent))
            && record.report.attempts - record.untied < self.plan.attempts_max
            && (record.tried.len() < replicas || planted::is_active(Bug::SameReplica))
    }
}
