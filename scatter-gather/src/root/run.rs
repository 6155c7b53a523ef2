//! One request from its plan to its answer.

use super::Root;
use super::answer::{Answer, CallRecord, RequestRecord};
use super::failure::{FailedRequest, merge_error, too_few_shards};
use super::fanout::{Fanout, ReplicaMap};
use super::ignored;
use super::leaf::Outgoing;
use super::rejection::Rejection;
use super::reply;
use super::request::ScatterRequest;
use super::spans::Spans;
use super::time_limit::TimeLimit;
use crate::Warning;
use crate::clock::monotonic;
use crate::definition::{LeafKind, Paged};
use crate::drive::{CallHandler, drive};
use crate::forward;
use crate::gather::{
    AttemptId, CallKind, GatherHandler, GatherReport, Input, LeafCall, Outcome, Plan, Reason,
    Replica, ReplicaChoice, ReplicaSet, ShardIndex, ShardReport, Verdict,
};
use crate::merge::{MergeAccumulator, MergeRequest, Page, ShardAnswer};
use crate::pool::{CallError, Reply, Target, Tie};
use crate::warning::Warnings;
use http::HeaderValue;
use quorate_core::error::{Error, Kind};
use quorate_core::types::MonoInstant;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::mpsc;

/// The *reserve* is the time before the deadline that is kept for merging and responding. By default, it is a twentieth of the
/// timeout, up to this limit.
const RESERVE_MAX: Duration = Duration::from_millis(50);

impl Root {
    /// Answers a request.
    ///
    /// # Errors
    /// A malformed request, answers that are too large (413), too much load (429), too few shards (502), or no time
    /// left (504).
    pub async fn ask(
        &self,
        fanout: &Arc<Fanout>,
        request: ScatterRequest,
    ) -> Result<Answer, Error> {
        let result = self.ask_in_detail(fanout, &request, false).await;
        result.map_err(|failed| failed.error)
    }

    /// Answers a request like [`Self::ask`], and describes a failure in detail. With `accepts_rejection`, a request that all
    /// shards reject with the same status fails with `invalid_argument` and the response of the first shard.
    pub(crate) async fn ask_in_detail(
        &self,
        fanout: &Arc<Fanout>,
        request: &ScatterRequest,
        accepts_rejection: bool,
    ) -> Result<Answer, Box<FailedRequest>> {
        let started = monotonic();
        let mut warnings = ignored::warnings(fanout, request);
        let log =
            |warnings: &[Warning]| fanout.warning_log.record(fanout.name(), warnings, started);
        let refused = |error| {
            log(&warnings);
            FailedRequest::refused(error, warnings.clone())
        };
        let via = forward::next_via(&request.headers, &fanout.hop_id).map_err(refused)?;
        if request.body.len() as u64 > fanout.spec().limits.body_bytes {
            return Err(refused(fanout.body_too_large()));
        }
        let paged = request.paged(fanout).map_err(refused)?;
        let shards = request.positions(fanout).map_err(refused)?;
        let limit = TimeLimit::new(fanout, request).map_err(refused)?;
        let calls = usize::try_from(fanout.spec().limits.calls).unwrap_or(usize::MAX);
        let permit = self.admission().enter(shards.len().min(calls));
        let permit = permit.map_err(refused)?;

        let timeout = limit.duration();
        if fanout.is_unresolved() {
            // The request waits up to half its timeout for DNS, and then continues without the unresolved replicas.
            let _ = tokio::time::timeout(timeout / 2, fanout.resolved()).await;
        }
        let replicas = fanout.replicas();
        let mut plan = plan(fanout, request, &shards, &replicas, started, timeout);
        let (deadline, idempotent) = (plan.deadline, plan.idempotent);
        let mut run = Run::new(
            fanout,
            request,
            paged.as_ref(),
            via,
            shards,
            &replicas,
            started,
        );
        if accepts_rejection {
            plan.awaits_rejection = true;
            run.rejection = Rejection::Possible(None);
        }
        run.notices = (plan.tied && idempotent).then(mpsc::unbounded_channel);
        let outcome = drive(plan, fanout.budgets(), &mut run, Run::send).await;
        drop(permit);

        let rejection = run.end(&outcome);
        warnings.extend(run.warnings(&outcome, limit));
        // Inner nodes have logged their own warnings.
        log(&warnings);
        warnings.extend(run.node_warnings.iter().cloned());

        let report = outcome.report;
        let may_have_effects = run.may_have_effects(&report, idempotent);
        let merged = match outcome.verdict {
            _ if rejection.is_some() => Err(Error::invalid("all shards have rejected the request")),
            Verdict::Failed(failure) => Err(too_few_shards(
                failure,
                &run.record,
                &report,
                limit,
                &run.node_warnings,
            )),
            // An inner node returns the intermediate state of its merger, which its parent continues to merge. Here, `partial`
            // does not mean that shards are missing.
            _ if request.nested => run.merger.partial().map_err(Error::from),
            _ => {
                let within = deadline.saturating_duration_since(monotonic());
                let merged = run.merger.finish(within).await;
                merged.map_err(|failure| merge_error(failure, limit))
            }
        };
        let merged = match merged {
            Ok(merged) => merged,
            Err(mut error) => {
                if rejection.is_none() {
                    run.spans.fail(&error);
                }
                if may_have_effects {
                    error = error.outcome(Kind::Unknown);
                }
                if may_have_effects && idempotent {
                    error = error.with_reason(quorate_core::error::Reason::Idempotent);
                }
                return Err(Box::new(FailedRequest {
                    error,
                    warnings,
                    rejection,
                    calls: Some((run.record, report)),
                }));
            }
        };
        let complete = outcome.verdict == Verdict::Complete;
        let page = paged.as_ref().map(|paged| &paged.page);
        Ok(Answer {
            merged,
            complete,
            status: if complete {
                200
            } else {
                fanout.spec().partial_status
            },
            report,
            elapsed: outcome.elapsed,
            record: run.record,
            warnings,
            nested: request.nested,
            kept: match request.nested {
                true => fanout.spec().merge.kept(page),
                false => None,
            },
        })
    }
}

