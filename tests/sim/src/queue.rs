//! The simulation of the work queue. It has producers, workers, a client that builds batches, a planner, a tenant, an
//! administrator, a client with a pipeline, a reader, and a ledger that checks the promises.

use super::actors::{
    self, Actor, Batcher, Janitor, Marked, Marker, Pipeliner, Producer, Reader, Tenant, Worker,
};
use super::actors::{admin, pipeliner, planner, tenant};
use super::audit::Audit;
use super::ledger::{FinalJob, Ledger, SimTime};
use super::node::Clock;
use super::rows;
use super::workload::{Call, CallResult, Effects, Fill, Record as _, Signal, Workload};
use quorate_core::error::Error;
use quorate_core::machine::{InboxRow, LeaderState, StateMachine};
use quorate_core::next_level::Added;
use quorate_core::types::{LogTime, MonoInstant, Name};
use quorate_work_queue::machine::{
    Answer, BatchId, BatchState, Command, JobView, Query, QueueLeaderState, QueueStateMachine,
    Reply, Settings,
};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(crate) struct Queue;

impl Workload for Queue {
    type Machine = QueueStateMachine;
    type Actor = Actor;
    type Ledger = Ledger;

    const REPLAY: &'static str = "";

    fn actors(seed: u64) -> Vec<Actor> {
        let mut actors = Vec::new();
        for number in 0..2 {
            actors.push(Actor::Producer(Producer::new(number + 1)));
        }
        for number in 0..3 {
            actors.push(Actor::Worker(Worker::new(number + 11)));
        }
        actors.push(Actor::Batcher(Batcher::new(21)));
        actors.push(Actor::Reader(Reader::new()));
        actors.push(Actor::Planner(Box::default()));
        actors.push(Actor::Tenant(Tenant::default()));
        actors.push(Actor::Admin(Box::default()));
        actors.push(Actor::Pipeliner(Pipeliner::new(seed)));
        actors
    }

    fn actors_of_upgrades() -> Vec<Actor> {
        vec![Actor::Marker(Marker::default())]
    }

    fn actors_of_the_corpus() -> Vec<Actor> {
        vec![Actor::Janitor(Janitor::default())]
    }

    fn signal(
        actor: &mut Actor,
        signal: Signal<QueueStateMachine>,
        effects: &mut Effects<'_, Self>,
    ) {
        actor.signal(signal, effects);
    }

    fn may_crash(actor: &Actor) -> bool {
        matches!(actor, Actor::Worker(_))
    }

    fn crash(actor: &mut Actor, at: SimTime, clock: &Clock, ledger: &mut Ledger) {
        if let Actor::Worker(worker) = actor {
            worker.crash(at, clock, ledger);
        }
    }

    fn finish(actor: &mut Actor, at: SimTime, clock: &Clock, ledger: &mut Ledger) {
        if let Actor::Worker(worker) = actor {
            worker.finish(at, clock, ledger);
        }
    }

    fn on_call(ledger: &mut Ledger, call: &Call<QueueStateMachine>) {
        if let Call::Execute { command, .. } = call {
            ledger.contents.sent(command);
        }
    }

    fn on_result(ledger: &mut Ledger, result: &CallResult<QueueStateMachine>) {
        match result {
            CallResult::Executed(Ok((reply, _))) => ledger.contents.replied(reply),
            CallResult::Answered(Ok(answer)) => ledger.contents.answered(answer),
            _ => {}
        }
    }

    fn row(id: u64) -> Option<InboxRow> {
        Some(rows::row(id))
    }

    fn on_row(ledger: &mut Ledger, row: &InboxRow) {
        if let Ok(command) = QueueStateMachine::command_of_row(row) {
            ledger.contents.sent(&command);
        }
    }

    fn check_rows(
        ledger: &mut Ledger,
        committed: &[(InboxRow, Option<String>)],
        machine: &QueueStateMachine,
        fill: Fill<'_, QueueStateMachine>,
    ) {
        let jobs = jobs(&reader(machine, fill), &planner::name(rows::QUEUE));
        rows::check(ledger, committed, &jobs);
    }

    fn is_settled(machine: &QueueStateMachine) -> bool {
        let ask = reader(machine, &|_| {});
        let runs = pipeliner::runs(&ask);
        runs.iter().all(|run| run.state.is_final()) && FinalState::of(&ask).is_settled()
    }

