//! Failed requests, and the meaning of the error codes of all services.
//!
//! A fault contains the status and the error code of a response, but never its message. For a wrong signature, S3 quotes the
//! request there, including the session token.

use std::error::Error;

/// The limit on the length of an error code. A longer text is something else, and could be a secret.
const CODE_BYTES_MAX: usize = 63;

/// The codes of temporary failures whose status does not show this.
const TEMPORARY: [&str; 12] = [
    // The request was damaged or delayed in transit.
    "BadDigest",
    "IncompleteBody",
    "RequestTimeout",
    "XAmzContentSHA256Mismatch",
    // Another request for the same key is in progress.
    "ConditionalRequestConflict",
    "OperationAborted",
    // KMS or STS is overloaded, or cannot reach the identity provider.
    "IDPCommunicationError",
    "KMS.ThrottlingException",
    "Throttling",
    "ThrottlingException",
    // A bucket of Ceph or MinIO is full.
    "QuotaExceeded",
    "XMinioAdminBucketQuotaExceeded",
];

/// The codes for credentials that are wrong or have expired.
const UNAUTHENTICATED: [&str; 6] = [
    "AuthenticationFailed",
    "ExpiredToken",
    "InvalidAccessKeyId",
    "InvalidToken",
    "SignatureDoesNotMatch",
    "TokenRefreshRequired",
];

/// A failed request.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{reason}{}{remedy}", if remedy.is_empty() { "" } else { "; " })]
pub(super) struct Fault {
    /// The status of the response, or 0 without one.
    pub(super) status: u16,
    /// The error code of the service, or an empty text.
    pub(super) code: String,
    pub(super) reason: String,
    pub(super) remedy: &'static str,
    pub(super) is_temporary: bool,
    /// Whether long retries have ended early, because the store works apart from this request.
    pub(super) is_isolated: bool,
}

impl Fault {
    pub(super) fn temporary(reason: impl Into<String>) -> Self {
        Self {
            status: 0,
            code: String::new(),
            reason: reason.into(),
            remedy: "",
            is_temporary: true,
            is_isolated: false,
        }
    }

    pub(super) fn permanent(reason: impl Into<String>) -> Self {
        Self {
            is_temporary: false,
            ..Self::temporary(reason)
        }
    }

    pub(super) fn timeout() -> Self {
        Self::temporary("it does not respond")
    }

    /// Returns the fault for a successful status without the expected content. S3 sends the status of a long operation before
    /// it knows the outcome, and a proxy can send a page of its own.
    pub(super) fn unexpected() -> Self {
        Self {
            remedy: "if this persists, check the endpoint and the proxy",
            ..Self::temporary("its response is incomplete, or is not that of a bucket")
        }
    }

    /// Returns the fault that a response reports.
    pub(super) fn of_response(status: u16, body: &[u8]) -> Self {
        let body = String::from_utf8_lossy(body);
        let code = body.split_once("<Code>");
        let code = code.and_then(|(_, rest)| Some(rest.split_once("</Code>")?.0));
        let is_code = |code: &&str| {
            let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'.';
            code.len() <= CODE_BYTES_MAX && code.bytes().all(is_valid)
        };
        Self::of_code(status, code.filter(is_code).unwrap_or_default())
    }

    pub(super) fn of_code(status: u16, code: &str) -> Self {
        let remedy = match (status, code) {
            (_, "NoSuchBucket") => "create the bucket, or correct its URL",
            (_, "ContainerNotFound") => "create the container, or correct its URL",
            (_, "RequestTimeTooSkewed") => "correct the clock of this host",
            _ if status == 507 || code.ends_with("QuotaExceeded") => "free space in the bucket",
            _ if matches!(status, 401 | 403) || UNAUTHENTICATED.contains(&code) => {
                "check the credentials and their permissions"
            }
            _ => "",
        };
        // 501 and 505 mean that the server lacks a feature. With the status 200, the operation has failed after it began.
        let is_temporary = matches!(status, 200 | 408 | 429 | 500 | 502..=504 | 506..=599);
        let mut fault = Self {
            status,
            code: code.to_owned(),
            reason: format!("it responds with {status} {code}")
                .trim_end()
                .to_owned(),
            remedy,
            is_temporary: is_temporary || TEMPORARY.contains(&code),
            is_isolated: false,
        };
        fault.is_temporary &= !fault.is_condition_unmet() && !fault.has_upload_ended();
        fault
    }

    /// Returns the fault that has caused an error of `object_store`, whose own text can contain responses and signed URLs.
    pub(super) fn within<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a Self> {
        std::iter::successors(Some(error), |&error| error.source())
            .find_map(|error| error.downcast_ref::<Self>())
    }

    pub(super) fn is_missing(&self) -> bool {
        matches!(&*self.code, "NoSuchKey" | "BlobNotFound")
    }

    /// Whether the key of a write exists already, or the object of a read has another ETag.
    pub(super) fn is_condition_unmet(&self) -> bool {
        self.status == 412 || matches!(&*self.code, "PreconditionFailed" | "BlobAlreadyExists")
    }

    /// Whether an upload in parts was already completed or discarded.
    pub(super) fn has_upload_ended(&self) -> bool {
        matches!(&*self.code, "NoSuchUpload" | "InvalidBlockList")
    }

    pub(super) fn is_name_invalid(&self) -> bool {
        matches!(&*self.code, "KeyTooLongError" | "InvalidObjectName")
    }

    /// Whether the store is full or limits the rate of requests. A probe can succeed meanwhile, because it stores nothing.
    pub(super) fn is_over_capacity(&self) -> bool {
        let codes = [
            "OperationTimedOut",
            "QuotaExceeded",
            "ServerBusy",
            "SlowDown",
            "Throttling",
        ];
        matches!(self.status, 429 | 507) || codes.iter().any(|code| self.code.contains(*code))
    }

    /// Whether all requests fail until someone repairs the bucket or renews the credentials. A missing permission may affect
    /// only one name.
    pub(super) fn affects_all(&self) -> bool {
        let code = &*self.code;
        self.status == 401
            || UNAUTHENTICATED.contains(&code)
            || matches!(
                code,
                "NoSuchBucket" | "ContainerNotFound" | "RequestTimeTooSkewed"
            )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_is_temporary_if_a_repetition_can_succeed() {
        for (status, code, is_temporary) in [
            (200, "InternalError", true),
            (200, "PreconditionFailed", false),
            (400, "KMS.ThrottlingException", true),
            (400, "KMS.DisabledException", false),
            (403, "AccessDenied", false),
            (403, "QuotaExceeded", true),
            (501, "NotImplemented", false),
            (507, "XMinioStorageFull", true),
            (522, "", true),
        ] {
            let body = format!("<Error><Code>{code}</Code><Message>canary</Message></Error>");
            let fault = Fault::of_response(status, body.as_bytes());
            assert_eq!((&*fault.code, fault.is_temporary), (code, is_temporary));
            assert!(!fault.to_string().contains("canary"), "{fault}");
        }
    }
}
