//! A client that retries and skips the jobs of a batch, cancels the batch, and deletes its queue. It also asks why the jobs wait.
//!
//! No other client uses this queue, its leases outlast the run, and it sends one request at a time. It therefore knows the state
//! of each job, and checks each response exactly.

use super::planner::{enqueue, name, with_rules};
use super::*;
use quorate_core::types::LogTime;
use quorate_harness::Rng;
use quorate_work_queue::machine::{
    BatchState, Completion, Counts, Dependency, Failure, JobId, OnDeadDependency, Rule,
};

/// The queue. It allows one lease at a time.
pub(crate) const MANAGED: &str = "managed";

/// The states of the jobs of a new batch. The dead one has missed its deadline, and the blocked one depends on the first.
const NEW: [State; 4] = [State::Ready, State::Dead, State::Delayed, State::Blocked];

/// A duration that is longer than any run.
const FOREVER_MS: u64 = 600_000;

/// The number of the timer for the next request.
const NEXT: u64 = 0;

#[derive(Debug)]
struct Child {
    id: JobId,
    state: State,
    is_skipped: bool,
}

/// The expected state of the queue, from its creation to its deletion.
#[derive(Debug, Default)]
struct Expected {
    exists: bool,
    is_paused: bool,
    batch: Option<BatchId>,
    is_sealed: bool,
    is_cancelled: bool,
    jobs: Vec<Child>,
    /// The live lease, and the index of its job.
    lease: Option<(LeaseId, usize)>,
}

impl Expected {
    fn batch_state(&self) -> BatchState {
        let is_done = |job: &Child| job.state == State::Completed || job.is_skipped;
        let holds = |job: &Child| job.state == State::Dead && !job.is_skipped;
        match self.is_cancelled {
            true => BatchState::Cancelled,
            false if self.jobs.iter().all(is_done) => BatchState::Completed,
            false if self.jobs.iter().any(holds) => BatchState::Held,
            false => BatchState::Running,
        }
    }

    fn first_ready(&self) -> Option<usize> {
        self.jobs.iter().position(|job| job.state == State::Ready)
    }

    /// Returns the rules that hold the job with this index back.
    fn rules(&self, index: usize) -> Vec<Rule> {
        let (job, is_full) = (&self.jobs[index], self.lease.is_some());
        let is_ready = job.state == State::Ready;
        let is_held = self.batch_state() == BatchState::Held;
        let rules = [
            (Rule::Paused, self.is_paused && job.state.is_waiting()),
            (Rule::Dependency, job.state == State::Blocked),
            (Rule::Delayed, job.state == State::Delayed),
            (Rule::Position, is_ready && self.first_ready() < Some(index)),
            (Rule::Concurrency, is_ready && is_full),
            (Rule::NoWorker, is_ready && !is_full && !self.is_paused),
            (
                Rule::Batch,
                job.state == State::Dead && !job.is_skipped && is_held,
            ),
        ];
        let applying = rules.into_iter().filter(|(_, applies)| *applies);
        applying.map(|(rule, _)| rule).collect()
    }

    /// Returns the next command that creates the queue and its batch, or else a random one.
    fn command(&self, rng: &mut Rng) -> Command {
        let queue = name(MANAGED);
        let Some(batch) = self.batch else {
            let mut settings = Box::new(Settings::default());
            (settings.concurrency.max, settings.lease_ms) = (Some(1), FOREVER_MS);
            return match self.exists {
                false => Command::Configure { queue, settings },
                true => Command::CreateBatch {
                    queue,
                    join: None,
                    on_dead: OnDead::Hold,
                    key: None,
                },
            };
        };
        let child = |index: u32| {
            let mut job = NewJob::default();
            job.batch = Some((batch, index));
            job.not_before = (index == 2).then_some(LogTime(1 << 42));
            with_rules(job, |rules| {
                rules.deadline = (index == 1).then_some(LogTime(1));
                rules
                    .depends_on
                    .extend(self.jobs.first().map(|first| Dependency {
                        id: first.id.into(),
                        on_dead: OnDeadDependency::Wait,
                    }));
            })
        };
        match self.jobs.len() {
            0 => return enqueue(MANAGED, [0, 1, 2].map(child)),
            3 => return enqueue(MANAGED, [child(3)]),
            _ if !self.is_sealed => return Command::SealBatch { batch, expected: 4 },
            _ => {}
        }
        let job = self.jobs[rng.pick(&[0, 1, 1, 2, 2, 3])].id;
        let has_ended = self.batch_state().is_final();
        match (rng.below(20), self.lease) {
            (0, _) => Command::CancelBatch { batch },
            (1, _) => Command::DeleteQueue { queue },
            (2..4, _) if self.is_paused => Command::Resume { queue },
            (2, _) => Command::Pause { queue },
            (4..8, _) => Command::RetryJob { job },
            (8..11, _) => Command::SkipChild { job },
            (_, Some((lease, _))) => Command::Settle {
                settle: vec![Settle {
                    lease,
                    session: None,
                    settlement: match rng.chance(200) {
                        true => Settlement::Fail(Failure::dead("simulated")),
                        false => Settlement::Complete(Completion::default()),
                    },
                }],
                then: None,
            },
            _ if has_ended => Command::DeleteQueue { queue },
            _ => Command::lease(LeaseRequest {
                queue,
                worker: "admin".into(),
                session: None,
                max: 1,
                lease_ms: None,
                heartbeat: 0,
                provides: Default::default(),
                temporary_ms: None,
            }),
        }
    }

