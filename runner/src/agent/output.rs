//! Passes a copy of the output of commands to the program that runs the agent.

use bytes::Bytes;
use quorate_work_queue::machine::Lease;
use std::fmt::Debug;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// The number of chunks that can wait for the observer while the command runs.
const WAITING_CHUNKS_MAX: usize = 4;
/// The number of further chunks after its exit. They hold the content of a full pipe of the largest size, 1 MiB.
const LAST_CHUNKS_MAX: usize = 130;

/// Receives the output of commands while they run.
pub trait OutputObserver: Debug + Send + Sync {
    /// Starts to observe one stream of an attempt: `stdout`, `stderr`, or `output` if the two are combined. A slow observer slows
    /// down the command, but not the end of its attempt. With a container, it delays that end instead.
    fn observe(&self, lease: &Lease, stream: &'static str, chunks: mpsc::Receiver<Bytes>);
}

/// The sending side of one observed stream.
#[derive(Debug)]
pub(super) struct OutputCopy {
    chunks: mpsc::Sender<Bytes>,
    exited: CancellationToken,
}

impl OutputCopy {
    pub(super) fn new(
        observer: &dyn OutputObserver,
        lease: &Lease,
        stream: &'static str,
        exited: &CancellationToken,
    ) -> Self {
        let (chunks, receiver) = mpsc::channel(WAITING_CHUNKS_MAX + LAST_CHUNKS_MAX);
        observer.observe(lease, stream, receiver);
        let exited = exited.clone();
        Self { chunks, exited }
    }

    /// Sends a chunk, and waits until the next one may be read. After the exit of the command it does not wait, because the log of
    /// the attempt needs the last output at once.
    pub(super) async fn send(&self, chunk: &[u8]) {
        // This fails if the observer is gone, or if a process that could not be killed continues to write.
        let _ = self.chunks.try_send(Bytes::copy_from_slice(chunk));
        let space = self.chunks.reserve_many(LAST_CHUNKS_MAX);
        let _ = self.exited.run_until_cancelled(space).await;
    }
}
