//! The sampler of a process without `OTEL_TRACES_SAMPLER`. It samples all traces at ordinary rates, and a fixed number under load.
//!
//! A span follows the decision of its parent, so the limits never cut a trace. They only delay the next new one. A limit on traces
//! alone would not limit the cost, because one request can enqueue a thousand jobs or call a thousand shards.

use crate::clock;
use metrics::Counter;
use opentelemetry::trace::{Link, SpanKind, TraceContextExt as _, TraceId, TraceState};
use opentelemetry::{Context, KeyValue};
use opentelemetry_sdk::trace::{SamplingDecision, SamplingResult, ShouldSample};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

const SECOND_NS: u64 = 1_000_000_000;

/// The limit on the traces that a process begins.
const TRACES_PER_SECOND: u64 = 200;

/// The rate of sampled spans above which a process begins no trace. A burst of them fits into the default queue of the exporter.
const SPANS_PER_SECOND: u64 = 1_000;

/// The limit on the time for which the spans of earlier traces delay a new one.
const DELAY_NS_MAX: u64 = 10 * SECOND_NS;

/// The beginnings of the names of the spans that always begin a trace. They are rare, and matter most when a process is busy.
const UNLIMITED: [&str; 2] = ["campaign ", "handover "];

/// A token bucket that holds the tokens of one second. Its value is the time in nanoseconds at which it is full again.
#[derive(Debug, Default)]
struct Bucket<const PER_SECOND: u64>(AtomicU64);

impl<const PER_SECOND: u64> Bucket<PER_SECOND> {
    /// Takes a token, which may be borrowed from the next `credit_ns`. Returns `false`, and writes nothing, if there is none.
    fn take(&self, now_ns: u64, credit_ns: u64) -> bool {
        let take = |full_ns: u64| {
            let full_ns = full_ns.max(now_ns) + SECOND_NS / PER_SECOND;
            (full_ns <= now_ns + SECOND_NS + credit_ns).then_some(full_ns)
        };
        self.0.fetch_update(Relaxed, Relaxed, take).is_ok()
    }
}

#[derive(Debug, Default)]
struct Limits {
    traces: Bucket<TRACES_PER_SECOND>,
    spans: Bucket<SPANS_PER_SECOND>,
    /// It is registered at its first use, because the recorder is installed after the sampler.
    skipped: OnceLock<Counter>,
}

impl Limits {
    /// Whether a span is sampled. `parent` is the decision of its parent, if it has one.
    fn admit(&self, parent: Option<bool>, name: &str, now_ns: impl FnOnce() -> u64) -> bool {
        match parent {
            Some(false) => false,
            Some(true) => {
                self.spans.take(now_ns(), DELAY_NS_MAX);
                true
            }
            None if UNLIMITED.iter().any(|start| name.starts_with(start)) => true,
            None => {
                let now_ns = now_ns();
                let is_sampled = self.traces.take(now_ns, 0) && self.spans.take(now_ns, 0);
                if !is_sampled {
                    let register = || metrics::counter!("quorate_traces_skipped_total");
                    self.skipped.get_or_init(register).increment(1);
                }
                is_sampled
            }
        }
    }
}

/// The sampler. Its clones share their limits.
#[derive(Clone, Debug, Default)]
pub(super) struct DefaultSampler(Arc<Limits>);

impl ShouldSample for DefaultSampler {
    fn should_sample(
        &self,
        context: Option<&Context>,
        _: TraceId,
        name: &str,
        _: &SpanKind,
        _: &[KeyValue],
        _: &[Link],
    ) -> SamplingResult {
        let span = context.map(Context::span);
        let (parent, trace_state) = match &span {
            Some(span) if span.span_context().is_valid() => {
                let parent = span.span_context();
                (Some(parent.is_sampled()), parent.trace_state().clone())
            }
            _ => (None, TraceState::default()),
        };
        SamplingResult {
            decision: match self.0.admit(parent, name, || clock::monotonic().0) {
                true => SamplingDecision::RecordAndSample,
                false => SamplingDecision::Drop,
            },
            attributes: Vec::new(),
            trace_state,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Offers traces with this many spans for 100 s, and returns how many are sampled.
    fn sampled(per_second: u64, spans: u64) -> usize {
        let limits = Limits::default();
        let is_sampled = |number: &u64| {
            let now_ns = || number * SECOND_NS / per_second;
            let root = limits.admit(None, "send q", now_ns);
            assert!((1..spans).all(|_| limits.admit(Some(root), "create q", now_ns) == root));
            root
        };
        (0..100 * per_second).filter(is_sampled).count()
    }

    #[test]
    fn traces_are_whole_and_are_skipped_only_above_a_limit() {
        assert_eq!(sampled(200, 5), 20_000);
        assert_eq!(sampled(1, 1_000), 100);
        assert!((20_000..=20_200).contains(&sampled(2_000, 1)));
        assert!((200..=202).contains(&sampled(20, 500)));
    }

    #[test]
    fn a_huge_trace_delays_new_ones_for_a_limited_time_and_elections_not_at_all() {
        let limits = Limits::default();
        assert!((0..100_000).all(|_| limits.admit(Some(true), "receive q", || 0)));
        for name in ["campaign e", "handover e"] {
            assert!(limits.admit(None, name, || 0));
        }
        assert!(!limits.admit(None, "send q", || DELAY_NS_MAX));
        assert!(limits.admit(None, "send q", || DELAY_NS_MAX + SECOND_NS / 100));
    }
}
