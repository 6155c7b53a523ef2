//! Chooses the objects, such as queues or elections, that have their own series if there are more than the limit.
//!
//! Each scrape ranks the objects. An object keeps its *seat* until one of a higher rank needs it, and the objects without a seat
//! share the series [`ALL`](super::ALL). Counters must not move between the two, because `rate` would take that for new events
//! or for a restart. The events since the previous scrape are therefore added to one of them, and stay there.

use crate::types::LogTime;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// An object with a seat keeps a rank for this time, so that its series do not come and go. It is the longest range of an alert.
const RANK_KEPT_MS: u64 = 900_000;

/// How much an object needs its own series, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rank {
    /// Its series would show nothing.
    Idle,
    /// It has a state, which does not change.
    Quiet,
    /// It is in use.
    Active,
    /// It has a load that autoscalers or operators watch.
    Busy,
    /// An alert may soon have to name it.
    Troubled,
}

impl Rank {
    const ALL: [Self; 5] = [
        Self::Idle,
        Self::Quiet,
        Self::Active,
        Self::Busy,
        Self::Troubled,
    ];
}

/// An object that asks for its own series.
#[derive(Debug)]
pub struct Claim<'a, K> {
    /// The object.
    pub key: &'a K,
    /// Its rank at this scrape.
    pub rank: Rank,
    /// Its share of the limit, which is at least 1.
    pub size: usize,
}

#[derive(Debug, Default)]
struct Seat {
    /// The last time at which the object had each rank.
    ranked_at: [Option<LogTime>; Rank::ALL.len()],
    /// Whether the object was part of the sum at the previous scrape, or is new and would have been.
    is_from_sum: bool,
}

impl Seat {
    /// Returns the highest rank that the object has had recently.
    fn rank(&self, now: LogTime) -> Rank {
        let is_recent = |at: LogTime| now.saturating_ms_since(at) <= RANK_KEPT_MS;
        let mut ranks = Rank::ALL.into_iter();
        let highest = ranks.rfind(|rank| self.ranked_at[*rank as usize].is_some_and(is_recent));
        highest.unwrap_or(Rank::Idle)
    }
}

/// The objects that have their own series in the metrics of this process.
#[derive(Debug)]
pub struct Roster<K> {
    seats: BTreeMap<K, Seat>,
    /// The last time that a scrape has known.
    now: LogTime,
    is_exceeded: bool,
    was_exceeded: bool,
}

impl<K> Default for Roster<K> {
    fn default() -> Self {
        Self {
            seats: BTreeMap::new(),
            now: LogTime::default(),
            is_exceeded: false,
            was_exceeded: false,
        }
    }
}

