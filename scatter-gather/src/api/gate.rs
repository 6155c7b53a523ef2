//! The API of a leaf gate, which forwards everything to the leaf except a few paths of its own.
//!
//! The `Quorate-` headers of a root (keys, range, priority) are for the leaf, which may be an inner node. The gate
//! removes only the headers of the connection, `Quorate-Tied` and the token of its own listener, and updates the deadline and
//! `Quorate-Via`.

use super::tied::Notices;
use crate::forward;
use crate::gate::{Gate, GateLoad, Place, REPLY_BYTES_MAX, TIMEOUT_DEFAULT};
use crate::pool::{Call, Reply, tie};
use crate::root::deadline;
use axum::Router;
use axum::body::Body;
use axum::extract::{FromRequest as _, Request, State};
use axum::response::{IntoResponse as _, Response};
use axum::routing::any;
use http::header::{AUTHORIZATION, CONTENT_LENGTH, HeaderValue, TE};
use http::uri::PathAndQuery;
use http::{HeaderMap, Method, StatusCode, Uri};
use http_body_util::{BodyExt as _, Full};
use quorate_core::access::{Role, Scope};
use quorate_core::error::{Code, Error, Kind};
use quorate_core::grpc_timeout;
use quorate_core::runtime::api::{caller, openapi_json};
use quorate_core::runtime::extract::Raw;
use quorate_core::runtime::problem;
use quorate_core::service::RequestContext;
use quorate_core::token::BearerToken;
use std::pin::pin;
use std::sync::Arc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use utoipa::OpenApi as _;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

#[derive(utoipa::OpenApi)]
#[openapi(info(
    title = "Quorate leaf gate",
    description = "All other paths are forwarded to the leaf, within its capacity. Responses \
                   contain `Quorate-Load`."
))]
struct Head;

/// The state of the handlers.
#[derive(Clone, Debug)]
struct Shared {
    gate: Arc<Gate>,
    /// Whether the leaf must not receive the token of the client.
    hide_token: bool,
    /// The token for requests without one.
    token: Option<BearerToken>,
}

/// Returns all routes of a gate. With `hide_token`, the leaf does not receive the `Authorization` header of the client.
/// `token` is added to requests without one.
pub fn gate_router(
    gate: Arc<Gate>,
    hide_token: bool,
    token: Option<BearerToken>,
) -> Result<Router, Error> {
    let (routes, openapi) = OpenApiRouter::with_openapi(Head::openapi())
        .routes(routes!(load))
        .split_for_parts();
    Ok(routes
        .route("/openapi.json", openapi_json(openapi)?)
        .route("/", any(pass))
        .route("/{*path}", any(pass))
        .with_state(Shared {
            gate,
            hide_token,
            token,
        }))
}

/// Returns the load of the leaf.
#[utoipa::path(get, path = "/v1/gate", responses(
    (status = 200, description = "the load", body = GateLoad)))]
async fn load(State(shared): State<Shared>) -> axum::Json<GateLoad> {
    axum::Json(shared.gate.load())
}

async fn pass(State(shared): State<Shared>, request: Request) -> Response {
    let grpc = problem::is_grpc(request.headers());
    let caller = caller(request.extensions());
    let forward = pin!(forward(&shared, request, grpc));
    // The client needs the role for all names, because a gate does not know the fan-out to which its leaf belongs.
    let mut response = caller
        .authorized("forward", Role::Producer, Scope::All, forward)
        .await
        .unwrap_or_else(|error| problem::reject(grpc, error));
    let load = shared.gate.load();
    let text = format!(
        "in_flight={};limit={};queued={}",
        load.in_flight, load.limit, load.queued
    );
    if let Ok(value) = HeaderValue::from_str(&text) {
        response.headers_mut().insert("quorate-load", value);
    }
    response
}

