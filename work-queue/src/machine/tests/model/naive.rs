//! The naive model: the guarantees of the queue, written as simply as possible, without indexes, sweeps or code of the
//! machine. It shares only the types with the machine, because both receive the same commands. It adopts IDs and jitter
//! from the machine.

use super::super::*;
use super::rules::ModelSchedule;
use super::sharing::Shares;
use std::collections::BTreeMap;

/// Number of final jobs that a queue keeps in these tests.
pub(super) const KEPT_MAX: usize = 4;

#[derive(Clone, Debug)]
pub(super) struct Try {
    pub(super) lease: LeaseId,
    pub(super) session: SessionId,
    pub(super) outcome: Option<AttemptOutcome>,
    said: Option<Settlement>,
    pub(super) worker: usize,
    pub(super) started: u64,
    pub(super) ended: u64,
    pub(super) revoking: Option<RevokeCause>,
    pub(super) extensions: u32,
    /// The number of its last checkpoint.
    checkpoint: u64,
    pub(super) is_straggler: bool,
    timeout_ms: Option<u64>,
    /// Whether it has ended as a failure because of its time limit.
    timed_out: bool,
}

#[derive(Clone, Debug)]
pub(super) struct ModelJob {
    pub(super) id: JobId,
    pub(super) queue: usize,
    pub(super) new: NewJob,
    pub(super) state: State,
    /// For a delayed job: when it becomes ready. For a final job: when it became final.
    pub(super) at: u64,
    pub(super) tries: Vec<Try>,
    /// The number of earlier attempts, which were removed.
    pub(super) forgotten_tries: usize,
    pub(super) failures: u32,
    pub(super) losses: u32,
    pub(super) releases: u32,
    pub(super) result: Option<Bytes>,
    pub(super) cancel: bool,
    pub(super) is_copied: bool,
    checkpoint: Option<Bytes>,
    pub(super) joins: Option<BatchId>,
    pub(super) skipped: bool,
    /// Start of its retention.
    retired: Option<u64>,
    pub(super) enqueued: u64,
    /// The dependencies that it still waits for.
    pub(super) unmet: Vec<Dependency>,
    /// Those of them that are dead. After a retry of the job, they do not make it dead again.
    pub(super) dead_dependencies: Vec<DependencyId>,
    pub(super) deadline: Option<u64>,
    pub(super) holds_key: bool,
    /// The last error of a worker.
    pub(super) error: Option<Arc<str>>,
    pub(super) origin: Option<JobId>,
    pub(super) origin_queue: Option<usize>,
    pub(super) has_moved: bool,
    pub(super) is_isolated: bool,
    pub(super) is_aged: bool,
}

#[derive(Clone, Debug)]
pub(super) struct ModelQueue {
    pub(super) settings: Settings,
    pub(super) paused: bool,
    pub(super) has_moved: bool,
    pub(super) draining: bool,
    pub(super) incarnation: u32,
    pub(super) shares: Shares,
}

#[derive(Clone, Debug)]
pub(super) struct ModelBatch {
    pub(super) id: BatchId,
    queue: usize,
    incarnation: u32,
    key: Option<Arc<str>>,
    pub(super) on_dead: OnDead,
    join: Option<(usize, NewJob)>,
    /// The queue and the payload of the join job, also after it was enqueued.
    pub(super) first_join: Option<(usize, Bytes)>,
    pub(super) expected: Option<u32>,
    pub(super) state: BatchState,
    pub(super) fired: Option<JobId>,
    pub(super) closed: bool,
    due: u64,
}

