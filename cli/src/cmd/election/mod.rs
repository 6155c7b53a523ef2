//! `quorate election`: leaders, their candidates, and commands that run only while leading.

mod admin;
mod exec;
mod show;

use crate::connect;
use crate::errors::Outcome;
use crate::output::Output;
use crate::runtime::block_on;
use clap::{Args, Subcommand};
use quorate_core::runtime::settings::ClientFlags;

/// Show who leads, transfer leadership, run a command only while leading
#[derive(Debug, Args)]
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
        let command = match self.command {
            Command::Exec(exec) => return exec.run(&self.client, output),
            command => command,
        };
        block_on(async {
            let client = connect::election(&self.client)?;
            match command {
                Command::Get(args) => args.run(&client, output).await,
                Command::List(args) => args.run(&client, output).await,
                Command::Watch(args) => args.run(&client, output).await,
                Command::Check(args) => args.run(&client, output).await,
                Command::Revoke(args) => args.run(&client, output).await,
                Command::Transfer(args) => args.run(&client, output).await,
                Command::Exec(exec) => exec.run(&self.client, output),
            }
        })
    }
}
