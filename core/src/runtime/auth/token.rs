//! Bearer tokens that a listener accepts. They are compared in constant time and never logged. Only their digests are kept
//! in memory.

use crate::files::Reloaded;
use crate::runtime::exit::Failure;
use crate::text::hex;
use crate::token::read;
use crate::types::Principal;
use sha2::{Digest as _, Sha256};
use std::path::Path;

/// A shorter token does not contain the 256 random bits that it should have.
const TOKEN_CHARS_RECOMMENDED: usize = 32;

struct Token {
    digest: [u8; 32],
    principal: Principal,
}

/// The tokens that are currently valid.
#[derive(Debug)]
pub(in crate::runtime) struct Tokens(Reloaded<Vec<Token>>);

impl Tokens {
    /// Reads the file.
    ///
    /// # Errors
    /// The file cannot be read or contains no valid token.
    pub(in crate::runtime) fn open(path: &Path) -> Result<Self, Failure> {
        let file = path.to_owned();
        let tokens = Reloaded::open(vec![file.clone()], move || read(&file, token));
        tokens
            .map(Self)
            .map_err(|error| Failure::config(format!("token_file: {error}")))
    }

    /// Whether the token of this principal is still valid.
    pub(in crate::runtime) fn contains(&self, principal: &Principal) -> bool {
        let tokens = self.0.get();
        tokens.iter().any(|token| token.principal == *principal)
    }

    /// Returns the principal of a valid token. Compares each digest in full, so that the time taken reveals nothing about
    /// the valid tokens.
    pub(in crate::runtime) fn principal(&self, presented: &[u8]) -> Option<Principal> {
        let digest: [u8; 32] = Sha256::digest(presented).into();
        let mut found = None;
        for token in self.0.get().iter() {
            if equal(&token.digest, &digest) {
                found = Some(token.principal.clone());
            }
        }
        found
    }
}

fn equal(a: &[u8; 32], b: &[u8; 32]) -> bool {
    let difference = a.iter().zip(b).fold(0, |all, (a, b)| all | (a ^ b));
    std::hint::black_box(difference) == 0
}

fn token(line: &str) -> Token {
    let digest: [u8; 32] = Sha256::digest(line.as_bytes()).into();
    let name = format!("token:{}", hex(&digest[..4]));
    if line.len() < TOKEN_CHARS_RECOMMENDED {
        tracing::warn!(
            principal = name,
            "the token has fewer than {TOKEN_CHARS_RECOMMENDED} characters and may be guessed; create one with `openssl rand -hex 32`"
        );
    }
    Token {
        digest,
        principal: Principal(name.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt as _;
    use std::time::{Duration, Instant};

    /// Checks the file as if this much time had passed.
    fn reload_after(seconds: u64, tokens: &Tokens) {
        tokens
            .0
            .get_at(Instant::now() + Duration::from_secs(seconds));
    }

    const ONE: &str = "0123456789abcdef0123456789abcdef";
    const TWO: &str = "fedcba9876543210fedcba9876543210";

    #[test]
    fn two_tokens_are_valid_while_they_are_rotated() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), ONE).unwrap();
        let tokens = Tokens::open(file.path()).unwrap();
        let first = tokens.principal(ONE.as_bytes()).unwrap();
        assert!(first.0.starts_with("token:") && first.0.len() == 14);
        assert_eq!(tokens.principal(TWO.as_bytes()), None);

        std::fs::write(file.path(), format!("{ONE}\n{TWO}\n")).unwrap();
        reload_after(10, &tokens);
        assert_eq!(tokens.principal(ONE.as_bytes()), Some(first.clone()));
        assert_ne!(tokens.principal(TWO.as_bytes()), Some(first));

        std::fs::write(file.path(), TWO).unwrap();
        reload_after(20, &tokens);
        assert_eq!(tokens.principal(ONE.as_bytes()), None);
        assert!(tokens.principal(TWO.as_bytes()).is_some());
    }

    #[test]
    fn an_invalid_file_prevents_the_start_but_does_not_revoke_valid_tokens() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for bad in ["", "\n\n", "a\nb\nc", "two words", "ümlaut"] {
            std::fs::write(file.path(), bad).unwrap();
            assert!(Tokens::open(file.path()).is_err(), "{bad:?}");
        }
        std::fs::write(file.path(), ONE).unwrap();
        let tokens = Tokens::open(file.path()).unwrap();
        std::fs::write(file.path(), "").unwrap();
        reload_after(10, &tokens);
        assert!(tokens.principal(ONE.as_bytes()).is_some());
    }

    #[test]
    fn a_public_file_and_an_unusable_one_are_logged_once() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt()
            .with_writer(std::sync::Mutex::new(log.reopen().unwrap()))
            .finish();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), ONE).unwrap();
        std::fs::set_permissions(file.path(), Permissions::from_mode(0o644)).unwrap();
        // With only one subscriber, tracing disables the events that the thread of another test reaches first.
        let _second = tracing::Dispatch::new(tracing_subscriber::registry());
        tracing::subscriber::with_default(subscriber, || {
            let tokens = Tokens::open(file.path()).unwrap();
            std::fs::write(file.path(), TWO).unwrap();
            reload_after(5, &tokens);
            assert!(tokens.principal(TWO.as_bytes()).is_some());
            std::fs::write(file.path(), "").unwrap();
            for seconds in 1..6 {
                reload_after(seconds * 10, &tokens);
            }
        });
        let log = std::fs::read_to_string(log.path()).unwrap();
        assert_eq!(log.matches("chmod o-r").count(), 1, "{log}");
        assert_eq!(log.matches("cannot reload").count(), 1, "{log}");
    }

    #[test]
    fn no_message_about_tokens_contains_one() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), format!("{ONE} {TWO}")).unwrap();
        let refusal = Tokens::open(file.path()).unwrap_err().to_string();
        assert!(!refusal.contains(ONE), "{refusal}");
        std::fs::write(file.path(), ONE).unwrap();
        let tokens = Tokens::open(file.path()).unwrap();
        assert!(!format!("{tokens:?}").contains(ONE));
    }
}
