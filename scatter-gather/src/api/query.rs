//! Queries: `POST /v1/fanouts/{f}/query`, and the routes of fan-outs.

use super::Api;
use crate::forward;
use crate::root::{Answer, ENVELOPE, Envelope, Fanout, ROUTE, RequestSource, ScatterRequest};
use crate::{Warning, application};
use axum::extract::{FromRequest as _, Request, State};
use axum::response::Response;
use http::header::{ACCEPT, HeaderValue};
use http::{HeaderMap, Method, StatusCode, Uri};
use quorate_core::access::{Role, Scope};
use quorate_core::error::{Code, Error};
use quorate_core::runtime::api::caller;
use quorate_core::runtime::extract::{BodyLimit, Path, Raw};
use quorate_core::runtime::problem;
use quorate_core::types::Name;
use std::pin::pin;
use std::sync::Arc;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) fn routes() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(query))
}

/// Sends the body to every shard and returns the merged answers.
///
/// The headers `Quorate-Complete`, `Quorate-Shards`, `Quorate-Map-Version` and `Quorate-Warning` describe the answer. With
/// `Accept: application/vnd.quorate.answer+json`, the response contains the report of every shard, and with
/// `Quorate-Explain: 1` also all calls. With both, a problem has the members `shards`, `explain` and `warnings` of the
/// envelope. `Quorate-Shard`, `Quorate-Key` or `Quorate-Range` selects shards, and `Quorate-Deadline-Ms` is the time that is left.
#[utoipa::path(post, path = "/v1/fanouts/{fanout}/query", tag = "query",
    params(
        ("fanout" = Name, Path),
        ("quorate-key" = Option<String>, Header, nullable = false, description = "call only the shard of this key, with other characters as %XX; can be repeated"),
        ("quorate-range" = Option<String>, Header, nullable = false, description = "FROM,TO: call only the shards with keys in this range"),
        ("quorate-deadline-ms" = Option<u64>, Header, nullable = false, description = "the time that is left; it can only shorten timeout_ms of the definition"),
        ("quorate-explain" = Option<u8>, Header, nullable = false, description = "1: the envelope contains all calls"),
        ("quorate-shard" = Option<String>, Header, nullable = false, description = "call only the shard with this ID, with % as %25; can be repeated, or list several with commas"),
    ),
    request_body(content = Option<serde_json::Value>, description = "is sent to the shards unchanged", content_type = "*/*"),
    responses(
        (status = 200, description = "the merged body, complete or partial, with its report if `Accept` allows it",
            content((serde_json::Value = "*/*"), (Envelope = "application/vnd.quorate.answer+json")),
            headers(
                ("quorate-complete" = bool, description = "every planned shard was merged whole"),
                ("quorate-shards" = String, description = "planned=…;merged=…;failed=…;timed_out=…;skipped=…;unneeded=…"),
                ("quorate-map-version" = u64, description = "version of the map of shards"),
                ("quorate-warning" = String, description = "CODE: DETAIL, with % and bytes beyond printable ASCII as %XX; one header for each warning, also on errors"),
            )),
    ))]
async fn query(
    State(api): State<Api>,
    Path(fanout): Path<Name>,
    mut request: Request,
) -> Result<Response, Error> {
    let routed = parent_route(&request);
    let changes_method = routed
        .as_ref()
        .is_some_and(|(method, _)| method != Method::POST);
    if let Some((method, uri)) = routed
        && !forward::is_own_path(uri.path())
        && api
            .root
            .route(&method, uri.path())
            .is_some_and(|own| *own.name() == fanout)
    {
        (*request.method_mut(), *request.uri_mut()) = (method, uri);
        return Box::pin(route(State(api), request)).await;
    }
    let caller = caller(request.extensions());
    let mut failure = None;
    let ask = async {
        let fanout = api.root.fanout(&fanout)?;
        if changes_method && fanout.spec().request.method.is_none() {
            return Err(Error::invalid(
                "the leaves would receive POST instead of the client's method: give the node the same routes, or set its request.method",
            ));
        }
        ask(
            &api,
            &fanout,
            RequestSource::Query,
            String::new(),
            request,
            &mut failure,
        )
        .await
    };
    let result = caller
        .authorized("query", Role::Producer, (&fanout).into(), pin!(ask))
        .await;
    result.or_else(|error| failure.ok_or(error))
}

/// Returns the request that the parent in a tree has received on one of its routes.
fn parent_route(request: &Request) -> Option<(Method, Uri)> {
    let route = std::str::from_utf8(request.headers().get(ROUTE)?.as_bytes()).ok()?;
    let (method, path) = route.split_once(" /")?;
    let query = request.uri().query().unwrap_or_default();
    Some((
        method.parse().ok()?,
        format!("/{path}?{query}").parse().ok()?,
    ))
}

