//! The simulation itself: one queue of events, ordered by true time.

mod bad_disks;
mod clients;
mod cluster;
mod in_store;
mod members;
mod memory;
mod migration;
mod pods;
mod random_faults;
mod snapshots;
mod targeted_faults;
mod upgrade;
mod values;

use crate::faults::Faults;
use crate::ledger::SimTime;
use crate::network::Network;
use crate::node::{CLUSTER, Clock, DiskWork, RunningNode, SLACK_BYTES, SimNode};
use crate::quorums::{Breach, Quorums};
use crate::report::Report;
use crate::store::Store;
use crate::workload::{
    Call, CallResult, Effects, Kind, Record as _, Signal, SmallMemory, Workload,
};
use in_store::{InStore, StoreEvent};
use members::Operator;
use quorate_core::error::Error;
use quorate_core::log::Disk as _;
use quorate_core::log::sim::SimDisk;
use quorate_core::machine::StateMachine;
use quorate_core::next_level;
use quorate_core::replica::{
    Input, Member, Members, Output, PeerReport, Request, RequestId, Response, SnapshotJob,
    SnapshotMeta, Status,
};
use quorate_core::types::{DiskId, LogIndex, NodeId};
use quorate_harness::Rng;
use quorate_proto::peer::RaftMessage;
use snapshots::Transfer;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::time::Duration;
use upgrade::Upgrade;
use values::{Load, Storage};

/// The options of a run.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Duration of the phase with faults, in ms of true time.
    pub faulty_ms: u64,
    /// Maximum duration of the phase without faults, in ms of true time. The run ends earlier if every operation is
    /// complete.
    pub calm_ms: u64,
    /// Whether to hash every input and output, to compare two runs. This doubles the duration of the run.
    pub trace: bool,
    /// Bytes of entries between two snapshots.
    pub snapshot_after_bytes: u64,
    /// Whether the members change. By default, the seed determines this.
    pub changes_members: Option<bool>,
    /// Whether the run of a cluster ends at the first broken promise, without its final checks.
    pub fails_fast: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            faulty_ms: 8_000,
            calm_ms: 30_000,
            trace: false,
            snapshot_after_bytes: 24 << 10,
            changes_members: None,
            fails_fast: false,
        }
    }
}

const MS: u64 = 1_000_000;

/// The ID of requests for an activation or a snapshot, whose responses are ignored.
const UNWATCHED: RequestId = RequestId(0);

#[allow(clippy::large_enum_variant, reason = "an event lives for one step")]
#[derive(Debug)]
enum Event<M: StateMachine> {
    /// A message arrives at a node.
    Deliver {
        to: NodeId,
        from: NodeId,
        message: RaftMessage,
    },
    /// A snapshot arrives at a node.
    Transferred {
        to: NodeId,
        from: NodeId,
        transfer: Transfer,
    },
    /// The transfer of a snapshot ended at the sender.
    TransferEnded {
        node: NodeId,
        incarnation: u64,
        to: NodeId,
        ok: bool,
    },
    /// The timer of a node is due.
    Wake {
        node: NodeId,
    },
    /// The disk of a node has completed its operations.
    DiskDone {
        node: NodeId,
        incarnation: u64,
    },
    /// A node reads the values of a response.
    Load {
        node: NodeId,
        incarnation: u64,
        load: Load<M>,
    },
    /// A node repairs its files of values, and reclaims their space.
    Upkeep,
    /// A node crashes at a chosen moment.
    Interrupt {
        node: NodeId,
        incarnation: u64,
    },
    /// A crashed node starts.
    Restart {
        node: NodeId,
    },
    /// A call of an actor arrives at a node.
    Call {
        node: NodeId,
        actor: usize,
        incarnation: u64,
        number: u64,
        call: Call<M>,
    },
    /// A signal arrives at an actor.
    Signal {
        actor: usize,
        incarnation: u64,
        signal: Signal<M>,
    },
    /// An input that arrived while the node was paused.
    Late {
        node: NodeId,
        incarnation: u64,
        input: Input<M>,
    },
    /// Faults, and the end of a partition.
    Crash,
    Partition,
    Heal,
    Pause,
    ActorCrash,
    ActorPause,
    WallJump,
    Flip,
    /// A targeted fault, or the next part of one.
    TargetedFault,
    CutLeader,
    /// A node restarts with the other version.
    Upgrade,
    /// An operator activates the next machine level.
    Activate,
    /// A node restarts with the version that no longer serves `first_level`.
    Migrate,
    /// An operator changes the members or the leader.
    Operate,
    LoseDisk,
    /// Nodes ask others for their members.
    SearchMembers,
    /// A removed node is switched off.
    Shutdown(NodeId),
    /// Something happens at the database.
    Store(StoreEvent),
    /// The phase with faults ends.
    Calm,
}

