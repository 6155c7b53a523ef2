//! A request to a fan-out.

use super::fanout::Fanout;
use super::leaf::PAGED;
use crate::definition::{KeyError, Paged, TIMEOUT_MS_MAX};
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Method};
use percent_encoding::percent_decode_str;
use quorate_core::error::Error;
use std::borrow::Cow;
use std::time::Duration;

/// How the request arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestSource {
    /// By name: `POST /v1/fanouts/{f}/query`, or gRPC.
    Query,
    /// By a route of the fan-out. The leaves receive the path and method of the client.
    #[cfg(feature = "server")]
    Route,
}

/// A request to a fan-out.
#[derive(Clone, Debug)]
pub struct ScatterRequest {
    /// How the request arrived.
    pub(crate) source: RequestSource,
    /// The method.
    pub method: Method,
    /// The path, which is appended to the URL of each replica.
    pub path: String,
    /// The query string, without the question mark.
    pub query: String,
    /// The headers for the leaves. `authorization` and `cookie` are only sent if
    /// [`forward_headers`](crate::definition::RequestSpec::forward_headers) names them.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
    /// If set, only the shards of these keys are called.
    pub keys: Vec<String>,
    /// If set, only the shards with keys in this range are called.
    pub range: Option<(String, String)>,
    /// If set, only the shards with these IDs are called. It excludes `keys` and `range`.
    pub shards: Vec<String>,
    /// A shorter timeout than that of the fan-out.
    pub timeout: Option<Duration>,
    /// Whether the roots above this one in a tree allow it to hedge.
    pub(crate) may_hedge: bool,
    /// Whether the client is another root, which merges the answer and therefore needs the merger's state instead of its
    /// result.
    pub(crate) nested: bool,
}

impl ScatterRequest {
    /// Returns a query with this body.
    pub fn query(body: Bytes) -> Self {
        Self {
            source: RequestSource::Query,
            method: Method::POST,
            path: String::new(),
            query: String::new(),
            headers: HeaderMap::new(),
            body,
            keys: Vec::new(),
            range: None,
            shards: Vec::new(),
            timeout: None,
            may_hedge: true,
            nested: false,
        }
    }

    /// Returns a query with this value as JSON.
    ///
    /// # Errors
    /// `invalid_argument` if JSON cannot represent the value.
    pub fn json<T: serde::Serialize + ?Sized>(value: &T) -> Result<Self, Error> {
        let body = serde_json::to_vec(value).map_err(|error| {
            Error::invalid(format!("the query cannot be encoded as JSON: {error}"))
        })?;
        Ok(Self::query(body.into()).typed_json())
    }

    pub(crate) fn typed_json(mut self) -> Self {
        self.headers
            .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        self
    }

    /// Adds the headers of an incoming request, and applies those that control a root, such as `Quorate-Deadline-Ms`,
    /// `Quorate-Key` and `Quorate-Shard`. Headers that the request already has keep their values.
    ///
    /// # Errors
    /// `invalid_argument` if one of these control headers is malformed.
    pub fn with_headers(mut self, mut headers: HeaderMap) -> Result<Self, Error> {
        if let Some(timeout) = deadline(&headers)? {
            self.timeout = Some(timeout);
        }
        if let Some(budget) = text(&headers, "quorate-hedge-budget")? {
            let budget = budget.parse::<f64>().ok();
            let budget = budget.filter(|budget| (0.0..=1.0).contains(budget));
            self.may_hedge = budget
                .ok_or_else(|| Error::invalid("quorate-hedge-budget: send a number from 0 to 1"))?
                > 0.0;
        }
        self.nested = text(&headers, "quorate-nested")?.is_some_and(|value| value == "1");
        let mut keys = Vec::new();
        for key in texts(&headers, "quorate-key") {
            keys.push(unescape(key?)?);
        }
        for ids in texts(&headers, "quorate-shard") {
            // An ID contains no comma, and some clients join repeated headers with one.
            for id in ids?.split(',') {
                self.shards.push(unescape(id.trim())?);
            }
        }
        let range = match text(&headers, "quorate-range")? {
            None => None,
            Some(range) => {
                let (from, to) = range.split_once(',').ok_or_else(|| {
                    Error::invalid("quorate-range: send FROM,TO (TO empty for the end), with a comma in a key as %2C")
                })?;
                Some((unescape(from)?, unescape(to)?))
            }
        };
        self.only(keys, range)?;
        headers.extend(self.headers);
        self.headers = headers;
        Ok(self)
    }

