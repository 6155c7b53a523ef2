//! Data derived from the jobs of one queue. Snapshots do not contain it, and a restore rebuilds it.
//!
//! One ordered set contains every job of the queue exactly once, so a job is in exactly one state by construction. The *key* of a
//! job in this set consists of a *prefix*, which encodes its state and, if it is ready, its priority, followed by the number in
//! its ID. The jobs in one state are therefore a range of keys.
//!
//! A *plain* job has no concurrency key, no fairness key and no required resources. All other jobs are *keyed*, and `lanes`
//! orders them. With strict priorities and FIFO order, the plain ready job with the lowest key is the next plain job to lease.
//!
//! A final job is *retired* once no batch or run needs it, and its retention then starts. A retired job is *evictable* if it is
//! stored only for inspection and may be removed before its retention ends. Jobs of batches, and dead jobs that have not moved to
//! another queue, are never evicted.

use super::execution::Grant;
use super::rows::{Job, JobFlags, count_mut};
use crate::machine::jobs::dependency::Resolution;
use crate::machine::planted::{self, Bug};
use crate::machine::queues::lanes::Lanes;
use crate::machine::space::memory::Footprint;
use crate::machine::types::{Counts, JobId, NewJob, Retention, State};
use quorate_core::hash;
use quorate_core::table::{DenseSet, SortedSet};
use quorate_core::types::{LogTime, NUMBER_BITS, Slot, number_of};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// All prefixes, in this order: one for each priority of plain ready jobs, one for each priority of keyed ready jobs, and one for
/// each other state.
const PREFIXES: std::ops::RangeInclusive<u8> = 0..=prefix(State::Cancelled, 0);
const KEYED: u8 = NewJob::PRIORITY_MAX + 1;
const READY_PREFIXES: u8 = 2 * KEYED;

/// The first key after those of the waiting jobs, which are ready, delayed or blocked.
pub(in crate::machine) const WAITING_END: u64 = (prefix(State::Leased, 0) as u64) << NUMBER_BITS;

const fn prefix(state: State, priority: u8) -> u8 {
    match state {
        State::Ready => priority,
        State::Delayed => READY_PREFIXES,
        State::Blocked => READY_PREFIXES + 1,
        State::Leased => READY_PREFIXES + 2,
        State::Completed => READY_PREFIXES + 3,
        State::Dead => READY_PREFIXES + 4,
        State::Cancelled => READY_PREFIXES + 5,
    }
}

/// The final states, in the order of their prefixes.
const FINAL: [State; 3] = [State::Completed, State::Dead, State::Cancelled];

/// Jobs ordered by a time.
type Timeline = SortedSet<(LogTime, JobId)>;

pub(in crate::machine) fn toggle<T: Ord>(set: &mut SortedSet<T>, item: T, add: bool) {
    if add {
        set.insert(item);
    } else {
        set.remove(&item);
    }
}

/// Returns the key of a job, which consists of its prefix and the number in its ID. The key omits the `Slot` in the upper bits of
/// the ID, because it is the same for all jobs of a queue.
fn key(prefix: u8, number: u64) -> u64 {
    (u64::from(prefix) << NUMBER_BITS) + number
}

/// Whether a live lease counts toward the concurrency limits. Without the planted bug, each one does, even while it is revoked.
fn occupies(grant: &Grant) -> bool {
    !(planted::is_active(Bug::SlotFreedEarly) && grant.revoking.is_some())
}

/// The fields of a job that the index depends on. They are compared before and after a change of its row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::machine) struct IndexedFields {
    pub(in crate::machine) id: JobId,
    pub(in crate::machine) state: State,
    pub(in crate::machine) priority: u8,
    at: LogTime,
    bytes: u64,
    /// The approximate memory of the job in bytes.
    pub(in crate::machine) memory: u64,
    /// The part of its bytes that is not in memory.
    pub(in crate::machine) stored: u64,
    retired: bool,
    pub(in crate::machine) skipped: bool,
    /// Whether the job may be removed before its retention ends if too many are stored.
    evictable: bool,
    pub(in crate::machine) deadline: Option<LogTime>,
    has_begun: bool,
    pub(in crate::machine) has_moved: bool,
    is_keyed: bool,
    /// The number of live leases, each of which counts toward the concurrency limits.
    pub(in crate::machine) live_leases: u32,
    /// The start of the running attempt, if the job may get a speculative copy.
    copyable: Option<LogTime>,
    /// See [`Job::unmet`].
    pub(in crate::machine) unmet: u64,
    pub(in crate::machine) footprint: Footprint,
    /// When the last attempt has ended, if the job can be shortened.
    history_end: Option<LogTime>,
    pub(in crate::machine) is_aged: bool,
    is_aged_with_files: bool,
    /// See [`Job::isolated_until`].
    pub(in crate::machine) isolated_until: Option<LogTime>,
}

