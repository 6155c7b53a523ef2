//! Checks the jobs of the planner and the tenant at the end of a run, by the times of their enqueues, attempts and outcomes.

use super::actors::planner::{MISSED, OLDER_THAN_MS, OVERLAP, PLANS, SELECTED};
use quorate_core::types::{LogTime, number_of};
use quorate_work_queue::machine::{
    Attempt, AttemptOutcome, Dedupe, DedupeUntil, DependencyId, JobId, JobView, OnDeadDependency,
    Order, QueueView, Settings, State, limits,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The period of the planner's schedules.
const PERIOD_MS: u64 = 1_000;

/// The broken promises. Each check receives its jobs in the order of their enqueues.
#[derive(Default)]
pub(crate) struct Audit {
    pub(crate) broken: Vec<(&'static str, String)>,
}

impl Audit {
    fn check(&mut self, promise: &'static str, holds: bool, job: JobId, what: &str) {
        if !holds {
            self.broken.push((promise, format!("{job}: {what}")));
        }
    }

    /// Checks that exactly the waiting jobs have a reason. No job among them holds a batch.
    pub(crate) fn reasons(&mut self, jobs: &[JobView]) {
        for job in jobs {
            let is_right = job.state.is_waiting() != job.waiting.is_empty();
            self.check("P22", is_right, job.id, "its reasons contradict its state");
        }
    }

    /// Checks dead letters and redrives.
    pub(crate) fn moves(&mut self, jobs: &[JobView]) {
        let mut copies = BTreeMap::<JobId, Vec<JobId>>::new();
        for job in jobs {
            if let Some(origin) = &job.origin {
                copies.entry(origin.job).or_default().push(job.id);
                let is_old = |old: &JobView| {
                    old.id == origin.job
                        && job.enqueued.saturating_ms_since(old.enqueued) >= OLDER_THAN_MS
                };
                let is_right = job.queue.as_str() != PLANS
                    || (label(job, SELECTED).is_some()
                        && &*origin.error == "simulated"
                        && jobs.iter().any(is_old));
                self.check("redrive", is_right, job.id, "no redrive has selected it");
                let has_error = !origin.error.is_empty();
                self.check("P17", has_error, job.id, "its origin has no error");
            }
        }
        for job in jobs {
            let must_move = job.state == State::Dead && job.job.batch.is_none();
            let copies = copies.remove(&job.id).unwrap_or_default();
            let is_once = copies == job.moved_to.as_slice() && !(must_move && copies.is_empty());
            self.check("P17", is_once, job.id, "it has not moved exactly once");
        }
    }

    /// Checks that no job was enqueued while another one held its dedupe key.
    pub(crate) fn keys(&mut self, jobs: &[JobView]) {
        let mut holders = BTreeMap::new();
        for job in jobs {
            let key = job.job.dedupe_key.as_ref();
            let Some(holder) = key.and_then(|key| holders.insert(key, job)) else {
                continue;
            };
            let freed = match holder.job.rules().dedupe {
                Some(Dedupe::WindowMs(ms)) => Some(holder.enqueued.saturating_add_ms(ms)),
                Some(Dedupe::Until(DedupeUntil::Begun)) => began(holder).or(holder.finished),
                _ => holder.finished,
            };
            let is_free = freed.is_some_and(|freed| freed <= job.enqueued);
            self.check("P14", is_free, job.id, "another job held its key");
        }
    }

    /// Checks that each tick has one job, unless a policy skips it.
    pub(crate) fn ticks(&mut self, jobs: &[JobView]) {
        let mut last = BTreeMap::new();
        for job in jobs.iter().filter(|job| job.origin.is_none()) {
            let tick = label(job, "tick").and_then(|time| humantime::parse_rfc3339(time).ok());
            let Some(tick) = tick.and_then(|tick| tick.duration_since(std::time::UNIX_EPOCH).ok())
            else {
                continue;
            };
            let tick = tick.as_secs() * 1_000;
            let mut check = |holds, what| self.check("P16", holds, job.id, what);
            let is_missed = |tick| tick + limits::TICK_LATE_MS < job.enqueued.0;
            let (missed, overlap) = (label(job, MISSED), label(job, OVERLAP));
            check(tick <= job.enqueued.0, "it was enqueued before its tick");
            let may_run = match missed {
                Some("Skip") => !is_missed(tick),
                Some("One") => !is_missed(tick + PERIOD_MS),
                _ => true,
            };
            check(may_run, "its tick was missed");
            let Some((before, previous)) = last.insert(&job.queue, (tick, job)) else {
                continue;
            };
            let skipped = tick - PERIOD_MS;
            let may_skip = (missed != Some("All") && is_missed(skipped))
                || (overlap == Some("Skip") && previous.finished >= Some(LogTime(skipped)));
            let is_next = before == skipped || (before < skipped && may_skip);
            check(is_next, "its tick is not the next one");
            let waited = previous.finished.is_some_and(|end| end <= job.enqueued);
            check(
                waited || overlap == Some("Allow"),
                "it did not wait for the previous job",
            );
        }
    }

    /// Checks the first attempts in a queue with these settings.
    pub(crate) fn starts(&mut self, jobs: &[JobView], settings: &Settings) {
        for (job, begin) in jobs.iter().filter_map(|job| Some((job, began(job)?))) {
            let rules = job.job.rules();
            let is_in_time = rules.deadline.is_none_or(|deadline| begin < deadline);
            self.check("P15", is_in_time, job.id, "it began after its deadline");
            for dependency in &rules.depends_on {
                // Each batch has one job, and is completed when that job is final.
                let meets = |other: &JobView| {
                    let is_accepted = match dependency.id {
                        DependencyId::Job(id) => {
                            let runs = dependency.on_dead == OnDeadDependency::Run;
                            id == other.id && (runs || other.state == State::Completed)
                        }
                        batch => other.job.batch.is_some_and(|(id, _)| batch == id.into()),
                    };
                    is_accepted && other.finished.is_some_and(|end| end <= begin)
                };
                let what = "it began before its dependency was completed";
                self.check("P15", jobs.iter().any(meets), job.id, what);
            }
            let comes_first = |other: &JobView| {
                was_ready(other, begin) && rank(other, settings) < rank(job, settings)
            };
            let is_first = !jobs.iter().any(comes_first);
            self.check("P7", is_first, job.id, "it overtook another job");
        }
    }

    /// Checks the drain of a queue, and that it has removed its cancelled jobs but not those that were `overdue`.
    pub(crate) fn ends(&mut self, jobs: &[JobView], queue: &QueueView, overdue: &[JobId]) {
        if queue.draining && queue.counts.unfinished() == 0 {
            let what = "the drain of an empty queue continues";
            self.broken.push(("drain", what.to_owned()));
        }
        for id in overdue {
            let is_dead = |job: &JobView| job.id == *id && job.state != State::Cancelled;
            let what = "it was removed before its retention had ended";
            self.check("retention", jobs.iter().any(is_dead), *id, what);
        }
        let now = jobs.last().map(|job| job.enqueued);
        let retention_ms = queue.settings.retention_ms.cancelled;
        for job in jobs.iter().filter(|job| job.state == State::Cancelled) {
            let end = job.finished.map(|at| at.saturating_add_ms(retention_ms));
            self.check("retention", end > now, job.id, "its retention has ended");
        }
    }

    /// Checks that exactly the attempts that reached the time limit of their job have failed because of it. Returns their number.
    pub(crate) fn timeouts(&mut self, jobs: &[JobView]) -> u64 {
        let mut timeouts = 0;
        for (job, attempt) in attempts(jobs) {
            let limit = job.job.rules().timeout_ms;
            let limit = limit.map(|ms| attempt.started.saturating_add_ms(ms));
            let is_late = limit.is_some() && attempt.ended >= limit;
            let has_timed_out =
                attempt.outcome == Some(AttemptOutcome::Failed) && &*attempt.error == "timeout";
            let what = "the outcome of an attempt contradicts its time limit";
            self.check("P27", is_late == has_timed_out, job.id, what);
            timeouts += u64::from(has_timed_out);
        }
        timeouts
    }

    /// Checks the rates and the quota of a queue.
    pub(crate) fn limits(&mut self, jobs: &[JobView], settings: &Settings) {
        let (rate, all) = (settings.rate, attempts(jobs));
        for (place, (job, last)) in all.iter().enumerate() {
            let key = &job.job.sharing().concurrency_key;
            let is_within = |per_second: Option<f64>, burst: Option<u32>, is_of_key: bool| {
                let earlier = all[..=place].iter().rev();
                let earlier = earlier
                    .filter(|(other, _)| !is_of_key || other.job.sharing().concurrency_key == *key);
                (1..).zip(earlier).all(|(count, (_, first)): (u32, _)| {
                    let ms = last.started.saturating_ms_since(first.started) as f64;
                    f64::from(count.saturating_sub(burst.unwrap_or(0))) * 1_000.0
                        <= per_second.unwrap_or(0.0) * ms
                })
            };
            let holds = is_within(rate.per_second, rate.burst, false)
                && (key.is_none() || is_within(rate.per_key.per_second, rate.per_key.burst, true));
            self.check("P19", holds, job.id, "it exceeded a rate");
        }
        for (place, job) in jobs.iter().enumerate() {
            let is_held = |other: &&JobView| {
                owner(other) == owner(job) && other.finished.is_none_or(|end| end > job.enqueued)
            };
            let held = jobs[..place].iter().filter(is_held).count() as u64;
            self.check(
                "P19",
                Some(held) < settings.max_jobs_per_key,
                job.id,
                "it exceeded a quota",
            );
        }
    }

    /// Checks that each other key had at most one turn while a job was ready and its own key started no job.
    pub(crate) fn turns(&mut self, jobs: &[JobView]) {
        let all = attempts(jobs);
        for (place, (job, _)) in all
            .iter()
            .enumerate()
            .filter(|(_, (_, attempt))| attempt.number == 1)
        {
            let waited = |(other, attempt): &&(&JobView, &Attempt)| {
                owner(other) != owner(job) && attempt.lease.token().0 > number_of(job.id.0)
            };
            let mut passed = BTreeMap::<_, u32>::new();
            for (other, _) in all[..place].iter().rev().take_while(waited) {
                let count = passed.entry(owner(other)).or_default();
                *count += 1;
                let is_one_turn = Some(*count) <= other.job.sharing().weight;
                self.check(
                    "P20",
                    is_one_turn,
                    job.id,
                    "another key had more than one turn before it",
                );
            }
        }
    }

    /// Checks that no job was completed after its cancellation.
    pub(crate) fn cancellations(&mut self, jobs: &[JobView], cancelled: &BTreeSet<JobId>) {
        for job in jobs.iter().filter(|job| cancelled.contains(&job.id)) {
            let is_cancelled = job.state == State::Cancelled || job.cancel_requested;
            self.check("cancellation", is_cancelled, job.id, "it is not cancelled");
        }
    }

    /// Checks that no attempt began during a quarantine of its worker.
    pub(crate) fn quarantines(
        &mut self,
        jobs: &[JobView],
        seen: &BTreeSet<(Arc<str>, LogTime, LogTime)>,
    ) {
        for (job, attempt) in attempts(jobs) {
            let mut own = seen.iter().filter(|(worker, ..)| *worker == attempt.worker);
            let is_during =
                own.any(|(_, since, until)| *since < attempt.started && attempt.started < *until);
            self.check(
                "P21",
                !is_during,
                job.id,
                "a quarantined worker received it",
            );
        }
    }

    /// Checks the outcomes and the budget of copies. Returns their number.
    pub(crate) fn copies(&mut self, jobs: &[JobView], settings: &Settings) -> u64 {
        let (budget, mut copies) = (settings.speculation.map_or(0.0, |it| it.budget), 0_u32);
        for (all, (job, attempt)) in (1..).zip(attempts(jobs)) {
            copies += u32::from(attempt.speculative);
            let may_copy = job.job.sharing().idempotent
                && f64::from(copies) <= 1.001 + budget * f64::from(all - copies);
            self.check(
                "P4",
                may_copy || !attempt.speculative,
                job.id,
                "it must not have a copy",
            );
            let completed = job
                .attempts
                .iter()
                .filter(|one| one.outcome == Some(AttemptOutcome::Completed));
            self.check(
                "P6",
                completed.count() <= 1,
                job.id,
                "both of its copies were recorded",
            );
        }
        copies.into()
    }
}

/// Returns all attempts in the order of their starts.
fn attempts(jobs: &[JobView]) -> Vec<(&JobView, &Attempt)> {
    let mut all = Vec::from_iter(
        jobs.iter()
            .flat_map(|job| job.attempts.iter().map(move |attempt| (job, attempt))),
    );
    all.sort_by_key(|(_, attempt)| attempt.lease);
    all
}

fn owner(job: &JobView) -> Option<&str> {
    job.job.sharing().fairness_key.as_deref()
}

fn label<'a>(job: &'a JobView, key: &str) -> Option<&'a str> {
    let mut labels = job.job.labels.iter();
    Some(&labels.find(|label| *label.0 == *key)?.1)
}

fn began(job: &JobView) -> Option<LogTime> {
    job.attempts.first().map(|attempt| attempt.started)
}

/// Whether a job was certainly ready for its first attempt at this time.
fn was_ready(job: &JobView, at: LogTime) -> bool {
    let is_plain = job.job.not_before.is_none() && job.job.rules().depends_on.is_empty();
    is_plain && job.enqueued < at && began(job).or(job.finished).is_none_or(|end| end > at)
}

/// Returns a value that is lower for jobs that come first. The queue has either ageing or the order by deadline.
fn rank(job: &JobView, settings: &Settings) -> (u64, u64) {
    let priority = u64::from(job.job.priority);
    match settings.order {
        Order::Deadline => (
            priority,
            job.job
                .rules()
                .deadline
                .map_or(u64::MAX, |deadline| deadline.0),
        ),
        _ => (job.enqueued.0 + priority * settings.ageing_ms, priority),
    }
}
