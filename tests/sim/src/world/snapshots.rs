//! Writes the snapshots of nodes, and transfers them between nodes.

use super::*;
use crate::store::SIZES;
use quorate_core::log::LogError;
use quorate_core::log::values::Slices;
use quorate_core::value::slice::{TRACKED, Tracking};

/// A snapshot on its way. Its slices are read when it arrives, so the sender must keep their files until then.
pub(super) struct Transfer {
    message: RaftMessage,
    meta: SnapshotMeta,
    /// The address from which the receiver wanted the values.
    values_from: u64,
    slices: Slices,
}

impl std::fmt::Debug for Transfer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        (&self.message, self.values_from).fmt(f)
    }
}

fn keeps_slices(slice: &[u8]) -> bool {
    let tracking = slice.strip_prefix(&[TRACKED]).map(Tracking::split);
    matches!(tracking, Some(Ok((tracking, _))) if !tracking.kept.is_empty())
}

impl<P: Workload> World<P> {
    /// Asks a node for a snapshot of all that it has applied.
    pub(super) fn request_snapshot(&mut self, id: NodeId) {
        if let Some(status) = self.statuses.get(&id).filter(|it| it.applied.0 > 0) {
            let input = Input::Request {
                id: UNWATCHED,
                request: Request::Snapshot(status.applied),
                wait_until: None,
            };
            self.input(id, input);
        }
    }

    /// Writes slices at once. The end of a snapshot waits for the disk.
    pub(super) fn snapshot_job(&mut self, id: NodeId, job: SnapshotJob) {
        let Some(running) = self.running(id) else {
            return;
        };
        let written = match job {
            SnapshotJob::Begin(meta) => {
                running.store.begun = Some(meta.clone());
                let begun = running.store.snapshots.begin(meta);
                let new = running.replica.group().unwritten_values();
                if let Some(large_bytes @ 1..) = new.map(|new| new.large_bytes()) {
                    self.disk_work(id, DiskWork::Seal(large_bytes));
                }
                self.may_fail(id, values::IN_SLICES);
                begun
            }
            SnapshotJob::Slice(slice) => {
                let written = running.store.snapshots.slice(&slice);
                if keeps_slices(&slice) {
                    self.count("kept slices");
                }
                if let Some(node) = self.nodes.get_mut(&id) {
                    node.step(self.now, Input::SnapshotSliceWritten);
                }
                written
            }
            SnapshotJob::End => {
                let new = running.replica.group().unwritten_values();
                if let Some((meta, new)) = running.store.begun.clone().zip(new) {
                    self.count("snapshots");
                    // An adoption is rare, and has further steps.
                    let may_adopt = new.large_bytes() >= SIZES.block_bytes as u64;
                    let risk = if may_adopt {
                        values::IN_ADOPTION
                    } else {
                        values::AT_END
                    };
                    self.may_fail(id, risk);
                    self.disk_work(id, DiskWork::SnapshotEnd(meta, new));
                }
                Ok(())
            }
            SnapshotJob::Discard(_) => Ok(()),
        };
        match (written, self.nodes.get_mut(&id)) {
            (Err(LogError::Full { .. }), Some(node)) => node.step(self.now, Input::SnapshotFailed),
            (Err(error), _) => self.disk_failed(id, "interrupted snapshots", &error),
            (Ok(()), _) => {}
        }
    }

    pub(super) fn send_snapshot(
        &mut self,
        id: NodeId,
        to: NodeId,
        message: RaftMessage,
        meta: SnapshotMeta,
    ) {
        let values_from = self
            .running(to)
            .map_or(0, |it| it.store.values.wanted_from());
        let (Some(incarnation), Some(running)) = (
            self.nodes.get(&id).map(|node| node.incarnation),
            self.running(id),
        ) else {
            return;
        };
        let values = &running.store.values;
        let lacking = values.lacking(Some(to));
        let slices = values.export(&meta, values_from, &lacking);
        self.storage.has_sent_gaps |= !lacking.is_empty();
        let arrives = self.network.passes(id, to) && !self.rng.chance(self.faults.drop_permille);
        let at = self.now + self.rng.range(1, 50) * MS;
        let ok = slices.is_ok() && arrives;
        match slices {
            Ok(slices) if arrives => {
                self.count("snapshots sent");
                let transfer = Transfer {
                    message,
                    meta,
                    values_from,
                    slices,
                };
                let from = id;
                self.at(at, Event::Transferred { to, from, transfer });
            }
            Ok(_) | Err(LogError::NoSnapshot { .. }) => {}
            Err(error) => self.read_failed(id, &error),
        }
        self.at(
            at + MS,
            Event::TransferEnded {
                node: id,
                incarnation,
                to,
                ok,
            },
        );
    }

    pub(super) fn transferred(&mut self, to: NodeId, from: NodeId, transfer: Transfer) {
        let slices: Vec<_> = match transfer.slices.collect() {
            Ok(slices) => slices,
            Err(error) => return self.read_failed(from, &error),
        };
        self.may_fail(to, values::IN_TRANSFER);
        let Some(running) = self.running(to) else {
            return;
        };
        let wanted = (&transfer.meta, transfer.values_from);
        match running.store.import(wanted, &slices) {
            Ok(restored) => {
                P::on_event_gap(&mut self.ledger, to);
                let input = Input::SnapshotReceived {
                    from,
                    message: transfer.message,
                    restored: Box::new(restored),
                };
                self.input(to, input);
                self.reclaim_before_record(to);
            }
            Err(error) => {
                self.disk_failed(to, "interrupted transfers", &error);
                if matches!(error.downcast_ref(), Some(LogError::Full { .. })) {
                    let bytes = slices.iter().map(|slice| slice.len() as u64).sum();
                    self.enlarge_if_indispensable(to, bytes);
                }
            }
        }
    }
}
