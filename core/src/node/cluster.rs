//! The administration interface of the cluster.

use super::Node;
use super::config::is_address;
use super::handle::unexpected_response;
use super::peers::number_of;
use crate::error::{Code, Error};
use crate::machine::StateMachine;
use crate::replica::store::no_members;
use crate::replica::{Change, Control, Member, Members, Request, Response, Role, id_from_wire};
use crate::service::{BackupStream, ClusterService, TIMEOUT_DEFAULT};
use crate::standalone::Setting;
use crate::types::{ClusterId, DiskId, NodeId, Principal};
use async_trait::async_trait;
use quorate_proto::cluster::{ChangeRequest, ExamineResponse, GetResponse, NewMember};
use quorate_proto::peer::HelloResponse;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The settings with which a new node finds this cluster.
const JOIN_MEMBERS: Setting = Setting(
    "QUORATE_JOIN set to the members of this cluster",
    "NodeConfig::joining, with members of this cluster among its peers",
);

/// The limit on the new members in one request.
const NEW_MEMBERS_MAX: usize = 5;

/// The time for which a request waits for a new node that is just starting, and the pause between its attempts.
const NEW_NODE_WAIT: Duration = Duration::from_secs(2);
const NEW_NODE_PAUSE: Duration = Duration::from_millis(100);

/// The timeout for the leader to accept a change or a transfer.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// The time for which a request waits for the end of a change. Together, the three timeouts in this file are shorter than the
/// timeout of clients.
const CHANGE_WAIT: Duration = Duration::from_secs(5);

#[async_trait]
impl<M: StateMachine> ClusterService for Node<M> {
    async fn describe(&self) -> Result<GetResponse, Error> {
        Ok(self.describe_with(&self.shared.peers.members()).await)
    }

    async fn change(
        &self,
        principal: &Principal,
        request: ChangeRequest,
    ) -> Result<GetResponse, Error> {
        let change = self.prepare_change(&request).await?;
        let response = self.request(Request::Change(change), Duration::ZERO, LEADER_TIMEOUT);
        let Response::Changed(mut members) = response.await? else {
            return Err(unexpected_response());
        };
        if !request.dry_run {
            tracing::info!(
                principal = &*principal.0,
                ?request,
                "began a change of the members"
            );
            let mut membership = self.shared.peers.membership().subscribe();
            let complete = membership
                .wait_for(|it| it.members.index >= members.index && !it.members.is_changing());
            let _ = timeout(CHANGE_WAIT, complete).await.map(drop);
            members = std::cmp::max_by_key(members, self.shared.peers.members(), |members| {
                members.index
            });
        }
        Ok(self.describe_with(&members).await)
    }

    async fn transfer(&self, principal: &Principal, to: u64) -> Result<GetResponse, Error> {
        let request = Request::Transfer((to != 0).then_some(NodeId(to)));
        let Response::Transferring(to) = self
            .request(request, Duration::ZERO, LEADER_TIMEOUT)
            .await?
        else {
            return Err(unexpected_response());
        };
        tracing::info!(principal = &*principal.0, peer = %to, "began a transfer of the leadership");
        let mut status = self.status();
        let leads =
            status.wait_for(|status| status.replica.leader == Some(to) && status.replica.ready);
        if timeout(LEADER_TIMEOUT, leads).await.is_err() {
            let detail =
                format!("node {to} has not taken over the leadership; its log may have the reason");
            return Err(Error::new(Code::DeadlineExceeded, detail));
        }
        self.describe().await
    }

    async fn upgrade(&self, principal: &Principal, level: u16) -> Result<u16, Error> {
        let active = self.control(principal, Control::Activate { level }, TIMEOUT_DEFAULT);
        Ok(u16::try_from(active.await?).unwrap_or(u16::MAX))
    }

    async fn backup(&self, principal: &Principal) -> Result<BackupStream, Error> {
        let backup = self.backup_for_client().await?;
        tracing::info!(principal = &*principal.0, "began a backup");
        Ok(backup)
    }

    async fn facts(&self) -> Result<ExamineResponse, Error> {
        Ok(Box::pin(self.examine_members()).await)
    }
}

