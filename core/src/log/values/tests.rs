//! Tests of the files of values on the simulated disk. The state is one table, whose changes depend only on the index.

mod adoption;
mod damage;
mod space;

use super::*;
use crate::log::sim::{Faults, SimDisk};
use crate::log::{DiskFile as _, Identity, Log, LogError, SEGMENT_BYTES, names};
use crate::replica::{HardState, LogWrite, Member};
use crate::table::DenseTable;
use crate::types::{ClusterId, DiskId, NodeId, Term};
use crate::value::slice::{HEAD, MACHINE, Mode, VALUES, has_rows};
use crate::value::{Block, Slice, Unreadable, Unwritten, Value, ValueSource, Values};
use crate::{codec, hash};
use bytes::Bytes;

const TINY: Sizes = Sizes {
    block_bytes: 128,
    file_bytes: 384,
    cache_bytes: 0,
    adopted_percent: 0,
};

/// With these sizes, the frames add little.
const SMALL: Sizes = Sizes {
    block_bytes: 1 << 10,
    file_bytes: 8 << 10,
    cache_bytes: 0,
    adopted_percent: 67,
};

/// The distance between keys. A page of the table then has few rows, so that some slices stay unchanged.
const KEY_STEP: u64 = 32;

/// The length from which a value is large.
const LARGE_BYTES: usize = 40;

type Rows = BTreeMap<u64, Bytes>;

#[derive(Default)]
struct Machine {
    index: u64,
    table: DenseTable<u64, Value>,
    values: Values,
    /// Whether the next snapshot can keep slices.
    has_slices: bool,
}

impl Machine {
    fn at(index: u64) -> Self {
        let mut machine = Self {
            values: Values::after(0),
            ..Self::default()
        };
        machine.values.list_large(LARGE_BYTES);
        (0..index).for_each(|_| machine.advance());
        machine
    }

    /// Adds eight rows, and removes most of those that are one or two indexes old.
    fn advance(&mut self) {
        let first = self.index * 8;
        self.index += 1;
        for number in first..first + 8 {
            self.put(number, 1 + hash::mix(number) % 100);
        }
        for number in first.saturating_sub(16)..first {
            if hash::fold(number, first) % 5 < 2 {
                self.remove(number);
            }
        }
    }

    fn put(&mut self, number: u64, len: u64) {
        let bytes = Bytes::from_iter((0..len).map(|at| (number * 7 + at) as u8));
        self.table
            .insert(number * KEY_STEP, self.values.store(bytes));
    }

    fn remove(&mut self, number: u64) {
        self.table.remove(&(number * KEY_STEP));
    }

    fn restore(index: u64, slices: impl IntoIterator<Item = Vec<u8>>) -> Self {
        let mut machine = Self::at(0);
        machine.index = index;
        for slice in slices.into_iter().filter(|slice| has_rows(slice)) {
            let mut bytes = &slice[1..];
            if slice[0] == HEAD {
                machine.values = Values::after(codec::decode(bytes).unwrap());
                machine.values.list_large(LARGE_BYTES);
            }
            while slice[0] == MACHINE && !bytes.is_empty() {
                let ((key, value), rest) = codec::decode_prefix(bytes).unwrap();
                machine.table.insert(key, value);
                bytes = rest;
            }
        }
        machine
    }

    fn read(&self, mut source: impl ValueSource) -> Result<Rows, Unreadable> {
        let rows = self.table.iter().map(|(key, value)| {
            let (Value::Stored(stored), mut bytes) = (value, Vec::new()) else {
                panic!("{value:?}");
            };
            source.read_into(stored.range(), &mut bytes)?;
            Ok((key, bytes.into()))
        });
        rows.collect()
    }

    /// Returns the rows of a machine that has written no snapshot.
    fn rows(&self) -> Rows {
        self.read(self.values.recent()).unwrap()
    }
}

fn meta(index: u64) -> SnapshotMeta {
    SnapshotMeta {
        index: LogIndex(index),
        term: Term(1),
        level: 2,
        ..SnapshotMeta::default()
    }
}

/// A machine, and the part of a shell that stores it.
struct Node {
    machine: Machine,
    log: Log<SimDisk>,
    store: ValueFiles<SimDisk>,
    snapshots: SnapshotFiles<SimDisk>,
    /// The index of the last snapshot that the log has recorded.
    recorded: u64,
}

