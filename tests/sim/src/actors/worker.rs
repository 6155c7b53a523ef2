//! Workers with leases, heartbeats, extensions, checkpoints, settlements and crashes. They use the production code of a
//! lease holder, [`ClientLease`].

use super::*;
use quorate_work_queue::machine::{Completion, Failure, JobId};

/// A lease that the worker holds.
#[derive(Debug)]
struct HeldLease {
    job: JobOf,
    holder: ClientLease,
    valid_since: Option<SimTime>,
    done_at: MonoInstant,
    completing: Option<Vec<u8>>,
    /// The number of the last checkpoint.
    checkpoint: u64,
}

#[derive(Clone, Copy, Debug)]
struct JobOf {
    id: JobId,
    poison: bool,
    has_timeout: bool,
}

/// A call that is neither a lease request nor a heartbeat.
#[derive(Clone, Copy, Debug)]
enum CallKind {
    Completion,
    /// Contains the job if the attempt counts.
    Failure(Option<JobId>),
    Extension {
        sent: MonoInstant,
        lease_ms: u64,
    },
    Checkpoint {
        job: JobId,
        number: u64,
    },
    Session,
}

/// Takes a few leases at a time, renews them with heartbeats, and completes or fails their jobs.
#[derive(Debug)]
pub(crate) struct Worker {
    actor: u64,
    incarnation: u64,
    next: u64,
    /// Whether the worker sends no heartbeats and extends each lease shortly before it expires.
    lazy: bool,
    session: Option<SessionId>,
    pending: Option<PendingLeaseRequest>,
    heartbeats: u64,
    heartbeat_sent: BTreeMap<u64, MonoInstant>,
    held: BTreeMap<LeaseId, HeldLease>,
    settling: BTreeMap<u64, (LeaseId, CallKind)>,
}

#[derive(Clone, Copy, Debug)]
struct PendingLeaseRequest {
    number: u64,
    sent: MonoInstant,
    heartbeats: u64,
}

/// The timer for [`Worker::turn`]. Other timers have the number of a call.
const WORK_TIMER: u64 = 0;

impl Worker {
    /// Creates a worker. `actor` is its number among the actors.
    pub(crate) fn new(actor: u64) -> Self {
        Self {
            actor,
            incarnation: 0,
            next: 1,
            lazy: actor % 4 == 1,
            session: None,
            pending: None,
            heartbeats: 0,
            heartbeat_sent: BTreeMap::new(),
            held: BTreeMap::new(),
            settling: BTreeMap::new(),
        }
    }

    /// Crashes the worker. It loses its state, and therefore its leases.
    pub(crate) fn crash(&mut self, at: SimTime, clock: &Clock, ledger: &mut Ledger) {
        for (lease, held) in std::mem::take(&mut self.held) {
            Self::end_belief(lease, &held, at, clock, ledger);
        }
        let (actor, incarnation, next) = (self.actor, self.incarnation + 1, self.next + 1_000_000);
        *self = Self {
            incarnation,
            next,
            ..Self::new(actor)
        };
    }

    /// Ends all leases at the end of the run.
    pub(crate) fn finish(&mut self, at: SimTime, clock: &Clock, ledger: &mut Ledger) {
        self.crash(at, clock, ledger);
    }

    fn end_belief(
        lease: LeaseId,
        held: &HeldLease,
        at: SimTime,
        clock: &Clock,
        ledger: &mut Ledger,
    ) {
        if let (Some(from), Some(until)) = (held.valid_since, held.holder.trusted_until()) {
            ledger.record_belief(held.job.id, lease, from, clock.true_at(until).min(at));
        }
    }

    pub(super) fn signal(&mut self, signal: Signal, effects: &mut Effects<'_>) {
        match signal {
            Signal::Start => effects.timers.push((1, WORK_TIMER)),
            Signal::Timer(WORK_TIMER) => self.turn(effects),
            Signal::Timer(_) => {}
            Signal::Answer(number, CallResult::Executed(result)) => {
                self.executed(number, result, effects);
            }
            Signal::Answer(number, CallResult::Renewed(result)) => {
                self.renewed(number, result, effects);
            }
            Signal::Answer(_, CallResult::Answered(_)) => {}
        }
    }

