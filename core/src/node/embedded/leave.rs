//! The shutdown of an embedded node, which stays while another process needs the majority to finish its work.
//!
//! If all processes of an application are stopped together, the idle ones reach their shutdown first. Without them, a process that
//! still runs a job could not record its outcome. Each node announces its shutdown, and a node that has announced it needs nobody,
//! so nodes never wait for each other. A peer of a version that announces nothing counts as working until it is gone.

use crate::machine::StateMachine;
use crate::node::Node;
use crate::node::stateful_set::HELLO_TIMEOUT;
use crate::replica::Members;
use crate::types::NodeId;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The limit on the stay. It covers the drain and the grace of a worker in another process (13 s by default). After the same time
/// for the workers of this process, the shutdown still ends within the 30 s of Kubernetes.
const STAY_MAX: Duration = Duration::from_secs(14);

/// The time that the others get to close their idle sessions, which would otherwise each wait for a timeout.
const SESSIONS_MAX: Duration = Duration::from_secs(1);

/// The pause between two checks.
const PAUSE: Duration = Duration::from_millis(50);

/// What the clients of a state machine have yet to finish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenWork {
    /// Nothing.
    Nothing,
    /// Sessions are open, but no outcome is at stake.
    Sessions,
    /// Jobs run.
    Jobs,
}

/// The state of another member that responds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Peer {
    Ready,
    NotReady,
    Stopping,
}

impl<M: StateMachine> Node<M> {
    /// Like [`Node::shutdown`], after a limited stay for the work of other processes. Call it when this process has ended its own.
    pub async fn leave(&self, open_work: fn(&M) -> OpenWork) {
        self.shared.embedding.leaving.cancel();
        // The announcement comes before the question, so of two nodes that stop together, at least one sees the other.
        self.shared.peers.is_stopping.store(true, Ordering::SeqCst);
        let has_replicas = self.shared.store.is_none();
        if has_replicas
            && Box::pin(timeout(STAY_MAX, self.stay(open_work)))
                .await
                .is_err()
        {
            tracing::warn!(
                "this replica stops although jobs still run, and no majority is left to record their outcomes"
            );
        }
        self.shutdown().await;
    }

    async fn stay(&self, open_work: fn(&M) -> OpenWork) {
        let mut last_job = Instant::now();
        let mut is_logged = false;
        loop {
            let work = self
                .observe(move |group, _| open_work(group.machine()))
                .await;
            match work {
                Some(OpenWork::Jobs) => last_job = Instant::now(),
                Some(OpenWork::Sessions) if last_job.elapsed() < SESSIONS_MAX => {}
                _ => return,
            }
            let peers = self.responding_peers().await;
            if !is_needed(&self.shared.peers.members(), self.shared.node(), &peers) {
                return;
            }
            if work == Some(OpenWork::Jobs) && !std::mem::replace(&mut is_logged, true) {
                tracing::info!(
                    "jobs still run, and the majority depends on this replica; it stays for up to {STAY_MAX:?}"
                );
            }
            sleep(PAUSE).await;
        }
    }

    async fn responding_peers(&self) -> BTreeMap<NodeId, Peer> {
        let answers = self.shared.peers.hello(HELLO_TIMEOUT).await;
        let membership = self.shared.peers.membership().borrow();
        let peers = answers.into_iter().filter_map(|(node, answer)| {
            let answer = answer.ok()?;
            let is_member = membership.admits(answer.identity.as_ref()?);
            let peer = match answer.state.filter(|_| is_member)? {
                state if state.is_stopping => Peer::Stopping,
                state if state.ready => Peer::Ready,
                _ => Peer::NotReady,
            };
            Some((node, peer))
        });
        peers.collect()
    }
}

/// Whether a process that may still work has a majority with the node `me`, and none to rely on without it.
fn is_needed(members: &Members, me: NodeId, peers: &BTreeMap<NodeId, Peer>) -> bool {
    peers.values().any(|peer| *peer != Peer::Stopping)
        && members.is_quorum(|node| node == me || peers.contains_key(&node))
        && !members.is_quorum(|node| peers.get(&node) == Some(&Peer::Ready))
}

#[cfg(test)]
mod tests {
    use super::Peer::{NotReady, Ready, Stopping};
    use super::*;
    use crate::node::peers::fixtures::member;

    #[test]
    fn a_node_stays_only_if_that_keeps_the_majority_for_a_peer_that_works() {
        let cases: [(u64, &[Peer], bool); 10] = [
            (1, &[], false),
            (3, &[Ready, Ready], false),
            (3, &[Ready, NotReady], true),
            (3, &[Ready, Stopping], true),
            (3, &[Ready], true),
            (3, &[Stopping, Stopping], false),
            (3, &[], false),
            (5, &[Ready, Ready, Ready, Stopping], false),
            (5, &[Ready, Stopping], true),
            (5, &[Ready], false),
        ];
        for (voters, peers, expected) in cases {
            let members = (1..=voters).map(member).collect();
            let peers = (2..).map(NodeId).zip(peers.iter().copied()).collect();
            let found = is_needed(&members, NodeId(1), &peers);
            assert_eq!(found, expected, "{voters} voters, {peers:?}");
        }
    }
}
