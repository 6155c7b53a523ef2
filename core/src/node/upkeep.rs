//! The background work on the files of values: a thread reclaims their space and measures the disk, and a task repairs them.

use super::any_disk::AnyDisk;
use super::driver::DriverInput;
use super::handle::{Node, Shared};
use super::mailbox::Mailbox;
use crate::log::values::{Damage, ValueFiles};
use crate::log::{Disk as _, LogError};
use crate::machine::StateMachine;
use crate::replica::Control;
use crate::standalone::REPLACE_NODE;
use crate::types::Principal;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The time between two measurements of the free space, and between two searches for work.
const INTERVAL: Duration = Duration::from_millis(200);

/// The pause after a compaction has found the disk full.
const FULL_PAUSE: Duration = Duration::from_secs(2);

/// A disk is tight if its free space is below its size divided by this number, and below the size of its values.
const TIGHT_SHARE: u64 = 3;

/// The time for which responses wait for a repair before the node stops.
const REPAIR_MAX: Duration = Duration::from_secs(20);

/// The time between the snapshots that are requested while a response waits for a repair.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(4);

/// Reclaims space until `stop` is closed.
pub(super) fn run_reclaim<M: StateMachine>(
    files: &ValueFiles<AnyDisk>,
    stop: &Mailbox<()>,
    driver: &Mailbox<DriverInput<M>>,
) {
    let mut pause = Duration::ZERO;
    while stop.take(&mut Vec::new(), Some(pause)) {
        let (space, bytes) = (files.disk().space(), files.bytes());
        metrics::gauge!("quorate_values_disk_bytes").set(bytes as f64);
        if let Some(space) = space {
            // If the mailbox is full, the next measurement replaces this one.
            let _ = driver.offer(DriverInput::Space(None, space));
        }
        let is_tight =
            space.is_some_and(|it| it.free_bytes < bytes.min(it.total_bytes / TIGHT_SHARE));
        pause = match files.reclaim(is_tight) {
            Ok(true) => Duration::ZERO,
            Ok(false) => INTERVAL,
            Err(LogError::Full { .. }) => FULL_PAUSE,
            Err(error) => return driver.push(DriverInput::Fatal(error.to_string())),
        };
    }
}

/// Repairs damaged blocks with the bytes of other members. Stops the node if a response waits for a block that none of them
/// provides.
pub(super) async fn repair<M: StateMachine>(shared: Arc<Shared<M>>, files: ValueFiles<AnyDisk>) {
    // The time of the first failure and the number of requested snapshots for each block. Both begin again when a response waits.
    let mut failing = BTreeMap::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let earlier = std::mem::take(&mut failing);
        for damage in files.damage() {
            let (store, block) = (files.clone(), damage.clone());
            let checked = shared
                .tasks
                .spawn_blocking(move || store.is_intact_again(&block));
            if checked.await.unwrap_or(false)
                || (!damage.has_rows() && fetch(&shared, &files, &damage).await)
            {
                continue;
            }
            let key = (damage.what.clone(), damage.is_urgent);
            let (since, requests) = earlier.get(&key).copied().unwrap_or((Instant::now(), 0));
            // The other members can reclaim more of the block after each snapshot of this node.
            let is_due = requests == 0
                || (damage.is_urgent && since.elapsed() >= SNAPSHOT_INTERVAL * requests);
            if is_due {
                request_snapshot(&shared);
            }
            failing.insert(key, (since, requests + u32::from(is_due)));
            let is_alone = shared.peers.members().all.len() == 1;
            if damage.is_urgent && (is_alone || since.elapsed() >= REPAIR_MAX) {
                let remedy = if is_alone {
                    "restore a backup"
                } else {
                    REPLACE_NODE
                };
                let reason = format!(
                    "{}, and no other node has provided a copy; {remedy}",
                    damage.what
                );
                return shared.mailbox.push(DriverInput::Fatal(reason));
            }
        }
    }
}

/// Causes a snapshot, which needs none of the damaged rows, and no value that the other members have reclaimed. It must have a new
/// index, so this also logs an entry without an effect.
fn request_snapshot<M: StateMachine>(shared: &Arc<Shared<M>>) {
    shared.mailbox.push(DriverInput::WantSnapshot);
    let node = Node::internal(shared);
    shared.spawn(async move {
        let (own, nothing) = (
            Principal("_repair".into()),
            Control::RaiseCounter { at_least: 0 },
        );
        // If this fails, the next leader logs an entry.
        let _ = node.control(&own, nothing, REPAIR_MAX).await;
    });
}

/// Returns whether a block was replaced.
async fn fetch<M: StateMachine>(
    shared: &Shared<M>,
    files: &ValueFiles<AnyDisk>,
    damage: &Damage,
) -> bool {
    let Some(block) = shared.peers.fetch_values(&damage.wanted).await else {
        return false;
    };
    let (files, own) = (files.clone(), damage.clone());
    match shared
        .tasks
        .spawn_blocking(move || files.repair(&own, &block))
        .await
    {
        Ok(Ok(())) => {
            tracing::info!(
                what = damage.what,
                "repaired stored data with the copy of another node"
            );
            true
        }
        Ok(Err(error)) => {
            tracing::warn!(%error, "cannot repair stored data; retrying");
            false
        }
        Err(_) => false,
    }
}
