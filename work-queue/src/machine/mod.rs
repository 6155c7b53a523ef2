//! The replicated queue, without I/O.
//!
//! [`QueueStateMachine`] is the queue as a function of the log. [`QueueLeaderState`] is the state that only its leader has.
//! `state` contains the tables and the functions through which jobs change. `jobs`, `queues`, `workers` and `pipelines` execute
//! the commands, and `advance` applies the passage of time. `queries` answers queries, and `space` frees memory and files.
//! `levels` has all that waits for the newest machine level, and `replay` all that the entries of old levels do differently.
//!
//! These invariants are asserted in release builds too:
//!
//! - A job is in exactly one state.
//! - A job has at most one live lease, plus one for a speculative copy. A lease is *live* until it ends, even if it has been
//!   revoked.
//! - Counts never fall below zero, and they match after a restore.
//! - IDs are never reused.
//! - The join job of a batch is enqueued only once.
//! - The items of a stage have distinct paths, and a run ends once.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod advance;
mod jobs;
mod leader_state;
mod levels;
#[cfg(feature = "next-level")]
mod next_level;
mod pipelines;
pub mod planted;
mod queries;
mod queues;
mod replay;
mod space;
mod state;
#[cfg(test)]
mod tests;
pub mod types;
mod workers;

pub(crate) use jobs::calendar;
pub use jobs::death::STALLED;
pub use leader_state::QueueLeaderState;
#[cfg(feature = "agent")]
pub use pipelines::Stop;
#[doc(hidden)]
pub use queries::cause::text_of as cause_text;
pub use queries::statistics::{Activity, Backlog, Flow, QueueStatistics, Statistics};
pub(crate) use space::blobs::Folder;
#[cfg(feature = "next-level")]
#[doc(hidden)]
pub use space::evict::simulate_eviction_age;
pub use state::store::QueueStateMachine;
pub use types::*;

use crate::methods::methods;
use jobs::schedule;
use queries::readiness;
use quorate_core::codec::CodecError;
use quorate_core::error::Error;
use quorate_core::machine::{ApplyContext, Growth, StateMachine, WaitKey};
use quorate_core::pressure::{Pressure, Shortage};
use quorate_core::types::{LogTime, Name};
use quorate_core::value::slice::Mode;
use quorate_core::value::{Field, Lack, Ranges, Slice, Values};
use state::rows::{QUEUE_MEMORY, SESSION_MEMORY};
use state::{damage, values};
use workers::{isolation, requester};

impl StateMachine for QueueStateMachine {
    type Command = Command;
    type Reply = Reply;
    type Query = Query;
    type Answer = Answer;
    type Renewal = Renewal;
    type Renewed = Renewed;
    type Event = Event;
    type LeaderState = QueueLeaderState;

    const NAME: &'static str = "work-queue";
    const LEVEL: u16 = levels::NEWEST;
    const LEVEL_MIN: u16 = 4;
    const VALUES_LEVEL: Option<u16> = Some(replay::VALUES_LEVEL);
    const ADOPTION_LEVEL: Option<u16> = Some(replay::ADOPTION_LEVEL);

    fn command_level(command: &Command) -> u16 {
        let level = levels::command_level(command);
        #[cfg(feature = "next-level")]
        let level = level.max(next_level::command_level(command));
        level
    }

    #[cfg(any(feature = "postgres-log", feature = "server"))]
    fn command_of_row(row: &quorate_core::machine::InboxRow) -> Result<Command, Error> {
        crate::json::row::command_of_row(row)
    }

    /// A worker that has received the response to a numbered heartbeat relies on no copy of it arriving later (see
    /// `leader_state`).
    fn is_repeatable(renewal: &Renewal) -> bool {
        renewal.number == 0
    }

    fn deletes_files(command: &Command) -> bool {
        matches!(command, Command::CollectBlobs { .. })
    }

    fn growth(command: &Command) -> Growth {
        command.growth()
    }

    fn memory_bytes(&self) -> u64 {
        let rows = self.queues.len() * QUEUE_MEMORY + self.sessions.len() * SESSION_MEMORY;
        // The estimate for a job with a stored payload does not include its place in the table.
        let table = if self.values.is_active() {
            self.jobs.memory_bytes()
        } else {
            0
        };
        let others = self.summaries.memory + self.windows.memory + self.folders.memory();
        self.memory + others + rows as u64 + table
    }

    fn transient_bytes(&self) -> u64 {
        self.footprint.transient
    }

    fn reserved_bytes(&self) -> u64 {
        self.footprint.reserved
    }

