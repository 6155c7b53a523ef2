//! `quorate scatter check`: compares the responses of a root with those of one server that has all the data.
//!
//! `requests` reads the file, `plan` decides what each side receives, `diff` compares two bodies, and `report` collects the results.

mod diff;
mod plan;
mod report;
mod requests;

use crate::errors::{Failure, Outcome};
use crate::output::Output;
use crate::parse;
use crate::rest::{self, Client};
use clap::Args;
use http::{HeaderMap, HeaderName, HeaderValue};
use plan::{Fanouts, Message};
use quorate_core::runtime::settings::ClientFlags;
use quorate_core::tls::CertFiles;
use quorate_core::types::Name;
use quorate_scatter_gather::pool::{Admission, AdmissionCaps, Hosts, LeafUrl, Reply};
use report::Report;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Compare the responses of the root with those of one server that has all the data
///
/// Each request goes to both. The statuses must be equal, and so must the bodies: JSON by value, and others byte by byte. The
/// exit code is 1 if a response differs or is partial, or if no request succeeds on both sides. Each warning of the root is
/// printed once to stderr.
///
/// A request with a path goes to that route of the fan-out, and to the same path below --against. If it has no path, or the
/// fan-out has no routes, it is sent like `quorate scatter query`, and --against receives the method, path and body of a leaf.
#[derive(Debug, Args)]
#[command(
    after_help = r#"Each line of the file is a request, or a comment after #:
  GET /search?q=raft&limit=3
  POST /search {"q":"raft"}
  {"method":"POST","path":"/search","headers":{"x-tenant":"a"},"body":{"q":"raft"}}
  ?q=raft
  {"q":"raft"}

Examples:
  quorate scatter check search --against http://127.0.0.1:7700 requests.txt --ignore /processingTimeMs
  echo '/search?q=raft' | quorate scatter check search --against http://127.0.0.1:7700"#
)]
pub(super) struct Check {
    /// The fan-out
    fanout: Name,
    /// The file of requests; - or none reads stdin
    file: Option<PathBuf>,
    /// The same as FILE
    #[arg(long, value_name = "FILE", conflicts_with = "file")]
    requests: Option<PathBuf>,
    /// The server with all the data; it never receives the token or the certificate for the root
    #[arg(long, value_name = "URL", value_parser = LeafUrl::parse)]
    against: LeafUrl,
    /// The certificate authorities of that server, for HTTPS
    #[arg(long, value_name = "FILE")]
    against_ca: Option<PathBuf>,
    /// Do not compare the value at this JSON pointer, in which * is any name or index; can be repeated
    #[arg(long, value_name = "POINTER", value_parser = diff::Ignored::parse)]
    ignore: Vec<diff::Ignored>,
    /// Send this header to both sides; can be repeated
    #[arg(long = "header", value_name = "NAME:VALUE", value_parser = requests::header_option)]
    headers: Vec<(HeaderName, HeaderValue)>,
    /// Time limit of each request
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = parse::positive_time)]
    timeout: Duration,
}

impl Check {
    pub(super) async fn run(self, flags: &ClientFlags, output: Output) -> Outcome {
        let against = self.client_against()?;
        let file = self.file.as_deref().or(self.requests.as_deref());
        let file = file.filter(|path| *path != Path::new("-"));
        let headers: HeaderMap = self.headers.iter().cloned().collect();
        let requests = requests::read(file, &headers, output)?;

        let (settings, server) = super::root_settings(flags)?;
        let root = Client::new(&settings, &server)?;
        let list = Box::pin(rest::get(&settings, &server, "/v1/fanouts"));
        let list = self.in_time("the root", list).await?;
        let fanouts = Fanouts::new(list, self.fanout.as_str())?;
        let mut planned = Vec::new();
        for request in &requests {
            let plan = fanouts.plan(request);
            planned.push(plan.map_err(|problem| requests::invalid(request.line, &problem))?);
        }

        let mut report = Report::new(requests.len());
        for (request, (to_root, to_against)) in requests.iter().zip(planned) {
            let replies = tokio::try_join!(
                self.send("the root", &root, to_root),
                self.send("the server of --against", &against, to_against),
            );
            match replies {
                Ok((ours, theirs)) => report.add(request, &ours, &theirs, &self.ignore),
                Err(failure) => {
                    report.print(output)?;
                    return Err(failure.within(format!("line {}", request.line)));
                }
            }
        }
        report.print(output)?;
        report.verdict()
    }

    /// Returns the client of the unsharded server. It uses none of the settings, because their credentials are for the root.
    fn client_against(&self) -> Outcome<Client> {
        let admission = Admission::new(AdmissionCaps::default());
        let hosts = match &self.against_ca {
            Some(ca) => Hosts::secured(admission, &CertFiles::default().with_ca(ca))
                .map_err(Failure::config)?,
            None if self.against.is_secure() => {
                return Err(Failure::usage(
                    "--against: https:// needs a certificate authority: set --against-ca",
                ));
            }
            None => Hosts::new(admission),
        };
        Ok(Client::anonymous(&hosts, self.against.clone(), "--against"))
    }

    async fn send(&self, side: &str, client: &Client, message: Message) -> Outcome<Reply> {
        let Message {
            method,
            target,
            headers,
            body,
        } = message;
        let reply = Box::pin(client.send((method, target.as_str()), headers, body));
        self.in_time(side, reply).await
    }

    async fn in_time<T>(
        &self,
        side: &str,
        response: impl Future<Output = Outcome<T>>,
    ) -> Outcome<T> {
        let response = tokio::time::timeout(self.timeout, response).await;
        response.map_err(|_| {
            let limit = humantime::format_duration(self.timeout);
            Failure::temporary(format!(
                "{side} has not responded within {limit} (--timeout)"
            ))
        })?
    }
}
