//! URLs. Only that of a store may contain a credential, and credentials are never displayed.

use super::{Address, Value};
use crate::buckets;
use crate::runtime::settings::Release;
use crate::text::list_items;
use std::path::PathBuf;

/// Server addresses of the form `http://host:port` or `https://host:port`, separated by commas. `http://` can be omitted.
/// The command line also accepts a single `kubernetes://NAMESPACE/RELEASE`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoints(pub Vec<String>);

impl Value for Endpoints {
    fn parse(text: &str) -> Result<Self, String> {
        // A password can contain a comma, so the text is checked before it is split.
        if text.contains('@') {
            return Err(format!(
                "{:?} contains a credential; set QUORATE_SERVERS_TOKEN_FILE to a file with the token",
                redact(text)
            ));
        }
        if text.contains(Release::SCHEME) {
            let release = Release::parse(text).ok_or_else(|| format!("{text:?} is not kubernetes://NAMESPACE/RELEASE; write both names with lowercase letters, digits and dashes, and no other server"))?;
            return Ok(Self(vec![release.to_string()]));
        }
        let mut all = Vec::new();
        for item in list_items(text) {
            all.push(endpoint(item, "http")?);
        }
        if all.is_empty() {
            return Err(
                "the list of servers is empty; write http://host:port, separated by commas".into(),
            );
        }
        Ok(Self(all))
    }
    fn show(text: &str) -> String {
        redact(text)
    }
}

/// The API addresses of members. Without a scheme, they use TLS if the API of this node does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinAddresses(String);

impl JoinAddresses {
    /// Returns the addresses, with `scheme` for those that have none.
    pub fn urls(&self, scheme: &str) -> Vec<String> {
        Vec::from_iter(list_items(&self.0).filter_map(|item| endpoint(item, scheme).ok()))
    }
}

impl Value for JoinAddresses {
    fn parse(text: &str) -> Result<Self, String> {
        // A replica cannot join through a tunnel.
        for url in Endpoints::parse(text)?.0 {
            endpoint(&url, "http")?;
        }
        Ok(Self(text.to_owned()))
    }
    fn show(text: &str) -> String {
        Endpoints::show(text)
    }
}

fn endpoint(item: &str, default_scheme: &str) -> Result<String, String> {
    let invalid =
        |why: &str| format!("{item:?} {why}; write http://host:port or https://host:port");
    let (scheme, rest) = match item.split_once("://") {
        Some((scheme @ ("http" | "https"), rest)) => (scheme, rest),
        Some(_) => return Err(invalid("has a scheme other than http and https")),
        None => (default_scheme, item),
    };
    let address = Address::parse(rest.trim_end_matches('/')).map_err(|e| invalid(&e))?;
    if address.port() == 0 {
        return Err(invalid("has port 0"));
    }
    Ok(format!("{scheme}://{address}"))
}

/// The location of blobs: `file:///path`, `s3://bucket/prefix`, `gs://bucket/prefix` or `az://container/prefix`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlobsUrl(pub String);

impl Value for BlobsUrl {
    fn parse(text: &str) -> Result<Self, String> {
        let shown = Self::show(text);
        if text.contains('@') || shown != text {
            return Err(format!("{shown:?} contains a credential; remove it"));
        }
        if buckets::is_url(text) || text.starts_with("file:///") {
            return Ok(Self(text.to_owned()));
        }
        Err(format!(
            "{shown:?} is not supported; use file:///absolute/path, a directory that all hosts share, or s3://, gs:// or az://bucket/prefix"
        ))
    }
    fn show(text: &str) -> String {
        // The URLs that Azure and Google hand out end with a signature. In a path or a key of S3, `?` is an ordinary character.
        match text.split_once('?') {
            Some((url, _)) if !url.starts_with("file://") && !url.starts_with("s3://") => {
                redact(url) + "?…"
            }
            _ => redact(text),
        }
    }
}

/// The location of a store. It may contain a password, which `Debug` does not show.
#[derive(Clone, PartialEq, Eq)]
pub struct StoreUrl(pub String);

impl std::fmt::Debug for StoreUrl {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&Self::show(&self.0))
    }
}

impl Value for StoreUrl {
    fn parse(text: &str) -> Result<Self, String> {
        match text.split_once("://") {
            Some(("kubernetes" | "postgres" | "postgresql", _)) => Ok(Self(text.to_owned())),
            None if text == "kubernetes" => Ok(Self(text.to_owned())),
            _ => Err("this is no store; write kubernetes, kubernetes://NAMESPACE or postgres://USER@HOST/DATABASE".into()),
        }
    }
    fn show(text: &str) -> String {
        let Some((scheme, rest)) = text.split_once("://") else {
            // A connection string of libpq, which is a list of keys and values, can contain a password too.
            return if text == "kubernetes" { text } else { "…" }.to_owned();
        };
        match rest.split_once('?') {
            // Either the password of the user or that in the query contains a character that should have been encoded.
            Some((_, query)) if query.contains('@') => format!("{scheme}://…"),
            Some((url, _)) => redact(&format!("{scheme}://{url}")) + "?…",
            None => redact(text),
        }
    }
}

/// The location of backups: a path or `file:///path`. The URL of a bucket, such as `s3://bucket/prefix/`, is stored as it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupLocation(pub PathBuf);

