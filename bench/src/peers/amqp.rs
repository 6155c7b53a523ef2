//! The part of AMQP 0-9-1 that the load needs: one channel, one durable queue, publisher confirms, and a consumer.
//!
//! Like the load's client for HTTP, it does as little as possible, because it shares its cores with the servers.

use anyhow::{Result, bail, ensure};
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use std::net::Ipv4Addr;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

/// The numbers of a class and of its method. The reply to a method has the next number.
type Method = (u16, u16);

const START: Method = (10, 10);
const TUNE: Method = (10, 30);
const OPEN: Method = (10, 40);
const OPEN_CHANNEL: Method = (20, 10);
const DECLARE: Method = (50, 10);
const QOS: Method = (60, 10);
const CONSUME: Method = (60, 20);
const PUBLISH: Method = (60, 40);
const DELIVER: Method = (60, 60);
const ACK: Method = (60, 80);
const SELECT_CONFIRMS: Method = (85, 10);

const METHOD_FRAME: u8 = 1;
const HEADER_FRAME: u8 = 2;
const BODY_FRAME: u8 = 3;
/// The length of the type, the channel and the size of a frame.
const FRAME_HEAD_BYTES: usize = 7;
const FRAME_END: u8 = 0xce;
/// The default of RabbitMQ, within which each payload fits into one frame.
const FRAME_BYTES_MAX: u32 = 128 << 10;
/// The properties of a message: only a delivery mode, which is "persistent".
const PERSISTENT: [u8; 3] = [0x10, 0, 2];

pub(super) const QUEUE: &str = "bench";

fn reply_to((class, method): Method) -> Method {
    (class, method + 1)
}

fn short(text: &str) -> Vec<u8> {
    [&[text.len() as u8], text.as_bytes()].concat()
}

