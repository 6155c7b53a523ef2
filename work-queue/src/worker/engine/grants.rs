//! Requests for leases, and the start of their handlers.

use super::super::context::{Context, Owner, Shared};
use super::super::held_lease::{HeldLease, Phase};
use super::super::planted::{self, Bug};
use super::super::running::RunningJob;
use super::super::slots::Demand;
use super::Engine;
use super::handlers::{HandlerStart, HandlerTask};
use crate::machine::{Lease, LeaseId, Settlement};
use quorate_core::types::MonoInstant;
use quorate_proto::queue as pb;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The queue ends a lease after this many consecutive complete heartbeats (see `heartbeats`) have omitted it.
const UNLISTED_MAX: usize = 2;

/// How long a lease waits for a slot that the jobs of other queues occupy. Another worker may have a free one.
const SLOT_WAIT_MAX: Duration = Duration::from_secs(1);

/// The circumstances in which the leases of one message arrive.
#[derive(Clone, Copy)]
struct Arrival {
    /// When the worker sent the last heartbeat before the request for the leases. This is before the grant, so their validity can
    /// count from it. It is meaningful only if `is_timely` is true.
    sent: MonoInstant,
    /// Whether `sent` is known, and fewer than `UNLISTED_MAX` complete heartbeats have followed it. Otherwise, the queue may already
    /// have ended the leases.
    is_timely: bool,
    /// Whether the worker may start the jobs. Otherwise, it releases them.
    may_start: bool,
}

impl Engine {
    fn accepts_jobs(&self) -> bool {
        self.drain_until.is_none() && !self.signals.abort.is_cancelled() && !self.is_hung()
    }

    fn unusable_slots(&self) -> usize {
        let slots = self.worker.slots;
        slots.saturating_sub(self.handler.usable_slots(slots))
    }

    /// Returns the number of leases to request now, which the stream protocol calls *credits*, and counts them as requested.
    pub(super) fn take_credits(&mut self, now: MonoInstant) -> u32 {
        let is_open = self
            .link
            .as_ref()
            .is_some_and(|link| !link.is_at_follower())
            && self.accepts_jobs()
            && !self.worker.queue.is_blob_store_down();
        let demand = Demand {
            is_open,
            requested: self.requested,
            waiting: self.waiting.len(),
            unusable: if is_open { self.unusable_slots() } else { 0 },
        };
        let credits = self.slots.request(demand, now);
        self.requested += credits;
        u32::try_from(credits).unwrap_or(u32::MAX)
    }

    pub(super) fn request_leases(&mut self, now: MonoInstant) {
        let credits = self.take_credits(now);
        if credits > 0 {
            self.send(pb::WorkRequest {
                credits,
                ..Default::default()
            });
        }
    }

    /// Accepts leases that the server has requested from the queue on the worker's behalf. `heartbeat` is the number of the last
    /// heartbeat that the server had received by then.
    pub(super) fn granted(&mut self, leases: Vec<Lease>, heartbeat: u64, now: MonoInstant) {
        self.requested = self.requested.saturating_sub(leases.len());
        let sent = self.heartbeats.sent_at(heartbeat);
        // The heartbeats sent since `heartbeat` omit these leases, which have only just arrived. An unacknowledged one may still reach
        // a new leader. Two of them would make it end the leases, even if a later heartbeat has renewed them at the old leader.
        let may_end_early = self.heartbeats.unacknowledged_since(heartbeat) >= UNLISTED_MAX
            && !planted::is_active(Bug::DelayedHeartbeatsIgnored);
        let arrival = Arrival {
            sent: sent.unwrap_or(now),
            is_timely: sent.is_some() && self.heartbeats.since(heartbeat) < UNLISTED_MAX,
            may_start: self.accepts_jobs() && !may_end_early,
        };
        for lease in leases {
            self.take(lease, arrival, now);
        }
    }

