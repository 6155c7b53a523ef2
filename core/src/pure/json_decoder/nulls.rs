//! Skips the members of an object that are `null`. Go and Jackson send them for the fields that a program has not set.
//!
//! Serde applies a default only to a field whose name it has not seen, and it sees the name before the value. The value is
//! therefore looked up in the text, behind the name.

use serde::Deserialize;
use serde::de::{DeserializeSeed, IgnoredAny, IntoDeserializer as _, MapAccess};
use std::borrow::Cow;

/// The fields of requests that contain any JSON value, so that `null` is a value there.
const FIELDS_WITH_ANY_JSON: [&str; 4] = ["data", "payload", "result", "value"];

/// The members of an object in `document`, without those that are `null`.
pub(super) struct WithoutNulls<'a, A> {
    pub(super) members: A,
    pub(super) document: &'a [u8],
}

/// The name of a member. It is a part of the document, unless it contains an escape sequence.
#[derive(Deserialize)]
#[serde(transparent)]
struct MemberName<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'de, A: MapAccess<'de>> MapAccess<'de> for WithoutNulls<'_, A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, A::Error> {
        while let Some(MemberName(name)) = self.members.next_key()? {
            if !is_null(self.document, &name) || FIELDS_WITH_ANY_JSON.contains(&&*name) {
                return seed.deserialize(name.into_deserializer()).map(Some);
            }
            self.members.next_value::<IgnoredAny>()?;
        }
        Ok(None)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.members.next_value_seed(seed)
    }
}

/// Returns whether `name` is a part of the document, and `null` follows it.
fn is_null(document: &[u8], name: &str) -> bool {
    let start = name.as_ptr().addr().checked_sub(document.as_ptr().addr());
    let value = start
        .and_then(|start| document.get(start + name.len()..))
        .and_then(|rest| rest.strip_prefix(b"\""))
        .and_then(|rest| rest.trim_ascii_start().strip_prefix(b":"));
    value.is_some_and(|value| value.trim_ascii_start().starts_with(b"null"))
}
