//! A lease that the worker holds: how long it is valid, and when its handler must stop.
//!
//! This module is pure. Times are readings of `CLOCK_BOOTTIME`.

use super::context::{Shared, StopReason};
use super::engine::HandlerTask;
use crate::machine::{Lease, Progress, Settlement};
use quorate_core::lease::{ClientLease, LeaseParams};
use quorate_core::types::MonoInstant;
use std::sync::Arc;
use std::time::Duration;

/// The shortest time between the heartbeats that look for a revocation at the time limit.
const LIMIT_POLL: Duration = Duration::from_millis(250);

/// The state of the job of a lease.
#[derive(Debug)]
pub(crate) enum Phase {
    /// The handler has not started. It starts only with a slot, and while the lease is valid. If the grant arrived late, or the queue may have
    /// ended the lease because heartbeats did not list it, this requires an acknowledged heartbeat that lists the lease.
    Unconfirmed(Box<Lease>),
    /// The work of the job may be running. It started at this time.
    Running(MonoInstant),
    /// The handler has ended, or will never start. The outcome is not recorded yet.
    Settling(Settlement),
}

/// A lease that the worker holds.
#[derive(Debug)]
pub(crate) struct HeldLease {
    pub(crate) shared: Arc<Shared>,
    pub(crate) phase: Phase,
    holder: ClientLease,
    /// The time until which the last acknowledgement made the lease valid. The handler may run until then even if the lease is
    /// revoked, because no other worker leases the job before then.
    pub(crate) run_until: MonoInstant,
    /// When the handler was asked to stop.
    stopped_at: Option<MonoInstant>,
    length: Duration,
    /// When the attempt reaches its time limit, as far as this worker can know.
    limit: Option<MonoInstant>,
    /// The last progress report until it is acknowledged, with the number of the first heartbeat that contained it.
    pub(crate) progress: Option<(u64, Progress)>,
    /// The task of the handler, until it is aborted.
    pub(crate) handler: Option<HandlerTask>,
}

impl HeldLease {
    /// Returns a lease that was granted after `sent`. `is_timely` is false if heartbeats have omitted the lease, so that the queue
    /// may already have ended it.
    pub(crate) fn granted(
        lease: Lease,
        shared: Arc<Shared>,
        sent: MonoInstant,
        now: MonoInstant,
        is_timely: bool,
    ) -> Self {
        let params = LeaseParams::new(lease.lease_ms);
        let mut holder = ClientLease::granted(params, sent);
        // A handler starts only if at least half of the validity is left. Otherwise, the lease must be renewed first.
        if !is_timely || !holder.is_valid(now + params.holder_validity() / 2) {
            holder = ClientLease::replayed(params);
        }
        let held = Self {
            shared,
            run_until: holder.trusted_until().unwrap_or(now),
            holder,
            limit: lease.timeout_ms.map(|ms| now + Duration::from_millis(ms)),
            phase: Phase::Unconfirmed(Box::new(lease)),
            stopped_at: None,
            length: Duration::from_millis(params.lease_ms),
            progress: None,
            handler: None,
        };
        held.publish();
        held
    }

    /// Renews the lease, because a heartbeat that lists it was sent after `sent` and acknowledged.
    pub(crate) fn renewed(&mut self, sent: MonoInstant) {
        self.holder.renewed(sent);
        if let Some(until) = self.holder.trusted_until() {
            self.run_until = self.run_until.max(until);
        }
        // After a pause of the process, the handler can notice the expiry (`stop_if_expired`) before this late acknowledgement
        // arrives. The stop is recorded here too, or the grace period of the handler would never begin.
        if self.shared.reason.get() == Some(&StopReason::Unreachable) {
            self.stop(StopReason::Unreachable, sent);
        }
        self.publish();
    }

    /// Stops trusting the lease, because it has ended or was revoked, or because its release is about to be sent.
    pub(crate) fn invalidate(&mut self) {
        self.holder.release();
        self.publish();
    }

    /// Whether the lease is valid.
    pub(crate) fn is_valid(&self, now: MonoInstant) -> bool {
        self.holder.is_valid(now)
    }

    /// Asks the handler to stop. Only the first call counts.
    pub(crate) fn stop(&mut self, reason: StopReason, now: MonoInstant) {
        if self.stopped_at.is_none() {
            self.stopped_at = Some(now);
            self.shared.stop(reason);
        }
    }

