//! `quorate scatter`: sends requests to a fan-out, and explains and checks their results.

mod check;

use crate::advice::Adviser;
use crate::errors::{Failure, Outcome};
use crate::output::{Document, Output, Render, write_out};
use crate::rest;
use crate::table::Table;
use clap::{Args, Subcommand};
use http::header::{ACCEPT, CONTENT_TYPE, HeaderValue};
use http::{HeaderMap, Method};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_core::runtime::settings::ClientFlags;
use quorate_core::runtime::{Pattern, Settings};
use quorate_core::types::Name;
use quorate_scatter_gather::pool::Reply;
use quorate_scatter_gather::root::ENVELOPE;
use serde::Serialize;
use serde_json::Value;
use std::io::{IsTerminal as _, Read as _};

/// Send a request to all shards, and merge their responses
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  quorate scatter query search '{\"q\":\"raft\"}'
  quorate scatter explain search '{\"q\":\"raft\"}'")]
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
    Check(check::Check),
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
    pub(crate) async fn run(self, output: Output) -> Outcome {
        match self.command {
            Command::Query(request) => {
                let reply = request.send(&self.client, false).await?;
                write_out(&reply.body)?;
                // Otherwise, the prompt of the shell would follow on the same line.
                if std::io::stdout().is_terminal()
                    && reply.body.last().is_some_and(|last| *last != b'\n')
                {
                    write_out(b"\n")?;
                }
                if header(&reply, "quorate-complete") == "true" {
                    return Ok(());
                }
                let shards = header(&reply, "quorate-shards");
                let text = format!("the response is partial: {shards}");
                Err(Failure::refused(text))
            }
            Command::Explain(request) => {
                let reply = request.send(&self.client, true).await?;
                let report = serde_json::from_slice(&reply.body).map_err(|error| {
                    Failure::temporary(format!("the report is not JSON: {error}"))
                })?;
                output.print(&Explanation(report))
            }
            Command::Check(check) => Box::pin(check.run(&self.client, output)).await,
        }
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
        let (settings, server) = root_settings(flags)?;

        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        if explain {
            headers.insert(ACCEPT, HeaderValue::from_static(ENVELOPE));
            headers.insert("quorate-explain", HeaderValue::from_static("1"));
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
        let path = format!("/v1/fanouts/{}/query", self.fanout);
        let request = (Method::POST, &*path);
        let reply = rest::send(&settings, &server, request, headers, body.into()).await?;
        if header(&reply, "quorate-complete").is_empty() {
            return Err(rest::problem(&reply).into());
        }
        Ok(reply)
    }
}

/// Returns the settings and the URL of the root.
fn root_settings(flags: &ClientFlags) -> Outcome<(Settings, String)> {
    let settings = crate::connect::load(Pattern::ScatterGather, &flags.values)?;
    let server = settings.servers.0.first().map(ToString::to_string);
    let server = server.ok_or_else(|| Failure::config("servers: no server is configured"))?;
    Ok((settings, server))
}

fn header<'a>(reply: &'a Reply, name: &str) -> &'a str {
    let value = reply
        .headers
        .get(name)
        .and_then(|value| value.to_str().ok());
    value.unwrap_or_default()
}

/// The report of one request.
#[derive(Serialize)]
#[serde(transparent)]
struct Explanation(Value);

impl Document for Explanation {}

impl Render for Explanation {
    fn table(&self, _: &Adviser) -> Table {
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
