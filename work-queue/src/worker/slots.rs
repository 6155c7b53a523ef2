//! The slots of a worker, which the workers of several queues can share.
//!
//! Only a new stream withdraws a request for leases, so a worker of an empty queue must not keep slots for its requests. Each queue
//! therefore requests leases for all free slots, and more leases can arrive than there are slots. Two rules keep that rare and
//! harmless:
//!
//! - The queues request in turns, the least busy one first. A request *reserves* its slots for a moment, which is enough for the
//!   jobs of a queue that has some. Full queues thereby share the slots equally, and receive no job too many.
//! - A lease that arrives without a free slot waits for one, and no queue requests more meanwhile.

use quorate_core::lock;
use quorate_core::types::MonoInstant;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;

/// The longest reservation. It covers a write to the log.
const RESERVATION_MAX: Duration = Duration::from_millis(100);

/// A reservation lasts at most this fraction of the last job, which limits the time for which an empty queue keeps a slot idle.
/// Short jobs hardly need one, because a lease too many soon gets a slot.
const RESERVATIONS_PER_JOB: u32 = 10;

/// What the engine of a queue needs at the moment.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Demand {
    /// Whether it can request leases.
    pub(super) is_open: bool,
    /// The leases that it has requested and not received.
    pub(super) requested: usize,
    /// Its leases that wait for a slot.
    pub(super) waiting: usize,
    /// The free slots that its handler cannot use now.
    pub(super) unusable: usize,
}

#[derive(Debug, Default)]
struct Member {
    demand: Demand,
    /// The number of slots that it has taken.
    busy: usize,
    reserved: usize,
    reserved_until: MonoInstant,
    /// The number of its last turn.
    turn: u64,
    wake: Arc<Notify>,
}

#[derive(Debug)]
struct Pool {
    free: BTreeSet<usize>,
    members: Vec<Member>,
    turns: u64,
    reservation: Duration,
}

impl Pool {
    /// Returns the number of free slots that no lease waits for.
    fn spare(&self) -> usize {
        let waiting = self.members.iter().map(|member| member.demand.waiting);
        self.free.len().saturating_sub(waiting.sum())
    }

    /// Returns the number of spare slots that are not reserved.
    fn available(&self) -> usize {
        let reserved = self.members.iter().map(|member| member.reserved);
        self.spare().saturating_sub(reserved.sum())
    }

    /// Returns the members that would request more, each with the number of leases.
    fn wishes(&self) -> impl Iterator<Item = (usize, usize)> {
        let spare = self.spare();
        let members = self.members.iter().enumerate();
        members.filter_map(move |(index, Member { demand, .. })| {
            let wish = spare.saturating_sub(demand.requested + demand.unusable);
            (demand.is_open && wish > 0).then_some((index, wish))
        })
    }

    /// Returns the member that may request now, and the number of leases.
    fn next_turn(&self) -> Option<(usize, usize)> {
        let (index, wish) = self.wishes().min_by_key(|(index, _)| {
            let member = &self.members[*index];
            (member.busy + member.reserved, member.turn)
        })?;
        let share = self.available().div_ceil(self.wishes().count());
        (share > 0).then_some((index, wish.min(share)))
    }

    fn end_reservations(&mut self, now: MonoInstant) {
        for member in &mut self.members {
            if now >= member.reserved_until {
                member.reserved = 0;
            }
            member.reserved = member.reserved.min(member.demand.requested);
        }
    }

    /// Wakes the members that can start a job or request one, except the member that calls this.
    fn wake_others(&self, caller: usize) {
        let next = self.next_turn().map(|(index, _)| index);
        for (index, member) in self.members.iter().enumerate() {
            let can_start = member.demand.waiting > 0 && !self.free.is_empty();
            if index != caller && (can_start || next == Some(index)) {
                member.wake.notify_one();
            }
        }
    }
}

/// The access of one engine to its slots.
#[derive(Debug)]
pub(crate) struct Slots {
    pool: Arc<Mutex<Pool>>,
    member: usize,
    /// Whether other engines use the same slots.
    pub(super) are_shared: bool,
    /// Notified if the engine can start a job or request one, because of what another engine has done.
    pub(super) wake: Arc<Notify>,
}

impl Slots {
    /// Returns the same `slots` for each of `engines`.
    pub(crate) fn share(slots: usize, engines: usize) -> Vec<Self> {
        let members: Vec<Member> = (0..engines).map(|_| Member::default()).collect();
        let wakes: Vec<_> = members.iter().map(|member| member.wake.clone()).collect();
        let pool = Arc::new(Mutex::new(Pool {
            free: (0..slots).collect(),
            members,
            turns: 0,
            reservation: RESERVATION_MAX,
        }));
        let access = |(member, wake)| Self {
            pool: Arc::clone(&pool),
            member,
            are_shared: engines > 1,
            wake,
        };
        wakes.into_iter().enumerate().map(access).collect()
    }

