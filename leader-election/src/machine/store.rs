//! The tables of the state machine, the history of changes, and `update_election`, the only function that changes an election.
//!
//! Each change gets a number, its *revision*. To *reconcile* an election means to apply whatever is due, such as the election
//! of a leader. A session that *leaves an election for good* can never campaign there again with the same candidate ID.

use super::election::{Election, IndexedFields};
use super::planted::{self, Bug};
use super::statistics::{Activity, Tally};
use super::types::{Change, ChangeKind, Event, SessionId, limits};
use quorate_core::error::{Code, Error};
use quorate_core::hash;
use quorate_core::lease::LeaseParams;
use quorate_core::machine::ApplyContext;
use quorate_core::table::Table;
use quorate_core::types::{FencingToken, LogTime, Name, Principal};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The approximate memory of a row with everything that is derived from it, in bytes. Measured, and rounded up.
const ELECTION_MEMORY: usize = 512;
const CANDIDACY_MEMORY: usize = 512;
const SESSION_MEMORY: usize = 512;
const CHANGE_MEMORY: usize = 512;

/// The context in which a log entry is applied.
pub(super) type Ctx<'a> = ApplyContext<'a, Event>;

/// Limits of the state. They are constants of this machine level. Tests lower them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    pub(super) elections: usize,
    pub(super) sessions: usize,
    pub(super) candidacies: usize,
    pub(super) per_election: usize,
    pub(super) per_session: usize,
    pub(super) history: usize,
    /// The number of due elections that one entry reconciles. Each takes a few microseconds.
    pub(super) due_per_entry: usize,
}

impl Default for Bounds {
    fn default() -> Self {
        Self {
            elections: limits::ELECTIONS_MAX,
            sessions: limits::SESSIONS_MAX,
            candidacies: limits::CANDIDACIES_MAX,
            per_election: limits::CANDIDATES_PER_ELECTION_MAX,
            per_session: limits::CANDIDACIES_PER_SESSION_MAX,
            history: limits::HISTORY_MAX,
            due_per_entry: 1_000,
        }
    }
}

/// The state of one session. Its ID is the key of this row in the table of sessions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Session {
    pub(super) terms: LeaseParams,
    /// See `RenewedSession::last_loss_revision`.
    pub(super) last_loss_revision: u64,
    /// The elections that it has left for good, each with the ID of the candidate.
    pub(super) left: BTreeSet<(Name, Name)>,
    /// The client in the roles file that has opened it. The API checks it, because anyone can guess a session ID.
    pub(super) owner: Option<Principal>,
}

/// The part of the state that is not in a table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Header {
    /// The last revision; 0 before the first change.
    pub(super) revision: u64,
    /// A digest of all changes so far.
    pub(super) mix: u64,
    /// The revision that precedes the first change: 0, or that of the restore from a backup.
    pub(super) start: u64,
    #[cfg(feature = "next-level")]
    pub(super) next_level: quorate_core::next_level::Row,
}

/// The replicated elections. See `docs/leases.md` for the lease rule and `docs/promises.md` for the tests that check it.
#[derive(Debug, Default)]
pub struct ElectionStateMachine {
    pub(super) bounds: Bounds,
    /// Whether a store elects the leaders. See `mirror`.
    pub(super) is_mirror: bool,

    // Stored in snapshots.
    pub(super) header: Header,
    pub(super) elections: Table<Name, Election>,
    pub(super) sessions: Table<SessionId, Session>,
    pub(super) history: Table<u64, Arc<Change>>,

    // Derived from the tables.
    pub(super) index: Index,
    /// The candidacies of each session: election and candidate.
    pub(super) candidacies: BTreeMap<SessionId, BTreeSet<(Name, Name)>>,
    /// The total number of entries in `Session::left`. They count toward the limit on candidacies.
    pub(super) left: usize,

    pub(super) tally: Tally,
    /// The header and the digest of a snapshot that is being written or restored.
    pub(super) snapshot: Option<(Header, u64)>,
}