impl Node {
    fn new(sizes: Sizes) -> Self {
        let disk = SimDisk::new();
        let mut identity = Identity::format(&disk, NodeId(1), DiskId(1)).unwrap();
        let (mut log, _) = Log::open(disk.clone(), &identity, SEGMENT_BYTES).unwrap();
        let members = [Member::voter(NodeId(1), DiskId(1))].into_iter().collect();
        log.join(&mut identity, ClusterId(1), members).unwrap();
        Self::open(&disk, sizes).unwrap()
    }

    /// Returns a node with a snapshot at this index.
    fn at(index: u64) -> Self {
        let mut node = Self::new(TINY);
        node.machine = Machine::at(index);
        node.snapshot().unwrap();
        node
    }

    fn open(disk: &SimDisk, sizes: Sizes) -> Result<Self, LogError> {
        let identity = Identity::load(disk, NodeId(1))?.unwrap();
        let (log, recovered) = Log::open(disk.clone(), &identity, SEGMENT_BYTES)?;
        let store = ValueFiles::open(disk.clone(), recovered.snapshot.as_ref(), sizes)?;
        let machine = match &recovered.snapshot {
            Some(meta) => {
                let rows: Result<Vec<_>, _> = store.rows(meta)?.collect();
                Machine::restore(meta.index.0, rows?)
            }
            None => Machine::at(0),
        };
        Ok(Self {
            recorded: machine.index,
            machine,
            log,
            snapshots: SnapshotFiles::new(store.clone()),
            store,
        })
    }

    fn disk(&self) -> &SimDisk {
        self.store.disk()
    }

    /// Writes the slices of a snapshot, and returns the values for its end.
    fn begin_snapshot(&mut self) -> Result<Unwritten, LogError> {
        let machine = &mut self.machine;
        let mode = match std::mem::take(&mut machine.has_slices) {
            true => Mode::Incremental,
            false => Mode::Full,
        };
        machine.table.snapshot_begin();
        self.snapshots.begin(meta(machine.index))?;
        let large_bytes = machine.values.unwritten().large_bytes();
        self.snapshots
            .offer(self.store.seal(&mut self.log, large_bytes)?);
        self.snapshots
            .slice(&[vec![HEAD], codec::encode(&machine.values.end())].concat())?;
        loop {
            let mut slice = Slice::new(mode, 100);
            let put = |slice: &mut Slice, key, row: &Value| slice.put(&(key, row));
            machine.table.snapshot_fill(0, &mut slice, put);
            if slice.is_empty() {
                return Ok(machine.values.unwritten());
            }
            self.snapshots.slice(&slice.finish(MACHINE))?;
        }
    }

    fn store_snapshot(&mut self) -> Result<(), LogError> {
        let new = self.begin_snapshot()?;
        self.snapshots.end(&new)?.unwrap();
        self.machine.has_slices = true;
        self.machine.values.written(self.machine.values.end(), 0);
        Ok(())
    }

    /// Records the snapshot at the index of the machine. Reclamation runs before and after that.
    fn record(&mut self) -> Result<(), LogError> {
        self.reclaim(false)?;
        let meta = meta(self.machine.index);
        self.log.write_and_sync(&[LogWrite {
            hard_state: Some(HardState {
                term: meta.term,
                vote: NodeId(0),
                commit: meta.index,
            }),
            snapshot: Some(meta.clone()),
            restart: true,
            ..LogWrite::default()
        }])?;
        self.recorded = meta.index.0;
        self.store.recorded(meta.index);
        self.reclaim(false)
    }

    fn snapshot(&mut self) -> Result<(), LogError> {
        self.store_snapshot()?;
        self.record()
    }

    fn reclaim(&self, is_tight: bool) -> Result<(), LogError> {
        while self.store.reclaim(is_tight)? {}
        Ok(())
    }

    fn export(&self, from: u64) -> Vec<Vec<u8>> {
        let slices = self
            .store
            .export(&meta(self.recorded), from, &self.store.lacking(None))
            .unwrap();
        slices.map(Result::unwrap).collect()
    }

    /// Receives the snapshot of a peer, and continues with its state.
    fn import(&mut self, peer: &Self) -> Result<(), LogError> {
        let from = self.store.wanted_from();
        let slices = peer.export(from);
        let mut import = self.store.import(meta(peer.recorded), from)?;
        slices.iter().try_for_each(|slice| import.slice(slice))?;
        import.finish()?;
        self.machine = Machine::restore(peer.recorded, slices);
        Ok(())
    }

    fn read(&self) -> Result<Rows, Unreadable> {
        self.machine.read(self.store.view().scanner())
    }

