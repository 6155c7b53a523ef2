//! Sends single requests, and moves to the next server after a failure.
//!
//! Each transfer has its own HTTP/1.1 connection. With HTTP/2, an upload that waits for its turn on the server would use up the
//! window of the others, and pings would time out behind the data on a slow link.

use super::retries::{IDLE_MAX, is_temporary, silence};
use axum::body::Body;
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, ETAG, HOST};
use http::{HeaderName, Method, Request, Response, Uri};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use quorate_core::client::{BearerToken, Config as ClientConfig};
use quorate_core::error::{Code, Error, Problem};
use quorate_core::lock;
use quorate_core::tls::upstream::Connector;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::fmt::Display;
use std::sync::{Arc, Mutex};
use tokio::net::TcpStream;
use tokio_util::either::Either;
use tokio_util::task::AbortOnDropHandle;

/// The limit on unused connections.
const UNUSED_MAX: usize = 16;
/// The limit on the size of a response in JSON.
const JSON_BYTES_MAX: usize = 64 << 10;

#[derive(Debug)]
pub(super) struct Transport {
    servers: Vec<Server>,
    token: Option<BearerToken>,
    pool: Mutex<Pool>,
}

#[derive(Debug)]
struct Server {
    host: String,
    /// `HOST:PORT`.
    address: String,
    tls: Option<Connector>,
}

#[derive(Debug, Default)]
struct Pool {
    /// The number of moves to the next server. Requests that fail together cause only one.
    turn: usize,
    unused: Vec<Connection>,
}

#[derive(Debug)]
struct Connection {
    sender: SendRequest<Body>,
    _task: AbortOnDropHandle<hyper::Result<()>>,
}

/// The body of a request.
pub(super) struct Payload {
    pub(super) body: Body,
    pub(super) size: u64,
    pub(super) media_type: Option<&'static str>,
}

pub(super) fn empty_body() -> Payload {
    Payload {
        body: Body::empty(),
        size: 0,
        media_type: None,
    }
}

pub(super) fn json_body(value: &Value) -> Payload {
    let text = value.to_string();
    Payload {
        size: text.len() as u64,
        body: text.into(),
        media_type: Some("application/json"),
    }
}

/// A response whose body is not read yet. Dropping it closes the connection.
pub(super) struct Reply {
    response: Response<Incoming>,
    connection: Connection,
    transport: Arc<Transport>,
    turn: usize,
}

fn broken(error: impl Display) -> Error {
    Error::no_quorum(error.to_string())
}

/// Returns the error for a response that is not from Quorate.
fn unexpected(what: impl Display) -> Error {
    let detail = format!(
        "unexpected response to a request for a file: {what}; let each proxy pass REST and large bodies, or set --blobs (QUORATE_BLOBS)"
    );
    Error::new(Code::Unimplemented, detail)
}

impl Server {
    fn parse(url: &str, tls: Option<&Connector>) -> Option<Self> {
        let (rest, tls) = match url.strip_prefix("https://") {
            Some(rest) => (rest, Some(tls?.clone())),
            None => (url.strip_prefix("http://").unwrap_or(url), None),
        };
        let uri: Uri = format!("http://{rest}").parse().ok()?;
        Some(Self {
            host: uri.host()?.trim_matches(['[', ']']).to_owned(),
            address: format!("{}:{}", uri.host()?, uri.port_u16()?),
            tls,
        })
    }

    async fn connect(&self) -> Result<Connection, Error> {
        let stream = TcpStream::connect(self.address.as_str())
            .await
            .map_err(broken)?;
        stream.set_nodelay(true).map_err(broken)?;
        let stream = match &self.tls {
            None => Either::Left(stream),
            Some(tls) => {
                let secured = tls.secure(&self.host, stream, &[b"http/1.1"]).await;
                Either::Right(Box::new(secured.map_err(broken)?))
            }
        };
        let (sender, driver) = http1::handshake::<_, Body>(TokioIo::new(stream))
            .await
            .map_err(broken)?;
        Ok(Connection {
            sender,
            _task: AbortOnDropHandle::new(tokio::spawn(driver)),
        })
    }
}

impl Transport {
    pub(super) fn new(config: &ClientConfig) -> Result<Self, Error> {
        let tls = config.tls.as_ref().map(Connector::open).transpose();
        let tls = tls.map_err(|error| Error::invalid(error.to_string()))?;
        let servers = config
            .servers
            .iter()
            .map(|url| Server::parse(url, tls.as_ref()));
        let Some(servers) = servers
            .collect::<Option<Vec<_>>>()
            .filter(|it| !it.is_empty())
        else {
            bail!(
                InvalidArgument,
                "servers: use host:port, http://host:port, or https://host:port with a certificate authority"
            );
        };
        Ok(Self {
            servers,
            token: config.token.clone(),
            pool: Mutex::default(),
        })
    }