/// Forwards a request. Streams of gRPC messages are read to their end first.
async fn forward(shared: &Shared, request: Request, grpc: bool) -> Result<Response, Error> {
    let (method, uri) = (request.method().clone(), request.uri().clone());
    if !forward::is_forwarded(&method) {
        return Err(Error::new(
            Code::Unimplemented,
            format!("a gate does not forward {method}"),
        ));
    }
    let given = request.headers().clone();
    // A root cancels a call by closing the connection. Other clients may close only their sending side and still wait for the
    // response, so their calls to the leaf continue.
    let RequestContext {
        client_closed,
        budget,
        ..
    } = caller(request.extensions());
    let cancelled = match given.contains_key(forward::VIA) {
        true => client_closed.clone(),
        false => CancellationToken::new(),
    };
    let Raw(body) = Raw::from_request(request, &()).await?;
    let timeout = match given.get(grpc_timeout::GRPC_TIMEOUT) {
        Some(value) if grpc => value.to_str().ok().and_then(grpc_timeout::parse),
        _ => None,
    };
    let within = match timeout {
        Some(timeout) => timeout,
        None => deadline(&given)?.unwrap_or(TIMEOUT_DEFAULT),
    };
    let call = Call {
        body,
        ..leaf_call(shared, method, &uri, &given, grpc)?
    };
    let (gate, deadline) = (Arc::clone(&shared.gate), Instant::now() + within);
    let place = gate.enter(&call, deadline)?;
    let (head, body_bytes) = (call.method == Method::HEAD, call.body.len());
    // Notices need a response with a body.
    let has_notices = given.get(tie::TIED).filter(|_| !head).is_some_and(|role| {
        role == tie::TWIN || role == tie::FIRST && matches!(place, Place::Queued(_))
    });
    let respond = async move |notices: Option<Notices>| {
        let exchange = async {
            let permit = Gate::wait(place, &client_closed).await?;
            notices.inspect(Notices::started);
            gate.call(permit, call, grpc, deadline).await
        };
        let reply = cancelled.run_until_cancelled(exchange).await;
        let reply = reply.ok_or_else(|| {
            let detail = "the root closed the connection before the leaf responded";
            Error::new(Code::DeadlineExceeded, detail).outcome(Kind::Unknown)
        })??;
        Ok(response(reply, grpc, head))
    };
    match has_notices {
        false => respond(None).await,
        true => Ok(Notices::respond(budget.charge(body_bytes), grpc, |it| {
            respond(Some(it))
        })),
    }
}

/// Returns the call to the leaf for a request with these headers, without its body.
fn leaf_call(
    shared: &Shared,
    method: Method,
    uri: &Uri,
    given: &HeaderMap,
    grpc: bool,
) -> Result<Call, Error> {
    let mut headers = HeaderMap::with_capacity(given.len() + 3);
    for (name, value) in forward::end_to_end(given) {
        if name != tie::TIED && (name != AUTHORIZATION || !shared.hide_token) {
            headers.append(name.clone(), value.clone());
        }
    }
    headers.insert(
        forward::VIA,
        forward::next_via(given, shared.gate.hop_id())?,
    );
    quorate_core::trace::Span::current().inject(&mut headers);
    if grpc {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }
    if let Some(token) = &shared.token
        && !headers.contains_key(AUTHORIZATION)
    {
        headers.insert(AUTHORIZATION, token.authorization());
    }
    let path = match shared.gate.url().base() {
        "" => uri.path().to_owned(),
        base => format!("{base}{}", forward::normal_path(uri)?),
    };
    let query = uri.query().map(|query| format!("?{query}"));
    let path: PathAndQuery = format!("{path}{}", query.unwrap_or_default())
        .parse()
        .map_err(|_| Error::invalid("the path contains invalid characters"))?;
    Ok(Call {
        headers: Arc::new(headers),
        low_priority: given.get(forward::PRIORITY).is_some_and(|v| v == "low"),
        ..Call::new(method, path, REPLY_BYTES_MAX)
    })
}

/// Returns the response of the leaf as that of the gate. `head` is whether the method is `HEAD`.
fn response(reply: Reply, grpc: bool, head: bool) -> Response {
    let mut response = match reply.trailers.filter(|_| grpc) {
        None => reply.body.into_response(),
        Some(trailers) => {
            let body = Full::new(reply.body).with_trailers(std::future::ready(Some(Ok(trailers))));
            Response::new(Body::new(body))
        }
    };
    response.headers_mut().clear();
    *response.status_mut() = reply.status;
    // The root reads the Quorate- headers of the leaf.
    for (name, value) in forward::end_to_end(&reply.headers) {
        response.headers_mut().append(name.clone(), value.clone());
    }
    // These responses have no body from which to compute `Content-Length`, so the leaf's value is forwarded.
    if (head || reply.status == StatusCode::NOT_MODIFIED)
        && let Some(length) = reply.headers.get(CONTENT_LENGTH)
    {
        response
            .headers_mut()
            .insert(CONTENT_LENGTH, length.clone());
    }
    response
}
