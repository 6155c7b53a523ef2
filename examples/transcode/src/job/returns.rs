//! Watches the jobs that workers return because they cannot use the encoder of a film.
//!
//! The queue does not know which worker has which encoder. It offers a returned job again after a growing delay, to any
//! worker. The client shortens that delay while a worker may be able to do the job, and fails once all have returned one.

use super::start::{Film, LABEL};
use crate::ffmpeg::Unavailable;
use crate::item::ability;
use quorate_work_queue::jobs::{JobFilter, JobView, State};
use quorate_work_queue::pipelines::RunView;
use quorate_work_queue::queues::LogTime;
use quorate_work_queue::workers::WorkerState;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The time between two looks at the delayed jobs.
const INTERVAL: Duration = Duration::from_secs(1);
/// The most jobs that one look reads and offers again. Each offer can cost a worker the download of a chunk.
const JOBS_MAX: usize = 16;
/// The returns after which a job is offered again at once. By default, its delay has then grown to four seconds.
const RETURNS_MAX: u32 = 3;
/// The time without progress after which the command says why it waits.
const WARNING_DELAY: Duration = Duration::from_secs(30);

/// A worker that serves the queue of the film.
#[derive(Debug)]
struct Worker {
    name: String,
    is_busy: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// A worker may be able to do the jobs.
    Offer,
    /// All workers have returned a job, but a busy one may only have had no free session on its GPU.
    Wait,
    Fail,
}

/// The workers that have returned a job since the last progress.
#[derive(Debug, Default)]
struct Round {
    /// The reason of each worker.
    reasons: BTreeMap<String, String>,
    /// Attempts up to this time belong to an earlier round.
    since: Option<LogTime>,
    /// The start of the latest attempt that was seen.
    latest: Option<LogTime>,
    /// Whether all workers have returned a job in the previous round too.
    is_second: bool,
}

impl Round {
    fn record(&mut self, worker: &str, started: LogTime, reason: &str) {
        self.latest = self.latest.max(Some(started));
        if Some(started) > self.since {
            self.reasons.insert(worker.to_owned(), reason.to_owned());
        }
    }

    fn restart(&mut self, is_second: bool) {
        self.reasons.clear();
        self.since = self.latest;
        self.is_second = is_second;
    }

    fn next_step(&mut self, workers: &[Worker]) -> Step {
        let is_untried = |worker: &Worker| !self.reasons.contains_key(&worker.name);
        if workers.iter().any(is_untried) {
            Step::Offer
        } else if workers.is_empty() || workers.iter().any(|worker| worker.is_busy) {
            Step::Wait
        } else if self.is_second {
            Step::Fail
        } else {
            // A return can be older than this command, and its cause can be gone.
            self.restart(true);
            Step::Offer
        }
    }

    /// Returns each reason once, with one of its workers.
    fn describe(&self) -> String {
        let mut workers: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (worker, reason) in &self.reasons {
            workers.entry(reason).or_default().push(worker);
        }
        let line = |(reason, names): (&&str, &Vec<&str>)| match names.len() {
            1 => format!("{}: {reason}", names[0]),
            count => format!("{} and {} more: {reason}", names[0], count - 1),
        };
        workers.iter().map(line).collect::<Vec<_>>().join("; ")
    }
}

/// What one command knows about the returned jobs of a film.
#[derive(Debug)]
pub(super) struct Returns {
    round: Round,
    next_look: Instant,
    /// It is absent after the warning.
    warning_time: Option<Instant>,
}

impl Returns {
    pub(super) fn new() -> Self {
        Self {
            round: Round::default(),
            next_look: Instant::now(),
            warning_time: Some(Instant::now() + WARNING_DELAY),
        }
    }

    /// Forgets the returns so far, because a job was completed.
    pub(super) fn note_progress(&mut self) {
        self.round.restart(false);
        self.warning_time = self.warning_time.map(|_| Instant::now() + WARNING_DELAY);
    }

    /// Offers returned jobs again, and fails if no worker can do them. The error is [`Unavailable`] if it applies to all films.
    pub(super) async fn look(&mut self, film: &Film, view: &RunView) -> anyhow::Result<()> {
        let counts = || view.stages.iter().map(|stage| stage.counts);
        if counts().all(|counts| counts.delayed == 0) || Instant::now() < self.next_look {
            return Ok(());
        }
        self.next_look = Instant::now() + INTERVAL;
        let jobs = self.read_returned_jobs(film).await;
        let Some(first) = jobs.first() else {
            return Ok(());
        };
        if counts().all(|counts| counts.leased == 0) {
            self.warn_once();
        }
        let workers = workers(film, first.queue.as_str()).await;
        match self.round.next_step(&workers) {
            Step::Offer if counts().all(|counts| counts.ready == 0) => offer(film, &jobs).await,
            Step::Offer | Step::Wait => {}
            Step::Fail => return Err(self.failure(film)),
        }
        Ok(())
    }

