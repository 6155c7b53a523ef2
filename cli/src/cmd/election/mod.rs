//! `quorate election`: leaders, their candidates, and commands that run only while leading.

mod admin;
mod exec;
mod show;

use crate::connect;
use crate::errors::Outcome;
use crate::output::Output;
use crate::runtime::block_on;
use clap::{Args, Subcommand};
use quorate_core::output::Destination;
use quorate_core::runtime::settings::ClientFlags;
use quorate_core::runtime::{Pattern, Settings, telemetry};

/// Run a command on one host at a time; show who leads
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quorate election exec planner -- ./planner
  quorate election get planner")]
pub(crate) struct Election {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Subcommand)]
enum Command {
    Get(show::Get),
    List(show::List),
    Watch(show::Watch),
    Check(show::Check),
    #[command(visible_alias = "resign")]
    Revoke(admin::Revoke),
    Transfer(admin::Transfer),
    Exec(Box<exec::Exec>),
}

impl Election {
    pub(crate) fn run(self, output: Output) -> Outcome {
        let client = || connect::election(&self.client);
        let outcome = match self.command {
            Command::Get(args) => block_on(async { args.run(&client()?, output).await }),
            Command::List(args) => block_on(async { args.run(&client()?, output).await }),
            Command::Watch(args) => {
                let has_store = connect::has_store(&self.client);
                let mut flags = self.client.values.keys();
                // The errors of a store are retried, so only the log shows them.
                if has_store || flags.any(|name| ["log", "log_format"].contains(name)) {
                    let settings = Settings::load(Pattern::LeaderElection, &self.client.values)?;
                    telemetry::init(&settings, Destination::Stderr, "quorate-election-watch")?;
                }
                block_on(async { args.run(&client()?, has_store, output).await })
            }
            Command::Check(args) => block_on(async { args.run(&client()?, output).await }),
            Command::Revoke(args) => block_on(async { args.run(&client()?, output).await }),
            Command::Transfer(args) => block_on(async { args.run(&client()?, output).await }),
            Command::Exec(args) => args.run(&self.client),
        };
        outcome.map_err(|failure| match connect::has_store(&self.client) {
            true => failure.without_cluster(),
            false => failure,
        })
    }
}
