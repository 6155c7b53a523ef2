//! A [`Merger`] as a service: `POST /merge` with JSON lines, and `quorate.scatter.v1.Merge` over gRPC.

use super::{REQUEST_BYTES_MAX, respond};
use crate::merge::line::{Entry, read_line};
use crate::merge::{MergeAccumulator, MergeRequest, Merger, Page, ShardAnswer};
use crate::pool::merge_headers::{HEADER_PREFIX, LIMIT, METHOD, OFFSET, PATH, QUERY};
use crate::pool::parts;
use crate::root::deadline;
use axum::Router;
use axum::extract::{FromRequest as _, Request, State};
use axum::response::Response;
use axum::routing::post;
use bytes::{Bytes, BytesMut};
use futures::stream::{self, BoxStream, StreamExt as _};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use quorate_core::error::{Code, Error};
use quorate_core::grpc_timeout;
use quorate_core::runtime::api::grpc_routes;
use quorate_core::runtime::extract::{BodyLimit, Raw};
use quorate_proto::scatter as pb;
use quorate_proto::scatter::merge_server::{self, MergeServer};
use std::str::FromStr;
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
/// [`Merger::init_for`] receives the client's request, with the body and the headers that the definition asks for. If the root
/// does not describe the request, because the query is too long, [`Merger::init`] is called instead.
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
    let call = request.headers().clone();
    let Raw(body) = Raw::from_request(request, &()).await?;
    let mut merging = Merging::new(service, call);
    let mut request_lines = 0;
    let lines = body.split(|byte| *byte == b'\n').zip(0_u32..);
    for (line, at) in lines.filter(|(line, _)| !line.is_empty()) {
        let entry = read_line(line, at - request_lines)
            .map_err(|problem| Error::invalid(format!("line {}: {problem}", u64::from(at) + 1)))?;
        request_lines += u32::from(matches!(entry, Entry::Request { .. }));
        merging.add(entry)?;
    }
    let state = merging.take_state()?;
    let merged = state.finish(within).await?;
    Ok(respond(merged.content_type.as_deref(), merged.body))
}

/// Parses a header, if the call has it.
fn header<T: FromStr>(call: &HeaderMap, name: &str) -> Result<Option<T>, Error> {
    let Some(value) = call.get(name) else {
        return Ok(None);
    };
    let parsed = value.to_str().ok().and_then(|text| text.parse::<T>().ok());
    parsed
        .map(Some)
        .ok_or_else(|| Error::invalid(format!("{name}: the value is malformed")))
}

/// Returns the client's page, if the call has one.
fn page(call: &HeaderMap) -> Result<Option<Page>, Error> {
    match (
        header::<usize>(call, OFFSET)?,
        header::<usize>(call, LIMIT)?,
    ) {
        (None, None) => Ok(None),
        (Some(offset), Some(limit)) if offset.checked_add(limit).is_some() => {
            Ok(Some(Page::new(offset, limit)))
        }
        _ => Err(Error::invalid(format!(
            "{OFFSET}, {LIMIT}: send both, with a sum of at most {}",
            usize::MAX
        ))),
    }
}

/// Returns the client's headers: the named ones, and the content type of its body.
fn client_headers(call: &HeaderMap, content_type: Option<&str>) -> HeaderMap {
    let named = call.iter().filter_map(|(name, value)| {
        let name = name.as_str().strip_prefix(HEADER_PREFIX)?;
        Some((HeaderName::try_from(name).ok()?, value.clone()))
    });
    let mut headers: HeaderMap = named.collect();
    if let Some(value) = content_type.and_then(|text| HeaderValue::from_str(text).ok()) {
        headers.entry(CONTENT_TYPE).or_insert(value);
    }
    headers
}

/// One call of a root.
struct Merging {
    service: Service,
    /// The headers or the metadata of the call.
    call: HeaderMap,
    /// The first entry creates the state, because it may have the body of the client's request.
    state: Option<Box<dyn MergeAccumulator>>,
}

impl Merging {
    fn new(service: Service, call: HeaderMap) -> Self {
        Self {
            service,
            call,
            state: None,
        }
    }

    fn init(
        &self,
        content_type: Option<&str>,
        body: &Bytes,
    ) -> Result<Box<dyn MergeAccumulator>, Error> {
        let (service, call) = (&self.service, &self.call);
        let Some(method) = header::<Method>(call, METHOD)? else {
            return Ok(service.merger.init(service.merge_bytes));
        };
        let path = header::<String>(call, PATH)?.unwrap_or_default();
        let query = header::<String>(call, QUERY)?.unwrap_or_default();
        let page = page(call)?;
        let request = MergeRequest {
            method: &method,
            path: &path,
            query: &query,
            headers: &client_headers(call, content_type),
            body,
            page: page.as_ref(),
        };
        Ok(service.merger.init_for(service.merge_bytes, &request))
    }

    fn take_state(&mut self) -> Result<Box<dyn MergeAccumulator>, Error> {
        match self.state.take() {
            Some(state) => Ok(state),
            None => self.init(None, &Bytes::new()),
        }
    }

    fn add(&mut self, entry: Entry) -> Result<(), Error> {
        let state = match entry {
            Entry::Request { .. } if self.state.is_some() => {
                return Err(Error::invalid("request: send it once, before the answers"));
            }
            Entry::Request { content_type, body } => self.init(content_type.as_deref(), &body)?,
            Entry::Answer(answer) => {
                let shard = Arc::clone(&answer.shard);
                let mut state = self.take_state()?;
                state
                    .push(answer)
                    .map_err(|rejected| Error::invalid(format!("shard {shard}: {rejected}")))?;
                state
            }
        };
        self.state = Some(state);
        Ok(())
    }

    /// Reads a stream of answers and merges each when it is whole.
    async fn read(
        mut self,
        mut stream: Streaming<pb::MergePiece>,
    ) -> Result<Box<dyn MergeAccumulator>, Status> {
        let mut open: Option<(pb::MergePiece, BytesMut)> = None;
        while let Some(part) = stream.message().await? {
            let more = part.more;
            let (head, mut body) = open.take().unwrap_or_else(|| {
                let head = pb::MergePiece {
                    body: Bytes::new(),
                    ..part.clone()
                };
                (head, BytesMut::new())
            });
            if head.index != part.index || head.request != part.request {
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
            let content_type = (!head.content_type.is_empty()).then(|| head.content_type.into());
            let body = body.freeze();
            if head.request {
                self.add(Entry::Request { content_type, body })?;
                continue;
            }
            let status = u16::try_from(head.status);
            let answer = ShardAnswer {
                shard: head.shard.into(),
                index: head.index,
                status: status.map_err(|_| Error::invalid("status: it is not an HTTP status"))?,
                content_type,
                body,
                nested: false,
            };
            self.add(Entry::Answer(answer))?;
        }
        match open {
            None => self.take_state().map_err(Status::from),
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
        let (metadata, _, pieces) = request.into_parts();
        let merging = Merging::new(self.clone(), metadata.into_headers());
        let state = tokio::time::timeout(within, merging.read(pieces))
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