    fn advances_work(&self, command: &Command) -> bool {
        self.adds_only_transient_data(command)
    }

    fn set_shortage(&mut self, shortage: Option<Shortage>) {
        self.shortage = shortage;
    }

    fn relieve(&self, time: LogTime, pressure: Pressure) -> Option<Command> {
        self.next_relief(time, pressure)
    }

    fn strip_new_work(command: &mut Command) {
        if let Command::Settle {
            then: Some(request),
            ..
        } = command
        {
            request.max = 0;
        }
    }

    fn postpone(command: &mut Command, time: LogTime) {
        if let Command::Tick { due, next, .. } = command
            && due.take().is_some()
        {
            *next = time.saturating_add_ms(schedule::RETRY_MS);
        }
    }

    fn new() -> Self {
        Self::default()
    }

    fn set_counting(&mut self, is_counting: bool) {
        self.tally.is_counting = is_counting;
    }

    fn advance(&mut self, ctx: &mut ApplyContext<'_, Event>) {
        self.advance_steps(ctx);
    }

    fn apply(
        &mut self,
        ctx: &mut ApplyContext<'_, Event>,
        command: Command,
    ) -> Result<Reply, Error> {
        #[cfg(feature = "next-level")]
        self.header.next_level.count(ctx.level);
        self.folders.check(command.new_blobs())?;
        self.execute(ctx, command)
    }

    fn next_deadline(&self) -> Option<LogTime> {
        self.next_step()
    }

    fn query(
        &self,
        leader: &QueueLeaderState,
        now: LogTime,
        level: u16,
        query: Query,
    ) -> Result<Answer, Error> {
        let mut answer = self.answer(leader, now, query)?;
        if let Answer::Queue(view) = &mut answer
            && levels::identifies_queues(level)
        {
            view.id = self.id_of_queue(&view.name);
        }
        #[cfg(feature = "next-level")]
        let answer = next_level::complete(answer, level);
        Ok(answer)
    }

    fn wait_key(&self, command: &Command) -> Option<WaitKey> {
        let request = asks_for_work_only(command)?;
        let session = self.session_of(request).ok()?;
        if request.max == 0 || self.check_temporary(request).is_err() {
            return None;
        }
        let object = request.queue.clone();
        let Some(&queue) = self.names.get(&object) else {
            let class = request.provides.fingerprint();
            return Some(WaitKey { object, class });
        };
        let worker = session.map_or(&request.worker, |session| self.worker_of(session));
        let requester = self.requester(queue, worker, &request.provides);
        if self.next_job(queue, &requester).is_some() {
            return None;
        }
        let class = if self.load(worker, queue) == isolation::Load::Idle {
            requester.wait_class(self.queue(queue).settings.speculation.is_some())
        } else {
            requester::worker_class(worker)
        };
        Some(WaitKey { object, class })
    }

    fn signaled_object(event: &Event) -> Option<Name> {
        match event {
            Event::Ready { queue } => Some(queue.clone()),
            _ => None,
        }
    }

    fn signaled_class(event: &Event) -> Option<u64> {
        match event {
            Event::ResourcesFreed(worker) => Some(requester::worker_class(worker)),
            _ => None,
        }
    }

    fn wait_timeout_reply(command: &Command) -> Reply {
        let session = asks_for_work_only(command).and_then(|request| request.session);
        Reply::Settled {
            outcomes: Vec::new(),
            leased: Some((session.unwrap_or(SessionId::NONE), Vec::new())),
        }
    }

    fn watch_key(&self, query: &Query) -> Option<u64> {
        self.awaited(query)
    }

    fn watch_keys(&self, query: &Query) -> Vec<u64> {
        match query {
            Query::WaitForWork {
                queues,
                worker,
                session,
                provides,
                ..
            } => self.awaited_queues(queues, worker, *session, provides),
            _ => Vec::from_iter(self.watch_key(query)),
        }
    }

    fn signaled_key(event: &Event) -> Option<u64> {
        match event {
            Event::Ready { queue } => Some(readiness::key_of_queue(queue)),
            _ => Self::signaled_class(event),
        }
    }

    fn may_end_watch(&self, query: &Query, event: &Event) -> bool {
        match (query, event) {
            (
                Query::WaitForWork {
                    worker,
                    session,
                    provides,
                    ..
                },
                Event::Ready { queue },
            ) => self.has_work(queue, self.waiting_worker(worker, *session), provides),
            _ => true,
        }
    }

    fn changed_keys(&self) -> impl Iterator<Item = u64> {
        self.history.changed_keys()
    }

