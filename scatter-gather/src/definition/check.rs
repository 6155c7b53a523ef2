//! Validates a definition before it is used.

use super::{FanoutSpec, LeafKind, PolicySpec, ReplicaSource, RetrySpec, ShardSpec, Template};
use crate::forward;
use crate::gather::{HedgePolicy, Plan, ReplicaSet, Share};
use crate::merge::{MergeContainer, MergeSpec, Page};
use crate::pool::{LeafUrl, Protocol};
use http::Uri;
use http::header::{HeaderName, HeaderValue};
use quorate_core::error::Error;
use quorate_core::types::Name;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::time::Duration;

/// The largest number of shards of a fan-out. More shards need a tree of fan-outs.
pub const SHARDS_MAX: usize = 4_096;
/// The largest number of fan-outs of a process.
pub(crate) const FANOUTS_MAX: usize = 1_000;
/// The longest timeout, one hour.
pub const TIMEOUT_MS_MAX: u64 = 3_600_000;
/// See [`Plan::ATTEMPTS_MAX`].
pub const ATTEMPTS_MAX: u8 = Plan::ATTEMPTS_MAX;
/// The largest number of routes of a fan-out.
const ROUTES_MAX: usize = 100;
/// The largest number of headers that a definition sets.
const HEADERS_MAX: usize = 50;
/// The maximum length of the start or the end of a key range, in bytes.
const KEY_BYTES_MAX: usize = 1_024;
/// The longest ID of a shard in bytes.
const ID_BYTES_MAX: usize = 128;

const NO_GRPC_PATH: &str = "a gRPC service has no path: write http://host:port";

fn invalid(field: &str, problem: impl Display) -> Error {
    Error::invalid(format!("{field}: {problem}"))
}

pub(super) fn reject<T>(field: &str, problem: impl Display) -> Result<T, Error> {
    Err(invalid(field, problem))
}

/// Rejects a value outside of `range`.
pub(super) fn within<N: Copy + PartialOrd + Display>(
    field: &str,
    value: N,
    range: RangeInclusive<N>,
) -> Result<(), Error> {
    if range.contains(&value) {
        return Ok(());
    }
    let (min, max) = range.into_inner();
    reject(
        field,
        format!("{value} is out of range: use {min} to {max}"),
    )
}

impl FanoutSpec {
    /// Rejects a definition that cannot work or would lead to wrong results. The message names the field and the remedy.
    pub fn check(&self) -> Result<(), Error> {
        self.check_with(false)
    }

    /// Checks like [`Self::check`]. With `has_own_merger`, a merger in Rust replaces that of the definition.
    pub(crate) fn check_with(&self, has_own_merger: bool) -> Result<(), Error> {
        if self.version == Some(0) {
            return reject("version", "versions start at 1: use 1, or leave it out");
        }
        if let Some(map) = &self.map {
            Name::new(map).map_err(|error| invalid("map", error))?;
        }
        check_shards(&self.shards, self.leaves == LeafKind::Grpc)?;
        self.check_policy()?;
        self.check_times()?;
        self.check_extra_calls()?;
        self.check_merge()?;
        self.check_request()?;
        self.check_routes()?;
        if let Some(page) = &self.page {
            page.check(self)?;
            let is_builtin = !has_own_merger && self.merge.merger().is_some();
            page.check_merger(is_builtin.then_some(&self.merge))?;
        }
        let limits = &self.limits;
        for (field, bytes) in [
            ("limits.body_bytes", limits.body_bytes),
            ("limits.reply_bytes", limits.reply_bytes),
            ("limits.request_bytes", limits.request_bytes),
            ("limits.merge_bytes", limits.merge_bytes),
        ] {
            within(field, bytes, 1..=1 << 36)?;
        }
        within("limits.calls", limits.calls, 1..=u32::MAX)?;
        if !matches!(self.partial_status, 200 | 206 | 504) {
            return reject("partial_status", "use 200, 206 or 504");
        }
        if self.leaves != LeafKind::Http && self.protocol == Protocol::Http1 {
            return reject("protocol", "nodes and gRPC need HTTP/2: leave it out");
        }
        if self.leaves == LeafKind::Nodes && self.hedge.is_some() {
            return reject(
                "hedge",
                "the leaves are nodes and only the level next to the leaves hedges: leave it out",
            );
        }
        Ok(())
    }