/// Indexes and totals that are derived from the rows of the elections.
#[derive(Debug, Default)]
pub(super) struct Index {
    /// The elections that will change without a command, by the time of that change.
    pub(super) timers: BTreeSet<(LogTime, Name)>,
    /// The elections whose leadership is being revoked, by its fencing token.
    pub(super) revoking: BTreeMap<FencingToken, Name>,
    /// Number of candidates in all elections.
    pub(super) candidates: usize,
    /// Size of their metadata in bytes.
    pub(super) metadata: usize,
}

impl Index {
    pub(super) fn update(&mut self, name: &Name, before: IndexedFields, after: IndexedFields) {
        if let Some(due) = before.next_change_at {
            self.timers.remove(&(due, name.clone()));
        }
        self.timers
            .extend(after.next_change_at.map(|due| (due, name.clone())));
        if let Some(token) = before.revoking_token {
            self.revoking.remove(&token);
        }
        let revoked = after.revoking_token.map(|token| (token, name.clone()));
        self.revoking.extend(revoked);
        self.candidates = self.candidates + after.candidate_count - before.candidate_count;
        self.metadata = self.metadata + after.metadata_bytes - before.metadata_bytes;
    }
}

impl ElectionStateMachine {
    /// Returns the row of an election that must exist.
    pub(super) fn existing_election(&self, election: &Name) -> Result<&Election, Error> {
        self.elections.get(election).ok_or_else(|| {
            Error::not_found(format!(
                "there is no election {election}; it is created by its first candidate or when it is configured"
            ))
        })
    }

    /// Returns the row of a session that must be open.
    pub(super) fn session(&self, session: SessionId) -> Result<&Session, Error> {
        self.sessions.get(&session).ok_or_else(|| {
            let detail = format!(
                "session {session} has expired or never existed; stop acting as leader, open a new session and campaign again"
            );
            Error::new(Code::SessionExpired, detail)
        })
    }

    /// Returns the number of current candidacies of a session.
    pub(super) fn candidacies(&self, session: SessionId) -> usize {
        self.candidacies.get(&session).map_or(0, BTreeSet::len)
    }

    /// Checks whether an election exists or can be created.
    pub(super) fn check_room_for_election(&self, election: &Name) -> Result<(), Error> {
        let all = self.elections.len();
        if all < self.bounds.elections || self.elections.contains_key(election) {
            return Ok(());
        }
        let detail = format!(
            "there are {all} elections, which is the limit; leave those that are no longer used, and remove their settings"
        );
        Err(Error::new(Code::OverQuota, detail))
    }

    /// Changes an election, and then the data that is derived from its row. Creates the election first if it does not
    /// exist, and removes it if it is idle afterwards.
    pub(super) fn update_election<T>(
        &mut self,
        ctx: &mut Ctx<'_>,
        name: &Name,
        change: impl FnOnce(&mut Election, &mut Step<'_, '_>) -> T,
    ) -> T {
        if !self.elections.contains_key(name) {
            self.elections.insert(name.clone(), Election::default());
        }
        let row = self
            .elections
            .get_mut(name)
            .expect("it is there, or has just been created");
        let before = row.indexed_fields();
        let mut step = Step {
            ctx,
            name,
            elects: !self.is_mirror,
            header: &mut self.header,
            history: &mut self.history,
            history_max: self.bounds.history,
            sessions: &mut self.sessions,
            tally: &mut self.tally,
        };
        let result = change(row, &mut step);
        self.index.update(name, before, row.indexed_fields());
        if row.is_idle() {
            step.record(row, ChangeKind::Removed, None, |_| {});
            self.elections.remove(name);
        }
        result
    }

    /// Reconciles an election, if it still exists.
    pub(super) fn reconcile(&mut self, ctx: &mut Ctx<'_>, election: &Name) {
        if self.elections.contains_key(election) {
            self.update_election(ctx, election, Election::reconcile);
        }
    }

    /// Reconciles due elections, at most `bounds.due_per_entry` of them.
    pub(super) fn advance_timers(&mut self, ctx: &mut Ctx<'_>) {
        for _ in 0..self.bounds.due_per_entry {
            match self.index.timers.first().cloned() {
                Some((due, election)) if due <= ctx.time => self.reconcile(ctx, &election),
                _ => return,
            }
        }
    }

