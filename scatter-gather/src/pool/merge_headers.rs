//! The headers, or the gRPC metadata, that describe the client's request to a merge container.
//!
//! The root writes all of them itself, so a client cannot forge one. Servers limit the size of headers, and a part of a query
//! would look like another query. A container therefore receives the whole description or none of it.

use crate::forward;
use crate::merge::{MergeContainer, MergeFailure, MergeRequest};
use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};
use quorate_core::error::Error;

pub(crate) const METHOD: &str = "quorate-request-method";
pub(crate) const PATH: &str = "quorate-request-path";
pub(crate) const QUERY: &str = "quorate-request-query";
pub(crate) const OFFSET: &str = "quorate-page-offset";
pub(crate) const LIMIT: &str = "quorate-page-limit";
/// Precedes the name of a header of the client.
pub(crate) const HEADER_PREFIX: &str = "quorate-request-header-";
/// Replaces a description that is too long.
const OMITTED: &str = "quorate-request-omitted";

/// The largest description for a container that may not need it. Some servers accept only 4 KiB for all headers.
const OPTIONAL_BYTES_MAX: usize = 3 << 10;
/// The largest description for a container that needs it. By default, gRPC and many HTTP servers accept 8 KiB for all headers.
/// Beyond its limit, a server may close a connection that other requests share.
const REQUIRED_BYTES_MAX: usize = 7 << 10;
/// The size of a header in addition to its name and value (RFC 9113, section 6.5.2).
const OVERHEAD_BYTES: usize = 32;

/// The ASCII characters that are escaped in a path or query.
const URL_ESCAPES: &AsciiSet = &CONTROLS.add(b' ');

/// The parts of a request that a merge container receives.
#[derive(Debug, Default)]
pub(crate) struct RequestParts {
    /// The path of a query by name, which has none of its own.
    query_path: String,
    /// The named headers, each with its name in the call.
    named: Vec<(HeaderName, HeaderName)>,
    /// Whether the container receives the body.
    pub(super) body: bool,
}

impl RequestParts {
    /// Reads the options of the container of the fan-out with this name.
    pub(crate) fn new(fanout: &str, container: &MergeContainer) -> Result<Self, Error> {
        let mut parts = Self {
            query_path: format!("/v1/fanouts/{fanout}/query"),
            ..Self::default()
        };
        if let MergeContainer::Options(options) = container {
            parts.body = options.body;
            for name in &options.headers {
                let with = |prefix: &str| {
                    HeaderName::try_from(format!("{prefix}{name}"))
                        .map_err(|error| Error::invalid(format!("merge: {error}")))
                };
                parts.named.push((with("")?, with(HEADER_PREFIX)?));
            }
        }
        Ok(parts)
    }

    /// Returns the headers that describe a request.
    ///
    /// # Errors
    /// They are too long, and the definition shows with `page`, `body` or `headers` that the container needs the request.
    pub(super) fn headers(&self, request: &MergeRequest<'_>) -> Result<HeaderMap, MergeFailure> {
        let mut headers = self.describe(request);
        let bytes: usize = headers
            .iter()
            .map(|(name, value)| name.as_str().len() + value.len() + OVERHEAD_BYTES)
            .sum();
        let is_required = self.body || !self.named.is_empty() || request.page.is_some();
        if is_required && bytes > REQUIRED_BYTES_MAX {
            return Err(MergeFailure::RequestTooLarge(format!(
                "the path, the query and the named headers are over {REQUIRED_BYTES_MAX} bytes, which is the limit \
                 for a merge container: send long values in the body"
            )));
        }
        if !is_required && bytes > OPTIONAL_BYTES_MAX {
            headers.clear();
            headers.insert(OMITTED, HeaderValue::from_static("true"));
        }
        Ok(headers)
    }

    fn describe(&self, request: &MergeRequest<'_>) -> HeaderMap {
        let path = match request.path {
            "" => self.query_path.as_str(),
            path => path,
        };
        let mut headers = HeaderMap::new();
        for (name, text) in [
            (METHOD, request.method.as_str()),
            (PATH, path),
            (QUERY, request.query),
        ] {
            headers.insert(name, ascii(text.as_bytes(), URL_ESCAPES));
        }
        if let Some(page) = request.page {
            headers.insert(OFFSET, HeaderValue::from(page.offset));
            headers.insert(LIMIT, HeaderValue::from(page.limit));
        }
        for (name, value) in forward::end_to_end(request.headers) {
            if let Some((_, prefixed)) = self.named.iter().find(|(named, _)| named == name) {
                let mut value = ascii(value.as_bytes().trim_ascii(), CONTROLS);
                // It may be a credential, which HTTP/2 must not compress together with the values of other clients.
                value.set_sensitive(true);
                headers.append(prefixed, value);
            }
        }
        headers
    }
}

/// Writes `escapes` and all bytes beyond ASCII as `%XX`, because gRPC allows only printable ASCII in metadata.
fn ascii(bytes: &[u8], escapes: &'static AsciiSet) -> HeaderValue {
    HeaderValue::try_from(percent_encode(bytes, escapes).to_string())
        .expect("both sets escape the control characters")
}
