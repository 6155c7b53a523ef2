//! The engine. `send` makes calls, `reply` handles their results, `late` handles timers, `tie` handles the notices of gates, and
//! `end` decides when the request ends.
//!
//! A shard is *idle* until its first call, and then *open* until it has an outcome. A call is *late* when it has run long
//! enough to be hedged.

mod end;
mod late;
mod records;
mod reply;
mod send;
mod tie;

use super::nested::{LeafCoverage, Nested};
use super::planted::{self, Bug};
use super::{
    AttemptId, Budgets, CallStats, GatherHandler, Input, Output, Plan, Reason, ShardIndex,
};
use quorate_core::types::MonoInstant;
use records::{AttemptRecord, EngineTimer, ShardRecord};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

/// The state of one request.
#[derive(Debug)]
pub struct Gather {
    plan: Plan,
    /// The deadline minus the time that is reserved for merging and responding.
    cutoff: MonoInstant,
    started: MonoInstant,
    shards: Vec<ShardRecord>,
    /// An *attempt* is one call to a shard: the first one, a hedge, a twin or a retry.
    attempts: Vec<AttemptRecord>,
    timers: BinaryHeap<Reverse<EngineTimer>>,
    /// The time of the last [`Output::SetTimer`], until the timer fires.
    armed: Option<MonoInstant>,
    tally: Tally,
    calls: CallStats,
    in_flight: u32,
    /// The first call to each shard earns credit in the token buckets that limit hedges and retries. This counts the calls that
    /// are not credited yet.
    uncredited_calls: u32,
    /// The leaves that the merged answers of inner nodes include, so that no leaf is counted twice.
    covered_leaves: LeafCoverage,
    /// The reports of the merged inner nodes about the leaves below them, by the index of the shard.
    inner_reports: BTreeMap<u32, Box<Nested>>,
    /// The first shard that waits for its first call.
    first_idle: u32,
    /// When enough shards had answered to satisfy the policy.
    policy_met_at: Option<MonoInstant>,
    /// The time until which the request waits for more shards after it has met the policy `coverage`. It is at most `cutoff`.
    wait_until: Option<MonoInstant>,
    finished: bool,
}

/// Sums over the shards, so that the policy is checked in constant time.
#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    shards: u32,
    /// The sum of the weights of all shards. A *weight* is a shard's relative amount of data, which the policy `coverage` uses.
    total_weight: u64,
    merged: u32,
    merged_weight: u64,
    /// Merged shards whose own answer is partial, such as an inner node that lacks one of its leaves.
    merged_partial: u32,
    /// Shards with an outcome other than merged.
    lost: u32,
    lost_weight: u64,
    /// The reason of the lost shards, if they all have the same one.
    common_reason: Option<Reason>,
    /// Required shards that are not merged yet.
    required_missing: u32,
    /// Required shards that can no longer be merged.
    required_lost: u32,
    idle: u32,
    open: u32,
    /// Shards that have had a late call.
    late: u32,
}

/// The parameters of one step.
struct Step<'a> {
    now: MonoInstant,
    budgets: Budgets<'a>,
    handler: &'a mut dyn GatherHandler,
    out: &'a mut Vec<Output>,
}

impl Gather {
    /// Creates the state before [`Input::Start`].
    pub fn new(plan: Plan) -> Self {
        let shards = plan.shards.len();
        let mut tally = Tally::default();
        for shard in plan.shards.iter() {
            tally.shards += 1;
            tally.idle += 1;
            tally.total_weight += u64::from(shard.weight);
            tally.required_missing += u32::from(shard.required);
        }
        Self {
            cutoff: plan.cutoff(),
            started: MonoInstant(0),
            shards: vec![ShardRecord::IDLE; shards],
            // The capacity includes the hedges of a typical budget.
            attempts: Vec::with_capacity(shards + shards / 16 + 1),
            timers: BinaryHeap::with_capacity(if plan.hedge.is_some() { shards + 1 } else { 1 }),
            armed: None,
            tally,
            calls: CallStats::default(),
            in_flight: 0,
            uncredited_calls: 0,
            covered_leaves: LeafCoverage::default(),
            inner_reports: BTreeMap::new(),
            first_idle: 0,
            policy_met_at: None,
            wait_until: None,
            finished: false,
            plan,
        }
    }

