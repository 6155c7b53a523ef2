//! Describes the cluster for operators: what each member reports about itself, and what the leader knows about it.

use super::peers::Answers;
use super::{Node, NodeStatus};
use crate::machine::StateMachine;
use crate::replica::{Members, Progress, Request, Response, Role, is_much_slower};
use crate::types::GroupId;
use quorate_proto::cluster as pb;
use std::sync::Arc;
use std::time::Duration;

/// The limit on the response time of the other nodes. It is much shorter than the timeouts of clients, so that they receive the
/// state of the cluster even if a node does not respond.
const HELLO_TIMEOUT: Duration = Duration::from_millis(400);

/// A member is reported as slow if it lags behind the leader by at least this many milliseconds.
const SLOW_LAG_MS: u64 = 1_000;

impl<M: StateMachine> Node<M> {
    /// Returns the recent states of the other members.
    pub(super) async fn states(&self) -> Answers {
        // The requests run in a separate task, because other callers share the responses even if this caller is cancelled.
        let peers = Arc::clone(&self.shared.peers);
        let answers = tokio::spawn(async move { peers.recent_hello(HELLO_TIMEOUT).await });
        answers.await.unwrap_or_default()
    }

    pub(super) async fn progress(&self) -> Vec<Progress> {
        if self.shared.status.borrow().replica.leader.is_none() {
            return Vec::new();
        }
        match self
            .request(Request::Progress, Duration::ZERO, HELLO_TIMEOUT)
            .await
        {
            Ok(Response::Progress(progress)) => progress,
            _ => Vec::new(),
        }
    }

    /// Returns the description of the cluster with these members.
    pub(super) async fn describe_with(&self, members: &Members) -> pb::GetResponse {
        let (answers, progress) = futures::join!(self.states(), self.progress());
        let status = self.status().borrow().clone();
        let peers = &self.shared.peers;
        let membership = peers.membership().borrow();
        let describe = |member: &crate::replica::Member| {
            let (identity, state) = match answers.get(&member.raft_id) {
                _ if member.raft_id == status.node => (
                    Some(membership.identity()),
                    Some(membership.state(&status, &self.storage())),
                ),
                Some(Ok(answer)) => (answer.identity.clone(), answer.state.clone()),
                _ => (None, None),
            };
            // Another node can respond at the address of a member that has lost its disk.
            let identity = identity.filter(|identity| membership.admits(identity));
            let answer = answers.get(&member.raft_id).and_then(|it| it.as_ref().ok());
            pb::Member {
                has_successor: answer.is_some_and(|it| !it.joins.is_empty()) && identity.is_none(),
                node_id: member.raft_id.0,
                peer: peers.address(member).to_owned(),
                disk_id: member.disk.to_string(),
                learner: !member.role.votes(),
                joining: matches!(member.role, Role::Joining | Role::Incoming),
                leaving: member.role.will_leave(),
                state: state
                    .filter(|_| identity.is_some())
                    .map(|state| pb::NodeState {
                        ready: state.ready,
                        reason: state.reason,
                        term: state.term,
                        commit: state.commit,
                        applied: state.applied,
                        write_us: state.write_us,
                        free_bytes: state.free_bytes,
                        total_bytes: state.total_bytes,
                        snapshot_index: state.snapshot_index,
                        snapshot_bytes: state.snapshot_bytes,
                        snapshot_time_ms: state.snapshot_time_ms,
                        values_disk_bytes: state.values_disk_bytes,
                        is_disk_full: state.is_disk_full,
                        damaged_blocks: state.damaged_blocks,
                        unrepaired_blocks: state.unrepaired_blocks,
                        lost_bytes: state.lost_bytes,
                        is_copied_store: state.is_copied_store,
                        rejected_rows: state.rejected_rows,
                    }),
                levels: identity.as_ref().map(|identity| pb::Levels {
                    min: identity.machine_level_min,
                    max: identity.machine_level_max,
                }),
                version: identity.map(|it| it.version).unwrap_or_default(),
                progress: progress
                    .iter()
                    .find(|it| it.node == member.raft_id)
                    .map(|it| pb::Progress {
                        matched: it.matched.0,
                        lag_ms: it.lag_ms,
                        last_contact_ms: it.last_contact_ms,
                    }),
            }
        };
        let mut described = Vec::from_iter(members.all.iter().map(describe));
        flag_slow_members(&mut described);
        pb::GetResponse {
            cluster_id: status.cluster.map(|id| id.to_string()).unwrap_or_default(),
            group: GroupId(0).0,
            term: status.replica.term.0,
            leader: status.replica.leader.map_or(0, |leader| leader.0),
            level: status.replica.level.into(),
            members: described,
            node_id: status.node.0,
            changing: members.is_changing(),
            joint: members.is_joint(),
            config_index: members.index.0,
            store: self.shared.store.clone().unwrap_or_default(),
            usage: self.usage(&status, &answers),
            replicas: peers
                .stateful_set
                .as_ref()
                .and_then(super::StatefulSet::replicas),
        }
    }

    /// Returns the usage that the leader reports. Otherwise it returns that of this node, which does not know the other disks.
    fn usage(&self, status: &NodeStatus, answers: &Answers) -> Option<pb::Usage> {
        let leader = status.replica.leader;
        let answer = leader.and_then(|leader| answers.get(&leader)?.as_ref().ok());
        let of_leader = answer.and_then(|answer| answer.state.as_ref()?.usage);
        let usage = of_leader.or(self.shared.examiner.usage.borrow().usage)?;
        let knows_disks = of_leader.is_some() || leader == Some(status.node);
        Some(pb::Usage {
            state_bytes: usage.state_bytes,
            state_bytes_max: usage.state_bytes_max,
            values_bytes: usage.values_bytes,
            room_bytes: usage.room_bytes.filter(|_| knows_disks),
        })
    }
}

/// Sets the `reason` of each member that reports no problem itself, but has a much slower disk than another one or lags behind.
fn flag_slow_members(members: &mut [pb::Member]) {
    let write_times = members
        .iter()
        .filter_map(|member| Some(member.state.as_ref()?.write_us));
    let fastest = Duration::from_micros(write_times.filter(|us| *us > 0).min().unwrap_or(0));
    for member in members {
        let lag_ms = member.progress.map_or(0, |progress| progress.lag_ms);
        let Some(state) = member
            .state
            .as_mut()
            .filter(|state| state.reason.is_empty())
        else {
            continue;
        };
        let write_time = Duration::from_micros(state.write_us);
        if is_much_slower(write_time, fastest) {
            state.reason = format!(
                "slow disk: a write takes {write_time:.0?}, and {fastest:.1?} on the fastest node; check the volume, or replace the node"
            );
        } else if lag_ms >= SLOW_LAG_MS {
            state.reason = format!(
                "slow member: {lag_ms} ms behind the leader; check its network and processors, and its free space"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_disk_and_a_lagging_member_are_named() {
        let member = |(write_us, lag_ms)| pb::Member {
            state: Some(pb::NodeState {
                write_us,
                ..Default::default()
            }),
            progress: Some(pb::Progress {
                lag_ms,
                ..Default::default()
            }),
            ..Default::default()
        };
        let mut members = [
            (2_000, 0),
            (0, 0),
            (15_000, 900),
            (80_000, 0),
            (2_000, 3_000),
        ]
        .map(member);
        flag_slow_members(&mut members);
        let reasons = members.map(|member| {
            member
                .state
                .unwrap()
                .reason
                .split(':')
                .next()
                .unwrap()
                .to_owned()
        });
        assert_eq!(reasons, ["", "", "", "slow disk", "slow member"]);
    }
}
