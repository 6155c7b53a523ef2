//! `quorate cluster`: `status` shows the state of each node, and `upgrade` activates a machine level. The other subcommands are
//! in `members`, `backup` and `certs`.

use super::backup::{Restore, Snapshot, UnsafeRecover, Verify};
use super::certs::Certs;
use super::members::Members;
use crate::connect;
use crate::contexts;
use crate::errors::{Exit, Failure, Outcome};
use crate::output::Output;
use crate::runtime::block_on;
use crate::tunnel;
use crate::view::{ClusterDocument, ContextCluster, DiskRow, LevelDocument, List, NodeRow};
use clap::{Args, Subcommand};
use quorate_core::error::{Code, Error, Hint};
use quorate_core::runtime::Settings;
use quorate_core::runtime::settings::ClientFlags;
use quorate_core::service::ClusterService as _;
use quorate_core::standalone::LOST_MAJORITY;
use quorate_core::types::Principal;
use quorate_leader_election::server::store_of;
use quorate_leader_election::service::ElectionService as _;
use quorate_leader_election::store::StoreService;
use quorate_proto::cluster::{GetResponse, Member};
use std::io::Write as _;
use std::time::Duration;

/// Show and change the nodes; back up, restore and upgrade
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quorate cluster status
  quorate cluster snapshot --to queue.backup")]
pub(crate) struct Cluster {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Status(Status),
    #[command(flatten)]
    Members(Members),
    Upgrade(Upgrade),
    Certs(Certs),
    Snapshot(Snapshot),
    Verify(Verify),
    Restore(Restore),
    UnsafeRecover(UnsafeRecover),
}

/// Show each node with its role, version and log, or the reason why it cannot be used
///
/// It exits 69 unless the cluster has a leader and a ready server, 78 if the token is missing or rejected, or 1 if the
/// servers belong to different clusters or the voters differ from the replicas of their StatefulSet.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  quorate cluster status --servers http://10.0.0.1:7072,http://10.0.0.2:7072,http://10.0.0.3:7072

It works for work queues and for leader election. One address is enough to show all members. Other addresses show whether this
host can reach them. Below the nodes, it shows how much of the memory and of the disks the data uses.")]
struct Status {
    /// Time limit for each server
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = crate::parse::time)]
    timeout: Duration,
    /// Show one row for each cluster in the contexts file, with the lag of its learners; exits 1 if the command fails for one
    #[arg(long)]
    all_contexts: bool,
    #[command(flatten)]
    client: ClientFlags,
}

/// Activate the new behavior of a version after all nodes run it. The cluster can then no longer return to the previous
/// version
#[derive(Debug, Args)]
#[command(after_help = "Example:
  quorate cluster upgrade --servers http://10.0.0.1:7072,http://10.0.0.2:7072,http://10.0.0.3:7072

Each version lists the machine levels that it knows. Until this command, the cluster stays at its level, and nodes can
return to the version before. It is refused, and names the nodes, if some are not connected or do not know --level.")]
struct Upgrade {
    /// Machine level to activate; by default the newest that all nodes support
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    level: Option<u16>,
    #[command(flatten)]
    client: ClientFlags,
}

impl Cluster {
    pub(crate) fn run(self, output: Output) -> Outcome {
        match self.command {
            Command::Status(args) if args.all_contexts => block_on(status_of_all(args, output)),
            Command::Status(args) => block_on(status(args, output)),
            Command::Upgrade(args) => block_on(upgrade(args, output)),
            Command::Certs(args) => args.run(output),
            Command::Members(args) => block_on(args.run(output)),
            Command::Snapshot(args) => block_on(args.run(output)),
            Command::Verify(args) => args.run(output),
            Command::Restore(args) => args.run(output),
            Command::UnsafeRecover(args) => args.run(output),
        }
    }
}

async fn status(args: Status, output: Output) -> Outcome {
    let mut state = state(&connect::settings(&args.client)?, args.timeout).await?;
    for node in &mut state.document.nodes {
        node.reason = output.adviser().foreign(&node.reason);
    }
    output.print(&state.document)?;
    state.verdict
}

async fn status_of_all(args: Status, output: Output) -> Outcome {
    let timeout = args.timeout;
    let ask = async move |settings| summary(&tunnel::resolve(settings)?, timeout).await;
    let answers = contexts::ask_all(&args.client.values, output.adviser(), ask).await?;
    let rows = answers.into_iter().map(|(context, answer)| {
        let mut row =
            answer.unwrap_or_else(|problem| ContextCluster::default().with_error(Some(problem)));
        let adviser = output.adviser().in_context(&context);
        row.error = row.error.map(|problem| adviser.foreign(&problem));
        row.context = context;
        row
    });
    let rows = List(rows.collect());
    output.print(&rows)?;
    let failed = rows.0.iter().filter(|it| it.error.is_some());
    contexts::fail_for(failed.map(|it| it.context.as_str()))
}

