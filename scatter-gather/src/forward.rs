//! Selects the parts of a request that roots and gates forward, so that the next hop cannot misunderstand it.
//!
//! A server that ignores a part of a request may read it as the next request on the connection, or may grant access to
//! something that this process has not checked. Therefore a request is forwarded only in a form that has a single
//! interpretation.

use http::Method;
use http::header::{CONNECTION, HeaderMap, HeaderName, HeaderValue};
use quorate_core::error::Error;

/// The fan-outs and gates that a request has passed, separated by commas.
pub(crate) const VIA: HeaderName = HeaderName::from_static("quorate-via");
/// The priority of a call, which is `low` for a hedge.
pub(crate) const PRIORITY: HeaderName = HeaderName::from_static("quorate-priority");
/// The largest number of fan-outs and gates that a request may pass.
const HOPS_MAX: usize = 16;

/// Returns the members of a header that is a list separated by commas.
fn list<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Vec<&'a [u8]> {
    let values = headers.get_all(name).iter();
    values
        .flat_map(|value| value.as_bytes().split(|byte| *byte == b','))
        .map(<[u8]>::trim_ascii)
        .collect()
}

/// Returns the headers that do not belong to the connection (RFC 9110, section 7.6.1).
pub(crate) fn end_to_end(headers: &HeaderMap) -> impl Iterator<Item = (&HeaderName, &HeaderValue)> {
    let options = list(headers, &CONNECTION);
    headers.iter().filter(move |(name, _)| {
        let name = *name;
        let named = |option: &&[u8]| option.eq_ignore_ascii_case(name.as_str().as_bytes());
        !is_hop_by_hop(name) && !options.iter().any(named)
    })
}

/// Whether a header belongs to the connection or to Quorate.
pub(crate) fn is_reserved(name: &HeaderName) -> bool {
    is_hop_by_hop(name) || cgi_name(name).starts_with("quorate-")
}

/// Whether a path belongs to the container itself, and thus to no route.
pub(crate) fn is_own_path(path: &str) -> bool {
    let prefixes = ["/v1", "/ui/", "/quorate.", "/grpc.", "/openapi.json"];
    path == "/ui" || prefixes.iter().any(|own| path.starts_with(own))
}

fn is_hop_by_hop(name: &HeaderName) -> bool {
    const HOP_BY_HOP: &[&str] = &[
        "connection",
        "content-length",
        "expect",
        "host",
        "http2-settings",
        "keep-alive",
        "te",
        "trailer",
        "transfer-encoding",
        "upgrade",
    ];
    let name = cgi_name(name);
    // CGI programs take the header `Proxy` as the address of their proxy (CVE-2016-5385).
    HOP_BY_HOP.contains(&&*name) || name == "proxy" || name.starts_with("proxy-")
}

/// Returns the name as a CGI or WSGI program sees it, where `_` and `-` are the same.
pub(crate) fn cgi_name(name: &HeaderName) -> String {
    name.as_str().replace('_', "-")
}

/// Whether the body of a request with this method has a meaning. With the other methods, some servers do not read the body,
/// and then parse it as the next request (RFC 9110, section 9.3.1).
pub(crate) fn has_content(method: &Method) -> bool {
    ![
        Method::GET,
        Method::HEAD,
        Method::DELETE,
        Method::OPTIONS,
        Method::TRACE,
    ]
    .contains(method)
}

/// Returns the method that a definition names. Methods are case-sensitive, but no server has a method `get`, so the standard ones
/// can be written in any case.
pub(crate) fn named_method(name: &str) -> Option<Method> {
    let standard = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];
    let standard = standard
        .into_iter()
        .find(|it| it.eq_ignore_ascii_case(name));
    standard.unwrap_or(name).parse().ok()
}

/// Whether requests with this method are forwarded. `TRACE` would return the credentials of this process to the client, and
/// `CONNECT` would open a tunnel.
pub(crate) fn is_forwarded(method: &Method) -> bool {
    *method != Method::TRACE && *method != Method::CONNECT
}

/// The number of times that the `%XX` escapes of a path are decoded to find where it leads. Each server in a chain may decode
/// them once, and no chain is assumed to be longer.
#[cfg(any(test, feature = "server"))]
const DECODINGS: usize = 4;

/// Returns the paths that a leaf may take this one for. Many servers decode a path and merge its slashes. Some take a backslash
/// as a slash, and remove what follows a semicolon.
#[cfg(feature = "server")]
pub(crate) fn lenient_paths(path: &str) -> impl Iterator<Item = String> {
    let decode = |path: &String| {
        let decoded = percent_encoding::percent_decode_str(path).decode_utf8_lossy();
        (decoded != **path).then(|| decoded.into_owned())
    };
    let decoded = std::iter::successors(Some(path.to_owned()), decode);
    decoded.take(1 + DECODINGS).map(|path| {
        let mut merged = String::new();
        for segment in path.split(['/', '\\']) {
            if !merged.ends_with('/') {
                merged.push('/');
            }
            merged.extend(segment.split(';').next());
        }
        merged
    })
}