    /// Runs a round of repairs. The only peer has the values in the memory of a machine, or does not respond.
    fn repair(&self, peer: Option<&Machine>) -> Result<Unrepaired, LogError> {
        let mut fetch = |_, wanted: &Ranges| {
            let own = InMemory {
                recent: peer?.values.recent().clone(),
                applied: peer?.index,
                unapplied: Vec::new(),
            };
            Some(in_memory().find(&own, wanted))
        };
        self.store
            .repair(&InMemory::default(), &[NodeId(2)], &mut fetch)
    }

    /// Reads all values, and repairs the damaged ones with those of a machine that has all in memory.
    fn read_and_repair(&self, peer: &Machine) -> Result<Rows, LogError> {
        while let Err(Unreadable::Damaged(_)) = self.read() {
            self.repair(Some(peer))?;
        }
        Ok(self.read()?)
    }

    /// Returns the names of the files with one kind of addresses.
    fn files(&self, addresses: &Range<u64>) -> Vec<String> {
        let files = self.store.view().files;
        let files = files
            .iter()
            .filter(|it| addresses.contains(&it.span().start));
        files.map(|file| file.name()).collect()
    }

    /// Returns the names and the sizes of all files of values and of snapshots, whether the store knows them or not.
    fn listing(&self) -> BTreeMap<String, usize> {
        let names = self.disk().list().unwrap().into_iter();
        let names = names.filter(|name| name.contains("values") || name.contains("snapshot"));
        names
            .map(|name| (name.clone(), self.disk().read(&name).unwrap().len()))
            .collect()
    }
}

/// A bit in the first block of a file.
const IN_FIRST_BLOCK: u64 = 8 * 34;

/// The life of a node. It takes snapshots, lags behind and receives one, and repairs blocks.
struct Life {
    /// The machine at each index, with all values in memory.
    machines: Vec<Machine>,
    peer: Node,
    /// Whether the log has the values, so that snapshots adopt its segments.
    logs_values: bool,
}

impl Life {
    const LAST: u64 = 7;

    fn new() -> Self {
        Self {
            machines: (0..=Self::LAST).map(Machine::at).collect(),
            peer: Node::at(5),
            logs_values: false,
        }
    }

    fn with_log() -> Self {
        Self {
            logs_values: true,
            ..Self::new()
        }
    }

    /// Takes a node to its next snapshot.
    fn step(&self, node: &mut Node) -> Result<(), LogError> {
        node.machine.advance();
        if self.logs_values {
            node.log_new_values()?;
        }
        if node.machine.index == 4 {
            // The snapshot of the peer overtakes one that is in progress.
            let new = node.begin_snapshot()?;
            node.import(&self.peer)?;
            node.record()?;
            node.snapshots.end(&new)?;
        } else {
            node.snapshot()?;
        }
        if node.machine.index == 6 {
            for name in node.files(&SHARED).iter().step_by(2) {
                node.disk().flip(name, IN_FIRST_BLOCK);
            }
        }
        node.read_and_repair(&self.machines[Self::LAST as usize])?;
        node.reclaim(true)
    }

    /// Starts from a disk, which must have the state of a snapshot that is not older than the recorded one.
    fn restart(&self, disk: &SimDisk, recorded: u64) -> Result<Node, LogError> {
        let node = Node::open(disk, TINY)?;
        assert!(node.recorded >= recorded);
        if let Some(what) = node.store.damage().pop() {
            return Err(LogError::Invalid { what });
        }
        let rows = node.read_and_repair(&self.machines[Self::LAST as usize])?;
        assert_eq!(rows, self.machines[node.recorded as usize].rows());
        Ok(node)
    }

    /// Lets the disk stop at every `stride`-th of its changes. The node then starts again, takes a snapshot, and loses power once more.
    fn interrupt(&self, stride: usize) -> Result<(), LogError> {
        let empty = Node::new(TINY).disk().kill();
        for steps in (0..).step_by(stride) {
            let mut node = Node::open(&empty.kill(), TINY)?;
            node.disk().set_faults(Faults {
                power_off_after: Some(steps),
                ..Faults::default()
            });
            let error = loop {
                if node.recorded == Self::LAST {
                    return Ok(());
                }
                if let Err(error) = self.step(&mut node) {
                    break error;
                }
            };
            if !node.disk().is_off() {
                return Err(error);
            }
            let mut disks = [node.disk().crash(steps), node.disk().kill()];
            disks.rotate_left(steps as usize % 2);
            self.restart(&disks[0], node.recorded)?;
            let mut node = self.restart(&disks[1], node.recorded)?;
            if node.recorded < Self::LAST {
                self.step(&mut node)?;
            }
            self.restart(&node.disk().crash(steps), node.recorded)?;
        }
        unreachable!("a life has fewer steps")
    }
}