    /// Accepts a lease, and starts its handler if it can.
    fn take(&mut self, lease: Lease, arrival: Arrival, now: MonoInstant) {
        let (Some(session), id) = (self.session, lease.id) else {
            return;
        };
        if self.held.contains_key(&id) {
            return;
        }
        let shared = Shared::new((id, lease.job, session), Arc::clone(&self.signals));
        shared
            .is_last_attempt
            .store(lease.last_attempt, Ordering::Relaxed);
        // The time limit of an attempt counts from its grant.
        let limit = lease
            .timeout_ms
            .map_or(Duration::MAX, Duration::from_millis);
        let release_at = now + SLOT_WAIT_MAX.min(limit / 10);
        let held = HeldLease::granted(
            lease,
            Arc::new(shared),
            arrival.sent,
            now,
            arrival.is_timely,
        );
        self.heartbeats
            .send_next_by(now + held.length() / super::heartbeats::PER_LEASE);
        if let Some(at) = held.limit_heartbeat_at(now) {
            self.heartbeats.send_next_by(at);
        }
        self.held.insert(id, held);
        if !arrival.may_start {
            self.release(id);
        } else if let Some(slot) = self.slots.take(self.unusable_slots()) {
            self.assign(id, slot, now);
        } else if self.slots.are_shared {
            self.waiting.push_back((id, release_at));
        } else {
            // Each open request would receive the job again. Only the end of the stream withdraws them.
            if self.requested > 0 && self.unusable_slots() == self.worker.slots {
                self.close_stream();
            }
            self.release(id);
        }
    }

    /// Gives the free slots to the leases that wait for one, and releases those that have waited for too long.
    pub(super) fn start_waiting(&mut self, now: MonoInstant) {
        for (id, release_at) in std::mem::take(&mut self.waiting) {
            let phase = self.held.get(&id).map(|held| &held.phase);
            if !matches!(phase, Some(Phase::Unconfirmed(_))) {
                continue;
            }
            if let Some(slot) = self.slots.take(self.unusable_slots()) {
                self.assign(id, slot, now);
            } else if now >= release_at {
                // Each open request would receive the job again. Only the end of the stream withdraws them.
                if self.requested > 0 {
                    self.close_stream();
                }
                self.release(id);
            } else {
                self.waiting.push_back((id, release_at));
            }
        }
    }

    /// Returns a job that the worker cannot run now. This does not count as a failed attempt.
    fn release(&mut self, id: LeaseId) {
        if let Some(held) = self.held.get_mut(&id) {
            held.invalidate();
        }
        self.outcome(id, Settlement::Release);
    }

    /// Gives a lease its slot, and starts its handler if the lease is valid.
    fn assign(&mut self, id: LeaseId, slot: usize, now: MonoInstant) {
        let held = &self.held[&id];
        held.shared.slot.get_or_init(|| slot);
        if held.is_valid(now) {
            self.start(id, now);
        } else {
            self.heartbeats.hurry();
        }
    }

    /// Starts the handler of a valid lease, unless the lease still waits for a slot.
    pub(super) fn start(&mut self, id: LeaseId, now: MonoInstant) {
        let held = self.held.get_mut(&id);
        let Some(held) = held.filter(|held| held.shared.slot.get().is_some()) else {
            return;
        };
        let Phase::Unconfirmed(lease) = std::mem::replace(&mut held.phase, Phase::Running(now))
        else {
            return;
        };
        self.next_deadline_check = self
            .next_deadline_check
            .min(held.next_due(self.worker.grace));
        let running = Arc::new(RunningJob {
            lease: id,
            service: self.worker.queue.service(),
            ended: self.ended_sender.clone(),
            has_ended: false.into(),
            _exit: self.exit.upgrade(),
        });
        let context = Context {
            shared: Arc::clone(&held.shared),
            owner: Owner::Worker(Arc::clone(&running)),
        };
        self.meters.running.increment(1);
        let (task, aborted) = HandlerTask::new();
        held.handler = Some(task);
        self.starting.push(HandlerStart {
            handler: Arc::clone(&self.handler),
            lease,
            context,
            running,
            aborted,
        });
    }

    /// Passes the handlers that have been started to the application's runtime. They go together, because each task from another
    /// runtime costs a system call to wake that runtime.
    pub(super) fn spawn_handlers(&mut self) {
        if !self.starting.is_empty() {
            let starting = std::mem::take(&mut self.starting);
            self.runtime.spawn(async move {
                for start in starting {
                    start.spawn();
                }
            });
        }
    }
}
