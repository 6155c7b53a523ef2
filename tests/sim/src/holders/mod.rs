//! Simulates the programs that hold leases: the producer, the worker with its stream, `Campaign` and `Guard`, and both sidecars.
//!
//! They run their production code, each in a process with its own clock. Their service traits lead over a faulty network to
//! a node in memory. An even seed simulates the work queue, and an odd one an election. The ledger records only what the
//! applications see. Every fourth election uses a store instead of the node.
//!
//! The node is a single replica, which the other simulations replicate. A change of the leader is its restart, which has the same
//! effects for a holder: the log remains, the timers and heartbeats of the old term are gone, and calls in flight get no response.

mod candidates;
mod faults;
mod host;
mod ledger;
mod network;
mod process;
mod producers;
mod server;
mod services;
mod store;
mod workers;

use super::{Options, Report, Rng};
use faults::Faults;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use host::{Host, Shared};
use network::Packet;
use process::Process;
use quorate_core::lock;
use server::{Pattern, Server};
use std::sync::{Arc, Mutex};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

pub use faults::FAULT_NAMES;

/// Whether a seed reproduces its run. `tokio::select!` draws random numbers, and tokio accepts a seed only with this flag.
pub const IS_REPRODUCIBLE: bool = cfg!(tokio_unstable);

/// The true time by which all processes advance in one step. Messages move between two steps.
const STEP_MS: u64 = 10;

/// The name of the queue and of the election.
const NAME: &str = "x";

/// The main function of a process. It returns after its host was asked to stop, and fails only because of a bug.
type Program = fn(Host) -> BoxFuture<'static, anyhow::Result<()>>;

/// The life of a program after the faults have ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Until {
    /// It is asked to stop at once.
    Calm,
    /// It is asked to stop when it has led, so that each candidate must lead.
    Led,
    /// It continues.
    End,
}

/// A program, which starts again after each end.
struct Slot {
    program: Program,
    until: Until,
    running: Option<Running>,
    starts_at: u64,
    is_retired: bool,
}

struct Running {
    main: JoinHandle<anyhow::Result<()>>,
    stop: CancellationToken,
    process: Process,
}

struct World {
    shared: Arc<Mutex<Shared>>,
    slots: Vec<Slot>,
    /// It is dropped last, because virtual time ends with its runtime.
    server: Server,
}

/// Runs one seed. Its faults last for twice [`Options::faulty_ms`].
pub fn run(seed: u64, options: Options) -> Report {
    quorate_core::random::with_seed(seed, || {
        let mut world = World::new(seed);
        world.run(options);
        let mut shared = lock(&world.shared);
        // Messages refer to their hosts, which would keep all of this alive.
        shared.network.clear();
        Report {
            seed,
            replay: "--pattern holders ",
            faults: format!("{:?}, {:?}", world.server.pattern, shared.faults),
            trace: options.trace.then_some(shared.trace),
            steps: shared.now / STEP_MS,
            summary: shared.ledger.summary(),
            counts: shared.counts.clone(),
            violations: Vec::from_iter(shared.ledger.violation.clone()),
        }
    })
}

impl Slot {
    fn new(program: Program, until: Until) -> Self {
        Self {
            program,
            until,
            running: None,
            starts_at: 0,
            is_retired: false,
        }
    }

    fn stop(&self) {
        if let Some(running) = &self.running {
            running.stop.cancel();
        }
    }
}

