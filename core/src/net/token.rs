//! Files with bearer tokens, which listeners accept and clients send.
//!
//! A file contains one token per line, at most two, so that tokens can be rotated without downtime: add the new token to the file
//! of the servers, replace the old token in the files of the clients, and then remove the old token from the servers. Servers and
//! clients reload their files on change.

use crate::error::Error;
use crate::files::{self, Reloaded};
use http::HeaderValue;
use std::path::Path;
use std::sync::Arc;

/// The maximum number of tokens in a file.
const TOKENS_MAX: usize = 2;

/// The limit on the size of a file.
const FILE_BYTES_MAX: u64 = 16 * 1024;

/// The token that a client sends: the first one in its file. A change of the file takes effect with the next request.
#[derive(Clone, Debug)]
pub struct BearerToken(Arc<Reloaded<HeaderValue>>);

impl BearerToken {
    /// Reads the file.
    ///
    /// # Errors
    /// `invalid_argument`: the file cannot be read or contains no valid token.
    pub fn open(path: &Path) -> Result<Self, Error> {
        let file = path.to_owned();
        let load = move || {
            let tokens = read(&file, str::to_owned)?;
            let token = tokens.first().map_or("", String::as_str);
            let mut header = HeaderValue::try_from(format!("Bearer {token}"))
                .map_err(|error| error.to_string())?;
            header.set_sensitive(true);
            Ok::<_, String>(header)
        };
        let header = Reloaded::open(vec![path.to_owned()], load).map_err(Error::invalid)?;
        Ok(Self(Arc::new(header)))
    }

    /// Returns a token that is in no file. `header` is the value of `Authorization`.
    #[cfg(feature = "server")]
    pub(crate) fn fixed(header: HeaderValue) -> Self {
        let load = move || Ok::<_, std::convert::Infallible>(header.clone());
        let Ok(header) = Reloaded::open(Vec::new(), load);
        Self(Arc::new(header))
    }

    /// Returns the value of the header `Authorization`.
    pub fn authorization(&self) -> HeaderValue {
        HeaderValue::clone(&self.0.get())
    }
}

/// Reads a file and converts each token. The result is never empty. An error never contains any part of a token.
pub(crate) fn read<T>(path: &Path, convert: fn(&str) -> T) -> Result<Vec<T>, String> {
    let text = files::read(path, FILE_BYTES_MAX)?;
    let lines: Vec<&str> = text
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .collect();
    let shown = path.display();
    if lines.is_empty() || lines.len() > TOKENS_MAX {
        return Err(format!(
            "{shown} contains {} tokens; write one token into it, or two on separate lines during a \
             rotation",
            lines.len()
        ));
    }
    let printable = |line: &&str| line.bytes().all(|byte| byte.is_ascii_graphic());
    if !lines.iter().all(printable) {
        return Err(format!(
            "{shown} contains a token with a space or a non-ASCII character; create one with \
             `openssl rand -hex 32`"
        ));
    }
    files::warn_if_public(path);
    Ok(lines.into_iter().map(convert).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, Instant};

    /// A client sends the first token of its file, and a new one without a restart.
    #[test]
    fn a_rotated_token_is_sent_with_the_next_request() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "one\ntwo\n").unwrap();
        let token = BearerToken::open(file.path()).unwrap();
        assert_eq!(token.authorization(), "Bearer one");
        std::fs::write(file.path(), "three").unwrap();
        token.0.get_at(Instant::now() + Duration::from_secs(2));
        assert_eq!(token.authorization(), "Bearer three");
        assert!(!format!("{token:?}").contains("three"));
    }
}
