//! Heartbeats, which renew the leases that are held, and the responses to them.
//!
//! A *complete* heartbeat lists all leases of the session that the worker has received. If two in a row omit a lease, the queue
//! assumes that it has never reached the worker, and ends it. A *partial* heartbeat lists and renews only the leases that
//! have new progress. Complete heartbeats repeat a progress report until it is acknowledged, because the queue revokes a lease
//! that seems to make no progress.

use super::super::context::StopReason;
use super::super::held_lease::{HeldLease, Phase};
use super::Engine;
use crate::machine::{LeaseId, Progress, Renewed};
use crate::wire::Wire as _;
use quorate_core::error::{Code, Error};
use quorate_core::retry::Backoff;
use quorate_core::types::MonoInstant;
use quorate_proto::queue as pb;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Number of heartbeats within the duration of the shortest lease, so that a lost heartbeat does not let the lease expire.
pub(crate) const PER_LEASE: u32 = 4;
/// The time between heartbeats while no lease is held. They only keep the session alive.
const IDLE: Duration = Duration::from_secs(30);
/// The shortest time between two reports of progress.
const PROGRESS_EVERY: Duration = Duration::from_millis(300);
/// The longest wait for the response to a heartbeat before the next one is sent.
const RESPONSE_MAX: Duration = Duration::from_secs(5);
/// The shortest wait for the response to a heartbeat.
const RESPONSE_MIN: Duration = Duration::from_millis(100);
/// Maximum number of heartbeats that await their responses at the same time.
const IN_FLIGHT_MAX: usize = 4;
/// After this many consecutive heartbeats without a response in time, the worker switches to another server. It must be
/// small enough, relative to `PER_LEASE`, that the switch happens before the leases expire.
const MISSED_MAX: usize = 2;
/// The time between the two heartbeats of `Heartbeats::sweep`.
const SWEEP_PAUSE: Duration = Duration::from_millis(100);
/// Maximum length of `Heartbeats::history` and of `Heartbeats::unacknowledged`.
const HISTORY_MAX: usize = 32;

#[derive(Debug)]
struct SentHeartbeat {
    at: MonoInstant,
    leases: Vec<LeaseId>,
    is_complete: bool,
    answer_by: MonoInstant,
}

/// The heartbeats of a worker.
#[derive(Debug, Default)]
pub(crate) struct Heartbeats {
    number: u64,
    /// The last heartbeats that were sent, each with its number, its time, and whether it was complete.
    history: VecDeque<(u64, MonoInstant, bool)>,
    /// The numbers of the last complete heartbeats that were not acknowledged. They may still reach a new leader, which ends a
    /// lease that two of them omit. They are therefore kept even after they have left `history`.
    unacknowledged: BTreeSet<u64>,
    in_flight: BTreeMap<u64, SentHeartbeat>,
    /// The time at which the next complete heartbeat is due.
    next: MonoInstant,
    /// The earliest time for the next partial heartbeat.
    progress_at: MonoInstant,
    is_sweeping: bool,
    /// Consecutive heartbeats without a response in time.
    missed: usize,
    backoff: Backoff,
}

impl Heartbeats {
    /// Returns the time at which a heartbeat was sent, if it is stored.
    pub(super) fn sent_at(&self, number: u64) -> Option<MonoInstant> {
        let found = self.history.iter().find(|(sent, ..)| *sent == number);
        found.map(|(_, at, _)| *at)
    }

    /// Counts the complete heartbeats in `history` that were sent after heartbeat `number`.
    pub(super) fn since(&self, number: u64) -> usize {
        let is_after =
            |(sent, _, is_complete): &&(u64, MonoInstant, bool)| *is_complete && *sent > number;
        self.history.iter().filter(is_after).count()
    }

    /// Counts the unacknowledged complete heartbeats after heartbeat `number`, including those that have left `history`.
    pub(super) fn unacknowledged_since(&self, number: u64) -> usize {
        let all = self.unacknowledged.iter();
        all.filter(|sent| **sent > number).count()
    }