struct Scheduled<M: StateMachine>(SimTime, u64, Box<Event<M>>);

impl<M: StateMachine> PartialEq for Scheduled<M> {
    fn eq(&self, other: &Self) -> bool {
        (self.0, self.1) == (other.0, other.1)
    }
}
impl<M: StateMachine> Eq for Scheduled<M> {}
impl<M: StateMachine> PartialOrd for Scheduled<M> {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
impl<M: StateMachine> Ord for Scheduled<M> {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.0, self.1).cmp(&(other.0, other.1))
    }
}

struct SimActor<P: Workload> {
    actor: P::Actor,
    clock: Clock,
    incarnation: u64,
    paused_until: SimTime,
    /// The actor's requests arrive after this time.
    held_until: SimTime,
    /// The node to which the actor sent its last request.
    home: NodeId,
}

/// A request without a response.
struct Waiter {
    actor: usize,
    incarnation: u64,
    number: u64,
    kind: Kind,
    /// The node that received the request from the client and may have forwarded it.
    via: NodeId,
    /// The time at which the request arrived, and the index that the node had applied then.
    arrived: (SimTime, LogIndex),
}

struct World<P: Workload> {
    seed: u64,
    now: SimTime,
    sequence: u64,
    events: BinaryHeap<Reverse<Scheduled<P::Machine>>>,
    rng: Rng,
    network: Network,
    faults: Faults,
    drawn: Faults,
    nodes: BTreeMap<NodeId, SimNode<P::Machine>>,
    statuses: BTreeMap<NodeId, Status>,
    /// The newest members that each node knows.
    known: BTreeMap<NodeId, Members>,
    operator: Operator,
    /// The checker of majorities, if the members change.
    quorums: Option<Quorums>,
    snapshot_after_bytes: u64,
    sim_actors: Vec<SimActor<P>>,
    ledger: P::Ledger,
    requests: BTreeMap<(NodeId, RequestId), Waiter>,
    request_last: u64,
    winding_down: bool,
    /// Whether the next renewal that arrives at a leader pauses it.
    pause_is_due: bool,
    upgrade: Option<Upgrade>,
    storage: Storage,
    in_store: Option<InStore>,
    /// The time until which the cluster stays at `first_level`.
    migrates_at: Option<SimTime>,
    /// The machine level at which a run with a migration begins.
    first_level: u16,
    small_memory: Option<SmallMemory>,
    trace: Option<u64>,
    steps: u64,
    counts: BTreeMap<&'static str, u64>,
    fatal: Vec<String>,
}

/// Runs one seed.
pub(super) fn run<P: Workload>(seed: u64, options: Options) -> Report {
    let mut world = World::<P>::new(seed);
    world.run_events(options);
    world.finish(options)
}

/// Runs one seed with the log in a database.
pub(super) fn run_in_store<P: Workload>(seed: u64, options: Options) -> Report {
    let mut world = World::<P>::new(seed);
    world.use_database();
    world.run_events(Options {
        changes_members: Some(false),
        ..options
    });
    world.finish(options)
}

