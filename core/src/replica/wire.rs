//! Converts messages between the format of peers and that of raft, and rejects messages that would violate raft's
//! assertions.
//!
//! raft-rs trusts its peers and panics if an index is out of range or a term is zero. [`check`] rejects such messages.
//! One kind of invalid message is fatal instead: a leader relies on entries that this replica has acknowledged but no
//! longer has.

use super::members::{Bug, Members, Role};
use super::output::{LogEntry, SnapshotMeta};
use crate::standalone::{NEEDS_API, REPLACE_NODE};
use crate::types::{ClusterId, GroupId, LogIndex, NodeId, Term};
use crate::{codec, planted};
use bytes::Bytes;
use quorate_proto::peer::{self, RaftMessage, SnapshotHeader, StateHash};
use raft::eraftpb::{
    ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState, Entry,
    EntryType, Message, MessageType, Snapshot,
};

/// The kind of an entry that contains [`Members`]. Raft starts no election while such an entry is committed but not applied.
pub(super) const KIND_MEMBERS: u8 = EntryType::EntryConfChangeV2 as u8;

/// The limit on terms and indexes. Real ones are much lower, and the sum of two such numbers does not overflow.
const NUMBER_MAX: u64 = 1 << 60;

/// The limit on how far the term of a message may be ahead of this replica's term. It allows a node to be disconnected for more
/// than ten years at ten elections per second. A term that is further ahead is damaged. It must not become the term of the
/// cluster, because the terms after it could soon exceed [`NUMBER_MAX`].
const TERMS_AHEAD_MAX: u64 = 1 << 32;

/// The limit on the length of a context, which belongs to a read index or a leadership transfer.
const CONTEXT_BYTES_MAX: usize = 64;

/// The state of this replica that [`check`] needs.
#[derive(Clone, Copy, Debug)]
pub(super) struct View<'a> {
    pub(super) node: NodeId,
    pub(super) group: GroupId,
    pub(super) cluster: ClusterId,
    pub(super) members: &'a Members,
    pub(super) term: u64,
    pub(super) last: u64,
}

/// The reason why a message is not passed to raft.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The message is invalid or for another replica, and is dropped.
    Drop(&'static str),
    /// This replica has lost entries that it acknowledged.
    Fatal(String),
}

/// Checks a message before it is passed to raft, and returns its type.
pub(super) fn check(
    view: &View<'_>,
    from: NodeId,
    m: &RaftMessage,
) -> Result<MessageType, Refusal> {
    let refuse = |what| Err(Refusal::Drop(what));
    if m.group != view.group.0 || m.to != view.node.0 {
        return refuse("it is for another group or node");
    }
    if m.from != from.0 || from == view.node || view.members.get(from).is_none() {
        return refuse("the sender is not the member that it claims to be");
    }
    if m.term == 0
        || [
            m.term,
            m.log_term,
            m.index,
            m.commit,
            m.commit_term,
            m.reject_hint,
        ]
        .iter()
        .any(|n| *n > NUMBER_MAX)
    {
        return refuse("a number is out of range");
    }
    if m.term > view.term + TERMS_AHEAD_MAX {
        return refuse("the term is too far ahead");
    }
    if m.context.len() > CONTEXT_BYTES_MAX {
        return refuse("the context is too long");
    }
    if m.request_snapshot != 0 {
        return refuse("replicas never request snapshots");
    }
    let Some(kind) = kind_of(m.kind) else {
        return refuse("peers never send messages of this kind");
    };
    if kind != MessageType::MsgAppend && !m.entries.is_empty() {
        return refuse("messages of this kind contain no entries");
    }
    if (kind == MessageType::MsgSnapshot) != m.snapshot.is_some() {
        return refuse("a snapshot is missing or unexpected");
    }
    match kind {
        MessageType::MsgAppend => check_append(m)?,
        // The commit index in a heartbeat is never higher than the last index that its receiver has acknowledged.
        MessageType::MsgHeartbeat if m.term >= view.term && m.commit > view.last => {
            return Err(Refusal::Fatal(format!(
                "the leader of term {} relies on entry {}, which this node acknowledged, but the log of this node ends at {}: \
                 it lost synced data; {REPLACE_NODE}{NEEDS_API}",
                m.term, m.commit, view.last
            )));
        }
        MessageType::MsgAppendResponse if !m.reject && m.index > view.last => {
            return refuse("it acknowledges entries that do not exist");
        }
        MessageType::MsgSnapshot => check_snapshot(view, m)?,
        _ => {}
    }
    Ok(kind)
}

