//! Finds the cluster of a node with an empty data directory, or creates it.
//!
//! **Bootstrap** requires every initial peer to start with an empty data directory. Every node without a cluster requests the
//! identity of every peer. When all peers have responded, none has a cluster, and all have the same list of peers, the node
//! with the lowest number chooses the cluster ID and syncs the first configuration, which contains the disk ID of every member.
//! The other nodes receive this configuration with their next request, and join if it contains their own disk. The nodes can
//! run different versions. The first leader activates the newest machine level that all of them support.
//!
//! **Restore.** If one node has a restored state, it creates the cluster instead. It is the only voter until the others have
//! caught up.
//!
//! **Admission.** If the members of an existing cluster do not include a node's disk, the node is new or has lost its data. It
//! must not vote, because it may have lost entries that it acknowledged (Ongaro 2014, section 3.8). If it is configured to
//! join, it repeats its request until an operator has added it. So does an embedded node, whose configuration is code: a lost
//! volume must not need a new build of the application.

use super::Config;
use super::peers::{Answers, ClusterMembership, Peers, members_of};
use crate::replica::{Member, Members, Role, id_from_wire};
use crate::standalone::{JOIN, LOST_MAJORITY, NEEDS_API, PEERS};
use crate::types::{ClusterId, DiskId, NodeId};
use std::time::Duration;

/// The pause between two rounds of requests during the bootstrap. `PAUSE_JOINING` applies instead to a node that is configured to
/// join, and may wait for an operator.
const PAUSE: Duration = Duration::from_millis(50);
const PAUSE_JOINING: Duration = Duration::from_millis(250);
/// The limit on the response time of one node.
const HELLO_TIMEOUT: Duration = Duration::from_secs(1);

/// The configuration with which a node enters its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct InitialConfig {
    pub(super) cluster: ClusterId,
    pub(super) members: Members,
}

/// The result of one round of requests.
#[derive(Debug, PartialEq, Eq)]
enum BootstrapRound {
    /// The cluster exists and includes this disk, or this node creates it.
    InitialConfig(InitialConfig),
    /// The cluster does not exist yet, for this human-readable reason.
    Wait(String),
    /// The cluster exists without this disk. The text tells an operator how to admit the node.
    NotAdmitted(ClusterId, String),
    /// This node cannot join unless its settings are changed.
    Refused(String),
}

/// Sends requests until this node is a member of a cluster. Calls `waiting` with the reason while it is not.
///
/// # Errors
/// The reason why this node cannot join the cluster, and the remedy.
pub(super) async fn bootstrap(
    peers: &Peers,
    config: &Config,
    mut waiting: impl FnMut(&str),
) -> Result<InitialConfig, String> {
    let me = peers.membership().borrow().clone();
    let mut last = String::new();
    loop {
        let ((mut answers, servers_problem), (members, obstacle)) =
            futures::join!(peers.search(HELLO_TIMEOUT), peers.ask_later_pods());
        answers.extend(members.into_iter().map(|(node, it)| (node, Ok(it))));
        let fresh = ClusterId(crate::random::draw());
        let is_new = |cluster| cluster == me.restored.unwrap_or(fresh);
        let reason = match evaluate(&me, config, &answers, fresh) {
            BootstrapRound::InitialConfig(it) if is_new(it.cluster) && obstacle.is_some() => {
                obstacle.unwrap_or_default()
            }
            BootstrapRound::InitialConfig(config) => return Ok(config),
            BootstrapRound::Refused(reason) => return Err(reason),
            BootstrapRound::NotAdmitted(cluster, reason) => {
                peers
                    .membership()
                    .send_modify(|it| it.joins = Some(cluster));
                reason
            }
            BootstrapRound::Wait(reason) => servers_problem
                .filter(|_| answers.is_empty())
                .unwrap_or(reason),
        };
        let is_outside = peers.membership().borrow().joins.is_some();
        if reason != last {
            if is_outside && config.join.is_none() {
                tracing::error!(reason, "this node waits for an operator to admit it");
            } else {
                tracing::info!(reason, "waiting to become a member of a cluster");
            }
            waiting(&reason);
            last = reason;
        }
        tokio::time::sleep(if is_outside || config.join.is_some() {
            PAUSE_JOINING
        } else {
            PAUSE
        })
        .await;
    }
}

