//! The rules of elections in a store, as a pure state machine. [`Elections`] consumes [`Input`]s and produces [`Output`]s, for
//! one process.
//!
//! Sessions and candidates exist only in the process, in a mirror (`machine/mirror.rs`). The store has one record for each
//! election, which names the holder. `contender` decides how the record changes, and `requests` when a request is answered.
//!
//! **One leader (P4).** A holder counts its lease from before it sends a renewal. The renewal is acknowledged only after a write that
//! began later has succeeded. A challenger waits for the duration of the lease on its own clock, from the response that first
//! showed a version, and then replaces exactly that version. So it acts after the lease of each renewal has ended, by the argument
//! of [`quorate_core::lease`]. A lease is released only after its leadership has ended in the mirror.
//!
//! **Increasing tokens (P3).** An acquisition replaces the version that contains the previous token. Its token is higher, and at
//! least that of the present time, which covers the tokens that a deletion or a restore has lost.
//!
//! **Restores.** A record that appears after it was missing, or whose token has decreased, may hide a holder. A process that notices
//! this neither acquires nor vacates it for one TTL.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod contender;
mod mirror;
pub mod planted;
mod replies;
mod requests;
#[cfg(test)]
mod tests;

pub(crate) use mirror::leadership;
pub use requests::{Request, Response};

use crate::machine::Change;
use contender::{Contender, Operation, Plan, Purpose, Wishes};
use mirror::Mirror;
use planted::Bug;
use quorate_core::error::{Code, Error, Kind};
use quorate_core::lease::LeaseParams;
use quorate_core::lease::record::{Claim, Holder, Record, Stored};
use quorate_core::types::{ClockReading, FencingToken, LogTime, MonoInstant, Name};
use replies::Replies;
use requests::Waiter;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The elections that one process uses at a time. Each has its own polls, and in Kubernetes its own connection.
pub const ELECTIONS_MAX: usize = 256;
/// The time for which a record is still followed after its last candidate or observer.
pub const FOLLOWED_FOR: Duration = Duration::from_secs(15);
/// The limits on the duration of an operation. A holder gives up after a third of its lease, so that it can try again in time.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);
const TIMEOUT_MAX: Duration = Duration::from_secs(5);

/// The beginning of the error for a store that has neither responded nor failed.
pub(super) const SILENT: &str = "the store has not responded";

/// An event in a process.
#[derive(Clone, Debug)]
pub enum Input {
    /// A request, which gets one [`Output::Respond`].
    Request {
        /// Identifies the response.
        id: u64,
        /// The request, which `crate::check` has accepted.
        request: Request,
        /// The time after which it fails.
        timeout: Duration,
    },
    /// The operation of an election has ended or timed out.
    Finished {
        /// The election.
        election: Name,
        /// The record. `None` if a read has found none, or if a write has met another version.
        result: Result<Option<Stored>, Error>,
    },
    /// The store has announced a version. Announcements may be lost, late or wrong.
    Announced {
        /// The election.
        election: Name,
        /// The version, which is empty after a deletion.
        version: Arc<str>,
    },
    /// The time that [`Elections::step`] has returned has come.
    Tick,
}

/// An action that a process must take.
#[derive(Clone, Debug)]
pub enum Output {
    /// Starts an operation, which ends with one [`Input::Finished`].
    Send {
        /// The election.
        election: Name,
        /// The expected record and its replacement, or `None` for a read.
        swap: Option<(Option<Stored>, Record)>,
        /// The time after which the operation counts as failed.
        timeout: Duration,
    },
    /// Subscribes to the announcements of an election, or ends the subscription.
    Watch(Name, bool),
    /// Answers a request.
    Respond(u64, Result<Response, Error>),
    /// Informs the observers in this process.
    Change(Arc<Change>),
}

/// The elections of one process.
#[derive(Debug)]
pub struct Elections {
    process: u64,
    poll: Duration,
    now: ClockReading,
    mirror: Mirror,
    contenders: BTreeMap<Name, Contender>,
    waiters: Vec<Waiter>,
    replies: Replies,
    /// The last number of a request or an operation.
    number: u64,
    /// The last token that this process has tried to acquire. Its sessions tell their leaderships apart by their tokens.
    token_last: FencingToken,
    out: Vec<Output>,
}