/// Returns the path of a request in normal form (RFC 3986, section 6.2.2), so that the next hop finds the same path as
/// the checks of this process.
///
/// # Errors
/// The path has a segment `.` or `..` in any encoding, a control character, or an invalid escape sequence.
#[cfg(any(test, feature = "server"))]
pub(crate) fn normal_path(uri: &http::Uri) -> Result<String, Error> {
    use percent_encoding::percent_decode_str;

    let path = uri.path();
    let ambiguous = || {
        Error::invalid(
            "the path has a segment . or .., or an invalid escape sequence; send the path that it leads to, \
             with other characters as %XX in UTF-8",
        )
    };
    let decoded = percent_decode_str(path).decode_utf8();
    let mut decoded = decoded.map_err(|_| ambiguous())?.into_owned();
    if decoded.contains(char::is_control) {
        return Err(ambiguous());
    }
    for _ in 1..DECODINGS {
        let next = percent_decode_str(&decoded).decode_utf8_lossy();
        decoded = next.into_owned();
    }
    // Some servers take a backslash as a slash, and remove what follows a semicolon.
    let mut segments = decoded.split(['/', '\\']);
    let leads_elsewhere = |segment: &str| {
        let name = segment.split(';').next().unwrap_or_default().trim();
        name == "." || name == ".."
    };
    if segments.any(leads_elsewhere) {
        return Err(ambiguous());
    }
    let mut pieces = path.split('%');
    let mut normal = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let (digits, rest) = piece.split_at_checked(2).ok_or_else(ambiguous)?;
        if !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
            return Err(ambiguous());
        }
        match u8::from_str_radix(digits, 16).map(char::from) {
            Ok(c) if c.is_ascii_alphanumeric() || "-._~".contains(c) => normal.push(c),
            _ => {
                normal.push('%');
                normal.push_str(&digits.to_ascii_uppercase());
            }
        }
        normal.push_str(rest);
    }
    Ok(normal)
}

/// Returns an identifier for [`next_via`].
pub(crate) fn hop_id() -> String {
    format!("{:016x}", rand::random::<u64>())
}

/// Returns the header [`VIA`] for the calls of a fan-out or gate with the identifier `id`.
///
/// # Errors
/// The request has already passed through `id`, or through too many fan-outs and gates.
pub(crate) fn next_via(headers: &HeaderMap, id: &str) -> Result<HeaderValue, Error> {
    let mut hops = list(headers, &VIA);
    if hops.contains(&id.as_bytes()) {
        return Err(Error::invalid(
            "quorate-via: the request has returned to the same fan-out or gate; remove the loop from the definitions",
        ));
    }
    hops.push(id.as_bytes());
    let via = HeaderValue::from_bytes(&hops.join(&b","[..]));
    via.ok().filter(|_| hops.len() <= HOPS_MAX).ok_or_else(|| {
        Error::invalid(format!(
            "quorate-via: the request has passed more than {HOPS_MAX} fan-outs and gates; use fewer levels"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(given: &[(&str, &str)]) -> HeaderMap {
        let given = given.iter().map(|(name, value)| {
            let name: HeaderName = name.parse().unwrap();
            (name, HeaderValue::from_str(value).unwrap())
        });
        given.collect()
    }

    /// Headers of the connection stay here: the known ones in each spelling, and those that `Connection` names.
    #[test]
    fn headers_of_the_connection_are_not_forwarded() {
        let given = headers(&[
            ("connection", "close, X-Hop"),
            ("connection", "x-other ,"),
            ("x-hop", "1"),
            ("X-Other", "1"),
            ("transfer_encoding", "chunked"),
            ("content-length", "5"),
            ("expect", "100-continue"),
            ("upgrade", "h2c"),
            ("te", "trailers"),
            ("trailer", "x-end"),
            ("proxy", "http://evil.example"),
            ("proxy-authorization", "Basic x"),
            ("x-end", "1"),
            ("x-end", "2"),
        ]);
        let kept: Vec<_> = end_to_end(&given).map(|(name, _)| name.as_str()).collect();
        assert_eq!(kept, ["x-end", "x-end"]);
        assert!(is_reserved(&"quorate_nested".parse().unwrap()));
    }

    /// A path has one form, and no encoding of a dot segment passes.
    #[test]
    fn paths_have_one_reading() {
        let normal = |path: &str| normal_path(&path.parse().unwrap());
        for (path, want) in [
            ("/", "/"),
            ("/open/%73%65cret", "/open/secret"),
            ("/a%2fb/%7euser/..x/...", "/a%2Fb/~user/..x/..."),
            ("/%C3%BC/100%25/a;v=1", "/%C3%BC/100%25/a;v=1"),
        ] {
            assert_eq!(normal(path).unwrap(), want);
        }
        for bad in [
            "/open/../x",
            "/open/..",
            "/open/./x",
            "/open/%2e%2E/x",
            "/open/.%2e/x",
            "/open/..%2fx",
            "/open/..%5cx",
            "/open/%252e%252e/x",
            "/open/%25252e%25252e%25252fx",
            "/open/..;a=b/x",
            "/open/..%3b/x",
            "/open/..%20/x",
            "/open/..%00/x",
            "/open/%c0%ae%c0%ae/x",
            "/open/%u002e%u002e/x",
            "/open/%2",
            "/open/%+1",
        ] {
            assert!(normal(bad).is_err(), "{bad}");
        }
    }

    /// A loop ends when the request returns, and a long way ends at its limit.
    #[test]
    fn loops_are_recognized() {
        let mut given = HeaderMap::new();
        for hop in 0..HOPS_MAX {
            let via = next_via(&given, &hop.to_string()).unwrap();
            given.insert(VIA, via);
        }
        assert!(next_via(&given, "5").unwrap_err().detail.contains("loop"));
        assert!(
            next_via(&given, "99")
                .unwrap_err()
                .detail
                .contains("levels")
        );
    }
}
