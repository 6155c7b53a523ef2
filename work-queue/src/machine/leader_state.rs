//! State that only the leader has: the timers of leases, sessions and temporary queues, the progress of attempts, and the
//! schedules that are due. The next leader starts all timers again.
//!
//! The leader follows the lease rule of `quorate_core::lease`. The timer of a lease starts when the lease is granted. An
//! acknowledged renewal restarts it from the time at which that renewal was received. No renewal is acknowledged after the end of
//! the lease was proposed or the lease was revoked. A revoked lease ends one full duration after its revocation.
//!
//! The leader also revokes the lease of a *stalled* job, whose progress has not changed for `stall_ms`.
//!
//! A lease is *unclaimed* if the response that granted it was lost, so that the worker's heartbeats do not list it. The leader
//! ends such a lease after two heartbeats that were sent after the request for work. It recognizes them by their numbers, because
//! a delayed or repeated heartbeat proves nothing. If the heartbeats have no numbers, the lease ends when it expires. In both
//! cases, it does not count as a failed attempt or a lost lease.
//!
//! A new leader does not know which numbers the previous one has seen, and takes a delayed heartbeat for a new one. A worker must
//! therefore never use a lease if two heartbeats that omit it may still arrive.

use super::planted::{self, Bug};
use super::queues::temporary::QueueTimers;
use super::state::damage::Copies;
use super::state::execution::Grant;
use super::state::rows::Job;
use super::state::store::QueueStateMachine;
use super::types::{
    AttemptOutcome, Command, Event, ExpireCause, LeaseId, Progress, Renewal, Renewed, Reply,
    RevokeCause, SESSION_IDLE_MS, SessionId,
};
use quorate_core::error::Error;
use quorate_core::lease::{LEASES_KEPT, LeaseParams, LeaseTimers};
use quorate_core::machine::LeaderState;
use quorate_core::table::{LookupMap, SortedSet};
use quorate_core::types::{MonoInstant, Name};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of leases, sessions or queues in one command. A log entry that ends them takes a few milliseconds to apply.
pub(super) const DUE_MAX: usize = 1_000;

/// Maximum number of schedules whose ticks are computed at a time. This takes a few milliseconds.
const TICKS_MAX: usize = 100;

/// Number of consecutive heartbeats that must omit a lease before it counts as unclaimed.
const UNLISTED_MAX: u32 = 2;

/// Returns the parameters of a timer that needs no margin for clock drift, because no other host measures the same interval.
pub(super) fn local(ms: u64) -> LeaseParams {
    LeaseParams {
        lease_ms: ms,
        drift_permille: 0,
    }
}

/// The state of the queue that only the leader has.
#[derive(Debug, Default)]
pub struct QueueLeaderState {
    leases: LeaseTimers<LeaseId>,
    /// Stall timers of leases.
    stalls: LeaseTimers<LeaseId>,
    sessions: LeaseTimers<SessionId>,
    queues: QueueTimers,
    watched: LookupMap<LeaseId, Watch, LEASES_KEPT>,
    /// Unclaimed leases whose end has yet to be proposed.
    unclaimed: BTreeSet<LeaseId>,
    copies: Copies,
    /// The number of the last heartbeat of each session that numbers its heartbeats.
    numbers: BTreeMap<SessionId, u64>,
    /// Schedules whose next tick is to be proposed.
    schedules: BTreeSet<Name>,
    /// Whether a tick was proposed in this term. Only planted bugs depend on it.
    has_ticked: bool,
}

/// The leader's state of a live lease.
#[derive(Debug)]
struct Watch {
    grant: Grant,
    /// When the grant was applied on this replica, or when this leader term began.
    since: MonoInstant,
    /// Number of consecutive numbered heartbeats that did not list the lease. `missed` also includes those without a number.
    missed_numbered: u32,
    missed: u32,
    stall_ms: u64,
    progress: Option<Progress>,
    /// Number of the heartbeat that reported `progress`.
    reported: u64,
}

