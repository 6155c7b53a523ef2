//! `quorate cluster add`, `remove`, `replace`, `promote` and `transfer`: change the members of a cluster or its leader.

use crate::connect;
use crate::errors::{Failure, Outcome};
use crate::output::Output;
use crate::view::MembersDocument;
use clap::{Args, Subcommand};
use quorate_core::client::Cluster;
use quorate_core::error::{Error, Hint, Kind};
use quorate_core::runtime::settings::ClientFlags;
use quorate_core::service::ClusterService as _;
use quorate_core::types::Principal;
use quorate_proto::cluster::{ChangeRequest, GetResponse, Member, NewMember};
use std::io::Write as _;
use std::time::{Duration, Instant};

/// The pause between two requests for the state of a change.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The limit on the time in which a change without a response is confirmed.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(30);
/// A change needs at most one election. This many suggest that the voters are too far apart for their timeout.
const ELECTIONS_UNUSUAL: u64 = 5;

#[derive(Debug, Subcommand)]
pub(super) enum Members {
    /// Add nodes that wait to be admitted; each becomes a voter when it has caught up
    #[command(after_help = "Example:
  quorate cluster add queue-4:7272 queue-5:7272

First start each node with an empty data directory, and with QUORATE_JOIN set to the API addresses of members.")]
    Add {
        /// Address at which the other nodes reach the new one
        #[arg(value_name = "HOST:PORT", required = true)]
        peers: Vec<String>,
        /// Let the nodes receive all data without voting, until `quorate cluster promote`
        #[arg(long)]
        learner: bool,
        #[command(flatten)]
        options: Options,
    },
    /// Remove members, or cancel the change of a member that is still joining
    #[command(after_help = "Example:
  quorate cluster remove 4 5

Stop the nodes afterwards, and delete their data directories. A removal is refused if the remaining voters that respond are not
a majority.")]
    Remove {
        /// ID or peer address of a member
        #[arg(value_name = "MEMBER", required = true)]
        members: Vec<String>,
        #[command(flatten)]
        options: Options,
    },
    /// Add a node that waits to be admitted, and remove a member when the new one has caught up
    #[command(after_help = "Examples:
  quorate cluster replace 2                  node 2 has lost its disk, and runs with an empty one
  quorate cluster replace 2 queue-4:7272     another host takes the place of node 2

First start the new node with an empty data directory, and with QUORATE_JOIN set to the API addresses of members.")]
    Replace {
        /// ID or peer address of the old member
        member: String,
        /// Address at which the other nodes reach the new one; by default that of the old member
        #[arg(value_name = "HOST:PORT")]
        peer: Option<String>,
        #[command(flatten)]
        options: Options,
    },
    /// Promote learners that have caught up to voters
    #[command(after_help = "Example:
  quorate cluster promote 4")]
    Promote {
        /// ID or peer address of a learner, or of a voter whose waiting removal is to be cancelled
        #[arg(value_name = "MEMBER", required = true)]
        members: Vec<String>,
        #[command(flatten)]
        options: Options,
    },
    /// Let another voter lead the cluster
    #[command(after_help = "Example:
  quorate cluster transfer --to 2")]
    Transfer {
        /// ID or peer address of the next leader; by default the voter with the longest log
        #[arg(long, value_name = "MEMBER")]
        to: Option<String>,
        #[command(flatten)]
        client: ClientFlags,
    },
}

#[derive(Debug, Args)]
pub(super) struct Options {
    /// Check the change and show the members that would result, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Time limit for waiting until the change is complete; the change continues after it
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = crate::parse::time)]
    timeout: Duration,
    #[command(flatten)]
    client: ClientFlags,
}

