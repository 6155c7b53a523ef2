//! Signed requests, their retries, and the detection of an outage.
//!
//! Errors contain the status and the error code of a response, but never its message. For a wrong signature, S3 quotes the
//! request there, including the session token.

use super::config::CREDENTIALS_REMEDY;
use super::{Access, BlobError, Bucket, OWN};
use crate::dir::blocking;
use bytes::Bytes;
use http::{Method, StatusCode};
use object_store::aws::AwsAuthorizer;
use object_store::client::HttpRequestBody;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_core::retry::Backoff;
use reqwest::Response;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use sha2::{Digest as _, Sha256};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The limit on the time for which the store sends nothing.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// The lowest rate at which the body of a request must be accepted.
const BYTES_PER_SECOND_MIN: u64 = 32 << 10;
/// The store counts as down when a request has failed for this long. Single errors are normal in S3.
const DOWN_AFTER: Duration = Duration::from_secs(2);
/// The limit on an XML response. A page with 1,000 of the longest keys has about 4 MiB.
const XML_BYTES_MAX: usize = 16 << 20;

/// The characters that Signature Version 4 escapes.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');
const ESCAPED_IN_PATH: &AsciiSet = &ESCAPED.remove(b'/');

pub(super) struct Request {
    method: Method,
    url: String,
    headers: Vec<(&'static str, String)>,
    body: Bytes,
}

impl Request {
    pub(super) fn query(mut self, name: &str, value: &str) -> Self {
        let separator = if self.url.contains('?') { '&' } else { '?' };
        self.url += &format!("{separator}{name}={}", utf8_percent_encode(value, ESCAPED));
        self
    }

    pub(super) fn header(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.push((name, value.into()));
        self
    }

    pub(super) fn body(mut self, body: Bytes) -> Self {
        self.body = body;
        self
    }
}

/// A failed request.
#[derive(Debug)]
pub(super) struct Fault {
    /// The error code of S3, or an empty text.
    pub(super) code: String,
    reason: String,
    is_temporary: bool,
}

impl Fault {
    pub(super) fn temporary(reason: impl Into<String>) -> Self {
        Self {
            code: String::new(),
            reason: reason.into(),
            is_temporary: true,
        }
    }

    pub(super) fn permanent(reason: impl Into<String>) -> Self {
        Self {
            is_temporary: false,
            ..Self::temporary(reason)
        }
    }

    fn transport(error: reqwest::Error) -> Self {
        Self::temporary(format!("{:#}", anyhow::Error::from(error.without_url())))
    }

    fn timeout() -> Self {
        Self::temporary("it does not respond")
    }

    fn of_response(status: StatusCode, body: &[u8]) -> Self {
        #[derive(Deserialize)]
        struct Error {
            #[serde(rename = "Code")]
            code: String,
        }
        let code = quick_xml::de::from_reader(body)
            .map(|error: Error| error.code)
            .ok();
        let is_code = |code: &String| {
            code.len() < 64 && code.bytes().all(|byte| byte.is_ascii_alphanumeric())
        };
        let code = code.filter(is_code).unwrap_or_else(|| match status {
            StatusCode::PRECONDITION_FAILED => "PreconditionFailed".into(),
            _ => String::new(),
        });
        let remedy = match (status.as_u16(), code.as_str()) {
            (_, "NoSuchBucket") => "; create the bucket, or correct QUORATE_BLOBS",
            (_, "RequestTimeTooSkewed") => "; correct the clock of this host",
            (301 | 307, _) | (_, "AuthorizationHeaderMalformed") => {
                "; set AWS_REGION to the region of the bucket"
            }
            (401 | 403, _) | (_, "ExpiredToken" | "InvalidToken") => {
                "; check the credentials and their permissions"
            }
            _ => "",
        };
        // S3 can report an error after it has sent the status 200. `XAmzContentSHA256Mismatch` means that the body was damaged in
        // transit.
        let is_temporary = matches!(status.as_u16(), 200 | 408 | 429 | 500 | 502..=504)
            || matches!(
                &*code,
                "RequestTimeout" | "ConditionalRequestConflict" | "XAmzContentSHA256Mismatch"
            );
        let response = format!("{} {code}", status.as_u16());
        Self {
            reason: format!("it responds with {}{remedy}", response.trim_end()),
            code,
            is_temporary,
        }
    }
}

/// The retries of one operation: exponential backoff with jitter, until a deadline.
#[derive(Default)]
pub(super) struct Retries {
    first_failure: Option<Instant>,
    failures: u32,
    backoff: Backoff,
}

impl Retries {
    /// Waits for the next try, or returns the fault if there is none.
    pub(super) async fn after(&mut self, bucket: &Bucket, fault: Fault) -> Result<(), Fault> {
        if !fault.is_temporary {
            return Err(fault);
        }
        self.failures += 1;
        let failing = self
            .first_failure
            .get_or_insert_with(Instant::now)
            .elapsed();
        let is_last = failing >= bucket.retry_for || self.failures >= bucket.attempts_max;
        if is_last || failing >= DOWN_AFTER {
            bucket.set_down(&fault);
        }
        if is_last {
            return Err(fault);
        }
        tokio::time::sleep(self.backoff.next(None)).await;
        Ok(())
    }
}

impl Bucket {
    /// Returns a request for a name in the store, or for the bucket if the name is empty.
    pub(super) fn request(&self, method: Method, name: &str) -> Request {
        let config = &self.shared.config;
        let key = if name.is_empty() {
            String::new()
        } else {
            format!("{}{name}", config.prefix)
        };
        Request {
            method,
            url: format!(
                "{}/{}",
                config.endpoint,
                utf8_percent_encode(&key, ESCAPED_IN_PATH)
            ),
            headers: Vec::new(),
            body: Bytes::new(),
        }
    }

