//! Reads a stream of a command until it ends, or until shortly after the exit of that command.

use futures::FutureExt as _;
use futures::future::{BoxFuture, Fuse, FusedFuture as _};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio_util::sync::CancellationToken;

/// Time limit for reading the remaining output after the command exits. A process that cannot be killed, for example one
/// that was started with sudo, can keep the pipe open.
const OUTPUT_END_MAX: Duration = Duration::from_millis(500);
/// The output that is still read after that time if it is there already, because a busy host may not have read it yet. This is the
/// size of the largest pipe.
const LATE_BYTES_MAX: usize = 1 << 20;
const CHUNK_BYTES_MAX: usize = 8 << 10;

/// One stream of a command.
pub(super) type Stream = Box<dyn AsyncRead + Unpin + Send>;

/// The pieces of a stream.
pub(super) struct Chunks {
    stream: Stream,
    late: Fuse<BoxFuture<'static, ()>>,
    late_bytes: usize,
    buffer: Vec<u8>,
}

impl Chunks {
    pub(super) fn new(stream: Stream, exited: &CancellationToken) -> Self {
        let exited = exited.clone();
        let late = async move {
            exited.cancelled().await;
            tokio::time::sleep(OUTPUT_END_MAX).await;
        };
        Self {
            stream,
            late: late.boxed().fuse(),
            late_bytes: 0,
            buffer: vec![0; CHUNK_BYTES_MAX],
        }
    }

    /// Returns the next piece, or `None` at the end and after an error.
    pub(super) async fn read(&mut self) -> Option<&[u8]> {
        let mut read = None;
        if !self.late.is_terminated() {
            tokio::select! {
                biased;
                () = &mut self.late => {}
                in_time = self.stream.read(&mut self.buffer) => read = in_time.ok(),
            }
        }
        if self.late.is_terminated() && self.late_bytes < LATE_BYTES_MAX {
            let waiting = tokio::task::unconstrained(self.stream.read(&mut self.buffer));
            read = waiting.now_or_never().and_then(Result::ok);
            self.late_bytes += read.unwrap_or(0);
        }
        let length = read.filter(|length| *length > 0)?;
        Some(&self.buffer[..length])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use tokio::io::AsyncWriteExt as _;

    async fn count(mut chunks: Chunks) -> usize {
        let mut bytes = 0;
        while let Some(chunk) = chunks.read().await {
            bytes += chunk.len();
        }
        bytes
    }

    #[tokio::test(start_paused = true)]
    async fn output_that_waits_is_read_however_late_and_no_open_pipe_delays_the_end() {
        let exited = CancellationToken::new();
        let (mut input, output) = tokio::io::duplex(1 << 16);
        exited.cancel();
        let mut reading = pin!(count(Chunks::new(Box::new(output), &exited)));
        assert!(reading.as_mut().now_or_never().is_none());
        input.write_all(&[b'x'; 1 << 16]).await.unwrap();
        tokio::time::advance(2 * OUTPUT_END_MAX).await;
        assert_eq!(reading.await, 1 << 16);

        let endless = count(Chunks::new(Box::new(tokio::io::repeat(b'x')), &exited));
        tokio::join!(endless, tokio::time::advance(2 * OUTPUT_END_MAX));
    }
}