    fn check_policy(&self) -> Result<(), Error> {
        let PolicySpec::Options(options) = &self.policy else {
            return Ok(());
        };
        let shards = u32::try_from(self.shards.len()).unwrap_or(u32::MAX);
        within("policy.quorum", options.quorum.unwrap_or(1), 1..=shards)?;
        within("policy.first", options.first.unwrap_or(1), 1..=shards)?;
        if !options.coverage.is_none_or(|it| it > 0.0 && it <= 1.0) {
            return reject("policy.coverage", "use a number above 0, up to 1");
        }
        for id in &options.required {
            if !self.shards.iter().any(|shard| shard.id == *id) {
                return reject(
                    "policy.required",
                    format!("there is no shard {:?}", cut(id)),
                );
            }
        }
        Ok(())
    }

    fn check_times(&self) -> Result<(), Error> {
        within("timeout_ms", self.timeout_ms, 1..=TIMEOUT_MS_MAX)?;
        // A request never reserves more than half of its timeout, so a larger reserve would have no effect.
        let reserve = self.reserve_ms.unwrap_or(0);
        within("reserve_ms", reserve, 0..=self.timeout_ms / 2)?;
        let attempt = self.attempt_timeout_ms.unwrap_or(1);
        within("attempt_timeout_ms", attempt, 1..=self.timeout_ms)?;
        Ok(())
    }

    /// Checks retries, ties and hedges.
    fn check_extra_calls(&self) -> Result<(), Error> {
        within(
            "retry.attempts_max",
            self.retry.attempts_max,
            1..=ATTEMPTS_MAX,
        )?;
        within("retry.budget", self.retry.budget, 0.0..=1.0)?;
        let once = "idempotent is false, so each call is made once: leave it out";
        if self.idempotent == Some(false) && self.retry != RetrySpec::default() {
            return reject("retry", once);
        }
        if self.tied && self.idempotent == Some(false) {
            return reject("tied", once);
        }
        if self.tied && self.retry.attempts_max < 2 {
            return reject("tied", "a tie has two calls: raise retry.attempts_max");
        }
        let Some(hedge) = &self.hedge else {
            return Ok(());
        };
        if self.idempotent == Some(false) {
            return reject("hedge", once);
        }
        match (hedge.quantile, hedge.delay_ms) {
            (Some(quantile), None) if quantile > 0.0 && quantile < 1.0 => {}
            (Some(_), None) => {
                return reject(
                    "hedge.quantile",
                    "use a number between 0 and 1, such as 0.95",
                );
            }
            (None, Some(ms)) => within("hedge.delay_ms", ms, 1..=self.timeout_ms - 1)?,
            (None, None) => return reject("hedge", "name quantile or delay_ms"),
            (Some(_), Some(_)) => return reject("hedge", "name quantile or delay_ms, not both"),
        }
        within("hedge.budget", hedge.budget, 0.0..=1.0)?;
        within(
            "hedge.late_together_max",
            hedge.late_together_max,
            0.0..=1.0,
        )?;
        within("hedge.hedges_max", hedge.hedges_max, 1..=ATTEMPTS_MAX - 1)
    }

    fn check_merge(&self) -> Result<(), Error> {
        let any_page = self.page.as_ref().map(|_| Page::new(0, 1));
        self.merge.check_for(any_page.as_ref())?;
        let (field, container) = match &self.merge {
            MergeSpec::Http(container) => ("merge.http", container),
            MergeSpec::Grpc(container) => ("merge.grpc", container),
            _ => return Ok(()),
        };
        let url = LeafUrl::parse(container.url()).map_err(|error| invalid(field, error))?;
        if field == "merge.grpc" && !url.base().is_empty() {
            return reject(field, NO_GRPC_PATH);
        }
        let MergeContainer::Options(options) = container else {
            return Ok(());
        };
        let field = format!("{field}.headers");
        if options.headers.len() > HEADERS_MAX {
            return reject(&field, format!("name at most {HEADERS_MAX}"));
        }
        let is_metadata = |name: &String| {
            let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
            name.bytes().all(is_plain) && !name.to_ascii_lowercase().ends_with("-bin")
        };
        if matches!(self.merge, MergeSpec::Grpc(_)) && !options.headers.iter().all(is_metadata) {
            return reject(
                &field,
                "gRPC needs names of letters, digits and - _ . that do not end with -bin",
            );
        }
        check_header_names(&field, &options.headers)
    }

