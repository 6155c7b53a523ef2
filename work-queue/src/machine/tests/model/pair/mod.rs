//! Runs the machine and the model side by side: both receive each step, and all responses are compared.

mod compare;
mod outages;

use super::super::*;
use super::naive::{Expected, KEPT_MAX, ModelJob, Naive};
use super::rules::ModelSchedule;
use super::steps::{SPARE, Spec, Step, WORKERS, queue_name, resources, settlement};
use quorate_core::types::number_of;
use std::collections::{BTreeMap, BTreeSet};

/// The machine, the model, and the objects that steps select from.
pub(super) struct Pair {
    pub(super) rig: Rig,
    model: Naive,
    leases: Vec<LeaseId>,
    jobs: Vec<JobId>,
    batches: Vec<BatchId>,
    sessions: Vec<SessionId>,
    last: Option<Settle>,
    /// Digest at the start of the snapshot in progress, and the slices of the snapshot.
    snapshot: Option<(u64, Vec<Vec<u8>>)>,
    /// Jobs that were completed at the end of a step.
    completed: BTreeSet<JobId>,
    /// The position in the events of the first queue, and the states of its jobs according to these events.
    followed: Option<(Position, BTreeMap<JobId, State>)>,
    backup: Option<(QueueStateMachine, Naive)>,
    /// Whether a restore has made the position in the events invalid.
    is_restored: bool,
}

/// Returns the ID that the machine has given a job in its new queue.
fn copy(rig: &Rig) -> impl Fn(JobId) -> JobId + '_ {
    |id| {
        let is_copy = |job: &state::rows::Job| {
            job.links()
                .and_then(|links| links.origin.as_ref())
                .is_some_and(|origin| origin.job == id)
        };
        rig.machine
            .jobs
            .iter()
            .find(|(_, job)| is_copy(job))
            .expect("the job has moved (P17)")
            .0
    }
}

/// Returns the request of a worker.
fn request_of(worker: usize, queue: usize, session: Option<SessionId>, max: u32) -> LeaseRequest {
    LeaseRequest {
        queue: queue_name(queue),
        worker: text(&worker.to_string()),
        provides: resources(worker),
        ..request(session, max)
    }
}

fn pick<T: Copy>(of: &[T], n: usize) -> Option<T> {
    (!of.is_empty()).then(|| of[n % of.len()])
}

fn agree<T: PartialEq + std::fmt::Debug>(got: Result<T, Error>, expected: Expected<T>) {
    assert_eq!(
        got.as_ref().map_err(|error| error.code),
        expected.as_ref().map_err(|code| *code),
        "{got:?}"
    );
}

impl Pair {
    pub(super) fn new() -> Self {
        let mut rig = Rig::new();
        rig.machine.capacity.kept_jobs = KEPT_MAX as u64;
        rig.machine.capacity.steps = 3;
        let model = Naive {
            now: rig.now.0,
            ..Naive::default()
        };
        Self {
            rig,
            model,
            leases: Vec::new(),
            jobs: Vec::new(),
            batches: Vec::new(),
            sessions: Vec::new(),
            last: None,
            snapshot: None,
            completed: BTreeSet::new(),
            followed: None,
            backup: None,
            is_restored: false,
        }
    }

    fn run(&mut self, command: Command) -> Result<Reply, Error> {
        let reply = self.rig.run(command);
        self.rig.drain();
        reply
    }

    fn done(&mut self, command: Command) -> Result<(), Error> {
        self.run(command)
            .map(|reply| assert_eq!(reply, Reply::Done))
    }

    fn count(&mut self, command: Command) -> Result<u64, Error> {
        self.run(command).map(|reply| match reply {
            Reply::Count(n) => n,
            other => panic!("{other:?}"),
        })
    }

    fn kept(&mut self, command: Command) -> Result<bool, Error> {
        self.run(command).map(|reply| match reply {
            Reply::LeaseUpdated {
                cancel_requested, ..
            } => cancel_requested,
            other => panic!("{other:?}"),
        })
    }

