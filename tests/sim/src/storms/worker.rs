//! The workers of all queues. A worker asks for new jobs together with its settlements.

use super::ledger::Phase;
use super::plan::{FRAGILE, HEALTHY, LEASE_MS, LETTERS, Plan, STORM, Task};
use super::{Effects, Next, count};
use crate::actors::planner::name;
use crate::ledger::SimTime;
use quorate_core::error::{Code, Error};
use quorate_work_queue::machine::{
    Command, Completion, Lease, LeaseRequest, Reply, SessionId, Settle, Settlement,
};

const MS: u64 = 1_000_000;

/// The time for which a worker trusts a lease, from before its request. The rest covers the drift of the clocks.
const TRUSTED: SimTime = (LEASE_MS - 50) * MS;

/// The longest time between the end of the faults and the peak. A storm whose jobs are dead or refused causes no more failures.
const PEAK_AFTER: SimTime = 2_500 * MS;

/// The number of jobs that the healthy queue keeps for the peak.
const HEALTHY_RESERVE: usize = 5;

struct Attempt {
    task: Task,
    lease: Lease,
    trusted_until: SimTime,
}

pub(super) struct Worker {
    plan: Plan,
    queue: &'static str,
    number: u64,
    session: Option<SessionId>,
    running: Vec<Attempt>,
    /// The attempts that the current request settles.
    settling: Vec<Attempt>,
    requested_at: SimTime,
}

impl Worker {
    pub(super) fn new(plan: Plan, queue: &'static str, number: u64) -> Self {
        Self {
            plan,
            queue,
            number,
            session: None,
            running: Vec::new(),
            settling: Vec::new(),
            requested_at: 0,
        }
    }

    pub(super) fn crash(&mut self) {
        *self = Self::new(self.plan, self.queue, self.number);
    }

    pub(super) fn next(&mut self, effects: &mut Effects<'_>) -> Next {
        self.advance_phase(effects);
        let now = effects.at;
        self.running.retain(|attempt| attempt.trusted_until > now);
        if self.runs_poison(effects) {
            return Next::Wait(LEASE_MS);
        }
        if let Some(command) = self.checkpoint(effects) {
            return Next::Send(command);
        }
        // Sometimes a job takes longer than the others, so that the worker holds a lease while it asks for more.
        let slow = usize::from(self.running.len() > 1 && effects.rng.chance(200));
        self.settling = self.running.split_off(slow);
        let settle = self.settling.iter();
        let settle: Vec<_> = settle
            .map(|attempt| self.settle(attempt, effects))
            .collect();
        let max = self.slots(effects).saturating_sub(slow);
        if max == 0 && settle.is_empty() {
            return Next::Wait(200);
        }
        self.requested_at = now;
        let then = (max > 0).then(|| LeaseRequest {
            queue: name(self.queue),
            worker: format!("w{}", self.number).into(),
            session: self.session,
            max: max as u32,
            lease_ms: None,
            heartbeat: 0,
            provides: Default::default(),
            temporary_ms: None,
        });
        Next::Send(Command::Settle { settle, then })
    }

    /// Ends the outage once the storm has reached its peak, and the healthy queue has then completed its jobs.
    fn advance_phase(&self, effects: &mut Effects<'_>) {
        let ledger = &mut *effects.ledger;
        if !effects.winding_down {
            return;
        }
        let calm_since = *ledger.calm_since.get_or_insert(effects.at);
        let is_at_peak = ledger.failures >= self.plan.rounds * ledger.accepted.len() as u64
            || effects.at >= calm_since + PEAK_AFTER;
        if ledger.phase == Phase::Failing && is_at_peak {
            ledger.phase = Phase::Peak;
        }
        if ledger.phase == Phase::Peak && ledger.healthy_left() == 0 {
            ledger.phase = Phase::Recovered;
        }
    }

