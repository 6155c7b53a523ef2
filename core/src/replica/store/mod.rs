//! A replica whose log is in a *store*, such as PostgreSQL, instead of on the disks of a Raft cluster. It has no I/O.
//!
//! Any number of processes share the log. One of them *owns* it: it appends entries and confirms its rounds of reads, as a leader of
//! Raft does with a majority. All of them *poll* the store. A poll shows that its process is alive, and gives a follower the new
//! entries. If no live process owns the log, a follower takes over. Clocks only decide when that happens. The store fences the
//! earlier owner, whatever the clocks say.
//!
//! Requests, ticks and snapshots use [`Input`] and [`Output`], as with Raft. The work for the store is a [`Task`].
//!
//! - `protocol.rs`: the calls to the store
//! - `poll.rs`: following the log and taking it over; `owner.rs`: appends and rounds; `inbox.rs`: rows that applications insert
//! - `upkeep.rs`: when a snapshot goes into the store

mod inbox;
mod owner;
mod poll;
mod protocol;
mod upkeep;

pub use protocol::{Call, Head, Mark, Poll, Position, Process, Rejection, Reply, StoredEntry};
pub use upkeep::Upkeep;

use super::config::Config;
use super::followers::Progress;
use super::group::{ForLog, Group, OUTDATED, RestoredState, SpaceReport};
use super::input::Input;
use super::members::Members;
use super::output::{Output, Status};
use super::request::{Request, Response};
use crate::error::Error;
use crate::machine::StateMachine;
use crate::metrics::Scrape;
use crate::standalone::{DECLARE_STORE, STORE};
use crate::types::{ClockReading, LogIndex, MonoInstant, NodeId};
use inbox::Inbox;
use owner::Ownership;
use std::fmt;
use std::time::Duration;
use upkeep::Uploads;

crate::planted_bugs! {
    /// A bug in the use of a store.
    {
        /// The store accepts an append without comparing its mark with that of the head, or of an entry at its index.
        AppendWithoutEpoch,
        /// An entry does not take its rows, so the next owner enqueues them again.
        RowEnqueuedTwice,
        /// A takeover does not raise the counter of fencing tokens.
        CounterNotRaised,
    }
}

/// The time without a poll after which the others take over from an owner.
pub const OWNER_TIMEOUT: Duration = Duration::from_secs(2);

/// The default of [`StoreReplica::with_poll_interval`].
pub const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Work for the shell. It reports the result of each task to [`StoreReplica::finished`], within a limited time.
#[derive(Clone, Debug)]
pub enum Task {
    /// A call to the store.
    Call(Call),
    /// Work on the snapshots in the store.
    Upkeep(Upkeep),
}

/// Identifies a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket(u64);

/// The data from which a replica starts.
#[derive(Debug)]
pub struct Start<M: StateMachine> {
    /// This process.
    pub process: Process,
    /// The newest snapshot of the store, whose files the shell has, and the mark of its last entry.
    pub snapshot: Option<(RestoredState<M>, Mark)>,
    /// Usually [`OWNER_TIMEOUT`].
    pub timeout: Duration,
}

/// One process of a group whose log is in a store. It is used like a [`Replica`](super::Replica).
pub struct StoreReplica<M: StateMachine> {
    group: Group<M>,
    timeout: Duration,
    poll_interval: Duration,
    /// This process, as the next poll describes it.
    me: Process,
    /// The mark of the last applied entry.
    last_mark: Mark,
    /// The outcome of the rows that this entry has taken, if it has taken any.
    unsettled: Option<Vec<Rejection>>,
    /// The result of the last poll, and the time at which that poll began.
    head: Head,
    processes: Vec<(Process, Duration)>,
    contact: Option<MonoInstant>,
    /// The poll or takeover in progress, with its start. They never overlap.
    polling: Option<(Ticket, MonoInstant)>,
    /// The last applied entry when the last poll began. An owner applies further entries during a poll.
    polled_after: LogIndex,
    next_poll: MonoInstant,
    /// Whether this replica has reached the end of the log once.
    has_caught_up: bool,
    /// Present from the opening entry of this process until it steps down.
    ownership: Option<Ownership>,
    uploads: Uploads,
    /// Whether the process is shutting down.
    is_leaving: bool,
    /// The reason why the state does not belong to the log in the store.
    stale: Option<Stale>,
    /// The error of the last poll or append, until one of them succeeds.
    poll_error: Option<Error>,
    append_error: Option<Error>,
    /// An owner that this process cannot reach, and the reason.
    unreachable: Option<(NodeId, String)>,
    ticks: u64,
    last_ticket: u64,
    tasks: Vec<(Ticket, Task)>,
    status: Option<(Status, String)>,
}

