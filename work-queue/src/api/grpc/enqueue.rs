//! `EnqueueStream`: receives numbered requests and sends acknowledgements in the order of completion.
//!
//! Several requests are in flight at once, with a limit on their number and bytes. At the limit, further messages wait in the
//! connection. Acknowledgements that are ready together are sent in one message.

use super::Answers;
use crate::api::{Api, trace};
use crate::machine::Command;
use crate::service::{QueueService as _, RequestContext};
use crate::wire::Wire as _;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use quorate_core::error::Error;
use quorate_core::key;
use quorate_core::runtime::backpressure::MessagePermit;
use quorate_proto::queue as pb;
use std::future::ready;
use std::sync::{Arc, OnceLock};

/// Maximum number of requests in flight. They fill the next log entries while one is synced.
const IN_FLIGHT_MAX: usize = 64;
/// Maximum number of acknowledgements in one message, each with up to a thousand IDs.
const ACKS_MAX: usize = 64;

/// Returns the responses to a stream of requests. An error in the request stream is returned after the last acknowledgement.
/// `context` is the `traceparent` header of the call.
pub(super) fn stream(
    api: Api,
    caller: RequestContext,
    context: Option<Arc<str>>,
    requests: BoxStream<'static, Result<(pb::EnqueueStreamRequest, MessagePermit), Error>>,
) -> Answers<pb::EnqueueStreamResponse> {
    let end = Arc::new(OnceLock::new());
    let ended = Arc::clone(&end);
    let end = stream::once(ready(())).filter_map(move |()| {
        let error = end.get().cloned();
        ready(error.map(|error: Error| Err(error.into())))
    });
    requests
        .scan((), move |(), request| {
            ready(request.map_err(|error| ended.set(error)).ok())
        })
        .map(move |(request, permit)| {
            let (api, caller, context) = (api.clone(), caller.clone(), context.clone());
            async move {
                let (number, stream) = (request.number, request.stream);
                let result = match enqueue(&api, caller, context, request).await {
                    Ok(enqueued) => pb::enqueue_ack::Result::Enqueued(enqueued),
                    Err(error) => pb::enqueue_ack::Result::Error(error.into_pb()),
                };
                drop(permit);
                pb::EnqueueAck {
                    number,
                    stream,
                    result: Some(result),
                }
            }
        })
        .buffer_unordered(IN_FLIGHT_MAX)
        .ready_chunks(ACKS_MAX)
        .map(|acks| Ok(pb::EnqueueStreamResponse { acks }))
        .chain(end)
        .boxed()
}

async fn enqueue(
    api: &Api,
    mut caller: RequestContext,
    context: Option<Arc<str>>,
    request: pb::EnqueueStreamRequest,
) -> Result<pb::EnqueueResponse, Error> {
    if request.stream != 0 {
        let key = key::stream_key(request.stream, request.number, request.done_below)?;
        caller.key = Some(key);
    }
    let mut command = Command::try_from(pb::EnqueueRequest {
        queue: request.queue,
        jobs: request.jobs,
    })?;
    trace(&mut command, context.as_ref());
    api.service.execute(&caller, command).await?.try_into()
}
