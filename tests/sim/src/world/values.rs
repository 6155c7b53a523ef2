//! The work of nodes on their files of values, and the faults of these files. Nodes read the values of responses, reclaim space and
//! repair damaged blocks. Their disks stop in the middle of that work, and the disk of one node flips bits.
//!
//! For a pattern without values, nothing here draws a random number or causes an event.

use super::*;
use quorate_core::log::values::View;
use quorate_core::log::{Disk as _, DiskFile as _};
use quorate_core::replica::Unloaded;
use quorate_core::value::{Block, Field, Piece, Ranges, Unreadable, ValueSource as _};
use std::fmt::Display;

/// Mean time between two rounds of background work on some node, and between two flipped bits.
const UPKEEP_EVERY_MS: u64 = 30;
const FLIP_EVERY_MS: u64 = 300;

/// The limit on the steps of the reclamation in one round.
const RECLAIM_STEPS_MAX: u64 = 6;

/// Replaces [`Storage::snapshot_permille`] during a migration, which is short.
const MIGRATION_SNAPSHOT_PERMILLE: u64 = 200;

/// The pause before a damaged value is read again, and the number of pauses after which the caller is gone.
const RETRY_PAUSE: u64 = 100 * MS;
const RETRIES_MAX: u32 = 20;

/// The probability per mille that a disk stops during some work, and the most changes that it makes before that.
pub(super) type Risk = (u64, u64);

pub(super) const IN_SLICES: Risk = (20, 20);
pub(super) const AT_END: Risk = (20, 25);
pub(super) const IN_TRANSFER: Risk = (300, 60);
const IN_RECLAMATION: Risk = (40, 4);
const BEFORE_RECORD: Risk = (30, 1);

/// How the nodes of a run store their values.
#[derive(Clone, Copy, Debug)]
pub(super) struct Storage {
    /// The probability per mille that a round of background work asks for a snapshot, as a backup does.
    snapshot_permille: u64,
    /// The bytes of entries and of values that stay in memory after a snapshot.
    pub(super) slack_bytes: u64,
    /// Whether the nodes reclaim as much as they can.
    is_tight: bool,
    /// The node whose disk flips bits. The others must have a copy, so no run that changes the members has one.
    pub(super) rotting: Option<NodeId>,
}

impl Storage {
    pub(super) fn draw<M: StateMachine>(seed: u64) -> Self {
        // A separate generator, so that the faults of a seed do not depend on this.
        let mut rng = Rng::new(seed.rotate_left(24) ^ 0x0000_7661_6c75_6573);
        match M::VALUES_LEVEL {
            Some(_) => Self {
                snapshot_permille: rng.pick(&[0, 30, 80]),
                slack_bytes: rng.pick(&[0, 512, SLACK_BYTES]),
                is_tight: rng.chance(600),
                rotting: rng.chance(500).then(|| NodeId(rng.range(1, 3))),
            },
            None => Self {
                snapshot_permille: 0,
                slack_bytes: SLACK_BYTES,
                is_tight: false,
                rotting: None,
            },
        }
    }
}

/// A response that waits for its values.
#[derive(Debug)]
pub(super) struct Load<M: StateMachine> {
    request: RequestId,
    unloaded: Unloaded<M>,
    view: View<SimDisk>,
    retries: u32,
}

impl<P: Workload> World<P> {
    const HAS_VALUES: bool = <P::Machine as StateMachine>::VALUES_LEVEL.is_some();

    pub(super) fn schedule_values(&mut self) {
        if Self::HAS_VALUES {
            self.at(0, Event::Upkeep);
        }
        if self.storage.rotting.is_some() {
            self.again(FLIP_EVERY_MS, Event::Flip);
        }
    }

    /// Schedules the reads for the responses of a turn. A few take so long that their values are reclaimed meanwhile.
    pub(super) fn begin_loads(&mut self, node: NodeId, incarnation: u64) {
        let Some(running) = self.running(node) else {
            return;
        };
        let loads = running.replica.group_mut().take_unloaded().into_iter();
        let loads = Vec::from_iter(loads.map(|(request, unloaded)| Load {
            request,
            unloaded,
            view: running.store.values.view(),
            retries: 0,
        }));
        for load in loads {
            let is_slow = !self.winding_down && self.rng.chance(30);
            let at = self.now + self.rng.below(if is_slow { 500 * MS } else { MS });
            self.at(
                at,
                Event::Load {
                    node,
                    incarnation,
                    load,
                },
            );
        }
    }

