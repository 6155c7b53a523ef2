//! The last changes of jobs, and the queries that wait for changes.
//!
//! Each change has a number, its *revision*, which is the same on all replicas. Each replica stores the changes that it has
//! applied, so that an event stream can continue after a change of leader.
//!
//! One ring buffer contains the changes of all queues, so busy queues overwrite the changes of others. To detect whether a client
//! has missed any, each change names the previous revision of its queue, and each job counts its changes.

use crate::machine::planted::{self, Bug};
use crate::machine::state::rows::{Job, QueueId};
use crate::machine::state::store::QueueStateMachine;
use crate::machine::types::{
    EventKind, JobChange, JobId, Position, Query, QueueEvent, State, Subject, limits,
};
use quorate_core::error::Error;
use quorate_core::types::{FencingToken, LogTime};
use std::collections::{BTreeMap, VecDeque};

/// Returns the position of an event. It contains a revision and, in its lowest byte, the number of changes of the job.
fn position(revision: u64, changes: u8) -> Position {
    Position(revision << 8 | u64::from(changes))
}

#[derive(Debug)]
struct Change {
    revision: u64,
    /// The revision of the previous change in the same queue.
    previous: u64,
    job: JobId,
    at: LogTime,
    queue: QueueId,
    state: State,
    changes: u8,
    attempts: u16,
}

impl Change {
    fn event(&self) -> QueueEvent {
        let change = JobChange {
            job: self.job,
            state: self.state,
            attempts: self.attempts.into(),
            at: self.at,
        };
        QueueEvent {
            position: position(self.revision, self.changes),
            kind: EventKind::Job(change),
        }
    }
}

/// The changes that this replica has applied.
#[derive(Debug, Default)]
pub(in crate::machine) struct History {
    ring: VecDeque<Change>,
    /// The revision of the state from which this replica started.
    start: u64,
    /// The last revision of each queue that has changed since `start`.
    last: BTreeMap<QueueId, u64>,
    /// The revision before the last log entry.
    entry: u64,
    /// The IDs of the batches and runs that the last log entry has changed.
    others: Vec<u64>,
}

impl History {
    /// Returns an empty history that starts after this revision.
    pub(in crate::machine) fn after(revision: u64) -> Self {
        Self {
            start: revision,
            ..Self::default()
        }
    }

    /// Begins a log entry. The revision is raised to the counter of fencing tokens. That counter starts from the wall-clock time,
    /// so a recreated cluster does not reuse the revisions of the old one.
    pub(in crate::machine) fn begin_entry(&mut self, revision: &mut u64, counter: FencingToken) {
        if *revision == 0 {
            *self = Self::after(counter.0);
        }
        *revision = counter.0.max(*revision);
        self.entry = *revision;
        self.others.clear();
    }

    /// Records the new state of a job at the next revision.
    pub(in crate::machine) fn record(
        &mut self,
        revision: &mut u64,
        at: LogTime,
        id: JobId,
        job: &Job,
    ) {
        *revision += 1;
        if self.ring.is_empty() {
            self.ring.reserve_exact(limits::EVENTS_KEPT_MAX);
        } else if self.ring.len() == limits::EVENTS_KEPT_MAX {
            self.ring.drain(..1);
        }
        self.ring.push_back(Change {
            revision: *revision,
            previous: std::mem::replace(
                self.last.entry(job.queue).or_insert(self.start),
                *revision,
            ),
            job: id,
            at,
            queue: job.queue,
            state: job.state,
            changes: job.changes,
            attempts: u16::try_from(job.attempts()).unwrap_or(u16::MAX),
        });
    }

    /// Records that the current log entry has changed the batch or run with this ID, so that the queries that wait for it wake
    /// up.
    pub(in crate::machine) fn changed(&mut self, id: u64) {
        if self.others.last() != Some(&id) {
            self.others.push(id);
        }
    }

    pub(in crate::machine) fn forget_queue(&mut self, queue: QueueId) {
        self.last.remove(&queue);
    }

    /// Returns the IDs of the jobs, queues, batches and runs that the last log entry has changed. Waiting queries use them as keys.
    pub(in crate::machine) fn changed_keys(&self) -> impl Iterator<Item = u64> {
        let jobs = self
            .since(self.entry)
            .flat_map(|change| [change.job.0, change.queue.0.into()]);
        jobs.chain(self.others.iter().copied())
    }

    fn since(&self, revision: u64) -> impl Iterator<Item = &Change> {
        let first = self
            .ring
            .partition_point(|change| change.revision <= revision);
        self.ring.range(first..)
    }

    fn last_of(&self, queue: QueueId) -> u64 {
        self.last.get(&queue).copied().unwrap_or(self.start)
    }