/// Returns the row of one context. A store of elections and a root of scatter/gather have no members, and only need to respond.
async fn summary(settings: &Settings, timeout: Duration) -> Outcome<ContextCluster> {
    if !settings.is_set("servers")
        && let Some(store) = store_of(settings)?
    {
        let checked = StoreService::new(store).cluster().await;
        return Ok(ContextCluster::default().with_error(checked.err().map(|it| it.detail)));
    }
    let state = state(settings, timeout).await?;
    let error = match state.verdict {
        Ok(()) => None,
        Err(_) if state.has_no_cluster && contexts::has_other_pattern(settings).await => None,
        Err(failure) if failure.exit == Exit::Unavailable => {
            let reasons = String::from_iter(state.document.reasons());
            Some(format!("no server is ready and knows a leader{reasons}"))
        }
        Err(failure) => Some(failure.to_string()),
    };
    Ok(ContextCluster::from(&state.newest).with_error(error))
}

/// What the servers of one cluster report.
struct State {
    document: ClusterDocument,
    newest: GetResponse,
    /// Whether a server responds, but lacks the API of a cluster.
    has_no_cluster: bool,
    verdict: Outcome,
}

async fn state(settings: &Settings, timeout: Duration) -> Outcome<State> {
    let config = settings.cluster()?;
    let responses = connect::describe_each(&config, timeout).await;
    let responses = responses.into_iter().map(|it| it.map(|(_, state)| state));
    let servers = config
        .servers
        .iter()
        .map(|server| settings.server_name(server));
    let responses = Vec::from_iter(servers.zip(responses));
    let mut errors = responses.iter().filter_map(|(_, it)| it.as_ref().err());
    let has_no_cluster = errors.clone().any(|it| it.code == Code::Unimplemented);
    let is_rejected = errors.any(|error| error.code == Code::Unauthenticated);
    let clusters = responses.iter().filter_map(|(_, it)| it.as_ref().ok());
    let difference = clusters
        .max_by_key(|it| it.config_index)
        .and_then(difference_from_pods);
    let mut clusters = responses.iter().filter_map(|(_, it)| it.as_ref().ok());
    let has_lost_majority = clusters.any(lacks_majority);
    let mixture = mixture(&responses);
    let (newest, document) = (newest(&responses), document(responses));
    let serves = document.leader.is_some() && document.nodes.iter().any(|node| node.ready);
    let verdict = if let Some(problem) = mixture {
        Err(Failure::refused(problem))
    } else if serves {
        difference.map_or(Ok(()), |it| Err(Failure::refused(it)))
    } else if is_rejected && document.cluster_id.is_none() {
        let problem = match config.token {
            Some(_) => "the token was rejected",
            None => "the servers require a token",
        };
        Err(Error::new(Code::Unauthenticated, problem).into())
    } else {
        let problem = "no server that responds is ready and knows a leader; see the reasons above, or pass other members with --servers";
        let mut failure = Failure::new(Exit::Unavailable, problem);
        if has_lost_majority {
            failure = failure.with_hint(Hint::new(LOST_MAJORITY));
        }
        Err(failure)
    };
    Ok(State {
        document,
        newest,
        has_no_cluster,
        verdict,
    })
}

/// Returns the problem of servers that belong to different clusters, as the old and the new ones do after a recovery.
fn mixture(responses: &[(String, Result<GetResponse, Error>)]) -> Option<String> {
    let ids = responses
        .iter()
        .filter_map(|(server, it)| Some((server, &it.as_ref().ok()?.cluster_id)));
    let ids = Vec::from_iter(ids.filter(|(_, id)| !id.is_empty()));
    ids.windows(2).any(|it| it[0].1 != it[1].1).then(|| {
        let list =
            Vec::from_iter(ids.iter().map(|(server, id)| format!("{server}: {id}"))).join(", ");
        format!("the servers belong to different clusters ({list}); list only those of one")
    })
}

/// Whether a cluster has no leader, and too few of its voters respond to elect one. A log in a database needs no majority.
pub(super) fn lacks_majority(cluster: &GetResponse) -> bool {
    let voters = cluster.members.iter().filter(|it| !it.learner);
    let silent = voters.clone().filter(|it| it.state.is_none()).count();
    cluster.leader == 0 && cluster.store.is_empty() && silent > 0 && 2 * silent >= voters.count()
}

/// Returns the problem of a cluster that has more or fewer voters than its StatefulSet has replicas.
fn difference_from_pods(cluster: &GetResponse) -> Option<String> {
    let voters = cluster.members.iter().filter(|it| !it.learner).count() as u64;
    let replicas = cluster.replicas.filter(|replicas| *replicas != voters)?;
    Some(format!(
        "the cluster has {voters} voters, but its StatefulSet has {replicas} replicas; start the missing pods, or change the \
         members or the replicas (see docs/kubernetes-operations.md)"
    ))
}