fn long(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

/// The frames of the server.
pub(super) struct Reader {
    socket: OwnedReadHalf,
    buffer: BytesMut,
}

/// Collects frames until [`Writer::flush`].
pub(super) struct Writer {
    socket: OwnedWriteHalf,
    buffer: Vec<u8>,
}

pub(super) struct Connection {
    pub(super) reader: Reader,
    pub(super) writer: Writer,
    /// The version that the server reports.
    pub(super) version: String,
}

impl Connection {
    /// Connects as the default user, and opens the channel.
    pub(super) async fn open(port: u16) -> Result<Self> {
        let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
        socket.set_nodelay(true)?;
        let (socket, output) = socket.into_split();
        let buffer = BytesMut::new();
        let mut reader = Reader { socket, buffer };
        let mut writer = Writer {
            socket: output,
            buffer: b"AMQP\0\0\x09\x01".to_vec(),
        };
        writer.flush().await?;
        let version = version_in(&reader.method(START).await?).unwrap_or_default();
        let (mechanism, user) = (short("PLAIN"), long(b"\0guest\0guest"));
        writer.method(
            reply_to(START),
            &[&long(b""), &mechanism, &user, &short("en_US")],
        );
        writer.flush().await?;
        reader.method(TUNE).await?;
        // One channel, and no heartbeats.
        let frame_max = FRAME_BYTES_MAX.to_be_bytes();
        writer.method(reply_to(TUNE), &[&[0, 1], &frame_max, &[0, 0]]);
        let mut this = Self {
            reader,
            writer,
            version,
        };
        this.call(OPEN, &[&short("/"), &[0, 0]]).await?;
        this.call(OPEN_CHANNEL, &[&[0]]).await?;
        Ok(this)
    }

    async fn call(&mut self, method: Method, fields: &[&[u8]]) -> Result<()> {
        self.writer.method(method, fields);
        self.writer.flush().await?;
        self.reader.method(reply_to(method)).await.map(drop)
    }

    /// Creates the quorum queue. This server becomes its leader.
    pub(super) async fn declare(&mut self) -> Result<()> {
        const DURABLE: u8 = 2;
        let kind = long(&[short("x-queue-type"), vec![b'S'], long(b"quorum")].concat());
        let fields: [&[u8]; 4] = [&[0, 0], &short(QUEUE), &[DURABLE], &kind];
        self.call(DECLARE, &fields).await
    }

    /// Makes the server confirm the messages of this connection, which it numbers from 1 on.
    pub(super) async fn select_confirms(&mut self) -> Result<()> {
        self.call(SELECT_CONFIRMS, &[&[0]]).await
    }

    /// Starts the deliveries, of which at most `prefetch` are unacknowledged.
    pub(super) async fn consume(&mut self, prefetch: u16) -> Result<()> {
        let limits: [&[u8]; 3] = [&[0; 4], &prefetch.to_be_bytes(), &[0]];
        self.call(QOS, &limits).await?;
        let fields: [&[u8]; 5] = [&[0, 0], &short(QUEUE), &short("c"), &[0], &long(b"")];
        self.call(CONSUME, &fields).await
    }
}

/// Finds the field `version` in the properties of a server.
fn version_in(properties: &[u8]) -> Option<String> {
    let key = b"\x07versionS\0\0\0";
    let at = properties.windows(key.len()).position(|it| it == key)?;
    let (length, rest) = properties[at + key.len()..].split_first()?;
    Some(String::from_utf8_lossy(rest.get(..usize::from(*length))?).into_owned())
}

impl Reader {
    pub(super) fn unread_bytes(&self) -> usize {
        self.buffer.len()
    }

    async fn frame(&mut self) -> Result<Bytes> {
        loop {
            if let Some([_, _, _, size @ ..]) = self.buffer.first_chunk::<FRAME_HEAD_BYTES>() {
                let end = FRAME_HEAD_BYTES + u32::from_be_bytes(*size) as usize;
                if self.buffer.len() > end {
                    let frame = self.buffer.split_to(end + 1).freeze();
                    return Ok(frame.slice(FRAME_HEAD_BYTES..end));
                }
            }
            self.buffer.reserve(FRAME_BYTES_MAX as usize);
            let read = self.socket.read_buf(&mut self.buffer).await?;
            ensure!(read > 0, "RabbitMQ has closed the connection");
        }
    }

    /// Returns the fields of the next method, which must be this one.
    async fn method(&mut self, expected: Method) -> Result<Bytes> {
        let mut frame = self.frame().await?;
        let found = (frame.try_get_u16()?, frame.try_get_u16()?);
        if found != expected {
            bail!("RabbitMQ has sent the method {found:?} instead of {expected:?}: {frame:?}");
        }
        Ok(frame)
    }

    /// Returns the number of the next confirmed message, and whether all earlier ones are confirmed too.
    pub(super) async fn confirm(&mut self) -> Result<(u64, bool)> {
        let mut fields = self.method(ACK).await?;
        Ok((fields.try_get_u64()?, fields.try_get_u8()? != 0))
    }

    /// Returns the number and the body of the next delivery.
    pub(super) async fn delivery(&mut self) -> Result<(u64, Bytes)> {
        let mut fields = self.method(DELIVER).await?;
        // The name of the consumer, with its length.
        fields.try_get_u16()?;
        let mut header = self.frame().await?;
        header.try_get_u32()?;
        let body = match header.try_get_u64()? {
            0 => Bytes::new(),
            _ => self.frame().await?,
        };
        Ok((fields.try_get_u64()?, body))
    }
}

impl Writer {
    fn frame(&mut self, (kind, channel): (u8, u16), parts: &[&[u8]]) {
        let size: usize = parts.iter().map(|part| part.len()).sum();
        self.buffer.put_u8(kind);
        self.buffer.put_u16(channel);
        self.buffer.put_u32(size as u32);
        parts.iter().for_each(|part| self.buffer.put_slice(part));
        self.buffer.put_u8(FRAME_END);
    }

    fn method(&mut self, (class, method): Method, fields: &[&[u8]]) {
        // The methods of the connection itself use the channel 0.
        let channel = u16::from(class != START.0);
        let (class, method) = (class.to_be_bytes(), method.to_be_bytes());
        self.frame(
            (METHOD_FRAME, channel),
            &[&class, &method, &fields.concat()],
        );
    }

    pub(super) fn publish(&mut self, body: &[u8]) {
        self.method(PUBLISH, &[&[0, 0], &short(""), &short(QUEUE), &[0]]);
        let (class, size) = (PUBLISH.0.to_be_bytes(), (body.len() as u64).to_be_bytes());
        self.frame((HEADER_FRAME, 1), &[&class, &[0, 0], &size, &PERSISTENT]);
        if !body.is_empty() {
            self.frame((BODY_FRAME, 1), &[body]);
        }
    }

    /// Acknowledges a delivery and all earlier ones. The server does not reply.
    pub(super) fn acknowledge(&mut self, number: u64) {
        self.method(ACK, &[&number.to_be_bytes(), &[1]]);
    }

    pub(super) async fn flush(&mut self) -> Result<()> {
        self.socket.write_all(&self.buffer).await?;
        self.buffer.clear();
        Ok(())
    }
}