    /// Whether the fan-out calls anything over TLS.
    pub(crate) fn is_secured(&self) -> bool {
        let replicas = self.shards.iter().flat_map(|shard| &shard.replicas);
        let merge = match &self.merge {
            MergeSpec::Http(container) | MergeSpec::Grpc(container) => Some(container.url()),
            _ => None,
        };
        let urls = replicas.map(String::as_str).chain(merge);
        urls.into_iter().any(|url| url.contains("https://"))
    }

    fn check_request(&self) -> Result<(), Error> {
        let request = &self.request;
        if let Some(method) = &request.method
            && !is_method(method)
        {
            return reject("request.method", "it is not a method: use GET, POST, …");
        }
        if let Some(path) = &request.path {
            let template = template("request.path", path)?;
            if template.has_body() {
                return reject("request.path", "a path cannot contain the body");
            }
            let sample = |query: &str| {
                template.path(&super::Values {
                    shard: "s",
                    from: "",
                    to: "",
                    body: &bytes::Bytes::new(),
                    query,
                })
            };
            let path = sample("");
            if !path.starts_with('/') || path.parse::<Uri>().is_err() {
                return reject(
                    "request.path",
                    "write /path?query, with other characters as %XX",
                );
            }
            // Otherwise, a client could change the path with its query string.
            if path.split('?').next() != sample("x").split('?').next() {
                return reject("request.path", "${query} must be after the question mark");
            }
        }
        if let Some(body) = &request.body {
            template("request.body", body)?;
        }
        if request.headers.len() > HEADERS_MAX {
            return reject("request.headers", format!("set at most {HEADERS_MAX}"));
        }
        for (name, value) in &request.headers {
            let field = format!("request.headers.{}", cut(name));
            let Ok(parsed) = HeaderName::try_from(name.as_str()) else {
                return reject(&field, "it is not the name of a header");
            };
            if forward::is_reserved(&parsed) {
                return reject(&field, "the connection sets this header: leave it out");
            }
            if HeaderValue::from_str(value).is_err() {
                return reject(&field, "a header cannot contain control characters");
            }
            if template(&field, value)?.has_body() {
                return reject(&field, "a header cannot contain the body");
            }
        }
        check_header_names("request.forward_headers", &request.forward_headers)
    }

    fn check_routes(&self) -> Result<(), Error> {
        if self.routes.len() > ROUTES_MAX {
            return reject("routes", format!("name at most {ROUTES_MAX}"));
        }
        for (i, route) in self.routes.iter().enumerate() {
            let field = format!("routes[{i}].path");
            let path = route.path.strip_suffix("/*").unwrap_or(&route.path);
            let plain = path.is_empty() && route.path == "/*"
                || path.starts_with('/') && path.parse::<Uri>().is_ok();
            if !plain || path.contains(['*', '?', '{', '}']) || route.path.len() > 1_024 {
                return reject(&field, "write /path, or /prefix/* for everything below");
            }
            if forward::is_own_path(path) {
                return reject(
                    &field,
                    "the container uses this path itself: choose another one",
                );
            }
            if !route.methods.iter().all(|method| is_method(method)) {
                return reject(
                    &format!("routes[{i}].methods"),
                    "one of them is not a method",
                );
            }
        }
        Ok(())
    }

    /// Returns the hedging policy for the engine, if the definition has one.
    pub(crate) fn hedge_policy(&self) -> Option<HedgePolicy> {
        let hedge = self.hedge.as_ref()?;
        let policy = match (hedge.quantile, hedge.delay_ms) {
            (Some(quantile), _) => HedgePolicy::quantile(Share::of(quantile)),
            (None, Some(ms)) => HedgePolicy::delay(Duration::from_millis(ms)),
            (None, None) => return None,
        };
        Some(HedgePolicy {
            hedges_max: hedge.hedges_max,
            late_together_max: Share::of(hedge.late_together_max),
            ..policy
        })
    }
}