fn slots(pattern: Pattern, rng: &mut Rng) -> Vec<Slot> {
    match pattern {
        Pattern::Queue => vec![
            Slot::new(|host| producers::library(host).boxed(), Until::Calm),
            Slot::new(|host| producers::sidecar(host).boxed(), Until::Calm),
            Slot::new(|host| workers::library(host).boxed(), Until::End),
            Slot::new(|host| workers::library(host).boxed(), Until::End),
            Slot::new(|host| workers::sidecar(host).boxed(), Until::End),
        ],
        Pattern::Election => {
            let kinds: [Program; 2] = [
                |host| candidates::library(host).boxed(),
                |host| candidates::sidecar(host).boxed(),
            ];
            let operator = Slot::new(|host| candidates::operator(host).boxed(), Until::Calm);
            let count = rng.range(1, candidates::COUNT_MAX);
            let candidates = (0..count).map(|_| Slot::new(rng.pick(&kinds), Until::Led));
            candidates.chain([operator]).collect()
        }
    }
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let pattern = match seed % 2 {
            0 => Pattern::Queue,
            _ => Pattern::Election,
        };
        let faults = Faults::draw(&mut rng);
        let stored = (seed % 8 == 7).then(store::vacant);
        Self {
            server: Server::start(pattern, &mut rng, faults.lease_ms),
            slots: slots(pattern, &mut rng),
            shared: Arc::new(Mutex::new(Shared::new(rng, faults, stored))),
        }
    }

    fn run(&mut self, options: Options) {
        let is_broken = |world: &Self| lock(&world.shared).ledger.violation.is_some();
        for _ in 0..2 * options.faulty_ms / STEP_MS {
            self.inject_fault();
            self.step();
            if is_broken(self) {
                return;
            }
        }
        lock(&self.shared).end_faults();
        if self.server.pattern == Pattern::Queue {
            let audit = Slot::new(|host| producers::audit(host).boxed(), Until::End);
            self.slots.push(audit);
        }
        for _ in 0..2 * options.calm_ms / STEP_MS {
            self.retire();
            self.step();
            if is_broken(self) || self.has_ended() {
                return;
            }
        }
        let waiting = self.slots.iter().enumerate();
        let waiting = waiting.filter_map(|(number, slot)| slot.running.as_ref().map(|_| number));
        let what = format!(
            "the work of the processes {:?} has not ended",
            Vec::from_iter(waiting)
        );
        lock(&self.shared).violate("P11", what);
    }

    fn step(&mut self) {
        let now = {
            let mut shared = lock(&self.shared);
            shared.now += STEP_MS;
            shared.now
        };
        self.server.run_until(now, &self.shared);
        for number in 0..self.slots.len() {
            self.run_slot(number, now);
        }
        // All clocks now show the same true time.
        for (number, slot) in self.slots.iter().enumerate() {
            if let Some(running) = &slot.running {
                let _clock = running.process.enter();
                lock(&self.shared).check_beliefs(number);
            }
        }
        let arrived = lock(&self.shared).network.take_arrived(now);
        for packet in arrived {
            match packet {
                Packet::Request(request) => self.server.receive(request),
                Packet::Response(deliver) => deliver(),
            }
        }
    }

    fn run_slot(&mut self, number: usize, now: u64) {
        let slot = &mut self.slots[number];
        let Some(running) = &mut slot.running else {
            if !slot.is_retired && now >= slot.starts_at {
                let process = Process::start(&mut lock(&self.shared).rng, now);
                let host = Host::new(number, &self.shared);
                let stop = host.stop.clone();
                let main = process.spawn((slot.program)(host));
                slot.running = Some(Running {
                    main,
                    stop,
                    process,
                });
            }
            return;
        };
        running.process.run_until(now);
        if let Some(result) = (&mut running.main).now_or_never() {
            if let Err(error) = result.unwrap_or_else(|panic| Err(panic.into())) {
                lock(&self.shared)
                    .violate("P11", format!("process {number} has failed: {error:#}"));
            }
            self.kill(number);
        }
    }

    fn kill(&mut self, number: usize) {
        let slot = &mut self.slots[number];
        slot.running = None;
        let mut shared = lock(&self.shared);
        slot.starts_at = shared.now + shared.rng.below(1_000);
    }

    /// Stops the programs that have done their part after the end of the faults.
    fn retire(&mut self) {
        let led = lock(&self.shared).ledger.held_in_calm.clone();
        for (number, slot) in self.slots.iter_mut().enumerate() {
            if slot.until == Until::Calm || (slot.until == Until::Led && led.contains(&number)) {
                slot.is_retired = true;
                slot.stop();
            }
        }
    }

    fn has_ended(&self) -> bool {
        let is_gone =
            |slot: &Slot| slot.until == Until::End || (slot.is_retired && slot.running.is_none());
        self.slots.iter().all(is_gone)
            && (self.server.pattern == Pattern::Election || lock(&self.shared).ledger.is_audited)
    }
}