    /// Handles one input at `now`, which must not decrease, and appends what to do to `out`.
    pub fn step(
        &mut self,
        now: MonoInstant,
        input: Input,
        budgets: Budgets<'_>,
        handler: &mut dyn GatherHandler,
        out: &mut Vec<Output>,
    ) {
        if self.finished {
            self.plant_late_merge(&input, handler);
            return;
        }
        let was_late_together = self.calls.late_together;
        let step = &mut Step {
            now,
            budgets,
            handler,
            out,
        };
        if input == Input::Start {
            self.started = now;
        }
        let slips = planted::is_active(Bug::DeadlineSlips) && self.in_flight > 0;
        if now >= self.cutoff && !slips {
            // Any input at or after the cutoff ends the request, even if the timer is late.
            self.finish(step, Reason::Deadline);
        } else {
            match input {
                Input::Start => {}
                Input::Reply {
                    attempt,
                    completeness,
                } => self.reply(step, attempt, completeness),
                Input::Failed { attempt, reason } => self.failed(step, attempt, reason),
                Input::Queued(attempt) => self.queued(step, attempt),
                Input::Started(attempt) => self.started(step, attempt),
                Input::Timer => self.timer(step),
            }
            self.end_if_decided(step);
            if !self.finished && self.tally.idle > 0 {
                self.call_idle(step);
                self.end_if_decided(step);
            }
        }
        self.deposit(budgets);
        // If many shards are late together, they have a common cause, and hedges only add load. The budget learns once for each
        // request whether that was the case, and pauses hedging if it keeps happening.
        if self.calls.late_together {
            if !was_late_together {
                budgets.hedges.record_many_late(now);
            }
        } else if self.finished && self.plan.hedge.is_some() && self.tally.shards > 1 {
            budgets.hedges.record_few_late();
        }
        self.arm(step);
    }

    fn is_in_flight(&self, attempt: AttemptId) -> bool {
        let attempt = self.attempts.get(attempt.index());
        attempt.is_some_and(|attempt| attempt.in_flight)
    }

    /// Records that a call has ended.
    fn ended(&mut self, attempt: AttemptId) {
        let attempt = &mut self.attempts[attempt.index()];
        attempt.in_flight = false;
        self.shards[attempt.shard as usize].in_flight -= 1;
        self.in_flight -= 1;
    }

    /// Returns the newest call in flight for a shard.
    fn newest_in_flight(&self, shard: u32) -> Option<AttemptId> {
        let newest = self.shards[shard as usize].newest;
        std::iter::successors(newest, |attempt| self.attempts[attempt.index()].previous)
            .find(|attempt| self.is_in_flight(*attempt))
    }

    /// Cancels the calls in flight for a shard.
    fn cancel(&mut self, shard: u32, out: &mut Vec<Output>) {
        while self.shards[shard as usize].in_flight > 0
            && let Some(attempt) = self.newest_in_flight(shard)
        {
            out.push(Output::Cancel(attempt));
            self.ended(attempt);
        }
    }

    /// Sets the timer to the next event, unless it is already set to fire by then.
    fn arm(&mut self, step: &mut Step<'_>) {
        if self.finished {
            return;
        }
        let timer = self.timers.peek().map(|Reverse(timer)| timer.at);
        let next = [self.wait_until, timer].into_iter().flatten();
        let next = next.fold(self.cutoff, MonoInstant::min);
        if self.armed.is_none_or(|armed| next < armed) {
            self.armed = Some(next);
            let at = next.max(step.now);
            step.out.push(Output::SetTimer { at });
        }
    }

    /// Simulates [`Bug::LateMerged`].
    fn plant_late_merge(&self, input: &Input, handler: &mut dyn GatherHandler) {
        if planted::is_active(Bug::LateMerged)
            && let Input::Reply { attempt, .. } = *input
        {
            let shard = self.attempts[attempt.index()].shard;
            let _ = handler.merge(attempt, ShardIndex(shard));
        }
    }
}
