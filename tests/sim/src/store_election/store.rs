//! A linearizable store with compare-and-swap, and the network between it and the processes.

use super::faults::Faults;
use super::process::Message;
use super::{Event, MS, Phase, Rng, Time, World};
use quorate_core::error::Error;
use quorate_core::lease::record::{Claim, Record, Stored};
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct Operation {
    pub(super) process: usize,
    pub(super) number: u64,
    pub(super) election: usize,
    /// The expected record and its replacement, or `None` for a read.
    pub(super) swap: Option<(Option<Stored>, Record)>,
    /// When its process reports a timeout.
    pub(super) deadline: Time,
}

pub(super) struct Store {
    /// All states of the record of each election. The last one is the present one, and the others are backups.
    states: Vec<Vec<Option<Stored>>>,
    pub(super) down_until: Time,
    /// An acquisition that the network holds back. When another candidate has won instead, a restore undoes that, and this write
    /// is the first to arrive. Random faults almost never have this order.
    held_back: Option<Operation>,
}

fn stored(record: Record, version: u64) -> Stored {
    Stored {
        record,
        version: version.to_string().into(),
        context: Arc::default(),
    }
}

impl Store {
    pub(super) fn new(rng: &mut Rng, faults: &Faults) -> Self {
        let first = |_| vec![rng.chance(700).then(|| stored(Record::default(), 0))];
        Self {
            states: (0..faults.elections).map(first).collect(),
            down_until: 0,
            held_back: None,
        }
    }

    pub(super) fn get(&self, election: usize) -> Option<&Stored> {
        self.states[election].last()?.as_ref()
    }
}

impl Operation {
    fn acquires(&self) -> bool {
        matches!(&self.swap, Some((Some(before), after)) if before.record.token < after.token && matches!(after.claim, Claim::Held(_)))
    }
}

impl World {
    /// Returns the running process that the record names.
    pub(super) fn holder(&self, election: usize) -> Option<usize> {
        let Claim::Held(holder) = &self.store.get(election)?.record.claim else {
            return None;
        };
        self.processes.iter().position(|it| it.id == holder.process)
    }

    /// Sends an operation to the store.
    pub(super) fn send(&mut self, operation: Operation) {
        let mut delay = self.draw_delay();
        if self.faults.restores() && operation.acquires() && self.occurs("held back", 200) {
            self.time_out(&operation);
            self.store.held_back = Some(operation);
            return;
        }
        if self.is_lost(self.processes[operation.process].sends_lost_until) {
            self.time_out(&operation);
            // The message may only be delayed beyond the timeout.
            if operation.swap.is_none() || !self.occurs("late writes", 500) {
                return;
            }
            delay = operation.deadline - self.now + self.draw_span();
            self.disturb(delay);
        } else if self.occurs("unknown outcomes", self.faults.unknown_permille) {
            self.respond(
                &operation,
                Err(Error::no_quorum("the connection has ended")),
            );
            delay += self.rng.pick(&[0, 0, 1]) * self.draw_span();
        }
        self.schedule(delay, Event::Operation(operation));
    }

    pub(super) fn execute(&mut self, operation: Operation) {
        let process = &self.processes[operation.process];
        let rejected_until = match operation.swap {
            Some(_) => process.writes_rejected_until,
            None => process.reads_rejected_until,
        };
        let present = self.store.get(operation.election);
        let result = match &operation.swap {
            _ if self.now < self.store.down_until && self.rng.chance(300) => {
                let delay = self.store.down_until - self.now + self.draw_delay();
                return self.schedule(delay, Event::Operation(operation));
            }
            _ if self.now < self.store.down_until => Err(Error::no_quorum("the store is down")),
            _ if self.now < rejected_until => Err(Error::forbidden("a permission is missing")),
            None => Ok(present.cloned()),
            Some((expected, _))
                if expected.as_ref().map(|it| &it.version) != present.map(|it| &it.version) =>
            {
                Ok(None)
            }
            Some((_, record)) => Ok(self.write(operation.election, Some(record.clone()))),
        };
        self.respond(&operation, result);
    }

    fn respond(&mut self, operation: &Operation, result: Result<Option<Stored>, Error>) {
        if self.is_lost(self.processes[operation.process].receipts_lost_until) {
            return self.time_out(operation);
        }
        let (delay, finished) = (
            self.draw_delay(),
            Message::Finished(operation.number, result),
        );
        self.schedule(delay, Event::Message(operation.process, finished));
    }

    fn is_lost(&mut self, partitioned_until: Time) -> bool {
        self.now < partitioned_until || self.occurs("lost messages", self.faults.lost_permille)
    }

    fn time_out(&mut self, operation: &Operation) {
        self.disturb(operation.deadline.saturating_sub(self.now));
    }

    /// Replaces or deletes a record, and announces that.
    pub(super) fn write(&mut self, election: usize, record: Option<Record>) -> Option<Stored> {
        let written = record.map(|record| stored(record, self.next_number()));
        self.store.states[election].push(written.clone());
        for index in 0..self.processes.len() {
            let process = &self.processes[index];
            let is_connected = process.watches(election) && process.receipts_lost_until <= self.now;
            if !is_connected || self.rng.chance(self.faults.unannounced_permille) {
                continue;
            }
            let version = match self.occurs("wrong announcements", self.faults.unknown_permille) {
                true => self.draw_backup(election),
                false => written.clone(),
            };
            let version = version.map(|it| it.version).unwrap_or_default();
            let delay = self.draw_delay();
            self.schedule(
                delay,
                Event::Message(index, Message::Announced(election, version)),
            );
        }
        written
    }

    fn draw_backup(&mut self, election: usize) -> Option<Stored> {
        let states = &self.store.states[election];
        states[self.rng.below(states.len() as u64) as usize].clone()
    }

    /// Restores an earlier state of each record, unless the store is down.
    pub(super) fn restore_any(&mut self) {
        if self.now >= self.store.down_until {
            for election in 0..self.elections.len() {
                let backup = self.draw_backup(election);
                self.store.states[election].push(backup);
            }
            self.stop_for_restore();
        }
    }

    /// Restores the state that the write in [`Store::held_back`] expects. An application has just begun to lead this election.
    pub(super) fn restore_for_held_back(&mut self, election: usize) {
        let is_possible = self.phase == Phase::Faulty && self.now >= self.store.down_until;
        let held_back = self
            .store
            .held_back
            .take_if(|it| is_possible && it.election == election);
        if let Some(operation) = held_back
            && let Some((expected, _)) = &operation.swap
        {
            self.store.states[election].push(expected.clone());
            self.stop_for_restore();
            self.schedule(
                self.store.down_until - self.now,
                Event::Operation(operation),
            );
        }
    }

    /// Stops the store for the longest TTL and the drift of the clocks.
    fn stop_for_restore(&mut self) {
        self.store.down_until = self.disturb(self.faults.ttl_max_ms() * MS * 103 / 100);
        self.count("restores");
    }
}