fn plan(
    fanout: &Fanout,
    request: &ScatterRequest,
    shards: &[usize],
    replicas: &ReplicaMap,
    now: MonoInstant,
    timeout: Duration,
) -> Plan {
    let spec = fanout.spec();
    let plans = if shards.len() == replicas.plans.len() {
        Arc::clone(&replicas.plans)
    } else {
        shards.iter().map(|shard| replicas.plans[*shard]).collect()
    };
    let reserve = spec.reserve_ms.map(Duration::from_millis);
    let reserve = reserve.unwrap_or_else(|| (timeout / 20).min(RESERVE_MAX));
    Plan {
        policy: spec.policy.policy(shards.len()),
        // The reserve takes at most half of the timeout, which the client may have shortened.
        reserve: reserve.min(timeout / 2),
        hedge: spec.hedge_policy().filter(|_| request.may_hedge),
        tied: spec.tied,
        idempotent: request.idempotent(fanout),
        attempts_max: spec.retry.attempts_max,
        attempt_timeout: spec.attempt_timeout_ms.map(Duration::from_millis),
        calls_max: spec.limits.calls,
        ..Plan::new(fanout.map().clone(), plans, now + timeout)
    }
}

/// A request in progress.
struct Run<'a> {
    outgoing: Outgoing<'a>,
    replicas: &'a ReplicaMap,
    merger: Box<dyn MergeAccumulator>,
    /// The last successful answer, with the memory that it holds, until the engine merges it.
    answer: Option<(ShardAnswer, Reply)>,
    /// The number of elements that inner nodes must keep for the page.
    kept_min: Option<usize>,
    rejection: Rejection,
    /// The warnings in the responses of the shards, which inner nodes send.
    node_warnings: Warnings,
    /// The notices of gates, if calls are tied. Each call has at most two.
    notices: Option<(mpsc::UnboundedSender<Input>, mpsc::UnboundedReceiver<Input>)>,
    record: RequestRecord,
    spans: Spans,
}

impl<'a> Run<'a> {
    fn new(
        fanout: &'a Arc<Fanout>,
        request: &'a ScatterRequest,
        paged: Option<&'a Paged>,
        via: HeaderValue,
        shards: Vec<usize>,
        replicas: &'a Arc<ReplicaMap>,
        started: MonoInstant,
    ) -> Self {
        let merge_bytes = usize::try_from(fanout.spec().limits.merge_bytes).unwrap_or(usize::MAX);
        let mut outgoing = Outgoing::new(fanout, request, paged, via);
        let page = paged.map(|paged| &paged.page);
        let original = MergeRequest {
            method: &request.method,
            path: &request.path,
            query: &request.query,
            headers: &request.headers,
            body: &request.body,
            page,
        };
        // Only `top_k` reports what it keeps. Other mergers cut the page themselves.
        let cut_by_top_k = page.filter(|_| fanout.spec().merge.kept(page).is_some());
        Self {
            spans: Spans::start(fanout, shards.len(), &mut outgoing.headers),
            outgoing,
            replicas,
            merger: fanout.merger().init_for(merge_bytes, &original),
            answer: None,
            kept_min: cut_by_top_k.map(Page::end),
            rejection: Rejection::RuledOut,
            node_warnings: Warnings::default(),
            notices: None,
            record: RequestRecord {
                fanout: Arc::clone(fanout),
                replicas: Arc::clone(replicas),
                calls: Vec::with_capacity(shards.len()),
                failures: Vec::new(),
                complaints: Vec::new(),
                shards,
                started,
            },
        }
    }

