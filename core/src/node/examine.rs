//! Collects the facts from which `quorate doctor` finds the problems of a cluster.

use super::peers::{CLOCK_INTERVAL, own_clocks};
use super::{Config, HostSettings, Node};
use crate::clock;
use crate::machine::StateMachine;
use crate::replica::{LogTimeOffset, Member};
use crate::types::{ClockReading, MonoInstant, NodeId};
use quorate_proto::cluster as pb;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Mutex, watch};

/// The timeout for a node to examine its host. Peers wait a little longer for its facts.
const HOST_TIMEOUT: Duration = Duration::from_secs(3);

/// The interval at which the wall clock is compared with the monotonic clock. If they have diverged by at least `STEP_MS_MIN`
/// within one interval, the wall clock has made a *step*.
const STEP_INTERVAL: Duration = Duration::from_secs(5);
const STEP_MS_MIN: u64 = 1_000;

/// The time for which a step of the wall clock is reported.
const STEP_REPORTED: Duration = Duration::from_secs(24 * 60 * 60);

/// The settings and observations that a node reports.
pub(super) struct Examiner {
    /// Locked while the host is examined, so that a disk that does not respond blocks only one thread.
    pub(super) host: Arc<Mutex<HostSettings>>,
    #[cfg(feature = "server")]
    pub(super) peer_tls: Option<crate::tls::CertFiles>,
    peers: BTreeMap<NodeId, String>,
    /// Whether this node would create a cluster of one node if its data directory were empty.
    starts_alone: bool,
    /// The time and the size in milliseconds of the last step of the wall clock.
    step: watch::Sender<(MonoInstant, i64)>,
    /// Whether the last known offset of the log time was large.
    is_log_time_wrong: AtomicBool,
    /// The last measurement of the volume and the snapshot.
    pub(super) storage: watch::Sender<quorate_proto::peer::NodeState>,
    /// The last measurement of the usage and the files of values.
    pub(super) usage: watch::Sender<quorate_proto::peer::NodeState>,
    /// Locked while facts are collected, so that many clients cannot use up the connections of the peer ports.
    collecting: Mutex<()>,
}

impl Examiner {
    pub(super) fn new(config: &Config) -> Self {
        let host = HostSettings {
            // The syncs of a cache delay no request.
            data_dir: config.data_dir.clone().filter(|_| config.store.is_none()),
            certificates: config
                .peer_tls
                .iter()
                .chain(&config.api_tls)
                .cloned()
                .collect(),
            connections_max: config.api_connections_max,
            memory_bytes: config.memory_bytes,
        };
        Self {
            host: Arc::new(Mutex::new(host)),
            #[cfg(feature = "server")]
            peer_tls: config.peer_tls.clone(),
            peers: config
                .store
                .as_ref()
                .map_or_else(|| config.peers.clone(), |_| BTreeMap::new()),
            starts_alone: config.store.is_none()
                && config.may_bootstrap()
                && config.peers.len() == 1,
            step: watch::Sender::default(),
            is_log_time_wrong: AtomicBool::new(false),
            storage: watch::Sender::default(),
            usage: watch::Sender::default(),
            collecting: Mutex::default(),
        }
    }

    /// Records the steps of the wall clock. Never returns.
    pub(super) async fn watch_clock(&self) {
        let mut before = clock::now();
        loop {
            tokio::time::sleep(STEP_INTERVAL).await;
            let now = clock::now();
            if let Some(step_ms) = step_ms(before, now) {
                tracing::warn!(step_ms, "the wall clock was set, or the host was suspended");
                self.step.send_replace((now.mono, step_ms));
            }
            before = now;
        }
    }

    /// Updates the metric of the log time. It also logs when a large offset begins and ends, because an embedded node may have no hints.
    pub(super) fn record_log_time(&self, offset: Option<LogTimeOffset>) {
        let Some(offset) = offset else {
            return;
        };
        let offset_s = (offset.log.0 as f64 - offset.wall.0 as f64) / 1000.0;
        metrics::gauge!("quorate_log_time_offset_seconds").set(offset_s);
        let is_wrong = offset.is_large();
        let was_wrong = self.is_log_time_wrong.swap(is_wrong, Ordering::Relaxed);
        if is_wrong && !was_wrong {
            let side = if offset.is_ahead() {
                "ahead of"
            } else {
                "behind"
            };
            let ends_in_s = offset.ends_in_ms() / 1000;
            tracing::warn!(offset_s, ends_in_s, "the log time is {side} the wall clock");
        } else if was_wrong && !is_wrong {
            tracing::info!("the log time is close to the wall clock again");
        }
    }

