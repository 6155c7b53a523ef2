//! The URL of an endpoint.

use crate::agent::StartError;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::Uri;
use hyper::header::HeaderValue;
use percent_encoding::percent_decode_str;
use std::fmt;

/// A valid `http` or `https` URL. It is displayed without its credentials and its query, which can contain a secret.
#[derive(Clone)]
pub(super) struct Address {
    pub(super) uri: Uri,
    /// The host and the port, as in the header `Host`.
    pub(super) authority: String,
    /// The value of `Authorization`, if the URL has a user.
    pub(super) credentials: Option<HeaderValue>,
    /// The password and the query.
    pub(super) secrets: Vec<String>,
}

impl Address {
    pub(super) fn parse(url: &str) -> Result<Self, StartError> {
        let bad = |why: &str| StartError::Endpoint {
            url: without_secrets(url),
            why: why.to_owned(),
        };
        let uri: Uri = url.parse().map_err(|_| bad("it is not a URL"))?;
        if !matches!(uri.scheme_str(), Some("http" | "https")) {
            return Err(bad("it does not begin with http:// or https://"));
        }
        let whole = uri.authority().map_or("", |authority| authority.as_str());
        let (user, authority) = whole.rsplit_once('@').unwrap_or(("", whole));
        let host = uri.host().unwrap_or_default();
        if host.is_empty() {
            return Err(bad("it has no host"));
        }
        if uri.port().is_none() && authority.trim_end_matches(':') != host {
            return Err(bad("its port is not a number up to 65535"));
        }
        // A user without a password is a token.
        let password = user.split_once(':').map_or(user, |(_, password)| password);
        let password = percent_decode_str(password).decode_utf8_lossy();
        Ok(Self {
            secrets: vec![password.into(), uri.query().unwrap_or_default().to_owned()],
            authority: authority.to_owned(),
            credentials: basic_credentials(user),
            uri,
        })
    }

    pub(super) fn has_tls(&self) -> bool {
        self.uri.scheme_str() == Some("https")
    }

    /// Returns the name or the IP address of the host, without brackets.
    pub(super) fn host(&self) -> &str {
        self.uri.host().unwrap_or_default().trim_matches(['[', ']'])
    }

    /// Returns the path and the query.
    pub(super) fn target(&self) -> String {
        match self.uri.query() {
            Some(query) => format!("{}?{query}", self.uri.path()),
            None => self.uri.path().to_owned(),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = self.uri.scheme_str().unwrap_or_default();
        write!(f, "{scheme}://{}{}", self.authority, self.uri.path())
    }
}

/// Removes what can be credentials or a query from a text that need not be a valid URL.
pub(super) fn without_secrets(url: &str) -> String {
    let (scheme, rest) = url.split_at(url.find("://").map_or(0, |at| at + "://".len()));
    let from_host = rest.rsplit('@').next().unwrap_or_default();
    let until_query = from_host.split('?').next().unwrap_or_default();
    format!("{scheme}{until_query}")
}

/// Returns the header of RFC 7617 for `USER:PASSWORD` from a URL.
fn basic_credentials(user: &str) -> Option<HeaderValue> {
    if user.is_empty() {
        return None;
    }
    let mut pair: Vec<u8> = percent_decode_str(user).collect();
    if !user.contains(':') {
        pair.push(b':');
    }
    let mut value = HeaderValue::try_from(format!("Basic {}", STANDARD.encode(pair))).ok()?;
    value.set_sensitive(true);
    Some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_http_url_is_accepted_and_shown_without_secrets() {
        for (url, shown, target) in [
            ("http://localhost:8080/x", "http://localhost:8080/x", "/x"),
            ("http://application:80", "http://application:80/", "/"),
            (
                "https://[::1]?code=secret",
                "https://[::1]/",
                "/?code=secret",
            ),
            ("https://me:secret@a.test/x", "https://a.test/x", "/x"),
        ] {
            let address = Address::parse(url).unwrap();
            assert_eq!(address.to_string(), shown);
            assert_eq!(address.target(), target);
        }
        let address = Address::parse("http://me:a%40b@[::1]:80").unwrap();
        assert_eq!(address.host(), "::1");
        assert_eq!(address.credentials.unwrap(), "Basic bWU6YUBi");
    }

    #[test]
    fn other_texts_are_rejected() {
        for url in [
            "",
            "localhost:8080",
            "ftp://a/",
            "http://:80/",
            "http://a:80800/",
            "/x",
        ] {
            assert!(Address::parse(url).is_err(), "{url}");
        }
        let error = Address::parse("https://me:secret@a:80800/x?code=secret")
            .err()
            .unwrap();
        assert!(
            error.to_string().contains("\"https://a:80800/x\""),
            "{error}"
        );
    }
}
