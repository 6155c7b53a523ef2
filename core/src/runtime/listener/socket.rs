//! A TCP connection that can be observed while hyper reads and writes it.
//!
//! The server must notice that a client has closed its side (RFC 9112, section 9.6), and still send it the response. hyper cannot
//! do both for HTTP/1.1. Depending on its configuration, it either does not read while it processes a request, or treats the end
//! of the client's data as the end of the connection.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;

/// A shared TCP connection.
#[derive(Clone, Debug)]
pub(in crate::runtime) struct Socket(pub(in crate::runtime) Arc<TcpStream>);

impl Socket {
    /// Waits until the client has closed its side. Returns whether it can still receive data, as far as this is known.
    pub(in crate::runtime) async fn client_closed(&self) -> bool {
        let closed = crate::system::peer_closed(&self.0).await;
        closed.is_ok() && matches!(self.0.take_error(), Ok(None))
    }

    fn poll_write_with(
        &self,
        cx: &mut Context<'_>,
        write: impl Fn(&TcpStream) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        loop {
            ready!(self.0.poll_write_ready(cx))?;
            match write(&self.0) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                written => return Poll::Ready(written),
            }
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            ready!(self.0.poll_read_ready(cx))?;
            let room = buffer.remaining();
            let mut received = false;
            let read = self.0.try_io(Interest::READABLE, || {
                let len = self.0.try_read_buf(buffer)?;
                received = true;
                // A short read has emptied the socket. `WouldBlock` clears the readiness, so that the next read waits for more
                // data. This saves a system call.
                if (1..room).contains(&len) {
                    return Err(ErrorKind::WouldBlock.into());
                }
                Ok(())
            });
            match (received, read) {
                (true, _) => return Poll::Ready(Ok(())),
                (false, Err(error)) if error.kind() != ErrorKind::WouldBlock => {
                    return Poll::Ready(Err(error));
                }
                _ => {}
            }
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_with(cx, |stream| stream.try_write(data))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_with(cx, |stream| stream.try_write_vectored(data))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(socket2::SockRef::from(&*self.0).shutdown(std::net::Shutdown::Write))
    }
}
