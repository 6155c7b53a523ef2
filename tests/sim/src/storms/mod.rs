//! The simulation of a work queue with little memory, whose jobs all fail during the outage of a service (P11).
//!
//! A producer builds a backlog, often until the cluster refuses jobs. Each attempt then fails. The service returns only after a
//! second queue has completed its jobs at the peak of that storm. An operator then retries the dead jobs, and each accepted job
//! must be completed once. In a third queue, one job crashes its worker, and no other job may die of that. Some clusters begin at
//! the machine level of the release 0.1.2, and are upgraded while their memory is full.
//!
//! `plan` has the choices of a seed, and `world::memory` checks the size of the state on each node.

mod ledger;
mod operator;
mod plan;
mod producer;
mod worker;

use crate::actors::{RetriedCall, key, planner::name};
use crate::faults::Faults;
use crate::ledger::SimTime;
use crate::node::Clock;
use crate::queue::{jobs, reader};
use crate::workload::{Call, CallResult, Fill, Record as _, Signal, SmallMemory, Workload};
use crate::{Options, Report, world};
use ledger::{Ledger, Phase};
use operator::Operator;
use plan::{DeadJobs, FRAGILE, HEALTHY, LETTERS, Plan, STORM};
use producer::Producer;
use quorate_core::error::Code;
use quorate_harness::Rng;
use quorate_work_queue::machine::{
    Answer, BatchState, Command, Query, QueueStateMachine, simulate_eviction_age,
};
use worker::Worker;

/// The faults and events that a range of seeds must contain.
pub(crate) const FAULT_NAMES: &[&str] = &[
    "crashes",
    "partitions",
    "poisoned workers",
    "refused jobs",
    "refused work",
    "retries of dead jobs",
    "returned dead letters",
    "snapshots sent",
];

/// The machine level of the release 0.1.2.
const RELEASED_LEVEL: u16 = 3;

/// The time for which a completed job is safe from eviction. The real ten seconds are too long for so little memory.
const EVICTION_AGE_MS: u64 = 200;

/// The timer for the next request. Any other timer has the number of a request.
const NEXT: u64 = 0;

type Effects<'a> = crate::workload::Effects<'a, Storms>;

#[derive(Debug)]
pub(crate) struct Storms;

/// What a client does next.
enum Next {
    Send(Command),
    /// Sends a command with the idempotency key of this number.
    Keyed(Command, u64),
    Ask(Query),
    /// Waits for this number of milliseconds.
    Wait(u64),
    Stop,
}

enum Role {
    Producer(Producer),
    Worker(Worker),
    Operator(Operator),
}

/// A client with one request at a time.
pub(crate) struct Client {
    role: Role,
    call: Option<RetriedCall<Storms>>,
    sent: u64,
}

/// Runs one seed.
pub(crate) fn run(seed: u64, options: Options) -> Report {
    let options = Options {
        changes_members: Some(false),
        ..options
    };
    simulate_eviction_age(Some(EVICTION_AGE_MS));
    let report = world::run::<Storms>(seed, options);
    simulate_eviction_age(None);
    report
}

fn count(effects: &mut Effects<'_>, what: &'static str) {
    *effects.counts.entry(what).or_default() += 1;
}

impl Client {
    fn begin(&mut self, effects: &mut Effects<'_>) {
        let next = match &mut self.role {
            Role::Producer(producer) => producer.next(effects),
            Role::Worker(worker) => worker.next(effects),
            Role::Operator(operator) => operator.next(effects),
        };
        let execute = |command, key| Call::Execute {
            command,
            key,
            wait_ms: 0,
        };
        let call = match next {
            Next::Send(command) => execute(command, None),
            Next::Keyed(command, number) => execute(command, Some(key(1, number))),
            Next::Ask(query) => Call::Query(query),
            Next::Wait(ms) => return effects.timers.push((ms, NEXT)),
            Next::Stop => return,
        };
        self.sent += 1;
        self.call = Some(RetriedCall::start(call, self.sent, effects));
    }

    fn answered(
        &mut self,
        number: u64,
        result: CallResult<QueueStateMachine>,
        effects: &mut Effects<'_>,
    ) {
        // Each role has its own response to a refusal.
        let is_refused =
            matches!(&result, CallResult::Executed(Err(error)) if error.code == Code::OverQuota);
        let ended = self.call.take_if(|call| {
            call.number == number && (is_refused || call.settled(&result, effects))
        });
        let pause_ms = match (ended.map(|ended| ended.call), result, &mut self.role) {
            (Some(Call::Execute { command, .. }), CallResult::Executed(result), role) => {
                let result = result.map(|(reply, _)| reply);
                match role {
                    Role::Producer(producer) => producer.answered(&command, result, effects),
                    Role::Worker(worker) => worker.answered(&command, result, effects),
                    Role::Operator(operator) => operator.answered(result, effects),
                }
            }
            (Some(_), CallResult::Answered(result), Role::Operator(operator)) => {
                operator.found(result)
            }
            _ => return,
        };
        let pause_ms = effects.rng.range(pause_ms.div_ceil(4), pause_ms);
        effects.timers.push((pause_ms, NEXT));
    }
}

