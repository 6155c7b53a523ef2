//! The time limit of a request, and the texts that say where it is set.

use super::fanout::Fanout;
use super::request::ScatterRequest;
use crate::Warning;
use crate::definition::{self, LeafKind};
use crate::gather::{GatherReport, Reason, ShardReport};
use quorate_core::error::{Code, Error};
use std::fmt;
use std::time::Duration;

/// The code of the warning that a caller has asked for more time than the definition allows.
const TIMEOUT_CAPPED: &str = "timeout_capped";

/// The shorter of the caller's timeout and the definition's. It is displayed with its value, its place and the remedy.
#[derive(Clone, Copy)]
pub(super) struct TimeLimit<'a> {
    fanout: &'a Fanout,
    request: &'a ScatterRequest,
}

impl<'a> TimeLimit<'a> {
    /// Returns the limit of a request.
    ///
    /// # Errors
    /// The caller has left no time.
    pub(super) fn new(fanout: &'a Fanout, request: &'a ScatterRequest) -> Result<Self, Error> {
        let limit = Self { fanout, request };
        if limit.duration() < Duration::from_millis(1) {
            let detail =
                format!("no time was left when the request arrived; no shard was called: {limit}");
            return Err(Error::new(Code::DeadlineExceeded, detail));
        }
        Ok(limit)
    }

    /// Returns the time for the whole request.
    pub(super) fn duration(self) -> Duration {
        let defined = self.defined();
        self.request
            .timeout
            .map_or(defined, |asked| asked.min(defined))
    }

    /// Whether the caller is a parent in a tree.
    pub(super) fn has_parent(self) -> bool {
        self.request.nested
    }

    fn defined(self) -> Duration {
        Duration::from_millis(self.fanout.spec().timeout_ms)
    }

    /// Returns a warning if the caller has asked for more time than it got.
    pub(super) fn capped(self) -> Option<Warning> {
        let is_capped = self.request.timeout? > self.defined();
        is_capped.then(|| {
            let detail =
                format!("shards were late, and the caller would have waited longer, but {self}");
            Warning::new(TIMEOUT_CAPPED, detail)
        })
    }

    /// Whether shards are missing because of this limit. `of_nodes` are the warnings of inner nodes.
    pub(super) fn has_run_out(self, report: &GatherReport, of_nodes: &[Warning]) -> bool {
        // A node or a gate gives up shortly before the deadline that it has received, unless its own is earlier. Any other server
        // has its own reasons for an early 504. The reserve takes at most half of the time.
        let has_nodes = self.fanout.spec().leaves == LeafKind::Nodes;
        let has_given_up = |shard: &ShardReport| {
            shard.reason == Some(Reason::Status(504))
                && (has_nodes || shard.elapsed * 2 >= self.duration())
        };
        let is_late_below = report.shards.iter().any(has_given_up)
            || report.leaves.timed_out > report.counts.timed_out;
        let is_capped_below = of_nodes
            .iter()
            .any(|warning| warning.code == TIMEOUT_CAPPED);
        let is_late = |shard: &ShardReport| shard.reason == Some(Reason::Deadline);
        report.shards.iter().any(is_late) || is_late_below && !is_capped_below
    }
}

impl fmt::Display for TimeLimit<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = self.duration().as_millis();
        let name = self.fanout.name();
        let defined_ms = self.fanout.spec().timeout_ms;
        if self.duration() == self.defined() {
            let is_default = defined_ms == definition::timeout_ms();
            let note = if is_default { " (the default)" } else { "" };
            write!(
                f,
                "the limit is {ms} ms{note}, from timeout_ms in the definition of the fan-out {name}: \
                 raise it there, because a caller can only shorten it"
            )
        } else if self.has_parent() {
            write!(
                f,
                "the limit is {ms} ms, which the parent of this node had left"
            )
        } else {
            write!(
                f,
                "the limit is {ms} ms, from the caller (Quorate-Deadline-Ms, --timeout-ms, or the timeout of gRPC or \
                 Rust): raise it up to {defined_ms} ms, because a caller can only shorten timeout_ms of the fan-out {name}"
            )
        }
    }
}