    /// Reads the values of a response, as `core/src/node/load.rs` does.
    pub(super) fn load(&mut self, node: NodeId, incarnation: u64, mut load: Load<P::Machine>) {
        match load.unloaded.load(&mut load.view.reader()) {
            Ok(()) => {
                self.count("responses from files");
                self.respond(node, load.request, Ok(load.unloaded.finish()));
            }
            Err(error @ Unreadable::Damaged(_)) if load.retries < RETRIES_MAX => {
                self.read_failed(node, &error);
                let store = load.view.store();
                if let Some(wanted) = load.unloaded.wanted().next() {
                    store.await_repair(&wanted.range());
                }
                (load.view, load.retries) = (store.view(), load.retries + 1);
                let at = self.now + RETRY_PAUSE;
                self.at(
                    at,
                    Event::Load {
                        node,
                        incarnation,
                        load,
                    },
                );
            }
            // The caller is gone, or the value was removed from the state while it was damaged.
            Err(_) if load.retries > 0 => drop(self.requests.remove(&(node, load.request))),
            Err(error) => self.fatal.push(format!("node {node}: {error}")),
        }
    }

    /// Records that a node cannot read its files, which only a flipped bit may cause.
    pub(super) fn read_failed(&mut self, node: NodeId, error: &impl Display) {
        if self.storage.rotting == Some(node) && error.to_string().contains("is corrupt") {
            self.count("damaged reads");
        } else {
            self.fatal.push(format!("node {node}: {error}"));
        }
    }

    /// Sometimes lets a disk stop at one of its next changes, if the run has crashes.
    pub(super) fn may_fail(&mut self, id: NodeId, (permille, steps_max): Risk) {
        if Self::HAS_VALUES
            && self.faults.crash_every_ms > 0
            && self.rng.chance(permille)
            && let Some(node) = self.nodes.get(&id).filter(|node| node.running.is_some())
        {
            node.stop_disk_after(Some(self.rng.range(0, steps_max)));
        }
    }

    /// Crashes a node whose disk has stopped. Any other failure is a bug.
    pub(super) fn disk_failed(&mut self, id: NodeId, what: &'static str, error: &impl Display) {
        match self.nodes.get(&id).filter(|node| node.disk.is_off()) {
            Some(node) => {
                // The outputs of the current turn come first.
                let (node, incarnation) = (id, node.incarnation);
                self.at(self.now, Event::Interrupt { node, incarnation });
                self.count(what);
            }
            None => self.fatal.push(format!("node {id}: {error}")),
        }
    }

    /// Does the background work of a node.
    pub(super) fn upkeep(&mut self) {
        let delay = self.rng.range(1, 2 * UPKEEP_EVERY_MS) * MS;
        self.at(self.now + delay, Event::Upkeep);
        let (id, steps) = (self.any_node(), self.rng.range(1, RECLAIM_STEPS_MAX));
        self.repair(id);
        self.reclaim(id, steps);
        if self.is_migrating(id) && self.rng.chance(MIGRATION_SNAPSHOT_PERMILLE) {
            self.count("snapshots during migrations");
            self.request_snapshot(id);
        } else if !self.winding_down && self.rng.chance(self.storage.snapshot_permille) {
            self.request_snapshot(id);
        }
    }

    /// Reclaims space at the worst time: a snapshot is stored, and the log has not recorded it yet.
    pub(super) fn reclaim_before_record(&mut self, id: NodeId) {
        if Self::HAS_VALUES {
            self.reclaim(id, RECLAIM_STEPS_MAX);
            self.may_fail(id, BEFORE_RECORD);
        }
    }

