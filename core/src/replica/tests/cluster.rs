//! A cluster of replicas on one thread, with a simulated clock, network and disk. One seed determines all random
//! decisions.

use super::counter::{Command, Counter, Event, Reply};
use crate::codec::CodecError;
use crate::error::Error;
use crate::hash;
use crate::machine::{Op, OpKey, Origin, StateMachine as _};
use crate::replica::group::SLICES_UNWRITTEN_MAX;
use crate::replica::*;
use crate::types::{
    ClockReading, ClusterId, DiskId, FencingToken, GroupId, LogIndex, MonoInstant, Name, NodeId,
    Principal, Term,
};
use quorate_proto::peer::RaftMessage;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

const MS: u64 = 1_000_000;
/// The initial wall clock.
pub(super) const WALL_MS: u64 = 1_700_000_000_000;

/// A random number generator with a fixed definition.
#[derive(Clone, Debug)]
pub(super) struct Dice(u64);

impl Dice {
    pub(super) fn new(seed: u64) -> Self {
        Self(hash::mix(seed ^ 0x5eed))
    }

    pub(super) fn below(&mut self, n: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        hash::mix(self.0) % n
    }

    pub(super) fn permille(&mut self, p: u64) -> bool {
        self.below(1000) < p
    }
}

/// The content of one node's disk.
#[derive(Clone, Debug, Default)]
pub(super) struct Disk {
    pub(super) boot: Boot,
    /// The snapshot on which the log is based, with its slices.
    pub(super) snapshot: Option<(SnapshotMeta, Vec<Vec<u8>>)>,
    files: BTreeMap<LogIndex, (SnapshotMeta, Vec<Vec<u8>>)>,
    open: Option<(SnapshotMeta, Vec<Vec<u8>>)>,
    /// The number of slices that wait to be written.
    slices_waiting: usize,
    pub(super) writes: u64,
}

impl Disk {
    fn write(&mut self, write: LogWrite) {
        self.writes += 1;
        if let Some(meta) = write.snapshot {
            let file = self.files.get(&meta.index);
            self.snapshot = file.cloned();
            assert!(
                self.snapshot.is_some(),
                "a snapshot is stored before the log refers to it"
            );
            self.boot.entries.retain(|entry| entry.index > meta.index);
        }
        if write.restart {
            self.boot.entries.clear();
        }
        if let Some(first) = write.entries.first() {
            self.boot.entries.retain(|entry| entry.index < first.index);
            if let Some(last) = self.boot.entries.last() {
                assert_eq!(last.index.0 + 1, first.index.0, "the log stays contiguous");
            }
        }
        self.boot.entries.extend(write.entries);
        self.boot.suspect_tail &= !write.clears_suspect_tail;
        if let Some(state) = write.hard_state {
            assert!(
                state.term >= self.boot.hard_state.term,
                "terms never go back"
            );
            self.boot.hard_state = state;
        }
        let covered = self
            .snapshot
            .as_ref()
            .map_or(LogIndex(0), |(meta, _)| meta.index);
        let last = self
            .boot
            .entries
            .last()
            .map_or(covered, |entry| entry.index.max(covered));
        let commit = self.boot.hard_state.commit;
        assert!(
            commit <= last,
            "the disk has the commit index {commit}, but its log ends at {last}"
        );
    }
}

#[derive(Debug)]
enum Happening {
    Tick(usize, u64),
    Deliver {
        to: usize,
        message: RaftMessage,
    },
    Snapshot {
        from: usize,
        to: usize,
        message: RaftMessage,
        slices: Vec<Vec<u8>>,
        lost: bool,
    },
    Sent {
        from: usize,
        life: u64,
        to: NodeId,
        ok: bool,
    },
    Persisted {
        node: usize,
        life: u64,
    },
    SliceWritten {
        node: usize,
        life: u64,
    },
    Stored {
        node: usize,
        life: u64,
    },
    NotStored {
        node: usize,
        life: u64,
    },
    Wake(usize, u64),
}