impl IndexedFields {
    pub(in crate::machine) fn of(id: JobId, job: &Job) -> Self {
        let retired = job.flags.has(JobFlags::RETIRED);
        let (bytes, stored) = (job.bytes(), job.stored_bytes());
        let has_moved = job.moved_to().is_some();
        let memory = bytes - stored + job.overhead();
        let evictable = retired && (job.state != State::Dead || has_moved) && job.batch().is_none();
        let footprint = Footprint::of(job, memory, evictable);
        let last = job
            .stored_attempts()
            .last()
            .filter(|_| footprint.history > 0);
        Self {
            id,
            state: job.state,
            priority: job.priority,
            at: job.at,
            bytes,
            memory,
            stored,
            retired,
            skipped: job.flags.has(JobFlags::SKIPPED),
            evictable,
            deadline: job.deadline(),
            has_begun: job.execution.is_some(),
            has_moved,
            is_keyed: job.sharing().is_keyed(),
            live_leases: job.grants().map(|grant| u32::from(occupies(grant))).sum(),
            copyable: job.copyable(),
            unmet: job.unmet(),
            footprint,
            history_end: last.and_then(|attempt| Some(attempt.ended?.0)),
            is_aged: job.flags.has(JobFlags::AGED),
            is_aged_with_files: job.flags.has(JobFlags::AGED) && job.has_files(),
            isolated_until: job.isolated_until(),
        }
    }

    /// Returns how the job has ended for the jobs that depend on it, or `None` if it has not ended.
    pub(in crate::machine) fn resolution(&self) -> Option<Resolution> {
        match self.state {
            State::Completed => Some(Resolution::Completed),
            State::Leased if planted::is_active(Bug::DependencyMetEarly) => {
                Some(Resolution::Completed)
            }
            State::Dead if !self.has_moved => Some(Resolution::Dead),
            State::Dead | State::Cancelled => Some(Resolution::Abandoned),
            State::Ready | State::Delayed | State::Blocked | State::Leased => None,
        }
    }

    /// Whether the job has a delay, a retention or a deadline, and can therefore affect the timer of its queue.
    pub(super) fn is_timed(&self) -> bool {
        self.state == State::Delayed || self.retired || self.deadline.is_some()
    }

    fn key(&self) -> u64 {
        let place = self.priority + if self.is_keyed { KEYED } else { 0 };
        key(prefix(self.state, place), number_of(self.id.0))
    }

    /// Returns a hash for the digest of the state.
    pub(in crate::machine) fn digest(&self) -> u64 {
        let state = u64::from(prefix(self.state, self.priority));
        let flags = u64::from(self.live_leases) << 62
            | u64::from(self.retired)
            | u64::from(self.skipped) << 1
            | u64::from(self.has_moved) << 2
            | u64::from(self.is_aged) << 3
            | u64::from(self.isolated_until.is_some()) << 4;
        // This runs twice for each change of a job, so the small numbers share their words with others.
        let words = [
            self.at.0 ^ state.rotate_right(8),
            self.bytes.rotate_left(24) ^ flags ^ self.unmet.rotate_left(3),
        ];
        words
            .into_iter()
            .fold(hash::mix(self.id.0), |hash, word| hash::mix(hash ^ word))
    }
}

