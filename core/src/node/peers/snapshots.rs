//! Sends and receives snapshots. Each transfer has a separate connection. The sender writes the raft message, the *slices*
//! (parts) of the snapshot, and the number of slices. The receiver responds with the result. If the state has values, the
//! receiver first reports which of them it has, so that a member that has lagged behind receives only the newer ones.

use super::hello::Dialer;
use super::link::Link;
use crate::log::Disk;
use crate::log::values::ValueFiles;
use crate::machine::StateMachine;
use crate::node::driver::DriverInput;
use crate::node::handle::Shared;
use crate::replica::{Input, RestoredState, SnapshotMeta, SnapshotRestore, snapshot_meta};
use crate::types::NodeId;
use crate::value::slice::has_rows;
use bytes::Bytes;
use futures::{FutureExt as _, Stream, StreamExt as _, stream};
use quorate_proto::peer::{Purpose, RaftMessage, SnapshotChunk, SnapshotResult, SnapshotWanted};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};
use tokio_util::task::TaskTracker;

/// The limit on the time between two slices of a snapshot. The sender verifies its whole file before it sends the first one.
const SLICE_WAIT_MAX: Duration = Duration::from_secs(60);

/// The pause of a receiver whose disk is full or fails, before it responds. The leader then begins again.
const NOT_STORED_PAUSE: Duration = Duration::from_secs(2);

/// A snapshot that must be sent.
#[derive(Debug)]
pub(super) struct OutgoingSnapshot {
    pub(super) message: RaftMessage,
    pub(super) meta: SnapshotMeta,
}

/// Sends the snapshots in the queue, and reports the result of each to the driver.
pub(super) async fn send<M: StateMachine, D: Disk>(
    shared: Arc<Shared<M>>,
    dialer: Dialer,
    files: ValueFiles<D>,
    mut queue: mpsc::Receiver<OutgoingSnapshot>,
) {
    let peer = dialer.peer;
    let mut next = queue.recv().await;
    while let Some(snapshot) = next {
        let sending = send_one::<M, D>(&dialer, snapshot, files.clone(), &shared.tasks);
        tokio::select! {
            biased;
            // A newer snapshot cancels the current transfer without a report. Raft requests another snapshot only after it has
            // discarded the first one, for example in a new term, and would mistake the result of the first for that of the
            // second.
            newer = queue.recv() => next = newer,
            result = sending => {
                match &result {
                    Ok(slices) => tracing::info!(%peer, slices, "snapshot sent"),
                    Err(error) => tracing::warn!(%peer, error, "cannot send the snapshot; retrying later"),
                }
                let sent = Input::SnapshotSent { to: peer, ok: result.is_ok() };
                shared.mailbox.push(DriverInput::Input(sent));
                next = queue.recv().await;
            }
        }
    }
}

fn has_values<M: StateMachine>(meta: &SnapshotMeta) -> bool {
    M::VALUES_LEVEL.is_some_and(|first| meta.level >= first)
}

async fn send_one<M: StateMachine, D: Disk>(
    dialer: &Dialer,
    OutgoingSnapshot { message, meta }: OutgoingSnapshot,
    files: ValueFiles<D>,
    tasks: &TaskTracker,
) -> Result<u64, String> {
    let (mut link, _) = dialer.connect(Purpose::Snapshot).await?;
    let Link { reader, writer } = &mut link;
    // The disk of the peer may be slow.
    writer.stall_max = SLICE_WAIT_MAX;
    writer.send(message).await?;
    let SnapshotWanted { values_from } = match has_values::<M>(&meta) {
        true => reader.next().await?,
        false => SnapshotWanted::default(),
    };
    let lacking = files.lacking(Some(dialer.peer));
    let (chunks, mut receiver) = mpsc::channel::<SnapshotChunk>(4);
    let reading = tasks.spawn_blocking(move || -> Result<u64, String> {
        let send = |chunk| {
            let sent = chunks.blocking_send(chunk);
            sent.map_err(|_| "the transfer was interrupted".to_owned())
        };
        let mut slices = 0;
        for slice in files
            .export(&meta, values_from, &lacking)
            .map_err(|error| error.to_string())?
        {
            let slice = slice.map_err(|error| error.to_string())?;
            slices += 1;
            send(SnapshotChunk {
                crc32: crc32fast::hash(&slice),
                slice: slice.into(),
                ..SnapshotChunk::default()
            })?;
        }
        send(SnapshotChunk {
            slices_total: slices,
            ..SnapshotChunk::default()
        })?;
        Ok(slices)
    });
    let sending = async {
        writer
            .send_all(stream::poll_fn(|context| receiver.poll_recv(context)))
            .await?;
        reading.await.map_err(|error| error.to_string())?
    };
    let stored = async {
        let SnapshotResult { error } = reader.next().await?;
        error.map_or(Ok(()), Err)
    };
    let ((), slices) = futures::try_join!(stored, sending)?;
    Ok(slices)
}

