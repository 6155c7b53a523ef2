//! The nodes of a cluster.

use super::text::{or_dash, size};
use crate::advice::Adviser;
use crate::output::{Document, Render};
use crate::table::Table;
use quorate_core::text::on_one_line;
use quorate_proto::cluster::{GetResponse, Usage};
use serde::Serialize;

/// The cluster as its nodes see it.
#[derive(Debug, Serialize)]
pub(crate) struct ClusterDocument {
    pub(crate) cluster_id: Option<String>,
    pub(crate) leader: Option<u64>,
    pub(crate) nodes: Vec<NodeRow>,
    /// `None` if no server has measured it.
    pub(crate) usage: Option<UsageDocument>,
}

/// The size of the data and its limits. The fields are those of `GET /v1/cluster`.
#[derive(Debug, Serialize)]
pub(crate) struct UsageDocument {
    pub(super) state_bytes: u64,
    pub(super) state_bytes_max: u64,
    values_bytes: Option<u64>,
    pub(super) room_bytes: Option<u64>,
}

impl From<Usage> for UsageDocument {
    fn from(usage: Usage) -> Self {
        Self {
            state_bytes: usage.state_bytes,
            state_bytes_max: usage.state_bytes_max,
            values_bytes: usage.values_bytes,
            room_bytes: usage.room_bytes,
        }
    }
}

impl UsageDocument {
    fn table(&self, nodes: &[NodeRow]) -> Table {
        let memory = format!(
            "{} of {}",
            size(self.state_bytes),
            size(self.state_bytes_max)
        );
        let mut table = Table::fields().field("memory", memory);
        let Some(stored) = self.values_bytes.map(size) else {
            return table;
        };
        let payloads = match self.room_bytes {
            None => stored,
            Some(0) => format!("{stored}; a disk is full, so new jobs are rejected"),
            Some(room) => format!("{stored}, with room for {} more", size(room)),
        };
        table = table.field("payloads", payloads);
        for node in nodes {
            if let (Some(id), Some(disk)) = (node.node_id, &node.disk) {
                let (files, free) = (size(disk.values_bytes), size(disk.free_bytes));
                let usage = format!("{files} in payload files, {free} free");
                table = table.field(&format!("disk {id}"), usage);
            }
        }
        table
    }
}

/// The volume of a node.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct DiskRow {
    pub(crate) free_bytes: u64,
    pub(crate) total_bytes: u64,
    /// The size of its files of payloads.
    pub(crate) values_bytes: u64,
}

/// One node.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct NodeRow {
    /// The address of its API. `None` for a member that is known only from the response of another server.
    pub(crate) server: Option<String>,
    /// The ID of the node. `None` for a sidecar, and for a server that does not respond or is not a member of its cluster.
    pub(crate) node_id: Option<u64>,
    /// The address at which the other nodes reach it.
    pub(crate) peer: Option<String>,
    /// `leader`, `follower`, `learner`, `joining`, `leaving`, `sidecar`, or `unknown`.
    pub(crate) role: &'static str,
    pub(crate) ready: bool,
    pub(crate) version: Option<String>,
    pub(crate) term: u64,
    pub(crate) commit: u64,
    pub(crate) applied: u64,
    /// The reason if the node is not ready or cannot be reached, or a problem that it has.
    pub(crate) reason: String,
    /// `None` for a node that has no data directory or does not respond.
    pub(crate) disk: Option<DiskRow>,
}

impl NodeRow {
    /// Returns the row of a node that does not respond, for this reason.
    pub(crate) fn unknown(server: Option<String>, reason: String) -> Self {
        Self {
            server,
            role: "unknown",
            reason,
            ..Self::default()
        }
    }
}

impl Document for ClusterDocument {}

impl Render for ClusterDocument {
    fn table(&self, _: &Adviser) -> Table {
        let mut table = Table::of(&self.nodes)
            .column("SERVER", |node| or_dash(node.server.as_ref()))
            .column(">NODE", |node| or_dash(node.node_id))
            .column("ROLE", |node| node.role)
            .column("READY", |node| if node.ready { "yes" } else { "no" })
            .column("VERSION", |node| or_dash(node.version.as_ref()))
            .column(">COMMIT", |node| node.commit)
            .column(">APPLIED", |node| node.applied)
            .build();
        if let Some(usage) = &self.usage {
            table = table.then(usage.table(&self.nodes));
        }
        // The reasons are printed below the table, because a column for them would not fit into a terminal.
        self.reasons().fold(table, |table, it| table.below(&it))
    }
}

impl ClusterDocument {
    /// Returns the problem of each node that has one, after a line break.
    pub(crate) fn reasons(&self) -> impl Iterator<Item = String> {
        let nodes = self.nodes.iter().filter(|node| !node.reason.is_empty());
        nodes.map(|node| {
            let name = match &node.server {
                Some(server) => server.clone(),
                None => format!("node {}", or_dash(node.node_id)),
            };
            format!("\n{name}: {}", on_one_line(&node.reason))
        })
    }
}

/// The members after a change.
#[derive(Debug, Serialize)]
pub(crate) struct MembersDocument {
    leader: Option<u64>,
    members: Vec<MemberRow>,
}

#[derive(Debug, Serialize)]
struct MemberRow {
    node_id: u64,
    /// `voter` or `learner`.
    role: &'static str,
    /// `joining` or `leaving`, if a change in progress concerns the member.
    change: Option<&'static str>,
    peer: String,
}

impl From<&GetResponse> for MembersDocument {
    fn from(cluster: &GetResponse) -> Self {
        let members = cluster.members.iter().map(|member| MemberRow {
            node_id: member.node_id,
            role: if member.learner { "learner" } else { "voter" },
            change: member
                .joining
                .then_some("joining")
                .or(member.leaving.then_some("leaving")),
            peer: member.peer.clone(),
        });
        Self {
            leader: Some(cluster.leader).filter(|leader| *leader != 0),
            members: members.collect(),
        }
    }
}

impl Document for MembersDocument {}

impl Render for MembersDocument {
    fn table(&self, _: &Adviser) -> Table {
        let leads = |node_id| (self.leader == Some(node_id)).then_some("leader");
        Table::of(&self.members)
            .column(">NODE", |member| member.node_id)
            .column("ROLE", |member| {
                member
                    .change
                    .or(leads(member.node_id))
                    .unwrap_or(member.role)
            })
            .column("PEER", |member| &member.peer)
            .build()
    }
}

/// The machine level that is active.
#[derive(Debug, Serialize)]
pub(crate) struct LevelDocument {
    pub(crate) level: u16,
}

impl Document for LevelDocument {}

impl Render for LevelDocument {
    fn table(&self, _: &Adviser) -> Table {
        let mut table = Table::new(&[">LEVEL"]);
        table.row([&self.level]);
        table
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_narrow_terminal_shows_the_whole_reason() {
        let server = "https://queue-1.example:7072";
        let reason = "the first start of a cluster needs all nodes";
        let cluster = ClusterDocument {
            cluster_id: None,
            leader: None,
            usage: None,
            nodes: vec![NodeRow::unknown(Some(server.to_owned()), reason.to_owned())],
        };
        let text = cluster.table(&Adviser::plain()).to_text(false, Some(50));
        assert!(
            text.ends_with(&format!("\n\n{server}: {reason}\n")),
            "{text}"
        );
    }
}