    fn failure(&self, film: &Film) -> anyhow::Error {
        let text = format!(
            "no worker can encode the film ({}); start one that can and repeat the command, or change the options. \
             Its jobs wait for such a worker until you run: quorate pipeline cancel {} {}",
            self.round.describe(),
            film.name,
            film.run.id()
        );
        if self
            .round
            .reasons
            .values()
            .any(|reason| ability::concerns_one_film(reason))
        {
            return anyhow::anyhow!(text);
        }
        Unavailable::new(text).into()
    }

    /// Records the returns of the first delayed jobs, and returns the jobs that have one.
    async fn read_returned_jobs(&mut self, film: &Film) -> Vec<JobView> {
        let mut filter = JobFilter::default();
        filter.state = Some(State::Delayed);
        filter.label = Some((LABEL.into(), film.key.as_str().into()));
        // The film can complete without this query, so its failure must not end the command.
        let jobs = film.queue.jobs(&film.name, filter, JOBS_MAX).await;
        let mut jobs = jobs.unwrap_or_default();
        jobs.retain(|job| {
            let mut was_returned = false;
            for attempt in &job.attempts {
                if let Some(reason) = ability::reason_in(&attempt.log_tail) {
                    self.round.record(&attempt.worker, attempt.started, reason);
                    was_returned = true;
                }
            }
            was_returned
        });
        jobs
    }

    fn warn_once(&mut self) {
        let is_due = |time: &mut Instant| *time <= Instant::now();
        if !self.round.reasons.is_empty() && self.warning_time.take_if(is_due).is_some() {
            let reasons = self.round.describe();
            tracing::warn!("a film waits for a worker that can encode it ({reasons})");
        }
    }
}

/// Returns the workers that can receive a job of this queue. There are none if the client may not list them.
async fn workers(film: &Film, queue: &str) -> Vec<Worker> {
    let views = film.queue.workers(usize::MAX).await.unwrap_or_default();
    let connected = views.iter().filter(|view| view.sessions > 0);
    let serving = connected.filter_map(|view| {
        let record = view
            .queues
            .iter()
            .find(|record| record.queue.as_str() == queue)?;
        (record.state != WorkerState::Quarantined).then(|| Worker {
            name: view.name.to_string(),
            is_busy: record.running > 0,
        })
    });
    serving.collect()
}

async fn offer(film: &Film, jobs: &[JobView]) {
    for job in jobs {
        // A retry also resets these counts, so a job that keeps failing would never be dead.
        if job.releases >= RETURNS_MAX && job.failures == 0 && job.losses == 0 {
            // The job may be running by now. Without the role for this, it waits for the end of its delay.
            let _best_effort = film.queue.retry(job.id).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the last step. In `events`, `a1` is a return by worker a at time 1, `+` is progress, and `?` is a look. A busy
    /// worker has a capital letter in `workers`.
    fn last_step(workers: &str, events: &str) -> Step {
        let worker = |letter: char| Worker {
            name: letter.to_ascii_lowercase().to_string(),
            is_busy: letter.is_uppercase(),
        };
        let workers: Vec<Worker> = workers.chars().map(worker).collect();
        let mut round = Round::default();
        for event in events.split(' ') {
            match event.split_at(1) {
                ("?", _) => _ = round.next_step(&workers),
                ("+", _) => round.restart(false),
                (name, time) => round.record(name, LogTime(time.parse().unwrap()), "no GPU"),
            }
        }
        round.next_step(&workers)
    }

    #[test]
    fn a_film_fails_only_after_all_idle_workers_have_returned_it_twice() {
        for (workers, events, expected) in [
            ("ab", "a1 b2 ? a3 b4", Step::Fail),
            ("ab", "a1 b2", Step::Offer),
            ("ab", "a1 b2 ? a3", Step::Offer),
            // The second look sees the same attempts.
            ("ab", "a1 b2 ? a1 b2", Step::Offer),
            ("ab", "a1 b2 ? + a3 b4", Step::Offer),
            // The worker with the encoder is busy with another film.
            ("aB", "a1 ? a2 ? a3", Step::Offer),
            ("aB", "a1 b2 ? a3 b4", Step::Wait),
            ("", "a1 ? a2", Step::Wait),
        ] {
            assert_eq!(last_step(workers, events), expected, "{workers}: {events}");
        }
    }
}