    /// Returns the response to a request if it has a successful status, unless `give_up` ends first.
    pub(super) async fn send(
        self: &Arc<Self>,
        method: Method,
        path: &str,
        payload: Payload,
        give_up: impl Future<Output = Error>,
    ) -> Result<Reply, Error> {
        let (turn, unused) = {
            let mut pool = lock(&self.pool);
            (pool.turn, pool.unused.pop())
        };
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header(HOST, self.server(turn).address.as_str())
            .header(CONTENT_LENGTH, payload.size);
        if let Some(media_type) = payload.media_type {
            request = request.header(CONTENT_TYPE, media_type);
        }
        if let Some(token) = &self.token {
            request = request.header(AUTHORIZATION, token.authorization());
        }
        let request = request.body(payload.body);
        let request = request.map_err(|error| Error::invalid(error.to_string()))?;
        let reply = tokio::select! {
            biased;
            reply = Box::pin(self.exchange(turn, unused, request)) => reply,
            error = give_up => Err(error),
        };
        reply.map_err(|error| self.failed(turn, error))
    }

    async fn exchange(
        self: &Arc<Self>,
        turn: usize,
        mut unused: Option<Connection>,
        request: Request<Body>,
    ) -> Result<Reply, Error> {
        let is_open = match &mut unused {
            Some(connection) => connection.sender.ready().await.is_ok(),
            None => false,
        };
        let mut connection = match unused {
            Some(connection) if is_open => connection,
            _ => self.server(turn).connect().await?,
        };
        let response = connection.sender.send_request(request).await;
        let response = response.map_err(|error| match error.is_parse() {
            true => unexpected(error),
            false => broken(error),
        })?;
        let reply = Reply {
            response,
            connection,
            transport: Arc::clone(self),
            turn,
        };
        if reply.response.status().is_success() {
            return Ok(reply);
        }
        Err(reply.problem().await)
    }

    fn server(&self, turn: usize) -> &Server {
        &self.servers[turn % self.servers.len()]
    }

    /// After a temporary error, leaves the server and names it in the error. A single address gets new connections, which may lead
    /// to another host.
    fn failed(&self, turn: usize, mut error: Error) -> Error {
        if is_temporary(&error) {
            error.detail = format!("{}: {}", self.server(turn).address, error.detail);
            let mut pool = lock(&self.pool);
            if pool.turn == turn {
                pool.turn += 1;
                pool.unused.clear();
            }
        }
        error
    }
}

impl Reply {
    fn header(&self, name: &HeaderName) -> &str {
        let value = self.response.headers().get(name);
        value.and_then(|it| it.to_str().ok()).unwrap_or_default()
    }

    /// Returns the size of the body.
    pub(super) fn size(&self) -> Result<u64, Error> {
        let size = self.header(&CONTENT_LENGTH).parse::<u64>();
        size.map_err(|_| unexpected("it has no Content-Length"))
    }

    pub(super) fn etag(&self) -> &str {
        self.header(&ETAG)
    }

    /// Returns the next part of the body.
    pub(super) async fn chunk(&mut self) -> Result<Option<Bytes>, Error> {
        let frame = tokio::select! {
            biased;
            frame = self.response.body_mut().frame() => frame.transpose().map_err(broken),
            error = silence(IDLE_MAX) => Err(error),
        };
        let frame = frame.map_err(|error| self.transport.failed(self.turn, error))?;
        Ok(frame.and_then(|frame| frame.into_data().ok()))
    }

    /// Keeps the connection for another request. The body must have been read.
    pub(super) fn finish(self) {
        let mut pool = lock(&self.transport.pool);
        if pool.turn == self.turn && pool.unused.len() < UNUSED_MAX {
            pool.unused.push(self.connection);
        }
    }

    pub(super) async fn json<T: DeserializeOwned>(mut self) -> Result<T, Error> {
        let mut body = Vec::new();
        while let Some(chunk) = self.chunk().await? {
            body.extend_from_slice(&chunk);
            if body.len() > JSON_BYTES_MAX {
                return Err(unexpected("it is too large"));
            }
        }
        self.finish();
        serde_json::from_slice(&body).map_err(unexpected)
    }

    async fn problem(self) -> Error {
        let status = self.response.status();
        let is_own = self.header(&CONTENT_TYPE) == "application/problem+json";
        if let Ok(body) = self.json::<Problem>().await {
            return body.into();
        }
        // The response is from a proxy, or the request was HEAD.
        let code = Code::ALL
            .iter()
            .find(|it| it.http_status() == status.as_u16());
        match code {
            _ if matches!(status.as_u16(), 429 | 502..=504) => broken(status),
            Some(&code) if is_own => Error::new(code, code.title()),
            _ => unexpected(status),
        }
    }
}
