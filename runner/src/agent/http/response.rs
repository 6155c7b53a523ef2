//! Turns a response with the status 2xx into the result of its job, unless the response may be incomplete.
//!
//! A response is *framed* if it has `Content-Length` or chunks. Any other ends with its connection, and so does that of an
//! application that crashes (RFC 9112, sections 6.3 and 8). Only its content can then prove that it is complete.

use super::connection::innermost;
use crate::agent::emit::{Emission, Outbox};
use crate::agent::files::{CAPTURED_BYTES_MAX, add_result, is_json};
use crate::agent::stage;
use bytes::Bytes;
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::Response;
use hyper::body::{Body as _, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderValue, TRANSFER_ENCODING};
use quorate_core::encoding::without_mark;
use quorate_work_queue::machine::{
    Completion, Failure, Handover, Settlement, StageInfo, StageKind, limits,
};
use quorate_work_queue::{Context, Queue};
use serde::de::IgnoredAny;

/// The remedy for a response that is not framed.
pub(super) const FRAMING_REMEDY: &str = "send Content-Length or a chunked body";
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
    /// There is no content type. Node sends JSON in this way by default.
    Absent,
    Json,
    /// `text/plain`, which Go uses for JSON by default, or a type such as `application/jsonl`.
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
            "" => Self::Absent,
            LINES => Self::Lines,
            name if name == "application/json" || name.ends_with("+json") => Self::Json,
            name if name == "text/plain" || name.starts_with("application/json") => Self::MaybeJson,
            _ => Self::Other,
        }
    }

    fn may_be_json(self) -> bool {
        matches!(self, Self::Absent | Self::Json | Self::MaybeJson)
    }
}

/// Whether each line of a response is an item, if its job belongs to a stage that emits.
pub(super) fn has_lines(response: &Response<Incoming>) -> bool {
    BodyType::of(response.headers()) == BodyType::Lines
}

/// Whether a response marks its own end. The status 204 does too.
pub(super) fn is_framed(response: &Response<Incoming>) -> bool {
    let codings = response.headers().get_all(TRANSFER_ENCODING);
    let last = codings.iter().next_back().map(HeaderValue::as_bytes);
    let is_chunked = last.is_some_and(|value| value.to_ascii_lowercase().ends_with(b"chunked"));
    is_chunked || response.body().size_hint().exact().is_some()
}

/// Returns the failure for a response that looks the same as one that a crash has cut off.
pub(super) fn unframed() -> Failure {
    Failure::new(format!(
        "the response may be incomplete, because only the end of the connection marks its end; {FRAMING_REMEDY}, and check the \
         log of the application for a crash"
    ))
}

/// The body of a response with the status 2xx.
pub(super) struct Body {
    pub(super) bytes: Bytes,
    kind: BodyType,
    pub(super) is_framed: bool,
}

impl Body {
    pub(super) async fn read(response: Response<Incoming>) -> Result<Self, CallError> {
        let kind = BodyType::of(response.headers());
        let is_framed = is_framed(&response);
        let body = Limited::new(response.into_body(), CAPTURED_BYTES_MAX);
        let collected = body.collect().await.map_err(|error| {
            match error.downcast_ref::<LengthLimitError>() {
                Some(_) => too_large("", CAPTURED_BYTES_MAX).into(),
                None => incomplete(&*error),
            }
        })?;
        let mut bytes = collected.to_bytes();
        if kind == BodyType::Json {
            bytes = bytes.slice_ref(without_mark(&bytes));
        }
        Ok(Self {
            bytes,
            kind,
            is_framed,
        })
    }

    /// Whether the application may have meant to send more. `expects_content` says that its responses have had a body before.
    pub(super) fn may_be_cut(&self, expects_content: bool) -> bool {
        if self.is_framed {
            return false;
        }
        if self.bytes.is_empty() {
            return expects_content || self.kind != BodyType::Absent;
        }
        // Of all JSON values, only a number can continue.
        let is_number = self.bytes.last().is_some_and(u8::is_ascii_digit);
        !self.kind.may_be_json() || is_number || !is_json(&self.bytes)
    }

