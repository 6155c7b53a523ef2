//! The protocol by which a gate tells a root that a call waits, and that it has started.
//!
//! A root sends `Quorate-Tied: first` with a call that may get a twin, and `Quorate-Tied: twin` with the twin. If a first call need
//! not wait, the gate responds as usual, and so does any other server. Otherwise, the gate sends the head of a response at once, with
//! the status 200 and the content type [`MEDIA_TYPE`]. The first byte of its body is `+` when the leaf gets the call, or `-` if it never
//! does. The actual response follows:
//!
//! ```text
//! +200 11                           the status, and the length of the body
//! content-type:application/json     the headers, and an empty line
//!
//! grpc-status:0                     the trailers, and an empty line
//!
//! {"value":1}
//! ```

use super::call::{Call, CallError, Reply};
use crate::gather::{AttemptId, CallKind, Input, LeafCall, Reason};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::mpsc::UnboundedSender;

/// The header of a request that asks for notices, and its values.
pub(crate) const TIED: HeaderName = HeaderName::from_static("quorate-tied");
pub(crate) const FIRST: &str = "first";
pub(crate) const TWIN: &str = "twin";

/// The content type of a response with notices.
pub(crate) const MEDIA_TYPE: &str = "application/vnd.quorate.tied";

/// The first byte of the body if the leaf gets the call, and if it does not.
pub(crate) const STARTED: &[u8] = b"+";
pub(crate) const NOT_STARTED: &[u8] = b"-";

/// The limit on everything before the body of the actual response. It is above the limits of hyper on the head of a response.
pub(super) const HEAD_BYTES_MAX: usize = 512 << 10;

/// Passes the notices about one call to the engine of its request.
#[derive(Debug)]
pub struct Tie {
    attempt: AttemptId,
    is_twin: bool,
    /// Whether the gate has the call, and has not started it.
    is_queued: AtomicBool,
    notices: UnboundedSender<Input>,
}

impl Tie {
    pub(crate) fn new(call: &LeafCall, notices: UnboundedSender<Input>) -> Self {
        Self {
            attempt: call.attempt,
            is_twin: call.kind == CallKind::Twin,
            is_queued: AtomicBool::new(false),
            notices,
        }
    }

    /// Lets a call ask for notices.
    pub(crate) fn attach(self, call: &mut Call) {
        let role = HeaderValue::from_static(if self.is_twin { TWIN } else { FIRST });
        Arc::make_mut(&mut call.headers).insert(TIED, role);
        call.tie = Some(Arc::new(self));
    }

    pub(super) fn is_twin(&self) -> bool {
        self.is_twin
    }

    pub(super) fn is_queued(&self) -> bool {
        self.is_queued.load(Ordering::Relaxed)
    }

    /// Reports the head of a response with notices.
    pub(super) fn queued(&self) {
        self.is_queued.store(true, Ordering::Relaxed);
        // Fails if the request has ended.
        let _ = self.notices.send(Input::Queued(self.attempt));
    }

    /// Reports the first data of that response.
    pub(super) fn body_begins(&self, data: &[u8]) {
        if data.starts_with(STARTED) {
            self.is_queued.store(false, Ordering::Relaxed);
            let _ = self.notices.send(Input::Started(self.attempt));
        }
    }
}

/// Whether these are the headers of a response with notices.
pub(super) fn has_notices(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|it| it == MEDIA_TYPE)
}

/// Returns the part of a response with notices that is between its first byte and the body of the actual response.
#[cfg(any(test, feature = "server"))]
pub(crate) fn head(status: StatusCode, sections: [&HeaderMap; 2], body_bytes: usize) -> Vec<u8> {
    let mut head = format!("{} {body_bytes}\n", status.as_u16()).into_bytes();
    for section in sections {
        for (name, value) in section {
            head.extend([name.as_str().as_bytes(), b":", value.as_bytes(), b"\n"].concat());
        }
        head.push(b'\n');
    }
    head
}