impl Members {
    pub(super) async fn run(self, output: Output) -> Outcome {
        let client = match &self {
            Self::Add { options, .. }
            | Self::Remove { options, .. }
            | Self::Replace { options, .. }
            | Self::Promote { options, .. } => &options.client,
            Self::Transfer { client, .. } => client,
        };
        let cluster = connect::cluster(client)?;
        let before = cluster.describe().await?;
        if !before.store.is_empty() {
            return Err(quorate_core::replica::store::no_members().into());
        }
        let ids = |names: &[String]| -> Outcome<Vec<u64>> {
            names
                .iter()
                .map(|name| Ok(find(&before, name)?.node_id))
                .collect()
        };
        let mut request = ChangeRequest::default();
        let options = match self {
            Self::Add {
                peers,
                learner,
                options,
            } => {
                let new = |peer| NewMember {
                    peer,
                    learner,
                    ..NewMember::default()
                };
                request.add = peers.into_iter().map(new).collect();
                options
            }
            Self::Remove { members, options } => {
                request.remove = ids(&members)?;
                options
            }
            Self::Replace {
                member,
                peer,
                options,
            } => {
                let old = find(&before, &member)?;
                request.add.push(NewMember {
                    peer: peer.unwrap_or_else(|| old.peer.clone()),
                    replaces: old.node_id,
                    ..NewMember::default()
                });
                options
            }
            Self::Promote { members, options } => {
                request.promote = ids(&members)?;
                options
            }
            Self::Transfer { to, .. } => {
                let to = ids(to.as_slice())?.pop().unwrap_or(0);
                let after = cluster.transfer(&Principal::anonymous(), to).await?;
                return output.print(&MembersDocument::from(&after));
            }
        };
        request.dry_run = options.dry_run;
        change(&cluster, &before, request, options.timeout, output).await
    }
}

/// Returns the member with this ID or peer address. If a leaving member and its replacement have the same address, returns the
/// replacement.
fn find<'a>(cluster: &'a GetResponse, name: &str) -> Result<&'a Member, Error> {
    let named = cluster
        .members
        .iter()
        .filter(|it| it.peer == name || it.node_id.to_string() == name);
    named.min_by_key(|member| member.leaving).ok_or_else(|| {
        let members = cluster
            .members
            .iter()
            .map(|it| format!("{} at {:?}", it.node_id, it.peer));
        Error::not_found(format!(
            "{name} is not a member; the members are {}",
            Vec::from_iter(members).join(", ")
        ))
    })
}

