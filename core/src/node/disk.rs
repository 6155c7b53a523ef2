//! The threads that write to the disk. The log and the snapshots have separate threads, so that writing a large
//! snapshot does not delay acknowledgements.

use super::StartError;
use super::driver::{Driver, DriverInput};
use super::mailbox::Mailbox;
use crate::log::{Disk, Log, LogError, SnapshotReader, SnapshotWriter};
use crate::machine::StateMachine;
use crate::replica::{Input, LogWrite, RestoredState, SnapshotJob, SnapshotMeta, SnapshotRestore};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The pause before a write is retried on a full disk.
const FULL_PAUSE: Duration = Duration::from_millis(200);

/// The interval at which the free space is checked while the disk is nearly full.
const SPACE_INTERVAL: Duration = Duration::from_secs(1);

/// A write for the log thread, with its *ticket*: the number by which the thread reports to the replica that the write is done.
pub(super) type DiskJob = (u64, LogWrite);

/// Writes to the log until the mailbox is closed, then closes the log. All writes that are waiting share one sync and one
/// notification.
pub(super) fn run_log<M: StateMachine, D: Disk>(
    mut log: Log<D>,
    jobs: &Mailbox<DiskJob>,
    driver: &Mailbox<DriverInput<M>>,
) {
    let mut waiting = Vec::new();
    let mut is_nearly_full = false;
    let size = metrics::gauge!("quorate_log_size_bytes");
    size.set(log.bytes() as f64);
    let full_total = metrics::counter!("quorate_log_full_total");
    // While the disk is nearly full, writes may stop. The thread then wakes up regularly to check the free space.
    while jobs.take(&mut waiting, is_nearly_full.then_some(SPACE_INTERVAL)) {
        if !waiting.is_empty() {
            match write(&mut log, &mut waiting, jobs) {
                Ok(ticket) => driver.push(DriverInput::Input(Input::Persisted { ticket })),
                Err(error) => return driver.push(DriverInput::Fatal(error.to_string())),
            }
            size.set(log.bytes() as f64);
        }
        if log.is_nearly_full() != is_nearly_full {
            is_nearly_full = !is_nearly_full;
            driver.push(DriverInput::Input(Input::DiskNearlyFull(is_nearly_full)));
            if is_nearly_full {
                tracing::error!(
                    "the disk is nearly full; this node accepts no new requests; free space in the data directory"
                );
            } else {
                tracing::info!("the disk has space again");
            }
        }
        full_total.increment(u64::from(is_nearly_full));
    }
    if let Err(error) = log.close() {
        tracing::warn!(%error, "the log was not closed cleanly; the next start recovers it as after a crash");
    }
}

/// Writes and syncs the jobs. Returns the ticket of the last one.
fn write<D: Disk>(
    log: &mut Log<D>,
    waiting: &mut Vec<DiskJob>,
    jobs: &Mailbox<DiskJob>,
) -> Result<u64, LogError> {
    let mut last = 0;
    let mut entries = 0;
    for (ticket, write) in waiting.drain(..) {
        entries += write.entries.len();
        log.append(&write)?;
        last = ticket;
    }
    sync(log, jobs)?;
    metrics::counter!("quorate_log_writes_total").increment(1);
    metrics::counter!("quorate_log_entries_total")
        .increment(u64::try_from(entries).unwrap_or(u64::MAX));
    Ok(last)
}

/// Syncs the log. If the disk is full, it retries until there is space. Meanwhile, nothing is acknowledged. The replica notices
/// that its write does not complete, steps down, and reports that it is not ready.
fn sync<D: Disk>(log: &mut Log<D>, jobs: &Mailbox<DiskJob>) -> Result<(), LogError> {
    let mut is_full = false;
    let begin = Instant::now();
    loop {
        match log.sync() {
            Err(LogError::Full { what }) if !jobs.is_closed() => {
                if !is_full {
                    tracing::error!(
                        what,
                        "the disk is full; nothing is acknowledged until there is space; free space in the data directory"
                    );
                    is_full = true;
                }
                metrics::counter!("quorate_log_full_total").increment(1);
                std::thread::sleep(FULL_PAUSE);
            }
            result => {
                if is_full && result.is_ok() {
                    tracing::info!("the disk has space again");
                }
                metrics::counter!("quorate_log_syncs_total").increment(1);
                metrics::histogram!("quorate_log_sync_seconds").record(begin.elapsed());
                return result;
            }
        }
    }
}

