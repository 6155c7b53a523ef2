//! Combines the standard output and the standard error of a command for its log.
//!
//! Each has its own pipe, because the cause of a failure is on standard error. In one pipe it could not be found: many programs
//! buffer their standard output, and write it at their exit, after the error.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, ReadBuf};

/// The standard output that is read before waiting errors. It is the default size of a pipe, so an error follows all that was
/// written before it, and endless output does not hold it back.
const OUTPUT_FIRST_BYTES_MAX: usize = 64 << 10;

/// Reads both streams until both have ended, and passes a copy of the standard error to a function.
pub(super) struct Combined<R, F> {
    stdout: Option<R>,
    stderr: Option<R>,
    on_stderr: F,
    /// The bytes of standard output since standard error last had its turn.
    output_bytes: usize,
}

impl<R, F> Combined<R, F> {
    /// `stdout` is `None` if that stream is not a part of the log.
    pub(super) fn new(stdout: Option<R>, stderr: R, on_stderr: F) -> Self {
        Self {
            stdout,
            stderr: Some(stderr),
            on_stderr,
            output_bytes: 0,
        }
    }
}

/// Returns the number of bytes that a stream has now. At its end, and after an error, the stream is removed.
fn read_now<R: AsyncRead + Unpin>(
    stream: &mut Option<R>,
    task: &mut Context<'_>,
    buffer: &mut ReadBuf<'_>,
) -> usize {
    let Some(reader) = stream else {
        return 0;
    };
    let before = buffer.filled().len();
    let is_ready = Pin::new(reader).poll_read(task, buffer).is_ready();
    let read = buffer.filled().len() - before;
    if is_ready && read == 0 {
        *stream = None;
    }
    read
}

impl<R: AsyncRead + Unpin, F: Fn(&[u8]) + Unpin> AsyncRead for Combined<R, F> {
    fn poll_read(
        self: Pin<&mut Self>,
        task: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let start = buffer.filled().len();
        let is_stderr_first = this.output_bytes >= OUTPUT_FIRST_BYTES_MAX;
        for is_stderr in [is_stderr_first, !is_stderr_first] {
            if is_stderr {
                this.output_bytes = 0;
                read_now(&mut this.stderr, task, buffer);
                (this.on_stderr)(&buffer.filled()[start..]);
            } else {
                this.output_bytes += read_now(&mut this.stdout, task, buffer);
            }
            if buffer.filled().len() > start {
                return Poll::Ready(Ok(()));
            }
        }
        if this.stdout.is_none() && this.stderr.is_none() {
            return Poll::Ready(Ok(()));
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncReadExt as _;

    #[tokio::test]
    async fn waiting_output_comes_first_but_cannot_hold_an_error_back() {
        let stdout = vec![b'o'; 2 * OUTPUT_FIRST_BYTES_MAX];
        let check = |copy: &[u8]| assert!(!copy.contains(&b'o'));
        let mut combined = Combined::new(Some(&stdout[..]), &b"e"[..], check);
        let mut log: Vec<u8> = Vec::new();
        let mut chunk = [0; 8 << 10];
        while let read @ 1.. = combined.read(&mut chunk).await.unwrap() {
            log.extend(&chunk[..read]);
        }
        assert_eq!(log.len(), stdout.len() + 1);
        assert_eq!(log[OUTPUT_FIRST_BYTES_MAX], b'e');
    }
}
