//! The provider of cryptography for rustls.
//!
//! `ClientConfig::builder()` panics if no provider is installed, and rustls was compiled with both of its providers or with none. A
//! library that selects one can therefore break its application. With the feature `ring`, this crate selects ring and uses it. Without
//! that feature, it selects none, and uses the provider of the application.

use super::TlsError;
use rustls::crypto::CryptoProvider;
use std::sync::Arc;

const MISSING: &str = "TLS needs a provider of cryptography, and rustls has none; add `rustls = \"0.23\"` to the dependencies in \
    Cargo.toml, or call `CryptoProvider::install_default` first, or use the features of Quorate without the suffix -base";

/// Returns the provider for a configuration. It installs none, because the default of the process belongs to the application.
///
/// # Errors
/// The application has none.
pub fn provider() -> Result<Arc<CryptoProvider>, TlsError> {
    let selected = if cfg!(feature = "ring") {
        compiled().ring.map(Arc::new)
    } else {
        of_application()
    };
    selected.ok_or_else(|| TlsError::new(MISSING))
}

/// Ensures that the process has a default provider. Call it before kube or tonic makes a configuration. They accept no provider as an
/// argument, and would install the same one, or else panic.
#[cfg(any(feature = "kubernetes-base", feature = "otlp"))]
pub(crate) fn install_default() -> Result<(), TlsError> {
    let provider = of_application().ok_or_else(|| TlsError::new(MISSING))?;
    // This fails only if there already is a default.
    let _ = Arc::unwrap_or_clone(provider).install_default();
    Ok(())
}

/// Returns the provider that is installed, or else one that rustls was compiled with.
fn of_application() -> Option<Arc<CryptoProvider>> {
    CryptoProvider::get_default().cloned().or_else(|| {
        let Compiled { aws_lc_rs, ring } = compiled();
        aws_lc_rs.or(ring).map(Arc::new)
    })
}

/// The providers that rustls was compiled with.
struct Compiled {
    aws_lc_rs: Option<CryptoProvider>,
    ring: Option<CryptoProvider>,
}

/// No `cfg` sees the features of another crate, and rustls reports them only by a panic. But it has a module for each provider, and
/// those that exist shadow the placeholders here.
#[allow(unused, reason = "the features of rustls decide what is used")]
#[allow(
    clippy::useless_conversion,
    reason = "only the placeholders return an option"
)]
#[allow(
    deprecated,
    reason = "ring has no post-quantum algorithms, but aws-lc needs cmake to build"
)]
fn compiled() -> Compiled {
    mod absent {
        pub(super) fn default_provider() -> Option<super::CryptoProvider> {
            None
        }
    }
    use {absent as aws_lc_rs, absent as ring};
    {
        use rustls::crypto::*;
        Compiled {
            aws_lc_rs: aws_lc_rs::default_provider().into(),
            ring: ring::default_provider().into(),
        }
    }
}

#[cfg(all(test, feature = "ring"))]
mod tests {
    use super::*;

    /// The placeholders give way to a provider that exists, and stand in for one that does not.
    #[test]
    fn the_providers_of_rustls_are_detected() {
        assert!(compiled().ring.is_some());
        // deny.toml keeps it out of the workspace.
        assert!(compiled().aws_lc_rs.is_none());
    }
}
