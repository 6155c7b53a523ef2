//! The rules for a cluster as a whole.

use super::{Report, node};
use quorate_core::error::Hint;
use quorate_core::runtime::cluster::usage_hints;
use quorate_core::standalone::LOST_MAJORITY;
use quorate_proto::cluster::{Facts, GetResponse, Member};
use std::collections::{BTreeMap, BTreeSet};

/// The subject of findings that concern no single node.
const CLUSTER: &str = "cluster";

/// A member that lags behind the leader by at least this time is reported.
const LAG_MS_MAX: u64 = 1_000;

impl Report {
    /// Checks a cluster. `facts` contains what each member has reported about itself and its connections.
    pub(crate) fn cluster(&mut self, cluster: &GetResponse, facts: &[Facts]) {
        if !cluster.store.is_empty() {
            return self.in_store(cluster, facts);
        }
        if cluster.leader == 0 {
            self.add(
                "leader",
                CLUSTER,
                "it has no leader",
                &format!("start and connect a majority of the voters; {LOST_MAJORITY}"),
            );
        }
        for member in &cluster.members {
            self.connections(cluster, member, facts);
            if let Some(own) = facts
                .iter()
                .find(|it| it.node_id == member.node_id && it.failure.is_empty())
            {
                self.member(cluster, member, own);
            }
        }
        self.clocks(facts);
        self.versions(cluster);
        self.placement(cluster, facts);
        self.usage(cluster);
    }

    /// Checks the processes that share a log in a database. They need no majority.
    fn in_store(&mut self, cluster: &GetResponse, facts: &[Facts]) {
        let store = &cluster.store;
        if cluster.leader == 0 {
            self.add(
                "leader",
                CLUSTER,
                "no process owns its log",
                &format!("check {store}"),
            );
        }
        for own in facts {
            let subject = &node(own.node_id);
            if let Some(host) = &own.host {
                self.host(subject, host);
            }
            for (id, reason) in &own.unreachable {
                self.add(
                    "peers",
                    subject,
                    &format!("from this node, node {id} {reason}"),
                    "correct the firewall or the certificates, or set QUORATE_PEER_LISTEN there to an address that the others can reach",
                );
            }
        }
        let states = cluster
            .members
            .iter()
            .filter_map(|it| Some((it.node_id, it.state.as_ref()?)));
        for (id, state) in states {
            if !state.ready {
                let problem = format!("it is not ready: {}", state.reason);
                self.add(
                    "store",
                    &node(id),
                    &problem,
                    "correct that cause; the process then continues by itself",
                );
            }
        }
        self.clocks(facts);
        self.versions(cluster);
        self.usage(cluster);
    }

    fn usage(&mut self, cluster: &GetResponse) {
        for hint in usage_hints(cluster) {
            self.hint(
                hint.kind,
                &hint.subject,
                &hint.problem,
                &hint.detail,
                hint.remedy,
            );
        }
    }

    /// Checks the connections from all other members to this one.
    fn connections(&mut self, cluster: &GetResponse, member: &Member, facts: &[Facts]) {
        let Member {
            node_id: id, peer, ..
        } = member;
        let others = facts
            .iter()
            .filter(|it| it.node_id != *id && it.failure.is_empty());
        let failed = Vec::from_iter(
            others
                .clone()
                .filter_map(|it| Some((it.node_id, it.unreachable.get(id)?))),
        );
        let failure = facts
            .iter()
            .find(|it| it.node_id == *id && !it.failure.is_empty());
        // A member that has sent no facts is reported as down, unless some of the others reach it and some do not. In all other
        // cases, each failed connection is reported.
        if let Some(Facts { failure, .. }) =
            failure.filter(|_| failed.is_empty() || failed.len() == others.count())
        {
            let if_lost = match cluster.leader {
                0 => Hint::new(LOST_MAJORITY),
                _ => Hint::command(
                    "if its data is lost, start it with an empty directory and run",
                    ["cluster", "replace", &id.to_string(), peer],
                    "",
                ),
            };
            return self.advise(
                "peers",
                &node(*id),
                &format!("it {failure}"),
                &[Hint::new(format!("start it at {peer}")), if_lost],
            );
        }
        for (from, reason) in failed {
            self.add(
                "peers",
                &node(from),
                &format!("from this node, node {id} {reason}"),
                &format!("run `curl telnet://{peer}` on its host, and correct the firewall, the certificates, or its QUORATE_PEERS"),
            );
        }
    }

