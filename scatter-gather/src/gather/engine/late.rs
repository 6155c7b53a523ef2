//! Handles the timers of calls. A call is *late* when it has run long enough to be hedged, and *expired* when it has exceeded
//! its timeout. If many shards are late together, they probably have a common cause, and the request sends no more hedges.

use super::records::{EngineTimer, TimerKind};
use super::{Gather, Step};
use crate::gather::planted::{self, Bug};
use crate::gather::{AttemptId, CallKind, HedgePolicy, Output, Reason};
use quorate_core::types::MonoInstant;
use std::cmp::Reverse;

impl Gather {
    pub(super) fn timer(&mut self, step: &mut Step<'_>) {
        self.armed = None;
        while let Some(&Reverse(EngineTimer { at, kind, attempt })) = self.timers.peek() {
            let live = self.is_in_flight(attempt);
            if live && at > step.now {
                return;
            }
            self.timers.pop();
            match kind {
                _ if !live => {}
                TimerKind::Late => self.late(step, attempt),
                TimerKind::Expired => {
                    step.out.push(Output::Cancel(attempt));
                    self.failed(step, attempt, Reason::Timeout);
                }
            }
        }
    }

    /// Hedges a late call, if this is useful and allowed now.
    fn late(&mut self, step: &mut Step<'_>, attempt: AttemptId) {
        self.attempts[attempt.index()].late = true;
        let shard = self.attempts[attempt.index()].shard;
        let record = &mut self.shards[shard as usize];
        self.tally.late += u32::from(!record.late);
        record.late = true;
        let Some(hedge) = self.plan.hedge else {
            return;
        };
        if record.report.hedges < hedge.hedges_max
            && !self.calls.pushback
            && (!self.late_together(step.now, hedge) || planted::is_active(Bug::GuardIgnored))
            && self.may_call_again(shard)
        {
            self.call(step, shard, CallKind::Hedge);
        }
    }

    /// Returns whether the number of late shards indicates a common cause. Once true, this does not change during the
    /// request.
    ///
    /// Shards count if they were late, or will be within a quarter of the time that the request has taken. This margin is
    /// needed because each replica becomes late after a slightly different time. Without it, the first of many late shards
    /// would be hedged only because it is the first.
    fn late_together(&mut self, now: MonoInstant, hedge: HedgePolicy) -> bool {
        if self.calls.late_together {
            return true;
        }
        let shards = u64::from(self.tally.shards);
        let late_max = hedge.late_together_max.part(shards).max(1);
        let late = u64::from(self.tally.late);
        if late + u64::from(self.tally.open) <= late_max {
            return false;
        }
        let soon = now + now.saturating_duration_since(self.started) / 4;
        let becomes_late = |timer: &EngineTimer| {
            let shard = self.attempts[timer.attempt.index()].shard;
            timer.kind == TimerKind::Late
                && timer.at <= soon
                && self.is_in_flight(timer.attempt)
                && !self.shards[shard as usize].late
        };
        let timers = self.timers.iter();
        let soon_late = timers.filter(|Reverse(timer)| becomes_late(timer)).count() as u64;
        self.calls.late_together = late + soon_late > late_max;
        self.calls.late_together
    }
}
