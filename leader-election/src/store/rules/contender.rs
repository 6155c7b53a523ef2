//! The record of one election as one process knows it, and the choice of its next operation.
//!
//! A contender has at most one operation in flight, so it sees the versions of a record in their order. Requests and operations
//! get their *numbers* from one counter. An operation with a higher number than a request has begun after that request arrived.

use super::planted::{self, Bug};
use quorate_core::error::{Error, Kind};
use quorate_core::lease::LeaseParams;
use quorate_core::lease::record::{Claim, Holder, Record, Revocation, Stored};
use quorate_core::types::{FencingToken, MonoInstant, Name};
use std::sync::Arc;
use std::time::Duration;

/// The time for which a candidate leaves a lease that it has released to the others. It would otherwise always be the first.
const YIELD: Duration = Duration::from_millis(600);
/// The pause after a failed operation. It doubles with each further one.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The time by which a poll may be late before the known record counts as stale.
const POLL_SLACK: Duration = Duration::from_secs(1);

/// The needs of the sessions and the requests of this process in an election.
pub(super) struct Wishes {
    /// The number by which this process recognizes its own writes.
    pub(super) process: u64,
    /// The token of its leadership.
    pub(super) held: Option<FencingToken>,
    /// The metadata of its leader, if a renewal waits for a write.
    pub(super) renewal: Option<Arc<str>>,
    /// Its next candidate, as the holder that it would be.
    pub(super) candidate: Option<Holder>,
    /// The lowest token that the clock and the other elections of this process allow.
    pub(super) token_min: FencingToken,
    /// Whether a request waits for a read.
    pub(super) needs_read: bool,
}

/// The reason for a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Acquire,
    Renew,
    Release,
    /// Creates a missing record, removes an expired lease, or revokes one.
    Other,
}

/// An operation in flight.
#[derive(Clone, Copy, Debug)]
pub(super) struct Operation {
    pub(super) number: u64,
    pub(super) began: MonoInstant,
    /// `None` for a read.
    pub(super) write: Option<Purpose>,
}

#[derive(Debug, Default)]
pub(super) struct Contender {
    /// The last known record. It means nothing while `read_by` is 0.
    pub(super) stored: Option<Stored>,
    /// When the response arrived that first showed this version. Its write took effect before that.
    changed: MonoInstant,
    /// The highest token that the record has had, which this process remembers if the record is deleted.
    highest: FencingToken,
    /// The longest TTL of the holders since the last acquisition. It also outlasts the record.
    holder_ttl_ms: u64,
    /// When the record has appeared after it was missing, or with a lower token. It may be from a backup, and hide a holder.
    restored: Option<MonoInstant>,
    pub(super) in_flight: Option<Operation>,
    /// The number of the last operation that has shown the record, and when it began.
    pub(super) read_by: u64,
    read_at: MonoInstant,
    /// The number of the last write that has acquired or renewed the lease.
    pub(super) written_by: u64,
    /// Whether a failed write has left the record unknown.
    must_read: bool,
    /// The version that the store has announced since the last read began.
    pub(super) announced: Option<Arc<str>>,
    /// The last failure and the number of its operation. A read does not clear the failure of the write before it.
    pub(super) failure: Option<(u64, Error)>,
    failures: u32,
    retry_at: MonoInstant,
    /// The candidate that has released the lease, and the end of its [`YIELD`].
    yielding: Option<(Name, MonoInstant)>,
    /// The revocation of the leadership of another process that an operator has requested here.
    pub(super) revocation: Option<(FencingToken, Revocation)>,
    /// Until then, a campaign waits for the ID of the holder. So the record is cleared when that lease expires.
    pub(super) id_wanted_until: MonoInstant,
    /// Until then, the record is watched and polled.
    pub(super) followed_until: MonoInstant,
    pub(super) is_watched: bool,
    /// When a request last named the election.
    pub(super) used: MonoInstant,
    /// The revision before which the history of the election lacks changes.
    pub(super) first_revision: u64,
}

/// The next step of a contender.
pub(super) enum Plan {
    Read,
    Write(Purpose, Record),
    /// Nothing is to do before this time, or until the next input.
    Wait(Option<MonoInstant>),
}

impl Contender {
    pub(super) fn new(first_revision: u64) -> Self {
        Self {
            first_revision,
            ..Self::default()
        }
    }

    pub(super) fn record(&self) -> Option<&Record> {
        self.stored.as_ref().map(|stored| &stored.record)
    }

    /// Whether the record was read recently.
    pub(super) fn is_fresh(&self, now: MonoInstant, poll: Duration) -> bool {
        self.read_by > 0 && now < self.read_at + poll + POLL_SLACK
    }

    /// Whether the record is known, and this process has nothing to change in it, except to renew its lease.
    pub(super) fn is_settled(&self, now: MonoInstant, wishes: &Wishes) -> bool {
        let changes = |write: Option<Purpose>| write.is_some_and(|it| it != Purpose::Renew);
        let planned = match self.next_write(now, wishes) {
            Plan::Write(purpose, _) => Some(purpose),
            Plan::Read | Plan::Wait(_) => None,
        };
        !self.must_read && !changes(self.in_flight.and_then(|it| it.write)) && !changes(planned)
    }