    /// Gives all elections a revision above those of the old cluster, after a backup was restored. The history starts again,
    /// because it lacks the changes after the backup.
    pub(super) fn restart_history(&mut self, ctx: &mut Ctx<'_>) {
        let revision = ctx.next_token().0;
        (self.header.revision, self.header.start) = (revision, revision);
        self.history = Table::default();
        for name in Vec::from_iter(self.elections.iter().map(|(name, _)| name.clone())) {
            self.update_election(ctx, &name, |row, _| row.changed = revision);
        }
    }

    /// Returns the approximate memory of the state in bytes.
    pub(super) fn memory(&self) -> usize {
        self.elections.len() * ELECTION_MEMORY
            + (self.index.candidates + self.left) * CANDIDACY_MEMORY
            + self.index.metadata
            + self.sessions.len() * SESSION_MEMORY
            + self.history.len() * CHANGE_MEMORY
    }

    /// Returns a digest, by which replicas detect that their states differ.
    pub(super) fn state_digest(&self) -> u64 {
        [
            self.elections.len() as u64,
            self.sessions.len() as u64,
            self.index.candidates as u64,
            self.left as u64,
            self.history.len() as u64,
            self.header.revision,
            self.header.mix,
            self.index.revoking.len() as u64,
            self.index.timers.len() as u64,
        ]
        .into_iter()
        .fold(0, hash::fold)
    }
}

/// The context in which a row changes: the time, the fencing tokens, and the history.
pub(super) struct Step<'a, 'c> {
    ctx: &'a mut Ctx<'c>,
    name: &'a Name,
    /// Whether a vacant election gets a leader.
    pub(super) elects: bool,
    header: &'a mut Header,
    history: &'a mut Table<u64, Arc<Change>>,
    history_max: usize,
    sessions: &'a mut Table<SessionId, Session>,
    tally: &'a mut Tally,
}

impl Step<'_, '_> {
    pub(super) fn now(&self) -> LogTime {
        self.ctx.time
    }

    /// Counts an event of the election, for metrics.
    pub(super) fn count(&mut self, count: impl Fn(&mut Activity)) {
        self.tally.count(self.name, self.ctx.time, count);
    }

    /// Returns the fencing token of a new leadership.
    pub(super) fn next_token(&mut self) -> FencingToken {
        if planted::is_active(Bug::TokenPassedOn) {
            let mut last = self.history.iter().rev();
            if let Some(old) = last.find_map(|(_, change)| change.ended) {
                return old;
            }
        }
        self.ctx.next_token()
    }

    /// Gives a change a revision, adds it to the history, and sends it to observers. Returns its revision.
    /// `about` is the candidate that it concerns.
    pub(super) fn record(
        &mut self,
        row: &mut Election,
        what: ChangeKind,
        about: Option<&Name>,
        fill: impl FnOnce(&mut Change),
    ) -> u64 {
        // All numbers come from one counter, so none is ever used again, even after the state was restored.
        let revision = self.ctx.next_token().0;
        self.header.revision = revision;
        let mut change = Change {
            revision,
            previous: std::mem::replace(&mut row.changed, revision),
            time: self.ctx.time,
            election: self.name.clone(),
            what,
            candidate: about.cloned(),
            cause: None,
            operator: None,
            ended: None,
            locked_until: None,
            leader: row.leader.clone(),
        };
        fill(&mut change);
        let token = row.leader.as_ref().map_or(0, |leader| leader.token.0);
        for part in [revision, token, self.ctx.time.0] {
            self.header.mix = hash::fold(self.header.mix, part);
        }
        let change = Arc::new(change);
        self.history.insert(revision, Arc::clone(&change));
        while self.history.len() > self.history_max {
            let first = self.history.iter().next().map(|(first, _)| *first);
            first.and_then(|first| self.history.remove(&first));
        }
        if !(planted::is_active(Bug::ChangeDropped) && revision.is_multiple_of(7)) {
            self.ctx.events.push(Event::Change(change));
        }
        revision
    }

    /// Records that a leadership of this session was revoked, or ended without a request of its holder, at this revision.
    pub(super) fn record_loss(&mut self, session: Option<SessionId>, revision: u64) {
        if let Some(row) = session.and_then(|session| self.sessions.get_mut(&session)) {
            row.last_loss_revision = revision;
        }
    }
}
