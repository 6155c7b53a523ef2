//! The adapters file, which docs/adapters.md describes.

use super::page::{Check, Metric};
use quorate_core::runtime::settings::{Address, HttpUrl, Value as _};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// The default time limit for reading a source.
const TIMEOUT_MS: u64 = 2_000;
/// The highest time limit. Scrapers and probes do not wait longer.
const TIMEOUT_MS_MAX: u64 = 60_000;
/// The default age at which a file or a statsd gauge is stale. Prometheus uses the same time for its samples.
const MAX_AGE_MS: u64 = 300_000;

/// A valid adapters file.
#[derive(Debug, Default)]
pub struct Config {
    /// Whether the output of the application becomes structured lines.
    pub(crate) logs: bool,
    pub health: Option<(Source, Option<Check>)>,
    /// The status pages, by name.
    pub status: BTreeMap<String, (Source, Vec<Metric>)>,
    pub(crate) statsd: Option<Statsd>,
}

/// A way to obtain a *page*, which is a text from the application.
#[derive(Debug)]
pub struct Source {
    pub(crate) location: Location,
    pub(crate) timeout: Duration,
}

#[derive(Debug)]
pub(crate) enum Location {
    Http(String),
    Tcp { address: Address, send: String },
    File { path: PathBuf, max_age: Duration },
    Command(Vec<String>),
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Statsd {
    pub(crate) listen: SocketAddr,
    max_age_ms: Option<u64>,
}

impl Statsd {
    pub(crate) fn max_age(&self) -> Duration {
        max_age(self.max_age_ms)
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    logs: bool,
    health: Option<SourceTable>,
    #[serde(default)]
    status: BTreeMap<String, SourceTable>,
    statsd: Option<Statsd>,
}

/// `[health]` or `[status.NAME]`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SourceTable {
    http: Option<String>,
    tcp: Option<String>,
    send: Option<String>,
    file: Option<PathBuf>,
    max_age_ms: Option<u64>,
    command: Option<Vec<String>>,
    timeout_ms: Option<u64>,
    regex: Option<String>,
    pointer: Option<String>,
    equals: Option<serde_json::Value>,
    #[serde(default)]
    metrics: BTreeMap<String, MetricTable>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct MetricTable {
    pub(super) regex: Option<String>,
    pub(super) pointer: Option<String>,
    pub(super) scale: Option<f64>,
    pub(super) help: Option<String>,
}

impl Config {
    /// Parses the file. The error names the place of the first problem.
    pub fn parse(text: &str) -> Result<Self, String> {
        let file: File = toml::from_str(text).map_err(|error| error.to_string())?;
        let health = file.health.map(SourceTable::health).transpose();
        let health = health.map_err(|error| format!("health: {error}"))?;
        let (mut status, mut names) = (BTreeMap::new(), BTreeSet::new());
        for (name, table) in file.status {
            let page = match name.as_str() {
                "" | "health" | "statsd" => Err("this name is reserved; use another".to_owned()),
                _ => table.status(&mut names),
            };
            let page = page.map_err(|error| format!("status.{name}: {error}"))?;
            status.insert(name, page);
        }
        if let Some(statsd) = &file.statsd
            && !statsd.listen.ip().is_loopback()
        {
            return Err("statsd: the protocol has no authentication; listen on 127.0.0.1".into());
        }
        Ok(Self {
            logs: file.logs,
            health,
            status,
            statsd: file.statsd,
        })
    }
}

impl SourceTable {
    fn health(self) -> Result<(Source, Option<Check>), String> {
        if !self.metrics.is_empty() {
            return Err("metrics belong in a table [status.NAME]".into());
        }
        let source = self.source()?;
        Ok((source, Check::new(self.regex, self.pointer, self.equals)?))
    }