fn check_append(m: &RaftMessage) -> Result<(), Refusal> {
    if (m.index == 0) != (m.log_term == 0) || m.log_term > m.term {
        return Err(Refusal::Drop("the previous entry's term is impossible"));
    }
    let mut previous = (m.index, m.log_term);
    for entry in &m.entries {
        if entry.index != previous.0 + 1 {
            return Err(Refusal::Drop("the entries are not contiguous"));
        }
        if entry.term == 0 || entry.term < previous.1 || entry.term > m.term {
            return Err(Refusal::Drop("the terms of the entries are impossible"));
        }
        if !is_known_kind(entry.kind) {
            return Err(Refusal::Drop(
                "an entry has a kind that this version does not know",
            ));
        }
        previous = (entry.index, entry.term);
    }
    Ok(())
}

fn check_snapshot(view: &View<'_>, m: &RaftMessage) -> Result<(), Refusal> {
    let meta = m
        .snapshot
        .as_ref()
        .and_then(meta_of)
        .ok_or(Refusal::Drop("the snapshot's header is malformed"))?;
    if meta.cluster != view.cluster {
        return Err(Refusal::Drop("the snapshot belongs to another cluster"));
    }
    if meta.index.0 == 0 || meta.index.0 > NUMBER_MAX || meta.term.0 == 0 || meta.term.0 > m.term {
        return Err(Refusal::Drop("the snapshot's index or term is impossible"));
    }
    let members = &meta.members;
    if !members.is_valid() || members.get(view.node).is_none() || members.index > meta.index {
        return Err(Refusal::Drop("the snapshot's configuration is impossible"));
    }
    Ok(())
}

/// Whether entries of this kind contain operations or members.
pub(super) fn is_known_kind(kind: u32) -> bool {
    kind == 0 || kind == u32::from(KIND_MEMBERS)
}

/// Returns the type of a message, if replicas send messages of this type.
fn kind_of(kind: u32) -> Option<MessageType> {
    use MessageType::*;
    [
        MsgAppend,
        MsgAppendResponse,
        MsgRequestVote,
        MsgRequestVoteResponse,
        MsgSnapshot,
        MsgHeartbeat,
        MsgHeartbeatResponse,
        MsgTimeoutNow,
        MsgRequestPreVote,
        MsgRequestPreVoteResponse,
    ]
    .into_iter()
    .find(|known| *known as u32 == kind)
}

/// Returns the index of the snapshot that this message announces.
pub(super) fn snapshot_index(message: &Message) -> Option<u64> {
    (message.get_msg_type() == MessageType::MsgSnapshot)
        .then(|| message.get_snapshot().get_metadata().index)
}

/// Converts a checked message to raft's type.
pub(super) fn to_raft(m: RaftMessage) -> Message {
    let mut out = Message::default();
    if let Some(kind) = kind_of(m.kind) {
        out.set_msg_type(kind);
    }
    out.to = m.to;
    out.from = m.from;
    out.term = m.term;
    out.log_term = m.log_term;
    out.index = m.index;
    out.commit = m.commit;
    out.commit_term = m.commit_term;
    out.reject = m.reject;
    out.reject_hint = m.reject_hint;
    out.context = m.context;
    out.priority = m.priority;
    let entries: Vec<Entry> = m
        .entries
        .into_iter()
        .map(|entry| raft_entry(entry.index, entry.term, entry.kind as u8, entry.data))
        .collect();
    out.set_entries(entries.into());
    if let Some(meta) = m.snapshot.as_ref().and_then(meta_of) {
        out.set_snapshot(snapshot_of(&meta));
    }
    out
}

