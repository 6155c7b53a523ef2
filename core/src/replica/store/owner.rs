//! The work of the process that owns the log. It appends one entry at a time, and applies it before it appends the next.

use super::{Bug, Call, Inbox, Position, Reply, StoreReplica, StoredEntry, Task, Ticket, poll};
use crate::error::{Code, Error};
use crate::machine::StateMachine;
use crate::planted;
use crate::replica::TICK;
use crate::types::{ClockReading, LogIndex, MonoInstant, Term};
use std::time::Duration;

/// The state of an owner in its epoch.
#[derive(Debug)]
pub(super) struct Ownership {
    epoch: Term,
    /// Whether the owner must step down. It first waits for the reply to its append, which tells the callers their outcome.
    pub(super) is_over: bool,
    append: Option<Append>,
    /// The round of reads that is being confirmed: its context, and the index that was applied when it began.
    round: Option<(Ticket, Vec<u8>, LogIndex)>,
    pub(super) inbox: Inbox,
}

/// An entry that is repeated until the store accepts or refuses it.
#[derive(Debug)]
struct Append {
    entry: StoredEntry,
    begun: MonoInstant,
    /// The attempt in progress.
    ticket: Option<Ticket>,
    /// The time of the next attempt, if an earlier one has an unknown outcome.
    retry_at: Option<MonoInstant>,
}

impl Ownership {
    /// Returns the time since the first attempt of the append in progress.
    pub(super) fn append_age(&self, now: ClockReading) -> Duration {
        let since = |append: &Append| now.mono.saturating_duration_since(append.begun);
        self.append.as_ref().map_or(Duration::ZERO, since)
    }
}

impl<M: StateMachine> StoreReplica<M> {
    /// Appends the opening entry after a takeover. It raises the counter above all numbers that entries which the store has lost
    /// may have issued.
    pub(super) fn open_epoch(&mut self, now: ClockReading) {
        self.group.leader = Some(self.me.id);
        self.ownership = Some(Ownership {
            epoch: self.head.epoch,
            is_over: false,
            append: None,
            round: None,
            inbox: Inbox::default(),
        });
        let (time, counter) = self.group.counter_at(now);
        self.append(now, poll::opening(time, counter), Vec::new());
    }

    /// Does the work of an owner.
    pub(super) fn own(&mut self, now: ClockReading) {
        // The owner steps down before the others may take over. If the store then lost their whole epoch, this owner would otherwise
        // continue with a counter that they have used.
        let is_silent = self.silence(now) > self.timeout / 4 * 3;
        let Some(ownership) = &mut self.ownership else {
            return;
        };
        ownership.is_over |= is_silent;
        let is_over = ownership.is_over || self.is_leaving;
        match ownership.append.as_ref().map(|it| (it.ticket, it.retry_at)) {
            Some((Some(_), _)) => {}
            _ if is_over => return self.step_down(now, None),
            Some((None, Some(at))) if at <= now.mono => self.send_append(),
            _ => {}
        }
        self.group.answer_reads(now);
        self.group.collect_due_ops(now);
        if is_over {
            return;
        }
        if self.group.serves() {
            self.feed_inbox(now);
            self.propose(now);
            self.begin_round();
        } else {
            // The entry that activates a machine level comes first.
            self.propose(now);
        }
    }

    fn propose(&mut self, now: ClockReading) {
        let (applied, settles) = (self.group.applied().0, self.unsettled.is_some());
        let Some(entry) = self.group.next_entry(now, applied, settles) else {
            return;
        };
        let (payload, rows) = (entry.payload(), entry.rows());
        self.group
            .proposed(entry, applied + 1, self.group.applied_term().0);
        self.append(now, payload, rows);
    }

    fn append(&mut self, now: ClockReading, data: Vec<u8>, rows: Vec<(usize, u64)>) {
        let (Some(ownership), Some(mark)) = (&mut self.ownership, self.me.mark) else {
            unreachable!("only an owner appends");
        };
        let index = LogIndex(self.group.applied().0 + 1);
        ownership.append = Some(Append {
            entry: StoredEntry {
                position: Position { index, mark },
                epoch: ownership.epoch,
                data: data.into(),
                rows,
            },
            begun: now.mono,
            ticket: None,
            retry_at: None,
        });
        self.send_append();
    }

