//! Error responses: `application/problem+json` (RFC 9457) for REST and a status for gRPC.

use crate::error::{Code, Error, Problem, Reason};
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue, Method, StatusCode, Uri};
use utoipa::openapi;

/// The media type of a problem.
pub const MEDIA_TYPE: &str = "application/problem+json";

/// The gRPC status of a method that does not exist.
pub(in crate::runtime) const GRPC_UNIMPLEMENTED: u16 = 12;

/// Returns the description of an error response for an OpenAPI document.
pub(in crate::runtime) fn describe(errors: &str) -> openapi::Response {
    let schema = openapi::Ref::from_schema_name("Problem");
    openapi::ResponseBuilder::new()
        .description(errors)
        .content(MEDIA_TYPE, openapi::Content::new(Some(schema)))
        .build()
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let body = serde_json::to_vec(&self).unwrap_or_default();
        let mut response = Response::new(Body::from(body));
        *response.status_mut() =
            StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
        if let Some(ms) = self.retry_after_ms {
            headers.insert(RETRY_AFTER, HeaderValue::from(ms.div_ceil(1000).max(1)));
        }
        if self.status == Code::Unauthenticated.http_status() {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        if self.code == Code::Internal {
            tracing::error!(error = %self.detail, "internal error");
        }
        Problem::from(&self).into_response()
    }
}

/// Whether a request uses gRPC, so that it must be rejected with a gRPC status.
pub fn is_grpc(headers: &HeaderMap) -> bool {
    headers
        .get(CONTENT_TYPE)
        .is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
}

/// Returns the gRPC status in the headers of a response. Only an error has its status there.
pub(in crate::runtime) fn grpc_status(headers: &HeaderMap) -> Option<u16> {
    headers.get("grpc-status")?.to_str().ok()?.parse().ok()
}

/// Returns the response for a rejected request.
pub fn reject(is_grpc: bool, error: Error) -> Response {
    if is_grpc {
        tonic::Status::from(error).into_http()
    } else {
        error.into_response()
    }
}

/// The fallback for routes that do not exist.
pub async fn no_such_route(method: Method, uri: Uri, headers: HeaderMap) -> Response {
    let path: String = uri.path().chars().take(200).collect();
    if is_grpc(&headers) {
        let detail = format!(
            "this server has no method {path}; check its address, because each pattern has its own port, or upgrade it"
        );
        let error = Error::new(Code::Unimplemented, detail).with_reason(Reason::NoSuchRoute);
        return reject(true, error);
    }
    Error::not_found(format!(
        "there is no {method} {path}; GET /openapi.json of the API lists all requests"
    ))
    .with_reason(Reason::NoSuchRoute)
    .into_response()
}

/// Adds the fallbacks for unknown routes and methods, the request metrics and the names of spans to a router.
pub fn with_fallbacks(router: axum::Router) -> axum::Router {
    let router = router.fallback(no_such_route);
    crate::runtime::request_metrics::measure(router.method_not_allowed_fallback(wrong_method))
}

/// The fallback for a route that exists, but not with this method. It responds with 405, which is more precise than the 400 of
/// `invalid_argument`.
pub async fn wrong_method(method: Method, uri: Uri) -> Response {
    let path: String = uri.path().chars().take(200).collect();
    let error = Error::invalid(format!(
        "{path} does not support {method}; the header Allow lists the supported methods"
    ));
    Problem {
        status: StatusCode::METHOD_NOT_ALLOWED.as_u16(),
        ..Problem::from(&error)
    }
    .into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_has_the_documented_status_and_fields() {
        for code in Code::ALL {
            let response = Error::new(*code, "do this")
                .retry_after_ms(1500)
                .into_response();
            assert_eq!(response.status().as_u16(), code.http_status());
            assert_eq!(response.headers()[CONTENT_TYPE], MEDIA_TYPE);
            assert_eq!(response.headers()[RETRY_AFTER], "2");
            let text = serde_json::to_value(Problem::from(&Error::new(*code, "x"))).unwrap();
            let keys: Vec<&String> = text.as_object().unwrap().keys().collect();
            let mut want = [
                "type",
                "title",
                "status",
                "detail",
                "code",
                "retryable",
                "outcome",
                "retry_after_ms",
            ];
            want.sort_unstable();
            assert_eq!(keys.len(), want.len());
            assert!(want.iter().all(|key| text.get(key).is_some()));
        }
    }

    #[test]
    fn grpc_requests_are_rejected_with_a_grpc_status() {
        let mut headers = HeaderMap::new();
        headers.insert(
            CONTENT_TYPE,
            HeaderValue::from_static("application/grpc+proto"),
        );
        let response = reject(is_grpc(&headers), Error::new(Code::Unauthenticated, "x"));
        assert_eq!(response.status(), StatusCode::OK);
        assert_eq!(response.headers()["grpc-status"], "16");
    }
}
