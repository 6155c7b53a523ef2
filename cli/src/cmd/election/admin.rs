//! `quorate election revoke|transfer`: the commands with which an operator changes the leader.

use crate::errors::{Failure, Outcome};
use crate::output::Output;
use crate::parse;
use clap::Args;
use quorate_core::error::{Error, Hint};
use quorate_core::types::{FencingToken, Name};
use quorate_leader_election::Election;
use quorate_leader_election::api::json;
use quorate_leader_election::machine::{Command, SessionId};
use quorate_leader_election::service::RequestContext;
use std::time::Duration;
use tokio::time::Instant;

/// Interval between two requests while a transfer is in progress.
const INTERVAL: Duration = Duration::from_millis(50);

/// Revoke the lease of the leader. Leadership ends when the leader confirms or its lease expires
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quorate election revoke planner --reason 'maintenance of its host'
  quorate election revoke planner --session s10006b002be800002 --token 1882375692746755

With --session, the leader itself resigns, and its leadership ends at once. In both cases, the candidate is passed over until
another one has led or until it campaigns again.")]
pub(super) struct Revoke {
    /// The election
    election: Name,
    /// Reason, which the events of the election contain
    #[arg(
        long,
        value_name = "TEXT",
        default_value = "requested on the command line"
    )]
    reason: String,
    /// Only if this is the current fencing token
    #[arg(long, value_name = "TOKEN")]
    token: Option<u64>,
    /// The session of the leader
    #[arg(long, value_name = "SESSION", conflicts_with = "reason")]
    session: Option<SessionId>,
}

impl Revoke {
    pub(super) async fn run(self, client: &Election, output: Output) -> Outcome {
        let (election, token) = (self.election.clone(), self.token.map(FencingToken));
        let command = match (self.session, token) {
            (Some(session), Some(token)) => Command::Resign {
                election,
                session,
                token,
                candidate: None,
            },
            _ => Command::Revoke {
                election,
                token,
                reason: self.reason.as_str().into(),
            },
        };
        client
            .service()
            .execute(&RequestContext::default(), command)
            .await?;
        let view = client.get(self.election.as_str()).await;
        let view = view.map_err(Error::after_execution)?;
        output.print(&json::Election::from(view))
    }
}

/// Transfer leadership to another candidate, after the leader has drained
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  quorate election transfer planner app-2 --drain 30s")]
pub(super) struct Transfer {
    /// The election
    election: String,
    /// The next leader
    to: Name,
    /// How long the leader may drain before its lease is revoked
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse::time)]
    drain: Duration,
    /// How long to wait for the end of the transfer; 0 returns when it has started
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = parse::time)]
    wait: Duration,
}

impl Transfer {
    pub(super) async fn run(self, client: &Election, output: Output) -> Outcome {
        let transfer = client
            .transfer(&self.election, self.to.as_str(), self.drain)
            .await?;
        let end = Instant::now() + self.wait;
        loop {
            let view = client.get(&self.election).await;
            let view = view.map_err(Error::after_execution)?;
            let leader = view.leader.as_deref();
            // A leader that is being revoked can be its own successor, with a new token.
            let successor = leader.filter(|leader| leader.token != transfer.token);
            let done = successor.is_some_and(|leader| leader.candidate == self.to);
            if done || transfer.done || self.wait.is_zero() {
                return output.print(&json::Election::from(view));
            }
            let mut candidates = view.candidates.iter();
            if !candidates.any(|candidate| candidate.candidate == self.to) {
                let text = format!(
                    "the transfer was cancelled: {} is no longer a candidate",
                    self.to
                );
                return Err(Failure::refused(text));
            }
            if Instant::now() >= end {
                let hint = Hint::command("", ["election", "watch"], "shows when it does");
                return Err(Failure::temporary("the leader has not finished yet").with_hint(hint));
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }
}
