//! Sends REST requests, for the routes that the Rust clients do not cover.

use crate::errors::{Exit, Failure, Outcome};
use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::uri::PathAndQuery;
use http::{HeaderMap, Method};
use quorate_core::error::{Code, Error, Hint, Problem};
use quorate_core::runtime::Settings;
use quorate_core::token::BearerToken;
use quorate_scatter_gather::pool::{Call, Host, Hosts, LeafUrl, Protocol, Reply};
use quorate_scatter_gather::server::upstream;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

/// Maximum size of a response.
const RESPONSE_BYTES_MAX: u64 = 256 << 20;
/// The time limit of a request. It is only a safeguard, because the server has its own, shorter limit.
const TIMEOUT: Duration = Duration::from_secs(3_600);
/// How often a query through a tunnel is repeated, which may be moving to another pod.
const TUNNEL_RETRIES: u32 = 3;

/// A client of one server, which keeps its connections between requests.
pub(crate) struct Client {
    url: LeafUrl,
    host: Arc<Host>,
    token: Option<BearerToken>,
    /// The server as messages name it.
    name: String,
    /// The advice on how to select another server.
    hint: Hint,
}

impl Client {
    /// Returns a client of a server of Quorate, with the credentials of the settings.
    pub(crate) fn new(settings: &Settings, server: &str) -> Outcome<Self> {
        let token = settings.cluster()?.token;
        let url =
            LeafUrl::parse(server).map_err(|error| Failure::config(format!("servers: {error}")))?;
        let hosts = upstream::hosts(settings, Some(("servers", &url)))?;
        Ok(Self {
            host: hosts.host(&url, Protocol::Http2),
            url,
            token,
            name: settings.server_name(server),
            hint: Hint::setting("--servers or", "servers", "selects another server"),
        })
    }

    /// Returns a client of any HTTP server, without a token.
    pub(crate) fn anonymous(hosts: &Hosts, url: LeafUrl, option: &str) -> Self {
        Self {
            host: hosts.host(&url, Protocol::Auto),
            name: url.to_string(),
            url,
            token: None,
            hint: Hint::new(format!("{option} selects another server")),
        }
    }

    /// Sends a request, and returns the response whatever its status.
    pub(crate) async fn send(
        &self,
        (method, path): (Method, &str),
        mut headers: HeaderMap,
        body: Bytes,
    ) -> Outcome<Reply> {
        let name = &self.name;
        if let Some(token) = &self.token {
            headers.insert(AUTHORIZATION, token.authorization());
        }
        let mut target = format!("{}{path}", self.url.base());
        if !target.starts_with('/') {
            target.insert(0, '/');
        }
        let target = target.parse::<PathAndQuery>();
        let target = target.map_err(|error| Failure::config(format!("{name}: {error}")))?;
        let call = Call {
            headers: Arc::new(headers),
            body,
            ..Call::new(method, target, RESPONSE_BYTES_MAX)
        };
        let reply = tokio::time::timeout(TIMEOUT, self.host.call(&call)).await;
        let reply = reply.map_err(|_| Error::new(Code::DeadlineExceeded, "no response"))?;
        reply.map_err(|error| {
            let text = format!("no response from {name}: {}; is it running?", error.detail);
            Failure::new(Exit::Unavailable, text).with_hint(self.hint.clone())
        })
    }
}

/// Sends a request with the credentials of the settings, and returns the response whatever its status.
pub(crate) async fn send(
    settings: &Settings,
    server: &str,
    request: (Method, &str),
    headers: HeaderMap,
    body: Bytes,
) -> Outcome<Reply> {
    let client = Client::new(settings, server)?;
    Box::pin(client.send(request, headers, body)).await
}

/// Returns the JSON at a path.
pub(crate) async fn get(settings: &Settings, server: &str, path: &str) -> Outcome<Value> {
    let mut retries = if settings.has_tunnel() {
        TUNNEL_RETRIES
    } else {
        0
    };
    let reply = loop {
        let request = (Method::GET, path);
        match send(settings, server, request, HeaderMap::new(), Bytes::new()).await {
            Err(failure) if failure.exit == Exit::Unavailable && retries > 0 => retries -= 1,
            reply => break reply?,
        }
    };
    match serde_json::from_slice(&reply.body) {
        Ok(json) if reply.status.is_success() => Ok(json),
        _ => Err(problem(&reply).into()),
    }
}

/// Returns the error in a response that contains no result.
pub(crate) fn problem(reply: &Reply) -> Error {
    match serde_json::from_slice::<Problem>(&reply.body) {
        Ok(body) => body.into(),
        Err(_) => {
            let detail = format!("unexpected response of the server: {}", reply.status);
            Error::new(Code::OutcomeUnknown, detail)
        }
    }
}