    /// `names` contains the names of the metrics of other pages.
    fn status(self, names: &mut BTreeSet<String>) -> Result<(Source, Vec<Metric>), String> {
        if self.regex.is_some() || self.pointer.is_some() || self.equals.is_some() {
            return Err("write metrics.NAME = { regex = '…' } or { pointer = '…' }".into());
        }
        if self.metrics.is_empty() {
            return Err("it has no metrics; add metrics.NAME = { … }".into());
        }
        let source = self.source()?;
        let metrics = self.metrics.into_iter().map(|(name, table)| {
            let metric = match names.insert(name.clone()) {
                true => Metric::new(&name, table),
                false => Err("another page has a metric with this name; rename one".to_owned()),
            };
            metric.map_err(|error| format!("metrics.{name}: {error}"))
        });
        Ok((source, metrics.collect::<Result<_, _>>()?))
    }

    fn source(&self) -> Result<Source, String> {
        if self.send.is_some() && self.tcp.is_none() {
            return Err("send applies only to tcp".into());
        }
        if self.max_age_ms.is_some() && self.file.is_none() {
            return Err("max_age_ms applies only to a file".into());
        }
        let location = match (&self.http, &self.tcp, &self.file, &self.command) {
            (Some(url), None, None, None) => Location::Http(HttpUrl::parse(url)?.0),
            (None, Some(address), None, None) => Location::Tcp {
                address: Address::parse(address)?,
                send: self.send.clone().unwrap_or_default(),
            },
            (None, None, Some(path), None) => Location::File {
                path: path.clone(),
                max_age: max_age(self.max_age_ms),
            },
            (None, None, None, Some(argv)) if !argv.is_empty() => Location::Command(argv.clone()),
            _ => return Err("set exactly one of http, tcp, file and command".into()),
        };
        match self.timeout_ms.unwrap_or(TIMEOUT_MS) {
            ms @ 1..=TIMEOUT_MS_MAX => Ok(Source {
                location,
                timeout: Duration::from_millis(ms),
            }),
            _ => Err(format!("timeout_ms must be from 1 to {TIMEOUT_MS_MAX}")),
        }
    }
}

fn max_age(ms: Option<u64>) -> Duration {
    match ms.unwrap_or(MAX_AGE_MS) {
        0 => Duration::MAX,
        ms => Duration::from_millis(ms),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_mistake_is_named() {
        let metric = |text: &str| format!("[status.a]\nfile = 'f'\nmetrics.{text}");
        let health = |text: &str| format!("[health]\n{text}");
        let twice = "x.pointer = ''\n[status.b]\nfile = 'f'\nmetrics.x.pointer = ''";
        for (text, expected) in [
            ("log = true".to_owned(), "unknown field `log`"),
            (health(""), "health: set exactly one"),
            (health("tcp = 'a:1'\nfile = 'f'"), "exactly one"),
            (health("command = []"), "exactly one"),
            (health("http = 'https://a/'"), "is not http://"),
            (health("file = 'f'\nsend = 'x'"), "only to tcp"),
            (health("tcp = 'a:1'\nmax_age_ms = 1"), "only to a file"),
            (health("file = 'f'\ntimeout_ms = 0"), "from 1 to"),
            (health("file = 'f'\nequals = 1"), "pointer and equals"),
            (health("file = 'f'\nmetrics.x.regex = ''"), "belong in"),
            ("[status.a]\nfile = 'f'".into(), "no metrics"),
            ("[status.a]\nregex = ''".into(), "write metrics.NAME"),
            ("[status.health]".into(), "reserved"),
            ("[statsd]\nlisten = '0.0.0.0:1'".into(), "127.0.0.1"),
            (metric(twice), "status.b: metrics.x: another page"),
            (metric("quorate_ready.pointer = ''"), "reserved"),
            (metric("camelCase.pointer = ''"), "camel_case"),
            (metric("x_count.pointer = ''"), "histograms"),
            (metric("x.pointer = 'a'"), "begins with /"),
            (metric("x.pointer = '/{le}'"), "label \"le\""),
            (metric("x.pointer = '/{a}/{a}'"), "label \"a\""),
            (metric("x.regex = '('"), "regex: "),
            (metric("x.regex = '(a)(b)'"), "one group"),
            (metric("x.help = ''"), "either regex or pointer"),
            (metric("x = { pointer = '', scale = nan }"), "scale"),
        ] {
            let error = Config::parse(&text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