/// Decides what follows from the responses of one round. `fresh` is the cluster ID to use if this node creates an empty cluster.
fn evaluate(
    me: &ClusterMembership,
    config: &Config,
    answers: &Answers,
    fresh: ClusterId,
) -> BootstrapRound {
    let responses = answers.values().flatten();
    let identities = responses.filter_map(|response| Some((response.identity.as_ref()?, response)));
    let (own, foreign): (Vec<_>, Vec<_>) =
        identities.partition(|(identity, _)| me.check_machine(identity).is_ok());
    // This node gives up only if most of its peers run another state machine, so that one misconfigured node does not stop the
    // others.
    if foreign.len() * 2 > answers.len()
        && let Err(refusal) = me.check_machine(foreign[0].0)
    {
        return BootstrapRound::Refused(refusal);
    }
    let clusters = own.iter().filter_map(|(identity, response)| {
        Some((
            ClusterId(id_from_wire(&identity.cluster_id)?),
            members_of(response)?,
        ))
    });
    if me.restored.is_some() && config.check_bootstrap().is_err() {
        return BootstrapRound::Refused(format!(
            "this node has a restored state; list it among 1, 3 or 5 nodes in {PEERS} of all nodes, because the others \
             otherwise create an empty cluster"
        ));
    }
    match clusters.max_by_key(|(_, members)| members.index) {
        Some((cluster, _)) if me.restored.is_some() => BootstrapRound::Wait(format!(
            "this node has a restored state, but cluster {cluster} still runs; stop the other nodes, and start them with empty data directories"
        )),
        Some((cluster, members)) => join(&me.me, config, cluster, members),
        None => create(me, config, answers, fresh),
    }
}

/// Creates the cluster if all initial peers are ready for it and this node has the restored state or the lowest number.
fn create(
    me: &ClusterMembership,
    config: &Config,
    answers: &Answers,
    fresh: ClusterId,
) -> BootstrapRound {
    let mut members = vec![me.me.clone()];
    let mut missing = Vec::new();
    let mut restored = Vec::new();
    for (node, answer) in answers {
        let identified = answer
            .as_ref()
            .map_err(|why| format!("node {node} {why}"))
            .and_then(|response| {
                let identity = response.identity.as_ref();
                let identity = identity.ok_or_else(|| format!("node {node} sends no identity"))?;
                me.check_machine(identity)?;
                let disk =
                    id_from_wire(&identity.disk_id).filter(|_| identity.cluster_id.is_empty());
                let disk = disk.ok_or_else(|| {
                    format!("node {node} sends a malformed disk ID or malformed members")
                })?;
                Ok((identity, DiskId(disk), response))
            });
        let (identity, disk, response) = match identified {
            Ok(identified) => identified,
            Err(problem) => {
                missing.push(problem);
                continue;
            }
        };
        if identity.node_id != node.0 {
            return BootstrapRound::Wait(format!(
                "node {} responds at the address of node {node}; correct {PEERS}",
                identity.node_id
            ));
        }
        if let Err(refusal) = me.check_versions(identity) {
            return BootstrapRound::Wait(refusal);
        }
        let theirs: Vec<NodeId> = response.initial_peers.iter().copied().map(NodeId).collect();
        if theirs != me.initial_peers {
            return BootstrapRound::Wait(format!(
                "node {node} was started with the peers {}, this node with {}; make {PEERS} the same on all",
                list(&theirs),
                list(&me.initial_peers)
            ));
        }
        restored.extend(response.restored.then_some(*node));
        members.push(Member {
            peer: config.peers.get(node).cloned().unwrap_or_default(),
            role: me.restored.map_or(Role::Voter, |_| Role::Joining),
            ..Member::voter(*node, disk)
        });
    }
    let missing = missing.join(", ");
    restored.extend(me.restored.map(|_| me.me.raft_id));
    BootstrapRound::Wait(if !config.may_bootstrap() && me.restored.is_none() {
        format!("no member of a cluster responds; check {JOIN} and {PEERS}. {missing}")
    } else if !missing.is_empty() {
        format!("the first start of a cluster needs all nodes: {missing}")
    } else if restored.len() > 1 {
        format!(
            "the nodes {} have restored states; keep one, and start the others with empty data directories",
            list(&restored)
        )
    } else if let Some(creator) = restored
        .first()
        .or(me.initial_peers.first())
        .filter(|it| **it != me.me.raft_id)
    {
        format!("node {creator} is creating the cluster")
    } else {
        return BootstrapRound::InitialConfig(InitialConfig {
            cluster: me.restored.unwrap_or(fresh),
            members: members.into_iter().collect(),
        });
    })
}