async fn upgrade(args: Upgrade, output: Output) -> Outcome {
    let cluster = connect::cluster(&args.client)?;
    let level = args.level.unwrap_or(0);
    let level = cluster.upgrade(&Principal::anonymous(), level).await?;
    // The activation has succeeded, so a failure of this query only omits the warning.
    if args.level.is_none()
        && let Ok(described) = cluster.describe().await
        && let Some(warning) = old_nodes_warning(&described.members)
    {
        // Unlike a note, this warning is printed even if stderr is not a terminal.
        let _ = writeln!(std::io::stderr(), "{warning}");
    }
    output.print(&LevelDocument { level })
}

/// Returns a warning that names the members that lack a machine level that another member supports.
fn old_nodes_warning(members: &[Member]) -> Option<String> {
    let known = members
        .iter()
        .filter_map(|member| Some((member.node_id, member.levels?.max)));
    let newest = known.clone().map(|(_, level)| level).max()?;
    let old = known.filter(|(_, level)| *level < newest);
    let old = Vec::from_iter(old.map(|(node, _)| format!("node {node}")));
    (!old.is_empty()).then(|| {
        format!(
            "warning: machine level {newest} is not active; run a newer version on {}, and then repeat this command",
            old.join(", ")
        )
    })
}

/// Among the nodes that know a leader, returns the response of the one with the highest term, because a disconnected node may
/// still name an earlier leader.
fn newest(responses: &[(String, Result<GetResponse, Error>)]) -> GetResponse {
    let clusters = responses.iter().filter_map(|(_, it)| it.as_ref().ok());
    let newest = clusters.max_by_key(|cluster| (cluster.leader != 0, cluster.term));
    newest.cloned().unwrap_or_default()
}