    fn check_final_state(
        ledger: &mut Ledger,
        machine: &QueueStateMachine,
        fill: Fill<'_, QueueStateMachine>,
    ) {
        let ask = reader(machine, fill);
        let state = FinalState::of(&ask);
        ledger.settle(&state.jobs, &state.joined);
        pipeliner::check_runs(ledger, &ask);
        let queues = ask(Query::Queues {
            after: None,
            limit: 1_000,
        });
        for queue in queues.and_then(Answer::queues).unwrap_or_default().0 {
            for job in jobs(&ask, &queue.name) {
                ledger.contents.job(&job);
            }
        }
        let read = |queue| {
            let queue = planner::name(queue);
            let jobs = jobs(&ask, &queue);
            (
                ask(Query::Queue { queue }).and_then(Answer::queue).ok(),
                jobs,
            )
        };
        let [(plans, planned), (_, letters), (_, ticks), (brief, kept)] = [
            planner::PLANS,
            planner::LETTERS,
            planner::TICKS,
            planner::BRIEF,
        ]
        .map(read);
        let mut audit = Audit::default();
        let all = [&planned[..], &letters, &ticks].concat();
        audit.reasons(&all);
        audit.moves(&all);
        audit.keys(&planned);
        audit.ticks(&all);
        if let (Some(plans), Some(brief)) = (plans, brief) {
            audit.starts(&planned, &plans.settings);
            audit.ends(&kept, &brief, &ledger.overdue);
        }
        ledger.timeouts = audit.timeouts(&jobs(&ask, &actors::queue()));
        audit.turns(&read(tenant::FAIR).1);
        if let (Some(queue), jobs) = read(tenant::LIMITED) {
            audit.reasons(&jobs);
            audit.cancellations(&jobs, &ledger.cancelled);
            audit.limits(&jobs, &queue.settings);
            audit.quarantines(&jobs, &ledger.quarantines);
            ledger.copies = audit.copies(&jobs, &queue.settings);
        }
        for (promise, what) in audit.broken {
            ledger.report_violation(promise, what);
        }
    }
}

impl Marked for Queue {
    fn mark(mark: Added) -> Command {
        Command::Mark { mark }
    }

    fn configure(marked: Name, added: Added) -> Command {
        let mut settings = Settings::default();
        settings.added = added;
        Command::Configure {
            queue: marked,
            settings: settings.into(),
        }
    }

    fn shared() -> Name {
        actors::queue()
    }

    fn look(name: Name) -> Query {
        Query::Queue { queue: name }
    }

    fn previous_mark(reply: &Reply) -> Option<u64> {
        match reply {
            Reply::Count(mark) => Some(*mark),
            _ => None,
        }
    }

    fn setting(answer: &Answer) -> Option<Added> {
        match answer {
            Answer::Queue(view) => Some(view.settings.added),
            _ => None,
        }
    }
}

/// Returns a function that answers queries as a new leader does.
pub(crate) fn reader<'a>(
    machine: &'a QueueStateMachine,
    fill: Fill<'a, QueueStateMachine>,
) -> impl Fn(Query) -> Result<Answer, Error> + 'a {
    let leader_state = QueueLeaderState::new(machine, MonoInstant(0));
    move |query| {
        let mut answer = machine.query(&leader_state, LogTime(0), 1, query)?;
        fill(&mut answer);
        Ok(answer)
    }
}

/// Returns all jobs of a queue, oldest first.
pub(crate) fn jobs(ask: &impl Fn(Query) -> Result<Answer, Error>, queue: &Name) -> Vec<JobView> {
    let (mut jobs, mut after) = (Vec::new(), None);
    loop {
        let query = Query::Jobs {
            queue: queue.clone(),
            state: None,
            label: None,
            after,
            limit: 1_000,
        };
        let (page, next) = ask(query).and_then(Answer::jobs).unwrap_or_default();
        jobs.extend(page);
        after = next;
        if after.is_none() {
            return jobs;
        }
    }
}

/// The final state of the cluster.
pub(crate) struct FinalState {
    pub(crate) jobs: Vec<FinalJob>,
    /// Whether each batch is complete.
    pub(crate) joined: BTreeMap<BatchId, bool>,
}

impl FinalState {
    /// Reads the state machine of the leader page by page, as a client would.
    pub(crate) fn of(ask: &impl Fn(Query) -> Result<Answer, Error>) -> Self {
        let jobs = jobs(ask, &actors::queue()).into_iter();
        let jobs = jobs.map(|job| FinalJob {
            id: job.id,
            state: job.state,
            result: job.result.map(|result| result.to_vec()),
        });
        let jobs = jobs.collect();
        let mut joined = BTreeMap::new();
        let mut after = None;
        while let Ok(Answer::Batches(page, next)) = ask(Query::Batches {
            after,
            limit: 1_000,
        }) {
            joined.extend(
                page.into_iter()
                    .filter(|batch| {
                        ![planner::PLANS, admin::MANAGED].contains(&batch.queue.as_str())
                    })
                    .map(|batch| (batch.id, batch.state == BatchState::Completed)),
            );
            after = next;
            if after.is_none() {
                break;
            }
        }
        Self { jobs, joined }
    }

    /// Returns whether all jobs and batches are finished.
    pub(crate) fn is_settled(&self) -> bool {
        self.jobs.iter().all(|job| actors::is_final(job.state))
            && self.joined.values().all(|joined| *joined)
    }
}
