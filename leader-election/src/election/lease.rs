//! The lease of a leadership that this process holds. It is valid until a deadline, which the renewals of its session extend.
//!
//! In a sidecar, the leader is really the application, which learns from the sidecar's responses how long it may act. The lease
//! therefore also records until when the application may *rely on* such a response.
#![cfg_attr(
    not(feature = "server"),
    allow(dead_code, reason = "some methods are only for the sidecar")
)]

use super::LostReason;
use super::session::Key;
use super::spans;
use crate::machine::{Leadership, Phase};
use quorate_core::lease::{ClientLease, LeaseParams};
use quorate_core::lock;
use quorate_core::trace::Span;
use quorate_core::types::{FencingToken, LogTime, MonoInstant, Name};
use quorate_core::{background, clock};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;

/// The state of a leadership, apart from its deadline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum LeadershipStatus {
    /// The leadership continues.
    Leading,
    /// The leader is asked to finish its work within this time, and to report that it has stopped. Its lease is still renewed.
    Draining(Duration),
    /// The lease can no longer be renewed, and is already invalid in this process. The cluster ends the leadership when the
    /// lease expires there, or when the holder reports that it has stopped.
    Revoked,
    /// The leadership has ended.
    Over,
}

impl LeadershipStatus {
    pub(super) fn is_final(&self) -> bool {
        matches!(self, Self::Revoked | Self::Over)
    }
}

/// The lease of a leadership. [`LeadershipLease::is_valid`] reads only `until`, which is computed from `validity`.
#[derive(Debug)]
pub(crate) struct LeadershipLease {
    pub(crate) election: Name,
    pub(crate) candidate: Name,
    pub(crate) token: FencingToken,
    /// The latest revision at which this process is known to have held the leadership.
    confirmed: AtomicU64,
    /// The deadline of the lease, as a reading of CLOCK_BOOTTIME in nanoseconds. It is 0 before the first renewal and after the
    /// end.
    until: AtomicU64,
    validity: Mutex<Validity>,
    status: watch::Sender<LeadershipStatus>,
    /// The span of a transfer that is in progress.
    handover: Mutex<Span>,
}

#[derive(Debug)]
struct Validity {
    holder: ClientLease,
    /// The reason why the lease has ended, if it has.
    lost: Option<LostReason>,
    /// The time until which the application of a sidecar may rely on the lease, even if the lease ends earlier.
    relied_on_until: MonoInstant,
    /// The number of times that the validity was reported to the application of a sidecar.
    promises: u64,
}

impl LeadershipLease {
    pub(super) fn new(
        (election, candidate): Key,
        token: FencingToken,
        confirmed: u64,
        terms: LeaseParams,
    ) -> Self {
        Self {
            election,
            candidate,
            token,
            confirmed: AtomicU64::new(confirmed),
            until: AtomicU64::new(0),
            validity: Mutex::new(Validity {
                // A new lease is not valid until its first renewal.
                holder: ClientLease::replayed(terms),
                lost: None,
                relied_on_until: MonoInstant(0),
                promises: 0,
            }),
            status: watch::Sender::new(LeadershipStatus::Leading),
            handover: Mutex::default(),
        }
    }

    /// Returns whether this process leads. This takes one atomic load and one reading of the clock.
    pub(crate) fn is_valid(&self) -> bool {
        clock::boottime() < self.until()
    }

    pub(crate) fn until(&self) -> MonoInstant {
        MonoInstant(self.until.load(Ordering::Acquire))
    }

    /// Returns the time until the deadline, or zero after it.
    pub(super) fn valid_for(&self) -> Duration {
        self.until().saturating_duration_since(clock::boottime())
    }

    /// Returns the time until which the lease is valid, and records that the application of a sidecar may rely on it.
    pub(crate) fn promise_validity(&self) -> MonoInstant {
        let mut validity = lock(&self.validity);
        let until = self.until();
        validity.relied_on_until = until.max(validity.relied_on_until);
        validity.promises += 1;
        until
    }

    pub(super) fn promises(&self) -> u64 {
        lock(&self.validity).promises
    }