    /// Sends a request once, and returns the response if its status is a success.
    pub(super) async fn send_once(&self, request: &Request) -> Result<Response, Fault> {
        let config = &self.shared.config;
        let credential = match timeout(IDLE_MAX, config.credentials.get_credential()).await {
            Ok(Ok(credential)) => credential,
            // The text of the error can contain the response of a service that issues secrets.
            _ => {
                return Err(Fault {
                    is_temporary: self.shared.had_credentials.load(Ordering::Relaxed),
                    ..Fault::permanent(format!(
                        "no credentials were found in a file or for a role; {CREDENTIALS_REMEDY}"
                    ))
                });
            }
        };
        self.shared.had_credentials.store(true, Ordering::Relaxed);
        let invalid = |error: &dyn std::fmt::Display| {
            Fault::permanent(format!("the request is invalid: {error}"))
        };
        // The signature covers the SHA-256 of the body, which the store verifies.
        let body = request.body.clone();
        let digest = blocking(move || Ok(Sha256::digest(body))).await;
        let digest = digest.map_err(|error| invalid(&error))?;
        let mut head = http::Request::builder()
            .method(request.method.clone())
            .uri(&request.url);
        for (name, value) in &request.headers {
            head = head.header(*name, value);
        }
        if matches!(request.method, Method::PUT | Method::POST) {
            head = head.header(http::header::CONTENT_LENGTH, request.body.len());
        }
        let mut head = head
            .body(HttpRequestBody::empty())
            .map_err(|error| invalid(&error))?;
        AwsAuthorizer::new(&credential, "s3", &config.region)
            .try_authorize(&mut head, Some(&digest[..]))
            .map_err(|error| invalid(&error))?;
        let sent = config
            .http
            .request(request.method.clone(), &request.url)
            .headers(head.into_parts().0.headers)
            .body(request.body.clone())
            .send();
        let limit =
            IDLE_MAX + Duration::from_secs(request.body.len() as u64 / BYTES_PER_SECOND_MIN);
        let response = timeout(limit, sent).await.map_err(|_| Fault::timeout())?;
        let response = response.map_err(Fault::transport)?;
        match response.status() {
            status if status.is_success() => Ok(response),
            status => Err(Fault::of_response(status, &body_of(response).await?)),
        }
    }

    /// Sends a request with retries, and returns the ETag and the body of the response.
    pub(super) async fn send(&self, request: Request) -> Result<(String, Vec<u8>), Fault> {
        let mut retries = Retries::default();
        loop {
            match self.exchange(&request).await {
                Ok(response) => return Ok(response),
                Err(fault) => retries.after(self, fault).await?,
            }
        }
    }

    async fn exchange(&self, request: &Request) -> Result<(String, Vec<u8>), Fault> {
        let response = self.send_once(request).await?;
        let etag = etag_of(&response);
        let body = body_of(response).await?;
        if request.method == Method::POST && body.windows(7).any(|text| text == b"<Error>") {
            return Err(Fault::of_response(StatusCode::OK, &body));
        }
        Ok((etag, body))
    }

    /// Sends a request with retries, and decodes the XML of the response.
    pub(super) async fn xml<T: DeserializeOwned>(&self, request: Request) -> Result<T, Fault> {
        let (_, body) = self.send(request).await?;
        quick_xml::de::from_reader(&body[..])
            .map_err(|_| Fault::permanent("its response is not that of S3; check AWS_ENDPOINT_URL"))
    }

    /// Returns the write that tests the store. It creates an empty file once, and then fails because of its condition.
    pub(super) fn probe(&self) -> Request {
        self.request(Method::PUT, &probe_name())
            .header("if-none-match", "*")
    }