/// The complete state.
#[derive(Clone, Debug, Default)]
pub(super) struct Naive {
    pub(super) now: u64,
    /// Queues by number: `q0`, `q1`, …
    pub(super) queues: BTreeMap<usize, ModelQueue>,
    pub(super) incarnations: u32,
    /// In the order of enqueueing.
    pub(super) jobs: Vec<ModelJob>,
    pub(super) batches: Vec<ModelBatch>,
    pub(super) sessions: Vec<SessionId>,
    /// The worker of each session that was ever opened.
    pub(super) workers: BTreeMap<SessionId, usize>,
    /// Dedupe keys with a window: the incarnation of the queue, the key, the job, and the end.
    pub(super) windows: Vec<(u32, Arc<str>, JobId, u64)>,
    /// All jobs and batches that were ever completed.
    pub(super) completed: Vec<DependencyId>,
    /// The jobs that have moved and have no new ID yet, with their new queues and the times at which they are ready there.
    pub(super) moving: Vec<(ModelJob, usize, Option<u64>)>,
    pub(super) schedule: Option<ModelSchedule>,
    pub(super) holds_dead_letters: bool,
}

pub(super) type Expected<T> = Result<T, Code>;

fn is_over(state: State) -> bool {
    matches!(state, State::Completed | State::Dead | State::Cancelled)
}

impl ModelJob {
    pub(super) fn is_running(&self) -> bool {
        self.tries.iter().any(|one| one.outcome.is_none())
    }

    fn revoke(&mut self) {
        self.cancel = true;
        self.tries
            .iter_mut()
            .for_each(|one| one.revoking = Some(RevokeCause::Cancelled));
    }
}

impl Naive {
    pub(super) fn queue(&mut self, number: usize) -> &mut ModelQueue {
        if !self.queues.contains_key(&number) {
            self.incarnations += 1;
            let queue = ModelQueue {
                settings: Settings::with_first_quota(),
                paused: false,
                has_moved: false,
                draining: false,
                incarnation: self.incarnations,
                shares: Shares::default(),
            };
            self.queues.insert(number, queue);
        }
        self.queues.get_mut(&number).unwrap()
    }

    pub(super) fn job(&mut self, id: JobId) -> Option<&mut ModelJob> {
        self.jobs.iter_mut().find(|job| job.id == id)
    }

    pub(super) fn batch(&mut self, id: BatchId) -> Option<&mut ModelBatch> {
        self.batches.iter_mut().find(|batch| batch.id == id)
    }

    /// Returns the ID of each job that already exists, and `None` for the others.
    pub(super) fn enqueue(
        &mut self,
        queue: usize,
        jobs: &[NewJob],
    ) -> Expected<Vec<Option<JobId>>> {
        let contradicts = |job: &NewJob, kept: &NewJob| {
            job.batch.is_some() && kept.batch == job.batch && kept.payload != job.payload
        };
        for kept in &self.jobs {
            if jobs.iter().any(|job| contradicts(job, &kept.new)) {
                return Err(Code::IdempotencyMismatch);
            }
        }
        let mut known = Vec::new();
        let mut new = Vec::new();
        for (n, job) in jobs.iter().enumerate() {
            let same_place = |other: &NewJob| job.batch.is_some() && other.batch == job.batch;
            let same_key =
                |other: &NewJob| job.dedupe_key.is_some() && other.dedupe_key == job.dedupe_key;
            let kept = self.jobs.iter().find(|other| {
                same_place(&other.new)
                    || (other.queue == queue && other.holds_key && same_key(&other.new))
            });
            if let Some(kept) = kept.map(|kept| kept.id).or(self.window(queue, job)) {
                known.push(Some(kept));
                continue;
            }
            if let Some((batch, _)) = job.batch {
                match self.batch(batch) {
                    None => return Err(Code::NotFound),
                    Some(batch) if batch.state != BatchState::Open => {
                        return Err(Code::BatchSealed);
                    }
                    Some(_) => {}
                }
            }
            if !jobs[..n]
                .iter()
                .any(|other| same_place(other) || same_key(other))
            {
                new.push(job);
            }
            known.push(None);
        }
        self.check_dependencies(&new)?;
        if !new.is_empty() {
            self.check_room(queue, &new)?;
        }
        self.queue(queue);
        Ok(known)
    }

    pub(super) fn check_room(&self, queue: usize, new: &[&NewJob]) -> Expected<()> {
        let Some(row) = self.queues.get(&queue) else {
            return Ok(());
        };
        let held = self
            .jobs
            .iter()
            .filter(|job| job.queue == queue && !self.is_kept(job) && !self.yields(job));
        if row.draining || (held.count() + new.len()) as u64 > row.settings.max_jobs {
            return Err(Code::OverQuota);
        }
        self.check_quotas(queue, new)
    }

