//! A client that uses schedules, deadlines, dependencies, dedupe windows, dead letters and a drain, and follows the events of its
//! queue. It is also the worker of this queue. `audit` checks the jobs at the end of the run.

use super::*;
use quorate_core::types::LogTime;
use quorate_work_queue::machine::{
    Completion, Dedupe, Dependency, EventKind, Failure, JobChange, JobId, JobRules, Missed,
    OnDeadDependency, Order, Overlap, Position, QueueEvent, Redrive, Schedule, Subject,
};

/// The queue of the planner and of the schedule that waits for its previous job.
pub(crate) const PLANS: &str = "plans";
/// Its dead-letter queue.
pub(crate) const LETTERS: &str = "letters";
/// The queue of the other schedule. It has no worker.
pub(crate) const TICKS: &str = "ticks";
/// A queue whose drain never ends.
const DRAINED: &str = "drained";

/// The numbers of the timer for the next command, of the timer for the next query, and of the calls that are not repeated.
const NEXT: u64 = 0;
const LOOK: u64 = 1;
const PROBE: u64 = 2;

pub(crate) fn name(text: &str) -> Name {
    Name::new(text).expect("a valid literal")
}

/// Sends commands one after the other.
#[derive(Debug, Default)]
pub(crate) struct Planner {
    number: u64,
    /// The commands that come before the random ones, last first.
    script: Vec<Command>,
    call: Option<RetriedCall>,
    has_stopped: bool,
    jobs: Vec<JobId>,
    lease: Option<LeaseId>,
    session: Option<SessionId>,
    /// The position in the events, and the number of the query that continues from it.
    position: (Option<Position>, u64),
    last_events: BTreeMap<JobId, JobChange>,
    /// The time of the last event.
    now: LogTime,
}

impl Planner {
    pub(super) fn signal(&mut self, signal: Signal, effects: &mut Effects<'_>) {
        match signal {
            Signal::Start => {
                self.number = PROBE;
                self.position.1 = 1 << 40;
                self.script = setup(effects.rng.chance(500));
                effects.timers.extend([(1, NEXT), (1, LOOK)]);
            }
            Signal::Timer(NEXT) => self.next(effects),
            Signal::Timer(LOOK) => {
                let (after, number) = self.position;
                let query = Query::Events {
                    subject: Subject::Queue(name(PLANS)),
                    after,
                    wait_ms: 0,
                };
                effects.calls.push((number, Call::Query(query)));
                effects.timers.push((effects.rng.range(50, 300), LOOK));
            }
            Signal::Timer(number) => self
                .call
                .iter()
                .filter(|call| call.number == number)
                .for_each(|call| call.send(effects)),
            Signal::Answer(PROBE, CallResult::Executed(Ok(_))) => {
                effects
                    .ledger
                    .report_violation("drain", "a draining queue accepted a job".to_owned());
            }
            Signal::Answer(number, CallResult::Answered(Ok(Answer::Events(events, next))))
                if number == self.position.1 =>
            {
                self.position = (Some(next), number + 1);
                events.iter().for_each(|event| self.check(event, effects));
            }
            Signal::Answer(number, result) => self.answered(number, result, effects),
        }
    }

    fn next(&mut self, effects: &mut Effects<'_>) {
        if effects.winding_down && !self.has_stopped && self.script.is_empty() {
            self.has_stopped = true;
            self.script = [PLANS, TICKS]
                .map(|schedule| Command::DeleteSchedule {
                    name: name(schedule),
                })
                .into();
        }
        let command = match self.script.pop() {
            Some(command) => command,
            None if self.has_stopped => return,
            None => self.command(effects),
        };
        self.number += 1;
        let call = Call::Execute {
            command,
            key: Some(key(51, self.number)),
            wait_ms: 0,
        };
        self.call = Some(RetriedCall::start(call, self.number, effects));
    }

    fn command(&mut self, effects: &mut Effects<'_>) -> Command {
        if effects.rng.chance(50) {
            let command = Command::Enqueue {
                queue: name(DRAINED),
                jobs: vec![NewJob::default()],
            };
            effects.calls.push((
                PROBE,
                Call::Execute {
                    command,
                    key: None,
                    wait_ms: 0,
                },
            ));
        }
        let queue = name(PLANS);
        match effects.rng.below(20) {
            0..7 => Command::Enqueue {
                queue,
                jobs: vec![self.job(effects), self.job(effects)],
            },
            7 => {
                let mut redrive = Redrive::default();
                (redrive.state, redrive.to, redrive.max, redrive.rate) =
                    (Some(State::Ready), Some(queue), Some(2), Some(10));
                Command::Redrive {
                    queue: name(LETTERS),
                    redrive,
                    after: None,
                }
            }
            _ => {
                let settlement = match effects.rng.chance(200) {
                    true => Settlement::Fail(Failure::dead("simulated")),
                    false => Settlement::Complete(Completion::default()),
                };
                let settle = self.lease.take().map(|lease| Settle {
                    lease,
                    session: None,
                    settlement,
                });
                let (session, lease_ms) = (self.session.take(), Some(LEASE_MS));
                let request = LeaseRequest {
                    queue,
                    worker: "planner".into(),
                    session,
                    max: 1,
                    lease_ms,
                    heartbeat: 0,
                };
                Command::Settle {
                    settle: Vec::from_iter(settle),
                    then: Some(request),
                }
            }
        }
    }

