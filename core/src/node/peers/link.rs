//! A connection between two replicas. Each frame is a length of four bytes and a protobuf message.
//!
//! Both sides send something at least once a second. TCP alone would not reveal a paused process, because its kernel still
//! acknowledges data.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures::{FutureExt as _, Stream, StreamExt as _, stream};
use prost::Message;
use std::io::ErrorKind;
use std::pin::pin;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::{Instant, timeout, timeout_at};

/// The size limit of the first message in each direction. It is small, because the sender is not authorized yet.
const HELLO_BYTES_MAX: usize = 16 << 10;
/// The limit on later messages, which is larger than any entry and any slice of a snapshot.
const MESSAGE_BYTES_MAX: usize = 32 << 20;
/// Messages that are ready share one write up to this size.
const WRITE_BYTES: usize = 256 << 10;
/// The free space that is reserved for a read, in addition to the missing bytes of the current message.
const READ_BYTES: usize = 16 << 10;

/// Sent in place of a length if there has been no message to send for `KEEPALIVE_INTERVAL`.
const KEEPALIVE: u32 = u32::MAX;
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// A connection is broken if nothing arrives for this time.
const SILENCE_MAX: Duration = Duration::from_secs(4);
/// The time that the peer has to read the last messages when a link is closed.
const CLOSE_MAX: Duration = Duration::from_millis(500);

/// Both directions of a connection. Errors are texts for the log, and end the connection.
pub(super) struct Link {
    pub(super) reader: Reader,
    pub(super) writer: Writer,
}

pub(super) struct Reader {
    io: Box<dyn AsyncRead + Send + Unpin>,
    buffer: BytesMut,
    bytes_max: usize,
    last_read: Instant,
}

pub(super) struct Writer {
    io: Box<dyn AsyncWrite + Send + Unpin>,
    /// A write fails if the peer does not read it within this time.
    pub(super) stall_max: Duration,
    /// Whether the next message is the first one, which belongs to the handshake.
    is_first: bool,
}

impl Link {
    pub(super) fn new(io: impl AsyncRead + AsyncWrite + Send + 'static) -> Self {
        let (reader, writer) = tokio::io::split(io);
        Self {
            reader: Reader {
                io: Box::new(reader),
                buffer: BytesMut::new(),
                bytes_max: HELLO_BYTES_MAX,
                last_read: Instant::now(),
            },
            writer: Writer {
                io: Box::new(writer),
                stall_max: SILENCE_MAX,
                is_first: true,
            },
        }
    }

    /// Sends `messages`, and passes each received message to `receive`. Returns the reason when the connection has ended.
    pub(super) async fn exchange<T: Message + Default>(
        &mut self,
        messages: impl Stream<Item = impl Message>,
        mut receive: impl FnMut(T),
    ) -> String {
        let receiving = async {
            loop {
                match self.reader.next().await {
                    Ok(message) => receive(message),
                    Err(reason) => return reason,
                }
            }
        };
        tokio::select! {
            // Nothing is sent on a connection that is known to be closed.
            biased;
            reason = receiving => reason,
            Err(reason) = self.writer.send_all(messages) => reason,
        }
    }

    /// Closes the sending side, and discards incoming data until the peer closes its side. If a socket is closed with unread
    /// data, the kernel resets the connection, and the peer can lose the last messages.
    pub(super) async fn close(mut self) {
        let closing = async {
            self.writer.io.shutdown().await?;
            tokio::io::copy(&mut self.reader.io, &mut tokio::io::sink()).await
        };
        let _ = timeout(CLOSE_MAX, closing).await;
    }
}