impl<M: StateMachine> Node<M> {
    /// Completes a request with the information that the leader lacks: the disk IDs of the new nodes, and the peer addresses that
    /// are configured on this node.
    async fn prepare_change(&self, request: &ChangeRequest) -> Result<Change, Error> {
        if self.shared.store.is_some() {
            return Err(no_members());
        }
        if !self.shared.status.borrow().replica.ready {
            return Err(self.no_leader());
        }
        if request.add.len() > NEW_MEMBERS_MAX {
            return Err(Error::invalid(format!(
                "add: a change has at most {NEW_MEMBERS_MAX} new members"
            )));
        }
        let (peers, own) = (&self.shared.peers, self.shared.node());
        let members = peers.members();
        let add = request
            .add
            .iter()
            .map(|new| self.check_new_member(new, &members));
        let add = futures::future::try_join_all(add).await?;
        if matches!(&peers.stateful_set, Some(set) if set.changes_members) {
            add.iter().try_for_each(Member::check_stays_learner)?;
        }
        // A configured address may be out of date, so it is recorded only if its member responds there.
        let states = self.states().await;
        let responds = |member: &&Member| {
            let identity = states
                .get(&member.raft_id)
                .and_then(|state| state.as_ref().ok()?.identity.as_ref());
            member.raft_id == own
                || identity.is_some_and(|it| id_from_wire(&it.disk_id) == Some(member.disk.0))
        };
        let addresses = members.all.iter().filter(responds);
        let replaced = request.add.iter().map(|new| &new.replaces);
        let remove = request.remove.iter().chain(replaced.filter(|id| **id != 0));
        Ok(Change {
            add,
            remove: remove.copied().map(NodeId).collect(),
            promote: request.promote.iter().copied().map(NodeId).collect(),
            addresses: addresses
                .map(|member| (member.raft_id, peers.address(member).to_owned()))
                .collect(),
            dry_run: request.dry_run,
        })
    }

    /// Checks that a node waits to be admitted to this cluster and can take part in it, and returns it as a member.
    async fn check_new_member(&self, new: &NewMember, members: &Members) -> Result<Member, Error> {
        let peer = &new.peer;
        if !is_address(peer) {
            return Err(Error::invalid(
                "peer: write the host:port on which the new node listens for other nodes",
            ));
        }
        let is_learner = match members.get(NodeId(new.replaces)) {
            Some(old) => old.role == Role::Learner,
            None if new.replaces == 0 => new.learner,
            None => return Err(members.no_such_member(NodeId(new.replaces))),
        };
        if let [only] = &members.all[..] {
            only.check_address(self.shared.peers.address(only))?;
        }
        let deadline = Instant::now() + NEW_NODE_WAIT;
        let knows_cluster = |response: &HelloResponse| {
            let identity = response.identity.as_ref();
            !response.joins.is_empty() || identity.is_some_and(|it| !it.cluster_id.is_empty())
        };
        let response = loop {
            let response = self.shared.peers.hello_at(peer).await;
            if response.as_ref().is_ok_and(knows_cluster) || Instant::now() >= deadline {
                break response;
            }
            tokio::time::sleep(NEW_NODE_PAUSE).await;
        };
        let remedy = format!("start it with an empty data directory and with {JOIN_MEMBERS}");
        let invalid = |problem: String| Error::invalid(format!("the node at {peer} {problem}"));
        let response = response
            .map_err(|problem| invalid(format!("{problem}; {remedy}, and name its peer port")))?;
        let identity = response.identity.unwrap_or_default();
        let status = self.status().borrow().clone();
        let membership = self.shared.peers.membership().borrow();
        membership
            .check_machine(&identity)
            .map_err(Error::invalid)?;
        let cluster = |id: &[u8]| id_from_wire(id).map(ClusterId);
        match (cluster(&identity.cluster_id), cluster(&response.joins)) {
            (None, joins) if joins == status.cluster => {}
            // The node is already a member. The leader reports this error.
            _ if membership.admits(&identity) => {}
            (own, _) if own == status.cluster => {
                return Err(invalid(format!("was removed from this cluster; {remedy}")));
            }
            (Some(other), _) => {
                return Err(invalid(format!(
                    "belongs to another cluster, {other}; check the address, or if that cluster was given up, {remedy}"
                )));
            }
            (None, _) => {
                return Err(invalid(format!(
                    "is not waiting to be admitted to this cluster; {remedy}"
                )));
            }
        }
        let level = u32::from(status.replica.level);
        if level > identity.machine_level_max {
            return Err(invalid(format!(
                "does not know machine level {level}; run the version of the other nodes"
            )));
        }
        let disk = id_from_wire(&identity.disk_id)
            .ok_or_else(|| invalid("sends a malformed disk ID".to_owned()))?;
        Ok(Member {
            raft_id: NodeId(new.node_id),
            disk: DiskId(disk),
            number: number_of(&identity),
            peer: peer.clone(),
            role: if is_learner {
                Role::Learner
            } else {
                Role::Voter
            },
        })
    }
}
