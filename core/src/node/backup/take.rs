//! Takes a backup while the cluster keeps running. The leader confirms a log index that includes all acknowledged writes, and
//! this node sends its own snapshot at that index or a later one. A follower can therefore take a backup too.

use super::BackupHeader;
use crate::clock;
use crate::error::{Code, Error};
use crate::lock;
use crate::log::LogError;
use crate::log::values::{Slices, ValueFiles, describe};
use crate::machine::StateMachine;
use crate::node::Node;
use crate::node::any_disk::AnyDisk;
use crate::node::handle::unexpected_response;
use crate::replica::{Request, Response, SnapshotMeta};
use crate::service::BackupStream;
use crate::types::{ClusterId, LogIndex, LogTime};
use crate::value::Ranges;
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;

/// The limit on concurrent downloads of backups. Each keeps a snapshot on the disk.
const CLIENTS_MAX: usize = 2;

/// The timeout for the leader to confirm the index. It leaves a client enough time to try another node.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout within which this node must catch up and store a snapshot. It is enough for tens of GiB.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// A backup is aborted if its client reads nothing for this long. A client that uploads it to a bucket reads nothing while it waits
/// for a part, which can take five minutes and then be repeated.
const STALL_MAX: Duration = Duration::from_secs(10 * 60);

/// The maximum size of a chunk, which is far below the limit of a gRPC message.
const CHUNK_BYTES: usize = 256 << 10;

/// The time for which a backup waits for a repair that is in progress, and the pause between two looks at it.
const REPAIR_WAIT: Duration = Duration::from_secs(10);
const REPAIR_PAUSE: Duration = Duration::from_millis(100);

/// The first digits of the ID in the backups of a store that may be a copy, by which operators recognize them.
const PROVISIONAL: u128 = 0xcccc_cccc << 96;

/// The chunks of a backup. An empty chunk marks the end.
type Chunks = mpsc::Sender<Result<Bytes, Error>>;

/// The state that the backups of a node share.
pub(in crate::node) struct Backups {
    /// It is set to `None` when the node stops, because it keeps the data directory locked.
    files: Mutex<Option<ValueFiles<AnyDisk>>>,
    /// Locked while a backup waits for its snapshot, because the replica serves one such request at a time.
    waiting: tokio::sync::Mutex<()>,
    clients: Arc<Semaphore>,
}

impl Default for Backups {
    fn default() -> Self {
        Self {
            files: Mutex::default(),
            waiting: tokio::sync::Mutex::default(),
            clients: Arc::new(Semaphore::new(CLIENTS_MAX)),
        }
    }
}

impl Backups {
    /// Takes later backups from these files.
    pub(in crate::node) fn use_files(&self, files: ValueFiles<AnyDisk>) {
        *lock(&self.files) = Some(files);
    }

    /// Releases the data directory.
    pub(in crate::node) fn close(&self) {
        *lock(&self.files) = None;
    }
}

fn interrupted() -> Error {
    Error::no_quorum(
        "the backup was interrupted, because the node stops or the client did not read it; take it again",
    )
}

fn unreadable(error: &LogError) -> Error {
    Error::internal(format!(
        "this node has just found damage and tries to repair it, so take the backup again: {}",
        describe(error)
    ))
}

impl<M: StateMachine> Node<M> {
    /// Returns the ID for the backups of this cluster. A store that may be a copy has a provisional one, which depends on its name.
    /// The clients and servers of all versions therefore keep its backups apart from those of the original and of other copies.
    pub(super) async fn backup_id(&self, cluster: ClusterId) -> ClusterId {
        if self.is_original().await {
            return cluster;
        }
        let name = self.shared.store.as_deref().unwrap_or_default();
        let place = u128::from(crc32fast::hash(name.as_bytes()));
        ClusterId(PROVISIONAL | ((cluster.0 >> 32) ^ place))
    }

    /// Takes a backup for a client.
    pub(in crate::node) async fn backup_for_client(&self) -> Result<BackupStream, Error> {
        let permit = Arc::clone(&self.shared.backups.clients).try_acquire_owned().map_err(|_| {
            let detail = format!("this node is already sending {CLIENTS_MAX} backups; wait for them, or use another node");
            Error::new(Code::OverQuota, detail).retry_after_ms(1_000)
        })?;
        self.take_backup(Some(permit)).await
    }

