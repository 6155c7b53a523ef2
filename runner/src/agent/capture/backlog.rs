//! Reads the output of a container ahead of a slow reader.
//!
//! Two seconds after the exit of a container, Docker discards the output that its client has not taken, and the client still exits
//! with 0. The worker cannot see that exit, so it never lets the client wait while it has room.

use super::chunks::{Chunks, Stream};
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::time::Instant;

/// The output of one stream that can wait in memory. Beyond it, the command waits.
const BACKLOG_BYTES_MAX: usize = 64 << 20;
/// A client that waits for this long is close to the time limit of Docker.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// Returns the same output for a slow reader, and the future that reads ahead.
pub(super) fn read_ahead(mut chunks: Chunks) -> (Stream, impl Future<Output = ()>) {
    let (mut input, output) = tokio::io::duplex(BACKLOG_BYTES_MAX);
    let reading = async move {
        let mut has_warned = false;
        while let Some(chunk) = chunks.read().await {
            let start = Instant::now();
            if input.write_all(chunk).await.is_err() {
                return;
            }
            if start.elapsed() > WAIT_MAX && !has_warned {
                has_warned = true;
                tracing::warn!(
                    "the reader of stdout is {} MiB behind a container, so the engine may discard the end of its output",
                    BACKLOG_BYTES_MAX >> 20
                );
            }
        }
    };
    (Box::new(output), reading)
}