fn join(me: &Member, config: &Config, cluster: ClusterId, members: Members) -> BootstrapRound {
    if members.with_disk(me.number, me.disk).is_some() {
        return BootstrapRound::InitialConfig(InitialConfig { cluster, members });
    }
    let address = match config.peer_listen {
        _ if !me.peer.is_empty() => me.peer.clone(),
        Some(listen) if !listen.ip().is_unspecified() => listen.to_string(),
        listen => format!("HOST:{}", listen.map_or(0, |listen| listen.port())),
    };
    let mut all = members.all.iter();
    let (problem, command) = match all.find(|old| old.number == me.number || old.peer == address) {
        Some(old) => (
            format!(
                "node {} of cluster {cluster} has another disk: its data directory was lost or replaced. If the old \
                 directory still exists, start this node with it. If this is an additional node, give it another number and address. \
                 Otherwise",
                old.raft_id
            ),
            format!(
                "`quorate cluster replace {} {address}`, which needs a leader{NEEDS_API}; {LOST_MAJORITY}",
                old.raft_id
            ),
        ),
        None => (
            format!("this node is not a member of cluster {cluster}. To admit it,"),
            format!("`quorate cluster add {address}`{NEEDS_API}"),
        ),
    };
    let is_automatic = config
        .stateful_set
        .as_ref()
        .is_some_and(|it| it.changes_members);
    if config.join.is_none() && !config.is_embedded {
        return BootstrapRound::Refused(format!(
            "{problem} start it with {JOIN}, and run {command}"
        ));
    }
    let reason = if is_automatic {
        format!(
            "this node has an empty data directory; the leader of cluster {cluster} admits it when the other members are a \
             healthy majority; {LOST_MAJORITY}"
        )
    } else {
        format!("{problem} run {command}")
    };
    BootstrapRound::NotAdmitted(cluster, reason)
}

