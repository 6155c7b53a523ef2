//! `quorate config`: the current settings, the documentation of all settings, and the roles of clients.

use crate::advice::Adviser;
use crate::errors::{Failure, Outcome};
use crate::output::{Document, Output, Render};
use crate::rest;
use crate::runtime::block_on;
use crate::table::Table;
use crate::tunnel;
use crate::view::or_dash;
use clap::{Args, Subcommand};
use quorate_core::access::{Role, Scope};
use quorate_core::runtime::roles::{self, token_file_hashes};
use quorate_core::runtime::settings::{ClientFlags, DEFINITIONS, Definition, ServeFlags};
use quorate_core::runtime::{Pattern, Settings};
use serde::Serialize;
use std::path::{Path, PathBuf};

/// Show the settings and access roles; explain each setting
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quorate config show --origin
  quorate config docs")]
pub(crate) struct Config {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Show(Show),
    Docs(Docs),
    Roles(Roles),
    Hash(Hash),
}

/// Show the settings that a server would use if it started here
#[derive(Debug, Args)]
#[command(after_help = "Example:
  QUORATE_CONFIG=quorate.toml quorate config show --origin")]
struct Show {
    /// Also show the source of each value: default, file, environment or flag
    #[arg(long)]
    origin: bool,
    #[command(flatten)]
    flags: ServeFlags,
}

/// Document each setting: its variable, flag, key in the file, and default
#[derive(Debug, Args)]
#[command(after_help = "Example:
  quorate config docs -o yaml")]
struct Docs {}

/// Check the roles file, and show what each client or one token may do
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quorate config roles --roles-file roles.toml video-api.token
  quorate config roles --roles-file roles.toml --check-names --servers localhost:7072,localhost:7071")]
struct Roles {
    /// Show only what the tokens in this file may do
    #[arg(value_name = "TOKEN_FILE")]
    token: Option<PathBuf>,
    /// The roles file; by default that of the settings (QUORATE_ROLES_FILE)
    #[arg(long, value_name = "FILE")]
    roles_file: Option<PathBuf>,
    /// Report the patterns that match no name on the servers, and exit 1 if there are any
    #[arg(long, conflicts_with = "token")]
    check_names: bool,
    #[command(flatten)]
    client: ClientFlags,
}

/// Print the hash of each token in a file, for the roles file
#[derive(Debug, Args)]
#[command(after_help = "Example:
  quorate config hash video-api.token")]
struct Hash {
    /// File with the token
    #[arg(value_name = "TOKEN_FILE")]
    token: PathBuf,
}

impl Config {
    pub(crate) fn run(self, output: Output) -> Outcome {
        match self.command {
            Command::Show(show) => {
                let settings = Settings::load(Pattern::WorkQueue, &show.flags.values)?;
                output.print(&CurrentSettings::new(&settings, show.origin))
            }
            Command::Docs(Docs {}) => output.print(&SettingDocs::new()),
            Command::Roles(roles) => roles.run(output),
            Command::Hash(hash) => {
                let hashes = hashes(&hash.token)?;
                let lines = hashes.join("\n") + "\n";
                output.print_text(&lines, &serde_json::json!({"hashes": hashes}))
            }
        }
    }
}

/// Returns the hashes of the tokens in a file. A path that does not exist is not shown, because it may be a token.
fn hashes(file: &Path) -> Outcome<Vec<String>> {
    if !file.exists() {
        return Err(Failure::config(
            "cannot find the token file; pass the path of a file that contains the token, and not the token itself",
        ));
    }
    Ok(token_file_hashes(file)?)
}

impl Roles {
    fn run(self, output: Output) -> Outcome {
        let settings = Settings::load(Pattern::WorkQueue, &self.client.values)?;
        let Some(path) = self.roles_file.as_ref().or(settings.roles_file.as_ref()) else {
            return Err(Failure::config(
                "there is no roles file, so every token may do everything; name one with --roles-file or QUORATE_ROLES_FILE",
            ));
        };
        let roles = roles::Roles::read(path)?;
        if self.check_names {
            let settings = tunnel::resolve(settings.clone())?;
            block_on(check_names(&roles, path, &settings))?;
        }
        let client_of = |(hash, number): (String, u32)| {
            roles.client_of(&hash).map(Client::from).ok_or_else(|| {
                Failure::config(format!(
                    "{} does not list token {number} of this file, so a server rejects it unless it is in QUORATE_TOKEN_FILE, \
                     whose tokens may do everything; to give it roles, add \"{hash}\" to the tokens of a client, and keep it \
                     out of QUORATE_TOKEN_FILE",
                    path.display()
                ))
            })
        };
        let mut clients: Vec<_> = match &self.token {
            None => roles.clients().iter().map(Client::from).collect(),
            Some(file) => hashes(file)?
                .into_iter()
                .zip(1..)
                .map(client_of)
                .collect::<Outcome<_>>()?,
        };
        clients.dedup_by(|a, b| a.principal == b.principal);
        output.print(&Clients { clients })
    }
}