    /// Fails if the body is not what its content type declares. A proxy can add the framing to half a response.
    pub(super) fn check_type(&self) -> Result<(), Failure> {
        if self.kind != BodyType::Json || self.bytes.is_empty() {
            return Ok(());
        }
        let parsed = serde_json::from_slice::<IgnoredAny>(&self.bytes);
        parsed.map(drop).map_err(|error| {
            Failure::new(format!(
                "the response is not the JSON that its Content-Type declares: {error}; check the log of the application"
            ))
        })
    }

    /// Fails if items could be lost, for a body that is the only output of its job.
    pub(super) fn check_as_only_output(
        &self,
        stage: Option<&StageInfo>,
        emission: Emission,
    ) -> Result<(), Failure> {
        if stage.is_some() && self.bytes.is_empty() && !self.is_framed {
            return Err(unframed());
        }
        if emission == Emission::Declared && !self.bytes.is_empty() {
            return Err(Failure::dead(format!(
                "the response would be lost, because a stage that emits passes on only its items; respond with lines of the type \
                 {LINES}, or remove `emits`"
            )));
        }
        Ok(())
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
        if self.kind.may_be_json() && is_json(&self.bytes) {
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
        "the response is incomplete: {}; check the log of the application",
        innermost(error)
    )))
}

/// Returns the next part of a body, or `None` at its end.
pub(super) async fn next_part(body: &mut Incoming) -> Result<Option<Bytes>, CallError> {
    let frame = body.frame().await.transpose();
    let frame = frame.map_err(|error| incomplete(&error))?;
    Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
}

/// The lines of a framed response, as they arrive.
pub(super) struct Lines {
    /// `None` after its end.
    body: Option<Incoming>,
    /// The beginning of the next line.
    rest: Vec<u8>,
}

impl Lines {
    pub(super) fn new(body: Incoming) -> Self {
        Self {
            body: Some(body),
            rest: Vec::new(),
        }
    }

    /// Returns the next complete lines, or `None` at the end. A line that is too long for an item comes in parts.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<u8>>, CallError> {
        while let Some(body) = &mut self.body {
            let Some(part) = next_part(body).await? else {
                self.body = None;
                return Ok(Some(self.last_line()?));
            };
            self.rest.extend(&part);
            if let Some(after) = part.iter().rev().position(|byte| *byte == b'\n') {
                let rest = self.rest.split_off(self.rest.len() - after);
                return Ok(Some(std::mem::replace(&mut self.rest, rest)));
            }
            if self.rest.len() > limits::INLINE_BYTES_MAX {
                return Ok(Some(std::mem::take(&mut self.rest)));
            }
        }
        Ok(None)
    }

    /// The last line needs no line break, unless it is half a JSON value. A server can end the chunks of a handler that has failed.
    fn last_line(&mut self) -> Result<Vec<u8>, Failure> {
        let parsed = serde_json::from_slice::<IgnoredAny>(without_mark(&self.rest));
        let first = without_mark(&self.rest).trim_ascii_start().first();
        if first.is_some_and(|byte| b"{[\"".contains(byte)) && parsed.is_err() {
            return Err(Failure::new(
                "the response ends within a line of JSON; check the log of the application",
            ));
        }
        Ok(std::mem::take(&mut self.rest))
    }
}

/// Emits each line of a response as soon as it arrives.
pub(super) async fn emit(
    mut lines: Lines,
    mut outbox: Outbox<'_>,
) -> Result<Completion, CallError> {
    while let Some(mut text) = lines.next().await? {
        outbox.lines(&mut text, true).await?;
    }
    outbox.finish()?;
    Ok(Completion {
        handover: stage::drop_if(true).boxed(),
        ..Completion::default()
    })
}
