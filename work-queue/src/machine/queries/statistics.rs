//! The statistics of the queues, for metrics. They are not replicated, and snapshots do not contain them.
//!
//! An *event* is anything that is counted, such as an enqueue or the end of an attempt. Each replica reports the events of the
//! entries that it has proposed as the leader. Only the leader reports the current state. The history of the dashboard also needs
//! the events of the other entries, so that it is the same on each replica.
//!
//! If there are too many queues, those of the highest [`Rank`] are reported separately, and the others as one sum.
//!
//! Temporary queues are left out. Their names would create series without end, and their backlog needs no operator.

mod tally;

pub(in crate::machine) use tally::Tally;

use crate::machine::state::rows::{QueueId, count_mut};
use crate::machine::state::store::QueueStateMachine;
use crate::machine::types::{
    AttemptOutcome, BlobStoreView, Counts, Rule, State, WorkerState, limits,
};
use quorate_core::metrics::roster::{Claim, Rank};
use quorate_core::metrics::{Distribution, catalog};
use quorate_core::types::{LogTime, Name};
use std::collections::BTreeMap;
use tally::Counters;

/// A queue whose oldest ready job has this age is overdue. It then has its own series well before an alert needs them.
const OVERDUE_MS: u64 = 60_000;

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
    pub(in crate::machine) fn leased(&mut self, waited_ms: Option<u64>) {
        self.leases += 1;
        if let Some(ms) = waited_ms {
            self.waits.record_ms(ms);
        }
    }

    pub(in crate::machine) fn attempt_ended(&mut self, outcome: AttemptOutcome, ms: u64) {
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

/// The current state of a queue. For several queues, numbers are added up, and ages and shares are the largest.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Backlog {
    pub jobs: Counts,
    /// See [`Counts::depth`].
    pub depth: u64,
    pub bytes: u64,
    /// The time since the oldest job in each state was enqueued. A state without jobs is missing. In a sum, the ready
    /// jobs of paused queues and of those with dead letters are left out, because no worker is expected to take them.
    pub oldest_age_ms: BTreeMap<State, u64>,
    /// The used shares of `max_jobs`, `max_bytes` and `concurrency.max`.
    pub limits_used: [f64; 3],
    /// The workers with a session that are active, on probation, and quarantined.
    pub workers: [u64; 3],
    /// The rules that hold jobs back. A sum has only `Moved` and `DeadLetters`, because it takes too long to find the others.
    pub waiting: Vec<Rule>,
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

/// The statistics of one queue, or of those without their own series.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct QueueStatistics {
    /// `None` stands for the sum.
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
    /// The number of queues that are only part of the sum, and have unfinished jobs or new events.
    pub aggregated_active: u64,
    /// The number of the other queues in the sum.
    pub aggregated_idle: u64,
    /// The name, the current number and the limit of each kind of object. Empty unless this replica leads.
    pub capacity: Vec<(&'static str, usize, usize)>,
    /// `None` unless this replica leads.
    pub blobs: Option<BlobStoreView>,
}

impl QueueStateMachine {
    /// Whether any worker holds a lease.
    pub fn has_running_jobs(&self) -> bool {
        !self.holds.is_empty()
    }

    /// Whether any worker has a session.
    pub fn has_sessions(&self) -> bool {
        !self.sessions.is_empty()
    }

    /// Returns the statistics of up to `queues_max` queues, and the sum of the others. `now` is the log time if this replica
    /// leads. Each call counts as a scrape. The work grows with the queues and workers, and not with the jobs.
    pub fn statistics(&self, now: Option<LogTime>, queues_max: usize) -> Statistics {
        let counters = &mut *self.tally.counters();
        let ranked: Vec<_> = self
            .ordinary_queues()
            .map(|(name, id)| (name, id, self.rank(*id, now, counters)))
            .collect();
        let claims = ranked
            .iter()
            .map(|&(_, key, rank)| Claim { key, rank, size: 1 });
        counters.roster.assign(now, queues_max, claims);
        let mut statistics = Statistics::default();
        let mut others = Backlog::default();
        for &(_, &id, rank) in &ranked {
            if counters.roster.has_seat(&id) {
                continue;
            }
            if rank >= Rank::Active {
                statistics.aggregated_active += 1;
            } else {
                statistics.aggregated_idle += 1;
            }
            if let Some(now) = now {
                self.add_to_sum(id, now, counters, &mut others);
            }
        }
        counters.report_events(|id| self.is_temporary(id));
        let mut rows = BTreeMap::new();
        for &(name, &id, _) in &ranked {
            if counters.roster.has_seat(&id) {
                let row = QueueStatistics {
                    name: Some(name.clone()),
                    activity: counters.reported.get(&id).cloned().unwrap_or_default(),
                    backlog: now.map(|now| self.backlog(id, now)),
                };
                rows.insert(Some(id), row);
            }
        }
        if counters.roster.has_sum() {
            let row = QueueStatistics {
                name: None,
                activity: counters.sum.clone(),
                backlog: now
                    .filter(|_| counters.roster.is_exceeded())
                    .map(|_| others),
            };
            rows.insert(None, row);
        }
        if let Some(now) = now {
            // No row has the key of a temporary queue.
            let key = |id| (counters.roster.has_seat(&id) || self.is_temporary(id)).then_some(id);
            self.add_workers(key, &mut rows);
            statistics.blobs = Some(self.blob_store_view(&[], now));
            statistics.capacity = self.used_capacity();
        }
        statistics.queues = rows.into_values().collect();
        statistics
    }

    /// Counts the workers with a session in the row that `key` names for each of their queues.
    fn add_workers(
        &self,
        key: impl Fn(QueueId) -> Option<QueueId>,
        rows: &mut BTreeMap<Option<QueueId>, QueueStatistics>,
    ) {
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
    }

    fn used_capacity(&self) -> Vec<(&'static str, usize, usize)> {
        vec![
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
        ]
    }

    /// Returns how much a queue needs its own series.
    fn rank(&self, id: QueueId, now: Option<LogTime>, counters: &Counters) -> Rank {
        let index = self.index(id);
        let counts = index.counts;
        let needs_workers = self.needs_workers(id);
        let is_overdue = now
            .zip(index.ready_heads().min())
            .is_some_and(|(now, oldest)| {
                now.saturating_ms_since(self.job(oldest).enqueued) >= OVERDUE_MS
            });
        if self.has_moved_backlog(id) || (needs_workers && is_overdue) {
            Rank::Troubled
        } else if counts.leased > 0 || (needs_workers && counts.ready > 0) {
            Rank::Busy
        } else if counts.unfinished() > 0 || counters.unreported.contains_key(&id) {
            Rank::Active
        } else if counts.dead > 0 || !index.workers.is_empty() {
            Rank::Quiet
        } else {
            Rank::Idle
        }
    }

    /// Whether workers are expected to take the ready jobs of a queue.
    fn needs_workers(&self, id: QueueId) -> bool {
        !self.queue(id).paused && !self.has_dead_letters(id)
    }

    /// Whether the rule `Moved` holds jobs of a queue back.
    fn has_moved_backlog(&self, id: QueueId) -> bool {
        self.queue(id).moved_to.is_some() && self.index(id).counts.waiting() > 0
    }

    /// Whether dead letters are ready in a queue that has never had a worker.
    fn has_dead_letters(&self, id: QueueId) -> bool {
        self.queue(id).last_request.is_none()
            && self.index(id).counts.ready > 0
            && self.is_dead_letter_queue(id)
    }

    fn backlog(&self, id: QueueId, now: LogTime) -> Backlog {
        let reasons = self.queue_waiting(id, now);
        let mut backlog = Backlog {
            waiting: reasons.iter().map(|reason| reason.rule).collect(),
            ..Backlog::default()
        };
        // Alert rules that do not know moves exempt paused queues.
        if self.has_moved_backlog(id) {
            backlog.waiting.push(Rule::Paused);
        }
        self.add_backlog(id, now, true, &mut backlog);
        backlog
    }

    /// Adds a queue to the sum. Alerts cannot tell the queues in it apart, so this leaves out what they would exempt.
    fn add_to_sum(&self, id: QueueId, now: LogTime, counters: &Counters, sum: &mut Backlog) {
        self.add_backlog(id, now, self.needs_workers(id), sum);
        // A move waits for running jobs, and cancels those that it has copied.
        let events = counters.unreported.get(&id);
        let is_moving = self.index(id).counts.leased > 0
            || events.is_some_and(|events| events.finished.cancelled > 0);
        for (rule, applies) in [
            (Rule::Moved, self.has_moved_backlog(id) && !is_moving),
            (Rule::DeadLetters, self.has_dead_letters(id)),
        ] {
            if applies && !sum.waiting.contains(&rule) {
                sum.waiting.push(rule);
            }
        }
    }

    /// Returns the counts of events of the first `queues_max` queues in the order of their names.
    pub fn flows(&self, queues_max: usize) -> BTreeMap<Name, Flow> {
        let counters = self.tally.counters();
        let flow = |(name, id): (&Name, &QueueId)| {
            let all = counters.all_of(*id);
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

    fn add_backlog(&self, id: QueueId, now: LogTime, has_ready_age: bool, backlog: &mut Backlog) {
        let (queue, index) = (self.queue(id), self.index(id));
        let settings = &queue.settings;
        backlog.depth += index.counts.depth(queue.paused, settings);
        let (counted_jobs, counted_bytes) = self.counted(id);
        backlog.bytes += counted_bytes;
        for (state, count) in index.counts.by_state() {
            *count_mut(&mut backlog.jobs, state) += count;
            let oldest = match state {
                _ if count == 0 => None,
                State::Completed | State::Cancelled => None,
                State::Ready => index.ready_heads().min().filter(|_| has_ready_age),
                state => index.in_state(state, 0).next(),
            };
            if let Some(job) = oldest {
                let age_ms = backlog.oldest_age_ms.entry(state).or_default();
                *age_ms = now.saturating_ms_since(self.job(job).enqueued).max(*age_ms);
            }
        }
        let used = [
            (counted_jobs, settings.max_jobs),
            (counted_bytes, settings.max_bytes),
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
