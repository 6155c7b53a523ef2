//! `kubernetes://NAMESPACE/RELEASE` as the value of `servers`. The command line opens a tunnel to that release, and then replaces
//! the value with the address of the tunnel.

use super::Settings;
use http::HeaderValue;
use std::fmt;

/// The limit of Kubernetes on the length of a namespace and of a label.
const NAME_BYTES_MAX: usize = 63;

/// A release of the Helm chart. Both names are DNS labels (RFC 1123), so no program mistakes them for options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Release {
    /// The namespace of its objects.
    pub namespace: String,
    /// The name with which it was installed.
    pub name: String,
}

impl Release {
    pub(super) const SCHEME: &str = "kubernetes://";

    pub(super) fn parse(url: &str) -> Option<Self> {
        let is_label = |name: &str| {
            (1..=NAME_BYTES_MAX).contains(&name.len())
                && name.trim_matches('-') == name
                && name
                    .bytes()
                    .all(|it| matches!(it, b'a'..=b'z' | b'0'..=b'9' | b'-'))
        };
        let path = url.trim().strip_prefix(Self::SCHEME)?;
        let (namespace, name) = path.trim_end_matches('/').split_once('/')?;
        (is_label(namespace) && is_label(name)).then(|| Self {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        })
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}/{}", Self::SCHEME, self.namespace, self.name)
    }
}

/// An open tunnel. Its credentials exist only in memory, and are absent if the settings name files for them.
#[derive(Clone, Debug)]
pub struct Tunnel {
    /// The release to which it leads.
    pub release: Release,
    /// Its address on this host.
    pub url: String,
    /// The certificate authorities in PEM form.
    pub ca: Option<String>,
    /// The header `Authorization`, marked as sensitive.
    pub authorization: Option<HeaderValue>,
}

impl Settings {
    /// Returns the release that `servers` names, until a tunnel replaces it.
    pub fn release(&self) -> Option<Release> {
        Release::parse(self.servers.0.first()?)
    }

    /// Whether these settings lead through a tunnel.
    pub fn has_tunnel(&self) -> bool {
        self.tunnel.is_some()
    }

    /// Returns one of `servers` as messages name it. The address of a tunnel is useless to a reader, so its release replaces it.
    pub fn server_name(&self, server: &str) -> String {
        match &self.tunnel {
            Some(tunnel) if tunnel.url == server => tunnel.release.to_string(),
            _ => server.to_owned(),
        }
    }

    /// Makes all clients with these settings connect through a tunnel.
    pub fn use_tunnel(&mut self, tunnel: Tunnel) {
        self.servers.0 = vec![tunnel.url.clone()];
        self.tunnel = Some(Box::new(tunnel));
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Endpoints, JoinAddresses, Value as _};

    #[test]
    fn a_release_has_two_plain_names_and_stands_alone() {
        let parsed = Endpoints::parse("kubernetes://1234/q-1/").unwrap();
        assert_eq!(parsed.0, ["kubernetes://1234/q-1"]);
        for bad in ["", "a", "/b", "a/b/c", "-a/b", "a/--b", "A/b", "a/b,c:1"] {
            let error = Endpoints::parse(&format!("kubernetes://{bad}")).unwrap_err();
            assert!(error.contains("NAMESPACE/RELEASE"), "{error}");
        }
        assert!(JoinAddresses::parse("kubernetes://a/b").is_err());
    }
}
