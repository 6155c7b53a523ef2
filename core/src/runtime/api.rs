//! The common parts of all APIs: the sender of a request, the key that makes a retry safe, and descriptions of the API.

use super::extract::{Json, OptionalJson, Raw};
use super::{openapi, problem};
use crate::clock;
use crate::connections::{Connection, budget_of};
use crate::error::Error;
use crate::grpc_timeout;
use crate::key::{self, IDEMPOTENCY_KEY, idempotency_key};
use crate::service::RequestContext;
use crate::types::{MonoInstant, Principal};
use axum::body::Body;
use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get};
use futures::{Stream, StreamExt as _, stream};
use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{Extensions, HeaderMap};
use prost::Message;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tonic::server::NamedService;
use tonic::service::Routes;
use tower::Service;
use utoipa::OpenApi as _;
use utoipa::openapi::path::{Parameter, ParameterBuilder, ParameterIn};
use utoipa::openapi::schema::{ObjectBuilder, Type};
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityRequirement, SecurityScheme};
use utoipa::openapi::{OpenApi, RefOr, Required};

/// The part of a gRPC timeout that is reserved for the transfer of the response.
const ERROR_TRANSFER_MAX: Duration = Duration::from_millis(100);

/// The time between two keep-alive comments on an idle event stream. They let a client detect a dead connection.
const COMMENT_EVERY: Duration = Duration::from_secs(10);

/// The delay after which a client reconnects when an event stream has ended.
const RECONNECT_AFTER: Duration = Duration::from_millis(500);

/// The header of an event stream without which nginx holds the events back until its buffer is full.
pub(super) const UNBUFFERED: [(&str, &str); 1] = [("x-accel-buffering", "no")];

/// A mutation with a JSON body.
#[derive(Debug)]
pub struct Mutation<T> {
    /// The caller, with the key of `Idempotency-Key`.
    pub caller: RequestContext,
    /// The time at which the request arrived, on CLOCK_BOOTTIME. The client has sent it before this time.
    pub received: MonoInstant,
    /// The body.
    pub body: T,
}

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Mutation<T> {
    type Rejection = Error;

    async fn from_request(request: Request, state: &S) -> Result<Self, Error> {
        let received = clock::boottime();
        let (request, caller) = identify(request).await?;
        let Json(body) = Json::from_request(request, state).await?;
        Ok(Self {
            caller,
            received,
            body,
        })
    }
}

/// A mutation without a body, or with `{}`. It contains the caller, with the key of `Idempotency-Key`.
#[derive(Debug)]
pub struct MutationWithoutBody(pub RequestContext);

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Empty {}

impl<S: Send + Sync> FromRequest<S> for MutationWithoutBody {
    type Rejection = Error;

    async fn from_request(request: Request, state: &S) -> Result<Self, Error> {
        let (request, caller) = identify(request).await?;
        let OptionalJson(Empty {}) = OptionalJson::from_request(request, state).await?;
        Ok(Self(caller))
    }
}

/// The caller of a query.
#[derive(Debug)]
pub struct QueryCaller(pub RequestContext);

impl<S: Send + Sync> FromRequestParts<S> for QueryCaller {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, Error> {
        Ok(Self(caller(&parts.extensions)))
    }
}

/// Returns the caller of a request that has these extensions.
pub fn caller(extensions: &Extensions) -> RequestContext {
    let connection = extensions.get::<Arc<Connection>>();
    RequestContext {
        principal: extensions
            .get()
            .cloned()
            .unwrap_or_else(Principal::anonymous),
        permissions: extensions.get().cloned(),
        source: connection.map(|connection| connection.source()),
        client_closed: connection.map_or_else(CancellationToken::new, |connection| {
            connection.client_closed.clone()
        }),
        budget: budget_of(extensions),
        ..RequestContext::default()
    }
}

