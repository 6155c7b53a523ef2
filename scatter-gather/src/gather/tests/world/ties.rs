//! Delivers the notices of gates, and checks twins and their cancellation.

use super::{Check, World};
use crate::gather::{AttemptId, CallKind, Input};

impl World<'_> {
    pub(super) fn queued(&mut self, number: u32) -> Check {
        let attempt = &self.attempts[&number];
        if attempt.live || attempt.act.stubborn {
            self.waiting = attempt.live.then_some(number);
            self.step(Input::Queued(AttemptId(number)))?;
            self.waiting = None;
        }
        Ok(())
    }

    pub(super) fn started(&mut self, number: u32) -> Check {
        let attempt = &self.attempts[&number];
        if !attempt.live && !attempt.act.stubborn {
            return Ok(());
        }
        let is_tied = |other: &u32| attempt.live && self.attempts[other].live;
        self.untied = attempt.tied.filter(is_tied);
        if let Some(other) = self.untied {
            self.forget(other);
        }
        self.step(Input::Started(AttemptId(number)))?;
        let continues = self.untied.take().filter(|it| self.attempts[it].live);
        must!(
            continues.is_none(),
            "attempt {continues:?} continues after the start of {number}"
        );
        Ok(())
    }

    pub(super) fn pushed_back(&mut self, number: u32) {
        let attempt = &self.attempts[&number];
        if attempt.kind == CallKind::Twin && attempt.tied.is_some_and(|it| self.attempts[&it].live)
        {
            self.forget(number);
        }
    }

    /// Stops counting a call toward the limits of its shard.
    fn forget(&mut self, number: u32) {
        let attempt = &self.attempts[&number];
        let (calls, replicas) = self.sends.entry(attempt.shard).or_default();
        *calls -= 1;
        replicas.remove(&attempt.replica);
    }

    /// Checks a twin before it is recorded, and ties it to the waiting call.
    pub(super) fn twin_is_due(&mut self, shard: u32, twin: u32) -> Check {
        must!(
            self.scenario.plan.tied,
            "a twin that the plan does not have"
        );
        must!(!self.pushback, "a twin after pushback");
        let all = self.attempts.iter_mut();
        let mut live = all.filter(|(_, it)| it.live && it.shard == shard);
        let (Some((number, first)), None) = (live.next(), live.next()) else {
            return Err("a twin that has no single call to be tied to".to_owned());
        };
        must!(
            self.waiting == Some(*number),
            "a twin for a call that does not wait"
        );
        must!(first.kind != CallKind::Twin, "a twin for a twin");
        first.tied = Some(twin);
        Ok(())
    }
}