impl QueueLeaderState {
    /// Returns the progress that the worker last reported for this lease.
    pub fn progress(&self, lease: LeaseId) -> Option<&Progress> {
        self.watched.get(&lease)?.progress.as_ref()
    }

    /// Updates the timers of a lease that was granted, extended, revoked or ended.
    fn watch(&mut self, machine: &QueueStateMachine, lease: LeaseId, now: MonoInstant) {
        let job = machine.live_job(lease);
        let Some((job, grant)) = job.and_then(|job| Some((job, *job.grant(lease)?))) else {
            self.leases.stop(lease);
            self.stalls.stop(lease);
            self.unclaimed.remove(&lease);
            self.watched.remove(&lease);
            self.copies.forget(lease);
            return;
        };
        let stall_ms = machine.queue(job.queue).settings.stall_ms;
        let known = self.watched.remove(&lease);
        let is_revoked = |grant: &Grant| grant.revoking.is_some();
        if known.as_ref().is_none_or(|known| !is_revoked(&known.grant)) {
            let early = planted::is_active(Bug::ExpiryTooEarly) && known.is_none();
            let lease_ms = if early {
                grant.lease_ms / 2
            } else {
                grant.lease_ms
            };
            self.leases.start(lease, LeaseParams::new(lease_ms), now);
        }
        if is_revoked(&grant) || stall_ms == 0 {
            self.stalls.stop(lease);
        } else if known.is_none() {
            self.stalls.start(lease, local(stall_ms), now);
        }
        self.unclaimed.remove(&lease);
        self.sessions
            .start(grant.session, local(SESSION_IDLE_MS), now);
        let watch = Watch {
            grant,
            since: known.as_ref().map_or(now, |known| known.since),
            missed_numbered: 0,
            missed: 0,
            stall_ms,
            reported: known.as_ref().map_or(0, |known| known.reported),
            progress: known.and_then(|known| known.progress),
        };
        self.watched.insert(lease, watch);
    }

    /// Stores a progress report. A change restarts the stall timer. A delayed copy of an older heartbeat changes nothing.
    fn report(&mut self, lease: LeaseId, number: u64, progress: Progress, receipt: MonoInstant) {
        let Some(watch) = self.watched.get_mut(&lease) else {
            return;
        };
        if number != 0 && number < watch.reported {
            return;
        }
        watch.reported = watch.reported.max(number);
        let old = watch.progress.as_ref();
        let is_new = old.is_none_or(|old| !is_same(old, &progress));
        watch.progress = Some(progress);
        if is_new && self.stalls.end_of(lease).is_some() {
            self.stalls.start(lease, local(watch.stall_ms), receipt);
        }
    }

    /// Records the number of a heartbeat. Returns whether the heartbeat shows which leases its worker knows, which a progress
    /// report and a delayed or repeated heartbeat do not.
    fn accept_listing(&mut self, renewal: &Renewal) -> bool {
        if renewal.progress_only || renewal.number == 0 {
            return !renewal.progress_only;
        }
        let last = self.numbers.entry(renewal.session).or_default();
        let is_new = renewal.number > *last;
        *last = renewal.number.max(*last);
        is_new
    }

    /// Records that the heartbeat with this number does not list a lease of its session.
    fn note_unlisted(&mut self, lease: LeaseId, number: u64, receipt: MonoInstant) {
        let watch = self.watched.get_mut(&lease);
        let Some(watch) = watch.filter(|watch| watch.since <= receipt) else {
            return;
        };
        watch.missed = watch.missed.saturating_add(1);
        if number > watch.grant.heartbeat {
            watch.missed_numbered = watch.missed_numbered.saturating_add(1);
        }
        if watch.missed_numbered >= UNLISTED_MAX && watch.grant.revoking.is_none() {
            self.leases.end_proposed(lease);
            self.unclaimed.insert(lease);
        }
    }
}

/// Whether two reports are equal. NaN is equal to itself, so that a worker that reports it makes no progress.
fn is_same(a: &Progress, b: &Progress) -> bool {
    a.done.to_bits() == b.done.to_bits()
        && a.total.to_bits() == b.total.to_bits()
        && a.unit == b.unit
        && a.message == b.message
}