    /// Takes a backup, and holds `permit` until it is sent.
    pub(super) async fn take_backup(
        &self,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Result<BackupStream, Error> {
        let time = LogTime(clock::wall_ms());
        let Response::ReadIndex(index) = self
            .request(Request::ReadIndex, Duration::ZERO, READ_TIMEOUT)
            .await?
        else {
            return Err(unexpected_response());
        };
        let (chunks, receiver) = mpsc::channel(1);
        let node = Self::internal(&self.shared);
        self.shared.spawn(async move {
            let sent = tokio::select! {
                sent = node.send_backup(index, time, &chunks) => sent,
                () = chunks.closed() => return,
            };
            drop(permit);
            if let Err(error) = &sent {
                tracing::warn!(%error, "a backup has failed");
            }
            let _ = chunks
                .send_timeout(sent.map(|()| Bytes::new()), STALL_MAX)
                .await;
        });
        let chunks = stream::unfold(Some(receiver), |receiver| async move {
            let mut receiver = receiver?;
            match receiver.recv().await.unwrap_or_else(|| Err(interrupted())) {
                Ok(chunk) if chunk.is_empty() => None,
                Ok(chunk) => Some((Ok(chunk), Some(receiver))),
                Err(error) => Some((Err(error), None)),
            }
        });
        Ok(chunks.fuse().boxed())
    }

    async fn send_backup(
        &self,
        index: LogIndex,
        time: LogTime,
        chunks: &Chunks,
    ) -> Result<(), Error> {
        let (meta, slices, omitted) = self.open_snapshot(index).await?;
        let lacks = match omitted.is_empty() {
            true => String::new(),
            false => self.owners_of(omitted).await,
        };
        let cluster = self.backup_id(meta.cluster).await;
        let header = BackupHeader {
            pattern: M::NAME.to_owned(),
            cluster,
            index: meta.index,
            term: meta.term,
            time,
            level: meta.level,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            lacks,
        };
        let verdict = header.check_complete("the backup");
        let mut frames: Slices = Box::new(header.frames(slices));
        loop {
            // Each frame is read in a separate blocking task, so that no thread waits for the client.
            let (frame, rest) = self.read_files(move || (frames.next(), frames)).await?;
            frames = rest;
            let Some(frame) = frame else {
                return verdict;
            };
            let mut frame = Bytes::from(frame.map_err(|error| unreadable(&error))?);
            while !frame.is_empty() {
                let chunk = frame.split_to(frame.len().min(CHUNK_BYTES));
                chunks
                    .send_timeout(Ok(chunk), STALL_MAX)
                    .await
                    .map_err(|_| interrupted())?;
            }
        }
    }

    /// Runs a blocking function on the files.
    async fn read_files<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        self.shared.read_files(read).await.ok_or_else(interrupted)
    }

    /// Opens a snapshot that includes this index. It stays readable when a newer one replaces it. Also returns the
    /// addresses that it omits.
    async fn open_snapshot(
        &self,
        index: LogIndex,
    ) -> Result<(SnapshotMeta, Slices, Ranges), Error> {
        let backups = &self.shared.backups;
        let _waiting = backups.waiting.lock().await;
        let (files, begin) = (
            || lock(&backups.files).clone().ok_or_else(interrupted),
            Instant::now(),
        );
        while files()?.is_repairing() && begin.elapsed() < REPAIR_WAIT {
            tokio::time::sleep(REPAIR_PAUSE).await;
        }
        let deadline = Instant::now() + SNAPSHOT_TIMEOUT;
        let mut missing = None;
        loop {
            let stored = self.request_local(Request::Snapshot(index), Duration::ZERO, deadline);
            let Response::Snapshot(meta) = stored.await? else {
                return Err(unexpected_response());
            };
            let files = files()?;
            let open = move || {
                let omitted = files.needed_by(&meta, &files.lacking(None));
                let slices = files.export(&meta, 0, &omitted);
                slices.map(|slices| (meta, slices, omitted))
            };
            match self.read_files(open).await? {
                Ok(opened) => return Ok(opened),
                // A newer snapshot has just replaced this one, so the request is repeated.
                Err(LogError::NoSnapshot { index }) if missing != Some(index) => {
                    missing = Some(index);
                }
                Err(error) => return Err(unreadable(&error)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::BackupReader;
    use crate::machine::Origin;
    use crate::node::Config;
    use crate::replica::SnapshotRestore;
    use crate::replica::tests::{Command, Counter};
    use crate::types::{Name, Principal};
    use futures::TryStreamExt as _;

    const TIMEOUT: Duration = Duration::from_secs(20);

    async fn write(node: &Node<Counter>) -> LogIndex {
        let origin = Origin::Client {
            principal: Principal::anonymous(),
            key: None,
        };
        let add = Command::Add(Name::new("a").unwrap(), 1);
        node.execute(origin, add, Duration::ZERO, TIMEOUT)
            .await
            .unwrap();
        match node
            .request(Request::ReadIndex, Duration::ZERO, TIMEOUT)
            .await
        {
            Ok(Response::ReadIndex(index)) => index,
            other => panic!("{other:?}"),
        }
    }

    /// Returns the index of a backup, after its state was restored.
    fn index_of(chunks: &[Bytes]) -> LogIndex {
        let bytes = chunks.concat();
        let mut reader = BackupReader::new(&bytes[..]).unwrap();
        let mut state =
            SnapshotRestore::<Counter>::of_backup(reader.header.index, reader.header.term);
        while let Some(slice) = reader.next_slice().unwrap() {
            state.slice(&slice).unwrap();
        }
        state.finish().unwrap().position().0
    }

    #[tokio::test]
    async fn a_slow_client_receives_its_backup_after_newer_snapshots_and_further_clients_wait() {
        let dir = tempfile::tempdir().unwrap();
        let node: Node<Counter> = Node::start(Config::single(dir.path())).await.unwrap();
        let first = write(&node).await;
        let mut slow = node.backup_for_client().await.unwrap();
        let mut chunks = vec![slow.try_next().await.unwrap().unwrap()];
        for _ in 0..3 {
            let index = write(&node).await;
            let backup = node.backup_for_client().await.unwrap();
            assert_eq!(
                index_of(&backup.try_collect::<Vec<_>>().await.unwrap()),
                index
            );
        }
        let second = node.backup_for_client().await.unwrap();
        assert_eq!(
            node.backup_for_client().await.err().unwrap().code,
            Code::OverQuota
        );
        chunks.extend(slow.try_collect::<Vec<_>>().await.unwrap());
        assert_eq!(index_of(&chunks), first);

        node.shutdown().await;
        assert!(
            second.try_collect::<Vec<_>>().await.is_err(),
            "it must not look complete"
        );
        Node::<Counter>::start(Config::single(dir.path()))
            .await
            .unwrap()
            .shutdown()
            .await;
    }
}
