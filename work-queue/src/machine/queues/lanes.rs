//! The index of the jobs that have keys or requirements. It finds the next job for a worker without visiting jobs that cannot start.
//!
//! Jobs with the same requirements form a *requirement class*. Within a class, the ready jobs with the same priority and the same
//! key form a *lane*. This key is the concurrency key, or the fairness key if there is none. Only the first job of a lane competes,
//! and only while the limits of its key allow it. It competes in its *flow*, which consists of the jobs with the same priority and
//! fairness key, and the flows take turns. Each operation takes logarithmic time for each class.

use super::keys::{Key, Keys};
use super::limit::Policy;
use crate::machine::state::index::{IndexedFields, adjust, toggle};
use crate::machine::types::{JobId, Resources, State};
use quorate_core::table::{LookupMap, SortedSet};
use quorate_core::types::LogTime;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

/// A priority and a fairness key. Without weighted fairness, all jobs compete as if they had no key.
pub(in crate::machine) type Flow = (u8, Option<Key>);

/// The place of a job in its flow: its deadline if that determines the order, and its ID.
pub(in crate::machine) type Rank = (LogTime, JobId);

/// The deadline in the rank of a job for which none applies.
pub(super) const NEVER: LogTime = LogTime(u64::MAX);

/// Maximum number of lanes of a class that are examined to find one that a limit holds back.
const LANES_SAMPLED_MAX: usize = 100;

/// A job that competes: its priority, the turn of its flow, and its rank. The lowest one comes first.
pub(in crate::machine) type Candidate = (u8, u64, Rank);

/// Returns the first job of each priority. `first(from)` must return the first job whose priority number is at least `from`.
pub(super) fn by_priority(
    first: impl Fn(u8) -> Option<Candidate>,
) -> impl Iterator<Item = Candidate> {
    let mut from = 0;
    std::iter::from_fn(move || first(from).inspect(|(priority, ..)| from = priority + 1))
}

/// The key and the priority of a lane, as one number that is fast to compare.
type LaneId = u128;

/// The bit in the last byte of a [`LaneId`] that distinguishes a fairness key from a concurrency key with the same text.
const BY_FAIRNESS: u8 = 0x80;

