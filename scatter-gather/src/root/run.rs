//! One request from its plan to its answer.

use super::Root;
use super::answer::{Answer, CallRecord, RequestRecord};
use super::fanout::{Fanout, ReplicaMap};
use super::leaf::Outgoing;
use super::rejection::Rejection;
use super::reply;
use super::request::ScatterRequest;
use super::spans::Spans;
use crate::clock::monotonic;
use crate::definition::Paged;
use crate::drive::{CallHandler, drive};
use crate::forward;
use crate::gather::{
    AttemptId, CallKind, GatherHandler, Input, LeafCall, Plan, Reason, Replica, ReplicaChoice,
    ReplicaSet, ShardIndex, ShardReport, Verdict,
};
use crate::merge::{MergeAccumulator, MergeRequest, Page, ShardAnswer};
use crate::pool::{CallError, Reply, Target, Tie};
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
        self.ask_or_reject(fanout, &request, None).await
    }

    /// Answers a request like [`Self::ask`]. If `rejection` is given and all shards reject the request with the same status, it
    /// receives the response of the first shard, and the error is `invalid_argument`.
    pub(crate) async fn ask_or_reject(
        &self,
        fanout: &Arc<Fanout>,
        request: &ScatterRequest,
        rejection: Option<&mut Option<Box<Reply>>>,
    ) -> Result<Answer, Error> {
        let started = monotonic();
        let via = forward::next_via(&request.headers, &fanout.hop_id)?;
        if request.body.len() as u64 > fanout.spec().limits.body_bytes {
            return Err(fanout.body_too_large());
        }
        let paged = request.paged(fanout)?;
        let shards = request.shards(fanout)?;
        let timeout = request.effective_timeout(fanout)?;
        let calls = usize::try_from(fanout.spec().limits.calls).unwrap_or(usize::MAX);
        let permit = self.admission().enter(shards.len().min(calls))?;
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
        if rejection.is_some() {
            plan.awaits_rejection = true;
            run.rejection = Rejection::Possible(None);
        }
        run.notices = (plan.tied && idempotent).then(mpsc::unbounded_channel);
        let outcome = drive(plan, fanout.budgets(), &mut run, Run::send).await;
        drop(permit);
        run.spans.end_calls(&run.record, &outcome.verdict);
        let rejected = run.rejection.finish(&outcome.report);
        fanout.metrics().count(&outcome, rejected.is_some());
        let shard_id = |at: usize| &**fanout.shard_id(run.record.shards[at]);
        fanout
            .activity
            .count(&outcome, rejected.is_some(), shard_id);
        if let (Some(rejection), Some(reply)) = (rejection, rejected) {
            *rejection = Some(reply);
            return Err(Error::invalid("all shards have rejected the request"));
        }
        let report = outcome.report;
        let merged = match outcome.verdict {
            Verdict::Failed(failure) => Err(run.record.error(failure, &report)),
            // An inner node returns the intermediate state of its merger, which its parent continues to merge. Here, `partial`
            // does not mean that shards are missing.
            _ if request.nested => run.merger.partial().map_err(Error::from),
            _ => {
                let within = deadline.saturating_duration_since(monotonic());
                run.merger.finish(within).await.map_err(Error::from)
            }
        };
        let merged = merged.inspect_err(|error| run.spans.fail(error));
        // If the request is not idempotent and a leaf may have received it, a retry could execute it twice. Any error is then
        // classified as an unknown outcome, so that the client does not consider it safe to retry.
        let is_outcome_unknown = !idempotent && report.shards.iter().any(ShardReport::reached);
        let merged = merged.map_err(|error| match is_outcome_unknown {
            true => error.outcome(Kind::Unknown),
            false => error,
        })?;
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
            notices: None,
            record: RequestRecord {
                fanout: Arc::clone(fanout),
                replicas: Arc::clone(replicas),
                calls: Vec::with_capacity(shards.len()),
                details: Vec::new(),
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
        self.record
            .failed(attempt, rejected.reason, rejected.detail);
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
        self.record.failed(attempt, reason, detail.to_owned());
    }
}

impl CallHandler for Run<'_> {
    type Reply = Result<Reply, CallError>;

    fn call_ended(&mut self, now: MonoInstant, attempt: AttemptId, reply: Self::Reply) -> Input {
        let call = &mut self.record.calls[attempt.index()];
        call.took = Some(now.saturating_duration_since(call.sent));
        call.outcome = "answered";
        let (shard, replica) = (call.shard, call.replica);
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
        self.rejection.call_failed(fanout, shard, reason, reply);
        self.record.failed(attempt, reason, error.detail);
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
