//! Checks the jobs of the planner at the end of a run, by the times of their enqueues, attempts and outcomes.

use super::actors::planner::{MISSED, OVERLAP, PLANS, SELECTED};
use quorate_core::types::LogTime;
use quorate_work_queue::machine::{
    Dedupe, DedupeUntil, DependencyId, JobId, JobView, OnDeadDependency, Order, QueueView,
    Settings, State, limits,
};
use std::collections::BTreeMap;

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

    /// Checks dead letters and redrives.
    pub(crate) fn moves(&mut self, jobs: &[JobView]) {
        let mut copies = BTreeMap::<JobId, Vec<JobId>>::new();
        for job in jobs {
            if let Some(origin) = &job.origin {
                copies.entry(origin.job).or_default().push(job.id);
                let is_right = job.queue.as_str() != PLANS || label(job, SELECTED).is_some();
                self.check("redrive", is_right, job.id, "no redrive has selected it");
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
