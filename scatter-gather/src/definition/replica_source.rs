//! Replicas as a definition lists them: a URL, all addresses of a DNS name, the *services* of a DNS name, which are its SRV
//! records, or the *endpoints* of a Service in Kubernetes.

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
    /// Each ready pod of the [`EndpointName`] is a replica.
    Endpoints,
}

/// `[POD.]SERVICE[.NAMESPACE.svc]`: all pods of a Service in Kubernetes, or the one with this host name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EndpointName<'a> {
    pub pod: Option<&'a str>,
    pub service: &'a str,
    pub namespace: Option<&'a str>,
}

impl<'a> EndpointName<'a> {
    pub(crate) fn parse(host: &'a str) -> Option<Self> {
        let labels = Vec::from_iter(host.split('.'));
        let is_valid = |label: &&str| {
            (1..=63).contains(&label.len())
                && label
                    .bytes()
                    .all(|it| it.is_ascii_alphanumeric() || it == b'-')
        };
        let (pod, service, namespace) = match labels[..] {
            _ if !labels.iter().all(is_valid) => return None,
            [service] => (None, service, None),
            [pod, service] => (Some(pod), service, None),
            [service, namespace, "svc"] => (None, service, Some(namespace)),
            [pod, service, namespace, "svc"] => (Some(pod), service, Some(namespace)),
            _ => return None,
        };
        Some(Self {
            pod,
            service,
            namespace,
        })
    }
}

impl ReplicaSource {
    /// Reads `http://host:port/base`, `dns+http://name:port/base`, `srv+http://_service._tcp.name/base` or
    /// `k8s+http://service:port/base`.
    ///
    /// # Errors
    /// A text of another form, or a URL that must not be called.
    pub(crate) fn parse(text: &str) -> Result<Self, UrlError> {
        let (rest, discovery) = if let Some(rest) = text.strip_prefix("dns+") {
            (rest, Discovery::Addresses)
        } else if let Some(rest) = text.strip_prefix("srv+") {
            (rest, Discovery::Services)
        } else if let Some(rest) = text.strip_prefix("k8s+") {
            (rest, Discovery::Endpoints)
        } else {
            (text, Discovery::Plain)
        };
        let url = LeafUrl::parse(rest)?;
        let authority = rest.split("://").nth(1).unwrap_or_default();
        let authority = authority.split('/').next().unwrap_or_default();
        let problem = match discovery {
            Discovery::Services if authority.contains(':') => {
                "has a port, which SRV records contain: write srv+http://_leaf._tcp.name"
            }
            Discovery::Endpoints if EndpointName::parse(url.host()).is_none() => {
                "names no Service: write SERVICE or POD.SERVICE, and add .NAMESPACE.svc for another namespace"
            }
            _ => return Ok(Self { url, discovery }),
        };
        Err(UrlError {
            url: text.chars().take(100).collect(),
            problem: problem.to_owned(),
        })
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
                "k8s+http://leaf-0.leaves.search.svc:80/x",
                Discovery::Endpoints,
            ),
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
            "k8s+http://leaves.search.svc.cluster.local",
            "k8s+http://a&b",
            "srv+dns+http://leaf",
            "dns+",
            "srv+",
        ] {
            assert!(ReplicaSource::parse(bad).is_err(), "{bad}");
        }
    }
}
