//! The settings that name certificates, which depend on each other.

use super::Settings;
use crate::tls::CertFiles;

impl Settings {
    /// Returns the problems of the certificate settings as a whole.
    pub(super) fn tls_problems(&self) -> Vec<String> {
        let peer = [&self.peer_tls_cert, &self.peer_tls_key, &self.peer_tls_ca];
        let peer = peer.into_iter().flatten().count();
        let uses_https = self.servers.0.iter().any(|url| url.starts_with("https://"));
        let rules = [
            (
                peer != 0 && peer != 3,
                "TLS between replicas needs all of QUORATE_PEER_TLS_CERT, QUORATE_PEER_TLS_KEY and QUORATE_PEER_TLS_CA",
            ),
            (
                self.tls_cert.is_some() != self.tls_key.is_some(),
                "a certificate needs its private key; set both QUORATE_TLS_CERT and QUORATE_TLS_KEY, or neither",
            ),
            (
                self.tls_ca.is_some() && self.tls_cert.is_none(),
                "QUORATE_TLS_CA requires client certificates, which need TLS; set QUORATE_TLS_CERT and QUORATE_TLS_KEY",
            ),
            (
                self.servers_cert.is_some() != self.servers_key.is_some(),
                "a certificate needs its private key; set both QUORATE_SERVERS_CERT and QUORATE_SERVERS_KEY, or neither",
            ),
            (
                self.servers_cert.is_some()
                    && self.servers_ca.is_none()
                    && self.release().is_none(),
                "QUORATE_SERVERS_CERT is presented only to verified servers; set QUORATE_SERVERS_CA",
            ),
            (
                uses_https && self.servers_ca.is_none(),
                "servers contains an https:// address; set QUORATE_SERVERS_CA (--servers-ca) to the certificate authority \
                 of the servers",
            ),
        ];
        let broken = rules.into_iter().filter(|(is_broken, _)| *is_broken);
        broken.map(|(_, problem)| problem.to_owned()).collect()
    }

    /// Whether the API listener checks the header `Authorization`, because it has a token file or a roles file.
    pub fn requires_credentials(&self) -> bool {
        self.token_file.is_some() || self.roles_file.is_some()
    }

    /// Returns the certificates for connections between replicas, if they are set.
    pub fn peer_tls(&self) -> Option<CertFiles> {
        Some(CertFiles {
            own: self.peer_tls_cert.clone().zip(self.peer_tls_key.clone()),
            ca: Some(self.peer_tls_ca.clone()?),
            ca_pem: None,
        })
    }

    /// Returns the certificates of the API listener, if they are set.
    pub fn listener_tls(&self) -> Option<CertFiles> {
        Some(CertFiles {
            own: Some((self.tls_cert.clone()?, self.tls_key.clone()?)),
            ca: self.tls_ca.clone(),
            ca_pem: None,
        })
    }

    /// Returns the certificates for connections to servers, if they are set.
    pub fn servers_tls(&self) -> Option<CertFiles> {
        let ca_pem = self.tunnel.as_ref().and_then(|it| it.ca.clone());
        (self.servers_ca.is_some() || ca_pem.is_some()).then(|| CertFiles {
            own: self.servers_cert.clone().zip(self.servers_key.clone()),
            ca: self.servers_ca.clone(),
            ca_pem,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::{FlagValues, Pattern};
    use super::*;
    use std::path::PathBuf;

    fn load(variables: &[(&str, &str)]) -> Result<Settings, String> {
        Settings::load_from(Pattern::WorkQueue, &FlagValues::new(), variables)
            .map_err(|problems| problems.join("\n"))
    }

    /// An incomplete set is rejected with the name of the missing setting. It never disables TLS.
    #[test]
    fn an_incomplete_set_is_rejected() {
        let cases: [(&[(&str, &str)], &str); 6] = [
            (&[("QUORATE_PEER_TLS_CERT", "/c")], "QUORATE_PEER_TLS_KEY"),
            (
                &[
                    ("QUORATE_PEER_TLS_CERT", "/c"),
                    ("QUORATE_PEER_TLS_KEY", "/k"),
                ],
                "QUORATE_PEER_TLS_CA",
            ),
            (&[("QUORATE_TLS_KEY", "/k")], "QUORATE_TLS_CERT"),
            (&[("QUORATE_TLS_CA", "/a")], "QUORATE_TLS_CERT"),
            (
                &[
                    ("QUORATE_SERVERS_CERT", "/c"),
                    ("QUORATE_SERVERS_KEY", "/k"),
                ],
                "QUORATE_SERVERS_CA",
            ),
            (&[("QUORATE_SERVERS", "https://a:1")], "QUORATE_SERVERS_CA"),
        ];
        for (variables, missing) in cases {
            let refusal = load(variables).unwrap_err();
            assert!(refusal.contains(missing), "{variables:?}: {refusal}");
        }
        let settings = load(&[
            ("QUORATE_PEER_TLS_CERT", "/c"),
            ("QUORATE_PEER_TLS_KEY", "/k"),
            ("QUORATE_PEER_TLS_CA", "/a"),
            ("QUORATE_SERVERS", "https://a:1"),
            ("QUORATE_SERVERS_CA", "/s"),
        ])
        .unwrap();
        assert_eq!(
            settings.peer_tls().unwrap().own,
            Some((PathBuf::from("/c"), PathBuf::from("/k")))
        );
        assert_eq!(settings.listener_tls(), None);
        assert_eq!(settings.servers_tls().unwrap().own, None);
    }
}
