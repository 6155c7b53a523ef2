//! Splits a URL into named values. The reader of a value removes it, so those that remain are unknown.

use super::{ENCODE, invalid};
use percent_encoding::percent_decode_str;
use quorate_core::Error;
use std::collections::BTreeMap;

const SECRETS: &[&str] = &[
    "password",
    "sslpassword",
    "oauth_client_secret",
    "scram_client_key",
    "scram_server_key",
];

pub(super) struct Parameters {
    values: BTreeMap<String, String>,
    /// Whether an unknown key may be a part of a secret.
    hides_keys: bool,
}

impl Parameters {
    pub(super) fn parse(text: &str) -> Result<Self, Error> {
        let text = text.trim();
        let rest = (text.strip_prefix("postgres://"))
            .or_else(|| text.strip_prefix("postgresql://"))
            .ok_or_else(|| invalid("the scheme is wrong; use postgres://USER@HOST/DATABASE"))?;
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
        let (login, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        if database.contains('@') {
            return Err(invalid(format!("an @ follows the host; {ENCODE}")));
        }

        let mut this = Self {
            values: BTreeMap::new(),
            hides_keys: query.contains('@') || query.contains("password="),
        };
        let (names, ports): (Vec<_>, Vec<_>) = hosts.split(',').map(split_port).unzip();
        for (key, value) in [
            ("user", user),
            ("password", password),
            ("host", &names.join(",")),
            ("port", &ports.join(",")),
            ("dbname", database),
        ] {
            this.set(key, &decode(value)?);
        }
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            let key = decode(key)?;
            this.hides_keys |= SECRETS.iter().any(|secret| key.contains(*secret));
            this.set(&key, &decode(value)?);
        }
        Ok(this)
    }

    /// A later value replaces an earlier one.
    fn set(&mut self, key: &str, value: &str) {
        let (key, value) = match (key, value) {
            // libpq would return to the default. That could lead an existing URL to another table.
            ("user" | "password" | "dbname" | "options", "") => return,
            // JDBC writes this, and libpq accepts it.
            ("ssl", "true") => ("sslmode", "require"),
            other => other,
        };
        self.values.insert(key.to_owned(), value.to_owned());
    }

    /// Removes a value, which may be empty.
    pub(super) fn take(&mut self, key: &str) -> Option<String> {
        self.values.remove(key)
    }

    /// Removes a value. An empty one counts as missing.
    pub(super) fn text(&mut self, key: &str) -> Option<String> {
        self.take(key).filter(|value| !value.is_empty())
    }

    /// Removes an integer. A negative one counts as 0.
    pub(super) fn number(&mut self, key: &str) -> Result<Option<u32>, Error> {
        match self.text(key).map(|value| value.trim().parse::<i32>()) {
            None => Ok(None),
            Some(Ok(number)) => Ok(Some(u32::try_from(number).unwrap_or(0))),
            Some(Err(_)) => Err(invalid(format!(
                "{key} is invalid; use a whole number up to {}",
                i32::MAX
            ))),
        }
    }

    /// Removes a value that must be one of the names in `choices`, in any case.
    pub(super) fn choice<T: Copy>(
        &mut self,
        key: &str,
        choices: &[(&str, T)],
    ) -> Result<Option<T>, Error> {
        let Some(value) = self.take(key) else {
            return Ok(None);
        };
        let found = choices
            .iter()
            .find(|(name, _)| name.eq_ignore_ascii_case(&value));
        found.map(|(_, choice)| Some(*choice)).ok_or_else(|| {
            let names = choices.iter().map(|(name, _)| *name);
            let names = Vec::from_iter(names.filter(|name| !name.is_empty())).join(", ");
            invalid(format!(
                "the value of {key} is not supported; use one of: {names}"
            ))
        })
    }

    /// Fails if a value remains. It may be a misspelled demand, such as `sslmod=verify-full`.
    pub(super) fn finish(self) -> Result<(), Error> {
        const KNOWN: &str = "the parameters of libpq, election_schema, pgbouncer and schema";
        match self.values.keys().next() {
            None => Ok(()),
            Some(_) if self.hides_keys => Err(invalid(format!(
                "a parameter is unknown; use only {KNOWN}, and {ENCODE}"
            ))),
            Some(key) => Err(invalid(format!(
                "the parameter {key:?} is unknown; use only {KNOWN}"
            ))),
        }
    }
}

fn split_port(host: &str) -> (&str, &str) {
    match host.strip_prefix('[').and_then(|it| it.split_once(']')) {
        Some((address, port)) => (address, port.strip_prefix(':').unwrap_or(port)),
        None => host.split_once(':').unwrap_or((host, "")),
    }
}

fn decode(text: &str) -> Result<String, Error> {
    match percent_decode_str(text).decode_utf8() {
        Ok(text) if !text.contains('\0') => Ok(text.into_owned()),
        _ => Err(invalid(format!(
            "a part decodes to NUL or to invalid UTF-8; {ENCODE}"
        ))),
    }
}
