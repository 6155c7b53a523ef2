//! The answers that a merge container receives over HTTP: one JSON line for each shard.
//!
//! ```text
//! {"shard":"0","status":200,"body":{"value":1}}
//! {"shard":"1","status":200,"content_type":"text/plain","body_base64":"aGVsbG8="}
//! ```

use super::{RejectedAnswer, ShardAnswer, json};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use std::borrow::Cow;

/// An answer as a JSON line.
#[derive(Serialize, Deserialize)]
struct Line<'a> {
    #[serde(borrow)]
    shard: Cow<'a, str>,
    status: u16,
    #[serde(borrow, default, skip_serializing_if = "Option::is_none")]
    content_type: Option<Cow<'a, str>>,
    #[serde(
        borrow,
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    body: Option<&'a RawValue>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    body_base64: Option<String>,
}

/// Reads a body that is present. `Option` alone would read the body `null` as an absent one.
fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<&'de RawValue>, D::Error> {
    <&RawValue>::deserialize(deserializer).map(Some)
}

/// Returns an answer as a JSON line.
pub(crate) fn line(answer: &ShardAnswer) -> Result<Bytes, RejectedAnswer> {
    let given = answer.content_type.as_deref();
    // A body without a content type may be JSON or not.
    let parsed = json::text(&answer.body).ok();
    let parsed = parsed.and_then(|text| serde_json::from_str::<&RawValue>(text).ok());
    let is_json = given.is_some_and(json::is_json);
    if is_json && parsed.is_none() {
        return Err(RejectedAnswer::malformed(
            "the content type of the answer is JSON but the body is not",
        ));
    }
    // Line breaks in JSON are white space between tokens, so spaces can replace them.
    let text = parsed
        .filter(|_| is_json || given.is_none())
        .map(|raw| raw.get().replace(['\n', '\r'], " "));
    let malformed = |error: serde_json::Error| {
        RejectedAnswer::malformed(format!("the answer cannot be written as a line: {error}"))
    };
    let body: Option<&RawValue> = match &text {
        Some(text) => Some(serde_json::from_str(text).map_err(malformed)?),
        None => None,
    };
    let line = Line {
        shard: Cow::Borrowed(&answer.shard),
        status: answer.status,
        content_type: given.filter(|_| body.is_none()).map(Cow::Borrowed),
        body,
        body_base64: body.is_none().then(|| STANDARD.encode(&answer.body)),
    };
    let mut text = serde_json::to_vec(&line).map_err(malformed)?;
    text.push(b'\n');
    Ok(text.into())
}

/// Reads a JSON line.
///
/// # Errors
/// The line is malformed. The error describes why.
#[cfg(feature = "server")]
pub(crate) fn read_line(line: &[u8], index: u32) -> Result<ShardAnswer, String> {
    let line: Line<'_> = serde_json::from_slice(line).map_err(|error| error.to_string())?;
    let (content_type, body) = match (line.body, line.body_base64) {
        (Some(json), None) => (
            Some("application/json".into()),
            Bytes::copy_from_slice(json.get().as_bytes()),
        ),
        (None, Some(text)) => (
            line.content_type.map(Into::into),
            STANDARD
                .decode(text)
                .map_err(|_| "body_base64 is not base64")?
                .into(),
        ),
        _ => return Err("send either body or body_base64".to_owned()),
    };
    Ok(ShardAnswer {
        shard: line.shard.into(),
        index,
        status: line.status,
        content_type,
        body,
        nested: false,
    })
}

#[cfg(all(test, feature = "server"))]
mod tests {
    use super::*;

    /// The JSON value `null` is an answer like any other.
    #[test]
    fn null_is_a_body() {
        let text = concat!(r#"{"shard":"0","status":200,"body":null}"#, "\n");
        let answer = read_line(text.as_bytes(), 0).unwrap();
        assert_eq!(answer.body, "null");
        assert_eq!(line(&answer).unwrap(), text);
    }
}
