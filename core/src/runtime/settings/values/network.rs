//! Addresses and host names.

use super::Value;
use crate::text::list_items;
use std::net::{SocketAddr, ToSocketAddrs};

/// `host:port`, where the host is a name or an IP address. IPv6 addresses are written in brackets.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    host: String,
    port: u16,
}

impl Address {
    /// Returns the host without brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Returns the port. With 0 the system chooses one.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Resolves the host and returns its first address. Blocks.
    pub fn resolve(&self) -> std::io::Result<SocketAddr> {
        let mut addresses = (self.host.as_str(), self.port).to_socket_addrs()?;
        addresses.next().ok_or_else(|| {
            std::io::Error::new(std::io::ErrorKind::NotFound, "the name has no address")
        })
    }
}

impl Value for Address {
    fn parse(text: &str) -> Result<Self, String> {
        let invalid = || format!("{text:?} is not host:port (IPv6 in brackets: [::1]:7072)");
        let (host, port) = text.rsplit_once(':').ok_or_else(invalid)?;
        let port = port.parse().map_err(|_| invalid())?;
        let bare = match host.strip_prefix('[') {
            Some(rest) => {
                let inner = rest.strip_suffix(']').ok_or_else(invalid)?;
                inner.parse::<std::net::Ipv6Addr>().map_err(|_| invalid())?;
                inner
            }
            None => host,
        };
        let named = bare == host;
        let plausible = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
        if bare.is_empty() || bare.len() > 253 || (named && !bare.chars().all(plausible)) {
            return Err(invalid());
        }
        Ok(Self {
            host: bare.to_owned(),
            port,
        })
    }
}

impl std::fmt::Display for Address {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// The host names that are allowed in `Host` headers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AllowedHosts(pub Vec<String>);

impl Value for AllowedHosts {
    fn parse(text: &str) -> Result<Self, String> {
        let mut hosts = Vec::new();
        for item in list_items(text) {
            if item.contains(['/', '*', '@', ' ']) || Address::parse(item).is_ok() {
                return Err(format!(
                    "{item:?} is not a host name; write names without port, scheme or wildcard, \
                     separated by commas"
                ));
            }
            hosts.push(item.trim_matches(['[', ']']).to_ascii_lowercase());
        }
        if hosts.is_empty() {
            return Err("the list of hosts is empty".into());
        }
        Ok(Self(hosts))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_and_written_alike() {
        for text in [
            "127.0.0.1:7072",
            "[::1]:7072",
            "queue-0.queue:7272",
            "localhost:0",
        ] {
            assert_eq!(Address::parse(text).unwrap().to_string(), text);
        }
        for bad in [
            "",
            ":7072",
            "host",
            "host:",
            "host:99999",
            "::1:7072",
            "[x]:1",
            "http://h:1",
            "a b:1",
        ] {
            assert!(Address::parse(bad).is_err(), "{bad}");
        }
    }

    proptest::proptest! {
        #[test]
        fn what_is_taken_for_an_address_reads_back_as_itself(text in ".{0,40}") {
            // No text causes a panic, and a displayed address has the same meaning as the original.
            if let Ok(address) = Address::parse(&text) {
                proptest::prop_assert_eq!(Address::parse(&address.to_string()), Ok(address));
            }
            let _ = AllowedHosts::parse(&text);
        }
    }
}