    /// Runs every 20 to 60 ms: drops expired leases, settles finished jobs, sends a heartbeat, and requests more
    /// leases.
    fn turn(&mut self, effects: &mut Effects<'_>) {
        effects.timers.push((effects.rng.range(20, 60), WORK_TIMER));
        let now = effects.mono;
        let over: Vec<LeaseId> = self
            .held
            .iter()
            .filter(|(_, held)| !held.holder.is_valid(now) && held.completing.is_none())
            .map(|(id, _)| *id)
            .collect();
        for lease in over {
            self.drop_lease(lease, effects);
        }
        let done: Vec<LeaseId> = self
            .held
            .iter()
            .filter(|(_, held)| held.completing.is_none() && now >= held.done_at)
            .map(|(id, _)| *id)
            .collect();
        for lease in done {
            self.finish_job(lease, effects);
        }
        self.repeat_settlements(effects);
        if now.0 / 1_000_000 % 5 < 2 || self.session.is_none() {
            self.ask(effects);
        }
        self.extend(effects);
        self.checkpoint(effects);
        self.heartbeat(effects);
        self.change_session(effects);
    }

    fn execute(
        &mut self,
        lease: LeaseId,
        sent: CallKind,
        command: Command,
        effects: &mut Effects<'_>,
    ) {
        let number = self.number();
        self.settling.insert(number, (lease, sent));
        let call = Call::Execute {
            command,
            key: None,
            wait_ms: 0,
        };
        effects.calls.push((number, call));
    }

    /// Sometimes stores a checkpoint for the next attempt, or sends a late copy of the one before the last.
    fn checkpoint(&mut self, effects: &mut Effects<'_>) {
        let mut running = self.held.iter_mut();
        let Some((lease, held)) = running.find(|(_, held)| held.completing.is_none()) else {
            return;
        };
        let number = if held.checkpoint > 1 && effects.rng.chance(300) {
            held.checkpoint - 1
        } else if effects.rng.chance(150) {
            held.checkpoint += 1;
            held.checkpoint
        } else {
            return;
        };
        let (lease, job) = (*lease, held.job.id);
        let command = Command::Checkpoint {
            lease,
            session: self.session,
            number,
            data: Ledger::checkpoint_data(lease, number).into(),
        };
        self.execute(
            lease,
            CallKind::Checkpoint { job, number },
            command,
            effects,
        );
    }

    /// Sometimes closes the session while it has no leases, and sometimes opens one before the first lease.
    fn change_session(&mut self, effects: &mut Effects<'_>) {
        if !self.held.is_empty() || self.pending.is_some() || !effects.rng.chance(30) {
            return;
        }
        let command = match self.session.take() {
            Some(session) => Command::CloseSession { session },
            None => Command::OpenSession {
                provides: Default::default(),
                worker: format!("worker-{}", self.actor).into(),
                queue: Some(queue()),
            },
        };
        self.execute(LeaseId::default(), CallKind::Session, command, effects);
    }

    /// Sometimes changes the duration of a lease to a longer or shorter one.
    fn extend(&mut self, effects: &mut Effects<'_>) {
        let soon = effects.mono + Duration::from_millis(LEASE_MS / 4);
        let ending = self
            .held
            .iter()
            .find(|(_, held)| self.lazy && !held.holder.is_valid(soon));
        let any = self.held.keys().next().filter(|_| effects.rng.chance(60));
        let Some(lease) = ending.map(|(lease, _)| lease).or(any).copied() else {
            return;
        };
        let lease_ms = effects.rng.range(500, 1_500);
        let sent = effects.mono;
        let command = Command::Extend {
            lease,
            session: self.session,
            lease_ms,
        };
        self.execute(
            lease,
            CallKind::Extension { sent, lease_ms },
            command,
            effects,
        );
    }

    fn drop_lease(&mut self, lease: LeaseId, effects: &mut Effects<'_>) {
        if let Some(held) = self.held.remove(&lease) {
            Self::end_belief(lease, &held, effects.at, &effects.clock, effects.ledger);
        }
        self.settling
            .retain(|_, (other, sent)| *other != lease || matches!(sent, CallKind::Failure(_)));
    }

