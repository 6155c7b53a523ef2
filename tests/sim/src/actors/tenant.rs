//! A client that uses limits, fairness, quotas, resources, quarantine and speculative copies. It is also three workers, of which one
//! fails every job. It checks the leases that they consider valid, and `audit` checks the attempts at the end of the run.

use super::planner::name;
use super::*;
use quorate_harness::Rng;
use quorate_work_queue::machine::{
    Completion, Failure, Fairness, JobId, Quarantine, Resources, Speculation, WorkerState,
};

/// The queue with all rules, and the one that has only fairness.
pub(crate) const LIMITED: &str = "limited";
pub(crate) const FAIR: &str = "fair";

/// The limits on concurrency, for the queue and for each key.
const SLOTS: u32 = 4;
const KEY_SLOTS: u32 = 1;

/// The worker that fails every job. Each worker has one GPU.
const BAD: &str = "bad";
const WORKERS: [&str; 4] = ["first", "second", "second", BAD];

/// The true time in nanoseconds for which a lease is certainly valid after its request.
const VALID: SimTime = LEASE_MS * 950_000;

/// A lease that a worker considers valid.
#[derive(Debug)]
struct RunningJob {
    lease: Lease,
    worker: &'static str,
    valid_until: SimTime,
    /// When its work is done.
    done: SimTime,
}

impl RunningJob {
    /// Returns the concurrency key of the job or 0, and its number of GPUs.
    fn needs(&self) -> (u8, u8) {
        (self.lease.payload[0], self.lease.payload[1])
    }
}

/// Sends requests without waiting for their responses, and does not repeat them.
#[derive(Debug, Default)]
pub(crate) struct Tenant {
    number: u64,
    /// The number of queues that are configured.
    configured: usize,
    /// The requests for work without a response, with their workers and times.
    asked: BTreeMap<u64, (&'static str, SimTime)>,
    /// The cancellations without a response.
    cancelling: BTreeMap<u64, JobId>,
    held: Vec<RunningJob>,
}

impl Tenant {
    pub(super) fn signal(&mut self, signal: Signal, effects: &mut Effects<'_>) {
        match signal {
            Signal::Start | Signal::Timer(_) if effects.winding_down => {}
            Signal::Start | Signal::Timer(_) => {
                effects.timers.push((effects.rng.range(10, 50), 0));
                self.act(effects);
            }
            Signal::Answer(number @ (0 | 1), CallResult::Executed(Ok(_))) => {
                self.configured += usize::from(self.configured as u64 == number);
            }
            Signal::Answer(number, CallResult::Executed(Ok((reply, _)))) => {
                effects
                    .ledger
                    .cancelled
                    .extend(self.cancelling.remove(&number));
                if let (Some(asked), Ok((_, leases))) = (self.asked.remove(&number), reply.leased())
                {
                    leases
                        .into_iter()
                        .for_each(|lease| self.begin(lease, asked, effects));
                }
            }
            Signal::Answer(_, CallResult::Answered(Ok(Answer::Worker(view)))) => {
                for one in view
                    .queues
                    .iter()
                    .filter(|one| one.state == WorkerState::Quarantined)
                {
                    effects
                        .ledger
                        .quarantines
                        .extend(one.until.map(|until| (view.name.clone(), one.since, until)));
                }
            }
            Signal::Answer(..) => {}
        }
    }

    fn send(&mut self, command: Command, effects: &mut Effects<'_>) {
        let (number, key) = match command {
            Command::Configure { .. } => (self.configured as u64, None),
            _ => {
                self.number += 1;
                (self.number + 1, Some(key(61, self.number)))
            }
        };
        effects.calls.push((
            number,
            Call::Execute {
                command,
                key,
                wait_ms: effects.rng.pick(&[0, 100]),
            },
        ));
    }