/// Returns the session of a renewal. A progress report may omit the session. Its lease, whose ID only the holder knows, then
/// identifies the session.
fn sender(machine: &QueueStateMachine, renewal: &Renewal) -> SessionId {
    match renewal.leases.as_slice() {
        [lease] if renewal.session == SessionId::NONE && renewal.progress_only => {
            let grant = machine.live_grant(*lease);
            grant.map_or(SessionId::NONE, |grant| grant.session)
        }
        _ => renewal.session,
    }
}

/// Returns the leases that a renewal lists, in order and without duplicates.
fn listed(renewal: &Renewal) -> Vec<LeaseId> {
    let mut leases = renewal.leases.clone();
    leases.sort_unstable();
    leases.dedup();
    leases
}

/// Returns a function that tests whether a lease is among `sorted`. It must be called with ascending leases, and then needs only
/// one pass for all of them.
fn contains_in_order(sorted: impl Iterator<Item = LeaseId>) -> impl FnMut(LeaseId) -> bool {
    let mut rest = sorted.peekable();
    move |lease| {
        while rest.next_if(|other| *other < lease).is_some() {}
        rest.peek() == Some(&lease)
    }
}

/// Whether the job of this lease was cancelled.
fn is_cancelled(job: &Job, lease: LeaseId) -> bool {
    let ended = job.attempt(lease).and_then(|attempt| attempt.ended);
    match ended {
        Some((_, outcome)) => outcome == AttemptOutcome::Cancelled,
        None => job.cancel_requested(),
    }
}

impl LeaderState<QueueStateMachine> for QueueLeaderState {
    fn new(machine: &QueueStateMachine, now: MonoInstant) -> Self {
        let mut leader = Self::default();
        for (session, _) in machine.sessions.iter() {
            leader.sessions.start(*session, local(SESSION_IDLE_MS), now);
        }
        for lease in machine.holds.values().flat_map(SortedSet::iter) {
            leader.watch(machine, *lease, now);
        }
        for (_, queue) in &machine.temporaries {
            leader.queues.restart(machine, queue.0, now);
        }
        let due = machine.schedules.iter().filter(|(_, row)| row.is_due());
        leader.schedules = due.map(|(name, _)| name.clone()).collect();
        leader
    }

    fn renewal_received(
        &mut self,
        machine: &QueueStateMachine,
        renewal: &Renewal,
        receipt: MonoInstant,
    ) {
        let sender = sender(machine, renewal);
        if machine.sessions.contains_key(&sender) {
            self.sessions.start(sender, local(SESSION_IDLE_MS), receipt);
        }
        let mut is_held = contains_in_order(machine.held_by(sender));
        for lease in listed(renewal).into_iter().filter(|lease| is_held(*lease)) {
            self.leases.renewal_received(lease);
        }
    }

    fn renewal_confirmed(
        &mut self,
        machine: &QueueStateMachine,
        renewal: Renewal,
        receipt: MonoInstant,
    ) -> Result<Renewed, Error> {
        let sender = sender(machine, &renewal);
        if !renewal.progress_only || renewal.session != SessionId::NONE {
            machine.check_session(sender)?;
        }
        let (listed, is_listing) = (listed(&renewal), self.accept_listing(&renewal));
        if is_listing {
            let mut is_listed = contains_in_order(listed.iter().copied());
            for lease in machine.held_by(sender).filter(|lease| !is_listed(*lease)) {
                self.note_unlisted(lease, renewal.number, receipt);
            }
        }
        let mut is_held = contains_in_order(machine.held_by(sender));
        let mut renewed = Renewed::default();
        for lease in listed {
            if is_held(lease)
                && let Some(watch) = self.watched.get_mut(&lease)
            {
                if is_listing {
                    (watch.missed, watch.missed_numbered) = (0, 0);
                }
                if watch.grant.revoking.is_some() {
                    self.leases.renewal_abandoned(lease);
                } else if self.leases.renewal_confirmed(lease, receipt) {
                    renewed.live.push(lease);
                    continue;
                }
            }
            renewed.ended.push(lease);
            let job = machine.leases.get(&lease);
            let job = job.and_then(|job| machine.jobs.get(job));
            if job.is_some_and(|job| is_cancelled(job, lease)) {
                renewed.cancelled.push(lease);
            }
        }
        for (lease, progress) in renewal.progress {
            let watch = self.watched.get(&lease);
            if watch.is_some_and(|watch| watch.grant.session == sender) {
                self.report(lease, renewal.number, progress, receipt);
            }
        }
        Ok(renewed)
    }

