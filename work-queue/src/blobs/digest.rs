//! The size and the SHA-256 by which content is verified.

use super::BlobError;
use crate::machine::Blob;
use quorate_core::text::hex;
#[cfg(not(feature = "client"))]
use sha2::Digest as _;

/// Only TLS brings ring, which has assembly code for processors without instructions for SHA.
#[cfg(feature = "client")]
type Sha256 = ring::digest::Context;
#[cfg(not(feature = "client"))]
type Sha256 = sha2::Sha256;

/// The size and the hash of the content so far.
pub struct Digest {
    hash: Sha256,
    bytes: u64,
}

impl Default for Digest {
    fn default() -> Self {
        #[cfg(feature = "client")]
        let hash = Sha256::new(&ring::digest::SHA256);
        #[cfg(not(feature = "client"))]
        let hash = Sha256::new();
        Self { hash, bytes: 0 }
    }
}

impl Digest {
    #[doc(hidden)]
    pub fn update(&mut self, bytes: &[u8]) {
        self.hash.update(bytes);
        self.bytes += bytes.len() as u64;
    }

    /// Returns the hash in hexadecimal digits.
    #[doc(hidden)]
    pub fn sha256(&self) -> String {
        #[cfg(feature = "client")]
        let hash = self.hash.clone().finish();
        #[cfg(not(feature = "client"))]
        let hash = self.hash.clone().finalize();
        hex(hash.as_ref())
    }

    /// Returns the reference to the content.
    pub(super) fn blob(&self, uri: &str) -> Blob {
        Blob {
            uri: uri.into(),
            sha256: self.sha256().into(),
            size: self.bytes,
        }
    }

    /// Fails unless the content matches `expected`. References from users may omit size and hash.
    pub(super) fn check(&self, expected: &Blob) -> Result<(), BlobError> {
        let found = self.blob(&expected.uri);
        let damaged = |found: String, expected_text: String| BlobError::Damaged {
            uri: expected.uri.to_string(),
            found,
            expected: expected_text,
        };
        if expected.size != 0 && expected.size != found.size {
            let size = format!("{} bytes", found.size);
            return Err(damaged(size, expected.size.to_string()));
        }
        if !expected.sha256.is_empty() && expected.sha256 != found.sha256 {
            let hash = format!("SHA-256 {}", found.sha256);
            return Err(damaged(hash, expected.sha256.to_string()));
        }
        Ok(())
    }
}