/// The reason why a replica must be replaced by one that starts from the store's snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stale {
    /// The store no longer has the entries that it needs.
    Behind,
    /// It has applied an entry that the store has lost.
    LostCommits,
}

impl<M: StateMachine> fmt::Debug for StoreReplica<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreReplica")
            .field("node", &self.me.id)
            .field("status", &self.status)
            .finish_non_exhaustive()
    }
}

impl<M: StateMachine> StoreReplica<M> {
    /// Creates a follower. Its marks and tickets are derived from [`Config::boot_nonce`], which must differ for each replica.
    ///
    /// # Errors
    /// This version cannot continue the snapshot.
    pub fn new(config: Config, start: Start<M>, now: ClockReading) -> Result<Self, String> {
        let (snapshot, last_mark) = start.snapshot.unzip();
        let members = Members::from_iter([poll::member(&start.process)]);
        let last_ticket = config.boot_nonce;
        let mut group = Group::new(config, members.clone(), snapshot, start.timeout, now)?;
        group.out.push(Output::Members(members));
        Ok(Self {
            group,
            timeout: start.timeout,
            poll_interval: POLL_INTERVAL,
            me: start.process,
            last_mark: last_mark.unwrap_or_default(),
            unsettled: None,
            head: Head::default(),
            processes: Vec::new(),
            contact: None,
            polling: None,
            polled_after: LogIndex(0),
            next_poll: now.mono,
            has_caught_up: false,
            ownership: None,
            uploads: Uploads::default(),
            is_leaving: false,
            stale: None,
            poll_error: None,
            append_error: None,
            unreachable: None,
            ticks: 0,
            last_ticket,
            tasks: Vec::new(),
            status: None,
        })
    }

    /// Sets the longest pause between two fetches from the inbox. The polls have this interval too, as far as the timeout allows.
    #[must_use]
    pub fn with_poll_interval(mut self, interval: Duration) -> Self {
        self.poll_interval = interval;
        self
    }

    /// Accepts an input. Those that only Raft needs are ignored. After [`Input::Transfer`], the process never owns the log again.
    pub fn step(&mut self, now: ClockReading, input: Input<M>) {
        if self.group.halted {
            return;
        }
        self.group.loop_clock.advance(now.mono);
        match input {
            Input::Tick => {
                self.ticks += 1;
                self.group.update_room(now);
                let last = self.group.newest_in_flight();
                self.group
                    .release_memory(now, last.unwrap_or(self.group.applied().0));
            }
            Input::Request {
                id,
                request: Request::Execute(op),
                ..
            } if self.head.is_copy && self.ownership.is_some() && M::deletes_files(&op.command) => {
                self.group
                    .respond(id, Err(Error::forbidden(copy_warning())));
            }
            Input::Request {
                id,
                request,
                wait_until,
            } => match self.group.request(id, request, wait_until) {
                None => {}
                Some(ForLog::Progress) => {
                    self.group
                        .respond(id, Ok(Response::Progress(self.progress())));
                }
                Some(ForLog::Change(_) | ForLog::Transfer(_)) => {
                    self.group.respond(id, Err(no_members()));
                }
            },
            Input::CallerGone(id) => self.group.caller_gone(id),
            Input::SnapshotSliceWritten => self.group.slice_written(),
            Input::SnapshotStored(meta) => self.snapshot_stored(meta),
            Input::SnapshotFailed => self.group.snapshot_failed(now.mono),
            Input::Transfer => self.is_leaving = true,
            Input::Message { .. }
            | Input::Peer { .. }
            | Input::Members(_)
            | Input::Persisted { .. }
            | Input::DiskNearlyFull(_)
            | Input::SnapshotReceived { .. }
            | Input::SnapshotSent { .. }
            | Input::Unreachable(_) => {}
        }
    }