    fn send_append(&mut self) {
        let Some(mut append) = self.ownership.as_mut().and_then(|it| it.append.take()) else {
            return;
        };
        let mut entry = append.entry.clone();
        if planted::is_active(Bug::RowEnqueuedTwice) {
            entry.rows.clear();
        }
        append.ticket = Some(self.begin(Task::Call(Call::Append {
            entry,
            previous: self.last_mark,
            settled: self.unsettled.clone(),
        })));
        if let Some(ownership) = &mut self.ownership {
            ownership.append = Some(append);
        }
    }

    /// Asks the store whether this process still owns the log, for the reads that have arrived before.
    fn begin_round(&mut self) {
        if self.ownership.as_ref().is_some_and(|it| it.round.is_none())
            && let Some(context) = self.group.next_round(self.ticks)
        {
            let position = self.position();
            let ticket = self.begin(Task::Call(Call::Confirm(position)));
            if let Some(ownership) = &mut self.ownership {
                ownership.round = Some((ticket, context, position.index));
            }
        }
    }

    pub(super) fn owner_call_finished(
        &mut self,
        now: ClockReading,
        ticket: Ticket,
        result: Result<Reply, Error>,
    ) {
        let Some(ownership) = &mut self.ownership else {
            return;
        };
        if let Some(append) = ownership.append.take_if(|it| it.ticket == Some(ticket)) {
            self.appended(now, append, result);
        } else if let Some((_, context, index)) = ownership.round.take_if(|it| it.0 == ticket) {
            match result {
                Ok(Reply::Accepted(true)) => self.group.confirm_round(&context, index.0),
                Ok(_) => ownership.is_over = true,
                // The group begins the round again after some ticks.
                Err(_) => {}
            }
        } else {
            self.inbox_call_finished(now, ticket, result);
        }
    }

    fn appended(&mut self, now: ClockReading, append: Append, result: Result<Reply, Error>) {
        let Some(ownership) = &mut self.ownership else {
            return;
        };
        match result {
            Ok(Reply::Accepted(true)) => {
                self.append_error = None;
                let opens = append.entry.epoch > self.group.applied_term();
                match self.apply(now, &append.entry) {
                    Err(reason) => self.group.halt(reason),
                    Ok(()) if opens => self.group.begin_leader_term(now, append.entry.epoch.0),
                    Ok(()) => {
                        if let Some((ownership, rejected)) =
                            self.ownership.as_mut().zip(self.unsettled.as_ref())
                        {
                            ownership
                                .inbox
                                .taken(now, append.entry.rows.len(), rejected);
                        }
                    }
                }
            }
            Ok(_) => {
                let detail = "the database has refused the entry of this operation, usually after a takeover, so it was not executed; retry it";
                let refused = append.retry_at.is_none().then(|| Error::no_quorum(detail));
                self.step_down(now, refused);
            }
            Err(error) => {
                if self.append_error.as_ref() != Some(&error) {
                    tracing::warn!(%error, "cannot append to the log; retrying");
                }
                self.append_error = Some(error);
                ownership.append = Some(Append {
                    ticket: None,
                    retry_at: Some(now.mono + TICK),
                    ..append
                });
            }
        }
    }

    /// Ends the epoch of this process, if it has one. The operations of the append in progress fail with `refused`, or else with an
    /// unknown outcome. Finding their entry later would prove too little, because a standby of the store may lack it.
    pub(super) fn step_down(&mut self, now: ClockReading, refused: Option<Error>) {
        (self.me.mark, self.group.leader) = (None, None);
        if self.ownership.take().is_none() {
            return;
        }
        self.next_poll = now.mono;
        self.group.end_leader_term(now.mono);
        let detail = "the database did not confirm the operation, so its outcome is unknown; retry it only with the same idempotency key";
        let error = refused.unwrap_or_else(|| Error::new(Code::OutcomeUnknown, detail));
        self.group.fail_proposed(now, &error);
    }
}
