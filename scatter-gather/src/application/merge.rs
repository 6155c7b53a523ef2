//! A [`Merger`] as a service: `POST /merge` with JSON lines, and `quorate.scatter.v1.Merge` over gRPC.

use super::{REQUEST_BYTES_MAX, respond};
use crate::merge::{MergeAccumulator, Merger, ShardAnswer, read_line};
use crate::pool::parts;
use crate::root::deadline;
use axum::Router;
use axum::extract::{FromRequest as _, Request, State};
use axum::response::Response;
use axum::routing::post;
use bytes::BytesMut;
use futures::stream::{self, BoxStream, StreamExt as _};
use quorate_core::error::{Code, Error};
use quorate_core::grpc_timeout;
use quorate_core::runtime::api::grpc_routes;
use quorate_core::runtime::extract::{BodyLimit, Raw};
use quorate_proto::scatter as pb;
use quorate_proto::scatter::merge_server::{self, MergeServer};
use std::sync::Arc;
use std::time::Duration;
use tonic::{Status, Streaming};

/// The timeout of a request without a deadline.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);

/// A merger with the memory that one request may use.
#[derive(Clone)]
struct Service {
    merger: Arc<dyn Merger>,
    merge_bytes: usize,
}

/// Serves a merger. One request may hold `merge_bytes` in its state and send up to 64 MiB of lines.
///
/// # Errors
/// The descriptors for gRPC reflection cannot be loaded, which is a bug.
pub fn merge_router(merger: impl Merger, merge_bytes: usize) -> Result<Router, Error> {
    let service = Service {
        merger: Arc::new(merger),
        merge_bytes,
    };
    let grpc = MergeServer::new(service.clone());
    let grpc = grpc_routes(grpc.max_decoding_message_size(REQUEST_BYTES_MAX), &[])?;
    Ok(Router::new()
        .route("/merge", post(over_http))
        .layer(axum::Extension(BodyLimit(REQUEST_BYTES_MAX)))
        .with_state(service)
        .merge(grpc))
}

async fn over_http(State(service): State<Service>, request: Request) -> Result<Response, Error> {
    let within = deadline(request.headers())?.unwrap_or(TIMEOUT_DEFAULT);
    let Raw(body) = Raw::from_request(request, &()).await?;
    let mut state = service.merger.init(service.merge_bytes);
    let lines = body.split(|byte| *byte == b'\n').zip(0..);
    for (line, index) in lines.filter(|(line, _)| !line.is_empty()) {
        let answer = read_line(line, index).map_err(|problem| {
            Error::invalid(format!("line {}: {problem}", u64::from(index) + 1))
        })?;
        push(&mut *state, answer)?;
    }
    let merged = state.finish(within).await?;
    Ok(respond(merged.content_type.as_deref(), merged.body))
}

fn push(state: &mut dyn MergeAccumulator, answer: ShardAnswer) -> Result<(), Error> {
    let shard = Arc::clone(&answer.shard);
    state
        .push(answer)
        .map_err(|rejected| Error::invalid(format!("shard {shard}: {rejected}")))
}

impl Service {
    /// Reads a stream of answers and merges each when it is whole.
    async fn read(
        &self,
        mut stream: Streaming<pb::MergePiece>,
    ) -> Result<Box<dyn MergeAccumulator>, Status> {
        let mut state = self.merger.init(self.merge_bytes);
        let mut open: Option<(pb::MergePiece, BytesMut)> = None;
        while let Some(part) = stream.message().await? {
            let more = part.more;
            let (head, mut body) = open.take().unwrap_or_else(|| {
                let head = pb::MergePiece {
                    body: bytes::Bytes::new(),
                    ..part.clone()
                };
                (head, BytesMut::new())
            });
            if head.index != part.index {
                return Err(Error::invalid(
                    "index: the previous answer was not complete (more), and this is another one",
                )
                .into());
            }
            if body.len() + part.body.len() > REQUEST_BYTES_MAX {
                let detail = format!("an answer is over {REQUEST_BYTES_MAX} bytes: send less");
                return Err(Error::new(Code::TooLarge, detail).into());
            }
            body.extend_from_slice(&part.body);
            if more {
                open = Some((head, body));
                continue;
            }
            let status = u16::try_from(head.status);
            let answer = ShardAnswer {
                shard: head.shard.into(),
                index: head.index,
                status: status.map_err(|_| Error::invalid("status: it is not an HTTP status"))?,
                content_type: (!head.content_type.is_empty()).then(|| head.content_type.into()),
                body: body.freeze(),
                nested: false,
            };
            push(&mut *state, answer)?;
        }
        match open {
            None => Ok(state),
            Some(_) => Err(Error::invalid("the stream ends within an answer (more)").into()),
        }
    }
}

#[tonic::async_trait]
impl merge_server::Merge for Service {
    type MergeStream = BoxStream<'static, Result<pb::MergedPart, Status>>;

    async fn merge(
        &self,
        request: tonic::Request<Streaming<pb::MergePiece>>,
    ) -> Result<tonic::Response<Self::MergeStream>, Status> {
        let within = grpc_timeout::of(request.metadata())?.unwrap_or(TIMEOUT_DEFAULT);
        let start = tokio::time::Instant::now();
        let state = tokio::time::timeout(within, self.read(request.into_inner()))
            .await
            .map_err(|_| Error::new(Code::DeadlineExceeded, "the deadline has passed"))??;
        let within = within.saturating_sub(start.elapsed());
        let merged = state.finish(within).await.map_err(Error::from)?;
        let mut content_type = Some(merged.content_type.map(String::from).unwrap_or_default());
        let parts = parts(merged.body).map(move |body| {
            Ok(pb::MergedPart {
                body,
                content_type: content_type.take().unwrap_or_default(),
            })
        });
        Ok(tonic::Response::new(stream::iter(parts).boxed()))
    }
}