    pub(super) fn plan(&self, now: MonoInstant, poll: Duration, wishes: &Wishes) -> Plan {
        let is_followed = now < self.followed_until;
        if self.in_flight.is_some() || !(is_followed || wishes.needs_read) {
            return Plan::Wait(None);
        }
        if now < self.retry_at {
            return Plan::Wait(Some(self.retry_at));
        }
        if self.read_by == 0 || self.must_read {
            return Plan::Read;
        }
        // A write comes first. If the record has changed, it only fails.
        let due = match self.next_write(now, wishes) {
            Plan::Wait(due) => due,
            _ if self.has_expired_unread(now) => return Plan::Read,
            write => return write,
        };
        let version = self.stored.as_ref().map_or("", |stored| &stored.version);
        let is_outdated = self.announced.as_ref().is_some_and(|it| &**it != version);
        let next_poll = self.read_at + poll;
        if wishes.needs_read || is_outdated || next_poll <= now {
            return Plan::Read;
        }
        Plan::Wait(Some(due.map_or(next_poll, |due| due.min(next_poll))))
    }

    /// Whether the known lease has expired since the last read. Its renewals may only have been missed, because announcements can
    /// be lost and a lease can be shorter than the interval of polls. Each follower would then send a write that fails.
    fn has_expired_unread(&self, now: MonoInstant) -> bool {
        let is_claimed = self.record().is_some_and(|it| it.claim != Claim::Vacant);
        let expiry = self.free_at(0);
        is_claimed && self.read_at < expiry && expiry <= now
    }

    /// The rules of the election.
    fn next_write(&self, now: MonoInstant, wishes: &Wishes) -> Plan {
        let Some(record) = self.record() else {
            // The wait for the holder of a deleted record counts from a write. If it counted from a read, a record could be
            // created, used and deleted again without being seen.
            return match &wishes.candidate {
                Some(_) if planted::is_active(Bug::MissingRecordIsVacant) => {
                    self.write(Claim::Vacant)
                }
                Some(next) => self.write(Claim::Unknown {
                    ttl_ms: next.ttl_ms,
                }),
                None => Plan::Wait(None),
            };
        };
        if let Claim::Held(holder) = &record.claim {
            let has_own_id =
                now < self.id_wanted_until && planted::is_active(Bug::OwnByCandidateId);
            if holder.process == wishes.process || has_own_id {
                return self.as_holder(now, record.token, holder, wishes);
            }
            let revocation = self.revocation.as_ref().filter(|it| it.0 == record.token);
            if let (Some((_, revocation)), None) = (revocation, &holder.revoked) {
                let revoked = Some(revocation.clone());
                let claim = Claim::Held(Holder {
                    revoked,
                    ..holder.clone()
                });
                return Plan::Write(Purpose::Other, Record { claim, ..*record });
            }
        }
        let mut due = self.free_at(wishes.candidate.as_ref().map_or(0, |it| it.ttl_ms));
        let Some(next) = &wishes.candidate else {
            let is_wanted = matches!(record.claim, Claim::Held(_) | Claim::Foreign { .. })
                && now < self.id_wanted_until;
            return match is_wanted {
                true if due <= now => self.write(Claim::Vacant),
                _ => Plan::Wait(is_wanted.then_some(due)),
            };
        };
        if let Some((_, until)) = self.yielding.as_ref().filter(|it| it.0 == next.candidate) {
            due = due.max(*until);
        }
        if now < due {
            return Plan::Wait(Some(due));
        }
        let mut token = wishes.token_min;
        if !planted::is_active(Bug::TokenIgnoresRecord) {
            token = token.max(FencingToken(self.highest.0.saturating_add(1)));
        }
        let claim = Claim::Held(next.clone());
        Plan::Write(Purpose::Acquire, Record { token, claim })
    }

    /// Renews a lease of this process, or releases it if its leadership has ended here or has never begun.
    fn as_holder(
        &self,
        now: MonoInstant,
        token: FencingToken,
        holder: &Holder,
        wishes: &Wishes,
    ) -> Plan {
        let is_early = holder.revoked.is_some() && planted::is_active(Bug::RevokedIsReleased);
        if wishes.held != Some(token) || is_early {
            // A vacant record would let a process lead at once that has not noticed the restore.
            if now < self.trusted_at(holder.ttl_ms) {
                let ttl_ms = self.holder_ttl_ms;
                return self.write(Claim::Unknown { ttl_ms });
            }
            let claim = Claim::Vacant;
            return Plan::Write(Purpose::Release, Record { token, claim });
        }
        let Some(metadata) = wishes.renewal.clone() else {
            return Plan::Wait(None);
        };
        let claim = Claim::Held(Holder {
            metadata,
            ..holder.clone()
        });
        Plan::Write(Purpose::Renew, Record { token, claim })
    }

    fn write(&self, claim: Claim) -> Plan {
        let token = self.highest;
        Plan::Write(Purpose::Other, Record { token, claim })
    }