    fn member(&mut self, cluster: &GetResponse, member: &Member, facts: &Facts) {
        let (id, subject) = (member.node_id, &node(member.node_id));
        let replace = |before| {
            Hint::command(
                before,
                ["cluster", "replace", &id.to_string(), "ADDRESS"],
                "",
            )
        };
        match &facts.host {
            Some(host) => self.host(subject, host),
            None => self.advise(
                "data_dir",
                subject,
                "its disk does not respond",
                &[replace("check `dmesg` on its host, or run")],
            ),
        }
        let lag_ms = member.progress.map_or(0, |progress| progress.lag_ms);
        let unready = member
            .state
            .as_ref()
            .filter(|state| !state.ready && cluster.leader != 0);
        let problem = match unready {
            Some(state) => Some(format!("it is not ready: {}", state.reason)),
            None => (lag_ms >= LAG_MS_MAX).then(|| format!("it is {lag_ms} ms behind the leader")),
        };
        if let Some(problem) = problem {
            self.advise(
                "lag",
                subject,
                &problem,
                &[
                    Hint::command(
                        "if",
                        ["cluster", "status"],
                        "shows no progress, check its log",
                    ),
                    replace("or run"),
                ],
            );
        }
        if facts.restricts_votes {
            self.advise(
                "vote_restriction",
                subject,
                "the end of its log was damaged, so it withholds votes until it has caught up",
                &[replace(
                    "start all other nodes, and check its disk; if the damage returns, run",
                )],
            );
        }
        for peer in &facts.unknown_peers {
            self.advise(
                "membership",
                subject,
                &format!("its QUORATE_PEERS names node {peer}, which is not a member"),
                &[Hint::command(
                    "remove that node from the setting, or admit it with",
                    ["cluster", "add", "ADDRESS"],
                    "",
                )],
            );
        }
        if facts.starts_alone && cluster.members.len() > 1 {
            self.add(
                "membership",
                subject,
                "it has the settings of a single node, and would create another cluster if it lost its data",
                "set `QUORATE_JOIN` to the API addresses of the other members",
            );
        }
    }

    fn versions(&mut self, cluster: &GetResponse) {
        let members = &cluster.members;
        let running = members.iter().filter(|member| !member.version.is_empty());
        let versions = BTreeSet::from_iter(running.clone().map(|member| &member.version));
        // A member that does not respond counts as level 0.
        let common = members
            .iter()
            .map(|member| member.levels.map_or(0, |levels| levels.max))
            .min()
            .unwrap_or(0);
        if versions.len() > 1 {
            let nodes = Vec::from_iter(
                running.map(|member| format!("node {} runs {}", member.node_id, member.version)),
            );
            self.advise(
                "versions",
                CLUSTER,
                &nodes.join(", "),
                &[Hint::command(
                    "restart the nodes with one version, and then run",
                    ["cluster", "upgrade"],
                    "",
                )],
            );
        } else if cluster.level != 0 && common > cluster.level {
            let problem = format!(
                "all nodes know machine level {common}, but level {} is active",
                cluster.level
            );
            self.advise(
                "level",
                CLUSTER,
                &problem,
                &[Hint::command(
                    "run",
                    ["cluster", "upgrade"],
                    "when you no longer need to return to the earlier version",
                )],
            );
        }
    }

    /// Checks that a majority of the voters survives the loss of any one host.
    fn placement(&mut self, cluster: &GetResponse, facts: &[Facts]) {
        let voters = Vec::from_iter(
            cluster
                .members
                .iter()
                .filter(|it| !it.learner)
                .map(|it| it.node_id),
        );
        if voters.len() < 3 {
            return self.advise(
                "redundancy",
                CLUSTER,
                &format!(
                    "it has {} of the 3 voters that it needs to survive the loss of one",
                    voters.len()
                ),
                &[Hint::command(
                    "start nodes on other hosts with QUORATE_JOIN, and run",
                    ["cluster", "add", "ADDRESS"],
                    "for each",
                )],
            );
        }
        let mut hosts = BTreeMap::<&str, Vec<u64>>::new();
        for facts in facts.iter().filter(|it| voters.contains(&it.node_id)) {
            if let Some(host) = &facts.host {
                // The boot ID identifies the host if it is known, because containers on one host have different host names.
                let key = if host.boot_id.is_empty() {
                    &host.name
                } else {
                    &host.boot_id
                };
                hosts.entry(key).or_default().push(facts.node_id);
            }
        }
        for nodes in hosts
            .values()
            .filter(|nodes| nodes.len() * 2 >= voters.len())
        {
            let list = Vec::from_iter(nodes.iter().map(u64::to_string)).join(", ");
            self.advise(
                "redundancy",
                CLUSTER,
                &format!("the nodes {list} run on one host, without which there is no majority"),
                &[Hint::command(
                    "start a node on another host with QUORATE_JOIN, and run",
                    ["cluster", "replace", &nodes[0].to_string(), "ADDRESS"],
                    "",
                )],
            );
        }
    }
}
