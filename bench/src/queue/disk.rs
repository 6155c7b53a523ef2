//! Relates what the servers write while jobs are enqueued to the payloads, and to the rate that the disk has by itself.

use crate::{DiskUse, Phase, temp_dir};
use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;
use std::time::Instant;

/// The size of a write of the probe, which is that of a full log entry.
const WRITE_BYTES: usize = 1 << 20;
/// The limit on the writes to one file of the probe.
const WRITES_MAX: u64 = 256;

/// Returns the figures for a phase in which `nodes` servers have written `written_bytes` below `dir`. There are none for empty
/// payloads, or if the system has counted no write, as in a file system in memory.
pub(super) fn measure(
    enqueue: &Phase,
    payload_bytes: u32,
    (nodes, written_bytes): (u32, u64),
    dir: Option<&Path>,
) -> io::Result<Option<DiskUse>> {
    let replicated_bytes = enqueue.jobs * u64::from(payload_bytes) * u64::from(nodes);
    if replicated_bytes == 0 || written_bytes == 0 {
        return Ok(None);
    }
    let writes = (written_bytes / u64::from(nodes)).div_ceil(WRITE_BYTES as u64);
    Ok(Some(DiskUse {
        written_per_byte: written_bytes as f64 / replicated_bytes as f64,
        bytes_per_second: written_bytes as f64 / enqueue.seconds,
        synced_bytes_per_second: probe(dir, nodes, writes.min(WRITES_MAX))?,
    }))
}

/// Appends to several files at the same time, and syncs each write. Returns the bytes per second.
fn probe(dir: Option<&Path>, files: u32, writes: u64) -> io::Result<f64> {
    let dir = temp_dir(dir, "quorate-bench-")?;
    let block = Vec::from_iter(rand::random_iter::<u8>().take(WRITE_BYTES));
    let fill = |number: u32| {
        let mut file = File::create(dir.path().join(number.to_string()))?;
        (0..writes).try_for_each(|_| {
            file.write_all(&block)?;
            quorate_core::system::sync_data(&file)
        })
    };
    let start = Instant::now();
    std::thread::scope(|scope| {
        let threads = Vec::from_iter((0..files).map(|number| scope.spawn(move || fill(number))));
        let mut results = threads.into_iter().map(std::thread::ScopedJoinHandle::join);
        results.try_for_each(|it| it.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })?;
    let bytes = u64::from(files) * writes * WRITE_BYTES as u64;
    Ok(bytes as f64 / start.elapsed().as_secs_f64())
}
