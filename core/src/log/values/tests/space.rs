//! Tests of snapshots on a disk that is nearly full.

use super::*;

impl Node {
    /// Returns a node whose snapshot at index 1 has 200 values of 500 bytes.
    fn with_many_values() -> Self {
        let mut node = Self::new(SMALL);
        (0..200).for_each(|number| node.machine.put(number, 500));
        node.machine.index = 1;
        node.snapshot().unwrap();
        node
    }

    /// Adds a foreign file, which raises the size of the volume and therefore of its reserves.
    fn add_other_file(&self, bytes: usize) {
        let mut file = self.disk().create("other").unwrap();
        file.append(&vec![0; bytes]).unwrap();
    }

    fn leave_free(&self, bytes: u64) {
        self.disk().sync_dir().unwrap();
        self.disk().set_volume(self.disk().used() + bytes);
    }
}

#[test]
fn a_snapshot_that_barely_fits_can_be_recorded() {
    let peer = Node::at(4);
    for is_received in [false, true] {
        let mut node = Node::at(3);
        node.machine.advance();
        node.add_other_file(256 << 10);
        for free in (0..).step_by(16) {
            node.leave_free(free);
            let stored = if is_received {
                node.import(&peer)
            } else {
                node.store_snapshot()
            };
            if stored.is_ok() {
                break;
            }
        }
        node.record().unwrap();
        assert_eq!(node.read(), Ok(Machine::at(4).rows()));
    }
}

#[test]
fn a_received_snapshot_that_was_not_installed_leaves_its_space_to_the_next_one() {
    let (mut node, peer) = (Node::at(2), Node::at(3));
    let (before, own) = (node.store.bytes(), std::mem::take(&mut node.machine));
    node.import(&peer).unwrap();
    node.machine = own;
    (0..2).for_each(|_| node.machine.advance());
    node.begin_snapshot().unwrap();
    assert_eq!(node.store.bytes(), before);
    node.snapshot().unwrap();
    assert_eq!(node.read(), Ok(Machine::at(4).rows()));
}

/// Guards P11.
#[test]
fn the_last_unit_of_space_is_enough_for_a_received_snapshot_that_frees_the_disk() {
    let [mut node, mut peer] = [(); 2].map(|()| Node::with_many_values());
    (0..200).for_each(|number| peer.machine.remove(number));
    peer.machine.put(200, 10);
    peer.machine.index += 1;
    peer.snapshot().unwrap();

    node.leave_free(1_500);
    assert!(node.disk().space().unwrap().unit() > 1_500);
    node.import(&peer).unwrap();
    node.record().unwrap();
    assert_eq!(node.read(), peer.read());
    assert!(node.disk().space().unwrap().free_bytes > 100_000);
}

#[test]
fn the_last_unit_stays_free_if_only_a_compaction_could_free_the_old_data() {
    let [mut node, mut peer] = [(); 2].map(|()| Node::with_many_values());
    let removed = (0..200).filter(|number| number % 4 != 3);
    removed.for_each(|number| peer.machine.remove(number));
    peer.machine.put(200, 1_000);
    peer.machine.index += 1;
    peer.snapshot().unwrap();

    // The rows of the old snapshot would be removed whole.
    let rows: u64 = node
        .files(&LOCAL)
        .iter()
        .map(|name| node.listing()[name] as u64)
        .sum();
    node.add_other_file(128 * rows as usize);
    node.leave_free(rows + 2_500);
    let refusal = node.import(&peer).unwrap_err().to_string();
    assert!(refusal.contains("this node lacks"), "{refusal}");
}

/// The files of the values are larger than the values.
#[test]
fn a_received_snapshot_that_barely_fits_leaves_the_reserve() {
    let (mut node, peer) = (Node::new(SMALL), Node::with_many_values());
    for free in (100_000..).step_by(256) {
        node.leave_free(free);
        if node.import(&peer).is_ok() {
            break;
        }
    }
    node.record().unwrap();
    let space = node.disk().space().unwrap();
    assert!(space.free_bytes > 4 * space.unit(), "{space:?}");
}
