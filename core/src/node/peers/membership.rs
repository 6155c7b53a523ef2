//! The identity that this node sends to its peers, and the authorization of senders. `node/mod.rs` explains the difference
//! between the number and the ID of a node.

use super::{PROTOCOL_MAX, PROTOCOL_MIN};
use crate::codec;
use crate::machine::StateMachine;
use crate::node::NodeStatus;
use crate::replica::{Member, Members, id_from_wire, id_to_wire};
use crate::standalone::{NODE_ID, PEERS};
use crate::types::{ClusterId, DiskId, NodeId};
use bytes::Bytes;
use quorate_proto::peer::{self, Purpose};
use std::time::Duration;

/// The reason for a rejection before the bootstrap. It is not logged, because it occurs in each new cluster, whose nodes join
/// one after the other.
pub(super) const NO_CLUSTER: &str = "this node is not part of a cluster yet";

/// The reason for which a waiting node rejects itself. It is not logged, because the node asks each member that the cluster
/// names, and one of them can have its address.
pub(super) const ITSELF: &str = "this is the same node";

/// The identity of this node and the known members of the cluster. There is no cluster ID and no member until this node has
/// become a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::node) struct ClusterMembership {
    pub(in crate::node) cluster: Option<ClusterId>,
    pub(in crate::node) me: Member,
    /// The newest committed configuration that this node knows.
    pub(in crate::node) members: Members,
    /// The cluster to which this node waits to be admitted.
    pub(in crate::node) joins: Option<ClusterId>,
    /// The cluster that this node is about to create from a restored state.
    pub(in crate::node) restored: Option<ClusterId>,
    pub(in crate::node) initial_peers: Vec<NodeId>,
    /// Whether every process of the cluster counts as a member, because its log is in a store. They only forward requests.
    pub(in crate::node) is_open: bool,
    /// The name of the state machine.
    pub(in crate::node) machine: &'static str,
    /// The newest machine level that this node supports.
    pub(in crate::node) level: u16,
    /// The oldest machine level at which this node serves requests. Its peers must support it.
    pub(in crate::node) level_min: u16,
    /// Whether the disk of this node is nearly full.
    pub(in crate::node) disk_nearly_full: bool,
    /// The volume of this node, or zeros while the values are not active.
    pub(in crate::node) space: crate::replica::SpaceReport,
    /// The memory of this node in bytes.
    pub(in crate::node) memory_bytes: u64,
    /// The typical duration of a write to the log, or zero if it is unknown.
    pub(in crate::node) write_time: Duration,
}

/// Returns the members in the response of a node, if it knows valid ones.
pub(in crate::node) fn members_of(response: &peer::HelloResponse) -> Option<Members> {
    codec::decode(&response.members)
        .ok()
        .filter(Members::is_valid)
}

/// Returns the number in the settings and the certificate of a node.
pub(in crate::node) fn number_of(node: &peer::Identity) -> NodeId {
    NodeId(if node.number == 0 {
        node.node_id
    } else {
        node.number
    })
}

impl ClusterMembership {
    /// Returns the membership of a node that belongs to no cluster.
    pub(in crate::node) fn new<M: StateMachine>(me: Member, memory_bytes: u64) -> Self {
        Self {
            cluster: None,
            me,
            members: Members::default(),
            joins: None,
            restored: None,
            initial_peers: Vec::new(),
            is_open: false,
            machine: M::NAME,
            level: crate::node::start::level::<M>(),
            level_min: M::LEVEL_MIN,
            disk_nearly_full: false,
            space: crate::replica::SpaceReport::default(),
            memory_bytes,
            write_time: Duration::ZERO,
        }
    }

    /// Records that this node has entered a cluster. The node takes the ID of the member that has its number and its disk.
    pub(in crate::node) fn enter(&mut self, cluster: ClusterId, members: Members) {
        if let Some(me) = members.with_disk(self.me.number, self.me.disk) {
            self.me = me.clone();
        }
        (self.cluster, self.members, self.joins) = (Some(cluster), members, None);
        self.restored = None;
    }

    /// Whether the sender is a member, and has the disk ID and the number that are recorded for that member.
    pub(in crate::node) fn admits(&self, sender: &peer::Identity) -> bool {
        if self.is_open {
            return id_from_wire(&sender.cluster_id).map(ClusterId) == self.cluster;
        }
        let member = self.members.get(NodeId(sender.node_id));
        member.is_some_and(|it| {
            id_from_wire(&sender.disk_id) == Some(it.disk.0) && number_of(sender) == it.number
        })
    }