    pub(crate) fn relied_on_until(&self) -> MonoInstant {
        lock(&self.validity).relied_on_until
    }

    /// Ends the lease, because the application of a sidecar no longer relies on it.
    pub(crate) fn stopped(&self) {
        self.end(LeadershipStatus::Over);
        lock(&self.validity).relied_on_until = MonoInstant(0);
    }

    /// Ends the lease, because the leadership is being revoked.
    pub(crate) fn revoke(&self) {
        self.end(LeadershipStatus::Revoked);
    }

    pub(super) fn confirmed(&self) -> u64 {
        self.confirmed.load(Ordering::Acquire)
    }

    pub(super) fn confirm(&self, revision: u64) {
        self.confirmed.fetch_max(revision, Ordering::AcqRel);
    }

    /// Counts this leadership in the metrics. Until the lease ends, a task updates the gauge that shows whether it is valid.
    pub(super) fn measure(self: Arc<Self>) {
        let election = || self.election.to_string();
        metrics::counter!("quorate_election_elected_total", "election" => election()).increment(1);
        let leading = metrics::gauge!("quorate_election_leading", "election" => election());
        background::spawn(async move {
            while self.becomes_valid().await {
                leading.increment(1);
                self.becomes_invalid().await;
                leading.decrement(1);
            }
        });
    }

    /// Extends the lease. `sent` was read just before the renewal was sent.
    pub(super) fn renewed(&self, sent: MonoInstant) {
        let mut validity = lock(&self.validity);
        validity.holder.renewed(sent);
        // `until` is written under the lock, so that a concurrent renewal cannot restore a lease that has just ended.
        let until = validity.holder.trusted_until().unwrap_or_default();
        let before = MonoInstant(self.until.swap(until.0, Ordering::AcqRel));
        drop(validity);
        let now = clock::boottime();
        if before != MonoInstant::default() {
            metrics::histogram!("quorate_election_renewal_margin_seconds")
                .record(before.saturating_duration_since(now));
        }
        if before <= now && now < until {
            // The lease has become valid. This wakes the tasks that wait in `becomes_valid`.
            self.status.send_modify(|_| {});
        }
    }

    /// Returns whether the leadership was given up, revoked or lost. Such a lease never becomes valid again. A lease that has
    /// only passed its deadline is not over, because a later renewal can make it valid again.
    pub(crate) fn is_over(&self) -> bool {
        self.status.borrow().is_final()
    }

    /// Updates the status from the phase that the cluster reports for the leadership. `time` is the log time of that report.
    pub(super) fn apply_phase(&self, leader: &Leadership, time: LogTime) {
        match &leader.phase {
            Phase::Leading => self.drain(None),
            Phase::Draining { until, .. } => {
                let left_ms = until.saturating_ms_since(time);
                self.drain(Some(Duration::from_millis(left_ms)));
            }
            Phase::Revoking { .. } => self.revoke(),
        }
    }

    /// Records that a transfer was requested, and that the leader has `time` to finish its work. `None` means that no transfer
    /// is in progress.
    fn drain(&self, time: Option<Duration>) {
        self.status.send_if_modified(|status| {
            let next = match (&*status, time) {
                (LeadershipStatus::Leading, Some(asked)) => {
                    *lock(&self.handover) =
                        spans::handover(&self.election, &self.candidate, self.token);
                    LeadershipStatus::Draining(asked)
                }
                (LeadershipStatus::Draining(now), Some(asked)) if *now != asked => {
                    LeadershipStatus::Draining(asked)
                }
                (LeadershipStatus::Draining(_), None) => {
                    self.end_handover("cancelled");
                    LeadershipStatus::Leading
                }
                _ => return false,
            };
            *status = next;
            true
        });
    }

