//! Runs a job by sending a POST request to an endpoint of the application next to the agent.
//!
//! The body of the request is the payload, and its headers contain the metadata. The status of the response decides the outcome:
//!
//! - 2xx completes the job, with the body as the result.
//! - 429 and 503 return the job to the queue, with a delay of `Retry-After` seconds if given. The job also returns if the
//!   application does not accept the connection.
//! - Any other 4xx makes the job dead.
//! - Everything else is a failed attempt, except a connection that breaks while the agent shuts down.
//!
//! The endpoint must be on this host, because the agent is a sidecar and not a gateway.

use super::cache::entry::Recorder;
use super::emit::Outbox;
use super::files::{CAPTURED_BYTES_MAX, add_result, is_json};
use super::{StartError, cause, manifest, stage};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderMap, RETRY_AFTER};
use hyper::{Request, StatusCode, Uri};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use quorate_work_queue::machine::{
    Completion, Failure, Handover, Lease, Settlement, StageInfo, StageKind, limits,
};
use quorate_work_queue::{Context, Queue};
use std::time::Duration;

/// Timeout for a connection to the endpoint.
const CONNECT_MAX: Duration = Duration::from_secs(2);
/// Maximum size of the stored body of an error response.
const ERROR_BODY_MAX: usize = limits::LOG_TAIL_BYTES_MAX;

/// The content type of a manifest, and of a response whose lines are items.
const LINES: &str = "application/x-ndjson";

/// The reason why a request does not complete its job.
enum CallError {
    /// The connection broke before the end of the response.
    Broken(Failure),
    Other(Failure),
}

impl From<Failure> for CallError {
    fn from(failure: Failure) -> Self {
        Self::Other(failure)
    }
}

/// A valid endpoint.
#[derive(Clone, Debug)]
pub(crate) struct Endpoint {
    uri: Uri,
    client: Client<HttpConnector, Full<Bytes>>,
}

impl Endpoint {
    pub(crate) fn new(url: &str) -> Result<Self, StartError> {
        let bad = |why: &str| StartError::Endpoint {
            url: url.to_owned(),
            why: why.to_owned(),
        };
        let uri: Uri = url.parse().map_err(|_| bad("it is not a URL"))?;
        if uri.scheme_str() != Some("http") {
            return Err(bad("its scheme is not http"));
        }
        let host = uri.host().unwrap_or_default();
        let address = host.trim_start_matches('[').trim_end_matches(']');
        let local = host == "localhost"
            || address
                .parse::<std::net::IpAddr>()
                .is_ok_and(|address| address.is_loopback());
        if !local {
            return Err(bad("it is not on this host"));
        }
        let mut connector = HttpConnector::new();
        connector.set_connect_timeout(Some(CONNECT_MAX));
        connector.set_nodelay(true);
        Ok(Self {
            uri,
            client: Client::builder(TokioExecutor::new()).build(connector),
        })
    }

    /// Runs one job. If the job is asked to stop, its request is dropped, which closes the connection.
    pub(super) async fn call(
        &self,
        queue: &Queue,
        lease: &Lease,
        context: &Context,
        recorder: Option<&Recorder>,
    ) -> Result<Settlement, Failure> {
        let completion = tokio::select! {
            completion = Box::pin(self.exchange(queue, lease, context, recorder)) => completion,
            () = context.cancelled() => return Ok(Settlement::Release),
        };
        // The signal that stops this worker may have ended the application too.
        if matches!(completion, Err(CallError::Broken(_))) && context.drains_soon().await {
            return Ok(Settlement::Release);
        }
        match completion {
            Ok(completion) => Ok(Settlement::Complete(completion)),
            Err(CallError::Broken(failure) | CallError::Other(failure)) => Err(failure),
        }
    }

