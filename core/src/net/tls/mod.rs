//! TLS for every connection that leaves a host: between replicas (`peer`), of the API listener (`listener`) and to
//! servers (`upstream`).
//!
//! TLS is provided by rustls (see `provider`). Certificates and keys are read only from files, so that no secret
//! appears in a command line, a variable or a log. The files are checked for changes when a connection is made, at most
//! once a second. A rotated certificate therefore needs no restart, and a partly written file has no effect.
//!
//! Replicas identify each other by a name in their certificates, `quorate://CLUSTER/node/N` ([`PeerName`]), never by a
//! host name, because addresses can change and identities cannot. The sender of a message must be the node that its
//! certificate names.

#[cfg(feature = "certs")]
pub mod certs;
mod files;
#[cfg(feature = "server")]
pub(crate) mod listener;
mod name;
#[cfg(feature = "replica")]
pub(crate) mod peer;
pub(crate) mod provider;
pub mod upstream;

pub use files::{CertFiles, Validity};
pub use name::PeerName;
pub use provider::provider;

/// The reason why a certificate, a key or a connection was rejected. The text contains the remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TlsError(pub(crate) String);

impl TlsError {
    fn new(reason: impl std::fmt::Display) -> Self {
        Self(reason.to_string())
    }
}

impl From<rustls::Error> for TlsError {
    fn from(error: rustls::Error) -> Self {
        Self(error.to_string())
    }
}

/// Returns the certificate authorities of the host. If it has none, as in Quorate's images, returns a built-in list of the public
/// ones.
#[cfg(feature = "system-roots")]
pub fn system_roots() -> rustls::RootCertStore {
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if roots.is_empty() {
        let public = webpki_root_certs::TLS_SERVER_ROOT_CERTS;
        roots.add_parsable_certificates(public.iter().cloned());
    }
    roots
}
