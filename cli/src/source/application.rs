//! The client of the source interface in Burns, "Designing Distributed Systems", chapter "Work Queue Systems".

use bytes::Bytes;
use http::Uri;
use http_body_util::{BodyExt as _, Empty, LengthLimitError, Limited};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_core::encoding;
use quorate_core::error::root_cause;
use quorate_work_queue::limits::INLINE_BYTES_MAX;
use serde::de::{DeserializeOwned, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use std::error::Error;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// Maximum size of the list, whose names the source keeps in memory.
const LIST_BYTES_MAX: usize = 8 << 20;

/// Maximum size of the response for an item, which has room for other fields next to the payload.
const ITEM_BYTES_MAX: usize = 2 * INLINE_BYTES_MAX;

/// Maximum length of a name, so that it fits into a dedupe key.
const NAME_BYTES_MAX: usize = 1_000;

/// Maximum length of a reason in the log. The errors of the JSON parser quote the response.
const REASON_CHARS_MAX: usize = 300;

/// All characters except the unreserved ones of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// The URL below which an application serves `/api/v1/items`, without a slash at its end.
#[derive(Clone, Debug)]
pub(crate) struct BaseUrl(String);

impl FromStr for BaseUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_http = |uri: Uri| uri.scheme_str() == Some("http") && uri.host() != Some("");
        if !text.parse().is_ok_and(is_http) || text.contains(['@', '?', '#']) {
            return Err("write http://HOST:PORT, with an optional path and nothing else");
        }
        Ok(Self(text.trim_end_matches('/').to_owned()))
    }
}

impl fmt::Display for BaseUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[derive(Deserialize)]
struct ItemList {
    /// The field is required, but Go writes an empty list as null.
    #[serde(deserialize_with = "Option::deserialize")]
    items: Option<Vec<ItemName>>,
}

/// A JSON string that need not be valid Unicode, so that one such file name does not invalidate the list.
struct ItemName(Vec<u8>);

impl<'de> Deserialize<'de> for ItemName {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct NameVisitor;

        impl Visitor<'_> for NameVisitor {
            type Value = ItemName;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string")
            }

            fn visit_bytes<E>(self, name: &[u8]) -> Result<ItemName, E> {
                Ok(ItemName(name.to_vec()))
            }
        }

        deserializer.deserialize_bytes(NameVisitor)
    }
}

#[derive(Deserialize)]
struct Item {
    data: Box<RawValue>,
}

/// An application that lists items. Its errors are texts for the log.
pub(crate) struct Application {
    url: BaseUrl,
    timeout: Duration,
    client: Client<HttpConnector, Empty<Bytes>>,
}

impl Application {
    /// `timeout` limits each request, from the connection to the end of the response.
    pub(crate) fn new(url: BaseUrl, timeout: Duration) -> Self {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        Self {
            url,
            timeout,
            client: Client::builder(TokioExecutor::new()).build(connector),
        }
    }

    /// Returns the names of all items.
    pub(super) async fn list(&self) -> Result<Vec<Vec<u8>>, String> {
        let url = format!("{}/api/v1/items", self.url);
        let list = self.get::<ItemList>(&url, LIST_BYTES_MAX).await;
        let list = list.map_err(|reason| format!("GET {url}: {reason}"))?;
        let names = list.items.into_iter().flatten();
        Ok(names.map(|name| name.0).collect())
    }

    /// Returns the data of an item, byte for byte.
    pub(super) async fn data(&self, name: &[u8]) -> Result<Box<RawValue>, String> {
        let name = std::str::from_utf8(name)
            .map_err(|_| "the name is not valid Unicode; rename the item")?;
        // Servers resolve dots in a path, even if they are escaped.
        if matches!(name, "" | "." | "..") || name.len() > NAME_BYTES_MAX {
            return Err(format!(
                "the name is invalid; use 1 to {NAME_BYTES_MAX} bytes, and neither . nor .."
            ));
        }
        let name = utf8_percent_encode(name, ESCAPED);
        let url = format!("{}/api/v1/items/{name}", self.url);
        let Item { data } = self.get(&url, ITEM_BYTES_MAX).await?;
        match data.get().len() {
            ..=INLINE_BYTES_MAX => Ok(data),
            len => Err(format!(
                "the data has {len} bytes, but the limit is {INLINE_BYTES_MAX}; return the name of a file instead"
            )),
        }
    }

    async fn get<T: DeserializeOwned>(&self, url: &str, bytes_max: usize) -> Result<T, String> {
        let body = tokio::time::timeout(self.timeout, self.body(url, bytes_max)).await;
        let body = body.map_err(|_| {
            let timeout = humantime::format_duration(self.timeout);
            format!("there is no complete response after {timeout}; check the application, or raise --timeout")
        })??;
        let body =
            encoding::decode(&body).map_err(|error| format!("the response is invalid: {error}"))?;
        serde_json::from_str(&body).map_err(|error| {
            format!(
                "the response is invalid: {:.REASON_CHARS_MAX$}; `quorate source --help` shows the format",
                error.to_string()
            )
        })
    }

    async fn body(&self, url: &str, bytes_max: usize) -> Result<Bytes, String> {
        let failed = |error: &dyn Error| {
            let cause = root_cause(error);
            format!("the request failed: {cause}; check that the application is running")
        };
        let uri = url.parse::<Uri>().map_err(|error| error.to_string())?;
        let response = self.client.get(uri).await.map_err(|error| failed(&error))?;
        let status = response.status();
        if !status.is_success() {
            return Err(format!("the application returned {status}; check its log"));
        }
        let body = Limited::new(response.into_body(), bytes_max);
        match body.collect().await {
            Ok(body) => Ok(body.to_bytes()),
            Err(error) if error.is::<LengthLimitError>() => Err(format!(
                "the response has more than {bytes_max} bytes; return less"
            )),
            Err(error) => Err(failed(&*error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_has_a_host_and_an_optional_path() {
        let url = |text: &str| text.parse::<BaseUrl>().map(|url| url.0);
        assert_eq!(url("http://[::1]:80/a/").unwrap(), "http://[::1]:80/a");
        for bad in [
            "",
            "localhost:80",
            "http://:80",
            "https://a",
            "http://user:secret@a",
            "http://a/?b",
            "http://a/#b",
        ] {
            assert!(url(bad).is_err(), "{bad}");
        }
    }
}