impl Value for BackupLocation {
    fn parse(text: &str) -> Result<Self, String> {
        match text.split_once("://") {
            None => Ok(Self(text.into())),
            Some(("file", path)) if path.starts_with('/') => Ok(Self(path.into())),
            Some(_) if buckets::is_url(text) => BlobsUrl::parse(text).map(|url| Self(url.0.into())),
            Some(_) => Err(format!(
                "{:?} is not supported; use a path, file:///absolute/path, or s3://, gs:// or az://bucket/prefix/",
                Self::show(text)
            )),
        }
    }

    fn show(text: &str) -> String {
        if text.contains("://") {
            BlobsUrl::show(text)
        } else {
            text.to_owned()
        }
    }
}

/// An `http://` URL with a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpUrl(pub String);

impl Value for HttpUrl {
    fn parse(text: &str) -> Result<Self, String> {
        let good = text.parse::<http::Uri>().is_ok_and(|uri| {
            uri.scheme_str() == Some("http")
                && uri
                    .authority()
                    .is_some_and(|authority| !authority.as_str().contains('@'))
        });
        if good {
            Ok(Self(text.to_owned()))
        } else {
            Err(format!("{:?} is not http://host:port/path", redact(text)))
        }
    }
    fn show(text: &str) -> String {
        redact(text)
    }
}

/// The address of a trace in a tracing system, with `{trace_id}` in place of its ID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceUrl(pub String);

impl Value for TraceUrl {
    fn parse(text: &str) -> Result<Self, String> {
        let is_web = text.starts_with("http://") || text.starts_with("https://");
        match is_web && text.contains("{trace_id}") {
            true => Ok(Self(text.to_owned())),
            false => Err(format!(
                "{:?} is not an http:// or https:// address that contains {{trace_id}}",
                redact(text)
            )),
        }
    }
    fn show(text: &str) -> String {
        redact(text)
    }
}

/// Replaces the credentials in a URL.
fn redact(url: &str) -> String {
    match url.rsplit_once('@') {
        None => url.to_owned(),
        Some((before, host)) => {
            let scheme = before.split_once("://").map_or("", |(scheme, _)| scheme);
            let separator = if scheme.is_empty() { "" } else { "://" };
            format!("{scheme}{separator}…@{host}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_get_a_scheme_and_display_no_credential() {
        assert_eq!(
            Endpoints::parse("http://a:1/,b:2").unwrap().0,
            ["http://a:1", "http://b:2"]
        );
        let error = Endpoints::parse("http://user:hunter2,x@a:1").unwrap_err();
        assert!(!error.contains("hunter2"), "{error}");
        assert!(!Endpoints::show("http://user:hunter2,x@a:1").contains("hunter2"));
        assert_eq!(Endpoints::parse("https://a:1/").unwrap().0, ["https://a:1"]);
        assert!(Endpoints::parse(",").is_err());
    }

    #[test]
    fn the_location_of_backups_keeps_a_url_and_displays_no_credential() {
        let url = "s3://bucket/prefix/";
        assert_eq!(BackupLocation::parse(url).unwrap().0.to_str(), Some(url));
        for url in [
            "az://c/?sig=hunter2",
            "s3://key:hunter2@b",
            "https://h/?sig=hunter2",
        ] {
            let shown = BackupLocation::parse(url).unwrap_err() + &BackupLocation::show(url);
            assert!(!shown.contains("hunter2"), "{shown}");
        }
    }

    #[test]
    fn a_store_displays_no_password() {
        for url in [
            "postgres://app:hunter2@db/app",
            "postgres://app:hunter2?x@db/app",
            "postgresql://db/app?password=hunter2",
            "postgresql://db/app?password=x@hunter2",
            "mysql://app:hunter2@db",
            "host=db password=hunter2",
        ] {
            let shown = format!("{:?} {}", StoreUrl::parse(url), StoreUrl::show(url));
            assert!(!shown.contains("hunter2"), "{shown}");
        }
        assert_eq!(StoreUrl::show("kubernetes://apps"), "kubernetes://apps");
    }

    #[test]
    fn blobs_are_in_a_directory_or_a_bucket() {
        assert!(BlobsUrl::parse("file:///var/blobs").is_ok());
        for url in [
            "s3://bucket/prefix?",
            "gs://bucket",
            "az://container/prefix",
        ] {
            assert!(BlobsUrl::parse(url).is_ok());
        }
        for url in ["az://c?sig=hunter2", "https://host/c?sig=hunter2"] {
            let error = BlobsUrl::parse(url).unwrap_err();
            assert!(error.contains("credential") && !error.contains("hunter2"));
        }
        for bad in ["", "file://relative", "ftp://host", "/var/blobs"] {
            let error = BlobsUrl::parse(bad).unwrap_err();
            assert!(error.contains("use file:///absolute/path"), "{error}");
        }
    }

    #[test]
    fn a_url_rejects_and_displays_no_credential() {
        assert!(HttpUrl::parse("http://127.0.0.1:8080/health").is_ok());
        for bad in [
            "",
            "127.0.0.1:8080",
            "https://a/",
            "http://user:hunter2@a/",
            "http://",
        ] {
            let error = HttpUrl::parse(bad).unwrap_err();
            assert!(!error.contains("hunter2"), "{error}");
        }
        assert_eq!(HttpUrl::show("http://user:hunter2@a/"), "http://…@a/");
    }
}
