//! Replicas as a definition lists them: a URL, all addresses of a DNS name, or the *services* of a DNS name, which are its SRV
//! records.

use crate::pool::{LeafUrl, UrlError};

/// A replica, or a name that stands for several.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ReplicaSource {
    /// The URL. For services, the host is the name and the port has no meaning.
    pub url: LeafUrl,
    /// How the replicas are found.
    pub discovery: Discovery,
}

/// How replicas are found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Discovery {
    /// The URL is one replica.
    Plain,
    /// Each address of the name is a replica.
    Addresses,
    /// Each service of the name is a replica.
    Services,
}

impl ReplicaSource {
    /// Reads `http://host:port/base`, `dns+http://name:port/base` or `srv+http://_service._tcp.name/base`.
    ///
    /// # Errors
    /// A text of another form, or a URL that must not be called.
    pub(crate) fn parse(text: &str) -> Result<Self, UrlError> {
        let (rest, discovery) = if let Some(rest) = text.strip_prefix("dns+") {
            (rest, Discovery::Addresses)
        } else if let Some(rest) = text.strip_prefix("srv+") {
            (rest, Discovery::Services)
        } else {
            (text, Discovery::Plain)
        };
        let url = LeafUrl::parse(rest)?;
        let authority = rest.split("://").nth(1).unwrap_or_default();
        let authority = authority.split('/').next().unwrap_or_default();
        if discovery == Discovery::Services && authority.contains(':') {
            return Err(UrlError {
                url: text.chars().take(100).collect(),
                problem: "has a port, which SRV records contain: write srv+http://_leaf._tcp.name"
                    .to_owned(),
            });
        }
        Ok(Self { url, discovery })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each kind is read, and a port is rejected for services.
    #[test]
    fn sources_are_read() {
        for (text, discovery) in [
            ("http://leaf:80/x", Discovery::Plain),
            ("dns+http://leaf:80/x", Discovery::Addresses),
            (
                "srv+http://_leaf._tcp.search.example/x",
                Discovery::Services,
            ),
        ] {
            let source = ReplicaSource::parse(text).unwrap();
            assert_eq!((source.discovery, source.url.base()), (discovery, "/x"));
        }
        for bad in [
            "srv+http://_leaf._tcp.x:80",
            "mx+http://leaf",
            "srv+dns+http://leaf",
            "dns+",
            "srv+",
        ] {
            assert!(ReplicaSource::parse(bad).is_err(), "{bad}");
        }
    }
}
