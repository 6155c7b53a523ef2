//! Long polls: operations that would *find nothing* now, such as a request for work from an empty queue, and whose callers can
//! wait.
//!
//! There is one wait queue for each *object*, such as a queue of jobs, and its operations are served in order of arrival.
//! Operations that accept the same things form a *class*. If one of them would find nothing, the rest of its class is skipped.
//!
//! An event for the object, or for a class in its queue, makes the queue *active*. The leader then proposes the first operation
//! that would find something. As long as all proposed operations find something, it proposes twice as many the next time. An
//! operation that finds nothing when it is applied returns to its old position.

use crate::machine::{Op, WaitKey};
use crate::replica::request::RequestId;
use crate::types::{MonoInstant, Name};
use std::collections::{BTreeMap, BTreeSet};

/// The limit on the operations of one queue that are proposed at a time. Each one that finds nothing uses space in the
/// log.
const BURST_MAX: usize = 256;

/// The limit on the operations of all queues. Further ones are rejected with `over_quota`.
const WAITING_MAX: usize = 65_536;

/// A position in a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct QueuePosition {
    key: Name,
    number: u64,
}

/// An operation that waits or was just proposed.
#[derive(Clone, Debug)]
pub(super) struct WaitingOp<C> {
    pub(super) id: RequestId,
    pub(super) op: Op<C>,
    pub(super) until: MonoInstant,
}

#[derive(Debug)]
struct WaitQueue<C> {
    /// The operations, each with its class. They are numbered in order of arrival.
    waiting: BTreeMap<u64, (u64, WaitingOp<C>)>,
    /// The number of operations in each class.
    classes: BTreeMap<u64, usize>,
    /// The number of operations to propose next.
    burst: usize,
    /// The number of proposed operations that are not applied yet.
    woken: usize,
}

impl<C> Default for WaitQueue<C> {
    fn default() -> Self {
        Self {
            waiting: BTreeMap::new(),
            classes: BTreeMap::new(),
            burst: 1,
            woken: 0,
        }
    }
}

impl<C> WaitQueue<C> {
    fn insert(&mut self, number: u64, class: u64, waiting_op: WaitingOp<C>) {
        *self.classes.entry(class).or_default() += 1;
        self.waiting.insert(number, (class, waiting_op));
    }

    fn remove(&mut self, number: u64) -> Option<WaitingOp<C>> {
        let (class, waiting_op) = self.waiting.remove(&number)?;
        match self.classes.get_mut(&class) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(self.classes.remove(&class)),
        }
        Some(waiting_op)
    }
}

/// The queues of all objects.
#[derive(Debug)]
pub(super) struct WaitQueues<C> {
    queues: BTreeMap<Name, WaitQueue<C>>,
    positions: BTreeMap<RequestId, QueuePosition>,
    deadlines: BTreeSet<(MonoInstant, RequestId)>,
    active: BTreeSet<Name>,
    /// The classes whose queues become active in the next `take_woken`, which finds them in one pass.
    woken_classes: BTreeSet<u64>,
    /// The requests whose operations are in flight, and whether their callers have disconnected since then.
    in_flight: BTreeMap<RequestId, bool>,
    last_number: u64,
}

impl<C> Default for WaitQueues<C> {
    fn default() -> Self {
        Self {
            queues: BTreeMap::new(),
            positions: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            active: BTreeSet::new(),
            woken_classes: BTreeSet::new(),
            in_flight: BTreeMap::new(),
            last_number: 0,
        }
    }
}

impl<C> WaitQueues<C> {
    /// Whether no further operation may wait.
    pub(super) fn is_full(&self) -> bool {
        self.positions.len() >= WAITING_MAX
    }

