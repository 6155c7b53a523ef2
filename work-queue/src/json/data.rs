//! Payloads, results and checkpoints, which a document contains as JSON or in base64.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use quorate_core::error::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;
use std::borrow::Cow;

/// Bytes in base64 (RFC 4648, with padding).
#[derive(Debug)]
#[cfg_attr(feature = "server", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "server", schema(value_type = String, content_encoding = "base64"))]
pub(crate) struct Base64(pub(crate) Bytes);

impl Serialize for Base64 {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Base64 {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = Cow::<'de, str>::deserialize(deserializer)?;
        let bytes = STANDARD.decode(text.as_bytes()).map_err(|error| {
            serde::de::Error::custom(format!(
                "the value is not base64 with the alphabet A-Z a-z 0-9 + / and padding: {error}"
            ))
        })?;
        Ok(Self(bytes.into()))
    }
}

/// Bytes as a pair of fields, at most one of which is set: the JSON text itself, or base64.
pub(crate) type JsonOrBase64 = (Option<Box<RawValue>>, Option<Base64>);

/// Returns bytes as a pair of fields. `json` states whether the bytes are supposed to be JSON text. They are returned in base64
/// if they are not valid JSON, or if they have white space around the value, which would be lost in a JSON document.
pub(crate) fn to_fields(bytes: Option<Bytes>, json: bool) -> JsonOrBase64 {
    let Some(bytes) = bytes else {
        return (None, None);
    };
    if json
        && let Ok(text) = serde_json::from_slice::<Box<RawValue>>(&bytes)
        && text.get().len() == bytes.len()
    {
        return (Some(text), None);
    }
    (None, Some(Base64(bytes)))
}

/// Returns bytes that a caller sent as JSON or in base64, and whether they are JSON. JSON keeps the text of the caller,
/// so that it is returned byte for byte.
pub(crate) fn read_bytes(
    field: &str,
    json: Option<Box<RawValue>>,
    base64: Option<Base64>,
) -> Result<(Bytes, bool), Error> {
    match (json, base64) {
        (Some(json), None) => {
            let text: Box<str> = json.into();
            Ok((Bytes::from(String::from(text)), true))
        }
        (json, Some(Base64(bytes))) if is_unset(json.as_deref()) => Ok((bytes, false)),
        (_, Some(_)) => bail!(
            InvalidArgument,
            "{field}, {field}_base64: both fields are present; send only one of them"
        ),
        (None, None) => bail!(
            InvalidArgument,
            "{field}: the field is missing; send any JSON value, or {field}_base64"
        ),
    }
}

/// Returns whether a field for any JSON value is absent or `null`. Next to a field that excludes it, both mean the same.
pub(crate) fn is_unset(json: Option<&RawValue>) -> bool {
    json.is_none_or(|json| json.get() == "null")
}

/// Deserializes a field that is present as `Some`, so that JSON `null` is a value and does not mean that the field is absent.
pub(crate) fn present<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_shown_as_json_only_if_a_document_carries_them_unchanged() {
        let as_json = |bytes: &[u8], json| {
            let (text, base64) = to_fields(Some(Bytes::copy_from_slice(bytes)), json);
            assert_ne!(text.is_some(), base64.is_some());
            text.is_some_and(|text| text.get().as_bytes() == bytes)
        };
        assert!(as_json(br#"{ "b" : 1.0 }"#, true));
        assert!(!as_json(br#"{ "b" : 1.0 }"#, false));
        for changed in [&b" 1"[..], b"1 ", b"", b"{", b"1 2", b"\xff", b"\"\xff\""] {
            assert!(!as_json(changed, true), "{changed:?}");
        }
    }
}
