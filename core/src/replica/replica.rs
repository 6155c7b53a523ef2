//! The struct [`Replica`], its creation from the content of the disk, and its next wake-up time.
//!
//! A *configuration* is a list of the members and their roles. The *hard state* is raft's term, vote and commit index. A
//! *ticket* is the sequence number of a write to the log. The tail of the log is *suspect* if synced entries may be missing
//! from it (see `vote_restriction.rs`).

use super::config::{Boot, Config};
use super::election::{Backoff, ELECTION_TIMEOUT, ElectionTimeout};
use super::group::{Group, RestoredState, SpaceReport};
use super::leader::Leading;
use super::members::{Members, Role};
use super::membership;
use super::output::{HardState, LogEntry, SnapshotMeta, Status};
use super::pending_writes::PendingWrites;
use super::request::RequestId;
use super::vote_restriction::VoteRestriction;
use super::window::Window;
use super::wire;
use crate::machine::StateMachine;
use crate::standalone::{NEEDS_API, REPLACE_NODE};
use crate::types::{ClockReading, LogIndex, MonoInstant, NodeId};
use raft::eraftpb::ConfState;
use raft::{RawNode, StateRole};
use std::fmt;
use std::time::Duration;

/// The limit on append messages in flight to one peer.
const APPENDS_IN_FLIGHT_MAX: usize = 16;
/// The limit on the committed bytes that are applied at a time, so that the replica can answer heartbeats in between.
const APPLY_BYTES_MAX: u64 = 1 << 20;
/// The limit on bytes that are appended but not committed. Further proposals wait.
const UNCOMMITTED_BYTES_MAX: u64 = 16 << 20;

/// One replica of one group. [`Replica::step`] accepts any number of inputs. [`Replica::turn`] then does the work and
/// returns the outputs.
pub struct Replica<M: StateMachine> {
    /// The state and the requests. Its members are the configuration that raft uses, which is that of the applied entries.
    pub(super) group: Group<M>,
    pub(super) election_timeout: ElectionTimeout,
    /// The instance of raft-rs, which owns the log in memory.
    pub(super) raw: RawNode<Window>,
    /// The newest configuration that is known to be committed. It determines which nodes may send messages.
    pub(super) newest_members: Members,
    /// The request for a membership change that this leader has proposed and not yet applied.
    pub(super) change_request: Option<RequestId>,
    pub(super) pending_writes: PendingWrites,
    /// The hard state of the last write.
    pub(super) written: HardState,
    /// The ticket of the write that contains the current term and vote.
    pub(super) term_vote_ticket: u64,
    /// The vote restriction, if synced entries may be missing at the end of the log.
    pub(super) vote_restriction: Option<VoteRestriction>,
    /// Whether the log tail is no longer suspect, but this is not recorded on disk yet.
    pub(super) clears_suspect_tail: bool,
    /// The term that this replica leads, and the index of the empty entry that raft appended at the start of that term.
    pub(super) elected: Option<(u64, u64)>,
    /// The view of the followers, which exists while the replica leads and has applied the entry in `elected`.
    pub(super) leading: Option<Leading>,
    /// The number of elections that this replica has started. It varies the election timeout from one attempt to the next.
    pub(super) campaigns: u64,
    pub(super) backoff: Backoff,
    pub(super) ticks: u64,
    /// The term of the last known leader, and the commit index in its first message. A follower reports that it can serve only
    /// after it has applied the log up to that index.
    pub(super) catch_up_target: Option<(u64, u64)>,
    /// Set while the leader's heartbeats show that this replica has lost entries that it acknowledged. The number counts such
    /// heartbeats in a row, and the replica halts at `HEARTBEATS_BEFORE_HALT`. Until then, the restriction limits its
    /// votes.
    pub(super) suspected_loss: Option<(u32, VoteRestriction)>,
    /// The index of the last entry that was dropped for lack of space, and the tick at which that first happened.
    pub(super) refused_entry: (u64, u64),
    /// The number of consecutive heartbeats whose state hash differs from that of this replica.
    pub(super) diverging_heartbeats: u32,
    /// Whether a write takes too long. The replica then starts no elections.
    pub(super) disk_stuck: bool,
    /// The followers that were already asked to take over the leadership. It is `Some` while this node must stop leading.
    pub(super) transfer: Option<Vec<NodeId>>,
    /// The restored snapshot of the leader, which is installed when raft accepts it.
    pub(super) incoming: Option<RestoredState<M>>,
    pub(super) status: Option<Status>,
    /// Committed entries that are applied before raft's next ready state is processed.
    pub(super) unapplied: Vec<raft::eraftpb::Entry>,
    /// Whether the last call of `turn` left work undone.
    pub(super) has_work_left: bool,
}

impl<M: StateMachine> fmt::Debug for Replica<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replica")
            .field("node", &self.group.config.node)
            .field("status", &self.status)
            .finish_non_exhaustive()
    }
}

