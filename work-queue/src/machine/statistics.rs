//! The statistics of the queues, for metrics. They are not replicated, and snapshots do not contain them.
//!
//! An *event* is anything that is counted, such as an enqueue or the end of an attempt. Each replica reports the events of the
//! entries that it has proposed as the leader. Only the leader reports the current state. The history of the dashboard also needs
//! the events of the other entries, so that it is the same on each replica.
//!
//! Temporary queues are left out. Their names would create series without end, and their backlog needs no operator.

use super::rows::{QueueId, count_mut};
use super::store::QueueStateMachine;
use super::types::{AttemptOutcome, BlobStoreView, Counts, Rule, State, WorkerState, limits};
use quorate_core::metrics::{Distribution, catalog};
use quorate_core::types::{LogTime, Name};
use std::collections::BTreeMap;

/// The events of a queue that this replica has counted.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Activity {
    pub enqueued: u64,
    pub leases: u64,
    /// The ended attempts, in the order of [`Self::OUTCOMES`].
    pub attempts: [u64; Self::OUTCOMES.len()],
    /// The jobs that have reached each final state.
    pub finished: Counts,
    /// The seconds for which jobs were ready before their lease.
    pub waits: Distribution,
    /// The seconds for which leases lasted.
    pub lease_times: Distribution,
    /// The same for the attempts that completed their jobs.
    pub run_times: Distribution,
}

impl Default for Activity {
    fn default() -> Self {
        let empty = Distribution::new(catalog::JOB_SECONDS);
        Self {
            enqueued: 0,
            leases: 0,
            attempts: Default::default(),
            finished: Counts::default(),
            waits: empty,
            lease_times: empty,
            run_times: empty,
        }
    }
}

impl Activity {
    /// The outcomes of attempts.
    pub const OUTCOMES: [AttemptOutcome; 7] = [
        AttemptOutcome::Completed,
        AttemptOutcome::Failed,
        AttemptOutcome::Lost,
        AttemptOutcome::Released,
        AttemptOutcome::Unclaimed,
        AttemptOutcome::Stalled,
        AttemptOutcome::Cancelled,
    ];

    /// Counts a lease. A speculative copy has not waited.
    pub(super) fn leased(&mut self, waited_ms: Option<u64>) {
        self.leases += 1;
        if let Some(ms) = waited_ms {
            self.waits.record_ms(ms);
        }
    }

    pub(super) fn attempt_ended(&mut self, outcome: AttemptOutcome, ms: u64) {
        if let Some(at) = Self::OUTCOMES.iter().position(|it| *it == outcome) {
            self.attempts[at] += 1;
        }
        self.lease_times.record_ms(ms);
        if outcome == AttemptOutcome::Completed {
            self.run_times.record_ms(ms);
        }
    }

    fn merge(&mut self, other: &Self) {
        self.enqueued += other.enqueued;
        self.leases += other.leases;
        for (count, other) in self.attempts.iter_mut().zip(other.attempts) {
            *count += other;
        }
        self.finished.completed += other.finished.completed;
        self.finished.dead += other.finished.dead;
        self.finished.cancelled += other.finished.cancelled;
        self.waits.merge(&other.waits);
        self.lease_times.merge(&other.lease_times);
        self.run_times.merge(&other.run_times);
    }
}

/// Counts the events of all queues.
#[derive(Debug, Default)]
pub(super) struct Tally {
    /// Whether this replica has proposed the entry that is being applied.
    pub(super) is_counting: bool,
    queues: BTreeMap<QueueId, Activity>,
    /// The events of the entries that other replicas have proposed.
    followed: BTreeMap<QueueId, Activity>,
    /// The events of deleted queues, without which the total would decrease.
    deleted: Activity,
}

impl Tally {
    /// Returns the counters for the entry that is being applied.
    pub(super) fn of(&mut self, queue: QueueId) -> &mut Activity {
        let queues = match self.is_counting {
            true => &mut self.queues,
            false => &mut self.followed,
        };
        queues.entry(queue).or_default()
    }

    pub(super) fn forget_queue(&mut self, queue: QueueId, is_temporary: bool) {
        self.followed.remove(&queue);
        if let Some(activity) = self.queues.remove(&queue)
            && !is_temporary
        {
            self.deleted.merge(&activity);
        }
    }
}

/// The current state of a queue. For several queues, numbers are added up, and ages and shares are the largest.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Backlog {
    pub jobs: Counts,
    /// See [`Counts::depth`].
    pub depth: u64,
    pub bytes: u64,
    /// The time since the oldest job in each state was enqueued. A state without jobs is missing.
    pub oldest_age_ms: BTreeMap<State, u64>,
    /// The used shares of `max_jobs`, `max_bytes` and `concurrency.max`.
    pub limits_used: [f64; 3],
    /// The workers with a session that are active, on probation, and quarantined.
    pub workers: [u64; 3],
    /// The rules that hold jobs back. `None` for several queues, because it takes too long to find them.
    pub waiting: Option<Vec<Rule>>,
}

/// The events of a queue in all entries that this replica has applied since it started or received a snapshot.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Flow {
    pub enqueued: u64,
    pub completed: u64,
    /// The attempts that failed, stalled or were lost.
    pub failed: u64,
    /// The total duration of the attempts that completed their jobs.
    pub run_ms: u64,
}

/// The statistics of one queue, or of all queues together.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct QueueStatistics {
    /// `None` stands for all queues.
    pub name: Option<Name>,
    pub activity: Activity,
    /// `None` unless this replica leads.
    pub backlog: Option<Backlog>,
}

