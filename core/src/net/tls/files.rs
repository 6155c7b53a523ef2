//! Certificates and keys in PEM files, and the rustls configurations that use them.

use super::{TlsError, provider};
use crate::files::{self, Reloaded};
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The limit on the size of a file, which allows several hundred certificates.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// A certificate expires soon if the time that is left is less than both this time and a quarter of its validity.
const EXPIRES_SOON: Duration = Duration::from_secs(14 * 24 * 60 * 60);

/// The PEM files for one kind of connection. They are reloaded on change. The default value names no file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CertFiles {
    /// The certificate of this process, followed by the intermediate certificates, and its private key. Only clients of
    /// servers that require no certificate can omit them.
    pub own: Option<(PathBuf, PathBuf)>,
    /// The certificate authorities that must have signed the certificate of the other side. A listener without them
    /// accepts clients without a certificate.
    pub ca: Option<PathBuf>,
    /// Further authorities of servers, which are in no file.
    pub(crate) ca_pem: Option<String>,
}

impl CertFiles {
    /// Sets the file with the certificate authorities.
    #[must_use]
    pub fn with_ca(mut self, ca: impl Into<PathBuf>) -> Self {
        self.ca = Some(ca.into());
        self
    }

    /// Sets the files with the certificate of this process and its private key.
    #[must_use]
    pub fn with_own(mut self, cert: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.own = Some((cert.into(), key.into()));
        self
    }

