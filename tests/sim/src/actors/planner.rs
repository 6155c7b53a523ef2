//! A client that uses schedules, deadlines, dependencies, dedupe keys, dead letters, redrives, retention, pauses and drains, and follows
//! the events of its queue and of single jobs. It is also the worker of this queue. `audit` checks the jobs at the end of the run.

use super::*;
use quorate_core::types::LogTime;
use quorate_harness::Rng;
use quorate_work_queue::machine::{
    Completion, Dedupe, DedupeUntil, Dependency, DependencyId, EventKind, Failure, JobChange,
    JobId, JobRules, Missed, OnDeadDependency, Order, Overlap, Position, QueueEvent, Redrive,
    Schedule, Subject,
};

/// The queue of the planner and of the schedule whose jobs do not overlap.
pub(crate) const PLANS: &str = "plans";
/// Its dead-letter queue.
pub(crate) const LETTERS: &str = "letters";
/// The queue of the other schedule. It has no worker.
pub(crate) const TICKS: &str = "ticks";
/// A queue whose jobs die or are purged, and whose drains end. It stores only dead jobs for long.
pub(crate) const BRIEF: &str = "brief";
/// A queue whose drain never ends.
const DRAINED: &str = "drained";

/// The label of the jobs that redrives select, and the labels with the policies of a schedule.
pub(crate) const SELECTED: &str = "selected";
pub(crate) const MISSED: &str = "missed";
pub(crate) const OVERLAP: &str = "overlap";

/// The age of the jobs that redrives select.
pub(crate) const OLDER_THAN_MS: u64 = 100;

/// The numbers of the timer for the next command, of the timer for the next queries, and of the calls that are not repeated.
const NEXT: u64 = 0;
const LOOK: u64 = 1;
const PROBE: u64 = 2;

/// The time for which a query waits for events.
const WAIT_MS: u64 = 200;

pub(crate) fn name(text: &str) -> Name {
    Name::new(text).expect("a valid literal")
}

/// Reads the events of a queue or job.
#[derive(Debug, Default)]
struct Follower {
    subject: Option<Subject>,
    after: Option<Position>,
    /// The number of the queries that continue from this position.
    number: u64,
    last: BTreeMap<JobId, JobChange>,
}

impl Follower {
    fn start(&mut self, subject: Subject) {
        (self.subject, self.after) = (Some(subject), None);
        self.number += 1;
        self.last.clear();
    }

    fn ask(&self, effects: &mut Effects<'_>) {
        if let Some(subject) = self.subject.clone() {
            let (after, wait_ms) = (self.after, WAIT_MS);
            let query = Query::Events {
                subject,
                after,
                wait_ms,
            };
            effects
                .calls
                .push((self.number, Call::Wait(query, wait_ms)));
        }
    }

    /// Checks that each event of a job follows from its previous one.
    fn receive(&mut self, events: &[QueueEvent], next: Option<Position>, ledger: &mut Ledger) {
        self.number += 1;
        self.after = next;
        self.subject.take_if(|_| next.is_none());
        for event in events {
            let EventKind::Job(new) = event.kind else {
                self.last.clear();
                continue;
            };
            if let Some(old) = self.last.insert(new.job, new)
                && !follows(&old, &new)
            {
                ledger.report_violation("P18", format!("the event {new:?} follows {old:?}"));
            }
        }
    }
}

fn follows(old: &JobChange, new: &JobChange) -> bool {
    match (old.state, new.state) {
        (State::Ready, State::Leased) => new.attempts == old.attempts + 1,
        (State::Blocked, State::Ready | State::Delayed | State::Dead)
        | (State::Delayed, State::Ready | State::Dead)
        | (State::Ready, State::Dead)
        | (State::Leased, State::Ready | State::Delayed | State::Completed | State::Dead) => {
            new.attempts == old.attempts
        }
        _ => false,
    }
}

/// Sends commands one after the other.
#[derive(Debug, Default)]
pub(crate) struct Planner {
    number: u64,
    /// The commands that come before the random ones, last first.
    script: Vec<Command>,
    call: Option<RetriedCall>,
    has_stopped: bool,
    /// Its jobs and batches.
    created: Vec<DependencyId>,
    lease: Option<LeaseId>,
    session: Option<SessionId>,
    /// The followers of the queue and of a job.
    followers: [Follower; 2],
    /// The time of the last event.
    now: LogTime,
}