    /// Restricts the request to the shards of these keys or of this range. The keys are added to those that it already has.
    ///
    /// # Errors
    /// The request has too many keys, or has both keys and a range.
    pub(crate) fn only(
        &mut self,
        keys: Vec<String>,
        range: Option<(String, String)>,
    ) -> Result<(), Error> {
        self.keys.extend(keys);
        if self.keys.len() > KEYS_MAX {
            return Err(Error::invalid(format!(
                "quorate-key: send at most {KEYS_MAX}"
            )));
        }
        if range.is_some() {
            self.range = range;
        }
        if self.range.is_some() && !self.keys.is_empty() {
            return Err(Error::invalid(
                "quorate-key, quorate-range: send only one of them",
            ));
        }
        Ok(())
    }

    /// Whether the calls may be made twice.
    pub(super) fn idempotent(&self, fanout: &Fanout) -> bool {
        fanout.spec().idempotent.unwrap_or(match self.source {
            RequestSource::Query => true,
            #[cfg(feature = "server")]
            RequestSource::Route => self.method.is_safe(),
        })
    }

    /// Returns the page and the request for the leaves, if the definition has `page`.
    pub(super) fn paged(&self, fanout: &Fanout) -> Result<Option<Paged>, Error> {
        let paged = fanout.spec().paged(&self.method, &self.query, &self.body)?;
        if self.nested && paged.is_some() && !self.headers.contains_key(PAGED) {
            return Err(Error::invalid(
                "page: the parent would not follow the client's page: give the parent the same page and merger",
            ));
        }
        Ok(paged)
    }

    /// Returns the positions of the called shards, in the order of the map.
    pub(super) fn positions(&self, fanout: &Fanout) -> Result<Vec<usize>, Error> {
        let refused = |error: KeyError| Error::invalid(error.to_string());
        if !self.shards.is_empty() && (self.range.is_some() || !self.keys.is_empty()) {
            return Err(Error::invalid(
                "quorate-shard: select shards either by their IDs, or by keys or a range",
            ));
        }
        if let Some((from, to)) = &self.range {
            match fanout.keys().shards(from, to) {
                // An inner node without ranges calls all of its shards, because its parent has selected it for this range.
                Err(KeyError::NoRanges) if self.nested => {}
                found => return found.map_err(refused),
            }
        }
        if self.keys.is_empty() && self.shards.is_empty() {
            return Ok((0..fanout.spec().shards.len()).collect());
        }
        let mut shards = Vec::with_capacity(self.keys.len() + self.shards.len());
        for id in &self.shards {
            shards.push(fanout.keys().shard_with_id(id).map_err(refused)?);
        }
        for key in &self.keys {
            shards.push(fanout.keys().shard(key).map_err(refused)?);
        }
        shards.sort_unstable();
        shards.dedup();
        Ok(shards)
    }
}

/// The largest number of keys of one request.
const KEYS_MAX: usize = 256;

/// Returns the time that is left, according to the header `Quorate-Deadline-Ms`.
pub(crate) fn deadline(headers: &HeaderMap) -> Result<Option<Duration>, Error> {
    let Some(value) = text(headers, "quorate-deadline-ms")? else {
        return Ok(None);
    };
    match value.parse() {
        Ok(ms) if ms <= TIMEOUT_MS_MAX => Ok(Some(Duration::from_millis(ms))),
        _ => Err(Error::invalid(format!(
            "quorate-deadline-ms: send a whole number up to {TIMEOUT_MS_MAX}"
        ))),
    }
}

/// Returns the values of a header that can be repeated.
fn texts<'h>(
    headers: &'h HeaderMap,
    name: &'static str,
) -> impl Iterator<Item = Result<&'h str, Error>> {
    headers.get_all(name).into_iter().map(move |value| {
        value.to_str().map_err(|_| {
            Error::invalid(format!(
                "{name}: send visible ASCII characters, others as %XX"
            ))
        })
    })
}

fn text<'h>(headers: &'h HeaderMap, name: &str) -> Result<Option<&'h str>, Error> {
    let mut all = headers.get_all(name).iter();
    let Some(value) = all.next() else {
        return Ok(None);
    };
    if all.next().is_some() {
        return Err(Error::invalid(format!("{name}: send it once")));
    }
    value
        .to_str()
        .map(|text| Some(text.trim()))
        .map_err(|_| Error::invalid(format!("{name}: send visible ASCII characters only")))
}

/// Decodes `%XX`.
fn unescape(text: &str) -> Result<String, Error> {
    let escaped = |rest: &str| {
        let digits = rest.as_bytes().get(..2);
        digits.is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
    };
    percent_decode_str(text)
        .decode_utf8()
        .ok()
        .filter(|_| text.split('%').skip(1).all(escaped))
        .map(Cow::into_owned)
        .ok_or_else(|| {
            Error::invalid("quorate-key, quorate-range, quorate-shard: write other characters as %XX, in UTF-8")
        })
}
