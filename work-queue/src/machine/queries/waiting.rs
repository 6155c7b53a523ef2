//! The answer to "why is this job waiting?". Each rule that holds a job back adds its reason here.

use crate::machine::jobs::dependency::masked;
use crate::machine::planted::{self, Bug};
use crate::machine::queues::keys::Key;
use crate::machine::state::rows::{Job, JobFlags, Queue, QueueId};
use crate::machine::state::store::QueueStateMachine;
use crate::machine::types::{
    AttemptOutcome, BatchState, DependencyId, JobId, Resources, Rule, State, Waiting, WorkerState,
};
use crate::machine::workers::isolation::Load;
use quorate_core::fixed_words::{IS_QUARANTINED, NO_PROVIDER};
use quorate_core::pressure::Shortage;
use quorate_core::text::count;
use quorate_core::types::LogTime;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Time within which a worker that waits for work leases a ready job.
const LEASE_DELAY_MS: u64 = 1_000;

/// Maximum number of workers that are compared with the requirements of a job. If a queue has more, the answer omits the rules
/// `Resources` and `Quarantine`, and for a job also `NoWorker`.
const WORKERS_MAX: usize = 1_000;

/// Maximum number of distinct sets of requirements for which the reasons of a queue examine a sample job.
const SAMPLES_MAX: usize = 3;

/// Maximum number of running jobs that are searched for the oldest attempt of a queue.
const RUNNING_MAX: usize = 100;

/// Formats the time between two instants. It is rounded down to whole seconds unless it is less than a second.
fn between(from: LogTime, to: LogTime) -> String {
    let ms = to.saturating_ms_since(from);
    let whole = if ms < 1_000 { ms } else { ms / 1_000 * 1_000 };
    humantime::format_duration(Duration::from_millis(whole)).to_string()
}

impl Waiting {
    pub(in crate::machine) fn new(rule: Rule, detail: String, since: LogTime) -> Self {
        Self {
            rule,
            detail,
            since,
            jobs: 0,
        }
    }

    /// Sets the number of jobs that the rule holds back.
    fn holding(self, jobs: u64) -> Self {
        Self { jobs, ..self }
    }
}

fn paused(queue: &Queue) -> Option<Waiting> {
    queue.paused.then(|| {
        let name = &queue.name;
        let (rule, detail) = match &queue.moved_to {
            None => (Rule::Paused, format!("queue {name} is paused; resume it")),
            Some(to) => (
                Rule::Moved,
                format!("queue {name} has moved to {to}, so no job runs here; point its producers there, and repeat the move"),
            ),
        };
        Waiting::new(rule, detail, queue.paused_at)
    })
}

/// Returns the reason why no worker has leased a job that became ready at `ready`. The workers of the queue hold `leased` jobs.
fn no_worker(queue: &Queue, leased: u64, ready: LogTime, now: LogTime) -> Waiting {
    let name = &queue.name;
    let detail = match queue.last_request {
        None => format!("no worker has ever requested work from queue {name}; start one"),
        Some(_) if leased > 0 => format!(
            "the workers of queue {name} are busy with {}",
            count(leased, "job")
        ),
        Some(last_request) if now.saturating_ms_since(last_request.max(ready)) < LEASE_DELAY_MS => {
            format!("the next worker of queue {name} has not requested work yet")
        }
        Some(last_request) => format!(
            "no worker has requested work from queue {name} for {}; start one, or check the log of a running one",
            between(last_request, now)
        ),
    };
    let since = ready.max(queue.last_request.unwrap_or(ready));
    Waiting::new(Rule::NoWorker, detail, since)
}

fn delayed(job: &Job, until: LogTime, now: LogTime) -> Waiting {
    let left = between(now, until);
    let stored = job.decisive_attempt().map(|attempt| attempt.number);
    let number = stored.unwrap_or(job.attempts());
    let detail = match job.last_end().map(|last| last.outcome) {
        None => format!("scheduled to be ready in {left}"),
        Some(AttemptOutcome::Released) => {
            format!("attempt {number} returned the job to the queue; retrying in {left}")
        }
        Some(_) => format!("attempt {number} failed; retrying in {left}"),
    };
    Waiting::new(Rule::Delayed, detail, job.delayed_since())
}

