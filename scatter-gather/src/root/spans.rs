//! The spans of a request: one for the fan-out, and one for each call, hedge, twin and retry.

use super::answer::RequestRecord;
use super::fanout::Fanout;
use crate::clock::monotonic;
use crate::gather::{CallKind, Verdict};
use crate::pool::{Call, Target};
use http::HeaderMap;
use quorate_core::error::Error;
use quorate_core::trace::{KeyValue, Span, SpanBuilder, SpanKind};
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct Spans {
    request: Span,
    /// Indexed by attempt. It is empty if the request is not sampled.
    calls: Vec<Span>,
}

impl Spans {
    /// Starts the span of a request, and puts its context in the common headers of the calls.
    pub(super) fn start(fanout: &Fanout, shards: usize, headers: &mut HeaderMap) -> Self {
        let parent = Span::current().or_else(|| Span::of_headers(headers));
        let request = parent.start(|| {
            SpanBuilder::from_name(format!("scatter {}", fanout.name())).with_attributes([
                KeyValue::new("quorate.fanout", fanout.name().to_string()),
                KeyValue::new("quorate.shards", shards as i64),
            ])
        });
        request.inject(headers);
        Self {
            request,
            calls: Vec::new(),
        }
    }

    /// Starts the span of a call, and makes it the parent of the leaf's spans.
    pub(super) fn start_call(
        &mut self,
        shard: &Arc<str>,
        target: &Target,
        kind: CallKind,
        call: Option<&mut Call>,
    ) {
        if !self.request.is_recording() {
            return;
        }
        let span = self.request.start(|| {
            let span = SpanBuilder::from_name(format!("shard {}", kind.as_str()));
            span.with_kind(SpanKind::Client).with_attributes([
                KeyValue::new("quorate.shard", Arc::clone(shard)),
                KeyValue::new("quorate.replica", Arc::clone(target.name())),
            ])
        });
        if let Some(call) = call {
            span.inject(Arc::make_mut(&mut call.headers));
        }
        self.calls.push(span);
    }

    /// Ends the spans of the calls at their recorded times. Their outcomes are final only when the gather has ended.
    pub(super) fn end_calls(&mut self, record: &RequestRecord, verdict: &Verdict) {
        if !self.request.is_recording() {
            return;
        }
        self.request
            .set("quorate.complete", || *verdict == Verdict::Complete);
        for (attempt, error) in &record.failures {
            let outcome = record.calls[attempt.index()].outcome;
            self.calls[attempt.index()].fail(outcome, &error.detail);
        }
        for (span, call) in self.calls.drain(..).zip(&record.calls) {
            span.set("quorate.call.outcome", || call.outcome);
            let ago = call
                .took
                .map(|took| monotonic().saturating_duration_since(call.sent + took));
            span.end_ago(ago.unwrap_or_default());
        }
    }

    pub(super) fn fail(&self, error: &Error) {
        self.request.fail(error.code.as_str(), &error.detail);
    }
}
