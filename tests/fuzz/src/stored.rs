//! The stored data of a work queue: its files with payloads, its snapshots of the first and the newest machine level, and its backups.

use super::targets::{numbered, outcome, select};
use quorate_core::node::backup::Backup;
use quorate_core::replica::SnapshotMeta;
use quorate_sim::corpus::{self, Files};
use quorate_sim::store::restore;
use quorate_work_queue::machine::QueueStateMachine;
use std::io::Cursor;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// The data directory of a simulated node at the newest machine level.
pub(super) static QUEUE_FILES: LazyLock<Files> =
    LazyLock::new(|| corpus::simulated_queue().expect("a run stores a snapshot"));

/// Its snapshot, and one of version 0.1.0.
pub(super) static QUEUE_SNAPSHOTS: LazyLock<[(SnapshotMeta, Vec<Vec<u8>>); 2]> =
    LazyLock::new(|| {
        let released = corpus::read(&released("snapshot")).expect("the corpus is complete");
        [&*QUEUE_FILES, &released].map(|it| corpus::snapshot(it).expect("the data is valid"))
    });

fn released(name: &str) -> PathBuf {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("../corpus");
    corpus.join("0.1.0/work-queue").join(name)
}

pub(super) fn file_seeds() -> Vec<Vec<u8>> {
    let backup = std::fs::read(released("backup")).expect("the corpus is complete");
    numbered(QUEUE_FILES.iter().map(|(_, data)| data).chain([&backup]))
}

/// Reads a data directory in which the input replaces one file, or a backup.
pub(super) fn file(input: &[u8]) -> String {
    let (at, data) = select(input, QUEUE_FILES.len() + 1);
    if at == QUEUE_FILES.len() {
        let backup = Backup::new("it".to_owned(), Cursor::new(data.to_vec()));
        return outcome(backup.and_then(Backup::verify::<QueueStateMachine>));
    }
    let mut files = QUEUE_FILES.clone();
    files[at].1 = data.to_vec();
    outcome(corpus::scrub::<QueueStateMachine>(&files))
}

pub(super) fn snapshot_seeds() -> Vec<Vec<u8>> {
    let levels = (0..).zip(QUEUE_SNAPSHOTS.iter());
    let seeds = levels.flat_map(|(level, (_, slices))| {
        let slices = numbered(slices).into_iter();
        slices.map(move |slice| [vec![level], slice].concat())
    });
    seeds.collect()
}

/// Restores a snapshot in which the input replaces one slice.
pub(super) fn snapshot(input: &[u8]) -> String {
    let (level, input) = select(input, QUEUE_SNAPSHOTS.len());
    let (meta, mut slices) = QUEUE_SNAPSHOTS[level].clone();
    let (at, data) = select(input, slices.len());
    slices[at] = data.to_vec();
    outcome(restore::<QueueStateMachine>(&meta, &slices))
}