    fn job(&self, effects: &mut Effects<'_>) -> NewJob {
        let (rng, mut job, mut rules) = (&mut *effects.rng, NewJob::default(), JobRules::default());
        job.priority = u8::try_from(rng.range(1, 4)).unwrap_or(0);
        job.not_before = rng
            .chance(150)
            .then(|| self.now.saturating_add_ms(rng.below(800)));
        rules.deadline = rng
            .chance(300)
            .then(|| self.now.saturating_add_ms(rng.below(1_500)));
        if rng.chance(300) {
            job.dedupe_key = Some(rng.below(2).to_string().into());
            rules.dedupe = Some(Dedupe::WindowMs(1_000));
        }
        let recent = self
            .jobs
            .iter()
            .rev()
            .nth(usize::try_from(rng.below(4)).unwrap_or(0));
        if let Some(dependency) = recent.filter(|_| rng.chance(350)) {
            let policies = [
                OnDeadDependency::Wait,
                OnDeadDependency::Fail,
                OnDeadDependency::Run,
            ];
            let on_dead = policies[usize::try_from(rng.below(3)).unwrap_or(0)];
            rules.depends_on = vec![Dependency {
                id: (*dependency).into(),
                on_dead,
            }];
        }
        job.rules = rules.boxed();
        job
    }

    fn answered(&mut self, number: u64, result: CallResult, effects: &mut Effects<'_>) {
        if self
            .call
            .take_if(|call| call.number == number && call.settled(&result, effects))
            .is_none()
        {
            return;
        }
        match result {
            CallResult::Executed(Ok((Reply::Enqueued(ids), _))) if self.script.is_empty() => {
                self.jobs.extend(ids.iter().map(|(id, _)| *id));
            }
            CallResult::Executed(Ok((
                Reply::Settled {
                    leased: Some((session, leases)),
                    ..
                },
                _,
            ))) => {
                (self.session, self.lease) = (Some(session), leases.first().map(|lease| lease.id));
            }
            _ => {}
        }
        effects.timers.push((effects.rng.range(5, 80), NEXT));
    }

    /// Checks that the event of a job follows from its previous one.
    fn check(&mut self, event: &QueueEvent, effects: &mut Effects<'_>) {
        let EventKind::Job(new) = event.kind else {
            return self.last_events.clear();
        };
        self.now = new.at;
        let Some(old) = self.last_events.insert(new.job, new) else {
            return;
        };
        let follows = match (old.state, new.state) {
            (State::Ready, State::Leased) => new.attempts == old.attempts + 1,
            (State::Blocked, State::Ready | State::Delayed | State::Dead)
            | (State::Delayed, State::Ready | State::Dead)
            | (State::Ready, State::Dead)
            | (State::Leased, State::Ready | State::Delayed | State::Completed | State::Dead) => {
                new.attempts == old.attempts
            }
            _ => false,
        };
        if !follows {
            effects
                .ledger
                .report_violation("P18", format!("the event {new:?} follows {old:?}"));
        }
    }
}

/// Returns the first commands, last first.
fn setup(by_deadline: bool) -> Vec<Command> {
    let mut settings = Settings::default();
    (settings.max_attempts, settings.dead_letter) = (1, Some(name(LETTERS)));
    (settings.order, settings.ageing_ms) = if by_deadline {
        (Order::Deadline, 0)
    } else {
        (Order::Fifo, 100)
    };
    let schedule = |queue, overlap| {
        let mut schedule = Box::new(Schedule::new("* * * * * *", name(queue), NewJob::default()));
        (schedule.missed, schedule.overlap, schedule.job.priority) = (Missed::All, overlap, 2);
        Command::PutSchedule {
            name: name(queue),
            schedule,
        }
    };
    let mut never = NewJob::default();
    never.not_before = Some(LogTime(1 << 42));
    vec![
        Command::Drain {
            queue: name(DRAINED),
        },
        Command::Enqueue {
            queue: name(DRAINED),
            jobs: vec![never],
        },
        schedule(PLANS, Overlap::Hold),
        schedule(TICKS, Overlap::Allow),
        Command::Configure {
            queue: name(PLANS),
            settings,
        },
    ]
}
