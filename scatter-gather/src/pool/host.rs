//! One host and its connections.

use super::address::LeafUrl;
use super::admission::Admission;
use super::call::{Call, CallError, Reply};
use super::connect::{ConnectOptions, Connector, HTTP1, HTTP2};
use super::grpc;
use super::h1::H1;
use super::h2::H2;
use super::local;
use super::resolver::{Resolve, SystemResolver};
use crate::forward::has_content;
use crate::gather::Reason;
use crate::leaf::Leaf;
use bytes::Bytes;
use http::header::{CONNECTION, HOST};
use http::uri::{Authority, Scheme};
use http::{HeaderMap, HeaderValue, Request, Uri, Version};
use http_body_util::Full;
use quorate_core::lock;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, Weak};

/// The version of HTTP that a leaf speaks.
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Protocol {
    /// The version that the TLS handshake selects. HTTP/1.1 without TLS.
    #[default]
    Auto,
    /// HTTP/1.1.
    Http1,
    /// HTTP/2, also without TLS.
    Http2,
}

/// The hosts that this process calls. All fan-outs share the connections to one host in one protocol. A host that is no
/// longer used is removed with its connections.
pub struct Hosts {
    admission: Arc<Admission>,
    names: Arc<dyn Resolve>,
    tls: Option<Connector>,
    all: Mutex<BTreeMap<(bool, String, Protocol), Weak<Host>>>,
}

impl fmt::Debug for Hosts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hosts").finish_non_exhaustive()
    }
}

impl Hosts {
    /// Creates an empty set of hosts. `admission` counts the memory of their answers.
    pub fn new(admission: Arc<Admission>) -> Arc<Self> {
        Self::with(admission, Arc::new(SystemResolver::default()), None)
    }

    /// Creates an empty set of hosts with a resolver and a connector for `https://`.
    pub(crate) fn with(
        admission: Arc<Admission>,
        names: Arc<dyn Resolve>,
        tls: Option<Connector>,
    ) -> Arc<Self> {
        Arc::new(Self {
            admission,
            names,
            tls,
            all: Mutex::default(),
        })
    }

    /// Creates an empty set of hosts with the certificate authorities for `https://`.
    ///
    /// # Errors
    /// A file that cannot be used.
    #[cfg(feature = "tls")]
    pub fn secured(
        admission: Arc<Admission>,
        files: &quorate_core::tls::CertFiles,
    ) -> Result<Arc<Self>, quorate_core::tls::TlsError> {
        let names = Arc::new(SystemResolver::default());
        Ok(Self::with(admission, names, Some(Connector::open(files)?)))
    }

    /// Whether `https://` can be called.
    pub(crate) fn is_secured(&self) -> bool {
        self.tls.is_some()
    }

    /// Returns the resolver for the names of replicas.
    pub fn names(&self) -> &Arc<dyn Resolve> {
        &self.names
    }

    /// Returns the admission control of the process.
    pub fn admission(&self) -> &Arc<Admission> {
        &self.admission
    }

    /// Registers a leaf of this process as the host of a URL. The registration lasts as long as the returned host exists.
    pub(crate) fn put_local(
        &self,
        url: &LeafUrl,
        protocol: Protocol,
        leaf: Arc<dyn Leaf>,
    ) -> Arc<Host> {
        self.insert(url, protocol, Some(leaf))
    }

    /// Returns the host of a URL.
    pub fn host(&self, url: &LeafUrl, protocol: Protocol) -> Arc<Host> {
        self.insert(url, protocol, None)
    }

    fn insert(&self, url: &LeafUrl, protocol: Protocol, local: Option<Arc<dyn Leaf>>) -> Arc<Host> {
        let mut all = lock(&self.all);
        let key = (url.is_secure(), url.authority(), protocol);
        if let Some(host) = all.get(&key).and_then(Weak::upgrade)
            && local.is_none()
        {
            return host;
        }
        all.retain(|_, host| host.strong_count() > 0);
        let host = Arc::new(Host::new(url, protocol, self, local));
        all.insert(key, Arc::downgrade(&host));
        host
    }
}

/// One host.
pub struct Host {
    local: Option<Arc<dyn Leaf>>,
    options: ConnectOptions,
    /// For requests over HTTP/2. Always present, because the URL was parsed.
    authority: Option<Authority>,
    host_header: HeaderValue,
    protocol: Protocol,
    /// Whether the last TLS handshake with [`Protocol::Auto`] selected HTTP/2.
    selected_http2: tokio::sync::Mutex<Option<bool>>,
    h1: H1,
    h2: H2,
    admission: Arc<Admission>,
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host")
            .field("url", &self.options.url.to_string())
            .field("local", &self.local.is_some())
            .finish_non_exhaustive()
    }
}