/// Combines the responses of the servers.
fn document(responses: Vec<(String, Result<GetResponse, Error>)>) -> ClusterDocument {
    let newest = newest(&responses);
    let states = newest.members.iter().filter_map(|it| it.state.as_ref());
    let commit = states.map(|state| state.commit).max().unwrap_or(0);
    let row = |server: Option<String>, member: &Member| {
        let Some(state) = &member.state else {
            let reason = match newest.node_id {
                _ if member.has_successor && newest.leader == 0 => {
                    "has lost its data, and cannot be replaced without a leader".to_owned()
                }
                _ if member.has_successor => format!(
                    "has lost its data, and an empty node waits in its place; unless the members change automatically, run \
                     `quorate cluster replace {}`",
                    member.node_id
                ),
                // The response came from a sidecar, which has no node ID.
                0 => "does not respond to another node".to_owned(),
                node => format!("does not respond to node {node}"),
            };
            return NodeRow {
                node_id: Some(member.node_id),
                peer: Some(member.peer.clone()),
                ..NodeRow::unknown(server, reason)
            };
        };
        let lag = commit.saturating_sub(state.applied);
        NodeRow {
            server,
            node_id: Some(member.node_id),
            peer: Some(member.peer.clone()),
            role: match member {
                _ if member.node_id == newest.leader => "leader",
                Member { leaving: true, .. } => "leaving",
                Member { joining: true, .. } => "joining",
                Member { learner: true, .. } => "learner",
                _ => "follower",
            },
            ready: state.ready,
            version: Some(member.version.clone()),
            term: state.term,
            commit: state.commit,
            applied: state.applied,
            reason: match lag {
                1.. if !state.ready => format!("{} ({lag} entries behind)", state.reason),
                _ => state.reason.clone(),
            },
            disk: (state.total_bytes > 0).then_some(DiskRow {
                free_bytes: state.free_bytes,
                total_bytes: state.total_bytes,
                values_bytes: state.values_disk_bytes,
            }),
        }
    };
    let mut nodes: Vec<NodeRow> = responses
        .into_iter()
        .map(|(server, response)| {
            let cluster = match response {
                Ok(cluster) => cluster,
                Err(error) => {
                    // The row already shows the server.
                    let reason = error.detail_without_server().to_owned();
                    return NodeRow::unknown(Some(server), reason);
                }
            };
            if cluster.node_id == 0 {
                return NodeRow {
                    role: "sidecar",
                    ready: cluster.leader != 0,
                    ..NodeRow::unknown(Some(server), String::new())
                };
            }
            let mut members = cluster.members.iter();
            let Some(member) = members.find(|member| member.node_id == cluster.node_id) else {
                let reason = "the node is not a member of its cluster";
                return NodeRow::unknown(Some(server), reason.to_owned());
            };
            row(Some(server), member)
        })
        .collect();
    // Members that were not queried directly, or did not respond to this host, are shown as `newest` describes them.
    for member in &newest.members {
        let id = Some(member.node_id);
        if nodes.iter().all(|node| node.node_id != id) {
            nodes.push(row(None, member));
        }
    }
    ClusterDocument {
        cluster_id: Some(newest.cluster_id.clone()).filter(|id| !id.is_empty()),
        leader: Some(newest.leader).filter(|leader| *leader != 0),
        nodes,
        usage: newest.usage.map(Into::into),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::error::Code;
    use quorate_proto::cluster::NodeState;

    /// Returns the response of a node in a cluster of three, of which node 3 is down.
    fn response(node_id: u64, term: u64, leader: u64) -> GetResponse {
        let member = |id: u64| Member {
            node_id: id,
            state: (id != 3).then(|| NodeState {
                ready: id == 1,
                reason: if id == 1 { "" } else { "catching up" }.to_owned(),
                term,
                commit: 9,
                applied: 10 - id,
                ..NodeState::default()
            }),
            ..Member::default()
        };
        GetResponse {
            node_id,
            term,
            leader,
            members: (1..=3).map(member).collect(),
            ..GetResponse::default()
        }
    }

    /// A disconnected node does not determine the leader, and a failed server is shown with the reason.
    #[test]
    fn the_newest_term_determines_the_leader() {
        let refused = Error::new(Code::NoQuorum, "c refuses connections");
        let document = document(vec![
            ("a".into(), Ok(response(1, 7, 1))),
            ("b".into(), Ok(response(2, 4, 2))),
            ("c".into(), Err(refused)),
        ]);
        assert_eq!(document.leader, Some(1));
        let rows = document
            .nodes
            .iter()
            .map(|it| (it.role, it.reason.as_str()));
        let expected = [
            ("leader", ""),
            ("follower", "catching up (1 entries behind)"),
            ("unknown", "c refuses connections"),
            ("unknown", "does not respond to node 1"),
        ];
        assert_eq!(rows.collect::<Vec<_>>(), expected);
    }

    /// A sidecar is not shown as a node, but gives access to the state of all members.
    #[test]
    fn a_sidecar_is_not_a_member() {
        let document = document(vec![("a".into(), Ok(response(0, 7, 1)))]);
        let rows = document.nodes.iter().map(|it| (it.node_id, it.role));
        let expected = [
            (None, "sidecar"),
            (Some(1), "leader"),
            (Some(2), "follower"),
            (Some(3), "unknown"),
        ];
        assert_eq!(rows.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn the_warning_of_an_upgrade_names_the_old_nodes() {
        let member = |node_id, max: Option<u32>| Member {
            node_id,
            levels: max.map(|max| quorate_proto::cluster::Levels { min: 1, max }),
            ..Member::default()
        };
        let members = [member(1, Some(2)), member(2, None), member(3, Some(1))];
        assert_eq!(old_nodes_warning(&members[..2]), None);
        let warning = old_nodes_warning(&members).unwrap();
        let expected = "level 2 is not active; run a newer version on node 3, and";
        assert!(warning.contains(expected), "{warning}");
    }

    #[test]
    fn voters_must_equal_the_replicas_of_a_stateful_set() {
        let differs = |replicas| {
            difference_from_pods(&GetResponse {
                replicas,
                ..response(1, 7, 1)
            })
        };
        assert_eq!((differs(None), differs(Some(3))), (None, None));
        assert!(
            differs(Some(5))
                .unwrap()
                .contains("3 voters, but its StatefulSet has 5")
        );
    }

    /// One address is enough to see all members.
    #[test]
    fn members_without_an_address_are_shown() {
        let document = document(vec![("a".into(), Ok(response(1, 7, 1)))]);
        let rows = document.nodes.iter().map(|it| (it.node_id, it.role));
        let expected = [
            (Some(1), "leader"),
            (Some(2), "follower"),
            (Some(3), "unknown"),
        ];
        assert_eq!(rows.collect::<Vec<_>>(), expected);
        assert_eq!(document.nodes[2].reason, "does not respond to node 1");
    }

    #[test]
    fn a_replacement_is_advised_only_with_a_leader() {
        for leader in [0, 1] {
            let mut cluster = response(1, 7, leader);
            cluster.members[2].has_successor = true;
            let document = document(vec![("a".into(), Ok(cluster))]);
            let reason = &document.nodes[2].reason;
            assert_eq!(reason.contains("cluster replace"), leader != 0, "{reason}");
        }
    }

    #[test]
    fn an_election_or_a_failed_database_is_no_lost_majority() {
        let mut cluster = response(1, 7, 0);
        assert!(!lacks_majority(&cluster));
        cluster.members[1].state = None;
        assert!(lacks_majority(&cluster));
        cluster.store = "PostgreSQL".to_owned();
        assert!(!lacks_majority(&cluster));
    }
}