    /// Returns the next changes of a queue, or `None` if some are missing.
    fn of_queue(&self, queue: QueueId, after: u64, max: usize) -> Option<Vec<QueueEvent>> {
        if self.last_of(queue) <= after {
            return Some(Vec::new());
        }
        let mut changes = self
            .since(after)
            .filter(|change| change.queue == queue)
            .peekable();
        let is_complete = changes.peek()?.previous <= after;
        is_complete.then(|| changes.take(max).map(Change::event).collect())
    }

    /// Returns the next changes of a job, or `None` if some may be missing.
    fn of_job(&self, id: JobId, job: &Job, after: Position, max: usize) -> Option<Vec<QueueEvent>> {
        let (revision, seen) = (after.0 >> 8, after.0 & 0xff);
        // The count stops at 255, and then no longer shows how many changes the client has missed.
        let is_counted = job.changes < u8::MAX;
        if is_counted && seen == u64::from(job.changes) {
            return Some(Vec::new());
        }
        let mut changes = self.since(revision).filter(|change| change.job == id);
        let events = Vec::from_iter(changes.by_ref().take(max).map(Change::event));
        let stored = (events.len() + changes.count()) as u64;
        let are_all = is_counted && seen + stored == u64::from(job.changes);
        (self.has_all_after(revision) || are_all).then_some(events)
    }

    /// Whether the ring certainly contains all changes after a revision.
    fn has_all_after(&self, revision: u64) -> bool {
        match self.ring.len() == limits::EVENTS_KEPT_MAX {
            true => revision + 1 >= self.ring[0].revision,
            false => revision >= self.start,
        }
    }
}

impl QueueStateMachine {
    /// Returns the events after a position, and the position at which the next query continues. The latter is `None` if no event
    /// can follow.
    pub(in crate::machine) fn events(
        &self,
        subject: &Subject,
        after: Option<Position>,
    ) -> Result<(Vec<QueueEvent>, Option<Position>), Error> {
        let (queue, job) = match subject {
            Subject::Queue(name) => (self.queue_id(name)?, None),
            Subject::Job(id) => {
                let job = self.existing_job(*id)?;
                (job.queue, Some((*id, job)))
            }
        };
        let revisions = self.queue(queue).first_revision..=self.header.revision;
        let known = after.filter(|after| revisions.contains(&(after.0 >> 8)));
        let max = subject.page_max();
        let events = known.and_then(|after| match job {
            None => self.history.of_queue(queue, after.0 >> 8, max),
            Some((id, job)) => self.history.of_job(id, job, after, max),
        });
        let now = position(self.header.revision, job.map_or(0, |(_, job)| job.changes));
        let events = events.unwrap_or_else(|| {
            let event = |position, kind| QueueEvent { position, kind };
            let Some((id, job)) = job else {
                return vec![event(
                    now,
                    after.map_or(EventKind::Start, |_| EventKind::Reset),
                )];
            };
            let present = EventKind::Job(JobChange {
                job: id,
                state: job.state,
                attempts: job.attempts(),
                at: match job.state {
                    State::Delayed => job.delayed_since(),
                    _ => job.at,
                },
            });
            // The reset keeps the old position, so that a client that disconnects right after it still receives the state of its job.
            let reset = after.map(|after| event(after, EventKind::Reset));
            reset.into_iter().chain([event(now, present)]).collect()
        });
        // A dead job can be retried, unless it has moved to a dead-letter queue.
        let has_ended = job.is_some_and(|(_, job)| {
            matches!(job.state, State::Completed | State::Cancelled) || job.moved_to().is_some()
        });
        let rest = events.get(max - 1).map(|last| last.position);
        Ok((events, rest.or((!has_ended).then_some(now))))
    }

    /// Returns the ID of the job, batch, run or queue whose change a query waits for, or `None` if the query can be answered now.
    pub(in crate::machine) fn awaited(&self, query: &Query) -> Option<u64> {
        match query {
            Query::WaitJob { job, .. } => (!self.jobs.get(job)?.state.is_final()).then_some(job.0),
            Query::WaitBatch { batch, counts, .. } => {
                let row = self.batches.get(batch)?;
                let is_same = counts.is_none_or(|counts| counts == row.counts)
                    && !planted::is_active(Bug::BatchWaitEndsEarly);
                (is_same && !row.state.is_final()).then_some(batch.0)
            }
            Query::Run {
                pipeline,
                run,
                revision,
                ..
            } => {
                let row = self.existing_run(pipeline, *run).ok()?;
                let is_same = revision.is_none_or(|revision| revision == row.revision);
                (is_same && row.finished.is_none()).then_some(run.0)
            }
            Query::Events { subject, after, .. } => {
                let key = match subject {
                    Subject::Queue(name) => self.names.get(name)?.0.into(),
                    Subject::Job(job) => job.0,
                };
                let (events, next) = self.events(subject, *after).ok()?;
                (events.is_empty() && next.is_some()).then_some(key)
            }
            _ => None,
        }
    }
}