impl Host {
    fn new(url: &LeafUrl, protocol: Protocol, hosts: &Hosts, local: Option<Arc<dyn Leaf>>) -> Self {
        let options = ConnectOptions::new(url, hosts.tls.clone());
        let authority = url.authority();
        let host_header = HeaderValue::from_str(&authority);
        Self {
            local,
            // This cannot fail, because an authority is also a valid header value.
            host_header: host_header.unwrap_or_else(|_| HeaderValue::from_static("leaf")),
            authority: Authority::try_from(authority).ok(),
            protocol: match protocol {
                Protocol::Auto if !url.is_secure() => Protocol::Http1,
                other => other,
            },
            selected_http2: tokio::sync::Mutex::new(None),
            h1: H1::new(options.clone()),
            h2: H2::new(options.clone()),
            options,
            admission: Arc::clone(&hosts.admission),
        }
    }

    /// Whether it is a leaf of this process.
    pub(super) fn is_local(&self) -> bool {
        self.local.is_some()
    }

    /// Returns the number of open connections.
    pub fn connections(&self) -> usize {
        self.h1.connections() + self.h2.connections()
    }

    /// Returns the total number of connections that have been opened.
    pub fn connected(&self) -> u64 {
        self.h1.connected() + self.h2.connected()
    }

    /// Returns the number of HTTP/2 connections that ended with an error, such as a GOAWAY of the peer.
    pub fn lost(&self) -> u64 {
        self.h2.lost()
    }

    /// Makes a call and reads the whole response. Dropping the future cancels the call.
    pub async fn call(&self, call: &Call) -> Result<Reply, CallError> {
        if let Some(leaf) = &self.local {
            return local::call(leaf, call, self.memory_limit(call)).await;
        }
        match &call.shard {
            Some(shard) if shard.grpc => {
                let reply = self.exchange(&grpc::leaf::call(call, shard)).await?;
                grpc::leaf::answer(reply, call.reply_bytes)
            }
            _ => self.exchange(call).await,
        }
    }

    async fn exchange(&self, call: &Call) -> Result<Reply, CallError> {
        let http2 = match self.protocol {
            Protocol::Http1 => false,
            Protocol::Http2 => true,
            Protocol::Auto => Box::pin(self.select()).await?,
        };
        let request = self.request(call, http2)?;
        let memory_limit = self.memory_limit(call);
        if !http2 {
            return self.h1.call(request, call, memory_limit).await;
        }
        let reply = self.h2.call(request, call, memory_limit).await;
        if self.protocol == Protocol::Auto
            && reply
                .as_ref()
                .is_err_and(|error| error.reason == Reason::Connect)
        {
            // Another server may use this address now.
            *self.selected_http2.lock().await = None;
        }
        reply
    }

    /// Returns whether the server selects HTTP/2 in a TLS handshake.
    async fn select(&self) -> Result<bool, CallError> {
        let mut selected = self.selected_http2.lock().await;
        if let Some(http2) = *selected {
            return Ok(http2);
        }
        let connected = self.options.connect(&[HTTP2, HTTP1]).await;
        let (_, http2) =
            connected.map_err(|error| CallError::new(Reason::Connect, error.to_string()))?;
        *selected = Some(http2);
        Ok(http2)
    }

    fn memory_limit<'a>(&'a self, call: &'a Call) -> &'a Arc<Admission> {
        call.memory_limit.as_ref().unwrap_or(&self.admission)
    }

    fn request(&self, call: &Call, http2: bool) -> Result<Request<Full<Bytes>>, CallError> {
        let mut request = Request::new(Full::new(call.body.clone()));
        *request.method_mut() = call.method.clone();
        if http2 {
            let mut parts = http::uri::Parts::default();
            parts.scheme = Some(match self.options.url.is_secure() {
                true => Scheme::HTTPS,
                false => Scheme::HTTP,
            });
            parts.authority.clone_from(&self.authority);
            parts.path_and_query = Some(call.path.clone());
            *request.uri_mut() = Uri::from_parts(parts)
                .map_err(|error| CallError::new(Reason::Connect, error.to_string()))?;
            *request.version_mut() = Version::HTTP_2;
            *request.headers_mut() = HeaderMap::clone(&call.headers);
        } else {
            *request.uri_mut() = Uri::from(call.path.clone());
            let mut headers = HeaderMap::with_capacity(call.headers.len() + 1);
            headers.insert(HOST, self.host_header.clone());
            if !call.body.is_empty() && !has_content(&call.method) {
                // A leaf that does not read the body must not take it as the next request.
                headers.insert(CONNECTION, HeaderValue::from_static("close"));
            }
            headers.extend(HeaderMap::clone(&call.headers));
            *request.headers_mut() = headers;
        }
        Ok(request)
    }
}
