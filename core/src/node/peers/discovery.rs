//! Finds the members of the cluster: for a new node, and for one that has missed changes.
//!
//! A node rejects a leader that it does not know, and a removed node receives no more entries. In both cases, the node has no
//! leader, so a node without a leader asks others for their member lists. It asks only known members and configured addresses, so
//! that an unknown node cannot get itself admitted by connecting.

use super::hello::hello;
use super::{Answers, Peers, members_of};
use crate::machine::StateMachine;
use crate::node::handle::Shared;
use crate::replica::Input;
use crate::standalone::JOIN;
use crate::types::NodeId;
use futures::future::{join, join_all};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The pause between two searches while this node has no leader. It is also the timeout for the response of each node.
const INTERVAL: Duration = Duration::from_millis(500);

/// While the replica has no leader, passes it the newest member list that other nodes know.
pub(super) async fn run<M: StateMachine>(shared: Arc<Shared<M>>) {
    while !shared.status.borrow().has_ended() {
        tokio::time::sleep(INTERVAL).await;
        if shared.status.borrow().replica.leader.is_some() {
            continue;
        }
        let (known, (found, _)) =
            join(shared.peers.hello(INTERVAL), shared.peers.search(INTERVAL)).await;
        let membership = shared.peers.membership().borrow().clone();
        let responses = known.values().chain(found.values()).flatten();
        let responses = responses.filter(|it| {
            it.identity
                .as_ref()
                .is_some_and(|it| membership.trusts_member_list_of(it))
        });
        if let Some(members) = responses
            .filter_map(members_of)
            .max_by_key(|members| members.index)
        {
            shared.offer(Input::Members(members));
        }
    }
}

impl Peers {
    /// Requests the states of the configured peers, and of the members that the configured APIs name. Also returns the reason
    /// if one of these APIs cannot be used.
    pub(in crate::node) async fn search(&self, limit: Duration) -> (Answers, Option<String>) {
        let (mut dialers, mut problem) = (BTreeMap::new(), None);
        let servers = self.servers.iter();
        for response in join_all(servers.map(|server| server.describe_once(limit))).await {
            match response {
                Ok(cluster) => dialers.extend(cluster.members.iter().filter_map(|member| {
                    let node = NodeId(member.node_id);
                    Some((node, self.dialer(node, None, &member.peer)?))
                })),
                Err(error) => {
                    problem = Some(format!(
                        "the members in {JOIN} cannot be asked: {}",
                        error.detail
                    ));
                }
            }
        }
        for dialer in &self.configured {
            dialers.insert(dialer.peer, dialer.clone());
        }
        (hello(dialers.into_values().collect(), limit).await, problem)
    }
}
