//! Simulates elections in a store, without a cluster. Processes run the production rules (`leader-election/src/store/rules`)
//! against a linearizable store in memory, and applications on them follow the protocol of a holder.
//!
//! A run has four phases. `ledger` checks P3 and P4 in all of them, as far as its `Faults` promise them.

mod application;
mod faults;
mod foreign;
mod ledger;
mod process;
mod store;

use super::{Options, Report, Rng};
use application::{Application, Caller};
use faults::Faults;
use foreign::Foreign;
use ledger::Ledger;
use process::{Message, Process};
use quorate_core::hash;
use quorate_core::types::Name;
use quorate_leader_election::store::rules::Response;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use store::{Operation, Store};

pub use faults::FAULT_NAMES;

/// True time in nanoseconds.
type Time = u64;
const MS: Time = 1_000_000;

/// The events of a run for each millisecond with faults. Only a process that never rests needs more.
const STEPS_PER_MS_MAX: u64 = 50;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Faults occur, and the applications send all kinds of requests.
    Faulty,
    /// The faults have ended, and the applications only campaign and renew.
    Calm,
    /// Each election must have a leader that all processes know, and only its process may write (P11).
    Steady,
    /// The applications have ended. Each process must answer its requests and become idle.
    Ended,
}

#[derive(Debug)]
enum Event {
    /// A message reaches a process.
    Message(usize, Message),
    /// An operation reaches the store.
    Operation(Operation),
    /// A response reaches its application.
    Response(Caller, Response),
    /// An application takes its next regular step.
    Wake(usize),
    /// An application learns that a candidate with its ID is elected.
    Elected(usize),
    Foreign,
    Fault,
    Begin(Phase),
}

struct World {
    rng: Rng,
    faults: Faults,
    phase: Phase,
    now: Time,
    /// The time by which all faults so far have ended, including the delays and timeouts that they have caused.
    disturbed_until: Time,
    events: BTreeMap<(Time, u64), Box<Event>>,
    /// The last number of an event, a request or an operation.
    number: u64,
    elections: Vec<Name>,
    store: Store,
    processes: Vec<Process>,
    applications: Vec<Application>,
    foreign: Foreign,
    ledger: Ledger,
    steps: u64,
    trace: Option<u64>,
    counts: BTreeMap<&'static str, u64>,
}

/// Runs one seed. Its faults last for one, two or four times [`Options::faulty_ms`].
pub fn run(seed: u64, options: Options) -> Report {
    let mut world = World::new(seed, options);
    let faulty_ms = options.faulty_ms * world.rng.pick(&[1, 1, 2, 4]);
    if catch_unwind(AssertUnwindSafe(|| world.run(faulty_ms))).is_err() {
        world.violate("P11", "a process has panicked");
    }
    Report {
        seed,
        replay: "--pattern stores ",
        faults: format!("{:?}", world.faults),
        trace: world.trace,
        steps: world.steps,
        summary: world.ledger.summary(),
        counts: world.counts,
        violations: Vec::from_iter(world.ledger.violation),
    }
}

fn name(text: &str) -> Name {
    Name::new(text).expect("the simulation uses valid names")
}

impl World {
    fn new(seed: u64, options: Options) -> Self {
        let mut rng = Rng::new(seed);
        let faults = Faults::draw(&mut rng);
        let elections = Vec::from_iter((0..faults.elections).map(|it| name(&format!("e{it}"))));
        let processes = (0..faults.processes).map(|_| Process::new(&mut rng, &faults, 0));
        let processes = processes.collect();
        let applications = 0..faults.processes + usize::from(rng.pick(&[0_u8, 1, 2]));
        let applications = applications.map(|it| Application::new(&mut rng, &faults, it));
        Self {
            applications: applications.collect(),
            store: Store::new(&mut rng, &faults),
            ledger: Ledger::new(&faults),
            rng,
            faults,
            phase: Phase::Faulty,
            now: 0,
            disturbed_until: 0,
            events: BTreeMap::new(),
            number: 0,
            elections,
            processes,
            foreign: Foreign::default(),
            steps: 0,
            trace: options.trace.then_some(0),
            counts: BTreeMap::new(),
        }
    }

    /// Handles events until none is left or a promise is broken.
    fn run(&mut self, faulty_ms: u64) {
        for application in 0..self.applications.len() {
            let delay = self.rng.below(300 * MS);
            self.schedule(delay, Event::Wake(application));
        }
        if self.faults.has_foreign {
            self.schedule(200 * MS, Event::Foreign);
        }
        self.schedule(500 * MS, Event::Fault);
        self.schedule(faulty_ms * MS, Event::Begin(Phase::Calm));
        while self.ledger.violation.is_none()
            && let Some(((now, _), event)) = self.events.pop_first()
        {
            (self.now, self.steps) = (now, self.steps + 1);
            if let Some(trace) = &mut self.trace {
                *trace = hash::fold_bytes(*trace, format!("{now}|{event:?}").as_bytes());
            }
            self.handle(*event);
            if self.steps > faulty_ms.max(1_000) * STEPS_PER_MS_MAX {
                self.violate("P11", "the processes never become idle");
            }
        }
        if !self.processes.iter().all(Process::is_idle) {
            self.violate("P11", "a request has no response, or a watch never ends");
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Message(process, message) => self.deliver(process, message),
            Event::Operation(operation) => self.execute(operation),
            Event::Begin(phase) => self.begin(phase),
            _ if self.phase == Phase::Ended => {}
            Event::Response(caller, response) => self.receive(&caller, response),
            Event::Wake(application) => self.wake(application),
            Event::Elected(application) => self.renew(application),
            Event::Foreign => self.step_foreign(),
            Event::Fault => self.inject(),
        }
    }

    fn begin(&mut self, phase: Phase) {
        let ttl = self.faults.ttl_max_ms() * MS;
        // A process pauses after a failure and then polls. An abandoned session keeps its ID and may still acquire a
        // lease, which must expire too. Another program may then take its turn.
        let foreign = u64::from(self.faults.has_foreign) * 2 * foreign::TTL_MS;
        let recovery = 3 * ttl + (2 * self.faults.poll_ms + foreign + 1_000) * MS;
        let left = (self.disturbed_until + recovery).saturating_sub(self.now);
        if phase == Phase::Steady && left > 0 {
            // A partition has lasted into the calm phase, and has caused a timeout there.
            return self.schedule(left, Event::Begin(phase));
        }
        if self.phase == Phase::Steady || phase == Phase::Steady {
            self.ledger.check_leaders(self.now);
        }
        self.phase = phase;
        match phase {
            Phase::Calm => self.schedule(left.max(recovery), Event::Begin(Phase::Steady)),
            Phase::Steady => self.schedule(2 * ttl, Event::Begin(Phase::Ended)),
            Phase::Faulty | Phase::Ended => {}
        }
    }

    fn next_number(&mut self) -> u64 {
        self.number += 1;
        self.number
    }

    fn schedule(&mut self, delay: Time, event: Event) {
        let key = (self.now + delay, self.next_number());
        self.events.insert(key, Box::new(event));
    }

    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    fn violate(&mut self, promise: &'static str, what: &str) {
        self.ledger.violate(self.now, promise, what);
    }
}
