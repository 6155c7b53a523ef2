//! The simulation of a work queue on small and unreliable disks.
//!
//! The payloads and the results in the queue `bulk` fill the disks. After the faults, an operator deletes that queue, and the
//! cluster must accept large jobs again. The jobs of the queue `kept` wait long enough for their files to be damaged, and each of
//! them must reach a worker intact.

use crate::actors::{RetriedCall, key, planner::name};
use crate::ledger::{SimTime, Violation};
use crate::node::Clock;
use crate::queue::{jobs, reader};
use crate::workload::{Call, CallResult, Effects, Fill, Record, Signal, Workload};
use bytes::Bytes;
use quorate_core::error::Code;
use quorate_work_queue::machine::{
    Answer, Command, Completion, JobId, Lease, LeaseId, LeaseRequest, NewJob, Query,
    QueueStateMachine, Reply, SessionId, Settle, Settlement, State,
};
use std::collections::{BTreeMap, BTreeSet};

const BULK: &str = "bulk";
const KEPT: &str = "kept";
/// The queue in which the operator tries the cluster at the end.
const AFTER: &str = "after";

/// The size of a large payload or result. Like the largest real request, it is a fraction of the last reserve of a disk.
const LARGE_BYTES: u64 = 2_000;

/// The number of requests with which the queue `kept` is filled.
const KEPT_REQUESTS: u64 = 6;

