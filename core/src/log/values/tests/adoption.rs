//! Tests of snapshots that adopt segments of the log.

use super::*;
use crate::replica::LogEntry;

/// The sizes of production, divided by 64.
const SCALED: Sizes = Sizes {
    block_bytes: 2 << 10,
    file_bytes: 512 << 10,
    cache_bytes: 0,
    adopted_percent: 67,
};

/// The length of a large value. It is odd, so that values begin at each position of the pattern of their frame.
const LEN: u64 = 1_001;

impl Node {
    /// Writes an entry with these values to the log, at the index of the machine.
    fn log_entry(&mut self, values: &[Bytes]) -> Result<(), LogError> {
        let entry = LogEntry {
            index: LogIndex(self.machine.index),
            term: Term(1),
            kind: 0,
            data: codec::encode(&values).into(),
        };
        let hard_state = HardState {
            term: Term(1),
            vote: NodeId(0),
            commit: LogIndex(self.recorded),
        };
        self.log.write_and_sync(&[LogWrite {
            hard_state: Some(hard_state),
            entries: vec![entry],
            ..LogWrite::default()
        }])
    }

    /// Writes an entry with the values in the rows that no snapshot has stored.
    pub(super) fn log_new_values(&mut self) -> Result<(), LogError> {
        let new = self.machine.values.unwritten();
        let values = self.machine.table.iter().filter_map(|(_, value)| {
            let Value::Stored(stored) = value else {
                panic!("{value:?}");
            };
            let mut bytes = Vec::new();
            let is_new = stored.range().start >= new.from;
            let read = (&new.source).read_into(stored.range(), &mut bytes);
            (is_new && read.is_ok()).then(|| Bytes::from(bytes))
        });
        self.log_entry(&Vec::from_iter(values))
    }

    /// Returns a node whose log has one entry with 100 large values and some small ones between them, and its rows.
    fn with_backlog() -> (Self, Rows) {
        let mut node = Self::new(SCALED);
        node.machine.index = 1;
        for number in 0..125 {
            let len = if number % 5 == 2 { 20 } else { LEN };
            node.machine.put(number, len);
        }
        node.log_new_values().unwrap();
        let rows = node.machine.rows();
        (node, rows)
    }

    /// Returns a node with a snapshot at index 1 that has adopted a segment, and the names of the map and of the segment.
    fn with_tiny_adoption() -> (Self, [String; 2]) {
        let mut node = Self::new(TINY);
        node.machine.advance();
        node.log_new_values().unwrap();
        node.snapshot().unwrap();
        let names = ["-map", "-segment"].map(|suffix| node.names_with(suffix).remove(0));
        (node, names)
    }

    fn names_with(&self, suffix: &str) -> Vec<String> {
        let mut names = self.disk().list().unwrap();
        names.retain(|name| name.ends_with(suffix));
        names
    }

    fn adopted(&self) -> usize {
        self.names_with("-segment").len()
    }
}

/// Guards P1.
#[test]
fn adopted_values_survive_a_power_failure_at_each_step() {
    let life = Life::with_log();
    let mut node = Node::new(TINY);
    life.step(&mut node).unwrap();
    assert!(node.disk().stats().links > 0);
    life.interrupt(1).unwrap();
}

#[cfg(feature = "planted-bugs")]
#[test]
fn a_segment_that_leaves_the_log_too_early_is_revealed() {
    let bug = &crate::value::AdoptionBug::SegmentMoved;
    assert!(planted::with(bug, || Life::with_log().interrupt(1)).is_err());
}

#[test]
fn large_values_are_written_once_and_count_once() {
    let (mut node, rows) = Node::with_backlog();
    let logged = node.disk().stats().bytes;
    node.store_snapshot().unwrap();
    // The rows and the map weigh more than with real sizes.
    assert!(node.disk().stats().bytes < logged + logged / 4);
    let counted = node.store.bytes_with_log(&node.log.files());
    assert!((100 * LEN..=node.disk().used()).contains(&counted));

    node.record().unwrap();
    let segment = &node.names_with("-segment")[0];
    assert_eq!(node.disk().names_of(segment).len(), 1);
    let node = Node::open(&node.disk().crash(1), SCALED).unwrap();
    assert_eq!(node.read().as_ref(), Ok(&rows));
    assert!(node.store.bytes() > 100 * LEN);

    let mut peer = Node::new(SCALED);
    peer.import(&node).unwrap();
    assert_eq!((peer.read(), peer.adopted()), (Ok(rows), 0));
}

