//! A driver in virtual time that checks the engine. It executes the outputs, keeps separate records, and reports the
//! first broken promise.

use super::scenario::{Act, End, START_US, Scenario, nested};
use crate::gather::{
    AttemptId, Budget, Budgets, CallKind, Gather, GatherHandler, Input, Outcome, Output, Reason,
    Replica, ReplicaChoice, ReplicaSet, ReplyCompleteness, ShardIndex,
};
use quorate_core::types::MonoInstant;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of events.
const STEPS_MAX: u32 = 10_000;

type Check = Result<(), String>;

/// Returns an error if a promise is broken.
macro_rules! must {
    ($holds:expr, $($text:tt)*) => {
        if !$holds {
            return Err(format!($($text)*));
        }
    };
}

mod outcome;
mod rejections;
mod sends;
mod ties;

struct Attempt {
    shard: u32,
    kind: CallKind,
    sent: MonoInstant,
    replica: Replica,
    act: Act,
    live: bool,
    /// The other call of its tie.
    tied: Option<u32>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    End(u32),
    Queued(u32),
    Started(u32),
    Timer(u64),
}

pub(super) struct World<'a> {
    scenario: &'a Scenario,
    gather: Option<Gather>,
    budgets: Arc<(Budget, Budget)>,
    now: MonoInstant,
    attempts: BTreeMap<u32, Attempt>,
    /// The replicas that the balancer returned but the engine has not called.
    chosen: BTreeSet<(u32, Replica)>,
    events: BinaryHeap<Reverse<(MonoInstant, u64, Event)>>,
    sequence: u64,
    steps: u32,
    timers: u64,
    acts: usize,
    /// The answer that the engine can merge in this step.
    staged: BTreeMap<u32, ReplyCompleteness>,
    /// The merged shards.
    merged: BTreeMap<u32, (bool, u64)>,
    sum: u64,
    inner: BTreeSet<u8>,
    inner_version: Option<u64>,
    late: BTreeSet<u32>,
    /// The number of calls of each shard, and their replicas. Calls that were cancelled for their tie do not count.
    sends: BTreeMap<u32, (u8, BTreeSet<Replica>)>,
    /// The call in flight that the current input reports as waiting.
    waiting: Option<u32>,
    /// The call that the engine must cancel in this step for its tie.
    untied: Option<u32>,
    primaries: u64,
    hedged: u64,
    retried: u64,
    pushback: bool,
    /// The attempt of the current input.
    current: Option<u32>,
    /// Calls that were cancelled in this step without a reason other than the end of the request.
    unjustified: BTreeSet<u32>,
    /// A broken promise that was detected in a callback of the engine.
    broken: Option<String>,
    outcome: Option<(Outcome, MonoInstant)>,
}

/// Returns the value of a shard. From the sum follows which shards were merged, and how often.
fn value(shard: u32) -> u64 {
    13_u64.pow(shard)
}

/// Runs a scenario to its end.
pub(super) fn run(scenario: &Scenario) -> Check {
    let now = MonoInstant(START_US * 1_000);
    let mut world = World {
        gather: Some(Gather::new(scenario.plan.clone())),
        budgets: Arc::new((
            Budget::new(scenario.ratio, scenario.burst),
            Budget::new(scenario.ratio, scenario.burst),
        )),
        scenario,
        now,
        attempts: BTreeMap::new(),
        chosen: BTreeSet::new(),
        events: BinaryHeap::new(),
        sequence: 0,
        steps: 0,
        timers: 0,
        acts: 0,
        staged: BTreeMap::new(),
        merged: BTreeMap::new(),
        sum: 0,
        inner: BTreeSet::new(),
        inner_version: None,
        late: BTreeSet::new(),
        sends: BTreeMap::new(),
        waiting: None,
        untied: None,
        primaries: 0,
        hedged: 0,
        retried: 0,
        pushback: false,
        current: None,
        unjustified: BTreeSet::new(),
        broken: None,
        outcome: None,
    };
    world.step(Input::Start)?;
    world.play()
}

