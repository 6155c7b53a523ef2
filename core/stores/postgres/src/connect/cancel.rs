//! Cancels the running statement of a connection.
//!
//! The driver closes its stream right after the request. PgBouncer 1.18 then drops the request, and can even crash. The streams
//! here therefore wait until the server closes them, as libpq does.

use super::Connection;
use futures::future::{MapOk, TryFutureExt as _};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, UnixStream};
use tokio_postgres::tls::{ChannelBinding, MakeTlsConnect, TlsConnect, TlsStream};

impl Connection {
    /// Sends a cancel request to the address of this connection, and waits until the server has handled it. Errors are ignored.
    /// The caller must limit the time.
    pub(crate) async fn cancel(&self) {
        let host = &self.host;
        match host.address {
            Some(address) => {
                self.cancel_on(TcpStream::connect((address, host.port)).await)
                    .await;
            }
            None => {
                self.cancel_on(UnixStream::connect(host.socket_path()).await)
                    .await;
            }
        }
    }

    async fn cancel_on<S>(&self, stream: io::Result<S>)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let tls = MakeTlsConnect::<Lingering<S>>::make_tls_connect(
            &mut self.tls.clone(),
            &self.host.name,
        );
        if let (Ok(stream), Ok(tls)) = (stream, tls) {
            let token = self.client.cancel_token();
            let _ = Box::pin(token.cancel_query_raw(Lingering(stream), Lingering(tls))).await;
        }
    }
}

/// A stream whose shutdown only waits for the peer, or a TLS connector that returns such a stream.
struct Lingering<T>(T);

impl<T: AsyncRead + Unpin> AsyncRead for Lingering<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Lingering<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // A cancel request has no response, so the read ends with the stream.
        self.poll_read(context, &mut ReadBuf::new(&mut [0]))
    }
}

impl<T: TlsStream + Unpin> TlsStream for Lingering<T> {
    fn channel_binding(&self) -> ChannelBinding {
        self.0.channel_binding()
    }
}

impl<S, T: TlsConnect<S>> TlsConnect<S> for Lingering<T> {
    type Stream = Lingering<T::Stream>;
    type Error = T::Error;
    type Future = MapOk<T::Future, fn(T::Stream) -> Self::Stream>;

    fn connect(self, stream: S) -> Self::Future {
        let wrap: fn(T::Stream) -> Self::Stream = Lingering;
        self.0.connect(stream).map_ok(wrap)
    }
}