/// Makes a change, waits until it is complete, and prints the members.
async fn change(
    cluster: &Cluster,
    before: &GetResponse,
    request: ChangeRequest,
    timeout: Duration,
    output: Output,
) -> Outcome {
    let (begin, dry_run) = (Instant::now(), request.dry_run);
    let send = async || {
        let principal = Principal::anonymous();
        cluster.change(&principal, request.clone()).await
    };
    let within = timeout.min(CONFIRM_TIMEOUT);
    let mut state = confirm(before, within, send, async || cluster.describe().await).await?;
    if dry_run {
        output.note("Nothing was changed. These would be the members:");
    } else if state.changing {
        output.note("Waiting until the change is complete. It continues if you press Ctrl-C.");
    }
    // A node that is behind may not know of the change yet.
    let begun = state.config_index;
    let is_pending = |state: &GetResponse| state.changing || state.config_index < begun;
    let mut has_warned = false;
    while is_pending(&state) && begin.elapsed() < timeout {
        if !has_warned && let Some(warning) = elections_warning(before, &state) {
            // Unlike a note, this warning is printed even if stderr is not a terminal.
            let _ = writeln!(std::io::stderr(), "{warning}");
            has_warned = true;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        state = cluster.describe().await?;
    }
    output.print(&MembersDocument::from(&state))?;
    if is_pending(&state) {
        let hint = Hint::command("", ["cluster", "status"], "shows the members that delay it");
        return Err(
            Failure::temporary("the change is not complete yet, and continues").with_hint(hint),
        );
    }
    if !is_applied(&request, before, &state) {
        let problem = "another request has cancelled the change; keep the nodes of all listed members running";
        return Err(Failure::refused(problem));
    }
    Ok(())
}

/// Returns a warning if the cluster keeps losing its leader during a change.
fn elections_warning(before: &GetResponse, now: &GetResponse) -> Option<String> {
    let elections = now.term.saturating_sub(before.term);
    (elections >= ELECTIONS_UNUSUAL).then(|| {
        format!(
            "warning: the cluster has had {elections} elections during this change; if its voters are at different sites, \
             restart each with a QUORATE_RAFT_TIMEOUT_MS of ten times the round trip"
        )
    })
}

/// Sends a change until it is known whether it has begun, for example after a slow disk or a new leader has cost the response. A
/// repetition is harmless, because the request names the nodes that it adds and removes.
async fn confirm(
    before: &GetResponse,
    within: Duration,
    send: impl AsyncFn() -> Result<GetResponse, Error>,
    describe: impl AsyncFn() -> Result<GetResponse, Error>,
) -> Result<GetResponse, Error> {
    let unknown = match send().await {
        Err(error) if error.outcome == Kind::Unknown => error,
        known => return known,
    };
    let begin = Instant::now();
    while begin.elapsed() < within {
        tokio::time::sleep(POLL_INTERVAL).await;
        let begun = match describe().await {
            Ok(state) if state.config_index > before.config_index => Ok(state),
            // A rejection may be caused by the first attempt, so it decides nothing.
            _ => send().await,
        };
        if begun.is_ok() {
            return begun;
        }
    }
    Err(unknown)
}

/// Whether a change that has ended had the requested effect. A cancelled change has not.
fn is_applied(request: &ChangeRequest, before: &GetResponse, after: &GetResponse) -> bool {
    let has = |cluster: &GetResponse, id| cluster.members.iter().any(|it| it.node_id == id);
    let added = after.members.iter().filter(|it| !has(before, it.node_id));
    added.count() >= request.add.len()
        && request.add.iter().all(|new| !has(after, new.replaces))
        && request.promote.iter().all(|id| has(after, *id))
        && request.remove.iter().all(|id| !has(after, *id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::{Cell, RefCell};

    fn cluster(ids: &[u64]) -> GetResponse {
        let member = |id: &u64| Member {
            node_id: *id,
            ..Member::default()
        };
        GetResponse {
            members: ids.iter().map(member).collect(),
            ..GetResponse::default()
        }
    }

    /// The first response is lost. The change has then begun, is still being logged, or has never arrived.
    #[tokio::test]
    async fn a_change_without_a_response_is_confirmed_or_repeated() {
        use quorate_core::error::Code;
        let at = |config_index| GetResponse {
            config_index,
            ..GetResponse::default()
        };
        let run = async |indexes: &[u64], second: Result<GetResponse, Error>, within| {
            let lost = Error::new(Code::OutcomeUnknown, "no response");
            let (lost, indexes) = (Cell::new(Some(lost)), RefCell::new(indexes.iter()));
            let send = async || lost.take().map_or(second.clone(), Err);
            let describe = async || Ok(at(*indexes.borrow_mut().next().unwrap_or(&1)));
            let result = confirm(&at(1), within, send, describe).await;
            result.map(|it| it.config_index).map_err(|it| it.code)
        };
        let busy = || Err(Error::new(Code::ChangeInProgress, "busy"));
        assert_eq!(run(&[2], busy(), CONFIRM_TIMEOUT).await, Ok(2));
        assert_eq!(run(&[1, 2], busy(), CONFIRM_TIMEOUT).await, Ok(2));
        assert_eq!(run(&[], Ok(at(3)), CONFIRM_TIMEOUT).await, Ok(3));
        assert_eq!(
            run(&[], busy(), POLL_INTERVAL).await,
            Err(Code::OutcomeUnknown)
        );
    }

    #[test]
    fn only_repeated_elections_cause_a_warning() {
        let at = |term| GetResponse {
            term,
            ..GetResponse::default()
        };
        let warns = |term| elections_warning(&at(9), &at(term)).is_some();
        assert_eq!([8, 11, 14].map(warns), [false, false, true]);
    }

    #[test]
    fn a_cancelled_change_is_not_reported_as_applied() {
        let [mut add, mut replace, mut remove, mut promote] = <[ChangeRequest; 4]>::default();
        add.add.push(NewMember::default());
        replace.add.push(NewMember {
            replaces: 2,
            ..NewMember::default()
        });
        remove.remove = vec![2, 3];
        promote.promote = vec![3];
        let before = cluster(&[1, 2, 3]);
        for (request, applied, cancelled) in [
            (replace, cluster(&[1, 3, 102]), cluster(&[1, 2, 3, 4])),
            (add, cluster(&[1, 2, 3, 4]), cluster(&[1, 2, 3])),
            (remove, cluster(&[1]), cluster(&[1, 2])),
            (promote, cluster(&[1, 2, 3]), cluster(&[1, 2])),
        ] {
            assert!(is_applied(&request, &before, &applied), "{request:?}");
            assert!(!is_applied(&request, &before, &cancelled), "{request:?}");
        }
    }
}
