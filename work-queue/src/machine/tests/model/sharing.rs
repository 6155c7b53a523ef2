//! The part of the naive model that covers limits, fairness, resources, quarantine and speculative copies.

use super::super::*;
use super::naive::{Expected, ModelJob, Naive, Try};
use super::steps::resources;
use std::collections::BTreeMap;

type Key = Option<Arc<str>>;

/// The state of a queue for these rules.
#[derive(Clone, Debug, Default)]
pub(super) struct Shares {
    /// The starts of attempts since the rate was set, with their concurrency keys.
    pub(super) starts: Vec<(u64, Key)>,
    /// For a job that could have started, the number of jobs that each other fairness key has started in its place.
    pub(super) passed: BTreeMap<(JobId, Key), u32>,
    pub(super) workers: BTreeMap<usize, Record>,
    pub(super) durations: Vec<u64>,
    /// The number of copies that may start.
    pub(super) credit: f64,
}

/// The record of a worker in a queue.
#[derive(Clone, Debug, Default)]
pub(super) struct Record {
    pub(super) state: WorkerState,
    pub(super) until: Option<u64>,
    pub(super) cleared: u64,
    streak: u32,
    strikes: u32,
    suspect_until: u64,
}

fn is_fault(attempt: &Try) -> bool {
    use AttemptOutcome::{Failed, Lost, Stalled};
    matches!(attempt.outcome, Some(Failed | Lost | Stalled))
}

fn gpus(resources: &Resources) -> u64 {
    resources.quantities().map(|(_, amount)| amount).sum()
}

impl Naive {
    /// Returns the attempts that have not ended.
    pub(super) fn running(&self) -> impl Iterator<Item = (&ModelJob, &Try)> {
        let all = self
            .jobs
            .iter()
            .flat_map(|job| job.tries.iter().map(move |one| (job, one)));
        all.filter(|(_, one)| one.outcome.is_none())
    }

    /// Returns whether a limit on concurrency holds a job back, and whether a rate does.
    pub(super) fn is_limited(&self, job: &ModelJob) -> (bool, bool) {
        let (row, key) = (&self.queues[&job.queue], &job.new.sharing().concurrency_key);
        let Settings {
            concurrency, rate, ..
        } = row.settings;
        let is_full = |limit: Option<u32>, counts: &dyn Fn(&Key) -> bool| {
            let running = self.running().filter(|(other, _)| {
                other.queue == job.queue && counts(&other.new.sharing().concurrency_key)
            });
            limit.is_some_and(|limit| running.count() >= limit as usize)
        };
        // Each interval of t seconds contains at most 2 + t starts.
        let is_empty = |rate: Option<f64>, counts: &dyn Fn(&Key) -> bool| {
            let starts = row
                .shares
                .starts
                .iter()
                .rev()
                .filter(|(_, key)| counts(key));
            rate.is_some()
                && (2..)
                    .zip(starts)
                    .any(|(count, (at, _))| count * 1_000 > 2_000 + self.now - at)
        };
        let has_key = |other: &Key| other == key;
        (
            is_full(concurrency.max, &|_| true)
                || (key.is_some() && is_full(concurrency.per_key, &has_key)),
            is_empty(rate.per_second, &|_| true)
                || (key.is_some() && is_empty(rate.per_key.per_second, &has_key)),
        )
    }

    /// Whether a worker has the resources of a job free.
    fn fits(&self, job: &ModelJob, worker: usize) -> bool {
        let own = self.running().filter(|(_, one)| one.worker == worker);
        let used: u64 = own.map(|(job, _)| gpus(&job.new.sharing().requires)).sum();
        let required = gpus(&job.new.sharing().requires);
        // Only the first worker has two, and the labels that these jobs also require.
        required == 0 || used + required <= gpus(&resources(worker))
    }

    fn can_run(&self, job: &ModelJob, worker: usize) -> bool {
        self.fits(job, worker) && self.is_limited(job) == (false, false)
    }

