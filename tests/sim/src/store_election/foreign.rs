//! A candidate of another program in the first election. It follows the rules of client-go, on the fastest clock.

use super::faults::Rate;
use super::ledger::Actor;
use super::{Event, MS, Phase, Time, World};
use quorate_core::lease::LeaseParams;
use quorate_core::lease::record::{Claim, Record};
use quorate_core::types::LogTime;
use std::sync::Arc;

/// `LeaseDuration` in client-go.
pub(super) const TTL_MS: u64 = 2_000;
/// `RenewDeadline`, for which it acts after a renewal.
const VALIDITY: Time = 1_500 * MS;
/// `RetryPeriod`.
const RETRY: Time = 300 * MS;

#[derive(Default)]
pub(super) struct Foreign {
    /// The last version that it has read, and when it first did.
    observed: Option<(Arc<str>, Time)>,
}

impl World {
    pub(super) fn step_foreign(&mut self) {
        let mut pause = self.rng.range(RETRY / 2, RETRY);
        if self.occurs("foreign pauses", 100) {
            pause += self.draw_span();
        }
        self.schedule(pause, Event::Foreign);
        if self.now < self.store.down_until {
            return;
        }
        let record = self.store.get(0).map(|it| it.record.clone());
        let Record { token, claim } = record.unwrap_or_default();
        let is_leader = matches!(claim, Claim::Foreign { .. });
        if is_leader && self.phase == Phase::Faulty && self.rng.chance(150) {
            self.ledger.stop(self.now, 0, Actor::Foreign);
            let claim = Claim::Vacant;
            self.write(0, Some(Record { token, claim }));
        } else if is_leader || self.has_expired_for_foreign(&claim) {
            if !is_leader {
                self.count("foreign leaders");
            }
            let claim = Claim::Foreign {
                identity: "Scheduler_1".into(),
                ttl_ms: TTL_MS,
                since: LogTime::default(),
            };
            // It keeps the annotation with the token, which it does not know.
            self.write(0, Some(Record { token, claim }));
            self.ledger
                .act(self.now, 0, Actor::Foreign, self.now + VALIDITY);
        }
    }

    fn has_expired_for_foreign(&mut self, claim: &Claim) -> bool {
        let (ttl_ms, stored) = match (claim, self.store.get(0)) {
            (Claim::Held(holder), Some(stored)) => (holder.ttl_ms, stored),
            (Claim::Unknown { ttl_ms }, Some(stored)) => (*ttl_ms, stored),
            _ => return true,
        };
        let observed = &mut self.foreign.observed;
        observed.take_if(|(version, _)| *version != stored.version);
        let (_, since) = observed.get_or_insert((Arc::clone(&stored.version), self.now));
        // A Lease has this duration, rounded up to seconds.
        let duration = LeaseParams::new(ttl_ms).expiry_timeout();
        self.now >= *since + Rate::FASTEST.span(duration.as_nanos())
    }
}