    /// Whether the queue must accept a command.
    fn allows(&self, command: &Command) -> bool {
        let (batch, jobs) = (self.batch_state(), &self.jobs);
        let is = |id: &JobId, state| jobs.iter().any(|job| (job.id, job.state) == (*id, state));
        match command {
            Command::RetryJob { job } => {
                !batch.is_final() && (is(job, State::Dead) || is(job, State::Delayed))
            }
            Command::SkipChild { job } => is(job, State::Dead),
            Command::CancelBatch { .. } => batch != BatchState::Completed,
            Command::DeleteQueue { .. } => batch.is_final() && self.lease.is_none(),
            _ => true,
        }
    }

    fn change(&mut self, selects: impl Fn(&Child) -> bool, state: State, is_skipped: bool) {
        for job in self.jobs.iter_mut().filter(|job| selects(job)) {
            (job.state, job.is_skipped) = (state, is_skipped);
        }
    }

    /// Applies a command that was accepted. Returns whether its reply is the expected one.
    fn apply(&mut self, command: &Command, reply: &Reply) -> bool {
        match (command, reply) {
            (Command::Configure { .. }, _) => self.exists = true,
            (Command::DeleteQueue { .. }, _) => *self = Self::default(),
            (Command::Pause { .. }, _) => self.is_paused = true,
            (Command::Resume { .. }, _) => self.is_paused = false,
            (Command::SealBatch { .. }, _) => self.is_sealed = true,
            (Command::RetryJob { job }, _) => self.change(|it| it.id == *job, State::Ready, false),
            (Command::SkipChild { job }, _) => self.change(|it| it.id == *job, State::Dead, true),
            (Command::CancelBatch { .. }, _) => {
                self.is_cancelled = true;
                self.change(|job| job.state.is_waiting(), State::Cancelled, false);
            }
            (_, Reply::Batch(batch, _)) => self.batch = Some(*batch),
            (_, Reply::Enqueued(ids)) => {
                let new = ids.iter().zip(&NEW[self.jobs.len()..]);
                self.jobs.extend(new.map(|(&(id, _), &state)| Child {
                    id,
                    state,
                    is_skipped: false,
                }));
            }
            (
                _,
                Reply::Settled {
                    leased: Some((_, leases)),
                    ..
                },
            ) => {
                let next = self.first_ready().filter(|_| !self.is_paused);
                let job = next.map(|index| self.jobs[index].id);
                self.change(|it| Some(it.id) == job, State::Leased, false);
                self.lease = leases.first().map(|lease| lease.id).zip(next);
                return leases.iter().map(|lease| lease.job).eq(job);
            }
            (Command::Settle { settle, .. }, _) => {
                let state = match settle[0].settlement {
                    _ if self.is_cancelled => State::Cancelled,
                    Settlement::Complete(_) => State::Completed,
                    _ => State::Dead,
                };
                self.change(|job| job.state == State::Leased, state, false);
                if self.lease.take().is_some_and(|(_, index)| index == 0)
                    && state == State::Completed
                {
                    self.change(|job| job.state == State::Blocked, State::Ready, false);
                }
            }
            _ => return false,
        }
        true
    }

    /// Returns the promise that the answer to a query breaks.
    fn broken_by(&self, answer: &Answer) -> Option<&'static str> {
        let states = self.jobs.iter().map(|job| job.state);
        match answer {
            _ if !self.exists => Some("P23"),
            Answer::Batch(batch) => (batch.state != self.batch_state()).then_some("P23"),
            Answer::Jobs(jobs, _) if !jobs.iter().map(|job| job.state).eq(states.clone()) => {
                Some("P23")
            }
            Answer::Jobs(jobs, _) => {
                let is_right = jobs
                    .iter()
                    .enumerate()
                    .all(|(index, job)| job.waiting.iter().map(|it| it.rule).eq(self.rules(index)));
                (!is_right).then_some("P22")
            }
            Answer::Queue(queue) => {
                let applies = |rule| (0..NEW.len()).any(|index| self.rules(index).contains(&rule));
                let has_waiting = states.clone().any(State::is_waiting);
                let is_right = queue.waiting.iter().all(|it| applies(it.rule))
                    && !(has_waiting && queue.waiting.is_empty());
                (!is_right).then_some("P22")
            }
            _ => None,
        }
    }
}