/// Converts a message from raft's type to the format of peers. `snapshot` is the snapshot that it announces.
pub(super) fn from_raft(
    mut m: Message,
    group: GroupId,
    state_hash: Option<StateHash>,
    snapshot: Option<&SnapshotMeta>,
) -> RaftMessage {
    RaftMessage {
        group: group.0,
        kind: m.get_msg_type() as u32,
        to: m.to,
        from: m.from,
        term: m.term,
        log_term: m.log_term,
        index: m.index,
        commit: m.commit,
        commit_term: m.commit_term,
        request_snapshot: 0,
        reject: m.reject,
        reject_hint: m.reject_hint,
        context: m.take_context(),
        priority: m.priority,
        entries: m
            .take_entries()
            .into_iter()
            .map(|entry| peer::Entry {
                index: entry.index,
                term: entry.term,
                kind: entry.get_entry_type() as u32,
                data: entry.data,
            })
            .collect(),
        snapshot: snapshot.map(header_of),
        state_hash,
        members_index: 0,
    }
}

/// Creates an entry of raft's type.
pub(super) fn raft_entry(index: u64, term: u64, kind: u8, data: Bytes) -> Entry {
    let mut entry = Entry::default();
    if kind == KIND_MEMBERS {
        entry.set_entry_type(EntryType::EntryConfChangeV2);
    }
    entry.index = index;
    entry.term = term;
    entry.data = data;
    entry
}

/// Converts an entry for the log on disk. The data is shared, not copied.
pub(super) fn log_entry(entry: &Entry) -> LogEntry {
    LogEntry {
        index: LogIndex(entry.index),
        term: Term(entry.term),
        kind: entry.get_entry_type() as u8,
        data: entry.data.clone(),
    }
}

/// Converts the configuration to raft's type.
pub(super) fn conf_state_of(members: &Members) -> ConfState {
    let nodes = |filter: fn(Role) -> bool| members.nodes(filter).map(|node| node.0).collect();
    ConfState {
        voters: nodes(Role::is_new_voter),
        voters_outgoing: if members.is_joint() {
            nodes(Role::is_old_voter)
        } else {
            Vec::new()
        },
        learners: nodes(|role| !role.votes()),
        learners_next: nodes(|role| role == Role::Outgoing),
        ..ConfState::default()
    }
}

/// Returns the changes that lead raft from one configuration to the next one.
pub(super) fn conf_changes(old: &Members, new: &Members) -> Vec<ConfChangeV2> {
    let is_forgotten = planted::is_active(Bug::JointForgotten);
    // For raft, an empty change ends the joint configuration.
    let leave_joint = ConfChangeV2::default();
    if old.is_joint() {
        return Vec::from_iter((!is_forgotten).then_some(leave_joint));
    }
    let single = |node: NodeId, kind| {
        let mut single = ConfChangeSingle::default();
        single.set_node_id(node.0);
        single.set_change_type(kind);
        single
    };
    let removed = old.nodes(|_| true).filter(|node| new.get(*node).is_none());
    // Raft ignores the changes of members that already have their role.
    let singles = (new
        .nodes(Role::is_new_voter)
        .map(|node| single(node, ConfChangeType::AddNode)))
    .chain(
        new.nodes(|role| !role.is_new_voter())
            .map(|node| single(node, ConfChangeType::AddLearnerNode)),
    )
    .chain(removed.map(|node| single(node, ConfChangeType::RemoveNode)));
    let change = |singles: Vec<ConfChangeSingle>, transition| {
        let mut change = ConfChangeV2::default();
        change.set_changes(singles.into());
        change.set_transition(transition);
        change
    };
    if new.is_joint() {
        let enter_joint = change(singles.collect(), ConfChangeTransition::Explicit);
        return std::iter::once(enter_joint)
            .chain(is_forgotten.then_some(leave_joint))
            .collect();
    }
    singles
        .map(|single| change(vec![single], ConfChangeTransition::Auto))
        .collect()
}