impl<M: StateMachine> Replica<M> {
    /// Creates a replica from `boot` and the state of the newest snapshot in its log.
    ///
    /// # Errors
    /// The replica cannot start from the content of its disk. The text gives the reason and the remedy.
    pub fn new(
        config: Config,
        boot: Boot,
        snapshot: Option<RestoredState<M>>,
        now: ClockReading,
    ) -> Result<Self, String> {
        Self::with_election_timeout(config, boot, snapshot, now, ELECTION_TIMEOUT)
    }

    /// Like [`Replica::new`], with the shortest time without a message from the leader before an election starts.
    pub(crate) fn with_election_timeout(
        config: Config,
        boot: Boot,
        snapshot: Option<RestoredState<M>>,
        now: ClockReading,
        election_timeout: Duration,
    ) -> Result<Self, String> {
        let election_timeout = ElectionTimeout::new(election_timeout);
        let Boot {
            members,
            hard_state,
            entries,
            suspect_tail,
        } = boot;
        let stored = snapshot.as_ref().map(|it| it.meta().clone());
        let members = stored.as_ref().map_or(members, |meta| meta.members.clone());
        let contact_max = election_timeout.max();
        let group = Group::new(config, members, snapshot, contact_max, now)?;
        let (config, members) = (&group.config, &group.members);
        if !members.is_valid() {
            return Err(inconsistent(
                "a node is a member twice, or there is no voter",
            ));
        }
        if members.get(config.node).is_none() {
            return Err(format!(
                "node {} is not a member of the group in its data directory; check the node ID and the data directory",
                config.node
            ));
        }
        let newest = newest_members(members, &entries, hard_state.commit)?;
        if suspect_tail && newest.nodes(Role::votes).eq([config.node]) {
            return Err(
                "the end of the log is damaged: acknowledged entries may be missing, and no other node has a copy. To continue \
                 without them, delete the file `doubt` in the data directory, start the node again, and compare the jobs or \
                 elections with their source"
                    .to_owned(),
            );
        }
        let conf = wire::conf_state_of(members);
        let (window, hard_state) = window_of(hard_state, conf, entries, stored)?;
        let raw = raw_node(config, election_timeout, group.applied(), window)?;
        let mut replica = Self {
            group,
            election_timeout,
            raw,
            newest_members: newest,
            change_request: None,
            pending_writes: PendingWrites::default(),
            written: hard_state,
            term_vote_ticket: 0,
            vote_restriction: suspect_tail.then(|| VoteRestriction::new(hard_state.term)),
            clears_suspect_tail: false,
            elected: None,
            leading: None,
            campaigns: 0,
            backoff: Backoff::default(),
            ticks: 0,
            catch_up_target: None,
            suspected_loss: None,
            refused_entry: (0, 0),
            diverging_heartbeats: 0,
            disk_stuck: false,
            transfer: None,
            incoming: None,
            status: None,
            unapplied: Vec::new(),
            has_work_left: true,
        };
        replica.measure_log();
        replica.announce_members();
        if replica
            .newest_members
            .nodes(Role::votes)
            .eq([replica.group.config.node])
            && replica.raw.raft.prs().is_singleton()
        {
            // No other node can lead, so the election starts immediately.
            replica.campaigns += 1;
            // The result can be ignored, because raft returns errors only for messages from peers.
            let _ = replica.raw.campaign();
        }
        replica.group.leader = replica.leader();
        Ok(replica)
    }

    /// Returns the time at which [`Replica::turn`] should be called next if there is no input, or `now` if there is
    /// work left.
    pub fn next_wake(&self, now: ClockReading) -> Option<MonoInstant> {
        if self.group.halted {
            return None;
        }
        if self.has_work_left {
            return Some(now.mono);
        }
        self.group.next_wake(now)
    }

    /// Whether new commands are being collected for the next entry, because the previous entry is not committed yet.
    pub fn is_collecting(&self) -> bool {
        let newest = self.group.newest_in_flight();
        newest.is_some_and(|index| index > self.raw.raft.raft_log.committed)
    }

    /// Returns the last reported status.
    pub fn status(&self) -> Option<&Status> {
        self.status.as_ref()
    }

    /// Returns the configuration of the applied entries, by which the replica counts majorities.
    pub fn members(&self) -> &Members {
        &self.group.members
    }

    /// Returns the newest configuration that is known to be committed.
    pub fn newest_members(&self) -> &Members {
        &self.newest_members
    }

    /// Returns the typical duration of a write to the log, or zero if it is unknown.
    pub fn write_time(&self) -> Duration {
        self.pending_writes.write_time()
    }

    /// Returns the state machine, for observers in the same thread. Reads of this state are not linearizable.
    pub fn machine(&self) -> &M {
        self.group.machine()
    }

    /// Returns the last applied index and the hash of the replicated state after it.
    pub fn state_hash(&self) -> (LogIndex, u64) {
        self.group.state_hash()
    }

    /// Returns the approximate memory of the state in bytes, and the size from which the leader rejects new data.
    pub fn memory_bytes(&self) -> (u64, u64) {
        self.group.memory_bytes()
    }

