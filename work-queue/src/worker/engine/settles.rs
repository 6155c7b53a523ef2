//! Sends the outcomes of jobs to the queue. Each is sent until it is recorded or rejected, or until its lease has expired.

use super::super::context::StopReason;
use super::super::held_lease::Phase;
use super::Engine;
use crate::check;
use crate::machine::{
    Failure, JobId, LeaseId, STALLED, Settle, Settled, Settlement, limits, unexpected_reply,
};
use crate::wire::Wire as _;
use quorate_core::clock;
use quorate_core::error::{Code, Error, Kind};
use quorate_core::types::MonoInstant;
use quorate_proto::queue as pb;

/// Maximum number of requests with outcomes in flight. At the limit, further outcomes are collected for the next request.
pub(super) const IN_FLIGHT_MAX: usize = 4;

impl Engine {
    /// Handles the end of a handler.
    pub(super) fn ended(&mut self, (lease, mut settlement): (LeaseId, Settlement)) {
        if let Some(held) = self.held.get_mut(&lease)
            && let Phase::Running(started) = held.phase
        {
            self.ended_at = clock::boottime();
            let duration = self.ended_at.saturating_duration_since(started);
            self.meters.duration.record(duration);
            self.meters.running.decrement(1);
            if let Some(slot) = held.shared.slot.get() {
                self.slots.free(*slot, duration);
            }
            if settlement == Settlement::Release {
                held.invalidate();
                // The queue may have revoked the lease because the job stalled. A release does not count as a failed attempt, so
                // a job that always stalls would run again and again. If the lease has ended instead, the queue rejects either
                // outcome. If the attempt has reached its time limit, the queue replaces the error.
                if held.shared.reason.get() == Some(&StopReason::LeaseEnded) {
                    settlement = Settlement::Fail(Failure::new(STALLED));
                }
            }
            self.outcome(lease, settlement);
        }
    }

    /// Queues an outcome to be sent. If it exceeds a limit, it is replaced by a failure that makes the job dead.
    pub(super) fn outcome(&mut self, lease: LeaseId, mut settlement: Settlement) {
        if let Some(held) = self.held.get_mut(&lease) {
            // A cluster with a lower limit rejects the result itself, see `handle_settled`.
            if let Err(error) = check::settlement(&mut settlement) {
                settlement = dead_for_rejected_result(held.shared.job, &error);
            }
            held.phase = Phase::Settling(settlement);
            self.to_settle.push_back(lease);
        }
    }

    pub(super) fn settle(&mut self, now: MonoInstant) {
        while self.link.is_some()
            && now >= self.settle_at
            && self.settles.len() < IN_FLIGHT_MAX
            && !self.to_settle.is_empty()
        {
            let number = self.last_settle_number + 1;
            let settle = self.take_outcomes();
            if settle.is_empty() {
                continue;
            }
            self.last_settle_number = number;
            self.settles
                .insert(number, settle.iter().map(|settle| settle.lease).collect());
            let credits = self.take_credits(now);
            self.send(pb::WorkRequest {
                credits,
                settle: Some(pb::WorkSettle {
                    number,
                    settle: settle.into_pb(),
                }),
                ..Default::default()
            });
        }
    }

    /// Takes the outcomes for the next request.
    fn take_outcomes(&mut self) -> Vec<Settle> {
        let mut settle =
            Vec::with_capacity(self.to_settle.len().min(limits::LEASES_PER_REQUEST_MAX));
        let mut bytes = 0;
        while settle.len() < limits::LEASES_PER_REQUEST_MAX
            && let Some(lease) = self.to_settle.pop_front()
        {
            let Some(held) = self.held.get(&lease) else {
                continue;
            };
            let Phase::Settling(settlement) = &held.phase else {
                continue;
            };
            bytes += settlement.bytes();
            if bytes > limits::REQUEST_BYTES && !settle.is_empty() {
                self.to_settle.push_front(lease);
                break;
            }
            settle.push(Settle {
                lease,
                session: Some(held.shared.session),
                settlement: settlement.clone(),
            });
        }
        settle
    }

    pub(super) fn settled(
        &mut self,
        number: u64,
        result: Result<Vec<Settled>, Error>,
        now: MonoInstant,
    ) {
        let Some(leases) = self.settles.remove(&number) else {
            return;
        };
        match result {
            Ok(outcomes) => {
                self.settle_backoff.reset();
                let mut outcomes = outcomes.into_iter();
                for lease in leases {
                    let outcome = outcomes.next().unwrap_or_else(|| Err(unexpected_reply()));
                    self.handle_settled(lease, outcome, now);
                }
            }
            Err(error) if error.outcome != Kind::Rejected => {
                self.settle_at = now + self.settle_backoff.next(error.retry_after_ms);
                self.to_settle.extend(leases);
            }
            Err(error) => {
                for lease in leases {
                    self.handle_settled(lease, Err(error.clone()), now);
                }
            }
        }
    }

    /// Handles the response for one lease of a request.
    fn handle_settled(&mut self, lease: LeaseId, outcome: Settled, now: MonoInstant) {
        let Some(held) = self.held.get(&lease) else {
            return;
        };
        let Phase::Settling(settlement) = &held.phase else {
            return;
        };
        match outcome {
            Ok(()) => {
                let (report, meters) = (&mut self.report, &self.meters);
                let (count, counter) = match settlement {
                    Settlement::Complete(_) => (&mut report.completed, &meters.completed),
                    Settlement::Fail(failure) if !failure.is_release() => {
                        (&mut report.failed, &meters.failed)
                    }
                    _ => (&mut report.released, &meters.released),
                };
                *count += 1;
                counter.increment(1);
                self.handler.recorded(lease);
                self.remove_lease(lease);
            }
            Err(error) if error.outcome != Kind::Rejected => {
                self.settle_at = now + self.settle_backoff.next(error.retry_after_ms);
                self.to_settle.push_back(lease);
            }
            Err(error) => {
                let bad = matches!(error.code, Code::TooLarge | Code::InvalidArgument);
                let complete = matches!(settlement, Settlement::Complete(_));
                if bad && complete {
                    self.outcome(lease, dead_for_rejected_result(held.shared.job, &error));
                } else {
                    self.lose(lease, &error.detail);
                }
            }
        }
    }

    /// Sends the outcomes in flight again, because their stream has ended.
    pub(super) fn settles_lost(&mut self) {
        let in_flight = std::mem::take(&mut self.settles);
        self.to_settle.extend(in_flight.into_values().flatten());
    }
}

fn dead_for_rejected_result(job: JobId, error: &Error) -> Settlement {
    tracing::warn!(%job, %error, "the result was rejected, and the job is dead");
    let text = format!("the result was rejected: {}", error.detail);
    Settlement::Fail(Failure::dead(text))
}