/// Returns the request and its caller. If the request has an `Idempotency-Key`, this reads the body, and adds a key with a hash
/// of the body to the caller.
///
/// # Errors
/// The key is malformed, or the body cannot be read.
pub async fn identify(request: Request) -> Result<(Request, RequestContext), Error> {
    let mut caller = caller(request.extensions());
    let Some(key) = header(request.headers(), IDEMPOTENCY_KEY)?.map(str::to_owned) else {
        return Ok((request, caller));
    };
    let (parts, body) = request.into_parts();
    let route = format!("{} {}", parts.method, parts.uri.path());
    let query = parts.uri.query().unwrap_or_default().as_bytes();
    let Raw(body) = Raw::from_request(Request::from_parts(parts.clone(), body), &()).await?;
    let key = idempotency_key(&caller.principal, &route, &key, &[query, &body])?;
    caller.key = Some(key);
    Ok((Request::from_parts(parts, Body::from(body)), caller))
}

/// Returns the value of a header that may be present once.
///
/// # Errors
/// It is present more than once, or is not text.
pub fn header<'a>(headers: &'a HeaderMap, name: &str) -> Result<Option<&'a str>, Error> {
    let mut values = headers.get_all(name).iter();
    let Some(value) = values.next() else {
        return Ok(None);
    };
    if values.next().is_some() {
        let detail = format!("{name}: present more than once; send it once");
        return Err(Error::invalid(detail));
    }
    let text = value.to_str().map(Some);
    text.map_err(|_| Error::invalid(format!("{name}: send visible ASCII characters only")))
}

/// Returns a response with server-sent events. It begins with a comment, so that a client knows that it is subscribed.
pub fn event_stream<E: Into<axum::BoxError> + Send + 'static>(
    events: impl Stream<Item = Result<Event, E>> + Send + 'static,
) -> Response {
    let hello = Event::default().retry(RECONNECT_AFTER).comment("listening");
    let keep_alive = KeepAlive::new().interval(COMMENT_EVERY).text("keep-alive");
    let events = stream::iter([Ok::<_, E>(hello)]).chain(events);
    (UNBUFFERED, Sse::new(events).keep_alive(keep_alive)).into_response()
}

/// Returns the caller of a gRPC method, without a key.
///
/// # Errors
/// `grpc-timeout` is malformed.
pub fn grpc_caller<T>(request: &tonic::Request<T>) -> Result<RequestContext, Error> {
    let mut caller = caller(request.extensions());
    if let Some(limit) = grpc_timeout::of(request.metadata())? {
        // The server gives up a little before the client does, so that the client still receives the error with the reason.
        let limit = limit - (limit / 10).min(ERROR_TRANSFER_MAX);
        caller.timeout = caller.timeout.min(limit);
    }
    Ok(caller)
}

/// Like `grpc_caller`, but adds the key that makes a retry safe. `method` is the scope of an idempotency key.
///
/// # Errors
/// The metadata is malformed.
pub fn grpc_mutation<T: Message>(
    request: &tonic::Request<T>,
    method: &str,
) -> Result<RequestContext, Error> {
    let mut caller = grpc_caller(request)?;
    let body = || request.get_ref().encode_to_vec();
    caller.key = key::from_metadata(request.metadata(), &caller.principal, method, body)?;
    Ok(caller)
}

/// Returns the route that serves the OpenAPI document. Adds the routes of the container, the security schemes, and the error
/// responses of all operations to the document.
///
/// # Errors
/// A bug: the document cannot be encoded.
pub fn openapi_json<S: Clone + Send + Sync + 'static>(
    mut document: OpenApi,
) -> Result<MethodRouter<S>, Error> {
    document.merge(super::info::ApiDoc::openapi());
    document.merge(super::telemetry::filter::ApiDoc::openapi());
    add_security_schemes(&mut document);
    for path in document.paths.paths.values_mut() {
        let operations = [
            &mut path.get,
            &mut path.put,
            &mut path.post,
            &mut path.delete,
        ];
        for operation in operations.into_iter().flatten() {
            let responses = &mut operation.responses.responses;
            for response in responses.values_mut() {
                // OpenAPI requires a description.
                if let RefOr::T(response) = response
                    && response.description.is_empty()
                {
                    response.description = "The request was executed".to_owned();
                }
            }
            let rejected = problem::describe("The request was rejected");
            let failed = problem::describe("The request failed, or its outcome is unknown");
            responses.insert("4XX".to_owned(), rejected.into());
            responses.insert("5XX".to_owned(), failed.into());
        }
    }
    let mut document = serde_json::to_value(document).map_err(|error| {
        let detail = format!("the OpenAPI document cannot be encoded: {error}");
        Error::internal(detail)
    })?;
    openapi::adapt_to_generators(&mut document);
    let text = document.to_string();
    Ok(get(async move || {
        ([(CONTENT_TYPE, "application/json")], text.clone()).into_response()
    }))
}

