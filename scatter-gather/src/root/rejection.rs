//! A *rejection* is the same 4xx response of all shards. It is the client's mistake, so the client receives that response.

use super::fanout::Fanout;
use crate::definition::LeafKind;
use crate::gather::{GatherReport, Reason, ShardIndex};
use crate::pool::Reply;
use http::StatusCode;
use http::header::AUTHORIZATION;

/// The header that distinguishes the rejection of a root's shards from the root's own errors.
pub(crate) const REJECTED: &str = "quorate-rejected";

/// Finds out whether all shards reject a request.
#[derive(Debug)]
pub(super) enum Rejection {
    /// All shards may still reject it. Only the response of the first shard is kept, so that the result does not depend on
    /// the order of arrival. It counts toward the limits on memory.
    Possible(Option<Box<Reply>>),
    /// The client gets an answer or an error of the root.
    RuledOut,
}

impl Rejection {
    /// Records a call that has failed for `reason`, with its response if it has one.
    pub(super) fn call_failed(
        &mut self,
        fanout: &Fanout,
        shard: ShardIndex,
        reason: Reason,
        reply: Option<Reply>,
    ) {
        if matches!(self, Self::RuledOut) || !reason.is_rejection() {
            return;
        }
        match reply.filter(|reply| !is_fault_of_deployment(fanout, reply)) {
            None => *self = Self::RuledOut,
            Some(reply) if shard.index() == 0 => *self = Self::Possible(Some(Box::new(reply))),
            Some(_) => {}
        }
    }

    /// Returns the response for the client, if all shards have ended with its status.
    pub(super) fn finish(self, report: &GatherReport) -> Option<Box<Reply>> {
        let Self::Possible(Some(reply)) = self else {
            return None;
        };
        let reason = Some(Reason::Status(reply.status.as_u16()));
        let is_unanimous = report.shards.iter().all(|shard| shard.reason == reason);
        is_unanimous.then_some(reply)
    }
}

/// Whether the client cannot avoid this 4xx response, because it is a node's own error or refuses the root's own credentials.
fn is_fault_of_deployment(fanout: &Fanout, reply: &Reply) -> bool {
    let spec = fanout.spec();
    if spec.leaves == LeafKind::Nodes {
        return !reply.headers.contains_key(REJECTED);
    }
    let mut defined = spec.request.headers.keys();
    let has_own_credentials = defined.any(|name| name.eq_ignore_ascii_case("authorization"))
        || (fanout.token.is_some() && !fanout.request.forward.contains(&AUTHORIZATION));
    reply.status == StatusCode::UNAUTHORIZED && has_own_credentials
}