    /// Returns the rule that keeps all workers of its queue from running a job, if resources or quarantines do.
    pub(super) fn lacks_worker(&self, job: &ModelJob) -> Option<Rule> {
        let required = gpus(&job.new.sharing().requires);
        let workers = self.queues[&job.queue].shares.workers.iter();
        let (quarantined, others): (Vec<_>, Vec<_>) = workers
            .filter(|(worker, _)| required <= gpus(&resources(**worker)))
            .partition(|(_, record)| record.state == WorkerState::Quarantined);
        let is_present = |worker| self.sessions.iter().any(|it| self.workers[it] == worker);
        let (free, busy): (Vec<_>, Vec<_>) = others
            .into_iter()
            .map(|(worker, _)| *worker)
            .partition(|worker| self.fits(job, *worker));
        if free.into_iter().any(is_present) {
            None
        } else if busy.is_empty() && !quarantined.is_empty() {
            Some(Rule::Quarantine)
        } else {
            (required > 0).then_some(Rule::Resources)
        }
    }

    /// Whether probation or a series of failures keeps a worker that provides the resources of a job from leasing it.
    pub(super) fn has_restricted_worker(&self, job: &ModelJob) -> bool {
        let required = gpus(&job.new.sharing().requires);
        let mut workers = self.queues[&job.queue].shares.workers.iter();
        workers.any(|(&worker, record)| {
            let running = |is_own| {
                self.running().any(|(other, one)| {
                    other.queue == job.queue && (one.worker == worker) == is_own
                })
            };
            let has_failed = job
                .tries
                .last()
                .is_some_and(|last| last.worker == worker && is_fault(last));
            let leaves = self.now < record.suspect_until && running(false) && has_failed;
            record.state != WorkerState::Quarantined
                && required <= gpus(&resources(worker))
                && (leaves || (record.state == WorkerState::Probation && running(true)))
        })
    }

    /// Returns the ready jobs that compete with a job for its workers: they have the same priority and requirements, and are
    /// neither held back by a limit nor behind a job with their concurrency key.
    pub(super) fn rivals(&self, job: &ModelJob) -> Vec<&ModelJob> {
        let mut rivals = self.order(job.queue, |other| {
            (other.new.priority, &other.new.sharing().requires)
                == (job.new.priority, &job.new.sharing().requires)
                && self.is_limited(other) == (false, false)
        });
        let mut seen = std::collections::BTreeSet::new();
        rivals.retain(|other| {
            let key = other.new.sharing().concurrency_key.clone();
            key.is_none() || seen.insert(key)
        });
        rivals
    }

    /// Returns the ready jobs that a worker can run and that are not behind a job with the same concurrency key, in their order.
    fn eligible(&self, queue: usize, worker: usize) -> Vec<&ModelJob> {
        let mut eligible: Vec<&ModelJob> = Vec::new();
        for job in self.order(queue, |job| self.can_run(job, worker)) {
            let lane = |job: &ModelJob| {
                let sharing = job.new.sharing();
                (
                    job.new.priority,
                    sharing.concurrency_key.clone(),
                    sharing.requires.clone(),
                )
            };
            if lane(job).1.is_none() || eligible.iter().all(|other| lane(other) != lane(job)) {
                eligible.push(job);
            }
        }
        eligible
    }

    /// Returns what a worker may receive next. With weighted fairness, there is one choice for each key.
    pub(super) fn choices(&self, queue: usize, worker: usize) -> Vec<Option<JobId>> {
        let next = self.next_in_line(queue, worker).into_iter();
        next.map(|id| id.filter(|id| self.may_add(worker, *id)))
            .collect()
    }

