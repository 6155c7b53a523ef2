//! Deadlines of handlers, of unrecorded outcomes, and of the *drain*, during which running jobs may finish at a shutdown.

use super::super::context::StopReason;
use super::super::held_lease::Phase;
use super::super::planted::{self, Bug};
use super::{CLOCK_CHECK_MAX, Engine, SETTLE_AT_SHUTDOWN_MAX};
use crate::machine::{LeaseId, Settlement};
use crate::queue::EXIT_DELAY_MAX;
use quorate_core::clock;
use quorate_core::error::Code;
use quorate_core::types::MonoInstant;
use quorate_proto::queue as pb;
use std::time::Duration;

impl Engine {
    /// Stops and drops handlers at their deadlines, and drops outcomes whose lease has expired.
    pub(super) fn check_deadlines(&mut self, now: MonoInstant) {
        if now < self.next_deadline_check {
            return;
        }
        let grace = self.worker.grace;
        let drain_over = self.drain_until.is_some_and(|until| now >= until);
        let mut next = now + CLOCK_CHECK_MAX;
        let mut gone = Vec::new();
        for (id, held) in &mut self.held {
            match &held.phase {
                Phase::Running(_) => {
                    if drain_over {
                        held.stop(StopReason::Shutdown, now);
                    }
                    let (stop_at, drop_at) = held.deadlines(grace);
                    if now >= stop_at {
                        held.stop(StopReason::Unreachable, now);
                    }
                    if now < drop_at {
                        next = next.min(held.next_due(grace));
                        continue;
                    }
                    if !planted::is_active(Bug::HandlerOutlivesLease) {
                        held.handler = None;
                    }
                    // The task is aborted, but its work may continue, so the lease is still renewed for `blocked_max`. After
                    // that, the lease is removed as soon as its last renewal has expired.
                    if now >= drop_at + self.worker.blocked_max {
                        held.invalidate();
                        if now >= held.run_until {
                            gone.push((*id, "the job does not stop; check Context::is_cancelled"));
                        }
                    }
                }
                Phase::Unconfirmed(_) | Phase::Settling(_) => {
                    if now >= held.settle_until() {
                        gone.push((*id, "the lease has expired"));
                    }
                }
            }
        }
        for (id, reason) in gone {
            self.lose(id, reason);
        }
        if let Some(until) = self.drain_until.filter(|until| *until > now) {
            next = next.min(until);
        }
        self.next_deadline_check = next;
    }

    /// Removes a lease whose outcome cannot be recorded.
    pub(super) fn lose(&mut self, id: LeaseId, reason: &str) {
        if let Some(held) = self.held.get(&id) {
            tracing::warn!(job = %held.shared.job, reason, "the outcome was not recorded");
            self.report.lost += 1;
            self.meters.lost.increment(1);
            self.remove_lease(id);
        }
    }

    /// Removes a lease, and frees its slot if it still has one.
    pub(super) fn remove_lease(&mut self, id: LeaseId) {
        let Some(held) = self.held.remove(&id) else {
            return;
        };
        match held.phase {
            Phase::Unconfirmed(_) => {}
            Phase::Running(_) => self.meters.running.decrement(1),
            Phase::Settling(_) => return,
        }
        if let Some(slot) = held.shared.slot.get() {
            self.slots.free(*slot, Duration::ZERO);
        }
    }

    /// Begins the shutdown: there are no new leases, and running handlers may finish within the drain time.
    pub(super) fn drain(&mut self) {
        let now = clock::boottime();
        self.report_readiness(Err((Code::Stopped, "it shuts down")));
        self.drain_until = Some(now + self.worker.drain);
        self.next_deadline_check = now;
        self.signals.draining.cancel();
        self.send(pb::WorkRequest {
            draining: true,
            ..Default::default()
        });
        let unconfirmed: Vec<LeaseId> = self
            .held
            .iter()
            .filter(|(_, held)| matches!(held.phase, Phase::Unconfirmed(_)))
            .map(|(id, _)| *id)
            .collect();
        for id in unconfirmed {
            self.outcome(id, Settlement::Release);
        }
    }

    /// Whether the drain has ended. Gives up the outcomes that are still not recorded some time after the drain time and the last
    /// handler have ended.
    pub(super) fn is_drained(&mut self, now: MonoInstant) -> bool {
        let Some(until) = self.drain_until else {
            return false;
        };
        let is_running = self
            .held
            .values()
            .any(|held| matches!(held.phase, Phase::Running(_)));
        let limit = match self.link {
            Some(_) => SETTLE_AT_SHUTDOWN_MAX,
            None => EXIT_DELAY_MAX,
        };
        if !is_running && now >= until.max(self.ended_at) + limit {
            while let Some(&id) = self.held.keys().next() {
                self.lose(id, "the worker shuts down and cannot reach the queue");
            }
        }
        self.held.is_empty()
    }

    /// Returns the time to the next deadline.
    pub(super) fn next_wake(&self, now: MonoInstant) -> Duration {
        let mut at = now + CLOCK_CHECK_MAX;
        if !self.held.is_empty() || self.drain_until.is_some() {
            at = at.min(self.next_deadline_check);
        }
        let releases = self.waiting.iter().map(|(_, release_at)| *release_at);
        at = releases
            .chain(self.slots.reserved_until())
            .fold(at, MonoInstant::min);
        if self.link.is_some() {
            if !self.is_hung() {
                at = at.min(self.heartbeats_at());
            }
            if !self.to_settle.is_empty() && self.settles.len() < super::settles::IN_FLIGHT_MAX {
                at = at.min(self.settle_at);
            }
        } else if self.opening.is_none() {
            at = at.min(self.open_at);
        }
        // The timer has a resolution of one millisecond.
        at.saturating_duration_since(now)
            .max(Duration::from_millis(1))
    }
}
