//! Simulates nodes of two versions: a rolling upgrade, rollbacks, the activation of the next machine level, and
//! requests that a node forwards to a leader of the other version.

use super::*;
use quorate_core::codec::{self, CodecError};
use quorate_core::error::Code;
use quorate_core::replica::Control;
use quorate_core::types::Principal;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Mean time between two restarts with another version, and between two attempts to activate the level.
const UPGRADE_EVERY_MS: u64 = 700;
const ACTIVATE_EVERY_MS: u64 = 300;

/// How the versions change during a run. Each node starts with either version.
#[derive(Clone, Copy, Debug)]
pub(super) struct Upgrade {
    rng: u64,
    /// Nodes can return to the current version until this time.
    back_until: SimTime,
}

impl Upgrade {
    /// Draws the upgrade of a seed. Half of the runs have none.
    pub(super) fn draw(seed: u64) -> Option<Self> {
        // A separate generator, so that the faults of a seed do not depend on the upgrade.
        let mut rng = Rng::new(seed.rotate_left(32) ^ 0x0075_7067_7261_6465);
        let back_until = if rng.chance(500) {
            rng.range(1_000, 6_000) * MS
        } else {
            0
        };
        rng.chance(500).then(|| Self {
            rng: rng.draw(),
            back_until,
        })
    }
}

impl<P: Workload> World<P> {
    /// Returns whether the next node starts with the next version.
    pub(super) fn begins_next(&mut self) -> bool {
        self.upgrade.as_mut().is_some_and(|upgrade| {
            upgrade.rng >>= 1;
            upgrade.rng & 1 == 1
        })
    }

    pub(super) fn schedule_upgrade(&mut self) {
        if self.upgrade.is_some() {
            self.again(UPGRADE_EVERY_MS, Event::Upgrade);
            self.again(ACTIVATE_EVERY_MS, Event::Activate);
        }
    }

    /// Restarts a node with the other version, if this is allowed.
    pub(super) fn upgrade(&mut self) {
        self.again(UPGRADE_EVERY_MS, Event::Upgrade);
        let id = self.any_node();
        let may_return = self.may_return();
        let Some(node) = self.nodes.get_mut(&id) else {
            return;
        };
        if node.next && !may_return {
            return;
        }
        node.next = !node.next;
        let what = if node.next { "upgrades" } else { "rollbacks" };
        self.count(what);
        self.kill(id, false);
        let delay = self.rng.range(10, 300) * MS;
        self.at(self.now + delay, Event::Restart { node: id });
    }

    /// Returns whether nodes can return to the current version: its level is active, and the next one cannot be
    /// activated yet.
    fn may_return(&self) -> bool {
        let early = self
            .upgrade
            .is_some_and(|upgrade| self.now < upgrade.back_until);
        let mut levels = self.statuses.values().map(|status| status.level);
        early
            && levels.clone().any(|level| level > 0)
            && levels.all(|level| level < next_level::LEVEL)
    }

    /// Activates the next level. If some nodes do not support it, the cluster must reject this. The activation waits
    /// while the leader may not know that a node has returned to the current version.
    pub(super) fn activate(&mut self) {
        let Some(Upgrade { back_until, .. }) = self.upgrade else {
            return;
        };
        let all = self.nodes.values().all(|node| node.next);
        if all && self.now >= back_until || back_until == 0 {
            self.request_level(next_level::LEVEL);
        }
        if !self.is_upgraded() {
            let delay = self.rng.range(1, 2 * ACTIVATE_EVERY_MS) * MS;
            self.at(self.now + delay, Event::Activate);
        }
    }

    /// Asks the leader to activate a level, if there is one.
    pub(super) fn request_level(&mut self, level: u16) {
        let input = Input::Request {
            id: UNWATCHED,
            request: Request::Control {
                principal: Principal::anonymous(),
                control: Control::Activate { level },
            },
            wait_until: None,
        };
        if let Some(leader) = self.leader() {
            self.input(leader, input);
        }
    }

    /// Stops all nodes that run the current version. They restart with the next one.
    pub(super) fn complete_upgrade(&mut self) {
        if self.upgrade.is_none() {
            return;
        }
        let old = self.nodes.values().filter(|node| !node.next);
        for id in old.map(|node| node.id).collect::<Vec<_>>() {
            self.kill(id, false);
            if let Some(node) = self.nodes.get_mut(&id) {
                node.next = true;
            }
        }
    }

    /// Returns whether all levels that the run activates are active.
    pub(super) fn is_upgraded(&self) -> bool {
        let mut levels = self.statuses.values().map(|status| status.level);
        self.has_migrated()
            && (self.upgrade.is_none() || levels.any(|level| level == next_level::LEVEL))
    }

    /// Forwards a request to the leader that the node knows. Both nodes encode and decode it with their version.
    pub(super) fn forward(
        &mut self,
        via: NodeId,
        request: Request<P::Machine>,
    ) -> Result<(NodeId, Request<P::Machine>), Error> {
        if self.upgrade.is_none() {
            return Ok((via, request));
        }
        let status = self.statuses.get(&via);
        let leader = status.and_then(|status| status.leader);
        let leader =
            leader.filter(|leader| self.network.passes(via, *leader) && self.admits(*leader, via));
        let leader = leader.unwrap_or(via);
        if leader != via {
            self.count("forwarded");
        }
        match self.pass(via, leader, &request) {
            Ok(request) => Ok((leader, request)),
            Err(error) => Err(Error::new(Code::LevelNotActive, error.to_string())),
        }
    }

    /// Returns whether a peer still exists, and a node keeps its connections. A removed peer may run a version without the active level.
    pub(super) fn admits(&self, node: NodeId, peer: NodeId) -> bool {
        let members = self.known.get(&node);
        let is_removed = members.is_some_and(|members| members.removed.contains(&peer));
        self.nodes.contains_key(&peer) && (node == peer || !is_removed)
    }

    /// Passes the response back to the node that forwarded the request.
    pub(super) fn pass_back(
        &self,
        leader: NodeId,
        via: NodeId,
        response: Response<P::Machine>,
    ) -> Result<Response<P::Machine>, String> {
        if self.upgrade.is_none() {
            return Ok(response);
        }
        self.pass(leader, via, &response).map_err(|error| {
            format!("node {via} cannot decode an answer of node {leader}: {error}")
        })
    }

    /// Encodes a value with the version of one node and decodes it with that of another.
    fn pass<T: Serialize + DeserializeOwned>(
        &self,
        from: NodeId,
        to: NodeId,
        value: &T,
    ) -> Result<T, CodecError> {
        let next = |node| self.nodes.get(&node).is_some_and(|node| node.next);
        next_level::run(next(from));
        let bytes = codec::encode(value);
        next_level::run(next(to));
        codec::decode(&bytes)
    }
}
