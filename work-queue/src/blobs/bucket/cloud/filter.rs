//! Checks responses before `object_store` reads them.
//!
//! On its own, `object_store` takes a web page for an empty listing, fails a whole listing for one key that it cannot represent,
//! and lists the marker of a folder as a file.

use super::super::transport::{Transport, check_document};
use super::super::{Fault, is_plain};
use async_trait::async_trait;
use bytes::Bytes;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};
use object_store::path::Path;
use quick_xml::events::Event;
use serde::Deserialize;

/// Marks a request whose response is the content of an object.
#[derive(Clone)]
pub(super) struct Streamed;

/// The keys that were removed from a listing.
#[derive(Clone, Default)]
pub(super) struct Skipped(pub(super) Vec<String>);

#[derive(Clone, Debug)]
pub(super) struct Filter {
    pub(super) transport: Transport,
    /// The `Accept-Encoding` with which the service returns an object as it is stored.
    pub(super) encoding: &'static str,
}

impl HttpConnector for Filter {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Filter {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if request.extensions().get::<Streamed>().is_some() {
            let encoding = http::HeaderValue::from_static(self.encoding);
            let headers = request.headers_mut();
            headers.insert(http::header::ACCEPT_ENCODING, encoding);
            return Ok(self.transport.send(request).await?);
        }
        let query = request.uri().query().unwrap_or_default().to_owned();
        let has = |pair: &str| query.split('&').any(|found| found == pair);
        let is_post = request.method() == http::Method::POST;
        let mut response = self.transport.fetch(request).await?;
        if has("list-type=2") {
            filter_listing(&mut response, "IsTruncated", "Contents")?;
        } else if has("comp=list") {
            filter_listing(&mut response, "Blobs", "Blob")?;
        } else if has("comp=batch") {
            check_batch(response.body())?;
        } else if !is_post {
            // `object_store` requires the documents of the other requests itself.
            check_document(response.body(), None)?;
        }
        Ok(response.map(HttpResponseBody::from))
    }
}

/// Removes each element `row` whose key cannot be a name. Fails unless the listing has `member`.
fn filter_listing(
    response: &mut http::Response<Bytes>,
    member: &str,
    row: &str,
) -> Result<(), Fault> {
    #[derive(Deserialize)]
    struct Row {
        #[serde(rename = "Key", alias = "Name")]
        key: String,
    }
    let body = response.body().clone();
    let body = quorate_core::encoding::without_mark(&body);
    check_document(body, Some(member))?;
    let mut reader = quick_xml::Reader::from_reader(body);
    let (mut kept, mut skipped) = (Vec::new(), Vec::new());
    loop {
        let start = reader.buffer_position() as usize;
        let is_row = match reader.read_event().map_err(|_| Fault::unexpected())? {
            Event::Eof => break,
            Event::Start(tag) if tag.name().as_ref() == row.as_bytes() => {
                let end = reader.read_to_end(tag.name());
                end.map(|_| true).map_err(|_| Fault::unexpected())?
            }
            _ => false,
        };
        let text = body.get(start..reader.buffer_position() as usize);
        let text = text.ok_or_else(Fault::unexpected)?;
        if is_row {
            let Row { key } = quick_xml::de::from_reader(text).map_err(|_| Fault::unexpected())?;
            if !is_plain(&key) || Path::parse(&key).is_err() {
                skipped.push(key);
                continue;
            }
        }
        kept.extend_from_slice(text);
    }
    *response.body_mut() = kept.into();
    response.extensions_mut().insert(Skipped(skipped));
    Ok(())
}

/// Returns the outcome of the single request in a batch of Azure, which is how `object_store` deletes a blob.
fn check_batch(body: &[u8]) -> Result<(), Fault> {
    let text = String::from_utf8_lossy(body);
    let status = text.split_once("HTTP/1.1 ");
    match status.and_then(|(_, rest)| rest.get(..3)?.parse::<u16>().ok()) {
        Some(200..=299) => Ok(()),
        Some(status) => Err(Fault::of_response(status, body)),
        None => Err(Fault::unexpected()),
    }
}