impl Elections {
    /// Returns the state of a new process. `process` is a random number, and `poll` the time between two reads of a record.
    pub fn new(now: ClockReading, process: u64, poll: Duration) -> Self {
        Self {
            process,
            poll,
            now,
            mirror: Mirror::new(now),
            contenders: BTreeMap::new(),
            waiters: Vec::new(),
            replies: Replies::default(),
            number: 0,
            token_last: FencingToken(0),
            out: Vec::new(),
        }
    }

    /// Applies an input that has arrived before `now`. Returns what to do, and when the next [`Input::Tick`] is due.
    pub fn step(&mut self, now: ClockReading, input: Input) -> (Vec<Output>, Option<MonoInstant>) {
        self.now = now;
        self.mirror.advance(now);
        match input {
            Input::Request {
                id,
                request,
                timeout,
            } => self.receive(id, request, timeout),
            Input::Finished { election, result } => self.finish(&election, result),
            Input::Announced { election, version } => {
                if let Some(contender) = self.contenders.get_mut(&election) {
                    contender.announced = Some(version);
                }
            }
            Input::Tick => {}
        }
        self.answer_waiters();
        let elections = Vec::from_iter(self.contenders.keys().cloned());
        let contenders = Vec::from_iter(elections.iter().filter_map(|it| self.contend(it)));
        let waiters = self.waiters.iter().map(|waiter| waiter.deadline);
        let due = waiters
            .chain(contenders)
            .chain(self.mirror.next_due())
            .min();
        let changes = self.mirror.take_changes().map(Output::Change);
        (changes.chain(self.out.drain(..)).collect(), due)
    }

    /// Returns whether the store responds, as far as the followed elections show it. Those that it rejects do not count.
    pub fn contact(&self, now: MonoInstant) -> Option<Result<(), Error>> {
        let mut followed = (self.contenders.values())
            .filter(|it| now < it.followed_until && it.rejection(0).is_none());
        if followed.clone().any(|it| it.is_fresh(now, self.poll)) {
            return Some(Ok(()));
        }
        let failure = followed.find_map(|it| it.failure.clone());
        failure.map(|(_, error)| Err(error))
    }

    /// Returns the error with which the store has rejected the last operation of an election, if it has.
    pub fn rejection(&self, election: &Name) -> Option<Error> {
        self.contenders.get(election)?.rejection(0).cloned()
    }

    /// Returns the elections that all candidates of this process have left, and whose records may not show that yet.
    pub(super) fn unreleased(&self) -> impl Iterator<Item = &Name> {
        let left = self.contenders.iter().filter(move |(name, it)| {
            !self.mirror.machine.has_own_candidates(name)
                && !it.is_settled(self.now.mono, &self.wishes(name, it))
        });
        left.map(|(name, _)| name)
    }

    fn next_number(&mut self) -> u64 {
        self.number += 1;
        self.number
    }

    /// Adds the contender of an election unless it exists. At the limit, it replaces the idle one that was used least recently.
    fn touch(&mut self, election: &Name) -> Result<&mut Contender, Error> {
        let now = self.now.mono;
        if self.contenders.len() >= ELECTIONS_MAX && !self.contenders.contains_key(election) {
            let is_idle = |(name, it): &(&Name, &Contender)| {
                !it.is_watched
                    && it.followed_until <= now
                    && it.in_flight.is_none()
                    && !self.waiters.iter().any(|waiter| waiter.concerns(name))
            };
            let idle = self.contenders.iter().filter(is_idle);
            let oldest = idle.min_by_key(|(_, it)| it.used).map(|it| it.0.clone());
            let oldest = oldest.ok_or_else(|| {
                let detail = format!(
                    "this process uses {ELECTIONS_MAX} elections, which is the limit with a store; leave some, or run a cluster"
                );
                Error::new(Code::OverQuota, detail).retry_after_ms(1_000)
            })?;
            self.contenders.remove(&oldest);
            self.mirror
                .reflect(&oldest, &Record::default(), self.process);
        }
        let first_revision = self.mirror.machine.revision();
        let contender = self.contenders.entry(election.clone());
        let contender = contender.or_insert_with(|| Contender::new(first_revision));
        contender.used = now;
        Ok(contender)
    }