impl QueueStateMachine {
    /// Returns each rule that holds a job back. `ahead_max` limits the jobs and fairness keys that are counted ahead of it, and
    /// also the workers that are examined.
    pub(super) fn job_waiting(
        &self,
        id: JobId,
        job: &Job,
        now: LogTime,
        ahead_max: usize,
    ) -> Vec<Waiting> {
        let reason = |rule, detail| Waiting::new(rule, detail, job.at.min(now));
        if !job.is_waiting() {
            if job.run_key(id).is_some_and(|key| key.is_dead) && !self.is_run_cancelled(job) {
                let detail = "dead, and its run waits until it is retried or skipped";
                return vec![reason(Rule::Batch, detail.to_owned())];
            }
            let batch = job.batch().and_then(|(id, _)| self.batches.get(&id));
            let holds = job.state == State::Dead
                && !job.flags.has(JobFlags::SKIPPED)
                && batch.is_some_and(|batch| batch.state == BatchState::Held);
            let detail = "dead, and its batch waits until it is retried or skipped";
            return Vec::from_iter(holds.then(|| reason(Rule::Batch, detail.to_owned())));
        }
        if self.has_pending_cancel(job) {
            let detail = "about to be cancelled, with its queue, batch or run";
            return vec![reason(Rule::Cancelling, detail.to_owned())];
        }
        let queue = self.queue(job.queue);
        let omits_pause = planted::is_active(Bug::PauseOmitted) && job.state != State::Ready;
        let mut reasons = Vec::from_iter(paused(queue).filter(|_| !omits_pause));
        let unmet = job.unmet() | u64::from(planted::is_active(Bug::MetDependencyNamed));
        for (_, dependency) in masked(&job.rules().depends_on, unmet) {
            reasons.push(reason(Rule::Dependency, self.describe(dependency.id)));
        }
        if job.state == State::Ready {
            let ahead = self.jobs_ahead(id, job, ahead_max);
            if ahead > 0 {
                let at_least = if ahead == ahead_max { "at least " } else { "" };
                reasons.push(reason(
                    Rule::Position,
                    format!("behind {at_least}{}", count(ahead as u64, "ready job")),
                ));
            }
            reasons.extend(
                self.turns_ahead(job, ahead_max)
                    .map(|detail| reason(Rule::Fairness, detail)),
            );
            let workers_max = WORKERS_MAX.min(ahead_max);
            reasons.extend(self.restricted_worker(job, now, workers_max));
            let obstacles = self.obstacles_of(job, now, workers_max);
            // Requests for work that find nothing are not written to the log. If an obstacle holds the job back, workers may
            // therefore be waiting although the state does not show it. Workers that are not examined may hide an obstacle.
            let index = self.index(job.queue);
            let is_unhindered = obstacles.is_empty() && index.workers.len() <= workers_max;
            if !queue.paused && is_unhindered && !planted::is_active(Bug::ReasonMissing) {
                reasons.push(self.not_leased(job.queue, job.at, now, workers_max));
            }
            reasons.extend(obstacles.into_iter().map(|it| it.holding(0)));
        } else if job.state == State::Delayed {
            reasons.push(delayed(job, job.at, now));
        } else if let Some(until) = job
            .option(|options| options.not_before)
            .filter(|until| *until > now)
        {
            reasons.push(delayed(job, until, now));
        }
        reasons
    }

