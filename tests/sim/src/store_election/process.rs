//! A process: the production rules with their clocks, in the place of `leader-election/src/store/driver.rs`.

use super::application::Caller;
use super::faults::{Faults, Rate};
use super::store::Operation;
use super::{Event, MS, Phase, Rng, Time, World};
use quorate_core::error::Error;
use quorate_core::lease::record::Stored;
use quorate_core::types::{ClockReading, MonoInstant, Name};
use quorate_leader_election::store::rules::{Elections, Input, Output, Request};
use quorate_leader_election::{Change, ChangeKind};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The true wall time at which a run begins.
const WALL_BEGIN_MS: u64 = 1_800_000_000_000;

#[derive(Debug)]
pub(super) enum Message {
    Request(Caller, Request, Duration),
    /// The result or the timeout of the operation with this number. The first one counts.
    Finished(u64, Result<Option<Stored>, Error>),
    Announced(usize, Arc<str>),
    /// The timer that was set to this time.
    Tick(MonoInstant),
}

/// The state of one election, as the outputs of a process show it.
#[derive(Clone, Copy, Default)]
struct Followed {
    in_flight: Option<u64>,
    is_watched: bool,
    /// The revision of the last change.
    changed: u64,
    has_leader: bool,
}

pub(super) struct Process {
    rules: Elections,
    /// The number by which it recognizes its writes.
    pub(super) id: u64,
    rate: Rate,
    pub(super) wall_error_ms: i64,
    pub(super) paused_until: Time,
    pub(super) sends_lost_until: Time,
    pub(super) receipts_lost_until: Time,
    pub(super) writes_rejected_until: Time,
    pub(super) reads_rejected_until: Time,
    due: Option<MonoInstant>,
    callers: BTreeMap<u64, Caller>,
    elections: Vec<Followed>,
}

fn read_clocks(rate: Rate, wall_error_ms: i64, now: Time) -> ClockReading {
    ClockReading {
        mono: MonoInstant(rate.measure(now)),
        wall_ms: (WALL_BEGIN_MS + now / MS).saturating_add_signed(wall_error_ms),
    }
}

impl Process {
    /// Returns a process that starts at this time.
    pub(super) fn new(rng: &mut Rng, faults: &Faults, start: Time) -> Self {
        let (id, rate, wall_error_ms) =
            (rng.draw(), Rate::draw(rng), faults.draw_wall_error_ms(rng));
        let poll = Duration::from_millis(faults.poll_ms);
        Self {
            rules: Elections::new(read_clocks(rate, wall_error_ms, start), id, poll),
            id,
            rate,
            wall_error_ms,
            paused_until: start,
            sends_lost_until: 0,
            receipts_lost_until: 0,
            writes_rejected_until: 0,
            reads_rejected_until: 0,
            due: None,
            callers: BTreeMap::new(),
            elections: vec![Followed::default(); faults.elections],
        }
    }

    pub(super) fn watches(&self, election: usize) -> bool {
        self.elections[election].is_watched
    }

    pub(super) fn is_idle(&self) -> bool {
        self.callers.is_empty() && !self.elections.iter().any(|it| it.is_watched)
    }
}

impl World {
    pub(super) fn deliver(&mut self, index: usize, message: Message) {
        let process = &mut self.processes[index];
        if self.now < process.paused_until {
            // After a pause, the tasks of a process run in any order.
            let delay = process.paused_until - self.now + self.rng.below(MS);
            return self.schedule(delay, Event::Message(index, message));
        }
        let input = match message {
            Message::Request(caller, request, timeout) => {
                self.number += 1;
                process.callers.insert(self.number, caller);
                Input::Request {
                    id: self.number,
                    request,
                    timeout,
                }
            }
            Message::Finished(number, result) => {
                let mut elections = process.elections.iter_mut();
                let ended =
                    elections.position(|it| it.in_flight.take_if(|it| *it == number).is_some());
                let Some(election) = ended else { return };
                let election = self.elections[election].clone();
                Input::Finished { election, result }
            }
            Message::Announced(election, version) => {
                let election = self.elections[election].clone();
                Input::Announced { election, version }
            }
            Message::Tick(due) if process.due == Some(due) => Input::Tick,
            Message::Tick(_) => return,
        };
        self.step(index, input);
    }

