//! The index of the jobs that have keys or requirements. It finds the next job for a worker without visiting jobs that cannot start.
//!
//! Jobs with the same requirements form a *class*. Within a class, the ready jobs with the same priority and the same key form a
//! *lane*. This key is the concurrency key, or the fairness key if there is none. Only the first job of a lane competes, and only
//! while the limits of its key allow it. It competes in its *flow*, which consists of the jobs with the same priority and fairness
//! key, and the flows take turns. Each operation takes logarithmic time for each class.

use super::group::{Group, Key};
use super::index::{IndexedFields, step, toggle};
use super::types::{JobId, Resources, State};
use quorate_core::types::LogTime;
use std::collections::{BTreeMap, BTreeSet};

/// A priority and a fairness key. Without weighted fairness, all jobs compete as if they had no key.
pub(super) type Flow = (u8, Option<Key>);

/// The place of a job in its flow: its deadline if that determines the order, and its ID.
pub(super) type Rank = (LogTime, JobId);

/// The deadline in the rank of a job for which none applies.
pub(super) const NEVER: LogTime = LogTime(u64::MAX);

/// A job that competes: its priority, the turn of its flow, and its rank. The lowest one comes first.
pub(super) type Candidate = (u8, u64, Rank);

/// Returns the first job of each priority. `first` returns the first job from a priority on.
pub(super) fn by_priority(
    first: impl Fn(u8) -> Option<Candidate>,
) -> impl Iterator<Item = Candidate> {
    let mut from = 0;
    std::iter::from_fn(move || first(from).inspect(|(priority, ..)| from = priority + 1))
}