/// Returns the actual response within one with notices.
///
/// # Errors
/// It is malformed or incomplete, or its body has more than `reply_bytes`.
pub fn unwrap(outer: Reply, reply_bytes: u64) -> Result<Reply, CallError> {
    let malformed = || {
        let detail = "the gate's response to a tied call is malformed or incomplete";
        CallError::new(Reason::Malformed, detail)
    };
    let (is_started, all) = (outer.body.starts_with(STARTED), &outer.body[..]);
    if !is_started && !all.starts_with(NOT_STARTED) {
        return Err(malformed());
    }
    let head = &all[1..all.len().min(HEAD_BYTES_MAX)];
    let mut rest = head;
    let (status, body_bytes) = status_line(&mut rest).ok_or_else(malformed)?;
    let headers = section(&mut rest).ok_or_else(malformed)?;
    let trailers = section(&mut rest).ok_or_else(malformed)?;
    let body = outer.body.slice(1 + head.len() - rest.len()..);
    if body.len() != body_bytes {
        return Err(malformed());
    }
    if body.len() as u64 > reply_bytes {
        return Err(CallError::too_large(reply_bytes));
    }
    Ok(Reply {
        status,
        headers,
        body,
        trailers: (!trailers.is_empty()).then_some(trailers),
        reserved: outer.reserved,
    })
}

/// Removes and returns the bytes before the first `end`, which is removed too.
fn take_until<'a>(rest: &mut &'a [u8], end: u8) -> Option<&'a [u8]> {
    let (part, after) = rest.split_at(rest.iter().position(|byte| *byte == end)?);
    *rest = &after[1..];
    Some(part)
}

fn status_line(rest: &mut &[u8]) -> Option<(StatusCode, usize)> {
    let status = StatusCode::from_bytes(take_until(rest, b' ')?).ok()?;
    let body_bytes = str::from_utf8(take_until(rest, b'\n')?).ok()?;
    Some((status, body_bytes.parse().ok()?))
}

fn section(rest: &mut &[u8]) -> Option<HeaderMap> {
    let mut headers = HeaderMap::new();
    loop {
        let mut line = take_until(rest, b'\n')?;
        if line.is_empty() {
            return Some(headers);
        }
        let name = HeaderName::from_bytes(take_until(&mut line, b':')?).ok()?;
        let value = HeaderValue::from_bytes(line).ok()?;
        headers.try_append(name, value).ok()?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    fn unwrapped(body: &[u8], reply_bytes: u64) -> Result<Reply, Reason> {
        let outer = Reply {
            status: StatusCode::OK,
            headers: HeaderMap::new(),
            body: body.to_vec().into(),
            trailers: None,
            reserved: crate::pool::ReservedBytes::default(),
        };
        unwrap(outer, reply_bytes).map_err(|error| error.reason)
    }

    fn headers() -> impl Strategy<Value = HeaderMap> {
        let header =
            |(name, value): (String, String)| (name.parse().unwrap(), value.parse().unwrap());
        vec(("[a-c]{1,2}", "[ -~ä]{0,9}").prop_map(header), 0..4).prop_map(HeaderMap::from_iter)
    }

    proptest! {
        /// Proves that a response arrives unchanged, and that no part of it and nothing longer passes for it.
        #[test]
        fn only_a_whole_response_is_accepted(
            status in 100..1_000_u16, headers in headers(), trailers in headers(), body in vec(any::<u8>(), 1..40),
        ) {
            let status = StatusCode::from_u16(status).unwrap();
            let sent = [STARTED, &head(status, [&headers, &trailers], body.len()), &body].concat();
            let limit = body.len() as u64;
            let reply = unwrapped(&sent, limit).unwrap();
            prop_assert_eq!((reply.status, reply.headers, &reply.body[..]), (status, headers, &body[..]));
            prop_assert_eq!(reply.trailers.unwrap_or_default(), trailers);
            prop_assert_eq!(unwrapped(&sent, limit - 1).unwrap_err(), Reason::TooLarge);
            prop_assert_eq!(unwrapped(&[&sent[..], b"\n"].concat(), 99).unwrap_err(), Reason::Malformed);
            for end in 0..sent.len() {
                prop_assert_eq!(unwrapped(&sent[..end], limit).unwrap_err(), Reason::Malformed);
            }
        }
    }
}