#[test]
fn the_values_are_copied_if_the_segment_is_unsuitable() {
    type Obstacle = fn(&mut Node);
    let obstacles: [(&str, Obstacle); 5] = [
        ("no hard links", |node| node.disk().forbid_links()),
        ("mostly dead", |node| {
            (0..50).for_each(|number| node.machine.remove(number));
        }),
        ("damaged", |node| {
            node.disk().flip(&names::segment(1), 8 * 50_000);
        }),
        ("unreadable", |node| {
            node.disk().refuse(&names::segment(1), true);
        }),
        ("far more values than it has", |node| {
            node.machine.put(200, SCALED.file_bytes * 2);
            node.machine.put(201, LEN);
            let last = node.machine.rows().pop_last().unwrap().1;
            node.machine.index += 1;
            node.log_entry(&[last]).unwrap();
        }),
    ];
    for (what, obstacle) in obstacles {
        let (mut node, _) = Node::with_backlog();
        obstacle(&mut node);
        let rows = node.machine.rows();
        node.snapshot().unwrap();
        assert_eq!(node.names_with("-map").len() + node.adopted(), 0, "{what}");
        assert_eq!(node.read(), Ok(rows), "{what}");
    }
}

#[test]
fn a_replaced_entry_and_equal_values_lead_to_the_right_bytes() {
    let mut node = Node::new(SCALED);
    node.machine.index = 1;
    let replaced = Bytes::from(vec![1; LEN as usize]);
    node.log_entry(&vec![replaced; 10]).unwrap();
    // The numbers of equal values differ by 256.
    for number in (0..50).chain(256..306) {
        node.machine.put(number, LEN);
    }
    // This value is longer than a block.
    node.machine.put(400, 5 * LEN);
    node.log_new_values().unwrap();
    let rows = node.machine.rows();
    node.snapshot().unwrap();
    assert_eq!((node.read(), node.adopted()), (Ok(rows), 1));
}

/// Each of these lengths could be that of a wanted value. Hashing all of them would take quadratic time.
#[test]
fn the_search_gives_up_a_frame_full_of_false_lengths() {
    for (lengths, adopted) in [(100, 1), (1_000, 0)] {
        let mut node = Node::new(SCALED);
        node.machine.index = 1;
        (0..100).for_each(|number| node.machine.put(number, LEN));
        let rows = node.machine.rows();
        let misleading = Bytes::from(codec::encode(&LEN).repeat(lengths));
        let values = std::iter::once(misleading).chain(rows.values().cloned());
        node.log_entry(&Vec::from_iter(values)).unwrap();
        node.snapshot().unwrap();
        assert_eq!((node.read(), node.adopted()), (Ok(rows), adopted));
    }
}

#[test]
fn one_old_value_does_not_keep_its_segment() {
    let (mut node, _) = Node::with_backlog();
    node.snapshot().unwrap();
    (1..125).for_each(|number| node.machine.remove(number));
    node.machine.index += 1;
    node.snapshot().unwrap();
    node.reclaim(true).unwrap();
    assert_eq!(node.names_with("-map").len() + node.adopted(), 0);
    assert!(node.store.bytes() < 2 * LEN);
    assert_eq!(node.read().unwrap().len(), 1);
}

/// Without this snapshot, the node could neither shorten its log nor receive the snapshot of a peer.
#[test]
fn a_disk_without_space_for_a_copy_adopts_the_segment() {
    let [mut node, mut in_memory] = [(); 2].map(|()| Node::with_backlog().0);
    node.snapshot().unwrap();
    node.machine.index += 1;
    for number in 200..300 {
        node.machine.put(number, LEN);
        in_memory.machine.put(number, LEN);
    }
    let rows = in_memory.machine.rows();
    node.log_new_values().unwrap();
    node.disk().set_volume(node.disk().used() + 50 * LEN);
    assert!(node.store.is_tight());
    node.snapshot().unwrap();
    assert_eq!((node.read(), node.adopted()), (Ok(rows), 2));
}

#[test]
fn a_full_disk_leaves_no_part_of_an_adoption() {
    let (mut node, rows) = Node::with_backlog();
    for free in (0..).step_by(64) {
        node.disk().sync_dir().unwrap();
        node.disk().set_faults(Faults {
            capacity: Some(node.disk().used() + free),
            ..Faults::default()
        });
        let Err(error) = node.store_snapshot() else {
            break;
        };
        assert!(matches!(error, LogError::Full { .. }), "{error}");
        assert_eq!(node.listing(), BTreeMap::new(), "{free} bytes were free");
    }
    assert_eq!((node.read(), node.adopted()), (Ok(rows), 1));
}

/// Guards P10.
#[test]
fn a_scan_finds_each_harm_to_a_map_or_a_segment_and_a_peer_repairs_it() {
    let peer = Machine::at(1);
    let flip: damage::Harm = |disk, name| {
        disk.flip(name, 8 * (disk.read(name).unwrap().len() as u64 - 20));
    };
    for name in Node::with_tiny_adoption().1 {
        for harm in [flip, damage::REMOVE, damage::REFUSE, damage::CUT] {
            let (node, _) = Node::with_tiny_adoption();
            harm(node.disk(), &name);
            assert!(node.scan().unrepaired > 0, "{name}");
            node.repair(Some(&peer)).unwrap();
            node.reclaim(false).unwrap();
            let node = Node::open(&node.disk().kill(), TINY).unwrap();
            assert_eq!((node.scan().found, node.adopted()), (0, 0), "{name}");
            assert_eq!(node.read(), Ok(peer.rows()));
        }
    }
}

