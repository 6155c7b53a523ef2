//! `quorate scatter`: sends requests to a fan-out, and explains their results.

use crate::context::Context;
use crate::errors::{Exit, Failure, Outcome};
use crate::output::{Document, Render, write_out};
use crate::table::Table;
use clap::{Args, Subcommand};
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use http::{HeaderMap, Method};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_core::error::{Code, Error};
use quorate_core::runtime::settings::ClientFlags;
use quorate_core::runtime::{Pattern, Settings};
use quorate_core::types::Name;
use quorate_scatter_gather::pool::{Call, LeafUrl, Protocol, Reply};
use quorate_scatter_gather::root::ENVELOPE;
use quorate_scatter_gather::server::upstream;
use serde::Serialize;
use serde_json::Value;
use std::io::Read as _;
use std::sync::Arc;
use std::time::Duration;

/// Maximum size of a response.
const RESPONSE_BYTES_MAX: u64 = 256 << 20;
/// The time limit of a request. It is only a safeguard, because the fan-out has its own, shorter limit.
const TIMEOUT: Duration = Duration::from_secs(3_600);

/// Send a request to all shards of a fan-out
#[derive(Debug, Args)]
pub(crate) struct Scatter {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Send a body to every shard and print the merged response
    ///
    /// The response is printed to stdout without changes. The exit code is 1 if it is partial.
    #[command(after_help = "Examples:
  quorate scatter query search '{\"q\":\"raft\"}'
  quorate scatter query search - < request.json
  quorate scatter query users --key alice")]
    Query(Request),
    /// Send the same request and print the result of each shard and each call
    #[command(after_help = "Example:
  quorate scatter explain search '{\"q\":\"raft\"}'")]
    Explain(Request),
}

#[derive(Debug, Args)]
struct Request {
    /// The fan-out
    fanout: Name,
    /// The body; - reads it from stdin
    #[arg(default_value = "")]
    body: String,
    /// Send the request only to the shard of this key; can be repeated
    #[arg(long = "key", value_name = "KEY")]
    keys: Vec<String>,
    /// Time limit of the request
    #[arg(long, value_name = "MS")]
    timeout_ms: Option<u64>,
}

impl Scatter {
    pub(crate) fn run(self, context: Context) -> Outcome {
        context.block_on(async {
            match self.command {
                Command::Query(request) => {
                    let reply = request.send(&self.client, false).await?;
                    write_out(&reply.body)?;
                    if header(&reply, "quorate-complete") == "true" {
                        return Ok(());
                    }
                    let shards = header(&reply, "quorate-shards");
                    let text = format!("the response is partial: {shards}");
                    Err(Failure::new(Exit::Refused, text))
                }
                Command::Explain(request) => {
                    let reply = request.send(&self.client, true).await?;
                    let report = serde_json::from_slice(&reply.body).map_err(|error| {
                        Failure::new(Exit::Temporary, format!("the report is not JSON: {error}"))
                    })?;
                    context.output.print(&Explained(report))
                }
            }
        })
    }
}

