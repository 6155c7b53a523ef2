//! The URL of a database, in the syntax of libpq ("Connection URIs" in the manual of PostgreSQL).
//!
//! A password with an unencoded delimiter ends up in other parts of a URL. Errors therefore quote no value.

use crate::tls::{Mode, Tls};
use percent_encoding::percent_decode_str;
use quorate_core::Error;
use std::fmt;
use std::time::Duration;
use tokio_postgres::Config;
use tokio_postgres::config::{ChannelBinding, LoadBalanceHosts, SslNegotiation};

const DEFAULT_PORT: u16 = 5432;
const DEFAULT_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The kernel probes a silent connection at this interval.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// The kernel closes a connection whose data or probes are not acknowledged for this time.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(15);

const ENCODE: &str = "percent-encode the characters @ / ? & % in the user and the password";
const PARAMETERS: &str = "application_name, channel_binding, connect_timeout, dbname, host, options, password, pgbouncer, port, \
    schema, sslcert, sslkey, sslmode, sslnegotiation, sslrootcert, target_session_attrs or user";

/// The address of one server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Host {
    /// A host name, an IP address, or the directory of a Unix socket.
    pub(crate) name: String,
    pub(crate) port: u16,
}

impl Host {
    pub(crate) fn is_socket(&self) -> bool {
        self.name.starts_with('/')
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, port } = self;
        if self.is_socket() {
            write!(f, "{name}/.s.PGSQL.{port}")
        } else if name.contains(':') {
            write!(f, "[{name}]:{port}")
        } else {
            write!(f, "{name}:{port}")
        }
    }
}

/// A valid URL. It contains the password, so it does not implement `Debug`.
pub(crate) struct Url {
    /// At least one server.
    pub(crate) hosts: Vec<Host>,
    /// The settings that all hosts share. It always has a user, so the driver never asks the operating system for one.
    pub(crate) config: Config,
    pub(crate) tls: Tls,
    /// The limit for connecting to one host, including the login.
    pub(crate) connect_timeout: Duration,
    /// Whether a pooler lends out server connections by the transaction, which makes `LISTEN` useless.
    pub(crate) is_pooled: bool,
    /// The schema of the work queue. It needs no quoting except for keywords. Elections follow the `search_path` instead.
    #[cfg_attr(
        not(feature = "log"),
        allow(dead_code, reason = "only the log uses it")
    )]
    pub(crate) schema: String,
}

impl Url {
    pub(crate) fn parse(text: &str) -> Result<Self, Error> {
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

        let mut parts = Parts::new();
        let (names, ports): (Vec<_>, Vec<_>) = hosts.split(',').map(split_port).unzip();
        for (key, value) in [
            ("user", user),
            ("password", password),
            ("host", &names.join(",")),
            ("port", &ports.join(",")),
            ("dbname", database),
        ] {
            parts.set(key, &decode(value)?)?;
        }
        let may_contain_password = query.contains('@') || query.contains("password=");
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            if parts.set(key, &decode(value)?)? {
                continue;
            }
            return Err(invalid(if may_contain_password {
                format!("a parameter is unknown; use only {PARAMETERS}, and {ENCODE}")
            } else {
                format!("the parameter {key:?} is unknown; remove it, or use {PARAMETERS}")
            }));
        }
        parts.finish()
    }

    pub(crate) fn user(&self) -> &str {
        self.config.get_user().unwrap_or_default()
    }
}

/// The values that have been read so far. A later value replaces an earlier one.
struct Parts {
    url: Url,
    names: String,
    ports: String,
    mode: Option<Mode>,
}

impl Parts {
    fn new() -> Self {
        let mut config = Config::new();
        config
            .application_name("quorate")
            .keepalives_idle(KEEPALIVE_INTERVAL)
            .keepalives_interval(KEEPALIVE_INTERVAL)
            .tcp_user_timeout(UNACKNOWLEDGED_MAX)
            // If a name has several addresses, a silent one must not be the first in every attempt.
            .load_balance_hosts(LoadBalanceHosts::Random);
        Self {
            url: Url {
                hosts: Vec::new(),
                config,
                tls: Tls::default(),
                connect_timeout: DEFAULT_CONNECT_TIMEOUT,
                is_pooled: false,
                schema: "quorate".to_owned(),
            },
            names: String::new(),
            ports: String::new(),
            mode: None,
        }
    }