    /// Returns the future of a call. It does not borrow `self`.
    fn send(&mut self, call: LeafCall) -> impl Future<Output = Result<Reply, CallError>> + use<'a> {
        self.record.calls.push(CallRecord {
            shard: call.shard,
            replica: call.replica,
            kind: call.kind,
            sent: call.sent,
            took: None,
            outcome: "sent",
        });
        let target = self.target(call.shard, call.replica);
        let position = self.record.map_position(call.shard);
        let mut request = self
            .outgoing
            .call(position, target, call.kind, call.remaining);
        // A hedge never waits at a gate.
        if let (Some((notices, _)), Ok(request)) = (&self.notices, &mut request)
            && call.kind != CallKind::Hedge
        {
            Tie::new(&call, notices.clone()).attach(request);
        }
        let id = self.record.fanout.shard_id(position);
        self.spans
            .start_call(id, target, call.kind, request.as_mut().ok());
        async move {
            // The request is borrowed, because a value that is moved within a future occupies memory twice.
            match &request {
                Ok(request) => target.call(request, call.sent).await,
                Err(error) => Err(error.clone()),
            }
        }
    }

    /// Records the end of the calls in spans and metrics. Returns the response with which all shards have rejected the request.
    fn end(&mut self, outcome: &Outcome) -> Option<Box<Reply>> {
        self.spans.end_calls(&self.record, &outcome.verdict);
        let rejection = std::mem::replace(&mut self.rejection, Rejection::RuledOut);
        let rejection = rejection.finish(&outcome.report);
        let is_rejected = rejection.is_some();
        let fanout = &self.record.fanout;
        fanout.metrics().count(outcome, is_rejected);
        let shard_id = |at: usize| &**fanout.shard_id(self.record.shards[at]);
        fanout.activity.count(outcome, is_rejected, shard_id);
        rejection
    }

    /// Returns the warnings that follow from the outcomes and the answers of the shards.
    fn warnings(&self, outcome: &Outcome, limit: TimeLimit<'_>) -> Vec<Warning> {
        let report = &outcome.report;
        let has_answer = !matches!(outcome.verdict, Verdict::Failed(_));
        let mut warnings = Vec::new();
        // An error names the limit itself, but a parent may not quote it.
        if (has_answer || limit.has_parent()) && limit.has_run_out(report, &self.node_warnings) {
            warnings.extend(limit.capped());
        }
        if has_answer {
            warnings.extend(self.record.duplicates(report));
            warnings.extend(self.merger.warnings());
        }
        warnings
    }

    /// Whether a leaf may have changed something, so that an error must not say that the request was not executed.
    ///
    /// `idempotent` permits a repetition, but does not make that statement true. A root cannot know the method that an inner node
    /// sends to its leaves.
    fn may_have_effects(&self, report: &GatherReport, idempotent: bool) -> bool {
        let has_nodes = self.record.fanout.spec().leaves == LeafKind::Nodes;
        let only_reads = idempotent && self.outgoing.method.is_safe() && !has_nodes;
        !only_reads && report.shards.iter().any(ShardReport::reached)
    }

    fn target(&self, shard: ShardIndex, replica: Replica) -> &'a Target {
        let position = self.record.map_position(shard);
        &self.replicas.shards[position].targets()[usize::from(replica.0)]
    }
}

impl GatherHandler for Run<'_> {
    fn choose(
        &mut self,
        now: MonoInstant,
        shard: ShardIndex,
        excluded: ReplicaSet,
        kind: CallKind,
    ) -> Option<ReplicaChoice> {
        let position = self.record.map_position(shard);
        self.replicas.shards[position].choose(excluded, kind, now)
    }

    fn merge(&mut self, attempt: AttemptId, shard: ShardIndex) -> Result<(), Reason> {
        // The reply holds its memory until the answer is merged.
        let Some((answer, _reply)) = self.answer.take() else {
            return Err(Reason::Malformed);
        };
        let target = self.target(shard, self.record.calls[attempt.index()].replica);
        let Err(rejected) = self.merger.push(answer) else {
            target.record_merged_answer();
            self.rejection = Rejection::RuledOut;
            self.record.calls[attempt.index()].outcome = "merged";
            return Ok(());
        };
        if rejected.reason.retryable() {
            target.record_invalid_answer();
        }
        let error = CallError::new(rejected.reason, rejected.detail);
        self.record.failed(attempt, error);
        Err(rejected.reason)
    }

    fn discard(&mut self, attempt: AttemptId, reason: Reason) {
        self.answer = None;
        let detail = match reason {
            Reason::Overlap => {
                "the node covers a leaf that is already covered, or the map of this fan-out; each level of a tree needs its own name or map"
            }
            Reason::MapVersion => "the node uses another version of a map than a merged answer",
            Reason::TooLarge => "the answers of the nodes list too many leaves",
            _ => "the node's report of its leaves is inconsistent",
        };
        self.record.failed(attempt, CallError::new(reason, detail));
    }
}