    async fn host(&self) -> Option<pb::Host> {
        let examined = async {
            let host = Arc::clone(&self.host).lock_owned().await;
            tokio::task::spawn_blocking(move || host.examine())
                .await
                .ok()
        };
        tokio::time::timeout(HOST_TIMEOUT, examined).await.ok()?
    }
}

/// Returns by how much the wall clock has jumped between two readings, if it has.
fn step_ms(before: ClockReading, now: ClockReading) -> Option<i64> {
    let elapsed_ms = now.mono.saturating_duration_since(before.mono).as_millis() as i64;
    let step_ms = now.wall_ms as i64 - before.wall_ms as i64 - elapsed_ms;
    (step_ms.unsigned_abs() >= STEP_MS_MIN).then_some(step_ms)
}

impl<M: StateMachine> Node<M> {
    /// Returns the last measurements, as peers receive them.
    pub(super) fn storage(&self) -> quorate_proto::peer::NodeState {
        let examiner = &self.shared.examiner;
        let (volume, data) = (examiner.storage.borrow(), examiner.usage.borrow());
        quorate_proto::peer::NodeState {
            values_disk_bytes: data.values_disk_bytes,
            is_disk_full: data.is_disk_full,
            damaged_blocks: data.damaged_blocks,
            unrepaired_blocks: data.unrepaired_blocks,
            lost_bytes: data.lost_bytes,
            // Until the values are active, the messages between peers are those of version 0.1.0.
            usage: data.usage.filter(|it| it.values_bytes.is_some()),
            is_stopping: self.shared.peers.is_stopping.load(Ordering::SeqCst),
            ..volume.clone()
        }
    }

    /// Returns the cluster and the facts of all members.
    pub(super) async fn examine_members(&self) -> pb::ExamineResponse {
        let _collecting = self.shared.examiner.collecting.lock().await;
        let clocks = async {
            let first = own_clocks();
            tokio::time::sleep(CLOCK_INTERVAL).await;
            vec![first, own_clocks()]
        };
        let peers = &self.shared.peers;
        let members = peers.members();
        let (cluster, own, clocks, mut facts) = futures::join!(
            Box::pin(self.describe_with(&members)),
            self.own_facts(),
            clocks,
            peers.facts()
        );
        facts.push(pb::Facts { clocks, ..own });
        facts.sort_by_key(|facts| facts.node_id);
        pb::ExamineResponse {
            cluster: Some(cluster),
            facts,
        }
    }

    /// Returns the facts of this node, without its clocks.
    pub(super) async fn own_facts(&self) -> pb::Facts {
        let examiner = &self.shared.examiner;
        let (host, states) = futures::join!(examiner.host(), self.states());
        let status = self.status().borrow().clone();
        let membership = self.shared.peers.membership().borrow().clone();
        let unreachable = states.into_iter().filter_map(|(node, state)| {
            let reason = match state.map(|state| state.identity) {
                Ok(Some(it)) if it.node_id == node.0 && membership.admits(&it) => return None,
                Ok(_) => "is not the node that responds at its address".to_owned(),
                Err(reason) => reason,
            };
            Some((node.0, reason))
        });
        let is_member = |peer: NodeId| {
            let has_it = |member: &Member| member.raft_id == peer || member.number == peer;
            membership.members.all.iter().any(has_it)
        };
        let (stepped, step_ms) = *examiner.step.borrow();
        let is_recent = clock::monotonic().saturating_duration_since(stepped) < STEP_REPORTED;
        pb::Facts {
            node_id: status.node.0,
            host,
            unreachable: unreachable.collect(),
            unknown_peers: examiner
                .peers
                .keys()
                .filter(|peer| !is_member(**peer))
                .map(|peer| peer.0)
                .collect(),
            starts_alone: examiner.starts_alone,
            restricts_votes: status.replica.restricts_votes,
            clock_step_ms: if is_recent { step_ms } else { 0 },
            ..pb::Facts::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_of_the_wall_clock_is_distinguished_from_the_passing_of_time() {
        let at = |seconds: u64, wall_ms| ClockReading {
            mono: MonoInstant(seconds * 1_000_000_000),
            wall_ms,
        };
        let steps =
            [160_020, 163_000, 40_000].map(|wall_ms| step_ms(at(1, 100_000), at(61, wall_ms)));
        assert_eq!(steps, [None, Some(3_000), Some(-120_000)]);
    }
}