    pub(super) fn add(&mut self, id: JobId, queue: usize, new: NewJob, joins: Option<BatchId>) {
        let later = new.not_before.filter(|at| at.0 > self.now);
        let rules = new.rules().clone();
        let has_window = matches!(rules.dedupe, Some(Dedupe::WindowMs(_)));
        if let (Some(key), Some(Dedupe::WindowMs(ms))) = (&new.dedupe_key, rules.dedupe) {
            self.windows.push((
                self.queues[&queue].incarnation,
                key.clone(),
                id,
                self.now + ms,
            ));
        }
        self.jobs.push(ModelJob {
            id,
            queue,
            state: if !rules.depends_on.is_empty() {
                State::Blocked
            } else if later.is_some() {
                State::Delayed
            } else {
                State::Ready
            },
            at: later.map_or(self.now, |at| at.0),
            new,
            tries: Vec::new(),
            forgotten_tries: 0,
            failures: 0,
            losses: 0,
            releases: 0,
            result: None,
            cancel: false,
            is_copied: false,
            checkpoint: None,
            joins,
            skipped: false,
            retired: None,
            enqueued: self.now,
            unmet: rules.depends_on,
            dead_dependencies: Vec::new(),
            deadline: rules.deadline.map(|at| at.0),
            holds_key: !has_window,
            error: None,
            origin: None,
            origin_queue: None,
            has_moved: false,
            is_isolated: false,
            is_aged: false,
        });
    }

    /// Whether the job is final and is removed early if too many are stored.
    pub(super) fn is_kept(&self, job: &ModelJob) -> bool {
        job.retired.is_some()
            && (job.state != State::Dead || job.has_moved)
            && job.new.batch.is_none()
    }

    pub(super) fn grant(&mut self, lease: &Lease, session: SessionId) {
        let (now, worker) = (self.now, self.workers[&session]);
        self.start(lease.job, worker);
        let queue = self.job(lease.job).unwrap().queue;
        let queue_timeout_ms = self.queues[&queue].settings.timeout_ms;
        let queue_attempts = self.queues[&queue].settings.max_attempts;
        let job = self.job(lease.job).unwrap();
        match job.state {
            State::Leased => job.is_copied = true,
            _ => (job.state, job.at) = (State::Leased, now),
        }
        job.holds_key &= job.new.rules().dedupe != Some(Dedupe::Until(DedupeUntil::Begun));
        assert_eq!(lease.payload, job.new.payload);
        assert_eq!(lease.checkpoint, job.checkpoint);
        assert_eq!(lease.attempt as usize, job.attempt_count() + 1);
        let attempts = job.new.max_attempts.unwrap_or(queue_attempts);
        assert_eq!(lease.last_attempt, job.failures + 1 >= attempts);
        assert_eq!(lease.batch, job.new.batch);
        assert_eq!(lease.joins, job.joins);
        assert!(
            job.tries.iter().all(|other| other.lease < lease.id),
            "tokens increase"
        );
        let timeout_ms =
            Some(job.new.rules().timeout_ms.unwrap_or(queue_timeout_ms)).filter(|ms| *ms > 0);
        assert_eq!(lease.timeout_ms, timeout_ms);
        job.tries.push(Try {
            lease: lease.id,
            session,
            outcome: None,
            said: None,
            worker,
            started: now,
            ended: 0,
            revoking: None,
            extensions: 0,
            checkpoint: 0,
            is_straggler: false,
            timeout_ms,
            timed_out: false,
        });
    }

    /// Returns the job and attempt of a lease.
    fn find(&self, lease: LeaseId, session: Option<SessionId>) -> Expected<(JobId, usize)> {
        for job in &self.jobs {
            for (n, attempt) in job.tries.iter().enumerate() {
                if attempt.lease == lease {
                    return if session.is_some_and(|session| session != attempt.session) {
                        Err(Code::Forbidden)
                    } else {
                        Ok((job.id, n))
                    };
                }
            }
        }
        Err(Code::NotFound)
    }