impl CallHandler for Run<'_> {
    type Reply = Result<Reply, CallError>;

    fn call_ended(&mut self, now: MonoInstant, attempt: AttemptId, reply: Self::Reply) -> Input {
        let call = &mut self.record.calls[attempt.index()];
        call.took = Some(now.saturating_duration_since(call.sent));
        call.outcome = "answered";
        let (shard, replica) = (call.shard, call.replica);
        if let Ok(reply) = &reply {
            self.node_warnings
                .extend(Warning::from_headers(&reply.headers));
        }
        let (fanout, position) = (&self.record.fanout, self.record.map_position(shard));
        let (error, reply) = match reply {
            Ok(reply) => match reply::read(fanout, position, &reply, self.kept_min) {
                Ok((completeness, answer)) => {
                    self.answer = Some((answer, reply));
                    return Input::Reply {
                        attempt,
                        completeness,
                    };
                }
                Err(error) => (error, Some(reply)),
            },
            Err(error) => (error, None),
        };
        let reason = error.reason;
        // `Target::call` has already recorded responses with an error status. A short page is a fault of the definitions.
        if reason != Reason::ShortPage && reply.as_ref().is_some_and(|it| it.status.is_success()) {
            self.target(shard, replica).record_invalid_answer();
        }
        let leaves = fanout.spec().leaves;
        if let Some(text) = reply
            .as_ref()
            .and_then(|reply| reply::complaint(leaves, reply))
        {
            self.record.complaints.push((attempt, text));
        }
        self.rejection.call_failed(fanout, shard, reason, reply);
        self.record.failed(attempt, error);
        Input::Failed { attempt, reason }
    }

    fn cancelled(&mut self, now: MonoInstant, attempt: AttemptId) {
        let call = &mut self.record.calls[attempt.index()];
        call.took = Some(now.saturating_duration_since(call.sent));
        call.outcome = "cancelled";
    }

    fn poll_notice(&mut self, context: &mut Context<'_>) -> Poll<Input> {
        match self.notices.as_mut().map(|it| it.1.poll_recv(context)) {
            Some(Poll::Ready(Some(notice))) => Poll::Ready(notice),
            _ => Poll::Pending,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::{FanoutSpec, ShardSpec};
    use crate::merge::MergeSpec;
    use crate::pool::{AdmissionCaps, Call};
    use crate::root::Origin;
    use bytes::Bytes;
    use quorate_core::types::Name;

    /// The future of a call is little more than the request and its exchange. A thousand of them are in memory at once,
    /// and their size is most of the cost of a large fan-out.
    #[tokio::test]
    async fn a_call_in_flight_takes_little_memory() {
        let root = Root::new(AdmissionCaps::default());
        let shard = ShardSpec {
            id: "0".to_owned(),
            replicas: vec!["http://127.0.0.1:1".to_owned()],
            range: None,
            weight: 1,
        };
        let spec = FanoutSpec::new(vec![shard], MergeSpec::sum("/value").unwrap());
        let name = Name::new("small").unwrap();
        let fanout = root.put(&name, spec, Origin::Api).unwrap();
        let request = ScatterRequest::query(Bytes::new());
        let replicas = fanout.replicas();
        let target = Arc::clone(&replicas.shards[0].targets()[0]);
        let via = HeaderValue::from_static("");
        let mut run = Run::new(
            &fanout,
            &request,
            None,
            via,
            vec![0],
            &replicas,
            monotonic(),
        );
        let sent = run.send(LeafCall {
            attempt: AttemptId(0),
            shard: ShardIndex(0),
            replica: Replica(0),
            kind: CallKind::Primary,
            sent: monotonic(),
            remaining: Duration::from_secs(1),
        });
        let call = Call::new(http::Method::GET, target.path().clone(), 1);
        let exchange = size_of_val(&target.call(&call, MonoInstant(0)));
        let sent = size_of_val(&sent);
        println!(
            "sent {sent}, call {}, exchange {exchange}",
            size_of::<Call>()
        );
        assert!(sent <= exchange + size_of::<Call>() + 64, "{sent}");
    }
}