/// Converts the metadata of a snapshot to raft's type. Raft does not receive the data.
pub(super) fn snapshot_of(meta: &SnapshotMeta) -> Snapshot {
    let mut snapshot = Snapshot::default();
    let metadata = snapshot.mut_metadata();
    metadata.index = meta.index.0;
    metadata.term = meta.term.0;
    metadata.set_conf_state(conf_state_of(&meta.members));
    snapshot
}

/// Encodes a 128-bit ID for a message to a peer.
pub(crate) fn id_to_wire(id: u128) -> Bytes {
    Bytes::copy_from_slice(&id.to_be_bytes())
}

/// Decodes a 128-bit ID from the message of a peer. Returns `None` if it is malformed.
pub(crate) fn id_from_wire(bytes: &[u8]) -> Option<u128> {
    bytes.try_into().ok().map(u128::from_be_bytes)
}

fn header_of(meta: &SnapshotMeta) -> SnapshotHeader {
    SnapshotHeader {
        index: meta.index.0,
        term: meta.term.0,
        cluster_id: id_to_wire(meta.cluster.0),
        members: codec::encode(&meta.members).into(),
        level: meta.level.into(),
    }
}

/// Converts the header of a snapshot. Returns `None` if it is malformed.
pub fn meta_of(header: &SnapshotHeader) -> Option<SnapshotMeta> {
    Some(SnapshotMeta {
        index: LogIndex(header.index),
        term: Term(header.term),
        cluster: ClusterId(id_from_wire(&header.cluster_id)?),
        members: codec::decode(&header.members).ok()?,
        level: u16::try_from(header.level).ok()?,
        #[cfg(feature = "next-level")]
        added: crate::next_level::Added::at(u16::try_from(header.level).ok()?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::replica::Member;
    use crate::types::DiskId;

    fn members() -> Members {
        (1..=3)
            .map(|node| Member::voter(NodeId(node), DiskId(3 << 70)))
            .collect()
    }

    /// Checks a message to node 1 of 3.
    fn check(from: NodeId, message: &RaftMessage) -> Result<MessageType, Refusal> {
        let view = View {
            node: NodeId(1),
            group: GroupId(0),
            cluster: ClusterId(7),
            members: &members(),
            term: 5,
            last: 10,
        };
        super::check(&view, from, message)
    }

    fn message(kind: MessageType) -> RaftMessage {
        RaftMessage {
            kind: kind as u32,
            to: 1,
            from: 2,
            term: 5,
            ..RaftMessage::default()
        }
    }

    fn entry(index: u64, term: u64) -> peer::Entry {
        peer::Entry {
            index,
            term,
            ..peer::Entry::default()
        }
    }

    fn dropped(m: &RaftMessage) -> bool {
        matches!(check(NodeId(2), m), Err(Refusal::Drop(_)))
    }

    #[test]
    fn invalid_messages_are_dropped_and_valid_ones_are_not() {
        let append = RaftMessage {
            index: 4,
            log_term: 3,
            entries: vec![entry(5, 3), entry(6, 5)],
            ..message(MessageType::MsgAppend)
        };
        let checked = check(NodeId(2), &append);
        assert_eq!(checked, Ok(MessageType::MsgAppend));
        let bad: [RaftMessage; 17] = [
            RaftMessage {
                group: 1,
                ..append.clone()
            },
            RaftMessage {
                to: 3,
                ..append.clone()
            },
            RaftMessage {
                from: 3,
                ..append.clone()
            },
            RaftMessage {
                term: 0,
                ..append.clone()
            },
            RaftMessage {
                term: u64::MAX,
                ..append.clone()
            },
            RaftMessage {
                index: u64::MAX,
                ..append.clone()
            },
            RaftMessage {
                log_term: 0,
                ..append.clone()
            },
            RaftMessage {
                index: 0,
                ..append.clone()
            },
            RaftMessage {
                log_term: 6,
                ..append.clone()
            },
            RaftMessage {
                entries: vec![entry(6, 5)],
                ..append.clone()
            },
            RaftMessage {
                entries: vec![entry(5, 2)],
                ..append.clone()
            },
            RaftMessage {
                entries: vec![entry(5, 0)],
                ..append.clone()
            },
            RaftMessage {
                entries: vec![entry(5, 6)],
                ..append.clone()
            },
            RaftMessage {
                entries: vec![peer::Entry {
                    kind: 1,
                    ..entry(5, 5)
                }],
                ..append.clone()
            },
            RaftMessage {
                request_snapshot: 3,
                ..append.clone()
            },
            RaftMessage {
                kind: MessageType::MsgPropose as u32,
                ..append.clone()
            },
            RaftMessage {
                kind: 4711,
                ..append
            },
        ];
        for m in bad {
            assert!(dropped(&m), "{m:?}");
        }
        assert!(dropped(&RaftMessage {
            index: 11,
            ..message(MessageType::MsgAppendResponse)
        }));
        assert!(dropped(&RaftMessage {
            entries: vec![entry(1, 1)],
            ..message(MessageType::MsgHeartbeat)
        }));
        assert!(
            dropped(&message(MessageType::MsgSnapshot)),
            "without a header"
        );
        assert!(matches!(
            check(
                NodeId(9),
                &RaftMessage {
                    from: 9,
                    ..message(MessageType::MsgHeartbeat)
                }
            ),
            Err(Refusal::Drop(_))
        ));
    }

    #[test]
    fn lost_entries_on_which_the_current_leader_relies_are_fatal() {
        let heartbeat = |term| RaftMessage {
            commit: 11,
            term,
            ..message(MessageType::MsgHeartbeat)
        };
        assert!(matches!(
            check(NodeId(2), &heartbeat(5)),
            Err(Refusal::Fatal(_))
        ));
        assert!(check(NodeId(2), &heartbeat(4)).is_ok());
    }

    #[test]
    fn messages_are_unchanged_after_the_conversion_to_raft_and_back() {
        let meta = SnapshotMeta {
            index: LogIndex(8),
            term: Term(4),
            cluster: ClusterId(7),
            members: members(),
            level: 2,
            ..SnapshotMeta::default()
        };
        let state_hash = Some(StateHash { index: 3, hash: 9 });
        let m = RaftMessage {
            log_term: 2,
            index: 4,
            entries: vec![peer::Entry {
                index: 5,
                term: 2,
                kind: 0,
                data: Bytes::from_static(b"x"),
            }],
            commit: 3,
            commit_term: 2,
            reject: true,
            reject_hint: 9,
            context: Bytes::from_static(b"c"),
            priority: -1,
            state_hash,
            ..message(MessageType::MsgAppend)
        };
        assert_eq!(
            from_raft(to_raft(m.clone()), GroupId(0), state_hash, None),
            m
        );
        let m = RaftMessage {
            snapshot: Some(header_of(&meta)),
            ..message(MessageType::MsgSnapshot)
        };
        assert!(check(NodeId(2), &m).is_ok());
        assert_eq!(m.snapshot.as_ref().and_then(meta_of), Some(meta.clone()));
        let back = from_raft(to_raft(m.clone()), GroupId(0), None, Some(&meta));
        assert_eq!(back, m);

        let mut without_this_node = meta;
        without_this_node.members.all.remove(0);
        let header = header_of(&without_this_node);
        assert!(dropped(&RaftMessage {
            snapshot: Some(header),
            ..m
        }));
    }
}