/// Receives a snapshot from a member, and passes it to the driver together with a permit from `receiving`, which allows one
/// snapshot at a time.
pub(super) async fn receive<M: StateMachine, D: Disk>(
    shared: &Shared<M>,
    from: NodeId,
    files: ValueFiles<D>,
    receiving: &Arc<Semaphore>,
    mut link: Link,
) {
    let Ok(message) = link.reader.next::<RaftMessage>().await else {
        return;
    };
    let meta = message.snapshot.as_ref().and_then(snapshot_meta);
    let values_from = files.wanted_from();
    if meta.as_ref().is_some_and(has_values::<M>)
        && link
            .writer
            .send(SnapshotWanted { values_from })
            .await
            .is_err()
    {
        return;
    }
    let reader = &mut link.reader;
    let storing = async {
        let meta = meta.ok_or_else(|| "the snapshot has no valid header".to_owned())?;
        let permit = Arc::clone(receiving).acquire_owned().await;
        let permit = permit.map_err(|error| error.to_string())?;
        let memory_bytes = shared.peers.membership().borrow().memory_bytes;
        let chunks = stream::unfold(reader, |reader| async {
            Some((reader.next().await, reader))
        });
        let restored = Box::new(
            store(
                &shared.tasks,
                files,
                (meta, values_from),
                memory_bytes,
                chunks.boxed(),
            )
            .await?,
        );
        let input = Input::SnapshotReceived {
            from,
            message,
            restored,
        };
        shared.mailbox.push(DriverInput::Snapshot { input, permit });
        Ok(())
    };
    let result = async {
        let failure: Option<ReceiveError> = storing.await.err();
        let error = failure.as_ref().map(ToString::to_string);
        if let Some(ReceiveError::NotStored(_)) = failure {
            tracing::warn!(error, "this node cannot catch up with the leader");
            tokio::time::sleep(NOT_STORED_PAUSE).await;
        }
        SnapshotResult { error }
    };
    // `send_all` sends keepalives until the result is ready. If it fails, the leader sends the snapshot again.
    let _ = link.writer.send_all(result.boxed().into_stream()).await;
    link.close().await;
}

