//! Moves rows from the *inbox* of the store into the log. Applications insert them in their own transactions.
//!
//! The append of an entry takes its rows in the same transaction, so each row enters the log once, in whichever order the
//! transactions of the applications commit. Whether the state machine accepts a row is known only when that entry is applied. The
//! next append therefore settles the rows. Every replica learns their outcome from the entry, so that can be the append of another owner.
//!
//! The owner fetches the next rows only when the last ones are in the log, and so never receives a row twice.

use super::{Call, Rejection, Reply, StoreReplica, Task, Ticket};
use crate::error::Error;
use crate::machine::{InboxRow, StateMachine};
use crate::types::{ClockReading, MonoInstant};
use std::time::Duration;

/// The pause after a fetch that finds nothing is the time since the last row divided by `IDLE_SHARE`, from `INTERVAL_MIN` up to the
/// poll interval. A row therefore waits little compared with the gap before it.
const IDLE_SHARE: u32 = 32;
const INTERVAL_MIN: Duration = Duration::from_millis(8);

/// The pause after a fetch whose rows must all be offered again.
const FULL_PAUSE: Duration = Duration::from_millis(100);

/// The delay after a rejection that can end by itself, such as that of a full queue.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// The limit on the length of a reason, which can quote the row.
const REASON_CHARS_MAX: usize = 1_000;

#[derive(Debug, Default)]
pub(super) struct Inbox {
    /// The fetch or the rejection in progress, and its start.
    call: Option<Ticket>,
    begun: MonoInstant,
    /// The number of fetched rows that are not in the log yet.
    waiting: usize,
    next_fetch: MonoInstant,
    /// The end of the last fetch that has found a row, or else of the first fetch of this owner.
    idle_since: Option<MonoInstant>,
}

impl Inbox {
    pub(super) fn next_fetch(&self) -> Option<MonoInstant> {
        (self.call.is_none() && self.waiting == 0).then_some(self.next_fetch)
    }

    /// Records that an entry has taken these rows, of which some were rejected.
    pub(super) fn taken(&mut self, now: ClockReading, rows: usize, rejected: &[Rejection]) {
        self.waiting -= rows;
        self.pause_if_all_wait(now, rows, rejected);
    }

    /// Keeps the rows of a full queue from being offered without a pause.
    fn pause_if_all_wait(&mut self, now: ClockReading, rows: usize, rejected: &[Rejection]) {
        let waiting = rejected.iter().filter(|it| it.retry_after.is_some());
        if rows > 0 && waiting.count() == rows {
            self.next_fetch = now.mono + FULL_PAUSE;
        }
    }
}

pub(super) fn rejection(row: u64, error: &Error) -> Rejection {
    let text = format!("{}: {}", error.code.as_str(), error.detail);
    let visible = |it: char| {
        if it.is_control() {
            char::REPLACEMENT_CHARACTER
        } else {
            it
        }
    };
    Rejection {
        row,
        reason: text.chars().take(REASON_CHARS_MAX).map(visible).collect(),
        retry_after: error.retryable().then_some(RETRY_AFTER),
    }
}

impl<M: StateMachine> StoreReplica<M> {
    /// Begins the next fetch if it is due. The rows need the active machine level, so the first entries come before it.
    pub(super) fn feed_inbox(&mut self, now: ClockReading) {
        let next = self.ownership.as_ref().and_then(|it| it.inbox.next_fetch());
        if self.group.status().level > 0 && next.is_some_and(|at| at <= now.mono) {
            self.call_inbox(now, Call::Fetch);
        }
    }

    fn call_inbox(&mut self, now: ClockReading, call: Call) {
        let ticket = self.begin(Task::Call(call));
        if let Some(ownership) = &mut self.ownership {
            (ownership.inbox.call, ownership.inbox.begun) = (Some(ticket), now.mono);
        }
    }

    pub(super) fn inbox_call_finished(
        &mut self,
        now: ClockReading,
        ticket: Ticket,
        result: Result<Reply, Error>,
    ) {
        let inbox = self.ownership.as_mut().map(|it| &mut it.inbox);
        let Some(inbox) = inbox.filter(|it| it.call == Some(ticket)) else {
            return;
        };
        inbox.call = None;
        match result {
            Ok(Reply::Rows(rows)) if rows.is_empty() => {
                let since = *inbox.idle_since.get_or_insert(now.mono);
                let share = now.mono.saturating_duration_since(since) / IDLE_SHARE;
                let interval = share.max(INTERVAL_MIN).min(self.poll_interval);
                // A fetch is slow while an old transaction keeps the database from removing rows.
                let took = now.mono.saturating_duration_since(inbox.begun);
                inbox.next_fetch = now.mono + interval.max(took * 2);
            }
            Ok(Reply::Rows(rows)) => {
                let reject = |row: &InboxRow| {
                    let error = self.group.enqueue_row(row).err()?;
                    Some(rejection(row.id, &error))
                };
                let rejected = Vec::from_iter(rows.iter().filter_map(reject));
                inbox.idle_since = Some(now.mono);
                inbox.waiting = rows.len() - rejected.len();
                inbox.pause_if_all_wait(now, rows.len(), &rejected);
                if !rejected.is_empty() {
                    self.call_inbox(now, Call::Reject(rejected));
                }
            }
            Ok(_) => {}
            // Rows whose rejection is not recorded are fetched again.
            Err(error) => {
                tracing::warn!(%error, "cannot read the rows of enqueue(); retrying");
                inbox.next_fetch = now.mono + self.timeout / 4;
            }
        }
    }
}