    fn record_sent(&mut self, number: u64, now: MonoInstant, is_complete: bool) {
        if is_complete
            && self.unacknowledged.insert(number)
            && self.unacknowledged.len() > HISTORY_MAX
        {
            self.unacknowledged.pop_first();
        }
        if self.history.len() == HISTORY_MAX {
            // Partial heartbeats are removed first, because `since` counts only complete heartbeats.
            let spare = self.history.iter().position(|(.., complete)| !complete);
            self.history.remove(spare.unwrap_or(0));
        }
        self.history.push_back((number, now, is_complete));
    }

    /// Returns the sequence number of the last heartbeat of either kind.
    pub(super) fn number(&self) -> u64 {
        self.number
    }

    /// Makes the next complete heartbeat due immediately.
    pub(super) fn hurry(&mut self) {
        self.next = MonoInstant::default();
    }

    /// Schedules two complete heartbeats in quick succession. Both omit any lease that the worker has never received, so the
    /// queue ends it without waiting for its expiry.
    pub(super) fn sweep(&mut self) {
        self.hurry();
        self.is_sweeping = true;
    }

    /// Makes the next complete heartbeat due no later than `at`.
    pub(super) fn send_next_by(&mut self, at: MonoInstant) {
        self.next = self.next.min(at);
    }

    /// Forgets the heartbeats in flight, because their stream has ended.
    pub(super) fn clear(&mut self) {
        self.in_flight.clear();
        self.missed = 0;
    }

    /// Returns the time at which the next complete heartbeat is due or a response becomes overdue.
    fn next_at(&self) -> MonoInstant {
        let responses = self.in_flight.values().map(|sent| sent.answer_by);
        responses.fold(self.next, MonoInstant::min)
    }

    fn lists(&self, lease: LeaseId) -> bool {
        let mut in_flight = self.in_flight.values();
        in_flight.any(|sent| sent.leases.contains(&lease))
    }
}

impl Engine {
    /// Returns the time at which [`Engine::send_heartbeats`] has something to do.
    pub(super) fn heartbeats_at(&self) -> MonoInstant {
        let at = self.heartbeats.next_at();
        if self.signals.has_progress.load(Ordering::Acquire) {
            at.min(self.heartbeats.progress_at)
        } else {
            at
        }
    }

    /// Sends a complete or a partial heartbeat if one is due.
    pub(super) fn send_heartbeats(&mut self, now: MonoInstant) {
        let heartbeats = &mut self.heartbeats;
        let in_flight = heartbeats.in_flight.len();
        heartbeats.in_flight.retain(|_, sent| now < sent.answer_by);
        let missed = in_flight - heartbeats.in_flight.len();
        if missed > 0 {
            heartbeats.missed += missed;
            heartbeats.hurry();
            if heartbeats.missed >= MISSED_MAX {
                let detail = "the queue does not respond to heartbeats";
                self.disconnected(&Error::new(Code::DeadlineExceeded, detail), now);
            }
        }
        if self.link.is_none() || self.is_hung() || self.heartbeats.in_flight.len() >= IN_FLIGHT_MAX
        {
            return;
        }
        if now >= self.heartbeats.next {
            self.send_heartbeat(now, true);
        } else if now >= self.heartbeats.progress_at
            && self.signals.has_progress.load(Ordering::Acquire)
        {
            self.send_heartbeat(now, false);
        }
    }

