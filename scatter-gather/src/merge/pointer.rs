//! JSON pointers (RFC 6901). A token such as `0` is an index or the name of a member, depending on the document.

use super::json;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

/// The maximum number of names in a pointer.
const TOKENS_MAX: usize = 32;
/// The maximum length of a pointer in bytes.
const BYTES_MAX: usize = 1024;

/// A valid pointer. The empty pointer refers to the whole document.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Pointer {
    tokens: Vec<String>,
}

/// The error for a text that is not a valid pointer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the JSON pointer {text:?} is not valid: write \"\" for the whole document or {:?}, with ~1 for / and ~0 for ~ (RFC 6901), at most {TOKENS_MAX} names",
    translate(.text)
)]
pub struct PointerError {
    /// The first 64 characters of the text.
    pub text: String,
}

/// Returns the pointer that a path such as `$.rows[0].n` or `rows.0.n` stands for, or else an example.
fn translate(path: &str) -> String {
    let names = path
        .trim_start_matches(['$', '#'])
        .split(['.', '/', '[', ']']);
    let names = names.filter(|name| !name.is_empty());
    let pointer: String = names.flat_map(|name| ["/", name]).collect();
    if pointer.is_empty() || path.starts_with('/') {
        return "/name/name".to_owned();
    }
    pointer
}

impl Pointer {
    /// Returns whether the pointer refers to the whole document.
    pub fn is_root(&self) -> bool {
        self.tokens.is_empty()
    }

    /// Returns the names in the pointer.
    pub fn tokens(&self) -> &[String] {
        &self.tokens
    }

    /// Returns whether one pointer is a prefix of the other, so that a document cannot have separate values at both.
    pub fn overlaps(&self, other: &Self) -> bool {
        self.tokens.starts_with(&other.tokens) || other.tokens.starts_with(&self.tokens)
    }

    /// Returns the pointer to a member of the whole document.
    pub(crate) fn member(name: &str) -> Self {
        let tokens = vec![name.to_owned()];
        Self { tokens }
    }

    /// Returns whether the pointer can lead through an array.
    pub(super) fn has_index(&self) -> bool {
        self.tokens.iter().any(|token| index(token).is_some())
    }

    /// Returns the text of nested objects with the JSON text `value` at this pointer.
    pub(super) fn wrap(&self, value: &str) -> String {
        wrap(&self.tokens, value)
    }
}

/// See [`Pointer::wrap`].
pub(super) fn wrap(tokens: &[String], value: &str) -> String {
    let names = tokens.iter().map(|t| t.len() + 8).sum::<usize>();
    let mut text = String::with_capacity(value.len() + names);
    for token in tokens {
        text.push('{');
        text.push_str(&json::quoted(token));
        text.push(':');
    }
    text.push_str(value);
    text.extend(tokens.iter().map(|_| '}'));
    text
}

/// Reads a token as the index of an array, which has no sign and no leading zero.
pub(super) fn index(token: &str) -> Option<usize> {
    let is_plain = matches!(token.as_bytes(), [b'0'] | [b'1'..=b'9', ..]);
    is_plain.then(|| token.parse().ok())?
}

impl FromStr for Pointer {
    type Err = PointerError;

    fn from_str(text: &str) -> Result<Self, PointerError> {
        let refusal = || PointerError {
            text: text.chars().take(64).collect(),
        };
        if text.is_empty() {
            return Ok(Self::default());
        }
        let rest = text.strip_prefix('/').ok_or_else(refusal)?;
        let tokens: Option<Vec<String>> = rest.split('/').map(unescape).collect();
        let tokens = tokens.ok_or_else(refusal)?;
        if tokens.len() > TOKENS_MAX || text.len() > BYTES_MAX {
            return Err(refusal());
        }
        Ok(Self { tokens })
    }
}

/// Returns a name as it is written in a pointer.
pub(super) fn escape(name: &str) -> Cow<'_, str> {
    if name.contains(['~', '/']) {
        return name.replace('~', "~0").replace('/', "~1").into();
    }
    name.into()
}

fn unescape(token: &str) -> Option<String> {
    let mut escapes = token.split('~').skip(1);
    let is_valid = escapes.all(|rest| rest.starts_with(['0', '1']));
    // In the other order, `~01` would become `/` (RFC 6901, section 4).
    is_valid.then(|| token.replace("~1", "/").replace("~0", "~"))
}

impl fmt::Display for Pointer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for token in &self.tokens {
            write!(f, "/{}", escape(token))?;
        }
        Ok(())
    }
}

impl Serialize for Pointer {
    fn serialize<S: Serializer>(&self, writer: S) -> Result<S::Ok, S::Error> {
        writer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Pointer {
    fn deserialize<D: Deserializer<'de>>(reader: D) -> Result<Self, D::Error> {
        let text = String::deserialize(reader)?;
        text.parse().map_err(D::Error::custom)
    }
}

/// A JSON pointer (RFC 6901), written as a string.
#[cfg(feature = "server")]
impl utoipa::PartialSchema for Pointer {
    fn schema() -> utoipa::openapi::RefOr<utoipa::openapi::schema::Schema> {
        String::schema()
    }
}

#[cfg(feature = "server")]
impl utoipa::ToSchema for Pointer {}

#[cfg(test)]
mod tests {
    use super::*;

    /// Proves that pointers are parsed and printed according to RFC 6901, and that other texts are rejected.
    #[test]
    fn pointers_follow_the_rfc() {
        for good in ["", "/", "/a", "/a/b", "/a~1b/~0c", "/ü"] {
            let pointer: Pointer = good.parse().unwrap();
            assert_eq!(pointer.to_string(), good);
        }
        for bad in ["a", "a/b", "/~", "/~2", "/a~", &"/a".repeat(33)] {
            assert!(bad.parse::<Pointer>().is_err(), "{bad}");
        }
        let pointer: Pointer = "/a~1b/c".parse().unwrap();
        assert_eq!(pointer.wrap("7"), r#"{"a/b":{"c":7}}"#);
    }
}