    /// Returns the reason why a job without obstacles is not leased, although it became ready at `ready`. It examines at most
    /// `workers_max` workers.
    fn not_leased(&self, id: QueueId, ready: LogTime, now: LogTime, workers_max: usize) -> Waiting {
        let queue = self.queue(id);
        let index = self.index(id);
        let name = &queue.name;
        let is_held_back = |worker: &&Arc<str>| match self.load(worker, id) {
            Load::Idle => false,
            Load::Busy => index.isolated_ready > 0,
            Load::Reserved => true,
        };
        let (rule, detail) = if queue.last_request.is_none() && self.is_dead_letter_queue(id) {
            let advice =
                format!("see why with `quorate queue causes {name}`, and retry or cancel them");
            (
                Rule::DeadLetters,
                format!("queue {name} stores dead letters; {advice}"),
            )
        } else if self.shortage == Some(Shortage::Memory) {
            let advice =
                "if that lasts, remove finished batches and runs, or give every node more memory";
            (
                Rule::Memory,
                format!(
                    "the memory of the nodes is full, so no job is leased until running jobs end; {advice}"
                ),
            )
        } else if self.shortage == Some(Shortage::Disk) {
            (
                Rule::Disk,
                "the disk of a node is full, so no job is leased; free space, or cancel jobs"
                    .to_owned(),
            )
        } else if let Some(worker) = index.workers.iter().take(workers_max).find(is_held_back) {
            let reason = "a job that may crash its worker has its last attempt alone";
            (
                Rule::Isolation,
                format!(
                    "worker {worker} receives no further job until its current ones end, because {reason}"
                ),
            )
        } else {
            return no_worker(queue, index.counts.leased, ready, now);
        };
        Waiting::new(rule, detail, ready.min(now))
    }

    /// Describes the fairness keys whose turns come before that of a ready job.
    fn turns_ahead(&self, job: &Job, max: usize) -> Option<String> {
        let (index, policy) = (self.index(job.queue), self.policy(job.queue));
        let (key, requirements) = match job.keys() {
            Some(keys) => (keys.fairness, keys.requirements),
            None => (None, Key::of_requirements(&Resources::new())),
        };
        let turn = policy.turn(&(job.priority, key));
        let keys = index
            .lanes
            .flows_ahead(requirements, job.priority, turn, max);
        let has_plain = index.in_state(State::Ready, job.priority).next().is_some();
        let keys = keys + usize::from(has_plain && policy.turn(&(job.priority, None)) < turn);
        let at_least = if keys >= max { "at least " } else { "" };
        (keys > 0).then(|| {
            format!(
                "its turn comes after that of {at_least}{}",
                count(keys as u64, "other fairness key")
            )
        })
    }

    /// Returns the *obstacles* of a ready job: the limits that hold it back, and the reason if no worker can run it. The workers
    /// are examined only if the queue has at most `workers_max`.
    fn obstacles_of(&self, job: &Job, now: LogTime, workers_max: usize) -> Vec<Waiting> {
        let (index, policy) = (self.index(job.queue), self.policy(job.queue));
        let queue = &self.queue(job.queue).name;
        let key = job.sharing().concurrency_key.as_ref();
        let digest = job.keys().and_then(|keys| keys.concurrency);
        let of_key = digest.zip(key).map(|(digest, key)| {
            let subject = format!("concurrency key {key:?}");
            (Some(digest), index.lanes.live_leases(digest), subject)
        });
        let (in_class, in_lane) = index.lanes.ready_like(
            job.keys().map(|keys| &**keys),
            job.priority,
            index.counts.ready,
        );
        let (since, mut reasons) = (job.at.min(now), Vec::new());
        let of_queue = (None, index.live_leases, format!("queue {queue}"));
        for (key, live_leases, subject) in [of_queue].into_iter().chain(of_key) {
            let jobs = key.map_or(index.counts.ready, |_| in_lane);
            if let Some(limit) = policy.reached_limit(key, live_leases) {
                let detail = format!(
                    "{subject} has {}, and its limit is {limit}",
                    count(live_leases, "lease")
                );
                reasons.push(Waiting::new(Rule::Concurrency, detail, since).holding(jobs));
            }
            if let Some(until) = policy.empty_until(key) {
                let left = between(now, until);
                let detail =
                    format!("{subject} has reached its rate; its next job can start in {left}");
                reasons.push(Waiting::new(Rule::Rate, detail, since).holding(jobs));
            }
        }
        if index.workers.len() <= workers_max {
            reasons.extend(
                self.missing_worker(job, since)
                    .map(|it| it.holding(in_class)),
            );
        }
        reasons
    }