    /// Whether to trust the member list that `node` reports. The node was reached at a known address, and may be a member that is
    /// unknown here. It must belong to this cluster, and must not have the number of a removed member.
    pub(super) fn trusts_member_list_of(&self, node: &peer::Identity) -> bool {
        let number = number_of(node);
        let is_removed = self.members.removed.contains(&number)
            && self.members.all.iter().all(|it| it.number != number);
        !is_removed && id_from_wire(&node.cluster_id).map(ClusterId) == self.cluster
    }

    pub(in crate::node) fn write_us(&self) -> u64 {
        u64::try_from(self.write_time.as_micros()).unwrap_or(u64::MAX)
    }

    /// Returns the state of this node for operators, with the fields about its storage from `storage`.
    pub(in crate::node) fn state(
        &self,
        node: &NodeStatus,
        storage: &peer::NodeState,
    ) -> peer::NodeState {
        let status = &node.replica;
        peer::NodeState {
            ready: status.ready,
            reason: node.reason.clone(),
            term: status.term.0,
            commit: status.commit.0,
            applied: status.applied.0,
            write_us: self.write_us(),
            is_copied_store: status.is_copied_store,
            rejected_rows: status.rejected_rows,
            ..*storage
        }
    }

    pub(in crate::node) fn identity(&self) -> peer::Identity {
        peer::Identity {
            node_id: self.me.raft_id.0,
            disk_id: id_to_wire(self.me.disk.0),
            cluster_id: self
                .cluster
                .map_or_else(Bytes::new, |cluster| id_to_wire(cluster.0)),
            protocol_min: PROTOCOL_MIN,
            protocol_max: PROTOCOL_MAX,
            machine_level_max: self.level.into(),
            machine_level_min: self.level_min.into(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            machine: self.machine.to_owned(),
            number: self.me.number.0,
        }
    }

    pub(in crate::node) fn hello_response(&self) -> peer::HelloResponse {
        peer::HelloResponse {
            identity: Some(self.identity()),
            members: codec::encode(&self.members).into(),
            joins: self
                .joins
                .map_or_else(Bytes::new, |cluster| id_to_wire(cluster.0)),
            restored: self.restored.is_some(),
            initial_peers: self.initial_peers.iter().map(|node| node.0).collect(),
            ..peer::HelloResponse::default()
        }
    }

    /// Rejects a node that runs another state machine.
    pub(in crate::node) fn check_machine(&self, from: &peer::Identity) -> Result<(), String> {
        if from.machine.is_empty() || from.machine == self.machine {
            return Ok(());
        }
        Err(format!(
            "node {} runs {}, but node {} runs {}; give each pattern a separate cluster with its own {PEERS}",
            from.node_id,
            from.machine.escape_debug(),
            self.me.raft_id,
            self.machine
        ))
    }

    /// Rejects a node that has no version of the protocol or no machine level in common with this one.
    pub(in crate::node) fn check_versions(&self, from: &peer::Identity) -> Result<(), String> {
        let mine = self.identity();
        let refuse = |what: &str, theirs: (u32, u32), ours: (u32, u32)| {
            let behind = if theirs.1 < ours.0 {
                from.node_id
            } else if ours.1 < theirs.0 {
                mine.node_id
            } else {
                return Ok(());
            };
            Err(format!(
                "node {} knows {what} {} to {} and node {} knows {} to {}; run a newer version of Quorate on node {behind}",
                from.node_id, theirs.0, theirs.1, mine.node_id, ours.0, ours.1
            ))
        };
        refuse(
            "versions of the peer protocol",
            (from.protocol_min, from.protocol_max),
            (mine.protocol_min, mine.protocol_max),
        )?;
        // The levels of another state machine say nothing about its version. That node must learn what this one runs.
        if self.check_machine(from).is_err() {
            return Ok(());
        }
        refuse(
            "machine levels",
            (from.machine_level_min, from.machine_level_max),
            (mine.machine_level_min, mine.machine_level_max),
        )
    }

    /// Returns the purpose of a connection, or the reason for its rejection. `certified` is the node that its certificate names.
    /// Any other node can request the state. All other purposes are only for members of this cluster.
    pub(super) fn authorize(
        &self,
        request: &peer::HelloRequest,
        certified: Option<NodeId>,
    ) -> Result<Purpose, String> {
        let from = request.from.as_ref().ok_or("the message has no sender")?;
        let (sender, number) = (NodeId(from.node_id), number_of(from));
        let disk = id_from_wire(&from.disk_id).ok_or("the disk ID of the sender is malformed")?;
        if let Some(node) = certified.filter(|node| *node != number) {
            return Err(format!(
                "the certificate belongs to node {node}, but the sender is node {number}; give each node its own certificate"
            ));
        }
        self.check_versions(from)?;
        let purpose = Purpose::try_from(request.purpose)
            .map_err(|_| "this version does not know the purpose of the connection")?;
        // A node that replaces this one can have the same number. Until it is admitted, it may request the state of this node.
        let is_bootstrap = self.cluster.is_none() && from.cluster_id.is_empty();
        if is_bootstrap && disk == self.me.disk.0 {
            return Err(ITSELF.to_owned());
        }
        if sender == self.me.raft_id && (purpose != Purpose::State || is_bootstrap) {
            return Err(format!(
                "this node is already node {sender}; set a different {NODE_ID} on each node"
            ));
        }
        if purpose == Purpose::State {
            return Ok(purpose);
        }
        if self.is_open && !matches!(purpose, Purpose::Forward | Purpose::Facts) {
            return Err(format!(
                "this process keeps its log in a database, and is no member of a Raft cluster; correct {PEERS}"
            ));
        }
        self.check_machine(from)?;
        if request.to != self.me.raft_id.0 {
            return Err(format!("this is node {}; correct {PEERS}", self.me.raft_id));
        }
        let cluster = self.cluster.ok_or(NO_CLUSTER)?;
        if id_from_wire(&from.cluster_id) != Some(cluster.0) {
            return Err(format!(
                "this node belongs to cluster {cluster}; the sender does not"
            ));
        }
        if self.members.removed.contains(&sender) {
            return Err(format!("node {sender} was removed from cluster {cluster}"));
        }
        if !self.admits(from) {
            return Err(format!(
                "node {sender} with disk {} is not a member of cluster {cluster}, as far as this node knows",
                DiskId(disk)
            ));
        }
        Ok(purpose)
    }
}

/// Memberships for tests of the bootstrap and of senders.
#[cfg(test)]
pub(in crate::node) mod fixtures {
    use super::*;