impl Planner {
    pub(super) fn signal(&mut self, signal: Signal, effects: &mut Effects<'_>) {
        match signal {
            Signal::Start => {
                self.number = PROBE;
                (self.followers[0].number, self.followers[1].number) = (1 << 40, 1 << 41);
                self.followers[0].start(Subject::Queue(name(PLANS)));
                self.script = setup(effects.rng);
                effects.timers.extend([(1, NEXT), (1, LOOK)]);
            }
            Signal::Timer(NEXT) => self.next(effects),
            Signal::Timer(LOOK) => {
                if let Some(DependencyId::Job(job)) = self.created.last()
                    && effects.rng.chance(200)
                {
                    self.followers[1].start(Subject::Job(*job));
                }
                self.followers.iter().for_each(|one| one.ask(effects));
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
            Signal::Answer(number, CallResult::Answered(Ok(Answer::Events(events, next)))) => {
                if let Some(one) = self.followers.iter_mut().find(|one| one.number == number) {
                    one.receive(&events, next, effects.ledger);
                }
                if let Some(EventKind::Job(change)) = events.last().map(|event| event.kind) {
                    self.now = self.now.max(change.at);
                }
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
            let command = enqueue(DRAINED, [NewJob::default()]);
            let (key, wait_ms) = (None, 0);
            effects.calls.push((
                PROBE,
                Call::Execute {
                    command,
                    key,
                    wait_ms,
                },
            ));
        }
        let (queue, rng) = (name(PLANS), &mut *effects.rng);
        match rng.below(26) {
            0..7 => enqueue(PLANS, [self.job(rng), self.job(rng)]),
            7 | 8 => {
                let mut redrive = Redrive::default();
                (redrive.state, redrive.to, redrive.max, redrive.rate) =
                    (Some(State::Ready), Some(queue), Some(2), Some(10));
                redrive.dry_run = rng.chance(400);
                redrive.label = (!redrive.dry_run).then(|| (SELECTED.into(), "".into()));
                (redrive.error_contains, redrive.older_than_ms) =
                    (Some("simul".into()), OLDER_THAN_MS);
                Command::Redrive {
                    queue: name(LETTERS),
                    redrive,
                    after: None,
                }
            }
            9 => Command::CreateBatch {
                queue,
                join: None,
                on_dead: OnDead::Join,
                key: None,
            },
            10 => {
                let queue = name(BRIEF);
                self.script.push(match rng.chance(500) {
                    true => Command::Purge { queue },
                    false => Command::Drain { queue },
                });
                let job = |deadline| {
                    with_rules(NewJob::default(), |rules| rules.deadline = Some(deadline))
                };
                enqueue(
                    BRIEF,
                    [LogTime(1), self.now.saturating_add_ms(400)].map(job),
                )
            }
            11 => {
                self.script = vec![
                    Command::Resume {
                        queue: queue.clone(),
                    },
                    Command::lease(self.request()),
                ];
                Command::Pause { queue }
            }
            _ => {
                let settlement = match rng.chance(200) {
                    true => Settlement::Fail(Failure::dead("simulated")),
                    false => Settlement::Complete(Completion::default()),
                };
                let settle = self.lease.take().map(|lease| Settle {
                    lease,
                    session: None,
                    settlement,
                });
                Command::Settle {
                    settle: Vec::from_iter(settle),
                    then: Some(self.request()),
                }
            }
        }
    }

    fn request(&mut self) -> LeaseRequest {
        LeaseRequest {
            queue: name(PLANS),
            worker: "planner".into(),
            session: self.session.take(),
            max: 1,
            lease_ms: Some(LEASE_MS),
            heartbeat: 0,
            provides: Default::default(),
            temporary_ms: None,
        }
    }

    fn job(&self, rng: &mut Rng) -> NewJob {
        let (mut job, mut rules) = (NewJob::default(), JobRules::default());
        job.priority = rng.pick(&[1, 2, 3]);
        job.not_before = rng
            .chance(150)
            .then(|| self.now.saturating_add_ms(rng.below(800)));
        if rng.chance(500) {
            job.labels.push((SELECTED.into(), "".into()));
        }
        rules.deadline = rng
            .chance(300)
            .then(|| self.now.saturating_add_ms(rng.below(1_500)));
        if rng.chance(400) {
            let [begun, last] = [DedupeUntil::Begun, DedupeUntil::Final].map(Dedupe::Until);
            let dedupe = rng.pick(&[Dedupe::WindowMs(1_000), begun, last, last]);
            (job.dedupe_key, rules.dedupe) = (Some(format!("{dedupe:?}").into()), Some(dedupe));
        }
        let recent = self.created.iter().rev().nth(rng.pick(&[0, 1, 2, 3]));
        if let Some(&id) = recent.filter(|_| rng.chance(350)) {
            let on_dead = rng.pick(&[
                OnDeadDependency::Wait,
                OnDeadDependency::Fail,
                OnDeadDependency::Run,
            ]);
            rules.depends_on = vec![Dependency { id, on_dead }];
        }
        job.rules = rules.boxed();
        job
    }

    fn answered(&mut self, number: u64, result: CallResult, effects: &mut Effects<'_>) {
        let is_settled =
            |call: &mut RetriedCall| call.number == number && call.settled(&result, effects);
        let Some(RetriedCall { call, .. }) = self.call.take_if(is_settled) else {
            return;
        };
        effects.timers.push((effects.rng.range(5, 80), NEXT));
        let (Call::Execute { command, .. }, CallResult::Executed(Ok((reply, _)))) = (call, result)
        else {
            return;
        };
        match (command, reply) {
            (Command::Enqueue { queue, jobs }, Reply::Enqueued(ids)) => match queue.as_str() {
                BRIEF => effects.ledger.overdue.push(ids[0].0),
                PLANS if jobs[0].batch.is_some() && jobs[0].rules.is_some() => {
                    let what = format!("{} depends on its own batch", ids[0].0);
                    effects.ledger.report_violation("P15", what);
                }
                PLANS => self
                    .created
                    .extend(ids.iter().map(|(id, _)| DependencyId::Job(*id))),
                _ => {}
            },
            (_, Reply::Batch(batch, _)) => {
                let (id, on_dead) = (batch.into(), OnDeadDependency::Wait);
                self.created.push(id);
                let mut child = NewJob::default();
                (child.batch, child.priority) = (Some((batch, 0)), 1);
                let cycle = with_rules(child.clone(), |rules| {
                    rules.depends_on.push(Dependency { id, on_dead });
                });
                let seal = Command::SealBatch { batch, expected: 1 };
                self.script = vec![seal, enqueue(PLANS, [child]), enqueue(PLANS, [cycle])];
            }
            (
                _,
                Reply::Settled {
                    leased: Some((session, leases)),
                    ..
                },
            ) => {
                if matches!(self.script.last(), Some(Command::Resume { .. })) && !leases.is_empty()
                {
                    effects
                        .ledger
                        .report_violation("pause", "a paused queue granted a lease".to_owned());
                }
                (self.session, self.lease) = (
                    Some(session),
                    leases.first().map(|lease| lease.id).or(self.lease),
                );
            }
            _ => {}
        }
    }
}

pub(super) fn with_rules(mut job: NewJob, set: impl FnOnce(&mut JobRules)) -> NewJob {
    set(job.rules.get_or_insert_default());
    job
}

pub(super) fn enqueue(queue: &str, jobs: impl Into<Vec<NewJob>>) -> Command {
    Command::Enqueue {
        queue: name(queue),
        jobs: jobs.into(),
    }
}

/// Returns the first commands, last first.
fn setup(rng: &mut Rng) -> Vec<Command> {
    let (mut plans, mut brief) = (Settings::default(), Settings::default());
    (plans.max_attempts, plans.dead_letter) = (1, Some(name(LETTERS)));
    (plans.order, plans.ageing_ms) = rng.pick(&[(Order::Deadline, 0), (Order::Fifo, 100)]);
    brief.retention_ms.cancelled = 100;
    let configure = |queue, settings: Settings| Command::Configure {
        queue: name(queue),
        settings: settings.into(),
    };
    let schedule = |queue, missed, overlap| {
        let mut schedule = Box::new(Schedule::new("* * * * * *", name(queue), NewJob::default()));
        (schedule.missed, schedule.overlap, schedule.job.priority) = (missed, overlap, 2);
        schedule.job.labels = vec![
            (MISSED.into(), format!("{missed:?}").into()),
            (OVERLAP.into(), format!("{overlap:?}").into()),
        ];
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
        enqueue(DRAINED, [never]),
        schedule(
            PLANS,
            Missed::All,
            rng.pick(&[Overlap::Hold, Overlap::Skip]),
        ),
        schedule(
            TICKS,
            rng.pick(&[Missed::Skip, Missed::One]),
            Overlap::Allow,
        ),
        configure(BRIEF, brief),
        configure(PLANS, plans),
    ]
}