    fn step(&mut self, index: usize, input: Input) {
        let process = &mut self.processes[index];
        let rate = process.rate;
        let now = read_clocks(rate, process.wall_error_ms, self.now);
        let (outputs, due) = process.rules.step(now, input);
        let known = std::mem::replace(&mut process.due, due);
        match due {
            Some(due) if due <= now.mono => self.violate("P11", "a tick is due in the past"),
            Some(due) if known != Some(due) => {
                let delay = rate.span(due.0.into()) - self.now;
                self.schedule(delay, Event::Message(index, Message::Tick(due)));
            }
            _ => {}
        }
        for output in outputs {
            self.perform(index, output);
        }
    }

    fn perform(&mut self, index: usize, output: Output) {
        match output {
            Output::Send {
                election,
                swap,
                timeout,
            } => {
                let (election, number) = (self.index_of(&election), self.next_number());
                let process = &mut self.processes[index];
                let timeout = process.rate.span(timeout.as_nanos());
                if process.elections[election]
                    .in_flight
                    .replace(number)
                    .is_some()
                {
                    self.violate("P4", "an election has two operations in flight");
                }
                if self.phase == Phase::Steady
                    && swap.is_some()
                    && self.holder(election) != Some(index)
                {
                    self.violate("P11", "a follower writes while the holder renews");
                }
                let timed_out = Message::Finished(number, Err(Error::no_quorum("timed out")));
                self.schedule(timeout, Event::Message(index, timed_out));
                let deadline = self.now + timeout;
                self.send(Operation {
                    process: index,
                    number,
                    election,
                    swap,
                    deadline,
                });
            }
            Output::Watch(election, is_watched) => {
                let election = self.index_of(&election);
                self.processes[index].elections[election].is_watched = is_watched;
            }
            Output::Respond(id, result) => {
                match (self.processes[index].callers.remove(&id), result) {
                    (None, _) => self.violate("P2", "a request has two responses"),
                    (Some(caller), Ok(response)) => {
                        let delay = self.draw_delay();
                        self.schedule(delay, Event::Response(caller, response));
                    }
                    // An application learns nothing from an error that its next renewal does not show.
                    (Some(_), Err(_)) => self.count("failed requests"),
                }
            }
            Output::Change(change) => self.publish(index, &change),
        }
    }

    /// Checks that a change continues those before it, and wakes the application that it elects.
    fn publish(&mut self, index: usize, change: &Change) {
        let election = self.index_of(&change.election);
        let known = &mut self.processes[index].elections[election];
        let (before, after) = match change.what {
            ChangeKind::Elected => (false, true),
            ChangeKind::Ended => (true, false),
            _ => (known.has_leader, known.has_leader),
        };
        let continues = (change.previous, before, after)
            == (known.changed, known.has_leader, change.leader.is_some());
        known.has_leader = after;
        known.changed = if change.what == ChangeKind::Removed {
            0
        } else {
            change.revision
        };
        if !continues || change.revision <= change.previous {
            self.violate("P2", &format!("{change:?} does not continue the history"));
        }
        if let (ChangeKind::Elected, Some(leader)) = (change.what, &change.leader) {
            let mut applications = self.applications.iter();
            if let Some(elected) =
                applications.position(|it| it.process == index && it.id == leader.candidate)
            {
                let delay = self.draw_delay();
                self.schedule(delay, Event::Elected(elected));
            }
        }
    }

    pub(super) fn index_of(&self, election: &Name) -> usize {
        let index = self.elections.iter().position(|it| it == election);
        index.expect("a process names only the elections of its requests")
    }
}
