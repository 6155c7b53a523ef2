//! `quorate scatter explain`: prints the outcome of each shard and each call, also for a request that fails.

use super::request::{Request, has_result};
use super::warnings;
use crate::advice::Adviser;
use crate::errors::{Failure, Outcome};
use crate::output::{Document, Output, Render};
use crate::rest;
use crate::table::{Fit, Table};
use http::header::ACCEPT;
use http::{HeaderMap, HeaderValue};
use quorate_core::runtime::settings::ClientFlags;
use quorate_scatter_gather::root::ENVELOPE;
use serde::Serialize;
use serde_json::Value;

/// The cell for a value that a shard or a call does not have.
const ABSENT: &str = "–";

pub(super) async fn run(request: &Request, flags: &ClientFlags, output: Output) -> Outcome {
    let mut headers = HeaderMap::new();
    headers.insert(ACCEPT, HeaderValue::from_static(ENVELOPE));
    headers.insert("quorate-explain", HeaderValue::from_static("1"));
    let reply = request.send(headers, flags, output).await?;

    let report = serde_json::from_slice::<Value>(&reply.body);
    match report {
        // An error has no report if no shard was called.
        Ok(report) if report["shards"].is_array() => output.print(&Explanation(report))?,
        Err(error) if has_result(&reply) => {
            return Err(Failure::temporary(format!(
                "the report is not JSON: {error}"
            )));
        }
        _ => {}
    }
    for warning in warnings(&reply) {
        output.warn(warning);
    }

    if has_result(&reply) {
        Ok(())
    } else {
        Err(rest::problem(&reply).into())
    }
}

/// The report of one request: its envelope, or its problem document.
#[derive(Serialize)]
#[serde(transparent)]
struct Explanation(Value);

impl Document for Explanation {}

impl Render for Explanation {
    fn table(&self, _: &Adviser) -> Table {
        let calls = items(&self.0["explain"]["attempts"]);
        let mut rows = Vec::new();
        for (index, shard) in items(&self.0["shards"]).iter().enumerate() {
            rows.push(Row::of_shard(shard));
            let own_calls = calls.iter().filter(|call| call["index"] == index);
            rows.extend(own_calls.map(Row::of_call));
        }
        Table::of(&rows)
            .column("SHARD", |row| &row.shard)
            .column("CALL", |row| &row.call)
            .column("REPLICA", |row| &row.replica)
            .column(">SENT", |row| &row.sent)
            .column(">TIME", |row| &row.time)
            .column("OUTCOME", |row| &row.outcome)
            .column("REASON", |row| &row.reason)
            .fit(Fit::Whole)
            .build()
    }
}

/// The cells of a shard, or of one of its calls.
struct Row {
    shard: String,
    call: String,
    replica: String,
    sent: String,
    time: String,
    outcome: String,
    reason: String,
}

impl Row {
    fn of_shard(shard: &Value) -> Self {
        let reasons = [&shard["reason"], &shard["detail"]];
        let reasons: Vec<&str> = reasons.into_iter().filter_map(Value::as_str).collect();
        Self {
            shard: text(&shard["shard"]),
            call: format!("{} in total", text(&shard["attempts"])),
            replica: text(&shard["replica"]),
            sent: String::new(),
            time: milliseconds(&shard["elapsed_ms"], 1.0),
            outcome: text(&shard["outcome"]),
            reason: reasons.join(": "),
        }
    }

    fn of_call(call: &Value) -> Self {
        Self {
            shard: String::new(),
            call: text(&call["kind"]),
            replica: text(&call["replica"]),
            sent: milliseconds(&call["sent_us"], 1e3),
            time: milliseconds(&call["took_us"], 1e3),
            outcome: text(&call["outcome"]),
            reason: call["detail"].as_str().unwrap_or_default().to_owned(),
        }
    }
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> String {
    match value {
        Value::Null => ABSENT.to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

fn milliseconds(time: &Value, units_per_ms: f64) -> String {
    match time.as_f64() {
        Some(time) => format!("{:.1} ms", time / units_per_ms),
        None => ABSENT.to_owned(),
    }
}
