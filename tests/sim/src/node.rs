//! A simulated node: a replica, the production log on a simulated disk, and separate clocks.

use super::database::Database;
use super::ledger::SimTime;
use super::store::{Adoption, Store};
use quorate_core::log::sim::SimDisk;
use quorate_core::machine::StateMachine;
use quorate_core::next_level;
use quorate_core::replica::store::{Process, Start, StoreReplica};
use quorate_core::replica::{
    Config, Engine, Input, LogWrite, Medium, Member, Members, Output, Replica, SnapshotMeta, TICK,
};
use quorate_core::types::{ClockReading, ClusterId, DiskId, GroupId, MonoInstant, NodeId};
use quorate_core::value::Unwritten;
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

/// A clock with its own rate and origin.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    /// Drift in nanoseconds per millisecond of true time. Negative if the clock is slow.
    pub(crate) drift_ns_per_ms: i64,
    /// Monotonic reading at true time zero.
    pub(crate) origin_ns: u64,
    /// Wall clock at true time zero, in milliseconds since the Unix epoch.
    pub(crate) wall_ms: i64,
}

impl Clock {
    /// Returns the monotonic reading at this true time.
    pub(crate) fn mono(&self, at: SimTime) -> MonoInstant {
        let gained = i128::from(at / 1_000) * i128::from(self.drift_ns_per_ms) / 1_000;
        let reading = i128::from(self.origin_ns) + i128::from(at) + gained;
        MonoInstant(u64::try_from(reading).unwrap_or(0))
    }

    /// Returns the first true time at which the monotonic reading is at least `reading`.
    pub(crate) fn true_at(&self, reading: MonoInstant) -> SimTime {
        let elapsed = i128::from(reading.0.saturating_sub(self.origin_ns));
        let estimate = elapsed * 1_000_000 / (1_000_000 + i128::from(self.drift_ns_per_ms));
        // The drift of a reading is rounded by less than this.
        let mut at = u64::try_from(estimate - 32).unwrap_or(0);
        while let missing @ 1.. = reading.0.saturating_sub(self.mono(at).0) {
            at += missing.div_ceil(2);
        }
        at
    }

    /// Returns both readings at this true time.
    pub(crate) fn now(&self, at: SimTime) -> ClockReading {
        let wall = i128::from(self.wall_ms)
            + i128::from(self.mono(at).0.saturating_sub(self.origin_ns) / 1_000_000);
        ClockReading {
            mono: self.mono(at),
            wall_ms: u64::try_from(wall).unwrap_or(0),
        }
    }
}

/// An operation of the disk. Operations run in order.
#[derive(Debug)]
pub(crate) enum DiskWork {
    /// A write to the log.
    Write(u64, LogWrite),
    /// The start of a snapshot with large values of this size, for which the log may seal its segment.
    Seal(u64),
    /// The completion of a snapshot, with its new values.
    SnapshotEnd(SnapshotMeta, Unwritten),
}

/// The state of a running node. A crash loses it.
pub(crate) struct RunningNode<M: StateMachine> {
    pub(crate) replica: Engine<M>,
    /// Its log, snapshots and values.
    pub(crate) store: Store,
    /// When the next tick is due, by its own clock.
    pub(crate) tick_at: MonoInstant,
    /// Operations that the disk has not started.
    pub(crate) disk_queue: VecDeque<DiskWork>,
    /// Whether a disk operation is in progress.
    pub(crate) disk_busy: bool,
    /// True time of the earliest scheduled wake-up.
    pub(crate) wake_at: Option<SimTime>,
}

/// A node with its disk. The node may have crashed.
pub(crate) struct SimNode<M: StateMachine> {
    pub(crate) id: NodeId,
    pub(crate) clock: Clock,
    pub(crate) disk: SimDisk,
    /// The database, if it has the log.
    pub(crate) database: Option<Rc<RefCell<Database>>>,
    /// The state while the node is running.
    pub(crate) running: Option<RunningNode<M>>,
    /// The number of starts. Events of an earlier one are ignored.
    pub(crate) incarnation: u64,
    /// The end of the current pause.
    pub(crate) paused_until: SimTime,
    /// Whether the node reads requests of clients before messages of peers after the pause, each in order. Otherwise,
    /// it reads all in any order.
    pub(crate) clients_first: bool,
    /// Bytes of entries between two snapshots.
    pub(crate) snapshot_after_bytes: u64,
    /// Bytes of entries and of values that stay in memory after a snapshot.
    pub(crate) slack_bytes: u64,
    /// Which segments its snapshots adopt.
    pub(crate) adoption: Adoption,
    /// The memory of the node in bytes.
    pub(crate) memory_bytes: u64,
    /// The bit that the disk has flipped in each of these files.
    pub(crate) flipped: BTreeMap<String, u64>,
    /// Whether the node runs the next version from its next start on.
    pub(crate) next: bool,
    /// The old machine level at which the node serves requests from its next start on, as an earlier version does.
    pub(crate) old_level: Option<u16>,
    /// The reason if the node cannot start again.
    pub(crate) ruined: Option<String>,
}

/// The cluster ID of every simulation.
pub(crate) const CLUSTER: ClusterId = ClusterId(0x51_4d);

/// The usual value of [`SimNode::slack_bytes`].
pub(crate) const SLACK_BYTES: u64 = 4 << 10;

