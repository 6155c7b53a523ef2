//! Polls the store, applies its entries, and takes over a log that has no owner.

use super::inbox::rejection;
use super::{Bug, Call, Mark, Poll, Process, Reply, Stale, StoreReplica, StoredEntry, Task};
use crate::error::Error;
use crate::hash;
use crate::machine::StateMachine;
use crate::planted;
use crate::replica::{Member, Members, Output, PeerReport};
use crate::types::{ClockReading, FencingToken, LogIndex, LogTime, MonoInstant};

/// The number of polls within the timeout of an owner. An owner steps down after three quarters of it, so it survives one failed poll.
const POLLS_MIN: u32 = 4;
const POLLS_MAX: u32 = 10;

/// A poll returns this many times the bytes of an append message of Raft.
const MESSAGES_PER_POLL: u64 = 4;

/// The memory that an entry counts toward the next snapshot in addition to its data. This limits the rows of the log too.
const ENTRY_OVERHEAD_BYTES: u64 = 256;

pub(super) fn member(process: &Process) -> Member {
    Member {
        raft_id: process.id,
        number: process.number,
        peer: process.address.clone(),
        ..Member::default()
    }
}

/// Returns the data of the entry that opens an epoch.
pub(super) fn opening(time: LogTime, counter: FencingToken) -> Vec<u8> {
    [time.0.to_be_bytes(), counter.0.to_be_bytes()].concat()
}

impl<M: StateMachine> StoreReplica<M> {
    /// Begins the next poll if it is due.
    pub(super) fn poll(&mut self, now: ClockReading) {
        if self.polling.is_some() || now.mono < self.next_poll {
            return;
        }
        let (shortest, longest) = (self.timeout / POLLS_MAX, self.timeout / POLLS_MIN);
        self.next_poll = now.mono + self.poll_interval.clamp(shortest, longest);
        // New values stay in memory until a snapshot has them.
        let has_room = self.group.log_bytes < self.group.config.log_bytes_max;
        // A process whose snapshots fail must not keep the store from trimming.
        let is_stuck = !has_room && !self.group.is_taking_snapshot();
        self.me.applied = self.group.applied().max(if is_stuck {
            self.head.last
        } else {
            LogIndex(0)
        });
        self.polled_after = self.group.applied();
        let call = Call::Poll {
            process: self.me.clone(),
            after: self.position(),
            bytes_max: match self.ownership {
                None if has_room => self.group.config.append_bytes_max * MESSAGES_PER_POLL,
                _ => 0,
            },
            timeout: self.timeout,
        };
        self.polling = Some((self.begin(Task::Call(call)), now.mono));
    }

    pub(super) fn polled(
        &mut self,
        now: ClockReading,
        begun: MonoInstant,
        result: Result<Reply, Error>,
    ) {
        match result {
            Ok(Reply::Polled(poll)) => {
                if self.poll_error.take().is_some() {
                    tracing::info!("the database responds again");
                }
                self.contact = Some(begun);
                self.follow(now, *poll);
            }
            // A poll shows whether the takeover has succeeded.
            Ok(_) => self.next_poll = now.mono,
            Err(error) => {
                if self.poll_error.as_ref() != Some(&error) {
                    tracing::warn!(%error, "cannot use the database; retrying");
                }
                self.poll_error = Some(error);
            }
        }
    }

    fn follow(&mut self, now: ClockReading, poll: Poll) {
        let (found, own) = (poll.head.cluster, self.group.config.cluster);
        if found != own {
            return self.group.halt(format!(
                "the database now has the queue {found} instead of {own}; restart this process if that is intended"
            ));
        }
        if !poll.has_position {
            self.stale = Some(match self.polled_after < poll.head.first {
                true => Stale::Behind,
                false => Stale::LostCommits,
            });
            return self.step_down(now, None);
        }
        if poll.head.is_copy && !self.head.is_copy {
            tracing::warn!("{}", super::copy_warning());
        }
        self.head = poll.head;
        self.group.store_clock = Some((now.mono, poll.time_ms));
        self.learn_processes(now, poll.processes);
        if let Some(ownership) = &mut self.ownership {
            ownership.is_over |= self.me.mark != Some(self.head.mark);
            return;
        }
        let has_more = !poll.entries.is_empty();
        for entry in &poll.entries {
            if let Err(reason) = self.apply(now, entry) {
                return self.group.halt(reason);
            }
        }
        let is_at_end = self.group.applied() >= self.head.last;
        self.has_caught_up |= is_at_end;
        if has_more && !is_at_end {
            self.next_poll = now.mono;
        }
        self.find_owner(now, is_at_end);
    }