/// The settings and the replicated state on which the lanes depend.
pub(super) trait Policy {
    fn is_by_deadline(&self) -> bool;
    fn is_fair(&self) -> bool;
    /// Returns the place of a flow. Lower numbers come first, and no two flows have the same one.
    fn turn(&self, flow: &Flow) -> u64;
    /// Whether a job may start for a concurrency key with this number of live leases.
    fn is_open(&self, key: Key, slots: u64) -> bool;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum LaneKey {
    Concurrency(Key),
    Fairness(Option<Key>),
}

impl LaneKey {
    fn of(group: &Group) -> Self {
        group
            .concurrency
            .map_or(Self::Fairness(group.fairness), Self::Concurrency)
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
struct Lane {
    /// The jobs with their fairness keys.
    jobs: BTreeMap<JobId, Option<Key>>,
    /// Those that have a deadline.
    urgent: BTreeSet<Rank>,
    /// The job that competes.
    head: Option<(Flow, Rank)>,
}

impl Lane {
    fn first(&self, priority: u8, policy: &impl Policy) -> Option<(Flow, Rank)> {
        let (rank, key) = match self.urgent.first().filter(|_| policy.is_by_deadline()) {
            Some(rank) => (*rank, &self.jobs[&rank.1]),
            None => self
                .jobs
                .first_key_value()
                .map(|(id, key)| ((NEVER, *id), key))?,
        };
        Some(((priority, key.filter(|_| policy.is_fair())), rank))
    }
}

/// The jobs that compete in a class.
#[derive(Clone, Debug, Default, PartialEq)]
struct Heads {
    /// The turn and the jobs of each flow.
    flows: BTreeMap<Flow, (u64, BTreeSet<Rank>)>,
    /// The keys of the flows by priority and turn.
    turns: BTreeMap<(u8, u64), Option<Key>>,
}

impl Heads {
    /// Lets the first job of a lane compete if the lane is open, and no other one.
    fn update(&mut self, lane: &mut Lane, priority: u8, is_open: bool, policy: &impl Policy) {
        let new = is_open.then(|| lane.first(priority, policy)).flatten();
        if new == lane.head {
            return;
        }
        if let Some((flow, rank)) = &new {
            let (_, ranks) = self.flows.entry(*flow).or_insert_with(|| {
                let turn = policy.turn(flow);
                self.turns.insert((priority, turn), flow.1);
                (turn, BTreeSet::new())
            });
            ranks.insert(*rank);
        }
        if let Some((flow, rank)) = std::mem::replace(&mut lane.head, new)
            && let Some((turn, ranks)) = self.flows.get_mut(&flow)
            && ranks.remove(&rank)
            && ranks.is_empty()
        {
            self.turns.remove(&(priority, *turn));
            self.flows.remove(&flow);
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
struct Class {
    requires: Resources,
    /// The number of its jobs that wait, run, can be retried, or are joins that are not enqueued yet.
    jobs: u64,
    lanes: BTreeMap<(LaneKey, u8), Lane>,
    heads: Heads,
}

/// The jobs of a queue that have keys or requirements.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Lanes {
    classes: BTreeMap<Key, Class>,
    /// The number of resources and labels in all classes.
    size: usize,
    /// The number of live leases of each concurrency key that has any.
    slots: BTreeMap<Key, u64>,
    /// The number and the size of the waiting and running jobs of each fairness key.
    held: BTreeMap<Key, (u64, u64)>,
}

impl Lanes {
    /// Updates the index for a job of this size that was added, changed or removed.
    pub(super) fn replace(
        &mut self,
        (group, bytes): (&Group, u64),
        (before, after): (Option<IndexedFields>, Option<IndexedFields>),
        policy: &impl Policy,
    ) {
        // Returns the new value of a property if it has changed.
        let changed = |is: fn(&IndexedFields) -> bool| {
            let [before, after] = [&before, &after].map(|fields| fields.as_ref().is_some_and(is));
            (before != after).then_some(after)
        };
        if let Some(key) = group.fairness
            && let Some(add) = changed(|fields| !fields.state.is_final())
        {
            let held = self.held.entry(key).or_default();
            step(&mut held.0, 1, add);
            step(&mut held.1, bytes, add);
            if held.0 == 0 {
                self.held.remove(&key);
            }
        }
        let [old, new] = [before, after].map(|fields| fields.map_or(0, |fields| fields.slots));
        let key = group.concurrency;
        let slots = key.map_or(0, |key| self.add_slots(key, old, new, policy));

        let can_run = changed(|fields| {
            !fields.state.is_final() || (fields.state == State::Dead && !fields.has_moved)
        });
        let is_ready = changed(|fields| fields.state == State::Ready);
        if can_run == Some(true) {
            self.count(group.class, &group.sharing.requires, true);
        }
        if let Some(add) = is_ready
            && let Some(class) = self.classes.get_mut(&group.class)
            && let Some(fields) = if add { after } else { before }
        {
            let place = (LaneKey::of(group), fields.priority);
            let lane = class.lanes.entry(place).or_default();
            match add {
                true => lane.jobs.insert(fields.id, group.fairness),
                false => lane.jobs.remove(&fields.id),
            };
            if let Some(deadline) = fields.deadline {
                toggle(&mut lane.urgent, (deadline, fields.id), add);
            }
            let is_open = key.is_none_or(|key| policy.is_open(key, slots));
            class.heads.update(lane, fields.priority, is_open, policy);
            if lane.jobs.is_empty() {
                class.lanes.remove(&place);
            }
        }
        if can_run == Some(false) {
            self.count(group.class, &group.sharing.requires, false);
        }
    }

    /// Adds a job to its class, or removes it.
    pub(super) fn count(&mut self, key: Key, requires: &Resources, add: bool) {
        match self.classes.get_mut(&key) {
            Some(class) if add || class.jobs > 1 => step(&mut class.jobs, 1, add),
            Some(_) => {
                self.classes.remove(&key);
                self.size -= requires.items();
            }
            None => {
                self.classes.insert(
                    key,
                    Class {
                        requires: requires.clone(),
                        jobs: 1,
                        ..Class::default()
                    },
                );
                self.size += requires.items();
            }
        }
    }

    /// Replaces the `old` slots of a job by `new` ones. Returns the slots of its key.
    fn add_slots(&mut self, key: Key, old: u32, new: u32, policy: &impl Policy) -> u64 {
        if old == new {
            return self.slots(key);
        }
        let slots = self.slots.entry(key).or_default();
        let (before, after) = (*slots, *slots + u64::from(new) - u64::from(old));
        *slots = after;
        if after == 0 {
            self.slots.remove(&key);
        }
        if policy.is_open(key, before) != policy.is_open(key, after) {
            self.update_key(key, policy);
        }
        after
    }

    /// Opens or closes the lanes of a concurrency key.
    pub(super) fn update_key(&mut self, key: Key, policy: &impl Policy) {
        let is_open = policy.is_open(key, self.slots(key));
        let key = LaneKey::Concurrency(key);
        let all = (key, 0)..=(key, u8::MAX);
        for class in self.classes.values_mut() {
            for ((_, priority), lane) in class.lanes.range_mut(all.clone()) {
                class.heads.update(lane, *priority, is_open, policy);
            }
        }
    }

    /// Moves a flow to its new turn.
    pub(super) fn update_turn(&mut self, flow: &Flow, new: u64) {
        for Class { heads, .. } in self.classes.values_mut() {
            if let Some((turn, _)) = heads.flows.get_mut(flow) {
                heads.turns.remove(&(flow.0, std::mem::replace(turn, new)));
                heads.turns.insert((flow.0, new), flow.1);
            }
        }
    }

    /// Updates all lanes after a change of the settings.
    pub(super) fn update_all(&mut self, policy: &impl Policy) {
        for class in self.classes.values_mut() {
            class.heads = Heads::default();
            for ((key, priority), lane) in &mut class.lanes {
                let is_open = match key {
                    LaneKey::Concurrency(key) => {
                        policy.is_open(*key, self.slots.get(key).copied().unwrap_or(0))
                    }
                    LaneKey::Fairness(_) => true,
                };
                lane.head = None;
                class.heads.update(lane, *priority, is_open, policy);
            }
        }
    }

    /// Returns the first job of up to this number of priorities in each class that `fits` accepts.
    pub(super) fn firsts(
        &self,
        priorities: usize,
        fits: impl Fn(&Resources) -> bool,
    ) -> impl Iterator<Item = Candidate> {
        let classes = self.classes.values();
        let classes =
            classes.filter(move |class| !class.heads.turns.is_empty() && fits(&class.requires));
        classes.flat_map(move |Class { heads, .. }| {
            let first = |from: u8| {
                let (&(priority, turn), key) = heads.turns.range((from, 0)..).next()?;
                Some((priority, turn, *heads.flows[&(priority, *key)].1.first()?))
            };
            by_priority(first).take(priorities)
        })
    }

    /// Returns the number of jobs before a ready job in its lane, up to `max`.
    pub(super) fn ahead(
        &self,
        group: &Group,
        priority: u8,
        rank: Rank,
        policy: &impl Policy,
        max: usize,
    ) -> usize {
        let class = self.classes.get(&group.class);
        let Some(lane) = class.and_then(|class| class.lanes.get(&(LaneKey::of(group), priority)))
        else {
            return 0;
        };
        let older = lane.jobs.range(..rank.1).take(max).map(|(id, _)| id);
        if !policy.is_by_deadline() {
            return older.count();
        }
        let urgent = BTreeSet::from_iter(lane.urgent.range(..rank).take(max).map(|(_, id)| id));
        let older = older.filter(|id| rank.0 == NEVER && !urgent.contains(id));
        max.min(urgent.len() + older.count())
    }

    /// Returns the number of flows with jobs of this class whose turns come before this one, up to `max`.
    pub(super) fn flows_ahead(&self, class: Key, priority: u8, turn: u64, max: usize) -> usize {
        let turns = self.classes.get(&class).map(|class| &class.heads.turns);
        turns.map_or(0, |turns| {
            turns
                .range((priority, 0)..(priority, turn))
                .take(max)
                .count()
        })
    }

    /// Returns a ready job of each class.
    pub(super) fn samples(&self) -> impl Iterator<Item = JobId> {
        let first =
            |class: &Class| Some(*class.lanes.first_key_value()?.1.jobs.first_key_value()?.0);
        self.classes.values().filter_map(first)
    }

    /// Returns the number of resources and labels in all classes.
    pub(super) fn size(&self) -> usize {
        self.size
    }

    /// Whether any job has the requirements of this class.
    pub(super) fn knows(&self, class: Key) -> bool {
        self.classes.contains_key(&class)
    }

    /// Returns the number of live leases of a concurrency key.
    pub(super) fn slots(&self, key: Key) -> u64 {
        self.slots.get(&key).copied().unwrap_or(0)
    }

    /// Returns the number and the size of the waiting and running jobs of a fairness key.
    pub(super) fn held(&self, key: Key) -> (u64, u64) {
        self.held.get(&key).copied().unwrap_or_default()
    }
}
