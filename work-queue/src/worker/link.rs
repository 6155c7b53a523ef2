//! The worker's end of its stream to the queue. The other end is [`work_stream`], on a server or in this process.

use super::work_stream::{self, Responses};
#[cfg(feature = "client")]
use crate::client::WorkStream;
use crate::machine::SessionId;
use crate::queue::Queue;
use crate::service::{QueueService, RequestContext};
use futures::StreamExt as _;
use quorate_core::error::{Code, Error};
use quorate_proto::queue as pb;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// Maximum number of messages that wait to be sent. There are normally few, because the engine limits what is in flight.
const WAITING_MAX: usize = 256;
/// Time within which a server must open a session. After that, the worker tries another server.
const OPEN_MAX: Duration = Duration::from_secs(5);

/// An open stream.
pub(crate) enum QueueLink {
    /// To a server.
    #[cfg(feature = "client")]
    Remote(Box<WorkStream>),
    /// To a service in this process.
    Local(mpsc::Sender<pb::WorkRequest>, Responses),
}

impl QueueLink {
    /// Opens a stream, and a session unless `hello` names one.
    pub(crate) async fn open(
        queue: Queue,
        hello: pb::WorkHello,
    ) -> Result<(Self, SessionId), Error> {
        let mut link = Self::connect(queue.service()).await?;
        link.send(pb::WorkRequest {
            hello: Some(hello),
            ..Default::default()
        });
        let late = |_| {
            let detail = "the queue did not open a session in time";
            Err(Error::new(Code::DeadlineExceeded, detail))
        };
        let first = tokio::time::timeout(OPEN_MAX, link.next()).await;
        let session = first.unwrap_or_else(late).and_then(|first| {
            let detail = "the server opened no session; use matching versions";
            first
                .session
                .ok_or_else(|| Error::new(Code::Internal, detail))
        });
        match session {
            Ok(session) => Ok((link, SessionId(session))),
            Err(error) => {
                link.failed(&error);
                Err(error)
            }
        }
    }

    /// Opens a stream without a session.
    async fn connect(service: Arc<dyn QueueService>) -> Result<Self, Error> {
        #[cfg(feature = "client")]
        if let Some(client) = service.client() {
            let stream = client.work().await?;
            return Ok(Self::Remote(Box::new(stream)));
        }
        Ok(Self::local(service))
    }

    /// Returns a stream to a service in this process.
    fn local(service: Arc<dyn QueueService>) -> Self {
        let (up, requests) = mpsc::channel(WAITING_MAX);
        let requests = ReceiverStream::new(requests)
            .map(|request| Ok((request, ())))
            .boxed();
        Self::Local(
            up,
            work_stream::serve(service, RequestContext::default(), requests),
        )
    }

    /// Sends a message, or drops it if the stream is full or closed. Such a stream is broken, which the engine notices when its
    /// heartbeats get no responses.
    pub(crate) fn send(&self, request: pb::WorkRequest) {
        let up = match self {
            #[cfg(feature = "client")]
            Self::Remote(stream) => &stream.up,
            Self::Local(up, _) => up,
        };
        if let Err(error) = up.try_send(request) {
            tracing::debug!(%error, "cannot send to the queue");
        }
    }

    /// Returns the next response.
    pub(crate) async fn next(&mut self) -> Result<pb::WorkResponse, Error> {
        match self {
            #[cfg(feature = "client")]
            Self::Remote(stream) => stream.next().await,
            Self::Local(_, responses) => responses.next().await.unwrap_or_else(|| {
                let detail = "the queue ended the stream";
                Err(Error::new(Code::OutcomeUnknown, detail))
            }),
        }
    }

    /// Whether the stream should be replaced, because another server leads.
    pub(crate) fn is_at_follower(&self) -> bool {
        match self {
            #[cfg(feature = "client")]
            Self::Remote(stream) => stream.is_at_follower(),
            Self::Local(..) => false,
        }
    }

    /// Counts a failure against the server, so that the next stream goes to another one.
    pub(crate) fn failed(&self, error: &Error) {
        match self {
            #[cfg(feature = "client")]
            Self::Remote(stream) => {
                stream.failed(error);
            }
            Self::Local(..) => tracing::debug!(%error, "the stream within this process failed"),
        }
    }
}

#[cfg(all(test, feature = "client"))]
mod tests {
    use super::*;
    use crate::client::Client;
    use quorate_core::client::Config as ClientConfig;

    /// Proves that workers use the stream of a client that was passed as a service. Only this stream needs a connection.
    #[tokio::test]
    async fn workers_of_a_client_use_its_stream() {
        // Nothing listens on this port.
        let client = Client::new(&ClientConfig::servers("127.0.0.1:1")).unwrap();
        let queue = Queue::from_service(Arc::new(client));
        assert!(QueueLink::connect(queue.service()).await.is_err());
    }
}
