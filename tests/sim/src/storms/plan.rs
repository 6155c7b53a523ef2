//! What a seed determines about its storm: the memory, the jobs, and the way in which they fail.

use crate::actors::planner::name;
use bytes::Bytes;
use quorate_harness::Rng;
use quorate_work_queue::machine::{Command, Failure, NewJob, Settings, limits};

/// The queue whose jobs fail during the outage.
pub(super) const STORM: &str = "storm";
/// The queue for the dead jobs of [`STORM`].
pub(super) const LETTERS: &str = "letters";
/// The queue whose jobs do not depend on the service that is down.
pub(super) const HEALTHY: &str = "healthy";
/// The queue with a job that crashes its worker.
pub(super) const FRAGILE: &str = "fragile";

/// The duration of a lease. The workers send no heartbeats.
pub(super) const LEASE_MS: u64 = 900;

/// The approximate memory of a running attempt.
const ATTEMPT_BYTES: u64 = 512;

/// How the errors of an outage differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Errors {
    Equal,
    WithIds,
    AllDifferent,
}

/// What happens to the dead jobs of [`STORM`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DeadJobs {
    /// They stay until an operator retries them.
    Stay,
    /// They move to [`LETTERS`], and an operator returns them.
    Return,
    /// They move to [`LETTERS`], whose worker completes them.
    Consumed,
}

/// The storm of one run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    /// The limit on the state, which is a third of the memory of each node.
    pub(super) limit_bytes: u64,
    /// The time at which a cluster that begins with the release 0.1.2 is upgraded.
    pub(super) upgrade_at_ms: Option<u64>,
    /// The size of the backlog, unless the cluster refuses jobs before that.
    pub(super) jobs_max: u32,
    /// The number of jobs at the start of the backlog that form a batch.
    pub(super) batch_jobs_max: u32,
    /// The size of the label of each job. Without a label, a failure multiplies the memory of a job the most.
    label_bytes: u64,
    max_attempts: u32,
    errors: Errors,
    error_bytes: u64,
    log_tail_bytes: u64,
    pub(super) has_checkpoints: bool,
    pub(super) dead_jobs: DeadJobs,
    /// Whether the operator retries dead jobs while the service is still down.
    pub(super) retries_early: bool,
    /// The storm is at its peak when the jobs have failed this number of times on average.
    pub(super) rounds: u64,
    /// The `max_attempts` of [`FRAGILE`], if the run has that queue.
    pub(super) fragile_attempts: Option<u32>,
}

impl Plan {
    pub(super) fn draw(seed: u64) -> Self {
        // A separate generator, so that the faults of a seed do not depend on this.
        let mut rng = Rng::new(seed.rotate_left(16) ^ 0x0000_7374_6f72_6d73);
        let upgrade_at_ms = rng.chance(250).then(|| rng.range(4_000, 8_000));
        let fragile_attempts = rng.pick(&[None, Some(2), Some(3)]);
        Self {
            limit_bytes: rng.pick(&[128, 128, 160, 192]) << 10,
            upgrade_at_ms,
            jobs_max: rng.pick(&[64, 128, u32::MAX]),
            batch_jobs_max: rng.pick(&[0, 0, 0, 32, 32, u32::MAX]),
            label_bytes: rng.pick(&[0, 8, 8, 600]),
            max_attempts: rng.pick(&[1, 2, 3, 5, limits::ATTEMPTS_MAX]),
            errors: rng.pick(&[Errors::Equal, Errors::WithIds, Errors::AllDifferent]),
            error_bytes: rng.pick(&[60, 400, limits::ERROR_BYTES_MAX as u64]),
            log_tail_bytes: rng.pick(&[0, 0, 200]),
            has_checkpoints: rng.chance(300),
            dead_jobs: rng.pick(&[
                DeadJobs::Stay,
                DeadJobs::Stay,
                DeadJobs::Return,
                DeadJobs::Consumed,
            ]),
            retries_early: rng.chance(300),
            rounds: rng.range(1, 3),
            // Before the upgrade, no attempt is isolated.
            fragile_attempts: fragile_attempts.filter(|_| upgrade_at_ms.is_none()),
        }
    }