    fn snapshot_begin(&mut self) {
        self.begin_snapshot();
    }

    fn snapshot_slice(&mut self, bytes_max: usize) -> Option<Vec<u8>> {
        let mut slice = Slice::new(Mode::Plain, bytes_max);
        self.fill_slice(&mut slice);
        (!slice.is_empty()).then(|| slice.into_rows())
    }

    fn restore_slice(&mut self, slice: &[u8]) -> Result<(), CodecError> {
        self.restore_records(slice)
    }

    fn finish_restore(&mut self) -> Result<(), CodecError> {
        self.complete_restore()
    }

    fn end_sessions(&mut self, ctx: &mut ApplyContext<'_, Event>) -> u64 {
        self.end_all_sessions(ctx)
    }

    fn digest(&self, _level: u16) -> u64 {
        let digest = self.state_digest();
        #[cfg(feature = "next-level")]
        let digest = self.header.next_level.digest(digest);
        digest
    }

    fn values(&self) -> Option<&Values> {
        Some(&self.values)
    }

    fn values_mut(&mut self) -> Option<&mut Values> {
        Some(&mut self.values)
    }

    fn stored_bytes(&self) -> u64 {
        self.stored_bytes
    }

    fn reply_fields(reply: &mut Reply, visit: &mut impl FnMut(Field<'_>)) {
        values::reply_fields(reply, visit);
    }

    fn answer_fields(answer: &mut Answer, visit: &mut impl FnMut(Field<'_>)) {
        values::answer_fields(answer, visit);
    }

    fn withhold(reply: &mut Reply, lacks: &[Option<Lack>]) -> Option<Command> {
        damage::withhold(reply, lacks)
    }

    fn mark_lost(answer: &mut Answer, is_lost: &[bool]) -> Result<(), Error> {
        damage::mark_lost(answer, is_lost)
    }

    fn owners_of(&self, addresses: &Ranges) -> Vec<String> {
        self.name_owners(addresses)
    }

    fn snapshot_fill(&mut self, slice: &mut Slice) {
        self.fill_slice(slice);
    }
}

macro_rules! execute {
    (
        commands { $($method:ident $request:ident $response:ident = $variant:ident { $($field:ident $(= $as:ident)?),* }
            [check: $check:expr, apply: $apply:ident($($argument:expr),*)];)* }
        queries $queries:tt
    ) => {
        impl QueueStateMachine {
            /// Calls the method that applies a command.
            #[allow(unused_variables, reason = "a method need not take all fields")]
            fn execute(&mut self, ctx: &mut ApplyContext<'_, Event>, command: Command) -> Result<Reply, Error> {
                match command {
                    $(Command::$variant { $($field),* } => self.$apply(ctx, $($argument),*),)*
                    Command::Settle { settle, then } => self.settle(ctx, settle, then.as_ref()),
                    Command::ExpireLeases { leases, cause } => Ok(self.expire_leases(ctx, &leases, cause)),
                    Command::RevokeLeases { leases, cause } => Ok(self.revoke_leases(ctx, &leases, cause)),
                    Command::ForgetSessions { sessions } => Ok(self.forget_sessions(ctx, &sessions)),
                    Command::Evict { queue, max } => Ok(self.evict_jobs(ctx, &queue, max)),
                    Command::ExpireQueues { queues } => Ok(self.expire_queues(ctx, &queues)),
                    Command::EvictCache { max } => Ok(self.evict_cache(max)),
                    Command::CleanRun { pipeline, run } => self.clean_run(ctx, &pipeline, run),
                    Command::ShortenHistories { jobs } => Ok(self.shorten_histories(ctx, &jobs)),
                    Command::EvictAged { queue, max, with_files } => Ok(self.evict_aged(ctx, &queue, max, with_files)),
                    Command::HoldDeadLetters { hold } => Ok(self.hold_dead_letters(hold)),
                    Command::RedriveListed { queue, redrive, after, jobs, next } => {
                        self.redrive_listed(ctx, &queue, &redrive, (after, jobs, next))
                    }
                    Command::Tick { name, version, due, next } => Ok(self.tick(ctx, name, version, due, next)),
                    #[cfg(feature = "next-level")]
                    Command::Mark { mark } => Ok(Reply::Count(self.header.next_level.mark(mark))),
                }
            }
        }
    };
}

methods!(execute);

/// Returns the request for work of a command that settles no lease.
fn asks_for_work_only(command: &Command) -> Option<&LeaseRequest> {
    match command {
        Command::Settle { settle, then } if settle.is_empty() => then.as_ref(),
        _ => None,
    }
}
