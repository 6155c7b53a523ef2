//! Converts [`Error`] to a gRPC status and back, for servers and clients.
//!
//! A status contains the code as `ErrorInfo.reason` (google.rpc, domain `quorate`), the [`Kind`](crate::error::Kind) as `outcome`
//! in `ErrorInfo.metadata`, and the delay before a retry as `RetryInfo`. The metadata also has the `reason` and the `hints`, if
//! the error has any. A status without `ErrorInfo` comes from a proxy, a lost
//! connection or another kind of server. Such a status counts as a rejection only if its code is one that servers return before
//! they execute a request. All other codes become `outcome_unknown`.

use super::version::upgrade_servers;
use crate::error::{Code, Error, Reason};
use std::collections::HashMap;
use std::time::Duration;
use tonic::Status;
use tonic_types::{ErrorDetails, StatusExt as _};

/// The value of `ErrorInfo.domain` in every status of Quorate.
const DOMAIN: &str = "quorate";
/// The key in `ErrorInfo.metadata` whose value is `rejected`, `not_done` or `unknown`.
const OUTCOME: &str = "outcome";
/// The key in `ErrorInfo.metadata` whose value is the name of the [`Reason`].
const REASON: &str = "reason";
/// The key in `ErrorInfo.metadata` whose value is the JSON array of the hints, as in REST.
const HINTS: &str = "hints";

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        let mut details = ErrorDetails::new();
        let outcome = error.outcome.as_str().to_owned();
        let mut metadata = HashMap::from([(OUTCOME.to_owned(), outcome)]);
        if let Some(reason) = error.reason() {
            metadata.insert(REASON.to_owned(), reason.as_str().to_owned());
        }
        if !error.hints().is_empty()
            && let Ok(hints) = serde_json::to_string(error.hints())
        {
            metadata.insert(HINTS.to_owned(), hints);
        }
        details.set_error_info(error.code.as_str(), DOMAIN, metadata);
        if let Some(ms) = error.retry_after_ms {
            details.set_retry_info(Some(Duration::from_millis(ms)));
        }
        let code = tonic::Code::from_i32(error.code.grpc_code());
        Self::with_error_details(code, error.detail, details)
    }
}

impl Error {
    /// Converts the status of a failed gRPC call.
    pub fn from_status(status: &Status) -> Self {
        let retry_after_ms = status
            .get_details_retry_info()
            .and_then(|info| info.retry_delay)
            .and_then(|delay| u64::try_from(delay.as_millis()).ok());
        match status.get_details_error_info() {
            Some(info) if info.domain == DOMAIN => {
                let outcome = info.metadata.get(OUTCOME).map_or("", String::as_str);
                let detail = status.message().to_owned();
                let reason = info.metadata.get(REASON).map(String::as_str);
                // Hints that cannot be read are no loss, because the detail contains their text.
                let hints = info
                    .metadata
                    .get(HINTS)
                    .and_then(|json| serde_json::from_str(json).ok());
                Self::received(&info.reason, outcome, detail, retry_after_ms)
                    .with_received(reason, hints.unwrap_or_default())
            }
            // tonic sends this for a method that its service lacks.
            _ if status.code() == tonic::Code::Unimplemented => Self::new(
                Code::Unimplemented,
                "the server does not know this request, so it is too old, or its address is wrong",
            )
            .with_reason(Reason::NoSuchRoute)
            .with_hint(upgrade_servers()),
            _ => Self::new(
                foreign(status.code()),
                format!("gRPC {:?}: {}", status.code(), status.message()),
            ),
        }
    }
}

/// Returns the code for a status that does not come from Quorate.
fn foreign(code: tonic::Code) -> Code {
    match code {
        tonic::Code::InvalidArgument | tonic::Code::OutOfRange => Code::InvalidArgument,
        tonic::Code::Unauthenticated => Code::Unauthenticated,
        tonic::Code::PermissionDenied => Code::Forbidden,
        tonic::Code::NotFound => Code::NotFound,
        _ => Code::OutcomeUnknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::Kind;

    #[test]
    fn every_code_survives_the_conversion_to_a_status_and_back() {
        for code in Code::ALL {
            let error = Error::new(*code, "what to do").retry_after_ms(250);
            let status = Status::from(error.clone());
            assert_eq!(status.code() as i32, code.grpc_code());
            assert_eq!(Error::from_status(&status), error);
            let bare = Error::new(*code, "").outcome(Kind::Unknown);
            assert_eq!(Error::from_status(&Status::from(bare.clone())), bare);
        }
    }

    /// tonic creates this status when a proxy resets a stream with `ENHANCE_YOUR_CALM`, even after forwarding its request.
    #[test]
    fn a_reset_by_an_overloaded_proxy_leaves_the_outcome_unknown() {
        let error = Error::from_status(&Status::resource_exhausted("h2 protocol error"));
        assert_eq!(error.outcome, Kind::Unknown);
    }

    #[test]
    fn an_unknown_method_asks_for_newer_servers() {
        let error = Error::from_status(&Status::unimplemented(""));
        assert_eq!(error.code, Code::Unimplemented);
        assert_eq!(error.reason(), Some(Reason::NoSuchRoute));
        assert!(error.detail.contains("upgrade the servers"), "{error}");
    }

    #[test]
    fn a_foreign_failure_never_means_not_executed() {
        for code in 1..=16 {
            let status = Status::new(tonic::Code::from_i32(code), "x");
            assert!(!Error::from_status(&status).retryable(), "{code}");
        }
    }
}