pub(super) struct Node {
    pub(super) replica: Option<Replica<Counter>>,
    pub(super) disk: Disk,
    writes: VecDeque<(u64, LogWrite)>,
    life: u64,
    woken_for: Option<u64>,
    pub(super) status: Option<Status>,
    /// The newest members that the replica has reported.
    pub(super) members: Members,
    pub(super) wall_ahead_ms: u64,
    pub(super) disk_delay: u64,
    pub(super) events: Vec<Event>,
    pub(super) fatal: Option<String>,
    /// The time until which the process is paused. Inputs wait until then.
    paused_until: u64,
    /// The newest machine level that the node's build supports.
    pub(super) level: u16,
    /// The oldest machine level at which it serves requests.
    pub(super) level_min: u16,
    pub(super) disk_nearly_full: bool,
    pub(super) memory_bytes: u64,
}

impl Node {
    /// Returns a node that has joined a cluster with these members.
    fn new(members: Members) -> Self {
        Self {
            replica: None,
            disk: Disk {
                boot: Boot {
                    members,
                    ..Boot::default()
                },
                ..Disk::default()
            },
            writes: VecDeque::new(),
            life: 0,
            woken_for: None,
            status: None,
            members: Members::default(),
            wall_ahead_ms: 0,
            disk_delay: MS / 5,
            events: Vec::new(),
            fatal: None,
            paused_until: 0,
            level: Counter::LEVEL,
            level_min: Counter::LEVEL_MIN,
            disk_nearly_full: false,
            memory_bytes: u64::MAX,
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Outcome {
    Members(Members),
    Transferring(NodeId),
    Progress(Vec<Progress>),
    Reply(Reply, bool),
    Answer(u64),
    Renewed(bool),
    Control(u64),
    Error(Error),
}

impl From<Result<Response<Counter>, Error>> for Outcome {
    fn from(result: Result<Response<Counter>, Error>) -> Self {
        match result {
            Ok(Response::Executed(reply, replayed)) => Self::Reply(reply, replayed),
            Ok(Response::Answered(value)) => Self::Answer(value),
            Ok(Response::Renewed(live)) => Self::Renewed(live),
            Ok(Response::Controlled(reply)) => Self::Control(reply),
            Ok(Response::Changed(members)) => Self::Members(members),
            Ok(Response::Transferring(node)) => Self::Transferring(node),
            Ok(Response::Progress(progress)) => Self::Progress(progress),
            Ok(other @ (Response::ReadIndex(_) | Response::Snapshot(_))) => panic!("{other:?}"),
            Err(error) => Self::Error(error),
        }
    }
}

impl Outcome {
    pub(super) fn reply(&self) -> Reply {
        match self {
            Self::Reply(reply, _) => reply.clone(),
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn error(&self) -> Option<&Error> {
        match self {
            Self::Error(error) => Some(error),
            _ => None,
        }
    }
}

pub(super) struct Cluster {
    pub(super) nodes: Vec<Node>,
    pub(super) now: u64,
    pub(super) dice: Dice,
    seed: u64,
    happenings: BTreeMap<(u64, u64), Happening>,
    sequence: u64,
    pub(super) delay: std::ops::Range<u64>,
    pub(super) drop_permille: u64,
    pub(super) cut: BTreeSet<usize>,
    pub(super) outcomes: BTreeMap<RequestId, (Outcome, u64)>,
    /// The node of each request, and how often the node had been started or killed at that time.
    pub(super) asked: BTreeMap<RequestId, (usize, u64)>,
    last_id: u64,
    pub(super) trace: u64,
    pub(super) tune: fn(&mut Config),
    pub(super) snapshots_sent: u64,
    /// The duration of a snapshot transfer.
    pub(super) transfer_ms: u64,
    /// The number of snapshots that cannot be written.
    pub(super) failing_snapshots: u32,
    /// A node that cannot write snapshots.
    pub(super) without_snapshots: Option<usize>,
    /// The share of inputs, in parts per thousand, that are processed together with the next one.
    pub(super) lazy_permille: u64,
}

pub(super) fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

pub(super) fn client(command: Command) -> Op<Command> {
    keyed(command, None)
}

pub(super) fn keyed(command: Command, key: Option<OpKey>) -> Op<Command> {
    Op {
        origin: Origin::Client {
            principal: Principal::anonymous(),
            key,
        },
        command,
    }
}

impl Cluster {
    pub(super) fn new(nodes: usize, seed: u64) -> Self {
        Self::tuned(nodes, seed, |_| {})
    }

    pub(super) fn tuned(count: usize, seed: u64, tune: fn(&mut Config)) -> Self {
        let members: Members = (0..count).map(Self::member).collect();
        let nodes = (0..count).map(|_| Node::new(members.clone())).collect();
        let mut cluster = Self {
            nodes,
            now: 1_000 * MS,
            dice: Dice::new(seed),
            seed,
            happenings: BTreeMap::new(),
            sequence: 0,
            delay: MS / 20..MS / 4,
            drop_permille: 0,
            cut: BTreeSet::new(),
            outcomes: BTreeMap::new(),
            asked: BTreeMap::new(),
            last_id: 0,
            trace: 0,
            tune,
            snapshots_sent: 0,
            transfer_ms: 20,
            failing_snapshots: 0,
            without_snapshots: None,
            lazy_permille: 0,
        };
        (0..count).for_each(|node| cluster.start(node));
        cluster
    }

    /// Returns the node at this position as a voter.
    pub(super) fn member(node: usize) -> Member {
        let id = node as u64 + 1;
        Member {
            peer: format!("host-{id}:1"),
            ..Member::voter(NodeId(id), DiskId(id.into()))
        }
    }

    /// Starts another node, which these members contain.
    pub(super) fn join(&mut self, members: Members) {
        self.nodes.push(Node::new(members));
        self.start(self.nodes.len() - 1);
    }

    pub(super) fn clock(&self, node: usize) -> ClockReading {
        let wall_ms = WALL_MS + self.now / MS + self.nodes[node].wall_ahead_ms;
        // The monotonic clocks of different nodes are unrelated.
        ClockReading {
            mono: MonoInstant(self.now + (node as u64 + 1) * 77_777_777_777),
            wall_ms,
        }
    }

    fn schedule(&mut self, at: u64, happening: Happening) {
        self.sequence += 1;
        self.happenings.insert((at, self.sequence), happening);
    }

    /// Starts a node from the content of its disk.
    pub(super) fn start(&mut self, node: usize) {
        self.try_start(node).expect("the disk is valid");
    }

    pub(super) fn try_start(&mut self, node: usize) -> Result<(), String> {
        let life = self.nodes[node].life + 1;
        let mut config = Config::new(
            NodeId(node as u64 + 1),
            GroupId(0),
            ClusterId(9),
            self.seed,
            life,
        );
        (self.tune)(&mut config);
        config.level = Some(self.nodes[node].level);
        config.level_min = Some(self.nodes[node].level_min);
        let now = self.clock(node);
        let disk = &self.nodes[node].disk;
        let snapshot = match &disk.snapshot {
            Some((meta, slices)) => {
                let restored = restore(meta, slices);
                Some(restored.map_err(|error| error.to_string())?)
            }
            None => None,
        };
        let replica = Replica::new(config, disk.boot.clone(), snapshot, now)?;
        let it = &mut self.nodes[node];
        it.life = life;
        it.replica = Some(replica);
        it.woken_for = None;
        it.writes.clear();
        let first = self.now + self.dice.below(50) * MS;
        self.schedule(first, Happening::Tick(node, life));
        self.turn(node);
        Ok(())
    }

    /// Removes the last `lost` entries from the disk of a stopped node, and marks the log tail as suspect, as the log
    /// does when it is opened.
    pub(super) fn damage(&mut self, node: usize, lost: usize) {
        let boot = &mut self.nodes[node].disk.boot;
        boot.entries.truncate(boot.entries.len() - lost);
        let last = boot.entries.last().expect("some are left").index;
        boot.hard_state = HardState {
            term: Term(boot.hard_state.term.0 + 1),
            vote: NodeId(0),
            commit: boot.hard_state.commit.min(last),
        };
        boot.suspect_tail = true;
    }

    /// Kills a node. A random number of the writes in progress have reached the disk.
    pub(super) fn kill(&mut self, node: usize) {
        let kept = self.dice.below(self.nodes[node].writes.len() as u64 + 1);
        let it = &mut self.nodes[node];
        for _ in 0..kept {
            let (_, write) = it.writes.pop_front().unwrap();
            it.disk.write(write);
        }
        it.writes.clear();
        it.disk.open = None;
        it.disk.slices_waiting = 0;
        it.replica = None;
        it.status = None;
        it.life += 1;
    }

    pub(super) fn is_up(&self, node: usize) -> bool {
        self.nodes[node].replica.is_some()
    }

    /// Returns the connected and ready leader with the newest term, if there is one.
    pub(super) fn leader(&self) -> Option<usize> {
        let ready = |node: &usize| {
            let status = self.nodes[*node].status.as_ref();
            let own = Some(NodeId(*node as u64 + 1));
            status.is_some_and(|status| status.leader == own && status.ready)
                && !self.cut.contains(node)
        };
        (0..self.nodes.len())
            .filter(ready)
            .max_by_key(|node| self.nodes[*node].status.as_ref().map(|status| status.term))
    }

    /// Runs until there is a ready leader.
    pub(super) fn elect(&mut self) -> usize {
        self.run_until(Duration::from_secs(10), |cluster| {
            cluster.leader().is_some()
        });
        self.leader().expect("a leader within 10 s")
    }

    pub(super) fn run_until(&mut self, at_most: Duration, done: impl Fn(&Self) -> bool) -> bool {
        let end = self.now + u64::try_from(at_most.as_nanos()).unwrap();
        while !done(self) {
            match self.happenings.first_key_value() {
                Some(((at, _), _)) if *at <= end => self.happen(),
                _ => {
                    self.now = end;
                    return done(self);
                }
            }
        }
        true
    }

    pub(super) fn run(&mut self, ms: u64) {
        self.run_until(Duration::from_millis(ms), |_| false);
    }

    /// Switches all nodes off for this time. Log time catches up when they are back.
    pub(super) fn sleep(&mut self, ms: u64) {
        for node in 0..self.nodes.len() {
            self.kill(node);
        }
        self.run(ms);
        for node in 0..self.nodes.len() {
            self.start(node);
        }
    }

    fn happen(&mut self) {
        let ((at, _), happening) = self.happenings.pop_first().expect("there is one");
        self.now = self.now.max(at);
        let node = match &happening {
            Happening::Tick(node, _) | Happening::Wake(node, _) => *node,
            Happening::Deliver { to, .. } | Happening::Snapshot { to, .. } => *to,
            Happening::Sent { from, .. } => *from,
            Happening::Persisted { node, .. }
            | Happening::SliceWritten { node, .. }
            | Happening::Stored { node, .. }
            | Happening::NotStored { node, .. } => *node,
        };
        if self.nodes[node].paused_until > self.now {
            return self.schedule(self.nodes[node].paused_until, happening);
        }
        match happening {
            Happening::Tick(node, life) => {
                if self.nodes[node].life == life && self.is_up(node) {
                    self.schedule(self.now + 50 * MS, Happening::Tick(node, life));
                    self.input(node, Input::Tick);
                }
            }
            Happening::Deliver { to, message } => {
                let from = NodeId(message.from);
                let sender = from.0 as usize - 1;
                let report = PeerReport {
                    wall_ms: self.clock(sender).wall_ms,
                    level: self.nodes[sender].level,
                    disk_nearly_full: self.nodes[sender].disk_nearly_full,
                    memory_bytes: self.nodes[sender].memory_bytes,
                    write_time: self.nodes[sender]
                        .replica
                        .as_ref()
                        .map(Replica::write_time)
                        .unwrap_or_default(),
                };
                self.input(to, Input::Peer { node: from, report });
                self.input(to, Input::Message { from, message });
            }
            Happening::Snapshot {
                from,
                to,
                message,
                slices,
                lost,
            } => {
                let life = self.nodes[from].life;
                let ok = self.is_up(to) && !lost;
                let after = self.now + self.delay.start;
                self.schedule(
                    after,
                    Happening::Sent {
                        from,
                        life,
                        to: NodeId(to as u64 + 1),
                        ok,
                    },
                );
                if ok {
                    let meta = snapshot_meta(&message);
                    let restored =
                        restore(&meta, &slices).expect("the slices are those that were sent");
                    let files = &mut self.nodes[to].disk.files;
                    files.insert(meta.index, (meta, slices));
                    self.input(
                        to,
                        Input::SnapshotReceived {
                            from: NodeId(message.from),
                            message,
                            restored: Box::new(restored),
                        },
                    );
                }
            }
            Happening::Sent { from, life, to, ok } => {
                if self.nodes[from].life == life {
                    self.input(from, Input::SnapshotSent { to, ok });
                }
            }
            Happening::Persisted { node, life } => {
                if self.nodes[node].life == life {
                    let (ticket, write) = self.nodes[node]
                        .writes
                        .pop_front()
                        .expect("a write was scheduled");
                    self.nodes[node].disk.write(write);
                    self.input(node, Input::Persisted { ticket });
                }
            }
            Happening::SliceWritten { node, life } => {
                if self.nodes[node].life == life {
                    self.nodes[node].disk.slices_waiting -= 1;
                    self.input(node, Input::SnapshotSliceWritten);
                }
            }
            Happening::Stored { node, life } => {
                if self.nodes[node].life == life
                    && let Some((meta, slices)) = self.nodes[node].disk.open.take()
                {
                    self.nodes[node]
                        .disk
                        .files
                        .insert(meta.index, (meta.clone(), slices));
                    self.input(node, Input::SnapshotStored(meta));
                }
            }
            Happening::NotStored { node, life } => {
                if self.nodes[node].life == life {
                    self.input(node, Input::SnapshotFailed);
                }
            }
            Happening::Wake(node, at) => {
                if self.is_up(node) && (self.nodes[node].woken_for == Some(at) || at < self.now) {
                    self.nodes[node].woken_for = None;
                    self.turn(node);
                }
            }
        }
    }

    /// Passes an input to a node and runs its turn.
    pub(super) fn input(&mut self, node: usize, input: Input<Counter>) {
        let now = self.clock(node);
        if let Some(replica) = &mut self.nodes[node].replica {
            self.trace = hash::fold_bytes(
                self.trace,
                format!("{node} {} {input:?}", self.now).as_bytes(),
            );
            replica.step(now, input);
            if self.lazy_permille > 0 && self.dice.permille(self.lazy_permille) {
                let at = self.now + MS / 10;
                self.nodes[node].woken_for = Some(at);
                self.schedule(at, Happening::Wake(node, at));
            } else {
                self.turn(node);
            }
        }
    }

    fn turn(&mut self, node: usize) {
        let now = self.clock(node);
        let mut outputs = Vec::new();
        let Some(replica) = &mut self.nodes[node].replica else {
            return;
        };
        replica.turn(now, &mut outputs);
        if let Some(wake) = replica.next_wake(now) {
            let offset = now.mono.0 - self.now;
            let at = (wake.0 - offset).max(self.now + 10_000);
            let earlier = self.nodes[node]
                .woken_for
                .is_none_or(|before| at < before || before <= self.now);
            if earlier {
                self.nodes[node].woken_for = Some(at);
                self.schedule(at, Happening::Wake(node, at));
            }
        }
        for output in outputs {
            self.trace = hash::fold_bytes(self.trace, format!("{output:?}").as_bytes());
            self.carry_out(node, output);
        }
    }

    fn carry_out(&mut self, node: usize, output: Output<Counter>) {
        let life = self.nodes[node].life;
        match output {
            Output::Persist { ticket, write } => {
                if let Some((last, _)) = self.nodes[node].writes.back() {
                    assert!(*last < ticket, "tickets increase");
                }
                let queued = self.nodes[node].writes.len() as u64 + 1;
                self.nodes[node].writes.push_back((ticket, write));
                let at = self.now + self.nodes[node].disk_delay * queued;
                self.schedule(at, Happening::Persisted { node, life });
            }
            Output::Send { to, message } => self.send(node, to, message),
            Output::SendSnapshot { to, message, meta } => {
                self.snapshots_sent += 1;
                let (_, slices) = self.nodes[node]
                    .disk
                    .files
                    .get(&meta.index)
                    .expect("only stored snapshots are sent")
                    .clone();
                let to = to.0 as usize - 1;
                let lost = self.dice.permille(self.drop_permille)
                    || self.cut.contains(&node)
                    || self.cut.contains(&to);
                let at = self.now + self.transfer_ms * MS;
                self.schedule(
                    at,
                    Happening::Snapshot {
                        from: node,
                        to,
                        message,
                        slices,
                        lost,
                    },
                );
            }
            Output::Snapshot(SnapshotJob::Begin(meta)) => {
                self.nodes[node].disk.open = Some((meta, Vec::new()));
            }
            Output::Snapshot(SnapshotJob::Slice(slice)) => {
                let open = self.nodes[node]
                    .disk
                    .open
                    .as_mut()
                    .expect("slices follow a beginning");
                open.1.push(slice);
                let disk = &mut self.nodes[node].disk;
                disk.slices_waiting += 1;
                assert!(
                    disk.slices_waiting <= SLICES_UNWRITTEN_MAX,
                    "too many slices wait for a slow disk"
                );
                let at = self.now + self.nodes[node].disk_delay;
                self.schedule(at, Happening::SliceWritten { node, life });
            }
            Output::Snapshot(SnapshotJob::End)
                if self.failing_snapshots > 0 || self.without_snapshots == Some(node) =>
            {
                self.failing_snapshots = self.failing_snapshots.saturating_sub(1);
                self.nodes[node].disk.open = None;
                self.schedule(self.now + 3 * MS, Happening::NotStored { node, life });
            }
            Output::Snapshot(SnapshotJob::End) => {
                self.schedule(self.now + 3 * MS, Happening::Stored { node, life });
            }
            Output::Response { id, result } => self.outcome(id, result.into()),
            Output::Snapshot(SnapshotJob::Discard(_)) => {}
            Output::Events(events) => self.nodes[node].events.extend(events),
            Output::Status(status) => self.nodes[node].status = Some(status),
            Output::Members(members) => self.nodes[node].members = members,
            Output::Fatal(reason) => self.nodes[node].fatal = Some(reason),
        }
    }

    fn send(&mut self, from: usize, to: NodeId, message: RaftMessage) {
        let to = to.0 as usize - 1;
        let lost = to >= self.nodes.len()
            || self.cut.contains(&from)
            || self.cut.contains(&to)
            || self.dice.permille(self.drop_permille);
        let spread = self.delay.end - self.delay.start;
        let at = self.now + self.delay.start + self.dice.below(spread);
        if !lost {
            self.schedule(at, Happening::Deliver { to, message });
        }
    }

    fn outcome(&mut self, id: RequestId, outcome: Outcome) {
        assert!(self.asked.contains_key(&id), "{id:?} was never requested");
        let before = self.outcomes.insert(id, (outcome, self.now));
        assert!(
            before.is_none(),
            "one outcome for each request: {id:?} had {before:?}"
        );
    }

    /// Sends a request to a node.
    pub(super) fn request(
        &mut self,
        node: usize,
        request: Request<Counter>,
        wait_until: Option<MonoInstant>,
    ) -> RequestId {
        self.last_id += 1;
        let id = RequestId(self.last_id);
        self.asked.insert(id, (node, self.nodes[node].life));
        self.input(
            node,
            Input::Request {
                id,
                request,
                wait_until,
            },
        );
        id
    }

    pub(super) fn propose(
        &mut self,
        node: usize,
        op: Op<Command>,
        wait_ms: Option<u64>,
    ) -> RequestId {
        let wait_until = wait_ms.map(|ms| self.clock(node).mono + Duration::from_millis(ms));
        self.request(node, Request::Execute(op), wait_until)
    }

    pub(super) fn query(&mut self, node: usize, counter: &str) -> RequestId {
        self.request(node, Request::Query(name(counter)), None)
    }

    pub(super) fn renew(&mut self, node: usize, lease: FencingToken) -> RequestId {
        self.request(node, Request::Renew(lease), None)
    }

    /// Runs until the request has an outcome.
    pub(super) fn wait(&mut self, id: RequestId) -> Outcome {
        self.run_until(Duration::from_secs(20), |cluster| {
            cluster.outcomes.contains_key(&id)
        });
        self.outcomes
            .get(&id)
            .map(|(outcome, _)| outcome.clone())
            .unwrap_or_else(|| panic!("{id:?} has no outcome"))
    }

    /// Proposes an operation to the leader and waits for the outcome.
    pub(super) fn execute(&mut self, op: Op<Command>) -> Outcome {
        let leader = self.elect();
        let id = self.propose(leader, op, None);
        self.wait(id)
    }

    /// Sends a request that concerns the group to the leader and waits for the outcome.
    pub(super) fn control(&mut self, control: Control) -> Outcome {
        let leader = self.elect();
        let principal = Principal::anonymous();
        let id = self.request(leader, Request::Control { principal, control }, None);
        self.wait(id)
    }

    /// Queries the leader and waits for the answer.
    pub(super) fn get(&mut self, counter: &str) -> u64 {
        let leader = self.elect();
        let id = self.query(leader, counter);
        match self.wait(id) {
            Outcome::Answer(value) => value,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn applied(&self, node: usize) -> u64 {
        self.nodes[node]
            .status
            .as_ref()
            .map_or(0, |status| status.applied.0)
    }

    /// Pauses a node's process for this time.
    pub(super) fn pause(&mut self, node: usize, ms: u64) {
        self.nodes[node].paused_until = self.now + ms * MS;
    }

    /// Returns how often this node was started or killed.
    pub(super) fn life(&self, node: usize) -> u64 {
        self.nodes[node].life
    }

    /// Returns the last applied index of the node and the hash of its state.
    pub(super) fn hash(&self, node: usize) -> (LogIndex, u64) {
        self.nodes[node]
            .replica
            .as_ref()
            .expect("the node is running")
            .state_hash()
    }

    /// Asserts that no node has stopped with a fatal error.
    pub(super) fn assert_healthy(&self) {
        for (node, it) in self.nodes.iter().enumerate() {
            assert_eq!(it.fatal, None, "node {}", node + 1);
        }
    }
}

pub(super) fn restore(
    meta: &SnapshotMeta,
    slices: &[Vec<u8>],
) -> Result<RestoredState<Counter>, CodecError> {
    let mut restore = SnapshotRestore::new(meta.clone());
    for slice in slices {
        restore.slice(slice)?;
    }
    restore.finish()
}

fn snapshot_meta(message: &RaftMessage) -> SnapshotMeta {
    message
        .snapshot
        .as_ref()
        .and_then(crate::replica::wire::meta_of)
        .expect("a header")
}