    /// Returns the time from which no holder relies on the known version of the record.
    pub(super) fn free_at(&self, own_ttl_ms: u64) -> MonoInstant {
        let ttl_ms = match self.record().map(|record| &record.claim) {
            None | Some(Claim::Vacant) => 0,
            Some(Claim::Unknown { ttl_ms }) => own_ttl_ms.max(*ttl_ms),
            // Without a token, the other program has created the record, perhaps just after a deletion.
            Some(Claim::Foreign { ttl_ms, .. })
                if self.record().is_some_and(|it| it.token.0 == 0) =>
            {
                own_ttl_ms.max(*ttl_ms)
            }
            Some(Claim::Held(_)) if planted::is_active(Bug::WaitsOwnTtl) => own_ttl_ms,
            Some(Claim::Held(Holder {
                revoked: Some(_), ..
            })) if planted::is_active(Bug::RevokedIsVacant) => 0,
            Some(Claim::Foreign { .. }) if planted::is_active(Bug::ForeignIsVacant) => 0,
            Some(Claim::Held(Holder { ttl_ms, .. }) | Claim::Foreign { ttl_ms, .. }) => *ttl_ms,
        };
        let terms = LeaseParams::new(ttl_ms);
        if planted::is_active(Bug::DriftIgnored) {
            return self.changed + terms.holder_validity();
        }
        (self.changed + terms.expiry_timeout()).max(self.trusted_at(own_ttl_ms))
    }

    /// Returns the time from which no holder acts that a restore may have removed from the record.
    fn trusted_at(&self, own_ttl_ms: u64) -> MonoInstant {
        let wait = LeaseParams::new(own_ttl_ms.max(self.holder_ttl_ms)).expiry_timeout();
        self.restored.map_or(MonoInstant(0), |at| at + wait)
    }

    /// Compares the next record with the known one. A restore counts until the next acquisition.
    fn detect_restore(&mut self, now: MonoInstant, next: &Record) {
        let is_restored = match self.record() {
            Some(known) => next.token < known.token,
            None => self.read_by > 0 && !planted::is_active(Bug::MissingRecordIsVacant),
        };
        if is_restored {
            self.restored = Some(now);
        }
        if let Claim::Held(holder) = &next.claim {
            if !is_restored && next.token > self.highest {
                (self.restored, self.holder_ttl_ms) = (None, 0);
            }
            self.holder_ttl_ms = self.holder_ttl_ms.max(holder.ttl_ms);
        }
    }

    pub(super) fn begin(&mut self, operation: Operation) {
        if operation.write.is_none() {
            self.announced = None;
        }
        self.in_flight = Some(operation);
    }

    /// Enters the result of an operation, which is `None` for a missing record and for a conflict. Returns whether it has shown the
    /// record.
    pub(super) fn finish(
        &mut self,
        now: MonoInstant,
        pause_max: Duration,
        operation: Operation,
        result: Result<Option<Stored>, Error>,
    ) -> bool {
        let stored = match result {
            Ok(None) if operation.write.is_some() => {
                if planted::is_active(Bug::AckOfConflict) {
                    self.written_by = operation.number;
                }
                self.must_read = true;
                return false;
            }
            Ok(stored) => stored,
            Err(error) => {
                if operation.write.is_some() && planted::is_active(Bug::AckOfUnknownWrite) {
                    self.written_by = operation.number;
                }
                self.must_read |= operation.write.is_some();
                self.retry_at = now + (RETRY_PAUSE * (1 << self.failures.min(5))).min(pause_max);
                self.failures += 1;
                self.failure = Some((operation.number, error));
                return false;
            }
        };
        if operation.write.is_some() || !self.must_read {
            (self.failure, self.failures) = (None, 0);
        }
        if matches!(operation.write, Some(Purpose::Acquire | Purpose::Renew)) {
            self.written_by = operation.number;
        }
        let after = stored.as_ref().map(|it| &it.record);
        if operation.write == Some(Purpose::Release)
            && let Some(Claim::Held(holder)) = self.record().map(|it| &it.claim)
        {
            self.yielding = Some((holder.candidate.clone(), now + YIELD));
        }
        let version = |stored: &Option<Stored>| stored.as_ref().map(|it| Arc::clone(&it.version));
        let is_overlooked = planted::is_active(Bug::RenewalOverlooked) && self.record() == after;
        if version(&stored) != version(&self.stored) && !is_overlooked {
            let is_early = planted::is_active(Bug::CountsFromBeforeRead);
            self.changed = if is_early { operation.began } else { now };
        }
        if let Some(after) = after {
            self.detect_restore(now, after);
        }
        self.highest = self.highest.max(after.map_or(self.highest, |it| it.token));
        (self.stored, self.must_read) = (stored, false);
        (self.read_by, self.read_at) = (operation.number, operation.began);
        true
    }

    /// Returns the error of an operation after the request with this number, if a retry is useless.
    pub(super) fn rejection(&self, after: u64) -> Option<&Error> {
        let (number, error) = self.failure.as_ref()?;
        (*number > after && error.outcome == Kind::Rejected).then_some(error)
    }
}