    /// Ends the lease. `how` is the new status, `Revoked` or `Over`.
    pub(super) fn end(&self, how: LeadershipStatus) {
        let mut validity = lock(&self.validity);
        validity.holder.release();
        let until = self.until.swap(0, Ordering::AcqRel);
        validity.lost.get_or_insert(match how {
            _ if (1..=clock::boottime().0).contains(&until) => LostReason::Expired,
            LeadershipStatus::Revoked => LostReason::Revoked,
            _ => LostReason::Ended,
        });
        drop(validity);
        self.status.send_if_modified(|status| {
            let changed = *status != LeadershipStatus::Over && *status != how;
            if changed {
                *status = how;
            }
            changed
        });
        self.end_handover(match self.lost_reason() {
            LostReason::Expired => "expired",
            LostReason::Revoked => "revoked",
            LostReason::HandedOver | LostReason::Ended => "released",
        });
    }

    fn end_handover(&self, outcome: &'static str) {
        let span = std::mem::take(&mut *lock(&self.handover));
        spans::end_handover(&span, outcome);
    }

    /// Returns why the work must stop, if the lease has ended or is about to expire. The reason is not derived from `status`,
    /// because `end`, which may run on another thread, updates `status` only after it has invalidated the lease.
    pub(super) fn lost_reason(&self) -> LostReason {
        lock(&self.validity).lost.unwrap_or(LostReason::Expired)
    }

    /// Waits until the lease expires or ends.
    pub(super) async fn becomes_invalid(&self) {
        let mut status = self.status();
        while self.is_valid() {
            let _ = tokio::time::timeout(self.valid_for(), status.changed()).await;
        }
    }

    pub(super) fn status(&self) -> watch::Receiver<LeadershipStatus> {
        self.status.subscribe()
    }

    /// Waits until a renewal has made the lease valid. Returns false if the lease ends first.
    pub(super) async fn becomes_valid(&self) -> bool {
        let mut status = self.status();
        let known = status.wait_for(|status| status.is_final() || self.is_valid());
        known.await.is_ok_and(|status| !status.is_final())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lease() -> LeadershipLease {
        let name = |text| Name::new(text).unwrap();
        let key = (name("e"), name("c"));
        LeadershipLease::new(key, FencingToken(7), 3, LeaseParams::new(60_000))
    }

    #[test]
    fn a_grant_is_valid_only_after_a_renewal_and_never_after_its_end() {
        let lease = lease();
        assert!(!lease.is_valid());
        let sent = clock::boottime();
        lease.renewed(sent);
        assert!(lease.is_valid());
        assert_eq!(
            lease.until(),
            sent + LeaseParams::new(60_000).holder_validity()
        );
        lease.end(LeadershipStatus::Over);
        lease.renewed(clock::boottime());
        assert!(!lease.is_valid(), "a late acknowledgement restores nothing");
    }

    #[test]
    fn an_end_is_final_and_a_cancelled_transfer_does_not_undo_a_revocation() {
        let lease = lease();
        lease.renewed(clock::boottime());
        lease.drain(Some(Duration::ZERO));
        assert!(lease.is_valid(), "a leader that drains still leads");
        lease.drain(None);
        assert_eq!(*lease.status().borrow(), LeadershipStatus::Leading);
        lease.end(LeadershipStatus::Revoked);
        lease.drain(Some(Duration::ZERO));
        lease.drain(None);
        assert_eq!(*lease.status().borrow(), LeadershipStatus::Revoked);
        lease.end(LeadershipStatus::Over);
        lease.end(LeadershipStatus::Revoked);
        assert_eq!(*lease.status().borrow(), LeadershipStatus::Over);
        assert!(!lease.is_valid());
    }

    #[test]
    fn a_reported_validity_remains_after_the_end_until_the_application_has_stopped() {
        let lease = lease();
        lease.renewed(clock::boottime());
        assert_eq!(
            lease.relied_on_until(),
            MonoInstant(0),
            "nothing was reported"
        );
        let until = lease.promise_validity();
        assert!(until > clock::boottime());
        lease.end(LeadershipStatus::Revoked);
        assert_eq!(
            (lease.promise_validity(), lease.relied_on_until()),
            (MonoInstant(0), until)
        );
        lease.stopped();
        assert_eq!(lease.relied_on_until(), MonoInstant(0));
    }
}
