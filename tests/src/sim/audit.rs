//! Checks the jobs of the planner at the end of a run, by the times of their enqueues, attempts and outcomes.

use quorate_core::types::LogTime;
use quorate_work_queue::machine::{
    Dedupe, DependencyId, JobView, OnDeadDependency, Order, Settings, State,
};
use std::collections::BTreeMap;
use std::time::Duration;

/// Returns the broken promises. `jobs` are those of all queues of the planner, and `plans` those of the queue with these settings.
pub(crate) fn audit(
    jobs: &[JobView],
    plans: &[JobView],
    settings: &Settings,
) -> Vec<(&'static str, String)> {
    let mut broken = Vec::new();
    let mut check = |promise, holds: bool, what: &str, job: &JobView| {
        broken.extend((!holds).then(|| (promise, format!("{}: {what}", job.id))));
    };
    let (mut keys, mut ticks) = (BTreeMap::new(), BTreeMap::new());
    for job in jobs {
        let copies = jobs.iter().filter(|copy| {
            copy.origin
                .as_ref()
                .is_some_and(|origin| origin.job == job.id)
        });
        let is_moved_once = copies.map(|copy| copy.id).eq(job.moved_to)
            && (job.state != State::Dead || job.moved_to.is_some());
        check("P17", is_moved_once, "it has not moved exactly once", job);

        if let (Some(key), Some(Dedupe::WindowMs(ms))) =
            (&job.job.dedupe_key, job.job.rules().dedupe)
            && let Some(previous) = keys.insert(key, job.enqueued)
        {
            check(
                "P14",
                job.enqueued.saturating_ms_since(previous) >= ms,
                "it is in the window of another job",
                job,
            );
        }

        let tick = job
            .job
            .labels
            .iter()
            .find(|(key, _)| &**key == "tick")
            .filter(|_| job.origin.is_none());
        if let Some(tick) = tick.and_then(|(_, time)| humantime::parse_rfc3339(time).ok()) {
            check(
                "P16",
                tick <= job.enqueued.to_system_time(),
                "it was enqueued before its tick",
                job,
            );
            if let Some((before, previous)) = ticks.insert(&job.queue, (tick, job)) {
                check(
                    "P16",
                    before + Duration::from_secs(1) == tick,
                    "its tick is not the next one",
                    job,
                );
                let waited = previous.finished.is_some_and(|end| end <= job.enqueued);
                check(
                    "P16",
                    waited || plans.iter().all(|held| held.id != job.id),
                    "it did not wait for the previous job",
                    job,
                );
            }
        }
    }
    for job in plans {
        let Some(begin) = began(job) else {
            continue;
        };
        check(
            "P15",
            job.job
                .rules()
                .deadline
                .is_none_or(|deadline| begin < deadline),
            "it began after its deadline",
            job,
        );
        for dependency in &job.job.rules().depends_on {
            let other = plans
                .iter()
                .find(|other| dependency.id == DependencyId::Job(other.id));
            let is_met = other.is_some_and(|other| {
                let is_accepted =
                    other.state == State::Completed || dependency.on_dead == OnDeadDependency::Run;
                is_accepted && other.finished.is_some_and(|end| end <= begin)
            });
            check(
                "P15",
                is_met,
                "it began before its dependency was completed",
                job,
            );
        }
        let overtakes = |other: &JobView| {
            was_ready(other, begin) && rank(other, settings) < rank(job, settings)
        };
        check(
            "P7",
            !plans.iter().any(overtakes),
            "it overtook another job",
            job,
        );
    }
    broken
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
