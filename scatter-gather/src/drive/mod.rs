//! Runs the gather engine on tokio. One request is one future, which polls its calls itself.
//!
//! There is no task for each remote call: a thousand calls are a thousand futures of one task. A cancelled call is
//! dropped, and all calls end with the future of the request.

#[cfg(test)]
mod tests;

use crate::clock::monotonic;
use crate::gather::{
    AttemptId, Budgets, Gather, GatherHandler, Input, LeafCall, Outcome, Output, Plan,
};
use futures::future::{AbortHandle, abortable};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use quorate_core::types::MonoInstant;
use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::task::coop::{cooperative, unconstrained};

/// A [`GatherHandler`] that also reads the results of the calls.
pub(crate) trait CallHandler: GatherHandler {
    /// The result of a call.
    type Reply;

    /// Reads the result of a call. The engine may merge the answer during the following step.
    fn call_ended(&mut self, now: MonoInstant, attempt: AttemptId, reply: Self::Reply) -> Input;

    /// Records that a call was cancelled.
    fn cancelled(&mut self, now: MonoInstant, attempt: AttemptId);

    /// Returns the next notice of a gate about a call in progress.
    fn poll_notice(&mut self, _: &mut Context<'_>) -> Poll<Input> {
        Poll::Pending
    }
}

/// Runs a request to its end. `send` returns the future of a call, which is dropped to cancel the call.
///
/// Needs a tokio runtime with timers enabled.
pub(crate) async fn drive<H, C>(
    plan: Plan,
    budgets: Budgets<'_>,
    handler: &mut H,
    mut send: impl FnMut(&mut H, LeafCall) -> C,
) -> Outcome
where
    H: CallHandler,
    C: Future<Output = H::Reply>,
{
    let shards = plan.shards.len();
    let mut gather = Gather::new(plan);
    let mut calls = FuturesUnordered::new();
    // Indexed by attempt. The entry of a call that has ended is `None`.
    let mut running: Vec<Option<AbortHandle>> = Vec::with_capacity(shards);
    let mut out = Vec::with_capacity(shards + 1);
    let mut timer = pin!(tokio::time::sleep(Duration::ZERO));
    let (mut now, mut input) = (monotonic(), Input::Start);
    loop {
        gather.step(now, input, budgets, handler, &mut out);
        for output in out.drain(..) {
            match output {
                Output::Call(call) => {
                    let attempt = call.attempt;
                    let (call, abort) = abortable(send(handler, call));
                    calls.push(call.map(move |reply| (attempt, reply.ok())));
                    running.push(Some(abort));
                }
                Output::Cancel(attempt) => {
                    if let Some(abort) = running[attempt.index()].take() {
                        abort.abort();
                        handler.cancelled(now, attempt);
                    }
                }
                Output::SetTimer { at } => {
                    let after = at.saturating_duration_since(now);
                    timer.as_mut().reset(tokio::time::Instant::now() + after);
                }
                Output::Finish(outcome) => return *outcome,
            }
        }
        (now, input) = loop {
            // Each reply counts once toward tokio's cooperative scheduling budget for this task. If the calls consumed that
            // budget themselves, all ready calls would be polled in vain each time it runs out.
            let next = cooperative(unconstrained(calls.next()));
            tokio::select! {
                biased;
                // Notices come first, so that a twin is not sent if its cancellation is already due.
                notice = poll_fn(|context| handler.poll_notice(context)) => break (monotonic(), notice),
                Some((attempt, reply)) = next => {
                    // A cancelled call has no reply, or one that came too late.
                    if let Some(reply) = reply && running[attempt.index()].take().is_some() {
                        let now = monotonic();
                        break (now, handler.call_ended(now, attempt, reply));
                    }
                }
                () = timer.as_mut() => break (monotonic(), Input::Timer),
            }
        };
    }
}