    fn act(&mut self, effects: &mut Effects<'_>) {
        if let Some(queue) = [LIMITED, FAIR].get(self.configured) {
            let (queue, settings) = (name(queue), settings(queue));
            return self.send(
                Command::Configure {
                    queue,
                    settings: settings.into(),
                },
                effects,
            );
        }
        let done = self.held.extract_if(.., |held| held.done <= effects.at);
        let settle = Vec::from_iter(done.map(|held| Settle {
            lease: held.lease.id,
            session: None,
            settlement: match held.worker {
                BAD => Settlement::Fail(Failure::new("simulated")),
                _ => Settlement::Complete(Completion::default()),
            },
        }));
        if !settle.is_empty() {
            self.send(Command::Settle { settle, then: None }, effects);
        }
        let rng = &mut *effects.rng;
        let (queue, worker) = (
            name(rng.pick(&[LIMITED, LIMITED, LIMITED, FAIR])),
            rng.pick(&WORKERS),
        );
        let command = match (rng.below(20), self.held.last()) {
            (0..5, _) => Command::Enqueue {
                jobs: (0..3).map(|_| job(rng, &queue)).collect(),
                queue,
            },
            (5, Some(held)) => {
                self.cancelling.insert(self.number + 2, held.lease.job);
                Command::CancelJob {
                    job: held.lease.job,
                }
            }
            (5..8, _) => {
                return effects
                    .calls
                    .push((u64::MAX, Call::Query(Query::Worker { worker: BAD.into() })));
            }
            _ => {
                self.asked.insert(self.number + 2, (worker, effects.at));
                Command::lease(LeaseRequest {
                    queue,
                    worker: worker.into(),
                    session: None,
                    max: rng.pick(&[1, 3]),
                    lease_ms: Some(LEASE_MS),
                    heartbeat: 0,
                    provides: Resources::new().quantity("gpu", 1),
                    temporary_ms: None,
                })
            }
        };
        self.send(command, effects);
    }

    /// Starts the work of a lease, and checks the limits for all leases that are valid now.
    fn begin(
        &mut self,
        lease: Lease,
        (worker, asked): (&'static str, SimTime),
        effects: &mut Effects<'_>,
    ) {
        let (job, work_ms): (JobId, u64) = (lease.job, effects.rng.pick(&[5, 5, 5, 20, 400]));
        let (valid_until, done) = (asked + VALID, effects.at + work_ms * 1_000_000);
        let new = RunningJob {
            lease,
            worker,
            valid_until,
            done,
        };
        let (key, _) = new.needs();
        self.held.push(new);
        let count = |counts: &dyn Fn(&RunningJob) -> bool| {
            let valid = |held: &&RunningJob| {
                held.valid_until > effects.at && held.lease.queue.as_str() == LIMITED
            };
            self.held
                .iter()
                .filter(valid)
                .filter(|held| counts(held))
                .count()
        };
        for (count, limit, what) in [
            (count(&|_| true), SLOTS, "its queue"),
            (
                count(&|held| key != 0 && held.needs().0 == key),
                KEY_SLOTS,
                "its key",
            ),
            (
                count(&|held| held.worker == worker && held.needs().1 == 1),
                1,
                "the GPU of its worker",
            ),
        ] {
            if count > limit as usize {
                effects.ledger.report_violation(
                    "P19",
                    format!("with {job}, {what} has {count} valid leases"),
                );
            }
        }
    }
}

fn job(rng: &mut Rng, queue: &Name) -> NewJob {
    let (mut job, weight) = (NewJob::default(), rng.pick(&[1, 2, 3]));
    let [key, gpus] = match queue.as_str() {
        LIMITED => [rng.pick(&[0, 0, 1, 2]), rng.pick(&[0, 0, 1])],
        _ => [0, 0],
    };
    job.payload = vec![key, gpus].into();
    let sharing = job.sharing_mut();
    (sharing.fairness_key, sharing.weight) = (Some(weight.to_string().into()), Some(weight));
    sharing.concurrency_key = (key != 0).then(|| key.to_string().into());
    sharing.requires = Resources::new().quantity("gpu", gpus.into());
    sharing.idempotent = rng.chance(800);
    job
}

fn settings(queue: &str) -> Settings {
    let mut settings = Settings::default();
    settings.fairness = Fairness::Weighted;
    (settings.backoff.initial_ms, settings.backoff.max_ms) = (10, 10);
    if queue == LIMITED {
        (settings.concurrency.max, settings.concurrency.per_key) = (Some(SLOTS), Some(KEY_SLOTS));
        (settings.rate.per_second, settings.rate.burst) = (Some(40.0), Some(2));
        (
            settings.rate.per_key.per_second,
            settings.rate.per_key.burst,
        ) = (Some(10.0), Some(1));
        settings.max_jobs_per_key = Some(3);
        let (mut quarantine, mut speculation) = (Quarantine::default(), Speculation::default());
        (quarantine.failures, quarantine.duration_ms) = (1, 500);
        (speculation.quantile, speculation.budget) = (0.5, 0.2);
        (settings.quarantine, settings.speculation) = (Some(quarantine), Some(speculation));
    }
    settings
}