fn lane_id(keys: &Keys, priority: u8) -> LaneId {
    match keys.concurrency {
        Some(_) => Key::tagged(keys.concurrency, priority),
        None => Key::tagged(keys.fairness, priority | BY_FAIRNESS),
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
struct Lane {
    priority: u8,
    concurrency: Option<Key>,
    /// The jobs with their fairness keys.
    jobs: SortedSet<(JobId, Option<Key>)>,
    /// Those that have a deadline.
    urgent: SortedSet<Rank>,
    /// The job that competes. There is none while the limits of the concurrency key are reached.
    head: Option<(Flow, Rank)>,
}

impl Lane {
    fn is_open(&self, live_leases: &LookupMap<Key, u64>, policy: &Policy<'_>) -> bool {
        let is_open = |key| policy.allows(Some(key), live_leases.get(&key).copied().unwrap_or(0));
        self.concurrency.is_none_or(is_open)
    }

    fn first(&self, policy: &Policy<'_>) -> Option<(Flow, Rank)> {
        let (deadline, (id, key)) = match self.urgent.first().filter(|_| policy.is_by_deadline()) {
            Some(&(deadline, id)) => (deadline, *self.jobs.iter_from(&(id, None)).next()?),
            None => (NEVER, *self.jobs.first()?),
        };
        Some((
            (self.priority, key.filter(|_| policy.is_fair())),
            (deadline, id),
        ))
    }
}

/// The jobs that compete in a class.
#[derive(Clone, Debug, Default, PartialEq)]
struct Heads {
    /// The turn of each flow.
    turns: LookupMap<Flow, u64>,
    /// The jobs of the flows, by priority and turn.
    ranks: BTreeMap<(u8, u64), SortedSet<Rank>>,
}

impl Heads {
    /// Makes the first job of an open lane compete, in place of the lane's previous head. No job of a closed lane competes.
    fn update(&mut self, lane: &mut Lane, is_open: bool, policy: &Policy<'_>) {
        let new = is_open.then(|| lane.first(policy)).flatten();
        let mut old = std::mem::replace(&mut lane.head, new);
        if old == new {
            return;
        }
        if let Some((flow, rank)) = new {
            let turn = *self.turns.get_or_insert_with(flow, || policy.turn(&flow));
            let ranks = self.ranks.entry((flow.0, turn)).or_default();
            if let Some((_, old)) = old.take_if(|old| old.0 == flow) {
                ranks.remove(&old);
            }
            ranks.insert(rank);
        }
        if let Some((flow, rank)) = old
            && let Some(turn) = self.turns.get(&flow)
            && let Entry::Occupied(mut ranks) = self.ranks.entry((flow.0, *turn))
            && ranks.get_mut().remove(&rank)
            && ranks.get().is_empty()
        {
            ranks.remove();
            self.turns.remove(&flow);
        }
    }

    /// Returns the first job from this priority on.
    fn first(&self, from: u8) -> Option<Candidate> {
        let (&(priority, turn), ranks) = match from {
            0 => self.ranks.first_key_value()?,
            _ => self.ranks.range((from, 0)..).next()?,
        };
        Some((priority, turn, *ranks.first()?))
    }
}

/// The jobs that have the same requirements.
#[derive(Clone, Debug, Default, PartialEq)]
struct RequirementClass {
    requires: Resources,
    /// The number of its jobs that wait, run, can be retried, or are joins that are not enqueued yet.
    jobs: u64,
    /// The number of its jobs that are ready.
    ready: u64,
    lanes: BTreeMap<LaneId, Lane>,
    heads: Heads,
}

/// The jobs of a queue that have keys or requirements.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::machine) struct Lanes {
    classes: BTreeMap<Key, RequirementClass>,
    /// The number of resources and labels in all classes.
    requirement_count: usize,
    /// The number of ready jobs in all classes.
    ready: u64,
    /// The number of live leases of each concurrency key that has any.
    live_leases: LookupMap<Key, u64>,
    /// The number and the size of the waiting and running jobs of each fairness key.
    held: LookupMap<Key, (u64, u64)>,
}

impl Lanes {
    /// Updates the index for a job of this size that was added, changed or removed.
    pub(in crate::machine) fn replace(
        &mut self,
        (keys, bytes): (&Keys, u64),
        (before, after): (Option<&IndexedFields>, Option<&IndexedFields>),
        policy: &Policy<'_>,
    ) {
        // Returns the new value of a property if it has changed.
        let changed = |is: fn(&IndexedFields) -> bool| {
            let [before, after] = [before, after].map(|fields| fields.is_some_and(is));
            (before != after).then_some(after)
        };
        if let Some(key) = keys.fairness
            && let Some(add) = changed(|fields| !fields.state.is_final())
        {
            let held = self.held.get_or_insert_with(key, || (0, 0));
            adjust(&mut held.0, 1, add);
            adjust(&mut held.1, bytes, add);
            if held.0 == 0 {
                self.held.remove(&key);
            }
        }
        let [old, new] =
            [before, after].map(|fields| fields.map_or(0, |fields| fields.live_leases));
        if let Some(key) = keys.concurrency.filter(|_| old != new) {
            self.replace_live_leases(key, old, new, policy);
        }

        let can_run = changed(|fields| {
            let is_held = fields.state == State::Dead && !fields.has_moved && !fields.is_aged;
            !fields.state.is_final() || is_held
        });
        let is_ready = changed(|fields| fields.state == State::Ready);
        if can_run == Some(true) {
            self.count(keys.requirements, &keys.sharing.requires, true);
        }
        if let Some(add) = is_ready
            && let Some(class) = self.classes.get_mut(&keys.requirements)
            && let Some(fields) = if add { after } else { before }
        {
            adjust(&mut class.ready, 1, add);
            adjust(&mut self.ready, 1, add);
            let id = lane_id(keys, fields.priority);
            let lane = class.lanes.entry(id).or_insert_with(|| Lane {
                priority: fields.priority,
                concurrency: keys.concurrency,
                ..Lane::default()
            });
            let is_open = match lane.jobs.is_empty() {
                true => lane.is_open(&self.live_leases, policy),
                false => lane.head.is_some(),
            };
            toggle(&mut lane.jobs, (fields.id, keys.fairness), add);
            if let Some(deadline) = fields.deadline {
                toggle(&mut lane.urgent, (deadline, fields.id), add);
            }
            // Most new jobs are behind the first one.
            let is_behind = |(_, (_, first)): (Flow, Rank)| first < fields.id;
            if !(add && fields.deadline.is_none() && lane.head.is_some_and(is_behind)) {
                class.heads.update(lane, is_open, policy);
            }
            if lane.jobs.is_empty() {
                class.lanes.remove(&id);
            }
        }
        if can_run == Some(false) {
            self.count(keys.requirements, &keys.sharing.requires, false);
        }
    }

    /// Adds a job to its class, or removes it.
    pub(in crate::machine) fn count(&mut self, key: Key, requires: &Resources, add: bool) {
        match self.classes.get_mut(&key) {
            Some(class) if add || class.jobs > 1 => adjust(&mut class.jobs, 1, add),
            Some(_) => {
                self.classes.remove(&key);
                self.requirement_count -= requires.elements();
            }
            None => {
                let class = self.classes.entry(key).or_default();
                (class.requires, class.jobs) = (requires.clone(), 1);
                self.requirement_count += requires.elements();
            }
        }
    }

    /// Records that a job with this concurrency key has `new` live leases instead of `old`.
    fn replace_live_leases(&mut self, key: Key, old: u32, new: u32, policy: &Policy<'_>) {
        let live_leases = self.live_leases.get_or_insert_with(key, || 0);
        let (before, after) = (*live_leases, *live_leases + u64::from(new) - u64::from(old));
        *live_leases = after;
        if after == 0 {
            self.live_leases.remove(&key);
        }
        let is_full = |leases| policy.reached_limit(Some(key), leases).is_some();
        if is_full(before) != is_full(after) {
            self.update_key(key, policy);
        }
    }

    /// Opens or closes the lanes of a concurrency key.
    pub(super) fn update_key(&mut self, key: Key, policy: &Policy<'_>) {
        let is_open = policy.allows(Some(key), self.live_leases(key));
        let all = Key::tagged(Some(key), 0)..Key::tagged(Some(key), BY_FAIRNESS);
        for class in self.classes.values_mut() {
            for (_, lane) in class.lanes.range_mut(all.clone()) {
                class.heads.update(lane, is_open, policy);
            }
        }
    }

    /// Moves a flow to its new turn.
    pub(super) fn update_turn(&mut self, flow: &Flow, new: u64) {
        for RequirementClass { heads, .. } in self.classes.values_mut() {
            if let Some(turn) = heads.turns.get_mut(flow)
                && let Some(ranks) = heads.ranks.remove(&(flow.0, std::mem::replace(turn, new)))
            {
                heads.ranks.insert((flow.0, new), ranks);
            }
        }
    }

    /// Updates all lanes after a change of the settings.
    pub(super) fn update_all(&mut self, policy: &Policy<'_>) {
        for class in self.classes.values_mut() {
            class.heads = Heads::default();
            for lane in class.lanes.values_mut() {
                let is_open = lane.is_open(&self.live_leases, policy);
                lane.head = None;
                class.heads.update(lane, is_open, policy);
            }
        }
    }

    /// Passes the first job of each priority to `take`, for each class that `fits` accepts. If `take` returns false, the
    /// remaining priorities of that class are skipped.
    pub(in crate::machine) fn firsts(
        &self,
        fits: impl Fn(&Resources) -> bool,
        mut take: impl FnMut(Candidate) -> bool,
    ) {
        for class in self.classes.values() {
            if !class.heads.turns.is_empty() && fits(&class.requires) {
                by_priority(|from| class.heads.first(from)).all(&mut take);
            }
        }
    }

    /// Returns the number of jobs before a ready job in its lane, up to `max`.
    pub(in crate::machine) fn ahead(
        &self,
        keys: &Keys,
        priority: u8,
        rank: Rank,
        policy: &Policy<'_>,
        max: usize,
    ) -> usize {
        let class = self.classes.get(&keys.requirements);
        let Some(lane) = class.and_then(|class| class.lanes.get(&lane_id(keys, priority))) else {
            return 0;
        };
        let older = lane.jobs.iter().map(|(id, _)| id);
        let older = older.take_while(|id| **id < rank.1).take(max);
        if !policy.is_by_deadline() {
            return older.count();
        }
        let urgent = lane.urgent.iter().take_while(|other| **other < rank);
        let urgent = BTreeSet::from_iter(urgent.take(max).map(|(_, id)| id));
        let older = older.filter(|id| rank.0 == NEVER && !urgent.contains(id));
        max.min(urgent.len() + older.count())
    }

    /// Returns the number of flows with jobs of these requirements whose turns come before this one, up to `max`.
    pub(in crate::machine) fn flows_ahead(
        &self,
        requirements: Key,
        priority: u8,
        turn: u64,
        max: usize,
    ) -> usize {
        self.classes.get(&requirements).map_or(0, |class| {
            let earlier = class.heads.ranks.range((priority, 0)..(priority, turn));
            earlier.take(max).count()
        })
    }

    /// Returns the number of ready jobs in the class and in the lane of a ready job. `ready` is the number of all ready jobs in
    /// the queue. The jobs without keys or requirements count as one class, which has no lanes.
    pub(in crate::machine) fn ready_like(
        &self,
        keys: Option<&Keys>,
        priority: u8,
        ready: u64,
    ) -> (u64, u64) {
        let keys = keys.filter(|keys| keys.sharing.is_keyed());
        let Some((keys, class)) =
            keys.and_then(|keys| Some((keys, self.classes.get(&keys.requirements)?)))
        else {
            return (ready.saturating_sub(self.ready), 0);
        };
        let lane = class.lanes.get(&lane_id(keys, priority));
        (class.ready, lane.map_or(0, |lane| lane.jobs.len() as u64))
    }

    /// Returns a pair for each class with ready jobs. Its first job is one that the limit or the rate of its concurrency key
    /// holds back, or else the same as the second. The second is the first job that competes in the class, if there is any.
    pub(in crate::machine) fn samples(&self) -> impl Iterator<Item = (JobId, Option<JobId>)> {
        self.classes.values().filter_map(|class| {
            let mut lanes = class.lanes.values().take(LANES_SAMPLED_MAX);
            let held = lanes.find(|lane| lane.head.is_none());
            let held = held.and_then(|lane| Some(lane.jobs.first()?.0));
            let first = class.heads.first(0).map(|(_, _, (_, id))| id);
            Some((held.or(first)?, first))
        })
    }

    /// Returns the number of resources and labels in all classes.
    pub(in crate::machine) fn requirement_count(&self) -> usize {
        self.requirement_count
    }

    /// Whether any job has the requirements with this digest.
    pub(in crate::machine) fn knows(&self, requirements: Key) -> bool {
        self.classes.contains_key(&requirements)
    }

    /// Returns the number of live leases of a concurrency key.
    pub(in crate::machine) fn live_leases(&self, key: Key) -> u64 {
        self.live_leases.get(&key).copied().unwrap_or(0)
    }

    /// Returns the number and the size of the waiting and running jobs of a fairness key.
    pub(in crate::machine) fn held(&self, key: Key) -> (u64, u64) {
        self.held.get(&key).copied().unwrap_or_default()
    }
}