/// Guards P1.
#[test]
fn the_recorded_snapshot_survives_a_power_failure_at_each_step() {
    Life::new().interrupt(1).unwrap();
}

#[cfg(feature = "planted-bugs")]
#[test]
fn the_power_failures_reveal_each_planted_bug() {
    let life = Life::new();
    for bug in Bug::ALL {
        let result = planted::with(bug, || life.interrupt(7));
        assert!(result.is_err(), "{bug:?}");
    }
}

/// Guards P10.
#[test]
fn a_flipped_bit_is_reported_or_harmless_wherever_it_is() {
    let (node, peer) = (Node::at(1), Machine::at(1));
    let (mut refused, mut repaired) = (0, 0);
    let names = [node.files(&SHARED).remove(0), node.files(&LOCAL).remove(0)];
    for name in names {
        for byte in 0..node.listing()[&name] as u64 {
            let disk = node.disk().kill();
            disk.flip(&name, 8 * byte + byte % 8);
            match Node::open(&disk, TINY) {
                Ok(node) => {
                    let _ = node.read();
                    assert!(node.store.damage()[0].starts_with(&name), "{byte}");
                    assert_eq!(node.read_and_repair(&peer).unwrap(), peer.rows());
                    repaired += 1;
                }
                Err(error) => {
                    assert!(error.to_string().contains(&format!("{name} is corrupt")));
                    refused += 1;
                }
            }
        }
    }
    assert!(refused > 0 && repaired > 0);
}

#[test]
fn a_tight_disk_gets_no_copies_while_an_export_holds_the_files() {
    let mut node = Node::new(SMALL);
    (0..100).for_each(|number| node.machine.put(number, 1_000));
    node.machine.index = 1;
    node.snapshot().unwrap();
    let export = node.store.export(&meta(1), 0, &Ranges::default()).unwrap();
    // The first file becomes unused, and the others lose too little for a compaction on a disk with room.
    (0..100)
        .filter(|it| *it < 10 || it % 8 == 0)
        .for_each(|it| node.machine.remove(it));
    node.machine.index = 2;
    node.snapshot().unwrap();
    let held = node.store.bytes();
    node.reclaim(true).unwrap();
    assert_eq!(node.store.bytes(), held);
    drop(export);
    node.reclaim(true).unwrap();
    assert!(node.store.bytes() < held - 12_000);
}

#[test]
fn a_snapshot_that_keeps_no_slice_replaces_damaged_rows() {
    let mut node = Node::at(3);
    let name = node.files(&LOCAL).remove(0);
    node.disk().flip(&name, IN_FIRST_BLOCK);
    assert!(
        node.store
            .export(&meta(3), 0, &Ranges::default())
            .unwrap()
            .any(|it| it.is_err())
    );
    assert!(node.repair(None).unwrap().needs_snapshot);

    node.machine.advance();
    node.machine.has_slices = false;
    node.snapshot().unwrap();
    assert!(node.store.damage().is_empty());
    let node = Node::open(&node.disk().crash(1), TINY).unwrap();
    assert_eq!(node.read(), Ok(Machine::at(4).rows()));
}

#[test]
fn a_missing_or_truncated_file_of_rows_stops_the_start() {
    let node = Node::at(3);
    for name in node.files(&LOCAL) {
        let error_after = |damage: &dyn Fn(&SimDisk)| {
            let disk = node.disk().kill();
            damage(&disk);
            Node::open(&disk, TINY).err().unwrap().to_string()
        };
        let error = error_after(&|disk| disk.remove(&name).unwrap());
        assert!(error.contains("bytes of stored data is missing"), "{error}");
        assert!(error.contains("quorate cluster replace"), "{error}");
        for len in [0, 1, 40] {
            let error = error_after(&|disk| disk.cut(&name, len));
            assert!(error.starts_with(&format!("{name} is corrupt")), "{error}");
        }
    }
}

#[test]
fn space_and_files_follow_the_live_data_when_old_values_sit_among_dead_ones() {
    const LEN: u64 = 200;
    for per_snapshot in [1, 20] {
        let mut node = Node::new(SMALL);
        for index in 1..=80 {
            node.machine.index = index;
            let first = index * per_snapshot;
            (first..first + per_snapshot).for_each(|number| node.machine.put(number, LEN));
            (first - per_snapshot + 1..first).for_each(|number| node.machine.remove(number));
            node.snapshot().unwrap();

            let files = node.listing();
            let bytes = files.values().sum::<usize>() as u64;
            let live = node.machine.table.len() as u64 * LEN;
            assert!(bytes <= 2 * live + 4 * SMALL.file_bytes, "{bytes} {live}");
            assert!(files.len() <= 40, "{files:?}");
        }
        assert_eq!(node.read().unwrap().len() as u64, 79 + per_snapshot);

        node.machine.index += 1;
        (0..2_000).for_each(|number| node.machine.remove(number));
        node.snapshot().unwrap();
        assert_eq!((node.store.bytes(), node.listing().len()), (0, 1));
    }
}

