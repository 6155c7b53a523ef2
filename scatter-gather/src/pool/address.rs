//! URLs of leaves, and addresses that are never called.
//!
//! A definition may come over the API. Its author must not gain access to services that only this process can reach. The
//! addresses where clouds serve metadata and credentials are therefore rejected when a definition is read, and again for each
//! connection after its name has been resolved.

use http::uri::PathAndQuery;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

/// The longest URL in bytes.
const BYTES_MAX: usize = 2_048;

/// The names of the metadata services of clouds.
const METADATA_NAMES: &[&str] = &[
    "metadata",
    "metadata.google.internal",
    "metadata.goog",
    "instance-data",
    "instance-data.ec2.internal",
];

/// A checked URL: `http://host:port/base` or `https://…`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeafUrl {
    tls: bool,
    host: Arc<str>,
    port: u16,
    /// Empty, or a path that starts with a slash.
    path: Arc<str>,
}

/// A URL that is not allowed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{url:?} {problem}")]
pub struct UrlError {
    /// The URL without a credential, cut to 100 characters.
    pub url: String,
    /// The problem, worded as a predicate that follows the URL in the message.
    pub problem: String,
}

impl LeafUrl {
    /// Reads and checks a URL.
    pub fn parse(text: &str) -> Result<Self, UrlError> {
        let refuse = |problem: &str| {
            let shown = match text.rsplit_once('@') {
                Some((_, rest)) => format!("…@{rest}"),
                None => text.to_owned(),
            };
            Err(UrlError {
                url: shown.chars().take(100).collect(),
                problem: problem.to_owned(),
            })
        };
        if text.len() > BYTES_MAX {
            return refuse("is longer than 2048 bytes");
        }
        let (rest, tls) = match (text.strip_prefix("http://"), text.strip_prefix("https://")) {
            (Some(rest), _) => (rest, false),
            (None, Some(rest)) => (rest, true),
            (None, None) => {
                return refuse("is not an http:// or https:// URL: write http://host:port/path");
            }
        };
        let (authority, path) = match rest.find(['/', '?', '#']) {
            Some(end) => rest.split_at(end),
            None => (rest, ""),
        };
        if authority.contains('@') {
            return refuse("contains a credential: leave it out");
        }
        if path.contains(['?', '#']) {
            return refuse("has a query or a fragment: put queries into request.path");
        }
        if !path.is_empty() && path.parse::<PathAndQuery>().is_err() {
            return refuse("has characters that a path cannot have: escape them as %XX");
        }
        let Ok(parsed) = authority.parse::<http::uri::Authority>() else {
            return refuse("has no valid host: write http://host:port/path");
        };
        let after_host = authority.rsplit(']').next().unwrap_or_default();
        let port = match after_host.rsplit_once(':') {
            None => Some(if tls { 443 } else { 80 }),
            Some((_, digits)) => digits.parse::<u16>().ok().filter(|port| *port > 0),
        };
        let Some(port) = port else {
            return refuse("has no valid port: write http://host:port/path");
        };
        if parsed.host().is_empty() {
            return refuse("has no valid host: write http://host:port/path");
        }
        let host = parsed.host().trim_start_matches('[').trim_end_matches(']');
        let host = host.to_ascii_lowercase();
        if let Some(why) = refused_host(&host) {
            return refuse(why);
        }
        Ok(Self {
            tls,
            host: host.into(),
            port,
            path: path.trim_end_matches('/').into(),
        })
    }

    /// Whether it is called over TLS.
    pub fn is_secure(&self) -> bool {
        self.tls
    }

    /// Returns the name or address of the host, without brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Returns the port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the prefix of all paths. It may be empty, and never ends with a slash.
    pub fn base(&self) -> &str {
        &self.path
    }

    /// Returns the prefix as the path of a request, which is `/` if it is empty.
    pub fn path(&self) -> PathAndQuery {
        let path = if self.path.is_empty() {
            "/"
        } else {
            &self.path
        };
        // This cannot fail, because `parse` has checked the path.
        path.parse()
            .unwrap_or_else(|_| PathAndQuery::from_static("/"))
    }

    /// Returns `host:port`, with brackets if needed.
    pub fn authority(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }

    /// Returns the URL with one spelling of its host, for comparisons. `parse` has already normalized the case, the default port
    /// and the final slash.
    pub(crate) fn normalized(&self) -> Self {
        let name = self.host.trim_end_matches('.');
        let host = match name.parse::<IpAddr>() {
            Ok(address) => address.to_canonical().to_string(),
            Err(_) if name == "localhost" => Ipv4Addr::LOCALHOST.to_string(),
            Err(_) => name.to_owned(),
        };
        self.at(&host, self.port)
    }

    /// Returns the URL with another host and port.
    #[must_use]
    pub fn at(&self, host: &str, port: u16) -> Self {
        Self {
            tls: self.tls,
            host: host.into(),
            port,
            path: Arc::clone(&self.path),
        }
    }
}

impl fmt::Display for LeafUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.tls { "https" } else { "http" };
        write!(f, "{scheme}://{}{}", self.authority(), self.path)
    }
}

/// Returns the reason why a host must not be called, or `None` if it is allowed.
fn refused_host(host: &str) -> Option<&'static str> {
    let name = host.trim_end_matches('.');
    if METADATA_NAMES.contains(&name) {
        return Some("is a metadata service: name a leaf");
    }
    // Resolvers accept numeric forms of addresses that `IpAddr` does not parse, such as 0xa9fea9fe, 2852039166, 169.254.1.
    let numeric = name
        .rsplit('.')
        .next()
        .is_some_and(|last| last.bytes().all(|b| b.is_ascii_digit()) || last.starts_with("0x"));
    match name.parse::<IpAddr>() {
        Ok(address) => refused_address(address),
        Err(_) if numeric => Some("is not a valid IP address: write it as 10.0.0.1"),
        Err(_) => None,
    }
}