    /// Returns the bytes that one request may add to the state. A real request is an even smaller part of the limit.
    fn request_bytes(&self) -> u64 {
        self.limit_bytes / 16
    }

    /// Returns the number of jobs in one request of the producer.
    pub(super) fn jobs_per_request(&self) -> u32 {
        let job_bytes = if self.label_bytes == 0 {
            ATTEMPT_BYTES / 4
        } else {
            ATTEMPT_BYTES + self.label_bytes
        };
        (self.request_bytes() / job_bytes) as u32
    }

    /// Returns the number of jobs that a worker runs at a time.
    pub(super) fn slots(&self, is_failing: bool) -> usize {
        let error_bytes = if is_failing { self.error_bytes } else { 0 };
        (self.request_bytes() / (ATTEMPT_BYTES + error_bytes)) as usize
    }

    /// Returns the command that creates a queue.
    pub(super) fn configure(&self, queue: &str) -> Command {
        let mut settings = Settings::default();
        settings.lease_ms = LEASE_MS;
        settings.backoff.initial_ms = 100;
        settings.backoff.max_ms = 400;
        settings.max_attempts = match (queue, self.fragile_attempts) {
            (STORM, _) => self.max_attempts,
            (FRAGILE, Some(attempts)) => attempts,
            _ => limits::ATTEMPTS_MAX,
        };
        if queue == STORM && self.dead_jobs != DeadJobs::Stay {
            settings.dead_letter = Some(name(LETTERS));
        }
        Command::Configure {
            queue: name(queue),
            settings: settings.into(),
        }
    }

    /// Returns a job of the backlog.
    pub(super) fn backlog_job(&self, task: Task) -> NewJob {
        let mut job = task.job();
        if self.label_bytes > 0 {
            let value = "v".repeat(self.label_bytes as usize);
            job.labels = vec![("customer".into(), value.into())];
        }
        job
    }

    /// Returns how an attempt fails during the outage.
    pub(super) fn failure(&self, rng: &mut Rng) -> Failure {
        let mut phrase = "the service is unavailable; ".to_owned();
        match self.errors {
            Errors::Equal => {}
            Errors::WithIds => phrase.insert_str(0, &format!("request {:016x}: ", rng.draw())),
            Errors::AllDifferent => {
                let letters = (0..12).map(|_| char::from(b'g' + rng.below(20) as u8));
                phrase = letters.chain([' ']).collect();
            }
        }
        let error_bytes = self.error_bytes as usize;
        let error = phrase.repeat(error_bytes / phrase.len() + 1);
        Failure {
            log_tail: "l".repeat(self.log_tail_bytes as usize).into(),
            ..Failure::new(&error[..error_bytes])
        }
    }
}

/// The work for which a job stands. It is in the payload, so it stays the same when the job moves to another queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Task {
    Backlog(u32),
    /// The join job of the batch.
    Join,
    Healthy(u32),
    /// A harmless job in [`FRAGILE`].
    Bystander(u32),
    /// The job that crashes each worker that runs it.
    Poison,
}

impl Task {
    /// Returns bytes that are long enough to be stored on disk.
    pub(super) fn payload(self) -> Bytes {
        let (kind, number) = match self {
            Self::Backlog(number) => (0, number),
            Self::Join => (1, 0),
            Self::Healthy(number) => (2, number),
            Self::Bystander(number) => (3, number),
            Self::Poison => (4, 0),
        };
        let mut payload = vec![kind; 40];
        payload[1..5].copy_from_slice(&number.to_le_bytes());
        payload.into()
    }

    /// Returns the task with this payload, unless the payload is damaged.
    pub(super) fn of(payload: &[u8]) -> Option<Self> {
        let number = u32::from_le_bytes(payload.get(1..5)?.try_into().ok()?);
        let task = match payload[0] {
            0 => Self::Backlog(number),
            1 => Self::Join,
            2 => Self::Healthy(number),
            3 => Self::Bystander(number),
            _ => Self::Poison,
        };
        (task.payload() == payload).then_some(task)
    }

    pub(super) fn job(self) -> NewJob {
        let mut job = NewJob::default();
        job.payload = self.payload();
        job
    }
}