    /// Returns the part of the replica that does not depend on Raft.
    pub fn group(&self) -> &Group<M> {
        &self.group
    }

    /// Like [`Replica::group`], for the shell's work on values.
    pub fn group_mut(&mut self) -> &mut Group<M> {
        &mut self.group
    }

    /// Records the space of this node or of another member.
    pub fn report_space(&mut self, node: NodeId, report: SpaceReport) {
        if self.newest_members.get(node).is_some() {
            self.group.report_space(node, report);
        }
    }

    /// Passes the size of the log to the group. Must be called after each change of the window.
    pub(super) fn measure_log(&mut self) {
        self.group.log_bytes = self.raw.store().bytes();
    }

    pub(super) fn leader(&self) -> Option<NodeId> {
        let leader = self.raw.raft.leader_id;
        (leader != raft::INVALID_ID).then_some(NodeId(leader))
    }

    pub(super) fn is_leader(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    pub(super) fn term(&self) -> u64 {
        self.raw.raft.term
    }

    /// Stops leading or following, and waits for the next leader.
    pub(super) fn step_down(&mut self, now: ClockReading) {
        let term = self.term();
        self.raw.raft.become_follower(term, raft::INVALID_ID);
        self.update_leadership(now);
    }
}

fn inconsistent(what: impl fmt::Display) -> String {
    format!("the log is inconsistent: {what}; {REPLACE_NODE}{NEEDS_API}")
}

/// Returns the last committed configuration in the log, or `members` if that is newer.
fn newest_members(
    members: &Members,
    entries: &[LogEntry],
    commit: LogIndex,
) -> Result<Members, String> {
    let mut configurations = entries
        .iter()
        .filter(|entry| entry.kind == wire::KIND_MEMBERS);
    match configurations.rfind(|entry| members.index < entry.index && entry.index <= commit) {
        Some(entry) => membership::decode(entry.index.0, &entry.data),
        None => Ok(members.clone()),
    }
}

/// Checks the content of the disk, and creates from it the `Window`, which is the part of the log in memory.
fn window_of(
    hard_state: HardState,
    conf: ConfState,
    entries: Vec<LogEntry>,
    snapshot: Option<SnapshotMeta>,
) -> Result<(Window, HardState), String> {
    let base = snapshot
        .as_ref()
        .map_or((0, 0), |meta| (meta.index.0, meta.term.0));
    let mut last = base;
    for entry in &entries {
        let (index, term) = (entry.index.0, entry.term.0);
        if index != last.0 + 1 || term < last.1 || term == 0 {
            return Err(inconsistent(format!(
                "entry {index} of term {term} follows entry {} of term {}",
                last.0, last.1
            )));
        }
        if !wire::is_known_kind(entry.kind.into()) {
            return Err(inconsistent(format!("entry {index} is of an unknown kind")));
        }
        last = (index, term);
    }
    let commit = hard_state.commit.max(LogIndex(base.0));
    if commit.0 > last.0 {
        return Err(format!(
            "the log ends at entry {}, but entry {commit} was committed, so entries were lost; {REPLACE_NODE}{NEEDS_API}",
            last.0
        ));
    }
    if hard_state.term.0 < last.1 {
        return Err(inconsistent(format!(
            "the log reaches term {} but the hard state is of term {}",
            last.1, hard_state.term
        )));
    }
    let raft_state = raft::eraftpb::HardState {
        term: hard_state.term.0,
        vote: hard_state.vote.0,
        commit: commit.0,
        ..Default::default()
    };
    let entries = entries
        .into_iter()
        .map(|entry| wire::raft_entry(entry.index.0, entry.term.0, entry.kind, entry.data));
    Ok((
        Window::new(raft_state, conf, base, entries.collect(), snapshot),
        HardState {
            commit,
            ..hard_state
        },
    ))
}

fn raw_node(
    config: &Config,
    timeout: ElectionTimeout,
    applied: LogIndex,
    window: Window,
) -> Result<RawNode<Window>, String> {
    let raft = raft::Config {
        id: config.node.0,
        election_tick: timeout.ticks_min,
        min_election_tick: timeout.ticks_min,
        max_election_tick: timeout.ticks_max(),
        heartbeat_tick: 1,
        applied: applied.0,
        max_size_per_msg: config.append_bytes_max,
        max_inflight_msgs: APPENDS_IN_FLIGHT_MAX,
        check_quorum: true,
        pre_vote: true,
        read_only_option: raft::ReadOnlyOption::Safe,
        // Followers learn of a commit with the next entry or heartbeat, which saves one message per follower.
        skip_bcast_commit: true,
        max_uncommitted_size: UNCOMMITTED_BYTES_MAX,
        max_committed_size_per_ready: APPLY_BYTES_MAX,
        ..raft::Config::default()
    };
    let logger = slog::Logger::root(slog::Discard, slog::o!());
    RawNode::new(&raft, window, &logger).map_err(|error| format!("replica settings: {error}"))
}