    /// Accepts the result of a task. That of an earlier replica or term is ignored.
    pub fn finished(&mut self, now: ClockReading, ticket: Ticket, result: Result<Reply, Error>) {
        if self.group.halted || self.stale.is_some() {
            return;
        }
        self.group.loop_clock.advance(now.mono);
        if let Some((_, begun)) = self.polling.take_if(|(own, _)| *own == ticket) {
            self.polled(now, begun, result);
        } else if self.uploads.is_waiting_for(ticket) {
            self.upkeep_finished(now, &result);
        } else {
            self.owner_call_finished(now, ticket, result);
        }
    }

    /// Does the work that follows from the inputs, and appends the outputs to `out`. The caller then takes the tasks.
    pub fn turn(&mut self, now: ClockReading, out: &mut Vec<Output<M>>) {
        if !self.group.halted && self.stale.is_none() {
            self.group.loop_clock.advance(now.mono);
            self.own(now);
            self.poll(now);
            self.snapshot_work(now);
        }
        if !self.group.halted {
            self.report_status(now);
        }
        out.append(&mut self.group.out);
    }

    /// Returns the tasks of the last turn. They can run at the same time.
    pub fn take_tasks(&mut self) -> Vec<(Ticket, Task)> {
        std::mem::take(&mut self.tasks)
    }

    /// Returns the time at which [`StoreReplica::turn`] should be called next if there is no input and no tick.
    pub fn next_wake(&self, now: ClockReading) -> Option<MonoInstant> {
        let inbox = self.ownership.as_ref().and_then(|it| it.inbox.next_fetch());
        let poll = self.polling.is_none().then_some(self.next_poll);
        // Work that is overdue waits for a task.
        let timers = [inbox, poll].into_iter().flatten();
        let wakes = timers.filter(|at| *at > now.mono);
        let wake = wakes.chain(self.group.next_wake(now)).min();
        wake.filter(|_| !self.group.halted && self.stale.is_none())
    }

    /// Records that requests cannot be forwarded to an owner, with the reason, or that they can again.
    pub fn report_unreachable(&mut self, owner: Option<(NodeId, String)>) {
        self.unreachable = owner;
    }

    /// Returns the reason if the shell must discard this replica and its files, and start another one.
    pub fn stale(&self) -> Option<Stale> {
        self.stale
    }

    /// Whether the last poll has shown that the log is no [copy](Head::is_copy).
    pub fn is_original(&self) -> bool {
        self.contact.is_some() && !self.group.halted && self.stale.is_none() && !self.head.is_copy
    }

    /// Returns the last applied entry.
    pub fn position(&self) -> Position {
        Position {
            index: self.group.applied(),
            mark: self.last_mark,
        }
    }

    pub(super) fn group(&self) -> &Group<M> {
        &self.group
    }

    pub(super) fn group_mut(&mut self) -> &mut Group<M> {
        &mut self.group
    }

    /// Whether new commands wait for an append in progress.
    pub(super) fn is_collecting(&self) -> bool {
        self.group.newest_in_flight().is_some()
    }

    /// Returns why the process is not ready or needs attention, or an empty text.
    pub(super) fn reason(&self) -> &str {
        self.status.as_ref().map_or("", |(_, reason)| reason)
    }

    pub(super) fn report_space(&mut self, report: SpaceReport) {
        self.me.space = report.space;
        self.group.report_space(self.me.id, report);
    }

