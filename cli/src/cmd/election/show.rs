//! `quorate election get|list|watch|check`: shows elections.

use crate::errors::{Failure, Outcome};
use crate::output::Output;
use clap::Args;
use futures::StreamExt as _;
use quorate_core::types::{FencingToken, Name};
use quorate_leader_election::api::json;
use quorate_leader_election::service::Observed;
use quorate_leader_election::{Election, store};

/// Show an election: its leader, fencing token and candidates
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  quorate election get planner -o json")]
pub(super) struct Get {
    /// The election
    election: String,
}

impl Get {
    pub(super) async fn run(self, client: &Election, output: Output) -> Outcome {
        let view = client.get(&self.election).await?;
        output.print(&json::Election::from(view))
    }
}

/// List all elections
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  quorate election list --prefix shard-")]
pub(super) struct List {
    /// Only names that start with this text
    #[arg(long, value_name = "TEXT", default_value = "")]
    prefix: String,
}

impl List {
    pub(super) async fn run(self, client: &Election, output: Output) -> Outcome {
        let mut page = client.list(&self.prefix, None).await?;
        while page.next.is_some() {
            let more = client.list(&self.prefix, page.next).await?;
            page.items.extend(more.items);
            page.next = more.next;
        }
        if page.items.is_empty() {
            let note = "There is no such election. An election is created by its first candidate.";
            output.note(note);
        }
        output.print(&json::Elections::from(page))
    }
}

/// Show an election and then its changes, until Ctrl-C
///
/// Prints `unknown` when the cluster has not responded for 1.5 s, because the last known state may be stale. When the
/// cluster responds again, it prints the missed changes and then the current state.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  quorate election watch planner")]
pub(super) struct Watch {
    /// The election; it need not exist yet
    election: Name,
}

impl Watch {
    pub(super) async fn run(self, client: &Election, has_store: bool, output: Output) -> Outcome {
        if has_store {
            store::first_contact(client, self.election.as_str()).await?;
        }
        let mut observation = client.observe(self.election.as_str()).await?;
        while let Some(observed) = observation.next().await {
            match observed? {
                Observed::State(view) => {
                    output.print_next(&json::Election::from(view))?;
                }
                Observed::Change(change) => {
                    output.print_next(&json::Change::from(&*change))?;
                }
                Observed::Unknown => {
                    let unknown = json::Election::unknown(self.election.clone());
                    output.print_next(&unknown)?;
                }
            }
        }
        Ok(())
    }
}

/// Check whether a fencing token is that of the current leader; exits 1 if not
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  quorate election check planner 1882375692746755")]
pub(super) struct Check {
    /// The election
    election: String,
    /// The fencing token
    #[arg(value_name = "TOKEN")]
    token: u64,
}

impl Check {
    pub(super) async fn run(self, client: &Election, output: Output) -> Outcome {
        let token = FencingToken(self.token);
        let is_current = client.check(&self.election, token).await?;
        output.print_document(&serde_json::json!({"current": is_current}))?;
        if is_current {
            output.note("current");
            return Ok(());
        }
        let text = format!("{token} is not the token of the current leader");
        Err(Failure::refused(text))
    }
}