impl<K: Clone + Ord> Roster<K> {
    /// Assigns seats with a total size of up to `max` for one scrape. `claims` has each object once, and the earlier one wins a
    /// tie. Ranks do not expire while `now` is `None`.
    pub fn assign<'a>(
        &mut self,
        now: Option<LogTime>,
        max: usize,
        claims: impl IntoIterator<Item = Claim<'a, K>>,
    ) where
        K: 'a,
    {
        self.now = now.unwrap_or(self.now);
        self.was_exceeded = self.is_exceeded;
        let mut objects = 0;
        let mut newcomers = [0; Rank::ALL.len()];
        let mut contenders = Vec::new();
        for claim in claims {
            objects += 1;
            let old = self.seats.remove(claim.key);
            let is_new = old.is_none();
            // Further newcomers of this rank would lose anyway, and sorting them would take long.
            let of_rank = &mut newcomers[claim.rank as usize];
            if is_new && (*of_rank >= max || claim.size > max) {
                continue;
            }
            *of_rank += usize::from(is_new);
            let mut seat = old.unwrap_or_default();
            seat.is_from_sum = is_new && self.was_exceeded;
            seat.ranked_at[claim.rank as usize] = Some(self.now);
            contenders.push((claim, seat, is_new));
        }
        contenders.sort_by_key(|(_, seat, is_new)| (Reverse(seat.rank(self.now)), *is_new));
        self.seats.clear();
        let mut free = max;
        for (claim, seat, _) in contenders {
            if claim.size <= free {
                free -= claim.size;
                self.seats.insert(claim.key.clone(), seat);
            }
        }
        self.is_exceeded = self.seats.len() < objects;
    }

    /// Returns the objects that have their own series, in ascending order.
    pub fn seated(&self) -> impl Iterator<Item = &K> {
        self.seats.keys()
    }

    /// Whether an object has its own series.
    pub fn has_seat(&self, key: &K) -> bool {
        self.seats.contains_key(key)
    }

    /// Whether the events since the previous scrape belong to the object's own series. They belong to the sum if it has just
    /// left that, because `rate` misses what a series contains when it appears.
    pub fn owns_events(&self, key: &K) -> bool {
        self.seats.get(key).is_some_and(|seat| !seat.is_from_sum)
    }

    /// Whether some object has no seat.
    pub fn is_exceeded(&self) -> bool {
        self.is_exceeded
    }

    /// Whether the scrape has the counters of the sum. They outlast its objects by one scrape, which shows their last events.
    pub fn has_sum(&self) -> bool {
        self.is_exceeded || self.was_exceeded
    }
}

#[cfg(test)]
mod tests {
    use super::Rank::{Active, Busy, Idle, Troubled};
    use super::*;

    const KEYS: [usize; 4] = [0, 1, 2, 3];

    /// Returns the positions of the objects that get a seat.
    fn assign(roster: &mut Roster<usize>, ms: u64, objects: &[(Rank, usize)]) -> Vec<usize> {
        let objects = KEYS.iter().zip(objects);
        let claims = objects.map(|(key, &(rank, size))| Claim { key, rank, size });
        roster.assign(Some(LogTime(ms)), 2, claims);
        roster.seated().copied().collect()
    }

    #[test]
    fn only_a_higher_rank_takes_a_seat_and_a_rank_expires() {
        let mut roster = Roster::default();
        for (ms, ranks, seated) in [
            (0, [Idle, Idle, Idle, Idle], [0, 1]),
            (1, [Idle, Idle, Idle, Busy], [0, 3]),
            (2, [Idle, Idle, Busy, Idle], [2, 3]),
            (3, [Busy, Active, Busy, Idle], [2, 3]),
            (RANK_KEPT_MS + 2, [Idle, Active, Idle, Idle], [1, 2]),
            (RANK_KEPT_MS + 3, [Troubled, Active, Idle, Idle], [0, 2]),
        ] {
            let objects = ranks.map(|rank| (rank, 1));
            assert_eq!(assign(&mut roster, ms, &objects), seated, "at {ms}");
        }
    }

    #[test]
    fn the_sizes_of_the_seats_stay_within_the_limit() {
        let mut roster = Roster::default();
        let objects = [(Troubled, 3), (Busy, 1), (Active, 2), (Idle, 1)];
        assert_eq!(assign(&mut roster, 0, &objects), [1, 3]);
    }

    #[test]
    fn the_sum_gets_the_events_of_an_object_that_leaves_it() {
        let mut roster = Roster::default();
        assign(&mut roster, 0, &[(Busy, 1)]);
        assert!(roster.owns_events(&0) && !roster.has_sum());
        assign(&mut roster, 1, &[(Busy, 1), (Busy, 2)]);
        assert!(roster.is_exceeded());
        assign(&mut roster, 2, &[(Busy, 1), (Busy, 1)]);
        assert!(roster.has_seat(&1) && !roster.owns_events(&1));
        assert!(roster.has_sum() && !roster.is_exceeded());
        assign(&mut roster, 3, &[(Busy, 1), (Busy, 1)]);
        assert!(roster.owns_events(&1) && !roster.has_sum());
    }
}