    /// Returns the number of jobs that the worker wants to run at a time.
    fn slots(&self, effects: &Effects<'_>) -> usize {
        let ledger = &*effects.ledger;
        match (self.queue, ledger.phase) {
            (FRAGILE, _) if ledger.accepted.contains(&Task::Poison) => 6,
            (_, Phase::Filling) => 0,
            (HEALTHY, Phase::Failing) => usize::from(ledger.healthy_left() > HEALTHY_RESERVE),
            (HEALTHY, _) => 2,
            (STORM | LETTERS, Phase::Recovered) => self.plan.slots(false),
            (STORM, _) => self.plan.slots(true),
            _ => 0,
        }
    }

    /// Crashes the worker if it has the poison, and returns whether it does.
    fn runs_poison(&mut self, effects: &mut Effects<'_>) -> bool {
        let is_poison = |attempt: &Attempt| attempt.task == Task::Poison;
        if !self.running.iter().any(is_poison) {
            return false;
        }
        for attempt in self.running.iter().filter(|attempt| !is_poison(attempt)) {
            (effects.ledger).crashed_with_poison(attempt.task, &attempt.lease);
        }
        count(effects, "poisoned workers");
        self.crash();
        true
    }

    fn checkpoint(&self, effects: &mut Effects<'_>) -> Option<Command> {
        let lease = &self.running.last()?.lease;
        let is_due = self.plan.has_checkpoints && effects.rng.chance(250);
        is_due.then(|| Command::Checkpoint {
            lease: lease.id,
            session: None,
            number: 0,
            data: lease.payload.clone(),
        })
    }

    fn settle(&self, attempt: &Attempt, effects: &mut Effects<'_>) -> Settle {
        let lease = attempt.lease.id;
        let settlement = if self.queue == STORM && effects.ledger.phase < Phase::Recovered {
            Settlement::Fail(self.plan.failure(effects.rng))
        } else {
            effects.ledger.completion_sent(attempt.task, lease);
            Settlement::Complete(Completion {
                result: attempt.lease.payload.clone(),
                ..Completion::default()
            })
        };
        Settle {
            lease,
            session: None,
            settlement,
        }
    }

    /// Returns the pause before the next request, in milliseconds.
    pub(super) fn answered(
        &mut self,
        command: &Command,
        result: Result<Reply, Error>,
        effects: &mut Effects<'_>,
    ) -> u64 {
        let Command::Settle { settle, .. } = command else {
            return 1;
        };
        let settling = std::mem::take(&mut self.settling);
        let (outcomes, leased) = match result.and_then(Reply::settled) {
            Ok(settled) => settled,
            Err(error) => {
                match error.code {
                    Code::OverQuota => count(effects, "refused work"),
                    Code::SessionExpired => self.session = None,
                    _ => {}
                }
                self.running.extend(settling);
                return 400;
            }
        };
        for ((attempt, settle), outcome) in settling.iter().zip(settle).zip(&outcomes) {
            if matches!(settle.settlement, Settlement::Complete(_)) {
                (effects.ledger).completion_answered(attempt.task, settle.lease, outcome);
            } else {
                effects.ledger.failures += u64::from(outcome.is_ok());
            }
        }
        if let Some((session, leases)) = leased {
            self.session = Some(session);
            self.begin(leases, effects);
        }
        match self.queue {
            _ if self.running.is_empty() && settling.is_empty() => 800,
            _ if effects.winding_down => 10,
            HEALTHY => 600,
            _ => 200,
        }
    }

    fn begin(&mut self, leases: Vec<Lease>, effects: &mut Effects<'_>) {
        for lease in leases {
            if self.queue == LETTERS {
                count(effects, "consumed dead letters");
            }
            if let Some(task) = effects.ledger.leased(&lease) {
                self.running.push(Attempt {
                    task,
                    lease,
                    trusted_until: self.requested_at + TRUSTED,
                });
            }
        }
    }
}