    fn new_job(&self, spec: &Spec) -> NewJob {
        let batch = spec
            .place
            .and_then(|(n, index)| Some((pick(&self.batches, n)?, index)));
        let mut rules = JobRules {
            dedupe: spec.dedupe.filter(|_| spec.key.is_some()),
            timeout_ms: spec.timeout_ms,
            ..JobRules::default()
        };
        // If several jobs of such a batch die at the same time, any of them may be the one that cancels the others.
        let cancels = |id| {
            self.model
                .batches
                .iter()
                .any(|batch| batch.id == id && batch.on_dead == OnDead::Cancel)
        };
        if !batch.is_some_and(|(id, _)| cancels(id)) {
            rules.deadline = spec.deadline.map(|ms| self.rig.now.saturating_add_ms(ms));
            let recent = &self.jobs[self.jobs.len().saturating_sub(6)..];
            let dependency = |&(n, on_dead): &(usize, _)| {
                let id = if n % 4 == 0 {
                    pick(&self.batches, n / 4)?.into()
                } else {
                    pick(recent, n)?.into()
                };
                Some(Dependency { id, on_dead })
            };
            rules.depends_on = spec.depends_on.iter().filter_map(dependency).collect();
            rules.depends_on.dedup_by_key(|dependency| dependency.id);
        }
        // Many children that are sent again have the same payload.
        let payload = match batch {
            Some(_) => format!("{:100}", spec.priority % 2),
            None => format!("{spec:?}"),
        };
        NewJob {
            payload: payload.into(),
            priority: spec.priority,
            not_before: spec.delay.map(|ms| self.rig.now.saturating_add_ms(ms)),
            dedupe_key: spec.key.map(|key| text(&format!("k{key}"))),
            max_attempts: spec.max_attempts,
            batch,
            labels: vec![(text("priority"), text(&spec.priority.to_string()))],
            rules: rules.boxed(),
            sharing: spec.sharing.clone(),
            ..NewJob::default()
        }
    }

    /// Updates the batches and the dead letters of the model, which adopts the IDs of the new jobs.
    fn review(&mut self) {
        let Self { rig, model, .. } = self;
        model.review(&|id| match rig.ask(Query::Batch { batch: id }) {
            Ok(Answer::Batch(view)) => view.join,
            other => panic!("{other:?}"),
        });
        self.jobs.extend(model.arrive(&copy(rig)));
    }

    fn schedule(&mut self, step: &Step) {
        let name = name("s");
        match *step {
            Step::PutSchedule(seconds, missed, overlap, paused) => {
                let cron = format!("*/{seconds} * * * * *");
                let definition = Schedule {
                    missed,
                    overlap,
                    paused,
                    ..Schedule::new(&cron, queue_name(SPARE), job("tick"))
                };
                let schedule = Box::new(definition.clone());
                agree(self.done(Command::PutSchedule { name, schedule }), Ok(()));
                let (old, period) = (self.model.schedule.take(), seconds * 1_000);
                let same = old
                    .as_ref()
                    .filter(|old| old.period == period && !old.definition.paused);
                let after = same.map_or(self.model.now, |old| old.after);
                let previous = old.and_then(|old| old.previous);
                self.model.schedule = Some(ModelSchedule {
                    definition,
                    period,
                    after,
                    previous,
                });
                self.model.queue(SPARE);
            }
            Step::DeleteSchedule => {
                let expected = self.model.schedule.take().map(drop).ok_or(Code::NotFound);
                agree(self.done(Command::DeleteSchedule { name }), expected);
            }
            // Without this feature, there is no calendar.
            _ if cfg!(feature = "node") => {
                self.rig.tick();
                let machine = &self.rig.machine;
                self.model.tick(&|new| {
                    machine
                        .jobs
                        .iter()
                        .find(|(_, job)| {
                            let payload = machine.values.show(&job.payload);
                            NewJob {
                                payload,
                                ..job.as_enqueued()
                            } == *new
                        })
                        .expect("a tick has a job (P16)")
                        .0
                });
            }
            _ => {}
        }
    }

