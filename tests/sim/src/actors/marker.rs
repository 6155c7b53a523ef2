//! A client that uses the next machine level. The cluster must reject its requests until the level is active, and must
//! accept all of them afterwards.

use super::{RetriedCall, key};
use crate::workload::{Call, CallResult, Effects, Record as _, Signal, Workload};
use quorate_core::error::Code;
use quorate_core::machine::StateMachine;
use quorate_core::next_level::Added;
use quorate_core::types::Name;

/// Time between two operations, and after a rejection.
const PAUSE_MS: u64 = 60;

/// The requests of a pattern that need the next level, and their responses.
pub(crate) trait Marked: Workload {
    /// Stores a mark. Only the next level has this command.
    fn mark(mark: Added) -> <Self::Machine as StateMachine>::Command;

    /// Stores a number in a setting of this queue or election. Only the next level has this setting.
    fn configure(marked: Name, added: Added) -> <Self::Machine as StateMachine>::Command;

    /// Returns a queue or an election that other clients use.
    fn shared() -> Name;

    /// Queries a queue or an election.
    fn look(name: Name) -> <Self::Machine as StateMachine>::Query;

    /// Returns the previous mark from the response to `mark`.
    fn previous_mark(reply: &<Self::Machine as StateMachine>::Reply) -> Option<u64>;

    /// Returns the setting from the response to `look`.
    fn setting(answer: &<Self::Machine as StateMachine>::Answer) -> Option<Added>;
}

/// Stores increasing numbers in a setting that exists only at the next level, and reads them again. No other client
/// uses this setting.
#[derive(Debug, Default)]
pub(crate) struct Marker<P: Marked> {
    /// The last stored number.
    stored: u64,
    /// The operation with the next number.
    step: Step,
    asking: Option<RetriedCall<P>>,
    number: u64,
}

#[derive(Clone, Copy, Debug, Default)]
enum Step {
    #[default]
    Mark,
    Configure,
    Read,
    /// The level is not active. Send a query that works in every version.
    Look,
}

impl<P: Marked> Marker<P> {
    pub(crate) fn signal(&mut self, signal: Signal<P::Machine>, effects: &mut Effects<'_, P>) {
        match signal {
            Signal::Start | Signal::Timer(0) => {
                self.number += 1;
                self.asking = Some(RetriedCall::start(self.call(), self.number, effects));
            }
            Signal::Timer(number) => {
                let asking = self.asking.as_ref();
                if let Some(asking) = asking.filter(|asking| asking.number == number) {
                    asking.send(effects);
                }
            }
            Signal::Answer(number, result) => {
                let asking = self.asking.as_ref();
                if asking.is_some_and(|it| it.number == number && it.settled(&result, effects)) {
                    self.asking = None;
                    self.answered(&result, effects);
                    effects.timers.push((PAUSE_MS, 0));
                }
            }
        }
    }

    fn call(&self) -> Call<P::Machine> {
        let marked = Name::new("marked").expect("a valid literal");
        let next = self.stored + 1;
        let (command, step) = match self.step {
            Step::Mark => (P::mark(Added(next)), 0),
            Step::Configure => (P::configure(marked, Added(next)), 1),
            Step::Read => return Call::Query(P::look(marked)),
            Step::Look => return Call::Query(P::look(P::shared())),
        };
        Call::Execute {
            command,
            key: Some(key(31, 2 * next + step)),
            wait_ms: 0,
        }
    }

    fn answered(&mut self, result: &CallResult<P::Machine>, effects: &mut Effects<'_, P>) {
        let next = self.stored + 1;
        let mut report_violation = |what| effects.ledger.report_violation("P13", what);
        self.step = match (self.step, result) {
            (Step::Mark, CallResult::Executed(Ok((reply, _)))) => {
                let before = P::previous_mark(reply);
                if before != Some(self.stored) {
                    report_violation(format!(
                        "mark {before:?} instead of {} was stored",
                        self.stored
                    ));
                }
                Step::Configure
            }
            (Step::Configure, CallResult::Executed(Ok(_))) => Step::Read,
            (Step::Read, CallResult::Answered(Ok(answer))) => {
                let setting = P::setting(answer);
                // The next level adds one to the stored number.
                if setting != Some(Added(next + 1)) {
                    report_violation(format!(
                        "the setting is {setting:?} after {next} was stored"
                    ));
                }
                *effects.counts.entry("marks").or_default() += 1;
                self.stored = next;
                Step::Mark
            }
            (Step::Look, _) => Step::Mark,
            (Step::Mark, CallResult::Executed(Err(error)))
                if error.code == Code::LevelNotActive =>
            {
                Step::Look
            }
            (step, CallResult::Executed(Err(error)) | CallResult::Answered(Err(error))) => {
                // A disconnected node may still consider itself the leader, and not know that the level was activated.
                let waits = matches!(
                    error.code,
                    Code::LevelNotActive | Code::NoQuorum | Code::OverQuota
                );
                if !waits {
                    report_violation(format!("{step:?} failed: {error}"));
                }
                step
            }
            (step, other) => {
                report_violation(format!("{step:?} was answered {other:?}"));
                step
            }
        };
    }
}
