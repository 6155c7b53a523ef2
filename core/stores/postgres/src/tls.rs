//! The TLS parameters of libpq, on rustls.

use quorate_core::files;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
    SupportedProtocolVersion,
};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Providers publish bundles with the authorities of all their regions.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// The values of `sslmode`, from the weakest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mode {
    Disable,
    Allow,
    #[default]
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

impl Mode {
    pub(crate) const NAMES: &[(&str, Self)] = &[
        ("disable", Self::Disable),
        ("allow", Self::Allow),
        ("prefer", Self::Prefer),
        ("require", Self::Require),
        ("verify-ca", Self::VerifyCa),
        ("verify-full", Self::VerifyFull),
    ];
}

/// The TLS parameters of a URL.
pub(crate) struct Tls {
    pub(crate) mode: Mode,
    /// A file, or `system`.
    pub(crate) roots: Option<PathBuf>,
    pub(crate) cert: Option<PathBuf>,
    pub(crate) key: Option<PathBuf>,
    /// Whether the handshake contains the host name (SNI).
    pub(crate) sends_name: bool,
    pub(crate) versions: Vec<&'static SupportedProtocolVersion>,
}

impl Tls {
    /// Sets the mode or its default, and checks that the other parameters fit.
    pub(crate) fn set_mode(&mut self, mode: Option<Mode>) -> Result<(), &'static str> {
        let is_system = self.roots.is_some() && self.roots_file().is_none();
        self.mode = mode
            .or(is_system.then_some(Mode::VerifyFull))
            .unwrap_or_default();
        // Anyone can get a certificate from a public authority, so only its name proves something.
        if is_system && self.mode != Mode::VerifyFull {
            Err("sslrootcert=system needs a check of the host name; use sslmode=verify-full")
        } else if self.mode == Mode::VerifyCa && self.roots.is_none() {
            Err("sslmode=verify-ca needs an authority; add sslrootcert=FILE")
        } else if self.cert.is_some() != self.key.is_some() {
            Err("a client certificate needs its key; set both sslcert and sslkey")
        } else {
            Ok(())
        }
    }

    /// Whether the certificate of the server is checked.
    pub(crate) fn verifies(&self) -> bool {
        self.mode == Mode::VerifyFull || (self.mode != Mode::Disable && self.roots.is_some())
    }

    fn roots_file(&self) -> Option<&Path> {
        self.roots
            .as_deref()
            .filter(|path| *path != Path::new("system"))
    }

    /// Reads the files. `must_bind` is whether the URL requires channel binding. The error names the parameter and the file.
    pub(crate) fn load(&self, must_bind: bool) -> Result<ClientConfig, String> {
        let provider = quorate_core::tls::provider().map_err(|error| error.to_string())?;
        let mut verifier = Verifier {
            roots: None,
            listed: Vec::new(),
            checks_name: self.mode == Mode::VerifyFull,
            must_bind,
            algorithms: provider.signature_verification_algorithms,
        };
        if let Some(path) = self.roots_file().filter(|_| self.mode != Mode::Disable) {
            verifier.listed = certificates("sslrootcert", path)?;
            let roots = verifier.roots.insert(RootCertStore::empty());
            roots.add_parsable_certificates(verifier.listed.iter().cloned());
        } else if self.mode == Mode::VerifyFull {
            verifier.roots = Some(quorate_core::tls::system_roots());
        }
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&self.versions)
            .map_err(|error| error.to_string())?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match (&self.cert, &self.key) {
            (Some(cert), Some(key)) if self.mode != Mode::Disable => builder
                .with_client_auth_cert(certificates("sslcert", cert)?, private_key(key)?)
                .map_err(|error| format!("sslcert and sslkey are unusable: {error}; use an X.509 v3 certificate and its key"))?,
            _ => builder.with_no_client_auth(),
        };
        // `sslnegotiation=direct` needs it.
        config.alpn_protocols = vec![b"postgresql".to_vec()];
        config.enable_sni = self.sends_name;
        Ok(config)
    }
}

fn read(parameter: &str, path: &Path) -> Result<String, String> {
    files::read(path, FILE_BYTES_MAX).map_err(|error| format!("{parameter}: {error}"))
}

fn certificates(parameter: &str, path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let text = read(parameter, path)?;
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let all = all.ok().filter(|all| !all.is_empty());
    all.ok_or_else(|| {
        format!(
            "{parameter}: {} contains no valid certificate; use the PEM format",
            path.display()
        )
    })
}

fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, String> {
    PrivateKeyDer::from_pem_slice(read("sslkey", path)?.as_bytes()).map_err(|_| {
        format!(
            "sslkey: {} contains no private key; use the PEM format without a passphrase",
            path.display()
        )
    })
}

/// Checks as much of the server's certificate as the mode asks for.
#[derive(Debug)]
struct Verifier {
    /// Without authorities, any certificate is accepted.
    roots: Option<RootCertStore>,
    /// The certificates in `sslrootcert`.
    listed: Vec<CertificateDer<'static>>,
    checks_name: bool,
    must_bind: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    /// Many servers have an X.509 v1 certificate, which rustls cannot parse. If nothing depends on the certificate, the proof that
    /// the server has its key is not needed either.
    fn skips_signature(&self, cert: &CertificateDer<'_>) -> bool {
        self.roots.is_none() && !self.must_bind && ParsedCertificate::try_from(cert).is_err()
    }
}

/// `openssl req -x509` marks a self-signed certificate as an authority. webpki rejects that after it has checked the dates.
fn is_authority_as_server(error: &rustls::Error) -> bool {
    matches!(error, rustls::Error::InvalidCertificate(CertificateError::Other(other))
        if matches!(other.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity)))
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        cert: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if let Some(roots) = &self.roots {
            let (parsed, all) = (ParsedCertificate::try_from(cert)?, self.algorithms.all);
            match verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, all)
            {
                Err(error) if is_authority_as_server(&error) && self.listed.contains(cert) => {}
                result => result?,
            }
            if self.checks_name {
                verify_server_name(&parsed, name)?;
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        if self.skips_signature(cert) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        verify_tls12_signature(message, cert, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        if self.skips_signature(cert) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        verify_tls13_signature(message, cert, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