    /// Returns the error code for new operations on a lease that has ended.
    fn ended(job: &ModelJob, n: usize, outcome: AttemptOutcome) -> Code {
        use AttemptOutcome::{Cancelled, Completed, Failed, Released};
        if job.tries[n].timed_out {
            Code::LeaseExpired
        } else if matches!(outcome, Completed | Failed | Released | Cancelled) {
            Code::AlreadySettled
        } else if n + 1 == job.tries.len() {
            Code::LeaseExpired
        } else {
            Code::StaleFencingToken
        }
    }

    /// Returns the job and the attempt of a lease. Fails if the lease is not live.
    fn live(&mut self, lease: LeaseId) -> Expected<(&mut ModelJob, usize)> {
        let (id, n) = self.find(lease, None)?;
        let job = self.job(id).unwrap();
        match job.tries[n].outcome {
            Some(outcome) => Err(Self::ended(job, n, outcome)),
            None => Ok((job, n)),
        }
    }

    pub(super) fn settle(
        &mut self,
        settle: &Settle,
        delay: &dyn Fn(JobId) -> Option<u64>,
    ) -> Expected<()> {
        let (id, n) = self.find(settle.lease, settle.session)?;
        let said = settle.settlement.clone();
        let job = self.job(id).unwrap();
        if let Some(outcome) = job.tries[n].outcome {
            let harmless = (outcome == AttemptOutcome::Cancelled || job.tries[n].timed_out)
                && !matches!(said, Settlement::Complete(_));
            return if harmless || job.tries[n].said.as_ref() == Some(&said) {
                Ok(())
            } else {
                Err(Self::ended(job, n, outcome))
            };
        }
        let is_complete = matches!(said, Settlement::Complete(_));
        if job.cancel {
            self.end(settle.lease, AttemptOutcome::Cancelled, None, delay);
            return if is_complete {
                Err(Code::AlreadySettled)
            } else {
                Ok(())
            };
        }
        if is_complete && job.tries[n].revoking == Some(RevokeCause::TimedOut) {
            self.end(settle.lease, AttemptOutcome::Failed, None, delay);
            return Err(Code::LeaseExpired);
        }
        let outcome = match &said {
            Settlement::Complete(Completion { result, .. }) => {
                job.result = Some(result.clone());
                job.checkpoint = None;
                AttemptOutcome::Completed
            }
            Settlement::Fail(failure) if failure.uncounted => AttemptOutcome::Released,
            Settlement::Fail(_) => AttemptOutcome::Failed,
            Settlement::Release => AttemptOutcome::Released,
        };
        self.end(settle.lease, outcome, Some(said), delay);
        Ok(())
    }