/// Describes the work that is left in a state.
fn unfinished(machine: &QueueStateMachine) -> Vec<String> {
    let ask = reader(machine, &|_| {});
    let mut left = Vec::new();
    for queue in [STORM, LETTERS, HEALTHY, FRAGILE] {
        match ask(Query::Queue { queue: name(queue) }).and_then(Answer::queue) {
            Ok(view)
                if view.counts.unfinished() > 0 || (queue != FRAGILE && view.held_dead > 0) =>
            {
                left.push(format!("{queue} has {:?}", view.counts));
            }
            Err(_) if [STORM, HEALTHY].contains(&queue) => left.push(format!("{queue} is missing")),
            _ => {}
        }
    }
    let batches = ask(Query::Batches {
        after: None,
        limit: 0,
    });
    for batch in batches.and_then(Answer::batches).unwrap_or_default().0 {
        if batch.state != BatchState::Completed {
            left.push(format!("the batch is {:?}", batch.state));
        }
    }
    left
}

impl Workload for Storms {
    type Machine = QueueStateMachine;
    type Actor = Client;
    type Ledger = Ledger;

    const REPLAY: &'static str = "--pattern storms ";

    fn small_memory(seed: u64) -> Option<SmallMemory> {
        let plan = Plan::draw(seed);
        Some(SmallMemory {
            node_bytes: 3 * plan.limit_bytes,
            upgrade: plan.upgrade_at_ms.map(|at_ms| (RELEASED_LEVEL, at_ms)),
        })
    }

    /// With the highest rates, too few requests succeed to fill the memory.
    fn adjust(faults: &mut Faults, _: &mut Rng) {
        faults.reply_lost_permille = faults.reply_lost_permille.min(30);
        faults.delay_ms_max = faults.delay_ms_max.min(20);
        faults.crash_every_ms *= 2;
        faults.partition_every_ms *= 2;
        faults.pause_every_ms *= 2;
    }

    fn actors(seed: u64) -> Vec<Client> {
        let plan = Plan::draw(seed);
        let mut queues = vec![STORM, STORM, HEALTHY];
        queues.extend(plan.fragile_attempts.map(|_| FRAGILE));
        queues.extend((plan.dead_jobs == DeadJobs::Consumed).then_some(LETTERS));
        let workers = queues.into_iter().zip(1..);
        let workers = workers.map(|(queue, number)| Role::Worker(Worker::new(plan, queue, number)));
        let others = [
            Role::Producer(Producer::new(plan)),
            Role::Operator(Operator::new(plan)),
        ];
        let clients = workers.chain(others).map(|role| Client {
            role,
            call: None,
            sent: 0,
        });
        clients.collect()
    }

    fn describe(seed: u64) -> Option<String> {
        Some(format!("{:?}", Plan::draw(seed)))
    }

    fn signal(client: &mut Client, signal: Signal<QueueStateMachine>, effects: &mut Effects<'_>) {
        match signal {
            Signal::Start | Signal::Timer(NEXT) => client.begin(effects),
            Signal::Timer(number) => {
                if let Some(call) = client.call.as_ref().filter(|call| call.number == number) {
                    call.send(effects);
                }
            }
            Signal::Answer(number, result) => client.answered(number, result, effects),
        }
    }

    fn may_crash(client: &Client) -> bool {
        matches!(client.role, Role::Worker(_))
    }

    fn crash(client: &mut Client, _: SimTime, _: &Clock, _: &mut Ledger) {
        if let Role::Worker(worker) = &mut client.role {
            worker.crash();
            client.call = None;
        }
    }

    fn finish(_: &mut Client, _: SimTime, _: &Clock, _: &mut Ledger) {}

    fn is_settled(machine: &QueueStateMachine) -> bool {
        unfinished(machine).is_empty()
    }

    fn check_final_state(
        ledger: &mut Ledger,
        machine: &QueueStateMachine,
        fill: Fill<'_, QueueStateMachine>,
    ) {
        let left = unfinished(machine).join("; ");
        if left.is_empty() {
            return ledger.check_tasks(&jobs(&reader(machine, fill), &name(FRAGILE)));
        }
        let what = if ledger.phase == Phase::Recovered {
            "jobs are left although the outage is over"
        } else {
            "the storm stops the healthy queue"
        };
        ledger.report_violation("P11", format!("{what}: {left}"));
    }
}
