//! Masks a stream of a command as it is read, and so before a limit cuts a value or the other stream interrupts it.

use super::mask::{Mask, Masker};
use bytes::Bytes;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, ReadBuf};

/// A stream without the values of secrets.
pub(in crate::agent) struct Masked<R> {
    source: R,
    masker: Masker,
    /// The masked output that has not been read yet.
    unread: Bytes,
    has_ended: bool,
}

impl<R> Masked<R> {
    pub(in crate::agent) fn new(source: R, mask: Mask) -> Self {
        Self {
            source,
            masker: Masker::new(mask),
            unread: Bytes::new(),
            has_ended: false,
        }
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for Masked<R> {
    fn poll_read(
        self: Pin<&mut Self>,
        task: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while this.unread.is_empty() && !this.has_ended && buffer.remaining() > 0 {
            let mut raw = ReadBuf::new(buffer.initialize_unfilled());
            ready!(Pin::new(&mut this.source).poll_read(task, &mut raw))?;
            this.has_ended = raw.filled().is_empty();
            this.unread = if this.has_ended {
                this.masker.finish().into()
            } else {
                this.masker.push(raw.filled()).into()
            };
        }
        let length = this.unread.len().min(buffer.remaining());
        buffer.put_slice(&this.unread.split_to(length));
        Poll::Ready(Ok(()))
    }
}