fn check_header_names(field: &str, names: &[String]) -> Result<(), Error> {
    match names
        .iter()
        .find(|name| HeaderName::try_from(*name).is_err())
    {
        Some(name) => reject(
            field,
            format!("{:?} is not the name of a header", cut(name)),
        ),
        None => Ok(()),
    }
}

/// Whether a text is a method that is forwarded.
fn is_method(text: &str) -> bool {
    text.parse()
        .is_ok_and(|method| forward::is_forwarded(&method))
}

/// Truncates a text for an error message.
pub(super) fn cut(text: &str) -> String {
    text.chars().take(64).collect()
}

fn template(field: &str, text: &str) -> Result<Template, Error> {
    Template::parse(text).map_err(|error| invalid(field, error))
}

fn check_shards(shards: &[ShardSpec], grpc: bool) -> Result<(), Error> {
    if shards.is_empty() || shards.len() > SHARDS_MAX {
        return reject(
            "shards",
            format!(
                "there are {}: name 1 to {SHARDS_MAX}, or build a tree of fan-outs",
                shards.len()
            ),
        );
    }
    let mut ids = BTreeSet::new();
    for (i, shard) in shards.iter().enumerate() {
        let field = format!("shards[{i}].id");
        let plain = |byte: u8| byte.is_ascii_graphic() && !b";,=\"\\".contains(&byte);
        if shard.id.is_empty() || shard.id.len() > ID_BYTES_MAX || !shard.id.bytes().all(plain) {
            return reject(
                &field,
                format!(
                    "{:?}: use 1 to {ID_BYTES_MAX} visible ASCII characters without ; , = \" \\",
                    cut(&shard.id)
                ),
            );
        }
        if !ids.insert(&shard.id) {
            return reject(&field, format!("two shards are named {:?}", shard.id));
        }
        check_replicas(&format!("shards[{i}].replicas"), shard, grpc)?;
        within(&format!("shards[{i}].weight"), shard.weight, 1..=u32::MAX)?;
    }
    check_ranges(shards)
}

fn check_replicas(field: &str, shard: &ShardSpec, grpc: bool) -> Result<(), Error> {
    if shard.replicas.is_empty() || shard.replicas.len() > usize::from(ReplicaSet::REPLICAS_MAX) {
        return reject(
            field,
            format!(
                "there are {}: name 1 to {} such as http://host:port",
                shard.replicas.len(),
                ReplicaSet::REPLICAS_MAX
            ),
        );
    }
    let mut seen = BTreeSet::new();
    for replica in &shard.replicas {
        let source = ReplicaSource::parse(replica).map_err(|error| invalid(field, error))?;
        if grpc && !source.url.base().is_empty() {
            return reject(field, format!("{replica}: {NO_GRPC_PATH}"));
        }
        if !seen.insert((source.discovery, source.url.clone())) {
            return reject(field, format!("{} is listed twice", source.url));
        }
    }
    Ok(())
}

fn check_ranges(shards: &[ShardSpec]) -> Result<(), Error> {
    if shards.iter().all(|shard| shard.range.is_none()) {
        return Ok(());
    }
    let mut ranges: Vec<(&str, &str, &str)> = Vec::with_capacity(shards.len());
    for (i, shard) in shards.iter().enumerate() {
        let Some((from, to)) = &shard.range else {
            return reject(
                &format!("shards[{i}].range"),
                "it is missing: give every shard a range, or none",
            );
        };
        if from.len().max(to.len()) > KEY_BYTES_MAX {
            let problem = format!("a key of shard {} is over {KEY_BYTES_MAX} bytes", shard.id);
            return reject("shards.range", problem);
        }
        if !to.is_empty() && from >= to {
            let problem = format!(
                "the range of shard {} is empty: {from:?} is not before {to:?}",
                shard.id
            );
            return reject("shards.range", problem);
        }
        ranges.push((from, to, &shard.id));
    }
    ranges.sort_unstable();
    for pair in ranges.windows(2) {
        let ((_, end, left), (start, _, right)) = (pair[0], pair[1]);
        if end.is_empty() || start < end {
            let problem = format!(
                "shards {left} and {right} overlap from {start:?}: a key must have one shard"
            );
            return reject("shards.range", problem);
        }
        if start > end {
            let problem = format!(
                "there is a hole from {end:?} to {start:?} between the shards {left} and {right}"
            );
            return reject("shards.range", problem);
        }
    }
    Ok(())
}