    /// Adds an operation to the end of the queue of `key`, or at its old position.
    pub(super) fn add(
        &mut self,
        WaitKey { object: key, class }: WaitKey,
        waiting_op: WaitingOp<C>,
        old: Option<QueuePosition>,
    ) {
        let number = match old {
            Some(position) if position.key == key => position.number,
            _ => {
                self.last_number += 1;
                self.last_number
            }
        };
        self.positions.insert(
            waiting_op.id,
            QueuePosition {
                key: key.clone(),
                number,
            },
        );
        self.deadlines.insert((waiting_op.until, waiting_op.id));
        self.queues
            .entry(key)
            .or_default()
            .insert(number, class, waiting_op);
    }

    /// Marks the queue of an object as active, because its operations may now find something.
    pub(super) fn wake(&mut self, key: Name) {
        if self.queues.contains_key(&key) {
            self.active.insert(key);
        }
    }

    /// Marks all queues in which a class waits as active, because its operations may now find something.
    pub(super) fn wake_class(&mut self, class: u64) {
        self.woken_classes.insert(class);
    }

    /// Passes the operations that must be proposed now to `take`, in order. `wait_key` returns a key if an operation would
    /// still find nothing. A queue becomes inactive if none of its classes would find anything.
    pub(super) fn take_woken(
        &mut self,
        mut wait_key: impl FnMut(&C) -> Option<WaitKey>,
        mut take: impl FnMut(WaitingOp<C>, QueuePosition),
    ) {
        let mut active = std::mem::take(&mut self.active);
        let classes = std::mem::take(&mut self.woken_classes);
        if !classes.is_empty() {
            for (key, queue) in &self.queues {
                if queue.classes.keys().any(|class| classes.contains(class)) {
                    active.insert(key.clone());
                }
            }
        }
        for key in active {
            let Some(queue) = self.queues.get_mut(&key) else {
                continue;
            };
            if queue.woken > 0 {
                // The outcomes of the operations in flight show whether there is more to find. The queue stays active until
                // they are known.
                self.active.insert(key);
                continue;
            }
            // `idle` collects the classes that would find nothing.
            let (mut from, mut idle) = (0, BTreeSet::new());
            while queue.woken < queue.burst
                && idle.len() < queue.classes.len()
                && let Some((&number, _)) = queue
                    .waiting
                    .range(from..)
                    .find(|(_, (class, _))| !idle.contains(class))
                && let Some(waiting_op) = queue.remove(number)
            {
                from = number + 1;
                // The class may have changed since the operation began to wait.
                if let Some(WaitKey { class, .. }) = wait_key(&waiting_op.op.command) {
                    idle.insert(class);
                    queue.insert(number, class, waiting_op);
                    continue;
                }
                self.positions.remove(&waiting_op.id);
                self.deadlines.remove(&(waiting_op.until, waiting_op.id));
                self.in_flight.insert(waiting_op.id, false);
                queue.woken += 1;
                take(
                    waiting_op,
                    QueuePosition {
                        key: key.clone(),
                        number,
                    },
                );
            }
            self.remove_if_empty(&key);
        }
    }

    /// Records that a proposed operation has found something.
    pub(super) fn found(&mut self, id: RequestId, position: Option<&QueuePosition>) {
        self.take_in_flight(id);
        let Some(position) = position else { return };
        if let Some(queue) = self.queues.get_mut(&position.key) {
            queue.woken = queue.woken.saturating_sub(1);
            if queue.woken == 0 {
                queue.burst = (queue.burst * 2).min(BURST_MAX);
                self.active.insert(position.key.clone());
            }
        }
        self.remove_if_empty(&position.key);
    }

    /// Records that a proposed operation has found nothing. Its queue is examined again, because the operation may have left
    /// its class, and the next time only one operation is proposed. Returns whether the caller still waits.
    pub(super) fn found_nothing(
        &mut self,
        id: RequestId,
        position: Option<&QueuePosition>,
    ) -> bool {
        let gone = self.take_in_flight(id);
        if let Some(position) = position {
            if let Some(queue) = self.queues.get_mut(&position.key) {
                queue.woken = queue.woken.saturating_sub(1);
                queue.burst = 1;
                self.active.insert(position.key.clone());
            }
            self.remove_if_empty(&position.key);
        }
        !gone
    }