    fn reclaim(&mut self, id: NodeId, steps: u64) {
        let Some(values) = self.running(id).map(|it| it.store.values.clone()) else {
            return;
        };
        for _ in 0..steps {
            let written = values.disk().stats().bytes;
            match values.reclaim(self.storage.is_tight) {
                Ok(true) => self.may_fail(id, IN_RECLAMATION),
                Ok(false) => return,
                Err(error) => return self.disk_failed(id, "interrupted reclamations", &error),
            }
            if values.disk().stats().bytes > written {
                self.count("compactions");
            }
        }
    }

    /// Replaces the damaged blocks of a node, as `core/src/node/upkeep.rs` does.
    fn repair(&mut self, id: NodeId) {
        let Some(running) = self.running(id) else {
            return;
        };
        let values = running.store.values.clone();
        let earlier = std::mem::take(&mut running.store.unrepaired);
        for damage in values.damage() {
            self.read_failed(id, &damage.what);
            let copy = (!damage.has_rows()).then(|| self.fetch(id, &damage.wanted));
            if let Some(block) = copy.flatten() {
                self.may_fail(id, IN_RECLAMATION);
                match values.repair(&damage, &block) {
                    Ok(()) => self.count("repairs"),
                    Err(error) => return self.disk_failed(id, "interrupted repairs", &error),
                }
            } else if let Some(running) = self.running(id) {
                let key = (damage.what, damage.is_urgent);
                if !earlier.contains(&key) {
                    running.replica.group_mut().want_snapshot();
                }
                running.store.unrepaired.insert(key);
            }
        }
    }

    /// Returns these values from the first reachable peer that has all of them.
    fn fetch(&self, id: NodeId, wanted: &Ranges) -> Option<Block> {
        let is_reachable = |peer| self.network.passes(id, peer) && self.network.passes(peer, id);
        let peers = self.nodes.values();
        let mut peers = peers.filter(|peer| peer.id != id && is_reachable(peer.id));
        peers.find_map(|peer| {
            let values = peer.running.as_ref()?.values()?;
            Block::read_all(values, wanted, usize::MAX).next()?.ok()
        })
    }

    /// Flips any bit of a complete file of values.
    pub(super) fn flip(&mut self) {
        self.again(FLIP_EVERY_MS, Event::Flip);
        let node = self.storage.rotting.and_then(|id| self.nodes.get_mut(&id));
        let Some(node) = node.filter(|node| node.running.is_some() && !self.winding_down) else {
            return;
        };
        let mut names = node.disk.list().unwrap_or_default();
        names.retain(|name| {
            let is_complete = name.ends_with(|last: char| last.is_ascii_digit());
            name.starts_with("values-") && is_complete && !node.flipped.contains_key(name)
        });
        if let Some(name) = names.get(self.rng.below(names.len() as u64) as usize)
            && let Ok(file) = node.disk.open(name)
        {
            let bit = self.rng.below(8 * file.size());
            node.disk.flip(name, bit);
            node.flipped.insert(name.clone(), bit);
            self.count("flipped bits");
        }
    }

    /// Reads all stored data of the nodes, and returns the problems. The nodes then repair the damage that this finds.
    pub(super) fn scrub(&self) -> Vec<String> {
        let problem = |node: &SimNode<P::Machine>| {
            let store = &node.running.as_ref().filter(|_| Self::HAS_VALUES)?.store;
            next_level::run(node.next);
            let error = store.scrub().err()?;
            store.values.await_repair(&(0..u64::MAX));
            Some(format!("node {}: {error}", node.id))
        };
        self.nodes.values().filter_map(problem).collect()
    }
}

/// Replaces the placeholders in an answer of this node. A value that is missing or wrong becomes the text of the error, which no
/// client has sent.
pub(super) fn fill<M: StateMachine>(node: &RunningNode<M>, answer: &mut M::Answer) {
    let Some(mut values) = node.values() else {
        return;
    };
    M::answer_fields(answer, &mut |field: Field<'_>| match field.piece() {
        Piece::Loaded(bytes) => field.fill(bytes),
        Piece::Wanted(wanted) => {
            let mut bytes = Vec::new();
            let read = values.read_into(wanted.range(), &mut bytes);
            field.fill(read.map_or_else(|error| error.to_string().into(), |()| bytes.into()));
        }
    });
}
