//! The spans of campaigns and of leadership transfers.

use quorate_core::error::Error;
use quorate_core::trace::{KeyValue, Span, SpanBuilder};
use quorate_core::types::{FencingToken, Name};

const TOKEN: &str = "quorate.fencing_token";

fn describe(operation: &str, election: &Name, candidate: &Name) -> SpanBuilder {
    SpanBuilder::from_name(format!("{operation} {election}")).with_attributes([
        KeyValue::new("quorate.election", election.to_string()),
        KeyValue::new("quorate.candidate", candidate.to_string()),
    ])
}

/// Starts the span of a campaign, which lasts until this process leads.
pub(super) fn campaign(election: &Name, candidate: &Name) -> Span {
    Span::current().start(|| describe("campaign", election, candidate))
}

pub(super) fn end_campaign(span: &Span, result: Result<FencingToken, &Error>) {
    match result {
        Ok(token) => span.set(TOKEN, || token.0 as i64),
        Err(error) => span.fail(error.code.as_str(), &error.detail),
    }
}

/// Starts the span of a transfer, which lasts until this process no longer leads. It starts a trace, because the replicated
/// state does not contain the context of the request for the transfer.
pub(super) fn handover(election: &Name, candidate: &Name, token: FencingToken) -> Span {
    let span = Span::default().start(|| describe("handover", election, candidate));
    span.set(TOKEN, || token.0 as i64);
    span
}

/// Ends the span of a transfer with one of the outcomes in `docs/tracing.md`.
pub(super) fn end_handover(span: &Span, outcome: &'static str) {
    span.set("quorate.handover.outcome", || outcome);
    if matches!(outcome, "expired" | "revoked") {
        span.fail(outcome, "the leader did not finish its work in time");
    }
    span.end();
}