#[derive(Debug)]
pub(crate) struct Disks;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Producer(&'static str),
    Worker(&'static str),
    Operator,
}

/// A client with one request at a time.
pub(crate) struct Client {
    id: u64,
    role: Role,
    call: Option<RetriedCall<Disks>>,
    /// The numbers of its requests, and of the successful ones.
    sent: u64,
    done: u64,
    session: Option<SessionId>,
    leases: Vec<Lease>,
}

#[derive(Default)]
pub(crate) struct Ledger {
    /// Whether the payloads in `bulk` are large. Otherwise, only its results fill the disks.
    has_large_payloads: Option<bool>,
    acknowledged: BTreeMap<JobId, Bytes>,
    delivered: BTreeMap<LeaseId, (JobId, Bytes)>,
    violations: BTreeSet<Violation>,
}

impl Record for Ledger {
    fn report_violation(&mut self, promise: &'static str, what: String) {
        self.violations.insert(Violation { promise, what });
    }

    fn violations(&self) -> Vec<Violation> {
        self.violations.iter().cloned().collect()
    }

    fn summary(&self) -> Vec<(&'static str, u64)> {
        vec![("leases", self.delivered.len() as u64)]
    }
}

fn enqueue(queue: &str, count: u64, bytes: u64, effects: &mut Effects<'_, Disks>) -> Command {
    let jobs = (0..count).map(|_| {
        let mut job = NewJob::default();
        job.payload = effects
            .rng
            .draw()
            .to_le_bytes()
            .repeat(bytes as usize / 8)
            .into();
        job.max_attempts = Some(100);
        job
    });
    Command::Enqueue {
        queue: name(queue),
        jobs: jobs.collect(),
    }
}

impl Client {
    fn next_command(&mut self, effects: &mut Effects<'_, Disks>) -> Option<Command> {
        let is_large = effects.rng.chance(400);
        let is_large = *effects.ledger.has_large_payloads.get_or_insert(is_large);
        let bulk = name(BULK);
        match (self.role, effects.winding_down) {
            (Role::Producer(BULK), false) if is_large => {
                Some(enqueue(BULK, 1, LARGE_BYTES, effects))
            }
            (Role::Producer(BULK), false) if self.done < 8 => Some(enqueue(BULK, 16, 8, effects)),
            (Role::Producer(KEPT), false) if self.done < KEPT_REQUESTS => {
                Some(enqueue(KEPT, 3, 300, effects))
            }
            (Role::Producer(_), _) | (Role::Worker(BULK), true) | (Role::Operator, false) => None,
            (Role::Worker(queue), _) => Some(self.work(queue)),
            // A late request can bring the queue back, so the operator repeats all steps.
            (Role::Operator, true) => Some(match self.sent % 3 {
                0 => Command::Purge { queue: bulk },
                1 => Command::DeleteQueue { queue: bulk },
                _ => {
                    let mut command = enqueue(AFTER, 1, LARGE_BYTES, effects);
                    command.new_jobs_mut()[0].dedupe_key = Some(AFTER.into());
                    command
                }
            }),
        }
    }

    fn work(&mut self, queue: &str) -> Command {
        let result = vec![
            b'r';
            if queue == BULK {
                LARGE_BYTES as usize
            } else {
                8
            }
        ];
        let settle = self.leases.pop().map(|lease| Settle {
            lease: lease.id,
            session: None,
            settlement: Settlement::Complete(Completion {
                result: result.into(),
                ..Completion::default()
            }),
        });
        let then = self.leases.is_empty().then(|| LeaseRequest {
            queue: name(queue),
            worker: format!("w{}", self.id).into(),
            session: self.session,
            max: 2,
            lease_ms: Some(1_500),
            heartbeat: 0,
            provides: Default::default(),
            temporary_ms: None,
        });
        Command::Settle {
            settle: Vec::from_iter(settle),
            then,
        }
    }

    fn begin(&mut self, effects: &mut Effects<'_, Disks>) {
        let Some(command) = self.next_command(effects) else {
            return effects.timers.push((200, 0));
        };
        self.sent += 1;
        // A stored reply keeps its payloads on the disk for an hour, so the clients of `bulk` use no keys.
        let has_key = matches!(self.role, Role::Producer(KEPT) | Role::Worker(KEPT));
        let key = has_key.then(|| key(self.id, self.sent));
        let call = Call::Execute {
            command,
            key,
            wait_ms: 0,
        };
        if has_key && effects.rng.chance(300) {
            effects.calls.push((self.sent, call.clone()));
        }
        self.call = Some(RetriedCall::start(call, self.sent, effects));
    }

    /// Returns whether the request has made progress.
    fn answered(
        &mut self,
        call: &Call<QueueStateMachine>,
        reply: Reply,
        ledger: &mut Ledger,
    ) -> bool {
        self.done += 1;
        match (call, reply) {
            (Call::Execute { command, .. }, Reply::Enqueued(ids))
                if self.role == Role::Producer(KEPT) =>
            {
                let jobs = ids.iter().zip(command.new_jobs());
                ledger
                    .acknowledged
                    .extend(jobs.map(|(id, job)| (id.0, job.payload.clone())));
            }
            (
                _,
                Reply::Settled {
                    leased: Some((session, leases)),
                    ..
                },
            ) => {
                (self.session, self.leases) = (Some(session), leases);
                return !self.leases.is_empty();
            }
            _ => {}
        }
        self.role != Role::Operator
    }
}

impl Workload for Disks {
    type Machine = QueueStateMachine;
    type Actor = Client;
    type Ledger = Ledger;

    const REPLAY: &'static str = "--pattern disks ";
    const HAS_BAD_DISKS: bool = true;

    fn actors(_: u64) -> Vec<Client> {
        let others = [
            Role::Producer(BULK),
            Role::Producer(KEPT),
            Role::Worker(KEPT),
            Role::Operator,
        ];
        let roles = [Role::Worker(BULK); 4].into_iter().chain(others);
        let clients = roles.zip(1..).map(|(role, id)| Client {
            id,
            role,
            call: None,
            sent: 0,
            done: 0,
            session: None,
            leases: Vec::new(),
        });
        clients.collect()
    }

    fn signal(
        client: &mut Client,
        signal: Signal<QueueStateMachine>,
        effects: &mut Effects<'_, Self>,
    ) {
        let (number, result) = match signal {
            Signal::Start | Signal::Timer(0) => return client.begin(effects),
            Signal::Timer(number) => {
                let due = client.call.iter().filter(|it| it.number == number);
                return due.for_each(|it| it.send(effects));
            }
            Signal::Answer(number, result) => (number, result),
        };
        let call = client
            .call
            .take_if(|it| it.number == number && it.settled(&result, effects));
        let (Some(call), CallResult::Executed(result)) = (call, result) else {
            return;
        };
        let has_progress = match result {
            Ok((reply, _)) => client.answered(&call.call, reply, effects.ledger),
            Err(error) => {
                if error.code == Code::StorageFull {
                    let is_worker = matches!(client.role, Role::Worker(_));
                    let what = if is_worker {
                        "refused work"
                    } else {
                        "refused jobs"
                    };
                    *effects.counts.entry(what).or_default() += 1;
                }
                false
            }
        };
        let is_slow = client.role == Role::Worker(KEPT) && !effects.winding_down;
        let pause_ms = if has_progress && !is_slow {
            20
        } else if is_slow {
            900
        } else {
            300
        };
        effects.timers.push((effects.rng.range(1, pause_ms), 0));
    }

    fn may_crash(_: &Client) -> bool {
        false
    }

    fn crash(_: &mut Client, _: SimTime, _: &Clock, _: &mut Ledger) {}

    fn finish(_: &mut Client, _: SimTime, _: &Clock, _: &mut Ledger) {}

    fn on_result(ledger: &mut Ledger, result: &CallResult<QueueStateMachine>) {
        if let CallResult::Executed(Ok((
            Reply::Settled {
                leased: Some((_, leases)),
                ..
            },
            _,
        ))) = result
        {
            let leases = leases
                .iter()
                .map(|it| (it.id, (it.job, it.payload.clone())));
            ledger.delivered.extend(leases);
        }
    }

    fn is_settled(machine: &QueueStateMachine) -> bool {
        let ask = reader(machine, &|_| {});
        let unfinished = |queue| {
            let view = ask(Query::Queue { queue: name(queue) }).and_then(Answer::queue);
            view.ok().map(|it| it.counts.unfinished())
        };
        [BULK, KEPT, AFTER].map(unfinished) == [None, Some(0), Some(1)]
    }

    fn check_final_state(
        ledger: &mut Ledger,
        machine: &QueueStateMachine,
        fill: Fill<'_, QueueStateMachine>,
    ) {
        if !Self::is_settled(machine) {
            let what = "the cluster does not work again, although an operator deletes jobs";
            return ledger.report_violation("P11", what.to_owned());
        }
        for (job, payload) in std::mem::take(&mut ledger.acknowledged) {
            let copies = ledger.delivered.values().filter(|it| it.0 == job);
            if copies.map(|it| it.1 == payload).min() != Some(true) {
                ledger.report_violation(
                    "P1",
                    format!("job {job} has not reached its workers intact"),
                );
            }
        }
        for job in jobs(&reader(machine, fill), &name(KEPT)) {
            if job.state != State::Completed || job.failures > 0 {
                ledger.report_violation(
                    "P11",
                    format!("job {} has failed: {}", job.id, job.dead_reason),
                );
            }
            // These workers report no errors, so the leader has ended each attempt that has one.
            for attempt in job.attempts.iter().filter(|it| !it.error.is_empty()) {
                if ledger.delivered.contains_key(&attempt.lease) {
                    ledger.report_violation(
                        "P4",
                        format!("lease {} was withdrawn and delivered", attempt.lease),
                    );
                }
            }
        }
    }
}