    /// Returns the files that are set, in the order certificate, key, authorities.
    pub(crate) fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        let own = self.own.iter().flat_map(|(cert, key)| [cert, key]);
        own.chain(&self.ca)
    }

    /// Loads a value from these files now and after each change.
    pub(super) fn reloaded<T>(
        &self,
        load: impl Fn(&Self) -> Result<T, TlsError> + Send + Sync + 'static,
    ) -> Result<Reloaded<T>, TlsError> {
        let paths: Vec<PathBuf> = self.paths().cloned().collect();
        let files = self.clone();
        Reloaded::open(paths.clone(), move || {
            let loaded = load(&files).map_err(|error| {
                TlsError(format!(
                    "the certificates {paths:?} cannot be used: {error}"
                ))
            })?;
            if let Some((_, key)) = &files.own {
                files::warn_if_public(key);
            }
            for (file, validity) in files.validities()? {
                let file = file.display().to_string();
                if let Some(problem) = validity.warning(UnixTime::now().as_secs()) {
                    tracing::warn!(
                        file,
                        "the certificate {problem}; replace the file, which needs no restart"
                    );
                }
                metrics::gauge!("quorate_certificate_expiry_timestamp_seconds", "file" => file)
                    .set(validity.not_after_s as f64);
            }
            Ok(loaded)
        })
    }

    /// Checks that the files can be read, and that the key belongs to the certificate.
    #[cfg(feature = "replica")]
    pub(crate) fn check(&self) -> Result<(), TlsError> {
        self.client(rustls::DEFAULT_VERSIONS, None).map(drop)
    }

    /// Returns the validity of each file of certificates. A chain expires as soon as one of its certificates does. A set of
    /// authorities expires only when all of them have.
    pub(crate) fn validities(&self) -> Result<Vec<(&Path, Validity)>, TlsError> {
        let mut found = Vec::new();
        if let Some((file, _)) = &self.own {
            let first = certificates(file)?
                .iter()
                .filter_map(Validity::of)
                .min_by_key(|it| it.not_after_s);
            found.extend(first.map(|validity| (file.as_path(), validity)));
        }
        if let Some(file) = &self.ca {
            let last = certificates(file)?
                .iter()
                .filter_map(Validity::of)
                .max_by_key(|it| it.not_after_s);
            found.extend(last.map(|validity| (file.as_path(), validity)));
        }
        Ok(found)
    }

    /// Returns the certificate of this process, followed by the intermediate certificates.
    pub(super) fn chain(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let own = self.own.as_ref();
        own.map_or(Ok(Vec::new()), |(cert, _)| certificates(cert))
    }

    fn key(&self) -> Result<PrivateKeyDer<'static>, TlsError> {
        let (_, key) = self
            .own
            .as_ref()
            .ok_or_else(|| TlsError::new("a certificate and its private key are required"))?;
        let text = read_pem(key)?;
        // The parser's error contains no part of the text.
        PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| {
            TlsError(format!(
                "{} contains no private key in PEM form: {error}",
                key.display()
            ))
        })
    }

    /// Returns the certificate authorities.
    pub(super) fn roots(&self) -> Result<Arc<RootCertStore>, TlsError> {
        let mut roots = RootCertStore::empty();
        if let Some(ca) = &self.ca {
            for certificate in certificates(ca)? {
                roots.add(certificate)?;
            }
        }
        if let Some(pem) = &self.ca_pem {
            for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
                roots.add(certificate.map_err(TlsError::new)?)?;
            }
        }
        Ok(Arc::new(roots))
    }

    /// Returns the configuration of a listener. `protocols` are accepted in this order (ALPN).
    #[cfg(any(feature = "replica", feature = "server"))]
    pub(super) fn server(
        &self,
        versions: &[&'static SupportedProtocolVersion],
        protocols: &[&[u8]],
    ) -> Result<rustls::ServerConfig, TlsError> {
        use rustls::server::{NoServerSessionStorage, ServerConfig, WebPkiClientVerifier};

        let builder =
            ServerConfig::builder_with_provider(provider()?).with_protocol_versions(versions)?;
        let builder = match &self.ca {
            None => builder.with_no_client_auth(),
            Some(_) => builder.with_client_cert_verifier(
                WebPkiClientVerifier::builder_with_provider(self.roots()?, provider()?)
                    .build()
                    .map_err(TlsError::new)?,
            ),
        };
        let mut config = builder.with_single_cert(self.chain()?, self.key()?)?;
        config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
        // A resumed session skips the certificate checks and would ignore a rotation.
        config.send_tls13_tickets = 0;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        Ok(config)
    }

    /// Returns the configuration of connections to servers. Without a `verifier`, the certificate of a server must be
    /// valid for its host name.
    pub(super) fn client(
        &self,
        versions: &[&'static SupportedProtocolVersion],
        verifier: Option<Arc<dyn ServerCertVerifier>>,
    ) -> Result<ClientConfig, TlsError> {
        let builder =
            ClientConfig::builder_with_provider(provider()?).with_protocol_versions(versions)?;
        let builder = match verifier {
            None => builder.with_root_certificates(self.roots()?),
            Some(verifier) => builder
                .dangerous()
                .with_custom_certificate_verifier(verifier),
        };
        let mut config = match &self.own {
            None => builder.with_no_client_auth(),
            Some(_) => builder.with_client_auth_cert(self.chain()?, self.key()?)?,
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(config)
    }

    /// Returns the authorities and the configuration of HTTP/1.1 connections to another product. Without `ca`, these are the
    /// [authorities of the host](super::system_roots).
    #[cfg(feature = "otlp")]
    pub(crate) fn public_client(&self) -> Result<(Arc<RootCertStore>, ClientConfig), TlsError> {
        let roots = match self.ca {
            Some(_) => self.roots()?,
            None => Arc::new(super::system_roots()),
        };
        let verifier = rustls::client::WebPkiServerVerifier::builder_with_provider(
            Arc::clone(&roots),
            provider()?,
        );
        let verifier = verifier.build().map_err(TlsError::new)?;
        let mut config = self.client(rustls::DEFAULT_VERSIONS, Some(verifier))?;
        config.alpn_protocols.clear();
        Ok((roots, config))
    }
}

/// The dates of a certificate in seconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// The start of its validity.
    pub not_before_s: u64,
    /// The end of its validity.
    pub not_after_s: u64,
}

impl Validity {
    /// Reads the dates, which `webpki` returns only in its errors.
    pub(super) fn of(cert: &CertificateDer<'_>) -> Option<Self> {
        let cert = webpki::EndEntityCert::try_from(cert).ok()?;
        let check = |time| {
            let usage = webpki::KeyUsage::server_auth();
            // The dates are checked before any signature, so this needs no algorithms.
            let checked = cert.verify_for_usage(&[], &[], &[], time, usage, None, None);
            checked.err()
        };
        let always = UnixTime::since_unix_epoch(Duration::ZERO);
        let never = UnixTime::since_unix_epoch(Duration::from_secs(u64::MAX));
        match (check(always)?, check(never)?) {
            (
                webpki::Error::CertNotValidYet { not_before, .. },
                webpki::Error::CertExpired { not_after, .. },
            ) => Some(Self {
                not_before_s: not_before.as_secs(),
                not_after_s: not_after.as_secs(),
            }),
            _ => None,
        }
    }

    /// Returns a warning if the certificate has expired at the time `now_s`, or expires soon after it.
    pub fn warning(self, now_s: u64) -> Option<String> {
        let length = self.not_after_s.saturating_sub(self.not_before_s);
        match self.not_after_s.saturating_sub(now_s) {
            0 => Some("has expired".to_owned()),
            left if left < EXPIRES_SOON.as_secs().min(length / 4) => Some(match left / 3600 {
                0 | 1 => format!("expires in {} min", left.div_ceil(60)),
                hours => format!("expires in {hours} hours"),
            }),
            _ => None,
        }
    }
}

/// Reads a file. If it is no text, the error names the likely cause.
fn read_pem(path: &Path) -> Result<String, TlsError> {
    files::read(path, FILE_BYTES_MAX).map_err(|problem| match std::fs::File::open(path) {
        Ok(_) => TlsError(format!("{problem}; it must be PEM, not DER or PKCS #12")),
        Err(_) => TlsError(problem),
    })
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let text = read_pem(path)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    match found {
        Ok(found) if !found.is_empty() => Ok(found),
        Ok(_) => Err(TlsError(format!(
            "{} contains no certificate; write it in PEM form, which begins with -----BEGIN CERTIFICATE-----",
            path.display()
        ))),
        Err(error) => Err(TlsError(format!("{} is not PEM: {error}", path.display()))),
    }
}

#[cfg(all(test, feature = "certs"))]
mod tests {
    use super::*;
    use crate::tls::certs::CertificateAuthority;
    use crate::types::{Name, NodeId};

    #[test]
    fn the_error_for_a_certificate_in_der_asks_for_pem() {
        let authority = CertificateAuthority::create(&Name::new("c").unwrap()).unwrap();
        let der = CertificateDer::from_pem_slice(authority.issued().cert.as_bytes()).unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), der).unwrap();
        let error = certificates(file.path()).unwrap_err().to_string();
        assert!(error.contains("must be PEM, not DER"), "{error}");
    }

    /// The warning comes before the certificate expires, and not for a new one, however short its validity is.
    #[test]
    fn an_expiring_certificate_is_recognized() {
        let authority = CertificateAuthority::create(&Name::new("c").unwrap()).unwrap();
        const DAY_S: u64 = 24 * 60 * 60;
        let of = |pem: &str| {
            Validity::of(&CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()).unwrap()
        };
        for (days, ahead_s) in [(1, DAY_S / 4), (365, 14 * DAY_S)] {
            let validity = of(&authority.peer(NodeId(1), days).unwrap().cert);
            let before_end = |seconds| validity.warning(validity.not_after_s - seconds);
            assert_eq!(validity.warning(UnixTime::now().as_secs()), None);
            assert_eq!(before_end(ahead_s + 7_200), None);
            assert!(before_end(ahead_s - 1).unwrap().starts_with("expires in "));
            assert_eq!(before_end(7_200).unwrap(), "expires in 2 hours");
            assert_eq!(before_end(90).unwrap(), "expires in 2 min");
            assert_eq!(before_end(0).unwrap(), "has expired");
        }
        assert!(of(&authority.issued().cert).not_after_s > UnixTime::now().as_secs() + 365 * DAY_S);
    }
}