#[test]
fn a_view_and_an_export_keep_their_files() {
    let (mut node, old) = (Node::at(2), Machine::at(2));
    let (view, expected) = (node.store.view(), node.export(0));
    let export = node.store.export(&meta(2), 0, &Ranges::default()).unwrap();
    node.machine.index += 1;
    (0..16).for_each(|number| node.machine.remove(number));
    node.snapshot().unwrap();

    assert!(old.read(node.store.view().scanner()).is_err());
    assert_eq!(old.read(view.reader()), Ok(old.rows()));
    drop(view);
    node.reclaim(false).unwrap();
    assert_eq!(Vec::from_iter(export.map(Result::unwrap)), expected);
    let gone = node.store.export(&meta(2), 0, &Ranges::default()).err();
    assert!(matches!(gone, Some(LogError::NoSnapshot { .. })));
    node.reclaim(false).unwrap();
    assert_eq!(node.listing().len(), 1);
}

/// No snapshot could succeed if the files of a failed one used the space that it needs.
#[test]
fn a_full_disk_leaves_nothing_behind() {
    type Work = fn(&mut Node, &Node) -> Result<(), LogError>;
    let snapshot: Work = |node, _| node.store_snapshot();
    let import: Work = |node, peer| node.import(peer);
    let compaction: Work = |node, _| node.store.reclaim(true).map(drop);
    let peer = Node::at(4);
    for work in [snapshot, import, compaction] {
        let mut node = Node::at(2);
        node.machine.advance();
        node.snapshot().unwrap();
        node.machine.advance();
        let before = node.listing();
        for free in (0..).step_by(16) {
            // The simulated disk frees the space of removed files here.
            node.disk().sync_dir().unwrap();
            node.disk().set_faults(Faults {
                capacity: Some(node.disk().used() + free),
                ..Faults::default()
            });
            let Err(error) = work(&mut node, &peer) else {
                assert!(free > 0);
                break;
            };
            assert!(matches!(error, LogError::Full { .. }), "{error}");
            assert_eq!(node.listing(), before, "{free} bytes were free");
        }
        node.disk().set_faults(Faults::default());
        node.snapshot().unwrap();
        assert_eq!(node.read(), Ok(Machine::at(4).rows()));
    }
}

#[test]
fn unchanged_values_and_rows_are_not_written_again() {
    let mut node = Node::new(SMALL);
    (0..200).for_each(|number| node.machine.put(number, 500));
    node.machine.index = 1;
    node.snapshot().unwrap();
    let (files, bytes) = (node.listing(), node.store.bytes());

    node.machine.put(200, 500);
    node.machine.index = 2;
    node.snapshot().unwrap();
    assert!(node.store.bytes() < bytes + 1_000);
    let kept = |name: &String| name.starts_with("snapshot") || node.listing().contains_key(name);
    assert!(files.keys().all(kept));
}

#[test]
fn a_lagging_node_receives_only_the_newer_values_and_needs_all_of_them() {
    let (node, peer) = (Node::at(2), Node::at(4));
    let (from, before) = (node.store.wanted_from(), node.listing());
    let slices = peer.export(from);
    let blocks = slices.iter().filter_map(|it| it.strip_prefix(&[VALUES]));
    let starts = blocks.map(|block| Block::decode(block).unwrap().ranges().span().start);
    assert!(starts.min() >= Some(Machine::at(2).values.end()));

    for lost in (0..slices.len()).filter(|at| !has_rows(&slices[*at])) {
        let mut import = node.store.import(meta(4), from).unwrap();
        for (_, slice) in slices.iter().enumerate().filter(|(at, _)| *at != lost) {
            import.slice(slice).unwrap();
        }
        let error = import.finish().unwrap_err().to_string();
        assert!(error.contains("some of its values are missing"), "{error}");
        assert_eq!(node.listing(), before);
    }

    // This node lacks the older values.
    let empty = Node::new(TINY);
    let mut import = empty.store.import(meta(4), from).unwrap();
    slices.iter().for_each(|it| import.slice(it).unwrap());
    assert!(matches!(import.finish(), Err(LogError::Corrupt { .. })));
}