/// Runs one seed and returns the final disk of a node: a snapshot, and the log after it.
pub(super) fn record<P: Workload>(seed: u64, node: NodeId) -> SimDisk {
    let options = Options {
        faulty_ms: 4_000,
        calm_ms: 500,
        changes_members: Some(false),
        ..Options::default()
    };
    let mut world = World::<P>::new(seed);
    (world.upgrade, world.migrates_at, world.storage.rotting) = (None, None, None);
    for actor in P::actors_of_the_corpus() {
        world.settle_in(actor);
    }
    world.run_events(options);
    let node = world.nodes.remove(&node);
    node.expect("a cluster has this node").disk.kill()
}

impl<P: Workload> World<P> {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let mut faults = Faults::draw(&mut rng);
        P::adjust(&mut faults, &mut rng);
        let network = Network::new(rng.fork());
        let small_memory = P::small_memory(seed);
        let has_versions = !P::HAS_BAD_DISKS && small_memory.is_none();
        let (first_level, migrates_at) = match small_memory.and_then(|memory| memory.upgrade) {
            Some((level, at_ms)) => (level, Some(at_ms * MS)),
            None => (
                1,
                migration::draw::<P::Machine>(seed).filter(|_| has_versions),
            ),
        };
        Self {
            seed,
            now: 0,
            sequence: 0,
            events: BinaryHeap::new(),
            network,
            faults,
            drawn: faults,
            nodes: BTreeMap::new(),
            statuses: BTreeMap::new(),
            known: BTreeMap::new(),
            operator: Operator::default(),
            quorums: None,
            snapshot_after_bytes: 0,
            sim_actors: Vec::new(),
            ledger: P::ledger(&faults),
            requests: BTreeMap::new(),
            request_last: 0,
            winding_down: false,
            pause_is_due: false,
            upgrade: Upgrade::draw(seed).filter(|_| has_versions),
            storage: Storage::draw::<P::Machine>(seed),
            in_store: None,
            migrates_at,
            first_level,
            small_memory,
            trace: None,
            steps: 0,
            counts: BTreeMap::new(),
            fatal: Vec::new(),
            rng,
        }
    }

    fn clock(&mut self) -> Clock {
        let most = i64::try_from(self.faults.drift_permille * 1_000).unwrap_or(0);
        let drift = i64::try_from(self.rng.below(2 * self.faults.drift_permille * 1_000 + 1))
            .unwrap_or(0)
            - most;
        Clock {
            drift_ns_per_ms: drift,
            origin_ns: self.rng.below(1_000_000) * MS,
            wall_ms: 1_900_000_000_000 + i64::try_from(self.rng.below(2_000)).unwrap_or(0),
        }
    }

    /// Processes the events of a run.
    fn run_events(&mut self, options: Options) {
        self.begin(options);
        let end = self
            .lossy_end(options)
            .unwrap_or((options.faulty_ms + options.calm_ms) * MS);
        while let Some(Reverse(Scheduled(at, _, event))) = self.events.pop() {
            let is_over = self.steps.is_multiple_of(512)
                && (self.has_failed(options) || (self.winding_down && self.is_settled()));
            if at > end || is_over {
                break;
            }
            self.now = at;
            self.steps += 1;
            self.handle_event(*event);
        }
    }

    fn begin(&mut self, options: Options) {
        self.trace = options.trace.then_some(0xcbf2_9ce4_8422_2325);
        self.snapshot_after_bytes = options.snapshot_after_bytes;
        let changes_members = options
            .changes_members
            .unwrap_or(Operator::is_in_seed(self.seed));
        self.quorums = changes_members.then(Quorums::default);
        let has_other_faults = changes_members || self.small_memory.is_some();
        self.storage.rotting.take_if(|_| has_other_faults);
        let members: Members = (1..=3).map(|n| members::node_with(n, n)).collect();
        for member in &members.all {
            let next = self.begins_next();
            self.add_node(member, &members, next);
        }
        let newcomers = self.upgrade.is_some().then(P::actors_of_upgrades);
        for actor in P::actors(self.seed)
            .into_iter()
            .chain(newcomers.into_iter().flatten())
        {
            self.settle_in(actor);
        }
        self.schedule_faults();
        self.at(options.faulty_ms * MS, Event::Calm);
    }

    /// Starts a node that has joined the cluster with these members, with the next version or the current one.
    fn add_node(&mut self, member: &Member, members: &Members, next: bool) {
        let disk = self.new_disk(member.raft_id);
        Store::format(&disk, member, CLUSTER, members);
        let mut node = SimNode {
            id: member.raft_id,
            clock: self.clock(),
            disk,
            database: self.in_store.as_ref().map(|it| it.database.clone()),
            running: None,
            incarnation: 0,
            paused_until: 0,
            clients_first: false,
            snapshot_after_bytes: self.snapshot_after_bytes,
            slack_bytes: self.storage.slack_bytes,
            adoption: self.storage.adoption,
            memory_bytes: self
                .small_memory
                .map_or(u64::MAX, |memory| memory.node_bytes),
            flipped: BTreeMap::new(),
            next,
            old_level: self
                .migrates_at
                .filter(|at| self.now < *at)
                .map(|_| self.first_level),
            ruined: None,
        };
        node.start(self.seed, self.now);
        self.nodes.insert(member.raft_id, node);
        self.turn(member.raft_id);
    }

    /// Returns a random node.
    fn any_node(&mut self) -> NodeId {
        let index = usize::try_from(self.rng.below(self.nodes.len() as u64)).unwrap_or(0);
        self.nodes.keys().nth(index).copied().unwrap_or_default()
    }

    fn at(&mut self, at: SimTime, event: Event<P::Machine>) {
        self.sequence += 1;
        self.events.push(Reverse(Scheduled(
            at.max(self.now),
            self.sequence,
            Box::new(event),
        )));
    }

    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    /// Adds text to the trace hash (FNV-1a), if there is one.
    fn note(trace: &mut Option<u64>, parts: std::fmt::Arguments<'_>) {
        use std::fmt::Write as _;
        struct Hash<'a>(&'a mut u64);
        impl std::fmt::Write for Hash<'_> {
            fn write_str(&mut self, text: &str) -> std::fmt::Result {
                for byte in text.bytes() {
                    *self.0 = (*self.0 ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
                }
                Ok(())
            }
        }
        if let Some(trace) = trace {
            let _ = Hash(trace).write_fmt(parts);
        }
    }

    fn handle_event(&mut self, event: Event<P::Machine>) {
        Self::note(&mut self.trace, format_args!("{}|{event:?}", self.now));
        match event {
            Event::Deliver { to, from, message } => {
                if let Some(quorums) = &mut self.quorums {
                    quorums.delivered(&message, self.now);
                }
                if let Some(sender) = self.nodes.get(&from) {
                    let report = PeerReport {
                        wall_ms: sender.clock.now(self.now).wall_ms,
                        level: self.reported_level(sender),
                        disk_nearly_full: sender.disk.is_nearly_full(),
                        ..PeerReport::default()
                    };
                    self.pass_space(from, to);
                    self.input(to, Input::Peer { node: from, report });
                }
                self.input(to, Input::Message { from, message });
            }
            Event::Transferred { to, from, transfer } => self.transferred(to, from, transfer),
            Event::TransferEnded {
                node,
                incarnation,
                to,
                ok,
            } => {
                if self.is_current(node, incarnation) {
                    self.input(node, Input::SnapshotSent { to, ok });
                }
            }
            Event::Wake { node } => self.wake(node),
            Event::DiskDone { node, incarnation } => {
                if self.is_current(node, incarnation) {
                    self.disk_done(node);
                }
            }
            Event::Late {
                node,
                incarnation,
                input,
            } => {
                if self.is_current(node, incarnation) {
                    self.input(node, input);
                }
            }
            Event::Load {
                node,
                incarnation,
                load,
            } => {
                if self.is_current(node, incarnation) {
                    self.load(node, incarnation, load);
                }
            }
            Event::Upkeep => self.upkeep(),
            Event::Interrupt { node, incarnation } => {
                if self.is_current(node, incarnation) {
                    let power = self.rng.chance(self.faults.power_permille);
                    self.crash_node(node, power);
                }
            }
            Event::Restart { node } => self.restart(node),
            Event::Call {
                node,
                actor,
                incarnation,
                number,
                call,
            } => self.call(node, actor, incarnation, number, call),
            Event::Signal {
                actor,
                incarnation,
                signal,
            } => self.signal(actor, incarnation, signal),
            // A run with lost commits ends too soon to recover from a fault that was scheduled for this time.
            Event::Crash | Event::Pause | Event::Partition
                if self.winding_down && self.is_lossy() => {}
            Event::Crash => self.crash(),
            Event::Partition => self.partition(),
            Event::Heal => self.network.heal(),
            Event::Pause => self.pause(),
            Event::ActorCrash => self.actor_crash(),
            Event::ActorPause => self.actor_pause(),
            Event::WallJump => self.wall_jump(),
            Event::Flip => self.flip(),
            Event::TargetedFault => self.inject_targeted_fault(),
            Event::CutLeader => self.cut_leader(),
            Event::Upgrade => self.upgrade(),
            Event::Activate => self.activate(),
            Event::Migrate => self.migrate(),
            Event::Operate => self.operate(),
            Event::LoseDisk => self.lose_disk(),
            Event::SearchMembers => self.search_members(),
            Event::Shutdown(node) => self.remove_node(node),
            Event::Store(event) => self.store_event(event),
            Event::Calm => self.calm(),
        }
    }

    /// Returns whether every started operation is complete.
    fn is_settled(&self) -> bool {
        let over = || {
            self.is_upgraded()
                && self.has_all_members()
                && self.has_settled_rows()
                && self
                    .leading()
                    .is_some_and(|it| P::is_settled(it.replica.group().machine()))
                && ((self.storage.rotting.is_none() && !P::HAS_BAD_DISKS)
                    || self.scrub().is_empty())
        };
        !self.fatal.is_empty() || over()
    }

    /// Returns the ready leader.
    fn leading(&self) -> Option<&RunningNode<P::Machine>> {
        let (leader, _) = self
            .statuses
            .iter()
            .filter(|(id, status)| status.leader == Some(**id) && status.ready)
            .max_by_key(|(_, status)| status.term)?;
        self.nodes.get(leader)?.running.as_ref()
    }

    fn check_end(&mut self) {
        let now = self.now;
        for sim_actor in &mut self.sim_actors {
            let clock = sim_actor.clock;
            P::finish(&mut sim_actor.actor, now, &clock, &mut self.ledger);
        }
        let mut ledger = std::mem::take(&mut self.ledger);
        // These come first, because they end the run early, and the ledger limits the number of violations.
        for fatal in std::mem::take(&mut self.fatal)
            .into_iter()
            .chain(self.scrub())
        {
            ledger.report_violation("P10", fatal);
        }
        match self.leading() {
            Some(leader) => {
                let machine = leader.replica.group().machine();
                P::check_final_state(&mut ledger, machine, &|it| values::fill(leader, it));
                P::check_rows(&mut ledger, &self.final_rows(), machine, &|it| {
                    values::fill(leader, it);
                });
            }
            None => {
                let what = "no leader serves after all faults ended";
                let promise = if self.is_lossy() { "P10" } else { "P11" };
                ledger.report_violation(promise, what.to_owned());
            }
        }
        if !self.is_upgraded() {
            let what = "the next machine level is not active after all nodes were upgraded";
            ledger.report_violation("P13", what.to_owned());
        }
        if !self.has_all_members() {
            let what = "the change of the members is not complete after all faults ended";
            ledger.report_violation("P11", what.to_owned());
        }
        self.ledger = ledger;
    }

    fn has_failed(&self, options: Options) -> bool {
        options.fails_fast && !self.ledger.violations().is_empty()
    }

    fn finish(mut self, options: Options) -> Report {
        if !self.has_failed(options) {
            self.check_end();
        }
        let mut faults = format!("{:?}", self.drawn);
        faults.extend(P::describe(self.seed).map(|plan| format!(", {plan}")));
        Report {
            seed: self.seed,
            replay: P::REPLAY,
            faults,
            trace: self.trace,
            steps: self.steps,
            summary: self.ledger.summary(),
            counts: self.counts,
            violations: self.ledger.violations(),
        }
    }
}
