//! gRPC: `quorate.queue.v1.Queues` over the same service as REST.
//!
//! A unary call is one operation. The two bidirectional streams, `EnqueueStream` and `Work`, have several operations in flight.
//! These operations advance only while the connection polls for responses, so a client that does not read causes no work.

mod enqueue;
mod scaler;
mod unary;

use super::Api;
use super::elements::{ELEMENT_BYTES, Elements};
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use quorate_core::error::{Code, Error};
use quorate_core::runtime::api::grpc_routes;
use quorate_core::runtime::backpressure::{MessagePermit, StreamBudget};
use quorate_core::runtime::cluster;
use quorate_proto::queue::queues_server::QueuesServer;
use quorate_proto::scaler::external_scaler_server::{self, ExternalScalerServer};
use tonic::{Request, Status, Streaming};

/// Full name of the service, for `grpc.health.v1`.
pub const SERVICE: &str = "quorate.queue.v1.Queues";

/// Full name of KEDA's external scaler.
pub const SCALER: &str = external_scaler_server::SERVICE_NAME;

/// Maximum size of a message from a client. It has room for the payloads of one log entry and their encoding overhead.
const MESSAGE_BYTES_MAX: usize = 4 << 20;

/// The response stream of a streaming call.
type Answers<T> = BoxStream<'static, Result<T, Status>>;

/// Returns the services and their reflection.
pub(super) fn router(api: &Api) -> Result<axum::Router, Error> {
    let service = QueuesServer::new(unary::Queues(api.clone()));
    let scaler = ExternalScalerServer::new(scaler::Scaler::new(api.clone()));
    let scaler = scaler.max_decoding_message_size(scaler::MESSAGE_BYTES_MAX);
    let routes = grpc_routes(
        service.max_decoding_message_size(MESSAGE_BYTES_MAX),
        &[cluster::SERVICE, SCALER],
    )?;
    Ok(routes.route_service(&format!("/{SCALER}/{{*rest}}"), scaler))
}

/// Returns the messages of a client's stream. Each message counts toward the memory budget until its `MessagePermit` is dropped.
/// The stream ends with an error when the container stops or has no memory left.
fn requests<T: prost::Message + Elements + 'static>(
    api: &Api,
    request: Request<Streaming<T>>,
) -> BoxStream<'static, Result<(T, MessagePermit), Error>> {
    let budget = StreamBudget::new(request.extensions());
    let start = (request.into_inner(), api.drain.clone(), budget);
    let requests = stream::try_unfold(start, move |(mut messages, drain, budget)| async move {
        let message = tokio::select! {
            biased;
            () = drain.cancelled() => {
                let detail = "server is shutting down; unanswered requests were not executed and can be retried on another server";
                return Err(Error::new(Code::NoQuorum, detail).retry_after_ms(0));
            }
            message = messages.message() => message,
        };
        let Some(message) = message.map_err(|status| Error::from_status(&status))? else {
            return Ok(None);
        };
        let bytes = message.encoded_len() + message.elements() * ELEMENT_BYTES;
        let permit = budget.admit(bytes).await?;
        Ok(Some(((message, permit), (messages, drain, budget))))
    });
    requests.boxed()
}