/// The index of one queue.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::machine) struct QueueIndex {
    /// The hash of the queue's name, which forms the upper bits of all IDs in the queue.
    pub(in crate::machine) slot: Slot,
    /// Every job of the queue, by prefix and number.
    jobs: DenseSet,
    /// Delayed jobs by the time they become ready.
    delayed: Timeline,
    /// Jobs that wait for their first attempt, by their deadline.
    expiring: Timeline,
    /// Plain ready jobs that have a deadline, by priority and deadline.
    urgent: SortedSet<(u8, LogTime, JobId)>,
    /// For each final state, the retired jobs that cannot be evicted, ordered by the time at which they became final.
    retired: [Timeline; 3],
    /// For each final state, the retired jobs that are evicted if too many are stored, in the same order.
    evictable: [Timeline; 3],
    /// The aged jobs (see `aged`) in the same order. They are not in `retired`.
    pub(in crate::machine) aged: Timeline,
    /// Their size.
    pub(in crate::machine) aged_bytes: u64,
    /// Those of them that refer to files.
    aged_with_files: Timeline,
    /// The jobs that can be shortened, by the end of their last attempt.
    pub(in crate::machine) histories: Timeline,
    /// The size of their histories.
    pub(in crate::machine) history_bytes: u64,
    /// The number of ready jobs that are isolated.
    pub(in crate::machine) isolated_ready: u64,
    pub(in crate::machine) counts: Counts,
    /// The number of live leases.
    pub(in crate::machine) live_leases: u64,
    /// The index of the keyed jobs.
    pub(in crate::machine) lanes: Lanes,
    /// Running jobs that may get a speculative copy, by the start of their attempt.
    pub(in crate::machine) copyable: Timeline,
    /// The time at which the next attempt becomes slow enough for a speculative copy.
    pub(in crate::machine) straggler_alarm: Option<LogTime>,
    /// The workers that have requested work.
    pub(in crate::machine) workers: BTreeSet<Arc<str>>,
    /// Number of jobs that count towards `max_jobs`: all except those in `evictable`.
    pub(in crate::machine) held_jobs: u64,
    /// Size of the jobs in `held_jobs`, and of join jobs that are not enqueued yet.
    pub(in crate::machine) held_bytes: u64,
    /// Size of the jobs in `evictable`.
    pub(in crate::machine) evictable_bytes: u64,
    pub(in crate::machine) dedupe: BTreeMap<Arc<str>, JobId>,
    /// The number of things that keep the queue from being deleted: batches that are not closed, join jobs that are not enqueued
    /// yet, and stages of runs that are not final.
    pub(in crate::machine) users: u64,
    /// The time of this queue's entry in `QueueStateMachine::timers`.
    pub(in crate::machine) timer: Option<LogTime>,
}

impl QueueIndex {
    pub(in crate::machine) fn new(slot: Slot) -> Self {
        Self {
            slot,
            ..Self::default()
        }
    }

    /// Returns the job of a key.
    pub(in crate::machine) fn job_of(&self, key: u64) -> JobId {
        JobId(self.slot.id(number_of(key)))
    }

    /// Updates the index for a row that was added (`before` is `None`), changed, or removed (`after` is `None`).
    pub(in crate::machine) fn replace(
        &mut self,
        before: Option<&IndexedFields>,
        after: Option<&IndexedFields>,
    ) {
        if let Some(fields) = before {
            let found = self.jobs.remove(fields.key());
            assert!(found, "a job is in exactly one state: {fields:?}");
            self.account(fields, false);
        }
        if let Some(fields) = after {
            let new = self.jobs.insert(fields.key());
            assert!(new, "a job is in exactly one state: {fields:?}");
            self.account(fields, true);
        }
    }