    /// Ends the drains of empty queues. A queue may also have been empty before a join job of this step.
    fn end_drains(&mut self) {
        for (number, row) in self.model.queues.iter_mut().filter(|(_, row)| row.draining) {
            let left: Vec<_> = self
                .model
                .jobs
                .iter()
                .filter(|job| job.queue == *number && !job.state.is_final())
                .collect();
            if left.iter().all(|job| job.joins.is_some()) {
                let view = self.rig.ask(Query::Queue {
                    queue: queue_name(*number),
                });
                row.draining = !left.is_empty() && view.and_then(Answer::queue).unwrap().draining;
            }
        }
    }

    /// Returns the delay that the machine chose for a job, if the job is still delayed at the end of the step.
    fn delay(rig: &Rig) -> impl Fn(JobId) -> Option<u64> + '_ {
        |id| {
            rig.view(id)
                .ready_at
                .map(|at| at.saturating_ms_since(rig.now))
        }
    }

    fn enqueue(&mut self, queue: usize, specs: &[Spec]) {
        let jobs: Vec<_> = specs.iter().map(|spec| self.new_job(spec)).collect();
        self.enqueue_jobs(queue, jobs);
    }

    fn enqueue_jobs(&mut self, queue: usize, jobs: Vec<NewJob>) {
        let expected = self.model.enqueue(queue, &jobs);
        let command = Command::Enqueue {
            queue: queue_name(queue),
            jobs: jobs.clone(),
        };
        let (answer, expected) = match (self.run(command), expected) {
            (Ok(Reply::Enqueued(answer)), Ok(expected)) => (answer, expected),
            (got, expected) => {
                assert_eq!(
                    got.map(|_| ()).map_err(|error| error.code),
                    expected.map(|_| ())
                );
                return;
            }
        };
        for ((new, (id, duplicate)), known) in jobs.into_iter().zip(answer).zip(expected) {
            let known = known.or_else(|| self.model.job(id).map(|job| job.id));
            assert_eq!(duplicate, known.is_some());
            match known {
                Some(known) => assert_eq!(id, known),
                None => {
                    let is_newer = |other: &JobId| number_of(other.0) < number_of(id.0);
                    assert!(self.jobs.iter().all(is_newer), "IDs only grow");
                    self.jobs.push(id);
                    self.model.add(id, queue, new, None);
                }
            }
        }
    }

    /// Compares the leases of a response with those of the model.
    fn granted(
        &mut self,
        (queue, worker): (usize, usize),
        max: u32,
        session: SessionId,
        leases: &[Lease],
    ) {
        let records = &mut self.model.queue(queue).shares.workers;
        records.entry(worker).or_default();
        if !self.model.sessions.contains(&session) {
            self.model.sessions.push(session);
            self.model.workers.insert(session, worker);
            self.sessions.push(session);
        }
        for lease in leases {
            let choices = self.model.choices(queue, worker);
            assert!(
                choices.contains(&Some(lease.job)),
                "in order and within the limits (P7, P19, P21, P32): {} {choices:?}",
                lease.job
            );
            let is_newer = |other: &LeaseId| number_of(other.0) < number_of(lease.id.0);
            assert!(self.leases.iter().all(is_newer), "tokens only grow (P3)");
            self.model.grant(lease, session);
            self.leases.push(lease.id);
        }
        if leases.len() < max as usize {
            assert!(
                self.model.choices(queue, worker).contains(&None),
                "ready jobs are leased"
            );
        }
    }

    fn straggle(&mut self, queue: usize) {
        let mut settings = self
            .model
            .queues
            .get(&queue)
            .map(|row| row.settings.clone())
            .unwrap_or_default();
        settings.speculation = Some(Speculation {
            quantile: 0.5,
            budget: 0.5,
        });
        self.step(&Step::Configure(queue, settings));
        let sharing = Sharing {
            idempotent: true,
            ..Sharing::default()
        }
        .shared();
        for round in 0..6 {
            self.enqueue_jobs(
                queue,
                vec![NewJob {
                    priority: 0,
                    sharing: sharing.clone(),
                    ..job("a")
                }],
            );
            self.step(&Step::Lease(queue, 1, None, 0));
            if let Some(&lease) = self.leases.last().filter(|_| round < 5) {
                let (session, settlement) = (None, complete("done"));
                self.settle_all(
                    vec![Settle {
                        lease,
                        session,
                        settlement,
                    }],
                    None,
                );
                self.settle_model();
            }
        }
        self.step(&Step::Pass(1));
        self.step(&Step::Lease(queue, 3, None, 1));
    }

    fn lease(&mut self, queue: usize, max: u32, session: Option<usize>, worker: usize) {
        let session = session.and_then(|n| pick(&self.sessions, n));
        let worker = session
            .and_then(|session| self.model.workers.get(&session))
            .map_or(worker, |known| *known);
        let request = request_of(worker, queue, session, max);
        let open = session.is_none_or(|session| self.model.sessions.contains(&session));
        let wait_key = self
            .rig
            .machine
            .wait_key(&Command::lease(request.clone()))
            .is_some();
        match self.run(Command::lease(request)) {
            Ok(Reply::Settled {
                leased: Some((session, leases)),
                ..
            }) => {
                assert!(open);
                assert_eq!(wait_key, max > 0 && leases.is_empty());
                self.granted((queue, worker), max, session, &leases);
            }
            other => {
                assert!(!open && !wait_key);
                assert_eq!(code(other), Code::SessionExpired);
            }
        }
    }

    fn settle(&mut self, picks: &[(usize, u8)], then: Option<usize>) {
        let settle: Vec<_> = picks
            .iter()
            .filter_map(|(n, kind)| {
                // Usually selects a lease that may be live.
                let recent = self.leases.len().saturating_sub(6);
                let lease = if n.is_multiple_of(4) {
                    pick(&self.leases, *n)
                } else {
                    pick(&self.leases[recent..], *n)
                };
                Some(Settle {
                    lease: lease?,
                    session: None,
                    settlement: settlement(*kind),
                })
            })
            .collect();
        self.settle_all(settle, then);
    }

    fn settle_all(&mut self, settle: Vec<Settle>, then: Option<usize>) {
        self.last = settle.last().cloned().or(self.last.take());
        let worker = self.leases.len() % WORKERS;
        let request = then.map(|queue| request_of(worker, queue, None, 1));
        let command = Command::Settle {
            settle: settle.clone(),
            then: request,
        };
        let Ok(Reply::Settled { outcomes, leased }) = self.rig.run(command) else {
            panic!("each settlement has a separate result");
        };
        for (settle, outcome) in settle.iter().zip(outcomes) {
            let expected = self.model.settle(settle, &Self::delay(&self.rig));
            agree(outcome, expected);
            self.review();
        }
        if let Some((session, leases)) = leased {
            self.granted((then.unwrap(), worker), 1, session, &leases);
        }
        self.rig.drain();
    }

    fn expire(&mut self, n: usize, cause: u8, current: bool) {
        let Some(lease) = pick(&self.leases, n) else {
            return;
        };
        let cause = [
            ExpireCause::Silent,
            ExpireCause::Unlisted,
            ExpireCause::Revoked,
        ][usize::from(cause)];
        let known = self.model.running().find(|(_, one)| one.lease == lease);
        let extensions = known.map_or(0, |(_, one)| one.extensions) + u32::from(!current);
        let command = Command::ExpireLeases {
            leases: vec![(lease, extensions)],
            cause,
        };
        let got = self.count(command);
        let Self { rig, model, .. } = self;
        agree(
            got,
            Ok(model.expire(lease, extensions, cause, &Self::delay(rig))),
        );
    }

    fn stall(&mut self, n: usize) {
        let Some(lease) = pick(&self.leases, n) else {
            return;
        };
        let command = Command::RevokeLeases {
            leases: vec![lease],
            cause: RevokeCause::Stalled,
        };
        let got = self.count(command);
        agree(got, Ok(self.model.stall(lease)));
    }

    fn cancel(&mut self, n: usize) {
        let Some(job) = pick(&self.jobs, n) else {
            return;
        };
        let got = self.done(Command::CancelJob { job });
        let expected = match self.model.job(job).map(|job| (job.state, job.has_moved)) {
            None => Err(Code::NotFound),
            Some((State::Completed, _) | (_, true)) => Err(Code::AlreadySettled),
            Some(_) => {
                self.model.cancel(job);
                Ok(())
            }
        };
        agree(got, expected);
    }

    /// Returns a dead job in seven of eight cases if there is one, and otherwise any job.
    fn pick_mostly_dead(&self, n: usize) -> Option<JobId> {
        let dead = self
            .model
            .jobs
            .iter()
            .filter(|job| job.state == State::Dead);
        pick(&Vec::from_iter(dead.map(|job| job.id)), n)
            .filter(|_| !n.is_multiple_of(8))
            .or(pick(&self.jobs, n))
    }

    fn retry(&mut self, n: usize) {
        let Some(job) = self.pick_mostly_dead(n) else {
            return;
        };
        let got = self.done(Command::RetryJob { job });
        let has_moved = self.model.job(job).is_some_and(|job| job.has_moved);
        let expected = match self.model.job(job).map(|job| job.state) {
            None => Err(Code::NotFound),
            Some(_) if has_moved => Err(Code::InvalidArgument),
            Some(State::Dead | State::Delayed) if self.model.can_retry(job) => {
                self.model.requeue(job, self.rig.now.0);
                Ok(())
            }
            Some(State::Dead | State::Delayed) => Err(Code::BatchSealed),
            Some(_) => Err(Code::InvalidArgument),
        };
        agree(got, expected);
    }

    fn skip(&mut self, n: usize) {
        let Some(job) = self.pick_mostly_dead(n) else {
            return;
        };
        let got = self.done(Command::SkipChild { job });
        let expected = match self.model.job(job) {
            None => Err(Code::NotFound),
            Some(job) if job.state == State::Dead && job.new.batch.is_some() => {
                job.skipped = true;
                Ok(())
            }
            Some(_) => Err(Code::InvalidArgument),
        };
        agree(got, expected);
    }

    fn create(
        &mut self,
        queue: usize,
        join: Option<&(usize, Spec)>,
        on_dead: OnDead,
        key: Option<u8>,
    ) {
        let join = join.map(|(queue, spec)| {
            let spec = Spec {
                key: None,
                place: None,
                deadline: None,
                depends_on: Vec::new(),
                ..spec.clone()
            };
            (*queue, self.new_job(&spec))
        });
        let key = key.map(|key| text(&format!("b{key}")));
        let attaches = self.model.attaches(queue, key.as_ref());
        let drains = |queue: &usize| self.model.queues.get(queue).is_some_and(|row| row.draining);
        let is_rejected = drains(&queue) || join.as_ref().is_some_and(|join| drains(&join.0));
        let command = Command::CreateBatch {
            queue: queue_name(queue),
            join: join.clone().map(|(queue, job)| (queue_name(queue), job)),
            on_dead,
            key: key.clone(),
        };
        let first = attaches.and_then(|id| self.model.batch(id).cloned());
        let requested = join
            .as_ref()
            .map(|(queue, job)| (*queue, job.payload.clone()));
        let differs = first
            .as_ref()
            .is_some_and(|first| requested.is_some() && first.first_join != requested);
        // A join job cannot be compared after its removal, which can take several log entries.
        let has_fired = first.is_some_and(|first| first.fired.is_some());
        match self.run(command) {
            Ok(Reply::Batch(id, true)) => {
                assert_eq!(Some(id), attaches);
                assert!(!differs || has_fired);
            }
            Err(error) if error.code == Code::IdempotencyMismatch => assert!(differs || has_fired),
            Ok(Reply::Batch(id, false)) => {
                assert_eq!((attaches, is_rejected), (None, false));
                self.batches.push(id);
                self.model.create(id, queue, join, on_dead, key);
            }
            other => assert_eq!((code(other), is_rejected), (Code::OverQuota, true)),
        }
    }

    fn seal(&mut self, n: usize, expected: Option<u32>) {
        let Some(batch) = pick(&self.batches, n) else {
            return;
        };
        let there = self
            .model
            .jobs
            .iter()
            .filter(|job| job.new.batch.is_some_and(|(id, _)| id == batch))
            .count();
        let expected = expected.unwrap_or(u32::try_from(there).unwrap());
        let got = self.done(Command::SealBatch { batch, expected });
        agree(got, self.model.seal(batch, expected));
    }

    fn cancel_batch(&mut self, n: usize) {
        let Some(batch) = pick(&self.batches, n) else {
            return;
        };
        let got = self.done(Command::CancelBatch { batch });
        agree(got, self.model.cancel_batch(batch));
    }

    fn control(&mut self, step: &Step) {
        let Self { model, .. } = self;
        match *step {
            Step::Pause(queue, paused) => {
                let expected = match model.queues.get_mut(&queue) {
                    None => Err(Code::NotFound),
                    Some(row) => {
                        row.paused = paused;
                        row.has_moved &= paused;
                        row.draining &= paused;
                        Ok(())
                    }
                };
                let queue = queue_name(queue);
                let command = if paused {
                    Command::Pause { queue }
                } else {
                    Command::Resume { queue }
                };
                agree(self.done(command), expected);
            }
            Step::Purge(queue) => {
                let known = model.queues.contains_key(&queue);
                let expected = known.then(|| model.purge(queue)).ok_or(Code::NotFound);
                agree(
                    self.count(Command::Purge {
                        queue: queue_name(queue),
                    }),
                    expected,
                );
            }
            Step::Drain(queue) => {
                let expected = model.queues.get_mut(&queue).map(|row| row.draining = true);
                agree(
                    self.done(Command::Drain {
                        queue: queue_name(queue),
                    }),
                    expected.ok_or(Code::NotFound),
                );
            }
            Step::Redrive(queue, ref redrive) => {
                let command = Command::Redrive {
                    queue: queue_name(queue),
                    redrive: redrive.clone(),
                    after: None,
                };
                let got = self
                    .run(command)
                    .and_then(Reply::redriven)
                    .map(|(count, _)| count);
                agree(got, self.model.redrive(queue, redrive, &copy(&self.rig)));
            }
            Step::Delete(queue) => {
                let expected = model.delete(queue);
                agree(
                    self.done(Command::DeleteQueue {
                        queue: queue_name(queue),
                    }),
                    expected,
                );
            }
            Step::Configure(queue, ref settings) => {
                let settings = settings.clone();
                if settings.dead_letter.is_some() {
                    model.queue(SPARE);
                }
                model.configure(queue, settings.clone());
                agree(
                    self.done(Command::Configure {
                        queue: queue_name(queue),
                        settings: settings.into(),
                    }),
                    Ok(()),
                );
                // A shorter retention takes effect immediately.
                self.model.pass(0);
            }
            _ => {}
        }
    }

    fn sessions(&mut self, step: &Step) {
        match *step {
            Step::CloseSession(n) => {
                let Some(session) = pick(&self.sessions, n) else {
                    return;
                };
                let got = self.done(Command::CloseSession { session });
                let Self { rig, model, .. } = self;
                if !model.sessions.contains(&session) {
                    agree(got, Err(Code::SessionExpired));
                    return;
                }
                agree(got, Ok(()));
                for (lease, _, cancel) in held(model, session) {
                    let outcome = if cancel {
                        AttemptOutcome::Cancelled
                    } else {
                        AttemptOutcome::Released
                    };
                    let said = (!cancel).then_some(Settlement::Release);
                    model.end(lease, outcome, said, &Self::delay(rig));
                }
                model.sessions.retain(|other| *other != session);
            }
            Step::Forget(n) => {
                let Some(session) = pick(&self.sessions, n) else {
                    return;
                };
                let got = self.count(Command::ForgetSessions {
                    sessions: vec![session],
                });
                let idle =
                    self.model.sessions.contains(&session) && held(&self.model, session).is_empty();
                if idle {
                    self.model.sessions.retain(|other| *other != session);
                }
                agree(got, Ok(u64::from(idle)));
            }
            _ => {}
        }
    }

    pub(super) fn step(&mut self, step: &Step) {
        match step {
            Step::Enqueue(queue, specs) => self.enqueue(*queue, specs),
            Step::Lease(queue, max, session, worker) => self.lease(*queue, *max, *session, *worker),
            Step::Straggle(queue) => self.straggle(*queue),
            &Step::Quarantine(number, worker, is_quarantined) => {
                let expected = self.model.quarantine(number, worker, is_quarantined);
                let (queue, worker, reason) =
                    (queue_name(number), text(&worker.to_string()), text(""));
                let command = match is_quarantined {
                    true => Command::QuarantineWorker {
                        queue,
                        worker,
                        reason,
                    },
                    false => Command::ReleaseWorker { queue, worker },
                };
                agree(self.done(command), expected);
            }
            Step::Settle(picks, then) => self.settle(picks, *then),
            Step::SettleByOther(n) => {
                if let (Some(lease), Some(session)) =
                    (pick(&self.leases, *n), pick(&self.sessions, n + 1))
                {
                    let settle = Settle {
                        lease,
                        session: Some(session),
                        settlement: settlement(0),
                    };
                    self.settle_all(vec![settle], None);
                }
            }
            Step::Again => {
                let again = self.last.clone();
                self.settle_all(again.into_iter().collect(), None);
            }
            Step::Extend(n) => {
                if let Some(lease) = pick(&self.leases, *n) {
                    let got = self.kept(Command::Extend {
                        lease,
                        session: None,
                        lease_ms: 60_000,
                    });
                    agree(got, self.model.extend(lease));
                }
            }
            Step::Checkpoint(n, byte) => {
                if let Some(lease) = pick(&self.leases, *n) {
                    let (data, number) = (Bytes::from(vec![*byte]), u64::from(*byte));
                    let got = self.kept(Command::Checkpoint {
                        lease,
                        session: None,
                        number,
                        data: data.clone(),
                    });
                    agree(got, self.model.checkpoint(lease, number, data));
                }
            }
            Step::Expire(n, cause, current) => self.expire(*n, *cause, *current),
            Step::Stall(n) => self.stall(*n),
            Step::Cancel(n) => self.cancel(*n),
            Step::Retry(n) => self.retry(*n),
            Step::Skip(n) => self.skip(*n),
            Step::Create(queue, join, on_dead, key) => {
                self.create(*queue, join.as_ref(), *on_dead, *key);
            }
            Step::Seal(n, expected) => self.seal(*n, *expected),
            Step::CancelBatch(n) => self.cancel_batch(*n),
            Step::CloseSession(_) | Step::Forget(_) => self.sessions(step),
            Step::PutSchedule(..) | Step::DeleteSchedule | Step::Tick => self.schedule(step),
            Step::Pass(ms) => self.step_time(*ms),
            Step::Restore(bytes) => {
                self.rig.machine = self.rig.restored(*bytes);
                self.snapshot = None;
            }
            Step::Backup => {
                self.backup = Some((self.rig.restored(usize::MAX), self.model.clone()));
                self.snapshot = None;
            }
            Step::Recover => self.recover(),
            Step::SnapshotBegin => {
                self.rig.machine.snapshot_begin();
                self.snapshot = Some((self.rig.machine.digest(1), Vec::new()));
            }
            Step::SnapshotSlice => self.slice(),
            Step::Outage(step) => self.outage(step),
            _ => self.control(step),
        }
        self.settle_model();
        self.check();
        self.check_events();
    }

    /// Applies everything that follows from a change to the model.
    fn settle_model(&mut self) {
        self.review();
        // A batch that ends here may expire immediately if the retention is short.
        self.model.pass(0);
        while self.model.update_dependent() {
            self.review();
        }
        self.end_drains();
    }

    /// Continues from the backup as `quorate cluster restore` does. The steps still select from all IDs of the old cluster.
    fn recover(&mut self) {
        let Some((machine, model)) = self.backup.take() else {
            return;
        };
        let watch = |rig: &Rig, job, after| {
            let (subject, wait_ms) = (Subject::Job(job), 0);
            let query = Query::Events {
                subject,
                after,
                wait_ms,
            };
            Some(rig.ask(query).and_then(Answer::events).ok()?.0)
        };
        let seen = |job: &JobId| Some((*job, watch(&self.rig, *job, None)?[0].position));
        let seen = Vec::from_iter(self.jobs.iter().filter_map(seen));

        let now = self.rig.now;
        (self.rig.machine, self.rig.now, self.model) = (machine, LogTime(model.now), model);
        // Core raises the counter above all numbers of the old cluster.
        self.rig.token.0 += 1 << 20;
        self.rig.entry(QueueStateMachine::end_sessions);
        let mut sessions = std::mem::take(&mut self.model.sessions);
        sessions.sort();
        for session in sessions {
            for (lease, id, cancel) in held(&self.model, session) {
                // An attempt beyond its time limit fails, and its job is delayed.
                let delay = Self::delay(&self.rig);
                self.model
                    .end(lease, AttemptOutcome::Unclaimed, None, &delay);
                // A job that its other attempt has completed can be evicted when this lease ends.
                if cancel && self.model.job(id).is_some() {
                    self.model.cancel(id);
                }
            }
        }
        self.rig.machine = self.rig.restored(usize::MAX);
        self.rig.drain();
        self.settle_model();
        self.step_time(now.saturating_ms_since(self.rig.now));
        (self.snapshot, self.is_restored) = (None, true);
        self.completed.clear();

        for (job, position) in seen {
            if let Some(events) = watch(&self.rig, job, Some(position)) {
                assert_eq!(events[0].kind, EventKind::Reset);
                assert!(events[1].position > position, "revisions only grow");
            }
        }
    }

    fn step_time(&mut self, ms: u64) {
        self.rig.pass(ms);
        self.rig.drain();
        self.model.pass(ms);
    }

    fn slice(&mut self) {
        let Some((digest, mut slices)) = self.snapshot.take() else {
            return;
        };
        if let Some(slice) = self.rig.machine.snapshot_slice(200) {
            slices.push(slice);
            self.snapshot = Some((digest, slices));
        } else {
            let copy = from_slices(&slices, self.rig.machine.capacity);
            assert_eq!(copy.digest(1), digest, "as of its beginning");
        }
    }
}

/// Returns the live leases of a session with their jobs, and whether they are cancelled.
fn held(model: &Naive, session: SessionId) -> Vec<(LeaseId, JobId, bool)> {
    let own = model.running().filter(|(_, one)| one.session == session);
    let mut held = Vec::from_iter(own.map(|(job, one)| (one.lease, job.id, job.cancel)));
    held.sort();
    held
}
