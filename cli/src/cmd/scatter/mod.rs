//! `quorate scatter`: sends requests to a fan-out, and explains and checks their results.

mod check;
mod explain;
mod query;
mod request;

use crate::errors::{Failure, Outcome};
use crate::output::Output;
use clap::{Args, Subcommand};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode};
use quorate_core::runtime::settings::ClientFlags;
use quorate_core::runtime::{Pattern, Settings};
use quorate_scatter_gather::pool::Reply;
use request::Request;

/// Characters that people write into filters, but that a URL cannot contain.
const ESCAPED: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'#')
    .add(b'<')
    .add(b'>')
    .add(b'`');

/// Send a request to all shards, and merge their responses
///
/// A fan-out names the shards, the request that they receive, and the merger of their responses. A shard is any HTTP service.
/// Fan-outs are defined on a root, which `quorate dev` and `quorate serve scatter-gather` start.
#[derive(Debug, Args)]
#[command(
    after_help = r#"Example, the sum of the open orders in two shards that respond with {"total":…}:
  curl -i -X PUT localhost:7073/v1/fanouts/sum --json '{
    "shards": [{"id": "eu", "replicas": ["http://127.0.0.1:8001"]},
               {"id": "us", "replicas": ["http://127.0.0.1:8002"]}],
    "request": {"method": "GET", "path": "/orders.json?${query}"},
    "merge": {"sum": {"pointer": "/total"}},
    "timeout_ms": 5000
  }'
  quorate scatter query 'sum?status=open'
  quorate scatter explain 'sum?status=open'

${query} passes the query parameters on; without it, the path is fixed. Without "request", each replica receives a POST with
the body and the parameters. A request fails if a shard is missing; "policy": "deadline" accepts a partial result.
Instead of PUT, a root can read {"NAME": DEFINITION, …} from the file of --fanouts-file.

Mergers:
  sum, min, max, count   one number: {"max": {"pointer": "/rows/0/0"}}
  concat                 all elements: {"concat": {"pointer": "/rows"}}
  top_k                  the best elements: {"top_k": {"pointer": "/hits", "score": "/score", "k": 10}}
  group_by, histogram    sums for each key or bucket: {"group_by": {"pointer": "/facets"}}
  json                   one document with the members of all: "json"
  first, majority        one response, or that of most shards: "first"
  each                   several mergers: {"each": [{"sum": {"pointer": "/total"}}, "first"]}
  ignore                 what may be lost: {"each": [{"sum": {"pointer": "/n"}}, {"ignore": ["/took_ms"]}]}
  http, grpc             a service of yours: {"http": "http://127.0.0.1:8003/merge"}

"pointer" is the place of the value in each response, with a name or an index after each slash. Add "optional": true if the
value can be absent. For a list of rows, group_by needs the pointers "key" and "value" within a row. A merger does not know what
a number means: an average or a count of distinct values cannot be added up."#
)]
pub(crate) struct Scatter {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Send a request to every shard and print the merged response
    ///
    /// The response is printed to stdout without changes. The exit code is 1 if it is partial. Warnings, such as one about
    /// parameters that no shard has received, are printed to stderr and do not change the exit code.
    #[command(after_help = "Examples:
  quorate scatter query 'sum?status=open'
  quorate scatter query sum --shard eu
  quorate scatter query users --key alice
  quorate scatter query search '{\"q\":\"raft\"}'
  quorate scatter query search - < request.json

`quorate scatter --help` shows how to define a fan-out.")]
    Query(Request),
    /// Send the same request and print the result of each shard and each call
    ///
    /// If the request fails, the error follows the table, and the exit code is that of `quorate scatter query`.
    #[command(after_help = "Examples:
  quorate scatter explain 'sum?status=open'
  quorate scatter explain search '{\"q\":\"raft\"}' -o json")]
    Explain(Request),
    Check(check::Check),
}

impl Scatter {
    pub(crate) async fn run(self, output: Output) -> Outcome {
        match self.command {
            Command::Query(request) => query::run(&request, &self.client, output).await,
            Command::Explain(request) => explain::run(&request, &self.client, output).await,
            Command::Check(check) => Box::pin(check.run(&self.client, output)).await,
        }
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

/// Returns the warnings in the headers of a response, each as `CODE: DETAIL`.
fn warnings(reply: &Reply) -> impl Iterator<Item = String> {
    let values = reply.headers.get_all("quorate-warning").iter();
    values.map(|value| percent_decode(value.as_bytes()).decode_utf8_lossy().into())
}
