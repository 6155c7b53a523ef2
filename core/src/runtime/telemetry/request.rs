//! The span and the line in the access log of a request to the API. Both end with the head of the response, and neither
//! contains the query, a body, or other headers than the trace context.
//!
//! The attributes follow <https://opentelemetry.io/docs/specs/semconv/http/> and <https://opentelemetry.io/docs/specs/semconv/rpc/>.

use crate::connections::Connection;
use crate::runtime::problem::{self, GRPC_UNIMPLEMENTED};
use crate::trace::{self, KeyValue, Span, SpanBuilder, SpanKind};
use crate::types::Principal;
use axum::extract::MatchedPath;
use http::{Method, Request, Response};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;
use tracing::{Level, field};

/// The limit on the length of a path or a method, which the client chooses.
const TEXT_CHARS_MAX: usize = 200;

/// The ends of the paths that clients request at an interval. These requests continue a trace, but do not start one.
const PERIODIC: [&str; 7] = [
    "/v1/info",
    "/GetInfo",
    "/grpc.health.v1.Health/Check",
    "/heartbeat",
    "/Heartbeat",
    "/renew",
    "/KeepAlive",
];

/// The gRPC codes that are failures of the server, and not of the client.
const GRPC_FAILURES: [u16; 6] = [2, 4, GRPC_UNIMPLEMENTED, 13, 14, 15];

/// A request in progress. Dropping it writes its line and ends its span, also if the client has disconnected.
#[derive(Debug)]
pub(in crate::runtime) struct RequestObserver {
    begin: Instant,
    /// The level of the line, which is `INFO` or `DEBUG`.
    level: Level,
    method: Method,
    path: String,
    from: Option<IpAddr>,
    principal: Option<Principal>,
    traceparent: Option<String>,
    span: Span,
    status: Option<u16>,
    grpc_status: Option<u16>,
}

impl RequestObserver {
    /// Returns `None` if spans and the access log are off, and the request has no trace context for other log lines.
    pub(in crate::runtime) fn new<B>(request: &Request<B>, level: Level) -> Option<Box<Self>> {
        let traceparent = trace::header(request.headers());
        let has_access_log = || match level {
            Level::INFO => tracing::enabled!(target: "access", Level::INFO),
            _ => tracing::enabled!(target: "access", Level::DEBUG),
        };
        (traceparent.is_some() || trace::is_enabled() || has_access_log()).then(|| {
            let connection = request.extensions().get::<Arc<Connection>>();
            Box::new(Self {
                begin: Instant::now(),
                level,
                method: request.method().clone(),
                path: format!("{:.TEXT_CHARS_MAX$}", request.uri().path()),
                from: connection.map(|connection| connection.source()),
                principal: None,
                traceparent: traceparent.map(str::to_owned),
                span: Span::default(),
                status: None,
                grpc_status: None,
            })
        })
    }

    /// Starts the span. Requests without valid credentials have none, because they could fill the collector.
    pub(in crate::runtime) fn admitted<B>(&mut self, request: &Request<B>) {
        self.principal = request.extensions().get().cloned();
        // The dashboard admits such requests, to respond with the form to sign in.
        if self.principal.is_none() {
            return;
        }
        if self.traceparent.is_none() && PERIODIC.iter().any(|end| self.path.ends_with(end)) {
            return;
        }
        self.span = Span::of_headers(request.headers()).start(|| {
            let (name, attributes) = if problem::is_grpc(request.headers()) {
                let name = self.path.trim_start_matches('/');
                let (service, method) = name.split_once('/').unwrap_or_default();
                let attributes = vec![
                    KeyValue::new("rpc.system", "grpc"),
                    KeyValue::new("rpc.service", service.to_owned()),
                    KeyValue::new("rpc.method", method.to_owned()),
                ];
                (name.to_owned(), attributes)
            } else {
                let name = method_name(&self.method);
                let method = KeyValue::new("http.request.method", name);
                (
                    name.to_owned(),
                    vec![method, KeyValue::new("url.path", self.path.clone())],
                )
            };
            let span = SpanBuilder::from_name(name).with_kind(SpanKind::Server);
            span.with_attributes(attributes)
        });
        if let Some(from) = self.from {
            self.span.set("client.address", || from.to_string());
        }
        self.traceparent = self.span.traceparent().or(self.traceparent.take());
    }

    /// Runs the future of the response in the trace of the request.
    pub(in crate::runtime) async fn run<B, E>(
        mut self: Box<Self>,
        respond: impl Future<Output = Result<Response<B>, E>>,
    ) -> Result<Response<B>, E> {
        let respond = self.span.scope(respond);
        let response = trace::with_traceparent(self.traceparent.as_deref(), respond).await?;
        self.status = Some(response.status().as_u16());
        let code = problem::grpc_status(response.headers());
        self.grpc_status = problem::is_grpc(response.headers()).then(|| code.unwrap_or(0));
        Ok(response)
    }
}

impl Drop for RequestObserver {
    fn drop(&mut self) {
        let span = &self.span;
        let failure = match (self.grpc_status, self.status) {
            (Some(code), _) => {
                span.set("rpc.grpc.status_code", || i64::from(code));
                if code == GRPC_UNIMPLEMENTED {
                    // The number of names must be small, but clients can make up methods.
                    span.rename("grpc".to_owned());
                }
                GRPC_FAILURES.contains(&code).then_some(code)
            }
            (None, Some(status)) => {
                span.set("http.response.status_code", || i64::from(status));
                (status >= 500).then_some(status)
            }
            (None, None) => None,
        };
        if let Some(code) = failure {
            span.fail(&code.to_string(), "");
        }
        span.end();
        // The level of an event must be a constant.
        macro_rules! line_at {
            ($level:expr) => {
                tracing::event!(
                    target: "access",
                    $level,
                    method = %format_args!("{:.TEXT_CHARS_MAX$}", self.method.as_str()),
                    path = self.path,
                    status = self.status,
                    grpc_status = self.grpc_status,
                    duration_ms = self.begin.elapsed().as_micros() as f64 / 1000.0,
                    principal = self.principal.as_ref().map(|principal| &*principal.0),
                    from = self.from.map(field::display),
                    traceparent = self.traceparent.as_deref(),
                    "request"
                )
            };
        }
        match self.level {
            Level::INFO => line_at!(Level::INFO),
            _ => line_at!(Level::DEBUG),
        }
    }
}

/// Returns the name of a common method. All other methods share one name in spans and metrics, because clients can make them up.
pub(in crate::runtime) fn known_method(method: &Method) -> Option<&'static str> {
    let known = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];
    known.into_iter().find(|known| *known == method.as_str())
}

fn method_name(method: &Method) -> &'static str {
    known_method(method).unwrap_or("_OTHER")
}

/// Names the span of a REST request after its route, which is known only inside the router.
pub(in crate::runtime) fn name_span<B>(request: &Request<B>) {
    let span = Span::current();
    if span.is_recording()
        && !problem::is_grpc(request.headers())
        && let Some(route) = request.extensions().get::<MatchedPath>()
    {
        let route = route.as_str();
        span.rename(format!("{} {route}", method_name(request.method())));
        span.set("http.route", || route.to_owned());
    }
}