    fn next_in_line(&self, queue: usize, worker: usize) -> Vec<Option<JobId>> {
        let row = &self.queues[&queue];
        let record = row.shares.workers.get(&worker).cloned().unwrap_or_default();
        let running = |is_own| {
            self.running()
                .any(|(job, one)| job.queue == queue && (one.worker == worker) == is_own)
        };
        if row.paused
            || record.state == WorkerState::Quarantined
            || (record.state == WorkerState::Probation && running(true))
        {
            return vec![None];
        }
        let is_suspect = self.now < record.suspect_until;
        let mut firsts: Vec<&ModelJob> = Vec::new();
        for job in self.eligible(queue, worker) {
            let is_other_key = |other: &&ModelJob| {
                row.settings.fairness == Fairness::Weighted
                    && other.new.priority == job.new.priority
                    && other.new.sharing().fairness_key != job.new.sharing().fairness_key
            };
            if firsts.iter().all(is_other_key) {
                firsts.push(job);
            }
        }
        if firsts.is_empty() {
            let may_copy = |job: &&ModelJob| {
                let last = job.tries.last();
                (job.queue, job.state, job.is_copied) == (queue, State::Leased, false)
                    && last.is_some_and(|last| {
                        last.is_straggler && last.revoking.is_none() && last.worker != worker
                    })
                    && self.can_run(job, worker)
            };
            let oldest = self
                .jobs
                .iter()
                .filter(may_copy)
                .map(|job| (job.at, job.id))
                .min();
            let may =
                row.shares.credit >= 1.0 && !is_suspect && record.state == WorkerState::Active;
            return vec![oldest.filter(|_| may).map(|(_, id)| id)];
        }
        let leaves = |job: &ModelJob| {
            is_suspect
                && running(false)
                && job
                    .tries
                    .last()
                    .is_some_and(|last| last.worker == worker && is_fault(last))
        };
        firsts
            .into_iter()
            .map(|job| Some(job.id).filter(|_| !leaves(job)))
            .collect()
    }

    /// Records that a worker is about to receive a job, and checks the bound of fairness.
    pub(super) fn start(&mut self, id: JobId, worker: usize) {
        let job = self.job(id).unwrap().clone();
        let (sharing, is_copy) = (job.new.sharing(), job.state == State::Leased);
        let flow = |job: &ModelJob| (job.new.priority, job.new.sharing().fairness_key.clone());
        let own = Vec::from_iter(
            self.jobs
                .iter()
                .filter(|other| flow(other) == flow(&job))
                .map(|job| job.id),
        );
        let others = self.eligible(job.queue, worker).into_iter();
        let others = Vec::from_iter(
            others
                .filter(|other| other.new.priority == job.new.priority)
                .map(|job| job.id),
        );
        let now = self.now;
        let row = self.queue(job.queue);
        row.shares
            .starts
            .push((now, sharing.concurrency_key.clone()));
        if let Some(speculation) = row.settings.speculation {
            row.shares.credit =
                (row.shares.credit + if is_copy { -1.0 } else { speculation.budget }).min(10.0);
        }
        if row.settings.fairness == Fairness::Weighted && !is_copy {
            row.shares
                .passed
                .retain(|(other, _), _| !own.contains(other));
            for other in others.into_iter().filter(|other| !own.contains(other)) {
                let passed = row
                    .shares
                    .passed
                    .entry((other, sharing.fairness_key.clone()))
                    .or_default();
                *passed += 1;
                assert!(
                    *passed <= sharing.weight.unwrap_or(1),
                    "a key has one turn while another one waits (P20)"
                );
            }
        }
    }

    /// Updates the records of the workers after an attempt has ended.
    pub(super) fn judge(&mut self, id: JobId, n: usize) {
        let (now, job) = (self.now, self.job(id).unwrap().clone());
        let (own, row) = (&job.tries[n], self.queue(job.queue));
        let (rule, workers) = (row.settings.quarantine, &mut row.shares.workers);
        let quarantine = |record: &mut Record| {
            if let Some(rule) = rule {
                (record.state, record.until) =
                    (WorkerState::Quarantined, Some(now + rule.duration_ms));
            }
        };
        let record = workers.entry(own.worker).or_default();
        if is_fault(own) {
            record.streak += 1;
            if let Some(rule) = rule.filter(|rule| record.streak >= rule.failures) {
                record.suspect_until = now + rule.duration_ms;
            }
            if record.state == WorkerState::Probation {
                quarantine(record);
            }
        }
        if own.outcome != Some(AttemptOutcome::Completed) {
            return;
        }
        if record.state != WorkerState::Quarantined {
            *record = Record {
                cleared: now,
                ..Record::default()
            };
        }
        for (worker, record) in workers
            .iter_mut()
            .filter(|(worker, _)| **worker != own.worker)
        {
            let mut tries = job.tries.iter();
            let has_failed = tries
                .any(|one| one.worker == *worker && is_fault(one) && one.ended > record.cleared);
            if let Some(rule) = rule.filter(|_| has_failed && record.state == WorkerState::Active) {
                record.strikes += 1;
                if record.strikes >= rule.failures {
                    quarantine(record);
                }
            }
        }
        if job.new.sharing().idempotent && row.settings.speculation.is_some() {
            row.shares.durations.push(now - own.started);
        }
    }