/// Writes snapshots until the mailbox is closed.
pub(super) fn run_snapshots<M: StateMachine, D: Disk>(
    disk: &D,
    jobs: &Mailbox<SnapshotJob>,
    driver: &Mailbox<DriverInput<M>>,
) {
    let mut waiting = Vec::new();
    let mut current = None;
    while jobs.take(&mut waiting, None) {
        for job in waiting.drain(..) {
            if let Err(error) = write_snapshot(disk, &mut current, job, driver) {
                return driver.push(DriverInput::Fatal(error.to_string()));
            }
        }
    }
}

/// Returns a function that executes the queued jobs of both threads, for a node in virtual time.
pub(super) fn without_threads<M: StateMachine, D: Disk>(
    mut log: Log<D>,
    disk: D,
    driver: &Driver<M>,
) -> impl FnMut() + use<M, D> {
    let (writes, snapshots) = (Arc::clone(&driver.disk), Arc::clone(&driver.snapshots));
    let driver = Arc::clone(&driver.mailbox);
    let mut current = None;
    move || {
        let fatal = |error: LogError| DriverInput::Fatal(error.to_string());
        let (mut waiting, mut jobs) = (Vec::new(), Vec::new());
        writes.take(&mut waiting, Some(Duration::ZERO));
        if !waiting.is_empty() {
            let persisted = |ticket| DriverInput::Input(Input::Persisted { ticket });
            driver.push(write(&mut log, &mut waiting, &writes).map_or_else(fatal, persisted));
        }
        snapshots.take(&mut jobs, Some(Duration::ZERO));
        for job in jobs {
            if let Err(error) = write_snapshot(&disk, &mut current, job, &driver) {
                return driver.push(fatal(error));
            }
        }
    }
}

/// A snapshot that is being written.
struct OpenSnapshot<D: Disk> {
    writer: SnapshotWriter<D>,
    begin: Instant,
    bytes: usize,
}

/// Executes one job for the snapshot that is being written, `current`. Returns only fatal errors.
fn write_snapshot<M: StateMachine, D: Disk>(
    disk: &D,
    current: &mut Option<OpenSnapshot<D>>,
    job: SnapshotJob,
    driver: &Mailbox<DriverInput<M>>,
) -> Result<(), LogError> {
    let result = match job {
        SnapshotJob::Begin(meta) => {
            let (begin, bytes) = (Instant::now(), 0);
            let writer = SnapshotWriter::begin(disk.clone(), meta);
            writer.map(|writer| {
                *current = Some(OpenSnapshot {
                    writer,
                    begin,
                    bytes,
                });
            })
        }
        SnapshotJob::Slice(slice) => {
            let written = current.as_mut().map_or(Ok(()), |open| {
                open.bytes += slice.len();
                open.writer.slice(&slice)
            });
            driver.push(DriverInput::Input(Input::SnapshotSliceWritten));
            written
        }
        SnapshotJob::Discard(state) => {
            drop(state);
            Ok(())
        }
        SnapshotJob::End => match current.take() {
            None => Ok(()),
            Some(open) => open.writer.finish().map(|meta| {
                metrics::histogram!("quorate_snapshot_seconds").record(open.begin.elapsed());
                metrics::gauge!("quorate_snapshot_size_bytes").set(open.bytes as f64);
                tracing::info!(index = meta.index.0, "snapshot stored");
                driver.push(DriverInput::Input(Input::SnapshotStored(meta)));
            }),
        },
    };
    if let Err(error) = result {
        *current = None;
        if error.is_fatal() {
            return Err(error);
        }
        metrics::counter!("quorate_snapshot_failures_total").increment(1);
        tracing::error!(%error, "cannot store a snapshot; retrying later");
        driver.push(DriverInput::Input(Input::SnapshotFailed));
    }
    Ok(())
}

/// Restores the snapshot from which a node starts.
pub(super) fn restore<M: StateMachine, D: Disk>(
    disk: &D,
    meta: SnapshotMeta,
    memory_bytes: u64,
) -> Result<RestoredState<M>, StartError> {
    let slices = SnapshotReader::open_lazily(disk, &meta)?;
    let mut restore = SnapshotRestore::new(meta);
    for slice in slices {
        restore.slice(&slice?)?;
        restore
            .check_memory(memory_bytes)
            .map_err(StartError::Config)?;
    }
    Ok(restore.finish()?)
}

pub(super) fn spawn(
    name: &str,
    work: impl FnOnce() + Send + 'static,
) -> Result<std::thread::JoinHandle<()>, StartError> {
    std::thread::Builder::new()
        .name(name.to_owned())
        .spawn(work)
        .map_err(StartError::Thread)
}