fn list(nodes: &[NodeId]) -> String {
    Vec::from_iter(nodes.iter().map(ToString::to_string)).join(",")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::peers::fixtures::{CLUSTER, formed, member, unformed, wiped};

    fn config(node: NodeId) -> Config {
        Config::cluster(node.0, (1..=3).map(|node| (node, member(node).peer)), "")
    }

    fn evaluate(me: &ClusterMembership, answers: &Answers, fresh: ClusterId) -> BootstrapRound {
        super::evaluate(me, &config(me.me.raft_id), answers, fresh)
    }

    fn initial_config() -> InitialConfig {
        InitialConfig {
            cluster: CLUSTER,
            members: (1..=3).map(member).collect(),
        }
    }

    fn answers(list: impl IntoIterator<Item = ClusterMembership>) -> Answers {
        list.into_iter()
            .map(|membership| (membership.me.raft_id, Ok(membership.hello_response())))
            .collect()
    }

    #[test]
    fn the_node_with_the_lowest_id_creates_the_cluster_and_the_others_join_it() {
        let all = answers([unformed(2), unformed(3)]);
        assert_eq!(
            evaluate(&unformed(1), &all, CLUSTER),
            BootstrapRound::InitialConfig(initial_config())
        );
        let not_lowest = evaluate(
            &unformed(2),
            &answers([unformed(1), unformed(3)]),
            ClusterId(8),
        );
        assert!(matches!(not_lowest, BootstrapRound::Wait(_)));
        assert_eq!(
            evaluate(
                &unformed(2),
                &answers([formed(1), unformed(3)]),
                ClusterId(8)
            ),
            BootstrapRound::InitialConfig(initial_config())
        );
    }

    #[test]
    fn a_node_waits_for_missing_and_disagreeing_peers_and_is_rejected_after_it_lost_its_disk() {
        let mut one_missing = answers([unformed(2)]);
        one_missing.insert(NodeId(3), Err("cannot be reached".to_owned()));
        assert!(
            matches!(evaluate(&unformed(1), &one_missing, CLUSTER), BootstrapRound::Wait(why) if why.contains("node 3"))
        );

        let other_peers = ClusterMembership {
            initial_peers: vec![NodeId(1), NodeId(2)],
            ..unformed(2)
        };
        let disagree = evaluate(&unformed(1), &answers([other_peers, unformed(3)]), CLUSTER);
        assert!(matches!(disagree, BootstrapRound::Wait(why) if why.contains("1,2")));

        let newer = ClusterMembership {
            level: 2,
            ..unformed(2)
        };
        let mixed = evaluate(&unformed(1), &answers([newer, unformed(3)]), CLUSTER);
        assert_eq!(
            mixed,
            BootstrapRound::InitialConfig(initial_config()),
            "the levels of the nodes may differ"
        );

        assert!(
            matches!(evaluate(&wiped(unformed(2)), &answers([formed(1)]), ClusterId(8)), BootstrapRound::Refused(why) if why.contains("another disk"))
        );
        assert!(
            matches!(evaluate(&unformed(4), &answers([formed(1)]), ClusterId(8)), BootstrapRound::Refused(why) if why.contains("not a member"))
        );
    }

    #[test]
    fn a_joining_node_names_the_command_that_admits_it_and_never_creates_a_cluster_alone() {
        for (me, command) in [
            (wiped(unformed(2)), "`quorate cluster replace 2 host-2:1`"),
            (unformed(4), "`quorate cluster add host-4:1`"),
        ] {
            let joining = config(me.me.raft_id).joining();
            let round = super::evaluate(&me, &joining, &answers([formed(1)]), ClusterId(8));
            assert!(
                matches!(&round, BootstrapRound::NotAdmitted(CLUSTER, why) if why.contains(command) && why.ends_with(LOST_MAJORITY) == command.contains("replace")),
                "{round:?}"
            );
        }
        let alone = Config::cluster(1, [(1, "host-1:1")], "").joining();
        let round = super::evaluate(&unformed(1), &alone, &Answers::new(), CLUSTER);
        assert!(matches!(round, BootstrapRound::Wait(_)), "{round:?}");
    }

    #[test]
    fn only_the_node_with_the_restored_state_creates_the_cluster_and_votes() {
        let restored = |node| ClusterMembership {
            restored: Some(ClusterId(9)),
            ..unformed(node)
        };
        let round = |me, others: [ClusterMembership; 2]| evaluate(&me, &answers(others), CLUSTER);
        let BootstrapRound::InitialConfig(created) = round(restored(2), [unformed(1), unformed(3)])
        else {
            panic!("the cluster is created");
        };
        assert_eq!(
            (created.cluster, created.members.all.len()),
            (ClusterId(9), 3)
        );
        assert!(created.members.nodes(Role::votes).eq([NodeId(2)]));
        for (me, others, reason) in [
            (
                unformed(1),
                [restored(2), unformed(3)],
                "node 2 is creating",
            ),
            (restored(1), [restored(2), unformed(3)], "keep one"),
            (restored(1), [formed(2), unformed(3)], "still runs"),
        ] {
            assert!(
                matches!(round(me, others), BootstrapRound::Wait(why) if why.contains(reason)),
                "{reason}"
            );
        }
    }

    #[test]
    fn a_restored_node_creates_its_cluster_even_if_it_is_set_to_join_but_must_be_among_the_peers() {
        let restored = |node| ClusterMembership {
            restored: Some(CLUSTER),
            ..unformed(node)
        };
        let alone = Config::cluster(1, [(1, "host-1:1")], "").joining();
        let round = super::evaluate(&restored(1), &alone, &Answers::new(), ClusterId(8));
        assert!(matches!(round, BootstrapRound::InitialConfig(it) if it.cluster == CLUSTER));
        let round = evaluate(&restored(4), &answers([unformed(1)]), CLUSTER);
        assert!(matches!(round, BootstrapRound::Refused(why) if why.contains("empty cluster")));
    }

    #[test]
    fn a_node_of_another_pattern_is_rejected_and_the_others_wait() {
        let election = ClusterMembership {
            machine: "leader-election",
            ..unformed(3)
        };
        for queues in [[unformed(1), unformed(2)], [formed(1), formed(2)]] {
            let round = evaluate(&election, &answers(queues), CLUSTER);
            assert!(
                matches!(round, BootstrapRound::Refused(why) if why.contains("runs work-queue"))
            );
        }
        let round = evaluate(&unformed(1), &answers([unformed(2), election]), CLUSTER);
        assert!(matches!(round, BootstrapRound::Wait(why) if why.contains("runs leader-election")));
    }
}