    pub(super) fn quarantine(
        &mut self,
        queue: usize,
        worker: usize,
        is_quarantined: bool,
    ) -> Expected<()> {
        let is_known = self.workers.values().any(|known| *known == worker);
        let row = self
            .queues
            .get_mut(&queue)
            .filter(|_| is_known)
            .ok_or(Code::NotFound)?;
        let record = row.shares.workers.entry(worker).or_default();
        match is_quarantined {
            true => (record.state, record.until) = (WorkerState::Quarantined, None),
            false => {
                *record = Record {
                    cleared: self.now,
                    ..Record::default()
                }
            }
        }
        Ok(())
    }

    /// Applies the passage of time to quarantines and stragglers. The quantile is the median.
    pub(super) fn advance_shares(&mut self) {
        for (queue, row) in &mut self.queues {
            for record in row.shares.workers.values_mut() {
                if record.until.take_if(|until| *until <= self.now).is_some() {
                    record.state = WorkerState::Probation;
                }
            }
            let is_ready = |id| {
                self.jobs
                    .iter()
                    .any(|job| job.id == id && job.state == State::Ready)
            };
            row.shares.passed.retain(|(id, _), _| is_ready(*id));
            let mut durations = row.shares.durations.clone();
            durations.sort_unstable();
            let median = (durations.len() >= 5).then(|| durations[(durations.len() - 1) / 2]);
            for job in self
                .jobs
                .iter_mut()
                .filter(|job| job.queue == *queue && job.new.sharing().idempotent)
            {
                for one in &mut job.tries {
                    one.is_straggler |=
                        median.is_some_and(|median| self.now - one.started > median);
                }
            }
        }
    }

    pub(super) fn configure(&mut self, queue: usize, settings: Settings) {
        let row = self.queue(queue);
        let old = std::mem::replace(&mut row.settings, settings);
        row.shares.passed.clear();
        if old.rate != row.settings.rate {
            row.shares.starts.clear();
        }
        if old.speculation != row.settings.speculation {
            (row.shares.durations, row.shares.credit) =
                (Vec::new(), row.settings.speculation.map_or(0.0, |_| 1.0));
            let jobs = self.jobs.iter_mut().filter(|job| job.queue == queue);
            jobs.flat_map(|job| &mut job.tries)
                .for_each(|one| one.is_straggler = false);
        }
    }

    pub(super) fn check_quotas(&self, queue: usize, new: &[&NewJob]) -> Expected<()> {
        let max = self.queues[&queue]
            .settings
            .max_jobs_per_key
            .unwrap_or(u64::MAX);
        let held = self
            .jobs
            .iter()
            .filter(|job| job.queue == queue && !job.state.is_final());
        let all = Vec::from_iter(held.map(|job| &job.new).chain(new.iter().copied()));
        let count = |key: &Arc<str>| {
            all.iter()
                .filter(|job| job.sharing().fairness_key.as_ref() == Some(key))
                .count()
        };
        let mut keys = new
            .iter()
            .filter_map(|job| job.sharing().fairness_key.as_ref());
        keys.all(|key| count(key) as u64 <= max)
            .then_some(())
            .ok_or(Code::OverQuota)
    }
}