    fn wishes(&self, election: &Name, contender: &Contender) -> Wishes {
        let (machine, time) = (&self.mirror.machine, LogTime(self.now.wall_ms));
        let own = self.mirror.own_leadership(election);
        let candidate = machine
            .next_candidate(election)
            .map(|(next, terms)| Holder {
                candidate: next.candidate.clone(),
                process: self.process,
                ttl_ms: terms.lease_ms,
                metadata: Arc::clone(&next.metadata),
                since: time,
                revoked: None,
            });
        let mut token_min = FencingToken(self.token_last.0.saturating_add(1));
        if !planted::is_active(Bug::TokenIgnoresClock) {
            token_min = token_min.max(FencingToken::at(time));
        }
        let waiters = || self.waiters.iter();
        let is_renewing = own.is_some() && waiters().any(|it| self.needs_write(it, election));
        Wishes {
            process: self.process,
            held: own.map(|(leader, _)| leader.token),
            renewal: (own.filter(|_| is_renewing)).map(|(leader, _)| Arc::clone(&leader.metadata)),
            candidate,
            token_min,
            needs_read: waiters().any(|it| it.needs_read(election, contender)),
        }
    }

    /// Starts the next operation of an election. Returns the time at which it may have another one.
    fn contend(&mut self, election: &Name) -> Option<MonoInstant> {
        let now = self.now.mono;
        let contender = self.contenders.get_mut(election)?;
        if self.mirror.machine.has_own_candidates(election) {
            contender.followed_until = now + FOLLOWED_FOR;
        }
        let is_followed = now < contender.followed_until;
        if std::mem::replace(&mut contender.is_watched, is_followed) != is_followed {
            self.out.push(Output::Watch(election.clone(), is_followed));
        }
        let contender = self.contenders.get(election)?;
        let wishes = self.wishes(election, contender);
        let (write, swap) = match contender.plan(now, self.poll, &wishes) {
            Plan::Wait(due) => return due,
            Plan::Read => (None, None),
            Plan::Write(purpose, record) => {
                if purpose == Purpose::Acquire {
                    self.token_last = record.token;
                }
                (Some(purpose), Some((contender.stored.clone(), record)))
            }
        };
        let own = self.mirror.own_leadership(election);
        let timeout = own.map_or(TIMEOUT_MAX, |(_, terms)| terms.expiry_timeout() / 3);
        let number = self.next_number();
        self.contenders.get_mut(election)?.begin(Operation {
            number,
            began: now,
            write,
        });
        self.out.push(Output::Send {
            election: election.clone(),
            swap,
            timeout: timeout.clamp(TIMEOUT_MIN, TIMEOUT_MAX),
        });
        None
    }

    fn finish(&mut self, election: &Name, result: Result<Option<Stored>, Error>) {
        let now = self.now.mono;
        let Some(contender) = self.contenders.get_mut(election) else {
            return;
        };
        let Some(operation) = contender.in_flight.take() else {
            return;
        };
        let is_rejected = matches!(&result, Err(error) if error.outcome == Kind::Rejected);
        // A holder must not miss the end of an outage that its lease could survive.
        let own = self.mirror.own_leadership(election);
        let pause_max = own.map_or(self.poll, |(_, terms)| terms.holder_validity() / 20);
        if !contender.finish(now, pause_max.min(self.poll), operation, result) {
            if is_rejected && operation.write.is_some() {
                // The candidates campaign again, and so receive the error. They would otherwise wait forever.
                contender.revocation = None;
                self.mirror.remove_followers(election);
            }
            return;
        }
        let record = contender.record().cloned().unwrap_or_default();
        self.mirror.reflect(election, &record, self.process);
        if let (Some(Purpose::Acquire), Claim::Held(holder)) = (operation.write, &record.claim) {
            // A late acquisition is released again. Its token may be older than those that a restore has lost meanwhile.
            let validity = LeaseParams::new(holder.ttl_ms).holder_validity();
            if now < operation.began + validity || planted::is_active(Bug::LateAcquisitionLeads) {
                self.mirror.begin_own(election, &record, holder);
            }
        }
    }
}
