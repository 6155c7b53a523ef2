//! HTTP for all services and for the sources of their credentials: TLS, time limits, and the check of XML documents.

use super::Fault;
use super::service::Body;
use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use object_store::{ClientOptions, RetryConfig};
use quick_xml::events::Event;
use std::error::Error;
use std::time::Duration;
use tokio::time::timeout;

/// The limit on the time to open a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The limit on the time for which a server sends nothing.
pub(super) const IDLE_MAX: Duration = Duration::from_secs(30);
/// The lowest rate at which the body of a request must be accepted.
const BYTES_PER_SECOND_MIN: u64 = 32 << 10;
/// The limit on a document. A page with 1,000 of the longest keys has about 4 MiB.
const DOCUMENT_BYTES_MAX: usize = 16 << 20;

#[derive(Clone, Debug)]
pub(super) struct Transport(reqwest::Client);

impl Transport {
    /// Returns a client for a service at `endpoint`, which trusts these authorities.
    pub(super) fn new(roots: rustls::RootCertStore, endpoint: &str) -> Result<Self, String> {
        let provider = quorate_core::tls::provider().map_err(|error| error.to_string())?;
        let tls = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let mut client = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .user_agent(concat!("quorate/", env!("CARGO_PKG_VERSION")))
            .redirect(reqwest::redirect::Policy::none())
            .no_gzip()
            .connect_timeout(CONNECT_TIMEOUT);
        // A proxy would see the tokens of requests without TLS.
        if endpoint.starts_with("http://") {
            client = client.no_proxy();
        }
        client.build().map(Self).map_err(|error| error.to_string())
    }

    /// Sends a request once, and returns the response if its status is a success.
    pub(super) async fn send(&self, request: HttpRequest) -> Result<HttpResponse, Fault> {
        let seconds = request.body().content_length() as u64 / BYTES_PER_SECOND_MIN;
        let sent = HttpService::call(&self.0, request);
        let response = timeout(IDLE_MAX + Duration::from_secs(seconds), sent).await;
        let response = response.map_err(|_| Fault::timeout())?;
        let response = response.map_err(|error| broken(&error))?;
        if response.status().is_success() {
            return Ok(response);
        }
        let response = buffered(response).await?;
        Err(Fault::of_response(
            response.status().as_u16(),
            response.body(),
        ))
    }

    /// Like [`Transport::send`], but also receives the body.
    pub(super) async fn fetch(&self, request: HttpRequest) -> Result<http::Response<Bytes>, Fault> {
        buffered(self.send(request).await?).await
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        Ok(self.fetch(request).await?.map(HttpResponseBody::from))
    }
}

/// A fault passes through `object_store` in this error. [`Fault::within`] finds it again.
impl From<Fault> for HttpError {
    fn from(fault: Fault) -> Self {
        Self::new(HttpErrorKind::Unknown, fault)
    }
}

/// Returns the setting that leaves all retries to the caller of `object_store`.
pub(super) fn no_retries() -> RetryConfig {
    RetryConfig {
        max_retries: 0,
        ..RetryConfig::default()
    }
}

/// Returns the fault of a connection. The error contains no URL.
pub(super) fn broken(error: &HttpError) -> Fault {
    let causes = std::iter::successors(error.source(), |&error| error.source());
    Fault::temporary(Vec::from_iter(causes.map(ToString::to_string)).join(": "))
}

pub(super) fn body_of(body: HttpResponseBody) -> Body {
    body.bytes_stream().map_err(|error| broken(&error)).boxed()
}

/// Returns the next chunk of a body.
pub(super) async fn chunk_of(body: &mut Body) -> Result<Option<Bytes>, Fault> {
    let chunk = timeout(IDLE_MAX, body.try_next()).await;
    chunk.map_err(|_| Fault::timeout())?
}

async fn buffered(response: HttpResponse) -> Result<http::Response<Bytes>, Fault> {
    let (head, body) = response.into_parts();
    let (mut body, mut bytes) = (body_of(body), Vec::new());
    while let Some(chunk) = chunk_of(&mut body).await? {
        if bytes.len() + chunk.len() > DOCUMENT_BYTES_MAX {
            return Err(Fault::permanent(
                "its response is too large; check the endpoint",
            ));
        }
        bytes.extend_from_slice(&chunk);
    }
    Ok(http::Response::from_parts(head, bytes.into()))
}

/// Whether the root element of a document has a child with this name.
fn has_member(body: &[u8], name: &str) -> bool {
    let (mut reader, mut depth) = (quick_xml::Reader::from_reader(body), 0);
    loop {
        match reader.read_event() {
            Ok(Event::Start(tag) | Event::Empty(tag))
                if depth == 1 && tag.local_name().as_ref() == name.as_bytes() =>
            {
                return true;
            }
            Ok(Event::Start(_)) => depth += 1,
            Ok(Event::End(_)) => depth -= 1,
            Ok(Event::Eof) | Err(_) => return false,
            Ok(_) => {}
        }
    }
}

/// Fails unless the body of a successful response is a document with this member, or is blank for `None`. The name of the root
/// element is ignored, because it differs between servers.
pub(super) fn check_document(body: &[u8], member: Option<&str>) -> Result<(), Fault> {
    // An error can also have the member of a success, such as the `ETag` of an invalid part.
    if has_member(body, "Code") || has_member(body, "Error") {
        return Err(Fault::of_response(200, body));
    }
    match member {
        Some(member) if has_member(body, member) => Ok(()),
        None if body.trim_ascii().is_empty() => Ok(()),
        _ => Err(Fault::unexpected()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_is_recognized_by_its_members() {
        let check = |body: &str| check_document(body.as_bytes(), Some("ETag"));
        check("<?xml version=\"1.0\"?> <Any><Key>k</Key><ETag>e</ETag></Any>").unwrap();
        check("<s3:Any><s3:ETag/></s3:Any>").unwrap();
        for (body, code) in [
            ("", ""),
            ("<CompleteMultipartUploadResult/>", ""),
            ("<Any><Part><ETag>e</ETag></Part></Any>", ""),
            ("<Any><ETag>e</ETag><Code>Bad</Code></Any>", "Bad"),
            ("<Any><Error><Code>Bad</Code></Error></Any>", "Bad"),
        ] {
            assert_eq!(check(body).unwrap_err().code, code, "{body}");
        }
    }
}
