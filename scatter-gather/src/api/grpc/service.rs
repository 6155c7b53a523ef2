//! The methods of the service.

use super::account::account;
use crate::Warning;
use crate::pool::parts;
use crate::root::{Answer, Root, ScatterRequest};
use futures::stream::{self, BoxStream, StreamExt as _};
use http::HeaderMap;
use http::header::{CONTENT_TYPE, HeaderValue, TE};
use quorate_core::access::Role;
use quorate_core::error::Error;
use quorate_core::grpc_timeout;
use quorate_core::runtime::api::caller;
use quorate_core::types::Name;
use quorate_proto::scatter as pb;
use quorate_proto::scatter::scatter_server;
use std::pin::pin;
use std::sync::Arc;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

/// The service.
pub(super) struct Scatter(pub(super) Arc<Root>);

impl Scatter {
    async fn ask(&self, request: Request<pb::QueryRequest>) -> Result<(Answer, bool), Status> {
        let timeout = grpc_timeout::of(request.metadata())?;
        let (metadata, extensions, asked) = request.into_parts();
        let caller = caller(&extensions);
        let name = Name::new(&asked.fanout).map_err(Error::from)?;
        caller.require("query", Role::Producer, (&name).into())?;
        let fanout = self.0.fanout(&name)?;
        let headers = headers(metadata, &asked.content_type)?;
        let mut request = ScatterRequest::query(asked.body).with_headers(headers)?;
        request.timeout = match (timeout, request.timeout) {
            (Some(a), Some(b)) => Some(a.min(b)),
            (a, b) => a.or(b),
        };
        let range = asked.range.map(|range| (range.from, range.to));
        request.only(asked.keys, range)?;
        request.shards.extend(asked.shards);
        let mut warnings = HeaderMap::new();
        let ask = async {
            let result = self.0.ask_in_detail(&fanout, &request, false).await;
            result.map_err(|failed| {
                Warning::write_headers(&failed.warnings, &mut warnings);
                failed.error
            })
        };
        let result = caller
            .audited("query", Role::Producer, &name, pin!(ask))
            .await;
        let answer = result.map_err(|error| {
            let mut status = Status::from(error);
            *status.metadata_mut() = MetadataMap::from_headers(warnings);
            status
        })?;
        Ok((answer, asked.explain))
    }
}

/// Returns the metadata as HTTP headers, without those that are specific to gRPC.
fn headers(metadata: MetadataMap, content_type: &str) -> Result<HeaderMap, Error> {
    let mut headers = metadata.into_headers();
    headers.remove(TE);
    headers.remove(CONTENT_TYPE);
    let own: Vec<_> = headers
        .keys()
        .filter(|name| name.as_str().starts_with("grpc-") || name.as_str().ends_with("-bin"))
        .cloned()
        .collect();
    for name in own {
        headers.remove(name);
    }
    if !content_type.is_empty() {
        let value = HeaderValue::from_str(content_type)
            .map_err(|_| Error::invalid("content_type: it is not a content type"))?;
        headers.insert(CONTENT_TYPE, value);
    }
    Ok(headers)
}

fn content_type(answer: &Answer) -> String {
    let given = answer.merged.content_type.as_deref();
    given.unwrap_or_default().to_owned()
}

#[tonic::async_trait]
impl scatter_server::Scatter for Scatter {
    async fn query(
        &self,
        request: Request<pb::QueryRequest>,
    ) -> Result<Response<pb::Answer>, Status> {
        let (answer, explain) = self.ask(request).await?;
        Ok(Response::new(pb::Answer {
            account: Some(account(&answer, explain)),
            content_type: content_type(&answer),
            result: answer.merged.body,
        }))
    }

    type QueryStreamStream = BoxStream<'static, Result<pb::AnswerPart, Status>>;

    async fn query_stream(
        &self,
        request: Request<pb::QueryRequest>,
    ) -> Result<Response<Self::QueryStreamStream>, Status> {
        use pb::answer_part::Part;
        let (answer, explain) = self.ask(request).await?;
        let closing = Part::Closing(pb::Closing {
            content_type: content_type(&answer),
            account: Some(account(&answer, explain)),
        });
        let parts = parts(answer.merged.body).map(Part::Result);
        let parts = parts.chain(std::iter::once(closing));
        let parts = parts.map(|part| Ok(pb::AnswerPart { part: Some(part) }));
        Ok(Response::new(stream::iter(parts).boxed()))
    }
}
