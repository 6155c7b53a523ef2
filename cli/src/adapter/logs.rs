//! Writes the converted output of applications to stdout.
//!
//! A slow reader of stdout slows down the application, as it would without the adapter. A reader that has stopped does not: the
//! lines are then dropped and counted. Quorate's own lines go to stderr, so a flood cannot displace them.

use super::convert::lines::Converter;
use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream};
use quorate_core::output::Destination;
use quorate_runner::agent::OutputObserver;
use quorate_work_queue::machine::Lease;
use std::os::fd::AsFd;
use std::pin::pin;
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::io::ReaderStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The limit on the unwritten text. Above it, the streams wait for the reader.
const WAITING_BYTES_MAX: usize = 64 << 10;
/// The interval at which a waiting stream checks whether the reader has caught up.
const CHECK_INTERVAL: Duration = Duration::from_millis(2);
/// The time that the remaining processes of an application have for their last lines.
const LINGER: Duration = Duration::from_millis(500);
/// The number of streams of finished attempts that may wait for the reader, in addition to the two of each running command.
/// Beyond it, all streams stop waiting, so that they do not pile up in memory. Their lines can then be dropped.
const FINISHED_STREAMS_MAX: usize = 32;

/// The streams that are being converted.
#[derive(Clone, Debug)]
pub(crate) struct Logs {
    streams: TaskTracker,
    streams_max: usize,
    /// Cancelled when the streams must stop waiting for the end of their pipes.
    closing: CancellationToken,
}

impl Logs {
    /// Prepares for this number of concurrent commands.
    pub(crate) fn new(commands: usize) -> Self {
        Self {
            streams: TaskTracker::new(),
            streams_max: 2 * commands + FINISHED_STREAMS_MAX,
            closing: CancellationToken::new(),
        }
    }

    /// Converts the output in a pipe.
    pub(crate) fn read(&self, name: &str, pipe: impl AsyncRead + AsFd + Unpin + Send + 'static) {
        let (logs, converter) = (self.clone(), Converter::new(name, Vec::new()));
        self.streams.spawn(async move {
            let (mut pipe, mut converter) = (pipe, converter);
            let chunks = chunks_of(&mut pipe).take_until(logs.closing.cancelled());
            logs.write(&mut converter, chunks).await;
            // A daemon can keep the pipe open and continue to write, so only the present content is read.
            let left = rustix::io::ioctl_fionread(&pipe).unwrap_or(0);
            logs.write(&mut converter, chunks_of(pipe.take(left))).await;
            write_last(converter);
        });
    }

    /// Waits until the last lines are written, for at most `limit` after [`LINGER`]. Call it after the application has
    /// exited.
    pub(crate) async fn finish(&self, limit: Duration) {
        self.streams.close();
        let _ = timeout(LINGER, self.streams.wait()).await;
        self.closing.cancel();
        let written = async {
            self.streams.wait().await;
            while Destination::Stdout.is_behind(0) {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        };
        if timeout(limit, written).await.is_err() {
            tracing::warn!("the last lines of the application may be lost, because stdout is slow");
        }
    }

    async fn write(&self, converter: &mut Converter, chunks: impl Stream<Item = Bytes>) {
        let mut chunks = pin!(chunks);
        while let Some(chunk) = chunks.next().await {
            let (mut bytes, now) = (&chunk[..], SystemTime::now());
            while let Some(line) = converter.next(&mut bytes, now) {
                while Destination::Stdout.is_behind(WAITING_BYTES_MAX)
                    && self.streams.len() <= self.streams_max
                {
                    tokio::time::sleep(CHECK_INTERVAL).await;
                }
                Destination::Stdout.line(line);
            }
            // The sidecar or the worker runs on the same threads.
            tokio::task::yield_now().await;
        }
    }
}

impl OutputObserver for Logs {
    fn observe(&self, lease: &Lease, name: &'static str, mut chunks: mpsc::Receiver<Bytes>) {
        let mut fields = vec![
            ("queue", lease.queue.as_str().into()),
            ("job", lease.job.to_string().into()),
            ("attempt", lease.attempt.into()),
        ];
        let trace = (lease.traceparent.as_deref()).and_then(|parent| parent.split('-').nth(1));
        fields.extend(trace.map(|id| ("trace_id", id.into())));
        let (logs, mut converter) = (self.clone(), Converter::new(name, fields));
        self.streams.spawn(async move {
            let chunks = stream::poll_fn(|context| chunks.poll_recv(context));
            logs.write(&mut converter, chunks).await;
            write_last(converter);
        });
    }
}

fn chunks_of(pipe: impl AsyncRead) -> impl Stream<Item = Bytes> {
    // The stream ends after an error.
    ReaderStream::new(pipe).map(Result::unwrap_or_default)
}

fn write_last(mut converter: Converter) {
    if let Some(line) = converter.finish(SystemTime::now()) {
        Destination::Stdout.line(line);
    }
}