/// Sends commands and queries one after the other. It stops at the first unexpected response.
#[derive(Debug, Default)]
pub(crate) struct Admin {
    number: u64,
    call: Option<RetriedCall>,
    expected: Expected,
    /// The batch that a query may read. There is none while the next log entry may still change the jobs.
    readable: Option<BatchId>,
    /// The number of the last query that waits for a change of the batch, and the counts that it names.
    watch: Option<(u64, Counts)>,
}

impl Admin {
    pub(super) fn signal(&mut self, signal: Signal, effects: &mut Effects<'_>) {
        match signal {
            Signal::Start | Signal::Timer(NEXT) if effects.winding_down => {}
            Signal::Start | Signal::Timer(NEXT) => self.next(effects),
            Signal::Timer(number) => {
                let call = self.call.iter().filter(|call| call.number == number);
                call.for_each(|call| call.send(effects));
            }
            Signal::Answer(number, CallResult::Answered(Ok(Answer::Batch(batch))))
                if self.watch == Some((number, batch.counts)) && !batch.state.is_final() =>
            {
                let what = format!("the wait for {} ended without a change", batch.id);
                effects.ledger.report_violation("P23", what);
            }
            Signal::Answer(number, result) => {
                let is_settled = |call: &mut RetriedCall| {
                    call.number == number && call.settled(&result, effects)
                };
                let Some(RetriedCall { call, .. }) = self.call.take_if(is_settled) else {
                    return;
                };
                match self.check(&call, &result, effects) {
                    None => effects.timers.push((effects.rng.range(5, 60), NEXT)),
                    Some(promise) => {
                        let what = format!("{call:?} returned {result:?} for {:?}", self.expected);
                        effects.ledger.report_violation(promise, what);
                    }
                }
            }
        }
    }

    fn next(&mut self, effects: &mut Effects<'_>) {
        self.number += 1;
        let queue = name(MANAGED);
        let call = match (self.readable.take(), effects.rng.below(5)) {
            (Some(batch), 0) => Call::Query(Query::Batch { batch }),
            (Some(_), 1) => Call::Query(Query::Queue { queue }),
            (Some(_), 2 | 3) => Call::Query(Query::Jobs {
                queue,
                state: None,
                label: None,
                after: None,
                limit: 0,
            }),
            _ => Call::Execute {
                command: self.expected.command(effects.rng),
                key: Some(key(71, self.number)),
                wait_ms: 0,
            },
        };
        self.call = Some(RetriedCall::start(call, self.number, effects));
    }

    /// Returns the promise that a response breaks.
    fn check(
        &mut self,
        call: &Call,
        result: &CallResult,
        effects: &mut Effects<'_>,
    ) -> Option<&'static str> {
        match (call, result) {
            (Call::Execute { command, .. }, CallResult::Executed(result)) => {
                let expected = &mut self.expected;
                // Dependents and the jobs of a cancelled batch change with the next log entry.
                let is_deferred = match command {
                    Command::Settle { then, .. } => then.is_none(),
                    command => matches!(command, Command::CancelBatch { .. }),
                };
                self.readable = expected
                    .batch
                    .filter(|_| expected.is_sealed && !is_deferred);
                let is_right = match (expected.allows(command), result) {
                    (true, Ok((reply, _))) => expected.apply(command, reply),
                    (is_allowed, result) => !is_allowed && result.is_err(),
                };
                effects.ledger.deletions += u64::from(!expected.exists);
                (!is_right).then_some("P23")
            }
            (_, CallResult::Answered(Ok(answer))) => {
                if let Answer::Batch(view) = answer {
                    self.number += 1;
                    self.watch = Some((self.number, view.counts));
                    let query = Query::WaitBatch {
                        batch: view.id,
                        counts: Some(view.counts),
                        wait_ms: FOREVER_MS,
                    };
                    effects
                        .calls
                        .push((self.number, Call::Wait(query, FOREVER_MS)));
                }
                self.expected.broken_by(answer)
            }
            (_, CallResult::Answered(Err(error))) => {
                (error.code == Code::NotFound && self.expected.exists).then_some("P23")
            }
            _ => None,
        }
    }
}
