//! The part of a replica that does not depend on how its log is stored: the replicated state, and the requests that wait for it.
//!
//! The log drives a [`Group`]. It passes requests to it, begins and ends its terms as leader, takes its next entry and its next
//! round of reads, and gives it the committed entries to apply. The group puts its responses, events and snapshots into `out`.
//!
//! - `requests.rs` accepts requests; `leader.rs` produces entries; `apply.rs` applies them
//! - `replicated_state.rs`: the state that all replicas share, a pure function of the log; `dedupe.rs`, `keys.rs`: its stored
//!   responses
//! - `pending.rs`, `wait_queues.rs`, `reads.rs`, `watches.rs`: waiting requests
//! - `entry.rs`: the payload of an entry; `log_time.rs`, `time_offset.rs`: its time; `levels.rs`: machine levels; `reports.rs`: the other members
//! - `memory.rs`, `space.rs`: the limits of memory and disks; `values.rs`: the data outside the rows
//! - `snapshot.rs`: creates and restores snapshots; `restore.rs`: the first state of a cluster that is restored from another one

mod apply;
mod dedupe;
mod entry;
#[cfg(test)]
pub(super) mod fixtures;
mod full_keys;
mod keys;
mod leader;
mod levels;
mod log_time;
mod memory;
mod pending;
mod reads;
mod replicated_state;
mod reports;
mod requests;
mod restore;
#[cfg(test)]
mod rounds;
mod snapshot;
mod space;
mod time_offset;
mod unloaded;
mod values;
mod wait_queues;
mod watches;

pub use dedupe::{KEY_KEPT_MS, STREAM_IDLE_MS};
pub use entry::Control;
pub(crate) use levels::LEVEL_FIRST;
pub(super) use levels::OUTDATED;
pub(super) use requests::{ForLog, busy};
#[cfg(test)]
pub(super) use snapshot::SLICES_UNWRITTEN_MAX;
pub use snapshot::{RestoredState, SnapshotRestore};
pub use space::{Space, SpaceReport};
pub(crate) use time_offset::LogTimeOffset;
pub use unloaded::{Unloaded, Withheld};
pub use values::Medium;

use super::config::Config;
use super::members::Members;
use super::output::{Output, Status};
use crate::lease::LoopClock;
use crate::machine::StateMachine;
use crate::metrics::{Distribution, Scrape, catalog};
use crate::types::{ClockReading, LogIndex, LogTime, MonoInstant, NodeId, Term};
use leader::LeaderTerm;
use pending::ProposalQueue;
use reads::Reads;
use replicated_state::{Outcome, ReplicatedState};
use reports::PeerReports;
use snapshot::Snapshots;
use std::fmt;
use std::time::Duration;
use values::Storage;
use wait_queues::WaitQueues;
use watches::Watches;

/// The replicated state of one group, and its requests. The log keeps the visible fields current.
pub struct Group<M: StateMachine> {
    pub(super) config: Config,
    /// The members whose clocks, machine levels, memory and disks limit the leader.
    pub(super) members: Members,
    pub(super) reports: PeerReports,
    /// The last reading of a store's clock in milliseconds, and when it arrived. It replaces the clocks of the members.
    pub(super) store_clock: Option<(MonoInstant, u64)>,
    /// The known leader, which can be this node. It accepts requests from its election on, and serves them in its term.
    pub(super) leader: Option<NodeId>,
    /// The memory that the next snapshot would free in the log, in bytes.
    pub(super) log_bytes: u64,
    pub(super) disk_nearly_full: bool,
    /// The clock for the timers of leases and writes. It pauses while the event loop is stalled, and is unrelated to the log time.
    pub(super) loop_clock: LoopClock,
    pub(super) out: Vec<Output<M>>,
    pub(super) halted: bool,
    /// The age up to which a report shows that its member is active.
    contact_max: Duration,
    state: ReplicatedState<M>,
    pending: ProposalQueue<M::Command>,
    wait_queues: WaitQueues<M::Command>,
    watches: Watches<M::Query>,
    reads: Reads<M>,
    /// The state of the term, which exists while this node leads and has applied its opening entry.
    leader_term: Option<LeaderTerm<M>>,
    /// The machine level whose activation this leader has proposed, or zero.
    pending_level: u16,
    snapshots: Snapshots,
    storage: Storage<M>,
    /// The sizes of the applied entries, for metrics.
    entry_bytes: Distribution,
    entry_operations: Distribution,
    /// A buffer that is reused for the outcomes of each entry. It is empty between entries.
    outcomes: Vec<Outcome<M>>,
}

