//! The status of a gRPC call.

use crate::gather::Reason;
use crate::pool::{CallError, Reply};
use http::HeaderMap;
use http::header::CONTENT_TYPE;
use percent_encoding::percent_decode_str;

/// The number of characters of `grpc-message` that an error includes.
const TEXT_MAX: usize = 200;
/// The code with which a leaf reports its own failure.
const INTERNAL: u8 = 13;

/// Whether a response has the content type of gRPC.
pub(super) fn is_grpc(reply: &Reply) -> bool {
    let content_type = reply.headers.get(CONTENT_TYPE);
    content_type.is_some_and(|given| given.as_bytes().starts_with(b"application/grpc"))
}

/// Rejects a response that is not gRPC, was truncated, or is not OK.
pub(super) fn check(reply: &Reply) -> Result<(), CallError> {
    if !is_grpc(reply) {
        let status = reply.status.as_u16();
        let reason = match reply.status.is_success() {
            true => Reason::ContentType,
            false => Reason::of_status(status),
        };
        let detail = format!(
            "the leaf does not speak gRPC (it returned {status} with another content type)"
        );
        return Err(CallError::new(reason, detail));
    }
    let none = HeaderMap::new();
    // A response without messages has its trailers in the headers ("Trailers-Only").
    let trailers = if reply.headers.contains_key("grpc-status") {
        &reply.headers
    } else {
        reply.trailers.as_ref().unwrap_or(&none)
    };
    let text = |name: &str| trailers.get(name).and_then(|value| value.to_str().ok());
    let Some(code) = text("grpc-status").and_then(|code| code.parse::<u8>().ok()) else {
        let detail = "the response ended without a gRPC status";
        return Err(CallError::new(Reason::Truncated, detail));
    };
    if code == 0 {
        return Ok(());
    }
    let (name, status) = meaning(code);
    let message = percent_decode_str(text("grpc-message").unwrap_or_default());
    let message: String = message.decode_utf8_lossy().chars().take(TEXT_MAX).collect();
    let reason = if trailers.contains_key("grpc-retry-pushback-ms") {
        Reason::Pushback
    } else {
        Reason::of_status(status)
    };
    Err(CallError {
        reason,
        detail: format!("the leaf returned {name}: {message}"),
        leaf_error: (code == INTERNAL).then_some(message),
    })
}

/// Returns the name of a code, and the equivalent HTTP status. A status below 500 is caused by the request.
fn meaning(code: u8) -> (&'static str, u16) {
    match code {
        1 => ("CANCELLED", 500),
        3 => ("INVALID_ARGUMENT", 400),
        4 => ("DEADLINE_EXCEEDED", 504),
        5 => ("NOT_FOUND", 404),
        6 => ("ALREADY_EXISTS", 409),
        7 => ("PERMISSION_DENIED", 403),
        8 => ("RESOURCE_EXHAUSTED", 429),
        9 => ("FAILED_PRECONDITION", 400),
        10 => ("ABORTED", 500),
        11 => ("OUT_OF_RANGE", 400),
        12 => ("UNIMPLEMENTED", 501),
        INTERNAL => ("INTERNAL", 500),
        14 => ("UNAVAILABLE", 503),
        15 => ("DATA_LOSS", 500),
        16 => ("UNAUTHENTICATED", 401),
        _ => ("UNKNOWN", 500),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::{HeaderValue, StatusCode};

    fn reply(
        status: u16,
        headers: &[(&'static str, &'static str)],
        trailers: &[(&'static str, &'static str)],
    ) -> Reply {
        let map = |pairs: &[(&'static str, &'static str)]| {
            let pairs = pairs.iter().map(|(name, value)| {
                (
                    http::HeaderName::from_static(name),
                    HeaderValue::from_static(value),
                )
            });
            pairs.collect::<HeaderMap>()
        };
        Reply {
            status: StatusCode::from_u16(status).unwrap(),
            headers: map(headers),
            body: bytes::Bytes::new(),
            trailers: (!trailers.is_empty()).then(|| map(trailers)),
            reserved: Default::default(),
        }
    }

    /// The status may be in the head or in the trailers, a response without one was truncated, messages are decoded,
    /// and a request for less load is recognized.
    #[test]
    fn statuses_are_read() {
        let grpc = ("content-type", "application/grpc+proto");
        assert!(check(&reply(200, &[grpc], &[("grpc-status", "0")])).is_ok());
        assert!(check(&reply(200, &[grpc, ("grpc-status", "0")], &[])).is_ok());
        let ends = |status, headers: &[_], trailers: &[_]| {
            check(&reply(status, headers, trailers)).unwrap_err()
        };
        assert_eq!(ends(200, &[grpc], &[]).reason, Reason::Truncated);
        assert_eq!(
            ends(200, &[grpc], &[("grpc-status", "x")]).reason,
            Reason::Truncated
        );
        assert_eq!(
            ends(200, &[("content-type", "text/html")], &[]).reason,
            Reason::ContentType
        );
        assert_eq!(ends(404, &[], &[]).reason, Reason::Status(404));
        assert_eq!(ends(503, &[], &[]).reason, Reason::Pushback);
        let wrong = ends(
            200,
            &[grpc],
            &[("grpc-status", "3"), ("grpc-message", "no%20%C3%BC%zz")],
        );
        assert_eq!(wrong.reason, Reason::Status(400));
        assert_eq!(wrong.detail, "the leaf returned INVALID_ARGUMENT: no ü%zz");
        let busy = ends(
            200,
            &[
                grpc,
                ("grpc-status", "13"),
                ("grpc-retry-pushback-ms", "50"),
            ],
            &[],
        );
        assert_eq!(busy.reason, Reason::Pushback);
        assert_eq!(
            ends(200, &[grpc], &[("grpc-status", "8")]).reason,
            Reason::Pushback
        );
        assert_eq!(
            ends(200, &[grpc], &[("grpc-status", "99")]).reason,
            Reason::Status(500)
        );
    }
}