    /// Ends a live lease.
    pub(super) fn end(
        &mut self,
        lease: LeaseId,
        outcome: AttemptOutcome,
        said: Option<Settlement>,
        delay: &dyn Fn(JobId) -> Option<u64>,
    ) {
        let (now, (id, n)) = (self.now, self.find(lease, None).unwrap());
        let queue = self.job(id).unwrap().queue;
        let settings = self.queue(queue).settings.clone();
        let job = self.job(id).unwrap();
        let max = job.new.max_attempts.unwrap_or(settings.max_attempts);
        let attempt = &mut job.tries[n];
        attempt.timed_out =
            attempt.revoking == Some(RevokeCause::TimedOut) && outcome != AttemptOutcome::Cancelled;
        let (outcome, said) = match attempt.timed_out {
            true => (
                AttemptOutcome::Failed,
                Some(Settlement::Fail(Failure::new("timeout"))),
            ),
            false => (outcome, said),
        };
        (attempt.outcome, attempt.ended) = (Some(outcome), now);
        attempt.said.clone_from(&said);
        // The last attempt that has an error counts, which need not be the last one to end.
        job.error = job
            .tries
            .iter()
            .rev()
            .find_map(|one| match &one.said {
                Some(Settlement::Fail(failure)) => Some(failure.error.clone()),
                _ => None,
            })
            .or(job.error.take());
        self.judge(id, n);
        let job = self.job(id).unwrap();
        if job.state == State::Completed {
            return self.settled(id);
        }
        if job.is_running() && outcome != AttemptOutcome::Completed {
            return;
        }
        if job.is_running() {
            job.revoke();
        }
        let mut backoff = None;
        job.state = match outcome {
            AttemptOutcome::Completed => State::Completed,
            AttemptOutcome::Cancelled => State::Cancelled,
            AttemptOutcome::Released | AttemptOutcome::Unclaimed => {
                job.releases += 1;
                match &said {
                    Some(Settlement::Fail(_)) => {
                        backoff = Some((job.releases, None));
                        State::Delayed
                    }
                    _ => State::Ready,
                }
            }
            AttemptOutcome::Lost => {
                job.losses += 1;
                job.is_isolated |= job.losses + 1 == max;
                if job.losses >= max {
                    State::Dead
                } else if job.losses == 1 {
                    State::Ready
                } else {
                    backoff = Some((job.losses - 1, None));
                    State::Delayed
                }
            }
            AttemptOutcome::Failed | AttemptOutcome::Stalled => {
                job.failures += 1;
                let (retry, asked) = match &said {
                    Some(Settlement::Fail(Failure {
                        retry, delay_ms, ..
                    })) => (*retry, *delay_ms),
                    _ => (true, None),
                };
                if !retry || job.failures >= max {
                    State::Dead
                } else if asked == Some(0) {
                    State::Ready
                } else {
                    backoff = Some((job.failures, asked));
                    State::Delayed
                }
            }
        };
        job.at = now;
        if let Some((nth, asked)) = backoff {
            let exact = settings.backoff.initial_ms * 2_u64.pow((nth - 1).min(20));
            let exact = exact.min(settings.backoff.max_ms);
            let drawn = asked.or_else(|| delay(id)).unwrap_or(exact);
            assert!(
                asked.is_some() || (exact * 9 / 10..=exact * 11 / 10).contains(&drawn),
                "{nth}: {drawn}"
            );
            job.at = now + drawn;
        }
        self.settled(id);
    }

    /// Starts the retention of a job after a change of its state, unless its batch needs it.
    pub(super) fn settled(&mut self, id: JobId) {
        let closed = |batches: &[ModelBatch], id: BatchId| {
            batches.iter().any(|batch| batch.id == id && batch.closed)
        };
        let Some(job) = self.jobs.iter_mut().find(|job| job.id == id) else {
            return;
        };
        let needed = job
            .new
            .batch
            .is_some_and(|(batch, _)| !closed(&self.batches, batch));
        job.retired = (is_over(job.state) && !needed && !job.is_running()).then_some(job.at);
        if job.state != State::Dead {
            job.skipped = false;
            job.is_aged = false;
        }
        job.is_isolated &= !is_over(job.state);
        if is_over(job.state) && matches!(job.new.rules().dedupe, Some(Dedupe::Until(_))) {
            job.holds_key = false;
        }
        if job.state == State::Completed {
            self.completed.push(id.into());
        }
        let has_dead_letter = self.queues[&job.queue].settings.dead_letter.is_some();
        if job.state == State::Dead
            && has_dead_letter
            && !self.holds_dead_letters
            && job.new.batch.is_none()
            && job.joins.is_none()
        {
            job.has_moved = true;
            self.moving.push((job.clone(), super::steps::SPARE, None));
        }
        let (queue, joins, state) = (job.queue, job.joins, job.state);
        if let Some(batch) = joins {
            self.join_is(batch, state);
        }
        self.evict(queue);
    }

    pub(super) fn retention_end(&self, job: &ModelJob) -> Option<u64> {
        let retention = self.queues[&job.queue].settings.retention_ms;
        let retention = match job.state {
            State::Completed => retention.completed,
            State::Dead => retention.dead,
            _ => retention.cancelled,
        };
        Some(job.retired? + retention)
    }

    fn has_expired(&self, job: &ModelJob) -> bool {
        self.retention_end(job).is_some_and(|end| end <= self.now)
    }