impl Reader {
    /// Returns the next message. No data is lost if the future is dropped.
    pub(super) async fn next<T: Message + Default>(&mut self) -> Result<T, String> {
        loop {
            let mut missing = 0;
            if let Some((length, rest)) = self.buffer.split_first_chunk() {
                let length = u32::from_be_bytes(*length);
                if length == KEEPALIVE {
                    self.buffer.advance(4);
                    continue;
                }
                let length = length as usize;
                if length > self.bytes_max {
                    return Err("the other side does not use the protocol of replicas; check its port, and use TLS on all \
                                nodes or on none".to_owned());
                }
                missing = length.saturating_sub(rest.len());
                if missing == 0 {
                    self.bytes_max = MESSAGE_BYTES_MAX;
                    self.buffer.advance(4);
                    let frame = self.buffer.split_to(length);
                    // A small log entry must not keep the whole buffer in memory.
                    let frame = if length < READ_BYTES {
                        Bytes::copy_from_slice(&frame)
                    } else {
                        frame.freeze()
                    };
                    return T::decode(frame).map_err(|error| error.to_string());
                }
            }
            if self.buffer.capacity() - self.buffer.len() < missing.max(4) {
                self.buffer.reserve(missing + READ_BYTES);
            }
            match timeout_at(
                self.last_read + SILENCE_MAX,
                self.io.read_buf(&mut self.buffer),
            )
            .await
            {
                Ok(Ok(1..)) => self.last_read = Instant::now(),
                // TLS reports `UnexpectedEof` if the peer closes the socket without an alert, as it does when it stops.
                Ok(Err(error)) if error.kind() != ErrorKind::UnexpectedEof => {
                    return Err(error.to_string());
                }
                Ok(_) => return Err("the peer closed the connection".to_owned()),
                Err(_) => return Err(format!("the peer sent nothing for {SILENCE_MAX:?}")),
            }
        }
    }
}

impl Writer {
    pub(super) async fn send(&mut self, message: impl Message) -> Result<(), String> {
        self.send_all(stream::iter([message])).await
    }

    /// Sends messages until their stream ends. The connection cannot be used if the future is dropped before it completes.
    pub(super) async fn send_all(
        &mut self,
        messages: impl Stream<Item = impl Message>,
    ) -> Result<(), String> {
        let mut messages = pin!(messages.fuse());
        let mut buffer = Vec::new();
        loop {
            match timeout(KEEPALIVE_INTERVAL, messages.next()).await {
                Ok(Some(message)) => self.append(&mut buffer, &message)?,
                Ok(None) => return Ok(()),
                Err(_) => buffer.put_u32(KEEPALIVE),
            }
            while buffer.len() < WRITE_BYTES
                && let Some(Some(message)) = messages.next().now_or_never()
            {
                self.append(&mut buffer, &message)?;
            }
            for part in buffer.chunks(WRITE_BYTES) {
                let writing = async {
                    self.io.write_all(part).await?;
                    self.io.flush().await
                };
                let written = timeout(self.stall_max, writing).await;
                let written = written.map_err(|_| "the peer does not read its messages")?;
                written.map_err(|error| error.to_string())?;
            }
            // Large messages come in runs, and share the memory. Only the next small write frees it.
            let kept = 2 * buffer.len().max(WRITE_BYTES);
            buffer.clear();
            buffer.shrink_to(kept);
        }
    }

