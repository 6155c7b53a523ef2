//! One request in simulated time.

use crate::gather::{
    AttemptId, Budgets, Gather, GatherHandler, Input, LeafCall, Outcome, Output, Plan, Reason,
    ReplyCompleteness,
};
use quorate_core::types::MonoInstant;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

/// The leaves of a simulation, with its balancer and merger.
pub trait Leaves: GatherHandler {
    /// Returns when and how a leaf answers a call, or `None` if it hangs.
    fn call(&mut self, call: &LeafCall) -> Option<(Duration, Result<ReplyCompleteness, Reason>)>;

    /// Records the end of a call.
    fn ended(&mut self, call: &LeafCall, now: MonoInstant, cancelled: bool) {
        let _ = (call, now, cancelled);
    }
}

/// Runs one request from `start` to its end.
///
/// # Panics
/// If the engine has neither finished nor set a timer, which is a bug.
pub fn drive(
    plan: Plan,
    start: MonoInstant,
    leaves: &mut impl Leaves,
    budgets: Budgets<'_>,
) -> Outcome {
    let mut gather = Gather::new(plan);
    // Indexed by attempt.
    let mut calls: Vec<LeafCall> = Vec::new();
    // Indexed by attempt. The entry of a call that hangs or has ended is `None`.
    let mut answers = Vec::new();
    let mut events: BinaryHeap<Reverse<(MonoInstant, AttemptId)>> = BinaryHeap::new();
    let mut timer = None;
    let mut out = Vec::new();
    let (mut now, mut input) = (start, Input::Start);
    loop {
        gather.step(now, input, budgets, leaves, &mut out);
        for output in out.drain(..) {
            match output {
                Output::Call(call) => {
                    let answer = leaves.call(&call).map(|(took, answer)| {
                        events.push(Reverse((now + took, call.attempt)));
                        answer
                    });
                    answers.push(answer);
                    calls.push(call);
                }
                Output::Cancel(attempt) => {
                    answers[attempt.index()] = None;
                    leaves.ended(&calls[attempt.index()], now, true);
                }
                Output::SetTimer { at } => timer = Some(at),
                Output::Finish(outcome) => return *outcome,
            }
        }
        let due = timer.expect("the engine waits for a timer until the end");
        // Skips the events of cancelled calls. An answer that is due at the same time as the timer arrives first.
        while let Some(&Reverse((at, attempt))) = events.peek()
            && answers[attempt.index()].is_none()
            && at <= due
        {
            events.pop();
        }
        (now, input) = match events.peek() {
            Some(&Reverse((at, attempt))) if at <= due => {
                events.pop();
                let now = now.max(at);
                leaves.ended(&calls[attempt.index()], now, false);
                let input = match answers[attempt.index()].take() {
                    Some(Ok(completeness)) => Input::Reply {
                        attempt,
                        completeness,
                    },
                    Some(Err(reason)) => Input::Failed { attempt, reason },
                    None => unreachable!("answers of calls that have ended were skipped"),
                };
                (now, input)
            }
            _ => {
                timer = None;
                (now.max(due), Input::Timer)
            }
        };
    }
}