    /// Records that an operation is in flight which `take_woken` did not return, such as one that has not waited yet.
    pub(super) fn proposed(&mut self, id: RequestId) {
        self.in_flight.insert(id, false);
    }

    fn take_in_flight(&mut self, id: RequestId) -> bool {
        self.in_flight.remove(&id).unwrap_or(false)
    }

    /// Removes the operation of a caller that disconnected.
    pub(super) fn forget(&mut self, id: RequestId) {
        if let Some(is_gone) = self.in_flight.get_mut(&id) {
            *is_gone = true;
        }
        drop(self.take(id));
    }

    fn take(&mut self, id: RequestId) -> Option<WaitingOp<C>> {
        let position = self.positions.remove(&id)?;
        let waiting_op = self
            .queues
            .get_mut(&position.key)?
            .remove(position.number)?;
        self.deadlines.remove(&(waiting_op.until, id));
        self.remove_if_empty(&position.key);
        Some(waiting_op)
    }

    /// Removes and returns the operations whose wait has timed out.
    pub(super) fn take_expired(&mut self, now: MonoInstant) -> Vec<WaitingOp<C>> {
        let mut expired = Vec::new();
        while let Some((_, id)) = self
            .deadlines
            .first()
            .copied()
            .filter(|(until, _)| *until <= now)
        {
            expired.extend(self.take(id));
        }
        expired
    }

    /// Returns the time at which the next operation expires.
    pub(super) fn next_deadline(&self) -> Option<MonoInstant> {
        self.deadlines.first().map(|(until, _)| *until)
    }

    /// Removes all operations at the end of a leader term. Returns their requests in order.
    pub(super) fn take_all(&mut self) -> Vec<RequestId> {
        let ids = self.positions.keys().copied().collect();
        *self = Self {
            last_number: self.last_number,
            ..Self::default()
        };
        ids
    }

