//! Tracks writes in progress and the messages that wait for them.
//!
//! A follower may respond only when everything that its response confirms is synced. The messages of a turn are
//! therefore held back until the write of that turn and all earlier writes are durable. If a turn writes nothing, its
//! messages wait for the writes in progress. Only responses to heartbeats are exempt, because they confirm nothing but
//! the term.
//!
//! A *turn* is one call of `Replica::turn`, and a *ticket* is the sequence number of a write.

use crate::types::MonoInstant;
use raft::eraftpb::Message;
use std::collections::VecDeque;
use std::time::Duration;

/// The number of recent writes whose median duration is reported as the typical write time.
const WRITE_TIMES: usize = 16;

/// The actions that follow when the write of one turn is durable.
#[derive(Debug, Default)]
pub(super) struct AfterPersist {
    /// The sequence number of the `raft::Ready` that is then reported to raft as persisted.
    pub(super) ready: Option<u64>,
    pub(super) messages: Vec<Message>,
    /// The index of an installed snapshot from the leader, on which the log is then based.
    pub(super) installed: Option<u64>,
}

#[derive(Debug)]
struct Outstanding {
    ticket: u64,
    /// The time at which the write started, or `None` if there was nothing to write.
    since: Option<MonoInstant>,
    held: AfterPersist,
}

/// The unfinished writes, starting with the oldest.
#[derive(Debug, Default)]
pub(super) struct PendingWrites {
    last: u64,
    outstanding: VecDeque<Outstanding>,
    /// The durations of the last writes.
    times: VecDeque<Duration>,
}

impl PendingWrites {
    /// Returns the ticket of a write that starts at `now`, a reading of the loop's clock.
    pub(super) fn write(&mut self, now: MonoInstant, held: AfterPersist) -> u64 {
        self.last += 1;
        self.outstanding.push_back(Outstanding {
            ticket: self.last,
            since: Some(now),
            held,
        });
        self.last
    }

    /// Delays actions that need no write but must not overtake earlier writes. Returns them if no write is in progress.
    pub(super) fn defer_behind_writes(&mut self, held: AfterPersist) -> Option<AfterPersist> {
        if self.outstanding.is_empty() {
            return Some(held);
        }
        self.outstanding.push_back(Outstanding {
            ticket: self.last,
            since: None,
            held,
        });
        None
    }

    /// Records that all writes up to and including `ticket` are durable. Returns the actions that waited for them, in
    /// order.
    pub(super) fn done(&mut self, ticket: u64) -> Vec<AfterPersist> {
        let mut done = Vec::new();
        while self
            .outstanding
            .front()
            .is_some_and(|first| first.ticket <= ticket)
        {
            done.extend(self.outstanding.pop_front().map(|first| first.held));
        }
        done
    }

    /// Records the duration of the writes that are complete at `now`, before [`PendingWrites::done`] removes them.
    pub(super) fn record_write_time(&mut self, now: MonoInstant) {
        if self.times.len() == WRITE_TIMES {
            self.times.pop_front();
        }
        // Zero would mean that the duration is unknown.
        self.times
            .push_back(self.age(now).max(Duration::from_micros(1)));
    }

    pub(super) fn forget_write_times(&mut self) {
        self.times.clear();
    }

    /// Returns the duration of the last write, or zero if there was none.
    pub(super) fn last_write_time(&self) -> Duration {
        self.times.back().copied().unwrap_or_default()
    }

    /// Returns the median duration of the last writes, or zero if there were too few.
    pub(super) fn write_time(&self) -> Duration {
        if self.times.len() < WRITE_TIMES {
            return Duration::ZERO;
        }
        let mut times: [Duration; WRITE_TIMES] = std::array::from_fn(|at| self.times[at]);
        *times.select_nth_unstable(WRITE_TIMES / 2 - 1).1
    }

    /// Whether the write with this ticket is durable.
    pub(super) fn is_done(&self, ticket: u64) -> bool {
        self.outstanding
            .front()
            .is_none_or(|first| first.ticket > ticket)
    }

    /// Whether no write is in progress.
    pub(super) fn is_empty(&self) -> bool {
        self.outstanding.is_empty()
    }

    /// Whether the installation of a snapshot from the leader is being written.
    pub(super) fn installing(&self) -> bool {
        self.outstanding
            .iter()
            .any(|one| one.held.installed.is_some())
    }

    /// Returns the time since the oldest write in progress started.
    pub(super) fn age(&self, now: MonoInstant) -> Duration {
        let oldest = self.outstanding.iter().find_map(|one| one.since);
        oldest.map_or(Duration::ZERO, |since| now.saturating_duration_since(since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn held(ready: u64) -> AfterPersist {
        AfterPersist {
            ready: Some(ready),
            ..AfterPersist::default()
        }
    }

    fn readies(done: &[AfterPersist]) -> Vec<u64> {
        done.iter().filter_map(|held| held.ready).collect()
    }

    #[test]
    fn a_turn_without_a_write_waits_for_earlier_writes_only() {
        let mut pending_writes = PendingWrites::default();
        assert!(
            pending_writes.defer_behind_writes(held(1)).is_some(),
            "nothing to wait for"
        );
        assert_eq!(pending_writes.write(MonoInstant(10), held(2)), 1);
        assert!(pending_writes.defer_behind_writes(held(3)).is_none());
        assert_eq!(pending_writes.write(MonoInstant(20), held(4)), 2);
        assert_eq!(
            pending_writes.age(MonoInstant(30)),
            Duration::from_nanos(20)
        );
        assert!(pending_writes.is_done(0) && !pending_writes.is_done(1));
        assert_eq!(readies(&pending_writes.done(1)), vec![2, 3]);
        assert!(pending_writes.is_done(1) && !pending_writes.is_done(2));
        assert_eq!(
            pending_writes.age(MonoInstant(30)),
            Duration::from_nanos(10)
        );
        assert_eq!(readies(&pending_writes.done(2)), vec![4]);
        assert!(pending_writes.is_empty());
    }
}