/// Returns settings with low limits, so that snapshots, truncation and back-pressure occur within a short run.
pub(crate) fn replica_config(node: NodeId, seed: u64, boot_nonce: u64) -> Config {
    Config {
        log_slack_bytes: SLACK_BYTES,
        snapshot_slice_bytes: 2 << 10,
        snapshot_pace: Duration::from_millis(1),
        append_bytes_max: 8 << 10,
        ..Config::new(node, GroupId(0), CLUSTER, seed, boot_nonce)
    }
}

impl<M: StateMachine> SimNode<M> {
    /// Starts the node from its disk, or from the database with an empty disk.
    pub(crate) fn start(&mut self, seed: u64, at: SimTime) {
        self.incarnation += 1;
        let nonce = seed ^ (self.incarnation << 32) ^ self.id.0;
        next_level::run(self.next);
        if self.database.is_some() {
            let me = Member::voter(self.id, DiskId(1));
            self.disk = SimDisk::new();
            Store::format(&self.disk, &me, CLUSTER, &Members::from_iter([me.clone()]));
        }
        let opened =
            Store::open(&self.disk, self.id, self.adoption).map_err(|error| error.to_string());
        let started = opened.and_then(|(mut store, boot, restored)| {
            let config = Config {
                level: self.next.then_some(next_level::LEVEL),
                level_min: self.old_level,
                snapshot_after_bytes: self.snapshot_after_bytes,
                log_slack_bytes: self.slack_bytes,
                memory_bytes: self.memory_bytes,
                ..replica_config(self.id, seed, nonce)
            };
            let now = self.clock.now(at);
            let mut replica = match self.database.as_deref().map(RefCell::borrow) {
                None => Engine::Raft(Replica::new(config, boot, restored, now)?),
                Some(database) => {
                    let start = Start {
                        process: Process {
                            id: self.id,
                            level: self.old_level.unwrap_or(self.level()),
                            ..Process::default()
                        },
                        snapshot: store
                            .download(&database)
                            .map_err(|error| error.to_string())?,
                        timeout: database.timeout,
                    };
                    Engine::Store(StoreReplica::new(config, start, now)?)
                }
            };
            replica.group_mut().store_values(Medium::Disk);
            if self.database.is_none() {
                let bytes_min = self.adoption.large_bytes_min;
                replica.group_mut().list_large_values(bytes_min);
            }
            // Like a real node, it measures its disk at its start.
            if let Some(space) = quorate_core::log::Disk::space(&self.disk) {
                replica.report_space(self.id, space.into());
            }
            Ok(RunningNode {
                replica,
                store,
                tick_at: self.clock.mono(at) + TICK,
                disk_queue: VecDeque::new(),
                disk_busy: false,
                wake_at: None,
            })
        });
        match started {
            Ok(running) => self.running = Some(running),
            Err(reason) => self.ruined = Some(reason),
        }
    }

    /// Restores the file with a flipped bit that the node has named as the reason why it cannot start. Returns whether there is one.
    pub(crate) fn restore_damaged_file(&mut self) -> bool {
        let is_named = |name: &String| self.ruined.as_ref().is_some_and(|it| it.contains(name));
        let name = self.flipped.keys().find(|name| is_named(name)).cloned();
        let Some((name, bit)) = name.and_then(|name| self.flipped.remove_entry(&name)) else {
            return false;
        };
        self.disk.flip(&name, bit);
        self.ruined = None;
        true
    }

    /// Lets the disk stop after this number of changes, or never. This does nothing if it has stopped.
    pub(crate) fn stop_disk_after(&self, changes: Option<u64>) {
        if !self.disk.is_off() {
            self.disk.set_faults(quorate_core::log::sim::Faults {
                power_off_after: changes,
                ..Default::default()
            });
        }
    }

    /// Passes an input to the replica.
    pub(crate) fn step(&mut self, at: SimTime, input: Input<M>) {
        next_level::run(self.next);
        let now = self.clock.now(at);
        if let Some(running) = &mut self.running {
            running.replica.step(now, input);
        }
    }

    /// Runs the replica, with a tick first if one is due.
    pub(crate) fn turn(&mut self, at: SimTime, out: &mut Vec<Output<M>>) {
        next_level::run(self.next);
        let now = self.clock.now(at);
        if let Some(running) = &mut self.running {
            if now.mono >= running.tick_at {
                running.replica.step(now, Input::Tick);
                running.tick_at = (running.tick_at + TICK).max(now.mono);
            }
            running.replica.turn(now, out);
        }
    }

    /// Returns the newest machine level that the node supports.
    pub(crate) fn level(&self) -> u16 {
        if self.next {
            next_level::LEVEL
        } else {
            M::LEVEL
        }
    }

    /// Returns the true time of the next wake-up.
    pub(crate) fn next_wake(&self, at: SimTime) -> Option<SimTime> {
        let running = self.running.as_ref()?;
        let wake = running
            .replica
            .next_wake(self.clock.now(at))
            .map_or(running.tick_at, |wake| wake.min(running.tick_at));
        Some(self.clock.true_at(wake).max(at + 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_and_its_inverse_agree_at_every_rate() {
        for drift in [-20_000, -9_000, 0, 9_000, 20_000] {
            let clock = Clock {
                drift_ns_per_ms: drift,
                origin_ns: 5_000_000_000,
                wall_ms: 0,
            };
            for at in [0, 1_000_000, 777_777_777, 60_000_000_000] {
                let back = clock.true_at(clock.mono(at));
                assert!(
                    clock.mono(back) >= clock.mono(at) && at.abs_diff(back) <= 64,
                    "drift {drift}: {at} became {back}"
                );
            }
        }
    }
}