#[test]
fn without_a_copy_a_flipped_bit_costs_one_value_in_a_segment_and_none_in_its_map() {
    let (intact, [map, segment]) = Node::with_tiny_adoption();
    for (name, losses_max) in [(map, 0), (segment, 1)] {
        for byte in 0..intact.listing()[&name] as u64 {
            let disk = intact.disk().kill();
            disk.flip(&name, 8 * byte + byte % 8);
            let node = Node::open(&disk, TINY).unwrap();
            node.scan();
            let foreseen = node.store.beyond_repair();
            assert_eq!(node.give_up(), foreseen, "{name} {byte}");
            assert!(node.unreadable().len() <= losses_max, "{name} {byte}");
        }
    }
}

#[test]
fn a_start_notices_a_missing_map_or_segment_and_the_segment_replaces_its_map() {
    let (intact, [map, segment]) = Node::with_tiny_adoption();
    for name in [&map, &segment] {
        let disk = intact.disk().kill();
        disk.remove(name).unwrap();
        let node = Node::open(&disk, TINY).unwrap();
        assert_eq!(node.store.damage().len(), 1, "{name}");
        assert_eq!(node.give_up().is_empty(), *name == map);
        assert_eq!(node.unreadable().is_empty(), *name == map);
    }
}

#[test]
fn the_rest_of_an_interrupted_removal_is_no_damage() {
    let (mut node, names) = Node::with_tiny_adoption();
    let view = node.store.view();
    (0..8).for_each(|number| node.machine.remove(number));
    node.machine.index += 1;
    node.snapshot().unwrap();
    for name in &names {
        let disk = node.disk().kill();
        disk.remove(name).unwrap();
        let node = Node::open(&disk, TINY).unwrap();
        assert_eq!(node.scan().found, 0);
        node.reclaim(false).unwrap();
        assert_eq!(node.names_with("-map").len() + node.adopted(), 0);
    }
    drop(view);
}

/// Returns a value that differs from `bytes`, and has the same checksum.
fn colliding(bytes: &[u8]) -> Bytes {
    let mut other = bytes.to_vec();
    // The highest bit of a word passes the multiplication unchanged, and is then rotated to bit 28.
    other[7] ^= 0x80;
    other[11] ^= 0x10;
    assert_eq!(hash::fold_bytes(0, &other), hash::fold_bytes(0, bytes));
    other.into()
}

/// Guards P10.
#[test]
fn a_value_with_the_same_checksum_never_takes_the_place_of_another() {
    let mut intact = Node::new(TINY);
    intact.machine.index = 1;
    let first = Bytes::from(vec![1; 41]);
    let values = [colliding(&first), first, vec![2; 41].into()];
    for (key, value) in (0..).zip(&values) {
        let stored = intact.machine.values.store(value.clone());
        intact.machine.table.insert(key, stored);
    }
    intact.log_entry(&values).unwrap();
    intact.snapshot().unwrap();
    let [map, segment] = ["-map", "-segment"].map(|suffix| intact.names_with(suffix).remove(0));
    let in_last_value = 8 * (intact.listing()[&segment] as u64 - 20);
    for (name, bit, lost) in [
        (segment, in_last_value, vec![2]),
        (map, IN_FIRST_BLOCK, vec![0, 1]),
    ] {
        let disk = intact.disk().kill();
        disk.flip(&name, bit);
        let node = Node::open(&disk, TINY).unwrap();
        node.give_up();
        assert_eq!(node.unreadable(), lost, "{name}");
        let mut second = Vec::new();
        let read = node.store.view().scanner().read_into(41..82, &mut second);
        assert!(read.is_err() || second == values[1], "{name}");
    }
}

#[test]
fn the_values_of_a_segment_that_cannot_be_opened_are_not_given_up_with_its_map() {
    let (intact, [map, segment]) = Node::with_tiny_adoption();
    let disk = intact.disk().kill();
    disk.remove(&map).unwrap();
    let node = Node::open(&disk, TINY).unwrap();
    disk.refuse(&segment, true);
    assert!(node.give_up().is_empty());
    disk.refuse(&segment, false);
    assert!(node.give_up().is_empty());
    assert_eq!(node.read(), Ok(Machine::at(1).rows()));
}

/// A map is stored data of machine level 4, which every later version must read.
#[test]
fn the_format_of_a_map_does_not_change() {
    let (node, [map, _]) = Node::with_tiny_adoption();
    let bytes = node.disk().read(&map).unwrap();
    assert_eq!(
        (bytes.len(), hash::fold_bytes(0, &bytes)),
        (363, 701_097_418_798_727_011)
    );
}