/// Returns the reason why an address must not be called, or `None` if it is allowed. Leaves may be on loopback and private
/// networks.
pub(super) fn refused_address(address: IpAddr) -> Option<&'static str> {
    const METADATA: &str =
        "is link-local or belongs to a metadata service: use an address of the leaf's network";
    const NO_HOST: &str = "is not the address of one host: use that of the leaf";
    match address {
        IpAddr::V4(address) => match address.octets() {
            // Link-local, Alibaba, Azure, and the protocol assignments of RFC 6890, which Oracle uses.
            [169, 254, ..] | [100, 100, 100, 200] | [168, 63, 129, 16] | [192, 0, 0, _] => {
                Some(METADATA)
            }
            [0 | 224..=239, ..] | [255, 255, 255, 255] => Some(NO_HOST),
            _ => None,
        },
        IpAddr::V6(Ipv6Addr::LOCALHOST) => None,
        IpAddr::V6(address) => match address.segments() {
            // Link-local, site-local, Amazon, and Google.
            [0xfe80..=0xfeff, ..] | [0xfd00, 0xec2, ..] | [0xfd20, 0xce, ..] => Some(METADATA),
            [0xff00..=0xffff, ..] => Some(NO_HOST),
            _ => embedded(address).and_then(|inner| refused_address(IpAddr::V4(inner))),
        },
    }
}

/// Returns the IPv4 address that is embedded in an IPv6 address, to which a gateway or the OS may send the packets.
fn embedded(address: Ipv6Addr) -> Option<Ipv4Addr> {
    let (high, low) = match address.segments() {
        // IPv4-compatible and IPv4-mapped (RFC 4291), IPv4-translated (RFC 2765), NAT64 (RFC 6052 and 8215), ISATAP
        // (RFC 5214).
        [0, 0, 0, 0, 0, 0 | 0xffff, high, low]
        | [0, 0, 0, 0, 0xffff, 0, high, low]
        | [0x64, 0xff9b, _, _, _, _, high, low]
        | [_, _, _, _, _, 0x5efe, high, low] => (high, low),
        // 6to4 (RFC 3056).
        [0x2002, high, low, ..] => (high, low),
        // Teredo (RFC 4380).
        [0x2001, 0, _, _, _, _, high, low] => (!high, !low),
        _ => return None,
    };
    Some(Ipv4Addr::from(u32::from(high) << 16 | u32::from(low)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// URLs are printed as they were read.
    #[test]
    fn urls_of_leaves() {
        for (text, want) in [
            ("http://127.0.0.1:8080", "http://127.0.0.1:8080"),
            (
                "http://leaf-0.leaf:80/search/",
                "http://leaf-0.leaf:80/search",
            ),
            ("http://Leaf", "http://leaf:80"),
            ("http://[::1]:9/x", "http://[::1]:9/x"),
            (
                "http://[64:ff9b::10.1.2.3]",
                "http://[64:ff9b::10.1.2.3]:80",
            ),
            ("http://10.1.2.3:1", "http://10.1.2.3:1"),
            ("https://leaf/x", "https://leaf:443/x"),
            ("https://leaf:8443", "https://leaf:8443"),
        ] {
            assert_eq!(LeafUrl::parse(text).unwrap().to_string(), want);
        }
    }

    /// Addresses that must not be called are rejected in every notation, and errors contain no credentials.
    #[test]
    fn refused_urls() {
        for bad in [
            "",
            "leaf:80",
            "https://",
            "https://169.254.169.254/",
            "ftp://leaf/",
            "http://",
            "http://:80",
            "http://leaf:0",
            "http://leaf:99999",
            "http://user:hunter2@leaf/",
            "http://leaf/?q=1",
            "http://leaf/#x",
            "http://169.254.169.254/latest",
            "http://[fe80::1]/",
            "http://[::ffff:169.254.169.254]/",
            "http://[fd00:ec2::254]/",
            "http://[64:ff9b::a9fe:a9fe]/",
            "http://[64:ff9b:1::a9fe:a9fe]/",
            "http://[::169.254.169.254]/",
            "http://[::ffff:0:a9fe:a9fe]/",
            "http://[2002:a9fe:a9fe::1]/",
            "http://[2001::5601:5601]/",
            "http://[2001:db8::5efe:a9fe:a9fe]/",
            "http://[fec0::1]/",
            "http://[fd00:ec2::23]/",
            "http://[fd20:ce::254]/",
            "http://168.63.129.16/",
            "http://192.0.0.192/",
            "http://[::ffff:192.0.0.192]/",
            "http://0.0.0.1/",
            "http://metadata.google.internal/",
            "http://METADATA/",
            "http://metadata.google.internal./",
            "http://100.100.100.200/",
            "http://0.0.0.0:80",
            "http://[::]:80",
            "http://224.0.0.1/",
            "http://255.255.255.255/",
            "http://2852039166/",
            "http://0xa9fea9fe/",
            "http://169.254.43518/",
            "http://leaf/a b",
        ] {
            let error = LeafUrl::parse(bad).unwrap_err().to_string();
            assert!(!error.contains("hunter2"), "{error}");
        }
    }
}