    /// Returns the metrics that Raft has too, as far as they apply, and those of the store.
    pub(super) fn metrics(&self) -> Scrape {
        let mut scrape = Scrape::default();
        let role = self.ownership.as_ref().map_or("follower", |_| "leader");
        let commit = self.head.last.max(self.group.applied());
        scrape.add("quorate_raft_role", &[role], 1.0);
        scrape.add("quorate_raft_term", &[], self.head.epoch.0 as f64);
        scrape.add("quorate_raft_commit_index", &[], commit.0 as f64);
        scrape.add(
            "quorate_store_rejected_rows",
            &[],
            self.head.rejected_rows as f64,
        );
        scrape.add("quorate_store_is_copy", &[], f64::from(self.head.is_copy));
        self.group.add_metrics(&mut scrape);
        scrape
    }

    fn begin(&mut self, task: Task) -> Ticket {
        self.last_ticket = self.last_ticket.wrapping_add(1);
        self.tasks.push((Ticket(self.last_ticket), task));
        Ticket(self.last_ticket)
    }

    /// Returns the time since the start of the last poll that has succeeded.
    fn silence(&self, now: ClockReading) -> Duration {
        let since = |at| now.mono.saturating_duration_since(at);
        self.contact.map_or(Duration::MAX, since)
    }

    fn progress(&self) -> Vec<Progress> {
        let of = |(process, age): &(Process, Duration)| Progress {
            node: process.id,
            matched: match process.id == self.me.id {
                true => self.group.applied(),
                false => process.applied,
            },
            lag_ms: 0,
            last_contact_ms: u64::try_from(age.as_millis()).ok(),
        };
        self.processes.iter().map(of).collect()
    }

    fn report_status(&mut self, now: ClockReading) {
        if self.ownership.is_none() && self.silence(now) > self.timeout {
            self.group.leader = None;
        }
        let obstacle = self.obstacle(now);
        let status = Status {
            term: self.head.epoch.max(self.group.applied_term()),
            commit: self.head.last.max(self.group.applied()),
            ready: obstacle.is_none(),
            is_copied_store: self.head.is_copy,
            rejected_rows: self.head.rejected_rows,
            ..self.group.status()
        };
        let reason = obstacle.unwrap_or_else(|| self.problems());
        let new = Some((status.clone(), reason));
        if self.status != new {
            self.status = new;
            self.group.out.push(Output::Status(status));
        }
    }

    /// Returns what needs attention although the process is ready, or an empty text.
    fn problems(&self) -> String {
        let rows = self.head.rejected_rows;
        let rejected = (rows > 0).then(|| {
            format!("rejected rows of enqueue() in the database: {rows}; its view `rejected` has the reasons")
        });
        let copied = self.head.is_copy.then(copy_warning);
        Vec::from_iter(copied.into_iter().chain(rejected)).join("; ")
    }

    /// Returns the reason why the process cannot serve requests, if there is one.
    fn obstacle(&self, now: ClockReading) -> Option<String> {
        let or = |error: &Option<Error>, text: &str| {
            Some(error.as_ref().map_or(text, |it| &it.detail).to_owned())
        };
        match &self.ownership {
            _ if self.stale.is_some() => or(&None, "loading the state from the database"),
            Some(it) if it.append_age(now) > self.timeout => or(
                &self.append_error,
                "the database does not commit; check its disk, its locks and its synchronous standbys",
            ),
            Some(_) if self.group.serves() => None,
            Some(_) => or(&self.append_error, "taking over the log"),
            None if self.silence(now) > self.timeout => {
                or(&self.poll_error, "the database does not respond")
            }
            None if !self.has_caught_up => or(&None, "reading the log from the database"),
            None if self.group.leader.is_none() => {
                or(&self.poll_error, "no process owns the log at the moment")
            }
            None => match &self.unreachable {
                Some((owner, reason)) if self.group.leader == Some(*owner) => Some(reason.clone()),
                _ => self.group.is_outdated().then(|| OUTDATED.to_owned()),
            },
        }
    }
}

fn copy_warning() -> String {
    format!(
        "the tables of the queue were copied, moved or emptied, so it deletes no blobs and no backups; {DECLARE_STORE}"
    )
}

/// Returns the error for a request that changes the members or the leader.
pub fn no_members() -> Error {
    Error::invalid(format!(
        "this queue keeps its log in a database, so it has no members to change; start or stop processes with the same {STORE}, and stop \
         the owner to let another one take over"
    ))
}
