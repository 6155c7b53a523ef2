//! The request that `quorate scatter query` and `quorate scatter explain` send.

use super::{ESCAPED, header, root_settings};
use crate::errors::{Failure, Outcome};
use crate::output::Output;
use crate::rest;
use clap::Args;
use http::header::{CONTENT_TYPE, HeaderValue};
use http::{HeaderMap, Method};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_core::runtime::settings::ClientFlags;
use quorate_core::types::Name;
use quorate_core::version;
use quorate_scatter_gather::pool::Reply;
use std::convert::Infallible;
use std::io::Read as _;

/// The advice for those who put query parameters in another place.
const WHERE_PARAMETERS_GO: &str =
    "query parameters follow the name of the fan-out, as in 'NAME?status=open&limit=5'";

#[derive(Debug, Args)]
pub(super) struct Request {
    /// The fan-out, optionally with query parameters as in a URL: 'sum?status=open&limit=5'
    #[arg(value_parser = Target::parse)]
    fanout: Target,
    /// The body; - reads it from stdin
    #[arg(default_value = "")]
    body: String,
    /// Send the request only to the shard with this ID; can be repeated
    #[arg(long = "shard", value_name = "ID", conflicts_with = "keys")]
    shards: Vec<String>,
    /// Send the request only to the shard that holds this key, by its hash or the ranges of the shards; can be repeated
    #[arg(long = "key", value_name = "KEY")]
    keys: Vec<String>,
    /// Time limit of the request; it can only shorten timeout_ms of the definition, which is 1000 by default
    #[arg(long, value_name = "MS")]
    timeout_ms: Option<u64>,
    // The flags that other programs have for query parameters only give the advice.
    #[arg(long, aliases = ["param", "url-query"], hide = true, value_name = "NAME=VALUE")]
    #[arg(value_parser = |_: &str| Err::<Infallible, _>(WHERE_PARAMETERS_GO))]
    query: Option<Infallible>,
}

/// A fan-out with the query parameters for it.
#[derive(Clone, Debug)]
struct Target {
    name: Name,
    /// Escaped for a URL, and without the question mark.
    query: String,
}

impl Target {
    fn parse(text: &str) -> Result<Self, String> {
        let (name, query) = text.split_once('?').unwrap_or((text, ""));
        Ok(Self {
            name: Name::new(name).map_err(|error| error.to_string())?,
            query: utf8_percent_encode(query, ESCAPED).to_string(),
        })
    }

    fn path(&self) -> String {
        let Self { name, query } = self;
        let separator = if query.is_empty() { "" } else { "?" };
        format!("/v1/fanouts/{name}/query{separator}{query}")
    }
}

impl Request {
    /// Sends the request with these further headers. Returns the response whatever its status.
    pub(super) async fn send(
        &self,
        mut headers: HeaderMap,
        flags: &ClientFlags,
        output: Output,
    ) -> Outcome<Reply> {
        let body = self.read_body()?;
        let (settings, server) = root_settings(flags)?;
        if looks_like_parameters(&self.body) {
            output.warn(format_args!(
                "{} is sent as the body; {WHERE_PARAMETERS_GO}",
                self.body
            ));
        }

        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        if let Some(ms) = self.timeout_ms {
            headers.insert("quorate-deadline-ms", HeaderValue::from(ms));
        }
        for key in &self.keys {
            headers.append("quorate-key", escaped(key));
        }
        for shard in &self.shards {
            headers.append("quorate-shard", escaped(shard));
        }
        // An unsupported root would call all shards. If the root does not respond, the request itself reports that.
        if !self.shards.is_empty()
            && let Ok(info) = rest::get(&settings, &server, "/v1/info").await
        {
            version::check(info["version"].as_str().unwrap_or_default())?;
        }
        let path = self.fanout.path();
        let request = (Method::POST, path.as_str());
        rest::send(&settings, &server, request, headers, body.into()).await
    }

    fn read_body(&self) -> Outcome<Vec<u8>> {
        if self.body != "-" {
            return Ok(self.body.clone().into_bytes());
        }
        let mut bytes = Vec::new();
        let read = std::io::stdin().lock().read_to_end(&mut bytes);
        read.map_err(|error| Failure::usage(format!("cannot read stdin: {error}")))?;
        Ok(bytes)
    }
}

/// Whether a response has a complete or a partial result. The status does not show that, because a definition can choose it.
pub(super) fn has_result(reply: &Reply) -> bool {
    !header(reply, "quorate-complete").is_empty()
}

fn escaped(text: &str) -> HeaderValue {
    let text = utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
    HeaderValue::try_from(text).expect("letters, digits and % are valid in a header")
}

/// Whether a body is like `status=open` or `?status`. Shards that receive a GET would ignore it, and return unfiltered results.
fn looks_like_parameters(body: &str) -> bool {
    let is_name = |name: &str| {
        let is_plain = |next: char| next.is_alphanumeric() || "_-.".contains(next);
        !name.is_empty() && name.chars().all(is_plain)
    };
    body.starts_with('?') || body.split_once('=').is_some_and(|(name, _)| is_name(name))
}