    fn remove_if_empty(&mut self, key: &Name) {
        if self
            .queues
            .get(key)
            .is_some_and(|queue| queue.waiting.is_empty() && queue.woken == 0)
        {
            self.queues.remove(key);
            self.active.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::Origin;
    use crate::types::Principal;

    fn waiting_op(id: u64, until: u64) -> WaitingOp<u64> {
        let origin = Origin::Client {
            principal: Principal::anonymous(),
            key: None,
        };
        WaitingOp {
            id: RequestId(id),
            op: Op {
                origin,
                command: id,
            },
            until: MonoInstant(until),
        }
    }

    fn woken(wait_queues: &mut WaitQueues<u64>) -> Vec<(RequestId, QueuePosition)> {
        let mut out = Vec::new();
        wait_queues.take_woken(
            |_| None,
            |waiting_op, position| out.push((waiting_op.id, position)),
        );
        out
    }

    fn ids(woken: &[(RequestId, QueuePosition)]) -> Vec<u64> {
        woken.iter().map(|(id, _)| id.0).collect()
    }

    #[test]
    fn a_queue_is_served_in_order_and_in_growing_bursts_while_all_operations_find_something() {
        let key = Name::new("q").unwrap();
        let mut wait_queues = WaitQueues::default();
        (1..=9).for_each(|id| wait_queues.add(key.clone().into(), waiting_op(id, 100), None));
        assert!(
            woken(&mut wait_queues).is_empty(),
            "no event has occurred yet"
        );
        wait_queues.wake(key.clone());
        let mut seen = Vec::new();
        for expected in [1, 2, 4, 2] {
            let round = woken(&mut wait_queues);
            assert_eq!(round.len(), expected);
            assert!(
                woken(&mut wait_queues).is_empty(),
                "the outcomes are not known yet"
            );
            seen.extend(ids(&round));
            round
                .iter()
                .for_each(|(id, position)| wait_queues.found(*id, Some(position)));
        }
        assert_eq!(seen, (1..=9).collect::<Vec<_>>());
        assert!(wait_queues.positions.is_empty() && wait_queues.next_deadline().is_none());
    }

    #[test]
    fn an_operation_that_finds_nothing_returns_to_its_position_and_the_next_one_is_examined() {
        let key = Name::new("q").unwrap();
        let mut wait_queues = WaitQueues::default();
        (1..=3).for_each(|id| wait_queues.add(key.clone().into(), waiting_op(id, 100), None));
        wait_queues.wake(key.clone());
        let (id, position) = woken(&mut wait_queues).remove(0);
        assert!(wait_queues.found_nothing(id, Some(&position)));
        let changed = WaitKey {
            object: key,
            class: 7,
        };
        wait_queues.add(changed.clone(), waiting_op(id.0, 100), Some(position));
        let mut next = Vec::new();
        wait_queues.take_woken(
            |id| (*id == 1).then(|| changed.clone()),
            |waiting_op, position| next.push((waiting_op.id, position)),
        );
        assert_eq!(ids(&next), [2]);
        wait_queues.found(next[0].0, Some(&next[0].1));
        assert_eq!(
            ids(&woken(&mut wait_queues)),
            vec![1, 3],
            "it keeps its position"
        );
    }

    #[test]
    fn an_operation_that_finds_nothing_holds_back_only_those_of_its_present_class() {
        let object = Name::new("q").unwrap();
        let key = |class| WaitKey {
            object: object.clone(),
            class,
        };
        let mut wait_queues = WaitQueues::default();
        for (id, class) in [(1, 7), (2, 7), (3, 8), (4, 8), (5, 9)] {
            wait_queues.add(key(class), waiting_op(id, 100), None);
        }
        wait_queues.wake(object.clone());
        let (mut examined, mut woken) = (Vec::new(), Vec::new());
        let wait_key = |id: &u64| {
            examined.push(*id);
            (*id < 4).then(|| key(7))
        };
        wait_queues.take_woken(wait_key, |waiting_op, _| woken.push(waiting_op.id.0));
        assert_eq!((examined, woken), (vec![1, 3, 4], vec![4]));
    }

    #[test]
    fn a_class_is_woken_in_all_queues_in_which_it_waits() {
        let mut wait_queues = WaitQueues::default();
        for (id, object, class) in [(1, "a", 7), (2, "b", 8), (3, "c", 7)] {
            let object = Name::new(object).unwrap();
            wait_queues.add(WaitKey { object, class }, waiting_op(id, 100), None);
        }
        wait_queues.wake_class(7);
        assert_eq!(ids(&woken(&mut wait_queues)), [1, 3]);
    }

    #[test]
    fn operations_of_disconnected_callers_and_expired_operations_are_removed() {
        let key = Name::new("q").unwrap();
        let mut wait_queues = WaitQueues::default();
        (1..=4).for_each(|id| wait_queues.add(key.clone().into(), waiting_op(id, 100 + id), None));
        wait_queues.wake(key.clone());
        let (id, position) = woken(&mut wait_queues).remove(0);
        wait_queues.forget(id);
        assert!(
            !wait_queues.found_nothing(id, Some(&position)),
            "its caller has disconnected"
        );
        wait_queues.forget(RequestId(2));
        assert_eq!(wait_queues.next_deadline(), Some(MonoInstant(103)));
        assert_eq!(wait_queues.take_expired(MonoInstant(103)).len(), 1);
        assert_eq!(wait_queues.take_all(), vec![RequestId(4)]);
        assert!(
            wait_queues.queues.is_empty()
                && wait_queues.deadlines.is_empty()
                && wait_queues.in_flight.is_empty()
        );
    }
}