/// Fails if a pattern of the file matches none of the names on the servers.
async fn check_names(roles: &roles::Roles, file: &Path, settings: &Settings) -> Outcome {
    let mut unmatched = roles.patterns().to_vec();
    // A pattern that covers all names also grants cluster-wide permissions, so it is never unused.
    unmatched.retain(|(_, pattern)| !pattern.covers(Scope::All));
    for server in settings.servers.0.iter().map(ToString::to_string) {
        let info = rest::get(settings, &server, "/v1/info").await?;
        let (lists, field): (&[_], _) = match info["pattern"].as_str() {
            Some("work-queue") => (&["queues", "schedules", "pipelines"], "name"),
            Some("leader-election") => (&["elections"], "election"),
            _ => (&["fanouts"], "name"),
        };
        for list in lists {
            let mut next = Some(format!("/v1/{list}"));
            while let Some(path) = next {
                let page = rest::get(settings, &server, &path).await?;
                let items = page["items"].as_array().into_iter().flatten();
                for name in items.filter_map(|item| item[field].as_str()) {
                    unmatched.retain(|(_, pattern)| !pattern.covers(Scope::Name(name)));
                }
                let token = page["next_page_token"].as_str();
                next = token.map(|token| format!("/v1/{list}?page_token={token}"));
            }
        }
    }
    if unmatched.is_empty() {
        return Ok(());
    }
    let lines = unmatched.iter().map(|(line, pattern)| {
        let (file, pattern) = (file.display(), pattern.as_str());
        format!(
            "{file}:{line}: {pattern} matches no queue, schedule, pipeline, election or fan-out\n"
        )
    });
    let advice = "Correct the spelling, unless the name is not in use yet. Only the names on --servers that your credentials may read were compared.";
    Err(Failure::refused(String::from_iter(lines) + advice))
}

#[derive(Serialize)]
struct Clients {
    clients: Vec<Client>,
}

#[derive(Serialize)]
struct Client {
    principal: String,
    roles: Vec<Grant>,
}

#[derive(Serialize)]
struct Grant {
    role: &'static str,
    names: String,
    #[serde(skip)]
    may: &'static str,
}

impl From<&roles::Client> for Client {
    fn from(client: &roles::Client) -> Self {
        let grants = client.permissions.grants().iter();
        let grants = grants.map(|(role, names)| Grant {
            role: role.as_str(),
            names: names.as_str().to_owned(),
            may: match role {
                Role::Reader => "read",
                Role::Producer => "read, enqueue and cancel jobs, query fan-outs",
                Role::Worker => "read, lease and settle jobs",
                Role::Candidate => "read, take part in elections",
                Role::Operator => "use, configure and control queues and elections",
                Role::Admin if names.as_str() == "*" => "do everything",
                Role::Admin => "act as an operator, delete queues",
            },
        });
        Self {
            principal: client.principal.0.to_string(),
            roles: grants.collect(),
        }
    }
}

impl Document for Clients {}

impl Render for Clients {
    fn table(&self, _: &Adviser) -> Table {
        let mut table = Table::new(&["PRINCIPAL", "ROLE", "NAMES", "MAY"]);
        for Client { principal, roles } in &self.clients {
            if roles.is_empty() {
                table.row([principal, &"-", &"-", &"see the state of the cluster"]);
            }
            for grant in roles {
                table.row([principal, &grant.role, &grant.names, &grant.may]);
            }
        }
        table
    }
}

#[derive(Serialize)]
struct CurrentSettings {
    settings: Vec<CurrentSetting>,
}

#[derive(Serialize)]
struct CurrentSetting {
    name: &'static str,
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    origin: Option<String>,
}

impl CurrentSettings {
    fn new(settings: &Settings, origin: bool) -> Self {
        let rows = settings.show().map(|(row, value, from)| CurrentSetting {
            name: row.name,
            value,
            origin: origin.then(|| from.to_string()),
        });
        Self {
            settings: rows.collect(),
        }
    }
}

impl Document for CurrentSettings {}

impl Render for CurrentSettings {
    fn table(&self, _: &Adviser) -> Table {
        let mut table = Table::of(&self.settings)
            .column("SETTING", |row| row.name)
            .column("VALUE", |row| or_dash(row.value.as_ref()));
        if self.settings.iter().any(|row| row.origin.is_some()) {
            table = table.column("ORIGIN", |row| or_dash(row.origin.as_ref()));
        }
        table.build()
    }
}

#[derive(Serialize)]
struct SettingDocs {
    settings: Vec<SettingDoc>,
}

#[derive(Serialize)]
struct SettingDoc {
    env: &'static str,
    flag: String,
    key: &'static str,
    value: &'static str,
    default: Option<String>,
    doc: &'static str,
}

impl SettingDocs {
    fn new() -> Self {
        let row = |row: &Definition| SettingDoc {
            env: row.env,
            flag: format!("--{}", row.flag()),
            key: row.name,
            value: row.value_name,
            default: row.default.text(Pattern::WorkQueue),
            doc: row.doc,
        };
        Self {
            settings: DEFINITIONS.iter().map(row).collect(),
        }
    }
}

impl Document for SettingDocs {}

impl Render for SettingDocs {
    fn table(&self, _: &Adviser) -> Table {
        Table::of(&self.settings)
            .column("VARIABLE", |row| row.env)
            .column("FLAG", |row| format!("{} {}", row.flag, row.value))
            .column("DEFAULT", |row| or_dash(row.default.as_ref()))
            .column("MEANING", |row| row.doc)
            .build()
    }
}