    /// Returns whether the key is known.
    fn set(&mut self, key: &str, value: &str) -> Result<bool, Error> {
        let Url { config, tls, .. } = &mut self.url;
        let path = || (!value.is_empty()).then(|| value.into());
        match key {
            "user" | "password" | "dbname" | "options" if value.is_empty() => {}
            "user" => _ = config.user(value),
            "password" => _ = config.password(value),
            "dbname" => _ = config.dbname(value),
            "options" => _ = config.options(value),
            "application_name" => _ = config.application_name(value),
            "host" => value.clone_into(&mut self.names),
            "port" => value.clone_into(&mut self.ports),
            "sslmode" => self.mode = Some(choose(key, value, Mode::NAMES)?),
            // JDBC writes this, and libpq accepts it.
            "ssl" => self.mode = Some(choose(key, value, &[("true", Mode::Require)])?),
            "sslrootcert" => tls.roots = path(),
            "sslcert" => tls.cert = path(),
            "sslkey" => tls.key = path(),
            "sslnegotiation" => {
                let choices = [
                    ("postgres", SslNegotiation::Postgres),
                    ("direct", SslNegotiation::Direct),
                ];
                config.ssl_negotiation(choose(key, value, &choices)?);
            }
            "channel_binding" => {
                let choices = [
                    ("disable", ChannelBinding::Disable),
                    ("prefer", ChannelBinding::Prefer),
                    ("require", ChannelBinding::Require),
                ];
                config.channel_binding(choose(key, value, &choices)?);
            }
            // The store always chooses the primary.
            "target_session_attrs" => {
                let choices = [("any", ()), ("primary", ()), ("read-write", ())];
                choose(key, value, &choices)?;
            }
            "pgbouncer" => {
                self.url.is_pooled = choose(key, value, &[("true", true), ("false", false)])?;
            }
            "schema" => {
                let is_plain =
                    |it: u8| it.is_ascii_lowercase() || it.is_ascii_digit() || it == b'_';
                if !(1..=63).contains(&value.len())
                    || !value.bytes().all(is_plain)
                    || value.starts_with("pg_")
                {
                    return Err(invalid(
                        "schema is invalid; use up to 63 of a-z, 0-9 and _, without pg_ at the start",
                    ));
                }
                value.clone_into(&mut self.url.schema);
            }
            "connect_timeout" => {
                let seconds = (value.parse::<u16>().ok()).ok_or_else(|| {
                    invalid("connect_timeout is invalid; use a number of seconds")
                })?;
                // In libpq, 0 means no limit.
                if seconds > 0 {
                    self.url.connect_timeout = Duration::from_secs(seconds.into());
                }
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn finish(self) -> Result<Url, Error> {
        let mut url = self.url;
        if url.user().is_empty() {
            let problem =
                format!("the user is missing; use postgres://USER@HOST/DATABASE, and {ENCODE}");
            return Err(invalid(problem));
        }
        url.hosts = hosts(&self.names, &self.ports)?;
        url.tls.set_mode(self.mode).map_err(invalid)?;
        let is_direct = url.config.get_ssl_negotiation() == SslNegotiation::Direct;
        if is_direct && url.tls.mode < Mode::Require {
            return Err(invalid(
                "sslnegotiation=direct needs TLS; add sslmode=require",
            ));
        }
        Ok(url)
    }
}

/// Combines a list of names with a list of ports, or with one port for all.
fn hosts(names: &str, ports: &str) -> Result<Vec<Host>, Error> {
    let (names, ports) = (
        Vec::from_iter(names.split(',')),
        Vec::from_iter(ports.split(',')),
    );
    if ports.len() != 1 && ports.len() != names.len() {
        return Err(invalid(
            "the numbers of hosts and ports differ; give one port, or one for each host",
        ));
    }
    let host = |(name, port): (&str, &&str)| {
        if name.is_empty() {
            return Err(invalid(
                "the host is missing; use postgres://USER@HOST/DATABASE, or ?host=DIRECTORY for a Unix socket",
            ));
        }
        let port = match port.parse() {
            _ if port.is_empty() => DEFAULT_PORT,
            Ok(port @ 1..) => port,
            _ => {
                return Err(invalid(
                    "a port is invalid; use 1 to 65535, and put an IPv6 address in brackets",
                ));
            }
        };
        let name = name.to_owned();
        Ok(Host { name, port })
    };
    names
        .into_iter()
        .zip(ports.iter().cycle())
        .map(host)
        .collect()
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

fn choose<T: Copy>(key: &str, value: &str, choices: &[(&str, T)]) -> Result<T, Error> {
    let found = choices.iter().find(|(name, _)| *name == value);
    found.map(|(_, choice)| *choice).ok_or_else(|| {
        let names = Vec::from_iter(choices.iter().map(|(name, _)| *name)).join(", ");
        invalid(format!(
            "the value of {key} is not supported; use one of: {names}"
        ))
    })
}

fn invalid(problem: impl fmt::Display) -> Error {
    Error::invalid(format!("the URL of PostgreSQL is invalid: {problem}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts_of(url: &str) -> String {
        let hosts = Url::parse(url).unwrap().hosts;
        Vec::from_iter(hosts.iter().map(Host::to_string)).join(" ")
    }

    #[test]
    fn the_urls_of_providers_are_understood() {
        let url = "postgresql://a%40b:p%2Fw@+d@db.example/my%20db?sslmode=require&channel_binding=require&options=-csearch_path%3Dx\n";
        let Url { config, tls, .. } = Url::parse(url).unwrap();
        assert_eq!(config.get_user(), Some("a@b"));
        assert_eq!(config.get_password(), Some(b"p/w@+d".as_slice()));
        assert_eq!(config.get_dbname(), Some("my db"));
        assert_eq!(config.get_options(), Some("-csearch_path=x"));
        assert_eq!(config.get_channel_binding(), ChannelBinding::Require);
        assert_eq!(tls.mode, Mode::Require);
        assert_eq!(hosts_of("postgres://u@a,[::1]:7,b:8"), "a:5432 [::1]:7 b:8");
        assert_eq!(hosts_of("postgres://?user=u@v&host=a,b&port=7"), "a:7 b:7");
        assert_eq!(hosts_of("postgres://u@/d?host=/run"), "/run/.s.PGSQL.5432");
        assert_eq!(hosts_of("postgres://u@%2Frun:7/d"), "/run/.s.PGSQL.7");
    }

    #[test]
    fn an_error_names_the_problem_and_no_part_of_the_password() {
        for (url, problem) in [
            ("mysql://u:secret@h", "scheme"),
            ("postgres://h/d?password=secret", "user is missing"),
            ("postgres://u:secret@/d", "host is missing"),
            ("postgres://u:secret@h:0", "port"),
            ("postgres://u:secret@a,b?port=1,2,3", "numbers of hosts"),
            ("postgres://u:secret/secret@h/d", "percent-encode"),
            ("postgres://u:a@secret/secret@h/d", "percent-encode"),
            ("postgres://u:secret?secret@h/d", "percent-encode"),
            ("postgres://u@h?password=a&secret", "percent-encode"),
            ("postgres://u:secret%00@h", "NUL"),
            ("postgres://u:secret@h?pool=1", "\"pool\" is unknown"),
            ("postgres://u@h?sslmode=secret", "verify-full"),
            ("postgres://u@h?sslmode=verify-ca", "sslrootcert"),
            (
                "postgres://u@h?sslrootcert=system&sslmode=require",
                "verify-full",
            ),
            ("postgres://u@h?sslcert=a", "sslkey"),
            ("postgres://u@h?sslnegotiation=direct", "sslmode=require"),
            ("postgres://u@h?target_session_attrs=standby", "primary"),
        ] {
            let detail = Url::parse(url).err().unwrap().detail;
            assert!(detail.contains(problem), "{url}: {detail}");
            assert!(!detail.contains("secret"), "{url}: {detail}");
        }
    }
}