    fn number(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    fn finish_job(&mut self, lease: LeaseId, effects: &mut Effects<'_>) {
        let Some(held) = self.held.get_mut(&lease) else {
            return;
        };
        let job = held.job;
        if job.poison || effects.rng.chance(100) {
            // The worker drops the lease before it sends the failure.
            let number = self.number();
            self.drop_lease(lease, effects);
            let uncounted = effects.rng.chance(200);
            let counted = (!uncounted).then_some(job.id);
            self.settling
                .insert(number, (lease, CallKind::Failure(counted)));
            let settlement = Settlement::Fail(Failure {
                error: Arc::from("simulated"),
                retry: true,
                delay_ms: Some(effects.rng.below(200)),
                exit_code: Some(1),
                signal: None,
                log_tail: format!("log of {lease}").into(),
                uncounted,
                log: None,
            });
            effects.calls.push((number, self.settle(lease, settlement)));
            return;
        }
        let result = format!("done-{}-{}-{lease}", self.actor, self.incarnation).into_bytes();
        effects.ledger.completion_sent(held.job.id, lease, &result);
        held.completing = Some(result);
        // After a timeout, this completion ends the lease, and another attempt begins. Other leases last until its response.
        if job.has_timeout {
            Self::end_belief(lease, held, effects.at, &effects.clock, effects.ledger);
            held.valid_since = None;
        }
    }

    fn settle(&self, lease: LeaseId, settlement: Settlement) -> Call {
        let settle = vec![Settle {
            lease,
            session: self.session,
            settlement,
        }];
        Call::Execute {
            command: Command::Settle { settle, then: None },
            key: None,
            wait_ms: 0,
        }
    }

    /// Repeats settlements until they are acknowledged. A repeated settlement has no further effect.
    fn repeat_settlements(&mut self, effects: &mut Effects<'_>) {
        let waiting: Vec<(LeaseId, Vec<u8>)> = self
            .held
            .iter()
            .filter_map(|(lease, held)| held.completing.clone().map(|result| (*lease, result)))
            .filter(|(lease, _)| {
                !self.settling.values().any(|(other, _)| other == lease) || effects.rng.chance(60)
            })
            .collect();
        for (lease, result) in waiting {
            let number = self.number();
            self.settling.insert(number, (lease, CallKind::Completion));
            let settlement = Settlement::Complete(Completion {
                result: result.into(),
                result_is_json: false,
                outputs: Vec::new(),
                log: None,
                handover: None,
                cache: None,
            });
            effects.calls.push((number, self.settle(lease, settlement)));
        }
    }

    fn ask(&mut self, effects: &mut Effects<'_>) {
        if self.held.len() >= 3 {
            return;
        }
        if let Some(pending) = self.pending
            && effects.mono.saturating_duration_since(pending.sent) < Duration::from_millis(CALL_MS)
        {
            return;
        }
        let number = self.number();
        self.pending = Some(PendingLeaseRequest {
            number,
            sent: effects.mono,
            heartbeats: self.heartbeats,
        });
        let request = LeaseRequest {
            queue: if effects.rng.chance(500) {
                queue()
            } else {
                batch_queue()
            },
            worker: format!("worker-{}", self.actor).into(),
            session: self.session,
            max: 2,
            lease_ms: Some(LEASE_MS),
            heartbeat: self.heartbeats,
            provides: Default::default(),
            temporary_ms: None,
        };
        effects.calls.push((
            number,
            Call::Execute {
                command: Command::lease(request),
                key: None,
                // Without a wait, the request is logged even if the queue has no job.
                wait_ms: if effects.rng.chance(300) { 0 } else { 100 },
            },
        ));
    }

    fn heartbeat(&mut self, effects: &mut Effects<'_>) {
        let Some(session) = self.session.filter(|_| !self.lazy) else {
            return;
        };
        let last = self
            .heartbeat_sent
            .values()
            .next_back()
            .copied()
            .unwrap_or_default();
        if effects.mono.saturating_duration_since(last) < Duration::from_millis(LEASE_MS / 4) {
            return;
        }
        self.heartbeats += 1;
        let number = self.number();
        // The validity of a lease counts from a time before the heartbeat was sent.
        self.heartbeat_sent.insert(number, effects.mono);
        while self.heartbeat_sent.len() > 16 {
            self.heartbeat_sent.pop_first();
        }
        let renewal = Renewal {
            session,
            number: self.heartbeats,
            leases: self.held.keys().copied().collect(),
            progress: Vec::new(),
            progress_only: false,
        };
        effects.calls.push((number, Call::Renew(renewal)));
    }

    fn renewed(&mut self, number: u64, result: Result<Renewed, Error>, effects: &mut Effects<'_>) {
        let Some(sent) = self.heartbeat_sent.get(&number).copied() else {
            return;
        };
        match result {
            Ok(renewed) => {
                for lease in renewed.live {
                    if let Some(held) = self.held.get_mut(&lease) {
                        let is_valid = held.holder.is_valid(effects.mono);
                        if !is_valid && held.completing.is_none() {
                            // The lease expired at the worker before this response arrived, so it cannot be renewed.
                            continue;
                        }
                        held.holder.renewed(sent);
                    }
                }
                for lease in renewed.ended {
                    if self
                        .held
                        .get(&lease)
                        .is_some_and(|held| held.completing.is_none())
                    {
                        self.drop_lease(lease, effects);
                    }
                }
            }
            Err(error) if error.code == Code::SessionExpired => self.session = None,
            Err(_) => {}
        }
    }

    fn executed(
        &mut self,
        number: u64,
        result: Result<(Reply, bool), Error>,
        effects: &mut Effects<'_>,
    ) {
        match self.settling.remove(&number) {
            Some((lease, CallKind::Completion)) => return self.settled(lease, result, effects),
            Some((_, CallKind::Failure(job))) => {
                if let Ok((Reply::Settled { outcomes, .. }, _)) = result
                    && outcomes.first() == Some(&Ok(()))
                    && let Some(job) = job
                {
                    effects.ledger.failure_acked(job, POISON_ATTEMPTS);
                }
                return;
            }
            Some((lease, CallKind::Extension { sent, lease_ms })) => {
                return self.extended(lease, sent, lease_ms, &result, effects.mono);
            }
            Some((lease, CallKind::Checkpoint { job, number })) => {
                if result.is_ok() {
                    effects.ledger.checkpoint_acked(job, lease, number);
                }
                return;
            }
            Some((_, CallKind::Session)) => {
                // A lease request may have opened another session in the meantime.
                if let Ok((Reply::Session(session), _)) = result {
                    self.session.get_or_insert(session);
                }
                return;
            }
            None => {}
        }
        let Some(pending) = self.pending.filter(|pending| pending.number == number) else {
            return;
        };
        self.pending = None;
        match result {
            Ok((
                Reply::Settled {
                    leased: Some((session, leases)),
                    ..
                },
                _,
            )) => {
                if session != SessionId::NONE {
                    self.session = Some(session);
                }
                if self.heartbeats >= pending.heartbeats + 2 {
                    return;
                }
                for lease in leases {
                    self.take(&lease, pending.sent, effects);
                }
            }
            Err(error) if error.code == Code::SessionExpired => self.session = None,
            _ => {}
        }
    }

    /// Applies the response to an extension. The new duration counts from a time before the request was sent.
    fn extended(
        &mut self,
        lease: LeaseId,
        sent: MonoInstant,
        lease_ms: u64,
        result: &Result<(Reply, bool), Error>,
        now: MonoInstant,
    ) {
        let Some(held) = self.held.get_mut(&lease) else {
            return;
        };
        if let Ok((
            Reply::LeaseUpdated {
                cancel_requested: false,
                ..
            },
            _,
        )) = result
            && held.holder.is_valid(now)
        {
            held.holder = ClientLease::granted(LeaseParams::new(lease_ms), sent);
        }
    }

    fn take(&mut self, lease: &Lease, sent: MonoInstant, effects: &mut Effects<'_>) {
        let (job, id) = (lease.job, lease.id);
        effects.ledger.granted(effects.at, job, id, lease.joins);
        effects.ledger.resumed(job, id, lease.checkpoint.as_deref());
        let holder = ClientLease::granted(LeaseParams::new(lease.lease_ms), sent);
        if !holder.is_valid(effects.mono) {
            return;
        }
        let work = if effects.rng.chance(100) {
            1500
        } else {
            effects.rng.range(1, 400)
        };
        let held = HeldLease {
            job: JobOf {
                id: lease.job,
                poison: lease.payload == POISON,
                has_timeout: lease.timeout_ms.is_some(),
            },
            holder,
            valid_since: Some(effects.at),
            done_at: effects.mono + Duration::from_millis(work),
            completing: None,
            checkpoint: 0,
        };
        self.held.insert(lease.id, held);
    }

    fn settled(
        &mut self,
        lease: LeaseId,
        result: Result<(Reply, bool), Error>,
        effects: &mut Effects<'_>,
    ) {
        let outcome = match result {
            Ok((Reply::Settled { outcomes, .. }, _)) => outcomes.into_iter().next(),
            Ok(_) => None,
            // The outcome is unknown, or the request was not executed. It is sent again.
            Err(_) => return,
        };
        if let Some(held) = self.held.get(&lease)
            && outcome == Some(Ok(()))
        {
            effects
                .ledger
                .completion_acked(effects.at, held.job.id, lease);
            if effects.rng.chance(50) {
                // A faulty worker releases a job that it has completed.
                let number = self.number();
                effects
                    .calls
                    .push((number, self.settle(lease, Settlement::Release)));
            }
        }
        self.drop_lease(lease, effects);
    }
}
