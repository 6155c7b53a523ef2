//! The URL of a database, in the syntax of libpq ("Connection URIs" in the manual of PostgreSQL).
//!
//! A password with an unencoded delimiter ends up in other parts of a URL. Errors therefore quote no value.

mod encryption;
mod hosts;
mod options;
mod parameters;
#[cfg(test)]
mod tests;
mod timeouts;
mod unused;

pub(crate) use hosts::Host;

use crate::tls::Tls;
use parameters::Parameters;
use quorate_core::Error;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;
use tokio_postgres::Config;

/// The server truncates longer names.
const NAME_BYTES_MAX: usize = 63;

const ENCODE: &str = "percent-encode the characters @ / ? & % in the user and the password";

/// A valid URL. It contains the password, so it does not implement `Debug`.
pub(crate) struct Url {
    /// At least one server.
    pub(crate) hosts: Vec<Host>,
    /// The settings that all hosts share. It always has a user, so the driver never asks the operating system for one.
    pub(crate) config: Config,
    pub(crate) tls: Tls,
    /// The limit for connecting to one address, including the login.
    pub(crate) connect_timeout: Duration,
    /// Whether a pooler lends out server connections by the transaction, which makes `LISTEN` useless.
    pub(crate) is_pooled: bool,
    /// Whether the first attempt begins with a random host.
    pub(crate) is_balanced: bool,
    /// A file in the format of `.pgpass`.
    pub(crate) passfile: Option<PathBuf>,
    /// The schema of the work queue. It needs no quoting except for keywords.
    pub(crate) schema: Option<String>,
    /// The schema of the elections. It needs quoting.
    pub(crate) election_schema: Option<String>,
}

impl Url {
    pub(crate) fn parse(text: &str) -> Result<Self, Error> {
        let mut parameters = Parameters::parse(text)?;
        if parameters.text("service").is_some() {
            return Err(invalid(
                "pg_service.conf is not read; replace service with the parameters from that file",
            ));
        }
        let mut config = read_login(&mut parameters)?;
        let hosts = hosts::read(&mut parameters)?;
        let tls = encryption::read(&mut parameters, &mut config)?;
        let connect_timeout = timeouts::read_connect(&mut parameters, hosts.len())?;
        timeouts::read_tcp(&mut parameters, &mut config)?;
        let is_pooled = parameters.choice("pgbouncer", &[("true", true), ("false", false)])?;
        let is_balanced = parameters.choice(
            "load_balance_hosts",
            &[("disable", false), ("random", true)],
        )?;
        let url = Self {
            hosts,
            config,
            tls,
            connect_timeout,
            is_pooled: is_pooled.unwrap_or(false),
            is_balanced: is_balanced.unwrap_or(false),
            passfile: parameters.text("passfile").map(PathBuf::from),
            schema: parameters.take("schema"),
            election_schema: parameters.take("election_schema"),
        };
        if let Some(name) = &url.schema {
            check_schema(name).map_err(invalid)?;
        }
        if let Some(name) = &url.election_schema {
            check_election_schema(name).map_err(invalid)?;
        }
        unused::check(&mut parameters, &url)?;
        parameters.finish()?;
        Ok(url)
    }

    pub(crate) fn user(&self) -> &str {
        self.config.get_user().unwrap_or_default()
    }

    /// Returns the last value that `options` gives to `search_path`.
    pub(crate) fn search_path(&self) -> Option<String> {
        options::setting(self.config.get_options()?, "search_path")
    }
}

/// Reads the values that a login sends to the server.
fn read_login(parameters: &mut Parameters) -> Result<Config, Error> {
    let user = parameters.take("user").ok_or_else(|| {
        invalid(format!(
            "the user is missing; use postgres://USER@HOST/DATABASE, and {ENCODE}"
        ))
    })?;
    let fallback = parameters.text("fallback_application_name");
    let application = parameters.take("application_name").or(fallback);
    let mut config = Config::new();
    config
        .user(user)
        .application_name(application.as_deref().unwrap_or("quorate"));
    if let Some(password) = parameters.take("password") {
        config.password(password);
    }
    if let Some(database) = parameters.take("dbname") {
        config.dbname(database);
    }
    if let Some(options) = parameters.take("options") {
        config.options(options);
    }
    Ok(config)
}

/// Checks the name of the schema of the work queue.
pub(crate) fn check_schema(name: &str) -> Result<(), String> {
    let is_plain = |it: u8| it.is_ascii_lowercase() || it.is_ascii_digit() || it == b'_';
    if is_schema(name) && name.bytes().all(is_plain) {
        return Ok(());
    }
    Err(format!(
        "schema is invalid; use up to {NAME_BYTES_MAX} of a-z, 0-9 and _, without pg_ at the start"
    ))
}

/// Checks the name of the schema of the elections.
pub(crate) fn check_election_schema(name: &str) -> Result<(), String> {
    if is_schema(name) && !name.contains(char::is_control) {
        return Ok(());
    }
    Err(format!(
        "election_schema is invalid; use 1 to {NAME_BYTES_MAX} bytes, without control characters and without pg_ at the start"
    ))
}

fn is_schema(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.starts_with("pg_")
}

fn invalid(problem: impl fmt::Display) -> Error {
    Error::invalid(format!("the URL of PostgreSQL is invalid: {problem}"))
}