    fn event_applied(&mut self, machine: &QueueStateMachine, event: &Event, now: MonoInstant) {
        match event {
            Event::Lease(lease) => self.watch(machine, *lease, now),
            Event::Session(session) if machine.sessions.contains_key(session) => {
                self.sessions.start(*session, local(SESSION_IDLE_MS), now);
            }
            Event::Session(session) => {
                self.sessions.stop(*session);
                self.numbers.remove(session);
            }
            Event::Schedule(name) => {
                self.schedules.insert(name.clone());
            }
            Event::Temporary(queue) => self.queues.restart(machine, *queue, now),
            Event::Ready { .. } | Event::ResourcesFreed(_) => {}
        }
    }

    fn take_due_commands(
        &mut self,
        machine: &QueueStateMachine,
        now: MonoInstant,
        out: &mut Vec<Command>,
    ) {
        let mut due = self.leases.due(now, DUE_MAX);
        while due.len() < DUE_MAX
            && let Some(lease) = self.unclaimed.pop_first()
        {
            due.push(lease);
        }
        let mut expired = BTreeMap::<ExpireCause, Vec<_>>::new();
        for lease in due {
            if let Some(watch) = self.watched.get(&lease) {
                let cause = if watch.grant.revoking.is_some() {
                    ExpireCause::Revoked
                } else if watch.missed >= UNLISTED_MAX {
                    ExpireCause::Unlisted
                } else {
                    ExpireCause::Silent
                };
                let leases = expired.entry(cause).or_default();
                leases.push((lease, watch.grant.extensions));
            }
        }
        let expired = expired.into_iter();
        out.extend(expired.map(|(cause, leases)| Command::ExpireLeases { leases, cause }));

        let leases = self.stalls.due(now, DUE_MAX);
        if !leases.is_empty() {
            let cause = RevokeCause::Stalled;
            out.push(Command::RevokeLeases { leases, cause });
        }

        let mut sessions = self.sessions.due(now, DUE_MAX);
        sessions.retain(|session| {
            let is_idle = machine.held_by(*session).next().is_none();
            if !is_idle {
                self.sessions.start(*session, local(SESSION_IDLE_MS), now);
            }
            is_idle
        });
        if !sessions.is_empty() {
            out.push(Command::ForgetSessions { sessions });
        }

        out.extend(self.queues.take_due(machine, now));

        for name in std::iter::from_fn(|| self.schedules.pop_first()).take(TICKS_MAX) {
            let is_first = !std::mem::replace(&mut self.has_ticked, true);
            out.extend(
                machine
                    .schedules
                    .get(&name)
                    .and_then(|row| row.command(name, is_first)),
            );
        }
    }

    fn reply_repeated(&mut self, machine: &QueueStateMachine, reply: &mut Reply) {
        self.copies.add(machine, reply);
    }

    fn withdraw(&mut self, machine: &QueueStateMachine, command: Command) -> Option<Command> {
        self.copies.remove(machine, command)
    }

    fn next_due(&self) -> Option<MonoInstant> {
        if !self.unclaimed.is_empty() || !self.schedules.is_empty() {
            return Some(MonoInstant(0));
        }
        let leases = self.leases.next_due();
        let timers = [
            leases,
            self.stalls.next_due(),
            self.sessions.next_due(),
            self.queues.next_due(),
        ];
        timers.into_iter().flatten().min()
    }
}