/// Handles a path that is not one of the container's own.
pub(super) async fn route(State(api): State<Api>, mut request: Request) -> Result<Response, Error> {
    let (method, uri) = (request.method().clone(), request.uri().clone());
    let path = forward::normal_path(&uri)?;
    if method == Method::HEAD {
        // The merger needs the bodies of the leaves' answers. The server then omits the body of its own response.
        *request.method_mut() = Method::GET;
    }
    let grpc = problem::is_grpc(request.headers());
    match api.root.route(request.method(), &path).filter(|_| !grpc) {
        Some(fanout) => {
            let caller = caller(request.extensions());
            let may_query = |fanout: Arc<Fanout>| caller.may(Role::Producer, fanout.name().into());
            // Two fan-outs, for example with the routes `/a/*` and `/a/b/*`, may share their leaves, and a leaf may read
            // `/a//b/c` as `/a/b/c`. The client therefore needs the role for the fan-out of each possible reading.
            let is_allowed = caller.may(Role::Producer, Scope::All)
                || (may_query(Arc::clone(&fanout))
                    && forward::lenient_paths(&path)
                        .filter_map(|path| api.root.route(request.method(), &path))
                        .all(may_query));
            if !is_allowed {
                return Err(caller.forbid("query", Role::Producer, "the fan-out of this route"));
            }
            let mut failure = None;
            let ask = ask(
                &api,
                &fanout,
                RequestSource::Route,
                path,
                request,
                &mut failure,
            );
            let result = caller
                .audited("query", Role::Producer, fanout.name(), pin!(ask))
                .await;
            result.or_else(|error| failure.ok_or(error))
        }
        None => {
            let headers = request.headers().clone();
            Ok(problem::no_such_route(method, uri, headers).await)
        }
    }
}

/// Answers a request. If the fan-out has no answer, the error is only for the audit log, and `failure` has the response.
async fn ask(
    api: &Api,
    fanout: &Arc<Fanout>,
    source: RequestSource,
    path: String,
    mut request: Request,
    failure: &mut Option<Response>,
) -> Result<Response, Error> {
    let limit = usize::try_from(fanout.spec().limits.body_bytes).unwrap_or(usize::MAX);
    request.extensions_mut().insert(BodyLimit(limit));
    let (method, uri) = (request.method().clone(), request.uri().clone());
    let headers = request.headers().clone();
    let Raw(body) = match Raw::from_request(request, &()).await {
        Err(error) if error.code == Code::TooLarge => return Err(fanout.body_too_large()),
        read => read?,
    };
    let envelope = wants_envelope(&headers);
    let explain = headers.get("quorate-explain").is_some_and(|v| v == "1");
    let mut request = ScatterRequest::query(body).with_headers(headers)?;
    request.source = source;
    request.method = method;
    request.query = uri.query().unwrap_or_default().to_owned();
    request.path = path;
    let accepts_rejection = source == RequestSource::Route || request.nested;
    match api
        .root
        .ask_in_detail(fanout, &request, accepts_rejection)
        .await
    {
        Ok(answer) => respond(&answer, envelope, explain),
        Err(failed) => {
            *failure = Some(super::failure::respond(&failed, envelope && explain));
            Err(failed.error)
        }
    }
}

fn wants_envelope(headers: &HeaderMap) -> bool {
    let accepted = headers.get_all(ACCEPT).iter();
    accepted
        .filter_map(|value| value.to_str().ok())
        .any(|value| value.split(',').any(|one| one.trim().starts_with(ENVELOPE)))
}

fn respond(answer: &Answer, envelope: bool, explain: bool) -> Result<Response, Error> {
    let mut response = if envelope {
        let body = serde_json::to_vec(&answer.envelope(explain)).map_err(|error| {
            Error::internal(format!("the report cannot be written as JSON: {error}"))
        })?;
        application::respond(Some(ENVELOPE), body.into())
    } else {
        let merged = &answer.merged;
        application::respond(merged.content_type.as_deref(), merged.body.clone())
    };
    *response.status_mut() = StatusCode::from_u16(answer.status).unwrap_or(StatusCode::OK);
    let headers = response.headers_mut();
    let complete = if answer.complete { "true" } else { "false" };
    headers.insert("quorate-complete", HeaderValue::from_static(complete));
    if let Ok(shards) = HeaderValue::from_str(&answer.shards_header()) {
        headers.insert("quorate-shards", shards);
    }
    headers.insert("quorate-map-version", answer.report.map.version.into());
    Warning::write_headers(answer.warnings(), headers);
    Ok(response)
}
