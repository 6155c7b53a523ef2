//! The reasons for failures of shards and calls.

use std::fmt;

/// A reason in answers and metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Reason {
    /// The shard was never called, because it has no known replica.
    NoReplica,
    /// There is no connection. The leaf has not received the request.
    Connect,
    /// The connection or stream ended before the answer started.
    Reset,
    /// The connection ended before the answer was complete.
    Truncated,
    /// The status is not a success.
    Status(u16),
    /// The leaf is overloaded (429 or 503).
    Pushback,
    /// The answer exceeds `limits.reply_bytes`, or the answers of inner nodes list too many leaves.
    TooLarge,
    /// The answers that are being received exceed `limits.request_bytes`.
    RequestBytes,
    /// The answers of all requests exceed the limit of this process.
    ProcessBytes,
    /// The merger does not accept this content type.
    ContentType,
    /// The merger cannot read the answer.
    Malformed,
    /// The state of the merger would exceed `limits.merge_bytes`.
    MergeBytes,
    /// The answer covers a leaf that a merged answer already covers.
    Overlap,
    /// The answer belongs to a different version of a map than a merged one.
    MapVersion,
    /// The call exceeded `attempt_timeout_ms`.
    Timeout,
    /// The request reached its cutoff, which is its deadline minus the time reserved for merging.
    Deadline,
    /// The policy was met without the shard.
    PolicyMet,
    /// The policy could no longer be met.
    OutOfReach,
    /// The elements of the answer are not in the order of the page, so the leaf may have omitted the wrong ones.
    Unordered,
    /// An inner node keeps fewer elements than the page needs.
    ShortPage,
}

impl Reason {
    /// Returns the name in answers and metrics.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NoReplica => "no_replica",
            Self::Connect => "connect",
            Self::Reset => "reset",
            Self::Truncated => "truncated",
            Self::Status(_) => "status",
            Self::Pushback => "pushback",
            Self::TooLarge => "too_large",
            Self::RequestBytes => "request_bytes",
            Self::ProcessBytes => "process_bytes",
            Self::ContentType => "content_type",
            // The name differs from that of the variant, because users' scripts search for this value.
            Self::Malformed => "nonsense",
            Self::MergeBytes => "merge_bytes",
            Self::Overlap => "overlap",
            Self::MapVersion => "map_version",
            Self::Timeout => "timeout",
            Self::Deadline => "deadline",
            Self::PolicyMet => "policy_met",
            Self::OutOfReach => "out_of_reach",
            Self::Unordered => "unordered",
            Self::ShortPage => "short_page",
        }
    }

    /// Returns the reason for a status that is not a success.
    pub const fn of_status(status: u16) -> Self {
        match status {
            429 | 503 => Self::Pushback,
            _ => Self::Status(status),
        }
    }

    /// Returns whether the leaf has rejected the request itself, with a 4xx status other than 429.
    pub(crate) const fn is_rejection(self) -> bool {
        matches!(self, Self::Status(status @ 400..=499) if status != 429)
    }

    /// Returns whether another replica may succeed. A 4xx status other than 408 and 429 is caused by the request.
    pub const fn retryable(self) -> bool {
        match self {
            Self::Connect
            | Self::Reset
            | Self::Truncated
            | Self::Pushback
            | Self::ContentType
            | Self::Malformed
            | Self::MapVersion
            | Self::ShortPage
            | Self::Timeout => true,
            Self::Status(status) => status >= 500 || status == 408 || status == 429,
            _ => false,
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Status(status) => write!(f, "status {status}"),
            reason => f.write_str(reason.as_str()),
        }
    }
}