    fn evict(&mut self, queue: usize) {
        loop {
            let mut kept: Vec<_> = self
                .jobs
                .iter()
                .filter(|job| job.queue == queue && self.is_kept(job))
                .map(|job| (!self.has_expired(job), job.retired, job.id))
                .collect();
            if kept.len() <= KEPT_MAX {
                return;
            }
            kept.sort();
            let id = kept[0].2;
            self.jobs.retain(|job| job.id != id);
        }
    }

    pub(super) fn cancel(&mut self, id: JobId) {
        let now = self.now;
        let job = self.job(id).unwrap();
        match job.state {
            State::Completed | State::Cancelled => {}
            State::Leased => job.revoke(),
            State::Ready | State::Delayed | State::Blocked | State::Dead => {
                job.state = State::Cancelled;
                job.at = now;
                self.settled(id);
            }
        }
    }

    pub(super) fn can_retry(&self, id: JobId) -> bool {
        let job = self.jobs.iter().find(|job| job.id == id).unwrap();
        job.new.batch.is_none_or(|(batch, _)| {
            let batch = self.batches.iter().find(|other| other.id == batch).unwrap();
            !batch.closed && batch.fired.is_none()
        })
    }

    pub(super) fn requeue(&mut self, id: JobId, from: u64) {
        let now = self.now;
        let job = self.job(id).unwrap();
        job.state = match from > now {
            _ if !job.unmet.is_empty() => State::Blocked,
            true => State::Delayed,
            false => State::Ready,
        };
        job.at = from;
        job.deadline = job
            .deadline
            .filter(|at| *at > from || job.attempt_count() > 0);
        job.is_isolated = false;
        job.failures = 0;
        job.losses = 0;
        job.releases = 0;
        self.settled(id);
    }

    pub(super) fn extend(&mut self, lease: LeaseId) -> Expected<bool> {
        let (job, n) = self.live(lease)?;
        match job.tries[n].revoking {
            Some(RevokeCause::Cancelled) => Ok(true),
            Some(RevokeCause::Stalled | RevokeCause::TimedOut) => Err(Code::LeaseExpired),
            None => {
                job.tries[n].extensions += 1;
                Ok(false)
            }
        }
    }

    pub(super) fn checkpoint(
        &mut self,
        lease: LeaseId,
        number: u64,
        data: Bytes,
    ) -> Expected<bool> {
        let (job, n) = self.live(lease)?;
        if job.state == State::Completed {
            return Err(Code::AlreadySettled);
        }
        if number == 0 || number >= job.tries[n].checkpoint {
            job.checkpoint = Some(data);
            job.tries[n].checkpoint = job.tries[n].checkpoint.max(number);
        }
        Ok(job.cancel)
    }

    pub(super) fn expire(
        &mut self,
        lease: LeaseId,
        extensions: u32,
        cause: ExpireCause,
        delay: &dyn Fn(JobId) -> Option<u64>,
    ) -> u64 {
        let Ok((job, n)) = self.live(lease) else {
            return 0;
        };
        let outcome = match (job.tries[n].revoking, cause) {
            _ if job.tries[n].extensions != extensions => return 0,
            (Some(RevokeCause::Stalled), _) => AttemptOutcome::Stalled,
            (Some(RevokeCause::TimedOut), _) => AttemptOutcome::Failed,
            (Some(RevokeCause::Cancelled), _) => AttemptOutcome::Cancelled,
            (None, ExpireCause::Silent) => AttemptOutcome::Lost,
            (None, ExpireCause::Unlisted) => AttemptOutcome::Unclaimed,
            (None, ExpireCause::Revoked) => return 0,
        };
        self.end(lease, outcome, None, delay);
        1
    }

    pub(super) fn stall(&mut self, lease: LeaseId) -> u64 {
        match self.live(lease) {
            Ok((job, n)) if job.tries[n].revoking.is_none() => {
                job.tries[n].revoking = Some(RevokeCause::Stalled);
                1
            }
            _ => 0,
        }
    }