    /// Makes the live processes the members of the group.
    fn learn_processes(
        &mut self,
        now: ClockReading,
        processes: Vec<(Process, std::time::Duration)>,
    ) {
        self.processes = processes;
        let all = self.processes.iter().map(|(process, _)| process);
        let others = all.filter(|process| process.id != self.me.id);
        let members = Members::from_iter(others.clone().chain([&self.me]).map(member));
        self.group.reports.clear();
        for process in others {
            let report = PeerReport {
                level: process.level,
                memory_bytes: process.memory_bytes,
                ..PeerReport::default()
            };
            self.group.reports.insert(process.id, (now.mono, report));
            if process.space.total_bytes > 0 {
                self.group.report_space(process.id, process.space.into());
            }
        }
        if members != self.group.members {
            self.group.members.clone_from(&members);
            self.group.forget_former_members();
            self.group.out.push(Output::Members(members));
        }
    }

    /// Follows the live owner, completes the takeover of this process, or begins one.
    fn find_owner(&mut self, now: ClockReading, is_at_end: bool) {
        let mark = Some(self.head.mark);
        self.me.mark = self.me.mark.filter(|_| self.me.mark == mark);
        let mut others = self.processes.iter().filter(|(it, _)| it.id != self.me.id);
        let owner = others.find(|(process, _)| process.mark == mark);
        self.group.leader = owner.map(|(process, _)| process.id);
        if !is_at_end || self.is_leaving || self.group.leader.is_some() {
            return;
        }
        if self.me.mark.is_some() {
            // The poll has seen the new mark, so the store has refused or committed every append of an earlier owner.
            return self.open_epoch(now);
        }
        let random = hash::fold(hash::mix(self.group.config.boot_nonce), self.last_ticket);
        let mark = Mark((random >> 1).max(1));
        self.me.mark = Some(mark);
        let call = Call::TakeOver {
            process: self.me.id,
            expected: self.head.mark,
            mark,
        };
        self.polling = Some((self.begin(Task::Call(call)), now.mono));
    }

    /// Applies the next entry of the log. An error is fatal.
    pub(super) fn apply(&mut self, now: ClockReading, entry: &StoredEntry) -> Result<(), String> {
        let (index, epoch) = (entry.position.index, entry.epoch);
        let damaged = || {
            format!(
                "entry {index} of the log in the database is damaged or out of order; restore a backup into another schema"
            )
        };
        if index.0 != self.group.applied().0 + 1 || epoch < self.group.applied_term() {
            return Err(damaged());
        }
        let bytes = entry.data.len() as u64;
        self.group.count_entry(bytes, bytes + ENTRY_OVERHEAD_BYTES);
        self.count_entry(bytes + ENTRY_OVERHEAD_BYTES);
        self.unsettled = None;
        if epoch > self.group.applied_term() {
            let (&[time, counter], []) = entry.data.as_chunks() else {
                return Err(damaged());
            };
            let (time, counter) = (u64::from_be_bytes(time), u64::from_be_bytes(counter));
            let counter = if planted::is_active(Bug::CounterNotRaised) {
                0
            } else {
                counter
            };
            self.group
                .apply_opening(index, epoch, LogTime(time), FencingToken(counter));
        } else {
            let rejected = self
                .group
                .apply(now, index, epoch, &entry.data, &entry.rows)?;
            let rejected = rejected.iter().map(|(row, error)| rejection(*row, error));
            self.unsettled = (!entry.rows.is_empty()).then(|| rejected.collect());
        }
        self.last_mark = entry.position.mark;
        Ok(())
    }
}
