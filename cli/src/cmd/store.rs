//! `quorate store`: the tables in PostgreSQL, and the identity of a copy of them.

use super::backup::{Replicated, setting};
use crate::backup_source::failure_of;
use crate::confirm::confirm;
use crate::errors::{Failure, Outcome};
use crate::output::Output;
use crate::runtime::block_on;
use clap::{Args, Subcommand, ValueEnum};
use quorate_core::node::LogStore as _;
use quorate_core::runtime::settings::StoreUrl;
use quorate_core::types::ClusterId;
use quorate_store_postgres::{PostgresLog, Schemas};
use serde_json::json;
use std::path::PathBuf;

/// Print the SQL for PostgreSQL; mark a database as a copy
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quorate store schema work-queue > migration.sql
  quorate store declare copy --store postgres://USER@HOST/staging")]
pub(crate) struct Store {
    #[command(subcommand)]
    command: Command,
    /// The database: postgres://USER@HOST/DATABASE
    #[arg(long, global = true, value_name = "URL", env = "QUORATE_STORE", hide_env_values = true, value_parser = |url: &str| Ok::<_, String>(StoreUrl(url.to_owned())))]
    store: Option<StoreUrl>,
}

#[derive(Debug, Subcommand)]
enum Command {
    Schema(Schema),
    Declare(Declare),
}

/// Print the SQL that creates the tables, without a connection
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quorate store schema work-queue --schema jobs > migration.sql
  quorate store schema --upgrade | psql postgres://OWNER@HOST/DATABASE

The schemas in the URL of the store are the defaults.")]
struct Schema {
    /// The pattern; by default both
    #[arg(value_enum)]
    pattern: Option<Replicated>,
    /// Schema of the work queue
    #[arg(long, value_name = "NAME")]
    schema: Option<String>,
    /// Schema of the elections
    #[arg(long, value_name = "NAME")]
    election_schema: Option<String>,
    /// Print only the changes to the queue's tables of version 0.1.1, for servers whose role does not own them
    #[arg(long, conflicts_with = "election_schema")]
    upgrade: bool,
}

/// Declare whether the work queue in a database is the original or a copy
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quorate store declare copy --store postgres://USER@HOST/staging
  quorate store declare original --store postgres://USER@NEW_HOST/DATABASE

A queue that finds itself in another server, database or schema deletes no blobs and no backups until this command has run.
It cannot recognize a physical copy, such as a snapshot of a disk, so declare that before its first process starts.
Two originals with one blob store delete each other's files.")]
struct Declare {
    /// What the queue in this database is
    #[arg(value_enum)]
    identity: Identity,
    /// File with the password of the store
    #[arg(long, value_name = "FILE", env = "QUORATE_STORE_PASSWORD_FILE", value_parser = setting::<PathBuf>)]
    store_password_file: Option<PathBuf>,
    /// Give a copy its new ID without a question
    #[arg(long)]
    yes: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Identity {
    /// It replaces the database from which it came, and keeps its cluster ID
    Original,
    /// It gets a new cluster ID; its running processes stop and need a restart
    Copy,
}

impl Store {
    pub(crate) fn run(self, output: Output) -> Outcome {
        let url = self.store.as_ref().map(|url| url.0.trim());
        // The variable can be empty, or name the store of elections in Kubernetes.
        let url = url.filter(|url| !url.is_empty() && !url.starts_with("kubernetes"));
        match self.command {
            Command::Schema(schema) => schema.run(url, output),
            Command::Declare(declare) => block_on(Box::pin(declare.run(url, output))),
        }
    }
}

impl Schema {
    fn run(self, url: Option<&str>, output: Output) -> Outcome {
        let schemas = Schemas::new(url, self.schema.as_deref(), self.election_schema.as_deref());
        let schemas = schemas.map_err(|error| failure_of(&error))?;
        let sql = match (self.pattern, self.upgrade) {
            (Some(Replicated::LeaderElection), true) => String::new(),
            (_, true) => schemas.upgrade_sql(),
            (Some(Replicated::LeaderElection), false) => schemas.elections_sql(),
            (Some(Replicated::WorkQueue), false) => schemas.log_sql(),
            (None, false) => format!("{}\n{}", schemas.log_sql(), schemas.elections_sql()),
        };
        output.print_text(&sql, &json!({"sql": sql}))
    }
}

impl Declare {
    async fn run(self, url: Option<&str>, output: Output) -> Outcome {
        let missing = "set --store (QUORATE_STORE) to postgres://USER@HOST/DATABASE";
        let url = url.ok_or_else(|| Failure::config(missing))?;
        let log = PostgresLog::open(url, self.store_password_file.as_deref());
        let log = log.map_err(|error| failure_of(&error))?;
        let name = log.name();
        let (new_id, effect) = match self.identity {
            Identity::Original => (None, "keeps the"),
            Identity::Copy => {
                let question =
                    format!("Give the queue in {name} a new ID, which stops its processes?");
                confirm(output, self.yes, &question)?;
                (Some(ClusterId(rand::random())), "has the new")
            }
        };
        let declared = Box::pin(log.declare(new_id)).await;
        let id = declared.map_err(|error| failure_of(&error))?.to_string();
        let text = format!("The queue in {name} {effect} cluster ID {id}.\n");
        output.print_text(&text, &json!({"store": name, "cluster_id": id}))
    }
}
