//! The error type of all patterns and the table of error codes. Every error has a [`Code`], which determines the HTTP status and
//! the gRPC status, and a [`Kind`], which determines whether a retry is safe. The code usually implies the kind.
//! An error can also have a [`Reason`] and [`Hint`]s, so that no program has to read its text.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

pub use super::hint::{Hint, Reason};

use crate::codec;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;

/// Whether a failed operation may have been executed. Callers use the kind, not the code, to decide about retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// The operation was rejected. The same request will be rejected again.
    Rejected,
    /// The operation was not executed. A retry may succeed.
    Retryable,
    /// The operation may have been executed. A retry is safe only with the same idempotency key or stream number.
    Unknown,
}

impl Kind {
    /// Returns the name of the kind, as it appears in the field `outcome` of a `Problem` and in the metadata of gRPC errors.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Rejected => "rejected",
            Self::Retryable => "not_done",
            Self::Unknown => "unknown",
        }
    }

    /// Returns the kind with this name. An unknown name becomes [`Kind::Unknown`], which makes no promise.
    fn parse(name: &str) -> Self {
        let known = [Self::Rejected, Self::Retryable];
        let found = known.into_iter().find(|kind| kind.as_str() == name);
        found.unwrap_or(Self::Unknown)
    }
}

macro_rules! codes {
    ($($(#[$doc:meta])* $variant:ident $name:literal $http:literal $grpc:literal $kind:ident $title:literal;)*) => {
        /// The error codes of the API. Later versions can add codes.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum Code { $($(#[$doc])* $variant,)* }

        impl Code {
            /// All codes, for tables in the documentation and for tests.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// Returns the name of the code, as it appears in the field `code` of a `Problem` and in `ErrorInfo.reason`.
            pub const fn as_str(self) -> &'static str { match self { $(Self::$variant => $name,)* } }
            /// Returns the HTTP status.
            pub const fn http_status(self) -> u16 { match self { $(Self::$variant => $http,)* } }
            /// Returns the gRPC status as its number in `google.rpc.Code`.
            pub const fn grpc_code(self) -> i32 { match self { $(Self::$variant => $grpc,)* } }
            /// Returns the kind of an error with this code, unless the error specifies another one.
            pub const fn kind(self) -> Kind { match self { $(Self::$variant => Kind::$kind,)* } }
            /// Returns the short human-readable title of a problem.
            pub const fn title(self) -> &'static str { match self { $(Self::$variant => $title,)* } }
        }
    };
}

codes! {
    /// The request is malformed.
    InvalidArgument "invalid_argument" 400 3 Rejected "invalid request";
    /// The credential is missing or invalid.
    Unauthenticated "unauthenticated" 401 16 Rejected "credential required";
    /// The caller is not authorized.
    Forbidden "forbidden" 403 7 Rejected "not allowed";
    /// The resource does not exist.
    NotFound "not_found" 404 5 Rejected "not found";
    /// A newer lease on the same resource exists.
    StaleFencingToken "stale_fencing_token" 409 9 Rejected "superseded by a newer lease";
    /// The lease was already settled with a different result.
    AlreadySettled "already_settled" 409 9 Rejected "already settled";
    /// The batch is sealed and accepts no more jobs.
    BatchSealed "batch_sealed" 409 9 Rejected "batch is sealed";
    /// Another live session uses this candidate ID.
    CandidateTaken "candidate_taken" 409 6 Rejected "candidate id in use";
    /// The target is not a candidate.
    NotACandidate "not_a_candidate" 409 9 Rejected "not a candidate";
    /// The resource to be deleted is not empty.
    NotEmpty "not_empty" 409 9 Rejected "not empty";
    /// Another change of the same kind is in progress.
    ChangeInProgress "change_in_progress" 409 10 Retryable "change in progress";
    /// The cluster has not activated the machine level that the request requires.
    LevelNotActive "level_not_active" 409 9 Rejected "machine level not active";
    /// The lease has expired or was ended.
    LeaseExpired "lease_expired" 410 9 Rejected "lease expired";
    /// The session has expired or never existed.
    SessionExpired "session_expired" 410 9 Rejected "session expired";
    /// The body or a field exceeds its size limit.
    TooLarge "too_large" 413 8 Rejected "too large";
    /// The content type is not supported.
    UnsupportedMediaType "unsupported_media_type" 415 3 Rejected "unsupported media type";
    /// This cluster does not serve the queue or election.
    Misdirected "misdirected" 421 14 Retryable "served elsewhere";
    /// The idempotency key was used for another request.
    IdempotencyMismatch "idempotency_mismatch" 422 9 Rejected "idempotency key reused";
    /// A quota or a limit on load is reached.
    OverQuota "over_quota" 429 8 Retryable "over quota";
    /// A bug in Quorate.
    Internal "internal" 500 13 Unknown "internal error";
    /// The feature is not implemented yet.
    Unimplemented "unimplemented" 501 12 Rejected "not implemented";
    /// Too few shards answered.
    InsufficientShards "insufficient_shards" 502 14 Retryable "too few shards answered";
    /// There is no leader or no majority. The request was not executed.
    NoQuorum "no_quorum" 503 14 Retryable "no quorum";
    /// The request may have been executed.
    OutcomeUnknown "outcome_unknown" 503 14 Unknown "outcome unknown";
    /// The application has shut down this handle of a Rust library. Servers do not send this code.
    Stopped "stopped" 503 14 Rejected "stopped";
    /// The deadline passed before the operation started or, for a query, before it finished.
    DeadlineExceeded "deadline_exceeded" 504 4 Retryable "deadline exceeded";
    /// The disk of a cluster node is full.
    StorageFull "storage_full" 507 8 Retryable "storage full";
    /// A stored payload or result is damaged, and no member of the cluster has a copy.
    DataLost "data_lost" 500 15 Rejected "data lost";
}

impl Code {
    /// Returns the code with this name.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|code| code.as_str() == name)
    }
}

/// Codes are stored and sent by name, so the order of the table has no meaning.
impl Serialize for Code {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for Code {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        Self::parse(&name).ok_or_else(|| {
            serde::de::Error::custom(format!(
                "this version does not know the error code {name:?}"
            ))
        })
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// An error that a caller can act on. `detail` states the remedy. It never contains a secret or a payload.
///
/// The reason and the hints are sent over REST and gRPC. Serde and `==` ignore them, because the log stores errors without them.
#[derive(Clone, Serialize, Deserialize, thiserror::Error)]
#[error("{code}: {detail}")]
#[non_exhaustive]
pub struct Error {
    /// The error code.
    pub code: Code,
    /// The failure and its remedy.
    #[serde(serialize_with = "codec::hint")]
    pub detail: String,
    /// The time after which a retry is useful, in milliseconds, if it is known.
    #[serde(serialize_with = "codec::hint")]
    pub retry_after_ms: Option<u64>,
    /// Whether the operation may have been executed.
    pub outcome: Kind,
    /// Boxed, because most errors have none, and each `Result` has room for an error.
    #[serde(skip)]
    advice: Option<Box<Advice>>,
}

/// The parts of an [`Error`] that are not stored.
#[derive(Clone, Debug, Default)]
struct Advice {
    reason: Option<Reason>,
    hints: Vec<Hint>,
    /// The context of the cluster that has reported the error, if the operation uses several clusters.
    context: Option<String>,
    /// The detail as it was before the name of the server was added.
    own_detail: Option<String>,
}

/// What precedes each hint in `detail`.
const HINT_SEPARATOR: &str = "; ";

/// The limit on the hints that are accepted from a server. No error needs nearly as many.
const HINTS_MAX: usize = 8;

impl PartialEq for Error {
    fn eq(&self, other: &Self) -> bool {
        self.code == other.code
            && self.detail == other.detail
            && self.retry_after_ms == other.retry_after_ms
            && self.outcome == other.outcome
    }
}

impl Eq for Error {}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Error")
            .field("code", &self.code)
            .field("detail", &self.detail)
            .field("retry_after_ms", &self.retry_after_ms)
            .field("outcome", &self.outcome)
            .finish()
    }
}

impl Error {
    /// Creates an error with this code and text.
    pub fn new(code: Code, detail: impl Into<String>) -> Self {
        Self {
            code,
            detail: detail.into(),
            retry_after_ms: None,
            outcome: code.kind(),
            advice: None,
        }
    }

    /// Creates the error that a server sent. An unknown code is replaced by a general one with the same outcome, so
    /// that a newer server cannot make a retry unsafe.
    pub fn received(
        code: &str,
        outcome: &str,
        detail: String,
        retry_after_ms: Option<u64>,
    ) -> Self {
        let outcome = Kind::parse(outcome);
        let (code, detail) = match Code::parse(code) {
            Some(code) => (code, detail),
            None => {
                let general = match outcome {
                    Kind::Rejected => Code::InvalidArgument,
                    Kind::Retryable => Code::NoQuorum,
                    Kind::Unknown => Code::OutcomeUnknown,
                };
                (general, format!("{code:.64}: {detail}"))
            }
        };
        Self {
            code,
            detail,
            retry_after_ms,
            outcome,
            advice: None,
        }
    }

    /// Adds the reason and the hints that a server sent. Its `detail` contains the hints already.
    pub(crate) fn with_received(mut self, reason: Option<&str>, mut hints: Vec<Hint>) -> Self {
        let reason = reason.and_then(Reason::parse);
        if reason.is_some() || !hints.is_empty() {
            hints.truncate(HINTS_MAX);
            let advice = self.advice.get_or_insert_default();
            advice.reason = reason;
            advice.hints = hints;
        }
        self
    }

    /// Returns the cause of the error, if it has one that is more precise than the code.
    pub fn reason(&self) -> Option<Reason> {
        self.advice.as_ref()?.reason
    }

    /// Returns the advice that is available as data. `detail` contains the same advice as text.
    pub fn hints(&self) -> &[Hint] {
        self.advice.as_ref().map_or(&[], |advice| &advice.hints)
    }

    /// Returns `detail` without the hints, for a program that shows them separately.
    pub fn message(&self) -> String {
        let mut message = self.detail.clone();
        for hint in self.hints() {
            message = message.replacen(&format!("{HINT_SEPARATOR}{hint}"), "", 1);
        }
        message
    }

    /// Sets the reason.
    #[must_use]
    pub fn with_reason(mut self, reason: Reason) -> Self {
        self.advice.get_or_insert_default().reason = Some(reason);
        self
    }

    /// Adds a hint, and appends its text to `detail`.
    #[must_use]
    pub fn with_hint(mut self, hint: Hint) -> Self {
        self.detail = format!("{}{HINT_SEPARATOR}{hint}", self.detail);
        self.advice.get_or_insert_default().hints.push(hint);
        self
    }

    /// Adds the name of the server that has reported the error to `detail`.
    #[cfg(feature = "client")]
    pub(crate) fn reported_by(mut self, server: &str) -> Self {
        let named = format!("{server} reports: {}", self.detail);
        let own_detail = std::mem::replace(&mut self.detail, named);
        self.advice.get_or_insert_default().own_detail = Some(own_detail);
        self
    }

    /// Returns `detail` as the server has sent it, for a place that already names the server.
    #[doc(hidden)]
    pub fn detail_without_server(&self) -> &str {
        let own_detail = self
            .advice
            .as_ref()
            .and_then(|advice| advice.own_detail.as_deref());
        own_detail.unwrap_or(&self.detail)
    }

    /// Records the context of the cluster that has reported the error, in an operation that uses several clusters.
    #[doc(hidden)]
    #[must_use]
    pub fn in_context(mut self, name: &str) -> Self {
        self.advice.get_or_insert_default().context = Some(name.to_owned());
        self
    }

    /// Returns the name that was passed to [`Error::in_context`].
    #[doc(hidden)]
    pub fn context(&self) -> Option<&str> {
        self.advice.as_ref()?.context.as_deref()
    }

    /// Whether the same request can safely be retried without a key.
    pub fn retryable(&self) -> bool {
        self.outcome == Kind::Retryable
    }

    /// Replaces the outcome that the code implies.
    #[must_use]
    pub fn outcome(mut self, outcome: Kind) -> Self {
        self.outcome = outcome;
        self
    }

    /// Returns the error to report for an operation whose latest attempt failed with `self`. Across the attempts, `unknown`
    /// stores the error of the last one that may have been executed.
    ///
    /// After such an attempt, the stored error replaces every later error that would wrongly suggest that the operation was not
    /// executed. These are all retryable errors, and the rejections that happen before the server looks for a stored response,
    /// for example because the credential or the client stream has expired.
    #[must_use]
    pub fn after(self, unknown: &mut Option<Self>) -> Self {
        let implies_not_executed = match self.outcome {
            Kind::Retryable => true,
            Kind::Rejected => match self.code {
                Code::Unauthenticated
                | Code::Forbidden
                | Code::LevelNotActive
                | Code::Unimplemented
                | Code::SessionExpired
                | Code::Stopped => true,
                // A client that cannot use any server reports `no_quorum` as a rejection, because retries are useless.
                code => code.kind() == Kind::Retryable,
            },
            Kind::Unknown => false,
        };
        match unknown {
            Some(unknown) if implies_not_executed => unknown.clone(),
            _ => {
                if self.outcome == Kind::Unknown {
                    *unknown = Some(self.clone());
                }
                self
            }
        }
    }

    /// Returns the error of a request that was executed, but whose result could not be read. It does not allow a retry.
    #[must_use]
    pub fn after_execution(self) -> Self {
        let detail = format!(
            "the request was executed, but its result could not be read; read it with another request: {}",
            self.detail
        );
        Self {
            advice: self.advice,
            ..Self::new(Code::OutcomeUnknown, detail)
        }
    }

    /// Adds the time after which a retry is useful, in milliseconds.
    #[must_use]
    pub fn retry_after_ms(mut self, ms: u64) -> Self {
        self.retry_after_ms = Some(ms);
        self
    }

    /// Creates an error with [`Code::InvalidArgument`].
    pub fn invalid(detail: impl Into<String>) -> Self {
        Self::new(Code::InvalidArgument, detail)
    }

    /// Creates an error with [`Code::NotFound`].
    pub fn not_found(detail: impl Into<String>) -> Self {
        Self::new(Code::NotFound, detail)
    }

    /// Creates an error with [`Code::Internal`].
    pub fn internal(detail: impl Into<String>) -> Self {
        Self::new(Code::Internal, detail)
    }

    /// Creates an error with [`Code::NoQuorum`].
    pub fn no_quorum(detail: impl Into<String>) -> Self {
        Self::new(Code::NoQuorum, detail)
    }

    /// Creates an error with [`Code::Forbidden`].
    pub fn forbidden(detail: impl Into<String>) -> Self {
        Self::new(Code::Forbidden, detail)
    }

    /// Creates an error with [`Code::Stopped`].
    pub fn stopped() -> Self {
        Self::new(Code::Stopped, "this handle was shut down; create a new one")
    }

    /// Creates an error with [`Code::Unimplemented`].
    pub fn unimplemented(what: impl fmt::Display) -> Self {
        Self::new(
            Code::Unimplemented,
            format!("{what} is not implemented yet; leave it out"),
        )
    }
}

/// The body of an error response over HTTP, in the format of RFC 9457.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
pub struct Problem {
    /// `urn:quorate:problem:` and the code.
    #[serde(rename = "type")]
    pub kind: String,
    /// The human-readable name of the code.
    pub title: String,
    /// The HTTP status.
    pub status: u16,
    /// The failure and its remedy.
    pub detail: String,
    /// The error code.
    pub code: String,
    /// Whether the same request can be retried safely.
    pub retryable: bool,
    /// The outcome of the operation: `rejected`, `not_done` or `unknown`. A client that does not know the code decides by
    /// this.
    pub outcome: String,
    /// The delay in milliseconds after which a retry may succeed, if it is known.
    pub retry_after_ms: Option<u64>,
    /// The cause, if it is more precise than the code. Later versions can add reasons.
    #[serde(
        default,
        deserialize_with = "or_default",
        skip_serializing_if = "Option::is_none"
    )]
    pub reason: Option<String>,
    /// The advice in `detail`, as data.
    #[serde(
        default,
        deserialize_with = "or_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub hints: Vec<Hint>,
}