    /// Takes a free slot, unless no more than `unusable` are free.
    pub(super) fn take(&self, unusable: usize) -> Option<usize> {
        let mut pool = lock(&self.pool);
        if pool.free.len() <= unusable {
            return None;
        }
        let member = &mut pool.members[self.member];
        member.busy += 1;
        member.reserved = member.reserved.saturating_sub(1);
        pool.free.pop_first()
    }

    /// Frees a slot that was used for this time. The next call of [`Slots::request`] wakes the other engines.
    pub(super) fn free(&self, slot: usize, used_for: Duration) {
        let mut pool = lock(&self.pool);
        pool.free.insert(slot);
        pool.members[self.member].busy -= 1;
        pool.reservation = RESERVATION_MAX.min(used_for / RESERVATIONS_PER_JOB);
    }

    /// Returns the number of leases that the engine must request now.
    pub(super) fn request(&self, demand: Demand, now: MonoInstant) -> usize {
        let mut pool = lock(&self.pool);
        pool.members[self.member].demand = demand;
        pool.end_reservations(now);
        let mut total = 0;
        while let Some((_, leases)) = pool.next_turn().filter(|turn| turn.0 == self.member) {
            pool.turns += 1;
            let (turn, reserved_until) = (pool.turns, now + pool.reservation);
            let member = &mut pool.members[self.member];
            member.demand.requested += leases;
            member.reserved += leases;
            member.reserved_until = reserved_until;
            member.turn = turn;
            total += leases;
        }
        pool.wake_others(self.member);
        total
    }

    /// Returns when the engine must call [`Slots::request`] again, because others may wait for the end of its reservation.
    pub(super) fn reserved_until(&self) -> Option<MonoInstant> {
        let pool = lock(&self.pool);
        let member = &pool.members[self.member];
        (self.are_shared && member.reserved > 0).then_some(member.reserved_until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    const LONG_JOB: Duration = Duration::from_secs(60);

    fn at(ms: u64) -> MonoInstant {
        MonoInstant(ms * 1_000_000)
    }

    fn open(requested: usize) -> Demand {
        Demand {
            is_open: true,
            requested,
            ..Demand::default()
        }
    }

    fn pair(slots: usize) -> [Slots; 2] {
        Slots::share(slots, 2).try_into().unwrap()
    }

    fn is_woken(slots: &Slots) -> bool {
        slots.wake.notified().now_or_never().is_some()
    }

    #[test]
    fn a_single_worker_requests_each_usable_slot_at_once() {
        let slots = Slots::share(4, 1).remove(0);
        let limited = Demand {
            unusable: 1,
            ..open(0)
        };
        assert_eq!(slots.request(limited, at(0)), 3);
        assert_eq!(slots.request(open(3), at(0)), 1);
        assert_eq!((slots.take(4), slots.take(3)), (None, Some(0)));
        assert_eq!(slots.request(open(3), at(0)), 0);
        slots.free(0, LONG_JOB);
        assert_eq!(slots.request(open(3), at(0)), 1);
        assert_eq!(slots.reserved_until(), None);
    }

    #[test]
    fn an_empty_queue_keeps_its_slots_only_during_the_reservation() {
        let [empty, full] = pair(4);
        assert_eq!(empty.request(open(0), at(0)), 4);
        assert_eq!(full.request(open(0), at(99)), 0);
        assert_eq!(empty.reserved_until(), Some(at(100)));
        assert_eq!(empty.request(open(4), at(100)), 0);
        assert!(is_woken(&full));
        assert_eq!(full.request(open(0), at(100)), 4);
    }

    #[test]
    fn full_queues_take_turns_with_one_slot() {
        let [first, second] = pair(1);
        assert_eq!(first.request(open(0), at(0)), 1);
        assert_eq!(second.request(open(0), at(0)), 0);
        for (running, next) in [(&first, &second), (&second, &first), (&first, &second)] {
            assert_eq!(running.take(0), Some(0));
            assert_eq!(running.request(open(0), at(1)), 0);
            running.free(0, LONG_JOB);
            assert_eq!(running.request(open(0), at(1)), 0);
            assert!(is_woken(next));
            assert_eq!(next.request(open(0), at(1)), 1);
        }
    }

    #[test]
    fn a_lease_without_a_slot_precedes_all_requests() {
        let [busy, late] = pair(1);
        assert_eq!(busy.take(0), Some(0));
        let waiting = Demand {
            waiting: 1,
            ..open(0)
        };
        assert_eq!((late.take(0), late.request(waiting, at(0))), (None, 0));
        busy.free(0, LONG_JOB);
        assert_eq!(busy.request(open(0), at(0)), 0);
        assert!(is_woken(&late));
        assert_eq!(late.take(0), Some(0));
    }
}