    pub(super) fn purge(&mut self, queue: usize) -> u64 {
        let waiting: Vec<_> = self
            .jobs
            .iter()
            .filter(|job| job.queue == queue && job.state != State::Leased && !is_over(job.state))
            .map(|job| job.id)
            .collect();
        for id in &waiting {
            self.cancel(*id);
        }
        waiting.len() as u64
    }

    pub(super) fn delete(&mut self, queue: usize) -> Expected<()> {
        if !self.queues.contains_key(&queue) {
            return Err(Code::NotFound);
        }
        let busy = self
            .jobs
            .iter()
            .any(|job| job.queue == queue && (!is_over(job.state) || job.retired.is_none()));
        let serves = self.batches.iter().any(|batch| {
            !batch.closed
                && (batch.queue == queue || batch.join.as_ref().is_some_and(|join| join.0 == queue))
        });
        if busy || serves {
            return Err(Code::NotEmpty);
        }
        let gone: Vec<_> = self
            .jobs
            .iter()
            .filter(|job| job.queue == queue)
            .map(|job| (job.id, job.new.batch))
            .collect();
        self.queues.remove(&queue);
        for (id, place) in gone {
            self.remove(id);
            if let Some(batch) = place.and_then(|(batch, _)| self.batch(batch)) {
                batch.due = 0;
            }
        }
        self.forget_batches();
        Ok(())
    }

    pub(super) fn remove(&mut self, id: JobId) {
        let joins = self.job(id).unwrap().joins;
        self.jobs.retain(|job| job.id != id);
        if let Some(batch) = joins {
            self.close(batch, BatchState::Dead);
        }
    }

    /// Returns the existing batch with this key, which a creation must return.
    pub(super) fn attaches(&self, queue: usize, key: Option<&Arc<str>>) -> Option<BatchId> {
        let incarnation = self.queues.get(&queue)?.incarnation;
        self.batches
            .iter()
            .rev()
            .find(|batch| {
                key.is_some() && batch.key.as_ref() == key && batch.incarnation == incarnation
            })
            .filter(|batch| batch.state != BatchState::Cancelled)
            .map(|batch| batch.id)
    }

    pub(super) fn create(
        &mut self,
        id: BatchId,
        queue: usize,
        join: Option<(usize, NewJob)>,
        on_dead: OnDead,
        key: Option<Arc<str>>,
    ) {
        let incarnation = self.queue(queue).incarnation;
        if let Some(join) = &join {
            self.queue(join.0);
        }
        self.batches.push(ModelBatch {
            id,
            queue,
            incarnation,
            key,
            on_dead,
            first_join: join
                .as_ref()
                .map(|(queue, job)| (*queue, job.payload.clone())),
            join,
            expected: None,
            state: BatchState::Open,
            fired: None,
            closed: false,
            due: 0,
        });
    }

    pub(super) fn seal(&mut self, id: BatchId, expected: u32) -> Expected<()> {
        let mut places: Vec<u32> = self
            .children(id)
            .iter()
            .map(|job| job.new.batch.unwrap().1)
            .collect();
        places.sort_unstable();
        let Some(batch) = self.batch(id) else {
            return Err(Code::NotFound);
        };
        match batch.expected {
            Some(sealed) if sealed == expected => Ok(()),
            Some(_) => Err(Code::BatchSealed),
            None if batch.state == BatchState::Cancelled => Err(Code::BatchSealed),
            None if places != (0..expected).collect::<Vec<_>>() => Err(Code::InvalidArgument),
            None => {
                batch.expected = Some(expected);
                Ok(())
            }
        }
    }

    pub(super) fn cancel_batch(&mut self, id: BatchId) -> Expected<()> {
        let Some(batch) = self.batch(id) else {
            return Err(Code::NotFound);
        };
        if batch.state == BatchState::Cancelled {
            return Ok(());
        }
        if batch.closed {
            return Err(Code::AlreadySettled);
        }
        let fired = batch.fired;
        self.close(id, BatchState::Cancelled);
        if let Some(join) = fired {
            self.cancel(join);
        }
        Ok(())
    }

    fn children(&self, id: BatchId) -> Vec<&ModelJob> {
        self.jobs
            .iter()
            .filter(|job| job.new.batch.is_some_and(|(batch, _)| batch == id))
            .collect()
    }