    fn append(&mut self, buffer: &mut Vec<u8>, message: &impl Message) -> Result<(), String> {
        let added: &[u8] = match std::mem::take(&mut self.is_first) {
            #[cfg(feature = "next-level")]
            true if crate::next_level::is_running() => crate::next_level::HELLO_FIELDS,
            #[cfg(feature = "next-level")]
            false if crate::next_level::is_running() => crate::next_level::MESSAGE_FIELDS,
            _ => &[],
        };
        let length = message.encoded_len() + added.len();
        if length > MESSAGE_BYTES_MAX {
            return Err(format!(
                "a message of {length} bytes is too large; please report this bug"
            ));
        }
        buffer.put_u32(length as u32);
        message.encode(buffer).map_err(|error| error.to_string())?;
        buffer.extend_from_slice(added);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use tokio::time::sleep;

    fn pair(capacity: usize) -> (Link, Link) {
        let (left, right) = tokio::io::duplex(capacity);
        (Link::new(left), Link::new(right))
    }

    fn paused<T>(test: impl Future<Output = T>) -> T {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build();
        runtime.unwrap().block_on(test)
    }

    proptest! {
        /// Empty messages, pauses beyond the limit on silence, and any division into packets change nothing.
        #[test]
        fn messages_arrive_as_they_were_sent(
            sent in vec((0..10_u64, vec(any::<u8>(), 0..20)), 0..10),
            capacity in 1..40_usize,
        ) {
            let (mut left, mut right) = pair(capacity);
            let messages = stream::iter(sent.clone()).then(async |(pause, bytes)| {
                sleep(Duration::from_secs(pause)).await;
                bytes
            });
            let receiving = async {
                for (_, bytes) in sent {
                    assert_eq!(right.reader.next().await, Ok(bytes));
                }
            };
            let (written, ()) = paused(async { tokio::join!(left.writer.send_all(messages), receiving) });
            prop_assert_eq!(written, Ok(()));
        }

        #[test]
        fn any_bytes_end_with_an_error(bytes in vec(prop_oneof![Just(0), Just(255), 0..9_u8], 0..60)) {
            let (mut left, mut right) = pair(100);
            paused(async {
                left.writer.io.write_all(&bytes).await.unwrap();
                while right.reader.next::<Vec<u8>>().await.is_ok() {}
            });
            prop_assert!(right.reader.buffer.capacity() <= MESSAGE_BYTES_MAX + 2 * READ_BYTES);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_paused_peer_breaks_the_connection() {
        let ((mut link, _paused), begin) = (pair(100), Instant::now());
        let reason = link.exchange(stream::repeat(1_u64), |()| {}).await;
        assert_eq!(
            (&*reason, begin.elapsed()),
            ("the peer sent nothing for 4s", SILENCE_MAX)
        );
    }

    /// A leader interrupts its read for each response, and does not read while it writes.
    #[tokio::test(start_paused = true)]
    async fn each_direction_detects_a_paused_peer_by_itself() {
        let ((mut link, _paused), begin) = (pair(100), Instant::now());
        assert!(
            timeout(SILENCE_MAX / 2, link.reader.next::<()>())
                .await
                .is_err()
        );
        assert!(link.reader.next::<()>().await.is_err());
        assert_eq!(begin.elapsed(), SILENCE_MAX);
        assert!(link.writer.send_all(stream::repeat(1_u64)).await.is_err());
        assert_eq!(begin.elapsed(), 2 * SILENCE_MAX);
    }

    #[cfg(feature = "next-level")]
    #[tokio::test]
    async fn the_next_version_adds_fields_that_the_current_one_ignores() {
        use quorate_proto::peer::{ForwardRequest, HelloRequest};

        #[derive(PartialEq, Message)]
        struct Added {
            #[prost(uint64, tag = "1000")]
            added: u64,
        }
        #[derive(PartialEq, Message)]
        struct NextHello {
            #[prost(message, optional, tag = "1")]
            from: Option<Added>,
        }

        let hello = HelloRequest {
            from: Some(crate::node::peers::fixtures::formed(2).identity()),
            ..HelloRequest::default()
        };
        let request = ForwardRequest {
            number: 7,
            ..ForwardRequest::default()
        };
        let sent = async || {
            let (mut left, right) = pair(1 << 10);
            crate::next_level::run(true);
            left.writer.send(hello.clone()).await.unwrap();
            left.writer.send(request.clone()).await.unwrap();
            crate::next_level::run(false);
            right.reader
        };
        let (mut current, mut next) = (sent().await, sent().await);
        assert_eq!(current.next().await, Ok(hello));
        assert_eq!(current.next().await, Ok(request));
        let from = Some(Added { added: 1 });
        assert_eq!(next.next().await, Ok(NextHello { from }));
        assert_eq!(next.next().await, Ok(Added { added: 1 }));
    }

    #[tokio::test]
    async fn only_the_first_message_must_be_small() {
        let large = vec![0_u8; HELLO_BYTES_MAX];
        let (mut left, mut right) = pair(1 << 20);
        left.writer.send(large.clone()).await.unwrap();
        assert!(right.reader.next::<Vec<u8>>().await.is_err());
        for message in [Vec::new(), large] {
            right.writer.send(message.clone()).await.unwrap();
            assert_eq!(left.reader.next().await, Ok(message));
        }
    }

    #[tokio::test]
    async fn an_unexpected_end_of_tls_is_a_closed_connection() {
        struct ClosedTls;
        impl AsyncRead for ClosedTls {
            fn poll_read(
                self: std::pin::Pin<&mut Self>,
                _: &mut std::task::Context<'_>,
                _: &mut tokio::io::ReadBuf<'_>,
            ) -> std::task::Poll<std::io::Result<()>> {
                Err(ErrorKind::UnexpectedEof.into()).into()
            }
        }
        let mut link = Link::new(tokio::io::join(ClosedTls, tokio::io::sink()));
        let reason = link.reader.next::<()>().await.unwrap_err();
        assert_eq!(reason, "the peer closed the connection");
    }
}