impl From<&Error> for Problem {
    fn from(error: &Error) -> Self {
        Self {
            kind: format!("urn:quorate:problem:{}", error.code),
            title: error.code.title().to_owned(),
            status: error.code.http_status(),
            detail: error.detail.clone(),
            code: error.code.as_str().to_owned(),
            retryable: error.retryable(),
            outcome: error.outcome.as_str().to_owned(),
            retry_after_ms: error.retry_after_ms,
            reason: error.reason().map(|reason| reason.as_str().to_owned()),
            hints: error.hints().to_vec(),
        }
    }
}

/// Ignores a member with another type, as RFC 9457 requires. Otherwise, advice from a later version could hide the outcome.
fn or_default<'de, D: Deserializer<'de>, T: serde::de::DeserializeOwned + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    let value = serde_json::Value::deserialize(deserializer)?;
    Ok(serde_json::from_value(value).unwrap_or_default())
}

impl From<Problem> for Error {
    fn from(problem: Problem) -> Self {
        Self::received(
            &problem.code,
            &problem.outcome,
            problem.detail,
            problem.retry_after_ms,
        )
        .with_received(problem.reason.as_deref(), problem.hints)
    }
}

impl From<crate::types::NameError> for Error {
    fn from(error: crate::types::NameError) -> Self {
        Self::invalid(error.to_string())
    }
}

