//! Reads the passwords and the certificates. That happens for each connection, so they can change.

use crate::url::{Host, Url};
use quorate_core::files;
use std::path::Path;
use tokio_postgres::Config;
use tokio_postgres::config::ChannelBinding;
use tokio_postgres_rustls::MakeRustlsConnect;

/// The access tokens that cloud providers use as passwords have a few KiB.
const PASSWORD_BYTES_MAX: u64 = 64 << 10;
/// A `passfile` can have a line for each database of a company.
const PASSFILE_BYTES_MAX: u64 = 4 << 20;

pub(super) struct Credentials {
    config: Config,
    /// The text of `passfile`. It is empty if there is another password.
    passfile: String,
    pub(super) tls: MakeRustlsConnect,
}

impl Credentials {
    pub(super) fn load(url: &Url, password_file: Option<&Path>) -> Result<Self, String> {
        let mut config = url.config.clone();
        if let Some(path) = password_file {
            config.password(
                password(path)
                    .map_err(|error| format!("the password file of PostgreSQL: {error}"))?,
            );
        }
        let passfile = match &url.passfile {
            // As in libpq, the file may be missing.
            Some(path) if config.get_password().is_none() && path.exists() => {
                files::read(path, PASSFILE_BYTES_MAX)
                    .map_err(|error| format!("the URL of PostgreSQL: passfile: {error}"))?
            }
            _ => String::new(),
        };
        let must_bind = config.get_channel_binding() == ChannelBinding::Require;
        let tls = url
            .tls
            .load(must_bind)
            .map_err(|error| format!("the URL of PostgreSQL: {error}"))?;
        Ok(Self {
            config,
            passfile,
            tls: MakeRustlsConnect::new(tls),
        })
    }

    /// Returns the settings of the driver for one server.
    pub(super) fn config_for(&self, host: &Host) -> Config {
        let mut config = self.config.clone();
        config.host(&host.name).port(host.port);
        if let Some(address) = host.address {
            config.hostaddr(address);
        }
        let user = self.config.get_user().unwrap_or_default();
        let database = self.config.get_dbname().unwrap_or(user);
        let port = host.port.to_string();
        let keys = [host.name.as_str(), port.as_str(), database, user];
        if let Some(password) = self
            .passfile
            .lines()
            .find_map(|line| password_in(line, keys))
        {
            config.password(password);
        }
        config
    }
}

fn password(path: &Path) -> Result<String, String> {
    let text = files::read(path, PASSWORD_BYTES_MAX)?;
    let password = text.trim_end_matches('\n');
    if password.is_empty() || password.contains(['\n', '\0']) {
        return Err(format!(
            "{} must contain the password on one line, and nothing else",
            path.display()
        ));
    }
    Ok(password.to_owned())
}

/// Returns the password of a line `HOST:PORT:DATABASE:USER:PASSWORD` if each other field is its key or `*`.
fn password_in(line: &str, keys: [&str; 4]) -> Option<String> {
    let mut rest = line;
    for key in keys {
        let (field, next) = split_field(rest);
        if field != key && !rest.starts_with("*:") {
            return None;
        }
        rest = next?;
    }
    Some(split_field(rest).0)
}

/// Returns the first field without its escapes, and the text after its colon.
fn split_field(text: &str) -> (String, Option<&str>) {
    let mut field = String::new();
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match character {
            ':' => return (field, Some(characters.as_str())),
            '\\' => field.push(characters.next().unwrap_or('\\')),
            _ => field.push(character),
        }
    }
    (field, None)
}