    async fn exchange(
        &self,
        queue: &Queue,
        lease: &Lease,
        context: &Context,
        recorder: Option<&Recorder>,
    ) -> Result<Completion, CallError> {
        let (content_type, payload) = match &lease.stage {
            Some(stage) if stage.kind.combines() => (LINES, manifest::body(queue, lease).await?),
            // The large `result.json` of a command is not validated when it is stored.
            _ if lease.payload_is_json && is_json(&lease.payload) => {
                ("application/json", lease.payload.clone())
            }
            _ => ("application/octet-stream", lease.payload.clone()),
        };
        let mut request = Request::post(self.uri.clone())
            .header(CONTENT_TYPE, content_type)
            .header("work-job-id", lease.job.to_string())
            .header("work-queue", lease.queue.as_str())
            .header("work-attempt", lease.attempt)
            .header("work-fencing-token", lease.id.token().0);
        if let Some(traceparent) = &lease.traceparent {
            request = request.header("traceparent", traceparent.as_ref());
        }
        if let Some(stage) = &lease.stage {
            request = request
                .header("work-run", stage.run.to_string())
                .header("work-stage", stage.name.as_str());
        }
        let request = request.body(Full::new(payload));
        let request =
            request.map_err(|error| Failure::new(format!("cannot create the request: {error}")))?;
        let response = self.client.request(request).await.map_err(|error| {
            let cause = std::error::Error::source(&error).map(ToString::to_string);
            let failure = Failure::new(format!(
                "{} is unreachable: {}; is the application running?",
                self.uri,
                cause.unwrap_or_else(|| error.to_string())
            ));
            match error.is_connect() {
                true => CallError::Other(failure.uncounted()),
                false => CallError::Broken(failure),
            }
        })?;
        let (head, body) = response.into_parts();
        if !head.status.is_success() {
            let body = error_body(body).await;
            return Err(rejected(head.status, &head.headers, &body).into());
        }
        if let Some(stage) = lease.stage.as_ref().filter(|stage| stage.kind.emits()) {
            let outbox = Outbox::new(context, stage.emitted, recorder);
            if has_type(&head.headers, LINES) {
                return emit(body, outbox).await;
            }
            outbox.finish()?;
        }
        let body = Limited::new(body, CAPTURED_BYTES_MAX).collect().await;
        let body = body.map(http_body_util::Collected::to_bytes);
        let body = body.map_err(|error| match error.downcast_ref::<LengthLimitError>() {
            Some(_) => too_large("", CAPTURED_BYTES_MAX),
            None => incomplete(&error),
        })?;
        let handover = lease.stage.as_ref().map(|stage| decision(stage, &body));
        let mut completion = Completion {
            handover: handover.transpose()?.and_then(Handover::boxed),
            ..Completion::default()
        };
        if has_type(&head.headers, "application/json") && is_json(&body) {
            add_result(queue, &mut completion, body).await?;
        } else if body.len() <= limits::INLINE_BYTES_MAX {
            completion.result = body;
        } else {
            return Err(too_large(" and is not JSON", limits::INLINE_BYTES_MAX));
        }
        Ok(completion)
    }
}

fn too_large(what: &str, max: usize) -> CallError {
    CallError::Other(Failure::dead(format!(
        "the response has more than {max} bytes{what}; store it as a blob and return the reference"
    )))
}

fn incomplete(error: &dyn std::fmt::Display) -> CallError {
    CallError::Broken(Failure::new(format!(
        "the response is incomplete: {error}; check the log of the application"
    )))
}

/// Emits each line of a response as soon as it arrives.
async fn emit(mut body: Incoming, mut outbox: Outbox<'_>) -> Result<Completion, CallError> {
    let mut text = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| incomplete(&error))?;
        text.extend(frame.into_data().unwrap_or_default());
        outbox.lines(&mut text, false).await?;
    }
    outbox.lines(&mut text, true).await?;
    outbox.finish()?;
    Ok(Completion {
        handover: stage::drop_if(true).boxed(),
        ..Completion::default()
    })
}

/// Returns the decision in the response for a filter or a splitter.
fn decision(stage: &StageInfo, body: &[u8]) -> Result<Handover, Failure> {
    match stage.kind {
        StageKind::Splitter => Ok(stage::routes(body)),
        StageKind::Filter => match serde_json::from_slice::<bool>(body) {
            Ok(keeps) => Ok(stage::drop_if(!keeps)),
            Err(_) => Err(Failure::new(
                "the response for a filter is neither true nor false; return one of them",
            )),
        },
        _ => Ok(Handover::default()),
    }
}

fn has_type(headers: &HeaderMap, content_type: &str) -> bool {
    headers
        .get(CONTENT_TYPE)
        .and_then(|value| value.to_str().ok())
        .is_some_and(|value| value.starts_with(content_type))
}

/// Reads the beginning of the body of an error response.
async fn error_body(mut body: Incoming) -> Vec<u8> {
    let mut bytes: Vec<u8> = Vec::new();
    while bytes.len() < ERROR_BODY_MAX {
        let Some(Ok(frame)) = body.frame().await else {
            break;
        };
        bytes.extend(frame.into_data().unwrap_or_default());
    }
    bytes.truncate(ERROR_BODY_MAX);
    bytes
}

/// Returns the outcome of a response whose status is not 2xx.
fn rejected(status: StatusCode, headers: &HeaderMap, body: &[u8]) -> Failure {
    let is_busy = matches!(
        status,
        StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE
    );
    let delay_ms = headers
        .get(RETRY_AFTER)
        .filter(|_| is_busy)
        .and_then(|value| value.to_str().ok()?.parse::<u64>().ok())
        .map(|seconds| seconds.saturating_mul(1000).min(limits::DELAY_MS_MAX));
    let is_cut = body.len() >= ERROR_BODY_MAX;
    let body = String::from_utf8_lossy(body);
    let error = format!("the application returned {status}");
    // Many frameworks respond with nothing but the status.
    let cause = cause::of_response(&body, is_cut).filter(|cause| !error.ends_with(cause));
    Failure {
        retry: is_busy || !status.is_client_error(),
        delay_ms,
        log_tail: body.into(),
        uncounted: is_busy,
        ..Failure::new(cause::with_cause(error, cause))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_endpoints_of_this_host_are_accepted() {
        for good in [
            "http://localhost:8080/x",
            "http://127.0.0.1/",
            "http://[::1]:80/",
        ] {
            assert!(Endpoint::new(good).is_ok(), "{good}");
        }
        for bad in [
            "https://localhost/",
            "http://example.com/",
            "localhost",
            "http://10.0.0.1/",
            "",
        ] {
            assert!(
                matches!(Endpoint::new(bad), Err(StartError::Endpoint { .. })),
                "{bad}"
            );
        }
    }
}
