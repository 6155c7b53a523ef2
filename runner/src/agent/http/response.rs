//! Turns the response of an endpoint into the outcome of its job.

use super::connection::innermost;
use crate::agent::emit::Outbox;
use crate::agent::files::{CAPTURED_BYTES_MAX, add_result, is_json};
use crate::agent::{cause, stage};
use bytes::Bytes;
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderMap, LOCATION, RETRY_AFTER};
use hyper::{Response, StatusCode};
use quorate_work_queue::machine::{
    Completion, Failure, Handover, Settlement, StageInfo, StageKind, limits,
};
use quorate_work_queue::{Context, Queue};

/// Maximum size of the stored body of an error response.
const ERROR_BODY_MAX: usize = limits::LOG_TAIL_BYTES_MAX;
/// The content type of a manifest, and of a response whose lines are items.
pub(super) const LINES: &str = "application/x-ndjson";

/// The reason why a request does not complete its job.
pub(super) enum CallError {
    /// The connection broke before the end of the response.
    Broken(Failure),
    Other(Failure),
}

impl From<Failure> for CallError {
    fn from(failure: Failure) -> Self {
        Self::Other(failure)
    }
}

impl CallError {
    pub(super) async fn settle(self, context: &Context) -> Result<Settlement, Failure> {
        match self {
            // The signal that stops this worker may have ended the application too.
            Self::Broken(_) if context.drains_soon().await => Ok(Settlement::Release),
            Self::Broken(failure) | Self::Other(failure) => Err(failure),
        }
    }
}

/// What the content type says about a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BodyType {
    /// A type of JSON, or `text/plain`, which Go uses for JSON by default, or no type, which Node does.
    MaybeJson,
    Lines,
    Other,
}

impl BodyType {
    fn of(headers: &HeaderMap) -> Self {
        let value = headers.get(CONTENT_TYPE).map(|value| value.to_str());
        let value = value.unwrap_or(Ok("")).unwrap_or("unknown");
        let name = value.split(';').next().unwrap_or_default();
        match name.trim().to_ascii_lowercase().as_str() {
            LINES => Self::Lines,
            "" | "text/plain" => Self::MaybeJson,
            name if name.starts_with("application/json") || name.ends_with("+json") => {
                Self::MaybeJson
            }
            _ => Self::Other,
        }
    }
}

/// Whether each line of a response is an item, if its job belongs to a stage that emits.
pub(super) fn has_lines(response: &Response<Incoming>) -> bool {
    BodyType::of(response.headers()) == BodyType::Lines
}

/// The complete body of a response with the status 2xx.
pub(super) struct Body {
    pub(super) bytes: Bytes,
    kind: BodyType,
}

impl Body {
    pub(super) async fn read(response: Response<Incoming>) -> Result<Self, CallError> {
        let kind = BodyType::of(response.headers());
        let body = Limited::new(response.into_body(), CAPTURED_BYTES_MAX);
        let collected = body.collect().await.map_err(|error| {
            match error.downcast_ref::<LengthLimitError>() {
                Some(_) => too_large("", CAPTURED_BYTES_MAX).into(),
                None => incomplete(&*error),
            }
        })?;
        let bytes = collected.to_bytes();
        Ok(Self { bytes, kind })
    }

    /// Returns the decision in the body, for a filter or a splitter.
    pub(super) fn decision(&self, stage: Option<&StageInfo>) -> Result<Handover, Failure> {
        match stage.map(|stage| stage.kind) {
            Some(StageKind::Splitter) => Ok(stage::routes(&self.bytes)),
            Some(StageKind::Filter) => match serde_json::from_slice::<bool>(&self.bytes) {
                Ok(keeps) => Ok(stage::drop_if(!keeps)),
                Err(_) => Err(Failure::new(
                    "the response for a filter is neither true nor false; return one of them",
                )),
            },
            _ => Ok(Handover::default()),
        }
    }

    /// Makes the body the result of a job.
    pub(super) async fn add_to(
        self,
        queue: &Queue,
        completion: &mut Completion,
    ) -> Result<(), Failure> {
        let is_small = self.bytes.len() <= limits::INLINE_BYTES_MAX;
        let may_be_json = self.kind == BodyType::MaybeJson;
        if may_be_json && is_json(&self.bytes) {
            add_result(queue, completion, self.bytes).await
        } else if is_small {
            completion.result = self.bytes;
            Ok(())
        } else {
            Err(too_large(" and is not JSON", limits::INLINE_BYTES_MAX))
        }
    }
}

fn too_large(what: &str, max: usize) -> Failure {
    Failure::dead(format!(
        "the response has more than {max} bytes{what}; write a file to Work-Output-Dir instead, with --http-files"
    ))
}

fn incomplete(error: &(dyn std::error::Error + 'static)) -> CallError {
    CallError::Broken(Failure::new(format!(
        "the response is incomplete: {}; check the log of the application, and that it sends Content-Length",
        innermost(error)
    )))
}

/// Returns the next part of a body, or `None` at its end.
pub(super) async fn next_part(body: &mut Incoming) -> Result<Option<Bytes>, CallError> {
    let frame = body.frame().await.transpose();
    let frame = frame.map_err(|error| incomplete(&error))?;
    Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
}

/// Emits each line of a response as soon as it arrives.
pub(super) async fn emit(
    mut body: Incoming,
    mut outbox: Outbox<'_>,
) -> Result<Completion, CallError> {
    let mut text = Vec::new();
    while let Some(part) = next_part(&mut body).await? {
        text.extend(part);
        outbox.lines(&mut text, false).await?;
    }
    outbox.lines(&mut text, true).await?;
    outbox.finish()?;
    Ok(Completion {
        handover: stage::drop_if(true).boxed(),
        ..Completion::default()
    })
}

/// Reads the beginning of the body of an error response.
async fn error_body(mut body: Incoming) -> Vec<u8> {
    let mut bytes: Vec<u8> = Vec::new();
    while bytes.len() < ERROR_BODY_MAX
        && let Ok(Some(part)) = next_part(&mut body).await
    {
        bytes.extend(part);
    }
    bytes.truncate(ERROR_BODY_MAX);
    bytes
}

/// Returns the outcome of a response whose status is not 2xx.
pub(super) async fn rejected(response: Response<Incoming>) -> Failure {
    let (head, body) = response.into_parts();
    let (status, body) = (head.status, error_body(body).await);
    let header = |name| head.headers.get(name)?.to_str().ok();
    let is_busy = matches!(
        status,
        StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE
    );
    let delay_ms = header(RETRY_AFTER)
        .filter(|_| is_busy)
        .and_then(|value| value.parse::<u64>().ok())
        .map(|seconds| seconds.saturating_mul(1000).min(limits::DELAY_MS_MAX));
    let is_cut = body.len() >= ERROR_BODY_MAX;
    let body = String::from_utf8_lossy(&body);
    let error = format!("the application returned {status}");
    let cause = match header(LOCATION).filter(|_| status.is_redirection()) {
        Some(location) => {
            let path = location.split('?').next().unwrap_or_default();
            Some(format!("the worker does not follow its redirect to {path}"))
        }
        // Many frameworks respond with nothing but the status.
        None => cause::of_response(&body, is_cut).filter(|cause| !error.ends_with(cause)),
    };
    Failure {
        retry: is_busy || !status.is_client_error(),
        delay_ms,
        log_tail: body.into(),
        uncounted: is_busy,
        ..Failure::new(cause::with_cause(error, cause))
    }
}
