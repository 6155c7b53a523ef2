//! Counts the events of the queues, and adds each to one series of the metrics.

use super::Activity;
use crate::machine::state::rows::QueueId;
use quorate_core::metrics::roster::Roster;
use quorate_core::{ignore_poison, lock};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

/// The events of all queues. Each event of an existing queue is in one of the three maps.
#[derive(Debug, Default)]
pub(super) struct Counters {
    /// The events that this replica has counted since the last scrape.
    pub(super) unreported: BTreeMap<QueueId, Activity>,
    /// The events in the series of their own queue.
    pub(super) reported: BTreeMap<QueueId, Activity>,
    /// The events in the sum, and those of the entries that other replicas have proposed.
    elsewhere: BTreeMap<QueueId, Activity>,
    /// The counters of the series `*`.
    pub(super) sum: Activity,
    pub(super) roster: Roster<QueueId>,
}

impl Counters {
    /// Adds each event since the last scrape to the series of its queue, or to the sum.
    pub(super) fn report_events(&mut self, is_temporary: impl Fn(QueueId) -> bool) {
        for (queue, events) in std::mem::take(&mut self.unreported) {
            if self.roster.owns_events(&queue) {
                self.reported.entry(queue).or_default().merge(&events);
            } else if !is_temporary(queue) {
                self.sum.merge(&events);
                self.elsewhere.entry(queue).or_default().merge(&events);
            }
        }
    }

    /// Returns the events of a queue in all entries that this replica has applied.
    pub(super) fn all_of(&self, queue: QueueId) -> Activity {
        let mut all = Activity::default();
        for part in [&self.unreported, &self.reported, &self.elsewhere] {
            if let Some(events) = part.get(&queue) {
                all.merge(events);
            }
        }
        all
    }
}

/// Counts the events of all queues.
#[derive(Debug, Default)]
pub(in crate::machine) struct Tally {
    /// Whether this replica has proposed the entry that is being applied.
    pub(in crate::machine) is_counting: bool,
    /// A scrape has only a shared reference to the machine. Counting takes no lock.
    counters: Mutex<Counters>,
}

impl Tally {
    /// Returns the counters for the entry that is being applied.
    pub(in crate::machine) fn of(&mut self, queue: QueueId) -> &mut Activity {
        let counters = ignore_poison(self.counters.get_mut());
        let queues = if self.is_counting {
            &mut counters.unreported
        } else {
            &mut counters.elsewhere
        };
        queues.entry(queue).or_default()
    }

    /// Forgets a deleted queue. The sum gets its events that no series has shown.
    pub(in crate::machine) fn forget_queue(&mut self, queue: QueueId, is_temporary: bool) {
        let counters = ignore_poison(self.counters.get_mut());
        counters.reported.remove(&queue);
        counters.elsewhere.remove(&queue);
        if let Some(events) = counters.unreported.remove(&queue)
            && !is_temporary
        {
            counters.sum.merge(&events);
        }
    }

    pub(super) fn counters(&self) -> MutexGuard<'_, Counters> {
        lock(&self.counters)
    }
}