impl Request {
    async fn send(self, flags: &ClientFlags, explain: bool) -> Outcome<Reply> {
        let body = if self.body == "-" {
            let mut bytes = Vec::new();
            let read = std::io::stdin().lock().read_to_end(&mut bytes);
            read.map_err(|error| Failure::usage(format!("cannot read stdin: {error}")))?;
            bytes
        } else {
            self.body.into_bytes()
        };
        let settings = Settings::load(Pattern::ScatterGather, &flags.values)?;
        let wrong = |error: &dyn std::fmt::Display| Failure::config(format!("servers: {error}"));
        let server = settings.servers.0.first();
        let server = server.ok_or_else(|| wrong(&"no server is configured"))?;
        let url = LeafUrl::parse(&server.to_string()).map_err(|error| wrong(&error))?;

        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        if explain {
            headers.insert(ACCEPT, HeaderValue::from_static(ENVELOPE));
            headers.insert("quorate-explain", HeaderValue::from_static("1"));
        }
        if let Some(token) = settings.servers_token()? {
            headers.insert(AUTHORIZATION, token.authorization());
        }
        if let Some(ms) = self.timeout_ms {
            headers.insert("quorate-deadline-ms", HeaderValue::from(ms));
        }
        for key in &self.keys {
            let value = utf8_percent_encode(key, NON_ALPHANUMERIC).to_string();
            let value = HeaderValue::try_from(value);
            let value = value.map_err(|error| Failure::usage(format!("--key: {error}")))?;
            headers.append("quorate-key", value);
        }
        let path = format!("{}/v1/fanouts/{}/query", url.base(), self.fanout);
        let call = Call {
            headers: Arc::new(headers),
            body: body.into(),
            ..Call::new(
                Method::POST,
                path.parse().map_err(|error| wrong(&error))?,
                RESPONSE_BYTES_MAX,
            )
        };
        let host = upstream::hosts(&settings, Some(("servers", &url)))?.host(&url, Protocol::Http2);
        let reply = tokio::time::timeout(TIMEOUT, host.call(&call)).await;
        let reply = reply.map_err(|_| Error::new(Code::DeadlineExceeded, "no response"))?;
        let reply = reply.map_err(|error| {
            let text = format!(
                "no response from {url}: {}; is it running? --servers or QUORATE_SERVERS selects another server",
                error.detail
            );
            Failure::new(Exit::Unavailable, text)
        })?;
        if header(&reply, "quorate-complete").is_empty() {
            return Err(problem(&reply).into());
        }
        Ok(reply)
    }
}

fn header<'a>(reply: &'a Reply, name: &str) -> &'a str {
    let value = reply
        .headers
        .get(name)
        .and_then(|value| value.to_str().ok());
    value.unwrap_or_default()
}

/// Returns the error in a response that contains no result.
fn problem(reply: &Reply) -> Error {
    let problem: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
    let (Some(code), Some(detail)) = (problem["code"].as_str(), problem["detail"].as_str()) else {
        let detail = format!("unexpected response of the server: {}", reply.status);
        return Error::new(Code::OutcomeUnknown, detail);
    };
    let outcome = problem["outcome"].as_str().unwrap_or_default();
    Error::received(code, outcome, detail.to_owned(), None)
}

/// The report of one request.
struct Explained(Value);

impl Document for Explained {
    fn document(&self) -> impl Serialize {
        &self.0
    }
}

impl Render for Explained {
    fn table(&self) -> Table {
        let text = |value: &Value| match value {
            Value::Null => "–".to_owned(),
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        let ms = |value: &Value, per_ms: f64| {
            let ms = value
                .as_f64()
                .map(|time| format!("{:.1} ms", time / per_ms));
            ms.unwrap_or_else(|| "–".to_owned())
        };
        let items = |value: &Value| value.as_array().cloned().unwrap_or_default();
        let calls = items(&self.0["explain"]["attempts"]);
        let mut table = Table::new(&[
            "SHARD", "CALL", "REPLICA", ">SENT", ">TIME", "OUTCOME", "REASON",
        ]);
        for (i, shard) in items(&self.0["shards"]).iter().enumerate() {
            let reasons = [&shard["reason"], &shard["detail"]];
            let reasons = reasons.into_iter().filter_map(Value::as_str);
            table.row([
                &text(&shard["shard"]),
                &format!("{} in total", text(&shard["attempts"])),
                &text(&shard["replica"]),
                &"",
                &ms(&shard["elapsed_ms"], 1.0),
                &text(&shard["outcome"]),
                &reasons.collect::<Vec<_>>().join(": "),
            ]);
            for call in calls.iter().filter(|call| call["index"] == i) {
                table.row([
                    &"",
                    &text(&call["kind"]),
                    &text(&call["replica"]),
                    &ms(&call["sent_us"], 1e3),
                    &ms(&call["took_us"], 1e3),
                    &text(&call["outcome"]),
                    &call["detail"].as_str().unwrap_or_default(),
                ]);
            }
        }
        table
    }
}
