//! The disks of a run with [`Workload::HAS_BAD_DISKS`]. They have different and small sizes, and one of them damages files of each
//! kind. Its node may refuse to start. If it runs, it must find and repair all damage.

use super::*;
use quorate_core::log::DiskFile as _;

/// The sizes of the volumes in KiB.
const VOLUME_KIB: &[u64] = &[256, 256, 320, 1_024];

/// The probability per mille that damage affects a file of values. Each other kind must be repaired before the next start.
const VALUES_PERMILLE: u64 = 700;

impl<P: Workload> World<P> {
    pub(super) fn new_disk(&mut self, id: NodeId) -> SimDisk {
        let disk = SimDisk::new();
        if self.storage.without_links == Some(id) {
            disk.forbid_links();
        }
        if P::HAS_BAD_DISKS {
            // Without the node that may be ruined, the others must be able to store all that a majority has accepted.
            let sizes = &VOLUME_KIB[..if self.may_be_ruined(id) {
                1
            } else {
                VOLUME_KIB.len()
            }];
            disk.set_volume(self.rng.pick(sizes) << 10);
        }
        disk
    }

    /// Whether a node may stop, or refuse to start.
    pub(super) fn may_be_ruined(&self, id: NodeId) -> bool {
        P::HAS_BAD_DISKS && self.storage.rotting == Some(id)
    }

    /// Follows the manual if a node is ruined, and another one has less free space than the snapshot that it must receive. That node
    /// frees its old data only afterwards, and no majority is left that could remove jobs, so an operator enlarges its volume.
    pub(super) fn enlarge_if_indispensable(&mut self, id: NodeId, snapshot_bytes: u64) {
        let is_ruined = |node: &SimNode<P::Machine>| {
            self.may_be_ruined(node.id) && node.running.is_none() && Self::refusal(node).is_some()
        };
        if self.winding_down
            && self.nodes.values().any(is_ruined)
            && let Some(disk) = self.nodes.get(&id).map(|node| &node.disk)
            && let Some(space) = disk.space()
            && space.free_bytes < snapshot_bytes
        {
            disk.set_volume(2 * space.total_bytes);
            self.count("enlarged volumes");
        }
    }

    /// Measures the disk of a node, and checks one of its files.
    pub(super) fn examine_disk(&mut self, id: NodeId) {
        let choice = self.rng.draw() as usize;
        let Some(RunningNode { replica, store, .. }) = self.running(id) else {
            return;
        };
        let (values, log) = (&store.values, store.log.files());
        let checks = values.checks(Some(&log));
        values.check(&checks[choice % checks.len()]);
        let (disk, used_bytes) = (values.disk(), values.bytes_with_log(&log));
        store.space = disk
            .space()
            .and_then(|it| replica.group().space_report(it, used_bytes));
        let is_nearly_full = disk.is_nearly_full();
        self.pass_space(id, id);
        self.input(id, Input::DiskNearlyFull(is_nearly_full));
    }

    /// Passes the last measurement of a node to a replica.
    pub(super) fn pass_space(&mut self, from: NodeId, to: NodeId) {
        let sender = self.nodes.get(&from).and_then(|it| it.running.as_ref());
        if let Some(report) = sender.and_then(|it| it.store.space)
            && let Some(receiver) = self.running(to)
        {
            receiver.replica.report_space(from, report);
        }
    }

    /// Damages a complete file in any way.
    pub(super) fn damage_file(&mut self, disk: &SimDisk) {
        let is_of_values = self.rng.chance(VALUES_PERMILLE);
        let mut names = disk.list().unwrap_or_default();
        // The loss of the file `doubt` would hide the loss of entries, which no node can notice.
        names.retain(|it| {
            it.starts_with("values-") == is_of_values && !it.contains('.') && it != "doubt"
        });
        let name = names.get(self.rng.below(names.len() as u64) as usize);
        let Some((name, size @ 1..)) = name.and_then(|it| Some((it, disk.open(it).ok()?.size())))
        else {
            return;
        };
        match self.rng.below(4) {
            0 => {
                disk.refuse(name, true);
                self.count("refused files");
            }
            1 if disk.remove(name).is_ok() => self.count("missing files"),
            2 if is_of_values => {
                disk.cut(name, self.rng.below(size));
                self.count("truncated files");
            }
            _ => {
                disk.flip(name, self.rng.below(8 * size));
                self.count("flipped bits");
            }
        }
    }

    /// Returns what keeps a running node from following the leader, or from starting again.
    pub(super) fn disk_problem(&self, node: &SimNode<P::Machine>) -> Option<String> {
        let store = &node.running.as_ref()?.store;
        for check in store.values.checks(Some(&store.log.files())) {
            store.values.check(&check);
        }
        let machine = node.running.as_ref()?.replica.group().machine();
        let is_behind = !P::is_settled(machine);
        let applied = self.statuses.get(&node.id)?.applied;
        let problem = is_behind.then(|| format!("it has not reached the final state at {applied}"));
        problem
            .or_else(|| store.values.damage().pop())
            .or_else(|| Self::refusal(node))
    }

    /// Returns why a node would not start from its disk.
    fn refusal(node: &SimNode<P::Machine>) -> Option<String> {
        let opened = Store::open::<P::Machine>(&node.disk.kill(), node.id, node.adoption);
        Some(opened.err()?.to_string())
    }
}