/// Stores and restores the slices of a snapshot. Another thread processes each slice when it arrives, so that memory
/// contains only a few of them.
async fn store<M: StateMachine, D: Disk>(
    tasks: &TaskTracker,
    files: ValueFiles<D>,
    (meta, values_from): (SnapshotMeta, u64),
    memory_bytes: u64,
    mut chunks: impl Stream<Item = Result<SnapshotChunk, String>> + Unpin,
) -> Result<RestoredState<M>, ReceiveError> {
    let (slices, mut received) = mpsc::channel::<Bytes>(1);
    let storing = tasks.spawn_blocking(move || {
        let mut file = files
            .import(meta.clone(), values_from)
            .map_err(not_stored)?;
        let mut restore = SnapshotRestore::<M>::new(meta);
        // An empty slice ends the snapshot.
        loop {
            let slice = received.blocking_recv();
            let slice = slice.ok_or_else(|| "the snapshot is incomplete".to_owned())?;
            if slice.is_empty() {
                break;
            }
            file.slice(&slice).map_err(not_stored)?;
            if has_rows(&slice) {
                restore.slice(&slice).map_err(not_restored)?;
            }
            restore.check_memory(memory_bytes).inspect_err(|reason| {
                tracing::error!(reason, "rejected a snapshot from the leader");
            })?;
        }
        let restored = restore.finish().map_err(not_restored)?;
        file.finish().map_err(not_stored)?;
        Ok::<_, ReceiveError>(restored)
    });
    let receiving = async {
        let mut count = 0;
        loop {
            let chunk = tokio::time::timeout(SLICE_WAIT_MAX, chunks.next())
                .await
                .map_err(|_| "the next slice took too long".to_owned())?
                .ok_or_else(|| "the snapshot is incomplete".to_owned())??;
            let is_last = chunk.slices_total > 0 || chunk.slice.is_empty();
            if is_last && chunk.slices_total != count {
                return Err("the snapshot is incomplete".to_owned());
            }
            if !is_last && crc32fast::hash(&chunk.slice) != chunk.crc32 {
                return Err("a slice of the snapshot is damaged".to_owned());
            }
            count += 1;
            // Fails if the slice cannot be stored.
            let sent = slices.send(chunk.slice).await;
            if is_last || sent.is_err() {
                return Ok(());
            }
        }
    };
    let received = receiving.await;
    drop(slices);
    let restored = storing.await;
    received?;
    restored.map_err(|error| error.to_string())?
}

/// Why a snapshot from the leader was not accepted.
#[derive(Debug, thiserror::Error)]
enum ReceiveError {
    /// The disk of this node has failed, so another transfer would fail too.
    #[error("the snapshot cannot be stored: {0}")]
    NotStored(String),
    #[error("{0}")]
    Other(String),
}

impl From<String> for ReceiveError {
    fn from(problem: String) -> Self {
        Self::Other(problem)
    }
}

fn not_stored(error: impl Display) -> ReceiveError {
    ReceiveError::NotStored(error.to_string())
}

fn not_restored(error: impl Display) -> String {
    format!("the snapshot cannot be restored: {error}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::tests::{Counter, snapshot_of_counters};
    use std::sync::atomic::{AtomicUsize, Ordering};

    /// The number of slices in memory, and the highest one so far.
    #[derive(Default)]
    struct Live(AtomicUsize, AtomicUsize);

    struct Slice(Vec<u8>, Arc<Live>);

    impl AsRef<[u8]> for Slice {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }

    impl Drop for Slice {
        fn drop(&mut self) {
            self.1.0.fetch_sub(1, Ordering::Relaxed);
        }
    }

    #[tokio::test]
    async fn a_received_snapshot_is_never_in_memory_as_a_whole() {
        let (meta, slices) = snapshot_of_counters(2_000, 100);
        let total = slices.len();
        assert!(total > 100);
        let live = Arc::new(Live::default());
        let counted = Arc::clone(&live);
        let chunks = slices.into_iter().map(move |slice| {
            let now = counted.0.fetch_add(1, Ordering::Relaxed) + 1;
            counted.1.fetch_max(now, Ordering::Relaxed);
            Ok(SnapshotChunk {
                crc32: crc32fast::hash(&slice),
                slice: Bytes::from_owner(Slice(slice, Arc::clone(&counted))),
                ..SnapshotChunk::default()
            })
        });
        let end = SnapshotChunk {
            slices_total: total as u64,
            ..SnapshotChunk::default()
        };
        let chunks = stream::iter(chunks.chain([Ok(end)]));
        let (tasks, files) = (TaskTracker::new(), crate::log::values::in_memory());
        let restored = store::<Counter, _>(&tasks, files, (meta, 0), u64::MAX, chunks);
        restored.await.expect("the snapshot is valid");
        // One slice is being processed, one waits, and one was just received.
        let most = live.1.load(Ordering::Relaxed);
        assert!(most <= 3, "{most} slices of {total}");
    }
}