    /// Returns the reason if resources or quarantines keep all known workers from running a job that became ready at `ready`.
    fn missing_worker(&self, job: &Job, ready: LogTime) -> Option<Waiting> {
        let (requires, idle) = (&job.sharing().requires, BTreeMap::new());
        let (mut quarantined, mut insufficient, mut busy) = (None, None, 0_u64);
        for name in &self.index(job.queue).workers {
            let worker = self.workers.get(name)?;
            let record = worker.queues.get(&job.queue)?;
            if !worker.provides.cover(requires, &idle) {
                let has = |name| worker.provides.iter().any(|(other, _)| other == name);
                if worker.sessions > 0 && requires.iter().all(|(name, _)| has(name)) {
                    insufficient = Some((name, &worker.provides));
                }
            } else if record.state == WorkerState::Quarantined {
                quarantined = Some((name, record));
            } else if !worker
                .provides
                .cover(requires, &self.usage(name).quantities)
            {
                busy += 1;
            } else if worker.sessions > 0 {
                return None;
            }
        }
        let (rule, detail, since) = match quarantined {
            _ if busy > 0 => (
                Rule::Resources,
                format!("other jobs use the {requires} of {}", count(busy, "worker")),
                ready,
            ),
            Some((name, record)) => (
                Rule::Quarantine,
                format!(
                    "worker {name} {IS_QUARANTINED}, because {}; release it, or start another one",
                    record.reason()
                ),
                record.since,
            ),
            None if Resources::new().cover(requires, &idle) => return None,
            None => {
                let only =
                    insufficient.map(|(name, has)| format!(" (worker {name} has only {has})"));
                let only = only.unwrap_or_default();
                let detail = format!("{NO_PROVIDER} {requires}{only}; start one that does");
                (Rule::Resources, detail, ready)
            }
        };
        Some(Waiting::new(rule, detail, since))
    }

    /// Returns the reason if a worker that provides the resources of a ready job may not lease it, because it is on probation or
    /// suspect. Other workers may lease the job. The workers are examined only if the queue has at most `workers_max`.
    fn restricted_worker(&self, job: &Job, now: LogTime, workers_max: usize) -> Option<Waiting> {
        let names = &self.index(job.queue).workers;
        if names.len() > workers_max {
            return None;
        }
        let detail = names.iter().find_map(|name| {
            let worker = self.workers.get(name)?;
            let record = worker.queues.get(&job.queue)?;
            if record.state == WorkerState::Quarantined
                || !worker.provides.cover(&job.sharing().requires, &BTreeMap::new())
            {
                return None;
            }
            let requester = self.requester(job.queue, name, &worker.provides);
            if !requester.may_start() {
                return Some(format!(
                    "worker {name} is on probation, and runs one job at a time until it completes one"
                ));
            }
            let until = record.suspect_until?;
            self.must_leave_to_others(job, &requester).then(|| {
                format!(
                    "worker {name} has failed repeatedly, and leaves a job that it has just failed to other workers for up to {}",
                    between(now, until)
                )
            })
        })?;
        Some(Waiting::new(Rule::Quarantine, detail, job.at.min(now)))
    }

    /// Describes a dependency that a job waits for.
    fn describe(&self, id: DependencyId) -> String {
        let state = match id {
            DependencyId::Job(job) => self.jobs.get(&job).map(|job| match job.state {
                State::Dead => "dead; retry it".to_owned(),
                state => format!("{state} in queue {}", self.queue(job.queue).name),
            }),
            DependencyId::Batch(batch) => self.batches.get(&batch).map(|batch| match batch.state {
                BatchState::Open => "not sealed".to_owned(),
                BatchState::Held => "held by a dead job; retry or skip that job".to_owned(),
                BatchState::Dead => "dead; retry its join job".to_owned(),
                state => format!("{state:?}").to_lowercase(),
            }),
        };
        format!(
            "depends on {id}, which is {}",
            state.as_deref().unwrap_or("final")
        )
    }