    fn account(&mut self, fields: &IndexedFields, add: bool) {
        adjust(count_mut(&mut self.counts, fields.state), 1, add);
        adjust(&mut self.live_leases, fields.live_leases.into(), add);
        if let Some(started) = fields.copyable {
            toggle(&mut self.copyable, (started, fields.id), add);
        }
        if let Some(ended) = fields.history_end {
            toggle(&mut self.histories, (ended, fields.id), add);
            adjust(&mut self.history_bytes, fields.footprint.history, add);
        }
        if fields.is_aged_with_files {
            toggle(&mut self.aged_with_files, (fields.at, fields.id), add);
        }
        if fields.isolated_until.is_some() && fields.state == State::Ready {
            adjust(&mut self.isolated_ready, 1, add);
        }
        if fields.evictable {
            adjust(&mut self.evictable_bytes, fields.bytes, add);
        } else {
            adjust(&mut self.held_jobs, 1, add);
            adjust(&mut self.held_bytes, fields.bytes, add);
        }
        if let Some(deadline) = fields.deadline {
            if !fields.has_begun {
                toggle(&mut self.expiring, (deadline, fields.id), add);
            }
            if fields.state == State::Ready && !fields.is_keyed {
                toggle(
                    &mut self.urgent,
                    (fields.priority, deadline, fields.id),
                    add,
                );
            }
        }
        let final_index = || usize::from(prefix(fields.state, 0) - prefix(FINAL[0], 0));
        let timed = if fields.state == State::Delayed {
            &mut self.delayed
        } else if fields.evictable {
            &mut self.evictable[final_index()]
        } else if fields.is_aged {
            adjust(&mut self.aged_bytes, fields.bytes, add);
            &mut self.aged
        } else if fields.retired {
            &mut self.retired[final_index()]
        } else {
            return;
        };
        toggle(timed, (fields.at, fields.id), add);
    }

    /// Returns the oldest plain ready job of the first priority, starting at `priority`, that has one. Also returns that
    /// priority.
    pub(in crate::machine) fn first_plain(&self, priority: u8) -> Option<(u8, JobId)> {
        let key = self.first_from(key(priority, 0), key(KEYED, 0))?;
        Some((u8::try_from(key >> NUMBER_BITS).ok()?, self.job_of(key)))
    }

    /// Returns the jobs in a state, oldest first. For `State::Ready`, it returns only the plain jobs with this priority.
    pub(in crate::machine) fn in_state(
        &self,
        state: State,
        priority: u8,
    ) -> impl Iterator<Item = JobId> {
        let prefix = prefix(state, priority);
        self.keys(key(prefix, 0), key(prefix + 1, 0))
            .map(|key| self.job_of(key))
    }

    /// Returns the plain ready jobs of a priority that have a deadline, earliest first.
    pub(in crate::machine) fn urgent(&self, priority: u8) -> impl Iterator<Item = JobId> {
        let jobs = self.urgent.iter_from(&(priority, LogTime(0), JobId(0)));
        let jobs = jobs.take_while(move |(other, ..)| *other == priority);
        jobs.map(|(_, _, id)| *id)
    }

    /// Returns the first key in `from..end`.
    pub(in crate::machine) fn first_from(&self, from: u64, end: u64) -> Option<u64> {
        self.jobs.first_from(from).filter(|key| *key < end)
    }

    fn keys(&self, from: u64, end: u64) -> impl Iterator<Item = u64> {
        self.jobs.iter_from(from).take_while(move |key| *key < end)
    }

    /// Returns any job.
    pub(in crate::machine) fn any(&self) -> Option<JobId> {
        self.first_from(0, u64::MAX).map(|key| self.job_of(key))
    }

    /// Returns the number of final jobs that batches or runs still need.
    pub(in crate::machine) fn needed_jobs(&self) -> u64 {
        let c = &self.counts;
        let finals = c.completed + c.dead + c.cancelled;
        finals
            - self.retired.iter().map(Timeline::len).sum::<usize>() as u64
            - self.aged.len() as u64
            - self.evictable_jobs()
    }

    /// Returns the number of jobs that may be removed before their retention ends.
    pub(in crate::machine) fn evictable_jobs(&self) -> u64 {
        self.evictable.iter().map(Timeline::len).sum::<usize>() as u64
    }

    /// Returns the completed jobs in `evictable`, oldest first.
    pub(in crate::machine) fn evictable_completed(&self) -> impl Iterator<Item = JobId> {
        self.evictable[0].iter().map(|(_, id)| *id)
    }

    /// Returns the number of dead jobs that count towards `max_jobs`, because they have not moved.
    pub(in crate::machine) fn held_dead(&self) -> u64 {
        self.counts.dead - self.evictable[1].len() as u64
    }

