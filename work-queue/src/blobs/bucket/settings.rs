//! The checks of URLs and variables that all services share. No error quotes a value, because it could be a misplaced secret.

use super::is_plain;

/// Returns the value of a variable.
pub(super) type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The place of a store.
pub(super) struct Location {
    /// `scheme://bucket/prefix/`.
    pub(super) url: String,
    pub(super) bucket: String,
    /// The prefix of all keys. It is empty or ends with a slash.
    pub(super) prefix: String,
}

impl Location {
    /// Parses `bucket/prefix`.
    pub(super) fn new(scheme: &str, path: &str) -> Result<Self, String> {
        let path = format!("{}/", path.trim_end_matches('/'));
        let (bucket, prefix) = path.split_once('/').unwrap_or_default();
        // In the URLs of Azure and Google, a question mark begins a signature.
        let is_odd = |letter: char| scheme != "s3" && (letter == '?' || letter.is_ascii_control());
        if !is_label(bucket) || !is_plain(path.trim_end_matches('/')) || path.contains(is_odd) {
            return Err(format!(
                "the URL of the bucket is invalid; write {scheme}://bucket/prefix"
            ));
        }
        Ok(Self {
            url: format!("{scheme}://{path}"),
            bucket: bucket.to_owned(),
            prefix: prefix.to_owned(),
        })
    }
}

/// Whether a text can be a part of a host name or of a path without escapes.
pub(super) fn is_label(text: &str) -> bool {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    is_plain(text) && text.bytes().all(is_valid)
}

/// Whether a text can be a token in a header.
pub(super) fn is_token(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Fails unless the value of the variable `name` is an HTTP URL without credentials. `object_store` panics on other texts.
pub(super) fn check_url(name: &str, url: &str) -> Result<(), String> {
    let is_valid = (url.starts_with("http://") || url.starts_with("https://"))
        && !url.contains(['@', '#'])
        && url.parse::<http::Uri>().is_ok()
        && reqwest::Url::parse(url).is_ok();
    is_valid.then_some(()).ok_or_else(|| invalid_url(name))
}

/// Returns a URL to which paths can be appended. It has no slash at its end.
pub(super) fn base_url(name: &str, url: &str) -> Result<String, String> {
    check_url(name, url)?;
    let url = reqwest::Url::parse(url).ok();
    let url = url.filter(|url| url.query().is_none());
    let url = url.ok_or_else(|| invalid_url(name))?;
    Ok(url.as_str().trim_end_matches('/').to_owned())
}

fn invalid_url(name: &str) -> String {
    format!("{name} is invalid; write https://host:port or http://host:port, without credentials")
}

/// Returns the content of the file that the variable `name` names. Unlike those of `files::read`, its errors do not show the path,
/// because the variable can contain the credentials by mistake.
pub(super) fn read_file(name: &str, path: impl AsRef<std::path::Path>) -> Result<String, String> {
    use std::io::Read as _;
    /// The limit on the size of a file with credentials.
    const BYTES_MAX: u64 = 1 << 20;
    let mut bytes = Vec::new();
    std::fs::File::open(path)
        .and_then(|file| file.take(BYTES_MAX).read_to_end(&mut bytes))
        .and_then(|_| quorate_core::encoding::decode(&bytes))
        .map_err(|error| format!("cannot read {name}: {error}"))
}

/// Returns the variables in a text such as `A=1 B=2`.
#[cfg(test)]
pub(super) fn variables(text: &str) -> impl Fn(&str) -> Option<String> {
    move |name| {
        let mut pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
        Some(pairs.find(|pair| pair.0 == name)?.1.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_url_is_not_quoted() {
        for (scheme, path) in [
            ("s3", "key:canary@b"),
            ("s3", "b/../canary"),
            ("gs", ""),
            ("az", "c/p?sig=canary"),
        ] {
            let error = Location::new(scheme, path).err().unwrap();
            assert!(error.contains("://bucket/prefix") && !error.contains("canary"));
        }
    }
}