    /// Describes how long the oldest attempt of a queue has run. Returns `None` if no job runs.
    fn oldest_attempt(&self, id: QueueId, now: LogTime) -> Option<String> {
        let index = self.index(id);
        let running = index.in_state(State::Leased, 0).take(RUNNING_MAX);
        let attempts = running.map(|id| self.job(id)).flat_map(|job| {
            job.grants()
                .filter_map(move |grant| job.attempt(grant.lease))
        });
        let started = attempts.map(|attempt| attempt.started).min()?;
        let is_exact = index.counts.leased <= RUNNING_MAX as u64;
        let at_least = if is_exact { "" } else { "at least " };
        Some(format!(
            "the oldest attempt has run for {at_least}{}",
            between(started, now)
        ))
    }

    /// Returns the rules that hold the ready jobs of a queue back or, if none is ready, its delayed and blocked jobs.
    pub(super) fn queue_waiting(&self, id: QueueId, now: LogTime) -> Vec<Waiting> {
        let (queue, index) = (self.queue(id), self.index(id));
        let counts = index.counts;
        let mut reasons = Vec::from_iter(paused(queue).filter(|_| counts.waiting() > 0));
        reasons.iter_mut().for_each(|it| it.jobs = counts.waiting());
        let plain = index.first_plain(0).map(|(_, id)| (id, None));
        // A sampled ready job that no limit, resource or quarantine holds back, so that it lacks only a worker.
        let mut unhindered = None;
        let obstacles_of = |id| self.obstacles_of(self.job(id), now, WORKERS_MAX);
        let keyed = index.lanes.samples().take(SAMPLES_MAX);
        for (ready, first) in plain.into_iter().chain(keyed) {
            let obstacles = obstacles_of(ready);
            unhindered = unhindered.or(obstacles.is_empty().then_some(ready));
            // If no job runs, a key that has reached its rate must not hide that the other keys have no worker.
            if unhindered.is_none() && counts.leased == 0 {
                unhindered = first.filter(|id| obstacles_of(*id).is_empty());
            }
            for obstacle in obstacles {
                match reasons.iter_mut().find(|it| it.detail == obstacle.detail) {
                    Some(known) => known.jobs = counts.ready.min(known.jobs + obstacle.jobs),
                    None => reasons.push(obstacle),
                }
            }
        }
        if counts.ready > 0 && unhindered.is_none() {
            return reasons;
        }
        if let Some(ready) = unhindered {
            let held: u64 = reasons.iter().map(|it| it.jobs).sum();
            let restricted = self.restricted_worker(self.job(ready), now, WORKERS_MAX);
            reasons.extend(restricted.map(|it| it.holding(1)));
            let mut reason = self.not_leased(id, self.job(ready).at, now, WORKERS_MAX);
            reason.jobs = counts.ready.saturating_sub(held).max(1);
            if index.workers.len() > WORKERS_MAX && reason.rule == Rule::NoWorker {
                reason.detail = format!(
                    "queue {} has too many workers to examine; they are busy, stopped or quarantined, or lack resources",
                    queue.name
                );
            }
            if let Some(oldest) = self.oldest_attempt(id, now) {
                reason.detail = format!("{}; {oldest}", reason.detail);
            }
            reasons.extend((!queue.paused).then_some(reason));
            return reasons;
        }
        if let Some((at, job)) = index.next_delayed() {
            let detail = format!(
                "{}; the next one is ready in {}",
                count(counts.delayed, "delayed job"),
                between(now, at)
            );
            let since = self.job(job).delayed_since();
            reasons.push(Waiting::new(Rule::Delayed, detail, since).holding(counts.delayed));
        }
        if let Some(oldest) = index.in_state(State::Blocked, 0).next() {
            let job = self.job(oldest);
            let first = masked(&job.rules().depends_on, job.unmet()).next();
            let first = first
                .map(|(_, dependency)| self.describe(dependency.id))
                .unwrap_or_default();
            let detail = format!("{}; {oldest} {first}", count(counts.blocked, "blocked job"));
            reasons.push(Waiting::new(Rule::Dependency, detail, job.at).holding(counts.blocked));
        }
        reasons
    }
}