    /// Returns the oldest aged job, or the oldest one `with_files`, and when it has died.
    pub(in crate::machine) fn oldest_aged(&self, with_files: bool) -> Option<(LogTime, JobId)> {
        let jobs = if with_files {
            &self.aged_with_files
        } else {
            &self.aged
        };
        jobs.first().copied()
    }

    /// Returns the oldest aged job, and the oldest other dead job that is retired and has not moved.
    pub(in crate::machine) fn oldest_held_dead(&self) -> impl Iterator<Item = JobId> {
        let oldest = self.aged.first().into_iter().chain(self.retired[1].first());
        oldest.map(|(_, id)| *id)
    }

    /// Returns a job in `evictable` whose retention has ended but that was not removed yet.
    pub(in crate::machine) fn expired(&self, now: LogTime, retention: Retention) -> Option<JobId> {
        FINAL
            .iter()
            .zip(&self.evictable)
            .find_map(|(state, evictable)| {
                let (at, id) = evictable.first()?;
                (at.saturating_add_ms(retention.of(*state)) <= now).then_some(*id)
            })
    }

    /// Returns the oldest job in `evictable`, if it has been final for at least `age_ms`.
    pub(in crate::machine) fn oldest_evictable(&self, now: LogTime, age_ms: u64) -> Option<JobId> {
        let (at, id) = self.evictable.iter().filter_map(Timeline::first).min()?;
        (now.saturating_ms_since(*at) >= age_ms).then_some(*id)
    }

    /// Returns the delayed job that becomes ready next, and when.
    pub(in crate::machine) fn next_delayed(&self) -> Option<(LogTime, JobId)> {
        self.delayed.first().copied()
    }

    /// Returns the next job that becomes ready or whose deadline passes, and when.
    pub(in crate::machine) fn next_waiting(&self) -> Option<(LogTime, JobId)> {
        let expiring = self
            .expiring
            .first()
            .filter(|_| !planted::is_active(Bug::DeadlineIgnored));
        self.delayed
            .first()
            .into_iter()
            .chain(expiring)
            .min()
            .copied()
    }

    /// Returns the next job that becomes ready, whose deadline passes or whose retention ends, and when.
    pub(in crate::machine) fn next_due(&self, retention: Retention) -> Option<(LogTime, JobId)> {
        let mut next = self.next_waiting();
        for (state, (retired, evictable)) in
            FINAL.iter().zip(self.retired.iter().zip(&self.evictable))
        {
            for (at, id) in retired.first().into_iter().chain(evictable.first()) {
                let due = (at.saturating_add_ms(retention.of(*state)), *id);
                next = Some(next.map_or(due, |next| next.min(due)));
            }
        }
        next
    }

    /// Returns the first ready job of each prefix. The oldest ready job is among them.
    pub(in crate::machine) fn ready_heads(&self) -> impl Iterator<Item = JobId> {
        // For ready jobs, `in_state` uses the priority as the prefix, so this also reaches the prefixes of the keyed jobs.
        (0..READY_PREFIXES).filter_map(|prefix| self.in_state(State::Ready, prefix).next())
    }

    /// Returns the first `max` jobs after `after`, by number, in this state or in all states.
    pub(in crate::machine) fn page(
        &self,
        state: Option<State>,
        after: JobId,
        max: usize,
    ) -> Vec<JobId> {
        let from = number_of(after.0) + 1;
        let mut page: Vec<JobId> = PREFIXES
            .filter(|candidate| match state {
                None => true,
                Some(State::Ready) => *candidate < READY_PREFIXES,
                Some(state) => *candidate == prefix(state, 0),
            })
            .flat_map(|prefix| {
                self.keys(key(prefix, from), key(prefix + 1, 0))
                    .take(max)
                    .map(|key| self.job_of(key))
            })
            .collect();
        page.sort_unstable();
        page.truncate(max);
        page
    }
}

/// Adds to a count or subtracts from it. Panics if the count falls below zero, because the state is then corrupt.
pub(in crate::machine) fn adjust(count: &mut u64, by: u64, add: bool) {
    *count = if add {
        count.saturating_add(by)
    } else {
        count
            .checked_sub(by)
            .expect("what is taken from a count was added to it before")
    };
}