    /// Sends one request, and returns whether its response shows that an outage has ended.
    async fn is_back(&self) -> bool {
        let (request, expected): (_, &[&str]) = match self.shared.access {
            Access::Write => (self.probe(), &["PreconditionFailed"]),
            // The file need not exist, and a reader need not have access to it.
            Access::Read => (
                self.request(Method::GET, &probe_name()),
                &["NoSuchKey", "AccessDenied"],
            ),
        };
        match self.send_once(&request).await {
            Ok(_) => true,
            Err(fault) => expected.contains(&fault.code.as_str()),
        }
    }

    /// Marks the store as down, and probes it until it is back or the last handle is dropped.
    pub(super) fn set_down(&self, fault: &Fault) {
        if self.shared.is_down.swap(true, Ordering::Relaxed) {
            return;
        }
        tracing::warn!(store = %self, error = fault.reason, "the blob store is down; work pauses until it is back");
        let (shared, retry_for) = (Arc::downgrade(&self.shared), self.retry_for);
        tokio::spawn(async move {
            let mut backoff = Backoff::default();
            loop {
                tokio::time::sleep(backoff.next(None)).await;
                let Some(shared) = shared.upgrade() else {
                    return;
                };
                let bucket = Self {
                    shared,
                    retry_for,
                    attempts_max: 1,
                };
                if bucket.is_back().await {
                    bucket.shared.is_down.store(false, Ordering::Relaxed);
                    return tracing::info!(store = %bucket, "the blob store is back");
                }
            }
        });
    }

    /// Converts the fault of a request for a name.
    pub(super) fn error(&self, name: &str, fault: Fault) -> BlobError {
        let (store, uri) = (self.to_string(), name.to_owned());
        match fault.code.as_str() {
            "NoSuchKey" => BlobError::Missing { uri, store },
            "KeyTooLongError" => BlobError::Special(uri),
            _ if fault.is_temporary => BlobError::Unavailable {
                store,
                reason: fault.reason,
            },
            code => {
                // These errors affect every request, so the store counts as down. `AccessDenied` may affect only this name.
                if matches!(
                    code,
                    "NoSuchBucket"
                        | "InvalidAccessKeyId"
                        | "SignatureDoesNotMatch"
                        | "ExpiredToken"
                ) {
                    self.set_down(&fault);
                }
                BlobError::Rejected {
                    store,
                    reason: fault.reason,
                }
            }
        }
    }
}

/// Returns the name of the file with which the store is tested.
fn probe_name() -> String {
    format!("{OWN}probe")
}

pub(super) fn etag_of(response: &Response) -> String {
    let etag = response.headers().get(http::header::ETAG);
    etag.and_then(|etag| etag.to_str().ok())
        .unwrap_or_default()
        .to_owned()
}

/// Returns the next chunk of a response.
pub(super) async fn chunk_of(response: &mut Response) -> Result<Option<Bytes>, Fault> {
    let chunk = timeout(IDLE_MAX, response.chunk()).await;
    chunk
        .map_err(|_| Fault::timeout())?
        .map_err(Fault::transport)
}

async fn body_of(mut response: Response) -> Result<Vec<u8>, Fault> {
    let mut body = Vec::new();
    while let Some(chunk) = chunk_of(&mut response).await? {
        if body.len() + chunk.len() > XML_BYTES_MAX {
            return Err(Fault::permanent(
                "its response is too large; check AWS_ENDPOINT_URL",
            ));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn a_bucket_for_reading_is_probed_without_a_write_until_it_is_back() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let variable = |name: &str| match name {
            "AWS_ENDPOINT_URL" => Some(endpoint.clone()),
            "AWS_ACCESS_KEY_ID" | "AWS_SECRET_ACCESS_KEY" => Some("key".to_owned()),
            _ => None,
        };
        let bucket = Bucket::open("b", &variable, Access::Read).unwrap();
        let respond = async |status: u16, code: &str| {
            let mut stream = BufReader::new(listener.accept().await.unwrap().0);
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                assert_ne!(stream.read_line(&mut head).await.unwrap(), 0);
            }
            assert!(head.starts_with("GET /b/quorate/probe "), "{head}");
            let response = format!(
                "HTTP/1.1 {status} Error\r\nconnection: close\r\n\r\n<Error><Code>{code}</Code></Error>"
            );
            stream.write_all(response.as_bytes()).await.unwrap();
        };
        for (status, code) in [(404, "NoSuchKey"), (403, "AccessDenied")] {
            bucket.set_down(&Fault::timeout());
            let outage = async {
                respond(503, "SlowDown").await;
                respond(status, code).await;
                while bucket.shared.is_down.load(Ordering::Relaxed) {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            };
            timeout(IDLE_MAX, outage).await.unwrap();
        }
    }
}