impl<M: StateMachine> fmt::Debug for Group<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Group")
            .field("node", &self.config.node)
            .field("applied", &self.state.index)
            .finish_non_exhaustive()
    }
}

impl<M: StateMachine> Group<M> {
    /// Creates a group with the state of a stored snapshot, or with the empty state. Fails if this version cannot continue it.
    pub(super) fn new(
        config: Config,
        members: Members,
        snapshot: Option<RestoredState<M>>,
        contact_max: Duration,
        now: ClockReading,
    ) -> Result<Self, String> {
        let (stored, state) = match snapshot {
            Some(RestoredState { meta, state }) => (Some(meta), state),
            None => (None, ReplicatedState::new()),
        };
        let known = config.level.unwrap_or(M::LEVEL);
        if state.level > known {
            return Err(format!(
                "the state is at machine level {} and this version knows {known}; run the version that wrote it or a newer one",
                state.level
            ));
        }
        Ok(Self {
            reads: Reads::new(config.node, config.boot_nonce),
            config,
            members,
            reports: PeerReports::new(),
            store_clock: None,
            leader: None,
            log_bytes: 0,
            disk_nearly_full: false,
            loop_clock: LoopClock::new(now.mono),
            out: Vec::new(),
            halted: false,
            contact_max,
            state,
            pending: ProposalQueue::default(),
            wait_queues: WaitQueues::default(),
            watches: Watches::default(),
            leader_term: None,
            pending_level: 0,
            snapshots: Snapshots::new(stored),
            storage: Storage::default(),
            entry_bytes: Distribution::new(catalog::ENTRY_BYTES),
            entry_operations: Distribution::new(catalog::ENTRY_OPERATIONS),
            outcomes: Vec::new(),
        })
    }

    /// Returns the state machine. Reads of this state are not linearizable.
    pub fn machine(&self) -> &M {
        &self.state.machine
    }

    /// Returns the last applied index and the hash of the replicated state after it.
    pub fn state_hash(&self) -> (LogIndex, u64) {
        self.state.hash()
    }

    /// Returns the leader state and the current log time if this node leads.
    pub fn leading(&self, now: ClockReading) -> Option<(&M::LeaderState, LogTime)> {
        Some((&self.leader_term.as_ref()?.leader_state, self.log_time(now)))
    }

    pub(super) fn applied(&self) -> LogIndex {
        self.state.index
    }

    pub(super) fn applied_term(&self) -> Term {
        self.state.term
    }

    /// Returns this replica's hash at the index of the leader's last check.
    pub(super) fn checked_hash(&self) -> Option<(LogIndex, u64)> {
        self.state.checked
    }

    /// Whether this node leads, and serves requests.
    pub(super) fn serves(&self) -> bool {
        self.leader_term.is_some() && self.level_for_new_entries() > 0 && !self.is_outdated()
    }

    /// Returns the fields of the status that the group knows.
    pub(super) fn status(&self) -> Status {
        Status {
            leader: self.leader,
            applied: self.state.index,
            level: self.state.level,
            disk_nearly_full: self.disk_nearly_full,
            ..Status::default()
        }
    }

    /// Adds the metrics of the applied entries.
    pub(super) fn add_metrics(&self, scrape: &mut Scrape) {
        scrape.add("quorate_raft_applied_index", &[], self.state.index.0 as f64);
        scrape.observe("quorate_raft_entry_bytes", &[], &self.entry_bytes);
        scrape.observe("quorate_raft_entry_operations", &[], &self.entry_operations);
    }

    /// Returns the time at which the group next has work without a new input.
    pub(super) fn next_wake(&self, now: ClockReading) -> Option<MonoInstant> {
        let leader_term = self.leader_term.as_ref();
        [
            self.wait_queues.next_deadline(),
            self.watches.next_deadline(),
            self.next_slice(),
            leader_term.and_then(|leader_term| self.next_leader_wake(leader_term, now)),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Stops the replica permanently. `Output::Fatal` with this reason is its last output.
    pub(super) fn halt(&mut self, reason: String) {
        if !self.halted {
            self.halted = true;
            self.out.push(Output::Fatal(reason));
        }
    }

    fn is_leader(&self) -> bool {
        self.leader == Some(self.config.node)
    }
}