    fn close(&mut self, id: BatchId, state: BatchState) {
        let now = self.now;
        let Some(queue) = self
            .batch(id)
            .filter(|batch| !batch.closed)
            .map(|batch| batch.queue)
        else {
            return;
        };
        let retention = self.queue(queue).settings.retention_ms;
        let due = now
            + match state {
                BatchState::Completed => retention.completed,
                BatchState::Dead => retention.dead,
                _ => retention.cancelled,
            };
        if state == BatchState::Completed {
            self.completed.push(id.into());
        }
        let batch = self.batch(id).unwrap();
        batch.closed = true;
        batch.state = state;
        batch.due = due;
        batch.join = None;
        let children: Vec<_> = self
            .children(id)
            .iter()
            .map(|job| (job.id, job.state))
            .collect();
        for (child, state) in children {
            if is_over(state) {
                let child = self.job(child).unwrap();
                (child.retired, child.at) = ((!child.is_running()).then_some(now), now);
            } else {
                self.cancel(child);
            }
        }
    }

    fn join_is(&mut self, id: BatchId, state: State) {
        let Some(batch) = self.batch(id).filter(|batch| !batch.closed) else {
            return;
        };
        match state {
            State::Completed => self.close(id, BatchState::Completed),
            State::Cancelled => self.close(id, BatchState::Cancelled),
            State::Dead => batch.state = BatchState::Dead,
            _ => batch.state = BatchState::Joining,
        }
    }

    /// Updates the batches. `fired` returns the ID of the join job that the machine must have enqueued.
    pub(super) fn review(&mut self, fired: &dyn Fn(BatchId) -> Option<JobId>) {
        let open: Vec<_> = self
            .batches
            .iter()
            .filter(|batch| !batch.closed && batch.fired.is_none())
            .map(|batch| batch.id)
            .collect();
        for id in open {
            let children = self.children(id);
            let count = |state| children.iter().filter(|job| job.state == state).count();
            let skipped = children.iter().filter(|job| job.skipped).count();
            let dead = count(State::Dead) - skipped;
            let done = count(State::Completed) + count(State::Cancelled) + skipped;
            let batch = self.batch(id).unwrap();
            let done = done
                + if batch.on_dead == OnDead::Join {
                    dead
                } else {
                    0
                };
            if dead > 0 && batch.on_dead == OnDead::Cancel {
                self.close(id, BatchState::Cancelled);
                continue;
            }
            let Some(expected) = batch.expected else {
                continue;
            };
            if done == expected as usize {
                match batch.join.take() {
                    None => self.close(id, BatchState::Completed),
                    Some((queue, new)) => {
                        let join = fired(id).expect("the join must have been fired");
                        batch.fired = Some(join);
                        batch.state = BatchState::Joining;
                        self.add(join, queue, new, Some(id));
                    }
                }
            } else if dead > 0 && batch.on_dead == OnDead::Hold {
                batch.state = BatchState::Held;
            } else {
                batch.state = BatchState::Running;
            }
        }
    }

    /// Advances the time.
    pub(super) fn pass(&mut self, ms: u64) {
        self.now += ms;
        let now = self.now;
        self.expire_overdue();
        self.end_isolations();
        for job in &mut self.jobs {
            for one in job.tries.iter_mut().filter(|one| one.outcome.is_none()) {
                if one.timeout_ms.is_some_and(|ms| one.started + ms <= now) {
                    one.revoking.get_or_insert(RevokeCause::TimedOut);
                }
            }
            if job.state == State::Delayed && job.at <= now {
                job.state = State::Ready;
                job.at = now;
            }
        }
        self.end_retentions();
        self.forget_batches();
        self.advance_shares();
    }

    /// Removes batches after their retention, once their children are removed.
    fn forget_batches(&mut self) {
        let (now, jobs) = (self.now, &self.jobs);
        self.batches.retain(|batch| {
            let any = jobs
                .iter()
                .any(|job| job.new.batch.is_some_and(|(id, _)| id == batch.id));
            !batch.closed || batch.due > now || any
        });
    }
}