/// The statistics of a replica.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Statistics {
    pub queues: Vec<QueueStatistics>,
    /// The name, the current number and the limit of each kind of object. Empty unless this replica leads.
    pub capacity: Vec<(&'static str, usize, usize)>,
    /// `None` unless this replica leads.
    pub blobs: Option<BlobStoreView>,
}

impl QueueStateMachine {
    /// Returns the statistics of each queue, or their totals if there are more than `queues_max`. `now` is the log time if this
    /// replica leads. The work grows with the queues and workers, and not with the jobs.
    pub fn statistics(&self, now: Option<LogTime>, queues_max: usize) -> Statistics {
        let is_total = self.ordinary_queue_count() > queues_max;
        let mut rows = BTreeMap::new();
        // No row has the key of a temporary queue.
        let key = |id: QueueId| (!is_total || self.is_temporary(id)).then_some(id);
        for (name, &id) in self.ordinary_queues() {
            let row = rows.entry(key(id)).or_insert_with(|| QueueStatistics {
                name: (!is_total).then(|| name.clone()),
                activity: Activity::default(),
                backlog: None,
            });
            if let Some(now) = now {
                let backlog = row.backlog.get_or_insert_default();
                self.add_backlog(id, now, backlog);
                let reasons = (!is_total).then(|| self.queue_waiting(id, now));
                backlog.waiting = reasons.map(|all| all.iter().map(|it| it.rule).collect());
            }
        }
        let activities = self.tally.queues.iter().map(|(id, it)| (key(*id), it));
        for (key, activity) in activities.chain([(None, &self.tally.deleted)]) {
            if let Some(row) = rows.get_mut(&key) {
                row.activity.merge(activity);
            }
        }
        let mut capacity = Vec::new();
        if now.is_some() {
            let workers = self.workers.iter().filter(|(_, it)| it.sessions > 0);
            for (id, record) in workers.flat_map(|(_, worker)| &worker.queues) {
                if let Some(backlog) = rows.get_mut(&key(*id)).and_then(|it| it.backlog.as_mut()) {
                    backlog.workers[match record.state {
                        WorkerState::Active => 0,
                        WorkerState::Probation => 1,
                        WorkerState::Quarantined => 2,
                    }] += 1;
                }
            }
            capacity = vec![
                ("queues", self.ordinary_queue_count(), self.capacity.queues),
                ("sessions", self.sessions.len(), self.capacity.sessions),
                ("batches", self.batches.len(), self.capacity.batches),
                ("schedules", self.schedules.len(), limits::SCHEDULES_MAX),
                (
                    "pipelines",
                    self.pipelines.versions.len(),
                    limits::PIPELINES_MAX,
                ),
                ("runs", self.pipelines.runs.len(), limits::RUNS_MAX),
                (
                    "unused_folders",
                    self.folders.rows.len(),
                    self.capacity.unused_folders,
                ),
            ];
        }
        let queues = rows.into_values().collect();
        let blobs = now.map(|now| self.blob_store_view(&[], now));
        Statistics {
            queues,
            capacity,
            blobs,
        }
    }

    /// Returns the counts of events of the first `queues_max` queues in the order of their names.
    pub fn flows(&self, queues_max: usize) -> BTreeMap<Name, Flow> {
        let flow = |(name, id): (&Name, &QueueId)| {
            let mut all = Activity::default();
            let counted = [&self.tally.queues, &self.tally.followed];
            counted
                .iter()
                .filter_map(|it| it.get(id))
                .for_each(|it| all.merge(it));
            let [completed, failed, lost, _, _, stalled, _] = all.attempts;
            let flow = Flow {
                enqueued: all.enqueued,
                completed,
                failed: failed + lost + stalled,
                run_ms: (all.run_times.sum() * 1000.0) as u64,
            };
            (name.clone(), flow)
        };
        self.ordinary_queues().take(queues_max).map(flow).collect()
    }

    fn ordinary_queues(&self) -> impl Iterator<Item = (&Name, &QueueId)> {
        self.names.iter().filter(|(_, id)| !self.is_temporary(**id))
    }

    fn add_backlog(&self, id: QueueId, now: LogTime, backlog: &mut Backlog) {
        let (queue, index) = (self.queue(id), self.index(id));
        let settings = &queue.settings;
        backlog.depth += index.counts.depth(queue.paused, settings);
        backlog.bytes += index.held_bytes;
        for (state, count) in index.counts.by_state() {
            *count_mut(&mut backlog.jobs, state) += count;
            let oldest = match state {
                _ if count == 0 => None,
                State::Completed | State::Cancelled => None,
                State::Ready => index.ready_heads().min(),
                state => index.in_state(state, 0).next(),
            };
            if let Some(job) = oldest {
                let age_ms = backlog.oldest_age_ms.entry(state).or_default();
                *age_ms = now.saturating_ms_since(self.job(job).enqueued).max(*age_ms);
            }
        }
        let used = [
            (index.held_jobs, settings.max_jobs),
            (index.held_bytes, settings.max_bytes),
            (
                index.live_leases,
                settings.concurrency.max.map_or(0, u64::from),
            ),
        ];
        for (share, (used, limit)) in backlog.limits_used.iter_mut().zip(used) {
            if limit > 0 {
                *share = share.max(used as f64 / limit as f64);
            }
        }
    }
}