impl World<'_> {
    fn at(&mut self, after_us: u64, event: Event) {
        self.sequence += 1;
        let at = self.now + Duration::from_micros(after_us);
        self.events.push(Reverse((at, self.sequence, event)));
    }

    fn play(&mut self) -> Check {
        while let Some(Reverse((at, _, event))) = self.events.pop() {
            self.now = self.now.max(at);
            let over = self
                .now
                .saturating_duration_since(self.scenario.plan.cutoff());
            must!(
                self.outcome.is_some() || over < Duration::from_millis(100),
                "no answer long after the cutoff"
            );
            self.steps += 1;
            must!(self.steps < STEPS_MAX, "the request does not end");
            match event {
                Event::Timer(number) if number == self.timers => self.step(Input::Timer)?,
                Event::Timer(_) => {}
                Event::End(attempt) => self.end(attempt)?,
                Event::Queued(attempt) => self.queued(attempt)?,
                Event::Started(attempt) => self.started(attempt)?,
            }
            must!(
                self.outcome.is_some() || !self.events.is_empty(),
                "the engine waits for nothing but has not finished"
            );
        }
        let (outcome, end) = self.outcome.take().ok_or("no answer")?;
        self.check_outcome(&outcome, end)
    }

    fn end(&mut self, number: u32) -> Check {
        let row = self.attempts.get_mut(&number).ok_or("unknown attempt")?;
        if matches!(row.act.end, End::Hang) || !(row.live || row.act.stubborn) {
            return Ok(());
        }
        self.current = Some(number);
        let was_live = std::mem::replace(&mut row.live, false);
        let attempt = AttemptId(number);
        let completeness = match &row.act.end {
            End::Whole => ReplyCompleteness::Whole,
            End::Partial => ReplyCompleteness::Partial,
            End::Nested {
                leaves,
                missing,
                version,
            } => ReplyCompleteness::Nested(Box::new(nested(leaves, *missing, *version))),
            End::Failed(reason) => {
                let reason = *reason;
                if reason == Reason::Pushback && was_live {
                    self.pushback = true;
                    self.pushed_back(number);
                }
                return self.step(Input::Failed { attempt, reason });
            }
            End::Hang => unreachable!("a call that hangs has no end"),
        };
        if was_live && self.outcome.is_none() {
            self.staged.insert(number, completeness.clone());
        }
        self.step(Input::Reply {
            attempt,
            completeness,
        })?;
        self.staged.remove(&number);
        Ok(())
    }

    fn step(&mut self, input: Input) -> Check {
        let over = self.outcome.is_some();
        let mut out = Vec::new();
        let mut gather = self.gather.take().ok_or("the engine is running")?;
        let shared = Arc::clone(&self.budgets);
        let budgets = Budgets {
            hedges: &shared.0,
            retries: &shared.1,
        };
        gather.step(self.now, input, budgets, self, &mut out);
        self.gather = Some(gather);
        if let Some(broken) = self.broken.take() {
            return Err(broken);
        }
        for output in out {
            must!(!over, "an output after the answer: {output:?}");
            self.execute(output)?;
        }
        self.current = None;
        must!(
            self.unjustified.is_empty(),
            "attempts {:?} were cancelled without a reason",
            self.unjustified
        );
        Ok(())
    }

    fn execute(&mut self, output: Output) -> Check {
        match output {
            Output::Call(call) => self.sent(call),
            Output::Cancel(AttemptId(attempt)) => {
                let current = self.current == Some(attempt);
                let row = self.attempts.get_mut(&attempt);
                let row = row.ok_or("an unknown attempt was cancelled")?;
                let old = self.now.saturating_duration_since(row.sent);
                let timed_out = self.scenario.plan.attempt_timeout.is_some_and(|t| old >= t);
                must!(
                    row.live || current,
                    "attempt {attempt} was cancelled after its end"
                );
                row.live = false;
                // The end of the request justifies every cancellation, see `finished`.
                let untied = self.untied == Some(attempt);
                if !(self.merged.contains_key(&row.shard) || current || timed_out || untied) {
                    self.unjustified.insert(attempt);
                }
                Ok(())
            }
            Output::SetTimer { at } => {
                self.timers += 1;
                let lag = self.scenario.timer_lag_us;
                let after = at
                    .saturating_duration_since(self.now)
                    .as_nanos()
                    .div_ceil(1_000);
                self.at(
                    u64::try_from(after).unwrap() + lag,
                    Event::Timer(self.timers),
                );
                Ok(())
            }
            Output::Finish(outcome) => self.finished(*outcome),
        }
    }
}

impl GatherHandler for World<'_> {
    fn choose(
        &mut self,
        _: MonoInstant,
        shard: ShardIndex,
        excluded: ReplicaSet,
        _: CallKind,
    ) -> Option<ReplicaChoice> {
        let replicas = self.scenario.plan.shards[shard.index()].replicas;
        let called = self.sends.get(&shard.0).map_or(0, |it| it.1.len());
        if excluded.len() as usize > called {
            self.broken =
                Some("a replica is excluded although it has not received a call".to_owned());
        }
        let replica = (0..replicas)
            .map(Replica)
            .find(|&r| !excluded.contains(r))?;
        self.chosen.insert((shard.0, replica));
        let late = self.scenario.late_after_us[usize::from(replica.0)];
        Some(ReplicaChoice {
            replica,
            p50: Duration::from_micros(self.scenario.p50_us),
            late_after: late.map(Duration::from_micros),
        })
    }

    fn merge(&mut self, attempt: AttemptId, shard: ShardIndex) -> Result<(), Reason> {
        match self.merged(attempt.0, shard.0) {
            Ok(merged) => merged.then_some(()).ok_or(Reason::Malformed),
            Err(broken) => {
                self.broken.get_or_insert(broken);
                Ok(())
            }
        }
    }
}
