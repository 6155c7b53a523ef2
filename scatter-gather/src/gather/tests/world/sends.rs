//! Checks each call.

use super::{Attempt, Check, Event, World};
use crate::gather::hedge::DELAY_MIN;
use crate::gather::{CallKind, LeafCall, Trigger};
use std::collections::BTreeSet;
use std::time::Duration;

impl World<'_> {
    pub(super) fn sent(&mut self, call: LeafCall) -> Check {
        let LeafCall {
            replica,
            kind,
            remaining,
            ..
        } = call;
        let (attempt, shard) = (call.attempt.0, call.shard.0);
        let plan = &self.scenario.plan;
        must!(self.outcome.is_none(), "a call after the answer");
        must!(
            self.chosen.remove(&(shard, replica)),
            "another replica than chosen"
        );
        must!(
            !self.merged.contains_key(&shard),
            "a merged shard was called"
        );
        must!(
            remaining == plan.cutoff().saturating_duration_since(self.now),
            "the remainder is wrong"
        );
        must!(!remaining.is_zero(), "a call without time");
        let flying = self.attempts.values().filter(|a| a.live).count();
        must!(
            flying < plan.calls_max as usize,
            "more calls than the limit"
        );
        let together = self.attempts.values().any(|a| a.live && a.shard == shard);
        let (calls, replicas) = self.sends.entry(shard).or_default();
        *calls += 1;
        must!(
            replicas.insert(replica),
            "shard {shard}: {replica:?} was called twice"
        );
        must!(*calls <= plan.attempts_max, "more attempts than allowed");
        must!(
            *calls == 1 || plan.idempotent,
            "a second call that may not be made"
        );
        must!(
            (*calls == 1) == (kind == CallKind::Primary),
            "a call of the wrong kind"
        );
        let slow = remaining < Duration::from_micros(self.scenario.p50_us);
        must!(
            kind == CallKind::Primary || !slow,
            "a second call with no time for it"
        );
        match kind {
            CallKind::Primary => self.primaries += 1,
            CallKind::Retry => {
                must!(!together, "a retry while an attempt is in flight");
                self.retried += 1;
                self.within_budget("retries", self.retried)?;
            }
            CallKind::Twin => self.twin_is_due(shard, attempt)?,
            CallKind::Hedge => {
                self.hedged += 1;
                self.within_budget("hedges", self.hedged)?;
                must!(!self.pushback, "a hedge after pushback");
                must!(together, "a hedge with nothing to hedge");
                self.hedge_is_due(shard)?;
            }
        }
        let act = self.scenario.script[self.acts % self.scenario.script.len()].clone();
        self.acts += 1;
        // A gate reports on every twin.
        if act.notices.0 || kind == CallKind::Twin {
            self.at(act.after_us / 8, Event::Queued(attempt));
            if act.notices.1 {
                self.at(act.after_us / 2, Event::Started(attempt));
            }
        }
        self.at(act.after_us, Event::End(attempt));
        let sent = self.now;
        self.attempts.insert(
            attempt,
            Attempt {
                shard,
                kind,
                sent,
                replica,
                act,
                live: true,
                tied: self.waiting,
            },
        );
        Ok(())
    }

    fn within_budget(&self, what: &str, used: u64) -> Check {
        let earned = self.primaries * u64::from(self.scenario.ratio.as_ppm());
        let allowed = u64::from(self.scenario.burst) * 1_000_000 + earned;
        must!(
            used * 1_000_000 <= allowed,
            "{used} {what} are over the budget"
        );
        Ok(())
    }

    fn late_after(&self, attempt: &Attempt) -> Option<Duration> {
        let hedge = self.scenario.plan.hedge?;
        let late = match hedge.trigger {
            Trigger::Delay(delay) => Some(delay),
            Trigger::Quantile(_) => self.scenario.late_after_us[usize::from(attempt.replica.0)]
                .map(Duration::from_micros),
        };
        late.map(|late| late.max(DELAY_MIN))
    }

    fn hedge_is_due(&mut self, shard: u32) -> Check {
        let Some(hedge) = self.scenario.plan.hedge else {
            return Err("a hedge that the plan does not have".to_owned());
        };
        let of_shard = |a: &&Attempt| a.shard == shard;
        let hedges = self
            .attempts
            .values()
            .filter(of_shard)
            .filter(|a| a.kind == CallKind::Hedge);
        must!(
            hedges.count() < usize::from(hedge.hedges_max),
            "more hedges than allowed"
        );
        let late = self
            .attempts
            .values()
            .filter(|a| a.live)
            .filter(|a| {
                self.late_after(a)
                    .is_some_and(|l| self.now.saturating_duration_since(a.sent) >= l)
            })
            .map(|a| a.shard)
            .collect::<BTreeSet<_>>();
        must!(
            late.contains(&shard),
            "a hedge for a shard that is not late"
        );
        // The engine also counts shards that can no longer be hedged. This check counts only those that can.
        let hedgeable = |s: &u32| {
            let spec = &self.scenario.plan.shards[*s as usize];
            let (calls, replicas) = &self.sends[s];
            let more = *calls < self.scenario.plan.attempts_max
                && replicas.len() < usize::from(spec.replicas);
            more || *s == shard
        };
        self.late = late.into_iter().filter(hedgeable).collect();
        let shards = self.scenario.plan.shards.len() as u64;
        let most = hedge.late_together_max.part(shards).max(1);
        must!(
            self.late.len() as u64 <= most,
            "a hedge with {} shards late",
            self.late.len()
        );
        Ok(())
    }
}