/// Declares the header `Idempotency-Key`, and the `related` ones, for each operation that is no `GET`. `except` has the IDs of
/// those for which no response is stored.
pub fn declare_idempotency_key(document: &mut OpenApi, related: &[Parameter], except: &[&str]) {
    let schema = ObjectBuilder::new()
        .schema_type(Type::String)
        .min_length(Some(1))
        .max_length(Some(key::IDEMPOTENCY_KEY_BYTES_MAX));
    let key = ParameterBuilder::new()
        .name("Idempotency-Key")
        .parameter_in(ParameterIn::Header)
        .required(Required::False)
        .description(Some(
            "Makes a retry safe: a request with the same key and content returns the stored response. Use a UUID, for example.",
        ))
        .schema(Some(schema))
        .build();
    for path in document.paths.paths.values_mut() {
        let operations = [&mut path.put, &mut path.post, &mut path.delete];
        for operation in operations.into_iter().flatten() {
            if except.contains(&operation.operation_id.as_deref().unwrap_or_default()) {
                continue;
            }
            let parameters = operation.parameters.get_or_insert_default();
            parameters.push(key.clone().into());
            parameters.extend(related.iter().cloned().map(Into::into));
        }
    }
}

/// Describes the credentials of a client. The settings of a server decide whether it needs none, one of them, or both.
fn add_security_schemes(document: &mut OpenApi) {
    const TOKEN: &str = "token";
    const CERTIFICATE: &str = "client_certificate";
    let token = HttpBuilder::new()
        .scheme(HttpAuthScheme::Bearer)
        .description(Some(
            "A token in the server's QUORATE_TOKEN_FILE or QUORATE_ROLES_FILE. A server without these files needs none.",
        ));
    let certificate = SecurityScheme::MutualTls {
        description: Some(
            "A certificate of the authority in the server's QUORATE_TLS_CA. A server without this setting needs none."
                .to_owned(),
        ),
        deprecated: None,
        extensions: None,
    };
    let components = document.components.get_or_insert_default();
    components.add_security_scheme(TOKEN, SecurityScheme::Http(token.build()));
    components.add_security_scheme(CERTIFICATE, certificate);
    let all_of = |schemes: &[&str]| {
        let none = SecurityRequirement::default();
        let no_scopes: [&str; 0] = [];
        schemes
            .iter()
            .fold(none, |all, scheme| all.add(*scheme, no_scopes))
    };
    let alternatives: [&[&str]; 4] = [&[TOKEN], &[CERTIFICATE], &[TOKEN, CERTIFICATE], &[]];
    document.security = Some(alternatives.map(all_of).into());
}

/// Returns the routes of a gRPC service and of server reflection. Reflection also lists `others`, the other services on the same
/// port.
///
/// # Errors
/// A bug: the descriptors cannot be decoded.
pub fn grpc_routes<G>(service: G, others: &[&str]) -> Result<axum::Router, Error>
where
    G: Service<http::Request<tonic::body::Body>, Error = Infallible>
        + NamedService
        + Clone
        + Send
        + Sync
        + 'static,
    G::Response: IntoResponse,
    G::Future: Send + 'static,
{
    let reflection = || {
        let builder = tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(quorate_proto::DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            .with_service_name(G::NAME)
            .with_service_name("grpc.health.v1.Health");
        others
            .iter()
            .fold(builder, |builder, name| builder.with_service_name(*name))
    };
    let broken = |error: tonic_reflection::server::Error| {
        let detail = format!("the committed descriptors cannot be decoded: {error}");
        Error::internal(detail)
    };
    Ok(Routes::new(service)
        .add_service(reflection().build_v1().map_err(broken)?)
        .add_service(reflection().build_v1alpha().map_err(broken)?)
        .into_axum_router())
}