    fn send_heartbeat(&mut self, now: MonoInstant, is_complete: bool) {
        self.signals.has_progress.store(false, Ordering::Release);
        let mut leases = Vec::with_capacity(self.held.len());
        let mut progress: Vec<(LeaseId, Progress)> = Vec::new();
        let mut interval = IDLE;
        let number = self.heartbeats.number + 1;
        for (id, held) in &mut self.held {
            if self.session != Some(held.shared.session) {
                continue;
            }
            interval = interval.min(held.length() / PER_LEASE);
            match held.shared.take_progress() {
                Some(report) => held.progress = Some((number, report)),
                None if is_complete => {}
                None => continue,
            }
            leases.push(*id);
            progress.extend(held.progress.clone().map(|(_, report)| (*id, report)));
        }
        if !is_complete && leases.is_empty() {
            return;
        }
        let heartbeats = &mut self.heartbeats;
        heartbeats.number = number;
        heartbeats.progress_at = now + PROGRESS_EVERY;
        heartbeats.record_sent(number, now, is_complete);
        if is_complete {
            let is_sweeping = std::mem::take(&mut heartbeats.is_sweeping);
            heartbeats.next = now + if is_sweeping { SWEEP_PAUSE } else { interval };
            let limits = self
                .held
                .values()
                .filter_map(|held| held.limit_heartbeat_at(now));
            heartbeats.next = limits.fold(heartbeats.next, MonoInstant::min);
        }
        let sent = SentHeartbeat {
            at: now,
            leases: leases.clone(),
            is_complete,
            answer_by: now + interval.clamp(RESPONSE_MIN, RESPONSE_MAX),
        };
        heartbeats.in_flight.insert(number, sent);
        self.send(pb::WorkRequest {
            heartbeat: Some(pb::HeartbeatRequest {
                number,
                leases: leases.into_pb(),
                progress: progress.into_pb(),
                progress_only: !is_complete,
                ..Default::default()
            }),
            ..Default::default()
        });
    }

    /// Handles the response to a heartbeat.
    pub(super) fn renewed(
        &mut self,
        number: u64,
        result: Result<Renewed, Error>,
        now: MonoInstant,
    ) {
        let Some(sent) = self.heartbeats.in_flight.remove(&number) else {
            return;
        };
        self.heartbeats.missed = 0;
        if sent.is_complete && result.is_ok() {
            self.heartbeats.unacknowledged.remove(&number);
            // The responses to earlier heartbeats can renew nothing more.
            self.heartbeats.in_flight.retain(|other, _| *other > number);
        }
        let renewed = match result {
            Ok(renewed) => renewed,
            Err(error) => {
                let backoff = &mut self.heartbeats.backoff;
                let delay = backoff.failed(&error, "a heartbeat was not acknowledged");
                self.heartbeats.send_next_by(now + delay);
                if error.code == Code::SessionExpired {
                    self.session_lost(now);
                }
                return;
            }
        };
        self.heartbeats.backoff.reset();
        for id in renewed.live {
            if !sent.leases.contains(&id) {
                continue;
            }
            let Some(held) = self.held.get_mut(&id) else {
                continue;
            };
            held.renewed(sent.at);
            // If this heartbeat carried the progress report, later ones need not repeat it.
            held.progress
                .take_if(|(first_sent_in, _)| *first_sent_in <= number);
            if matches!(held.phase, Phase::Unconfirmed(_)) && held.is_valid(now) {
                self.start(id, now);
            }
        }
        for id in renewed.ended {
            self.lease_ended(id, renewed.cancelled.contains(&id), now);
        }
        let is_waiting = |(id, held): (&LeaseId, &HeldLease)| {
            matches!(held.phase, Phase::Unconfirmed(_))
                && !held.is_valid(now)
                && !self.heartbeats.lists(*id)
        };
        if self.held.iter().any(is_waiting) {
            self.heartbeats.hurry();
        }
    }

    /// Handles the end of a lease, or its revocation.
    fn lease_ended(&mut self, id: LeaseId, is_cancelled: bool, now: MonoInstant) {
        let Some(held) = self.held.get_mut(&id) else {
            return;
        };
        match held.phase {
            Phase::Unconfirmed(_) => self.remove_lease(id),
            Phase::Running(_) => {
                let reason = if is_cancelled {
                    StopReason::Cancelled
                } else {
                    StopReason::LeaseEnded
                };
                held.invalidate();
                held.stop(reason, now);
                self.next_deadline_check = MonoInstant::default();
            }
            // The response to the settlement will show whether the outcome was recorded.
            Phase::Settling(_) => {}
        }
    }

    /// Handles the end of the session, after which none of its leases is renewed.
    pub(super) fn session_lost(&mut self, now: MonoInstant) {
        let Some(session) = self.session.take() else {
            return;
        };
        tracing::warn!(%session, "session expired; opening a new one");
        self.close_stream();
        self.open_at = now + self.open_backoff.next(None);
        let held = self.held.iter();
        let of_session = held.filter(|(_, held)| held.shared.session == session);
        for id in of_session.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.lease_ended(id, false, now);
        }
    }
}