    pub(in crate::node) const CLUSTER: ClusterId = ClusterId(7);

    pub(in crate::node) fn member(node: u64) -> Member {
        Member {
            peer: format!("host-{node}:1"),
            ..Member::voter(NodeId(node), DiskId(u128::from(node) << 100))
        }
    }

    /// Returns the membership of a node before the bootstrap.
    pub(in crate::node) fn unformed(node: u64) -> ClusterMembership {
        ClusterMembership {
            cluster: None,
            me: member(node),
            members: Members::default(),
            joins: None,
            restored: None,
            write_time: Duration::ZERO,
            initial_peers: (1..=3).map(NodeId).collect(),
            is_open: false,
            machine: "work-queue",
            level: 1,
            level_min: 1,
            disk_nearly_full: false,
            space: Default::default(),
            memory_bytes: u64::MAX,
        }
    }

    /// Returns the membership of a node after the bootstrap.
    pub(in crate::node) fn formed(node: u64) -> ClusterMembership {
        ClusterMembership {
            cluster: Some(CLUSTER),
            members: (1..=3).map(member).collect(),
            ..unformed(node)
        }
    }

    /// Returns the membership of a node that has lost its disk.
    pub(in crate::node) fn wiped(mut membership: ClusterMembership) -> ClusterMembership {
        membership.me.disk = DiskId(99);
        membership
    }
}

#[cfg(test)]
mod tests {
    use super::fixtures::{formed, unformed, wiped};
    use super::*;
    use prost::Message as _;

    fn hello(from: peer::Identity) -> peer::HelloRequest {
        peer::HelloRequest {
            from: Some(from),
            to: 1,
            purpose: Purpose::Raft.into(),
        }
    }

    #[test]
    fn only_members_of_this_cluster_with_their_own_disk_and_certificate_are_admitted() {
        let other_cluster = ClusterMembership {
            cluster: Some(ClusterId(8)),
            ..formed(2)
        };
        let other_machine = ClusterMembership {
            is_open: false,
            machine: "leader-election",
            ..formed(2)
        };
        for purpose in [Purpose::Raft, Purpose::Snapshot, Purpose::Forward] {
            let from = |sender: &ClusterMembership| peer::HelloRequest {
                purpose: purpose.into(),
                ..hello(sender.identity())
            };
            let member = || from(&formed(2));
            assert_eq!(formed(1).authorize(&member(), Some(NodeId(2))), Ok(purpose));
            assert!(formed(1).authorize(&member(), Some(NodeId(3))).is_err());
            assert!(unformed(1).authorize(&member(), None).is_err());
            for (request, reason) in [
                (
                    peer::HelloRequest {
                        from: None,
                        ..member()
                    },
                    "no sender",
                ),
                (peer::HelloRequest { to: 3, ..member() }, "this is node 1"),
                (
                    peer::HelloRequest {
                        purpose: 9,
                        ..member()
                    },
                    "purpose",
                ),
                (from(&formed(1)), "already node 1"),
                (from(&other_machine), "node 2 runs leader-election"),
                (from(&other_cluster), "the sender does not"),
                (from(&wiped(formed(2))), "not a member"),
                (from(&formed(9)), "not a member"),
            ] {
                let refusal = formed(1).authorize(&request, None).unwrap_err();
                assert!(refusal.contains(reason), "{refusal}");
            }
        }
    }