/// Returns the text of the innermost cause of an error. For a failed connection, only that text describes the problem.
pub fn root_cause(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A newer server may send a code that this build does not know. The outcome still determines whether a retry is
    /// safe.
    #[test]
    fn an_unknown_code_keeps_its_outcome() {
        for (outcome, code) in [
            ("rejected", Code::InvalidArgument),
            ("not_done", Code::NoQuorum),
            ("unknown", Code::OutcomeUnknown),
            ("", Code::OutcomeUnknown),
        ] {
            let error = Error::received("new_code", outcome, "text".to_owned(), None);
            assert_eq!((error.code, error.outcome), (code, code.kind()));
            assert_eq!(error.detail, "new_code: text");
        }
        let known = Error::received("over_quota", "unknown", String::new(), None);
        assert_eq!((known.code, known.retryable()), (Code::OverQuota, false));
    }

    fn advised() -> Error {
        Error::invalid("node 4 is not a learner")
            .with_reason(Reason::StoreSilent)
            .with_hint(Hint::command("", ["cluster", "status"], "shows the roles"))
    }

    /// The log gets the advice as text, in the encoding of an error without hints.
    #[test]
    fn reason_and_hints_do_not_change_the_encoding() {
        let plain =
            Error::invalid("node 4 is not a learner; `quorate cluster status` shows the roles");
        assert_eq!(codec::encode(&advised()), codec::encode(&plain));
        assert_eq!(advised().message(), "node 4 is not a learner");
    }

    #[test]
    fn unreadable_advice_does_not_hide_the_error() {
        let mut body = serde_json::to_value(Problem::from(&advised())).unwrap();
        body["hints"] = serde_json::json!([{"link": "later"}]);
        body["reason"] = 7.into();
        let received = Error::from(serde_json::from_value::<Problem>(body).unwrap());
        assert_eq!(received, advised());
        assert!(received.hints().is_empty());
    }

    #[test]
    fn reason_and_hints_survive_rest_and_grpc() {
        let sent = advised();
        let json = serde_json::to_string(&Problem::from(&sent)).unwrap();
        let over_rest = Error::from(serde_json::from_str::<Problem>(&json).unwrap());
        let over_grpc = Error::from_status(&sent.clone().into());
        for received in [over_rest, over_grpc] {
            assert_eq!(received, sent);
            assert_eq!(received.reason(), sent.reason());
            assert_eq!(received.hints(), sent.hints());
        }
    }

    /// After an attempt with an unknown outcome, no error reports the operation as not executed, but a rejection of
    /// its content is final.
    #[test]
    fn an_unknown_outcome_stays_unknown() {
        let of = |code| Error::new(code, "");
        let mut unknown = None;
        assert_eq!(of(Code::NoQuorum).after(&mut unknown).code, Code::NoQuorum);
        assert_eq!(unknown, None);
        let lost = Error::new(Code::OutcomeUnknown, "lost");
        assert_eq!(lost.clone().after(&mut unknown), lost);
        for code in [
            Code::NoQuorum,
            Code::OverQuota,
            Code::StorageFull,
            Code::Unauthenticated,
            Code::Forbidden,
            Code::LevelNotActive,
            Code::Unimplemented,
            Code::SessionExpired,
            Code::Stopped,
        ] {
            assert_eq!(of(code).after(&mut unknown), lost, "{code}");
        }
        let unreachable = of(Code::NoQuorum).outcome(Kind::Rejected);
        assert_eq!(unreachable.after(&mut unknown), lost);
        for code in [Code::InvalidArgument, Code::AlreadySettled] {
            assert_eq!(of(code).after(&mut unknown).code, code);
        }
    }
}