    /// Returns the latest time for the next heartbeat because of the time limit. Only the queue enforces the limit, but without
    /// such a heartbeat the handler would continue for up to a quarter of the lease.
    pub(crate) fn limit_heartbeat_at(&self, now: MonoInstant) -> Option<MonoInstant> {
        let may_run = self.stopped_at.is_none() && !matches!(self.phase, Phase::Settling(_));
        Some(self.limit.filter(|_| may_run)?.max(now + LIMIT_POLL))
    }

    /// Returns the duration of the lease.
    pub(crate) fn length(&self) -> Duration {
        self.length
    }

    /// Returns the time after which the outcome cannot be recorded, because the queue has ended the lease.
    pub(crate) fn settle_until(&self) -> MonoInstant {
        self.run_until + self.length
    }

    /// Returns the next deadline of a running handler.
    pub(crate) fn next_due(&self, grace: Duration) -> MonoInstant {
        let (stop_at, drop_at) = self.deadlines(grace);
        if self.stopped_at.is_none() {
            stop_at
        } else {
            drop_at
        }
    }

    /// Returns when a running handler must be asked to stop, and when it must be dropped. It has `grace` after it was asked
    /// to stop.
    pub(crate) fn deadlines(&self, grace: Duration) -> (MonoInstant, MonoInstant) {
        let margin = grace.min(self.length / 4);
        let margin = u64::try_from(margin.as_nanos()).unwrap_or(u64::MAX);
        let stop_at = MonoInstant(self.run_until.0.saturating_sub(margin));
        let drop_at = self
            .stopped_at
            .map_or(self.run_until, |at| self.run_until.min(at + grace));
        (stop_at, drop_at)
    }

    fn publish(&self) {
        self.shared.trust(
            self.holder.trusted_until().map(|until| until.0),
            self.run_until,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::{JobId, LeaseId, SessionId};
    use bytes::Bytes;
    use quorate_core::types::Name;

    const GRACE: Duration = Duration::from_secs(5);

    fn at(ms: u64) -> MonoInstant {
        MonoInstant(ms * 1_000_000)
    }

    fn held(sent: MonoInstant, now: MonoInstant, proven: bool) -> HeldLease {
        let shared = Arc::new(Shared::new(
            (LeaseId(1), JobId(2), SessionId(3)),
            Arc::default(),
        ));
        let lease = Lease {
            timeout_ms: None,
            last_attempt: false,
            id: LeaseId(1),
            job: JobId(2),
            queue: Name::new("q").unwrap(),
            attempt: 1,
            lease_ms: 10_000,
            payload: Bytes::new(),
            payload_is_json: false,
            inputs: Vec::new(),
            labels: Vec::new(),
            checkpoint: None,
            traceparent: None,
            joins: None,
            batch: None,
            stage: None,
        };
        HeldLease::granted(lease, shared, sent, now, proven)
    }

    #[test]
    fn the_handler_is_asked_to_stop_before_the_lease_expires_and_is_dropped_at_the_expiry() {
        let held = held(at(0), at(1), true);
        assert!(held.is_valid(at(9_899)) && !held.is_valid(at(9_900)));
        assert_eq!(
            held.deadlines(GRACE),
            (at(7_400), at(9_900)),
            "a quarter of the lease before the end"
        );
    }

    #[test]
    fn an_old_or_unconfirmed_grant_is_not_valid_until_a_heartbeat_is_acknowledged() {
        for (sent, now, proven) in [(0, 6_000, true), (0, 1, false)] {
            let mut held = held(at(sent), at(now), proven);
            assert!(!held.is_valid(at(now)));
            held.renewed(at(now + 1));
            assert!(held.is_valid(at(now + 2)));
        }
    }

    #[test]
    fn a_handler_that_has_noticed_the_expiry_is_dropped_despite_a_late_acknowledgement() {
        let mut held = held(at(0), at(1), true);
        held.shared.stop(StopReason::Unreachable);
        held.renewed(at(6_000));
        assert_eq!(held.deadlines(GRACE).1, at(11_000));
    }

    #[test]
    fn a_revoked_lease_is_not_valid_but_its_handler_may_clean_up_until_the_earlier_expiry() {
        let mut held = held(at(0), at(1), true);
        held.renewed(at(2_000));
        held.invalidate();
        held.stop(StopReason::Cancelled, at(3_000));
        assert!(!held.is_valid(at(3_000)));
        held.renewed(at(3_000));
        assert!(
            !held.is_valid(at(3_001)),
            "a late acknowledgement does not make the lease valid again"
        );
        assert_eq!(held.deadlines(GRACE).1, at(8_000));
        assert_eq!(
            held.deadlines(Duration::from_secs(60)).1,
            at(11_900),
            "never after the earlier end of the validity"
        );
    }
}