    #[test]
    fn a_replacement_needs_the_certificate_of_its_number_and_a_removed_node_is_rejected() {
        let mut successor = wiped(formed(2));
        successor.me.raft_id = NodeId(102);
        let mut me = formed(1);
        me.members.all[1] = successor.me.clone();
        me.members.removed.push(NodeId(2));
        assert!(
            me.authorize(&hello(successor.identity()), Some(NodeId(2)))
                .is_ok()
        );
        successor.me.number = NodeId(3);
        assert!(
            me.authorize(&hello(successor.identity()), Some(NodeId(3)))
                .is_err()
        );
        let refusal = me.authorize(&hello(formed(2).identity()), Some(NodeId(2)));
        assert!(refusal.unwrap_err().contains("was removed"));
    }

    #[test]
    fn a_waiting_node_that_asks_itself_gets_no_advice_about_its_number() {
        let ask = |from: ClusterMembership| unformed(1).authorize(&hello(from.identity()), None);
        assert_eq!(ask(unformed(1)).unwrap_err(), ITSELF);
        assert!(
            ask(wiped(unformed(1)))
                .unwrap_err()
                .contains("already node 1")
        );
    }

    #[test]
    fn the_members_that_a_removed_node_or_another_cluster_reports_are_ignored() {
        let mut me = formed(1);
        me.members.all.pop();
        me.members.removed.push(NodeId(3));
        let believed = [formed(2), formed(4), formed(3), unformed(2)]
            .map(|it| me.trusts_member_list_of(&it.identity()));
        assert_eq!(believed, [true, true, false, false]);
    }

    #[test]
    fn a_peer_must_support_the_minimum_level_for_each_purpose() {
        let node = |id, level_min, level| ClusterMembership {
            level,
            level_min,
            ..formed(id)
        };
        for purpose in [
            Purpose::State,
            Purpose::Raft,
            Purpose::Snapshot,
            Purpose::Forward,
        ] {
            let connect = |from: ClusterMembership, to: ClusterMembership| {
                let request = peer::HelloRequest {
                    purpose: purpose.into(),
                    ..hello(from.identity())
                };
                to.authorize(&request, None)
            };
            assert_eq!(connect(node(2, 1, 4), node(1, 4, 4)), Ok(purpose));
            assert_eq!(connect(node(2, 4, 4), node(1, 1, 4)), Ok(purpose));
            let incoming = connect(node(2, 1, 3), node(1, 4, 4)).unwrap_err();
            assert!(incoming.ends_with("Quorate on node 2"), "{incoming}");
            let outgoing = connect(node(2, 4, 4), node(1, 1, 3)).unwrap_err();
            assert!(outgoing.ends_with("Quorate on node 1"), "{outgoing}");
        }
    }

    #[test]
    fn nodes_without_a_common_version_are_rejected_and_the_older_one_is_named() {
        let me = formed(1);
        let theirs = formed(2).identity();
        let next_protocol = peer::Identity {
            protocol_min: PROTOCOL_MAX + 1,
            protocol_max: PROTOCOL_MAX + 2,
            ..theirs.clone()
        };
        let next_level = peer::Identity {
            machine_level_min: 2,
            machine_level_max: 3,
            ..theirs.clone()
        };
        let no_level = peer::Identity {
            machine_level_min: 0,
            machine_level_max: 0,
            ..theirs.clone()
        };
        for (identity, behind) in [(next_protocol, 1), (next_level, 1), (no_level, 2)] {
            let refused = me.authorize(&hello(identity), None).unwrap_err();
            let remedy = format!("run a newer version of Quorate on node {behind}");
            assert!(refused.ends_with(&remedy), "{refused}");
        }
        let with_more_fields = {
            let mut bytes = theirs.encode_to_vec();
            // Field 15 with the value 1.
            bytes.extend([15 << 3, 1]);
            peer::Identity::decode(&*bytes).unwrap()
        };
        assert!(me.authorize(&hello(with_more_fields), None).is_ok());
        let overlaps = peer::Identity {
            protocol_max: PROTOCOL_MAX + 1,
            machine_level_max: 2,
            ..theirs
        };
        assert!(me.authorize(&hello(overlaps), None).is_ok());
    }
}
